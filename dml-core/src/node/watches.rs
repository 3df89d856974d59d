//! Reads of a resource, which may wait for it to change.
//!
//! Job progress is replicated asynchronously, and ownership can move at any time. A client that has seen a training
//! succeed would therefore sometimes find it unfinished at the next owner. Two short waits prevent that:
//!
//! - A response that shows a finished resource waits until the other active holders have acknowledged its changes.
//! - On a node that has just restarted, a response that shows an unfinished resource waits for the changes that the
//!   node may have missed.

use alloc::{collections::BTreeSet, string::ToString, vec::Vec};
use core::time::Duration;

use super::{Authority, Node, RecordEntry, Refusal, Response, Ticket};
use crate::{id::Digest, record::Record};

/// An unanswered [`Request::Watch`](super::Request::Watch).
pub(super) struct PendingWatch {
    pub(super) id: Digest,
    /// Whose rights the next holder checks, if this node drops its replica meanwhile.
    pub(super) authority: Authority,
    /// The version that the requester has.
    pub(super) seen: u64,
    /// The time at which it is answered even without a change.
    deadline: Duration,
    /// The time until which the response waits for replication, once that wait has begun.
    held_until: Option<Duration>,
}

impl PendingWatch {
    pub(super) fn deadline(&self) -> Duration {
        self.held_until.unwrap_or(self.deadline)
    }
}

/// The period after a restart in which a node expects the other holders to update its replicas.
#[derive(Default)]
pub(super) struct Recovery {
    /// The resources that were unfinished on disk.
    pub(super) unfinished: BTreeSet<Digest>,
    /// The end of the period, which starts with the first event.
    pub(super) until: Option<Duration>,
}

impl Node {
    /// Responds with a record and its children once their version differs from `seen`, or at `deadline`.
    pub(super) fn watch(
        &mut self,
        ticket: Ticket,
        id: Digest,
        authority: Authority,
        seen: u64,
        deadline: Duration,
    ) {
        self.advance_watch(ticket, PendingWatch { id, authority, seen, deadline, held_until: None });
    }

    /// Responds to the watches that need not wait any longer. `changed` is set if any record has changed.
    pub(super) fn notify_watchers(&mut self, changed: bool) {
        let now = self.now;
        let may_be_due =
            |watch: &PendingWatch| changed || watch.deadline <= now || watch.held_until.is_some();
        let watches: Vec<_> = self.watches.extract_if(.., |_, watch| may_be_due(watch)).collect();
        watches.into_iter().for_each(|(ticket, watch)| self.advance_watch(ticket, watch));
    }

    /// Responds to a watch, or stores it if it has to wait.
    fn advance_watch(&mut self, ticket: Ticket, mut watch: PendingWatch) {
        let id = watch.id;
        if self.catalog.body(&id).is_none() {
            let refusal = Refusal::NotFound { what: "record".into(), text: id.to_string() };
            return self.respond(ticket, Response::Refused(refusal));
        }
        let root = self.catalog.root(id);
        let version = self.versions.get(&root).copied().unwrap_or(self.first_version);
        let mut must_wait = version == watch.seen && watch.deadline > self.now;
        if !must_wait && (self.is_replicating_outcome(root) || self.may_have_missed_outcome(root)) {
            // A slow holder must not fail the read, and a node that relays it waits only for `patience`.
            must_wait = *watch.held_until.get_or_insert(self.now + self.settings.patience / 2) > self.now;
        }
        if must_wait {
            self.watches.insert(ticket, watch);
            return;
        }
        let jobs = self.catalog.cloned_jobs(&id).into_iter().map(|(job, record)| self.entry_of(job, record));
        let entries = self.entry(id).into_iter().chain(jobs).collect();
        self.respond(ticket, Response::Family { version, entries });
    }

    /// Returns `true` if a resource's work has ended, and an active holder may lack some of its changes.
    fn is_replicating_outcome(&self, root: Digest) -> bool {
        let mut peers = self.peers.values().filter(|peer| peer.active && !peer.disk.is_excused).peekable();
        let is_unsent = || self.pending_deltas.keys().any(|id| self.catalog.root(*id) == root);
        let is_replicating =
            peers.peek().is_some() && is_unsent() || peers.any(|peer| peer.outbox.is_sending_deltas(&root));
        is_replicating
            && (self.catalog.parent(&root).is_some() || self.catalog.job(&root).is_some())
            && !self.is_unfinished(root)
    }

    /// Returns `true` if a resource may have finished on other nodes while this one was down.
    fn may_have_missed_outcome(&self, root: Digest) -> bool {
        self.recovery.until.is_some_and(|until| self.now < until)
            && !self.peers.is_empty()
            && self.recovery.unfinished.contains(&root)
            && self.is_unfinished(root)
    }

    pub(super) fn entry(&self, id: Digest) -> Option<RecordEntry> {
        Some(self.entry_of(id, self.catalog.get(&id)?.clone()))
    }

    fn entry_of(&self, id: Digest, record: Record) -> RecordEntry {
        RecordEntry { id, created_ms: record.names.created_ms(), record, leased: self.leases.count(id) }
    }
}
