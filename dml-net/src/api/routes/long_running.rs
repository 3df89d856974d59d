//! The parameters and responses that the operations on trainings, studies and batch predictions share.

use std::{convert::Infallible, time::Duration};

use axum::{
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response, Sse, sse::Event},
};
use dml_core::{Digest, RecordKind};
use dml_net_protocol::{json::Json, problem::Problem};
use dml_net_services::trainings::{Update, Updates};
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};

use crate::api::{extract::parse_wait, negotiation::negotiate};

/// The description of the parameter `wait`.
pub(super) const WAIT: &str = "Wait until it ends, for at most this duration, such as `30s`.";

/// The query parameter that sets how long to wait for a resource to finish.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WaitQuery {
    wait: Option<String>,
}

impl WaitQuery {
    pub(super) fn duration(&self) -> Result<Duration, Problem> {
        self.wait.as_deref().map_or(Ok(Duration::ZERO), parse_wait)
    }
}

/// Builds a 202 response with the location of the resource.
pub(super) fn accepted(kind: RecordKind, id: Digest, body: impl Serialize) -> Response {
    // A relative location stays correct when the API is nested under a prefix.
    let location = format!("{}/{id}", kind.plural());
    (StatusCode::ACCEPTED, [(header::LOCATION, location)], Json(body)).into_response()
}

/// Returns the ID of the last event that the client received. Fails if it does not accept server-sent events.
pub(super) fn last_event_id(headers: &HeaderMap) -> Result<Option<String>, Problem> {
    negotiate(headers, &["text/event-stream"])?;
    Ok(headers.get("last-event-id").and_then(|id| id.to_str().ok()).map(String::from))
}

/// Encodes updates as server-sent events (WHATWG HTML, section 9.2).
pub(super) fn event_stream(kind: RecordKind, updates: Option<Updates>) -> Response {
    // Status 204 stops a browser from reconnecting.
    let Some(updates) = updates else { return StatusCode::NO_CONTENT.into_response() };
    let events = updates.map(move |update| match update {
        Update::Changed { id, json } => Event::default().id(id).event(kind.name()).data(json),
        Update::Unchanged => Event::default().comment(""),
        Update::Failed(problem) => {
            let json = serde_json::to_string(&problem).expect("problems have string keys");
            Event::default().event("problem").data(json)
        }
    });
    ([(header::CACHE_CONTROL, "no-store")], Sse::new(events.map(Ok::<_, Infallible>))).into_response()
}
