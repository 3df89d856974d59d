//! Requests from API handlers to the db nodes, and resolution of names to IDs.

use std::time::Duration;

use axum::http::HeaderValue;
use dml_core::{
    Digest,
    node::{Request, Response},
    record::RecordKind,
};
use dml_net_client::link::LinkError;
use dml_net_protocol::problem::Problem;

use super::state::ApiState;

/// Sends a request to a db node, and converts a refusal into a [`Problem`].
pub(super) async fn db_request(api: &ApiState, request: Request) -> Result<Response, Problem> {
    db_request_as(api, request, None).await
}

/// Sends a request like [`db_request`], and forwards the credential that the user presented.
pub(super) async fn db_request_as(
    api: &ApiState,
    request: Request,
    credential: Option<HeaderValue>,
) -> Result<Response, Problem> {
    let response = api.worker.link.ask_as(&request, credential).await;
    // Invalidate even on failure, because the write may still have taken effect.
    if let Request::Create { .. } | Request::Delete { .. } | Request::Cancel { .. } = request {
        api.cache.invalidate();
    }
    let response = response?;
    if let Response::Refused(refusal) = response { Err(refusal.into()) } else { Ok(response) }
}

/// Returns the error for a response that does not match its request, which indicates a db node of another
/// version.
pub(super) fn unexpected_response() -> Problem {
    LinkError::Garbled("a response that does not match the request").into()
}

pub(super) fn internal_error(error: impl std::fmt::Display) -> Problem {
    Problem::internal(error.to_string())
}

/// Resolves a name, ID or ID prefix to an ID.
pub(super) async fn resolve_id(
    api: &ApiState,
    kind: RecordKind,
    id_or_name: &str,
) -> Result<Digest, Problem> {
    let find = Request::Find { kind, text: id_or_name.into() };
    match db_request(api, find).await {
        Ok(Response::Found(id)) => Ok(id),
        Ok(_) => Err(unexpected_response()),
        Err(mut problem) => {
            if problem.status == 404 {
                problem.detail += &unreachable_hint(api);
            }
            Err(problem)
        }
    }
}

/// Returns `true` if no db node responds, so that further requests are pointless.
pub(super) fn is_disconnected(api: &ApiState) -> bool {
    api.worker.link.nodes().iter().all(|(_, _, active, _)| !active)
}

/// Time after which a silent db node is considered permanently lost, along with its data.
pub const DB_NODE_EXPIRY: Duration = Duration::from_secs(7 * 24 * 3600);

/// Returns a suffix for "not found" messages if some db nodes are unreachable, or else an empty string.
pub(super) fn unreachable_hint(api: &ApiState) -> String {
    let nodes = api.worker.link.nodes();
    let nodes = match nodes.iter().filter(|(_, _, active, age)| !active && *age < DB_NODE_EXPIRY).count() {
        0 => return String::new(),
        1 => "1 node is".into(),
        count => format!("{count} nodes are"),
    };
    format!(" on the reachable db nodes; {nodes} unreachable and may have it")
}

/// Maximum number of concurrent fetches for one response, such as the items of a page.
pub(super) const FETCH_CONCURRENCY: usize = 16;
