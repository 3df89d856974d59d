//! Reads and encodes the training rows of a fit chunk by chunk, so that memory holds only the current chunk
//! and the contents of the [`Cache`].

use std::{
    borrow::Cow,
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, OnceLock},
};

use arrow_array::RecordBatch;
use dml_compute_learners::SparseMatrix;
use dml_core::{Bag, Dataset, Digest, Params, Task, job::LearningProblem, rng};
use ndarray::{Array1, Array2, Order};

use super::{
    Inputs,
    cache::{Cache, CacheItem},
    prepare::{Prepared, RowStructure},
    splits::{
        row_split::{RowSplitter, Side, SplitRule, column_values},
        time_split::{TimeWindow, latest_from},
    },
    trial_sample::TrialSample,
    weights::{NumberColumn, RecentWeights},
};
use crate::{
    algorithm::Encoding,
    error::WorkError,
    host::Hosting,
    learner::{Block, CachedValue, PART_ROWS, PartIter, Rows},
    learners::{text::TEXT_MODEL, trees::StoppingSplit},
    model::class_index,
    preprocess::{
        features::{
            Derived, ZoneNames, choose_fallbacks, fit_pipelines,
            generated::{Generated, GeneratedColumns, GenerationOptions, generate},
            inner_fold,
        },
        pipeline::{Fallback, Pipeline, sample_means},
        prepare::{ColumnValues, Moments, Profile, TargetStats, TargetValue, drop_missing_targets},
    },
    table,
};

/// The seed of the row sample that all trials of a race share.
const TRIAL_SEED: u64 = u64::from_be_bytes(*b"racerows");

/// A profile and the pipeline derived from it.
#[derive(Clone)]
pub(super) struct Preprocessing {
    pub(super) profile: Profile,
    pub(super) pipeline: Pipeline,
    /// The fallbacks of the fitted model. No training row needs them.
    pub(super) fallbacks: Vec<Fallback>,
    pub(super) classes: Vec<String>,
    /// The test period, if the rows are split by time.
    pub(super) window: Option<TimeWindow>,
    pub(super) structure: RowStructure,
    class_indices: BTreeMap<String, u32>,
    /// The pipeline for the training rows, if it has target encodings, which must then be out of fold.
    out_of_fold: Option<Pipeline>,
    /// The inner fold of each sampled row, if there is such a pipeline.
    sample_folds: Vec<u8>,
    /// The sampled rows, encoded lazily. Algorithms that only accumulate statistics never use them.
    sample: OnceLock<Arc<Block>>,
}

impl Preprocessing {
    pub(super) fn new(bytes: &[u8], encoding: Encoding, zones: &ZoneNames) -> Result<Self, WorkError> {
        let Prepared { window, structure, plan, statistics, profile } = Prepared::from_bytes(bytes)?;
        let (mut pipeline, mut out_of_fold) = fit_pipelines(&profile, &plan, &statistics, encoding)?;
        for each in out_of_fold.iter_mut().chain([&mut pipeline]) {
            each.set_time_zones(zones, &profile);
        }
        let fallbacks = choose_fallbacks(&pipeline, &profile, &plan, &statistics);
        let sample_folds = statistics.sample_folds();
        let classes = profile.classes();
        let class_indices = classes.iter().cloned().zip(0..).collect();
        Ok(Self {
            profile,
            pipeline,
            fallbacks,
            classes,
            window,
            structure,
            class_indices,
            out_of_fold,
            sample_folds,
            sample: OnceLock::new(),
        })
    }

    fn with_codes(&self) -> Self {
        Self {
            pipeline: self.pipeline.with_codes(),
            out_of_fold: self.out_of_fold.as_ref().map(Pipeline::with_codes),
            sample: OnceLock::new(),
            ..self.clone()
        }
    }

    fn with_generated(&self, columns: &GeneratedColumns) -> Self {
        Self {
            pipeline: self.pipeline.with_generated(columns.model.clone()),
            out_of_fold: Some(self.training_pipeline().with_generated(columns.out_of_fold.clone())),
            sample: OnceLock::new(),
            ..self.clone()
        }
    }

    fn with_unfitted_ngrams(&self) -> Self {
        Self {
            pipeline: self.pipeline.with_unfitted_ngrams(),
            out_of_fold: self.out_of_fold.as_ref().map(Pipeline::with_unfitted_ngrams),
            sample: OnceLock::new(),
            ..self.clone()
        }
    }

