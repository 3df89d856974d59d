//! The users' REST API, on every worker. It stores nothing durably: the db nodes are the source of truth.

mod access;
mod cache;
mod datasets;
mod decompress;
mod deletion;
mod ensembles;
mod extract;
mod idempotency;
mod logs;
mod long_running;
mod lookup;
mod model_loader;
mod models;
mod negotiation;
mod nodes;
mod openapi;
mod pagination;
mod predictions;
mod range;
mod revocations;
pub(crate) mod state;
mod studies;
mod table_body;
mod tokens;
mod training_options;
mod training_status;
mod trainings;
mod upload_permits;

use std::time::Duration;

use axum::{
    Extension, Router,
    extract::{DefaultBodyLimit, Request as HttpRequest, State},
    http::{Method, header},
    middleware::Next,
    response::{IntoResponse, Response as HttpResponse},
    routing::{delete, get, post},
};
use dml_core::record::Kind;

use self::{
    deletion::remove, extract::MAX_BODY_BYTES, predictions::PredictionSnapshot, state::ApiState,
    studies::StudySnapshot, training_status::TrainingSnapshot,
};
use crate::{
    protocol::{problem::Problem, routes},
    transport::{gzip, identity::Caller},
    worker::metrics,
};

pub use lookup::DB_NODE_EXPIRY;

/// The routes of a worker.
pub(crate) fn router(api: ApiState) -> Router {
    Router::new()
        .route("/v1/datasets", get(datasets::list))
        .route(
            "/v1/datasets/{id}",
            get(datasets::show).delete(|api, id, by| remove(api, Kind::Dataset, id, by)),
        )
        .route("/v1/datasets/{id}/rows", get(datasets::rows))
        .route("/v1/datasets/{id}/content", get(datasets::content))
        .route("/v1/trainings", post(trainings::create).get(long_running::list::<TrainingSnapshot>))
        .route(
            "/v1/trainings/{id}",
            get(long_running::show::<TrainingSnapshot>)
                .delete(|api, id, by| remove(api, Kind::Training, id, by)),
        )
        .route("/v1/trainings/{id}/events", get(long_running::events::<TrainingSnapshot>))
        .route("/v1/trainings/{id}/cancel", post(long_running::cancel::<TrainingSnapshot>))
        .route("/v1/studies", post(studies::create).get(long_running::list::<StudySnapshot>))
        .route(
            "/v1/studies/{id}",
            get(long_running::show::<StudySnapshot>).delete(|api, id, by| remove(api, Kind::Study, id, by)),
        )
        .route("/v1/studies/{id}/events", get(long_running::events::<StudySnapshot>))
        .route("/v1/studies/{id}/trials", get(studies::trials))
        .route("/v1/studies/{id}/cancel", post(long_running::cancel::<StudySnapshot>))
        .route("/v1/kinds", get(models::kinds))
        .route("/v1/models", get(models::list))
        .route("/v1/models/{id}", get(models::show))
        .route("/v1/models/{id}/download", get(models::download))
        .route("/v1/models/{id}/evaluate", post(models::evaluate))
        .route("/v1/models/{id}/predict", post(models::predict))
        .route("/v1/ml-distributed/fit", post(ensembles::fit))
        .route("/v1/ml-distributed/evaluate", post(ensembles::evaluate))
        .route("/v1/ml-distributed/predict", post(ensembles::predict))
        .route("/v1/predictions", post(predictions::create).get(predictions::list))
        .route(
            "/v1/predictions/{id}",
            get(long_running::show::<PredictionSnapshot>)
                .delete(|api, id, by| remove(api, Kind::Prediction, id, by)),
        )
        .route("/v1/predictions/{id}/events", get(long_running::events::<PredictionSnapshot>))
        .route("/v1/predictions/{id}/results", get(predictions::results))
        .route("/v1/revocations", post(revocations::create).get(revocations::list))
        .route("/v1/tokens", post(tokens::create).get(tokens::list))
        .route("/v1/tokens/{id}", delete(tokens::delete))
        .route("/v1/nodes", get(nodes::list))
        .route("/v1/routing/{id}", get(nodes::route))
        .route("/v1/logs", get(logs::list))
        .route(routes::METRICS, get(async |State(api): State<ApiState>| metrics::page(&api.worker)))
        .route("/openapi.json", get(openapi::document))
        .route("/healthz", get(async || "alive\n"))
        .route("/readyz", get(nodes::ready))
        .fallback(async || Problem::not_found("there is no such route"))
        .method_not_allowed_fallback(async || {
            let status = axum::http::StatusCode::METHOD_NOT_ALLOWED;
            Problem::new(status, "method-not-allowed", "this route does not take this method")
        })
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        // It takes tables as they come, of any size.
        .route("/v1/datasets", post(datasets::create).layer(DefaultBodyLimit::disable()))
        .with_state(api)
}

/// What every request goes through, and its answer. It is one step: of each layer axum makes a copy for every request, with
/// all that lies below it.
pub(crate) async fn middleware(
    State(api): State<ApiState>,
    caller: Option<Extension<Caller>>,
    mut request: HttpRequest,
    next: Next,
) -> HttpResponse {
    let asked = (request.method(), request.uri().path(), request.headers());
    if let Some(refusal) = access::reject_unauthorized(&api, caller, asked).await {
        return refusal;
    }
    let (asked, is_get) = (request.headers(), request.method() == Method::GET);
    let tags = [header::IF_MATCH, header::IF_NONE_MATCH].map(|name| asked.get(name).cloned());
    let is_packed = gzip::is_accepted(asked);
    if !is_get {
        if request.method() != Method::HEAD && asked.get(header::IF_MATCH).is_some_and(|tags| tags != "*") {
            let detail = "this route compares no tags, and does nothing rather than something else: leave If-Match out";
            return Problem::new(axum::http::StatusCode::PRECONDITION_FAILED, "changed", detail)
                .into_response();
        }
        // It has a meaning for GET alone (RFC 9110, section 14.2).
        request.headers_mut().remove(header::RANGE);
    }
    let answer = api.body_budget.answer(request, next).await;
    let mut answer = access::limit_stream_lifetime(&api, answer);
    if is_get {
        answer = range::with_etag(answer, tags).await;
    }
    gzip::compress(answer, is_packed)
}

#[doc(hidden)]
#[deprecated(note = "renamed to `DB_NODE_EXPIRY`")]
pub const GONE: Duration = DB_NODE_EXPIRY;
