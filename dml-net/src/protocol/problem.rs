//! API errors: RFC 9457 `application/problem+json` with a stable code.

use axum::{
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use dml_core::node::Refusal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::json::Json;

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
        Self::new(StatusCode::NOT_FOUND, "not-found", detail)
    }

    /// Creates a 409 problem for a request that conflicts with the current state.
    pub fn conflict(code: &str, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, code, detail)
    }

    /// Creates a 503 problem, for example when no db node is reachable.
    pub fn unavailable(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", detail)
    }

    /// Creates a 500 problem for an internal error.
    pub fn internal(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", detail)
    }

    /// Sets the table row and column that caused the problem.
    pub fn at(self, row: Option<u64>, column: Option<&str>) -> Self {
        Self { row, column: column.map(Into::into), ..self }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = (status, Json(self)).into_response();
        let content_type = HeaderValue::from_static("application/problem+json");
        response.headers_mut().insert(header::CONTENT_TYPE, content_type);
        response
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        let detail = refusal.to_string();
        match refusal {
            Refusal::NotFound { .. } => Self::not_found(detail),
            Refusal::Ambiguous { .. } => Self::conflict("ambiguous-id", detail),
            Refusal::InUse { .. } => Self::conflict("in-use", detail),
            Refusal::NotCancellable => Self::conflict("not-cancellable", detail),
            Refusal::StaleLease { .. } => Self::conflict("stale-lease", detail),
            Refusal::TooManyNames => Self::conflict("too-many-names", detail),
            Refusal::TooManyUnits => Self::unprocessable("too-many-units", detail),
            Refusal::Unreachable { .. } | Refusal::NoAnswer | Refusal::TooFewCopies { .. } => {
                Self::unavailable(detail)
            }
        }
    }
}

/// The error code returned to a client that connects without TLS.
pub(crate) const TLS_ONLY: &str = "tls-only";

/// The error code returned to a node of another cluster.
pub(crate) const OTHER_CLUSTER: &str = "other-cluster";
