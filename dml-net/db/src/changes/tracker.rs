//! The state that a db node keeps for checks and changes.

use std::sync::{Arc, Mutex, atomic::AtomicBool};

use dml_core::node::ReplicaReport;
use tokio::time::Instant;

/// A db node's own state for changes to the cluster.
pub(crate) struct ChangeTracker {
    /// The last report of the state machine and its time, so that frequent probes share one scan.
    pub(super) recent_report: tokio::sync::Mutex<Option<(Instant, ReplicaReport)>>,
    /// Set once `/replicatedz` has passed on this node.
    pub(super) has_passed: AtomicBool,
    /// The last time at which a check saw that discovery had found another node. Initially the node's start.
    pub(super) discovered_at: Mutex<Instant>,
    /// Held by the task that completes this node's drain.
    pub(super) drain: Arc<tokio::sync::Mutex<()>>,
    /// Set if the node cannot stop without stopping the rest of its cluster.
    pub(super) is_embedded: AtomicBool,
    /// Set if the node belongs to a full member of a shared cluster.
    pub(crate) is_full_member: AtomicBool,
}

impl Default for ChangeTracker {
    fn default() -> Self {
        Self {
            recent_report: Default::default(),
            has_passed: AtomicBool::new(false),
            discovered_at: Mutex::new(Instant::now()),
            drain: Default::default(),
            is_embedded: AtomicBool::new(false),
            is_full_member: AtomicBool::new(false),
        }
    }
}
