//! A tree on its way while many workers grow it, each from a shard of the rows.
//!
//! What is split first follows from gains, which follow from sums over all shards: one round a split would be too many.
//! So a round asks for the children of all nodes that may come to be split, and in the end the order in which one
//! machine would have gone decides which of them the tree has. Nobody's speed or number decides anything.

use std::{cmp::Reverse, collections::BinaryHeap};

use dml_core::rng;
use serde::{Deserialize, Serialize};

use super::{
    bins::Bins,
    grow::{GrowingNode, OpenNode, TreeGrower, TreeLimits, build_tree},
    histogram::Histogram,
    split::BinSplit,
    split_finder::Scratch,
    split_queue::SplitPriority,
    stats::{SplitStats, add_all},
    tree::Tree,
};

/// Of how many nodes the children are asked for in one round, if there are so many, and at most.
const LEAST_FORKS: usize = 4;
const MOST_FORKS: usize = 32;

/// The sums of how many nodes are wanted in one round at most, of a tree with so many leaves.
pub(crate) fn max_requested_nodes(max_leaves: usize) -> usize {
    2 * max_leaves.div_ceil(2).clamp(LEAST_FORKS, MOST_FORKS)
}

/// A node, which the tree may come to have or not.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct CandidateNode {
    /// Names the node, for random choices: follows from its place in the tree.
    pub(super) path: u64,
    depth: u32,
    /// The sums over its rows; of a root that was not seen yet, nothing.
    pub(super) total: Vec<i64>,
    pub(super) state: NodeState,
    /// Its best split, if it has one.
    pub(crate) split: Option<NodeSplit>,
    /// Where its children are, if they are here: the left one, and behind it the right one.
    pub(crate) left: Option<u32>,
}

/// What is known of a node, and what is wanted. Children are asked in the way that has served for their parent.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum NodeState {
    /// Nothing more is wanted.
    Resolved,
    /// The sums by bin of all features are wanted.
    NeedsHistogram,
    /// Shortlists have shown its best split.
    Shortlisted,
    /// Shortlists are wanted.
    NeedsShortlist,
    /// Shortlists have shown only that no split gains more than this. If that is too little for the tree, it is enough to know.
    Bounded(f64),
}

/// What is found for a node.
#[derive(Debug, PartialEq)]
pub(super) enum SplitOutcome {
    /// From all features: its best split, if it has one.
    Resolved(Option<NodeSplit>),
    /// See [`NodeState::Shortlisted`].
    Shortlisted(NodeSplit),
    /// See [`NodeState::Bounded`].
    Bounded(f64),
}

/// A split, and what goes left.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct NodeSplit {
    pub(crate) feature: u32,
    pub(crate) bin: u8,
    pub(crate) missing_left: bool,
    pub(super) gain: f64,
    left_total: Vec<i64>,
}

/// A tree on its way: the first of the nodes is the root, and children stand behind their parents.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct DistributedTree {
    pub(crate) nodes: Vec<CandidateNode>,
    /// Once the tree is finished, which nodes are its leaves, in its order.
    pub(crate) leaves: Vec<u32>,
}

impl CandidateNode {
    /// Whether shards are to tell of it.
    pub(super) fn is_requested(&self) -> bool {
        matches!(self.state, NodeState::NeedsHistogram | NodeState::NeedsShortlist)
    }

    /// What its best split gains, as far as that is known: never too little.
    pub(super) fn gain(&self) -> Option<f64> {
        if let NodeState::Bounded(most) = self.state {
            Some(most)
        } else {
            self.split.as_ref().map(|fork| fork.gain)
        }
    }
}

impl NodeSplit {
    /// A split of a node with these sums, altogether and by bin of the split's feature.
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
        let missing_left = split.missing_left.unwrap_or(S::count(&left) * 2 >= S::count(total));
        Self {
            feature: split.feature as u32,
            bin: split.bin as u8,
            missing_left,
            gain: split.gain,
            left_total: left,
        }
    }
}

/// How one machine would grow the tree, as far as it is known.
struct GrowthReplay {
    /// The tree's nodes in the order in which they come to be.
    buds: Vec<usize>,
    /// Which of them are split, and where their children are.
    forks: Vec<(usize, usize)>,
    /// Of which more must be known to go on: their children, or their split if that is in doubt.
    unknown: Vec<usize>,
}

impl DistributedTree {
    /// A root, of which nothing is known.
    pub(super) fn new(seed: u64, stage: NodeState) -> Self {
        let root =
            CandidateNode { path: seed, depth: 0, total: Vec::new(), state: stage, split: None, left: None };
        Self { nodes: vec![root], leaves: Vec::new() }
    }

