//! A training that was running when a release's programs were killed resumes, and gives that release's models.

use super::{compare::assert_preserved, fixtures::V0_2, server::Server};

#[test]
fn an_interrupted_training_finishes_with_the_same_models() {
    let directory = tempfile::tempdir().unwrap();
    let db = Server::db(&V0_2.unpack("unfinished", directory.path()));
    let worker = Server::worker(&db);
    let expected = serde_json::from_str(&V0_2.text("unfinished.json")).unwrap();

    let mut training = worker.wait("/v1/trainings/unfinished");
    training["digests"] =
        worker.list("models").into_iter().map(|(id, mut model)| (id, model["digest"].take())).collect();
    assert_preserved(&expected, &training, "unfinished");

    let metrics = String::from_utf8(db.download("/metrics", "*/*")).unwrap();
    let finished_jobs = metrics.lines().find_map(|line| line.strip_prefix("dml_jobs_finished_total "));
    assert!(finished_jobs.unwrap().parse::<f64>().unwrap() > 0.0, "the fixture had no work left");
}
