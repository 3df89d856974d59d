//! Request and response types for a deployment's prediction log, outcomes and quality.

use std::collections::BTreeMap;

use dml_core::Note;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Literal;

/// The settings of a prediction log.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LogSettingsView {
    /// True while queries are logged.
    pub enabled: bool,
    /// The column that identifies a query. Null if IDs are generated.
    pub id_column: Option<String>,
    /// The share of the IDs that are logged.
    pub sample: f64,
    /// The time for which new rows are kept.
    pub retention_seconds: u64,
    /// The input columns that are not logged.
    pub exclude: Vec<String>,
}

/// A table that is derived from a prediction log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum PredictionLogView {
    /// One row per query: its time, ID, version, inputs, outputs and outcome.
    #[default]
    Predictions,
    /// The inputs and the outcome of each query that has one.
    Training,
    /// The predictions of shadow versions, beside those that were served.
    Shadow,
}

impl PredictionLogView {
    /// Returns the name used in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Predictions => "predictions",
            Self::Training => "training",
            Self::Shadow => "shadow",
        }
    }
}

/// The part of a prediction log to read.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PredictionLogQuery {
    /// The earliest time of a prediction: an age such as `7d`, a date, or a time such as `2026-01-02T03:04:05Z`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// The latest time of a prediction, in the same forms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// The rows and columns.
    #[serde(default)]
    pub view: PredictionLogView,
}

/// A request to store a part of a prediction log as a dataset.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema, Literal)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewLogDataset {
    /// The dataset's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The earliest time of a prediction: an age such as `7d`, a date, or a time such as `2026-01-02T03:04:05Z`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// The latest time of a prediction, in the same forms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// The rows and columns.
    #[serde(default)]
    pub view: PredictionLogView,
    /// In the training view, leave out the rows whose label is no class of the model, or too recent for its slowest class.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub known_labels: bool,
}

/// The options for adding outcomes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema, Literal)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct OutcomesQuery {
    /// The column with the true values. Defaults to the model's target, or to `outcome`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub column: Option<String>,
    /// A dataset to read instead of the request's body.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dataset: Option<String>,
    /// The column with the time or the date of the query that each outcome answers. Repeated IDs need it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// Take the table for a forecaster's actual values even if it has IDs, and refuse it unless it can replace the serving
    /// version's history.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub require_history: bool,
}

/// Outcomes that were added.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OutcomesView {
    /// The number of rows that were stored. Each replaces any earlier outcome of its query. For a forecaster's actual values, the
    /// number of scored values by series and time.
    pub outcomes: u64,
    /// Warnings. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
}

/// The predictions whose quality to report.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema, Literal)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct QualityQuery {
    /// The earliest time of a prediction: an age such as `7d`, a date, or a time such as `2026-01-02T03:04:05Z`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// The latest time of a prediction, in the same forms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// For a large log, return the stored report at once, and update it in the background. Ignored with `since` or `until`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
}

/// The metrics of a deployment's logged predictions on their outcomes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct QualityView {
    /// The versions, in the order of their first logged predictions. Shadows come last.
    pub versions: Vec<VersionQuality>,
    /// The length of each period in milliseconds: an hour, or a number of days.
    pub period_ms: u64,
    /// The number of queries that workers could not log.
    pub dropped: u64,
    /// The number of outcomes that have no logged prediction in the requested time. Corrections do not count.
    pub unmatched_outcomes: u64,
    /// The time after a query within which nine in ten outcomes have arrived, in milliseconds. Null without outcomes.
    #[serde(default)]
    pub outcome_delay_ms: Option<u64>,
    /// The time at which the latest outcomes arrived, in milliseconds since the Unix epoch. Null without outcomes.
    #[serde(default)]
    pub last_outcome_ms: Option<u64>,
    /// The end of the latest period whose predictions have their usual share of outcomes. Null without outcomes.
    #[serde(default)]
    pub mature_ms: Option<u64>,
    /// The time at which the log was read, in milliseconds since the Unix epoch. 0 until there is a report.
    pub computed_ms: u64,
    /// Warnings. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
}

/// The quality of one version.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VersionQuality {
    /// The version, as `NAME@NUMBER`.
    pub model: String,
    /// True for the predictions that the version made as a shadow, which are reported separately.
    pub shadow: bool,
    /// The number of logged predictions or, once `steps` has an entry, the number of series times the horizon.
    pub predictions: u64,
    /// The number of those that have an outcome.
    pub outcomes: u64,
    /// The metrics of the predictions that have an outcome. An undefined metric is absent.
    pub metrics: BTreeMap<String, f64>,
    /// The 95% confidence intervals of the metrics that have one.
    pub intervals: BTreeMap<String, [f64; 2]>,
    /// The version's metrics on the held-out rows of its training, where they are known.
    pub expected: BTreeMap<String, f64>,
    /// The periods that have predictions, oldest first.
    pub periods: Vec<PeriodQuality>,
    /// The class to which precision, recall, F1 and average precision refer. Null unless there are two.
    #[serde(default)]
    pub positive: Option<String>,
    /// The number of the outcomes that may belong to another query with the same ID. They decide no promotion.
    #[serde(default)]
    pub ambiguous: u64,
    /// The quality in the version's last seven days up to `mature_ms`, or in as many more as give 100 outcomes.
    #[serde(default)]
    pub recent: Option<PeriodQuality>,
    /// Set if the recent quality is clearly worse than expected.
    #[serde(default)]
    pub decay: Option<Decay>,
    /// Present for a forecaster that is scored on actual values by series and time: the steps that have such values. Its metrics are
    /// `mase`, `seasonal_naive_mase`, `bias`, `mae` and `rmse`, without intervals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps: Option<Vec<StepQuality>>,
}

impl VersionQuality {
    /// Describes the times of [`Self::steps`].
    #[doc(hidden)]
    pub fn scored_times(&self) -> String {
        match self.steps.as_deref().unwrap_or_default() {
            [] => "nothing yet".into(),
            [only] => only.time.clone(),
            [first, .., last] => format!("{} to {}", first.time, last.time),
        }
    }
}

/// The quality of one version's forecasts for one time, over all series.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StepQuality {
    /// The step after the end of the version's history, from 1.
    pub step: u32,
    /// The local time, or the start of the period.
    pub time: String,
    /// The number of series that have an actual value.
    pub outcomes: u64,
    /// The metrics. `bias` is the mean of the forecast minus the actual value. An undefined metric is absent.
    pub metrics: BTreeMap<String, f64>,
}

/// A loss that is significantly more than a tenth above the expected one.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Decay {
    /// The metric: the loss that the model was trained on or, where that has no interval, `accuracy`.
    pub metric: String,
    /// The recent value.
    pub value: f64,
    /// The value in training or, where that is unknown, on the version's earliest outcomes in the log.
    pub expected: f64,
    /// The estimated time of the first affected query, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

/// The quality of the predictions that one version made in one period.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PeriodQuality {
    /// The start of the period, in milliseconds since the Unix epoch.
    pub start_ms: u64,
    /// The number of logged predictions.
    pub predictions: u64,
    /// The number of those that have an outcome.
    pub outcomes: u64,
    /// The metrics of the predictions that have an outcome. An undefined metric is absent.
    pub metrics: BTreeMap<String, f64>,
    /// The 95% confidence intervals of the metrics that have one.
    pub intervals: BTreeMap<String, [f64; 2]>,
}
