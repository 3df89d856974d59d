//! The search for a node's best split across its candidate features.

use std::{cmp::Ordering, ops::Range};

use dml_core::rng;
use rayon::prelude::*;
use serde::{Deserialize, Serialize};

use super::{
    feature_pruning::best_within_bounds,
    grow::{OpenNode, TreeGrower},
    monotone::ConstrainedSearch,
    split::{BinSplit, SplitSearch},
    split_rules::random_cut,
};
use crate::trees::{
    binning::binned::BinnedTable,
    histograms::{
        accumulate::PackedBins,
        histogram::{Histogram, add_column},
        node_sums::NodeSums,
        packed_histogram::unpack_into,
        stats::{SplitStats, WORD_CAPACITY},
    },
};

/// The number of values (rows times features) from which a node's features are searched in parallel.
const PARALLEL_VALUES: usize = 1 << 15;

/// The number of rows times channels from which a node checks for an interrupt before each feature.
const CHECKED_CELLS: usize = 1 << 12;

/// The number of words beyond which a thread frees its buffer after a search instead of reusing it.
pub(crate) const MAX_RETAINED_WORDS: usize = 1 << 16;

/// The split search for one node.
pub(crate) struct SplitFinder<'a, 'g, S: SplitStats> {
    pub(crate) grower: &'a TreeGrower<'g, S>,
    pub(crate) node: &'a OpenNode<S>,
    /// The node's rows.
    pub(crate) rows: &'a [u32],
}

/// The place of a split in the order in which [`SplitFinder::best_split`] prefers the splits of a node.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct SplitRank {
    /// 0 for the features that are always searched, and higher for each that is drawn when those before it have no split.
    draw: u32,
    /// The gain, or the noisy score that replaces it.
    score: f64,
    /// The feature's position in the order of the search.
    position: u32,
}

impl SplitRank {
    /// Orders the preferred split first.
    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        self.draw
            .cmp(&other.draw)
            .then(other.score.total_cmp(&self.score))
            .then(self.position.cmp(&other.position))
    }
}

/// Buffers that are reused from node to node.
pub(crate) struct Scratch {
    column: FeatureHistogram,
    words: Vec<i64>,
    order: Vec<usize>,
}

/// The histogram of one feature.
struct FeatureHistogram {
    /// The unpacked cells. All zero between uses.
    cells: Vec<i64>,
    /// The packed accumulators. All zero between uses.
    words: Box<PackedBins>,
}

impl Scratch {
    pub(crate) fn new<S: SplitStats>(table: &BinnedTable, stats: &S) -> Self {
        Self {
            column: FeatureHistogram::new(stats.zero().as_ref().len()),
            words: Vec::new(),
            order: Vec::with_capacity(table.width),
        }
    }
}

impl FeatureHistogram {
    fn new(channels: usize) -> Self {
        Self { cells: vec![0; 256 * channels], words: Box::new([0; 256]) }
    }
}

