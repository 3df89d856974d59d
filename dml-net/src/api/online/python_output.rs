//! A Python model's predictions in the form in which its code returned them.

use arrow_array::RecordBatch;
use dml_net_protocol::{
    problem::Problem,
    tensor::{Tensor, TensorSpec},
};
use dml_net_worker::serving::python::{Container, OutputField, PythonOutput};

use super::{
    json::Datum,
    labels::{LabelType, cell},
    tensors::{self, Strings},
};

fn label_type(output: &PythonOutput) -> LabelType {
    output.label_type().map_or(LabelType::Text, LabelType::of_output)
}

fn value<'a>(
    output: &PythonOutput,
    predicted: &'a RecordBatch,
    field: &OutputField<'_>,
    row: usize,
) -> Datum<'a> {
    let columns = predicted.columns().get(field.columns.clone()).unwrap_or_default();
    let mut cells = columns.iter().map(|column| cell(column, row, label_type(output)));
    if field.is_list { Datum::Array(cells.collect()) } else { cells.next().unwrap_or(Datum::Null) }
}

fn values<'a>(output: &PythonOutput, predicted: &'a RecordBatch, field: &OutputField<'_>) -> Datum<'a> {
    Datum::Array((0..predicted.num_rows()).map(|row| value(output, predicted, field, row)).collect())
}

/// Returns the predictions as MLflow's server does or, if `is_by_row`, always as a list.
pub(super) fn to_json<'a>(
    output: &'a PythonOutput,
    predicted: &'a RecordBatch,
    is_by_row: bool,
) -> Datum<'a> {
    let fields = Vec::from_iter(output.fields());
    let record = |row| {
        Datum::Object(
            fields.iter().map(|field| (field.name.into(), value(output, predicted, field, row))).collect(),
        )
    };
    match output.container() {
        Container::Array => values(output, predicted, &fields[0]),
        Container::Columns if !is_by_row => Datum::Object(
            fields.iter().map(|field| (field.name.into(), values(output, predicted, field))).collect(),
        ),
        Container::Columns | Container::Records => {
            Datum::Array((0..predicted.num_rows()).map(record).collect())
        }
    }
}

/// Returns the fields and then any probabilities, each with its tensor.
fn tensor_fields(output: &PythonOutput) -> Vec<(OutputField<'_>, TensorSpec)> {
    let mut fields = Vec::from_iter(output.fields());
    let rest = fields.last().map_or(0, |last| last.columns.end)..output.schema.fields().len();
    fields.extend((!rest.is_empty()).then_some(OutputField {
        name: "probabilities",
        is_list: true,
        columns: rest,
    }));
    let with_spec = |field: OutputField<'_>| {
        let datatype = output.number_type(&field).unwrap_or(label_type(output).datatype());
        let shape = [-1].into_iter().chain(field.is_list.then_some(field.columns.len() as i64));
        TensorSpec::new(field.name, datatype, shape.collect())
    };
    let specs = Vec::from_iter(fields.iter().cloned().map(with_spec));
    fields.into_iter().zip(specs).collect()
}

pub(super) fn specs(output: &PythonOutput) -> Vec<TensorSpec> {
    tensor_fields(output).into_iter().map(|(_, spec)| spec).collect()
}

pub(super) fn to_tensors(output: &PythonOutput, predicted: &RecordBatch) -> Result<Vec<Tensor>, Problem> {
    let tensor = |(field, spec): (OutputField<'_>, TensorSpec)| {
        let shape = [predicted.num_rows()].into_iter().chain(field.is_list.then_some(field.columns.len()));
        tensors::from_json(
            &spec.name,
            spec.datatype,
            shape.collect(),
            &values(output, predicted, &field),
            Strings::Text,
        )
    };
    tensor_fields(output).into_iter().map(tensor).collect()
}
