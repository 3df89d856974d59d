//! The first records of a text file, and the statistics from which its layout is detected.

use std::collections::BTreeMap;

use crate::{
    Limits,
    csv::records::{RecordReader, RecordText, TextPosition},
    error::TableError,
    values::value::{
        self, ValueType,
        date::FormattedDate,
        number::{DecimalMark, FormattedNumber, to_half_width},
    },
};

/// Maximum number of records in a sample, not counting comments.
const MAX_RECORDS: usize = 100;

/// Maximum number of comment lines in a sample.
const MAX_COMMENTS: usize = 2_000;

/// Maximum number of fields in a sample, which bounds its memory for wide tables.
const MAX_FIELDS: usize = 250_000;

/// The class of a value, which is coarser than its type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ValueClass {
    Missing,
    Number,
    Date,
    Boolean,
    Text,
}

impl ValueClass {
    pub(super) fn of(field: &str) -> Self {
        let text = value::trim(field);
        match value::classify(text) {
            ValueType::Missing => Self::Missing,
            ValueType::Integer
            | ValueType::LongInteger
            | ValueType::Float
            | ValueType::Code
            | ValueType::Infinite => Self::Number,
            ValueType::Boolean => Self::Boolean,
            ValueType::Date | ValueType::DateTime => Self::Date,
            ValueType::Text if value::is_placeholder(text) => Self::Missing,
            ValueType::Text => {
                let is_number = FormattedNumber::split(&to_half_width(text)).is_some_and(|number| {
                    number.is_float(DecimalMark::Point).or(number.is_float(DecimalMark::Comma)).is_some()
                });
                match is_number {
                    true => Self::Number,
                    false => FormattedDate::parse(text).map_or(Self::Text, |_| Self::Date),
                }
            }
        }
    }
}

/// One record of a sample.
#[derive(Debug, Clone)]
pub(super) struct SampledRecord {
    pub(super) fields: Vec<String>,
    pub(super) starts_quoted: bool,
    /// The end of the last line before the record.
    pub(super) start: TextPosition,
    pub(super) end: TextPosition,
    /// True if a blank line or a row of empty fields precedes the record.
    pub(super) follows_gap: bool,
}

impl SampledRecord {
    pub(super) fn width(&self) -> usize {
        self.fields.len()
    }

    /// Returns the number of fields that are not empty.
    pub(super) fn filled(&self) -> usize {
        self.fields.iter().filter(|field| !value::trim(field).is_empty()).count()
    }

    /// Returns the number of fields up to the last that is not empty.
    pub(super) fn filled_width(&self) -> usize {
        self.fields.iter().rposition(|field| !value::trim(field).is_empty()).map_or(0, |last| last + 1)
    }

    /// Returns true if every field is empty or a word, and none is a number, a date or a boolean.
    pub(super) fn is_all_text(&self) -> bool {
        self.fields
            .iter()
            .all(|field| value::trim(field).is_empty() || ValueClass::of(field) == ValueClass::Text)
    }

    pub(super) fn is_comment(&self) -> bool {
        let first = &self.fields[0];
        !self.starts_quoted && (first.starts_with('#') || first.starts_with("//") || first.starts_with("% "))
    }
}

/// The first records of a file, split with one delimiter.
#[derive(Debug, Clone)]
pub(super) struct Sample {
    pub(super) delimiter: u8,
    pub(super) records: Vec<SampledRecord>,
    /// The most common number of fields. Ties go to the width that occurs first.
    pub(super) width: usize,
    /// True if a parse error or the record limit ended the sample, so that more text would not extend it.
    pub(super) is_final: bool,
}

