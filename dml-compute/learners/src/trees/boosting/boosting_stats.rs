//! The conversion of a boosting objective's derivatives to the quantized statistics that a tree is grown on.

use multiversion::multiversion;
use rayon::prelude::*;

use super::{
    logistic::packed_derivatives,
    objective::{BoostingObjective, GradientBounds, ROWS_PER_BATCH},
    softmax::{packed_class_derivatives, stored_index},
};
use crate::trees::{
    forests::cart::class_index,
    growth::split_rules::SplitRules,
    histograms::{
        histogram_codec::{pack, unpack},
        stats::{GradientStats, Quantizer, SplitStats},
    },
    prediction::ensemble::Link,
};

/// The number of rows whose predictions are gathered at once.
const GATHER_ROWS: usize = 512;
/// The minimum number of words that one thread zeroes.
const ZEROED_ROWS: usize = 1 << 17;

/// The targets of a table and its [sample weights](BoostingObjective::row_weights).
#[derive(Clone, Copy, Default)]
pub(crate) struct Targets<'a> {
    pub(crate) y: &'a [f64],
    /// Empty if the fit is not weighted.
    pub(crate) weights: &'a [f64],
    /// The number of rows that each stands for in a [sample](super::row_sampling). Empty if all are 1. The largest
    /// derivatives leave out this factor, and the rows for which it is 0.
    pub(crate) multiplicities: &'a [u8],
}

impl<'a> Targets<'a> {
    /// Returns the multiplicities of `len` rows from row `first` on, or nothing if all are 1.
    fn multiplicities_of(&self, first: usize, len: usize) -> &'a [u8] {
        self.multiplicities.get(first..first + len).unwrap_or_default()
    }

    #[inline]
    pub(crate) fn weight(&self, row: usize) -> f64 {
        self.weights.get(row).copied().unwrap_or(1.0)
    }
}

/// Statistics that can hold the derivatives of an objective with the matching
/// [layout](BoostingObjective::layout).
pub(crate) trait QuantizedDerivatives: Sized {
    /// Computes the statistics of output `k`, and returns them with the largest derivatives that occurred.
    /// `predict` returns a row's prediction (see [`BoostingObjective::derivatives`]).
    fn compute_with(
        objective: &BoostingObjective,
        k: usize,
        bounds: GradientBounds,
        targets: Targets,
        predict: impl Fn(usize) -> f64 + Sync,
    ) -> (Self, GradientBounds);

    /// Does the same as [`Self::compute_with`], given all predictions (see [`stored_index`]). With no rows,
    /// the result can still score histograms that were built elsewhere.
    fn compute(
        objective: &BoostingObjective,
        k: usize,
        bounds: GradientBounds,
        targets: Targets,
        predicted: &[f64],
    ) -> (Self, GradientBounds) {
        Self::compute_with(objective, k, bounds, targets, |row| {
            predicted[stored_index(row, k, objective.outputs)]
        })
    }
}

/// Gradient statistics for one output of a boosted model.
pub(crate) trait BoostingStats: SplitStats + QuantizedDerivatives + Send + 'static {
    /// The number of values per bin.
    const CHANNELS: usize;

    /// Sets the L2 penalty, the learning rate and the restrictions on the tree.
    fn configured(self, l2: f64, rate: f64, rules: SplitRules) -> Self;

    /// See [`GradientStats::swap_words`].
    fn swap_words(&mut self, words: Vec<i64>) -> Vec<i64>;

    /// See [`pack`].
    fn pack(cells: &[i64], into: &mut Vec<u8>);

    /// See [`unpack`].
    fn unpack<'a>(bytes: &'a [u8], cells: &mut [i64]) -> Option<&'a [u8]>;
}

