//! The boosting loop on one machine, and the helpers that it shares with a [group](crate::trees::group).

use std::{mem::take, ops::Range};

use dml_core::rng;
use rayon::prelude::*;

use super::{
    boosting_stats::{BoostingStats, Targets},
    early_stopping::{ValidationSet, should_stop},
    objective::{BoostingObjective, GradientBounds, StatsLayout},
    regression_loss::{RegressionLoss, percentage_step, quantile, weighted_quantile},
    row_sampling::RowSampler,
    score_update::{add_stored_trees, add_tree_scores},
    softmax::class_probabilities,
    sparse_scores::add_sparse_scores,
};
use crate::{
    Fit, WorkError,
    trees::{
        Bins, Tree,
        binning::binned::{BinnedTable, subset::gather},
        growth::{
            grow::{GrownTree, SplitSampling, TreeGrower, TreeLimits},
            split_noise,
            split_rules::{Penalties, SplitRules, features_per_tree, sample_features},
        },
        histograms::stats::GradientStats,
        interrupt::Interrupt,
        prediction::ensemble::Link,
    },
};

/// `min_samples_leaf` is capped at the row count divided by this, so that small tables can still be split.
pub(crate) const MIN_LEAF_CAP_DIVISOR: u64 = 16;
/// The number of rows times trees that a multiclass iteration grows before it updates the raw scores. Each of
/// those trees holds its rows until then.
pub(crate) const ROWS_PER_UPDATE: usize = 1 << 21;
/// The number of class probabilities above which they are recomputed for each tree instead of stored.
pub(crate) const MAX_STORED_PROBABILITIES: usize = 1 << 22;
/// The number of rows that one thread samples at a time.
const SAMPLING_ROWS: usize = 1 << 16;
/// The default `max_delta_step` of a deviance, where a Newton step overshoots if the prediction is far too low.
const DEVIANCE_MAX_STEP: f64 = 1.0;
/// The default limit on a leaf of the log loss after shrinkage, and the lowest default `max_delta_step`. The Newton step of a
/// rare class is the ratio of its rows to their expected number, although only the logarithm of that is needed.
const LOG_LOSS_MAX_LEAF: f64 = 0.5;
const LOG_LOSS_MAX_STEP: f64 = 2.0;

/// Receives a work unit's trees after each iteration, and returns true to end the fit.
pub(crate) type StopCallback<'a> = &'a mut dyn FnMut(&[Tree]) -> Result<bool, WorkError>;

/// Returns the number of table values from which the trees of a multiclass iteration are grown one after another,
/// each by all threads. Growing one tree per thread needs less synchronization but more memory, and leaves
/// threads idle unless each has several trees.
pub(crate) fn large_table_values(classes: usize, threads: usize) -> usize {
    if classes >= 2 * threads { 1 << 22 } else { 1 << 20 }
}

/// The state of a work unit that runs whole boosting iterations.
pub(crate) struct Booster<'a> {
    fit: &'a Fit<'a>,
    bins: &'a Bins,
    table: &'a BinnedTable,
    objective: &'a BoostingObjective,
    /// The sample weight of each row. Empty if the fit is not weighted.
    weights: Vec<f64>,
    /// See [`Targets::multiplicities`].
    multiplicities: Vec<u8>,
    /// The derivative bounds for the next iteration.
    bounds: Vec<GradientBounds>,
    /// The raw score of each row and output, in row-major order.
    scores: Vec<f64>,
    validation: Option<ValidationSet>,
    /// The validation losses so far, including those from earlier work units.
    losses: Vec<f64>,
    trees: Vec<Tree>,
    interrupt: Interrupt<'a>,
    /// The strength of the split noise in the current iteration.
    noise_strength: f64,
}

/// The result of a [`Booster`].
pub(crate) struct BoosterOutput {
    pub(crate) trees: Vec<Tree>,
    pub(crate) losses: Vec<f64>,
    pub(crate) raw_scores: Vec<f64>,
    pub(crate) bounds: Vec<GradientBounds>,
}

