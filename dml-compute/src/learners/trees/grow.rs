//! Grows one tree: open leaves wait in order, the first is split, its rows are parted, its children are asked for their
//! best splits.
//!
//! With a limit on leaves the order is that of gain (leaf-wise growth, as in LightGBM); without one it does not matter
//! to the tree, and the smallest leaf comes first, so that few histograms are alive at once. A large node is judged by
//! a histogram of all features, a small one (or one that looks at few features) feature by feature from its rows;
//! both see the same integers, so that the choice never shows.

use std::{ops::Range, sync::Mutex};

use dml_core::rng;
use rayon::Scope;

use super::{
    binned::BinnedTable,
    bins::Bins,
    histogram::{Histogram, node_total},
    partition::partition_rows,
    split::BinSplit,
    split_finder::{Scratch, SplitFinder},
    split_queue::{PartitionJob, PartitionedLeaf, PendingLeaf, SplitQueue},
    stats::{SplitStats, add_all},
    tree::{Tree, TreeWriter},
};

/// Nodes with fewer rows are judged without a histogram.
const MIN_HISTOGRAM_ROWS: usize = 512;
/// How many numbers the histograms of open leaves may hold together (64 MiB); beyond it they are made anew.
const MAX_KEPT: usize = 1 << 23;
/// From how many cells of a histogram on threads share two children.
const PARALLEL_CELLS: usize = 1 << 12;
const UNHARMED: &str = "nobody panics while holding it";

/// How far a tree may grow. For the first two, 0 is no limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TreeLimits {
    pub(crate) max_leaves: usize,
    pub(crate) max_depth: usize,
    /// How many rows each leaf must have.
    pub(crate) min_leaf: i64,
    /// How many rows a node must have to be split.
    pub(crate) min_split: i64,
}

impl TreeLimits {
    /// Whether a node of so many rows in this depth may be split.
    pub(super) fn allows_split(&self, rows: i64, depth: usize) -> bool {
        let deep = self.max_depth > 0 && depth >= self.max_depth;
        !deep && rows >= self.min_split && rows >= self.min_leaf * 2
    }

    /// Whether a tree may have all leaves that its depth allows, so that no split keeps another from being made.
    pub(super) fn is_depth_limited(&self) -> bool {
        (1..=self.max_leaves.max(1).ilog2() as usize).contains(&self.max_depth)
    }
}

/// Which questions a node looks at.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SplitSampling {
    /// How many features, in random order; more only if none of them gains.
    pub(crate) features: usize,
    /// Whether each feature is cut at one random place instead of the best one.
    pub(crate) random_cuts: bool,
    /// The source of all chance.
    pub(crate) seed: u64,
}

/// What a tree is grown from.
pub(crate) struct TreeGrower<'a, S: SplitStats> {
    pub(crate) bins: &'a Bins,
    pub(crate) table: &'a BinnedTable,
    pub(crate) stats: &'a S,
    pub(crate) limits: TreeLimits,
    pub(crate) choice: SplitSampling,
    /// Whether threads share the work on one tree, rather than grow trees side by side.
    pub(crate) parallel: bool,
}

/// A tree, and where its rows ended.
pub(crate) struct GrownTree {
    pub(crate) tree: Tree,
    /// The rows, leaf by leaf; within a leaf in any order.
    pub(crate) rows: Vec<u32>,
    /// The range of `rows` of each leaf, in the order of the tree's leaves.
    pub(crate) leaves: Vec<Range<usize>>,
}

/// A node that may be split.
pub(super) struct OpenNode<S: SplitStats> {
    pub(super) depth: usize,
    /// Names the node, for random choices: follows from its place in the tree.
    pub(super) path: u64,
    pub(super) total: S::Total,
    pub(super) histogram: Option<Histogram>,
}

/// A node while the tree grows.
pub(super) enum GrowingNode<S: SplitStats> {
    Leaf { total: S::Total },
    Split { feature: usize, bin: usize, missing_left: bool, gain: f64, left: usize, right: usize },
}

