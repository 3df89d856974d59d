//! A worker's disk cache: the chunks of large datasets, and the rows of running fits that exceed its memory.
//!
//! It holds only what can be fetched or computed again. Each dataset and each fit has one file, so dropping either frees
//! its space at once. A fit's rows displace chunks. A dataset displaces only those that have been idle for a while, and
//! never itself, because a scan in cycles gains the most from a fixed part.

mod file;

use std::{
    collections::BTreeMap,
    io,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use dml_compute::{
    WorkError,
    host::{SpillStore, Spilled},
    table::SparseBlob,
};
use dml_core::Digest;
use dml_net_transport::telemetry::activity::disk_space_of;

use self::file::{Budget, CacheFile, Extent};

/// By default, the cache may take the disk's free space divided by this.
const FREE_SPACE_DIVISOR: u64 = 4;

/// The time after which an unused dataset gives way to another, and that after which it is dropped anyway.
const DISPLACEABLE_AFTER: Duration = Duration::from_secs(60);
const EXPIRY: Duration = Duration::from_secs(3600);

pub(super) struct DiskCache {
    directory: PathBuf,
    budget: Arc<Budget>,
    datasets: Mutex<BTreeMap<Digest, CachedDataset>>,
}

struct CachedDataset {
    file: Arc<CacheFile>,
    /// Each chunk's bytes, and whether they are those of a [`SparseBlob`].
    chunks: BTreeMap<Digest, (Arc<Extent>, bool)>,
    used_at: Instant,
}

impl DiskCache {
    /// Creates a cache of at most `limit` bytes among the temporary files.
    pub(super) fn new(limit: Option<u64>) -> Self {
        let directory = temporary_directory();
        let free = directory.as_deref().and_then(disk_space_of).map_or(0, |space| space.free);
        let limit = limit.unwrap_or(free / FREE_SPACE_DIVISOR).min(free);
        let budget = Arc::new(Budget { limit, ..Budget::default() });
        let mut cache = Self { directory: directory.unwrap_or_default(), budget, datasets: Mutex::default() };
        if limit > 0 && cache.create_file().is_err() {
            cache.budget = Arc::default();
        }
        cache
    }

    pub(super) fn capacity(&self) -> u64 {
        self.budget.limit
    }

    pub(super) fn used(&self) -> u64 {
        self.budget.used.load(Ordering::Relaxed)
    }

    pub(super) fn has_chunk(&self, dataset: Digest, chunk: Digest) -> bool {
        self.lock().get(&dataset).is_some_and(|cached| cached.chunks.contains_key(&chunk))
    }

    /// Reads a chunk. A damaged one counts as missing.
    pub(super) fn chunk(&self, dataset: Digest, chunk: Digest) -> Option<Vec<u8>> {
        let (extent, is_sparse) = {
            let mut datasets = self.lock();
            let cached = datasets.get_mut(&dataset)?;
            cached.used_at = Instant::now();
            cached.chunks.get(&chunk)?.clone()
        };
        let forget = |error: &io::Error| {
            tracing::warn!(%error, "failed to read from the disk cache; fetching the dataset again");
            self.remove(dataset);
        };
        let bytes = Extent::read(&extent).inspect_err(forget).ok()?;
        if is_sparse { SparseBlob::from_bytes(&bytes).map(|sparse| sparse.expand()) } else { Some(bytes) }
    }

    /// Stores a chunk, if there is space.
    pub(super) fn insert_chunk(&self, dataset: Digest, chunk: Digest, bytes: &[u8]) {
        let Some(file) = self.file_of(dataset) else { return };
        let sparse = SparseBlob::new(bytes).map(|sparse| sparse.to_bytes());
        let (bytes, digest) = sparse.as_deref().map_or((bytes, chunk), |sparse| (sparse, Digest::of(sparse)));
        let Ok(extent) = self.write(&file, bytes, digest, DISPLACEABLE_AFTER) else { return };
        // The dataset may have been dropped meanwhile.
        if let Some(cached) = self.lock().get_mut(&dataset).filter(|cached| Arc::ptr_eq(&cached.file, &file))
        {
            cached.chunks.insert(chunk, (Arc::new(extent), sparse.is_some()));
        }
    }

    /// Drops the datasets that have expired, and returns the others.
    pub(super) fn live_datasets(&self) -> Vec<Digest> {
        let mut datasets = self.lock();
        datasets.retain(|_, cached| cached.used_at.elapsed() < EXPIRY);
        datasets.keys().copied().collect()
    }

    pub(super) fn remove(&self, dataset: Digest) {
        self.lock().remove(&dataset);
    }

    /// Returns a place for the rows of one fit.
    pub(super) fn spill_store(self: &Arc<Self>) -> Option<Arc<SpillFile>> {
        let file = self.create_file().ok()?;
        Some(Arc::new(SpillFile { cache: self.clone(), file, has_failed: AtomicBool::new(false) }))
    }

    fn file_of(&self, dataset: Digest) -> Option<Arc<CacheFile>> {
        let mut datasets = self.lock();
        if let Some(cached) = datasets.get_mut(&dataset) {
            cached.used_at = Instant::now();
            return Some(cached.file.clone());
        }
        let file = self.create_file().ok()?;
        datasets.insert(
            dataset,
            CachedDataset { file: file.clone(), chunks: BTreeMap::new(), used_at: Instant::now() },
        );
        Some(file)
    }

    fn create_file(&self) -> io::Result<Arc<CacheFile>> {
        if self.budget.limit == 0 {
            return Err(io::ErrorKind::QuotaExceeded.into());
        }
        Ok(CacheFile::new(tempfile::tempfile_in(&self.directory)?, self.budget.clone()))
    }

    /// Writes to a file. While there is no space, it drops the least recently used of the datasets that are this `idle`.
    fn write(
        &self,
        file: &Arc<CacheFile>,
        bytes: &[u8],
        digest: Digest,
        idle: Duration,
    ) -> io::Result<Extent> {
        loop {
            let error = match file.write(bytes, digest) {
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::QuotaExceeded | io::ErrorKind::StorageFull) =>
                {
                    error
                }
                result => return result,
            };
            let mut datasets = self.lock();
            let oldest = datasets.iter().min_by_key(|(_, cached)| cached.used_at);
            let Some((&oldest, _)) = oldest.filter(|(_, cached)| cached.used_at.elapsed() >= idle) else {
                return Err(error);
            };
            datasets.remove(&oldest);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Digest, CachedDataset>> {
        self.datasets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The rows of one fit.
pub(super) struct SpillFile {
    cache: Arc<DiskCache>,
    file: Arc<CacheFile>,
    has_failed: AtomicBool,
}

impl SpillFile {
    /// Returns true if a write has failed.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }
}

impl SpillStore for SpillFile {
    fn write(&self, bytes: &[u8]) -> Result<Box<dyn Spilled>, WorkError> {
        let extent = self.cache.write(&self.file, bytes, Digest::of(bytes), Duration::ZERO).map_err(|error| {
            self.has_failed.store(true, Ordering::Relaxed);
            let directory = self.cache.directory.display();
            WorkError::Unavailable(format!(
                "the fit exceeds this worker's memory, and its disk cache in {directory} cannot take more ({error}): \
                 free space there, or raise --disk-cache"
            ))
        })?;
        Ok(Box::new(extent))
    }
}

impl Spilled for Extent {
    fn read(&self) -> Result<Vec<u8>, WorkError> {
        Self::read(self)
            .map_err(|error| WorkError::Unavailable(format!("failed to read from the disk cache: {error}")))
    }
}

/// Returns a directory for temporary files that is on a disk. Many Linux systems keep `/tmp` in memory.
#[cfg(target_os = "linux")]
fn temporary_directory() -> Option<PathBuf> {
    const TMPFS_MAGIC: u64 = 0x0102_1994;
    let is_on_disk = |directory: &PathBuf| {
        rustix::fs::statfs(directory).is_ok_and(|system| system.f_type as u64 != TMPFS_MAGIC)
    };
    [std::env::temp_dir(), "/var/tmp".into()].into_iter().find(is_on_disk)
}

#[cfg(not(target_os = "linux"))]
fn temporary_directory() -> Option<PathBuf> {
    Some(std::env::temp_dir())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_keeps_its_first_chunks_and_a_fit_displaces_them() {
        let cache = Arc::new(DiskCache::new(Some(2 << 20)));
        let dataset = Digest::of(b"dataset");
        let chunks = [1, 2, 3].map(|byte| vec![byte; 1 << 20]);
        chunks.iter().for_each(|chunk| cache.insert_chunk(dataset, Digest::of(chunk), chunk));
        let cached = chunks
            .each_ref()
            .map(|chunk| cache.chunk(dataset, Digest::of(chunk)).is_some_and(|read| read == *chunk));
        assert_eq!(cached, [true, true, false]);

        let store = cache.spill_store().unwrap();
        let rows = [store.write(&chunks[0]).unwrap(), store.write(&chunks[1]).unwrap()];
        assert!(cache.live_datasets().is_empty() && rows[1].read().unwrap() == chunks[1]);
        assert!(store.write(&chunks[2]).is_err_and(|error| error.to_string().contains("--disk-cache")));
        drop((store, rows));
        assert_eq!(cache.used(), 0);
    }

    #[test]
    fn a_sparse_chunk_takes_little_space() {
        let cache = DiskCache::new(Some(2 << 20));
        let chunk = Vec::from_iter((0..(8 << 20) + 3).map(|at| u8::from(at % 400 == 9)));
        let dataset = Digest::of(b"dataset");
        cache.insert_chunk(dataset, Digest::of(&chunk), &chunk);
        assert!(cache.chunk(dataset, Digest::of(&chunk)) == Some(chunk));
    }

    #[test]
    fn a_limit_of_zero_turns_it_off() {
        assert!(Arc::new(DiskCache::new(Some(0))).spill_store().is_none());
    }
}
