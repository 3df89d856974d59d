//! The request options that choose the recipe of a training or study.

use dml_core::{Effort, Threshold};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Literal;

/// The options of a training or study that apply to all its models.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema, Literal)]
#[non_exhaustive]
pub struct RecipeOptions {
    /// The amount of model selection in a training. Defaults to `default`, or to `fast` if the request has `models`
    /// or `ensemble`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub effort: Option<Effort>,
    /// The column of sample weights, which must be non-negative numbers. It is not a feature.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub weight: Option<String>,
    /// The date or numeric column that orders the rows. Models are validated on rows later than their training rows.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub time: Option<String>,
    /// The decision threshold of a binary classifier: a probability, or a metric to tune it for, such as `f1`. By
    /// default, the most probable class is predicted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub threshold: Option<Threshold>,
    /// The positive class of a binary target. Defaults to `1`, `true` or `yes`, or else to the rarer class.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub positive: Option<String>,
    /// The version of the training procedure. Defaults to 2. Version 1 is that of release 0.1.0, and has none of the
    /// options `effort`, `weight`, `time`, `threshold` and `positive`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    #[schemars(range(min = 1, max = 2))]
    pub recipe: Option<u32>,
}

impl RecipeOptions {
    /// The names of the fields in JSON.
    #[doc(hidden)]
    pub const FIELDS: [&str; 6] = ["effort", "weight", "time", "threshold", "positive", "recipe"];

    /// Creates options that set only the effort.
    pub fn with_effort(effort: Effort) -> Self {
        Self { effort: Some(effort), ..Self::default() }
    }

    /// Creates options that set only the version of the recipe.
    pub fn version(recipe: u32) -> Self {
        Self { recipe: Some(recipe), ..Self::default() }
    }
}

/// A request to create a training or a study, with the options of its recipe.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[schemars(rename = "{T}", deny_unknown_fields)]
#[non_exhaustive]
pub struct WithRecipe<T> {
    /// The request.
    #[serde(flatten)]
    pub request: T,
    /// The options.
    #[serde(flatten)]
    pub options: RecipeOptions,
}

impl<T> WithRecipe<T> {
    /// Adds options to a request.
    pub fn new(request: T, options: RecipeOptions) -> Self {
        Self { request, options }
    }
}

/// Returns the recipe version of a response that states none, as those of release 0.1.0.
pub(super) fn first_version() -> u32 {
    1
}
