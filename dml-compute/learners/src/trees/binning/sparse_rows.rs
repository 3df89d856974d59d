//! A compressed copy of a table in which most values fall into their feature's most frequent bin, as those of
//! counts, indicators and mostly missing columns do.
//!
//! A histogram visits only the other values, and gets that *default bin* by subtraction from the node's total
//! (Chen and Guestrin 2016, "XGBoost"). The sums are integers, so it equals the histogram of the dense table.

use super::binned::BinnedTable;
use crate::{
    WorkError,
    trees::{
        histograms::stats::{SplitStats, add_all},
        interrupt::Interrupt,
    },
};

/// The minimum number of features. The dense kernel is as fast on narrower tables.
const MIN_WIDTH: usize = 48;
/// The number of dense values that take as long to sum as one entry.
const VALUES_PER_ENTRY: usize = 4;
/// The size up to which a copy may take three quarters of a byte per value. A larger one may take an eighth.
const SMALL_BYTES: f64 = (64 << 20) as f64;
/// The number of rows that choose the default bins.
const SAMPLE_ROWS: usize = 256;
/// The number of rows between two interrupt checks.
const ROWS_PER_CHECK: usize = 1 << 12;
/// The number of rows whose entries are located before any of them is summed.
const GATHER_ROWS: usize = 64;

/// The values outside the default bins, in compressed sparse row (CSR) format.
#[derive(Debug)]
pub(crate) struct SparseRows {
    pub(super) default_bins: Vec<u8>,
    /// The index of each row's first entry, followed by the number of entries.
    pub(super) starts: Vec<u32>,
    /// The position of each value's bin in a histogram.
    pub(super) entries: Vec<u32>,
}

impl SparseRows {
    /// Returns the maximum size of the copy of a table with this many rows and features.
    pub(crate) fn max_bytes(rows: f64, width: usize) -> f64 {
        let values = if width < MIN_WIDTH { 0.0 } else { rows * width as f64 };
        SMALL_BYTES.clamp(values / 8.0, values * 0.75).min(f64::from(u32::MAX))
    }

    /// Compresses a table, or returns `None` if the result would exceed [`Self::max_bytes`].
    pub(crate) fn new(table: &BinnedTable, interrupt: &Interrupt) -> Result<Option<Self>, WorkError> {
        let rows = table.rows();
        let capacity = Self::max_bytes(rows as f64, table.width) as usize / size_of::<u32>();
        let Some(max_entries) = capacity.checked_sub(rows + 1 + table.width) else { return Ok(None) };
        let default_bins = most_frequent_bins(table);
        let mut starts = Vec::with_capacity(rows + 1);
        let mut count = 0;
        starts.push(0);
        for row in 0..rows {
            if row % ROWS_PER_CHECK == 0 {
                interrupt.check()?;
            }
            let bins = table.row(row as u32).iter().zip(&default_bins);
            count += bins.map(|(bin, default)| u32::from(bin != default)).sum::<u32>() as usize;
            if count > max_entries {
                return Ok(None);
            }
            starts.push(count as u32);
        }
        let mut entries = Vec::with_capacity(count);
        for row in 0..rows {
            if row % ROWS_PER_CHECK == 0 {
                interrupt.check()?;
            }
            let bins = table.row(row as u32);
            for_each_difference(bins, &default_bins, |feature| {
                entries.push(table.bin_offsets[feature] + u32::from(bins[feature]));
            });
        }
        Ok(Some(Self { default_bins, starts, entries }))
    }

