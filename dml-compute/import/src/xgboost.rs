//! Reads XGBoost's JSON and UBJSON formats.

mod json;
mod schema;
mod ubjson;

use self::schema::{Attributes, Document, Encoding, Ensemble, Estimator, Learner, Number, TreeArrays};
use crate::{
    Categories, ImportError, Input, InputKind, Library, Link, TreeModel,
    error::check_limit,
    forest::{Forest, Precision},
    input::MAX_CATEGORIES,
    model::{MAX_OUTPUTS, check_inputs, numbered_classes},
    tree::{MAX_NODES, Node, Test, Tree, float32_bound},
};

/// The distance from 0 and 1 at which XGBoost 3.2 and later keep a base probability.
const MIN_BASE_PROBABILITY: f32 = 1e-6;

// The types of categories that are stored as signed integers of the same size.
const UINT16: u8 = 12;
const UINT32: u8 = 14;
const UINT64: u8 = 16;

pub(crate) fn parse(bytes: &[u8]) -> Result<TreeModel, ImportError> {
    let Document { learner, version } = match bytes {
        [b'{', b'L' | b'l' | b'I' | b'i' | b'U' | b'#', ..] => from_json(ubjson::to_json(bytes)?.as_bytes()),
        _ => from_json(bytes),
    }?;
    if !(1..=3).contains(&version[0]) {
        return Err(ImportError::unsupported(
            format!("files of XGBoost {}", version[0]),
            "save the model with XGBoost 2 or 3",
        ));
    }
    let booster = &learner.gradient_booster;
    if !matches!(booster.name.as_str(), "gbtree" | "dart") {
        return Err(ImportError::unsupported(
            format!("XGBoost's booster {:?}", booster.name),
            "train with gbtree or dart",
        ));
    }
    let params = &learner.learner_model_param;
    if params.num_target.0 > 1 {
        return Err(ImportError::unsupported(
            "XGBoost models with several targets or quantiles",
            "train one model for each",
        ));
    }
    let outputs = params.num_class.0.max(1);
    check_limit(outputs, MAX_OUTPUTS, "classes")?;
    let objective = learner.objective.name.as_str();
    let link = link(objective, version)?;
    let ensemble = booster.gbtree.as_deref().unwrap_or(booster).model.as_ref();
    let ensemble = ensemble.ok_or_else(|| ImportError::corrupt("the booster has no model"))?;
    check_limit(ensemble.trees.iter().map(|tree| tree.left_children.len()).sum(), MAX_NODES, "nodes")?;

    let mut warnings = Vec::new();
    let count = used_trees(ensemble, &learner.attributes, outputs)?;
    if count < ensemble.trees.len() {
        warnings.push(format!(
            "the model uses the {count} trees up to its best iteration, as XGBoost's estimators do; Booster.predict \
             uses all {} by default",
            ensemble.trees.len()
        ));
    }
    let weights = booster.weight_drop.as_ref().or(ensemble.weight_drop.as_ref());
    let read = |index: usize| {
        let weight = weights.map_or(Ok(Number(1.0)), |weights| element(weights, index, "weight_drop"))?;
        let output = element(&ensemble.tree_info, index, "tree_info")?;
        tree(&ensemble.trees[index], output as usize, weight.0).map_err(|error| error.in_tree(index))
    };
    let trees = (0..count).map(read).collect::<Result<Vec<_>, _>>()?;
    let inputs = inputs(&learner, ensemble, &trees, version, &mut warnings)?;
    let base = base_scores(&params.base_score, link, outputs, version)?;
    let labels = estimator_labels(&learner.attributes)?;
    let is_classifier = objective == "binary:logistic" || matches!(link, Link::Softmax | Link::Step);
    Ok(TreeModel {
        library: Library::XgBoost,
        objective: objective.to_owned(),
        objective_level: learner.objective.level(),
        trees: count,
        scorer: Box::new(Forest::new(trees, inputs.len(), base, Precision::Single)?),
        inputs,
        has_input_names: !learner.feature_names.is_empty(),
        classes: is_classifier.then(|| labels.unwrap_or_else(|| numbered_classes(outputs))),
        link,
        outputs,
        warnings,
    })
}

fn from_json<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, ImportError> {
    serde_json::from_slice(&json::standardize(bytes)?).map_err(ImportError::corrupt)
}

fn element<T: Copy>(array: &[T], index: usize, name: &str) -> Result<T, ImportError> {
    array.get(index).copied().ok_or_else(|| ImportError::corrupt(format!("{name} is too short")))
}

