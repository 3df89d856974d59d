//! The errors of single rows, which travel with the rows as a column.

use std::{collections::BTreeMap, sync::Arc};

use arrow_array::{
    ArrayRef, BooleanArray, RecordBatch, StringArray, UInt64Array, cast::AsArray, new_null_array,
};
use arrow_schema::{DataType, Field, Schema};
use arrow_select::{filter::filter_record_batch, take::take};

use super::BadRows;
use crate::{ERROR_COLUMN, TableError, csv::chunks::batch};

/// The rows of a batch that could not be decoded.
#[derive(Debug, Clone, Default)]
pub struct RowErrors {
    rows: usize,
    messages: BTreeMap<usize, String>,
}

impl RowErrors {
    pub(super) fn new(rows: usize) -> Self {
        Self { rows, messages: BTreeMap::new() }
    }

    /// Returns the valid rows without [`ERROR_COLUMN`], and the errors of the others.
    pub fn split(rows: &RecordBatch) -> (RecordBatch, Self) {
        let (rows, errors) = Self::detach(rows);
        if errors.is_empty() {
            return (rows, errors);
        }
        let is_valid: Vec<bool> = (0..errors.rows).map(|row| !errors.messages.contains_key(&row)).collect();
        let valid = filter_record_batch(&rows, &BooleanArray::from(is_valid));
        (valid.expect("there is one flag per row"), errors)
    }

    /// Returns all rows without [`ERROR_COLUMN`], and its errors.
    pub(super) fn detach(rows: &RecordBatch) -> (RecordBatch, Self) {
        let mut rows = rows.clone();
        let mut errors = Self::new(rows.num_rows());
        if let Some((at, _)) = rows.schema_ref().column_with_name(ERROR_COLUMN) {
            let column = rows.remove_column(at);
            let messages = column.as_string_opt::<i32>().into_iter().flatten().enumerate();
            errors.messages.extend(messages.filter_map(|(row, message)| Some((row, message?.to_owned()))));
        }
        (rows, errors)
    }

    /// Records the first error of a row, or returns it if bad rows are not marked.
    pub(super) fn add(&mut self, row: usize, error: TableError, bad_rows: BadRows) -> Result<(), TableError> {
        if bad_rows == BadRows::Fail {
            return Err(error);
        }
        self.messages.entry(row).or_insert_with(|| error.row_message());
        Ok(())
    }

    /// Records an error, unless the row has one.
    pub(super) fn mark(&mut self, row: usize, message: String) {
        self.messages.entry(row).or_insert(message);
    }

    /// Returns the number of all rows.
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// Returns the number of rows with an error.
    pub fn failed(&self) -> usize {
        self.messages.len()
    }

    /// Returns true if no row has an error.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Returns the first error.
    pub fn first(&self) -> Option<&str> {
        self.messages.values().next().map(String::as_str)
    }

    /// Returns each error with its row, counted from 0.
    pub fn iter(&self) -> impl Iterator<Item = (usize, &str)> {
        self.messages.iter().map(|(row, message)| (*row, message.as_str()))
    }

    /// Returns the error of each row, or null.
    pub fn messages(&self) -> ArrayRef {
        Arc::new((0..self.rows).map(|row| self.messages.get(&row)).collect::<StringArray>())
    }

    /// Inserts a row of missing values for each error. `output` must have one row for each valid row.
    pub fn spread(&self, output: &RecordBatch) -> RecordBatch {
        if self.is_empty() {
            return output.clone();
        }
        let mut valid = 0..output.num_rows() as u64;
        let source = |row| if self.messages.contains_key(&row) { None } else { valid.next() };
        let sources: UInt64Array = (0..self.rows).map(source).collect();
        let arrays = output.columns().iter().map(|array| match output.num_rows() {
            0 => new_null_array(array.data_type(), self.rows),
            _ => take(array, &sources, None).expect("the indices are in range"),
        });
        let fields = output.schema_ref().fields().iter().map(|field| Field::clone(field).with_nullable(true));
        batch(&Schema::new(fields.collect::<Vec<_>>()).into(), arrays.collect(), self.rows)
    }

    /// Like [`Self::spread`], with the messages in a last column `error`.
    pub fn merge(&self, output: &RecordBatch) -> RecordBatch {
        self.append_as("error", &self.spread(output))
    }

    pub(super) fn append_as(&self, name: &str, rows: &RecordBatch) -> RecordBatch {
        let mut fields = rows.schema_ref().fields().to_vec();
        fields.push(Field::new(name, DataType::Utf8, true).into());
        batch(&Schema::new(fields).into(), [rows.columns(), &[self.messages()]].concat(), self.rows)
    }
}
