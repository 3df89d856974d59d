//! One item of a list, as named cells that have a value to compare and markup to show.

use std::{cmp::Ordering, collections::BTreeMap};

use dml_compute::metrics::Report;
use dml_core::{Digest, Metric, Params, training::State};
use dml_net_protocol::format::{abbreviate, metric_mean, plain_value, utc_time};
use maud::{Markup, Render, html};
use serde_json::json;

use crate::{annotations, format};

pub(super) const NAME: &str = "Name";

/// The metrics that are shown by default, in order.
const MAIN_METRICS: [Metric; 5] =
    [Metric::Accuracy, Metric::RocAuc, Metric::LogLoss, Metric::Rmse, Metric::R2];

/// Maximum number of characters of the notes or of another long text in a cell.
const NOTES_CHARS: usize = 60;

/// The value by which a cell is sorted and filtered.
pub(super) enum Value {
    Number(f64),
    /// Milliseconds since the Unix epoch.
    Time(i64),
    /// Text in lowercase.
    Text(String),
}

impl Value {
    /// Orders values of one type naturally. In a mixed column, numbers come before text.
    pub(super) fn compare(&self, other: &Self) -> Ordering {
        let rank = |value: &Self| match value {
            Self::Number(_) => 0,
            Self::Time(_) => 1,
            Self::Text(_) => 2,
        };
        match (self, other) {
            (Self::Number(a), Self::Number(b)) => a.total_cmp(b),
            (Self::Time(a), Self::Time(b)) => a.cmp(b),
            (Self::Text(a), Self::Text(b)) => compare_text(a, b).then_with(|| a.cmp(b)),
            _ => rank(self).cmp(&rank(other)),
        }
    }
}

pub(super) fn as_number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Orders texts that are numbers, as tags often are, by value and before all others.
fn compare_text(a: &str, b: &str) -> Ordering {
    match (as_number(a), as_number(b)) {
        (Some(a), Some(b)) => a.total_cmp(&b),
        (None, None) => split_number(a).cmp(&split_number(b)),
        (a, b) => a.is_none().cmp(&b.is_none()),
    }
}

/// Splits off the number at the end of a text, so that `run-9` sorts before `run-10`.
fn split_number(text: &str) -> (&str, Option<u64>) {
    let stem = text.trim_end_matches(|c: char| c.is_ascii_digit());
    (stem, text[stem.len()..].parse().ok())
}

pub(super) struct Cell {
    pub(super) column: String,
    pub(super) value: Value,
    pub(super) markup: Markup,
    /// Set if the column is hidden until the user chooses it.
    pub(super) is_optional: bool,
    /// Set if the first click on the column's heading sorts in descending order.
    pub(super) descends_first: bool,
}

/// A row of a list. Rows may have different columns, which appear in the order in which they are added.
pub(crate) struct Row {
    /// The ID or name by which the API knows the resource.
    pub(super) id: String,
    pub(super) name: String,
    pub(super) cells: Vec<Cell>,
    /// Phrases that may tell the row from others of its name.
    pub(super) settings: Vec<String>,
}

impl Row {
    /// Creates a row whose first cell links to `href`.
    pub(crate) fn new(id: impl Into<String>, name: impl Into<String>, href: impl Render) -> Self {
        let name = name.into();
        let link = html! { a href=(href) title=(name) { (name) } };
        Self { id: id.into(), name: name.clone(), cells: Vec::new(), settings: Vec::new() }
            .cell(NAME, name, link)
    }

    /// Puts markup around the link in the first cell.
    pub(crate) fn decorate_name(mut self, decorate: impl FnOnce(&Markup) -> Markup) -> Self {
        self.cells[0].markup = decorate(&self.cells[0].markup);
        self
    }

    /// Sets the phrases to show below the name, if other rows have the same name and lack them.
    pub(crate) fn settings(self, settings: Vec<String>) -> Self {
        Self { settings, ..self }
    }

    fn push(mut self, column: &str, value: Value, shown: impl Render) -> Self {
        let descends_first = !matches!(value, Value::Text(_));
        let markup = shown.render();
        self.cells.push(Cell { column: column.into(), value, markup, is_optional: false, descends_first });
        self
    }

    /// Adds a cell that is compared as `text`, and shown as something else. An empty text is a missing value.
    pub(crate) fn cell(self, column: &str, text: impl AsRef<str>, shown: impl Render) -> Self {
        match text.as_ref() {
            "" => self,
            text => self.push(column, Value::Text(text.to_lowercase()), shown),
        }
    }

    pub(crate) fn text(self, column: &str, text: impl AsRef<str>) -> Self {
        self.cell(column, text.as_ref(), text.as_ref())
    }

