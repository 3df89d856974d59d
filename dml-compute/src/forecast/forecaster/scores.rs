//! Scores a forecaster and the seasonal naive forecast on later values.

use arrow_array::ArrayRef;
use dml_core::{IntervalCoverage, Metric, Note};

use super::{
    Forecaster, Slot,
    actuals::{Actuals, Matched, Pair},
};
use crate::{
    forecast::{Columns, ZoneStyle, backtest::Errors, clock::LocalTime},
    metrics::Report,
    table::RowErrors,
};

/// The codes of an evaluation's notes on the rows that it has left out, or has taken for zeros.
#[doc(hidden)]
pub const UNSCORED_ROWS: [&str; 6] =
    ["early-dates", "invalid-rows", "partial-actuals", "period-dropped", "series-unknown", "stray-dates"];

/// The rows of a table that a forecaster is scored on.
pub(crate) struct ScoredRows<'a> {
    forecaster: &'a Forecaster,
    actuals: Actuals<'a>,
}

/// The forecast and the actual value of one series and step.
pub(crate) struct ScoredStep {
    /// The index of the series in its model.
    pub(crate) series: usize,
    index: usize,
    /// The local time.
    pub(crate) time: i64,
    pub(crate) forecast: f64,
    pub(crate) actual: f64,
    pub(crate) mase_scale: Option<f64>,
    /// Set if the value is 0 because the table has no row for it.
    pub(crate) is_gap: bool,
}

impl ScoredStep {
    fn slot(&self) -> Slot {
        Slot { series: self.series, index: self.index }
    }
}

impl<'a> ScoredRows<'a> {
    pub(crate) fn new(forecaster: &'a Forecaster) -> Self {
        Self { forecaster, actuals: Actuals::new(forecaster) }
    }

    /// Adds rows, whose targets are `values`. Those with `errors` are not scored, but their steps are no gaps.
    pub(crate) fn add(&mut self, columns: &Columns, values: &[f64], errors: &RowErrors) {
        self.actuals.add(columns, values, errors);
    }

    /// Fails if a row that training would refuse makes a value wrong, and warns if it only leaves one out. Without
    /// `refuses_duplicates`, several rows may have the same series and step.
    pub(crate) fn check(&self, refuses_duplicates: bool) -> Result<Option<Note>, String> {
        let duplicate = self.actuals.duplicate.as_ref().filter(|_| refuses_duplicates);
        match duplicate.or(self.actuals.invalid.as_ref()) {
            Some(reason) if duplicate.is_some() || self.forecaster.options.aggregate.is_some() => {
                Err(reason.clone())
            }
            Some(reason) => {
                Ok(Some(Note::warning("invalid-rows", format!("some rows are not scored: {reason}"))))
            }
            None => Ok(None),
        }
    }

    /// Returns the steps that have a value, by series and time, and notes on the other rows.
    pub(crate) fn steps(&self) -> (Vec<ScoredStep>, Vec<Note>) {
        let forecaster = self.forecaster;
        let Matched { mut pairs, mut notes, .. } = self.actuals.matched();
        let is_absent = |pair: &Pair| !self.actuals.has_series(pair.slot.series);
        // A list of orders lacks the series that sold nothing, whereas a table of steps may be about some series only.
        let counts_absent = forecaster.options.aggregate.is_some() && !pairs.iter().all(is_absent);
        // An invalid row may be meant for any step.
        pairs.retain(|pair| {
            pair.rows > 0 || self.actuals.invalid.is_none() && (counts_absent || !is_absent(pair))
        });
        let excess = |pair: &Pair| if is_absent(pair) { pair.forecast.abs() } else { -pair.forecast.abs() };
        if pairs.iter().map(excess).sum::<f64>() > 0.0 {
            let message = "the series with most of the forecast have no row, and count as 0; if the table has only some \
                           series, use one that has all";
            notes.push(Note::warning("partial-actuals", message));
        }
        let step = |Pair { slot, forecast, actual, rows }| ScoredStep {
            series: slot.series,
            index: slot.index,
            time: forecaster.time_of(slot.index),
            forecast,
            actual,
            mase_scale: forecaster.facts(slot).mase_scale,
            is_gap: rows == 0,
        };
        (pairs.into_iter().map(step).collect(), notes)
    }

    /// Returns the metrics, and the notes of [`Self::steps`].
    pub(crate) fn report(&self) -> (Report, Vec<Note>) {
        let (steps, notes) = self.steps();
        (self.forecaster.report(steps.iter().map(|step| (step.slot(), step.forecast, step.actual))), notes)
    }

    /// Returns the key of a step's series, which is the same in every model with these series columns.
    pub(crate) fn key(&self, step: &ScoredStep) -> &'a str {
        &self.forecaster.stored.series[step.series].key
    }

    /// Returns the series of each row if the model has it, with the time of the row's step if that has a forecast.
    pub(crate) fn places(&self, columns: &Columns) -> Vec<Option<(usize, Option<i64>)>> {
        let mut key = String::new();
        let place = |row| {
            let slot = self.forecaster.locate(columns, row, &mut key).ok();
            Some((*self.forecaster.indices.get(&key)?, slot.map(|slot| self.forecaster.time_of(slot.index))))
        };
        (0..columns.rows).map(place).collect()
    }

    /// Returns the prediction interval of each step. The model must have intervals.
    pub(crate) fn bounds(&self, steps: &[&ScoredStep], coverage: IntervalCoverage) -> Vec<[f64; 2]> {
        let forecaster = self.forecaster;
        let slots = Vec::from_iter(steps.iter().map(|step| step.slot()));
        let effect = |step: &&ScoredStep| match step.is_gap {
            true => forecaster.effect(step.slot(), &forecaster.assumed_known(&[step.slot()]), None),
            false => forecaster.effect(step.slot(), self.actuals.known(step.slot()), None),
        };
        let values = Vec::from_iter(steps.iter().map(|step| step.forecast));
        forecaster.bounds(&slots, &values, &Vec::from_iter(steps.iter().map(effect)), coverage)
    }
}

impl Forecaster {
    /// Returns the metrics of some forecasts and their actual values, with the seasonal naive forecast's MASE.
    pub(super) fn report(&self, values: impl Iterator<Item = (Slot, f64, f64)>) -> Report {
        let [mut own, mut naive] = [Errors::default(), Errors::default()];
        for (slot, forecast, actual) in values {
            let mase_scale = self.facts(slot).mase_scale;
            own.push(forecast, actual, mase_scale);
            naive.push(self.context(slot).naive[slot.index], actual, mase_scale);
        }
        let mut report = own.report();
        let naive = naive.report().score(Metric::Mase);
        report.values.extend(naive.map(|mase| ("seasonal_naive_mase".into(), mase)));
        report
    }

    /// Formats a local time.
    pub(crate) fn time_text(&self, time: i64) -> String {
        self.clock.text(time)
    }

    /// Returns the local times of the horizon, and the same as a column.
    pub(crate) fn horizon_times(&self) -> (Vec<i64>, ArrayRef) {
        let times = Vec::from_iter((0..self.horizon()).map(|index| self.time_of(index)));
        let local = Vec::from_iter(times.iter().map(|time| LocalTime { local: *time, is_repetition: false }));
        (times, self.clock.column(&local, ZoneStyle::default()))
    }
}
