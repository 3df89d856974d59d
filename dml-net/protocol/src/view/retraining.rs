//! Request and response types for keeping a deployment current. Times are in milliseconds since the Unix epoch.

use dml_core::{Digest, Note};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Alert, Decay};

/// A request for the workflows that retrain a deployment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRetraining {
    /// Also retrain at this interval, such as `7d`. By default, only drift and decay start a retraining.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// Return the definitions without applying them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// For a forecaster, the versioned file with the whole history. Each new version of it starts a retraining. Defaults to
    /// `NAME-history`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<String>,
    /// The digest of stored code whose `train.py` trains the successor instead of DML.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<Digest>,
}

/// The workflows that retrain a deployment, as they were applied or paused.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RetrainingView {
    /// The workflows.
    pub workflows: Vec<RetrainingWorkflow>,
    /// For a forecaster, the versioned file on which it is retrained. Absent for other models, and when pausing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<String>,
    /// Warnings. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
}

/// One of the workflows that retrain a deployment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RetrainingWorkflow {
    /// The name.
    pub name: String,
    /// The description.
    pub description: String,
    /// The definition as TOML.
    pub source: String,
}

/// The state of a deployment's models.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DeploymentHealth {
    /// The active alerts. The subject of each is the deployment.
    pub alerts: Vec<Alert>,
    /// The trial of the canary, or else of the shadow. Null if there is neither.
    pub trial: Option<TrialView>,
    /// Set if the serving version is clearly worse than expected.
    pub decay: Option<Decay>,
    /// The start of the latest decay of any version in the log. Earlier rows follow another relation. Null if there was none.
    pub changed_ms: Option<u64>,
}

/// The trial of a canary or a shadow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrialView {
    /// The version, as `NAME@NUMBER`.
    pub challenger: String,
    /// The time of the deployment's latest change, such as the start of the trial.
    pub since_ms: u64,
    /// The number of its logged predictions.
    pub predictions: u64,
    /// The number of those that have an outcome which is not ambiguous.
    pub outcomes: u64,
    /// The trial's status, such as `waits for queries`.
    pub message: String,
}

/// The state of a trigger on a condition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TriggerState {
    /// The trigger: `decay`, `quality`, `drift` or `trial`.
    pub trigger: String,
    /// The deployment that it watches.
    pub deployment: String,
    /// The phase.
    pub phase: TriggerPhase,
    /// The evidence, and what the trigger waits for.
    pub message: String,
    /// The `run.event` of the run that it starts. Null unless the condition holds.
    pub event: Option<Value>,
    /// The ID of the workflow's latest run, whatever started it.
    pub last_run: Option<String>,
}

/// The phase of a trigger on a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum TriggerPhase {
    /// The condition clearly does not hold.
    Clear,
    /// There is too little evidence either way.
    Watching,
    /// The condition holds, and a run is about to start.
    Due,
    /// The condition holds, but a run or a trial is open.
    Waiting,
    /// The condition holds and has had a run. The next one follows a back-off, and needs new rows unless that run failed.
    Resting,
    /// The trigger cannot fire until something is changed.
    Blocked,
}

impl TriggerPhase {
    /// Returns the name used in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Clear => "clear",
            Self::Watching => "watching",
            Self::Due => "due",
            Self::Waiting => "waiting",
            Self::Resting => "resting",
            Self::Blocked => "blocked",
        }
    }
}
