//! The encoding and decoding of synchronous predictions: DML's protocol, the Open Inference Protocol, KServe V1 and MLflow's.

pub(super) mod body;
mod frame;
mod ids;
mod images;
mod json;
pub(super) mod kserve;
mod labels;
pub(super) mod mlflow;
pub(super) mod model_file;
pub(super) mod oip;
pub(super) mod predict;
mod python_output;
pub(super) mod rows;
mod tables;
mod tensors;
mod trial_columns;

use axum::{http::HeaderValue, response::Response};
use dml_net_protocol::{
    problem::Problem,
    routes::{MODEL_HEADER, PREDICTION_ID_HEADER, model_header},
};
use dml_net_services::inference::{DeployedTarget, Target};

pub(crate) use oip::errors::{add_error_field, is_protocol_path};

/// Adds the headers with the registered version and the generated IDs.
fn label(target: &Target, mut response: Response) -> Response {
    if let Some(label) = target.label() {
        response.headers_mut().insert(MODEL_HEADER, model_header(label));
    }
    if let Some(prefix) = target.id_prefix().and_then(|prefix| HeaderValue::from_str(prefix).ok()) {
        response.headers_mut().insert(PREDICTION_ID_HEADER, prefix);
    }
    response
}

/// Ends a request to a deployment.
fn finish(deployed: &DeployedTarget, result: Result<Response, Problem>) -> Result<Response, Problem> {
    deployed.finish(result.is_err());
    Ok(label(&deployed.target, result?))
}
