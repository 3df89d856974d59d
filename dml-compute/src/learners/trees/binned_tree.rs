//! Prediction on binned training rows, with thresholds converted to bin indices.

use rayon::prelude::*;

use super::{
    binned::BinnedTable,
    bins::Bins,
    ensemble::TreeEnsemble,
    tree::{Tree, TreeNode},
};

/// The number of rows per parallel batch.
const ROWS_PER_BATCH: usize = 256;

/// A tree whose thresholds are bin indices.
pub(crate) struct BinnedTree<'a> {
    tree: &'a Tree,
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
        Self { tree, nodes: tree.nodes().iter().map(convert).collect() }
    }

    /// Returns the values of the leaf that a binned row reaches.
    pub(crate) fn leaf(&self, row: &[u8]) -> &'a [f64] {
        let mut i = 0;
        loop {
            let node = &self.nodes[i];
            if node.right == 0 {
                return &self.tree.values()[node.feature as usize..][..self.tree.outputs()];
            }
            let bin = row[node.feature as usize];
            i = if bin <= node.bin || bin == node.extra_left_bin { i + 1 } else { node.right as usize };
        }
    }
}

/// Returns the raw scores of the training rows in row-major order: the base score plus every tree, in order.
pub(crate) fn training_scores(ensemble: &TreeEnsemble, bins: &Bins, table: &BinnedTable) -> Vec<f64> {
    let mut scores = ensemble.base().repeat(table.rows());
    add_trees(&mut scores, ensemble, 0, bins, table);
    scores
}

/// Adds the trees from index `first` onward to the raw scores of the training rows.
pub(crate) fn add_trees(
    scores: &mut [f64],
    ensemble: &TreeEnsemble,
    first: usize,
    bins: &Bins,
    table: &BinnedTable,
) {
    let trees = ensemble.trees()[first..].iter().map(|tree| BinnedTree::new(tree, bins)).collect::<Vec<_>>();
    let outputs = ensemble.base().len();
    scores.par_chunks_mut(ROWS_PER_BATCH * outputs).enumerate().for_each(|(block, scores)| {
        for (i, tree) in trees.iter().enumerate() {
            let output = ensemble.first_output(first + i);
            for (j, scores) in scores.chunks_exact_mut(outputs).enumerate() {
                let values = tree.leaf(table.row((block * ROWS_PER_BATCH + j) as u32));
                scores[output..].iter_mut().zip(values).for_each(|(score, value)| *score += value);
            }
        }
    });
}
