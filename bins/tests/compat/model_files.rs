//! Model files written by the release make the same predictions without a cluster.

use std::{fs, path::Path};

use super::{
    cli,
    compare::{assert_preserved, csv_rows},
    fixtures::{self, EXPECTED, Predictions},
};
use crate::support::cluster::DML;

#[test]
fn downloaded_models_predict_the_same() {
    check_predictions(&fixtures::path("models"), &EXPECTED.model_files);
}

#[test]
fn models_in_a_snapshot_predict_the_same() {
    let directory = tempfile::tempdir().unwrap();
    check_predictions(&fixtures::unpack("snapshot", directory.path()), &EXPECTED.snapshot_models);
}

fn check_predictions(models: &Path, expected: &Predictions) {
    for (name, (table, rows)) in expected {
        let directory = tempfile::tempdir().unwrap();
        let model = models.join(name);
        let input = fixtures::path(&format!("tables/{table}-new.csv"));
        let arguments = ["predict", model.to_str().unwrap(), input.to_str().unwrap(), "-o", "output.csv"];
        cli::run(DML, directory.path(), arguments);
        let output = fs::read(directory.path().join("output.csv")).unwrap();
        assert_preserved(rows, &csv_rows(&output), name);
    }
}
