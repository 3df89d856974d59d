//! Gradient boosting: each tree corrects those before it (Friedman 2001, "Greedy Function Approximation: A Gradient
//! Boosting Machine"), by a Newton step in each leaf (Chen and Guestrin 2016, "XGBoost"). Leaf-wise growth over binned
//! features, as in LightGBM (Ke et al. 2017).
//!
//! Losses: squared error; log-loss of two classes; log-loss of several, with a tree a class in each iteration.
//!
//! A round is several iterations by one unit; or, if the parameters say so, each unit has a shard of the rows, and a round
//! asks all of them for sums by bin of the nodes that may come to be split ([`super::trees`]). Sums are of
//! integers, so both ways give the same trees. The state is the trees so far. What they sum up to for each training row
//! is kept in memory from round to round; where it is not there, it is added up again, in the same order, so that a
//! resumed fit equals one that never stopped.

use std::{
    any::Any,
    sync::{Arc, Mutex, PoisonError},
};

use dml_core::{Digest, Params, Plan, Task};
use serde::{Deserialize, Serialize};

use super::trees::{
    Bins, Tree, TreeEnsemble,
    binned::BinnedTable,
    binned_tree::training_scores,
    boost::{Booster, BoosterOutput},
    distributed::max_requested_nodes,
    objective::{BoostingObjective, BoostingStats, GradientBounds},
    shard::{IterationStatus, RoundContext, ShardPartial, ShardReport, ShardState, ShardedIteration},
    shortlist::Shortlist,
    stats::GradientStats,
};
use crate::{
    algorithm::{Algorithm, Domain, Encoding, Param},
    error::WorkError,
    learner::{Fit, Learner, Reduced, Shape},
};

/// About how many values the iterations of a round look at: a second of work.
const ROUND_VALUES: u64 = 1 << 28;
/// At least so many rounds, for progress; at most so many, for each begins by reading the table and adding up the trees.
const ROUNDS: (u64, u64) = (8, 20);

/// With more classes or leaves than these, what shards would send outweighs what they save.
const MOST_SHARDED: (usize, i64) = (16, 1024);
/// With more bins than these, whose sums a round may ask for, a shard's answer would not go into one message.
const MOST_WANTED: usize = 1 << 23;

/// The learner of the kind `gradient_boosting`.
#[derive(Debug, Clone, Copy, Default)]
pub struct GradientBoosting;

/// A fit on its way.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct BoostingState {
    ensemble: TreeEnsemble,
    /// With early stopping, the loss on the validation rows before the first iteration and after each.
    losses: Vec<f64>,
    /// How far derivatives reach in the iteration to come.
    reach: Vec<GradientBounds>,
    /// Over shards: the iteration on its way.
    iteration: Option<ShardedIteration>,
}

/// What a unit of a round hands to the fold.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub enum BoostingPartial {
    /// Whole iterations.
    Growth(BoostedTrees),
    /// What a shard of the rows has seen.
    Seen(ShardReport),
    /// The same where shortlists were wanted.
    Shortlisted(ShardReport, Vec<Shortlist>),
}

/// What whole iterations add.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct BoostedTrees {
    trees: Vec<Tree>,
    /// All losses.
    losses: Vec<f64>,
    reach: Vec<GradientBounds>,
    /// Whether the loss no longer falls.
    stopped: bool,
}

impl Learner for GradientBoosting {
    type State = BoostingState;
    type Partial = BoostingPartial;
    type Model = TreeEnsemble;

