//! Collects the rows of a query's result.

use std::{collections::BTreeMap, sync::Arc};

use arrow_array::{
    RecordBatch,
    builder::{
        ArrayBuilder, BooleanBuilder, Date32Builder, Float64Builder, Int64Builder, StringBuilder,
        TimestampMillisecondBuilder,
    },
};
use arrow_schema::{Field, Schema, SchemaRef};
use dml_compute::table::{Limits, data_type};
use dml_core::{ColumnType, Note};
use serde_json::Value;
use tokio::sync::mpsc;

use super::{
    source_value::{Loss, SourceValue},
    value::SqlValue,
};
use crate::step::StepError;

/// The approximate size of a batch.
const BATCH_BYTES: usize = 1 << 20;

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

/// The values of a row, each with the name of its column.
pub(in crate::transfer) type JsonRow = Vec<(String, Value)>;

/// Sends rows on in batches of bounded size, or keeps the first as JSON. It counts the values that this changes.
pub(super) struct RowSink {
    schema: SchemaRef,
    columns: Vec<ColumnBuilder>,
    /// `None` if only the first row is wanted.
    batches: Option<mpsc::Sender<RecordBatch>>,
    first_row: JsonRow,
    max_field_bytes: usize,
    pending_bytes: usize,
    /// The number of complete rows.
    rows: u64,
    losses: BTreeMap<(usize, Loss), u64>,
    pub(super) notes: Vec<Note>,
    /// The names of the columns of times with a zone.
    pub(super) instants: Vec<String>,
}

impl RowSink {
    pub(super) fn new(batches: Option<mpsc::Sender<RecordBatch>>) -> Self {
        Self {
            schema: Arc::new(Schema::empty()),
            columns: Vec::new(),
            batches,
            first_row: Vec::new(),
            max_field_bytes: Limits::default().max_field_bytes,
            pending_bytes: 0,
            rows: 0,
            losses: BTreeMap::new(),
            notes: Vec::new(),
            instants: Vec::new(),
        }
    }

    /// Sets the columns, before the first value.
    pub(super) fn start(&mut self, columns: &[(String, ColumnType)]) {
        let fields = columns.iter().map(|(name, r#type)| Field::new(name, data_type(*r#type), true));
        self.schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
        self.columns = columns.iter().map(|(_, r#type)| ColumnBuilder::new(*r#type)).collect();
    }

    pub(super) fn is_full(&self) -> bool {
        self.batches.is_none() && self.rows > 0
    }

    /// Appends a value to the current row, or reports why it could not be converted.
    pub(super) fn push(
        &mut self,
        column: usize,
        value: Result<SourceValue<'_>, String>,
    ) -> Result<(), StepError> {
        let loss = value.and_then(|value| self.append(column, value)).map_err(|why| {
            let name = self.schema.field(column).name();
            StepError::permanent(format!("row {}, column '{name}': {why}", self.rows + 1))
        })?;
        if let Some(loss) = loss {
            *self.losses.entry((column, loss)).or_default() += 1;
        }
        Ok(())
    }

    fn append(&mut self, column: usize, value: SourceValue<'_>) -> Result<Option<Loss>, String> {
        let text_bytes = if let SourceValue::Plain(SqlValue::Text(text)) = value { text.len() } else { 0 };
        if text_bytes > self.max_field_bytes {
            let limit = self.max_field_bytes >> 20;
            return Err(format!("the value is larger than {limit} MiB: shorten it in the query"));
        }
        if self.batches.is_none() {
            let (value, loss) = value.for_json();
            self.first_row.push((self.schema.field(column).name().clone(), value));
            return Ok(loss);
        }
        self.pending_bytes += size_of::<u64>() + text_bytes;
        let (value, loss) = value.for_dataset();
        match self.columns[column].push(value) {
            true => Ok(loss),
            false => Err("the value does not have the column's type: cast it in the query".into()),
        }
    }

    pub(super) async fn end_row(&mut self) -> Result<(), StepError> {
        self.rows += 1;
        if self.pending_bytes >= BATCH_BYTES { self.flush().await } else { Ok(()) }
    }

    /// Sends the remaining rows, or one empty batch if there were none. Returns the kept row and the warnings.
    pub(super) async fn finish(mut self) -> Result<(JsonRow, Vec<Note>), StepError> {
        if self.pending_bytes > 0 || self.rows == 0 {
            self.flush().await?;
        }
        for (&(column, loss), &count) in &self.losses {
            self.notes.push(loss.note(count).in_column(self.schema.field(column).name()));
        }
        Ok((self.first_row, self.notes))
    }

    async fn flush(&mut self) -> Result<(), StepError> {
        let Some(batches) = &self.batches else { return Ok(()) };
        self.pending_bytes = 0;
        let arrays = self.columns.iter_mut().map(|column| column.as_dyn().finish()).collect();
        let batch = RecordBatch::try_new(self.schema.clone(), arrays).map_err(StepError::new)?;
        batches.send(batch).await.map_err(|_| StepError::new("the rows could not be stored"))
    }
}
