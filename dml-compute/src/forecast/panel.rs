//! Arranges the rows of a table as series on one calendar. The order of the rows does not affect the result.

use std::{collections::BTreeSet, ops::RangeInclusive};

use arrow_array::RecordBatch;
use dml_core::{recipe::Gaps, sort::SharedSort};
use serde::{Deserialize, Serialize};

use super::{
    Columns, Job, MAX_COVARIATES, MAX_FORECASTS, MAX_SERIES, MAX_VALUES,
    calendar::Calendar,
    clock::{Clock, DAY},
    columns::{KEY_END, describe_series, find_column, number},
};
use crate::{
    WorkError,
    pipeline::MAX_CODES,
    table::{Cell, CellMap, ColumnView, Truncated},
};

/// The maximum number of distinct times.
const MAX_TIMES: usize = 5_000_000;

/// Below this number of series, the booster may also tell them apart by a single key.
const FEW_SERIES: usize = 50;

/// The start of the year 10000, which a table cannot hold.
const END_OF_TIME: i64 = 2_932_897 * DAY;

/// The history of one series.
#[derive(Serialize, Deserialize)]
pub(super) struct Series {
    pub(super) key: String,
    /// The step of the first value.
    pub(super) start: i64,
    /// The values up to the last one, with NaN in gaps.
    pub(super) values: Vec<f64>,
    /// The known covariates of each of those steps.
    pub(super) known: Vec<f32>,
    /// The first value of each possible attribute.
    pub(super) attributes: Vec<Attribute>,
    /// The number of rows at each step. It is emptied once the table is read.
    row_counts: Vec<u8>,
}

impl Series {
    /// Returns the step of the last value.
    pub(super) fn end(&self) -> i64 {
        self.start + self.values.len() as i64 - 1
    }

    /// Returns the value at a step, or NaN.
    pub(super) fn value(&self, step: i64) -> f64 {
        usize::try_from(step - self.start)
            .ok()
            .and_then(|at| self.values.get(at))
            .copied()
            .unwrap_or(f64::NAN)
    }

    /// Returns the known covariates at a step, or none outside the series.
    pub(super) fn known_at(&self, step: i64) -> &[f32] {
        let count = self.known.len() / self.values.len();
        let at = usize::try_from(step - self.start).ok();
        at.and_then(|at| self.known.get(at * count..(at + 1) * count)).unwrap_or_default()
    }
}

/// A column's earliest value in a series, and the first step with another one.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Attribute {
    pub(super) value: f64,
    step: i64,
    change: i64,
}

impl Attribute {
    const UNSEEN: Self = Self { value: f64::NAN, step: i64::MAX, change: i64::MAX };

    fn observe(&mut self, step: i64, value: f64) {
        if value.to_bits() != self.value.to_bits() {
            self.change = self.change.min(step.max(self.step));
        }
        if step < self.step {
            self.step = step;
            self.value = value;
        }
    }
}

/// All series of a table.
#[derive(Serialize, Deserialize)]
pub(super) struct Panel {
    /// A time zone cannot be serialized, so the reader of a panel must set this to its [job's](Job::clock).
    #[serde(skip, default = "Clock::of_integers")]
    pub(super) clock: Clock,
    pub(super) calendar: Calendar,
    pub(super) seasons: Vec<usize>,
    pub(super) horizon: usize,
    /// The first and the last step with a value.
    pub(super) start: i64,
    pub(super) origin: i64,
    /// The series, in the order of their keys.
    pub(super) series: Vec<Series>,
    /// The columns that may be attributes, each with the first step at which it changes within a series.
    pub(super) attributes: Vec<(String, i64)>,
    /// The values of each known covariate that has text, up to one more than [`MAX_CODES`].
    pub(super) categories: Vec<BTreeSet<String>>,
    pub(super) first_negative: i64,
    /// The series and the steps whose two values were averaged.
    pub(super) repeated: BTreeSet<(usize, i64)>,
    /// The first time that is an hour off the calendar.
    pub(super) shifted: Option<i64>,
    /// The lowest key of a series that has rows, but no value.
    pub(super) valueless: Option<String>,
    /// The number of gaps that were filled with zeros.
    pub(super) zeros: u64,
    pub(super) rows: u64,
}

