//! A decision tree as stored in a model. Nodes are in pre-order, so every child follows its parent and every
//! traversal terminates.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use serde::{Deserialize, Serialize};

use super::compact::{CompactTree, CompactWriter, MAX_OUTPUTS};
use crate::trees::prediction::flat_node::SplitTest;

/// A node of a [`Tree`].
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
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

/// A decision tree with one or more values per leaf. Clones share their nodes.
///
/// The trees of a large forest are held in a compact form. For those, the first call to [`Tree::nodes`],
/// [`Tree::values`] or [`Tree::leaf`] builds and keeps the plain form, which has every class in every leaf.
#[derive(Debug, Clone, PartialEq)]
pub struct Tree(Arc<TreeData>);

#[derive(Debug)]
struct TreeData {
    outputs: u32,
    gains: BTreeMap<u32, f64>,
    compact: Option<CompactTree>,
    /// Always set if `compact` is not.
    plain: OnceLock<PlainTree>,
}

impl PartialEq for TreeData {
    fn eq(&self, other: &Self) -> bool {
        (self.outputs, &self.gains, &self.compact) == (other.outputs, &other.gains, &other.compact)
            && (self.compact.is_some() || self.plain == other.plain)
    }
}

/// The form of a tree in which each leaf has one value per output.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct PlainTree {
    pub(crate) nodes: Vec<TreeNode>,
    pub(crate) values: Vec<f64>,
}

impl PlainTree {
    /// Returns true if the nodes form a tree in pre-order, and every leaf has `outputs` values.
    pub(crate) fn is_valid(&self, outputs: u32) -> bool {
        let Self { nodes, values } = self;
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
        outputs > 0 && !nodes.is_empty() && nodes.iter().enumerate().all(is_valid)
    }

    fn expand(tree: &CompactTree, outputs: usize) -> Self {
        let mut values = Vec::with_capacity(tree.nodes().len().div_ceil(2) * outputs);
        let nodes = plain_nodes(tree, |payload| {
            let at = values.len();
            values.resize(at + outputs, 0.0);
            tree.for_each_value(payload, |output, value| values[at + output] = value);
            at
        });
        Self { nodes, values }
    }
}

/// Returns the nodes of a compact tree in pre-order. `leaf` maps a leaf's payload to its `at` field.
pub(crate) fn plain_nodes(tree: &CompactTree, mut leaf: impl FnMut(u64) -> usize) -> Vec<TreeNode> {
    let mut nodes = Vec::with_capacity(tree.nodes().len());
    let mut pending_right = Vec::new();
    for node in tree.pre_order() {
        if let Some(SplitTest { feature, threshold, missing_left }) = node.test() {
            pending_right.push(nodes.len());
            nodes.push(TreeNode::Split { feature, threshold, missing_left, right: 0 });
        } else {
            nodes.push(TreeNode::Leaf { at: leaf(node.bits) as u32 });
            if let Some(split) = pending_right.pop() {
                link_right_child(&mut nodes, split);
            }
        }
    }
    nodes
}

/// Makes the next node to be appended the right child of `split`.
fn link_right_child(nodes: &mut [TreeNode], split: usize) {
    let next = nodes.len() as u32;
    if let TreeNode::Split { right, .. } = &mut nodes[split] {
        *right = next;
    }
}

/// Returns the size of the plain form of a tree with this many leaves and outputs.
pub(crate) fn plain_bytes(leaves: u64, outputs: usize) -> u64 {
    leaves.saturating_mul((2 * size_of::<TreeNode>() + outputs * size_of::<f64>()) as u64)
}

impl Tree {
    /// Visits the feature and the threshold of each split, without expanding a compact tree.
    #[doc(hidden)]
    pub fn for_each_split(&self, visit: &mut dyn FnMut(usize, f64)) {
        if let Some(compact) = &self.0.compact {
            let tests = compact.nodes().iter().filter_map(|node| node.test());
            return tests.for_each(|test| visit(test.feature as usize, test.threshold));
        }
        for node in self.nodes() {
            if let TreeNode::Split { feature, threshold, .. } = *node {
                visit(feature as usize, threshold);
            }
        }
    }

    pub(super) fn from_plain(outputs: u32, gains: BTreeMap<u32, f64>, mut tree: PlainTree) -> Self {
        tree.nodes.shrink_to_fit();
        tree.values.shrink_to_fit();
        Self(Arc::new(TreeData { outputs, gains, compact: None, plain: tree.into() }))
    }

    pub(super) fn from_compact(outputs: u32, gains: BTreeMap<u32, f64>, tree: CompactTree) -> Self {
        Self(Arc::new(TreeData { outputs, gains, compact: Some(tree), plain: OnceLock::new() }))
    }

    /// Returns the nodes. The first is the root.
    pub fn nodes(&self) -> &[TreeNode] {
        &self.plain().nodes
    }

    /// Returns the values of all leaves, [`outputs`](Self::outputs) per leaf.
    pub fn values(&self) -> &[f64] {
        &self.plain().values
    }

    /// Returns the number of values per leaf.
    pub fn outputs(&self) -> usize {
        self.0.outputs as usize
    }

    /// Returns the total gain (loss reduction) of the splits on each feature.
    pub fn gains(&self) -> &BTreeMap<u32, f64> {
        &self.0.gains
    }

