//! The protocol of MLflow's scoring server, under each deployment's path. KServe V1 is a dialect of it.

mod request;
mod response;

use axum::{
    extract::Request,
    http::{HeaderMap, header},
    response::Response,
};
use dml_compute::{
    model::CategoryReport,
    table::{Note, OutputFormat},
};
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;
use dml_net_services::inference::{InferenceOptions, Target};
use dml_net_worker::serving::Predictions;

use self::response::PredictMethod;
use super::{
    body, finish,
    json::JsonText,
    kserve,
    rows::{RowsBody, request_format},
    tables,
};
use crate::api::{call::Call, extract::PathParams, table_query::TableQuery, upload::media_type};

/// The protocols that derive from TensorFlow Serving's.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Mlflow,
    KServe,
}

/// Responds with 200 if the deployment is serving.
pub(crate) async fn ping(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
) -> Result<&'static str, Problem> {
    services.inference().deployment(&user, &name, None).await.map(|_| "\n")
}

/// Returns the version of the server, as MLflow does.
pub(crate) async fn version(call: Call, name: PathParams<String>) -> Result<&'static str, Problem> {
    ping(call, name).await.map(|_| env!("CARGO_PKG_VERSION"))
}

pub(crate) async fn invoke(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    query: TableQuery,
    request: Request,
) -> Result<Response, Problem> {
    let method = predict_method(&query)?;
    let deployed = services.inference().deployment(&user, &name, None).await?;
    finish(&deployed, invoke_on(&deployed.target, Dialect::Mlflow, method, &query, request).await)
}

pub(super) fn predict_method(query: &TableQuery) -> Result<Option<PredictMethod>, Problem> {
    query.allow_only(&[PredictMethod::PARAMETER])?;
    query.get(PredictMethod::PARAMETER)?.map(PredictMethod::parse).transpose()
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

pub(super) async fn invoke_on(
    target: &Target,
    dialect: Dialect,
    method: Option<PredictMethod>,
    query: &TableQuery,
    request: Request,
) -> Result<Response, Problem> {
    let encode = move |target: &Target,
                       (method, mut notes): (Option<PredictMethod>, Vec<Note>),
                       predicted,
                       unseen: CategoryReport| {
        notes.extend(unseen.notes());
        notes.extend_from_slice(target.routing_notes());
        target.record_warnings(&notes);
        match predicted {
            Predictions::Table(table) => {
                response::from_table(&table, target.signature(), method, dialect, target.id_prefix(), &notes)
            }
            Predictions::Tensors(_) if method == Some(PredictMethod::PredictProba) => {
                let detail = "a request of tensors returns all outputs: omit predict_method, or send a table";
                Err(Problem::of(ErrorCode::BadField, detail))
            }
            Predictions::Tensors(tensors) => {
                response::from_tensors(&tensors, dialect, target.id_prefix(), &notes)
            }
        }
    };
    let options = InferenceOptions { checks_categories: true, ..Default::default() };
    // KServe takes JSON under any content type, such as the default of `curl -d`.
    let format =
        if dialect == Dialect::KServe { OutputFormat::Json } else { body_format(request.headers())? };
    if format == OutputFormat::Json {
        let (body, offload) = body::receive(request).await?;
        let decode = move |target: &Target| {
            let text = JsonText::new(&body)?;
            let mut notes = Vec::new();
            let (input, requested) = request::parse(&text, |instances| match dialect {
                Dialect::Mlflow => instances,
                Dialect::KServe => kserve::concatenate_frames(instances, target.signature()),
            })?;
            let queries = input.into_queries(target.signature(), &mut notes)?;
            Ok((queries, (requested.or(method), notes)))
        };
        return target.predict(offload, options, decode, encode).await;
    }
    let body = RowsBody::receive(format, query, request).await?;
    let offload = body.offload(false);
    let decode = move |target: &Target| {
        let rows = tables::read(target.signature(), body.clone())?;
        Ok((tables::limited(target.signature(), rows.batch)?, (method, rows.notes)))
    };
    target.predict(offload, options, decode, encode).await
}
