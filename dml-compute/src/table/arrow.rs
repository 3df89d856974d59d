//! Import of Arrow IPC files and streams into typed chunks, one batch at a time.
//!
//! The input is untrusted: message framing is verified, and every value access is bounds-checked. A corrupt
//! or malicious file causes an error, and uses no more memory than its largest batch. See "Apache Arrow
//! Columnar Format", version 1.5.
//!
//! Nested types, non-string dictionaries and delta dictionaries are not supported. A file's footer is
//! ignored, and the bytes before it are read as a stream. That does not work for files written by polars,
//! which can write streams instead.

mod cell;
mod message;

use std::{collections::BTreeMap, io::Read, ops::Range};

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use dml_core::{Column, ColumnType};
use rayon::prelude::*;

use self::{
    cell::{CellError, format_cell, read_cell, try_copy_run},
    message::{MessageReader, columns, parse, parse_batch},
};
use super::{
    Limits,
    chunks::{CHUNK_BYTES, CHUNK_CELLS, batch},
    column::{Cell, ColumnBuilder},
    error::{Location, TableError},
    schema_of,
    statistics::Statistics,
};

/// Maximum size of a batch, and of all dictionaries together. Both are held in memory while they are read.
pub(super) const MAX_BODY_BYTES: usize = 512 << 20;

/// Maximum size of a message's metadata.
const MAX_METADATA_BYTES: usize = 64 << 20;

/// Maximum ratio of decoded size to file size. A dictionary column can repeat a long string many times.
pub(super) const MAX_EXPANSION_RATIO: u64 = 200;

/// Decoded size that is always allowed, regardless of [`MAX_EXPANSION_RATIO`].
pub(super) const EXPANSION_ALLOWANCE_BYTES: u64 = 64 << 20;

/// Number of values of a column to check and copy at once, small enough to stay in the cache between both
/// steps.
const RUN_LENGTH: usize = 4096;

/// Returns true if `first` is the start of an Arrow file or stream. Eight bytes are enough.
pub fn is_arrow(first: &[u8]) -> bool {
    first.starts_with(FILE_MAGIC) || first.starts_with(&CONTINUATION_MARKER)
}

const FILE_MAGIC: &[u8] = b"ARROW1\0\0";
const CONTINUATION_MARKER: [u8; 4] = [0xFF; 4];

/// An Arrow IPC table. Iterating yields its chunks in order and accumulates its statistics.
///
/// Chunk boundaries follow the rules for CSV, counting nine bytes for a number and the length plus one for a
/// string. A table with no value longer than 14 bytes has the same chunks in both formats.
#[derive(Debug)]
pub struct ArrowTable<R> {
    source: MessageReader<R>,
    columns: Vec<(String, ColumnType)>,
    encodings: Vec<ArrowEncoding>,
    schema: SchemaRef,
    dictionaries: BTreeMap<i64, StringDictionary>,
    batch: Option<ArrowBatch>,
    limits: Limits,
    statistics: Statistics,
    /// The number of rows in the chunks yielded so far.
    rows: u64,
    text_bytes: u64,
    /// True after the last chunk or an error.
    done: bool,
}

/// The physical encoding of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ArrowEncoding {
    Integer(IntegerType),
    Float32,
    Float64,
    Boolean,
    Text(StringLayout),
    Date32,
    /// A date stored in milliseconds.
    Date64,
    /// A timestamp, with the factors that convert its unit to milliseconds.
    Timestamp {
        units_per_ms: i64,
        ms_per_unit: i64,
    },
    /// Indices into a string dictionary.
    Dictionary {
        id: i64,
        width: IntegerType,
        layout: StringLayout,
    },
}

/// The memory layout of a string column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StringLayout {
    /// 32-bit offsets.
    Offsets32,
    /// 64-bit offsets.
    Offsets64,
    /// String views, which store short strings inline and point to long ones.
    Views,
}

/// The width and signedness of an integer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct IntegerType {
    bytes: usize,
    signed: bool,
}

/// A record batch from the source, of which `taken` rows have been consumed.
#[derive(Debug)]
struct ArrowBatch {
    body: Vec<u8>,
    columns: Vec<ColumnBuffers>,
    rows: usize,
    taken: usize,
}

/// The ranges of a column's buffers within a message body.
#[derive(Debug, Default)]
struct ColumnBuffers {
    /// The validity bitmap, which is empty if no value is missing.
    validity: Range<usize>,
    values: Range<usize>,
    /// The data buffers of a string column, whose `values` are offsets or views.
    data: Vec<Range<usize>>,
}

/// The strings of a dictionary.
#[derive(Debug)]
struct StringDictionary {
    body: Vec<u8>,
    buffers: ColumnBuffers,
    layout: StringLayout,
    count: usize,
}

