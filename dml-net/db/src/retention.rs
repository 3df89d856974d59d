//! Plans cleanups and prunes from the resources of all db nodes, and tells workers when a cleanup is due.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use axum::{
    Router,
    extract::{DefaultBodyLimit, State},
};
use dml_core::{
    Digest, Node, NodeId,
    ledger::ContentRef,
    retention::{Plan, Summary},
};
use dml_net_protocol::{
    clock::cluster_time,
    handlers::post,
    json::Json,
    problem::Problem,
    retention::{DUE, DUE_WAIT, PLAN, PlanRequest, TASK_INPUTS},
};
use dml_net_transport::rpc::{JSON, RpcRequest, call};
use futures_util::future::try_join_all;
use tokio::{
    sync::Mutex,
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};

use crate::{Db, dispatch::leaving, unwrap_join};

/// Takes a page's number and the number of pages, and returns those summaries of one node.
const SUMMARIES: &str = "/v1/retention/summaries";

/// The number of resources that the state machine summarizes without a break.
const PAGE_SIZE: u64 = 1000;

const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

const MAX_REQUEST_BYTES: usize = 64 << 20;

const TICK: Duration = Duration::from_millis(500);

/// The bounds of the delay before a cleanup is repeated without a new expiry. Its worker may have failed, or something
/// may have lost its protection.
const MIN_REPEAT_DELAY: Duration = Duration::from_secs(3);
const MAX_REPEAT_DELAY: Duration = Duration::from_secs(600);

/// The latest cleanup that this node has handed to a worker. Losing it only causes another.
struct Cleanup {
    expiries: Digest,
    started: Instant,
    /// The least time until the next, which keeps the scans of a large cluster to a small share of its time.
    pause: Duration,
    repeat_delay: Duration,
}

pub(super) fn router() -> Router<Db> {
    let latest: Arc<Mutex<Option<Cleanup>>> = Arc::default();
    Router::new()
        .route(DUE, post(move |State(db): State<Db>| due(db, latest)))
        .route(TASK_INPUTS, post(task_inputs))
        .route(PLAN, post(plan).layer(DefaultBodyLimit::max(MAX_REQUEST_BYTES)))
        .route(SUMMARIES, post(summaries))
}

async fn due(db: Db, latest: Arc<Mutex<Option<Cleanup>>>) -> Result<Json<bool>, Problem> {
    let mut left = db.state.leaving.subscribe();
    tokio::select! {
        waited = timeout(DUE_WAIT, wait_until_due(&db, &latest)) => Ok(Json(waited.is_ok())),
        _ = left.wait_for(|left| *left) => Err(leaving()),
    }
}

async fn wait_until_due(db: &Db, latest: &Mutex<Option<Cleanup>>) {
    // Workers take turns.
    let mut latest = latest.lock().await;
    loop {
        sleep(TICK).await;
        let Some(expiries) = db.state.ledger.expiries().await else { continue };
        let repeat_delay = match &*latest {
            Some(last) if last.started.elapsed() < last.pause => continue,
            Some(last) if last.expiries != expiries => MIN_REPEAT_DELAY,
            Some(last) if last.started.elapsed() < last.repeat_delay => continue,
            Some(last) => (2 * last.started.elapsed()).min(MAX_REPEAT_DELAY),
            None => MIN_REPEAT_DELAY,
        };
        let pause = Duration::from_millis(db.state.inbox.inspect(Node::replica_count).await.unwrap_or(0));
        *latest = Some(Cleanup { expiries, started: Instant::now(), pause, repeat_delay });
        return;
    }
}

async fn task_inputs(State(db): State<Db>) -> Result<Json<Vec<ContentRef>>, Problem> {
    db.state.startup.wait().await;
    db.state.ledger.task_inputs().await.map(Json)
}

async fn plan(State(db): State<Db>, Json(request): Json<PlanRequest>) -> Result<Json<Plan>, Problem> {
    db.state.startup.wait().await;
    // In this order, every run that has left a mark is either in the ledger or has expired.
    let summaries = all_summaries(&db).await?;
    let mut ledger = db.state.ledger.retention_state().await?;
    let PlanRequest { policy, read_by_tasks } = request;
    ledger.add_task_inputs(read_by_tasks);
    let plan =
        spawn_blocking(move || Plan::new(&policy, &summaries, &ledger, cluster_time().as_millis() as u64));
    Ok(Json(unwrap_join(plan.await).await))
}

async fn all_summaries(db: &Db) -> Result<BTreeMap<Digest, Summary>, Problem> {
    let inspected = db.state.inbox.inspect(|node| (node.peers_to_summarize(), node.replica_count())).await;
    let (peers, count) = inspected.ok_or_else(leaving)?;
    let mut nodes = peers.map_err(|absent| {
        let absent: Vec<String> = absent.iter().map(NodeId::to_string).collect();
        Problem::unavailable(format!(
            "cannot tell what is in use without the db nodes {}: start them, or see `dml cluster remove`",
            absent.join(", ")
        ))
    })?;
    nodes.push(db.state.me.id);
    let pages = u8::try_from(1 + count / PAGE_SIZE).unwrap_or(u8::MAX);
    let mut all: BTreeMap<Digest, Summary> = BTreeMap::new();
    for page in 0..pages {
        // All nodes are asked at once, so that a replica on its way from one to another is not missed.
        let requests: Vec<_> = nodes.iter().map(|node| summaries_of(db, *node, page, pages)).collect();
        for summary in try_join_all(requests).await?.into_iter().flatten() {
            match all.entry(summary.id) {
                Entry::Occupied(known) => known.into_mut().combine(summary),
                Entry::Vacant(vacant) => {
                    vacant.insert(summary);
                }
            }
        }
    }
    Ok(all)
}

async fn summaries(
    State(db): State<Db>,
    Json((page, pages)): Json<(u8, u8)>,
) -> Result<Json<Vec<Summary>>, Problem> {
    summaries_of(&db, db.state.me.id, page, pages).await.map(Json)
}

async fn summaries_of(db: &Db, id: NodeId, page: u8, pages: u8) -> Result<Vec<Summary>, Problem> {
    if id == db.state.me.id {
        return db.state.inbox.inspect(move |node| node.summaries(page, pages)).await.ok_or_else(leaving);
    }
    let silent = || Problem::unavailable(format!("{id} did not report its resources: try again"));
    let peer = db.state.message_sender.as_ref().and_then(|sender| sender.peer(id)).ok_or_else(silent)?;
    let request = RpcRequest::post(SUMMARIES, JSON, format!("[{page},{pages}]").into());
    let (_, bytes) = call(&peer, &request, PAGE_TIMEOUT).await.map_err(|_| silent())?;
    serde_json::from_slice(&bytes).map_err(|_| silent())
}
