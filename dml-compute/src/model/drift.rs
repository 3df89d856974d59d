//! Drift: the difference between the distributions of a model's training data and of the rows that it predicts.
//!
//! Each feature and each output is divided into bins: quantiles for numbers, and the most frequent categories for
//! strings. Two distributions over those bins are compared by the population stability index (Siddiqi 2006, "Credit
//! Risk Scorecards"), which is their symmetric Kullback-Leibler divergence.

mod bins;
mod comparison;
mod mix;
mod order;
mod persistence;
#[cfg(test)]
mod tests;

use std::{borrow::Cow, collections::BTreeMap, ops::Deref};

use arrow_array::{RecordBatch, UInt32Array};
use dml_core::{ColumnType, rng, serving::BinCounts, sort::SharedSort};
use serde::{Deserialize, Serialize};

use self::{
    bins::{Bins, Values},
    order::Trend,
};
#[doc(hidden)]
pub use self::{
    comparison::{ColumnTest, Comparison, Sample, WINDOW_QUERIES},
    persistence::ARRIVAL_MS,
};
use super::{Model, PredictError, Predictor, concat_scores};
use crate::{error::WorkError, learner::Scores, metrics::decide, preprocess::prepare::ColumnValues};

/// The most classes whose probabilities are compared one by one. Beyond it, each row's highest probability is.
const MAX_CLASSES: usize = 5;

/// The distributions of a model's features and predictions on its training data.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Baseline {
    prediction: Distribution,
    /// The features, most important first.
    features: Vec<Distribution>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    probabilities: Vec<Distribution>,
    /// Set if features were left out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_truncated: bool,
}

/// The distribution of one column.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Distribution {
    name: String,
    r#type: ColumnType,
    bins: Bins,
    /// The number of rows in each bin. The last one is for missing values.
    counts: Vec<u64>,
    /// The counts of rows that were not trained on, where those differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    held_out: Option<Vec<u64>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    importance: Option<f64>,
    /// A bit for each bin whose rows differ at least moderately from all rows in some other feature.
    #[serde(default, skip_serializing_if = "is_zero")]
    correlated_bins: u32,
    #[serde(skip)]
    is_time_column: bool,
}

fn is_zero(bits: &u32) -> bool {
    *bits == 0
}

/// The part of a [`Baseline`] that comes from a training's validation.
#[derive(Default)]
#[doc(hidden)]
#[non_exhaustive]
pub struct Validation {
    /// The scores of each split's models for its test rows, with the final model's classes and before its calibration.
    pub scores: Vec<Scores>,
    /// The permutation importance of the features.
    pub importance: Option<BTreeMap<String, f64>>,
}

/// Returns the names and values of the outputs for some rows: the prediction, followed by the probabilities.
fn outputs<'a>(model: &'a Model, scores: &Scores, rows: &[usize]) -> Vec<(String, Values<'a>)> {
    let numbers = |value: &dyn Fn(usize) -> Option<f64>| -> Values<'a> {
        Values::Numbers(rows.iter().map(|row| value(*row)).collect())
    };
    let p = match scores {
        Scores::Values(values) => {
            return vec![("prediction".into(), numbers(&|row| values.get(row).copied()))];
        }
        Scores::Probabilities(p) => p,
    };
    let threshold = model.threshold();
    let labels = rows.iter().map(|row| {
        model.classes.get(decide(p.row(*row), threshold, model.decision_weights())).map(Cow::from)
    });
    let mut outputs = vec![("prediction".to_owned(), Values::Strings(labels.collect()))];
    if model.classes.len() > MAX_CLASSES {
        outputs.push((
            "highest_probability".into(),
            numbers(&|row| p.row(row).iter().copied().reduce(f64::max)),
        ));
        return outputs;
    }
    for (at, class) in model.classes.iter().enumerate().skip(usize::from(model.classes.len() == 2)) {
        outputs.push((format!("probability_{class}"), numbers(&|row| p.get((row, at)).copied())));
    }
    outputs
}

fn all_outputs<'a>(model: &'a Model, scores: &Scores) -> Vec<(String, Values<'a>)> {
    let rows = match scores {
        Scores::Values(values) => values.len(),
        Scores::Probabilities(p) => p.nrows(),
    };
    if rows == 0 { Vec::new() } else { outputs(model, scores, &Vec::from_iter(0..rows)) }
}

