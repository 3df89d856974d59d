//! Per-bin statistics and the split criteria computed from them. The statistics stay integers until a split
//! is scored.
//!
//! - [`GradientStats`]: the gradients and Hessians of a loss. A regression tree is the special case in which
//!   they are the target and the row weight. The score is `G² / (H + l2)` (Chen and Guestrin 2016, "XGBoost",
//!   equation 7).
//! - [`PackedClassCounts`], [`WideClassCounts`]: class counts. The score is the sum of `count² / rows`, which
//!   rises as Gini impurity falls (Breiman et al. 1984, "Classification and Regression Trees"). With class
//!   weights, each row counts with the weight of its class.

mod class_counts;

pub(crate) use class_counts::{PackedClassCounts, WideClassCounts};

use crate::trees::growth::{
    gain_bound::NodeTotals,
    monotone::Constraints,
    split_rules::{NO_RULES, SplitRules},
};

/// Additive statistics of rows, from which splits are scored.
///
/// Each row's statistics (its *channels*) are bit fields of one 64-bit *word*, so a single integer addition
/// accumulates all of them. A sum of words is unpacked into a *cell*, which has one `i64` per channel, before
/// any field can overflow.
pub(crate) trait SplitStats: Sync + Sized {
    /// The summed statistics of a set of rows.
    type Total: AsRef<[i64]> + AsMut<[i64]> + Clone + Send + Sync;

    /// True if up to [`WORD_CAPACITY`] words can be summed before unpacking. Otherwise each word is unpacked
    /// separately.
    const PACKED: bool;

    /// True if the words are those of wide [`GradientStats`], which can be summed as [pairs](word_pair).
    const PAIRED: bool = false;

    /// True if [`Self::score_bound`] and [`Self::packed_score_bound`] are implemented.
    const HAS_SCORE_BOUND: bool = false;

    /// Returns the statistics of an empty set of rows.
    fn zero(&self) -> Self::Total;

    /// Returns one word per row.
    fn words(&self) -> &[i64];

    /// Unpacks a word (or a sum of words, if `PACKED`) and adds it to `cell`, multiplied by `sign`.
    fn add(word: i64, sign: i64, cell: &mut [i64]);

    /// Returns the weighted number of rows in a cell.
    fn count(cell: &[i64]) -> i64;

    /// Returns true if all rows of a node have the same target, so that no split has a positive gain.
    fn is_pure(total: &Self::Total, words: impl Iterator<Item = i64>) -> bool;

    /// Returns the score of these rows as a single leaf. A higher score means a lower loss.
    fn score(&self, total: &Self::Total) -> f64;

    /// Returns an upper bound on the sum of the two children's scores, over all splits of the feature with
    /// this histogram. The last cell is the bin for missing values.
    fn score_bound(&self, _total: &Self::Total, _cells: &[i64], _min_leaf: i64) -> f64 {
        f64::INFINITY
    }

    /// Like [`Self::score_bound`], for one packed word per bin. The statistics must be packed, and the node must
    /// have at most [`WORD_CAPACITY`] rows.
    fn packed_score_bound(&self, _total: &Self::Total, _words: &[i64], _min_leaf: i64) -> f64 {
        f64::INFINITY
    }

    /// Returns the factor that converts a difference of scores to units of the loss.
    fn gain_unit(&self) -> f64;

    /// Returns the values of a leaf with these rows.
    fn leaf_values(&self, total: &Self::Total) -> Vec<f64>;

    /// Returns the number of values that a sparse leaf with these rows stores.
    fn leaf_len(_total: &Self::Total) -> usize {
        1
    }

    /// Returns the restrictions on the tree that is grown on these statistics.
    fn rules(&self) -> &SplitRules {
        &NO_RULES
    }

    /// Returns the tree's monotone constraints and penalties, if it has any.
    fn constraints(&self) -> Option<Constraints<'_>> {
        None
    }

    /// Empties a total if it is too large to keep for every node of a tree. The grower then recomputes it from
    /// the node's rows.
    fn release(_total: &mut Self::Total) {}

    /// Returns statistics without the channels that are zero in a node, and the node's total in them, after
    /// converting the node's `words`. All scores stay bit-identical. Returns `None` if that saves no work.
    fn narrow(&self, _total: &Self::Total, _words: &mut [i64]) -> Option<(Self, Self::Total)> {
        None
    }
}

/// Adds `from` to `to` elementwise, or subtracts it if `sign` is -1.
pub(crate) fn add_all(to: &mut [i64], from: &[i64], sign: i64) {
    to.iter_mut().zip(from).for_each(|(to, from)| *to += sign * from);
}

