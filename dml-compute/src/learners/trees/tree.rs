//! A decision tree as stored in a model. Nodes are in pre-order, so every child follows its parent and every
//! traversal terminates.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A node of a [`Tree`].
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum TreeNode {
    /// A split. Its left child is the next node.
    Split {
        /// The index of the encoded feature to test.
        feature: u32,
        /// The threshold. Values less than or equal to it go left.
        threshold: f64,
        /// True if missing values go left.
        missing_left: bool,
        /// The index of the right child.
        right: u32,
    },
    /// A leaf.
    Leaf {
        /// The offset of the leaf's values in [`Tree::values`].
        at: u32,
    },
}

/// A decision tree with one or more values per leaf.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "RawTree")]
pub struct Tree {
    outputs: u32,
    nodes: Vec<TreeNode>,
    values: Vec<f64>,
    gains: BTreeMap<u32, f64>,
}

/// A deserialized tree before validation.
#[derive(Deserialize)]
struct RawTree {
    outputs: u32,
    nodes: Vec<TreeNode>,
    values: Vec<f64>,
    gains: BTreeMap<u32, f64>,
}

impl TryFrom<RawTree> for Tree {
    type Error = &'static str;

    fn try_from(raw: RawTree) -> Result<Self, Self::Error> {
        let RawTree { outputs, nodes, values, gains } = raw;
        let values_in_range =
            |at: u32| (at as usize).checked_add(outputs as usize).is_some_and(|end| end <= values.len());
        // In pre-order, the node after a leaf is the right child of the latest split whose right child is
        // still pending.
        let mut pending_right = Vec::new();
        let is_valid = |(i, node): (usize, &TreeNode)| match *node {
            TreeNode::Split { right, .. } => {
                pending_right.push(right as usize);
                (i + 2..nodes.len()).contains(&(right as usize))
            }
            TreeNode::Leaf { at } => {
                values_in_range(at) && pending_right.pop().unwrap_or(nodes.len()) == i + 1
            }
        };
        if outputs == 0 || nodes.is_empty() || !nodes.iter().enumerate().all(is_valid) {
            return Err("a tree has an invalid child or leaf index");
        }
        Ok(Self { outputs, nodes, values, gains })
    }
}

impl Tree {
    /// Returns the nodes. The first is the root.
    pub fn nodes(&self) -> &[TreeNode] {
        &self.nodes
    }

    /// Returns the values of all leaves, [`outputs`](Self::outputs) per leaf.
    pub fn values(&self) -> &[f64] {
        &self.values
    }

    /// Returns the number of values per leaf.
    pub fn outputs(&self) -> usize {
        self.outputs as usize
    }

    /// Returns the total gain (loss reduction) of the splits on each feature.
    pub fn gains(&self) -> &BTreeMap<u32, f64> {
        &self.gains
    }

    /// Returns the values of the leaf that a row reaches. Features beyond the end of the row count as
    /// missing.
    pub fn leaf(&self, row: &[f64]) -> &[f64] {
        let mut i = 0;
        loop {
            match self.nodes[i] {
                TreeNode::Split { feature, threshold, missing_left, right } => {
                    let value = row.get(feature as usize).copied().unwrap_or(f64::NAN);
                    let left = value <= threshold || missing_left && value.is_nan();
                    i = if left { i + 1 } else { right as usize };
                }
                TreeNode::Leaf { at } => return &self.values[at as usize..][..self.outputs as usize],
            }
        }
    }

    /// Returns the highest feature index that the tree uses, plus one.
    pub(crate) fn width(&self) -> usize {
        let feature = |node: &TreeNode| match node {
            TreeNode::Split { feature, .. } => *feature as usize + 1,
            TreeNode::Leaf { .. } => 0,
        };
        let gains = self.gains.keys().next_back().map_or(0, |&feature| feature as usize + 1);
        self.nodes.iter().map(feature).max().unwrap_or(0).max(gains)
    }
}

/// A builder that writes a tree node by node, in pre-order.
#[derive(Debug)]
pub(crate) struct TreeWriter(Tree);

