//! The operations that check replication, remove db nodes and rebalance.

use axum::http::HeaderMap;
use dml_net_protocol::{
    json::Json,
    permission::Permission::{Admin, Read},
    routes::{CLUSTER_LEVEL, REBALANCE, REMOVE_NODE, REPLICATION},
    view::{ChangeView, LevelView, NewRebalance, NewRemoval, ReplicationView},
};
use dml_net_transport::identity::admin_proof::credential;

use crate::api::{call::Call, extract::JsonObject, operations::Operations, responses::JsonResult};

/// The maximum size of a request, in bytes.
const MAX_REQUEST_BYTES: usize = 64 << 10;

pub(super) fn declare(api: &mut Operations) {
    api.get(REPLICATION, Read, replication, "Shows whether anything is under-replicated")
        .description("Stop or replace the next db node only while `is_replicated` is true.")
        .json::<ReplicationView>("200", "The state of replication, including the ledger's.");
    api.get(CLUSTER_LEVEL, Read, level, "Shows the feature level")
        .json::<LevelView>("200", "The level, which is a constant.");
    api.post(REMOVE_NODE, Admin, remove_node, "Expels a machine, or removes a db node after moving its data")
        .body_limit(MAX_REQUEST_BYTES)
        .description(
            "Repeat the request with the `node` of the response until `state` is `done`. A removal cannot \
             be undone. Requires an administrator if the cluster uses authentication.",
        )
        .json_request::<NewRemoval>()
        .json::<ChangeView>("200", "The progress.");
    api.post(REBALANCE, Admin, rebalance, "Evens out the data on the db nodes, and trims surplus replicas")
        .body_limit(MAX_REQUEST_BYTES)
        .description(
            "Repeat the request until `state` is `done`. Requires an administrator if the cluster uses \
             authentication.",
        )
        .json_request::<NewRebalance>()
        .json::<ChangeView>("200", "The progress.");
}

async fn replication(Call(services, user): Call) -> JsonResult<ReplicationView> {
    services.cluster().replication(&user).await.map(Json)
}

async fn level(Call(services, user): Call) -> JsonResult<LevelView> {
    services.cluster().level(&user).map(Json)
}

async fn remove_node(
    Call(services, user): Call,
    headers: HeaderMap,
    JsonObject(request): JsonObject<NewRemoval>,
) -> JsonResult<ChangeView> {
    services.cluster().remove_node(&user, credential(&headers), request).await.map(Json)
}

async fn rebalance(
    Call(services, user): Call,
    headers: HeaderMap,
    JsonObject(request): JsonObject<NewRebalance>,
) -> JsonResult<ChangeView> {
    services.cluster().rebalance(&user, credential(&headers), request).await.map(Json)
}
