//! The time that passes until a row's label is known.

use alloc::string::{String, ToString};
use core::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::ColumnType;

const DAY_MS: f64 = 86_400_000.0;

/// The units of a duration, with their lengths in milliseconds.
const UNITS: [(&str, f64); 5] =
    [("w", 7.0 * DAY_MS), ("d", DAY_MS), ("h", 3_600_000.0), ("m", 60_000.0), ("s", 1000.0)];

/// The time before each validation period whose rows are not trained on, because their labels were not yet known.
///
/// It is a duration such as `56d`, `8w` or `12h`, or a number for a numeric time column. In JSON, it is a string or a number.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "WrittenGap", into = "WrittenGap")]
pub struct Gap {
    /// Finite and not negative.
    amount: f64,
    /// An index into [`UNITS`], or `None` for the unit of the time column.
    unit: Option<usize>,
}

/// The error for a value that is no [`Gap`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a gap is a duration such as 56d, 8w, 12h, 30m or 10s, or a number for a numeric time column, and is not negative"
)]
#[non_exhaustive]
pub struct InvalidGap;

impl Gap {
    /// Returns the gap that has this [length](Self::length) in a time column of this type.
    #[doc(hidden)]
    pub fn of_length(length: f64, r#type: ColumnType) -> Option<Self> {
        let ms = if r#type == ColumnType::Date {
            length * DAY_MS
        } else if r#type == ColumnType::DateTime {
            length
        } else {
            return Self::new(length, None).ok();
        };
        let is_whole = |unit: &usize| ms % UNITS[*unit].1 == 0.0;
        let unit = (1..UNITS.len()).find(is_whole).unwrap_or(UNITS.len() - 1);
        Self::new(ms / UNITS[unit].1, Some(unit)).ok()
    }

    fn new(amount: f64, unit: Option<usize>) -> Result<Self, InvalidGap> {
        let is_valid = amount.is_finite() && amount >= 0.0;
        is_valid.then_some(Self { amount: amount.abs(), unit }).ok_or(InvalidGap)
    }

    /// Returns the length in the values of a time column: days for dates, and milliseconds for datetimes.
    ///
    /// Returns `None` for a duration in a column of numbers, and for a number other than 0 in one of datetimes. In a column
    /// of dates, a number counts days.
    pub fn length(self, r#type: ColumnType) -> Option<f64> {
        let Some(unit) = self.unit.filter(|_| self.amount > 0.0) else {
            return (r#type != ColumnType::DateTime || self.amount == 0.0).then_some(self.amount);
        };
        let ms = self.amount * UNITS[unit].1;
        if r#type == ColumnType::Date {
            Some(ms / DAY_MS)
        } else {
            (r#type == ColumnType::DateTime).then_some(ms)
        }
    }
}

impl FromStr for Gap {
    type Err = InvalidGap;

    fn from_str(text: &str) -> Result<Self, InvalidGap> {
        let text = text.trim();
        let unit = UNITS.iter().position(|(suffix, _)| text.ends_with(suffix));
        let amount = &text[..text.len() - unit.map_or(0, |unit| UNITS[unit].0.len())];
        Self::new(amount.trim_end().parse().map_err(|_| InvalidGap)?, unit)
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.amount, self.unit.map_or("", |unit| UNITS[unit].0))
    }
}

/// A duration such as `56d`, or a number for a numeric time column.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged, expecting = "gap must be a duration such as \"56d\", or a number")]
enum WrittenGap {
    Number(f64),
    Duration(String),
}

#[cfg(feature = "schema")]
impl schemars::JsonSchema for Gap {
    fn schema_name() -> alloc::borrow::Cow<'static, str> {
        "Gap".into()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        WrittenGap::json_schema(generator)
    }
}

impl TryFrom<WrittenGap> for Gap {
    type Error = InvalidGap;

    fn try_from(written: WrittenGap) -> Result<Self, InvalidGap> {
        match written {
            WrittenGap::Number(amount) => Self::new(amount, None),
            WrittenGap::Duration(text) => text.parse(),
        }
    }
}

impl From<Gap> for WrittenGap {
    fn from(gap: Gap) -> Self {
        if gap.unit.is_some() { Self::Duration(gap.to_string()) } else { Self::Number(gap.amount) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_length_is_in_the_unit_of_the_column() {
        let lengths = |text: &str| {
            let gap: Gap = text.parse().unwrap();
            [ColumnType::Integer, ColumnType::Date, ColumnType::DateTime].map(|r#type| gap.length(r#type))
        };
        assert_eq!(lengths("8w"), [None, Some(56.0), Some(56.0 * DAY_MS)]);
        assert_eq!(lengths("12h"), [None, Some(0.5), Some(43_200_000.0)]);
        assert_eq!(lengths("12"), [Some(12.0), Some(12.0), None]);
        assert_eq!([lengths("0"), lengths("0d")], [[Some(0.0); 3]; 2]);
    }

    #[test]
    fn a_gap_survives_text_and_json_and_is_never_negative() {
        for (json, text) in [("\"56d\"", "56d"), ("1.5", "1.5")] {
            let gap: Gap = serde_json::from_str(json).unwrap();
            assert_eq!((gap.to_string(), serde_json::to_string(&gap).unwrap()), (text.into(), json.into()));
        }
        for text in ["", "d", "-1d", "inf", "NaN", "3 months", "3mo"] {
            assert_eq!(text.parse::<Gap>(), Err(InvalidGap), "{text}");
        }
    }

    #[test]
    fn a_length_is_written_in_its_largest_whole_unit() {
        let written = |length, r#type| Gap::of_length(length, r#type).unwrap().to_string();
        assert_eq!(written(56.0, ColumnType::Date), "56d");
        assert_eq!(written(7_200_000.0, ColumnType::DateTime), "2h");
        assert_eq!(written(12.0, ColumnType::Float), "12");
    }
}
