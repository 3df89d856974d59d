//! Detection of the labeled rows of statistics at the end of a table, such as `Total`, `Average` and `Maximum`.
//!
//! Such rows are left out if their totals and averages match their columns, if their labels stand among dates, or if the
//! table has a title.

use arrow_array::RecordBatch;
use dml_core::{Column, Summary};

use super::{LABELS, LastRow, occurs_once};
use crate::{
    csv::infer::MAX_SUMMARY_ROWS,
    names::loose_key,
    values::column::{Cell, ColumnView},
};

const MEANS: &str =
    "average averages avg mean means durchschnitt mittelwert moyenne promedio média gemiddelde среднее 平均";
const OTHERS: &str = "median min minimum max maximum count std stdev stddev sd deviation variance";
/// Words that may accompany the name of a statistic.
const QUALIFIERS: &str = "all annual column daily dev grand monthly national standard value weighted yearly";

/// Number of rows below which a row could equal the mean of the others by chance.
const MIN_DATA_ROWS: u64 = 3;

/// If a label has several words, the greatest applies, as in `Overall average`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Statistic {
    Sum,
    Mean,
    /// One that is not verified.
    Other,
}

/// Examines the last rows of `last_chunk`. The statistics in `columns` include them.
pub(super) fn examine(last_chunk: &RecordBatch, columns: &[Column], rows: u64) -> LastRow {
    let views: Vec<_> = last_chunk.columns().iter().map(|array| ColumnView::new(array)).collect();
    // The labeled rows, from the last one upward.
    let mut tail: Vec<(Statistic, Vec<Option<f64>>)> = Vec::new();
    let mut may_be_summary = false;
    for row in (0..last_chunk.num_rows()).rev().take(MAX_SUMMARY_ROWS) {
        let mut label = None;
        let mut numbers = vec![None; columns.len()];
        for ((view, column), number) in views.iter().zip(columns).zip(&mut numbers) {
            match view.as_ref().map_or(Cell::Missing, |view| view.cell(row)) {
                Cell::Integer(value) => *number = Some(value as f64),
                Cell::Float(value) => *number = Some(value),
                Cell::Text(text) if label.is_none() && occurs_once(column, text) => {
                    label = statistic(text);
                    may_be_summary |= label == Some(Statistic::Mean) || text.eq_ignore_ascii_case("median");
                }
                Cell::Text(_) | Cell::Missing | Cell::Boolean(_) | Cell::Date(_) | Cell::DateTime(_) => {}
            }
        }
        let Some(label) = label else { break };
        tail.push((label, numbers));
    }
    let has_numbers = tail.iter().flat_map(|(_, numbers)| numbers).any(Option::is_some);
    // `Max` alone may be a name, so an unverified row counts only below a verified one, or beside another of its kind.
    let is_block = |count: &usize| {
        let block = &tail[..*count];
        let unverified = block.iter().rev().take_while(|(label, _)| *label == Statistic::Other).count();
        rows >= *count as u64 + MIN_DATA_ROWS
            && unverified != 1
            && unverified < *count
            && block.iter().all(|row| is_consistent(row, block, columns, rows))
    };
    match (1..=tail.len()).rev().find(is_block) {
        Some(count) => LastRow::Summary(count),
        None if may_be_summary && has_numbers && rows > MIN_DATA_ROWS => LastRow::Labeled,
        None => LastRow::Ordinary,
    }
}

/// Returns true if most numbers of a row are what its label says about the rows above `block`.
fn is_consistent(
    (label, numbers): &(Statistic, Vec<Option<f64>>),
    block: &[(Statistic, Vec<Option<f64>>)],
    columns: &[Column],
    rows: u64,
) -> bool {
    let matches = columns.iter().zip(numbers).enumerate().filter_map(|(at, (column, number))| {
        let number = number.filter(|number| *number != 0.0)?;
        let Summary::Numeric { mean, .. } = &column.summary else { return None };
        let in_block = block.iter().filter_map(|(_, numbers)| numbers[at]);
        let present = (rows - column.nulls) as f64;
        let sum = mean * present - in_block.clone().sum::<f64>();
        let expected = if *label == Statistic::Sum { sum } else { sum / (present - in_block.count() as f64) };
        // Allow for rounding to the places that are shown.
        let places = number.to_string().split_once('.').map_or(0, |(_, fraction)| fraction.len());
        let rounding = (0..places).fold(0.5_f64, |half, _| half / 10.0);
        Some((number - expected).abs() <= rounding.min(number.abs() * 0.05) + number.abs() * 1e-3)
    });
    let matches: Vec<bool> = matches.collect();
    *label == Statistic::Other || matches.iter().filter(|is_match| **is_match).count() * 2 > matches.len()
}

pub(in crate::reader) fn is_sum_or_mean(label: &str) -> bool {
    matches!(statistic(label), Some(Statistic::Sum | Statistic::Mean))
}

/// Returns the statistic that a label names, if it has no other words. `Mean Streets` names none.
fn statistic(label: &str) -> Option<Statistic> {
    let key = loose_key(label);
    let mut found = None;
    for word in key.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty()) {
        let is_in = |words: &str| words.split(' ').any(|known| known == word);
        found = found.max(match word {
            _ if LABELS.contains(&word) => Some(Statistic::Sum),
            _ if is_in(MEANS) => Some(Statistic::Mean),
            _ if is_in(OTHERS) => Some(Statistic::Other),
            _ if is_in(QUALIFIERS) => None,
            _ => return None,
        });
    }
    found
}
