//! Regrouping of typed rows into chunks whose boundaries and bytes depend only on the values.

use std::{collections::VecDeque, fmt};

use arrow_array::{
    Array, ArrayRef, ArrowPrimitiveType, BooleanArray, PrimitiveArray, RecordBatch, StringArray,
    cast::AsArray,
};
use arrow_schema::SchemaRef;
use dml_core::ColumnType;
use rayon::prelude::*;

use super::columns_per_task;
use crate::{
    csv::chunks::{CHUNK_BYTES, CHUNK_CELLS, batch},
    error::TableError,
    schema_of,
    values::column::{ColumnBuilder, ColumnView},
};

/// Bytes counted for a non-string value, including its delimiter.
const NUMBER_BYTES: u64 = 9;

/// A buffer that receives batches of any size and yields chunks.
///
/// Chunk boundaries follow the rules for CSV, counting nine bytes for a number and the length plus one for a
/// string. An empty string counts as one byte and is stored as a missing value.
pub(crate) struct Rechunker {
    columns: Vec<(String, ColumnType)>,
    schema: SchemaRef,
    /// The columns of the current chunk, or none before its first row.
    builders: Vec<ColumnBuilder>,
    rows: usize,
    bytes: u64,
    /// The number of rows in the previous chunk, which predicts that of the next.
    previous_rows: usize,
    complete: VecDeque<RecordBatch>,
}

impl Rechunker {
    pub(crate) fn new(columns: Vec<(String, ColumnType)>) -> Self {
        Self {
            schema: schema_of(&columns),
            columns,
            builders: Vec::new(),
            rows: 0,
            bytes: 0,
            previous_rows: 0,
            complete: VecDeque::new(),
        }
    }

    /// Appends rows. Fails unless the batch has the table's types in order; its names are ignored.
    pub(crate) fn push(&mut self, batch: RecordBatch) -> Result<(), TableError> {
        let expected = self.schema.fields().iter().map(|field| field.data_type());
        if !expected.eq(batch.columns().iter().map(|array| array.data_type())) {
            return Err(TableError::BadArrow { why: "a batch's columns do not match the schema".into() });
        }
        let max_rows = CHUNK_CELLS.div_ceil(self.columns.len().max(1));
        let mut start = 0;
        for (row, bytes) in row_sizes(&batch).into_iter().enumerate() {
            self.rows += 1;
            self.bytes += bytes;
            if self.rows == max_rows || self.bytes >= CHUNK_BYTES {
                self.append(&batch, start, row + 1 - start);
                self.finish_chunk();
                start = row + 1;
            }
        }
        if start < batch.num_rows() {
            self.append(&batch, start, batch.num_rows() - start);
        }
        Ok(())
    }

    /// Returns the next chunk if it is complete.
    pub(crate) fn next_chunk(&mut self) -> Option<RecordBatch> {
        self.complete.pop_front()
    }

    /// Returns the remaining rows, if any. Call this after [`Self::next_chunk`] has returned `None`.
    pub(crate) fn last_chunk(&mut self) -> Option<RecordBatch> {
        if self.rows > 0 {
            self.finish_chunk();
        }
        self.next_chunk()
    }

    fn append(&mut self, batch: &RecordBatch, start: usize, rows: usize) {
        if self.builders.is_empty() {
            let capacity = rows.max(self.previous_rows);
            self.builders
                .extend(self.columns.iter().map(|(_, ty)| ColumnBuilder::with_capacity(*ty, capacity)));
        }
        let columns = self.builders.par_iter_mut().zip(batch.columns()).with_min_len(columns_per_task(rows));
        columns.for_each(|(builder, array)| append_canonical(builder, &array.slice(start, rows)));
    }

    fn finish_chunk(&mut self) {
        let arrays = self.builders.drain(..).map(|mut builder| builder.finish()).collect();
        self.complete.push_back(batch(&self.schema, arrays, self.rows));
        self.previous_rows = self.rows;
        self.rows = 0;
        self.bytes = 0;
    }
}

impl fmt::Debug for Rechunker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rechunker")
            .field("rows", &self.rows)
            .field("bytes", &self.bytes)
            .finish_non_exhaustive()
    }
}

/// Returns the number of bytes that each row counts toward [`CHUNK_BYTES`].
fn row_sizes(batch: &RecordBatch) -> Vec<u64> {
    let strings: Vec<&StringArray> =
        batch.columns().iter().filter_map(|array| array.as_string_opt()).collect();
    let fixed_bytes = (batch.num_columns() - strings.len()) as u64 * NUMBER_BYTES;
    let mut sizes = vec![fixed_bytes; batch.num_rows()];
    for array in strings {
        for (size, text) in sizes.iter_mut().zip(array) {
            *size += text.map_or(0, |text| text.len() as u64 + 1);
        }
    }
    sizes
}

/// Appends an array with zeros in place of missing values. Arrow allows any bytes there, and they would
/// change the chunk's digest.
fn append_canonical(builder: &mut ColumnBuilder, array: &ArrayRef) {
    match ColumnView::new(array).expect("the batch has the table's types") {
        ColumnView::Text(strings) => {
            let mut lengths = strings.offsets().lengths().enumerate();
            if lengths.all(|(row, length)| (length > 0) == strings.is_valid(row)) {
                builder.push_all(strings);
            } else {
                for text in strings {
                    builder
                        .push_field(text.unwrap_or_default(), true)
                        .expect("a text column accepts any string");
                }
            }
        }
        _ if array.null_count() == 0 => builder.push_all(array),
        ColumnView::Boolean(booleans) => {
            let nulls = booleans.nulls().expect("the array has missing values");
            builder.push_all(&BooleanArray::new(booleans.values() & nulls.inner(), Some(nulls.clone())));
        }
        ColumnView::Integer(numbers) => builder.push_all(&zero_missing(numbers)),
        ColumnView::Float(numbers) => builder.push_all(&zero_missing(numbers)),
        ColumnView::Date(numbers) => builder.push_all(&zero_missing(numbers)),
        ColumnView::DateTime(numbers) => builder.push_all(&zero_missing(numbers)),
    }
}

fn zero_missing<T: ArrowPrimitiveType>(array: &PrimitiveArray<T>) -> PrimitiveArray<T> {
    let mut values = array.values().to_vec();
    if let Some(nulls) = array.nulls() {
        (!nulls.inner()).set_indices().for_each(|row| values[row] = T::Native::default());
    }
    PrimitiveArray::new(values.into(), array.nulls().cloned())
}
