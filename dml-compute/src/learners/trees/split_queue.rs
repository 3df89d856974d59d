//! A tree while threads grow it: which leaves wait, which were parted ahead of their turn, and whose turn it is.
//!
//! Leaves are split in one order, whoever parts them and when: so a thread need not wait for the others after each leaf,
//! but takes one that is likely to be next. On a busy machine, where a thread may stand still for milliseconds, that is
//! most of what there is to gain.

use std::{cmp::Reverse, collections::BinaryHeap, ops::Range};

use super::{
    grow::{GrowingNode, OpenNode},
    histogram::Histogram,
    split::BinSplit,
    stats::SplitStats,
};

/// Of the leaves that a tree may yet have, not more than one in so many is parted ahead: with fewer to come, others may
/// come before.
const AHEAD_OF: usize = 3;
/// However many there are, no more are looked through for one to part.
const MOST_AHEAD: usize = 64;
/// From how many rows on a leaf is worth to be parted ahead: to take one costs a thread some time, too.
const LARGE: usize = 512;

/// When it is a node's turn: that of greater urgency comes first, of equals the one that the tree had first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SplitPriority {
    urgency: i64,
    pub(super) node: Reverse<usize>,
}

impl SplitPriority {
    pub(super) fn new(urgency: f64, at: usize) -> Self {
        let bits = urgency.to_bits() as i64;
        // Whole numbers in the order of `total_cmp`.
        Self { urgency: bits ^ ((bits >> 63) as u64 >> 1) as i64, node: Reverse(at) }
    }
}

/// A leaf with its best split and its rows.
pub(super) struct PendingLeaf<'r, S: SplitStats> {
    pub(super) node: OpenNode<S>,
    /// None if it stays a leaf.
    pub(super) split: Option<BinSplit>,
    pub(super) rows: &'r mut [u32],
    /// As long as the rows.
    pub(super) scratch: &'r mut [u32],
}

/// What a leaf becomes.
pub(super) struct PartitionedLeaf<'r, S: SplitStats> {
    pub(super) split: BinSplit,
    /// Where blanks have gone.
    pub(super) missing_left: bool,
    /// The left and the right child.
    pub(super) children: [PendingLeaf<'r, S>; 2],
}

/// A leaf to part.
pub(super) struct PartitionJob<'r, S: SplitStats> {
    pub(super) node: usize,
    pub(super) leaf: PendingLeaf<'r, S>,
    /// Whether it is the last to be split: nothing is asked of its children then.
    pub(super) is_last: bool,
    /// How many numbers the histograms of all leaves hold that nobody is at.
    pub(super) histogram_cells: usize,
}

/// A tree on its way.
pub(super) struct SplitQueue<'r, S: SplitStats> {
    pub(super) nodes: Vec<GrowingNode<S>>,
    /// Where the rows of each branch are.
    pub(super) ranges: Vec<Range<usize>>,
    /// How many threads are at work on it.
    pub(super) threads: usize,
    /// 0 is no limit.
    max_leaves: usize,
    leaves: usize,
    /// The leaves that may be split.
    queue: BinaryHeap<SplitPriority>,
    /// By branch, those of them that nobody has parted,
    waiting: Vec<Option<Box<PendingLeaf<'r, S>>>>,
    /// and how many of those are large.
    large: usize,
    /// By branch, those that were parted before their turn.
    parted: Vec<Option<Box<PartitionedLeaf<'r, S>>>>,
    /// How many numbers the histograms of both hold.
    kept: usize,
}

impl<'r, S: SplitStats> SplitQueue<'r, S> {
    pub(super) fn new(root: PendingLeaf<'r, S>, max_leaves: usize) -> Self {
        let mut growth = Self {
            nodes: Vec::new(),
            ranges: Vec::new(),
            threads: 1,
            max_leaves,
            leaves: 1,
            queue: BinaryHeap::new(),
            waiting: Vec::new(),
            large: 0,
            parted: Vec::new(),
            kept: 0,
        };
        growth.add(root, 0);
        growth
    }

