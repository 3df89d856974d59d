//! The operations on datasets.

use axum::{
    extract::{Path, Request},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use dml_core::RecordKind;
use dml_net_protocol::{
    json::{CachedJson, Json},
    permission::Permission::{Read, Write},
    problem::Problem,
    view::{
        Annotated, DatasetView, InputFormats, NoteList, Paging, RetypeRequest, RowsView, TablePreview,
        TimeSpellings,
    },
};
use dml_net_services::datasets::{NewDataset, rows::RowRange};
use serde::Deserialize;
use serde_json::json;

use crate::api::{
    call::Call,
    extract::{Idempotent, JsonObject, QueryParams},
    negotiation::lenient_download_format,
    operations::{
        Operation, Operations,
        content::{JSON, download_formats, input_formats, json_table, text, upload_form},
    },
    range::Download,
    responses::{JsonResult, PageResponse},
    table_query::TableQuery,
    upload::{byte_stream, receive_table},
};

pub(super) fn declare(api: &mut Operations) {
    api.post("/v1/datasets", Write, create, "Uploads a table")
        .body_limit(usize::MAX)
        .description(
            "The body is streamed. Its format is detected from the content, and column types are inferred \
             from the whole table. `Content-Encoding` may be gzip or zstd. In a form, reading options are \
             fields named `read.OPTION` that precede the file.",
        )
        .query("name", json!({ "type": "string", "maxLength": 200 }), "Name of the dataset.")
        .query("model", text(), "A model that will predict the rows. Its features are read as in training.")
        .query(
            "like",
            text(),
            "A dataset whose columns the table has. They are read with its types and formats.",
        )
        .query("file", text(), "A versioned file to read instead of the body, as `[OWNER:]NAME[@VERSION]`.")
        .query("require_rows", json!({ "type": "boolean" }), "Refuse a table without rows.")
        .query("strict", json!({ "type": "boolean" }), "Refuse a table instead of warning of changed values.")
        .query("report_losses", json!({ "type": "boolean" }), "Warn of lost empty strings and precision.")
        .read_options()
        .idempotency_key()
        .request_body(input_formats().chain([(JSON, json_table()), ("multipart/form-data", upload_form())]))
        .optional_body()
        .json::<DatasetView>("201", "The dataset.");
    api.post("/v1/table-previews", Write, preview, "Shows how a table would be read, without storing it")
        .body_limit(usize::MAX)
        .audited(false)
        .description(
            "Takes the bodies of `POST /v1/datasets`, up to 1 GiB. An invalid table also gets a preview, with \
             `error`.",
        )
        .read_options()
        .request_body(input_formats().chain([(JSON, json_table()), ("multipart/form-data", upload_form())]))
        .json::<TablePreview>("200", "The file's lines, the table's columns and the options that give them.");
    api.get("/v1/datasets", Read, list, "Lists datasets, newest first")
        .record_page::<Annotated<DatasetView>>();
    let summary = "Shows a dataset: its columns with types, missing-value counts and statistics, and notes \
                   on how it was read";
    api.get("/v1/datasets/{id}", Read, show, summary).view::<DatasetView>();
    let summary = "Deletes a dataset, unless an unfinished training, study or prediction uses it";
    declare_deletion(api, "/v1/datasets/{id}", RecordKind::Dataset, summary);
    describe_rows(api.get("/v1/datasets/{id}/rows", Read, rows, "Shows a range of rows"));
    api.get("/v1/datasets/{id}/content", Read, download, "Downloads the table")
        .format_option()
        .escape_option()
        .supports_ranges()
        .response("200", "The whole table.", download_formats());
    api.post("/v1/datasets/{id}/retype", Write, retype, "Copies a dataset with another type for one column")
        .description(
            "A value that cannot be converted fails the request. The copy inherits notes and formats.",
        )
        .json_request::<RetypeRequest>()
        .json::<DatasetView>("201", "The copy.");
    api.put("/v1/datasets/{id}/notes", Write, replace_notes, "Replaces the notes of a dataset")
        .description("Restoring a snapshot uses this. The notes may take up to 32 KiB.")
        .json_request::<NoteList>()
        .json::<NoteList>("200", "The notes.");
    api.put("/v1/datasets/{id}/formats", Write, replace_formats, "Replaces the formats of a dataset")
        .description("Models that are trained on the dataset from now on read their input in these formats.")
        .json_request::<InputFormats>()
        .json::<InputFormats>("200", "The formats.");
    let summary = "Replaces the spellings of a dataset's months and times of day";
    api.put("/v1/datasets/{id}/time-spellings", Write, replace_time_spellings, summary)
        .description("They apply wherever those columns are used as text.")
        .json_request::<TimeSpellings>()
        .json::<TimeSpellings>("200", "The spellings.");
}

pub(super) fn declare_model_inputs(api: &mut Operations) {
    api.post("/v1/models/{id}/inputs", Write, create_inputs, "Stores a table as the input of a model")
        .body_limit(usize::MAX)
        .description(
            "Takes the bodies of `POST /v1/datasets`, and reads them by the model's signature. With `max_failed`, \
             the column `dml.error` marks the invalid rows.",
        )
        .query("name", json!({ "type": "string", "maxLength": 200 }), "Name of the dataset.")
        .query("file", text(), "A versioned file to read instead of the body, as `[OWNER:]NAME[@VERSION]`.")
        .query("require_rows", json!({ "type": "boolean" }), "Refuse a table without rows.")
        .query("strict", json!({ "type": "boolean" }), "Refuse a table instead of warning of changed values.")
        .query("report_losses", json!({ "type": "boolean" }), "Warn of lost empty strings and precision.")
        .query("dataset", text(), "A dataset to read instead of the body. Only `max_failed` applies to it.")
        .read_options()
        .max_failed_option()
        .idempotency_key()
        .request_body(input_formats().chain([(JSON, json_table()), ("multipart/form-data", upload_form())]))
        .optional_body()
        .json::<DatasetView>("201", "The dataset.");
}

/// Describes an operation that selects rows and columns of a table.
pub(super) fn describe_rows(operation: Operation<'_>) {
    operation
        .query("offset", json!({ "type": "integer", "minimum": 0 }), "Index of the first row, from 0.")
        .query(
            "limit",
            json!({ "type": "integer", "minimum": 0, "maximum": 10_000 }),
            "Maximum number of rows; 20 by default.",
        )
        .query(
            "columns",
            json!({ "type": "string", "pattern": "^[0-9]+(,[0-9]+)*$" }),
            "Positions of the columns, from 0 and separated by commas; all by default.",
        )
        .json::<RowsView>("200", "The rows, one object per row.");
}

/// Declares the operation that deletes a record of `kind`.
pub(super) fn declare_deletion(api: &mut Operations, path: &'static str, kind: RecordKind, summary: &str) {
    api.delete(path, Write, move |call, id, query| delete(call, kind, id, query), summary).deletion();
}

/// The name to delete, for requests whose path has the ID.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct DeleteQuery {
    name: Option<String>,
}

