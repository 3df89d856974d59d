//! Applying a feature set so that a row on which its query fails does not fail the others.

use std::{mem, sync::Arc};

use arrow_array::{ArrayRef, BooleanArray, RecordBatch, StringArray};
use dml_compute::table::{ERROR_COLUMN, RowErrors};
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;

use super::{FeatureTransform, missing_values};
use crate::{limits::on_query_thread, values::RowBuffer};

impl FeatureTransform {
    /// Returns `true` if an error of [`Self::apply`] concerns one row, unlike a limit that all rows share.
    pub fn is_row_error(problem: &Problem) -> bool {
        problem.row.is_some() && problem.status < 500 && !problem.is(ErrorCode::SqlLimit)
    }

    /// Like [`Self::apply`], but a row that fails, or is marked already, has its reason in [`ERROR_COLUMN`].
    pub fn apply_marking(&self, rows: &RecordBatch, rows_before: u64) -> Result<RecordBatch, Problem> {
        let names: Vec<&str> = rows.schema_ref().fields().iter().map(|field| field.name().as_str()).collect();
        if self.is_applied(names.iter().copied())? {
            return Ok(rows.clone());
        }
        let (valid, errors) = RowErrors::split(rows);
        let (features, errors) = match self.apply(&valid, rows_before) {
            Err(problem) if Self::is_row_error(&problem) => {
                let mut messages = self.query_errors(rows, &names, rows_before)?;
                for (row, message) in errors.iter() {
                    messages[row] = Some(message.to_owned());
                }
                let messages: ArrayRef = Arc::new(messages.into_iter().collect::<StringArray>());
                let columns = names.iter().copied().zip(rows.columns().iter().cloned());
                let (valid, errors) = RowErrors::split(&with_errors(columns, messages)?);
                (self.apply(&valid, rows_before)?, errors)
            }
            features => (features?, errors),
        };
        let features = errors.spread(&features);
        let marker = self.version.marker();
        let mut columns: Vec<(&str, ArrayRef)> = Vec::new();
        for (field, values) in features.schema_ref().fields().iter().zip(features.columns()) {
            let name = field.name().as_str();
            // A failed row keeps its raw values, which identify it beside its error.
            let raw = rows
                .column_by_name(name)
                .filter(|raw| raw.data_type() == values.data_type() && self.is_unchanged(name));
            let values: ArrayRef = if name == marker {
                Arc::new(BooleanArray::from(vec![true; rows.num_rows()]))
            } else {
                raw.unwrap_or(values).clone()
            };
            columns.push((name, values));
        }
        with_errors(columns, errors.messages())
    }

    /// Returns `true` unless the query gives this name to other values than those of the raw column.
    fn is_unchanged(&self, name: &str) -> bool {
        let output = self.set.outputs.iter().position(|output| output.name == name);
        output.map(|at| &self.dependencies[at]).is_none_or(|source| {
            !source.is_computed && source.inputs.iter().all(|input| self.inputs()[*input].name == name)
        })
    }

    /// Returns each row's error in the query, or in the conversion of its result.
    fn query_errors(
        &self,
        rows: &RecordBatch,
        names: &[&str],
        rows_before: u64,
    ) -> Result<Vec<Option<String>>, Problem> {
        let inputs = self.input_arrays(rows, names, rows_before)?.into_iter();
        let arrays: Vec<ArrayRef> =
            inputs.map(|input| input.unwrap_or_else(|| missing_values(rows))).collect();
        let types = self.output_types(&arrays);
        let mut messages: Vec<Option<String>> = vec![None; rows.num_rows()];
        on_query_thread(|| {
            self.set.run_with(&arrays, rows.num_rows(), rows_before, |row, buffer, outcome| {
                let result = mem::replace(buffer, RowBuffer::new(types.len()));
                match outcome.and_then(|()| result.finish(&types, rows_before + row as u64)) {
                    Ok(_) => {}
                    Err(problem) if Self::is_row_error(&problem) => messages[row] = Some(problem.detail),
                    Err(problem) => return Err(problem),
                }
                Ok(())
            })
        })?;
        Ok(messages)
    }
}

/// Returns a batch of the columns, with `messages` as its [`ERROR_COLUMN`].
fn with_errors<'a>(
    columns: impl IntoIterator<Item = (&'a str, ArrayRef)>,
    messages: ArrayRef,
) -> Result<RecordBatch, Problem> {
    let columns =
        columns.into_iter().filter(|(name, _)| *name != ERROR_COLUMN).chain([(ERROR_COLUMN, messages)]);
    RecordBatch::try_from_iter_with_nullable(columns.map(|(name, values)| (name, values, true)))
        .map_err(|error| Problem::internal(error.to_string()))
}
