//! The processing that all requests from outside the worker have in common.

use std::sync::Arc;

use axum::{
    Extension,
    extract::{Request, State},
    http::{Method, header},
    middleware::Next,
    response::{IntoResponse, Response},
};
use dml_core::ErrorCode;
use dml_net_protocol::{permission::Permission, problem::Problem};
use dml_net_services::Services;
use dml_net_transport::{
    gzip,
    identity::Caller,
    server::{BodyBudget, MountPath},
};

use super::{access, audit, mlflow_json, online, range, remedies::Wording};

/// The middleware's state, which all routes of a worker share.
pub(super) struct Gate {
    services: Services,
    body_budget: BodyBudget,
}

impl Gate {
    pub(super) fn new(services: Services, body_budget: BodyBudget) -> Arc<Self> {
        Arc::new(Self { services, body_budget })
    }
}

/// Charges a request of the console or of a step to the memory budget.
pub(super) async fn charge(State(gate): State<Arc<Gate>>, request: Request, next: Next) -> Response {
    gate.body_budget.answer(request, next).await
}

/// Applies authorization, preconditions, the body memory budget, the wording of remedies, ETags and compression to every request.
///
/// These share one middleware because axum clones each layer, with everything below it, for every request.
pub(super) async fn handle(
    State((gate, permission)): State<(Arc<Gate>, Permission)>,
    caller: Option<Extension<Caller>>,
    mut request: Request,
    next: Next,
) -> Response {
    let is_inference_protocol = online::is_protocol_path(request.method(), request.uri().path());
    let is_tracking = mlflow_json::is_mlflow_path(request.uri().path());
    let head = (request.method(), request.headers());
    let requester =
        match access::authorize(&gate.services, permission, caller, request.extensions(), head).await {
            Ok(requester) => requester,
            Err(rejection) if is_inference_protocol => return online::add_error_field(rejection).await,
            Err(rejection) if is_tracking => return mlflow_json::add_error_code(rejection).await,
            Err(rejection) => return rejection,
        };
    if permission != Permission::Public {
        audit::identify(&requester);
    }
    let headers = request.headers();
    let is_get = request.method() == Method::GET;
    let etags = [header::IF_MATCH, header::IF_NONE_MATCH].map(|name| headers.get(name).cloned());
    let accepts_gzip = gzip::is_accepted(headers);
    if !is_get {
        if request.method() != Method::HEAD && headers.get(header::IF_MATCH).is_some_and(|etags| etags != "*")
        {
            let detail =
                "this route cannot evaluate If-Match, so the request was not performed: omit the header";
            return Problem::of(ErrorCode::Changed, detail).into_response();
        }
        // Range is only defined for GET (RFC 9110, section 14.2).
        request.headers_mut().remove(header::RANGE);
    }
    let mount_path = MountPath::of(request.uri(), request.extensions());
    let wording = Wording::of(&request);
    request.extensions_mut().insert(requester);
    let response = gate.body_budget.answer(request, next).await;
    let response = wording.apply(response).await;
    if is_inference_protocol && !response.status().is_success() {
        // Not compressed, because tritonclient decompresses only successful responses.
        return online::add_error_field(response).await;
    }
    if is_tracking && !response.status().is_success() {
        return mlflow_json::add_error_code(response).await;
    }
    let mut response = access::limit_stream(&gate.services, response);
    mount_path.prepend_to_location(&mut response);
    if is_get {
        response = range::with_etag(response, etags, accepts_gzip).await;
    }
    // Compress last, so that the ETag is computed from the uncompressed body.
    gzip::compress(response, accepts_gzip).await
}
