//! The request for a study.

use dml_core::{Effort, Gap, Strategy, Task};
use serde::{Deserialize, Deserializer, Serialize};

use super::{FitOptions, NewRequirements, NewSpace, NewValidation, stated_recipe::CurrentRecipe};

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
    /// For `tpe`, the number of trials that can run at once. Defaults to 12. With fewer, each trial benefits
    /// from more earlier results.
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
        Self {
            dataset: dataset.into(),
            target: target.into(),
            models: Vec::new(),
            strategy: None,
            trials: None,
            batch: None,
            reduction: None,
            keep: None,
            name: None,
            options: FitOptions::default(),
        }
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

crate::with_recipe_fields! {
    /// The JSON object of a request. Error messages list the fields in this order.
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields, expecting = "an object")]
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
        #[serde(rename = "recipe")]
        _recipe: Option<CurrentRecipe>,
    }
}

impl<'de> Deserialize<'de> for StudyRequest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = StudyFields::deserialize(deserializer)?;
        let options = fields.fit_options();
        let StudyFields { effort, features, requires, .. } = fields;
        let StudyFields { dataset, target, models, strategy, trials, batch, reduction, keep, name, .. } =
            fields;
        let options = FitOptions { effort, features, requires: requires.unwrap_or_default(), ..options };
        Ok(Self { dataset, target, models, strategy, trials, batch, reduction, keep, name, options })
    }
}
