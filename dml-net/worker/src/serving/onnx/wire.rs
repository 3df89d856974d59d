//! The messages between a worker and a host, over the host's standard input and output. Not a stable API.
//!
//! A frame is the length of its header in four little-endian bytes, the header in JSON, and the data of the tensors
//! that the header lists. The host answers each request with one response. It exits when its input ends.

use std::{collections::BTreeMap, io, path::PathBuf};

use axum::body::Bytes;
use dml_net_protocol::tensor::{ElementType, Tensor, TensorSpec};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::declaration::{Channels, Interpolation, TensorLayout};

/// The first argument that turns a program into a host. It ends with the version of this protocol.
pub const HOST_ARGUMENT: &str = "--onnx-host-1";

/// Maximum size of a frame's header.
const MAX_HEADER_BYTES: usize = 16 << 20;

/// Maximum size of the outputs of one request.
pub const MAX_OUTPUT_BYTES: usize = 256 << 20;

/// A message to a host.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Limits the host's memory and opens ONNX Runtime. This is the first request.
    Start {
        /// The library or its directory, if it is known.
        runtime: Option<PathBuf>,
        /// The limit in bytes.
        memory: Option<u64>,
    },
    /// Loads the model, which is the frame's only [`file()`]. This is the second request.
    Load {
        /// The number of threads that a run may use.
        threads: usize,
    },
    /// Runs the model on the frame's tensors.
    Run {
        /// If set, the tensors are split and padded into runs of exactly this many rows.
        batch_size: Option<usize>,
    },
    /// Runs the model on the frame's image [files](file()).
    RunImages {
        /// The preprocessing.
        pipeline: ImagePipeline,
        /// As in [`Self::Run`].
        batch_size: Option<usize>,
    },
}

/// A message from a host.
#[derive(Debug, Serialize, Deserialize)]
pub enum Response {
    /// The host has opened this library.
    Started(PathBuf),
    /// The host has loaded the model.
    Loaded(ModelDescription),
    /// The frame's tensors are the model's outputs.
    Outputs,
    /// The request failed.
    Failed(Failure),
}

/// The reason why a request failed.
#[derive(Debug, Serialize, Deserialize)]
pub enum Failure {
    /// The request's content is at fault. The host remains usable.
    Rejected(String),
    /// An image file cannot be used. The host remains usable.
    BadImage {
        /// The file's position in the request, from 0.
        index: usize,
        /// The explanation.
        reason: String,
    },
    /// The host has reached its memory limit.
    OutOfMemory,
}

/// What a host has found in a model.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ModelDescription {
    /// The graph's inputs.
    pub inputs: Vec<TensorSpec>,
    /// The graph's outputs.
    pub outputs: Vec<TensorSpec>,
    /// The classes of the graph's classifier, in the order of its scores.
    pub classes: Option<Vec<String>>,
    /// The outputs whose values lie between 0 and 1 for every input.
    #[serde(default)]
    pub probabilities: Vec<String>,
    /// The values of each `metadata_props` key that starts with `dml.`, in the file's order.
    pub metadata: BTreeMap<String, Vec<String>>,
}

/// The steps from an image file to a model's input, with all defaults resolved.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ImagePipeline {
    /// The name of the input.
    pub input: String,
    /// The input's type: `FP32`, or `UINT8` for pixels that are not normalized.
    pub datatype: ElementType,
    /// The size to which the image is resized.
    pub resize: Resize,
    /// The height and the width of the center crop.
    pub crop: [u32; 2],
    /// The resampling filter.
    pub interpolation: Interpolation,
    /// The input's channels.
    pub channels: Channels,
    /// The order of the input's dimensions.
    pub layout: TensorLayout,
    /// A value is `(pixel * scale - mean) / std`.
    pub scale: f32,
    /// One mean per channel.
    pub mean: Vec<f32>,
    /// One standard deviation per channel.
    pub std: Vec<f32>,
}

/// The size to which an image is resized.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resize {
    /// The length of the shorter side. The aspect ratio is kept.
    ShorterSide(u32),
    /// The height and the width.
    Exact([u32; 2]),
}

/// Wraps the content of a file in a tensor.
pub fn file(content: Bytes) -> Tensor {
    Tensor::new("", ElementType::Uint8, vec![content.len()], content).expect("the shape is the length")
}

/// The header of a frame.
#[derive(Debug, Serialize, Deserialize)]
pub struct Header<M> {
    /// The request or the response.
    pub message: M,
    /// The tensors whose data follows.
    pub tensors: Vec<TensorHeader>,
}

/// A tensor without its data.
#[derive(Debug, Serialize, Deserialize)]
pub struct TensorHeader {
    name: String,
    datatype: ElementType,
    shape: Vec<usize>,
    /// The size of the data.
    pub bytes: usize,
}

impl TensorHeader {
    /// Returns the tensor, or an error if `data` does not match its shape.
    pub fn with_data(self, data: Vec<u8>) -> io::Result<Tensor> {
        Tensor::new(self.name, self.datatype, self.shape, data.into()).map_err(io::Error::other)
    }
}

/// Returns the part of a frame that precedes the data of its tensors.
pub fn encode_header(message: &impl Serialize, tensors: &[Tensor]) -> io::Result<Vec<u8>> {
    let describe = |tensor: &Tensor| TensorHeader {
        name: tensor.name().into(),
        datatype: tensor.datatype(),
        shape: tensor.shape().into(),
        bytes: tensor.data().len(),
    };
    let json = serde_json::to_vec(&Header { message, tensors: tensors.iter().map(describe).collect() })?;
    Ok([&(json.len() as u32).to_le_bytes()[..], &json].concat())
}

/// Returns the length of the header, given the first bytes of a frame.
pub fn header_length(prefix: [u8; 4]) -> io::Result<usize> {
    let length = u32::from_le_bytes(prefix) as usize;
    if length > MAX_HEADER_BYTES {
        return Err(io::Error::other("a frame's header is too large"));
    }
    Ok(length)
}

/// Parses a header, and fails if its tensors have more than `max_bytes` of data.
pub fn decode_header<M: DeserializeOwned>(json: &[u8], max_bytes: usize) -> io::Result<Header<M>> {
    let header: Header<M> = serde_json::from_slice(json)?;
    let bytes = header.tensors.iter().fold(0_usize, |sum, tensor| sum.saturating_add(tensor.bytes));
    if bytes > max_bytes {
        return Err(io::Error::other("a frame's tensors are too large"));
    }
    Ok(header)
}
