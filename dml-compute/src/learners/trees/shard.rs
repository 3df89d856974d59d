//! The map and reduce steps of a round of sharded boosting.
//!
//! In the map step ([`ShardedIteration::run_shard`]), a shard partitions its rows by the splits chosen so far
//! and reports histograms or shortlists for the requested nodes. The reduce step
//! ([`ShardedIteration::reduce`]) adds up the reports, finds the nodes' splits and advances each
//! [`DistributedTree`]. Reports carry no node indices: both steps derive the same ordered list of requests
//! from the job state. [`distributed`](super::distributed) explains why the result equals the tree of one
//! machine.

mod state;

use std::sync::Arc;

use dml_core::rng;
use serde::{Deserialize, Serialize};

use super::{
    Bins, Tree, TreeEnsemble,
    binned::BinnedTable,
    boost::{configured, limits, max_leaf_magnitude, split_sampling, tree_seed},
    boosting_stats::{BoostingStats, Targets},
    distributed::{DistributedTree, NodeState, SplitOutcome},
    early_stopping::{ValidationLoss, ValidationSet, should_stop},
    grow::TreeGrower,
    histogram::{Histogram, node_total},
    histogram_codec::{PackedHistograms, split_histograms},
    interrupt::Interrupt,
    objective::{BoostingObjective, GradientBounds},
    shortlist::Shortlist,
    split::SplitSearch,
    split_finder::Scratch,
    split_rules::Penalties,
    stats::add_all,
};
use crate::{error::WorkError, learner::Fit};
pub(crate) use state::ShardState;

/// The budget for cached histograms of open nodes, in `i64` values (32 MiB). Beyond it, they are recomputed.
pub(super) const MAX_CACHED_CELLS: usize = 1 << 22;

/// The state of the current boosting iteration, shared by all shards.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ShardedIteration {
    /// The finished trees of the previous iteration, with which a shard updates its raw scores.
    #[serde(rename = "before")]
    previous: Vec<DistributedTree>,
    /// The trees under construction.
    #[serde(rename = "now")]
    current: Vec<DistributedTree>,
    /// The largest derivatives of each output in this iteration, over all shards.
    #[serde(rename = "greatest")]
    observed_bounds: Vec<GradientBounds>,
    /// The summed histograms of nodes whose children are not evaluated yet, keyed by `(tree, node)`. If a
    /// parent is listed here, shards report only the smaller child, and its sibling follows by subtraction.
    /// This cache is not serialized, so after a state is deserialized the shards report both children.
    #[serde(skip)]
    parent_histograms: Vec<((usize, usize), Arc<Histogram>)>,
}

/// A shard's report for one round.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShardReport {
    /// The largest derivatives of each output. Only in the first round of an iteration.
    #[serde(rename = "greatest")]
    observed_bounds: Vec<GradientBounds>,
    /// The summed statistics of each tree's root. Only in the first round of an iteration.
    totals: Vec<Vec<i64>>,
    /// The validation loss. Only in the first round of an iteration, and only with early stopping.
    #[serde(rename = "tally")]
    validation_loss: Option<ValidationLoss>,
    /// The full histograms of the requested nodes, ordered by tree.
    histograms: PackedHistograms,
}

/// A shard's partial result: its report and the requested shortlists, ordered by tree.
pub(crate) type ShardPartial = (ShardReport, Vec<Shortlist>);

/// A node whose full histogram the shards report.
struct ReportedNode<'a> {
    tree: usize,
    index: usize,
    /// The node's sibling and their parent's histogram, if the sibling is requested and follows by
    /// subtraction.
    sibling: Option<(usize, &'a Histogram)>,
}

/// A node as `(tree, node)`, the result of its split search and its histogram over all shards.
type EvaluatedNode = ((usize, usize), (SplitOutcome, Histogram));

/// The inputs that the map and reduce steps of a round share.
pub(crate) struct RoundContext<'a> {
    pub(crate) fit: &'a Fit<'a>,
    pub(crate) bins: &'a Bins,
    pub(crate) objective: &'a BoostingObjective,
    pub(crate) ensemble: &'a TreeEnsemble,
    /// The derivative bounds that set this iteration's quantization scale.
    pub(crate) bounds: &'a [GradientBounds],
    pub(crate) interrupt: Interrupt<'a>,
}

/// The status of an iteration after a reduce step.
pub(crate) enum IterationStatus {
    /// The trees need more rounds.
    Growing,
    /// The iteration's finished trees, and the derivative bounds for the next iteration.
    Grown(Vec<Tree>, Vec<GradientBounds>),
    /// Early stopping has triggered, or there are no trees to grow.
    Stopped,
}