impl<'a> Booster<'a> {
    pub(crate) fn new(
        fit: &'a Fit<'a>,
        bins: &'a Bins,
        table: &'a BinnedTable,
        objective: &'a BoostingObjective,
        bounds: Vec<GradientBounds>,
        scores: Vec<f64>,
        losses: Vec<f64>,
    ) -> Result<Self, WorkError> {
        let has_both_sides =
            |set: &ValidationSet| set.is_held_out.contains(&true) && set.is_held_out.contains(&false);
        let validation = ValidationSet::new(fit, table)?.filter(has_both_sides);
        let trees = Vec::new();
        let interrupt = Interrupt::new(fit.rows);
        let weights = objective.row_weights(fit, &table.row_ids)?;
        let mut booster = Self {
            fit,
            bins,
            table,
            objective,
            weights,
            multiplicities: Vec::new(),
            bounds,
            scores,
            validation,
            losses,
            trees,
            interrupt,
            noise_strength: 0.0,
        };
        if booster.losses.is_empty() {
            booster.record_loss()?;
        }
        Ok(booster)
    }

    /// Returns true if early stopping has triggered.
    pub(crate) fn is_done(&self) -> bool {
        self.validation.is_some() && should_stop(self.fit.params, &self.losses)
    }

    /// Returns the new trees, all losses, and the updated raw scores and derivative bounds.
    pub(crate) fn finish(self) -> BoosterOutput {
        BoosterOutput { trees: self.trees, losses: self.losses, raw_scores: self.scores, bounds: self.bounds }
    }

    /// Runs iterations, and returns true if they end the fit. After an error, the booster must be discarded.
    pub(crate) fn run(
        &mut self,
        iterations: Range<u64>,
        is_stopped: StopCallback,
    ) -> Result<bool, WorkError> {
        for iteration in iterations {
            if self.is_done() {
                break;
            }
            self.iterate(iteration)?;
            if is_stopped(&self.trees)? {
                return Ok(true);
            }
        }
        Ok(self.is_done())
    }

    /// Like [`Self::run`], on samples of the rows. The iterations must start a period, and `sampler` must have the trees
    /// before them.
    pub(crate) fn run_sampled(
        &mut self,
        mut sampler: RowSampler,
        iterations: Range<u64>,
        is_stopped: StopCallback,
    ) -> Result<bool, WorkError> {
        let Self { bins, table, objective, .. } = *self;
        let plan = sampler.plan;
        for first in iterations.clone().step_by(plan.period as usize) {
            let period = first..iterations.end.min(first + plan.period);
            self.multiplicities =
                sampler.draw(objective, table, &self.weights, &self.scores, &self.interrupt)?;
            let rows = needed_rows(&self.multiplicities, self.validation.as_ref());
            let is_small = rows.len() as f64 <= plan.max_copied_share * table.rows() as f64;
            let copy = if is_small { table.select(&rows, &self.interrupt)? } else { None };
            let before = self.trees.len();
            // Both ways give the same trees.
            let has_ended = match copy {
                Some(copy) => self.run_on_copy(&copy, rows, period, is_stopped)?,
                None => {
                    drop(rows);
                    self.run(period, is_stopped)?
                }
            };
            if has_ended {
                return Ok(true);
            }
            sampler.add_trees(&self.trees[before..], bins, objective, &self.interrupt)?;
        }
        Ok(false)
    }

    /// Runs iterations on a table that has only `rows`, and then adds their trees to the raw scores of all rows.
    fn run_on_copy(
        &mut self,
        table: &BinnedTable,
        rows: Vec<u32>,
        iterations: Range<u64>,
        is_stopped: StopCallback,
    ) -> Result<bool, WorkError> {
        let outputs = self.objective.outputs;
        let before = self.trees.len();
        let mut inner = Booster {
            table,
            weights: gather(&self.weights, &rows),
            multiplicities: gather(&self.multiplicities, &rows),
            scores: gather_scores(&self.scores, outputs, &rows),
            validation: self.validation.as_ref().map(|set| set.select(&rows)),
            bounds: take(&mut self.bounds),
            losses: take(&mut self.losses),
            trees: take(&mut self.trees),
            interrupt: Interrupt::new(self.fit.rows),
            ..*self
        };
        drop(rows);
        let has_ended = inner.run(iterations, is_stopped)?;
        BoosterOutput { trees: self.trees, losses: self.losses, bounds: self.bounds, .. } = inner.finish();
        let trees = &self.trees[before..];
        add_stored_trees(&mut self.scores, (outputs, 0), self.bins, self.table, trees, &self.interrupt)?;
        Ok(has_ended)
    }

