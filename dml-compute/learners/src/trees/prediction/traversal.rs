//! Prediction with trees of any size, by traversing [`FlatNode`]s.

use super::flat_node::{FlatNode, LANES, SplitTest, exit_leaves};
use crate::trees::stored::{
    compact::CompactTree,
    tree::{Tree, TreeNode},
};

/// The number of values per row and tree up to which rows are searched for missing values.
const MAX_SEARCHED_PER_TREE: usize = 4;

/// The trees of a model, prepared for traversal.
#[derive(Debug)]
pub(crate) struct FlatTrees {
    trees: Vec<FlatTree>,
    outputs: usize,
    has_compact_trees: bool,
}

#[derive(Debug, Default)]
struct FlatTree {
    /// The tree, if it is compact. It is then traversed as it is, and the vectors below are empty.
    compact: Option<Tree>,
    /// The nodes in breadth-first order.
    nodes: Vec<FlatNode>,
    /// For each node that is a leaf, the offset of its values.
    leaf_offsets: Vec<u32>,
    values: Vec<f64>,
    /// The number of values per leaf. The first is added to the raw score `output`.
    width: usize,
    output: usize,
}

impl FlatTrees {
    /// Flattens the trees. `outputs` is the number of raw scores per row, to which trees with fewer values
    /// are assigned round-robin.
    pub(crate) fn new(trees: &[Tree], outputs: usize) -> Self {
        let has_compact_trees = trees.iter().any(|tree| tree.compact().is_some());
        let flatten = |(i, tree): (usize, &Tree)| FlatTree::new(tree, i * tree.outputs() % outputs);
        Self { trees: trees.iter().enumerate().map(flatten).collect(), outputs, has_compact_trees }
    }

    /// Adds the trees' predictions, in order, to the raw scores of rows with `width` values each.
    pub(super) fn add_scores(&self, values: &[f64], width: usize, scores: &mut [f64]) {
        let rows = scores.len() / self.outputs;
        // A few trees, as in one step of a learning curve, save less than the search for a missing value costs.
        let has_missing = width > MAX_SEARCHED_PER_TREE * self.trees.len()
            || values[..rows * width].iter().any(|value| value.is_nan());
        match (has_missing || width == 0, self.has_compact_trees) {
            (true, true) => self.add_rows::<true, true>(values, width, scores),
            (true, false) => self.add_rows::<true, false>(values, width, scores),
            (false, true) => self.add_rows::<false, true>(values, width, scores),
            (false, false) => self.add_rows::<false, false>(values, width, scores),
        }
    }

    fn add_rows<const HAS_MISSING: bool, const COMPACT: bool>(
        &self,
        values: &[f64],
        width: usize,
        scores: &mut [f64],
    ) {
        let batched_rows = scores.len() / self.outputs / LANES * LANES;
        for tree in self.trees.iter().filter(|_| batched_rows > 0) {
            let nodes = tree.nodes();
            for first in (0..batched_rows).step_by(LANES) {
                let rows = std::array::from_fn(|lane| (first + lane) * width);
                let leaves = exit_leaves::<HAS_MISSING, COMPACT>(|_| nodes, values, rows);
                for (lane, leaf) in leaves.into_iter().enumerate() {
                    tree.add_leaf(leaf as usize, &mut scores[(first + lane) * self.outputs..]);
                }
            }
        }
        for (row, scores) in scores.chunks_exact_mut(self.outputs).enumerate().skip(batched_rows) {
            for trees in self.trees.chunks(LANES) {
                let nodes: [_; LANES] =
                    std::array::from_fn(|lane| trees.get(lane).unwrap_or(&trees[0]).nodes());
                let leaves =
                    exit_leaves::<HAS_MISSING, COMPACT>(|lane| nodes[lane], values, [row * width; LANES]);
                for (tree, leaf) in trees.iter().zip(leaves) {
                    tree.add_leaf(leaf as usize, scores);
                }
            }
        }
    }
}

impl FlatTree {
    fn new(tree: &Tree, output: usize) -> Self {
        if tree.compact().is_some() {
            return Self { compact: Some(tree.clone()), output, ..Self::default() };
        }
        let mut nodes = Vec::with_capacity(tree.nodes().len());
        let mut leaf_offsets = vec![0; tree.nodes().len()];
        let mut queue = std::collections::VecDeque::from([0]);
        while let Some(node) = queue.pop_front() {
            nodes.push(match tree.nodes()[node] {
                TreeNode::Split { feature, threshold, missing_left, right } => {
                    let left_child = nodes.len() + 1 + queue.len();
                    queue.extend([node + 1, right as usize]);
                    FlatNode::split(SplitTest { feature, threshold, missing_left }, left_child)
                }
                TreeNode::Leaf { at } => {
                    leaf_offsets[nodes.len()] = at;
                    FlatNode::sink(nodes.len())
                }
            });
        }
        Self {
            compact: None,
            nodes,
            leaf_offsets,
            values: tree.values().to_vec(),
            width: tree.outputs(),
            output,
        }
    }

