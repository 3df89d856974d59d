//! Tables as bodies: those that come in, by themselves or as the field `file` of a form; and those that go out.

use std::{
    collections::BTreeMap,
    future::ready,
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};

use arrow_array::RecordBatch;
use axum::{
    body::{Body, Bytes},
    extract::{FromRequest, Multipart, Request},
    http::{HeaderMap, header},
};
use dml_compute::table::{self, FeatherWriter, ParquetWriter, TableError};
use dml_core::Digest;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use tokio::sync::mpsc;

use crate::{protocol::problem::Problem, worker::WorkerState};

/// The media type of JSON.
pub(super) const JSON: &str = "application/json";

/// The media type of JSON objects, one a line.
pub(super) const NDJSON: &str = "application/x-ndjson";

/// The media type of Arrow IPC streams.
pub(super) const ARROW: &str = "application/vnd.apache.arrow.stream";

/// The media type of Arrow IPC files, also called Feather.
pub(super) const FEATHER: &str = "application/vnd.apache.arrow.file";

/// The media type of Parquet files.
pub(super) const PARQUET: &str = "application/vnd.apache.parquet";

/// How many pieces of a body may wait for the parser: 2 MiB, which come in while a chunk is made.
const PIECES: usize = 32;

/// How many chunks are written at the same time, for one download.
const AHEAD: usize = 2;

/// How long an upload may be silent before it is taken to have broken off.
const SILENCE: Duration = Duration::from_secs(60);

/// The pieces of a table; the first error ends it. Also tells the name of the file, if the form has one.
pub(super) struct TableUpload {
    pub(super) pieces: mpsc::Receiver<Result<Bytes, Problem>>,
    pub(super) file_name: Option<String>,
    /// Whether the rows are JSON objects, one a line.
    pub(super) ndjson: bool,
}

impl TableUpload {
    /// A table in CSV that is there as a whole.
    pub(super) fn of(table: Bytes) -> Self {
        let (sender, pieces) = mpsc::channel(1);
        sender.try_send(Ok(table)).expect("there is room for one");
        Self { pieces, file_name: None, ndjson: false }
    }
}