    /// Grows the trees of one iteration.
    fn iterate(&mut self, iteration: u64) -> Result<(), WorkError> {
        self.interrupt.check()?;
        let seed = rng::draw(self.fit.seed, iteration);
        let rows = sample_rows(self.fit, self.table, self.validation.as_ref(), &self.multiplicities, seed);
        let before = self.trees.len();
        self.noise_strength = split_noise::strength(self.fit.params, self.objective.rows, iteration);
        let observed = match (self.objective.trees_per_iteration(), self.objective.layout()) {
            (0, _) => return Ok(()),
            (_, StatsLayout::Residuals) => self.grow_single_output::<GradientStats<2>>(rows, seed)?,
            (1, StatsLayout::Packed) => self.grow_single_output::<GradientStats<3>>(rows, seed)?,
            (_, StatsLayout::Packed) => self.grow_per_class::<GradientStats<3>>(rows, seed)?,
            (1, StatsLayout::Wide) => self.grow_single_output::<GradientStats<3, true>>(rows, seed)?,
            (_, StatsLayout::Wide) => self.grow_per_class::<GradientStats<3, true>>(rows, seed)?,
        };
        self.bounds = self.objective.next_bounds(&observed, max_leaf_magnitude(&self.trees[before..]));
        self.record_loss()
    }

    fn grow_single_output<S: BoostingStats>(
        &mut self,
        rows: Vec<u32>,
        seed: u64,
    ) -> Result<Vec<GradientBounds>, WorkError> {
        let objective = self.objective.for_iteration(seed);
        let (stats, observed) = S::compute(&objective, 0, self.bounds[0], self.targets(), &self.scores);
        let mut grown = self.grow(stats, rows, tree_seed(seed, 0), true)?;
        if let Some(RegressionLoss::Quantile { level, .. }) = self.objective.loss {
            grown.tree = grown.tree.with_values(self.residual_quantiles(&grown, level)?);
        } else if let Some(RegressionLoss::Percentage { .. }) = self.objective.loss {
            grown.tree = grown.tree.with_values(self.percentage_steps(&grown)?);
        }
        self.apply(0, vec![grown])?;
        Ok(vec![observed])
    }

