//! Decides which columns of a wide table are its history, which describe a series, and which are left out.

use std::collections::{BTreeMap, BTreeSet};

use chrono::Datelike;
use dml_core::{Column, Dataset, ForecastOptions, Note, Summary, recipe::Frequency};

use super::{ForecastColumns, invalid};
use crate::{
    plan::PlanError,
    table::{
        Cell, NameIndex, Period, PeriodKind, Truncated, UnclearPeriods, counted, is_placeholder, names_total,
    },
};

/// The number of names that a note lists.
const LISTED_NAMES: usize = 3;

/// The positions of a wide table's columns, by their use.
pub(super) struct WideColumns {
    /// The periods that have a value, in ascending order. They are of one kind, and there is at least one.
    pub(super) periods: Vec<(usize, Period)>,
    /// The keys and the attributes.
    pub(super) kept: Vec<usize>,
    /// The sum of all values in the periods.
    pub(super) grand_total: f64,
    pub(super) notes: Vec<Note>,
}

/// The use of a column that is no part of the history.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Other {
    Kept,
    Total,
    /// A period of another length, which overlaps none of the history's.
    Unrelated,
    /// It resembles a period, or stands among them.
    Doubtful,
}

impl WideColumns {
    /// Classifies the columns of a table, of whose names several must be periods.
    pub(super) fn of(dataset: &Dataset, wanted: &ForecastColumns) -> Result<Self, PlanError> {
        let options = &wanted.options;
        let names = Vec::from_iter(dataset.columns.iter().map(|column| column.name.as_str()));
        let index = NameIndex::new(names.iter().copied());
        let named = BTreeSet::from_iter(
            options.series.iter().chain(&options.known).filter_map(|name| index.find(name)),
        );
        let mut parsed = parse_names(&names, options)?;
        named.iter().for_each(|at| parsed[*at] = None);
        let all = Vec::from_iter(parsed.iter().enumerate().filter_map(|(at, period)| Some((at, (*period)?))));
        let count = |kind| all.iter().filter(|(_, period)| period.kind == kind).count();
        // Longer periods are subtotals, and a single shorter one is a remark such as the date of the export.
        let kind = all.iter().map(|(_, period)| period.kind).min_by_key(|kind| (count(*kind) < 2, *kind));
        let mut periods = Vec::from_iter(all.iter().copied().filter(|(_, period)| Some(period.kind) == kind));
        if periods.len() < 2 {
            return Err(invalid(
                "the columns that are periods differ in length: keep only those of one length",
            ));
        }
        let span = periods[0].0..periods[periods.len() - 1].0;
        let shapes = BTreeSet::from_iter(periods.iter().map(|(at, _)| shape(names[*at])));
        let grand_total: f64 = periods.iter().map(|(at, _)| sum(&dataset.columns[*at], dataset.rows)).sum();

        let mut others: BTreeMap<Other, Vec<usize>> = BTreeMap::new();
        for (at, column) in dataset.columns.iter().enumerate() {
            let name = names[at];
            let is_grand_total = (sum(column, dataset.rows) - grand_total).abs() < 1e-9 * grand_total.abs();
            let has_words =
                matches!(column.summary, Summary::Categories { strays: None, .. }) && !is_empty(column);
            let other = match parsed[at] {
                Some(period) if Some(period.kind) == kind => continue,
                Some(period) if periods.iter().any(|(_, part)| period.contains(part)) => Other::Total,
                Some(_) => Other::Unrelated,
                None if named.contains(&at) => Other::Kept,
                None if names_total(name) || is_grand_total => Other::Total,
                None if is_mistyped(name, &shapes, &names) && (!has_words || span.contains(&at)) => {
                    return Err(mistyped(name, names[span.start]));
                }
                None if span.contains(&at) || !has_words && mentions_period(name) => Other::Doubtful,
                None => Other::Kept,
            };
            others.entry(other).or_default().push(at);
        }

        periods.sort_by_key(|(_, period)| period.timestamp());
        if let Some(pair) = periods.windows(2).find(|pair| pair[0].1 == pair[1].1) {
            let [first, second] = [0, 1].map(|at| Truncated(names[pair[at].0]));
            return Err(invalid(format!(
                "the columns '{first}' and '{second}' are the same period: remove one"
            )));
        }
        let last = periods.iter().rposition(|(at, _)| !is_empty(&dataset.columns[*at]));
        let last =
            last.ok_or_else(|| invalid("the columns that are periods have no value: fill in the history"))?;
        let empty = Vec::from_iter(periods.drain(last + 1..).map(|(at, _)| at));
        let kept = others.remove(&Other::Kept).unwrap_or_default();
        let mut notes =
            Vec::from_iter(others.iter().map(|(other, positions)| other.note(&list(&names, positions))));
        if !empty.is_empty() {
            let message = format!("the history ends before the empty {}", list(&names, &empty));
            notes.push(Note::info("periods-empty", message));
        }
        if let Some(last) = before_final_zeros(dataset, &periods) {
            let zeros = counted((periods.len() - 1 - last) as u64, "period");
            if !wanted.is_history {
                let message =
                    format!("the last {zeros} have only zeros; if they have not come yet, leave them empty");
                notes.push(Note::warning("periods-zero", message));
            } else if options.until.is_none() {
                let [before, end] = [last, periods.len() - 1].map(|at| until_text(periods[at].1));
                return Err(invalid(format!(
                    "the last {zeros} have only zeros: if they have not come yet, leave them empty or use --until {before}, \
                     and otherwise --until {end}"
                )));
            }
        }
        Ok(Self { periods, kept, grand_total, notes })
    }
}

