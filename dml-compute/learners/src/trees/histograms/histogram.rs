//! Histograms: the summed statistics of each bin of each feature.
//!
//! The sums are integers, so addition and subtraction are exact in any order. The histograms of the shards
//! add up to the histogram of all rows, and a child's histogram is its parent's minus its sibling's.

use std::ops::Range;

use rayon::prelude::*;

use super::{
    accumulate::{PANEL_FEATURES, panels, sum_panel},
    stats::{SplitStats, WORD_CAPACITY, add_all, unpack_pair},
};
use crate::trees::{
    binning::{binned::BinnedTable, sparse_rows::SparseRows},
    interrupt::Interrupt,
};

/// The minimum number of rows per parallel batch.
const PARALLEL_ROWS: usize = 1 << 12;
/// The number of batches per thread. If other programs delay a thread, the other threads steal its remaining
/// batches.
pub(crate) const BATCHES_PER_THREAD: usize = 4;
/// The minimum number of rows per batch if a thread has several, which makes merging them negligible.
const STEALABLE_ROWS: usize = 1 << 15;
/// The number of values that each thread adds between two interrupt checks.
const VALUES_PER_CHECK: usize = 1 << 25;
/// The number of consecutive bins that take as long to visit as one row's bin at a random position.
const BINS_PER_SINGLE_ROW: usize = 8;

/// Returns the minimum number of rows per parallel batch. Each batch has a histogram of its own, which takes at
/// most two bytes per value of its rows.
pub(crate) fn min_batch_rows(channels: usize) -> usize {
    PARALLEL_ROWS.max(channels << 10)
}

/// Returns true if a node has so few rows that visiting them one by one is cheaper than visiting every bin.
pub(crate) fn has_few_rows(table: &BinnedTable, rows: usize) -> bool {
    rows * table.width * BINS_PER_SINGLE_ROW < table.bin_offsets[table.width] as usize
        && !table.is_compressed()
}

/// Summed statistics, indexed by feature, bin and channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Histogram {
    cells: Vec<i64>,
    channels: usize,
}

impl Histogram {
    /// Creates a histogram without rows.
    pub(crate) fn empty(table: &BinnedTable, channels: usize) -> Self {
        let bins = table.bin_offsets[table.width] as usize;
        Self { cells: vec![0; bins * channels], channels }
    }

    /// Builds the histogram of `rows`, which must be in ascending order. Uses several threads if `parallel`
    /// is set. The result is incomplete if the fit is cancelled.
    pub(crate) fn build<S: SplitStats>(
        table: &BinnedTable,
        stats: &S,
        rows: &[u32],
        parallel: bool,
        interrupt: &Interrupt,
    ) -> Self {
        let threads = if parallel { rayon::current_num_threads() } else { 1 };
        // The threads divide a wide table by features, which needs only one histogram.
        let is_dense = SparseRows::for_tree(table, stats).is_none();
        let is_wide = (S::PACKED || S::PAIRED) && is_dense && table.width >= threads * PANEL_FEATURES;
        let max_batches = if threads > 1 && !is_wide { threads * BATCHES_PER_THREAD } else { 1 };
        let batch_rows = min_batch_rows(stats.zero().as_ref().len());
        let build = |rows: &[u32]| {
            let batches = threads * (rows.len() / (threads * STEALABLE_ROWS)).max(1);
            let batches = batches.min(max_batches).min(rows.len() / batch_rows);
            Self::build_in_batches(table, stats, rows, batches, parallel)
        };
        let mut slices =
            rows.chunks(threads * (VALUES_PER_CHECK / table.values_per_row()).max(PARALLEL_ROWS));
        let mut histogram = build(slices.next().unwrap_or_default());
        for rows in slices.take_while(|_| !interrupt.is_cancelled()) {
            add_all(&mut histogram.cells, &build(rows).cells, 1);
        }
        histogram
    }

