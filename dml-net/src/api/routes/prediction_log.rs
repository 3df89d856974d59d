//! The operations on a deployment's prediction log, outcomes, quality and retraining.

use axum::{
    extract::Request,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use dml_net_protocol::{
    json::Json,
    literal,
    permission::Permission::{Read, Write},
    problem::Problem,
    view::{
        DatasetView, DeploymentHealth, NewLogDataset, NewRetraining, OutcomesQuery, OutcomesView,
        PredictionLogQuery, PredictionLogView, QualityQuery, QualityView, RetrainingView,
    },
};
use serde::Deserialize;
use serde_json::json;

use crate::api::{
    call::Call,
    extract::{JsonObject, PathParams, QueryParams},
    negotiation::download_format,
    operations::{
        Operations,
        content::{JSON, download_formats, input_formats, json_table, text, upload_form},
    },
    range::computed_table,
    responses::JsonResult,
    table_query::TableQuery,
    upload::{byte_stream, receive_table},
};

const SINCE: &str = "The earliest time of a prediction: an age such as `7d`, a date, or a time.";
const UNTIL: &str = "The latest time of a prediction, in the same forms.";

pub(super) fn declare(api: &mut Operations) {
    api.path_parameter("name", text(), "The deployment's name.");
    api.get(
        "/v1/deployments/{name}/log",
        Read,
        download,
        "Downloads the logged predictions with their outcomes",
    )
    .query("since", text(), SINCE)
    .query("until", text(), UNTIL)
    .query(
        "view",
        json!({ "type": "string", "enum": ["predictions", "training", "shadow"] }),
        "The rows and columns.",
    )
    .format_option()
    .response_header("DML-Notes", "The warnings about the table, as a JSON array.")
    .response("200", "The table.", download_formats());
    api.post(
        "/v1/deployments/{name}/log/datasets",
        Write,
        store,
        "Stores the logged predictions as a dataset",
    )
    .json_request::<NewLogDataset>()
    .json::<DatasetView>("201", "The dataset.");
    api.post(
        "/v1/deployments/{name}/outcomes",
        Write,
        add_outcomes,
        "Adds the true values of logged predictions",
    )
    .body_limit(usize::MAX)
    .description(
        "The table has the ID column and the target. Each row replaces any earlier outcome of its query.",
    )
    .query(
        "column",
        text(),
        "The column with the true values. Defaults to the model's target, or to `outcome`.",
    )
    .query("dataset", text(), "A dataset, or a versioned file as `file:NAME`, to read instead of the body.")
    .query("time", text(), "The column with the time or the date of the query that each outcome answers.")
    .query(
        "require_history",
        json!({ "type": "boolean" }),
        "Take the table for a forecaster's actual values, and refuse it unless it can replace the serving version's history.",
    )
    .read_options()
    .request_body(input_formats().chain([(JSON, json_table()), ("multipart/form-data", upload_form())]))
    .optional_body()
    .json::<OutcomesView>("200", "The number of outcomes.");
    api.get("/v1/deployments/{name}/quality", Read, quality, "Shows each version's metrics on its outcomes")
        .query("since", text(), SINCE)
        .query("until", text(), UNTIL)
        .query(
            "stale",
            json!({ "type": "boolean" }),
            "For a large log, return the stored report and update it later.",
        )
        .json::<QualityView>("200", "The metrics, in all and per period.");
    api.get("/v1/deployments/{name}/alerts", Read, health, "Shows a deployment's alerts and its trial")
        .json::<DeploymentHealth>("200", "The alerts and the trial.");
    api.post("/v1/deployments/{name}/retraining", Write, retrain, "Applies the workflows that retrain a deployment")
        .description("They retrain on drift, decay or a schedule, try the result as a shadow, and promote it if it is better. A forecaster is retrained on each new version of a file.")
        .json_request::<NewRetraining>()
        .json::<RetrainingView>("200", "The workflows.");
    api.delete(
        "/v1/deployments/{name}/retraining",
        Write,
        stop_retraining,
        "Pauses the workflows that retrain a deployment",
    )
    .json::<RetrainingView>("200", "The workflows.");
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DownloadQuery {
    since: Option<String>,
    until: Option<String>,
    #[serde(default)]
    view: PredictionLogView,
    format: Option<String>,
}

async fn download(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    QueryParams(DownloadQuery { since, until, view, format }): QueryParams<DownloadQuery>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let format = download_format(&headers, format.as_deref())?;
    let query = PredictionLogQuery { since, until, view };
    let (bytes, notes) = services.deployments().prediction_log(&user, &name, &query, format).await?;
    computed_table(format, bytes, &notes).await
}

async fn store(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    JsonObject(new): JsonObject<NewLogDataset>,
) -> Result<Response, Problem> {
    let dataset = services.deployments().store_prediction_log(&user, &name, new).await?;
    Ok((StatusCode::CREATED, Json(dataset)).into_response())
}

async fn add_outcomes(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    query: TableQuery,
    request: Request,
) -> JsonResult<OutcomesView> {
    query.deny_unknown(&["column", "dataset", "time", "require_history"])?;
    let column = query.get("column")?.map(String::from);
    let dataset = query.get("dataset")?.map(String::from);
    let time = query.get("time")?.map(String::from);
    let require_history = query.flag("require_history")?;
    let source = literal!(OutcomesQuery { column, dataset, time, require_history });
    let (head, body) = request.into_parts();
    let unpack = |bytes| receive_table(head, bytes);
    services
        .deployments()
        .add_outcomes(&user, &name, source, query.read_options()?, byte_stream(body), unpack)
        .await
        .map(Json)
}

async fn quality(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<QualityQuery>,
) -> JsonResult<QualityView> {
    services.deployments().quality(&user, &name, &query).await.map(Json)
}

async fn health(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
) -> JsonResult<DeploymentHealth> {
    services.deployments().health(&user, &name).await.map(Json)
}

async fn retrain(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    JsonObject(new): JsonObject<NewRetraining>,
) -> JsonResult<RetrainingView> {
    services.deployments().retrain(&user, &name, new).await.map(Json)
}

async fn stop_retraining(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
) -> JsonResult<RetrainingView> {
    services.deployments().stop_retraining(&user, &name).await.map(Json)
}
