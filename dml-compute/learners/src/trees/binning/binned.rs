//! The binned training table, in which each value is replaced by its one-byte bin index.
//!
//! Histograms over all features read the table row by row, in groups of four features whose bins fit in the
//! L1 cache. Partitioning a node's rows, and histograms over few features, read single columns. Tables that
//! are not large are stored in both layouts. The table of a sparse matrix is compressed, and has neither.

pub(crate) mod chunks;
mod compressed;
mod spill;
pub(crate) mod subset;

use std::{ops::Range, sync::Arc};

use dml_core::Digest;
use ndarray::Array2;

use super::{bins::Bins, column_cache::ColumnCache, sparse_columns::SparseColumns, sparse_rows::SparseRows};
use crate::{Block, Fit, Rows, WorkError, trees::interrupt::Interrupt};
use chunks::{BinnedChunk, BinnedChunks};

/// The number of features whose histograms are accumulated together.
pub(crate) const FEATURE_GROUP: usize = 4;
/// The maximum number of values in column-major layout. A larger table has only a [`ColumnCache`].
pub(crate) const LARGE_TABLE_VALUES: u64 = 1 << 27;
/// The number of consecutive rows per block in the bin occupancy bounds.
pub(crate) const OCCUPANCY_BLOCK_ROWS: usize = 1024;

/// The binned training rows.
#[derive(Debug)]
pub(crate) struct BinnedTable {
    /// The number of features.
    pub(crate) width: usize,
    /// The offset of each feature's first bin in a histogram, followed by the total number of bins.
    pub(crate) bin_offsets: Vec<u32>,
    /// The bins in row-major order, in feature groups. The last group of each row is padded.
    pub(crate) groups: Vec<[u8; FEATURE_GROUP]>,
    /// The bins in column-major order. Empty for a large table.
    pub(crate) columns: Vec<Vec<u8>>,
    /// A compressed copy for building histograms, if the table is sparse.
    pub(crate) sparse: Option<SparseRows>,
    /// The columns of a table that has no dense layout.
    pub(crate) sparse_columns: Option<SparseColumns>,
    /// For each feature, the prefix sums of the row count of the fullest bin in each block of
    /// [`OCCUPANCY_BLOCK_ROWS`] rows.
    occupancy: Vec<Vec<u32>>,
    /// The columns of a large table on which large nodes were split.
    pub(crate) split_columns: ColumnCache,
    /// The targets.
    pub(crate) y: Vec<f64>,
    /// The index of each row in the dataset.
    pub(crate) row_ids: Vec<u64>,
    /// See [`Block::together`].
    pub(crate) group_keys: Vec<u64>,
    /// The index and the number of rows of each chunk that the table was read from, in order.
    chunk_rows: Vec<(usize, usize)>,
}

/// Returns the number of rows to reserve space for, when reading `chunks` of the `all_chunks` that hold `rows`
/// rows. It allows for a short last chunk, and for chunks that have a few more training rows than others.
fn reserved_rows(rows: u64, chunks: usize, all_chunks: usize) -> u64 {
    let share = rows.div_ceil(all_chunks.saturating_sub(1).max(1) as u64).saturating_mul(chunks as u64);
    share.saturating_add(share / 16).min(rows)
}

impl BinnedTable {
    /// Returns the binned training rows of a fit from the cache, or reads and caches them.
    pub(crate) fn load(fit: &Fit, bins: &Bins) -> Result<Arc<Self>, WorkError> {
        Self::load_with(fit, bins, BinnedChunks::default())
    }

    /// Returns the table of [`Self::load`] if it is cached.
    pub(crate) fn cached(fit: &Fit, bins: &Bins) -> Option<Arc<Self>> {
        fit.rows.recall(cache_key(bins))?.downcast().ok()
    }

    /// Like [`Self::load`], when some chunks are binned already.
    pub(crate) fn load_with(fit: &Fit, bins: &Bins, mut ready: BinnedChunks) -> Result<Arc<Self>, WorkError> {
        if let Some(table) = Self::cached(fit, bins) {
            return Ok(table);
        }
        let table = Arc::new(match fit.rows.sparse() {
            Some(matrix) => Self::read_compressed(fit.rows, &matrix, bins)?,
            None => Self::read_chunks(fit.rows, bins, &Vec::from_iter(0..fit.rows.chunks()), &mut ready)?,
        });
        if table.rows() == 0 {
            return Err(WorkError::Input(
                "there are no rows to train on; add rows, or hold out fewer".into(),
            ));
        }
        fit.rows.keep(cache_key(bins), table.bytes(), table.clone());
        Ok(table)
    }

