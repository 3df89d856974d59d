//! `/v1/datasets`: upload, inspection and download of tables.

use std::{
    collections::VecDeque,
    io::{self, Read},
};

use arrow_array::RecordBatch;
use axum::{
    body::Bytes,
    extract::{Path, Request as HttpRequest, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response as HttpResponse},
};
use dml_compute::table::{self, ChunkSink, Note, OutputFormat, TableReader};
use dml_core::{
    Body, Chunk, Dataset, Digest,
    node::{RecordEntry, Request, Response},
    record::{Names, RecordKind},
};
use serde::Deserialize;
use tokio::{runtime::Handle, task::JoinHandle};

use super::{
    cache::CachedJson,
    download::{StoredChunk, StoredTable, negotiate_format},
    extract::{JsonBody, QueryParams, check_name},
    idempotency::IdempotencyKey,
    lookup::{db_request, resolve_id, unexpected_response},
    model_loader, models,
    pagination::{PageResponse, fetch_page},
    range::Download,
    state::ApiState,
    table_query::TableQuery,
    upload,
};
use crate::{
    link::LinkError,
    protocol::{
        json::Json,
        problem::Problem,
        view::{DatasetView, DownloadOptions, NoteList, Paging, RowsView, WithNotes},
    },
    telemetry::trace::{propagate, propagate_async},
};

/// The annotation that holds a dataset's notes as JSON. They describe its latest upload, and are not part of its ID,
/// because every spelling of a table yields the same dataset.
const NOTES_KEY: &str = "notes";

/// Maximum size of a dataset's notes as JSON. Db nodes keep them in memory.
const MAX_NOTES_BYTES: usize = 32 << 10;

/// Maximum number of chunks of one upload that are in flight to db nodes.
const MAX_CHUNKS_IN_FLIGHT: usize = 3;

pub(super) async fn create(
    State(api): State<ApiState>,
    query: TableQuery,
    key: IdempotencyKey,
    request: HttpRequest,
) -> Result<HttpResponse, Problem> {
    query.deny_unknown(&["name", "model"])?;
    let requested_name = query.get("name")?.map(check_name).transpose()?;
    let mut options = query.read_options()?;
    let model = match query.get("model")? {
        Some(model) => Some(model_loader::load(&api, models::resolve(&api, model).await?.digest).await?),
        None => None,
    };
    let permit = api.upload_permits.acquire().await?;
    let upload = upload::receive(permit.preemptible(request), &mut options).await?;
    let stem = upload.file_name.as_deref().and_then(|name| name.rsplit(['/', '\\']).next());
    let stem = stem.map(upload::stem);
    let name = requested_name.or_else(|| stem.and_then(|stem| check_name(stem).ok()));
    let reader = match &model {
        Some(model) => model.model().reader(options),
        None => TableReader::new(options),
    };
    let runtime = Handle::current();
    let importer = api.clone();
    let import = propagate(move || {
        // The thread keeps running if the client disconnects, so it must own the permit.
        let _permit = permit;
        import(&importer, &runtime, &reader.assuming_json(upload.is_json), upload.body)
    });
    let import = tokio::task::spawn_blocking(import);
    let (dataset, mut notes) = import.await.map_err(internal_error)??;
    api.idempotency.register(&key, &("dataset", dataset.id(), &name))?;
    let request = Request::Create { body: Body::Dataset(dataset.clone()), name };
    let mut created = db_request(&api, request.clone()).await;
    if created.as_ref().is_err_and(|problem| problem.code == "blob-missing") {
        resend_chunks(&api, &dataset.chunks).await?;
        created = db_request(&api, request).await;
    }
    let Response::Created { id, replicas, new } = created? else { return Err(unexpected_response()) };
    let stored = fetch(&api, id).await?;
    while notes_json(&notes).len() > MAX_NOTES_BYTES {
        notes.pop();
    }
    // Predicting a model's training file must not replace the notes of the training data.
    if stored.notes != notes && (new || model.is_none()) {
        match record_notes(&api, dataset, &notes).await {
            Err(problem) if problem.code == "too-many-names" => {
                let message = "these notes were not stored, because this dataset has been uploaded with too many others";
                notes.push(Note::info("notes-not-stored", message));
            }
            recorded => recorded?,
        }
    }
    let view = WithNotes::new(DatasetView { replicas: Some(replicas), ..stored.view }, notes);
    let location = format!("datasets/{id}");
    Ok((StatusCode::CREATED, [(header::LOCATION, location)], Json(view)).into_response())
}

