//! Why a unit of work could not be done, split by what the caller can do about it.

/// Why a unit or a fold gave no result.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WorkError {
    /// The input is at fault: the same on every worker, so the job fails with these words.
    #[error("{0}")]
    Input(String),
    /// A blob or a record could not be had just now: try elsewhere, or later.
    #[error("{0}")]
    Unavailable(String),
    /// Stored bytes are not what they should be.
    #[error("{what} cannot be read: {why}")]
    Corrupt {
        /// Which bytes.
        what: &'static str,
        /// What is wrong with them.
        why: String,
    },
}

impl WorkError {
    /// An error if what another worker has found is not about the same columns.
    pub(crate) fn ensure_same_columns(is_same: bool, what: &'static str) -> Result<(), Self> {
        is_same.then_some(()).ok_or_else(|| Self::Corrupt { what, why: "it is of other columns".into() })
    }
}

/// Why there is no ONNX file of a model.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OnnxError {
    /// Models of the kind have none.
    #[error("a model of the kind {kind} cannot be taken away as ONNX; kinds that can are {known}")]
    Kind {
        /// The kind.
        kind: String,
        /// What can.
        known: String,
    },
    /// The model is too large.
    #[error(
        "as ONNX the model would have {0} bytes, and the format allows 2 GiB: take the native format, or train fewer or \
         smaller trees"
    )]
    Size(usize),
    /// The model itself is at fault.
    #[error(transparent)]
    Model(#[from] WorkError),
}
