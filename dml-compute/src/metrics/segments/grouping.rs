//! Divides rows into segments by one column, in one pass and in bounded memory.
//!
//! Each distinct value starts with a bin of its own. When there are too many, times are rounded to a longer period, numbers
//! lose low bits, and further strings are pooled. The bins are merged into segments at the end, so every sum is exact.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use arrow_array::{ArrayRef, RecordBatch, StringArray};
use chrono::{DateTime, Datelike};
use dml_core::{ColumnType, sort::SharedSort};

use super::{Outcome, Sums, Weight};
use crate::table::{Cell, ColumnView, cast, format_date};

/// The most values or periods that get a segment each.
const MAX_SEGMENTS: usize = 24;
/// The number of ranges for a column with more numbers than that.
const RANGES: u64 = 10;
/// Strings are compared by this many characters.
const MAX_TEXT_CHARS: usize = 100;
const HOUR_MS: i64 = 3_600_000;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    /// The leading bits of a number, in an encoding that keeps the order.
    Number(u64),
    /// The start of a period, in hours since 1970.
    Time(i64),
    Text(String),
    Other,
    Missing,
}

/// The rows of one key, with the bounds of their numbers.
#[derive(Debug, Clone)]
struct Bin {
    sums: Sums,
    low: f64,
    high: f64,
}

impl Default for Bin {
    fn default() -> Self {
        Self { sums: Sums::default(), low: f64::INFINITY, high: f64::NEG_INFINITY }
    }
}

