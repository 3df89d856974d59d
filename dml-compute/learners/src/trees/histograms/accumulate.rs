//! The inner loop of histogram building, which adds packed words (see [`SplitStats`]) to one sum per bin.
//!
//! The work is blocked for the caches. A *panel* is a range of features whose sums fit in the L2 cache. A *tile*
//! is a contiguous copy of some rows' bins for a part of the panel. It is added a few features at a time, so
//! that their sums stay in the L1 cache. Meanwhile, the rows of the next tile are prefetched.

use std::{cell::Cell, ops::Range};

use multiversion::multiversion;

use super::stats::{SplitStats, WORD_CAPACITY, word_pair};
use crate::trees::{
    binning::binned::{BinnedTable, FEATURE_GROUP},
    intrinsics::prefetch,
};

/// The number of features per tile.
const TILE_FEATURES: usize = 32;
/// The maximum number of rows per tile. Two tiles cannot overflow a sum.
const TILE_ROWS: usize = WORD_CAPACITY as usize / 2;
/// The number of features per panel.
pub(crate) const PANEL_FEATURES: usize = 4 * TILE_FEATURES;
/// The number of rows that are added to a feature group between two prefetches.
const PREFETCH_INTERVAL: usize = 7;

/// One packed word per bin.
pub(crate) type PackedBins = [i64; 256];

/// One sum of `L` words per bin. `L` is 2 for [paired](SplitStats::PAIRED) statistics, and 1 otherwise.
type BinSums<const L: usize> = [[i64; L]; 256];

/// One row's bins in a tile.
type TileRow = [u8; TILE_FEATURES];

/// Returns the features of each panel.
pub(crate) fn panels(width: usize) -> impl Iterator<Item = Range<usize>> {
    (0..width).step_by(PANEL_FEATURES).map(move |first| first..width.min(first + PANEL_FEATURES))
}

/// Sums the words of `rows`, which must be in ascending order, by bin. It does so for each feature that is
/// in `panel`, one of the [`panels`], and that the tree may use.
///
/// `flush` receives a feature and its sums, one word or pair per bin. It is called for every feature at the
/// end, and earlier whenever a sum could overflow, which takes more than [`WORD_CAPACITY`] rows.
pub(crate) fn sum_panel<S: SplitStats>(
    table: &BinnedTable,
    stats: &S,
    panel: Range<usize>,
    rows: &[u32],
    flush: &mut dyn FnMut(usize, &[i64]),
) {
    // Zeroing new buffers takes as long as summing a small node. After a panic, unfinished sums are dropped.
    thread_local!(static LOCAL: Cell<Accumulator> = Cell::default());
    let mut accumulator = LOCAL.take();
    accumulator.features.clear();
    match &stats.rules().features {
        Some(sampled) => {
            let position = |limit: usize| sampled.partition_point(|&feature| feature < limit);
            accumulator.features.extend(&sampled[position(panel.start)..position(panel.end)]);
        }
        None => accumulator.features.extend(panel.clone()),
    }
    match S::PAIRED {
        true => accumulator.sum_features::<2>(table, stats.words(), panel, rows, flush),
        false => accumulator.sum_features::<1>(table, stats.words(), panel, rows, flush),
    }
    LOCAL.set(accumulator);
}

/// A thread's buffers for summing words by bin.
#[derive(Default)]
pub(crate) struct Accumulator {
    /// The features of the current panel that the tree may use.
    features: Vec<usize>,
    /// The [`BinSums`] of each of `features`. All zero between uses.
    sums: Vec<i64>,
    /// The current tile.
    tile: Vec<TileRow>,
    /// The words of the current rows.
    words: Vec<i64>,
}

impl Accumulator {
    /// Returns the maximum size of the buffers for a table with this many rows and features.
    pub(crate) fn max_bytes(rows: usize, width: usize) -> usize {
        let features = width.min(PANEL_FEATURES);
        let row_bytes = size_of::<TileRow>() + 2 * size_of::<i64>();
        features * (size_of::<BinSums<2>>() + 2 * size_of::<usize>()) + rows.min(TILE_ROWS) * row_bytes
    }

