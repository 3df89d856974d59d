//! Evaluates a forecaster of recipe 4, for which each row of a table is a value of its own.

use dml_core::recipe::Gaps;

use super::{Forecaster, Slot};
use crate::{forecast::Columns, metrics::Report, table::RowErrors};

/// The rows that have been read, and the part of the forecast that they cover.
pub(crate) struct RowScores<'a> {
    forecaster: &'a Forecaster,
    /// The forecast and the actual value of each scored row.
    values: Vec<(Slot, f64, f64)>,
    /// For each series with a row at any time, the steps of the horizon that have one. Otherwise it is empty.
    has_row: Vec<Vec<bool>>,
    /// The first and the last step with a value.
    first: i64,
    last: i64,
}

impl<'a> RowScores<'a> {
    pub(crate) fn new(forecaster: &'a Forecaster) -> Self {
        let has_row = vec![Vec::new(); forecaster.stored.series.len()];
        Self { forecaster, values: Vec::new(), has_row, first: i64::MAX, last: i64::MIN }
    }

    /// Scores the rows that have a forecast and a value in `actuals`. Other rows, and those with `errors`, are skipped, but
    /// their steps are no gaps.
    pub(crate) fn add(&mut self, columns: &Columns, actuals: &[f64], errors: &RowErrors) {
        let forecaster = self.forecaster;
        let mut failed = errors.iter().map(|(row, _)| row).peekable();
        let mut key = String::new();
        let mut found = Vec::new();
        for (row, actual) in actuals.iter().enumerate() {
            let has_failed = failed.next_if_eq(&row).is_some();
            let slot = forecaster.locate(columns, row, &mut key).ok();
            let Some(&series) = forecaster.indices.get(&key) else { continue };
            self.has_row[series].resize(forecaster.horizon(), false);
            if let Some(slot) = slot {
                self.has_row[series][slot.index] = true;
            }
            let time = forecaster.clock.read_row(columns, row);
            let Some(step) = time.and_then(|time| forecaster.step_of(time)) else {
                // The row may be meant for any step, unless its time is clearly outside the horizon.
                let horizon =
                    forecaster.time(forecaster.stored.origin)..forecaster.time_of(forecaster.horizon());
                if time.is_none_or(|time| horizon.contains(&time)) {
                    self.has_row[series].fill(true);
                }
                continue;
            };
            if actual.is_finite() {
                self.first = self.first.min(step);
                self.last = self.last.max(step);
                found.extend(slot.filter(|_| !has_failed).map(|slot| (row, slot)));
            }
        }
        let known = Vec::from_iter(found.iter().flat_map(|(row, _)| forecaster.known(columns, *row)));
        let forecasts = forecaster.values(&Vec::from_iter(found.iter().map(|(_, slot)| *slot)), &known);
        for ((row, slot), forecast) in found.into_iter().zip(forecasts) {
            self.values.push((slot, forecast, actuals[row]));
        }
    }

    /// Returns the metrics of the rows, and of the steps between them that are zeros.
    pub(crate) fn report(self) -> Report {
        let forecaster = self.forecaster;
        let is_zero = |slot: &Slot| {
            forecaster.options.gaps == Some(Gaps::Zero)
                && self.has_row[slot.series].get(slot.index) == Some(&false)
                && (self.first..=self.last).contains(&forecaster.step(slot.index))
        };
        let slots = (0..self.has_row.len()).flat_map(|series| forecaster.slots(series));
        let zeros = Vec::from_iter(slots.filter(is_zero));
        let forecasts = zeros.iter().zip(forecaster.assumed_values(&zeros));
        forecaster.report(self.values.into_iter().chain(forecasts.map(|(slot, value)| (*slot, value, 0.0))))
    }
}
