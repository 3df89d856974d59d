//! Removing members. A live node drains itself by [handoffs](super::handoff), and a dead one is just forgotten.
//!
//! The IDs of removed nodes form a grow-only set, which every node persists and passes on. A removed node never
//! becomes a member again, because tombstones are collected without it and its replicas could undo deletions.

use alloc::{collections::BTreeSet, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Effect, Envelope, Message, Node, protocol::VERSION};
use crate::{id::Digest, ledger, member::NodeId, record::Body, replication, routing::ReplicaState};

/// The maximum number of removed nodes.
pub const MAX_REMOVED: usize = 65_536;

/// This node's progress in leaving the cluster, and the nodes that have been removed.
#[derive(Default)]
pub(super) struct Removal {
    /// Set while this node gives up its replicas. A restart clears it.
    is_draining: bool,
    /// The earliest time of the next scan for replicas to hand off.
    next_scan: Duration,
    /// The removed nodes, which include this one once it has left.
    pub(super) removed: BTreeSet<NodeId>,
    /// Set once a peer has reported this node as removed.
    is_confirmed: bool,
    /// Set if this node's drain may leave fewer nodes than the replication factor.
    may_shrink: bool,
    /// Set if this node serves its replicas although it has been removed.
    is_salvaging: bool,
}

/// The reason why a node cannot be removed now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RemovalError {
    /// Too few nodes would be left to hold all replicas.
    #[error(
        "the data needs {required} replicas, and the other active, writable db nodes can hold only {remaining}"
    )]
    TooFewNodes {
        /// The number of nodes that could take replicas.
        remaining: usize,
        /// The number that is needed.
        required: usize,
    },
    /// The node has the only replica of some resources.
    #[error("it holds resources that no active db node has ({0} in all)")]
    LastReplicas(usize),
    /// Nothing is known about the node's replicas, and enough nodes are missing to hold all replicas of a resource.
    #[error("the missing db nodes ({0} in all) may hold resources that no active db node has")]
    UnknownReplicas(usize),
    /// The limit on removed nodes has been reached.
    #[error("a cluster can remember at most {MAX_REMOVED} removed db nodes")]
    TooManyRemoved,
}

impl Node {
    /// Restores the removals that an earlier incarnation persisted from [`Remembered::removed`](super::Remembered::removed). Call it before
    /// [`Self::restore_members`].
    pub fn restore_removed(&mut self, removed: impl IntoIterator<Item = NodeId>) {
        self.removal.removed.extend(removed);
    }

    /// Returns the nodes that have been removed from the cluster.
    pub fn removed(&self) -> &BTreeSet<NodeId> {
        &self.removal.removed
    }

    /// Returns `true` once a peer has reported this node as removed. The runtime should then stop.
    pub fn is_removed(&self) -> bool {
        self.removal.is_confirmed
    }

    /// Returns `true` if this node is giving up its replicas, or has left.
    pub fn is_draining(&self) -> bool {
        self.removal.is_draining || self.has_left()
    }

    /// Returns `true` if this node is draining, and neither its memory nor its disk has a record left.
    pub fn is_drained(&self) -> bool {
        self.is_draining()
            && self.catalog.is_empty()
            && self.journal.is_empty()
            && self.in_flight_writes.is_empty()
    }

    pub(super) fn has_left(&self) -> bool {
        self.removal.removed.contains(&self.me.id) && !self.removal.is_salvaging
    }

    /// Lets a removed node serve the replicas that it still has. It must have no network.
    #[doc(hidden)]
    pub fn salvage(&mut self) {
        self.removal.is_salvaging = true;
    }

    /// Returns `true` if this node wants no new replicas and no ownership.
    pub(super) fn declines_writes(&self) -> bool {
        self.disk.is_excused || self.is_draining()
    }

    /// Lets this node drain even if fewer nodes than the replication factor remain. Each of them must then take everything.
    pub fn allow_shrinking(&mut self) {
        self.removal.may_shrink = true;
    }