impl<S: SplitStats> SplitFinder<'_, '_, S> {
    /// Returns the split with the highest gain, if there is one. Ties go to the feature that was searched
    /// first. If the fit is cancelled, features may be skipped.
    ///
    /// A tree without a leaf limit also accepts a split with zero gain. For the target `a xor b`, neither
    /// feature has any gain alone, but together they determine the class.
    pub(crate) fn best_split(&self, scratch: &mut Scratch) -> Option<BinSplit> {
        let mut large = Vec::new();
        let words = if self.rows.len() > MAX_RETAINED_WORDS { &mut large } else { &mut scratch.words };
        words.clear();
        if self.node.sums.unpacked().is_none() {
            let all = self.grower.stats.words();
            words.extend(self.rows.iter().map(|&row| all[row as usize]));
            if S::is_pure(&self.node.total, words.iter().copied()) {
                return None;
            }
        }
        let grower = self.grower;
        let narrowed = match self.node.sums.unpacked() {
            None => grower.stats.narrow(&self.node.total, words),
            Some(_) => None,
        };
        let (stats, total) = match &narrowed {
            Some((stats, total)) => (stats, total),
            None => (grower.stats, &self.node.total),
        };
        let order = &mut scratch.order;
        self.list_features(order);
        let width = order.len();
        let features = grower.sampling.features.min(width);
        let min_leaf = grower.limits.min_leaf;
        let search = SplitSearch { stats, total, min_leaf, allow_zero_gain: false };
        let mut best = None;
        let mut searched = 0;
        if features == width {
            best = self.best_among(&search, order, words, &mut scratch.column);
            searched = width;
        }
        // Sample features with a partial Fisher-Yates shuffle, seeded by the node's path. If none of them has
        // a split, draw more, one at a time.
        while searched < width && (searched < features || best.is_none()) {
            let end = if searched < features { features } else { searched + 1 };
            self.shuffle(order, searched..end);
            best = better(best, self.best_among(&search, &order[searched..end], words, &mut scratch.column));
            searched = end;
        }
        // A node without an unpacked histogram already passed the purity check above.
        let is_impure = || self.node.sums.unpacked().is_none() || !self.is_pure();
        if best.is_none() && grower.limits.max_leaves == 0 && is_impure() {
            best = self.best_among(
                &SplitSearch { allow_zero_gain: true, ..search },
                order,
                words,
                &mut scratch.column,
            );
        }
        best
    }

    /// Returns the best split on the features in `owned`, which are the only ones in the node's histogram. Over all ranges
    /// of features, the split with the first rank is that of [`Self::best_split`] in a tree with a leaf limit.
    pub(crate) fn best_split_within(
        &self,
        owned: &Range<usize>,
        scratch: &mut Scratch,
    ) -> Option<(SplitRank, BinSplit)> {
        let TreeGrower { stats, limits, sampling, .. } = *self.grower;
        let Scratch { column, order, .. } = scratch;
        self.list_features(order);
        let width = order.len();
        let always_searched = sampling.features.min(width);
        if always_searched < width {
            self.shuffle(order, 0..width);
        }

        let search =
            SplitSearch { stats, total: &self.node.total, min_leaf: limits.min_leaf, allow_zero_gain: false };
        let (first, later) = order.split_at(always_searched);
        let (draw, split) =
            std::iter::once(first).chain(later.chunks(1)).enumerate().find_map(|(draw, drawn)| {
                let features =
                    Vec::from_iter(drawn.iter().copied().filter(|feature| owned.contains(feature)));
                Some((draw, self.best_among(&search, &features, &[], column)?))
            })?;

        let mut score = split.gain;
        if stats.rules().noise > 0.0 {
            // The noise has chosen the feature by its best cut, and then another cut.
            let best_cut = self.split_from_histogram(&search, self.node.sums.unpacked()?, split.feature)?;
            score = self.noisy_feature_score(best_cut.gain, split.feature);
        }
        let position = order.iter().position(|&feature| feature == split.feature)?;
        Some((SplitRank { draw: draw as u32, score, position: position as u32 }, split))
    }

    /// Writes the features that the tree may use.
    fn list_features(&self, order: &mut Vec<usize>) {
        order.clear();
        match &self.grower.stats.rules().features {
            Some(features) => order.extend(features),
            None => order.extend(0..self.grower.table.width),
        }
    }

    /// Draws the features at `positions` from those that have not been drawn.
    fn shuffle(&self, order: &mut [usize], positions: Range<usize>) {
        for i in positions {
            let other = i + rng::below(self.node.path, i as u64, (order.len() - i) as u64) as usize;
            order.swap(i, other);
        }
    }

    /// Returns true if all rows of the node have the same target.
    fn is_pure(&self) -> bool {
        let words = self.grower.stats.words();
        S::is_pure(&self.node.total, self.rows.iter().map(|&row| words[row as usize]))
    }