    fn build_in_batches<S: SplitStats>(
        table: &BinnedTable,
        stats: &S,
        rows: &[u32],
        batches: usize,
        parallel: bool,
    ) -> Self {
        if batches < 2 {
            let mut histogram = Self::empty(table, stats.zero().as_ref().len());
            histogram.add::<S, 1>(table, stats, rows, parallel);
            return histogram;
        }
        let half = batches / 2;
        let (first, second) = rows.split_at(rows.len() / batches * half);
        let build = |rows, batches| move || Self::build_in_batches(table, stats, rows, batches, false);
        let (mut histogram, other) = rayon::join(build(first, half), build(second, batches - half));
        add_all(&mut histogram.cells, &other.cells, 1);
        histogram
    }

    /// Subtracts `rows`, which must be in ascending order. Uses several threads if `parallel` is set and the
    /// table is wide.
    pub(crate) fn subtract_rows<S: SplitStats>(
        &mut self,
        table: &BinnedTable,
        stats: &S,
        rows: &[u32],
        parallel: bool,
    ) {
        self.add::<S, -1>(table, stats, rows, parallel);
    }

    fn add<S: SplitStats, const SIGN: i64>(
        &mut self,
        table: &BinnedTable,
        stats: &S,
        rows: &[u32],
        parallel: bool,
    ) {
        if let Some(sparse) = SparseRows::for_tree(table, stats).filter(|_| !has_few_rows(table, rows.len()))
        {
            return sparse.add::<S, SIGN>(table, stats, rows, self.total(table, stats), &mut self.cells);
        }
        if !(S::PACKED || S::PAIRED) || has_few_rows(table, rows.len()) {
            return self.add_rows(table, stats, rows, SIGN);
        }
        let channels = self.channels;
        let offset = |feature: usize| table.bin_offsets[feature] as usize * channels;
        let mut rest = &mut self.cells[..];
        let with_cells = |panel: Range<usize>| {
            let cells = rest.split_off_mut(..offset(panel.end) - offset(panel.start));
            (panel, cells.expect("the panels partition the histogram"))
        };
        let parts = panels(table.width).map(with_cells).collect::<Vec<_>>();
        let add_panel = |(panel, cells): (Range<usize>, &mut [i64])| {
            let start = offset(panel.start);
            sum_panel(table, stats, panel, rows, &mut |feature, sums| {
                let cells = cells[offset(feature) - start..].chunks_exact_mut(stats.zero().as_ref().len());
                if S::PAIRED {
                    cells
                        .zip(sums.as_chunks().0)
                        .for_each(|(cell, &sum)| add_all(cell, &unpack_pair(sum), SIGN));
                } else {
                    cells.zip(sums).for_each(|(cell, &sum)| S::add(sum, SIGN, cell));
                }
            });
        };
        if parallel && parts.len() > 1 {
            parts.into_par_iter().for_each(add_panel);
        } else {
            parts.into_iter().for_each(add_panel);
        }
    }

    /// Adds rows one at a time, or subtracts them if `sign` is -1. Intended for few rows.
    pub(crate) fn add_rows<S: SplitStats>(
        &mut self,
        table: &BinnedTable,
        stats: &S,
        rows: &[u32],
        sign: i64,
    ) {
        // Unlike the field, this is a constant for statistics of a fixed size.
        let channels = stats.zero().as_ref().len();
        let cells = &mut self.cells[..];
        for &row in rows {
            let word = stats.words()[row as usize];
            let bins = table.row(row);
            let mut add = |bin: u8, start: u32| {
                S::add(word, sign, &mut cells[(start as usize + usize::from(bin)) * channels..][..channels]);
            };
            match &stats.rules().features {
                None => bins.iter().zip(&table.bin_offsets).for_each(|(&bin, &start)| add(bin, start)),
                Some(features) => {
                    features.iter().for_each(|&feature| add(bins[feature], table.bin_offsets[feature]))
                }
            }
        }
    }

    /// Subtracts another histogram in place.
    pub(crate) fn subtract(&mut self, other: &Self) {
        add_all(&mut self.cells, &other.cells, -1);
    }

