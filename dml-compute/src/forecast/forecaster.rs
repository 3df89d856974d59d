//! A trained forecaster: its stored form, and its predictions.

mod scores;

use std::sync::Arc;

use arrow_array::{ArrayRef, Float64Array, RecordBatch, StringArray};
use dml_core::{ColumnType, ForecastOptions, IntervalCoverage, Note};
use rayon::prelude::*;
use serde::{Deserialize, Serialize};

pub(crate) use self::scores::ScoredRows;
use super::{
    Clock, Columns, Forecast, ForecastSummary, MAX_FORECASTS, MAX_HORIZON, MAX_SEASON, SeriesForecast,
    SeriesPoint,
    booster::Booster,
    columns::{KEY_END, describe_series, number, series_name},
    features::{Context, Layout},
};
use crate::{
    WorkError,
    preprocess::{calibration::Intervals, prepare::ColumnValues},
    table::{self, Cell, CellMap, ColumnView, TableError, counted},
};

/// The maximum number of names that a search returns.
const MAX_MATCHES: usize = 100;

/// The coverage of a plotted interval.
const PLOTTED_COVERAGE: f64 = 0.8;

/// The `learner` of a model file.
#[derive(Serialize, Deserialize)]
pub(super) struct Stored {
    /// The [`ForecastSummary`] as JSON.
    pub(super) summary: String,
    pub(super) time_type: ColumnType,
    pub(super) key_types: Vec<ColumnType>,
    /// The sorted categories of each known covariate, or none if they are not listed.
    pub(super) categories: Vec<Vec<String>>,
    pub(super) layout: Layout,
    pub(super) origin: i64,
    pub(super) is_nonnegative: bool,
    /// Only a model with known covariates needs its booster.
    pub(super) booster: Option<Vec<u8>>,
    pub(super) weight: f64,
    pub(super) series: Vec<StoredSeries>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredSeries {
    pub(super) key: String,
    /// The step of the last value.
    pub(super) end: i64,
    /// The values up to that step, for plots.
    pub(super) history: Vec<f64>,
    /// The backtest's forecast of the last horizon, for plots.
    pub(super) backtest: Vec<f64>,
    /// `None` if the series has ended.
    pub(super) context: Option<Context>,
}

/// A forecaster that is loaded for prediction.
pub(crate) struct Forecaster {
    stored: Stored,
    pub(crate) summary: ForecastSummary,
    pub(crate) options: ForecastOptions,
    clock: Clock,
    indices: CellMap<String, usize>,
    booster: Option<Booster>,
    intervals: Option<Intervals>,
}

/// A series that has a forecast, and the index of a step within the horizon.
#[derive(Clone, Copy)]
struct Slot {
    series: usize,
    index: usize,
}

/// The reason why a row has no forecast.
enum Outside {
    UnknownSeries,
    Ended(i64),
    NoTime,
    OffCalendar(i64),
    Past(i64),
    Beyond(i64),
}

/// The known covariates of every series and step, as far as they have been read.
pub(crate) struct FutureValues {
    known: Vec<f32>,
    is_given: Vec<bool>,
    /// The number of rows of series without history, and the lowest of their keys.
    unknown: Option<(u64, String)>,
}

impl Forecaster {
    pub(crate) fn load(
        bytes: &[u8],
        options: ForecastOptions,
        intervals: Option<Intervals>,
    ) -> Result<Self, WorkError> {
        let corrupt = |why: String| WorkError::Corrupt { what: "a forecaster", why };
        let mut stored: Stored = postcard::from_bytes(bytes).map_err(|error| corrupt(error.to_string()))?;
        let horizon = options.horizon as usize;
        let is_consistent = |series: &StoredSeries| {
            let silence = stored.origin.saturating_sub(series.end);
            series.context.as_ref().is_none_or(|context| {
                [context.base.len(), context.naive.len()] == [horizon; 2]
                    && (0..i64::from(MAX_SEASON.max(MAX_HORIZON))).contains(&silence)
            })
        };
        let is_valid = (1..=MAX_HORIZON).contains(&options.horizon)
            && stored.series.len() * horizon <= MAX_FORECASTS
            && stored.layout.calendar.is_valid()
            && [stored.key_types.len(), stored.categories.len()]
                == [options.series.len(), options.known.len()]
            && stored.series.iter().all(is_consistent);
        if !is_valid {
            return Err(corrupt("its series do not match its options".into()));
        }
        Ok(Self {
            summary: serde_json::from_str(&stored.summary).map_err(|error| corrupt(error.to_string()))?,
            clock: Clock::new(stored.time_type, options.timezone.as_deref()).map_err(corrupt)?,
            indices: stored.series.iter().map(|series| series.key.clone()).zip(0..).collect(),
            booster: stored.booster.take().map(Booster::load).transpose()?,
            stored,
            options,
            intervals,
        })
    }

