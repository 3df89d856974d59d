//! The regression losses of gradient boosting: their derivatives, their values and their best constants.

use dml_core::{Digest, Metric, Params};

use super::objective::GradientBounds;
use crate::{Fit, Moments, WorkError, trees::prediction::ensemble::ValueLink};

/// The default `alpha` of the quantile loss.
pub(crate) const DEFAULT_QUANTILE: f64 = 0.9;
/// The default `tweedie_variance_power`.
pub(crate) const DEFAULT_VARIANCE_POWER: f64 = 1.5;
/// The cap on the gradient of the percentage error, which keeps a few tiny targets from choosing every split.
const MAX_PERCENTAGE_GRADIENT: f64 = 8.0;
/// The relative error below which the gradient of the percentage error falls linearly to 0. Otherwise rows that are
/// already predicted exactly look like underestimates, and hide the splits that separate them from real ones.
const PERCENTAGE_TOLERANCE: f64 = 1e-6;

/// A value of the `objective` hyperparameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum ObjectiveKind {
    SquaredError,
    AbsoluteError,
    Huber,
    Quantile,
    Poisson,
    Tweedie,
    SquaredLogError,
    AbsolutePercentageError,
    Gamma,
}

impl ObjectiveKind {
    /// The accepted names. The last two are aliases of `absolute_error`.
    pub(crate) const NAMES: [&'static str; 11] = [
        "squared_error",
        "absolute_error",
        "huber",
        "quantile",
        "poisson",
        "tweedie",
        "squared_log_error",
        "absolute_percentage_error",
        "gamma",
        "l1",
        "mae",
    ];

    pub fn from_params(params: &Params) -> Self {
        match params.text("objective") {
            "absolute_error" | "l1" | "mae" => Self::AbsoluteError,
            "huber" => Self::Huber,
            "quantile" => Self::Quantile,
            "poisson" => Self::Poisson,
            "tweedie" => Self::Tweedie,
            "gamma" => Self::Gamma,
            "squared_log_error" => Self::SquaredLogError,
            "absolute_percentage_error" => Self::AbsolutePercentageError,
            _ => Self::SquaredError,
        }
    }

    /// Returns the objective that minimizes a metric, unless that is the default or needs a hyperparameter.
    #[allow(clippy::wildcard_enum_match_arm, reason = "the other metrics have no such objective")]
    pub fn for_metric(metric: Metric) -> Option<Self> {
        match metric {
            Metric::Mae => Some(Self::AbsoluteError),
            Metric::Mape => Some(Self::AbsolutePercentageError),
            Metric::Rmsle => Some(Self::SquaredLogError),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    /// Returns true if leaf values are quantiles of the residuals, which histograms cannot provide.
    pub fn renews_leaves(self) -> bool {
        matches!(self, Self::AbsoluteError | Self::Quantile | Self::AbsolutePercentageError)
    }

    /// Returns the nearest objective to a metric's that needs only histograms, as shards and monotone constraints do.
    pub fn approximation(self) -> Self {
        match self {
            Self::AbsoluteError => Self::Huber,
            Self::AbsolutePercentageError => Self::SquaredLogError,
            Self::SquaredError
            | Self::Huber
            | Self::Quantile
            | Self::Poisson
            | Self::Tweedie
            | Self::Gamma
            | Self::SquaredLogError => self,
        }
    }

    /// Returns true if the trees are fitted to a logarithm of the target.
    pub fn is_relative(self) -> bool {
        matches!(self, Self::SquaredLogError | Self::AbsolutePercentageError)
    }

    /// Returns the condition on the target that its minimum violates, if any.
    pub fn violated_domain(self, min: f64) -> Option<&'static str> {
        match self {
            Self::AbsolutePercentageError | Self::Gamma => (min <= 0.0).then_some("always positive"),
            Self::Poisson | Self::Tweedie | Self::SquaredLogError => (min < 0.0).then_some("never negative"),
            Self::SquaredError | Self::AbsoluteError | Self::Huber | Self::Quantile => None,
        }
    }

    /// Returns true if the loss is a Tweedie deviance.
    pub fn is_deviance(self) -> bool {
        matches!(self, Self::Poisson | Self::Tweedie | Self::Gamma)
    }

    /// Returns the reason why this objective cannot fit a target with these extremes, if there is one.
    pub(crate) fn target_conflict(self, min: f64, max: f64) -> Option<String> {
        let name = self.name();
        match self.violated_domain(min) {
            Some(wanted) => Some(format!(
                "objective={name} needs a target that is {wanted}, but its minimum is {min}; remove \
                 those rows or choose another objective"
            )),
            None if self.is_deviance() && max == 0.0 => Some(format!(
                "objective={name} needs a positive target in at least one training row; add such rows or \
                 choose another objective"
            )),
            None => None,
        }
    }
}

/// A regression loss other than squared error.
///
/// Each is scaled so that a typical row has a Hessian near 1 in any unit of the target. The L2 penalty
/// therefore has the same strength as with squared error.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum RegressionLoss {
    /// The pinball loss, which is half the absolute error at level 0.5. Its gradients choose the splits, and
    /// each leaf value is then a quantile of the leaf's residuals (Friedman 2001, algorithm 3). `range` is that
    /// of the target.
    Quantile { level: f64, range: f64 },
    /// The Huber loss times `factor`. Its second derivative is 0 beyond `delta`, so the weight of iteratively
    /// reweighted least squares serves as the Hessian. That step never overshoots.
    Huber { delta: f64, factor: f64, range: f64 },
    /// The Tweedie deviance of the target divided by its mean, with a log link. Power 1 is Poisson, and 2 is gamma.
    Tweedie { power: f64, mean: f64, log_mean: f64 },
    /// The squared error of `log(1 + y)`, whose range is `range`.
    SquaredLog { range: f64 },
    /// The absolute percentage error, with a log link. Each leaf value is a [`percentage_step`]. The exact gradient
    /// vanishes where the prediction is far too low, and the residuals of `log(y)` vanish at another optimum. Either
    /// can stall alone, so each chooses the splits of half of the trees.
    Percentage { is_exact: bool },
}

