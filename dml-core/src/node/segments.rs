//! Early removal of the tombstones of [segments](crate::stream).
//!
//! A busy stream leaves a tombstone every second. A segment that returns with a stale replica adds no row, so these
//! need no vote, and do not pile up while a member is missing.

use alloc::{collections::VecDeque, vec, vec::Vec};
use core::time::Duration;

use super::{Message, Node, Response, Ticket};
use crate::{id::Digest, record::Record};

/// The ID and generation of each segment that this node has deleted, with the time to remove its tombstone.
#[derive(Default)]
pub(super) struct DeletedSegments(VecDeque<(Duration, (Digest, u64))>);

impl Node {
    pub(super) fn delete_segment(&mut self, ticket: Ticket, id: Digest) {
        self.catalog.update(id, Record::delete);
        let tombstone = (id, self.catalog.get(&id).map_or(0, |record| record.life));
        if self.is_alone() {
            // There is no one to tell, and the process of a single command would not live to do this later.
            self.collect_tombstones(vec![tombstone]);
            return self.respond(ticket, Response::Done);
        }
        self.record_change(id, None);
        // By then, the deletion has been acknowledged or has timed out.
        let due = self.now + self.replication_timeout(0) + self.settings.patience;
        self.tombstone_gc.segments.0.push_back((due, tombstone));
        self.respond_when_replicated(ticket, Response::Done, id);
    }

    /// Removes the tombstones that are due from all active nodes. The regular collection gets any that this misses.
    pub(super) fn collect_deleted_segments(&mut self) {
        let now = self.now;
        let deleted = &mut self.tombstone_gc.segments.0;
        let count = deleted.partition_point(|(due, _)| *due <= now);
        if count == 0 {
            return;
        }
        let dead: Vec<(Digest, u64)> = deleted.drain(..count).map(|(_, tombstone)| tombstone).collect();
        for peer in self.active_peers() {
            self.send(peer, Message::Bury { dead: dead.clone() });
        }
        self.collect_tombstones(dead);
    }
}