impl TreeWriter {
    pub(crate) fn new(outputs: usize) -> Self {
        Self(Tree { outputs: outputs as u32, nodes: Vec::new(), values: Vec::new(), gains: BTreeMap::new() })
    }

    /// Writes a split and returns its index. Write its left subtree next, then pass the index to
    /// [`TreeWriter::right`].
    pub(crate) fn split(&mut self, feature: usize, threshold: f64, missing_left: bool, gain: f64) -> usize {
        let feature = feature as u32;
        let sum = self.0.gains.entry(feature).or_default();
        *sum = (*sum + gain).min(f64::MAX);
        self.0.nodes.push(TreeNode::Split { feature, threshold, missing_left, right: 0 });
        self.0.nodes.len() - 1
    }

    /// Marks the next node as the right child of `split`.
    pub(crate) fn right(&mut self, split: usize) {
        let next = self.0.nodes.len() as u32;
        if let TreeNode::Split { right, .. } = &mut self.0.nodes[split] {
            *right = next;
        }
    }

    /// Writes a leaf.
    pub(crate) fn leaf(&mut self, values: &[f64]) {
        self.0.nodes.push(TreeNode::Leaf { at: self.0.values.len() as u32 });
        self.0.values.extend(values);
    }

    /// Returns the finished tree.
    pub(crate) fn finish(self) -> Tree {
        self.0
    }
}

// Names from release 0.1.0, kept for compatibility.

#[doc(hidden)]
#[deprecated(note = "renamed to `TreeNode`")]
pub use TreeNode as Node;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn stump() -> Tree {
        let mut writer = TreeWriter::new(1);
        let split = writer.split(1, 0.5, true, 2.0);
        writer.leaf(&[-1.0]);
        writer.right(split);
        writer.leaf(&[1.0]);
        writer.finish()
    }

    #[test]
    fn follows_thresholds_and_the_missing_value_direction() {
        let tree = stump();
        let predict = |row: &[f64]| tree.leaf(row)[0];
        assert_eq!(
            [predict(&[9.0, 0.5]), predict(&[9.0, 0.6]), predict(&[9.0, f64::NAN]), predict(&[])],
            [-1.0, 1.0, -1.0, -1.0]
        );
    }

    #[test]
    fn cycles_and_dangling_indices_are_rejected() {
        let leaf = TreeNode::Leaf { at: 0 };
        let split = |right| TreeNode::Split { feature: 0, threshold: 0.0, missing_left: false, right };
        for (nodes, values) in [
            (vec![], vec![1.0]),
            (vec![leaf], vec![]),
            (vec![TreeNode::Leaf { at: u32::MAX }], vec![1.0]),
            (vec![split(2), leaf], vec![1.0]),
            (vec![split(99), split(3), leaf], vec![1.0]),
            (vec![split(0), leaf, leaf], vec![1.0]),
            (vec![split(1), leaf, leaf], vec![1.0]),
            (vec![split(3), leaf, leaf], vec![1.0]),
            (vec![split(2), leaf, split(1)], vec![1.0]),
            (vec![split(4), split(3), leaf, leaf, split(6), leaf, leaf, leaf], vec![1.0]),
            (vec![split(4), split(4), leaf, leaf, leaf], vec![1.0]),
        ] {
            let bytes =
                postcard::to_allocvec(&Tree { outputs: 1, nodes, values, gains: BTreeMap::new() }).unwrap();
            assert!(postcard::from_bytes::<Tree>(&bytes).is_err());
        }
    }

    proptest! {
        #[test]
        fn flipped_bytes_neither_hang_nor_panic(at in 0..64usize, byte: u8) {
            let mut bytes = postcard::to_allocvec(&stump()).unwrap();
            let at = at % bytes.len();
            bytes[at] = byte;
            if let Ok(tree) = postcard::from_bytes::<Tree>(&bytes) {
                prop_assert_eq!(tree.leaf(&[0.0, 1.0]).len(), tree.outputs());
            }
        }
    }
}
