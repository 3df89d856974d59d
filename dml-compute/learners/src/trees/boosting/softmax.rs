//! The class probabilities of the training rows in multiclass boosting, and their derivatives.
//!
//! Each tree reads the probabilities of one class, so a block of rows is stored class by class. That layout also
//! allows SIMD across rows.

use multiversion::multiversion;
use rayon::prelude::*;

use super::objective::{BoostingObjective, GradientBounds, ROWS_PER_BATCH, SoftmaxNormalizer};
use crate::trees::{
    forests::cart::class_index,
    histograms::stats::{Quantizer, ROUNDING_BIAS},
    intrinsics::prefetch,
};

/// The number of rows per block.
pub(crate) const PROBABILITY_BLOCK_ROWS: usize = 64;
/// The prefetch distance when the probabilities of one class are read.
const PREFETCH_BLOCKS: usize = 3;

/// One number for each row of a block.
type Lanes = [f64; PROBABILITY_BLOCK_ROWS];

/// Returns the position of a row's prediction for output `k`. With one output, that is the row's index.
#[inline]
pub(crate) fn stored_index(row: usize, k: usize, outputs: usize) -> usize {
    let block = row / PROBABILITY_BLOCK_ROWS;
    (block * outputs + k) * PROBABILITY_BLOCK_ROWS + row % PROBABILITY_BLOCK_ROWS
}

/// Fills a block with the probabilities of the rows whose raw scores are `scores`, in row-major order. They are
/// bit-identical to those of [`softmax`](crate::trees::prediction::ensemble::softmax). The last block may have fewer rows.
///
/// Returns the maximum score and the sum of exponentials of each row.
#[multiversion(targets("x86_64+avx2"))]
pub(super) fn softmax_block(scores: &[f64], block: &mut [f64]) -> (Lanes, Lanes) {
    let classes: &mut [Lanes] = block.as_chunks_mut().0;
    for (lane, row) in (0..PROBABILITY_BLOCK_ROWS).zip(scores.chunks(classes.len())) {
        classes.iter_mut().zip(row).for_each(|(class, &score)| class[lane] = score);
    }
    let mut maxima: Lanes = [f64::NEG_INFINITY; _];
    for class in &*classes {
        maxima.iter_mut().zip(class).for_each(|(max, &score)| *max = max.max(score));
    }
    let mut totals: Lanes = [0.0; _];
    for class in &mut *classes {
        class.iter_mut().zip(&maxima).for_each(|(score, max)| *score -= max);
        exponentiate(class);
        totals.iter_mut().zip(&*class).for_each(|(total, power)| *total += power);
    }
    for class in classes {
        class.iter_mut().zip(&totals).for_each(|(power, total)| *power /= total);
    }
    (maxima, totals)
}

/// Replaces non-positive numbers by their exponentials.
#[inline(always)]
fn exponentiate(exponents: &mut [f64]) {
    if exponents.iter().fold(true, |all, &exponent| all & (exponent >= MIN_EXPONENT)) {
        exponents.iter_mut().for_each(|exponent| *exponent = exp_non_positive(*exponent));
    } else {
        exponents.iter_mut().for_each(|exponent| *exponent = libm::exp(*exponent));
    }
}

/// Returns each row's probability of class `k`, bit-identical to that of [`softmax_block`].
pub(crate) fn class_probabilities(normalizers: &[SoftmaxNormalizer], scores: &[f64], k: usize) -> Vec<f64> {
    let Some(classes) = scores.len().checked_div(normalizers.len()) else { return Vec::new() };
    let mut column: Vec<f64> = scores.par_chunks(classes).map(|scores| scores[k]).collect();
    let batches = column.par_chunks_mut(ROWS_PER_BATCH).zip(normalizers.par_chunks(ROWS_PER_BATCH));
    batches.for_each(|(scores, normalizers)| normalize(scores, normalizers));
    column
}

