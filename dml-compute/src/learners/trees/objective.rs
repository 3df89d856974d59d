//! The loss functions of gradient boosting and their quantized derivatives.
//!
//! Derivatives are quantized to integers, and all shards must use the same scale for their histograms to add
//! up. The scale is derived from the largest derivative over all rows in the previous iteration, and from how
//! much that iteration's leaves can have changed it. Every worker can therefore compute it without an extra
//! round.

use dml_core::Task;
use rayon::prelude::*;
use serde::{Deserialize, Serialize};

use super::{
    binned_tree::SCORES_PER_CHECK,
    cart::class_index,
    ensemble::{Link, softmax},
    histogram_codec::{pack, unpack},
    interrupt::Interrupt,
    logistic::{derivatives, packed_derivatives, probability},
    stats::{GradientStats, Quantizer, SplitStats},
};
use crate::{error::WorkError, learner::Fit};

/// The number of rows per parallel batch.
pub(crate) const ROWS_PER_BATCH: usize = 1 << 12;

/// The number of rows whose predictions are gathered at once.
const GATHER_ROWS: usize = 512;

/// Upper bounds on the magnitudes of one output's gradients and Hessians.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct GradientBounds {
    pub(crate) gradient: f64,
    pub(crate) hessian: f64,
}

impl GradientBounds {
    /// Returns bounds that cover the rows of both.
    pub(crate) fn max(self, other: Self) -> Self {
        Self { gradient: self.gradient.max(other.gradient), hessian: self.hessian.max(other.hessian) }
    }

    /// Returns the bounds for a single row, treating NaN as 0.
    #[inline]
    fn of((gradient, hessian): (f64, f64)) -> Self {
        Self { gradient: f64::max(0.0, gradient.abs()), hessian: f64::max(0.0, hessian.abs()) }
    }
}

/// The terms that the softmax probabilities of one row share.
pub(super) struct SoftmaxNormalizer {
    max: f64,
    total: f64,
}

impl SoftmaxNormalizer {
    fn new(scores: &[f64]) -> Self {
        let max = scores.iter().copied().fold(f64::NEG_INFINITY, f64::max);
        Self { max, total: scores.iter().map(|score| libm::exp(score - max)).sum() }
    }

    /// Returns the probability for one of the row's raw scores, bit-identical to that of [`softmax`].
    pub(super) fn probability(&self, score: f64) -> f64 {
        libm::exp(score - self.max) / self.total
    }
}

/// A loss function with its class weights.
#[derive(Debug)]
pub(crate) struct BoostingObjective {
    pub(crate) link: Link,
    pub(crate) outputs: usize,
    /// The weight of each class. Empty if all rows have the same weight.
    weights: Vec<f64>,
    class_rows: Vec<u64>,
    /// The target statistics, for regression only.
    target: TargetSummary,
    /// The number of rows across all shards.
    pub(crate) rows: u64,
}

/// Statistics of a regression target.
#[derive(Debug, Default)]
struct TargetSummary {
    mean: f64,
    min: f64,
    max: f64,
}

/// The maximum ratio between two class weights. Derivatives are quantized relative to the largest one, so
/// with a higher ratio those of the common classes would round to zero.
const MAX_WEIGHT_RATIO: f64 = 2048.0;

impl BoostingObjective {
    pub(crate) fn new(fit: &Fit) -> Result<Self, WorkError> {
        let (link, outputs) = match (fit.task, fit.classes) {
            (Task::Regression, _) => (Link::Identity, 1),
            (Task::Classification, 2) => (Link::Logistic, 1),
            (Task::Classification, classes) => (Link::Softmax, classes.max(1)),
        };
        let balanced = fit.task == Task::Classification && fit.params.text("class_weight") == "balanced";
        let mut weights = if balanced { fit.class_weights() } else { Vec::new() };
        let max_weight = weights.iter().copied().fold(0.0, f64::max);
        weights.iter_mut().for_each(|weight| *weight = weight.max(max_weight / MAX_WEIGHT_RATIO));
        let class_rows = fit.rows.class_rows();
        let (target, rows) = match fit.task {
            Task::Regression => {
                let moments = fit.rows.target().ok_or_else(|| WorkError::Corrupt {
                    what: "the preprocessing statistics",
                    why: "the regression target has no summary".into(),
                })?;
                (TargetSummary { mean: moments.mean, min: moments.min, max: moments.max }, moments.count)
            }
            Task::Classification => (TargetSummary::default(), class_rows.iter().sum()),
        };
        Ok(Self { link, outputs, weights, class_rows, target, rows })
    }

