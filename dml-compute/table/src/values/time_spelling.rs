//! The way in which a file wrote a column of months or times of day.
//!
//! A table holds `2025-01` as a date and `08:30` as a time on 1970-01-01. Their spelling is given back where they are
//! used as text.

use std::{collections::BTreeMap, sync::Arc};

use arrow_array::{ArrayRef, RecordBatch, StringArray};
use chrono::DateTime;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use super::{
    column::{Cell, ColumnView},
    value::{
        date::{parse_month, parse_time_of_day},
        midnight,
    },
};

/// The known spellings. If several fit all values of a column, the first applies.
const PATTERNS: [&str; 30] = [
    "%Y-%m",
    "%Y/%m",
    "%YM%m",
    "%m/%Y",
    "%m-%Y",
    "%b %Y",
    "%B %Y",
    "%b-%Y",
    "%B-%Y",
    "%b/%Y",
    "%Y-%b",
    "%Y %b",
    "%Y %B",
    "%H:%M",
    "%-H:%M",
    "%H:%M:%S",
    "%-H:%M:%S",
    "%H:%M:%S%.3f",
    "%H:%M:%S%.6f",
    "%H:%M:%S%.f",
    "%-I:%M %p",
    "%I:%M %p",
    "%-I:%M %P",
    "%I:%M %P",
    "%-I:%M%p",
    "%I:%M%p",
    "%-I:%M%P",
    "%I:%M%P",
    "%-I:%M:%S %p",
    "%I:%M:%S %p",
];

/// A spelling of months or of times of day.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeSpelling(&'static str);

impl TimeSpelling {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        PATTERNS.into_iter().map(Self)
    }

    pub fn from_pattern(pattern: &str) -> Option<Self> {
        Self::all().find(|spelling| spelling.0 == pattern)
    }

    /// Returns the first spelling that writes each of these times as its text.
    pub fn of_texts(times: &[(i64, &str)]) -> Option<Self> {
        Self::all()
            .find(|spelling| times.iter().all(|(ms, text)| spelling.write(*ms).as_deref() == Some(*text)))
    }

    /// Returns the `strftime` pattern.
    pub fn pattern(self) -> &'static str {
        self.0
    }

    /// Parses a month or a time of day in any spelling, as milliseconds since 1970.
    pub fn parse(text: &str) -> Option<i64> {
        parse_time_of_day(text).or_else(|| Some(midnight(parse_month(text)?.to_epoch_days())))
    }

    /// Returns the text of a time, unless the spelling would lose a part of it.
    pub fn write(self, ms: i64) -> Option<String> {
        Some(self.format(ms)?).filter(|text| Self::parse(text) == Some(ms))
    }

    pub(crate) fn format(self, ms: i64) -> Option<String> {
        Some(DateTime::from_timestamp_millis(ms)?.naive_utc().format(self.0).to_string())
    }

    fn write_all(self, values: &ArrayRef) -> Option<ArrayRef> {
        let view = ColumnView::new(values)?;
        let mut texts = Vec::with_capacity(values.len());
        for row in 0..values.len() {
            let cell = view.cell(row);
            let ms = match cell {
                Cell::Missing => None,
                Cell::Date(days) => Some(midnight(days)),
                Cell::DateTime(ms) => Some(ms),
                Cell::Integer(_) | Cell::Float(_) | Cell::Boolean(_) | Cell::Text(_) => return None,
            };
            let canonical = || {
                let mut text = String::new();
                cell.write(&mut text);
                text
            };
            texts.push(ms.map(|ms| self.write(ms).unwrap_or_else(canonical)));
        }
        Some(Arc::new(StringArray::from(texts)))
    }
}

impl Serialize for TimeSpelling {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.0)
    }
}

impl<'de> Deserialize<'de> for TimeSpelling {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::from_pattern(&String::deserialize(deserializer)?)
            .ok_or_else(|| D::Error::custom(format!("use one of {}", PATTERNS.join(", "))))
    }
}

/// The `strftime` pattern in which a file wrote each column of months or times of day, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TimeSpellings(
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, String>"))]
    BTreeMap<String, TimeSpelling>,
);

impl TimeSpellings {
    /// Returns true if no column has a spelling.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[doc(hidden)]
    pub fn column(&self, name: &str) -> Option<TimeSpelling> {
        self.0.get(name).copied()
    }

    /// Returns the spellings of the columns that `keep` accepts.
    #[must_use]
    pub fn restricted_to(&self, keep: impl Fn(&str) -> bool) -> Self {
        let mut spellings = self.clone();
        spellings.0.retain(|name, _| keep(name));
        spellings
    }

    /// Returns the rows with these columns as text.
    pub fn apply(&self, rows: &RecordBatch) -> RecordBatch {
        if self.is_empty() {
            return rows.clone();
        }
        let columns = rows.schema_ref().fields().iter().zip(rows.columns()).map(|(field, values)| {
            let spelled = self.column(field.name()).and_then(|spelling| spelling.write_all(values));
            (field.name(), spelled.unwrap_or_else(|| values.clone()), true)
        });
        RecordBatch::try_from_iter_with_nullable(columns).unwrap_or_else(|_| rows.clone())
    }
}

#[doc(hidden)]
impl IntoIterator for TimeSpellings {
    type Item = (String, TimeSpelling);
    type IntoIter = std::collections::btree_map::IntoIter<String, TimeSpelling>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

#[doc(hidden)]
impl FromIterator<(String, TimeSpelling)> for TimeSpellings {
    fn from_iter<I: IntoIterator<Item = (String, TimeSpelling)>>(columns: I) -> Self {
        Self(columns.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use crate::{OutputFormat, ReadOptions, TableReader};

    #[test]
    fn months_and_times_are_written_as_they_were_read() {
        for values in [
            "2025-01 2025-12",
            "01/2025 12/2025",
            "May_2025 June_2025",
            "08:30 13:00",
            "8:30 13:00",
            "08:30:00 13:00:05",
            "8:30_AM 11:00_PM",
        ] {
            let file = format!("t\n{}\n", values.replace(' ', "\n").replace('_', " "));
            let mut chunks = Vec::new();
            let summary =
                TableReader::new(ReadOptions::default()).read(file.as_bytes(), &mut chunks).unwrap();
            assert_ne!(summary.columns[0].r#type, dml_core::ColumnType::Text, "{values}");
            assert_eq!(
                OutputFormat::Csv.encode(&summary.time_spellings.apply(&chunks[0])).unwrap(),
                file.as_bytes()
            );
        }
        let mixed =
            TableReader::new(ReadOptions::default()).read(&b"t\n8:30\n08:45\n"[..], &mut Vec::new()).unwrap();
        assert!(mixed.time_spellings.is_empty() && mixed.notes[0].warning);
    }
}
