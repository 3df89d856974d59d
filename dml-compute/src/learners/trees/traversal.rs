//! Branch-free tree traversal for prediction.
//!
//! Each step down a tree depends on the previous one, so several traversals are interleaved: eight rows
//! through one tree, or one row through eight trees. Siblings are adjacent, so the result of a comparison is
//! added to the left child's index and there is no branch to mispredict. A leaf points to itself.

use super::tree::{Tree, TreeNode};

/// The number of interleaved traversals.
const LANES: usize = 8;

/// A node, in 16 bytes.
#[derive(Debug, Clone, Copy)]
struct FlatNode {
    /// The threshold. Values up to it go to `child`, and others to `child + 1`. In a leaf, all values go to
    /// `child`.
    threshold: f64,
    /// The feature index times two, plus one if missing values go to `child`.
    feature: u32,
    child: u32,
}

/// The trees of a model, flattened into one array of nodes.
#[derive(Debug)]
pub(super) struct FlatTrees {
    nodes: Vec<FlatNode>,
    /// For each node that is a leaf, the offset of its values within those of its tree.
    leaf_offsets: Vec<u32>,
    values: Vec<f64>,
    trees: Vec<FlatTree>,
    outputs: usize,
}

#[derive(Debug)]
struct FlatTree {
    root: u32,
    /// The offset of the tree's leaf values.
    values: usize,
    /// The number of values per leaf. The first is added to the raw score `output`.
    width: usize,
    output: usize,
}

impl FlatTrees {
    /// Flattens the trees. `outputs` is the number of raw scores per row, to which trees with fewer values
    /// are assigned round-robin.
    pub(super) fn new(trees: &[Tree], outputs: usize) -> Self {
        let mut flat = Self {
            nodes: Vec::new(),
            leaf_offsets: Vec::new(),
            values: Vec::new(),
            trees: Vec::new(),
            outputs,
        };
        for (i, tree) in trees.iter().enumerate() {
            flat.push(tree, i * tree.outputs() % outputs);
        }
        flat
    }

    /// Appends a tree in breadth-first order.
    fn push(&mut self, tree: &Tree, output: usize) {
        let first = self.nodes.len();
        self.trees.push(FlatTree {
            root: first as u32,
            values: self.values.len(),
            width: tree.outputs(),
            output,
        });
        self.values.extend(tree.values());
        let leaf = FlatNode { threshold: f64::INFINITY, feature: 1, child: 0 };
        self.nodes.resize(first + tree.nodes().len(), leaf);
        self.leaf_offsets.resize(first + tree.nodes().len(), 0);
        // Each entry is a node's index in the tree and its index in the flat array.
        let mut queue = std::collections::VecDeque::from([(0, first)]);
        let mut next = first + 1;
        while let Some((node, slot)) = queue.pop_front() {
            match tree.nodes()[node] {
                TreeNode::Split { feature, threshold, missing_left, right } => {
                    let feature = feature * 2 + u32::from(missing_left);
                    self.nodes[slot] = FlatNode { threshold, feature, child: next as u32 };
                    queue.extend([(node + 1, next), (right as usize, next + 1)]);
                    next += 2;
                }
                TreeNode::Leaf { at } => {
                    self.nodes[slot].child = slot as u32;
                    self.leaf_offsets[slot] = at;
                }
            }
        }
    }

    /// Adds the trees' predictions, in order, to the raw scores of rows with `width` values each.
    pub(super) fn add_scores(&self, values: &[f64], width: usize, scores: &mut [f64]) {
        let rows = scores.len() / self.outputs;
        let has_missing = values[..rows * width].iter().any(|value| value.is_nan());
        match has_missing || width == 0 {
            true => self.add_rows::<true>(values, width, scores),
            false => self.add_rows::<false>(values, width, scores),
        }
    }

    fn add_rows<const HAS_MISSING: bool>(&self, values: &[f64], width: usize, scores: &mut [f64]) {
        let batched_rows = scores.len() / self.outputs / LANES * LANES;
        for tree in &self.trees {
            for first in (0..batched_rows).step_by(LANES) {
                let exit_leaves = self.exit_leaves::<HAS_MISSING>(
                    values,
                    [tree.root; LANES],
                    std::array::from_fn(|i| (first + i) * width),
                );
                for (i, leaf) in exit_leaves.into_iter().enumerate() {
                    self.add_leaf_values(tree, leaf, &mut scores[(first + i) * self.outputs..]);
                }
            }
        }
        for (row, scores) in scores.chunks_exact_mut(self.outputs).enumerate().skip(batched_rows) {
            for trees in self.trees.chunks(LANES) {
                let start = |i: usize| trees.get(i).unwrap_or(&trees[0]).root;
                let exit_leaves =
                    self.exit_leaves::<HAS_MISSING>(values, std::array::from_fn(start), [row * width; LANES]);
                for (tree, leaf) in trees.iter().zip(exit_leaves) {
                    self.add_leaf_values(tree, leaf, scores);
                }
            }
        }
    }

    /// Returns the leaf that each lane reaches, given its start node and the offset of its row in `values`.
    #[inline]
    fn exit_leaves<const HAS_MISSING: bool>(
        &self,
        values: &[f64],
        mut at: [u32; LANES],
        rows: [usize; LANES],
    ) -> [u32; LANES] {
        loop {
            let mut moved = 0;
            for (at, row) in at.iter_mut().zip(rows) {
                let node = self.nodes[*at as usize];
                let value = values.get(row + (node.feature >> 1) as usize).copied().unwrap_or(f64::NAN);
                let left = match HAS_MISSING {
                    true => (value <= node.threshold) | (value.is_nan() & (node.feature & 1 == 1)),
                    false => value <= node.threshold,
                };
                let next = node.child + u32::from(!left);
                moved |= next ^ *at;
                *at = next;
            }
            if moved == 0 {
                return at;
            }
        }
    }

    #[inline]
    fn add_leaf_values(&self, tree: &FlatTree, leaf: u32, scores: &mut [f64]) {
        let values = &self.values[tree.values + self.leaf_offsets[leaf as usize] as usize..][..tree.width];
        scores[tree.output..].iter_mut().zip(values).for_each(|(score, value)| *score += value);
    }
}

#[cfg(test)]
pub(super) mod tests {
    use dml_core::rng;
    use proptest::prelude::*;

    use super::*;
    use crate::learners::trees::tree::TreeWriter;

    /// The number of values per row.
    pub(in super::super) const WIDTH: usize = 4;

    /// Returns random trees of at most this depth.
    pub(in super::super) fn trees(seed: u64, count: u64, outputs: usize, depth: usize) -> Vec<Tree> {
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
    pub(in super::super) fn values(seed: u64, rows: usize, has_missing: bool) -> Vec<f64> {
        let value = |i: u64| match rng::below(seed, 1000 + i, 8) {
            0 if has_missing => f64::NAN,
            1 => f64::INFINITY,
            2 => f64::NEG_INFINITY,
            _ => rng::uniform(seed, 2000 + i),
        };
        (0..(rows * WIDTH) as u64).map(value).collect()
    }

    /// Returns reference scores, computed tree by tree from a base score of 0.5.
    pub(in super::super) fn reference_scores(trees: &[Tree], values: &[f64], outputs: usize) -> Vec<f64> {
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
            let mut scores = vec![0.5; rows * outputs];
            FlatTrees::new(&trees, outputs).add_scores(&values, WIDTH, &mut scores);
            prop_assert_eq!(scores, reference_scores(&trees, &values, outputs));
        }
    }
}
