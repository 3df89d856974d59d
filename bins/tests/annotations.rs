//! Descriptions and tags in snapshots.

use std::{net::SocketAddr, time::Duration};

use serde_json::{Value, json};

use crate::support::{
    checks::until,
    cluster::{DML, Process, program, responds_ok, upload},
    http,
};

const LIMIT: Duration = Duration::from_secs(120);

fn call(worker: SocketAddr, method: &str, path: &str, body: &Value) -> Value {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let (status, body) =
        http::send(worker, method, path, "application/json", body.as_bytes(), LIMIT).unwrap();
    assert!(status < 300, "{path}: {}", String::from_utf8_lossy(&body));
    serde_json::from_slice(&body).unwrap_or_default()
}

fn dml(worker: SocketAddr, arguments: &[&str]) {
    let output =
        program(DML).args(["--cluster", &format!("http://{worker}")]).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn a_snapshot_keeps_descriptions_and_tags() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_string();
    let [(_old, old), (_new, new)] = ["old", "new"].map(|name| {
        Process::serve(DML, &["--data", &path(name), "up", "--listen", "127.0.0.1:0"], path("log").as_ref())
    });
    for worker in [old, new] {
        until(LIMIT, "the ledger is ready", || responds_ok(worker, "/v1/workflows"));
    }
    let read = |worker, path: &str| call(worker, "GET", &format!("/v1/annotations/{path}"), &Value::Null);
    let describe = |worker, path: &str, text: &str| {
        let change = json!({ "description": text, "tags": { "path": path } });
        call(worker, "PATCH", &format!("/v1/annotations/{path}"), &change);
    };
    upload(old, 0, LIMIT).unwrap();
    dml(old, &["train", "t0", "--target", "class", "--model", "logistic", "--name", "parity"]);
    dml(old, &["deploy", "parity", "--name", "live"]);
    call(old, "POST", "/v1/workflows", &json!({ "source": "name = 'nightly'\n[steps]\na.set = { b = 1 }" }));
    dml(
        old,
        &["restore", concat!(env!("CARGO_MANIFEST_DIR"), "/bins/tests/fixtures/annotations-snapshot-1")],
    );
    assert_eq!(
        read(old, "workflows/nightly"),
        json!({ "description": "Runs at night", "tags": { "team": "risk" } })
    );

    let paths = [
        "datasets/t0",
        "trainings/parity",
        "models/parity/logistic",
        "deployments/live",
        "workflows/nightly",
    ];
    for path in paths {
        describe(old, path, "Saved");
    }
    let backup = &path("backup");
    dml(old, &["snapshot", backup]);
    dml(new, &["restore", backup]);
    for path in paths {
        assert_eq!(read(new, path), read(old, path), "{path}");
    }
    describe(new, "datasets/t0", "Newer than the snapshot");
    dml(new, &["restore", backup]);
    assert_eq!(read(new, "datasets/t0")["description"], "Newer than the snapshot");
}
