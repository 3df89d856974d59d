//! One shard of the rows at work: it parts its rows as the trees on their way ask, and sums up what they want to know.
//!
//! What a shard knows from round to round (what the trees add up to for its rows, where its rows are in the trees on
//! their way, sums by bin of open nodes) follows from the state and its rows. Where it is not there, it is made again.

use std::{borrow::Cow, collections::BTreeMap, ops::Range, sync::Arc};

use dml_core::rng;
use rayon::prelude::*;
use serde::{Deserialize, Serialize};

use super::{
    Bins, Tree, TreeEnsemble,
    binned::BinnedTable,
    binned_tree::add_trees,
    boost::{
        add_tree_scores, limits, max_leaf_magnitude, regularized, sample_rows, split_sampling, tree_seed,
    },
    distributed::{DistributedTree, NodeSplit, NodeState, SplitOutcome},
    early_stopping::{ValidationLoss, ValidationSet, should_stop},
    grow::{GrownTree, TreeGrower},
    histogram::{Histogram, node_total},
    histogram_codec::{PackedHistograms, split_histograms},
    objective::{BoostingObjective, BoostingStats, GradientBounds},
    partition::partition_rows,
    shortlist::Shortlist,
    split::{BinSplit, SplitSearch},
    split_finder::Scratch,
    stats::add_all,
};
use crate::{error::WorkError, learner::Fit};

/// How many numbers the histograms of open nodes may hold together (32 MiB); beyond it they are made anew.
const MAX_KEPT: usize = 1 << 22;

/// What all shards know of the iteration on its way.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ShardedIteration {
    /// The trees of the iteration before, as they came to be.
    before: Vec<DistributedTree>,
    /// The trees on their way.
    now: Vec<DistributedTree>,
    /// How far the derivatives that they are grown from reach.
    greatest: Vec<GradientBounds>,
    /// The sums by bin over all shards of nodes (tree and bud) that were told whole, and whose children were not seen yet.
    /// Shards then tell of one child alone: the other is the node less that one. Not written, so who gets a state from elsewhere is told of both.
    #[serde(skip)]
    known: Vec<((usize, usize), Arc<Histogram>)>,
}

/// What a shard tells of its rows in a round.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShardReport {
    /// In the first round of an iteration: how far derivatives reach, an output each.
    greatest: Vec<GradientBounds>,
    /// The same: the sums over all rows, a tree each.
    totals: Vec<Vec<i64>>,
    /// The same, with early stopping: the loss on the rows that are held back.
    tally: Option<ValidationLoss>,
    /// The sums by bin of all nodes that are wanted with all features, tree by tree.
    histograms: PackedHistograms,
}

/// All that a shard tells in a round: with the shortlists that are wanted, tree by tree.
pub(crate) type ShardPartial = (ShardReport, Vec<Shortlist>);

/// A node whose sums by bin the shards tell whole.
struct ReportedNode<'a> {
    tree: usize,
    bud: usize,
    /// Its sibling and the sums of their parent, if the sibling's are wanted and follow from these.
    sibling: Option<(usize, &'a Histogram)>,
}

/// A node (tree and bud), what was found for it, and its sums by bin over all shards.
type EvaluatedNode = ((usize, usize), (SplitOutcome, Histogram));

/// What a shard keeps.
pub(crate) struct ShardState<S> {
    /// What base and trees add up to for each row, row-major: before the trees on their way.
    sums: Vec<f64>,
    /// How many trees that are.
    trees: usize,
    growing: Vec<ShardTree<S>>,
    /// For rows while they are parted: as long as the table.
    room: Vec<u32>,
}

/// The rows of a shard in a tree on its way.
struct ShardTree<S> {
    sums: S,
    /// The rows that the tree learns from, node by node.
    rows: Vec<u32>,
    /// Where the rows of each node are.
    ranges: Vec<Range<usize>>,
    /// Which nodes these are: a worker of another version may have come to them in another order.
    paths: Vec<u64>,
    /// Those of nodes that may be split.
    histograms: BTreeMap<usize, Histogram>,
}

