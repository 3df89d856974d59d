//! A worker's cache of what it has fetched from the db nodes.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use axum::body::Bytes;
use dml_core::{Dataset, Digest};

/// Maximum number of cached dataset descriptions.
const MAX_DATASETS: usize = 64;

/// Maximum number of cached blobs. Small results would otherwise pile up for months, and cost more than their bytes.
const MAX_BLOBS: usize = 4096;

/// An LRU cache of blobs and dataset descriptions.
#[doc(hidden)]
pub struct InputCache {
    inner: Mutex<BlobCacheState>,
    pub max_bytes: usize,
}

#[derive(Default)]
struct BlobCacheState {
    blobs: BTreeMap<Digest, (u64, Bytes)>,
    datasets: BTreeMap<Digest, (u64, Arc<Dataset>)>,
    bytes: usize,
    /// Logical clock, incremented on every access. Each entry stores the time of its last use.
    clock: u64,
}

impl InputCache {
    pub fn new(max_bytes: usize) -> Self {
        Self { inner: Mutex::default(), max_bytes }
    }

    /// Returns the IDs of the cached datasets.
    pub fn datasets(&self) -> Vec<Digest> {
        self.lock().datasets.keys().copied().collect()
    }

    /// Returns the total size of the cached blobs, in bytes.
    pub fn bytes(&self) -> usize {
        self.lock().bytes
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BlobCacheState> {
        self.inner.lock().expect("lock poisoned")
    }

    pub fn blob(&self, digest: &Digest) -> Option<Bytes> {
        let mut state = self.lock();
        state.clock += 1;
        let clock = state.clock;
        let (last_used, bytes) = state.blobs.get_mut(digest)?;
        *last_used = clock;
        Some(bytes.clone())
    }

    pub fn insert_blob(&self, digest: Digest, bytes: &Bytes) {
        let mut state = self.lock();
        // Do not cache a blob that would evict most of the others.
        if bytes.len() > self.max_bytes / 2 || state.blobs.contains_key(&digest) {
            return;
        }
        state.clock += 1;
        let clock = state.clock;
        state.bytes += bytes.len();
        state.blobs.insert(digest, (clock, bytes.clone()));
        while state.bytes > self.max_bytes || state.blobs.len() > MAX_BLOBS {
            let Some(oldest) =
                state.blobs.iter().min_by_key(|(_, (last_used, _))| *last_used).map(|(d, _)| *d)
            else {
                break;
            };
            if let Some((_, bytes)) = state.blobs.remove(&oldest) {
                state.bytes -= bytes.len();
            }
        }
    }

    pub fn dataset(&self, id: &Digest) -> Option<Arc<Dataset>> {
        let mut state = self.lock();
        state.clock += 1;
        let clock = state.clock;
        let (last_used, dataset) = state.datasets.get_mut(id)?;
        *last_used = clock;
        Some(dataset.clone())
    }

    pub fn insert_dataset(&self, id: Digest, dataset: &Arc<Dataset>) {
        let mut state = self.lock();
        state.clock += 1;
        let clock = state.clock;
        state.datasets.insert(id, (clock, dataset.clone()));
        while state.datasets.len() > MAX_DATASETS {
            let Some(oldest) =
                state.datasets.iter().min_by_key(|(_, (last_used, _))| *last_used).map(|(d, _)| *d)
            else {
                break;
            };
            state.datasets.remove(&oldest);
        }
    }
}
