//! The lowest and the highest prediction of a regression model whose training targets are never negative.

use std::ops::Deref;

use dml_core::{Effort, Params, Recipe};

use super::{Loaded, Model, Predictor};
use crate::{
    explain::Scale,
    learner::Scores,
    learners::{text::TEXT_MODEL, trees::ObjectiveKind},
    metrics::requested_power,
    preprocess::prepare::TargetStats,
};

/// The lowest prediction for a deviance if some targets are 0, as a share of their mean.
const MIN_SHARE_OF_MEAN: f64 = 0.01;

/// The ceiling as a multiple of the largest training target.
const MAX_MULTIPLE: f64 = 2.0;

/// Returns the lowest prediction of a model that is fitted to `targets`, or `None` if it has no bound.
pub(crate) fn floor_for(kind: &str, params: &Params, targets: &TargetStats) -> Option<f64> {
    let TargetStats::Numbers(targets) = targets else { return None };
    if targets.count == 0 || targets.min < 0.0 {
        return None;
    }
    let has_log_link =
        ["glm", TEXT_MODEL].contains(&kind) || ObjectiveKind::from_params(params).is_deviance();
    if has_log_link || requested_power(params).is_none() {
        return Some(0.0);
    }
    // A deviance is infinite at a prediction of 0.
    Some(if targets.min > 0.0 { targets.min } else { MIN_SHARE_OF_MEAN * targets.mean })
}

/// Returns the highest prediction of a linear model with a log link that is one of several candidates. One outlying input
/// would otherwise give an astronomical prediction, whatever the model's weight in an ensemble.
pub(crate) fn ceiling_for(kind: &str, params: &Params, targets: &TargetStats) -> Option<f64> {
    let TargetStats::Numbers(targets) = targets else { return None };
    let applies = ["glm", TEXT_MODEL].contains(&kind)
        && requested_power(params).is_some()
        && Recipe::from_params(params).effort != Effort::Fast;
    Some(MAX_MULTIPLE * targets.max).filter(|ceiling| applies && ceiling.is_finite() && *ceiling > 0.0)
}

/// Raises the predicted values that are below `floor`. NaN stays.
pub(super) fn raise_to_floor(scores: &mut Scores, floor: Option<f64>) {
    if let (Some(floor), Scores::Values(values)) = (floor, scores) {
        values.mapv_inplace(|value| if value <= floor { floor } else { value });
    }
}

impl Model {
    /// Keeps the predictions of a single model between its floor and its ceiling.
    pub(super) fn apply_bounds(&self, scores: &mut Scores) {
        raise_to_floor(scores, self.pipeline.sections.min_prediction);
        if let (Some(ceiling), Scores::Values(values)) = (self.pipeline.sections.max_prediction, scores) {
            values.mapv_inplace(|value| if value > ceiling { ceiling } else { value });
        }
    }

    /// Makes the explanation of a single model's row add up to its floor or its ceiling, if the sum is beyond it. The
    /// contributions in that direction shrink in proportion, and the base value moves only if that is not enough.
    pub(super) fn explain_bounds(&self, scale: Scale, base: &mut f64, contributions: &mut [f64]) {
        let sections = &self.pipeline.sections;
        for (bound, sign) in [(sections.min_prediction, 1.0), (sections.max_prediction, -1.0)] {
            let Some(mut bound) = bound else { continue };
            if scale == Scale::LogValue {
                bound = libm::log(bound);
            } else if scale == Scale::Log1pValue {
                bound = libm::log1p(bound);
            }
            let excess = sign * (bound - (*base + contributions.iter().sum::<f64>()));
            if excess > 0.0 {
                let outward: f64 = contributions.iter().map(|value| (-sign * value).max(0.0)).sum();
                let kept = (1.0 - excess / outward).max(0.0);
                contributions
                    .iter_mut()
                    .filter(|value| sign * **value < 0.0)
                    .for_each(|value| *value *= kept);
                *base += sign * (excess - outward).max(0.0);
            }
        }
    }
}

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    /// Returns the value below which the model never predicts, if it has one. A regression model gets one if
    /// none of its training targets is negative. It is 0, unless the model was trained for a deviance without a log link.
    pub fn min_prediction(&self) -> Option<f64> {
        match &self.loaded {
            Loaded::Single(_) | Loaded::External(_) | Loaded::Forecaster(_) => {
                self.model.pipeline.sections.min_prediction
            }
            Loaded::Ensemble(ensemble) => ensemble
                .members
                .iter()
                .try_fold(f64::INFINITY, |lowest, (member, _)| Some(lowest.min(member.min_prediction()?))),
        }
    }
}
