//! Response types for trained models.

use std::collections::BTreeMap;

use dml_compute::{
    metrics::{
        CalibrationCurve, Curves, PermutationImportance, PrecisionRecallCurve, Report, ThresholdCurve,
    },
    model::Coefficients,
};
use dml_core::{
    Digest, Params, Task,
    capabilities::{Capabilities, ModelKind},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::InputSignature;

/// A trained model.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ModelView {
    /// The ID.
    pub id: Digest,
    /// The name, in the form `training/algorithm`.
    pub name: String,
    /// The training ID.
    pub training: Digest,
    /// The ID of the training dataset.
    pub dataset: Digest,
    /// Regression or classification.
    pub task: Task,
    /// The target column.
    pub target: String,
    /// The algorithm.
    pub kind: String,
    /// All hyperparameters, including defaults, and the recipe under names that start with `dml.`.
    pub params: Params,
    /// The metrics on held-out rows.
    #[schemars(with = "Option<Report>")]
    pub metrics: Option<Json>,
    /// Feature importance: each feature's share of the total. The values sum to 1.
    pub importance: Option<BTreeMap<String, f64>>,
    /// Permutation importance: how much the metric on held-out rows degrades when a feature's values are shuffled.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub permutation: Option<PermutationImportance>,
    /// The data for the evaluation plots. Present only when a single model is requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub curves: Option<Curves>,
    /// The digest of the serialized model.
    pub digest: Digest,
    /// The creation time of the training, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The input features. Present only when a single model is requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub features: Option<Vec<FeatureView>>,
    /// The class labels. Present only when a single model is requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub classes: Option<Vec<String>>,
    /// The probability from which the positive class is predicted. Absent if the most probable class is predicted.
    /// Present only when a single model is requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub threshold: Option<f64>,
    /// The positive class of a binary target. Present only when a single model is requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub positive: Option<String>,
    /// Warnings about what an ONNX or JSON export lacks. Present only when a single model is requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub export_notes: Vec<dml_core::Note>,
    /// The observed frequency for each range of predicted probabilities. Present only when a single model is requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub calibration: Option<CalibrationCurve>,
    /// The precision-recall curves. Present only when a single model is requested.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub precision_recall: Vec<PrecisionRecallCurve>,
    /// The confusion matrix of a binary classifier at other thresholds. Present only when a single model of a training is
    /// requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub thresholds: Option<ThresholdCurve>,
    /// The known categories of each text feature that has at most 256 of them, up to 10,000 in all.
    /// Present only when a single model is requested, and if it has no feature set.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub categories: BTreeMap<String, Vec<String>>,
    /// The columns and formats by which input rows are read. Present only when a single model is requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub signature: Option<InputSignature>,
    /// The coefficients of a linear model, in the units of the columns. Present only when a single model is requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub coefficients: Option<Coefficients>,
    /// The value below which a regression model never predicts, because none of its training targets is negative. Present
    /// only when a single model is requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub min_prediction: Option<f64>,
    /// The calendar, the columns and the backtest of a forecaster. Present only when a single model is requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub forecast: Option<super::ForecastSummary>,
}

impl ModelView {
    #[doc(hidden)]
    pub fn capabilities(&self) -> Capabilities {
        let kind_of = if self.is_registered() { ModelKind::of } else { ModelKind::of_trained };
        kind_of(&self.kind, &self.params).capabilities()
    }

    /// Draws the evaluation plots as SVG, or returns `None` if there is no data for any. `report` is the parsed
    /// [`Self::metrics`].
    pub fn plot(&self, title: &str, report: &Report) -> Option<String> {
        let curves = self.curves.clone().unwrap_or_default();
        let calibration = self.calibration.as_ref();
        dml_compute::plot::draw_with_probabilities(
            title,
            report,
            &curves,
            calibration,
            &self.precision_recall,
        )
    }
}

/// An input feature of a model.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FeatureView {
    /// The column name.
    pub name: String,
    /// The column type.
    pub r#type: dml_core::ColumnType,
    /// The reason that the model ignores this feature. Absent if the feature is used.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub unused: Option<String>,
}
