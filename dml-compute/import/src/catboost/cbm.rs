//! Reads `.cbm` files: a magic number, the model as a FlatBuffer, and one more FlatBuffer per CTR table.
//!
//! Field numbers follow CatBoost's schemas `model.fbs`, `features.fbs` and `ctr_data.fbs`.

use super::{
    Result, ctr, ensure,
    flatbuffer::{Buffer, Table, index},
    objective::Metadata,
    stored::{self, Ctr, CtrType, Element, Feature, Features, Model, Node, Tree},
};
use crate::{ImportError, error::check_limit};

const MAGIC: &[u8] = b"CBM1";

/// The format's name, in CatBoost's spelling.
const VERSION: &str = "FlabuffersModel_v1";

// The fields of `TModelTrees`.
const DIMENSION: usize = 0;
const TREE_SPLITS: usize = 1;
const TREE_SIZES: usize = 2;
const CAT_FEATURES: usize = 4;
const FLOAT_FEATURES: usize = 5;
const ONE_HOT_FEATURES: usize = 6;
const CTR_FEATURES: usize = 7;
const LEAF_VALUES: usize = 8;
const LEAF_WEIGHTS: usize = 9;
const STEP_NODES: usize = 10;
const NODE_LEAVES: usize = 11;
const TEXT_FEATURES: usize = 12;
const ESTIMATED_FEATURES: usize = 13;
const SCALE: usize = 14;
const BIAS: usize = 15;
const MULTI_BIAS: usize = 16;
const EMBEDDING_FEATURES: usize = 18;

pub(super) fn detect(prefix: &[u8]) -> bool {
    // A CSV header may start with the same letters, but has no zero bytes, as the sizes that follow do.
    prefix.starts_with(MAGIC) && prefix.iter().take(12).any(|byte| *byte == 0)
}

pub(super) fn read(mut bytes: &[u8]) -> Result<Model> {
    take(&mut bytes, MAGIC.len())?;
    let buffer = take_buffer(&mut bytes)?;
    let core = buffer.root()?;
    let version = core.string(0)?;
    if version != VERSION {
        return Err(ImportError::unsupported(
            format!("CatBoost's format {version:?}"),
            "save the model as JSON",
        ));
    }
    let model = core.table(1)?;
    let features = features(model)?;
    let outputs = model.scalar(DIMENSION)?.map_or(0, index);
    let mut bias = model.list(MULTI_BIAS, f64::from_le_bytes)?;
    if bias.is_empty() {
        bias.extend(model.scalar(BIAS)?.map(f64::from_le_bytes));
    }
    let bias = stored::bias_per_output(bias, outputs)?;
    let mut tables = Vec::new();
    // Without text and embedding features, the only part that can follow is that of the CTR tables.
    if !core.vector::<4>(3)?.is_empty() {
        for _ in 0..take_size(&mut bytes)? {
            tables.push(ctr_table(take_buffer(&mut bytes)?.root()?)?);
        }
    }
    let scale = model.scalar(SCALE)?.map_or(1.0, f64::from_le_bytes);
    Ok(Model { metadata: metadata(core)?, features, tables, trees: trees(model, outputs)?, scale, bias })
}

fn take<'a, T>(items: &mut &'a [T], count: usize) -> Result<&'a [T]> {
    items.split_off(..count).ok_or_else(|| ImportError::corrupt("a section ends early"))
}

fn take_size(bytes: &mut &[u8]) -> Result<usize> {
    Ok(index(take(bytes, 4)?.as_chunks().0[0]))
}

fn take_buffer<'a>(bytes: &mut &'a [u8]) -> Result<Buffer<'a>> {
    let size = take_size(bytes)?;
    take(bytes, size).map(Buffer::new)
}

fn metadata(core: Table<'_>) -> Result<Metadata> {
    let mut metadata = Metadata::default();
    for entry in core.tables(2)? {
        let value = entry.bytes(1)?;
        match entry.bytes(0)? {
            _ if value.is_empty() => {}
            b"params" => metadata.params = serde_json::from_slice(value).map_err(ImportError::corrupt)?,
            b"class_params" | b"multiclass_params" => {
                metadata.class_params = serde_json::from_slice(value).map_err(ImportError::corrupt)?;
            }
            b"loss_function" => metadata.loss_function = Some(String::from_utf8_lossy(value).into()),
            b"binclass_probability_threshold" => {
                metadata.binclass_probability_threshold = Some(String::from_utf8_lossy(value).into());
            }
            _ => {}
        }
    }
    Ok(metadata)
}

