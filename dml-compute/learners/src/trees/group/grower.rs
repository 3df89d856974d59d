//! Grows one tree in a group, by a reduce-scatter of histograms as in LightGBM's data-parallel mode.
//!
//! Each member *owns* a range of the features. In every round of a [`DistributedTree`]:
//!
//! 1. Each member builds the requested histograms from its rows, and sends every other member that one's features.
//! 2. It adds up its own features, and searches them.
//! 3. The members exchange their best splits, and all choose the same.
//!
//! A member thus sends and receives less than one histogram per node, however many members there are.

use std::{collections::BTreeMap, ops::Range};

use dml_core::rng;
use serde::{Deserialize, Serialize};

use super::{
    distributed::{DistributedTree, NodeSplit},
    exchange::{Group, unexpected},
    scatter::{Ownership, Scatter},
    shard::Segment,
};
use crate::{
    WorkError,
    trees::{
        Tree,
        binning::binned::BinnedTable,
        boosting::{
            boost::{configured, limits, split_sampling, tree_seed},
            boosting_stats::{BoostingStats, Targets},
            gradient_boosting::BoostingContext,
            objective::GradientBounds,
        },
        growth::{
            grow::TreeGrower,
            split_finder::SplitRank,
            split_noise::{self, SQUARE_LIMBS},
        },
        histograms::{
            histogram::{Histogram, node_total},
            stats::add_all,
        },
        interrupt::Interrupt,
        spill::Stored,
    },
};

/// The budget for the histograms of one round, and the same for those of open nodes, in `i64` values (8 MiB).
pub(crate) const MAX_HISTOGRAM_CELLS: usize = 1 << 20;

/// A segment's inputs for the trees of one iteration.
pub(super) struct SegmentDerivatives {
    /// The rows to train on.
    pub(super) rows: Stored<Vec<u32>>,
    /// For each output, the words of all rows and the largest derivatives.
    pub(super) outputs: Vec<(Stored<Vec<i64>>, GradientBounds)>,
}

/// A segment's training rows, grouped by node.
struct Partition {
    rows: Stored<Vec<u32>>,
    /// The range of `rows` of each candidate node.
    ranges: Vec<Range<usize>>,
}

/// A node whose histogram the members build from their rows.
struct Request {
    node: usize,
    /// Its sibling and their parent, if the sibling's histogram follows by subtraction.
    sibling: Option<(usize, usize)>,
}

/// The sums over a member's rows that follow its histograms in the first round.
#[derive(Default, Serialize, Deserialize)]
struct RootSums {
    total: [i64; 3],
    squares: [i64; SQUARE_LIMBS],
    max_derivatives: GradientBounds,
}

impl RootSums {
    fn add(mut self, other: Self) -> Self {
        add_all(&mut self.total, &other.total, 1);
        add_all(&mut self.squares, &other.squares, 1);
        self.max_derivatives = self.max_derivatives.max(other.max_derivatives);
        self
    }
}

/// The inputs for one member's part in growing a tree.
pub(super) struct GroupGrower<'a, 'g> {
    pub(super) context: BoostingContext<'a>,
    pub(super) group: &'a mut Group<'g>,
    pub(super) segments: &'a [Segment],
    pub(super) derivatives: &'a mut [SegmentDerivatives],
    pub(super) iteration: u64,
    pub(super) output: usize,
}

