//! The reduce step of a round of sharded boosting.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    MAX_CACHED_CELLS, ReportedNode, RoundContext, ShardPartial, ShardReport, ShardedIteration,
    lookahead::{NodeReport, NodeReports, SplitGuess, choose_guesses},
};
use crate::{
    WorkError,
    trees::{
        Bins, Tree,
        binning::binned::BinnedTable,
        boosting::{
            boost::{configured, limits, max_leaf_magnitude, split_sampling, tree_seed},
            boosting_stats::{BoostingStats, Targets},
            early_stopping::{ValidationLoss, should_stop},
            objective::GradientBounds,
        },
        growth::{
            grow::TreeGrower,
            split::SplitSearch,
            split_finder::Scratch,
            split_noise::{self, SQUARE_LIMBS},
        },
        histograms::{histogram::Histogram, stats::add_all},
        sharding::{
            distributed::{DistributedTree, NodeSplit, SplitOutcome},
            histogram_codec::split_histograms,
            shortlist::Shortlist,
        },
    },
};

/// The maximum number of unfinished trees in a round with guesses.
const MAX_GUESSING_TREES: usize = 4;

/// A node as `(tree, node)`, its best split and its histogram over all shards.
type EvaluatedNode = ((usize, usize), (Option<NodeSplit>, Histogram));

/// The status of an iteration after a reduce step.
pub(crate) enum IterationStatus {
    /// The trees need more rounds.
    Growing,
    /// The iteration starts again with these derivative bounds.
    Rescaled(Vec<GradientBounds>),
    /// The iteration's finished trees, and the derivative bounds for the next iteration.
    Grown(Vec<Tree>, Vec<GradientBounds>),
    /// Early stopping has triggered, or there are no trees to grow.
    Stopped,
}

impl ShardedIteration {
    /// Runs the reduce step on the partial results of all shards.
    pub(crate) fn reduce<S: BoostingStats>(
        &mut self,
        context: &RoundContext,
        round: u32,
        losses: &mut Vec<f64>,
        partials: Vec<ShardPartial>,
    ) -> Result<IterationStatus, WorkError> {
        self.check::<S>(context)?;
        let (reports, shortlists): (Vec<_>, Vec<_>) = partials.into_iter().unzip();
        let RoundContext { fit, bins, objective, ref interrupt, .. } = *context;
        // The initial bounds hold only for a constant raw score.
        if round == 0 && context.ensemble.trend().is_some() {
            return Ok(IterationStatus::Rescaled(objective.next_bounds(&self.max_bounds(&reports)?, 0.0)));
        }
        if self.is_new() {
            let stop = self.record_loss(context, losses, &reports)?;
            // With `keep_best`, one round follows the last iteration, only to record its loss.
            let is_past_end = context.iteration() >= fit.params.int("n_estimators").max(1) as u64;
            if stop || is_past_end || self.current.is_empty() {
                return Ok(IterationStatus::Stopped);
            }
            self.set_roots::<S>(context, &reports)?;
        }
        let for_scoring = |(tree, k): (usize, usize)| {
            let noise = self.noise.get(tree).copied().unwrap_or(0.0);
            configured(fit, objective, without_rows(context, k), tree_seed(context.seed(), k), noise)
        };
        let stats: Vec<S> = self.outputs().enumerate().map(for_scoring).collect();
        let table = &BinnedTable::empty(bins);
        let limits = limits(fit, objective);
        let sampling = split_sampling(fit, bins.width(), 0);
        let grower = |stats| TreeGrower { bins, table, stats, limits, sampling, parallel: false, interrupt };
        let growers: Vec<_> = stats.iter().map(grower).collect();

        let guesses = std::mem::take(&mut self.guesses).into_iter();
        let (listed, full): (Vec<_>, Vec<_>) =
            guesses.partition(|(tree, guess)| self.wants_shortlists(*tree, guess));
        let mut evaluated: Vec<_> = growers.iter().map(|_| NodeReports::new()).collect();
        self.evaluate_histograms(context, &growers, &reports, &full, &mut evaluated)?;
        self.evaluate_shortlists(&growers, &shortlists, &listed, &mut evaluated).ok_or_else(mismatch)?;

        let unfinished = self.current.iter().filter(|tree| tree.leaves.is_empty()).count();
        let budget = context.schedule().node_budget(histogram_size::<S>(bins) / S::CHANNELS);
        let share = budget.map(|nodes| nodes / unfinished.max(1));
        let mut trees = Vec::new();
        for (tree, stats) in self.current.iter_mut().zip(&stats) {
            trees.extend(tree.grow(stats, bins, &limits, share));
        }
        if trees.len() < self.current.len() {
            // A group waits for its slowest tree, so guesses pay only once few trees are left.
            if let Some(share) = share.filter(|_| self.current.len() - trees.len() <= MAX_GUESSING_TREES) {
                for (k, tree) in self.current.iter().enumerate() {
                    let guesses = choose_guesses(tree, &growers[k], &evaluated[k], reports.len(), share);
                    self.guesses.extend(guesses.into_iter().map(|guess| (k, guess)));
                }
            }
            interrupt.check()?;
            self.evict_parent_histograms::<S>(context);
            return Ok(IterationStatus::Growing);
        }
        self.parent_histograms.clear();
        Arc::make_mut(&mut self.finished).extend(trees);
        if self.finished.len() < objective.trees_per_iteration() {
            self.start_group(context, fit.plan.rounds.saturating_sub(round + 1));
            return Ok(IterationStatus::Growing);
        }
        let trees = Arc::unwrap_or_clone(std::mem::take(&mut self.finished));
        let bounds = objective.next_bounds(&self.observed_bounds, max_leaf_magnitude(&trees));
        self.observed_bounds.clear();
        Ok(IterationStatus::Grown(trees, bounds))
    }

