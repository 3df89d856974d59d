//! Converts the values of a query's result for a dataset or for JSON, and reports what that changes.

use chrono::{DateTime, Datelike};
use dml_core::Note;
use dml_net_protocol::format::counted;
use serde_json::Value;

use super::{
    decimal::Decimal,
    value::{DAY_MS, SqlValue},
};

/// A value as the server sent it.
#[derive(Debug, Clone, Copy)]
pub(super) enum SourceValue<'a> {
    Plain(SqlValue<'a>),
    /// A decimal number of any length, `NaN` or an infinity.
    Decimal(&'a str),
    /// Microseconds since the Unix epoch. The type's limits stand for the infinities, as they do in a date.
    Timestamp(i64),
    Interval {
        microseconds: i128,
        has_months: bool,
    },
    /// A date of MySQL such as 0000-00-00.
    InvalidDate,
}

/// A way in which a converted value differs from the server's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Loss {
    Microseconds,
    Digits,
    Months,
    EmptyString,
    NotFinite,
    InvalidDate,
}

impl Loss {
    /// Returns the warning for this number of values.
    pub(super) fn note(self, count: u64) -> Note {
        let values = counted(count, "value");
        let exact = |change: &str| {
            format!("{values} {change}; for the exact values, cast the column to text in the query")
        };
        match self {
            Self::Microseconds => Note::warning("truncated-times", exact("truncated to milliseconds")),
            Self::Digits => Note::warning("rounded-numbers", exact("rounded to the nearest 64-bit float")),
            Self::Months => {
                Note::warning("calendar-intervals", exact("read with months of 30 days and years of 365.25"))
            }
            Self::NotFinite => Note::warning("not-finite", exact("of NaN or infinity read as missing")),
            Self::InvalidDate => {
                Note::warning("invalid-dates", exact("with an invalid date read as missing"))
            }
            Self::EmptyString => {
                let message = format!(
                    "{} read as missing; to tell them from NULL, replace them in the query, or also select \
                     COLUMN = ''",
                    counted(count, "empty string")
                );
                Note::warning("empty-strings", message)
            }
        }
    }
}

impl<'a> SourceValue<'a> {
    /// Returns the nearest value of a dataset. Infinite floats and distant dates pass, because the upload reports them.
    pub(super) fn for_dataset(self) -> (SqlValue<'a>, Option<Loss>) {
        match self {
            Self::Plain(SqlValue::Text("")) => (SqlValue::Text(""), Some(Loss::EmptyString)),
            Self::Plain(SqlValue::Float(value)) if value.is_nan() => (SqlValue::Null, Some(Loss::NotFinite)),
            Self::Plain(value) => (value, None),
            Self::Decimal(text) => nearest_float(text),
            Self::Timestamp(microseconds) => {
                let is_truncated = microseconds % 1000 != 0 && !matches!(microseconds, i64::MIN | i64::MAX);
                (
                    SqlValue::DateTime(microseconds.div_euclid(1000)),
                    is_truncated.then_some(Loss::Microseconds),
                )
            }
            Self::Interval { microseconds, has_months } => {
                let (seconds, loss) = nearest_float(&format!("{microseconds}e-6"));
                (seconds, has_months.then_some(Loss::Months).or(loss))
            }
            Self::InvalidDate => (SqlValue::Null, Some(Loss::InvalidDate)),
        }
    }

    /// Returns the nearest JSON value. It keeps more than a dataset does, so that a later query can bind it.
    pub(super) fn for_json(self) -> (Value, Option<Loss>) {
        const TIME: &str = "%Y-%m-%dT%H:%M:%S%.f";
        if let Self::Timestamp(microseconds) = self {
            return time_json(microseconds, TIME);
        }
        let (value, loss) = self.for_dataset();
        if let (Self::Decimal(text), Some(Loss::Digits)) = (self, loss)
            && let Ok(integer) = text.parse::<i64>()
        {
            return (integer.into(), None);
        }
        match value {
            SqlValue::Null => (Value::Null, loss),
            SqlValue::Integer(value) => (value.into(), None),
            SqlValue::Float(value) if value.is_finite() => (value.into(), loss),
            SqlValue::Float(_) => (Value::Null, Some(Loss::NotFinite)),
            SqlValue::Boolean(value) => (value.into(), None),
            SqlValue::Text(text) => (text.into(), None),
            SqlValue::Date(days) => time_json(i64::from(days).saturating_mul(DAY_MS * 1000), "%Y-%m-%d"),
            SqlValue::DateTime(milliseconds) => time_json(milliseconds.saturating_mul(1000), TIME),
        }
    }
}

fn nearest_float(text: &str) -> (SqlValue<'static>, Option<Loss>) {
    let Some(float) = text.parse::<f64>().ok().filter(|float| !float.is_nan()) else {
        return (SqlValue::Null, Some(Loss::NotFinite));
    };
    let is_rounded = text.len() > f64::DIGITS as usize
        && Decimal::parse(text).is_some_and(|number| !number.is_form_of(float));
    (SqlValue::Float(float), is_rounded.then_some(Loss::Digits))
}

fn time_json(microseconds: i64, format: &str) -> (Value, Option<Loss>) {
    let time = DateTime::from_timestamp_micros(microseconds).filter(|time| (0..=9999).contains(&time.year()));
    match (time, microseconds) {
        (Some(time), _) => (time.format(format).to_string().into(), None),
        (None, i64::MIN) => ("-infinity".into(), None),
        (None, i64::MAX) => ("infinity".into(), None),
        (None, _) => (Value::Null, Some(Loss::InvalidDate)),
    }
}