    /// Returns the binned rows of `chunks`, which must be in ascending order. Takes those that it can from `ready`.
    pub(crate) fn read_chunks(
        rows: &dyn Rows,
        bins: &Bins,
        chunks: &[usize],
        ready: &mut BinnedChunks,
    ) -> Result<Self, WorkError> {
        let all_rows = rows.target().map_or_else(|| rows.class_rows().iter().sum(), |all| all.count);
        let capacity = reserved_rows(all_rows, chunks.len(), rows.chunks());
        let is_large = capacity.saturating_mul(bins.width() as u64) > LARGE_TABLE_VALUES;
        let mut table = Self::read(rows, bins, (chunks, ready), capacity as usize, is_large)?;
        if is_large {
            table.split_columns =
                ColumnCache::new(table.width, LARGE_TABLE_VALUES as usize / table.rows().max(1));
        }
        Ok(table)
    }

    /// Reads and bins `chunks`, which are expected to have at most `capacity` rows.
    fn read(
        rows: &dyn Rows,
        bins: &Bins,
        (chunks, ready): (&[usize], &mut BinnedChunks),
        capacity: usize,
        is_large: bool,
    ) -> Result<Self, WorkError> {
        let width = rows.width();
        if bins.width() != width {
            let why = format!("it has {} features, but the table has {width}", bins.width());
            return Err(WorkError::Corrupt { what: "the tree learner's state", why });
        }
        let binners = bins.binners();
        let mut table = Self::empty(bins);
        if is_large {
            table.columns.clear();
        }
        // Read one chunk per thread at a time, so that few chunks are in memory as floats.
        for window in chunks.chunks(rayon::current_num_threads()) {
            ready.bin(rows, &binners, window, !is_large)?;
            for &chunk in window {
                let binned = ready.take(chunk);
                table.chunk_rows.push((chunk, binned.y.len()));
                table.push(binned, capacity);
            }
        }
        let count = table.rows();
        if u32::try_from(count).is_err() {
            return Err(WorkError::Input(
                "tree models support at most 4,294,967,295 rows; train on fewer rows".into(),
            ));
        }
        if let Some(at) = table.y.iter().position(|y| !y.is_finite()) {
            let row = table.row_ids[at];
            let value = table.y[at];
            return Err(WorkError::Input(format!(
                "the target of row {row} (counting from 0) is {value}; remove the row or give it a finite target"
            )));
        }
        table.compute_occupancy(&Interrupt::new(rows))?;
        table.sparse = SparseRows::new(&table, &Interrupt::new(rows))?;
        Ok(table)
    }

    /// Creates a table without rows.
    pub(crate) fn empty(bins: &Bins) -> Self {
        let mut end = 0;
        let ends = (0..bins.width()).map(|feature| {
            end += bins.missing_bin(feature) as u32 + 1;
            end
        });
        Self::with_offsets(std::iter::once(0).chain(ends).collect())
    }

    fn with_offsets(bin_offsets: Vec<u32>) -> Self {
        let width = bin_offsets.len() - 1;
        Self {
            width,
            bin_offsets,
            groups: Vec::new(),
            columns: vec![Vec::new(); width],
            sparse: None,
            sparse_columns: None,
            occupancy: Vec::new(),
            split_columns: ColumnCache::default(),
            y: Vec::new(),
            row_ids: Vec::new(),
            group_keys: Vec::new(),
            chunk_rows: Vec::new(),
        }
    }

    /// Creates a table without rows, whose histograms have bins only for `features`.
    pub(crate) fn empty_within(bins: &Bins, features: Range<usize>) -> Self {
        let mut table = Self::empty(bins);
        let [first, end] = [features.start, features.end].map(|feature| table.bin_offsets[feature]);
        table.bin_offsets.iter_mut().for_each(|offset| *offset = (*offset).clamp(first, end) - first);
        table
    }

    /// Returns the chunks that the table was read from.
    pub(crate) fn chunks(&self) -> impl Iterator<Item = usize> {
        self.chunk_rows.iter().map(|(chunk, _)| *chunk)
    }

