//! Response types for the drift of deployments.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::format::drift_level;

/// The drift of one version's recent queries from its training data.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DriftView {
    /// The version, as `NAME@NUMBER`.
    pub model: String,
    /// The number of recent queries that are compared.
    pub queries: u64,
    /// The reason why drift is not measured, such as too few queries.
    pub note: Option<String>,
    /// The drift of the predictions.
    pub prediction: Option<ColumnDrift>,
    /// The drift of each feature, from significant to low, and within a level by importance.
    pub features: Vec<ColumnDrift>,
    /// The drift of a classifier's probabilities.
    #[serde(default)]
    pub probabilities: Vec<ColumnDrift>,
    /// True if any column raises an alarm.
    #[serde(default)]
    pub alarm: bool,
    /// True if there is no alarm yet, but a change that will raise one if it lasts. It may be part of a sorted table.
    #[serde(default)]
    pub provisional: bool,
    /// The time of the last query, in milliseconds since the Unix epoch.
    pub until_ms: Option<u64>,
}

impl DriftView {
    /// Returns the drift of the predictions, the probabilities and the features.
    pub fn columns(&self) -> impl Iterator<Item = &ColumnDrift> {
        self.prediction.iter().chain(&self.probabilities).chain(&self.features)
    }
}

/// The drift of one feature, or of the predictions.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ColumnDrift {
    /// The feature's name, or `prediction`.
    pub name: String,
    /// The population stability index. By convention, drift is moderate from 0.1 and significant from 0.25.
    pub psi: f64,
    /// The two distributions.
    pub bins: Vec<DriftBin>,
    /// The largest index that chance explains, given the sizes of both samples and the number of columns.
    #[serde(default)]
    pub noise: f64,
    /// The feature's share of the total feature importance, if it is known.
    pub importance: Option<f64>,
    /// The reason why the column raises no alarm, whatever its index.
    pub note: Option<String>,
    /// True if the index reaches 0.25 and exceeds `noise`, and there is no note.
    #[serde(default)]
    pub alarm: bool,
}

impl ColumnDrift {
    /// Returns `low`, `moderate` or `significant`. Drift that chance explains is low.
    pub fn level(&self) -> &'static str {
        match drift_level(if self.psi > self.noise { self.psi } else { 0.0 }) {
            "significant" if self.note.is_some() => "moderate",
            level => level,
        }
    }
}

/// A range of values or a category, with its share of the rows.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DriftBin {
    /// The range or the category.
    pub label: String,
    /// The share in the training data.
    pub training: f64,
    /// The share in the recent queries.
    pub recent: f64,
}

/// The drift of one version during one hour, or during several that had few queries.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DriftPoint {
    /// The version, as `NAME@NUMBER`.
    pub model: String,
    /// The start of the first hour, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// The time of the last query.
    pub until_ms: u64,
    /// The number of queries.
    pub queries: u64,
    /// True if any column has drifted significantly.
    pub alarm: bool,
    /// The largest population stability index among the predictions and the probabilities.
    pub prediction_psi: f64,
    /// The population stability index of each feature.
    pub features: BTreeMap<String, f64>,
    /// The columns that have drifted significantly: features by importance, and then outputs.
    pub drifted: Vec<String>,
}
