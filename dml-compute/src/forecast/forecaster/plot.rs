//! The points of one series' plot.

use dml_core::IntervalCoverage;

use super::{Forecaster, StoredSeries};
use crate::{
    forecast::{SeriesForecast, SeriesPoint, breakdown::PastForecast, columns::series_name},
    preprocess::calibration::Intervals,
};

/// The maximum number of names that a search returns.
const MAX_MATCHES: usize = 100;

/// The coverage of a plotted interval.
const PLOTTED_COVERAGE: f64 = 0.8;

impl Forecaster {
    /// Returns the series that is named `search`, or else the first whose name contains it.
    pub(crate) fn series(&self, search: &str) -> Option<SeriesForecast> {
        let names = self.stored.series.iter().map(|series| series_name(&series.key)).enumerate();
        let matches = Vec::from_iter(names.filter(|(_, name)| name.contains(search)));
        let (index, name) = matches.iter().find(|(_, name)| name == search).or(matches.first())?.clone();
        let StoredSeries { end, history, backtest, context, .. } = &self.stored.series[index];
        let origin = self.stored.origin;
        let is_latest =
            |past: &&PastForecast| past.series == index && past.origin == origin - self.horizon() as i64;
        let backtest =
            self.adjustments.backtest.iter().rfind(is_latest).map_or(backtest, |past| &past.forecasts);
        let first = end + 1 - history.len() as i64;
        let last = if context.is_some() { origin + self.horizon() as i64 } else { *end };
        let at = |values: &[f64], offset: i64| {
            values.get(usize::try_from(offset).ok()?).copied().filter(|value| !value.is_nan())
        };
        let point = |step: i64| SeriesPoint {
            time: self.clock.text(self.time(step)),
            actual: at(history, step - first),
            backtest: at(backtest, step - (origin + 1 - self.horizon() as i64)),
            ..SeriesPoint::default()
        };
        let mut points = Vec::from_iter((first..=last).map(point));
        let slots = Vec::from_iter(self.slots(index));
        let (values, effects) = self.values_and_effects(&slots, &self.assumed_known(&slots), None);
        let coverage = IntervalCoverage::new(PLOTTED_COVERAGE).filter(|coverage| {
            self.intervals.as_ref().is_some_and(|intervals| intervals.rows >= Intervals::min_rows(*coverage))
        });
        let bounds =
            coverage.map(|coverage| self.bounds(&slots, &values, &effects, coverage)).unwrap_or_default();
        for (number, (slot, value)) in slots.iter().zip(values).enumerate() {
            let point = points.get_mut((origin + 1 - first) as usize + slot.index)?;
            point.forecast = Some(value);
            point.interval = bounds.get(number).copied();
        }
        let matches = matches.into_iter().take(MAX_MATCHES).map(|(_, name)| name).collect();
        let assumes_covariates = self.booster.is_some() || self.adjustments.effects.uses_covariates();
        Some(SeriesForecast { name, matches, assumes_covariates, points })
    }
}