    /// Returns the number of trees per iteration, which is 0 if there is only one class.
    pub(crate) fn trees_per_iteration(&self) -> usize {
        if self.link == Link::Softmax && self.outputs < 2 { 0 } else { self.outputs }
    }

    /// Returns the best constant raw scores: the mean target, the log-odds or the log class priors. A class
    /// without rows counts as half a row.
    pub(crate) fn base_scores(&self) -> Vec<f64> {
        let rows = |class: usize| {
            let count = self.class_rows.get(class).copied().filter(|&count| count > 0);
            count.map_or(0.5, |count| count as f64) * self.weight(class)
        };
        match self.link {
            Link::Identity | Link::Mean => vec![self.target.mean],
            Link::Logistic => vec![libm::log(rows(1) / rows(0))],
            Link::Softmax | Link::Shares => {
                (0..self.outputs).map(|k| libm::log(rows(k) / self.rows as f64)).collect()
            }
        }
    }

    /// Returns the weight of a row of this class.
    pub(crate) fn weight(&self, class: usize) -> f64 {
        self.weights.get(class).copied().unwrap_or(1.0)
    }

    /// Returns the number of classes, or 1 for regression.
    pub(crate) fn classes(&self) -> usize {
        if self.link == Link::Logistic { 2 } else { self.outputs }
    }

    /// Returns the derivative bounds of each output before the first tree.
    pub(crate) fn initial_bounds(&self) -> Vec<GradientBounds> {
        let base = self.base_scores();
        match self.link {
            Link::Identity | Link::Mean => {
                let max_residual =
                    f64::max((self.target.max - base[0]).abs(), (self.target.min - base[0]).abs());
                vec![GradientBounds { gradient: max_residual, hessian: 1.0 }]
            }
            Link::Logistic => {
                let p = probability(base[0]);
                let class_bounds =
                    (0..2).map(|class| GradientBounds::of(derivatives(self.weight(class), class as f64, p)));
                vec![class_bounds.fold(GradientBounds::default(), GradientBounds::max)]
            }
            Link::Softmax | Link::Shares => {
                let mut probabilities = base;
                softmax(&mut probabilities);
                let output_bounds = |k: usize| {
                    let classes = (0..self.outputs).map(|class| {
                        GradientBounds::of(self.softmax_derivatives(class, k, probabilities[k]))
                    });
                    classes.fold(GradientBounds::default(), GradientBounds::max)
                };
                (0..self.outputs).map(output_bounds).collect()
            }
        }
    }

    /// Returns the derivative bounds of each output after an iteration, given the bounds before it and the
    /// largest magnitude of its leaf values.
    ///
    /// A residual changes by at most the leaf value. A class's odds, and hence its probability and
    /// derivatives, grow by at most the exponential of the leaf value. With softmax the exponent doubles,
    /// because one class's score can rise while the others fall.
    pub(crate) fn next_bounds(&self, before: &[GradientBounds], max_leaf: f64) -> Vec<GradientBounds> {
        let max_weight = (0..self.classes()).map(|class| self.weight(class)).fold(0.0, f64::max);
        let (max_log_odds_change, max_hessian) = match self.link {
            Link::Identity | Link::Mean => {
                return before
                    .iter()
                    .map(|bounds| GradientBounds { gradient: bounds.gradient + max_leaf, hessian: 1.0 })
                    .collect();
            }
            Link::Logistic => (max_leaf, 0.25),
            Link::Softmax | Link::Shares => (2.0 * max_leaf, self.hessian_factor() / 4.0),
        };
        let growth = libm::exp(max_log_odds_change);
        let after = |bounds: &GradientBounds| GradientBounds {
            gradient: (bounds.gradient * growth).min(max_weight),
            hessian: (bounds.hessian * growth).min(max_weight * max_hessian),
        };
        before.iter().map(after).collect()
    }

