//! The state that the ledger's requests and background tasks share, and surveys of all active db nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use async_trait::async_trait;
use dml_core::{
    Digest, NodeId,
    ledger::{LedgerId, Stamp},
    serving::Coordinator,
    workflow::Scheduler,
};
use dml_net_protocol::problem::Problem;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::{
    batcher::Batcher,
    local::LocalState,
    message::{NodeStatus, PeerRequest, ReplicaStatus},
    peers::Peers,
};

/// The timeout for another node to report its status.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);

/// The settings of a db node's part in the ledger.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LedgerOptions {
    /// The number of db nodes that must be active to create the ledger, so that nodes that start apart or lose their
    /// disks do not create a second one. Defaults to 2 if the node has addresses to join, and otherwise to 1.
    /// Unless it is set, a node also creates no ledger in its first six seconds.
    pub expect: Option<usize>,
    /// The limit on the memory of names and versions, in bytes. The leader's value applies.
    pub quota: u64,
    /// The time after which an unreachable replica is replaced.
    pub replace_after: Duration,
    /// The length of an epoch. Content that has no name is deleted after one to two epochs.
    pub epoch: Duration,
    /// Set if the node starts scheduled runs of workflows while it is the leader. Turn it off in a cluster that exists
    /// only for a moment.
    pub fires_triggers: bool,
    /// Set if the node has addresses to join.
    pub(crate) has_seeds: bool,
}

impl Default for LedgerOptions {
    fn default() -> Self {
        Self {
            expect: None,
            quota: 64 << 20,
            replace_after: Duration::from_secs(5 * 60),
            epoch: Duration::from_secs(3600),
            fires_triggers: true,
            has_seeds: false,
        }
    }
}

/// The ledger's access to the node's replicated records.
#[async_trait]
pub(crate) trait ContentHost: Send + Sync + 'static {
    /// Returns `false` while the disk is full, hung or slow.
    async fn is_writable(&self) -> bool;

    /// Returns `true` if this node knows that its cluster isolates owners.
    async fn is_isolated(&self) -> bool;

    /// Returns the db nodes that are presumed to have lost their disks. A shared cluster has none.
    async fn replaced_members(&self) -> Vec<NodeId>;

    /// Returns the content records that this node owns.
    async fn owned_contents(&self) -> Vec<(Digest, Stamp)>;

    /// Deletes a record from the cluster, if possible.
    async fn delete(&self, id: Digest);
}

pub(super) struct Context {
    pub(super) options: LedgerOptions,
    /// The time at which the node started.
    pub(super) started: Instant,
    pub(super) peers: Peers,
    pub(super) local: LocalState,
    pub(super) host: Arc<dyn ContentHost>,
    /// The commands that this node forwards to the leader.
    pub(super) forwarded: Batcher,
    /// The commands that this node proposes as the leader.
    pub(super) proposed: Batcher,
    pub(super) findings: Mutex<Findings>,
    /// The coordinator of deployments, once this node has been the leader.
    pub(super) coordinator: Mutex<Option<Coordinator>>,
    /// The scheduler of workflows, with the ledger and the term in which this node has been the leader.
    pub(super) scheduler: Mutex<Option<((LedgerId, u64), Scheduler)>>,
}

/// The results of the background tasks on which requests depend.
#[derive(Default)]
pub(super) struct Findings {
    /// The time since which no majority of the voters has been active.
    pub(super) minority_since: Option<Instant>,
    /// An active node that has another ledger, with that ledger's ID.
    pub(super) conflict: Option<(NodeId, LedgerId)>,
    /// Active nodes that writes do not wait for, because their disks are full or slow.
    pub(super) excused: BTreeSet<NodeId>,
    /// Set if this node is drained, and about to leave the cluster.
    pub(super) is_leaving: bool,
    /// Set if this node is excused because its disk is slow.
    pub(super) is_slow: bool,
    /// Set once the cluster is known to isolate owners.
    pub(super) is_isolated: bool,
    /// The number of writes that each node has held up since it last caught up.
    misses: BTreeMap<NodeId, u32>,
}

/// The number of writes that a node may hold up before it is excused, whatever it reports about itself.
const MAX_MISSES: u32 = 3;

