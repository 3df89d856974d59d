//! Jobs: all computation is a sequence of map-reduce rounds.
//!
//! Each work unit of a round is a deterministic function `unit(job, round, index, state) -> partial`. A reduce step,
//! `fold(state, partials in index order) -> state`, ends the round. The partitioning of a job depends only on the data
//! and the spec.
//!
//! The units of a round are independent, except that a study's trial may also read the results of earlier trials.

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::cmp::{Ordering, Reverse};

use serde::{Deserialize, Serialize};

use crate::{
    ensemble::Bag,
    id::Digest,
    injected_bugs::{self, Bug},
    lease::WorkUnit,
    merge::{self, Merge},
    param::Params,
    recipe::Stage,
    split::Split,
    study::StudySpec,
};
pub use crate::{stored::JobKind, task::Task};

/// The partitioning of a job into rounds and work units.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Plan {
    /// Maximum number of rounds. A reduce step may finish the job earlier.
    pub rounds: u32,
    /// Number of work units per round.
    pub units: u32,
    /// `true` if each round ends with a reduce step. Otherwise the job has one round, and its partial results are its
    /// output.
    pub fold: bool,
}

/// Maximum number of units per round. A job's record lists the result of each.
const MAX_UNITS: u32 = 1 << 20;

impl Plan {
    /// Returns `true` if a db node can schedule this many units.
    pub(crate) fn is_within_limits(self) -> bool {
        self.units <= MAX_UNITS
    }

    /// Creates a plan with one unit per round, for work that is sequential or too small to distribute.
    pub fn sequential(rounds: u32) -> Self {
        Self { rounds: rounds.max(1), units: 1, fold: true }
    }

    /// Creates a plan with `rounds` passes over all rows. Each unit covers consecutive chunks with about
    /// `rows_per_unit` rows.
    pub fn over_chunks(rounds: u32, rows: u64, chunks: usize, rows_per_unit: u64) -> Self {
        let units = rows.div_ceil(rows_per_unit.max(1)).clamp(1, (chunks as u64).max(1));
        Self { rounds: rounds.max(1), units: units as u32, fold: true }
    }

    /// Returns `true` if there are several units that recur in every round, so that assigning each to the same worker
    /// pays off.
    pub fn has_shards(&self) -> bool {
        self.rounds > 1 && self.units > 1
    }

    /// Returns `true` if `piece` is a valid work unit under this plan.
    pub fn contains(&self, piece: WorkUnit) -> bool {
        match piece {
            WorkUnit::Unit(unit) => unit < self.units,
            WorkUnit::Fold => self.fold,
        }
    }

    /// Divides `count` items evenly among the units, in order, and returns the range of unit `index`.
    pub fn unit_range(&self, index: u32, count: usize) -> core::ops::Range<usize> {
        let at = |i: u32| (i as u128 * count as u128 / u128::from(self.units.max(1))) as usize;
        at(index)..at(index + 1)
    }
}

/// A supervised learning problem: a task, a dataset, a target and features.
#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct LearningProblem {
    /// Regression or classification.
    pub task: Task,
    /// The dataset's ID.
    pub dataset: Digest,
    /// The column to predict.
    pub target: String,
    /// The feature columns, in dataset order.
    pub features: Vec<String>,
    /// A grouping column. Rows with the same value in it stay on one side of the train/test split.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

/// The computation that a job performs. Blobs are referenced by digest, so equal values have identical inputs.
#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Work {
    /// The statistics of the training rows in a stored training of recipe 1. It cannot run.
    Prepare {
        /// The learning problem.
        problem: LearningProblem,
        /// The train/test split.
        split: Split,
        /// Seed for sampling rows.
        seed: u64,
    },
    /// Fits a model, or runs a [`Stage`] of a recipe.
    Fit {
        /// The learning problem.
        problem: LearningProblem,
        /// The train/test split.
        split: Split,
        /// The result of the [`Stage::Profile`] of the same split.
        prepared: Digest,
        /// The name of the algorithm.
        kind: String,
        /// The hyperparameters, with defaults filled in.
        params: Params,
        /// Seed for all randomness in the fit.
        seed: u64,
        /// The subsample of the training rows to fit on, or `None` for all of them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        bag: Option<Bag>,
    },
    /// Evaluates a model on its held-out rows, or the models of all cross-validation folds together.
    Evaluate {
        /// The learning problem.
        problem: LearningProblem,
        /// Each model with the split that it was trained on. Cross-validation has one per fold.
        models: Vec<(Digest, Split)>,
    },
    /// Runs the trials of a study.
    Search {
        /// The study's specification.
        study: StudySpec,
        /// The result of the [`Stage::Profile`] of each validation split.
        prepared: Vec<Digest>,
    },
    /// Predicts every row of a dataset.
    Predict {
        /// The model: the result of a `Fit` job.
        model: Digest,
        /// The dataset's ID.
        dataset: Digest,
    },
}