    fn targets(&self) -> Targets<'_> {
        Targets { y: &self.table.y, weights: &self.weights, multiplicities: &self.multiplicities }
    }

    /// Returns the leaf values that step towards the quantile of each leaf's residuals.
    fn residual_quantiles(&self, grown: &GrownTree, level: f64) -> Result<Vec<f64>, WorkError> {
        let rate = self.fit.params.float("learning_rate");
        let max_step = max_step(self.fit, self.objective);
        let residual = |row: usize| self.table.y[row] - self.scores[row];
        self.interrupt.map(grown.leaves.len(), rayon::current_num_threads(), |leaf| {
            let rows = grown.rows[grown.leaves[leaf].clone()].iter().map(|&row| row as usize);
            let step = if self.weights.is_empty() {
                quantile(&mut rows.map(residual).collect::<Vec<_>>(), level)
            } else {
                weighted_quantile(
                    &mut rows.map(|row| (residual(row), self.weights[row])).collect::<Vec<_>>(),
                    level,
                )
            };
            Ok(rate * step.unwrap_or(0.0).clamp(-max_step, max_step))
        })
    }

    /// Returns the leaf values that step towards the lowest percentage error of each leaf.
    fn percentage_steps(&self, grown: &GrownTree) -> Result<Vec<f64>, WorkError> {
        let rate = self.fit.params.float("learning_rate");
        let max_step = max_step(self.fit, self.objective);
        let targets = self.targets();
        let residual = |row: usize| (libm::log(targets.y[row]) - self.scores[row], targets.weight(row));
        self.interrupt.map(grown.leaves.len(), rayon::current_num_threads(), |leaf| {
            let rows = grown.rows[grown.leaves[leaf].clone()].iter();
            let mut residuals = Vec::from_iter(rows.map(|&row| residual(row as usize)));
            Ok(rate * percentage_step(&mut residuals).unwrap_or(0.0).clamp(-max_step, max_step))
        })
    }

    /// Grows one tree per class and returns the largest derivatives of each.
    fn grow_per_class<S: BoostingStats>(
        &mut self,
        rows: Vec<u32>,
        seed: u64,
    ) -> Result<Vec<GradientBounds>, WorkError> {
        let Self { objective, table, .. } = *self;
        let classes = objective.trees_per_iteration();
        // Every tree of the iteration uses the probabilities from before the iteration. A class's raw score
        // changes only after its own tree is grown, so the normalizers are enough to recompute them.
        let (stored, normalizers) = match self.scores.len() <= MAX_STORED_PROBABILITIES {
            true => (objective.predictions(&self.scores, &self.interrupt)?, Vec::new()),
            false => (None, objective.normalizers(&self.scores, &self.interrupt)?),
        };
        let threads = rayon::current_num_threads();
        let is_large = table.rows() * table.width >= large_table_values(classes, threads);
        let concurrency = if is_large { 1 } else { threads };
        let batch = ROWS_PER_UPDATE.div_ceil(table.rows().max(1));
        let mut all = Vec::new();
        for first in (0..classes).step_by(batch) {
            let grow = |nth: usize| {
                let k = first + nth;
                let (stats, observed) = match &stored {
                    Some(stored) => S::compute(objective, k, self.bounds[k], self.targets(), stored),
                    None => {
                        let probabilities = class_probabilities(&normalizers, &self.scores, k);
                        S::compute_with(objective, k, self.bounds[k], self.targets(), |row| {
                            probabilities[row]
                        })
                    }
                };
                Ok((self.grow(stats, rows.clone(), tree_seed(seed, k), is_large)?, observed))
            };
            let results = self.interrupt.map(batch.min(classes - first), concurrency, grow)?;
            let (grown, observed): (Vec<_>, Vec<_>) = results.into_iter().unzip();
            self.apply(first, grown)?;
            all.extend(observed);
        }
        Ok(all)
    }

    /// Adds the trees of consecutive outputs, from `first_output` on, to the model and the raw scores.
    fn apply(&mut self, first_output: usize, grown: Vec<GrownTree>) -> Result<(), WorkError> {
        let outputs = self.objective.outputs;
        if let Some(columns) = &self.table.sparse_columns {
            for (grown, output) in grown.iter().zip(first_output..) {
                add_sparse_scores(&mut self.scores, (outputs, output), self.bins, columns, grown);
            }
        } else {
            add_tree_scores(
                &mut self.scores,
                (outputs, first_output),
                self.bins,
                self.table,
                &grown,
                &self.interrupt,
            )?;
        }
        self.trees.extend(grown.into_iter().map(|grown| grown.tree));
        Ok(())
    }

    fn grow<S: BoostingStats>(
        &self,
        stats: S,
        rows: Vec<u32>,
        seed: u64,
        parallel: bool,
    ) -> Result<GrownTree, WorkError> {
        let Self { fit, bins, table, ref interrupt, .. } = *self;
        let noise = split_noise::standard_deviation(self.noise_strength, &stats, &rows);
        let stats = &configured(fit, self.objective, stats, seed, noise);
        let limits = limits(fit, self.objective);
        let sampling = split_sampling(fit, table.width, seed);
        TreeGrower { bins, table, stats, limits, sampling, parallel, interrupt }.grow(rows, false)
    }

    /// Records the mean validation loss, if there is a validation set.
    fn record_loss(&mut self) -> Result<(), WorkError> {
        let Some(validation) = &self.validation else { return Ok(()) };
        let tally =
            validation.loss(self.objective, self.targets(), &self.scores, &self.bounds, &self.interrupt)?;
        self.losses.push(tally.mean(self.objective, &self.bounds));
        Ok(())
    }
}

/// Returns the seed of tree `k`, given the seed of its iteration.
pub(crate) fn tree_seed(iteration: u64, k: usize) -> u64 {
    rng::draw(iteration, 1 + k as u64)
}

/// Returns the rows that an iteration trains on: a subsample that excludes the validation rows, and those with a
/// multiplicity of 0.
pub(crate) fn sample_rows(
    fit: &Fit,
    table: &BinnedTable,
    validation: Option<&ValidationSet>,
    multiplicities: &[u8],
    seed: u64,
) -> Vec<u32> {
    let fraction = fit.params.float("subsample");
    if fraction >= 1.0 && validation.is_none() && !multiplicities.contains(&0) {
        return (0..table.rows() as u32).into_par_iter().with_min_len(SAMPLING_ROWS).collect();
    }
    let seed = rng::draw(seed, 0);
    let is_held_out = |row: usize| validation.is_some_and(|set| set.is_held_out[row]);
    let is_drawn = |row: usize| fraction >= 1.0 || rng::uniform(seed, table.row_ids[row]) < fraction;
    filter_rows(table.rows(), |row| !is_held_out(row) & is_drawn(row) & (multiplicities.get(row) != Some(&0)))
}

