//! The Tweedie deviances, and the names of their metrics.

use dml_core::{Metric, Params, Recipe};

/// Lower clipping bound for predictions in a deviance, which is infinite at 0.
const MIN_MEAN: f64 = 1e-15;

/// The variance power of a Tweedie deviance, unless the metric or a model states another.
pub const DEFAULT_TWEEDIE_POWER: f64 = 1.5;

/// Returns the variance power of a metric such as `gamma_deviance` or `tweedie_deviance=1.3`, or `None` if it is no
/// deviance. A power that is not a number is NaN.
pub fn deviance_power(metric: &str) -> Option<f64> {
    if let Some((name, power)) = metric.split_once('=') {
        return (name == Metric::TweedieDeviance.name()).then(|| power.parse().unwrap_or(f64::NAN));
    }
    [1.0, DEFAULT_TWEEDIE_POWER, 2.0].into_iter().find(|power| deviance_metric(*power).name() == metric)
}

/// Returns the deviance with this variance power.
pub fn deviance_metric(power: f64) -> Metric {
    if power == 1.0 {
        Metric::PoissonDeviance
    } else if power == 2.0 {
        Metric::GammaDeviance
    } else {
        Metric::TweedieDeviance
    }
}

/// Returns the variance power of the deviance that a model's recipe trains for, if it does.
pub fn requested_power(params: &Params) -> Option<f64> {
    deviance_power(&Recipe::from_params(params).metric?)
}

/// Returns the unit deviance of a Tweedie distribution with a variance power from 1 (Poisson) to 2 (gamma).
pub fn deviance(power: f64, prediction: f64, y: f64) -> f64 {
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
