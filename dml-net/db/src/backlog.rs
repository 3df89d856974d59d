//! A db node's part in the backlog: it reports its own share, and collects the other nodes' for a worker.

use std::{collections::BTreeSet, time::Duration};

use axum::{Router, extract::State};
use dml_core::{Requirements, node::Request, resources::UnitCounts, swim::Health};
use dml_net_protocol::{
    backlog::{CLUSTER_BACKLOG, NODE_BACKLOG, NodeBacklog, WorkerCapacity, summarize},
    handlers::{get, post},
    json::Json,
    problem::Problem,
    view::{BacklogQuery, BacklogView, NodeView, SchedulingClass, WorkKind},
};
use dml_net_transport::{
    rpc::{RpcRequest, call},
    telemetry::metrics::MetricsPage,
};
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::{Db, membership::Neighbor};

/// Timeout for the other db nodes to report their shares and their workers.
const COLLECTION_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn router() -> Router<Db> {
    Router::new()
        .route(CLUSTER_BACKLOG, post(cluster_backlog))
        .route(NODE_BACKLOG, get(async |State(db): State<Db>| local_share(&db).await.map(Json)))
}

async fn cluster_backlog(
    State(db): State<Db>,
    Json(pool): Json<BacklogQuery>,
) -> Result<Json<BacklogView>, Problem> {
    let neighbors = db.neighbors();
    let peers = neighbors.iter().filter(|peer| matches!(peer.health, Health::Active | Health::Suspected));
    let remote = join_all(peers.map(|peer| remote_share(&db, peer)));
    let (local, mut shares, workers) = tokio::join!(local_share(&db), remote, active_workers(&db));
    shares.push(Some(local?));
    Ok(Json(summarize(shares, &workers?, &pool)))
}

async fn local_share(db: &Db) -> Result<NodeBacklog, Problem> {
    let jobs = db.state.inbox.inspect(|node| node.backlog()).await;
    let jobs = jobs.ok_or_else(|| Problem::unavailable("this db node has stopped"))?;
    let mut backlog = db.state.ledger.backlog().await;
    for (requires, counts) in jobs {
        backlog.add(job_class(requires), counts);
    }
    Ok(backlog)
}

fn job_class(requires: Requirements) -> SchedulingClass {
    SchedulingClass { kind: WorkKind::Job, requires, capabilities: BTreeSet::new() }
}

async fn remote_share(db: &Db, node: &Neighbor) -> Option<NodeBacklog> {
    let peer = db.state.message_sender.as_ref()?.peer(node.member.id)?;
    let (_, bytes) = call(&peer, &RpcRequest::get(NODE_BACKLOG), COLLECTION_TIMEOUT).await.ok()?;
    serde_json::from_slice(&bytes).ok()
}

async fn active_workers(db: &Db) -> Result<Vec<WorkerCapacity>, Problem> {
    let response = timeout(COLLECTION_TIMEOUT, db.state.inbox.ask(Request::Workers)).await;
    let workers = response.ok().flatten().and_then(NodeView::workers);
    let workers =
        workers.ok_or_else(|| Problem::unavailable("the db nodes did not list the workers in time"))?;
    let resources = workers.into_iter().filter_map(|worker| worker.resources);
    Ok(resources.map(|resources| WorkerCapacity { resources, capabilities: BTreeSet::new() }).collect())
}

/// Adds this node's share. The sum over all db nodes is the cluster's backlog.
pub(super) async fn add_metrics(page: &mut MetricsPage, db: &Db) -> Result<(), Problem> {
    let mut backlog = local_share(db).await?;
    // One series always exists, so that a query can tell an idle cluster from missing data.
    let default = job_class(Requirements::default());
    if backlog.classes.iter().all(|backlog| backlog.class != default) {
        backlog.add(default, UnitCounts::default());
    }
    let values: Vec<_> = backlog.classes.iter().map(|backlog| label_values(&backlog.class)).collect();
    let series = || {
        values.iter().zip(&backlog.classes).map(|([labels, slots, memory, capabilities], backlog)| {
            let labels = [
                ("kind", backlog.class.kind.name()),
                ("labels", labels),
                ("slots", slots),
                ("memory", memory),
                ("capabilities", capabilities),
            ];
            (labels, backlog)
        })
    };
    page.gauges(
        "dml_backlog_waiting",
        "Units of work that this node schedules and that could start now, by scheduling class",
        series().map(|(labels, backlog)| (labels, backlog.waiting)),
    );
    page.gauges(
        "dml_backlog_running",
        "Units of work that this node schedules and that occupy slots, by scheduling class",
        series().map(|(labels, backlog)| (labels, backlog.running)),
    );
    page.float_gauges(
        "dml_backlog_online_slots",
        "Slots that online requests have occupied over the last 10 s, if this node leads the ledger",
        [([], backlog.online_slots)],
    );
    Ok(())
}

fn label_values(class: &SchedulingClass) -> [String; 4] {
    let list = |items: &BTreeSet<String>| Vec::from_iter(items.iter().map(String::as_str)).join(",");
    let Requirements { labels, slots, memory, .. } = &class.requires;
    [list(labels), slots.to_string(), memory.to_string(), list(&class.capabilities)]
}