    /// Gives the tree a leaf whose rows begin there.
    fn add(&mut self, leaf: PendingLeaf<'r, S>, start: usize) {
        let at = self.nodes.len();
        self.nodes.push(GrowingNode::Leaf { total: leaf.node.total.clone() });
        self.ranges.push(start..start + leaf.rows.len());
        self.waiting.push(None);
        self.parted.push(None);
        if let Some(split) = &leaf.split {
            // Without a limit on leaves their order does not matter.
            let urgency = if self.max_leaves > 0 { split.gain } else { -(leaf.rows.len() as f64) };
            self.queue.push(SplitPriority::new(urgency, at));
            self.kept += leaf.kept();
            self.large += usize::from(leaf.is_large());
            self.waiting[at] = Some(Box::new(leaf));
        }
    }

    /// Takes in what a leaf becomes, and splits all whose turn it is.
    pub(super) fn complete(&mut self, at: usize, halves: PartitionedLeaf<'r, S>) {
        self.kept += halves.kept();
        self.parted[at] = Some(Box::new(halves));
        while self.leaves != self.max_leaves
            && let Some(SplitPriority { node: Reverse(at), .. }) = self.queue.peek().copied()
            && let Some(halves) = self.parted[at].take()
        {
            self.queue.pop();
            self.kept -= halves.kept();
            self.leaves += 1;
            let PartitionedLeaf { split: BinSplit { feature, bin, gain, .. }, missing_left, children } =
                *halves;
            let left = self.nodes.len();
            self.nodes[at] = GrowingNode::Split { feature, bin, missing_left, gain, left, right: left + 1 };
            let mut start = self.ranges[at].start;
            for child in children {
                let end = start + child.rows.len();
                self.add(child, start);
                start = end;
            }
        }
    }

    /// The leaf to part now: that whose turn it is, or one that is likely to be next.
    pub(super) fn next_job(&mut self) -> Option<PartitionJob<'r, S>> {
        if self.leaves == self.max_leaves {
            return None;
        }
        // Beside the two that the next one becomes.
        let more = self.max_leaves.wrapping_sub(self.leaves + 1);
        let first = self.queue.peek()?.node.0;
        let at = match self.waiting[first].is_some() {
            true => first,
            false => self.next_ahead((more / AHEAD_OF).min(MOST_AHEAD))?,
        };
        let leaf = *self.waiting[at].take()?;
        self.kept -= leaf.kept();
        self.large -= usize::from(leaf.is_large());
        Some(PartitionJob { node: at, leaf, is_last: more == 0, histogram_cells: self.kept })
    }

    /// The first that waits and is large, if not more than so many come before it.
    fn next_ahead(&mut self, most: usize) -> Option<usize> {
        if !self.has_more() {
            return None;
        }
        let mut passed = Vec::new();
        let mut found = None;
        while found.is_none()
            && passed.len() <= most
            && let Some(turn) = self.queue.pop()
        {
            passed.push(turn);
            found = self.waiting[turn.node.0].as_ref().filter(|leaf| leaf.is_large()).map(|_| turn.node.0);
        }
        self.queue.extend(passed);
        found
    }

    /// Whether there may be something to do for one more thread.
    pub(super) fn has_more(&self) -> bool {
        self.large > 0
    }
}

impl<S: SplitStats> PendingLeaf<'_, S> {
    /// Whether it is worth a thread's while to part it ahead.
    fn is_large(&self) -> bool {
        self.rows.len() >= LARGE
    }

    fn kept(&self) -> usize {
        self.node.histogram.as_ref().map_or(0, Histogram::size)
    }
}

impl<S: SplitStats> PartitionedLeaf<'_, S> {
    fn kept(&self) -> usize {
        self.children.iter().map(PendingLeaf::kept).sum()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_most_urgent_comes_first_and_of_equals_the_first(a: f64, b: f64, at in 0..9usize, other in 0..9usize) {
            let expected = a.total_cmp(&b).then(other.cmp(&at));
            prop_assert_eq!(SplitPriority::new(a, at).cmp(&SplitPriority::new(b, other)), expected);
        }
    }
}