impl<const C: usize, const WIDE: bool> BoostingStats for GradientStats<C, WIDE>
where
    Self: QuantizedDerivatives,
{
    const CHANNELS: usize = C;

    fn configured(self, l2: f64, rate: f64, rules: SplitRules) -> Self {
        self.regularized(l2, rate).with_rules(rules)
    }

    fn swap_words(&mut self, words: Vec<i64>) -> Vec<i64> {
        Self::swap_words(self, words)
    }

    fn pack(cells: &[i64], into: &mut Vec<u8>) {
        pack::<C>(cells, into);
    }

    fn unpack<'a>(bytes: &'a [u8], cells: &mut [i64]) -> Option<&'a [u8]> {
        unpack::<C>(bytes, cells)
    }
}

impl QuantizedDerivatives for GradientStats<2> {
    fn compute_with(
        objective: &BoostingObjective,
        _: usize,
        bounds: GradientBounds,
        targets: Targets,
        predict: impl Fn(usize) -> f64 + Sync,
    ) -> (Self, GradientBounds) {
        let y = targets.y;
        let quantizer = Quantizer::<2>::new(bounds.gradient);
        let word = |_, (gradient, _), count: u8| quantizer.word(gradient, count.into());
        let (words, observed) = match objective.loss {
            None => words(targets, predict, |row, score| (y[row] - score, 1.0), word),
            Some(loss) => words(targets, predict, |row, score| loss.derivatives(y[row], score), word),
        };
        (quantizer.stats(words), observed)
    }
}

impl QuantizedDerivatives for GradientStats<3> {
    fn compute_with(
        objective: &BoostingObjective,
        k: usize,
        bounds: GradientBounds,
        targets: Targets,
        predict: impl Fn(usize) -> f64 + Sync,
    ) -> (Self, GradientBounds) {
        debug_assert_eq!(objective.link, Link::Softmax, "`compute` handles two classes");
        let y = targets.y;
        let quantizer = packed_quantizer(objective, bounds);
        let (words, observed) = words(
            targets,
            predict,
            |row, p| objective.softmax_derivatives(class_index(y[row], objective.outputs) as usize, k, p),
            |_, (gradient, hessian), count| {
                quantizer.word(gradient * f64::from(count), hessian * f64::from(count))
            },
        );
        (quantizer.stats(words), observed)
    }

    fn compute(
        objective: &BoostingObjective,
        k: usize,
        bounds: GradientBounds,
        targets: Targets,
        predicted: &[f64],
    ) -> (Self, GradientBounds) {
        let quantizer = packed_quantizer(objective, bounds);
        let weights = [0, 1].map(|class| objective.weight(class));
        let mut words = zeroed_words(targets.y.len());
        let inputs = targets
            .y
            .par_chunks(ROWS_PER_BATCH)
            .zip(predicted.par_chunks(ROWS_PER_BATCH * objective.outputs));
        let blocks = words.par_chunks_mut(ROWS_PER_BATCH).zip(inputs).enumerate();
        let block_bounds = blocks.map(|(block, (words, (y, predicted)))| {
            let counts = targets.multiplicities_of(block * ROWS_PER_BATCH, y.len());
            match objective.link == Link::Logistic {
                true => packed_derivatives(quantizer, weights, y, predicted, counts, words),
                false => packed_class_derivatives(objective, quantizer, k, y, counts, predicted, words),
            }
        });
        let observed = block_bounds.reduce(GradientBounds::default, GradientBounds::max);
        (quantizer.stats(words), observed)
    }
}

impl QuantizedDerivatives for GradientStats<3, true> {
    fn compute_with(
        objective: &BoostingObjective,
        k: usize,
        bounds: GradientBounds,
        targets: Targets,
        predict: impl Fn(usize) -> f64 + Sync,
    ) -> (Self, GradientBounds) {
        let max_weight = objective.max_row_weight() * objective.max_multiplicity();
        let quantizer = Quantizer::<3, true>::new(bounds.gradient * max_weight, bounds.hessian * max_weight);
        let quantizer = quantizer.for_rows(objective.rows);
        let (words, observed) = words(
            targets,
            predict,
            |row, predicted| objective.derivatives(k, targets.y[row], predicted),
            |row, (gradient, hessian), count| {
                let weight = targets.weight(row) * f64::from(count);
                quantizer.word(gradient * weight, hessian * weight)
            },
        );
        (quantizer.stats(words), observed)
    }
}