/// The media type of a body, without its parameters, in lower case.
pub(super) fn media_type(headers: &HeaderMap) -> String {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or("text/csv");
    value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// The name of a file without what tells its format: `houses` of `houses.csv.gz`.
pub(super) fn stem(name: &str) -> &str {
    let name = unpacked(name);
    name.rsplit_once('.').map_or(name, |(stem, _)| stem)
}

/// The name of a file without what tells how it is compressed.
fn unpacked(name: &str) -> &str {
    [".gz", ".zst", ".zstd"].iter().find_map(|ending| name.strip_suffix(ending)).unwrap_or(name)
}

/// Whether a body of this type has JSON objects, one a line: its names differ from program to program.
pub(super) fn is_ndjson(media_type: &str) -> bool {
    [NDJSON, "application/ndjson", "application/jsonl"].contains(&media_type)
}

/// Starts to receive a table.
pub(super) async fn receive(request: Request) -> Result<TableUpload, Problem> {
    crate::api::decompress::check_encoding(request.headers())?;
    let (sender, pieces) = mpsc::channel(PIECES);
    let kind = media_type(request.headers());
    match kind.as_str() {
        "text/csv"
        | "text/plain"
        | "text/tab-separated-values"
        | "application/octet-stream"
        | "application/csv"
        | "application/gzip"
        | "application/zstd"
        | "application/x-parquet"
        | FEATHER
        | PARQUET
        | ARROW
        | NDJSON
        | "application/ndjson"
        | "application/jsonl"
        | "application/x-www-form-urlencoded" => {
            tokio::spawn(forward_body(request.into_body(), sender));
            Ok(TableUpload { pieces, file_name: None, ndjson: is_ndjson(&kind) })
        }
        "multipart/form-data" => {
            let wrong =
                |why: String| Problem::bad_request("bad-form", format!("the form cannot be read: {why}"));
            let form =
                Multipart::from_request(request, &()).await.map_err(|error| wrong(error.body_text()))?;
            let (name, named) = tokio::sync::oneshot::channel();
            tokio::spawn(forward_form(form, sender, name));
            let file_name = named.await.map_err(|_| wrong("it breaks off".into()))??;
            let ndjson = file_name.as_deref().is_some_and(|name| {
                let name = unpacked(name);
                name.ends_with(".ndjson") || name.ends_with(".jsonl")
            });
            Ok(TableUpload { pieces, file_name, ndjson })
        }
        other => {
            let status = axum::http::StatusCode::UNSUPPORTED_MEDIA_TYPE;
            let detail = format!(
                "a table comes as text/csv, as {NDJSON}, as {ARROW}, as {PARQUET}, or as the field 'file' of multipart/form-data, \
                 not as {other}"
            );
            Err(Problem::new(status, "unknown-format", detail))
        }
    }
}

/// Why a body ended too early, if it tells.
fn broken(error: &(dyn std::error::Error + 'static)) -> Problem {
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    causes.find_map(|cause| cause.downcast_ref().cloned()).unwrap_or_else(truncated)
}

fn truncated() -> Problem {
    Problem::bad_request(
        "upload-truncated",
        "the upload broke off before its end; nothing was kept: send it again",
    )
}

async fn forward_body(body: Body, sender: mpsc::Sender<Result<Bytes, Problem>>) {
    let mut stream = body.into_data_stream();
    loop {
        let piece = match tokio::time::timeout(SILENCE, stream.next()).await {
            Ok(Some(piece)) => piece.map_err(|error| broken(&error)),
            Ok(None) => return,
            Err(_) => Err(truncated()),
        };
        let end = piece.is_err();
        if sender.send(piece).await.is_err() || end {
            return;
        }
    }
}

type FileName = Result<Option<String>, Problem>;

async fn forward_form(
    mut form: Multipart,
    sender: mpsc::Sender<Result<Bytes, Problem>>,
    name: tokio::sync::oneshot::Sender<FileName>,
) {
    let missing = || Problem::bad_request("no-file", "the form has no field 'file': put the table into one");
    loop {
        let mut field = match form.next_field().await {
            Ok(Some(field)) if field.name() == Some("file") => field,
            Ok(Some(_)) => continue,
            Ok(None) => return drop(name.send(Err(missing()))),
            Err(error) => return drop(name.send(Err(broken(&error)))),
        };
        let _ = name.send(Ok(field.file_name().map(Into::into)));
        loop {
            let piece = match tokio::time::timeout(SILENCE, field.chunk()).await {
                Ok(Ok(Some(piece))) => Ok(piece),
                Ok(Ok(None)) => return,
                Ok(Err(error)) => Err(broken(&error)),
                Err(_) => Err(truncated()),
            };
            let end = piece.is_err();
            if sender.send(piece).await.is_err() || end {
                return;
            }
        }
    }
}

/// How rows go out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TableFormat {
    Csv,
    /// A list of JSON objects.
    Json,
    /// A JSON object a line.
    NdJson,
    /// An Arrow IPC stream.
    Arrow,
    /// An Arrow IPC file.
    Feather,
    /// A Parquet file.
    Parquet,
}

impl TableFormat {
    /// All of them, the one that is had without asking first.
    pub(super) const OFFERS: [&str; 6] = ["text/csv", JSON, NDJSON, ARROW, FEATHER, PARQUET];

    /// The form that goes by this media type, of [`TableFormat::OFFERS`].
    pub(super) fn of(kind: &str) -> Self {
        match kind {
            JSON => Self::Json,
            NDJSON => Self::NdJson,
            ARROW => Self::Arrow,
            FEATHER => Self::Feather,
            PARQUET => Self::Parquet,
            _ => Self::Csv,
        }
    }

    /// What tells it from others in an entity tag.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Csv => "csv",
            Self::Json => "json",
            Self::NdJson => "ndjson",
            Self::Arrow => "arrow",
            Self::Feather => "feather",
            Self::Parquet => "parquet",
        }
    }

    /// A table in this form.
    pub(super) fn write(self, rows: &RecordBatch, header: bool, out: &mut Vec<u8>) -> Result<(), TableError> {
        match self {
            Self::Csv => table::write_csv(rows, header, out),
            Self::Json => {
                out.push(if header { b'[' } else { b',' });
                let start = out.len();
                table::write_ndjson(rows, out);
                // Within a text an end of line is written otherwise, so these stand between rows; the last one ends them.
                out.pop();
                out[start..].iter_mut().filter(|byte| **byte == b'\n').for_each(|end| *end = b',');
            }
            Self::NdJson => table::write_ndjson(rows, out),
            Self::Arrow => out.extend_from_slice(&table::encode(rows)),
            Self::Feather | Self::Parquet => {
                let mut writer = FileWriter::new(self, rows)?;
                out.extend(writer.write(rows)?);
                out.extend(writer.finish()?);
            }
        }
        Ok(())
    }

    /// Whether it is a single part, since what stands in it follows from all before that.
    fn is_file(self) -> bool {
        matches!(self, Self::Feather | Self::Parquet)
    }
}

