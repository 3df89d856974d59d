//! Parquet export.

use std::sync::Arc;

use arrow_array::{Array, RecordBatch};
use arrow_schema::SchemaRef;
use bytes::Bytes;
use dml_core::ColumnType;
use parquet::{
    basic::{Compression, LogicalType, Repetition, TimeUnit, Type as Physical},
    data_type::{BoolType, ByteArray, ByteArrayType, DoubleType, Int32Type, Int64Type},
    errors::ParquetError,
    file::{
        properties::WriterProperties,
        writer::{SerializedColumnWriter, SerializedFileWriter},
    },
    schema::types::Type,
};

use crate::{
    error::TableError,
    values::column::{ColumnView, column_type},
};

/// An incremental Parquet writer that writes one row group per batch. Date-times are marked as UTC.
pub struct ParquetWriter {
    writer: SerializedFileWriter<Vec<u8>>,
}

impl ParquetWriter {
    /// Creates a writer for batches with this schema.
    pub fn new(schema: SchemaRef) -> Result<Self, TableError> {
        let columns = schema.fields().iter().map(|field| {
            let ty = column_type(field.data_type());
            let (physical, logical) = match ty.expect("table columns have supported types") {
                ColumnType::Integer => (Physical::INT64, None),
                ColumnType::Float => (Physical::DOUBLE, None),
                ColumnType::Boolean => (Physical::BOOLEAN, None),
                ColumnType::Text => (Physical::BYTE_ARRAY, Some(LogicalType::String)),
                ColumnType::Date => (Physical::INT32, Some(LogicalType::Date)),
                ColumnType::DateTime => {
                    (Physical::INT64, Some(LogicalType::timestamp(true, TimeUnit::MILLIS)))
                }
            };
            let column = Type::primitive_type_builder(field.name(), physical).with_logical_type(logical);
            column.with_repetition(Repetition::OPTIONAL).build().map(Arc::new)
        });
        let writer = columns.collect::<Result<_, _>>().and_then(|columns| {
            let schema = Type::group_type_builder("schema").with_fields(columns).build()?;
            let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
            SerializedFileWriter::new(Vec::new(), Arc::new(schema), Arc::new(properties))
        });
        Ok(Self { writer: writer.map_err(|error| write_error(&error))? })
    }

    /// Encodes a batch and returns the next bytes of the file.
    pub fn write(&mut self, rows: &RecordBatch) -> Result<Vec<u8>, TableError> {
        // Not every reader accepts a row group without rows.
        if rows.num_rows() > 0 {
            self.write_group(rows).map_err(|error| write_error(&error))?;
        }
        Ok(std::mem::take(self.writer.inner_mut()))
    }

    fn write_group(&mut self, rows: &RecordBatch) -> Result<(), ParquetError> {
        let mut group = self.writer.next_row_group()?;
        for array in rows.columns() {
            let mut column = group.next_column()?.expect("each batch has the columns of the schema");
            write_column(&mut column, array)?;
            column.close()?;
        }
        group.close()?;
        self.writer.flush()?;
        Ok(())
    }

    /// Returns the final bytes of the file.
    pub fn finish(mut self) -> Result<Vec<u8>, TableError> {
        self.writer.finish().map_err(|error| write_error(&error))?;
        Ok(std::mem::take(self.writer.inner_mut()))
    }
}

fn write_column(column: &mut SerializedColumnWriter<'_>, array: &dyn Array) -> Result<(), ParquetError> {
    let definition_levels: Vec<i16> = (0..array.len()).map(|row| array.is_valid(row).into()).collect();
    let definition_levels = Some(definition_levels.as_slice());
    match ColumnView::new(array).expect("table columns have supported types") {
        ColumnView::Integer(array) => {
            let values: Vec<i64> = array.iter().flatten().collect();
            column.typed::<Int64Type>().write_batch(&values, definition_levels, None)
        }
        ColumnView::Float(array) => {
            let values: Vec<f64> = array.iter().flatten().collect();
            column.typed::<DoubleType>().write_batch(&values, definition_levels, None)
        }
        ColumnView::Boolean(array) => {
            let values: Vec<bool> = array.iter().flatten().collect();
            column.typed::<BoolType>().write_batch(&values, definition_levels, None)
        }
        ColumnView::Text(array) => {
            let offsets = array.offsets();
            let all = Bytes::copy_from_slice(array.values());
            let text =
                |row: usize| ByteArray::from(all.slice(offsets[row] as usize..offsets[row + 1] as usize));
            let values: Vec<_> = (0..array.len()).filter(|row| array.is_valid(*row)).map(text).collect();
            column.typed::<ByteArrayType>().write_batch(&values, definition_levels, None)
        }
        ColumnView::Date(array) => {
            let values: Vec<i32> = array.iter().flatten().collect();
            column.typed::<Int32Type>().write_batch(&values, definition_levels, None)
        }
        ColumnView::DateTime(array) => {
            let values: Vec<i64> = array.iter().flatten().collect();
            column.typed::<Int64Type>().write_batch(&values, definition_levels, None)
        }
    }?;
    Ok(())
}

impl std::fmt::Debug for ParquetWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ParquetWriter").finish_non_exhaustive()
    }
}

/// The output is a buffer in memory, so writing fails only if the table exceeds a limit of the format.
fn write_error(error: &ParquetError) -> TableError {
    TableError::TooLarge {
        why: format!("the table cannot be written as Parquet ({error}): export it as CSV"),
    }
}
