//! Proposes the settings of a forecast from a table's column statistics and a sample of its rows.
//!
//! A table is a *panel* if its times are regular, and a few columns leave one row for each series and time. Any other is
//! taken for a list of transactions, which are summed.
//!
//! Transactions without an amount are counted. Their period is a month from two years of history, a week from one year,
//! and otherwise a day or an hour.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use dml_compute::table::is_identifier_name;
use dml_core::{Column, ColumnType, Summary};
use dml_net_protocol::format::plain_value;
use jiff::{civil::DateTime, tz::Offset};
use serde_json::{Map, Value as Json};

use crate::column_roles::{is_key, is_time_of_day, likely_target, named_like};

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;
const WEEK: i64 = 7 * DAY;
const MONTH: i64 = 30 * DAY;
const QUARTER: i64 = 91 * DAY;
const YEAR: i64 = 365 * DAY;

/// The maximum number of columns that are tried as a part of the series' key.
const MAX_KEY_CANDIDATES: usize = 16;

/// The share of the gaps between times that must be equal in a regular table.
const MIN_REGULARITY: f64 = 0.6;

/// The share of all combinations of series and time that must have a row in a panel.
const MIN_DENSITY: f64 = 0.2;

/// The share of a panel's rows that must be alone at their series and time. The training names the others.
const MIN_UNIQUENESS: f64 = 0.995;

/// Words for the columns by which transactions are usually planned, in the order of preference.
const GROUP_WORDS: [&str; 9] =
    ["category", "department", "family", "product", "item", "store", "shop", "branch", "region"];

/// The maximum number of series that transactions are divided into. More would mostly be zeros.
const MAX_GROUPS: u64 = 50;

pub(super) type Row = Map<String, Json>;

/// The proposed settings, with the values that the form's fields take.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Proposal<'a> {
    pub(super) target: Option<&'a str>,
    pub(super) time_of_day: Option<&'a str>,
    pub(super) series: Vec<&'a str>,
    pub(super) frequency: Option<&'static str>,
    pub(super) aggregate: Option<&'static str>,
    pub(super) horizon: i64,
}

/// A table with a chosen time column.
pub(super) struct Table<'a> {
    rows: u64,
    time: &'a Column,
    time_of_day: Option<&'a Column>,
    target: Option<&'a Column>,
    /// The columns that may identify a series.
    keys: Vec<&'a Column>,
}

impl<'a> Table<'a> {
    /// Chooses the target, unless the user has.
    pub(super) fn new(
        columns: &'a [Column],
        rows: u64,
        time: &'a Column,
        target: Option<&'a Column>,
    ) -> Self {
        let has_dates = time.r#type == ColumnType::Date;
        let time_of_day = columns.iter().find(|column| has_dates && is_time_of_day(column));
        let others = columns.iter().filter(|column| *column != time && Some(*column) != time_of_day);
        let target = target.or_else(|| likely_target(others.clone()));
        let mut keys = Vec::from_iter(others.filter(|column| Some(*column) != target && is_key(column)));
        keys.sort_by_key(|column| key_rank(column));
        keys.truncate(MAX_KEY_CANDIDATES);
        Self { rows, time, time_of_day, target, keys }
    }

    /// Returns `true` if the sample needs this column.
    pub(super) fn needs(&self, column: &Column) -> bool {
        column == self.time || Some(column) == self.time_of_day || self.keys.contains(&column)
    }

