//! Detection of final rows that hold the totals or averages of the rows above them.

mod summary_rows;

use arrow_array::RecordBatch;
use dml_core::{Column, Summary};

pub(super) use self::summary_rows::is_sum_or_mean;
use crate::{
    names::loose_key,
    notes::{Note, counted},
    values::{
        column::{Cell, ColumnView},
        statistics::Statistics,
    },
};

/// Words that label a row of totals.
const LABELS: [&str; 18] = [
    "total",
    "totals",
    "sum",
    "sums",
    "overall",
    "totale",
    "totaal",
    "totalt",
    "totaux",
    "suma",
    "soma",
    "somme",
    "summe",
    "gesamt",
    "gesamtergebnis",
    "итого",
    "合计",
    "合計",
];

/// Number of rows below which an unlabeled row could equal the sum of the others by chance.
const MIN_UNLABELED_ROWS: u64 = 6;

/// The verdict on a table's last row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LastRow {
    Ordinary,
    /// It is labeled as a total or an average, but its numbers do not confirm that.
    Labeled,
    /// The same, but its label is no name, or it lacks a value.
    LabeledTotal,
    /// It ends a block of this many rows of totals or other statistics.
    Summary(usize),
}

/// Compares the last rows of `last_chunk` with the statistics of the whole table, which include them.
pub(super) fn examine(last_chunk: &RecordBatch, columns: &[Column], rows: u64) -> LastRow {
    match (summary_rows::examine(last_chunk, columns, rows), examine_sums(last_chunk, columns, rows)) {
        (verdict @ LastRow::Summary(_), _) | (verdict, LastRow::Ordinary) | (_, verdict) => verdict,
    }
}

/// Looks for sums in the last row alone, which may have any label or none.
fn examine_sums(last_chunk: &RecordBatch, columns: &[Column], rows: u64) -> LastRow {
    let row = last_chunk.num_rows() - 1;
    let mut is_labeled = false;
    let mut is_plain_label = false;
    let mut has_missing = false;
    // For each number, its relative difference from the sum of the others, and whether that alone is telling.
    let mut numbers: Vec<(f64, bool)> = Vec::new();
    for (array, column) in last_chunk.columns().iter().zip(columns) {
        let number = match ColumnView::new(array).map_or(Cell::Missing, |view| view.cell(row)) {
            Cell::Integer(number) => number as f64,
            Cell::Float(number) => number,
            Cell::Text(text) => {
                is_labeled |= is_label(text) && occurs_once(column, text);
                is_plain_label |= is_sum_or_mean(text);
                continue;
            }
            Cell::Missing => {
                has_missing = true;
                continue;
            }
            Cell::Boolean(_) | Cell::Date(_) | Cell::DateTime(_) => continue,
        };
        let Summary::Numeric { mean, counts, .. } = &column.summary else { continue };
        let others = mean * (rows - column.nulls) as f64 - number;
        let difference = if number == others { 0.0 } else { ((number - others) / number).abs() };
        // A single 1 in a column of zeros is also the sum of another single 1.
        numbers.push((difference, number != 0.0 && (counts.is_empty() || counts.len() > 2)));
    }
    let has_sum = |tolerance: f64| {
        numbers.iter().any(|(difference, is_telling)| *is_telling && *difference <= tolerance)
    };
    // Displayed values are rounded, so their sum may differ a little from the displayed total.
    if is_labeled {
        let unverified = if is_plain_label || has_missing { LastRow::LabeledTotal } else { LastRow::Labeled };
        return if has_sum(1e-2) { LastRow::Summary(1) } else { unverified };
    }
    let are_all_sums = has_sum(1e-4) && numbers.iter().all(|(difference, _)| *difference <= 1e-4);
    let is_totals = are_all_sums && rows >= MIN_UNLABELED_ROWS && (numbers.len() > 1 || has_missing);
    if is_totals { LastRow::Summary(1) } else { LastRow::Ordinary }
}

/// Returns a warning if a few rows are labeled as totals, as subtotals and the ends of several parts are.
pub(super) fn labeled_rows(statistics: &Statistics, rows: u64) -> Option<Note> {
    /// Number of rows beyond which the label is taken for an ordinary category.
    const MAX_ROWS: u64 = 100;
    statistics.string_counts().find_map(|(name, counts)| {
        let is_total = |value: &str| {
            let word = value.split(':').next().unwrap_or_default();
            ["total", "totals", "subtotal", "grand total"]
                .iter()
                .any(|label| word.eq_ignore_ascii_case(label))
        };
        let (value, count) =
            counts.iter().find(|(value, count)| is_total(value) && **count <= MAX_ROWS.min(rows / 4))?;
        let message = format!(
            "'{value}' in {} may mark totals; if so, remove such rows from the file",
            counted(*count, "row")
        );
        Some(Note::warning("total-row", message).in_column(name))
    })
}

/// Returns true for labels such as `Total`, `TOTAL:` and `Grand total`.
pub(super) fn is_label(text: &str) -> bool {
    let key = loose_key(text);
    let mut words = key.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    words.clone().count() <= 3 && words.any(|word| LABELS.contains(&word))
}

/// Returns true for the name of a column of totals or averages, such as `Total 2024` or `YTD`.
pub fn names_total(name: &str) -> bool {
    let is_to_date =
        |word: &str| ["ytd", "qtd", "mtd", "fy"].iter().any(|known| word.eq_ignore_ascii_case(known));
    is_label(name) || is_sum_or_mean(name) || name.split(|c: char| !c.is_alphabetic()).any(is_to_date)
}

fn occurs_once(column: &Column, text: &str) -> bool {
    let Summary::Categories { top, .. } = &column.summary else { return true };
    top.iter().all(|count| count.value != text || count.rows == 1)
}