    fn horizon(&self) -> usize {
        self.options.horizon as usize
    }

    fn time(&self, step: i64) -> i64 {
        self.stored.layout.calendar.time(step)
    }

    fn time_of(&self, index: usize) -> i64 {
        self.time(self.stored.origin + 1 + index as i64)
    }

    fn context(&self, slot: Slot) -> &Context {
        self.stored.series[slot.series].context.as_ref().expect("a slot's series has not ended")
    }

    /// Returns the steps of a series, without those that daylight saving skips.
    fn slots(&self, series: usize) -> impl Iterator<Item = Slot> {
        let count = if self.stored.series[series].context.is_some() { self.horizon() } else { 0 };
        let is_skipped =
            |index| self.stored.layout.calendar.is_intraday() && self.clock.is_skipped(self.time_of(index));
        (0..count).filter(move |index| !is_skipped(*index)).map(move |index| Slot { series, index })
    }

    /// Finds the slot of a row, and leaves its key in `key`.
    fn locate(&self, columns: &Columns, row: usize, key: &mut String) -> Result<Slot, Outside> {
        columns.write_key(row, key);
        let series = *self.indices.get(key).ok_or(Outside::UnknownSeries)?;
        let StoredSeries { end, context, .. } = &self.stored.series[series];
        context.as_ref().ok_or(Outside::Ended(*end))?;
        let time = self.clock.read(columns.time.cell(row)).ok_or(Outside::NoTime)?;
        let step = self.stored.layout.calendar.step(time).ok_or(Outside::OffCalendar(time))?;
        let index = usize::try_from(step - self.stored.origin - 1).map_err(|_| Outside::Past(time))?;
        if index < self.horizon() { Ok(Slot { series, index }) } else { Err(Outside::Beyond(time)) }
    }

    fn explain(&self, outside: &Outside, key: &str) -> String {
        let ForecastSummary { frequency, from, until, .. } = &self.summary;
        let series = describe_series(key);
        let text = |time: &i64| self.clock.text(*time);
        match outside {
            Outside::UnknownSeries => {
                format!("{series} has no history: check its spelling, or train again once it has a value")
            }
            Outside::Ended(step) => {
                format!("{series} ended at {}, so it has no forecast", text(&self.time(*step)))
            }
            Outside::NoTime => {
                format!("'{}' is missing or invalid: give a time from {from} to {until}", self.summary.time)
            }
            Outside::OffCalendar(time) => {
                format!("{} is no step of the forecast, which runs {frequency} from {from}", text(time))
            }
            Outside::Past(time) => {
                format!("{} is part of the history: the forecast runs from {from} to {until}", text(time))
            }
            Outside::Beyond(time) => format!(
                "{} is beyond the horizon, which ends at {until}: retrain on newer values, or with a longer horizon",
                text(time)
            ),
        }
    }

    /// Returns the index and the error of each row that has no forecast.
    pub(crate) fn row_errors(&self, columns: &Columns) -> Vec<(usize, String)> {
        let mut key = String::new();
        let error = |row| {
            self.locate(columns, row, &mut key).err().map(|outside| (row, self.explain(&outside, &key)))
        };
        (0..columns.rows).filter_map(error).collect()
    }

