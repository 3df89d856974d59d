//! Conditions on the columns of a list.

use std::{cmp::Ordering, fmt, ops::Range};

use dml_net_protocol::format::number;
use jiff::{
    civil::{Date, DateTime},
    tz::TimeZone,
};

use super::row::{Row, Value, as_number};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Operator {
    Contains,
    Equal,
    NotEqual,
    Greater,
    AtLeast,
    Less,
    AtMost,
}

impl Operator {
    pub(super) const ALL: [Self; 7] =
        [Self::Contains, Self::Equal, Self::NotEqual, Self::Greater, Self::AtLeast, Self::Less, Self::AtMost];

    pub(super) fn symbol(self) -> &'static str {
        match self {
            Self::Contains => "contains",
            Self::Equal => "=",
            Self::NotEqual => "!=",
            Self::Greater => ">",
            Self::AtLeast => ">=",
            Self::Less => "<",
            Self::AtMost => "<=",
        }
    }

    fn is_order(self) -> bool {
        matches!(self, Self::Greater | Self::AtLeast | Self::Less | Self::AtMost)
    }

    fn accepts(self, ordering: Ordering) -> bool {
        match self {
            Self::Contains | Self::Equal => ordering.is_eq(),
            Self::NotEqual => ordering.is_ne(),
            Self::Greater => ordering.is_gt(),
            Self::AtLeast => ordering.is_ge(),
            Self::Less => ordering.is_lt(),
            Self::AtMost => ordering.is_le(),
        }
    }
}

/// A condition such as `accuracy > 0.9`. The operand is read as the type of each cell that it is compared with.
#[derive(Clone)]
pub(super) struct Filter {
    pub(super) column: String,
    operator: Operator,
    operand: String,
    lowercase: String,
    number: Option<f64>,
    /// The day or the minute that the operand names, in milliseconds since the Unix epoch.
    period: Option<Range<i64>>,
}

impl Filter {
    /// Returns `None` if the operator is unknown or the operand is empty.
    pub(super) fn new(column: &str, symbol: &str, operand: &str) -> Option<Self> {
        let operand = Some(operand.trim()).filter(|operand| !operand.is_empty())?;
        let lowercase = operand.to_lowercase();
        Some(Self {
            column: column.into(),
            operator: Operator::ALL.into_iter().find(|operator| operator.symbol() == symbol)?,
            operand: operand.into(),
            number: parse_number(&lowercase),
            period: parse_period(operand),
            lowercase,
        })
    }

    /// Returns the arguments of [`Self::new`].
    pub(super) fn fields(&self) -> [&str; 3] {
        [&self.column, self.operator.symbol(), &self.operand]
    }

    /// Returns `true` if the row meets the condition. A missing value only meets `!=`.
    pub(super) fn matches(&self, row: &Row) -> bool {
        match (row.value(&self.column), self.operator) {
            (Some(Value::Text(text)), Operator::Contains) => text.contains(&self.lowercase),
            (value, operator) => match value.and_then(|value| self.compare(value)) {
                Some(ordering) => operator.accepts(ordering),
                None => operator == Operator::NotEqual,
            },
        }
    }

    /// Compares a value with the operand, unless they have different types.
    fn compare(&self, value: &Value) -> Option<Ordering> {
        match value {
            Value::Text(text) => match self.number {
                // Only the order is numeric. The versions 1.1 and 1.10 are different tags.
                Some(number) if self.operator.is_order() => as_number(text)?.partial_cmp(&number),
                Some(_) | None => Some(text.cmp(&self.lowercase)),
            },
            // A number equals the rounded form in which it is shown.
            Value::Number(value) if number(*value) == number(self.number?) => Some(Ordering::Equal),
            Value::Number(value) => value.partial_cmp(&self.number?),
            Value::Time(time) => {
                let period = self.period.as_ref()?;
                Some(if period.contains(time) { Ordering::Equal } else { time.cmp(&period.start) })
            }
        }
    }

    /// Returns the reason why the filter cannot be compared with any of the rows.
    pub(super) fn problem(&self, rows: &[Row]) -> Option<String> {
        let mut values = rows.iter().filter_map(|row| row.value(&self.column)).peekable();
        let expected = match values.peek() {
            None if rows.is_empty() => return None,
            None => return Some(format!("No row has a value in the column “{}”.", self.column)),
            Some(Value::Time(_)) => "a date in UTC, such as 2026-03-29 or 2026-03-29 14:30",
            Some(Value::Text(_)) => return None,
            Some(Value::Number(_)) => "a number, such as 0.9, 10000 or 5 MiB",
        };
        let is_comparable = values.any(|value| self.compare(value).is_some());
        (!is_comparable).then(|| format!("“{}” needs {expected}, not “{}”.", self.column, self.operand))
    }
}

impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.fields().join(" "))
    }
}

/// Parses a lowercase number as lists show it, with thousands separators or a unit of size.
fn parse_number(text: &str) -> Option<f64> {
    let units = ["bytes", "kib", "mib", "gib", "tib"].into_iter().zip(0..);
    let mut sizes = units.filter_map(|(unit, power)| Some((text.strip_suffix(unit)?.trim_end(), power)));
    let (digits, power) = sizes.next().unwrap_or((text, 0));
    // Reject a decimal comma, which would turn 0,9 into 9.
    let integer = digits.split('.').next().unwrap_or_default();
    let is_grouped = integer.split(',').skip(1).all(|group| group.len() == 3) && !integer.starts_with("0,");
    let value: f64 = digits.replace(',', "").parse().ok()?;
    (is_grouped && value.is_finite()).then(|| value * 1024f64.powi(power))
}

fn parse_period(text: &str) -> Option<Range<i64>> {
    let (start, minutes) = match text.contains(':') {
        true => (text.parse::<DateTime>().ok()?, 1),
        false => (text.parse::<Date>().ok()?.into(), 24 * 60),
    };
    let start = TimeZone::UTC.to_timestamp(start).ok()?.as_millisecond();
    Some(start..start + minutes * 60_000)
}
