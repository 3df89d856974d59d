//! Estimates of the peak memory of each type of job, for admission control.
//!
//! An estimate covers the worker's copies of the blobs that a step reads and of its result. It excludes the
//! engine's cache, which the worker limits separately. Sizes are computed in floating point, so they cannot
//! overflow, and the final conversion saturates. `tests/memory.rs` compares them with measured peaks.

use std::collections::BTreeMap;

use dml_core::{
    ColumnType, Dataset, ModelSpec, Params, Plan, Recipe, Space, Strategy, StudySpec, TrainingSpec,
    job::LearningProblem,
};

mod derived;
mod extremes;
mod recipe;
mod size_limits;
mod smallest;
mod table;

use super::{
    Engine,
    evaluation::{
        assess::{HOLDOUT_PARTS, blocks_per_part},
        budget::{EvaluationBudget, MAX_PERMUTATIONS},
    },
    forecast,
    risks::{RiskSurvey, SurveyedTable},
    splits::{copies::CopySurvey, entities::EntitySurvey, stratify::RareClasses, time_split::SAMPLE_ROWS},
};
use crate::{
    algorithm::Encoding,
    learner::{CHUNKS_PER_THREAD, INNER_FOLDS, Shape},
    learners::text::TEXT_MODEL,
    memory::{FitMemory, FitSize, GROWTH, LeafBounds},
    metrics::{MAX_AUC_CLASSES, MAX_FULL_SCORES, ScoreResolution},
    model::{
        Model,
        batches::{BATCHES_PER_THREAD, max_batch_cells},
    },
    preprocess::{
        features::{FeatureLimits, generated::GenerationOptions},
        pipeline::PANEL_ROWS,
    },
    registry::AnyLearner,
};
pub(super) use table::TableBounds;

/// Bytes for the small allocations of any step.
const BASE_BYTES: f64 = (192 << 10) as f64;

/// Bytes per column of a decoded chunk, apart from its values.
const DECODED_COLUMN_BYTES: f64 = 512.0;

/// Bytes per entry of a B-tree of scores or confusion counts, loaded and serialized.
const TALLY_ENTRY_BYTES: f64 = 44.0;
const SERIALIZED_TALLY_ENTRY_BYTES: f64 = 7.0;

/// Bytes per fold for sampled predictions, learning curves, a confusion matrix and metrics.
const FOLD_BYTES: f64 = (128 << 10) as f64;

/// Bytes per trial in a study's history, with all its serialized copies.
const TRIAL_BYTES: f64 = 4096.0;

/// A loaded model needs at most this many times its serialized size.
const MAX_LOADED_RATIO: f64 = 8.0;

/// Estimates the peak memory, in bytes, of any one work unit or reduce step of the jobs on a dataset.
pub struct MemoryEstimator<'a> {
    engine: &'a Engine,
    dataset: &'a Dataset,
    threads: usize,
    /// The rows and bytes of the largest chunk.
    chunk_rows: u64,
    chunk_bytes: u64,
    /// True if boosting keeps its rows on disk.
    spills: bool,
}

/// The sizes of one fit, in bytes.
struct FitEstimate {
    peak: f64,
    /// The model file, serialized or parsed.
    model: f64,
    /// The model when it is loaded for prediction.
    loaded: f64,
    /// Number of encoded features.
    width: usize,
}

impl Engine {
    /// Returns an estimator for jobs that read `dataset` on a worker with `threads` threads.
    pub fn memory_estimator<'a>(&'a self, dataset: &'a Dataset, threads: usize) -> MemoryEstimator<'a> {
        MemoryEstimator {
            engine: self,
            dataset,
            threads: threads.max(1),
            chunk_rows: dataset.chunks.iter().map(|chunk| chunk.rows).max().unwrap_or(0),
            chunk_bytes: dataset.chunks.iter().map(|chunk| chunk.bytes).max().unwrap_or(0),
            spills: false,
        }
    }
}

