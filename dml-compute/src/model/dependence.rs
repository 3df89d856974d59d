//! Partial dependence: the mean prediction when one feature has the same value in every row (Friedman 2001, "Greedy
//! function approximation: a gradient boosting machine").

use std::{cmp::Reverse, collections::BTreeMap, io, ops::Deref};

use arrow_array::{Array, RecordBatch, UInt32Array};
use arrow_schema::ArrowError;
use arrow_select::take::{take, take_record_batch};
use dml_core::{ColumnType, Recipe, rng::uniform, sort::SharedSort};
use ndarray::ArrayView1;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{Model, PredictError, Predictor};
use crate::{
    error::WorkError,
    learner::Scores,
    preprocess::prepare::ColumnValues,
    table::{Cell, ColumnView, TableError, concat, to_json_rows},
};

/// Maximum number of values of the feature.
const MAX_POINTS: usize = 20;

/// Maximum length of a category, which is repeated in every row.
const MAX_CATEGORY_BYTES: usize = 1024;

/// The partial dependence of a model on one feature.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PartialDependence {
    /// The feature.
    pub feature: String,
    /// The number of rows in each mean.
    pub rows: u64,
    /// The column that weights the means: the model's sample weights, if the table has them.
    pub weight: Option<String>,
    /// Up to 20 values that occur in those rows: the most frequent categories, or else increasing quantiles.
    pub values: Vec<Json>,
    /// The class labels. Empty for regression.
    pub classes: Vec<String>,
    /// For each value, the mean probability of each class, or else the mean prediction.
    pub means: Vec<Vec<f64>>,
}

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    /// Computes the partial dependence on one of [`Model::required_inputs`]. It uses a reproducible sample of about this
    /// `fraction` of the rows, which it holds in memory.
    pub fn partial_dependence(
        &self,
        feature: &str,
        batches: impl IntoIterator<Item = Result<RecordBatch, PredictError>>,
        fraction: f64,
    ) -> Result<PartialDependence, PredictError> {
        let model = self.model();
        let position = model.required_inputs().iter().position(|(name, _)| name == feature);
        let unused =
            || WorkError::Input(format!("the model uses no feature '{feature}': choose one of its inputs"));
        let position = position.ok_or_else(unused)?;
        let mut weight = Recipe::from_params(&model.params).weight;
        let mut weights: Vec<f64> = Vec::new();
        let mut parts = Vec::new();
        for (seed, batch) in (0_u64..).zip(batches) {
            let batch = batch?;
            weight = weight.filter(|name| batch.column_by_name(name).is_some());
            let column = weight.as_deref().map(|name| ColumnValues::by_name(&batch, name, ColumnType::Float));
            let column = column.transpose()?;
            let weight_of =
                |row: &u32| column.map_or(1.0, |column| column.number(*row as usize).unwrap_or(0.0));
            let rows = (0..batch.num_rows() as u32).filter(|row| uniform(seed, u64::from(*row)) < fraction);
            let rows = Vec::from_iter(rows.filter(|row| weight_of(row) > 0.0));
            weights.extend(rows.iter().map(weight_of));
            let inputs = model.cast_inputs(&batch)?;
            parts.push(take_record_batch(&inputs, &UInt32Array::from(rows)).map_err(arrow_error)?);
        }
        let mut dependence = PartialDependence {
            feature: feature.into(),
            rows: weights.len() as u64,
            weight,
            values: Vec::new(),
            classes: model.classes.clone(),
            means: Vec::new(),
        };
        if parts.is_empty() {
            return Ok(dependence);
        }
        let sample = concat(&parts);
        let column: &dyn Array = sample.column(position).as_ref();
        let alone = sample.project(&[position]).map_err(arrow_error)?;
        let total: f64 = weights.iter().sum();
        let mean = |scores: ArrayView1<f64>| {
            scores.iter().zip(&weights).map(|(score, weight)| score * weight).sum::<f64>() / total
        };
        for row in grid_rows(column) {
            let repeated = UInt32Array::from(vec![row as u32; sample.num_rows()]);
            let mut columns = sample.columns().to_vec();
            columns[position] = take(column, &repeated, None).map_err(arrow_error)?;
            let changed = RecordBatch::try_new(sample.schema(), columns).map_err(arrow_error)?;
            dependence.means.push(match self.scores(&changed)? {
                Scores::Values(values) => vec![mean(values.view())],
                Scores::Probabilities(all) => all.columns().into_iter().map(mean).collect(),
            });
            let value = to_json_rows(&alone.slice(row, 1)).pop().and_then(|mut row| row.remove(feature));
            dependence.values.push(value.unwrap_or_default());
        }
        Ok(dependence)
    }
}

fn arrow_error(error: ArrowError) -> TableError {
    io::Error::other(error).into()
}

/// Returns one row for each of [`PartialDependence::values`].
fn grid_rows(column: &dyn Array) -> Vec<usize> {
    let view = ColumnView::new(column).expect("inputs have supported types");
    let mut categories = BTreeMap::<&str, Vec<usize>>::new();
    let mut numbers: Vec<(f64, usize)> = Vec::new();
    for row in 0..column.len() {
        match view.cell(row) {
            Cell::Text(text) if text.len() <= MAX_CATEGORY_BYTES => {
                categories.entry(text).or_default().push(row)
            }
            Cell::Float(number) if number.is_finite() => numbers.push((number, row)),
            Cell::Integer(number) | Cell::DateTime(number) => numbers.push((number as f64, row)),
            Cell::Date(days) => numbers.push((days.into(), row)),
            Cell::Boolean(flag) => numbers.push((flag.into(), row)),
            Cell::Missing | Cell::Text(_) | Cell::Float(_) => {}
        }
    }
    if numbers.is_empty() {
        let mut by_frequency: Vec<Vec<usize>> = categories.into_values().collect();
        by_frequency.shared_sort_by_key(|rows| Reverse(rows.len()));
        return by_frequency.iter().take(MAX_POINTS).map(|rows| rows[0]).collect();
    }
    numbers.sort_by(|a, b| a.0.total_cmp(&b.0));
    if numbers.chunk_by(|a, b| a.0 == b.0).count() > MAX_POINTS {
        // The middles of equally full bins leave out the outliers.
        let middles = (0..MAX_POINTS).map(|bin| numbers[(2 * bin + 1) * numbers.len() / (2 * MAX_POINTS)]);
        numbers = middles.collect();
    }
    numbers.chunk_by(|a, b| a.0 == b.0).map(|equal| equal[0].1).collect()
}
