//! The bounds of a column's values.

use std::{fmt, sync::Arc};

use arrow_array::{
    ArrayRef, RecordBatch, StringArray,
    cast::AsArray,
    types::{Date32Type, Float64Type, Int64Type, TimestampMillisecondType},
};
use dml_compute::table::cast;
use dml_core::ColumnType;
use dml_net_protocol::format::plain_value;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use crate::PLACEHOLDER;

const DAY_MS: i64 = 86_400_000;

/// Inclusive bounds: numbers, or dates and times as strings.
#[derive(Deserialize, JsonSchema)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "a range must be [MIN, MAX], or a table with min, max or both"
)]
pub(super) enum RangeRule {
    /// The minimum and the maximum.
    Pair([Value; 2]),
    /// The minimum, the maximum or both.
    Named { min: Option<Value>, max: Option<Value> },
}

impl RangeRule {
    fn bounds(&self) -> [Option<&Value>; 2] {
        match self {
            Self::Pair([min, max]) => [Some(min), Some(max)],
            Self::Named { min, max } => [min.as_ref(), max.as_ref()],
        }
    }

    /// Fails if the rule cannot apply to a column of any type.
    pub(super) fn validate(&self) -> Result<(), String> {
        if self.bounds().iter().all(Option::is_none) {
            return Err("has no bounds: give min, max or both".into());
        }
        for bound in self.bounds().into_iter().flatten() {
            if !bound.is_number() && instant(bound).is_none() && !bound.to_string().contains(PLACEHOLDER) {
                return Err(format!(
                    "has the bound {bound}: give a number, or a date such as \"2027-01-31\""
                ));
            }
        }
        Ok(())
    }

    /// Returns the bounds for a column, or `None` if its values cannot be compared with them.
    pub(super) fn for_type(&self, column: ColumnType) -> Option<Bounds> {
        let convert = |bound: &Value| match column {
            ColumnType::Integer | ColumnType::Float => {
                bound.as_i64().map(Number::Integer).or(bound.as_f64().map(Number::Float))
            }
            ColumnType::Date | ColumnType::DateTime => instant(bound).map(Number::Integer),
            ColumnType::Boolean | ColumnType::Text => None,
        };
        let [min, max] = self.bounds();
        Some(Bounds {
            min: min.map_or(Some(Number::Float(f64::NEG_INFINITY)), convert)?,
            max: max.map_or(Some(Number::Float(f64::INFINITY)), convert)?,
        })
    }
}

impl fmt::Display for RangeRule {
    /// Describes the values that break the rule.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sides = ["below", "above"].into_iter().zip(self.bounds());
        let sides = sides.filter_map(|(side, bound)| Some(format!("{side} {}", plain_value(bound?))));
        f.write_str(&Vec::from_iter(sides).join(" or "))
    }
}

/// Parses a date or a time into milliseconds since the Unix epoch.
fn instant(bound: &Value) -> Option<i64> {
    let text: ArrayRef = Arc::new(StringArray::from(vec![bound.as_str()?]));
    let table = RecordBatch::try_from_iter([("bound", text)]).ok()?;
    let table = cast(&table, &[("bound".into(), ColumnType::DateTime)]).ok()?;
    table.column(0).as_primitive::<TimestampMillisecondType>().iter().next()?
}

/// A value or a bound. Integers stay exact beyond 2^53.
#[derive(Clone, Copy)]
enum Number {
    Integer(i64),
    Float(f64),
}

impl Number {
    fn is_below(self, other: Self) -> bool {
        match (self, other) {
            (Self::Integer(a), Self::Integer(b)) => a < b,
            (Self::Integer(a), Self::Float(b)) => i128::from(a) < (b.ceil() as i128),
            (Self::Float(a), Self::Integer(b)) => (a.floor() as i128) < i128::from(b),
            (Self::Float(a), Self::Float(b)) => a < b,
        }
    }
}

/// A range in the units of its column. Dates and times are in milliseconds.
pub(super) struct Bounds {
    min: Number,
    max: Number,
}

impl Bounds {
    /// Returns the positions of the values that are out of range.
    pub(super) fn outliers(&self, values: &ArrayRef) -> Vec<usize> {
        if let Some(floats) = values.as_primitive_opt::<Float64Type>() {
            self.find(floats.iter(), Number::Float)
        } else if let Some(dates) = values.as_primitive_opt::<Date32Type>() {
            self.find(dates.iter(), |days: i32| Number::Integer(i64::from(days) * DAY_MS))
        } else if let Some(times) = values.as_primitive_opt::<TimestampMillisecondType>() {
            self.find(times.iter(), Number::Integer)
        } else {
            self.find(values.as_primitive::<Int64Type>().iter(), Number::Integer)
        }
    }

    fn find<T>(&self, values: impl Iterator<Item = Option<T>>, convert: impl Fn(T) -> Number) -> Vec<usize> {
        let outliers = values.enumerate().filter_map(|(row, value)| {
            let number = convert(value?);
            (number.is_below(self.min) || self.max.is_below(number)).then_some(row)
        });
        outliers.collect()
    }
}