/// Quantized gradient statistics. The channels are the gradient and the row weight if `C` is 2, in which case
/// the weight also serves as the Hessian. They are the gradient, the Hessian and the row count if `C` is 3.
///
/// `WIDE` statistics have three channels of up to twice the precision, for derivatives that span several orders
/// of magnitude. Their words must be expanded to [pairs](word_pair) before they are summed.
pub(crate) struct GradientStats<const C: usize, const WIDE: bool = false> {
    words: Vec<i64>,
    /// The value of one quantization step of the gradient.
    gradient_unit: f64,
    /// The value of one quantization step of the Hessian.
    hessian_unit: f64,
    /// The L2 penalty, which is added to each leaf's Hessian.
    l2: f64,
    /// The constant term of a leaf's value, which is `offset + rate * (G / (H + l2))`.
    offset: f64,
    /// The learning rate.
    rate: f64,
    rules: SplitRules,
}

/// The number of words that can be summed without overflowing a field.
pub(crate) const WORD_CAPACITY: u32 = 2047;
/// The maximum row weight.
pub(crate) const MAX_WEIGHT: u32 = 31;

/// Two channels: the precision of a gradient with weight 1, using all remaining bits. The resolution is about
/// one part in two billion of the largest gradient, and anything below it rounds to zero.
const RESIDUAL_BITS: i32 = 31;
/// Two channels: the field width for a sum of [`WORD_CAPACITY`] weights.
const WEIGHT_SUM_BITS: u32 = 16;
/// Three channels: the precision of a gradient or Hessian.
const DERIVATIVE_BITS: i32 = 15;
/// Three channels: the field width for the row count.
const COUNT_BITS: u32 = 11;
/// Three channels: the field width for a sum of [`WORD_CAPACITY`] Hessians.
const HESSIAN_SUM_BITS: u32 = DERIVATIVE_BITS as u32 + COUNT_BITS;
/// Wide statistics: the maximum precision of a gradient or Hessian. Each has half of a word.
const WIDE_BITS: i32 = 30;

/// Expands a word of wide statistics to its gradient, and its Hessian packed with a row count. Up to
/// [`WORD_CAPACITY`] pairs can be summed.
#[inline(always)]
pub(super) fn word_pair(word: i64) -> [i64; 2] {
    [word >> 32, ((word & 0xffff_ffff) << COUNT_BITS) + 1]
}

/// Returns the cell of a sum of [pairs](word_pair).
#[inline(always)]
pub(super) fn unpack_pair([gradient, rest]: [i64; 2]) -> [i64; 3] {
    [gradient, rest >> COUNT_BITS, rest & ((1 << COUNT_BITS) - 1)]
}

/// Returns the power of two that scales values of at most this magnitude to at most `2^bits`.
pub(crate) fn quantization_scale(magnitude: f64, bits: i32) -> f64 {
    match libm::frexp(magnitude.min(f64::MAX)) {
        (0.0, _) => 1.0,
        (_, exponent) => libm::ldexp(1.0, bits - exponent.max(-900)),
    }
}

/// A constant that, when added to a float of magnitude below 2^51, leaves the nearest integer in the low bits
/// of the mantissa.
pub(crate) const ROUNDING_BIAS: f64 = 6_755_399_441_055_744.0;

/// Rounds a float of magnitude below 2^51 to the nearest integer, with ties to even. A float-to-integer
/// conversion would prevent vectorization.
#[inline(always)]
fn round_to_integer(number: f64) -> i64 {
    (number + ROUNDING_BIAS).to_bits().wrapping_sub(ROUNDING_BIAS.to_bits()) as i64
}

/// Returns the largest absolute value, ignoring NaN.
pub(crate) fn max_magnitude(numbers: impl Iterator<Item = f64>) -> f64 {
    numbers.fold(0.0, |max, number| f64::max(max, number.abs()))
}

/// The scale factors that convert gradients and Hessians to integers, for `C` channels.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Quantizer<const C: usize, const WIDE: bool = false> {
    gradient: f64,
    hessian: f64,
}

impl<const C: usize, const WIDE: bool> Quantizer<C, WIDE> {
    /// Wraps words from this quantizer as statistics.
    pub(crate) fn stats(self, words: Vec<i64>) -> GradientStats<C, WIDE> {
        let gradient_unit = 1.0 / self.gradient;
        let hessian_unit = 1.0 / self.hessian;
        GradientStats {
            words,
            gradient_unit,
            hessian_unit,
            l2: 0.0,
            offset: 0.0,
            rate: 1.0,
            rules: NO_RULES.clone(),
        }
    }
}

impl Quantizer<2> {
    /// Creates a quantizer for gradients up to this magnitude.
    pub(crate) fn new(bound: f64) -> Self {
        Self { gradient: quantization_scale(bound, RESIDUAL_BITS), hessian: 1.0 }
    }