/// Replaces one raw score of each row by its probability.
#[multiversion(targets("x86_64+avx2"))]
fn normalize(scores: &mut [f64], normalizers: &[SoftmaxNormalizer]) {
    scores.iter_mut().zip(normalizers).for_each(|(score, row)| *score -= row.max);
    exponentiate(scores);
    scores.iter_mut().zip(normalizers).for_each(|(power, row)| *power /= row.total);
}

/// Writes the packed derivatives of class `k` for consecutive rows, and returns their largest magnitudes. `y` has
/// the rows' classes, and `blocks` starts with their probabilities.
#[multiversion(targets("x86_64+avx2"))]
pub(super) fn packed_class_derivatives(
    objective: &BoostingObjective,
    quantizer: Quantizer<3>,
    k: usize,
    y: &[f64],
    multiplicities: &[u8],
    blocks: &[f64],
    words: &mut [i64],
) -> GradientBounds {
    let mut max_gradients: Lanes = [0.0; _];
    let mut max_hessians: Lanes = [0.0; _];
    let mut weights: Lanes = [1.0; _];
    let mut counts: Lanes = [1.0; _];
    let mut multiplicities = multiplicities.chunks(PROBABILITY_BLOCK_ROWS);
    let last_class = (objective.outputs - 1) as f64;
    let hessian_factor = objective.hessian_factor();
    let blocks = blocks.as_chunks::<PROBABILITY_BLOCK_ROWS>().0[k..].iter().step_by(objective.outputs);
    let rows = y.chunks(PROBABILITY_BLOCK_ROWS).zip(words.chunks_mut(PROBABILITY_BLOCK_ROWS));
    for ((y, words), probabilities) in rows.zip(blocks) {
        // The hardware does not foresee the jump to the class's probabilities in a later block.
        let ahead = PREFETCH_BLOCKS * objective.outputs * PROBABILITY_BLOCK_ROWS;
        (0..PROBABILITY_BLOCK_ROWS).step_by(8).for_each(|lane| prefetch!(probabilities, ahead + lane));
        if objective.has_class_weights() {
            let weight = |y: f64| objective.weight(class_index(y, objective.outputs) as usize);
            weights.iter_mut().zip(y).for_each(|(slot, &y)| *slot = weight(y));
        }
        let block_counts = multiplicities.next().unwrap_or_default();
        counts.iter_mut().zip(block_counts).for_each(|(slot, &count)| *slot = f64::from(count));
        for lane in 0..y.len().min(words.len()).min(PROBABILITY_BLOCK_ROWS) {
            let is_class = y[lane].clamp(0.0, last_class).trunc() == k as f64;
            let weight = if counts[lane] > 0.0 { weights[lane] } else { 0.0 };
            let (gradient, hessian) = derivatives(weight, is_class, probabilities[lane], hessian_factor);
            max_gradients[lane] = max_gradients[lane].max(gradient.abs());
            max_hessians[lane] = max_hessians[lane].max(hessian.abs());
            words[lane] = quantizer.word(gradient * counts[lane], hessian * counts[lane]);
        }
    }
    let [gradient, hessian] =
        [max_gradients, max_hessians].map(|lanes| lanes.into_iter().fold(0.0, f64::max));
    GradientBounds { gradient, hessian }
}

/// Returns the negative gradient and the Hessian of one output for a weighted row. `p` is the probability of the
/// output's class, and `is_class` is true if the row is in it.
#[inline(always)]
pub(crate) fn derivatives(weight: f64, is_class: bool, p: f64, hessian_factor: f64) -> (f64, f64) {
    let label = if is_class { 1.0 } else { 0.0 };
    (weight * (label - p), weight * (hessian_factor * p * (1.0 - p)))
}

/// The lowest argument of [`exp_non_positive`], whose result must be a normal float.
const MIN_EXPONENT: f64 = -700.0;

