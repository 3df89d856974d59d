//! The error of planning.

use dml_core::ErrorCode;

use crate::{SizeError, WorkError, engine::ProblemError, registry::AlgorithmError, table::TableError};

/// An invalid request, or a local training that produced no model.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct PlanError {
    /// The code that the REST API reports for this error.
    pub code: ErrorCode,
    /// The problem and its remedy.
    pub message: String,
    /// The column that the error refers to.
    pub column: Option<String>,
}

impl PlanError {
    pub(super) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), column: None }
    }

    pub(super) fn internal(error: impl ToString) -> Self {
        Self::new(ErrorCode::Internal, error.to_string())
    }

    pub(super) fn in_column(self, column: &str) -> Self {
        Self { column: Some(column.into()), ..self }
    }
}

impl From<AlgorithmError> for PlanError {
    fn from(error: AlgorithmError) -> Self {
        Self::new(error.error_code(), error.to_string())
    }
}

impl From<SizeError> for PlanError {
    fn from(error: SizeError) -> Self {
        Self::new(error.error_code(), error.to_string())
    }
}

impl From<ProblemError> for PlanError {
    fn from(error: ProblemError) -> Self {
        Self::new(error.error_code(), error.to_string()).in_column(error.column())
    }
}

impl From<TableError> for PlanError {
    fn from(error: TableError) -> Self {
        Self { column: error.column().map(Into::into), ..Self::new(error.error_code(), error.to_string()) }
    }
}

impl From<WorkError> for PlanError {
    fn from(error: WorkError) -> Self {
        Self::internal(error)
    }
}