/// What a round works with beside its own part.
pub(crate) struct RoundContext<'a> {
    pub(crate) fit: &'a Fit<'a>,
    pub(crate) bins: &'a Bins,
    pub(crate) objective: &'a BoostingObjective,
    pub(crate) ensemble: &'a TreeEnsemble,
    /// How far derivatives reach in this iteration.
    pub(crate) bounds: &'a [GradientBounds],
}

/// How a round of all shards ended.
pub(crate) enum IterationStatus {
    /// Trees are on their way.
    Growing,
    /// The trees of the iteration, and how far derivatives reach with them.
    Grown(Vec<Tree>, Vec<GradientBounds>),
    /// The loss no longer falls.
    Stopped,
}

impl RoundContext<'_> {
    fn seed(&self) -> u64 {
        let iteration = self.ensemble.trees().len() / self.objective.trees_per_iteration().max(1);
        rng::draw(self.fit.seed, iteration as u64)
    }
}

impl ShardedIteration {
    /// The one that follows from these trees. It may take so many rounds beyond one a leaf.
    pub(crate) fn next(common: &RoundContext, before: Vec<DistributedTree>, spare_rounds: u64) -> Self {
        let RoundContext { fit, bins, objective, .. } = *common;
        // At worst each node is in doubt, and is asked for again in a round of its own.
        let has_time = spare_rounds >= 2 * limits(fit, objective).max_leaves as u64;
        let looks_at_all = split_sampling(fit, bins.width(), 0).features >= bins.width();
        let is_short = has_time && looks_at_all && Shortlist::is_worthwhile(bins.width());
        let stage = if is_short { NodeState::NeedsShortlist } else { NodeState::NeedsHistogram };
        let now = (0..objective.trees_per_iteration())
            .map(|k| DistributedTree::new(tree_seed(common.seed(), k), stage))
            .collect();
        Self { before, now, greatest: Vec::new(), known: Vec::new() }
    }

    /// The trees on their way, which are done.
    pub(crate) fn into_trees(self) -> Vec<DistributedTree> {
        self.now
    }

    fn is_new(&self) -> bool {
        self.now.iter().all(DistributedTree::is_new)
    }

    fn check<S: BoostingStats>(&self, common: &RoundContext) -> Result<(), WorkError> {
        let channels = S::CHANNELS;
        let trees = common.objective.trees_per_iteration();
        let sprouts = || self.before.iter().chain(&self.now);
        let fits = self.now.len() == trees && (self.before.is_empty() || self.before.len() == trees);
        let reaches = common.bounds.len() == common.objective.outputs;
        if fits && reaches && sprouts().all(|sprout| sprout.is_valid(common.bins, channels)) {
            return Ok(());
        }
        Err(WorkError::Corrupt {
            what: "the state of the boosting",
            why: "its trees contradict each other".into(),
        })
    }

    fn known(&self, k: usize, bud: usize) -> Option<&Histogram> {
        self.known.iter().find(|(node, _)| *node == (k, bud)).map(|(_, histogram)| &**histogram)
    }