fn features(model: Table<'_>) -> Result<Features> {
    for (kind, field) in
        [("text", TEXT_FEATURES), ("embedding", EMBEDDING_FEATURES), ("estimated", ESTIMATED_FEATURES)]
    {
        stored::refuse_features(kind, model.vector::<4>(field)?.len())?;
    }
    let mut features = Features::default();
    for feature in model.tables(FLOAT_FEATURES)? {
        features.float_features.push(Feature {
            has_nans: feature.scalar(0)? == Some([1]),
            feature_index: feature.scalar(1)?.map_or(usize::MAX, index),
            flat_feature_index: feature.scalar(2)?.map_or(usize::MAX, index),
            borders: feature.list(3, f32::from_le_bytes)?,
            feature_id: feature.string(4)?.into(),
            nan_value_treatment: if feature.scalar(5)? == Some([2]) { "AsTrue" } else { "AsFalse" }.into(),
            ..Feature::default()
        });
    }
    for feature in model.tables(CAT_FEATURES)? {
        features.categorical_features.push(Feature {
            feature_index: feature.scalar(0)?.map_or(usize::MAX, index),
            flat_feature_index: feature.scalar(1)?.map_or(usize::MAX, index),
            feature_id: feature.string(2)?.into(),
            ..Feature::default()
        });
    }
    // Both lists are in the same order, on which the numbering of the splits relies.
    let mut categorical = features.categorical_features.iter_mut();
    for one_hot in model.tables(ONE_HOT_FEATURES)? {
        let position = one_hot.scalar(0)?.map(index);
        let feature = categorical.find(|feature| Some(feature.feature_index) == position);
        let feature = feature.ok_or_else(|| ImportError::corrupt("a one-hot feature does not exist"))?;
        feature.values = one_hot.list(1, i32::from_le_bytes)?;
    }
    for feature in model.tables(CTR_FEATURES)? {
        let ctr = feature.table(0)?;
        let (identifier, ctr_type, elements) = ctr_base(ctr.table(0)?)?;
        features.ctrs.push(Ctr {
            identifier,
            elements,
            ctr_type,
            target_border_idx: ctr.scalar(1)?.map_or(0, index),
            prior_numerator: ctr.scalar(2)?.map_or(0.0, f32::from_le_bytes),
            prior_denominator: ctr.scalar(3)?.map_or(1.0, f32::from_le_bytes),
            shift: ctr.scalar(4)?.map_or(0.0, f32::from_le_bytes),
            scale: ctr.scalar(5)?.map_or(1.0, f32::from_le_bytes),
            borders: feature.list(1, f32::from_le_bytes)?,
        });
    }
    Ok(features)
}

/// Reads what the CTRs of one table have in common, and derives the table's identifier from it.
fn ctr_base(base: Table<'_>) -> Result<(String, CtrType, Vec<Element>)> {
    let combination = base.table(0)?;
    let halves = |pair: [u8; 8]| (index(pair.as_chunks().0[0]), pair.as_chunks::<4>().0[1]);
    let categories = combination.list(0, index)?;
    let borders = combination.list(1, halves)?;
    let one_hots = combination.list(2, halves)?;
    check_limit(
        categories.len() + borders.len() + one_hots.len(),
        ctr::MAX_ELEMENTS,
        "features in a combination",
    )?;
    let [code] = base.scalar(1)?.unwrap_or([0]);
    let target_classifier = base.scalar(2)?.map_or(0, index);
    let identifier = format!("{code} {target_classifier} {categories:?} {borders:?} {one_hots:?}");
    let ctr_type = match code {
        0 => CtrType::Borders,
        1 => CtrType::Buckets,
        2 | 3 => CtrType::Mean,
        4 | 5 => CtrType::Counter,
        _ => {
            return Err(ImportError::unsupported(
                format!("CatBoost's CTR type {code}"),
                "use the default CTRs",
            ));
        }
    };
    let mut elements: Vec<_> =
        categories.into_iter().map(|cat_feature_index| Element::Category { cat_feature_index }).collect();
    for (float_feature_index, border) in borders {
        elements.push(Element::Above { float_feature_index, border: f32::from_le_bytes(border) });
    }
    for (cat_feature_index, value) in one_hots {
        elements.push(Element::Equals { cat_feature_index, value: i32::from_le_bytes(value) });
    }
    Ok((identifier, ctr_type, elements))
}

