//! Model files written by the release make the same predictions without a cluster.

use std::{fs, path::Path};

use super::{
    cli,
    compare::{assert_preserved, csv_rows},
    fixtures::{Predictions, Release, test_each_release},
};
use crate::support::cluster::DML;

test_each_release!(downloaded_models_predict_the_same, models_in_a_snapshot_predict_the_same);

fn downloaded_models_predict_the_same(release: &Release) {
    check_predictions(release, &release.path("models"), &release.expected().model_files);
}

fn models_in_a_snapshot_predict_the_same(release: &Release) {
    let directory = tempfile::tempdir().unwrap();
    check_predictions(
        release,
        &release.unpack("snapshot", directory.path()),
        &release.expected().snapshot_models,
    );
}

fn check_predictions(release: &Release, models: &Path, expected: &Predictions) {
    for (name, (table, rows)) in expected {
        let directory = tempfile::tempdir().unwrap();
        let model = models.join(name);
        let input = release.path(&format!("tables/{table}-new.csv"));
        let arguments = ["predict", model.to_str().unwrap(), input.to_str().unwrap(), "-o", "output.csv"];
        cli::run(DML, directory.path(), arguments);
        let output = fs::read(directory.path().join("output.csv")).unwrap();
        assert_preserved(rows, &csv_rows(&output), name);
    }
}
