//! Single-row prediction with small trees, vectorized across trees.
//!
//! A split that sends a row right rules out the leaves of its left subtree, and the row reaches the first
//! leaf that no split rules out (QuickScorer, see [`quickscorer`](super::quickscorer)). The rank of a value
//! determines which of its feature's splits go right. Their combined mask is therefore precomputed for each
//! rank and group of trees, and prediction is one lookup per feature, without traversing any tree.

use std::collections::BTreeMap;

use dml_compute_base::kernels::quickscorer::{SplitNode, unsigned_rank};
use multiversion::multiversion;

use super::quickscorer::MISSING_RANK;

/// The number of trees that are evaluated at once.
pub(super) const TREES_PER_GROUP: usize = 16;

/// One bit per leaf for each tree of a group. A bit is set while the row can still reach that leaf.
type Mask = [u64; TREES_PER_GROUP];

/// The masks for a group of trees, each with at most 64 leaves.
#[derive(Debug)]
pub(crate) struct LeafMasks {
    /// The columns that the trees split on, each with the index into `masks` for every rank.
    columns: Vec<(usize, [u16; MISSING_RANK + 1])>,
    masks: Vec<Mask>,
}

impl LeafMasks {
    /// Builds the masks from the splits of at most [`TREES_PER_GROUP`] trees.
    pub(crate) fn new<'a>(trees: impl Iterator<Item = &'a [SplitNode]>) -> Self {
        let mut splits_by_column = BTreeMap::<usize, Vec<(usize, SplitNode)>>::new();
        for (tree, splits) in trees.enumerate() {
            for split in splits {
                splits_by_column.entry(split.column()).or_default().push((tree, *split));
            }
        }
        let mut columns = Vec::new();
        let mut masks = vec![[u64::MAX; TREES_PER_GROUP]];
        for (column, mut splits) in splits_by_column {
            splits.sort_by_key(|(_, split)| split.rank);
            let mut mask_of_rank = [0; MISSING_RANK + 1];
            let mut mask = masks[0];
            let mut missing_mask = masks[0];
            for equal in splits.chunk_by(|a, b| a.1.rank == b.1.rank) {
                for (tree, split) in equal {
                    let remaining = !(((1 << split.left_leaves) - 1) << split.first_leaf);
                    mask[*tree] &= remaining;
                    missing_mask[*tree] &= if split.missing_goes_left() { u64::MAX } else { remaining };
                }
                mask_of_rank[unsigned_rank(equal[0].1.rank) + 1..].fill(masks.len() as u16);
                masks.push(mask);
            }
            mask_of_rank[MISSING_RANK] = masks.len() as u16;
            masks.push(missing_mask);
            columns.push((column, mask_of_rank));
        }
        Self { columns, masks }
    }

    /// Returns the leaf that a row reaches in each tree, given its rank in each column.
    pub(crate) fn exit_leaves(&self, ranks: &[u16]) -> [u8; TREES_PER_GROUP] {
        leaves(self, ranks)
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn leaves(trees: &LeafMasks, ranks: &[u16]) -> [u8; TREES_PER_GROUP] {
    let mut reachable = [u64::MAX; TREES_PER_GROUP];
    for (column, mask_of_rank) in &trees.columns {
        let mask = &trees.masks[usize::from(mask_of_rank[usize::from(ranks[*column])])];
        reachable = std::array::from_fn(|tree| reachable[tree] & mask[tree]);
    }
    let mut leaves = [0; TREES_PER_GROUP];
    leaves.iter_mut().zip(reachable).for_each(|(leaf, reachable)| *leaf = reachable.trailing_zeros() as u8);
    leaves
}
