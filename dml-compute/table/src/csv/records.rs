//! A streaming CSV tokenizer that splits input, arriving in arbitrary slices, into records and fields.
//!
//! Follows RFC 4180, with the allowances for real-world files that [`super`] describes. In addition, a quote
//! that does not start a field is literal text, and so is anything after a closing quote.
//!
//! Lines without quotes are not copied. Other lines go through the state machine in
//! [`RecordReader::unquote`].

use std::{ops::Range, sync::Arc};

use memchr::{memchr, memchr_iter};
use serde::{Deserialize, Serialize};

use super::other_formats::reject_other_formats;
use crate::{
    Limits,
    error::{Location, TableError},
    values::value,
};

/// The supported delimiters. If two are equally frequent in the header, the earlier one wins.
pub(crate) const DELIMITERS: [u8; 4] = *b";\t|,";

/// One data record.
#[derive(Debug)]
pub(crate) struct CsvRecord<'a> {
    text: &'a str,
    spans: &'a [Range<usize>],
    /// A flag per field, set if it was quoted. Empty if no field was.
    quoted: &'a [bool],
}

impl<'a> CsvRecord<'a> {
    /// Returns a field's text and whether it was quoted.
    #[inline]
    pub(crate) fn field(&self, column: usize) -> (&'a str, bool) {
        (&self.text[self.spans[column].clone()], self.quoted.get(column).is_some_and(|quoted| *quoted))
    }

    /// Returns all fields.
    pub(crate) fn fields(&self) -> impl Iterator<Item = (&'a str, bool)> {
        (0..self.spans.len()).map(|column| self.field(column))
    }
}

/// The location of a complete record's text.
#[derive(Debug)]
pub(crate) enum RecordText<'i> {
    /// In the input.
    Input(&'i str),
    /// In the [`RecordReader`]'s buffer.
    Buffered,
}

/// The tokenizer's state between slices of input.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RecordReader {
    #[serde(with = "LimitsDef")]
    limits: Limits,
    delimiter: Option<u8>,
    names: Arc<[String]>,
    /// The number of fields that a row needs. The remaining columns have no name, and default to empty.
    min_fields: usize,
    /// The number of fields from which a row with fewer than `min_fields` is accepted, and counted in `short_rows`.
    min_short_fields: usize,
    short_rows: u64,
    /// True if no line is a header, and records may have any number of fields.
    is_raw: bool,
    /// The start of a line whose end has not arrived yet.
    carry: Vec<u8>,
    /// The text of a record that cannot be borrowed from the input: its unquoted fields, separated by
    /// delimiters.
    buffer: Vec<u8>,
    spans: Vec<Range<usize>>,
    quoted: Vec<bool>,
    /// The number of fields in the record. Fields beyond the column limit are counted but not stored.
    fields: usize,
    /// The offset in `buffer` of a field whose quote is still open at the end of the line.
    open: Option<usize>,
    /// The number of lines read.
    lines: u64,
    /// The line on which the current record starts.
    line: u64,
    rows: u64,
    consumed: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Limits")]
struct LimitsDef {
    max_columns: usize,
    max_field_bytes: usize,
    max_record_bytes: usize,
    max_name_bytes: usize,
}

/// The number of lines and bytes that precede a point in a file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct TextPosition {
    pub(crate) lines: u64,
    pub(crate) bytes: u64,
}

/// The result of processing one line.
enum LineOutcome {
    /// No record ends here.
    NoRecord,
    /// A record that lies entirely in this range of the line.
    Plain(Range<usize>),
    /// A record in `buffer`.
    Unquoted,
}

