//! Sums the leaf values of trees for a block of up to `N` binned rows.

use multiversion::multiversion;

use super::trees::{Bin, Node, Split, Tree};

/// The number of trees per pass over the scores.
const GROUP: usize = 4;

/// The number of leaves that a byte can index.
const WINDOW: usize = 256;

/// A faster layout for the usual model, which has one output and oblivious trees of at most eight levels.
#[derive(Debug, Default)]
pub(super) struct PackedTrees {
    /// The depth of each tree. Empty trees fill the last group.
    depths: Vec<usize>,
    splits: Vec<Split>,
    /// The leaf values, padded so that a whole window starts at every tree, which spares the bounds checks.
    values: Vec<f64>,
}

impl PackedTrees {
    pub(super) fn new(trees: &[Tree]) -> Option<Self> {
        let mut packed = Self::default();
        for tree in trees {
            let Tree::Oblivious { splits, values, weights } = tree else { return None };
            if values.len() != weights.len() || values.len() > WINDOW {
                return None;
            }
            packed.depths.push(splits.len());
            packed.splits.extend(splits);
            packed.values.extend(values);
        }
        packed.depths.resize(trees.len().next_multiple_of(GROUP), 0);
        packed.values.extend([0.0; GROUP + WINDOW]);
        Some(packed)
    }
}

/// Returns each row's sum of leaf values.
#[multiversion(targets("x86_64+avx2"))]
pub(super) fn sum_packed<const N: usize>(trees: &PackedTrees, bins: &[[Bin; N]]) -> [f64; N] {
    let mut sums = [0.0; N];
    let mut leaves = [[0; N]; GROUP];
    let mut splits = &trees.splits[..];
    let mut values = &trees.values[..];
    for depths in trees.depths.chunks(GROUP) {
        let mut windows = [&[0.0; WINDOW]; GROUP];
        for (nth, &depth) in depths.iter().enumerate() {
            leaves[nth] = oblivious_leaves(&splits[..depth], bins);
            windows[nth] = values.first_chunk().expect("the values are padded");
            splits = &splits[depth..];
            values = &values[1 << depth..];
        }
        for (row, sum) in sums.iter_mut().enumerate() {
            for (window, leaves) in windows.iter().zip(&leaves) {
                *sum += window[usize::from(leaves[row] as u8)];
            }
        }
    }
    sums
}

/// Adds the leaf values of any trees to the row-major `scores`.
#[multiversion(targets("x86_64+avx2"))]
pub(super) fn add_leaves<const N: usize>(
    trees: &[Tree],
    bins: &[[Bin; N]],
    outputs: usize,
    scores: &mut [f64],
) {
    for tree in trees {
        match tree {
            Tree::Oblivious { splits, values, .. } => {
                gather(values, &oblivious_leaves(splits, bins), outputs, scores)
            }
            Tree::NonSymmetric(tree) => {
                let mut leaves = [0; N];
                for _ in 0..tree.depth {
                    for (row, leaf) in leaves.iter_mut().enumerate() {
                        let Node { split, children } = &tree.nodes[*leaf];
                        *leaf =
                            children[usize::from(bins[split.column as usize][row] > split.border)] as usize;
                    }
                }
                gather(&tree.values, &leaves, outputs, scores);
            }
        }
    }
}

#[inline(always)]
fn oblivious_leaves<const N: usize>(splits: &[Split], bins: &[[Bin; N]]) -> [u16; N] {
    let mut leaves = [0; N];
    for split in splits.iter().rev() {
        for (leaf, bin) in leaves.iter_mut().zip(&bins[split.column as usize]) {
            *leaf = 2 * *leaf + u16::from(*bin > split.border);
        }
    }
    leaves
}

/// Adds one tree's leaf values. A constant number of outputs unrolls the inner loop.
#[inline(always)]
fn gather(values: &[f64], leaves: &[impl Copy + Into<usize>], outputs: usize, scores: &mut [f64]) {
    match outputs {
        1 => add_rows(values, leaves, 1, scores),
        3 => add_rows(values, leaves, 3, scores),
        4 => add_rows(values, leaves, 4, scores),
        _ => add_rows(values, leaves, outputs, scores),
    }
}

#[inline(always)]
fn add_rows(values: &[f64], leaves: &[impl Copy + Into<usize>], outputs: usize, scores: &mut [f64]) {
    for (scores, &leaf) in scores.chunks_exact_mut(outputs).zip(leaves) {
        let values = &values[leaf.into() * outputs..][..outputs];
        scores.iter_mut().zip(values).for_each(|(score, value)| *score += value);
    }
}
