//! The single-machine tree builder. It repeatedly takes the leaf with the highest priority, partitions its
//! rows and finds the best splits of the two children.
//!
//! With a size limit, the priority is the gain (leaf-wise growth, as in LightGBM). Without one, the order
//! does not affect the tree, so the smallest leaf goes first, which keeps few histograms alive at once. A
//! large node is searched on a histogram of all features. A small node, or one that considers few features,
//! is searched one feature at a time from its rows. Both methods see the same integers and find the same
//! split.

use std::{ops::Range, sync::Mutex};

use dml_core::rng;
use rayon::Scope;

use super::{
    monotone::StepRange,
    partition::partition_rows,
    split::BinSplit,
    split_finder::{Scratch, SplitFinder},
    split_queue::{PartitionJob, PartitionedLeaf, PendingLeaf, SplitQueue},
};
use crate::{
    WorkError,
    trees::{
        binning::{binned::BinnedTable, bins::Bins},
        histograms::{
            histogram::node_total,
            node_sums::{MIN_PACKED_ROWS, NodeSums},
            stats::{SplitStats, add_all},
        },
        interrupt::{Interrupt, TimeSlice},
        stored::{
            compact::leaf_bytes,
            tree::{Tree, TreeWriter},
        },
    },
};

/// The minimum number of rows for which an unpacked histogram of all features is built.
pub(crate) const MIN_HISTOGRAM_ROWS: usize = 512;
/// The maximum number of classes for which a histogram of all features is built.
pub(crate) const MAX_HISTOGRAM_CHANNELS: usize = 64;
/// The budget for the histograms of open leaves, in `i64` values (64 MiB). Beyond it, statistics are
/// recomputed from the rows.
pub(crate) const MAX_CACHED_CELLS: usize = 1 << 23;
/// The histogram size from which two siblings are searched in parallel.
const PARALLEL_CELLS: usize = 1 << 13;
const NOT_POISONED: &str = "no thread panics while holding the queue's lock";

/// Limits on the size of a tree. For `max_leaves`, `max_depth` and `max_bytes`, 0 means no limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TreeLimits {
    pub(crate) max_leaves: usize,
    pub(crate) max_depth: usize,
    /// The minimum number of rows in a leaf.
    pub(crate) min_leaf: i64,
    /// The minimum number of rows needed to split a node.
    pub(crate) min_split: i64,
    /// The maximum size of the compact form. Growth ends at the first split that would exceed it.
    pub(crate) max_bytes: u64,
}

impl TreeLimits {
    /// Returns true if a node with this row count and depth may be split.
    pub(crate) fn allows_split(&self, rows: i64, depth: usize) -> bool {
        let at_max_depth = self.max_depth > 0 && depth >= self.max_depth;
        !at_max_depth && rows >= self.min_split && rows >= self.min_leaf * 2
    }

    /// Returns true if the leaf limit allows a complete tree of the maximum depth, so that splits do not
    /// compete for leaves.
    pub(crate) fn is_depth_limited(&self) -> bool {
        (1..=self.max_leaves.max(1).ilog2() as usize).contains(&self.max_depth)
    }
}

/// The random sampling of a node's candidate splits.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SplitSampling {
    /// The number of features to draw. More are drawn only if none of them has a split with gain.
    pub(crate) features: usize,
    /// If true, each feature is cut at one random threshold instead of the best one.
    pub(crate) random_cuts: bool,
    /// The seed of all random choices in the tree.
    pub(crate) seed: u64,
}

/// The inputs for growing one tree.
pub(crate) struct TreeGrower<'a, S: SplitStats> {
    pub(crate) bins: &'a Bins,
    pub(crate) table: &'a BinnedTable,
    pub(crate) stats: &'a S,
    pub(crate) limits: TreeLimits,
    pub(crate) sampling: SplitSampling,
    /// If true, several threads work on this tree. Otherwise the caller grows several trees in parallel.
    pub(crate) parallel: bool,
    pub(crate) interrupt: &'a Interrupt<'a>,
}

/// A finished tree, and the leaf that each training row reached.
pub(crate) struct GrownTree {
    pub(crate) tree: Tree,
    /// The rows, grouped by leaf. The order within a leaf is unspecified.
    pub(crate) rows: Vec<u32>,
    /// The range of `rows` of each leaf, in the order of the tree's leaves.
    pub(crate) leaves: Vec<Range<usize>>,
}

/// A node that may be split.
pub(crate) struct OpenNode<S: SplitStats> {
    pub(crate) depth: usize,
    /// The seed for the node's random choices, derived from its path from the root.
    pub(crate) path: u64,
    /// The steps that monotone constraints allow.
    pub(crate) range: StepRange,
    pub(crate) total: S::Total,
    pub(crate) sums: NodeSums,
}

/// A node of a tree under construction.
pub(crate) enum GrowingNode<S: SplitStats> {
    Leaf { total: S::Total },
    Split { feature: usize, bin: usize, missing_left: bool, gain: f64, left: usize, right: usize },
}

