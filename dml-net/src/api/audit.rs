//! Turns requests into audit events, by the declarations of their routes.
//!
//! An event takes the path's parameters, and listed fields of the query and the response. It takes nothing from headers,
//! request bodies or error messages, which may hold secrets and rows.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use axum::{
    body::{Body, HttpBody, to_bytes},
    extract::{ConnectInfo, Query, RawPathParams, Request, State, rejection::RawPathParamsRejection},
    http::{Extensions, Method, Uri, request::Parts},
    middleware::Next,
    response::{IntoResponse, Response},
};
use dml_core::Digest;
use dml_net_protocol::{
    audit::is_icon,
    format::plain_value,
    problem::{Problem, ProblemCode},
    routes::INTERFACE_HEADER,
    view::{AuditEvent, AuditOutcome},
};
use dml_net_services::Requester;
use dml_net_worker::audit::{AuditTrail, Findings, RequestScope, note, update};
use serde_json::{Value, value::RawValue};

const QUERY_FIELDS: [&str; 4] = ["name", "version", "reader", "key"];

const RESPONSE_FIELDS: [&str; 12] = [
    "id",
    "name",
    "label",
    "node",
    "version",
    "owner",
    "scope",
    "dataset",
    "model",
    "deployment",
    "workflow",
    "dry_run",
];

/// The details that can name the resource, in order of preference.
const RESOURCE_FIELDS: [&str; 6] = ["name", "label", "node", "key", "id", "owner"];

/// The size beyond which a response is not searched for [`RESPONSE_FIELDS`].
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// The source of a request. One from within the worker has it as an extension.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    via: &'static str,
    address: Option<IpAddr>,
}

impl Origin {
    pub(super) const WORKFLOW: Self = Self { via: "workflow", address: None };

    pub(super) fn console(page: &Request) -> Self {
        Self { via: "console", ..Self::of(page.extensions()) }
    }

    fn of(extensions: &Extensions) -> Self {
        let address = extensions.get::<ConnectInfo<SocketAddr>>().map(|peer| peer.0.ip().to_canonical());
        extensions.get::<Self>().copied().unwrap_or(Self { via: "api", address })
    }
}

/// The properties of a route that decide how it is audited.
#[derive(Clone, Copy)]
pub(super) enum Subject {
    /// A declared operation. Unless it is a change, only refusals and sign-ins are recorded.
    Operation {
        path: &'static str,
        is_change: bool,
    },
    /// A page of the console. Once it is admitted, its calls of the API are recorded instead.
    Page,
    Undeclared,
}

/// Records a request if it is a change, a refusal or a sign-in. This layer must be outside of authentication.
pub(super) async fn observe(
    State((trail, subject)): State<(Arc<AuditTrail>, Subject)>,
    parameters: Result<RawPathParams, RawPathParamsRejection>,
    request: Request,
    next: Next,
) -> Response {
    let is_console = match subject {
        Subject::Page => true,
        Subject::Operation { path, .. } if path.starts_with("/login") || path == "/logout" => true,
        // The console's script uploads through the API.
        Subject::Operation { .. } | Subject::Undeclared => {
            request.headers().get(INTERFACE_HEADER).is_some_and(|client| client == "console")
        }
    };
    let mut observation = Observation {
        trail,
        subject,
        origin: if is_console { Origin::console(&request) } else { Origin::of(request.extensions()) },
        method: request.method().clone(),
        uri: request.uri().clone(),
        parameters: parameters.ok(),
        scope: RequestScope::default(),
        is_finished: false,
    };
    let handling = async move {
        if let Some(user) = request.extensions().get::<Requester>() {
            identify(user);
        }
        next.run(request).await
    };
    let response = observation.scope.clone().enter(handling).await;
    if observation.finish(&response) {
        let outcome = AuditOutcome::of_status(response.status().as_u16());
        observation.trail.commit(outcome).await;
    }
    response
}

/// States the user for whom the current request was admitted.
pub(super) fn identify(user: &Requester) {
    update(|findings| set_user(&mut findings.event, user));
}

/// Notes what a change has created or selected. This layer must be inside of compression.
pub(super) async fn note_result(response: Response) -> Response {
    let is_buffered =
        response.body().size_hint().exact().is_some_and(|size| size <= MAX_RESPONSE_BYTES as u64);
    if !response.status().is_success() || !is_buffered {
        return response;
    }
    let (head, body) = response.into_parts();
    let bytes = match to_bytes(body, MAX_RESPONSE_BYTES).await {
        Ok(bytes) => bytes,
        Err(error) => return Problem::internal(error.to_string()).into_response(),
    };
    note_fields(&bytes);
    Response::from_parts(head, Body::from(bytes))
}