fn notes_json(notes: &[Note]) -> String {
    serde_json::to_string(notes).expect("notes are plain data")
}

async fn record_notes(api: &ApiState, dataset: Dataset, notes: &[Note]) -> Result<(), Problem> {
    let name = Some(Names::annotation_name(NOTES_KEY, &notes_json(notes)));
    db_request(api, Request::Create { body: Body::Dataset(dataset), name }).await.map(drop)
}

/// Replaces a dataset's notes, which is how a restored dataset gets them back.
pub(super) async fn replace_notes(
    State(api): State<ApiState>,
    Path(id): Path<String>,
    JsonBody(list): JsonBody<NoteList>,
) -> Result<Json<NoteList>, Problem> {
    if notes_json(&list.notes).len() > MAX_NOTES_BYTES {
        let detail = format!("the notes are larger than {} KiB: shorten them", MAX_NOTES_BYTES >> 10);
        return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "body-too-large", detail));
    }
    let id = resolve_id(&api, RecordKind::Dataset, &id).await?;
    let stored = fetch(&api, id).await?;
    if stored.notes != list.notes {
        record_notes(&api, Dataset::clone(&*api.worker.dataset(id).await?), &list.notes).await?;
    }
    Ok(Json(list))
}

/// Uploads the chunks again, after the db node that received them failed before the dataset was created.
async fn resend_chunks(api: &ApiState, chunks: &[Chunk]) -> Result<(), Problem> {
    for chunk in chunks {
        let Ok(bytes) = api.worker.blob(chunk.digest).await else {
            let detail = "a db node that held part of the table failed: upload it again";
            return Err(Problem::unavailable(detail));
        };
        api.worker.link.put_blob(bytes).await?;
    }
    Ok(())
}

/// Parses a table as it streams in, and sends each chunk to a db node. Blocks.
///
/// The dataset record is not created here. If the table turns out to be invalid, its chunks are unreferenced
/// and get garbage-collected.
pub(super) fn import(
    api: &ApiState,
    runtime: &Handle,
    reader: &TableReader,
    body: impl Read,
) -> Result<(Dataset, Vec<Note>), Problem> {
    let mut uploader = ChunkUploader { api, runtime, in_flight: VecDeque::new(), chunks: Vec::new() };
    let table = reader.read(body, &mut uploader)?;
    Ok((Dataset { rows: table.rows, columns: table.columns, chunks: uploader.finish()? }, table.notes))
}

/// Sends a table's chunks to a db node while the next ones are parsed.
struct ChunkUploader<'a> {
    api: &'a ApiState,
    runtime: &'a Handle,
    in_flight: VecDeque<JoinHandle<Result<Chunk, LinkError>>>,
    /// Chunks that have been stored, in table order.
    chunks: Vec<Chunk>,
}

impl ChunkUploader<'_> {
    fn put(&mut self, batch: &RecordBatch) -> Result<(), Problem> {
        let bytes = Bytes::from(table::encode(batch));
        let rows = batch.num_rows() as u64;
        let size = bytes.len() as u64;
        if self.in_flight.len() == MAX_CHUNKS_IN_FLIGHT {
            self.wait_for_oldest()?;
        }
        if self.chunks.is_empty() && self.in_flight.is_empty() {
            // Cache the first chunk, which is all of a small table. It is likely to be read soon, and can be
            // sent again if the db node fails.
            self.api.worker.cache.insert_blob(Digest::of(&bytes), &bytes);
        }
        let link = self.api.worker.link.clone();
        let send = async move { Ok(Chunk { digest: link.put_blob(bytes).await?, rows, bytes: size }) };
        self.in_flight.push_back(self.runtime.spawn(propagate_async(send)));
        Ok(())
    }

    /// Waits for the oldest in-flight chunk.
    fn wait_for_oldest(&mut self) -> Result<(), Problem> {
        if let Some(task) = self.in_flight.pop_front() {
            self.chunks.push(self.runtime.block_on(task).map_err(internal_error)??);
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Vec<Chunk>, Problem> {
        while !self.in_flight.is_empty() {
            self.wait_for_oldest()?;
        }
        Ok(self.chunks)
    }
}

impl ChunkSink for ChunkUploader<'_> {
    fn push(&mut self, chunk: RecordBatch) -> io::Result<()> {
        self.put(&chunk).map_err(io::Error::other)
    }

    /// Leaves the chunks sent so far to garbage collection.
    fn restart(&mut self) {
        self.in_flight.clear();
        self.chunks.clear();
    }
}

