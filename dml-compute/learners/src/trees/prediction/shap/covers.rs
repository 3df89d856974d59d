//! The covers of a tree's nodes: the numbers of background rows that reach them.
//!
//! The background of a tree ensemble holds the cover of every leaf, tree by tree and in pre-order.

use std::ops::Range;

use crate::{
    Rows, WorkError,
    interface::{
        explain::{ExplainError, background},
        learner::map_ordered,
    },
    trees::{
        prediction::{ensemble::TreeEnsemble, flat_node::SplitTest},
        stored::tree::{Tree, TreeNode},
    },
};

/// Maximum number of background rows. Routing them must cost little compared with growing a tree.
const MAX_ROWS: usize = 2048;

/// Number of trees per thread between two checks for an interrupt.
const TREES_PER_THREAD: usize = 256;

/// A node of a tree in either form. In both, a child has a higher index than its parent.
pub(super) enum NodeView {
    Split { test: SplitTest, children: [usize; 2] },
    Leaf(LeafRef),
}

/// The payload of a compact leaf, or the offset of a plain leaf's values.
#[derive(Clone, Copy)]
pub(super) struct LeafRef(u64);

/// Returns a node without expanding a compact tree.
#[inline]
pub(super) fn node(tree: &Tree, index: usize) -> NodeView {
    if let Some(compact) = tree.compact() {
        let node = compact.nodes()[index];
        let left = node.child as usize;
        let split = |test| NodeView::Split { test, children: [left, left + 1] };
        return node.test().map_or(NodeView::Leaf(LeafRef(node.bits)), split);
    }
    match tree.nodes()[index] {
        TreeNode::Split { feature, threshold, missing_left, right } => NodeView::Split {
            test: SplitTest { feature, threshold, missing_left },
            children: [index + 1, right as usize],
        },
        TreeNode::Leaf { at } => NodeView::Leaf(LeafRef(at.into())),
    }
}

/// Returns 0 if the row goes left, and 1 if it goes right.
#[inline]
pub(super) fn side(test: SplitTest, row: &[f64]) -> usize {
    let value = row.get(test.feature as usize).copied().unwrap_or(f64::NAN);
    usize::from(!((value <= test.threshold) | (test.missing_left & value.is_nan())))
}

/// Routes evenly spaced rows of the training sample through the trees, and returns the encoded covers.
pub(in crate::trees) fn background(model: &TreeEnsemble, rows: &dyn Rows) -> Result<Vec<u8>, WorkError> {
    let sample = rows.shared_sample()?;
    let (cells, _) = sample.cells();
    let (sampled, width) = sample.x.dim();
    let count = sampled.min(MAX_ROWS);
    let chosen: Vec<&[f64]> = (0..count).map(|i| &cells[i * sampled / count * width..][..width]).collect();
    let mut covers = Vec::new();
    let route = |tree: usize| Ok(leaf_covers(&model.trees()[tree], chosen.clone()));
    let take = |leaves: Vec<u16>| {
        covers.extend(leaves);
        Ok(())
    };
    map_ordered(0..model.trees().len(), TREES_PER_THREAD, || rows.check_interrupt(), route, take)?;
    Ok(background::encode(&covers))
}

/// Returns the number of rows in each leaf, in pre-order.
fn leaf_covers(tree: &Tree, mut rows: Vec<&[f64]>) -> Vec<u16> {
    let mut covers = Vec::with_capacity(tree.leaves());
    let mut stack = vec![(0, 0..rows.len())];
    while let Some((index, range)) = stack.pop() {
        let NodeView::Split { test, children: [left, right] } = node(tree, index) else {
            covers.push(range.len() as u16);
            continue;
        };
        // Partition without a branch, because the sides are unpredictable.
        let mut middle = range.start;
        for at in range.clone() {
            let goes_left = 1 - side(test, rows[at]);
            rows.swap(at, middle);
            middle += goes_left;
        }
        stack.extend([(right, middle..range.end), (left, range.start..middle)]);
    }
    covers
}

