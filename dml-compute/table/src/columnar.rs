//! Import of Arrow and Parquet columns, which both formats decode into Arrow arrays.
//!
//! A format describes its columns and yields their arrays through [`BatchSource`]. This module chooses the
//! columns to read, converts them to DML's types in slices of bounded size, and groups the rows into chunks.

mod convert;
mod pandas;
mod plan;
mod rechunk;
mod source;

#[cfg(test)]
pub(super) mod fixtures;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use arrow_array::{RecordBatch, cast::AsArray};
use arrow_schema::SchemaRef;
use arrow_select::concat::concat_batches;
use dml_core::ColumnType;
use rayon::prelude::*;

use self::plan::{Plan, PlannedColumn};
pub(super) use self::{
    rechunk::Rechunker,
    source::{
        BatchSource, SourceArray, SourceColumn, SourceSchema, SourceType, batch_rows, check_expansion,
        child_name, integers, with_views,
    },
};
use crate::{
    Limits,
    csv::chunks::batch,
    error::{Location, TableError},
    names::ColumnSelection,
    notes::{Note, condense},
    schema_of,
    storage::expansion::ExpansionLimit,
    values::{statistics::Statistics, value::date::Zone},
};

/// Number of string bytes at which a slice of rows ends. Dictionaries and views store a repeated string once,
/// so a batch can be far larger after conversion than before.
const SLICE_BYTES: u64 = 4 << 20;

/// Minimum number of values for which columns are processed in parallel.
const MIN_PARALLEL_CELLS: usize = 1 << 14;

/// A table in a columnar format. Iterating yields its chunks in order and accumulates its statistics.
#[derive(Debug)]
pub(super) struct ColumnarTable<S> {
    source: S,
    plan: Plan,
    types: Vec<(String, ColumnType)>,
    schema: SchemaRef,
    limits: Limits,
    expansion: ExpansionLimit,
    /// The unconverted rows of the current batch.
    pending: Vec<SourceArray>,
    /// The number of rows in each slice of `pending`.
    slices: VecDeque<usize>,
    rechunker: Rechunker,
    statistics: Statistics,
    /// The number of rows converted so far.
    rows: u64,
    text_bytes: u64,
    /// True after the last chunk or an error.
    done: bool,
}

/// A table whose file declares the column types. Iterating yields its chunks.
pub(super) trait TypedTable: Iterator<Item = Result<RecordBatch, TableError>> {
    fn types(&self) -> &[(String, ColumnType)];

    /// Returns the names of all usable columns in the file, including those that are not read.
    fn source_names(&self) -> &[String];

    /// Returns the statistics of the chunks yielded so far.
    fn statistics(&self) -> &Statistics;

    /// Returns what was left out or changed. The notes are complete after the last chunk.
    fn notes(&self) -> Vec<Note>;

    /// Returns the warnings about values that no dataset can hold.
    fn losses(&self) -> Vec<Note> {
        Vec::new()
    }

    /// Returns the columns of timestamps that are known to have this kind of zone.
    fn columns_in(&self, _zone: Zone) -> Vec<&str> {
        Vec::new()
    }

    /// Returns the columns in a local zone, each with the name of that zone.
    fn zone_names(&self) -> Vec<(&str, &str)> {
        Vec::new()
    }
}

impl<S: BatchSource> TypedTable for ColumnarTable<S> {
    fn types(&self) -> &[(String, ColumnType)] {
        &self.types
    }

    fn source_names(&self) -> &[String] {
        &self.plan.source_names
    }

    fn statistics(&self) -> &Statistics {
        &self.statistics
    }

    fn notes(&self) -> Vec<Note> {
        let changes = self.plan.columns.iter().flat_map(|column| column.converter.notes(&column.name));
        condense(self.plan.notes.iter().cloned().chain(changes))
    }

    fn losses(&self) -> Vec<Note> {
        self.plan.columns.iter().flat_map(|column| column.converter.losses.notes(&column.name)).collect()
    }

    fn columns_in(&self, zone: Zone) -> Vec<&str> {
        let columns = self.plan.columns.iter().filter(|column| column.zone == Some(zone));
        columns.map(|column| column.name.as_str()).collect()
    }

    fn zone_names(&self) -> Vec<(&str, &str)> {
        let columns = self.plan.columns.iter();
        columns.filter_map(|column| Some((column.name.as_str(), column.zone_name.as_deref()?))).collect()
    }
}

impl<S: BatchSource> ColumnarTable<S> {
    /// Chooses the columns and their types. This reads the columns whose type depends on their values.
    pub(super) fn open(
        mut source: S,
        schema: &SourceSchema,
        limits: Limits,
        selection: &ColumnSelection,
        expansion: ExpansionLimit,
    ) -> Result<Self, TableError> {
        let plan = Plan::new(&mut source, schema, &limits, selection, expansion)?;
        let positions: Vec<usize> = plan.columns.iter().map(|column| column.position).collect();
        source.start(&positions)?;
        let types: Vec<_> =
            plan.columns.iter().map(|column| (column.name.clone(), column.converter.column_type())).collect();
        let table = Self {
            source,
            plan,
            schema: schema_of(&types),
            rechunker: Rechunker::new(types.clone()),
            statistics: Statistics::new(&types),
            types,
            limits,
            expansion,
            pending: Vec::new(),
            slices: VecDeque::new(),
            rows: 0,
            text_bytes: 0,
            done: false,
        };
        table.check_size()?;
        Ok(table)
    }

