//! A db node's part in log search: it searches its own log, and coordinates the searches that workers forward.

use std::sync::Arc;

use axum::{
    Router,
    body::{Body, Bytes},
    extract::{DefaultBodyLimit, State},
    http::{HeaderMap, Request as HttpRequest, header},
};
use dml_core::{
    ErrorCode,
    node::{Request, Response},
    swim::Health,
};
use dml_net_protocol::{
    handlers::post,
    json::Json,
    problem::Problem,
    routes::{CLUSTER_LOG_SEARCH, NODE_LOG_SEARCH},
    view::Role,
};
use dml_net_transport::{
    discovery::address_cache::is_valid_node_address,
    peer::Peer,
    rpc::JSON,
    telemetry::{
        log_search::{
            LogQuery, LogResults, local,
            merge::{NodeOutcome, merge},
            wire::{
                ClusterSearch, LISTING_TIMEOUT, MAX_NODE_BYTES, NODE_TIMEOUT, NodeResult, NodeSearch,
                SearchTarget,
            },
        },
        logs::LogBuffer,
        trace::{self, Trace},
    },
};
use futures_util::future::join_all;
use http_body_util::{BodyExt, Limited};
use tokio::time::timeout;

use crate::{Db, authorization::authorize_log_search};

/// Total size of the lines that all nodes together may return for one search.
const MAX_TOTAL_BYTES: usize = 16 << 20;

/// Allowance for the parts of a node's response that do not grow with its byte limit, such as an oversized first line.
const RESPONSE_OVERHEAD_BYTES: usize = 256 << 10;

impl Db {
    /// Includes the log of this node's process in log searches. Only the first call has an effect.
    pub(crate) fn attach_logs(&self, logs: Arc<LogBuffer>) {
        self.state.logs.get_or_init(|| logs).add_node(self.id());
    }
}

pub(super) fn router() -> Router<Db> {
    // A forwarded search can carry the worker's own result.
    let body_limit = DefaultBodyLimit::max(4 * MAX_NODE_BYTES);
    Router::new()
        .route(CLUSTER_LOG_SEARCH, post(search_cluster).layer(body_limit))
        .route(NODE_LOG_SEARCH, post(search_node))
}

async fn search_node(
    State(db): State<Db>,
    Json(request): Json<NodeSearch>,
) -> Result<Json<NodeResult>, Problem> {
    local::search(db.state.logs.get(), db.id(), request).await.map(Json)
}

async fn search_cluster(
    State(db): State<Db>,
    headers: HeaderMap,
    Json(request): Json<ClusterSearch>,
) -> Result<Json<LogResults>, Problem> {
    authorize_log_search(&db, &headers).await?;
    let ClusterSearch { query, origin, origin_result } = request;
    local::validate(&query).await?;
    let mut targets = list_nodes(&db, &origin).await?;
    let is_known = |selector: &&String| targets.iter().any(|(target, _)| target.is_named_by(selector));
    if let Some(unknown) = query.nodes.iter().find(|selector| !is_known(selector)) {
        let detail = format!("there is no node '{unknown}': `dml cluster` lists the nodes");
        return Err(Problem::of(ErrorCode::UnknownNode, detail));
    }
    targets.retain(|(target, _)| target.is_selected_by(&query));

    // The nodes of a process share one log, which is searched only once.
    let mut local_nodes = db.state.logs.get().map(|logs| logs.nodes()).unwrap_or_default();
    local_nodes.insert(db.id().into());
    if let Some(result) = &origin_result {
        targets.retain(|(target, _)| !result.nodes.contains(&target.name));
    }
    let (local, remote): (Vec<_>, Vec<_>) =
        targets.into_iter().partition(|(target, _)| local_nodes.contains(&target.name));
    let active = remote.iter().filter(|(_, health)| health.is_active()).count();
    let request =
        NodeSearch { query: query.clone(), max_bytes: (MAX_TOTAL_BYTES / (active + 1)).min(MAX_NODE_BYTES) };
    let max_bytes = request.max_bytes;
    let body = Bytes::from(serde_json::to_vec(&request).expect("a query has string keys"));
    let search_local = async {
        let (target, _) = local.into_iter().next()?;
        let search = local::search(db.state.logs.get(), db.id(), request);
        let outcome = timeout(NODE_TIMEOUT, search).await.map_err(|_| timed_out());
        Some((target, outcome.and_then(|result| result.map_err(|problem| problem.detail))))
    };
    let search_remote = remote.into_iter().map(async |(target, health)| {
        let outcome = search_remote(&db, &target, health, body.clone(), max_bytes).await;
        (target, outcome)
    });
    let (local, remote) = tokio::join!(search_local, join_all(search_remote));
    let origin = origin_result.map(|result| (origin, Ok(result)));
    Ok(Json(merge_outcomes(query, local.into_iter().chain(remote).chain(origin).collect()).await?))
}