    /// Returns true if the node is large and the fit is cancelled.
    fn is_cancelled(&self, search: &SplitSearch<S>) -> bool {
        self.rows.len() * search.total.as_ref().len() >= CHECKED_CELLS && self.grower.interrupt.is_cancelled()
    }

    /// Returns the best split on any of `features`.
    fn best_among(
        &self,
        search: &SplitSearch<S>,
        features: &[usize],
        words: &[i64],
        column: &mut FeatureHistogram,
    ) -> Option<BinSplit> {
        let bounds = self.gain_bounds(search, features, words);
        let evaluate = |feature: usize| match &self.node.sums {
            NodeSums::None => self.split_from_rows(search, feature, words, column),
            NodeSums::Packed(_) | NodeSums::Unpacked(_) if self.is_cancelled(search) => None,
            NodeSums::Packed(packed) => {
                self.split_from_packed(search, feature, packed.feature(self.grower.table, feature), column)
            }
            NodeSums::Unpacked(histogram) => self.split_from_histogram(search, histogram, feature),
        };
        // A node with an unpacked histogram has no words.
        let values = words.len() * features.len();
        if search.stats.rules().noise > 0.0 {
            self.noisy_split(search, features, words, bounds, evaluate)
        } else if let Some(bounds) = bounds {
            best_within_bounds(features, &bounds, evaluate)
        } else if self.grower.parallel && values >= PARALLEL_VALUES && features.len() > 1 {
            let make = || FeatureHistogram::new(search.total.as_ref().len());
            let evaluate = |column: &mut FeatureHistogram, &feature: &usize| {
                self.split_from_rows(search, feature, words, column)
            };
            let found = features.par_iter().map_init(make, evaluate).collect::<Vec<_>>();
            found.into_iter().fold(None, better)
        } else {
            features.iter().copied().map(evaluate).fold(None, better)
        }
    }

    fn split_from_histogram(
        &self,
        search: &SplitSearch<S>,
        histogram: &Histogram,
        feature: usize,
    ) -> Option<BinSplit> {
        let cells = histogram.feature(self.grower.table, feature);
        self.search(search, feature, cells, occupied_bins::<S>(cells, search.total.as_ref().len()))
    }

    /// Returns the best split on a feature that has one of `sums` per bin.
    fn split_from_packed(
        &self,
        search: &SplitSearch<S>,
        feature: usize,
        sums: &[i64],
        column: &mut FeatureHistogram,
    ) -> Option<BinSplit> {
        let cells = &mut column.cells[..sums.len() * search.total.as_ref().len()];
        unpack_into::<S, 1>(search.stats, sums, cells);
        let mut occupied = [0u64; 4];
        for (bits, sums) in occupied.iter_mut().zip(sums.chunks(64)) {
            *bits = sums.iter().rfold(0, |bits, &sum| bits << 1 | u64::from(sum != 0));
        }
        let split = self.search(search, feature, cells, set_bits(occupied));
        cells.fill(0);
        split
    }

    /// Returns the best split on one feature, building its histogram from the node's rows.
    fn split_from_rows(
        &self,
        search: &SplitSearch<S>,
        feature: usize,
        words: &[i64],
        column: &mut FeatureHistogram,
    ) -> Option<BinSplit> {
        if self.is_cancelled(search) {
            return None;
        }
        let table = self.grower.table;
        let channels = search.total.as_ref().len();
        let FeatureHistogram { cells, words: packed } = column;
        if words.len() > WORD_CAPACITY as usize {
            let cells = &mut cells[..table.bin_count(feature) * channels];
            add_column::<S>(table, feature, self.rows, words, cells, channels);
            let split = self.search(search, feature, cells, occupied_bins::<S>(cells, channels));
            cells.fill(0);
            return split;
        }
        // Track the occupied bins, so that the cost depends on the number of rows and not on the number of
        // bins.
        let mut occupied = [0u64; 4];
        table.for_each_bin(feature, self.rows, words, |bin, word| {
            occupied[usize::from(bin >> 6)] |= 1 << (bin & 63);
            if S::PACKED {
                packed[usize::from(bin)] += word;
            } else {
                S::add(word, 1, &mut cells[usize::from(bin) * channels..][..channels]);
            }
        });
        for bin in set_bits(occupied).filter(|_| S::PACKED) {
            S::add(std::mem::take(&mut packed[bin]), 1, &mut cells[bin * channels..][..channels]);
        }
        let split = self.search(search, feature, cells, set_bits(occupied));
        set_bits(occupied).for_each(|bin| cells[bin * channels..][..channels].fill(0));
        split
    }

