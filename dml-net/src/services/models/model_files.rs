//! `/v1/model-files/predict`: prediction with a model file that the request carries. Stores nothing.

use axum::{
    body::{Body, Bytes},
    extract::{DefaultBodyLimit, FromRequest, Multipart, Request, multipart::MultipartError},
    http::{HeaderMap, StatusCode},
    response::Response,
    routing::{MethodRouter, post},
};
use dml_compute::{Model, WorkError};
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;

use super::rows_body::{RowsBody, request_format};
use crate::{
    api::table_query::TableQuery,
    services::{Context, Services, cache::LoadedModel, download::negotiate_format},
};

/// Maximum size of the form. It fits a forest of the default size, and stays within the worker's body budget.
const MAX_FORM_BYTES: usize = 192 << 20;

/// Returns the handler with its own body limit.
pub(crate) fn route() -> MethodRouter<Services> {
    post(predict).layer(DefaultBodyLimit::max(MAX_FORM_BYTES))
}

async fn predict(
    cx: Context,
    query: TableQuery,
    headers: HeaderMap,
    request: Request,
) -> Result<Response, Problem> {
    let form = PredictionForm::receive(request).await?;
    let input_format = request_format(&form.rows_headers)?;
    let output_format = negotiate_format(&headers, input_format)?;
    let engine = cx.worker.engine.clone();
    let file = form.model;
    // The model is not cached, where it would evict those that the cluster serves.
    let decode = move || -> Result<LoadedModel, WorkError> {
        LoadedModel::new(Box::new(Model::from_bytes(&file)?), engine.registry())
    };
    let predictor = run_blocking(decode).await?.map_err(|error| {
        let detail = format!("cannot load the model: {error}; send a file that `dml model download` wrote");
        Problem::of(ErrorCode::BadModel, detail)
    })?;
    let rows = RowsBody::receive(input_format, &query, Request::new(Body::from(form.rows))).await?;
    let rows = rows.with_output_options(&query, predictor.model()).await?;
    let respond = move || {
        rows.predict(&predictor, None, None, output_format, |batch, report| {
            Ok(predictor.scores_with_report(batch, Some(report))?)
        })
    };
    run_blocking(respond).await?
}

async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Problem> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Problem::internal(error.to_string()))
}

/// The fields `model` and `rows` of a multipart form.
struct PredictionForm {
    model: Bytes,
    rows: Bytes,
    rows_headers: HeaderMap,
}

impl PredictionForm {
    async fn receive(request: Request) -> Result<Self, Problem> {
        let mut multipart =
            Multipart::from_request(request, &()).await.map_err(|error| bad_form(&error.body_text()))?;
        let mut model = None;
        let mut rows = None;
        while let Some(field) = multipart.next_field().await.map_err(unreadable)? {
            let name = field.name().map(str::to_owned);
            let headers = field.headers().clone();
            let content = field.bytes().await.map_err(unreadable)?;
            match name.as_deref() {
                Some("model") => model = Some(content),
                Some("rows") => rows = Some((content, headers)),
                _ => return Err(bad_form("it has another field")),
            }
        }
        let model = model.ok_or_else(|| bad_form("the model is missing"))?;
        let (rows, rows_headers) = rows.ok_or_else(|| bad_form("the rows are missing"))?;
        Ok(Self { model, rows, rows_headers })
    }
}

fn bad_form(why: &str) -> Problem {
    let detail = format!("expected a multipart form with the fields 'model' and 'rows': {why}");
    Problem::of(ErrorCode::BadForm, detail)
}

fn unreadable(error: MultipartError) -> Problem {
    if error.status() != StatusCode::PAYLOAD_TOO_LARGE {
        return bad_form(&error.body_text());
    }
    let detail = format!(
        "the model and the rows exceed {} MiB: send fewer rows, or predict with `dml predict MODEL.dml`",
        MAX_FORM_BYTES >> 20
    );
    Problem::of(ErrorCode::BodyTooLarge, detail)
}
