//! What the best cut of a feature is worth, without finding it: all cuts are judged side by side, and nothing depends on which
//! was best so far. Most features fall short of one that was seen before, and need no [`SplitSearch`](super::split::SplitSearch).

use multiversion::multiversion;

use super::stats::{ROUNDING_BIAS, leaf_score};

/// How many cuts are judged side by side.
const LANES: usize = 4;

/// The sums of [`GradientStats`](super::stats::GradientStats) that are looked at, and what a cut needs.
pub(super) struct NodeTotals {
    /// Over all its rows: first derivatives, second ones, and how many they are.
    pub(super) total: [i64; 3],
    pub(super) hessian_unit: f64,
    pub(super) l2: f64,
    pub(super) min_leaf: i64,
}

impl NodeTotals {
    /// The most that both sides of a cut behind one of at most 256 bins are worth, if `left` is on the left from the beginning.
    /// Infinite for sums that are too large to be told this way.
    #[inline]
    pub(super) fn score_bound<const C: usize>(&self, mut left: [i64; C], bins: &[[i64; C]]) -> f64 {
        let mut lefts = [[0; 256]; 3];
        for (bin, cell) in (0..256).zip(bins) {
            left = std::array::from_fn(|channel| left[channel].wrapping_add(cell[channel]));
            (lefts[0][bin], lefts[1][bin], lefts[2][bin]) = (left[0], left[1], left[C - 1]);
        }
        // A cut beyond the last has no rows on its left.
        most(self, &lefts, bins.len().next_multiple_of(LANES))
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn most(node: &NodeTotals, [firsts, seconds, rows]: &[[i64; 256]; 3], cuts: usize) -> f64 {
    // A worth is not negative, so its bits ascend with it; and unlike floats, integers may be compared in any order.
    let (mut most, mut magnitudes) = (0, 0);
    let mut float = |sum: i64| {
        magnitudes |= sum.wrapping_add(1 << 51);
        f64::from_bits(ROUNDING_BIAS.to_bits().wrapping_add_signed(sum)) - ROUNDING_BIAS
    };
    let mut side = |first, second| leaf_score(float(first), float(second) * node.hessian_unit + node.l2);
    let [first, second, all] = node.total;
    for cut in 0..cuts.min(256) {
        let both = side(firsts[cut], seconds[cut])
            + side(first.wrapping_sub(firsts[cut]), second.wrapping_sub(seconds[cut]));
        let has_enough = (rows[cut] >= node.min_leaf) & (all.wrapping_sub(rows[cut]) >= node.min_leaf);
        most = i64::max(most, both.to_bits() as i64 & -i64::from(has_enough));
    }
    if magnitudes >> 52 == 0 { f64::from_bits(most as u64) } else { f64::INFINITY }
}
