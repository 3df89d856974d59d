//! Drift: the difference between the distributions of a model's training data and of the rows that it predicts.
//!
//! Each feature, and the prediction, is divided into bins: deciles for numbers, and the most frequent categories for
//! strings. Two distributions over those bins are compared by the population stability index (Siddiqi 2006, "Credit
//! Risk Scorecards"), which is their symmetric Kullback-Leibler divergence.

use std::{collections::BTreeMap, ops::Deref};

use arrow_array::{RecordBatch, UInt32Array};
use dml_core::{ColumnType, Recipe};
use serde::{Deserialize, Serialize};

use super::{Model, PredictError, Predictor};
use crate::{
    error::WorkError,
    learner::Scores,
    metrics::decide,
    prepare::{ColumnValues, is_number},
    table::{Cell, is_missing},
};

/// The number of bins of a numeric column, not counting the one for missing values.
const QUANTILES: usize = 10;

/// The maximum number of categories that have bins of their own, and their maximum length.
const MAX_CATEGORIES: usize = 12;
const MAX_CATEGORY_BYTES: usize = 64;

/// The least number of sampled rows of a category with its own bin, in free text or among many categories. A value that
/// occurs by chance would otherwise count as drift when it does not recur.
const MIN_SPARSE_ROWS: usize = 5;

/// The share that an empty bin is taken to have, so that the index stays finite.
const MIN_SHARE: f64 = 1e-4;

/// The distributions of a model's features and predictions on its training data.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Baseline {
    prediction: Distribution,
    /// The features, most important first.
    features: Vec<Distribution>,
}

/// The distribution of one column.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Distribution {
    name: String,
    r#type: ColumnType,
    bins: Bins,
    /// The number of rows in each bin. The last one is for missing values.
    counts: Vec<u64>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Bins {
    /// The inclusive upper bounds of all bins but the last, in ascending order.
    Ranges(Vec<f64>),
    /// The categories, which a bin for all others follows.
    Categories(Vec<String>),
}

/// The values of one column in a sample of rows.
enum Values {
    Numbers(Vec<Option<f64>>),
    Strings(Vec<Option<String>>),
}

impl Values {
    fn of_column(column: &ColumnValues, r#type: ColumnType, rows: usize) -> Self {
        match is_number(r#type) {
            true => Self::Numbers((0..rows).map(|row| column.number(row)).collect()),
            false => Self::Strings((0..rows).map(|row| column.text(row).map(Into::into)).collect()),
        }
    }

    fn of_scores(model: &Model, scores: &Scores, rows: impl Iterator<Item = usize>) -> Self {
        match scores {
            Scores::Values(values) => Self::Numbers(rows.map(|row| values.get(row).copied()).collect()),
            Scores::Probabilities(p) => {
                let threshold = model.threshold();
                Self::Strings(
                    rows.map(|row| {
                        model.classes.get(decide(p.row(row), threshold, model.decision_weights())).cloned()
                    })
                    .collect(),
                )
            }
        }
    }
}

impl Bins {
    /// Chooses the bins. A category needs `min_rows` rows to have its own.
    fn fit(values: &Values, min_rows: usize) -> Self {
        match values {
            Values::Numbers(numbers) => {
                let mut sorted: Vec<f64> =
                    numbers.iter().flatten().copied().filter(|n| n.is_finite()).collect();
                sorted.sort_by(f64::total_cmp);
                let mut bounds: Vec<f64> = (1..QUANTILES)
                    .filter_map(|n| sorted.get(n * sorted.len() / QUANTILES).copied())
                    .collect();
                bounds.dedup();
                Self::Ranges(bounds)
            }
            Values::Strings(strings) => {
                let mut counts: BTreeMap<&String, usize> = BTreeMap::new();
                for text in strings.iter().flatten().filter(|text| text.len() <= MAX_CATEGORY_BYTES) {
                    *counts.entry(text).or_default() += 1;
                }
                counts.retain(|_, rows| *rows >= min_rows);
                let mut categories: Vec<(&String, usize)> = counts.into_iter().collect();
                categories.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
                Self::Categories(
                    categories.into_iter().take(MAX_CATEGORIES).map(|(text, _)| text.clone()).collect(),
                )
            }
        }
    }