impl<S: SplitStats> TreeGrower<'_, S> {
    /// The tree of these rows, which ascend.
    pub(crate) fn grow(&self, mut rows: Vec<u32>) -> GrownTree {
        let mut room = vec![0; rows.len()];
        let histogram = self.histogram(&rows, 0);
        let total = node_total(self.table, self.stats, &rows, histogram.as_ref());
        let open = OpenNode { depth: 0, path: self.choice.seed, total, histogram };
        let split = self.find_split(&open, &rows, &mut Scratch::new(self.table, self.stats));
        let root = PendingLeaf { node: open, split, rows: &mut rows, scratch: &mut room };
        let growth = Mutex::new(SplitQueue::new(root, self.limits.max_leaves));
        match self.parallel {
            true => rayon::scope(|scope| self.help(&growth, Some(scope))),
            false => self.help(&growth, None),
        }
        let SplitQueue { nodes: branches, ranges, .. } = growth.into_inner().expect(UNHARMED);
        drop(room);
        let (tree, leaves) = build_tree(self.stats, self.bins, &branches);
        GrownTree { tree, rows, leaves: leaves.into_iter().map(|leaf| ranges[leaf].clone()).collect() }
    }

    /// Parts leaves as long as there are some to part. Calls other threads if there are more.
    fn help<'s, 'r: 's>(&'s self, growth: &'s Mutex<SplitQueue<'r, S>>, scope: Option<&Scope<'s>>) {
        let mut scratch = Scratch::new(self.table, self.stats);
        let mut done = None;
        loop {
            let mut state = growth.lock().expect(UNHARMED);
            if let Some((at, halves)) = done.take() {
                state.complete(at, halves);
            }
            let Some(PartitionJob { node: at, leaf, is_last, histogram_cells: kept }) = state.next_job()
            else {
                state.threads -= 1;
                return;
            };
            if let Some(scope) = scope
                && state.threads < rayon::current_num_threads()
                && state.has_more()
            {
                state.threads += 1;
                scope.spawn(|scope| self.help(growth, Some(scope)));
            }
            drop(state);
            done = Some((at, self.part(leaf, kept, is_last, &mut scratch)));
        }
    }

    /// Parts a leaf and looks for the best splits of its children, unless it is the last to be split.
    fn part<'r>(
        &self,
        leaf: PendingLeaf<'r, S>,
        kept: usize,
        is_last: bool,
        scratch: &mut Scratch,
    ) -> PartitionedLeaf<'r, S> {
        let PendingLeaf { node: open, split, rows, scratch: room } = leaf;
        let split = split.expect("only leaves that have a split wait for it");
        let missing = self.bins.missing_bin(split.feature);
        let left_count = partition_rows(self.table, rows, &split, missing, room, self.parallel);
        let missing_left = split.missing_left.unwrap_or(left_count * 2 >= rows.len());
        let (left_rows, right_rows) = rows.split_at_mut(left_count);
        let (left_room, right_room) = room.split_at_mut(left_count);
        let left_is_small = left_rows.len() <= right_rows.len();
        let (small_rows, large_rows) =
            if left_is_small { (&*left_rows, &*right_rows) } else { (&*right_rows, &*left_rows) };
        let (small, large) =
            if is_last { (None, None) } else { self.children(open.histogram, small_rows, large_rows, kept) };
        let small_total = node_total(self.table, self.stats, small_rows, small.as_ref());
        let mut large_total = open.total;
        add_all(large_total.as_mut(), small_total.as_ref(), -1);
        let ((left_total, left), (right_total, right)) = match left_is_small {
            true => ((small_total, small), (large_total, large)),
            false => ((large_total, large), (small_total, small)),
        };
        let child = |side, total, histogram| OpenNode {
            depth: open.depth + 1,
            path: rng::draw(open.path, side),
            total,
            histogram,
        };
        let (left, right) = (child(0, left_total, left), child(1, right_total, right));
        let (left_split, right_split) = match is_last {
            true => (None, None),
            false => self.judge_both((&left, left_rows), (&right, right_rows), scratch),
        };
        let children = [
            PendingLeaf { node: left, split: left_split, rows: left_rows, scratch: left_room },
            PendingLeaf { node: right, split: right_split, rows: right_rows, scratch: right_room },
        ];
        PartitionedLeaf { split, missing_left, children }
    }

    fn histogram(&self, rows: &[u32], kept: usize) -> Option<Histogram> {
        // Sums of all features pay if most are looked at.
        let most = self.choice.features * 2 > self.table.width && self.table.width > 0;
        // With many classes a histogram may have more numbers than the rows have values.
        let (table, channels) = (self.table, self.stats.zero().as_ref().len());
        let is_full =
            S::PACKED || table.bin_offsets[table.width] as usize * channels <= rows.len() * table.width;
        let worthwhile = most && is_full && rows.len() >= MIN_HISTOGRAM_ROWS && kept < MAX_KEPT;
        worthwhile.then(|| Histogram::build(self.table, self.stats, rows, self.parallel))
    }

    /// The histograms of the smaller and the larger child: the larger is the parent's less the smaller.
    fn children(
        &self,
        parent: Option<Histogram>,
        small: &[u32],
        large: &[u32],
        kept: usize,
    ) -> (Option<Histogram>, Option<Histogram>) {
        let small_histogram = self.histogram(small, kept);
        let Some(mut histogram) = parent else { return (small_histogram, self.histogram(large, kept)) };
        if large.len() < MIN_HISTOGRAM_ROWS {
            return (small_histogram, None);
        }
        match &small_histogram {
            Some(small) => histogram.subtract(small),
            None => histogram.add_rows(self.table, self.stats, small, -1),
        }
        (small_histogram, Some(histogram))
    }

    /// Looks for the best split of a node with these rows, if it may be split at all.
    pub(super) fn find_split(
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

    fn judge_both(
        &self,
        (left, left_rows): (&OpenNode<S>, &[u32]),
        (right, right_rows): (&OpenNode<S>, &[u32]),
        scratch: &mut Scratch,
    ) -> (Option<BinSplit>, Option<BinSplit>) {
        let large = |open: &OpenNode<S>| open.histogram.as_ref().is_some_and(|h| h.size() >= PARALLEL_CELLS);
        if self.parallel && large(left) && large(right) {
            let other = || self.find_split(right, right_rows, &mut Scratch::new(self.table, self.stats));
            rayon::join(|| self.find_split(left, left_rows, scratch), other)
        } else {
            (self.find_split(left, left_rows, scratch), self.find_split(right, right_rows, scratch))
        }
    }
}

