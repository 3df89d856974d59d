//! The training range of numbers and dates, and the values that lie far outside it.
//!
//! A model file stores no minimum or maximum, so the range is estimated unless the training dataset is at hand.

use std::collections::BTreeMap;

use chrono::DateTime;
use dml_core::ColumnType;
use serde::{Deserialize, Serialize};

use super::Model;
use crate::{
    preprocess::{pipeline::FeatureEncoding, prepare::ColumnValues},
    registry::AnyModel,
    table::{ColumnView, Note, SignatureColumn, ValueRange, counted},
};

/// Distance from an exact range, in multiples of its width, from which a value is far outside it.
const EXACT_MARGIN: f64 = 3.0;

/// The same for the range of a feature's split thresholds, which leaves out the tails of the distribution.
const SPLIT_MARGIN: f64 = 20.0;

/// The same for the estimated range of dates.
const DATE_MARGIN: f64 = 8.0;

/// Minimum margin for dates, so that the passing of time causes no warning.
const MIN_DATE_MARGIN_MS: f64 = 50.0 * 365.25 * DAY_MS;

const DAY_MS: f64 = 86_400_000.0;

/// Number of distinct thresholds below which they say too little about a feature's range.
const MIN_THRESHOLDS: usize = 5;

/// Estimates the ranges of standardized features.
pub(super) fn estimate_from_moments(model: &Model, columns: &mut [SignatureColumn]) {
    // None of n values is more than sqrt(n) standard deviations from their mean (Samuelson 1968, "How deviant can you be?").
    let deviations = (model.rows as f64).sqrt().clamp(10.0, 100.0);
    for (feature, column) in model.pipeline.columns().iter().zip(columns) {
        // Counts are encoded with a mean of 0 and a standard deviation of 1, whatever their values.
        if let FeatureEncoding::Standard { mean, std } = feature.code
            && (mean, std) != (0.0, 1.0)
        {
            if column.r#type == ColumnType::DateTime {
                let day = column.format.recover_time_of_day(mean, mean);
                column.widen(None, day);
            }
            add_estimate(column, (mean - 2.0 * std, mean + 2.0 * std), (deviations - 2.0) * std);
        }
    }
}

/// Estimates the ranges of the features that trees split.
pub(super) fn estimate_from_splits(model: &Model, fitted: &dyn AnyModel, columns: &mut [SignatureColumn]) {
    let mut thresholds = vec![(f64::INFINITY, f64::NEG_INFINITY, Vec::new()); model.pipeline.width()];
    fitted.for_each_split(&mut |encoded, threshold| {
        // The largest threshold separates missing values from all others.
        if let Some((min, max, distinct)) =
            thresholds.get_mut(encoded).filter(|_| threshold.abs() < f64::from(f32::MAX))
        {
            *min = min.min(threshold);
            *max = max.max(threshold);
            if distinct.len() < MIN_THRESHOLDS && !distinct.contains(&threshold) {
                distinct.push(threshold);
            }
        }
    });
    let mut encoded = 0;
    for (at, (feature, column)) in model.pipeline.columns().iter().zip(columns).enumerate() {
        if let Some((min, max, distinct)) = thresholds.get(encoded)
            && feature.code == FeatureEncoding::Number
            && distinct.len() == MIN_THRESHOLDS
        {
            add_estimate(column, (*min, *max), SPLIT_MARGIN * (max - min));
        }
        if let Some((min, max, _)) = thresholds.get(encoded)
            && feature.code == FeatureEncoding::Number
            && column.r#type == ColumnType::DateTime
        {
            let day = column.format.recover_time_of_day(*min, *max);
            column.widen(None, day);
        }
        encoded += model.pipeline.feature_width(at);
    }
}

/// Returns a column of a sparse matrix. Its values spread from zero, however close together its thresholds are.
pub(super) fn including_zero(column: &SignatureColumn) -> SignatureColumn {
    let mut column = column.clone();
    let margin = column.range.map_or(0.0, |range| SPLIT_MARGIN * range.max.max(-range.min));
    column.widen(None, Some((-margin, margin)));
    column
}

fn add_estimate(column: &mut SignatureColumn, (min, max): (f64, f64), margin: f64) {
    let rounded = |value: f64| format!("{value:.3e}").parse().unwrap_or(value);
    let range = ValueRange::estimate(rounded(min), rounded(max));
    if column.r#type.is_numeric() && (range.max - range.min).is_finite() {
        column.widen(Some(range), Some((min - margin, max + margin)));
    }
    let is_time_of_day = column.r#type == ColumnType::DateTime && -DAY_MS <= min && max <= 2.0 * DAY_MS;
    if let Some(unit) = unit_ms(column.r#type).filter(|_| !is_time_of_day) {
        let margin = (DATE_MARGIN * (max - min)).max(MIN_DATE_MARGIN_MS / unit);
        column.widen(None, Some((min - margin, max + margin)));
    }
}