    /// The part of [`sum_panel`] that does not depend on the type of the statistics.
    fn sum_features<const L: usize>(
        &mut self,
        table: &BinnedTable,
        all_words: &[i64],
        panel: Range<usize>,
        rows: &[u32],
        flush: &mut dyn FnMut(usize, &[i64]),
    ) {
        let Self { features, sums, tile, words } = self;
        if features.is_empty() {
            return;
        }
        let sums = first_n(sums, features.len() * 256 * L, 0).as_chunks_mut::<L>().0.as_chunks_mut::<256>().0;
        let tile = first_n(tile, rows.len().min(TILE_ROWS), [0; TILE_FEATURES]);
        let words = first_n(words, tile.len() * L, 0).as_chunks_mut::<L>().0;
        let source = |rows, feature| TileSource::new(table, all_words, rows, feature);
        let mut flush_and_reset = |feature: usize, sums: &mut BinSums<L>| {
            let sums = sums[..table.bin_count(feature)].as_flattened_mut();
            flush(feature, sums);
            sums.fill(0);
        };

        // For each feature, the number of rows that can be added before its sums must be flushed.
        let mut headroom = [0; PANEL_FEATURES];
        for (headroom, &feature) in headroom.iter_mut().zip(&*features) {
            *headroom = rows_without_overflow(table, feature, rows);
        }
        let next_panel = if panel.end < table.width { source(rows, panel.end) } else { source(&[], 0) };
        for start in (0..rows.len()).step_by(TILE_ROWS) {
            let remaining = &rows[start..];
            let (rows, later) = remaining.split_at(remaining.len().min(TILE_ROWS));
            for ((&feature, sums), headroom) in features.iter().zip(&mut *sums).zip(&mut headroom) {
                if *headroom < rows.len() {
                    flush_and_reset(feature, sums);
                    *headroom = rows_without_overflow(table, feature, remaining);
                }
                *headroom -= rows.len();
            }
            let next_rows = if later.is_empty() { next_panel } else { source(later, features[0]) };
            let mut first = 0;
            for in_tile in features.chunk_by(|a, b| a / TILE_FEATURES == b / TILE_FEATURES) {
                let end = first + in_tile.len();
                let next = features.get(end).map_or(next_rows, |&feature| source(rows, feature));
                source(rows, in_tile[0]).gather(tile, words);
                add_tile(&tile[..rows.len()], words, in_tile, &mut sums[first..end], next);
                first = end;
            }
        }
        features.iter().zip(sums).for_each(|(&feature, sums)| flush_and_reset(feature, sums));
    }
}

/// Returns a number of leading `rows` of which at most [`WORD_CAPACITY`] share a bin of `feature`.
fn rows_without_overflow(table: &BinnedTable, feature: usize, rows: &[u32]) -> usize {
    let mut count = rows.len().min(WORD_CAPACITY as usize);
    while count < rows.len() {
        let more = rows.len().min(count + count / 2);
        if table.max_bin_occupancy(feature, rows[0], rows[more - 1]) > WORD_CAPACITY {
            break;
        }
        count = more;
    }
    count
}

/// Returns the first `n` elements of a buffer, after filling it up with `zero` if it is shorter.
fn first_n<T: Clone>(buffer: &mut Vec<T>, n: usize, zero: T) -> &mut [T] {
    if buffer.len() < n {
        buffer.reserve_exact(n - buffer.len());
        buffer.resize(n, zero);
    }
    &mut buffer[..n]
}

/// The part of the table that a tile is copied from.
#[derive(Clone, Copy)]
struct TileSource<'a> {
    /// The bins in row-major order, from the tile's first feature on.
    bins: &'a [u8],
    row_bytes: usize,
    /// The words of all rows of the table.
    words: &'a [i64],
    rows: &'a [u32],
}

impl<'a> TileSource<'a> {
    /// Returns the source of the tile of `rows` that contains `feature`.
    fn new(table: &'a BinnedTable, words: &'a [i64], rows: &'a [u32], feature: usize) -> Self {
        let first_feature = feature - feature % TILE_FEATURES;
        let bins = table.groups.as_flattened().get(first_feature..).unwrap_or_default();
        Self { bins, row_bytes: table.groups_per_row() * FEATURE_GROUP, words, rows }
    }

    /// Copies the rows' bins and words.
    #[inline(never)]
    fn gather<const L: usize>(self, tile: &mut [TileRow], words: &mut [[i64; L]]) {
        for ((&row, slot), word) in self.rows.iter().zip(tile).zip(words) {
            let packed = self.words[row as usize];
            if L == 2 {
                word.copy_from_slice(&word_pair(packed))
            } else {
                *word = [packed; L]
            }
            // A copy of fixed length is fastest. The bytes that it takes from the following rows are never read.
            let rest = &self.bins[row as usize * self.row_bytes..];
            match rest.first_chunk() {
                Some(bins) => *slot = *bins,
                None => copy_table_end(rest, slot),
            }
        }
    }
}

/// Copies the last bins of the table. If this were inlined, the compiler would give every copy in
/// [`TileSource::gather`] a variable length.
#[cold]
#[inline(never)]
fn copy_table_end(bins: &[u8], slot: &mut TileRow) {
    slot[..bins.len()].copy_from_slice(bins);
}

