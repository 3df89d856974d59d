//! The IDs of queries, which travel from a protocol's decoder to the prediction log as an extra column or tensor.

use std::sync::Arc;

use arrow_array::{ArrayRef, BooleanArray, RecordBatch, StringArray, cast::AsArray};
use arrow_schema::{DataType, Field, Schema};
use arrow_select::filter::filter_record_batch;
use dml_compute::table::{self, RowErrors};
use dml_core::{ColumnType, Digest, Note};
use dml_net_protocol::problem::Problem;

use super::runtime::Queries;

/// The last column or tensor of decoded queries, if the deployment has an ID column.
pub const REQUEST_ID_COLUMN: &str = "dml.id";

/// The column of responses and of the log that holds generated IDs.
pub const GENERATED_ID_COLUMN: &str = "prediction_id";

/// Returns an ID or a label without the differences that formats introduce: `7.0` is `7`, and `True` is `true`.
pub fn canonical(text: &str) -> &str {
    let text = text.trim();
    let is_integer = |digits: &&str| digits.parse::<i64>().is_ok();
    let boolean = || ["true", "false"].into_iter().find(|word| word.eq_ignore_ascii_case(text));
    text.strip_suffix(".0").filter(is_integer).or_else(boolean).unwrap_or(text)
}

/// Returns the 128 bits by which an ID is sampled and joined.
pub fn key(id: &str) -> [u64; 2] {
    let digest = Digest::of(canonical(id).as_bytes());
    let (words, _) = digest.as_bytes().as_chunks::<8>();
    [u64::from_le_bytes(words[0]), u64::from_le_bytes(words[1])]
}

/// Returns `PREFIX-1`, `PREFIX-2` and so on.
pub fn generate(prefix: &str, count: usize) -> StringArray {
    StringArray::from_iter_values((0..count).map(|row| format!("{prefix}-{}", row + 1)))
}

/// Returns a column as text, if the rows have it.
pub fn read(rows: &RecordBatch, name: &str) -> Option<StringArray> {
    let names: Vec<&str> = rows.schema_ref().fields().iter().map(|field| field.name().as_str()).collect();
    let at = table::find_columns(&[name.into()], &names).ok()?.pop()?;
    let text = table::cast(rows, &[(names[at].into(), ColumnType::Text)]).ok()?;
    text.column(0).as_string_opt::<i32>().cloned()
}

/// Inserts IDs as the column at this position.
pub fn insert(rows: &RecordBatch, at: usize, name: &str, ids: StringArray) -> Result<RecordBatch, Problem> {
    let mut fields = rows.schema_ref().fields().to_vec();
    let mut columns: Vec<ArrayRef> = rows.columns().to_vec();
    fields.insert(at, Field::new(name, DataType::Utf8, true).into());
    columns.insert(at, Arc::new(ids));
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)
        .map_err(|error| Problem::internal(error.to_string()))
}

/// Removes and returns the [`REQUEST_ID_COLUMN`] of rows.
pub fn detach(rows: &mut RecordBatch) -> Option<StringArray> {
    let at = rows.schema_ref().fields().iter().rposition(|field| field.name() == REQUEST_ID_COLUMN)?;
    rows.remove_column(at).as_string_opt::<i32>().cloned()
}

/// Removes and returns the [`REQUEST_ID_COLUMN`] of any queries.
pub fn take(queries: &mut Queries) -> Option<StringArray> {
    match queries {
        Queries::Rows(rows) => detach(rows),
        Queries::Tensors(tensors) => {
            let tensor = tensors.pop_if(|tensor| tensor.name() == REQUEST_ID_COLUMN)?;
            let ids: Vec<_> =
                tensor.strings().map(|id| std::str::from_utf8(id).ok().filter(|id| !id.is_empty())).collect();
            Some(ids.into())
        }
        Queries::Images(_) => None,
    }
}

/// Returns the rows without an error, given that a later stage may have found further ones.
pub fn without_failed(rows: &RecordBatch, errors: &RowErrors) -> Result<RecordBatch, Problem> {
    let mut is_valid = vec![true; errors.rows()];
    errors.iter().for_each(|(row, _)| is_valid[row] = false);
    let valid = filter_record_batch(rows, &BooleanArray::from(is_valid));
    Ok(RowErrors::split(&valid.map_err(|error| Problem::internal(error.to_string()))?).0)
}

/// Returns the warning that some queries lack the ID column.
pub fn missing_note(column: &str) -> Note {
    let message = "some queries have no ID, so no outcome can be joined to them in the prediction log";
    Note::warning("missing-id", message).in_column(column)
}