impl RegressionLoss {
    /// Returns the loss of a regression fit, or `None` for squared error.
    pub(crate) fn new(fit: &Fit, target: &Moments) -> Result<Option<Self>, WorkError> {
        let kind = ObjectiveKind::from_params(fit.params);
        if let Some(why) = kind.target_conflict(target.min, target.max) {
            return Err(WorkError::Input(why));
        }
        let given = |name| Some(fit.params.float(name)).filter(|value| !value.is_nan());
        let range = (target.max - target.min).clamp(f64::MIN_POSITIVE, f64::MAX);
        let tweedie = |power| Self::Tweedie { power, mean: target.mean, log_mean: libm::log(target.mean) };
        Ok(Some(match kind {
            ObjectiveKind::SquaredError => return Ok(None),
            ObjectiveKind::AbsoluteError => Self::Quantile { level: 0.5, range },
            ObjectiveKind::Quantile => {
                Self::Quantile { level: given("alpha").unwrap_or(DEFAULT_QUANTILE), range }
            }
            ObjectiveKind::Huber => {
                let spread = target_spread(fit)?;
                let delta = given("alpha").unwrap_or(spread);
                Self::Huber { delta, factor: (spread / delta).clamp(1.0, f64::MAX), range }
            }
            ObjectiveKind::SquaredLogError => Self::SquaredLog {
                range: (libm::log1p(target.max) - libm::log1p(target.min)).max(f64::MIN_POSITIVE),
            },
            ObjectiveKind::AbsolutePercentageError => Self::Percentage { is_exact: false },
            ObjectiveKind::Poisson => tweedie(1.0),
            ObjectiveKind::Gamma => tweedie(2.0),
            ObjectiveKind::Tweedie => {
                tweedie(given("tweedie_variance_power").unwrap_or(DEFAULT_VARIANCE_POWER))
            }
        }))
    }

    pub(crate) fn link(self) -> ValueLink {
        match self {
            Self::Quantile { .. } | Self::Huber { .. } => ValueLink::Identity,
            Self::Tweedie { .. } | Self::Percentage { .. } => ValueLink::Log,
            Self::SquaredLog { .. } => ValueLink::Log1p,
        }
    }

