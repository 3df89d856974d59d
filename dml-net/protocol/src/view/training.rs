//! Request and response types for trainings.

use std::collections::{BTreeMap, BTreeSet};

use dml_compute::metrics::Report;
use dml_core::{
    Digest, Effort, Gap, Monotone, Params, Task, Threshold, capabilities::ModelKind, training::State,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{NewEnsemble, NewModel, NewValidation, Note, TrainingRequest};

/// A training.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TrainingView {
    /// The ID, which is the digest of the request.
    pub id: Digest,
    /// The most recently assigned name.
    pub name: Option<String>,
    /// Queued, running, succeeded, failed or cancelled.
    pub state: State,
    /// The completed fraction, from 0 to 1.
    pub progress: f64,
    /// Regression or classification.
    pub task: Task,
    /// The dataset ID.
    pub dataset: Digest,
    /// The target column.
    pub target: String,
    /// The feature columns.
    pub features: Vec<String>,
    /// The group column. Rows with the same value in it (such as a patient ID) stay on one side of the train/test
    /// split.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub group: Option<String>,
    /// The validation method.
    pub validation: NewValidation,
    /// The random seed.
    pub seed: u64,
    /// The scheduling priority. Higher values run first.
    pub priority: i32,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The ID of the best finished model.
    pub best: Option<Digest>,
    /// The models, best first. Those without metrics come last.
    pub models: Vec<TrainedView>,
    /// The ensemble settings, if the models form an ensemble.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub ensemble: Option<NewEnsemble>,
    /// The metric that ranks the models. If absent, it is accuracy or RMSE.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub metric: Option<String>,
    /// The version of the training procedure.
    pub recipe: u32,
    /// The amount of model selection.
    #[serde(default)]
    pub effort: Effort,
    /// The column of sample weights.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub weight: Option<String>,
    /// The column that orders the rows in time.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub time: Option<String>,
    /// The time before each validation period whose rows are not trained on.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub gap: Option<Gap>,
    /// The time zone of calendar parts, if the request states one.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub timezone: Option<String>,
    /// The features that are declared as free text.
    #[serde(skip_serializing_if = "BTreeSet::is_empty", default)]
    pub text: BTreeSet<String>,
    /// The column whose values are the validation folds. With a validation table, it is `__validation__`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub fold_column: Option<String>,
    /// The positive class of a binary target.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub positive: Option<String>,
    /// The decision threshold as it was requested. Each model reports the probability that it uses.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub threshold: Option<Threshold>,
    /// The monotone constraints that every model obeys, by feature.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub monotone: BTreeMap<String, Monotone>,
    /// The metrics of a model that ignores the features, on the same held-out rows.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub baseline: Option<Report>,
    /// The outcome of model selection. Present once all models are validated, if several were compared or the
    /// winner is refitted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub selection: Option<SelectionView>,
    /// The winner's score and bias in each validation period, earliest first. Present if a training by time has several
    /// periods and its dataset exists.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub periods: Vec<PeriodView>,
    /// The calendar, the columns and the backtest of a forecast, once it is trained. Its `baseline` repeats the last season.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub forecast: Option<super::ForecastSummary>,
    /// Notes on the columns and the results, with warnings first. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub notes: Vec<Note>,
}

impl TrainingView {
    /// Returns the kind of the first model, which is known before any has been trained.
    #[doc(hidden)]
    pub fn model_kind(&self) -> ModelKind {
        self.models
            .first()
            .map_or(ModelKind::Single, |model| ModelKind::of_trained(&model.kind, &model.params))
    }

    /// Returns a request that recreates this training on `dataset`.
    pub fn to_request(&self, dataset: impl Into<String>) -> TrainingRequest {
        let mut models = Vec::from_iter(&self.models);
        models.sort_by_key(|model| model.place);
        let named = |model: &TrainedView| NewModel { kind: model.kind.clone(), params: model.params.clone() };
        let mut request = TrainingRequest::new(dataset, &self.target).models(models.into_iter().map(named));
        request.name.clone_from(&self.name);
        request.ensemble = self.ensemble;
        let options = &mut request.options;
        options.task = Some(self.task);
        options.features = Some(self.features.clone());
        options.group.clone_from(&self.group);
        options.validation = Some(self.validation);
        options.seed = Some(self.seed);
        options.priority = Some(self.priority);
        options.metric.clone_from(&self.metric);
        request
    }

    /// Returns the metric that ranks the models.
    pub fn ranked_by(&self) -> &str {
        self.metric.as_deref().unwrap_or(dml_compute::metrics::primary(self.task))
    }
}

/// A model of a training.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TrainedView {
    /// The model ID, which is known before training starts.
    pub id: Digest,
    /// The model's name within the training: the algorithm, numbered if it occurs more than once.
    pub name: String,
    /// The zero-based index of the model in the request.
    #[serde(default)]
    pub place: usize,
    /// The algorithm.
    pub kind: String,
    /// All hyperparameters, including defaults, and the recipe under names that start with `dml.`.
    pub params: Params,
    /// Queued, running, succeeded, failed or cancelled.
    pub state: State,
    /// The completed fraction, from 0 to 1.
    pub progress: f64,
    /// The current round of the fit.
    pub round: u32,
    /// The maximum number of rounds.
    pub rounds: u32,
    /// The number of completed work units in the current round.
    pub units_done: u32,
    /// The number of work units per round.
    pub units: u32,
    /// The metrics on held-out rows. Those of a selected model come from rows that did not select it.
    #[schemars(with = "Option<Report>")]
    pub metrics: Option<Json>,
    /// The digest of the serialized model.
    pub digest: Option<Digest>,
    /// The error message, if it failed.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub error: Option<String>,
}

/// Parses a model's metrics. Returns `None` if it has not been evaluated.
pub fn report(metrics: Option<&Json>) -> Option<Report> {
    serde_json::from_value(metrics?.clone()).ok()
}

/// The outcome of model selection.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct SelectionView {
    /// The name of the winner, which is the first of the training's models.
    pub model: String,
    /// The winner's metrics on the rows that selected it. They rank the models, but tend to be optimistic.
    pub validation: Report,
    /// The weight of each model in the ensemble, by name. Absent unless the winner is an ensemble.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub weights: BTreeMap<String, f64>,
    /// True if the winner is refitted on all rows after validation.
    pub refitted: bool,
}

/// The winner's result in one validation period.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PeriodView {
    /// The time at which the period starts.
    pub from: String,
    /// The start of the next period, or the latest time.
    pub to: String,
    /// The number of validation rows.
    pub rows: u64,
    /// The value of the metric that ranks the models. Absent if it is undefined for these rows.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub score: Option<f64>,
    /// The mean prediction minus the mean target. For two classes, the mean probability of the positive class minus its
    /// share of the rows. Absent for more classes.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub bias: Option<f64>,
}