/// The tree of these branches, the first of which is the root; and which of them its leaves are, in its order.
pub(super) fn build_tree<S: SplitStats>(
    sums: &S,
    bins: &Bins,
    branches: &[GrowingNode<S>],
) -> (Tree, Vec<usize>) {
    let outputs = sums.leaf_values(&sums.zero()).len();
    let mut writer = TreeWriter::new(outputs);
    let mut leaves = Vec::new();
    // Each waiting node, with the split whose right child it is.
    let mut stack = vec![(0, None)];
    while let Some((at, parent)) = stack.pop() {
        if let Some(parent) = parent {
            writer.right(parent);
        }
        match &branches[at] {
            GrowingNode::Leaf { total } => {
                writer.leaf(&sums.leaf_values(total));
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
    (writer.finish(), leaves)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::learners::trees::{
        binned_tree::BinnedTree, histogram::tests::table, stats::GradientStats, tree::TreeNode,
    };

    fn grow(limits: TreeLimits, features: usize, rows: usize) -> (Tree, usize) {
        let (bins, table) = table(rows, 6);
        let mean = table.y.iter().sum::<f64>() / rows as f64;
        let residuals = table.y.iter().map(|y| y - mean).collect::<Vec<_>>();
        let sums = GradientStats::squared_error(&residuals, |_| 1);
        let choice = SplitSampling { features, random_cuts: false, seed: 5 };
        let grower = TreeGrower { bins: &bins, table: &table, stats: &sums, limits, choice, parallel: true };
        (grower.grow((0..rows as u32).collect()).tree, rows)
    }

    fn leaves(tree: &Tree) -> usize {
        tree.nodes().iter().filter(|node| matches!(node, TreeNode::Leaf { .. })).count()
    }

    const FREE: TreeLimits = TreeLimits { max_leaves: 0, max_depth: 0, min_leaf: 1, min_split: 2 };

    #[test]
    fn limits_hold() {
        assert_eq!(leaves(&grow(TreeLimits { max_leaves: 31, ..FREE }, 6, 3000).0), 31);
        assert_eq!(leaves(&grow(TreeLimits { max_depth: 3, ..FREE }, 6, 3000).0), 8);
        assert_eq!(leaves(&grow(TreeLimits { min_leaf: 1501, ..FREE }, 6, 3000).0), 1);
        assert!(leaves(&grow(TreeLimits { min_leaf: 100, ..FREE }, 6, 3000).0) <= 30);
    }

    #[test]
    fn the_order_of_growth_does_not_show() {
        let (by_size, rows) = grow(FREE, 6, 4000);
        let (by_gain, _) = grow(TreeLimits { max_leaves: rows, ..FREE }, 6, 4000);
        assert_eq!(by_size, by_gain);
        assert!(leaves(&by_size) > 1000);
    }

    #[test]
    fn few_features_still_find_the_one_that_matters() {
        let (bins, mut table) = table(100, 6);
        table.columns[..5].iter_mut().for_each(|column| column.fill(0));
        let sums = GradientStats::squared_error(&table.y, |_| 1);
        let choice = SplitSampling { features: 1, random_cuts: false, seed: 1 };
        let grower =
            TreeGrower { bins: &bins, table: &table, stats: &sums, limits: FREE, choice, parallel: true };
        assert!(leaves(&grower.grow((0..100).collect()).tree) > 10);
    }

    #[test]
    fn a_large_table_that_is_held_once_gives_the_same_trees() {
        let (bins, mut table) = table(50_000, 6);
        let mut grow = |features, is_large: bool| {
            if is_large {
                table.columns.clear();
            }
            let sums = GradientStats::squared_error(&table.y, |_| 1);
            let choice = SplitSampling { features, random_cuts: false, seed: 3 };
            let grower =
                TreeGrower { bins: &bins, table: &table, stats: &sums, limits: FREE, choice, parallel: true };
            grower.grow((0..50_000).collect()).tree
        };
        let twice = [grow(6, false), grow(2, false)];
        assert_eq!([grow(6, true), grow(2, true)], twice);
    }

    #[test]
    fn whoever_parts_a_leaf_the_tree_is_the_same() {
        for limits in [FREE, TreeLimits { max_leaves: 31, ..FREE }, TreeLimits { max_leaves: 6, ..FREE }] {
            let grow = |threads| {
                let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
                pool.install(|| grow(limits, 6, 20_000).0)
            };
            let alone = grow(1);
            assert!([2, 2, 3, 8, 8].into_iter().all(|threads| grow(threads) == alone), "{limits:?}");
        }
    }

    #[test]
    fn rows_end_in_the_leaf_that_the_tree_leads_to() {
        for threads in [true, false] {
            let (bins, table) = table(50_000, 6);
            let sums = GradientStats::squared_error(&table.y, |_| 1);
            let choice = SplitSampling { features: 6, random_cuts: false, seed: 0 };
            let limits = TreeLimits { max_leaves: 20, ..FREE };
            let grown =
                TreeGrower { bins: &bins, table: &table, stats: &sums, limits, choice, parallel: threads }
                    .grow((0..50_000).collect());
            let stepped = BinnedTree::new(&grown.tree, &bins);
            assert_eq!((grown.leaves.len(), grown.rows.len()), (20, 50_000));
            for (leaf, rows) in grown.leaves.iter().enumerate() {
                let rows = &grown.rows[rows.clone()];
                assert!(
                    rows.iter().all(|&row| stepped.leaf(table.row(row)) == &grown.tree.values()[leaf..=leaf])
                );
            }
        }
    }
}
