//! Prediction on binned training rows, with thresholds converted to bin indices.

use crate::trees::{
    binning::bins::Bins,
    stored::tree::{Tree, TreeNode},
};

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