/// Merges on a blocking thread, because sorting and copying many lines would delay other requests.
async fn merge_outcomes(query: LogQuery, outcomes: Vec<NodeOutcome>) -> Result<LogResults, Problem> {
    let merged = tokio::task::spawn_blocking(move || merge(&query, outcomes)).await;
    merged.map_err(|error| Problem::internal(format!("the log search failed: {error}")))
}

/// Returns this node, the other db nodes and all workers, including those that failed or left.
async fn list_nodes(db: &Db, origin: &SearchTarget) -> Result<Vec<(SearchTarget, Health)>, Problem> {
    let Ok(Ok(Response::Workers(workers))) = timeout(LISTING_TIMEOUT, db.ask(Request::Workers)).await else {
        return Err(Problem::unavailable("the db nodes did not list the workers in time: try again"));
    };
    let address = db.state.membership.is_some().then_some(db.address());
    let mut nodes = vec![(SearchTarget { name: db.id().into(), role: Role::Db, address }, Health::Active)];
    for other in db.neighbors() {
        let name = other.member.id.to_string();
        nodes
            .push((SearchTarget { name, role: Role::Db, address: Some(other.member.address) }, other.health));
    }
    nodes.push((origin.clone(), Health::Active));
    for worker in workers.into_iter().filter(|worker| worker.worker != origin.name) {
        nodes.push((
            SearchTarget { name: worker.worker, role: Role::Worker, address: worker.address },
            worker.health,
        ));
    }
    Ok(nodes)
}

/// Returns another node's result, or the reason that there is none.
async fn search_remote(
    db: &Db,
    target: &SearchTarget,
    health: Health,
    body: Bytes,
    max_bytes: usize,
) -> Result<NodeResult, String> {
    match health {
        Health::Active | Health::Suspected => {}
        Health::Failed => return Err("the node has failed or is unreachable".into()),
        Health::Left => return Err("the node has shut down".into()),
    }
    let dialer = match target.role {
        Role::Db => db.state.message_sender.as_ref().map(|sender| sender.dialer()),
        Role::Worker => Some(&db.state.worker_dialer),
    };
    let address = target.address.filter(|address| is_valid_node_address(*address));
    let (dialer, address) =
        dialer.zip(address).ok_or("the node has no address at which it can be queried")?;
    let result = timeout(NODE_TIMEOUT, query_peer(&dialer.peer(address), body, max_bytes)).await;
    let result = result.map_err(|_| timed_out())??;
    if !result.nodes.contains(&target.name) {
        return Err(format!("the node is gone, and another one listens on {address}"));
    }
    Ok(result)
}

async fn query_peer(peer: &Peer, body: Bytes, max_bytes: usize) -> Result<NodeResult, String> {
    let request = HttpRequest::post(NODE_LOG_SEARCH).header(header::CONTENT_TYPE, JSON);
    let mut request = request.body(Body::from(body)).expect("the path and the header are valid");
    request.headers_mut().extend(Trace::outgoing_header().map(|value| (trace::HEADER, value)));
    let response = peer.call(request).await.map_err(|error| error.to_string())?;
    let status = response.status();
    // Positions and JSON keys at most double the size of the lines.
    let body = Limited::new(response.into_body(), 2 * max_bytes + RESPONSE_OVERHEAD_BYTES).collect().await;
    let body = body.map_err(|error| format!("the node's response cannot be read: {error}"))?.to_bytes();
    if !status.is_success() {
        let problem = serde_json::from_slice::<Problem>(&body);
        return Err(
            problem.map_or_else(|_| format!("the node responded with {status}"), |problem| problem.detail)
        );
    }
    serde_json::from_slice(&body).map_err(|error| format!("the node's response is invalid: {error}"))
}

fn timed_out() -> String {
    format!("the node did not respond within {} s", NODE_TIMEOUT.as_secs())
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;

    use super::*;

    #[tokio::test]
    async fn misbehaving_nodes_are_explained() {
        let responding =
            |status: StatusCode, body: String| Router::new().fallback(async move || (status, body));
        for (router, expected) in [
            (responding(StatusCode::BAD_GATEWAY, String::new()), "responded with 502"),
            (responding(StatusCode::OK, "hello".into()), "is invalid"),
            (responding(StatusCode::OK, " ".repeat(1 << 20)), "length limit exceeded"),
        ] {
            let reason = query_peer(&Peer::router(router), Bytes::new(), 1000).await.unwrap_err();
            assert!(reason.contains(expected), "{reason}");
        }
    }
}
