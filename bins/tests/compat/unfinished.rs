//! A training that was running when a release's programs were killed resumes, and gives that release's models.

use serde_json::Value;

use super::{
    compare::assert_preserved,
    fixtures::{Release, V0_2, V0_3, V0_4},
    server::Server,
};

#[test]
fn an_interrupted_training_of_0_2_0_finishes_with_the_same_models() {
    check_training(&V0_2, &serde_json::from_str(&V0_2.text("unfinished.json")).unwrap(), "id");
}

#[test]
fn an_interrupted_race_of_0_3_0_finishes_with_the_same_models() {
    check_training(&V0_3, &V0_3.expected().unfinished, "name");
}

#[test]
fn an_interrupted_race_of_0_4_0_finishes_with_the_same_models() {
    check_training(&V0_4, &V0_4.expected().unfinished, "name");
}

/// Resumes the training. `key` is the field of a model by which `expected` lists the digests.
fn check_training(release: &Release, expected: &Value, key: &str) {
    let directory = tempfile::tempdir().unwrap();
    let db = Server::db(&release.unpack("unfinished", directory.path()));
    let worker = Server::worker(&db);

    let mut training = worker.wait("/v1/trainings/unfinished");
    let models = training["models"].as_array().unwrap().iter();
    training["digests"] =
        models.map(|model| (model[key].as_str().unwrap(), model["digest"].clone())).collect();
    assert_preserved(expected, &training, "unfinished");

    let metrics = String::from_utf8(db.download("/metrics", "*/*")).unwrap();
    let finished_jobs = metrics.lines().find_map(|line| line.strip_prefix("dml_jobs_finished_total "));
    assert!(finished_jobs.unwrap().parse::<f64>().unwrap() > 0.0, "the fixture had no work left");
}