impl MemoryEstimator<'_> {
    /// Returns an estimator for workers on which boosting keeps as many rows on disk as it can.
    #[doc(hidden)]
    #[must_use]
    pub fn spilling(&self) -> Self {
        Self { spills: true, ..*self }
    }

    /// Returns the estimate for a training's survey and prepare jobs.
    pub fn prepare(&self, training: &TrainingSpec) -> u64 {
        if training.is_forecast() {
            return forecast::profile_memory(self.dataset, training).unwrap_or(BASE_BYTES as u64);
        }
        self.prepare_with(training, &training.recipe())
    }

    /// Returns the estimate for a study's survey and prepare jobs.
    pub fn prepare_study(&self, study: &StudySpec) -> u64 {
        self.prepare_with(&study.training, &study.recipe())
    }

    /// Returns the estimate for the survey job alone. `recipe` is that of the training or of its study.
    pub fn survey(&self, training: &TrainingSpec, recipe: &Recipe) -> u64 {
        if training.is_forecast() {
            return BASE_BYTES as u64;
        }
        let table = TableBounds::new(self.dataset, &training.problem, recipe);
        let plan = training.prepare;
        // Each open chunk has the times of all its rows, and each partial result a sample.
        let open_rows = self.rows_in(self.unit_chunks(plan).min(self.threads));
        let sampled_rows = f64::from(plan.units + 2) * self.dataset.rows.min(SAMPLE_ROWS as u64) as f64;
        let times = if recipe.time.is_some() { 16.0 * GROWTH * (open_rows + sampled_rows) } else { 0.0 };
        let bytes = (BASE_BYTES + self.column_survey(&table, plan) + times) as u64;
        let entities =
            f64::from(plan.units + 2) * EntitySurvey::bytes(self.dataset, &training.problem, recipe);
        bytes.max(self.copy_survey(training, recipe)) + (entities + self.risk_survey(training, recipe)) as u64
    }

    /// Returns the bytes of the samples in which a survey looks for leaks, overlapping labels and repeated texts.
    fn risk_survey(&self, training: &TrainingSpec, recipe: &Recipe) -> f64 {
        let limits = FeatureLimits::with_texts(self.dataset, &training.problem, &recipe.text);
        let table =
            SurveyedTable { dataset: self.dataset, problem: &training.problem, recipe, limits: &limits };
        // The merged sample, its serialized parts, and one of them.
        3.0 * RiskSurvey::bytes(&table, self.dataset.rows as f64)
    }

    fn prepare_with(&self, training: &TrainingSpec, recipe: &Recipe) -> u64 {
        let table = TableBounds::new(self.dataset, &training.problem, recipe);
        let training_rows = self.dataset.rows as f64 * training_share(training);
        let profile = |rows| table.profile(rows, training_rows);
        let unit_chunks = self.unit_chunks(training.prepare);
        let chunk = profile(self.chunk_rows as f64);
        let unit = profile(self.rows_in(unit_chunks));
        let whole = profile(self.dataset.rows as f64);

        // A thread that waits for the features of its chunk may start another chunk of the window.
        let window = unit_chunks.min(CHUNKS_PER_THREAD * self.threads);
        let grouping = self.threads as f64 * self.chunk_rows as f64 * 8.0 * GROWTH;
        // Only the unit's own statistics have the vocabularies and target sums.
        let shared = table.derived.vocabulary_bytes() + table.derived.sum_bytes();
        let part = chunk.loaded - shared + table.derived.slot_bytes(self.chunk_rows as f64);
        let reading = self.open_chunks(window) + window as f64 * part + grouping;
        // Merging grows the sample's vectors to twice their length.
        let mapping = 2.0 * unit.loaded + reading.max(2.0 * unit.serialized);
        // Partial results have no vocabularies. The reduce step fetches them once, with the survey.
        let vocabularies = table.derived.vocabulary_bytes();
        let partials = f64::from(training.prepare.units) * (unit.serialized - vocabularies);
        let merging =
            if training.prepare.units > 1 { whole.loaded + unit.loaded - 2.0 * vocabularies } else { 0.0 };
        let reducing = partials + vocabularies + whole.loaded + merging + 2.0 * whole.serialized;
        ((BASE_BYTES + mapping.max(reducing)) as u64).max(self.copy_survey(training, recipe))
    }

    /// Returns the estimate for the survey of the columns and of copied rows.
    fn copy_survey(&self, training: &TrainingSpec, recipe: &Recipe) -> u64 {
        let plan = training.prepare;
        let table = TableBounds::new(self.dataset, &training.problem, recipe);
        let (hashing, _) = CopySurvey::bytes(self.chunk_rows as f64);
        let (_, sample) = CopySurvey::bytes(self.dataset.rows as f64);
        let sample = sample + 2.0 * RareClasses::bytes(table.shape.classes);
        let window = self.unit_chunks(plan).min(self.threads) as f64;
        (BASE_BYTES
            + self.column_survey(&table, plan)
            + window * hashing
            + f64::from(plan.units + 3) * sample) as u64
    }

    /// Returns the bytes of any step of a survey of the feature columns.
    fn column_survey(&self, table: &TableBounds, plan: Plan) -> f64 {
        let unit_chunks = self.unit_chunks(plan);
        let window = unit_chunks.min(self.threads);
        let chunk_rows = self.chunk_rows as f64;
        let chunk = table.derived.survey_bytes(chunk_rows) + table.derived.counting_bytes(chunk_rows);
        let unit = table.derived.survey_bytes(self.rows_in(unit_chunks));
        let whole = table.derived.survey_bytes(self.dataset.rows as f64);
        let mapping = self.open_chunks(window) + window as f64 * chunk + GROWTH * unit;
        mapping.max(f64::from(plan.units + 1) * unit + GROWTH * whole)
    }

    /// Returns the estimate for the fit jobs of a model.
    pub fn fit(&self, training: &TrainingSpec, model: &ModelSpec) -> u64 {
        if let Some(bytes) = forecast::memory(self.dataset, training) {
            return bytes;
        }
        let peak = self.fit_estimate(&self.table(training), &model.kind, &model.params, model.plan).peak
            as u64
            + 2 * self.sample_bytes(training);
        if training.has_final_stage() { peak } else { peak.max(self.calibrate(training, model)) }
    }

    /// Returns the estimate for one fit job.
    pub(super) fn fit_of(&self, problem: &LearningProblem, kind: &str, params: &Params, plan: Plan) -> u64 {
        let table = TableBounds::new(self.dataset, problem, &Recipe::from_params(params));
        self.fit_estimate(&table, kind, params, plan).peak as u64
    }

    /// Returns the estimate for the evaluate job of a model.
    pub fn evaluate(&self, training: &TrainingSpec, model: &ModelSpec) -> u64 {
        if let Some(bytes) = forecast::memory(self.dataset, training) {
            return bytes;
        }
        let table = self.table(training);
        let fit = self.fit_estimate(&table, &model.kind, &model.params, model.plan);
        let folds = training.validation_splits().len() as f64;
        // Every fold's file is fetched and parsed, and one model at a time is loaded.
        let models = 2.0 * folds * fit.model + fit.loaded;

        let test_share = 1.0 - training_share(training);
        let classes = table.shape.classes;
        let unit_rows = self.rows_in(self.unit_chunks(training.evaluate));
        let recipe = Recipe::from_params(&model.params);
        let (resolution, sampled) = self.score_resolution(training, &recipe, classes);
        let entries_of =
            |rows: f64| assessment_entries(&recipe, classes, folds, rows * test_share, resolution);
        let (unit_entries, _) = entries_of(unit_rows);
        let (tallied, merged) = entries_of(self.dataset.rows as f64);
        let entries = tallied + merged;
        let per_fold = FOLD_BYTES + 256.0 * (table.shape.columns + classes) as f64;

        // A wide level has both positive and negative rows, and weights take more bytes than counts.
        let has_two_weights = resolution != ScoreResolution::FULL && recipe.weight.is_some();
        let entry_bytes = SERIALIZED_TALLY_ENTRY_BYTES * if has_two_weights { 2.0 } else { 1.0 };
        let tallies = unit_entries * (TALLY_ENTRY_BYTES + GROWTH * entry_bytes);
        let permuting = (2.0 + GROWTH) * 8.0 * MAX_PERMUTATIONS.min(self.chunk_rows as f64);
        let mapping = self.scoring(fit.width, classes) + permuting + tallies;
        let serialized = unit_entries * entry_bytes + folds * (32_768.0 + 8.0 * table.shape.columns as f64);
        let reducing =
            f64::from(training.evaluate.units) * serialized + (entries + unit_entries) * TALLY_ENTRY_BYTES;
        let tuning = self.decision_scores(&model.params, classes);
        // Tuning predicts and tallies the validation rows once more, in the reduce step.
        let peak = tuning.map_or(mapping.max(reducing).max(sampled * TALLY_ENTRY_BYTES), |scores| {
            scores + mapping + reducing + entries.max(sampled) * TALLY_ENTRY_BYTES
        });
        (BASE_BYTES + models + folds * per_fold + peak) as u64
    }

    /// Returns the resolution of an evaluation. If it is reduced, also returns the tally entries of the largest sample
    /// that has the full one, because ensembles and decision weights are evaluated on samples.
    fn score_resolution(
        &self,
        training: &TrainingSpec,
        recipe: &Recipe,
        classes: usize,
    ) -> (ScoreResolution, f64) {
        let splits = training.validation_splits();
        let test_rows = EvaluationBudget::new(self.dataset.rows, &splits, 0).test_rows;
        let resolution = ScoreResolution::new(classes, test_rows);
        if resolution == ScoreResolution::FULL {
            return (resolution, 0.0);
        }
        let folds = splits.len() as f64;
        let rows = MAX_FULL_SCORES / classes as f64 / folds;
        let (tallied, merged) = assessment_entries(recipe, classes, folds, rows, ScoreResolution::FULL);
        (resolution, tallied + merged)
    }

    /// Returns the estimate for the trials of a study, at the most demanding point of its search spaces.
    pub fn search(&self, study: &StudySpec) -> u64 {
        let training = &study.training;
        let recipe = study.recipe();
        let table = TableBounds::new(self.dataset, &training.problem, &recipe);
        let classes = table.shape.classes;
        let folds = training.validation_splits().len() as f64;
        let trials = f64::from(study.trials);
        let profile = table.profile(self.dataset.rows as f64, 0.0);
        let test_rows = self.dataset.rows as f64 * (1.0 - training_share(training));
        let (resolution, sampled) = self.score_resolution(training, &recipe, classes);
        let (tallied, merged) = assessment_entries(&recipe, classes, folds, test_rows, resolution);
        let tally = sampled.max(tallied + merged) * TALLY_ENTRY_BYTES + 256.0 * classes as f64;
        let is_halving = study.strategy == Strategy::Halving;

        let trial = |kind: &str, params: &Params| {
            let Ok(plan) = self.engine.plan_fit(kind, params, &table.shape) else { return 0.0 };
            let fit = self.fit_estimate(&table, kind, params, plan);
            let fitting = fit.peak + (folds - 1.0) * fit.model;
            let scoring =
                BASE_BYTES + folds * fit.model + fit.loaded + self.scoring(fit.width, classes) + tally;
            // Successive halving keeps the state of every fit, fetched and decoded. The promoted share also
            // arrives from the previous round and is serialized for the next.
            let copies = 2.0 + (2.0 + GROWTH) / f64::from(study.reduction.max(2));
            let keeps_states = is_halving && study.search.rounds > 1;
            let states = if keeps_states { copies * trials * folds * fit.model } else { 0.0 };
            fitting.max(scoring + self.decision_scores(params, classes).unwrap_or(0.0)) + states
        };
        let worst = |space: &Space| {
            self.engine
                .maximize(space, training.problem.task, &table.shape, |params| trial(&space.kind, params))
        };
        let worst = study.spaces.iter().map(worst).fold(BASE_BYTES, f64::max);
        (worst + folds * (profile.serialized + FOLD_BYTES) + trials * TRIAL_BYTES) as u64
    }

    /// Returns the estimate for a batch prediction with the serialized model `model`, under the plan of
    /// [`Engine::plan_prediction`].
    pub fn predict(&self, model: &[u8]) -> u64 {
        let file = model.len() as f64;
        // A worker fails on an invalid model as soon as it has parsed it.
        let Ok(model) = Model::from_bytes(model) else { return (BASE_BYTES + 2.0 * file) as u64 };
        let classes = model.classes.len();
        let parameters = model.learner.len() as f64;
        let ensemble = model.decode_ensemble().ok().flatten();
        let members = ensemble.iter().flat_map(|ensemble| &ensemble.members).map(|(member, _)| member);
        let width = members.clone().map(|member| member.pipeline.width()).max();
        let width = width.unwrap_or_else(|| model.pipeline.width());
        let metadata = |model: &Model, serialized: f64| {
            MAX_LOADED_RATIO * (serialized - model.learner.len() as f64)
                + DECODED_COLUMN_BYTES * (model.features.len() + classes) as f64
        };
        // All members are decoded before the first is loaded.
        let member_bytes = |member: &Model| {
            let serialized = postcard::experimental::serialized_size(member).expect("a model is plain data");
            member.learner.len() as f64 + self.loaded_bytes(member) + metadata(member, serialized as f64)
        };
        let loaded =
            if ensemble.is_some() { members.map(member_bytes).sum() } else { self.loaded_bytes(&model) };
        let metadata = metadata(&model, file);

        let plan = self.engine.plan_prediction(self.dataset, &model);
        let slices = (plan.units as usize / self.dataset.chunks.len().max(1)).max(1);
        let rows = (self.rows_in(self.unit_chunks(plan)) / slices as f64).ceil();
        let label = model.classes.iter().map(|class| 4 + 2 * class.len()).max().unwrap_or(8);
        let bounds = if model.pipeline.sections.intervals.is_some() { 32 } else { 0 };
        // The output columns are copied to a buffer that may grow.
        let output = (1.0 + GROWTH) * rows * (8 * classes + label + bounds) as f64;
        // Categories may need another spelling, and other features a cast.
        let types: BTreeMap<_, _> =
            self.dataset.columns.iter().map(|column| (&column.name, column.r#type)).collect();
        let is_ready = |(name, r#type): &(String, ColumnType)| {
            r#type.is_numeric() && types.get(name).is_some_and(|found| found.is_numeric())
        };
        let copies = if model.features.iter().all(is_ready) { 0.0 } else { GROWTH };
        let converted = copies * self.chunk_bytes as f64 / slices as f64;
        // An ensemble also holds one member's scores for a chunk, and their running sum.
        let partial_rows = if ensemble.is_some() { 2.0 * rows.min(self.chunk_rows as f64) } else { 0.0 };
        let scores = (rows + partial_rows) * 8.0 * classes.max(1) as f64;
        let scoring = self.scoring(width, classes) + converted + scores;
        (BASE_BYTES + file + parameters + loaded + metadata + scoring.max(output)) as u64
    }

    /// Returns the bytes of one algorithm's fitted parameters when they are loaded for prediction.
    fn loaded_bytes(&self, model: &Model) -> f64 {
        let parameters = model.learner.len() as f64;
        let shape = Shape {
            rows: model.rows,
            columns: model.features.len(),
            chunks: 1,
            classes: model.classes.len(),
        };
        let width = model.pipeline.width();
        let size = FitSize::new(shape, width, model.rows, Plan::sequential(1), 1, LeafBounds::UNKNOWN);
        let estimated =
            self.learner_memory(self.engine.registry.get(&model.kind).ok(), &model.params, &size).model;
        (estimated as f64).clamp(parameters, MAX_LOADED_RATIO * parameters)
    }

    fn table(&self, training: &TrainingSpec) -> TableBounds {
        TableBounds::new(self.dataset, &training.problem, &training.recipe())
    }

    fn fit_estimate(&self, table: &TableBounds, kind: &str, params: &Params, plan: Plan) -> FitEstimate {
        let learner = self.engine.registry.get(kind).ok();
        let encoding = learner.map_or(Encoding::Dense, |learner| learner.kind().encoding);
        let mut generated = GenerationOptions::new(kind, params, table.named_codes);
        generated.sparse_crosses *= usize::from(table.has_many_values);
        let codes = if generated.sparse_crosses > 0 { table.derived.code_columns() } else { 0 };
        let replaced = if kind == TEXT_MODEL { table.derived.replaced_width() } else { 0 };
        let width = table.width(encoding) + codes + generated.max_width() - replaced;
        let mut size = FitSize::new(table.shape, width, self.chunk_rows, plan, self.threads, table.leaves);
        let (texts, text_bytes) = if kind == TEXT_MODEL { table.derived.free_texts() } else { (0, 0.0) };
        size.text_bytes = text_bytes;
        size.spills = self.spills;
        // The fitted model also has the scores of each text.
        let width = width + texts * table.shape.classes.max(1);
        let memory = self.learner_memory(learner, params, &size);
        let metadata = table.metadata_bytes(encoding) + generated.model_bytes(self.dataset.rows);
        let model = memory.parameters as f64 + metadata;

        let profile = table.profile(self.dataset.rows as f64, 0.0);
        // Tree learners choose their bins from the encoded sample, which then stays with the profile.
        let sample = if encoding == Encoding::Codes { size.sample_bytes() as f64 } else { 0.0 };
        let out_of_fold = table.derived.pipeline_bytes(INNER_FOLDS);
        // A fit with generated features or n-grams has its own copy of the preprocessing.
        let copy = if generated.max_width() > 0 || kind == TEXT_MODEL {
            profile.loaded + metadata + out_of_fold
        } else {
            0.0
        };
        // Adding the codes of categories makes another.
        let copy = if codes > 0 { 2.0 * copy } else { copy };
        let generating = copy + generated.search_bytes(self.dataset.rows, table.width(encoding));
        let preprocessing =
            profile.serialized + profile.loaded + metadata + out_of_fold + sample + generating;
        let readers = self.threads.min(table.shape.chunks);
        // Each reader opens its chunk a second time for the sample weights.
        let is_weighted = Recipe::from_params(params).weight.is_some();
        let chunks = self.open_chunks(readers * (1 + usize::from(is_weighted)));
        let reading = chunks + readers as f64 * self.panel_bytes(width);
        // The last reduce step serializes the parameters and then the file. The worker copies that.
        let peak = BASE_BYTES + preprocessing + memory.peak as f64 + reading.max(2.0 * model);
        FitEstimate { peak, model, loaded: memory.model as f64 + metadata, width }
    }

    fn learner_memory(&self, learner: Option<&dyn AnyLearner>, params: &Params, size: &FitSize) -> FitMemory {
        learner.map_or_else(|| FitMemory::streaming(size), |learner| learner.memory(params, size))
    }

    /// Returns the bytes of `count` decoded chunks, each with the index and target of its rows.
    fn open_chunks(&self, count: usize) -> f64 {
        let columns =
            self.dataset.columns.iter().map(|column| DECODED_COLUMN_BYTES + column.name.len() as f64);
        let one =
            self.chunk_bytes as f64 + columns.sum::<f64>() + self.chunk_rows as f64 * 8.0 * (1.0 + GROWTH);
        count as f64 * one
    }

    /// Returns the bytes that encoding rows needs, apart from its result.
    fn panel_bytes(&self, width: usize) -> f64 {
        self.chunk_rows.min(PANEL_ROWS as u64) as f64 * 8.0 * width as f64
    }

    /// Returns the bytes for predicting the rows of a chunk in batches.
    fn scoring(&self, width: usize, classes: usize) -> f64 {
        let row_cells = (width + classes.max(1)) as f64;
        let batches = |count: usize| {
            f64::min((count * max_batch_cells(width, classes)) as f64, self.chunk_rows as f64 * row_cells)
        };
        // Each thread may also hold a transformed copy of its batch.
        let parallel = batches(BATCHES_PER_THREAD * self.threads) + batches(self.threads);
        // A learning curve copies the scores of each step, and aligns their classes.
        let staged = batches(BATCHES_PER_THREAD) * (1.0 + 2.0 * classes.max(1) as f64 / row_cells);
        self.open_chunks(1) + 8.0 * parallel.max(staged) + self.panel_bytes(width)
    }

    fn unit_chunks(&self, plan: Plan) -> usize {
        self.dataset.chunks.len().div_ceil(plan.units.max(1) as usize)
    }

    fn rows_in(&self, chunks: usize) -> f64 {
        self.chunk_rows.saturating_mul(chunks as u64).min(self.dataset.rows) as f64
    }
}

/// Returns the fraction of the rows that a validation split trains on.
fn training_share(training: &TrainingSpec) -> f64 {
    training.splits().first().map_or(1.0, |split| split.training_share())
}

/// Like [`tally_entries`] for all `folds` of a model, each with `rows` test rows. Also returns the
/// entries that only the final summary needs.
fn assessment_entries(
    recipe: &Recipe,
    classes: usize,
    folds: f64,
    rows: f64,
    resolution: ScoreResolution,
) -> (f64, f64) {
    /// Typical upper bound on the buckets of the baseline's targets. Each takes as much as four entries.
    const TARGET_BUCKETS: f64 = 4096.0;
    if classes == 0 {
        return (folds * 4.0 * rows.min(TARGET_BUCKETS), 0.0);
    }
    let parts = if folds > 1.0 { folds } else { HOLDOUT_PARTS as f64 };
    let blocks = blocks_per_part(folds as usize) as f64;
    // Only blocks of time cut across the parts of a holdout.
    let tallies = if recipe.time.is_some() { parts * blocks } else { parts.max(folds * blocks) };
    // A tally has a second confusion matrix and one more histogram.
    let entries = |rows: f64| {
        tally_entries(classes, rows, resolution)
            + rows.min((classes * classes) as f64)
            + tally_entries(2, rows, resolution)
    };
    // The jackknife holds a merged tally at each level of its recursion.
    let merged = 4.0 * entries(rows * folds);
    (tallies * entries(rows * folds / tallies), merged)
}

/// Returns the number of confusion counts and score levels in a tally of `rows` rows.
fn tally_entries(classes: usize, rows: f64, resolution: ScoreResolution) -> f64 {
    let curves = match classes {
        2 => 1,
        3..=MAX_AUC_CLASSES => classes,
        _ => 0,
    };
    rows.min((classes * classes) as f64) + curves as f64 * rows.min(resolution.levels())
}