    /// Packs a row's gradient and weight into a word.
    #[inline]
    pub(crate) fn word(self, number: f64, weight: u32) -> i64 {
        let limit = (1i64 << RESIDUAL_BITS) as f64;
        let weight = i64::from(weight.min(MAX_WEIGHT));
        let gradient = (number.clamp(f64::MIN, f64::MAX) * self.gradient).clamp(-limit, limit).round();
        let gradient = if gradient.is_nan() { 0 } else { round_to_integer(gradient) };
        ((gradient * weight) << WEIGHT_SUM_BITS) + weight
    }
}

impl Quantizer<3> {
    /// Creates a quantizer for gradients and Hessians up to these magnitudes. Both are rounded to 15 bits,
    /// relative to the next power of two. Rounding errors average out as a leaf has more rows (Shi et al.
    /// 2022, "Quantized Training of Gradient Boosting Decision Trees", train with 5 bits).
    pub(crate) fn new(gradient: f64, hessian: f64) -> Self {
        // A bound that is itself a power of two, as those of the log loss are, maps to the largest quantized
        // value.
        let scale = |bound: f64| {
            quantization_scale(if bound > 0.0 { bound.next_down() } else { 0.0 }, DERIVATIVE_BITS)
        };
        Self { gradient: scale(gradient), hessian: scale(hessian) }
    }

    /// Packs a row's negative gradient and Hessian into a word. Values beyond the bounds are clamped, so that
    /// no field overflows.
    #[inline(always)]
    pub(crate) fn word(self, gradient: f64, hessian: f64) -> i64 {
        let limit = f64::from(1 << DERIVATIVE_BITS);
        let gradient = round_to_integer((gradient * self.gradient).clamp(-limit, limit));
        let hessian = round_to_integer((hessian * self.hessian).clamp(1.0, limit));
        (gradient << (COUNT_BITS + HESSIAN_SUM_BITS)) + (hessian << COUNT_BITS) + 1
    }
}

impl Quantizer<3, true> {
    /// Creates a quantizer for gradients and Hessians up to these magnitudes.
    pub(crate) fn new(gradient: f64, hessian: f64) -> Self {
        Self {
            gradient: quantization_scale(gradient, WIDE_BITS),
            hessian: quantization_scale(hessian, WIDE_BITS),
        }
    }

    /// Lowers the precision until the three sums over `rows` rows fit in the 128 bits of an
    /// [encoded bin](super::histogram_codec). This has no effect below four million rows.
    pub(crate) fn for_rows(self, rows: u64) -> Self {
        let row_bits = (u64::BITS - rows.leading_zeros()) as i32;
        let bits = ((127 - 3 * row_bits) / 2).clamp(DERIVATIVE_BITS, WIDE_BITS);
        let factor = libm::ldexp(1.0, bits - WIDE_BITS);
        Self { gradient: self.gradient * factor, hessian: self.hessian * factor }
    }

    /// Packs a row's negative gradient and Hessian into a word.
    #[inline]
    pub(crate) fn word(self, gradient: f64, hessian: f64) -> i64 {
        let limit = f64::from(1 << WIDE_BITS);
        let gradient = round_to_integer((gradient * self.gradient).clamp(-limit, limit));
        let hessian = round_to_integer((hessian * self.hessian).clamp(1.0, limit));
        gradient << 32 | hessian & 0xffff_ffff
    }
}

impl GradientStats<2> {
    /// Creates the statistics for squared error from each row's residual and weight.
    pub(crate) fn squared_error(residuals: &[f64], weight: impl Fn(usize) -> u32) -> Self {
        // Rows with weight 0 are not trained on, so they must not reduce the precision of the others.
        let sampled = residuals.iter().enumerate().filter(|(i, _)| weight(*i) > 0);
        let quantizer = Quantizer::<2>::new(max_magnitude(sampled.map(|(_, residual)| *residual)));
        let word = |(i, residual): (usize, &f64)| quantizer.word(*residual, weight(i));
        quantizer.stats(residuals.iter().enumerate().map(word).collect())
    }
}

#[cfg(test)]
impl GradientStats<3> {
    /// Creates the statistics of `rows` rows whose gradients and Hessians are at most `bounds` in magnitude.
    pub(crate) fn derivatives(
        rows: usize,
        bounds: (f64, f64),
        row: impl Fn(usize) -> (f64, f64) + Sync,
    ) -> Self {
        let quantizer = Quantizer::<3>::new(bounds.0, bounds.1);
        quantizer
            .stats((0..rows).map(row).map(|(gradient, hessian)| quantizer.word(gradient, hessian)).collect())
    }
}

impl<const C: usize, const WIDE: bool> GradientStats<C, WIDE> {
    /// Replaces the rows' words with others of the same scale, and returns the old ones.
    pub(crate) fn swap_words(&mut self, words: Vec<i64>) -> Vec<i64> {
        std::mem::replace(&mut self.words, words)
    }