    /// The nodes of a tree whose sums by bin shards tell whole, in order.
    fn told<S: BoostingStats>(&self, tree: usize) -> Vec<ReportedNode<'_>> {
        let sprout = &self.now[tree];
        let alone = |bud| ReportedNode { tree, bud, sibling: None };
        if sprout.nodes[0].state == NodeState::NeedsHistogram {
            return vec![alone(0)];
        }
        let of_pair = |(parent, left, small): (usize, usize, usize)| {
            let mut wanted = [left, left + 1]
                .into_iter()
                .filter(|&child| sprout.nodes[child].state == NodeState::NeedsHistogram);
            match self.known(tree, parent) {
                None => wanted.map(alone).collect(),
                known => {
                    vec![ReportedNode {
                        sibling: wanted.find(|&child| child != small).zip(known),
                        ..alone(small)
                    }]
                }
            }
        };
        sprout.histogram_requests::<S>().into_iter().flat_map(of_pair).collect()
    }

    /// The part of a shard in a round. `kept` is what the shard was after some round, if that is here.
    pub(crate) fn run_shard<S: BoostingStats>(
        &self,
        common: &RoundContext,
        table: &BinnedTable,
        kept: Option<ShardState<S>>,
    ) -> Result<(ShardPartial, ShardState<S>), WorkError> {
        self.check::<S>(common)?;
        let RoundContext { fit, bins, objective, bounds: reach, .. } = *common;
        let fits = |shard: &ShardState<S>| shard.sums.len() == table.rows() * objective.outputs;
        let mut shard = kept.filter(fits).unwrap_or_else(|| ShardState::new(common, table));
        shard.catch_up(common, table, self);
        let mut seen = ShardReport {
            greatest: Vec::new(),
            totals: Vec::new(),
            tally: None,
            histograms: PackedHistograms::default(),
        };
        if shard.growing.is_empty() {
            let held_back = ValidationSet::new(fit, table);
            seen.greatest = shard.begin(common, table, held_back.as_ref());
            if self.is_new() {
                let tally = |held: ValidationSet| held.loss(objective, &table.y, &shard.sums, reach);
                seen.tally = held_back.map(tally);
            } else {
                seen.greatest.clear();
            }
        }
        let mut shortlists = Vec::new();
        for (k, (sprout, growing)) in self.now.iter().zip(&mut shard.growing).enumerate() {
            growing.follow(sprout, common, table, &mut shard.room);
            if self.is_new() {
                let total = node_total(table, &growing.sums, &growing.rows, growing.histograms.get(&0));
                seen.totals.push(total.as_ref().to_vec());
            }
            let told = self.told::<S>(k);
            seen.histograms.0.reserve(told.len() * cells::<S>(bins) * 4);
            for ReportedNode { bud, .. } in told {
                S::pack(growing.histogram(bud, table).cells(), &mut seen.histograms.0);
            }
            let shortlist = |bud| Shortlist::build(table, &growing.sums, &growing.histogram(bud, table));
            shortlists
                .par_extend(sprout.shortlist_requests().collect::<Vec<_>>().into_par_iter().map(shortlist));
        }
        Ok(((seen, shortlists), shard))
    }

    /// The end of a round: what all shards have seen.
    pub(crate) fn reduce<S: BoostingStats>(
        &mut self,
        common: &RoundContext,
        losses: &mut Vec<f64>,
        tellings: Vec<ShardPartial>,
    ) -> Result<IterationStatus, WorkError> {
        self.check::<S>(common)?;
        let (seen, shortlists): (Vec<_>, Vec<_>) = tellings.into_iter().unzip();
        let RoundContext { fit, bins, objective, bounds: reach, .. } = *common;
        let limits = limits(fit, objective);
        if self.is_new() {
            let stop = self.note_loss(common, losses, &seen)?;
            if stop || self.now.is_empty() {
                return Ok(IterationStatus::Stopped);
            }
            self.set_roots::<S>(objective, &seen)?;
        }
        let sums: Vec<S> = (0..objective.trees_per_iteration())
            .map(|k| regularized(fit, S::compute(objective, k, reach[k], &[], &[]).0))
            .collect();
        for (node, (verdict, histogram)) in self.judge(common, &sums, &seen).ok_or_else(mismatch)? {
            self.now[node.0].record_outcome(node.1, verdict);
            self.known.push((node, Arc::new(histogram)));
        }
        self.judge_shortlists(common, &sums, &shortlists).ok_or_else(mismatch)?;
        let trees = self.now.iter_mut().zip(&sums).map(|(sprout, sums)| sprout.grow(sums, bins, &limits));
        // All of them go on as far as they can.
        let trees: Vec<Option<Tree>> = trees.collect();
        let trees = trees.into_iter().collect::<Option<Vec<Tree>>>();
        let open = self
            .now
            .iter()
            .enumerate()
            .flat_map(|(k, sprout)| sprout.unexpanded_nodes().map(move |bud| (k, bud)));
        let open: Vec<_> = open.collect();
        let is_small = open.len() * cells::<S>(bins) <= MAX_KEPT;
        self.known.retain(|(node, _)| trees.is_none() && is_small && open.contains(node));
        Ok(match trees {
            None => IterationStatus::Growing,
            Some(trees) => {
                let reach = objective.next_bounds(&self.greatest, max_leaf_magnitude(&trees));
                IterationStatus::Grown(trees, reach)
            }
        })
    }

    /// Judges all nodes that are wanted whole, each while its sums are in a near cache. None if this is not what shards were to tell.
    fn judge<S: BoostingStats>(
        &self,
        common: &RoundContext,
        sums: &[S],
        seen: &[ShardReport],
    ) -> Option<Vec<EvaluatedNode>> {
        let RoundContext { fit, bins, objective, .. } = *common;
        let (table, limits, choice) =
            (&BinnedTable::empty(bins), limits(fit, objective), split_sampling(fit, bins.width(), 0));
        let told: Vec<ReportedNode> = (0..self.now.len()).flat_map(|tree| self.told::<S>(tree)).collect();
        let packed = seen
            .iter()
            .map(|seen| split_histograms(&seen.histograms, told.len(), cells::<S>(bins), S::CHANNELS));
        let packed: Vec<_> = packed.collect::<Option<_>>()?;
        let judge = |nth: usize| {
            let ReportedNode { tree, bud, sibling } = told[nth];
            let mut histogram = Histogram::empty(table, S::CHANNELS);
            for of_shard in &packed {
                S::unpack(of_shard[nth], histogram.cells_mut())?;
            }
            let grower = TreeGrower { bins, table, stats: &sums[tree], limits, choice, parallel: false };
            let (sprout, mut scratch) = (&self.now[tree], Scratch::new(table, grower.stats));
            let sibling = sibling.map(|(bud, parent)| (bud, parent.without(&histogram)));
            let wanted =
                sibling.into_iter().chain(sprout.nodes[bud].is_requested().then_some((bud, histogram)));
            Some(
                wanted
                    .map(|(bud, sums)| ((tree, bud), sprout.find_split(&grower, bud, sums, &mut scratch)))
                    .collect(),
            )
        };
        let judged: Vec<Option<Vec<_>>> = (0..told.len()).into_par_iter().map(judge).collect();
        Some(judged.into_iter().collect::<Option<Vec<_>>>()?.into_iter().flatten().collect())
    }

    /// Judges the other nodes that are wanted, by the shortlists of each shard. None if these are not the ones.
    fn judge_shortlists<S: BoostingStats>(
        &mut self,
        common: &RoundContext,
        sums: &[S],
        told: &[Vec<Shortlist>],
    ) -> Option<()> {
        let min_leaf = limits(common.fit, common.objective).min_leaf;
        let mut told: Vec<_> = told.iter().map(|of_shard| of_shard.iter()).collect();
        for (sprout, sums) in self.now.iter_mut().zip(sums) {
            for bud in sprout.shortlist_requests().collect::<Vec<_>>() {
                let all = told.iter_mut().map(Iterator::next).collect::<Option<Vec<_>>>()?;
                let mut total = sums.zero();
                total.as_mut().copy_from_slice(&sprout.nodes[bud].total);
                let search = SplitSearch { stats: sums, total: &total, min_leaf, allow_zero_gain: false };
                sprout.record_outcome(bud, Shortlist::find_split(&all, common.bins, &search)?);
            }
        }
        told.iter().all(|rest| rest.len() == 0).then_some(())
    }

    /// Notes the loss with the trees so far, and says whether it no longer falls.
    fn note_loss(
        &self,
        common: &RoundContext,
        losses: &mut Vec<f64>,
        seen: &[ShardReport],
    ) -> Result<bool, WorkError> {
        let tallies = seen.iter().filter_map(|seen| seen.tally.as_ref());
        let tally = tallies.cloned().reduce(|mut all, more| {
            all.add(&more);
            all
        });
        // Of few rows, or few that belong together, none may be held back: nothing is stopped early then.
        let Some(tally) = tally.filter(ValidationLoss::has_rows) else { return Ok(false) };
        if tally.has_no_training_rows() {
            let why = "early stopping holds back all rows: make validation_fraction smaller";
            return Err(WorkError::Input(why.into()));
        }
        losses.push(tally.mean(common.objective, common.bounds));
        Ok(should_stop(common.fit.params, losses))
    }

    fn set_roots<S: BoostingStats>(
        &mut self,
        objective: &BoostingObjective,
        seen: &[ShardReport],
    ) -> Result<(), WorkError> {
        self.greatest = vec![GradientBounds::default(); objective.outputs];
        let mut totals = vec![vec![0; S::CHANNELS]; self.now.len()];
        for seen in seen {
            if seen.greatest.len() != self.greatest.len() || seen.totals.len() != totals.len() {
                return Err(mismatch());
            }
            self.greatest.iter_mut().zip(&seen.greatest).for_each(|(to, from)| *to = to.max(*from));
            for (to, from) in totals.iter_mut().zip(&seen.totals) {
                add_all(to, from, 1);
            }
        }
        for (sprout, total) in self.now.iter_mut().zip(&totals) {
            sprout.set_root(total);
        }
        Ok(())
    }
}

