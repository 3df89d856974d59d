//! Import of Arrow IPC files and streams into typed chunks, one batch at a time. See "Apache Arrow Columnar
//! Format", version 1.5.
//!
//! The input is untrusted, and `arrow-ipc` panics on some corrupt lengths and types. Framing, schemas, buffer
//! bounds and decompression are therefore handled here, and `arrow-ipc` decodes and validates one column at a
//! time. Columns that are not read are neither decompressed nor decoded.
//!
//! The input is read once, in order. It is copied to a temporary file only if a column's type depends on its
//! values, if the file can only be read through its footer, or if a batch is too large for memory.

mod batch;
mod body;
mod decoder;
mod message;
mod schema;

use std::{
    io::Read,
    panic::{RefUnwindSafe, UnwindSafe},
};

use arrow_array::RecordBatch;
use dml_core::{Column, ColumnType};

use self::decoder::ArrowDecoder;
pub(super) use self::schema::embedded_schema;
use crate::{
    Limits,
    columnar::{ColumnarTable, TypedTable},
    error::TableError,
    names::ColumnSelection,
    notes::Note,
    storage::expansion::ExpansionLimit,
};

/// Maximum ratio of decoded size to input size for a table that is held in memory.
const MAX_EXPANSION_RATIO: u64 = 200;

/// Returns true if `first` is the start of an Arrow file or stream. Eight bytes are enough.
pub fn is_arrow(first: &[u8]) -> bool {
    message::has_signature(first)
}

/// An Arrow IPC table. Iterating yields its chunks in order and accumulates its statistics.
///
/// Chunk boundaries follow the rules for CSV, counting nine bytes for a number and the length plus one for a
/// string. A table with no value longer than 14 bytes has the same chunks in both formats.
#[derive(Debug)]
pub struct ArrowTable<R> {
    table: ColumnarTable<ArrowDecoder<R>>,
}

// Arrow's arrays lack these traits only because they are trait objects. They are immutable.
impl<R: UnwindSafe> UnwindSafe for ArrowTable<R> {}
impl<R: RefUnwindSafe> RefUnwindSafe for ArrowTable<R> {}

impl<R: Read> ArrowTable<R> {
    /// Opens a table and determines its columns.
    pub fn new(source: R, limits: Limits) -> Result<Self, TableError> {
        Self::open(source, limits, ColumnSelection::default(), ExpansionLimit::VALUES)
    }

    /// Like [`Self::new`], but reads only the selected columns and limits the decoded size.
    pub(super) fn open(
        source: R,
        limits: Limits,
        selection: ColumnSelection,
        expansion: ExpansionLimit,
    ) -> Result<Self, TableError> {
        let (decoder, schema) = ArrowDecoder::open(source, &limits, expansion)?;
        Ok(Self { table: ColumnarTable::open(decoder, &schema, limits, &selection, expansion)? })
    }

    /// Returns the names and types of the columns.
    pub fn types(&self) -> &[(String, ColumnType)] {
        self.table.types()
    }

    /// Returns the columns with statistics over the chunks yielded so far. After the last chunk, they cover
    /// the whole table.
    pub fn columns(&self) -> Vec<Column> {
        self.table.statistics().columns()
    }

    pub(super) fn into_typed(self) -> impl TypedTable {
        self.table
    }

    /// Returns what was left out or changed. The notes are complete after the last chunk.
    pub fn notes(&self) -> Vec<Note> {
        self.table.notes()
    }

    /// Reads the remaining rows, and returns the columns in which an empty string became a missing value.
    #[doc(hidden)]
    pub fn columns_with_empty_strings(self) -> Result<Vec<String>, TableError> {
        self.table.columns_with_empty_strings()
    }
}

impl<R: Read> Iterator for ArrowTable<R> {
    type Item = Result<RecordBatch, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.table.next()
    }
}

/// Reads a small Arrow file or stream into one batch. Fails if the rows exceed both 512 MiB and 200 times the
/// size of the input.
pub fn read_arrow(bytes: &[u8], limits: &Limits) -> Result<RecordBatch, TableError> {
    const ALLOWANCE_BYTES: u64 = 512 << 20;
    let expansion =
        ExpansionLimit::VALUES.at_most((bytes.len() as u64 * MAX_EXPANSION_RATIO).max(ALLOWANCE_BYTES));
    ArrowTable::open(bytes, limits.clone(), ColumnSelection::default(), expansion)?.table.read_all()
}

fn corrupt(why: impl Into<String>) -> TableError {
    TableError::BadArrow { why: why.into() }
}

#[cfg(test)]
mod tests;