    fn kind(&self) -> Algorithm {
        let float = |name, about, default, min, max| Param {
            name,
            about,
            domain: Domain::Float { default, min, max },
        };
        let int =
            |name, about, default, min, max| Param { name, about, domain: Domain::Int { default, min, max } };
        let params = vec![
            int(
                "n_estimators",
                "How many iterations, each of one tree (several classes: a tree a class).",
                100,
                1,
                10_000,
            ),
            float("learning_rate", "How much of its correction each tree applies.", 0.1, 1e-4, 1.0),
            int("max_leaves", "How many leaves a tree has at most.", 31, 2, 65_536),
            int("max_depth", "How many questions lead to a leaf at most; 0 for no limit.", 0, 0, 1000),
            int(
                "min_samples_leaf",
                "How many rows each leaf has at least; never more than a sixteenth of the table.",
                20,
                1,
                1_000_000_000,
            ),
            float("l2_regularization", "Draws the leaves towards 0.", 1.0, 0.0, 1e9),
            int("max_bins", "Into how many bins a feature is cut at most.", 255, 2, 255),
            float("subsample", "The share of rows that each iteration learns from.", 1.0, 0.01, 1.0),
            float("max_features", "The share of features that each question looks at.", 1.0, 0.01, 1.0),
            Param::class_weight(),
            Param {
                name: "early_stopping",
                about: "Whether to stop when the loss on rows that are held back no longer falls.",
                domain: Domain::Bool { default: false },
            },
            float("validation_fraction", "The share of rows held back for early stopping.", 0.1, 0.001, 0.9),
            int(
                "n_iter_no_change",
                "Early stopping: after so many iterations without a lower loss.",
                10,
                1,
                10_000,
            ),
            float(
                "tol",
                "Early stopping: by how much the loss must fall to count; a part of the first loss, if that is below 1.",
                1e-7,
                0.0,
                1e9,
            ),
            int(
                "shards",
                "Over how many shards of the rows the fit is spread, for as many workers; the trees are the same. \
                 Workers exchange sums several times a tree, through a db node: it pays on large tables. Not with more than \
                 16 classes or 1024 leaves, or with thousands of columns: there one worker fits the model.",
                1,
                1,
                1024,
            ),
        ];
        Algorithm {
            name: "gradient_boosting",
            about: "Many small trees, each correcting those before it.",
            tasks: vec![Task::Regression, Task::Classification],
            params,
            default: true,
            parallel: true,
            deterministic: true,
            exportable: vec!["native", "json", "onnx"],
            encoding: Encoding::Codes,
        }
    }

    fn plan(&self, params: &Params, shape: &Shape) -> Plan {
        let iterations = iterations(params);
        let trees = trees(shape) as u64;
        let values = shape.rows.saturating_mul(shape.columns as u64).max(1);
        let shards = if can_be_sharded(params, shape) { params.int("shards").max(1) as u64 } else { 1 };
        let units = shards.min(shape.chunks as u64).max(1) as u32;
        if units > 1 {
            // Each round but the first of an iteration brings at least one of the splits. Shortlists may take more, and are
            // asked for when the iterations before have left enough.
            let rounds = iterations.saturating_mul(params.int("max_leaves") as u64);
            return Plan { rounds: rounds.min(u64::from(u32::MAX)) as u32, units, fold: true };
        }
        let (least, most) = ROUNDS;
        let values = iterations.saturating_mul(values).saturating_mul(trees);
        let rounds = values.div_ceil(ROUND_VALUES).clamp(least, most);
        Plan::sequential(rounds.min(iterations) as u32)
    }

