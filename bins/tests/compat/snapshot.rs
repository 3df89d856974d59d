//! A snapshot written by the release restores into an empty cluster.

use std::fs;

use serde_json::Value;

use super::{
    cli,
    compare::assert_preserved,
    fixtures::{Release, V0_2, sha256, test_each_release},
    ledger,
    server::Server,
    stored::read_contents,
};
use crate::support::cluster::{DML, program};

test_each_release!(a_snapshot_restores);

fn a_snapshot_restores(release: &Release) {
    let directory = tempfile::tempdir().unwrap();
    release.unpack("snapshot", directory.path());
    let server = Server::embedded(&directory.path().join("restored"));
    cli::run(DML, directory.path(), ["--cluster", &server.url(), "restore", "snapshot"]);

    let original = &release.expected().embedded;
    // Format 2 has an index, and holds every resource as it was stored.
    if directory.path().join("snapshot/snapshot.json").exists() {
        cli::run(DML, directory.path(), ["snapshot", "snapshot", "--verify"]);
        assert_preserved(original, &read_contents(release, &server), "restored");
    }
    for (path, id) in original["names"].as_object().unwrap() {
        let id = id.as_str().unwrap();
        let collection = path.split('/').nth(2).unwrap();
        let resource = &original[collection][id];
        match collection {
            "datasets" => {
                assert_preserved(&select(resource, &["id", "rows", "columns"]), &server.get(path), path);
                let csv = server.download(&format!("{path}/content"), "text/csv");
                assert_preserved(&original["tables"][id], &sha256(&csv).into(), &format!("{path}/content"));
            }
            "trainings" => {
                assert_preserved(
                    &select(resource, &["id", "state", "target", "best"]),
                    &server.get(path),
                    path,
                );
            }
            "studies" => {
                assert_preserved(&select(resource, &["id", "state", "target"]), &server.get(path), path)
            }
            _ => {}
        }
    }

    let restored = server.list("models");
    for (id, model) in original["models"].as_object().unwrap() {
        assert_eq!(
            restored.get(id).map(|model| &model["digest"]),
            Some(&model["digest"]),
            "{}",
            model["name"]
        );
    }

    ledger::check_reads(release, &server, "restored");
    ledger::check_queries(release, &server, "embedded");
}

#[test]
fn a_snapshot_of_format_1_is_checked_and_makes_way_for_a_later_one() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    V0_2.unpack("snapshot", at);
    let restore = |data: &str, snapshot: &str| {
        let output =
            program(DML).current_dir(at).args(["--data", data, "restore", snapshot]).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
    };
    fs::write(at.join("snapshot/trainings/broken.json"), "{").unwrap();
    let (code, message) = restore("a", "snapshot");
    assert!(code == 4 && message.contains("broken.json"), "{message}");
    fs::remove_file(at.join("snapshot/trainings/broken.json")).unwrap();

    cli::run(DML, at, ["--data", "a", "snapshot", "snapshot"]);
    let mut entries = fs::read_dir(at.join("snapshot")).unwrap().map(|entry| entry.unwrap().path());
    let aside = entries.find(|path| path.join("renamed.json").exists()).unwrap();
    let (code, message) = restore("b", aside.to_str().unwrap());
    assert_eq!(code, 0, "{message}");
    cli::run(DML, at, ["--data", "b", "model", "show", "orphan"]);
}

fn select(resource: &Value, fields: &[&str]) -> Value {
    fields.iter().map(|&field| (field, resource[field].clone())).collect()
}
