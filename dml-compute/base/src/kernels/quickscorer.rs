//! Finds the leaves that many rows reach in a small tree.
//!
//! Every split of a tree is evaluated for every row, whether or not it is on the row's path, as in Lucchese
//! et al. 2015, "QuickScorer: a fast algorithm to rank documents with additive ensembles of regression
//! trees". In this variant, a row tracks only the leftmost leaf that it can still reach. Nodes are in
//! pre-order, so a node is on the row's path exactly if that leaf is also the node's leftmost leaf. A row
//! that goes right then skips the leaves of the left subtree. There are no branches to predict and no
//! dependent loads.
//!
//! Values are first replaced by their rank among their feature's thresholds, which preserves every
//! comparison. All work is then on bytes, and one AVX2 register holds 32 rows.

use std::hint::select_unpredictable;

use multiversion::multiversion;

/// One more than the maximum number of thresholds per column.
pub const THRESHOLDS: usize = 256;

/// The number of rows that are evaluated at once.
pub const LANES: usize = 128;

/// A split of a tree with at most 256 leaves.
#[derive(Debug, Clone, Copy)]
pub struct SplitNode {
    /// The index of the rows' ranks: the column index times two, plus one if missing values go left.
    pub ranks: u32,
    /// The highest rank that goes left.
    pub rank: i8,
    /// The bits of a row's rank that are compared.
    pub mask: i8,
    /// The node's leftmost leaf.
    pub first_leaf: u8,
    /// The number of leaves in the left subtree.
    pub left_leaves: u8,
}

impl SplitNode {
    /// Returns the column index.
    pub fn column(self) -> usize {
        self.ranks as usize / 2
    }

    /// Returns true if missing values go left.
    pub fn missing_goes_left(self) -> bool {
        self.ranks % 2 == 1
    }
}

/// Returns the leaf of one tree that each row reaches, given the rows' ranks by column. Without `MASKED`, which
/// costs an instruction per split, the masks are ignored.
#[multiversion(targets("x86_64+avx2"))]
pub fn exit_leaves<const MASKED: bool>(splits: &[SplitNode], ranks: &[[i8; LANES]]) -> [u8; LANES] {
    let mut leaves = [0_u8; LANES];
    for &SplitNode { ranks: at, rank: last, mask, first_leaf: first, left_leaves: left } in splits {
        let mask = if MASKED { mask } else { !0 };
        for (leaf, rank) in leaves.iter_mut().zip(&ranks[at as usize]) {
            let goes_right = (*leaf == first) & (*rank & mask > last);
            *leaf = leaf.wrapping_add(left & u8::from(goes_right).wrapping_neg());
        }
    }
    leaves
}

/// Writes the ranks of up to `N` values twice: for splits that send missing values right, and for those that send
/// them left. `N` is 1 or a multiple of [`RANK_LANES`].
#[inline]
pub fn rank_column<const N: usize>(
    thresholds: &[f64; THRESHOLDS],
    column: impl ExactSizeIterator<Item = f64>,
    [right, left]: &mut [[i8; N]; 2],
) {
    let mut values = [f64::NAN; N];
    let count = column.len().next_multiple_of(RANK_LANES).min(N);
    values.iter_mut().zip(column).for_each(|(slot, value)| *slot = value);
    for (values, left) in values[..count].as_chunks::<RANK_LANES>().0.iter().zip(left.as_chunks_mut().0) {
        *left = ranks(thresholds, *values).map(signed);
    }
    if N == 1 {
        *left = ranks(thresholds, values).map(signed);
    }
    for ((right, left), value) in right.iter_mut().zip(left).zip(values) {
        // A missing value has the lowest rank so far. Inverting its bits gives it the highest.
        *right = *left ^ -i8::from(value.is_nan());
    }
}

/// The best batch size for [`ranks`]. Each step of a binary search depends on the previous one, so
/// interleaving several searches hides the latency.
pub const RANK_LANES: usize = 8;

/// Returns for each value how many of the first 255 sorted `cuts` are less than it. NaN has rank 0. The
/// binary searches take eight steps and are interleaved.
#[inline(always)]
pub fn ranks<const N: usize>(cuts: &[f64; 256], values: [f64; N]) -> [usize; N] {
    let mut at = [0; N];
    for step in [128, 64, 32, 16, 8, 4, 2, 1] {
        for (at, value) in at.iter_mut().zip(values) {
            // An ordinary `if` may compile to a branch, which would be mispredicted half of the time.
            *at = select_unpredictable(cuts[(*at + step - 1) % 256] < value, *at + step, *at);
        }
    }
    at
}

/// Converts a rank to a signed byte, preserving order. AVX2 compares only signed bytes.
#[inline]
pub fn signed(rank: usize) -> i8 {
    i8::MIN.wrapping_add_unsigned(rank as u8)
}

/// Returns the inverse of `signed`.
#[inline]
pub fn unsigned_rank(rank: i8) -> usize {
    usize::from(rank.abs_diff(i8::MIN))
}