impl GroupGrower<'_, '_> {
    /// Returns the tree, and the largest derivatives of all members' rows. `bounds` sets the scale of the words.
    pub(super) fn grow<S: BoostingStats>(
        mut self,
        bounds: GradientBounds,
    ) -> Result<(Tree, GradientBounds), WorkError> {
        let BoostingContext { fit, bins, objective } = self.context;
        let interrupt = &Interrupt::new(fit.rows);
        let seed = tree_seed(rng::draw(fit.seed, self.iteration), self.output);
        let output = self.output;
        let without_rows = || S::compute(objective, output, bounds, Targets::default(), &[]).0;
        let mut stats = configured(fit, objective, without_rows(), seed, 0.0);
        let ownership = Ownership::new(bins, &stats, self.group);
        let limits = limits(fit, objective);
        let sampling = split_sampling(fit, bins.width(), seed);
        let max_nodes =
            (MAX_HISTOGRAM_CELLS / (ownership.all.bin_offsets[bins.width()] as usize * S::CHANNELS)).max(2);

        let mut tree = DistributedTree::new(seed);
        let mut partitions = self.root_partitions()?;
        let mut parents = BTreeMap::new();
        let mut max_derivatives = GradientBounds::default();
        loop {
            let requests = requests::<S>(&tree, &parents);
            let mut scatter = Scatter::new(&ownership, requests.len());
            let root = self.build(&tree, &requests, &mut partitions, &mut stats, &mut scatter)?;
            let (summed, roots) = scatter.exchange::<S, _>(self.group, &root)?;
            if let Some(root) = roots.into_iter().flatten().reduce(RootSums::add) {
                let total = &root.total[..S::CHANNELS];
                tree.set_root(total);
                max_derivatives = root.max_derivatives;
                let noise = split_noise::deviation_from_sums(
                    self.noise_strength(),
                    &without_rows(),
                    total,
                    root.squares,
                );
                stats = configured(fit, objective, without_rows(), seed, noise);
            }

            let table = &ownership.own;
            let grower =
                TreeGrower { bins, table, stats: &stats, limits, sampling, parallel: false, interrupt };
            let nodes = with_siblings(&tree, &requests, summed, &mut parents);
            self.choose_splits(&mut tree, &grower, nodes, &ownership, &mut parents)?;
            if let Some(tree) = tree.grow(&stats, bins, &limits, max_nodes) {
                return Ok((tree, max_derivatives));
            }
            evict_parents(&tree, &mut parents, max_nodes * self.group.size());
        }
    }

    fn noise_strength(&self) -> f64 {
        split_noise::strength(self.context.fit.params, self.context.objective.rows, self.iteration)
    }

    fn root_partitions(&self) -> Result<Vec<Partition>, WorkError> {
        let partition = |derivatives: &SegmentDerivatives| {
            let rows = derivatives.rows.load()?.to_vec();
            let ranges = Vec::from_iter(std::iter::once(0..rows.len()));
            Ok(Partition { rows: Stored::new(rows, &derivatives.rows.place())?, ranges })
        };
        self.derivatives.iter().map(partition).collect()
    }

    /// Partitions each segment by the new splits, and adds its rows to the requested nodes. Returns a new tree's sums.
    fn build<S: BoostingStats>(
        &mut self,
        tree: &DistributedTree,
        requests: &[Request],
        partitions: &mut [Partition],
        stats: &mut S,
        scatter: &mut Scatter,
    ) -> Result<Option<RootSums>, WorkError> {
        let context = self.context;
        let interrupt = &Interrupt::new(context.fit.rows);
        let has_noise = self.noise_strength() > 0.0;
        let mut root = tree.is_new().then(RootSums::default);
        let is_all = self.segments.len() == 1;
        for ((segment, derivatives), partition) in
            self.segments.iter().zip(&mut *self.derivatives).zip(partitions)
        {
            let table = &segment.rows.load()?.table;
            let (words, max_derivatives) = &mut derivatives.outputs[self.output];
            let Partition { rows, ranges } = partition;
            let mut add_segment = |stats: &S, rows: &mut Vec<u32>| {
                partition_rows(tree, rows, ranges, context, table);
                for (nth, request) in requests.iter().enumerate() {
                    scatter.add(nth, (table, stats), &rows[ranges[request.node].clone()], is_all, interrupt);
                }
                if let Some(sums) = root.take() {
                    let squares =
                        if has_noise { split_noise::sum_of_squares(stats, rows) } else { [0; SQUARE_LIMBS] };
                    let mut own = RootSums { squares, max_derivatives: *max_derivatives, total: [0; 3] };
                    add_all(&mut own.total, node_total(table, stats, rows, None).as_ref(), 1);
                    root = Some(sums.add(own));
                }
                interrupt.check()
            };
            words.lend(|words| {
                stats.swap_words(words);
                let result = rows.update(|rows| add_segment(stats, rows));
                (stats.swap_words(Vec::new()), result)
            })??;
        }
        Ok(root)
    }

