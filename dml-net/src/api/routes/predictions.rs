//! The operations on batch predictions.

use axum::{
    extract::Path,
    http::{HeaderMap, HeaderName},
    response::Response,
};
use dml_core::RecordKind;
use dml_net_protocol::{
    json::{CachedJson, Json},
    permission::Permission::{Read, Write},
    problem::Problem,
    routes::{MODEL_HEADER, model_header},
    view::{Annotated, Created, NoteList, Paging, PredictionRequest, PredictionView, RowsView},
};
use dml_net_services::datasets::rows::RowRange;

use super::{
    datasets::{declare_deletion, describe_rows},
    long_running::{WAIT, WaitQuery, accepted, event_stream, last_event_id},
};
use crate::api::{
    call::Call,
    extract::{Idempotent, JsonObject, QueryParams},
    negotiation::{download_format, lenient_download_format},
    operations::{
        Operations,
        content::{download_formats, strings, wait},
    },
    range::{Download, computed_table},
    responses::{JsonResult, PageResponse},
    table_query::TableQuery,
};

const KEEP: &str = "An input column to copy in front of the predictions, or `*` for all. Repeatable.";

pub(super) fn declare(api: &mut Operations) {
    api.post("/v1/predictions", Write, create, "Predicts a whole dataset")
        .idempotency_key()
        .json_request::<PredictionRequest>()
        .model_header("202")
        .json::<Created<PredictionView>>("202", "The prediction, which runs in the background.");
    api.get("/v1/predictions", Read, list, "Lists predictions, newest first")
        .record_page::<Annotated<PredictionView>>();
    api.get("/v1/predictions/{id}", Read, show, "Shows a prediction")
        .query("wait", wait(), WAIT)
        .json::<PredictionView>("200", "The prediction.");
    api.get("/v1/predictions/{id}/events", Read, events, "Streams the events of a prediction")
        .events("prediction");
    declare_deletion(api, "/v1/predictions/{id}", RecordKind::Prediction, "Deletes a prediction");
    api.get("/v1/predictions/{id}/results", Read, results, "Downloads the results of a prediction")
        .description(
            "Results are readable from the first batch on. The `dml-complete` header reports \
             whether they are complete.",
        )
        .query("keep", strings(), KEEP)
        .format_option()
        .escape_option()
        .supports_ranges()
        .response("200", "The rows predicted so far.", download_formats());
    api.get("/v1/predictions/{id}/explained", Read, explained, "Downloads the input rows with predictions and reasons")
        .description(
            "Each row has its prediction, its probabilities or interval, and its three main reasons in words, as far \
             as the model has them. They are computed during the download. The dataset must still exist, and be readable.",
        )
        .query("keep", strings(), "An input column to return, instead of all. Repeatable.")
        .format_option()
        .escape_option()
        .response_header("DML-Notes", "The meaning of the added columns, or why some are absent, as a JSON array.")
        .response("200", "One row for each row of the dataset, in its order.", download_formats());
    describe_rows(api.get("/v1/predictions/{id}/rows", Read, rows, "Shows a range of the results so far"));
    api.get(
        "/v1/predictions/{id}/notes",
        Read,
        notes,
        "Reports a prediction's failed rows and doubtful values",
    )
    .json::<NoteList>("200", "One note for each affected column.");
}

async fn create(
    Call(services, user): Call,
    Idempotent(key): Idempotent,
    JsonObject(request): JsonObject<PredictionRequest>,
) -> Result<Response, Problem> {
    let (created, version) = services.predictions().create(&user, &key, request).await?;
    let mut response = accepted(RecordKind::Prediction, created.view.id, created);
    if let Some(version) = version {
        response.headers_mut().insert(MODEL_HEADER, model_header(&version));
    }
    Ok(response)
}

async fn list(
    Call(services, user): Call,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<Annotated<PredictionView>>, Problem> {
    Ok(PageResponse::of_records(services.predictions().list(&user, &paging).await?, paging))
}

async fn show(
    Call(services, user): Call,
    Path(id): Path<String>,
    QueryParams(wait): QueryParams<WaitQuery>,
) -> Result<CachedJson, Problem> {
    services.predictions().show(&user, &id, wait.duration()?).await
}

async fn events(
    Call(services, user): Call,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let updates = services.predictions().watch(&user, &id, last_event_id(&headers)?).await?;
    Ok(event_stream(RecordKind::Prediction, updates))
}

async fn results(
    Call(services, user): Call,
    Path(id): Path<String>,
    query: TableQuery,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let format = lenient_download_format(&headers, &query)?;
    let (table, is_complete) =
        services.predictions().results(&user, &id, format, query.download_options()?).await?;
    let complete = (HeaderName::from_static("dml-complete"), is_complete.to_string());
    Download::table(&headers, table, Some(complete)).await
}

async fn explained(
    Call(services, user): Call,
    Path(id): Path<String>,
    query: TableQuery,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    query.allow_only(&["keep", "escape", "format"])?;
    let format = download_format(&headers, query.get("format")?)?;
    let (notes, rows) =
        services.predictions().explained(&user, &id, format, query.download_options()?).await?;
    computed_table(format, rows, &notes).await
}

async fn rows(
    Call(services, user): Call,
    Path(id): Path<String>,
    QueryParams(range): QueryParams<RowRange>,
) -> JsonResult<RowsView> {
    services.predictions().rows(&user, &id, range).await.map(Json)
}

async fn notes(Call(services, user): Call, Path(id): Path<String>) -> JsonResult<NoteList> {
    services.predictions().notes(&user, &id).await.map(Json)
}
