//! Converts between the cells of a time column and local times: milliseconds since 1970, or plain integers.

use std::sync::Arc;

use arrow_array::{ArrayRef, Date32Array, Int64Array, StringArray, TimestampMillisecondArray};
use chrono::{DateTime, Datelike, NaiveDate, Weekday};
use dml_core::ColumnType;
use jiff::{Timestamp, tz::TimeZone};

use crate::table::Cell;

pub(super) const HOUR: i64 = 3_600_000;
pub(super) const DAY: i64 = 24 * HOUR;

/// The bound on integer times, which a prediction may read as floats.
const MAX_INTEGER: f64 = (1_u64 << 52) as f64;

/// The type and the time zone of a time column. Text holds quarters.
#[derive(Debug, Clone)]
pub(crate) struct Clock {
    r#type: ColumnType,
    zone: Option<TimeZone>,
}

impl Clock {
    /// Returns the clock of integer times.
    pub(super) fn of_integers() -> Self {
        Self { r#type: ColumnType::Integer, zone: None }
    }

    /// Fails if the time zone is unknown, or if the column has no times of day for it to shift.
    pub(crate) fn new(r#type: ColumnType, timezone: Option<&str>) -> Result<Self, String> {
        let Some(name) = timezone else { return Ok(Self { r#type, zone: None }) };
        let zone = TimeZone::get(name)
            .map_err(|_| format!("the time zone '{name}' is unknown: use a name such as Europe/Oslo"))?;
        if r#type != ColumnType::DateTime {
            return Err(
                "a time zone applies only to times of day, and the time column has none: remove it".into()
            );
        }
        Ok(Self { r#type, zone: Some(zone) })
    }

    pub(super) fn has_dates(&self) -> bool {
        !self.r#type.is_numeric()
    }

    pub(super) fn has_zone(&self) -> bool {
        self.zone.is_some()
    }

    /// Returns the local time of a cell, if it has a valid one.
    pub(crate) fn read(&self, cell: Cell) -> Option<i64> {
        let integer =
            |number: f64| (number.fract() == 0.0 && number.abs() < MAX_INTEGER).then_some(number as i64);
        match cell {
            Cell::Integer(number) => integer(number as f64),
            Cell::Float(number) => integer(number),
            Cell::Date(days) => Some(i64::from(days) * DAY),
            Cell::DateTime(instant) => Some(instant + self.offset(instant)),
            Cell::Text(text) => parse_quarter(text),
            Cell::Missing | Cell::Boolean(_) => None,
        }
    }

    fn offset(&self, instant: i64) -> i64 {
        let Some(zone) = &self.zone else { return 0 };
        Timestamp::from_millisecond(instant)
            .map_or(0, |instant| i64::from(zone.to_offset(instant).seconds()) * 1000)
    }

    /// Returns the instants that a local time has under the offsets of the day before and the day after, where those apply.
    fn instants(&self, local: i64) -> [Option<i64>; 2] {
        [local - DAY, local + DAY].map(|near| {
            let offset = self.offset(near);
            (self.offset(local - offset) == offset).then_some(local - offset)
        })
    }

    /// Returns `true` if the clocks skip this time.
    pub(super) fn is_skipped(&self, local: i64) -> bool {
        self.instants(local) == [None, None]
    }

    /// Returns `true` if the clocks show this time twice. Without a zone, that may hold early on Sundays in spring and autumn.
    pub(super) fn is_repeated(&self, local: i64) -> bool {
        if self.zone.is_some() {
            return matches!(self.instants(local), [Some(first), Some(second)] if first != second);
        }
        let date = date_of(local.div_euclid(DAY));
        self.r#type == ColumnType::DateTime
            && date.weekday() == Weekday::Sun
            && [4, 10, 11].contains(&date.month())
            && (HOUR..4 * HOUR).contains(&local.rem_euclid(DAY))
    }

    /// Returns the instant of a local time, or of its repetition.
    fn instant(&self, local: i64, is_repetition: bool) -> i64 {
        let [first, second] = self.instants(local);
        first.filter(|_| !is_repetition).or(second).unwrap_or_else(|| local - self.offset(local - DAY))
    }

    /// Formats a local time, with its offset if there is a zone.
    pub(super) fn text(&self, local: i64) -> String {
        let mut text = String::new();
        match self.r#type {
            ColumnType::Date => Cell::Date(local.div_euclid(DAY) as i32).write(&mut text),
            ColumnType::DateTime => {
                Cell::DateTime(local).write(&mut text);
                if self.has_zone() {
                    let minutes = (local - self.instant(local, false)) / 60_000;
                    let sign = if minutes < 0 { '-' } else { '+' };
                    text += &format!("{sign}{:02}:{:02}", minutes.abs() / 60, minutes.abs() % 60);
                }
            }
            ColumnType::Text => {
                let date = date_of(local.div_euclid(DAY));
                text = format!("{}Q{}", date.year(), date.month0() / 3 + 1);
            }
            ColumnType::Integer | ColumnType::Float | ColumnType::Boolean => text = local.to_string(),
        }
        text
    }

    /// Returns local times as a column that [`Self::read`] reads back. A time that follows itself is its repetition.
    pub(super) fn column(&self, local: &[i64]) -> ArrayRef {
        let times = local.iter().copied();
        match self.r#type {
            ColumnType::Date => {
                Arc::new(Date32Array::from_iter_values(times.map(|time| time.div_euclid(DAY) as i32)))
            }
            ColumnType::DateTime => {
                let instant = |(at, time)| self.instant(time, local[..at].last() == Some(&time));
                Arc::new(TimestampMillisecondArray::from_iter_values(times.enumerate().map(instant)))
            }
            ColumnType::Text => Arc::new(StringArray::from_iter_values(times.map(|time| self.text(time)))),
            ColumnType::Integer | ColumnType::Float | ColumnType::Boolean => {
                Arc::new(Int64Array::from_iter_values(times))
            }
        }
    }
}

/// Returns the date of a day since 1970.
pub(super) fn date_of(day: i64) -> NaiveDate {
    DateTime::from_timestamp_millis(day.saturating_mul(DAY)).map_or(NaiveDate::MAX, |time| time.date_naive())
}

/// Parses `2025Q1`, `2025-Q1` or `Q1 2025` as the start of that quarter.
fn parse_quarter(text: &str) -> Option<i64> {
    let (before, after) = text.split_once(['Q', 'q'])?;
    let (quarter, rest) = after.split_at_checked(1)?;
    let year = if before.is_empty() { rest } else { rest.is_empty().then_some(before)? };
    let year =
        year.trim_matches([' ', '-', '/']).parse().ok().filter(|year| (1000..10_000).contains(year))?;
    let quarter: u32 = quarter.parse().ok().filter(|quarter| (1..=4).contains(quarter))?;
    Some(i64::from(NaiveDate::from_ymd_opt(year, 3 * quarter - 2, 1)?.to_epoch_days()) * DAY)
}
