//! Workflows: their versions, and the triggers that create their runs.
//!
//! A scheduled time gets one run, because the ledger accepts only times after the last one that it has handled. An
//! event gets one run, because the command that causes the event also creates the run.

use alloc::{
    boxed::Box,
    collections::BTreeMap,
    format,
    string::{String, ToString},
    vec::Vec,
};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    Ledger,
    command::{Actor, Batch, Outcome, Rejection},
    displaced::DisplacedRuns,
    entry::Annotations,
    health::RunOutcomes,
    name::{InvalidInput, Key, Namespace},
    run::{MAX_QUEUED_RUNS, NewRun},
};
use crate::{
    id::Digest,
    workflow::{
        Cause, Coverage, Definition, Interval, MAX_NESTING, RunRequest, Triggers, nesting,
        resolve_parameters, value_bytes,
    },
};

/// The number of versions that a workflow keeps, in addition to the applied one and those that runs use.
const KEPT_VERSIONS: usize = 100;

/// The estimated memory of a workflow without its versions, including its index of runs.
const WORKFLOW_BYTES: u64 = 1024;

/// The number of hexadecimal digits in a run's ID.
const RUN_ID_DIGITS: usize = 16;

/// The durable state of a workflow. It has at least one version.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Workflow {
    /// The versions in ascending order.
    pub versions: Vec<WorkflowVersion>,
    /// The number of the version that triggers and runs by name use.
    pub applied: Option<u64>,
    /// Set if no trigger starts runs.
    pub is_paused: bool,
    /// The time up to which the schedule needs no further runs.
    pub handled_ms: u64,
    /// The model version whose drift last started a run, as `NAME@NUMBER`, until the trigger is rearmed.
    drifted: Option<String>,
    /// The same for the trigger on a metric.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    degraded: Option<String>,
    /// The description and tags.
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub annotations: Annotations,
    /// The intervals that have finished, whether or not their runs are kept.
    #[serde(default, skip_serializing_if = "Coverage::is_empty")]
    pub(super) coverage: Coverage,
    /// The outcomes of its runs, whether or not they are kept.
    #[serde(default, skip_serializing_if = "RunOutcomes::is_empty")]
    pub(super) outcomes: RunOutcomes,
    #[serde(default, skip_serializing_if = "DisplacedRuns::is_empty")]
    pub(super) displaced: DisplacedRuns,
}

/// One version of a workflow.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WorkflowVersion {
    /// The number, from 1.
    pub number: u64,
    /// The definition.
    pub definition: Definition,
    /// The user who submitted it.
    pub author: String,
    /// The time of submission on the leader's clock, in milliseconds since the Unix epoch.
    pub created_ms: u64,
}

impl Workflow {
    /// Returns a version by its number.
    pub fn version(&self, number: u64) -> Option<&WorkflowVersion> {
        let at = self.versions.binary_search_by_key(&number, |version| version.number).ok()?;
        self.versions.get(at)
    }

    /// Returns the applied version, or else the newest one. Its limits apply to the runs of all versions.
    pub fn current(&self) -> &WorkflowVersion {
        let applied = self.applied.and_then(|number| self.version(number));
        applied.or(self.versions.last()).expect("a workflow has a version")
    }

    /// Returns the version whose triggers are on, with its number.
    pub fn triggered(&self) -> Option<(u64, &Definition)> {
        let version = self.version(self.applied.filter(|_| !self.is_paused)?)?;
        Some((version.number, &version.definition))
    }

    /// Returns the number of runs within `keep_runs` whose records were removed because the ledger was full.
    #[doc(hidden)]
    pub fn displaced_runs(&self) -> usize {
        self.displaced.len()
    }

    /// Returns the key of a workflow's run whose ID derives from `seed`.
    pub fn run_key(workflow: &Key, seed: &impl Serialize) -> Key {
        workflow.sibling(Namespace::Run, &Digest::of_value(&(workflow, seed)).to_string()[..RUN_ID_DIGITS])
    }

    /// Returns the author of the changes that the steps of a workflow make.
    pub fn author(name: &str) -> String {
        format!("workflow {name}")
    }

    /// Returns the name of the workflow that is this [author](Self::author), if it is one.
    pub(super) fn of_author(author: &str) -> Option<&str> {
        author.strip_prefix("workflow ")
    }

    pub(super) fn bytes(&self) -> u64 {
        let versions: u64 = self.versions.iter().map(|version| version.definition.bytes()).sum();
        WORKFLOW_BYTES + versions + self.annotations.bytes() + self.coverage.bytes()
    }
}

