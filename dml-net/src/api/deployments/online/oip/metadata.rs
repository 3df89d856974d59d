//! The protocol's health and metadata routes. Health responses have the fields that KServe's client reads.

use axum::extract::State;
use dml_net_protocol::{
    inference::{ModelConfig, ModelMetadata, ServerMetadata},
    json::Json,
    problem::Problem,
};
use dml_net_worker::serving::ServedModel;
use serde_json::{Value, json};

use super::{native, path::ModelPath};
use crate::api::{
    deployments::target::Target, extract::PathParams, lookup::is_disconnected, state::ApiState,
};

pub(super) async fn server() -> Json<ServerMetadata> {
    Json(ServerMetadata {
        name: "dml",
        version: env!("CARGO_PKG_VERSION"),
        extensions: &["binary_tensor_data", "classification", "model_configuration"],
    })
}

pub(super) async fn live() -> Json<Value> {
    Json(json!({ "live": true }))
}

/// Unlike `/readyz`, this succeeds without db nodes if the worker has deployments, because they keep serving.
pub(super) async fn ready(State(api): State<ApiState>) -> Result<Json<Value>, Problem> {
    if api.worker.is_stopping() {
        return Err(Problem::unavailable("this worker is shutting down"));
    }
    if is_disconnected(&api) && api.worker.serving.routes().is_empty() {
        return Err(Problem::unavailable("this worker has no deployments, and no db node is responding"));
    }
    Ok(Json(json!({ "ready": true })))
}

pub(super) async fn model_ready(
    State(api): State<ApiState>,
    PathParams(path): PathParams<ModelPath>,
) -> Result<Json<Value>, Problem> {
    path.describe(&api).await?;
    Ok(Json(json!({ "name": path.name, "ready": true })))
}

pub(super) async fn model(
    State(api): State<ApiState>,
    PathParams(path): PathParams<ModelPath>,
) -> Result<Json<ModelMetadata>, Problem> {
    let target = path.describe(&api).await?;
    Ok(Json(metadata(path.name, &target)))
}

pub(super) async fn model_config(
    State(api): State<ApiState>,
    PathParams(path): PathParams<ModelPath>,
) -> Result<Json<ModelConfig>, Problem> {
    let target = path.describe(&api).await?;
    let ModelMetadata { name, platform, inputs, outputs, .. } = metadata(path.name, &target);
    let input = inputs.into_iter().map(Into::into).collect();
    let output = outputs.into_iter().map(Into::into).collect();
    Ok(Json(ModelConfig { name, platform, max_batch_size: 0, input, output }))
}

fn metadata(name: String, target: &Target) -> ModelMetadata {
    let versions = target.versions().iter().map(u64::to_string).collect();
    match target.model() {
        ServedModel::Native(predictor) => ModelMetadata {
            name,
            versions,
            platform: "dml",
            inputs: native::inputs(target, predictor.model()),
            outputs: native::outputs(predictor.model()),
            classes: predictor.model().classes.clone(),
        },
        ServedModel::Onnx(model) => ModelMetadata {
            name,
            versions,
            platform: "onnxruntime_onnx",
            inputs: model.inputs().to_vec(),
            outputs: model.outputs().to_vec(),
            classes: Vec::new(),
        },
    }
}
