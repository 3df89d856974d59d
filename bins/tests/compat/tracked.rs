//! A cluster keeps its tracked runs with their artifacts, a Python model and a forecaster.

use super::{
    cli,
    compare::assert_preserved,
    fixtures::V0_5,
    server::{Server, TIMEOUT},
};
use crate::support::{checks::until, cluster::DML};

#[test]
fn a_directory_opens_with_dml_up() {
    let directory = tempfile::tempdir().unwrap();
    check(&Server::embedded(&V0_5.unpack("tracked", directory.path())), "tracked");
}

#[test]
fn a_snapshot_restores() {
    let directory = tempfile::tempdir().unwrap();
    V0_5.unpack("tracked-snapshot", directory.path());
    let server = Server::embedded(&directory.path().join("restored"));
    cli::run(DML, directory.path(), ["--cluster", &server.url(), "restore", "tracked-snapshot"]);
    check(&server, "tracked-snapshot");
}

fn check(server: &Server, name: &str) {
    until(TIMEOUT, "the ledger is ready", || {
        let files = server.get("/v1/files");
        files.get("items").map(drop).ok_or(files.to_string())
    });
    let recorded = &V0_5.expected().tracked;
    assert!(!recorded.is_empty());
    for ((path, body, form), response) in recorded {
        let method = if body.is_null() { "GET" } else { "POST" };
        assert_preserved(response, &server.request(method, path, body, *form), &format!("{name} {path}"));
    }
}