fn link(objective: &str, version: [u32; 3]) -> Result<Link, ImportError> {
    Ok(match objective {
        "reg:squarederror" | "reg:linear" | "reg:squaredlogerror" | "reg:pseudohubererror" => Link::Identity,
        "reg:absoluteerror" | "reg:quantileerror" | "rank:pairwise" | "rank:ndcg" | "rank:map" => {
            Link::Identity
        }
        "reg:expectileerror" => Link::Identity,
        // Earlier versions differ in the meaning of this objective's base score.
        "binary:logitraw" if version >= [1, 4, 0] => Link::Identity,
        "binary:logistic" | "reg:logistic" => Link::Logistic(1.0),
        "binary:hinge" => Link::Step,
        "multi:softprob" | "multi:softmax" => Link::Softmax,
        "count:poisson" | "reg:gamma" | "reg:tweedie" | "survival:cox" | "survival:aft" => Link::Exp,
        _ => {
            return Err(ImportError::unsupported(
                format!("XGBoost's objective {objective:?}"),
                "train with another objective",
            ));
        }
    })
}

/// Converts `base_score`, which is on the scale of predictions, to a raw score per output.
fn base_scores(text: &str, link: Link, outputs: usize, version: [u32; 3]) -> Result<Vec<f64>, ImportError> {
    let margin = if version >= [3, 2, 0] { MIN_BASE_PROBABILITY } else { 0.0 };
    // Rounding the double-precision logarithm matches the C library's `logf` more often than `libm::logf` does.
    let log = |value: f32| libm::log(value.into()) as f32;
    let raw_score = |text: &str| {
        let score: f32 = text.trim().parse().ok()?;
        Some(f64::from(match link {
            Link::Logistic(_) => -log(1.0 / score.clamp(margin, 1.0 - margin) - 1.0),
            Link::Exp => log(score),
            Link::Identity | Link::SignedSquare | Link::Softplus | Link::Softmax | Link::Step => score,
        }))
    };
    let scores: Option<Vec<_>> =
        text.trim_matches(['[', ']']).split(',').take(outputs + 1).map(raw_score).collect();
    match scores {
        Some(scores) if scores.len() == 1 => Ok(scores.repeat(outputs)),
        Some(scores) if scores.len() == outputs => Ok(scores),
        _ => Err(ImportError::corrupt("base_score is invalid")),
    }
}

/// Returns the number of trees up to the best iteration.
fn used_trees(ensemble: &Ensemble, attributes: &Attributes, outputs: usize) -> Result<usize, ImportError> {
    let all = ensemble.trees.len();
    let params = ensemble.gbtree_model_param.as_ref().filter(|params| params.num_trees.0 == all);
    let params =
        params.ok_or_else(|| ImportError::corrupt("the number of trees does not match num_trees"))?;
    let Some(Number(best)) = attributes.best_iteration else { return Ok(all) };
    let iterations = best.saturating_add(1);
    let per_output = match (params.num_parallel_tree, attributes.best_ntree_limit) {
        (Some(Number(parallel)), _) => iterations.saturating_mul(parallel),
        (None, Some(Number(limit))) => limit,
        (None, None) => iterations,
    };
    Ok(per_output.saturating_mul(outputs).min(all))
}

/// Checks a saved estimator's attributes, and returns its class labels if it has any.
fn estimator_labels(attributes: &Attributes) -> Result<Option<Vec<String>>, ImportError> {
    let Some(text) = &attributes.scikit_learn else { return Ok(None) };
    check_limit(text.matches(',').count(), MAX_CATEGORIES, "estimator attributes")?;
    let Estimator { missing, classes } = from_json(text.as_bytes())?;
    if let Some(Number(missing)) = missing.filter(|missing| !missing.0.is_nan()) {
        return Err(ImportError::unsupported(
            format!("XGBoost's missing={missing}"),
            "train with NaN for missing values",
        ));
    }
    let label = |value: &serde_json::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    Ok(classes.map(|classes| classes.iter().map(label).collect()))
}