/// Writes a file that tells at its end what is where.
enum FileWriter {
    Feather(FeatherWriter),
    Parquet(ParquetWriter),
}

impl FileWriter {
    /// Begins a file for rows like these.
    fn new(form: TableFormat, rows: &RecordBatch) -> Result<Self, TableError> {
        Ok(if form == TableFormat::Parquet {
            Self::Parquet(ParquetWriter::new(rows.schema())?)
        } else {
            Self::Feather(FeatherWriter::new(rows.schema()))
        })
    }

    fn write(&mut self, rows: &RecordBatch) -> Result<Vec<u8>, TableError> {
        match self {
            Self::Feather(writer) => Ok(writer.write(rows)),
            Self::Parquet(writer) => writer.write(rows),
        }
    }

    fn finish(self) -> Result<Vec<u8>, TableError> {
        match self {
            Self::Feather(writer) => Ok(writer.finish()),
            Self::Parquet(writer) => writer.finish(),
        }
    }
}

/// The rows of chunks with the same columns, one after the other: the bytes `within` of those from the chunk `first` on.
pub(super) fn stream_rows(
    worker: Arc<WorkerState>,
    chunks: Vec<Digest>,
    form: TableFormat,
    first: usize,
    within: Range<u64>,
) -> impl Stream<Item = std::io::Result<Bytes>> {
    if form.is_file() {
        return cut(file_of(worker, chunks, form), within).left_stream();
    }
    let chunks: Arc<[Digest]> = chunks.into();
    let parts = stream::iter(first..=chunks.len()).map(move |at| {
        let (worker, chunks) = (worker.clone(), chunks.clone());
        async move { part(&worker, &chunks, at, form).await }
    });
    cut(parts.buffered(AHEAD).filter_map(ready), within).right_stream()
}

/// What lies within a range of the bytes of a body.
fn cut(
    body: impl Stream<Item = std::io::Result<Bytes>>,
    within: Range<u64>,
) -> impl Stream<Item = std::io::Result<Bytes>> {
    body.scan(within, |within, part| {
        let kept = (within.start < within.end).then(|| {
            let part = part.inspect_err(|_| *within = 0..0)?;
            let length = part.len() as u64;
            let kept = within.start.min(length) as usize..within.end.min(length) as usize;
            *within = within.start.saturating_sub(length)..within.end.saturating_sub(length);
            Ok(part.slice(kept))
        });
        ready(kept)
    })
}

/// The rows of chunks as a file, a group of rows a chunk.
fn file_of(
    worker: Arc<WorkerState>,
    chunks: Vec<Digest>,
    form: TableFormat,
) -> impl Stream<Item = std::io::Result<Bytes>> {
    let (count, chunks) = (chunks.len(), chunks.into_iter());
    stream::unfold(Some((worker, chunks, None)), move |state| async move {
        let (worker, mut chunks, mut writer) = state?;
        let Some(digest) = chunks.next() else {
            let last = writer.map_or_else(|| Ok(Vec::new()), FileWriter::finish);
            return Some((last.map(Bytes::from).map_err(std::io::Error::other), None));
        };
        match group(&worker, digest, count, form, &mut writer).await {
            Ok(group) => Some((Ok(group), Some((worker, chunks, writer)))),
            Err(error) => Some((Err(error), None)),
        }
    })
}

async fn group(
    worker: &WorkerState,
    digest: Digest,
    count: usize,
    form: TableFormat,
    writer: &mut Option<FileWriter>,
) -> std::io::Result<Bytes> {
    let bytes = worker.blob_for_scan(digest, count).await.map_err(std::io::Error::other)?;
    let rows = table::decode_shared(bytes).map_err(std::io::Error::other)?;
    let begun = match writer.take() {
        Some(begun) => begun,
        None => FileWriter::new(form, &rows).map_err(std::io::Error::other)?,
    };
    writer.insert(begun).write(&rows).map(Bytes::from).map_err(std::io::Error::other)
}

