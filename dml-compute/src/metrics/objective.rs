//! The losses of regression objectives, defined as in scikit-learn.

use dml_core::{Metric, Params, Recipe};

/// Lower clipping bound for predictions in a deviance, which is infinite at 0.
const MIN_MEAN: f64 = 1e-15;

/// The loss that a regression model minimizes, unless that is the squared or the Huber loss.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum ObjectiveLoss {
    Absolute,
    Pinball { quantile: f64 },
    Poisson,
    Tweedie { power: f64 },
    Percentage,
    SquaredLog,
}

impl ObjectiveLoss {
    /// Returns the loss that a model reports: that of its recipe's metric, or of its objective.
    pub(crate) fn from_params(params: &Params) -> Option<Self> {
        let metric = Recipe::from_params(params).and_then(|recipe| Metric::from_name(&recipe.metric?));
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
            "poisson" => Some(Self::Poisson),
            "tweedie" => Some(Self::Tweedie { power: number("tweedie_variance_power", 1.5) }),
            _ => None,
        }
    }

    /// Returns `true` if the loss depends on the ratio of prediction and target.
    pub(super) fn is_relative(self) -> bool {
        matches!(self, Self::Percentage | Self::SquaredLog)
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
            Self::Poisson => Metric::PoissonDeviance,
            Self::Tweedie { .. } => Metric::TweedieDeviance,
        }
    }

    /// Returns the quantile of the targets that minimizes the loss, or `None` if no fixed quantile does.
    pub(super) fn best_quantile(self) -> Option<f64> {
        match self {
            Self::Absolute => Some(0.5),
            Self::Pinball { quantile } => Some(quantile),
            Self::Poisson | Self::Tweedie { .. } | Self::Percentage | Self::SquaredLog => None,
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
            Self::Poisson => deviance(1.0, prediction, truth),
            Self::Tweedie { power } => deviance(power, prediction, truth),
        }
    }
}

/// Returns the unit deviance of a Tweedie distribution with a variance power from 1 (Poisson) to 2 (gamma).
fn deviance(power: f64, prediction: f64, y: f64) -> f64 {
    let mean = prediction.clamp(MIN_MEAN, f64::INFINITY);
    let half = if y < 0.0 {
        f64::NAN
    } else if power == 1.0 {
        mean - y + if y > 0.0 { y * libm::log(y / mean) } else { 0.0 }
    } else if power == 2.0 {
        libm::log(mean / y) + y / mean - 1.0
    } else {
        libm::pow(y, 2.0 - power) / ((1.0 - power) * (2.0 - power))
            + libm::pow(mean, 1.0 - power) * (mean / (2.0 - power) - y / (1.0 - power))
    };
    2.0 * half
}
