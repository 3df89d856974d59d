//! The annotations that locate a resource's data in an object store.

use alloc::{string::String, vec::Vec};

use super::{Body, Names, Record};
use crate::id::Digest;

/// The start of the annotations that list a prefix.
const ANNOTATION: &str = "!@prefix=";

/// The approximate size of a chunk's entry in an encoded record.
const CHUNK_ENTRY_BYTES: u64 = 110;

impl Names {
    /// Returns the prefixes in the object store that hold the resource's data. There are several only if both sides of
    /// a partition created the resource.
    pub fn prefixes(&self) -> impl Iterator<Item = &str> {
        self.0.keys().filter_map(|name| name.strip_prefix(ANNOTATION))
    }

    /// Removes the prefixes, which belong to one generation of a resource in one cluster.
    pub fn clear_prefixes(&mut self) {
        self.0.retain(|name, _| !name.starts_with(ANNOTATION));
    }

    pub(crate) fn add_prefix(&mut self, prefix: &str, at: u64) {
        self.assign(String::from(ANNOTATION) + prefix, at);
    }
}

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
        self.dataset().is_some() && self.names.prefixes().next().is_some()
    }
}
