//! The division of a sharded fit into rounds of bounded size.
//!
//! The trees of a multiclass iteration grow in *groups* of consecutive classes, and the trees of a group share each
//! round's budget of histograms. Neither a report nor a shard's working data, apart from its raw scores, therefore
//! grows with the number of classes.
//!
//! Workers of earlier releases may take part in a fit before recipe 3, and must reach the same states. Such a fit has
//! one group and no budget, and is sharded only if it is small enough for that.

use dml_core::{Params, Plan};

use super::lookahead::MAX_GUESSES;
use crate::{
    Shape,
    trees::{
        boosting::{early_stopping::keeps_best, regression_loss::ObjectiveKind},
        sharding::distributed::{MIN_BUDGETED_EXPANSIONS, max_requested_nodes},
    },
};

/// The maximum number of trees that grow together. A shard needs 12 bytes per row for each.
const MAX_GROUP_TREES: usize = 16;
/// The maximum number of leaves. Beyond it, the traffic outweighs the speedup.
const MAX_LEAVES: usize = 1024;
/// The maximum number of bins that fit in one message.
const MAX_MESSAGE_BINS: usize = 1 << 23;
/// The budget for the bins that a round requests from all shards together. Half of them follow by subtraction, and the
/// rest fit in an all-gather. A round of this size is limited by bandwidth, so a larger one would save no time.
const ROUND_BINS: usize = 3 << 20;
/// The minimum and maximum share of one shard in [`ROUND_BINS`].
const REPORT_BINS: (usize, usize) = (1 << 18, 1 << 20);

/// The groups of a sharded fit, and the budget of its rounds.
pub(crate) struct ShardSchedule<'a> {
    params: &'a Params,
    /// The number of trees per iteration.
    trees: usize,
    /// The number of groups per iteration.
    groups: usize,
    /// The budget for the requested bins of one shard and round.
    report_bins: Option<usize>,
}

impl<'a> ShardSchedule<'a> {
    /// Returns the plan of a sharded fit, or `None` if one work unit must run it.
    pub(crate) fn plan(params: &'a Params, shape: &Shape, trees: usize) -> Option<Plan> {
        let units = params.int("shards").min(shape.chunks as i64).max(1) as u32;
        let schedule = Self::preferred(params, units, trees, shape.columns);
        let nodes = match schedule.report_bins {
            Some(_) => 2,
            None if trees > MAX_GROUP_TREES => return None,
            None => trees * max_requested_nodes(schedule.max_leaves()),
        };
        let is_small = schedule.max_leaves() <= MAX_LEAVES
            && nodes.saturating_mul(nominal_bins(params, shape.columns)) <= MAX_MESSAGE_BINS;
        let needs_all_rows = ObjectiveKind::from_params(params).renews_leaves();
        // With a trend, the first round only finds the quantization scale.
        let rounds = schedule.reserved_rounds(0) + u64::from(params.bool("linear_trend"));
        let plan = Plan { rounds: u32::try_from(rounds).ok()?, units, fold: true };
        (units > 1 && is_small && !needs_all_rows).then_some(plan)
    }

    /// Returns the schedule of a fit with `trees` trees per iteration and `width` encoded features.
    pub(crate) fn new(params: &'a Params, plan: Plan, trees: usize, width: usize) -> Self {
        let preferred = Self::preferred(params, plan.units, trees, width);
        // The plan was made before the features were encoded, and may have rounds for fewer groups.
        let planned = u64::from(plan.rounds) / (preferred.iterations() * preferred.max_leaves() as u64);
        Self { groups: preferred.groups.min(planned as usize).max(1), ..preferred }
    }

    fn preferred(params: &'a Params, shards: u32, trees: usize, width: usize) -> Self {
        let (min, max) = REPORT_BINS;
        let report_bins =
            params.rules().bounds_rounds.then(|| (ROUND_BINS / shards.max(1) as usize).clamp(min, max));
        let trees = trees.max(1);
        // Each tree must be able to request two siblings in every round, with any number of shards.
        let fitting = (min / nominal_bins(params, width) / 2).clamp(1, MAX_GROUP_TREES);
        let group_trees = if report_bins.is_some() { fitting } else { trees };
        Self { params, trees, groups: trees.div_ceil(group_trees), report_bins }
    }

    /// Returns the number of trees per group. The last group of an iteration may have fewer.
    pub(crate) fn group_trees(&self) -> usize {
        self.trees.div_ceil(self.groups)
    }

    /// Returns the number of nodes with `bins` bins each whose histograms a round may request, if there is a limit.
    pub(crate) fn node_budget(&self, bins: usize) -> Option<usize> {
        self.report_bins.map(|budget| (budget / bins.max(1)).max(2 * self.group_trees()))
    }

    /// Returns the maximum number of histograms that a round evaluates for one tree of up to `leaves` leaves.
    pub(crate) fn max_tree_requests(&self, leaves: usize) -> usize {
        let nodes = max_requested_nodes(self.max_leaves());
        match self.report_bins {
            None => nodes.min(leaves),
            Some(_) => nodes.max(2 * MIN_BUDGETED_EXPANSIONS).min(leaves) + 2 * MAX_GUESSES,
        }
    }

    /// Returns the rounds that the fit may need once it has `finished_trees` trees, if it uses no shortlists.
    ///
    /// Every round of a group except the first settles at least one split per tree, so one round per leaf is enough.
    /// With `keep_best`, one more records the loss of the last iteration.
    pub(crate) fn reserved_rounds(&self, finished_trees: usize) -> u64 {
        let finished =
            finished_trees / self.trees * self.groups + finished_trees % self.trees / self.group_trees();
        let remaining = (self.iterations() * self.groups as u64).saturating_sub(finished as u64);
        remaining * self.max_leaves() as u64 + u64::from(keeps_best(self.params))
    }

    fn iterations(&self) -> u64 {
        self.params.int("n_estimators").max(1) as u64
    }

    fn max_leaves(&self) -> usize {
        self.params.int("max_leaves").max(2) as usize
    }
}

/// Returns the bins of a histogram in which every feature has as many as it may.
fn nominal_bins(params: &Params, width: usize) -> usize {
    width.max(1).saturating_mul(params.int("max_bins").max(2) as usize)
}