    fn training_pipeline(&self) -> &Pipeline {
        self.out_of_fold.as_ref().unwrap_or(&self.pipeline)
    }

    fn sample(&self) -> &Arc<Block> {
        self.sample.get_or_init(|| {
            let by_code = self.profile.class_indices();
            let sampled = self.profile.sample();
            let y = sampled.targets().iter().map(|target| match *target {
                TargetValue::Number(value) => value,
                TargetValue::Class(code) => {
                    by_code.get(code as usize).map_or(f64::NAN, |index| f64::from(*index))
                }
            });
            let mut x = self.training_pipeline().encode_sample(&self.profile, &self.sample_folds);
            // Trees take their thresholds from the sample. The order of these codes is arbitrary, so they get none.
            for column in self.pipeline.code_columns() {
                x.column_mut(column).fill(f64::NAN);
            }
            let rows = sampled.rows().to_vec();
            Arc::new(Block { x, y: y.collect(), rows, together: Vec::new() })
        })
    }

    /// Estimates the memory use, including the encoded sample.
    pub(super) fn bytes(&self) -> usize {
        let derived = self.out_of_fold.iter().chain([&self.pipeline]).flat_map(Pipeline::derived).flatten();
        let sample = 3 * self.profile.sample().rows().len() * (self.pipeline.width() + 2) * size_of::<f64>();
        let generated = self.out_of_fold.iter().chain([&self.pipeline]).flat_map(Pipeline::generated);
        sample + derived.map(Derived::bytes).chain(generated.map(Generated::bytes)).sum::<usize>()
    }
}

/// The training rows of one fit.
pub(super) struct TrainingRows<'a> {
    pub(super) dataset: Arc<Dataset>,
    pub(super) problem: &'a LearningProblem,
    pub(super) rule: SplitRule,
    /// The time column.
    pub(super) time: Option<String>,
    /// The start and the exclusive end of the times that are skipped before the rows on which the fit stops early.
    pub(super) stopping_gap: Option<(f64, f64)>,
    /// The subset of the training rows to use, or `None` for all.
    pub(super) bag: Option<Bag>,
    /// The share of the training rows that a trial samples, or `None` for all.
    pub(super) trial_share: Option<f64>,
    /// A copy of those rows.
    pub(super) sample: Option<TrialSample>,
    pub(super) prepared: Arc<Preprocessing>,
    /// Digest of the inputs, other than the chunk, that determine an encoded block.
    pub(super) key: Digest,
    pub(super) inputs: &'a dyn Inputs,
    pub(super) cache: &'a Cache,
    pub(super) recent_weights: RecentWeights,
    pub(super) hosting: Option<Hosting<'a>>,
}

/// A chunk with the indices and targets of its training rows.
pub(super) struct TrainingChunk {
    pub(super) batch: RecordBatch,
    /// The index of each training row in `batch`, and in the dataset.
    pub(super) indices: Vec<usize>,
    pub(super) rows: Vec<u64>,
    pub(super) y: Vec<f64>,
    /// See [`Block::together`].
    pub(super) together: Vec<u64>,
}

