//! The parts of XGBoost's model document that prediction needs.

use std::str::FromStr;

use serde::{Deserialize, Deserializer, de::Error};
use serde_json::value::RawValue;

/// A number that may be written as a string or a boolean.
#[derive(Clone, Copy, Default)]
pub(super) struct Number<T>(pub(super) T);

impl<'de, T: FromStr> Deserialize<'de> for Number<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = match <&RawValue>::deserialize(deserializer)?.get() {
            "false" => "0",
            "true" => "1",
            text => text.trim_matches('"'),
        };
        text.parse().map(Self).map_err(|_| D::Error::custom("invalid number"))
    }
}

#[derive(Deserialize)]
pub(super) struct Document {
    pub(super) learner: Learner,
    pub(super) version: [u32; 3],
}

#[derive(Deserialize)]
pub(super) struct Learner {
    pub(super) attributes: Attributes,
    #[serde(default)]
    pub(super) feature_names: Vec<String>,
    #[serde(default)]
    pub(super) feature_types: Vec<String>,
    pub(super) gradient_booster: Booster,
    pub(super) learner_model_param: LearnerParams,
    pub(super) objective: Objective,
}

#[derive(Deserialize)]
pub(super) struct Attributes {
    pub(super) best_iteration: Option<Number<usize>>,
    pub(super) best_ntree_limit: Option<Number<usize>>,
    /// The JSON text of an [`Estimator`].
    pub(super) scikit_learn: Option<String>,
}

/// Attributes of a scikit-learn estimator, which only XGBoost 1 saves.
#[derive(Deserialize)]
pub(super) struct Estimator {
    pub(super) missing: Option<Number<f64>>,
    #[serde(rename = "classes_")]
    pub(super) classes: Option<Vec<serde_json::Value>>,
}

#[derive(Deserialize)]
pub(super) struct LearnerParams {
    /// A number or, since XGBoost 3.1, a list with one per output.
    pub(super) base_score: String,
    pub(super) num_class: Number<usize>,
    pub(super) num_feature: Number<usize>,
    #[serde(default)]
    pub(super) num_target: Number<usize>,
}

#[derive(Deserialize)]
pub(super) struct Objective {
    pub(super) name: String,
    #[serde(default)]
    quantile_loss_param: serde_json::Value,
    #[serde(default)]
    tweedie_regression_param: serde_json::Value,
}

impl Objective {
    pub(super) fn level(&self) -> Option<f64> {
        let levels = [
            &self.quantile_loss_param["quantile_alpha"],
            &self.tweedie_regression_param["tweedie_variance_power"],
        ];
        levels.into_iter().find_map(|level| crate::model::parse_level(&level.to_string()))
    }
}

#[derive(Deserialize)]
pub(super) struct Booster {
    pub(super) name: String,
    pub(super) model: Option<Ensemble>,
    /// The booster that DART wraps.
    pub(super) gbtree: Option<Box<Booster>>,
    pub(super) weight_drop: Option<Vec<Number<f32>>>,
}

/// The trees. A linear booster has none of these fields.
#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct Ensemble {
    pub(super) gbtree_model_param: Option<EnsembleParams>,
    pub(super) trees: Vec<TreeArrays>,
    /// The output of each tree.
    pub(super) tree_info: Vec<u32>,
    pub(super) weight_drop: Option<Vec<Number<f32>>>,
    pub(super) cats: Encodings,
}

#[derive(Deserialize)]
pub(super) struct EnsembleParams {
    pub(super) num_trees: Number<usize>,
    pub(super) num_parallel_tree: Option<Number<usize>>,
}

#[derive(Deserialize, Default)]
pub(super) struct Encodings {
    pub(super) enc: Vec<Encoding>,
}

/// A feature's categories: integers or, with offsets, the bytes of strings.
#[derive(Deserialize)]
pub(super) struct Encoding {
    #[serde(rename = "type")]
    pub(super) integer_type: Option<u8>,
    pub(super) offsets: Option<Vec<u32>>,
    /// XGBoost 3.5 has another name for the bytes.
    #[serde(alias = "utf8_bytes")]
    pub(super) values: Vec<i64>,
}

#[derive(Deserialize)]
pub(super) struct TreeArrays {
    pub(super) tree_param: TreeParams,
    pub(super) left_children: Vec<i32>,
    pub(super) right_children: Vec<i32>,
    pub(super) split_indices: Vec<u32>,
    /// The threshold of each split, and the value of each leaf.
    pub(super) split_conditions: Vec<Number<f32>>,
    pub(super) default_left: Vec<Number<u8>>,
    #[serde(default)]
    pub(super) loss_changes: Vec<Number<f32>>,
    #[serde(default)]
    pub(super) sum_hessian: Vec<Number<f32>>,
    pub(super) split_type: Option<Vec<u8>>,
    #[serde(default)]
    pub(super) categories: Vec<u32>,
    #[serde(default)]
    pub(super) categories_nodes: Vec<u32>,
    #[serde(default)]
    pub(super) categories_segments: Vec<u32>,
    #[serde(default)]
    pub(super) categories_sizes: Vec<u32>,
}

#[derive(Deserialize)]
pub(super) struct TreeParams {
    pub(super) size_leaf_vector: Number<usize>,
}
