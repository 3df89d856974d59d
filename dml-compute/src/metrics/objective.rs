//! The losses of regression objectives, defined as in scikit-learn.

use dml_core::{Metric, Params, Recipe};

/// Lower clipping bound for predictions in a deviance, which is infinite at 0.
const MIN_MEAN: f64 = 1e-15;

/// The variance power of a Tweedie deviance, unless the metric or a model states another.
pub(crate) const DEFAULT_TWEEDIE_POWER: f64 = 1.5;

/// Returns the variance power of a metric such as `gamma_deviance` or `tweedie_deviance=1.3`, or `None` if it is no
/// deviance. A power that is not a number is NaN.
pub(crate) fn deviance_power(metric: &str) -> Option<f64> {
    if let Some((name, power)) = metric.split_once('=') {
        return (name == Metric::TweedieDeviance.name()).then(|| power.parse().unwrap_or(f64::NAN));
    }
    [1.0, DEFAULT_TWEEDIE_POWER, 2.0].into_iter().find(|power| deviance_metric(*power).name() == metric)
}

/// Returns the deviance with this variance power.
pub(crate) fn deviance_metric(power: f64) -> Metric {
    if power == 1.0 {
        Metric::PoissonDeviance
    } else if power == 2.0 {
        Metric::GammaDeviance
    } else {
        Metric::TweedieDeviance
    }
}

/// Returns the variance power of the deviance that a model's recipe trains for, if it does.
pub(crate) fn requested_power(params: &Params) -> Option<f64> {
    deviance_power(&Recipe::from_params(params)?.metric?)
}

/// The loss that a regression model minimizes, unless that is the squared or the Huber loss.
#[derive(Debug, Clone, Copy, PartialEq)]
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
