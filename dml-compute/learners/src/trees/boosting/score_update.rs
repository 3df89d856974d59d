//! Adds trees to the raw scores of the training rows.

use std::{
    ops::Range,
    sync::atomic::{AtomicU32, Ordering},
};

use dml_compute_base::kernels::quickscorer::{LANES, SplitNode, exit_leaves, signed};
use multiversion::multiversion;
use rayon::prelude::*;

use super::binned_tree::BinnedTree;
use crate::{
    Rows, WorkError,
    trees::{
        Bins, Tree, TreeEnsemble, TreeNode,
        binning::binned::{BinnedTable, FEATURE_GROUP},
        growth::grow::GrownTree,
        interrupt::Interrupt,
        intrinsics::prefetch,
    },
};

/// The number of nodes from which no more trees are added to a pass over the rows.
pub(crate) const NODES_PER_PASS: usize = 1 << 14;
/// The number of raw scores that are initialized or converted between two interrupt checks.
pub(super) const SCORES_PER_CHECK: usize = 1 << 22;
/// The number of rows that get a tree's predictions between two interrupt checks.
const ROWS_PER_CHECK: usize = 1 << 21;
/// The number of rows times trees between two interrupt checks.
const PREDICTIONS_PER_CHECK: usize = 1 << 23;
/// The number of raw scores that stay in the cache while all trees are added to them.
const SCORES_PER_BLOCK: usize = 1 << 14;
/// The maximum number of leaves of a [`SmallTree`].
const MAX_SMALL_LEAVES: usize = 128;
/// The same for a tree whose rows are not partitioned, which would all have to traverse it.
const MAX_UNPARTITIONED_LEAVES: usize = 256;
/// The number of rows from which a [`SmallTree`] is used. With fewer, the update is a negligible part of a fit.
const MIN_VECTORIZED_ROWS: usize = 1 << 13;
/// The leaf index of a row that the tree was not trained on.
const NO_LEAF: u32 = u32::MAX;

/// Returns the raw scores of the training rows in row-major order: the base score plus any trend and every tree, in
/// order. `table` holds these `chunks` of `rows`.
pub(crate) fn recompute_scores(
    ensemble: &TreeEnsemble,
    bins: &Bins,
    table: &BinnedTable,
    rows: &dyn Rows,
    chunks: impl Iterator<Item = usize>,
) -> Result<Vec<f64>, WorkError> {
    let interrupt = Interrupt::new(rows);
    let base = ensemble.base();
    let len = table.rows() * base.len();
    let mut scores = Vec::with_capacity(len);
    while scores.len() < len {
        interrupt.check()?;
        let end = len.min(scores.len() + SCORES_PER_CHECK);
        while scores.len() < end {
            scores.extend_from_slice(base);
        }
    }
    if let Some(trend) = ensemble.trend() {
        trend.add_to_scores(rows, chunks, &mut scores)?;
    }
    add_stored_trees(&mut scores, (base.len(), 0), bins, table, ensemble.trees(), &interrupt)?;
    Ok(scores)
}

/// Adds the predictions of trees to consecutive columns of the raw scores, cyclically. `columns` has their number and
/// the first tree's. After an error, they are partly updated and must be discarded.
pub(crate) fn add_tree_scores(
    scores: &mut [f64],
    columns: (usize, usize),
    bins: &Bins,
    table: &BinnedTable,
    grown: &[GrownTree],
    interrupt: &Interrupt,
) -> Result<(), WorkError> {
    interrupt.check()?;
    let scorers: Vec<_> = grown.par_iter().map(|grown| TreeScorer::new(grown, bins, table)).collect();
    add_in_blocks(scores, columns, table, &scorers, interrupt)
}

/// Like [`add_tree_scores`], for trees that were not grown on this table.
pub(crate) fn add_stored_trees(
    scores: &mut [f64],
    (outputs, first_output): (usize, usize),
    bins: &Bins,
    table: &BinnedTable,
    trees: &[Tree],
    interrupt: &Interrupt,
) -> Result<(), WorkError> {
    if let Some(columns) = &table.sparse_columns {
        for (tree, output) in trees.iter().zip(first_output..) {
            interrupt.check()?;
            super::sparse_scores::add_by_partition(scores, (outputs, output % outputs), bins, columns, tree);
        }
        return Ok(());
    }
    let max_nodes = trees.iter().map(|tree| tree.nodes().len()).max().unwrap_or(1);
    let per_pass = NODES_PER_PASS.div_ceil(max_nodes);
    for (pass, trees) in trees.chunks(per_pass).enumerate() {
        let scorers =
            Vec::from_iter(trees.iter().map(|tree| TreeScorer::without_partition(tree, bins, table)));
        add_in_blocks(scores, (outputs, first_output + pass * per_pass), table, &scorers, interrupt)?;
    }
    Ok(())
}

