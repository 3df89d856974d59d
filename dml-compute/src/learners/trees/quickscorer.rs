//! Trees of few leaves, asked about many rows side by side.
//!
//! Every question of a tree is put to every row, whether it lies on the row's way or not, as in Lucchese et al. 2015,
//! "QuickScorer: a fast algorithm to rank documents with additive ensembles of regression trees". Here a row remembers only the
//! leftmost leaf that it may still reach. Nodes come in preorder, so one is on the row's way just if that is its leftmost leaf,
//! too; who answers "right" then passes over the leaves on its left. Nothing is guessed, and nothing waits.
//!
//! Values are replaced by their rank among the thresholds of their feature beforehand, which gives the same answers. So all is
//! done in bytes, and a wide register serves 32 rows. For rows that come alone see [`leaf_masks`](super::leaf_masks).

use std::{collections::BTreeMap, ops::Range, sync::OnceLock};

use multiversion::multiversion;

use super::{
    bins::{self, RANK_LANES},
    leaf_masks::{LeafMasks, TREES_PER_GROUP},
    tree::{Tree, TreeNode},
};

/// With more leaves there are too many questions beside the way: such trees are for [`FlatTrees`](super::traversal::FlatTrees).
const MAX_LEAVES: usize = 128;

/// One more than there may be thresholds of a feature: training cuts it into at most 255 bins.
const THRESHOLDS: usize = 256;

/// What stands for the rank of a blank in a row that is asked alone.
pub(super) const MISSING_RANK: usize = THRESHOLDS;

/// Rows are asked alone if there are no more features to rank, and no more questions, each of which takes a mask in memory.
const MOST_ALONE: (usize, usize) = (128, 1 << 14);

/// The leaves of so many trees are added to a sum before it is put down.
const AT_ONCE: usize = 4;

/// How many rows are asked side by side.
const LANES: usize = 128;

/// The trees of a model.
#[derive(Debug)]
pub(super) struct QuickScorer {
    columns: Vec<FeatureThresholds>,
    questions: Vec<SplitNode>,
    trees: Vec<TreeLayout>,
    /// The numbers of the leaves from left to right, tree after tree; and as many more as a byte can name.
    values: Vec<f64>,
    outputs: usize,
    /// Once a row is asked alone.
    masks: OnceLock<Vec<LeafMasks>>,
}

/// The thresholds of one feature.
#[derive(Debug)]
struct FeatureThresholds {
    feature: usize,
    /// Ascending and different; infinite behind the last.
    thresholds: [f64; THRESHOLDS],
}

/// A node of a tree: ranks up to this one go left.
#[derive(Debug, Clone, Copy)]
pub(super) struct SplitNode {
    /// Twice the column; one more if blanks go left.
    ranks: u32,
    pub(super) rank: i8,
    /// Its leftmost leaf, and how many leaves its left child has.
    pub(super) first_leaf: u8,
    pub(super) left_leaves: u8,
}

/// A tree: where its questions are, where its values begin.
#[derive(Debug)]
struct TreeLayout {
    questions: Range<usize>,
    values: usize,
    /// How many numbers a leaf says, and which output the first adds to.
    width: usize,
    output: usize,
}

