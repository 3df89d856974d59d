//! The durable state of a run. Times are on the leader's clock, in milliseconds since the Unix epoch.

use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString},
    vec::Vec,
};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{
    definition::{Definition, StepDefinition},
    fields_bytes,
    schedule::{Interval, MAX_SKEW_MS},
    value_bytes,
};
use crate::{
    ledger::{ContentRef, Key, notes_bytes},
    note::Note,
};

/// The maximum size of a log that is stored in the ledger itself.
pub const MAX_INLINE_LOG_BYTES: usize = 1024;

/// The state of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum RunState {
    /// The run waits, because its workflow has `max_active_runs` running.
    Queued,
    /// Its steps are running.
    Running,
    /// No step failed, other than those with `allow_failure`.
    Succeeded,
    /// A step failed.
    Failed,
    /// It was cancelled by a user, or by a later run.
    Cancelled,
    /// It never started, because of the overlap policy or a full queue.
    Skipped,
}

impl RunState {
    /// Returns the name used in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Queued => "queued",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
            Self::Skipped => "skipped",
        }
    }

    /// Returns `true` if the run has ended.
    pub fn is_final(self) -> bool {
        !matches!(self, Self::Queued | Self::Running)
    }
}

/// The state of a step, or of one of its items.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum StepState {
    /// A step that it depends on has not ended.
    #[default]
    Pending,
    /// It waits for a worker.
    Queued,
    /// A worker is running it.
    Running,
    /// It waits for something else, such as a training or a file, and holds no slot.
    Waiting,
    /// An attempt failed, and the next one is delayed.
    Retrying,
    /// An attempt succeeded.
    Succeeded,
    /// It failed and has no retries left.
    Failed,
    /// Its condition is false, or a step that it depends on did not succeed.
    Skipped,
    /// The run was cancelled first.
    Cancelled,
}

impl StepState {
    /// Returns the name used in JSON and in conditions.
    pub fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Queued => "queued",
            Self::Running => "running",
            Self::Waiting => "waiting",
            Self::Retrying => "retrying",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Skipped => "skipped",
            Self::Cancelled => "cancelled",
        }
    }

    /// Returns `true` if the step has ended.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed | Self::Skipped | Self::Cancelled)
    }
}

/// The reason why a run exists.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Cause {
    /// A user started it.
    #[default]
    Manual,
    /// Its scheduled time came.
    Schedule,
    /// A user requested it for a past scheduled time.
    Backfill,
    /// The webhook was called.
    Webhook,
    /// A file got a new version.
    File,
    /// An alias moved.
    Alias,
    /// Another run ended.
    Run,
    /// A deployment's queries drifted.
    Drift,
    /// A deployment's metric on real outcomes crossed a limit.
    Quality,
    /// A deployment's serving version became worse than in its training.
    Decay,
    /// A deployment's canary or shadow got more outcomes.
    Trial,
}

impl Cause {
    /// Returns the name used in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Manual => "manual",
            Self::Schedule => "schedule",
            Self::Backfill => "backfill",
            Self::Webhook => "webhook",
            Self::File => "file",
            Self::Alias => "alias",
            Self::Run => "run",
            Self::Drift => "drift",
            Self::Quality => "quality",
            Self::Decay => "decay",
            Self::Trial => "trial",
        }
    }
}

/// The inputs of a run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RunRequest {
    /// The workflow's version.
    pub version: u64,
    /// The trigger.
    pub cause: Cause,
    /// The value of every parameter.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub params: BTreeMap<String, Value>,
    /// The details of the trigger.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub event: Value,
    /// The period that the run covers.
    pub interval: Interval,
    /// Set if an earlier run may have had its effects for that period.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(crate) is_rerun: bool,
}

impl RunRequest {
    pub(crate) fn bytes(&self) -> u64 {
        fields_bytes(&self.params) + value_bytes(&self.event)
    }
}

/// One execution of a workflow.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Run {
    /// The ID.
    pub key: Key,
    /// The position among all runs in order of creation.
    pub number: u64,
    /// The name of the workflow, which has the same owner.
    pub workflow: String,
    /// The inputs.
    pub request: RunRequest,
    /// The user who caused it.
    pub author: String,
    /// The state.
    pub state: RunState,
    /// The time of creation.
    pub created_ms: u64,
    /// The time at which it first left the queue.
    pub started_ms: Option<u64>,
    /// The time at which it ended.
    pub finished_ms: Option<u64>,
    /// The state of each step of the definition.
    pub steps: Vec<StepRun>,
}

/// The state of a step in a run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StepRun {
    /// The state, which is [`StepState::Running`] while any item has not ended.
    pub state: StepState,
    /// The reason why it was skipped, or why it failed without an attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The items. A step without `for_each` has one once it is ready.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub items: Vec<ItemRun>,
    /// A counter that rises whenever a retry or a rerun discards the step's items.
    pub generation: u32,
}

/// The unit that workers attempt.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ItemRun {
    /// The value of `item`.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub value: Value,
    /// The state.
    pub state: StepState,
    /// The earliest time for the next attempt.
    pub not_before_ms: u64,
    /// The number of attempts that failed, and of those whose worker was lost, since the run was last retried.
    pub(super) failures: u32,
    pub(super) losses: u32,
    /// The latest attempts, oldest first.
    pub attempts: Vec<Attempt>,
    /// The outputs of the attempt that succeeded.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub outputs: BTreeMap<String, Value>,
    /// The notes of the latest attempt, once it has ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
}

impl ItemRun {
    /// Returns the number of attempts that have started.
    pub fn attempt_count(&self) -> u32 {
        self.attempts.last().map_or(0, |attempt| attempt.number)
    }

    /// Returns `true` if an attempt is to start, now or after a delay.
    pub fn needs_attempt(&self) -> bool {
        matches!(self.state, StepState::Queued | StepState::Retrying)
    }

