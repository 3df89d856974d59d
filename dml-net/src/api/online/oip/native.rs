//! Presents DML's own models and Python models as functions of tensors. The tensors of ONNX models pass through.

use std::{borrow::Cow, collections::BTreeSet};

use arrow_array::{Float64Array, cast::AsArray};
use dml_core::ColumnType;
use dml_net_protocol::{
    problem::Problem,
    tensor::{ElementType, Tensor, TensorSpec},
    view::Note,
};
use dml_net_worker::serving::{ModelSignature, Predictions, Queries};

use super::request::Input;
use crate::api::online::{
    frame::{Frame, check_size, to_ids},
    ids,
    json::{Datum, quote},
    labels::LabelType,
    python_output, tables,
    tensors::{self, Strings, bad_tensor},
    trial_columns,
};

pub(super) const PREDICTION: &str = "prediction";
const PROBABILITIES: &str = "probabilities";

/// The names and types of a model's inputs.
type Features = [(String, ColumnType)];

/// Returns the model's features, or the raw columns that its feature set needs.
fn features(signature: ModelSignature<'_>) -> Cow<'_, Features> {
    match signature.feature_set {
        Some(feature_set) => {
            feature_set.required.iter().map(|input| (input.name.clone(), input.r#type)).collect()
        }
        None => Cow::Borrowed(signature.columns.unwrap_or_default()),
    }
}

/// Returns one input per feature, in training order. A request may use any type that converts to the stated one.
pub(crate) fn inputs(signature: ModelSignature<'_>) -> Vec<TensorSpec> {
    if signature.is_python() && signature.takes_images {
        return vec![TensorSpec::new("image", ElementType::Bytes, vec![-1])];
    }
    if signature.trained.is_none() && !(signature.is_python() && signature.columns.is_some()) {
        return signature.inputs.to_vec();
    }
    let spec = |(name, r#type): &(String, ColumnType)| {
        let datatype = match r#type {
            // An integer tensor cannot hold a missing value.
            ColumnType::Integer | ColumnType::Float => ElementType::Fp64,
            ColumnType::Boolean => ElementType::Bool,
            ColumnType::Text | ColumnType::Date | ColumnType::DateTime => ElementType::Bytes,
        };
        TensorSpec::new(name, datatype, vec![-1])
    };
    features(signature).iter().map(spec).collect()
}

pub(crate) fn classes(signature: ModelSignature<'_>) -> &[String] {
    signature.trained.map_or(&[], |model| &model.classes)
}

pub(crate) fn outputs(signature: ModelSignature<'_>) -> Cow<'_, [TensorSpec]> {
    if let Some(output) = signature.python_output {
        return python_output::specs(output).into();
    }
    if signature.trained.is_none() {
        return signature.outputs.into();
    }
    Cow::Owned(match classes(signature) {
        [] => vec![TensorSpec::new(PREDICTION, ElementType::Fp64, vec![-1])],
        classes => vec![
            TensorSpec::new(PREDICTION, LabelType::of(classes).datatype(), vec![-1]),
            TensorSpec::new(PROBABILITIES, ElementType::Fp64, vec![-1, classes.len() as i64]),
        ],
    })
}

/// Converts one tensor per feature, or one matrix of all features. Adds the warnings to `notes`.
pub(crate) fn to_queries(
    signature: ModelSignature<'_>,
    mut inputs: Vec<Input>,
    notes: &mut Vec<Note>,
) -> Result<Queries, Problem> {
    let ignored = ids::position(ids::of_ignored(signature), inputs.iter().map(|input| input.tensor.name()));
    if let Some(at) = ignored
        && self::inputs(signature).iter().all(|spec| spec.name != inputs[at].tensor.name())
    {
        inputs.remove(at);
    }
    remove_trial_columns(signature, &mut inputs);
    let mut given = None;
    if let Some(at) = ids::position(signature, inputs.iter().map(|input| input.tensor.name())) {
        given = inputs[at].elements().ok().map(to_ids);
        // Beside a matrix of all features, the IDs are an extra tensor even if they are also a feature.
        let specs = self::inputs(signature);
        let is_declared = |input: &Input| specs.iter().any(|spec| spec.name == input.tensor.name());
        if !inputs.iter().all(is_declared) {
            inputs.remove(at);
        }
    }
    let queries = decode(signature, inputs, notes)?;
    ids::attach_to(signature, queries, given, notes)
}

/// Removes the columns that only other versions of the deployment use. The IDs stay.
fn remove_trial_columns(signature: ModelSignature<'_>, inputs: &mut Vec<Input>) {
    let names = || inputs.iter().map(|input| input.tensor.name());
    let mut ignored = trial_columns::among(signature, &mut names(), &[]);
    if !ignored.is_empty()
        && let Some(at) = ids::position(signature, names())
    {
        ignored.retain(|name| name != inputs[at].tensor.name());
    }
    inputs.retain(|input| {
        !(is_column(&input.tensor) && ignored.iter().any(|name| name == input.tensor.name()))
    });
}

fn is_column(tensor: &Tensor) -> bool {
    matches!(tensor.shape(), [_] | [_, 1])
}

fn decode(
    signature: ModelSignature<'_>,
    inputs: Vec<Input>,
    notes: &mut Vec<Note>,
) -> Result<Queries, Problem> {
    if signature.is_python() && signature.columns.is_none() {
        return decode_undeclared(signature, inputs, notes);
    }
    if signature.trained.is_none() && !signature.is_python() {
        return inputs.into_iter().map(Input::into_tensor).collect::<Result<_, _>>().map(Queries::Tensors);
    }
    let features = features(signature);
    let frame = match &inputs[..] {
        [only] if is_matrix(&features, &only.tensor) => split_matrix(&features, only)?,
        _ => join_columns(&features, &inputs)?,
    };
    tables::decode_frame(signature, frame, notes)
}

/// Converts the images, the matrix or the columns for a Python model that declares no columns.
fn decode_undeclared(
    signature: ModelSignature<'_>,
    mut inputs: Vec<Input>,
    notes: &mut Vec<Note>,
) -> Result<Queries, Problem> {
    if signature.takes_images {
        let files = inputs.pop().filter(|_| inputs.is_empty()).map(Input::into_tensor).transpose()?;
        let files = files.filter(|files| files.datatype() == ElementType::Bytes);
        let files =
            files.ok_or_else(|| bad_tensor("this model takes images: send one BYTES tensor of files"))?;
        return Ok(Queries::Images(files.strings().map(|file| files.data().slice_ref(file)).collect()));
    }
    let unnamed = |name: String| (name, ColumnType::Float);
    let frame = match &inputs[..] {
        [only] if let [rows, width @ (2..)] = *only.tensor.shape() => {
            check_size(rows.max(1), width)?;
            split_matrix(&Vec::from_iter((0..width).map(|at| unnamed(at.to_string()))), only)?
        }
        _ => join_columns(
            &Vec::from_iter(inputs.iter().map(|input| unnamed(input.tensor.name().into()))),
            &inputs,
        )?,
    };
    tables::decode_frame(signature, frame, notes)
}

/// Returns `true` if the only tensor of a request stands for all features, not for one.
fn is_matrix(features: &Features, tensor: &Tensor) -> bool {
    !is_column(tensor) || features.iter().all(|(name, _)| name != tensor.name())
}

fn feature_list(features: &Features) -> String {
    features.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ")
}

fn split_matrix<'a>(features: &Features, input: &'a Input) -> Result<Frame<'a>, Problem> {
    let matrix = &input.tensor;
    let width = features.len();
    let rows = match *matrix.shape() {
        [rows, columns] if columns == width => rows,
        [rows] if width == 1 => rows,
        _ => {
            return Err(bad_tensor(format!(
                "tensor {} has the shape {:?}: send one tensor of shape [N, {width}] with the features in this \
                 order, or one tensor of shape [N] per feature: {}",
                quote(matrix.name()),
                matrix.shape(),
                feature_list(features)
            )));
        }
    };
    check_size(rows, width)?;
    let mut columns: Vec<_> = (0..width).map(|_| Vec::with_capacity(rows)).collect();
    for (index, element) in input.elements()?.into_iter().enumerate() {
        columns[index % width].push(element);
    }
    Frame::new(None, columns)
}

fn join_columns<'a>(features: &Features, inputs: &'a [Input]) -> Result<Frame<'a>, Problem> {
    let names: BTreeSet<&str> = features.iter().map(|(name, _)| name.as_str()).collect();
    let mut columns = Vec::with_capacity(inputs.len());
    for input in inputs {
        let name = || quote(input.tensor.name());
        if !names.contains(input.tensor.name()) {
            return Err(bad_tensor(format!(
                "the model has no input {}: use {}",
                name(),
                feature_list(features)
            )));
        }
        let (&[rows] | &[rows, 1]) = input.tensor.shape() else {
            let shape = input.tensor.shape();
            return Err(bad_tensor(format!("tensor {} has the shape {shape:?}: use [N] or [N, 1]", name())));
        };
        check_size(rows, inputs.len())?;
        columns.push(input.elements()?);
    }
    if columns.is_empty() {
        return Err(bad_tensor(format!("the request has no inputs: send {}", feature_list(features))));
    }
    Frame::new(Some(inputs.iter().map(|input| input.tensor.name().into()).collect()), columns)
}

