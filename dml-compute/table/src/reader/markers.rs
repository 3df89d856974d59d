//! Missing-value markers that only a table's own values reveal: letters among numbers, and numbers far from all others.

use std::collections::{BTreeMap, BTreeSet};

use arrow_array::RecordBatch;
use dml_core::{Column, Summary};

use super::sample::ValueClass;
use crate::{
    error::NameList,
    notes::Note,
    options::{MAX_MARKERS, ReadOptions},
    values::{
        column::{Cell, ColumnView},
        statistics::Statistics,
        value::{self, MISSING_MARKERS, ValueType},
    },
};

/// Strings that publishers write for a number that is suppressed or not available. Any of them could also be a category.
const LETTERS: &str = "x X xx XX c w W z F D ND NR NS NP NC nd nr ns np nc n.a n.d n.p n.v. k.A. s.o.";

/// The same in words, in any letter case.
const PHRASES: [&str; 6] =
    ["confidential", "no data", "not applicable", "not available", "not reported", "unreliable"];

/// Numbers that instruments and surveys write for a missing value.
const CODES: [f64; 21] = [
    -9.0, -99.0, -99.9, -99.99, -200.0, -999.0, -999.25, -999.9, -999.99, -9999.0, -9999.9, -32768.0,
    -99999.0, -999_999.0, 99.9, 99.99, 999.0, 999.9, 9999.0, 9999.9, 99999.0,
];

/// The [`LETTERS`] that stand for missing numbers in a table.
#[derive(Default)]
pub(super) struct LetterMarkers {
    /// The values for the option `missing`.
    pub(super) markers: Vec<String>,
    pub(super) notes: Vec<Note>,
}

impl LetterMarkers {
    /// Finds the markers that are all that keeps some columns from being numeric, and occur in no column of words.
    pub(super) fn find(statistics: &Statistics, options: &ReadOptions) -> Self {
        let mut numeric = Vec::new();
        let mut words = Vec::new();
        for (name, counts) in statistics.string_counts() {
            match letters_among_numbers(counts).filter(|_| !options.types.contains_key(name)) {
                Some(letters) => numeric.push((name, counts, letters)),
                None => words.push(counts),
            }
        }
        let is_word = |text: &str| words.iter().any(|counts| counts.contains_key(text));
        let recurs =
            |text: &str| numeric.iter().filter_map(|(_, counts, _)| counts.get(text)).sum::<u64>() > 1;
        let mut markers = BTreeSet::new();
        let mut notes = Vec::new();
        for (name, _, letters) in &numeric {
            if !letters.is_empty() && letters.iter().all(|text| recurs(text) && !is_word(text)) {
                markers.extend(letters.iter().cloned());
                let note = Note::warning("missing-marker", format!("{} read as missing", NameList(letters)));
                notes.push(note.in_column(name).suggest(
                    "; to keep the column as written, use",
                    "type",
                    Some("COLUMN=text"),
                ));
            }
        }
        if notes.is_empty()
            || options.missing.is_some()
            || markers.len() + MISSING_MARKERS.len() > MAX_MARKERS
        {
            return Self::default();
        }
        let columns = statistics.columns();
        // The option applies to all columns, and one with too many strings to count may have the same.
        if columns.iter().any(|column| matches!(column.summary, Summary::Categories { distinct: None, .. })) {
            return Self::default();
        }
        // The option replaces the built-in markers in text columns, so those that may be in use are repeated.
        let stays_text = |column: &Column| {
            matches!(column.summary, Summary::Categories { .. } | Summary::Blank)
                && notes.iter().all(|note| note.columns[0] != column.name)
        };
        if columns.iter().any(|column| column.nulls > 0 && stays_text(column)) {
            let built_in = MISSING_MARKERS.iter().filter(|marker| !marker.is_empty() && !is_word(marker));
            markers.extend(built_in.map(|marker| (*marker).to_owned()));
        }
        Self { markers: markers.into_iter().collect(), notes }
    }
}

