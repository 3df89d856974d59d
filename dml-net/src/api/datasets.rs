//! `/v1/datasets`: upload, inspection and download of tables.

use std::{
    collections::VecDeque,
    io::{Read, Write},
};

use arrow_array::RecordBatch;
use axum::{
    body::Bytes,
    extract::{Path, Request as HttpRequest, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response as HttpResponse},
};
use dml_compute::table;
use dml_core::{
    Body, Chunk, Column, Dataset, Digest,
    node::{RecordEntry, Request, Response},
    record::RecordKind,
};
use serde::Deserialize;
use tokio::{runtime::Handle, task::JoinHandle};

use super::{
    cache::CachedJson,
    decompress::DecodedBody,
    extract::{QueryParams, check_name},
    idempotency::IdempotencyKey,
    lookup::{db_request, resolve_id, unexpected_response},
    negotiation::negotiate,
    pagination::{PageResponse, fetch_page},
    range::Download,
    state::ApiState,
    table_body::{self, TableFormat, TableUpload},
};
use crate::{
    link::LinkError,
    protocol::{
        json::Json,
        problem::Problem,
        view::{DatasetView, Paging, RowsView},
    },
    telemetry::trace::{propagate, propagate_async},
};

/// Size of the buffer into which an upload is decompressed.
const READ_BUFFER_BYTES: usize = 256 << 10;

/// Maximum number of chunks of one upload that are in flight to db nodes.
const MAX_CHUNKS_IN_FLIGHT: usize = 3;

/// Query parameters of an upload.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UploadQuery {
    name: Option<String>,
}