impl Work {
    /// Returns the ID of the dataset that the job reads.
    pub fn dataset(&self) -> Digest {
        match self {
            Self::Prepare { problem, .. } | Self::Fit { problem, .. } | Self::Evaluate { problem, .. } => {
                problem.dataset
            }
            Self::Search { study, .. } => study.training.problem.dataset,
            Self::Predict { dataset, .. } => *dataset,
        }
    }

    /// Returns the blobs that the job reads, other than the dataset's chunks.
    pub fn blobs(&self) -> Vec<Digest> {
        match self {
            Self::Prepare { .. } => Vec::new(),
            Self::Fit { prepared, .. } => {
                Stage::of(self).map_or_else(|| alloc::vec![*prepared], |stage| stage.blobs(*prepared))
            }
            Self::Evaluate { models, .. } => models.iter().map(|(model, _)| *model).collect(),
            Self::Search { prepared, .. } => prepared.clone(),
            Self::Predict { model, .. } => alloc::vec![*model],
        }
    }

    /// Returns `true` for any job of a forecast, except its evaluation.
    #[doc(hidden)]
    pub fn is_forecast(&self) -> bool {
        matches!(self, Self::Fit { params, .. } if params.is_forecast())
    }

    /// Returns `true` if the job's result is a model.
    pub fn produces_model(&self) -> bool {
        matches!(self, Self::Fit { .. }) && Stage::of(self).is_none_or(|stage| stage.produces_model())
    }

    /// Returns `true` if a unit that keeps crashing workers can be abandoned without failing the job. The trials of a
    /// study fail individually.
    pub fn can_abandon_units(&self) -> bool {
        match self {
            Self::Search { .. } => true,
            Self::Prepare { .. } | Self::Fit { .. } | Self::Evaluate { .. } | Self::Predict { .. } => false,
        }
    }
}

/// The immutable specification of a job.
#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct JobSpec {
    /// The training or study that the job belongs to, or `None` for a batch prediction.
    pub parent: Option<Digest>,
    /// The job's role in its parent: `survey`, `prepare/0`, `fit/2/0`, `evaluate/2`, `select`, `search` or `predict`.
    pub role: String,
    /// The computation to perform.
    pub work: Work,
    /// The partitioning into rounds and units.
    pub plan: Plan,
}

impl JobSpec {
    /// Returns the job's ID. It derives from the parent and the role, or from the whole spec if there is no parent.
    pub fn id(&self) -> Digest {
        match &self.parent {
            Some(parent) => parent.child(&self.role),
            None => Digest::of_value(self),
        }
    }

    /// Returns `true` if the specs differ at most in a plan that does not affect the result.
    fn has_same_result(&self, other: &Self) -> bool {
        self.work.may_be_sharded() && self.work == other.work
    }
}

/// The progress of a job: the current round, its input state and its finished units.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The current round. Equals [`Plan::rounds`] after the final reduce step.
    pub round: u32,
    /// The result of the latest reduce step, or `None` before the first.
    pub state: Option<Digest>,
    /// The partial results of this round, by unit index. After the final reduce step, the [`Job::result_parts`].
    pub units: BTreeMap<u32, Digest>,
}

impl Progress {
    /// Returns `true` if no work remains.
    pub fn is_finished(&self, plan: &Plan) -> bool {
        self.round >= plan.rounds || !plan.fold && self.units.len() as u64 >= u64::from(plan.units)
    }

    /// Returns `true` if all units of the round are finished and only the reduce step remains.
    pub fn is_ready_to_reduce(&self, plan: &Plan) -> bool {
        let missing = u64::from(injected_bugs::is_injected(Bug::FoldsIncompleteRound));
        plan.fold && self.round < plan.rounds && self.units.len() as u64 + missing >= u64::from(plan.units)
    }