/// A change to a workflow.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum WorkflowChange {
    /// Add a version, unless the newest or the applied one is equal. The outcome is its number.
    Define {
        /// The definition.
        definition: Box<Definition>,
        /// Set to make it the applied version.
        applies: bool,
        /// Set to pause the workflow.
        pauses: bool,
    },
    /// Pause or resume the triggers.
    SetPaused(bool),
    /// Remove the workflow with its runs, all of which must have ended.
    Remove,
    /// Create a manual run or that of a webhook, unless it exists.
    Start {
        /// The seed of its [key](Workflow::run_key).
        seed: Digest,
        /// Its inputs.
        request: RunRequest,
    },
    /// Create the run for a scheduled time, unless that time has been handled.
    Fire {
        /// The version whose schedule has that time.
        version: u64,
        /// The interval that ends at that time.
        interval: Interval,
    },
    /// Create a run for each of these scheduled times that has none, unless its interval overlaps a finished one.
    Backfill {
        /// The version to run.
        version: u64,
        /// The value of every parameter.
        params: BTreeMap<String, Value>,
        /// The intervals that end at those times.
        intervals: Vec<Interval>,
    },
    /// Create a run for drift, unless this model's drift already has one.
    Drift {
        /// The serving version, as `NAME@NUMBER`.
        model: String,
        /// The details.
        event: Value,
    },
    /// Create a run for each of these scheduled times, in place of any that it has. Those must have ended.
    #[non_exhaustive]
    Rerun {
        /// The version to run.
        version: u64,
        /// The value of every parameter.
        params: BTreeMap<String, Value>,
        /// The intervals that end at those times.
        intervals: Vec<Interval>,
    },
    /// Create a run for a metric that has crossed its limit, unless this model already has one.
    #[non_exhaustive]
    Quality {
        /// The serving version, as `NAME@NUMBER`.
        model: String,
        /// The details.
        event: Value,
    },
    /// Let the trigger on drift fire again for the same model.
    RearmDrift,
    /// Let the trigger on a metric fire again for the same model.
    RearmQuality,
    /// Create a run for a trigger whose condition holds, unless a run is open or has been created since it was evaluated.
    #[non_exhaustive]
    Condition {
        /// The trigger.
        cause: Cause,
        /// The details.
        event: Value,
        /// The ID of the workflow's latest run at the time of the evaluation.
        last_run: Option<String>,
    },
}

impl WorkflowChange {
    /// Creates a [`Self::Quality`].
    pub fn quality(model: String, event: Value) -> Self {
        Self::Quality { model, event }
    }

    /// Creates a [`Self::Condition`].
    pub fn condition(cause: Cause, event: Value, last_run: Option<String>) -> Self {
        Self::Condition { cause, event, last_run }
    }

    /// Creates a [`Self::Rerun`].
    pub fn rerun(version: u64, params: BTreeMap<String, Value>, intervals: Vec<Interval>) -> Self {
        Self::Rerun { version, params, intervals }
    }

    pub(super) fn check(&self) -> Result<(), InvalidInput> {
        let is_valid = match self {
            Self::Define { definition, .. } => definition.is_well_formed(),
            Self::Start { request, .. } => nesting(&request.event) <= MAX_NESTING,
            Self::Backfill { intervals, .. } | Self::Rerun { intervals, .. } => {
                intervals.len() <= MAX_QUEUED_RUNS
            }
            Self::SetPaused(_)
            | Self::Remove
            | Self::Fire { .. }
            | Self::Drift { .. }
            | Self::RearmDrift
            | Self::RearmQuality => true,
            Self::Quality { event, .. } | Self::Condition { event, .. } => nesting(event) <= MAX_NESTING,
        };
        is_valid.then_some(()).ok_or(InvalidInput::Metadata)
    }

    /// Returns the estimated memory that the change adds, if the quota applies to it. A schedule keeps firing in a
    /// full ledger, because the queue and the history of runs have limits of their own.
    pub(super) fn added_bytes(&self) -> Option<u64> {
        match self {
            Self::Define { definition, .. } => Some(WORKFLOW_BYTES + definition.bytes()),
            Self::Start { request, .. } => Some(request.bytes()),
            Self::Backfill { params, intervals, .. } | Self::Rerun { params, intervals, .. } => {
                Some(intervals.len() as u64 * (1024 + params.values().map(value_bytes).sum::<u64>()))
            }
            Self::SetPaused(_)
            | Self::Remove
            | Self::Fire { .. }
            | Self::Drift { .. }
            | Self::Quality { .. }
            | Self::Condition { .. }
            | Self::RearmDrift
            | Self::RearmQuality => None,
        }
    }
}

impl Ledger {
    /// Returns the workflows of all owners, in key order.
    pub fn workflows(&self) -> impl Iterator<Item = (&Key, &Workflow)> {
        self.data.workflows.iter()
    }