    /// Returns the table's copy, unless the tree uses so few features that the dense kernel is faster.
    pub(crate) fn for_tree<'a, S: SplitStats>(table: &'a BinnedTable, stats: &S) -> Option<&'a Self> {
        let features = stats.rules().features.as_ref().map_or(table.width, Vec::len);
        let is_faster = |copy: &Self| copy.entries.len() * VALUES_PER_ENTRY < table.rows() * features;
        table.sparse.as_ref().filter(|copy| table.is_compressed() || is_faster(copy))
    }

    /// Returns the copy of a table that has only these rows.
    pub(super) fn select(&self, rows: &[u32]) -> Self {
        let entries_of = |&row: &u32| {
            &self.entries[self.starts[row as usize] as usize..self.starts[row as usize + 1] as usize]
        };
        let mut entries = Vec::with_capacity(rows.iter().map(entries_of).map(<[u32]>::len).sum());
        let mut starts = Vec::with_capacity(rows.len() + 1);
        starts.push(0);
        for row in rows {
            entries.extend_from_slice(entries_of(row));
            starts.push(entries.len() as u32);
        }
        Self { default_bins: self.default_bins.clone(), starts, entries }
    }

    /// Returns the memory usage.
    pub(crate) fn bytes(&self) -> usize {
        self.default_bins.len() + size_of_val(&self.starts[..]) + size_of_val(&self.entries[..])
    }

    /// Adds `rows` to the cells of a histogram whose rows sum to `total`, or subtracts them if `SIGN` is -1.
    pub(crate) fn add<S: SplitStats, const SIGN: i64>(
        &self,
        table: &BinnedTable,
        stats: &S,
        rows: &[u32],
        mut total: S::Total,
        cells: &mut [i64],
    ) {
        self.for_each_row(rows, stats.words(), |entries, word| {
            let channels = total.as_ref().len();
            S::add(word, SIGN, total.as_mut());
            for &bin in entries {
                let first = bin as usize * channels;
                S::add(word, SIGN, &mut cells[first..first + channels]);
            }
        });
        self.complete(table, stats.rules().features.as_deref(), &total, cells);
    }

    /// Sums the words of `rows` into `sums`, which has a zero for each bin. The sums must fit in a word.
    pub(crate) fn sum_words<S: SplitStats>(
        &self,
        table: &BinnedTable,
        stats: &S,
        rows: &[u32],
        sums: &mut [i64],
    ) {
        let mut total = 0;
        self.for_each_row(rows, stats.words(), |entries, word| {
            total += word;
            entries.iter().for_each(|&bin| sums[bin as usize] += word);
        });
        self.complete(table, stats.rules().features.as_deref(), &[total], sums);
    }

    /// Calls `visit` with each row's entries and word.
    #[inline(always)]
    fn for_each_row(&self, rows: &[u32], words: &[i64], mut visit: impl FnMut(&[u32], i64)) {
        let mut gathered: [(&[u32], i64); GATHER_ROWS] = [(&[], 0); GATHER_ROWS];
        for rows in rows.chunks(GATHER_ROWS) {
            // The CPU overlaps the cache misses of this loop, which has no unpredictable branch.
            for (slot, &row) in gathered.iter_mut().zip(rows) {
                let row = row as usize;
                let entries = &self.entries[self.starts[row] as usize..self.starts[row + 1] as usize];
                // Reading both ends loads the entries into the cache.
                std::hint::black_box((entries.first().copied(), entries.last().copied()));
                *slot = (entries, words[row]);
            }
            gathered[..rows.len()].iter().for_each(|&(entries, word)| visit(entries, word));
        }
    }

    /// Sets each default bin so that its feature sums to `total`, and empties the features that are not `sampled`.
    fn complete<T>(&self, table: &BinnedTable, sampled: Option<&[usize]>, total: &T, cells: &mut [i64])
    where
        T: AsRef<[i64]> + AsMut<[i64]> + Clone,
    {
        let channels = total.as_ref().len();
        let mut sampled = sampled.map(|features| features.iter().copied().peekable());
        for (feature, &default) in self.default_bins.iter().enumerate() {
            let first = table.bin_offsets[feature] as usize * channels;
            let cells = &mut cells[first..][..table.bin_count(feature) * channels];
            if sampled.as_mut().is_some_and(|sampled| sampled.next_if_eq(&feature).is_none()) {
                cells.fill(0);
                continue;
            }
            let mut remainder = total.clone();
            cells.chunks_exact(channels).for_each(|cell| add_all(remainder.as_mut(), cell, -1));
            add_all(&mut cells[usize::from(default) * channels..][..channels], remainder.as_ref(), 1);
        }
    }
}

/// Returns each feature's most frequent bin in a sample of the rows. The choice affects only speed.
fn most_frequent_bins(table: &BinnedTable) -> Vec<u8> {
    let sample = (0..table.rows() as u32).step_by(table.rows().div_ceil(SAMPLE_ROWS));
    let most_frequent = |feature: usize| {
        let mut counts = [0u16; 256];
        sample.clone().for_each(|row| counts[usize::from(table.row(row)[feature])] += 1);
        (0..table.bin_count(feature)).max_by_key(|&bin| counts[bin]).unwrap_or(0) as u8
    };
    (0..table.width).map(most_frequent).collect()
}

/// Calls `visit` with each index at which two slices of equal length differ. Compares eight bytes at a time.
fn for_each_difference(a: &[u8], b: &[u8], mut visit: impl FnMut(usize)) {
    for (chunk, (a, b)) in a.as_chunks().0.iter().zip(b.as_chunks().0).enumerate() {
        let mut difference = u64::from_le_bytes(*a) ^ u64::from_le_bytes(*b);
        while difference != 0 {
            let byte = difference.trailing_zeros() as usize / 8;
            visit(chunk * 8 + byte);
            difference &= !(0xff << (byte * 8));
        }
    }
    (a.len() / 8 * 8..a.len()).filter(|&index| a[index] != b[index]).for_each(visit);
}
