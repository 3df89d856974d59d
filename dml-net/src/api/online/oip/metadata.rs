//! The protocol's health and metadata routes. Health responses have the fields that KServe's client reads.

use dml_net_protocol::{
    inference::{ModelConfig, ModelMetadata, ServerMetadata},
    json::Json,
    problem::Problem,
};
use dml_net_services::inference::DeployedTarget;
use serde_json::{Value, json};

use super::{native, path::ModelPath};
use crate::api::{call::Call, extract::PathParams};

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

pub(crate) async fn ready(Call(services, user): Call) -> Result<Json<Value>, Problem> {
    services.inference().check_ready(&user)?;
    Ok(Json(json!({ "ready": true })))
}

pub(crate) async fn model_ready(
    call: Call,
    PathParams(path): PathParams<ModelPath>,
) -> Result<Json<Value>, Problem> {
    path.describe(call).await?;
    Ok(Json(json!({ "name": path.name, "ready": true })))
}

pub(crate) async fn model(
    call: Call,
    PathParams(path): PathParams<ModelPath>,
) -> Result<Json<ModelMetadata>, Problem> {
    let target = path.describe(call).await?;
    Ok(Json(metadata(path.name, &target)))
}

pub(crate) async fn model_config(
    call: Call,
    PathParams(path): PathParams<ModelPath>,
) -> Result<Json<ModelConfig>, Problem> {
    let target = path.describe(call).await?;
    let ModelMetadata { name, platform, inputs, outputs, .. } = metadata(path.name, &target);
    let input = inputs.into_iter().map(Into::into).collect();
    let output = outputs.into_iter().map(Into::into).collect();
    Ok(Json(ModelConfig { name, platform, max_batch_size: 0, input, output }))
}

fn metadata(name: String, deployed: &DeployedTarget) -> ModelMetadata {
    let signature = deployed.target.signature();
    ModelMetadata {
        name,
        versions: deployed.versions().iter().map(u64::to_string).collect(),
        platform: signature.platform,
        inputs: native::inputs(signature),
        outputs: native::outputs(signature).into(),
        classes: native::classes(signature).into(),
        signature: signature.table.map(|table| (**table).clone()),
    }
}