/// Returns the unit in which a date or a date-time is encoded, in milliseconds.
fn unit_ms(r#type: ColumnType) -> Option<f64> {
    match r#type {
        ColumnType::Date => Some(DAY_MS),
        ColumnType::DateTime => Some(1.0),
        ColumnType::Integer | ColumnType::Float | ColumnType::Boolean | ColumnType::Text => None,
    }
}

/// Returns the values beyond which a column is far outside its training range, if they are known.
pub(super) fn bounds(column: &SignatureColumn) -> Option<(f64, f64)> {
    let exact = column.range.filter(|range| !range.estimated).map(|range| {
        let margin = EXACT_MARGIN * (range.max - range.min);
        (range.min - margin, range.max + margin)
    });
    exact.or(column.plausible).filter(|(low, high)| low < high)
}

/// Returns the positions of the values that match, which should be rare.
fn positions<T: Copy>(values: &[T], matches: impl Fn(T) -> bool) -> Vec<usize> {
    const BLOCK: usize = 64;
    let mut found = Vec::new();
    for (first, block) in (0..).step_by(BLOCK).zip(values.chunks(BLOCK)) {
        // This loop does not stop early, so that it is vectorized.
        if block.iter().fold(false, |any, value| any | matches(*value)) {
            found.extend((first..).zip(block).filter(|(_, value)| matches(**value)).map(|(at, _)| at));
        }
    }
    found
}

/// The values that lie far outside the training range, by column.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct RangeReport(BTreeMap<String, Outliers>);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Outliers {
    rows: u64,
    first: f64,
    /// `None` for dates and times of day.
    range: Option<ValueRange>,
    /// `first` as a date. `None` for numbers and times of day.
    date: Option<String>,
}

impl RangeReport {
    pub(super) fn check(&mut self, column: &SignatureColumn, values: &ColumnValues, rows: usize) {
        let range = column.range;
        let Some((low, high)) = bounds(column) else { return };
        let is_outside = |value: f64| (value < low) | (value > high);
        let suspects = match values {
            ColumnValues::Column(ColumnView::Float(array)) => positions(array.values(), is_outside),
            ColumnValues::Column(ColumnView::Integer(array)) => {
                positions(array.values(), |value| is_outside(value as f64))
            }
            ColumnValues::Column(_) | ColumnValues::Sampled(_) => (0..rows).collect(),
        };
        let numbers = suspects.into_iter().filter_map(|row| values.number(row));
        let mut outliers = numbers.filter(|value| is_outside(*value));
        if let Some(first) = outliers.next() {
            let date = unit_ms(column.r#type)
                .filter(|unit| (high - low) * unit > DAY_MS)
                .and_then(|unit| DateTime::from_timestamp_millis((first * unit) as i64))
                .map(|instant| instant.date_naive().to_string());
            self.add(column.name.clone(), Outliers { rows: 1 + outliers.count() as u64, first, range, date });
        }
    }

    fn add(&mut self, column: String, outliers: Outliers) {
        self.0.entry(column).and_modify(|own| own.rows += outliers.rows).or_insert(outliers);
    }

    pub(super) fn merge(&mut self, later: Self) {
        later.0.into_iter().for_each(|(column, outliers)| self.add(column, outliers));
    }

    pub(super) fn notes(&self) -> impl Iterator<Item = Note> {
        self.0.iter().map(|(column, Outliers { rows, first, range, date })| {
            let rows = counted(*rows, "row");
            let example = if first.abs() < 1e15 { first.to_string() } else { format!("{first:e}") };
            let message = match (range, date) {
                (Some(range), _) if range.estimated => format!(
                    "{rows} with a value far outside the training range ({range}, an estimate that omits rare values), such as {example}; check the unit and the format"
                ),
                (Some(range), _) => format!(
                    "{rows} with a value far outside the training range ({range}), such as {example}; check the unit and the format"
                ),
                (None, Some(date)) => format!(
                    "{rows} with a date far outside the estimated training range, such as {date}; check the year"
                ),
                (None, None) => format!(
                    "{rows} with a date, but the model was trained on times of day; send only the time, such as 08:30"
                ),
            };
            Note::warning("outside-training-range", message).in_column(column)
        })
    }
}