/// The rows of a chunk, and the number of the first.
struct Chunk<'a> {
    columns: Columns<'a>,
    target: ColumnView<'a>,
    batch: &'a RecordBatch,
    first_row: u64,
}

impl Job<'_> {
    fn for_each_chunk(
        &self,
        visit: &mut dyn FnMut(&Chunk) -> Result<(), WorkError>,
    ) -> Result<(), WorkError> {
        let mut first_row = 1;
        for index in 0..self.dataset.chunks.len() {
            let batch = &(self.read_chunk)(index)?;
            let found =
                Columns::of_batch(self.time, self.options, batch).zip(find_column(batch, self.target));
            let (columns, target) =
                found.ok_or_else(|| WorkError::Input("the table lacks a column of the forecast".into()))?;
            visit(&Chunk { columns, target, batch, first_row })?;
            first_row += batch.num_rows() as u64;
        }
        Ok(())
    }
}

/// The result of the first pass, over the rows that have a target.
#[derive(Default)]
struct Extents {
    /// The first and the last time of each series.
    series: CellMap<String, [i64; 2]>,
    /// The first row with each time.
    times: CellMap<i64, u64>,
}

impl Extents {
    fn read(job: &Job, clock: &Clock) -> Result<Self, WorkError> {
        let mut extents = Self::default();
        let mut key = String::new();
        job.for_each_chunk(&mut |Chunk { columns, target, first_row, .. }| {
            for row in (0..columns.rows).filter(|row| !number(target.cell(*row)).is_nan()) {
                let place = first_row + row as u64;
                let time = clock
                    .read(columns.time.cell(row))
                    .ok_or_else(|| invalid_time(job, place, columns.time.cell(row)))?;
                if let Some(at) = columns.series.iter().position(|column| column.cell(row) == Cell::Missing) {
                    let name = &job.options.series[at];
                    return refuse(format!(
                        "row {place} has no '{name}', so its series is unknown: fill it in, or remove the row"
                    ));
                }
                extents.times.entry(time).or_insert(place);
                columns.write_key(row, &mut key);
                match extents.series.get_mut(&key) {
                    Some([first, last]) => [*first, *last] = [time.min(*first), time.max(*last)],
                    None if key.matches(KEY_END).count() > columns.series.len() => {
                        return refuse(format!(
                            "row {place} has a NUL character in the name of its series: remove the character"
                        ));
                    }
                    None => drop(extents.series.insert(key.clone(), [time, time])),
                }
            }
            if extents.series.len() > MAX_SERIES {
                return refuse(format!(
                    "the table has more than {MAX_SERIES} series: check --series, or split the table"
                ));
            }
            if extents.times.len() > MAX_TIMES {
                return refuse(format!(
                    "the table has more than {MAX_TIMES} distinct times: aggregate it with SQL"
                ));
            }
            Ok(())
        })?;
        Ok(extents)
    }

    /// Returns the calendar of the ascending `times`, or an error with two rows that break it.
    fn calendar(&self, times: &[i64], job: &Job, clock: &Clock) -> Result<Calendar, WorkError> {
        let name = job.time;
        if !clock.has_dates() && are_compact_dates(times) {
            return refuse(format!(
                "the times in '{name}' are integers that look like dates, such as {}: read them as dates with \
                 --type {name}=date and a --date-format such as %Y%m, or number the steps from 1",
                times[0]
            ));
        }
        if clock.has_dates() && times.len() == 1 && job.options.frequency.is_none() {
            return refuse(format!("all values have the same time in '{name}': state the --frequency"));
        }
        let calendar = Calendar::infer(times, clock.has_dates(), job.options.frequency);
        let Some(at) = times.iter().rposition(|time| calendar.step(*time).is_none()) else {
            return Ok(calendar);
        };
        let neighbor = times.get(at + 1).unwrap_or(&times[at.saturating_sub(1)]);
        let [odd, other] =
            [&times[at], neighbor].map(|time| format!("{} in row {}", clock.text(*time), self.times[time]));
        refuse(format!(
            "the times in '{name}' are irregular: the series should be {}, but {odd} does not fit {other}; state the \
             --frequency, or aggregate the rows with SQL",
            calendar.describe(clock.has_dates())
        ))
    }
}