    fn start(&self, fit: &Fit) -> Result<BoostingState, WorkError> {
        let objective = BoostingObjective::new(fit)?;
        let ensemble = TreeEnsemble::new(objective.link, fit.rows.width(), objective.base_scores());
        let reach = objective.initial_bounds();
        let mut state = BoostingState { ensemble, losses: Vec::new(), reach, iteration: None };
        if fit.plan.units > 1 {
            let bins = bins(fit)?;
            state.iteration =
                Some(ShardedIteration::next(&common(fit, &bins, &objective, &state), Vec::new(), 0));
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
        let (bins, objective) = (bins(fit)?, BoostingObjective::new(fit)?);
        let ensemble = &state.ensemble;
        let fits = (ensemble.link(), ensemble.width(), ensemble.base().len())
            == (objective.link, fit.rows.width(), objective.outputs);
        if !fits || state.reach.len() != objective.outputs {
            let why = "its trees are for another table".into();
            return Err(WorkError::Corrupt { what: "the state of the boosting", why });
        }
        match (&state.iteration, fit.task) {
            (None, _) => grow(fit, round, state, &bins, &objective).map(BoostingPartial::Growth),
            (Some(iteration), Task::Regression) => {
                let common = common(fit, &bins, &objective, state);
                look::<GradientStats<2>>(iteration, &common, index)
            }
            (Some(iteration), Task::Classification) => {
                let common = common(fit, &bins, &objective, state);
                look::<GradientStats<3>>(iteration, &common, index)
            }
        }
    }

    fn fold(
        &self,
        fit: &Fit,
        round: u32,
        state: BoostingState,
        parts: Vec<BoostingPartial>,
    ) -> Result<Reduced<BoostingState, TreeEnsemble>, WorkError> {
        let mut told = Vec::new();
        let mut state = state;
        for part in parts {
            match part {
                BoostingPartial::Growth(growth) if state.iteration.is_none() => {
                    let stopped = growth.stopped;
                    state = grown(state, growth)?;
                    if stopped || round + 1 >= fit.plan.rounds {
                        return Ok(Reduced::Done(state.ensemble));
                    }
                }
                BoostingPartial::Seen(seen) if state.iteration.is_some() => told.push((seen, Vec::new())),
                BoostingPartial::Shortlisted(seen, lists) if state.iteration.is_some() => {
                    told.push((seen, lists))
                }
                BoostingPartial::Growth(_) | BoostingPartial::Seen(_) | BoostingPartial::Shortlisted(..) => {
                    let why = "it is of another way to fit".into();
                    return Err(WorkError::Corrupt { what: "a part of a fit", why });
                }
            }
        }
        match state.iteration.take() {
            None => Ok(Reduced::Next(state)),
            Some(iteration) => close(fit, round, state, iteration, told),
        }
    }

    fn so_far(&self, _: &Fit, state: BoostingState) -> Option<TreeEnsemble> {
        Some(state.ensemble)
    }

    fn is_gradual(&self) -> bool {
        true
    }
}

fn iterations(params: &Params) -> u64 {
    params.int("n_estimators").max(1) as u64
}

/// How many trees an iteration has.
fn trees(shape: &Shape) -> usize {
    if shape.classes > 2 { shape.classes } else { 1 }
}

fn can_be_sharded(params: &Params, shape: &Shape) -> bool {
    let (classes, leaves) = MOST_SHARDED;
    let max_leaves = params.int("max_leaves");
    let bins = shape.columns.saturating_mul(params.int("max_bins").max(2) as usize);
    let wanted =
        max_requested_nodes(max_leaves.max(2) as usize).saturating_mul(trees(shape)).saturating_mul(bins);
    shape.classes <= classes && max_leaves <= leaves && wanted <= MOST_WANTED
}

/// Where features are cut: the same for every worker, as it follows from the sample that they share.
fn bins(fit: &Fit) -> Result<Arc<Bins>, WorkError> {
    let (max_bins, name) = (fit.params.int("max_bins").max(2) as usize, cuts(fit));
    if let Some(bins) = fit.rows.recall(name).and_then(|kept| kept.downcast().ok()) {
        return Ok(bins);
    }
    let bins = Arc::new(Bins::from_rows(fit.rows, max_bins)?);
    fit.rows.keep(name, bins.width() * max_bins * size_of::<f64>(), bins.clone());
    Ok(bins)
}

/// What the bins are kept under, of the same rows.
fn cuts(fit: &Fit) -> Digest {
    Digest::of_value(&("bins", fit.params.int("max_bins")))
}

/// Whole iterations, by one unit.
fn grow(
    fit: &Fit,
    round: u32,
    state: &BoostingState,
    bins: &Bins,
    objective: &BoostingObjective,
) -> Result<BoostedTrees, WorkError> {
    let table = BinnedTable::load(fit, bins)?;
    let sums = take_sums(fit, state)
        .filter(|sums| sums.len() == table.rows() * objective.outputs)
        .unwrap_or_else(|| training_scores(&state.ensemble, bins, &table));
    let (reach, losses) = (state.reach.clone(), state.losses.clone());
    let mut booster = Booster::new(fit, bins, &table, objective, reach, sums, losses);
    let at = |round: u32| u64::from(round) * iterations(fit.params) / u64::from(fit.plan.rounds.max(1));
    for iteration in at(round)..at(round + 1) {
        if booster.is_done() {
            break;
        }
        booster.iterate(iteration);
    }
    let stopped = booster.is_done();
    let BoosterOutput { trees, losses, raw_scores: sums, bounds: reach } = booster.finish();
    let growth = BoostedTrees { trees, losses, reach, stopped };
    if !stopped && round + 1 < fit.plan.rounds {
        keep_sums(fit, &grown(state.clone(), growth.clone())?, sums);
    }
    Ok(growth)
}

/// The state after a round of whole iterations.
fn grown(state: BoostingState, growth: BoostedTrees) -> Result<BoostingState, WorkError> {
    let BoostedTrees { trees, losses, reach, .. } = growth;
    Ok(BoostingState { ensemble: state.ensemble.with_trees(trees)?, losses, reach, iteration: None })
}

/// What the sums of a state are kept under. They follow from the state and the rows.
fn name_of(fit: &Fit, state: &BoostingState) -> Digest {
    Digest::of_value(&("sums", fit.params.int("max_bins"), state))
}

/// The sums of this state if they are here. They are taken out, as the next state has others.
fn take_sums(fit: &Fit, state: &BoostingState) -> Option<Vec<f64>> {
    if state.ensemble.trees().is_empty() {
        return None;
    }
    let name = name_of(fit, state);
    let kept = fit.rows.recall(name)?;
    fit.rows.forget(name);
    let sums = kept.downcast::<Vec<f64>>().ok()?;
    Some(Arc::try_unwrap(sums).unwrap_or_else(|shared| (*shared).clone()))
}

fn keep_sums(fit: &Fit, state: &BoostingState, sums: Vec<f64>) {
    fit.rows.keep(name_of(fit, state), sums.len() * size_of::<f64>(), Arc::new(sums));
}

fn common<'a>(
    fit: &'a Fit,
    bins: &'a Bins,
    objective: &'a BoostingObjective,
    state: &'a BoostingState,
) -> RoundContext<'a> {
    RoundContext { fit, bins, objective, ensemble: &state.ensemble, bounds: &state.reach }
}

