//! JSON import. The rows are converted to CSV, so that the same values produce the same table in both formats.
//!
//! A file is a sequence of objects (NDJSON, or pretty-printed), an array of objects, or a single object in one
//! of the layouts of [`layout`]. Nested objects are flattened as `parent.child`, and columns that hold arrays
//! are left out. An absent key, `null` or `NaN` is a missing value.
//!
//! Columns are ordered by first appearance and are only known after the last row, so the rows are spooled.

mod columns;
mod document;
mod framing;
mod layout;
mod output;
mod rows;
mod scanner;

#[cfg(test)]
mod tests;

pub use output::NdJsonAsCsv;

use std::{
    fs::File,
    io::{IntoInnerError, Seek},
};

use dml_memory_limit::meter::{Purpose, require};

use self::{
    framing::{FramingEvent, LineCounter, MAX_DOCUMENT_BYTES, RecordFramer},
    layout::DocumentLayout,
    output::FileConstants,
    rows::{NULL_FIELD, RecordError, RowWriter},
    scanner::{JsonScanner, SyntaxError},
};
use crate::{
    Limits,
    error::{Location, TableError, Truncated},
    names::ColumnSelection,
    notes::Note,
    storage::temporary::TemporaryFile,
};

/// The unquoted CSV text for an array or an object in a column that must hold scalars.
pub(super) const NESTED_FIELD: &str = "[]";

/// Maximum ratio of the size of the filled-in values to the size of the JSON.
const MAX_SPARSE_RATIO: u64 = 200;

/// Size of the filled-in values that is always allowed, regardless of [`MAX_SPARSE_RATIO`].
const SPARSE_ALLOWANCE_BYTES: u64 = 64 << 20;

/// Maximum number of distinct notes that are kept from single-object documents.
const MAX_DOCUMENT_NOTES: usize = 256;

/// Length of the longest token that is invalid when cut short: a surrogate pair such as `\ud83d\udc27`.
const MAX_TOKEN_BYTES: usize = 12;

/// An incremental reader of NDJSON and other tabular JSON. It must not be used after it has returned an error.
#[derive(Debug)]
pub struct NdJson {
    selection: ColumnSelection,
    framer: RecordFramer,
    writer: RowWriter,
    /// The file's first object and its line. It is a row if another record follows, and may otherwise hold the
    /// whole table.
    pending: Option<(Vec<u8>, u64)>,
    /// True if some record has been read as a row.
    has_row_records: bool,
    files: Vec<FileConstants>,
    notes: Vec<Note>,
    /// The total size of the records.
    bytes: u64,
}

/// Returns true if the first bytes of a file look like NDJSON.
pub fn is_ndjson(first: &[u8]) -> bool {
    first.strip_prefix(b"{").is_some_and(|rest| rest.trim_ascii_start().starts_with(b"\""))
}

/// Returns true if a file is JSON and not CSV. `prefix` is at least its first 1 KiB, or all of it.
pub(super) fn looks_like_json(prefix: &[u8]) -> bool {
    const PREFIX_BYTES: usize = 1 << 10;
    let is_cut = prefix.len() >= PREFIX_BYTES;
    let text = String::from_utf8_lossy(&prefix[..prefix.len().min(PREFIX_BYTES)]);
    let mut scanner = JsonScanner::new(text.strip_prefix('\u{feff}').unwrap_or(&text));
    if !matches!(scanner.peek(), Some(b'{' | b'[')) {
        return false;
    }
    // A key and its colon settle it, so that a later syntax error is reported as one.
    let mut first_row = scanner;
    if first_row.peek() == Some(b'[') {
        first_row.enter();
    }
    if first_row.peek() == Some(b'{') {
        first_row.enter();
        if matches!(first_row.next_key(), Ok(Some(_))) {
            return true;
        }
    }
    match scanner.skip_value() {
        Ok(()) => matches!(scanner.peek(), None | Some(b'{' | b'[')),
        Err(error) => is_cut && error.at + MAX_TOKEN_BYTES >= PREFIX_BYTES,
    }
}

impl NdJson {
    /// Creates a reader. `spool` must be an empty file that is open for reading and writing. The caller is
    /// responsible for removing it.
    pub fn new(spool: File, limits: Limits) -> Self {
        Self::with_spool(Box::new(spool), limits, ColumnSelection::default())
    }

