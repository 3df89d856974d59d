//! Request and response types for ensembles.

use dml_compute::metrics::Report;
use dml_core::{Digest, Method, Task};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

use super::NewModel;

/// A request to fit an ensemble. All fields are optional: an empty request trains on the bundled house price
/// dataset.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewFit {
    /// The dataset ID or name, or `file:NAME[@VERSION]`. Defaults to the bundled house price dataset.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub dataset: Option<String>,
    /// The target column. Required if `dataset` is given.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub target: Option<String>,
    /// Regression or classification. Inferred from the target's type by default.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub task: Option<Task>,
    /// The feature columns. Defaults to all columns except the target.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub features: Option<Vec<String>>,
    /// The method that combines the members' predictions. Defaults to averaging.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub method: Option<Method>,
    /// The member models. For bagging, the single base model that all members use.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub models: Vec<NewModel>,
    /// The number of members, if `models` does not determine it. Defaults to 5.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub members: Option<u32>,
    /// The minimum number of available members needed to predict. Defaults to 1.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub min_members: Option<u32>,
    /// The fraction of rows held out for evaluation. Defaults to 0.2.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub holdout: Option<f64>,
    /// The random seed. Defaults to 0.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub seed: Option<u64>,
    /// The name. Defaults to `ml-distributed`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub name: Option<String>,
}

/// An ensemble as used for one request: the available members and the metrics of exactly that subset.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct EnsembleView {
    /// The ID of the ensemble's training.
    pub training: Digest,
    /// The name used in the request.
    pub name: String,
    /// The ID of the training dataset.
    pub dataset: Digest,
    /// Regression or classification.
    pub task: Task,
    /// The target column.
    pub target: String,
    /// The method that combines the members' predictions.
    pub method: Method,
    /// The number of members used for this response.
    pub members_used: usize,
    /// The total number of members.
    pub members_total: usize,
    /// The minimum number of available members needed to respond.
    pub min_members: u32,
    /// The members used for this response.
    pub members: Vec<MemberView>,
    /// The failures that occurred.
    pub errors: Vec<MemberError>,
    /// The combined metrics of these members, on rows that none was trained on. Null if the evaluation failed.
    pub quality: Option<Report>,
}

/// A member of an ensemble.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MemberView {
    /// The member's name within the training.
    pub name: String,
    /// The model ID.
    pub model: Digest,
    /// The member's weight. The weights sum to 1.
    pub weight: f64,
}

/// A failure that did not prevent the ensemble from responding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberError {
    /// The excluded member. Null if the failure is not specific to a member.
    pub member: Option<String>,
    /// The step that failed.
    pub step: EnsembleStep,
    /// The error message.
    pub why: String,
}

/// The step at which an ensemble failure occurred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "Step")]
pub enum EnsembleStep {
    /// Fitting the member.
    Fit,
    /// Loading the member's model.
    Load,
    /// Evaluating the ensemble.
    Evaluate,
    /// Predicting with the member.
    Predict,
}

/// The predictions of an ensemble.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct EnsemblePredictions {
    /// One object per row, with `prediction` and, for classifiers, `probability_CLASS` for each class. With voting,
    /// that is the class's share of the votes.
    pub predictions: Vec<Map<String, Json>>,
    /// The ensemble that made the predictions.
    #[serde(flatten)]
    pub ensemble: EnsembleView,
}