fn packed_quantizer(objective: &BoostingObjective, bounds: GradientBounds) -> Quantizer<3> {
    let factor = objective.max_multiplicity();
    Quantizer::<3>::new(bounds.gradient * factor, bounds.hessian * factor)
}

/// Allocates the words of a tree. On a large table, the other threads would idle while one zeroes them.
fn zeroed_words(rows: usize) -> Vec<i64> {
    (0..rows).into_par_iter().with_min_len(ZEROED_ROWS).map(|_| 0).collect()
}

/// Returns the packed derivatives of all rows (see [`SplitStats`]) and their largest magnitudes.
fn words(
    targets: Targets,
    predict: impl Fn(usize) -> f64 + Sync,
    derivatives: impl Fn(usize, f64) -> (f64, f64) + Sync,
    word: impl Fn(usize, (f64, f64), u8) -> i64 + Sync,
) -> (Vec<i64>, GradientBounds) {
    let mut words = zeroed_words(targets.y.len());
    let blocks = words.par_chunks_mut(GATHER_ROWS).with_min_len(ROWS_PER_BATCH / GATHER_ROWS).enumerate();
    let block_bounds = blocks.map(|(block, words)| {
        let first = block * GATHER_ROWS;
        block_words(
            first,
            targets.multiplicities_of(first, words.len()),
            words,
            &predict,
            &derivatives,
            &word,
        )
    });
    let bounds = block_bounds.reduce(GradientBounds::default, GradientBounds::max);
    (words, bounds)
}

/// Does the work of [`words`] for at most [`GATHER_ROWS`] rows, from row `first` on. Each step has its own loop, so
/// that one that cannot use SIMD does not hold back the others.
#[multiversion(targets("x86_64+avx2"))]
fn block_words(
    first: usize,
    counts: &[u8],
    words: &mut [i64],
    predict: &impl Fn(usize) -> f64,
    derivatives: &impl Fn(usize, f64) -> (f64, f64),
    word: &impl Fn(usize, (f64, f64), u8) -> i64,
) -> GradientBounds {
    let rows = words.len().min(GATHER_ROWS);
    let mut predicted = [0.0; GATHER_ROWS];
    let mut gradients = [0.0; GATHER_ROWS];
    let mut hessians = [0.0; GATHER_ROWS];
    for (i, predicted) in predicted[..rows].iter_mut().enumerate() {
        *predicted = predict(first + i);
    }
    for i in 0..rows {
        (gradients[i], hessians[i]) = derivatives(first + i, predicted[i]);
    }
    if counts.is_empty() {
        for i in 0..rows {
            words[i] = word(first + i, (gradients[i], hessians[i]), 1);
        }
    } else {
        for (i, &count) in counts[..rows].iter().enumerate() {
            gradients[i] = if count > 0 { gradients[i] } else { 0.0 };
            hessians[i] = if count > 0 { hessians[i] } else { 0.0 };
            words[i] = word(first + i, (gradients[i], hessians[i]), count);
        }
    }
    // The bits of non-negative floats have the same order, and unlike floats can be compared in any sequence.
    let mut max_gradient = 0;
    let mut max_hessian = 0;
    for i in 0..rows {
        let bounds = GradientBounds::of((gradients[i], hessians[i]));
        max_gradient = max_gradient.max(bounds.gradient.to_bits());
        max_hessian = max_hessian.max(bounds.hessian.to_bits());
    }
    GradientBounds { gradient: f64::from_bits(max_gradient), hessian: f64::from_bits(max_hessian) }
}