    /// Keeps only the histograms that a later round can subtract from, within the cache's budget.
    fn evict_parent_histograms<S: BoostingStats>(&mut self, context: &RoundContext) {
        let trees = self.current.iter().enumerate();
        let open: BTreeSet<_> =
            trees.flat_map(|(k, tree)| tree.unexpanded_nodes().map(move |index| (k, index))).collect();
        let capacity = MAX_CACHED_CELLS / histogram_size::<S>(context.bins).max(1);
        // The cache decides the contents of the reports, and workers of earlier releases empty a full one.
        let is_emptied = open.len() > capacity && !context.fit.params.rules().bounds_rounds;
        self.parent_histograms.retain(|(node, _)| !is_emptied && open.contains(node));
        // The nodes that the next round splits come first, and then those with the highest gains.
        let urgency = |(k, index): (usize, usize)| {
            let node = &self.current[k].nodes[index];
            if node.left.is_some() { f64::INFINITY } else { node.gain().unwrap_or(0.0) }
        };
        self.parent_histograms.sort_by(|(a, _), (b, _)| urgency(*b).total_cmp(&urgency(*a)));
        self.parent_histograms.truncate(capacity);
    }

    /// Sums the reported histograms and finds each node's split while its histogram is still in the CPU
    /// cache. Fails if the reports do not match the requests.
    fn evaluate_histograms<S: BoostingStats>(
        &mut self,
        context: &RoundContext,
        growers: &[TreeGrower<S>],
        reports: &[ShardReport],
        guesses: &[(usize, SplitGuess)],
        evaluated: &mut [NodeReports],
    ) -> Result<(), WorkError> {
        let RoundContext { bins, ref interrupt, .. } = *context;
        let reported: Vec<ReportedNode> =
            (0..self.current.len()).flat_map(|tree| self.reported_nodes::<S>(tree)).collect();
        let first_guess = reported.len();
        let packed = reports.iter().map(|report| {
            split_histograms(
                &report.histograms,
                first_guess + guesses.len(),
                histogram_size::<S>(bins),
                S::CHANNELS,
            )
        });
        let packed: Vec<_> = packed.collect::<Option<_>>().ok_or_else(mismatch)?;
        let evaluate = |nth: usize| {
            let ReportedNode { tree, index, sibling } = reported[nth];
            let grower = &growers[tree];
            let histogram = sum_histograms::<S>(grower.table, &packed, nth)?;
            let candidates = &self.current[tree];
            let mut scratch = Scratch::new(grower.table, grower.stats);
            // The reported node may not be requested itself, if it serves only to derive its larger sibling.
            let sibling = sibling.map(|(index, parent)| (index, parent.without(&histogram)));
            let requested = sibling
                .into_iter()
                .chain(candidates.nodes[index].is_requested().then_some((index, histogram)));
            Ok(requested
                .map(|(index, histogram)| {
                    ((tree, index), candidates.find_split(grower, index, histogram, &mut scratch))
                })
                .collect())
        };
        let nodes: Vec<Vec<_>> = interrupt.map(reported.len(), rayon::current_num_threads(), evaluate)?;
        nodes.into_iter().flatten().for_each(|node| self.record_split(node, evaluated));
        for (nth, &(tree, ref guess)) in guesses.iter().enumerate() {
            let grower = &growers[tree];
            let Some((left, node)) = self.expand_if_confirmed(tree, guess, grower, &evaluated[tree]) else {
                continue;
            };
            let side = sum_histograms::<S>(grower.table, &packed, first_guess + nth)?;
            let mut scratch = Scratch::new(grower.table, grower.stats);
            for (index, histogram) in (left..).zip(guess.children(&node, side)) {
                if self.current[tree].nodes[index].is_requested() {
                    let found = self.current[tree].find_split(grower, index, histogram, &mut scratch);
                    self.record_split(((tree, index), found), evaluated);
                }
            }
        }
        interrupt.check()
    }

