//! Garbage collection of blobs, a grace period after they lose their last reference.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use super::{Effect, Node};
use crate::id::Digest;

/// The deletion deadlines of unreferenced blobs, indexed by blob and by time.
#[derive(Default)]
pub(super) struct BlobGcQueue {
    pub(super) deadlines: BTreeMap<Digest, Duration>,
    pub(super) queue: BTreeSet<(Duration, Digest)>,
}

impl BlobGcQueue {
    pub(super) fn insert(&mut self, blob: Digest, at: Duration) {
        if let Some(before) = self.deadlines.insert(blob, at) {
            self.queue.remove(&(before, blob));
        }
        self.queue.insert((at, blob));
    }

    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.queue.first().map(|(at, _)| *at)
    }

    fn pop_due(&mut self, now: Duration) -> Option<Digest> {
        let (_, blob) = self.queue.first().copied().filter(|(at, _)| *at <= now)?;
        self.queue.pop_first();
        self.deadlines.remove(&blob);
        Some(blob)
    }
}

impl Node {
    /// Discards the blobs whose grace period has ended and that are still unreferenced, both in memory and on
    /// disk.
    pub(super) fn collect_blobs(&mut self) {
        let due = core::iter::from_fn(|| self.blob_gc.pop_due(self.now));
        let is_removal_durable =
            |blob: &Digest| !self.in_flight_writes.values().any(|write| write.unreferenced.contains(blob));
        let garbage = due.filter(|blob| !self.catalog.refers_to(blob) && is_removal_durable(blob));
        let mut garbage: Vec<Digest> = garbage.collect();
        if garbage.is_empty() {
            return;
        }
        // A forwarded write may fall back to this node, which then needs its blobs.
        for blob in garbage.extract_if(.., |blob| self.rpc.references_blob(blob)) {
            self.blob_gc.insert(blob, self.now + self.settings.blob_grace);
        }
        if !garbage.is_empty() {
            self.effects.push(Effect::Discard(garbage).into());
        }
    }
}