    /// Checks that the other nodes can take over this node's replicas.
    pub fn check_drain(&self) -> Result<(), RemovalError> {
        let remaining = self.peers.values().filter(|peer| peer.active && !peer.disk.is_excused).count();
        let has_contents = self.catalog.contents().next().is_some();
        let required = self.keepers_for_drain(if has_contents { ledger::REPLICAS } else { 1 });
        if remaining < required {
            return Err(RemovalError::TooFewNodes { remaining, required });
        }
        self.check_removal_limit()
    }

    /// Starts to hand off all replicas. Call [`Self::act`] afterwards, and [`Self::leave`] once the node
    /// [is drained](Self::is_drained).
    pub fn start_drain(&mut self) -> Result<(), RemovalError> {
        self.check_drain()?;
        self.set_draining(true);
        Ok(())
    }

    /// Stops draining, unless the node has already left. Replicas that have moved stay where they are.
    pub fn cancel_drain(&mut self) {
        self.set_draining(false);
    }

    fn set_draining(&mut self, is_draining: bool) {
        if core::mem::replace(&mut self.removal.is_draining, is_draining) != is_draining {
            self.handoffs.cancel_all();
            self.removal.next_scan = Duration::ZERO;
            self.local_row.bump_version();
            self.changed_peers.get_or_insert_default();
        }
    }

    /// Removes this node from the cluster if it is drained and enough nodes remain. From then on it refuses all
    /// requests. Call [`Self::act`] afterwards.
    pub fn leave(&mut self) {
        if self.is_drained() && self.check_drain().is_ok() {
            self.forget([self.me.id]);
        }
    }

    /// Checks that forgetting an inactive node loses nothing, as far as this node knows.
    pub fn check_forget(&self, id: NodeId) -> Result<(), RemovalError> {
        self.check_removal_limit()?;
        let is_last_replica = |root: &&Digest| {
            self.routing.replica_state(id, root) == Some(ReplicaState::Alive)
                && self.active_holders(root).is_empty()
        };
        let last = self.routing.roots().filter(is_last_replica).count();
        if last > 0 {
            return Err(RemovalError::LastReplicas(last));
        }
        // A node whose address a new one has taken is not expected back, so the cluster does not shrink.
        if self.peers.get(&id).is_some_and(|peer| self.is_replaced(peer)) {
            return Ok(());
        }
        let required = self.settings.replication as usize;
        let remaining = self.active_peers().len() + 1;
        if remaining < required {
            return Err(RemovalError::TooFewNodes { remaining, required });
        }
        // Routing rows are not persisted, so a restart loses those of inactive nodes.
        let missing = self.missing_members().count();
        if self.routing.version(id).is_none() && missing >= required {
            return Err(RemovalError::UnknownReplicas(missing));
        }
        Ok(())
    }

    /// Returns `true` if an active node may hold a resource that no other active node has.
    #[doc(hidden)]
    pub fn may_hold_last_replica(&self, id: NodeId) -> bool {
        let is_last_replica = |root: &Digest| {
            self.routing.replica_state(id, root) == Some(ReplicaState::Alive)
                && self.active_holders(root) == [id]
        };
        !self.has_all_rows() || self.routing.roots().any(is_last_replica)
    }

    fn check_removal_limit(&self) -> Result<(), RemovalError> {
        if self.removal.removed.len() < MAX_REMOVED { Ok(()) } else { Err(RemovalError::TooManyRemoved) }
    }

    /// Removes nodes from the cluster for good, without any check. Call [`Self::act`] afterwards.
    pub fn forget(&mut self, ids: impl IntoIterator<Item = NodeId>) {
        let before = self.removal.removed.len();
        for id in ids {
            if self.removal.removed.len() >= MAX_REMOVED
                || !self.removal.removed.insert(id)
                || id == self.me.id
            {
                continue;
            }
            self.on_peer_inactive(id);
            self.peers.remove(&id);
            self.routing.forget(id).iter().for_each(|root| self.forget_names_unless_held(root));
            self.changed_peers.get_or_insert_default();
        }
        if self.removal.removed.len() > before {
            self.persist_members();
            self.active_peers().into_iter().for_each(|peer| self.send_removals(peer));
        }
    }

