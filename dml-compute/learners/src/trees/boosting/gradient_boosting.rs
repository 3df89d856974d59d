//! Gradient boosting, in which each tree corrects the errors of the previous ones (Friedman 2001, "Greedy
//! Function Approximation: A Gradient Boosting Machine") with a Newton step in each leaf (Chen and Guestrin
//! 2016, "XGBoost"). Trees grow leaf-wise on binned features, as in LightGBM (Ke et al. 2017).
//!
//! Classification minimizes the log loss, with one tree per class and iteration if there are more than two
//! classes. Regression minimizes the loss that `objective` names.
//!
//! By default, a round is one work unit that runs several iterations. With the `shards` hyperparameter, each
//! work unit has a shard of the rows, and a round collects histograms of the candidate nodes from all shards
//! (see [`crate::trees`]). Histograms are integers, so both modes produce the same trees.
//!
//! The job state holds the trees so far. The raw scores of the training rows are cached between rounds. On a
//! cache miss they are recomputed in the same order, so a resumed fit is bit-identical to an uninterrupted
//! one.

mod hyperparameters;
mod watched;

use std::{
    any::Any,
    sync::{Arc, Mutex, PoisonError},
};

use dml_core::{Digest, Params, Plan, Task};
use serde::{Deserialize, Serialize};

use super::{
    boost::{Booster, BoosterOutput, StopCallback},
    boosting_stats::BoostingStats,
    early_stopping::{best_iteration, keeps_best},
    objective::{BoostingObjective, GradientBounds, StatsLayout},
    row_sampling::RowSampler,
    score_update::recompute_scores,
};
pub use crate::compat::gradient_boosting::*;
use crate::{
    Algorithm, Encoding, Fit, FitMemory, FitSize, Learner, ParamError, Reduced, SearchDomain, Shape,
    WorkError,
    trees::{
        Bins, Tree, TreeEnsemble,
        binning::binned::BinnedTable,
        footprint::BoostingSize,
        histograms::stats::GradientStats,
        interrupt::Interrupt,
        sharding::{
            shard::{
                IterationStatus, RoundContext, ShardPartial, ShardReport, ShardSchedule, ShardState,
                ShardedIteration,
            },
            shortlist::Shortlist,
        },
    },
};
pub use hyperparameters::{check_dataset, requires_regression};
#[doc(hidden)]
pub use watched::run_watched;

const NAME: &str = "gradient_boosting";

/// The approximate number of values that one unsharded round processes, which takes about a second.
const ROUND_VALUES: u64 = 1 << 28;
/// The minimum and maximum number of unsharded rounds. The minimum gives progress updates. The maximum limits
/// overhead, because each round may have to read the table and recompute the raw scores.
const ROUNDS: (u64, u64) = (8, 20);

/// The learner for the `gradient_boosting` algorithm.
#[derive(Debug, Clone, Copy, Default)]
pub struct GradientBoosting;

/// The job state of a fit in progress.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct BoostingState {
    ensemble: TreeEnsemble,
    /// With early stopping, the loss on the validation rows before the first iteration and after each.
    losses: Vec<f64>,
    /// The derivative bounds for the next iteration.
    #[serde(rename = "reach")]
    bounds: Vec<GradientBounds>,
    /// The current iteration of a sharded fit, or `None` if the fit is not sharded.
    #[serde(with = "crate::trees::sharding::shard::stored")]
    iteration: Option<ShardedIteration>,
}

impl BoostingState {
    fn into_model(self, params: &Params) -> TreeEnsemble {
        match best_iteration(&self.losses) {
            Some(best) if keeps_best(params) => self.ensemble.truncated(best),
            Some(_) | None => self.ensemble,
        }
    }
}

/// The partial result that a work unit passes to the reduce step.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub enum BoostingPartial {
    /// The result of whole iterations, from an unsharded fit.
    Growth(BoostedTrees),
    /// A shard's report.
    Seen(ShardReport),
    /// A shard's report with the requested shortlists.
    Shortlisted(ShardReport, Vec<Shortlist>),
}

/// The result of a work unit that ran whole iterations.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct BoostedTrees {
    trees: Vec<Tree>,
    /// All validation losses, including those of earlier rounds.
    losses: Vec<f64>,
    #[serde(rename = "reach")]
    bounds: Vec<GradientBounds>,
    /// True if early stopping has triggered.
    stopped: bool,
}

impl Learner for GradientBoosting {
    type State = BoostingState;
    type Partial = BoostingPartial;
    type Model = TreeEnsemble;

    fn kind(&self) -> Algorithm {
        Algorithm {
            name: NAME,
            about: "Gradient-boosted trees: many small trees, each correcting the errors of the previous ones.",
            tasks: vec![Task::Regression, Task::Classification],
            params: hyperparameters::all(),
            default: true,
            parallel: true,
            deterministic: true,
            exportable: vec!["native", "json", "onnx"],
            encoding: Encoding::Codes,
        }
    }

