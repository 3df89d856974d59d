//! The training rows of a fit, read and encoded chunk by chunk, so that memory holds a chunk at a time and what the
//! [`Cache`] has room for.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use arrow_array::RecordBatch;
use dml_core::{Bag, Dataset, Digest, Split, Task, job::Problem};
use ndarray::Array1;

use super::{
    Inputs,
    cache::{Cache, CacheItem},
    row_split::RowSplitter,
};
use crate::{
    algorithm::Encoding,
    error::WorkError,
    learner::{Block, CachedValue, PART_ROWS, Rows},
    pipeline::Pipeline,
    prepare::{ColumnValues, Moments, Profile, TargetStats, TargetValue, drop_missing_targets},
    table,
};

/// A profile and the pipeline that follows from it.
pub(super) struct Preprocessing {
    pub(super) profile: Profile,
    pub(super) pipeline: Pipeline,
    pub(super) classes: Vec<String>,
    places: BTreeMap<String, u32>,
    /// Encoded when it is asked for: kinds that only sum up the rows never do.
    sample: OnceLock<Block>,
}

impl Preprocessing {
    pub(super) fn new(bytes: &[u8], encoding: Encoding) -> Result<Self, WorkError> {
        let profile = Profile::from_bytes(bytes)?;
        let pipeline = Pipeline::new(&profile, encoding)?;
        let classes = profile.classes();
        let places = classes.iter().cloned().zip(0..).collect();
        Ok(Self { profile, pipeline, classes, places, sample: OnceLock::new() })
    }

    fn sample(&self) -> &Block {
        self.sample.get_or_init(|| {
            let (by_code, sampled) = (self.profile.class_indices(), self.profile.sample());
            let y = sampled.targets().iter().map(|target| match *target {
                TargetValue::Number(value) => value,
                TargetValue::Class(code) => {
                    by_code.get(code as usize).map_or(f64::NAN, |place| f64::from(*place))
                }
            });
            let (x, rows) = (self.pipeline.encode_sample(&self.profile), sampled.rows().to_vec());
            Block { x, y: y.collect(), rows, together: Vec::new() }
        })
    }

    /// About how much memory it takes, once its sample is encoded.
    pub(super) fn bytes(&self) -> usize {
        3 * self.profile.sample().rows().len() * (self.pipeline.width() + 2) * size_of::<f64>()
    }
}

/// The rows that one fit learns from.
pub(super) struct TrainingRows<'a> {
    pub(super) dataset: Arc<Dataset>,
    pub(super) problem: &'a Problem,
    pub(super) split: Split,
    /// The part of the training rows that it learns from; all if none.
    pub(super) bag: Option<Bag>,
    pub(super) prepared: Arc<Preprocessing>,
    /// Names what the blocks are a function of, beside the chunk.
    pub(super) name: Digest,
    pub(super) inputs: &'a dyn Inputs,
    pub(super) cache: &'a Cache,
}

/// A chunk of the table with the places of its training rows and their targets.
struct TrainingChunk {
    batch: RecordBatch,
    kept: Vec<usize>,
    y: Vec<f64>,
}

impl TrainingRows<'_> {
    fn open(&self, chunk: usize) -> Result<TrainingChunk, WorkError> {
        let problem = self.problem;
        let column = self.dataset.column(&problem.target);
        let r#type = column.map_or(self.prepared.profile.target_type, |column| column.r#type);
        let batch = read_chunk(&self.dataset, chunk, self.inputs)?;
        let target = ColumnValues::by_name(&batch, &problem.target, r#type)?;
        let first = self.dataset.first_row(chunk);
        let parting = RowSplitter::new(&self.dataset, problem, chunk, &batch)?;
        let is_drawn = |row: usize| self.bag.is_none_or(|bag: Bag| bag.holds(first + row as u64));
        let is_learned = |row: &usize| !parting.is_test(&self.split, *row) && is_drawn(*row);
        let mut kept: Vec<usize> = (0..batch.num_rows()).filter(is_learned).collect();
        let mut y = vec![0.0; kept.len()];
        match problem.task {
            Task::Regression => target.numbers(&kept, &mut y),
            Task::Classification => y = target.labels(&kept, |label| self.place(label))?,
        }
        drop_missing_targets(&mut kept, &mut y);
        Ok(TrainingChunk { batch, kept, y })
    }

    fn read(&self, chunk: usize) -> Result<Block, WorkError> {
        let TrainingChunk { batch, kept, y } = self.open(chunk)?;
        self.encode(chunk, &batch, &kept, y)
    }

    fn encode(
        &self,
        chunk: usize,
        batch: &RecordBatch,
        kept: &[usize],
        y: Vec<f64>,
    ) -> Result<Block, WorkError> {
        let first = self.dataset.first_row(chunk);
        let rows = kept.iter().map(|i| first + *i as u64).collect();
        let together = match self.problem.group {
            Some(_) => {
                let parting = RowSplitter::new(&self.dataset, self.problem, chunk, batch)?;
                kept.iter().map(|row| parting.split_key(*row)).collect()
            }
            None => Vec::new(),
        };
        let x = self.prepared.pipeline.encode_rows(batch, kept)?;
        Ok(Block { x, y: Array1::from_vec(y), rows, together })
    }

    /// The name in the cache of a chunk's rows.
    fn block_name(&self, chunk: usize) -> Digest {
        self.name.child(&format!("block/{chunk}"))
    }

    /// The name in the cache of what a learner names so.
    fn kept(&self, name: Digest) -> Digest {
        Digest::of_value(&(self.name, "kept", name))
    }

    fn place(&self, label: &str) -> Result<f64, WorkError> {
        let what = "a profile of training rows";
        let unknown = || WorkError::Corrupt { what, why: format!("it lacks the class '{label}'") };
        self.prepared.places.get(label).map(|place| f64::from(*place)).ok_or_else(unknown)
    }
}

