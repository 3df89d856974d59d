//! Sums a forecaster's errors on actual values for each step, so that a later table can replace single steps.

use std::collections::BTreeMap;

use dml_core::{Metric, Note};
use serde::{Deserialize, Serialize};

use super::{
    Forecaster,
    actuals::{Actuals, Matched, Pair},
};

/// The name of the mean of the forecasts minus the actual values.
pub const BIAS: &str = "bias";

/// The name of the MASE of repeating the last season.
pub const NAIVE_MASE: &str = "seasonal_naive_mase";

/// The sums from which the metrics of some forecasts follow. Deployments store them as JSON.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ErrorSums {
    /// The number of values.
    pub count: u64,
    error: f64,
    absolute: f64,
    squared: f64,
    /// The number of values whose series has a scale.
    scaled_count: u64,
    scaled: f64,
    naive_scaled: f64,
}

impl ErrorSums {
    /// Adds the sums of other values.
    pub fn merge(&mut self, other: &Self) {
        self.count += other.count;
        self.error += other.error;
        self.absolute += other.absolute;
        self.squared += other.squared;
        self.scaled_count += other.scaled_count;
        self.scaled += other.scaled;
        self.naive_scaled += other.naive_scaled;
    }

    /// Returns the metrics that are defined.
    pub fn metrics(&self) -> BTreeMap<String, f64> {
        let [count, scaled_count] = [self.count, self.scaled_count].map(|count| count as f64);
        let all = [
            (Metric::Mase.name(), self.scaled / scaled_count),
            (NAIVE_MASE, self.naive_scaled / scaled_count),
            (BIAS, self.error / count),
            (Metric::Mae.name(), self.absolute / count),
            (Metric::Rmse.name(), (self.squared / count).sqrt()),
        ];
        all.into_iter()
            .filter(|(_, value)| value.is_finite())
            .map(|(name, value)| (name.into(), value))
            .collect()
    }
}

/// The errors of all series at one step. Deployments store them as JSON.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StepErrors {
    /// The step after the origin, from 1.
    pub step: u32,
    /// The local time, as the model's summary spells it.
    pub time: String,
    /// The local time in milliseconds since 1970, unless times are integers.
    pub local_ms: Option<i64>,
    /// The number of the table's rows that were scored.
    pub rows: u64,
    /// The errors.
    pub sums: ErrorSums,
}

/// A forecaster's errors on one table.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TableErrors {
    /// The steps that have actual values, in order.
    pub steps: Vec<StepErrors>,
    /// The reason why a successor should not be trained on this table alone, if there is one.
    pub history_gap: Option<String>,
    /// Notes on the rows.
    pub notes: Vec<Note>,
}

impl Forecaster {
    /// Fails if the table has a row that training would refuse, or if it would make every series 0.
    pub(crate) fn step_errors(&self, actuals: Actuals) -> Result<TableErrors, String> {
        if let Some(reason) = actuals.invalid {
            return Err(reason);
        }
        let Matched { pairs, steps, mut notes } = actuals.matched();
        let active = (0..self.stored.series.len()).filter(|series| self.slots(*series).next().is_some());
        let present = active.filter(|series| actuals.has_series(*series)).count() as u64;
        if present == 0 && !pairs.is_empty() {
            return Err(format!(
                "the table has none of the model's series: check the spelling of the values in {}",
                self.options.series.join(", ")
            ));
        }
        let volume = |is_counted: &dyn Fn(&Pair) -> bool| -> f64 {
            pairs.iter().filter(|pair| is_counted(pair)).map(|pair| pair.forecast.abs()).sum()
        };
        if 2.0 * volume(&|pair| pair.rows == 0 && !actuals.has_series(pair.slot.series)) > volume(&|_| true) {
            let message = "the series with most of the forecast have no row, and count as 0; if the table has only some \
                           series, add one that has all";
            notes.push(Note::warning("partial-actuals", message));
        }

        let mut sums = vec![ErrorSums::default(); self.horizon()];
        let mut step_rows = vec![0; self.horizon()];
        for Pair { slot, forecast, actual, rows } in pairs {
            step_rows[slot.index] += u64::from(rows);
            let mase_scale = self.facts(slot).mase_scale;
            let scale = |error: f64| mase_scale.map_or(0.0, |scale| error.abs() / scale);
            let error = forecast - actual;
            sums[slot.index].merge(&ErrorSums {
                count: 1,
                error,
                absolute: error.abs(),
                squared: error * error,
                scaled_count: mase_scale.is_some().into(),
                scaled: scale(error),
                naive_scaled: scale(self.context(slot).naive[slot.index] - actual),
            });
        }
        if sums.iter().any(|sums| !(sums.squared + sums.scaled + sums.naive_scaled).is_finite()) {
            return Err("the values are too large to be scored: check their column".into());
        }
        let step = |(index, sums): (usize, ErrorSums)| {
            let time = self.time_of(index);
            let local_ms = self.clock.has_dates().then_some(time);
            StepErrors {
                step: index as u32 + 1,
                time: self.clock.text(time),
                local_ms,
                rows: step_rows[index],
                sums,
            }
        };
        let history_gap = self.history_gap(steps, present, actuals.revision());
        let steps = sums.into_iter().enumerate().filter(|(_, sums)| sums.count > 0).map(step).collect();
        Ok(TableErrors { steps, history_gap, notes })
    }

    /// Compares the model's history with a table that covers these steps, and this many of the series, and has revised
    /// this share of its values.
    fn history_gap(&self, steps: std::ops::Range<i64>, series: u64, revision: f64) -> Option<String> {
        /// Late returns and corrections change less of the history.
        const MAX_REVISION: f64 = 0.2;
        let summary = &self.summary;
        // Only the date of a time with an offset can be parsed.
        let mut spellings = [Some(summary.start.as_str()), summary.start.get(..10)].into_iter().flatten();
        let start = spellings.find_map(|text| self.clock.parse_end(text).ok());
        let start = start.and_then(|time| self.stored.layout.calendar.period(time));
        let history = start.map_or(0, |start| self.stored.origin + 1 - start);
        let covered = (steps.end - steps.start).max(0);
        if covered == 0 || steps.end <= self.stored.origin {
            Some(format!("the model's history ends at {}, and the table ends earlier", summary.origin))
        } else if 2 * covered < history {
            Some(format!(
                "the model's history has {history} steps from {} on, and the table only {covered}",
                summary.start
            ))
        } else if 2 * series < summary.series_count {
            Some(format!(
                "the model has {} series, and the table only {series} of them",
                summary.series_count
            ))
        } else if revision > MAX_REVISION {
            Some(format!(
                "its values before {} differ from the model's by {:.0} %, as those of another sheet or of renamed series would",
                summary.origin,
                100.0 * revision
            ))
        } else {
            None
        }
    }
}