    fn default_space(&self) -> Vec<(&'static str, SearchDomain)> {
        vec![
            ("learning_rate", SearchDomain::log_uniform(0.02, 0.3)),
            ("max_leaves", SearchDomain::log_uniform(4.0, 64.0)),
            ("min_samples_leaf", SearchDomain::log_uniform(2.0, 100.0)),
            ("l2_regularization", SearchDomain::log_uniform(0.01, 30.0)),
            ("subsample", SearchDomain::uniform(0.5, 1.0)),
            ("max_features", SearchDomain::uniform(0.3, 1.0)),
        ]
    }

    fn optional_params(&self) -> &'static [&'static str] {
        &hyperparameters::OPTIONAL
    }

    fn normalize_params(&self, task: Task, params: Params) -> Result<Params, ParamError> {
        hyperparameters::normalize(task, params)
    }

    fn supports_weights(&self) -> bool {
        true
    }

    fn plan(&self, params: &Params, shape: &Shape) -> Plan {
        if let Some(plan) = ShardSchedule::plan(params, shape, trees_per_iteration(shape)) {
            return plan;
        }
        let iterations = iterations(params);
        let trees = trees_per_iteration(shape) as u64;
        let values = shape.rows.saturating_mul(shape.columns as u64).max(1);
        let (min_rounds, max_rounds) = ROUNDS;
        let values = iterations.saturating_mul(values).saturating_mul(trees);
        let rounds = values.div_ceil(ROUND_VALUES).clamp(min_rounds, max_rounds);
        Plan::sequential(rounds.min(iterations) as u32)
    }

    fn memory(&self, params: &Params, size: &FitSize) -> FitMemory {
        BoostingSize::new(params, size).memory()
    }

    fn start(&self, fit: &Fit) -> Result<BoostingState, WorkError> {
        // A search combines values that were checked one at a time.
        hyperparameters::check_combination(Some(fit.classes as u64), fit.params)
            .map_err(|error| WorkError::Input(error.to_string()))?;
        let objective = BoostingObjective::new(fit)?;
        let ensemble = objective.initial_model(fit)?;
        let bounds = objective.initial_bounds(ensemble.base());
        let mut state = BoostingState { ensemble, losses: Vec::new(), bounds, iteration: None };
        if fit.plan.units > 1 {
            let bins = bins(fit)?;
            let mut iteration = ShardedIteration::default();
            // The first group has no rounds to spare.
            iteration.start_group(&round_context(fit, &bins, &objective, &state), 0);
            state.iteration = Some(iteration);
        }
        Ok(state)
    }

    fn unit(
        &self,
        fit: &Fit,
        round: u32,
        index: u32,
        state: &BoostingState,
    ) -> Result<BoostingPartial, WorkError> {
        let bins = bins(fit)?;
        let objective = BoostingObjective::new(fit)?;
        let ensemble = &state.ensemble;
        let matches_table = (ensemble.link(), ensemble.width(), ensemble.base().len())
            == (objective.link, fit.rows.width(), objective.outputs);
        if !matches_table || state.bounds.len() != objective.outputs {
            let why = "its trees were trained on a different table".into();
            return Err(WorkError::Corrupt { what: "the boosting state", why });
        }
        let Some(iteration) = &state.iteration else {
            let boosted = run_iterations(fit, round, state, &bins, &objective, &mut |_| Ok(false))?;
            return Ok(BoostingPartial::Growth(boosted));
        };
        let context = round_context(fit, &bins, &objective, state);
        match objective.layout() {
            StatsLayout::Residuals => run_shard_unit::<GradientStats<2>>(iteration, &context, index),
            StatsLayout::Packed => run_shard_unit::<GradientStats<3>>(iteration, &context, index),
            StatsLayout::Wide => run_shard_unit::<GradientStats<3, true>>(iteration, &context, index),
        }
    }

    fn fold(
        &self,
        fit: &Fit,
        round: u32,
        state: BoostingState,
        partials: Vec<BoostingPartial>,
    ) -> Result<Reduced<BoostingState, TreeEnsemble>, WorkError> {
        let mut shard_partials = Vec::new();
        let mut state = state;
        for partial in partials {
            match partial {
                BoostingPartial::Growth(boosted) if state.iteration.is_none() => {
                    let stopped = boosted.stopped;
                    state = append_trees(state, boosted)?;
                    if stopped || round + 1 >= fit.plan.rounds {
                        return Ok(Reduced::Done(state.into_model(fit.params)));
                    }
                }
                BoostingPartial::Seen(report) if state.iteration.is_some() => {
                    shard_partials.push((report, Vec::new()))
                }
                BoostingPartial::Shortlisted(report, lists) if state.iteration.is_some() => {
                    shard_partials.push((report, lists))
                }
                BoostingPartial::Growth(_) | BoostingPartial::Seen(_) | BoostingPartial::Shortlisted(..) => {
                    let why = "it mixes sharded and unsharded training".into();
                    return Err(WorkError::Corrupt { what: "a partial result", why });
                }
            }
        }
        match state.iteration.take() {
            None => Ok(Reduced::Next(state)),
            Some(iteration) => reduce_shards(fit, round, state, iteration, shard_partials),
        }
    }

    fn so_far(&self, fit: &Fit, state: BoostingState) -> Option<TreeEnsemble> {
        Some(state.into_model(fit.params))
    }

    fn is_gradual(&self) -> bool {
        true
    }
}

