//! Detection of values that a dataset cannot store: empty strings, microseconds and the last digits of long decimals.

use std::collections::BTreeMap;

use arrow_array::{RecordBatch, cast::AsArray, types::Int64Type};
use chrono::format::{Parsed, StrftimeItems};
use dml_core::ColumnType;

use super::{format::ColumnFormat, infer::TextSource};
use crate::{
    notes::Note,
    values::{
        column::column_type,
        value::{
            self,
            date::DateFormat,
            number::{DecimalMark, FormattedNumber, to_half_width},
        },
    },
};

/// The lossy conversions that occurred in one column.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    pub(crate) empty_strings: bool,
    pub(crate) microseconds: bool,
    pub(crate) digits: bool,
}

impl Losses {
    /// Records the losses from parsing `field` in `format`.
    pub(crate) fn observe(&mut self, field: &str, format: &ColumnFormat) {
        let text = value::trim(field);
        if format.custom_markers.iter().any(|marker| marker == text) {
            return;
        }
        match format.r#type {
            ColumnType::Date | ColumnType::DateTime => {
                self.microseconds |= has_microseconds(text, &format.dates)
            }
            ColumnType::Float | ColumnType::Integer => {
                self.digits = self.digits || loses_digits(text, format.r#type)
            }
            ColumnType::Text | ColumnType::Boolean => {}
        }
    }

    pub(crate) fn notes(&self, column: &str) -> Vec<Note> {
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
pub(crate) struct TextLosses {
    source: TextSource,
    fields: Vec<(usize, ColumnFormat, Losses)>,
}

impl TextLosses {
    /// Takes the position and the format of each field that is read.
    pub(crate) fn new(source: TextSource, fields: impl Iterator<Item = (usize, ColumnFormat)>) -> Self {
        Self { source, fields: fields.map(|(at, format)| (at, format, Losses::default())).collect() }
    }

    /// Observes a row of `width` fields, given each one's text and whether it was quoted.
    pub(crate) fn observe<'a>(&mut self, width: usize, field_at: impl Fn(usize) -> (&'a str, bool)) {
        // In CSV with one column, writers quote null too, to avoid an empty line.
        let quotes_null = self.source != TextSource::Json && width == 1;
        for (at, format, losses) in &mut self.fields {
            let (text, is_quoted) = field_at(*at);
            losses.empty_strings |=
                format.r#type == ColumnType::Text && is_quoted && text.is_empty() && !quotes_null;
            losses.observe(text, format);
        }
    }

    pub(crate) fn notes(&self, names: &[String]) -> Vec<Note> {
        self.fields.iter().flat_map(|(at, _, losses)| losses.notes(&names[*at])).collect()
    }
}

/// The losses from casting typed columns, by column name.
#[derive(Default)]
pub(crate) struct CastLosses(BTreeMap<String, Losses>);

impl CastLosses {
    pub(crate) fn observe(&mut self, before: &RecordBatch, after: &RecordBatch) {
        let types: BTreeMap<_, _> =
            after.schema_ref().fields().iter().map(|field| (field.name(), field.data_type())).collect();
        for (field, array) in before.schema_ref().fields().iter().zip(before.columns()) {
            let changed = types.get(field.name()).copied().filter(|wanted| *wanted != field.data_type());
            let Some(format) = changed.and_then(column_type).map(ColumnFormat::new) else { continue };
            let losses = self.0.entry(field.name().clone()).or_default();
            if let Some(strings) = array.as_string_opt::<i32>() {
                strings.iter().flatten().for_each(|text| losses.observe(text, &format));
            } else if let Some(integers) = array.as_primitive_opt::<Int64Type>() {
                let large = integers
                    .iter()
                    .flatten()
                    .filter(|value| value.unsigned_abs() > 1 << f64::MANTISSA_DIGITS);
                large.for_each(|value| losses.observe(&value.to_string(), &format));
            }
        }
    }

    pub(crate) fn notes(&self) -> Vec<Note> {
        self.0.iter().flat_map(|(name, losses)| losses.notes(name)).collect()
    }
}

/// Returns `true` if a plain or formatted number is rounded in a numeric column of this type.
fn loses_digits(text: &str, r#type: ColumnType) -> bool {
    if text.len() <= f64::DIGITS as usize && !text.contains(['e', 'E']) {
        return false;
    }
    let check = |plain: &str| {
        let float = value::parse_float(plain)?;
        if r#type == ColumnType::Float {
            return Some(is_rounded(plain, float));
        }
        // An integer with a point or an exponent is parsed as a float first.
        let integer = plain.parse::<i64>().ok().or_else(|| value::exact_integer(float))?;
        Some(significant_digits(plain) != significant_digits(&integer.to_string()))
    };
    let check_formatted = || {
        let text = to_half_width(text);
        let number = FormattedNumber::split(&text)?;
        // Only numbers that are too short to be rounded have a different value under each decimal mark.
        check(&number.to_plain(DecimalMark::Point).or_else(|| number.to_plain(DecimalMark::Comma))?)
    };
    check(text).or_else(check_formatted).unwrap_or(false)
}

