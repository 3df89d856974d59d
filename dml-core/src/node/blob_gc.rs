//! Garbage collection of blobs, a grace period after they lose their last reference.

use super::{Effect, Node};
use crate::id::Digest;

impl Node {
    /// Discards the blobs whose grace period has ended and that are still unreferenced, both in memory and on
    /// disk.
    pub(super) fn collect_blobs(&mut self) {
        let mut garbage = self.blob_gc.due(self.now);
        for blob in &garbage {
            self.blob_gc.remove(blob);
        }
        let is_removal_durable =
            |blob: &Digest| !self.in_flight_writes.values().any(|write| write.unreferenced.contains(blob));
        garbage.retain(|blob| !self.catalog.refers_to(blob) && is_removal_durable(blob));
        // A forwarded write may fall back to this node, which then needs its blobs.
        for blob in garbage.extract_if(.., |blob| self.rpc.references_blob(blob)) {
            self.blob_gc.insert(blob, (), self.now + self.settings.blob_grace);
        }
        if !garbage.is_empty() {
            self.effects.push(Effect::Discard(garbage));
        }
    }
}
