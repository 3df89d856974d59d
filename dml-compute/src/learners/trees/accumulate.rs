//! The inner loop of histogram building, which adds packed words (see [`SplitStats`]) to one sum per bin.
//!
//! The work is blocked for the caches. A *panel* is a range of features whose sums fit in the L2 cache. A *tile*
//! is a contiguous copy of some rows' bins for a part of the panel. It is added a few features at a time, so
//! that their sums stay in the L1 cache.

use std::ops::Range;

use super::{
    binned::{BinnedTable, FEATURE_GROUP, OCCUPANCY_BLOCK_ROWS},
    stats::{SplitStats, WORD_CAPACITY},
};

/// The number of features per tile.
const TILE_FEATURES: usize = 32;
/// The maximum number of rows per tile.
const TILE_ROWS: usize = OCCUPANCY_BLOCK_ROWS;
/// The number of tiles that cover the features of a panel.
const PANEL_TILES: usize = 4;
/// The number of features per panel.
pub(super) const PANEL_FEATURES: usize = PANEL_TILES * TILE_FEATURES;

/// One packed word per bin.
pub(super) type PackedBins = [i64; 256];

/// One row's bins in a tile.
type TileRow = [u8; TILE_FEATURES];

/// Returns the features of each panel.
pub(super) fn panels(width: usize) -> impl Iterator<Item = Range<usize>> {
    (0..width).step_by(PANEL_FEATURES).map(move |first| first..width.min(first + PANEL_FEATURES))
}

/// Reusable buffers for summing words by bin.
#[derive(Default)]
pub(super) struct Accumulator {
    /// The features of the current panel that the tree may use.
    features: Vec<usize>,
    /// The sums of each of `features`. All zero between uses.
    sums: Vec<PackedBins>,
    /// The tiles of the current rows, one after another.
    tiles: Vec<TileRow>,
    /// The words of the current rows.
    words: Vec<i64>,
}

impl Accumulator {
    /// Returns the maximum size of the buffers for a table with this many rows and features.
    pub(super) fn max_bytes(rows: usize, width: usize) -> usize {
        let features = width.min(PANEL_FEATURES);
        let row_bytes = features.next_multiple_of(TILE_FEATURES) + 2 * size_of::<i64>();
        features * (size_of::<PackedBins>() + 2 * size_of::<usize>()) + rows.min(TILE_ROWS) * row_bytes
    }

    /// Sums the words of `rows`, which must be in ascending order, by bin. It does so for each feature that is
    /// in `panel`, one of the [`panels`], and that the tree may use.
    ///
    /// `flush` receives a feature and its sums, one per bin. It is called for every feature at the end, and
    /// earlier whenever a sum could overflow, which takes more than [`WORD_CAPACITY`] rows.
    pub(super) fn sum_panel<S: SplitStats>(
        &mut self,
        table: &BinnedTable,
        stats: &S,
        panel: Range<usize>,
        rows: &[u32],
        flush: &mut dyn FnMut(usize, &[i64]),
    ) {
        self.features.clear();
        match &stats.rules().features {
            Some(sampled) => {
                let position = |limit: usize| sampled.partition_point(|&feature| feature < limit);
                self.features.extend(&sampled[position(panel.start)..position(panel.end)]);
            }
            None => self.features.extend(panel.clone()),
        }
        if !self.features.is_empty() {
            self.sum_features(table, stats.words(), panel, rows, flush);
        }
    }