/// A round of one shard.
fn look<S: BoostingStats>(
    iteration: &ShardedIteration,
    common: &RoundContext,
    index: u32,
) -> Result<BoostingPartial, WorkError> {
    let fit = common.fit;
    let chunks = fit.plan.share(index, fit.rows.chunks());
    let table = BinnedTable::load_chunks(fit, common.bins, cuts(fit), chunks)?;
    // What a shard is follows from the job and the round, and from one round it comes to another.
    let name = Digest::of_value(&("shard", fit.params, fit.seed, fit.plan, index));
    let ((seen, shortlists), shard) =
        iteration.run_shard(common, &table, take::<ShardState<S>>(fit, name))?;
    let bytes = shard.bytes();
    fit.rows.keep(name, bytes, Arc::new(Mutex::new(Some(shard))));
    Ok(if shortlists.is_empty() {
        BoostingPartial::Seen(seen)
    } else {
        BoostingPartial::Shortlisted(seen, shortlists)
    })
}

/// What is kept under that name: for one alone, as it changes.
fn take<T: Any + Send>(fit: &Fit, name: Digest) -> Option<T> {
    let kept = fit.rows.recall(name)?;
    fit.rows.forget(name);
    let kept = kept.downcast::<Mutex<Option<T>>>().ok()?;
    kept.lock().unwrap_or_else(PoisonError::into_inner).take()
}

/// The end of a round over shards.
fn close(
    fit: &Fit,
    round: u32,
    mut state: BoostingState,
    mut iteration: ShardedIteration,
    told: Vec<ShardPartial>,
) -> Result<Reduced<BoostingState, TreeEnsemble>, WorkError> {
    let (bins, objective) = (bins(fit)?, BoostingObjective::new(fit)?);
    let mut losses = std::mem::take(&mut state.losses);
    let common = common(fit, &bins, &objective, &state);
    let end = match fit.task {
        Task::Regression => iteration.reduce::<GradientStats<2>>(&common, &mut losses, told)?,
        Task::Classification => iteration.reduce::<GradientStats<3>>(&common, &mut losses, told)?,
    };
    state.losses = losses;
    match end {
        IterationStatus::Stopped => return Ok(Reduced::Done(state.ensemble)),
        IterationStatus::Growing => state.iteration = Some(iteration),
        IterationStatus::Grown(trees, reach) => {
            (state.ensemble, state.reach) = (state.ensemble.with_trees(trees)?, reach);
            let done = state.ensemble.trees().len() as u64 / objective.trees_per_iteration().max(1) as u64;
            if done >= iterations(fit.params) {
                return Ok(Reduced::Done(state.ensemble));
            }
            let common = self::common(fit, &bins, &objective, &state);
            let owed = (iterations(fit.params) - done) * fit.params.int("max_leaves") as u64;
            let spare = u64::from(fit.plan.rounds).saturating_sub(u64::from(round) + 1 + owed);
            let next = ShardedIteration::next(&common, iteration.into_trees(), spare);
            state.iteration = Some(next);
        }
    }
    Ok(Reduced::Next(state))
}

// Names from release 0.1.0, kept for compatibility.

#[doc(hidden)]
#[deprecated(note = "renamed to `BoostingState`")]
pub type State = BoostingState;

#[doc(hidden)]
#[deprecated(note = "renamed to `BoostingPartial`")]
pub type Part = BoostingPartial;

#[doc(hidden)]
#[deprecated(note = "renamed to `BoostedTrees`")]
pub type Growth = BoostedTrees;

#[cfg(test)]
mod tests;