    /// Searches this member's features of each node, and records the best split of any member.
    fn choose_splits<S: BoostingStats>(
        &mut self,
        tree: &mut DistributedTree,
        grower: &TreeGrower<S>,
        nodes: Vec<(usize, Histogram)>,
        ownership: &Ownership,
        parents: &mut BTreeMap<usize, Histogram>,
    ) -> Result<(), WorkError> {
        let owned = ownership.owned();
        let mut indices = Vec::new();
        let mut own: Vec<Option<(SplitRank, NodeSplit)>> = Vec::new();
        for (index, histogram) in nodes {
            let (split, histogram) = tree.find_split_within(grower, index, histogram, &owned);
            indices.push(index);
            own.push(split);
            parents.insert(index, histogram);
        }
        // A cancelled search may have missed splits, which the others must not take for its result.
        grower.interrupt.check()?;

        let mut all = self.group.all_gather(own)?;
        if all.iter().any(|splits| splits.len() != indices.len()) {
            return Err(unexpected());
        }
        for (nth, index) in indices.into_iter().enumerate() {
            let splits = all.iter_mut().filter_map(|splits| splits[nth].take());
            let best = splits.min_by(|(a, _), (b, _)| a.compare(b));
            tree.record_split(index, best.map(|(_, split)| split));
        }
        if tree.is_valid(self.context.bins, S::CHANNELS) { Ok(()) } else { Err(unexpected()) }
    }
}

/// Returns the nodes to build. All members have the same `parents`, so they get the same list.
fn requests<S: BoostingStats>(tree: &DistributedTree, parents: &BTreeMap<usize, Histogram>) -> Vec<Request> {
    if tree.is_new() {
        return vec![Request { node: 0, sibling: None }];
    }
    let mut requests = Vec::new();
    for (parent, left, small) in tree.histogram_requests::<S>() {
        let mut children = [left, left + 1].into_iter().filter(|&child| tree.nodes[child].is_requested);
        if parents.contains_key(&parent) {
            let sibling = children.find(|&child| child != small).map(|large| (large, parent));
            requests.push(Request { node: small, sibling });
        } else {
            requests.extend(children.map(|node| Request { node, sibling: None }));
        }
    }
    requests
}

/// Applies the splits that the rows lack.
fn partition_rows(
    tree: &DistributedTree,
    rows: &mut [u32],
    ranges: &mut Vec<Range<usize>>,
    context: BoostingContext,
    table: &BinnedTable,
) {
    let mut buffer = Vec::new();
    for (_, parent) in tree.expansions_from(ranges.len()) {
        let split = tree.nodes[parent].split.as_ref().expect("an expanded node has a split");
        let range = ranges[parent].clone();
        buffer.resize(buffer.len().max(range.len()), 0);
        let middle =
            range.start + split.partition(&mut rows[range.clone()], context.bins, table, &mut buffer);
        ranges.extend([range.start..middle, middle..range.end]);
    }
}

/// Returns the histogram of each node that needs a split search.
fn with_siblings(
    tree: &DistributedTree,
    requests: &[Request],
    summed: Vec<Histogram>,
    parents: &mut BTreeMap<usize, Histogram>,
) -> Vec<(usize, Histogram)> {
    let mut nodes = Vec::new();
    for (request, histogram) in requests.iter().zip(summed) {
        if let Some((sibling, parent)) = request.sibling {
            let mut rest = parents.remove(&parent).expect("a sibling is derived only from a kept parent");
            rest.subtract(&histogram);
            nodes.push((sibling, rest));
        }
        // A small node may have been built only for the sake of its sibling.
        if tree.nodes[request.node].is_requested {
            nodes.push((request.node, histogram));
        }
    }
    nodes
}

/// Keeps at most `capacity` histograms from which a later round may subtract: first those of the next, then by gain.
fn evict_parents(tree: &DistributedTree, parents: &mut BTreeMap<usize, Histogram>, capacity: usize) {
    let urgency = |index: usize| {
        let node = &tree.nodes[index];
        if node.left.is_some() { f64::INFINITY } else { node.gain().unwrap_or(0.0) }
    };
    let mut open = Vec::from_iter(tree.unexpanded_nodes());
    if open.len() > capacity {
        open.sort_by(|&a, &b| urgency(b).total_cmp(&urgency(a)));
        open.truncate(capacity);
        open.sort_unstable();
    }
    parents.retain(|index, _| open.binary_search(index).is_ok());
}
