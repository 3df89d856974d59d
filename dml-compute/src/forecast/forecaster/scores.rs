//! Scores a forecaster and the seasonal naive forecast on later values.

use dml_core::{Metric, recipe::Gaps};

use super::{Forecaster, Slot};
use crate::{
    forecast::{Columns, backtest::Errors},
    metrics::Report,
    table::RowErrors,
};

/// The errors on the rows that have been read, and the part of the forecast that those rows cover.
pub(crate) struct ScoredRows {
    own: Errors,
    naive: Errors,
    /// For each series with a row at any time, the steps of the horizon that have one. Otherwise it is empty.
    has_row: Vec<Vec<bool>>,
    /// The first and the last step with a value.
    first: i64,
    last: i64,
}

impl ScoredRows {
    pub(crate) fn new(forecaster: &Forecaster) -> Self {
        let has_row = vec![Vec::new(); forecaster.stored.series.len()];
        Self { own: Errors::default(), naive: Errors::default(), has_row, first: i64::MAX, last: i64::MIN }
    }

    fn push(&mut self, forecaster: &Forecaster, slot: Slot, forecast: f64, actual: f64) {
        let scale = forecaster.facts(slot).mase_scale;
        self.own.push(forecast, actual, scale);
        self.naive.push(forecaster.context(slot).naive[slot.index], actual, scale);
    }
}

impl Forecaster {
    /// Scores the forecasts of the rows that have one and a value in `actuals`. Other rows, and those with `errors`, are
    /// skipped, but their steps are no gaps.
    pub(crate) fn score(
        &self,
        columns: &Columns,
        actuals: &[f64],
        errors: &RowErrors,
        scored: &mut ScoredRows,
    ) {
        let mut failed = errors.iter().map(|(row, _)| row).peekable();
        let mut key = String::new();
        let mut found = Vec::new();
        for (row, actual) in actuals.iter().enumerate() {
            let has_failed = failed.next_if_eq(&row).is_some();
            let slot = self.locate(columns, row, &mut key).ok();
            let Some(&series) = self.indices.get(&key) else { continue };
            scored.has_row[series].resize(self.horizon(), false);
            if let Some(slot) = slot {
                scored.has_row[series][slot.index] = true;
            }
            let time = self.clock.read_row(columns, row);
            let Some(step) = time.and_then(|time| self.step_of(time)) else {
                // The row may be meant for any step, unless its time is clearly outside the horizon.
                let horizon = self.time(self.stored.origin)..self.time_of(self.horizon());
                if time.is_none_or(|time| horizon.contains(&time)) {
                    scored.has_row[series].fill(true);
                }
                continue;
            };
            if actual.is_finite() {
                scored.first = scored.first.min(step);
                scored.last = scored.last.max(step);
                found.extend(slot.filter(|_| !has_failed).map(|slot| (row, slot)));
            }
        }
        let known = Vec::from_iter(found.iter().flat_map(|(row, _)| self.known(columns, *row)));
        let values = self.values(&Vec::from_iter(found.iter().map(|(_, slot)| *slot)), &known);
        for ((row, slot), value) in found.into_iter().zip(values) {
            scored.push(self, slot, value, actuals[row]);
        }
    }

    /// Returns the steps that are zeros, because the rows that have been read lack them.
    fn zeros(&self, scored: &ScoredRows) -> Vec<Slot> {
        if self.options.gaps != Some(Gaps::Zero) {
            return Vec::new();
        }
        let is_gap = |slot: &Slot| {
            scored.has_row[slot.series].get(slot.index) == Some(&false)
                && (scored.first..=scored.last).contains(&(self.stored.origin + 1 + slot.index as i64))
        };
        (0..self.stored.series.len()).flat_map(|series| self.slots(series)).filter(is_gap).collect()
    }

    /// Returns the number of steps without a row that a [report](Self::report) would include.
    pub(crate) fn count_zeros(&self, scored: &ScoredRows) -> u64 {
        self.zeros(scored).len() as u64
    }

    /// Returns the forecaster's metrics, with the other's MASE as `seasonal_naive_mase`.
    pub(crate) fn report(&self, mut scored: ScoredRows) -> Report {
        let zeros = self.zeros(&scored);
        for (slot, value) in zeros.iter().zip(self.assumed_values(&zeros)) {
            scored.push(self, *slot, value, 0.0);
        }
        let mut report = scored.own.report();
        let naive = scored.naive.report().score(Metric::Mase);
        report.values.extend(naive.map(|mase| ("seasonal_naive_mase".into(), mase)));
        report
    }
}
