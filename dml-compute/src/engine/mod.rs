//! What the units and folds of every job compute. An [`Engine`] knows the kinds of models; the tables, models and
//! profiles that a job names come through [`Inputs`]. A unit and a fold are functions: the same job, round, index, state
//! and inputs give the same bytes wherever and whenever they run.
//!
//! | work | partial | result |
//! |---|---|---|
//! | prepare | a [`Profile`] | the merged profile |
//! | fit | the kind's own | a [`Model`] in its native format |
//! | evaluate | a tally of each model's test rows | an [`Evaluation`] as JSON |
//! | search | trials of a study, as a [`History`] | all trials |
//! | predict | the predictions for some chunks, as a chunk | the partials in order |

use std::time::Duration;

use dml_core::{Bag, Dataset, Digest, JobSpec, Params, Plan, Split, Value, Work, job::Problem};
use rayon::prelude::*;

mod cache;
mod evaluate;
mod held_out;
mod inputs;
mod memory;
mod permutation;
mod problem;
mod rounds;
mod row_split;
mod rows;
mod study;
#[cfg(test)]
mod tests;

use crate::{
    error::WorkError,
    learner::{Fit, Reduced, Scores, Shape},
    model::{self, Model, PredictError},
    prepare::Profile,
    registry::{AlgorithmError, AnyLearner, Registry},
    search::History,
    table,
};
use cache::{Cache, CacheBudget};
pub use evaluate::Evaluation;
use evaluate::Evaluator;
pub use held_out::{EnsembleEvaluation, HeldOut};
pub use inputs::{Inputs, MemoryInputs};
pub use problem::{
    MIN_ROWS, ProblemError, check_problem, max_folds, shape, suggested_task, with_group_column,
};
pub use rounds::FitSession;
use row_split::RowSplitter;
use rows::{Preprocessing, TrainingRows, read_chunk};
use study::StudyRunner;

/// How a fold ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoundOutcome {
    /// The state that the next round begins with, or the job's result.
    pub state: Vec<u8>,
    /// Whether it is the result: the job is finished, also when rounds are left.
    pub finished: bool,
}

/// Encoded rows of running fits are kept in this part of the machine's memory, within bounds: several workers and other
/// programs want theirs.
const CACHE_PART: u64 = 32;
const CACHE_BYTES: (usize, usize) = (64 << 20, 512 << 20);
/// The same with what learners work with from round to round, as long as they do.
const WORKING_PART: u64 = 8;
/// Rounds follow each other that fast.
const ROUND: Duration = Duration::from_secs(120);

/// About how many cells a unit reads that only looks at each: a second of work, or less.
const CELLS_PER_UNIT: u64 = 1 << 22;

/// About how many cells a unit reads that predicts.
const CELLS_PER_PREDICTION: u64 = 1 << 20;

/// Computes units and folds. It may be used by many threads at once.
pub struct Engine {
    registry: Registry,
    cache: Cache,
}

impl Engine {
    /// An engine for these kinds. It keeps encoded rows of running fits in a 32nd of the machine's memory, in at most
    /// 512 MiB, and in an eighth what trees work with from round to round: see [`Engine::with_cache_bytes`].
    pub fn new(registry: Registry) -> Self {
        let (least, most) = CACHE_BYTES;
        let part = |part| memory::total_bytes().map_or(least, |bytes| (bytes / part) as usize).max(least);
        let budget = CacheBudget {
            total_bytes: part(WORKING_PART),
            idle_bytes: part(CACHE_PART).min(most),
            active_window: ROUND,
        };
        Self { registry, cache: Cache::new(budget) }
    }

    /// Keeps all that in so much memory; with 0 rows are read anew each round.
    pub fn with_cache_bytes(self, bytes: usize) -> Self {
        Self {
            cache: Cache::new(CacheBudget { total_bytes: bytes, idle_bytes: bytes, active_window: ROUND }),
            ..self
        }
    }

    /// Gives back the memory that only fits which are under way would want. To be called when there is nothing to do.
    pub fn trim_cache(&self) {
        self.cache.trim();
    }

    /// The kinds that it knows.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// How the preparation of a dataset is cut.
    pub fn plan_prepare(&self, dataset: &Dataset) -> Plan {
        over_cells(dataset, CELLS_PER_UNIT)
    }