async fn delete(
    Call(services, user): Call,
    kind: RecordKind,
    Path(id): Path<String>,
    QueryParams(query): QueryParams<DeleteQuery>,
) -> Result<Response, Problem> {
    Ok(match services.delete_record(&user, kind, &id, query.name).await? {
        Some(retained) => Json(retained).into_response(),
        None => StatusCode::NO_CONTENT.into_response(),
    })
}

async fn create(
    call: Call,
    query: TableQuery,
    key: Idempotent,
    request: Request,
) -> Result<Response, Problem> {
    query.deny_unknown(&["name", "model", "like", "file", "require_rows", "strict", "report_losses"])?;
    let view = upload(call, query.get("model")?, &query, key, request).await?;
    let location = format!("datasets/{}", view.id);
    Ok((StatusCode::CREATED, [(header::LOCATION, location)], Json(view)).into_response())
}

async fn create_inputs(
    call: Call,
    Path(model): Path<String>,
    query: TableQuery,
    key: Idempotent,
    request: Request,
) -> Result<Response, Problem> {
    let view = if let Some(dataset) = query.get("dataset")? {
        query.allow_only(&["dataset", "max_failed"])?;
        let Call(services, user) = call;
        services.datasets().prepare(&user, &model, dataset, query.predict_options()?).await?
    } else {
        query.deny_unknown(&["name", "file", "max_failed", "require_rows", "strict", "report_losses"])?;
        upload(call, Some(&model), &query, key, request).await?
    };
    Ok((StatusCode::CREATED, Json(view)).into_response())
}

