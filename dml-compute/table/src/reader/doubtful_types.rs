//! Warnings about columns that may have the wrong type: codes that were read as numbers, and numbers read as text.

use std::{collections::BTreeMap, io::BufRead};

use dml_core::{Column, ColumnType, Summary};

use super::sample::ValueClass;
use crate::{
    csv::{infer::stray_note, padding::MAX_CODE_BYTES, records::RecordReader},
    error::{TableError, Truncated},
    notes::Note,
    values::value::{self, ValueType, date::parse_with_pattern},
};

/// Returns a warning for each of `columns` in which two spellings, such as `1.1` and `1.10`, are the same number.
pub(super) fn merged_numbers(
    mut reader: RecordReader,
    mut rows: impl BufRead,
    columns: &[usize],
) -> Result<Vec<Note>, TableError> {
    /// Number of spellings that are remembered for all columns together.
    const MAX_SPELLINGS: usize = 1 << 17;
    let mut undecided: Vec<(usize, BTreeMap<u64, String>)> =
        columns.iter().map(|column| (*column, BTreeMap::new())).collect();
    let mut notes = Vec::new();
    while !undecided.is_empty() {
        let mut bytes = rows.fill_buf()?;
        let length = bytes.len();
        if length == 0 {
            break;
        }
        while let Some(found) = reader.advance(&mut bytes)? {
            let record = reader.record(found);
            undecided.retain_mut(|(column, spellings)| {
                let text = value::trim(record.field(*column).0);
                let may_be_code = text.len() <= MAX_CODE_BYTES && text.contains('.');
                let Some(number) = value::parse_float(text).filter(|_| may_be_code) else { return true };
                match spellings.get(&number.to_bits()) {
                    Some(first) if first != text => {
                        let message = format!("'{first}' and '{text}' were read as the same number");
                        let note =
                            Note::warning("merged-numbers", message).in_column(&reader.names()[*column]);
                        notes.push(note.suggest(
                            "; if they are versions or codes, use",
                            "type",
                            Some("COLUMN=text"),
                        ));
                        return false;
                    }
                    None if spellings.len() < MAX_SPELLINGS / columns.len() => {
                        spellings.insert(number.to_bits(), text.into());
                    }
                    Some(_) | None => {}
                }
                true
            });
        }
        rows.consume(length);
    }
    Ok(notes)
}

/// Returns a warning if a text column with these value counts holds numbers, except for a few recurring strings.
pub(super) fn mostly_numbers(name: &str, counts: &BTreeMap<String, u64>) -> Option<Note> {
    /// Fewer distinct values are likely to be categories, such as `1`, `2` and `3+`.
    const MIN_VALUES: usize = 20;
    const MAX_STRINGS: usize = 3;
    if counts.len() < MIN_VALUES {
        return None;
    }
    let mut strings = Vec::new();
    for (text, rows) in counts {
        if !matches!(ValueClass::of(text), ValueClass::Number | ValueClass::Missing) {
            strings.push((*rows, text));
        }
        if strings.len() > MAX_STRINGS || value::classify(text) == ValueType::Code {
            return None;
        }
    }
    let (_, example) = strings.iter().max()?;
    let rows: u64 = strings.iter().map(|(rows, _)| rows).sum();
    let note = stray_note(&Truncated(example).to_string(), "a number", rows);
    (rows * 2 < counts.values().sum()).then(|| note.in_column(name))
}

/// Returns a warning if a numeric column is named like a date, and has the numbers of the years 1954 to 2063 in Excel.
pub(super) fn serial_dates(column: &Column) -> Option<Note> {
    const WORDS: [&str; 9] = ["at", "day", "dob", "dt", "fecha", "month", "on", "time", "timestamp"];
    let Summary::Numeric { min, max, .. } = column.summary else { return None };
    let name = column.name.to_lowercase();
    let last_word = name.rsplit(|c: char| !c.is_alphabetic()).next().unwrap_or_default();
    let is_date = name.starts_with("date")
        || name.ends_with("date")
        || name.ends_with("datum")
        || WORDS.contains(&last_word);
    let message = "read as numbers, but may hold Excel's serial dates; format the cells as dates, or convert them in SQL \
                   with date('1899-12-30', x || ' days')";
    (column.r#type.is_numeric() && is_date && 20_000.0 <= min && max < 60_000.0)
        .then(|| Note::warning("serial-dates", message).in_column(&column.name))
}

/// Returns a warning if the least and the greatest integer of a column are dates such as 20230501.
pub(super) fn integer_dates(column: &Column) -> Option<Note> {
    let Summary::Numeric { min, max, .. } = column.summary else { return None };
    let is_date = |number: f64| {
        (1.8e7..2.2e7).contains(&number) && parse_with_pattern(&number.to_string(), "%Y%m%d").is_some()
    };
    (column.r#type == ColumnType::Integer && is_date(min) && is_date(max)).then(|| {
        let note = Note::warning("integer-dates", format!("read as numbers, but {min} may be a date"));
        note.in_column(&column.name).suggest("; if so, use", "type", Some("COLUMN=date"))
    })
}