impl<S: SplitStats> TreeGrower<'_, S> {
    /// Grows a tree on `rows`, which must be in ascending order. `compact` selects the form of the result.
    pub(crate) fn grow(&self, mut rows: Vec<u32>, compact: bool) -> Result<GrownTree, WorkError> {
        self.interrupt.check()?;
        let mut buffer = vec![0; rows.len()];
        let sums = self.sums(&rows, 0);
        let total = node_total(self.table, self.stats, &rows, sums.unpacked());
        let open = OpenNode { depth: 0, path: self.sampling.seed, range: StepRange::ANY, total, sums };
        let split = self.find_split(&open, &rows, &mut Scratch::new(self.table, self.stats));
        let root = pending_leaf(open, split, &mut rows, &mut buffer);
        let mut queue = Mutex::new(SplitQueue::new(root, self.limits));
        loop {
            // A cancelled search may have missed splits, so check before trusting that the tree is finished.
            self.interrupt.check()?;
            let state = queue.get_mut().expect(NOT_POISONED);
            if state.is_finished() {
                break;
            }
            state.threads = 1;
            let slice = TimeSlice::start();
            match self.parallel {
                true => rayon::scope(|scope| self.work(&queue, slice, Some(scope))),
                false => self.work(&queue, slice, None),
            }
        }
        let SplitQueue { nodes, ranges, .. } = queue.into_inner().expect(NOT_POISONED);
        drop(buffer);
        let outputs = self.stats.leaf_values(&self.stats.zero()).len();
        let writer =
            if compact { TreeWriter::compact(outputs, nodes.len()) } else { TreeWriter::new(outputs) };
        let constrained =
            self.stats.constraints().map(|constraints| constraints.node_values(self.stats, &nodes));
        let leaf_values = |leaf: usize, total: &S::Total| {
            self.interrupt.check()?;
            if let Some(values) = &constrained {
                return Ok(vec![values[leaf]]);
            }
            Ok(self.stats.leaf_values(&self.restore_total(total.clone(), &rows[ranges[leaf].clone()])))
        };
        let (tree, leaves) = build_tree::<S, WorkError>(writer, self.bins, &nodes, leaf_values)?;
        Ok(GrownTree { tree, rows, leaves: leaves.into_iter().map(|leaf| ranges[leaf].clone()).collect() })
    }

    /// Returns a node's total, recomputing it if it was [released](SplitStats::release).
    fn restore_total(&self, total: S::Total, rows: &[u32]) -> S::Total {
        if total.as_ref().is_empty() { node_total(self.table, self.stats, rows, None) } else { total }
    }

    /// Partitions leaves until none is available or the time slice is over, and spawns another thread if there
    /// is work for it.
    fn work<'s, 'r: 's>(
        &'s self,
        queue: &'s Mutex<SplitQueue<'r, S>>,
        slice: TimeSlice,
        scope: Option<&Scope<'s>>,
    ) {
        let mut scratch = Scratch::new(self.table, self.stats);
        let mut done = None;
        loop {
            let should_stop = done.is_some() && slice.is_over();
            let mut state = queue.lock().expect(NOT_POISONED);
            if let Some((at, partitioned)) = done.take() {
                state.complete(at, partitioned);
            }
            let job = if should_stop { None } else { state.next_job() };
            let Some(PartitionJob { node: at, leaf, is_last, histogram_cells: cached_cells }) = job else {
                state.threads -= 1;
                return;
            };
            if let Some(scope) = scope
                && state.threads < rayon::current_num_threads()
                && state.has_more()
            {
                state.threads += 1;
                scope.spawn(move |scope| self.work(queue, slice, Some(scope)));
            }
            drop(state);
            done = Some((at, self.split_leaf(leaf, cached_cells, is_last, &mut scratch)));
        }
    }

    /// Partitions a leaf's rows and, unless this is the tree's last split, finds the best splits of its
    /// children.
    fn split_leaf<'r>(
        &self,
        leaf: PendingLeaf<'r, S>,
        cached_cells: usize,
        is_last: bool,
        scratch: &mut Scratch,
    ) -> PartitionedLeaf<'r, S> {
        let PendingLeaf { node: open, split, bytes, rows, scratch: buffer } = leaf;
        let mut large_total = self.restore_total(open.total, rows);
        let split = split.expect("only leaves with a split are queued");
        let missing = self.bins.missing_bin(split.feature);
        let left_count = partition_rows(self.table, rows, &split, missing, buffer, self.parallel);
        let (left_rows, right_rows) = rows.split_at_mut(left_count);
        let (left_buffer, right_buffer) = buffer.split_at_mut(left_count);
        let left_is_small = left_rows.len() <= right_rows.len();
        let (small_rows, large_rows) =
            if left_is_small { (&*left_rows, &*right_rows) } else { (&*right_rows, &*left_rows) };
        let is_final = is_last || open.depth + 1 == self.limits.max_depth;
        let [small, large] = if is_final {
            [NodeSums::None, NodeSums::None]
        } else {
            self.child_sums(open.sums, [small_rows, large_rows], cached_cells)
        };
        let small_total = node_total(self.table, self.stats, small_rows, small.unpacked());
        add_all(large_total.as_mut(), small_total.as_ref(), -1);
        let ((left_total, left), (right_total, right)) = match left_is_small {
            true => ((small_total, small), (large_total, large)),
            false => ((large_total, large), (small_total, small)),
        };
        // If the node has no missing values, those seen at prediction time go to the larger child.
        let missing_left = split.missing_left.unwrap_or(match self.stats.rules().compares_counts {
            true => S::count(left_total.as_ref()) >= S::count(right_total.as_ref()),
            false => left_rows.len() >= right_rows.len(),
        });
        let ranges = self.stats.constraints().map_or([open.range; 2], |constraints| {
            constraints.child_ranges(open.range, split.feature, [left_total.as_ref(), right_total.as_ref()])
        });
        let child = |side: usize, total, sums| OpenNode {
            depth: open.depth + 1,
            path: rng::draw(open.path, side as u64),
            range: ranges[side],
            total,
            sums,
        };
        let mut left = child(0, left_total, left);
        let mut right = child(1, right_total, right);
        let (left_split, right_split) = match is_last {
            true => (None, None),
            false => self.find_sibling_splits((&left, left_rows), (&right, right_rows), scratch),
        };
        // Beyond the budget, a compressed table builds histograms only for the search.
        if self.table.is_compressed() && cached_cells >= MAX_CACHED_CELLS {
            left.sums = NodeSums::None;
            right.sums = NodeSums::None;
        }
        let children = [
            pending_leaf(left, left_split, left_rows, left_buffer),
            pending_leaf(right, right_split, right_rows, right_buffer),
        ];
        PartitionedLeaf { split, missing_left, replaced_bytes: bytes, children }
    }

    /// Returns the best split of a node, or `None` if it has none or the limits forbid splitting it.
    pub(crate) fn find_split(
        &self,
        open: &OpenNode<S>,
        rows: &[u32],
        scratch: &mut Scratch,
    ) -> Option<BinSplit> {
        if !self.limits.allows_split(S::count(open.total.as_ref()), open.depth) {
            return None;
        }
        SplitFinder { grower: self, node: open, rows }.best_split(scratch)
    }

    /// Returns the best splits of two siblings, searching them in parallel if their histograms are large.
    fn find_sibling_splits(
        &self,
        (left, left_rows): (&OpenNode<S>, &[u32]),
        (right, right_rows): (&OpenNode<S>, &[u32]),
        scratch: &mut Scratch,
    ) -> (Option<BinSplit>, Option<BinSplit>) {
        let large = |open: &OpenNode<S>| open.sums.size() >= PARALLEL_CELLS;
        if self.parallel && large(left) && large(right) {
            let other = || self.find_split(right, right_rows, &mut Scratch::new(self.table, self.stats));
            rayon::join(|| self.find_split(left, left_rows, scratch), other)
        } else {
            (self.find_split(left, left_rows, scratch), self.find_split(right, right_rows, scratch))
        }
    }
}