    /// Returns the negative gradient and the Hessian for one row.
    #[inline]
    pub(crate) fn derivatives(self, y: f64, score: f64) -> (f64, f64) {
        match self {
            Self::Quantile { level, .. } if y > score => (level, 1.0),
            Self::Quantile { level, .. } if y < score => (level - 1.0, 1.0),
            Self::Quantile { .. } => (0.0, 1.0),
            Self::SquaredLog { .. } => (libm::log1p(y) - score, 1.0),
            Self::Percentage { is_exact } => {
                let residual = libm::log(y) - score;
                let sign = (residual / PERCENTAGE_TOLERANCE).clamp(-1.0, 1.0);
                let gradient = if is_exact { sign * libm::exp(-residual) } else { residual };
                (gradient.clamp(-MAX_PERCENTAGE_GRADIENT, MAX_PERCENTAGE_GRADIENT), 1.0)
            }
            Self::Huber { delta, factor, .. } => {
                let residual = y - score;
                (factor * residual.clamp(-delta, delta), factor * (delta / residual.abs()).min(1.0))
            }
            Self::Tweedie { power, mean, log_mean } => {
                let (observed, expected) = tweedie_terms(power, y / mean, score - log_mean);
                (observed - expected, (power - 1.0) * observed + (2.0 - power) * expected)
            }
        }
    }

    /// Returns the loss of one row, on a scale that does not depend on the unit of the target.
    pub(crate) fn value(self, y: f64, score: f64) -> f64 {
        let residual = y - score;
        match self {
            Self::Quantile { level, range } => f64::max(level * residual, (level - 1.0) * residual) / range,
            Self::SquaredLog { range } => {
                let error = (libm::log1p(y) - score) / range;
                error * error / 2.0
            }
            Self::Percentage { .. } => (libm::exp(score) / y - 1.0).abs(),
            Self::Huber { delta, range, .. } => {
                let clipped = residual.abs().min(delta);
                clipped / delta.min(range) * ((residual.abs() - clipped / 2.0) / range)
            }
            Self::Tweedie { power, mean, log_mean } => {
                let y = y / mean;
                let score = score - log_mean;
                let (observed, expected) = tweedie_terms(power, y, score);
                if power == 2.0 {
                    score - libm::log(y) + observed - 1.0
                } else if power > 1.0 {
                    let saturated = libm::pow(y, 2.0 - power) / (2.0 - power);
                    (saturated - observed) / (1.0 - power) + expected / (2.0 - power)
                } else if y > 0.0 {
                    y * (libm::log(y) - score) - y + expected
                } else {
                    expected
                }
            }
        }
    }

    /// Returns the derivative bounds at a constant raw score, for targets from `min` to `max`.
    pub(super) fn initial_bounds(self, min: f64, max: f64, score: f64) -> GradientBounds {
        // Both derivatives are monotone in the target, apart from the Hessian of the Huber loss.
        let [low, high] = [min, max].map(|y| GradientBounds::of(self.derivatives(y, score)));
        self.next_bounds(low.max(high), 0.0)
    }

    /// Returns the derivative bounds after the raw scores have changed by at most `max_leaf`.
    pub(crate) fn next_bounds(self, before: GradientBounds, max_leaf: f64) -> GradientBounds {
        match self {
            Self::Quantile { .. } => GradientBounds { gradient: 1.0, hessian: 1.0 },
            Self::Percentage { .. } => GradientBounds { gradient: MAX_PERCENTAGE_GRADIENT, hessian: 1.0 },
            Self::SquaredLog { .. } => GradientBounds { gradient: before.gradient + max_leaf, hessian: 1.0 },
            Self::Huber { delta, factor, .. } => GradientBounds {
                gradient: (before.gradient + factor * max_leaf).min(factor * delta),
                hessian: factor,
            },
            Self::Tweedie { .. } => {
                // Both terms of the Hessian are exponentials of the raw score with a rate of at most 1.
                let hessian = before.hessian * libm::exp(max_leaf);
                GradientBounds { gradient: before.gradient + hessian * max_leaf, hessian }
            }
        }
    }
}

/// Returns `y * mu^(1 - power)` and `mu^(2 - power)` for `mu = exp(score)`.
#[inline]
fn tweedie_terms(power: f64, y: f64, score: f64) -> (f64, f64) {
    let observed = if power > 1.0 && y > 0.0 { y * libm::exp((1.0 - power) * score) } else { y };
    (observed, libm::exp((2.0 - power) * score))
}