impl RoundContext<'_> {
    /// Returns the number of finished iterations.
    fn iteration(&self) -> u64 {
        (self.ensemble.trees().len() / self.objective.trees_per_iteration().max(1)) as u64
    }

    fn seed(&self) -> u64 {
        rng::draw(self.fit.seed, self.iteration())
    }
}

impl ShardedIteration {
    /// Starts the iteration that follows the trees `previous`. `spare_rounds` is the number of rounds
    /// available beyond one per leaf.
    pub(crate) fn next(context: &RoundContext, previous: Vec<DistributedTree>, spare_rounds: u64) -> Self {
        let RoundContext { fit, bins, objective, .. } = *context;
        // In the worst case, every node's shortlists are inconclusive and its histogram takes an extra round.
        let has_spare_rounds = spare_rounds >= 2 * limits(fit, objective).max_leaves as u64;
        // The bounds prove the best split over all features and cuts, so shortlists cannot be used with
        // feature sampling, random splits or constraints.
        let uses_all_features = split_sampling(fit, bins.width(), 0).features >= bins.width();
        let uses_all_cuts = !fit.params.bool("random_splits")
            && objective.monotone.is_empty()
            && Penalties::of(fit).is_none();
        let use_shortlists =
            has_spare_rounds && uses_all_features && uses_all_cuts && Shortlist::is_worthwhile(bins.width());
        let root_state = if use_shortlists { NodeState::NeedsShortlist } else { NodeState::NeedsHistogram };
        let current = (0..objective.trees_per_iteration())
            .map(|k| DistributedTree::new(tree_seed(context.seed(), k), root_state))
            .collect();
        Self { previous, current, observed_bounds: Vec::new(), parent_histograms: Vec::new() }
    }

    /// Returns the trees of this iteration, which must be finished.
    pub(crate) fn into_trees(self) -> Vec<DistributedTree> {
        self.current
    }

    fn is_new(&self) -> bool {
        self.current.iter().all(DistributedTree::is_new)
    }

    /// Rejects a state that does not match the objective or the bins.
    fn check<S: BoostingStats>(&self, context: &RoundContext) -> Result<(), WorkError> {
        let channels = S::CHANNELS;
        let trees = context.objective.trees_per_iteration();
        let all_trees = || self.previous.iter().chain(&self.current);
        let has_all_trees =
            self.current.len() == trees && (self.previous.is_empty() || self.previous.len() == trees);
        let has_all_bounds = context.bounds.len() == context.objective.outputs;
        if has_all_trees && has_all_bounds && all_trees().all(|tree| tree.is_valid(context.bins, channels)) {
            return Ok(());
        }
        Err(WorkError::Corrupt { what: "the boosting state", why: "its trees are inconsistent".into() })
    }

    fn parent_histogram(&self, k: usize, index: usize) -> Option<&Histogram> {
        self.parent_histograms.iter().find(|(node, _)| *node == (k, index)).map(|(_, histogram)| &**histogram)
    }

