//! Data for a model's plots. See [`crate::plot`].

use serde::{Deserialize, Serialize};

use super::LearningCurve;

/// Plot data: ROC curves for classification, sampled predictions for regression, and a learning curve for
/// models that are built in steps.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Curves {
    /// One-vs-rest ROC curves, or only that of the second class if there are two. Empty if there are too many
    /// classes to compute AUC.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roc: Vec<RocCurve>,
    /// Actual and predicted values for a deterministic sample of the test rows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub predicted: Vec<[f64; 2]>,
    /// Loss by number of steps, for algorithms that build a model in steps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub learning: Option<LearningCurve>,
}

/// The receiver operating characteristic (ROC) curve of a class, pooled over all folds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RocCurve {
    /// The positive class.
    pub class: String,
    /// The area under the full curve.
    pub auc: f64,
    /// Thinned points of the curve as `[false positive rate, true positive rate]`, both increasing from 0 to
    /// 1.
    pub points: Vec<[f64; 2]>,
}
