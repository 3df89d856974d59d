//! Errors from work units and from ONNX export.

/// An error from a work unit or a reduce, classified by how the caller should react.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WorkError {
    /// The input is invalid. Every worker would get the same error, so the job fails with this message.
    #[error("{0}")]
    Input(String),
    /// A blob or record is temporarily unavailable. Retry later or on another worker.
    #[error("{0}")]
    Unavailable(String),
    /// Stored data is corrupt.
    #[error("{what} cannot be read: {why}")]
    Corrupt {
        /// Description of the data.
        what: &'static str,
        /// Description of the defect.
        why: String,
    },
    /// The result is no longer needed. See [`Fit::check_interrupt`](crate::Fit::check_interrupt).
    #[error("the work was cancelled")]
    Cancelled,
}

impl WorkError {
    /// Returns an error unless `is_same`, which states that data from another worker has the expected
    /// columns.
    pub(crate) fn ensure_same_columns(is_same: bool, what: &'static str) -> Result<(), Self> {
        is_same.then_some(()).ok_or_else(|| Self::Corrupt { what, why: "its columns do not match".into() })
    }
}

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
