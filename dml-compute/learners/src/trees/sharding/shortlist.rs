//! Feature pruning for sharded boosting: finds a node's best split from the histograms of only a few
//! features.
//!
//! Each shard sends a *shortlist*: the histograms of the features that look best on its own rows, and one
//! number for every feature, the score of that feature's best cut on the shard.
//!
//! # Why the local scores bound the gain
//!
//! Let `G` and `H` be the gradient and Hessian sums of one shard's rows on one side of a cut. If the shards
//! divide the L2 penalty equally, the Cauchy-Schwarz inequality gives
//!
//! ```text
//! (Σ G)² / (Σ H + l2)  <=  Σ (G² / (H + l2 / shards))
//! ```
//!
//! where the sums run over the shards. This holds for both sides, so a cut's score on all rows is at most the
//! sum of its scores on the shards. On each shard, that cut scores at most as much as the feature's best
//! local cut. The sum of the best local scores, minus the node's own score, is therefore an upper bound on
//! the gain of every cut of the feature.
//!
//! # Why the bounds prove a split
//!
//! The reduce step visits the features in descending order of their bounds, and computes a feature's exact
//! best split if every shard sent its histogram. As soon as the best exact gain exceeds the next bound, no
//! remaining feature can match it, so that split is the one that a single machine finds. This is the stopping
//! rule of the threshold algorithm (Fagin, Lotem and Naor 2003, "Optimal Aggregation Algorithms for
//! Middleware").
//!
//! If a histogram is missing before that point, nothing is guessed. The node keeps only the bound, and its
//! full histogram is requested if the bound is high enough for the node to be split.

use serde::{Deserialize, Serialize};

use super::{
    distributed::{NodeSplit, SplitOutcome},
    histogram_codec::PackedHistograms,
};
use crate::trees::{
    binning::{binned::BinnedTable, bins::Bins},
    boosting::boosting_stats::BoostingStats,
    growth::{
        split::{BinSplit, SplitSearch},
        split_finder::occupied_bins,
    },
    histograms::histogram::Histogram,
};

/// A shard sends histograms for at most one in this many features.
const FEATURE_DIVISOR: usize = 4;
/// A shard sends a feature's histogram only if its local gain is at least this fraction of the best local
/// gain.
const MIN_GAIN_RATIO: f64 = 0.4;

/// The factor by which a bound is inflated to cover floating-point rounding, both in the bound and in the
/// gain.
const ROUNDING_MARGIN: f64 = 1.0 + 1e-9;

/// A shard's summary of its rows in one node. Empty if the shard has no rows in the node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Shortlist {
    /// For each feature, the highest sum of both sides' scores over all cuts on this shard.
    #[serde(rename = "ceilings")]
    score_bounds: Vec<f64>,
    /// The shortlisted features in ascending order, each with its histogram.
    features: Vec<(u32, PackedHistograms)>,
}

impl Shortlist {
    /// Returns true if shortlists send fewer histograms than the alternative, which is all `width` features
    /// for one node of each sibling pair.
    pub(super) fn is_worthwhile(width: usize) -> bool {
        width.div_ceil(FEATURE_DIVISOR) * 2 < width
    }

    /// Builds a shard's shortlist from its histogram of a node. `stats` must carry the shard's share of the
    /// L2 penalty.
    pub(crate) fn build<S: BoostingStats>(table: &BinnedTable, stats: &S, histogram: &Histogram) -> Self {
        let cells = |feature| histogram.feature(table, feature);
        let total = histogram.total(table, stats);
        if S::count(total.as_ref()) == 0 {
            return Self::default();
        }
        // Ignore the minimum leaf size: a side with too few rows here may have enough across all shards.
        let score_bounds: Vec<f64> =
            (0..table.width).map(|feature| stats.score_bound(&total, cells(feature), 0)).collect();
        let mut best: Vec<usize> = (0..table.width).collect();
        best.sort_by(|a, b| score_bounds[*b].total_cmp(&score_bounds[*a]));
        best.truncate(table.width.div_ceil(FEATURE_DIVISOR));
        let gain = |feature: usize| score_bounds[feature] - stats.score(&total);
        let min_gain = gain(best[0]) * MIN_GAIN_RATIO;
        best.retain(|&feature| gain(feature) >= min_gain);
        best.sort_unstable();
        let packed = |feature: usize| {
            let mut packed = PackedHistograms::default();
            S::pack(cells(feature), &mut packed.0);
            (feature as u32, packed)
        };
        Self { features: best.into_iter().map(packed).collect(), score_bounds }
    }