fn iterations(params: &Params) -> u64 {
    params.int("n_estimators").max(1) as u64
}

/// Returns the number of trees per iteration.
fn trees_per_iteration(shape: &Shape) -> usize {
    if shape.classes > 2 { shape.classes } else { 1 }
}

/// Returns the bins of every feature. All workers get the same bins, because they share the row sample.
fn bins(fit: &Fit) -> Result<Arc<Bins>, WorkError> {
    let max_bins = fit.params.int("max_bins").max(2) as usize;
    let key = bins_key(fit);
    if let Some(bins) = fit.rows.recall(key).and_then(|cached| cached.downcast().ok()) {
        return Ok(bins);
    }
    let rules = fit.params.rules();
    let mut bins = Bins::from_rows(fit.rows, max_bins, rules.refines_tail_bins)?;
    if rules.refines_sparse_bins {
        bins.refine_sparse(fit.rows, max_bins)?;
    }
    let bins = Arc::new(bins);
    fit.rows.keep(key, bins.width() * max_bins * size_of::<f64>(), bins.clone());
    Ok(bins)
}

/// Returns the cache key of the bins, which is valid for one set of rows.
fn bins_key(fit: &Fit) -> Digest {
    let rules = fit.params.rules();
    Digest::of_value(&(
        "bins",
        fit.params.int("max_bins"),
        rules.refines_tail_bins,
        rules.refines_sparse_bins,
    ))
}

/// Runs the whole iterations of one unsharded round. `is_stopped` gets the round's trees after each, and may end it.
fn run_iterations(
    fit: &Fit,
    round: u32,
    state: &BoostingState,
    bins: &Bins,
    objective: &BoostingObjective,
    is_stopped: StopCallback,
) -> Result<BoostedTrees, WorkError> {
    let table = BinnedTable::load(fit, bins)?;
    let key = scores_key(fit, &state.ensemble)?;
    let scores = match take_cached::<Vec<f64>>(fit, key) {
        Some(scores) if scores.len() == table.rows() * objective.outputs => scores,
        _ => recompute_scores(&state.ensemble, bins, &table, fit.rows, 0..fit.rows.chunks())?,
    };
    // The initial bounds hold only for a constant raw score.
    let starts_from_trend = state.ensemble.trend().is_some() && state.ensemble.trees().is_empty();
    let bounds =
        if starts_from_trend { objective.bounds_at(&table.y, &scores) } else { state.bounds.clone() };
    let losses = state.losses.clone();
    let mut booster = Booster::new(fit, bins, &table, objective, bounds, scores, losses)?;
    // A round has whole periods, so that no sample outlives it.
    let period = objective.sampling.map_or(1, |plan| plan.period);
    let [first, end] = [round, round + 1].map(|round| {
        let share = u64::from(round) * iterations(fit.params) / u64::from(fit.plan.rounds.max(1));
        share.next_multiple_of(period).min(iterations(fit.params))
    });
    match RowSampler::new(fit, bins, objective, &state.ensemble)? {
        Some(mut sampler) => {
            sampler.add_trees(state.ensemble.trees(), bins, objective, &Interrupt::new(fit.rows))?;
            booster.run_sampled(sampler, first..end, is_stopped)?
        }
        None => booster.run(first..end, is_stopped)?,
    };
    let stopped = booster.is_done();
    let BoosterOutput { trees, losses, raw_scores: scores, bounds } = booster.finish();
    // The scores left the cache above and return only now, so a cancelled round leaves none behind.
    if !stopped && round + 1 < fit.plan.rounds {
        let bytes = size_of_val(&scores[..]);
        fit.rows.keep(extend_key(fit, key, &trees)?, bytes, Arc::new(Mutex::new(Some(scores))));
    }
    Ok(BoostedTrees { trees, losses, bounds, stopped })
}

/// Returns the state after an unsharded round.
fn append_trees(state: BoostingState, boosted: BoostedTrees) -> Result<BoostingState, WorkError> {
    let BoostedTrees { trees, losses, bounds, .. } = boosted;
    Ok(BoostingState { ensemble: state.ensemble.with_trees(trees)?, losses, bounds, iteration: None })
}

