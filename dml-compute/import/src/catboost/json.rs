//! Reads CatBoost's JSON files. `serde_json` limits their nesting to 128 levels.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;

use super::{
    Result, ctr, ensure,
    objective::Metadata,
    stored::{self, Features, Model, Node, Tree, nullable},
    trees::MAX_TREES,
};
use crate::{ImportError, error::check_limit};

#[derive(Deserialize)]
struct File<'a> {
    #[serde(default, deserialize_with = "nullable")]
    model_info: Metadata,
    features_info: Features,
    #[serde(borrow)]
    ctr_data: Option<BTreeMap<String, CtrTable<'a>>>,
    oblivious_trees: Option<Vec<ObliviousTree>>,
    trees: Option<Vec<Subtree<'a>>>,
    scale_and_bias: Option<(f64, &'a RawValue)>,
}

#[derive(Deserialize)]
struct CtrTable<'a> {
    /// Each entry's hash, as a string, followed by its statistics.
    #[serde(borrow)]
    hash_map: Vec<&'a RawValue>,
    hash_stride: usize,
    counter_denominator: i32,
}

#[derive(Deserialize)]
struct ObliviousTree {
    #[serde(deserialize_with = "nullable")]
    splits: Vec<Split>,
    leaf_values: Vec<f64>,
    #[serde(default)]
    leaf_weights: Vec<f64>,
}

#[derive(Deserialize)]
struct Split {
    split_index: usize,
}

#[derive(Deserialize)]
struct Subtree<'a> {
    split: Option<Split>,
    left: Option<Box<Self>>,
    right: Option<Box<Self>>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    #[serde(default)]
    weight: f64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct CtrSettings<'a> {
    #[serde(borrow)]
    simple_ctrs: Vec<CtrSetting<'a>>,
    combinations_ctrs: Vec<CtrSetting<'a>>,
    per_feature_ctrs: BTreeMap<String, Vec<CtrSetting<'a>>>,
}

#[derive(Deserialize)]
struct CtrSetting<'a> {
    ctr_type: &'a str,
    #[serde(borrow)]
    target_binarization: Option<&'a RawValue>,
}

/// Recognizes the first key, because its value alone may be longer than the prefix.
pub(super) fn detect(prefix: &[u8]) -> bool {
    let start: Vec<u8> = prefix.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).take(32).collect();
    let keys = ["ctr_data", "features_info", "model_info", "oblivious_trees", "scale_and_bias"];
    keys.iter().any(|key| start.starts_with(format!("{{\"{key}\":").as_bytes()))
}

pub(super) fn read(bytes: &[u8]) -> Result<Model> {
    let file: File<'_> = serde_json::from_slice(bytes).map_err(ImportError::corrupt)?;
    stored::refuse_features("text", file.features_info.text_features.len())?;
    stored::refuse_features("embedding", file.features_info.embedding_features.len())?;
    if !file.features_info.ctrs.is_empty() && may_have_lost_tables(&file.model_info)? {
        let what = "CatBoost's JSON with the CTRs of several models or target binarizations, which can lose a CTR table";
        return Err(ImportError::unsupported(what, "save the model as .cbm"));
    }
    let mut trees = Vec::new();
    let mut outputs = 0;
    for tree in file.oblivious_trees.unwrap_or_default() {
        outputs = tree.leaf_values.len() / stored::leaf_count(tree.splits.len())?;
        let splits = tree.splits.iter().map(|split| split.split_index).collect();
        trees.push(Tree::Oblivious { splits, values: tree.leaf_values, weights: tree.leaf_weights });
    }
    for root in file.trees.unwrap_or_default() {
        let mut nodes = Vec::new();
        root.flatten(&mut nodes)?;
        if let Some(Node::Leaf { values, .. }) = nodes.last() {
            outputs = values.len();
        }
        trees.push(Tree::NonSymmetric(nodes));
    }
    ensure(!trees.is_empty(), "it has no trees")?;
    check_limit(trees.len(), MAX_TREES, "trees")?;
    let (scale, bias) = file.scale_and_bias.unwrap_or((1.0, RawValue::NULL));
    let tables =
        file.ctr_data.into_iter().flatten().map(|(identifier, table)| Ok((identifier, table.read()?)));
    Ok(Model {
        metadata: file.model_info,
        features: file.features_info,
        tables: tables.collect::<Result<_>>()?,
        trees,
        scale,
        bias: stored::bias_per_output(numbers(bias)?, outputs)?,
    })
}

/// Returns whether different CTR tables may have had the same key, which consists of only the type and the features.
fn may_have_lost_tables(metadata: &Metadata) -> Result<bool> {
    let settings = metadata.params.as_ref().and_then(|params| params.cat_feature_params.as_ref());
    // A sum of models has no settings, and those of a continued training do not cover its initial model.
    let Some(settings) = settings.filter(|_| metadata.initial_model.is_none()) else { return Ok(true) };
    let settings: CtrSettings<'_> = serde_json::from_str(settings.get()).map_err(ImportError::corrupt)?;
    for list in settings.per_feature_ctrs.values().chain([&settings.simple_ctrs, &settings.combinations_ctrs])
    {
        let mut by_type = BTreeMap::new();
        for setting in list {
            let binarization = setting.target_binarization.map(RawValue::get);
            if *by_type.entry(setting.ctr_type).or_insert(binarization) != binarization {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Reads a list of numbers, a single number or `null`.
fn numbers(value: &RawValue) -> Result<Vec<f64>> {
    match value.get().parse() {
        Ok(number) => Ok(vec![number]),
        Err(_) => nullable(value).map_err(ImportError::corrupt),
    }
}

impl CtrTable<'_> {
    fn read(self) -> Result<ctr::Table> {
        ensure(
            self.hash_stride > 1 && self.hash_map.len().is_multiple_of(self.hash_stride),
            "a CTR table is incomplete",
        )?;
        let mut hashes = Vec::new();
        let mut statistics = Vec::new();
        for entry in self.hash_map.chunks(self.hash_stride) {
            hashes.push(entry[0].get().trim_matches('"').parse().map_err(ImportError::corrupt)?);
            for value in &entry[1..] {
                statistics.push(value.get().parse().map_err(ImportError::corrupt)?);
            }
        }
        ctr::Table::new(
            hashes.into_iter().zip(0..),
            statistics,
            self.hash_stride - 1,
            self.counter_denominator,
        )
    }
}

impl Subtree<'_> {
    /// Appends the nodes in pre-order, and returns the position of the first.
    fn flatten(self, nodes: &mut Vec<Node>) -> Result<usize> {
        let position = nodes.len();
        match self {
            Self { value: Some(value), weight, .. } => {
                nodes.push(Node::Leaf { values: numbers(value)?, weight })
            }
            Self {
                split: Some(Split { split_index: split }), left: Some(left), right: Some(right), ..
            } => {
                nodes.push(Node::Split { split, children: [0; 2] });
                nodes[position] =
                    Node::Split { split, children: [left.flatten(nodes)?, right.flatten(nodes)?] };
            }
            _ => return Err(ImportError::corrupt("a node is neither a split nor a leaf")),
        }
        Ok(position)
    }
}
