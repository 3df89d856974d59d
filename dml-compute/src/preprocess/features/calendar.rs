//! Calendar parts of dates and datetimes, in local time or UTC, and in the proleptic Gregorian calendar.
//!
//! The conversion is `civil_from_days` (Hinnant, "chrono-Compatible Low-Level Date Algorithms"). It is written against
//! [`Arithmetic`], so that native prediction and the ONNX export perform the same integer operations.

use std::f64::consts::TAU;

use serde::{Deserialize, Serialize};

use super::ZoneOffsets;
use crate::preprocess::prepare::ColumnValues;

pub(crate) const DAY_MS: i64 = 86_400_000;

/// The days of 400 years, after which the calendar repeats.
const ERA_DAYS: i64 = 146_097;

/// Dates are clamped to this many days from 1970, and shifted by enough eras to make every operand non-negative.
const MAX_DAYS: i64 = 1 << 31;
const SHIFT_ERAS: i64 = 20_000;

/// The days from 0000-03-01 to 1970-01-01.
const EPOCH_DAYS: i64 = 719_468;

/// A part of a date or datetime. The discriminant is its index in the result of [`split`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Part {
    Year,
    /// 0 is January.
    Month,
    /// 0 is the first of the month.
    Day,
    /// 0 is Monday.
    Weekday,
    /// Counted from 0 as in a leap year, so that a date has the same number in every year.
    DayOfYear,
    Hour,
    MinuteOfDay,
}

impl Part {
    pub(crate) const ALL: [Self; 7] =
        [Self::Year, Self::Month, Self::Day, Self::Weekday, Self::DayOfYear, Self::Hour, Self::MinuteOfDay];

    fn name(self) -> &'static str {
        match self {
            Self::Year => "year",
            Self::Month => "month",
            Self::Day => "day",
            Self::Weekday => "weekday",
            Self::DayOfYear => "day_of_year",
            Self::Hour => "hour",
            Self::MinuteOfDay => "minute_of_day",
        }
    }

    /// Returns the number of values that the part cycles through, or 0 for the year.
    pub(crate) fn period(self) -> usize {
        match self {
            Self::Year => 0,
            Self::Month => 12,
            Self::Day => 31,
            Self::Weekday => 7,
            Self::DayOfYear => 366,
            Self::Hour => 24,
            Self::MinuteOfDay => 1440,
        }
    }
}

/// The representation of a [`Part`] in encoded columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Form {
    /// The part itself, or NaN if the date is missing.
    Number,
    /// One column per value. All are 0 if the date is missing.
    OneHot,
    /// The sine and cosine of the phase. Both are 0 if the date is missing.
    Cyclic,
}

impl Form {
    pub(crate) fn width(self, part: Part) -> usize {
        match self {
            Self::Number => 1,
            Self::OneHot => part.period(),
            Self::Cyclic => 2,
        }
    }

    /// Returns one column of the representation of `value`.
    pub(crate) fn cell(self, part: Part, value: Option<i64>, column: usize) -> f64 {
        match (self, value) {
            (Self::Number, _) => value.map_or(f64::NAN, |value| value as f64),
            (Self::OneHot | Self::Cyclic, None) => 0.0,
            (Self::OneHot, Some(value)) => f64::from(value == column as i64),
            (Self::Cyclic, Some(value)) => {
                let phase = TAU * value as f64 / part.period() as f64;
                if column == 0 { libm::sin(phase) } else { libm::cos(phase) }
            }
        }
    }
}

/// The calendar columns of one feature.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Calendar {
    /// `true` if the values are milliseconds, and `false` if they are days.
    pub(crate) has_time: bool,
    pub(crate) parts: Vec<(Part, Form)>,
}

impl Calendar {
    /// Returns the part, form and index within the form of each column.
    fn columns(&self) -> impl Iterator<Item = (Part, Form, usize)> {
        self.parts.iter().flat_map(|&(part, form)| (0..form.width(part)).map(move |at| (part, form, at)))
    }

