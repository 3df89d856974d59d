//! A vectorized upper bound on the score of a feature's best cut.
//!
//! All cuts are scored independently, without tracking which one is best, so the loop uses SIMD. The bound of
//! most features is below the gain of an earlier feature, and those features skip the full
//! [`SplitSearch`](super::split::SplitSearch).

use multiversion::multiversion;

use super::stats::{ROUNDING_BIAS, leaf_score};

/// The number of cuts that are scored at once.
const LANES: usize = 4;

/// A node's summed [`GradientStats`](super::stats::GradientStats), and the settings needed to score a cut.
pub(super) struct NodeTotals {
    /// The gradient sum, Hessian sum and row count of the node.
    pub(super) total: [i64; 3],
    pub(super) hessian_unit: f64,
    pub(super) l2: f64,
    pub(super) min_leaf: i64,
}

impl NodeTotals {
    /// Returns the highest sum of both sides' scores over the cuts after each of at most 256 bins. The rows
    /// of `left` are on the left of every cut. Returns infinity if the sums are too large for the fast
    /// conversion to floats.
    #[inline]
    pub(super) fn score_bound<const C: usize>(&self, mut left: [i64; C], bins: &[[i64; C]]) -> f64 {
        let mut prefix_sums = [[0; 256]; 3];
        for (bin, cell) in (0..256).zip(bins) {
            left = std::array::from_fn(|channel| left[channel].wrapping_add(cell[channel]));
            prefix_sums[0][bin] = left[0];
            prefix_sums[1][bin] = left[1];
            prefix_sums[2][bin] = left[C - 1];
        }
        // Rounding up to whole lanes adds cuts with no rows on their left, like a node that is not split.
        max_cut_score(self, &prefix_sums, bins.len().next_multiple_of(LANES))
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn max_cut_score(node: &NodeTotals, [gradients, hessians, rows]: &[[i64; 256]; 3], cuts: usize) -> f64 {
    // Scores are not negative, so their bit patterns have the same order as their values. Unlike a float
    // maximum, an integer maximum can be reordered, which lets the compiler vectorize the loop.
    let mut max_bits = 0;
    let mut magnitudes = 0;
    // This conversion is exact for sums in -2^51..2^51. `magnitudes` records any sum outside that range.
    let mut to_float = |sum: i64| {
        magnitudes |= sum.wrapping_add(1 << 51);
        f64::from_bits(ROUNDING_BIAS.to_bits().wrapping_add_signed(sum)) - ROUNDING_BIAS
    };
    let mut side_score =
        |gradient, hessian| leaf_score(to_float(gradient), to_float(hessian) * node.hessian_unit + node.l2);
    let [gradient, hessian, count] = node.total;
    for cut in 0..cuts.min(256) {
        let score = side_score(gradients[cut], hessians[cut])
            + side_score(gradient.wrapping_sub(gradients[cut]), hessian.wrapping_sub(hessians[cut]));
        let has_enough = (rows[cut] >= node.min_leaf) & (count.wrapping_sub(rows[cut]) >= node.min_leaf);
        max_bits = i64::max(max_bits, score.to_bits() as i64 & -i64::from(has_enough));
    }
    if magnitudes >> 52 == 0 { f64::from_bits(max_bits as u64) } else { f64::INFINITY }
}
