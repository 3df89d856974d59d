//! Model files that the release wrote or imported make the same predictions without a cluster.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{
    cli,
    compare::{assert_preserved, csv_rows},
    fixtures::{Predictions, RELEASES, Release, test_each_release},
};
use crate::support::cluster::DML;

test_each_release!(downloaded_models_predict_the_same, models_in_a_snapshot_predict_the_same);

fn downloaded_models_predict_the_same(release: &Release) {
    let mut cases = release.expected().model_files.clone();
    for earlier in RELEASES.into_iter().take_while(|earlier| earlier.version != release.version) {
        cases.retain(|name, case| {
            earlier.expected().model_files.get(name) != Some(case)
                || input_files(earlier, name, &case.0) != input_files(release, name, &case.0)
        });
    }
    assert!(!cases.is_empty());
    check_predictions(release, &release.path("models"), &cases);
}

/// Returns the content of the files that a case reads. A case that an earlier release has too runs only there.
fn input_files(release: &Release, name: &str, table: &str) -> Vec<Vec<u8>> {
    let files = name.split(' ').filter_map(|word| fs::read(release.path("models").join(word)).ok());
    files.chain([release.table(&format!("{table}-new"))]).collect()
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
