//! A cluster keeps what came with feature level 4: a forecaster, the options of recipe 4, a decision rule, outcomes with
//! times, and the workflows and runs of a deployment that has retrained itself.

use std::path::Path;

use super::{fixtures::V0_4, recording, server::Server};

/// Serves a copy of the release's data directory, which it puts into `directory`.
pub(crate) fn serve(directory: &Path) -> Server {
    Server::embedded(&V0_4.unpack("level-4", directory))
}

/// Fails unless a cluster shows all that the release showed. Messages start with `name`.
pub(crate) fn check(server: &Server, name: &str) {
    recording::replay(&serde_json::from_str(&V0_4.text("level-4.json")).unwrap(), server, name);
}

#[test]
fn a_directory_opens_with_dml_up() {
    let directory = tempfile::tempdir().unwrap();
    check(&serve(directory.path()), "level-4");
}
