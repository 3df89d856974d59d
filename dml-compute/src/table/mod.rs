//! Reading, writing and converting tables.
//!
//! CSV, NDJSON, Arrow IPC and Parquet are imported as typed Arrow chunks with column statistics. This module
//! also serializes chunks, exports them to those formats and to JSON rows, and casts columns to other types.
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
//!
//! # Types
//! Each column gets the narrowest type that fits all of its values:
//! - integer or float: `42`, `-0.5`, `1e9`. Integers beyond 64 bits are floats. Codes with a leading zero,
//!   such as `00501`, are text. A non-finite number (`inf`, `1e400`) in a numeric column is an error.
//! - boolean: `true` and `false` in any case. `yes` and `no` are text; `0` and `1` are integers.
//! - date: `2026-01-31`; or date-time: `2026-01-31 12:30`, `2026-01-31T12:30:15.250+01:00` (converted to
//!   UTC).
//! - text: everything else, including mixed columns and columns in which all values are missing.
//!
//! A value is missing if it is empty or exactly one of `NA N/A n/a #N/A <NA> NaN nan -nan NULL null None ?`.
//! Spaces and tabs around an unquoted value are ignored. In a text column, a quoted value is missing only if
//! it is empty: `"NA"` is the string NA. In other columns quotes make no difference, because many programs
//! quote every value.
//!
//! # Lines
//! The first non-blank line is the header. Its names are trimmed and must be unique. The delimiter is
//! whichever of `;`, tab, `|` and `,` occurs most often in the header, with ties broken in that order. Quoted
//! text and commas followed by a space are not counted. A first line such as `sep=;` sets the delimiter
//! explicitly.
//!
//! Lines end with LF or CRLF. A byte order mark is skipped. So are blank lines, even in single-column tables
//! (write `NA` for a missing value there). A value in double quotes may contain delimiters, line breaks and
//! doubled quotes. [`Limits`] sets the maximum sizes.
//!
//! # Arrow
//! [`ArrowTable`] uses the types that the file declares. Integers of any width become integers, 32- and
//! 64-bit floats become floats, string dictionaries become text, timestamps of any unit become date-times in
//! UTC (truncated to milliseconds), and `date64` becomes a date. NaN and empty strings are missing values,
//! and infinities are errors, as in CSV. Any other type is rejected with an error that names it.
//! [`ParquetTable`] does the same for Parquet.
//!
//! # NDJSON
//! [`NdJson`] reads one JSON object per line and converts the lines to CSV with every string quoted, so types
//! are inferred in the same way.
//!
//! Decimal commas and comments are not supported. This module does not interpret what columns mean.

mod arrow;
mod block;
mod boundaries;
mod chunks;
mod codec;
mod column;
mod convert;
mod decimal;
mod error;
mod feather;
mod import;
mod infer;
mod json;
mod ndjson;
mod number;
mod parquet;
mod records;
mod statistics;
mod structural_index;
mod value;
mod write;

#[cfg(test)]
mod tests;

pub use self::parquet::{ParquetTable, ParquetWriter, is_parquet, read_parquet};
pub use arrow::{ArrowTable, is_arrow, read_arrow};
pub use chunks::{CHUNK_BYTES, CHUNK_CELLS};
pub use codec::{STREAM_END, decode, decode_shared, encode, stream_part};
pub(crate) use column::{Cell, ColumnView};
pub use column::{column_type, data_type};
pub use convert::{canonical_text, cast};
pub use error::{Location, TableError};
pub use feather::FeatherWriter;
pub use import::{CsvTable, Importer, read_rows, read_rows_as, read_table};
pub use json::{from_json_rows, to_json_rows, write_ndjson};
pub use ndjson::{NdJson, NdJsonAsCsv, is_ndjson};
pub use statistics::Statistics;
pub use value::format_date;
pub(crate) use value::{MISSING_MARKERS, is_missing};
pub use write::write_csv;

use std::sync::Arc;

use arrow_schema::{Field, Schema, SchemaRef};
use dml_core::ColumnType;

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

// Names from release 0.1.0, kept for compatibility.

#[doc(hidden)]
#[allow(deprecated)]
pub use convert::rewritten;

#[doc(hidden)]
#[allow(deprecated)]
pub use error::Place;

#[doc(hidden)]
#[allow(deprecated)]
pub use import::Typed;

#[doc(hidden)]
#[allow(deprecated)]
pub use ndjson::CsvOfLines;

#[doc(hidden)]
#[allow(deprecated)]
pub use value::date_text;