    pub(super) fn width(&self) -> usize {
        self.parts.iter().map(|(part, form)| form.width(*part)).sum()
    }

    pub(super) fn names(&self) -> Vec<String> {
        let name = |(part, form, at): (Part, Form, usize)| match form {
            Form::Number => part.name().into(),
            Form::OneHot => format!("{}={at}", part.name()),
            Form::Cyclic => format!("{}_{}", part.name(), ["sin", "cos"][at]),
        };
        self.columns().map(name).collect()
    }

    pub(super) fn ranges(&self) -> Vec<(f64, f64)> {
        let range = |(part, form, _): (Part, Form, usize)| match form {
            Form::Number if part == Part::Year => (f64::NEG_INFINITY, f64::INFINITY),
            Form::Number => (0.0, part.period() as f64 - 1.0),
            Form::OneHot => (0.0, 1.0),
            Form::Cyclic => (-1.0, 1.0),
        };
        self.columns().map(range).collect()
    }

    pub(super) fn is_valid(&self) -> bool {
        let is_defined = |(part, form): &(Part, Form)| *form == Form::Number || part.period() > 0;
        (1..=Part::ALL.len()).contains(&self.parts.len()) && self.parts.iter().all(is_defined)
    }

    /// Writes the columns of `rows` in column-major order. Without a `zone`, the parts are those of UTC.
    pub(crate) fn write(
        &self,
        zone: Option<&ZoneOffsets>,
        values: &ColumnValues,
        rows: &[usize],
        columns: &mut [f64],
    ) {
        for (at, row) in rows.iter().enumerate() {
            let instant = values.number(*row).map(|value| clamped(value, self.has_time));
            let local = instant.map(|instant| zone.map_or(instant, |zone| zone.local_time(instant)));
            let parts = local.map(|local| split(&mut Scalars, local, self.has_time));
            for (column, (part, form, index)) in self.columns().enumerate() {
                let value = parts.map(|parts| parts[part as usize]);
                columns[column * rows.len() + at] = form.cell(part, value, index);
            }
        }
    }
}

/// Integer operations on scalars or tensors. The operands of a division are never negative.
pub(crate) trait Arithmetic {
    type Value: Copy;

    fn constant(&mut self, value: i64) -> Self::Value;
    fn add(&mut self, a: Self::Value, b: Self::Value) -> Self::Value;
    fn mul(&mut self, a: Self::Value, factor: i64) -> Self::Value;
    fn div(&mut self, a: Self::Value, divisor: i64) -> Self::Value;

    /// Returns `a + b * factor`.
    fn add_multiple(&mut self, a: Self::Value, b: Self::Value, factor: i64) -> Self::Value {
        let product = self.mul(b, factor);
        self.add(a, product)
    }

    /// Returns `a * factor + offset`.
    fn affine(&mut self, a: Self::Value, factor: i64, offset: i64) -> Self::Value {
        let offset = self.constant(offset);
        self.add_multiple(offset, a, factor)
    }

    /// Returns the quotient and remainder of `(a + offset) / divisor`.
    fn div_rem(&mut self, a: Self::Value, offset: i64, divisor: i64) -> (Self::Value, Self::Value) {
        let shifted = self.affine(a, 1, offset);
        let quotient = self.div(shifted, divisor);
        (quotient, self.add_multiple(shifted, quotient, -divisor))
    }

    /// Returns `a` plus `factor * (b / divisor)` for each pair in `terms`.
    fn add_quotients(&mut self, a: Self::Value, b: Self::Value, terms: &[(i64, i64)]) -> Self::Value {
        terms.iter().fold(a, |sum, (factor, divisor)| {
            let quotient = self.div(b, *divisor);
            self.add_multiple(sum, quotient, *factor)
        })
    }
}

struct Scalars;

impl Arithmetic for Scalars {
    type Value = i64;

    fn constant(&mut self, value: i64) -> i64 {
        value
    }

    fn add(&mut self, a: i64, b: i64) -> i64 {
        a + b
    }