/// Returns the rows that a period needs: those that are drawn, and the validation rows.
pub(crate) fn needed_rows(multiplicities: &[u8], validation: Option<&ValidationSet>) -> Vec<u32> {
    let is_held_out = validation.map_or(&[][..], |set| &set.is_held_out);
    filter_rows(multiplicities.len(), |row| {
        (multiplicities[row] > 0) | is_held_out.get(row).is_some_and(|is| *is)
    })
}

/// Returns the raw scores of `rows`.
pub(crate) fn gather_scores(scores: &[f64], outputs: usize, rows: &[u32]) -> Vec<f64> {
    if outputs == 1 {
        return gather(scores, rows);
    }
    let mut gathered = Vec::with_capacity(rows.len() * outputs);
    rows.iter().for_each(|&row| gathered.extend(&scores[row as usize * outputs..][..outputs]));
    gathered
}

/// Returns those of the first `len` rows for which `keep` is true.
fn filter_rows(len: usize, keep: impl Fn(usize) -> bool + Sync) -> Vec<u32> {
    let mut rows = vec![0; len];
    let sample_batch = |(batch, slots): (usize, &mut [u32])| {
        let first = batch * SAMPLING_ROWS;
        let mut count = 0;
        for row in first as u32..(first + slots.len()) as u32 {
            // Writing every row avoids an unpredictable branch.
            slots[count] = row;
            count += usize::from(keep(row as usize));
        }
        first..first + count
    };
    let samples: Vec<_> = rows.par_chunks_mut(SAMPLING_ROWS).enumerate().map(sample_batch).collect();
    let mut len = 0;
    for sample in samples {
        rows.copy_within(sample.clone(), len);
        len += sample.len();
    }
    rows.truncate(len);
    rows
}

/// Returns the tree size limits of a fit.
pub(crate) fn limits(fit: &Fit, objective: &BoostingObjective) -> TreeLimits {
    let min_leaf_cap = (objective.rows / MIN_LEAF_CAP_DIVISOR).max(1) as i64;
    TreeLimits {
        max_leaves: fit.params.int("max_leaves") as usize,
        max_depth: fit.params.int("max_depth") as usize,
        min_leaf: fit.params.int("min_samples_leaf").min(min_leaf_cap),
        min_split: 2,
        max_bytes: 0,
    }
}

/// Returns the feature sampling for a tree with this seed.
pub(crate) fn split_sampling(fit: &Fit, width: usize, seed: u64) -> SplitSampling {
    let width = features_per_tree(fit, width);
    let features = (fit.params.float("max_features") * width as f64).ceil().max(1.0) as usize;
    SplitSampling { features, random_cuts: false, seed }
}

/// Returns the restrictions on the tree with this seed.
pub(crate) fn split_rules(fit: &Fit, objective: &BoostingObjective, seed: u64) -> SplitRules {
    SplitRules {
        features: sample_features(fit, fit.rows.width(), seed),
        random_splits: fit.params.bool("random_splits"),
        monotone: objective.monotone.clone(),
        max_step: max_step(fit, objective),
        noise: 0.0,
        penalties: Penalties::of(fit),
        compares_counts: true,
    }
}

fn max_step(fit: &Fit, objective: &BoostingObjective) -> f64 {
    match fit.params.float("max_delta_step") {
        given if given > 0.0 => given,
        _ if matches!(objective.loss, Some(RegressionLoss::Tweedie { .. })) => DEVIANCE_MAX_STEP,
        _ if objective.link != Link::Identity => {
            LOG_LOSS_MAX_STEP.max(LOG_LOSS_MAX_LEAF / fit.params.float("learning_rate"))
        }
        _ => f64::INFINITY,
    }
}

/// Applies the fit's L2 penalty, learning rate and restrictions to the statistics of the tree with this seed.
pub(crate) fn configured<S: BoostingStats>(
    fit: &Fit,
    objective: &BoostingObjective,
    stats: S,
    seed: u64,
    noise: f64,
) -> S {
    let rules = SplitRules { noise, ..split_rules(fit, objective, seed) };
    stats.configured(objective.l2, fit.params.float("learning_rate"), rules)
}

/// Returns the largest absolute leaf value of the trees.
pub(crate) fn max_leaf_magnitude(trees: &[Tree]) -> f64 {
    trees.iter().flat_map(Tree::values).fold(0.0, |max, value| f64::max(max, value.abs()))
}