    fn locate_all(&self, columns: &Columns) -> Result<Vec<Slot>, TableError> {
        let mut key = String::new();
        let locate = |row| {
            self.locate(columns, row, &mut key)
                .map_err(|outside| TableError::outside_forecast(row, self.explain(&outside, &key)))
        };
        (0..columns.rows).map(locate).collect()
    }

    /// Returns the known covariates of a row. A category that training lacked is a missing value.
    fn known<'a>(&'a self, columns: &'a Columns, row: usize) -> impl Iterator<Item = f32> + 'a {
        columns.known.iter().zip(&self.stored.categories).map(move |(column, categories)| {
            let cell = column.cell(row);
            let is_unseen = |text| {
                !categories.is_empty()
                    && categories.binary_search_by(|known| known.as_str().cmp(text)).is_err()
            };
            if matches!(cell, Cell::Text(text) if is_unseen(text)) { f32::NAN } else { number(cell) as f32 }
        })
    }

    /// Forecasts some slots. `known` has the covariates of each.
    fn values(&self, slots: &[Slot], known: &[f32]) -> Vec<f64> {
        let Stored { layout, origin, weight, is_nonnegative, .. } = &self.stored;
        let width = self.options.known.len();
        let rows = Vec::from_iter(
            slots.iter().enumerate().map(|(at, slot)| (*slot, &known[at * width..(at + 1) * width])),
        );
        let of_series = |rows: &[(Slot, &[f32])]| {
            let context = self.context(rows[0].0);
            let steps = rows.iter().map(|(slot, known)| (slot.index, *known));
            let corrections =
                self.booster.as_ref().map(|booster| booster.corrections(layout, context, *origin, steps));
            let value = |(at, (slot, _)): (usize, &(Slot, &[f32]))| {
                let value =
                    context.base[slot.index] + corrections.as_ref().map_or(0.0, |all| weight * all[at]);
                if *is_nonnegative && value <= 0.0 { 0.0 } else { value }
            };
            Vec::from_iter(rows.iter().enumerate().map(value))
        };
        let groups = Vec::from_iter(rows.chunk_by(|a, b| a.0.series == b.0.series));
        groups.into_par_iter().with_min_len(64).flat_map_iter(of_series).collect()
    }

    /// Forecasts every row. Fails for one whose series or time has no forecast.
    pub(crate) fn predict(&self, columns: &Columns) -> Result<Vec<f64>, TableError> {
        let known = Vec::from_iter((0..columns.rows).flat_map(|row| self.known(columns, row)));
        Ok(self.values(&self.locate_all(columns)?, &known))
    }

    /// Returns the bounds for the forecasts of some rows. The model must have intervals.
    pub(crate) fn row_bounds(
        &self,
        columns: &Columns,
        values: &[f64],
        coverage: IntervalCoverage,
    ) -> Result<Vec<[f64; 2]>, TableError> {
        Ok(self.bounds(&self.locate_all(columns)?, values, coverage))
    }

    fn bounds(&self, slots: &[Slot], values: &[f64], coverage: IntervalCoverage) -> Vec<[f64; 2]> {
        let Some(intervals) = &self.intervals else { return Vec::new() };
        let steps = Float64Array::from_iter_values(
            slots.iter().map(|slot| (self.context(*slot).staleness + slot.index) as f64),
        );
        let volatilities =
            Float64Array::from_iter_values(slots.iter().map(|slot| self.context(*slot).volatility));
        let inputs =
            [&steps, &volatilities].map(|values| Some(ColumnValues::Column(ColumnView::Float(values))));
        let scales = Vec::from_iter(slots.iter().map(|slot| self.context(*slot).scale));
        let scaled =
            values.iter().zip(&scales).map(|(value, scale)| if *scale > 0.0 { value / scale } else { 0.0 });
        let floor = if self.stored.is_nonnegative { 0.0 } else { f64::NEG_INFINITY };
        let bounds =
            intervals.bounds(coverage, &Vec::from_iter(scaled), &inputs).into_iter().zip(scales).zip(values);
        let unscaled = |(([lower, upper], scale), value): (([f64; 2], f64), &f64)| {
            let lower = (lower * scale).min(*value);
            [if lower <= floor { floor } else { lower }, (upper * scale).max(*value)]
        };
        bounds.map(unscaled).collect()
    }