impl RecordReader {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            delimiter: None,
            names: Arc::default(),
            min_fields: 0,
            min_short_fields: usize::MAX,
            short_rows: 0,
            is_raw: false,
            carry: Vec::new(),
            buffer: Vec::new(),
            spans: Vec::new(),
            quoted: Vec::new(),
            fields: 0,
            open: None,
            lines: 0,
            line: 0,
            rows: 0,
            consumed: 0,
        }
    }

    /// Creates a reader that yields every record, including the first, whatever its number of fields. Without a
    /// delimiter, it detects one in the first record.
    pub(crate) fn raw(limits: Limits, delimiter: Option<u8>) -> Self {
        Self { delimiter, is_raw: true, ..Self::new(limits) }
    }

    /// Creates a reader for the rows of a table whose header is already known, and ends at `position`.
    pub(crate) fn after_header(
        limits: Limits,
        delimiter: u8,
        (names, min_fields): (&[String], usize),
        position: TextPosition,
    ) -> Self {
        Self {
            delimiter: Some(delimiter),
            names: names.into(),
            min_fields,
            lines: position.lines,
            consumed: position.bytes,
            ..Self::new(limits)
        }
    }

    /// Accepts rows that omit named columns, if they have at least this many fields.
    pub(crate) fn accepting_short_rows(self, min_short_fields: usize) -> Self {
        Self { min_short_fields, ..self }
    }

    /// Returns the number of rows so far that omitted named columns.
    pub(crate) fn short_rows(&self) -> u64 {
        self.short_rows
    }

    /// Returns the column names, which are empty until the header is complete.
    pub(crate) fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns the delimiter, which is known once the header is complete.
    pub(crate) fn delimiter(&self) -> u8 {
        self.delimiter.unwrap_or(b',')
    }

    /// Returns the size limits.
    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Returns the number of lines read.
    pub(crate) fn lines(&self) -> u64 {
        self.lines
    }

    /// Returns a reader with the same header that resumes at a record boundary, `rows` rows and `lines` lines
    /// after this reader's position.
    pub(crate) fn resume_at(&self, rows: u64, lines: u64) -> Self {
        Self {
            delimiter: self.delimiter,
            names: self.names.clone(),
            min_fields: self.min_fields,
            min_short_fields: self.min_short_fields,
            rows: self.rows + rows,
            lines: self.lines + lines,
            ..Self::new(self.limits.clone())
        }
    }

    /// Returns the number of data records read.
    pub(crate) fn rows(&self) -> u64 {
        self.rows
    }

    /// Returns true if no part of a record is buffered.
    pub(crate) fn is_between_records(&self) -> bool {
        self.carry.is_empty() && self.open.is_none()
    }

    /// Moves past complete records that were read by other means.
    pub(crate) fn skip(&mut self, rows: u64, lines: u64, bytes: u64) {
        self.rows += rows;
        self.lines += lines;
        self.consumed += bytes;
    }

    /// Returns the number of input bytes consumed.
    pub(crate) fn consumed(&self) -> u64 {
        self.consumed
    }

    /// Returns the line on which the latest record starts.
    pub(crate) fn line(&self) -> u64 {
        self.line
    }

    /// Returns the location of a field of the latest data record.
    pub(crate) fn location(&self, column: usize) -> Location {
        let row = (!self.is_raw).then_some(self.rows);
        Location { row, line: Some(self.line), column: self.names.get(column).cloned() }
    }

    /// Consumes input through the end of the header, or all of it if the header is incomplete.
    pub(super) fn advance_header(&mut self, input: &mut &[u8]) -> Result<(), TableError> {
        while self.names.is_empty() && self.advance_line(input)?.is_some() {}
        Ok(())
    }

    /// Consumes input through the end of the next data record, or all of it if no record is complete.
    pub(crate) fn advance<'i>(&mut self, input: &mut &'i [u8]) -> Result<Option<RecordText<'i>>, TableError> {
        while let Some(found) = self.advance_line(input)? {
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// Consumes one line and returns `Some` with the record that it completes, if any. If the input has no
    /// complete line, buffers all of it and returns `None`.
    fn advance_line<'i>(
        &mut self,
        input: &mut &'i [u8],
    ) -> Result<Option<Option<RecordText<'i>>>, TableError> {
        let Some(end) = memchr(b'\n', input) else {
            self.carry.extend_from_slice(input);
            self.consumed += input.len() as u64;
            *input = &[];
            return match self.carry.len() > self.limits.max_record_bytes {
                true => Err(self.too_long_error(&self.carry)),
                false => Ok(None),
            };
        };
        let available: &'i [u8] = input;
        let line = &available[..end];
        *input = &available[end + 1..];
        self.consumed += end as u64 + 1;
        if self.carry.is_empty() {
            return Ok(Some(match self.process_line(line)? {
                LineOutcome::NoRecord => None,
                LineOutcome::Plain(range) => Some(RecordText::Input(self.validate_utf8(&line[range])?)),
                LineOutcome::Unquoted => {
                    self.validate_buffer()?;
                    Some(RecordText::Buffered)
                }
            }));
        }
        let mut joined = std::mem::take(&mut self.carry);
        joined.extend_from_slice(line);
        let found = self.process_buffered_line(&joined)?;
        joined.clear();
        self.carry = joined;
        Ok(Some(found.then_some(RecordText::Buffered)))
    }

    /// Ends the input, and returns the last record if no line feed terminated it.
    pub(crate) fn finish(&mut self) -> Result<Option<RecordText<'static>>, TableError> {
        let last = std::mem::take(&mut self.carry);
        let found = !last.is_empty() && self.process_buffered_line(&last)?;
        if self.open.is_some() {
            return Err(TableError::UnclosedQuote { place: self.incomplete_location() });
        }
        Ok(found.then_some(RecordText::Buffered))
    }

    /// Returns the record that was just completed.
    pub(crate) fn record<'a>(&'a self, found: RecordText<'a>) -> CsvRecord<'a> {
        let text = match found {
            RecordText::Input(text) => text,
            RecordText::Buffered => {
                std::str::from_utf8(&self.buffer).expect("the record was validated when it was completed")
            }
        };
        CsvRecord { text, spans: &self.spans, quoted: &self.quoted }
    }

    /// Processes a line that cannot be borrowed from the input. Returns true if it completes a record, which
    /// is then in `buffer`.
    fn process_buffered_line(&mut self, line: &[u8]) -> Result<bool, TableError> {
        match self.process_line(line)? {
            LineOutcome::NoRecord => return Ok(false),
            LineOutcome::Plain(range) => {
                self.buffer.clear();
                self.buffer.extend_from_slice(&line[range]);
            }
            LineOutcome::Unquoted => {}
        }
        self.validate_buffer().map(|()| true)
    }

    /// Processes one line, given without its line feed.
    fn process_line(&mut self, line: &[u8]) -> Result<LineOutcome, TableError> {
        if line.len() > self.limits.max_record_bytes {
            return Err(self.too_long_error(line));
        }
        self.lines += 1;
        let end = line.len() - usize::from(line.last() == Some(&b'\r'));
        let mut start = 0;
        if self.open.is_none() {
            self.line = self.lines;
            let is_first_line = self.lines == 1 && self.names.is_empty();
            if is_first_line {
                reject_other_formats(line)?;
                start = if line.starts_with(b"\xEF\xBB\xBF") { 3 } else { 0 };
            }
            if is_blank_line(&line[start..end], self.delimiter) {
                return Ok(LineOutcome::NoRecord);
            }
            if is_first_line
                && let [b's', b'e', b'p', b'=', delimiter] = line[start..end]
                && DELIMITERS.contains(&delimiter)
            {
                // Spreadsheet programs declare the delimiter this way.
                self.delimiter.get_or_insert(delimiter);
                return Ok(LineOutcome::NoRecord);
            }
            self.buffer.clear();
            self.spans.clear();
            self.quoted.clear();
            self.fields = 0;
        }
        // If the first column name spans several lines, the first line may have no delimiter.
        self.delimiter = self.delimiter.or_else(|| sniff_delimiter(&line[start..end], self.open.is_some()));
        let delimiter = self.delimiter.unwrap_or(b',');
        let found = if self.open.is_none() && memchr(b'"', &line[start..end]).is_none() {
            self.split(&line[start..end], delimiter);
            LineOutcome::Plain(start..end)
        } else if self.unquote(&line[start..end], &line[end..], delimiter)? {
            LineOutcome::Unquoted
        } else {
            return Ok(LineOutcome::NoRecord);
        };
        if self.is_raw {
            self.delimiter = Some(delimiter);
            return match self.fields > self.limits.max_columns {
                true => Err(TableError::too_many_columns(self.fields, &self.limits)),
                false => Ok(found),
            };
        }
        if self.names.is_empty() {
            let text = match &found {
                LineOutcome::Plain(range) => line[range.clone()].to_vec(),
                LineOutcome::Unquoted | LineOutcome::NoRecord => self.buffer.clone(),
            };
            self.parse_header(&text)?;
            self.delimiter = Some(delimiter);
            return Ok(LineOutcome::NoRecord);
        }
        self.rows += 1;
        while self.fields < self.names.len() && self.fields >= self.min_fields.min(self.min_short_fields) {
            self.short_rows += u64::from(self.fields + 1 == self.min_fields);
            let end = self.spans.last().map_or(0, |last| last.end);
            self.push_field(end..end);
        }
        self.check_fields()?;
        Ok(found)
    }

    /// Splits a record that has no quotes into fields.
    fn split(&mut self, line: &[u8], delimiter: u8) {
        let mut start = 0;
        for end in memchr_iter(delimiter, line) {
            self.push_field(start..end);
            start = end + 1;
        }
        self.push_field(start..line.len());
    }

    fn push_field(&mut self, span: Range<usize>) {
        self.fields += 1;
        if self.fields <= self.limits.max_columns {
            self.spans.push(span);
        }
    }

    /// Processes a line of a record that has quotes. Returns true if the record ends on this line.
    fn unquote(&mut self, line: &[u8], ending: &[u8], delimiter: u8) -> Result<bool, TableError> {
        let mut open = self.open.is_some();
        let mut start = self.open.take().unwrap_or(0);
        let mut at = 0;
        loop {
            if open {
                let Some(length) = memchr(b'"', &line[at..]) else {
                    self.buffer.extend_from_slice(&line[at..]);
                    self.buffer.extend_from_slice(ending);
                    self.buffer.push(b'\n');
                    self.open = Some(start);
                    return self.check_open(start).map(|()| false);
                };
                self.buffer.extend_from_slice(&line[at..at + length]);
                at += length + 1;
                if line.get(at) == Some(&b'"') {
                    self.buffer.push(b'"');
                    at += 1;
                } else {
                    open = false;
                }
            } else if line.get(at) == Some(&b'"') && self.quoted.len() == self.fields {
                self.quoted.push(true);
                open = true;
                at += 1;
            } else {
                if self.quoted.len() == self.fields {
                    self.quoted.push(false);
                }
                let length = memchr(delimiter, &line[at..]);
                let end = length.map_or(line.len(), |length| at + length);
                self.buffer.extend_from_slice(&line[at..end]);
                self.push_field(start..self.buffer.len());
                if length.is_none() {
                    return Ok(true);
                }
                self.buffer.push(delimiter);
                start = self.buffer.len();
                at = end + 1;
            }
        }
    }

    /// Enforces the size limits, so that an unclosed quote cannot buffer the rest of the file.
    fn check_open(&self, start: usize) -> Result<(), TableError> {
        if self.buffer.len() - start > self.limits.max_field_bytes {
            Err(TableError::FieldTooLong {
                place: self.incomplete_location(),
                max: self.limits.max_field_bytes,
            })
        } else if self.buffer.len() > self.limits.max_record_bytes {
            Err(TableError::RecordTooLong {
                place: self.incomplete_location(),
                max: self.limits.max_record_bytes,
            })
        } else {
            Ok(())
        }
    }

    fn check_fields(&self) -> Result<(), TableError> {
        if self.fields != self.names.len() {
            let place = Location { column: None, ..self.location(0) };
            return Err(TableError::RaggedRow { place, found: self.fields, expected: self.names.len() });
        }
        let max = self.limits.max_field_bytes;
        if self.spans.last().is_none_or(|last| last.end <= max) {
            return Ok(());
        }
        match self.spans.iter().position(|span| span.len() > max) {
            Some(column) => Err(TableError::FieldTooLong { place: self.location(column), max }),
            None => Ok(()),
        }
    }

    /// Returns the location of the incomplete record.
    fn incomplete_location(&self) -> Location {
        let row = (!self.names.is_empty()).then_some(self.rows + 1);
        if self.open.is_none() {
            return Location { row, line: Some(self.lines + 1), column: None };
        }
        let column = self.names.get(self.fields).cloned();
        Location { row, line: Some(self.line), column }
    }

    /// Returns the error for an overlong line. Only bytes within the limit are inspected, so that the error
    /// does not depend on how the input was split.
    fn too_long_error(&self, line: &[u8]) -> TableError {
        if self.lines == 0
            && self.names.is_empty()
            && let Err(error) = reject_other_formats(line)
        {
            return error;
        }
        if self.names.is_empty() && memchr(b'\r', &line[..self.limits.max_record_bytes]).is_some() {
            return TableError::CarriageReturn;
        }
        TableError::RecordTooLong { place: self.incomplete_location(), max: self.limits.max_record_bytes }
    }

    fn validate_buffer(&mut self) -> Result<(), TableError> {
        self.validate_utf8(&self.buffer).map(|_| ())
    }

    /// Validates the latest data record as UTF-8.
    fn validate_utf8<'b>(&self, bytes: &'b [u8]) -> Result<&'b str, TableError> {
        std::str::from_utf8(bytes).map_err(|error| {
            let at = error.valid_up_to();
            let column = self.spans.iter().position(|span| at < span.end).unwrap_or(0);
            TableError::NotUtf8 { place: self.location(column), byte: bytes[at] }
        })
    }

    /// Parses the column names.
    fn parse_header(&mut self, text: &[u8]) -> Result<(), TableError> {
        let quoted = |column: usize| self.quoted.get(column).is_some_and(|quoted| *quoted);
        let has_bare_cr = |(column, span): (usize, &Range<usize>)| {
            !quoted(column) && memchr(b'\r', &text[span.clone()]).is_some()
        };
        if self.spans.iter().enumerate().any(has_bare_cr) {
            return Err(TableError::CarriageReturn);
        }
        if self.fields > self.limits.max_columns {
            return Err(TableError::too_many_columns(self.fields, &self.limits));
        }
        let mut names = Vec::with_capacity(self.fields);
        for (position, span) in (1..).zip(&self.spans) {
            let bytes = &text[span.clone()];
            if bytes.len() > self.limits.max_name_bytes {
                return Err(TableError::NameTooLong { position, max: self.limits.max_name_bytes });
            }
            let name = std::str::from_utf8(bytes).map_err(|error| TableError::NotUtf8 {
                place: Location { row: None, line: Some(self.line), column: Some(position.to_string()) },
                byte: bytes[error.valid_up_to()],
            })?;
            names.push(value::trim(name).to_owned());
        }
        check_names(&names)?;
        self.min_fields = names.len();
        self.names = names.into();
        Ok(())
    }
}