/// Adds each row's word to the sums of `features`, all of which are in `tile`, and prefetches the `next` tile.
fn add_tile<const L: usize>(
    tile: &[TileRow],
    words: &[[i64; L]],
    features: &[usize],
    sums: &mut [BinSums<L>],
    mut next: TileSource,
) {
    for (features, sums) in features.chunks(FEATURE_GROUP).zip(sums.chunks_mut(FEATURE_GROUP)) {
        match *features {
            [a] => add_group(tile, words, [a], sums, next),
            [a, b] => add_group(tile, words, [a, b], sums, next),
            [a, b, c] => add_group(tile, words, [a, b, c], sums, next),
            [a, b, c, d] => add_group(tile, words, [a, b, c, d], sums, next),
            _ => unreachable!("a feature group has one to four features"),
        }
        next.rows = next.rows.get(tile.len() / PREFETCH_INTERVAL..).unwrap_or_default();
    }
}

/// Adds each row's word to the first `N` of `sums`. Interleaving features hides the latency of consecutive
/// additions to the same bin. The prefetches are spread out, because a burst would stall until memory responds.
#[multiversion(targets("x86_64+avx2"))]
fn add_group<const N: usize, const L: usize>(
    tile: &[TileRow],
    words: &[[i64; L]],
    features: [usize; N],
    sums: &mut [BinSums<L>],
    next: TileSource,
) {
    let sums = &mut sums[..N];
    let columns = features.map(|feature| feature % TILE_FEATURES);
    let (batches, last_rows) = tile.as_chunks::<PREFETCH_INTERVAL>();
    let (batch_words, last_words) = words[..tile.len()].as_chunks::<PREFETCH_INTERVAL>();
    for (index, (rows, words)) in batches.iter().zip(batch_words).enumerate() {
        if let Some(&row) = next.rows.get(index) {
            // The bins may span two cache lines.
            let start = row as usize * next.row_bytes;
            prefetch!(next.bins, start);
            prefetch!(next.bins, start + TILE_FEATURES - 1);
            prefetch!(next.words, row as usize);
        }
        add_rows(rows, words, columns, sums);
    }
    add_rows(last_rows, last_words, columns, sums);
}

#[inline(always)]
fn add_rows<const N: usize, const L: usize>(
    rows: &[TileRow],
    words: &[[i64; L]],
    columns: [usize; N],
    sums: &mut [BinSums<L>],
) {
    for (row, &word) in rows.iter().zip(words) {
        for feature in 0..N {
            let sum = &mut sums[feature][usize::from(row[columns[feature]])];
            for lane in 0..L {
                sum[lane] += word[lane];
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trees::{
        Bins,
        growth::split_rules::{NO_RULES, SplitRules},
        histograms::{
            histogram::{Histogram, tests::table},
            stats::{GradientStats, Quantizer},
        },
        interrupt::Interrupt,
    };

    #[test]
    fn pairs_hold_the_largest_derivatives() {
        // The first feature is constant, so its sums fill up.
        let x = ndarray::Array2::from_shape_fn((7000, 5), |(row, column)| (row * column % 300) as f64);
        let table = BinnedTable::from_matrix(&Bins::of(&x, 255), &x, vec![0.0; 7000]);
        let quantizer = Quantizer::<3, true>::new(1.0, 1.0);
        let word = |row| quantizer.word(if row < 4000 { -9.0 } else { 0.3 }, f64::from(row) / 1000.0);
        let stats = quantizer.stats((0..7000).map(word).collect());
        let rows = Vec::from_iter(3..7000);
        let mut expected = Histogram::empty(&table, 3);
        expected.add_rows(&table, &stats, &rows, 1);
        let mut built = Histogram::build(&table, &stats, &rows, false, &Interrupt::default());
        assert!(built == expected);
        built.subtract_rows(&table, &stats, &rows, false);
        assert!(built == Histogram::empty(&table, 3));
    }

    #[test]
    fn tiles_give_the_same_histogram_as_single_rows() {
        let pool = rayon::ThreadPoolBuilder::new().num_threads(2).build().unwrap();
        // Partial groups, tiles and panels, and every number of tiles per panel.
        for width in [1, 6, 32, 35, 70, PANEL_FEATURES, 2 * PANEL_FEATURES + 1] {
            let (_, table) = table(3000, width);
            let rows: Vec<u32> = (0..3000).filter(|row| row % 7 > 0).collect();
            let every_third = (0..width).step_by(3).collect();
            for features in [None, Some(every_third), Some(vec![width - 1])] {
                let rules = SplitRules { features, ..NO_RULES.clone() };
                let stats = GradientStats::squared_error(&table.y, |_| 1).with_rules(rules);
                let empty = Histogram::empty(&table, 2);
                let mut expected = empty.clone();
                expected.add_rows(&table, &stats, &rows, 1);
                let mut built =
                    pool.install(|| Histogram::build(&table, &stats, &rows, true, &Interrupt::default()));
                assert!(built == expected, "{width} features");
                built.subtract_rows(&table, &stats, &rows, false);
                assert!(built == empty, "{width} features");
            }
        }
    }
}