    /// How a fit is cut. The parameters are complete: see [`Registry::check`].
    pub fn plan_fit(&self, kind: &str, params: &Params, shape: &Shape) -> Result<Plan, AlgorithmError> {
        Ok(self.registry.get(kind)?.plan(params, shape))
    }

    /// How a fit is cut that may be given up early: in rounds of about as much learning each. Over `shards` of the rows a
    /// round is but a step of an iteration, so there are none.
    pub fn plan_incremental(
        &self,
        kind: &str,
        params: &Params,
        shape: &Shape,
    ) -> Result<Plan, AlgorithmError> {
        let mut params = params.clone();
        if let Some(shards) = params.0.get_mut("shards") {
            *shards = Value::Int(1);
        }
        self.plan_fit(kind, &params, shape)
    }

    /// How an evaluation on a dataset is cut.
    pub fn plan_evaluate(&self, dataset: &Dataset) -> Plan {
        over_cells(dataset, CELLS_PER_PREDICTION)
    }

    /// How the prediction of a dataset is cut.
    pub fn plan_predict(&self, dataset: &Dataset) -> Plan {
        Plan { fold: false, ..over_cells(dataset, CELLS_PER_PREDICTION) }
    }

    /// One unit of a round. The state is that of the round before; none in the first.
    pub fn unit(
        &self,
        job: &JobSpec,
        round: u32,
        index: u32,
        state: Option<&[u8]>,
        inputs: &dyn Inputs,
    ) -> Result<Vec<u8>, WorkError> {
        let dataset = inputs.dataset(job.work.dataset())?;
        let chunks = job.plan.share(index, dataset.chunks.len());
        match &job.work {
            Work::Prepare { problem, split, seed } => {
                let nothing = Profile::new(&dataset, problem, split, *seed)?;
                let parts = chunks.into_par_iter().with_max_len(1).map(|chunk| {
                    let mut part = nothing.clone();
                    let batch = read_chunk(&dataset, chunk, inputs)?;
                    let parting = RowSplitter::new(&dataset, problem, chunk, &batch)?;
                    part.add(&batch, dataset.first_row(chunk), |row| parting.is_test(split, row))?;
                    Ok(part)
                });
                let parts: Vec<Result<Profile, WorkError>> = parts.collect();
                let mut profile = nothing;
                for part in parts {
                    profile.merge(part?)?;
                }
                Ok(profile.to_bytes())
            }
            Work::Fit { .. } => self.with_fit(job, inputs, |learner, fit, _| {
                learner.unit(fit, round, index, &learner.state(fit, state)?)
            }),
            Work::Evaluate { problem, models } => {
                Evaluator::new(&self.registry, &dataset, problem, models, inputs)?.unit(chunks)
            }
            Work::Search { study, prepared } => {
                let search = StudyRunner { engine: self, study, prepared, dataset: &dataset, inputs };
                Ok(search.unit(&job.plan, round, index, &so_far(state)?)?.to_bytes())
            }
            Work::Predict { model, .. } => {
                let model = Model::from_bytes(&inputs.blob(*model)?)?;
                let predictor = model.predictor(&self.registry)?;
                let parts = chunks.map(|chunk| {
                    let scores = predictor.scores(&read_chunk(&dataset, chunk, inputs)?);
                    scores.map_err(|error| in_table(error, dataset.first_row(chunk)))
                });
                let parts = parts.collect::<Result<Vec<Scores>, WorkError>>()?;
                Ok(table::encode(&model.output(&model::concat_scores(
                    model.task,
                    model.classes.len(),
                    parts,
                ))))
            }
        }
    }

    /// What stands in for a unit that kills whoever works on it, where the job [can do without](Work::can_give_up).
    pub fn abandon_unit(
        job: &JobSpec,
        round: u32,
        index: u32,
        state: Option<&[u8]>,
    ) -> Result<Vec<u8>, WorkError> {
        let Work::Search { study, .. } = &job.work else {
            return Err(WorkError::Corrupt { what: "a job", why: "it cannot do without a unit".into() });
        };
        Ok(study::abandon_unit(study, &job.plan, round, index, &so_far(state)?).to_bytes())
    }