/// Adds all trees to one block of rows before it turns to the next.
fn add_in_blocks(
    scores: &mut [f64],
    (outputs, first_output): (usize, usize),
    table: &BinnedTable,
    scorers: &[TreeScorer],
    interrupt: &Interrupt,
) -> Result<(), WorkError> {
    let block_rows = SCORES_PER_BLOCK.div_ceil(outputs).next_multiple_of(LANES);
    let slice_rows = ROWS_PER_CHECK.min(PREDICTIONS_PER_CHECK.div_ceil(scorers.len().max(1)));
    for (slice, scores) in scores.chunks_mut(slice_rows * outputs).enumerate() {
        interrupt.check()?;
        scores.par_chunks_mut(block_rows * outputs).enumerate().for_each(|(block, scores)| {
            let first_row = slice * slice_rows + block * block_rows;
            for (scorer, output) in scorers.iter().zip(first_output..) {
                scorer.add(table, first_row, &mut scores[output % outputs..], outputs);
            }
        });
    }
    Ok(())
}

/// A tree, prepared for predicting all rows of its table.
enum TreeScorer<'a> {
    Vectorized(SmallTree<'a>),
    Traversed(BinnedTree<'a>),
    /// The leaves of the tree's training rows are known, so only the other rows traverse it.
    Partitioned {
        leaf_of: Vec<AtomicU32>,
        values: &'a [f64],
        tree: BinnedTree<'a>,
    },
}

impl<'a> TreeScorer<'a> {
    fn new(grown: &'a GrownTree, bins: &Bins, table: &BinnedTable) -> Self {
        if grown.leaves.len() <= MAX_SMALL_LEAVES && table.rows() >= MIN_VECTORIZED_ROWS {
            return Self::Vectorized(SmallTree::new(&grown.tree, bins));
        }
        let leaf_of = leaf_of_each_row(grown, table.rows());
        Self::Partitioned { leaf_of, values: grown.tree.values(), tree: BinnedTree::new(&grown.tree, bins) }
    }

    fn without_partition(tree: &'a Tree, bins: &Bins, table: &BinnedTable) -> Self {
        if tree.leaves() > MAX_UNPARTITIONED_LEAVES {
            return Self::Traversed(BinnedTree::new(tree, bins));
        }
        let tree = SmallTree::new(tree, bins);
        tree.inputs.iter().for_each(|&(feature, _)| table.cache_column(feature));
        Self::Vectorized(tree)
    }

    /// Adds the predictions of the rows from `first_row` on to every `stride`-th score.
    fn add(&self, table: &BinnedTable, first_row: usize, scores: &mut [f64], stride: usize) {
        match self {
            Self::Vectorized(tree) => tree.add(table, first_row, scores, stride),
            Self::Traversed(tree) => {
                for (score, row) in scores.iter_mut().step_by(stride).zip(first_row..) {
                    *score += tree.leaf(table.row(row as u32))[0];
                }
            }
            Self::Partitioned { leaf_of, values, tree } => {
                for (score, row) in scores.iter_mut().step_by(stride).zip(first_row..) {
                    *score += match leaf_of[row].load(Ordering::Relaxed) {
                        NO_LEAF => tree.leaf(table.row(row as u32))[0],
                        leaf => values[leaf as usize],
                    };
                }
            }
        }
    }
}

/// A tree with so few splits that evaluating all of them with SIMD is faster than looking up each row's leaf. The
/// bins serve as the ranks of [`exit_leaves`].
struct SmallTree<'a> {
    /// Each feature that the splits read, with the bin that counts as bin 0: that of missing values if they go left.
    inputs: Vec<(usize, u8)>,
    splits: Vec<SplitNode>,
    values: &'a [f64],
}

impl<'a> SmallTree<'a> {
    fn new(tree: &'a Tree, bins: &Bins) -> Self {
        let mut inputs = Vec::new();
        let mut splits = Vec::with_capacity(tree.leaves());
        for (index, node) in tree.nodes().iter().enumerate() {
            let TreeNode::Split { feature, threshold, missing_left, right } = *node else { continue };
            let feature = feature as usize;
            let input = (feature, if missing_left { bins.missing_bin(feature) as u8 } else { 0 });
            let position = inputs.iter().position(|&other| other == input).unwrap_or(inputs.len());
            if position == inputs.len() {
                inputs.push(input);
            }
            // The nodes are in pre-order, and a subtree with n leaves has 2n - 1 nodes.
            splits.push(SplitNode {
                ranks: position as u32,
                rank: signed(bins.bin(feature, threshold).into()),
                mask: !0,
                first_leaf: (index - splits.len()) as u8,
                left_leaves: ((right as usize - index) / 2) as u8,
            });
        }
        Self { inputs, splits, values: tree.values() }
    }

