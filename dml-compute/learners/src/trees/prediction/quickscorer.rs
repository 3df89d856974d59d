//! Vectorized prediction of many rows with small trees.
//!
//! This lays out a model for [`dml_compute_base::kernels::quickscorer`]. For single rows, see
//! [`leaf_masks`](super::leaf_masks).

use std::{collections::BTreeMap, ops::Range, sync::OnceLock};

use dml_compute_base::kernels::quickscorer::{
    self as kernel, LANES, SplitNode, THRESHOLDS, exit_leaves, signed,
};
use multiversion::multiversion;
use rayon::prelude::*;

use super::leaf_masks::{LeafMasks, TREES_PER_GROUP};
use crate::trees::stored::tree::{Tree, TreeNode};

/// The maximum number of leaves per tree. Larger trees have too many splits off a row's path, and use
/// [`FlatTrees`](super::traversal::FlatTrees).
pub(crate) const MAX_LEAVES: usize = 128;

/// The rank that represents a missing value in single-row prediction.
pub(super) const MISSING_RANK: usize = THRESHOLDS;

/// The maximum numbers of features and splits for single-row prediction. Each feature must be ranked, and
/// each split needs a mask in memory.
const SINGLE_ROW_LIMITS: (usize, usize) = (128, 1 << 14);

/// The number of trees whose leaf values are added to a score before it is stored.
const FUSED_TREES: usize = 4;

/// The number of thresholds up to which comparing a block of values with each is faster than binary searches.
const MAX_SCANNED_THRESHOLDS: usize = 16;

/// The number of trees times blocks of rows that is worth a parallel task.
const MIN_TREES_PER_TASK: usize = 256;

/// The ranks of one feature in a block of rows, as [`kernel::rank_column`] writes them.
type ColumnRanks = [[i8; LANES]; 2];

/// The ranks of each feature that the trees use, by block of rows.
pub(super) struct RankedRows(Vec<Vec<ColumnRanks>>);

/// The trees of a model, laid out for QuickScorer.
#[derive(Debug)]
pub(crate) struct QuickScorer {
    columns: Vec<FeatureThresholds>,
    splits: Vec<SplitNode>,
    trees: Vec<TreeLayout>,
    /// The leaf values of each tree from left to right, followed by 256 zeros so that any byte is a valid
    /// leaf index.
    values: Vec<f64>,
    outputs: usize,
    /// The masks for single-row prediction, built on first use.
    masks: OnceLock<Vec<LeafMasks>>,
}

/// The thresholds of one feature.
#[derive(Debug)]
struct FeatureThresholds {
    feature: usize,
    /// The distinct thresholds in ascending order, padded with infinity.
    thresholds: [f64; THRESHOLDS],
    /// The number of thresholds before the padding.
    count: usize,
}

/// The location of a tree's splits and leaf values.
#[derive(Debug)]
struct TreeLayout {
    splits: Range<usize>,
    values: usize,
    /// The number of values per leaf. The first is added to the raw score `output`.
    width: usize,
    output: usize,
}

