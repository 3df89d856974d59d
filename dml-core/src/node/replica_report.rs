//! A node's report on the state of replication, from which the runtime decides whether a rollout may continue.

use alloc::{collections::BTreeSet, vec::Vec};

use serde::{Deserialize, Serialize};

use super::{Node, Response};
use crate::{
    id::Digest,
    member::{Member, NodeId},
    routing::ReplicaState,
    sort::SharedSort,
};

/// The state of replication according to one node.
///
/// Each resource is counted by its owner, so the reports of all active nodes are needed. They cover every resource
/// only if they agree on the `active` nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReplicaReport {
    /// The active nodes, including this one, in the order of their IDs.
    pub active: Vec<Member>,
    /// The inactive members, except those that are presumed lost because a new node has their address.
    pub missing: Vec<NodeId>,
    /// The node's replication factor.
    pub factor: u32,
    /// The number of resources that the node holds.
    pub resources: u64,
    /// The number of owned resources with fewer replicas than both their factor and the number of active nodes. Those
    /// whose creation is still unacknowledged are not counted.
    pub under_replicated: u64,
    /// The number of resources that only missing nodes hold.
    pub unreachable: u64,
    /// Set once anti-entropy has found the replicas of the owned resources equal, since membership last changed.
    pub is_synchronized: bool,
    /// The number of replicas that the node has yet to hand off, in a drain or a rebalance.
    pub handoffs: u64,
    /// The total size of those replicas.
    pub handoff_bytes: u64,
    /// Set if the node is draining.
    pub is_draining: bool,
    /// Set if the node cannot write to its disk.
    pub is_disk_full: bool,
}

impl Node {
    /// Reports the state of replication. This scans all resources.
    pub fn replica_report(&self) -> ReplicaReport {
        let peers = || self.peers.values().filter(|peer| peer.active);
        let mut active: Vec<Member> = peers().map(|peer| peer.member).chain([self.me]).collect();
        active.shared_sort_by_key(|member| member.id);
        let creations = self
            .pending_writes
            .iter()
            .filter(|pending| matches!(pending.response, Response::Created { new: true, .. }));
        let unacknowledged: BTreeSet<Digest> = creations.map(|pending| pending.root).collect();
        let writable =
            1 + peers().filter(|peer| !peer.disk.is_excused).count() - usize::from(self.declines_writes());
        let is_unwritable = |id: &NodeId| {
            self.peers.get(id).map_or_else(|| self.declines_writes(), |peer| peer.disk.is_excused)
        };
        let is_under_replicated = |root: &Digest| {
            let holders = || self.routing.holders(root).iter().filter(|(id, _)| self.is_active(*id));
            // Replicas beyond the replication factor are expected only of nodes that can take them.
            let possible = writable + holders().filter(|(id, _)| is_unwritable(id)).count();
            let wanted = possible.max(self.settings.replication as usize).min(active.len());
            holders().count() < wanted.min(self.replication_factor(root) as usize)
                && self.owner(root) == Some(self.me.id)
                && !unacknowledged.contains(root)
        };
        let handoffs: Vec<Digest> = match self.is_draining() {
            true => self.catalog.roots().collect(),
            false => self.handoffs.pending().copied().collect(),
        };
        ReplicaReport {
            missing: self.missing_members().collect(),
            factor: self.settings.replication,
            resources: self.load(self.me.id),
            under_replicated: self.catalog.roots().filter(is_under_replicated).count() as u64,
            unreachable: self.unreachable_resources().count() as u64,
            is_synchronized: peers().all(|peer| peer.unsynchronized.as_ref().is_some_and(BTreeSet::is_empty)),
            handoffs: handoffs.len() as u64,
            handoff_bytes: handoffs.iter().map(|root| self.catalog.bytes(root)).fold(0, u64::saturating_add),
            is_draining: self.is_draining(),
            is_disk_full: self.disk.is_full,
            active,
        }
    }

    /// Returns the inactive members that may return with their disks.
    pub(super) fn missing_members(&self) -> impl Iterator<Item = NodeId> {
        let missing = self.peers.values().filter(|peer| !peer.active && !self.is_replaced(peer));
        missing.map(|peer| peer.member.id)
    }

    /// Returns the resources that a missing member holds and no active node does.
    fn unreachable_resources(&self) -> impl Iterator<Item = &Digest> {
        let missing: BTreeSet<NodeId> = self.missing_members().collect();
        self.routing.roots().filter(move |root| {
            let holders = self.routing.holders(root);
            holders.iter().any(|(id, state)| *state == ReplicaState::Alive && missing.contains(id))
                && !holders.iter().any(|(id, _)| self.is_active(*id))
        })
    }

    /// Returns `true` if this node has the routing row of every active peer's current incarnation.
    pub fn has_all_rows(&self) -> bool {
        self.peers.values().filter(|peer| peer.active).all(|peer| {
            self.routing.version(peer.member.id).is_some_and(|row| row.generation == peer.member.generation)
        })
    }

    /// Records the resources that a comparison found to differ on a replica.
    ///
    /// Under load, every comparison finds some writes in flight. A resource is therefore synchronized once any
    /// comparison has found it equal. Running work may never be, and is ignored because it can be computed again.
    pub(super) fn record_differences(&mut self, replica: NodeId, differing: &[Digest]) {
        let Some(peer) = self.peers.get(&replica).filter(|peer| peer.is_comparison_complete) else { return };
        let always_differed =
            |root: &Digest| peer.unsynchronized.as_ref().is_none_or(|roots| roots.contains(root));
        let remaining =
            differing.iter().copied().filter(|root| always_differed(root) && !self.has_work(root));
        let remaining = remaining.collect();
        self.peers.entry(replica).and_modify(|peer| peer.unsynchronized = Some(remaining));
    }
}