impl Bin {
    fn add(&mut self, other: &Self) {
        self.sums.add(&other.sums);
        self.low = self.low.min(other.low);
        self.high = self.high.max(other.high);
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Period {
    Hour,
    Day,
    Week,
    Month,
    Quarter,
    Year,
    Decade,
}

impl Period {
    const ALL: [Self; 7] =
        [Self::Hour, Self::Day, Self::Week, Self::Month, Self::Quarter, Self::Year, Self::Decade];

    /// Returns the first hour of the period that contains `hour`. A week starts on Monday.
    fn start(self, hour: i64) -> i64 {
        let day = hour.div_euclid(24);
        let Some(date) = DateTime::from_timestamp(day * 86_400, 0).map(|time| time.date_naive()) else {
            return hour;
        };
        let first = |year: i32, month0: u32| {
            let first = chrono::NaiveDate::from_ymd_opt(year, month0 + 1, 1).unwrap_or(date);
            day + first.signed_duration_since(date).num_days()
        };
        let first_day = match self {
            Self::Hour => return hour,
            Self::Day => day,
            Self::Week => day - i64::from(date.weekday().num_days_from_monday()),
            Self::Month => first(date.year(), date.month0()),
            Self::Quarter => first(date.year(), date.month0() / 3 * 3),
            Self::Year => first(date.year(), 0),
            Self::Decade => first(date.year().div_euclid(10) * 10, 0),
        };
        first_day * 24
    }

    fn label(self, start: i64) -> String {
        let day = format_date(start.div_euclid(24));
        let Some(time) = DateTime::from_timestamp(start * 3600, 0) else { return day };
        match self {
            Self::Hour => format!("{day} {:02}:00", start.rem_euclid(24)),
            Self::Day => day,
            Self::Week => format!("week of {day}"),
            Self::Month => format!("{}-{:02}", time.year(), time.month()),
            Self::Quarter => format!("{} Q{}", time.year(), time.month0() / 3 + 1),
            Self::Year => time.year().to_string(),
            Self::Decade => format!("{}s", time.year()),
        }
    }
}

/// The outcomes of rows, by their value in one column.
#[derive(Debug, Clone)]
pub(crate) struct SegmentTally {
    bins: BTreeMap<Key, Bin>,
    capacity: usize,
    dropped_bits: u32,
    period: Period,
}

impl SegmentTally {
    /// A generous estimate of the memory for each bin.
    pub(crate) const BIN_BYTES: u64 = 1024;

    /// Creates a tally with about `capacity` bins, which should be at least several hundred.
    pub(crate) fn new(capacity: usize) -> Self {
        Self { bins: BTreeMap::new(), capacity, dropped_bits: 0, period: Period::Hour }
    }

    pub(crate) fn record(&mut self, value: Cell<'_>, outcome: Outcome, weight: Weight) {
        let mut key = self.key(value);
        while self.bins.len() >= self.capacity && !self.bins.contains_key(&key) {
            if !self.coarsen(&key) {
                key = if key == Key::Missing { key } else { Key::Other };
                break;
            }
            key = self.key(value);
        }
        let bin = self.bins.entry(key).or_default();
        bin.sums.record(outcome, weight);
        if let Some(number) = number(value) {
            bin.low = bin.low.min(number);
            bin.high = bin.high.max(number);
        }
    }

    fn key(&self, value: Cell<'_>) -> Key {
        match value {
            Cell::Missing => Key::Missing,
            Cell::Integer(_) | Cell::Float(_) => number(value)
                .map_or(Key::Missing, |number| Key::Number(ordered_bits(number) >> self.dropped_bits)),
            Cell::Boolean(value) => Key::Text(value.to_string()),
            Cell::Text(text) => Key::Text(text.chars().take(MAX_TEXT_CHARS).collect()),
            Cell::Date(days) => Key::Time(self.period.start(i64::from(days) * 24)),
            Cell::DateTime(ms) => Key::Time(self.period.start(ms.div_euclid(HOUR_MS))),
        }
    }

    /// Merges neighboring bins to make room for `key`. Returns `false` if its type has no neighbors.
    fn coarsen(&mut self, key: &Key) -> bool {
        match (key, self.period) {
            (Key::Number(_), _) if self.dropped_bits < u64::BITS - 1 => {
                self.dropped_bits += 1;
                self.rekey(&|key| if let Key::Number(bits) = key { Key::Number(bits >> 1) } else { key });
            }
            // Weeks are skipped, because they straddle months.
            (Key::Time(_), Period::Hour) => self.round_times(Period::Day),
            (Key::Time(_), Period::Day) => self.round_times(Period::Month),
            (Key::Time(_), Period::Month) => self.round_times(Period::Year),
            _ => return false,
        }
        true
    }

    fn round_times(&mut self, period: Period) {
        self.period = period;
        self.rekey(&|key| if let Key::Time(hour) = key { Key::Time(period.start(hour)) } else { key });
    }

    fn rekey(&mut self, change: &dyn Fn(Key) -> Key) {
        for (key, bin) in std::mem::take(&mut self.bins) {
            self.bins.entry(change(key)).or_default().add(&bin);
        }
    }

    /// Returns the label and the sums of each segment.
    pub(super) fn groups(mut self) -> Vec<(String, Sums)> {
        self.parse_times();
        self.choose_period();
        self.merge_ranges();
        self.pool_rare_values();
        let period = self.period;
        let group = |(key, bin): (Key, Bin)| {
            let label = match key {
                Key::Number(_) => range_label(bin.low, bin.high),
                Key::Time(start) => period.label(start),
                Key::Text(text) => text,
                Key::Other => "(other)".into(),
                Key::Missing => "(missing)".into(),
            };
            (label, bin.sums)
        };
        self.bins.into_iter().map(group).collect()
    }

    /// Converts strings to times if all are. A column that is copied to the output is read as text.
    fn parse_times(&mut self) {
        let texts = self
            .bins
            .keys()
            .filter_map(|key| if let Key::Text(text) = key { Some(text.clone()) } else { None });
        let texts = Vec::from_iter(texts);
        if texts.len() <= MAX_SEGMENTS || self.bins.contains_key(&Key::Other) {
            return;
        }
        let column: ArrayRef = Arc::new(StringArray::from_iter_values(&texts));
        let table = RecordBatch::try_from_iter([("time", column)]).expect("there is one column");
        let mut types = [ColumnType::Date, ColumnType::DateTime].into_iter();
        let Some(times) = types.find_map(|as_type| cast(&table, &[("time".into(), as_type)]).ok()) else {
            return;
        };
        let Some(times) = ColumnView::new(times.column(0).as_ref()) else { return };
        for (row, text) in texts.into_iter().enumerate() {
            let key = self.key(times.cell(row));
            let bin = self.bins.remove(&Key::Text(text)).unwrap_or_default();
            self.bins.entry(key).or_default().add(&bin);
        }
    }

    /// Rounds the times to the shortest period of which there are few enough.
    fn choose_period(&mut self) {
        let hours =
            self.bins.keys().filter_map(|key| if let Key::Time(hour) = key { Some(*hour) } else { None });
        let hours = Vec::from_iter(hours);
        let has_hours = hours.iter().any(|hour| hour % 24 != 0);
        let shortest = if has_hours { self.period } else { self.period.max(Period::Day) };
        let fits = |period: &Period| {
            let mut starts = Vec::from_iter(hours.iter().map(|hour| period.start(*hour)));
            starts.dedup();
            *period >= shortest && starts.len() <= MAX_SEGMENTS
        };
        self.round_times(Period::ALL.into_iter().find(fits).unwrap_or(Period::Decade));
    }

    /// Merges many numbers into ranges with about equally many rows.
    fn merge_ranges(&mut self) {
        let numbers = self.bins.iter().filter(|(key, _)| matches!(key, Key::Number(_)));
        let counts = Vec::from_iter(numbers.map(|(key, bin)| (key.clone(), bin.sums.rows())));
        if counts.len() <= MAX_SEGMENTS {
            return;
        }
        let total: u64 = counts.iter().map(|(_, rows)| rows).sum();
        let mut before = 0;
        let mut ranges = BTreeMap::new();
        for (key, rows) in counts {
            // The middle row decides, so that a frequent value gets a range of its own.
            ranges.insert(key, (before + rows / 2) * RANGES / total);
            before += rows;
        }
        self.rekey(&|key| ranges.get(&key).map_or(key, |range| Key::Number(*range)));
    }

    /// Keeps the values with the most rows.
    fn pool_rare_values(&mut self) {
        let values = self.bins.iter().filter(|(key, _)| **key < Key::Other);
        let mut counts = Vec::from_iter(values.map(|(key, bin)| (key.clone(), bin.sums.rows())));
        counts.shared_sort_by_key(|(_, rows)| Reverse(*rows));
        for (key, _) in counts.into_iter().skip(MAX_SEGMENTS) {
            let bin = self.bins.remove(&key).unwrap_or_default();
            self.bins.entry(Key::Other).or_default().add(&bin);
        }
    }
}

fn number(value: Cell<'_>) -> Option<f64> {
    match value {
        Cell::Integer(value) => Some(value as f64),
        // Adding zero turns -0 into 0.
        Cell::Float(value) => value.is_finite().then_some(value + 0.0),
        Cell::Missing | Cell::Boolean(_) | Cell::Text(_) | Cell::Date(_) | Cell::DateTime(_) => None,
    }
}

/// Returns bits that have the order of the numbers.
fn ordered_bits(number: f64) -> u64 {
    if number < 0.0 { !number.to_bits() } else { number.to_bits() | (1 << 63) }
}

/// Formats a value, or the bounds of a range with six significant digits unless they are integers.
fn range_label(low: f64, high: f64) -> String {
    let round = |bound: f64| {
        if bound.fract() == 0.0 { bound } else { format!("{bound:.5e}").parse().unwrap_or(bound) }
    };
    if low == high { low.to_string() } else { format!("{} to {}", round(low), round(high)) }
}