    /// Creates a reader that leaves out the keys that `selection` excludes.
    pub(super) fn with_spool(
        spool: Box<dyn TemporaryFile>,
        limits: Limits,
        selection: ColumnSelection,
    ) -> Self {
        Self {
            selection,
            framer: RecordFramer::default(),
            writer: RowWriter::new(spool, limits),
            pending: None,
            has_row_records: false,
            files: Vec::new(),
            notes: Vec::new(),
            bytes: 0,
        }
    }

    /// Writes arrays and objects under these keys as [`NESTED_FIELD`], so that they fail only their own row.
    pub(super) fn expecting_scalars(mut self, keys: ColumnSelection) -> Self {
        self.writer.scalar_keys = keys;
        self
    }

    /// Writes the arrays under these keys as JSON text.
    pub(super) fn keeping_lists(mut self, keys: Vec<String>) -> Self {
        self.writer.list_keys = keys;
        self
    }

    /// Ends the previous file, to which any syntax error refers, and starts another file of the same table.
    /// Its rows get the `constants` as further columns, unless they have those keys.
    pub(super) fn start_file(&mut self, constants: Vec<(String, String)>) -> Result<(), TableError> {
        self.end_file()?;
        self.framer = RecordFramer::default();
        self.writer.file_start = self.writer.count;
        let mut fields = Vec::new();
        for (name, text) in constants {
            let id = self.writer.index.constant_id(&name, &self.writer.limits)?;
            fields.push((id, rows::constant_field(&text)));
        }
        self.files.push(FileConstants { start: self.writer.count, fields });
        Ok(())
    }

    /// Feeds the next bytes of the file, which may be split anywhere.
    pub fn push(&mut self, mut bytes: &[u8]) -> Result<(), TableError> {
        loop {
            let event = self.framer.advance(&mut bytes, self.writer.limits.max_record_bytes);
            if event != FramingEvent::NeedInput {
                self.add_pending_row()?;
            }
            match event {
                FramingEvent::NeedInput => return Ok(()),
                FramingEvent::Record => self.add_record()?,
                FramingEvent::TooLong => return Err(self.too_long()),
                FramingEvent::Invalid(why) => {
                    let place = location(&self.writer, Some(self.framer.line()));
                    return Err(TableError::BadLine { place, why: why.into() });
                }
            }
        }
    }

    /// Ends the input and returns an iterator over the equivalent CSV bytes.
    pub fn finish(mut self) -> Result<NdJsonAsCsv, TableError> {
        self.end_file()?;
        let rows = self.writer.count;
        if rows == 0 {
            return Err(TableError::EmptyFile);
        }
        let mut columns = self.writer.index.output_columns(&self.selection)?;
        self.check_sparsity(columns.names.len())?;
        columns.notes.splice(..0, self.notes);
        let mut spool = self.writer.spool.into_inner().map_err(IntoInnerError::into_error)?;
        spool.rewind()?;
        Ok(NdJsonAsCsv::new(spool, columns, self.files, rows))
    }

    fn add_record(&mut self) -> Result<(), TableError> {
        self.bytes += self.framer.record().len() as u64;
        if self.framer.may_be_document() {
            self.pending = Some((self.framer.take_record(), self.framer.line()));
            return Ok(());
        }
        self.has_row_records = true;
        add_row(&mut self.writer, self.framer.record(), self.framer.line())
    }

    fn add_pending_row(&mut self) -> Result<(), TableError> {
        self.pending.take().map_or(Ok(()), |(record, line)| add_row(&mut self.writer, &record, line))
    }

    fn end_file(&mut self) -> Result<(), TableError> {
        if self.framer.is_complete() {
            let Some((record, line)) = self.pending.take() else { return Ok(()) };
            require(Purpose::Decoder, 3 * record.len() as u64)?;
            return self
                .add_document(&record)
                .map_err(|error| locate(error, &self.writer, &record, line, false));
        }
        self.add_pending_row()?;
        if self.framer.is_in_record() {
            // The record lacks a closing bracket, so parsing it shows where.
            let record = self.framer.record();
            if let Err(error) = validate(record) {
                return Err(locate(error, &self.writer, record, self.framer.line(), true));
            }
        }
        let why = "the file ends before the array's closing ']': is it truncated?".into();
        Err(TableError::BadLine { place: location(&self.writer, None), why })
    }