/// Creates the queue entry of a node whose split search has finished.
fn pending_leaf<'r, S: SplitStats>(
    mut node: OpenNode<S>,
    split: Option<BinSplit>,
    rows: &'r mut [u32],
    scratch: &'r mut [u32],
) -> PendingLeaf<'r, S> {
    let bytes = leaf_bytes(S::leaf_len(&node.total));
    S::release(&mut node.total);
    if rows.len() < MIN_PACKED_ROWS {
        node.sums = NodeSums::None;
    }
    PendingLeaf { node, split, bytes, rows, scratch }
}

/// Writes `nodes`, whose first element is the root, as a [`Tree`]. `leaf_values` gets a leaf's index in `nodes`
/// and its total. Also returns that index for each of the tree's leaves, in order.
pub(crate) fn build_tree<S: SplitStats, E>(
    mut writer: TreeWriter,
    bins: &Bins,
    nodes: &[GrowingNode<S>],
    leaf_values: impl Fn(usize, &S::Total) -> Result<Vec<f64>, E>,
) -> Result<(Tree, Vec<usize>), E> {
    let mut leaves = Vec::new();
    // Each entry is a node to write and, for a right child, the index of its parent split.
    let mut stack = vec![(0, None)];
    while let Some((at, parent)) = stack.pop() {
        if let Some(parent) = parent {
            writer.right(parent);
        }
        match &nodes[at] {
            GrowingNode::Leaf { total } => {
                writer.leaf(&leaf_values(at, total)?);
                leaves.push(at);
            }
            GrowingNode::Split { feature, bin, missing_left, gain, left, right } => {
                let threshold = bins.threshold(*feature, *bin);
                let written = writer.split(*feature, threshold, *missing_left, *gain);
                stack.push((*right, Some(written)));
                stack.push((*left, None));
            }
        }
    }
    Ok((writer.finish(), leaves))
}

#[cfg(test)]
mod tests;
