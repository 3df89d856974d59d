//! What pieces of work read: datasets and blobs, fetched from db nodes and kept at hand for the next piece.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use arrow_array::RecordBatch;
use axum::body::Bytes;
use dml_compute::{Inputs, WorkError, table};
use dml_core::{
    Body, Dataset, Digest,
    dataset::Chunk,
    node::{Request, Response},
};

use super::WorkerState;
use crate::link::LinkError;

/// How many datasets' descriptions are kept.
const DATASETS: usize = 64;

/// Blobs and descriptions of datasets at hand; the least lately used go first.
pub(crate) struct InputCache {
    inner: Mutex<Kept>,
    max_bytes: usize,
}

#[derive(Default)]
struct Kept {
    blobs: BTreeMap<Digest, (u64, Bytes)>,
    datasets: BTreeMap<Digest, (u64, Arc<Dataset>)>,
    bytes: usize,
    uses: u64,
}

impl InputCache {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self { inner: Mutex::default(), max_bytes }
    }

    /// The datasets of which something is at hand.
    pub(super) fn datasets(&self) -> Vec<Digest> {
        self.lock().datasets.keys().copied().collect()
    }

    /// How many bytes of blobs are at hand.
    pub(super) fn bytes(&self) -> usize {
        self.lock().bytes
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Kept> {
        self.inner.lock().expect("nobody panics while holding it")
    }

    fn blob(&self, digest: &Digest) -> Option<Bytes> {
        let mut kept = self.lock();
        kept.uses += 1;
        let uses = kept.uses;
        let (used, bytes) = kept.blobs.get_mut(digest)?;
        *used = uses;
        Some(bytes.clone())
    }

    pub(crate) fn insert_blob(&self, digest: Digest, bytes: &Bytes) {
        let mut kept = self.lock();
        // A blob that would push out most others is not worth it.
        if bytes.len() > self.max_bytes / 2 || kept.blobs.contains_key(&digest) {
            return;
        }
        kept.uses += 1;
        let uses = kept.uses;
        kept.bytes += bytes.len();
        kept.blobs.insert(digest, (uses, bytes.clone()));
        while kept.bytes > self.max_bytes {
            let Some(oldest) = kept.blobs.iter().min_by_key(|(_, (used, _))| *used).map(|(d, _)| *d) else {
                break;
            };
            if let Some((_, bytes)) = kept.blobs.remove(&oldest) {
                kept.bytes -= bytes.len();
            }
        }
    }

    fn dataset(&self, id: &Digest) -> Option<Arc<Dataset>> {
        let mut kept = self.lock();
        kept.uses += 1;
        let uses = kept.uses;
        let (used, dataset) = kept.datasets.get_mut(id)?;
        *used = uses;
        Some(dataset.clone())
    }

    fn keep_dataset(&self, id: Digest, dataset: &Arc<Dataset>) {
        let mut kept = self.lock();
        kept.uses += 1;
        let uses = kept.uses;
        kept.datasets.insert(id, (uses, dataset.clone()));
        while kept.datasets.len() > DATASETS {
            let Some(oldest) = kept.datasets.iter().min_by_key(|(_, (used, _))| *used).map(|(d, _)| *d)
            else {
                break;
            };
            kept.datasets.remove(&oldest);
        }
    }
}

impl WorkerState {
    /// A blob, from the cache or from a db node.
    pub(crate) async fn blob(&self, digest: Digest) -> Result<Bytes, LinkError> {
        self.blob_for_scan(digest, 1).await
    }

    /// The same for one of so many like it that are read once, in order. If they do not fit the cache together, they would push
    /// all else out of it and be gone themselves by the next time: they are not kept.
    pub(crate) async fn blob_for_scan(&self, digest: Digest, count: usize) -> Result<Bytes, LinkError> {
        if let Some(bytes) = self.cache.blob(&digest) {
            return Ok(bytes);
        }
        let bytes = self.link.blob(digest).await?;
        // Without the last, which may be short.
        if bytes.len().saturating_mul(count - 1) <= self.cache.max_bytes {
            self.cache.insert_blob(digest, &bytes);
        }
        Ok(bytes)
    }

