//! The request for a training.

use dml_core::{
    Effort, ForecastOptions, Gap, Method, Metric, Monotone, Params, Task, Validation, Value,
    capabilities::ModelKind,
    recipe::{Aggregate, Frequency, Gaps},
};
use serde::{Deserialize, Deserializer, Serialize};

use super::{FitOptions, TimeLimit, stated_recipe::CurrentRecipe};

/// A request to create a training.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "NewTraining", deny_unknown_fields))]
#[non_exhaustive]
pub struct TrainingRequest {
    /// The dataset ID or name, or a versioned file as `file:NAME[@VERSION]`.
    pub dataset: String,
    /// The target column.
    pub target: String,
    /// The models to train. Defaults to a portfolio that depends on the effort, the task and the size of the table.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub models: Vec<NewModel>,
    /// The ensemble settings, to combine the models into an ensemble.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub ensemble: Option<NewEnsemble>,
    /// The name. Derived from the dataset and the target by default.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub name: Option<String>,
    /// With this, a cluster trains with growing budgets, up to `budget` if there is one, and gives the name to the best
    /// training that succeeds in time. It is not part of a training's ID.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub time_limit: Option<TimeLimit>,
    /// The options of a forecast, which trains a [forecaster](crate::forecast) instead of other models.
    #[serde(flatten)]
    pub forecast: Option<ForecastOptions>,
    /// The options that apply to all models.
    #[serde(flatten)]
    pub options: FitOptions,
}

impl TrainingRequest {
    /// Creates a request to train the default portfolio, with all columns except `target` as features. `dataset`
    /// is an ID or a name.
    pub fn new(dataset: impl Into<String>, target: impl Into<String>) -> Self {
        Self {
            dataset: dataset.into(),
            target: target.into(),
            models: Vec::new(),
            ensemble: None,
            name: None,
            time_limit: None,
            forecast: None,
            options: FitOptions::default(),
        }
    }

    /// Like [`Self::new`], for a table that is passed along with the request, as to [`Trainer`](crate::Trainer).
    pub fn for_target(target: impl Into<String>) -> Self {
        Self::new("", target)
    }

    /// Returns the kind of model that the request trains. Under some efforts, an ensemble may win instead of a single model.
    #[doc(hidden)]
    pub fn model_kind(&self) -> ModelKind {
        if self.forecast.is_some() || self.models.iter().any(|model| model.params.is_forecast()) {
            ModelKind::Forecaster
        } else if self.ensemble.is_some() {
            ModelKind::Ensemble
        } else {
            ModelKind::Single
        }
    }

    /// Sets the target column.
    #[must_use]
    pub fn target(mut self, column: impl Into<String>) -> Self {
        self.target = column.into();
        self
    }

    /// Adds a model to train: the name of an algorithm, or a [`NewModel`] with hyperparameters.
    #[must_use]
    pub fn model(mut self, model: impl Into<NewModel>) -> Self {
        self.models.push(model.into());
        self
    }

    /// Adds several [models](Self::model).
    #[must_use]
    pub fn models(mut self, models: impl IntoIterator<Item = impl Into<NewModel>>) -> Self {
        self.models.extend(models.into_iter().map(Into::<NewModel>::into));
        self
    }

    /// Sets the [feature columns](FitOptions::features).
    #[must_use]
    pub fn features(mut self, columns: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.options.features = Some(columns.into_iter().map(Into::into).collect());
        self
    }

    /// Sets the [task](FitOptions::task), instead of inferring it from the target.
    #[must_use]
    pub fn task(mut self, task: Task) -> Self {
        self.options.task = Some(task);
        self
    }

    /// Sets the [amount of model selection](FitOptions::effort).
    #[must_use]
    pub fn effort(mut self, effort: Effort) -> Self {
        self.options.effort = Some(effort);
        self
    }

    /// Sets the [metric](FitOptions::metric) that ranks the models.
    #[must_use]
    pub fn metric(mut self, metric: Metric) -> Self {
        self.options.metric = Some(metric.name().into());
        self
    }

