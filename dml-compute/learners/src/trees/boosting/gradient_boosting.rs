//! Gradient boosting, in which each tree corrects the errors of the previous ones (Friedman 2001, "Greedy
//! Function Approximation: A Gradient Boosting Machine") with a Newton step in each leaf (Chen and Guestrin
//! 2016, "XGBoost"). Trees grow leaf-wise on binned features, as in LightGBM (Ke et al. 2017).
//!
//! Classification minimizes the log loss, with one tree per class and iteration if there are more than two
//! classes. Regression minimizes the loss that `objective` names.
//!
//! A round is one work unit that runs several iterations, with the help of idle workers and of its disk if it has a host.
//! Histograms are integers, so the trees are the same with any help (see [`crate::trees`]).
//!
//! The job state holds the trees so far. The raw scores of the training rows are cached between rounds. On a
//! cache miss they are recomputed in the same order, so a resumed fit is bit-identical to an uninterrupted
//! one.

mod hyperparameters;
mod watched;
pub(crate) mod whole_table;

use std::{
    any::Any,
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
};

use dml_core::{Digest, Params, Plan, Task};
use serde::{Deserialize, Serialize};

use super::{
    early_stopping::{best_iteration, keeps_best},
    objective::{BoostingObjective, GradientBounds},
};
use crate::{
    Algorithm, Encoding, Fit, FitMemory, FitSize, Learner, ParamError, Reduced, SearchDomain, Shape,
    WorkError,
    trees::{
        Bins, Tree, TreeEnsemble, binning::binned::chunks::BinnedChunks, footprint::BoostingSize, group,
    },
};
pub use hyperparameters::{check_dataset, requires_regression};
#[doc(hidden)]
pub use watched::run_watched;
use whole_table::WholeTable;

const NAME: &str = "gradient_boosting";

/// The approximate number of values that one round processes, which takes about a second.
const ROUND_VALUES: u64 = 1 << 28;
/// The minimum and maximum number of rounds. The minimum gives progress updates. The maximum limits
/// overhead, because each round may have to read the table and recompute the raw scores.
const ROUNDS: (u64, u64) = (8, 20);

/// The learner for the `gradient_boosting` algorithm.
#[derive(Debug, Clone, Copy, Default)]
pub struct GradientBoosting;

/// The job state of a fit in progress.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct BoostingState {
    pub(crate) ensemble: TreeEnsemble,
    /// With early stopping, the loss on the validation rows before the first iteration and after each.
    pub(crate) losses: Vec<f64>,
    /// The derivative bounds for the next iteration.
    #[serde(rename = "reach")]
    pub(crate) bounds: Vec<GradientBounds>,
    format: StateFormat,
}

/// The last byte of a stored state. Releases up to 0.5.0 wrote other values in the middle of an iteration, which must not
/// be read as its end.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
enum StateFormat {
    WholeIterations,
}

/// The inputs of whole iterations.
#[derive(Clone, Copy)]
pub(crate) struct BoostingContext<'a> {
    pub(crate) fit: &'a Fit<'a>,
    pub(crate) bins: &'a Bins,
    pub(crate) objective: &'a BoostingObjective,
}

impl BoostingContext<'_> {
    /// Returns the number of iterations that share one sample of the rows.
    pub(crate) fn period(&self) -> u64 {
        self.objective.sampling.map_or(1, |plan| plan.period)
    }

    /// Returns true if there are trees to grow, and the rows may be divided among workers or segments.
    fn can_shard(&self) -> bool {
        let has_trees = self.objective.trees_per_iteration() > 0 && self.bins.width() > 0;
        has_trees && self.objective.rows > 0 && group::can_shard(self.fit.params)
    }

    /// Returns the iterations of a round. They are whole periods, so that no sample outlives the round.
    fn iterations_of(&self, round: u32) -> Range<u64> {
        let all = iterations(self.fit.params);
        let [first, end] = [round, round + 1].map(|round| {
            let share = u64::from(round) * all / u64::from(self.fit.plan.rounds.max(1));
            share.next_multiple_of(self.period()).min(all)
        });
        first..end
    }
}

impl BoostingState {
    /// Returns the state after whole iterations.
    pub(crate) fn with_iterations(self, boosted: BoostedTrees) -> Result<Self, WorkError> {
        let BoostedTrees { trees, losses, bounds, .. } = boosted;
        Ok(Self { ensemble: self.ensemble.with_trees(trees)?, losses, bounds, format: self.format })
    }

