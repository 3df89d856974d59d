//! The form of a binned table on disk. A dense one has only the row-major layout, because each pass reads all of it.

use super::{BinnedTable, SparseColumns, SparseRows};
use crate::trees::spill::{Spill, SpillReader};

impl Spill for BinnedTable {
    fn write(&self, to: &mut Vec<u8>) {
        self.bin_offsets.write(to);
        self.groups.write(to);
        self.y.write(to);
        self.row_ids.write(to);
        self.sparse.write(to);
        self.sparse_columns.write(to);
        self.occupancy.iter().for_each(|feature| feature.write(to));
    }

    fn read(from: &mut SpillReader) -> Self {
        let empty = Self::with_offsets(from.read());
        let mut table = Self {
            groups: from.read(),
            y: from.read(),
            row_ids: from.read(),
            sparse: from.read(),
            sparse_columns: from.read(),
            columns: Vec::new(),
            ..empty
        };
        if !table.is_compressed() {
            table.occupancy = (0..table.width).map(|_| from.read()).collect();
        }
        table
    }
}

impl Spill for SparseColumns {
    fn write(&self, to: &mut Vec<u8>) {
        self.default_bins.write(to);
        self.starts.write(to);
        self.rows.write(to);
        self.bins.write(to);
    }

    fn read(from: &mut SpillReader) -> Self {
        Self { default_bins: from.read(), starts: from.read(), rows: from.read(), bins: from.read() }
    }
}

impl Spill for SparseRows {
    fn write(&self, to: &mut Vec<u8>) {
        self.default_bins.write(to);
        self.starts.write(to);
        self.entries.write(to);
    }

    fn read(from: &mut SpillReader) -> Self {
        Self { default_bins: from.read(), starts: from.read(), entries: from.read() }
    }
}