    /// The part of [`Self::sum_panel`] that does not depend on the type of the statistics.
    fn sum_features(
        &mut self,
        table: &BinnedTable,
        all_words: &[i64],
        panel: Range<usize>,
        rows: &[u32],
        flush: &mut dyn FnMut(usize, &[i64]),
    ) {
        let Self { features, sums, tiles, words } = self;
        let sums = first_n(sums, features.len(), [0; 256]);
        let tile_count = panel.len().div_ceil(TILE_FEATURES);
        let tile_rows = rows.len().min(TILE_ROWS);
        let tiles = first_n(tiles, tile_count * tile_rows, [0; TILE_FEATURES]);
        let mut flush_and_reset = |feature: usize, sums: &mut PackedBins| {
            let sums = &mut sums[..table.bin_count(feature)];
            flush(feature, sums);
            sums.fill(0);
        };

        let can_overflow = rows.len() > WORD_CAPACITY as usize;
        // An upper bound on the number of rows in each feature's fullest sum.
        let mut pending = [0; PANEL_FEATURES];
        for rows in rows.chunks(TILE_ROWS) {
            if can_overflow {
                for ((&feature, sums), pending) in features.iter().zip(&mut *sums).zip(&mut pending) {
                    let occupancy = table.max_bin_occupancy(feature, rows[0], rows[rows.len() - 1]);
                    let added = occupancy.min(rows.len() as u32);
                    if *pending + added > WORD_CAPACITY {
                        flush_and_reset(feature, sums);
                        *pending = 0;
                    }
                    *pending += added;
                }
            }
            words.clear();
            words.extend(rows.iter().map(|&row| all_words[row as usize]));
            match tile_count {
                1 => gather::<1>(table, panel.start, rows, tiles),
                2 => gather::<2>(table, panel.start, rows, tiles),
                3 => gather::<3>(table, panel.start, rows, tiles),
                _ => gather::<PANEL_TILES>(table, panel.start, rows, tiles),
            }
            let mut first = 0;
            for features in features.chunk_by(|a, b| a / TILE_FEATURES == b / TILE_FEATURES) {
                let tile = &tiles[(features[0] - panel.start) / TILE_FEATURES * tile_rows..];
                add_tile(tile, words, features, &mut sums[first..]);
                first += features.len();
            }
        }
        features.iter().zip(sums).for_each(|(&feature, sums)| flush_and_reset(feature, sums));
    }
}

/// Returns the first `n` elements of a buffer, after filling it up with `zero` if it is shorter.
fn first_n<T: Clone>(buffer: &mut Vec<T>, n: usize, zero: T) -> &mut [T] {
    if buffer.len() < n {
        buffer.reserve_exact(n - buffer.len());
        buffer.resize(n, zero);
    }
    &mut buffer[..n]
}

/// Copies each row's bins from `first_feature` on into `tiles`, which are `TILES` tiles of equal size. The CPU
/// overlaps many cache misses in this short loop, but would overlap few in a loop that also accumulates.
fn gather<const TILES: usize>(
    table: &BinnedTable,
    first_feature: usize,
    rows: &[u32],
    tiles: &mut [TileRow],
) {
    let row_bytes = table.groups_per_row() * FEATURE_GROUP;
    let bins = &table.groups.as_flattened()[first_feature..];
    let tile_rows = tiles.len() / TILES;
    for (index, &row) in rows.iter().enumerate() {
        for tile in 0..TILES {
            // A copy of fixed length is fastest. What it takes from the following rows is never read.
            let rest = &bins[row as usize * row_bytes + tile * TILE_FEATURES..];
            let slot = &mut tiles[tile * tile_rows + index];
            match rest.first_chunk() {
                Some(bins) => *slot = *bins,
                None => copy_table_end(rest, slot),
            }
        }
    }
}

/// Copies the last bins of the table. If this were inlined, the compiler would give every copy in [`gather`] a
/// variable length.
#[cold]
#[inline(never)]
fn copy_table_end(bins: &[u8], slot: &mut TileRow) {
    slot[..bins.len()].copy_from_slice(bins);
}

/// Adds each row's word to the sums of `features`, all of which are in `tile`.
fn add_tile(tile: &[TileRow], words: &[i64], features: &[usize], sums: &mut [PackedBins]) {
    for (features, sums) in features.chunks(FEATURE_GROUP).zip(sums.chunks_mut(FEATURE_GROUP)) {
        match *features {
            [a] => add_group(tile, words, [a], sums),
            [a, b] => add_group(tile, words, [a, b], sums),
            [a, b, c] => add_group(tile, words, [a, b, c], sums),
            [a, b, c, d] => add_group(tile, words, [a, b, c, d], sums),
            _ => unreachable!("a feature group has one to four features"),
        }
    }
}

/// Adds each row's word to the first `N` of `sums`. Interleaving features hides the latency of consecutive
/// additions to the same bin.
#[inline(never)]
fn add_group<const N: usize>(tile: &[TileRow], words: &[i64], features: [usize; N], sums: &mut [PackedBins]) {
    let sums = &mut sums[..N];
    let columns = features.map(|feature| feature % TILE_FEATURES);
    for (row, &word) in tile.iter().zip(words) {
        for (sums, column) in sums.iter_mut().zip(columns) {
            sums[usize::from(row[column])] += word;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::learners::trees::{
        histogram::{Histogram, tests::table},
        interrupt::Interrupt,
        split_rules::{NO_RULES, SplitRules},
        stats::GradientStats,
    };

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