    /// Returns the nodes of a tree whose full histograms the shards report, in report order.
    fn reported_nodes<S: BoostingStats>(&self, tree: usize) -> Vec<ReportedNode<'_>> {
        let growing = &self.current[tree];
        let without_sibling = |index| ReportedNode { tree, index, sibling: None };
        if growing.nodes[0].state == NodeState::NeedsHistogram {
            return vec![without_sibling(0)];
        }
        let for_siblings = |(parent, left, small): (usize, usize, usize)| {
            let mut requested = [left, left + 1]
                .into_iter()
                .filter(|&child| growing.nodes[child].state == NodeState::NeedsHistogram);
            match self.parent_histogram(tree, parent) {
                None => requested.map(without_sibling).collect(),
                parent_histogram => {
                    vec![ReportedNode {
                        sibling: requested.find(|&child| child != small).zip(parent_histogram),
                        ..without_sibling(small)
                    }]
                }
            }
        };
        growing.histogram_requests::<S>().into_iter().flat_map(for_siblings).collect()
    }

    /// Runs the map step for one shard. `cached` is the shard's state from any earlier round, if this worker
    /// has it. An error discards that state, so a partly updated one is never cached.
    pub(crate) fn run_shard<S: BoostingStats>(
        &self,
        context: &RoundContext,
        table: &BinnedTable,
        cached: Option<ShardState<S>>,
    ) -> Result<(ShardPartial, ShardState<S>), WorkError> {
        self.check::<S>(context)?;
        let RoundContext { fit, objective, bounds, ref interrupt, .. } = *context;
        let is_usable = |shard: &ShardState<S>| {
            shard.scores.len() == table.rows() * objective.outputs
                && shard.trees <= context.ensemble.trees().len()
        };
        let mut shard = cached.filter(is_usable).map_or_else(|| ShardState::new(context, table), Ok)?;
        shard.catch_up(context, table, self)?;
        let mut report = ShardReport {
            observed_bounds: Vec::new(),
            totals: Vec::new(),
            validation_loss: None,
            histograms: PackedHistograms::default(),
        };
        // The shard has no trees in the first round of an iteration, or when this worker takes it over later.
        // In the second case the first-round fields stay empty, so the report does not depend on the cache.
        if shard.growing.is_empty() {
            let validation = ValidationSet::new(fit, table)?;
            report.observed_bounds = shard.start_iteration(context, table, validation.as_ref())?;
            if self.is_new() {
                let targets = Targets { y: &table.y, weights: &shard.weights };
                let loss =
                    |set: ValidationSet| set.loss(objective, targets, &shard.scores, bounds, interrupt);
                report.validation_loss = validation.map(loss).transpose()?;
            } else {
                report.observed_bounds.clear();
            }
        }
        let mut shortlists = Vec::new();
        for (k, (tree, growing)) in self.current.iter().zip(&mut shard.growing).enumerate() {
            growing.sync_with(tree, context, table, &mut shard.buffer)?;
            if self.is_new() {
                let total = node_total(table, &growing.stats, &growing.rows, growing.histograms.get(&0));
                report.totals.push(total.as_ref().to_vec());
            }
            for ReportedNode { index, .. } in self.reported_nodes::<S>(k) {
                S::pack(growing.histogram(index, table, interrupt)?.cells(), &mut report.histograms.0);
            }
            let requests = tree.shortlist_requests().collect::<Vec<_>>();
            let shortlist = |nth: usize| {
                let histogram = growing.histogram(requests[nth], table, interrupt)?;
                Ok(Shortlist::build(table, &growing.stats, &histogram))
            };
            shortlists.extend(interrupt.map(requests.len(), rayon::current_num_threads(), shortlist)?);
        }
        report.histograms.0.shrink_to_fit();
        Ok(((report, shortlists), shard))
    }

    /// Runs the reduce step on the partial results of all shards.
    pub(crate) fn reduce<S: BoostingStats>(
        &mut self,
        context: &RoundContext,
        losses: &mut Vec<f64>,
        partials: Vec<ShardPartial>,
    ) -> Result<IterationStatus, WorkError> {
        self.check::<S>(context)?;
        let (reports, shortlists): (Vec<_>, Vec<_>) = partials.into_iter().unzip();
        let RoundContext { fit, bins, objective, bounds, .. } = *context;
        let limits = limits(fit, objective);
        if self.is_new() {
            let stop = self.record_loss(context, losses, &reports)?;
            // With `keep_best`, one round follows the last iteration, only to record its loss.
            let is_past_end = context.iteration() >= fit.params.int("n_estimators").max(1) as u64;
            if stop || is_past_end || self.current.is_empty() {
                return Ok(IterationStatus::Stopped);
            }
            self.set_roots::<S>(objective, &reports)?;
        }
        // The reduce step has no rows. These statistics only carry the quantization scale, the full L2
        // penalty, the learning rate and the rules, which scoring needs.
        let without_rows = |k: usize| {
            let (stats, _) = S::compute(objective, k, bounds[k], Targets::default(), &[]);
            configured(fit, objective, stats, tree_seed(context.seed(), k))
        };
        let stats: Vec<S> = (0..objective.trees_per_iteration()).map(without_rows).collect();
        let evaluated = self.evaluate_histograms(context, &stats, &reports)?;
        for (node, (outcome, histogram)) in evaluated {
            self.current[node.0].record_outcome(node.1, outcome);
            self.parent_histograms.push((node, Arc::new(histogram)));
        }
        self.evaluate_shortlists(context, &stats, &shortlists).ok_or_else(mismatch)?;
        let trees = self.current.iter_mut().zip(&stats).map(|(tree, stats)| tree.grow(stats, bins, &limits));
        // Collect in two steps. Collecting straight into an `Option` would stop at the first unfinished tree,
        // and the later trees would not request their next nodes.
        let trees: Vec<Option<Tree>> = trees.collect();
        let trees = trees.into_iter().collect::<Option<Vec<Tree>>>();
        // Keep only the histograms that a later round can subtract from, and none if they exceed the budget.
        let open = self
            .current
            .iter()
            .enumerate()
            .flat_map(|(k, tree)| tree.unexpanded_nodes().map(move |index| (k, index)));
        let open: Vec<_> = open.collect();
        let fits_budget = open.len() * histogram_size::<S>(bins) <= MAX_CACHED_CELLS;
        self.parent_histograms.retain(|(node, _)| trees.is_none() && fits_budget && open.contains(node));
        Ok(match trees {
            None => IterationStatus::Growing,
            Some(trees) => {
                let bounds = objective.next_bounds(&self.observed_bounds, max_leaf_magnitude(&trees));
                IterationStatus::Grown(trees, bounds)
            }
        })
    }

    /// Sums the reported histograms and finds each node's split while its histogram is still in the CPU
    /// cache. Fails if the reports do not match the requests.
    fn evaluate_histograms<S: BoostingStats>(
        &self,
        context: &RoundContext,
        stats: &[S],
        reports: &[ShardReport],
    ) -> Result<Vec<EvaluatedNode>, WorkError> {
        let RoundContext { fit, bins, objective, ref interrupt, .. } = *context;
        let table = &BinnedTable::empty(bins);
        let limits = limits(fit, objective);
        let sampling = split_sampling(fit, bins.width(), 0);
        let reported: Vec<ReportedNode> =
            (0..self.current.len()).flat_map(|tree| self.reported_nodes::<S>(tree)).collect();
        let packed = reports.iter().map(|report| {
            split_histograms(&report.histograms, reported.len(), histogram_size::<S>(bins), S::CHANNELS)
        });
        let packed: Vec<_> = packed.collect::<Option<_>>().ok_or_else(mismatch)?;
        let evaluate = |nth: usize| {
            let ReportedNode { tree, index, sibling } = reported[nth];
            // Integer addition is exact, so this equals the histogram that one machine builds from all rows.
            let mut histogram = Histogram::empty(table, S::CHANNELS);
            for shard_histograms in &packed {
                S::unpack(shard_histograms[nth], histogram.cells_mut()).ok_or_else(mismatch)?;
            }
            let grower =
                TreeGrower { bins, table, stats: &stats[tree], limits, sampling, parallel: false, interrupt };
            let candidates = &self.current[tree];
            let mut scratch = Scratch::new(table, grower.stats);
            // The reported node may not be requested itself, if it serves only to derive its larger sibling.
            let sibling = sibling.map(|(index, parent)| (index, parent.without(&histogram)));
            let requested = sibling
                .into_iter()
                .chain(candidates.nodes[index].is_requested().then_some((index, histogram)));
            Ok(requested
                .map(|(index, histogram)| {
                    ((tree, index), candidates.find_split(&grower, index, histogram, &mut scratch))
                })
                .collect())
        };
        let evaluated: Vec<Vec<_>> = interrupt.map(reported.len(), rayon::current_num_threads(), evaluate)?;
        interrupt.check()?;
        Ok(evaluated.into_iter().flatten().collect())
    }

    /// Evaluates the nodes whose shortlists were requested. Returns `None` if the shortlists do not match the
    /// requests.
    fn evaluate_shortlists<S: BoostingStats>(
        &mut self,
        context: &RoundContext,
        stats: &[S],
        shortlists: &[Vec<Shortlist>],
    ) -> Option<()> {
        let min_leaf = limits(context.fit, context.objective).min_leaf;
        let mut shortlists: Vec<_> = shortlists.iter().map(|lists| lists.iter()).collect();
        for (tree, stats) in self.current.iter_mut().zip(stats) {
            for index in tree.shortlist_requests().collect::<Vec<_>>() {
                let node_shortlists =
                    shortlists.iter_mut().map(Iterator::next).collect::<Option<Vec<_>>>()?;
                let mut total = stats.zero();
                total.as_mut().copy_from_slice(&tree.nodes[index].total);
                let search = SplitSearch { stats, total: &total, min_leaf, allow_zero_gain: false };
                tree.record_outcome(index, Shortlist::find_split(&node_shortlists, context.bins, &search)?);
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

    /// Combines the shards' root totals and largest derivatives after the first round of an iteration.
    fn set_roots<S: BoostingStats>(
        &mut self,
        objective: &BoostingObjective,
        reports: &[ShardReport],
    ) -> Result<(), WorkError> {
        self.observed_bounds = vec![GradientBounds::default(); objective.outputs];
        let mut totals = vec![vec![0; S::CHANNELS]; self.current.len()];
        for report in reports {
            if report.observed_bounds.len() != self.observed_bounds.len()
                || report.totals.len() != totals.len()
            {
                return Err(mismatch());
            }
            self.observed_bounds
                .iter_mut()
                .zip(&report.observed_bounds)
                .for_each(|(to, from)| *to = to.max(*from));
            for (to, from) in totals.iter_mut().zip(&report.totals) {
                add_all(to, from, 1);
            }
        }
        for (tree, total) in self.current.iter_mut().zip(&totals) {
            tree.set_root(total);
        }
        Ok(())
    }
}

fn mismatch() -> WorkError {
    WorkError::Corrupt { what: "a partial result", why: "it does not match the requested tree nodes".into() }
}

/// Returns the number of `i64` values in a node's histogram.
fn histogram_size<S: BoostingStats>(bins: &Bins) -> usize {
    (0..bins.width()).map(|feature| bins.missing_bin(feature) + 1).sum::<usize>() * S::CHANNELS
}
