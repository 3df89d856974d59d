//! The runs for past scheduled times, and the upkeep of the [`Coverage`] that keeps a backfill from repeating them.

use alloc::{collections::BTreeMap, string::String, vec::Vec};

use serde_json::Value;

use super::{Batch, Key, Ledger, Rejection, Workflow, WorkflowChange, run::NewRun};
use crate::{
    id::Digest,
    workflow::{Cause, Coverage, Interval, Run, RunRequest, RunState, resolve_parameters},
};

impl Ledger {
    /// Returns a workflow's finished intervals.
    pub fn coverage(&self, key: &Key) -> Option<&Coverage> {
        self.workflow(key).map(|workflow| &workflow.coverage)
    }

    /// Returns a run for each interval, and marks those that would repeat a finished one.
    pub(super) fn backfill_runs<'a>(
        &self,
        key: &Key,
        version: u64,
        params: &BTreeMap<String, Value>,
        intervals: &[Interval],
        author: &'a str,
    ) -> Result<Vec<NewRun<'a>>, Rejection> {
        let workflow = self.workflow(key).ok_or(Rejection::NoName)?;
        let runs = intervals.iter().map(|interval| {
            let request = RunRequest {
                version,
                cause: Cause::Backfill,
                params: params.clone(),
                event: Value::Null,
                interval: *interval,
                is_rerun: workflow.coverage.overlaps(*interval),
            };
            NewRun { key: Workflow::run_key(key, &interval.end_ms), request, author }
        });
        Ok(runs.collect())
    }

    /// Returns the change that runs a scheduled time which a wrong clock has passed over, unless that time has had a run.
    pub(crate) fn start_passed_over(&self, key: &Key, interval: Interval) -> Option<WorkflowChange> {
        let workflow = self.workflow(key)?;
        let (version, definition) = workflow.triggered()?;
        let seed = Digest::of_value(&interval.end_ms);
        let run_keys = [Workflow::run_key(key, &interval.end_ms), Workflow::run_key(key, &seed)];
        if workflow.coverage.state(interval).is_some() || run_keys.iter().any(|run| self.run(run).is_some()) {
            return None;
        }
        let params = resolve_parameters(&definition.params, &BTreeMap::new()).unwrap_or_default();
        let request = RunRequest {
            version,
            cause: Cause::Schedule,
            params,
            event: Value::Null,
            interval,
            is_rerun: false,
        };
        Some(WorkflowChange::Start { seed, request })
    }

    /// Records the outcome of an interval. `None` stands for an unknown one.
    pub(super) fn cover(&mut self, key: &Key, interval: Interval, state: Option<RunState>) {
        if !self.has_original_rules()
            && let Some(workflow) = self.data.workflows.get_mut(key)
        {
            self.bytes -= workflow.coverage.bytes();
            workflow.coverage.record(interval, state);
            self.bytes += workflow.coverage.bytes();
        }
    }

    /// Derives each workflow's coverage from the runs that are left when the ledger starts to record it.
    pub(super) fn derive_coverage(&mut self, batch: &Batch) {
        let keys: Vec<Key> = self.data.workflows.keys().cloned().collect();
        for key in keys {
            if self.may_have_expired_runs(&key, batch) {
                // Those may have been backfills, so they can be for any past time.
                self.cover(&key, Interval { start_ms: 0, ..Interval::at(batch.time_ms) }, None);
            }
            let finished: Vec<_> = self.runs_of(&key, u64::MAX).filter_map(Run::finished_interval).collect();
            for (interval, state) in finished.into_iter().rev() {
                self.cover(&key, interval, Some(state));
            }
        }
    }

    /// Returns `true` if `keep_runs` or the quota may have removed scheduled runs of a workflow.
    fn may_have_expired_runs(&self, key: &Key, batch: &Batch) -> bool {
        let versions = &self.data.workflows[key].versions;
        let kept = self.runs_of(key, u64::MAX).count();
        let has_schedule = versions.iter().any(|version| version.definition.triggers.schedule.is_some());
        let is_full = versions.iter().any(|version| kept >= version.definition.keep_runs as usize);
        // Runs are removed above half of the quota, and the total then stays close to that.
        let is_near_quota = self.run_index.ended_bytes > batch.quota / 4;
        has_schedule && self.data.created_runs > self.data.runs.len() as u64 && (is_full || is_near_quota)
    }
}