    /// Returns the completed fraction of the job, in thousandths.
    pub fn permille(&self, plan: &Plan) -> u32 {
        if self.is_finished(plan) {
            return 1000;
        }
        let rounds = u64::from(plan.rounds.max(1));
        let units = u64::from(plan.units.max(1));
        let done = u64::from(self.round) * units + self.units.len() as u64;
        (done * 1000 / (rounds * units)).min(999) as u32
    }
}

impl Merge for Progress {
    /// Keeps the later round. Within a round, takes the union of the finished units, so that work from both sides of a
    /// partition is kept.
    ///
    /// The reduce step is deterministic, so a round has only one state. If corruption produces a second one, the
    /// smaller digest wins on every node, and [`Progress::diverges`] detects the conflict.
    fn merge(&mut self, other: Self) -> bool {
        let rank = |of: &Self| (of.round, of.state.is_some(), Reverse(of.state));
        let order = rank(self).cmp(&rank(&other));
        match if injected_bugs::is_injected(Bug::LesserRoundWins) { order.reverse() } else { order } {
            Ordering::Less => {
                *self = other;
                true
            }
            Ordering::Equal if injected_bugs::is_injected(Bug::MergeForgetsUnits) => {
                let changed = self.units != other.units;
                self.units = other.units;
                changed
            }
            Ordering::Equal => {
                let mut changed = false;
                for (unit, partial) in other.units {
                    changed |= match self.units.get_mut(&unit) {
                        Some(mine) => merge::least(mine, partial),
                        None => self.units.insert(unit, partial).is_none(),
                    };
                }
                changed
            }
            Ordering::Greater => false,
        }
    }
}

impl Progress {
    /// Returns `true` if two replicas contradict each other, which indicates corruption or a nondeterministic unit.
    pub fn diverges(&self, other: &Self) -> bool {
        let same_round = self.round == other.round;
        same_round
            && (self.state != other.state
                || self.units.iter().any(|(u, p)| other.units.get(u).is_some_and(|o| o != p)))
    }
}

/// The body of a job record.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Job {
    /// The immutable specification.
    pub spec: JobSpec,
    /// The progress so far.
    pub progress: Progress,
    /// The reason why the job cannot finish, such as a unit's error about its input. See [`Job::error`].
    pub failure: Option<String>,
}

impl Job {
    /// Creates a job with no progress.
    pub fn new(spec: JobSpec) -> Self {
        Self { spec, progress: Progress::default(), failure: None }
    }

    /// Returns `true` if the job has finished successfully.
    pub fn is_finished(&self) -> bool {
        self.progress.is_finished(&self.spec.plan)
    }

    /// Returns `true` if two replicas contradict each other. See [`Progress::diverges`].
    pub fn diverges(&self, other: &Self) -> bool {
        if self.spec == other.spec {
            self.progress.diverges(&other.progress)
        } else if self.spec.has_same_result(&other.spec) {
            self.result().zip(other.result()).is_some_and(|(mine, theirs)| mine != theirs)
        } else {
            self.spec.revised_stage().is_none()
        }
    }

    /// Returns `true` if the job has neither finished nor failed.
    pub fn is_open(&self) -> bool {
        !self.is_finished() && self.failure.is_none()
    }

    /// Returns the error if the job has failed. A job that was abandoned on one side of a partition and finished on the
    /// other has not failed.
    pub fn error(&self) -> Option<&str> {
        self.failure.as_deref().filter(|_| !self.is_finished())
    }

    /// Returns the final state, or `None` if the job is unfinished or has no reduce step.
    pub fn result(&self) -> Option<Digest> {
        if self.is_finished() && self.spec.plan.fold { self.progress.state } else { None }
    }
}