impl Panel {
    /// Reads the table twice: for the extent of each series, and for its values.
    pub(super) fn read(job: &Job) -> Result<Self, WorkError> {
        let clock = job.clock()?;
        let extents = Extents::read(job, &clock)?;
        let mut times = Vec::from_iter(extents.times.keys().copied());
        times.sort_unstable();
        let (Some(&first), Some(&last)) = (times.first(), times.last()) else {
            return refuse(format!("no row has a value of '{}'", job.target));
        };
        let calendar = extents.calendar(&times, job, &clock)?;
        let step = |time| calendar.step(time).expect("the calendar has every time with a value");
        let is_shifted = |time: &i64| (calendar.time(step(*time)) - time).abs() == super::clock::HOUR;
        let default_seasons = if clock.has_dates() { calendar.seasons() } else { vec![1] };
        // The parts of a key tell the booster what series have in common.
        let key_parts = job
            .options
            .series
            .iter()
            .filter(|_| job.options.series.len() > 1 || extents.series.len() < FEW_SERIES);
        let attributes = job.others.iter().take(MAX_COVARIATES).chain(key_parts);
        let mut panel = Self {
            calendar,
            seasons: job.options.season.map_or(default_seasons, |season| vec![season as usize]),
            horizon: job.options.horizon as usize,
            start: step(first),
            origin: step(last),
            series: Vec::new(),
            attributes: attributes.map(|name| (name.clone(), i64::MAX)).collect(),
            categories: vec![BTreeSet::new(); job.options.known.len()],
            first_negative: i64::MAX,
            repeated: BTreeSet::new(),
            shifted: times.iter().copied().find(is_shifted),
            valueless: None,
            zeros: 0,
            rows: 0,
            clock,
        };
        let fills = job.options.gaps == Some(Gaps::Zero);
        let span = |[first, last]: [i64; 2]| step(first)..=if fills { panel.origin } else { step(last) };
        let spans = extents.series.into_iter().map(|(key, extent)| (key, span(extent))).collect();
        panel.allocate(spans)?;
        panel.read_values(job)?;
        // Integer times have no frequency that could be stated.
        let is_sparse = !panel.clock.has_dates() && (fills || panel.series.len() == 1);
        if job.options.frequency.is_none() && !is_sparse {
            panel.check_shared_calendar()?;
        }
        panel.finish(fills);
        Ok(panel)
    }

    fn allocate(&mut self, mut spans: Vec<(String, RangeInclusive<i64>)>) -> Result<(), WorkError> {
        let length = |span: &RangeInclusive<i64>| (span.end() - span.start() + 1) as usize;
        let known = self.categories.len();
        let values = spans.iter().map(|(_, span)| length(span)).fold(0, usize::saturating_add);
        if values.saturating_mul(2 + known) / 2 > MAX_VALUES {
            return refuse(format!(
                "the series have {values} steps {} from {} on, which exceeds the limit of {MAX_VALUES} values: check the \
                 times, or use fewer series, covariates or years",
                self.calendar.describe(self.clock.has_dates()),
                self.text(self.start)
            ));
        }
        if spans.len() * self.horizon > MAX_FORECASTS {
            return refuse(format!(
                "{} series with a horizon of {} exceed the limit of {MAX_FORECASTS} forecasts: shorten the horizon, or \
                 split the table",
                spans.len(),
                self.horizon
            ));
        }
        if self.calendar.time(self.origin + self.horizon as i64)
            >= if self.clock.has_dates() { END_OF_TIME } else { 1 << 52 }
        {
            return refuse(
                "the forecast would end after the last time that a table can hold: shorten the horizon"
                    .into(),
            );
        }
        spans.shared_sort_by(|a, b| key_order(&a.0).cmp(key_order(&b.0)));
        let allocate = |(key, span): (String, RangeInclusive<i64>)| Series {
            key,
            start: *span.start(),
            values: vec![f64::NAN; length(&span)],
            known: vec![f32::NAN; length(&span) * known],
            attributes: vec![Attribute::UNSEEN; self.attributes.len()],
            row_counts: vec![0; length(&span)],
        };
        self.series = spans.into_iter().map(allocate).collect();
        Ok(())
    }

