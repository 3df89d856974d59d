//! Finds the categories of a LightGBM model's inputs.
//!
//! The file lists the categories of each pandas `category` column in order, but does not name the columns. Usually
//! they are the categorical features. But an ordered category is a numeric feature, and an integer column can be
//! declared categorical. The lists are then aligned with the ranges of values that the features had in training.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{Categories, ImportError, Input, InputKind, error::check_limit, input::MAX_CATEGORIES};

/// The start of the line with the categories.
pub(super) const PREFIX: &str = "pandas_categorical:";

/// The maximum size of the table that aligns lists with features.
const MAX_ALIGNMENT_CELLS: usize = 1 << 24;

/// The score of giving a list to a categorical feature. It outweighs any number of exact ranges.
const CATEGORICAL_SCORE: u32 = 1 << 13;

/// A file's description of a feature's values in training.
struct FeatureInfo {
    is_categorical: bool,
    /// The number of codes up to the largest value: 0 if unknown, and `None` if the values cannot be codes.
    codes: Option<usize>,
}

impl FeatureInfo {
    /// Parses `none` (an unused feature), `[min:max]` or `code:code:…`.
    fn new(info: &str, is_declared: bool) -> Self {
        if info == "none" {
            return Self { is_categorical: is_declared, codes: Some(0) };
        }
        let is_categorical = !info.starts_with('[');
        let mut values =
            info.trim_matches(['[', ']']).split(':').filter(|value| !is_categorical || *value != "-1");
        let codes = values
            .try_fold(0, |codes, value| Some(value.parse::<usize>().ok()?.saturating_add(1).max(codes)));
        Self { is_categorical, codes }
    }

    /// Scores the evidence that the feature has these categories. Returns `None` if it cannot have them.
    fn score(&self, list: &[Value]) -> Option<u32> {
        let codes = self.codes.filter(|codes| *codes <= list.len())?;
        Some(u32::from(self.is_categorical) * CATEGORICAL_SCORE + u32::from(codes == list.len()))
    }
}

/// Describes the inputs, given `feature_names`, `feature_infos` and the text after the trees.
pub(super) fn inputs(
    names: Vec<String>,
    infos: &[String],
    trailer: &str,
    warnings: &mut Vec<String>,
) -> Result<Vec<Input>, ImportError> {
    let line = |prefix: &str| trailer.lines().rev().find_map(|line| line.strip_prefix(prefix));
    let declared = line("[categorical_feature: ").unwrap_or_default().split([',', ']']);
    let declared: BTreeSet<usize> =
        declared.take(infos.len()).filter_map(|index| index.parse().ok()).collect();
    let features: Vec<_> = infos
        .iter()
        .zip(0..)
        .map(|(info, index)| FeatureInfo::new(info, declared.contains(&index)))
        .collect();
    let json = line(PREFIX).unwrap_or("null");
    check_limit(json.matches([',', '[', '{']).count(), MAX_CATEGORIES, "categories")?;
    let lists: Option<Vec<Vec<Value>>> =
        serde_json::from_str(json).map_err(|error| ImportError::corrupt(format!("{PREFIX} {error}")))?;
    let lists = lists.unwrap_or_default();

    let kinds =
        features.iter().map(|info| if info.is_categorical { InputKind::Codes } else { InputKind::Numeric });
    let mut inputs: Vec<_> = names.into_iter().zip(kinds).map(|(name, kind)| Input { name, kind }).collect();

    let categorical = (0..features.len()).filter(|index| features[*index].is_categorical);
    let mut candidates: Vec<_> = categorical.map(|index| vec![index]).collect();
    let all_fit =
        candidates.iter().zip(&lists).all(|(owners, list)| features[owners[0]].score(list).is_some());
    if !lists.is_empty() && (candidates.len() != lists.len() || !all_fit) {
        candidates = align(&features, &lists).ok_or_else(|| {
            ImportError::unsupported(
                "a LightGBM file whose pandas_categorical cannot be matched with its features",
                "train with unordered category columns as the only categorical features, or with integer codes",
            )
        })?;
        let names: BTreeSet<_> = candidates.iter().flatten().map(|owner| &inputs[*owner].name).collect();
        warnings.push(format!(
            "the model file does not name its pandas category columns; check that they were among {names:?}, as the \
             ranges of their values indicate"
        ));
    }
    for (owners, list) in candidates.into_iter().zip(lists) {
        let [owner] = owners[..] else {
            // Only the user knows which of these columns has the categories.
            owners.iter().for_each(|owner| inputs[*owner].kind = InputKind::Codes);
            continue;
        };
        let values = list.iter().map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        let categories = Categories::new(values.collect(), list.iter().any(Value::is_string));
        inputs[owner].kind = InputKind::Categories(categories);
    }
    Ok(inputs)
}

/// Returns the features that each list gets in the order-preserving assignments with the best score.
fn align(features: &[FeatureInfo], lists: &[Vec<Value>]) -> Option<Vec<Vec<usize>>> {
    if features.len().checked_mul(lists.len())? > MAX_ALIGNMENT_CELLS {
        return None;
    }
    // `best[list][feature]` is the best score of the lists and features from these on.
    let mut best = vec![vec![None; features.len() + 1]; lists.len() + 1];
    best[lists.len()].fill(Some(0));
    let if_paired = |best: &[Vec<Option<u32>>], list: usize, feature: usize| {
        Some(features[feature].score(&lists[list])? + best[list + 1][feature + 1]?)
    };
    for list in (0..lists.len()).rev() {
        for feature in (0..features.len()).rev() {
            best[list][feature] = if_paired(&best, list, feature).max(best[list][feature + 1]);
        }
    }
    best[0][0]?;
    let mut candidates = Vec::new();
    // The features at which some best assignment continues with the current list.
    let mut starts = BTreeSet::from([0]);
    for (list, scores) in best[..lists.len()].iter().enumerate() {
        let mut owners = Vec::new();
        while let Some(feature) = starts.pop_first() {
            if if_paired(&best, list, feature) == scores[feature] {
                owners.push(feature);
            }
            if scores[feature + 1] == scores[feature] {
                starts.insert(feature + 1);
            }
        }
        starts.extend(owners.iter().map(|owner| owner + 1));
        candidates.push(owners);
    }
    Some(candidates)
}