/// Returns the cache key of the raw scores, which depend only on the ensemble and the binned rows.
fn scores_key(fit: &Fit, ensemble: &TreeEnsemble) -> Result<Digest, WorkError> {
    let without_trees = Digest::of_value(&("scores", bins_key(fit), ensemble.base(), ensemble.trend()));
    extend_key(fit, without_trees, ensemble.trees())
}

/// Returns the cache key of the raw scores under `key` plus `trees`. Hashing one tree at a time avoids
/// serializing the whole ensemble.
fn extend_key(fit: &Fit, key: Digest, trees: &[Tree]) -> Result<Digest, WorkError> {
    trees.iter().try_fold(key, |key, tree| {
        fit.check_interrupt()?;
        Ok(Digest::of(&postcard::to_extend(tree, key.as_bytes().to_vec()).expect("a tree is plain data")))
    })
}

fn round_context<'a>(
    fit: &'a Fit,
    bins: &'a Bins,
    objective: &'a BoostingObjective,
    state: &'a BoostingState,
) -> RoundContext<'a> {
    let interrupt = Interrupt::new(fit.rows);
    RoundContext { fit, bins, objective, ensemble: &state.ensemble, bounds: &state.bounds, interrupt }
}

/// Runs one shard's work unit.
fn run_shard_unit<S: BoostingStats>(
    iteration: &ShardedIteration,
    context: &RoundContext,
    index: u32,
) -> Result<BoostingPartial, WorkError> {
    let fit = context.fit;
    let chunks = fit.plan.unit_range(index, fit.rows.chunks());
    let table = BinnedTable::load_chunks(fit, context.bins, bins_key(fit), chunks.clone())?;
    // The key omits the round, because a shard's state from any round can be brought up to date.
    let key = Digest::of_value(&("shard", fit.params, fit.seed, fit.plan, index));
    let ((report, shortlists), shard) =
        iteration.run_shard(context, &table, chunks, take_cached::<ShardState<S>>(fit, key))?;
    let bytes = shard.bytes();
    fit.rows.keep(key, bytes, Arc::new(Mutex::new(Some(shard))));
    Ok(if shortlists.is_empty() {
        BoostingPartial::Seen(report)
    } else {
        BoostingPartial::Shortlisted(report, shortlists)
    })
}

/// Removes a value from the cache and returns it. At most one caller gets it, so that caller can modify it.
fn take_cached<T: Any + Send>(fit: &Fit, key: Digest) -> Option<T> {
    let cached = fit.rows.recall(key)?;
    fit.rows.forget(key);
    let cached = cached.downcast::<Mutex<Option<T>>>().ok()?;
    cached.lock().unwrap_or_else(PoisonError::into_inner).take()
}

/// Runs the reduce step of a sharded round, and starts the next iteration if the trees are finished.
fn reduce_shards(
    fit: &Fit,
    round: u32,
    mut state: BoostingState,
    mut iteration: ShardedIteration,
    partials: Vec<ShardPartial>,
) -> Result<Reduced<BoostingState, TreeEnsemble>, WorkError> {
    let bins = bins(fit)?;
    let objective = BoostingObjective::new(fit)?;
    let mut losses = std::mem::take(&mut state.losses);
    let context = round_context(fit, &bins, &objective, &state);
    let reduce = match objective.layout() {
        StatsLayout::Residuals => ShardedIteration::reduce::<GradientStats<2>>,
        StatsLayout::Packed => ShardedIteration::reduce::<GradientStats<3>>,
        StatsLayout::Wide => ShardedIteration::reduce::<GradientStats<3, true>>,
    };
    let status = reduce(&mut iteration, &context, round, &mut losses, partials)?;
    state.losses = losses;
    match status {
        IterationStatus::Stopped => return Ok(Reduced::Done(state.into_model(fit.params))),
        IterationStatus::Growing => {}
        IterationStatus::Rescaled(bounds) => state.bounds = bounds,
        IterationStatus::Grown(trees, bounds) => {
            state.ensemble = state.ensemble.with_trees(trees)?;
            state.bounds = bounds;
            let context = round_context(fit, &bins, &objective, &state);
            if context.schedule().reserved_rounds(state.ensemble.trees().len()) == 0 {
                return Ok(Reduced::Done(state.into_model(fit.params)));
            }
            iteration.start_group(&context, fit.plan.rounds.saturating_sub(round + 1));
        }
    }
    state.iteration = Some(iteration);
    Ok(Reduced::Next(state))
}

#[cfg(test)]
mod option_tests;
#[cfg(test)]
mod rare_tests;
#[cfg(test)]
mod sampling_tests;
#[cfg(test)]
mod shard_tests;
#[cfg(test)]
mod tests;
