//! A view of how a file is read, from which the user can correct the reading.
//!
//! The file is read twice. The first pass is an ordinary reading that keeps only the first rows, so a preview cannot
//! differ from an upload. The second splits the text into [`lines`], and marks them by the layout of the first.

mod lines;

use std::{
    collections::BTreeMap,
    io::{self, Read, Seek, SeekFrom},
};

use arrow_array::RecordBatch;
use dml_core::ColumnType;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::lines::{LineRole, PreviewLine};
use super::{
    ChunkSink, ReadContext, TableReader, TableSummary, container, found::FoundLayout, lookahead::Lookahead,
};
use crate::{
    error::TableError,
    json::to_json_rows,
    notes::{Note, condense},
    options::ReadOptions,
};

/// Number of rows whose values are shown.
const FIRST_ROWS: usize = 10;

/// Maximum number of cells that are shown per line or row.
const MAX_CELLS: usize = 100;

/// Maximum number of characters that are shown per cell.
const MAX_CELL_CHARS: usize = 100;

/// How a file is read. Lines and rows show at most 100 cells, of 100 characters each.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct TablePreview {
    /// The visible sheets of a workbook.
    pub sheets: Vec<String>,
    /// The sheet that was read.
    pub sheet: Option<String>,
    /// The lines at both ends of the file and of its table, and around an error. Empty unless the file is one delimited
    /// text or sheet.
    pub lines: Vec<PreviewLine>,
    /// The reading options that give this table, with the values of each.
    pub options: BTreeMap<String, Vec<String>>,
    /// The reasons for the reading, with warnings first.
    pub notes: Vec<Note>,
    /// The number of rows, unless the reading failed.
    pub rows: Option<u64>,
    /// The table's columns. If the reading failed, those of the header.
    pub columns: Vec<PreviewColumn>,
    /// The first rows as they were read, in the order of `columns`. A missing value is empty.
    pub first_rows: Vec<Vec<String>>,
    /// The reason for which an upload with these options would fail.
    pub error: Option<PreviewError>,
}

/// A column of a [`TablePreview`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PreviewColumn {
    /// The column's name.
    pub name: String,
    /// The column's type, unless the reading failed.
    pub r#type: Option<ColumnType>,
    /// The number of missing values, unless the reading failed.
    pub nulls: Option<u64>,
    /// The position of its cells in `lines`, from 0.
    pub cell: Option<usize>,
}

/// The error that ended the reading of a [`TablePreview`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PreviewError {
    /// The error code of the upload.
    pub code: String,
    /// A description of the error and how to fix it.
    pub detail: String,
    /// The line that caused the error, from 1.
    pub line: Option<u64>,
}

impl TablePreview {
    /// Returns `options` as names and values, for [`ReadOptions::from_pairs`].
    pub fn option_pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let options = self.options.iter();
        options.flat_map(|(name, values)| values.iter().map(move |value| (name.as_str(), value.as_str())))
    }
}

