//! A db node's `GET /metrics` handler.

use std::sync::Arc;

use axum::{Extension, extract::State, http::HeaderMap};
use dml_core::{
    node::{NodeCounters, NodeStats},
    swim::Health,
};
use dml_net_protocol::{
    problem::Problem,
    view::{NodeView, state_name},
};
use dml_net_transport::{
    identity::Caller,
    telemetry::metrics::{MetricsPage, MetricsSource, add_certificate_metrics, add_process_metrics},
};

use crate::{Db, authorization, backlog, nodes};

/// Handles `GET /metrics`.
pub(super) async fn page(
    State(db): State<Db>,
    caller: Option<Extension<Caller>>,
    headers: HeaderMap,
) -> Result<MetricsPage, Problem> {
    authorization::authorize_metrics(&db, caller.map(|Extension(caller)| caller), &headers).await?;
    let mut page = MetricsPage::default();
    add_node(&mut page, &db).await?;
    db.state.metrics.requests.add_to(&mut page);
    add_certificate_metrics(&mut page, db.state.identity.as_ref());
    add_process_metrics(&mut page);
    Ok(page)
}

impl Db {
    /// Returns the metrics that no worker has. The result does not keep the node running.
    #[doc(hidden)]
    pub fn metrics_source(&self) -> MetricsSource {
        let state = Arc::downgrade(&self.state);
        Box::new(move |page| {
            let db = state.upgrade().map(|state| Self { state });
            Box::pin(async move {
                if let Some(db) = db
                    && let Err(error) = add_node(page, &db).await
                {
                    tracing::warn!(%error, "cannot read the metrics of the db node");
                }
            })
        })
    }
}

async fn add_node(page: &mut MetricsPage, db: &Db) -> Result<(), Problem> {
    let snapshot =
        db.state.inbox.inspect(|node| (node.stats(), node.workers(), node.orphaned_leases())).await;
    let (stats, workers, orphaned) =
        snapshot.ok_or_else(|| Problem::unavailable("this db node has stopped"))?;
    add_membership(page, db);
    let active = workers.into_iter().map(NodeView::worker).filter(|worker| worker.active).count();
    page.gauge("dml_workers", "Workers seen recently by this node", active as u64);
    add_stats(page, stats);
    page.counter(
        "dml_leases_orphaned_total",
        "Leases that a live worker did not hold, or that were granted under overload and never renewed. An increase indicates overload or lost messages",
        orphaned,
    );
    backlog::add_metrics(page, db).await?;
    add_storage(page, db).await;
    db.state.ledger.add_metrics(page).await;
    let metrics = &db.state.metrics;
    page.counter(
        "dml_letters_sent_total",
        "Messages delivered to other db nodes",
        metrics.messages_sent.get(),
    );
    page.counter(
        "dml_letters_lost_total",
        "Messages that could not be delivered",
        metrics.messages_lost.get(),
    );
    page.counter(
        "dml_letters_unknown_total",
        "Messages skipped because they could not be decoded",
        metrics.messages_unknown.get(),
    );
    Ok(())
}

fn add_membership(page: &mut MetricsPage, db: &Db) {
    let peers = db.neighbors();
    let series = [Health::Active, Health::Suspected, Health::Failed, Health::Left].map(|health| {
        let peer_count = peers.iter().filter(|peer| peer.health == health).count();
        let this_node = u64::from(health == Health::Active);
        ([("state", state_name(health))], peer_count as u64 + this_node)
    });
    page.gauges("dml_db_nodes", "Db nodes ever seen, including this one, by state", series);
    page.gauge(
        "dml_nodes_mismatched",
        "Db nodes and workers that this node refuses, because they run a release with another protocol",
        db.mismatches().len() as u64,
    );
}

/// Adds the state machine's statistics.
fn add_stats(page: &mut MetricsPage, stats: NodeStats) {
    page.gauge("dml_data", "Resources stored on this node", stats.data);
    page.gauge(
        "dml_data_under_replicated",
        "Resources owned by this node with fewer replicas than the replication factor and the available nodes allow",
        stats.under_replicated,
    );
    page.gauges(
        "dml_jobs",
        "Open jobs that this node schedules: ready (has unassigned work units) or busy (all are leased)",
        [([("state", "ready")], stats.jobs_ready), ([("state", "busy")], stats.jobs_busy)],
    );
    page.gauge("dml_leases", "Work units currently leased to workers", stats.leases);
    let NodeCounters {
        jobs_finished,
        jobs_failed,
        pieces,
        repeated,
        leases_granted,
        leases_lost,
        divergences,
    } = stats.done;
    page.counter("dml_jobs_finished_total", "Jobs that finished on this node", jobs_finished);
    page.counter("dml_jobs_failed_total", "Jobs that failed on this node", jobs_failed);
    page.counter("dml_pieces_done_total", "New work unit results received", pieces);
    page.counter(
        "dml_pieces_repeated_total",
        "Duplicate work unit results: computed twice or reported twice",
        repeated,
    );
    page.counter("dml_leases_granted_total", "Leases granted", leases_granted);
    page.counter("dml_leases_lost_total", "Leases that expired or whose worker died", leases_lost);
    page.counter(
        "dml_merge_divergence_total",
        "Conflicting results for the same work unit. A value above 0 indicates a faulty machine, disk or learner",
        divergences,
    );
}

/// Adds disk, blob and write metrics. Values that cannot be read are omitted.
async fn add_storage(page: &mut MetricsPage, db: &Db) {
    if let Some(disk) = nodes::disk(db).await {
        page.gauge("dml_disk_free_bytes", "Free space on the data directory's disk", disk.free);
        page.gauge("dml_disk_total_bytes", "Size of the data directory's disk", disk.total);
        page.gauge(
            "dml_disk_full",
            "1 if the node rejects uploads and results for lack of space, otherwise 0",
            u64::from(disk.full),
        );
    }
    let me = db.state.me.id;
    if let Some(is_slow) = db.state.inbox.inspect(move |node| node.slow_nodes().any(|id| id == me)).await {
        page.gauge(
            "dml_disk_slow",
            "1 if small writes take more than a second, otherwise 0",
            u64::from(is_slow),
        );
    }
    if let Ok((count, bytes)) = db.state.blobs.size().await {
        page.gauge("dml_blobs", "Number of stored blobs, up to a minute old", count);
        page.gauge("dml_blobs_bytes", "Total size of stored blobs, up to a minute old", bytes);
    }
    let metrics = &db.state.metrics;
    page.histograms(
        "dml_write_duration_seconds",
        "Time to make a write durable: a batch of records, or one blob",
        [([("what", "records")], &metrics.records), ([("what", "blob")], &metrics.blobs)],
    );
}
