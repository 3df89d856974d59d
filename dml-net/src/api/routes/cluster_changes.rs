//! The operations that check replication, remove db nodes and rebalance.

use dml_net_protocol::{
    routes::{CLUSTER_LEVEL, REBALANCE, REMOVE_NODE, REPLICATION},
    view::{ChangeView, LevelView, NewRebalance, NewRemoval, ReplicationView},
};

use crate::api::operations::Operations;

pub(super) fn declare(api: &mut Operations) {
    let replication = api.json_body::<ReplicationView>();
    api.operation("get", REPLICATION, "Shows whether anything is under-replicated")
        .description("Stop or replace the next db node only while `is_replicated` is true.")
        .response("200", "The state of replication, including the ledger's.", [replication]);
    let level = api.json_body::<LevelView>();
    api.operation("get", CLUSTER_LEVEL, "Shows the feature level").response(
        "200",
        "The level, and the nodes that hold it back.",
        [level],
    );
    let progress = api.json_body::<ChangeView>();
    let removal = api.json_body::<NewRemoval>();
    api.operation("post", REMOVE_NODE, "Drains and removes an active db node, or forgets a dead one")
        .description(
            "Repeat the request with the `node` of the response until `state` is `done`. A removal cannot be undone. \
             Requires an administrator if the cluster uses authentication.",
        )
        .request_body([removal])
        .response("200", "The progress.", [progress.clone()]);
    let rebalance = api.json_body::<NewRebalance>();
    api.operation("post", REBALANCE, "Evens out the data on the db nodes, and trims surplus replicas")
        .description(
            "Repeat the request until `state` is `done`. Requires an administrator if the cluster uses authentication.",
        )
        .request_body([rebalance])
        .response("200", "The progress.", [progress]);
}