    /// Returns the cells of one feature, in bin order.
    pub(crate) fn feature(&self, table: &BinnedTable, feature: usize) -> &[i64] {
        let at = |i: usize| table.bin_offsets[i] as usize * self.channels;
        &self.cells[at(feature)..at(feature + 1)]
    }

    /// Returns the cells of one feature for modification.
    pub(crate) fn feature_mut(&mut self, table: &BinnedTable, feature: usize) -> &mut [i64] {
        let [start, end] = [feature, feature + 1].map(|i| table.bin_offsets[i] as usize * self.channels);
        &mut self.cells[start..end]
    }

    /// Returns the summed statistics of all rows. Every feature's bins cover all rows, so this sums the tree's
    /// first feature, which must exist.
    pub(crate) fn total<S: SplitStats>(&self, table: &BinnedTable, stats: &S) -> S::Total {
        let mut total = stats.zero();
        let first = stats.rules().features.as_ref().map_or(0, |features| features[0]);
        self.feature(table, first)
            .chunks_exact(self.channels)
            .for_each(|cell| add_all(total.as_mut(), cell, 1));
        total
    }

    /// Returns the cells of all features, in feature order.
    pub(crate) fn cells(&self) -> &[i64] {
        &self.cells
    }

    /// Returns the cells of all features for modification.
    pub(crate) fn cells_mut(&mut self) -> &mut [i64] {
        &mut self.cells
    }

    /// Returns the number of `i64` values in the histogram.
    pub(crate) fn size(&self) -> usize {
        self.cells.len()
    }
}

/// Returns the summed statistics of `rows`, using their histogram if there is one.
pub(crate) fn node_total<S: SplitStats>(
    table: &BinnedTable,
    stats: &S,
    rows: &[u32],
    histogram: Option<&Histogram>,
) -> S::Total {
    if let Some(histogram) = histogram.filter(|_| table.width > 0) {
        return histogram.total(table, stats);
    }
    let mut total = stats.zero();
    let words = stats.words();
    rows.iter().for_each(|&row| S::add(words[row as usize], 1, total.as_mut()));
    total
}

