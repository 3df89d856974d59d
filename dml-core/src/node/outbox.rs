//! The per-peer replication queue, with flow control.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use super::replication::Deltas;
use crate::{id::Digest, job::Progress};

/// The changes that are queued for one peer, and the batches in flight to it.
#[derive(Default)]
pub(super) struct Outbox {
    /// Resources to send in full.
    pub(super) full_replicas: BTreeSet<Digest>,
    /// Large resources to send in full. Only a few of them are in flight at a time.
    pub(super) large_replicas: BTreeSet<Digest>,
    /// Deltas to send, by resource.
    pub(super) deltas: BTreeMap<Digest, Deltas>,
    pub(super) in_flight: BTreeMap<u64, ReplicationBatch>,
    pub(super) last_batch: u64,
    /// The time until which placement prefers other nodes, after a batch to this peer timed out.
    pub(super) avoided_until: Duration,
    /// The time until which the finished units of large jobs accumulate, after a batch of them was sent.
    pub(super) paced_until: Option<Duration>,
}

/// The maximum number of small batches in flight to one peer. It doubles for resources that a pending write
/// waits for.
const MAX_SMALL_BATCHES: usize = 8;
/// The maximum number of large batches in flight to one peer. It doubles in the same way.
const MAX_LARGE_BATCHES: usize = 4;

/// The maximum number of full replicas in one batch, and separately of resources with deltas.
const MAX_BATCH_RESOURCES: usize = 64;

/// A batch that has been sent and not yet acknowledged.
pub(super) struct ReplicationBatch {
    /// The IDs of the records sent for each resource, or `None` for a full replica.
    pub(super) roots: BTreeMap<Digest, Option<BTreeSet<Digest>>>,
    /// The jobs among them that were sent as deltas, with the progress in each.
    pub(super) partial: BTreeMap<Digest, Progress>,
    /// The sender's `change_seq` when the batch was built.
    pub(super) change_seq: u64,
    /// The time of the next retry.
    pub(super) retry_at: Duration,
    /// The delay between the next retry and the one after it.
    pub(super) backoff: Duration,
    pub(super) deadline: Duration,
    pub(super) is_large: bool,
}

impl ReplicationBatch {
    /// Returns `true` if the batch has the whole record `id` of the resource `root`.
    pub(super) fn contains(&self, root: &Digest, id: &Digest) -> bool {
        let lists = |ids: &BTreeSet<Digest>| ids.contains(id) && !self.partial.contains_key(id);
        self.roots.get(root).is_some_and(|ids| ids.as_ref().is_none_or(lists))
    }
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

    /// Selects the resources for the next batch, as `(full replicas, deltas)`. Both are empty if the
    /// in-flight limit has been reached. Resources in `awaited`, which pending writes wait for, come first.
    /// Other deltas wait for `paced_until` if `is_paced` selects them.
    pub(super) fn next_roots(
        &self,
        awaited: &BTreeSet<Digest>,
        is_paced: impl Fn(&Digest, &Deltas) -> bool,
    ) -> (Vec<Digest>, Vec<Digest>) {
        if self.full_replicas.is_empty() && self.large_replicas.is_empty() && self.deltas.is_empty() {
            return Default::default();
        }
        // Hold back a resource while its full replica is in flight. A delta that overtook the replica would
        // be rejected.
        let sent = || self.in_flight.values();
        let is_free = |root: &&Digest| !sent().any(|batch| matches!(batch.roots.get(*root), Some(None)));
        let large = sent().filter(|batch| batch.is_large).count();
        let small = self.in_flight.len() - large;
        let first =
            |roots: &mut dyn Iterator<Item = &Digest>| roots.take(MAX_BATCH_RESOURCES).copied().collect();
        let waiting = || awaited.iter().filter(|root| self.is_queued(root)).filter(is_free);
        if small < 2 * MAX_SMALL_BATCHES {
            let full_roots: Vec<Digest> =
                first(&mut waiting().filter(|root| self.full_replicas.contains(root)));
            let delta_roots: Vec<Digest> =
                first(&mut waiting().filter(|root| !self.has_full_replica_queued(root)));
            if !full_roots.is_empty() || !delta_roots.is_empty() {
                return (full_roots, delta_roots);
            }
        }
        let urgent = waiting()
            .find(|root| self.large_replicas.contains(root))
            .filter(|_| large < 2 * MAX_LARGE_BATCHES);
        let next = || self.large_replicas.iter().find(is_free).filter(|_| large < MAX_LARGE_BATCHES);
        // A large resource gets a batch of its own, so that no other resource waits for its blobs.
        if let Some(root) = urgent.or_else(next) {
            return (alloc::vec![*root], Vec::new());
        }
        if small >= MAX_SMALL_BATCHES {
            return Default::default();
        }
        let full_roots: Vec<Digest> = first(&mut self.full_replicas.iter().filter(is_free));
        let is_delta_only =
            |root: &&Digest| !self.large_replicas.contains(root) && full_roots.binary_search(root).is_err();
        let is_due = |root: &&Digest| self.paced_until.is_none() || !is_paced(root, &self.deltas[*root]);
        let delta_roots = first(&mut self.deltas.keys().filter(is_free).filter(is_delta_only).filter(is_due));
        (full_roots, delta_roots)
    }

    /// Returns `true` if a full replica of the resource is queued.
    pub(super) fn has_full_replica_queued(&self, root: &Digest) -> bool {
        self.full_replicas.contains(root) || self.large_replicas.contains(root)
    }

    /// Removes everything that is queued for a resource, because its full replica is being sent.
    pub(super) fn dequeue(&mut self, root: &Digest) {
        self.full_replicas.remove(root);
        self.large_replicas.remove(root);
        self.deltas.remove(root);
    }

    /// Returns the floor of the batch numbers: all lower ones were acknowledged or abandoned.
    pub(super) fn low_water_mark(&self) -> u64 {
        self.in_flight.keys().next().copied().unwrap_or(self.last_batch + 1)
    }

    /// Abandons all queued and in-flight batches. Numbering continues, so the low-water mark moves past them.
    pub(super) fn clear(&mut self) {
        *self = Self { last_batch: self.last_batch, ..Self::default() };
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        self.in_flight.values().map(|batch| batch.deadline.min(batch.retry_at)).chain(self.paced_until).min()
    }

    /// Returns `true` if a full replica or a delta of the resource is queued.
    pub(super) fn is_queued(&self, root: &Digest) -> bool {
        self.has_full_replica_queued(root) || self.deltas.contains_key(root)
    }

    /// Returns `true` if any records of the resource are queued or in flight.
    pub(super) fn is_queued_or_in_flight(&self, root: &Digest) -> bool {
        self.is_queued(root) || self.in_flight.values().any(|batch| batch.roots.contains_key(root))
    }

    /// Returns `true` if deltas of the resource are queued or in flight.
    pub(super) fn is_sending_deltas(&self, root: &Digest) -> bool {
        self.deltas.contains_key(root)
            || self.in_flight.values().any(|batch| matches!(batch.roots.get(root), Some(Some(_))))
    }

    pub(super) fn is_sending_full_replica(&self, root: &Digest) -> bool {
        self.has_full_replica_queued(root)
            || self.in_flight.values().any(|batch| matches!(batch.roots.get(root), Some(None)))
    }

    /// Returns the number of full replicas that are queued or in flight.
    pub(super) fn load(&self) -> u64 {
        let sent =
            self.in_flight.values().map(|batch| batch.roots.values().filter(|ids| ids.is_none()).count());
        (self.full_replicas.len() + self.large_replicas.len() + sent.sum::<usize>()) as u64
    }
}