    fn count(&self, values: &Values) -> Vec<u64> {
        let missing = 1 + match self {
            Self::Ranges(bounds) => bounds.len(),
            Self::Categories(categories) => categories.len(),
        };
        let mut counts = vec![0; missing + 1];
        match (self, values) {
            (Self::Ranges(bounds), Values::Numbers(numbers)) => {
                for number in numbers {
                    counts
                        [number.map_or(missing, |number| bounds.partition_point(|bound| *bound < number))] +=
                        1;
                }
            }
            (Self::Categories(categories), Values::Strings(strings)) => {
                let unlisted = |text: &str| if is_missing(text) { missing } else { categories.len() };
                let bin = |text: &String| {
                    categories.iter().position(|known| known == text).unwrap_or_else(|| unlisted(text))
                };
                strings.iter().for_each(|text| counts[text.as_ref().map_or(missing, bin)] += 1);
            }
            (Self::Ranges(_), Values::Strings(_)) | (Self::Categories(_), Values::Numbers(_)) => {}
        }
        counts
    }
}

impl Distribution {
    fn fit(name: &str, r#type: ColumnType, values: &Values, min_rows: usize) -> Self {
        let bins = Bins::fit(values, min_rows);
        Self { name: name.into(), r#type, counts: bins.count(values), bins }
    }

    /// Returns the feature's name, or `prediction`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the number of training rows in each bin.
    pub fn counts(&self) -> &[u64] {
        &self.counts
    }

    /// Returns a description of each bin.
    pub fn labels(&self) -> Vec<String> {
        let mut labels = match &self.bins {
            Bins::Categories(categories) => categories.iter().cloned().chain(["(other)".into()]).collect(),
            Bins::Ranges(bounds) => {
                let bounds: Vec<String> = bounds.iter().map(|bound| self.format(*bound)).collect();
                let first = bounds.first().map(|upper| format!("≤ {upper}"));
                let middle = bounds.windows(2).map(|pair| format!("{} to {}", pair[0], pair[1]));
                let last = bounds.last().map_or("(any)".into(), |lower| format!("> {lower}"));
                first.into_iter().chain(middle).chain([last]).collect::<Vec<_>>()
            }
        };
        labels.push("(missing)".into());
        labels
    }

    fn format(&self, bound: f64) -> String {
        let cell = match self.r#type {
            ColumnType::Date => Cell::Date(bound as i32),
            ColumnType::DateTime => Cell::DateTime(bound as i64),
            ColumnType::Integer | ColumnType::Boolean | ColumnType::Text => return bound.to_string(),
            // Six significant digits are enough to tell deciles apart.
            ColumnType::Float => return format!("{bound:.5e}").parse().unwrap_or(bound).to_string(),
        };
        let mut text = String::new();
        cell.write(&mut text);
        text
    }

    /// Returns the population stability index between the training rows and rows with these counts.
    pub fn stability_index(&self, counts: &[u64]) -> f64 {
        let terms = shares(&self.counts).into_iter().zip(shares(counts)).map(|(expected, actual)| {
            let expected = expected.max(MIN_SHARE);
            let actual = actual.max(MIN_SHARE);
            (actual - expected) * libm::log(actual / expected)
        });
        terms.sum()
    }
}

/// Returns each count as a share of their sum.
pub fn shares(counts: &[u64]) -> Vec<f64> {
    let total = counts.iter().map(|count| *count as f64).sum::<f64>().max(1.0);
    counts.iter().map(|count| *count as f64 / total).collect()
}

/// Returns the indices of at most `limit` evenly spaced rows.
fn spaced(rows: usize, limit: usize) -> impl Iterator<Item = usize> + Clone {
    let count = rows.min(limit);
    (0..count).map(move |n| n * rows / count)
}

/// Returns at most `limit` evenly spaced rows.
pub fn sample_rows(batch: &RecordBatch, limit: usize) -> Result<RecordBatch, WorkError> {
    if batch.num_rows() <= limit {
        return Ok(batch.clone());
    }
    let rows = UInt32Array::from_iter_values(spaced(batch.num_rows(), limit).map(|row| row as u32));
    arrow_select::take::take_record_batch(batch, &rows).map_err(|error| WorkError::Input(error.to_string()))
}

