//! Per-bin statistics and the split criteria computed from them. The statistics stay integers until a split
//! is scored.
//!
//! - [`GradientStats`]: the gradients and Hessians of a loss. A regression tree is the special case in which
//!   they are the target and the row weight. The score is `G² / (H + l2)` (Chen and Guestrin 2016, "XGBoost",
//!   equation 7).
//! - [`PackedClassCounts`], [`WideClassCounts`]: class counts. The score is the sum of `count² / rows`, which
//!   rises as Gini impurity falls (Breiman et al. 1984, "Classification and Regression Trees"). With class
//!   weights, each row counts with the weight of its class.

use super::gain_bound::NodeTotals;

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

    /// Returns the factor that converts a difference of scores to units of the loss.
    fn gain_unit(&self) -> f64;

    /// Returns the values of a leaf with these rows.
    fn leaf_values(&self, total: &Self::Total) -> Vec<f64>;

    /// Returns the number of values that a sparse leaf with these rows stores.
    fn leaf_len(_total: &Self::Total) -> usize {
        1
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
pub(crate) struct GradientStats<const C: usize> {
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
pub(crate) struct Quantizer<const C: usize> {
    gradient: f64,
    hessian: f64,
}

impl<const C: usize> Quantizer<C> {
    /// Wraps words from this quantizer as statistics.
    pub(crate) fn stats(self, words: Vec<i64>) -> GradientStats<C> {
        let gradient_unit = 1.0 / self.gradient;
        let hessian_unit = 1.0 / self.hessian;
        GradientStats { words, gradient_unit, hessian_unit, l2: 0.0, offset: 0.0, rate: 1.0 }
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
        let gradient = (number.clamp(f64::MIN, f64::MAX) * self.gradient).clamp(-limit, limit).round() as i64;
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

impl<const C: usize> GradientStats<C> {
    /// Sets the L2 penalty and the learning rate for leaf values.
    pub(crate) fn regularized(self, l2: f64, rate: f64) -> Self {
        Self { l2, rate, ..self }
    }

    /// Sets the constant that is added to every leaf value.
    pub(crate) fn with_offset(self, offset: f64) -> Self {
        Self { offset, ..self }
    }

    fn regularized_hessian(&self, total: &[i64; C]) -> f64 {
        total[1] as f64 * self.hessian_unit + self.l2
    }
}

/// Returns the score of a leaf with these gradient and regularized Hessian sums.
#[inline(always)]
pub(super) fn leaf_score(gradient: f64, hessian: f64) -> f64 {
    if hessian > 0.0 { gradient * gradient / hessian } else { 0.0 }
}

impl<const C: usize> SplitStats for GradientStats<C> {
    type Total = [i64; C];

    const PACKED: bool = true;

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
        if C == 2 {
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
        let Some((missing, bins)) = cells.as_chunks::<C>().0.split_last() else { return 0.0 };
        let total = [total[0], total[1], Self::count(total)];
        let node = NodeTotals { total, hessian_unit: self.hessian_unit, l2: self.l2, min_leaf };
        let starts = std::iter::once([0; C]).chain((Self::count(missing) > 0).then_some(*missing));
        starts.map(|left| node.score_bound(left, bins)).fold(0.0, f64::max)
    }

    fn gain_unit(&self) -> f64 {
        self.gradient_unit * self.gradient_unit
    }

    fn leaf_values(&self, total: &[i64; C]) -> Vec<f64> {
        let hessian = self.regularized_hessian(total);
        let step = if hessian > 0.0 { total[0] as f64 / hessian * self.gradient_unit } else { 0.0 };
        vec![self.offset + self.rate * step]
    }
}

/// Class counts for two or three classes, with one bit field per class.
pub(crate) struct PackedClassCounts<const C: usize> {
    words: Vec<i64>,
    weights: [f64; C],
}

/// Class counts for any number of classes. A word holds the row's class index and weight.
pub(crate) struct WideClassCounts {
    words: Vec<i64>,
    weights: Vec<f64>,
}

impl<const C: usize> PackedClassCounts<C> {
    const BITS: u32 = 64 / C as u32;

    /// Creates the statistics from the class weights and each row's `(class, weight)`.
    pub(crate) fn new(weights: [f64; C], rows: impl Iterator<Item = (u32, u32)>) -> Self {
        let word = |(class, weight): (u32, u32)| i64::from(weight.min(MAX_WEIGHT)) << (class * Self::BITS);
        Self { words: rows.map(word).collect(), weights }
    }
}

impl WideClassCounts {
    /// Creates the statistics from the class weights and each row's `(class, weight)`.
    pub(crate) fn new(weights: Vec<f64>, rows: impl Iterator<Item = (u32, u32)>) -> Self {
        let word = |(class, weight): (u32, u32)| i64::from(class) << 32 | i64::from(weight.min(MAX_WEIGHT));
        Self { words: rows.map(word).collect(), weights }
    }
}

impl<const C: usize> SplitStats for PackedClassCounts<C> {
    type Total = [i64; C];

    const PACKED: bool = true;

    fn zero(&self) -> [i64; C] {
        [0; C]
    }

    fn words(&self) -> &[i64] {
        &self.words
    }

    #[inline]
    fn add(word: i64, sign: i64, cell: &mut [i64]) {
        let cell: &mut [i64; C] = cell.try_into().expect("a cell has one value per channel");
        let field = (1 << Self::BITS) - 1;
        (0..C).for_each(|c| cell[c] += sign * ((word >> (c as u32 * Self::BITS)) & field));
    }

    #[inline]
    fn count(cell: &[i64]) -> i64 {
        cell.iter().sum()
    }

    fn is_pure(total: &[i64; C], _: impl Iterator<Item = i64>) -> bool {
        is_one_class(total)
    }

    #[inline]
    fn score(&self, total: &[i64; C]) -> f64 {
        gini_score(total, &self.weights)
    }

    fn gain_unit(&self) -> f64 {
        1.0
    }

    fn leaf_values(&self, total: &[i64; C]) -> Vec<f64> {
        class_probabilities(total, &self.weights)
    }

    fn leaf_len(total: &[i64; C]) -> usize {
        present_classes(total)
    }
}

impl SplitStats for WideClassCounts {
    type Total = Vec<i64>;

    const PACKED: bool = false;

    fn zero(&self) -> Vec<i64> {
        vec![0; self.weights.len()]
    }

    fn words(&self) -> &[i64] {
        &self.words
    }

    #[inline]
    fn add(word: i64, sign: i64, cell: &mut [i64]) {
        cell[(word >> 32) as usize] += sign * (word & 0xffff_ffff);
    }

    #[inline]
    fn count(cell: &[i64]) -> i64 {
        cell.iter().sum()
    }

    fn is_pure(total: &Vec<i64>, _: impl Iterator<Item = i64>) -> bool {
        is_one_class(total)
    }

    #[inline]
    fn score(&self, total: &Vec<i64>) -> f64 {
        gini_score(total, &self.weights)
    }

    fn gain_unit(&self) -> f64 {
        1.0
    }

    fn leaf_values(&self, total: &Vec<i64>) -> Vec<f64> {
        class_probabilities(total, &self.weights)
    }

    fn leaf_len(total: &Vec<i64>) -> usize {
        present_classes(total)
    }

    fn release(total: &mut Vec<i64>) {
        *total = Vec::new();
    }

    /// Keeps the classes that occur in the node, in order. The others add zero to every sum.
    fn narrow(&self, total: &Vec<i64>, words: &mut [i64]) -> Option<(Self, Vec<i64>)> {
        if total.len() < MIN_NARROWED_CLASSES || present_classes(total) * 4 > total.len() * 3 {
            return None;
        }
        let mut new_index = vec![0; total.len()];
        let mut weights = Vec::new();
        let mut counts = Vec::new();
        for (class, &count) in total.iter().enumerate().filter(|(_, count)| **count > 0) {
            new_index[class] = counts.len() as i64;
            weights.push(self.weights[class]);
            counts.push(count);
        }
        words
            .iter_mut()
            .for_each(|word| *word = new_index[(*word >> 32) as usize] << 32 | *word & 0xffff_ffff);
        Some((Self { words: Vec::new(), weights }, counts))
    }
}

/// The number of classes from which it pays to search a node on only the classes that it contains.
const MIN_NARROWED_CLASSES: usize = 8;

fn present_classes(counts: &[i64]) -> usize {
    counts.iter().filter(|&&count| count > 0).count()
}

fn is_one_class(counts: &[i64]) -> bool {
    present_classes(counts) < 2
}

/// Returns each class's row count multiplied by its class weight.
#[inline]
fn weighted_counts<'a>(counts: &'a [i64], weights: &'a [f64]) -> impl Iterator<Item = f64> + 'a {
    counts.iter().zip(weights).map(|(&rows, weight)| rows as f64 * weight)
}

#[inline]
fn gini_score(counts: &[i64], weights: &[f64]) -> f64 {
    let mut total = 0.0;
    let mut squares = 0.0;
    for class in weighted_counts(counts, weights) {
        total += class;
        squares += class * class;
    }
    if total > 0.0 { squares / total } else { 0.0 }
}

fn class_probabilities(counts: &[i64], weights: &[f64]) -> Vec<f64> {
    let total = weighted_counts(counts, weights).sum::<f64>();
    let share = |class: f64| if total > 0.0 { class / total } else { 1.0 / counts.len() as f64 };
    weighted_counts(counts, weights).map(share).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn total<S: SplitStats>(stats: &S, rows: u32) -> S::Total {
        let mut total = stats.zero();
        stats.words()[..rows as usize].iter().for_each(|&word| S::add(word, 1, total.as_mut()));
        total
    }

    #[test]
    fn extreme_targets_neither_panic_nor_vanish() {
        for size in [0.0, 1e-320, 1e-9, 1.0, 1e300, f64::MAX] {
            let stats = GradientStats::squared_error(&[size, -size, size, size], |_| 1);
            let leaf = stats.leaf_values(&total(&stats, 4))[0];
            assert!((leaf - size / 2.0).abs() <= size * 1e-6 + 1e-300, "{size}: {leaf}");
        }
    }

    #[test]
    fn gini_of_two_classes_is_twice_squared_error() {
        let rows = [(0, 1), (1, 2), (1, 1), (0, 3)];
        let classes = PackedClassCounts::<2>::new([1.0; 2], rows.into_iter());
        let [zeros, ones] = [4.0, 3.0];
        let score = classes.score(&total(&classes, 4));
        assert!((score - (zeros * zeros + ones * ones) / 7.0).abs() < 1e-12);
        assert_eq!(classes.leaf_values(&total(&classes, 4)), [4.0 / 7.0, 3.0 / 7.0]);
        let wide = WideClassCounts::new(vec![1.0; 2], rows.into_iter());
        assert_eq!(wide.score(&total(&wide, 4)), score);
    }

    /// Returns the total of all rows twice: by summing words before unpacking, and by unpacking each word.
    fn packed_and_unpacked_totals<S: SplitStats>(stats: &S) -> (S::Total, S::Total) {
        let rows = stats.words().len() as u32;
        assert!(rows <= WORD_CAPACITY);
        let mut packed = stats.zero();
        S::add(stats.words().iter().sum(), 1, packed.as_mut());
        (packed, total(stats, rows))
    }

    #[test]
    fn fields_hold_the_sums_of_extremes() {
        let limit = WORD_CAPACITY as usize;
        for sign in [1.0, -1.0] {
            let (packed, unpacked) =
                packed_and_unpacked_totals(&GradientStats::squared_error(&vec![sign; limit], |_| MAX_WEIGHT));
            assert_eq!(packed, unpacked);
            let (packed, unpacked) =
                packed_and_unpacked_totals(&GradientStats::derivatives(limit, (1.0, 0.25), |_| (sign, 0.25)));
            assert_eq!(packed, unpacked);
            let just_below = |_: usize| (sign * 1.0f64.next_down(), 0.25f64.next_down());
            let (packed, unpacked) = packed_and_unpacked_totals(&GradientStats::derivatives(
                limit,
                (1.0f64.next_down(), 0.25f64.next_down()),
                just_below,
            ));
            assert_eq!(packed, unpacked);
            assert_eq!(
                packed,
                [
                    (sign as i64 * i64::from(WORD_CAPACITY)) << DERIVATIVE_BITS,
                    i64::from(WORD_CAPACITY) << DERIVATIVE_BITS,
                    i64::from(WORD_CAPACITY)
                ]
            );
        }
        for class in 0..3 {
            let rows = || std::iter::repeat_n((class, MAX_WEIGHT), limit);
            let (packed, unpacked) =
                packed_and_unpacked_totals(&PackedClassCounts::<3>::new([1.0; 3], rows()));
            assert_eq!(packed, unpacked);
        }
    }

    #[test]
    fn rows_with_equal_targets_are_pure() {
        let is_pure = |targets: &[f64]| {
            let stats = GradientStats::squared_error(targets, |i| 1 + i as u32);
            GradientStats::is_pure(&total(&stats, targets.len() as u32), stats.words().iter().copied())
        };
        assert!(is_pure(&[2.5, 2.5, 2.5]) && is_pure(&[0.0, 0.0]) && !is_pure(&[2.5, 2.5, 2.0]));
        assert!(is_one_class(&[0, 3]) && is_one_class(&[0, 0]) && !is_one_class(&[1, 3]));
    }

    proptest! {
        #[test]
        fn a_leaf_is_the_weighted_mean(values in prop::collection::vec((-1e6..1e6f64, 1..31u32), 1..100)) {
            let residuals = values.iter().map(|&(value, _)| value).collect::<Vec<_>>();
            let stats = GradientStats::squared_error(&residuals, |i| values[i].1);
            let weight = values.iter().map(|&(_, weight)| f64::from(weight)).sum::<f64>();
            let mean = values.iter().map(|&(value, weight)| value * f64::from(weight)).sum::<f64>() / weight;
            let leaf = stats.leaf_values(&total(&stats, values.len() as u32))[0];
            prop_assert!((leaf - mean).abs() < 1.0, "{} {}", leaf, mean);
        }
    }
}
