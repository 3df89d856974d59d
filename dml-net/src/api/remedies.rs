//! Rewords the remedies in a response for its route and its client.
//!
//! This works on the encoded response, because services cache the JSON of a resource for all clients.

use axum::{
    body::{Body, Bytes, HttpBody, to_bytes},
    extract::Request,
    http::{HeaderValue, Uri, header},
    response::{IntoResponse, Response},
};
use dml_net_protocol::{
    problem::Problem,
    remedies::{
        Interface,
        OptionGroup::{self, MaxFailed, Reading, StrictInputs, Training, Upload},
        Syntax,
    },
    routes::INTERFACE_HEADER,
    view::{Note, TablePreview},
};
use futures_util::TryStreamExt;
use memchr::memmem;

use super::note_headers::{self, PredictionNotes};

/// The start of the notes in a document. Inside a JSON string, its quotes would be escaped.
const NOTES_KEY: &[u8] = b"\"notes\":";

/// The parts of a request that determine the wording of its response.
pub(super) struct Wording {
    uri: Uri,
    client: Option<HeaderValue>,
}

impl Wording {
    pub(super) fn of(request: &Request) -> Self {
        Self { uri: request.uri().clone(), client: request.headers().get(INTERFACE_HEADER).cloned() }
    }

    /// Rewords the notes or the problem in a response, and adds the headers for the notes of a prediction.
    pub(super) async fn apply(self, mut response: Response) -> Response {
        let predicted = response.extensions_mut().remove::<PredictionNotes>();
        if response.status().is_success() && predicted.is_none() && has_data(self.uri.path()) {
            return response;
        }
        let interface = self.interface();
        let media_type = response.headers().get(header::CONTENT_TYPE).cloned();
        let media_type = media_type.as_ref().map_or(&[][..], HeaderValue::as_bytes);
        // A streamed table has no place for notes, and is too large to buffer.
        let is_streamed = predicted.is_some() && response.body().size_hint().exact().is_none();
        // An evaluation has its notes in both places.
        let needs_headers =
            is_streamed || media_type != b"application/json" || self.uri.path().ends_with("/evaluate");
        if let Some(PredictionNotes(notes)) = predicted.filter(|_| needs_headers) {
            let worded = interface.map(|interface| interface.notes(&notes));
            note_headers::insert(response.headers_mut(), &worded.unwrap_or(notes));
        }
        let Some(interface) = interface.filter(|_| !is_streamed) else { return response };
        match media_type {
            b"application/json" if self.uri.path() == "/v1/table-previews" => {
                rewrite(response, |json| reword_preview(json, interface)).await
            }
            b"application/json" => rewrite(response, |json| reword_notes(json, interface)).await,
            b"application/problem+json" => rewrite(response, |json| reword_problem(json, interface)).await,
            b"text/event-stream" | b"application/jsonl" => {
                // Each chunk is one event.
                let reword = move |event: Bytes| reword_notes(&event, interface).map_or(event, Bytes::from);
                response.map(|body| Body::from_stream(body.into_data_stream().map_ok(reword)))
            }
            _ => response,
        }
    }

    /// Returns `None` if the messages stay as they are written.
    fn interface(&self) -> Option<Interface> {
        let path = self.uri.path();
        let (syntax, accepted) = route_options(path)?;
        Some(match self.client.as_ref().and_then(|client| client.to_str().ok()) {
            Some("cli") => return None,
            Some("console") => Interface::console(),
            // Many methods upload a table, but only one takes reading options.
            Some("python") if path.starts_with("/v1/datasets") => Interface::new(Syntax::Python, &[Upload]),
            Some("python") if path.starts_with("/v1/ml-distributed") => Interface::new(Syntax::Python, &[]),
            Some("python") => Interface::new(Syntax::Python, accepted),
            Some("scikit-learn") => Interface::new(Syntax::Python, &[OptionGroup::Estimator]),
            _ => Interface::new(syntax, accepted),
        })
    }
}

