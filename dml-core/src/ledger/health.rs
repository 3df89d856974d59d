//! Finds the workflows whose runs fail or are overdue. The result depends only on the ledger and the time, so it is the same
//! on every replica and after a restart.

use alloc::{string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use super::{Key, Ledger, Workflow, run::workflow_key};
use crate::{
    sort::SharedSort,
    workflow::{Calendar, Cause, GRACE_MS, MAX_SKEW_MS, Overlap, Run, RunState, StepState},
};

/// The time for which a failed run counts as recent.
const RECENT_MS: u64 = 24 * 3_600_000;

/// The time for which a run may wait for a worker.
const MAX_STALL_MS: u64 = 3_600_000;

/// The outcomes of a workflow's runs, including those that are no longer kept. A retried run counts each time that it ends.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RunOutcomes {
    /// The number of successes.
    pub succeeded: u64,
    /// The number of failures.
    pub failed: u64,
    /// The time of the last success, or 0 if there was none.
    pub last_success_ms: u64,
    /// Set if a run has failed since then.
    has_failed_since: bool,
}

impl RunOutcomes {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn with(mut self, run: &Run) -> Self {
        if run.state == RunState::Succeeded {
            self.succeeded = self.succeeded.saturating_add(1);
            self.last_success_ms = run.finished_ms.unwrap_or(0);
            self.has_failed_since = false;
        } else if run.state == RunState::Failed {
            self.failed = self.failed.saturating_add(1);
            self.has_failed_since = true;
        }
        self
    }
}

/// The reason why a workflow is overdue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Delay {
    /// A scheduled time got no run.
    Missed,
    /// A scheduled run did not end before a later one needed its place.
    Unfinished,
    /// No worker has taken any step of a run for an hour.
    Stalled,
}

/// The failures and delays of one workflow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WorkflowHealth {
    /// The workflow.
    pub key: Key,
    /// The outcomes of its runs.
    pub outcomes: RunOutcomes,
    /// Set if it is applied and not paused, and no run has succeeded since one failed.
    pub is_failing: bool,
    /// The number of kept runs that failed in the last 24 hours, and were not retried.
    pub recent_failures: u64,
    /// The ID of the kept run that failed last.
    pub failed_run: Option<String>,
    /// The milliseconds since the oldest deadline that has passed, and its reason.
    pub overdue: Option<(u64, Delay)>,
    /// The next scheduled time, if it already has a run because a clock was ahead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub premature_ms: Option<u64>,
}

impl Ledger {
    /// Returns the health of the workflows of all owners, in key order.
    pub fn workflow_health(&self, now_ms: u64, calendar: &dyn Calendar) -> Vec<WorkflowHealth> {
        let health = |(key, workflow): (&Key, &Workflow)| {
            let outcomes = self.outcomes(key);
            let failed = || self.runs_of(key, u64::MAX).filter(|run| run.state == RunState::Failed);
            let recent = failed().filter(|run| run.finished_ms > now_ms.checked_sub(RECENT_MS));
            // Without an applied version, someone is trying out definitions, and a success settles the earlier attempts.
            let is_settled = workflow.is_paused || workflow.applied.is_none() && !outcomes.has_failed_since;
            let deadlines = [
                (firing_deadline(workflow, calendar), Delay::Missed),
                (self.finishing_deadline(key, workflow, calendar), Delay::Unfinished),
                (self.runs_of(key, u64::MAX).filter_map(stall_deadline).min(), Delay::Stalled),
            ];
            let passed =
                deadlines.into_iter().filter_map(|(time, delay)| Some((now_ms.checked_sub(time?)?, delay)));
            WorkflowHealth {
                key: key.clone(),
                is_failing: outcomes.has_failed_since && workflow.triggered().is_some(),
                recent_failures: if is_settled { 0 } else { recent.count() as u64 },
                failed_run: failed()
                    .max_by_key(|run| (run.finished_ms, run.number))
                    .map(|run| run.key.name().into()),
                overdue: passed.max_by_key(|(overdue_ms, _)| *overdue_ms),
                premature_ms: self.premature_time(key, workflow, now_ms, calendar),
                outcomes,
            }
        };
        self.workflows().map(health).collect()
    }

