//! Minimal variance sampling (Ibragimov and Gusev 2019, "Minimal Variance Sampling in Stochastic Gradient Boosting").
//!
//! A row is drawn with a probability that is proportional to its gradient, up to 1. The probabilities are unit fractions, so
//! a drawn row has an integer *multiplicity*, by which its derivatives are multiplied. Their sums are therefore unbiased.
//!
//! One sample serves all iterations of a *period*, and the other rows need no work until it ends.
//!
//! The gradient from which every row is drawn is estimated on a *pilot*: a part of the row sample that all workers have. A
//! row's draw thus depends only on the row, the seed and the trees before the period, and shards need no round to agree.

use std::sync::Arc;

use dml_core::{Digest, Params, rng};
use multiversion::multiversion;
use ndarray::Axis;
use rayon::prelude::*;

use super::{
    boosting_stats::Targets,
    logistic::probability,
    objective::BoostingObjective,
    regression_loss::ObjectiveKind,
    score_update::add_stored_trees,
    softmax::{PROBABILITY_BLOCK_ROWS, softmax_block},
};
use crate::{
    Fit, WorkError,
    trees::{
        Bins, Tree, TreeEnsemble, binning::binned::BinnedTable, forests::cart::class_index,
        interrupt::Interrupt, prediction::ensemble::Link,
    },
};

/// The rows that a default sample has at least: in all, for each class and for each leaf.
const MIN_ROWS: f64 = 80_000.0;
const MIN_ROWS_PER_CLASS: f64 = 10_000.0;
const MIN_ROWS_PER_LEAF: f64 = 1500.0;
/// The factor by which an average leaf of a default sample exceeds `min_samples_leaf`, at least.
const MIN_LEAF_MARGIN: f64 = 8.0;
/// The range of the default rate. A higher one would save too little time.
const DEFAULT_RATES: (f64, f64) = (0.2, 0.5);
/// The sum of the learning rates in a period, within which the errors of a sample add up.
const PERIOD_STEP: f64 = 0.4;
const MAX_PERIOD: f64 = 8.0;
/// The maximum multiplicity at the lowest default rate and above. It bounds the effect of a gradient that grows in a period.
const MAX_MULTIPLICITY: f64 = 8.0;
/// The lowest threshold of the log loss, for a row of weight 1. Sampling below it adds under 2% to the labels' own variance.
const MIN_LOG_LOSS_THRESHOLD: f64 = 1.0 / 64.0;
/// The factor on the gradients of a class whose rows are all drawn.
const ALWAYS_DRAWN: f64 = 1e100;
/// The maximum number of rows in the pilot, which predict the size of a sample to a few percent.
pub(crate) const PILOT_ROWS: usize = 4096;
/// The number of rows that are drawn at once.
const BATCH_ROWS: usize = 16 * PROBABILITY_BLOCK_ROWS;

/// The size and the lifetime of a fit's samples.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct SamplingPlan {
    /// The expected share of the rows in a sample.
    rate: f64,
    /// The number of iterations that use one sample.
    pub(crate) period: u64,
    /// The largest share of the rows that is copied for a period: the sample and the validation rows, with a margin.
    pub(crate) max_copied_share: f64,
}

impl SamplingPlan {
    /// Returns the plan for a table with this many rows and classes, or `None` if the fit uses all rows.
    pub(crate) fn new(params: &Params, rows: f64, classes: usize) -> Option<Self> {
        let needs_all_rows =
            ObjectiveKind::from_params(params).renews_leaves() || params.bool("linear_trend");
        if needs_all_rows {
            return None;
        }
        let rate = match params.float("gradient_sampling") {
            given if given > 0.0 => (given < 1.0).then_some(given)?,
            _ => default_rate(params, rows, classes)?,
        };
        let period = (PERIOD_STEP / params.float("learning_rate")).round().clamp(1.0, MAX_PERIOD) as u64;
        let held_out = if params.bool("early_stopping") { params.float("validation_fraction") } else { 0.0 };
        Some(Self { rate, period, max_copied_share: (1.25 * rate + held_out).min(0.75) })
    }

    /// Returns the highest multiplicity of a row.
    pub(crate) fn max_multiplicity(self) -> f64 {
        (MAX_MULTIPLICITY * DEFAULT_RATES.0 / self.rate).ceil().max(MAX_MULTIPLICITY)
    }
}

/// Returns the rate that leaves the trees enough rows, or `None` if the table is too small to gain from sampling.
fn default_rate(params: &Params, rows: f64, classes: usize) -> Option<f64> {
    let depth = params.int("max_depth");
    let by_depth = if (1..32).contains(&depth) { 1 << depth } else { i64::MAX };
    let leaves = params.int("max_leaves").min(by_depth) as f64;
    let per_leaf = MIN_ROWS_PER_LEAF.max(MIN_LEAF_MARGIN * params.int("min_samples_leaf") as f64);
    let wanted = MIN_ROWS.max(MIN_ROWS_PER_CLASS * classes as f64).max(per_leaf * leaves);
    let rate = wanted / (rows * params.float("subsample"));
    let (lowest, highest) = DEFAULT_RATES;
    (rate <= highest).then(|| rate.max(lowest))
}

