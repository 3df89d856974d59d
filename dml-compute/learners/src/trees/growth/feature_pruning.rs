//! Pruning of a node's features by [upper bounds](super::gain_bound) on their gains, so that few of them need the
//! full split search. Pruning never changes which split is found.

use std::ops::Range;

use rayon::prelude::*;

use super::{
    grow::TreeGrower,
    split::{BinSplit, SplitSearch},
    split_finder::{SplitFinder, better},
};
use crate::trees::histograms::{
    accumulate::{PANEL_FEATURES, PackedBins, panels, sum_panel},
    histogram::has_few_rows,
    node_sums::NodeSums,
    stats::{SplitStats, WORD_CAPACITY},
};

impl<S: SplitStats> TreeGrower<'_, S> {
    /// Returns true if gain bounds apply to this tree.
    pub(crate) fn prunes_features(&self) -> bool {
        // A bound costs more than a single random cut, and does not hold for a node whose step is clamped.
        let is_exhaustive = !self.sampling.random_cuts && !self.stats.rules().random_splits;
        S::HAS_SCORE_BOUND && is_exhaustive && self.stats.constraints().is_none()
    }
}

impl<S: SplitStats> SplitFinder<'_, '_, S> {
    /// Returns an upper bound on the gain of each of `features`, or `None` if bounds would not save time.
    /// `words` are those of the node's rows, if it has no histogram.
    pub(crate) fn gain_bounds(
        &self,
        search: &SplitSearch<S>,
        features: &[usize],
        words: &[i64],
    ) -> Option<Vec<f64>> {
        let TreeGrower { table, stats, parallel, .. } = *self.grower;
        if !self.grower.prunes_features() || features.len() < 2 {
            return None;
        }
        let parallel = parallel && features.len() > PANEL_FEATURES;
        let each = |bound: &(dyn Fn(usize) -> f64 + Sync)| match parallel {
            true => features.par_iter().copied().with_min_len(PANEL_FEATURES / 2).map(bound).collect(),
            false => features.iter().copied().map(bound).collect(),
        };
        match &self.node.sums {
            NodeSums::Unpacked(sums) => {
                return Some(each(&|feature| search.gain_bound(sums.feature(table, feature))));
            }
            NodeSums::Packed(sums) => {
                return Some(each(&|feature| search.packed_gain_bound(sums.feature(table, feature))));
            }
            NodeSums::None => {}
        }

        // The sums of a small node are scored while they are still packed and in the cache.
        if !S::PACKED || self.rows.len() > WORD_CAPACITY as usize || has_few_rows(table, self.rows.len()) {
            return None;
        }
        let tree_features = stats.rules().features.as_ref().map_or(table.width, Vec::len);
        Some(match features.len() * 2 > tree_features {
            true => self.bounds_from_rows(search, features, parallel),
            false => self.bounds_from_columns(search, features, words, parallel),
        })
    }

    /// Sums all features of the tree in one pass over the rows, and returns the bounds of `features`.
    fn bounds_from_rows(&self, search: &SplitSearch<S>, features: &[usize], parallel: bool) -> Vec<f64> {
        let TreeGrower { table, stats, .. } = *self.grower;
        let panel_bounds = |panel: Range<usize>| {
            let mut bounds = [f64::INFINITY; PANEL_FEATURES];
            sum_panel(table, stats, panel, self.rows, &mut |feature, sums| {
                bounds[feature % PANEL_FEATURES] = search.packed_gain_bound(sums);
            });
            bounds
        };
        let panels = panels(table.width);
        let by_panel: Vec<_> = match parallel {
            true => Vec::from_iter(panels).into_par_iter().map(panel_bounds).collect(),
            false => panels.map(panel_bounds).collect(),
        };
        features.iter().map(|&feature| by_panel.as_flattened()[feature]).collect()
    }

    /// Sums `features` one at a time, and returns their bounds.
    fn bounds_from_columns(
        &self,
        search: &SplitSearch<S>,
        features: &[usize],
        words: &[i64],
        parallel: bool,
    ) -> Vec<f64> {
        let table = self.grower.table;
        let bound = |&feature: &usize| {
            let mut sums: PackedBins = [0; 256];
            table.for_each_bin(feature, self.rows, words, |bin, word| sums[usize::from(bin)] += word);
            search.packed_gain_bound(&sums[..table.bin_count(feature)])
        };
        match parallel {
            true => features.par_iter().map(bound).collect(),
            false => features.iter().map(bound).collect(),
        }
    }
}