impl Other {
    fn note(self, columns: &str) -> Note {
        let warning = |reason| Note::warning("period-unclear", format!("left out the {columns}: {reason}"));
        match self {
            Self::Total => Note::info("period-totals", format!("left out the totals in the {columns}")),
            Self::Unrelated => {
                warning("the other periods have another length; make them alike, or remove these")
            }
            Self::Doubtful | Self::Kept => warning(
                "no period has such a name; if the values are history, name the column like the others",
            ),
        }
    }
}

fn parse_names(names: &[&str], options: &ForecastOptions) -> Result<Vec<Option<Period>>, PlanError> {
    // Days may be aggregated to months, so the frequency then says nothing about the columns.
    let frequency = options.frequency.filter(|_| options.aggregate.is_none());
    let are_months =
        frequency.map(|it| matches!(it, Frequency::Monthly | Frequency::Quarterly | Frequency::Yearly));
    Period::of_names(names, are_months).map_err(|unclear| {
        let reason = match unclear {
            UnclearPeriods::Order if options.frequency.is_none() => {
                "do not show the order of day and month: state the --frequency, or write them"
            }
            UnclearPeriods::Order => "do not show the order of day and month: write them",
            UnclearPeriods::MixedOrders => "mix the day first and the month first: write them",
            UnclearPeriods::NoYear => "seem to be days without a year: write them",
        };
        invalid(format!("the dates in the column names {reason} as in 2024-01-31"))
    })
}

/// Returns a name with `a` for each word, and `0` for each number.
fn shape(name: &str) -> Vec<char> {
    let class = |c: char| match c {
        _ if c.is_alphabetic() => 'a',
        _ if c.is_ascii_digit() => '0',
        _ => c,
    };
    let mut shape = Vec::from_iter(name.chars().map(class));
    shape.dedup();
    shape
}

/// Returns `true` for a name that is written like a period, or that the reader gave to the repetition of one.
fn is_mistyped(name: &str, shapes: &BTreeSet<Vec<char>>, names: &[&str]) -> bool {
    let original =
        name.rsplit_once('_').map(|(original, _)| original).filter(|original| names.contains(original));
    shapes.contains(&shape(original.unwrap_or(name)))
}

fn mistyped(name: &str, example: &str) -> PlanError {
    let message = format!(
        "the column '{}' is named like the period '{}', but is invalid or repeats one: correct its name, or remove it",
        Truncated(name),
        Truncated(example)
    );
    invalid(message).in_column(name)
}

/// Returns `true` if a name has a year or a month's name, as `Mar-24 (est.)` does.
fn mentions_period(name: &str) -> bool {
    let is_year = |digits: &str| digits.parse().is_ok_and(|year: u32| (1900..2100).contains(&year));
    name.split(|c: char| !c.is_ascii_digit()).any(is_year)
        || name.split(|c: char| !c.is_alphabetic()).any(|word| word.parse::<chrono::Month>().is_ok())
}

fn sum(column: &Column, rows: u64) -> f64 {
    match column.summary {
        Summary::Numeric { mean, .. } => mean * (rows - column.nulls) as f64,
        Summary::Blank | Summary::Categories { .. } => 0.0,
    }
}

fn is_empty(column: &Column) -> bool {
    match &column.summary {
        Summary::Blank => true,
        Summary::Categories { top, .. } => top.iter().all(|count| is_placeholder(count.value.trim())),
        Summary::Numeric { .. } => false,
    }
}

/// Returns the index of the last period with a value, if several with only zeros follow, as formulas give for future months.
fn before_final_zeros(dataset: &Dataset, periods: &[(usize, Period)]) -> Option<usize> {
    let is_zero = |(at, _): &(usize, Period)| {
        matches!(dataset.columns[*at].summary, Summary::Numeric { min: 0.0, max: 0.0, .. })
    };
    let last = periods.iter().rposition(|period| !is_zero(period))?;
    // In a table of rare sales, such periods are usual.
    (last + 2 < periods.len() && !periods[..last].iter().any(is_zero)).then_some(last)
}

/// Returns the value of the option `until` that ends the history with a period.
fn until_text(period: Period) -> String {
    let mut text = String::new();
    match period.kind {
        PeriodKind::Year => Cell::Integer(period.date.year().into()),
        PeriodKind::Date if period.time != 0 => Cell::DateTime(period.timestamp()),
        PeriodKind::Date | PeriodKind::Week | PeriodKind::Month | PeriodKind::Quarter => {
            Cell::Date(period.date.to_epoch_days())
        }
    }
    .write(&mut text);
    text
}

/// Returns text such as `columns 'a', 'b', 'c' and 2 more`.
fn list(names: &[&str], positions: &[usize]) -> String {
    let quoted = positions.iter().take(LISTED_NAMES).map(|at| format!("'{}'", Truncated(names[*at])));
    let quoted = Vec::from_iter(quoted).join(", ");
    match positions.len() {
        1 => format!("column {quoted}"),
        ..=LISTED_NAMES => format!("columns {quoted}"),
        count => format!("columns {quoted} and {} more", count - LISTED_NAMES),
    }
}
