//! Fast prediction from [planes](super::planes).
//!
//! Blocks of rows use [QuickScorer](dml_compute_base::kernels::quickscorer), for which a tree with more than 256 leaves is cut
//! into parts. Very large trees and single rows use interleaved traversals without branches. All paths add the
//! trees in order, so they are bit-identical.

use std::{
    array,
    ops::{Add, Range},
};

use dml_compute_base::kernels::quickscorer::{LANES, SplitNode, exit_leaves};

use super::{
    Precision,
    planes::{ByteTest, PlaneEncoder},
};
use crate::tree::{MAX_DEPTH, Node, Tree};

/// The number of leaves that a byte can index.
const MAX_SMALL_LEAVES: usize = 256;

/// The number of splits that QuickScorer evaluates in the time in which a traversal descends one level.
const SPLITS_PER_LEVEL: usize = 127;

// The leaves of a tree in parts have 16-bit indices.
const _: () = assert!(SPLITS_PER_LEVEL * MAX_DEPTH <= 1 << 16);

/// The number of rows from which evaluating a whole block pays off.
const MIN_BLOCK_ROWS: usize = 12;

/// The number of trees whose leaf values are added to a score before it is stored.
const FUSED_TREES: usize = 4;

/// The number of interleaved traversals.
const INTERLEAVED: usize = 8;

/// The trees of a model, laid out for prediction.
#[derive(Debug)]
pub(super) struct Layout {
    encoder: PlaneEncoder,
    /// The trees of each output.
    trees: Vec<Vec<TreeLayout>>,
    splits: Vec<SplitNode>,
    steps: Vec<Step>,
    values: Values,
}

/// The base scores, each tree's leaf values from left to right, and padding that makes any byte a valid leaf index.
#[derive(Debug)]
enum Values {
    Single(Vec<f32>),
    Double(Vec<f64>),
}

trait Float: Copy + Add<Output = Self> + Into<f64> {}
impl Float for f32 {}
impl Float for f64 {}

#[derive(Debug)]
struct TreeLayout {
    /// In pre-order. A small tree has one part, and a tree that is faster to traverse has none.
    parts: Vec<Part>,
    root: u32,
    first_value: usize,
}

/// A small subtree, or a single split above such subtrees.
#[derive(Debug)]
struct Part {
    splits: Range<usize>,
    has_masks: bool,
    first_leaf: u16,
    /// The number of the tree's leaves between two exits of the part.
    stride: u16,
}

/// A node for traversal.
#[derive(Debug, Clone, Copy, Default)]
struct Step {
    test: ByteTest,
    /// The index of a split's left child, which the right child follows, or a leaf's own index.
    next: u32,
    /// The index of the value of the node's leftmost leaf.
    value: u32,
}

impl Layout {
    /// Lays out the trees of each output. Returns `None` if the lookup tables would be too large.
    pub(super) fn new(trees: &[Vec<Tree>], base: &[f64], precision: Precision) -> Option<Self> {
        let (encoder, tests) =
            PlaneEncoder::new(trees.iter().flatten().flat_map(|tree| &tree.nodes), precision)?;
        let mut splits = Vec::new();
        let mut steps = Vec::with_capacity(tests.len());
        let mut values = base.to_vec();
        let mut lay_out = |tree: &Tree| {
            let tests = &tests[steps.len()..][..tree.nodes.len()];
            TreeLayout::new(tree, tests, &mut splits, &mut steps, &mut values)
        };
        let trees = trees.iter().map(|trees| trees.iter().map(&mut lay_out).collect()).collect();
        values.extend([0.0; MAX_SMALL_LEAVES]);
        let values = match precision {
            Precision::Single => Values::Single(values.iter().map(|value| *value as f32).collect()),
            Precision::Double => Values::Double(values),
        };
        Some(Self { encoder, trees, splits, steps, values })
    }

    /// Writes the raw scores of rows with `width` values each.
    pub(super) fn raw_scores(&self, rows: &[f64], width: usize, scores: &mut [f64]) {
        match &self.values {
            Values::Single(values) => self.score(values, rows, width, scores),
            Values::Double(values) => self.score(values, rows, width, scores),
        }
    }