    /// Returns `true` if an attempt is to start now. A delay that began on a clock which was ahead counts as over.
    pub(super) fn is_ready(&self, wall_ms: u64) -> bool {
        let delayed_from_ms = self.attempts.last().and_then(|attempt| attempt.finished_ms).unwrap_or(0);
        self.needs_attempt() && (self.not_before_ms <= wall_ms || delayed_from_ms > wall_ms + MAX_SKEW_MS)
    }

    fn bytes(&self) -> u64 {
        let attempts = self.attempts.iter().map(|attempt| {
            let log = if let Some(AttemptLog::Text(text)) = &attempt.log { text.len() } else { 0 };
            (256 + attempt.worker.len() + attempt.error.as_ref().map_or(0, String::len) + log) as u64
        });
        96 + value_bytes(&self.value)
            + fields_bytes(&self.outputs)
            + notes_bytes(&self.notes)
            + attempts.sum::<u64>()
    }
}

/// One attempt at an item.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Attempt {
    /// The number, from 1.
    pub number: u32,
    /// The worker.
    pub worker: String,
    /// The start.
    pub started_ms: u64,
    /// The end.
    pub finished_ms: Option<u64>,
    /// The reason why it did not succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The log, once the attempt has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<AttemptLog>,
}

/// The log of an attempt that has ended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum AttemptLog {
    /// A short log.
    Text(String),
    /// A log that is stored outside the ledger.
    Content(ContentRef),
}

impl AttemptLog {
    /// Returns as much of the end of a log as the ledger itself stores, or `None` if the log is empty.
    pub fn tail_of(log: &str) -> Option<Self> {
        let start = log.ceil_char_boundary(log.len().saturating_sub(MAX_INLINE_LOG_BYTES));
        (!log.is_empty()).then(|| Self::Text(log[start..].into()))
    }

    pub(crate) fn content(&self) -> Option<ContentRef> {
        if let Self::Content(content) = self { Some(*content) } else { None }
    }
}

impl StepRun {
    /// Returns the error of a step that has failed.
    pub fn error(&self) -> Option<&str> {
        let failed = self.items.iter().find(|item| item.state == StepState::Failed);
        let error = failed.and_then(|item| item.attempts.last()?.error.as_deref());
        error.or(self.reason.as_deref()).filter(|_| self.state == StepState::Failed)
    }

    /// Returns an output of a step that has succeeded. With `for_each`, it is the list of the items' outputs.
    pub fn output(&self, step: &StepDefinition, name: &str) -> Option<Value> {
        let mut values = self.items.iter().map(|item| item.outputs.get(name).cloned());
        match (self.state, &step.for_each) {
            (StepState::Succeeded, Some(_)) => Some(values.map(Option::unwrap_or_default).collect()),
            (StepState::Succeeded, None) => values.next()?,
            _ => None,
        }
    }
}

impl Run {
    /// Returns the interval and the final state, if the run is for a scheduled time and has both started and ended.
    pub(crate) fn finished_interval(&self) -> Option<(Interval, RunState)> {
        let is_scheduled = matches!(self.request.cause, Cause::Schedule | Cause::Backfill);
        (is_scheduled && self.started_ms.is_some() && self.state.is_final())
            .then_some((self.request.interval, self.state))
    }

    /// Returns the first step whose failure fails the run, with its error.
    pub fn error(&self, definition: &Definition) -> Option<String> {
        let mut steps = definition.steps.iter().zip(&self.steps).filter(|(step, _)| !step.allow_failure);
        steps.find_map(|(step, state)| Some(format!("{}: {}", step.name, state.error()?)))
    }

    /// Returns the values that the expressions of a step can read, except those of an item.
    pub(super) fn scope(&self, definition: &Definition, step: &StepDefinition) -> BTreeMap<String, Value> {
        let [interval_start, interval_end] = self.request.interval.to_rfc3339();
        let run = json!({
            "id": self.key.name(),
            "workflow": self.workflow,
            "trigger": self.request.cause.name(),
            "event": self.request.event,
            "interval_start": interval_start,
            "interval_end": interval_end,
            "date": self.request.interval.date(),
            "start_date": self.request.interval.start_date(),
            "end_date": self.request.interval.date(),
            "rerun": self.request.is_rerun,
            "error": self.error(definition).filter(|_| step.on_outcome.is_some()),
        });
        let params = Map::from_iter(self.request.params.clone());
        let mut scope = BTreeMap::from([("run".to_string(), run), ("params".to_string(), params.into())]);
        for (index, field) in &step.reads {
            let other = &definition.steps[*index as usize];
            let state = &self.steps[*index as usize];
            let value = scope
                .entry(other.name.clone())
                .or_insert_with(|| json!({"state": state.state.name(), "error": state.error()}));
            if let Some(output) = state.output(other, field).filter(|_| value.get(field).is_none()) {
                value[field] = output;
            }
        }
        scope
    }

    /// Returns the logs that are stored outside the ledger.
    pub(crate) fn contents(&self) -> impl Iterator<Item = ContentRef> {
        let attempts = self.steps.iter().flat_map(|step| &step.items).flat_map(|item| &item.attempts);
        attempts.filter_map(|attempt| attempt.log.as_ref()?.content())
    }

    /// Returns the estimated memory in bytes, including the run's entries in the indices.
    pub(crate) fn bytes(&self) -> u64 {
        let steps = self.steps.iter().map(|step| {
            64 + step.reason.as_ref().map_or(0, String::len) as u64
                + step.items.iter().map(ItemRun::bytes).sum::<u64>()
        });
        640 + (self.workflow.len() + self.author.len()) as u64 + self.request.bytes() + steps.sum::<u64>()
    }
}