impl TrainingRows<'_> {
    /// Adds the generated features that a fit's hyperparameters request.
    pub(super) fn with_generated(
        mut self,
        kind: &str,
        params: &Params,
        seed: u64,
    ) -> Result<Self, WorkError> {
        let used = self.prepared.pipeline.columns().iter().filter(|column| column.code.width() > 0);
        let named_codes = used.filter(|column| GenerationOptions::is_named_code(&column.name, column.r#type));
        let options = GenerationOptions::new(kind, params, named_codes.count());
        if options.max_width() == 0 {
            return Ok(self);
        }
        let stopping = StoppingSplit::new(params, seed);
        let key = Digest::of_value(&(self.key, "generated", &options, stopping));
        // Sparse crosses may be too large to stay in the cache of searches.
        if let Some(prepared) = self.cache.find_prepared(key) {
            return Ok(Self { prepared, key, ..self });
        }
        let plain = (self.prepared.clone(), self.key);
        if options.sparse_crosses > 0 && self.prepared.pipeline.has_many_categories() {
            self.key = self.key.child("codes");
            self.prepared = self.cache.get_or_prepare(self.key, || Ok(self.prepared.with_codes()))?;
        }
        let search = || generate(&options, &self.prepared.pipeline, &self, stopping);
        let columns = self.cache.features.get_or_search(key, search)?;
        // Without new columns, the fit shares its cached rows with other fits.
        if columns.model.is_empty() {
            return Ok(Self { prepared: plain.0, key: plain.1, ..self });
        }
        let prepared = self.cache.get_or_prepare(key, || Ok(self.prepared.with_generated(&columns)))?;
        Ok(Self { prepared, key, ..self })
    }

    /// Replaces the word features with n-grams if the fit is of a text model.
    pub(super) fn with_ngrams(self, kind: &str) -> Result<Self, WorkError> {
        if kind != TEXT_MODEL {
            return Ok(self);
        }
        let key = self.key.child("ngrams");
        let prepared = self.cache.get_or_prepare(key, || Ok(self.prepared.with_unfitted_ngrams()))?;
        Ok(Self { prepared, key, ..self })
    }

    pub(super) fn open(&self, chunk: usize) -> Result<TrainingChunk, WorkError> {
        if let Some(copy) = self.sample.as_ref().and_then(|sample| sample.chunk(chunk)) {
            return copy;
        }
        let problem = self.problem;
        let column = self.dataset.column(&problem.target);
        let r#type = column.map_or(self.prepared.profile.target_type, |column| column.r#type);
        let batch = read_chunk(&self.dataset, chunk, self.inputs)?;
        let target = ColumnValues::by_name(&batch, &problem.target, r#type)?;
        let first = self.dataset.first_row(chunk);
        let splitter = RowSplitter::new(&self.dataset, problem, &self.rule, chunk, &batch)?;
        let is_in_bag = |row: usize| self.bag.is_none_or(|bag: Bag| bag.contains(first + row as u64));
        let is_training = |row: &usize| splitter.side(*row) == Side::Training && is_in_bag(*row);
        let mut indices: Vec<usize> = (0..batch.num_rows()).collect();
        if let Some(share) = self.trial_share {
            indices.retain(|row| rng::uniform(TRIAL_SEED, first + *row as u64) < share);
        }
        indices.retain(is_training);
        if let Some((name, (from, until))) = self.time.as_deref().zip(self.stopping_gap) {
            let times = column_values(&self.dataset, &batch, name)?;
            indices.retain(|row| times.number(*row).is_none_or(|time| !(from..until).contains(&time)));
        }
        let mut y = vec![0.0; indices.len()];
        match problem.task {
            Task::Regression => target.numbers(&indices, &mut y),
            Task::Classification => y = target.labels(&indices, |label| self.class_index(label))?,
        }
        drop_missing_targets(&mut indices, &mut y);
        let together = match problem.group.is_some() || self.rule.groups_by_features() {
            true => indices.iter().map(|row| splitter.split_key(*row)).collect(),
            false => Vec::new(),
        };
        let rows = indices.iter().map(|row| first + *row as u64).collect();
        Ok(TrainingChunk { batch, indices, rows, y, together })
    }

    fn read(&self, chunk: usize) -> Result<Block, WorkError> {
        let chunk = self.open(chunk)?;
        self.encode(&chunk, 0..chunk.y.len(), Order::RowMajor)
    }

    /// Encodes a range of a chunk's training rows.
    fn encode(&self, chunk: &TrainingChunk, part: Range<usize>, order: Order) -> Result<Block, WorkError> {
        let batch = &chunk.batch;
        let indices = &chunk.indices[part.clone()];
        let rows = chunk.rows[part.clone()].to_vec();
        let y = chunk.y[part.clone()].to_vec();
        let together = chunk.together.get(part).unwrap_or_default().to_vec();
        if self.inputs.sparse_features().is_some() {
            return Ok(Block { x: Array2::zeros((rows.len(), 0)), y: Array1::from_vec(y), rows, together });
        }
        let split_keys = if together.is_empty() { &rows } else { &together };
        let folds = match self.prepared.out_of_fold {
            Some(_) => split_keys.iter().copied().map(inner_fold).collect(),
            None => Vec::new(),
        };
        let pipeline = self.prepared.training_pipeline();
        let columns = pipeline.input_columns(batch)?;
        let x = match order.is_row_major() {
            true => pipeline.encode_in_folds(&columns, indices, &folds),
            false => pipeline.encode_columns(&columns, indices, &folds),
        };
        Ok(Block { x, y: Array1::from_vec(y), rows, together })
    }

    /// Returns the batches of a chunk. Rows that are already cached stay in row-major order.
    fn encode_parts(&self, chunk: usize, order: Order) -> Result<PartIter<'_>, WorkError> {
        if let Some(CacheItem::Block(block)) = self.cache.lookup(self.block_key(chunk)) {
            return Ok(Box::new(block.into_parts().map(|part| self.check_interrupt().map(|()| part))));
        }
        let chunk = self.open(chunk)?;
        Ok(Box::new((0..chunk.y.len()).step_by(PART_ROWS).map(move |first| {
            self.check_interrupt()?;
            self.encode(&chunk, first..chunk.y.len().min(first + PART_ROWS), order)
        })))
    }

    fn weight_column(&self) -> Option<NumberColumn<'_>> {
        let name = self.rule.weight.as_deref()?;
        Some(NumberColumn {
            name,
            missing: 0.0,
            dataset: &self.dataset,
            inputs: self.inputs,
            recent: &self.recent_weights,
            rows: self,
        })
    }

    /// Returns the cache key of a chunk's encoded rows.
    fn block_key(&self, chunk: usize) -> Digest {
        self.key.child(&format!("block/{chunk}"))
    }

    /// Returns the cache key of the working data that a learner stores under `name`.
    fn learner_data_key(&self, name: Digest) -> Digest {
        Digest::of_value(&(self.key, "kept", name))
    }

    fn class_index(&self, label: &str) -> Result<f64, WorkError> {
        let what = "a training data profile";
        let unknown = || WorkError::Corrupt { what, why: format!("it does not contain the class '{label}'") };
        self.prepared.class_indices.get(label).map(|index| f64::from(*index)).ok_or_else(unknown)
    }
}