    pub(super) fn propose(&self, sample: &[Row]) -> Proposal<'a> {
        let (sample, times) = self.times(sample);
        let timeline =
            Timeline::new(&times, matches!(self.time.r#type, ColumnType::Date | ColumnType::DateTime));
        let has_amounts = self.target.is_some_and(|target| target.r#type.is_numeric());
        let key = timeline.step.filter(|_| has_amounts).and_then(|step| {
            let values = Vec::from_iter(self.keys.iter().map(|column| codes(&sample, column)));
            let times = number(times.iter());
            let among = |count: usize| self.panel_key(&times, &values[..count], timeline.span / step + 1);
            among(self.keys.partition_point(|column| key_rank(column) == 0)).or_else(|| among(values.len()))
        });
        let Some(key) = key else { return self.propose_for_transactions(&timeline, has_amounts) };
        Proposal {
            target: self.target.map(|column| column.name.as_str()),
            time_of_day: self.time_of_day.map(|column| column.name.as_str()),
            series: key.into_iter().map(|at| self.keys[at].name.as_str()).collect(),
            frequency: timeline.step.and_then(|step| timeline.frequency(step)),
            aggregate: None,
            horizon: timeline.horizon(timeline.step.unwrap_or(1)),
        }
    }

    fn propose_for_transactions(&self, timeline: &Timeline, has_amounts: bool) -> Proposal<'a> {
        let is_group = |column: &&Column| distinct(column) <= MAX_GROUPS;
        let group = named_like(self.keys.iter().copied().filter(is_group), &GROUP_WORDS);
        // Any other column counts the rows, if it has a value in each.
        let counted = || self.keys.iter().copied().find(|column| Some(*column) != group);
        let has_hours = self.time.r#type == ColumnType::DateTime || self.time_of_day.is_some();
        let period = match timeline.span / DAY {
            730.. => MONTH,
            365.. => WEEK,
            ..21 if has_hours => HOUR,
            _ => DAY,
        };
        let step = timeline.step.unwrap_or(1);
        let period = [HOUR, DAY, WEEK, MONTH, QUARTER].into_iter().find(|known| *known >= period.max(step));
        let period = if timeline.has_dates { period.unwrap_or(YEAR) } else { step };
        Proposal {
            target: self.target.or_else(counted).map(|column| column.name.as_str()),
            time_of_day: self.time_of_day.filter(|_| period == HOUR).map(|column| column.name.as_str()),
            series: Vec::from_iter(group.map(|column| column.name.as_str())),
            frequency: timeline.frequency(period),
            aggregate: Some(if has_amounts { "sum" } else { "count" }),
            horizon: timeline.horizon(period),
        }
    }

    /// Returns the rows that have a time, and their times. Those of dates are in milliseconds.
    fn times<'s>(&self, sample: &'s [Row]) -> (Vec<&'s Row>, Vec<i64>) {
        let time = |row: &Row| {
            let within_day = match self.time_of_day {
                Some(column) if column.r#type == ColumnType::Integer => {
                    row.get(&column.name)?.as_i64()? * HOUR
                }
                Some(column) => milliseconds(row.get(&column.name)?)?,
                None => 0,
            };
            let value = row.get(&self.time.name)?;
            Some(value.as_i64().or_else(|| milliseconds(value))? + within_day)
        };
        if self.time.r#type == ColumnType::Text {
            // Quarters and weeks are regular, whatever their order.
            let sample = Vec::from_iter(sample);
            let times = codes(&sample, self.time).into_iter().map(|code| code as i64).collect();
            return (sample, times);
        }
        sample.iter().filter_map(|row| Some((row, time(row)?))).unzip()
    }

    /// Returns the positions among `keys` of the columns that leave one row for each series and time. `times` and each of
    /// `values` number the distinct values in the sample, and the table spans `steps` steps.
    fn panel_key(&self, times: &[usize], values: &[Vec<usize>], steps: i64) -> Option<Vec<usize>> {
        let time_count = count(times) as f64;
        // Returns the number of combinations of series and time that have a row, and their share of all.
        let measure = |key: &[usize]| {
            let refine = |series: Vec<usize>, at: &usize| number(series.iter().zip(&values[*at]));
            let series = key.iter().fold(vec![0; times.len()], refine);
            let cells = count(&number(series.iter().zip(times))) as f64;
            (cells, cells / (count(&series) as f64 * time_count))
        };
        let is_unique = |cells: f64| cells >= MIN_UNIQUENESS * times.len() as f64;
        let with = |key: &[usize], at: usize| [key, &[at]].concat();
        let mut key = Vec::new();
        let mut cells = time_count;
        while !is_unique(cells) {
            let candidates = (0..values.len()).map(|at| (at, measure(&with(&key, at))));
            let useful = candidates.filter(|(_, (more, density))| *more > cells && *density >= MIN_DENSITY);
            // A measurement also tells rows apart, but leaves most combinations empty. The first of equals wins.
            let score = |(_, (cells, density)): &(usize, (f64, f64))| cells * density * density;
            let (at, (more, _)) =
                useful.reduce(|best, next| if score(&next) > score(&best) { next } else { best })?;
            key.push(at);
            cells = more;
        }
        for at in key.clone() {
            let rest = Vec::from_iter(key.iter().copied().filter(|other| *other != at));
            if is_unique(measure(&rest).0) {
                key = rest;
            }
        }
        // A sample of a table that is sorted by series may not need the whole key, but the table's size does.
        let capacity = |key: &[usize]| key.iter().map(|at| distinct(self.keys[*at]) as f64).product::<f64>();
        let is_partial = (times.len() as u64) < self.rows;
        while is_partial && capacity(&key) * (steps as f64) < MIN_UNIQUENESS * self.rows as f64 {
            let candidates = (0..values.len()).filter(|at| !key.contains(at));
            let densities = candidates.map(|at| (at, measure(&with(&key, at)).1));
            let (at, _) = densities.reduce(|best, next| if next.1 > best.1 { next } else { best })?;
            key.push(at);
        }
        key.sort_unstable();
        Some(key)
    }
}

