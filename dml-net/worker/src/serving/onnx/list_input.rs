//! Converts a table with one column per input, whose values are JSON lists such as the tokens of a text, to tensors.
//!
//! Padding could change a prediction, so only rows whose lists have the same lengths run together.

use std::collections::BTreeMap;

use arrow_array::{Array, ArrayRef, Float64Array, Int64Array, RecordBatch, cast::AsArray};
use dml_core::ErrorCode;
use dml_net_protocol::{
    problem::Problem,
    tensor::{ElementType, Tensor, TensorSpec},
};
use serde_json::Value;

use super::{predictions, signature::Signature, table_input};

/// The positions of some rows, and their inputs.
pub(super) struct RowGroup {
    pub(super) rows: Vec<usize>,
    pub(super) tensors: Vec<Tensor>,
}

/// Returns `true` for an input that a column of lists can fill.
pub(crate) fn takes_lists(input: &TensorSpec) -> bool {
    matches!(input.shape[..], [_, -1 | 2..]) && input.datatype != ElementType::Bytes
}

/// Returns `true` if the table has a column for each input, and some of them have lists.
pub(super) fn has_lists(signature: &Signature, rows: &RecordBatch) -> bool {
    let is_text = |input: &TensorSpec| {
        rows.column_by_name(&input.name).is_some_and(|values| values.as_string_opt::<i32>().is_some())
    };
    signature.columns.is_none()
        && signature
            .inputs
            .iter()
            .all(|input| input.shape.len() <= 2 && rows.column_by_name(&input.name).is_some())
        && signature.inputs.iter().any(|input| takes_lists(input) && is_text(input))
}

/// Divides the rows of a table that [`has_lists`] by the lengths of those.
pub(super) fn groups(signature: &Signature, rows: &RecordBatch) -> Result<Vec<RowGroup>, Problem> {
    if let Some(output) = signature.predictions.open_output(&signature.outputs) {
        return Err(bad_tensor(format!(
            "the size of the output '{}' may differ between rows, so it has no columns: declare another `output`, or \
             register the model as Python code that pools it",
            output.name
        )));
    }
    let column = |input: &TensorSpec| rows.column_by_name(&input.name).expect("the columns were checked");
    let mut lists = BTreeMap::new();
    for input in signature.inputs.iter().filter(|input| takes_lists(input)) {
        lists.insert(&input.name, parse(input, column(input))?);
    }
    let mut by_lengths: BTreeMap<Vec<usize>, Vec<usize>> = BTreeMap::new();
    for row in 0..rows.num_rows() {
        by_lengths.entry(lists.values().map(|lists| lists[row].len()).collect()).or_default().push(row);
    }
    let group = |positions: Vec<usize>| {
        let tensor = |input: &TensorSpec| match lists.get(&input.name) {
            Some(lists) => list_tensor(input, lists, &positions),
            None => {
                let values = take(&[column(input)], &Vec::from_iter(positions.iter().map(|row| (0, *row))))?;
                table_input::column_tensor(input, values)
            }
        };
        let tensors = signature.inputs.iter().map(tensor).collect::<Result<_, _>>()?;
        Ok(RowGroup { rows: positions, tensors })
    };
    by_lengths.into_values().map(group).collect()
}

/// Joins the predictions of groups in the order of the table.
pub(super) fn in_order(groups: &[(RecordBatch, Vec<usize>)]) -> Result<RecordBatch, Problem> {
    let Some((first, _)) = groups.first() else { return Ok(predictions::empty()) };
    if groups.iter().any(|(predicted, _)| predicted.schema() != first.schema()) {
        return Err(bad_tensor("the predictions have other columns for lists of another length".into()));
    }
    let mut sources = vec![(0, 0); groups.iter().map(|(_, rows)| rows.len()).sum()];
    for (group, (_, rows)) in groups.iter().enumerate() {
        rows.iter().enumerate().for_each(|(at, row)| sources[*row] = (group, at));
    }
    let column =
        |at| take(&Vec::from_iter(groups.iter().map(|(predicted, _)| predicted.column(at))), &sources);
    let columns = (0..first.num_columns()).map(column).collect::<Result<_, _>>()?;
    RecordBatch::try_new(first.schema(), columns).map_err(|error| Problem::internal(error.to_string()))
}

fn take(arrays: &[&ArrayRef], sources: &[(usize, usize)]) -> Result<ArrayRef, Problem> {
    let arrays: Vec<&dyn Array> = arrays.iter().map(|array| array.as_ref()).collect();
    arrow_select::interleave::interleave(&arrays, sources)
        .map_err(|error| Problem::internal(error.to_string()))
}

fn parse(input: &TensorSpec, column: &ArrayRef) -> Result<Vec<Vec<Value>>, Problem> {
    let width = usize::try_from(input.shape[1]).ok();
    let fits = |list: &Vec<Value>| {
        !list.is_empty()
            && width.is_none_or(|width| list.len() == width)
            && list.iter().all(|value| value.is_number() || value.is_boolean())
    };
    let list = |row| {
        let text = column.as_string_opt::<i32>().filter(|_| column.is_valid(row))?.value(row);
        serde_json::from_str(text).ok().filter(fits)
    };
    let count = width.map_or(String::new(), |width| format!("{width} "));
    let invalid =
        || bad_tensor(format!("'{}' must be a list of {count}numbers, written like [1, 2]", input.name));
    (0..column.len()).map(|row| list(row).ok_or_else(invalid)).collect()
}

fn list_tensor(input: &TensorSpec, lists: &[Vec<Value>], rows: &[usize]) -> Result<Tensor, Problem> {
    let values = || rows.iter().flat_map(|row| &lists[*row]);
    let integers = values().map(|value| value.as_i64().or(value.as_bool().map(i64::from)));
    let flat: ArrayRef = match integers.collect::<Option<Vec<i64>>>() {
        Some(integers) => std::sync::Arc::new(Int64Array::from(integers)),
        None => std::sync::Arc::new(values().map(Value::as_f64).collect::<Float64Array>()),
    };
    let invalid =
        |_| bad_tensor(format!("'{}' has a value that is no {}", input.name, input.datatype.name()));
    let data = table_input::column_tensor(input, flat).map_err(invalid)?.data().clone();
    Tensor::new(&input.name, input.datatype, vec![rows.len(), lists[rows[0]].len()], data)
        .map_err(|error| Problem::internal(error.to_string()))
}

fn bad_tensor(detail: String) -> Problem {
    Problem::of(ErrorCode::BadTensor, detail)
}
