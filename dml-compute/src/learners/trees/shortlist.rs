//! The best split of a node over all shards, from the sums by bin of few features.
//!
//! Rows are worth no more as one leaf than as a leaf in each shard, if the shards share the penalty: by the inequality of
//! Cauchy and Schwarz, `(Σ G)² / (Σ H + l2)` is at most `Σ G² / (H + l2 / shards)`. So what the best cuts of a feature are worth,
//! each in its own shard, adds up to a ceiling for every cut of it in all of them. A shard tells that number of each feature,
//! and the sums by bin of those that look best to it. If the best split among the features that all have told gains more than
//! any other's ceiling allows, it is the one that one machine finds. If not, nothing is guessed: the node is asked for again.
//!
//! That is the rule by which the threshold algorithm stops (Fagin, Lotem and Naor 2003, "Optimal Aggregation Algorithms for
//! Middleware").

use serde::{Deserialize, Serialize};

use super::{
    binned::BinnedTable,
    bins::Bins,
    distributed::{NodeSplit, SplitOutcome},
    histogram::Histogram,
    histogram_codec::PackedHistograms,
    objective::BoostingStats,
    split::{BinSplit, SplitSearch},
    split_finder::occupied_bins,
};

/// A shard tells of one feature in so many at most,
const ONE_IN: usize = 4;
/// and of those alone that gain this part of what its best one does.
const NEARLY: f64 = 0.4;

/// By this factor a ceiling is above whatever rounding does to it and to a gain.
const MARGIN: f64 = 1.0 + 1e-9;

/// What a shard tells of its rows in a node: nothing if it has none there.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Shortlist {
    /// For each feature, the most that both sides of a cut are worth.
    ceilings: Vec<f64>,
    /// Some features, ascending, with their sums by bin.
    features: Vec<(u32, PackedHistograms)>,
}

impl Shortlist {
    /// Whether shortlists of a table so wide name fewer features than are told without them: all, of every second node.
    pub(super) fn is_worthwhile(width: usize) -> bool {
        width.div_ceil(ONE_IN) * 2 < width
    }

    /// That of a node with this histogram. `sums` has the shard's part of the penalty.
    pub(super) fn build<S: BoostingStats>(table: &BinnedTable, sums: &S, histogram: &Histogram) -> Self {
        let cells = |feature| histogram.feature(table, feature);
        let total = histogram.total(table, sums);
        if S::count(total.as_ref()) == 0 {
            return Self::default();
        }
        // A side that has too few rows here may have enough with those of other shards.
        let ceilings: Vec<f64> =
            (0..table.width).map(|feature| sums.score_bound(&total, cells(feature), 0)).collect();
        let mut best: Vec<usize> = (0..table.width).collect();
        best.sort_by(|a, b| ceilings[*b].total_cmp(&ceilings[*a]));
        best.truncate(table.width.div_ceil(ONE_IN));
        let gain = |feature: usize| ceilings[feature] - sums.score(&total);
        let least = gain(best[0]) * NEARLY;
        best.retain(|&feature| gain(feature) >= least);
        best.sort_unstable();
        let packed = |feature: usize| {
            let mut packed = PackedHistograms::default();
            S::pack(cells(feature), &mut packed.0);
            (feature as u32, packed)
        };
        Self { features: best.into_iter().map(packed).collect(), ceilings }
    }

    /// What follows for a node from the shortlists of all shards. None if they are not about these features.
    pub(super) fn find_split<S: BoostingStats>(
        all: &[&Self],
        bins: &Bins,
        search: &SplitSearch<S>,
    ) -> Option<SplitOutcome> {
        let all: Vec<_> = all.iter().filter(|list| !list.ceilings.is_empty()).collect();
        let ceiling = |feature: usize| {
            let worth: f64 = all.iter().map(|list| list.ceilings.get(feature)).sum::<Option<f64>>()?;
            let gain = (worth * MARGIN - search.stats.score(search.total)) * search.stats.gain_unit();
            Some((if gain.is_nan() { f64::INFINITY } else { gain.max(0.0) }, feature))
        };
        let mut ceilings = (0..bins.width()).map(ceiling).collect::<Option<Vec<_>>>()?;
        ceilings.sort_by(|a, b| b.0.total_cmp(&a.0));
        let mut best = None::<NodeSplit>;
        for (ceiling, feature) in ceilings {
            if let Some(best) = best.take_if(|best| best.gain > ceiling) {
                return Some(SplitOutcome::Shortlisted(best));
            }
            let Some(told) = all.iter().map(|list| list.told(feature)).collect::<Option<Vec<_>>>() else {
                return Some(SplitOutcome::Bounded(ceiling));
            };
            let missing = bins.missing_bin(feature);
            let mut cells = vec![0; (missing + 1) * S::CHANNELS];
            for packed in told {
                S::unpack(&packed.0, &mut cells).filter(|rest| rest.is_empty())?;
            }
            let split = search.best_split(feature, &cells, occupied_bins::<S>(&cells, S::CHANNELS), missing);
            // Of equals one machine takes the first.
            let is_better = |split: &BinSplit| {
                best.as_ref().is_none_or(|best| (split.gain, best.feature) > (best.gain, feature as u32))
            };
            if let Some(split) = split.filter(is_better) {
                best = Some(NodeSplit::new::<S>(split, search.total.as_ref(), &cells));
            }
        }
        Some(SplitOutcome::Resolved(best))
    }