fn mismatch() -> WorkError {
    WorkError::Corrupt {
        what: "a part of a fit",
        why: "it is not about the nodes that were asked for".into(),
    }
}

/// How many numbers the histogram of a node has.
fn cells<S: BoostingStats>(bins: &Bins) -> usize {
    (0..bins.width()).map(|feature| bins.missing_bin(feature) + 1).sum::<usize>() * S::CHANNELS
}

impl<S: BoostingStats> ShardState<S> {
    /// About how much memory it takes.
    pub(crate) fn bytes(&self) -> usize {
        let growing = |growing: &ShardTree<S>| {
            let histograms = growing.histograms.values().map(Histogram::size).sum::<usize>();
            growing.rows.len() * 4 + (growing.sums.words().len() + histograms) * 8
        };
        self.sums.len() * 8 + self.room.len() * 4 + self.growing.iter().map(growing).sum::<usize>()
    }

    fn new(common: &RoundContext, table: &BinnedTable) -> Self {
        let sums = common.ensemble.base().repeat(table.rows());
        Self { sums, trees: 0, growing: Vec::new(), room: vec![0; table.rows()] }
    }

    /// Comes to where the fit is. Another worker may have had the shard in the rounds between.
    fn catch_up(&mut self, common: &RoundContext, table: &BinnedTable, iteration: &ShardedIteration) {
        let trees = common.ensemble.trees().len();
        if self.trees > trees {
            *self = Self::new(common, table);
        }
        let ShardedIteration { before, now, .. } = iteration;
        if self.trees < trees && self.trees + before.len() == trees && self.is_behind(before) {
            self.take_trees(common, table, before);
        } else if self.trees < trees {
            add_trees(&mut self.sums, common.ensemble, self.trees, common.bins, table);
            self.growing.clear();
        } else if iteration.is_new() || !self.is_behind(now) {
            self.growing.clear();
        }
        self.trees = trees;
    }