/// Returns the options of the request that a route's remedies refer to, or `None` if the route has no remedies.
fn route_options(path: &str) -> Option<(Syntax, &'static [OptionGroup])> {
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    Some(match segments[..] {
        ["v1", "models", name] if name.ends_with(":predict") => (Syntax::Query, &[]),
        ["v1", "models", _, "compare"] => (Syntax::Json, &[Upload, MaxFailed]),
        ["v2" | "kserve", ..] | ["v1", "deployments", _, "invocations"] => (Syntax::Query, &[]),
        ["v1", "datasets" | "table-previews"]
        | ["v1", "datasets", _]
        | ["v1", "deployments", _, "outcomes"] => (Syntax::Query, &[Reading]),
        ["v1", "models" | "deployments", _, "predict" | "inputs"]
        | ["v1", "model-files" | "ml-distributed", "predict"] => (Syntax::Query, &[Reading, MaxFailed]),
        ["v1", "deployments", _, "tasks"] | ["v1", "tasks", ..] => (Syntax::Json, &[Reading, MaxFailed]),
        ["v1", "datasets", _, "retype"] => (Syntax::Json, &[Upload]),
        ["v1", "predictions", ..] => (Syntax::Json, &[Upload, MaxFailed]),
        ["v1", "trainings" | "studies", ..] => (Syntax::Json, &[Upload, Training]),
        ["v1", "models" | "ml-distributed", ..] => (Syntax::Json, &[Upload]),
        ["v1", "deployments"] | ["v1", "deployments", _] => (Syntax::Json, &[StrictInputs]),
        ["v1", "deployments" | "registry", ..] => (Syntax::Json, &[]),
        _ => return None,
    })
}

/// Returns `true` if a route responds with rows or a file, which must be neither buffered nor changed.
fn has_data(path: &str) -> bool {
    let Some((parent, action)) = path.rsplit_once('/') else { return false };
    if parent.ends_with("/v1/models") && action.ends_with(":predict") {
        return true;
    }
    if parent.contains("/v1/trainings/") && action == "predictions" {
        return true;
    }
    // A resource may be named like an action.
    let is_name = matches!(parent, "/v1/datasets" | "/v1/trainings" | "/v1/studies" | "/v1/deployments");
    !is_name
        && matches!(
            action,
            "predict" | "invocations" | "infer" | "rows" | "results" | "content" | "download" | "log"
        )
}

/// Replaces the body with the result of `change`, if it has one.
async fn rewrite(response: Response, change: impl FnOnce(&[u8]) -> Option<Vec<u8>>) -> Response {
    let (mut head, body) = response.into_parts();
    let body = match to_bytes(body, usize::MAX).await {
        Ok(body) => body,
        Err(error) => return Problem::internal(error.to_string()).into_response(),
    };
    let Some(changed) = change(&body) else { return Response::from_parts(head, body.into()) };
    head.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(head, changed.into())
}

fn reword_problem(json: &[u8], interface: Interface) -> Option<Vec<u8>> {
    let problem: Problem = serde_json::from_slice(json).ok()?;
    let detail = Some(interface.error(&problem.detail)).filter(|detail| *detail != problem.detail)?;
    serde_json::to_vec(&Problem { detail, ..problem }).ok()
}

fn reword_preview(json: &[u8], interface: Interface) -> Option<Vec<u8>> {
    let mut preview: TablePreview = serde_json::from_slice(json).ok()?;
    preview.notes = interface.notes(&preview.notes);
    if let Some(error) = &mut preview.error {
        error.detail = interface.error(&error.detail);
    }
    serde_json::to_vec(&preview).ok()
}

/// Rewords every list of notes, and keeps all other bytes. Returns `None` if nothing changes.
fn reword_notes(json: &[u8], interface: Interface) -> Option<Vec<u8>> {
    let mut changed = Vec::new();
    let mut copied = 0;
    for start in memmem::find_iter(json, NOTES_KEY).map(|key| key + NOTES_KEY.len()) {
        let mut values = serde_json::Deserializer::from_slice(&json[start..]).into_iter::<Vec<Note>>();
        let Some(Ok(notes)) = values.next() else { continue };
        let worded = interface.notes(&notes);
        if worded != notes {
            changed.extend_from_slice(json.get(copied..start)?);
            changed.extend(serde_json::to_vec(&worded).ok()?);
            copied = start + values.byte_offset();
        }
    }
    (copied > 0).then(|| [&changed[..], &json[copied..]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn streamed_json_has_its_notes_in_headers_and_is_not_buffered() {
        let rows = Body::from_stream(futures_util::stream::iter([Ok::<_, std::io::Error>("[]")]));
        let response = ([(header::CONTENT_TYPE, "application/json")], rows).into_response();
        let response = note_headers::attach(response, &[Note::warning("failed-rows", "1 row failed")]);
        let wording = Wording { uri: Uri::from_static("/v1/ml-distributed/predict"), client: None };
        let response = wording.apply(response).await;
        assert_eq!(response.headers()["dml-warnings"], "1 row failed");
        assert_eq!(response.body().size_hint().exact(), None);
    }
}
