//! The distributed tree builder, which grows a tree from histograms that are summed over shards of the rows.
//!
//! # Rounds
//!
//! Leaf-wise growth is sequential: the next leaf to split depends on the gains of the children of the
//! previous split, and each gain needs histograms from all shards. One round per split would be too slow, so
//! the builder speculates. It keeps a tree of *candidate nodes*, a superset of the final tree, and each round
//! does this:
//!
//! 1. Every shard sends its histograms of the requested nodes.
//! 2. The members add them up and find the best split of each of those nodes.
//! 3. [`DistributedTree::grow`] replays the single-machine split order on the known gains. If the replay
//!    needs a node that is not evaluated yet, several such nodes are requested for the next round. Otherwise
//!    the tree is finished, and the candidates that the replay did not reach are left out.
//!
//! That takes at least one round per level of the tree.
//!
//! # Why the tree equals that of one machine
//!
//! - Histograms are integers on a scale that all shards share, so their sum is exactly the histogram of all
//!   rows.
//! - A node's best split depends only on that histogram and on a seed derived from the node's path from the
//!   root. It does not depend on when the node is evaluated, and it is found by the same code as on one
//!   machine.
//! - The replay orders nodes by the same [`SplitPriority`] as [`grow`](crate::trees::growth::grow), including ties, and a
//!   tree is finished only by a replay that had to guess nothing.
//!
//! Speculation therefore affects the number of rounds and the traffic, but never the tree. Neither does the
//! number or the speed of the workers.

use std::{cmp::Reverse, collections::BinaryHeap, convert::Infallible, ops::Range};

use dml_core::rng;
use serde::{Deserialize, Serialize};

use crate::trees::{
    binning::{binned::BinnedTable, bins::Bins},
    growth::{
        grow::{GrowingNode, OpenNode, TreeGrower, TreeLimits, build_tree},
        monotone::{Constraints, StepRange},
        partition::partition_rows,
        split::BinSplit,
        split_finder::{Scratch, SplitFinder, SplitRank},
        split_queue::SplitPriority,
    },
    histograms::{
        histogram::Histogram,
        node_sums::NodeSums,
        stats::{SplitStats, add_all},
    },
    stored::tree::{Tree, TreeWriter},
};

/// The minimum and maximum number of nodes to expand per round. Fewer are expanded only if fewer are
/// unresolved, or if the round's budget is spent.
const MIN_EXPANSIONS: usize = 6;
const MAX_EXPANSIONS: usize = 32;

/// A node that may or may not become part of the final tree.
#[derive(Debug)]
pub(super) struct CandidateNode {
    /// The seed for the node's random choices, derived from its path from the root.
    pub(super) path: u64,
    pub(super) depth: u32,
    /// The summed statistics of the node's rows. Empty for a root before its first round.
    pub(super) total: Vec<i64>,
    /// True if the shards must report on this node in the next round.
    pub(super) is_requested: bool,
    /// The best split, if it is known and the node has one.
    pub(super) split: Option<NodeSplit>,
    /// The index of the left child, once the node is expanded. The right child follows it.
    pub(super) left: Option<u32>,
}

/// A node's split, with the summed statistics of the rows that go left.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct NodeSplit {
    pub(super) feature: u32,
    pub(super) bin: u8,
    pub(super) missing_left: bool,
    pub(super) gain: f64,
    pub(super) left_total: Vec<i64>,
}

/// A tree under construction from shards. The first node is the root, and children come after their parents.
#[derive(Debug)]
pub(super) struct DistributedTree {
    pub(super) nodes: Vec<CandidateNode>,
}

impl CandidateNode {
    /// Returns the gain of the node's best split.
    pub(super) fn gain(&self) -> Option<f64> {
        self.split.as_ref().map(|split| split.gain)
    }
}

impl NodeSplit {
    /// Creates a split from the node's summed statistics and its histogram of the split feature.
    pub(super) fn new<S: SplitStats>(split: BinSplit, total: &[i64], cells: &[i64]) -> Self {
        let mut left = vec![0; total.len()];
        let cells = cells.chunks_exact(total.len());
        let missing = cells.len() - 1;
        for (bin, cell) in cells.enumerate() {
            let goes_left = if bin == missing { split.missing_left == Some(true) } else { bin <= split.bin };
            if goes_left {
                add_all(&mut left, cell, 1);
            }
        }
        // As on one machine: if the node has no missing values, they go to the larger child.
        let missing_left = split.missing_left.unwrap_or(S::count(&left) * 2 >= S::count(total));
        Self {
            feature: split.feature as u32,
            bin: split.bin as u8,
            missing_left,
            gain: split.gain,
            left_total: left,
        }
    }

