//! The runs of workflows: their queue, their history and the changes that workers commit.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec,
    vec::Vec,
};

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{
    Ledger,
    command::{Batch, Outcome, Rejection},
    content::ContentRef,
    displaced::DisplacedRuns,
    name::{InvalidInput, Key, Namespace},
    workflow::Workflow,
};
use crate::{
    note::Note,
    workflow::{
        AttemptEnd, AttemptId, AttemptLog, Cause, Definition, MAX_INLINE_LOG_BYTES, Overlap, Run, RunRequest,
        RunState, StepRun, StepState, Triggers, fields_bytes,
    },
};

/// The maximum number of runs of one workflow that wait to start.
pub const MAX_QUEUED_RUNS: usize = 1000;

/// The number of runs in a row that can each be triggered by the end of the one before. It ends cycles of workflows.
const MAX_CHAIN: u64 = 16;

const OVER_SHARE: &str = "the owner exceeds its share of the ledger: see `dml usage`";

/// A change to a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RunChange {
    /// Start an attempt. The outcome is 1 for the one worker that may perform it, and otherwise 0.
    Begin {
        /// The attempt.
        id: AttemptId,
        /// The worker.
        worker: String,
    },
    /// End an attempt, unless it has ended.
    End {
        /// The attempt.
        id: AttemptId,
        /// Its outcome.
        end: AttemptEnd,
        /// Its log.
        log: Option<AttemptLog>,
    },
    /// End the run at the user's request.
    Cancel,
    /// Continue a run that did not succeed.
    Retry,
}

impl RunChange {
    pub(super) fn content(&self) -> Option<ContentRef> {
        if let Self::End { log: Some(log), .. } = self { log.content() } else { None }
    }

    pub(super) fn check(&self) -> Result<(), InvalidInput> {
        let Self::End { end, log, .. } = self else { return Ok(()) };
        let is_long = matches!(log, Some(AttemptLog::Text(text)) if text.len() > MAX_INLINE_LOG_BYTES);
        (end.is_within_limits() && !is_long).then_some(()).ok_or(InvalidInput::Metadata)
    }

    pub(super) fn bytes(&self) -> u64 {
        if let Self::End { end: AttemptEnd::Succeeded(outputs), .. } = self {
            fields_bytes(outputs)
        } else {
            0
        }
    }
}

pub(super) struct NewRun<'a> {
    pub(super) key: Key,
    pub(super) request: RunRequest,
    pub(super) author: &'a str,
}

/// The numbers of runs, in the orders in which they are read.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct RunIndex {
    by_key: BTreeMap<Key, u64>,
    by_workflow: BTreeMap<Key, WorkflowRuns>,
    running: BTreeSet<u64>,
    /// The history of each owner that has one.
    histories: BTreeMap<String, History>,
    /// The estimated memory of all histories.
    pub(super) ended_bytes: u64,
}

/// An owner's ended runs.
#[derive(Debug, Clone, Default, PartialEq)]
struct History {
    /// The runs, each after the time of its end.
    runs: BTreeSet<(u64, u64)>,
    bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq)]
struct WorkflowRuns {
    all: BTreeSet<u64>,
    /// The queued runs, each after a flag that puts backfills last.
    queued: BTreeSet<(bool, u64)>,
    running: BTreeSet<u64>,
    ended: BTreeSet<(u64, u64)>,
}

pub(super) fn workflow_key(run: &Run) -> Key {
    run.key.sibling(Namespace::Workflow, &run.workflow)
}

fn toggle<T: Ord>(set: &mut BTreeSet<T>, value: T, is_present: bool) {
    if is_present {
        set.insert(value);
    } else {
        set.remove(&value);
    }
}