impl QuickScorer {
    /// None if a tree has too many leaves, or a feature too many thresholds or one that is no number. `outputs` is how many
    /// sums there are a row, which trees with fewer values serve in turn.
    pub(super) fn new(trees: &[Tree], outputs: usize) -> Option<Self> {
        let leaves =
            |tree: &Tree| tree.nodes().iter().filter(|node| matches!(node, TreeNode::Leaf { .. })).count();
        // Leaves that share their numbers, as none do that were trained, would each get a copy here.
        if trees.iter().any(|tree| leaves(tree) > MAX_LEAVES.min(tree.values().len() / tree.outputs())) {
            return None;
        }
        let mut thresholds = BTreeMap::<u32, Vec<f64>>::new();
        for node in trees.iter().flat_map(Tree::nodes) {
            if let TreeNode::Split { feature, threshold, .. } = *node {
                thresholds.entry(feature).or_default().push(threshold);
            }
        }
        for thresholds in thresholds.values_mut() {
            thresholds.sort_by(f64::total_cmp);
            thresholds.dedup();
        }
        if thresholds.values().any(|all| all.len() >= THRESHOLDS || all.iter().any(|one| one.is_nan())) {
            return None;
        }
        let places: BTreeMap<u32, u32> = thresholds.keys().copied().zip(0..).collect();
        let rank = |key, threshold: f64| signed(thresholds[&key].partition_point(|other| *other < threshold));
        let (mut questions, mut roots, mut values) = (Vec::new(), Vec::new(), Vec::new());
        for (i, tree) in trees.iter().enumerate() {
            let (width, first, start) = (tree.outputs(), values.len(), questions.len());
            // How many leaves stand before each node.
            let mut before = Vec::with_capacity(tree.nodes().len());
            for node in tree.nodes() {
                before.push((values.len() - first) / width);
                if let TreeNode::Leaf { at } = *node {
                    values.extend(&tree.values()[at as usize..][..width]);
                }
            }
            for (node, before_node) in tree.nodes().iter().zip(&before) {
                if let TreeNode::Split { feature, threshold, missing_left, right } = *node {
                    questions.push(SplitNode {
                        ranks: places[&feature] * 2 + u32::from(missing_left),
                        rank: rank(feature, threshold),
                        first_leaf: *before_node as u8,
                        left_leaves: (before[right as usize] - before_node) as u8,
                    });
                }
            }
            roots.push(TreeLayout {
                questions: start..questions.len(),
                values: first,
                width,
                output: i * width % outputs,
            });
        }
        let columns = thresholds.into_iter().map(|(feature, there)| {
            let mut thresholds = [f64::INFINITY; THRESHOLDS];
            thresholds[..there.len()].copy_from_slice(&there);
            FeatureThresholds { feature: feature as usize, thresholds }
        });
        values.extend([0.0; 256]);
        Some(Self {
            columns: columns.collect(),
            questions,
            trees: roots,
            values,
            outputs,
            masks: OnceLock::new(),
        })
    }

    /// Adds what the trees say, in their order, to the sums of some rows of so many values.
    pub(super) fn add_scores(&self, values: &[f64], width: usize, sums: &mut [f64]) {
        let mut ranks = vec![[[0; LANES]; 2]; self.columns.len()];
        for (block, sums) in sums.chunks_mut(LANES * self.outputs).enumerate() {
            let values = &values[block * LANES * width..][..sums.len() / self.outputs * width];
            self.columns.iter().zip(&mut ranks).for_each(|(column, ranks)| column.rank(values, width, ranks));
            let ask = |tree: &TreeLayout| ask(&self.questions[tree.questions.clone()], ranks.as_flattened());
            let (groups, rest) =
                if self.outputs == 1 { self.trees.as_chunks() } else { (&[][..], &self.trees[..]) };
            groups.iter().for_each(|trees| self.say_together(trees, &trees.each_ref().map(ask), sums));
            rest.iter().for_each(|tree| self.say(tree, &ask(tree), sums));
        }
    }

    /// Whether [`QuickScorer::add_scores_by_row`] is for these trees.
    pub(super) fn supports_single_rows(&self) -> bool {
        !self.masks().is_empty()
    }

    /// The same as [`QuickScorer::add_scores`], one row after the other.
    pub(super) fn add_scores_by_row(&self, values: &[f64], width: usize, sums: &mut [f64]) {
        let mut ranks = [0; MOST_ALONE.0];
        for (row, sums) in sums.chunks_exact_mut(self.outputs).enumerate() {
            for (rank, column) in ranks.iter_mut().zip(&self.columns) {
                let value = values[row * width + column.feature];
                *rank =
                    if value.is_nan() { MISSING_RANK } else { bins::ranks(&column.thresholds, [value])[0] }
                        as u16;
            }
            for (trees, masks) in self.trees.chunks(TREES_PER_GROUP).zip(self.masks()) {
                let leaves = trees.iter().zip(masks.exit_leaves(&ranks));
                match sums {
                    [sum] => {
                        *sum = leaves.fold(*sum, |sum, (tree, leaf)| {
                            sum + self.values[tree.values + usize::from(leaf)]
                        })
                    }
                    _ => leaves.for_each(|(tree, leaf)| self.say(tree, &[leaf], sums)),
                }
            }
        }
    }

