//! `dml file` and the registry commands on an embedded cluster, and their backups.

use std::{fs, path::Path};

use serde_json::Value;

use super::{PENGUINS, RunOutput, Server, dml, dml_with_stdin};

fn run(directory: &Path, line: &str) -> RunOutput {
    dml(directory, &line.split(' ').collect::<Vec<_>>())
}

#[test]
fn files_keep_their_versions_across_runs() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    assert!(run(at, "file ls").err.contains("no files yet"));
    for text in ["one", "two"] {
        dml_with_stdin(at, &["file", "put", "-", "notes/a.txt"], text.as_bytes()).done();
    }
    assert!(run(at, "file put - notes/a.txt --expect 1").failed(1).contains("is at version 2"));
    assert!(run(at, "file put . notes").failed(2).contains("is a directory"));
    assert!(run(at, "file put - ../a").failed(4).contains("is not valid"));
    assert_eq!(run(at, "file get notes/a.txt@1 -o -").done(), "one");
    run(at, "file get notes/a.txt").done();
    assert!(run(at, "file get notes/a.txt@1").failed(1).contains("already exists"));
    assert_eq!(fs::read_to_string(at.join("a.txt")).unwrap(), "two");

    let node = run(at, "--json file where notes/a.txt").json()["holders"][0]["node"].clone();
    let stored = run(at, &format!("--json file ls --node {}", node.as_str().unwrap())).json();
    assert_eq!(stored["items"].as_array().unwrap().len(), 2);
    run(at, "file rm notes/a.txt").done();
    assert!(run(at, "file get notes/a.txt -o -").failed(3).contains("deleted in version 3"));
    assert!(run(at, "file versions notes/a.txt").done().contains("deleted"));
    run(at, "file purge notes/a.txt@latest").failed(2);
    run(at, "file purge notes/a.txt").done();
    run(at, "file versions notes/a.txt").failed(3);
}

#[test]
fn a_ledger_of_several_embedded_nodes_opens_without_options() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let server =
        Server::start(env!("CARGO_BIN_EXE_dml"), at, &["up", "--dbs", "3", "--listen", "127.0.0.1:0"]);
    dml_with_stdin(at, &["--cluster", &server.url, "file", "put", "-", "a"], b"one").done();
    drop(server);
    assert!(dml_with_stdin(at, &["file", "put", "-", "a"], b"two").done().starts_with("a@2"));
}

/// Returns everything that a restore must reproduce.
fn state(directory: &Path, data: &str) -> Vec<Value> {
    let lines =
        ["file versions t.csv", "model registry", "model versions birds", "model alias birds@champion"];
    let mut state: Vec<Value> =
        lines.map(|line| run(directory, &format!("--data {data} --json {line}")).json()).into();
    let lines = ["file get t.csv@1 -o -", "predict birds@champion file:t.csv@1"];
    state.extend(lines.map(|line| run(directory, &format!("--data {data} {line}")).done().into()));
    state
}

#[test]
fn a_snapshot_restores_versions_aliases_and_lineage() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    dml(at, &["file", "put", PENGUINS, "t.csv"]).done();
    for line in [
        "train file:t.csv --target species -m logistic -m gaussian_nb --ensemble voting --name t",
        "model download t/logistic -o m.dml",
        "model register t birds --tag stage=test",
        "model register m.dml birds --description uploaded",
        "model alias birds@champion 1",
        "model alias birds@champion latest",
        "model rollback birds@champion",
        "model annotate birds --description penguins",
        "model share birds *",
        "training rm t",
        "file rm t.csv",
        "file put m.dml temporary",
        "snapshot backup",
        "file purge temporary",
    ] {
        run(at, line).done();
    }
    let shown = run(at, "model show birds@champion").done();
    assert!(
        shown.starts_with("birds@1") && shown.contains("ensemble") && shown.contains("stage=test"),
        "{shown}"
    );
    assert!(run(at, "snapshot backup").err.contains("kept 1 version"));
    assert_eq!(run(at, "--json snapshot backup --prune").json()["versions"], 4);
    let original = state(at, ".dml");
    for _ in 0..2 {
        assert_eq!(run(at, "--data restored --json restore backup").json()["versions"], 4);
        assert_eq!(state(at, "restored"), original);
    }

    run(at, "--data other file put m.dml t.csv").done();
    let digest = original[2]["items"][0]["digest"].as_str().unwrap();
    fs::write(at.join("backup/blobs").join(digest), "damaged").unwrap();
    let partial = run(at, "--data other restore backup --skip-damaged");
    assert_eq!(partial.code, 1);
    assert!(
        partial.err.contains("other versions under this name") && partial.err.contains("recorded digest"),
        "{}",
        partial.err
    );
    run(at, "--data other model show birds@1").done();

    // Neither an empty cluster nor a new history under the same name costs the snapshot its versions.
    run(at, "snapshot backup").done();
    run(at, "--data empty snapshot backup --prune").done();
    assert_eq!(run(at, "--json snapshot backup --verify").json()["versions"], 4);
    assert!(run(at, "--data other snapshot backup").err.contains("of another cluster"));
    let listed = run(at, "--json snapshot backup --list").json();
    assert_eq!(
        ["foreign", "foreign", "current"],
        [0, 1, 2].map(|row| listed["items"][row]["state"].as_str().unwrap())
    );
    let before = fs::read(at.join("backup/snapshot.json")).unwrap();
    let note = run(at, "--data other snapshot backup --take-over").err;
    let archive = note.split_whitespace().find(|word| word.contains("earlier/")).expect(&note);
    assert!(fs::read(at.join(archive)).unwrap() == before);
    run(at, "--data last restore backup");
    assert_eq!(
        run(at, "--data last --json file versions t.csv").json()["items"].as_array().unwrap().len(),
        1
    );
}

#[test]
fn a_snapshot_of_format_1_restores() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/bins/tests/fixtures/ledger-snapshot-1");
    assert_eq!(dml(at, &["--json", "restore", fixture]).json()["versions"], 3);
    assert_eq!(run(at, "file get pricing:t.csv@1 -o -").done(), "x,y\n1,2\n");
    let version = &run(at, "--json model show line@champion").json()["registered"];
    assert_eq!((&version["version"], &version["tags"]["stage"]), (&1.into(), &"test".into()));
    assert_eq!(version["lineage"]["training_name"], "line");
    assert!(run(at, "predict line@champion file:pricing:t.csv@1").done().starts_with("prediction\n"));
}
