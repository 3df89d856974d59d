//! The routes for deployments and their tasks.

pub(crate) mod drift;
pub(crate) mod lifecycle;
pub(crate) mod lineage;
pub(crate) mod metrics;
pub(crate) mod status;
pub(crate) mod submission;
pub(crate) mod target;
pub(crate) mod tasks;

use axum::{
    Router,
    routing::{get, post},
};

use crate::services::Services;

pub(crate) fn router() -> Router<Services> {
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
}
