//! `/v1/logs/search`, which searches the logs of all nodes, and the route through which a db node searches this worker.

use axum::{Router, extract::DefaultBodyLimit, http::HeaderMap, routing::post};
use dml_net_protocol::{
    json::{Json, JsonBody},
    problem::Problem,
    routes::{LOG_SEARCH, NODE_LOG_SEARCH},
    view::Role,
};
use dml_net_transport::{
    identity::admin_proof,
    telemetry::log_search::{
        LogQuery, LogResults, local,
        wire::{ClusterSearch, MAX_NODE_BYTES, NodeResult, NodeSearch, SearchTarget},
    },
};

use crate::services::{Context, Services};

/// Maximum size of a query, in bytes. Only the cursor grows with the cluster.
const MAX_QUERY_BYTES: usize = 512 << 10;

pub(crate) fn router() -> Router<Services> {
    Router::new()
        .route(LOG_SEARCH, post(search_cluster).layer(DefaultBodyLimit::max(MAX_QUERY_BYTES)))
        .route(NODE_LOG_SEARCH, post(search_node))
}

async fn search_cluster(
    cx: Context,
    headers: HeaderMap,
    JsonBody(query): JsonBody<LogQuery>,
) -> Result<Json<LogResults>, Problem> {
    local::validate(&query).await?;
    let options = &cx.worker.options;
    let origin = SearchTarget { name: options.name.clone(), role: Role::Worker, address: options.address };
    let mut origin_result = None;
    if origin.address.is_none() && origin.is_selected_by(&query) {
        let request = NodeSearch { query: query.clone(), max_bytes: MAX_NODE_BYTES };
        origin_result = Some(local::search(options.logs.as_ref(), &options.name, request).await?);
    }
    let search = ClusterSearch { query, origin, origin_result };
    Ok(Json(cx.worker.link.search_logs(&search, admin_proof::credential(&headers)).await?))
}

async fn search_node(cx: Context, Json(request): Json<NodeSearch>) -> Result<Json<NodeResult>, Problem> {
    let options = &cx.worker.options;
    local::search(options.logs.as_ref(), &options.name, request).await.map(Json)
}