/// Returns the strings of a column that has measurements and, at most, some of [`LETTERS`].
fn letters_among_numbers(counts: &BTreeMap<String, u64>) -> Option<Vec<String>> {
    /// Fewer distinct numbers are likely to be categories.
    const MIN_NUMBERS: usize = 8;
    let mut letters = Vec::new();
    let mut numbers = 0;
    let mut has_measurement = false;
    for text in counts.keys() {
        match ValueClass::of(text) {
            ValueClass::Missing => {}
            ValueClass::Number if value::classify(text) != ValueType::Code => {
                numbers += 1;
                // Small integers beside letters may be codes, as chromosomes and playing cards are.
                has_measurement |= text.len() > 2;
            }
            ValueClass::Text if is_marker(text) => letters.push(text.clone()),
            ValueClass::Number | ValueClass::Date | ValueClass::Boolean | ValueClass::Text => return None,
        }
    }
    let marked: u64 = letters.iter().map(|text| counts[text]).sum();
    (marked * 2 <= counts.values().sum() && numbers >= MIN_NUMBERS && has_measurement).then_some(letters)
}

fn is_marker(text: &str) -> bool {
    LETTERS.split(' ').any(|known| known == text)
        || PHRASES.iter().any(|known| known.eq_ignore_ascii_case(text))
}

/// A sample of a column's numbers.
#[derive(Debug, Clone, Default)]
struct NumberSample {
    /// The number of occurrences of each of [`CODES`].
    codes: [u32; CODES.len()],
    /// The least and the greatest of the other numbers.
    others: Option<(f64, f64)>,
}

/// The search for numbers that stand for a missing value. They get only a warning, because they may be real.
#[derive(Debug, Default)]
pub(super) struct NumberCodes(Vec<NumberSample>);

impl NumberCodes {
    pub(super) fn observe(&mut self, chunk: &RecordBatch) {
        /// Number of evenly spaced rows that are examined per chunk.
        const ROWS: usize = 1_000;
        self.0.resize_with(chunk.num_columns(), NumberSample::default);
        for (sample, values) in self.0.iter_mut().zip(chunk.columns()) {
            let Some(view @ (ColumnView::Integer(_) | ColumnView::Float(_))) = ColumnView::new(values) else {
                continue;
            };
            for row in (0..values.len()).step_by(values.len() / ROWS + 1) {
                let number = match view.cell(row) {
                    Cell::Integer(number) => number as f64,
                    Cell::Float(number) => number,
                    Cell::Missing | Cell::Boolean(_) | Cell::Date(_) | Cell::DateTime(_) | Cell::Text(_) => {
                        continue;
                    }
                };
                if let Some(code) = CODES.iter().position(|code| *code == number) {
                    sample.codes[code] += 1;
                } else {
                    let (low, high) = sample.others.unwrap_or((number, number));
                    sample.others = Some((low.min(number), high.max(number)));
                }
            }
        }
    }

    /// Returns a warning for each column whose minimum or maximum is a code that recurs, far from the other numbers.
    pub(super) fn warnings(&self, columns: &[Column]) -> impl Iterator<Item = Note> {
        self.0.iter().zip(columns).filter_map(|(sample, column)| {
            let Summary::Numeric { min, max, .. } = column.summary else { return None };
            let (low, high) = sample.others.filter(|(low, high)| low < high)?;
            let is_apart = |code: f64| match code < 0.0 {
                true => code == min && (low >= 0.0 || low - code > high - low),
                false => code == max && code - high > high - low,
            };
            let (code, _) =
                CODES.into_iter().zip(sample.codes).find(|(code, rows)| *rows > 1 && is_apart(*code))?;
            let message = format!("{code} was read as a number, but recurs far from all others");
            let note = Note::warning("missing-code", message).in_column(&column.name);
            Some(note.suggest("; if it means missing, use", "missing", Some(&code.to_string())))
        })
    }
}