    /// Moves the rows that go left to the front, and returns their number.
    pub(super) fn partition(
        &self,
        rows: &mut [u32],
        bins: &Bins,
        table: &BinnedTable,
        buffer: &mut [u32],
    ) -> usize {
        let feature = self.feature as usize;
        let split = BinSplit {
            feature,
            bin: usize::from(self.bin),
            missing_left: Some(self.missing_left),
            gain: 0.0,
        };
        partition_rows(table, rows, &split, bins.missing_bin(feature), buffer, true)
    }
}

fn histogram_of<S: SplitStats>(open: OpenNode<S>) -> Histogram {
    let NodeSums::Unpacked(histogram) = open.sums else {
        unreachable!("the node was created with a histogram")
    };
    histogram
}

/// Returns how many of the `unresolved` nodes to expand in this round, which is at least 1. Each takes two histograms of
/// the `budget`.
fn batch_len(unresolved: usize, limits: &TreeLimits, budget: usize) -> usize {
    // The later candidates may be displaced by the children of the earlier ones, and requesting them
    // all sends about 50% more data. Request the first half, unless splits do not compete for leaves.
    // A few wasted requests still cost less than an extra round.
    let likely = unresolved.div_ceil(if limits.is_depth_limited() { 1 } else { 2 });
    likely.clamp(MIN_EXPANSIONS, MAX_EXPANSIONS).min(budget / 2).max(1)
}

/// The order in which one machine would grow the tree, as far as the known gains determine it.
struct GrowthReplay {
    /// The candidate index of each node of the tree, in creation order. `usize::MAX` stands for a child that
    /// has no candidate yet.
    candidates: Vec<usize>,
    /// The splits in order, each as the positions in `candidates` of the node and of its left child.
    splits: Vec<(usize, usize)>,
    /// The candidates that the replay had to guess about, in split order: their children are not evaluated yet.
    unresolved: Vec<usize>,
}

impl DistributedTree {
    /// Creates a tree whose root is not evaluated yet.
    pub(super) fn new(seed: u64) -> Self {
        let root = CandidateNode {
            path: seed,
            depth: 0,
            total: Vec::new(),
            is_requested: true,
            split: None,
            left: None,
        };
        Self { nodes: vec![root] }
    }

    /// Returns true if the tree has not had its first round.
    pub(super) fn is_new(&self) -> bool {
        matches!(&self.nodes[..], [root] if root.is_requested && root.total.is_empty())
    }

    /// Returns `(left child, parent)` for the expansions that created the nodes from index `first` on, in order.
    pub(super) fn expansions_from(&self, first: usize) -> Vec<(usize, usize)> {
        let nodes = self.nodes.iter().enumerate();
        let expansions = nodes.filter_map(|(index, node)| Some((node.left? as usize, index)));
        let mut expansions = Vec::from_iter(expansions.filter(|(left, _)| *left >= first));
        expansions.sort_unstable();
        expansions
    }

    /// Returns `(parent, left child, child with fewer rows)` for each pair of siblings in which at least one
    /// is requested, ordered by child index.
    pub(super) fn histogram_requests<S: SplitStats>(&self) -> Vec<(usize, usize, usize)> {
        let children = |(index, node): (usize, &CandidateNode)| {
            let left = node.left? as usize;
            let [first, second] = [left, left + 1].map(|child| &self.nodes[child]);
            let small = if S::count(&first.total) <= S::count(&second.total) { left } else { left + 1 };
            (first.is_requested || second.is_requested).then_some((index, left, small))
        };
        let mut requests: Vec<_> = self.nodes.iter().enumerate().filter_map(children).collect();
        requests.sort_unstable_by_key(|&(_, left, _)| left);
        requests
    }

    /// Returns the nodes that have a split but whose children are not both evaluated yet.
    pub(super) fn unexpanded_nodes(&self) -> impl Iterator<Item = usize> {
        let is_requested = |child: u32| self.nodes[child as usize].is_requested;
        let is_open = move |node: &CandidateNode| {
            node.split.is_some() && node.left.is_none_or(|left| is_requested(left) || is_requested(left + 1))
        };
        self.nodes.iter().enumerate().filter(move |(_, node)| is_open(node)).map(|(index, _)| index)
    }

