//! The simulated disk of a db node, which holds blobs and makes record writes durable in order. It loses pending writes
//! in a crash, can fill up temporarily, and can corrupt a blob silently.

use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    vec::Vec,
};
use core::time::Duration;

use crate::{id::Digest, merge::Merge, record::Record};

/// The contents of a write: records by key, with `None` for a removal.
pub(super) type Records = Vec<(Digest, Option<Record>)>;

/// Grace period during which a recently stored blob is not removed, because a record is about to reference it.
const PUT_GRACE: Duration = Duration::from_secs(30);

/// A simulated disk.
#[derive(Default)]
pub(super) struct SimulatedDisk {
    /// The durable entries by key: records, and patches that merge into their job's record.
    keys: BTreeMap<Digest, Record>,
    /// The durable records with their patches merged in.
    durable: BTreeMap<Digest, Record>,
    /// The records as they will be when all writes are durable.
    latest: BTreeMap<Digest, Record>,
    pending: VecDeque<(u64, Records)>,
    /// The time at which each blob was last stored or touched, by the node's clock.
    blobs: BTreeMap<Digest, Duration>,
    /// Blobs with undetected corruption.
    corrupted: BTreeSet<Digest>,
    /// Blobs that were found to be corrupt and must be fetched again.
    pub(super) lost: BTreeSet<Digest>,
    /// `true` while nothing can be written.
    pub(super) full: bool,
    /// `true` while writes have high latency.
    pub(super) slow: bool,
}

impl SimulatedDisk {
    /// Returns the records that would survive a power loss.
    pub(super) fn durable(&self) -> &BTreeMap<Digest, Record> {
        &self.durable
    }

    /// Returns the durable entries, as a node reads them at startup.
    pub(super) fn keys(&self) -> &BTreeMap<Digest, Record> {
        &self.keys
    }

    /// Returns a record as it will be when all pending writes are durable.
    pub(super) fn latest(&self, id: &Digest) -> Option<&Record> {
        self.latest.get(id)
    }

    /// Queues a write, which is not durable yet.
    pub(super) fn write(&mut self, write: u64, records: Records) {
        records.iter().for_each(|(key, record)| apply(&mut self.latest, *key, record.clone()));
        self.pending.push_back((write, records));
    }

    /// Returns `true` if any write is not durable yet.
    pub(super) fn has_pending_writes(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Makes all writes up to and including `write` durable. Returns `true` if any were pending.
    pub(super) fn sync(&mut self, write: u64) -> bool {
        let mut any = false;
        while self.pending.front().is_some_and(|(number, _)| *number <= write) {
            self.sync_one();
            any = true;
        }
        any
    }

    /// Simulates a power loss in which only the first `kept` pending writes reach the disk.
    pub(super) fn crash(&mut self, kept: usize) {
        for _ in 0..kept.min(self.pending.len()) {
            self.sync_one();
        }
        self.pending.clear();
        self.latest.clone_from(&self.durable);
        self.full = false;
        self.slow = false;
    }

    /// Returns the number of writes that are not durable yet.
    pub(super) fn pending_writes(&self) -> usize {
        self.pending.len()
    }

    fn sync_one(&mut self) {
        for (key, record) in self.pending.pop_front().into_iter().flat_map(|(_, records)| records) {
            match &record {
                Some(record) => self.keys.insert(key, record.clone()),
                None => self.keys.remove(&key),
            };
            apply(&mut self.durable, key, record);
        }
    }

    /// Stores a blob, which is durable immediately.
    pub(super) fn put(&mut self, now: Duration, blob: Digest) {
        self.blobs.insert(blob, now);
        self.corrupted.remove(&blob);
        self.lost.remove(&blob);
    }

    /// Restarts a blob's grace period. Returns `true` if the blob exists.
    pub(super) fn touch(&mut self, now: Duration, blob: &Digest) -> bool {
        self.blobs.get_mut(blob).map(|at| *at = now).is_some()
    }

    /// Returns `true` if the blob exists, even if it has undetected corruption.
    pub(super) fn has(&self, blob: &Digest) -> bool {
        self.blobs.contains_key(blob)
    }

    /// Returns `true` if the blob exists and is not corrupt.
    pub(super) fn is_intact(&self, blob: &Digest) -> bool {
        self.blobs.contains_key(blob) && !self.corrupted.contains(blob)
    }

    /// Reads a blob and returns `true` on success. A corrupt blob is detected and removed.
    pub(super) fn read(&mut self, blob: &Digest) -> bool {
        if self.corrupted.remove(blob) {
            self.blobs.remove(blob);
            self.lost.insert(*blob);
        }
        self.blobs.contains_key(blob)
    }

    /// Corrupts a blob silently.
    pub(super) fn corrupt(&mut self, blob: Digest) {
        self.corrupted.insert(blob);
    }

    /// Returns `true` if any blob is corrupt or awaits repair.
    pub(super) fn has_corruption(&self) -> bool {
        !self.corrupted.is_empty() || !self.lost.is_empty()
    }

    /// Removes those of `blobs` whose grace period has passed.
    pub(super) fn discard(&mut self, now: Duration, blobs: &[Digest]) {
        for blob in blobs {
            if self.blobs.get(blob).is_some_and(|at| *at + PUT_GRACE < now) {
                self.blobs.remove(blob);
                self.corrupted.remove(blob);
            }
            self.lost.remove(blob);
        }
    }
}

/// Returns the ID of the record stored under `key`. It differs from the key for a patch.
pub(super) fn id_of(key: Digest, record: &Record) -> Digest {
    record.job().map_or(key, |job| job.spec.id())
}

fn apply(records: &mut BTreeMap<Digest, Record>, key: Digest, record: Option<Record>) {
    let Some(record) = record else {
        records.remove(&key);
        return;
    };
    let id = id_of(key, &record);
    if id == key {
        records.insert(key, record);
    } else if let Some(base) = records.get_mut(&id) {
        base.merge(record);
    }
}