    /// Whether nothing is known of it.
    pub(crate) fn is_new(&self) -> bool {
        matches!(&self.nodes[..], [root] if root.is_requested() && root.total.is_empty())
    }

    /// The nodes whose shortlists are wanted.
    pub(crate) fn shortlist_requests(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|&bud| self.nodes[bud].state == NodeState::NeedsShortlist)
    }

    /// The nodes of whose children one at least is wanted with all features, in the order of the children: each with the left
    /// child and with the one that has fewer rows.
    pub(crate) fn histogram_requests<S: SplitStats>(&self) -> Vec<(usize, usize, usize)> {
        let children = |(bud, node): (usize, &CandidateNode)| {
            let left = node.left? as usize;
            let [first, second] = [left, left + 1].map(|child| &self.nodes[child]);
            let small = if S::count(&first.total) <= S::count(&second.total) { left } else { left + 1 };
            [first.state, second.state].contains(&NodeState::NeedsHistogram).then_some((bud, left, small))
        };
        let mut parted: Vec<_> = self.nodes.iter().enumerate().filter_map(children).collect();
        parted.sort_unstable_by_key(|&(_, left, _)| left);
        parted
    }

    /// The nodes that have a split, but nothing is known of their children yet.
    pub(crate) fn unexpanded_nodes(&self) -> impl Iterator<Item = usize> {
        let is_wanted = |child: u32| self.nodes[child as usize].is_requested();
        let is_open = move |bud: &CandidateNode| {
            bud.split.is_some() && bud.left.is_none_or(|left| is_wanted(left) || is_wanted(left + 1))
        };
        self.nodes.iter().enumerate().filter(move |(_, bud)| is_open(bud)).map(|(bud, _)| bud)
    }

    /// Whether all nodes refer to such as there are, with features and sums as these: so that no state makes a worker
    /// panic.
    pub(crate) fn is_valid(&self, bins: &Bins, channels: usize) -> bool {
        let sound = |(i, bud): (usize, &CandidateNode)| {
            let fork = bud.split.as_ref().is_none_or(|fork| {
                (fork.feature as usize) < bins.width() && fork.left_total.len() == channels
            });
            let children = bud.left.is_none_or(|left| {
                bud.split.is_some() && left as usize > i && (left as usize) + 1 < self.nodes.len()
            });
            let total = bud.total.len() == channels || bud.total.is_empty() && self.is_new();
            fork && children && total
        };
        !self.nodes.is_empty() && self.nodes.iter().enumerate().all(sound)
    }

    /// What is learned of the root.
    pub(crate) fn set_root(&mut self, total: &[i64]) {
        self.nodes[0].total = total.to_vec();
    }

    /// Looks for the best split of a node with these sums by bin, which come back.
    pub(super) fn find_split<S: SplitStats>(
        &self,
        grower: &TreeGrower<S>,
        bud: usize,
        histogram: Histogram,
        scratch: &mut Scratch,
    ) -> (SplitOutcome, Histogram) {
        let CandidateNode { path, depth, total, .. } = &self.nodes[bud];
        let mut sums = grower.stats.zero();
        sums.as_mut().copy_from_slice(total);
        let open = OpenNode { path: *path, depth: *depth as usize, total: sums, histogram: Some(histogram) };
        let split = grower.find_split(&open, &[], scratch);
        let histogram = open.histogram.expect("it was given one");
        let fork = |split: BinSplit| {
            NodeSplit::new::<S>(split, total, histogram.feature(grower.table, split.feature))
        };
        (SplitOutcome::Resolved(split.map(fork)), histogram)
    }

    /// Takes what was found for a node.
    pub(super) fn record_outcome(&mut self, bud: usize, verdict: SplitOutcome) {
        let bud = &mut self.nodes[bud];
        (bud.state, bud.split) = match verdict {
            SplitOutcome::Resolved(fork) => (NodeState::Resolved, fork),
            SplitOutcome::Shortlisted(fork) => (NodeState::Shortlisted, Some(fork)),
            SplitOutcome::Bounded(most) => (NodeState::Bounded(most), None),
        };
    }

    /// The tree, if enough is known; else there are nodes that are wanted.
    pub(crate) fn grow<S: SplitStats>(&mut self, sums: &S, bins: &Bins, limits: &TreeLimits) -> Option<Tree> {
        loop {
            let replay = self.replay(limits);
            if replay.unknown.is_empty() {
                return Some(self.finish(sums, bins, limits, &replay));
            }
            // Those that come last may not come at all, once children of the first are known: to ask for all of them moves
            // half as much again. A few of them cost less than a round more.
            let likely = replay.unknown.len().div_ceil(if limits.is_depth_limited() { 1 } else { 2 });
            let most = likely.clamp(LEAST_FORKS, MOST_FORKS);
            for &bud in replay.unknown.iter().take(most) {
                match self.nodes[bud].split {
                    Some(_) => self.fork::<S>(bud, limits),
                    None => self.nodes[bud].state = NodeState::NeedsHistogram,
                }
            }
            if self.nodes.iter().any(CandidateNode::is_requested) {
                return None;
            }
        }
    }

    /// Puts the children of a node down, which has a split.
    fn fork<S: SplitStats>(&mut self, bud: usize, limits: &TreeLimits) {
        let parent = &self.nodes[bud];
        let Some(fork) = &parent.split else { return };
        let left_total = fork.left_total.clone();
        let mut right_total = parent.total.clone();
        add_all(&mut right_total, &left_total, -1);
        let (path, depth) = (parent.path, parent.depth + 1);
        let wanted = if parent.state == NodeState::Shortlisted {
            NodeState::NeedsShortlist
        } else {
            NodeState::NeedsHistogram
        };
        let child = |side, total: Vec<i64>| CandidateNode {
            path: rng::draw(path, side),
            depth,
            state: if limits.allows_split(S::count(&total), depth as usize) {
                wanted
            } else {
                NodeState::Resolved
            },
            total,
            split: None,
            left: None,
        };
        let children = [child(0, left_total), child(1, right_total)];
        self.nodes[bud].left = Some(self.nodes.len() as u32);
        self.nodes.extend(children);
    }

    /// Goes the way of one machine. Where children are not known, it goes on as if they had no splits.
    fn replay(&self, limits: &TreeLimits) -> GrowthReplay {
        let mut replay = GrowthReplay { buds: vec![0], forks: Vec::new(), unknown: Vec::new() };
        let mut queue = BinaryHeap::new();
        let next = |at, bud: usize| self.nodes[bud].gain().map(|gain| (SplitPriority::new(gain, at), bud));
        queue.extend(next(0, 0));
        while let Some((SplitPriority { node: Reverse(at), .. }, bud)) = queue.pop() {
            // The root is a leaf, and each split adds one.
            if replay.forks.len() + 1 >= limits.max_leaves {
                break;
            }
            // It is in doubt, and its turn may have come.
            if self.nodes[bud].split.is_none() {
                replay.unknown.push(bud);
                continue;
            }
            let children = replay.buds.len();
            replay.forks.push((at, children));
            let is_last = replay.forks.len() + 1 == limits.max_leaves;
            match self.nodes[bud].left {
                Some(left) => {
                    let left = left as usize;
                    replay.buds.extend([left, left + 1]);
                    queue.extend(next(children, left));
                    queue.extend(next(children + 1, left + 1));
                }
                None => {
                    replay.buds.extend([usize::MAX; 2]);
                    if !is_last {
                        replay.unknown.push(bud);
                    }
                }
            }
        }
        replay
    }

    /// Writes the tree, all splits of which are known.
    fn finish<S: SplitStats>(
        &mut self,
        sums: &S,
        bins: &Bins,
        limits: &TreeLimits,
        replay: &GrowthReplay,
    ) -> Tree {
        let mut buds = replay.buds.clone();
        for &(at, children) in &replay.forks {
            // Only the last split may have no children yet. Nothing is wanted of them.
            if self.nodes[buds[at]].left.is_none() {
                self.fork::<S>(buds[at], limits);
            }
            let left = self.nodes[buds[at]].left.map_or(0, |left| left as usize);
            buds[children] = left;
            buds[children + 1] = left + 1;
        }
        self.nodes.iter_mut().for_each(|bud| bud.state = NodeState::Resolved);
        let leaf = |&bud: &usize| {
            let mut total = sums.zero();
            total.as_mut().copy_from_slice(&self.nodes[bud].total);
            GrowingNode::Leaf { total }
        };
        let mut branches = buds.iter().map(leaf).collect::<Vec<GrowingNode<S>>>();
        for &(at, left) in &replay.forks {
            if let Some(fork) = &self.nodes[buds[at]].split {
                branches[at] = GrowingNode::Split {
                    feature: fork.feature as usize,
                    bin: usize::from(fork.bin),
                    missing_left: fork.missing_left,
                    gain: fork.gain,
                    left,
                    right: left + 1,
                };
            }
        }
        let (tree, leaves) = build_tree(sums, bins, &branches);
        self.leaves = leaves.into_iter().map(|leaf| buds[leaf] as u32).collect();
        tree
    }
}
