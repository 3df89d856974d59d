//! The request for a study.

use dml_core::{Effort, Gap, Strategy, Task};
use serde::{Deserialize, Deserializer, Serialize};

use super::{FitOptions, NewRequirements, NewSpace, NewValidation, request_body::object_or_array};

/// A request to create a study, which is a hyperparameter search.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "NewStudy", deny_unknown_fields))]
#[non_exhaustive]
pub struct StudyRequest {
    /// The dataset ID or name, or a versioned file as `file:NAME[@VERSION]`.
    pub dataset: String,
    /// The target column.
    pub target: String,
    /// The algorithms and their search spaces. Defaults to gradient boosting.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub models: Vec<NewSpace>,
    /// The search strategy. Defaults to `tpe`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub strategy: Option<Strategy>,
    /// The number of trials. Defaults to 50, or to all combinations for `grid`. Capped at the size of the search
    /// space.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub trials: Option<u32>,
    /// For `tpe`, the number of trials that can run at once. Defaults to 12, or to 4 before recipe 5. With
    /// fewer, each trial benefits from more earlier results.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub batch: Option<u32>,
    /// For `halving`, the reduction factor: one in this many trials is promoted. Defaults to 4.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub reduction: Option<u32>,
    /// The number of top trials to train and keep as models. Defaults to 1.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub keep: Option<u32>,
    /// The name of the study and of the training of its best trials. Derived from the dataset and the target by
    /// default.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub name: Option<String>,
    /// The options that apply to all models.
    #[serde(flatten)]
    pub options: FitOptions,
}

impl StudyRequest {
    /// Creates a request to tune gradient boosting, with all columns except `target` as features. `dataset` is an
    /// ID or a name.
    pub fn new(dataset: impl Into<String>, target: impl Into<String>) -> Self {
        NewStudy::new(dataset, target).into()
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
}

impl From<NewStudy> for StudyRequest {
    fn from(new: NewStudy) -> Self {
        let NewStudy { dataset, target, models, strategy, trials, batch, reduction, keep, name, .. } = new;
        let NewStudy { task, features, group, validation, metric, seed, priority, .. } = new;
        let options =
            FitOptions { task, features, group, validation, metric, seed, priority, ..FitOptions::default() };
        Self { dataset, target, models, strategy, trials, batch, reduction, keep, name, options }
    }
}

crate::with_recipe_fields! {
    /// The JSON object of a request. Error messages list the fields in this order.
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct StudyFields { effort: Option<Effort>, } .. {
        requires: Option<NewRequirements>,
        task: Option<Task>,
        dataset: String,
        target: String,
        #[serde(default)]
        models: Vec<NewSpace>,
        features: Option<Vec<String>>,
        group: Option<String>,
        strategy: Option<Strategy>,
        trials: Option<u32>,
        metric: Option<String>,
        validation: Option<NewValidation>,
        batch: Option<u32>,
        reduction: Option<u32>,
        keep: Option<u32>,
        seed: Option<u64>,
        priority: Option<i32>,
        name: Option<String>,
    }
}

impl<'de> Deserialize<'de> for StudyRequest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        object_or_array::<NewStudy, _, _, _>(deserializer, "NewStudy", |fields: StudyFields| {
            let options = fields.fit_options();
            let StudyFields { effort, features, requires, .. } = fields;
            let StudyFields {
                dataset, target, models, strategy, trials, batch, reduction, keep, name, ..
            } = fields;
            let options = FitOptions { effort, features, requires: requires.unwrap_or_default(), ..options };
            Self { dataset, target, models, strategy, trials, batch, reduction, keep, name, options }
        })
    }
}

/// The basic fields of a [`StudyRequest`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewStudy {
    /// Regression or classification. Inferred from the target's type by default.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub task: Option<Task>,
    /// The dataset ID or name, or a versioned file as `file:NAME[@VERSION]`.
    pub dataset: String,
    /// The target column.
    pub target: String,
    /// The algorithms and their search spaces. Defaults to gradient boosting.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub models: Vec<NewSpace>,
    /// The feature columns. Defaults to all columns except the target, `group` and `weight`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub features: Option<Vec<String>>,
    /// The group column. Rows with the same value in it (such as a patient ID) stay on one side of the train/test
    /// split.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub group: Option<String>,
    /// The search strategy. Defaults to `tpe`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub strategy: Option<Strategy>,
    /// The number of trials. Defaults to 50, or to all combinations for `grid`. Capped at the size of the search
    /// space.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub trials: Option<u32>,
    /// The metric that ranks the trials. Defaults to log loss or RMSE.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub metric: Option<String>,
    /// The validation method. Defaults to cross-validation for a small table, and otherwise to a 20% holdout.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub validation: Option<NewValidation>,
    /// For `tpe`, the number of trials that can run at once. Defaults to 12, or to 4 before recipe 5. With
    /// fewer, each trial benefits from more earlier results.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub batch: Option<u32>,
    /// For `halving`, the reduction factor: one in this many trials is promoted. Defaults to 4.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub reduction: Option<u32>,
    /// The number of top trials to train and keep as models. Defaults to 1.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub keep: Option<u32>,
    /// The random seed. Defaults to 0.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub seed: Option<u64>,
    /// The scheduling priority. Higher values run first. Defaults to 0.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub priority: Option<i32>,
    /// The name of the study and of the training of its best trials. Derived from the dataset and the target by
    /// default.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub name: Option<String>,
}

impl NewStudy {
    /// Creates a request to tune gradient boosting, with all columns except `target` as features. `dataset` is an
    /// ID or a name.
    pub fn new(dataset: impl Into<String>, target: impl Into<String>) -> Self {
        Self {
            task: None,
            dataset: dataset.into(),
            target: target.into(),
            models: Vec::new(),
            features: None,
            group: None,
            strategy: None,
            trials: None,
            metric: None,
            validation: None,
            batch: None,
            reduction: None,
            keep: None,
            seed: None,
            priority: None,
            name: None,
        }
    }
}
