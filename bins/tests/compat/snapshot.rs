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
use crate::support::{
    cluster::{DML, program},
    eprint_uncaptured,
};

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
            "trainings" | "studies" if is_restorable(original, resource) => {
                assert_preserved(&select(resource, &["id", "state", "target"]), &server.wait(path), path);
            }
            _ => {}
        }
    }

    // Format 1 trains the models again. Another version may produce different bytes, so that is only reported.
    let restored = server.list("models");
    for (id, model) in original["models"].as_object().unwrap() {
        let digest = restored.get(id).map(|model| &model["digest"]);
        if is_restorable(original, model) && digest != Some(&model["digest"]) {
            eprint_uncaptured(&format!(
                "note: the restored model {} differs from that of release {}",
                model["name"], release.version
            ));
        }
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
    // A training that this version rejects does not block the rest, and one without its dataset keeps its models.
    for file in fs::read_dir(aside.join("trainings")).unwrap().map(|entry| entry.unwrap().path()) {
        fs::write(&file, fs::read_to_string(&file).unwrap().replace(r#""kind": ""#, r#""kind": "no_"#))
            .unwrap();
    }
    let (code, message) = restore("b", aside.to_str().unwrap());
    assert!(code == 1 && message.contains("not restored: training") && message.contains("no_"), "{message}");
    let registered = message.split_whitespace().find(|word| word.ends_with("@latest")).expect(&message);
    cli::run(DML, at, ["--data", "b", "model", "show", registered]);
}

/// A resource can be recomputed only if its dataset still existed when the snapshot was taken.
fn is_restorable(original: &Value, resource: &Value) -> bool {
    let dataset = resource["dataset"].as_str().unwrap();
    original["datasets"].get(dataset).is_some()
}

fn select(resource: &Value, fields: &[&str]) -> Value {
    fields.iter().map(|&field| (field, resource[field].clone())).collect()
}
