//! The routes for workflows and their runs.

mod definitions;
pub(crate) mod query;
mod runs;
mod start;

use axum::{
    Router,
    routing::{get, post},
};

use crate::services::Services;

pub(crate) fn router() -> Router<Services> {
    Router::new()
        .route("/v1/workflow-checks", post(definitions::check))
        .route("/v1/workflow-schema", get(definitions::schema))
        .route("/v1/workflows", get(definitions::list).post(definitions::apply))
        .route("/v1/workflows/{name}", get(definitions::show).delete(definitions::remove))
        .route("/v1/workflows/{name}/versions", get(definitions::versions))
        .route("/v1/workflows/{name}/versions/{version}", get(definitions::version))
        .route("/v1/workflows/{name}/pause", post(definitions::set_paused::<true>))
        .route("/v1/workflows/{name}/resume", post(definitions::set_paused::<false>))
        .route("/v1/workflows/{name}/backfill", post(start::backfill))
        .route("/v1/workflows/{name}/webhook", post(start::webhook))
        .route("/v1/runs", get(runs::list).post(start::manual))
        .route("/v1/runs/{id}", get(runs::show))
        .route("/v1/runs/{id}/logs", get(runs::logs))
        .route("/v1/runs/{id}/cancel", post(runs::cancel))
        .route("/v1/runs/{id}/retry", post(runs::retry))
}
