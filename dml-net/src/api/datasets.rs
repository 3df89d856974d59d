//! `/v1/datasets`.

use std::{
    collections::VecDeque,
    io::{Read, Write},
};

use arrow_array::RecordBatch;
use axum::{
    body::Bytes,
    extract::{Path, Request as HttpRequest, State as Extract},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response as HttpResponse},
};
use dml_compute::table;
use dml_core::{
    Body, Chunk, Column, Dataset, Digest,
    node::{RecordEntry, Request, Response},
    record::Kind,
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

/// How much of a table is decoded at a time.
const PIECE: usize = 256 << 10;

/// How many chunks of an upload are sent to db nodes at the same time.
const SENT_AT_ONCE: usize = 3;

/// What an upload is called.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UploadQuery {
    name: Option<String>,
}

pub(super) async fn create(
    Extract(api): Extract<ApiState>,
    QueryParams(naming): QueryParams<UploadQuery>,
    key: IdempotencyKey,
    request: HttpRequest,
) -> Result<HttpResponse, Problem> {
    let given = naming.name.as_deref().map(check_name).transpose()?;
    let turn = api.upload_permits.take().await?;
    let incoming = table_body::receive(turn.preemptible(request)).await?;
    let stem = incoming.file_name.as_deref().and_then(|name| name.rsplit(['/', '\\']).next());
    let stem = stem.map(table_body::stem);
    let name = given.or_else(|| stem.and_then(|stem| check_name(stem).ok()));
    let runtime = Handle::current();
    let importer = api.clone();
    let import = propagate(move || {
        // It goes on when its user has gone: the turn is over with it and not before.
        let _turn = turn;
        import(&importer, &runtime, incoming)
    });
    let import = tokio::task::spawn_blocking(import);
    let dataset = import.await.map_err(|error| Problem::internal(error.to_string()))??;
    api.idempotency.register(&key, &("dataset", dataset.id(), &name))?;
    let chunks = dataset.chunks.clone();
    let request = Request::Create { body: Body::Dataset(dataset), name };
    let mut created = db_request(&api, request.clone()).await;
    if created.as_ref().is_err_and(|problem| problem.code == "blob-missing") {
        send_again(&api, &chunks).await?;
        created = db_request(&api, request).await;
    }
    let Response::Created { id, replicas, .. } = created? else { return Err(unexpected_response()) };
    let view = DatasetView { replicas: Some(replicas), ..fetch(&api, id).await? };
    let location = format!("datasets/{id}");
    Ok((StatusCode::CREATED, [(header::LOCATION, location)], Json(view)).into_response())
}

/// The db node that took the chunks of a table has died with them before it was created.
async fn send_again(api: &ApiState, chunks: &[Chunk]) -> Result<(), Problem> {
    for chunk in chunks {
        let Ok(bytes) = api.worker.blob(chunk.digest).await else {
            let detail = "a db node died that had a part of the table: send it again";
            return Err(Problem::unavailable(detail));
        };
        api.worker.link.put_blob(bytes).await?;
    }
    Ok(())
}

/// Parses a table as it streams in, and sends its chunks to a db node one by one. Nothing is created yet: chunks of a
/// table that turns out to be bad are garbage, and collected as such.
pub(super) fn import(api: &ApiState, runtime: &Handle, incoming: TableUpload) -> Result<Dataset, Problem> {
    let mut body = DecodedBody::of(incoming.pieces)?;
    let (mut buffer, mut count) = (vec![0; PIECE], 0);
    while count < 8 {
        match body.next(&mut buffer[count..])? {
            0 => break,
            more => count += more,
        }
    }
    let mut sending = Sending { api, runtime, under_way: VecDeque::new(), chunks: Vec::new() };
    let mut put = |batch| sending.put(&batch);
    let columns = if table::is_arrow(&buffer[..count]) {
        let columns = import_arrow((&buffer[..count]).chain(&mut body), &mut put);
        columns.map_err(|problem| body.failed().unwrap_or(problem))?
    } else if table::is_parquet(&buffer[..count]) {
        // It is read from its end.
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
        if incoming.ndjson || table::is_ndjson(&buffer[..count]) {
            let mut lines = table::NdJson::new(spool()?, table::Limits::default());
            while count > 0 {
                lines.push(&buffer[..count])?;
                count = body.next(&mut buffer)?;
            }
            for piece in lines.finish()? {
                importer.push(&piece?)?.into_iter().try_for_each(&mut put)?;
            }
        } else {
            while count > 0 {
                importer.push(&buffer[..count])?.into_iter().try_for_each(&mut put)?;
                count = body.next(&mut buffer)?;
            }
        }
        let mut typed = importer.finish()?;
        if typed.kept() == 0 {
            sending.restart();
        }
        typed.by_ref().try_for_each(|batch| sending.put(&batch?))?;
        typed.columns()
    };
    let chunks = sending.finish()?;
    let rows = chunks.iter().map(|chunk| chunk.rows).sum();
    Ok(Dataset { rows, columns, chunks })
}