fn has_microseconds(time: &str, format: &DateFormat) -> bool {
    if let DateFormat::Pattern(pattern) = format {
        let mut parsed = Parsed::new();
        if chrono::format::parse(&mut parsed, time, StrftimeItems::new(pattern)).is_ok() {
            return parsed.nanosecond().is_some_and(|nanos| !nanos.is_multiple_of(1_000_000));
        }
    }
    let mut fractions = time.split(':').skip(2).filter_map(|seconds| seconds.get(2..)?.strip_prefix('.'));
    fractions
        .any(|fraction| fraction.bytes().take_while(u8::is_ascii_digit).skip(3).any(|digit| digit != b'0'))
}

/// Returns `true` if the significant digits of `decimal` cannot be recovered from its nearest `float`.
pub(crate) fn is_rounded(decimal: &str, float: f64) -> bool {
    let digits = significant_digits(decimal);
    // No float has a longer decimal expansion.
    let precision = digits.len().saturating_sub(1).min(767);
    (digits.len() > f64::DIGITS as usize || !float.is_normal())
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
    use arrow_array::{
        Decimal128Array, DurationNanosecondArray, Float64Array, Int64Array, StringArray,
        TimestampMicrosecondArray,
    };

    use crate::{
        PartsWriter, ReadOptions, TableReader,
        columnar::fixtures::{array, batch, parquet, stream},
    };

    fn warns(file: &[u8], options: &[(&str, &str)], code: &str) -> bool {
        let options = ReadOptions::from_pairs(options.iter().copied()).unwrap();
        let table = TableReader::new(options).reporting_losses(true).read(file, &mut Vec::new()).unwrap();
        table.notes.iter().any(|note| note.code == code)
    }

    #[test]
    fn formatted_and_retyped_values_report_lost_digits() {
        let float = [("type", "x=float")];
        let time = [("type", "x=datetime")];
        let pattern = [time[0], ("date_format", "%Y-%m-%d-%H.%M.%S%.f")];
        for (lossy, exact, options, code) in [
            ("234,567,890,123,456,789.12", "1,234,567,890,123.12", &float[..], "rounded-numbers"),
            ("EUR 234.567.890.123.456.789,12", "EUR 1.234.567.890,12", &float, "rounded-numbers"),
            ("($9,007,199,254,740,993)", "($9,007,199,254,740,992)", &float, "rounded-numbers"),
            ("12.345678901234567891%", "12.500000000000000000%", &float, "rounded-numbers"),
            ("0,12345678901234567891", "0,10000000000000001", &float, "rounded-numbers"),
            ("1e-400", "0e-400", &float, "rounded-numbers"),
            ("9007199254740993.0", "9007199254740993", &[("type", "x=integer")], "rounded-numbers"),
            ("2026-01-01 10:00:00.001001", "2026-01-01 10:00:00.001000", &time, "truncated-times"),
            ("2026-01-01-10.00.00.001001", "2026-01-01-10.00.00.001000", &pattern, "truncated-times"),
        ] {
            for text in [lossy, exact] {
                let typed = stream(&[batch([("x", array(StringArray::from(vec![text])))])]);
                for file in [typed, format!("n\tx\n1\t{text}\n").into_bytes()] {
                    assert_eq!(warns(&file, options, code), text == lossy, "{text}");
                }
            }
        }
    }

    #[test]
    fn integers_that_become_floats_report_lost_digits() {
        for (value, is_lossy) in [(1_234_567_890_123_456_789_i64, true), (1_234_567_890_000_000_000, false)] {
            let integers = stream(&[batch([("x", array(Int64Array::from(vec![value])))])]);
            let floats = stream(&[batch([("x", array(Float64Array::from(vec![0.5])))])]);
            let durations = stream(&[batch([("x", array(DurationNanosecondArray::from(vec![value])))])]);
            let mut parts = Vec::new();
            let mut archive = PartsWriter::new(&mut parts);
            for (name, file) in [("0.arrow", &integers), ("1.arrow", &floats)] {
                archive.start_file(name).unwrap();
                archive.append(file).unwrap();
            }
            archive.finish().unwrap();
            assert_eq!(warns(&integers, &[("type", "x=float")], "rounded-numbers"), is_lossy);
            assert_eq!(warns(&parts, &[], "rounded-numbers"), is_lossy);
            assert_eq!(warns(&durations, &[], "rounded-numbers"), is_lossy);
        }
    }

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