    /// Returns the best split on a feature's histogram or, with random splits, the split at a random threshold.
    fn search(
        &self,
        search: &SplitSearch<S>,
        feature: usize,
        cells: &[i64],
        occupied: impl Iterator<Item = usize> + Clone,
    ) -> Option<BinSplit> {
        let bins = self.grower.bins;
        let missing = bins.missing_bin(feature);
        let SplitSearch { stats, total, min_leaf, .. } = *search;
        let mut only_cut = None;
        if stats.rules().random_splits {
            let seed = rng::draw(rng::draw(self.node.path, u64::MAX), feature as u64);
            only_cut =
                Some(random_cut::<S>(total.as_ref(), cells, occupied.clone(), missing, min_leaf, seed)?);
        }
        if let Some(constraints) = stats.constraints() {
            let search = ConstrainedSearch { constraints, stats, total, range: self.node.range, min_leaf };
            return search.best_split(feature, cells, occupied, missing, only_cut);
        }
        if let Some(cut) = only_cut {
            return search.split_at(feature, cells, occupied, missing, cut);
        }
        if !self.grower.sampling.random_cuts {
            return search.best_split(feature, cells, occupied, missing);
        }
        let mut values = occupied.clone().filter(|&bin| bin < missing);
        let lowest = values.next()?;
        let highest = values.last().unwrap_or(lowest);
        let fraction = rng::uniform(rng::draw(self.node.path, u64::MAX), feature as u64);
        let cut = if lowest == highest {
            lowest
        } else {
            let from = bins.threshold(feature, lowest);
            let to = bins.threshold(feature, highest - 1);
            let threshold = from * (1.0 - fraction) + to * fraction;
            usize::from(bins.bin(feature, threshold)).clamp(lowest, highest - 1)
        };
        search.split_at(feature, cells, occupied, missing, cut)
    }
}

/// Returns the split with the higher gain, or the first on a tie.
pub(super) fn better(best: Option<BinSplit>, next: Option<BinSplit>) -> Option<BinSplit> {
    match (best, next) {
        (Some(best), Some(next)) if next.gain > best.gain => Some(next),
        (None, next) => next,
        (best, _) => best,
    }
}

/// Returns the non-empty bins in ascending order.
pub(crate) fn occupied_bins<S: SplitStats>(
    cells: &[i64],
    channels: usize,
) -> impl Iterator<Item = usize> + Clone {
    let cells = cells.chunks_exact(channels).enumerate();
    cells.filter(|(_, cell)| S::count(cell) != 0).map(|(bin, _)| bin)
}

