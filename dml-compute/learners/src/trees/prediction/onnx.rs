//! ONNX export of a [`TreeEnsemble`], as one `TreeEnsemble` operator in double precision.
//!
//! The operator's leaves hold one value each. For trees with several values per leaf, such as those of a
//! classification forest, it therefore outputs a leaf index, and the values are gathered from a table.

use std::collections::{BTreeMap, BTreeSet};

use super::ensemble::{Link, TreeEnsemble, ValueLink};
use crate::{
    interface::onnx::{
        Attribute::{Bytes, Doubles, Int, Ints},
        Graph, Type, Value,
    },
    trees::stored::{
        compact::CompactTree,
        tree::{Tree, TreeNode, plain_nodes},
    },
};

/// The node mode `BRANCH_LEQ`: values up to the threshold take the true branch.
const BRANCH_LEQ: u8 = 0;
/// The aggregate function that sums the trees' leaf values.
const SUM: i64 = 1;

impl Graph {
    /// Adds the nodes that predict from the encoded matrix `x`, giving `[N, 1]` values or `[N, K]`
    /// probabilities. Returns `None` if the ensemble mixes single-valued and multi-valued trees.
    #[doc(hidden)]
    pub fn ensemble(&mut self, model: &TreeEnsemble, x: Value) -> Option<Value> {
        let outputs = model.base().len();
        let scores = if model.trees().iter().all(|tree| tree.outputs() == 1) {
            self.sum_single_valued_trees(model, x)
        } else if model.trees().iter().all(|tree| tree.outputs() == outputs) {
            self.sum_multi_valued_trees(model, x)
        } else {
            return None;
        };
        let base = self.doubles(&[1, outputs], model.base());
        let mut scores = self.node("Add", &[scores, base], &[]);
        if let Some(trend) = model.trend() {
            let trend = trend.onnx(self, x);
            scores = self.node("Add", &[scores, trend], &[]);
        }
        Some(match model.link() {
            Link::Identity if model.has_log_link() => self.node("Exp", &[scores], &[]),
            Link::Identity if model.value_link() == ValueLink::Log1p => {
                let shifted = self.node("Exp", &[scores], &[]);
                let one = self.doubles(&[1], &[1.0]);
                self.node("Sub", &[shifted, one], &[])
            }
            Link::Identity => scores,
            Link::Mean | Link::Shares => {
                let count = self.doubles(&[1], &[model.trees().len().max(1) as f64]);
                self.node("Div", &[scores, count], &[])
            }
            Link::Logistic => self.logistic(scores),
            Link::Softmax => self.softmax(scores),
        })
    }

    /// Adds the nodes that sum single-valued trees, which are assigned to the outputs round-robin.
    fn sum_single_valued_trees(&mut self, model: &TreeEnsemble, x: Value) -> Value {
        let outputs = model.base().len();
        let mut attributes = EnsembleAttributes::default();
        for (i, tree) in model.trees().iter().enumerate() {
            let tree = tree.to_plain();
            attributes.add(tree.nodes(), i % outputs, |at| tree.values()[at]);
        }
        if model.trees().is_empty() {
            attributes.add_leaf(0, 0.0);
        }
        attributes.node(self, x, outputs)
    }

    /// Adds the nodes that sum trees with one value per output.
    fn sum_multi_valued_trees(&mut self, model: &TreeEnsemble, x: Value) -> Value {
        let outputs = model.base().len();
        let mut attributes = EnsembleAttributes::default();
        let mut leaf_values = Vec::new();
        let mut rows_of_leaves = BTreeMap::new();
        for (i, tree) in model.trees().iter().enumerate() {
            let Some(compact) = tree.compact() else {
                attributes.add(tree.nodes(), i, |at| {
                    leaf_values.extend(&tree.values()[at..][..outputs]);
                    (leaf_values.len() / outputs - 1) as f64
                });
                continue;
            };
            // Most leaves of a large forest have the same few distributions, so equal leaves share a row.
            let nodes = plain_nodes(compact, |payload| {
                *rows_of_leaves.entry(leaf_key(compact, payload)).or_insert_with(|| {
                    let at = leaf_values.len();
                    leaf_values.resize(at + outputs, 0.0);
                    compact.for_each_value(payload, |class, share| leaf_values[at + class] = share);
                    at / outputs
                })
            });
            attributes.add(&nodes, i, |row| row as f64);
        }
        let leaves = attributes.node(self, x, model.trees().len());
        let leaves = self.node("Cast", &[leaves], &[("to", Int(Type::Integer as i64))]);
        let leaf_values = self.doubles(&[leaf_values.len() / outputs, outputs], &leaf_values);
        let gathered = self.node("Gather", &[leaf_values, leaves], &[("axis", Int(0))]);
        self.sum(gathered, 1)
    }
}

/// Returns a key that is equal for leaves with equal values.
fn leaf_key(tree: &CompactTree, payload: u64) -> Vec<(usize, u64)> {
    let mut key = Vec::new();
    tree.for_each_value(payload, |class, share| key.push((class, share.to_bits())));
    key
}