    /// Appends the rows of one chunk. `capacity` is the expected maximum of the total number of rows.
    fn push(&mut self, binned: BinnedChunk, capacity: usize) {
        let rows = self.rows();
        let needed = rows + binned.y.len();
        if needed > self.y.capacity() {
            // Reserve explicitly, because a vector that grows by itself doubles its memory.
            let more = if needed <= capacity { capacity } else { needed + needed / 8 } - rows;
            self.groups.reserve_exact(more * self.groups_per_row());
            self.columns.iter_mut().for_each(|column| column.reserve_exact(more));
            self.y.reserve_exact(more);
            self.row_ids.reserve_exact(more);
            self.group_keys.reserve_exact(if binned.group_keys.is_empty() { 0 } else { more });
        }
        let groups_per_row = self.groups_per_row();
        for (feature, column) in self.columns.iter_mut().enumerate() {
            match binned.columns.get(feature) {
                Some(bins) => column.extend_from_slice(bins),
                None => column.extend(
                    binned.groups.chunks_exact(groups_per_row).map(|row| row.as_flattened()[feature]),
                ),
            }
        }
        self.groups.extend(binned.groups);
        self.y.extend(binned.y);
        self.row_ids.extend(binned.row_ids);
        self.group_keys.extend(binned.group_keys);
    }

    /// Creates a table by binning a matrix.
    pub(crate) fn from_matrix(bins: &Bins, x: &Array2<f64>, y: Vec<f64>) -> Self {
        let binners = bins.binners();
        let rows = (0..y.len() as u64).collect();
        let mut binned = BinnedChunk { columns: vec![Vec::new(); x.ncols()], ..BinnedChunk::default() };
        binned.push(&binners, &Block { x: x.clone(), y: y.into(), rows, together: Vec::new() });
        let mut table = Self::empty(bins);
        table.push(binned, x.nrows());
        table.compute_occupancy(&Interrupt::default()).expect("nothing can interrupt it");
        table
    }

    fn compute_occupancy(&mut self, interrupt: &Interrupt) -> Result<(), WorkError> {
        self.occupancy = interrupt.map(self.width, rayon::current_num_threads(), |feature| {
            let column = self.columns.get(feature);
            let mut sum = 0;
            let occupancy = (0..self.rows()).step_by(OCCUPANCY_BLOCK_ROWS).map(|first| {
                let rows = first..self.rows().min(first + OCCUPANCY_BLOCK_ROWS);
                let mut counts = [0u32; 256];
                match column {
                    Some(column) => column[rows].iter().for_each(|&bin| counts[usize::from(bin)] += 1),
                    None => rows.for_each(|row| counts[usize::from(self.row(row as u32)[feature])] += 1),
                }
                sum += counts.iter().max().copied().unwrap_or(0);
                sum
            });
            Ok(std::iter::once(0).chain(occupancy).collect())
        })?;
        Ok(())
    }

    /// Returns an upper bound on the number of rows in `first..=last` that share one bin of a feature.
    #[inline]
    pub(crate) fn max_bin_occupancy(&self, feature: usize, first: u32, last: u32) -> u32 {
        let occupancy = &self.occupancy[feature];
        occupancy[last as usize / OCCUPANCY_BLOCK_ROWS + 1] - occupancy[first as usize / OCCUPANCY_BLOCK_ROWS]
    }

    /// Returns the number of rows.
    pub(crate) fn rows(&self) -> usize {
        self.y.len()
    }

    /// Returns the number of feature groups per row.
    pub(crate) fn groups_per_row(&self) -> usize {
        self.width.div_ceil(FEATURE_GROUP)
    }

    /// Returns a feature's bins, if they are stored in column-major layout.
    #[inline]
    pub(crate) fn column(&self, feature: usize) -> Option<&[u8]> {
        self.columns.get(feature).map(Vec::as_slice).or_else(|| self.split_columns.get(feature))
    }

    /// Makes a large table's feature available as a [column](Self::column), if the cache has space.
    pub(crate) fn cache_column(&self, feature: usize) {
        let rows = self.groups.chunks_exact(self.groups_per_row());
        self.split_columns.request(feature, || rows.map(|row| row.as_flattened()[feature]).collect());
    }

