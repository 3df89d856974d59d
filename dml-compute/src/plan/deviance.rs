//! Trains regression models for a Poisson, gamma or Tweedie deviance.

use dml_core::{ErrorCode, Metric, Params, Recipe, Summary, Task, Value};

use super::{
    PlanError,
    planner::{BOOSTING, Planner},
};
use crate::{
    Engine, Shape,
    learners::trees::ObjectiveKind,
    metrics::{DEFAULT_TWEEDIE_POWER, deviance_metric, deviance_power},
};

const GLM: &str = "glm";
const OBJECTIVE: &str = "objective";
const BOOSTING_POWER: &str = "tweedie_variance_power";
const GLM_POWER: &str = "power";

/// The powers that boosting accepts for `objective=tweedie`.
const TWEEDIE_POWERS: std::ops::RangeInclusive<f64> = 1.01..=1.99;

/// The inverse prior variance of a standardized coefficient of the portfolio's GLM.
const PRIOR_PRECISION: f64 = 4.0;
/// The highest L2 penalty of that GLM, relative to the curvature of the loss. A few huge targets would otherwise make it
/// a constant.
const MAX_SHRINKAGE: f64 = 0.05;

/// The deviance that a training or study minimizes.
#[derive(Clone, Copy)]
pub(super) struct Deviance {
    /// The variance power: 1 is Poisson, and 2 is gamma.
    power: f64,
}

impl Deviance {
    /// Checks the metric `name` if it is a deviance, and stores it in `recipe`. `named` has the hyperparameters of the models
    /// that the request names.
    pub(super) fn resolve(
        planner: &Planner<'_>,
        recipe: &mut Recipe,
        name: &str,
        named: &[Params],
    ) -> Result<Option<Self>, PlanError> {
        let Some(given) = deviance_power(name).filter(|_| planner.task == Task::Regression) else {
            return Ok(None);
        };
        if name.contains('=') && !TWEEDIE_POWERS.contains(&given) {
            let detail = format!(
                "the power in '{name}' must be a number from 1.01 to 1.99: for 1 use poisson_deviance, and for 2 \
                 gamma_deviance"
            );
            return Err(PlanError::new(ErrorCode::MetricUnknown, detail));
        }
        // A repeated request has the power only in the recipe that its models carry.
        let carried = recipe.metric.as_deref().and_then(deviance_power);
        let inherited =
            carried.filter(|power| TWEEDIE_POWERS.contains(power)).or_else(|| shared_power(named));
        let power = inherited.filter(|_| name == Metric::TweedieDeviance.name()).unwrap_or(given);
        let deviance = Self { power };
        // If an objective implies the metric, the check of its model names the cause.
        if planner.options.metric.is_some() {
            deviance.check_target(planner)?;
        }
        let metric = deviance_metric(power);
        let has_own_power = metric == Metric::TweedieDeviance && power != DEFAULT_TWEEDIE_POWER;
        recipe.metric = Some(if has_own_power { format!("{metric}={power}") } else { metric.to_string() });
        Ok(Some(deviance))
    }

    /// Returns the boosting objective that minimizes the deviance.
    pub(super) fn objective(self) -> ObjectiveKind {
        if self.power == 1.0 {
            ObjectiveKind::Poisson
        } else if self.power == 2.0 {
            ObjectiveKind::Gamma
        } else {
            ObjectiveKind::Tweedie
        }
    }

    /// Returns the hyperparameter that gives a model this variance power, with its value. `objective` is the model's.
    pub(super) fn power_param(self, kind: &str, objective: ObjectiveKind) -> Option<(&'static str, Value)> {
        let is_tweedie = objective == ObjectiveKind::Tweedie && self.objective() == objective;
        match kind {
            GLM => Some((GLM_POWER, Value::Float(self.power))),
            BOOSTING if is_tweedie => Some((BOOSTING_POWER, Value::Float(self.power))),
            _ => None,
        }
    }

    /// Replaces the linear models of a portfolio with GLMs, and removes what contradicts the objective from its boosters.
    pub(super) fn adapt_portfolio(
        self,
        engine: &Engine,
        planner: &Planner<'_>,
        shape: &Shape,
        models: &mut [(String, Params)],
    ) {
        let Some(&Summary::Numeric { mean, std, .. }) = target_summary(planner) else { return };
        let noise = (std / mean) * (std / mean) / shape.rows as f64;
        for (kind, params) in models {
            let shrinkage = match kind.as_str() {
                BOOSTING => {
                    params.0.retain(|name, _| name != OBJECTIVE && name != "linear_trend");
                    continue;
                }
                "linear" | "ridge" => (PRIOR_PRECISION * noise).min(MAX_SHRINKAGE),
                // These serve wide tables, where all coefficients together get a prior variance of 1.
                "lasso" | "elastic_net" => shape.columns as f64 * noise,
                _ => continue,
            };
            if engine.registry().get(GLM).is_ok() {
                // The curvature makes the penalty independent of the target's unit.
                let alpha = (shrinkage * libm::pow(mean, 2.0 - self.power)).min(1e12);
                let rounded = format!("{alpha:.1e}").parse().unwrap_or(alpha);
                *kind = GLM.into();
                *params = Params([("alpha".into(), Value::Float(rounded))].into());
            }
        }
    }

    fn check_target(self, planner: &Planner<'_>) -> Result<(), PlanError> {
        let Some(&Summary::Numeric { min, .. }) = target_summary(planner) else { return Ok(()) };
        let Some(wanted) = self.objective().violated_domain(min) else { return Ok(()) };
        let target = planner.target;
        let metric = deviance_metric(self.power);
        let other = if min < 0.0 { Metric::Rmse } else { Metric::TweedieDeviance };
        let detail = format!(
            "the metric '{metric}' needs a target that is {wanted}, but the minimum of '{target}' is {min}: remove \
             those rows, or use {other}"
        );
        Err(PlanError::new(ErrorCode::MetricUnknown, detail).in_column(target))
    }
}

fn target_summary<'a>(planner: &Planner<'a>) -> Option<&'a Summary> {
    planner.dataset.column(planner.target).map(|column| &column.summary)
}

/// Returns the Tweedie power of the models that state one, unless they differ.
fn shared_power(named: &[Params]) -> Option<f64> {
    let stated = named.iter().flat_map(|params| [params.float(BOOSTING_POWER), params.float(GLM_POWER)]);
    let mut powers = stated.filter(|power| TWEEDIE_POWERS.contains(power));
    let first = powers.next()?;
    powers.all(|power| power == first).then_some(first)
}
