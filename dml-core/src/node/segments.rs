//! Early removal of the tombstones of [segments](crate::stream).
//!
//! A busy stream leaves a tombstone every second. Only those of the segments that a missing member may hold wait for the
//! vote, so tombstones do not pile up during its absence. Without them, its segments would seem to be unreachable data, and
//! those of a deleted stream would return with it.

use alloc::{
    collections::{BTreeSet, VecDeque},
    vec,
    vec::Vec,
};
use core::time::Duration;

use super::{Message, Node, Response, Ticket};
use crate::id::Digest;

/// The state of the early removal.
#[derive(Default)]
pub(super) struct DeletedSegments {
    /// The ID and generation of each segment that this node has deleted, with the time to remove its tombstone.
    due: VecDeque<(Duration, (Digest, u64))>,
    /// The segments that this node had when it last lost contact with a member. That member's routing row may lack its
    /// latest segments, and does not survive a restart.
    before_absence: BTreeSet<Digest>,
}

impl Node {
    pub(super) fn delete_segment(&mut self, ticket: Ticket, id: Digest) {
        self.delete_record(id);
        let tombstone = (id, self.catalog.get(&id).map_or(0, |record| record.life));
        if self.is_alone() && !self.may_be_on_missing_member(&id) {
            // There is no one to tell, and the process of a single command would not live to do this later.
            self.collect_tombstones(vec![tombstone]);
            return self.respond(ticket, Response::Done);
        }
        self.record_change(id, None);
        // By then, the deletion has been acknowledged or has timed out.
        let due = self.now + self.replication_timeout(0) + self.settings.patience;
        self.tombstone_gc.segments.due.push_back((due, tombstone));
        self.respond_when_replicated(ticket, Response::Done, id);
    }

    /// Removes the tombstones that are due from all active nodes. The regular collection gets any that this misses.
    pub(super) fn collect_deleted_segments(&mut self) {
        let now = self.now;
        let deleted = &mut self.tombstone_gc.segments.due;
        let count = deleted.partition_point(|(due, _)| *due <= now);
        let mut dead: Vec<(Digest, u64)> = deleted.drain(..count).map(|(_, tombstone)| tombstone).collect();
        dead.retain(|(id, _)| !self.may_be_on_missing_member(id));
        if dead.is_empty() {
            return;
        }
        for peer in self.active_peers() {
            self.send(peer, Message::Bury { dead: dead.clone() });
        }
        self.collect_tombstones(dead);
    }

    /// Call it at startup, and whenever a member becomes inactive.
    pub(super) fn note_segments_before_absence(&mut self) {
        let noted = &mut self.tombstone_gc.segments.before_absence;
        noted.retain(|id| self.catalog.get(id).is_some());
        noted.extend(self.catalog.segments());
    }

    /// Returns `true` if a missing member may hold a segment that this node has had since before its absence.
    pub(super) fn predates_absence(&self, id: &Digest) -> bool {
        self.tombstone_gc.segments.before_absence.contains(id) && self.inactive_peers().next().is_some()
    }

    fn may_be_on_missing_member(&self, id: &Digest) -> bool {
        self.predates_absence(id) || self.inactive_peers().any(|member| self.routes_to(member, id))
    }
}