impl TableReader {
    /// Reads a table without keeping it, and shows how it was read.
    ///
    /// An invalid table still gets a preview, with [`TablePreview::error`]. Only a failure of the input or of a
    /// temporary file is returned as an error.
    ///
    /// ```
    /// # mod dml_compute { pub use dml_compute_table as table; }
    /// # fn main() -> Result<(), dml_compute::table::TableError> {
    /// use dml_compute::table::{LineRole, ReadOptions, TableReader};
    ///
    /// let file = std::io::Cursor::new("Sales report\n\nday;amount\n18/05/2004;12\n19/05/2004;7\n");
    /// let preview = TableReader::new(ReadOptions::default()).preview(file)?;
    /// assert_eq!(preview.lines[2].role, LineRole::Header);
    /// assert_eq!(preview.options["skip_rows"], ["2"]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn preview(&self, mut input: impl Read + Seek) -> Result<TablePreview, TableError> {
        let start = input.stream_position()?;
        let (mut preview, found) = self.read_for_preview(&mut input)?;
        input.seek(SeekFrom::Start(start))?;
        let error_line = preview.error.as_ref().and_then(|error| error.line);
        preview.lines = lines::read(self, &mut input, &found, error_line)?;
        Ok(preview)
    }

    /// Like [`Self::preview`], for input that must first be copied to a temporary file.
    #[doc(hidden)]
    pub fn preview_stream(&self, input: &mut dyn Read) -> Result<TablePreview, TableError> {
        let context = ReadContext::new(self);
        let copy = container::spool(&context, Lookahead::new(input))
            .map_err(|error| TableError::Io(error).unwrap_io())?;
        self.preview(copy)
    }

    /// Returns a preview without lines, and the layout by which to mark them.
    fn read_for_preview(&self, input: &mut dyn Read) -> Result<(TablePreview, FoundLayout), TableError> {
        let context = ReadContext::new(self);
        let mut sink = FirstRows::default();
        let outcome = container::read(&context, context.counting_stored(input), &mut sink);
        let found = context.found.into_inner();
        let mut notes = context.notes.into_inner();
        let mut preview = TablePreview {
            sheets: found.sheets.visible.clone(),
            sheet: found.sheets.chosen.clone(),
            options: effective_options(&self.options, &found),
            ..TablePreview::default()
        };
        match outcome.map_err(TableError::unwrap_io) {
            Ok(mut table) => {
                notes.append(&mut table.notes);
                preview.rows = Some(table.rows);
                preview.columns = typed_columns(&table, &found);
                preview.first_rows = sink.rows;
            }
            Err(error @ TableError::Io(_)) => return Err(error),
            Err(error) => {
                let untyped = |(cell, name): (usize, &String)| PreviewColumn {
                    name: name.clone(),
                    r#type: None,
                    nulls: None,
                    cell: found.delimiter.map(|_| cell),
                };
                preview.columns = found.names.iter().enumerate().map(untyped).collect();
                preview.error = Some(PreviewError {
                    code: error.code().into(),
                    detail: error.to_string(),
                    line: error.line(),
                });
            }
        }
        preview.notes = condense(notes);
        Ok((preview, found))
    }
}

/// Returns the options of the layout that was found, and the given ones that it does not settle.
fn effective_options(given: &ReadOptions, found: &FoundLayout) -> BTreeMap<String, Vec<String>> {
    let mut options = BTreeMap::<String, Vec<String>>::new();
    for (name, value) in found.options() {
        options.entry(name).or_default().push(value);
    }
    for (name, value) in given.pairs() {
        let values = options.entry(name.into()).or_default();
        let is_repeatable = matches!(name, "type" | "missing" | "keep" | "keep_typed");
        if values.is_empty() || is_repeatable && !values.iter().any(|known| known == value) {
            values.push(value.into());
        }
    }
    options
}

fn typed_columns(table: &TableSummary, found: &FoundLayout) -> Vec<PreviewColumn> {
    let cells: BTreeMap<&str, usize> = found.names.iter().map(String::as_str).zip(0..).collect();
    let column = |column: &dml_core::Column| PreviewColumn {
        name: column.name.clone(),
        r#type: Some(column.r#type),
        nulls: Some(column.nulls),
        cell: found.delimiter.and(cells.get(column.name.as_str()).copied()),
    };
    table.columns.iter().map(column).collect()
}

/// Replaces `cell` with the part of `text` that is shown.
fn shorten_into(cell: &mut String, text: &str) {
    cell.clear();
    // Most cells are too short to need counting.
    let end = (text.len() > MAX_CELL_CHARS).then(|| text.char_indices().nth(MAX_CELL_CHARS)).flatten();
    match end {
        Some((end, _)) => cell.extend([&text[..end], "…"]),
        None => cell.push_str(text),
    }
}

/// A sink that keeps the first rows as text.
#[derive(Default)]
struct FirstRows {
    rows: Vec<Vec<String>>,
}

impl ChunkSink for FirstRows {
    fn push(&mut self, chunk: RecordBatch) -> io::Result<()> {
        let wanted = chunk.num_rows().min(FIRST_ROWS - self.rows.len());
        let positions = Vec::from_iter(0..chunk.num_columns().min(MAX_CELLS));
        let shown = chunk.slice(0, wanted).project(&positions).map_err(io::Error::other)?;
        for row in to_json_rows(&shown) {
            let fields = shown.schema_ref().fields().iter();
            self.rows.push(fields.map(|field| cell_text(row.get(field.name()))).collect());
        }
        Ok(())
    }

    fn restart(&mut self) {
        self.rows.clear();
    }
}

fn cell_text(value: Option<&Value>) -> String {
    let mut cell = String::new();
    match value {
        None | Some(Value::Null) => {}
        Some(Value::String(text)) => shorten_into(&mut cell, text),
        Some(other) => cell = other.to_string(),
    }
    cell
}