/// How long each part of [`stream_rows`] is. What was found out once is remembered: to know it, all rows are written.
pub(super) async fn lengths(
    worker: &Arc<WorkerState>,
    cache: &EncodedLengthCache,
    chunks: &[Digest],
    form: TableFormat,
) -> Result<Vec<u64>, Problem> {
    if form.is_file() {
        let key = (Digest::of_value(&chunks), form, true);
        if let Some(length) = cache.get(&key) {
            return Ok(vec![length]);
        }
        let pieces = file_of(worker.clone(), chunks.to_vec(), form);
        let length = pieces.try_fold(0, async |sum, piece| Ok(sum + piece.len() as u64)).await;
        let length = length.map_err(|error| Problem::internal(error.to_string()))?;
        cache.keep(key, length);
        return Ok(vec![length]);
    }
    let mut lengths = Vec::new();
    for at in 0..=chunks.len() {
        let key = chunks.get(at).map(|digest| (*digest, form, at == 0));
        if let Some(length) = key.and_then(|key| cache.get(&key)) {
            lengths.push(length);
            continue;
        }
        let Some(part) = part(worker, chunks, at, form).await else { continue };
        let length = part.map_err(|error| Problem::internal(error.to_string()))?.len() as u64;
        lengths.push(length);
        if let Some(key) = key {
            cache.keep(key, length);
        }
    }
    Ok(lengths)
}

/// How many bytes chunks have in the forms in which they go out, a header included where there is one.
#[derive(Default)]
pub(super) struct EncodedLengthCache(Mutex<BTreeMap<Written, u64>>);

/// A chunk, its form, and whether it is the first; or all chunks of a file.
type Written = (Digest, TableFormat, bool);

impl EncodedLengthCache {
    /// How many are remembered; some megabytes.
    const MOST: usize = 50_000;

    fn get(&self, key: &Written) -> Option<u64> {
        self.0.lock().expect("nobody panics while holding it").get(key).copied()
    }

    fn keep(&self, key: Written, length: u64) {
        let mut known = self.0.lock().expect("nobody panics while holding it");
        if known.len() >= Self::MOST {
            known.clear();
        }
        known.insert(key, length);
    }
}

/// The chunk at a place in this form, and what comes after the last; none after that.
async fn part(
    worker: &WorkerState,
    chunks: &[Digest],
    at: usize,
    form: TableFormat,
) -> Option<std::io::Result<Bytes>> {
    match chunks.get(at) {
        Some(digest) => Some(chunk(worker, *digest, chunks.len(), form, at == 0).await),
        None if at > chunks.len() => None,
        None => match form {
            TableFormat::Arrow if at > 0 => Some(Ok(Bytes::from_static(&table::STREAM_END))),
            TableFormat::Json => Some(Ok(Bytes::from_static(if at > 0 { b"]\n" } else { b"[]\n" }))),
            TableFormat::Csv
            | TableFormat::NdJson
            | TableFormat::Arrow
            | TableFormat::Feather
            | TableFormat::Parquet => None,
        },
    }
}

/// One of `count` chunks.
async fn chunk(
    worker: &WorkerState,
    digest: Digest,
    count: usize,
    form: TableFormat,
    first: bool,
) -> std::io::Result<Bytes> {
    let bytes = worker.blob_for_scan(digest, count).await.map_err(std::io::Error::other)?;
    if form == TableFormat::Arrow {
        let part = table::stream_part(&bytes, first).map_err(std::io::Error::other)?;
        return Ok(bytes.slice_ref(part));
    }
    // Not where requests are answered: it takes a while.
    let write = move || {
        let rows = table::decode_shared(bytes).map_err(std::io::Error::other)?;
        let mut text = Vec::new();
        form.write(&rows, first, &mut text).map_err(std::io::Error::other)?;
        Ok(text.into())
    };
    tokio::task::spawn_blocking(write).await.map_err(std::io::Error::other)?
}

impl From<TableError> for Problem {
    fn from(error: TableError) -> Self {
        let detail = error.to_string();
        let problem = if let TableError::Io(io) = &error {
            match io.kind() == std::io::ErrorKind::StorageFull {
                true => Self::new(axum::http::StatusCode::INSUFFICIENT_STORAGE, "disk-full", detail),
                false => Self::internal(detail),
            }
        } else {
            Self::unprocessable(error.code(), detail)
        };
        problem.at(error.row(), error.column())
    }
}
