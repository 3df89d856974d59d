//! The Open Inference Protocol, version 2, over HTTP, as KServe and Triton speak it. A deployment is one of its
//! models.

pub(crate) mod errors;
mod metadata;
mod native;
mod path;
mod request;
mod response;

use axum::{
    Router,
    extract::Request,
    response::Response,
    routing::{get, post},
};
use dml_net_protocol::problem::Problem;
use dml_net_worker::serving::ServedModel;

use self::{path::ModelPath, request::json_length};
use super::{
    body,
    tensors::{Strings, query_count},
};
use crate::{
    api::{extract::PathParams, table_query::TableQuery},
    services::{Context, Services, deployments::target::Target},
};

pub(crate) fn router() -> Router<Services> {
    let mut router = Router::new()
        .route("/v2", get(metadata::server))
        .route("/v2/health/live", get(metadata::live))
        .route("/v2/health/ready", get(metadata::ready));
    for model in ["/v2/models/{name}", "/v2/models/{name}/versions/{version}"] {
        router = router
            .route(model, get(metadata::model))
            .route(&format!("{model}/ready"), get(metadata::model_ready))
            .route(&format!("{model}/config"), get(metadata::model_config))
            .route(&format!("{model}/infer"), post(infer));
    }
    router
}

async fn infer(
    cx: Context,
    PathParams(path): PathParams<ModelPath>,
    query: TableQuery,
    request: Request,
) -> Result<Response, Problem> {
    query.allow_only(&[])?;
    let target = path.choose(&cx).await?;
    let result = infer_on(&target, path.name, request).await;
    target.finish(result)
}

/// The content type is ignored, because `tritonclient` sends none.
async fn infer_on(target: &Target, name: String, request: Request) -> Result<Response, Problem> {
    let json_length = json_length(request.headers())?;
    let (body, offload) = body::receive(request).await?;
    let version = target.number();
    match target.model() {
        ServedModel::Native(predictor) => {
            let offload = offload.and(target.is_fast());
            let predictor = predictor.clone();
            let target = target.clone();
            let infer = move || {
                let model = predictor.model();
                let (inputs, form) = request::parse(&body, json_length, Strings::Text)?;
                form.check(&native::outputs(model))?;
                let outputs = native::infer(&target, model, &inputs)?;
                form.respond(name, version, outputs, &model.classes)
            };
            offload.run(infer).await
        }
        ServedModel::Onnx(model) => {
            let strings = if model.takes_images() { Strings::Base64 } else { Strings::Text };
            let (inputs, form) = offload.run(move || request::parse(&body, json_length, strings)).await?;
            form.check(model.outputs())?;
            let queries = query_count(&inputs);
            let outputs = model.infer(inputs).await?;
            target.count(queries);
            let offload = offload.for_output(outputs.iter().map(|output| output.data().len()).sum());
            offload.run(move || form.respond(name, version, outputs, &[])).await
        }
    }
}