impl Baseline {
    /// Measures the distributions of a sample of the training rows. If they would take more than `max_bytes` as JSON,
    /// the least important features are left out.
    pub fn fit<M: Deref<Target = Model> + Sync>(
        predictor: &Predictor<M>,
        sample: &[RecordBatch],
        max_bytes: usize,
    ) -> Result<Self, PredictError> {
        let schema = sample.first().ok_or_else(|| WorkError::Input("the table has no rows".into()))?.schema();
        let rows = arrow_select::concat::concat_batches(&schema, sample);
        let rows = rows.map_err(|error| WorkError::Input(error.to_string()))?;
        let model = predictor.model();
        let predicted = Values::of_scores(model, &predictor.scores(&rows)?, 0..rows.num_rows());
        let r#type = if model.classes.is_empty() { ColumnType::Float } else { ColumnType::Text };
        let prediction = Distribution::fit("prediction", r#type, &predicted, 1);
        let mut features: Vec<Distribution> = predictor.with_columns(&rows, None, |columns| {
            let has_recipe = Recipe::from_params(&model.params).is_some();
            let fit = |(at, (name, r#type)): (usize, &(String, ColumnType))| {
                let values = Values::of_column(columns[at].as_ref()?, *r#type, rows.num_rows());
                let is_sparse =
                    model.pipeline.is_pooled(at) || model.pipeline.categories(at).len() > MAX_CATEGORIES;
                let min_rows = if has_recipe && is_sparse { MIN_SPARSE_ROWS } else { 1 };
                Some(Distribution::fit(name, *r#type, &values, min_rows))
            };
            Ok(model.features.iter().enumerate().filter_map(fit).collect())
        })?;
        let importance = predictor.importance().unwrap_or_default();
        let importance = |feature: &Distribution| importance.get(&feature.name).copied().unwrap_or(0.0);
        features.sort_by(|a, b| importance(b).total_cmp(&importance(a)));
        let json_bytes = |column: &Distribution| serde_json::to_vec(column).map_or(0, |json| json.len() + 1);
        let mut bytes = json_bytes(&prediction);
        features.retain(|feature| {
            bytes += json_bytes(feature);
            bytes <= max_bytes
        });
        Ok(Self { prediction, features })
    }

    /// Returns the distribution of the predictions, followed by that of each feature.
    pub fn columns(&self) -> impl Iterator<Item = &Distribution> {
        std::iter::once(&self.prediction).chain(&self.features)
    }

    /// Counts at most `limit` of the `rows` that gave `scores` into the bins of each of [`Self::columns`].
    pub fn count<M: Deref<Target = Model> + Sync>(
        &self,
        predictor: &Predictor<M>,
        rows: &RecordBatch,
        scores: &Scores,
        limit: usize,
    ) -> Result<Vec<Vec<u64>>, PredictError> {
        let model = predictor.model();
        let predicted = Values::of_scores(model, scores, spaced(rows.num_rows(), limit));
        let sample = sample_rows(rows, limit)?;
        predictor.with_columns(&sample, None, |columns| {
            let by_name: BTreeMap<&str, &ColumnValues> = (model.features.iter().zip(columns))
                .filter_map(|((name, _), column)| Some((name.as_str(), column.as_ref()?)))
                .collect();
            let features = self.features.iter().map(|feature| match by_name.get(feature.name.as_str()) {
                Some(column) => {
                    feature.bins.count(&Values::of_column(column, feature.r#type, sample.num_rows()))
                }
                None => Vec::new(),
            });
            Ok(std::iter::once(self.prediction.bins.count(&predicted)).chain(features).collect())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(values: impl Iterator<Item = i32>) -> Values {
        Values::Numbers(values.map(|value| Some(value.into())).collect())
    }

    #[test]
    fn the_index_is_zero_without_drift_and_matches_its_formula_with() {
        let training = Distribution::fit("x", ColumnType::Integer, &numbers((0..1000).map(|n| n % 2)), 1);
        assert_eq!(training.labels(), ["≤ 0", "0 to 1", "> 1", "(missing)"]);
        assert_eq!(training.stability_index(&training.bins.count(&numbers(0..2))), 0.0);
        let shifted = training.bins.count(&numbers([0, 1, 1, 1].into_iter()));
        let expected = -0.25 * libm::log(0.5) + 0.25 * libm::log(1.5);
        assert!((training.stability_index(&shifted) - expected).abs() < 1e-12);
    }

    #[test]
    fn unseen_categories_and_missing_values_have_bins_of_their_own() {
        let strings =
            |texts: &[Option<&str>]| Values::Strings(texts.iter().map(|text| text.map(Into::into)).collect());
        let training =
            Distribution::fit("x", ColumnType::Text, &strings(&[Some("a"), Some("b"), Some("b")]), 1);
        assert_eq!(training.labels(), ["b", "a", "(other)", "(missing)"]);
        assert_eq!(training.bins.count(&strings(&[Some("a"), Some("c"), Some("NA"), None])), [0, 1, 1, 2]);
    }
}
