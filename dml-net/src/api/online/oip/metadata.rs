//! The protocol's health and metadata routes. Health responses have the fields that KServe's client reads.

use dml_net_protocol::{
    inference::{ModelConfig, ModelMetadata, ServerMetadata},
    json::Json,
    problem::Problem,
};
use dml_net_worker::serving::ServedModel;
use serde_json::{Value, json};

use super::{native, path::ModelPath};
use crate::{
    api::extract::PathParams,
    services::{Context, deployments::target::Target, lookup::is_disconnected},
};

pub(crate) async fn server() -> Json<ServerMetadata> {
    Json(ServerMetadata {
        name: "dml",
        version: env!("CARGO_PKG_VERSION"),
        extensions: &["binary_tensor_data", "classification", "model_configuration"],
    })
}

pub(crate) async fn live() -> Json<Value> {
    Json(json!({ "live": true }))
}

/// Unlike `/readyz`, this succeeds without db nodes if the worker has deployments, because they keep serving.
pub(crate) async fn ready(cx: Context) -> Result<Json<Value>, Problem> {
    if cx.worker.is_stopping() {
        return Err(Problem::unavailable("this worker is shutting down"));
    }
    if is_disconnected(&cx) && cx.worker.serving.routes().is_empty() {
        return Err(Problem::unavailable("this worker has no deployments, and no db node is responding"));
    }
    Ok(Json(json!({ "ready": true })))
}

pub(crate) async fn model_ready(
    cx: Context,
    PathParams(path): PathParams<ModelPath>,
) -> Result<Json<Value>, Problem> {
    path.describe(&cx).await?;
    Ok(Json(json!({ "name": path.name, "ready": true })))
}

pub(crate) async fn model(
    cx: Context,
    PathParams(path): PathParams<ModelPath>,
) -> Result<Json<ModelMetadata>, Problem> {
    let target = path.describe(&cx).await?;
    Ok(Json(metadata(path.name, &target)))
}

pub(crate) async fn model_config(
    cx: Context,
    PathParams(path): PathParams<ModelPath>,
) -> Result<Json<ModelConfig>, Problem> {
    let target = path.describe(&cx).await?;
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