    /// Cross-validates with this many folds, instead of a holdout.
    #[must_use]
    pub fn folds(mut self, folds: u32) -> Self {
        self.options.validation = Some(NewValidation::Folds(folds));
        self
    }

    /// Holds out this fraction of the rows for validation, instead of cross-validating.
    #[must_use]
    pub fn holdout(mut self, fraction: f64) -> Self {
        self.options.validation = Some(NewValidation::Holdout(fraction));
        self
    }

    /// Sets the random seed. Defaults to 0.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.options.seed = Some(seed);
        self
    }

    /// Sets the column of [sample weights](FitOptions::weight).
    #[must_use]
    pub fn weight(mut self, column: impl Into<String>) -> Self {
        self.options.weight = Some(column.into());
        self
    }

    /// Adds a [monotone constraint](FitOptions::monotone) on a numeric feature.
    #[must_use]
    pub fn monotone(mut self, column: impl Into<String>, direction: Monotone) -> Self {
        self.options.monotone.insert(column.into(), direction);
        self
    }

    /// Sets the column that [orders the rows in time](FitOptions::time).
    #[must_use]
    pub fn time(mut self, column: impl Into<String>) -> Self {
        self.options.time = Some(column.into());
        self
    }

    /// Sets the [time until a row's label is known](FitOptions::gap), which needs a time column.
    #[must_use]
    pub fn gap(mut self, gap: Gap) -> Self {
        self.options.gap = Some(gap);
        self
    }

    /// Sets the [time zone](FitOptions::timezone) of calendar parts, such as `Europe/Oslo`.
    #[must_use]
    pub fn timezone(mut self, zone: impl Into<String>) -> Self {
        self.options.timezone = Some(zone.into());
        self
    }

    /// Declares a feature as [free text](FitOptions::text).
    #[must_use]
    pub fn text(mut self, column: impl Into<String>) -> Self {
        self.options.text.insert(column.into());
        self
    }

    /// Trains a [forecaster](crate::forecast), which also needs [`Self::time`].
    #[must_use]
    pub fn forecast(mut self, options: ForecastOptions) -> Self {
        self.forecast = Some(options);
        self
    }

    /// Sets the column whose values are the [validation folds](FitOptions::fold_column).
    #[must_use]
    pub fn fold_column(mut self, column: impl Into<String>) -> Self {
        self.options.fold_column = Some(column.into());
        self
    }

    /// Sets the dataset to [validate on](FitOptions::validate_on). Without a cluster, use
    /// [`Trainer::train_and_validate`](crate::Trainer::train_and_validate).
    #[must_use]
    pub fn validate_on(mut self, dataset: impl Into<String>) -> Self {
        self.options.validate_on = Some(dataset.into());
        self
    }

    /// Sets the column whose [groups](FitOptions::group) stay on one side of the train/test split.
    #[must_use]
    pub fn group(mut self, column: impl Into<String>) -> Self {
        self.options.group = Some(column.into());
        self
    }
}

crate::with_recipe_fields! {
    /// The JSON object of a request. Error messages list the fields in this order.
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields, expecting = "an object")]
    struct TrainingFields { effort: Option<Effort>, budget: Option<f64>, } .. {
        requires: Option<NewRequirements>,
        task: Option<Task>,
        dataset: String,
        target: String,
        #[serde(default)]
        models: Vec<NewModel>,
        features: Option<Vec<String>>,
        group: Option<String>,
        validation: Option<NewValidation>,
        seed: Option<u64>,
        priority: Option<i32>,
        name: Option<String>,
        ensemble: Option<NewEnsemble>,
        metric: Option<String>,
        time_limit: Option<TimeLimit>,
        horizon: Option<u32>,
        series: Option<Vec<String>>,
        known: Option<Vec<String>>,
        frequency: Option<Frequency>,
        season: Option<u32>,
        gaps: Option<Gaps>,
        aggregate: Option<Aggregate>,
        until: Option<String>,
        time_of_day: Option<String>,
        #[serde(rename = "recipe")]
        _recipe: Option<CurrentRecipe>,
    }
}