    /// Empty if the trees are too large for them.
    fn masks(&self) -> &[LeafMasks] {
        self.masks.get_or_init(|| {
            let is_small = self.columns.len() <= MOST_ALONE.0 && self.questions.len() <= MOST_ALONE.1;
            if !is_small || self.trees.iter().any(|tree| tree.questions.len() >= u64::BITS as usize) {
                return Vec::new();
            }
            let questions = |tree: &TreeLayout| &self.questions[tree.questions.clone()];
            self.trees
                .chunks(TREES_PER_GROUP)
                .map(|trees| LeafMasks::new(trees.iter().map(questions)))
                .collect()
        })
    }

    /// Adds the numbers of these leaves of some trees, in their order, to the only sum of as many rows.
    fn say_together(&self, trees: &[TreeLayout; AT_ONCE], leaves: &[[u8; LANES]; AT_ONCE], sums: &mut [f64]) {
        let values = trees.each_ref().map(|tree| &self.values[tree.values..][..256]);
        for (row, sum) in (0..LANES).zip(sums) {
            *sum = (0..AT_ONCE).fold(*sum, |sum, tree| sum + values[tree][usize::from(leaves[tree][row])]);
        }
    }

    /// Adds the numbers of these leaves of a tree to the sums of as many rows.
    fn say(&self, tree: &TreeLayout, leaves: &[u8], sums: &mut [f64]) {
        let values = &self.values[tree.values..];
        let rows = sums.chunks_exact_mut(self.outputs).zip(leaves.iter().map(|leaf| usize::from(*leaf)));
        // No byte is out of these bounds, so none is checked.
        if let (1, Some(values)) = (tree.width, values.first_chunk::<256>()) {
            return rows.for_each(|(sums, leaf)| sums[tree.output] += values[leaf]);
        }
        for (sums, leaf) in rows {
            let values = &values[leaf * tree.width..][..tree.width];
            sums[tree.output..].iter_mut().zip(values).for_each(|(sum, value)| *sum += value);
        }
    }
}

/// In which leaves of a tree the rows end that have these ranks, column by column.
#[multiversion(targets("x86_64+avx2"))]
fn ask(questions: &[SplitNode], ranks: &[[i8; LANES]]) -> [u8; LANES] {
    let mut leaves = [0_u8; LANES];
    for &SplitNode { ranks: at, rank: last, first_leaf: first, left_leaves: left } in questions {
        for (leaf, rank) in leaves.iter_mut().zip(&ranks[at as usize]) {
            let goes_right = (*leaf == first) & (*rank > last);
            *leaf = leaf.wrapping_add(left & u8::from(goes_right).wrapping_neg());
        }
    }
    leaves
}

impl SplitNode {
    pub(super) fn column(self) -> usize {
        self.ranks as usize / 2
    }

    pub(super) fn missing_goes_left(self) -> bool {
        self.ranks % 2 == 1
    }
}

impl FeatureThresholds {
    /// The rank of the value of each row, twice: for questions that send blanks right, and left.
    fn rank(&self, rows: &[f64], width: usize, [right, left]: &mut [[i8; LANES]; 2]) {
        let (mut values, rows) = ([f64::NAN; LANES], rows.chunks_exact(width));
        let count = rows.len().next_multiple_of(RANK_LANES);
        values.iter_mut().zip(rows).for_each(|(value, row)| *value = row[self.feature]);
        for (values, ranks) in values[..count].as_chunks::<RANK_LANES>().0.iter().zip(left.as_chunks_mut().0)
        {
            *ranks = bins::ranks(&self.thresholds, *values).map(signed);
        }
        for ((right, left), value) in right.iter_mut().zip(left).zip(values) {
            // A blank has the least of all ranks so far: with its bits turned, the greatest.
            *right = *left ^ -i8::from(value.is_nan());
        }
    }
}

/// A rank as a signed byte of the same order: wide registers compare no others.
fn signed(rank: usize) -> i8 {
    i8::MIN.wrapping_add_unsigned(rank as u8)
}