    fn add_document(&mut self, record: &[u8]) -> Result<(), RecordError> {
        let document = validate(record)?;
        // Among part files of NDJSON, a file with one line is not a document.
        let continues_rows = self.has_row_records
            && document.members().next().is_some_and(|(key, _)| self.writer.index.contains(&key));
        let layout =
            if continues_rows { DocumentLayout::Row } else { layout::detect(document, &self.selection)? };
        for note in document::read(document, &layout, &self.selection, &mut self.writer)? {
            if self.notes.len() < MAX_DOCUMENT_NOTES && !self.notes.contains(&note) {
                self.notes.push(note);
            }
        }
        Ok(())
    }

    /// Returns the error for a record that has reached its size limit.
    fn too_long(&self) -> TableError {
        let record = self.framer.record();
        // A missing bracket or quote makes a record swallow the following ones.
        let text = record.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        if let Err(error) = JsonScanner::new(text).skip_value()
            && error.at + MAX_TOKEN_BYTES < text.len()
        {
            return locate(error.into(), &self.writer, record, self.framer.line(), true);
        }
        if self.framer.may_be_document() {
            let why = format!(
                "the JSON object is larger than {} MiB: save the rows as an array of objects or one object per \
                 line (in pandas, use orient='records'), which may be of any size",
                MAX_DOCUMENT_BYTES >> 20
            );
            return TableError::TooLarge { why };
        }
        let place = location(&self.writer, Some(self.framer.line()));
        TableError::RecordTooLong { place, max: self.writer.limits.max_record_bytes }
    }

    /// Fails if filling in the missing values and the constants would make the CSV far larger than the JSON.
    fn check_sparsity(&self, columns: usize) -> Result<(), TableError> {
        let rows = self.writer.count;
        let constant_bytes = |file: &FileConstants| file.fields.iter().map(|(_, text)| text.len()).sum();
        let row_bytes = columns * NULL_FIELD.len() + self.files.iter().map(constant_bytes).max().unwrap_or(0);
        let max_bytes = self.bytes.saturating_mul(MAX_SPARSE_RATIO).max(SPARSE_ALLOWANCE_BYTES);
        if rows.saturating_mul(row_bytes as u64) > max_bytes {
            return Err(TableError::Sparse { columns, rows });
        }
        Ok(())
    }
}

fn add_row(writer: &mut RowWriter, record: &[u8], line: u64) -> Result<(), TableError> {
    let max = writer.limits.max_record_bytes;
    if record.len() > max {
        return Err(TableError::RecordTooLong { place: location(writer, Some(line)), max });
    }
    let added = scan(record).and_then(|object| writer.add_row(object, &[]));
    added.map_err(|error| locate(error, writer, record, line, true))
}

fn scan(record: &[u8]) -> Result<JsonScanner<'_>, RecordError> {
    match std::str::from_utf8(record) {
        Ok(text) => Ok(JsonScanner::new(text)),
        Err(error) => Err(SyntaxError { at: error.valid_up_to(), expected: "UTF-8" }.into()),
    }
}

/// Checks the syntax of a record, and returns a scanner at its start.
fn validate(record: &[u8]) -> Result<JsonScanner<'_>, RecordError> {
    let start = scan(record)?;
    let mut end = start;
    end.skip_value()?;
    Ok(start)
}

fn location(writer: &RowWriter, line: Option<u64>) -> Location {
    Location { row: Some(writer.row_in_file()), line, column: None }
}

/// Adds the location to an error in a record that starts on `line`. `is_row` is false for a whole document.
fn locate(error: RecordError, writer: &RowWriter, record: &[u8], line: u64, is_row: bool) -> TableError {
    const EXCERPT_BYTES: usize = 16;
    let place = location(writer, is_row.then_some(line));
    match error {
        RecordError::Table(error) => error,
        RecordError::Invalid { column, why } => {
            TableError::BadLine { place: Location { column, ..place }, why }
        }
        RecordError::Syntax(SyntaxError { at, expected }) => {
            let (before, after) = record.split_at(at);
            let mut lines = LineCounter::default();
            before.iter().for_each(|byte| lines.push(*byte));
            let why = if after.is_empty() {
                format!("expected {expected}, but the file ends: is it truncated?")
            } else {
                let excerpt = String::from_utf8_lossy(&after[..after.len().min(EXCERPT_BYTES)]);
                format!("expected {expected} on line {}, at '{}'", line + lines.breaks, Truncated(&excerpt))
            };
            TableError::BadLine { place, why }
        }
    }
}
