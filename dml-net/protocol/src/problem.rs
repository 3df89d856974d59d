//! API errors: RFC 9457 `application/problem+json` with a stable code.

use axum::{
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use dml_core::{ErrorCode, capabilities::Unsupported, error_code::TABLE, node::Refusal};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{json::Json, tensor::TensorError};

/// An API error, with its cause, location and remedy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, thiserror::Error)]
#[error("{detail}")]
pub struct Problem {
    /// Always `about:blank`. Use `code` to identify the problem.
    pub r#type: String,
    /// The HTTP reason phrase.
    pub title: String,
    /// The HTTP status code.
    pub status: u16,
    /// A stable, machine-readable error code.
    pub code: String,
    /// A description of the error and how to fix it.
    pub detail: String,
    /// The row that caused the error, counted from 1 after the header.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub row: Option<u64>,
    /// The column that caused the error.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub column: Option<String>,
}

impl Problem {
    /// Creates a problem with the given status and code.
    pub fn new(status: StatusCode, code: &str, detail: impl Into<String>) -> Self {
        Self {
            r#type: "about:blank".into(),
            title: status.canonical_reason().unwrap_or("Error").into(),
            status: status.as_u16(),
            code: code.into(),
            detail: detail.into(),
            row: None,
            column: None,
        }
    }

    /// Creates a problem with one of DML's own codes, and that code's default status.
    #[doc(hidden)]
    pub fn of(code: ErrorCode, detail: impl Into<String>) -> Self {
        let status = StatusCode::from_u16(code.statuses()[0]).expect("the table has valid statuses");
        Self::new(status, code.name(), detail)
    }

    /// Selects another of the statuses that the code can have.
    #[doc(hidden)]
    pub fn with_status(self, status: impl Into<u16>) -> Self {
        let status = StatusCode::from_u16(status.into()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        debug_assert!(
            TABLE.iter().any(|row| row.name == self.code && row.statuses.contains(&status.as_u16()))
        );
        Self::new(status, &self.code, self.detail).at(self.row, self.column.as_deref())
    }

    /// Returns `true` if the problem has this code.
    #[doc(hidden)]
    pub fn is(&self, code: ErrorCode) -> bool {
        self.code == code.name()
    }

    /// Returns the time after which to repeat the request, if the node refused it only because it is busy. The
    /// response states it in `Retry-After`.
    pub fn retry_after(&self) -> Option<std::time::Duration> {
        let busy = [ErrorCode::TooMuchAtOnce, ErrorCode::TooManyUploads, ErrorCode::UploadGaveWay];
        busy.into_iter().any(|code| self.is(code)).then_some(std::time::Duration::from_secs(2))
    }

    /// Creates a 400 problem for a malformed request.
    pub fn bad_request(code: &str, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, code, detail)
    }

    /// Creates a 422 problem for a well-formed request with invalid content.
    pub fn unprocessable(code: &str, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, code, detail)
    }

    /// Creates a 404 problem for a resource that does not exist.
    pub fn not_found(detail: impl Into<String>) -> Self {
        Self::of(ErrorCode::NotFound, detail)
    }

    /// Creates a 409 problem for a request that conflicts with the current state.
    pub fn conflict(code: &str, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, code, detail)
    }

    /// Creates a 503 problem, for example when no db node is reachable.
    pub fn unavailable(detail: impl Into<String>) -> Self {
        Self::of(ErrorCode::Unavailable, detail)
    }

    /// Creates a 500 problem for an internal error.
    pub fn internal(detail: impl Into<String>) -> Self {
        Self::of(ErrorCode::Internal, detail)
    }

    /// Sets the table row and column that caused the problem.
    pub fn at(self, row: Option<u64>, column: Option<&str>) -> Self {
        Self { row, column: column.map(Into::into), ..self }
    }
}

/// The code of the problem in a response, as an extension, so that middleware need not read the body.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct ProblemCode(pub String);

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let retry_after = self.retry_after();
        let code = ProblemCode(self.code.clone());
        let mut response = (status, Json(self)).into_response();
        response.extensions_mut().insert(code);
        if let Some(delay) = retry_after {
            response.headers_mut().insert(header::RETRY_AFTER, delay.as_secs().into());
        }
        let content_type = HeaderValue::from_static("application/problem+json");
        response.headers_mut().insert(header::CONTENT_TYPE, content_type);
        response
    }
}

#[doc(hidden)]
impl From<Unsupported> for Problem {
    fn from(refusal: Unsupported) -> Self {
        Self::of(refusal.code, refusal.reason)
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        let detail = refusal.to_string();
        match refusal {
            Refusal::NotFound { .. } | Refusal::Denied { .. } => Self::not_found(detail),
            Refusal::Ambiguous { .. } => Self::of(ErrorCode::AmbiguousId, detail),
            Refusal::InUse { .. } => Self::of(ErrorCode::InUse, detail),
            Refusal::NotCancellable => Self::of(ErrorCode::NotCancellable, detail),
            Refusal::StaleLease { .. } => Self::of(ErrorCode::StaleLease, detail),
            Refusal::TooManyNames => Self::of(ErrorCode::TooManyNames, detail),
            Refusal::TooManyUnits => Self::of(ErrorCode::TooManyUnits, detail),
            Refusal::Unreachable { .. } | Refusal::NoAnswer | Refusal::TooFewCopies { .. } => {
                Self::unavailable(detail)
            }
        }
    }
}

impl From<TensorError> for Problem {
    fn from(error: TensorError) -> Self {
        Self::of(ErrorCode::BadTensor, error.to_string())
    }
}