impl Rows for TrainingRows<'_> {
    fn chunks(&self) -> usize {
        self.dataset.chunks.len()
    }

    fn block(&self, chunk: usize) -> Result<Arc<Block>, WorkError> {
        self.check_interrupt()?;
        let make = || self.read(chunk).map(|block| (block_bytes(&block), CacheItem::Block(Arc::new(block))));
        match self.cache.get_or_insert_with(self.block_key(chunk), Some(self.key), make)? {
            CacheItem::Block(block) => Ok(block),
            CacheItem::Prepared(_) | CacheItem::LearnerData(_) => self.read(chunk).map(Arc::new),
        }
    }

    fn block_once(&self, chunk: usize) -> Result<Arc<Block>, WorkError> {
        self.check_interrupt()?;
        match self.cache.lookup(self.block_key(chunk)) {
            Some(CacheItem::Block(block)) => Ok(block),
            Some(CacheItem::Prepared(_) | CacheItem::LearnerData(_)) | None => self.read(chunk).map(Arc::new),
        }
    }

    fn part_iter(&self, chunk: usize) -> Result<PartIter<'_>, WorkError> {
        self.encode_parts(chunk, Order::RowMajor)
    }

    fn columnar_parts(
        &self,
        chunk: usize,
        take: &mut dyn FnMut(&Block) -> Result<(), WorkError>,
    ) -> Result<(), WorkError> {
        self.encode_parts(chunk, Order::ColumnMajor)?.try_for_each(|part| take(&part?))
    }

    fn sparse(&self) -> Option<Cow<'_, SparseMatrix>> {
        Some(self.prepared.pipeline.encode_sparse(&self.inputs.sparse_features()?.matrix))
    }

    fn is_too_wide_for_dense(&self) -> bool {
        self.inputs.sparse_features().is_some_and(|features| features.is_too_wide(1))
    }

    fn max_rows(&self, chunks: Range<usize>) -> Option<u64> {
        Some(self.dataset.chunks.get(chunks)?.iter().map(|chunk| chunk.rows).sum())
    }

    fn sample(&self) -> Result<Block, WorkError> {
        Ok(Block::clone(self.prepared.sample()))
    }

    fn shared_sample(&self) -> Result<Arc<Block>, WorkError> {
        Ok(self.prepared.sample().clone())
    }

    fn sample_means(&self) -> Result<Vec<f64>, WorkError> {
        Ok(sample_means(&self.prepared.pipeline, &self.prepared.profile))
    }

    fn width(&self) -> usize {
        self.prepared.pipeline.width()
    }

    fn one_hot_width(&self) -> usize {
        self.prepared.pipeline.one_hot_width()
    }

    fn ranges(&self) -> Vec<(f64, f64)> {
        self.prepared.training_pipeline().ranges(&self.prepared.profile)
    }

    fn class_rows(&self) -> Vec<u64> {
        self.prepared.profile.class_rows()
    }

    fn row_share(&self) -> f64 {
        self.trial_share.unwrap_or(1.0)
    }

    fn find_class(&self, label: &str) -> Option<usize> {
        class_index(&self.prepared.classes, label)
    }

    fn target(&self) -> Option<Moments> {
        match &self.prepared.profile.targets {
            TargetStats::Numbers(moments) => Some(*moments),
            TargetStats::Classes(_) => None,
        }
    }

    fn weights(&self, rows: &[u64]) -> Result<Option<Vec<f64>>, WorkError> {
        self.weight_column().map(|column| column.of_rows(rows)).transpose()
    }

    fn are_latest(&self, rows: &[u64], fraction: f64) -> Result<Option<Vec<bool>>, WorkError> {
        let from = latest_from(&self.prepared.structure.time_quantiles, fraction);
        let Some((name, from)) = self.time.as_deref().zip(from) else { return Ok(None) };
        let recent = &RecentWeights::default();
        let column = NumberColumn {
            name,
            missing: f64::NEG_INFINITY,
            dataset: &self.dataset,
            inputs: self.inputs,
            recent,
            rows: self,
        };
        Ok(Some(column.of_rows(rows)?.iter().map(|time| *time >= from).collect()))
    }

    fn weight_moments(&self) -> Option<Moments> {
        self.weight_column()?.moments()
    }

    fn feature_names(&self) -> Vec<String> {
        self.prepared.pipeline.names()
    }

    fn text_positions(&self) -> Vec<usize> {
        self.prepared.pipeline.text_positions()
    }

    fn texts(&self, chunk: usize, rows: &[u64]) -> Result<Vec<Vec<String>>, WorkError> {
        let batch = read_chunk(&self.dataset, chunk, self.inputs)?;
        let first = self.dataset.first_row(chunk);
        self.prepared.pipeline.texts(&batch, rows.iter().map(|row| (row - first) as usize))
    }

    fn recall(&self, name: Digest) -> Option<CachedValue> {
        match self.cache.lookup(self.learner_data_key(name))? {
            CacheItem::LearnerData(value) => Some(value),
            CacheItem::Block(_) | CacheItem::Prepared(_) => None,
        }
    }

    fn keep(&self, name: Digest, bytes: usize, value: CachedValue) {
        self.cache.put(self.learner_data_key(name), bytes, CacheItem::LearnerData(value));
    }

    fn forget(&self, name: Digest) {
        self.cache.remove(self.learner_data_key(name));
    }

    fn hosting(&self) -> Option<Hosting<'_>> {
        self.hosting
    }

    fn check_interrupt(&self) -> Result<(), WorkError> {
        self.inputs.check_interrupt()
    }
}

/// Fetches and decodes one chunk, and checks its row count.
pub(super) fn read_chunk(
    dataset: &Dataset,
    chunk: usize,
    inputs: &dyn Inputs,
) -> Result<RecordBatch, WorkError> {
    inputs.check_interrupt()?;
    let missing = || WorkError::Input(format!("the dataset has no chunk {chunk}"));
    let info = dataset.chunks.get(chunk).ok_or_else(missing)?;
    let batch = table::decode_shared(inputs.chunk(info.digest, dataset.chunks.len())?)?;
    if batch.num_rows() as u64 != info.rows {
        let why = format!("it has {} rows instead of {}", batch.num_rows(), info.rows);
        return Err(WorkError::Corrupt { what: "a dataset chunk", why });
    }
    Ok(batch)
}

pub(super) fn block_bytes(block: &Block) -> usize {
    (block.x.len() + 2 * block.y.len() + block.together.len()) * size_of::<f64>() + size_of::<Block>()
}