    /// Announces the removed nodes to a peer, unless it has acknowledged all of them.
    pub(super) fn send_removals(&mut self, to: NodeId) {
        if self.peers.get(&to).is_some_and(|peer| peer.noted_removals < self.removal.removed.len()) {
            self.send(to, Message::Missing { members: Vec::new(), removed: self.removals() });
        }
    }

    pub(super) fn removals(&self) -> Vec<NodeId> {
        self.removal.removed.iter().copied().collect()
    }

    /// Merges the removed nodes that a peer has listed. The list also shows which of them the peer knows.
    pub(super) fn on_removals(&mut self, from: NodeId, removed: &[NodeId]) {
        self.removal.is_confirmed |= removed.contains(&self.me.id);
        if let Some(peer) = self.peers.get_mut(&from) {
            // The peer's set is a subset of the merged one, so equal sizes mean equal sets.
            peer.noted_removals = peer.noted_removals.max(removed.len());
        }
        self.forget(removed.iter().copied());
    }

    /// Tells the sender of a message that it has been removed. It is no longer a peer, so the envelope is built here.
    pub(super) fn reject_removed_sender(&mut self, to: NodeId, incarnation: u32) {
        let letter = Envelope {
            v: VERSION,
            from: self.me.id,
            generation: self.me.generation,
            to,
            life: incarnation,
            floor: 0,
            settled: 0,
            trace: None,
            is_congested: false,
            message: Message::Noted { members: Vec::new(), removed: self.removals() },
        };
        self.effects.push(Effect::Send { to, letter });
    }

    /// Queues a handoff for each replica of a draining node. Abandoned handoffs are retried by a later scan.
    pub(super) fn scan_for_drain(&mut self) {
        if !self.is_draining() || self.now < self.removal.next_scan || !self.handoffs.queued.is_empty() {
            return;
        }
        self.removal.next_scan = self.now + self.settings.sweep;
        // Revocations go last, so that the node rejects revoked certificates for as long as it has data.
        let is_revocation = |root: &Digest| matches!(self.catalog.body(root), Some(Body::Revocation(_)));
        let (revocations, others): (Vec<Digest>, Vec<Digest>) = self.catalog.roots().partition(is_revocation);
        for root in if others.is_empty() { revocations } else { others } {
            self.handoffs.enqueue(root, None);
        }
    }

    /// Returns the number of other nodes that must hold a resource before this node may drop it.
    pub(super) fn required_keepers(&self, root: &Digest) -> usize {
        let factor = self.replication_factor(root).max(1);
        if self.is_draining() {
            self.keepers_for_drain(factor.min(ledger::REPLICAS))
        } else {
            factor as usize
        }
    }

    /// Returns `wanted`, limited to the size of the cluster without this node, but at least the replication factor
    /// unless the cluster may shrink. Missing nodes count, so that a partition cannot lower the result.
    fn keepers_for_drain(&self, wanted: u32) -> usize {
        let remaining = self.active_peers().len() + self.missing_members().count();
        let keepers = remaining.min(wanted as usize).max(self.settings.replication as usize);
        if self.removal.may_shrink { keepers.min(remaining).max(1) } else { keepers.max(1) }
    }

    /// Chooses the keepers of a draining node's resource: its other holders, and then the least loaded nodes.
    pub(super) fn choose_keepers(&self, root: Digest) -> BTreeSet<NodeId> {
        let required = self.required_keepers(&root);
        let holders = self.active_holders(&root);
        let is_writable = |id: &NodeId| self.peers.get(id).is_some_and(|peer| !peer.disk.is_excused);
        let mut keepers: BTreeSet<NodeId> =
            holders.iter().copied().filter(is_writable).take(required).collect();
        let candidates = self.placement_candidates(&root, &holders);
        keepers.extend(replication::place_replicas(root, keepers.len(), required as u32, &candidates));
        keepers
    }
}
