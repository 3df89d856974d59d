//! Online inference on deployments, in three protocols: DML's own, the Open Inference Protocol and MLflow's.

mod body;
mod frame;
mod images;
mod json;
mod labels;
mod mlflow;
mod oip;
mod predict;
mod tables;
mod tensors;

use axum::{
    Router,
    routing::{get, post},
};

use crate::services::Services;

pub(crate) use oip::errors::{add_error_field, is_protocol_path};

pub(crate) fn router() -> Router<Services> {
    Router::new()
        .route("/v1/deployments/{name}/predict", post(predict::predict))
        .route("/v1/deployments/{name}/invocations", post(mlflow::invoke))
        .route("/v1/deployments/{name}/ping", get(mlflow::ping))
        .route("/v1/deployments/{name}/health", get(mlflow::ping))
        .route("/v1/deployments/{name}/version", get(mlflow::version))
        .merge(oip::router())
}