    /// Sets the L2 penalty and the learning rate for leaf values.
    pub(crate) fn regularized(self, l2: f64, rate: f64) -> Self {
        Self { l2, rate, ..self }
    }

    /// Sets the restrictions on the tree.
    pub(crate) fn with_rules(self, rules: SplitRules) -> Self {
        Self { rules, ..self }
    }

    /// Sets the constant that is added to every leaf value.
    pub(crate) fn with_offset(self, offset: f64) -> Self {
        Self { offset, ..self }
    }

    fn node_totals(&self, total: &[i64; C], min_leaf: i64) -> NodeTotals {
        NodeTotals { total: [total[0], total[1]], hessian_unit: self.hessian_unit, l2: self.l2, min_leaf }
    }

    fn regularized_hessian(&self, total: &[i64; C]) -> f64 {
        total[1] as f64 * self.hessian_unit + self.l2
    }
}

/// Returns the score of a leaf with these gradient and regularized Hessian sums.
#[inline(always)]
pub(crate) fn leaf_score(gradient: f64, hessian: f64) -> f64 {
    if hessian > 0.0 { gradient * gradient / hessian } else { 0.0 }
}

impl<const C: usize, const WIDE: bool> SplitStats for GradientStats<C, WIDE> {
    type Total = [i64; C];

    const PACKED: bool = !WIDE;
    const PAIRED: bool = WIDE;
    const HAS_SCORE_BOUND: bool = true;

    fn zero(&self) -> [i64; C] {
        [0; C]
    }

    fn words(&self) -> &[i64] {
        &self.words
    }

    #[inline]
    fn add(word: i64, sign: i64, cell: &mut [i64]) {
        let cell: &mut [i64; C] = cell.try_into().expect("a cell has one value per channel");
        let low = |bits: u32| (1 << bits) - 1;
        if WIDE {
            cell[0] += sign * (word >> 32);
            cell[1] += sign * (word & 0xffff_ffff);
            cell[C - 1] += sign;
        } else if C == 2 {
            cell[0] += sign * (word >> WEIGHT_SUM_BITS);
            cell[1] += sign * (word & low(WEIGHT_SUM_BITS));
        } else {
            cell[0] += sign * (word >> (COUNT_BITS + HESSIAN_SUM_BITS));
            cell[1] += sign * ((word >> COUNT_BITS) & low(HESSIAN_SUM_BITS));
            cell[2] += sign * (word & low(COUNT_BITS));
        }
    }

    #[inline]
    fn count(cell: &[i64]) -> i64 {
        cell[C - 1]
    }

    /// Returns true if every row has the same ratio of gradient to Hessian.
    fn is_pure(total: &[i64; C], mut words: impl Iterator<Item = i64>) -> bool {
        words.all(|word| {
            let mut cell = [0; C];
            Self::add(word, 1, &mut cell);
            i128::from(cell[0]) * i128::from(total[1]) == i128::from(total[0]) * i128::from(cell[1])
        })
    }

    #[inline]
    fn score(&self, total: &[i64; C]) -> f64 {
        leaf_score(total[0] as f64, self.regularized_hessian(total))
    }

    fn score_bound(&self, total: &[i64; C], cells: &[i64], min_leaf: i64) -> f64 {
        let unpack = |cell: [i64; C]| [cell[0], cell[1], Self::count(&cell)];
        self.node_totals(total, min_leaf).score_bound(cells.as_chunks().0, unpack)
    }

    fn packed_score_bound(&self, total: &[i64; C], words: &[i64], min_leaf: i64) -> f64 {
        let unpack = |word| {
            let mut cell = [0; C];
            Self::add(word, 1, &mut cell);
            [cell[0], cell[1], Self::count(&cell)]
        };
        self.node_totals(total, min_leaf).score_bound(words, unpack)
    }

    fn gain_unit(&self) -> f64 {
        self.gradient_unit * self.gradient_unit
    }

    fn leaf_values(&self, total: &[i64; C]) -> Vec<f64> {
        let hessian = self.regularized_hessian(total);
        let step = if hessian > 0.0 { total[0] as f64 / hessian * self.gradient_unit } else { 0.0 };
        vec![self.offset + self.rate * step.clamp(-self.rules.max_step, self.rules.max_step)]
    }

    #[inline]
    fn rules(&self) -> &SplitRules {
        &self.rules
    }

    #[inline]
    fn constraints(&self) -> Option<Constraints<'_>> {
        let Self { ref rules, gradient_unit, hessian_unit, l2, rate, .. } = *self;
        let is_constrained = !rules.monotone.is_empty() || rules.penalties.is_some();
        is_constrained.then_some(Constraints { rules, gradient_unit, hessian_unit, l2, rate })
    }
}

#[cfg(test)]
mod tests;