impl RunIndex {
    pub(super) fn new<'a>(runs: impl Iterator<Item = &'a Run>) -> Self {
        let mut index = Self::default();
        runs.for_each(|run| index.set(run, true));
        index
    }

    /// Adds or removes the entries of a run.
    fn set(&mut self, run: &Run, is_present: bool) {
        let number = run.number;
        let workflow = workflow_key(run);
        let own = self.by_workflow.entry(workflow.clone()).or_default();
        toggle(&mut own.all, number, is_present);
        if let Some(finished_ms) = run.finished_ms {
            toggle(&mut own.ended, (finished_ms, number), is_present);
            let history = self.histories.entry(run.key.owner().into()).or_default();
            toggle(&mut history.runs, (finished_ms, number), is_present);
            let bytes = run.bytes();
            for total in [&mut history.bytes, &mut self.ended_bytes] {
                *total = if is_present { *total + bytes } else { *total - bytes };
            }
            if history.runs.is_empty() {
                self.histories.remove(run.key.owner());
            }
        } else if run.state == RunState::Queued {
            toggle(&mut own.queued, (run.request.cause == Cause::Backfill, number), is_present);
        } else {
            toggle(&mut own.running, number, is_present);
            toggle(&mut self.running, number, is_present);
        }
        if own.all.is_empty() {
            self.by_workflow.remove(&workflow);
        }
        if is_present {
            self.by_key.insert(run.key.clone(), number);
        } else {
            self.by_key.remove(&run.key);
        }
    }
}

impl Ledger {
    /// Returns the run with this key, without checking access rights.
    pub fn run(&self, key: &Key) -> Option<&Run> {
        self.data.runs.get(self.run_index.by_key.get(key)?)
    }

    /// Returns an owner's runs whose IDs start with the name of `prefix`.
    pub fn runs_with_prefix<'a>(&'a self, prefix: &'a Key) -> impl Iterator<Item = &'a Run> {
        let keys = self.run_index.by_key.range(prefix..);
        let keys = keys
            .take_while(|(key, _)| key.owner() == prefix.owner() && key.name().starts_with(prefix.name()));
        keys.map(|(_, number)| &self.data.runs[number])
    }

    /// Returns the runs of all owners whose numbers are below `before`, newest first.
    pub fn runs(&self, before: u64) -> impl Iterator<Item = &Run> {
        self.data.runs.range(..before).rev().map(|(_, run)| run)
    }

