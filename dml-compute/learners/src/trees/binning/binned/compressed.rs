//! Bins a sparse matrix without making it dense. The table then has only [`SparseRows`] and [`SparseColumns`].

use super::{BinnedTable, Bins, ColumnCache, SparseColumns, SparseRows, subset::gather};
use crate::{Rows, SparseMatrix, WorkError};

/// An entry takes nine bytes, and a dense value two. With fewer values per entry, too little would be saved.
const MIN_VALUES_PER_ENTRY: usize = 16;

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
        let mut entries = Vec::new();
        for row in &table.row_ids {
            rows.check_interrupt()?;
            for (feature, value) in matrix.entries(*row as usize) {
                let bin = bins.bin(feature, value);
                if bin != default_bins[feature] {
                    entries.push(table.bin_offsets[feature] + u32::from(bin));
                }
            }
            row_starts.push(entries.len() as u32);
        }
        Ok(table.with_only(SparseRows { default_bins, starts: row_starts, entries }))
    }

    /// Drops the dense layouts if the table is so sparse that they would take most of its memory.
    pub(crate) fn compressed_if_sparse(mut self) -> Self {
        let values = self.rows() * self.width;
        match self.sparse.take_if(|sparse| sparse.entries.len() * MIN_VALUES_PER_ENTRY < values) {
            Some(sparse) => self.with_only(sparse),
            None => self,
        }
    }

    /// Like [`Self::select`], for a compressed table.
    pub(crate) fn select_compressed(&self, rows: &[u32]) -> Option<Self> {
        let sparse = self.sparse.as_ref().filter(|_| !rows.is_empty())?.select(rows);
        let (y, row_ids) = (gather(&self.y, rows), gather(&self.row_ids, rows));
        Some(Self { y, row_ids, ..Self::with_offsets(self.bin_offsets.clone()) }.with_only(sparse))
    }

    /// Makes `sparse` and its transpose the table's only layouts.
    fn with_only(self, sparse: SparseRows) -> Self {
        Self {
            sparse_columns: Some(transpose(&sparse, &self.bin_offsets)),
            sparse: Some(sparse),
            groups: Vec::new(),
            columns: Vec::new(),
            occupancy: Vec::new(),
            split_columns: ColumnCache::default(),
            ..self
        }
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

fn transpose(sparse: &SparseRows, bin_offsets: &[u32]) -> SparseColumns {
    let mut feature_of_bin = Vec::new();
    for (feature, &end) in bin_offsets[1..].iter().enumerate() {
        feature_of_bin.resize(end as usize, feature);
    }
    let mut starts = vec![0; bin_offsets.len()];
    sparse.entries.iter().for_each(|&entry| starts[feature_of_bin[entry as usize] + 1] += 1);
    for feature in 1..starts.len() {
        starts[feature] += starts[feature - 1];
    }

    let mut next = starts.clone();
    let mut rows = vec![0; sparse.entries.len()];
    let mut bins = vec![0; sparse.entries.len()];
    for (row, bounds) in (0..).zip(sparse.starts.windows(2)) {
        for &entry in &sparse.entries[bounds[0] as usize..bounds[1] as usize] {
            let feature = feature_of_bin[entry as usize];
            rows[next[feature] as usize] = row;
            bins[next[feature] as usize] = (entry - bin_offsets[feature]) as u8;
            next[feature] += 1;
        }
    }
    SparseColumns { default_bins: sparse.default_bins.clone(), starts, rows, bins }
}
