//! The unvalidated content of a model file in either format. Fields have their JSON names.

use serde::{Deserialize, Deserializer, de::IgnoredAny};

use super::{Result, ctr::Table, ensure, objective::Metadata};
use crate::{ImportError, error::check_limit, model::MAX_OUTPUTS};

/// The maximum depth of an oblivious tree, as in CatBoost.
const MAX_OBLIVIOUS_DEPTH: usize = 16;

pub(super) struct Model {
    pub(super) metadata: Metadata,
    pub(super) features: Features,
    /// The CTR tables by [`Ctr::identifier`].
    pub(super) tables: Vec<(String, Table)>,
    pub(super) trees: Vec<Tree>,
    pub(super) scale: f64,
    /// One value per output.
    pub(super) bias: Vec<f64>,
}

/// Splits are numbered through the borders of the float features, the one-hot values, and the borders of the CTRs.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Features {
    pub(super) float_features: Vec<Feature>,
    pub(super) categorical_features: Vec<Feature>,
    pub(super) ctrs: Vec<Ctr>,
    pub(super) text_features: Vec<IgnoredAny>,
    pub(super) embedding_features: Vec<IgnoredAny>,
}

#[derive(Default, Deserialize)]
pub(super) struct Feature {
    /// The position among the features of its type.
    pub(super) feature_index: usize,
    /// The position among all features.
    pub(super) flat_feature_index: usize,
    #[serde(default)]
    pub(super) feature_id: String,
    #[serde(default)]
    pub(super) feature_name: String,
    #[serde(default, deserialize_with = "nullable")]
    pub(super) borders: Vec<f32>,
    #[serde(default)]
    pub(super) has_nans: bool,
    #[serde(default)]
    pub(super) nan_value_treatment: String,
    /// The hashes of the one-hot encoded categories.
    #[serde(default, deserialize_with = "nullable")]
    pub(super) values: Vec<i32>,
}

/// A statistic of the training rows that agree with a row in all `elements`.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct Ctr {
    pub(super) identifier: String,
    pub(super) elements: Vec<Element>,
    pub(super) ctr_type: CtrType,
    pub(super) target_border_idx: usize,
    pub(super) prior_numerator: f32,
    #[serde(rename = "prior_denomerator")]
    pub(super) prior_denominator: f32,
    pub(super) shift: f32,
    pub(super) scale: f32,
    #[serde(deserialize_with = "nullable")]
    pub(super) borders: Vec<f32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
pub(super) enum CtrType {
    Borders,
    Buckets,
    #[serde(rename = "BinarizedTargetMeanValue", alias = "FloatTargetMeanValue")]
    Mean,
    #[serde(alias = "FeatureFreq")]
    Counter,
}

#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
#[serde(tag = "combination_element")]
pub(super) enum Element {
    #[serde(rename = "cat_feature_value")]
    Category { cat_feature_index: usize },
    #[serde(rename = "float_feature")]
    Above { float_feature_index: usize, border: f32 },
    #[serde(rename = "cat_feature_exact_value")]
    Equals { cat_feature_index: usize, value: i32 },
}

pub(super) enum Tree {
    Oblivious { splits: Vec<usize>, values: Vec<f64>, weights: Vec<f64> },
    NonSymmetric(Vec<Node>),
}

pub(super) enum Node {
    Split { split: usize, children: [usize; 2] },
    Leaf { values: Vec<f64>, weight: f64 },
}

/// Reads a list, which CatBoost may write as `null` if it is empty.
pub(super) fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> std::result::Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Returns the number of leaves of an oblivious tree.
pub(super) fn leaf_count(depth: usize) -> Result<usize> {
    check_limit(depth, MAX_OBLIVIOUS_DEPTH, "levels in a symmetric tree")?;
    Ok(1 << depth)
}

/// Returns one bias per output. Files may abbreviate a bias of zero.
pub(super) fn bias_per_output(bias: Vec<f64>, outputs: usize) -> Result<Vec<f64>> {
    check_limit(outputs, MAX_OUTPUTS, "outputs")?;
    ensure(outputs > 0, "it has no outputs")?;
    if bias.iter().all(|bias| *bias == 0.0) {
        return Ok(vec![0.0; outputs]);
    }
    ensure(bias.len() == outputs, "the bias does not match the number of outputs")?;
    Ok(bias)
}

/// Refuses a model that has `count` features of an unsupported `kind`.
pub(super) fn refuse_features(kind: &str, count: usize) -> Result<()> {
    if count == 0 {
        return Ok(());
    }
    Err(ImportError::unsupported(
        format!("CatBoost's {kind} features"),
        "train with numeric and categorical features only",
    ))
}