impl<R: Read> ArrowTable<R> {
    /// Opens a table and reads its schema.
    pub fn new(source: R, limits: Limits) -> Result<Self, TableError> {
        let mut source = MessageReader::new(source);
        let mut first = [0; 8];
        source.fill(&mut first)?;
        if !is_arrow(&first) {
            return Err(corrupt("it does not start with an Arrow signature"));
        }
        let metadata = if first == FILE_MAGIC {
            source.skip_padding()?;
            source.read_metadata_after_marker()?
        } else {
            let [_, _, _, _, length @ ..] = first;
            source.read_metadata_of_length(u32::from_le_bytes(length))?
        };
        let metadata = metadata.ok_or_else(|| corrupt("it ends before its schema"))?;
        let (message, body) = parse(&metadata)?;
        let schema = message.header_as_schema().filter(|_| body == 0);
        let schema = schema.ok_or_else(|| corrupt("it does not start with a schema"))?;
        let (columns, encodings) = columns(schema, &limits)?;
        Ok(Self {
            source,
            schema: schema_of(&columns),
            statistics: Statistics::new(&columns),
            columns,
            encodings,
            dictionaries: BTreeMap::new(),
            batch: None,
            limits,
            rows: 0,
            text_bytes: 0,
            done: false,
        })
    }

    /// Returns the names and types of the columns.
    pub fn types(&self) -> &[(String, ColumnType)] {
        &self.columns
    }

    /// Returns the columns with statistics over the chunks yielded so far. After the last chunk, they cover
    /// the whole table.
    pub fn columns(&self) -> Vec<Column> {
        self.statistics.columns()
    }

    /// Reads all rows into one batch.
    pub(super) fn read_all(&mut self) -> Result<RecordBatch, TableError> {
        let rows = self.read_chunk(usize::MAX, u64::MAX)?;
        rows.ok_or(TableError::HeaderOnly { columns: self.columns.len() })
    }

    fn read_chunk(&mut self, max_rows: usize, max_bytes: u64) -> Result<Option<RecordBatch>, TableError> {
        let mut builders = Vec::new();
        let mut rows = 0;
        let mut bytes = 0;
        while rows < max_rows && bytes < max_bytes {
            let Some(batch) = self.batch.take_if(|batch| batch.taken < batch.rows) else {
                match self.next_batch()? {
                    Some(batch) => self.batch = Some(batch),
                    None => break,
                }
                continue;
            };
            let from = batch.taken;
            // The table row number of `from`, counted from 1.
            let first = self.rows + rows as u64 + 1;
            let until = self.find_chunk_end(&batch, first, max_rows - rows, &mut bytes, max_bytes)?;
            if builders.is_empty() {
                let builder = |(_, ty): &(String, _)| ColumnBuilder::with_capacity(*ty, until - from);
                builders.extend(self.columns.iter().map(builder));
            }
            let dictionaries = &self.dictionaries;
            let columns = builders.par_iter_mut().zip(&self.encodings).zip(&batch.columns).zip(&self.columns);
            let fill = |(((builder, encoding), buffers), (name, wanted)): (
                ((&mut ColumnBuilder, &ArrowEncoding), _),
                &(String, _),
            )| {
                for start in (from..until).step_by(RUN_LENGTH) {
                    let run = start..until.min(start + RUN_LENGTH);
                    if try_copy_run(*encoding, &batch.body, buffers, run.clone(), builder) {
                        continue;
                    }
                    for row in run {
                        let cell = read_cell(*encoding, &batch.body, buffers, row, dictionaries);
                        cell.and_then(|cell| {
                            builder
                                .push(cell)
                                .map_err(|error| CellError::Conversion(error, format_cell(cell)))
                        })
                        .map_err(|error| error.error(first + (row - from) as u64, name, *wanted))?;
                    }
                }
                Ok(())
            };
            // Collect all results first, so that the error comes from the leftmost failing column regardless
            // of thread timing.
            let filled: Vec<Result<(), TableError>> = columns.map(fill).collect();
            filled.into_iter().collect::<Result<(), _>>()?;
            rows += until - from;
            self.batch = Some(ArrowBatch { taken: until, ..batch });
        }
        if rows == 0 {
            return match self.rows {
                0 => Err(TableError::HeaderOnly { columns: self.columns.len() }),
                _ => Ok(None),
            };
        }
        self.rows += rows as u64;
        let chunk = batch(&self.schema, builders.iter_mut().map(ColumnBuilder::finish).collect(), rows);
        self.statistics.update(&chunk);
        Ok(Some(chunk))
    }