impl Sample {
    /// Splits `text` into records. An error after the first record only ends the sample, because the reader of the
    /// rows reports it with a better location.
    pub(super) fn new(
        text: &[u8],
        is_whole_file: bool,
        delimiter: Option<u8>,
        limits: &Limits,
    ) -> Result<Self, TableError> {
        let mut reader = RecordReader::raw(limits.clone(), delimiter);
        let mut records: Vec<SampledRecord> = Vec::new();
        let mut comments = 0;
        let mut fields = 0;
        let mut rest = text;
        let is_final = loop {
            if records.len() - comments == MAX_RECORDS || comments == MAX_COMMENTS || fields > MAX_FIELDS {
                break true;
            }
            let next = reader.advance(&mut rest).and_then(|found| match found {
                None if is_whole_file => reader.finish(),
                found => Ok(found),
            });
            match next {
                Ok(Some(found)) => records.push(sampled(&reader, found, text, records.last())),
                Ok(None) => break is_whole_file,
                Err(error) if records.is_empty() => return Err(error),
                Err(_) => break true,
            }
            fields += records.last().map_or(0, SampledRecord::width);
            comments += usize::from(records.last().is_some_and(SampledRecord::is_comment));
        };
        let mut sample = Self { delimiter: reader.delimiter(), records, width: 0, is_final };
        let mut counts: BTreeMap<usize, usize> = BTreeMap::new();
        sample.content().for_each(|record| *counts.entry(record.width()).or_default() += 1);
        let widths = sample.content().rev().map(SampledRecord::width);
        sample.width = widths.max_by_key(|width| counts[width]).unwrap_or(0);
        Ok(sample)
    }

    /// Returns the records that are not comments. If nearly all start with `#`, that is a value, such as a color.
    pub(super) fn content(&self) -> impl DoubleEndedIterator<Item = &SampledRecord> {
        let comments_are_values = self.records.iter().filter(|record| !record.is_comment()).count() < 2;
        self.records.iter().filter(move |record| comments_are_values || !record.is_comment())
    }

    /// Returns the records that have the most common width.
    pub(super) fn regular(&self) -> Vec<&SampledRecord> {
        self.content().filter(|record| record.width() == self.width).collect()
    }

    /// Returns true if nine records in ten have the most common width.
    pub(super) fn is_regular(&self) -> bool {
        self.regular().len() * 10 >= self.content().count() * 9
    }

    /// Returns the later half of the regular records, which is unlikely to include a title or the header.
    pub(super) fn body(&self) -> Vec<&SampledRecord> {
        let mut regular = self.regular();
        regular.split_off(regular.len() / 2)
    }

    /// Returns the class that four in five of each column's values have, or `Text` if there is none.
    pub(super) fn column_classes(&self) -> Vec<ValueClass> {
        /// Number of rows that are classified, which bounds the cost for wide tables.
        const ROWS: usize = 20;
        let body = self.body();
        let class = |column: usize| {
            let classes = body.iter().take(ROWS).map(|record| ValueClass::of(&record.fields[column]));
            let mut classes: Vec<_> = classes.filter(|class| *class != ValueClass::Missing).collect();
            classes.sort_unstable();
            let Some(median) = classes.get(classes.len() / 2) else { return ValueClass::Missing };
            let count = classes.iter().filter(|class| *class == median).count();
            if count * 5 >= classes.len() * 4 { *median } else { ValueClass::Text }
        };
        (0..self.width).map(class).collect()
    }

    /// Returns the number of columns with numbers, dates or booleans.
    pub(super) fn typed_columns(&self) -> usize {
        self.column_classes().into_iter().filter(|class| is_typed(*class)).count()
    }
}

pub(super) fn is_typed(class: ValueClass) -> bool {
    !matches!(class, ValueClass::Missing | ValueClass::Text)
}

fn sampled(
    reader: &RecordReader,
    found: RecordText,
    text: &[u8],
    previous: Option<&SampledRecord>,
) -> SampledRecord {
    let record = reader.record(found);
    let previous_end = previous.map_or(TextPosition::default(), |previous| previous.end);
    let mut start = previous_end;
    while start.lines + 1 < reader.line() {
        let rest = &text[start.bytes as usize..];
        start.bytes += memchr::memchr(b'\n', rest).map_or(rest.len(), |length| length + 1) as u64;
        start.lines += 1;
    }
    if start.bytes == 0 && text.starts_with(b"\xEF\xBB\xBF") {
        start.bytes = 3;
    }
    SampledRecord {
        fields: record.fields().map(|(field, _)| field.to_owned()).collect(),
        starts_quoted: record.field(0).1,
        start,
        end: TextPosition { lines: reader.lines(), bytes: reader.consumed() },
        follows_gap: previous
            .is_some_and(|previous| start.lines > previous_end.lines || previous.filled() == 0),
    }
}
