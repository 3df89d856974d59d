//! A single value of a dataset.

use std::{borrow::Cow, fmt};

use arrow_array::{
    Array,
    cast::AsArray,
    types::{Date32Type, Float64Type, Int64Type, TimestampMillisecondType},
};
use chrono::{DateTime, NaiveDateTime};
use dml_compute::table::TimeSpelling;
use dml_core::ColumnType;
use serde_json::Value;

use crate::transfer::http::plain_text;

pub(super) const DAY_MS: i64 = 86_400_000;

/// A value in a row.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum SqlValue<'a> {
    Null,
    Integer(i64),
    Float(f64),
    Boolean(bool),
    Text(&'a str),
    /// Days since 1970-01-01.
    Date(i32),
    /// Milliseconds since the Unix epoch.
    DateTime(i64),
}

impl<'a> SqlValue<'a> {
    /// Returns a value of a dataset's column.
    pub(super) fn of(array: &'a dyn Array, r#type: ColumnType, row: usize) -> Self {
        match r#type {
            _ if array.is_null(row) => Self::Null,
            ColumnType::Integer => Self::Integer(array.as_primitive::<Int64Type>().value(row)),
            ColumnType::Float => Self::Float(array.as_primitive::<Float64Type>().value(row)),
            ColumnType::Boolean => Self::Boolean(array.as_boolean().value(row)),
            ColumnType::Text => Self::Text(array.as_string::<i32>().value(row)),
            ColumnType::Date => Self::Date(array.as_primitive::<Date32Type>().value(row)),
            ColumnType::DateTime => {
                Self::DateTime(array.as_primitive::<TimestampMillisecondType>().value(row))
            }
        }
    }

    /// Reads an argument of a step as a value of this type.
    pub(super) fn from_json(value: &'a Value, r#type: ColumnType) -> Option<Self> {
        let text = plain_text(value);
        match r#type {
            _ if value.is_null() => Some(Self::Null),
            ColumnType::Integer => text.parse().ok().map(Self::Integer),
            ColumnType::Float => text.parse().ok().map(Self::Float),
            ColumnType::Boolean => text.parse().ok().map(Self::Boolean),
            ColumnType::Text => value.as_str().map(Self::Text),
            ColumnType::Date => {
                let midnight = parse_time(&text).filter(|milliseconds| milliseconds % DAY_MS == 0)?;
                Some(Self::Date((midnight / DAY_MS) as i32))
            }
            ColumnType::DateTime => parse_time(&text).map(Self::DateTime),
        }
    }

    /// Returns the time since the Unix epoch of a date or a date-time.
    pub(super) fn milliseconds(self) -> Option<i64> {
        match self {
            Self::Date(days) => Some(i64::from(days) * DAY_MS),
            Self::DateTime(milliseconds) => Some(milliseconds),
            Self::Null | Self::Integer(_) | Self::Float(_) | Self::Boolean(_) | Self::Text(_) => None,
        }
    }

    /// Like `to_string`, but does not copy a string.
    pub(super) fn text(self) -> Cow<'a, str> {
        if let Self::Text(text) = self { text.into() } else { self.to_string().into() }
    }

    /// Returns the double that has the same shortest decimal form, so that 0.1 stays 0.1.
    pub(super) fn from_single(value: f32) -> Self {
        Self::Float(value.to_string().parse().unwrap_or(value.into()))
    }
}

/// Returns the date and the time in UTC. A dataset's dates are within the years 0 to 9999.
fn civil_time(milliseconds: i64) -> NaiveDateTime {
    DateTime::from_timestamp_millis(milliseconds).unwrap_or_default().naive_utc()
}

/// Parses an ISO 8601 date or time, a month or a time of day, as milliseconds since the Unix epoch. Returns `None` if it
/// is more precise.
fn parse_time(text: &str) -> Option<i64> {
    if let Some(milliseconds) = TimeSpelling::parse(text) {
        return Some(milliseconds);
    }
    let mut endings = ["", "Z", ":00Z", "T00:00:00Z"].into_iter();
    let time = endings.find_map(|ending| DateTime::parse_from_rfc3339(&format!("{text}{ending}")).ok())?;
    time.timestamp_subsec_nanos().is_multiple_of(1_000_000).then_some(time.timestamp_millis())
}

/// Formats the value as both servers parse it, without quotes.
impl fmt::Display for SqlValue<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Null => f.write_str("NULL"),
            Self::Integer(value) => write!(f, "{value}"),
            Self::Float(value) => write!(f, "{value}"),
            Self::Boolean(value) => write!(f, "{value}"),
            Self::Text(text) => f.write_str(text),
            Self::Date(days) => write!(f, "{}", civil_time(i64::from(days) * DAY_MS).date()),
            Self::DateTime(milliseconds) => write!(f, "{}", civil_time(milliseconds)),
        }
    }
}