/// Adds the rows' words to one feature's histogram, which has `channels` values per bin. Used for nodes that
/// consider few features.
pub(crate) fn add_column<S: SplitStats>(
    table: &BinnedTable,
    feature: usize,
    rows: &[u32],
    words: &[i64],
    cells: &mut [i64],
    channels: usize,
) {
    if !S::PACKED {
        let add = |bin, word| S::add(word, 1, &mut cells[usize::from(bin) * channels..][..channels]);
        return table.for_each_bin(feature, rows, words, add);
    }
    let mut packed = [0; 256];
    for (rows, words) in rows.chunks(WORD_CAPACITY as usize).zip(words.chunks(WORD_CAPACITY as usize)) {
        table.for_each_bin(feature, rows, words, |bin, word| packed[usize::from(bin)] += word);
        for (cell, word) in cells.chunks_exact_mut(channels).zip(&mut packed[..table.bin_count(feature)]) {
            S::add(std::mem::take(word), 1, cell);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use dml_core::rng;
    use ndarray::Array2;
    use proptest::prelude::*;

    use super::*;
    use crate::trees::{
        binning::bins::Bins,
        histograms::stats::{GradientStats, PackedClassCounts, WideClassCounts},
    };

    impl Histogram {
        fn merge(&mut self, other: &Self) {
            add_all(&mut self.cells, &other.cells, 1);
        }
    }

    pub(crate) fn table(rows: usize, width: usize) -> (Bins, BinnedTable) {
        let value = |(row, column)| match rng::below(column as u64, row as u64, 50) {
            0 => f64::NAN,
            v => v as f64,
        };
        let x = Array2::from_shape_fn((rows, width), value);
        let bins = Bins::of(&x, 255);
        let y = (0..rows as u64).map(|row| rng::uniform(99, row)).collect();
        let table = BinnedTable::from_matrix(&bins, &x, y);
        (bins, table)
    }

    fn check_shards_merge<S: SplitStats>(
        table: &BinnedTable,
        stats: &S,
        shard: impl Fn(u32) -> usize,
    ) -> Result<(), TestCaseError> {
        let all = (0..table.rows() as u32).collect::<Vec<_>>();
        let whole = Histogram::build(table, stats, &all, true, &Default::default());
        let mut merged = Histogram::empty(table, whole.channels);
        let mut rest = whole.clone();
        for index in (0..4).rev() {
            let rows = all.iter().copied().filter(|&row| shard(row) == index).collect::<Vec<_>>();
            let part = Histogram::build(table, stats, &rows, false, &Default::default());
            merged.merge(&part);
            if index % 2 == 0 { rest.subtract(&part) } else { rest.add_rows(table, stats, &rows, -1) }
        }
        prop_assert_eq!(&merged, &whole);
        prop_assert!(rest.cells.iter().all(|&cell| cell == 0));
        for feature in 0..table.width {
            let count = whole.feature(table, feature).chunks(whole.channels).map(S::count).sum::<i64>();
            prop_assert_eq!(count, all.len() as i64);
        }
        Ok(())
    }

    proptest! {
        #[test]
        fn shard_histograms_add_up_to_the_full_histogram(seed: u64, rows in 1..300usize, width in 1..10usize) {
            let (_, table) = table(rows, width);
            let shard = |row: u32| rng::below(seed, u64::from(row), 4) as usize;
            check_shards_merge(&table, &GradientStats::squared_error(&table.y, |_| 1), shard)?;
            let derivatives = |i: usize| (table.y[i], table.y[i] / 4.0);
            check_shards_merge(&table, &GradientStats::derivatives(rows, (1.0, 0.25), derivatives), shard)?;
            let classes = || table.y.iter().map(|y| ((y * 3.0) as u32, 1));
            check_shards_merge(&table, &PackedClassCounts::new([1.0; 3], classes()), shard)?;
            check_shards_merge(&table, &WideClassCounts::new(vec![1.0; 7], classes()), shard)?;
        }
    }

    #[test]
    fn words_are_flushed_before_they_overflow() {
        // One bin of a feature has nearly all rows, far more than a word can count.
        let value = |(row, column): (usize, usize)| {
            if column == 1 { f64::from(u32::from(row == 7)) } else { row as f64 }
        };
        let x = Array2::from_shape_fn((30_000, 6), value);
        let bins = Bins::of(&x, 255);
        let table = BinnedTable::from_matrix(&bins, &x, vec![1.0; 30_000]);
        let stats =
            GradientStats::derivatives(30_000, (1.0, 1.0), |i| (if i % 3 == 0 { 1.0 } else { -1.0 }, 1.0));
        let rows = (0..30_000).filter(|row| row % 5 > 0).collect::<Vec<_>>();
        let packed = Histogram::build(&table, &stats, &rows, false, &Default::default());
        let mut one_by_one = Histogram::empty(&table, 3);
        one_by_one.add_rows(&table, &stats, &rows, 1);
        assert_eq!(packed, one_by_one);
        let words = rows.iter().map(|&row| stats.words()[row as usize]).collect::<Vec<_>>();
        let mut cells = vec![0; table.bin_count(1) * 3];
        add_column::<GradientStats<3>>(&table, 1, &rows, &words, &mut cells, 3);
        assert_eq!(cells, packed.feature(&table, 1));
    }

    #[test]
    fn the_thread_count_does_not_affect_the_histogram() {
        let (_, table) = table(20_000, 9);
        let stats = GradientStats::squared_error(&table.y, |_| 1);
        let rows = (0..20_000).collect::<Vec<_>>();
        let with = |threads| {
            let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
            pool.install(|| Histogram::build(&table, &stats, &rows, true, &Default::default()))
        };
        assert_eq!(with(1), with(4));
        assert_eq!(with(1), with(7));
    }
}