fn ctr_table(table: Table<'_>) -> Result<(String, ctr::Table)> {
    let (identifier, ctr_type, _) = ctr_base(table.table(0)?)?;
    let stride = match ctr_type {
        CtrType::Borders | CtrType::Buckets => table.scalar(4)?.map_or(0, index),
        CtrType::Mean => 2,
        CtrType::Counter => 1,
    };
    let words = table.bytes(2)?.as_chunks().0.iter().enumerate();
    let statistics = words.map(|(nth, word)| {
        let is_sum = ctr_type == CtrType::Mean && nth % 2 == 0;
        if is_sum { f32::from_le_bytes(*word).into() } else { i32::from_le_bytes(*word).into() }
    });
    // A bucket is a hash and an entry's number. An empty one has the largest hash.
    let buckets = table.bytes(1)?.as_chunks::<12>().0.iter();
    let buckets =
        buckets.map(|bucket| (u64::from_le_bytes(bucket.as_chunks().0[0]), index(bucket.as_chunks().0[2])));
    let buckets = buckets.filter(|(hash, _)| *hash != u64::MAX);
    let denominator = table.scalar(3)?.map_or(0, i32::from_le_bytes);
    Ok((identifier, ctr::Table::new(buckets, statistics.collect(), stride, denominator)?))
}

fn trees(model: Table<'_>, outputs: usize) -> Result<Vec<Tree>> {
    let mut splits = &model.list(TREE_SPLITS, index)?[..];
    let mut values = &model.list(LEAF_VALUES, f64::from_le_bytes)?[..];
    let mut weights = model.list(LEAF_WEIGHTS, f64::from_le_bytes)?;
    let mut unused_leaves = values.len() / outputs;
    if weights.len() != unused_leaves {
        weights = vec![0.0; unused_leaves];
    }
    let mut weights = &weights[..];
    let mut steps = model.vector(STEP_NODES)?;
    let mut leaves = model.vector(NODE_LEAVES)?;
    let is_oblivious = steps.is_empty();
    let sizes = model.list(TREE_SIZES, index)?;
    check_limit(sizes.len(), super::trees::MAX_TREES, "trees")?;
    let mut trees = Vec::new();
    for size in sizes {
        let splits = take(&mut splits, size)?;
        trees.push(if is_oblivious {
            let count = stored::leaf_count(size)?;
            let values = take(&mut values, count * outputs)?.to_vec();
            Tree::Oblivious { splits: splits.to_vec(), values, weights: take(&mut weights, count)?.to_vec() }
        } else {
            let leaves = take(&mut leaves, size)?;
            non_symmetric(splits, take(&mut steps, size)?, |node| {
                let first = index(leaves[node]);
                ensure(
                    unused_leaves > 0 && first.saturating_add(outputs) <= values.len(),
                    "a leaf does not exist",
                )?;
                unused_leaves -= 1;
                Ok(Node::Leaf {
                    values: values[first..][..outputs].to_vec(),
                    weight: weights[first / outputs],
                })
            })?
        });
    }
    ensure(splits.is_empty(), "some splits belong to no tree")?;
    Ok(trees)
}

/// Reads a tree whose `steps` are the distances from each node to its children. Zero stands for the node's own leaf.
fn non_symmetric(
    splits: &[usize],
    steps: &[[u8; 4]],
    mut leaf: impl FnMut(usize) -> Result<Node>,
) -> Result<Tree> {
    let mut nodes = Vec::new();
    let mut own_leaves = Vec::new();
    for (node, step) in steps.iter().enumerate() {
        let mut children =
            [0, 1].map(|side| node + usize::from(u16::from_le_bytes(step.as_chunks().0[side])));
        ensure(children.iter().all(|child| *child < steps.len()), "a child node does not exist")?;
        if children == [node; 2] {
            nodes.push(leaf(node)?);
            continue;
        }
        if let Some(child) = children.iter_mut().find(|child| **child == node) {
            *child = steps.len() + own_leaves.len();
            own_leaves.push(leaf(node)?);
        }
        nodes.push(Node::Split { split: splits[node], children });
    }
    nodes.append(&mut own_leaves);
    Ok(Tree::NonSymmetric(nodes))
}