    /// The end of a round: the partials of all its units, in index order. After the last round it is always finished.
    pub fn reduce(
        &self,
        job: &JobSpec,
        round: u32,
        state: Option<&[u8]>,
        partials: &[impl AsRef<[u8]>],
        inputs: &dyn Inputs,
    ) -> Result<RoundOutcome, WorkError> {
        let partials = &partials.iter().map(AsRef::as_ref).collect::<Vec<&[u8]>>()[..];
        check_count(job, partials)?;
        let done = |state| RoundOutcome { state, finished: true };
        match &job.work {
            Work::Prepare { .. } => {
                let mut parts = partials.iter().map(|bytes| Profile::from_bytes(bytes));
                let nothing =
                    || WorkError::Corrupt { what: "a round of units", why: "it has no parts".into() };
                let mut profile = parts.next().ok_or_else(nothing)??;
                for part in parts {
                    profile.merge(part?)?;
                }
                profile.check()?;
                Ok(done(profile.to_bytes()))
            }
            Work::Fit { .. } => self.with_fit(job, inputs, |learner, fit, prepared| {
                let state = learner.state(fit, state)?;
                Ok(match rounds::reduce_fit(learner, fit, prepared, round, state, partials)? {
                    Reduced::Done(model) => done(model),
                    Reduced::Next(state) => {
                        RoundOutcome { state: learner.state_bytes(&state)?, finished: false }
                    }
                })
            }),
            Work::Evaluate { problem, models } => {
                let dataset = inputs.dataset(problem.dataset)?;
                Evaluator::new(&self.registry, &dataset, problem, models, inputs)?.reduce(partials).map(done)
            }
            Work::Search { study, .. } => study::reduce(study, &job.plan, round, so_far(state)?, partials),
            Work::Predict { .. } => {
                Err(WorkError::Corrupt { what: "a plan", why: "predictions are not folded".into() })
            }
        }
    }

    /// The whole job on one machine: what every cluster's result is equal to, bit for bit. Predictions are the units'
    /// chunks one after the other.
    pub fn run(&self, job: &JobSpec, inputs: &dyn Inputs) -> Result<Vec<u8>, WorkError> {
        let mut state: Option<Vec<u8>> = None;
        for round in 0..job.plan.rounds {
            let (units, unit) =
                (0..job.plan.units, |index| self.unit(job, round, index, state.as_deref(), inputs));
            let partials: Vec<Vec<u8>> = match job.work {
                // Side by side, as in the slots of a worker: one has too few chunks to keep all threads busy.
                Work::Prepare { .. } => {
                    let made: Vec<_> = units.into_par_iter().with_max_len(1).map(unit).collect();
                    made.into_iter().collect::<Result<_, _>>()?
                }
                Work::Fit { .. } | Work::Evaluate { .. } | Work::Search { .. } | Work::Predict { .. } => {
                    units.map(unit).collect::<Result<_, _>>()?
                }
            };
            if !job.plan.fold {
                return Ok(partials.concat());
            }
            let outcome = self.reduce(job, round, state.as_deref(), &partials, inputs)?;
            if outcome.finished {
                return Ok(outcome.state);
            }
            state = Some(outcome.state);
        }
        Err(WorkError::Corrupt { what: "a plan", why: "it has no rounds".into() })
    }

    /// Runs a part of a fit with all that it needs.
    fn with_fit<T>(
        &self,
        job: &JobSpec,
        inputs: &dyn Inputs,
        part: impl FnOnce(&dyn AnyLearner, &Fit, &Preprocessing) -> Result<T, WorkError>,
    ) -> Result<T, WorkError> {
        let Work::Fit { problem, split, prepared, kind, params, seed, bag } = &job.work else {
            return Err(WorkError::Corrupt { what: "a job", why: "it is no fit".into() });
        };
        let learner = self.registry.get(kind).map_err(unknown)?;
        let encoding = learner.kind().encoding;
        let name = name_of(problem, split, prepared, word(encoding), *bag);
        let prepared =
            self.cache.get_or_prepare(name, || Preprocessing::new(&inputs.blob(*prepared)?, encoding))?;
        let rows = TrainingRows {
            dataset: inputs.dataset(problem.dataset)?,
            problem,
            split: *split,
            bag: *bag,
            prepared: prepared.clone(),
            name,
            inputs,
            cache: &self.cache,
        };
        let classes = prepared.classes.len();
        let fit = Fit { task: problem.task, classes, params, seed: *seed, plan: job.plan, rows: &rows };
        part(learner, &fit, &prepared)
    }
}