impl QuickScorer {
    /// Lays out the trees. Returns `None` if a tree has too many leaves, or a feature has too many thresholds
    /// or a NaN threshold. `outputs` is the number of raw scores per row, to which trees with fewer values
    /// are assigned round-robin.
    pub(crate) fn new(trees: &[Tree], outputs: usize) -> Option<Self> {
        // Also reject compact trees, and trees whose leaves share values, because each leaf would get a copy of
        // all its values here. Training never produces the latter.
        let is_supported = |tree: &Tree| {
            tree.compact().is_none() && tree.leaves() <= MAX_LEAVES.min(tree.values().len() / tree.outputs())
        };
        if !trees.iter().all(is_supported) {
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
        let column_of: BTreeMap<u32, u32> = thresholds.keys().copied().zip(0..).collect();
        let rank = |key, threshold: f64| signed(thresholds[&key].partition_point(|other| *other < threshold));
        let mut splits = Vec::new();
        let mut layouts = Vec::new();
        let mut values = Vec::new();
        for (i, tree) in trees.iter().enumerate() {
            let width = tree.outputs();
            let first = values.len();
            let start = splits.len();
            // The number of leaves that precede each node.
            let mut before = Vec::with_capacity(tree.nodes().len());
            for node in tree.nodes() {
                before.push((values.len() - first) / width);
                if let TreeNode::Leaf { at } = *node {
                    values.extend(&tree.values()[at as usize..][..width]);
                }
            }
            for (node, before_node) in tree.nodes().iter().zip(&before) {
                if let TreeNode::Split { feature, threshold, missing_left, right } = *node {
                    splits.push(SplitNode {
                        ranks: column_of[&feature] * 2 + u32::from(missing_left),
                        rank: rank(feature, threshold),
                        mask: !0,
                        first_leaf: *before_node as u8,
                        left_leaves: (before[right as usize] - before_node) as u8,
                    });
                }
            }
            layouts.push(TreeLayout {
                splits: start..splits.len(),
                values: first,
                width,
                output: i * width % outputs,
            });
        }
        let columns = thresholds.into_iter().map(|(feature, used)| {
            let mut thresholds = [f64::INFINITY; THRESHOLDS];
            thresholds[..used.len()].copy_from_slice(&used);
            FeatureThresholds { feature: feature as usize, thresholds, count: used.len() }
        });
        values.extend([0.0; 256]);
        Some(Self {
            columns: columns.collect(),
            splits,
            trees: layouts,
            values,
            outputs,
            masks: OnceLock::new(),
        })
    }

    /// Adds the trees' predictions, in order, to the raw scores of rows with `width` values each.
    pub(super) fn add_scores(&self, values: &[f64], width: usize, scores: &mut [f64]) {
        let mut ranks = vec![[[0; LANES]; 2]; self.columns.len()];
        for (block, scores) in scores.chunks_mut(LANES * self.outputs).enumerate() {
            let values = &values[block * LANES * width..][..scores.len() / self.outputs * width];
            self.rank_block(values, width, &mut ranks);
            self.add_block(&self.trees, &ranks, scores);
        }
    }

    /// Ranks `rows` rows with `width` values each, for any number of calls of [`QuickScorer::add_range`].
    pub(super) fn rank_rows(&self, values: &[f64], width: usize, rows: usize) -> RankedRows {
        let rank = |first: usize| {
            let mut ranks = vec![[[0; LANES]; 2]; self.columns.len()];
            self.rank_block(&values[first * width..rows.min(first + LANES) * width], width, &mut ranks);
            ranks
        };
        RankedRows((0..rows).into_par_iter().step_by(LANES).map(rank).collect())
    }

    /// Adds the predictions of a range of the trees, in order, to the raw scores of ranked rows.
    pub(super) fn add_range(&self, trees: Range<usize>, rows: &RankedRows, scores: &mut [f64]) {
        let trees = &self.trees[trees];
        let blocks = scores.par_chunks_mut(LANES * self.outputs).zip(&rows.0);
        let blocks_per_task = MIN_TREES_PER_TASK.div_ceil(trees.len().max(1));
        blocks.with_min_len(blocks_per_task).for_each(|(scores, ranks)| self.add_block(trees, ranks, scores));
    }

    /// Ranks at most [`LANES`] rows.
    fn rank_block(&self, values: &[f64], width: usize, ranks: &mut [ColumnRanks]) {
        for (column, ranks) in self.columns.iter().zip(ranks) {
            let values = values.chunks_exact(width).map(|row| row[column.feature]);
            if column.count > MAX_SCANNED_THRESHOLDS {
                kernel::rank_column(&column.thresholds, values, ranks);
            } else {
                let mut lanes = [0.0; LANES];
                lanes.iter_mut().zip(values).for_each(|(lane, value)| *lane = value);
                rank_by_scan(&column.thresholds[..column.count], &lanes, ranks);
            }
        }
    }

    /// Adds the predictions of `trees` to the raw scores of at most [`LANES`] rows.
    fn add_block(&self, trees: &[TreeLayout], ranks: &[ColumnRanks], scores: &mut [f64]) {
        let leaves_of =
            |tree: &TreeLayout| exit_leaves::<false>(&self.splits[tree.splits.clone()], ranks.as_flattened());
        let (groups, rest) = if self.outputs == 1 { trees.as_chunks() } else { (&[][..], trees) };
        groups
            .iter()
            .for_each(|trees| self.add_fused_leaf_values(trees, &trees.each_ref().map(leaves_of), scores));
        rest.iter().for_each(|tree| self.add_leaf_values(tree, &leaves_of(tree), scores));
    }

    /// Returns true if [`QuickScorer::add_scores_by_row`] can be used for these trees.
    pub(super) fn supports_single_rows(&self) -> bool {
        !self.masks().is_empty()
    }

    /// Does the same as [`QuickScorer::add_scores`], one row at a time.
    pub(super) fn add_scores_by_row(&self, values: &[f64], width: usize, scores: &mut [f64]) {
        let mut ranks = [0; SINGLE_ROW_LIMITS.0];
        for (row, scores) in scores.chunks_exact_mut(self.outputs).enumerate() {
            for (rank, column) in ranks.iter_mut().zip(&self.columns) {
                let value = values[row * width + column.feature];
                *rank =
                    if value.is_nan() { MISSING_RANK } else { kernel::ranks(&column.thresholds, [value])[0] }
                        as u16;
            }
            for (trees, masks) in self.trees.chunks(TREES_PER_GROUP).zip(self.masks()) {
                let leaves = trees.iter().zip(masks.exit_leaves(&ranks));
                match scores {
                    [score] => {
                        *score = leaves.fold(*score, |score, (tree, leaf)| {
                            score + self.values[tree.values + usize::from(leaf)]
                        })
                    }
                    _ => leaves.for_each(|(tree, leaf)| self.add_leaf_values(tree, &[leaf], scores)),
                }
            }
        }
    }

    /// Returns the leaf masks, or an empty slice if the trees are too large for them.
    fn masks(&self) -> &[LeafMasks] {
        self.masks.get_or_init(|| {
            let is_small =
                self.columns.len() <= SINGLE_ROW_LIMITS.0 && self.splits.len() <= SINGLE_ROW_LIMITS.1;
            if !is_small || self.trees.iter().any(|tree| tree.splits.len() >= u64::BITS as usize) {
                return Vec::new();
            }
            let splits = |tree: &TreeLayout| &self.splits[tree.splits.clone()];
            self.trees.chunks(TREES_PER_GROUP).map(|trees| LeafMasks::new(trees.iter().map(splits))).collect()
        })
    }

    /// Adds the leaf values of several trees, in order, to rows that have a single raw score each.
    fn add_fused_leaf_values(
        &self,
        trees: &[TreeLayout; FUSED_TREES],
        leaves: &[[u8; LANES]; FUSED_TREES],
        scores: &mut [f64],
    ) {
        let values = trees.each_ref().map(|tree| &self.values[tree.values..][..256]);
        for (row, score) in (0..LANES).zip(scores) {
            *score = (0..FUSED_TREES)
                .fold(*score, |score, tree| score + values[tree][usize::from(leaves[tree][row])]);
        }
    }

    /// Adds the values of one tree's leaves to the raw scores of the rows that reached them.
    fn add_leaf_values(&self, tree: &TreeLayout, leaves: &[u8], scores: &mut [f64]) {
        let values = &self.values[tree.values..];
        let rows = scores.chunks_exact_mut(self.outputs).zip(leaves.iter().map(|leaf| usize::from(*leaf)));
        // Any byte is a valid index into 256 values, so this needs no bounds checks.
        if let (1, Some(values)) = (tree.width, values.first_chunk::<256>()) {
            return rows.for_each(|(scores, leaf)| scores[tree.output] += values[leaf]);
        }
        for (scores, leaf) in rows {
            let values = &values[leaf * tree.width..][..tree.width];
            scores[tree.output..].iter_mut().zip(values).for_each(|(score, value)| *score += value);
        }
    }
}

/// Does the same as [`kernel::rank_column`] by a linear search, which vectorizes.
#[multiversion(targets("x86_64+avx2"))]
fn rank_by_scan(thresholds: &[f64], values: &[f64; LANES], ranks: &mut ColumnRanks) {
    let mut left = [signed(0); LANES];
    for &threshold in thresholds {
        for lane in 0..LANES {
            left[lane] = left[lane].wrapping_add(i8::from(threshold < values[lane]));
        }
    }
    for lane in 0..LANES {
        ranks[0][lane] = left[lane] ^ -i8::from(values[lane].is_nan());
    }
    ranks[1] = left;
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{super::traversal::tests, *};
    use crate::trees::stored::tree::TreeWriter;

    proptest! {
            #[test]
            fn batch_scores_match_the_reference(seed: u64, trees in 0..9u64, rows in 1..300usize, has_missing: bool, outputs in 1..3usize) {
                let trees = tests::trees(seed, trees, outputs, 7);
                let values = tests::values(seed, rows, has_missing);
                let mut scores = vec![0.5; rows * outputs];
                QuickScorer::new(&trees, outputs).unwrap().add_scores(&values, tests::WIDTH, &mut scores);
                prop_assert_eq!(scores, tests::reference_scores(&trees, &values, outputs));
            }

            #[test]
            fn single_row_scores_match_the_reference(seed: u64, trees in 1..40u64, has_missing: bool, outputs in 1..3usize) {
                let trees = tests::trees(seed, trees, outputs, if trees < 10 { 6 } else { 4 });
                let values = tests::values(seed, 20, has_missing);
                let scorer = QuickScorer::new(&trees, outputs).unwrap();
                let mut scores = vec![0.5; 20 * outputs];
                prop_assert!(scorer.supports_single_rows());
    scorer.add_scores_by_row(&values, tests::WIDTH, &mut scores);
                prop_assert_eq!(scores, tests::reference_scores(&trees, &values, outputs));
            }
        }

    #[test]
    fn a_scan_finds_the_ranks_of_a_binary_search() {
        let mut values: [f64; LANES] = std::array::from_fn(|at| at as f64 / 4.0 - 3.0);
        values[..4].copy_from_slice(&[f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -0.0]);
        let mut thresholds = [f64::INFINITY; THRESHOLDS];
        for count in 1..=MAX_SCANNED_THRESHOLDS {
            thresholds[count - 1] = count as f64 - 2.0;
            let [mut scanned, mut searched] = [[[0; LANES]; 2]; 2];
            rank_by_scan(&thresholds[..count], &values, &mut scanned);
            kernel::rank_column(&thresholds, values.into_iter(), &mut searched);
            assert_eq!(scanned, searched, "{count} thresholds");
        }
    }

    #[test]
    fn a_single_leaf_tree_adds_its_value() {
        let tree = |value| {
            let mut writer = TreeWriter::new(1);
            writer.leaf(&[value]);
            writer.finish()
        };
        let mut scores = [0.0; 40];
        QuickScorer::new(&[tree(2.0), tree(3.0)], 1).unwrap().add_scores(&[], 0, &mut scores);
        assert_eq!(scores, [5.0; 40]);
    }

    #[test]
    fn missing_values_are_distinct_from_the_lowest_and_highest_rank() {
        let stump = |threshold: f64, missing_left| {
            let mut writer = TreeWriter::new(1);
            let split = writer.split(0, threshold, missing_left, 1.0);
            writer.leaf(&[0.0]);
            writer.right(split);
            writer.leaf(&[1.0]);
            writer.finish()
        };
        for (missing_left, missing_score) in [(true, 0.0), (false, 255.0)] {
            let trees: Vec<_> = (0..256).map(|at| stump(f64::from(at), missing_left)).collect();
            assert!(QuickScorer::new(&trees, 1).is_none());
            for add in [QuickScorer::add_scores, QuickScorer::add_scores_by_row] {
                let mut scores = [0.0; 5];
                add(
                    &QuickScorer::new(&trees[..255], 1).unwrap(),
                    &[0.0, 0.5, 254.0, 254.5, f64::NAN],
                    1,
                    &mut scores,
                );
                assert_eq!(scores, [0.0, 1.0, 254.0, 255.0, missing_score]);
            }
        }
    }

    #[test]
    fn single_rows_reach_all_64_leaves_of_a_mask() {
        // Every split is a left child, so the root rules out all leaves but one.
        let left_chain = |leaves: u32| {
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
        let values: [f64; 64] = std::array::from_fn(|at| at as f64);
        let mut scores = [0.0; 64];
        left_chain(64).add_scores_by_row(&values, 1, &mut scores);
        assert_eq!(scores, values);
        assert!(!left_chain(65).supports_single_rows());
    }

    #[test]
    fn trees_with_too_many_leaves_are_not_supported() {
        let deep = (0..20).flat_map(|seed| tests::trees(seed, 1, 1, 9)).collect::<Vec<_>>();
        let leaves = |tree: &Tree| tree.nodes().len().div_ceil(2);
        assert!(deep.iter().any(|tree| leaves(tree) > MAX_LEAVES));
        for tree in deep {
            let fits = leaves(&tree) <= MAX_LEAVES;
            assert_eq!(QuickScorer::new(&[tree], 1).is_some(), fits);
        }
    }
}
