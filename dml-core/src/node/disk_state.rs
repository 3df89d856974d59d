//! Handling of full and slow disks.
//!
//! An *excused* node keeps its replicas and serves reads. It receives no new replicas, does not count toward the required
//! write quorum, and yields ownership to other holders. A node with a full disk is always excused. Nodes with slow disks are
//! excused only while most active nodes are healthy, so that an overloaded cluster does not give up its replicas.

use alloc::vec::Vec;

use super::{Node, NodeStatus, Refusal, Response, Ticket};
use crate::member::NodeId;

/// The state of a node's disk.
#[derive(Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct DiskState {
    /// Set while it is full or hung.
    pub(super) is_full: bool,
    pub(super) is_slow: bool,
    /// Set for a peer that is giving up its replicas. It is excused as if its disk were full.
    is_draining: bool,
    pub(super) is_excused: bool,
}

impl DiskState {
    /// Updates `is_excused`, and returns `true` if it has changed.
    fn excuse(&mut self, excuses_slow: bool) -> bool {
        let is_excused = self.is_full || self.is_draining || self.is_slow && excuses_slow;
        core::mem::replace(&mut self.is_excused, is_excused) != is_excused
    }
}

impl Node {
    /// States whether writes to the local disk take too long for other nodes to wait. Call [`Self::act`] afterwards.
    pub fn set_disk_slow(&mut self, is_slow: bool) {
        self.set_disk(DiskState { is_slow, ..self.disk });
    }

    /// Returns the active nodes whose disks are slow, which may include this one.
    pub fn slow_nodes(&self) -> impl Iterator<Item = NodeId> {
        let peers = self.peers.values().filter(|peer| peer.active && peer.disk.is_slow);
        peers.map(|peer| peer.member.id).chain(self.disk.is_slow.then_some(self.me.id))
    }

    /// Returns `true` if writes do not wait for this node, because its disk is full or slow.
    pub fn is_excused(&self) -> bool {
        self.disk.is_excused
    }

    /// Returns the status to send with the routing row.
    pub(super) fn status(&self) -> NodeStatus {
        NodeStatus { is_full: self.disk.is_full, is_slow: self.disk.is_slow, is_draining: self.is_draining() }
    }

    /// Handles the local disk becoming full or having free space again.
    pub(super) fn on_disk_full(&mut self, is_full: bool) {
        self.set_disk(DiskState { is_full, ..self.disk });
    }

    fn set_disk(&mut self, disk: DiskState) {
        if core::mem::replace(&mut self.disk, disk) != disk {
            // The state is sent with the routing row, so a new row version broadcasts it.
            self.local_row.bump_version();
            self.update_excuses();
        }
    }

    /// Handles the status that a peer sent with its routing row.
    pub(super) fn on_peer_status(&mut self, at: NodeId, status: NodeStatus) {
        let NodeStatus { is_full, is_slow, is_draining } = status;
        let Some(peer) = self.peers.get_mut(&at) else { return };
        let disk = DiskState { is_full, is_slow, is_draining, ..peer.disk };
        if core::mem::replace(&mut peer.disk, disk) != disk {
            self.update_excuses();
        }
    }

    /// Decides which nodes are excused, after a change of a disk or of the active nodes.
    pub(super) fn update_excuses(&mut self) {
        let disks =
            || self.peers.values().filter(|peer| peer.active).map(|peer| peer.disk).chain([self.disk]);
        let unhealthy = disks().filter(|disk| disk.is_full || disk.is_slow || disk.is_draining).count();
        let excuses_slow = 2 * unhealthy < disks().count();
        for (id, peer) in &mut self.peers {
            if !peer.disk.excuse(excuses_slow) {
                continue;
            }
            self.changed_peers.get_or_insert_default().insert(*id);
            if peer.disk.is_excused {
                // Place the replicas that were planned for this peer elsewhere.
                self.planned_replicas.retain(|_, planned| {
                    planned.remove(id);
                    !planned.is_empty()
                });
            }
        }
        if self.disk.excuse(excuses_slow) {
            self.changed_peers.get_or_insert_default();
            if self.disk.is_excused && self.writable_peer().is_some() {
                self.fail_undurable_requests();
            }
        }
    }

    /// Returns an active peer that is not excused.
    pub(super) fn writable_peer(&self) -> Option<NodeId> {
        self.peers.iter().find(|(_, peer)| peer.active && !peer.disk.is_excused).map(|(id, _)| *id)
    }

    /// Fails the requests that wait for a local write, so that they are retried on another node.
    fn fail_undurable_requests(&mut self) {
        let written =
            self.in_flight_writes.values_mut().flat_map(|write| core::mem::take(&mut write.responses));
        let mut waiting: Vec<Ticket> = written.map(|(ticket, _)| ticket).collect();
        let undurable = self
            .pending_writes
            .extract_if(.., |waiting| self.in_flight_writes.contains_key(&waiting.write_seq));
        waiting.extend(undurable.map(|waiting| waiting.ticket));
        waiting.into_iter().for_each(|ticket| self.respond(ticket, Response::Refused(Refusal::NoAnswer)));
    }
}
