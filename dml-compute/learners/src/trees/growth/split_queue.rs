//! The queue of leaves to split, shared by the threads that grow one tree.
//!
//! Splits are committed in a fixed priority order, regardless of which thread partitioned a leaf and when. A
//! thread therefore need not wait for the others after each leaf: it speculatively partitions one that is
//! likely to be split soon. On a busy machine, where a thread can stall for milliseconds, this provides most
//! of the parallel speedup.

use std::{cmp::Reverse, collections::BinaryHeap, ops::Range};

use super::{
    grow::{GrowingNode, OpenNode, TreeLimits},
    split::BinSplit,
};
use crate::trees::histograms::stats::SplitStats;

/// The lookahead is at most the remaining leaf budget divided by this. With few splits left, new leaves are
/// likely to displace a leaf that was partitioned speculatively.
const LOOKAHEAD_DIVISOR: usize = 3;
/// The maximum lookahead into the queue, regardless of the remaining leaf budget.
const MAX_LOOKAHEAD: usize = 64;
/// The minimum number of rows for speculative partitioning, which must outweigh its scheduling overhead.
const MIN_SPECULATIVE_ROWS: usize = 512;
/// The leaf limit from which leaves of any size are partitioned speculatively. Such a tree spends most of its time
/// on small leaves, whose cost depends more on the number of bins than on the number of rows.
const MANY_LEAVES: usize = 64;

/// A node's position in the split order: the highest priority first, and on a tie the node that was created
/// first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SplitPriority {
    priority: i64,
    pub(crate) node: Reverse<usize>,
}

impl SplitPriority {
    pub(crate) fn new(priority: f64, at: usize) -> Self {
        let bits = priority.to_bits() as i64;
        // Map the float to an integer that has the order of `total_cmp`.
        Self { priority: bits ^ ((bits >> 63) as u64 >> 1) as i64, node: Reverse(at) }
    }
}

/// A leaf with its best split and its rows.
pub(crate) struct PendingLeaf<'r, S: SplitStats> {
    pub(crate) node: OpenNode<S>,
    /// The best split, or `None` if the node stays a leaf.
    pub(crate) split: Option<BinSplit>,
    /// The bytes that the leaf adds to the compact form of the tree.
    pub(crate) bytes: u64,
    pub(crate) rows: &'r mut [u32],
    /// A partition buffer of the same length as `rows`.
    pub(crate) scratch: &'r mut [u32],
}

/// The result of partitioning a leaf.
pub(crate) struct PartitionedLeaf<'r, S: SplitStats> {
    pub(crate) split: BinSplit,
    /// The direction of missing values.
    pub(crate) missing_left: bool,
    /// The [`PendingLeaf::bytes`] of the leaf that the children replace.
    pub(super) replaced_bytes: u64,
    /// The left and the right child.
    pub(crate) children: [PendingLeaf<'r, S>; 2],
}

/// A leaf that a thread should partition.
pub(crate) struct PartitionJob<'r, S: SplitStats> {
    pub(crate) node: usize,
    pub(crate) leaf: PendingLeaf<'r, S>,
    /// True if this is the tree's last split, so that its children need no split search.
    pub(crate) is_last: bool,
    /// The total size of the histograms in the queue, excluding leaves that a thread is working on.
    pub(super) histogram_cells: usize,
}

/// A tree under construction, with its leaves that wait to be split.
pub(crate) struct SplitQueue<'r, S: SplitStats> {
    pub(crate) nodes: Vec<GrowingNode<S>>,
    /// The range of rows of each node.
    pub(crate) ranges: Vec<Range<usize>>,
    /// The number of threads that are working on the tree.
    pub(crate) threads: usize,
    limits: TreeLimits,
    leaves: usize,
    /// The size of the compact form of the tree so far.
    bytes: u64,
    /// True once the tree has reached its limit on leaves or bytes.
    is_full: bool,
    /// The leaves that have a split, in priority order.
    queue: BinaryHeap<SplitPriority>,
    /// The queued leaves that no thread has taken yet, indexed by node.
    waiting: Vec<Option<Box<PendingLeaf<'r, S>>>>,
    /// The number of large leaves in `waiting`.
    large_waiting: usize,
    /// The queued leaves that are partitioned but not yet committed, indexed by node.
    partitioned: Vec<Option<Box<PartitionedLeaf<'r, S>>>>,
    /// The total size of the histograms in `waiting` and `partitioned`.
    histogram_cells: usize,
}

impl<'r, S: SplitStats> SplitQueue<'r, S> {
    pub(crate) fn new(root: PendingLeaf<'r, S>, limits: TreeLimits) -> Self {
        let mut queue = Self {
            nodes: Vec::new(),
            ranges: Vec::new(),
            threads: 0,
            limits,
            leaves: 1,
            bytes: root.bytes,
            is_full: limits.max_leaves == 1,
            queue: BinaryHeap::new(),
            waiting: Vec::new(),
            large_waiting: 0,
            partitioned: Vec::new(),
            histogram_cells: 0,
        };
        queue.add(root, 0);
        queue
    }

