//! Requests from API handlers to the db nodes, and resolution of names to IDs.

use std::time::Duration;

use axum::http::HeaderValue;
use dml_core::{
    Digest,
    node::{Request, Response},
    record::Kind,
};

use super::state::ApiState;
use crate::{link::LinkError, protocol::problem::Problem};

/// Asks a db node; a refusal becomes a problem.
pub(super) async fn db_request(api: &ApiState, request: Request) -> Result<Response, Problem> {
    db_request_as(api, request, None).await
}

/// The same for a user who has shown this to the worker.
pub(super) async fn db_request_as(
    api: &ApiState,
    request: Request,
    shown: Option<HeaderValue>,
) -> Result<Response, Problem> {
    let response = api.worker.link.ask_as(&request, shown).await;
    if let Request::Create { .. } | Request::Delete { .. } | Request::Cancel { .. } = request {
        api.cache.invalidate();
    }
    let response = response?;
    if let Response::Refused(refusal) = response { Err(refusal.into()) } else { Ok(response) }
}

/// The answer was of another kind than the question: a db node of another version.
pub(super) fn unexpected_response() -> Problem {
    LinkError::Garbled("the answer to another question").into()
}

/// The id of what a user named.
pub(super) async fn resolve_id(api: &ApiState, kind: Kind, text: &str) -> Result<Digest, Problem> {
    let find = Request::Find { kind, text: text.into() };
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

/// Whether no db node answers: nothing else need be asked.
pub(super) fn is_disconnected(api: &ApiState) -> bool {
    api.worker.link.nodes().iter().all(|(_, _, active, _)| !active)
}

/// A db node that has been silent for a week is held for gone, with all that it had.
pub const DB_NODE_EXPIRY: Duration = Duration::from_secs(7 * 24 * 3600);

/// What is to be said after "there is no such thing" while db nodes are missing.
pub(super) fn unreachable_hint(api: &ApiState) -> String {
    let nodes = api.worker.link.nodes();
    let nodes = match nodes.iter().filter(|(_, _, active, age)| !active && *age < DB_NODE_EXPIRY).count() {
        0 => return String::new(),
        1 => "one does".into(),
        count => format!("{count} do"),
    };
    format!(" on the db nodes that answer; {nodes} not, and may have it")
}

/// How many things of a page are asked for at a time.
pub(super) const FETCH_CONCURRENCY: usize = 16;
