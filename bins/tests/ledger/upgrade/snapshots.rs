//! Each release's `dml snapshot`, against a current cluster that holds everything of feature level 4.

use std::{collections::BTreeMap, path::Path};

use serde_json::Value;

use super::released;
use crate::{
    compat::{level_4, server::Server},
    support::cluster::{DML, program},
};

fn run(executable: &str, directory: &Path, server: &Server, action: &str) {
    let mut command = program(executable);
    command.current_dir(directory).args(["--cluster", &server.url(), action, "backup"]);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Saves the cluster with a release's program. Restores it with that program and with the current one, and calls `check`
/// with the original and each copy.
fn save_and_restore(version: &str, check: impl Fn(&Server, &Server)) {
    let directory = tempfile::tempdir().unwrap();
    let original = level_4::serve(directory.path());
    let old_dml = released(version, "dml");
    // The second snapshot reads the first.
    for _ in 0..2 {
        run(&old_dml, directory.path(), &original, "snapshot");
    }
    for restorer in [old_dml.as_str(), DML] {
        let data = tempfile::tempdir().unwrap();
        let copy = Server::embedded(data.path());
        run(restorer, directory.path(), &copy, "restore");
        check(&original, &copy);
    }
}

/// Asserts that both clusters list the same items, with the same values of these fields.
fn assert_same(original: &Server, copy: &Server, path: &str, fields: &[&str]) {
    let [expected, found] = [original, copy].map(|server| {
        let page = server.get(path);
        let select =
            |item: &Value| Vec::from_iter(fields.iter().map(|field| item.get(field).unwrap().clone()));
        let items = page["items"].as_array().unwrap().iter().map(select);
        BTreeMap::from_iter(items.map(|values| (values[0].to_string(), values)))
    });
    assert!(!expected.is_empty(), "{path}");
    assert_eq!(found, expected, "{path}");
}

/// Compares what every release saves.
fn assert_same_resources(original: &Server, copy: &Server) {
    assert_same(original, copy, "/v1/datasets", &["id", "rows", "columns"]);
    assert_same(original, copy, "/v1/trainings", &["id", "name", "state", "best"]);
    assert_same(original, copy, "/v1/studies", &["id", "name", "state"]);
    assert_same(original, copy, "/v1/models", &["id", "digest"]);
}

#[test]
#[ignore = "needs the programs of the release: run tests/upgrade/run.sh"]
fn release_0_1_0_saves_the_datasets_trainings_and_studies() {
    save_and_restore("0.1.0", assert_same_resources);
}

#[test]
#[ignore = "needs the programs of the release: run tests/upgrade/run.sh"]
fn release_0_2_0_also_saves_the_registry_deployments_and_workflows() {
    save_and_restore("0.2.0", |original, copy| {
        assert_same_resources(original, copy);
        assert_same(original, copy, "/v1/files", &["name", "version", "digest"]);
        for name in ["demand", "eta", "late"] {
            assert_same(
                original,
                copy,
                &format!("/v1/registry/{name}/versions"),
                &["version", "digest", "lineage"],
            );
        }
        assert_same(original, copy, "/v1/deployments", &["name", "serving"]);
        assert_same(original, copy, "/v1/workflows", &["name", "triggers", "paused"]);
    });
}

#[test]
#[ignore = "needs the programs of the release: run tests/upgrade/run.sh"]
fn release_0_3_0_saves_everything() {
    save_and_restore("0.3.0", |_, copy| level_4::check(copy, "the snapshot of 0.3.0"));
}

#[test]
#[ignore = "needs the programs of the release: run tests/upgrade/run.sh"]
fn release_0_4_0_saves_everything() {
    save_and_restore("0.4.0", |_, copy| level_4::check(copy, "the snapshot of 0.4.0"));
}