/// Returns the same bits as [`libm::exp`] for `x` in [`MIN_EXPONENT`]`..=0`, but has no branches.
///
/// The steps and constants are those of FreeBSD's `e_exp.c` (Sun Microsystems 2004), which `libm` ports: reduce
/// `x` to `k ln 2 + r`, and approximate `exp(r)` by a rational function.
#[inline(always)]
fn exp_non_positive(x: f64) -> f64 {
    const LN_2_HIGH: f64 = f64::from_bits(0x3fe6_2e42_fee0_0000);
    const LN_2_LOW: f64 = f64::from_bits(0x3dea_39ef_3579_3c76);
    const COEFFICIENTS: [u64; 5] = [
        0x3fc5_5555_5555_553e,
        0xbf66_c16c_16be_bd93,
        0x3f11_566a_af25_de2c,
        0xbebb_bd41_c5d2_6bf1,
        0x3e66_3769_72be_a4d0,
    ];
    // The original compares the high 32 bits of the magnitude.
    let is_at_least = |high_bits: u64| -x >= f64::from_bits(high_bits << 32);

    let nearest = (std::f64::consts::LOG2_E * x - 0.5).trunc();
    let near_zero = if is_at_least(0x3fd6_2e43) { -1.0 } else { 0.0 };
    let k = if is_at_least(0x3ff0_a2b2) { nearest } else { near_zero };
    let high = x - k * LN_2_HIGH;
    let low = k * LN_2_LOW;
    let r = high - low;

    let [p1, p2, p3, p4, p5] = COEFFICIENTS.map(f64::from_bits);
    let square = r * r;
    let c = r - square * (p1 + square * (p2 + square * (p3 + square * (p4 + square * p5))));
    let exp_r = 1.0 + (r * c / (2.0 - c) - low + high);
    let power_of_two = f64::from_bits((k + ROUNDING_BIAS).to_bits().wrapping_add(1023) << 52);
    if is_at_least(0x3e30_0001) { exp_r * power_of_two } else { 1.0 + x }
}

#[cfg(test)]
mod tests {
    use dml_core::rng;

    use super::*;
    use crate::trees::prediction::ensemble::softmax;

    #[test]
    fn the_exponential_has_the_same_bits_as_libm() {
        // Both sides of each branch of the original, and of each step of `k`.
        let branches = [0x3e30_0001, 0x3fd6_2e43, 0x3ff0_a2b2].map(|high: u64| -f64::from_bits(high << 32));
        let steps = (0..1009).map(|k| -(f64::from(k) + 0.5) * std::f64::consts::LN_2);
        let edges = branches.into_iter().chain(steps).flat_map(|x| [x.next_down(), x, x.next_up()]);
        let magnitudes = (0..200_000).map(|i| -libm::exp(rng::uniform(1, i) * 30.0 - 24.0));
        let uniform = (0..200_000).map(|i| rng::uniform(2, i) * MIN_EXPONENT);
        for x in edges.chain(magnitudes).chain(uniform).chain([0.0, -0.0, -5e-324, MIN_EXPONENT]) {
            assert_eq!(exp_non_positive(x).to_bits(), libm::exp(x).to_bits(), "{x:e}");
        }
    }

    #[test]
    fn a_block_has_the_probabilities_of_each_row() {
        // With the larger spread, some exponentials underflow.
        for (rows, classes, spread) in [(64, 3, 10.0), (17, 20, 10.0), (64, 5, 900.0), (1, 4, 900.0)] {
            let mut scores: Vec<f64> =
                (0..rows * classes).map(|i| rng::uniform(3, i as u64) * spread).collect();
            let mut block = vec![0.0; PROBABILITY_BLOCK_ROWS * classes];
            let (maxima, totals) = softmax_block(&scores, &mut block);
            let normalizer = |row: usize| SoftmaxNormalizer { max: maxima[row], total: totals[row] };
            let normalizers = Vec::from_iter((0..rows).map(normalizer));
            let columns = Vec::from_iter((0..classes).map(|k| class_probabilities(&normalizers, &scores, k)));
            scores.chunks_mut(classes).for_each(softmax);
            for (i, expected) in scores.into_iter().enumerate() {
                assert_eq!(block[stored_index(i / classes, i % classes, classes)], expected);
                assert_eq!(columns[i % classes][i / classes], expected);
            }
        }
    }
}
