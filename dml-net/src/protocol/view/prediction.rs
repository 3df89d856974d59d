//! Predictions, and how good models are, as the API shows them.

use dml_core::{Digest, training::State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// By which table a model is to be judged.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewEvaluation {
    /// The id or name of a dataset that has the target.
    pub dataset: String,
}

/// A batch prediction to be created.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPrediction {
    /// The model's id or name, or that of a training: its best model.
    pub model: String,
    /// The dataset's id or name.
    pub dataset: String,
    /// What to call it; `prediction` by default.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub name: Option<String>,
}

/// A batch prediction.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PredictionView {
    /// The digest of model and dataset.
    pub id: Digest,
    /// The name given last.
    pub name: Option<String>,
    /// Queued, running, succeeded or failed.
    pub state: State,
    /// How much is done, from 0 to 1.
    pub progress: f64,
    /// The digest of the model's bytes.
    pub model: Digest,
    /// The dataset's id.
    pub dataset: Digest,
    /// The units done.
    pub units_done: u32,
    /// The units in all.
    pub units: u32,
    /// Why it failed.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub error: Option<String>,
    /// When it was created: milliseconds since 1970.
    pub created_ms: u64,
}

/// Rows to be predicted at once.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RowsToPredict {
    /// One object a row, one key a column.
    pub rows: Vec<serde_json::Map<String, Json>>,
}

/// The predictions of some rows.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PredictedRows {
    /// One object a row: `prediction`, and for classifiers `probability_CLASS` for each class.
    pub predictions: Vec<serde_json::Map<String, Json>>,
}