    /// Calls `visit` with each row's bin for `feature` and the corresponding element of `words`.
    #[inline]
    pub(crate) fn for_each_bin(
        &self,
        feature: usize,
        rows: &[u32],
        words: &[i64],
        mut visit: impl FnMut(u8, i64),
    ) {
        if let Some(columns) = &self.sparse_columns {
            return columns
                .gather(feature, rows)
                .into_iter()
                .zip(words)
                .for_each(|(bin, &word)| visit(bin, word));
        }
        let rows = rows.iter().zip(words);
        match self.column(feature) {
            Some(column) => rows.for_each(|(&row, &word)| visit(column[row as usize], word)),
            None => rows.for_each(|(&row, &word)| visit(self.row(row)[feature], word)),
        }
    }

    /// Returns the bins of one row. The table must not be compressed.
    pub(crate) fn row(&self, row: u32) -> &[u8] {
        let groups = self.groups_per_row();
        &self.groups[row as usize * groups..][..groups].as_flattened()[..self.width]
    }

    /// Returns the number of bins of a feature, including the bin for missing values.
    pub(crate) fn bin_count(&self, feature: usize) -> usize {
        (self.bin_offsets[feature + 1] - self.bin_offsets[feature]) as usize
    }

    /// Returns the approximate memory usage.
    pub(crate) fn bytes(&self) -> usize {
        let occupancy = self.width * self.rows().div_ceil(OCCUPANCY_BLOCK_ROWS) * size_of::<u32>();
        let numbers = (self.y.len() + self.row_ids.len() + self.group_keys.len()) * size_of::<u64>();
        let sparse = self.sparse.as_ref().map_or(0, SparseRows::bytes);
        if let Some(columns) = &self.sparse_columns {
            return sparse + columns.bytes() + numbers;
        }
        let columns = self.columns.len() + self.split_columns.capacity();
        sparse + self.rows() * (columns + self.groups_per_row() * FEATURE_GROUP) + numbers + occupancy
    }
}

fn cache_key(bins: &Bins) -> Digest {
    Digest::of_value(&("binned", bins.digest()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        testing::{TestTable, block, rings},
        trees::histograms::histogram::tests::table,
    };

    #[test]
    fn a_large_table_has_the_same_rows_and_no_columns() {
        let block = block(3000, rings);
        let bins = Bins::of(&block.x, 255);
        let rows = TestTable::new(&block, 7, 3);
        let read = |is_large| {
            let chunks = (&[0, 1, 2, 3, 4, 5, 6][..], &mut BinnedChunks::default());
            BinnedTable::read(&rows, &bins, chunks, 1000, is_large).unwrap()
        };
        let both_layouts = read(false);
        let row_major = read(true);
        assert_eq!((both_layouts.columns.len(), row_major.columns.len()), (bins.width(), 0));
        assert_eq!(
            (&both_layouts.groups, &both_layouts.occupancy, &both_layouts.y),
            (&row_major.groups, &row_major.occupancy, &row_major.y)
        );
        assert_eq!(both_layouts.bytes() - row_major.bytes(), 3000 * bins.width());
    }

    #[test]
    fn both_layouts_give_the_same_bins() {
        let (_, mut table) = table(3000, 6);
        let (rows, words): (Vec<u32>, Vec<i64>) = (0..3000).map(|row| (row, i64::from(row))).unzip();
        for is_large in [false, true] {
            for feature in 0..6 {
                let mut bins = Vec::new();
                table.for_each_bin(feature, &rows, &words, |bin, word| bins.push((bin, word)));
                let expected = rows.iter().map(|&row| (table.row(row)[feature], i64::from(row)));
                assert!(bins.into_iter().eq(expected), "{is_large}");
            }
            table.columns.clear();
        }
    }

    #[test]
    fn occupancy_is_an_upper_bound() {
        let (_, table) = table(3000, 3);
        for (first, last) in [(0, 2999), (5, 1023), (1023, 1024), (700, 2100)] {
            for (feature, column) in table.columns.iter().enumerate() {
                let rows = &column[first as usize..=last as usize];
                let count = |bin| rows.iter().filter(|&&other| other == bin).count() as u32;
                let fullest = rows.iter().map(|&bin| count(bin)).max().unwrap();
                let bound = table.max_bin_occupancy(feature, first, last);
                assert!(bound >= fullest && bound < 3000 / 10, "{bound} {fullest}");
            }
        }
    }
}
