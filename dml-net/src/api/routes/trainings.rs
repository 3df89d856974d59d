//! The operations on trainings.

use axum::{extract::Path, http::HeaderMap, response::Response};
use dml_core::RecordKind;
use dml_net_protocol::{
    json::{CachedJson, Json},
    permission::Permission::{Read, Write},
    problem::Problem,
    view::{Annotated, Created, Paging, RepeatedRequest, TrainingOverrides, TrainingRequest, TrainingView},
};

use super::{
    datasets::declare_deletion,
    long_running::{WAIT, WaitQuery, accepted, event_stream, last_event_id},
    time_limit,
};
use crate::api::{
    call::Call,
    extract::{Idempotent, JsonObject, QueryParams},
    negotiation::download_format,
    operations::{
        Operations,
        content::{download_formats, strings, wait},
    },
    range::computed_table,
    responses::{JsonResult, PageResponse},
    table_query::TableQuery,
};

pub(super) fn declare(api: &mut Operations) {
    api.post("/v1/trainings", Write, create, "Trains models")
        .description(
            "Identical requests create one training. Without `models`, a portfolio that depends on `effort` \
             is validated, and the winner is refitted on all rows. With `time_limit`, the response is the first training \
             that runs, or the result if none has to. With `Accept: application/jsonl`, it has a line for each.",
        )
        .idempotency_key()
        .json_request::<TrainingRequest>()
        .json::<Created<TrainingView>>("202", "The training, which runs in the background.");
    api.get("/v1/trainings", Read, list, "Lists trainings, newest first")
        .record_page::<Annotated<TrainingView>>();
    api.get("/v1/trainings/{id}", Read, show, "Shows a training")
        .query("wait", wait(), WAIT)
        .json::<TrainingView>("200", "The training, with its models ordered best first.");
    declare_deletion(api, "/v1/trainings/{id}", RecordKind::Training, "Deletes a training and its models");
    api.get("/v1/trainings/{id}/events", Read, events, "Streams the events of a training").events("training");
    api.get("/v1/trainings/{id}/request", Read, request, "Shows a request that repeats a training")
        .description(
            "It leaves to defaults what it can, and has no `requires`. The dataset must still exist.",
        )
        .json::<TrainingRequest>("200", "A body for `POST /v1/trainings`.");
    api.get(
        "/v1/trainings/{id}/predictions",
        Read,
        predictions,
        "Downloads the out-of-fold predictions of a training",
    )
    .description("`id` may also be one of its models. The dataset must still exist, and be readable.")
    .query(
        "keep",
        strings(),
        "A column of the dataset to copy in front of the predictions, or `*` for all. Repeatable.",
    )
    .format_option()
    .escape_option()
    .warnings_header()
    .response("200", "One row for each row of the dataset, in its order.", download_formats());
    api.post("/v1/trainings/{id}/cancel", Write, cancel, "Cancels a training's remaining work")
        .description("Creating it again resumes it.")
        .json::<TrainingView>("200", "The training.");
    api.post("/v1/models/{id}/request", Write, request_like, "Builds a request that trains like a model")
        .description(
            "`id` may also be a deployment. The body's fields override the model's. It reads the dataset with the \
             model's formats and applies its feature set, but starts no training.",
        )
        .json_request::<TrainingOverrides>()
        .json::<RepeatedRequest>("200", "The request, with notes on what could not be repeated.");
}

async fn create(
    Call(services, user): Call,
    Idempotent(key): Idempotent,
    headers: HeaderMap,
    JsonObject(request): JsonObject<TrainingRequest>,
) -> Result<Response, Problem> {
    if request.time_limit.is_some() {
        let updates = services.trainings().create_within(&user, &key, request).await?;
        return time_limit::respond(&headers, updates).await;
    }
    let created = services.trainings().create(&user, &key, request).await?;
    Ok(accepted(RecordKind::Training, created.view.id, created))
}

async fn list(
    Call(services, user): Call,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<Annotated<TrainingView>>, Problem> {
    Ok(PageResponse::of_records(services.trainings().list(&user, &paging).await?, paging))
}

async fn show(
    Call(services, user): Call,
    Path(id): Path<String>,
    QueryParams(wait): QueryParams<WaitQuery>,
) -> Result<CachedJson, Problem> {
    services.trainings().show(&user, &id, wait.duration()?).await
}

async fn request(Call(services, user): Call, Path(id): Path<String>) -> JsonResult<TrainingRequest> {
    services.trainings().request(&user, &id).await.map(Json)
}

async fn predictions(
    Call(services, user): Call,
    Path(id): Path<String>,
    query: TableQuery,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    query.allow_only(&["keep", "escape", "format"])?;
    let format = download_format(&headers, query.get("format")?)?;
    let (notes, rows) =
        services.trainings().out_of_fold(&user, &id, format, query.download_options()?).await?;
    computed_table(format, rows, &notes).await
}

async fn request_like(
    Call(services, user): Call,
    Path(id): Path<String>,
    JsonObject(given): JsonObject<TrainingOverrides>,
) -> JsonResult<RepeatedRequest> {
    services.trainings().request_like(&user, &id, given.into()).await.map(Json)
}

async fn events(
    Call(services, user): Call,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let updates = services.trainings().watch(&user, &id, last_event_id(&headers)?).await?;
    Ok(event_stream(RecordKind::Training, updates))
}

async fn cancel(Call(services, user): Call, Path(id): Path<String>) -> JsonResult<TrainingView> {
    services.trainings().cancel(&user, &id).await.map(Json)
}