    fn score<T: Float>(&self, values: &[T], rows: &[f64], width: usize, scores: &mut [f64]) {
        let outputs = self.trees.len();
        // A leaf reads plane 0, even in a model without splits.
        let plane_count = self.encoder.planes.max(1);
        if scores.len() < MIN_BLOCK_ROWS * outputs {
            let mut planes = vec![[0]; plane_count];
            for (row, scores) in rows.chunks_exact(width).zip(scores.chunks_exact_mut(outputs)) {
                self.encoder.encode(row, width, &mut planes);
                for (output, score) in scores.iter_mut().enumerate() {
                    *score = self.score_row(values, output, &planes).into();
                }
            }
            return;
        }
        // Align the planes, so that no vector load spans two cache lines.
        let mut buffer = vec![0_i8; (plane_count + 1) * LANES];
        let padding = buffer.as_ptr().addr().wrapping_neg() % LANES;
        let planes = buffer[padding..].as_chunks_mut().0;
        for (rows, scores) in rows.chunks(LANES * width).zip(scores.chunks_mut(LANES * outputs)) {
            self.encoder.encode(rows, width, planes);
            for output in 0..outputs {
                let sums = self.score_block(values, output, planes, rows.len() / width);
                scores
                    .chunks_exact_mut(outputs)
                    .zip(sums)
                    .for_each(|(scores, sum)| scores[output] = sum.into());
            }
        }
    }

    fn score_row<T: Float>(&self, values: &[T], output: usize, planes: &[[i8; 1]]) -> T {
        let mut sum = values[output];
        for trees in self.trees[output].chunks(INTERLEAVED) {
            let roots = array::from_fn(|lane| trees.get(lane).unwrap_or(&trees[0]).root);
            let leaves = self.descend(roots, |plane, _| planes[plane][0]);
            sum = leaves[..trees.len()].iter().fold(sum, |sum, leaf| sum + values[*leaf]);
        }
        sum
    }

    fn score_block<T: Float>(
        &self,
        values: &[T],
        output: usize,
        planes: &[[i8; LANES]],
        rows: usize,
    ) -> [T; LANES] {
        let mut sums = [values[output]; LANES];
        let mut rest = &self.trees[output][..];
        while let Some(tree) = rest.first() {
            if let Some((trees, after)) = rest.split_first_chunk::<FUSED_TREES>()
                && trees.iter().all(|tree| tree.parts.len() == 1)
            {
                self.add_small_trees(trees, values, planes, &mut sums);
                rest = after;
                continue;
            }
            if tree.parts.len() == 1 {
                self.add_small_trees(array::from_ref(tree), values, planes, &mut sums);
            } else if !tree.parts.is_empty() {
                for (sum, leaf) in sums.iter_mut().zip(self.leaves_of_parts(&tree.parts, planes)) {
                    *sum = *sum + values[tree.first_value + usize::from(leaf)];
                }
            } else {
                for first in (0..rows).step_by(INTERLEAVED) {
                    let leaves =
                        self.descend([tree.root; _], |plane, lane| planes[plane][(first + lane) % LANES]);
                    sums[first..].iter_mut().zip(leaves).for_each(|(sum, leaf)| *sum = *sum + values[leaf]);
                }
            }
            rest = &rest[1..];
        }
        sums
    }

    fn add_small_trees<T: Float, const N: usize>(
        &self,
        trees: &[TreeLayout; N],
        values: &[T],
        planes: &[[i8; LANES]],
        sums: &mut [T; LANES],
    ) {
        let mut leaves = [[0; LANES]; N];
        for (leaves, tree) in leaves.iter_mut().zip(trees) {
            *leaves = self.exits(&tree.parts[0], planes);
        }
        let values: [&[T; MAX_SMALL_LEAVES]; N] = array::from_fn(|tree| {
            values[trees[tree].first_value..].first_chunk().expect("the values are padded")
        });
        for (row, sum) in sums.iter_mut().enumerate() {
            *sum = (0..N).fold(*sum, |sum, tree| sum + values[tree][usize::from(leaves[tree][row])]);
        }
    }

    #[inline]
    fn exits(&self, part: &Part, planes: &[[i8; LANES]]) -> [u8; LANES] {
        let splits = &self.splits[part.splits.clone()];
        if part.has_masks {
            exit_leaves::<true>(splits, planes)
        } else {
            exit_leaves::<false>(splits, planes)
        }
    }

