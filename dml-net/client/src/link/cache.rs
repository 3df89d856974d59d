//! A worker's cache of what it has fetched from the db nodes.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use axum::body::Bytes;
use dml_compute::table::SparseBlob;
use dml_core::{Dataset, Digest};

/// Maximum number of cached dataset descriptions.
const MAX_DATASETS: usize = 64;

/// Maximum number of cached blobs. Small results would otherwise pile up for months, and cost more than their bytes.
const MAX_BLOBS: usize = 4096;

/// The size from which a chunk is compressed if it is mostly zeros. A smaller one is not worth expanding on each use.
const MIN_COMPRESSED_BYTES: usize = 4 << 20;

/// An LRU cache of blobs and dataset descriptions.
#[doc(hidden)]
pub struct InputCache {
    inner: Mutex<BlobCacheState>,
    pub max_bytes: usize,
}

#[derive(Default)]
struct BlobCacheState {
    blobs: BTreeMap<Digest, (u64, CachedBlob)>,
    datasets: BTreeMap<Digest, (u64, Arc<Dataset>)>,
    bytes: usize,
    /// Logical clock, incremented on every access. Each entry stores the time of its last use.
    clock: u64,
}

#[derive(Clone)]
enum CachedBlob {
    Plain(Bytes),
    Sparse(Arc<SparseBlob>),
}

impl CachedBlob {
    fn compress(chunk: &[u8]) -> Option<Self> {
        let sparse = if chunk.len() < MIN_COMPRESSED_BYTES { None } else { SparseBlob::new(chunk) };
        sparse.map(|sparse| Self::Sparse(sparse.into()))
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Plain(bytes) => bytes.len(),
            Self::Sparse(sparse) => sparse.bytes(),
        }
    }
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
        let (last_used, blob) = state.blobs.get_mut(digest)?;
        *last_used = clock;
        let blob = blob.clone();
        drop(state);
        Some(match blob {
            CachedBlob::Plain(bytes) => bytes,
            CachedBlob::Sparse(sparse) => sparse.expand().into(),
        })
    }

    pub fn has_blob(&self, digest: &Digest) -> bool {
        self.lock().blobs.contains_key(digest)
    }

    pub fn insert_blob(&self, digest: Digest, bytes: &Bytes) {
        self.insert(digest, CachedBlob::Plain(bytes.clone()));
    }

    /// Caches one of `count` similar chunks, if they all fit.
    pub fn insert_chunk(&self, digest: Digest, bytes: &Bytes, count: usize) {
        let blob = CachedBlob::compress(bytes).unwrap_or_else(|| CachedBlob::Plain(bytes.clone()));
        self.insert_one_of(digest, blob, count);
    }

    /// Like [`Self::insert_chunk`], but only for a chunk that can be compressed.
    pub fn insert_sparse_chunk(&self, digest: Digest, bytes: &[u8], count: usize) {
        if let Some(blob) = CachedBlob::compress(bytes) {
            self.insert_one_of(digest, blob, count);
        }
    }

    fn insert_one_of(&self, digest: Digest, blob: CachedBlob, count: usize) {
        // The last chunk may be short, so leave it out of the estimate.
        if blob.bytes().saturating_mul(count - 1) <= self.max_bytes {
            self.insert(digest, blob);
        }
    }

    fn insert(&self, digest: Digest, blob: CachedBlob) {
        let mut state = self.lock();
        // Do not cache a blob that would evict most of the others.
        if blob.bytes() > self.max_bytes / 2 || state.blobs.contains_key(&digest) {
            return;
        }
        state.clock += 1;
        let clock = state.clock;
        state.bytes += blob.bytes();
        state.blobs.insert(digest, (clock, blob));
        while state.bytes > self.max_bytes || state.blobs.len() > MAX_BLOBS {
            let Some(oldest) =
                state.blobs.iter().min_by_key(|(_, (last_used, _))| *last_used).map(|(d, _)| *d)
            else {
                break;
            };
            if let Some((_, blob)) = state.blobs.remove(&oldest) {
                state.bytes -= blob.bytes();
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