    /// Combines the shortlists of all shards into a node's best split or a bound on its gain. Returns `None`
    /// if a shortlist is malformed or does not match the features.
    pub(crate) fn find_split<S: BoostingStats>(
        shortlists: &[&Self],
        bins: &Bins,
        search: &SplitSearch<S>,
    ) -> Option<SplitOutcome> {
        // A shard without rows in the node adds nothing to any bound or histogram.
        let shortlists: Vec<_> = shortlists.iter().filter(|list| !list.score_bounds.is_empty()).collect();
        let gain_bound = |feature: usize| {
            let score: f64 =
                shortlists.iter().map(|list| list.score_bounds.get(feature)).sum::<Option<f64>>()?;
            let gain =
                (score * ROUNDING_MARGIN - search.stats.score(search.total)) * search.stats.gain_unit();
            Some((if gain.is_nan() { f64::INFINITY } else { gain.max(0.0) }, feature))
        };
        let mut gain_bounds = (0..bins.width()).map(gain_bound).collect::<Option<Vec<_>>>()?;
        gain_bounds.sort_by(|a, b| b.0.total_cmp(&a.0));
        let mut best = None::<NodeSplit>;
        for (bound, feature) in gain_bounds {
            // All remaining features have at most this bound. The comparison is strict because a feature with
            // an equal gain could win the tie.
            if let Some(best) = best.take_if(|best| best.gain > bound) {
                return Some(SplitOutcome::Shortlisted(best));
            }
            // Without every shard's histogram, this feature's exact gain is unknown. Its bound is at least
            // the best gain so far and at least every remaining bound, so it bounds the whole node.
            let Some(histograms) =
                shortlists.iter().map(|list| list.histogram(feature)).collect::<Option<Vec<_>>>()
            else {
                return Some(SplitOutcome::Bounded(bound));
            };
            let missing = bins.missing_bin(feature);
            let mut cells = vec![0; (missing + 1) * S::CHANNELS];
            for packed in histograms {
                S::unpack(&packed.0, &mut cells).filter(|rest| rest.is_empty())?;
            }
            let split = search.best_split(feature, &cells, occupied_bins::<S>(&cells, S::CHANNELS), missing);
            // Features are visited out of order here, so break ties as one machine does: the lowest feature
            // index wins.
            let is_better = |split: &BinSplit| {
                best.as_ref().is_none_or(|best| (split.gain, best.feature) > (best.gain, feature as u32))
            };
            if let Some(split) = split.filter(is_better) {
                best = Some(NodeSplit::new::<S>(split, search.total.as_ref(), &cells));
            }
        }
        Some(SplitOutcome::Resolved(best))
    }

    /// Returns a node's histogram of the features that all shards have listed. The other features have no rows.
    pub(super) fn common_histogram<S: BoostingStats>(
        shortlists: &[&Self],
        table: &BinnedTable,
    ) -> Option<Histogram> {
        let mut histogram = Histogram::empty(table, S::CHANNELS);
        for feature in 0..table.width {
            let with_rows = shortlists.iter().filter(|list| !list.score_bounds.is_empty());
            let listed: Option<Vec<_>> = with_rows.map(|list| list.histogram(feature)).collect();
            for packed in listed.unwrap_or_default() {
                S::unpack(&packed.0, histogram.feature_mut(table, feature))?;
            }
        }
        Some(histogram)
    }

    /// Returns a feature's histogram if it is on the shortlist.
    fn histogram(&self, feature: usize) -> Option<&PackedHistograms> {
        let at = self.features.binary_search_by_key(&feature, |(feature, _)| *feature as usize).ok()?;
        Some(&self.features[at].1)
    }
}

#[cfg(test)]
mod tests {
    use dml_core::rng;
    use ndarray::Array2;
    use proptest::prelude::*;

    use super::*;
    use crate::{
        testing::noise,
        trees::{
            growth::{
                grow::{SplitSampling, TreeGrower, TreeLimits},
                split_finder::Scratch,
            },
            histograms::stats::GradientStats,
            sharding::distributed::{DistributedTree, NodeState},
        },
    };

    const ROWS: usize = 600;
    const WIDTH: usize = 12;

    /// Returns a table with missing values in which feature 1 has an effect of `signal` on the target. The
    /// last feature is a copy of feature 1.
    fn table(seed: u64, signal: f64) -> (Bins, BinnedTable) {
        let value = |(row, column): (usize, usize)| {
            let column = if column == WIDTH - 1 { 1 } else { column as u64 };
            let value = noise(seed ^ row as u64, column);
            if value > 0.9 { f64::NAN } else { value }
        };
        let x = Array2::from_shape_fn((ROWS, WIDTH), value);
        let y =
            |row: usize| 0.2 + noise(seed ^ row as u64, 99) + if x[(row, 1)] > 0.0 { signal } else { 0.0 };
        let bins = Bins::of(&x, 40);
        let table = BinnedTable::from_matrix(&bins, &x, (0..ROWS).map(y).collect());
        (bins, table)
    }

