//! The JSON documents of the Open Inference Protocol, version 2, with Triton's extensions.
//!
//! `D` is the representation of a tensor's `data`. Unknown fields and parameters are ignored, because clients send
//! those of other servers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    problem::Problem,
    tensor::{ElementType, TensorSpec},
};

/// The header with the length of the JSON document at the start of a body that continues with binary tensors.
pub(crate) const JSON_LENGTH_HEADER: &str = "inference-header-content-length";

/// An inference request.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(rename = "InferRequest")]
pub(crate) struct InferRequest<D> {
    /// An identifier that the response repeats.
    pub(crate) id: Option<String>,
    /// Options for the whole request.
    pub(crate) parameters: Option<RequestParameters>,
    /// The input tensors.
    pub(crate) inputs: Vec<InputTensor<D>>,
    /// The outputs to return. Defaults to all.
    pub(crate) outputs: Option<Vec<RequestedOutput>>,
}

/// The options of an inference request.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct RequestParameters {
    /// Return binary tensors, except for outputs that set `binary_data`.
    #[serde(default)]
    pub(crate) binary_data_output: bool,
}

/// A tensor in a request.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(rename = "InputTensor")]
pub(crate) struct InputTensor<D> {
    /// The name of the model's input.
    pub(crate) name: String,
    /// The size of each dimension.
    pub(crate) shape: Vec<usize>,
    /// The type of the elements.
    pub(crate) datatype: ElementType,
    /// Set instead of `data` for a binary tensor.
    pub(crate) parameters: Option<TensorParameters>,
    /// The elements in row-major order, as a flat or a nested array.
    pub(crate) data: Option<D>,
}

/// The parameters of a tensor.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct TensorParameters {
    /// The number of bytes that the tensor takes after the JSON document.
    pub(crate) binary_data_size: Option<usize>,
}

/// An output that a request asks for.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct RequestedOutput {
    /// The name of the model's output.
    pub(crate) name: String,
    /// The form in which to return it.
    pub(crate) parameters: Option<OutputParameters>,
}

/// The form of an output.
#[derive(Debug, Default, Deserialize, JsonSchema)]
pub(crate) struct OutputParameters {
    /// Return a binary tensor.
    pub(crate) binary_data: Option<bool>,
    /// Return this many of the highest scores of each row, as strings `SCORE:INDEX[:LABEL]`.
    pub(crate) classification: Option<usize>,
    /// Not supported. A request that sets it is rejected.
    pub(crate) shared_memory_region: Option<String>,
}

/// An inference response.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "InferResponse")]
pub(crate) struct InferResponse<D> {
    /// The deployment's name.
    pub(crate) model_name: String,
    /// The number of the version that responded.
    pub(crate) model_version: String,
    /// The request's identifier, if it had one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<String>,
    /// The output tensors.
    pub(crate) outputs: Vec<OutputTensor<D>>,
}

/// A tensor in a response.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "OutputTensor")]
pub(crate) struct OutputTensor<D> {
    /// The name of the model's output.
    pub(crate) name: String,
    /// The size of each dimension.
    pub(crate) shape: Vec<usize>,
    /// The type of the elements.
    pub(crate) datatype: ElementType,
    /// Set instead of `data` for a binary tensor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) parameters: Option<TensorParameters>,
    /// The elements in row-major order, as a flat array.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) data: Option<D>,
}

/// The description of a server.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ServerMetadata {
    /// Always `dml`.
    pub(crate) name: &'static str,
    /// The version of DML.
    pub(crate) version: &'static str,
    /// The supported extensions of the protocol.
    pub(crate) extensions: &'static [&'static str],
}

/// The description of a deployment's version.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ModelMetadata {
    /// The deployment's name.
    pub(crate) name: String,
    /// The number of the serving version, followed by that of the canary.
    pub(crate) versions: Vec<String>,
    /// `dml` or `onnxruntime_onnx`.
    pub(crate) platform: &'static str,
    /// The inputs. For a DML model these are the features, in training order.
    pub(crate) inputs: Vec<TensorSpec>,
    /// The outputs.
    pub(crate) outputs: Vec<TensorSpec>,
    /// A DML classifier's labels, in the order of its probabilities.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) classes: Vec<String>,
}

/// The description of a deployment's version in the form of Triton's model configuration.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ModelConfig {
    /// The deployment's name.
    pub(crate) name: String,
    /// `dml` or `onnxruntime_onnx`.
    pub(crate) platform: &'static str,
    /// Always 0, which means that `dims` includes the batch dimension.
    pub(crate) max_batch_size: u32,
    /// The inputs.
    pub(crate) input: Vec<TensorConfig>,
    /// The outputs.
    pub(crate) output: Vec<TensorConfig>,
}

/// An input or an output in a model configuration.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct TensorConfig {
    /// The name.
    pub(crate) name: String,
    /// The type of the elements, such as `TYPE_FP32` or `TYPE_STRING`.
    pub(crate) data_type: String,
    /// The size of each dimension, or -1 if it varies.
    pub(crate) dims: Vec<i64>,
}

impl From<TensorSpec> for TensorConfig {
    fn from(spec: TensorSpec) -> Self {
        let r#type = if spec.datatype == ElementType::Bytes { "STRING" } else { spec.datatype.name() };
        Self { name: spec.name, data_type: format!("TYPE_{type}"), dims: spec.shape }
    }
}

/// Problem details, with the field that the protocol's clients read.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct InferenceError {
    /// The same text as `detail`.
    pub(crate) error: String,
    #[serde(flatten)]
    pub(crate) problem: Problem,
}
