//! The split statistics of CART trees with sample weights.
//!
//! Weights are rounded to integers, so sums are exact and do not depend on the order of the rows. Rows are
//! counted in a channel of their own, because `min_samples_leaf` and `min_samples_split` ignore weights.
//!
//! From its low bits to its high bits, a row's word holds its multiplicity in the bootstrap sample, its weight
//! and its target. The fields have no spare bits for sums, so each word is unpacked separately.

use super::stats::{MAX_WEIGHT, SplitStats, WideClassCounts, max_magnitude, quantization_scale};

const COUNT_BITS: u32 = MAX_WEIGHT.ilog2() + 1;
/// The precision of a weight, relative to the largest weight.
const WEIGHT_BITS: u32 = 26;
/// The precision of a residual, relative to the largest residual.
const RESIDUAL_BITS: u32 = 31;
const RESIDUAL_SHIFT: u32 = COUNT_BITS + WEIGHT_BITS;
/// The position of the class in a word, as in [`WideClassCounts`].
const CLASS_SHIFT: u32 = 32;
/// The value of one quantization step of a weight, if the largest weight is about 1.
const WEIGHT_UNIT: f64 = 1.0 / (1 << WEIGHT_BITS) as f64;

/// Rounds positive weights to integers, in proportion. No weight is rounded to zero.
pub(crate) fn quantize_weights(weights: &[f64]) -> Vec<u32> {
    let scale = quantization_scale(max_magnitude(weights.iter().copied()), WEIGHT_BITS as i32);
    let quantize = |weight: &f64| ((weight * scale).round() as u32).clamp(1, (1 << WEIGHT_BITS) - 1);
    weights.iter().map(quantize).collect()
}

fn pack(weight: u32, count: u32) -> i64 {
    i64::from(weight << COUNT_BITS | count.min(MAX_WEIGHT))
}

/// Returns a row's multiplicity, and its weight times its multiplicity.
#[inline]
fn unpack(word: i64) -> (i64, i64) {
    let count = word & ((1 << COUNT_BITS) - 1);
    let weight = (word >> COUNT_BITS) & ((1 << WEIGHT_BITS) - 1);
    (count, weight * count)
}

/// The statistics for weighted squared error. The sum of weighted residuals can exceed 64 bits, so the channels
/// are its high part, its low part, the weight and the row count.
pub(crate) struct WeightedResiduals {
    words: Vec<i64>,
    /// The value of one quantization step of a residual.
    residual_unit: f64,
    /// The constant that is added to every leaf value.
    offset: f64,
}

impl WeightedResiduals {
    /// Creates the statistics from each row's residual, [quantized weight](quantize_weights) and multiplicity.
    pub(crate) fn new(offset: f64, residuals: &[f64], weights: &[u32], count: impl Fn(usize) -> u32) -> Self {
        let sampled = residuals.iter().enumerate().filter(|(row, _)| count(*row) > 0);
        let scale = quantization_scale(max_magnitude(sampled.map(|(_, value)| *value)), RESIDUAL_BITS as i32);
        let limit = (1i64 << RESIDUAL_BITS) as f64;
        let word = |(row, residual): (usize, &f64)| {
            let residual = (residual * scale).clamp(-limit, limit).round() as i64;
            residual << RESIDUAL_SHIFT | pack(weights[row], count(row))
        };
        Self { words: residuals.iter().enumerate().map(word).collect(), residual_unit: 1.0 / scale, offset }
    }

    /// Returns the weighted sum of the quantized residuals, and their weighted mean.
    #[inline]
    fn sum_and_mean(&[high, low, weight, _]: &[i64; 4]) -> (f64, f64) {
        let sum = high as f64 * (1i64 << RESIDUAL_BITS) as f64 + low as f64;
        (sum, sum / weight.max(1) as f64)
    }
}

impl SplitStats for WeightedResiduals {
    type Total = [i64; 4];

    const PACKED: bool = false;

    fn zero(&self) -> [i64; 4] {
        [0; 4]
    }

    fn words(&self) -> &[i64] {
        &self.words
    }

    #[inline]
    fn add(word: i64, sign: i64, cell: &mut [i64]) {
        let cell: &mut [i64; 4] = cell.try_into().expect("a cell has one value per channel");
        let (count, weight) = unpack(word);
        let product = (word >> RESIDUAL_SHIFT) * weight;
        cell[0] += sign * (product >> RESIDUAL_BITS);
        cell[1] += sign * (product & ((1 << RESIDUAL_BITS) - 1));
        cell[2] += sign * weight;
        cell[3] += sign * count;
    }

