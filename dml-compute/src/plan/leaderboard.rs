//! Ranks the models of a training, and gives the winner a score from rows that did not select it.

use std::{collections::BTreeMap, sync::Arc};

use dml_core::{
    Effort, Params, Recipe, Task, TrainingSpec,
    sort::SharedSort,
    training::{ModelStatus, State},
};
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use super::PlanError;
use crate::{
    engine::{Assessment, Selection, cross_fitted},
    metrics::{self, Curves, PermutationImportance, Report},
};

/// The models of a training with their reports, each identified by its index in the training.
#[doc(hidden)]
pub struct Leaderboard {
    pub statuses: Vec<ModelStatus>,
    pub reports: Vec<Option<Arc<StoredReport>>>,
    /// The models, best first.
    pub order: Vec<usize>,
    /// The selected model, once no other can take its place. Recipe 1 has none.
    pub winner: Option<usize>,
    /// The winner's cross-fitted metrics, if it was chosen among several.
    cross_fitted: Option<Report>,
    metric: String,
}

/// Returns the metric that ranks the models of a training.
pub fn ranking_metric(spec: &TrainingSpec) -> &str {
    spec.metric.as_deref().unwrap_or(metrics::primary(spec.problem.task))
}

/// Returns the metric that ranks the models if the request states none.
pub fn default_metric(task: Task, recipe: &Recipe, models: &[&Params], is_named: bool) -> &'static str {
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
    /// Ranks the models of `spec`.
    pub fn new(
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
        order.shared_sort_by(|a, b| metrics::rank(metric, |name| value(*a, name), |name| value(*b, name)));
        order.shared_sort_by_key(|index| Some(*index) != ensemble);
        let rank = |index: usize| reports[index].as_ref()?.rank;
        order.shared_sort_by_key(|index| rank(*index).unwrap_or(usize::MAX));

        let is_decided = statuses.iter().all(|status| status.report.is_some() || status.state.is_final());
        let winner =
            order.iter().copied().find(is_contender).filter(|_| is_decided && spec.provenance().has_recipe);
        let contenders: Vec<&Assessment> = (0..spec.candidate_count())
            .filter(|index| is_contender(index) && rank(*index).is_none())
            .filter_map(|index| reports[index].as_ref()?.assessment.as_ref())
            .collect();
        let was_compared = winner.is_some() && ensemble.is_none() && contenders.len() > 1;
        let cross_fitted = was_compared.then(|| cross_fitted(metric, &contenders)).flatten();
        Self { statuses, reports, order, winner, cross_fitted, metric: metric.into() }
    }

    /// Returns the best model that has succeeded.
    pub fn best(&self) -> Option<usize> {
        self.order.iter().copied().find(|index| self.statuses[*index].state == State::Succeeded)
    }

    /// Returns a model's validation results.
    pub fn assessment(&self, index: usize) -> Option<&Assessment> {
        self.reports[index].as_ref()?.assessment.as_ref()
    }

    /// Returns the metrics to report for a model.
    pub fn report(&self, index: usize) -> Option<&Report> {
        self.cross_fitted(index).or_else(|| Some(self.assessment(index)?.report()))
    }

    /// Returns the same as [`Self::report`], in JSON.
    pub fn metrics(&self, index: usize) -> Option<Json> {
        match self.cross_fitted(index) {
            Some(report) => serde_json::to_value(report).ok(),
            None => Some(self.reports[index].as_ref()?.metrics.clone()),
        }
    }

    fn cross_fitted(&self, index: usize) -> Option<&Report> {
        self.cross_fitted.as_ref().filter(|_| self.winner == Some(index))
    }

    /// Returns the metrics of the best constant prediction. Models with different objectives have different ones.
    pub fn baseline(&self) -> Option<&Report> {
        let baselines = self.order.iter().filter_map(|index| self.assessment(*index)?.baseline.as_ref());
        baselines.min_by(|a, b| metrics::rank(&self.metric, |name| a.get(name), |name| b.get(name)))
    }
}

/// An evaluation report, split into its metrics and the remaining details.
#[doc(hidden)]
pub struct StoredReport {
    pub metrics: Json,
    pub importance: Option<BTreeMap<String, f64>>,
    pub permutation: Option<PermutationImportance>,
    pub curves: Option<Curves>,
    /// The metrics with their details, without the three fields above. Recipe 1 has only metrics.
    pub assessment: Option<Assessment>,
    /// The model's position in the ranking, if it comes from a snapshot of format 1, which has only the final metrics.
    rank: Option<usize>,
}

impl StoredReport {
    /// Parses the result of an evaluation or a selection.
    pub fn parse(bytes: &[u8]) -> Result<Self, PlanError> {
        let mut fields: JsonObject = serde_json::from_slice(bytes).map_err(PlanError::internal)?;
        let importance = take_field(&mut fields, "importance");
        let permutation = take_field(&mut fields, "permutation");
        let curves = take_field(&mut fields, "curves");
        let rank = take_field(&mut fields, "rank");
        fields.retain(|key, _| !Selection::is_own_key(key));
        let assessment = serde_json::from_value(fields.clone().into()).ok();
        fields.retain(|key, _| !Assessment::EXTRA_KEYS.contains(&key.as_str()));
        fields.remove("baseline_margins");
        fields.remove("biases");
        fields.remove("thresholds");
        fields.remove("decision_weights");
        fields.remove("forecast");
        Ok(Self { metrics: fields.into(), importance, permutation, curves, assessment, rank })
    }

    /// Returns the value of a metric.
    pub fn value(&self, metric: &str) -> Option<f64> {
        self.metrics.get(metric)?.as_f64()
    }
}

type JsonObject = serde_json::Map<String, Json>;

/// Removes a field from a report and deserializes it. Returns `None` if it is absent or malformed.
fn take_field<T: DeserializeOwned>(report: &mut JsonObject, field: &str) -> Option<T> {
    serde_json::from_value(report.remove(field)?).ok()
}
