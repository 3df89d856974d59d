//! Ranks the models of a training, and gives the winner a score from rows that did not select it.

use std::sync::Arc;

use dml_compute::{
    engine::{Assessment, cross_fitted},
    metrics::{self, Report},
};
use dml_core::{
    Effort, Params, Recipe, Task, TrainingSpec,
    training::{ModelStatus, State},
};
use serde_json::Value as Json;

use super::stored_report::StoredReport;

/// The models of a training with their reports, each identified by its index in the training.
pub(crate) struct Leaderboard {
    pub(crate) statuses: Vec<ModelStatus>,
    pub(crate) reports: Vec<Option<Arc<StoredReport>>>,
    /// The models, best first.
    pub(crate) order: Vec<usize>,
    /// The selected model, once no other can take its place. Recipe 1 has none.
    pub(crate) winner: Option<usize>,
    /// The winner's cross-fitted metrics, if it was chosen among several.
    cross_fitted: Option<Report>,
    metric: String,
}

/// Returns the metric that ranks the models of a training.
pub(crate) fn ranking_metric(spec: &TrainingSpec) -> &str {
    spec.metric.as_deref().unwrap_or(metrics::primary(spec.problem.task))
}

/// Returns the metric that ranks models with a recipe if the request states none.
pub(crate) fn default_metric(
    task: Task,
    recipe: &Recipe,
    models: &[&Params],
    is_named: bool,
) -> &'static str {
    // With a threshold, accuracy would mostly measure where the threshold lies. Log loss rates the probabilities that
    // it applies to, and is less noisy than the metric that it may be tuned for.
    let keeps_accuracy = is_named && recipe.effort == Effort::Fast && recipe.threshold.is_none();
    match task {
        Task::Classification if keeps_accuracy => metrics::primary(task),
        Task::Classification | Task::Regression => {
            metrics::ranking_metrics(task, 2, models.iter().copied())[0]
        }
    }
}

impl Leaderboard {
    pub(crate) fn new(
        spec: &TrainingSpec,
        statuses: Vec<ModelStatus>,
        reports: Vec<Option<Arc<StoredReport>>>,
    ) -> Self {
        let metric = ranking_metric(spec);
        let is_contender =
            |index: &usize| reports[*index].is_some() && statuses[*index].state != State::Failed;
        let ensemble = spec.ensemble_index().filter(is_contender);
        let value = |index: usize, name: &str| reports[index].as_ref()?.value(name);
        // The sort is stable, so ties keep the order of the request. The ensemble's score is cross-fitted, and thus not
        // comparable with the best of many validation scores.
        let mut order: Vec<usize> = (0..statuses.len()).collect();
        order.sort_by(|a, b| metrics::rank(metric, |name| value(*a, name), |name| value(*b, name)));
        order.sort_by_key(|index| Some(*index) != ensemble);

        let is_decided = statuses.iter().all(|status| status.report.is_some() || status.state.is_final());
        let winner =
            order.iter().copied().find(is_contender).filter(|_| is_decided && spec.recipe().is_some());
        let contenders: Vec<&Assessment> = (0..spec.candidate_count())
            .filter(is_contender)
            .filter_map(|index| reports[index].as_ref()?.assessment.as_ref())
            .collect();
        let was_compared = winner.is_some() && ensemble.is_none() && contenders.len() > 1;
        let cross_fitted = was_compared.then(|| cross_fitted(metric, &contenders)).flatten();
        Self { statuses, reports, order, winner, cross_fitted, metric: metric.into() }
    }

    /// Returns the best model that has succeeded.
    pub(crate) fn best(&self) -> Option<usize> {
        self.order.iter().copied().find(|index| self.statuses[*index].state == State::Succeeded)
    }

    /// Returns a model's validation results.
    pub(crate) fn assessment(&self, index: usize) -> Option<&Assessment> {
        self.reports[index].as_ref()?.assessment.as_ref()
    }

    /// Returns the metrics to report for a model.
    pub(crate) fn report(&self, index: usize) -> Option<&Report> {
        self.cross_fitted(index).or_else(|| Some(self.assessment(index)?.report()))
    }

    /// Returns the same as [`Self::report`], in JSON.
    pub(crate) fn metrics(&self, index: usize) -> Option<Json> {
        match self.cross_fitted(index) {
            Some(report) => serde_json::to_value(report).ok(),
            None => Some(self.reports[index].as_ref()?.metrics.clone()),
        }
    }

    fn cross_fitted(&self, index: usize) -> Option<&Report> {
        self.cross_fitted.as_ref().filter(|_| self.winner == Some(index))
    }

    /// Returns the metrics of the best constant prediction. Models with different objectives have different ones.
    pub(crate) fn baseline(&self) -> Option<&Report> {
        let baselines = self.order.iter().filter_map(|index| self.assessment(*index)?.baseline.as_ref());
        baselines.min_by(|a, b| metrics::rank(&self.metric, |name| a.get(name), |name| b.get(name)))
    }
}
