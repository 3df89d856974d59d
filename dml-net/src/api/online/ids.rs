//! The IDs of a request's queries in the prediction log. A missing ID never fails a request.

use std::borrow::Cow;

use arrow_array::{Array, RecordBatch, StringArray};
use dml_compute::table::{Note, find_columns};
use dml_net_protocol::{problem::Problem, tensor::Tensor};
use dml_net_services::inference::Target;
use dml_net_worker::serving::{
    ModelSignature, Queries,
    request_ids::{self, GENERATED_ID_COLUMN, REQUEST_ID_COLUMN},
};
use serde_json::{Map, Value};

/// Returns the position of the ID column among `names`.
pub(super) fn position<'a>(
    signature: ModelSignature<'_>,
    names: impl Iterator<Item = &'a str>,
) -> Option<usize> {
    let column = signature.id_column?;
    let names: Vec<&str> = names.collect();
    names
        .iter()
        .position(|name| *name == column)
        .or_else(|| find_columns(&[column.into()], &names).ok()?.pop())
}

/// Returns a signature with the ignored column as its ID column, so that taking the IDs removes it.
pub(super) fn of_ignored(signature: ModelSignature<'_>) -> ModelSignature<'_> {
    ModelSignature { id_column: signature.ignored_column, ignored_column: None, ..signature }
}

/// Returns `true` if the ID column must stay in the request, because it is also an input or is to be kept.
pub(super) fn is_needed(signature: ModelSignature<'_>, keep: &[String]) -> bool {
    let inputs = signature.table.iter().flat_map(|table| &table.columns).map(|column| &column.name);
    inputs.chain(keep).any(|name| signature.id_column == Some(name.as_str()))
}

/// Returns the IDs of JSON rows, and removes them unless they are needed.
pub(super) fn take_json(
    signature: ModelSignature<'_>,
    rows: &mut [Map<String, Value>],
    keep: &[String],
) -> Option<StringArray> {
    let column = signature.id_column?;
    let key = if rows.iter().any(|row| row.contains_key(column)) {
        Cow::Borrowed(column)
    } else {
        let first = rows.first()?;
        Cow::Owned(first.keys().nth(position(signature, first.keys().map(String::as_str))?)?.clone())
    };
    let stays = is_needed(signature, keep);
    let take = |row: &mut Map<String, Value>| {
        let value = if stays { row.get(&*key).cloned() } else { row.remove(&*key) };
        match value? {
            Value::String(text) => Some(text).filter(|text| !text.is_empty()),
            Value::Number(number) => Some(number.to_string()),
            Value::Bool(flag) => Some(flag.to_string()),
            Value::Null | Value::Array(_) | Value::Object(_) => None,
        }
    };
    Some(rows.iter_mut().map(take).collect())
}

/// Appends `ids` to decoded rows, or else the values of their own ID column.
pub(super) fn attach(
    signature: ModelSignature<'_>,
    rows: RecordBatch,
    ids: Option<StringArray>,
    notes: &mut Vec<Note>,
) -> Result<RecordBatch, Problem> {
    let Some(column) = signature.id_column else { return Ok(rows) };
    let ids = complete(signature, ids.or_else(|| request_ids::read(&rows, column)), rows.num_rows(), notes);
    request_ids::insert(&rows, rows.num_columns(), REQUEST_ID_COLUMN, ids)
}

/// Like [`attach`], for any queries.
pub(super) fn attach_to(
    signature: ModelSignature<'_>,
    queries: Queries,
    ids: Option<StringArray>,
    notes: &mut Vec<Note>,
) -> Result<Queries, Problem> {
    let count = queries.count();
    match queries {
        Queries::Rows(rows) => attach(signature, rows, ids, notes).map(Queries::Rows),
        Queries::Tensors(mut tensors) if signature.id_column.is_some() => {
            let ids = complete(signature, ids, count, notes);
            tensors.push(Tensor::from_strings(
                REQUEST_ID_COLUMN,
                vec![count],
                ids.iter().map(Option::unwrap_or_default),
            )?);
            Ok(Queries::Tensors(tensors))
        }
        Queries::Tensors(_) | Queries::Images(_) => Ok(queries),
    }
}

/// Returns one ID or null per query, and warns of nulls.
fn complete(
    signature: ModelSignature<'_>,
    ids: Option<StringArray>,
    count: usize,
    notes: &mut Vec<Note>,
) -> StringArray {
    let ids = ids.filter(|ids| ids.len() == count).unwrap_or_else(|| StringArray::new_null(count));
    if signature.is_logged && ids.null_count() > 0 {
        notes.extend(signature.id_column.map(request_ids::missing_note));
    }
    ids
}

/// Appends the generated IDs to predictions, if there are any.
pub(super) fn with_generated(target: &Target, predicted: RecordBatch) -> Result<RecordBatch, Problem> {
    let Some(prefix) = target.id_prefix() else { return Ok(predicted) };
    let ids = request_ids::generate(prefix, predicted.num_rows());
    request_ids::insert(&predicted, predicted.num_columns(), GENERATED_ID_COLUMN, ids)
}