    fn read_values(&mut self, job: &Job) -> Result<(), WorkError> {
        let indices: CellMap<String, usize> =
            self.series.iter().map(|series| series.key.clone()).zip(0..).collect();
        let mut key = String::new();
        job.for_each_chunk(&mut |chunk| {
            let Chunk { columns, batch, .. } = chunk;
            let attributes =
                Vec::from_iter(self.attributes.iter().filter_map(|(name, _)| find_column(batch, name)));
            for row in 0..columns.rows {
                columns.write_key(row, &mut key);
                let Some(&index) = indices.get(&key) else {
                    let has_key = columns.series.iter().all(|column| column.cell(row) != Cell::Missing);
                    if has_key && self.valueless.as_ref().is_none_or(|lowest| key < *lowest) {
                        self.valueless = Some(key.clone());
                    }
                    continue;
                };
                // A row without a target still gives the covariates of a gap.
                let Some(step) = self.step_of(columns, row) else { continue };
                let series = &mut self.series[index];
                if !(series.start..=series.end()).contains(&step) {
                    continue;
                }
                let at = (step - series.start) as usize;
                series.row_counts[at] += 1;
                let count = series.row_counts[at];
                if count > 1 {
                    if count > 2
                        || !self.calendar.is_intraday()
                        || !self.clock.is_repeated(self.calendar.time(step))
                    {
                        return Err(self.duplicate(job, &key, step));
                    }
                    self.repeated.insert((index, step));
                }
                self.store(index, step, chunk, &attributes, row);
            }
            Ok(())
        })
    }

    fn step_of(&self, columns: &Columns, row: usize) -> Option<i64> {
        self.calendar.step(self.clock.read(columns.time.cell(row))?)
    }

    /// Stores a row. The two rows of a repeated hour give the same result in either order.
    fn store(&mut self, index: usize, step: i64, chunk: &Chunk, attributes: &[ColumnView], row: usize) {
        let series = &mut self.series[index];
        let at = (step - series.start) as usize;
        let known = series.known.iter_mut().skip(at * self.categories.len());
        for ((stored, column), categories) in known.zip(&chunk.columns.known).zip(&mut self.categories) {
            *stored = stored.min(number(column.cell(row)) as f32);
            if let Cell::Text(text) = column.cell(row)
                && categories.len() <= MAX_CODES
                && !categories.contains(text)
            {
                categories.insert(text.into());
            }
        }
        let value = number(chunk.target.cell(row));
        if value.is_nan() {
            return;
        }
        let stored = &mut series.values[at];
        *stored = if stored.is_nan() { value } else { stored.midpoint(value) };
        for (attribute, column) in series.attributes.iter_mut().zip(attributes) {
            attribute.observe(step, number(column.cell(row)));
        }
        if value < 0.0 {
            self.first_negative = self.first_negative.min(step);
        }
        self.rows += 1;
    }

    /// Fails if the calendar is finer than that of every series, as when some are dated on Mondays and others on Thursdays.
    fn check_shared_calendar(&self) -> Result<(), WorkError> {
        let has_neighbors =
            |series: &Series| series.row_counts.windows(2).any(|pair| pair[0] > 0 && pair[1] > 0);
        let has_pattern = |series: &&Series| series.row_counts.iter().filter(|rows| **rows > 0).count() >= 3;
        match self.series.iter().find(has_pattern) {
            Some(series) if !self.series.iter().any(has_neighbors) => refuse(format!(
                "the series do not share their times: together they are {}, but none has two steps in a row, such as {} from \
                 {} on; give them the same times with SQL, or {}",
                self.calendar.describe(self.clock.has_dates()),
                describe_series(&series.key),
                self.text(series.start),
                if self.clock.has_dates() {
                    "state the --frequency"
                } else {
                    "use --gaps zero if absent rows mean 0"
                }
            )),
            Some(_) | None => Ok(()),
        }
    }

