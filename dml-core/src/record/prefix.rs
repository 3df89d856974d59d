//! The part of a record's data that db nodes store, which excludes chunks in an object store.

use alloc::vec::Vec;

use super::{Body, Record};
use crate::id::Digest;

/// The approximate size of a chunk's entry in an encoded record.
const CHUNK_ENTRY_BYTES: u64 = 110;

impl Record {
    /// Returns the blobs that a node with this record must store. Chunks in the object store are not among them.
    pub fn blobs(&self) -> Vec<Digest> {
        self.body.as_ref().filter(|_| !self.has_external_chunks()).map_or_else(Vec::new, Body::blobs)
    }

    /// Like [`Body::bytes`], without the chunks in the object store.
    pub(crate) fn replica_bytes(&self) -> u64 {
        match self.dataset() {
            Some(dataset) if self.has_external_chunks() => dataset.chunks.len() as u64 * CHUNK_ENTRY_BYTES,
            Some(_) | None => self.body.as_ref().map_or(0, Body::bytes),
        }
    }

    fn has_external_chunks(&self) -> bool {
        self.dataset().is_some() && self.names.metadata().prefixes().next().is_some()
    }
}