async fn upload(
    Call(services, user): Call,
    model: Option<&str>,
    query: &TableQuery,
    Idempotent(key): Idempotent,
    request: Request,
) -> Result<DatasetView, Problem> {
    let dataset = NewDataset {
        name: query.get("name")?,
        options: query.read_options()?,
        model,
        like: query.get("like")?,
        file: query.get("file")?,
        predict_options: query.predict_options()?,
        require_rows: query.flag("require_rows")?,
        strict: query.flag("strict")?,
        report_losses: query.flag("report_losses")?,
    };
    let (head, body) = request.into_parts();
    let unpack = |bytes| receive_table(head, bytes);
    services.datasets().create(&user, dataset, byte_stream(body), unpack, &key).await
}

async fn preview(
    Call(services, user): Call,
    query: TableQuery,
    request: Request,
) -> JsonResult<TablePreview> {
    query.deny_unknown(&[])?;
    let (head, body) = request.into_parts();
    let unpack = |bytes| receive_table(head, bytes);
    services.datasets().preview(&user, query.read_options()?, byte_stream(body), unpack).await.map(Json)
}

async fn list(
    Call(services, user): Call,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<Annotated<DatasetView>>, Problem> {
    Ok(PageResponse::of_records(services.datasets().list(&user, &paging).await?, paging))
}

async fn show(Call(services, user): Call, Path(id): Path<String>) -> Result<CachedJson, Problem> {
    services.datasets().show(&user, &id).await
}

async fn rows(
    Call(services, user): Call,
    Path(id): Path<String>,
    QueryParams(range): QueryParams<RowRange>,
) -> JsonResult<RowsView> {
    services.datasets().rows(&user, &id, range).await.map(Json)
}

async fn download(
    Call(services, user): Call,
    Path(id): Path<String>,
    query: TableQuery,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let format = lenient_download_format(&headers, &query)?;
    let table = services.datasets().download(&user, &id, format, query.download_options()?).await?;
    Download::table(&headers, table, None).await
}

async fn retype(
    Call(services, user): Call,
    Path(id): Path<String>,
    JsonObject(request): JsonObject<RetypeRequest>,
) -> Result<Response, Problem> {
    let view = services.datasets().retype(&user, &id, request).await?;
    Ok((StatusCode::CREATED, Json(view)).into_response())
}

async fn replace_notes(
    Call(services, user): Call,
    Path(id): Path<String>,
    JsonObject(notes): JsonObject<NoteList>,
) -> JsonResult<NoteList> {
    services.datasets().replace_notes(&user, &id, notes).await.map(Json)
}

async fn replace_time_spellings(
    Call(services, user): Call,
    Path(id): Path<String>,
    JsonObject(spellings): JsonObject<TimeSpellings>,
) -> JsonResult<TimeSpellings> {
    services.datasets().replace_time_spellings(&user, &id, spellings).await.map(Json)
}

async fn replace_formats(
    Call(services, user): Call,
    Path(id): Path<String>,
    JsonObject(formats): JsonObject<InputFormats>,
) -> JsonResult<InputFormats> {
    services.datasets().replace_formats(&user, &id, formats).await.map(Json)
}
