//! The protocol of MLflow's scoring server, under each deployment's path.

mod request;
mod response;

use axum::{
    extract::Request,
    http::{HeaderMap, header},
    response::Response,
};
use dml_compute::table::OutputFormat;
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;
use dml_net_worker::serving::ServedModel;

use self::{
    request::{ImportedInput, ImportedSignature},
    response::PredictMethod,
};
use super::{
    body::{self, Offload},
    json::JsonText,
    tables::{self, ImportedColumns},
    tensors::query_count,
};
use crate::{
    api::{extract::PathParams, table_query::TableQuery},
    services::{
        Context,
        datasets::upload::media_type,
        deployments::target::Target,
        models::rows_body::{JsonShapes, RowsBody, request_format},
    },
};

/// Responds with 200 if the deployment is serving.
pub(crate) async fn ping(cx: Context, PathParams(name): PathParams<String>) -> Result<&'static str, Problem> {
    Target::choose(&cx, &name, None).await.map(|_| "\n")
}

/// Returns the version of the server, as MLflow does.
pub(crate) async fn version(cx: Context, name: PathParams<String>) -> Result<&'static str, Problem> {
    ping(cx, name).await.map(|_| env!("CARGO_PKG_VERSION"))
}

pub(crate) async fn invoke(
    cx: Context,
    PathParams(name): PathParams<String>,
    query: TableQuery,
    request: Request,
) -> Result<Response, Problem> {
    query.allow_only(&[PredictMethod::PARAMETER])?;
    let method = query.get(PredictMethod::PARAMETER)?.map(PredictMethod::parse).transpose()?;
    let method = method.unwrap_or_default();
    let target = Target::choose(&cx, &name, None).await?;
    let result = match body_format(request.headers()) {
        Ok(OutputFormat::Json) => invoke_with_json(&target, method, request).await,
        Ok(format) => invoke_with_file(&target, method, format, &query, request).await,
        Err(problem) => Err(problem),
    };
    target.finish(result)
}

fn body_format(headers: &HeaderMap) -> Result<OutputFormat, Problem> {
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let parameters = content_type.unwrap_or_default().to_ascii_lowercase();
    let charset = parameters.split(';').find_map(|parameter| parameter.trim().strip_prefix("charset="));
    if charset.is_some_and(|charset| !matches!(charset.trim_matches('"'), "utf-8" | "utf8" | "us-ascii")) {
        let detail = "this route supports only charset=utf-8";
        return Err(Problem::of(ErrorCode::UnknownFormat, detail));
    }
    if media_type(headers) == "application/json" { Ok(OutputFormat::Json) } else { request_format(headers) }
}

async fn invoke_with_json(
    target: &Target,
    method: PredictMethod,
    request: Request,
) -> Result<Response, Problem> {
    let (body, offload) = body::receive(request).await?;
    let model = match target.model() {
        ServedModel::Onnx(model) => model,
        ServedModel::Native(predictor) => {
            let offload = offload.and(target.is_fast());
            let predictor = predictor.clone();
            let target = target.clone();
            let invoke = move || {
                let text = JsonText::new(&body)?;
                let (input, requested) = request::parse(&text)?;
                let rows = input.into_features(predictor.model(), target.feature_set())?;
                let predicted = tables::predict_native(&target, predictor.model(), &rows)?;
                response::from_table(&predicted, requested.unwrap_or(method))
            };
            return offload.run(invoke).await;
        }
    };
    let signature = ImportedSignature::of(model);
    let parse = move || {
        let text = JsonText::new(&body)?;
        let (input, requested) = request::parse(&text)?;
        Ok((signature.convert(input)?, requested.unwrap_or(method)))
    };
    let (input, method) = offload.run(parse).await?;
    let predicted = match input {
        ImportedInput::Rows(rows) => tables::predict_imported(target, model, &rows).await?,
        ImportedInput::Images(files) => tables::predict_images(target, model, files).await?,
        ImportedInput::Tensors(inputs) => {
            let queries = query_count(&inputs);
            let outputs = model.infer(inputs).await?;
            target.count(queries);
            let offload = offload.for_output(outputs.iter().map(|output| output.data().len()).sum());
            return offload.run(move || response::from_tensors(&outputs)).await;
        }
    };
    let offload = offload.for_output(predicted.get_array_memory_size());
    offload.run(move || response::from_table(&predicted, method)).await
}

/// Predicts a table in CSV, Parquet or any other format that DML reads.
async fn invoke_with_file(
    target: &Target,
    method: PredictMethod,
    format: OutputFormat,
    query: &TableQuery,
    request: Request,
) -> Result<Response, Problem> {
    let mut body = RowsBody::receive(format, query, request).await?;
    let offload = Offload::for_rows(&mut body);
    match target.model() {
        ServedModel::Native(predictor) => {
            let predictor = predictor.clone();
            let target = target.clone();
            let invoke = move || {
                let rows = body.read(&[predictor.model()], target.feature_set(), JsonShapes::Standard)?;
                response::from_table(
                    &tables::predict_native(&target, predictor.model(), &rows.batch)?,
                    method,
                )
            };
            offload.run(invoke).await
        }
        ServedModel::Onnx(model) => {
            let columns = ImportedColumns::of(model);
            let rows = offload.run(move || columns.read(body)).await?;
            let predicted = tables::predict_imported(target, model, &rows.batch).await?;
            offload.run(move || response::from_table(&predicted, method)).await
        }
    }
}
