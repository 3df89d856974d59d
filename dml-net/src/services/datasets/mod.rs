//! `/v1/datasets`: upload, inspection and download of tables.

pub(crate) mod dataset_record;
pub(crate) mod feature_sets;
pub(crate) mod import;
pub(crate) mod rows;
pub(crate) mod upload;

use axum::{
    extract::{Path, Request as HttpRequest},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response as HttpResponse},
};
use dml_compute::table::OutputFormat;
use dml_core::{Dataset, ErrorCode, record::RecordKind};
use dml_net_protocol::{
    json::{CachedJson, Json, JsonBody},
    literal,
    problem::Problem,
    view::{Annotated, DatasetView, DownloadOptions, NoteList, Page, Paging},
};
use dml_net_worker::ChunkOwner;

use self::{
    dataset_record::{MAX_NOTES_BYTES, fetch, notes_json, record_notes, view},
    import::TableImport,
};
use super::{
    Context,
    download::{StoredChunk, StoredTable, negotiate_format, wait_for_first_bytes},
    lookup::{check_name, resolve_id},
    models::{model_loader, model_resolution},
    pagination::fetch_page,
    record_annotations::PageAnnotations,
};
use crate::api::{
    extract::{Idempotent, QueryParams},
    range::Download,
    responses::PageResponse,
    table_query::TableQuery,
};

pub(crate) async fn create(
    cx: Context,
    query: TableQuery,
    Idempotent(key): Idempotent,
    request: HttpRequest,
) -> Result<HttpResponse, Problem> {
    query.deny_unknown(&["name", "model", "file"])?;
    let name = query.get("name")?.map(check_name).transpose()?;
    let options = query.read_options()?;
    let model = match query.get("model")? {
        Some(model) => {
            Some(model_loader::load(&cx, model_resolution::resolve_native(&cx, model).await?.digest).await?)
        }
        None => None,
    };
    let import = TableImport { name, options, model };
    let view = match query.get("file")? {
        Some(file) => import.of_file(&cx, file, &key).await?,
        None => import.of_request(&cx, request, &key).await?,
    };
    let location = format!("datasets/{}", view.id);
    Ok((StatusCode::CREATED, [(header::LOCATION, location)], Json(view)).into_response())
}

/// Replaces a dataset's notes, which is how a restored dataset gets them back.
pub(crate) async fn replace_notes(
    cx: Context,
    Path(id): Path<String>,
    JsonBody(list): JsonBody<NoteList>,
) -> Result<Json<NoteList>, Problem> {
    if notes_json(&list.notes).len() > MAX_NOTES_BYTES {
        let detail = format!("the notes are larger than {} KiB: shorten them", MAX_NOTES_BYTES >> 10);
        return Err(Problem::of(ErrorCode::BodyTooLarge, detail));
    }
    let id = resolve_id(&cx, RecordKind::Dataset, &id).await?;
    let stored = fetch(&cx, id).await?;
    if stored.notes != list.notes {
        record_notes(&cx, Dataset::clone(&*cx.worker.dataset(id).await?), &list.notes).await?;
    }
    Ok(Json(list))
}

pub(crate) async fn list(
    cx: Context,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<Annotated<DatasetView>>, Problem> {
    let (entries, next) = fetch_page(&cx, RecordKind::Dataset, &paging).await?;
    let annotations = PageAnnotations::of(&entries);
    let items = entries.into_iter().filter_map(view).map(|view| annotations.attach(view.id, view)).collect();
    Ok(PageResponse::new(Page { items, next_cursor: next }, paging))
}

pub(crate) async fn show(cx: Context, Path(id_or_name): Path<String>) -> Result<CachedJson, Problem> {
    let epoch = match cx.cache.answer(RecordKind::Dataset, &id_or_name) {
        Ok(cached) => return Ok(cached),
        Err(epoch) => epoch,
    };
    let id = resolve_id(&cx, RecordKind::Dataset, &id_or_name).await?;
    let view = fetch(&cx, id).await?;
    Ok(cx.cache.insert_response(RecordKind::Dataset, &id_or_name, &view, true, epoch))
}

/// Downloads the table, or a byte range of it, in the negotiated format.
pub(crate) async fn content(
    cx: Context,
    Path(id): Path<String>,
    query: TableQuery,
    headers: HeaderMap,
) -> Result<HttpResponse, Problem> {
    let format = negotiate_format(&headers, OutputFormat::Csv)?;
    let options = literal!(DownloadOptions { keep: Vec::new(), ..query.download_options()? });
    let id = resolve_id(&cx, RecordKind::Dataset, &id).await?;
    let dataset = cx.worker.dataset(id).await?;
    let chunks = dataset.chunks.iter().map(|chunk| StoredChunk { rows: chunk.digest, inputs: Vec::new() });
    let table = StoredTable {
        owner: ChunkOwner::Dataset(id),
        dataset: id,
        chunks: chunks.collect(),
        format,
        options,
    };
    let etag = format!("{id}-{}", table.encoding_tag());
    let download = Download::new(&etag, [(header::CONTENT_TYPE, format.media_type().into())]);
    wait_for_first_bytes(download.rows(&headers, cx, table).await?).await
}
