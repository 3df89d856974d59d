//! A vectorized upper bound on the score of a feature's best cut.
//!
//! All cuts are scored independently, without tracking which one is best, so the loop uses SIMD. Only the
//! features with the highest bounds need the full [`SplitSearch`](super::split::SplitSearch).

use multiversion::multiversion;

use crate::trees::histograms::stats::{ROUNDING_BIAS, leaf_score};

/// The number of cuts that are scored at once.
const LANES: usize = 4;
/// The number of prefix sums that are buffered. A longer buffer takes longer to clear than a few bins to score.
const BLOCK_CUTS: usize = 64;

/// A node's summed [`GradientStats`](crate::trees::histograms::stats::GradientStats), and the settings needed to score a cut.
pub(crate) struct NodeTotals {
    /// The gradient sum and Hessian sum of the node.
    pub(crate) total: [i64; 2],
    pub(crate) hessian_unit: f64,
    pub(crate) l2: f64,
    pub(crate) min_leaf: i64,
}

/// The statistics of a set of rows, either as a cell or as a packed word.
pub(crate) trait BinSum: Copy {
    const ZERO: Self;

    fn plus(self, other: Self) -> Self;

    /// Returns false for a bin without rows, if such bins are common enough to repay the test.
    fn needs_cut(self) -> bool;

    /// Returns the values that hold the gradient and the Hessian.
    fn to_pair(self) -> [i64; 2];

    /// Reverses [`Self::to_pair`], except that the row count may be lost.
    fn from_pair(pair: [i64; 2]) -> Self;
}

impl BinSum for i64 {
    const ZERO: Self = 0;

    #[inline(always)]
    fn plus(self, other: Self) -> Self {
        self.wrapping_add(other)
    }

    #[inline(always)]
    fn needs_cut(self) -> bool {
        self != 0
    }

    #[inline(always)]
    fn to_pair(self) -> [i64; 2] {
        [self, 0]
    }

    #[inline(always)]
    fn from_pair(pair: [i64; 2]) -> Self {
        pair[0]
    }
}

impl<const C: usize> BinSum for [i64; C] {
    const ZERO: Self = [0; C];

    #[inline(always)]
    fn plus(self, other: Self) -> Self {
        std::array::from_fn(|channel| self[channel].wrapping_add(other[channel]))
    }

    #[inline(always)]
    fn needs_cut(self) -> bool {
        true
    }

    #[inline(always)]
    fn to_pair(self) -> [i64; 2] {
        [self[0], self[1]]
    }

    #[inline(always)]
    fn from_pair(pair: [i64; 2]) -> Self {
        std::array::from_fn(|channel| pair.get(channel).copied().unwrap_or(0))
    }
}

impl NodeTotals {
    /// Returns the highest sum of both sides' scores over all cuts of a feature, whose last bin holds the missing
    /// values. `unpack` returns the gradient, Hessian and row count of a sum of bins.
    /// Returns infinity if the sums are too large for the fast conversion to floats.
    #[inline]
    pub(crate) fn score_bound<B: BinSum>(&self, bins: &[B], unpack: impl Fn(B) -> [i64; 3] + Copy) -> f64 {
        let Some((&missing, bins)) = bins.split_last() else { return 0.0 };
        let missing_right = max_cut_score(self, B::ZERO, bins, missing, unpack);
        if unpack(missing)[2] <= 0 {
            return missing_right;
        }
        missing_right.max(max_cut_score(self, missing, bins, B::ZERO, unpack))
    }
}

/// Returns the highest score of the cuts after each of `bins`. The rows of `left` and `right` are on that side
/// of every cut.
#[multiversion(targets("x86_64+avx2"))]
fn max_cut_score<B: BinSum, U: Fn(B) -> [i64; 3]>(
    node: &NodeTotals,
    mut left: B,
    mut bins: &[B],
    mut right: B,
    unpack: U,
) -> f64 {
    // Drop the cuts at both ends that leave too few rows on one side.
    let is_too_small = |side: B| unpack(side)[2] < node.min_leaf;
    while let [first, rest @ ..] = bins
        && is_too_small(left.plus(*first))
    {
        left = left.plus(*first);
        bins = rest;
    }
    while let [rest @ .., last] = bins
        && is_too_small(right)
    {
        right = right.plus(*last);
        bins = rest;
    }
    // This is the case for most sparse features in a small node.
    if bins.is_empty() {
        return 0.0;
    }

    let mut magnitudes = [0; LANES];
    let mut max_scores = [0.0; LANES];
    let [total_gradient, total_hessian] = node.total.map(|sum| sum as f64);
    let side_score = |gradient, hessian: f64| leaf_score(gradient, hessian * node.hessian_unit + node.l2);
    let mut firsts = [0; BLOCK_CUTS + LANES];
    let mut seconds = [0; BLOCK_CUTS + LANES];
    for block in bins.chunks(BLOCK_CUTS) {
        let mut cuts = 0;
        for &bin in block {
            left = left.plus(bin);
            // The remainder only saves the bounds check.
            [firsts[cuts % BLOCK_CUTS], seconds[cuts % BLOCK_CUTS]] = left.to_pair();
            cuts += usize::from(bin.needs_cut());
        }
        // Fill the last lanes with copies of the last cut.
        firsts[cuts..][..LANES].fill(left.to_pair()[0]);
        seconds[cuts..][..LANES].fill(left.to_pair()[1]);
        let batches = firsts.as_chunks::<LANES>().0.iter().zip(seconds.as_chunks::<LANES>().0);
        for (firsts, seconds) in batches.take(cuts.div_ceil(LANES)) {
            for lane in 0..LANES {
                let [gradient, hessian, _] = unpack(B::from_pair([firsts[lane], seconds[lane]]));
                magnitudes[lane] |= magnitude(gradient) | magnitude(hessian);
                let gradient = to_float(gradient);
                let hessian = to_float(hessian);
                let score = side_score(gradient, hessian)
                    + side_score(total_gradient - gradient, total_hessian - hessian);
                max_scores[lane] = if score > max_scores[lane] { score } else { max_scores[lane] };
            }
        }
    }
    let is_exact = magnitudes.into_iter().chain(node.total.map(magnitude)).all(|bits| bits >> 52 == 0);
    if is_exact { max_scores.into_iter().fold(0.0, f64::max) } else { f64::INFINITY }
}

/// Converts a sum in -2^51..2^51 to a float, with operations that AVX2 has.
#[inline(always)]
fn to_float(sum: i64) -> f64 {
    f64::from_bits(ROUNDING_BIAS.to_bits().wrapping_add_signed(sum)) - ROUNDING_BIAS
}

/// Returns a number whose bits from the 52nd on are all zero if [`to_float`] is exact for `sum`.
#[inline(always)]
fn magnitude(sum: i64) -> i64 {
    sum.wrapping_add(1 << 51)
}
