//! Errors from ONNX export.

use crate::WorkError;

/// An error from exporting a model to ONNX.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OnnxError {
    /// The algorithm does not support ONNX export.
    #[error("{kind} models cannot be exported to ONNX; supported algorithms: {known}")]
    Kind {
        /// Algorithm name.
        kind: String,
        /// Names of the algorithms that support ONNX export.
        known: String,
    },
    /// The model is too large.
    #[error(
        "the ONNX file would be {0} bytes, but the format's limit is 2 GiB: export the native format, or train fewer or \
         smaller trees"
    )]
    Size(usize),
    /// The model is invalid.
    #[error(transparent)]
    Model(#[from] WorkError),
}