    fn record_split(&mut self, node: EvaluatedNode, evaluated: &mut [NodeReports]) {
        let ((tree, index), (split, histogram)) = node;
        let histogram = Arc::new(histogram);
        self.current[tree].record_outcome(index, SplitOutcome::Resolved(split));
        evaluated[tree].insert(index, NodeReport::Histogram(histogram.clone()));
        self.parent_histograms.push(((tree, index), histogram));
    }

    /// Expands a node if its split confirms the guess, and returns its left child and its histogram.
    fn expand_if_confirmed<S: BoostingStats>(
        &mut self,
        tree: usize,
        guess: &SplitGuess,
        grower: &TreeGrower<S>,
        evaluated: &NodeReports,
    ) -> Option<(usize, Arc<Histogram>)> {
        let tree = &mut self.current[tree];
        let split = tree.nodes[guess.node].split.as_ref()?;
        // Shortlists give a split only if all of them include its feature.
        let histogram = evaluated.get(&guess.node)?.histogram::<S>(grower.table)?;
        if !guess.is_confirmed::<S>(split, histogram.feature(grower.table, split.feature as usize)) {
            return None;
        }
        let left = tree.nodes.len();
        tree.expand::<S>(guess.node, &grower.limits);
        Some((left, histogram))
    }

    /// Evaluates the nodes whose shortlists were requested. Returns `None` if the shortlists do not match the
    /// requests.
    fn evaluate_shortlists<'a, S: BoostingStats>(
        &mut self,
        growers: &[TreeGrower<S>],
        shortlists: &'a [Vec<Shortlist>],
        guesses: &[(usize, SplitGuess)],
        evaluated: &mut [NodeReports<'a>],
    ) -> Option<()> {
        let mut shortlists: Vec<_> = shortlists.iter().map(|lists| lists.iter()).collect();
        let mut next_node = || shortlists.iter_mut().map(Iterator::next).collect::<Option<Vec<_>>>();
        for (k, tree) in self.current.iter_mut().enumerate() {
            for index in tree.shortlist_requests().collect::<Vec<_>>() {
                evaluated[k].insert(index, record_shortlists(tree, index, &growers[k], next_node()?)?);
            }
        }
        for &(k, ref guess) in guesses {
            let children = [next_node()?, next_node()?];
            let Some((left, _)) = self.expand_if_confirmed(k, guess, &growers[k], &evaluated[k]) else {
                continue;
            };
            let tree = &mut self.current[k];
            for (index, lists) in (left..).zip(children) {
                if tree.nodes[index].is_requested() {
                    evaluated[k].insert(index, record_shortlists(tree, index, &growers[k], lists)?);
                }
            }
        }
        shortlists.iter().all(|rest| rest.len() == 0).then_some(())
    }

