//! Parquet import and export. See "Apache Parquet Format", version 2.
//!
//! The `parquet` crate's Arrow reader decodes each column separately, and [`crate::columnar`] converts the
//! arrays, so Parquet and Arrow have the same types, limits and chunk boundaries. The crate allocates
//! whatever sizes a file declares, so the footer and every page are checked before it sees them.

mod column;
mod compression;
mod decoder;
mod delta;
mod footer;
mod int96;
mod pages;
mod schema;
mod writer;

use std::{
    fs::File,
    panic::{AssertUnwindSafe, catch_unwind},
};

use arrow_array::RecordBatch;
use dml_core::{Column, ColumnType};

use self::decoder::ParquetDecoder;
pub use self::writer::ParquetWriter;
use crate::{
    Limits,
    columnar::{ColumnarTable, TypedTable},
    error::TableError,
    names::ColumnSelection,
    notes::Note,
    storage::{expansion::ExpansionLimit, temporary::TemporaryFile},
};

/// Returns true if `first` is the start of a Parquet file. Four bytes are enough.
pub fn is_parquet(first: &[u8]) -> bool {
    first.starts_with(b"PAR1")
}

/// A Parquet table. Iterating yields its chunks in order and accumulates its statistics. Both are identical
/// to those of the same table in Arrow format.
#[derive(Debug)]
pub struct ParquetTable {
    table: ColumnarTable<ParquetDecoder>,
}

impl ParquetTable {
    /// Opens a table and determines its columns. The file's current position is ignored.
    pub fn new(file: File, limits: Limits) -> Result<Self, TableError> {
        Self::open(file, limits, ColumnSelection::default(), ExpansionLimit::VALUES)
    }

    /// Like [`Self::new`], but reads only the selected columns and limits the decoded size.
    pub(super) fn open(
        file: impl TemporaryFile + 'static,
        limits: Limits,
        selection: ColumnSelection,
        expansion: ExpansionLimit,
    ) -> Result<Self, TableError> {
        let (decoder, schema) = ParquetDecoder::open(file, &limits, expansion)?;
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

impl Iterator for ParquetTable {
    type Item = Result<RecordBatch, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.table.next()
    }
}

/// Reads a Parquet file into one batch. Fails if the decoded rows exceed `max_bytes`.
pub fn read_parquet(file: File, max_bytes: u64, limits: Limits) -> Result<RecordBatch, TableError> {
    let expansion = ExpansionLimit::VALUES.at_most(max_bytes);
    ParquetTable::open(file, limits, ColumnSelection::default(), expansion)?.table.read_all()
}

/// Turns a panic into an error. The `parquet` crate does not validate all input, so a corrupt file can make
/// it panic.
fn catch_panic<T>(read: impl FnOnce() -> Result<T, TableError>) -> Result<T, TableError> {
    catch_unwind(AssertUnwindSafe(read)).unwrap_or_else(|_| Err(corrupt("its contents are inconsistent")))
}

fn corrupt(why: impl ToString) -> TableError {
    TableError::BadParquet { why: why.to_string() }
}

#[cfg(test)]
mod tests;