/// Returns the same split as evaluating all `features` in order, given an upper bound on the gain of each.
/// The bounds are usually exact, and then only the best feature is evaluated.
pub(super) fn best_within_bounds(
    features: &[usize],
    bounds: &[f64],
    mut evaluate: impl FnMut(usize) -> Option<BinSplit>,
) -> Option<BinSplit> {
    let top = (0..bounds.len()).min_by(|&a, &b| bounds[b].total_cmp(&bounds[a]))?;
    let top_split = evaluate(features[top]);
    let mut best: Option<BinSplit> = None;
    for (index, (&feature, &bound)) in features.iter().zip(bounds).enumerate() {
        // An earlier feature wins a tie with the top one, and a later feature loses a tie with the best so far.
        let loses_to_top = top_split.is_some_and(|split| bound < split.gain);
        let loses_to_best = best.is_some_and(|split| bound <= split.gain);
        if index == top {
            best = better(best, top_split);
        } else if !loses_to_top && !loses_to_best {
            best = better(best, evaluate(feature));
        }
    }
    best
}

#[cfg(test)]
mod tests {
    use dml_core::rng;
    use proptest::prelude::*;

    use super::*;
    use crate::trees::{
        growth::{
            grow::{OpenNode, SplitSampling, TreeLimits},
            monotone::StepRange,
            split_finder::occupied_bins,
        },
        histograms::{
            histogram::{Histogram, tests::table},
            packed_histogram::PackedHistogram,
            stats::GradientStats,
        },
        interrupt::Interrupt,
    };

    proptest! {
        #[test]
        fn pruning_finds_the_first_feature_with_the_highest_gain(
            gains_and_slacks in prop::collection::vec((prop::option::of(0..4u8), 0..3u8), 1..12),
        ) {
            let evaluate = |feature: usize| {
                let gain = f64::from(gains_and_slacks[feature].0?);
                Some(BinSplit { feature, bin: 0, missing_left: None, gain })
            };
            let features: Vec<usize> = (0..gains_and_slacks.len()).collect();
            let bounds: Vec<f64> =
                gains_and_slacks.iter().map(|&(gain, slack)| f64::from(gain.unwrap_or(0) + slack)).collect();
            let unpruned = features.iter().copied().map(evaluate).fold(None, better);
            prop_assert_eq!(best_within_bounds(&features, &bounds, evaluate), unpruned);
        }
    }

    #[test]
    fn bounds_from_histograms_rows_and_columns_equal_the_best_gains() {
        let width = 2 * PANEL_FEATURES + 45;
        let (bins, table) = table(WORD_CAPACITY as usize, width);
        let derivatives = |row: usize| (table.y[row] - 0.4, rng::uniform(7, row as u64) / 4.0);
        let stats = &GradientStats::derivatives(table.rows(), (1.0, 0.25), derivatives).regularized(1.0, 1.0);
        let limits = TreeLimits { max_leaves: 31, max_depth: 0, min_leaf: 20, min_split: 2, max_bytes: 0 };
        let sampling = SplitSampling { features: width, random_cuts: false, seed: 0 };
        let interrupt = &Interrupt::default();
        for (step, parallel) in [(1, true), (30, false)] {
            let grower =
                &TreeGrower { bins: &bins, table: &table, stats, limits, sampling, parallel, interrupt };
            let rows: Vec<u32> = (0..WORD_CAPACITY).step_by(step).collect();
            let words: Vec<i64> = rows.iter().map(|&row| stats.words()[row as usize]).collect();
            let histogram = Histogram::build(&table, stats, &rows, parallel, interrupt);
            let total = histogram.total(&table, stats);
            let search =
                SplitSearch { stats, total: &total, min_leaf: limits.min_leaf, allow_zero_gain: false };
            let best_gain = |&feature: &usize| {
                let cells = histogram.feature(&table, feature);
                let occupied = occupied_bins::<GradientStats<3>>(cells, 3);
                search
                    .best_split(feature, cells, occupied, bins.missing_bin(feature))
                    .map_or(0.0, |split| split.gain)
            };
            let all: Vec<usize> = (0..width).rev().collect();
            for features in [&all[..], &all[..width / 2]] {
                let packed = PackedHistogram::build(&table, stats, &rows, parallel);
                for sums in [NodeSums::None, NodeSums::Packed(packed), NodeSums::Unpacked(histogram.clone())]
                {
                    let node = &OpenNode { depth: 0, path: 0, range: StepRange::ANY, total, sums };
                    let finder = SplitFinder { grower, node, rows: &rows };
                    let bounds = finder.gain_bounds(&search, features, &words);
                    assert_eq!(bounds, Some(features.iter().map(best_gain).collect()));
                }
            }
        }
    }
}
