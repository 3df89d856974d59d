//! A db node's routes for the activity of the cluster: workers' reports, and queries across all db nodes.

use axum::{
    Extension, Router,
    body::Bytes,
    extract::{DefaultBodyLimit, Query, State},
    http::StatusCode,
};
use dml_net_protocol::{handlers::post, json::Json, problem::Problem};
use dml_net_transport::{
    identity::Caller,
    rpc::{JSON, RpcRequest, call},
    telemetry::activity::{
        ActivityQuery, ActivityReport, ActivityResult, QUERY_PATH, QUERY_TIMEOUT, REPORT_PATH,
    },
};
use futures_util::future::join_all;
use serde::Deserialize;

use crate::Db;

/// Maximum size of a report or a query, in bytes.
const MAX_BODY_BYTES: usize = 2 << 20;

pub(super) fn router() -> Router<Db> {
    Router::new()
        .route(REPORT_PATH, post(receive_report))
        .route(QUERY_PATH, post(answer_query))
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
}

async fn receive_report(
    State(db): State<Db>,
    caller: Option<Extension<Caller>>,
    Json(report): Json<ActivityReport>,
) -> Result<StatusCode, Problem> {
    if let Some(Extension(caller)) = caller {
        caller.check_worker_name(&report.worker)?;
    }
    db.state.activity.record(report);
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
struct QueryScope {
    /// If true, the other db nodes are not asked.
    #[serde(default)]
    here: bool,
}

/// Answers a query. A db node that is slow or unreachable contributes nothing.
async fn answer_query(
    State(db): State<Db>,
    Query(scope): Query<QueryScope>,
    Json(query): Json<ActivityQuery>,
) -> Json<ActivityResult> {
    let body = Bytes::from(serde_json::to_vec(&query).expect("a query is plain data"));
    let request = RpcRequest::post(format!("{QUERY_PATH}?here=true"), JSON, body);
    let others = db.neighbors().into_iter().filter(|other| !scope.here && other.health.is_active());
    let peers: Vec<_> =
        others.filter_map(|other| db.state.message_sender.as_ref()?.peer(other.member.id)).collect();
    let responses = join_all(peers.iter().map(|peer| call(peer, &request, QUERY_TIMEOUT))).await;
    let remote = responses.into_iter().flatten().filter_map(|(_, bytes)| serde_json::from_slice(&bytes).ok());
    Json(ActivityResult::merge(&query, remote.chain([db.state.activity.query(&query)])))
}
