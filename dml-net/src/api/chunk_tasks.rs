//! The route on which a worker takes a chunk of another worker's request.

use axum::{
    body::Bytes,
    extract::Path,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use dml_net_protocol::problem::Problem;

use super::call::Call;

pub(super) const PATH: &str = "/v1/assistance/{release}/{kind}";

/// Responds without content if the worker declines, which is no error.
pub(super) async fn run(
    Call(services, worker): Call,
    Path((release, kind)): Path<(String, String)>,
    request: Bytes,
) -> Result<Response, Problem> {
    let result = services.run_chunk_task(&worker, &release, &kind, request).await?;
    Ok(result.map_or_else(|| StatusCode::NO_CONTENT.into_response(), IntoResponse::into_response))
}
