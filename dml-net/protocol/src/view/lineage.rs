//! Response types for the lineage of a model: the workflow steps and queries that produced it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::ModelVersionView;

/// The version whose lineage to return. Give either `model` or `deployment`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct LineageQuery {
    /// A registered model as `NAME[@VERSION-or-ALIAS]`.
    pub model: Option<String>,
    /// A deployment, which stands for its serving version.
    pub deployment: Option<String>,
}

impl LineageQuery {
    /// Selects a registered version.
    pub fn model(model: impl Into<String>) -> Self {
        Self { model: Some(model.into()), deployment: None }
    }

    /// Selects the version that a deployment serves.
    pub fn deployment(name: impl Into<String>) -> Self {
        Self { model: None, deployment: Some(name.into()) }
    }
}

/// The origin of a registered version.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct LineageView {
    /// The version, with its training and dataset.
    pub model: ModelVersionView,
    /// The run that registered the version, followed by those that registered the versions from which it was copied.
    /// Empty if no workflow was involved, or if the records have been removed or belong to another owner.
    pub runs: Vec<RunLineage>,
}

/// The part of a run that led to a registered version. It outlasts the run and its workflow.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RunLineage {
    /// The version that the run registered, as `NAME@NUMBER`.
    pub model: String,
    /// The workflow's name.
    pub workflow: String,
    /// The workflow's version.
    pub workflow_version: u64,
    /// The run's ID. The run itself may have expired.
    pub run: String,
    /// The step that registered the version.
    pub step: String,
    /// The run's parameters.
    pub params: BTreeMap<String, Value>,
    /// The start of the interval that the run covered, in RFC 3339.
    pub interval_start: String,
    /// The end of that interval.
    pub interval_end: String,
    /// The upstream steps that succeeded, sources first. Trainings of other models are left out.
    pub steps: Vec<StepLineage>,
}

impl RunLineage {
    /// The tag of a version that holds the name of its workflow.
    pub const WORKFLOW_TAG: &str = "dml.workflow";
    /// The tag that holds the ID of its run.
    pub const RUN_TAG: &str = "dml.run";
    /// The tag that holds the name of the versioned file with this record.
    pub const FILE_TAG: &str = "dml.lineage";
    /// The maximum size of that file.
    #[doc(hidden)]
    pub const MAX_BYTES: usize = 16 << 20;
}

/// A step upstream of a registered version, or one item of such a step.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StepLineage {
    /// The name.
    pub name: String,
    /// The position of the item from 0, if the step has `for_each`.
    pub item: Option<usize>,
    /// The kind, such as `import`.
    pub kind: String,
    /// The connection that it used.
    pub connection: Option<String>,
    /// Its SQL query, or that of its feature set.
    pub query: Option<String>,
    /// The values that were bound to the query's parameters.
    pub values: BTreeMap<String, Value>,
    /// The IDs of the datasets that it produced or trained on.
    pub datasets: Vec<String>,
    /// All arguments, with the values of their expressions.
    pub arguments: Value,
    /// All outputs.
    pub outputs: BTreeMap<String, Value>,
}
