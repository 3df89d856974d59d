//! The encoding and decoding of synchronous predictions: DML's protocol, the Open Inference Protocol and MLflow's.

pub(super) mod body;
mod frame;
mod images;
mod json;
mod labels;
pub(super) mod mlflow;
pub(super) mod model_file;
pub(super) mod oip;
pub(super) mod predict;
pub(super) mod rows;
mod tables;
mod tensors;

use axum::response::Response;
use dml_net_protocol::{
    problem::Problem,
    routes::{MODEL_HEADER, model_header},
};
use dml_net_services::inference::{DeployedTarget, Target};

pub(crate) use oip::errors::{add_error_field, is_protocol_path};

/// Adds the header that names a registered version.
fn label(target: &Target, mut response: Response) -> Response {
    if let Some(label) = target.label() {
        response.headers_mut().insert(MODEL_HEADER, model_header(label));
    }
    response
}

/// Ends a request to a deployment.
fn finish(deployed: &DeployedTarget, result: Result<Response, Problem>) -> Result<Response, Problem> {
    deployed.finish(result.is_err());
    Ok(label(&deployed.target, result?))
}
