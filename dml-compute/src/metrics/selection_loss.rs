//! The loss by which predictions are compared row by row, in model selection and permutation importance.

use std::collections::BTreeMap;

use dml_core::{Metric, Params, Recipe, Task};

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
        let metric = Metric::from_name(metric);
        let own = ObjectiveLoss::from_params(params).filter(|loss| Some(loss.metric()) == metric);
        Self::with_objective(task, own.or(metric.and_then(ObjectiveLoss::from_metric)))
    }

    /// Returns the loss that a model with these hyperparameters was trained for.
    pub(crate) fn from_params(task: Task, params: &Params) -> Self {
        Self::with_objective(task, ObjectiveLoss::from_params(params))
    }

    fn with_objective(task: Task, objective: Option<ObjectiveLoss>) -> Self {
        match task {
            Task::Classification => Self::Log,
            Task::Regression => objective.map_or(Self::Squared, Self::Objective),
        }
    }

    /// Returns `true` if `metric` is the mean recall of the classes, and no decision rule accounts for their sizes.
    pub(crate) fn is_balanced(metric: Metric, recipe: &Recipe) -> bool {
        let is_mean_recall =
            metric == Metric::BalancedAccuracy || (metric == Metric::Recall && recipe.positive.is_none());
        is_mean_recall && recipe.threshold.is_none() && recipe.decision_metric().is_none()
    }

    /// Gives all classes the same total weight if the metric [is balanced](Self::is_balanced). Otherwise the log loss
    /// would favor the models that neglect rare classes. `rows` has the class and the weight of each row.
    pub(crate) fn balance<'a>(metric: &str, params: &Params, rows: impl Iterator<Item = (f64, &'a mut f64)>) {
        if !Metric::from_name(metric)
            .is_some_and(|metric| Self::is_balanced(metric, &Recipe::from_params(params)))
        {
            return;
        }
        let mut classes: BTreeMap<u64, Vec<&mut f64>> = BTreeMap::new();
        for (class, weight) in rows.filter(|(_, weight)| **weight > 0.0) {
            classes.entry(class.to_bits()).or_default().push(weight);
        }
        let share = classes.values().flatten().map(|weight| **weight).sum::<f64>() / classes.len() as f64;
        for weights in classes.into_values() {
            let total: f64 = weights.iter().map(|weight| **weight).sum();
            weights.into_iter().for_each(|weight| *weight *= share / total);
        }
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

    /// Returns the metric that [`Self::to_metric`] computes.
    pub(crate) fn metric(self) -> Metric {
        match self {
            Self::Log => Metric::LogLoss,
            Self::Squared => Metric::Rmse,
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

#[cfg(test)]
mod tests {
    use dml_core::Effort;

    use super::*;

    #[test]
    fn classes_count_equally_for_a_mean_recall() {
        let weights = |metric: &str, recipe: Recipe| {
            let mut weights = [1.0_f64, 3.0, 1.0, 1.0];
            let rows = [0.0, 0.0, 1.0, 2.0].into_iter().zip(&mut weights);
            SelectionLoss::balance(metric, &recipe.apply(&Params::default()), rows);
            weights
        };
        assert_eq!(weights("recall", Recipe::new(Effort::Best)), [0.5, 1.5, 2.0, 2.0]);
        assert_eq!(weights("accuracy", Recipe::new(Effort::Best)), [1.0, 3.0, 1.0, 1.0]);
        let tuned = Recipe { metric: Some("recall".into()), ..Recipe::default() };
        assert_eq!(weights("recall", tuned), [1.0, 3.0, 1.0, 1.0]);
    }
}
