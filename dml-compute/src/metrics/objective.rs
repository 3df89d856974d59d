//! The losses of regression objectives, defined as in scikit-learn.

use dml_compute_learners::linear_models::deviance::deviance;
pub(crate) use dml_compute_learners::linear_models::deviance::{
    DEFAULT_TWEEDIE_POWER, deviance_metric, deviance_power, requested_power,
};
use dml_core::{Metric, Params, Recipe};
use serde::{Deserialize, Serialize};

/// The loss that a regression model minimizes, unless that is the squared or the Huber loss.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ObjectiveLoss {
    Absolute,
    Pinball { quantile: f64 },
    Deviance { power: f64 },
    Percentage,
    SquaredLog,
}

impl ObjectiveLoss {
    /// Returns the loss that a model reports: that of its recipe's metric, or of its objective.
    pub(crate) fn from_params(params: &Params) -> Option<Self> {
        if let Some(power) = requested_power(params) {
            return Some(Self::Deviance { power });
        }
        let metric = Recipe::from_params(params).metric.as_deref().and_then(Metric::from_name);
        let requested = metric.and_then(Self::from_metric);
        // Every model reports the MAE, so it need not displace the loss of the objective.
        requested.filter(|loss| loss.is_relative()).or(Self::from_objective(params)).or(requested)
    }

    /// Returns the loss of a metric that any regression model can be trained for.
    pub(super) fn from_metric(metric: Metric) -> Option<Self> {
        [Self::Absolute, Self::Percentage, Self::SquaredLog].into_iter().find(|loss| loss.metric() == metric)
    }

    /// Returns the loss that the hyperparameter `objective` names.
    pub(super) fn from_objective(params: &Params) -> Option<Self> {
        let number =
            |name, default| Some(params.float(name)).filter(|value| !value.is_nan()).unwrap_or(default);
        match params.text("objective") {
            "absolute_error" | "l1" | "mae" => Some(Self::Absolute),
            "absolute_percentage_error" => Some(Self::Percentage),
            "squared_log_error" => Some(Self::SquaredLog),
            "quantile" => Some(Self::Pinball { quantile: number("alpha", 0.9) }),
            "poisson" => Some(Self::Deviance { power: 1.0 }),
            "tweedie" => {
                Some(Self::Deviance { power: number("tweedie_variance_power", DEFAULT_TWEEDIE_POWER) })
            }
            "gamma" => Some(Self::Deviance { power: 2.0 }),
            _ => None,
        }
    }

    /// Returns `true` if the loss depends on the ratio of prediction and target.
    pub(super) fn is_relative(self) -> bool {
        matches!(self, Self::Percentage | Self::SquaredLog)
    }

    pub(super) fn is_deviance(self) -> bool {
        matches!(self, Self::Deviance { .. })
    }

    /// Converts the mean loss of some rows to their metric.
    pub(super) fn to_metric(self, mean: f64) -> f64 {
        if self == Self::SquaredLog { mean.sqrt() } else { mean }
    }

    /// Returns the metric that [`Self::to_metric`] computes.
    pub(crate) fn metric(self) -> Metric {
        match self {
            Self::Absolute => Metric::Mae,
            Self::Percentage => Metric::Mape,
            Self::SquaredLog => Metric::Rmsle,
            Self::Pinball { .. } => Metric::Pinball,
            Self::Deviance { power } => deviance_metric(power),
        }
    }

    /// Returns the quantile of the targets that minimizes the loss, or `None` if no fixed quantile does.
    pub(super) fn best_quantile(self) -> Option<f64> {
        match self {
            Self::Absolute => Some(0.5),
            Self::Pinball { quantile } => Some(quantile),
            Self::Deviance { .. } | Self::Percentage | Self::SquaredLog => None,
        }
    }

    /// Returns the loss of one row. It is not finite for a target outside the domain of the loss.
    pub(crate) fn of(self, prediction: f64, truth: f64) -> f64 {
        let error = truth - prediction;
        match self {
            Self::Absolute => error.abs(),
            Self::Percentage => (error / truth).abs(),
            Self::SquaredLog if truth < 0.0 => f64::NAN,
            Self::SquaredLog => {
                let error = libm::log1p(truth) - libm::log1p(prediction.clamp(0.0, f64::INFINITY));
                error * error
            }
            Self::Pinball { quantile } => error * if error >= 0.0 { quantile } else { quantile - 1.0 },
            Self::Deviance { power } => deviance(power, prediction, truth),
        }
    }
}