    /// See [`TreeScorer::add`].
    fn add(&self, table: &BinnedTable, first_row: usize, scores: &mut [f64], stride: usize) {
        let mut ranks = vec![[0; LANES]; self.inputs.len()];
        for (scores, first) in scores.chunks_mut(LANES * stride).zip((first_row..).step_by(LANES)) {
            let count = scores.len().div_ceil(stride);
            load_ranks(table, &self.inputs, first..first + count, &mut ranks);
            let leaves = exit_leaves::<false>(&self.splits, &ranks);
            for (lane, &leaf) in leaves[..count].iter().enumerate() {
                scores[lane * stride] += self.values[usize::from(leaf)];
            }
        }
    }
}

/// Writes the ranks of at most [`LANES`] rows for each of a [`SmallTree`]'s inputs.
#[multiversion(targets("x86_64+avx2"))]
fn load_ranks(table: &BinnedTable, inputs: &[(usize, u8)], rows: Range<usize>, ranks: &mut [[i8; LANES]]) {
    for (ranks, &(feature, lowest)) in ranks.iter_mut().zip(inputs) {
        let rank = |bin: u8| signed(if bin == lowest { 0 } else { bin.into() });
        if let Some(column) = table.column(feature) {
            // A tree reads more columns than the hardware can follow.
            prefetch!(column, rows.end + LANES);
            prefetch!(column, rows.end + LANES + LANES / 2);
            ranks.iter_mut().zip(&column[rows.clone()]).for_each(|(slot, &bin)| *slot = rank(bin));
        } else {
            let row_bytes = table.groups_per_row() * FEATURE_GROUP;
            let block = &table.groups.as_flattened()[rows.start * row_bytes..rows.end * row_bytes];
            let mut bins = [0; LANES];
            bins.iter_mut().zip(block.chunks_exact(row_bytes)).for_each(|(bin, row)| *bin = row[feature]);
            ranks.iter_mut().zip(bins).for_each(|(slot, bin)| *slot = rank(bin));
        }
    }
}

/// Returns the leaf index of each of a table's `rows` rows, or [`NO_LEAF`].
fn leaf_of_each_row(grown: &GrownTree, rows: usize) -> Vec<AtomicU32> {
    let leaf_of = (0..rows).map(|_| AtomicU32::new(NO_LEAF)).collect::<Vec<_>>();
    // Relaxed ordering is enough: each row has one writer, and all writers finish before any read.
    grown.leaves.par_iter().enumerate().for_each(|(leaf, rows)| {
        grown.rows[rows.clone()].par_chunks(1 << 15).for_each(|rows| {
            rows.iter().for_each(|&row| leaf_of[row as usize].store(leaf as u32, Ordering::Relaxed));
        });
    });
    leaf_of
}

#[cfg(test)]
mod tests {
    use dml_core::rng;
    use ndarray::Array2;

    use super::*;
    use crate::trees::{
        growth::grow::{SplitSampling, TreeGrower, TreeLimits},
        histograms::stats::GradientStats,
    };

    #[test]
    fn every_row_gets_the_leaf_that_it_reaches_by_traversal() {
        let rows = MIN_VECTORIZED_ROWS + 77;
        // The last two features have bins beyond the range of a signed byte.
        let value = |(row, feature): (usize, usize)| {
            let draw = rng::below(feature as u64, row as u64, [2, 3, 50, 256, 256][feature]);
            if draw == 0 { f64::NAN } else { draw as f64 }
        };
        let x = Array2::from_shape_fn((rows, 5), value);
        let bins = &Bins::of(&x, 255);
        let y = (0..rows as u64).map(|row| rng::uniform(99, row)).collect();
        let mut table = BinnedTable::from_matrix(bins, &x, y);
        let stats = &GradientStats::squared_error(&table.y, |_| 1);
        let interrupt = &Interrupt::default();
        let grown = [1, 2, 31, MAX_SMALL_LEAVES, MAX_SMALL_LEAVES + 1, 256, 257].map(|max_leaves| {
            let limits = TreeLimits { max_leaves, max_depth: 0, min_leaf: 1, min_split: 2, max_bytes: 0 };
            let sampling = SplitSampling { features: 5, random_cuts: false, seed: 0 };
            let grower =
                TreeGrower { bins, table: &table, stats, limits, sampling, parallel: false, interrupt };
            grower.grow((0..rows as u32).step_by(3).collect(), false).unwrap()
        });
        let trees = grown.each_ref().map(|grown| BinnedTree::new(&grown.tree, bins));
        let mut expected = Vec::new();
        for row in 0..rows as u32 {
            expected.push(1.0);
            expected.extend(trees.iter().map(|tree| 1.0 + tree.leaf(table.row(row))[0]));
        }
        for columns in [5, 2, 0] {
            table.columns.truncate(columns);
            let mut scores = vec![1.0; rows * 8];
            add_tree_scores(&mut scores, (8, 1), bins, &table, &grown, interrupt).unwrap();
            assert!(scores == expected, "{columns} columns");
            scores.fill(1.0);
            let stored = grown.each_ref().map(|grown| grown.tree.clone());
            add_stored_trees(&mut scores, (8, 1), bins, &table, &stored, interrupt).unwrap();
            assert!(scores == expected, "{columns} columns");
        }
    }
}