    /// Returns the class probabilities for softmax. Returns `None` for the other losses, whose derivatives
    /// are computed directly from the raw scores.
    pub(crate) fn predictions(
        &self,
        scores: &[f64],
        interrupt: &Interrupt,
    ) -> Result<Option<Vec<f64>>, WorkError> {
        if self.link != Link::Softmax || self.outputs < 2 {
            return Ok(None);
        }
        let mut probabilities = Vec::with_capacity(scores.len());
        for scores in scores.chunks(self.rows_per_check() * self.outputs) {
            interrupt.check()?;
            let first = probabilities.len();
            probabilities.extend_from_slice(scores);
            let rows = probabilities[first..].par_chunks_mut(self.outputs);
            rows.with_min_len(ROWS_PER_BATCH / self.outputs + 1).for_each(softmax);
        }
        Ok(Some(probabilities))
    }

    /// Returns each row's [`SoftmaxNormalizer`], which replaces its probabilities if they take too much memory.
    pub(super) fn normalizers(
        &self,
        scores: &[f64],
        interrupt: &Interrupt,
    ) -> Result<Vec<SoftmaxNormalizer>, WorkError> {
        let mut normalizers = Vec::with_capacity(scores.len() / self.outputs);
        for scores in scores.chunks(self.rows_per_check() * self.outputs) {
            interrupt.check()?;
            normalizers.par_extend(scores.par_chunks(self.outputs).map(SoftmaxNormalizer::new));
        }
        Ok(normalizers)
    }

    /// Returns the number of rows whose raw scores are processed between two interrupt checks.
    pub(super) fn rows_per_check(&self) -> usize {
        SCORES_PER_CHECK.div_ceil(self.outputs)
    }

    /// Computes the softmax statistics of class `k`, and returns them with the largest derivatives that
    /// occurred. `probability` returns a row's probability of that class.
    pub(super) fn class_stats(
        &self,
        k: usize,
        bounds: GradientBounds,
        y: &[f64],
        probability: impl Fn(usize) -> f64 + Sync,
    ) -> (GradientStats<3>, GradientBounds) {
        let quantizer = Quantizer::<3>::new(bounds.gradient, bounds.hessian);
        let (words, observed) = Self::words(
            y.len(),
            |from, into| into.iter_mut().zip(from..).for_each(|(to, row)| *to = probability(row)),
            |row, p| self.softmax_derivatives(class_index(y[row], self.outputs) as usize, k, p),
            |(gradient, hessian)| quantizer.word(gradient, hessian),
        );
        (quantizer.stats(words), observed)
    }

    /// Returns K / (K - 1), by which Friedman's multiclass step scales the diagonal of the Hessian because
    /// the K classes are updated together.
    fn hessian_factor(&self) -> f64 {
        self.outputs as f64 / (self.outputs as f64 - 1.0)
    }

    /// Returns the negative gradient and the Hessian of output `k` for a row of `class`.
    #[inline]
    fn softmax_derivatives(&self, class: usize, k: usize, p: f64) -> (f64, f64) {
        let weight = self.weight(class);
        let label = if class == k { 1.0 } else { 0.0 };
        (weight * (label - p), weight * (self.hessian_factor() * p * (1.0 - p)))
    }

    /// Returns the packed derivatives of all rows (see [`SplitStats`]) and their largest magnitudes.
    /// `predict` fills a slice with the predictions for consecutive rows, starting at the given row.
    fn words(
        rows: usize,
        predict: impl Fn(usize, &mut [f64]) + Sync,
        derivatives: impl Fn(usize, f64) -> (f64, f64) + Sync,
        word: impl Fn((f64, f64)) -> i64 + Sync,
    ) -> (Vec<i64>, GradientBounds) {
        let mut words = vec![0; rows];
        let blocks = words.par_chunks_mut(GATHER_ROWS).with_min_len(ROWS_PER_BATCH / GATHER_ROWS).enumerate();
        let block_bounds = blocks.map(|(block, words)| {
            let mut predicted = [0.0; GATHER_ROWS];
            predict(block * GATHER_ROWS, &mut predicted[..words.len()]);
            let mut bounds = GradientBounds::default();
            for (i, (slot, predicted)) in words.iter_mut().zip(predicted).enumerate() {
                let pair = derivatives(block * GATHER_ROWS + i, predicted);
                bounds = bounds.max(GradientBounds::of(pair));
                *slot = word(pair);
            }
            bounds
        });
        let bounds = block_bounds.reduce(GradientBounds::default, GradientBounds::max);
        (words, bounds)
    }
}

