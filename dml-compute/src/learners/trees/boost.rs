//! The boosting loop on one machine, and the helpers that it shares with sharded boosting.

use std::sync::atomic::{AtomicU32, Ordering};

use dml_core::rng;
use rayon::prelude::*;

use super::{
    Bins, Tree,
    binned::BinnedTable,
    binned_tree::BinnedTree,
    early_stopping::{ValidationSet, should_stop},
    grow::{GrownTree, SplitSampling, TreeGrower, TreeLimits},
    interrupt::Interrupt,
    objective::{BoostingObjective, BoostingStats, GradientBounds, ROWS_PER_BATCH},
    stats::GradientStats,
};
use crate::{error::WorkError, learner::Fit};

/// `min_samples_leaf` is capped at the row count divided by this, so that small tables can still be split.
pub(super) const MIN_LEAF_CAP_DIVISOR: u64 = 16;
/// The number of table values from which the trees of a multiclass iteration are grown one after another,
/// each by all threads.
pub(super) const LARGE_TABLE: usize = 1 << 20;
/// The number of rows times trees that a multiclass iteration on a small table grows before it updates the raw
/// scores. Each of those trees holds its rows until then.
pub(super) const ROWS_PER_UPDATE: usize = 1 << 21;
/// The number of class probabilities above which they are recomputed for each tree instead of stored.
pub(super) const MAX_STORED_PROBABILITIES: usize = 1 << 22;
/// The number of rows that get a tree's predictions between two interrupt checks.
const ROWS_PER_CHECK: usize = 1 << 21;
/// The leaf index of a row that the tree was not trained on.
const NO_LEAF: u32 = u32::MAX;

/// The state of a work unit that runs whole boosting iterations.
pub(crate) struct Booster<'a> {
    fit: &'a Fit<'a>,
    bins: &'a Bins,
    table: &'a BinnedTable,
    objective: &'a BoostingObjective,
    /// The derivative bounds for the next iteration.
    bounds: Vec<GradientBounds>,
    /// The raw score of each row and output, in row-major order.
    scores: Vec<f64>,
    validation: Option<ValidationSet>,
    /// The validation losses so far, including those from earlier work units.
    losses: Vec<f64>,
    trees: Vec<Tree>,
    interrupt: Interrupt<'a>,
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
        let validation = ValidationSet::new(fit, table).filter(has_both_sides);
        let trees = Vec::new();
        let interrupt = Interrupt::new(fit.rows);
        let mut booster =
            Self { fit, bins, table, objective, bounds, scores, validation, losses, trees, interrupt };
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

    /// Grows the trees of one iteration. After an error, the booster must be discarded.
    pub(crate) fn iterate(&mut self, iteration: u64) -> Result<(), WorkError> {
        self.interrupt.check()?;
        let seed = rng::draw(self.fit.seed, iteration);
        let rows = sample_rows(self.fit, self.table, self.validation.as_ref(), seed);
        let before = self.trees.len();
        let observed = match (self.objective.trees_per_iteration(), self.objective.outputs) {
            (0, _) => return Ok(()),
            (1, 1) if self.fit.task == dml_core::Task::Regression => {
                self.grow_single_output::<GradientStats<2>>(rows, seed)?
            }
            (1, _) => self.grow_single_output::<GradientStats<3>>(rows, seed)?,
            _ => self.grow_per_class(rows, seed)?,
        };
        self.bounds = self.objective.next_bounds(&observed, max_leaf_magnitude(&self.trees[before..]));
        self.record_loss()
    }

    fn grow_single_output<S: BoostingStats>(
        &mut self,
        rows: Vec<u32>,
        seed: u64,
    ) -> Result<Vec<GradientBounds>, WorkError> {
        let (stats, observed) = S::compute(self.objective, 0, self.bounds[0], &self.table.y, &self.scores);
        let grown = self.grow(stats, rows, tree_seed(seed, 0), true)?;
        self.apply(0, grown)?;
        Ok(vec![observed])
    }

    /// Grows one tree per class and returns the largest derivatives of each.
    fn grow_per_class(&mut self, rows: Vec<u32>, seed: u64) -> Result<Vec<GradientBounds>, WorkError> {
        let Self { objective, table, .. } = *self;
        let classes = objective.trees_per_iteration();
        // Every tree of the iteration uses the probabilities from before the iteration. A class's raw score
        // changes only after its own tree is grown, so the normalizers are enough to recompute them.
        let (stored, normalizers) = match self.scores.len() <= MAX_STORED_PROBABILITIES {
            true => (objective.predictions(&self.scores, &self.interrupt)?, Vec::new()),
            false => (None, objective.normalizers(&self.scores, &self.interrupt)?),
        };
        let is_large = table.rows() * table.width >= LARGE_TABLE;
        let batch = if is_large { 1 } else { ROWS_PER_UPDATE.div_ceil(table.rows().max(1)) };
        let mut all = Vec::new();
        for first in (0..classes).step_by(batch) {
            let grow = |nth: usize| {
                let k = first + nth;
                let (stats, observed) = match &stored {
                    Some(stored) => {
                        GradientStats::<3>::compute(objective, k, self.bounds[k], &table.y, stored)
                    }
                    None => objective.class_stats(k, self.bounds[k], &table.y, |row| {
                        normalizers[row].probability(self.scores[row * classes + k])
                    }),
                };
                Ok((self.grow(stats, rows.clone(), tree_seed(seed, k), is_large)?, observed))
            };
            let grown = self.interrupt.map(batch.min(classes - first), rayon::current_num_threads(), grow)?;
            for (k, (grown, observed)) in (first..).zip(grown) {
                self.apply(k, grown)?;
                all.push(observed);
            }
        }
        Ok(all)
    }

    fn apply(&mut self, output: usize, grown: GrownTree) -> Result<(), WorkError> {
        let column = (self.objective.outputs, output);
        add_tree_scores(&mut self.scores, column, self.bins, self.table, &grown, &self.interrupt)?;
        self.trees.push(grown.tree);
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
        let stats = &regularized(fit, stats);
        let limits = limits(fit, self.objective);
        let sampling = split_sampling(fit, table.width, seed);
        TreeGrower { bins, table, stats, limits, sampling, parallel, interrupt }.grow(rows, false)
    }

    /// Records the mean validation loss, if there is a validation set.
    fn record_loss(&mut self) -> Result<(), WorkError> {
        let Some(validation) = &self.validation else { return Ok(()) };
        let tally =
            validation.loss(self.objective, &self.table.y, &self.scores, &self.bounds, &self.interrupt)?;
        self.losses.push(tally.mean(self.objective, &self.bounds));
        Ok(())
    }
}

