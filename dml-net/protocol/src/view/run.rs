//! Request and response types for the runs of workflows. Times are in milliseconds since the Unix epoch.

use std::{collections::BTreeMap, fmt};

use dml_core::Note;
pub use dml_core::workflow::{RunState, StepState};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::format::{brief_value, elapsed};

/// A request to start a run. Give either `workflow` or `source`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct NewRun {
    /// A workflow as `NAME[@VERSION]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workflow: Option<String>,
    /// A definition as TOML or JSON. It is stored as a version, but not applied, so its triggers stay off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Values that replace the parameters' defaults. A string is parsed as the parameter's type.
    pub params: BTreeMap<String, Value>,
}

impl NewRun {
    /// Creates a request to run a stored workflow.
    pub fn workflow(name: impl Into<String>) -> Self {
        Self { workflow: Some(name.into()), ..Self::default() }
    }

    /// Creates a request to run a definition.
    pub fn source(source: impl Into<String>) -> Self {
        Self { source: Some(source.into()), ..Self::default() }
    }
}

/// A run without its steps.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RunSummary {
    /// The ID, preceded by `OWNER:` if the run belongs to another owner.
    pub id: String,
    /// The workflow's name.
    pub workflow: String,
    /// The workflow's version.
    pub version: u64,
    /// The state.
    pub state: RunState,
    /// The cause: `manual`, `schedule`, `backfill`, `webhook`, `file`, `alias`, `run`, `drift`, `quality`, `decay` or `trial`.
    pub trigger: String,
    /// The time for which the schedule or a backfill created the run.
    pub scheduled_ms: Option<u64>,
    /// The time of creation.
    pub created_ms: u64,
    /// The time at which it left the queue.
    pub started_ms: Option<u64>,
    /// The time at which it ended.
    pub finished_ms: Option<u64>,
    /// The step that failed, with its error.
    pub error: Option<String>,
}

impl RunSummary {
    /// Formats the time from the start to the end, once the run has ended.
    pub fn duration(&self) -> Option<String> {
        Some(elapsed(self.finished_ms?.saturating_sub(self.started_ms?)))
    }
}

/// A run.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RunView {
    /// The ID, the state and the times.
    #[serde(flatten)]
    pub summary: RunSummary,
    /// The label of the token, or the name of the certificate, that started it, or `scheduler`.
    pub author: String,
    /// The value of every parameter.
    pub params: BTreeMap<String, Value>,
    /// The details of the event or the webhook's body. Null for other triggers.
    pub event: Value,
    /// The start of the interval that the run covers, in RFC 3339.
    pub interval_start: String,
    /// The end of that interval.
    pub interval_end: String,
    /// The steps by name. In a list of runs, they have no outputs, notes or items.
    pub steps: BTreeMap<String, StepView>,
}

impl RunView {
    /// Returns the steps in the order of the definition.
    pub fn ordered_steps(&self) -> Vec<(&str, &StepView)> {
        let mut steps: Vec<_> = self.steps.iter().map(|(name, step)| (name.as_str(), step)).collect();
        steps.sort_by_key(|(_, step)| step.position);
        steps
    }
}

/// A step in a run.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StepView {
    /// The position in the definition, which is after all steps that it depends on.
    pub position: usize,
    /// The kind, such as `train`.
    pub kind: String,
    /// The steps that it depends on.
    pub needs: Vec<String>,
    /// The state. With `for_each`, the fields describe all items together, and each output is a list.
    #[serde(flatten)]
    pub status: StepStatus,
    /// The items, if the step has `for_each`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub items: Vec<ItemView>,
}

impl StepView {
    /// Formats the number of items that have succeeded, such as `3 of 8 items`, if the step has any.
    pub fn item_progress(&self) -> Option<String> {
        let succeeded = self.items.iter().filter(|item| item.status.state == StepState::Succeeded).count();
        (!self.items.is_empty()).then(|| format!("{succeeded} of {} items", self.items.len()))
    }
}

/// One item of a step with `for_each`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ItemView {
    /// The value of `${item}`.
    pub item: Value,
    /// The state.
    #[serde(flatten)]
    pub status: StepStatus,
}

/// The state of a step or of one of its items.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StepStatus {
    /// The state.
    pub state: StepState,
    /// The number of attempts that have started. For a step with `for_each`, the most of any item.
    pub attempts: u32,
    /// The outputs, once it has succeeded.
    pub outputs: BTreeMap<String, Value>,
    /// The error of the latest attempt.
    pub error: Option<String>,
    /// The progress of a running step, or the reason why it is queued or was skipped.
    pub note: Option<String>,
    /// The unmet requirement, if no worker can run the step: `workers`, `connection`, `program`, `duckdb`, `custom-step`, `label`,
    /// `owner` or `resources`. `note` then has the details.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
    /// The notes and warnings of the latest attempt, once it has ended. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
    /// The worker of the latest attempt.
    pub worker: Option<String>,
    /// The start of the first attempt.
    pub started_ms: Option<u64>,
    /// The end of the last attempt.
    pub finished_ms: Option<u64>,
}

impl StepStatus {
    /// Formats the time from the first attempt's start to the last one's end, once the step has ended.
    pub fn duration(&self) -> Option<String> {
        Some(elapsed(self.finished_ms?.saturating_sub(self.started_ms?)))
    }

    /// Returns the name and a brief form of each output that has a value.
    pub fn brief_outputs(&self) -> Vec<(&str, String)> {
        let outputs = self.outputs.iter().map(|(name, value)| (name.as_str(), brief_value(value)));
        outputs.filter(|(_, text)| !text.is_empty()).collect()
    }

    /// Returns the error if it explains the current state, and otherwise the note.
    pub fn detail(&self) -> Option<&str> {
        let error =
            self.error.as_deref().filter(|_| [StepState::Failed, StepState::Retrying].contains(&self.state));
        error.or(self.note.as_deref())
    }
}

/// The log of one attempt.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AttemptLog {
    /// The step's name.
    pub step: String,
    /// The item's position from 0, if the step has `for_each`.
    pub item: Option<u32>,
    /// The attempt's number, from 1.
    pub attempt: u32,
    /// The worker.
    pub worker: String,
    /// The start.
    pub started_ms: u64,
    /// The end. Null while the attempt is running.
    pub finished_ms: Option<u64>,
    /// The reason why the attempt did not succeed.
    pub error: Option<String>,
    /// The lines, each after its time of day in UTC. While the attempt is running, only the latest are included.
    pub text: String,
}

/// Pagination and filter parameters for the list of one's own runs, which is ordered newest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RunQuery {
    /// The maximum number of items, from 1 to 1000. Defaults to 50.
    pub limit: Option<usize>,
    /// The [`Page::next_cursor`](super::Page::next_cursor) of the previous page.
    pub cursor: Option<String>,
    /// The only workflow whose runs to list.
    pub workflow: Option<String>,
    /// The only state to list.
    pub state: Option<RunState>,
}

/// Formats the parameters as a query string, including the leading `?` if there are any.
impl fmt::Display for RunQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = self.limit.map(|limit| limit.to_string());
        let state = self.state.map(|state| state.name().to_string());
        let fields =
            [("limit", &limit), ("cursor", &self.cursor), ("workflow", &self.workflow), ("state", &state)];
        let pairs = fields.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?)));
        f.write_str(&crate::routes::query(pairs))
    }
}
