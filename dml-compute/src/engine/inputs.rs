//! Access to the datasets and blobs that a job references.

use std::{collections::BTreeMap, sync::Arc};

use arrow_array::RecordBatch;
use bytes::Bytes;
use dml_core::{Chunk, Dataset, Digest, dataset::Column};

use super::{PackedChunk, SparseFeatures};
use crate::{error::WorkError, host::FitHost, table};

/// A source of job inputs, such as a store or the network.
pub trait Inputs: Sync {
    /// Returns the description of a dataset.
    fn dataset(&self, id: Digest) -> Result<Arc<Dataset>, WorkError>;

    /// Returns the blob with this digest, verified against it.
    fn blob(&self, digest: Digest) -> Result<Bytes, WorkError>;

    /// Returns a chunk of a dataset, like [`Inputs::blob`]. The dataset has `count` chunks, which lets an
    /// implementation bypass a cache that they would overflow.
    fn chunk(&self, digest: Digest, _count: usize) -> Result<Bytes, WorkError> {
        self.blob(digest)
    }

    /// Returns [`WorkError::Cancelled`] if the computation should stop. The engine and the learners call this
    /// often, from any thread and without holding a lock. An implementation may block to suspend them.
    fn check_interrupt(&self) -> Result<(), WorkError> {
        Ok(())
    }

    /// Returns the worker that runs the job, if it offers its disk and other workers to a fit.
    #[doc(hidden)]
    fn host(&self) -> Option<&dyn FitHost> {
        None
    }

    /// Returns the features of the only dataset, if its chunks lack them.
    #[doc(hidden)]
    fn sparse_features(&self) -> Option<&SparseFeatures> {
        None
    }
}

/// In-memory inputs, for programs that run an [`Engine`](super::Engine) without a store.
///
/// ```
/// use dml_compute::{Engine, MemoryInputs, Model, Registry, engine::{check_problem, shape}, table::{Limits, read_table}};
/// use dml_core::{JobSpec, Params, Recipe, Split, Task, Work};
///
/// let lines = (0..40).map(|x| format!("{x},{}\n", 2 * x + 1)).collect::<String>();
/// let (chunks, columns) = read_table(std::io::Cursor::new(format!("x,y\n{lines}")), Limits::default())?;
/// let mut inputs = MemoryInputs::default();
/// let dataset = inputs.put_table(&chunks, columns);
///
/// let engine = Engine::new(Registry::default());
/// let problem = check_problem(&dataset, Task::Regression, "y", None)?;
/// let split = Split::All;
/// let recipe = Recipe::default();
/// let prepared = inputs.put(engine.prepare(&problem, &recipe, split, &inputs)?);
///
/// let params = recipe.apply(&engine.registry().check("ridge", problem.task, &Params::default())?);
/// let plan = engine.plan_fit("ridge", &params, &shape(&dataset, &problem))?;
/// let work = Work::Fit { problem, split, prepared, kind: "ridge".into(), params, seed: 0, bag: None };
/// let model = engine.run(&JobSpec { parent: None, role: "fit".into(), work, plan }, &inputs)?;
/// let predictions = Model::from_bytes(&model)?.predictor(engine.registry())?.scores(&chunks[0])?;
/// # let dml_compute::Scores::Values(predictions) = predictions else { panic!("expected regression values") };
/// # assert!((predictions[20] - 41.0).abs() < 0.5, "{predictions}");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Default)]
pub struct MemoryInputs {
    datasets: BTreeMap<Digest, Arc<Dataset>>,
    blobs: BTreeMap<Digest, Bytes>,
    packed: BTreeMap<Digest, Arc<PackedChunk>>,
    pub(crate) sparse: Option<Arc<SparseFeatures>>,
}

impl MemoryInputs {
    /// Adds a blob, such as a job result that other jobs read, and returns its digest.
    pub fn put(&mut self, bytes: impl Into<Bytes>) -> Digest {
        let bytes = bytes.into();
        let digest = Digest::of(&bytes);
        self.blobs.insert(digest, bytes);
        digest
    }

    /// Adds a table as returned by [`read_table`](table::read_table), keeping its chunk boundaries, and
    /// returns its description.
    pub fn put_table(&mut self, chunks: &[RecordBatch], columns: Vec<Column>) -> Arc<Dataset> {
        let encoded = chunks.iter().map(|chunk| (chunk.num_rows() as u64, table::encode(chunk).into()));
        self.put_chunks(encoded.collect(), columns, |_, bytes| Digest::of(bytes))
    }

    /// Adds a table from the row count and the bytes of each chunk. `key` gets a chunk's index and bytes.
    pub(crate) fn put_chunks(
        &mut self,
        encoded: Vec<(u64, Bytes)>,
        columns: Vec<Column>,
        key: fn(usize, &[u8]) -> Digest,
    ) -> Arc<Dataset> {
        let mut chunks = Vec::new();
        for (index, (rows, bytes)) in encoded.into_iter().enumerate() {
            let digest = key(index, &bytes);
            chunks.push(Chunk { digest, rows, bytes: bytes.len() as u64 });
            self.blobs.insert(digest, bytes);
        }
        self.put_dataset(chunks, columns)
    }

    /// Adds a table whose chunks are unpacked only while they are read.
    pub(crate) fn put_packed(&mut self, packed: &[Arc<PackedChunk>], columns: Vec<Column>) -> Arc<Dataset> {
        self.packed.extend(packed.iter().map(|each| (each.chunk.digest, Arc::clone(each))));
        self.put_dataset(packed.iter().map(|each| each.chunk.clone()).collect(), columns)
    }

    fn put_dataset(&mut self, chunks: Vec<Chunk>, columns: Vec<Column>) -> Arc<Dataset> {
        let rows = chunks.iter().map(|chunk| chunk.rows).sum();
        let dataset = Arc::new(Dataset { rows, columns, chunks });
        self.datasets.insert(dataset.id(), dataset.clone());
        dataset
    }
}

impl Inputs for MemoryInputs {
    fn dataset(&self, id: Digest) -> Result<Arc<Dataset>, WorkError> {
        self.datasets.get(&id).cloned().ok_or_else(|| WorkError::Unavailable(format!("no dataset {id}")))
    }

    fn blob(&self, digest: Digest) -> Result<Bytes, WorkError> {
        let unpacked = || self.packed.get(&digest).map(|packed| packed.unpack());
        self.blobs
            .get(&digest)
            .cloned()
            .or_else(unpacked)
            .ok_or_else(|| WorkError::Unavailable(format!("no blob {digest}")))
    }

    fn sparse_features(&self) -> Option<&SparseFeatures> {
        self.sparse.as_deref()
    }
}