    fn finish(&mut self, fills: bool) {
        let known = self.categories.len();
        for series in &mut self.series {
            for (at, rows) in std::mem::take(&mut series.row_counts).into_iter().enumerate() {
                if !fills || rows > 0 {
                    continue;
                }
                // Missing covariates would give away that the value is 0. A series' first step always has a row.
                series.known.copy_within((at - 1) * known..at * known, at * known);
                let step = series.start + at as i64;
                if !(self.calendar.is_intraday() && self.clock.is_skipped(self.calendar.time(step))) {
                    series.values[at] = 0.0;
                    self.zeros += 1;
                }
            }
            for ((_, change), attribute) in self.attributes.iter_mut().zip(&series.attributes) {
                *change = attribute.change.min(*change);
            }
        }
    }

    /// Returns the error for a series that has several rows at a step. Their numbers take another pass.
    fn duplicate(&self, job: &Job, wanted: &str, step: i64) -> WorkError {
        let mut rows = Vec::new();
        let mut key = String::new();
        let search = job.for_each_chunk(&mut |Chunk { columns, first_row, .. }| {
            for row in (0..columns.rows).filter(|row| self.step_of(columns, *row) == Some(step)) {
                columns.write_key(row, &mut key);
                if key == wanted && rows.len() < 2 {
                    rows.push((first_row + row as u64).to_string());
                }
            }
            Ok(())
        });
        search.err().unwrap_or(WorkError::Input(format!(
            "rows {} both belong to {} at {}: name all columns that identify a series with --series, or aggregate the \
             rows with SQL",
            rows.join(" and "),
            describe_series(wanted),
            self.text(step)
        )))
    }

    /// Formats the time of a step.
    pub(super) fn text(&self, step: i64) -> String {
        self.clock.text(self.calendar.time(step))
    }

    /// Returns the number of steps without a value after which a series has ended.
    pub(super) fn silence(&self) -> usize {
        self.horizon.max(self.seasons[0])
    }
}

fn refuse<T>(message: String) -> Result<T, WorkError> {
    Err(WorkError::Input(message))
}

fn invalid_time(job: &Job, row: u64, cell: Cell) -> WorkError {
    let mut text = String::new();
    cell.write(&mut text);
    WorkError::Input(match cell == Cell::Missing {
        true => format!("row {row} has no '{}': fill in the time, or remove the row", job.time),
        false => format!(
            "row {row} has '{}' in '{}', which is no date, quarter or integer: fix it, or state the --date-format",
            Truncated(&text),
            job.time
        ),
    })
}

/// Orders the parts of keys, and those that are integers by their value.
fn key_order(key: &str) -> impl Iterator<Item = (Option<i64>, &str)> {
    key.split(KEY_END).map(|part| (part.parse().ok(), part))
}

/// Returns `true` if all integers are a year followed by a quarter, a month or a week, or by a month, a day and any hour.
fn are_compact_dates(times: &[i64]) -> bool {
    let is_year = |year: i64| (1800..2200).contains(&year);
    let is_date = |time: i64| {
        is_year(time / 10_000) && (1..=12).contains(&(time / 100 % 100)) && (1..=31).contains(&(time % 100))
    };
    let all = |test: &dyn Fn(i64) -> bool| times.iter().all(|time| test(*time));
    all(&|time| is_year(time / 10) && (1..=4).contains(&(time % 10)))
        || all(&|time| is_year(time / 100) && (0..=53).contains(&(time % 100)))
        || all(&is_date)
        || all(&|time| is_date(time / 100) && (0..=24).contains(&(time % 100)))
}