    /// Records the validation loss of the trees so far, and returns true if the fit should stop early.
    fn record_loss(
        &self,
        context: &RoundContext,
        losses: &mut Vec<f64>,
        reports: &[ShardReport],
    ) -> Result<bool, WorkError> {
        let shard_losses = reports.iter().filter_map(|report| report.validation_loss.as_ref());
        let loss = shard_losses.cloned().reduce(|mut total, other| {
            total.add(&other);
            total
        });
        // With few rows or few groups, the validation set may be empty. The fit then never stops early.
        let Some(loss) = loss.filter(ValidationLoss::has_rows) else { return Ok(false) };
        if loss.has_no_training_rows() {
            let why = "early stopping holds out every row for validation; reduce validation_fraction";
            return Err(WorkError::Input(why.into()));
        }
        losses.push(loss.mean(context.objective, context.bounds));
        Ok(should_stop(context.fit.params, losses))
    }

    /// Returns the largest derivatives of each current tree over all shards.
    fn max_bounds(&self, reports: &[ShardReport]) -> Result<Vec<GradientBounds>, WorkError> {
        let mut bounds = vec![GradientBounds::default(); self.current.len()];
        for report in reports {
            if report.observed_bounds.len() != bounds.len() {
                return Err(mismatch());
            }
            bounds.iter_mut().zip(&report.observed_bounds).for_each(|(to, from)| *to = to.max(*from));
        }
        Ok(bounds)
    }

    /// Combines the shards' root totals and largest derivatives after the first round of a group.
    fn set_roots<S: BoostingStats>(
        &mut self,
        context: &RoundContext,
        reports: &[ShardReport],
    ) -> Result<(), WorkError> {
        self.observed_bounds.extend(self.max_bounds(reports)?);
        let strength = context.noise_strength();
        let len = S::CHANNELS + if strength > 0.0 { SQUARE_LIMBS } else { 0 };
        for (tree, k) in self.outputs().enumerate() {
            let mut sums = vec![0; len];
            for report in reports {
                let total = report.totals.get(tree).filter(|total| total.len() == len);
                add_all(&mut sums, total.ok_or_else(mismatch)?, 1);
            }
            let (total, squares) = sums.split_at(S::CHANNELS);
            self.current[tree].set_root(total);
            if let Ok(squares) = squares.try_into() {
                let stats: S = without_rows(context, k);
                self.noise.push(split_noise::deviation_from_sums(strength, &stats, total, squares));
            }
        }
        Ok(())
    }
}

/// Evaluates a node from the shortlists of all shards. Returns `None` if one is malformed.
fn record_shortlists<'a, S: BoostingStats>(
    tree: &mut DistributedTree,
    index: usize,
    grower: &TreeGrower<S>,
    shortlists: Vec<&'a Shortlist>,
) -> Option<NodeReport<'a>> {
    let TreeGrower { bins, stats, limits, .. } = *grower;
    let mut total = stats.zero();
    total.as_mut().copy_from_slice(&tree.nodes[index].total);
    let search = SplitSearch { stats, total: &total, min_leaf: limits.min_leaf, allow_zero_gain: false };
    tree.record_outcome(index, Shortlist::find_split(&shortlists, bins, &search)?);
    Some(NodeReport::Shortlists(shortlists))
}

/// Sums the `nth` histogram of every shard. Integer addition is exact, so the result equals the histogram that one
/// machine builds from all rows.
fn sum_histograms<S: BoostingStats>(
    table: &BinnedTable,
    shards: &[Vec<&[u8]>],
    nth: usize,
) -> Result<Histogram, WorkError> {
    let mut histogram = Histogram::empty(table, S::CHANNELS);
    for packed in shards {
        S::unpack(packed[nth], histogram.cells_mut()).ok_or_else(mismatch)?;
    }
    Ok(histogram)
}

/// Returns statistics that carry only the quantization scale of output `k`. The reduce step has no rows.
fn without_rows<S: BoostingStats>(context: &RoundContext, k: usize) -> S {
    S::compute(context.objective, k, context.bounds[k], Targets::default(), &[]).0
}

fn mismatch() -> WorkError {
    WorkError::Corrupt { what: "a partial result", why: "it does not match the requested tree nodes".into() }
}

/// Returns the number of `i64` values in a node's histogram.
fn histogram_size<S: BoostingStats>(bins: &Bins) -> usize {
    (0..bins.width()).map(|feature| bins.missing_bin(feature) + 1).sum::<usize>() * S::CHANNELS
}
