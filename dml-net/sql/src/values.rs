//! Conversion of values between Arrow, JSON and SQLite.

use std::sync::Arc;

use arrow_array::{
    Array, ArrayRef, Float64Array, Int64Array, RecordBatch, StringArray,
    cast::AsArray,
    types::{Date32Type, Float64Type, Int64Type, TimestampMillisecondType},
};
use dml_compute::table::{self, TableError, column_type, format_date};
use dml_core::ColumnType;
use dml_net_protocol::problem::Problem;
use rusqlite::{
    Row, Statement,
    types::{Null, Value, ValueRef},
};
use serde_json::Value as Json;

use crate::{
    bad_sql,
    time::{DAY_MS, format_date_time},
};

/// Returns the type with which a column is declared. SQLite derives the storage class from a part of the name, and
/// reports the whole name for a result column that is not computed.
pub(super) fn declared_type(column: ColumnType) -> &'static str {
    match column {
        ColumnType::Integer => "INTEGER",
        ColumnType::Float => "REAL",
        ColumnType::Boolean => "BOOLEAN_INT",
        ColumnType::Text => "TEXT",
        ColumnType::Date => "DATE_TEXT",
        ColumnType::DateTime => "DATETIME_TEXT",
    }
}

/// The inverse of [`declared_type`].
pub(super) fn parse_declared_type(declared: &str) -> Option<ColumnType> {
    use ColumnType::{Boolean, Date, DateTime, Float, Integer, Text};
    [Integer, Float, Boolean, Text, Date, DateTime]
        .into_iter()
        .find(|column| declared_type(*column) == declared)
}

/// Binds one row of `columns` to the statement's first parameters.
pub(super) fn bind_row(
    statement: &mut Statement<'_>,
    columns: &[ArrayRef],
    row: usize,
) -> rusqlite::Result<()> {
    for (index, column) in (1_usize..).zip(columns) {
        match column_type(column.data_type()).filter(|_| column.is_valid(row)) {
            None => statement.raw_bind_parameter(index, Null),
            Some(ColumnType::Integer) => {
                statement.raw_bind_parameter(index, column.as_primitive::<Int64Type>().value(row))
            }
            Some(ColumnType::Float) => {
                statement.raw_bind_parameter(index, column.as_primitive::<Float64Type>().value(row))
            }
            Some(ColumnType::Boolean) => statement.raw_bind_parameter(index, column.as_boolean().value(row)),
            Some(ColumnType::Text) => {
                statement.raw_bind_parameter(index, column.as_string::<i32>().value(row))
            }
            Some(ColumnType::Date) => {
                let days = column.as_primitive::<Date32Type>().value(row);
                statement.raw_bind_parameter(index, format_date(days.into()))
            }
            Some(ColumnType::DateTime) => {
                let ms = column.as_primitive::<TimestampMillisecondType>().value(row);
                statement.raw_bind_parameter(index, format_date_time(ms))
            }
        }?;
    }
    Ok(())
}

/// Returns `true` if all values are first days of months, or all are times on 1970-01-01.
pub(super) fn has_only_partial_dates(values: &ArrayRef) -> bool {
    if let Some(dates) = values.as_primitive_opt::<Date32Type>() {
        return dates.iter().flatten().all(|days| format_date(i64::from(days)).ends_with("-01"));
    }
    let times = values.as_primitive_opt::<TimestampMillisecondType>();
    times.is_some_and(|times| times.iter().flatten().all(|ms| (0..DAY_MS).contains(&ms)))
}

/// Converts the value of a placeholder. A list or an object becomes JSON text.
pub(super) fn from_json(value: &Json) -> Value {
    match value {
        Json::Null => Value::Null,
        Json::Bool(flag) => Value::Integer((*flag).into()),
        Json::Number(number) => match number.as_i64() {
            Some(integer) => Value::Integer(integer),
            None => number.as_f64().map_or(Value::Null, Value::Real),
        },
        Json::String(text) => Value::Text(text.clone()),
        Json::Array(_) | Json::Object(_) => Value::Text(value.to_string()),
    }
}

/// Result rows that are being collected into a batch.
pub(super) struct RowBuffer {
    columns: Vec<Vec<Value>>,
    /// The approximate size of the values.
    pub(super) bytes: usize,
}

impl RowBuffer {
    pub(super) fn new(columns: usize) -> Self {
        Self { columns: vec![Vec::new(); columns], bytes: 0 }
    }

    pub(super) fn columns(&self) -> &[Vec<Value>] {
        &self.columns
    }

    /// Appends a row. An infinite number becomes a missing value, because datasets hold only finite ones.
    pub(super) fn push(&mut self, row: &Row<'_>) -> Result<(), Problem> {
        for (index, column) in self.columns.iter_mut().enumerate() {
            self.bytes += size_of::<Value>();
            column.push(match row.get_ref(index).map_err(|error| bad_sql(error.to_string()))? {
                ValueRef::Integer(integer) => Value::Integer(integer),
                ValueRef::Real(number) if number.is_finite() => Value::Real(number),
                ValueRef::Real(_) | ValueRef::Null => Value::Null,
                ValueRef::Text(text) => {
                    self.bytes += text.len();
                    Value::Text(String::from_utf8_lossy(text).into_owned())
                }
                ValueRef::Blob(_) => {
                    let number = index + 1;
                    return Err(bad_sql(format!(
                        "column {number} of the result is a blob: convert it with hex()"
                    )));
                }
            });
        }
        Ok(())
    }

    /// Converts the rows to a batch with these columns. `rows_before` is added to the row number in an error.
    pub(super) fn finish(
        self,
        columns: &[(String, ColumnType)],
        rows_before: u64,
    ) -> Result<RecordBatch, Problem> {
        let arrays = columns.iter().zip(&self.columns).map(|((name, _), values)| (name, to_array(values)));
        let untyped =
            RecordBatch::try_from_iter(arrays).map_err(|error| Problem::internal(error.to_string()))?;
        table::cast(&untyped, columns).map_err(|error| table_problem(error, rows_before))
    }
}

/// Returns the narrowest array that holds the values.
fn to_array(values: &[Value]) -> ArrayRef {
    let has = |is_type: fn(&Value) -> bool| values.iter().any(is_type);
    if has(|value| matches!(value, Value::Text(_))) {
        let text = |value: &Value| match value {
            Value::Integer(integer) => Some(integer.to_string()),
            Value::Real(number) => Some(number.to_string()),
            Value::Text(text) => Some(text.clone()),
            Value::Null | Value::Blob(_) => None,
        };
        Arc::new(values.iter().map(text).collect::<StringArray>())
    } else if has(|value| matches!(value, Value::Real(_))) {
        let number = |value: &Value| match value {
            Value::Integer(integer) => Some(*integer as f64),
            Value::Real(number) => Some(*number),
            Value::Null | Value::Text(_) | Value::Blob(_) => None,
        };
        Arc::new(values.iter().map(number).collect::<Float64Array>())
    } else {
        Arc::new(values.iter().map(|value| ValueRef::from(value).as_i64().ok()).collect::<Int64Array>())
    }
}

/// Converts an error in a batch that follows `rows_before` rows of its table.
#[doc(hidden)]
pub fn table_problem(error: TableError, rows_before: u64) -> Problem {
    let mut problem = Problem::from(error);
    if let Some(row) = problem.row {
        let absolute = row + rows_before;
        problem.detail = problem.detail.replacen(&format!("row {row}"), &format!("row {absolute}"), 1);
        problem.row = Some(absolute);
    }
    problem
}