    /// Returns the workflow with this key, without checking access rights.
    pub fn workflow(&self, key: &Key) -> Option<&Workflow> {
        self.data.workflows.get(key)
    }

    pub(super) fn change_workflow(
        &mut self,
        actor: &Actor,
        key: &Key,
        change: &WorkflowChange,
        batch: &Batch,
    ) -> Outcome {
        let author = &actor.name;
        match change {
            WorkflowChange::Define { definition, applies, pauses } => {
                return Ok(self.define(key, definition, (*applies, *pauses), author, batch));
            }
            WorkflowChange::SetPaused(is_paused) => {
                let workflow = self.workflow_mut(key)?;
                if workflow.is_paused && !is_paused {
                    workflow.handled_ms = workflow.handled_ms.max(batch.time_ms);
                }
                workflow.is_paused = *is_paused;
            }
            WorkflowChange::Remove => {
                let bytes = self.workflow_mut(key)?.bytes();
                self.remove_runs(key, batch)?;
                self.data.workflows.remove(key);
                self.bytes -= key.bytes() + bytes;
            }
            WorkflowChange::Start { seed, request } => {
                if self.workflow_mut(key)?.is_paused && request.cause != Cause::Manual {
                    return Err(Rejection::Paused);
                }
                let run = NewRun { key: Workflow::run_key(key, seed), request: request.clone(), author };
                self.request_runs(key, Vec::from([run]), batch)?;
            }
            WorkflowChange::Backfill { version, params, intervals } => {
                let mut runs = self.backfill_runs(key, *version, params, intervals, author)?;
                runs.retain(|run| !run.request.is_rerun);
                self.request_runs(key, runs, batch)?;
            }
            WorkflowChange::Rerun { version, params, intervals } => {
                let runs = self.backfill_runs(key, *version, params, intervals, author)?;
                self.replace_runs(key, runs, batch)?;
            }
            WorkflowChange::Fire { version, interval } => {
                let workflow = self.workflow_mut(key)?;
                let is_current = workflow.triggered().is_some_and(|(current, _)| current == *version);
                if is_current && interval.end_ms > workflow.handled_ms {
                    workflow.handled_ms = interval.end_ms;
                    // A backfill may have been first, with a run that has expired since.
                    if workflow.coverage.state(*interval).is_none() {
                        self.trigger(key, Cause::Schedule, Value::Null, *interval, author, batch);
                    }
                }
            }
            WorkflowChange::Condition { cause, event, last_run } => {
                let triggers =
                    self.workflow_mut(key)?.triggered().map(|(_, definition)| &definition.triggers);
                let is_on =
                    triggers.is_some_and(|triggers| triggers.conditions().any(|(own, _)| own == *cause));
                let latest = self.runs_of(key, u64::MAX).next().map(|run| run.key.name());
                if is_on && latest == last_run.as_deref() && self.active_runs(key) == (0, 0) {
                    self.trigger(key, *cause, event.clone(), Interval::at(batch.time_ms), author, batch);
                }
            }
            WorkflowChange::RearmDrift => self.workflow_mut(key)?.drifted = None,
            WorkflowChange::RearmQuality => self.workflow_mut(key)?.degraded = None,
            WorkflowChange::Quality { .. } | WorkflowChange::Drift { .. }
                if self.defers_trigger(key, batch) => {}
            WorkflowChange::Quality { model, event } => {
                let workflow = self.workflow_mut(key)?;
                let is_on =
                    workflow.triggered().is_some_and(|(_, definition)| definition.triggers.quality.is_some());
                if is_on && workflow.degraded.replace(model.clone()).as_ref() != Some(model) {
                    let interval = Interval::at(batch.time_ms);
                    self.trigger(key, Cause::Quality, event.clone(), interval, author, batch);
                }
            }
            WorkflowChange::Drift { model, event } => {
                let workflow = self.workflow_mut(key)?;
                let is_on =
                    workflow.triggered().is_some_and(|(_, definition)| definition.triggers.drift.is_some());
                if is_on && workflow.drifted.replace(model.clone()).as_ref() != Some(model) {
                    self.trigger(
                        key,
                        Cause::Drift,
                        event.clone(),
                        Interval::at(batch.time_ms),
                        author,
                        batch,
                    );
                }
            }
        }
        Ok(0)
    }

    /// Returns `true` if the change is a definition whose `keep_runs` frees at least the memory that it takes.
    pub(super) fn frees_space(&self, key: &Key, change: &WorkflowChange) -> bool {
        let WorkflowChange::Define { definition, applies, .. } = change else { return false };
        let becomes_current =
            self.workflow(key).is_some_and(|workflow| *applies || workflow.applied.is_none());
        self.has_shares()
            && becomes_current
            && self.bytes_beyond(key, definition.keep_runs) >= definition.bytes()
    }

