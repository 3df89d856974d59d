//! Converts between the rows of a database and the columns of a dataset.

use std::sync::Arc;

use arrow_array::{
    Array, RecordBatch,
    builder::{
        ArrayBuilder, BooleanBuilder, Date32Builder, Float64Builder, Int64Builder, StringBuilder,
        TimestampMillisecondBuilder,
    },
    cast::AsArray,
    types::{Date32Type, Float64Type, Int64Type, TimestampMillisecondType},
};
use arrow_schema::{Field, Schema, SchemaRef};
use chrono::{DateTime, NaiveDateTime};
use dml_compute::table::{Limits, data_type};
use dml_core::ColumnType;
use tokio::sync::mpsc;

use crate::step::StepError;

/// The approximate size of a batch.
const BATCH_BYTES: usize = 1 << 20;

pub(super) const DAY_MS: i64 = 86_400_000;

/// A value in a row.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum SqlValue<'a> {
    Null,
    Integer(i64),
    Float(f64),
    Boolean(bool),
    Text(&'a str),
    /// Days since 1970-01-01.
    Date(i32),
    /// Milliseconds since the Unix epoch.
    DateTime(i64),
}

impl<'a> SqlValue<'a> {
    /// Returns a value of a dataset's column.
    pub(super) fn of(array: &'a dyn Array, r#type: ColumnType, row: usize) -> Self {
        match r#type {
            _ if array.is_null(row) => Self::Null,
            ColumnType::Integer => Self::Integer(array.as_primitive::<Int64Type>().value(row)),
            ColumnType::Float => Self::Float(array.as_primitive::<Float64Type>().value(row)),
            ColumnType::Boolean => Self::Boolean(array.as_boolean().value(row)),
            ColumnType::Text => Self::Text(array.as_string::<i32>().value(row)),
            ColumnType::Date => Self::Date(array.as_primitive::<Date32Type>().value(row)),
            ColumnType::DateTime => {
                Self::DateTime(array.as_primitive::<TimestampMillisecondType>().value(row))
            }
        }
    }

    /// Returns the double that has the same shortest decimal form, so that 0.1 stays 0.1.
    pub(super) fn from_single(value: f32) -> Self {
        Self::Float(value.to_string().parse().unwrap_or(value.into()))
    }
}

/// Returns the date and the time in UTC. A dataset's dates are within the years 0 to 9999.
pub(super) fn civil_time(milliseconds: i64) -> NaiveDateTime {
    DateTime::from_timestamp_millis(milliseconds).unwrap_or_default().naive_utc()
}

enum ColumnBuilder {
    Integer(Int64Builder),
    Float(Float64Builder),
    Boolean(BooleanBuilder),
    Text(StringBuilder),
    Date(Date32Builder),
    DateTime(TimestampMillisecondBuilder),
}

impl ColumnBuilder {
    fn new(r#type: ColumnType) -> Self {
        match r#type {
            ColumnType::Integer => Self::Integer(Int64Builder::with_capacity(0)),
            ColumnType::Float => Self::Float(Float64Builder::with_capacity(0)),
            ColumnType::Boolean => Self::Boolean(BooleanBuilder::with_capacity(0)),
            ColumnType::Text => Self::Text(StringBuilder::with_capacity(0, 0)),
            ColumnType::Date => Self::Date(Date32Builder::with_capacity(0)),
            ColumnType::DateTime => Self::DateTime(TimestampMillisecondBuilder::with_capacity(0)),
        }
    }

    /// Returns `false` if the value has another type.
    fn push(&mut self, value: SqlValue<'_>) -> bool {
        match (self, value) {
            (Self::Integer(builder), SqlValue::Integer(value)) => builder.append_value(value),
            (Self::Float(builder), SqlValue::Float(value)) => builder.append_value(value),
            (Self::Boolean(builder), SqlValue::Boolean(value)) => builder.append_value(value),
            (Self::Text(builder), SqlValue::Text(value)) => builder.append_value(value),
            (Self::Date(builder), SqlValue::Date(value)) => builder.append_value(value),
            (Self::DateTime(builder), SqlValue::DateTime(value)) => builder.append_value(value),
            (Self::Integer(builder), SqlValue::Null) => builder.append_null(),
            (Self::Float(builder), SqlValue::Null) => builder.append_null(),
            (Self::Boolean(builder), SqlValue::Null) => builder.append_null(),
            (Self::Text(builder), SqlValue::Null) => builder.append_null(),
            (Self::Date(builder), SqlValue::Null) => builder.append_null(),
            (Self::DateTime(builder), SqlValue::Null) => builder.append_null(),
            _ => return false,
        }
        true
    }

    fn as_dyn(&mut self) -> &mut dyn ArrayBuilder {
        match self {
            Self::Integer(builder) => builder,
            Self::Float(builder) => builder,
            Self::Boolean(builder) => builder,
            Self::Text(builder) => builder,
            Self::Date(builder) => builder,
            Self::DateTime(builder) => builder,
        }
    }
}

/// Collects rows into batches of bounded size, and sends them on.
pub(super) struct RowSink {
    schema: SchemaRef,
    columns: Vec<ColumnBuilder>,
    batches: mpsc::Sender<RecordBatch>,
    max_field_bytes: usize,
    pending_bytes: usize,
    /// The number of complete rows.
    pub(super) rows: u64,
}

impl RowSink {
    pub(super) fn new(columns: &[(String, ColumnType)], batches: mpsc::Sender<RecordBatch>) -> Self {
        let fields = columns.iter().map(|(name, r#type)| Field::new(name, data_type(*r#type), true));
        Self {
            schema: Arc::new(Schema::new(fields.collect::<Vec<_>>())),
            columns: columns.iter().map(|(_, r#type)| ColumnBuilder::new(*r#type)).collect(),
            batches,
            max_field_bytes: Limits::default().max_field_bytes,
            pending_bytes: 0,
            rows: 0,
        }
    }

    /// Appends a value to the current row, or reports why it could not be converted.
    pub(super) fn push(
        &mut self,
        column: usize,
        value: Result<SqlValue<'_>, String>,
    ) -> Result<(), StepError> {
        let text_bytes = if let Ok(SqlValue::Text(text)) = value { text.len() } else { 0 };
        self.pending_bytes += size_of::<u64>() + text_bytes;
        let why = match value {
            Ok(_) if text_bytes > self.max_field_bytes => {
                format!(
                    "the value is larger than {} MiB: shorten it in the query",
                    self.max_field_bytes >> 20
                )
            }
            Ok(value) if self.columns[column].push(value) => return Ok(()),
            Ok(_) => "the value does not have the column's type: cast it in the query".into(),
            Err(why) => why,
        };
        let name = self.schema.field(column).name();
        Err(StepError::permanent(format!("row {}, column '{name}': {why}", self.rows + 1)))
    }

    pub(super) async fn end_row(&mut self) -> Result<(), StepError> {
        self.rows += 1;
        if self.pending_bytes >= BATCH_BYTES { self.flush().await } else { Ok(()) }
    }

    /// Sends the remaining rows.
    pub(super) async fn finish(mut self) -> Result<(), StepError> {
        if self.pending_bytes > 0 { self.flush().await } else { Ok(()) }
    }

    async fn flush(&mut self) -> Result<(), StepError> {
        self.pending_bytes = 0;
        let arrays = self.columns.iter_mut().map(|column| column.as_dyn().finish()).collect();
        let batch = RecordBatch::try_new(self.schema.clone(), arrays).map_err(StepError::new)?;
        self.batches.send(batch).await.map_err(|_| StepError::new("the rows could not be stored"))
    }
}
