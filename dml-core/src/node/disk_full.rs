//! Full disks. A node without room keeps what it has and lets it be read. But no copies go there, no write waits for it, and
//! others that hold the same hand out the work on it.

use alloc::vec::Vec;

use super::{Node, Refusal, Response, Ticket};
use crate::{member::NodeId, routing::RowVersion};

impl Node {
    /// The disk of this node has no room any more, or has some again.
    pub(super) fn on_disk_full(&mut self, full: bool) {
        if core::mem::replace(&mut self.disk_full, full) == full {
            return;
        }
        self.local_row.bump_version();
        self.changed_peers.get_or_insert_default();
        if full && self.writable_peer().is_some() {
            self.send_elsewhere();
        }
    }

    /// Another node says with this version of its row whether it has room.
    pub(super) fn on_peer_disk_full(&mut self, at: NodeId, version: RowVersion, full: bool) {
        let is_late = Some(version) < self.routing.version(at);
        let Some(peer) = self.peers.get_mut(&at) else { return };
        if is_late || core::mem::replace(&mut peer.disk_full, full) == full {
            return;
        }
        if full {
            // What was to go there goes elsewhere.
            self.planned_replicas.retain(|_, planned| {
                planned.remove(&at);
                !planned.is_empty()
            });
        }
        self.changed_peers.get_or_insert_default().insert(at);
    }

    /// An active node that can write.
    pub(super) fn writable_peer(&self) -> Option<NodeId> {
        self.peers.iter().find(|(_, peer)| peer.active && !peer.disk_full).map(|(id, _)| *id)
    }

    /// Whoever waits here for something to become durable is to ask another node.
    fn send_elsewhere(&mut self) {
        let written =
            self.in_flight_writes.values_mut().flat_map(|write| core::mem::take(&mut write.responses));
        let mut waiting: Vec<Ticket> = written.map(|(ticket, _)| ticket).collect();
        let here = self
            .pending_writes
            .extract_if(.., |waiting| self.in_flight_writes.contains_key(&waiting.write_seq));
        waiting.extend(here.map(|waiting| waiting.ticket));
        waiting.into_iter().for_each(|ticket| self.respond(ticket, Response::Refused(Refusal::NoAnswer)));
    }
}