/// Pairs each of the model's trees with its covers.
pub(super) fn decode(model: &TreeEnsemble, bytes: Option<&[u8]>) -> Result<Vec<CoveredTree>, ExplainError> {
    let leaves = model.trees().iter().map(Tree::leaves).sum();
    let mut covers = background::decode::<u16>(bytes, leaves)?.into_iter();
    let trees = model.trees().iter().enumerate();
    let covered = trees.map(|(index, tree)| CoveredTree::new(tree, model.first_output(index), &mut covers));
    covered.collect::<Option<_>>().ok_or(ExplainError::Corrupt)
}

/// A tree with the cover of each node.
pub(super) struct CoveredTree {
    pub(super) tree: Tree,
    first_output: usize,
    covers: Vec<u16>,
    /// The number of splits on the longest path.
    pub(super) depth: usize,
    /// An upper bound on the number of distinct features on a path.
    pub(super) path_features: usize,
    /// The approximate number of nodes that the explanation of a row visits.
    pub(super) max_visits: usize,
}

impl CoveredTree {
    /// Takes the covers of the tree's leaves from `leaves`. Returns `None` if they run out or overflow.
    fn new(tree: &Tree, first_output: usize, leaves: &mut impl Iterator<Item = u16>) -> Option<Self> {
        let mut covers = vec![0_u16; 2 * tree.leaves() - 1];
        let mut depth = 0;
        let mut stack = vec![(0, 0)];
        while let Some((index, level)) = stack.pop() {
            depth = depth.max(level);
            match node(tree, index) {
                NodeView::Split { children: [left, right], .. } => {
                    stack.extend([(right, level + 1), (left, level + 1)]);
                }
                NodeView::Leaf(_) => covers[index] = leaves.next()?,
            }
        }
        for index in (0..covers.len()).rev() {
            if let NodeView::Split { children: [left, right], .. } = node(tree, index) {
                covers[index] = covers[left].checked_add(covers[right])?;
            }
        }
        // A row visits the covered nodes, and those without a cover only on its way out of them.
        let covered = covers.iter().filter(|cover| **cover > 0).count();
        let max_visits = covers.len().min(2 * covered + depth);
        let path_features = depth.min(tree.gains().len());
        Some(Self { tree: tree.clone(), first_output, covers, depth, path_features, max_visits })
    }

    /// Returns the raw scores that the tree adds to.
    pub(super) fn outputs(&self) -> Range<usize> {
        self.first_output..self.first_output + self.tree.outputs()
    }

    /// Returns the share of a node's background that goes to its child. A node without any is split evenly.
    #[inline]
    pub(super) fn proportion(&self, parent: usize, child: usize) -> f64 {
        match self.covers[parent] {
            0 => 0.5,
            cover => f64::from(self.covers[child]) / f64::from(cover),
        }
    }

    /// Returns the leaf that a row reaches.
    pub(super) fn leaf_of(&self, row: &[f64]) -> LeafRef {
        let mut index = 0;
        loop {
            match node(&self.tree, index) {
                NodeView::Split { test, children } => index = children[side(test, row)],
                NodeView::Leaf(leaf) => return leaf,
            }
        }
    }

    /// Calls `visit` with each raw score that a leaf adds to, and the amount.
    #[inline]
    pub(super) fn for_each_value(&self, LeafRef(leaf): LeafRef, mut visit: impl FnMut(usize, f64)) {
        let mut visit = |output: usize, value: f64| visit(self.first_output + output, value);
        match self.tree.compact() {
            Some(compact) => compact.for_each_value(leaf, visit),
            None => {
                let values = &self.tree.values()[leaf as usize..][..self.tree.outputs()];
                values.iter().enumerate().for_each(|(output, value)| visit(output, *value));
            }
        }
    }

    /// Adds `weight` times the tree's mean over the background to the raw scores.
    pub(super) fn add_mean(&self, weight: f64, scores: &mut [f64]) {
        let mut stack = vec![(0, weight)];
        while let Some((index, share)) = stack.pop() {
            match node(&self.tree, index) {
                NodeView::Split { children, .. } => {
                    let shares = children.map(|child| (child, share * self.proportion(index, child)));
                    stack.extend(shares.into_iter().filter(|(_, share)| *share > 0.0));
                }
                NodeView::Leaf(leaf) => {
                    self.for_each_value(leaf, |output, value| scores[output] += share * value)
                }
            }
        }
    }
}
