//! Cuts the bytes of a CSV file into records and fields, as they come in and in whatever pieces.
//!
//! Follows RFC 4180, and is lenient where files in the wild are, as [`super`] says; besides, a quote that does not begin a
//! field is text, and so is what follows a closing quote.
//!
//! A line without quotes is only looked at, not copied. Others go through the few states of [`RecordReader::unquote`].

use std::{ops::Range, sync::Arc};

use memchr::{memchr, memchr_iter};

use super::{
    Limits,
    error::{Location, TableError},
    value,
};

/// What separates fields; of two that stand equally often in a header, the first does.
pub(super) const DELIMITERS: [u8; 4] = *b";\t|,";

/// One data record.
#[derive(Debug)]
pub(super) struct CsvRecord<'a> {
    text: &'a str,
    spans: &'a [Range<usize>],
    /// Whether each field was quoted; empty if none was.
    quoted: &'a [bool],
}

impl<'a> CsvRecord<'a> {
    /// The text of a field, and whether it was quoted.
    #[inline]
    pub(super) fn field(&self, column: usize) -> (&'a str, bool) {
        (&self.text[self.spans[column].clone()], self.quoted.get(column).is_some_and(|quoted| *quoted))
    }

    /// All fields.
    pub(super) fn fields(&self) -> impl Iterator<Item = (&'a str, bool)> {
        (0..self.spans.len()).map(|column| self.field(column))
    }
}

/// Where the text of a complete record is.
#[derive(Debug)]
pub(super) enum RecordText<'i> {
    /// In the input.
    Input(&'i str),
    /// In the [`RecordReader`] themselves.
    Buffered,
}

/// The state between pieces of the file.
#[derive(Debug)]
pub(super) struct RecordReader {
    limits: Limits,
    delimiter: Option<u8>,
    names: Arc<[String]>,
    /// The beginning of a line whose end has not come yet.
    carry: Vec<u8>,
    /// The text of a record that is not in the input: its fields without quotes, delimiters between them.
    kept: Vec<u8>,
    spans: Vec<Range<usize>>,
    quoted: Vec<bool>,
    /// How many fields the record has; beyond the limit they are counted only.
    fields: usize,
    /// The beginning in `kept` of the field whose quote is open at the end of the line.
    open: Option<usize>,
    /// Lines seen.
    lines: u64,
    /// The line that the record began on.
    line: u64,
    rows: u64,
    consumed: u64,
}

/// What a line led to.
enum LineOutcome {
    /// No record ends here.
    Nothing,
    /// A record, all of it in this range of the line.
    Plain(Range<usize>),
    /// A record, in `kept`.
    Unquoted,
}

impl RecordReader {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            limits,
            delimiter: None,
            names: Arc::default(),
            carry: Vec::new(),
            kept: Vec::new(),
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

    /// The names in the header; empty before it is complete.
    pub(super) fn names(&self) -> &[String] {
        &self.names
    }

    /// What separates fields; known after the header.
    pub(super) fn delimiter(&self) -> u8 {
        self.delimiter.unwrap_or(b',')
    }

    /// What bounds the table.
    pub(super) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// How many lines there were.
    pub(super) fn lines(&self) -> u64 {
        self.lines
    }

    /// To go on after the header from a place where a record begins, so many rows and lines after this one.
    pub(super) fn resume_at(&self, rows: u64, lines: u64) -> Self {
        Self {
            delimiter: self.delimiter,
            names: self.names.clone(),
            rows: self.rows + rows,
            lines: self.lines + lines,
            ..Self::new(self.limits.clone())
        }
    }

    /// How many bytes were taken from the input.
    pub(super) fn consumed(&self) -> u64 {
        self.consumed
    }

    /// The line that the latest record began on.
    pub(super) fn line(&self) -> u64 {
        self.line
    }

    /// Where a field of the latest data record is.
    pub(super) fn location(&self, column: usize) -> Location {
        Location { row: Some(self.rows), line: Some(self.line), column: self.names.get(column).cloned() }
    }

