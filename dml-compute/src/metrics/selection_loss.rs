//! The loss by which predictions are compared row by row, in model selection and permutation importance.

use dml_core::{Params, Task};

use super::objective::ObjectiveLoss;
use crate::learner::Scores;

/// Lower bound on the probability of the true class, which keeps one row from deciding a comparison.
const MIN_PROBABILITY: f64 = 1e-6;

/// The per-row loss that stands for a metric. Metrics such as accuracy change in steps, so classifiers always use the
/// log loss.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum SelectionLoss {
    Log,
    Squared,
    Objective(ObjectiveLoss),
}

impl SelectionLoss {
    /// Returns the loss for `metric`. A model's `params` define metrics such as the pinball loss.
    pub(crate) fn new(task: Task, metric: &str, params: &Params) -> Self {
        let own = ObjectiveLoss::from_params(params).filter(|loss| loss.metric() == metric);
        match task {
            Task::Classification => Self::Log,
            Task::Regression => {
                own.or(ObjectiveLoss::from_metric(metric)).map_or(Self::Squared, Self::Objective)
            }
        }
    }

    /// Returns the loss that a model with these hyperparameters was trained for.
    pub(crate) fn from_params(task: Task, params: &Params) -> Self {
        Self::new(task, ObjectiveLoss::from_params(params).map_or("rmse", ObjectiveLoss::metric), params)
    }

    /// Returns the loss of a predicted value, or of the probability of the true class.
    pub(crate) fn of(self, prediction: f64, truth: f64) -> f64 {
        match self {
            Self::Log => -libm::log(prediction.clamp(MIN_PROBABILITY, 1.0)),
            Self::Squared => (prediction - truth) * (prediction - truth),
            Self::Objective(loss) => loss.of(prediction, truth),
        }
    }

    /// Returns the loss of one row of `scores`, given its target value or class index.
    pub(crate) fn of_row(self, scores: &Scores, row: usize, truth: f64) -> f64 {
        let prediction = match scores {
            Scores::Values(values) => values.get(row).copied().unwrap_or(f64::NAN),
            Scores::Probabilities(p) => p.get((row, truth as usize)).copied().unwrap_or(0.0),
        };
        self.of(prediction, truth)
    }

    /// Returns the name of the metric that [`Self::to_metric`] computes.
    pub(crate) fn metric(self) -> &'static str {
        match self {
            Self::Log => "log_loss",
            Self::Squared => "rmse",
            Self::Objective(loss) => loss.metric(),
        }
    }

    /// Converts the mean loss of some rows to their metric.
    pub(crate) fn to_metric(self, mean: f64) -> f64 {
        match self {
            Self::Log => mean,
            Self::Squared => mean.sqrt(),
            Self::Objective(loss) => loss.to_metric(mean),
        }
    }
}
