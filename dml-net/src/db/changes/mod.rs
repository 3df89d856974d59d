//! Changing the cluster: the check that holds a rollout, the removal of db nodes, and rebalancing.
//!
//! Any db node coordinates these, and keeps no state for them. Each request surveys the active nodes, takes the next
//! step that is safe, and reports the progress. The safety of moving a replica rests on the state machine alone.

mod check;
mod local;
mod rebalance;
mod removal;
mod survey;

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering},
};

use axum::{
    Router,
    routing::{get, post},
};
use dml_core::node::ReplicaReport;
use tokio::time::Instant;

use super::Db;
use crate::protocol::{
    problem::Problem,
    routes::{CHANGE_PEER, REBALANCE, REMOVE_NODE, REPLICATED, REPLICATION},
};

/// A db node's own state for changes to the cluster.
pub(super) struct ChangeTracker {
    /// The last report of the state machine and its time, so that frequent probes share one scan.
    recent_report: tokio::sync::Mutex<Option<(Instant, ReplicaReport)>>,
    /// Set once `/replicatedz` has passed on this node.
    has_passed: AtomicBool,
    /// The last time at which a check saw that discovery had found another node. Initially the node's start.
    discovered_at: Mutex<Instant>,
    /// Held by the task that completes this node's drain.
    drain: Arc<tokio::sync::Mutex<()>>,
    /// Set if the node cannot stop without stopping the rest of its cluster.
    is_embedded: AtomicBool,
}

impl Default for ChangeTracker {
    fn default() -> Self {
        Self {
            recent_report: Default::default(),
            has_passed: AtomicBool::new(false),
            discovered_at: Mutex::new(Instant::now()),
            drain: Default::default(),
            is_embedded: AtomicBool::new(false),
        }
    }
}

impl Db {
    /// Marks this node as part of an in-process cluster, which refuses to remove it.
    pub(crate) fn set_embedded(&self) {
        self.state.changes.is_embedded.store(true, Ordering::Relaxed);
    }
}

pub(super) fn router() -> Router<Db> {
    Router::new()
        .route(REPLICATED, get(check::probe))
        .route(REPLICATION, get(check::show))
        .route(REMOVE_NODE, post(removal::remove))
        .route(REBALANCE, post(rebalance::rebalance))
        .route(CHANGE_PEER, post(local::receive).layer(local::body_limit()))
}

fn stopped() -> Problem {
    Problem::unavailable("this db node has stopped")
}

/// Joins node IDs for a message.
fn list(ids: impl IntoIterator<Item = impl ToString>) -> String {
    ids.into_iter().map(|id| id.to_string()).collect::<Vec<_>>().join(", ")
}