    fn told(&self, feature: usize) -> Option<&PackedHistograms> {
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
    use crate::learners::{
        testing::noise,
        trees::{
            distributed::{DistributedTree, NodeState},
            grow::{SplitSampling, TreeGrower, TreeLimits},
            split_finder::Scratch,
            stats::GradientStats,
        },
    };

    const ROWS: usize = 600;
    const WIDTH: usize = 12;

    /// A table with blanks in which the second feature tells so much of the target. The last one is the same as the second.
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

    /// What shortlists say of the root, after `change` has been at them, and the split that one machine finds.
    fn both(
        (bins, table): &(Bins, BinnedTable),
        (l2, min_leaf): (f64, i64),
        shards: &[Vec<u32>],
        change: impl Fn(&mut Shortlist),
    ) -> (Option<SplitOutcome>, Option<NodeSplit>) {
        let derivatives = |row: usize| (table.y[row], noise(row as u64, 98).powi(4));
        let sums = |l2| GradientStats::derivatives(ROWS, (8.0, 1.0), derivatives).regularized(l2, 1.0);
        let (whole, part) = (sums(l2), sums(l2 / shards.len() as f64));
        let histogram = Histogram::build(table, &whole, &(0..ROWS as u32).collect::<Vec<_>>(), false);
        let total = histogram.total(table, &whole);
        let list =
            |rows: &Vec<u32>| Shortlist::build(table, &part, &Histogram::build(table, &part, rows, false));
        let mut lists: Vec<Shortlist> = shards.iter().map(list).collect();
        lists.iter_mut().for_each(change);
        let search = SplitSearch { stats: &whole, total: &total, min_leaf, allow_zero_gain: false };
        let verdict = Shortlist::find_split(&lists.iter().collect::<Vec<_>>(), bins, &search);

        let limits = TreeLimits { max_leaves: 31, max_depth: 0, min_leaf, min_split: 2 };
        let choice = SplitSampling { features: WIDTH, random_cuts: false, seed: 0 };
        let grower = TreeGrower { bins, table, stats: &whole, limits, choice, parallel: false };
        let mut sprout = DistributedTree::new(0, NodeState::NeedsHistogram);
        sprout.set_root(&total);
        let (judged, _) = sprout.find_split(&grower, 0, histogram, &mut Scratch::new(table, &whole));
        sprout.record_outcome(0, judged);
        (verdict, sprout.nodes.remove(0).split)
    }

    fn dealt(count: u64, shard: impl Fn(u32) -> u64) -> Vec<Vec<u32>> {
        (0..count).map(|index| (0..ROWS as u32).filter(|row| shard(*row) == index).collect()).collect()
    }

    proptest! {
        #[test]
        fn they_show_the_split_of_one_machine_or_what_it_gains_at_most(
            seed: u64,
            signal in 0.0..1.5,
            l2 in prop::sample::select(&[0.0, 1.0, 300.0][..]),
            min_leaf in 1..320i64,
            count in 1..6u64,
            is_sorted: bool,
        ) {
            let table = table(seed, signal);
            let by_target = |row: u32| ((table.1.y[row as usize] + 1.0) * 1.5) as u64 % count;
            let shards = dealt(count, |row| if is_sorted { by_target(row) } else { rng::below(seed, row.into(), count) });
            match both(&table, (l2, min_leaf), &shards, |_| ()) {
                (Some(SplitOutcome::Shortlisted(fork)), alone) => prop_assert_eq!(Some(fork), alone),
                (Some(SplitOutcome::Bounded(most)), alone) => prop_assert!(alone.is_none_or(|fork| fork.gain <= most)),
                other => prop_assert!(false, "{other:?}"),
            }
        }
    }

    #[test]
    fn a_clear_split_is_shown_by_its_features_alone_and_noise_is_in_doubt() {
        // The last has no rows.
        let shards = dealt(4, |row| u64::from(row % 3));
        let are_two = |list: &mut Shortlist| assert!(list.features.len() == 2 || list.ceilings.is_empty());
        let (verdict, alone) = both(&table(0, 4.0), (1.0, 20), &shards, are_two);
        assert_eq!(alone.as_ref().map(|fork| fork.feature), Some(1), "the first of equals");
        assert_eq!(verdict, alone.map(SplitOutcome::Shortlisted));
        assert!(matches!(both(&table(0, 0.0), (1.0, 20), &shards, |_| ()).0, Some(SplitOutcome::Bounded(_))));
    }

    #[test]
    fn what_is_no_shortlist_of_this_table_is_refused() {
        let (table, shards) = (table(0, 4.0), dealt(2, |row| u64::from(row % 2)));
        let judged = |change: fn(&mut Shortlist)| both(&table, (1.0, 20), &shards, change).0;
        assert_eq!(judged(|list| list.ceilings.truncate(WIDTH - 1)), None);
        assert_eq!(judged(|list| list.features[0].1.0.truncate(30)), None);
        assert_eq!(judged(|list| list.features[0].1.0.push(0)), None);
        assert_eq!(judged(|list| list.ceilings[5] = f64::NAN), Some(SplitOutcome::Bounded(f64::INFINITY)));
    }
}
