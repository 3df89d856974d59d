//! Jobs with a sharded plan, which releases up to 0.5.0 gave to boosting that fit no worker.
//!
//! Each work unit of such a job had a shard of the rows. A finished one has the result of any other plan, and stays as it
//! is. No worker can run an unfinished one or read its state, so the owner restarts it.

use crate::job::{Job, JobSpec, Plan, Work};

/// The maximum number of rounds of a restarted fit. Any number gives the same trees.
const MAX_ROUNDS: i64 = 20;

impl Work {
    /// Returns `true` if the job's replicas may have different plans, because one of them was sharded.
    pub(crate) fn may_be_sharded(&self) -> bool {
        match self {
            Self::Fit { kind, .. } => kind == "gradient_boosting",
            Self::Search { .. } => true,
            Self::Prepare { .. } | Self::Evaluate { .. } | Self::Predict { .. } => false,
        }
    }
}

impl Job {
    /// Returns the job that replaces this one, if it is sharded and unfinished. Its plan is smaller, so it wins a merge.
    pub(crate) fn unsharded(&self) -> Option<Self> {
        let JobSpec { work, plan, .. } = &self.spec;
        if self.is_finished() || !work.may_be_sharded() {
            return None;
        }
        let plan = match work {
            Work::Fit { params, .. } if plan.units > 1 => {
                Plan::sequential(params.int("n_estimators").clamp(1, MAX_ROUNDS) as u32)
            }
            Work::Search { study, .. } if plan.rounds == u32::MAX => study.search_plan(),
            Work::Prepare { .. }
            | Work::Fit { .. }
            | Work::Evaluate { .. }
            | Work::Search { .. }
            | Work::Predict { .. } => return None,
        };
        Some(Self { failure: self.failure.clone(), ..Self::new(JobSpec { plan, ..self.spec.clone() }) })
    }
}