    /// Returns the root's outcome from shortlists that `change` has modified, and the split that one machine
    /// finds.
    fn sharded_and_single(
        (bins, table): &(Bins, BinnedTable),
        (l2, min_leaf): (f64, i64),
        shards: &[Vec<u32>],
        change: impl Fn(&mut Shortlist),
    ) -> (Option<SplitOutcome>, Option<NodeSplit>) {
        let derivatives = |row: usize| (table.y[row], noise(row as u64, 98).powi(4));
        let stats = |l2| GradientStats::derivatives(ROWS, (8.0, 1.0), derivatives).regularized(l2, 1.0);
        let global = stats(l2);
        let local = stats(l2 / shards.len() as f64);
        let histogram = Histogram::build(
            table,
            &global,
            &(0..ROWS as u32).collect::<Vec<_>>(),
            false,
            &Default::default(),
        );
        let total = histogram.total(table, &global);
        let list = |rows: &Vec<u32>| {
            Shortlist::build(
                table,
                &local,
                &Histogram::build(table, &local, rows, false, &Default::default()),
            )
        };
        let mut lists: Vec<Shortlist> = shards.iter().map(list).collect();
        lists.iter_mut().for_each(change);
        let search = SplitSearch { stats: &global, total: &total, min_leaf, allow_zero_gain: false };
        let outcome = Shortlist::find_split(&lists.iter().collect::<Vec<_>>(), bins, &search);

        let limits = TreeLimits { max_leaves: 31, max_depth: 0, min_leaf, min_split: 2, max_bytes: 0 };
        let sampling = SplitSampling { features: WIDTH, random_cuts: false, seed: 0 };
        let grower = TreeGrower {
            bins,
            table,
            stats: &global,
            limits,
            sampling,
            parallel: false,
            interrupt: &Default::default(),
        };
        let mut tree = DistributedTree::new(0, NodeState::NeedsHistogram);
        tree.set_root(&total);
        let (exact, _) = tree.find_split(&grower, 0, histogram, &mut Scratch::new(table, &global));
        (outcome, exact)
    }

    fn assign_rows(count: u64, shard: impl Fn(u32) -> u64) -> Vec<Vec<u32>> {
        (0..count).map(|index| (0..ROWS as u32).filter(|row| shard(*row) == index).collect()).collect()
    }

    proptest! {
        #[test]
        fn shortlists_give_the_single_machine_split_or_bound_its_gain(
            seed: u64,
            signal in 0.0..1.5,
            l2 in prop::sample::select(&[0.0, 1.0, 300.0][..]),
            min_leaf in 1..320i64,
            count in 1..6u64,
            is_sorted: bool,
        ) {
            let table = table(seed, signal);
            let by_target = |row: u32| ((table.1.y[row as usize] + 1.0) * 1.5) as u64 % count;
            let shards = assign_rows(count, |row| if is_sorted { by_target(row) } else { rng::below(seed, row.into(), count) });
            match sharded_and_single(&table, (l2, min_leaf), &shards, |_| ()) {
                (Some(SplitOutcome::Shortlisted(split)), expected) => prop_assert_eq!(Some(split), expected),
                (Some(SplitOutcome::Bounded(bound)), expected) => prop_assert!(expected.is_none_or(|split| split.gain <= bound)),
                other => prop_assert!(false, "{other:?}"),
            }
        }
    }

    #[test]
    fn a_strong_split_is_proved_and_noise_is_only_bounded() {
        // The last shard has no rows.
        let shards = assign_rows(4, |row| u64::from(row % 3));
        let has_two_features =
            |list: &mut Shortlist| assert!(list.features.len() == 2 || list.score_bounds.is_empty());
        let (outcome, expected) = sharded_and_single(&table(0, 4.0), (1.0, 20), &shards, has_two_features);
        assert_eq!(expected.as_ref().map(|split| split.feature), Some(1), "the lowest feature wins a tie");
        assert_eq!(outcome, expected.map(SplitOutcome::Shortlisted));
        assert!(matches!(
            sharded_and_single(&table(0, 0.0), (1.0, 20), &shards, |_| ()).0,
            Some(SplitOutcome::Bounded(_))
        ));
    }

    #[test]
    fn malformed_shortlists_are_rejected() {
        let table = table(0, 4.0);
        let shards = assign_rows(2, |row| u64::from(row % 2));
        let outcome_after =
            |change: fn(&mut Shortlist)| sharded_and_single(&table, (1.0, 20), &shards, change).0;
        assert_eq!(outcome_after(|list| list.score_bounds.truncate(WIDTH - 1)), None);
        assert_eq!(outcome_after(|list| list.features[0].1.0.truncate(30)), None);
        assert_eq!(outcome_after(|list| list.features[0].1.0.push(0)), None);
        assert_eq!(
            outcome_after(|list| list.score_bounds[5] = f64::NAN),
            Some(SplitOutcome::Bounded(f64::INFINITY))
        );
    }
}
