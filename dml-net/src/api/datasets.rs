//! `/v1/datasets`: upload, inspection and download of tables.

use axum::{
    extract::{Path, Request as HttpRequest, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response as HttpResponse},
};
use dml_compute::table::OutputFormat;
use dml_core::{Dataset, ErrorCode, record::RecordKind};
use dml_net_protocol::{
    json::Json,
    literal,
    problem::Problem,
    view::{Annotated, DatasetView, DownloadOptions, NoteList, Paging},
};
use dml_net_worker::ChunkOwner;

use super::{
    cache::CachedJson,
    dataset_record::{MAX_NOTES_BYTES, fetch, notes_json, record_notes, view},
    download::{StoredChunk, StoredTable, negotiate_format, wait_for_first_bytes},
    extract::{JsonBody, QueryParams, check_name},
    idempotency::IdempotencyKey,
    import::TableImport,
    lookup::resolve_id,
    model_loader, model_resolution,
    pagination::{PageResponse, fetch_page},
    range::Download,
    record_annotations::PageAnnotations,
    state::ApiState,
    table_query::TableQuery,
};

pub(super) async fn create(
    State(api): State<ApiState>,
    query: TableQuery,
    key: IdempotencyKey,
    request: HttpRequest,
) -> Result<HttpResponse, Problem> {
    query.deny_unknown(&["name", "model", "file"])?;
    let name = query.get("name")?.map(check_name).transpose()?;
    let options = query.read_options()?;
    let model = match query.get("model")? {
        Some(model) => {
            Some(model_loader::load(&api, model_resolution::resolve_native(&api, model).await?.digest).await?)
        }
        None => None,
    };
    let import = TableImport { name, options, model };
    let view = match query.get("file")? {
        Some(file) => import.of_file(&api, file, &key).await?,
        None => import.of_request(&api, request, &key).await?,
    };
    let location = format!("datasets/{}", view.id);
    Ok((StatusCode::CREATED, [(header::LOCATION, location)], Json(view)).into_response())
}

/// Replaces a dataset's notes, which is how a restored dataset gets them back.
pub(super) async fn replace_notes(
    State(api): State<ApiState>,
    Path(id): Path<String>,
    JsonBody(list): JsonBody<NoteList>,
) -> Result<Json<NoteList>, Problem> {
    if notes_json(&list.notes).len() > MAX_NOTES_BYTES {
        let detail = format!("the notes are larger than {} KiB: shorten them", MAX_NOTES_BYTES >> 10);
        return Err(Problem::of(ErrorCode::BodyTooLarge, detail));
    }
    let id = resolve_id(&api, RecordKind::Dataset, &id).await?;
    let stored = fetch(&api, id).await?;
    if stored.notes != list.notes {
        record_notes(&api, Dataset::clone(&*api.worker.dataset(id).await?), &list.notes).await?;
    }
    Ok(Json(list))
}

pub(super) async fn list(
    State(api): State<ApiState>,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<Annotated<DatasetView>>, Problem> {
    let (entries, next) = fetch_page(&api, RecordKind::Dataset, &paging).await?;
    let annotations = PageAnnotations::of(&entries);
    let items = entries.into_iter().filter_map(view).map(|view| annotations.attach(view.id, view)).collect();
    Ok(PageResponse::new(items, next, paging))
}

pub(super) async fn show(
    State(api): State<ApiState>,
    Path(id_or_name): Path<String>,
) -> Result<CachedJson, Problem> {
    let epoch = match api.cache.answer(RecordKind::Dataset, &id_or_name) {
        Ok(cached) => return Ok(cached),
        Err(epoch) => epoch,
    };
    let id = resolve_id(&api, RecordKind::Dataset, &id_or_name).await?;
    let view = fetch(&api, id).await?;
    Ok(api.cache.insert_response(RecordKind::Dataset, &id_or_name, &view, true, epoch))
}

/// Downloads the table, or a byte range of it, in the negotiated format.
pub(super) async fn content(
    State(api): State<ApiState>,
    Path(id): Path<String>,
    query: TableQuery,
    headers: HeaderMap,
) -> Result<HttpResponse, Problem> {
    let format = negotiate_format(&headers, OutputFormat::Csv)?;
    let options = literal!(DownloadOptions { keep: Vec::new(), ..query.download_options()? });
    let id = resolve_id(&api, RecordKind::Dataset, &id).await?;
    let dataset = api.worker.dataset(id).await?;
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
    wait_for_first_bytes(download.rows(&headers, api, table).await?).await
}