    /// Returns the row of `batch` at which the chunk stops: after `max_rows` more rows, or once `bytes`
    /// reaches `max_bytes`. Also enforces the size limits on strings.
    fn find_chunk_end(
        &mut self,
        batch: &ArrowBatch,
        first: u64,
        max_rows: usize,
        bytes: &mut u64,
        max_bytes: u64,
    ) -> Result<usize, TableError> {
        /// Bytes counted for a non-string value, including its delimiter.
        const NUMBER_BYTES: u64 = 9;
        let is_string = |encoding: &ArrowEncoding| {
            matches!(encoding, ArrowEncoding::Text(_) | ArrowEncoding::Dictionary { .. })
        };
        let fixed_bytes =
            self.encodings.iter().filter(|encoding| !is_string(encoding)).count() as u64 * NUMBER_BYTES;
        let columns = self.encodings.iter().zip(&batch.columns).zip(&self.columns);
        let strings: Vec<_> = columns.filter(|((encoding, _), _)| is_string(encoding)).collect();
        let allowed =
            self.source.bytes_read.saturating_mul(MAX_EXPANSION_RATIO).max(EXPANSION_ALLOWANCE_BYTES);
        let end = batch.rows.min(batch.taken.saturating_add(max_rows));
        for row in batch.taken..end {
            let row_number = first + (row - batch.taken) as u64;
            let mut string_bytes = 0;
            for ((encoding, buffers), (name, wanted)) in &strings {
                let cell = read_cell(**encoding, &batch.body, buffers, row, &self.dictionaries);
                let Cell::Text(text) = cell.map_err(|error| error.error(row_number, name, *wanted))? else {
                    continue;
                };
                if text.len() > self.limits.max_field_bytes {
                    let place = location(row_number, Some(name));
                    return Err(TableError::FieldTooLong { place, max: self.limits.max_field_bytes });
                }
                string_bytes += text.len() as u64 + 1;
            }
            if string_bytes > self.limits.max_record_bytes as u64 {
                let max = self.limits.max_record_bytes;
                return Err(TableError::RecordTooLong { place: location(row_number, None), max });
            }
            self.text_bytes += string_bytes;
            if self.text_bytes > allowed {
                return Err(corrupt(
                    "its strings expand to more than 200 times the file size: send it as CSV",
                ));
            }
            *bytes += fixed_bytes + string_bytes;
            if *bytes >= max_bytes {
                return Ok(row + 1);
            }
        }
        Ok(end)
    }

    /// Returns the next record batch, storing any dictionaries that precede it.
    fn next_batch(&mut self) -> Result<Option<ArrowBatch>, TableError> {
        while let Some(metadata) = self.source.read_metadata()? {
            let (message, length) = parse(&metadata)?;
            let body = self.source.read_body(length)?;
            if let Some(found) = message.header_as_dictionary_batch() {
                if found.isDelta() {
                    return Err(corrupt(
                        "delta dictionaries are not supported: write one dictionary per column, or plain strings",
                    ));
                }
                let mut others = self.dictionaries.iter().filter(|(id, _)| **id != found.id());
                let total_bytes =
                    others.try_fold(body.len(), |sum, (_, strings)| sum.checked_add(strings.body.len()));
                if total_bytes.is_none_or(|total_bytes| total_bytes > MAX_BODY_BYTES) {
                    return Err(corrupt(
                        "its dictionaries are larger than 512 MiB: write the columns as plain strings",
                    ));
                }
                let layout = self.encodings.iter().find_map(|encoding| {
                    let ArrowEncoding::Dictionary { id, layout, .. } = encoding else { return None };
                    (*id == found.id()).then_some(*layout)
                });
                // Ignore a dictionary that no column uses.
                if let Some(layout) = layout {
                    let rows = found.data().ok_or_else(|| corrupt("a dictionary has no data"))?;
                    let ArrowBatch { body, columns, rows: count, .. } =
                        parse_batch(rows, &[ArrowEncoding::Text(layout)], body)?;
                    let buffers = columns.into_iter().next().unwrap_or_default();
                    self.dictionaries.insert(found.id(), StringDictionary { body, buffers, layout, count });
                }
            } else if let Some(found) = message.header_as_record_batch() {
                return parse_batch(found, &self.encodings, body).map(Some);
            } else {
                return Err(corrupt("it has a message that is not a record batch"));
            }
        }
        Ok(None)
    }
}

impl<R: Read> Iterator for ArrowTable<R> {
    type Item = Result<RecordBatch, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        let rows = CHUNK_CELLS.div_ceil(self.columns.len());
        let chunk = self.read_chunk(rows, CHUNK_BYTES).transpose();
        self.done = !matches!(chunk, Some(Ok(_)));
        chunk
    }
}

/// Reads a small Arrow file or stream into one batch.
pub fn read_arrow(bytes: &[u8], limits: &Limits) -> Result<RecordBatch, TableError> {
    ArrowTable::new(bytes, limits.clone())?.read_all()
}

fn location(row: u64, column: Option<&str>) -> Location {
    Location { row: Some(row), line: None, column: column.map(str::to_owned) }
}

fn corrupt(why: impl Into<String>) -> TableError {
    TableError::BadArrow { why: why.into() }
}

#[cfg(test)]
mod tests;