    #[inline]
    fn count(cell: &[i64]) -> i64 {
        cell[3]
    }

    fn is_pure(_: &[i64; 4], words: impl Iterator<Item = i64>) -> bool {
        let mut residuals = words.map(|word| word >> RESIDUAL_SHIFT);
        residuals.next().is_none_or(|first| residuals.all(|residual| residual == first))
    }

    #[inline]
    fn score(&self, total: &[i64; 4]) -> f64 {
        let (sum, mean) = Self::sum_and_mean(total);
        sum * mean
    }

    fn gain_unit(&self) -> f64 {
        self.residual_unit * self.residual_unit * WEIGHT_UNIT
    }

    fn leaf_values(&self, total: &[i64; 4]) -> Vec<f64> {
        vec![self.offset + Self::sum_and_mean(total).1 * self.residual_unit]
    }
}

/// The statistics for weighted Gini impurity. The channels are the weight of each class, then the row count.
pub(crate) struct WeightedClasses {
    words: Vec<i64>,
    /// Scores the totals. It sees the row count as one more class, whose class weight is 0.
    gini: WideClassCounts,
}

impl WeightedClasses {
    /// Creates the statistics from each row's class, [quantized weight](quantize_weights) and multiplicity.
    pub(crate) fn new(
        class_weights: &[f64],
        classes: &[u32],
        weights: &[u32],
        count: impl Fn(usize) -> u32,
    ) -> Self {
        let word =
            |(row, class): (usize, &u32)| i64::from(*class) << CLASS_SHIFT | pack(weights[row], count(row));
        let gini = WideClassCounts::new([class_weights, &[0.0]].concat(), std::iter::empty());
        Self { words: classes.iter().enumerate().map(word).collect(), gini }
    }
}

impl SplitStats for WeightedClasses {
    type Total = Vec<i64>;

    const PACKED: bool = false;

    fn zero(&self) -> Vec<i64> {
        self.gini.zero()
    }

    fn words(&self) -> &[i64] {
        &self.words
    }

    #[inline]
    fn add(word: i64, sign: i64, cell: &mut [i64]) {
        let (count, weight) = unpack(word);
        cell[(word >> CLASS_SHIFT) as usize] += sign * weight;
        cell[cell.len() - 1] += sign * count;
    }

    #[inline]
    fn count(cell: &[i64]) -> i64 {
        cell[cell.len() - 1]
    }

    fn is_pure(total: &Vec<i64>, _: impl Iterator<Item = i64>) -> bool {
        Self::leaf_len(total) < 2
    }

    #[inline]
    fn score(&self, total: &Vec<i64>) -> f64 {
        self.gini.score(total)
    }

    fn gain_unit(&self) -> f64 {
        WEIGHT_UNIT
    }

    fn leaf_values(&self, total: &Vec<i64>) -> Vec<f64> {
        let mut probabilities = self.gini.leaf_values(total);
        probabilities.pop();
        probabilities
    }

    fn leaf_len(total: &Vec<i64>) -> usize {
        WideClassCounts::leaf_len(total).saturating_sub(1)
    }

    fn release(total: &mut Vec<i64>) {
        WideClassCounts::release(total);
    }

    /// The row count is positive, so it stays the last channel.
    fn narrow(&self, total: &Vec<i64>, words: &mut [i64]) -> Option<(Self, Vec<i64>)> {
        let (gini, total) = self.gini.narrow(total, words)?;
        Some((Self { words: Vec::new(), gini }, total))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_of_extreme_words_are_exact() {
        let rows = 5000;
        let weights = quantize_weights(&vec![1.0f64.next_down(); rows]);
        for residual in [1.0f64.next_down(), -1.0f64.next_down()] {
            let stats = WeightedResiduals::new(0.0, &vec![residual; rows], &weights, |_| MAX_WEIGHT);
            let mut total = stats.zero();
            stats.words().iter().for_each(|&word| WeightedResiduals::add(word, 1, &mut total));
            assert_eq!(WeightedResiduals::count(&total), rows as i64 * i64::from(MAX_WEIGHT));
            assert_eq!(stats.leaf_values(&total), [residual.round()]);
        }
    }

    #[test]
    fn quantized_weights_are_proportional_and_positive() {
        assert_eq!(quantize_weights(&[1.0, 3.0, 1e-300]), [1 << 24, 3 << 24, 1]);
    }
}
