//! What each other node has yet to be sent.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use super::replication::Deltas;
use crate::id::Digest;

/// What a node has yet to be sent, and what is on its way to it.
#[derive(Default)]
pub(super) struct Outbox {
    /// Things to be copied whole.
    pub(super) full_replicas: BTreeSet<Digest>,
    /// The same, with many bytes: few of them are on their way at a time.
    pub(super) large_replicas: BTreeSet<Digest>,
    /// Changes, by thing.
    pub(super) deltas: BTreeMap<Digest, Deltas>,
    pub(super) in_flight: BTreeMap<u64, ReplicationBatch>,
    pub(super) last_batch: u64,
    /// It did not take a copy in time: until then others are tried first.
    pub(super) avoided_until: Duration,
}

/// How many letters with copies may be on their way to a node, and how many with large blobs. As many more may be if
/// somebody waits for them.
const MAX_SENT: usize = 8;
const MAX_LARGE: usize = 4;

/// How many things one letter carries.
const MAX_FAMILIES: usize = 64;

/// Copies on their way.
pub(super) struct ReplicationBatch {
    /// What is in it: whole things, or some records of them.
    pub(super) roots: BTreeMap<Digest, Option<BTreeSet<Digest>>>,
    /// All changes up to this one are in it.
    pub(super) change_seq: u64,
    /// When it is sent again, as it may have got lost, and how long after that once more.
    pub(super) retry_at: Duration,
    pub(super) backoff: Duration,
    pub(super) deadline: Duration,
    pub(super) is_large: bool,
}

impl Outbox {
    pub(super) fn queue_full_replica(&mut self, root: Digest, is_large: bool) {
        let (to, from) = if is_large {
            (&mut self.large_replicas, &mut self.full_replicas)
        } else {
            (&mut self.full_replicas, &mut self.large_replicas)
        };
        from.remove(&root);
        to.insert(root);
    }

    /// What the next letter carries, if there is room on the way: things that go whole, and things of which changes go. What
    /// somebody waits for comes first.
    pub(super) fn next_roots(&self, awaited: &BTreeSet<Digest>) -> (Vec<Digest>, Vec<Digest>) {
        if self.full_replicas.is_empty() && self.large_replicas.is_empty() && self.deltas.is_empty() {
            return Default::default();
        }
        // What is on its way whole is not sent in parts at the same time: a part means nothing without the thing.
        let sent = || self.in_flight.values();
        let is_free = |root: &&Digest| !sent().any(|batch| matches!(batch.roots.get(*root), Some(None)));
        let large = sent().filter(|batch| batch.is_large).count();
        let small = self.in_flight.len() - large;
        let first = |roots: &mut dyn Iterator<Item = &Digest>| roots.take(MAX_FAMILIES).copied().collect();
        let waiting = || awaited.iter().filter(|root| self.holds(root)).filter(is_free);
        if small < 2 * MAX_SENT {
            let whole: Vec<Digest> = first(&mut waiting().filter(|root| self.full_replicas.contains(root)));
            let parts: Vec<Digest> = first(&mut waiting().filter(|root| !self.has_full_replica_queued(root)));
            if !whole.is_empty() || !parts.is_empty() {
                return (whole, parts);
            }
        }
        let urgent =
            waiting().find(|root| self.large_replicas.contains(root)).filter(|_| large < 2 * MAX_LARGE);
        let next = || self.large_replicas.iter().find(is_free).filter(|_| large < MAX_LARGE);
        // What is large goes by itself: nothing else waits for its blobs.
        if let Some(root) = urgent.or_else(next) {
            return (alloc::vec![*root], Vec::new());
        }
        if small >= MAX_SENT {
            return Default::default();
        }
        let whole: Vec<Digest> = first(&mut self.full_replicas.iter().filter(is_free));
        let is_part =
            |root: &&Digest| !self.large_replicas.contains(root) && whole.binary_search(root).is_err();
        let parts = first(&mut self.deltas.keys().filter(is_free).filter(is_part));
        (whole, parts)
    }

    /// Whether a thing is yet to be copied whole.
    pub(super) fn has_full_replica_queued(&self, root: &Digest) -> bool {
        self.full_replicas.contains(root) || self.large_replicas.contains(root)
    }

    /// All that is to be sent of this thing is sent now.
    pub(super) fn dequeue(&mut self, root: &Digest) {
        self.full_replicas.remove(root);
        self.large_replicas.remove(root);
        self.deltas.remove(root);
    }

    /// All batches with lower numbers are settled.
    pub(super) fn low_water_mark(&self) -> u64 {
        self.in_flight.keys().next().copied().unwrap_or(self.last_batch + 1)
    }

    pub(super) fn clear(&mut self) {
        *self = Self { last_batch: self.last_batch, ..Self::default() };
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        self.in_flight.values().map(|batch| batch.deadline.min(batch.retry_at)).min()
    }

    /// Whether anything of this thing is still to be sent.
    pub(super) fn holds(&self, root: &Digest) -> bool {
        self.has_full_replica_queued(root) || self.deltas.contains_key(root)
    }

    /// Whether anything of this thing is still to be sent or on its way.
    pub(super) fn is_queued_or_in_flight(&self, root: &Digest) -> bool {
        self.holds(root) || self.in_flight.values().any(|batch| batch.roots.contains_key(root))
    }

    pub(super) fn is_sending_full_replica(&self, root: &Digest) -> bool {
        self.has_full_replica_queued(root)
            || self.in_flight.values().any(|batch| matches!(batch.roots.get(root), Some(None)))
    }

    pub(super) fn load(&self) -> u64 {
        let sent =
            self.in_flight.values().map(|batch| batch.roots.values().filter(|ids| ids.is_none()).count());
        (self.full_replicas.len() + self.large_replicas.len() + sent.sum::<usize>()) as u64
    }
}
