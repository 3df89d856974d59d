//! A validated decision tree, in the terms that all libraries' trees are translated to.

use crate::{ImportError, error::check_limit};

/// The maximum number of nodes in a model.
pub(crate) const MAX_NODES: usize = 1 << 24;

/// The maximum depth of a tree.
pub(crate) const MAX_DEPTH: usize = 512;

/// The magnitude up to which LightGBM treats a value as zero.
pub(crate) const ZERO: f64 = 1e-35_f32 as f64;

/// The condition under which a split sends a value left.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Test {
    /// The value is at most this threshold.
    AtMost(f64),
    /// The same, but zero is a missing value.
    NonzeroAtMost(f64),
    /// The value's integer part is one of these codes, which are in ascending order.
    OneOf(Box<[u32]>),
}

/// A split or a leaf. Its `cover` is the weight of the training rows that reached it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Node {
    Split { feature: usize, test: Test, missing_left: bool, children: [usize; 2], gain: f64, cover: f64 },
    Leaf { value: f64, cover: f64 },
}

/// A tree whose leaf values are added to one raw score.
#[derive(Debug, Clone)]
pub(crate) struct Tree {
    /// The nodes in pre-order.
    pub(crate) nodes: Vec<Node>,
    pub(crate) output: usize,
    /// The number of splits on the longest path.
    pub(crate) depth: usize,
}

impl Tree {
    /// Reads the tree whose root is node 0 of `count`. `read` is called at most once per index below `count`.
    pub(crate) fn new(
        count: usize,
        output: usize,
        mut read: impl FnMut(usize) -> Result<Node, ImportError>,
    ) -> Result<Self, ImportError> {
        let mut positions = vec![None; count];
        let mut nodes = Vec::with_capacity(count);
        let mut pending = vec![(0, 0)];
        let mut deepest = 0;
        while let Some((index, depth)) = pending.pop() {
            deepest = deepest.max(depth);
            check_limit(depth, MAX_DEPTH, "levels in a tree")?;
            let position = positions
                .get_mut(index)
                .ok_or_else(|| ImportError::corrupt("a child node does not exist"))?;
            if position.replace(nodes.len()).is_some() {
                return Err(ImportError::corrupt(format!("node {index} is in a cycle or has two parents")));
            }
            let node = read(index)?;
            match node {
                Node::Split { test: Test::AtMost(threshold) | Test::NonzeroAtMost(threshold), .. }
                    if threshold.is_nan() =>
                {
                    return Err(ImportError::corrupt(format!(
                        "the threshold of node {index} is not a number"
                    )));
                }
                Node::Split { children: [left, right], .. } => {
                    pending.extend([(right, depth + 1), (left, depth + 1)])
                }
                Node::Leaf { value, .. } if value.is_finite() => {}
                Node::Leaf { value, .. } => {
                    return Err(ImportError::corrupt(format!("a leaf has the value {value}")));
                }
            }
            nodes.push(node);
        }
        for node in &mut nodes {
            if let Node::Split { children, .. } = node {
                *children = children.map(|child| positions[child].expect("every child was visited"));
            }
        }
        Ok(Self { nodes, output, depth: deepest })
    }

    /// Returns the share of a split's training weight that went to its child. A split without any is even.
    pub(crate) fn proportion(&self, parent: usize, child: usize) -> f64 {
        let Node::Split { children: [left, right], .. } = self.nodes[parent] else { return 0.0 };
        // The parent's own cover is rounded, and the shares must sum to one.
        let total = self.nodes[left].cover() + self.nodes[right].cover();
        if total == 0.0 { 0.5 } else { self.nodes[child].cover() / total }
    }

    /// Returns the mean value of a subtree over the training rows.
    pub(crate) fn mean(&self, index: usize) -> f64 {
        match self.nodes[index] {
            Node::Leaf { value, .. } => value,
            Node::Split { children: [left, right], .. } => {
                self.proportion(index, left) * self.mean(left)
                    + self.proportion(index, right) * self.mean(right)
            }
        }
    }
}

impl Node {
    pub(crate) fn cover(&self) -> f64 {
        let (Self::Split { cover, .. } | Self::Leaf { cover, .. }) = self;
        *cover
    }
}

/// Returns the largest value that is at most `threshold` after rounding to float32. Comparing with it spares
/// rounding the inputs.
pub(crate) fn float32_bound(threshold: f32) -> f64 {
    if threshold == f32::INFINITY {
        return f64::INFINITY;
    }
    // In rounding, an infinity stands for the next power of two.
    let widen = |value: f32| f64::from(value).clamp(-2_f64.powi(128), 2_f64.powi(128));
    let midpoint = (widen(threshold) + widen(threshold.next_up())) / 2.0;
    if midpoint as f32 <= threshold { midpoint } else { midpoint.next_down() }
}