    fn mul(&mut self, a: i64, factor: i64) -> i64 {
        a * factor
    }

    fn div(&mut self, a: i64, divisor: i64) -> i64 {
        a / divisor
    }
}

/// Returns the largest magnitude of a value that is not clamped.
pub(crate) fn max_value(has_time: bool) -> f64 {
    (MAX_DAYS * if has_time { DAY_MS } else { 1 }) as f64
}

/// Returns every [`Part`] of a date in days or a datetime in milliseconds.
pub(super) fn parts_of(value: f64, has_time: bool) -> [i64; 7] {
    split(&mut Scalars, clamped(value, has_time), has_time)
}

fn clamped(value: f64, has_time: bool) -> i64 {
    let limit = max_value(has_time);
    value.floor().clamp(-limit, limit) as i64
}

/// Returns every [`Part`] of a value within [`max_value`].
pub(crate) fn split<A: Arithmetic>(math: &mut A, value: A::Value, has_time: bool) -> [A::Value; 7] {
    let ms = math.mul(value, if has_time { 1 } else { DAY_MS });
    let (days, time) = math.div_rem(ms, (SHIFT_ERAS * ERA_DAYS + EPOCH_DAYS) * DAY_MS, DAY_MS);
    let (era, day_of_era) = math.div_rem(days, 0, ERA_DAYS);
    // Years start on March 1 here, which puts the leap day last.
    let common_days = math.add_quotients(day_of_era, day_of_era, &[(-1, 1460), (1, 36_524), (-1, 146_096)]);
    let year_of_era = math.div(common_days, 365);
    let since_march = math.add_quotients(day_of_era, year_of_era, &[(-365, 1), (-1, 4), (1, 100)]);
    let fifths = math.mul(since_march, 5);
    let (months_since_march, fifths_of_month) = math.div_rem(fifths, 2, 153);
    let (next_year, month) = math.div_rem(months_since_march, 2, 12);
    let first_year = math.affine(era, 400, -400 * SHIFT_ERAS);
    let march_year = math.add(first_year, year_of_era);
    let year = math.add(march_year, next_year);
    let day = math.div(fifths_of_month, 5);
    let (_, weekday) = math.div_rem(days, 2, 7);
    let (_, day_of_year) = math.div_rem(since_march, 60, 366);
    [year, month, day, weekday, day_of_year, math.div(time, 3_600_000), math.div(time, 60_000)]
}

#[cfg(test)]
mod tests {
    use chrono::{DateTime, Datelike, NaiveDate, Timelike};

    use super::*;

    #[test]
    fn parts_agree_with_chrono() {
        // From 1559 to 2408, which includes every type of century.
        for days in -150_000..160_000_i64 {
            let ms = days * DAY_MS + (days * 7_777_777).rem_euclid(DAY_MS);
            let time = DateTime::from_timestamp_millis(ms).unwrap();
            let in_leap_year = NaiveDate::from_ymd_opt(2000, time.month(), time.day()).unwrap();
            let weekday = time.weekday().num_days_from_monday();
            let minute = time.hour() * 60 + time.minute();
            let expected =
                [time.month0(), time.day0(), weekday, in_leap_year.ordinal0(), time.hour(), minute];
            let parts = parts_of(ms as f64, true);
            assert_eq!(parts[0], i64::from(time.year()), "{time}");
            assert_eq!(parts[1..], expected.map(i64::from), "{time}");
            assert_eq!(parts_of(days as f64, false)[..5], parts[..5], "{time}");
        }
    }

    #[test]
    fn extreme_values_have_parts_within_their_periods() {
        for (value, has_time) in [(f64::MIN, true), (f64::MAX, true), (f64::MIN, false), (f64::MAX, false)] {
            for (part, found) in Part::ALL.into_iter().zip(parts_of(value, has_time)).skip(1) {
                assert!((0..part.period() as i64).contains(&found), "{part:?} of {value}");
            }
        }
    }
}
