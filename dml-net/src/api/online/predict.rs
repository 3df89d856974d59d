//! DML's own protocol, for models and deployments.

use std::sync::OnceLock;

use axum::{
    extract::{Path, Request},
    response::Response,
};
use dml_compute::{
    Model,
    model::{CategoryReport, OutputOptions},
    table::OutputFormat,
};
use dml_core::{ErrorCode, IntervalCoverage};
use dml_net_protocol::problem::Problem;
use dml_net_services::inference::{InferenceOptions, Target};
use dml_net_worker::serving::{Predictions, Queries};
use serde::Deserialize;

use super::{
    body, finish, ids, images,
    json::{Datum, JsonText},
    label,
    rows::{RequestRows, RowsBody, request_format},
    tables,
};
use crate::api::{
    call::Call, extract::PathParams, negotiation::negotiate_format, table_query::TableQuery,
    upload::media_type,
};

/// The shape of a JSON body for an image model, for error messages.
const IMAGES_SHAPE: &str = r#"{"images": [BASE64, …]}"#;

/// The parameters of a prediction, beside the options for reading the rows.
pub(super) const PARAMETERS: &[&str] =
    &["escape", "explain", "threshold", "positive", "interval", "max_failed"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ImagesToPredict<D> {
    images: Vec<D>,
}

pub(crate) async fn with_model(
    Call(services, user): Call,
    Path(id): Path<String>,
    query: TableQuery,
    request: Request,
) -> Result<Response, Problem> {
    let target = services.inference().model(&user, &id).await?;
    query.deny_unknown(PARAMETERS)?;
    Ok(label(&target, predict_table(&target, &query, request).await?))
}

pub(crate) async fn with_deployment(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    query: TableQuery,
    request: Request,
) -> Result<Response, Problem> {
    let deployed = services.inference().deployment(&user, &name, None).await?;
    let target = &deployed.target;
    let respond = async {
        let signature = target.signature();
        if signature.takes_images {
            return predict_images(target, &query, request).await;
        }
        query.deny_unknown(match signature.trained {
            Some(_) => PARAMETERS,
            None if signature.described.is_some() => &["escape", "threshold", "positive", "max_failed"],
            None => &["escape", "max_failed"],
        })?;
        predict_table(target, &query, request).await
    };
    finish(&deployed, respond.await)
}

async fn predict_table(target: &Target, query: &TableQuery, request: Request) -> Result<Response, Problem> {
    let input_format = request_format(request.headers())?;
    let format = negotiate_format(request.headers(), input_format)?;
    let body = RowsBody::receive(input_format, query, request).await?;
    predict_rows(target, query, body, format).await
}

/// Predicts the rows in `body`, and responds in `format`.
pub(super) async fn predict_rows(
    target: &Target,
    query: &TableQuery,
    body: RowsBody,
    format: OutputFormat,
) -> Result<Response, Problem> {
    let signature = target.signature();
    let output = signature.trained.or(signature.described).map(|model| output_options(query, model));
    let output = output.transpose()?.unwrap_or_default();
    let offload = body.offload(output.explain);
    let first_failed = OnceLock::new();
    let decode = move |target: &Target| {
        let rows = tables::read(target.signature(), body.clone())?;
        // The predictions of two versions are matched by their positions among the valid rows.
        if *first_failed.get_or_init(|| rows.failed_rows()) != rows.failed_rows() {
            let detail =
                "a row is valid for only one of the deployment's versions: omit max_failed to see its error";
            return Err(Problem::of(ErrorCode::InputsChanged, detail));
        }
        Ok((Queries::Rows(rows.batch.clone()), rows))
    };
    let encode =
        move |target: &Target, mut rows: RequestRows, predicted: Predictions, unseen: CategoryReport| {
            rows.notes.extend(unseen.notes());
            rows.notes.extend_from_slice(target.routing_notes());
            target.record_warnings(&rows.notes);
            rows.respond_as_version(
                &ids::with_generated(target, predicted.into_table()?)?,
                format,
                target.label(),
            )
        };
    target.predict(offload, InferenceOptions { output, checks_categories: true }, decode, encode).await
}

/// Parses `explain`, `interval`, `threshold` and `positive`, and checks them against the model.
fn output_options(query: &TableQuery, model: &Model) -> Result<OutputOptions, Problem> {
    let bad_query = |detail: &str| Problem::of(ErrorCode::BadQuery, detail);
    let mut options = OutputOptions::default();
    options.explain = match query.get("explain")? {
        None | Some("false") => false,
        Some("true") => true,
        Some(_) => return Err(bad_query("the parameter 'explain' must be true or false")),
    };
    if let Some(text) = query.get("interval")? {
        let coverage = text
            .parse::<IntervalCoverage>()
            .map_err(|why| bad_query(&format!("the parameter 'interval' is invalid: {why}")))?;
        model.check_interval(coverage)?;
        options.interval = Some(coverage);
    }
    let positive = query.get("positive")?;
    match query.get("threshold")? {
        Some(text) => {
            let probability = text.parse().ok().filter(|probability| (0.0..=1.0).contains(probability));
            let probability = probability
                .ok_or_else(|| bad_query("the parameter 'threshold' must be a number from 0 to 1"))?;
            let threshold = model.decision_threshold(probability, positive);
            options.threshold =
                Some(threshold.map_err(|error| Problem::of(ErrorCode::BadThreshold, error.to_string()))?);
        }
        None if positive.is_some() => {
            return Err(bad_query(
                "the parameter 'positive' names the class of a threshold: add 'threshold'",
            ));
        }
        None => {}
    }
    Ok(options)
}

/// Returns the refusal of an `interval` parameter in the KServe and MLflow protocols.
pub(super) fn unsupported_interval() -> Problem {
    let detail =
        "this protocol has no prediction intervals: use POST /v1/deployments/NAME/predict?interval=0.9";
    Problem::of(ErrorCode::NoIntervals, detail)
}

/// Returns the refusal of a `threshold` parameter in the KServe and MLflow protocols.
pub(super) fn unsupported_threshold() -> Problem {
    let detail =
        "this protocol has no parameter 'threshold': use POST /v1/deployments/NAME/predict?threshold=0.2";
    Problem::of(ErrorCode::BadThreshold, detail)
}

async fn predict_images(target: &Target, query: &TableQuery, request: Request) -> Result<Response, Problem> {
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
    // An image file needs no parsing here, so it does not move to a blocking thread.
    let offload = if is_json { offload } else { offload.inline() };
    let decode = move |_: &Target| {
        if !is_json {
            return Ok((Queries::Images(vec![body.clone()]), ()));
        }
        let text = JsonText::new(&body)?;
        let parsed: ImagesToPredict<Datum<'_>> = text.parse(IMAGES_SHAPE)?;
        Ok((Queries::Images(images::decode_all(&parsed.images)?), ()))
    };
    let encode = move |target: &Target, (), predicted: Predictions, _| {
        let predicted = ids::with_generated(target, predicted.into_table()?)?;
        RequestRows::new(predicted.clone(), options).respond_as_version(&predicted, format, target.label())
    };
    target.predict(offload, InferenceOptions::default(), decode, encode).await
}
