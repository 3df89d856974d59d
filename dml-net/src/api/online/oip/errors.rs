//! Errors in the form that the protocol's clients read.

use axum::{
    body::{Body, to_bytes},
    http::{HeaderValue, Method, header},
    response::Response,
};
use dml_net_protocol::{inference::InferenceError, problem::Problem};

/// Returns `true` for the paths of the Open Inference Protocol and of KServe V1.
pub(crate) fn is_protocol_path(method: &Method, path: &str) -> bool {
    let is_model = path.strip_prefix("/v1/models/").is_some_and(|name| !name.contains('/'));
    let is_v1 = path.starts_with("/kserve/") || is_model && method == Method::POST;
    is_v1 || path == "/v2" || path.starts_with("/v2/")
}

/// Adds the field `error` to problem details. The media type becomes `application/json`, without which KServe's client
/// drops the message. This works on the response, so that it covers the errors of routing and authorization too.
pub(crate) async fn add_error_field(response: Response) -> Response {
    if response.headers().get(header::CONTENT_TYPE).is_none_or(|value| value != "application/problem+json") {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let extended = serde_json::from_slice(&body).and_then(|problem: Problem| {
        serde_json::to_vec(&InferenceError { error: problem.detail.clone(), problem })
    });
    head.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    head.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(head, extended.map_or(Body::from(body), Body::from))
}