fn tree(arrays: &TreeArrays, output: usize, weight: f32) -> Result<Tree, ImportError> {
    if arrays.tree_param.size_leaf_vector.0 > 1 {
        return Err(ImportError::unsupported(
            "XGBoost's multi_output_tree",
            "train with the default multi_strategy",
        ));
    }
    // Overlapping sets could take far more memory than the file.
    if arrays.categories_sizes.iter().map(|size| u64::from(*size)).sum::<u64>()
        > arrays.categories.len() as u64
    {
        return Err(ImportError::corrupt("categories is too short"));
    }
    Tree::new(arrays.left_children.len(), output, |index| {
        let statistic = |array: &[Number<f32>]| array.get(index).map_or(f64::NAN, |number| number.0.into());
        let cover = statistic(&arrays.sum_hessian);
        let Number(condition) = element(&arrays.split_conditions, index, "split_conditions")?;
        if arrays.left_children[index] == -1 {
            return Ok(Node::Leaf { value: (condition * weight).into(), cover });
        }
        let left = arrays.left_children[index] as usize;
        let right = element(&arrays.right_children, index, "right_children")? as usize;
        let default_left = element(&arrays.default_left, index, "default_left")?.0 != 0;
        let split_type =
            arrays.split_type.as_ref().map_or(Ok(0), |types| element(types, index, "split_type"))?;
        let (test, missing_left, children) = match split_type {
            // No value is below negative infinity.
            0 if condition == f32::NEG_INFINITY => {
                (Test::AtMost(f64::INFINITY), !default_left, [right, left])
            }
            // A value goes left if, as a float32, it is strictly less than the threshold.
            0 => (Test::AtMost(float32_bound(condition.next_down())), default_left, [left, right]),
            // The listed categories go right.
            1 => {
                let codes = split_codes(arrays, index)
                    .ok_or_else(|| ImportError::corrupt("a split's categories do not exist"))?;
                (Test::OneOf(codes), !default_left, [right, left])
            }
            _ => return Err(ImportError::corrupt(format!("split_type {split_type} is unknown"))),
        };
        let feature = element(&arrays.split_indices, index, "split_indices")? as usize;
        Ok(Node::Split {
            feature,
            test,
            missing_left,
            children,
            gain: statistic(&arrays.loss_changes),
            cover,
        })
    })
}

fn split_codes(arrays: &TreeArrays, node: usize) -> Option<Box<[u32]>> {
    let set = arrays.categories_nodes.binary_search(&(node as u32)).ok()?;
    let start = *arrays.categories_segments.get(set)? as usize;
    let size = *arrays.categories_sizes.get(set)? as usize;
    let mut codes: Box<[u32]> = arrays.categories.get(start..)?.get(..size)?.into();
    codes.sort_unstable();
    Some(codes)
}

fn inputs(
    learner: &Learner,
    ensemble: &Ensemble,
    trees: &[Tree],
    version: [u32; 3],
    warnings: &mut Vec<String>,
) -> Result<Vec<Input>, ImportError> {
    let Number(width) = learner.learner_model_param.num_feature;
    check_inputs(width)?;
    let encodings = &ensemble.cats.enc;
    let lengths = [learner.feature_names.len(), learner.feature_types.len(), encodings.len()];
    if lengths.iter().any(|length| ![0, width].contains(length)) {
        return Err(ImportError::corrupt(
            "the features' names, types or categories do not match num_feature",
        ));
    }
    let counts =
        encodings.iter().map(|encoding| encoding.offsets.as_ref().map_or(encoding.values.len(), Vec::len));
    check_limit(counts.sum(), MAX_CATEGORIES, "categories")?;
    let mut inputs = Vec::with_capacity(width);
    for index in 0..width {
        let name = learner.feature_names.get(index).cloned().unwrap_or_else(|| format!("f{index}"));
        let kind = match encodings.get(index).filter(|encoding| !encoding.values.is_empty()) {
            // From pandas, earlier versions count offsets in characters but copy that many bytes, which loses the end.
            Some(Encoding { offsets: Some(_), values, .. })
                if version < [3, 4, 0] && values.iter().any(|byte| !(0..128).contains(byte)) =>
            {
                warnings
                    .push(format!("XGBoost does not reliably save non-ASCII categories, as {name:?} has"));
                InputKind::Codes
            }
            Some(encoding) => {
                let invalid = || ImportError::corrupt(format!("the categories of {name:?} are invalid"));
                InputKind::Categories(categories(encoding).ok_or_else(invalid)?)
            }
            None if learner.feature_types.get(index).is_some_and(|name| name == "c") => InputKind::Codes,
            None => InputKind::Numeric,
        };
        inputs.push(Input { name, kind });
    }
    // A file need not have feature types.
    for node in trees.iter().flat_map(|tree| &tree.nodes) {
        if let Node::Split { feature, test: Test::OneOf(_), .. } = node
            && let Some(Input { kind: kind @ InputKind::Numeric, .. }) = inputs.get_mut(*feature)
        {
            *kind = InputKind::Codes;
        }
    }
    Ok(inputs)
}

fn categories(Encoding { integer_type, offsets, values }: &Encoding) -> Option<Categories> {
    let string = |ends: &[u32]| {
        let bytes = values.get(ends[0] as usize..ends[1] as usize)?;
        String::from_utf8(bytes.iter().map(|byte| *byte as u8).collect()).ok()
    };
    let integer = |&value: &i64| match *integer_type {
        Some(UINT16) => (value as u16).to_string(),
        Some(UINT32) => (value as u32).to_string(),
        Some(UINT64) => (value as u64).to_string(),
        _ => value.to_string(),
    };
    let names: Vec<String> = match offsets {
        Some(offsets) => offsets.windows(2).map(string).collect::<Option<_>>()?,
        None => values.iter().map(integer).collect(),
    };
    Some(Categories::new(names, offsets.is_some()))
}
