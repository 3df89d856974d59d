//! Lookahead, which lets a tree grow by two levels in one round.
//!
//! A node's children cannot be requested before its split is known, so a tree takes a round per level, and leaf-wise
//! trees are deep. The parent's histogram often predicts that split, however. It holds the node's exact histogram of
//! the parent's split feature and, if the node has most of the parent's rows, nearly that of every other feature.
//!
//! The shards therefore report one side of a *guessed* split together with the node. If the node's true split divides
//! its rows in the same way, the reduce step has the exact histograms of both children. Otherwise it ignores the
//! additional histogram, so a guess never changes the tree. Shortlists work alike and, where they are inconclusive,
//! their best split is the guess that accompanies the full histogram.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::trees::{
    binning::binned::BinnedTable,
    boosting::boosting_stats::BoostingStats,
    growth::{
        grow::TreeGrower,
        split::SplitSearch,
        split_finder::{Scratch, occupied_bins},
    },
    histograms::{histogram::Histogram, stats::SplitStats},
    sharding::{
        distributed::{DistributedTree, NodeSplit},
        shortlist::Shortlist,
    },
};

/// The maximum number of guesses per round. More add traffic but hardly shorten the deepest path.
pub(super) const MAX_GUESSES: usize = 2;
/// The maximum number of nodes per round from which guesses are derived, each with a split search.
const MAX_SOURCES: usize = 4;
/// The maximum number of values that a guess may add to a shard's work, which take about as long as a round trip.
const MAX_GUESS_VALUES: usize = 1 << 21;
/// The number of values that take as long to accumulate as one bin takes to exchange.
const VALUES_PER_BIN: usize = 32;

/// The data from which a node was evaluated.
pub(super) enum NodeReport<'a> {
    Histogram(Arc<Histogram>),
    Shortlists(Vec<&'a Shortlist>),
}

/// The nodes that the current round has evaluated, by index.
///
/// Guesses derive only from these. A worker that resumed from a checkpoint lacks the histograms of earlier rounds, and
/// must reach the same state.
pub(super) type NodeReports<'a> = BTreeMap<usize, NodeReport<'a>>;

impl NodeReport<'_> {
    /// Returns the node's histogram of the features that were reported, or `None` if a shortlist is malformed.
    pub(super) fn histogram<S: BoostingStats>(&self, table: &BinnedTable) -> Option<Arc<Histogram>> {
        match self {
            Self::Histogram(histogram) => Some(histogram.clone()),
            Self::Shortlists(lists) => Shortlist::common_histogram::<S>(lists, table).map(Arc::new),
        }
    }
}

/// Returns the guesses for the nodes that `tree` requests from `shards` shards, within a `budget` of histograms.
pub(super) fn choose_guesses<S: BoostingStats>(
    tree: &DistributedTree,
    grower: &TreeGrower<S>,
    evaluated: &NodeReports,
    shards: usize,
    budget: usize,
) -> Vec<SplitGuess> {
    let table = grower.table;
    let exchange_values = table.bin_offsets[table.width] as usize * VALUES_PER_BIN;
    let requested = tree.nodes.iter().filter(|node| node.is_requested()).count();
    if requested >= budget || exchange_values > MAX_GUESS_VALUES {
        return Vec::new();
    }
    let is_source = |index: &usize| match tree.nodes[*index].left {
        Some(left) => tree.nodes[left as usize..][..2].iter().any(|child| child.is_requested()),
        None => tree.nodes[*index].is_requested(),
    };
    let mut sources: Vec<usize> = evaluated.keys().copied().filter(is_source).collect();
    // The nodes with the highest gains are the most likely to be part of the final tree.
    let gain = |index: &usize| tree.nodes[*index].gain().unwrap_or(f64::INFINITY);
    sources.sort_by(|a, b| gain(b).total_cmp(&gain(a)));

    let mut guesses = Vec::new();
    for index in sources.into_iter().take(MAX_SOURCES) {
        let Some(histogram) = evaluated[&index].histogram::<S>(table) else { continue };
        let node = &tree.nodes[index];
        if node.is_requested() {
            let split = best_known_split(tree, grower, index, &node.total, Arc::unwrap_or_clone(histogram));
            guesses.extend(split.map(|split| SplitGuess::new::<S>(index, split, &node.total)));
        } else {
            guesses.extend(SplitGuess::for_children(tree, grower, index, &histogram));
        }
    }
    guesses.retain(|guess| {
        let node = &tree.nodes[guess.node];
        let rows = S::count(&node.total);
        let values = (rows as usize + guess.side_rows as usize * table.width) / shards + exchange_values;
        values <= MAX_GUESS_VALUES && grower.limits.allows_split(rows, node.depth as usize + 1)
    });
    guesses.sort_by(|a, b| b.split.gain.total_cmp(&a.split.gain));
    // A node whose shortlists came with a confirmed guess can have two sources: itself and its parent.
    let mut chosen: Vec<SplitGuess> = Vec::new();
    for guess in guesses {
        if chosen.iter().all(|other| other.node != guess.node) {
            chosen.push(guess);
        }
    }
    chosen.truncate(MAX_GUESSES.min(budget - requested));
    chosen
}