    fn premature_time(
        &self,
        key: &Key,
        workflow: &Workflow,
        now_ms: u64,
        calendar: &dyn Calendar,
    ) -> Option<u64> {
        let schedule = workflow.triggered()?.1.triggers.schedule.as_ref()?;
        let next = schedule
            .after(calendar, now_ms + MAX_SKEW_MS)
            .next()
            .filter(|next| *next <= workflow.handled_ms)?;
        self.start_passed_over(key, schedule.interval(calendar, next)).is_none().then_some(next)
    }

    /// Counts a run that has just ended. It must not be among the kept runs yet.
    pub(super) fn count_outcome(&mut self, run: &Run) {
        if self.has_original_rules() {
            return;
        }
        let key = workflow_key(run);
        let outcomes = self.outcomes(&key).with(run);
        if let Some(workflow) = self.data.workflows.get_mut(&key) {
            workflow.outcomes = outcomes;
        }
    }

    /// Returns the stored outcomes. Until there are some, as after an upgrade, the kept runs stand in for them.
    fn outcomes(&self, key: &Key) -> RunOutcomes {
        if let Some(workflow) = self.workflow(key).filter(|workflow| !workflow.outcomes.is_empty()) {
            return workflow.outcomes.clone();
        }
        let mut runs = Vec::from_iter(self.runs_of(key, u64::MAX));
        runs.shared_sort_by_key(|run| (run.finished_ms, run.number));
        runs.into_iter().fold(RunOutcomes::default(), RunOutcomes::with)
    }

    /// Returns the time at which the oldest unfinished scheduled run gets, or got, in the way of a later one.
    fn finishing_deadline(&self, key: &Key, workflow: &Workflow, calendar: &dyn Calendar) -> Option<u64> {
        let (_, definition) = workflow.triggered()?;
        let schedule = definition.triggers.schedule.as_ref()?;
        let scheduled = || self.runs_of(key, u64::MAX).filter(|run| run.request.cause == Cause::Schedule);
        // If each run is cancelled by the next, none is ever old, and none fails.
        let cancelled = scheduled()
            .take_while(|run| !matches!(run.state, RunState::Succeeded | RunState::Failed))
            .filter(|run| run.state == RunState::Cancelled && definition.triggers.overlap == Overlap::Cancel);
        let mut runs = Vec::from_iter(scheduled().filter(|run| !run.state.is_final()).chain(cancelled));
        runs.shared_sort_by_key(|run| run.number);
        runs.into_iter().find_map(|run| {
            let mut later = schedule.after(calendar, run.request.interval.end_ms);
            let deadline = later.nth(definition.max_active_runs as usize - 1)?;
            run.finished_ms.is_none_or(|cancelled_ms| cancelled_ms >= deadline).then_some(deadline)
        })
    }
}

/// Returns the time by which the next scheduled run must exist.
fn firing_deadline(workflow: &Workflow, calendar: &dyn Calendar) -> Option<u64> {
    let (_, definition) = workflow.triggered()?;
    definition.triggers.schedule.as_ref()?.after(calendar, workflow.handled_ms).next()?.checked_add(GRACE_MS)
}

/// Returns the time by which an attempt must begin, if the run has started and none is under way.
fn stall_deadline(run: &Run) -> Option<u64> {
    let items = || run.steps.iter().flat_map(|step| &step.items);
    if run.state != RunState::Running || items().any(|item| item.state == StepState::Running) {
        return None;
    }
    let last_end = items().filter_map(|item| item.attempts.last()?.finished_ms).max();
    let first_ready = items().filter(|item| item.needs_attempt()).map(|item| item.not_before_ms).min();
    run.started_ms.max(last_end).max(first_ready)?.checked_add(MAX_STALL_MS)
}