    pub(crate) fn number(self, column: &str, value: f64, shown: impl Render) -> Self {
        self.push(column, Value::Number(value), shown)
    }

    pub(crate) fn count(self, column: &str, count: u64) -> Self {
        self.number(column, count as f64, format::count(count))
    }

    pub(crate) fn bytes(self, column: &str, bytes: u64) -> Self {
        self.number(column, bytes as f64, format::size(bytes))
    }

    pub(crate) fn id(self, id: &Digest) -> Self {
        self.cell("ID", id.to_string(), format::id(id))
    }

    /// Adds the status of a resource, with its progress from 0 to 1 until it has ended.
    pub(crate) fn status(self, state: State, progress: f64) -> Self {
        let shown =
            html! { (format::state(state)) @if !state.is_final() { " " (format::progress(progress)) } };
        self.cell("Status", plain_value(&json!(state)), shown)
    }

    /// Adds a time in the past, in milliseconds since the Unix epoch.
    pub(crate) fn time(self, column: &str, time_ms: u64) -> Self {
        let shown = html! { time title=(utc_time(time_ms)) { (format::ago(time_ms)) } };
        self.time_as(column, time_ms as i64, shown)
    }

    pub(crate) fn time_as(self, column: &str, time_ms: i64, shown: impl Render) -> Self {
        self.push(column, Value::Time(time_ms), shown)
    }

    /// Adds a value of `metric`. The column sorts the best value first.
    pub(crate) fn score(self, column: &str, metric: &str, value: f64, shown: impl Render) -> Self {
        let mut row = self.number(column, value, shown);
        if let Some(cell) = row.cells.last_mut() {
            cell.descends_first = !Metric::from_name(metric).is_some_and(Metric::is_loss);
        }
        row
    }

    /// Adds a column for each metric. All but the main ones are optional.
    pub(crate) fn metrics(self, report: &Report) -> Self {
        let add = |row: Self, name: &str| match report.get(name) {
            // A perfect fit would otherwise widen the column by a dozen zeros.
            Some(value) if value.abs() < 1e-4 => row.score(name, name, value, format::number(value)),
            Some(value) => row.score(name, name, value, metric_mean(report, name)),
            None => row,
        };
        let main: [&str; 5] = MAIN_METRICS.map(Metric::name);
        let others = report.metric_names().filter(|name| !main.contains(name));
        main.into_iter().fold(self, add).optional(|row| others.fold(row, add))
    }

    /// Adds an optional column `param.NAME` for each hyperparameter.
    pub(crate) fn params(self, params: &Params) -> Self {
        let add = |row: Self, (name, value): (String, dml_core::Value)| row.param(&name, &value.to_string());
        self.optional(|row| params.hyperparameters().0.into_iter().fold(row, add))
    }

    /// Adds the column `param.NAME`, which is compared as a number if it is one.
    pub(crate) fn param(self, name: &str, text: &str) -> Self {
        let column = format!("param.{name}");
        match as_number(text) {
            Some(number) => self.number(&column, number, text),
            None => self.brief(&column, text),
        }
    }

    /// Like [`Self::text`], but shows only the start of a long text.
    pub(crate) fn brief(self, column: &str, text: &str) -> Self {
        self.cell(column, text, abbreviate(text, NOTES_CHARS))
    }

    /// Adds the notes, the tags, and an optional column `tag.KEY` for each tag.
    pub(crate) fn annotations(self, notes: &str, tags: &BTreeMap<String, String>) -> Self {
        let lines: Vec<String> = tags.iter().map(|(key, value)| annotations::tag_line(key, value)).collect();
        self.cell("Tags", lines.join("\n"), annotations::tag_badges(tags))
            .cell("Notes", notes, html! { span title=(notes) { (abbreviate(notes, NOTES_CHARS)) } })
            .optional(|row| tags.iter().fold(row, |row, (key, value)| row.text(&format!("tag.{key}"), value)))
    }

    /// Hides the columns that `add` adds until the user chooses, sorts or filters them.
    pub(crate) fn optional(self, add: impl FnOnce(Self) -> Self) -> Self {
        let before = self.cells.len();
        let mut row = add(self);
        row.cells[before..].iter_mut().for_each(|cell| cell.is_optional = true);
        row
    }

    /// Shows an optional column by default.
    pub(crate) fn showing(mut self, column: &str) -> Self {
        self.cells.iter_mut().filter(|cell| cell.column == column).for_each(|cell| cell.is_optional = false);
        self
    }

    pub(super) fn get(&self, column: &str) -> Option<&Cell> {
        self.cells.iter().find(|cell| cell.column == column)
    }

    pub(super) fn value(&self, column: &str) -> Option<&Value> {
        self.get(column).map(|cell| &cell.value)
    }
}