    pub(crate) fn empty_future(&self) -> FutureValues {
        let slots = self.stored.series.len() * self.horizon();
        FutureValues {
            known: vec![f32::NAN; slots * self.options.known.len()],
            is_given: vec![false; slots],
            unknown: None,
        }
    }

    /// Adds rows of future values. Those outside the forecast are skipped.
    pub(crate) fn read_future(&self, columns: &Columns, future: &mut FutureValues) -> Result<(), String> {
        let mut key = String::new();
        for row in 0..columns.rows {
            let slot = match self.locate(columns, row, &mut key) {
                Ok(slot) => slot,
                Err(Outside::UnknownSeries) => {
                    let (count, lowest) = future.unknown.get_or_insert_with(|| (0, key.clone()));
                    *count += 1;
                    if key < *lowest {
                        lowest.clone_from(&key);
                    }
                    continue;
                }
                Err(_) => continue,
            };
            let at = slot.series * self.horizon() + slot.index;
            let time = self.time_of(slot.index);
            let may_repeat = || self.stored.layout.calendar.is_intraday() && self.clock.is_repeated(time);
            if std::mem::replace(&mut future.is_given[at], true) && !may_repeat() {
                let time = self.clock.text(time);
                return Err(format!(
                    "the future values have two rows for {} at {time}: remove one",
                    describe_series(&key)
                ));
            }
            let stored = future.known.iter_mut().skip(at * self.options.known.len());
            stored.zip(self.known(columns, row)).for_each(|(stored, value)| *stored = stored.min(value));
        }
        Ok(())
    }