    pub(super) fn columns_with_empty_strings(mut self) -> Result<Vec<String>, TableError> {
        while !self.done {
            self.read_chunk()?;
        }
        let columns = self.plan.columns.iter().filter(|column| column.converter.losses.empty_strings);
        Ok(columns.map(|column| column.name.clone()).collect())
    }

    /// Reads all rows into one batch.
    pub(super) fn read_all(mut self) -> Result<RecordBatch, TableError> {
        let mut chunks = Vec::new();
        while !self.done {
            chunks.extend(self.read_chunk()?);
        }
        concat_batches(&self.schema, &chunks).map_err(|_| TableError::TooLarge {
            why: "a column has more than 2 GiB of text: split the table".into(),
        })
    }

    fn read_chunk(&mut self) -> Result<Option<RecordBatch>, TableError> {
        loop {
            if let Some(chunk) = self.rechunker.next_chunk() {
                return Ok(Some(chunk));
            }
            if let Some(rows) = self.slices.pop_front() {
                self.convert_slice(rows)?;
            } else if let Some(arrays) = self.source.next_batch()? {
                self.pending = arrays;
                self.divide_batch()?;
                self.check_size()?;
            } else if self.rows == 0 {
                return Err(TableError::HeaderOnly { columns: self.types.len() });
            } else {
                self.done = true;
                return Ok(self.rechunker.last_chunk());
            }
        }
    }

    /// Checks the expansion limit against the rows that the source has declared, even if they are still
    /// unread.
    fn check_size(&self) -> Result<(), TableError> {
        let row_bytes: u64 = self.plan.columns.iter().map(|column| column.converter.value_bytes()).sum();
        let bytes = self.source.declared_rows().saturating_mul(row_bytes).saturating_add(self.text_bytes);
        check_expansion(self.expansion, S::NAME, self.source.stored_bytes(), bytes)
    }

    /// Divides the pending batch into slices, and enforces the limits on strings before any is copied.
    fn divide_batch(&mut self) -> Result<(), TableError> {
        let rows = self.pending[0].values.len();
        let mut row_bytes = Vec::new();
        for (array, (name, _)) in self.pending.iter().zip(&self.types) {
            let Some(strings) = array.values.as_binary_view_opt() else { continue };
            row_bytes.resize(rows, 0);
            for (row, length) in strings.lengths().enumerate().filter(|(row, _)| array.is_valid(*row)) {
                if length as usize > self.limits.max_field_bytes {
                    let place = self.location(row, Some(name));
                    return Err(TableError::FieldTooLong { place, max: self.limits.max_field_bytes });
                }
                row_bytes[row] += u64::from(length) + 1;
            }
        }
        let mut start = 0;
        let mut slice_bytes = 0;
        for (row, bytes) in row_bytes.into_iter().enumerate() {
            if bytes > self.limits.max_record_bytes as u64 {
                let place = self.location(row, None);
                return Err(TableError::RecordTooLong { place, max: self.limits.max_record_bytes });
            }
            if slice_bytes >= SLICE_BYTES {
                self.slices.push_back(row - start);
                start = row;
                slice_bytes = 0;
            }
            slice_bytes += bytes;
            self.text_bytes += bytes;
        }
        self.slices.push_back(rows - start);
        Ok(())
    }

    /// Converts the next `rows` pending rows and passes them to the rechunker.
    fn convert_slice(&mut self, rows: usize) -> Result<(), TableError> {
        let convert = |(column, array): (&mut PlannedColumn, &mut SourceArray)| {
            column.converter.convert(&array.split_to(rows))
        };
        let columns = self.plan.columns.par_iter_mut().zip(&mut self.pending);
        // Collect all results first, so that the error comes from the leftmost failing column regardless of
        // thread timing.
        let results: Vec<_> = columns.with_min_len(columns_per_task(rows)).map(convert).collect();
        let mut arrays = Vec::with_capacity(results.len());
        for (result, (name, _)) in results.into_iter().zip(&self.types) {
            arrays.push(result.map_err(|invalid| {
                S::corrupt(format!("{}: {}", self.location(invalid.row, Some(name)), invalid.why))
            })?);
        }
        if self.slices.is_empty() {
            // Release the batch's buffers before the source reads the next one.
            self.pending.clear();
        }
        self.rows += rows as u64;
        self.rechunker.push(batch(&self.schema, arrays, rows))
    }

    /// Returns the location of a row that is counted from the first unconverted one.
    fn location(&self, row: usize, column: Option<&String>) -> Location {
        Location { row: Some(self.rows + row as u64 + 1), line: None, column: column.cloned() }
    }
}

impl<S: BatchSource> Iterator for ColumnarTable<S> {
    type Item = Result<RecordBatch, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        let chunk = self.read_chunk().transpose();
        match &chunk {
            Some(Ok(chunk)) => self.statistics.update(chunk),
            Some(Err(_)) | None => self.done = true,
        }
        chunk
    }
}

/// Returns the minimum number of columns for one parallel task, which keeps small batches on one thread.
pub(super) fn columns_per_task(rows: usize) -> usize {
    MIN_PARALLEL_CELLS.div_ceil(rows.max(1))
}
