//! The result of one part of a task: one row per query, with its prediction or its error.

use std::{collections::VecDeque, sync::Arc};

use arrow_array::{ArrayRef, Int64Array, RecordBatch, StringArray, cast::AsArray, new_null_array};
use arrow_schema::ArrowError;
use dml_compute::table::{Location, RowErrors};
use dml_net_protocol::problem::Problem;

use super::task_input::TaskPart;

/// The output column with the reason why a query failed. It is the last.
const ERROR_COLUMN: &str = "error";

/// The predictions of consecutive queries, or the reason why one failed.
pub(super) type Outcome = Result<RecordBatch, String>;

/// Inserts the errors of the unreadable rows among the outcomes of the others.
pub(super) fn with_unreadable(outcomes: Vec<Outcome>, unreadable: &RowErrors) -> Vec<Outcome> {
    with_errors(
        outcomes,
        unreadable.iter().map(|(row, error)| (row, Location::strip_row(error).into())).collect(),
    )
}

/// Inserts errors, which are ordered by their rows, among the outcomes of the other rows.
pub(super) fn with_errors(outcomes: Vec<Outcome>, errors: Vec<(usize, String)>) -> Vec<Outcome> {
    let mut pending = VecDeque::from(outcomes);
    let mut all = Vec::new();
    let mut next = 0;
    for (row, error) in errors {
        while next < row
            && let Some(mut outcome) = pending.pop_front()
        {
            let gap = row - next;
            if let Ok(rows) = &mut outcome
                && rows.num_rows() > gap
            {
                pending.push_front(Ok(rows.slice(gap, rows.num_rows() - gap)));
                *rows = rows.slice(0, gap);
            }
            next += outcome.as_ref().map_or(1, RecordBatch::num_rows);
            all.push(outcome);
        }
        all.push(Err(error));
        next += 1;
    }
    all.extend(pending);
    all
}

/// Returns the message of a query's error without its position, which counts within a batch. The output states the real one.
pub(super) fn without_position(problem: &Problem) -> String {
    let of_image = problem.row.and_then(|row| problem.detail.strip_prefix(&image_position(row)));
    of_image.unwrap_or_else(|| Location::strip_row(&problem.detail)).into()
}

/// Returns the start of the message on an image.
pub(super) fn image_position(row: u64) -> String {
    format!("image {row}: ")
}

/// Returns the first error in a part's result.
pub(super) fn first_error(result: &RecordBatch) -> Option<&str> {
    result.columns().last()?.as_string_opt::<i32>()?.iter().flatten().next()
}

/// Returns one row per query: where it came from, its prediction, and its error. If all queries failed, there are no
/// columns for predictions.
pub(super) fn tabulate(
    part: &TaskPart,
    owner: &str,
    outcomes: &[Outcome],
) -> Result<RecordBatch, ArrowError> {
    let mut columns: Vec<(String, ArrayRef, bool)> = Vec::new();
    let mut add = |name: &str, values: ArrayRef| columns.push((name.into(), values, true));
    match part {
        TaskPart::Rows { file, rows, offset, .. } => {
            if let Some(file) = file {
                add("file", Arc::new(StringArray::from_iter_values(rows.clone().map(|_| file))));
            }
            add(
                "row",
                Arc::new(Int64Array::from_iter_values(rows.clone().map(|row| (offset + row + 1) as i64))),
            );
        }
        TaskPart::Images(files) => {
            add(
                "file",
                Arc::new(StringArray::from_iter_values(files.iter().map(|file| file.key.relative_to(owner)))),
            );
        }
    }
    tabulate_after(columns, outcomes)
}

/// Returns `columns`, followed by the predictions and the errors.
pub(super) fn tabulate_after(
    mut columns: Vec<(String, ArrayRef, bool)>,
    outcomes: &[Outcome],
) -> Result<RecordBatch, ArrowError> {
    let mut add = |name: &str, values: ArrayRef| columns.push((name.into(), values, true));
    let schema = outcomes.iter().flatten().next().map(RecordBatch::schema);
    for field in schema.iter().flat_map(|schema| schema.fields()) {
        let values = outcomes.iter().map(|outcome| match outcome {
            Ok(rows) => column_or_nulls(rows, field),
            Err(_) => new_null_array(field.data_type(), 1),
        });
        let values: Vec<ArrayRef> = values.collect();
        add(
            field.name(),
            arrow_select::concat::concat(&values.iter().map(AsRef::as_ref).collect::<Vec<_>>())?,
        );
    }
    let errors = outcomes.iter().flat_map(|outcome| match outcome {
        Ok(rows) => std::iter::repeat_n(None, rows.num_rows()),
        Err(reason) => std::iter::repeat_n(Some(reason.as_str()), 1),
    });
    add(ERROR_COLUMN, Arc::new(errors.collect::<StringArray>()));
    RecordBatch::try_from_iter_with_nullable(columns)
}

/// Returns the column of `rows` that has the field's name, or else missing values.
pub(super) fn column_or_nulls(rows: &RecordBatch, field: &arrow_schema::Field) -> ArrayRef {
    rows.column_by_name(field.name())
        .cloned()
        .unwrap_or_else(|| new_null_array(field.data_type(), rows.num_rows()))
}