/// Returns the median absolute deviation of the target in the row sample. Rows at the median are left out, so
/// that the result is positive for a target that is mostly zero.
fn target_spread(fit: &Fit) -> Result<f64, WorkError> {
    let key = Digest::of_value(&"target spread");
    if let Some(spread) = fit.rows.recall(key).and_then(|cached| cached.downcast::<f64>().ok()) {
        return Ok(*spread);
    }
    let mut values = fit.rows.shared_sample()?.y.to_vec();
    let median = quantile(&mut values, 0.5).unwrap_or(0.0);
    values.retain(|&y| y != median);
    values.iter_mut().for_each(|y| *y = (*y - median).abs().min(f64::MAX));
    let spread = quantile(&mut values, 0.5).unwrap_or(1.0);
    fit.rows.keep(key, size_of::<f64>(), std::sync::Arc::new(spread));
    Ok(spread)
}

/// Returns the constant with the lowest pinball loss at `level`, or the midpoint if a whole interval has it.
/// Reorders `values`.
pub(crate) fn quantile(values: &mut [f64], level: f64) -> Option<f64> {
    let rank = level * values.len() as f64;
    let index = (rank as usize).min(values.len().checked_sub(1)?);
    let (below, &mut value, _) = values.select_nth_unstable_by(index, f64::total_cmp);
    let lower = if rank == index as f64 { below.iter().copied().max_by(f64::total_cmp) } else { None };
    Some(lower.map_or(value, |lower| lower.midpoint(value)))
}

/// Returns the `quantile` of `(value, weight)` pairs. Reorders them.
pub fn weighted_quantile(values: &mut [(f64, f64)], level: f64) -> Option<f64> {
    // A total order makes the sums independent of the order in which the pairs are given.
    values.sort_unstable_by(|a, b| a.0.total_cmp(&b.0).then(a.1.total_cmp(&b.1)));
    let rank = level * values.iter().map(|&(_, weight)| weight).sum::<f64>();
    let mut below = 0.0;
    for pair in values.windows(2) {
        below += pair[0].1;
        if below >= rank {
            return Some(if below == rank { pair[0].0.midpoint(pair[1].0) } else { pair[0].0 });
        }
    }
    values.last().map(|&(value, _)| value)
}

/// Returns the change in the raw score that minimizes the percentage error, given each row's `log(y) - score` and
/// weight. It is their median, weighted also by the ratio of prediction to target. Overwrites the pairs.
pub(super) fn percentage_step(residuals: &mut [(f64, f64)]) -> Option<f64> {
    let lowest = residuals.iter().map(|&(residual, _)| residual).fold(f64::INFINITY, f64::min);
    residuals.iter_mut().for_each(|(residual, weight)| *weight *= libm::exp(lowest - *residual));
    weighted_quantile(residuals, 0.5)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_integer_weight_repeats_a_value(
            pairs in prop::collection::vec((-20..20i32, 1..4usize), 0..30),
            eighths in 1..8u32,
        ) {
            let level = f64::from(eighths) / 8.0;
            let repeat = |&(value, weight): &(i32, usize)| std::iter::repeat_n(f64::from(value), weight);
            let mut repeated: Vec<_> = pairs.iter().flat_map(repeat).collect();
            let mut weighted: Vec<_> = pairs.iter().map(|&(value, weight)| (f64::from(value), weight as f64)).collect();
            prop_assert_eq!(weighted_quantile(&mut weighted, level), quantile(&mut repeated, level));
        }

        #[test]
        fn gradients_are_slopes_and_stay_within_their_bounds(y in 0.0..9.0f64, score in -2.0..3.0f64, step in -1.0..1.0f64) {
            prop_assume!((y - score).abs() > 1e-3);
            let tweedie = |power| RegressionLoss::Tweedie { power, mean: 2.0, log_mean: libm::log(2.0) };
            let quantile = RegressionLoss::Quantile { level: 0.8, range: 1.0 };
            let huber = RegressionLoss::Huber { delta: 0.5, factor: 2.0, range: 1.0 };
            for loss in [quantile, huber, tweedie(1.0), tweedie(1.3)] {
                let slope = (loss.value(y, score - 1e-6) - loss.value(y, score + 1e-6)) / 2e-6;
                prop_assert!((slope - loss.derivatives(y, score).0).abs() < 1e-5, "{loss:?}");
                let bounds = loss.next_bounds(loss.initial_bounds(0.0, 9.0, score), step.abs());
                let (gradient, hessian) = loss.derivatives(y, score + step);
                let margin = 1.0 + 1e-12;
                prop_assert!(gradient.abs() <= bounds.gradient * margin && hessian <= bounds.hessian * margin);
            }
        }
    }
}