impl Findings {
    /// Returns the active nodes that the entry at `index` waits for, given how much of the log each has.
    pub(super) fn awaited(
        &mut self,
        mut active: BTreeSet<NodeId>,
        matched: &BTreeMap<NodeId, u64>,
        index: u64,
    ) -> BTreeSet<NodeId> {
        self.misses
            .retain(|node, _| active.contains(node) && matched.get(node).is_none_or(|last| last + 1 < index));
        active.retain(|node| !self.excused.contains(node) && self.misses.get(node) < Some(&MAX_MISSES));
        active
    }

    pub(super) fn record_miss(&mut self, node: NodeId) {
        let misses = self.misses.entry(node).or_default();
        *misses += 1;
        if *misses == MAX_MISSES {
            tracing::warn!(%node, "writes to the ledger do not wait for a slow db node until it has caught up");
        }
    }
}

/// The status of each active db node, including this one.
pub(super) struct Survey(pub(super) BTreeMap<NodeId, Result<NodeStatus, Problem>>);

impl Survey {
    /// Returns the nodes that responded.
    pub(super) fn statuses(&self) -> impl Iterator<Item = (NodeId, &NodeStatus)> {
        self.0.iter().filter_map(|(node, status)| Some((*node, status.as_ref().ok()?)))
    }

    /// Returns the nodes that have a replica of any ledger.
    pub(super) fn replicas(&self) -> impl Iterator<Item = (NodeId, &ReplicaStatus)> {
        self.statuses().filter_map(|(node, status)| Some((node, status.replica.as_ref()?)))
    }

    /// Fails if an active node did not respond, so that its ledger is unknown.
    pub(super) fn require_complete(&self) -> Result<(), Problem> {
        let mut errors = self.0.values().filter_map(|status| status.as_ref().err());
        errors.next().map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Returns the replica with the most recent log, of `ledger` if that is given.
    pub(super) fn most_recent(&self, ledger: Option<LedgerId>) -> Option<(NodeId, &ReplicaStatus)> {
        let replicas =
            self.replicas().filter(|(_, replica)| ledger.is_none_or(|id| id == replica.lineage.id));
        replicas.max_by_key(|(_, replica)| (replica.lineage.predecessors.len(), replica.last, replica.term))
    }

    /// Returns the ledgers that responded and that no other supersedes. More than one is a conflict.
    pub(super) fn ledgers(&self) -> BTreeSet<LedgerId> {
        let is_superseded = |old: &ReplicaStatus| {
            self.replicas().any(|(_, new)| new.lineage.supersedes(old.lineage.id, old.last))
        };
        self.replicas()
            .filter(|(_, replica)| !is_superseded(replica))
            .map(|(_, replica)| replica.lineage.id)
            .collect()
    }

    /// Returns `true` if a majority of the voters that `replica` knows responded.
    pub(super) fn has_majority(&self, replica: &ReplicaStatus) -> bool {
        replica.members.has_majority(
            |voter, host| matches!(self.0.get(&host), Some(Ok(status)) if status.identity.replica == voter),
        )
    }
}

impl Context {
    pub(super) fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().expect("lock poisoned")
    }

    pub(super) async fn status(&self) -> NodeStatus {
        let (identity, replica) = self.local.current().await;
        let replica = replica.map(|replica| replica.status(self.options.quota));
        let is_writable = self.host.is_writable().await;
        NodeStatus {
            node: self.peers.me.id,
            identity,
            is_writable,
            is_leaving: self.findings().is_leaving,
            replica,
        }
    }

    pub(super) async fn survey(&self) -> Survey {
        let statuses = self.peers.active().into_iter().map(|node| async move {
            if node == self.peers.me.id {
                return (node, Ok(self.status().await));
            }
            match self.peers.ask::<NodeStatus>(node, PeerRequest::Status, SURVEY_TIMEOUT).await {
                // A node with a new disk can respond at its predecessor's address while that still counts as active.
                Ok(status) if status.node != node => (
                    node,
                    Err(Problem::unavailable(format!(
                        "{} has taken over the address of {node}",
                        status.node
                    ))),
                ),
                status => (node, status),
            }
        });
        Survey(join_all(statuses).await.into_iter().collect())
    }
}
