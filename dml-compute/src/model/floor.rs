//! The lowest prediction of a regression model whose training targets are never negative.

use std::ops::Deref;

use dml_core::Params;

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

/// Returns the lowest prediction of a model that is fitted to `targets`, or `None` if it has no bound.
pub(crate) fn floor_for(kind: &str, params: &Params, targets: &TargetStats) -> Option<f64> {
    let TargetStats::Numbers(targets) = targets else { return None };
    if !params.rules().keeps_amounts_nonnegative || targets.count == 0 || targets.min < 0.0 {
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

/// Raises the predicted values that are below `floor`. NaN stays.
pub(super) fn raise_to_floor(scores: &mut Scores, floor: Option<f64>) {
    if let (Some(floor), Scores::Values(values)) = (floor, scores) {
        values.mapv_inplace(|value| if value <= floor { floor } else { value });
    }
}

impl Model {
    /// Raises the predictions of a single model to its floor.
    pub(super) fn apply_floor(&self, scores: &mut Scores) {
        raise_to_floor(scores, self.pipeline.sections.min_prediction);
    }

    /// Makes the explanation of a single model's row add up to its floor, if the sum is lower. The negative contributions
    /// shrink in proportion, and the base value rises only if that is not enough.
    pub(super) fn explain_floor(&self, scale: Scale, base: &mut f64, contributions: &mut [f64]) {
        let Some(mut floor) = self.pipeline.sections.min_prediction else { return };
        if scale == Scale::LogValue {
            floor = libm::log(floor);
        } else if scale == Scale::Log1pValue {
            floor = libm::log1p(floor);
        }
        let shortfall = floor - (*base + contributions.iter().sum::<f64>());
        if shortfall > 0.0 {
            let lowering: f64 = contributions.iter().map(|value| (-value).max(0.0)).sum();
            let kept = (1.0 - shortfall / lowering).max(0.0);
            contributions.iter_mut().filter(|value| **value < 0.0).for_each(|value| *value *= kept);
            *base += (shortfall - lowering).max(0.0);
        }
    }
}

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    /// Returns the value below which the model never predicts, if it has one. From recipe 4, a regression model has one if
    /// none of its training targets is negative. It is 0, unless the model was trained for a deviance without a log link.
    pub fn min_prediction(&self) -> Option<f64> {
        match &self.loaded {
            Loaded::Single(_) | Loaded::External(_) => self.model.pipeline.sections.min_prediction,
            Loaded::Ensemble(ensemble) => ensemble
                .members
                .iter()
                .try_fold(f64::INFINITY, |lowest, (member, _)| Some(lowest.min(member.min_prediction()?))),
        }
    }
}
