//! Validated trees, oblivious or with explicit nodes.

use std::borrow::Cow;

use super::{Result, ensure, stored};
use crate::{ImportError, error::check_limit};

/// The maximum number of trees.
pub(super) const MAX_TREES: usize = 1 << 20;

/// The maximum depth of a non-symmetric tree.
pub(super) const MAX_DEPTH: usize = 64;

/// The number of borders below a value, counted from `Bin::MIN` because AVX2 compares only signed integers.
pub(super) type Bin = i16;

/// Sends a row right if its bin in the column is greater than the border's.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Split {
    pub(super) column: u32,
    pub(super) border: Bin,
}

#[derive(Debug)]
pub(super) enum Tree {
    /// A tree with one split per level. Split `n` decides bit `n` of the leaf index, and the last one is the root.
    Oblivious {
        splits: Vec<Split>,
        values: Vec<f64>,
        weights: Vec<f64>,
    },
    NonSymmetric(NodeTree),
}

/// A tree with explicit nodes, in which parents precede their children.
#[derive(Debug, Clone, Default)]
pub(super) struct NodeTree {
    pub(super) nodes: Vec<Node>,
    /// Each node's value per output. That of a split is the weighted mean of its children.
    pub(super) values: Vec<f64>,
    /// The weight of the training rows that reached each node.
    pub(super) weights: Vec<f64>,
    pub(super) depth: usize,
}

/// A leaf is its own child, so that all rows of a block can take the same number of steps.
#[derive(Debug, Clone, Copy)]
pub(super) struct Node {
    pub(super) split: Split,
    pub(super) children: [u32; 2],
}

impl Node {
    fn leaf(position: usize) -> Self {
        Self { split: Split::default(), children: [position as u32; 2] }
    }

    pub(super) fn children(self) -> Option<[usize; 2]> {
        (self.children[0] != self.children[1]).then(|| self.children.map(|child| child as usize))
    }
}

fn find(splits: &[Split], number: usize) -> Result<Split> {
    splits.get(number).copied().ok_or_else(|| ImportError::corrupt(format!("split {number} does not exist")))
}

fn check_leaves(values: &[f64], weights: &[f64], outputs: usize) -> Result<()> {
    ensure(values.len() == weights.len() * outputs, "a tree has the wrong number of leaf values")?;
    ensure(values.iter().chain(weights).all(|value| value.is_finite()), "a leaf is not finite")
}

impl Tree {
    pub(super) fn new(stored: stored::Tree, all_splits: &[Split], outputs: usize) -> Result<Self> {
        match stored {
            stored::Tree::Oblivious { splits, values, mut weights } => {
                let leaves = stored::leaf_count(splits.len())?;
                if weights.len() != leaves {
                    weights = vec![0.0; leaves];
                }
                check_leaves(&values, &weights, outputs)?;
                let splits =
                    splits.into_iter().map(|split| find(all_splits, split)).collect::<Result<_>>()?;
                Ok(Self::Oblivious { splits, values, weights })
            }
            stored::Tree::NonSymmetric(nodes) => {
                NodeTree::new(&nodes, all_splits, outputs).map(Self::NonSymmetric)
            }
        }
    }

    pub(super) fn to_nodes(&self, outputs: usize) -> Cow<'_, NodeTree> {
        match self {
            Self::NonSymmetric(tree) => Cow::Borrowed(tree),
            Self::Oblivious { splits, values, weights } => {
                let depth = splits.len();
                let inner = weights.len() - 1;
                let branches = (1..=inner as u32).map(|nth| Node {
                    split: splits[depth - 1 - nth.ilog2() as usize],
                    children: [2 * nth - 1, 2 * nth],
                });
                let tree = NodeTree {
                    nodes: branches.chain((inner..=2 * inner).map(Node::leaf)).collect(),
                    values: [&vec![0.0; inner * outputs], &values[..]].concat(),
                    weights: [&vec![0.0; inner], &weights[..]].concat(),
                    depth,
                };
                Cow::Owned(tree.with_means(outputs))
            }
        }
    }
}

impl NodeTree {
    fn new(nodes: &[stored::Node], splits: &[Split], outputs: usize) -> Result<Self> {
        ensure(!nodes.is_empty(), "a tree has no nodes")?;
        let mut depths = vec![None; nodes.len()];
        depths[0] = Some(0);
        let mut tree = Self::default();
        for (position, node) in nodes.iter().enumerate() {
            let depth = depths[position].ok_or_else(|| ImportError::corrupt("a node has no parent"))?;
            check_limit(depth, MAX_DEPTH, "levels in a tree")?;
            tree.depth = tree.depth.max(depth);
            match node {
                stored::Node::Leaf { values, weight } => {
                    check_leaves(values, &[*weight], outputs)?;
                    tree.nodes.push(Node::leaf(position));
                }
                stored::Node::Split { split, children } => {
                    for child in children {
                        let is_new =
                            depths.get_mut(*child).is_some_and(|known| known.replace(depth + 1).is_none());
                        ensure(is_new, "a node is in a cycle or has two parents")?;
                    }
                    tree.nodes.push(Node {
                        split: find(splits, *split)?,
                        children: children.map(|child| child as u32),
                    });
                }
            }
        }
        // Only now is it certain that half of the nodes are leaves, so that the file's size bounds this allocation.
        tree.values = vec![0.0; nodes.len() * outputs];
        tree.weights = vec![0.0; nodes.len()];
        for (position, node) in nodes.iter().enumerate() {
            if let stored::Node::Leaf { values, weight } = node {
                tree.values[position * outputs..][..outputs].copy_from_slice(values);
                tree.weights[position] = *weight;
            }
        }
        Ok(tree.with_means(outputs))
    }

    /// Fills in the weights and values of the splits.
    fn with_means(mut self, outputs: usize) -> Self {
        for node in (0..self.nodes.len()).rev() {
            let Some(children) = self.nodes[node].children() else { continue };
            self.weights[node] = self.weights[children[0]] + self.weights[children[1]];
            for child in children {
                let share = self.share(node, child);
                for output in 0..outputs {
                    self.values[node * outputs + output] += share * self.values[child * outputs + output];
                }
            }
        }
        self
    }

    /// Returns the fraction of a node's training rows that went to its child, or half if it had none.
    pub(super) fn share(&self, node: usize, child: usize) -> f64 {
        if self.weights[node] > 0.0 { self.weights[child] / self.weights[node] } else { 0.5 }
    }
}