    /// The same for who would rather do without it than wait.
    pub(crate) async fn blob_hedged(&self, digest: Digest, patience: Duration) -> Result<Bytes, LinkError> {
        if let Some(bytes) = self.cache.blob(&digest) {
            return Ok(bytes);
        }
        let bytes = self.link.blob_hedged(digest, patience).await?;
        self.cache.insert_blob(digest, &bytes);
        Ok(bytes)
    }

    /// A dataset's description.
    pub(crate) async fn dataset(&self, id: Digest) -> Result<Arc<Dataset>, LinkError> {
        if let Some(dataset) = self.cache.dataset(&id) {
            return Ok(dataset);
        }
        let watch = Request::Watch { id, seen: 0, wait_ms: 0 };
        let Response::Family { entries, .. } = self.link.ask(&watch).await? else {
            return Err(LinkError::NoBlob(id));
        };
        match entries.into_iter().next().and_then(|entry| entry.record.body) {
            Some(Body::Dataset(dataset)) => {
                let dataset = Arc::new(dataset);
                self.cache.keep_dataset(id, &dataset);
                Ok(dataset)
            }
            Some(
                Body::Training(_) | Body::Study(_) | Body::Job(_) | Body::Token(_) | Body::Revocation(_),
            )
            | None => Err(LinkError::Garbled("no dataset under a dataset's id")),
        }
    }
}

/// The inputs of a piece of work, for a thread that may block.
pub(crate) struct BlockingInputs {
    shared: Arc<WorkerState>,
    runtime: tokio::runtime::Handle,
    /// Among how many units the chunks of a dataset are shared out: they are kept if those of one fit the cache together.
    units: u32,
}

impl BlockingInputs {
    /// To be made on the runtime, and used on a blocking thread.
    pub(crate) fn new(shared: Arc<WorkerState>) -> Self {
        Self::for_units(shared, 1)
    }

    /// The same for a piece of a job with so many units a round.
    pub(super) fn for_units(shared: Arc<WorkerState>, units: u32) -> Self {
        Self { shared, runtime: tokio::runtime::Handle::current(), units: units.max(1) }
    }

    /// The rows of one of the `count` parts of a table.
    pub(crate) fn rows(&self, chunk: &Chunk, count: usize) -> Result<RecordBatch, WorkError> {
        table::decode_shared(self.chunk(chunk.digest, count)?)
    }
}

impl Inputs for BlockingInputs {
    fn dataset(&self, id: Digest) -> Result<Arc<Dataset>, WorkError> {
        let dataset = self.runtime.block_on(self.shared.dataset(id));
        dataset.map_err(|error| WorkError::Unavailable(error.to_string()))
    }

    fn blob(&self, digest: Digest) -> Result<Bytes, WorkError> {
        self.chunk(digest, 1)
    }

    fn chunk(&self, digest: Digest, count: usize) -> Result<Bytes, WorkError> {
        let blob =
            self.runtime.block_on(self.shared.blob_for_scan(digest, count.div_ceil(self.units as usize)));
        blob.map_err(|error| WorkError::Unavailable(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{Cluster, Options};

    #[tokio::test]
    async fn blobs_that_do_not_fit_the_cache_together_pass_it_by() {
        let cluster = Cluster::start(Options::default()).unwrap();
        let shared = &cluster.workers()[0].shared;
        let digest = shared.link.put_blob(vec![7; 1 << 20]).await.unwrap();
        for (count, kept) in [(1000, 0), (10, 1 << 20)] {
            assert_eq!(shared.blob_for_scan(digest, count).await.unwrap().len(), 1 << 20);
            assert_eq!(shared.cache.bytes(), kept);
        }
    }

    #[tokio::test]
    async fn a_job_keeps_its_chunks_if_those_of_a_unit_fit() {
        let cluster = Cluster::start(Options::default()).unwrap();
        let shared = &cluster.workers()[0].shared;
        let chunk = shared.link.put_blob(vec![7; 1 << 20]).await.unwrap();
        for (units, is_kept) in [(2, false), (100, true)] {
            let inputs = BlockingInputs::for_units(shared.clone(), units);
            tokio::task::spawn_blocking(move || inputs.chunk(chunk, 1000)).await.unwrap().unwrap();
            assert_eq!(shared.cache.blob(&chunk).is_some(), is_kept, "{units} units");
        }
    }
}
