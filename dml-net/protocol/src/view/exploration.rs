//! Request and response types for retyping a column, partial dependence and scores by segment.

use dml_compute::model::PartialDependence;
use dml_core::{IntervalCoverage, Note};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to copy a dataset with another type for one column.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RetypeRequest {
    /// The column.
    pub column: String,
    /// The new type: `category`, `integer`, `float`, `boolean`, `date`, `datetime` or `text`.
    pub r#type: String,
    /// The name of the copy, which has none by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The order of ambiguous dates (`dmy`, `mdy` or `ymd`), or a strftime pattern.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub date_format: Option<String>,
    /// The values that become missing, in every column. A dataset can have 64 such markers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
}

impl RetypeRequest {
    /// Creates a request without options.
    pub fn new(column: impl Into<String>, r#type: impl Into<String>) -> Self {
        Self {
            column: column.into(),
            r#type: r#type.into(),
            name: None,
            date_format: None,
            missing: Vec::new(),
        }
    }
}

/// The feature and the rows of a partial dependence.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DependenceQuery {
    /// The feature. Defaults to the most important one.
    pub feature: Option<String>,
    /// The dataset whose rows are sampled. Defaults to the training dataset.
    pub dataset: Option<String>,
}

/// The column and the rows of a model's scores by segment.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SegmentQuery {
    /// The column to break the scores down by. Without it, the response has only the worst segments.
    pub by: Option<String>,
    /// A dataset that contains the target. By default, the scores are those of the out-of-fold predictions.
    pub dataset: Option<String>,
    /// The coverage of the prediction intervals to check. Defaults to 0.9, if the model has such intervals.
    pub interval: Option<IntervalCoverage>,
}

/// The partial dependence of a model on one of its features.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct DependenceView {
    /// The values of the feature, and the mean predictions.
    #[serde(flatten)]
    pub dependence: PartialDependence,
    /// The features that the model uses, the most important first. With a feature set, these are its outputs.
    pub features: Vec<String>,
    /// The warnings from reading the rows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
}

impl DependenceView {
    /// Creates a view.
    pub fn new(dependence: PartialDependence, features: Vec<String>, notes: Vec<Note>) -> Self {
        Self { dependence, features, notes }
    }
}