    /// Adds a leaf whose rows start at offset `start`.
    fn add(&mut self, leaf: PendingLeaf<'r, S>, start: usize) {
        let at = self.nodes.len();
        self.nodes.push(GrowingNode::Leaf { total: leaf.node.total.clone() });
        self.ranges.push(start..start + leaf.rows.len());
        self.waiting.push(None);
        self.partitioned.push(None);
        if let Some(split) = &leaf.split {
            // Without a size limit the order does not affect the tree, so the smallest leaf goes first.
            let has_limit = self.limits.max_leaves > 0 || self.limits.max_bytes > 0;
            let priority = if has_limit { split.gain } else { -(leaf.rows.len() as f64) };
            self.queue.push(SplitPriority::new(priority, at));
            self.histogram_cells += leaf.histogram_cells();
            self.large_waiting += usize::from(leaf.is_large(&self.limits));
            self.waiting[at] = Some(Box::new(leaf));
        }
    }

    /// Records a partitioned leaf, then commits splits in priority order for as long as the next one is
    /// ready.
    pub(crate) fn complete(&mut self, at: usize, result: PartitionedLeaf<'r, S>) {
        self.histogram_cells += result.histogram_cells();
        self.partitioned[at] = Some(Box::new(result));
        while !self.is_full
            && let Some(SplitPriority { node: Reverse(at), .. }) = self.queue.peek().copied()
            && let Some(result) = self.partitioned[at].take()
        {
            self.queue.pop();
            self.histogram_cells -= result.histogram_cells();
            self.bytes += result.children.iter().map(|child| child.bytes).sum::<u64>();
            self.bytes -= result.replaced_bytes;
            if self.limits.max_bytes > 0 && self.bytes > self.limits.max_bytes {
                self.is_full = true;
                return;
            }
            self.leaves += 1;
            self.is_full = self.leaves == self.limits.max_leaves;
            let PartitionedLeaf {
                split: BinSplit { feature, bin, gain, .. }, missing_left, children, ..
            } = *result;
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

    /// Takes the next leaf to partition: the head of the queue or, if that is taken, one that is likely to
    /// follow soon.
    pub(super) fn next_job(&mut self) -> Option<PartitionJob<'r, S>> {
        if self.is_full {
            return None;
        }
        // The number of splits that remain after the next one. Without a leaf limit, this wraps to a huge
        // value.
        let remaining_splits = self.limits.max_leaves.wrapping_sub(self.leaves + 1);
        let first = self.queue.peek()?.node.0;
        let at = match self.waiting[first].is_some() {
            true => first,
            false => self.next_speculative((remaining_splits / LOOKAHEAD_DIVISOR).min(MAX_LOOKAHEAD))?,
        };
        let leaf = *self.waiting[at].take()?;
        self.histogram_cells -= leaf.histogram_cells();
        self.large_waiting -= usize::from(leaf.is_large(&self.limits));
        Some(PartitionJob {
            node: at,
            leaf,
            is_last: remaining_splits == 0,
            histogram_cells: self.histogram_cells,
        })
    }

    /// Returns the first large waiting leaf that has at most `lookahead` leaves ahead of it in the queue.
    fn next_speculative(&mut self, lookahead: usize) -> Option<usize> {
        if !self.has_more() {
            return None;
        }
        let mut popped = Vec::new();
        let mut found = None;
        while found.is_none()
            && popped.len() <= lookahead
            && let Some(entry) = self.queue.pop()
        {
            popped.push(entry);
            found = self.waiting[entry.node.0]
                .as_ref()
                .filter(|leaf| leaf.is_large(&self.limits))
                .map(|_| entry.node.0);
        }
        self.queue.extend(popped);
        found
    }

    /// Returns true if no more splits will be committed.
    pub(super) fn is_finished(&self) -> bool {
        self.is_full || self.queue.is_empty()
    }

    /// Returns true if there may be work for another thread.
    pub(super) fn has_more(&self) -> bool {
        self.large_waiting > 0
    }
}

impl<S: SplitStats> PendingLeaf<'_, S> {
    /// Returns true if the leaf is large enough to partition speculatively.
    fn is_large(&self, limits: &TreeLimits) -> bool {
        self.rows.len() >= MIN_SPECULATIVE_ROWS || limits.max_leaves >= MANY_LEAVES
    }

    fn histogram_cells(&self) -> usize {
        self.node.sums.size()
    }
}

impl<S: SplitStats> PartitionedLeaf<'_, S> {
    fn histogram_cells(&self) -> usize {
        self.children.iter().map(PendingLeaf::histogram_cells).sum()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn higher_priority_comes_first_and_ties_go_to_the_older_node(a: f64, b: f64, at in 0..9usize, other in 0..9usize) {
            let expected = a.total_cmp(&b).then(other.cmp(&at));
            prop_assert_eq!(SplitPriority::new(a, at).cmp(&SplitPriority::new(b, other)), expected);
        }
    }
}
