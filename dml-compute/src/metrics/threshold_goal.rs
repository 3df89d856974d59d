//! The goals for which a decision threshold can be tuned.

use std::fmt;

use dml_core::{
    Metric::{self, Accuracy, AveragePrecision, BalancedAccuracy, F1, MacroF1, Mcc, RocAuc},
    Threshold,
};

use super::confusion::{ClassCounts, matthews_correlation, mean};

/// The metrics for which a threshold can be tuned.
pub const THRESHOLD_METRICS: [&str; 5] =
    [F1.name(), MacroF1.name(), BalancedAccuracy.name(), Accuracy.name(), Mcc.name()];

/// The name under which a report has the mean cost per row, if its threshold is tuned for costs.
#[doc(hidden)]
pub const COST: &str = "cost";

/// The range of the cost of an error. It keeps all sums finite.
const COSTS: std::ops::RangeInclusive<f64> = 1e-12..=1e12;

/// The meaning of a [`Threshold::Tuned`].
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
#[doc(hidden)]
pub enum ThresholdGoal {
    /// The highest value of one of [`THRESHOLD_METRICS`].
    Metric(Metric),
    /// The highest recall with at least this precision, or else the highest precision.
    Precision(f64),
    /// The highest precision with at least this recall.
    Recall(f64),
    /// The lowest total cost, given that of a false positive and that of a false negative.
    Cost([f64; 2]),
}

impl ThresholdGoal {
    /// Returns the goal of a valid tuned threshold.
    pub fn of(threshold: Option<&Threshold>) -> Option<Self> {
        let Threshold::Tuned(text) = threshold? else { return None };
        Self::parse(text).ok()
    }

    /// Parses a goal, or returns the error message.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (name, value) = text.split_once('=').unwrap_or((text, ""));
        let number = |text: &str| text.trim().parse::<f64>().ok();
        let share = |example: &str| {
            number(value).filter(|share| *share > 0.0 && *share <= 1.0).ok_or_else(|| {
                format!(
                    "the threshold '{text}' must require a number greater than 0 and at most 1, such as {example}"
                )
            })
        };
        match name.trim() {
            "precision" => share("precision=0.9").map(Self::Precision),
            "recall" => share("recall=0.8").map(Self::Recall),
            COST => {
                let cost = |text: &str| number(text).filter(|cost| COSTS.contains(cost));
                let costs =
                    value.split_once(':').and_then(|(first, second)| Some([cost(first)?, cost(second)?]));
                costs.map(Self::Cost).ok_or_else(|| {
                    format!(
                        "the threshold '{text}' must give the cost of a false positive and that of a false negative, \
                         each from 1e-12 to 1e12, such as cost=1:20"
                    )
                })
            }
            _ => Metric::from_name(text)
                .filter(|_| THRESHOLD_METRICS.contains(&text))
                .map(Self::Metric)
                .ok_or_else(|| unknown_threshold(&format!("'{text}'"))),
        }
    }

    /// Returns the names of the metrics that show how well the goal is met.
    pub fn metrics(self) -> Vec<&'static str> {
        let retrieval = [Metric::Precision.name(), Metric::Recall.name()];
        match self {
            Self::Metric(metric) => vec![metric.name()],
            Self::Precision(_) | Self::Recall(_) => retrieval.into(),
            Self::Cost(_) => [COST].into_iter().chain(retrieval).collect(),
        }
    }

    /// Returns the metric that rates a model's order of the rows for this goal. It is less noisy than the goal itself, and
    /// unlike the log loss, it is not affected by class weights. Accuracy has none.
    pub(crate) fn ranking_metric(self) -> Option<Metric> {
        match self {
            Self::Metric(Accuracy) => None,
            Self::Metric(BalancedAccuracy) => Some(RocAuc),
            Self::Metric(_) | Self::Precision(_) | Self::Recall(_) | Self::Cost(_) => Some(AveragePrecision),
        }
    }

    /// Rates the counts of the negative and the positive class at a threshold. Higher is better, and the second number
    /// breaks ties.
    pub(super) fn rate(self, classes: [ClassCounts; 2]) -> (f64, f64) {
        let [negative, positive] = classes;
        let precision = positive.precision();
        let recall = positive.recall();
        match self {
            Self::Metric(F1) => (positive.f1(), 0.0),
            Self::Metric(MacroF1) => (mean(classes.into_iter().map(ClassCounts::f1)), 0.0),
            Self::Metric(BalancedAccuracy) => (mean(classes.into_iter().map(ClassCounts::recall)), 0.0),
            Self::Metric(Mcc) => (matthews_correlation(&classes), 0.0),
            Self::Metric(_) => ((negative.hits + positive.hits) / (negative.actual + positive.actual), 0.0),
            // Any threshold that meets a requirement beats all that do not.
            Self::Precision(required) if precision >= required => (1.0 + recall, precision),
            Self::Precision(_) => (precision, recall),
            Self::Recall(required) if recall >= required => (1.0 + precision, recall),
            Self::Recall(_) => (recall, precision),
            Self::Cost(costs) => (-positive.cost(costs), 0.0),
        }
    }
}

/// Formats the goal as it is parsed.
impl fmt::Display for ThresholdGoal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Metric(metric) => f.write_str(metric.name()),
            Self::Precision(required) => write!(f, "precision={required}"),
            Self::Recall(required) => write!(f, "recall={required}"),
            Self::Cost([false_positive, false_negative]) => {
                write!(f, "{COST}={false_positive}:{false_negative}")
            }
        }
    }
}

/// Returns the error message for a threshold that is neither a probability nor a goal.
pub(crate) fn unknown_threshold(given: &str) -> String {
    format!(
        "threshold must be a number greater than 0 and less than 1, or one of {}, precision=P, recall=R, cost=FP:FN, \
         not {given}",
        THRESHOLD_METRICS.join(", ")
    )
}