    /// Whether its rows can be parted on until they are where these trees are.
    fn is_behind(&self, sprouts: &[DistributedTree]) -> bool {
        let is_behind = |(growing, sprout): (&ShardTree<S>, &DistributedTree)| {
            sprout.nodes.iter().take(growing.paths.len()).map(|bud| &bud.path).eq(&growing.paths)
        };
        self.growing.len() == sprouts.len() && self.growing.iter().zip(sprouts).all(is_behind)
    }

    /// Adds the trees that were on their way to the sums.
    fn take_trees(&mut self, common: &RoundContext, table: &BinnedTable, sprouts: &[DistributedTree]) {
        let trees = &common.ensemble.trees()[self.trees..];
        let growing = std::mem::take(&mut self.growing);
        for (k, ((mut growing, sprout), tree)) in growing.into_iter().zip(sprouts).zip(trees).enumerate() {
            growing.follow(sprout, common, table, &mut self.room);
            let leaves = sprout.leaves.iter().map(|&bud| growing.ranges[bud as usize].clone());
            let leaves = leaves.collect();
            let grown = GrownTree { tree: tree.clone(), rows: growing.rows, leaves };
            add_tree_scores(&mut self.sums, (common.objective.outputs, k), common.bins, table, &grown);
        }
    }

    /// Begins the trees of an iteration: how far derivatives reach.
    fn begin(
        &mut self,
        common: &RoundContext,
        table: &BinnedTable,
        held_back: Option<&ValidationSet>,
    ) -> Vec<GradientBounds> {
        let objective = common.objective;
        let rows = sample_rows(common.fit, table, held_back, common.seed());
        let expected = objective.predictions(&self.sums);
        let expected = expected.as_deref().unwrap_or(&self.sums);
        // A shard's part of the penalty, for its shortlists.
        let l2 = common.fit.params.float("l2_regularization") / f64::from(common.fit.plan.units);
        let begin = |(k, rows): (usize, Vec<u32>)| {
            let (sums, greatest) = S::compute(objective, k, common.bounds[k], &table.y, expected);
            let sums = sums.regularized(l2, 1.0);
            let ranges = std::iter::once(0..rows.len()).collect();
            (ShardTree { sums, rows, ranges, paths: Vec::new(), histograms: BTreeMap::new() }, greatest)
        };
        let (growing, greatest) =
            std::iter::repeat_n(rows, objective.trees_per_iteration()).enumerate().map(begin).unzip();
        self.growing = growing;
        greatest
    }
}