/// Returns the options of a forecast from the fields of the same names, if one of them is set. The time zone alone
/// makes no forecast, but moves there from `$fit_options`.
#[doc(hidden)]
#[macro_export]
macro_rules! forecast_options {
    ($fields:expr, $fit_options:expr) => {{
        let mut options = dml_core::ForecastOptions {
            horizon: 0,
            series: $fields.series.clone().unwrap_or_default(),
            known: $fields.known.clone().unwrap_or_default(),
            frequency: $fields.frequency,
            season: $fields.season,
            gaps: $fields.gaps,
            timezone: None,
            aggregate: $fields.aggregate,
            until: $fields.until.clone(),
            time_of_day: $fields.time_of_day.clone(),
        };
        let is_set = $fields.horizon.is_some() || options != dml_core::ForecastOptions::default();
        options.horizon = $fields.horizon.unwrap_or(0);
        options.timezone = $fit_options.timezone.take_if(|_| is_set);
        is_set.then_some(options)
    }};
}

impl<'de> Deserialize<'de> for TrainingRequest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = TrainingFields::deserialize(deserializer)?;
        let mut options = fields.fit_options();
        let forecast = forecast_options!(fields, options);
        let TrainingFields { effort, budget, features, requires, .. } = fields;
        let TrainingFields { dataset, target, models, ensemble, name, time_limit, .. } = fields;
        let options =
            FitOptions { effort, budget, features, requires: requires.unwrap_or_default(), ..options };
        Ok(Self { dataset, target, models, ensemble, name, time_limit, forecast, options })
    }
}

/// An algorithm to train, with its hyperparameters.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewModel {
    /// The algorithm, as listed by `GET /v1/kinds`.
    pub kind: String,
    /// The hyperparameters that override the defaults.
    #[serde(default)]
    pub params: Params,
}

impl NewModel {
    /// Names an algorithm, such as `random_forest`, with its default hyperparameters.
    pub fn new(algorithm: impl Into<String>) -> Self {
        Self { kind: algorithm.into(), params: Params::default() }
    }

    /// Sets a hyperparameter. Training rejects an unknown name or an invalid value, and says what is allowed.
    #[must_use]
    pub fn param(mut self, name: impl Into<String>, value: impl Into<Value>) -> Self {
        self.params.0.insert(name.into(), value.into());
        self
    }
}

impl From<&str> for NewModel {
    fn from(algorithm: &str) -> Self {
        Self::new(algorithm)
    }
}

/// A validation method: either a holdout or cross-validation.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum NewValidation {
    /// The fraction of rows held out for evaluation.
    Holdout(f64),
    /// The number of cross-validation folds. With 0, a training fits its only model on all rows and evaluates nothing.
    Folds(u32),
}

impl<'de> Deserialize<'de> for NewValidation {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct ValidationFields {
            holdout: Option<f64>,
            folds: Option<u32>,
        }
        match ValidationFields::deserialize(deserializer)? {
            ValidationFields { holdout: Some(fraction), folds: None } => Ok(Self::Holdout(fraction)),
            ValidationFields { holdout: None, folds: Some(folds) } => Ok(Self::Folds(folds)),
            ValidationFields { .. } => Err(serde::de::Error::custom(
                "validation must be either {\"holdout\": FRACTION} or {\"folds\": N}",
            )),
        }
    }
}

impl From<Validation> for NewValidation {
    fn from(validation: Validation) -> Self {
        match validation {
            Validation::Holdout(fraction) => Self::Holdout(fraction),
            Validation::Folds(folds) => Self::Folds(folds),
        }
    }
}

/// The settings for combining a training's models into an ensemble.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewEnsemble {
    /// The method that combines the members' predictions.
    pub method: Method,
    /// The minimum number of available members needed to predict. Defaults to 1.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub min_members: Option<u32>,
}

/// The resources that each work unit needs. They affect where and when it runs, never its result.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewRequirements {
    /// The labels that the worker must have.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub labels: Vec<String>,
    /// The number of slots that a work unit occupies. Defaults to 1.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub slots: Option<u32>,
    /// The peak memory of a work unit, in bytes. Defaults to an estimate for each job.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub memory: Option<u64>,
}

impl NewRequirements {
    /// Returns `true` if nothing is required.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