    /// Takes from the input up to the end of the header, or all of it if the header does not end there.
    pub(super) fn advance_header(&mut self, input: &mut &[u8]) -> Result<(), TableError> {
        while self.names.is_empty() && self.advance_line(input)?.is_some() {}
        Ok(())
    }

    /// Takes from the input up to the end of a data record, or all of it if none ends there.
    pub(super) fn advance<'i>(&mut self, input: &mut &'i [u8]) -> Result<Option<RecordText<'i>>, TableError> {
        while let Some(found) = self.advance_line(input)? {
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// Takes a line from the input, and tells the record that ends with it; or all of the input if no line ends there.
    fn advance_line<'i>(
        &mut self,
        input: &mut &'i [u8],
    ) -> Result<Option<Option<RecordText<'i>>>, TableError> {
        let Some(end) = memchr(b'\n', input) else {
            self.carry.extend_from_slice(input);
            self.consumed += input.len() as u64;
            *input = &[];
            return match self.carry.len() > self.limits.max_record_bytes {
                true => Err(self.too_long(&self.carry)),
                false => Ok(None),
            };
        };
        let piece: &'i [u8] = input;
        let line = &piece[..end];
        *input = &piece[end + 1..];
        self.consumed += end as u64 + 1;
        if self.carry.is_empty() {
            return Ok(Some(match self.take_line(line)? {
                LineOutcome::Nothing => None,
                LineOutcome::Plain(range) => Some(RecordText::Input(self.checked(&line[range])?)),
                LineOutcome::Unquoted => {
                    self.check_kept()?;
                    Some(RecordText::Buffered)
                }
            }));
        }
        let mut whole = std::mem::take(&mut self.carry);
        whole.extend_from_slice(line);
        let found = self.whole_line(&whole)?;
        whole.clear();
        self.carry = whole;
        Ok(Some(found.then_some(RecordText::Buffered)))
    }

    /// After the end of the input: the last record, if no line feed ended it.
    pub(super) fn finish(&mut self) -> Result<Option<RecordText<'static>>, TableError> {
        let last = std::mem::take(&mut self.carry);
        let found = !last.is_empty() && self.whole_line(&last)?;
        if self.open.is_some() {
            return Err(TableError::UnclosedQuote { place: self.unfinished() });
        }
        Ok(found.then_some(RecordText::Buffered))
    }

    /// The record that was found just now.
    pub(super) fn record<'a>(&'a self, found: RecordText<'a>) -> CsvRecord<'a> {
        let text = match found {
            RecordText::Input(text) => text,
            RecordText::Buffered => {
                std::str::from_utf8(&self.kept).expect("it was checked when it was found")
            }
        };
        CsvRecord { text, spans: &self.spans, quoted: &self.quoted }
    }

    /// A line that is not in the input: if a record ends with it, it is kept.
    fn whole_line(&mut self, line: &[u8]) -> Result<bool, TableError> {
        match self.take_line(line)? {
            LineOutcome::Nothing => return Ok(false),
            LineOutcome::Plain(range) => {
                self.kept.clear();
                self.kept.extend_from_slice(&line[range]);
            }
            LineOutcome::Unquoted => {}
        }
        self.check_kept().map(|()| true)
    }

    /// A line without its line feed.
    fn take_line(&mut self, line: &[u8]) -> Result<LineOutcome, TableError> {
        if line.len() > self.limits.max_record_bytes {
            return Err(self.too_long(line));
        }
        self.lines += 1;
        let end = line.len() - usize::from(line.last() == Some(&b'\r'));
        let mut start = 0;
        if self.open.is_none() {
            self.line = self.lines;
            if self.lines == 1 {
                refuse_binary(line)?;
                start = if line.starts_with(b"\xEF\xBB\xBF") { 3 } else { 0 };
            }
            if is_blank_line(&line[start..end], self.delimiter) {
                return Ok(LineOutcome::Nothing);
            }
            if self.lines == 1
                && let [b's', b'e', b'p', b'=', delimiter] = line[start..end]
                && DELIMITERS.contains(&delimiter)
            {
                // So spreadsheet programs tell each other.
                self.delimiter = Some(delimiter);
                return Ok(LineOutcome::Nothing);
            }
            self.kept.clear();
            self.spans.clear();
            self.quoted.clear();
            self.fields = 0;
        }
        // A header whose first name has several lines may show none on the first.
        self.delimiter = self.delimiter.or_else(|| sniff(&line[start..end], self.open.is_some()));
        let delimiter = self.delimiter.unwrap_or(b',');
        let found = if self.open.is_none() && memchr(b'"', &line[start..end]).is_none() {
            self.split(&line[start..end], delimiter);
            LineOutcome::Plain(start..end)
        } else if self.unquote(&line[start..end], &line[end..], delimiter)? {
            LineOutcome::Unquoted
        } else {
            return Ok(LineOutcome::Nothing);
        };
        if self.names.is_empty() {
            let text = match &found {
                LineOutcome::Plain(range) => line[range.clone()].to_vec(),
                LineOutcome::Unquoted | LineOutcome::Nothing => self.kept.clone(),
            };
            self.header(&text)?;
            self.delimiter = Some(delimiter);
            return Ok(LineOutcome::Nothing);
        }
        self.rows += 1;
        self.check_fields()?;
        Ok(found)
    }

    /// The fields of a record without quotes.
    fn split(&mut self, line: &[u8], delimiter: u8) {
        let mut start = 0;
        for end in memchr_iter(delimiter, line) {
            self.field(start..end);
            start = end + 1;
        }
        self.field(start..line.len());
    }

    fn field(&mut self, span: Range<usize>) {
        self.fields += 1;
        if self.fields <= self.limits.max_columns {
            self.spans.push(span);
        }
    }

    /// Goes on with a record that has quotes. Says whether the record ends with this line.
    fn unquote(&mut self, line: &[u8], ending: &[u8], delimiter: u8) -> Result<bool, TableError> {
        let mut open = self.open.is_some();
        let mut start = self.open.take().unwrap_or(0);
        let mut at = 0;
        loop {
            if open {
                let Some(length) = memchr(b'"', &line[at..]) else {
                    self.kept.extend_from_slice(&line[at..]);
                    self.kept.extend_from_slice(ending);
                    self.kept.push(b'\n');
                    self.open = Some(start);
                    return self.check_open(start).map(|()| false);
                };
                self.kept.extend_from_slice(&line[at..at + length]);
                at += length + 1;
                if line.get(at) == Some(&b'"') {
                    self.kept.push(b'"');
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
                self.kept.extend_from_slice(&line[at..end]);
                self.field(start..self.kept.len());
                if length.is_none() {
                    return Ok(true);
                }
                self.kept.push(delimiter);
                start = self.kept.len();
                at = end + 1;
            }
        }
    }

    /// Bounds what an unclosed quote may swallow.
    fn check_open(&self, start: usize) -> Result<(), TableError> {
        if self.kept.len() - start > self.limits.max_field_bytes {
            Err(TableError::FieldTooLong { place: self.unfinished(), max: self.limits.max_field_bytes })
        } else if self.kept.len() > self.limits.max_record_bytes {
            Err(TableError::RecordTooLong { place: self.unfinished(), max: self.limits.max_record_bytes })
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

    /// Where the record is that has not ended yet.
    fn unfinished(&self) -> Location {
        let row = (!self.names.is_empty()).then_some(self.rows + 1);
        if self.open.is_none() {
            return Location { row, line: Some(self.lines + 1), column: None };
        }
        let column = self.names.get(self.fields).cloned();
        Location { row, line: Some(self.line), column }
    }

    /// Only what comes within the limit is looked at, so that pieces make no difference.
    fn too_long(&self, line: &[u8]) -> TableError {
        if self.lines == 0
            && let Err(error) = refuse_binary(line)
        {
            return error;
        }
        if self.names.is_empty() && memchr(b'\r', &line[..self.limits.max_record_bytes]).is_some() {
            return TableError::CarriageReturn;
        }
        TableError::RecordTooLong { place: self.unfinished(), max: self.limits.max_record_bytes }
    }

    fn check_kept(&mut self) -> Result<(), TableError> {
        self.checked(&self.kept).map(|_| ())
    }

    /// The bytes of the latest data record as text.
    fn checked<'b>(&self, bytes: &'b [u8]) -> Result<&'b str, TableError> {
        std::str::from_utf8(bytes).map_err(|error| {
            let at = error.valid_up_to();
            let column = self.spans.iter().position(|span| at < span.end).unwrap_or(0);
            TableError::NotUtf8 { place: self.location(column), byte: bytes[at] }
        })
    }

    /// Reads the names of the columns.
    fn header(&mut self, text: &[u8]) -> Result<(), TableError> {
        let quoted = |column: usize| self.quoted.get(column).is_some_and(|quoted| *quoted);
        let bare = |(column, span): (usize, &Range<usize>)| {
            !quoted(column) && memchr(b'\r', &text[span.clone()]).is_some()
        };
        if self.spans.iter().enumerate().any(bare) {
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
        self.names = names.into();
        Ok(())
    }
}

/// Blank lines hold no values: no delimiter, that is, and nothing to be seen.
pub(super) fn is_blank_line(line: &[u8], delimiter: Option<u8>) -> bool {
    match line.first() {
        None => true,
        Some(b' ' | b'\t') => line.iter().all(|b| *b == b' ' || (*b == b'\t' && delimiter != Some(b'\t'))),
        Some(_) => false,
    }
}

/// Names are there, and differ.
pub(super) fn check_names(names: &[String]) -> Result<(), TableError> {
    if let Some(blank) = names.iter().position(String::is_empty) {
        return Err(TableError::BlankName { position: blank + 1 });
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

/// The delimiter of a header, if there is one in this line of it, which may begin within quotes. A comma may as well be part of
/// a name, mostly before a blank.
fn sniff(line: &[u8], mut open: bool) -> Option<u8> {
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
    let most = counts.iter().copied().max().filter(|most| *most > 0);
    counts.iter().position(|count| Some(*count) == most).map(|first| DELIMITERS[first])
}

fn is_html(head: &[u8]) -> bool {
    let begins = |tag: &&[u8]| head.get(..tag.len()).is_some_and(|start| start.eq_ignore_ascii_case(tag));
    [b"<!doctype".as_slice(), b"<html", b"<table"].iter().any(begins)
}

/// Tells files that are no tables by their first bytes.
fn refuse_binary(head: &[u8]) -> Result<(), TableError> {
    const DECOMPRESS: &str = "decompress it first, and send the CSV inside";
    const CONVERT: &str = "convert it to CSV first, for example with pandas or DuckDB";
    let binary = head.iter().take(16).any(|b| *b < 9);
    let (format, mend) = match head {
        [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] => return Err(TableError::Utf16),
        [0x1F, 0x8B, ..] => ("a gzip file", DECOMPRESS),
        [b'P', b'K', 3, 4, ..] => (
            "a zip archive",
            "unpack it and send the CSV inside (an .xlsx workbook is a zip too: save it as CSV)",
        ),
        [0x28, 0xB5, 0x2F, 0xFD, ..] => ("a Zstandard file", DECOMPRESS),
        [0xFD, b'7', b'z', b'X', b'Z', 0, ..] => ("an xz file", DECOMPRESS),
        [b'B', b'Z', b'h', b'1'..=b'9', b'1', b'A', b'Y', b'&', b'S', b'Y', ..] => {
            ("a bzip2 file", DECOMPRESS)
        }
        [0xD0, 0xCF, 0x11, 0xE0, ..] => ("an old Excel workbook", "save it as CSV"),
        [b'[', b'{', ..] => (
            "a JSON array",
            "write its objects one a line, without brackets and commas around them, to a file that ends in .ndjson",
        ),
        _ if is_html(head) => ("an HTML page", "open it in a spreadsheet program and save it as CSV"),
        [b'P', b'A', b'R', b'1', 0x15, ..] => ("a Parquet file", CONVERT),
        [b'A', b'R', b'R', b'O', b'W', b'1', ..] if binary => ("an Arrow file", CONVERT),
        [0xFF, 0xFF, 0xFF, 0xFF, ..] => ("an Arrow stream", CONVERT),
        _ => return Ok(()),
    };
    Err(TableError::Compressed { format, mend })
}