    #[inline]
    fn compact(&self) -> Option<&CompactTree> {
        self.compact.as_ref().and_then(Tree::compact)
    }

    #[inline]
    fn nodes(&self) -> &[FlatNode] {
        self.compact().map_or(&self.nodes, CompactTree::nodes)
    }

    /// Adds the values of the leaf with this node index to one row's raw scores.
    #[inline(always)]
    fn add_leaf(&self, leaf: usize, scores: &mut [f64]) {
        let scores = &mut scores[self.output..];
        if let Some(tree) = self.compact() {
            // The omitted classes would add zero, so the sums equal those of the plain form bit for bit.
            return tree.for_each_value(tree.nodes()[leaf].bits, |output, value| scores[output] += value);
        }
        let values = &self.values[self.leaf_offsets[leaf] as usize..][..self.width];
        scores.iter_mut().zip(values).for_each(|(score, value)| *score += value);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use dml_core::rng;
    use proptest::prelude::*;

    use super::*;
    use crate::trees::stored::tree::TreeWriter;

    /// The number of values per row.
    pub(in crate::trees) const WIDTH: usize = 4;

    /// Returns random trees of at most this depth.
    pub(in crate::trees) fn trees(seed: u64, count: u64, outputs: usize, depth: usize) -> Vec<Tree> {
        fn grow(writer: &mut TreeWriter, path: u64, depth: usize, max_depth: usize, outputs: usize) {
            let leaf = depth == max_depth || depth > 0 && rng::uniform(path, 0) < 0.2;
            if leaf {
                writer.leaf(&(0..outputs as u64).map(|i| rng::uniform(path, i)).collect::<Vec<_>>());
                return;
            }
            let threshold = rng::uniform(path, 1);
            let split = writer.split(rng::below(path, 2, 4) as usize, threshold, path.is_multiple_of(2), 1.0);
            grow(writer, rng::draw(path, 3), depth + 1, max_depth, outputs);
            writer.right(split);
            grow(writer, rng::draw(path, 4), depth + 1, max_depth, outputs);
        }
        let tree = |i| {
            let mut writer = TreeWriter::new(outputs);
            grow(&mut writer, rng::draw(seed, i), 0, depth, outputs);
            writer.finish()
        };
        (0..count).map(tree).collect()
    }

    /// Returns random feature values for `rows` rows.
    pub(in crate::trees) fn values(seed: u64, rows: usize, has_missing: bool) -> Vec<f64> {
        let value = |i: u64| match rng::below(seed, 1000 + i, 8) {
            0 if has_missing => f64::NAN,
            1 => f64::INFINITY,
            2 => f64::NEG_INFINITY,
            _ => rng::uniform(seed, 2000 + i),
        };
        (0..(rows * WIDTH) as u64).map(value).collect()
    }

    /// Returns reference scores, computed tree by tree from a base score of 0.5.
    pub(in crate::trees) fn reference_scores(trees: &[Tree], values: &[f64], outputs: usize) -> Vec<f64> {
        let mut scores = vec![0.5; values.len() / WIDTH * outputs];
        for (row, scores) in values.chunks(WIDTH).zip(scores.chunks_mut(outputs)) {
            for tree in trees {
                scores.iter_mut().zip(tree.leaf(row)).for_each(|(score, value)| *score += value);
            }
        }
        scores
    }

    proptest! {
        #[test]
        fn flat_traversal_matches_the_reference(seed: u64, count in 0..12u64, rows in 1..20usize, has_missing: bool, outputs in 1..3usize) {
            let trees = trees(seed, count, outputs, 9);
            let values = values(seed, rows, has_missing);
            for form in [trees.clone(), trees.iter().map(Tree::to_compact).collect()] {
                let mut scores = vec![0.5; rows * outputs];
                FlatTrees::new(&form, outputs).add_scores(&values, WIDTH, &mut scores);
                prop_assert_eq!(scores, reference_scores(&trees, &values, outputs));
            }
        }
    }
}
