//! The public REST API, served by every worker. It stores nothing durably: the db nodes are the source of
//! truth.

mod access;
mod activity;
mod admission;
mod annotations;
mod backlog;
mod backup;
mod baseline;
mod cache;
mod cluster_changes;
mod credential_cache;
mod dataset_record;
mod datasets;
mod deletion;
mod deployments;
mod download;
mod ensembles;
mod extract;
mod feature_sets;
mod idempotency;
mod import;
mod leaderboard;
mod log_search;
mod logs;
mod long_running;
mod lookup;
mod model_files;
mod model_loader;
mod model_resolution;
mod models;
mod names;
mod negotiation;
mod nodes;
mod openapi;
mod output_options;
mod pagination;
mod predictions;
mod range;
mod recipe_options;
mod recipe_version;
mod record_annotations;
mod requester;
mod resolved_model;
mod revocations;
mod rows;
mod rows_body;
mod scan;
pub(crate) mod state;
mod stored_report;
mod studies;
mod study_status;
mod table_query;
mod tokens;
mod training_notes;
mod training_options;
mod training_status;
mod trainings;
mod upload;
mod upload_permits;
mod workflows;

use std::time::Duration;

use axum::{
    Extension, Router,
    extract::{DefaultBodyLimit, Request as HttpRequest, State},
    http::{Method, header},
    middleware::Next,
    response::{IntoResponse, Response as HttpResponse},
    routing::{delete, get, post, put},
};
use dml_core::{ErrorCode, record::RecordKind};
use dml_net_protocol::{problem::Problem, routes};
use dml_net_transport::{gzip, identity::Caller, server::MountPath, telemetry::metrics::MetricsPage};
use dml_net_worker::metrics;

use self::{
    deletion::remove, deployments::online, extract::MAX_BODY_BYTES, names::ledger::UserLedger,
    predictions::PredictionSnapshot, state::ApiState, study_status::StudySnapshot,
    training_status::TrainingSnapshot,
};

pub use lookup::DB_NODE_EXPIRY;
pub(crate) use requester::client_for;

