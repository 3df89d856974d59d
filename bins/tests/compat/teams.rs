//! An isolated cluster keeps its tokens, grants, quotas, audit trail, prediction logs and retention state.
//!
//! No fixture contains a cluster key, so each test creates one.

use tempfile::TempDir;

use super::{
    cli,
    fixtures::{Release, test_each_release},
    recording,
    server::Server,
};
use crate::support::cluster::{DB, DML, WORKER};

test_each_release!(
    since 0.3: an_embedded_directory_opens_with_dml_up,
    a_db_directory_opens_with_a_db_node_and_a_worker,
    a_snapshot_restores
);

fn an_embedded_directory_opens_with_dml_up(release: &Release) {
    let directory = directory_with_keys();
    let data = release.unpack("teams", directory.path());
    let server = Server::start(DML, &["--data", data.to_str().unwrap(), "up"], Some(directory.path()));
    replay(release, &server, "teams");
}

/// The ledger of this fixture has replaced its log with a snapshot.
fn a_db_directory_opens_with_a_db_node_and_a_worker(release: &Release) {
    let directory = directory_with_keys();
    let data = release.unpack("teams-db", directory.path());
    let db = Server::start(DB, &["--data", data.to_str().unwrap()], Some(directory.path()));
    let worker = Server::start(WORKER, &["--join", &db.address.to_string()], Some(directory.path()));
    replay(release, &worker, "teams-db");
}

fn a_snapshot_restores(release: &Release) {
    let directory = directory_with_keys();
    release.unpack("teams-snapshot", directory.path());
    let data = directory.path().join("restored");
    let server = Server::start(DML, &["--data", data.to_str().unwrap(), "up"], Some(directory.path()));
    let restore = ["--cluster", &server.url(), "--identity", "admin.pem", "restore", "teams-snapshot"];
    cli::run(DML, directory.path(), restore);
    replay(release, &server, "teams-snapshot");
}

fn directory_with_keys() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    cli::run(DML, directory.path(), ["cert", "init", "--out", "."]);
    directory
}

fn replay(release: &Release, server: &Server, name: &str) {
    recording::replay(&release.expected().teams[name], server, name);
}