/// The other way.
pub(super) fn unsigned_rank(rank: i8) -> usize {
    usize::from(rank.abs_diff(i8::MIN))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{
        super::{traversal::tests, tree::TreeWriter},
        *,
    };

    proptest! {
        #[test]
        fn rows_end_where_the_trees_lead(seed: u64, trees in 0..9u64, rows in 1..300usize, blanks: bool, outputs in 1..3usize) {
            let trees = tests::trees(seed, trees, outputs, 7);
            let values = tests::values(seed, rows, blanks);
            let mut sums = vec![0.5; rows * outputs];
            QuickScorer::new(&trees, outputs).unwrap().add_scores(&values, tests::WIDTH, &mut sums);
            prop_assert_eq!(sums, tests::slowly(&trees, &values, outputs));
        }

        #[test]
        fn so_do_rows_that_come_alone(seed: u64, trees in 1..40u64, blanks: bool, outputs in 1..3usize) {
            let trees = tests::trees(seed, trees, outputs, if trees < 10 { 6 } else { 4 });
            let values = tests::values(seed, 20, blanks);
            let (leaves, mut sums) = (QuickScorer::new(&trees, outputs).unwrap(), vec![0.5; 20 * outputs]);
            prop_assert!(leaves.supports_single_rows());
            leaves.add_scores_by_row(&values, tests::WIDTH, &mut sums);
            prop_assert_eq!(sums, tests::slowly(&trees, &values, outputs));
        }
    }

    #[test]
    fn a_leaf_alone_says_its_number() {
        let tree = |value| {
            let mut writer = TreeWriter::new(1);
            writer.leaf(&[value]);
            writer.finish()
        };
        let mut sums = [0.0; 40];
        QuickScorer::new(&[tree(2.0), tree(3.0)], 1).unwrap().add_scores(&[], 0, &mut sums);
        assert_eq!(sums, [5.0; 40]);
    }

    #[test]
    fn blanks_stay_apart_from_the_first_and_the_last_of_all_ranks() {
        let stump = |threshold: f64, missing_left| {
            let mut writer = TreeWriter::new(1);
            let split = writer.split(0, threshold, missing_left, 1.0);
            writer.leaf(&[0.0]);
            writer.right(split);
            writer.leaf(&[1.0]);
            writer.finish()
        };
        for (missing_left, of_blank) in [(true, 0.0), (false, 255.0)] {
            let trees: Vec<_> = (0..256).map(|at| stump(f64::from(at), missing_left)).collect();
            assert!(QuickScorer::new(&trees, 1).is_none());
            for add in [QuickScorer::add_scores, QuickScorer::add_scores_by_row] {
                let mut sums = [0.0; 5];
                add(
                    &QuickScorer::new(&trees[..255], 1).unwrap(),
                    &[0.0, 0.5, 254.0, 254.5, f64::NAN],
                    1,
                    &mut sums,
                );
                assert_eq!(sums, [0.0, 1.0, 254.0, 255.0, of_blank]);
            }
        }
    }

    #[test]
    fn a_row_alone_finds_each_of_as_many_leaves_as_a_mask_has_bits() {
        // All splits in the left children, so that the first rules out all leaves but one.
        let stairs = |leaves: u32| {
            let mut writer = TreeWriter::new(1);
            let splits: Vec<_> =
                (0..leaves - 1).rev().map(|at| writer.split(0, f64::from(at), false, 1.0)).collect();
            writer.leaf(&[0.0]);
            for (split, at) in splits.into_iter().rev().zip(1..) {
                writer.right(split);
                writer.leaf(&[f64::from(at)]);
            }
            QuickScorer::new(&[writer.finish()], 1).unwrap()
        };
        let (values, mut sums): ([f64; 64], _) = (std::array::from_fn(|at| at as f64), [0.0; 64]);
        stairs(64).add_scores_by_row(&values, 1, &mut sums);
        assert_eq!(sums, values);
        assert!(!stairs(65).supports_single_rows());
    }

    #[test]
    fn deep_trees_are_for_others() {
        let deep = (0..20).flat_map(|seed| tests::trees(seed, 1, 1, 9)).collect::<Vec<_>>();
        let leaves = |tree: &Tree| tree.nodes().len().div_ceil(2);
        assert!(deep.iter().any(|tree| leaves(tree) > MAX_LEAVES));
        for tree in deep {
            let fits = leaves(&tree) <= MAX_LEAVES;
            assert_eq!(QuickScorer::new(&[tree], 1).is_some(), fits);
        }
    }
}
