//! The error of a work unit.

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
    /// The result is no longer needed. See `Fit::check_interrupt`.
    #[error("the work was cancelled")]
    Cancelled,
}

impl WorkError {
    /// Returns an error unless `is_same`, which states that data from another worker has the expected
    /// columns.
    #[doc(hidden)]
    pub fn ensure_same_columns(is_same: bool, what: &'static str) -> Result<(), Self> {
        is_same.then_some(()).ok_or_else(|| Self::Corrupt { what, why: "its columns do not match".into() })
    }
}