    /// Returns true if all child and feature indices are in range and all totals have `channels` values. This
    /// keeps a corrupt message from making a worker panic.
    pub(super) fn is_valid(&self, bins: &Bins, channels: usize) -> bool {
        let is_valid_node = |(i, node): (usize, &CandidateNode)| {
            let split_is_valid = node.split.as_ref().is_none_or(|split| {
                (split.feature as usize) < bins.width() && split.left_total.len() == channels
            });
            let children_are_valid = node.left.is_none_or(|left| {
                node.split.is_some() && left as usize > i && (left as usize) + 1 < self.nodes.len()
            });
            let total_is_valid = node.total.len() == channels || node.total.is_empty() && self.is_new();
            split_is_valid && children_are_valid && total_is_valid
        };
        !self.nodes.is_empty() && self.nodes.iter().enumerate().all(is_valid_node)
    }

    /// Sets the summed statistics of the root.
    pub(super) fn set_root(&mut self, total: &[i64]) {
        self.nodes[0].total = total.to_vec();
    }

    /// Finds a node's best split from its histogram over all shards, which has only the features in `owned`. Gives the
    /// histogram back.
    pub(super) fn find_split_within<S: SplitStats>(
        &self,
        grower: &TreeGrower<S>,
        index: usize,
        histogram: Histogram,
        owned: &Range<usize>,
    ) -> (Option<(SplitRank, NodeSplit)>, Histogram) {
        let total = &self.nodes[index].total;
        let open = self.open_node(grower, index, total, histogram);
        let finder = SplitFinder { grower, node: &open, rows: &[] };
        let found = match grower.limits.allows_split(S::count(total), open.depth) {
            true => finder.best_split_within(owned, &mut Scratch::new(grower.table, grower.stats)),
            false => None,
        };
        let histogram = histogram_of(open);
        let with_totals = |(rank, split): (SplitRank, BinSplit)| {
            (rank, NodeSplit::new::<S>(split, total, histogram.feature(grower.table, split.feature)))
        };
        (found.map(with_totals), histogram)
    }

    fn open_node<S: SplitStats>(
        &self,
        grower: &TreeGrower<S>,
        index: usize,
        total: &[i64],
        histogram: Histogram,
    ) -> OpenNode<S> {
        let CandidateNode { path, depth, .. } = self.nodes[index];
        let mut node_total = grower.stats.zero();
        node_total.as_mut().copy_from_slice(total);
        let range = grower
            .stats
            .constraints()
            .map_or(StepRange::ANY, |constraints| self.step_range(constraints, index));
        OpenNode {
            path,
            depth: depth as usize,
            range,
            total: node_total,
            sums: NodeSums::Unpacked(histogram),
        }
    }

    /// Returns the steps that monotone constraints allow a node, which follow from its ancestors' splits.
    fn step_range(&self, constraints: Constraints, index: usize) -> StepRange {
        let from_parent = |(parent, node): (usize, &CandidateNode)| {
            let left = node.left? as usize;
            let side = index.checked_sub(left).filter(|&side| side < 2)?;
            let feature = node.split.as_ref()?.feature as usize;
            let totals = [left, left + 1].map(|child| &self.nodes[child].total[..]);
            Some(constraints.child_ranges(self.step_range(constraints, parent), feature, totals)[side])
        };
        self.nodes[..index].iter().enumerate().find_map(from_parent).unwrap_or(StepRange::ANY)
    }

    /// Records the result of a node's split search.
    pub(super) fn record_split(&mut self, index: usize, split: Option<NodeSplit>) {
        let node = &mut self.nodes[index];
        node.is_requested = false;
        node.split = split;
    }

    /// Returns the finished tree, or requests more nodes for the next round and returns `None`. `budget` limits the
    /// number of histograms that they take.
    pub(super) fn grow<S: SplitStats>(
        &mut self,
        stats: &S,
        bins: &Bins,
        limits: &TreeLimits,
        budget: usize,
    ) -> Option<Tree> {
        loop {
            let replay = self.replay(limits);
            if replay.unresolved.is_empty() {
                return Some(self.finish(stats, bins, limits, &replay));
            }
            let batch = batch_len(replay.unresolved.len(), limits, budget);
            for &index in replay.unresolved.iter().take(batch) {
                self.expand::<S>(index, limits);
            }
            // If the limits forbid splitting any of the new children, nothing was requested, and the replay
            // can continue without another round.
            if self.nodes.iter().any(|node| node.is_requested) {
                return None;
            }
        }
    }