    /// Returns true if the raw scores differ before the first tree. The initial bounds hold only for a constant.
    pub(crate) fn starts_from_trend(&self) -> bool {
        self.ensemble.trend().is_some() && self.ensemble.trees().is_empty()
    }

    fn into_model(self, params: &Params) -> TreeEnsemble {
        match best_iteration(&self.losses) {
            Some(best) if keeps_best(params) => self.ensemble.truncated(best),
            Some(_) | None => self.ensemble,
        }
    }
}

/// The partial result that a work unit passes to the reduce step. Its tag is part of the stored format.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub enum BoostingPartial {
    /// The result of whole iterations.
    Growth(BoostedTrees),
}

/// The result of a work unit that ran whole iterations.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct BoostedTrees {
    pub(crate) trees: Vec<Tree>,
    /// All validation losses, including those of earlier rounds.
    pub(crate) losses: Vec<f64>,
    #[serde(rename = "reach")]
    pub(crate) bounds: Vec<GradientBounds>,
    /// True if early stopping has triggered.
    pub(crate) stopped: bool,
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
        Ok(BoostingState { ensemble, losses: Vec::new(), bounds, format: StateFormat::WholeIterations })
    }

    fn unit(
        &self,
        fit: &Fit,
        round: u32,
        _: u32,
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
        let context = BoostingContext { fit, bins: &bins, objective: &objective };
        let iterations = context.iterations_of(round);
        let boosted = match fit.rows.hosting().filter(|_| context.can_shard()) {
            Some(hosting) => group::run_round(context, hosting, state, iterations)?,
            None => WholeTable::load(context, BinnedChunks::default())?.boost(
                context,
                state,
                iterations,
                &mut |_| Ok(false),
            )?,
        };
        Ok(BoostingPartial::Growth(boosted))
    }

    fn fold(
        &self,
        fit: &Fit,
        round: u32,
        state: BoostingState,
        partials: Vec<BoostingPartial>,
    ) -> Result<Reduced<BoostingState, TreeEnsemble>, WorkError> {
        let Ok([BoostingPartial::Growth(boosted)]) = <[_; 1]>::try_from(partials) else {
            return Err(WorkError::Corrupt {
                what: "a plan",
                why: "boosting has one work unit per round".into(),
            });
        };
        let is_done = boosted.stopped || round + 1 >= fit.plan.rounds;
        let state = state.with_iterations(boosted)?;
        Ok(if is_done { Reduced::Done(state.into_model(fit.params)) } else { Reduced::Next(state) })
    }

    fn so_far(&self, fit: &Fit, state: BoostingState) -> Option<TreeEnsemble> {
        Some(state.into_model(fit.params))
    }

    fn is_gradual(&self) -> bool {
        true
    }
}

pub(crate) fn iterations(params: &Params) -> u64 {
    params.int("n_estimators").max(1) as u64
}

/// Returns the number of trees per iteration.
fn trees_per_iteration(shape: &Shape) -> usize {
    if shape.classes > 2 { shape.classes } else { 1 }
}

/// Returns the bins of every feature. All workers get the same bins, because they share the row sample.
pub(crate) fn bins(fit: &Fit) -> Result<Arc<Bins>, WorkError> {
    let max_bins = fit.params.int("max_bins").max(2) as usize;
    let key = bins_key(fit);
    if let Some(bins) = fit.rows.recall(key).and_then(|cached| cached.downcast().ok()) {
        return Ok(bins);
    }
    let mut bins = Bins::from_rows(fit.rows, max_bins, true)?;
    bins.refine_sparse(fit.rows, max_bins)?;
    let bins = Arc::new(bins);
    fit.rows.keep(key, bins.width() * max_bins * size_of::<f64>(), bins.clone());
    Ok(bins)
}

/// Returns the cache key of the bins, which is valid for one set of rows.
fn bins_key(fit: &Fit) -> Digest {
    Digest::of_value(&("bins", fit.params.int("max_bins")))
}

/// Removes a value from the cache and returns it. At most one caller gets it, so that caller can modify it.
fn take_cached<T: Any + Send>(fit: &Fit, key: Digest) -> Option<T> {
    let cached = fit.rows.recall(key)?;
    fit.rows.forget(key);
    let cached = cached.downcast::<Mutex<Option<T>>>().ok()?;
    cached.lock().unwrap_or_else(PoisonError::into_inner).take()
}

#[cfg(test)]
mod option_tests;
#[cfg(test)]
mod rare_tests;
#[cfg(test)]
mod sampling_tests;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