/// Gradient statistics for one output of a boosted model.
pub(crate) trait BoostingStats: SplitStats + Send + 'static {
    /// The number of values per bin.
    const CHANNELS: usize;

    /// Computes the statistics of output `k` from the rows' targets and predictions (see
    /// [`BoostingObjective::predictions`]), and returns them with the largest derivatives that occurred. With
    /// no rows, the result can still score histograms that were built elsewhere.
    fn compute(
        objective: &BoostingObjective,
        k: usize,
        bounds: GradientBounds,
        y: &[f64],
        predicted: &[f64],
    ) -> (Self, GradientBounds);

    /// Sets the L2 penalty and the learning rate for leaf values.
    fn regularized(self, l2: f64, rate: f64) -> Self;

    /// See [`pack`].
    fn pack(cells: &[i64], into: &mut Vec<u8>);

    /// See [`unpack`].
    fn unpack<'a>(bytes: &'a [u8], cells: &mut [i64]) -> Option<&'a [u8]>;
}

impl BoostingStats for GradientStats<2> {
    const CHANNELS: usize = 2;

    fn compute(
        _: &BoostingObjective,
        _: usize,
        bounds: GradientBounds,
        y: &[f64],
        predicted: &[f64],
    ) -> (Self, GradientBounds) {
        let quantizer = Quantizer::<2>::new(bounds.gradient);
        let (words, observed) = BoostingObjective::words(
            y.len(),
            |from, into| into.copy_from_slice(&predicted[from..from + into.len()]),
            |row, predicted| (y[row] - predicted, 1.0),
            |(gradient, _)| quantizer.word(gradient, 1),
        );
        (quantizer.stats(words), observed)
    }

    fn regularized(self, l2: f64, rate: f64) -> Self {
        self.regularized(l2, rate)
    }

    fn pack(cells: &[i64], into: &mut Vec<u8>) {
        pack::<2>(cells, into);
    }

    fn unpack<'a>(bytes: &'a [u8], cells: &mut [i64]) -> Option<&'a [u8]> {
        unpack::<2>(bytes, cells)
    }
}

impl BoostingStats for GradientStats<3> {
    const CHANNELS: usize = 3;

    fn compute(
        objective: &BoostingObjective,
        k: usize,
        bounds: GradientBounds,
        y: &[f64],
        predicted: &[f64],
    ) -> (Self, GradientBounds) {
        if objective.link != Link::Logistic {
            return objective.class_stats(k, bounds, y, |row| predicted[row * objective.outputs + k]);
        }
        let quantizer = Quantizer::<3>::new(bounds.gradient, bounds.hessian);
        let weights = [0, 1].map(|class| objective.weight(class));
        let mut words = vec![0; y.len()];
        let blocks = words
            .par_chunks_mut(ROWS_PER_BATCH)
            .zip(y.par_chunks(ROWS_PER_BATCH).zip(predicted.par_chunks(ROWS_PER_BATCH)));
        let block_bounds =
            blocks.map(|(words, (y, log_odds))| packed_derivatives(quantizer, weights, y, log_odds, words));
        let observed = block_bounds.reduce(GradientBounds::default, GradientBounds::max);
        (quantizer.stats(words), observed)
    }

    fn regularized(self, l2: f64, rate: f64) -> Self {
        self.regularized(l2, rate)
    }

    fn pack(cells: &[i64], into: &mut Vec<u8>) {
        pack::<3>(cells, into);
    }

    fn unpack<'a>(bytes: &'a [u8], cells: &mut [i64]) -> Option<&'a [u8]> {
        unpack::<3>(bytes, cells)
    }
}
