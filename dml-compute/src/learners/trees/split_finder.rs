//! The best split of one node, among the features that it looks at.

use dml_core::rng;
use rayon::prelude::*;

use super::{
    binned::BinnedTable,
    grow::{OpenNode, TreeGrower},
    histogram::{Histogram, PackedBins, add_column},
    split::{BinSplit, SplitSearch},
    stats::{SplitStats, WORD_CAPACITY},
};

/// From how many values of a node's rows on threads share its features.
const PARALLEL_VALUES: usize = 1 << 15;

/// A node that is asked for its best split.
pub(super) struct SplitFinder<'a, 'g, S: SplitStats> {
    pub(super) grower: &'a TreeGrower<'g, S>,
    pub(super) node: &'a OpenNode<S>,
    /// The node's rows.
    pub(super) rows: &'a [u32],
}

/// Memory that nodes use one after the other.
pub(super) struct Scratch {
    column: FeatureHistogram,
    words: Vec<i64>,
    order: Vec<usize>,
}

/// The sums of one feature.
struct FeatureHistogram {
    /// All zero between uses.
    cells: Vec<i64>,
    /// All zero between uses.
    words: Box<PackedBins>,
}

impl Scratch {
    pub(super) fn new<S: SplitStats>(table: &BinnedTable, sums: &S) -> Self {
        Self {
            column: FeatureHistogram::new(sums.zero().as_ref().len()),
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
    /// The split that gains most, if any does; the first of equals, in the order in which features are looked at.
    ///
    /// A tree that may have as many leaves as it takes is parted also where that alone gains nothing: of the classes of
    /// `a xor b` both columns tell nothing by themselves, and everything together.
    pub(super) fn best_split(&self, scratch: &mut Scratch) -> Option<BinSplit> {
        let words = &mut scratch.words;
        words.clear();
        if self.node.histogram.is_none() {
            let all = self.grower.stats.words();
            words.extend(self.rows.iter().map(|&row| all[row as usize]));
            if S::is_pure(&self.node.total, words.iter().copied()) {
                return None;
            }
        }
        let (grower, width) = (self.grower, self.grower.table.width);
        let features = grower.choice.features.min(width);
        let order = &mut scratch.order;
        order.clear();
        order.extend(0..width);
        let min_leaf = grower.limits.min_leaf;
        let search =
            SplitSearch { stats: grower.stats, total: &self.node.total, min_leaf, allow_zero_gain: false };
        let mut best = None;
        let mut looked = 0;
        if features == width {
            best = self.among(&search, order, words, &mut scratch.column);
            looked = width;
        }
        while looked < width && (looked < features || best.is_none()) {
            let end = if looked < features { features } else { looked + 1 };
            for i in looked..end {
                let other = i + rng::below(self.node.path, i as u64, (width - i) as u64) as usize;
                order.swap(i, other);
            }
            best = better(best, self.among(&search, &order[looked..end], words, &mut scratch.column));
            looked = end;
        }
        // Without a histogram that was looked at before.
        let is_open = || self.node.histogram.is_none() || !self.is_settled();
        if best.is_none() && grower.limits.max_leaves == 0 && is_open() {
            best = self.among(
                &SplitSearch { allow_zero_gain: true, ..search },
                order,
                words,
                &mut scratch.column,
            );
        }
        best
    }

    /// Whether all rows say the same.
    fn is_settled(&self) -> bool {
        let words = self.grower.stats.words();
        S::is_pure(&self.node.total, self.rows.iter().map(|&row| words[row as usize]))
    }

    /// The best split by these features.
    fn among(
        &self,
        search: &SplitSearch<S>,
        features: &[usize],
        words: &[i64],
        column: &mut FeatureHistogram,
    ) -> Option<BinSplit> {
        let values = words.len() * features.len();
        if let Some(histogram) = &self.node.histogram {
            features.iter().fold(None, |best: Option<BinSplit>, &feature| {
                let cells = histogram.feature(self.grower.table, feature);
                match best.is_some_and(|best| search.gain_bound(cells) <= best.gain) {
                    true => best,
                    false => better(best, self.by_histogram(search, histogram, feature)),
                }
            })
        } else if self.grower.parallel && values >= PARALLEL_VALUES && features.len() > 1 {
            let make = || FeatureHistogram::new(search.total.as_ref().len());
            let judge = |column: &mut FeatureHistogram, &feature: &usize| {
                self.by_rows(search, feature, words, column)
            };
            let found = features.par_iter().map_init(make, judge).collect::<Vec<_>>();
            found.into_iter().fold(None, better)
        } else {
            let judge = |&feature: &usize| self.by_rows(search, feature, words, column);
            features.iter().map(judge).fold(None, better)
        }
    }

    fn by_histogram(
        &self,
        search: &SplitSearch<S>,
        histogram: &Histogram,
        feature: usize,
    ) -> Option<BinSplit> {
        let cells = histogram.feature(self.grower.table, feature);
        self.search(search, feature, cells, occupied_bins::<S>(cells, search.total.as_ref().len()))
    }

    /// The best split by one feature, from the rows themselves.
    fn by_rows(
        &self,
        search: &SplitSearch<S>,
        feature: usize,
        words: &[i64],
        column: &mut FeatureHistogram,
    ) -> Option<BinSplit> {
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
        // The cost is that of the rows, not of the bins.
        let mut seen = [0u64; 4];
        table.for_each_bin(feature, self.rows, words, |bin, word| {
            seen[usize::from(bin >> 6)] |= 1 << (bin & 63);
            if S::PACKED {
                packed[usize::from(bin)] += word;
            } else {
                S::add(word, 1, &mut cells[usize::from(bin) * channels..][..channels]);
            }
        });
        for bin in bits(seen).filter(|_| S::PACKED) {
            S::add(std::mem::take(&mut packed[bin]), 1, &mut cells[bin * channels..][..channels]);
        }
        let split = self.search(search, feature, cells, bits(seen));
        bits(seen).for_each(|bin| cells[bin * channels..][..channels].fill(0));
        split
    }

    fn search(
        &self,
        search: &SplitSearch<S>,
        feature: usize,
        cells: &[i64],
        occupied: impl Iterator<Item = usize> + Clone,
    ) -> Option<BinSplit> {
        let bins = self.grower.bins;
        let missing = bins.missing_bin(feature);
        if !self.grower.choice.random_cuts {
            return search.best_split(feature, cells, occupied, missing);
        }
        let mut values = occupied.clone().filter(|&bin| bin < missing);
        let lowest = values.next()?;
        let highest = values.last().unwrap_or(lowest);
        let chance = rng::unit(rng::draw(self.node.path, u64::MAX), feature as u64);
        let cut = if lowest == highest {
            lowest
        } else {
            let (from, to) = (bins.threshold(feature, lowest), bins.threshold(feature, highest - 1));
            let place = from * (1.0 - chance) + to * chance;
            usize::from(bins.bin(feature, place)).clamp(lowest, highest - 1)
        };
        search.split_at(feature, cells, occupied, missing, cut)
    }
}

/// The split that gains more; the first of equals.
fn better(best: Option<BinSplit>, next: Option<BinSplit>) -> Option<BinSplit> {
    match (best, next) {
        (Some(best), Some(next)) if next.gain > best.gain => Some(next),
        (None, next) => next,
        (best, _) => best,
    }
}

/// The bins with rows.
pub(super) fn occupied_bins<S: SplitStats>(
    cells: &[i64],
    channels: usize,
) -> impl Iterator<Item = usize> + Clone {
    let cells = cells.chunks_exact(channels).enumerate();
    cells.filter(|(_, cell)| S::count(cell) != 0).map(|(bin, _)| bin)
}

/// The numbers of the bits that are set, ascending.
fn bits(words: [u64; 4]) -> impl Iterator<Item = usize> + Clone {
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
    use crate::learners::trees::{
        grow::{SplitSampling, TreeLimits},
        histogram::tests::table,
        stats::{GradientStats, WideClassCounts},
    };

    fn same_splits<S: SplitStats>(rows: u32, sums: impl Fn(&BinnedTable) -> S) {
        let (bins, table) = table(rows as usize, 4);
        let sums = &sums(&table);
        let limits = TreeLimits { max_leaves: 0, max_depth: 0, min_leaf: 7, min_split: 2 };
        let choice = SplitSampling { features: 4, random_cuts: false, seed: 0 };
        let grower = TreeGrower { bins: &bins, table: &table, stats: sums, limits, choice, parallel: false };
        let rows = (0..rows).collect::<Vec<_>>();
        let mut total = sums.zero();
        rows.iter().for_each(|&row| S::add(sums.words()[row as usize], 1, total.as_mut()));
        let open = OpenNode { path: 0, depth: 0, total: total.clone(), histogram: None };
        let judge = SplitFinder { grower: &grower, node: &open, rows: &rows };
        let search = SplitSearch { stats: sums, total: &total, min_leaf: 7, allow_zero_gain: false };
        let histogram = Histogram::build(&table, sums, &rows, false);
        let mut column = FeatureHistogram::new(total.as_ref().len());
        for feature in 0..4 {
            let from_histogram = judge.by_histogram(&search, &histogram, feature);
            assert_eq!(from_histogram, judge.by_rows(&search, feature, sums.words(), &mut column));
            assert!(from_histogram.is_some());
        }
        assert!(column.cells.iter().chain(column.words.iter()).all(|&cell| cell == 0));
    }

    #[test]
    fn histograms_and_rows_find_the_same_splits() {
        for rows in [800, 5000] {
            same_splits(rows, |table| GradientStats::squared_error(&table.y, |_| 1));
            same_splits(rows, |table| {
                WideClassCounts::new(vec![1.0; 5], table.y.iter().map(|y| ((y * 5.0) as u32, 2)))
            });
        }
    }

    proptest! {
        #[test]
        fn bits_are_those_that_are_set(mut bins in prop::collection::btree_set(0..256usize, 0..60)) {
            let mut words = [0u64; 4];
            bins.iter().for_each(|bin| words[bin / 64] |= 1 << (bin % 64));
            bits(words).for_each(|bin| assert!(bins.remove(&bin)));
            prop_assert!(bins.is_empty());
        }
    }
}
