//! The runtime of the [ledger](dml_core::ledger): one Raft group on all db nodes, run by openraft.
//!
//! A node has no replica until the cluster's first write to a name. From then on it votes or learns, forwards requests
//! to the leader, and deletes the content that the ledger no longer needs.

mod backlog;
mod backup;
mod batcher;
mod bootstrap;
mod context;
mod disk;
mod format;
mod health;
mod local;
mod maintenance;
mod message;
mod peers;
mod read_index;
mod reconfiguration;
mod recovery;
mod replica;
mod report;
mod requests;
mod retention;
mod routes;
mod serving;
mod space;
mod storage;
#[cfg(test)]
mod tests;
mod workflow_views;
mod workflows;

use std::sync::Arc;

use axum::Router;
use tokio::{sync::watch, task::JoinSet, time::Instant};

pub use self::context::LedgerOptions;
use self::{batcher::Batcher, context::Context, local::LocalState};
pub(super) use self::{
    context::ContentHost,
    disk::{RecordStore, RecordWrite, StoredReplica, is_ledger_key},
    peers::Peers,
};
use dml_net_protocol::view::LedgerView;
use dml_net_transport::telemetry::metrics::MetricsPage;

/// A db node's part in the ledger. Dropping it stops the background tasks.
pub(super) struct LedgerService {
    context: Arc<Context>,
    _tasks: JoinSet<()>,
}

impl LedgerService {
    pub(super) fn start(
        options: LedgerOptions,
        stored: StoredReplica,
        peers: Peers,
        store: Arc<dyn RecordStore>,
        host: Arc<dyn ContentHost>,
    ) -> Self {
        let (local, start) = LocalState::new(stored, store, peers.clone());
        let (forwarded, to_forward) = Batcher::new();
        let (proposed, to_propose) = Batcher::new();
        let findings = Default::default();
        let context = Arc::new(Context {
            options,
            started: Instant::now(),
            peers,
            local,
            host,
            forwarded,
            proposed,
            findings,
            coordinator: Default::default(),
            scheduler: Default::default(),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(start);
        let own = context.clone();
        tasks.spawn(async move { to_forward.run(|commands| own.forward(commands)).await });
        let own = context.clone();
        tasks.spawn(async move { to_propose.run(|commands| own.commit(commands)).await });
        let own = context.clone();
        tasks.spawn(async move {
            tokio::join!(
                maintenance::guard_elections(&own),
                maintenance::compact(&own),
                maintenance::collect(&own),
                reconfiguration::run(&own),
                maintenance::await_isolation(&own),
                own.schedule_workflows(),
            );
        });
        Self { context, _tasks: tasks }
    }

    /// Returns the routes. Long polls end when `leaving` becomes true.
    pub(super) fn router(&self, leaving: watch::Receiver<bool>) -> Router {
        routes::router(self.context.clone(), leaving)
    }

    /// Surveys the active nodes and describes their ledger.
    pub(super) async fn view(&self) -> LedgerView {
        self.context.view().await
    }

    /// Asks the leader to remove this node from the members, or withdraws that request.
    pub(super) fn set_leaving(&self, is_leaving: bool) {
        self.context.findings().is_leaving = is_leaving;
    }

    /// States whether this node should leave the leadership to others, because its disk is slow.
    pub(super) fn set_slow(&self, is_slow: bool) {
        self.context.findings().is_slow = is_slow;
    }

    /// Returns `true` if the ledger, if there is one, no longer depends on this node.
    pub(super) async fn has_left(&self) -> bool {
        reconfiguration::has_left(&self.context).await
    }

    pub(super) async fn add_metrics(&self, page: &mut MetricsPage) {
        self.context.add_metrics(page).await;
    }
}