    /// Appends the two children of a node that has a split, and requests those that the limits allow to be
    /// split.
    fn expand<S: SplitStats>(&mut self, index: usize, limits: &TreeLimits) {
        let parent = &self.nodes[index];
        let Some(split) = &parent.split else { return };
        // The children's totals follow from the parent's split, so the limits can be checked without a round.
        let left_total = split.left_total.clone();
        let mut right_total = parent.total.clone();
        add_all(&mut right_total, &left_total, -1);
        let path = parent.path;
        let depth = parent.depth + 1;
        let child = |side, total: Vec<i64>| CandidateNode {
            path: rng::draw(path, side),
            depth,
            is_requested: limits.allows_split(S::count(&total), depth as usize),
            total,
            split: None,
            left: None,
        };
        let children = [child(0, left_total), child(1, right_total)];
        self.nodes[index].left = Some(self.nodes.len() as u32);
        self.nodes.extend(children);
    }

    /// Replays the split order of one machine. A node whose children are not evaluated yet is treated as if
    /// they had no splits, and is listed as unresolved.
    fn replay(&self, limits: &TreeLimits) -> GrowthReplay {
        let mut replay = GrowthReplay { candidates: vec![0], splits: Vec::new(), unresolved: Vec::new() };
        let mut queue = BinaryHeap::new();
        let next = |position, index: usize| {
            self.nodes[index].gain().map(|gain| (SplitPriority::new(gain, position), index))
        };
        queue.extend(next(0, 0));
        while let Some((SplitPriority { node: Reverse(position), .. }, index)) = queue.pop() {
            // The tree starts with one leaf, and each split adds one.
            if replay.splits.len() + 1 >= limits.max_leaves {
                break;
            }
            // Ties are broken by position in the replay, which is the node's index on one machine. The
            // candidate index would depend on the order of speculation.
            let children = replay.candidates.len();
            replay.splits.push((position, children));
            let is_last = replay.splits.len() + 1 == limits.max_leaves;
            match self.nodes[index].left {
                Some(left) => {
                    let left = left as usize;
                    replay.candidates.extend([left, left + 1]);
                    queue.extend(next(children, left));
                    queue.extend(next(children + 1, left + 1));
                }
                None => {
                    replay.candidates.extend([usize::MAX; 2]);
                    // The children of the last split stay leaves, so their gains do not matter.
                    if !is_last {
                        replay.unresolved.push(index);
                    }
                }
            }
        }
        replay
    }

    /// Builds the final tree from a replay that has no unresolved nodes.
    fn finish<S: SplitStats>(
        &mut self,
        stats: &S,
        bins: &Bins,
        limits: &TreeLimits,
        replay: &GrowthReplay,
    ) -> Tree {
        let mut candidates = replay.candidates.clone();
        for &(position, children) in &replay.splits {
            // Only the last split can still lack children. They stay leaves, so their totals are all that is
            // needed.
            if self.nodes[candidates[position]].left.is_none() {
                self.expand::<S>(candidates[position], limits);
            }
            let left = self.nodes[candidates[position]].left.map_or(0, |left| left as usize);
            candidates[children] = left;
            candidates[children + 1] = left + 1;
        }
        let leaf = |&index: &usize| {
            let mut total = stats.zero();
            total.as_mut().copy_from_slice(&self.nodes[index].total);
            GrowingNode::Leaf { total }
        };
        let mut nodes = candidates.iter().map(leaf).collect::<Vec<GrowingNode<S>>>();
        for &(position, left) in &replay.splits {
            if let Some(split) = &self.nodes[candidates[position]].split {
                nodes[position] = GrowingNode::Split {
                    feature: split.feature as usize,
                    bin: usize::from(split.bin),
                    missing_left: split.missing_left,
                    gain: split.gain,
                    left,
                    right: left + 1,
                };
            }
        }
        let constrained = stats.constraints().map(|constraints| constraints.node_values(stats, &nodes));
        let leaf_values = |leaf: usize, total: &S::Total| {
            Ok(constrained.as_ref().map_or_else(|| stats.leaf_values(total), |values| vec![values[leaf]]))
        };
        let Ok((tree, _)) = build_tree::<S, Infallible>(TreeWriter::new(1), bins, &nodes, leaf_values);
        tree
    }
}
