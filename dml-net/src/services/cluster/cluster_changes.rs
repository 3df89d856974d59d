//! `/v1/cluster`: the state of replication, the feature level, the removal of db nodes, and rebalancing.

use axum::{
    Router,
    extract::DefaultBodyLimit,
    http::HeaderMap,
    routing::{get, post},
};
use dml_net_protocol::{
    json::Json,
    problem::Problem,
    routes::{CLUSTER_LEVEL, REBALANCE, REMOVE_NODE, REPLICATION},
    view::{ChangeView, LevelView, NewRebalance, NewRemoval, ReplicationView},
};
use dml_net_transport::identity::admin_proof;

use crate::{
    api::extract::JsonObject,
    services::{Context, Services},
};

/// The maximum size of a request, in bytes.
const MAX_REQUEST_BYTES: usize = 64 << 10;

pub(crate) fn router() -> Router<Services> {
    Router::new()
        .route(REPLICATION, get(replication))
        .route(CLUSTER_LEVEL, get(level))
        .route(REMOVE_NODE, post(remove).layer(DefaultBodyLimit::max(MAX_REQUEST_BYTES)))
        .route(REBALANCE, post(rebalance).layer(DefaultBodyLimit::max(MAX_REQUEST_BYTES)))
}

async fn replication(cx: Context) -> Result<Json<ReplicationView>, Problem> {
    Ok(Json(cx.worker.link.replication().await?))
}

async fn level(cx: Context) -> Json<LevelView> {
    Json(cx.worker.link.level().await)
}

async fn remove(
    cx: Context,
    headers: HeaderMap,
    JsonObject(request): JsonObject<NewRemoval>,
) -> Result<Json<ChangeView>, Problem> {
    Ok(Json(cx.worker.link.change_cluster(REMOVE_NODE, &request, admin_proof::credential(&headers)).await?))
}

async fn rebalance(
    cx: Context,
    headers: HeaderMap,
    JsonObject(request): JsonObject<NewRebalance>,
) -> Result<Json<ChangeView>, Problem> {
    Ok(Json(cx.worker.link.change_cluster(REBALANCE, &request, admin_proof::credential(&headers)).await?))
}
