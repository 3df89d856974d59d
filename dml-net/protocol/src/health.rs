//! The report from which a worker derives the cluster's alerts and their metrics.

use std::cmp::Reverse;

use dml_core::ledger::{Actor, WorkflowHealth};
use serde::{Deserialize, Serialize};

use crate::{mismatch::ProtocolMismatch, view::LedgerView};

/// A db node's route that takes an [`Actor`] and returns a [`HealthReport`].
pub const REPORT: &str = "/v1/health/report";

/// The route, on workers and db nodes, that records the end of a complete snapshot.
pub const SNAPSHOT_COMPLETED: &str = "/v1/backup/completed";

/// The maximum number of workflows, and of owners, that a report names.
const MAX_NAMES: usize = 500;

#[derive(Debug, Serialize, Deserialize)]
pub struct HealthReport {
    pub ledger: LedgerView,
    /// Set unless the workflows and owners may lack recent changes.
    pub is_current: bool,
    pub last_snapshot_ms: Option<u64>,
    pub workflows: Vec<WorkflowHealth>,
    /// The total of the workflows that are not named.
    pub other_workflows: RunProblems,
    /// The owners' shares of the ledger. One without a name is the fullest of those that are not named.
    pub shares: Vec<OwnerUse>,
    /// The same for storage quotas.
    pub storage: Vec<OwnerUse>,
    /// The nodes of another protocol that any db node has recently met.
    pub mismatches: Vec<ProtocolMismatch>,
}

/// The problems of any number of workflows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RunProblems {
    pub failing: u64,
    pub overdue_s: u64,
    pub recent_failures: u64,
}

impl RunProblems {
    /// Adds the problems of a workflow.
    pub fn with(self, workflow: &WorkflowHealth) -> Self {
        Self {
            failing: self.failing + u64::from(workflow.is_failing),
            overdue_s: self.overdue_s.max(workflow.overdue.map_or(0, |(ms, _)| ms.div_ceil(1000))),
            recent_failures: self.recent_failures + workflow.recent_failures,
        }
    }
}

/// An owner's use of a limited space.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerUse {
    pub owner: String,
    pub bytes: u64,
    pub limit: u64,
}

/// Returns the used fraction of a limit.
pub fn fraction(used: u64, limit: u64) -> f64 {
    used as f64 / limit.max(1) as f64
}

/// Returns the workflows to name to a user, those with problems first, and the total of the others.
pub fn select_workflows(all: Vec<WorkflowHealth>, user: &Actor) -> (Vec<WorkflowHealth>, RunProblems) {
    let (mut named, mut others): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|workflow| user.may_write(&workflow.key));
    named.sort_by_key(|workflow| Reverse(RunProblems::default().with(workflow)));
    others.extend(named.split_off(named.len().min(MAX_NAMES)));
    (named, others.iter().fold(RunProblems::default(), RunProblems::with))
}

/// Returns the owners to name to a user, the fullest first, and then the fullest of the others without its name.
pub fn select_owners(mut all: Vec<OwnerUse>, user: &Actor) -> Vec<OwnerUse> {
    all.sort_by(|a, b| fraction(b.bytes, b.limit).total_cmp(&fraction(a.bytes, a.limit)));
    let (mut named, mut others): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|used| user.is_admin || used.owner == user.owner);
    others.extend(named.split_off(named.len().min(MAX_NAMES)));
    named.push(OwnerUse { owner: String::new(), ..others.into_iter().next().unwrap_or_default() });
    named
}

#[cfg(test)]
mod tests {
    use dml_core::ledger::RunOutcomes;
    use serde_json::json;

    use super::*;

    #[test]
    fn names_are_bounded_and_private_and_no_problem_is_lost() {
        let workflow = |n: u64| -> WorkflowHealth {
            let key = format!("workflow:team-{n}:w");
            let outcomes = RunOutcomes::default();
            serde_json::from_value(
                json!({"key": key, "outcomes": outcomes, "is_failing": n >= 90, "recent_failures": 0}),
            )
            .unwrap()
        };
        let share = |n: u64| OwnerUse { owner: format!("team-{n}"), bytes: n, limit: 600 };
        for (is_admin, named, failing, fullest) in [(true, MAX_NAMES, 10, 99), (false, 1, 510, 599)] {
            let user = Actor::new("team-7", "scraper", is_admin);
            let (workflows, others) = select_workflows((0..600).map(workflow).collect(), &user);
            assert_eq!((workflows.len(), others.failing), (named, failing));
            let shares = select_owners((0..600).map(share).collect(), &user);
            assert_eq!(shares[named..], [OwnerUse { owner: String::new(), bytes: fullest, limit: 600 }]);
        }
    }
}
