//! Grouping of parsed rows into chunks, whose boundaries depend only on the file's content.

use std::collections::VecDeque;

use arrow_array::{Array, ArrayRef, RecordBatch, RecordBatchOptions};
use arrow_schema::SchemaRef;
use dml_core::{Column, ColumnType};
use rayon::prelude::*;

use super::block::CsvBlock;
use crate::{
    schema_of,
    values::{column::ColumnBuilder, statistics::Statistics},
};

/// Number of values at which a chunk ends, unless it reaches [`CHUNK_BYTES`] or the end of the table first.
pub const CHUNK_CELLS: usize = 1 << 20;

/// Number of CSV bytes at which a chunk ends, unless it reaches [`CHUNK_CELLS`] or the end of the table
/// first.
pub const CHUNK_BYTES: u64 = 16 << 20;

/// A buffer that receives rows in order and yields chunks.
#[derive(Debug)]
pub(crate) struct Chunker {
    columns: Vec<(String, ColumnType)>,
    schema: SchemaRef,
    /// The segments that are not yet part of a chunk.
    segments: VecDeque<RowSegment>,
    /// The file offset at which the current chunk starts.
    offset: u64,
    statistics: Statistics,
    /// The number of chunks yielded.
    count: usize,
}

impl Chunker {
    pub(crate) fn new(columns: Vec<(String, ColumnType)>) -> Self {
        Self {
            schema: schema_of(&columns),
            segments: VecDeque::new(),
            offset: 0,
            statistics: Statistics::new(&columns),
            columns,
            count: 0,
        }
    }

    pub(crate) fn types(&self) -> &[(String, ColumnType)] {
        &self.columns
    }

    /// Returns the columns with statistics over the chunks yielded so far.
    pub(crate) fn columns(&self) -> Vec<Column> {
        self.statistics.columns()
    }

    pub(crate) fn statistics(&self) -> &Statistics {
        &self.statistics
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// Appends a segment.
    pub(crate) fn push(&mut self, segment: RowSegment) {
        // Skip empty segments, so that trailing blank lines do not create an empty chunk.
        if !segment.ends.is_empty() {
            self.segments.push_back(segment);
        }
    }

    /// Discards the buffered rows.
    pub(crate) fn clear(&mut self) {
        self.segments.clear();
    }

    /// Returns the next chunk if it is complete.
    pub(crate) fn next_chunk(&mut self) -> Option<RecordBatch> {
        let max_rows = CHUNK_CELLS.div_ceil(self.columns.len());
        let mut rows = 0;
        for (at, segment) in self.segments.iter().enumerate() {
            let rows_to_byte_limit = segment.ends.partition_point(|end| *end < self.offset + CHUNK_BYTES) + 1;
            let taken = segment.ends.len().min(rows_to_byte_limit).min(max_rows - rows);
            rows += taken;
            if rows == max_rows || taken == rows_to_byte_limit {
                self.offset = segment.ends[taken - 1];
                return Some(self.take(at, taken));
            }
        }
        None
    }

    /// Returns the remaining rows, if any, as the last chunk.
    pub(crate) fn last_chunk(&mut self) -> Option<RecordBatch> {
        let last = self.segments.len().checked_sub(1)?;
        let taken = self.segments[last].ends.len();
        Some(self.take(last, taken))
    }

    /// Builds a chunk from all segments before index `last` and the first `taken` rows of that segment.
    fn take(&mut self, last: usize, taken: usize) -> RecordBatch {
        let rest = self.segments[last].split_off(taken);
        let segments: Vec<RowSegment> = self.segments.drain(..=last).collect();
        if let Some(rest) = rest {
            self.segments.push_front(rest);
        }
        let rows = segments.iter().map(|segment| segment.ends.len()).sum();
        let column = |(column, (_, ty)): (usize, &(String, ColumnType))| {
            let mut builder = ColumnBuilder::with_capacity(*ty, rows);
            segments.iter().for_each(|segment| builder.push_all(&segment.arrays[column]));
            builder.finish()
        };
        let arrays = self.columns.par_iter().enumerate().map(column).collect();
        let batch = batch(&self.schema, arrays, rows);
        self.statistics.update(&batch);
        self.count += 1;
        batch
    }
}

/// Consecutive rows in columnar form.
#[derive(Debug)]
pub(crate) struct RowSegment {
    arrays: Vec<ArrayRef>,
    /// The file offset of the end of each row.
    ends: Vec<u64>,
}

impl RowSegment {
    /// Creates a segment from the arrays of a block that starts at file offset `offset`.
    pub(crate) fn new(arrays: Vec<ArrayRef>, block: &CsvBlock, offset: u64) -> Self {
        Self { arrays, ends: block.rows.iter().map(|row| offset + row.end).collect() }
    }

    pub(crate) fn with_ends(arrays: Vec<ArrayRef>, ends: Vec<u64>) -> Self {
        Self { arrays, ends }
    }

    /// Removes and returns the rows after the first `rows`, if there are any.
    fn split_off(&mut self, rows: usize) -> Option<Self> {
        if rows == self.ends.len() {
            return None;
        }
        let ends = self.ends.split_off(rows);
        let arrays = self.arrays.iter().map(|array| array.slice(rows, ends.len())).collect();
        self.arrays.iter_mut().for_each(|array| *array = array.slice(0, rows));
        Some(Self { arrays, ends })
    }
}

/// Builds a record batch from arrays that match `schema`.
pub(crate) fn batch(schema: &SchemaRef, arrays: Vec<ArrayRef>, rows: usize) -> RecordBatch {
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    RecordBatch::try_new_with_options(schema.clone(), arrays, &options)
        .expect("the arrays have the schema's types and one value per row")
}

/// Joins chunks that have the same schema. There must be at least one.
pub fn concat(chunks: &[RecordBatch]) -> RecordBatch {
    match chunks {
        [only] => only.clone(),
        _ => arrow_select::concat::concat_batches(&chunks[0].schema(), chunks)
            .expect("a table in memory has less than 2 GiB of strings per column"),
    }
}
