//! The decision rule of a registered version.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The choices, apart from its fitted parameters, by which a version turns a query into a prediction.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DecisionRuleView {
    /// The class that thresholds, precision and recall refer to. Null unless there are two classes.
    pub positive: Option<String>,
    /// The probability from which the positive class is predicted. Null if the version has no threshold.
    pub threshold: Option<f64>,
    /// The metric for which the threshold, or the decision weights of more than two classes, were tuned.
    pub tuned_for: Option<String>,
    /// The feature set that is applied to queries, as `NAME@NUMBER`.
    pub feature_set: Option<String>,
}

/// Formats the rule in one line, such as `positive class fraud, threshold 0.2, feature set spend@3`.
impl fmt::Display for DecisionRuleView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let decision = match (self.threshold, &self.tuned_for) {
            (Some(threshold), Some(metric)) => Some(format!("threshold {threshold} (tuned for {metric})")),
            (Some(threshold), None) => Some(format!("threshold {threshold}")),
            (None, metric) => metric.as_ref().map(|metric| format!("decision weights tuned for {metric}")),
        };
        let positive = self.positive.as_ref().map(|class| format!("positive class {class}"));
        let feature_set = self.feature_set.as_ref().map(|version| format!("feature set {version}"));
        f.write_str(&Vec::from_iter([positive, decision, feature_set].into_iter().flatten()).join(", "))
    }
}
