//! Request and response types for workflows.

use std::collections::BTreeMap;

use dml_core::{Note, ledger::Annotations, workflow::Parameter};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    TriggerState,
    run::{RunState, RunSummary},
};

/// A definition to check or to store.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewWorkflow {
    /// The definition as TOML, or as JSON if it starts with `{`.
    pub source: String,
    /// Set to pause the workflow in the same step, so that no trigger fires in between.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// The workflow's owner. Only an administrator can name another than their own, which is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

impl NewWorkflow {
    /// Creates a request for a definition.
    pub fn new(source: impl Into<String>) -> Self {
        Self { source: source.into(), paused: false, owner: None }
    }
}

/// An error in a definition.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema, thiserror::Error,
)]
#[error("line {line}, column {column}: {message}")]
pub struct DefinitionError {
    /// The line, from 1.
    pub line: usize,
    /// The column in characters, from 1.
    pub column: usize,
    /// The error and its remedy.
    pub message: String,
}

/// The result of checking a definition.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct WorkflowCheck {
    /// The errors in source order. The definition is valid if there are none.
    pub errors: Vec<DefinitionError>,
    /// The structure of a valid definition.
    pub definition: Option<DefinitionView>,
    /// Warnings about a valid definition. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
}

/// The structure of a definition.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct DefinitionView {
    /// The workflow's name.
    pub name: String,
    /// The description.
    pub description: String,
    /// The parameters.
    pub params: BTreeMap<String, Parameter>,
    /// A description of each trigger, such as `cron 0 3 * * MON (Europe/Lisbon)`.
    pub triggers: Vec<String>,
    /// The steps. Each comes after those that it depends on.
    pub steps: Vec<StepNode>,
}

/// A step in a definition.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StepNode {
    /// The name. The actions at the end of a run are named `on_success` and `on_failure`.
    pub name: String,
    /// The kind, such as `train`.
    pub kind: String,
    /// The steps that it depends on.
    pub needs: Vec<String>,
    /// The condition.
    pub when: Option<String>,
    /// The list that it fans out over.
    pub for_each: Option<String>,
    /// The arguments, before `${…}` is replaced.
    pub arguments: Value,
}

/// One version of a workflow.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct WorkflowVersionView {
    /// The number, from 1.
    pub version: u64,
    /// The text as it was submitted.
    pub source: String,
    /// The label of the token, or the name of the certificate, that submitted it.
    pub author: String,
    /// The time of submission, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The structure.
    pub definition: DefinitionView,
}

/// A workflow.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct WorkflowView {
    /// The name, preceded by `OWNER:` if it belongs to another owner.
    pub name: String,
    /// The owner.
    pub owner: String,
    /// The applied version, which triggers and runs by name use. Null if the workflow has only been run from files.
    pub version: Option<u64>,
    /// The newest version, applied or not.
    pub latest_version: u64,
    /// The description.
    pub description: String,
    /// Set if no trigger starts runs.
    pub paused: bool,
    /// A description of each trigger of the applied version.
    pub triggers: Vec<String>,
    /// The states of those on conditions. Absent in lists, while the workflow is paused, and if they take too long to read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trigger_states: Vec<TriggerState>,
    /// The next five scheduled times, in RFC 3339 with the offset of the schedule's zone. A list has only the first.
    pub next_times: Vec<String>,
    /// The number of runs that are running.
    pub running: u64,
    /// The number of runs that wait for those.
    pub queued: u64,
    /// The latest ten runs, newest first.
    pub recent_runs: Vec<RunSummary>,
    /// The user's description and tags. Absent if there are none.
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub annotations: Annotations,
    /// Warnings about the definition and its triggers. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
}

impl WorkflowView {
    /// Returns `active`, `paused` or `not applied`.
    pub fn status(&self) -> &'static str {
        match self.version {
            _ if self.paused => "paused",
            Some(_) => "active",
            None => "not applied",
        }
    }
}

/// A request to run a workflow for past scheduled times.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewBackfill {
    /// The earliest scheduled time: a date or a local time in the schedule's zone, or an RFC 3339 time.
    pub from: String,
    /// The latest scheduled time, in the same forms. A date includes its whole day. Defaults to now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Values that replace the parameters' defaults.
    #[serde(default)]
    pub params: BTreeMap<String, Value>,
    /// Set to list the times without starting runs.
    #[serde(default)]
    pub dry_run: bool,
    /// Set to run the times that have finished again, with the applied version. Each new run replaces the earlier one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rerun: bool,
}

/// The outcome of a backfill.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct BackfillView {
    /// The run for each scheduled time, oldest first.
    pub runs: Vec<BackfillRun>,
    /// Notes on the times that were left out or are repeated. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
}

/// The run for one scheduled time.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct BackfillRun {
    /// The run's ID.
    pub id: String,
    /// The scheduled time, in RFC 3339 with the offset of the schedule's zone.
    pub time: String,
    /// Set if the time is left as it is, because it has a run or may have had one.
    pub existed: bool,
    /// The final state of that run, if the run is no longer kept and its state is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expired_state: Option<RunState>,
}
