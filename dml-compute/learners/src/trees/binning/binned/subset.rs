//! A compact copy of some rows of a binned table, which stays in the CPU's caches where the table does not.

use rayon::prelude::*;

use super::{BinnedTable, ColumnCache, FEATURE_GROUP, LARGE_TABLE_VALUES, OCCUPANCY_BLOCK_ROWS};
use crate::{WorkError, trees::interrupt::Interrupt};

/// The number of rows per parallel batch.
const BATCH_ROWS: usize = 1 << 12;
/// The number of feature groups that are copied between two interrupt checks.
const GROUPS_PER_CHECK: usize = 1 << 24;

/// Returns the values of `rows`, or nothing if `values` is empty.
pub(crate) fn gather<T: Copy>(values: &[T], rows: &[u32]) -> Vec<T> {
    if values.is_empty() { Vec::new() } else { rows.iter().map(|&row| values[row as usize]).collect() }
}

impl BinnedTable {
    /// Returns a table of `rows`, which must be in ascending order, or `None` if there is nothing to copy.
    pub(crate) fn select(&self, rows: &[u32], interrupt: &Interrupt) -> Result<Option<Self>, WorkError> {
        if self.groups.is_empty() || rows.is_empty() {
            return Ok(None);
        }
        let per_row = self.groups_per_row();
        let mut groups = vec![[0; FEATURE_GROUP]; rows.len() * per_row];
        let slice_rows = GROUPS_PER_CHECK.div_ceil(per_row);
        for (groups, rows) in groups.chunks_mut(slice_rows * per_row).zip(rows.chunks(slice_rows)) {
            interrupt.check()?;
            let batches = groups.par_chunks_mut(BATCH_ROWS * per_row).zip(rows.par_chunks(BATCH_ROWS));
            batches.for_each(|(groups, rows)| {
                for (slot, &row) in groups.chunks_exact_mut(per_row).zip(rows) {
                    slot.copy_from_slice(&self.groups[row as usize * per_row..][..per_row]);
                }
            });
        }
        // The trees of a sparse table read too few columns to repay copying all of them.
        let copied = if self.sparse.is_some() { 0 } else { self.columns.len() };
        let threads = rayon::current_num_threads();
        let columns = interrupt.map(copied, threads, |feature| Ok(gather(&self.columns[feature], rows)))?;
        let split_columns = match columns.is_empty() {
            true => ColumnCache::new(self.width, LARGE_TABLE_VALUES as usize / rows.len()),
            false => ColumnCache::default(),
        };
        Ok(Some(Self {
            width: self.width,
            bin_offsets: self.bin_offsets.clone(),
            groups,
            columns,
            sparse: self.sparse.as_ref().map(|sparse| sparse.select(rows)),
            sparse_columns: None,
            occupancy: (0..self.width).map(|feature| self.occupancy_of(feature, rows)).collect(),
            split_columns,
            y: gather(&self.y, rows),
            row_ids: gather(&self.row_ids, rows),
            group_keys: Vec::new(),
            chunk_rows: Vec::new(),
        }))
    }

    /// Returns a feature's occupancy bounds for a table of `rows`, from those of the ranges that they span.
    fn occupancy_of(&self, feature: usize, rows: &[u32]) -> Vec<u32> {
        let mut sum = 0;
        let sums = rows.chunks(OCCUPANCY_BLOCK_ROWS).map(|block| {
            sum += self.max_bin_occupancy(feature, block[0], block[block.len() - 1]).min(block.len() as u32);
            sum
        });
        std::iter::once(0).chain(sums).collect()
    }
}
