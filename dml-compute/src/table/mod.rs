//! Reading, writing and converting tables.
//!
//! [`TableReader`] reads a table in any supported format as typed Arrow chunks with column statistics, and
//! [`TableWriter`] writes chunks in any output format. [`ReadOptions`] overrides what the reader infers, and
//! [`Note`]s report it. The manual's page on data describes the formats and the rules.
//!
//! The readers for single formats are available too: [`Importer`] for UTF-8 CSV whose first line is the header,
//! [`NdJson`], [`ArrowTable`] and [`ParquetTable`].
//!
//! ```
//! # fn main() -> Result<(), dml_compute::table::TableError> {
//! use dml_compute::table::{Importer, Limits};
//!
//! let mut importer = Importer::new(tempfile::tempfile()?, Limits::default());
//! let mut chunks = importer.push(b"name,weight\nTux,23.5\nPin")?; // the input may be split anywhere
//! chunks.extend(importer.push(b"gu,NA\n")?);
//! let mut table = importer.finish()?;
//! chunks.truncate(table.reusable_chunks()); // early chunks are discarded if a column's type changed later
//! for chunk in &mut table {
//!     chunks.push(chunk?);
//! }
//! assert_eq!(chunks[0].num_rows(), 2);
//! assert_eq!(table.columns()[1].nulls, 1);
//! # Ok(())
//! # }
//! ```

mod arrow;
mod block;
mod boundaries;
mod chunks;
mod codec;
mod column;
mod columnar;
mod convert;
mod decimal;
mod decoder;
mod error;
mod expansion;
mod export;
mod feather;
mod footprint;
mod format;
mod formats;
mod identifier;
mod import;
mod infer;
mod json;
mod losses;
mod names;
mod ndjson;
mod notes;
mod number;
mod options;
mod other_formats;
mod padding;
mod parquet;
mod reader;
mod records;
mod signature;
mod spool;
mod spreadsheet;
mod statistics;
mod structural_index;
mod temporary;
mod time_spelling;
mod value;
mod write;
mod writer;

#[cfg(test)]
mod tests;

pub use self::parquet::{ParquetTable, ParquetWriter, is_parquet, read_parquet};
pub use arrow::{ArrowTable, is_arrow, read_arrow};
pub(crate) use chunks::concat;
pub use chunks::{CHUNK_BYTES, CHUNK_CELLS};
pub use codec::{STREAM_END, decode, decode_shared, encode, stream_part};
pub(crate) use column::{Cell, ColumnView};
pub use column::{column_type, data_type};
pub use convert::{canonical_text, cast};
pub(crate) use decoder::CategoriesByValue;
pub use decoder::{BadRows, DecodedRows, ERROR_COLUMN, RowDecoder, RowErrors};
pub(crate) use error::Truncated;
pub use error::{Location, TableError};
#[doc(hidden)]
pub use export::restore_infinities;
pub use export::{escape_formulas, find_columns, prepend_columns};
pub use feather::FeatherWriter;
pub use formats::{InputFormats, ValueFormat};
pub(crate) use identifier::is_identifier_name;
pub use import::{CsvTable, Importer, read_rows, read_rows_as, read_table};
pub use json::{from_json_rows, to_json_rows, write_ndjson};
#[doc(hidden)]
pub use names::DATE_INDEX;
pub(crate) use names::{NameIndex, loose_key, match_names};
pub use ndjson::{NdJson, NdJsonAsCsv, is_ndjson};
pub(crate) use notes::counted;
pub use notes::{Note, condense, omission_note};
pub use options::ReadOptions;
pub use reader::{
    ChunkSink, InputColumn, MAX_FILES, PartsWriter, TableReader, TableSummary, choose_files, is_compressed,
    logged_table_above, pack_directory,
};
pub use signature::{InputSignature, SignatureColumn, ValueRange};
pub use spool::ChunkSpool;
pub use statistics::Statistics;
#[doc(hidden)]
pub use temporary::StoredChunk;
pub use temporary::{TemporaryFile, TemporaryStorage};
#[doc(hidden)]
pub use time_spelling::TimeSpelling;
pub use time_spelling::TimeSpellings;
pub use value::format_date;
pub(crate) use value::{MISSING_MARKERS, is_missing};
pub use write::write_csv;
pub use writer::{OutputFormat, TableWriter};

use std::sync::Arc;

use arrow_schema::{Field, Schema, SchemaRef};
use dml_core::ColumnType;

pub use crate::compat::table::*;

/// Size limits for a table, which bound the memory needed to read it. The number of rows is not limited.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Maximum number of columns.
    pub max_columns: usize,
    /// Maximum length of a value in bytes.
    pub max_field_bytes: usize,
    /// Maximum length of a row or line in bytes.
    pub max_record_bytes: usize,
    /// Maximum length of a column name in bytes.
    pub max_name_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_columns: 10_000,
            max_field_bytes: 1 << 20,
            max_record_bytes: 16 << 20,
            max_name_bytes: 1 << 10,
        }
    }
}

/// Returns the Arrow schema for these columns. Every field is nullable.
fn schema_of(columns: &[(String, ColumnType)]) -> SchemaRef {
    let field = |(name, column): &(String, ColumnType)| Field::new(name, data_type(*column), true);
    Arc::new(Schema::new(columns.iter().map(field).collect::<Vec<_>>()))
}