pub(super) async fn list(
    State(api): State<ApiState>,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<DatasetView>, Problem> {
    let (entries, next) = fetch_page(&api, RecordKind::Dataset, &paging).await?;
    let items = entries.into_iter().filter_map(view).collect();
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

async fn fetch(api: &ApiState, id: Digest) -> Result<WithNotes<DatasetView>, Problem> {
    let watch = Request::Watch { id, seen: 0, wait_ms: 0 };
    let Response::Family { entries, .. } = db_request(api, watch).await? else {
        return Err(unexpected_response());
    };
    let entry = entries.into_iter().next().ok_or_else(unexpected_response)?;
    let notes = entry.record.names.annotation(NOTES_KEY).and_then(|json| serde_json::from_str(json).ok());
    Ok(WithNotes::new(view(entry).ok_or_else(unexpected_response)?, notes.unwrap_or_default()))
}

fn view(entry: RecordEntry) -> Option<DatasetView> {
    let name = entry.record.names.latest().map(Into::into);
    let created_ms = entry.record.names.created_ms();
    let dataset = entry.record.body?.into_dataset()?;
    let bytes = dataset.bytes();
    let Dataset { rows, columns, .. } = dataset;
    Some(DatasetView { id: entry.id, name, rows, bytes, columns, created_ms, replicas: None })
}

/// Query parameters that select a range of rows.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RowsQuery {
    offset: Option<u64>,
    limit: Option<u64>,
}

/// Maximum number of cells in one response. Wide tables may return fewer rows than requested.
const MAX_CELLS: u64 = 1_000_000;

/// Returns a range of rows as JSON.
pub(super) async fn rows(
    State(api): State<ApiState>,
    Path(id): Path<String>,
    QueryParams(query): QueryParams<RowsQuery>,
) -> Result<Json<RowsView>, Problem> {
    let offset = query.offset.unwrap_or(0);
    let limit = query.limit.unwrap_or(20);
    if limit > 10_000 {
        return Err(Problem::bad_request(
            "bad-limit",
            "limit must be at most 10000: download the dataset's content to get all rows",
        ));
    }
    let id = resolve_id(&api, RecordKind::Dataset, &id).await?;
    let dataset = api.worker.dataset(id).await?;
    let limit = limit.min((MAX_CELLS / dataset.columns.len().max(1) as u64).max(1));
    let mut rows = Vec::new();
    let mut chunk_start = 0;
    for chunk in &dataset.chunks {
        let chunk_end = chunk_start + chunk.rows;
        let from = offset.max(chunk_start);
        let until = offset.saturating_add(limit).min(chunk_end);
        if from < until {
            let batch = table::decode(&api.worker.blob(chunk.digest).await?).map_err(internal_error)?;
            let part = batch.slice((from - chunk_start) as usize, (until - from) as usize);
            rows.extend(table::to_json_rows(&part));
        }
        chunk_start = chunk_end;
    }
    Ok(Json(RowsView { rows, offset, total: dataset.rows }))
}

/// Downloads the table, or a byte range of it, in the negotiated format.
pub(super) async fn content(
    State(api): State<ApiState>,
    Path(id): Path<String>,
    query: TableQuery,
    headers: HeaderMap,
) -> Result<HttpResponse, Problem> {
    let format = negotiate_format(&headers, OutputFormat::Csv)?;
    let options = DownloadOptions { keep: Vec::new(), ..query.download_options()? };
    let id = resolve_id(&api, RecordKind::Dataset, &id).await?;
    let dataset = api.worker.dataset(id).await?;
    let chunks = dataset.chunks.iter().map(|chunk| StoredChunk { rows: chunk.digest, inputs: Vec::new() });
    let table = StoredTable { chunks: chunks.collect(), format, options };
    let etag = format!("{id}-{}", table.encoding_tag());
    Download::new(&etag, [(header::CONTENT_TYPE, format.media_type().into())])
        .rows(&headers, api, table)
        .await
}

pub(super) fn internal_error(error: impl std::fmt::Display) -> Problem {
    Problem::internal(error.to_string())
}
