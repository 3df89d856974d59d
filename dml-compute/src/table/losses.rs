//! Finding what a file holds and a dataset cannot: empty strings, microseconds and the last digits of long decimals.

use dml_core::ColumnType;

use super::{infer::TextSource, notes::Note, records::CsvRecord, value};

/// What one column has lost.
#[derive(Debug, Default)]
pub(super) struct Losses {
    pub(super) empty_strings: bool,
    pub(super) microseconds: bool,
    pub(super) digits: bool,
}

impl Losses {
    pub(super) fn notes(&self, column: &str) -> Vec<Note> {
        let warnings = [
            (
                self.empty_strings,
                "empty-strings",
                "empty strings were read as missing; write nulls, or another value",
            ),
            (
                self.microseconds,
                "truncated-times",
                "times were truncated to milliseconds; only a text column keeps them",
            ),
            (
                self.digits,
                "rounded-numbers",
                "decimals were rounded to 64-bit floats; only a text column keeps them",
            ),
        ];
        let found = warnings.into_iter().filter(|(has_occurred, ..)| *has_occurred);
        found.map(|(_, code, message)| Note::warning(code, message).in_column(column)).collect()
    }
}

/// The losses of the fields of a text table.
pub(super) struct TextLosses {
    source: TextSource,
    fields: Vec<(usize, ColumnType, Losses)>,
}

impl TextLosses {
    /// Takes the position and the type of each field that is read.
    pub(super) fn new(source: TextSource, fields: impl Iterator<Item = (usize, ColumnType)>) -> Self {
        Self { source, fields: fields.map(|(at, r#type)| (at, r#type, Losses::default())).collect() }
    }

    pub(super) fn observe(&mut self, record: &CsvRecord<'_>) {
        // In CSV with one column, writers quote null too, to avoid an empty line.
        let quotes_null = self.source != TextSource::Json && record.fields().nth(1).is_none();
        for (at, r#type, losses) in &mut self.fields {
            let (text, is_quoted) = record.field(*at);
            match r#type {
                ColumnType::Text => losses.empty_strings |= is_quoted && text.is_empty() && !quotes_null,
                ColumnType::DateTime => losses.microseconds |= has_microseconds(text),
                ColumnType::Float if !losses.digits && text.len() > f64::DIGITS as usize => {
                    losses.digits =
                        value::parse_float(value::trim(text)).is_some_and(|float| is_rounded(text, float));
                }
                ColumnType::Float | ColumnType::Integer | ColumnType::Boolean | ColumnType::Date => {}
            }
        }
    }

    pub(super) fn notes(&self, names: &[String]) -> Vec<Note> {
        self.fields.iter().flat_map(|(at, _, losses)| losses.notes(&names[*at])).collect()
    }
}

fn has_microseconds(time: &str) -> bool {
    let mut fractions = time.split(':').skip(2).filter_map(|seconds| seconds.get(2..)?.strip_prefix('.'));
    fractions
        .any(|fraction| fraction.bytes().take_while(u8::is_ascii_digit).skip(3).any(|digit| digit != b'0'))
}

/// Returns `true` if the significant digits of `decimal` cannot be recovered from its nearest `float`.
pub(super) fn is_rounded(decimal: &str, float: f64) -> bool {
    let digits = significant_digits(decimal);
    // No float has a longer decimal expansion.
    let precision = digits.len().saturating_sub(1).min(767);
    digits.len() > f64::DIGITS as usize
        && digits != significant_digits(&format!("{float:e}"))
        && digits != significant_digits(&format!("{float:.precision$e}"))
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.chars().take_while(|c| !matches!(c, 'e' | 'E'));
    let digits: String = mantissa.filter(char::is_ascii_digit).collect();
    digits.trim_matches('0').into()
}

#[cfg(test)]
mod tests {
    use arrow_array::{Decimal128Array, StringArray, TimestampMicrosecondArray};

    use crate::table::{
        ReadOptions, TableReader,
        columnar::fixtures::{array, batch, parquet, stream},
    };

    #[test]
    fn every_format_reports_its_losses_and_nothing_else() {
        for (string, micros, decimal, expected) in [
            (
                Some(""),
                1001,
                123_456_789_012_345_678_901_i128,
                "empty-strings truncated-times rounded-numbers",
            ),
            (None, 1000, 123_456_789_000_000_000_000, ""),
        ] {
            let rows = [batch([
                ("s", array(StringArray::from(vec![Some("x"), string]))),
                ("t", array(TimestampMicrosecondArray::from(vec![0, micros]))),
                (
                    "d",
                    array(Decimal128Array::from(vec![0, decimal]).with_precision_and_scale(38, 21).unwrap()),
                ),
            ])];
            let field = if string.is_some() { "\"\"" } else { "" };
            let csv = format!(
                "s,t,d\nx,2026-01-01 10:00:00,0.10000000000000001\n{field},2026-01-01 10:00:00.00{micros},0.{decimal}"
            );
            for file in [stream(&rows), parquet(&rows, None), csv.into_bytes()] {
                let reader = TableReader::new(ReadOptions::default()).reporting_losses(true);
                let notes = reader.read(file.as_slice(), &mut Vec::new()).unwrap().notes;
                assert_eq!(Vec::from_iter(notes.iter().map(|note| note.code.as_str())).join(" "), expected);
            }
        }
    }
}