    /// Forecasts all series and steps. With `coverage`, the model must have intervals.
    pub(crate) fn forecast(
        &self,
        future: &FutureValues,
        coverage: Option<IntervalCoverage>,
    ) -> Result<Forecast, String> {
        // An hour that daylight saving repeats has two rows in UTC.
        let may_repeat = self.clock.has_zone() && self.stored.layout.calendar.is_intraday();
        let rows =
            |slot: Slot| 1 + usize::from(may_repeat && self.clock.is_repeated(self.time_of(slot.index)));
        let slots = (0..self.stored.series.len()).flat_map(|series| self.slots(series));
        let slots = Vec::from_iter(slots.flat_map(|slot| std::iter::repeat_n(slot, rows(slot))));
        let position = |slot: &Slot| slot.series * self.horizon() + slot.index;
        let key = |slot: &Slot| &self.stored.series[slot.series].key;
        let width = self.options.known.len();
        if let Some(absent) = slots.iter().find(|slot| width > 0 && !future.is_given[position(slot)]) {
            let unknown = future.unknown.as_ref().map_or(String::new(), |(_, key)| {
                format!(", and have rows for {}, which has no history", describe_series(key))
            });
            return Err(format!(
                "the future values of {} lack a row for {} at {}{unknown}: give a future table with a row for every series and step from {} to {}",
                self.options.known.join(", "),
                describe_series(key(absent)),
                self.clock.text(self.time_of(absent.index)),
                self.summary.from,
                self.summary.until
            ));
        }
        let known = Vec::from_iter(
            slots.iter().flat_map(|slot| &future.known[position(slot) * width..][..width]).copied(),
        );
        let values = self.values(&slots, &known);

        let part = |at: usize| -> ArrayRef {
            Arc::new(StringArray::from_iter(slots.iter().map(|slot| key(slot).split(KEY_END).nth(at))))
        };
        let mut columns = Vec::new();
        for (at, (name, r#type)) in self.options.series.iter().zip(&self.stored.key_types).enumerate() {
            let text = RecordBatch::try_from_iter([(name, part(at))]).map_err(|error| error.to_string())?;
            let typed = table::cast(&text, &[(name.clone(), *r#type)]).map_err(|error| error.to_string())?;
            columns.push((name.as_str(), typed.column(0).clone()));
        }
        let first = slots.iter().take_while(|slot| slot.series == slots[0].series);
        let times = Vec::from_iter(first.map(|slot| self.time_of(slot.index)));
        let indices = arrow_array::UInt32Array::from_iter_values(
            (0..slots.len()).map(|row| (row % times.len()) as u32),
        );
        let times = arrow_select::take::take(&self.clock.column(&times), &indices, None)
            .map_err(|error| error.to_string())?;
        columns.push((&self.summary.time, times));
        let bounds = coverage.map(|coverage| self.bounds(&slots, &values, coverage));
        columns.push(("forecast", Arc::new(Float64Array::from(values))));
        for (side, name) in ["lower", "upper"].into_iter().enumerate() {
            let side = bounds
                .as_ref()
                .map(|bounds| Float64Array::from_iter_values(bounds.iter().map(|row| row[side])));
            columns.extend(side.map(|side| (name, Arc::new(side) as ArrayRef)));
        }
        let columns = columns.into_iter().map(|(name, values)| (name, values, true));
        let unknown = future.unknown.iter().map(|(count, key)| {
            let rows = counted(*count, "row");
            let message = format!(
                "{rows} of future values got no forecast for lack of history, such as {}",
                describe_series(key)
            );
            Note::warning("series-unknown", message)
        });
        let rows = RecordBatch::try_from_iter_with_nullable(columns).map_err(|error| error.to_string())?;
        Ok(Forecast { rows, notes: unknown.collect() })
    }

    /// Forecasts some slots as if the known covariates repeated their last season.
    fn assumed_values(&self, slots: &[Slot]) -> Vec<f64> {
        let earlier = |slot: &Slot| {
            let known = self.context(*slot).earlier_known(slot.index).iter().copied();
            known.chain(std::iter::repeat(f32::NAN)).take(self.options.known.len())
        };
        self.values(slots, &Vec::from_iter(slots.iter().flat_map(earlier)))
    }

    /// Returns about `count` forecasts from evenly spaced series.
    pub(crate) fn typical_values(&self, count: usize) -> Vec<f64> {
        let stride = (self.stored.series.len() * self.horizon()).div_ceil(count).max(1);
        let active =
            (0..self.stored.series.len()).filter(|series| self.stored.series[*series].context.is_some());
        self.assumed_values(&Vec::from_iter(active.step_by(stride).flat_map(|series| self.slots(series))))
    }

    /// Returns the series that is named `search`, or else the first whose name contains it.
    pub(crate) fn series(&self, search: &str) -> Option<SeriesForecast> {
        let names = self.stored.series.iter().map(|series| series_name(&series.key)).enumerate();
        let matches = Vec::from_iter(names.filter(|(_, name)| name.contains(search)));
        let (index, name) = matches.iter().find(|(_, name)| name == search).or(matches.first())?.clone();
        let StoredSeries { end, history, backtest, context, .. } = &self.stored.series[index];
        let origin = self.stored.origin;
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
        let values = self.assumed_values(&slots);
        let coverage = IntervalCoverage::new(PLOTTED_COVERAGE).filter(|coverage| {
            self.intervals.as_ref().is_some_and(|intervals| intervals.rows >= Intervals::min_rows(*coverage))
        });
        let bounds = coverage.map(|coverage| self.bounds(&slots, &values, coverage)).unwrap_or_default();
        for (number, (slot, value)) in slots.iter().zip(values).enumerate() {
            let point = points.get_mut((origin + 1 - first) as usize + slot.index)?;
            point.forecast = Some(value);
            point.interval = bounds.get(number).copied();
        }
        let matches = matches.into_iter().take(MAX_MATCHES).map(|(_, name)| name).collect();
        Some(SeriesForecast { name, matches, assumes_covariates: self.booster.is_some(), points })
    }
}