/// Returns the indices of the set bits in ascending order.
fn set_bits(words: [u64; 4]) -> impl Iterator<Item = usize> + Clone {
    words.into_iter().enumerate().flat_map(|(i, mut word)| {
        std::iter::from_fn(move || {
            let bit = word.trailing_zeros() as usize;
            word &= word.wrapping_sub(1);
            (bit < 64).then_some(i * 64 + bit)
        })
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::trees::{
        growth::{
            grow::{SplitSampling, TreeLimits},
            monotone::StepRange,
        },
        histograms::{
            histogram::tests::table,
            stats::{GradientStats, WideClassCounts},
        },
        interrupt::Interrupt,
    };

    fn check_same_splits<S: SplitStats>(rows: u32, stats: impl Fn(&BinnedTable) -> S) {
        let (bins, table) = table(rows as usize, 4);
        let stats = &stats(&table);
        let limits = TreeLimits { max_leaves: 0, max_depth: 0, min_leaf: 7, min_split: 2, max_bytes: 0 };
        let sampling = SplitSampling { features: 4, random_cuts: false, seed: 0 };
        let grower = TreeGrower {
            bins: &bins,
            table: &table,
            stats,
            limits,
            sampling,
            parallel: false,
            interrupt: &Interrupt::default(),
        };
        let rows = (0..rows).collect::<Vec<_>>();
        let mut total = stats.zero();
        rows.iter().for_each(|&row| S::add(stats.words()[row as usize], 1, total.as_mut()));
        let node =
            OpenNode { path: 0, depth: 0, range: StepRange::ANY, total: total.clone(), sums: NodeSums::None };
        let finder = SplitFinder { grower: &grower, node: &node, rows: &rows };
        let search = SplitSearch { stats, total: &total, min_leaf: 7, allow_zero_gain: false };
        let histogram = Histogram::build(&table, stats, &rows, false, &Default::default());
        let mut column = FeatureHistogram::new(total.as_ref().len());
        for feature in 0..4 {
            let from_histogram = finder.split_from_histogram(&search, &histogram, feature);
            assert_eq!(from_histogram, finder.split_from_rows(&search, feature, stats.words(), &mut column));
            assert!(from_histogram.is_some());
        }
        assert!(column.cells.iter().chain(column.words.iter()).all(|&cell| cell == 0));
    }

    #[test]
    fn histograms_and_rows_find_the_same_splits() {
        for rows in [800, 5000] {
            check_same_splits(rows, |table| GradientStats::squared_error(&table.y, |_| 1));
            check_same_splits(rows, |table| {
                WideClassCounts::new(vec![1.0; 5], table.y.iter().map(|y| ((y * 5.0) as u32, 2)))
            });
        }
    }

    #[test]
    fn searching_only_the_present_classes_finds_the_same_split() {
        let (bins, table) = table(400, 4);
        let weights = (0..90).map(|class| 1.0 / f64::from(class + 3)).collect();
        let stats = &WideClassCounts::new(weights, table.y.iter().map(|y| ((y * 30.0) as u32 * 3, 2)));
        let limits = TreeLimits { max_leaves: 0, max_depth: 0, min_leaf: 1, min_split: 2, max_bytes: 0 };
        let sampling = SplitSampling { features: 4, random_cuts: false, seed: 0 };
        let interrupt = &Interrupt::default();
        let grower =
            TreeGrower { bins: &bins, table: &table, stats, limits, sampling, parallel: false, interrupt };
        let rows = (0..400).collect::<Vec<_>>();
        let histogram = Histogram::build(&table, stats, &rows, false, interrupt);
        let total = histogram.total(&table, stats);
        assert_eq!(stats.narrow(&total, &mut []).unwrap().1.len(), 30);
        let [narrowed, full] = [NodeSums::None, NodeSums::Unpacked(histogram)].map(|sums| {
            let node = OpenNode { path: 0, depth: 0, range: StepRange::ANY, total: total.clone(), sums };
            grower.find_split(&node, &rows, &mut Scratch::new(&table, stats)).unwrap()
        });
        assert_eq!(narrowed, full);
    }

    proptest! {
        #[test]
        fn set_bits_lists_every_set_bit(mut bins in prop::collection::btree_set(0..256usize, 0..60)) {
            let mut words = [0u64; 4];
            bins.iter().for_each(|bin| words[bin / 64] |= 1 << (bin % 64));
            set_bits(words).for_each(|bin| assert!(bins.remove(&bin)));
            prop_assert!(bins.is_empty());
        }
    }
}
