//! Request and response types for repeating a model's training on new rows.

use dml_core::{
    Effort, Note, Task,
    recipe::{Frequency, Gaps},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{NewEnsemble, NewModel, NewRequirements, NewValidation, TimeLimit, TrainingRequest};

dml_compute::with_recipe_fields! {
    /// The fields of a training that replace those of a model's request. The others keep that request's values.
    #[doc(hidden)]
    #[derive(Deserialize, JsonSchema)]
    #[serde(deny_unknown_fields)]
    pub struct TrainingOverrides {
        /// The new rows: a dataset ID or name, or `file:NAME[@VERSION]`. Without it, the request has no dataset.
        dataset: Option<String>,
        /// The target column.
        target: Option<String>,
        /// The models to train.
        #[serde(default)]
        models: Vec<NewModel>,
        /// The ensemble settings.
        ensemble: Option<NewEnsemble>,
        /// The amount of model selection.
        effort: Option<Effort>,
        /// The factor on the work of the portfolio.
        budget: Option<f64>,
        /// The time after which the best training so far is delivered.
        time_limit: Option<TimeLimit>,
        /// Regression or classification.
        task: Option<Task>,
        /// The feature columns.
        features: Option<Vec<String>>,
        /// The group column.
        group: Option<String>,
        /// The validation method.
        validation: Option<NewValidation>,
        /// The metric that ranks the models.
        metric: Option<String>,
    } .. {
        /// The random seed.
        seed: Option<u64>,
        /// The new training's name.
        name: Option<String>,
        /// The scheduling priority.
        priority: Option<i32>,
        /// The resources that each work unit needs.
        requires: Option<NewRequirements>,
        /// The number of time steps to forecast.
        horizon: Option<u32>,
        /// The columns that identify a series of a forecast.
        series: Option<Vec<String>>,
        /// The covariates of a forecast whose future values are known.
        known: Option<Vec<String>>,
        /// The time step of a forecast.
        frequency: Option<Frequency>,
        /// The number of time steps in a seasonal cycle.
        season: Option<u32>,
        /// The meaning of a time step without a row.
        gaps: Option<Gaps>,
        /// Combines the rows of each series and period of a forecast.
        aggregate: Option<dml_core::recipe::Aggregate>,
        /// The last time that counts as history.
        until: Option<String>,
        /// The column with the time of day, if `time` has only the date.
        time_of_day: Option<String>,
        #[serde(rename = "recipe")]
        #[schemars(skip)]
        _recipe: Option<dml_compute::plan::internal::CurrentRecipe>,
    }
}

impl From<TrainingOverrides> for TrainingRequest {
    fn from(fields: TrainingOverrides) -> Self {
        let mut options = fields.fit_options();
        let forecast = dml_compute::forecast_options!(fields, options);
        let mut request = Self::new(fields.dataset.unwrap_or_default(), fields.target.unwrap_or_default());
        request.models = fields.models;
        request.ensemble = fields.ensemble;
        request.name = fields.name;
        request.time_limit = fields.time_limit;
        request.forecast = forecast;
        request.options = options;
        request.options.effort = fields.effort;
        request.options.budget = fields.budget;
        request.options.features = fields.features;
        request.options.requires = fields.requires.unwrap_or_default();
        request
    }
}

/// A request that trains like an existing model.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RepeatedRequest {
    /// The model or training that is repeated, as an ID or as `NAME@NUMBER`.
    pub model: String,
    /// A body for `POST /v1/trainings`.
    pub request: TrainingRequest,
    /// The feature set that derived the request's dataset, as `NAME@NUMBER`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feature_set: Option<String>,
    /// Notes on what could not be repeated, with warnings first. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
}