/// Converts predictions to the [`outputs`].
pub(crate) fn to_tensors(
    predicted: Predictions,
    signature: ModelSignature<'_>,
) -> Result<Vec<Tensor>, Problem> {
    let predicted = match predicted {
        Predictions::Table(table) => table,
        Predictions::Tensors(tensors) => return Ok(tensors),
    };
    if let Some(output) = signature.python_output {
        return python_output::to_tensors(output, &predicted);
    }
    let rows = predicted.num_rows();
    let numbers: Vec<&Float64Array> =
        predicted.columns().iter().filter_map(|column| column.as_primitive_opt()).collect();
    let mut data = Vec::with_capacity(rows * numbers.len() * size_of::<f64>());
    for row in 0..rows {
        data.extend(numbers.iter().flat_map(|column| column.value(row).to_le_bytes()));
    }
    let Some(labels) = predicted.column(0).as_string_opt::<i32>() else {
        return Ok(vec![Tensor::new(PREDICTION, ElementType::Fp64, vec![rows], data.into())?]);
    };
    let label_type = LabelType::of(classes(signature));
    let labels =
        Datum::Array(labels.iter().map(|label| label_type.convert(label.unwrap_or_default())).collect());
    Ok(vec![
        tensors::from_json(PREDICTION, label_type.datatype(), vec![rows], &labels, Strings::Text)?,
        Tensor::new(PROBABILITIES, ElementType::Fp64, vec![rows, numbers.len()], data.into())?,
    ])
}
