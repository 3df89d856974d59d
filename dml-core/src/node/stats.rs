//! Gauges and counters for monitoring a node.

use super::Node;
use crate::lease::Leases;

/// A snapshot of a node's metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeStats {
    /// The number of resources that the node holds.
    pub data: u64,
    /// The number of owned resources with fewer replicas than both the replication factor and the number of
    /// active nodes.
    pub under_replicated: u64,
    /// The number of jobs scheduled by this node that may have work units available.
    pub jobs_ready: u64,
    /// The number of jobs scheduled by this node that have no work unit available at present.
    pub jobs_busy: u64,
    /// The number of active leases.
    pub leases: u64,
    /// The counters since the node started.
    pub done: NodeCounters,
}

/// Monotonic counters since the node started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeCounters {
    /// Jobs whose last result was reported to this node.
    pub jobs_finished: u64,
    /// Jobs that this node marked as failed.
    pub jobs_failed: u64,
    /// New results that were reported to this node.
    pub pieces: u64,
    /// Redundant results that were reported to this node, from work that was run or reported twice.
    pub repeated: u64,
    /// Leases granted.
    pub leases_granted: u64,
    /// Leases that expired or whose worker was found dead.
    pub leases_lost: u64,
    /// Conflicts between replicas. Any conflict indicates corruption or a nondeterministic work unit.
    pub divergences: u64,
}

impl Node {
    /// Returns the number of leases that ended because their live worker did not hold them.
    #[doc(hidden)]
    pub fn orphaned_leases(&self) -> u64 {
        self.leases.total_orphaned
    }

    /// Returns the node's metrics, without scanning all stored resources.
    pub fn stats(&self) -> NodeStats {
        let planned = self.planned_replicas.keys().filter(|root| !self.under_replicated.contains(*root));
        let under = self.under_replicated.iter().chain(planned).filter(|root| {
            let replicas = self.active_holders(root).len();
            let nodes = self.active_peers().len() + 1;
            self.owned.contains(*root) && replicas < nodes.min(self.replication_factor(root) as usize)
        });
        let (ready, _) = self.scheduler.ready();
        let Leases { total_granted, total_lost, .. } = self.leases;
        NodeStats {
            data: self.load(self.me.id),
            under_replicated: under.count() as u64,
            jobs_ready: ready.into(),
            jobs_busy: self.scheduler.len() as u64 - u64::from(ready),
            leases: self.leases.len() as u64,
            done: NodeCounters { leases_granted: total_granted, leases_lost: total_lost, ..self.counters },
        }
    }
}