impl Merge for Job {
    /// Merges progress and failure. Two specs can share an ID only if an input of one was corrupt, or if a selection
    /// left out a model that failed on only one side of a partition. Unless the generations of their records decide,
    /// the spec with the lexicographically smaller JSON wins on every node, together with its progress.
    ///
    /// Of two plans for the same work, a finished one wins, and otherwise the smaller one, which is not sharded.
    fn merge(&mut self, other: Self) -> bool {
        if self.spec != other.spec {
            let json = |spec: &JobSpec| serde_json::to_vec(spec).expect("specs have string keys");
            let rank = |job: &Self| (job.is_finished(), Reverse(job.spec.plan));
            let changed = match self.spec.has_same_result(&other.spec) {
                true => rank(&other) > rank(self),
                false => json(&other.spec) < json(&self.spec),
            };
            if changed {
                *self = other;
            }
            return changed;
        }
        let mut changed = self.progress.merge(other.progress);
        if self.is_finished() && self.spec.work.may_be_sharded() {
            // A smaller plan discards a failure, so keeping it here would make the order of merges matter.
            return self.failure.take().is_some() || changed;
        }
        if let Some(theirs) = other.failure
            && self.failure.as_ref().is_none_or(|mine| theirs < *mine)
        {
            self.failure = Some(theirs);
            changed = true;
        }
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn progress() -> impl Strategy<Value = Progress> {
        let digest = (0u8..4).prop_map(|n| Digest::of(&[n]));
        let units = proptest::collection::btree_map(0u32..4, digest.clone(), 0..4);
        (0u32..3, proptest::option::of(digest), units).prop_map(|(round, state, units)| Progress {
            round,
            state,
            units,
        })
    }

    fn merged(mut a: Progress, b: Progress) -> Progress {
        a.merge(b);
        a
    }

    proptest! {
        #[test]
        fn merge_is_a_join(a in progress(), b in progress(), c in progress()) {
            prop_assert_eq!(merged(a.clone(), b.clone()), merged(b.clone(), a.clone()));
            prop_assert_eq!(merged(merged(a.clone(), b.clone()), c.clone()), merged(a.clone(), merged(b, c)));
            prop_assert_eq!(merged(a.clone(), a.clone()), a);
        }

        #[test]
        fn merge_reports_whether_it_changed(a in progress(), b in progress()) {
            let mut c = a.clone();
            prop_assert_eq!(c.merge(b), c != a);
        }

        #[test]
        fn unit_ranges_cover_every_item_once(units in 1u32..50, count in 0usize..200) {
            let plan = Plan { rounds: 1, units, fold: true };
            let all: Vec<usize> = (0..units).flat_map(|index| plan.unit_range(index, count)).collect();
            prop_assert_eq!(all, (0..count).collect::<Vec<_>>());
        }
    }

    #[test]
    fn merge_keeps_units_from_both_sides_of_a_partition() {
        let at = |round, units: &[u32]| Progress {
            round,
            state: Some(Digest::of(&[round as u8])),
            units: units.iter().map(|&u| (u, Digest::of(&[u as u8, 1]))).collect(),
        };
        assert_eq!(merged(at(3, &[0, 1]), at(3, &[1, 2])), at(3, &[0, 1, 2]));
        assert_eq!(merged(at(3, &[0, 1, 2]), at(4, &[])), at(4, &[]));
        assert!(!at(3, &[0, 1]).diverges(&at(3, &[1, 2])));
    }

    #[test]
    fn finishing_overrides_a_concurrent_failure() {
        let plan = Plan { rounds: 1, units: 1, fold: true };
        let work = Work::Predict { model: Digest::MIN, dataset: Digest::MIN };
        let job = Job::new(JobSpec { parent: None, role: "r".into(), work, plan });
        let progress = Progress { round: 1, state: Some(Digest::MIN), units: BTreeMap::new() };
        let finished = Job { progress, ..job.clone() };
        let mut abandoned = Job { failure: Some("why".into()), ..job };
        assert_eq!(abandoned.error(), Some("why"));
        abandoned.merge(finished);
        assert_eq!((abandoned.error(), abandoned.result()), (None, Some(Digest::MIN)));
    }

    #[test]
    fn conflicting_results_resolve_to_the_smaller_digest() {
        let digest = |byte| Digest::from_bytes([byte; 32]);
        let at = |state, partial| Progress {
            round: 1,
            state: Some(digest(state)),
            units: [(0, digest(partial))].into(),
        };
        assert!(at(1, 5).diverges(&at(2, 4)) && at(1, 5).diverges(&at(1, 4)));
        assert_eq!(merged(at(2, 4), at(1, 5)), at(1, 5));
        assert_eq!(merged(at(1, 5), at(1, 4)), at(1, 4));
    }

    #[test]
    fn permille_reaches_1000_only_when_finished() {
        let plan = Plan { rounds: 2, units: 2, fold: true };
        let mut progress = Progress::default();
        assert_eq!(progress.permille(&plan), 0);
        progress.units.insert(0, Digest::of(b"p"));
        assert_eq!(progress.permille(&plan), 250);
        progress = Progress { round: 2, ..Progress::default() };
        assert_eq!(progress.permille(&plan), 1000);
    }
}
