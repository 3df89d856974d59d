//! Parsing an inference request: a JSON document, followed by the data of its binary tensors.

use axum::{body::Bytes, http::HeaderMap};
use dml_core::ErrorCode;
use dml_net_protocol::{
    inference::{InferRequest, InputTensor, JSON_LENGTH_HEADER},
    problem::Problem,
    tensor::{ElementType, Tensor},
};

use super::response::ResponseForm;
use crate::api::online::{
    frame::check_size,
    json::{Datum, JsonText, quote},
    predict::{unsupported_interval, unsupported_threshold},
    tensors::{self, Strings, bad_tensor, element_count},
};

/// The shape of a body, for error messages.
const REQUEST_SHAPE: &str =
    r#"{"inputs": [{"name": NAME, "shape": [N, …], "datatype": TYPE, "data": […]}, …]}"#;

/// An input tensor of a request.
pub(crate) struct Input {
    pub(crate) tensor: Tensor,
    /// The positions of the nulls in a `BOOL` tensor, which has no value for them.
    nulls: Vec<usize>,
}

impl Input {
    /// Returns the elements in row-major order, with their nulls.
    pub(crate) fn elements(&self) -> Result<Vec<Datum<'_>>, Problem> {
        let mut elements = tensors::elements(&self.tensor)?;
        self.nulls.iter().for_each(|index| elements[*index] = Datum::Null);
        Ok(elements)
    }

    /// Returns the tensor for an imported model's graph.
    pub(crate) fn into_tensor(self) -> Result<Tensor, Problem> {
        let Some(index) = self.nulls.first() else { return Ok(self.tensor) };
        Err(bad_tensor(format!(
            "element {index} of tensor {} is null, but an imported model's BOOL input cannot hold a missing value",
            quote(self.tensor.name())
        )))
    }
}

/// Replaces each null by `false`, and appends its position. `seen` counts the elements.
fn take_nulls(data: &mut Datum<'_>, seen: &mut usize, nulls: &mut Vec<usize>) {
    if let Datum::Array(items) = data {
        return items.iter_mut().for_each(|item| take_nulls(item, seen, nulls));
    }
    // pandas writes a missing value as NaN.
    if *data == Datum::Null || data.as_f64().is_some_and(f64::is_nan) {
        *data = Datum::Bool(false);
        nulls.push(*seen);
    }
    *seen += 1;
}

fn bad_framing(detail: String) -> Problem {
    Problem::of(ErrorCode::BadBinaryData, detail)
}

/// Returns the length of the JSON document, if the request states it.
pub(crate) fn json_length(headers: &HeaderMap) -> Result<Option<usize>, Problem> {
    let Some(value) = headers.get(JSON_LENGTH_HEADER) else { return Ok(None) };
    match value.to_str().ok().and_then(|text| text.parse().ok()) {
        Some(length @ 1..) => Ok(Some(length)),
        Some(0) | None => Err(bad_framing(format!(
            "{JSON_LENGTH_HEADER} must be the number of bytes of the JSON document that starts the body"
        ))),
    }
}

/// Returns the input tensors and the requested form of the response. Binary tensors share the memory of `body`.
pub(crate) fn parse(
    body: &Bytes,
    json_length: Option<usize>,
    strings: Strings,
) -> Result<(Vec<Input>, ResponseForm), Problem> {
    let json_length = json_length.unwrap_or(body.len());
    let Some(json) = body.get(..json_length) else {
        let length = body.len();
        return Err(bad_framing(format!(
            "{JSON_LENGTH_HEADER} is {json_length}, but the body has {length} bytes"
        )));
    };
    let text = JsonText::new(json)?;
    let request: InferRequest<Datum<'_>> = text.parse(REQUEST_SHAPE)?;
    if request.parameters.as_ref().is_some_and(|parameters| parameters.interval.is_some()) {
        return Err(unsupported_interval());
    }
    if request.parameters.as_ref().is_some_and(|parameters| parameters.threshold.is_some()) {
        return Err(unsupported_threshold());
    }
    check_size(0, request.inputs.len())?;
    let mut binary = body.slice(json_length..);
    let inputs = request.inputs.into_iter().map(|input| tensor(input, &mut binary, strings));
    let inputs = inputs.collect::<Result<_, _>>()?;
    if !binary.is_empty() {
        let surplus = binary.len();
        return Err(bad_framing(format!(
            "the body has {surplus} more bytes than the inputs' binary_data_size"
        )));
    }
    let is_binary = request.parameters.is_some_and(|parameters| parameters.binary_data_output);
    Ok((inputs, ResponseForm { id: request.id, is_binary, outputs: request.outputs.unwrap_or_default() }))
}

/// Builds one input. A binary one takes its data from the start of `binary`.
fn tensor(input: InputTensor<Datum<'_>>, binary: &mut Bytes, strings: Strings) -> Result<Input, Problem> {
    let InputTensor { name, shape, datatype, parameters, data } = input;
    match (data, parameters.and_then(|parameters| parameters.binary_data_size)) {
        (Some(mut data), None) => {
            let mut nulls = Vec::new();
            if datatype == ElementType::Bool {
                take_nulls(&mut data, &mut 0, &mut nulls);
            }
            Ok(Input { tensor: tensors::from_json(&name, datatype, shape, &data, strings)?, nulls })
        }
        (None, Some(size)) if size <= binary.len() => {
            element_count(&name, &shape)?;
            Ok(Input {
                tensor: Tensor::new(name, datatype, shape, binary.split_to(size))?,
                nulls: Vec::new(),
            })
        }
        (None, Some(size)) => Err(bad_framing(format!(
            "tensor {} has a binary_data_size of {size}, but only {} bytes remain: check the sizes and \
             {JSON_LENGTH_HEADER}",
            quote(&name),
            binary.len()
        ))),
        (Some(_), Some(_)) | (None, None) => Err(bad_tensor(format!(
            "tensor {} must have either data or the parameter binary_data_size, and cannot use shared memory",
            quote(&name)
        ))),
    }
}
