//! DML's own protocol: `POST /v1/deployments/{name}/predict`.

use axum::{extract::Request, response::Response};
use dml_compute::table::OutputFormat;
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;
use dml_net_worker::serving::{ServedModel, onnx::OnnxModel};
use serde::Deserialize;

use super::{
    body::{self, Offload},
    images,
    json::{Datum, JsonText},
    tables::{self, ImportedColumns},
};
use crate::{
    api::{extract::PathParams, table_query::TableQuery},
    services::{
        Context,
        datasets::upload::media_type,
        deployments::target::Target,
        download::negotiate_format,
        models::rows_body::{RequestRows, RowsBody, request_format},
    },
};

/// The shape of a JSON body for an image model, for error messages.
const IMAGES_SHAPE: &str = r#"{"images": [BASE64, …]}"#;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ImagesToPredict<D> {
    images: Vec<D>,
}

pub(crate) async fn predict(
    cx: Context,
    PathParams(name): PathParams<String>,
    query: TableQuery,
    request: Request,
) -> Result<Response, Problem> {
    let target = Target::choose(&cx, &name, None).await?;
    let result = match target.model() {
        ServedModel::Onnx(model) if model.takes_images() => {
            predict_images(&target, model, &query, request).await
        }
        ServedModel::Native(_) | ServedModel::Onnx(_) => predict_table(&target, &query, request).await,
    };
    target.finish(result)
}

async fn predict_table(target: &Target, query: &TableQuery, request: Request) -> Result<Response, Problem> {
    let native = match target.model() {
        ServedModel::Native(predictor) => Some(predictor.model()),
        ServedModel::Onnx(_) => None,
    };
    query.deny_unknown(if native.is_some() {
        &["escape", "explain", "threshold", "positive"]
    } else {
        &["escape"]
    })?;
    let input_format = request_format(request.headers())?;
    let format = negotiate_format(request.headers(), input_format)?;
    let mut body = RowsBody::receive(input_format, query, request).await?;
    if let Some(model) = native {
        body = body.with_output_options(query, model).await?;
    }
    let offload = Offload::for_rows(&mut body);
    let version = Some(target.label());
    match target.model() {
        ServedModel::Native(predictor) => {
            let offload = offload.and(target.is_fast());
            let predictor = predictor.clone();
            let target = target.clone();
            let predict = move || {
                body.predict(&predictor, target.feature_set(), version, format, |rows, report| {
                    target.score(rows, Some(report))
                })
            };
            offload.run(predict).await
        }
        ServedModel::Onnx(model) => {
            let columns = ImportedColumns::of(model);
            let rows = offload.run(move || columns.read(body)).await?;
            let predicted = tables::predict_imported(target, model, &rows.batch).await?;
            let offload = offload.for_output(predicted.get_array_memory_size());
            offload.run(move || rows.respond_as_version(&predicted, format, version)).await
        }
    }
}

async fn predict_images(
    target: &Target,
    model: &OnnxModel,
    query: &TableQuery,
    request: Request,
) -> Result<Response, Problem> {
    query.allow_only(&["escape"])?;
    let options = query.download_options()?;
    let format = negotiate_format(request.headers(), OutputFormat::Json)?;
    let is_json = match media_type(request.headers()).as_str() {
        "application/json" => true,
        "image/jpeg" | "image/png" | "application/octet-stream" => false,
        _ => {
            let detail = format!(
                "this model takes images: send a file as image/jpeg or image/png, or {IMAGES_SHAPE} as \
                 application/json"
            );
            return Err(Problem::of(ErrorCode::UnknownFormat, detail));
        }
    };
    let (body, offload) = body::receive(request).await?;
    let files = if is_json {
        let decode = move || {
            let text = JsonText::new(&body)?;
            let parsed: ImagesToPredict<Datum<'_>> = text.parse(IMAGES_SHAPE)?;
            images::decode_all(&parsed.images)
        };
        offload.run(decode).await?
    } else {
        vec![body]
    };
    let predicted = tables::predict_images(target, model, files).await?;
    let offload = offload.for_output(predicted.get_array_memory_size());
    let rows = RequestRows::new(predicted.clone(), options);
    let version = Some(target.label());
    offload.run(move || rows.respond_as_version(&predicted, format, version)).await
}