    /// Returns the leaf that each row reaches. Like a split, a part moves only the rows at its leftmost leaf.
    fn leaves_of_parts(&self, parts: &[Part], planes: &[[i8; LANES]]) -> [u16; LANES] {
        let mut leaves = [0_u16; LANES];
        for part in parts {
            let exits = self.exits(part, planes);
            for (leaf, exit) in leaves.iter_mut().zip(&exits) {
                *leaf +=
                    (u16::from(*exit) * part.stride) & u16::from(*leaf == part.first_leaf).wrapping_neg();
            }
        }
        leaves
    }

    /// Returns the index of the value that each lane reaches. `byte` takes a plane and a lane.
    #[inline]
    fn descend(&self, mut at: [u32; INTERLEAVED], byte: impl Fn(usize, usize) -> i8) -> [usize; INTERLEAVED] {
        loop {
            let mut masks = 0;
            for (lane, at) in at.iter_mut().enumerate() {
                let Step { test, next, .. } = self.steps[*at as usize];
                *at = next + u32::from(byte(test.plane as usize, lane) & test.mask > test.rank);
                masks |= test.mask;
            }
            // Only leaves have an empty mask.
            if masks == 0 {
                return at.map(|at| self.steps[at as usize].value as usize);
            }
        }
    }
}

impl TreeLayout {
    /// Appends a tree, whose nodes have these tests, to the three arrays.
    fn new(
        tree: &Tree,
        tests: &[ByteTest],
        splits: &mut Vec<SplitNode>,
        steps: &mut Vec<Step>,
        values: &mut Vec<f64>,
    ) -> Self {
        let first_value = values.len();
        let root = steps.len();
        let mut leaves_before = Vec::with_capacity(tree.nodes.len());
        for node in &tree.nodes {
            leaves_before.push(values.len() - first_value);
            if let Node::Leaf { value, .. } = node {
                values.push(*value);
            }
        }
        let mut positions = vec![root; tree.nodes.len()];
        steps.push(Step::default());
        for (index, (node, &test)) in tree.nodes.iter().zip(tests).enumerate() {
            let mut next = positions[index];
            if let Node::Split { children: [left, right], .. } = *node {
                next = steps.len();
                positions[left] = next;
                positions[right] = next + 1;
                steps.extend([Step::default(); 2]);
            }
            steps[positions[index]] =
                Step { test, next: next as u32, value: (first_value + leaves_before[index]) as u32 };
        }
        let is_traversed = values.len() - first_value > SPLITS_PER_LEVEL * tree.depth.max(1);
        let parts = if is_traversed { Vec::new() } else { cut(tree, tests, &leaves_before, splits) };
        Self { parts, root: root as u32, first_value }
    }
}

/// Cuts a tree into parts and appends their splits, given the number of leaves that precede each node.
fn cut(tree: &Tree, tests: &[ByteTest], leaves_before: &[usize], splits: &mut Vec<SplitNode>) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut subtrees = vec![(0, tree.nodes.len())];
    while let Some((top, mut end)) = subtrees.pop() {
        let mut stride = 1;
        if let Node::Split { children: [left, right], .. } = tree.nodes[top]
            && end - top >= 2 * MAX_SMALL_LEAVES
        {
            subtrees.extend([(right, end), (left, right)].into_iter().filter(|(top, end)| end - top > 1));
            stride = leaves_before[right] - leaves_before[top];
            end = top + 1;
        }
        let first_split = splits.len();
        for index in top..end {
            let Node::Split { children: [_, right], .. } = tree.nodes[index] else { continue };
            let ByteTest { plane, rank, mask } = tests[index];
            let first_leaf = (leaves_before[index] - leaves_before[top]) as u8;
            let left_leaves = ((leaves_before[right] - leaves_before[index]) / stride) as u8;
            splits.push(SplitNode { ranks: plane, rank, mask, first_leaf, left_leaves });
        }
        parts.push(Part {
            splits: first_split..splits.len(),
            has_masks: tests[top..end].iter().any(|test| test.mask > 0),
            first_leaf: leaves_before[top] as u16,
            stride: stride as u16,
        });
    }
    parts
}
