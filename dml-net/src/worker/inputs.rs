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
    Body, Dataset, Digest, JobSpec,
    dataset::Chunk,
    node::{Request, Response},
};

use super::Shared;
use crate::link::LinkError;

/// How many datasets' descriptions are kept.
const DATASETS: usize = 64;

/// Blobs and descriptions of datasets at hand; the least lately used go first.
pub(crate) struct Cache {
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

impl Cache {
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

    pub(crate) fn keep_blob(&self, digest: Digest, bytes: &Bytes) {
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

impl Shared {
    /// A blob, from the cache or from a db node.
    pub(crate) async fn blob(&self, digest: Digest) -> Result<Bytes, LinkError> {
        self.blob_among(digest, 1).await
    }

    /// The same for one of so many like it that are read once, in order. If they do not fit the cache together, they would push
    /// all else out of it and be gone themselves by the next time: they are not kept.
    pub(crate) async fn blob_among(&self, digest: Digest, count: usize) -> Result<Bytes, LinkError> {
        if let Some(bytes) = self.cache.blob(&digest) {
            return Ok(bytes);
        }
        let bytes = self.link.blob(digest).await?;
        // Without the last, which may be short.
        if bytes.len().saturating_mul(count - 1) <= self.cache.max_bytes {
            self.cache.keep_blob(digest, &bytes);
        }
        Ok(bytes)
    }

    /// The same for who would rather do without it than wait.
    pub(crate) async fn blob_within(&self, digest: Digest, patience: Duration) -> Result<Bytes, LinkError> {
        if let Some(bytes) = self.cache.blob(&digest) {
            return Ok(bytes);
        }
        let bytes = self.link.blob_within(digest, patience).await?;
        self.cache.keep_blob(digest, &bytes);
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
    shared: Arc<Shared>,
    runtime: tokio::runtime::Handle,
    /// The dataset of the job, if they are for one, and among how many units its chunks are shared out.
    share: Option<(Digest, u32)>,
}

impl BlockingInputs {
    /// To be made on the runtime, and used on a blocking thread.
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, runtime: tokio::runtime::Handle::current(), share: None }
    }

    /// The same for a piece of a job, whose chunks are kept only if those of a unit fit the cache together.
    pub(super) fn of_job(shared: Arc<Shared>, job: &JobSpec) -> Self {
        Self { share: Some((job.work.dataset(), job.plan.units)), ..Self::new(shared) }
    }

    /// How many chunks fall to a unit, if this is one of them.
    fn among(&self, digest: Digest) -> Option<usize> {
        let (dataset, units) = self.share?;
        let chunks = &self.shared.cache.dataset(&dataset)?.chunks;
        chunks
            .iter()
            .any(|chunk| chunk.digest == digest)
            .then(|| chunks.len().div_ceil(units.max(1) as usize))
    }

    /// The rows of a part of a table.
    pub(crate) fn rows(&self, chunk: &Chunk) -> Result<RecordBatch, WorkError> {
        table::decode_shared(self.blob(chunk.digest)?)
    }
}

impl Inputs for BlockingInputs {
    fn dataset(&self, id: Digest) -> Result<Arc<Dataset>, WorkError> {
        let dataset = self.runtime.block_on(self.shared.dataset(id));
        dataset.map_err(|error| WorkError::Unavailable(error.to_string()))
    }

    fn blob(&self, digest: Digest) -> Result<Bytes, WorkError> {
        let blob = self.runtime.block_on(self.shared.blob_among(digest, self.among(digest).unwrap_or(1)));
        blob.map_err(|error| WorkError::Unavailable(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use dml_core::{Plan, Work};

    use super::*;
    use crate::cluster::{Cluster, Options};

    #[tokio::test]
    async fn blobs_that_do_not_fit_the_cache_together_pass_it_by() {
        let cluster = Cluster::start(Options::default()).unwrap();
        let shared = &cluster.workers()[0].shared;
        let digest = shared.link.put_blob(vec![7; 1 << 20]).await.unwrap();
        for (count, kept) in [(1000, 0), (10, 1 << 20)] {
            assert_eq!(shared.blob_among(digest, count).await.unwrap().len(), 1 << 20);
            assert_eq!(shared.cache.bytes(), kept);
        }
    }

    #[tokio::test]
    async fn a_job_keeps_its_chunks_if_those_of_a_unit_fit_and_all_else_anyway() {
        let cluster = Cluster::start(Options::default()).unwrap();
        let shared = &cluster.workers()[0].shared;
        let chunk = shared.link.put_blob(vec![7; 1 << 20]).await.unwrap();
        let model = shared.link.put_blob(vec![8; 1 << 20]).await.unwrap();
        let chunks = vec![Chunk { digest: chunk, rows: 1, bytes: 1 << 20 }; 1000];
        let dataset = Arc::new(Dataset { rows: 1000, columns: Vec::new(), chunks });
        shared.cache.keep_dataset(dataset.id(), &dataset);
        for (units, blob, is_kept) in [(2, chunk, false), (2, model, true), (100, chunk, true)] {
            let work = Work::Predict { model, dataset: dataset.id() };
            let job = JobSpec {
                parent: None,
                role: String::new(),
                work,
                plan: Plan { rounds: 1, units, fold: false },
            };
            let inputs = BlockingInputs::of_job(shared.clone(), &job);
            tokio::task::spawn_blocking(move || inputs.blob(blob)).await.unwrap().unwrap();
            assert_eq!(shared.cache.blob(&blob).is_some(), is_kept, "{units} units");
        }
    }
}