pub(super) async fn create(
    State(api): State<ApiState>,
    QueryParams(query): QueryParams<UploadQuery>,
    key: IdempotencyKey,
    request: HttpRequest,
) -> Result<HttpResponse, Problem> {
    let requested_name = query.name.as_deref().map(check_name).transpose()?;
    let permit = api.upload_permits.acquire().await?;
    let upload = table_body::receive(permit.preemptible(request)).await?;
    let stem = upload.file_name.as_deref().and_then(|name| name.rsplit(['/', '\\']).next());
    let stem = stem.map(table_body::stem);
    let name = requested_name.or_else(|| stem.and_then(|stem| check_name(stem).ok()));
    let runtime = Handle::current();
    let importer = api.clone();
    let import = propagate(move || {
        // The thread keeps running if the client disconnects, so it must own the permit.
        let _permit = permit;
        import(&importer, &runtime, upload)
    });
    let import = tokio::task::spawn_blocking(import);
    let dataset = import.await.map_err(|error| Problem::internal(error.to_string()))??;
    api.idempotency.register(&key, &("dataset", dataset.id(), &name))?;
    let chunks = dataset.chunks.clone();
    let request = Request::Create { body: Body::Dataset(dataset), name };
    let mut created = db_request(&api, request.clone()).await;
    if created.as_ref().is_err_and(|problem| problem.code == "blob-missing") {
        resend_chunks(&api, &chunks).await?;
        created = db_request(&api, request).await;
    }
    let Response::Created { id, replicas, .. } = created? else { return Err(unexpected_response()) };
    let view = DatasetView { replicas: Some(replicas), ..fetch(&api, id).await? };
    let location = format!("datasets/{id}");
    Ok((StatusCode::CREATED, [(header::LOCATION, location)], Json(view)).into_response())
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
pub(super) fn import(api: &ApiState, runtime: &Handle, upload: TableUpload) -> Result<Dataset, Problem> {
    let mut body = DecodedBody::new(upload.receiver)?;
    let mut buffer = vec![0; READ_BUFFER_BYTES];
    let mut count = 0;
    // Read enough bytes to detect the format.
    while count < 8 {
        match body.next(&mut buffer[count..])? {
            0 => break,
            more => count += more,
        }
    }
    let mut uploader = ChunkUploader { api, runtime, in_flight: VecDeque::new(), chunks: Vec::new() };
    let mut put = |batch| uploader.put(&batch);
    let columns = if table::is_arrow(&buffer[..count]) {
        let columns = import_arrow((&buffer[..count]).chain(&mut body), &mut put);
        columns.map_err(|problem| body.take_error().unwrap_or(problem))?
    } else if table::is_parquet(&buffer[..count]) {
        // Parquet metadata is at the end of the file, so spool it to disk first.
        let mut spool = tempfile::tempfile().map_err(table::TableError::Io)?;
        while count > 0 {
            spool.write_all(&buffer[..count]).map_err(table::TableError::Io)?;
            count = body.next(&mut buffer)?;
        }
        let mut table = table::ParquetTable::new(spool, table::Limits::default())?;
        table.by_ref().try_for_each(|batch| put(batch?))?;
        table.columns()
    } else {
        let spool = || tempfile::tempfile().map_err(table::TableError::Io);
        let mut importer = table::Importer::new(spool()?, table::Limits::default());
        if upload.ndjson || table::is_ndjson(&buffer[..count]) {
            let mut lines = table::NdJson::new(spool()?, table::Limits::default());
            while count > 0 {
                lines.push(&buffer[..count])?;
                count = body.next(&mut buffer)?;
            }
            for csv in lines.finish()? {
                importer.push(&csv?)?.into_iter().try_for_each(&mut put)?;
            }
        } else {
            while count > 0 {
                importer.push(&buffer[..count])?.into_iter().try_for_each(&mut put)?;
                count = body.next(&mut buffer)?;
            }
        }
        let mut typed = importer.finish()?;
        if typed.reusable_chunks() == 0 {
            uploader.restart();
        }
        typed.by_ref().try_for_each(|batch| uploader.put(&batch?))?;
        typed.columns()
    };
    let chunks = uploader.finish()?;
    let rows = chunks.iter().map(|chunk| chunk.rows).sum();
    Ok(Dataset { rows, columns, chunks })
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

    /// Discards the chunks sent so far, leaving them to garbage collection.
    fn restart(&mut self) {
        self.in_flight.clear();
        self.chunks.clear();
    }

    fn finish(mut self) -> Result<Vec<Chunk>, Problem> {
        while !self.in_flight.is_empty() {
            self.wait_for_oldest()?;
        }
        Ok(self.chunks)
    }
}

fn import_arrow(
    body: impl Read,
    put: &mut impl FnMut(RecordBatch) -> Result<(), Problem>,
) -> Result<Vec<Column>, Problem> {
    let mut table = table::ArrowTable::new(body, table::Limits::default())?;
    table.by_ref().try_for_each(|batch| put(batch?))?;
    Ok(table.columns())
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

async fn fetch(api: &ApiState, id: Digest) -> Result<DatasetView, Problem> {
    let watch = Request::Watch { id, seen: 0, wait_ms: 0 };
    let Response::Family { entries, .. } = db_request(api, watch).await? else {
        return Err(unexpected_response());
    };
    entries.into_iter().next().and_then(view).ok_or_else(unexpected_response)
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
    headers: HeaderMap,
) -> Result<HttpResponse, Problem> {
    let media_type = negotiate(&headers, &TableFormat::OFFERS)?;
    let format = TableFormat::from_media_type(media_type);
    let id = resolve_id(&api, RecordKind::Dataset, &id).await?;
    let dataset = api.worker.dataset(id).await?;
    let chunks: Vec<Digest> = dataset.chunks.iter().map(|chunk| chunk.digest).collect();
    let etag = format!("{id}-{}", format.name());
    let download = Download::new(&etag, [(header::CONTENT_TYPE, media_type.to_string())]);
    download.rows(&headers, api, chunks, format).await
}

pub(super) fn internal_error(error: impl std::fmt::Display) -> Problem {
    Problem::internal(error.to_string())
}
