//! Trees of few leaves, asked about one row: many trees side by side.
//!
//! A question that is answered with "right" rules out the leaves on its left, and the row ends in the first leaf that none rules
//! out (QuickScorer, see [`quickscorer`](super::quickscorer)). Which questions about a feature are answered so follows from the rank of its
//! value. So what they rule out together is looked up, for some trees at a time, and no tree is walked.

use std::collections::BTreeMap;

use multiversion::multiversion;

use super::quickscorer::{MISSING_RANK, SplitNode, unsigned_rank};

/// How many trees are asked side by side.
pub(super) const TREES_PER_GROUP: usize = 16;

/// A bit a leaf for each of them: set while the row may end there.
type Mask = [u64; TREES_PER_GROUP];

/// Some trees, none with more leaves than a mask has bits.
#[derive(Debug)]
pub(super) struct LeafMasks {
    /// The columns that they ask about, each with the place of the mask for each rank.
    columns: Vec<(usize, [u16; MISSING_RANK + 1])>,
    masks: Vec<Mask>,
}

impl LeafMasks {
    /// Of the questions of at most [`TREES_PER_GROUP`] trees.
    pub(super) fn new<'a>(trees: impl Iterator<Item = &'a [SplitNode]>) -> Self {
        let mut asked = BTreeMap::<usize, Vec<(usize, SplitNode)>>::new();
        for (tree, questions) in trees.enumerate() {
            for question in questions {
                asked.entry(question.column()).or_default().push((tree, *question));
            }
        }
        let (mut columns, mut masks) = (Vec::new(), vec![[u64::MAX; TREES_PER_GROUP]]);
        for (column, mut questions) in asked {
            questions.sort_by_key(|(_, question)| question.rank);
            let (mut places, mut mask, mut of_blank) = ([0; MISSING_RANK + 1], masks[0], masks[0]);
            for equal in questions.chunk_by(|a, b| a.1.rank == b.1.rank) {
                for (tree, question) in equal {
                    let stay = !(((1 << question.left_leaves) - 1) << question.first_leaf);
                    mask[*tree] &= stay;
                    of_blank[*tree] &= if question.missing_goes_left() { u64::MAX } else { stay };
                }
                places[unsigned_rank(equal[0].1.rank) + 1..].fill(masks.len() as u16);
                masks.push(mask);
            }
            places[MISSING_RANK] = masks.len() as u16;
            masks.push(of_blank);
            columns.push((column, places));
        }
        Self { columns, masks }
    }

    /// In which leaf of each tree a row ends that has these ranks, column by column.
    pub(super) fn exit_leaves(&self, ranks: &[u16]) -> [u8; TREES_PER_GROUP] {
        leaves(self, ranks)
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn leaves(trees: &LeafMasks, ranks: &[u16]) -> [u8; TREES_PER_GROUP] {
    let mut open = [u64::MAX; TREES_PER_GROUP];
    for (column, places) in &trees.columns {
        let mask = &trees.masks[usize::from(places[usize::from(ranks[*column])])];
        open = std::array::from_fn(|tree| open[tree] & mask[tree]);
    }
    let mut leaves = [0; TREES_PER_GROUP];
    leaves.iter_mut().zip(open).for_each(|(leaf, open)| *leaf = open.trailing_zeros() as u8);
    leaves
}
