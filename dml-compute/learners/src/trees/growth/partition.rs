//! Stable partitioning of a node's rows between its two children.

#[cfg(all(target_arch = "x86_64", not(target_feature = "avx2")))]
mod avx2;

use multiversion::multiversion;

use super::split::BinSplit;
use crate::trees::{
    binning::binned::{BinnedTable, FEATURE_GROUP},
    intrinsics::if_avx2,
};

/// The number of rows from which partitioning uses several threads.
const PARALLEL_ROWS: usize = 1 << 15;
/// A node with at least the table's rows divided by this has its split feature cached.
const LARGE_NODE_DIVISOR: usize = 8;

/// Partitions `rows` in place, preserving the order on each side, and returns the number of rows that go
/// left. `missing` is the bin for missing values. `buffer` must be at least as long as `rows`.
pub(crate) fn partition_rows(
    table: &BinnedTable,
    rows: &mut [u32],
    split: &BinSplit,
    missing: usize,
    buffer: &mut [u32],
    parallel: bool,
) -> usize {
    let extra_left_bin = if split.missing_left == Some(true) { missing } else { split.bin };
    if let Some(columns) = &table.sparse_columns {
        let goes_left = |bin: u8| usize::from(bin) <= split.bin || usize::from(bin) == extra_left_bin;
        return columns.partition(split.feature, goes_left, rows, buffer);
    }
    if rows.len() >= table.rows() / LARGE_NODE_DIVISOR {
        table.cache_column(split.feature);
    }
    let (bins, stride) = match table.column(split.feature) {
        Some(column) => (column, 1),
        None => {
            let bins = table.groups.as_flattened().get(split.feature..).unwrap_or_default();
            (bins, table.groups_per_row() * FEATURE_GROUP)
        }
    };
    let router =
        RowRouter { bins, stride, last_left_bin: split.bin as u8, extra_left_bin: extra_left_bin as u8 };
    let buffer = &mut buffer[..rows.len()];
    router.partition(rows, buffer, if parallel { rayon::current_num_threads() } else { 1 })
}

/// A split, prepared for routing rows to the left or right.
#[derive(Clone, Copy)]
struct RowRouter<'a> {
    /// The split feature's bin of each row, `stride` bytes apart.
    bins: &'a [u8],
    stride: usize,
    last_left_bin: u8,
    /// The bin for missing values if they go left, or else `last_left_bin`.
    extra_left_bin: u8,
}

/// The number of rows that were routed to each side.
#[derive(Default)]
struct SideCounts {
    left: usize,
    right: usize,
}

impl RowRouter<'_> {
    #[inline(always)]
    fn bin(&self, row: u32) -> u8 {
        self.bins[row as usize * self.stride]
    }

    fn partition(&self, rows: &mut [u32], buffer: &mut [u32], batches: usize) -> usize {
        if batches < 2 || rows.len() < PARALLEL_ROWS {
            return partition_serial(*self, rows, buffer);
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
}

#[multiversion(targets("x86_64+avx2+popcnt"))]
fn partition_serial(router: RowRouter, rows: &mut [u32], buffer: &mut [u32]) -> usize {
    let mut counts = SideCounts::default();
    if_avx2! {
        avx2::route_blocks(router, rows, buffer, &mut counts);
    }
    for index in counts.left + counts.right..rows.len() {
        let row = rows[index];
        let bin = router.bin(row);
        let goes_left = (bin <= router.last_left_bin) | (bin == router.extra_left_bin);
        // Write the row to both sides but advance only one, which avoids an unpredictable branch.
        rows[counts.left] = row;
        buffer[counts.right] = row;
        counts.left += usize::from(goes_left);
        counts.right += usize::from(!goes_left);
    }
    rows[counts.left..].copy_from_slice(&buffer[..counts.right]);
    counts.left
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trees::{binning::column_cache::ColumnCache, histograms::histogram::tests::table};

    #[test]
    fn every_length_and_cut_matches_a_filter() {
        let (bins, mut table) = table(400, 2);
        let columns = std::mem::take(&mut table.columns);
        table.split_columns = ColumnCache::new(2, 1);
        for feature in [1, 0] {
            let missing = bins.missing_bin(feature);
            for len in 0..400 {
                let split =
                    BinSplit { feature, bin: len % missing, missing_left: Some(len % 2 == 0), gain: 1.0 };
                let mut rows = Vec::from_iter(0..len as u32);
                let (left, right) = rows.iter().partition::<Vec<u32>, _>(|&&row| {
                    let bin = usize::from(columns[feature][row as usize]);
                    if bin == missing { len % 2 == 0 } else { bin <= split.bin }
                });
                assert_eq!(
                    partition_rows(&table, &mut rows, &split, missing, &mut [0; 400], false),
                    left.len()
                );
                assert_eq!(rows, [left, right].concat());
            }
        }
        assert_eq!([table.column(0), table.column(1)], [None, Some(&columns[1][..])]);
    }

    #[test]
    fn bins_are_compared_as_unsigned_bytes() {
        let bins = &Vec::from_iter((0..=255u8).rev());
        for (last_left_bin, extra_left_bin) in [(0, 0), (0, 255), (127, 127), (128, 255), (254, 254)] {
            let router = RowRouter { bins, stride: 1, last_left_bin, extra_left_bin };
            let mut rows = Vec::from_iter(0..256u32);
            let (left, right) = rows.iter().partition::<Vec<u32>, _>(|&&row| {
                bins[row as usize] <= last_left_bin || bins[row as usize] == extra_left_bin
            });
            assert_eq!(router.partition(&mut rows, &mut [0; 256], 1), left.len());
            assert_eq!(rows, [left, right].concat());
        }
    }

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