impl<S: BoostingStats> ShardTree<S> {
    /// Parts rows as the tree has come to be, and sums up those of the nodes that are wanted.
    fn follow(
        &mut self,
        sprout: &DistributedTree,
        common: &RoundContext,
        table: &BinnedTable,
        room: &mut [u32],
    ) {
        let (bins, most_kept) = (common.bins, MAX_KEPT / common.objective.trees_per_iteration());
        if sprout.is_new() {
            self.histograms.insert(0, Histogram::build(table, &self.sums, &self.rows, true));
        }
        let mut forks: Vec<(usize, usize)> = sprout
            .nodes
            .iter()
            .enumerate()
            .filter_map(|(bud, node)| node.left.map(|left| (left as usize, bud)))
            .filter(|(left, _)| *left >= self.ranges.len())
            .collect();
        forks.sort_unstable();
        for (left, bud) in forks {
            if let Some(fork) = &sprout.nodes[bud].split {
                self.part(bud, fork, bins, table, room);
            }
            let parent = self.histograms.remove(&bud);
            self.sum_up(
                left,
                [left, left + 1].map(|child| sprout.nodes[child].is_requested()),
                parent,
                table,
            );
        }
        self.paths = sprout.nodes.iter().map(|bud| bud.path).collect();
        self.histograms.retain(|&bud, _| {
            let node = &sprout.nodes[bud];
            node.is_requested() || node.gain().is_some() && node.left.is_none()
        });
        let mut kept = self.histograms.values().map(Histogram::size).sum::<usize>();
        self.histograms.retain(|&bud, histogram| {
            let stays = kept <= most_kept || sprout.nodes[bud].is_requested();
            kept -= if stays { 0 } else { histogram.size() };
            stays
        });
    }

    /// Parts the rows of a node between its children, which come to stand behind all others.
    fn part(&mut self, bud: usize, fork: &NodeSplit, bins: &Bins, table: &BinnedTable, room: &mut [u32]) {
        let range = self.ranges[bud].clone();
        let split = BinSplit {
            feature: fork.feature as usize,
            bin: usize::from(fork.bin),
            missing_left: Some(fork.missing_left),
            gain: 0.0,
        };
        let rows = &mut self.rows[range.clone()];
        let count = partition_rows(table, rows, &split, bins.missing_bin(split.feature), room, true);
        let middle = range.start + count;
        self.ranges.extend([range.start..middle, middle..range.end]);
    }

    /// Sums up the rows of two siblings, of which none, one or both are wanted: the larger is the parent less the smaller.
    fn sum_up(&mut self, left: usize, wanted: [bool; 2], parent: Option<Histogram>, table: &BinnedTable) {
        let of = |bud: usize| Histogram::build(table, &self.sums, &self.rows[self.ranges[bud].clone()], true);
        let small = usize::from(self.ranges[left].len() > self.ranges[left + 1].len());
        let large = 1 - small;
        match parent {
            Some(mut parent) if wanted[large] => {
                let histogram = of(left + small);
                parent.subtract(&histogram);
                self.histograms.insert(left + large, parent);
                if wanted[small] {
                    self.histograms.insert(left + small, histogram);
                }
            }
            _ => {
                for child in (0..2).filter(|&child| wanted[child]) {
                    let histogram = of(left + child);
                    self.histograms.insert(left + child, histogram);
                }
            }
        }
    }

    /// That of a node, whether it was kept or not.
    fn histogram(&self, bud: usize, table: &BinnedTable) -> Cow<'_, Histogram> {
        let make = || Histogram::build(table, &self.sums, &self.rows[self.ranges[bud].clone()], true);
        self.histograms.get(&bud).map_or_else(|| Cow::Owned(make()), Cow::Borrowed)
    }
}
