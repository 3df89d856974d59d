//! Recipes: the versioned procedure by which a training derives features, selects a model and refits it.
//!
//! A training's ID is the digest of its specification, and its result must never change. A better procedure therefore
//! gets a new version, which is part of the specification. Version 1 is the absence of a [`Recipe`].
//!
//! A recipe is stored among the hyperparameters of every model, under names that start with `dml.`. From there it
//! reaches each job and each model file without a change to the record or file formats.

pub(crate) mod graph;
mod revision;
mod stage;

use alloc::string::{String, ToString};

use serde::{Deserialize, Serialize};

pub use stage::{Candidate, Stage};

use crate::{
    level::{Feature, FeatureLevel},
    param::{Params, Value},
};

/// The recipe version of new trainings.
pub const VERSION: u32 = 2;

/// The algorithm name of the weighted ensemble, which is the last model of a training with [`Effort::Best`].
pub const ENSEMBLE: &str = "ensemble";

/// The fraction of the rows that a study reserves for testing its best trials. See [`Recipe::is_nested`].
pub const RESERVED_FRACTION: f64 = 0.2;

/// The prefix of the names in [`Params`] that are not hyperparameters of the algorithm.
pub const PREFIX: &str = "dml.";

const VERSION_KEY: &str = "dml.recipe";
const EFFORT_KEY: &str = "dml.effort";
const WEIGHT_KEY: &str = "dml.weight";
const TIME_KEY: &str = "dml.time";
const POSITIVE_KEY: &str = "dml.positive";
const THRESHOLD_KEY: &str = "dml.threshold";
const NESTED_KEY: &str = "dml.nested";

/// The amount of model selection in a training.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Effort {
    /// Fits and evaluates each model once. With a holdout, the models are not refitted.
    #[default]
    Fast,
    /// Validates a small portfolio, and refits the winner on all rows.
    Default,
    /// Bags a wider portfolio, and combines it into a weighted ensemble.
    Best,
}

impl Effort {
    /// All levels, from the cheapest.
    pub const ALL: [Self; 3] = [Self::Fast, Self::Default, Self::Best];

    /// Returns the name used in flags and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Fast => "fast",
            Self::Default => "default",
            Self::Best => "best",
        }
    }

    /// Returns the level with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|effort| effort.name() == name)
    }
}

/// The decision threshold of a binary classifier: a probability, or the name of a metric to maximize.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged, expecting = "threshold must be a probability or the name of a metric")]
#[non_exhaustive]
pub enum Threshold {
    /// Predict the positive class if its probability is at least this.
    Fixed(f64),
    /// Use the threshold that maximizes this metric on the validation rows.
    Tuned(String),
}

/// The options of a training that apply to all its models.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct Recipe {
    /// The amount of model selection.
    pub effort: Effort,
    /// The column of sample weights.
    pub weight: Option<String>,
    /// The column that orders the rows in time. Models are then validated on rows later than their training rows.
    pub time: Option<String>,
    /// The positive class of a binary target.
    pub positive: Option<String>,
    /// The decision threshold, or `None` to predict the most probable class.
    pub threshold: Option<Threshold>,
    /// `true` for the trials of a study, whose splits leave out a holdout of [`RESERVED_FRACTION`]. The best trials are
    /// then evaluated on rows that did not select them.
    pub is_nested: bool,
}

impl Recipe {
    /// Creates a recipe without other options.
    pub fn new(effort: Effort) -> Self {
        Self { effort, ..Self::default() }
    }

    /// Returns the recipe that is stored in `params`, or `None` for version 1.
    pub fn from_params(params: &Params) -> Option<Self> {
        params.0.get(VERSION_KEY)?;
        let text = |key| params.0.get(key).map(ToString::to_string);
        let threshold = params.0.get(THRESHOLD_KEY).map(|value| match value {
            Value::Text(metric) => Threshold::Tuned(metric.clone()),
            Value::Bool(_) | Value::Int(_) | Value::Float(_) => Threshold::Fixed(params.float(THRESHOLD_KEY)),
        });
        Some(Self {
            effort: Effort::from_name(params.text(EFFORT_KEY)).unwrap_or_default(),
            weight: text(WEIGHT_KEY),
            time: text(TIME_KEY),
            positive: text(POSITIVE_KEY),
            threshold,
            is_nested: params.bool(NESTED_KEY),
        })
    }

    /// Returns the hyperparameters in `params` together with this recipe, which replaces any earlier one.
    pub fn apply(&self, params: &Params) -> Params {
        let threshold = self.threshold.clone().map(|threshold| match threshold {
            Threshold::Fixed(probability) => Value::Float(probability),
            Threshold::Tuned(metric) => Value::Text(metric),
        });
        let options = [
            (VERSION_KEY, Some(Value::Int(VERSION.into()))),
            (EFFORT_KEY, (self.effort != Effort::Fast).then(|| Value::Text(self.effort.name().into()))),
            (WEIGHT_KEY, self.weight.clone().map(Value::Text)),
            (TIME_KEY, self.time.clone().map(Value::Text)),
            (POSITIVE_KEY, self.positive.clone().map(Value::Text)),
            (THRESHOLD_KEY, threshold),
            (NESTED_KEY, self.is_nested.then_some(Value::Bool(true))),
        ];
        let mut params = params.hyperparameters();
        params.0.extend(options.into_iter().filter_map(|(key, value)| Some((key.into(), value?))));
        params
    }

    /// Returns `true` if the final models depend on the results of validation.
    pub fn has_final_stage(&self) -> bool {
        self.effort != Effort::Fast || matches!(self.threshold, Some(Threshold::Tuned(_)))
    }
}

impl Params {
    /// Returns the feature level that is needed to run the recipe and the stage in these hyperparameters. It exceeds
    /// [`FeatureLevel::CURRENT`] if this program does not know one of them.
    pub fn feature_level(&self) -> FeatureLevel {
        match self.0.get(VERSION_KEY) {
            None => FeatureLevel::FIRST,
            Some(Value::Int(2)) if !Stage::is_unknown(self) => Feature::Recipe2.level(),
            Some(_) => FeatureLevel::new(FeatureLevel::CURRENT.number() + 1),
        }
    }

    /// Returns the algorithm's own hyperparameters, without the [`Recipe`].
    pub fn hyperparameters(&self) -> Self {
        let own = self.0.iter().filter(|(name, _)| !name.starts_with(PREFIX));
        Self(own.map(|(name, value)| (name.clone(), value.clone())).collect())
    }
}

#[cfg(test)]
mod tests;