/// The binned rows of the pilot, and their sample weights.
struct Pilot {
    table: BinnedTable,
    weights: Vec<f64>,
}

impl Pilot {
    /// Returns the pilot of a fit from the cache, or builds and caches it.
    fn load(fit: &Fit, bins: &Bins, objective: &BoostingObjective) -> Result<Arc<Self>, WorkError> {
        let key = Digest::of_value(&("pilot", bins.digest()));
        if let Some(pilot) = fit.rows.recall(key).and_then(|cached| cached.downcast().ok()) {
            return Ok(pilot);
        }
        let sample = fit.rows.shared_sample()?;
        let step = sample.rows.len().div_ceil(PILOT_ROWS).max(1);
        let chosen = Vec::from_iter((0..sample.rows.len()).step_by(step));
        let y = chosen.iter().map(|&row| sample.y[row]).collect();
        let table = BinnedTable::from_matrix(bins, &sample.x.select(Axis(0), &chosen), y);
        let row_ids = Vec::from_iter(chosen.iter().map(|&row| sample.rows[row]));
        let weights = objective.row_weights(fit, &row_ids)?;
        let pilot = Arc::new(Self { table, weights });
        fit.rows.keep(key, pilot.table.bytes() + size_of_val(&pilot.weights[..]), pilot.clone());
        Ok(pilot)
    }
}

/// Draws the samples of a fit.
pub(crate) struct RowSampler {
    pub(crate) plan: SamplingPlan,
    seed: u64,
    pilot: Arc<Pilot>,
    /// The raw scores of the pilot, and the number of trees that they include.
    scores: Vec<f64>,
    pub(crate) trees: usize,
    /// The factor on the gradients of each class.
    class_factors: Vec<f64>,
}

impl RowSampler {
    /// Returns a sampler that has none of the trees of `ensemble` yet, or `None` if the fit uses all rows.
    pub(crate) fn new(
        fit: &Fit,
        bins: &Bins,
        objective: &BoostingObjective,
        ensemble: &TreeEnsemble,
    ) -> Result<Option<Self>, WorkError> {
        let Some(plan) = objective.sampling else { return Ok(None) };
        let pilot = Pilot::load(fit, bins, objective)?;
        let scores = ensemble.base().repeat(pilot.table.rows());
        // The classes that are drawn in full take at most half of the sample.
        let few_rows = plan.rate * objective.rows as f64 / (2 * objective.classes()) as f64;
        let factor = |(class, rows): (usize, u64)| {
            if (rows as f64) < few_rows { ALWAYS_DRAWN } else { objective.weight(class) }
        };
        let mut class_factors = Vec::from_iter(fit.rows.class_rows().into_iter().enumerate().map(factor));
        class_factors.resize(objective.classes(), 1.0);
        Ok(Some(Self { plan, seed: fit.seed, pilot, scores, trees: 0, class_factors }))
    }

    /// Adds the fit's next trees to the raw scores of the pilot.
    pub(crate) fn add_trees(
        &mut self,
        trees: &[Tree],
        bins: &Bins,
        objective: &BoostingObjective,
        interrupt: &Interrupt,
    ) -> Result<(), WorkError> {
        let columns = (objective.outputs, self.trees % objective.outputs);
        self.trees += trees.len();
        add_stored_trees(&mut self.scores, columns, bins, &self.pilot.table, trees, interrupt)
    }

    /// Returns the multiplicity of each row, which is 0 unless it is drawn. The sampler and `scores` must include the same
    /// trees.
    pub(crate) fn draw(
        &self,
        objective: &BoostingObjective,
        table: &BinnedTable,
        weights: &[f64],
        scores: &[f64],
        interrupt: &Interrupt,
    ) -> Result<Vec<u8>, WorkError> {
        let threshold = self.threshold(objective);
        let max = self.plan.max_multiplicity();
        let seed = rng::draw(rng::draw(self.seed, u64::MAX - 1), self.trees as u64);
        let targets = Targets { y: &table.y, weights, multiplicities: &[] };
        let mut drawn = vec![0; table.rows()];
        let slice_rows = objective.rows_per_check();
        for (slice, drawn) in drawn.chunks_mut(slice_rows).enumerate() {
            interrupt.check()?;
            drawn.par_chunks_mut(BATCH_ROWS).enumerate().for_each(|(batch, drawn)| {
                let first = slice * slice_rows + batch * BATCH_ROWS;
                let sizes = &mut [0.0; BATCH_ROWS][..drawn.len()];
                gradient_sizes(objective, &self.class_factors, (targets, first), scores, sizes);
                draw_batch(seed, threshold, max, &table.row_ids[first..], sizes, drawn);
            });
        }
        Ok(drawn)
    }

