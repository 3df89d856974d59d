//! Stable partitioning of a node's rows between its two children.

use super::{binned::BinnedTable, split::BinSplit};

/// The number of rows from which partitioning uses several threads.
const PARALLEL_ROWS: usize = 1 << 15;

/// Partitions `rows` in place, preserving the order on each side, and returns the number of rows that go
/// left. `missing` is the bin for missing values. `buffer` must be at least as long as `rows`.
pub(super) fn partition_rows(
    table: &BinnedTable,
    rows: &mut [u32],
    split: &BinSplit,
    missing: usize,
    buffer: &mut [u32],
    parallel: bool,
) -> usize {
    let mut goes_left = [false; 256];
    let feature = split.feature;
    goes_left[..=split.bin].fill(true);
    goes_left[missing] |= split.missing_left == Some(true);
    let buffer = &mut buffer[..rows.len()];
    let batches = if parallel { rayon::current_num_threads() } else { 1 };
    match table.columns.get(feature).map(Vec::as_slice) {
        Some(column) => {
            RowRouter { bin_of: move |row| column[row as usize], goes_left }.partition(rows, buffer, batches)
        }
        None => {
            RowRouter { bin_of: |row| table.row(row)[feature], goes_left }.partition(rows, buffer, batches)
        }
    }
}

/// A split, prepared for routing rows to the left or right.
struct RowRouter<F> {
    /// A function that returns a row's bin.
    bin_of: F,
    /// The direction of each bin.
    goes_left: [bool; 256],
}

impl<F: Fn(u32) -> u8 + Sync> RowRouter<F> {
    fn partition(&self, rows: &mut [u32], buffer: &mut [u32], batches: usize) -> usize {
        if batches < 2 || rows.len() < PARALLEL_ROWS {
            return self.partition_serial(rows, buffer);
        }
        let first = batches / 2;
        let middle = rows.len() * first / batches;
        let (low, high) = rows.split_at_mut(middle);
        let (low_buffer, high_buffer) = buffer.split_at_mut(middle);
        let low = || self.partition(low, low_buffer, first);
        let (low, high) = rayon::join(low, || self.partition(high, high_buffer, batches - first));
        // Each half is now `[left, right]`. Move the second half's left rows before the first half's right
        // rows.
        rows[low..middle + high].rotate_left(middle - low);
        low + high
    }

    fn partition_serial(&self, rows: &mut [u32], buffer: &mut [u32]) -> usize {
        let mut left = 0;
        let mut right = 0;
        // Process 255 rows at a time into arrays indexed by a byte, which needs no bounds checks.
        let mut lefts = [0; 256];
        let mut rights = [0; 256];
        for first in (0..rows.len()).step_by(255) {
            let mut l = 0_u8;
            let mut r = 0_u8;
            for &row in &rows[first..rows.len().min(first + 255)] {
                let goes_left = self.goes_left[usize::from((self.bin_of)(row))];
                // Write the row to both sides but advance only one, which avoids an unpredictable branch.
                lefts[usize::from(l)] = row;
                rights[usize::from(r)] = row;
                l += u8::from(goes_left);
                r += u8::from(!goes_left);
            }
            let l = usize::from(l);
            let r = usize::from(r);
            rows[left..left + l].copy_from_slice(&lefts[..l]);
            buffer[right..right + r].copy_from_slice(&rights[..r]);
            left += l;
            right += r;
        }
        rows[left..].copy_from_slice(&buffer[..right]);
        left
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::learners::trees::histogram::tests::table;

    #[test]
    fn each_side_keeps_its_order_on_any_number_of_threads() {
        let (bins, both_layouts) = table(200_000, 2);
        let (_, mut row_major) = table(200_000, 2);
        row_major.columns.clear();
        let all = (0..200_000).filter(|row| row % 3 > 0).collect::<Vec<u32>>();
        for missing_left in [Some(true), Some(false), None] {
            let split = BinSplit { feature: 1, bin: 17, missing_left, gain: 1.0 };
            let missing = bins.missing_bin(1);
            let goes_left = |row: &u32| {
                let bin = usize::from(both_layouts.columns[1][*row as usize]);
                bin <= 17 || bin == missing && missing_left == Some(true)
            };
            let (left, right) = all.iter().copied().partition::<Vec<_>, _>(goes_left);
            let mut buffer = vec![0; all.len()];
            for (threads, table) in
                [1, 2, 5].into_iter().flat_map(|threads| [(threads, &both_layouts), (threads, &row_major)])
            {
                let mut rows = all.clone();
                let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
                let count =
                    pool.install(|| partition_rows(table, &mut rows, &split, missing, &mut buffer, true));
                assert_eq!(count, left.len());
                assert_eq!(rows, [&left[..], &right[..]].concat());
            }
        }
    }
}