/// Returns true if the line has only spaces and tabs, none of which is the delimiter.
pub(super) fn is_blank_line(line: &[u8], delimiter: Option<u8>) -> bool {
    match line.first() {
        None => true,
        Some(b' ' | b'\t') => line.iter().all(|b| *b == b' ' || (*b == b'\t' && delimiter != Some(b'\t'))),
        Some(_) => false,
    }
}

/// Checks that the column names are non-empty and unique.
pub(super) fn check_names(names: &[String]) -> Result<(), TableError> {
    if let Some(unnamed) = names.iter().position(String::is_empty) {
        return Err(TableError::BlankName { position: unnamed + 1 });
    }
    let mut sorted: Vec<_> = names.iter().zip(1..).collect();
    sorted.sort_unstable();
    match sorted.windows(2).filter(|pair| pair[0].0 == pair[1].0).map(|pair| (pair[1].1, pair[0].1)).min() {
        Some((second, first)) => {
            Err(TableError::DuplicateName { name: names[first - 1].clone(), first, second })
        }
        None => Ok(()),
    }
}

/// Detects the delimiter in one line of the header, which starts inside quotes if `open` is set. A comma
/// followed by a space is not counted, because it is probably part of a name.
fn sniff_delimiter(line: &[u8], mut open: bool) -> Option<u8> {
    let mut counts = [0_usize; DELIMITERS.len()];
    for (at, byte) in line.iter().enumerate() {
        open ^= *byte == b'"';
        let is_in_name = *byte == b',' && line.get(at + 1) == Some(&b' ');
        if !open
            && !is_in_name
            && let Some(i) = DELIMITERS.iter().position(|delimiter| delimiter == byte)
        {
            counts[i] += 1;
        }
    }
    let max_count = counts.iter().copied().max().filter(|max_count| *max_count > 0);
    counts.iter().position(|count| Some(*count) == max_count).map(|first| DELIMITERS[first])
}