    fn workflow_mut(&mut self, key: &Key) -> Result<&mut Workflow, Rejection> {
        self.data.workflows.get_mut(key).ok_or(Rejection::NoName)
    }

    fn define(
        &mut self,
        key: &Key,
        definition: &Definition,
        (applies, pauses): (bool, bool),
        author: &str,
        batch: &Batch,
    ) -> u64 {
        let used = self.versions_in_use(key);
        self.bytes -= self.workflow(key).map_or(0, |workflow| key.bytes() + workflow.bytes());
        let workflow = self.data.workflows.entry(key.clone()).or_default();
        let applied = workflow.applied.and_then(|number| workflow.version(number));
        let keeps_schedule =
            applied.is_some_and(|old| old.definition.triggers.schedule == definition.triggers.schedule);
        let equal =
            applied.into_iter().chain(workflow.versions.last()).find(|old| old.definition == *definition);
        let number = equal.map(|version| version.number).unwrap_or_else(|| {
            let number = workflow.versions.last().map_or(0, |newest| newest.number) + 1;
            let definition = definition.clone();
            workflow.versions.push(WorkflowVersion {
                number,
                definition,
                author: author.into(),
                created_ms: batch.time_ms,
            });
            number
        });
        if applies {
            workflow.applied = Some(number);
            if !keeps_schedule {
                // A new schedule starts now. Earlier times need a backfill.
                workflow.handled_ms = workflow.handled_ms.max(batch.time_ms);
            }
        }
        workflow.is_paused |= pauses;
        let oldest_kept = workflow.versions[workflow.versions.len().saturating_sub(KEPT_VERSIONS)].number;
        let applied = workflow.applied;
        workflow.versions.retain(|version| {
            version.number >= oldest_kept || Some(version.number) == applied || used.contains(&version.number)
        });
        self.bytes += key.bytes() + workflow.bytes();
        // The limits may have changed.
        self.unsettled.insert(key.clone());
        number
    }

    /// Creates a run of the applied version with the default parameters, unless the workflow is paused.
    fn trigger(
        &mut self,
        key: &Key,
        cause: Cause,
        event: Value,
        interval: Interval,
        author: &str,
        batch: &Batch,
    ) {
        let Some((version, definition)) = self.workflow(key).and_then(Workflow::triggered) else { return };
        let params = resolve_parameters(&definition.params, &BTreeMap::new()).unwrap_or_default();
        let run_key = if cause == Cause::Schedule {
            Workflow::run_key(key, &interval.end_ms)
        } else {
            Workflow::run_key(key, &(self.data.stamp, self.data.created_runs))
        };
        let request = RunRequest { version, cause, params, event, interval, is_rerun: false };
        self.create_run(key, NewRun { key: run_key, request, author }, 0, batch);
    }

    /// Creates a run of each workflow of the same owner as `source` whose triggers match an event.
    pub(super) fn on_event(
        &mut self,
        source: &Key,
        (cause, event): (Cause, Value),
        author: &str,
        batch: &Batch,
        matches: impl Fn(&Triggers) -> bool,
    ) {
        let own = self.data.workflows.range(source.sibling(Namespace::Workflow, "")..);
        let own = own.take_while(|(key, _)| key.owner() == source.owner());
        // A workflow that its own steps triggered would never stop.
        let triggered = own.filter(|(key, workflow)| {
            workflow.triggered().is_some_and(|(_, definition)| matches(&definition.triggers))
                && author != Workflow::author(key.name())
        });
        for key in Vec::from_iter(triggered.map(|(key, _)| key.clone())) {
            self.trigger(&key, cause, event.clone(), Interval::at(batch.time_ms), author, batch);
        }
    }

    pub(super) fn on_new_version(&mut self, key: &Key, version: u64, author: &str, batch: &Batch) {
        if key.namespace() != Namespace::File || self.data.workflows.is_empty() {
            return;
        }
        let name = key.name();
        let matches =
            |watched: &String| name == watched || watched.ends_with('/') && name.starts_with(watched);
        let event = (Cause::File, json!({"file": name, "version": version}));
        self.on_event(key, event, author, batch, |triggers| triggers.file.as_ref().is_some_and(matches));
    }

    pub(super) fn on_alias_moved(
        &mut self,
        key: &Key,
        alias: &str,
        version: u64,
        author: &str,
        batch: &Batch,
    ) {
        let watched = Some((key.name().into(), alias.into())).filter(|_| key.namespace() == Namespace::Model);
        let event = (Cause::Alias, json!({"model": key.name(), "alias": alias, "version": version}));
        self.on_event(key, event, author, batch, |triggers| watched.is_some() && triggers.alias == watched);
    }
}