fn columns_by_name<'a, 'v>(
    model: &'a Model,
    columns: &'a [Option<ColumnValues<'v>>],
) -> BTreeMap<&'a str, &'a ColumnValues<'v>> {
    let named = model.features.iter().zip(columns);
    named.filter_map(|((name, _), column)| Some((name.as_str(), column.as_ref()?))).collect()
}

impl Distribution {
    fn of_feature(name: &str, r#type: ColumnType, values: &Values, is_time_column: bool) -> Self {
        let bins =
            Bins::fit(&[values], is_time_column || matches!(r#type, ColumnType::Date | ColumnType::DateTime));
        let held_out = bins.count_left_out(values);
        Self {
            name: name.into(),
            r#type,
            counts: bins.count(values),
            held_out,
            bins,
            importance: None,
            correlated_bins: 0,
            is_time_column: false,
        }
    }

    fn of_output(name: &str, trained: &Values, held_out: Option<&Values>) -> Self {
        let bins = match held_out {
            Some(held_out) => Bins::fit(&[trained, held_out], false),
            None => Bins::fit(&[trained], false),
        };
        let r#type = if matches!(trained, Values::Numbers(_)) { ColumnType::Float } else { ColumnType::Text };
        let held_out = held_out.map(|values| bins.count(values));
        Self {
            name: name.into(),
            r#type,
            counts: bins.count(trained),
            held_out,
            bins,
            importance: None,
            correlated_bins: 0,
            is_time_column: false,
        }
    }

    /// Returns the feature's share of the total feature importance, if it is known.
    pub fn importance(&self) -> Option<f64> {
        self.importance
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
        self.bins.labels(self.r#type)
    }
}

/// Returns each count as a share of their sum.
pub fn shares(counts: &[u64]) -> Vec<f64> {
    let total = counts.iter().map(|count| *count as f64).sum::<f64>().max(1.0);
    counts.iter().map(|count| *count as f64 / total).collect()
}

/// Returns the ascending indices of at most `limit` random rows. A stride would miss rows that repeat in a cycle.
fn draw(rows: usize, limit: usize, seed: u64) -> Vec<usize> {
    if rows <= limit {
        return (0..rows).collect();
    }
    let mut drawn: Vec<usize> =
        (0..limit as u64).map(|n| rng::permute(seed, n, rows as u64) as usize).collect();
    drawn.sort_unstable();
    drawn
}

/// Returns a reproducible random sample of at most `limit` rows, in their order.
pub fn sample_rows(batch: &RecordBatch, limit: usize) -> Result<RecordBatch, WorkError> {
    take(batch, &draw(batch.num_rows(), limit, batch.num_rows() as u64))
}

fn take(batch: &RecordBatch, drawn: &[usize]) -> Result<RecordBatch, WorkError> {
    if drawn.len() == batch.num_rows() {
        return Ok(batch.clone());
    }
    let rows = UInt32Array::from_iter_values(drawn.iter().map(|row| *row as u32));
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
        Self::fit_validated(predictor, sample, Validation::default(), max_bytes)
    }

    /// Like [`Self::fit`], for a model whose training is known.
    #[doc(hidden)]
    pub fn fit_validated<M: Deref<Target = Model> + Sync>(
        predictor: &Predictor<M>,
        sample: &[RecordBatch],
        validation: Validation,
        max_bytes: usize,
    ) -> Result<Self, PredictError> {
        let no_rows = || WorkError::Input("the table has no rows".into());
        let schema = sample.first().ok_or_else(no_rows)?.schema();
        let rows = arrow_select::concat::concat_batches(&schema, sample);
        let rows = rows.map_err(|error| WorkError::Input(error.to_string()))?;
        let model = predictor.model();
        let mut held_out = concat_scores(model.task, model.classes.len(), validation.scores);
        if let Some(temperature) = model.pipeline.sections.temperature {
            temperature.apply(&mut held_out);
        }
        let held_out = all_outputs(model, &held_out);
        let scores = match predictor.forecaster() {
            // The training rows are history, which has no forecasts.
            Some(forecaster) => Scores::Values(forecaster.typical_values(rows.num_rows()).into()),
            None => predictor.scores(&rows)?,
        };
        let trained = all_outputs(model, &scores);
        let mut outputs = trained.iter().enumerate().map(|(at, (name, values))| {
            Distribution::of_output(name, values, held_out.get(at).map(|(_, values)| values))
        });
        let prediction = outputs.next().ok_or_else(no_rows)?;
        let probabilities: Vec<Distribution> = outputs.collect();

        let mut features: Vec<Distribution> = predictor.with_columns(&rows, None, |columns| {
            let fit = |(at, (name, r#type)): (usize, &(String, ColumnType))| {
                let values = Values::of_column(columns[at].as_ref()?, *r#type, rows.num_rows());
                Some(Distribution::of_feature(
                    name,
                    *r#type,
                    &values,
                    model.params.time_column() == Some(name.as_str()),
                ))
            };
            Ok(model.features.iter().enumerate().filter_map(fit).collect())
        })?;
        // Every time of a forecast is new.
        features.retain(|feature| {
            !model.capabilities().forecasts || model.params.time_column() != Some(&feature.name)
        });
        let importance = validation.importance.or_else(|| predictor.importance()).unwrap_or_default();
        let total: f64 = importance.values().map(|value| value.max(0.0)).sum();
        for feature in &mut features {
            let share = importance.get(&feature.name).map(|value| value.max(0.0) / total);
            feature.importance =
                share.filter(|share| share.is_finite()).map(|share| (share * 1e4).round() / 1e4);
        }
        features.shared_sort_by(|a, b| b.importance.unwrap_or(0.0).total_cmp(&a.importance.unwrap_or(0.0)));

        predictor.with_columns(&rows, None, |columns| {
            let by_name = columns_by_name(model, columns);
            mix::mark_correlated_bins(&mut features, |feature| {
                let values =
                    Values::of_column(by_name[feature.name.as_str()], feature.r#type, rows.num_rows());
                feature.bins.assign(&values).collect()
            });
            Ok(())
        })?;

        let json_bytes = |column: &Distribution| serde_json::to_vec(column).map_or(0, |json| json.len() + 1);
        let mut bytes = json_bytes(&prediction) + probabilities.iter().map(json_bytes).sum::<usize>();
        features.retain(|feature| {
            bytes += json_bytes(feature);
            bytes <= max_bytes
        });
        Ok(Self { prediction, features, probabilities, is_truncated: bytes > max_bytes })
    }

    /// Names the training's time column, which a baseline of release 0.2.0 treats as any other number.
    #[doc(hidden)]
    pub fn set_time_column(&mut self, name: &str) {
        for feature in &mut self.features {
            feature.is_time_column = feature.name == name;
        }
    }

    /// Returns a hash that tells this baseline's samples from those of a purged version with the same number.
    #[doc(hidden)]
    pub fn fingerprint(&self) -> u64 {
        self.columns().flat_map(|column| &column.counts).copied().fold(0, rng::draw)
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
        let mut counts = self.tally(predictor, rows, scores, limit, 0)?.counts.columns().to_vec();
        counts.truncate(1 + self.features.len());
        Ok(counts)
    }

    /// Like [`Self::count`], for rows that are drawn with `seed`. The counts of the probabilities follow.
    #[doc(hidden)]
    pub fn tally<M: Deref<Target = Model> + Sync>(
        &self,
        predictor: &Predictor<M>,
        rows: &RecordBatch,
        scores: &Scores,
        limit: usize,
        seed: u64,
    ) -> Result<Sample, PredictError> {
        let model = predictor.model();
        let drawn = draw(rows.num_rows(), limit, seed);
        let sample = take(rows, &drawn)?;
        let predicted =
            std::iter::once(&self.prediction).chain(&self.probabilities).zip(outputs(model, scores, &drawn));
        let mut predicted = predicted.map(|(column, (_, values))| column.bins.count(&values));
        let prediction = predicted.next();
        predictor.with_columns(&sample, None, |columns| {
            let by_name = columns_by_name(model, columns);
            let mut counts = Vec::from_iter(prediction);
            let mut trends = Vec::new();
            for feature in &self.features {
                let column = by_name.get(feature.name.as_str());
                let values =
                    column.map(|column| Values::of_column(column, feature.r#type, sample.num_rows()));
                counts.push(values.as_ref().map(|values| feature.bins.count(values)).unwrap_or_default());
                trends.push(values.as_ref().map(Trend::of).unwrap_or_default());
            }
            counts.extend(predicted);
            let mut tally = Sample::new(drawn.len() as u64, &BinCounts::new(counts), 1);
            tally.trends = trends;
            Ok(tally)
        })
    }
}