/// The spacing of the sampled times.
struct Timeline {
    has_dates: bool,
    span: i64,
    /// The usual gap between two times, if most gaps are alike.
    step: Option<i64>,
    /// The days of the week that occur, from 0 for Monday.
    weekdays: BTreeSet<i64>,
}

impl Timeline {
    fn new(times: &[i64], has_dates: bool) -> Self {
        let times = Vec::from_iter(BTreeSet::from_iter(times.iter().copied()));
        let mut gaps: BTreeMap<i64, usize> = BTreeMap::new();
        for pair in times.windows(2) {
            let gap = pair[1].saturating_sub(pair[0]);
            *gaps.entry(if has_dates { nominal_gap(gap) } else { gap }).or_default() += 1;
        }
        let usual = gaps.into_iter().max_by_key(|(_, count)| *count);
        let regular = usual.filter(|(_, count)| *count as f64 >= MIN_REGULARITY * (times.len() - 1) as f64);
        let step = regular.map(|(gap, _)| gap);
        // A mistyped year must not choose the period of transactions.
        let strays = if step.is_some() { 0 } else { times.len() / 200 };
        let ends = times.get(strays).zip(times.iter().nth_back(strays));
        let span = ends.map_or(0, |(first, last)| last.saturating_sub(*first).min(i64::MAX - 1));
        let weekdays = times.iter().map(|time| (time.div_euclid(DAY) + 3).rem_euclid(7)).collect();
        Self { has_dates, span, step, weekdays }
    }

    /// Returns the name of a step. Without one, the training infers the calendar, such as one without Sundays.
    fn frequency(&self, step: i64) -> Option<&'static str> {
        match step {
            _ if !self.has_dates => None,
            HOUR => Some("hourly"),
            DAY if self.step != Some(DAY) || self.weekdays.len() == 7 => Some("daily"),
            DAY if self.span > 2 * WEEK && self.weekdays.iter().copied().eq(0..5) => Some("weekdays"),
            WEEK => Some("weekly"),
            MONTH => Some("monthly"),
            QUARTER => Some("quarterly"),
            YEAR => Some("yearly"),
            _ => None,
        }
    }

    /// Returns the customary horizon for a step, but at most a third of the history.
    fn horizon(&self, step: i64) -> i64 {
        let customary = match step {
            _ if !self.has_dates => 12,
            ..DAY => (2 * DAY / step).min(192),
            DAY => 28,
            WEEK => 13,
            QUARTER => 4,
            YEAR => 3,
            _ => 12,
        };
        customary.min((self.span / step + 1) / 3).max(1)
    }
}

/// Orders the candidates for a key. Names read better than codes, and integers are often measurements.
fn key_rank(column: &Column) -> u8 {
    match is_identifier_name(&column.name) {
        true => 1,
        false if column.r#type == ColumnType::Text => 0,
        false => 2,
    }
}

/// Gives one length to the gaps that daylight saving or the lengths of months vary.
fn nominal_gap(gap: i64) -> i64 {
    match (gap + HOUR) / DAY {
        1 if gap <= DAY + HOUR => DAY,
        7 => WEEK,
        13..=18 => MONTH / 2,
        27..=34 => MONTH,
        88..=94 => QUARTER,
        362..=368 => YEAR,
        _ => gap,
    }
}

/// Returns the time of a date or a datetime since 1970.
fn milliseconds(value: &Json) -> Option<i64> {
    let time: DateTime = value.as_str()?.trim_end_matches('Z').parse().ok()?;
    Some(Offset::UTC.to_timestamp(time).ok()?.as_millisecond())
}

/// Returns the number of distinct values of a column, or an upper bound.
fn distinct(column: &Column) -> u64 {
    match &column.summary {
        Summary::Blank => 0,
        Summary::Categories { distinct, .. } => distinct.unwrap_or(u64::MAX),
        Summary::Numeric { counts, .. } if !counts.is_empty() => counts.len() as u64,
        Summary::Numeric { min, max, .. } => (max - min + 1.0) as u64,
    }
}

fn codes(sample: &[&Row], column: &Column) -> Vec<usize> {
    number(sample.iter().map(|row| row.get(&column.name).map(plain_value)))
}

/// Replaces each value with its position among the distinct values, in the order of their first occurrence.
fn number<T: Eq + std::hash::Hash>(values: impl Iterator<Item = T>) -> Vec<usize> {
    let mut numbers = HashMap::new();
    let position = |value| {
        let next = numbers.len();
        *numbers.entry(value).or_insert(next)
    };
    values.map(position).collect()
}

/// Returns the number of distinct values in a result of [`number`].
fn count(numbers: &[usize]) -> usize {
    numbers.iter().max().map_or(0, |last| last + 1)
}
