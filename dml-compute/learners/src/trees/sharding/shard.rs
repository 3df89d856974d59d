//! The shared state of sharded boosting, and the map step of a round.
//!
//! In the map step ([`ShardedIteration::run_shard`]), a shard partitions its rows by the splits chosen so far
//! and reports histograms or shortlists for the requested nodes. The reduce step
//! ([`ShardedIteration::reduce`]) adds up the reports, finds the nodes' splits and advances each
//! [`DistributedTree`]. Reports carry no node indices: both steps derive the same ordered list of requests
//! from the job state. [`distributed`](super::distributed) explains why the result equals the tree of one
//! machine.

mod lookahead;
mod reduce;
mod schedule;
mod state;
pub(crate) mod stored;

use std::{ops::Range, sync::Arc};

use dml_core::rng;
use serde::{Deserialize, Serialize};

use super::{
    distributed::{DistributedTree, NodeState},
    histogram_codec::PackedHistograms,
    shortlist::Shortlist,
};
use crate::{
    Fit, WorkError,
    trees::{
        Bins, Tree, TreeEnsemble,
        binning::binned::BinnedTable,
        boosting::{
            boost::{limits, split_sampling, tree_seed},
            boosting_stats::{BoostingStats, Targets},
            early_stopping::{ValidationLoss, ValidationSet},
            objective::{BoostingObjective, GradientBounds},
        },
        growth::{split_noise, split_rules::Penalties},
        histograms::histogram::{Histogram, node_total},
        interrupt::Interrupt,
    },
};
use lookahead::SplitGuess;
pub(crate) use reduce::IterationStatus;
pub(crate) use schedule::ShardSchedule;
pub(crate) use state::ShardState;

/// The budget for cached histograms of open nodes, in `i64` values (32 MiB). Beyond it, they are recomputed.
pub(crate) const MAX_CACHED_CELLS: usize = 1 << 22;

/// The state of the current boosting iteration, shared by all shards.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ShardedIteration {
    /// The finished trees of the previous [group](schedule), with which a shard updates its raw scores.
    #[serde(rename = "before")]
    previous: Vec<DistributedTree>,
    /// The trees of the group under construction.
    #[serde(rename = "now")]
    current: Vec<DistributedTree>,
    /// The largest derivatives of each output so far in this iteration, over all shards.
    #[serde(rename = "greatest")]
    observed_bounds: Vec<GradientBounds>,
    /// The trees of this iteration's earlier groups. [`stored`] serializes them.
    #[serde(skip)]
    finished: Arc<Vec<Tree>>,
    /// The standard deviation of each current tree's split noise, if there is any. [`stored`] serializes it.
    #[serde(skip)]
    noise: Vec<f64>,
    /// The [`lookahead`] of this round, each guess with its tree. [`stored`] serializes it.
    #[serde(skip)]
    guesses: Vec<(usize, SplitGuess)>,
    /// The summed histograms of nodes whose children are not evaluated yet, keyed by `(tree, node)`. If a
    /// parent is listed here, shards report only the smaller child, and its sibling follows by subtraction.
    /// This cache is not serialized, so after a state is deserialized the shards report both children.
    #[serde(skip)]
    parent_histograms: Vec<((usize, usize), Arc<Histogram>)>,
}

/// A shard's report for one round.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShardReport {
    /// The largest derivatives of each tree. Only in the first round of a group.
    #[serde(rename = "greatest")]
    observed_bounds: Vec<GradientBounds>,
    /// The summed statistics of each tree's root, which include its [squares](split_noise::sum_of_squares) if there
    /// is split noise. Only in the first round of a group.
    totals: Vec<Vec<i64>>,
    /// The validation loss. Only in the first round of an iteration, and only with early stopping.
    #[serde(rename = "tally")]
    validation_loss: Option<ValidationLoss>,
    /// The full histograms of the requested nodes, ordered by tree, and then those of the guesses.
    histograms: PackedHistograms,
}

/// A shard's partial result: its report and the requested shortlists, in the same order as the histograms.
pub(crate) type ShardPartial = (ShardReport, Vec<Shortlist>);

