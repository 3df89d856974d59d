//! `/v1/cluster`: the state of replication, the feature level, the removal of db nodes, and rebalancing.

use axum::{
    Router,
    extract::{DefaultBodyLimit, State},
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

use super::{extract::JsonObject, state::ApiState};

/// The maximum size of a request, in bytes.
const MAX_REQUEST_BYTES: usize = 64 << 10;

pub(super) fn router() -> Router<ApiState> {
    Router::new()
        .route(REPLICATION, get(replication))
        .route(CLUSTER_LEVEL, get(level))
        .route(REMOVE_NODE, post(remove).layer(DefaultBodyLimit::max(MAX_REQUEST_BYTES)))
        .route(REBALANCE, post(rebalance).layer(DefaultBodyLimit::max(MAX_REQUEST_BYTES)))
}

async fn replication(State(api): State<ApiState>) -> Result<Json<ReplicationView>, Problem> {
    Ok(Json(api.worker.link.replication().await?))
}

async fn level(State(api): State<ApiState>) -> Json<LevelView> {
    Json(api.worker.link.level().await)
}

async fn remove(
    State(api): State<ApiState>,
    headers: HeaderMap,
    JsonObject(request): JsonObject<NewRemoval>,
) -> Result<Json<ChangeView>, Problem> {
    Ok(Json(api.worker.link.change_cluster(REMOVE_NODE, &request, admin_proof::credential(&headers)).await?))
}

async fn rebalance(
    State(api): State<ApiState>,
    headers: HeaderMap,
    JsonObject(request): JsonObject<NewRebalance>,
) -> Result<Json<ChangeView>, Problem> {
    Ok(Json(api.worker.link.change_cluster(REBALANCE, &request, admin_proof::credential(&headers)).await?))
}
