//! Model files that the release wrote or imported make the same predictions without a cluster.

use std::{
    fs,
    path::{Path, PathBuf},
};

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
        let mut words = name.split(' ');
        let model = models.join(words.next().unwrap());
        let input = release.path(&format!("tables/{table}-new.csv"));
        let output = directory.path().join("output.csv");
        let [model, input, output] = [&model, &input, &output].map(|path| path.to_str().unwrap());
        let mut arguments = ["predict", model, input, "-o", output].map(PathBuf::from).to_vec();
        // The declaration of an imported model is a file beside it.
        arguments
            .extend(words.map(|word| if word.ends_with(".json") { models.join(word) } else { word.into() }));
        cli::run(DML, directory.path(), arguments);
        assert_preserved(rows, &csv_rows(&fs::read(output).unwrap()), name);
    }
}