/// A node whose full histogram the shards report.
struct ReportedNode<'a> {
    tree: usize,
    index: usize,
    /// The node's sibling and their parent's histogram, if the sibling is requested and follows by
    /// subtraction.
    sibling: Option<(usize, &'a Histogram)>,
}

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

impl RoundContext<'_> {
    /// Returns the number of finished iterations.
    fn iteration(&self) -> u64 {
        (self.ensemble.trees().len() / self.objective.trees_per_iteration().max(1)) as u64
    }

    fn seed(&self) -> u64 {
        rng::draw(self.fit.seed, self.iteration())
    }

    fn noise_strength(&self) -> f64 {
        split_noise::strength(self.fit.params, self.objective.rows, self.iteration())
    }

    pub(crate) fn schedule(&self) -> ShardSchedule<'_> {
        let trees = self.objective.trees_per_iteration();
        ShardSchedule::new(self.fit.params, self.fit.plan, trees, self.bins.width())
    }
}

impl ShardedIteration {
    /// Starts the next group of trees, once the current ones are finished. The plan has `rounds_left` more rounds.
    pub(crate) fn start_group(&mut self, context: &RoundContext, rounds_left: u32) {
        let RoundContext { fit, bins, objective, .. } = *context;
        let schedule = context.schedule();
        let reserved_rounds = schedule.reserved_rounds(self.finished_trees(context));
        let spare_rounds = u64::from(rounds_left).saturating_sub(reserved_rounds);
        // In the worst case, every node's shortlists are inconclusive and its histogram takes an extra round.
        let has_spare_rounds = spare_rounds >= 2 * limits(fit, objective).max_leaves as u64;
        // The bounds prove the best split over all features and cuts, so shortlists cannot be used with
        // feature sampling, random splits, noise or constraints.
        let uses_all_features = split_sampling(fit, bins.width(), 0).features >= bins.width();
        let uses_all_cuts = !fit.params.bool("random_splits")
            && context.noise_strength() == 0.0
            && objective.monotone.is_empty()
            && Penalties::of(fit).is_none();
        let use_shortlists =
            has_spare_rounds && uses_all_features && uses_all_cuts && Shortlist::is_worthwhile(bins.width());
        let root_state = if use_shortlists { NodeState::NeedsShortlist } else { NodeState::NeedsHistogram };
        let current = (self.finished.len()..objective.trees_per_iteration())
            .take(schedule.group_trees())
            .map(|k| DistributedTree::new(tree_seed(context.seed(), k), root_state))
            .collect();
        self.previous = std::mem::replace(&mut self.current, current);
        self.noise.clear();
    }

    /// Returns the outputs of the current trees.
    fn outputs(&self) -> Range<usize> {
        self.finished.len()..self.finished.len() + self.current.len()
    }

    /// Returns the number of the fit's trees that precede the current ones.
    fn finished_trees(&self, context: &RoundContext) -> usize {
        context.ensemble.trees().len() + self.finished.len()
    }

    /// Returns true in the first round of a group.
    fn is_new(&self) -> bool {
        self.current.iter().all(DistributedTree::is_new)
    }

    /// Rejects a state that does not match the objective or the bins.
    fn check<S: BoostingStats>(&self, context: &RoundContext) -> Result<(), WorkError> {
        let channels = S::CHANNELS;
        let trees = context.objective.trees_per_iteration();
        let all_trees = || self.previous.iter().chain(&self.current);
        let remaining = trees.checked_sub(self.finished.len());
        let group = remaining.map(|remaining| remaining.min(context.schedule().group_trees()));
        let max_previous = if self.finished.is_empty() { trees } else { self.finished.len() };
        let has_all_trees = group == Some(self.current.len()) && self.previous.len() <= max_previous;
        let has_all_bounds = context.bounds.len() == context.objective.outputs;
        let is_valid_guess = |(tree, guess): &(usize, SplitGuess)| {
            let has_node = self.current.get(*tree).is_some_and(|tree| guess.node < tree.nodes.len());
            has_node && guess.side < 2 && (guess.split.feature as usize) < context.bins.width()
        };
        let are_valid = all_trees().all(|tree| tree.is_valid(context.bins, channels))
            && self.guesses.iter().all(is_valid_guess);
        if has_all_trees && has_all_bounds && are_valid {
            return Ok(());
        }
        Err(WorkError::Corrupt { what: "the boosting state", why: "its trees are inconsistent".into() })
    }