/// Returns the split that `node` would choose among the features that have rows in `histogram`.
fn best_known_split<S: SplitStats>(
    tree: &DistributedTree,
    grower: &TreeGrower<S>,
    node: usize,
    total: &[i64],
    mut histogram: Histogram,
) -> Option<NodeSplit> {
    for feature in 0..grower.table.width {
        let cells = histogram.feature_mut(grower.table, feature);
        // The search expects every feature to cover all rows. With all of them in one bin, it has no split.
        if cells.iter().all(|&value| value == 0) {
            cells[..total.len()].copy_from_slice(total);
        }
    }
    tree.search(grower, node, total, histogram, &mut Scratch::new(grower.table, grower.stats)).0
}

/// A prediction of a requested node's split.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct SplitGuess {
    /// The node's index among the candidates of its tree.
    pub(super) node: usize,
    pub(super) split: NodeSplit,
    /// The side whose histogram the shards report, which is expected to have fewer rows: 0 for left, 1 for right.
    pub(super) side: usize,
    /// The expected number of rows on that side.
    side_rows: i64,
}

impl SplitGuess {
    /// Creates a guess from a split of rows whose summed statistics are `total`.
    fn new<S: SplitStats>(node: usize, split: NodeSplit, total: &[i64]) -> Self {
        let left = S::count(&split.left_total);
        let right = S::count(total) - left;
        Self { node, split, side: usize::from(right < left), side_rows: left.min(right) }
    }

    /// Returns the promising guesses for the requested children of `parent`, whose histogram is `histogram`.
    fn for_children<S: SplitStats>(
        tree: &DistributedTree,
        grower: &TreeGrower<S>,
        parent: usize,
        histogram: &Histogram,
    ) -> Vec<Self> {
        let TreeGrower { table, stats, limits, .. } = *grower;
        let candidate = &tree.nodes[parent];
        let (Some(split), Some(left)) = (&candidate.split, candidate.left) else { return Vec::new() };
        let feature = split.feature as usize;
        let missing = grower.bins.missing_bin(feature);
        let channels = candidate.total.len();
        let parent_rows = S::count(&candidate.total);

        let larger = left as usize + usize::from(2 * S::count(&split.left_total) < parent_rows);
        let mut others = histogram.clone();
        others.feature_mut(table, feature).fill(0);
        let runner_up = best_known_split(tree, grower, larger, &candidate.total, others);

        let for_child = |side: usize| {
            let node = left as usize + side;
            let child = &tree.nodes[node];
            let rows = S::count(&child.total);
            if !child.is_requested() {
                return None;
            }
            let mut cells = histogram.feature(table, feature).to_vec();
            for (bin, cell) in cells.chunks_exact_mut(channels).enumerate() {
                if split.goes_left(bin, missing) != (side == 0) {
                    cell.fill(0);
                }
            }
            let mut total = stats.zero();
            total.as_mut().copy_from_slice(&child.total);
            let search =
                SplitSearch { stats, total: &total, min_leaf: limits.min_leaf, allow_zero_gain: false };
            let repeated = search.best_split(feature, &cells, occupied_bins::<S>(&cells, channels), missing);

            let share = rows as f64 / parent_rows as f64;
            let other_gain = runner_up.as_ref().map_or(0.0, |other| other.gain * share);
            match repeated.filter(|repeated| repeated.gain > other_gain && !stats.rules().random_splits) {
                Some(repeated) => {
                    let split = NodeSplit::new::<S>(repeated, &child.total, &cells);
                    Some(Self::new::<S>(node, split, &child.total))
                }
                None if node == larger => {
                    let split = NodeSplit { gain: other_gain, ..runner_up.clone()? };
                    Some(Self::new::<S>(node, split, &candidate.total))
                }
                None => None,
            }
        };
        (0..2).filter_map(for_child).collect()
    }

    /// Returns true if `split` divides the rows of the node as the guess does. `cells` is the node's histogram of the
    /// split's feature.
    pub(super) fn is_confirmed<S: SplitStats>(&self, split: &NodeSplit, cells: &[i64]) -> bool {
        let channels = split.left_total.len();
        let missing = cells.len() / channels - 1;
        let agrees = |(bin, cell): (usize, &[i64])| {
            S::count(cell) == 0 || split.goes_left(bin, missing) == self.split.goes_left(bin, missing)
        };
        split.feature == self.split.feature && cells.chunks_exact(channels).enumerate().all(agrees)
    }

    /// Returns the histograms of the left and the right child, given those of the node and of [`Self::side`].
    pub(super) fn children(&self, node: &Histogram, side: Histogram) -> [Histogram; 2] {
        let other = node.without(&side);
        if self.side == 0 { [side, other] } else { [other, side] }
    }
}