    /// Returns a workflow's runs whose numbers are below `before`, newest first.
    pub fn runs_of(&self, workflow: &Key, before: u64) -> impl Iterator<Item = &Run> + use<'_> {
        let numbers =
            self.run_index.by_workflow.get(workflow).into_iter().flat_map(move |own| own.all.range(..before));
        numbers.rev().map(|number| &self.data.runs[number])
    }

    /// Returns the numbers of a workflow's runs that are running, and that are queued.
    pub fn active_runs(&self, workflow: &Key) -> (usize, usize) {
        self.run_index.by_workflow.get(workflow).map_or((0, 0), |own| (own.running.len(), own.queued.len()))
    }

    /// Returns the definition of a run that is in this ledger.
    pub fn definition_of(&self, run: &Run) -> &Definition {
        let version =
            self.workflow(&workflow_key(run)).and_then(|workflow| workflow.version(run.request.version));
        &version.expect("a version outlives its runs").definition
    }

    /// Returns the runs that are running, oldest first.
    pub(crate) fn running_runs(&self) -> impl Iterator<Item = (&Run, &Definition)> {
        self.run_index
            .running
            .iter()
            .map(|number| &self.data.runs[number])
            .map(|run| (run, self.definition_of(run)))
    }

    pub(super) fn versions_in_use(&self, workflow: &Key) -> BTreeSet<u64> {
        self.runs_of(workflow, u64::MAX).map(|run| run.request.version).collect()
    }

    pub(super) fn change_run(
        &mut self,
        key: &Key,
        change: &RunChange,
        notes: &[Note],
        batch: &Batch,
    ) -> Outcome {
        let run = self.run(key).ok_or(Rejection::NoName)?;
        let number = run.number;
        let now_ms = batch.time_ms;
        match change {
            RunChange::Begin { id, worker } => {
                return Ok(self
                    .update_run(number, batch, |run, definition| run.begin(definition, id, worker, now_ms))
                    .into());
            }
            RunChange::End { id, end, log } => {
                // The outcome matters more than a log that has expired.
                let log = log
                    .as_ref()
                    .filter(|log| log.content().is_none_or(|log| self.check_content(&log).is_ok()));
                self.update_run(number, batch, |run, definition| {
                    run.end(definition, id, end, log, notes, now_ms)
                });
            }
            RunChange::Cancel => self.update_run(number, batch, |run, _| run.cancel(now_ms)),
            RunChange::Retry if !run.state.is_final() => return Err(Rejection::Unfinished),
            RunChange::Retry if run.state == RunState::Succeeded => return Err(Rejection::NothingToRetry),
            RunChange::Retry if self.active_runs(&workflow_key(run)).1 >= MAX_QUEUED_RUNS => {
                return Err(Rejection::QueueFull);
            }
            RunChange::Retry => self.update_run(number, batch, |run, definition| run.reopen(definition)),
        }
        Ok(0)
    }

    /// Creates the runs that a user requested, other than those that exist, or else none of them.
    pub(super) fn request_runs(
        &mut self,
        key: &Key,
        mut runs: Vec<NewRun>,
        batch: &Batch,
    ) -> Result<(), Rejection> {
        runs.retain(|run| self.run(&run.key).is_none());
        self.replace_runs(key, runs, batch)
    }

    /// Creates runs in place of the ended ones with the same keys, or else none of them.
    pub(super) fn replace_runs(
        &mut self,
        key: &Key,
        runs: Vec<NewRun>,
        batch: &Batch,
    ) -> Result<(), Rejection> {
        let workflow = self.workflow(key).ok_or(Rejection::NoName)?;
        if runs.iter().any(|run| workflow.version(run.request.version).is_none()) {
            return Err(Rejection::NoVersion);
        }
        let replaced: Vec<&Run> = runs.iter().filter_map(|run| self.run(&run.key)).collect();
        if replaced.iter().any(|run| !run.state.is_final()) {
            return Err(Rejection::Unfinished);
        }
        if self.active_runs(key).1 + runs.len() > MAX_QUEUED_RUNS {
            return Err(Rejection::QueueFull);
        }
        // A worker may yet report on an attempt of a replaced run, so the new attempts need other IDs.
        // The generations of an expired run are unknown, so those of a rerun start at the count of all runs.
        let has_rerun = runs.iter().any(|run| run.request.is_rerun);
        let lowest = if has_rerun { (self.data.created_runs % (1 << 31)) as u32 } else { 0 };
        let generation =
            replaced.iter().flat_map(|run| &run.steps).map(|step| step.generation + 1).fold(lowest, Ord::max);
        let numbers: BTreeSet<u64> = replaced.iter().map(|run| run.number).collect();
        numbers.into_iter().for_each(|number| self.remove_run(number, batch));
        runs.into_iter().for_each(|run| self.create_run(key, run, generation, batch));
        Ok(())
    }

    /// Queues a run of an existing version, subject to the overlap policy. Does nothing if the run exists.
    pub(super) fn create_run(&mut self, key: &Key, new: NewRun, generation: u32, batch: &Batch) {
        let version = self.workflow(key).and_then(|workflow| workflow.version(new.request.version));
        let Some(version) = version.filter(|_| self.run(&new.key).is_none()) else { return };
        let definition = &version.definition;
        let (running, queued) = self.active_runs(key);
        let is_requested = matches!(new.request.cause, Cause::Manual | Cause::Backfill);
        let overlaps = !is_requested && running >= definition.max_active_runs as usize;
        let overlap = if overlaps { definition.triggers.overlap } else { Overlap::Queue };
        let is_over_share = !is_requested && self.exceeds_share(key.owner(), batch);
        let mut run = Run {
            key: new.key,
            number: self.data.created_runs + 1,
            workflow: key.name().into(),
            request: new.request,
            author: new.author.into(),
            state: RunState::Queued,
            created_ms: batch.time_ms,
            started_ms: None,
            finished_ms: None,
            steps: vec![StepRun { generation, ..StepRun::default() }; definition.steps.len()],
        };
        if self.has_original_rules() {
            run.request.interval.start_offset_s = None;
        }
        if overlap == Overlap::Skip || queued >= MAX_QUEUED_RUNS {
            run.finish(RunState::Skipped, batch.time_ms);
        } else if is_over_share && queued > 0 {
            // Triggers cannot be refused, and their runs would take the space of other owners.
            if let Some(first) = run.steps.first_mut() {
                first.state = StepState::Skipped;
                first.reason = Some(OVER_SHARE.into());
            }
            run.finish(RunState::Skipped, batch.time_ms);
        } else if is_over_share && self.bytes > batch.quota {
            self.displace_run(key, batch);
        }
        self.data.created_runs += 1;
        self.insert_run(run);
        self.unsettled.insert(key.clone());
        if overlap == Overlap::Cancel
            && let Some(oldest) = self.run_index.by_workflow[key].running.first()
        {
            self.update_run(*oldest, batch, |run, _| run.cancel(batch.time_ms));
        }
    }

    /// Returns `true` if a polled trigger must wait for a later check, because [`Self::create_run`] would skip its run.
    pub(super) fn defers_trigger(&self, key: &Key, batch: &Batch) -> bool {
        let triggered = self.workflow(key).and_then(Workflow::triggered);
        let Some((_, definition)) = triggered else { return false };
        let (running, queued) = self.active_runs(key);
        let overlaps = running >= definition.max_active_runs as usize;
        let is_skipped = (overlaps && definition.triggers.overlap == Overlap::Skip)
            || queued >= MAX_QUEUED_RUNS
            || (queued > 0 && self.exceeds_share(key.owner(), batch));
        is_skipped && !self.has_original_rules()
    }

    /// Makes space for a new run by removing the record of its workflow's oldest.
    fn displace_run(&mut self, key: &Key, batch: &Batch) {
        let Some(workflow) = self.data.workflows.get_mut(key) else { return };
        let keep_runs = workflow.current().definition.keep_runs;
        // The latest outcome stays visible. At `keep_runs`, the oldest run expires when the new one ends.
        if let Some(own) = self.run_index.by_workflow.get(key)
            && (2..keep_runs as usize).contains(&own.ended.len())
            && let Some(&(finished_ms, oldest)) = own.ended.first()
        {
            workflow.displaced.push(self.data.runs[&oldest].started_ms.unwrap_or(finished_ms), keep_runs);
            self.remove_run(oldest, batch);
        }
    }

    /// Expires a workflow's oldest displaced run, or else the run with this number.
    fn expire_run(&mut self, key: &Key, number: u64, batch: &Batch) {
        if self.data.workflows.get_mut(key).is_some_and(|workflow| workflow.displaced.expire_oldest()) {
            self.record_expiry(key, batch);
        } else {
            self.remove_run(number, batch);
        }
    }

    /// Returns the memory of a workflow's ended runs, other than the latest `keep_runs`.
    pub(super) fn bytes_beyond(&self, key: &Key, keep_runs: u32) -> u64 {
        let ended = self.run_index.by_workflow.get(key).into_iter().flat_map(|own| &own.ended);
        ended.rev().skip(keep_runs as usize).map(|(_, number)| self.data.runs[number].bytes()).sum()
    }

    pub(super) fn insert_run(&mut self, run: Run) {
        self.bytes += run.bytes();
        self.referenced.extend(run.contents().map(|content| content.id));
        self.run_index.set(&run, true);
        self.data.runs.insert(run.number, run);
    }

    /// Takes a run out of the ledger and its accounts. Returns it with its logs, which the caller must release.
    fn take_run(&mut self, number: u64) -> (Run, Vec<ContentRef>) {
        let run = self.data.runs.remove(&number).expect("the index has only existing runs");
        self.bytes -= run.bytes();
        self.run_index.set(&run, false);
        let contents: Vec<ContentRef> = run.contents().collect();
        for content in &contents {
            self.referenced.remove(&content.id);
        }
        (run, contents)
    }

    fn remove_run(&mut self, number: u64, batch: &Batch) {
        let (run, contents) = self.take_run(number);
        self.record_expiry(&workflow_key(&run), batch);
        contents.into_iter().for_each(|content| self.release(content));
    }

    /// Removes all runs of a workflow, unless one has not ended.
    pub(super) fn remove_runs(&mut self, workflow: &Key, batch: &Batch) -> Result<(), Rejection> {
        if self.active_runs(workflow) != (0, 0) {
            return Err(Rejection::Unfinished);
        }
        let numbers = Vec::from_iter(self.runs_of(workflow, u64::MAX).map(|run| run.number));
        numbers.into_iter().for_each(|number| self.remove_run(number, batch));
        self.record_expiry(workflow, batch);
        Ok(())
    }

    /// Changes a run, and triggers the workflows that wait for its end.
    fn update_run<T>(
        &mut self,
        number: u64,
        batch: &Batch,
        change: impl FnOnce(&mut Run, &Definition) -> T,
    ) -> T {
        let (mut run, contents) = self.take_run(number);
        let before = run.state;
        let definition = self.definition_of(&run);
        let result = change(&mut run, definition);
        let state = run.state;
        let key = run.key.clone();
        let workflow = workflow_key(&run);
        let chain =
            run.request.event["chain"].as_u64().filter(|_| run.request.cause == Cause::Run).unwrap_or(0) + 1;
        if let Some((interval, state)) = run.finished_interval().filter(|_| state != before) {
            self.cover(&workflow, interval, Some(state));
        }
        if state != before && state.is_final() {
            self.count_outcome(&run);
            self.data.begun.remove(&key);
        }
        self.insert_run(run);
        contents.into_iter().for_each(|content| self.release(content));
        if state != before {
            self.unsettled.insert(workflow.clone());
        }
        if state != before && state.is_final() && chain <= MAX_CHAIN {
            let name = workflow.name();
            let event = json!({"workflow": name, "run": key.name(), "state": state.name(), "chain": chain});
            let matches = |triggers: &Triggers| {
                triggers
                    .run
                    .as_ref()
                    .is_some_and(|on| on.workflow == name && on.state.is_none_or(|on| on == state))
            };
            self.on_event(&key, (Cause::Run, event), &Workflow::author(name), batch, matches);
        }
        result
    }

    /// Starts the queued runs that the limits allow, and removes the oldest ended ones. Only running runs count toward
    /// the limit, and they never wait for a queued one, so a retry cannot deadlock.
    pub(super) fn settle_runs(&mut self, batch: &Batch) {
        while let Some(key) = self.unsettled.pop_first() {
            let Some((workflow, own)) = self.workflow(&key).zip(self.run_index.by_workflow.get(&key)) else {
                continue;
            };
            let limits = &workflow.current().definition;
            // A run that has started may grow beyond the share, so that it can always end.
            let max_active = if self.exceeds_share(key.owner(), batch) { 1 } else { limits.max_active_runs };
            let next = own.queued.first().filter(|_| own.running.len() < max_active as usize);
            let ended = own.ended.len() + workflow.displaced.len();
            let expired = own.ended.first().filter(|_| ended > limits.keep_runs as usize);
            match (next.copied(), expired.copied()) {
                (Some((_, next)), _) => {
                    self.update_run(next, batch, |run, definition| run.start(definition, batch.time_ms))
                }
                (None, Some((_, expired))) => self.expire_run(&key, expired, batch),
                (None, None) => continue,
            }
            self.unsettled.insert(key);
        }
    }

    /// Removes the oldest ended runs after a command of `owner`, so that history does not crowd out files and models.
    pub(super) fn trim_history(&mut self, owner: &str, batch: &Batch) {
        while let Some(oldest) = self.surplus_run(owner, batch) {
            let run = &self.data.runs[&oldest];
            let key = workflow_key(run);
            if run.started_ms.is_some()
                && let Some(workflow) = self.data.workflows.get_mut(&key)
            {
                // They are older than this run, and would hold back its cleanup.
                workflow.displaced = DisplacedRuns::default();
            }
            self.remove_run(oldest, batch);
            self.accounts.settle(key.owner(), self.bytes);
        }
    }

    fn surplus_run(&self, owner: &str, batch: &Batch) -> Option<u64> {
        let RunIndex { histories, ended_bytes, .. } = &self.run_index;
        if self.bytes > batch.quota && self.exceeds_share(owner, batch) {
            // The runs that were skipped for lack of space must not take more of it. The latest stays, to show the reason.
            let is_refused = |number: &u64| {
                self.data.runs[number]
                    .steps
                    .first()
                    .is_some_and(|step| step.reason.as_deref() == Some(OVER_SHARE))
            };
            let mut refused = histories.get(owner)?.runs.iter().map(|(_, number)| *number).filter(is_refused);
            if let (Some(oldest), Some(_)) = (refused.next(), refused.next()) {
                return Some(oldest);
            }
        }
        let oldest = if self.has_shares() {
            histories.get(owner).filter(|own| own.bytes > self.history_share(owner, batch))?.runs.first()
        } else if *ended_bytes > batch.quota / 2 {
            histories.values().filter_map(|history| history.runs.first()).min()
        } else {
            None
        };
        oldest.map(|(_, number)| *number)
    }
}