/// Returns the seed of tree `k`, given the seed of its iteration.
pub(crate) fn tree_seed(iteration: u64, k: usize) -> u64 {
    rng::draw(iteration, 1 + k as u64)
}

/// Returns the rows that an iteration trains on: a subsample that excludes the validation rows.
pub(crate) fn sample_rows(
    fit: &Fit,
    table: &BinnedTable,
    validation: Option<&ValidationSet>,
    seed: u64,
) -> Vec<u32> {
    let all = 0..table.rows() as u32;
    let fraction = fit.params.float("subsample");
    if fraction >= 1.0 && validation.is_none() {
        return all.collect();
    }
    let seed = rng::draw(seed, 0);
    let is_held_out = |row: u32| validation.is_some_and(|set| set.is_held_out[row as usize]);
    let is_drawn = |row: u32| fraction >= 1.0 || rng::uniform(seed, table.row_ids[row as usize]) < fraction;
    let mut rows = Vec::with_capacity(table.rows());
    rows.extend(all.filter(|&row| !is_held_out(row) && is_drawn(row)));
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
    let features = (fit.params.float("max_features") * width as f64).ceil().max(1.0) as usize;
    SplitSampling { features, random_cuts: false, seed }
}

/// Applies the fit's L2 penalty and learning rate to the statistics.
pub(crate) fn regularized<S: BoostingStats>(fit: &Fit, stats: S) -> S {
    stats.regularized(fit.params.float("l2_regularization"), fit.params.float("learning_rate"))
}

/// Returns the largest absolute leaf value of the trees.
pub(crate) fn max_leaf_magnitude(trees: &[Tree]) -> f64 {
    trees.iter().flat_map(Tree::values).fold(0.0, |max, value| f64::max(max, value.abs()))
}

/// Adds a tree's predictions to column `output` of the raw scores, which have `outputs` columns. The leaves
/// of the tree's training rows are already known, so only the other rows traverse the tree. After an
/// error, the scores are partly updated and must be discarded.
pub(crate) fn add_tree_scores(
    scores: &mut [f64],
    (outputs, output): (usize, usize),
    bins: &Bins,
    table: &BinnedTable,
    grown: &GrownTree,
    interrupt: &Interrupt,
) -> Result<(), WorkError> {
    interrupt.check()?;
    let values = grown.tree.values();
    let leaf_of = (0..table.rows()).map(|_| AtomicU32::new(NO_LEAF)).collect::<Vec<_>>();
    // Relaxed ordering is enough: each row has one writer, and all writers finish before any read.
    grown.leaves.par_iter().enumerate().for_each(|(leaf, rows)| {
        grown.rows[rows.clone()].par_chunks(1 << 15).for_each(|rows| {
            rows.iter().for_each(|&row| leaf_of[row as usize].store(leaf as u32, Ordering::Relaxed));
        });
    });
    let binned_tree = BinnedTree::new(&grown.tree, bins);
    let slices = scores.chunks_mut(ROWS_PER_CHECK * outputs).zip(leaf_of.chunks(ROWS_PER_CHECK));
    for (slice, (scores, leaf_of)) in slices.enumerate() {
        interrupt.check()?;
        let blocks = scores.par_chunks_mut(ROWS_PER_BATCH * outputs).zip(leaf_of.par_chunks(ROWS_PER_BATCH));
        blocks.enumerate().for_each(|(block, (scores, leaves))| {
            let first_row = slice * ROWS_PER_CHECK + block * ROWS_PER_BATCH;
            let rows = scores.iter_mut().skip(output).step_by(outputs).zip(leaves);
            for (i, (score, leaf)) in rows.enumerate() {
                *score += match leaf.load(Ordering::Relaxed) {
                    NO_LEAF => binned_tree.leaf(table.row((first_row + i) as u32))[0],
                    leaf => values[leaf as usize],
                };
            }
        });
    }
    Ok(())
}
