//! Handling of full disks.
//!
//! A node with a full disk keeps its replicas and serves reads. It receives no new replicas, does not count
//! toward the required write quorum, and yields ownership to other holders.

use alloc::vec::Vec;

use super::{Node, Refusal, Response, Ticket};
use crate::{member::NodeId, routing::RowVersion};

impl Node {
    /// Handles the local disk becoming full or having free space again.
    pub(super) fn on_disk_full(&mut self, full: bool) {
        if core::mem::replace(&mut self.disk_full, full) == full {
            return;
        }
        // The flag is sent with the routing row, so a new row version broadcasts it.
        self.local_row.bump_version();
        self.changed_peers.get_or_insert_default();
        if full && self.writable_peer().is_some() {
            self.fail_undurable_requests();
        }
    }

    /// Handles the disk state that a peer sent with `version` of its routing row.
    pub(super) fn on_peer_disk_full(&mut self, at: NodeId, version: RowVersion, full: bool) {
        let is_stale = Some(version) < self.routing.version(at);
        let Some(peer) = self.peers.get_mut(&at) else { return };
        if is_stale || core::mem::replace(&mut peer.disk_full, full) == full {
            return;
        }
        if full {
            // Place the replicas that were planned for this peer elsewhere.
            self.planned_replicas.retain(|_, planned| {
                planned.remove(&at);
                !planned.is_empty()
            });
        }
        self.changed_peers.get_or_insert_default().insert(at);
    }

    /// Returns an active peer whose disk is not full.
    pub(super) fn writable_peer(&self) -> Option<NodeId> {
        self.peers.iter().find(|(_, peer)| peer.active && !peer.disk_full).map(|(id, _)| *id)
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
