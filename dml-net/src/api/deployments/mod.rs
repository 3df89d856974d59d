//! The routes for deployments and their tasks.

mod drift;
mod lifecycle;
mod lineage;
pub(super) mod metrics;
pub(super) mod online;
pub(super) mod status;
mod submission;
mod target;
mod tasks;

use axum::{
    Router,
    routing::{get, post},
};

use super::state::ApiState;

pub(super) fn router() -> Router<ApiState> {
    Router::new()
        .route("/v1/deployments", get(lifecycle::list))
        .route(
            "/v1/deployments/{name}",
            get(lifecycle::show).put(lifecycle::deploy).delete(lifecycle::remove),
        )
        .route("/v1/deployments/{name}/rollback", post(lifecycle::roll_back))
        .route("/v1/deployments/{name}/drift", get(drift::show))
        .route("/v1/deployments/{name}/tasks", post(tasks::submit))
        .route("/v1/lineage", get(lineage::show))
        .route("/v1/tasks", get(tasks::list))
        .route("/v1/tasks/{id}", get(tasks::show).delete(tasks::remove))
        .route("/v1/tasks/{id}/cancel", post(tasks::cancel))
        .merge(online::router())
}
