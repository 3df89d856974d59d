//! Errors as users see them: RFC 9457 `application/problem+json` with a stable code.

use axum::{
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use dml_core::node::Refusal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::json::Json;

/// An error: what, where, and how to mend it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, thiserror::Error)]
#[error("{detail}")]
pub struct Problem {
    /// `about:blank`: the code tells the problem.
    pub r#type: String,
    /// The status in words.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// The word by which programs tell it from others; it stays the same.
    pub code: String,
    /// What happened and how to mend it.
    pub detail: String,
    /// The row at fault, counted from 1 after the header.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub row: Option<u64>,
    /// The column at fault.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub column: Option<String>,
}

impl Problem {
    /// A problem with that status and code.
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

    /// The request is at fault.
    pub fn bad_request(code: &str, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, code, detail)
    }

    /// The request is well formed, its content is at fault.
    pub fn unprocessable(code: &str, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, code, detail)
    }

    /// There is no such thing.
    pub fn not_found(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not-found", detail)
    }

    /// It does not go together with what is there.
    pub fn conflict(code: &str, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, code, detail)
    }

    /// No db node answers.
    pub fn unavailable(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", detail)
    }

    /// A fault of ours.
    pub fn internal(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", detail)
    }

    /// The same, at a place in a table.
    pub fn at(self, row: Option<u64>, column: Option<&str>) -> Self {
        Self { row, column: column.map(Into::into), ..self }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = (status, Json(self)).into_response();
        let kind = HeaderValue::from_static("application/problem+json");
        response.headers_mut().insert(header::CONTENT_TYPE, kind);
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

/// The code of the problem that somebody is told who does not speak TLS.
pub(crate) const TLS_ONLY: &str = "tls-only";

/// The code of the problem that a node of another cluster is told.
pub(crate) const OTHER_CLUSTER: &str = "other-cluster";