impl Rows for TrainingRows<'_> {
    fn chunks(&self) -> usize {
        self.dataset.chunks.len()
    }

    fn block(&self, chunk: usize) -> Result<Arc<Block>, WorkError> {
        let make = || self.read(chunk).map(|block| (block_bytes(&block), CacheItem::Block(Arc::new(block))));
        match self.cache.get_or_insert_with(self.block_name(chunk), Some(self.name), make)? {
            CacheItem::Block(block) => Ok(block),
            CacheItem::Prepared(_) | CacheItem::LearnerData(_) => self.read(chunk).map(Arc::new),
        }
    }

    fn block_once(&self, chunk: usize) -> Result<Arc<Block>, WorkError> {
        match self.cache.lookup(self.block_name(chunk)) {
            Some(CacheItem::Block(block)) => Ok(block),
            Some(CacheItem::Prepared(_) | CacheItem::LearnerData(_)) | None => self.read(chunk).map(Arc::new),
        }
    }

    fn parts(
        &self,
        chunk: usize,
        take: &mut dyn FnMut(&Block) -> Result<(), WorkError>,
    ) -> Result<(), WorkError> {
        if let Some(CacheItem::Block(block)) = self.cache.lookup(self.block_name(chunk)) {
            return block.row_batches(PART_ROWS).try_for_each(|part| take(&part));
        }
        let TrainingChunk { batch, kept, y } = self.open(chunk)?;
        let mut parts = kept.chunks(PART_ROWS).zip(y.chunks(PART_ROWS));
        parts.try_for_each(|(kept, y)| take(&self.encode(chunk, &batch, kept, y.to_vec())?))
    }

    fn sample(&self) -> Result<Block, WorkError> {
        Ok(self.prepared.sample().clone())
    }

    fn width(&self) -> usize {
        self.prepared.pipeline.width()
    }

    fn ranges(&self) -> Vec<(f64, f64)> {
        self.prepared.pipeline.ranges(&self.prepared.profile)
    }

    fn class_rows(&self) -> Vec<u64> {
        self.prepared.profile.class_rows()
    }

    fn target(&self) -> Option<Moments> {
        match &self.prepared.profile.targets {
            TargetStats::Numbers(moments) => Some(*moments),
            TargetStats::Classes(_) => None,
        }
    }

    fn recall(&self, name: Digest) -> Option<CachedValue> {
        match self.cache.lookup(self.kept(name))? {
            CacheItem::LearnerData(value) => Some(value),
            CacheItem::Block(_) | CacheItem::Prepared(_) => None,
        }
    }

    fn keep(&self, name: Digest, bytes: usize, value: CachedValue) {
        self.cache.put(self.kept(name), bytes, CacheItem::LearnerData(value));
    }

    fn forget(&self, name: Digest) {
        self.cache.remove(self.kept(name));
    }
}

/// One chunk of a table.
pub(super) fn read_chunk(
    dataset: &Dataset,
    chunk: usize,
    inputs: &dyn Inputs,
) -> Result<RecordBatch, WorkError> {
    let missing = || WorkError::Input(format!("the dataset has no chunk {chunk}"));
    let place = dataset.chunks.get(chunk).ok_or_else(missing)?;
    let batch = table::decode_shared(inputs.chunk(place.digest, dataset.chunks.len())?)?;
    if batch.num_rows() as u64 != place.rows {
        let why = format!("it has {} rows instead of {}", batch.num_rows(), place.rows);
        return Err(WorkError::Corrupt { what: "a chunk of a dataset", why });
    }
    Ok(batch)
}

pub(super) fn block_bytes(block: &Block) -> usize {
    (block.x.len() + 2 * block.y.len() + block.together.len()) * size_of::<f64>() + size_of::<Block>()
}
