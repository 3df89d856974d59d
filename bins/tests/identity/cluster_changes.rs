//! Only administrators change the cluster, while readers may check it.

use std::time::Duration;

use dml_net::{Client, transport::identity::Principal, view::Role};

use super::{SecuredCluster, output_text, owners::done};
use crate::support::{
    checks::until,
    cluster::{DB, program},
};

#[test]
fn only_administrators_remove_nodes_or_rebalance() {
    let cluster = SecuredCluster::start();
    let [reader, writer, admin] =
        ["read", "write", "admin"].map(|scope| cluster.token(&[scope, "--scope", scope]));
    done(cluster.with_token(&reader, &["cluster", "wait", "--timeout", "3m"]));
    let db = cluster.dbs[0].to_string();
    let key = cluster.path("secrets/cluster.pem");
    until(Duration::from_secs(180), "the health check passes", || {
        let output =
            program(DB).args(["--check", "--replicated", "--listen", &db, "--identity"]).arg(&key).output();
        let output = output.unwrap();
        output.status.success().then_some(()).ok_or(output_text(&output))
    });
    for command in [&["cluster", "rebalance"][..], &["cluster", "remove", "--cancel", &db]] {
        let refused = cluster.with_token(&writer, command);
        assert!(
            !refused.status.success() && output_text(&refused).contains("admin"),
            "{}",
            output_text(&refused)
        );
        done(cluster.with_token(&admin, command));
        done(cluster.admin(command));
    }
}

#[tokio::test]
async fn a_db_node_verifies_the_administrator_itself() {
    let cluster = SecuredCluster::start();
    let worker = cluster.certify(Principal::worker()).dial(Role::Db).unwrap().peer(cluster.dbs[0]);
    let error = Client::new([worker]).rebalance(&Default::default()).await.unwrap_err();
    assert!(error.to_string().contains("only administrators may change the cluster"), "{error}");
}