    /// Returns the highest threshold at which a sample of the pilot has the planned rate.
    fn threshold(&self, objective: &BoostingObjective) -> f64 {
        let Pilot { table, weights } = &*self.pilot;
        let mut sizes = vec![0.0; table.rows()];
        let targets = Targets { y: &table.y, weights, multiplicities: &[] };
        gradient_sizes(objective, &self.class_factors, (targets, 0), &self.scores, &mut sizes);
        let max = self.plan.max_multiplicity();
        // Probabilities are summed in fixed point.
        let one = 1u32 << 16;
        let wanted = (self.plan.rate * sizes.len() as f64 * f64::from(one)) as u32;
        let expected = |threshold: f64| -> u32 {
            sizes.iter().map(|&size| one / u32::from(multiplicity(threshold, size, max))).sum()
        };
        // Positive floats have the order of their bits, so this bisects the exponent and eight bits of the mantissa.
        let mut threshold = 0.0_f64;
        for bit in (44..63).rev() {
            let higher = f64::from_bits(threshold.to_bits() | 1 << bit);
            if higher.is_finite() && expected(higher) >= wanted {
                threshold = higher;
            }
        }
        if objective.link == Link::Identity {
            return threshold.max(f64::MIN_POSITIVE);
        }
        let lightest = (0..objective.classes()).map(|class| objective.weight(class)).fold(f64::MAX, f64::min);
        threshold.max(MIN_LOG_LOSS_THRESHOLD * lightest)
    }
}

/// Returns the inverse of the probability with which a row of this gradient size is drawn.
#[inline(always)]
fn multiplicity(threshold: f64, size: f64, max: f64) -> u8 {
    (threshold / size).max(1.0).min(max) as u8
}

/// Writes the multiplicities of the rows with these indices and gradient sizes.
#[multiversion(targets("x86_64+avx2"))]
fn draw_batch(seed: u64, threshold: f64, max: f64, row_ids: &[u64], sizes: &[f64], drawn: &mut [u8]) {
    drawn.iter_mut().zip(sizes).for_each(|(slot, &size)| *slot = multiplicity(threshold, size, max));
    for (slot, &row) in drawn.iter_mut().zip(row_ids) {
        let is_drawn = (rng::draw(seed, row) >> 32) * u64::from(*slot) < 1 << 32;
        *slot *= u8::from(is_drawn);
    }
}

/// Writes the weighted gradient magnitudes of consecutive rows, starting at row `first`. With more than two classes, that of
/// the row's own class is the largest.
#[multiversion(targets("x86_64+avx2"))]
fn gradient_sizes(
    objective: &BoostingObjective,
    class_factors: &[f64],
    rows: (Targets, usize),
    scores: &[f64],
    sizes: &mut [f64],
) {
    let (targets, first) = rows;
    let outputs = objective.outputs;
    let y = &targets.y[first..][..sizes.len()];
    let scores = &scores[first * outputs..][..sizes.len() * outputs];
    let slots = sizes.iter_mut().zip(y).zip(scores);
    match (objective.link, objective.loss) {
        (_, Some(loss)) => slots.for_each(|((size, &y), &score)| *size = loss.derivatives(y, score).0.abs()),
        (Link::Identity | Link::Mean, None) => slots.for_each(|((size, y), score)| *size = (y - score).abs()),
        (Link::Logistic, None) => {
            let [first_factor, second_factor] = [class_factors[0], class_factors[1]];
            for ((size, &y), &score) in slots {
                let p = probability(score);
                *size = if y < 1.0 { first_factor * p } else { second_factor * (1.0 - p) };
            }
        }
        (Link::Softmax | Link::Shares, None) => {
            let mut block = vec![0.0; PROBABILITY_BLOCK_ROWS * outputs];
            let rows = sizes.chunks_mut(PROBABILITY_BLOCK_ROWS).zip(y.chunks(PROBABILITY_BLOCK_ROWS));
            for ((sizes, y), scores) in rows.zip(scores.chunks(PROBABILITY_BLOCK_ROWS * outputs)) {
                softmax_block(scores, &mut block);
                for (lane, (size, &y)) in sizes.iter_mut().zip(y).enumerate() {
                    let class = class_index(y, outputs) as usize;
                    *size = class_factors[class] * (1.0 - block[class * PROBABILITY_BLOCK_ROWS + lane]);
                }
            }
        }
    }
    let weights = targets.weights.get(first..).unwrap_or_default();
    sizes.iter_mut().zip(weights).for_each(|(size, weight)| *size *= weight);
}
