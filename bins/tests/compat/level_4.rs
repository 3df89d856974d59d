//! A cluster keeps what came with feature level 4: a forecaster, the options of recipe 4, a decision rule, outcomes with
//! times, and the workflows and runs of a deployment that has retrained itself.

use super::{fixtures::V0_4, recording, server::Server};

#[test]
fn a_directory_opens_with_dml_up() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::embedded(&V0_4.unpack("level-4", directory.path()));
    recording::replay(&serde_json::from_str(&V0_4.text("level-4.json")).unwrap(), &server, "level-4");
}