/// The chunks of a table on their way to a db node, while the next are cut.
struct Sending<'a> {
    api: &'a ApiState,
    runtime: &'a Handle,
    under_way: VecDeque<JoinHandle<Result<Chunk, LinkError>>>,
    /// Those that have arrived.
    chunks: Vec<Chunk>,
}

impl Sending<'_> {
    fn put(&mut self, batch: &RecordBatch) -> Result<(), Problem> {
        let bytes = Bytes::from(table::encode(batch));
        let (rows, size) = (batch.num_rows() as u64, bytes.len() as u64);
        if self.under_way.len() == SENT_AT_ONCE {
            self.arrive()?;
        }
        if self.chunks.is_empty() && self.under_way.is_empty() {
            // A small table is at hand: it is likely to be looked at, and can be sent again.
            self.api.worker.cache.insert_blob(Digest::of(&bytes), &bytes);
        }
        let link = self.api.worker.link.clone();
        let send = async move { Ok(Chunk { digest: link.put_blob(bytes).await?, rows, bytes: size }) };
        self.under_way.push_back(self.runtime.spawn(propagate_async(send)));
        Ok(())
    }

    /// Waits for the first of those that are under way.
    fn arrive(&mut self) -> Result<(), Problem> {
        if let Some(task) = self.under_way.pop_front() {
            self.chunks.push(self.runtime.block_on(task).map_err(internal_error)??);
        }
        Ok(())
    }

    /// Forgets the chunks so far: they are garbage.
    fn restart(&mut self) {
        self.under_way.clear();
        self.chunks.clear();
    }

    fn finish(mut self) -> Result<Vec<Chunk>, Problem> {
        while !self.under_way.is_empty() {
            self.arrive()?;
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
    Extract(api): Extract<ApiState>,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<DatasetView>, Problem> {
    let (entries, next) = fetch_page(&api, Kind::Dataset, &paging).await?;
    let items = entries.into_iter().filter_map(view).collect();
    Ok(PageResponse::new(items, next, paging))
}

pub(super) async fn show(
    Extract(api): Extract<ApiState>,
    Path(text): Path<String>,
) -> Result<CachedJson, Problem> {
    let turn = match api.cache.answer(Kind::Dataset, &text) {
        Ok(answer) => return Ok(answer),
        Err(turn) => turn,
    };
    let id = resolve_id(&api, Kind::Dataset, &text).await?;
    let view = fetch(&api, id).await?;
    Ok(api.cache.insert_response(Kind::Dataset, &text, &view, true, turn))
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
    let Some(Body::Dataset(dataset)) = entry.record.body else { return None };
    let bytes = dataset.bytes();
    let Dataset { rows, columns, .. } = dataset;
    Some(DatasetView { id: entry.id, name, rows, bytes, columns, created_ms, replicas: None })
}

/// Which rows to show.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RowsQuery {
    offset: Option<u64>,
    limit: Option<u64>,
}

/// Of wide tables fewer rows come at a time than were asked for.
const MOST_CELLS: u64 = 1_000_000;

/// Some rows as JSON.
pub(super) async fn rows(
    Extract(api): Extract<ApiState>,
    Path(id): Path<String>,
    QueryParams(window): QueryParams<RowsQuery>,
) -> Result<Json<RowsView>, Problem> {
    let (offset, limit) = (window.offset.unwrap_or(0), window.limit.unwrap_or(20));
    if limit > 10_000 {
        return Err(Problem::bad_request(
            "bad-limit",
            "limit is at most 10000: take the content as a whole instead",
        ));
    }
    let id = resolve_id(&api, Kind::Dataset, &id).await?;
    let dataset = api.worker.dataset(id).await?;
    let limit = limit.min((MOST_CELLS / dataset.columns.len().max(1) as u64).max(1));
    let (mut rows, mut first) = (Vec::new(), 0);
    for chunk in &dataset.chunks {
        let next = first + chunk.rows;
        let from = offset.max(first);
        let until = offset.saturating_add(limit).min(next);
        if from < until {
            let batch = table::decode(&api.worker.blob(chunk.digest).await?).map_err(internal_error)?;
            let part = batch.slice((from - first) as usize, (until - from) as usize);
            rows.extend(table::to_json_rows(&part));
        }
        first = next;
    }
    Ok(Json(RowsView { rows, offset, total: dataset.rows }))
}

/// The whole table as CSV, NDJSON or Arrow, or a part of that.
pub(super) async fn content(
    Extract(api): Extract<ApiState>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<HttpResponse, Problem> {
    let kind = negotiate(&headers, &TableFormat::OFFERS)?;
    let form = TableFormat::of(kind);
    let id = resolve_id(&api, Kind::Dataset, &id).await?;
    let dataset = api.worker.dataset(id).await?;
    let chunks: Vec<Digest> = dataset.chunks.iter().map(|chunk| chunk.digest).collect();
    let tag = format!("{id}-{}", form.name());
    let download = Download::new(&tag, [(header::CONTENT_TYPE, kind.to_string())]);
    download.rows(&headers, api, chunks, form).await
}

pub(super) fn internal_error(error: impl std::fmt::Display) -> Problem {
    Problem::internal(error.to_string())
}