/// Returns the size of the table of leaf values for a forest of compact, multi-valued trees. With many classes
/// it can be far larger than the forest.
pub(super) fn leaf_table_bytes(model: &TreeEnsemble) -> usize {
    let mut distinct = BTreeSet::new();
    for tree in model.trees().iter().filter(|tree| tree.outputs() > 1).filter_map(Tree::compact) {
        let leaves = tree.nodes().iter().filter(|node| node.test().is_none());
        distinct.extend(leaves.map(|leaf| leaf_key(tree, leaf.bits)));
    }
    distinct.len().saturating_mul(size_of_val(model.base()))
}

/// The attributes of the `TreeEnsemble` operator: parallel arrays over the splits and over the leaves of all
/// trees.
#[derive(Default)]
struct EnsembleAttributes {
    roots: Vec<i64>,
    features: Vec<i64>,
    thresholds: Vec<f64>,
    missing_left: Vec<i64>,
    /// For each split, the index of the child and a flag that is 1 if the child is a leaf.
    left: (Vec<i64>, Vec<i64>),
    right: (Vec<i64>, Vec<i64>),
    targets: Vec<i64>,
    weights: Vec<f64>,
}

impl EnsembleAttributes {
    /// Adds a tree whose leaves contribute to `target`. `leaf_weight` maps the `at` field of a leaf to
    /// its weight.
    fn add(&mut self, nodes: &[TreeNode], target: usize, mut leaf_weight: impl FnMut(usize) -> f64) {
        if let [TreeNode::Leaf { at }] = *nodes {
            return self.add_leaf(target, leaf_weight(at as usize));
        }
        self.roots.push(self.features.len() as i64);
        let is_leaf = |node: &usize| matches!(nodes[*node], TreeNode::Leaf { .. });
        let (mut leaves, splits): (Vec<usize>, Vec<usize>) = (0..nodes.len()).partition(is_leaf);
        let mut indices = self.indices(&splits, &leaves);
        // onnxruntime 1.21 to 1.23 mistake a root for a leaf if its children have the same index, even if one
        // indexes the splits and the other the leaves. That leaf is the first or last of several, so
        // reversing the leaves gives it a different index.
        let root_children_collide = |indices: &[(i64, i64)]| match nodes[0] {
            TreeNode::Split { right, .. } => indices[1].0 == indices[right as usize].0,
            TreeNode::Leaf { .. } => false,
        };
        if root_children_collide(&indices) {
            leaves.reverse();
            indices = self.indices(&splits, &leaves);
        }
        for (i, node) in nodes.iter().enumerate() {
            if let TreeNode::Split { feature, threshold, missing_left, right } = *node {
                self.add_split(
                    i64::from(feature),
                    threshold,
                    missing_left,
                    indices[i + 1],
                    indices[right as usize],
                );
            }
        }
        for leaf in leaves {
            if let TreeNode::Leaf { at } = nodes[leaf] {
                self.targets.push(target as i64);
                self.weights.push(leaf_weight(at as usize));
            }
        }
    }

    /// Returns each node's index in the split or leaf arrays when they are appended in this order, and a flag
    /// that is 1 for a leaf.
    fn indices(&self, splits: &[usize], leaves: &[usize]) -> Vec<(i64, i64)> {
        let mut indices = vec![(0, 0); splits.len() + leaves.len()];
        for (nodes, first, leaf) in [(splits, self.features.len(), 0), (leaves, self.targets.len(), 1)] {
            nodes.iter().zip(first as i64..).for_each(|(node, index)| indices[*node] = (index, leaf));
        }
        indices
    }

    /// Adds a single-leaf tree, as a split whose two children are the same leaf.
    fn add_leaf(&mut self, target: usize, weight: f64) {
        let leaf = (self.targets.len() as i64, 1);
        self.roots.push(self.features.len() as i64);
        self.add_split(0, 0.0, false, leaf, leaf);
        self.targets.push(target as i64);
        self.weights.push(weight);
    }

    fn add_split(
        &mut self,
        feature: i64,
        threshold: f64,
        missing_left: bool,
        left: (i64, i64),
        right: (i64, i64),
    ) {
        self.features.push(feature);
        self.thresholds.push(threshold);
        self.missing_left.push(i64::from(missing_left));
        for (side, (index, leaf)) in [(&mut self.left, left), (&mut self.right, right)] {
            side.0.push(index);
            side.1.push(leaf);
        }
    }

    /// Adds the operator to the graph. Its output is the sum for each target, `[N, targets]`.
    fn node(&self, graph: &mut Graph, x: Value, targets: usize) -> Value {
        let attributes = [
            ("aggregate_function", Int(SUM)),
            ("leaf_targetids", Ints(&self.targets)),
            ("leaf_weights", Doubles(&self.weights)),
            ("n_targets", Int(targets as i64)),
            ("nodes_falseleafs", Ints(&self.right.1)),
            ("nodes_falsenodeids", Ints(&self.right.0)),
            ("nodes_featureids", Ints(&self.features)),
            ("nodes_missing_value_tracks_true", Ints(&self.missing_left)),
            ("nodes_modes", Bytes(&vec![BRANCH_LEQ; self.features.len()])),
            ("nodes_splits", Doubles(&self.thresholds)),
            ("nodes_trueleafs", Ints(&self.left.1)),
            ("nodes_truenodeids", Ints(&self.left.0)),
            ("post_transform", Int(0)),
            ("tree_roots", Ints(&self.roots)),
        ];
        graph.ml_node("TreeEnsemble", &[x], &attributes)
    }
}
