//! Adds a new tree to the raw scores of a table that has only sparse columns.

use crate::trees::{Bins, Tree, TreeNode, binning::sparse_columns::SparseColumns, growth::grow::GrownTree};

/// Adds a tree's predictions to one of the `outputs` raw scores of each row.
pub(super) fn add_sparse_scores(
    scores: &mut [f64],
    (outputs, output): (usize, usize),
    bins: &Bins,
    columns: &SparseColumns,
    grown: &GrownTree,
) {
    if grown.rows.len() < scores.len() / outputs {
        return add_by_partition(scores, (outputs, output), bins, columns, &grown.tree);
    }
    for (leaf, value) in grown.leaves.iter().zip(grown.tree.values()) {
        grown.rows[leaf.clone()].iter().for_each(|&row| scores[row as usize * outputs + output] += value);
    }
}

/// Like [`add_sparse_scores`], for a tree that has not seen all rows.
pub(super) fn add_by_partition(
    scores: &mut [f64],
    (outputs, output): (usize, usize),
    bins: &Bins,
    columns: &SparseColumns,
    tree: &Tree,
) {
    let count = scores.len() / outputs;
    let values = tree.values();
    let mut add = |rows: &[u32], value: f64| {
        rows.iter().for_each(|&row| scores[row as usize * outputs + output] += value);
    };
    let mut rows = Vec::from_iter(0..count as u32);
    let mut buffer = vec![0; count];
    let mut pending = vec![(0, &mut rows[..])];
    while let Some((node, rows)) = pending.pop() {
        match tree.nodes()[node] {
            TreeNode::Leaf { at } => add(rows, values[at as usize]),
            TreeNode::Split { feature, threshold, missing_left, right } => {
                let feature = feature as usize;
                let last_left = bins.bin(feature, threshold);
                let missing = bins.missing_bin(feature) as u8;
                let goes_left = |bin: u8| bin <= last_left || missing_left && bin == missing;
                let left_count = columns.partition(feature, goes_left, rows, &mut buffer);
                let (left_rows, right_rows) = rows.split_at_mut(left_count);
                pending.extend([(node + 1, left_rows), (right as usize, right_rows)]);
            }
        }
    }
}