fn note_fields(json: &[u8]) {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(json).unwrap_or_default();
    for name in RESPONSE_FIELDS {
        let value = fields.get(name).and_then(|value| serde_json::from_str::<Value>(value.get()).ok());
        if let Some(value @ (Value::String(_) | Value::Number(_) | Value::Bool(true))) = value {
            note(name, plain_value(&value));
        }
    }
}

/// Returns the event for a request that the HTTP server refused before routing it.
pub(crate) fn unrouted_refusal(request: &Parts, problem: &Problem) -> AuditEvent {
    let Origin { via, address } = Origin::of(&request.extensions);
    AuditEvent {
        address: address.map(|address| address.to_string()),
        via: via.into(),
        action: request.method.to_string(),
        resource: Some(request.uri.path().into()),
        outcome: AuditOutcome::Refused,
        status: Some(problem.status),
        code: Some(problem.code.clone()),
        ..AuditEvent::default()
    }
}

fn set_user(event: &mut AuditEvent, user: &Requester) {
    event.owner = Some(user.actor.owner.clone());
    event.user = Some(user.actor.name.clone());
    event.credential.clone_from(&user.credential);
}

/// A request in progress.
struct Observation {
    trail: Arc<AuditTrail>,
    subject: Subject,
    origin: Origin,
    method: Method,
    uri: Uri,
    parameters: Option<RawPathParams>,
    scope: RequestScope,
    is_finished: bool,
}

impl Observation {
    /// Returns `true` if the response caused an event.
    fn finish(&mut self, response: &Response) -> bool {
        self.is_finished = true;
        let Findings { mut event, concealed } = self.scope.take();
        let status = response.status().as_u16();
        let is_concealed = status == 404 && concealed.is_some();
        event.outcome = if is_concealed { AuditOutcome::Refused } else { AuditOutcome::of_status(status) };
        // A response names the user who signed in, or who was recognized and turned away.
        let named_user = response.extensions().get::<Requester>();
        let is_refused = event.outcome == AuditOutcome::Refused;
        let is_recorded = match self.subject {
            Subject::Operation { .. } => is_refused || self.is_admitted_change(&event),
            Subject::Page | Subject::Undeclared => {
                is_refused && event.user.is_none() && !is_icon(self.uri.path())
            }
        };
        if !is_recorded && named_user.is_none() {
            return false;
        }
        if let Some(user) = named_user {
            set_user(&mut event, user);
        }
        event.resource = concealed.filter(|_| status == 404);
        event.status = Some(status);
        event.code = response.extensions().get::<ProblemCode>().map(|code| code.0.clone());
        self.record(event);
        true
    }

    fn is_admitted_change(&self, event: &AuditEvent) -> bool {
        matches!(self.subject, Subject::Operation { is_change: true, .. }) && event.user.is_some()
    }

    fn record(&self, mut event: AuditEvent) {
        event.via = self.origin.via.into();
        event.address = self.origin.address.map(|address| address.to_string());
        if let Subject::Operation { path, .. } = self.subject {
            event.action = format!("{} {}", self.method, path.replace('*', ""));
            self.add_parameters(&mut event);
        } else {
            event.action = self.method.to_string();
            event.resource = Some(self.uri.path().into());
        }
        self.trail.record(&event);
    }

    fn add_parameters(&self, event: &mut AuditEvent) {
        for (name, value) in self.parameters.iter().flat_map(RawPathParams::iter) {
            if event.resource.is_none() && RESOURCE_FIELDS.contains(&name) {
                event.resource = Some(value.into());
            }
            event.details.entry(name.into()).or_insert_with(|| value.into());
        }
        if let Ok(Query(query)) = Query::<Vec<(String, String)>>::try_from_uri(&self.uri) {
            event.details.extend(query.into_iter().filter(|(name, _)| QUERY_FIELDS.contains(&name.as_str())));
        }
        // Clients resolve a name before they act on it, but the name is what a reader knows.
        let is_full_id =
            |text: &String| text.parse::<Digest>().is_ok() && event.details.get("id") == Some(text);
        if event.resource.as_ref().is_none_or(is_full_id) {
            event.resource = RESOURCE_FIELDS.iter().find_map(|name| event.details.remove(*name));
        }
        for name in ["name", "id"] {
            if event.details.get(name) == event.resource.as_ref() {
                event.details.remove(name);
            }
        }
    }
}

/// A client must not escape the trail by disconnecting while its change is on the way to the db nodes.
impl Drop for Observation {
    fn drop(&mut self) {
        if self.is_finished || tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let event = self.scope.take().event;
        if self.is_admitted_change(&event) {
            self.record(event);
        }
    }
}