fn check_count(job: &JobSpec, partials: &[&[u8]]) -> Result<(), WorkError> {
    if partials.len() == job.plan.units as usize {
        return Ok(());
    }
    let why = format!("it has {} parts instead of {}", partials.len(), job.plan.units);
    Err(WorkError::Corrupt { what: "a round of units", why })
}

/// The trials of the rounds before.
fn so_far(state: Option<&[u8]>) -> Result<History, WorkError> {
    state.map_or_else(|| Ok(History::default()), History::from_bytes)
}

/// A worker may lack a kind that another has: the job is not to blame.
fn unknown(error: AlgorithmError) -> WorkError {
    WorkError::Unavailable(error.to_string())
}

/// What the encoded rows of a fit are a function of.
fn name_of(problem: &Problem, split: &Split, prepared: &Digest, encoding: &str, bag: Option<Bag>) -> Digest {
    Digest::of_value(&(problem, split, prepared, encoding, bag))
}

fn word(encoding: crate::Encoding) -> &'static str {
    match encoding {
        crate::Encoding::Dense => "dense",
        crate::Encoding::Counts => "counts",
        crate::Encoding::Codes => "codes",
    }
}

fn finish_model(fit: &Fit, learner: &dyn AnyLearner, prepared: &Preprocessing, learned: Vec<u8>) -> Model {
    let profile = &prepared.profile;
    Model {
        task: fit.task,
        target: profile.target.clone(),
        classes: prepared.classes.clone(),
        kind: learner.kind().name.into(),
        params: fit.params.clone(),
        seed: fit.seed,
        rows: profile.rows(),
        features: profile.features.iter().map(|feature| (feature.name.clone(), feature.r#type)).collect(),
        pipeline: prepared.pipeline.clone(),
        learner: learned,
    }
}

fn over_cells(dataset: &Dataset, cells: u64) -> Plan {
    let rows = cells / (dataset.columns.len() as u64).max(1);
    Plan::over_chunks(1, dataset.rows, dataset.chunks.len(), rows)
}

/// Rows are counted from the first of the chunk, `first` rows into the table.
fn in_table(error: PredictError, first: u64) -> WorkError {
    match error {
        PredictError::Table(error) if first > 0 && error.row().is_some() => {
            WorkError::Input(format!("after the first {first} rows of the table: {error}"))
        }
        PredictError::Table(error) => WorkError::Input(error.to_string()),
        PredictError::Model(error) => error,
    }
}

// Names from release 0.1.0, kept for compatibility.

#[doc(hidden)]
#[allow(deprecated)]
pub use held_out::Judged;

#[doc(hidden)]
#[deprecated(note = "renamed to `RoundOutcome`")]
pub type Outcome = RoundOutcome;

#[doc(hidden)]
#[allow(deprecated)]
pub use problem::in_groups;

#[doc(hidden)]
#[allow(deprecated)]
pub use problem::parts;

#[doc(hidden)]
#[allow(deprecated)]
pub use rounds::Rounds;

impl Engine {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `trim_cache`")]
    pub fn rest(&self) {
        self.trim_cache()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `plan_incremental`")]
    pub fn plan_gradual(&self, kind: &str, params: &Params, shape: &Shape) -> Result<Plan, AlgorithmError> {
        self.plan_incremental(kind, params, shape)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `reduce`")]
    pub fn fold(
        &self,
        job: &JobSpec,
        round: u32,
        state: Option<&[u8]>,
        partials: &[impl AsRef<[u8]>],
        inputs: &dyn Inputs,
    ) -> Result<RoundOutcome, WorkError> {
        self.reduce(job, round, state, partials, inputs)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `abandon_unit`")]
    pub fn give_up(
        job: &JobSpec,
        round: u32,
        index: u32,
        state: Option<&[u8]>,
    ) -> Result<Vec<u8>, WorkError> {
        Self::abandon_unit(job, round, index, state)
    }
}
