//! Bins a sparse matrix without making it dense. The table then has only [`SparseRows`] and [`SparseColumns`].

use super::{BinnedTable, Bins, SparseColumns, SparseRows};
use crate::{Rows, SparseMatrix, WorkError};

impl BinnedTable {
    /// Reads all training rows, whose features are those rows of `matrix`.
    pub(super) fn read_compressed(
        rows: &dyn Rows,
        matrix: &SparseMatrix,
        bins: &Bins,
    ) -> Result<Self, WorkError> {
        let mut table = Self { columns: Vec::new(), ..Self::empty(bins) };
        for chunk in 0..rows.chunks() {
            let block = rows.block_once(chunk)?;
            table.y.extend(&block.y);
            table.row_ids.extend(&block.rows);
            table.group_keys.extend(&block.together);
        }
        let default_bins = Vec::from_iter((0..table.width).map(|feature| bins.bin(feature, 0.0)));
        let mut row_starts = vec![0];
        let mut column_starts = vec![0; table.width + 1];
        let mut entries = Vec::new();
        let mut features = Vec::new();
        for row in &table.row_ids {
            rows.check_interrupt()?;
            for (feature, value) in matrix.entries(*row as usize) {
                let bin = bins.bin(feature, value);
                if bin != default_bins[feature] {
                    entries.push(table.bin_offsets[feature] + u32::from(bin));
                    features.push(feature as u32);
                    column_starts[feature + 1] += 1;
                }
            }
            row_starts.push(entries.len() as u32);
        }
        for feature in 0..table.width {
            column_starts[feature + 1] += column_starts[feature];
        }
        let mut next = column_starts.clone();
        let mut columns = SparseColumns {
            default_bins: default_bins.clone(),
            starts: column_starts,
            rows: vec![0; entries.len()],
            bins: vec![0; entries.len()],
        };
        for (row, bounds) in (0..).zip(row_starts.windows(2)) {
            for entry in bounds[0] as usize..bounds[1] as usize {
                let feature = features[entry] as usize;
                columns.rows[next[feature] as usize] = row;
                columns.bins[next[feature] as usize] = (entries[entry] - table.bin_offsets[feature]) as u8;
                next[feature] += 1;
            }
        }
        table.sparse = Some(SparseRows { default_bins, starts: row_starts, entries });
        table.sparse_columns = Some(columns);
        Ok(table)
    }

    /// Returns true if the table has no dense layout. Every node that is searched then needs a histogram.
    pub(crate) fn is_compressed(&self) -> bool {
        self.sparse_columns.is_some()
    }

    /// Returns the mean number of values that are stored for a row, and at least 1.
    pub(crate) fn values_per_row(&self) -> usize {
        self.sparse_columns
            .as_ref()
            .map_or(self.width, |columns| columns.rows.len() / self.rows().max(1))
            .max(1)
    }
}