    /// Returns the values of the leaf that a row reaches. Features beyond the end of the row count as
    /// missing.
    pub fn leaf(&self, row: &[f64]) -> &[f64] {
        let PlainTree { nodes, values } = self.plain();
        let mut i = 0;
        loop {
            match nodes[i] {
                TreeNode::Split { feature, threshold, missing_left, right } => {
                    let value = row.get(feature as usize).copied().unwrap_or(f64::NAN);
                    let left = value <= threshold || missing_left && value.is_nan();
                    i = if left { i + 1 } else { right as usize };
                }
                TreeNode::Leaf { at } => return &values[at as usize..][..self.outputs()],
            }
        }
    }

    #[inline]
    fn plain(&self) -> &PlainTree {
        self.0.plain.get_or_init(|| {
            PlainTree::expand(self.compact().expect("a tree has at least one form"), self.outputs())
        })
    }

    /// Returns the compact form, if the tree is held in it.
    #[inline]
    pub(crate) fn compact(&self) -> Option<&CompactTree> {
        self.0.compact.as_ref()
    }

    /// Returns a tree with the same splits and other [`values`](Self::values).
    pub(crate) fn with_values(&self, values: Vec<f64>) -> Self {
        Self::from_plain(
            self.0.outputs,
            self.gains().clone(),
            PlainTree { nodes: self.nodes().to_vec(), values },
        )
    }

    /// Returns the same tree in the plain form.
    pub(crate) fn to_plain(&self) -> Self {
        let Some(tree) = self.compact() else { return self.clone() };
        Self::from_plain(self.0.outputs, self.gains().clone(), PlainTree::expand(tree, self.outputs()))
    }

    /// Returns the same tree in the compact form, unless it has too many outputs for that.
    pub(crate) fn to_compact(&self) -> Self {
        if self.compact().is_some() || self.outputs() > MAX_OUTPUTS {
            return self.clone();
        }
        let mut writer = CompactWriter::new(self.outputs(), self.nodes().len());
        for node in self.nodes() {
            match *node {
                TreeNode::Split { feature, threshold, missing_left, .. } => {
                    writer.split(SplitTest { feature, threshold, missing_left })
                }
                TreeNode::Leaf { at } => {
                    writer.leaf(self.values()[at as usize..][..self.outputs()].iter().copied().enumerate())
                }
            }
        }
        Self::from_compact(self.0.outputs, self.gains().clone(), writer.finish())
    }

    /// Returns the number of leaves.
    pub(crate) fn leaves(&self) -> usize {
        self.compact().map_or_else(|| self.nodes().len(), |tree| tree.nodes().len()).div_ceil(2)
    }

    /// Returns the highest feature index that the tree uses, plus one.
    pub(crate) fn width(&self) -> usize {
        let plain_feature = |node: &TreeNode| match node {
            TreeNode::Split { feature, .. } => Some(*feature),
            TreeNode::Leaf { .. } => None,
        };
        let highest = match self.compact() {
            Some(tree) => tree.nodes().iter().filter_map(|node| node.test()).map(|test| test.feature).max(),
            None => self.nodes().iter().filter_map(plain_feature).max(),
        };
        highest.max(self.gains().keys().next_back().copied()).map_or(0, |feature| feature as usize + 1)
    }
}

/// A builder that writes a tree node by node, in pre-order.
#[derive(Debug)]
#[doc(hidden)]
pub struct TreeWriter {
    outputs: u32,
    gains: BTreeMap<u32, f64>,
    /// Empty if the tree is written in the compact form.
    plain: PlainTree,
    compact: Option<CompactWriter>,
}

impl TreeWriter {
    /// Creates a writer for the plain form.
    pub fn new(outputs: usize) -> Self {
        Self { outputs: outputs as u32, gains: BTreeMap::new(), plain: PlainTree::default(), compact: None }
    }

    /// Creates a writer for a tree of `nodes` nodes in the compact form, unless it has too many outputs for that.
    pub fn compact(outputs: usize, nodes: usize) -> Self {
        let compact = (outputs <= MAX_OUTPUTS).then(|| CompactWriter::new(outputs, nodes));
        Self { compact, ..Self::new(outputs) }
    }

    /// Writes a split and returns its index. Write its left subtree next, then pass the index to
    /// [`TreeWriter::right`].
    pub fn split(&mut self, feature: usize, threshold: f64, missing_left: bool, gain: f64) -> usize {
        let feature = feature as u32;
        let sum = self.gains.entry(feature).or_default();
        *sum = (*sum + gain).min(f64::MAX);
        let index = self.plain.nodes.len();
        match &mut self.compact {
            Some(writer) => writer.split(SplitTest { feature, threshold, missing_left }),
            None => self.plain.nodes.push(TreeNode::Split { feature, threshold, missing_left, right: 0 }),
        }
        index
    }

    /// Marks the next node as the right child of `split`.
    pub fn right(&mut self, split: usize) {
        if self.compact.is_none() {
            link_right_child(&mut self.plain.nodes, split);
        }
    }

    /// Writes a leaf.
    pub fn leaf(&mut self, values: &[f64]) {
        if let Some(writer) = &mut self.compact {
            return writer.leaf(values.iter().copied().enumerate());
        }
        self.plain.nodes.push(TreeNode::Leaf { at: self.plain.values.len() as u32 });
        self.plain.values.extend(values);
    }

    /// Returns the finished tree.
    pub fn finish(self) -> Tree {
        match self.compact {
            Some(writer) => Tree::from_compact(self.outputs, self.gains, writer.finish()),
            None => Tree::from_plain(self.outputs, self.gains, self.plain),
        }
    }
}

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
            let tree = Tree::from_plain(1, BTreeMap::new(), PlainTree { nodes, values });
            let bytes = postcard::to_allocvec(&tree).unwrap();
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