    fn parent_histogram(&self, k: usize, index: usize) -> Option<&Histogram> {
        self.parent_histograms.iter().find(|(node, _)| *node == (k, index)).map(|(_, histogram)| &**histogram)
    }

    /// Returns true if the shards report a guess as the shortlists of both children, instead of the histogram of one.
    fn wants_shortlists(&self, tree: usize, guess: &SplitGuess) -> bool {
        self.current[tree].nodes[guess.node].state == NodeState::NeedsShortlist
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

    /// Runs the map step for the shard whose `table` holds these `chunks`. `cached` is the shard's state from any
    /// earlier round, if this worker has it. An error discards that state, so a partly updated one is never cached.
    pub(crate) fn run_shard<S: BoostingStats>(
        &self,
        context: &RoundContext,
        table: &BinnedTable,
        chunks: Range<usize>,
        cached: Option<ShardState<S>>,
    ) -> Result<(ShardPartial, ShardState<S>), WorkError> {
        self.check::<S>(context)?;
        let RoundContext { fit, objective, bounds, ref interrupt, .. } = *context;
        let is_usable = |shard: &ShardState<S>| {
            shard.scores.len() == table.rows() * objective.outputs
                && shard.trees <= self.finished_trees(context)
        };
        let mut shard =
            cached.filter(is_usable).map_or_else(|| ShardState::new(context, table, chunks), Ok)?;
        shard.catch_up(context, table, self)?;
        let mut report = ShardReport {
            observed_bounds: Vec::new(),
            totals: Vec::new(),
            validation_loss: None,
            histograms: PackedHistograms::default(),
        };
        // The shard has no trees in the first round of a group, or when this worker takes it over later.
        // In the second case the first-round fields stay empty, so the report does not depend on the cache.
        if shard.growing.is_empty() {
            let validation = ValidationSet::new(fit, table)?;
            report.observed_bounds =
                shard.start_group(context, table, self.outputs(), validation.as_ref())?;
            if !self.is_new() {
                report.observed_bounds.clear();
            } else if self.finished.is_empty() {
                let targets = Targets { y: &table.y, weights: &shard.weights, multiplicities: &[] };
                let loss =
                    |set: ValidationSet| set.loss(objective, targets, &shard.scores, bounds, interrupt);
                report.validation_loss = validation.map(loss).transpose()?;
            }
        }
        let mut shortlists = Vec::new();
        for (k, (tree, growing)) in self.current.iter().zip(&mut shard.growing).enumerate() {
            growing.sync_with(tree, context, table, &mut shard.buffer)?;
            if self.is_new() {
                let total = node_total(table, &growing.stats, &growing.rows, growing.histograms.get(&0));
                let mut total = total.as_ref().to_vec();
                if context.noise_strength() > 0.0 {
                    total.extend(split_noise::sum_of_squares(&growing.stats, &growing.rows));
                }
                report.totals.push(total);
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
        for (tree, guess) in &self.guesses {
            let growing = &mut shard.growing[*tree];
            let histogram = growing.guessed_side(guess, context, table, &mut shard.buffer)?;
            if self.wants_shortlists(*tree, guess) {
                let node = growing.histogram(guess.node, table, interrupt)?;
                let children = guess.children(&node, histogram.clone());
                shortlists
                    .extend(children.iter().map(|child| Shortlist::build(table, &growing.stats, child)));
            } else {
                S::pack(histogram.cells(), &mut report.histograms.0);
            }
            growing.guessed.insert(guess.node, (guess.clone(), histogram));
        }
        report.histograms.0.shrink_to_fit();
        Ok(((report, shortlists), shard))
    }
}