/// Builds the router for a worker's REST API.
pub(crate) fn router(api: ApiState) -> Router {
    Router::new()
        .route("/v1/datasets", get(datasets::list))
        .route(
            "/v1/datasets/{id}",
            get(datasets::show).delete(|api, id, query| remove(api, RecordKind::Dataset, id, query)),
        )
        .route("/v1/datasets/{id}/rows", get(rows::of_dataset))
        .route("/v1/datasets/{id}/content", get(datasets::content))
        .route("/v1/datasets/{id}/notes", put(datasets::replace_notes))
        .route("/v1/trainings", post(trainings::create).get(long_running::list::<TrainingSnapshot>))
        .route(
            "/v1/trainings/{id}",
            get(long_running::show::<TrainingSnapshot>)
                .delete(|api, id, query| remove(api, RecordKind::Training, id, query)),
        )
        .route("/v1/trainings/{id}/events", get(long_running::events::<TrainingSnapshot>))
        .route("/v1/trainings/{id}/cancel", post(long_running::cancel::<TrainingSnapshot>))
        .route("/v1/studies", post(studies::create).get(long_running::list::<StudySnapshot>))
        .route(
            "/v1/studies/{id}",
            get(long_running::show::<StudySnapshot>)
                .delete(|api, id, query| remove(api, RecordKind::Study, id, query)),
        )
        .route("/v1/studies/{id}/events", get(long_running::events::<StudySnapshot>))
        .route("/v1/studies/{id}/trials", get(study_status::trials))
        .route("/v1/studies/{id}/cancel", post(long_running::cancel::<StudySnapshot>))
        .route("/v1/kinds", get(models::kinds))
        .route("/v1/models", get(models::list))
        .route("/v1/models/{id}", get(models::show))
        .route("/v1/models/{id}/download", get(models::download))
        .route("/v1/models/{id}/evaluate", post(models::evaluate))
        .route("/v1/models/{id}/check", get(models::check))
        .route("/v1/models/{id}/predict", post(models::predict))
        .route("/v1/ml-distributed/fit", post(ensembles::fit))
        .route("/v1/ml-distributed/evaluate", post(ensembles::evaluate))
        .route("/v1/ml-distributed/predict", post(ensembles::predict))
        .route("/v1/predictions", post(predictions::create).get(predictions::list))
        .route(
            "/v1/predictions/{id}",
            get(long_running::show::<PredictionSnapshot>)
                .delete(|api, id, query| remove(api, RecordKind::Prediction, id, query)),
        )
        .route("/v1/predictions/{id}/events", get(long_running::events::<PredictionSnapshot>))
        .route("/v1/predictions/{id}/results", get(predictions::results))
        .route("/v1/predictions/{id}/rows", get(rows::of_prediction))
        .route("/v1/predictions/{id}/notes", get(predictions::notes))
        .route("/v1/revocations", post(revocations::create).get(revocations::list))
        .route("/v1/tokens", post(tokens::create).get(tokens::list))
        .route("/v1/tokens/{id}", delete(tokens::delete))
        .merge(annotations::router())
        .merge(backup::router())
        .merge(names::router())
        .merge(deployments::router())
        .merge(workflows::router())
        .route("/v1/nodes", get(nodes::list))
        .route("/v1/backlog", get(backlog::show))
        .route("/v1/routing/{id}", get(nodes::route))
        .route("/v1/logs", get(logs::list))
        .merge(activity::router())
        .merge(cluster_changes::router())
        .merge(log_search::router())
        .route(routes::METRICS, get(metrics_page))
        .route("/openapi.json", get(openapi::document))
        .route("/healthz", get(async || "alive\n"))
        .route("/readyz", get(nodes::ready))
        .fallback(async || Problem::not_found("there is no such route"))
        .method_not_allowed_fallback(async || {
            Problem::of(ErrorCode::MethodNotAllowed, "this route does not support this method")
        })
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        // Added after the body limit, because uploads are streamed and may be of any size.
        .route("/v1/datasets", post(datasets::create).layer(DefaultBodyLimit::disable()))
        .route("/v1/model-files/predict", model_files::route())
        .with_state(api)
}

async fn metrics_page(ledger: UserLedger) -> MetricsPage {
    let mut page = metrics::page(&ledger.api.worker);
    deployments::metrics::add_to(&mut page, &ledger).await;
    page
}

/// Applies authorization, preconditions, the body memory budget, ETags and compression to every request.
///
/// These share one middleware because axum clones each layer, with everything below it, for every request.
pub(crate) async fn middleware(
    State(api): State<ApiState>,
    caller: Option<Extension<Caller>>,
    mut request: HttpRequest,
    next: Next,
) -> HttpResponse {
    let is_inference_protocol = online::is_protocol_path(request.uri().path());
    let head = (request.method(), request.uri().path(), request.headers());
    let requester = match access::authorize(&api, caller, head).await {
        Ok(requester) => requester,
        Err(rejection) if is_inference_protocol => return online::add_error_field(rejection).await,
        Err(rejection) => return rejection,
    };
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
    let response = requester.clone().run(api.body_budget.answer(request, next)).await;
    if is_inference_protocol && !response.status().is_success() {
        // Not compressed, because tritonclient decompresses only successful responses.
        return online::add_error_field(response).await;
    }
    let mut response = access::authorize_stream(&api, requester, response);
    mount_path.prepend_to_location(&mut response);
    if is_get {
        response = range::with_etag(response, etags, accepts_gzip).await;
    }
    // Compress last, so that the ETag is computed from the uncompressed body.
    gzip::compress(response, accepts_gzip).await
}

#[doc(hidden)]
#[deprecated(note = "renamed to `DB_NODE_EXPIRY`")]
pub const GONE: Duration = DB_NODE_EXPIRY;
