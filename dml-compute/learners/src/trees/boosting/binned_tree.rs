//! Prediction on binned training rows, with thresholds converted to bin indices.

use std::ops::Range;

use rayon::prelude::*;

use crate::{
    Rows, WorkError,
    trees::{
        binning::{binned::BinnedTable, bins::Bins},
        interrupt::Interrupt,
        prediction::ensemble::TreeEnsemble,
        stored::tree::{Tree, TreeNode},
    },
};

/// The number of rows per parallel batch.
const ROWS_PER_BATCH: usize = 256;
/// The number of nodes from which no more trees are added to a pass over the rows.
pub(crate) const NODES_PER_PASS: usize = 1 << 14;
/// The number of traversals per thread between two interrupt checks.
const TRAVERSALS_PER_CHECK: usize = 1 << 20;

/// A tree whose thresholds are bin indices.
pub(crate) struct BinnedTree<'a> {
    values: &'a [f64],
    outputs: usize,
    nodes: Vec<BinnedNode>,
}

struct BinnedNode {
    /// The split feature or, for a leaf, the offset of its values.
    feature: u32,
    bin: u8,
    /// One more bin that goes left: the bin for missing values if they go left, or else `bin` itself.
    extra_left_bin: u8,
    /// The index of the right child, or 0 for a leaf.
    right: u32,
}

impl<'a> BinnedTree<'a> {
    pub(crate) fn new(tree: &'a Tree, bins: &Bins) -> Self {
        let convert = |node: &TreeNode| match *node {
            TreeNode::Split { feature, threshold, missing_left, right } => {
                let bin = bins.bin(feature as usize, threshold);
                let extra_left_bin =
                    if missing_left { bins.missing_bin(feature as usize) as u8 } else { bin };
                BinnedNode { feature, bin, extra_left_bin, right }
            }
            TreeNode::Leaf { at } => BinnedNode { feature: at, bin: 0, extra_left_bin: 0, right: 0 },
        };
        Self {
            values: tree.values(),
            outputs: tree.outputs(),
            nodes: tree.nodes().iter().map(convert).collect(),
        }
    }

    /// Returns the values of the leaf that a binned row reaches.
    pub(crate) fn leaf(&self, row: &[u8]) -> &'a [f64] {
        let mut i = 0;
        loop {
            let node = &self.nodes[i];
            if node.right == 0 {
                return &self.values[node.feature as usize..][..self.outputs];
            }
            let bin = row[node.feature as usize];
            i = if bin <= node.bin || bin == node.extra_left_bin { i + 1 } else { node.right as usize };
        }
    }
}

/// The number of raw scores that are initialized or converted between two interrupt checks.
pub(super) const SCORES_PER_CHECK: usize = 1 << 22;

/// Returns the raw scores of the training rows in row-major order: the base score plus every tree, in order.
fn training_scores(
    ensemble: &TreeEnsemble,
    bins: &Bins,
    table: &BinnedTable,
    interrupt: &Interrupt,
) -> Result<Vec<f64>, WorkError> {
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
    add_trees(&mut scores, ensemble, 0, bins, table, interrupt)?;
    Ok(scores)
}

/// Like [`training_scores`], for an ensemble that may start from a trend. `table` holds these `chunks` of `rows`.
pub(crate) fn recompute_scores(
    ensemble: &TreeEnsemble,
    bins: &Bins,
    table: &BinnedTable,
    rows: &dyn Rows,
    chunks: Range<usize>,
) -> Result<Vec<f64>, WorkError> {
    let interrupt = Interrupt::new(rows);
    let Some(trend) = ensemble.trend() else { return training_scores(ensemble, bins, table, &interrupt) };
    let mut scores = vec![ensemble.base()[0]; table.rows()];
    trend.add_to_scores(rows, chunks, &mut scores)?;
    add_trees(&mut scores, ensemble, 0, bins, table, &interrupt)?;
    Ok(scores)
}

/// Adds the trees from index `first` onward to the raw scores of the training rows. After an error, the scores
/// are partly updated and must be discarded.
pub(crate) fn add_trees(
    scores: &mut [f64],
    ensemble: &TreeEnsemble,
    mut first: usize,
    bins: &Bins,
    table: &BinnedTable,
    interrupt: &Interrupt,
) -> Result<(), WorkError> {
    let outputs = ensemble.base().len();
    while first < ensemble.trees().len() {
        let mut nodes = 0;
        let has_space = |tree: &&Tree| {
            let before = nodes;
            nodes += tree.nodes().len();
            before < NODES_PER_PASS
        };
        let trees = ensemble.trees()[first..].iter().take_while(has_space);
        let trees = trees.map(|tree| BinnedTree::new(tree, bins)).collect::<Vec<_>>();
        let batches =
            TRAVERSALS_PER_CHECK.div_ceil(trees.len() * ROWS_PER_BATCH) * rayon::current_num_threads();
        for (slice, scores) in scores.chunks_mut(batches * ROWS_PER_BATCH * outputs).enumerate() {
            interrupt.check()?;
            scores.par_chunks_mut(ROWS_PER_BATCH * outputs).enumerate().for_each(|(batch, scores)| {
                let first_row = (slice * batches + batch) * ROWS_PER_BATCH;
                for (i, tree) in trees.iter().enumerate() {
                    let output = ensemble.first_output(first + i);
                    for (j, scores) in scores.chunks_exact_mut(outputs).enumerate() {
                        let values = tree.leaf(table.row((first_row + j) as u32));
                        scores[output..].iter_mut().zip(values).for_each(|(score, value)| *score += value);
                    }
                }
            });
        }
        first += trees.len();
    }
    Ok(())
}
