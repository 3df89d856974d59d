//! Tables in HTTP bodies: receives uploads, raw or as the form field `file`, and encodes downloads.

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

/// The media type of newline-delimited JSON.
pub(super) const NDJSON: &str = "application/x-ndjson";

/// The media type of Arrow IPC streams.
pub(super) const ARROW: &str = "application/vnd.apache.arrow.stream";

/// The media type of Arrow IPC files, also called Feather.
pub(super) const FEATHER: &str = "application/vnd.apache.arrow.file";

/// The media type of Parquet files.
pub(super) const PARQUET: &str = "application/vnd.apache.parquet";

/// Number of body chunks queued for the parser: about 2 MiB, which can arrive while a table chunk is built.
const UPLOAD_QUEUE_LEN: usize = 32;

/// Number of chunks that one download encodes concurrently.
const ENCODE_CONCURRENCY: usize = 2;

/// Time without data after which an upload is considered truncated.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A table that is being uploaded.
pub(super) struct TableUpload {
    /// The body's bytes. The first error ends the stream.
    pub(super) receiver: mpsc::Receiver<Result<Bytes, Problem>>,
    /// The file name from the multipart form, if any.
    pub(super) file_name: Option<String>,
    /// `true` if the media type or the file name indicates NDJSON.
    pub(super) ndjson: bool,
}

impl TableUpload {
    /// Wraps a CSV table that is already in memory.
    pub(super) fn from_csv(table: Bytes) -> Self {
        let (sender, receiver) = mpsc::channel(1);
        sender.try_send(Ok(table)).expect("the channel has capacity for one message");
        Self { receiver, file_name: None, ndjson: false }
    }
}

/// Returns the body's media type in lowercase and without parameters. Defaults to `text/csv`.
pub(super) fn media_type(headers: &HeaderMap) -> String {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or("text/csv");
    value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// Strips the format and compression extensions: `houses.csv.gz` becomes `houses`.
pub(super) fn stem(name: &str) -> &str {
    let name = strip_compression_extension(name);
    name.rsplit_once('.').map_or(name, |(stem, _)| stem)
}

/// Strips the compression extension, if any.
fn strip_compression_extension(name: &str) -> &str {
    [".gz", ".zst", ".zstd"].iter().find_map(|extension| name.strip_suffix(extension)).unwrap_or(name)
}

/// Returns `true` for any of the media types that clients use for NDJSON.
pub(super) fn is_ndjson(media_type: &str) -> bool {
    [NDJSON, "application/ndjson", "application/jsonl"].contains(&media_type)
}

/// Starts receiving a table in a background task.
pub(super) async fn receive(request: Request) -> Result<TableUpload, Problem> {
    crate::api::decompress::check_encoding(request.headers())?;
    let (sender, receiver) = mpsc::channel(UPLOAD_QUEUE_LEN);
    let content_type = media_type(request.headers());
    match content_type.as_str() {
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
            Ok(TableUpload { receiver, file_name: None, ndjson: is_ndjson(&content_type) })
        }
        "multipart/form-data" => {
            let bad_form = |why: String| {
                Problem::bad_request("bad-form", format!("the multipart form is malformed: {why}"))
            };
            let multipart =
                Multipart::from_request(request, &()).await.map_err(|error| bad_form(error.body_text()))?;
            let (name, name_receiver) = tokio::sync::oneshot::channel();
            tokio::spawn(forward_form(multipart, sender, name));
            let file_name = name_receiver.await.map_err(|_| bad_form("it ended prematurely".into()))??;
            let ndjson = file_name.as_deref().is_some_and(|name| {
                let name = strip_compression_extension(name);
                name.ends_with(".ndjson") || name.ends_with(".jsonl")
            });
            Ok(TableUpload { receiver, file_name, ndjson })
        }
        other => {
            let status = axum::http::StatusCode::UNSUPPORTED_MEDIA_TYPE;
            let detail = format!(
                "unsupported media type {other}: send the table as text/csv, {NDJSON}, {ARROW}, {PARQUET}, \
                 or the field 'file' of multipart/form-data"
            );
            Err(Problem::new(status, "unknown-format", detail))
        }
    }
}

/// Returns the [`Problem`] in the error's source chain, or `upload-truncated` if it has none.
fn body_error(error: &(dyn std::error::Error + 'static)) -> Problem {
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    causes.find_map(|cause| cause.downcast_ref().cloned()).unwrap_or_else(truncated)
}

fn truncated() -> Problem {
    Problem::bad_request(
        "upload-truncated",
        "the upload ended prematurely and nothing was stored: send it again",
    )
}

async fn forward_body(body: Body, sender: mpsc::Sender<Result<Bytes, Problem>>) {
    let mut stream = body.into_data_stream();
    loop {
        let chunk = match tokio::time::timeout(IDLE_TIMEOUT, stream.next()).await {
            Ok(Some(chunk)) => chunk.map_err(|error| body_error(&error)),
            Ok(None) => return,
            Err(_) => Err(truncated()),
        };
        let is_error = chunk.is_err();
        if sender.send(chunk).await.is_err() || is_error {
            return;
        }
    }
}

type FileName = Result<Option<String>, Problem>;

async fn forward_form(
    mut multipart: Multipart,
    sender: mpsc::Sender<Result<Bytes, Problem>>,
    name: tokio::sync::oneshot::Sender<FileName>,
) {
    let missing = || {
        Problem::bad_request(
            "no-file",
            "the form has no field 'file': send the table in a field with that name",
        )
    };
    loop {
        let mut field = match multipart.next_field().await {
            Ok(Some(field)) if field.name() == Some("file") => field,
            Ok(Some(_)) => continue,
            Ok(None) => return drop(name.send(Err(missing()))),
            Err(error) => return drop(name.send(Err(body_error(&error)))),
        };
        let _ = name.send(Ok(field.file_name().map(Into::into)));
        loop {
            let chunk = match tokio::time::timeout(IDLE_TIMEOUT, field.chunk()).await {
                Ok(Ok(Some(chunk))) => Ok(chunk),
                Ok(Ok(None)) => return,
                Ok(Err(error)) => Err(body_error(&error)),
                Err(_) => Err(truncated()),
            };
            let is_error = chunk.is_err();
            if sender.send(chunk).await.is_err() || is_error {
                return;
            }
        }
    }
}

/// Format of a table in a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TableFormat {
    Csv,
    /// An array of JSON objects.
    Json,
    /// One JSON object per line.
    NdJson,
    /// An Arrow IPC stream.
    Arrow,
    /// An Arrow IPC file.
    Feather,
    /// A Parquet file.
    Parquet,
}

impl TableFormat {
    /// The media types of all formats, with the default first.
    pub(super) const OFFERS: [&str; 6] = ["text/csv", JSON, NDJSON, ARROW, FEATHER, PARQUET];

    /// Returns the format for one of [`TableFormat::OFFERS`].
    pub(super) fn from_media_type(media_type: &str) -> Self {
        match media_type {
            JSON => Self::Json,
            NDJSON => Self::NdJson,
            ARROW => Self::Arrow,
            FEATHER => Self::Feather,
            PARQUET => Self::Parquet,
            _ => Self::Csv,
        }
    }

    /// Returns the name that identifies the format in an ETag.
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

    /// Appends `rows` to `out` in this format. `header` is `true` for the first batch of a table.
    pub(super) fn write(self, rows: &RecordBatch, header: bool, out: &mut Vec<u8>) -> Result<(), TableError> {
        match self {
            Self::Csv => table::write_csv(rows, header, out),
            Self::Json => {
                out.push(if header { b'[' } else { b',' });
                let start = out.len();
                table::write_ndjson(rows, out);
                // Newlines inside strings are escaped, so every raw newline ends a row. Drop the last one and
                // turn the others into commas.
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

    /// Returns `true` if the format must be encoded as one part, because its bytes depend on all earlier
    /// chunks.
    fn is_file(self) -> bool {
        matches!(self, Self::Feather | Self::Parquet)
    }
}

/// Writer for the formats that end in an index of their contents.
enum FileWriter {
    Feather(FeatherWriter),
    Parquet(ParquetWriter),
}

impl FileWriter {
    /// Starts a file with the schema of `rows`.
    fn new(format: TableFormat, rows: &RecordBatch) -> Result<Self, TableError> {
        Ok(if format == TableFormat::Parquet {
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

/// Encodes chunks that share a schema, starting at chunk `first`, and streams the byte range `within` of that
/// output.
pub(super) fn stream_rows(
    worker: Arc<WorkerState>,
    chunks: Vec<Digest>,
    format: TableFormat,
    first: usize,
    within: Range<u64>,
) -> impl Stream<Item = std::io::Result<Bytes>> {
    if format.is_file() {
        return slice_stream(encode_file(worker, chunks, format), within).left_stream();
    }
    let chunks: Arc<[Digest]> = chunks.into();
    let parts = stream::iter(first..=chunks.len()).map(move |index| {
        let worker = worker.clone();
        let chunks = chunks.clone();
        async move { encode_part(&worker, &chunks, index, format).await }
    });
    slice_stream(parts.buffered(ENCODE_CONCURRENCY).filter_map(ready), within).right_stream()
}

/// Restricts a byte stream to the range `within`. The first error ends the stream.
fn slice_stream(
    body: impl Stream<Item = std::io::Result<Bytes>>,
    within: Range<u64>,
) -> impl Stream<Item = std::io::Result<Bytes>> {
    body.scan(within, |within, part| {
        let slice = (within.start < within.end).then(|| {
            let part = part.inspect_err(|_| *within = 0..0)?;
            let length = part.len() as u64;
            let slice = within.start.min(length) as usize..within.end.min(length) as usize;
            *within = within.start.saturating_sub(length)..within.end.saturating_sub(length);
            Ok(part.slice(slice))
        });
        ready(slice)
    })
}

/// Encodes chunks as a Feather or Parquet file, with one row group per chunk.
fn encode_file(
    worker: Arc<WorkerState>,
    chunks: Vec<Digest>,
    format: TableFormat,
) -> impl Stream<Item = std::io::Result<Bytes>> {
    let count = chunks.len();
    let chunks = chunks.into_iter();
    stream::unfold(Some((worker, chunks, None)), move |state| async move {
        let (worker, mut chunks, mut writer) = state?;
        let Some(digest) = chunks.next() else {
            let last = writer.map_or_else(|| Ok(Vec::new()), FileWriter::finish);
            return Some((last.map(Bytes::from).map_err(std::io::Error::other), None));
        };
        match encode_row_group(&worker, digest, count, format, &mut writer).await {
            Ok(group) => Some((Ok(group), Some((worker, chunks, writer)))),
            Err(error) => Some((Err(error), None)),
        }
    })
}

async fn encode_row_group(
    worker: &WorkerState,
    digest: Digest,
    count: usize,
    format: TableFormat,
    writer: &mut Option<FileWriter>,
) -> std::io::Result<Bytes> {
    let bytes = worker.blob_for_scan(digest, count).await.map_err(std::io::Error::other)?;
    let rows = table::decode_shared(bytes).map_err(std::io::Error::other)?;
    let file_writer = match writer.take() {
        Some(file_writer) => file_writer,
        None => FileWriter::new(format, &rows).map_err(std::io::Error::other)?,
    };
    writer.insert(file_writer).write(&rows).map(Bytes::from).map_err(std::io::Error::other)
}

/// Returns the length of each part of [`stream_rows`]. Lengths are cached, because computing them encodes all
/// rows.
pub(super) async fn lengths(
    worker: &Arc<WorkerState>,
    cache: &EncodedLengthCache,
    chunks: &[Digest],
    format: TableFormat,
) -> Result<Vec<u64>, Problem> {
    if format.is_file() {
        let key = (Digest::of_value(&chunks), format, true);
        if let Some(length) = cache.get(&key) {
            return Ok(vec![length]);
        }
        let file = encode_file(worker.clone(), chunks.to_vec(), format);
        let length = file.try_fold(0, async |sum, bytes| Ok(sum + bytes.len() as u64)).await;
        let length = length.map_err(|error| Problem::internal(error.to_string()))?;
        cache.insert(key, length);
        return Ok(vec![length]);
    }
    let mut lengths = Vec::new();
    for index in 0..=chunks.len() {
        let key = chunks.get(index).map(|digest| (*digest, format, index == 0));
        if let Some(length) = key.and_then(|key| cache.get(&key)) {
            lengths.push(length);
            continue;
        }
        let Some(part) = encode_part(worker, chunks, index, format).await else { continue };
        let length = part.map_err(|error| Problem::internal(error.to_string()))?.len() as u64;
        lengths.push(length);
        if let Some(key) = key {
            cache.insert(key, length);
        }
    }
    Ok(lengths)
}

/// Encoded lengths of chunks in each format, including the header if there is one.
#[derive(Default)]
pub(super) struct EncodedLengthCache(Mutex<BTreeMap<EncodedLengthKey, u64>>);

/// A chunk's digest, the format, and `true` for the first chunk. For a file format, the digest covers all
/// chunks.
type EncodedLengthKey = (Digest, TableFormat, bool);

impl EncodedLengthCache {
    /// Maximum number of entries, which take a few megabytes.
    const MAX_ENTRIES: usize = 50_000;

    fn get(&self, key: &EncodedLengthKey) -> Option<u64> {
        self.0.lock().expect("mutex is not poisoned").get(key).copied()
    }

    fn insert(&self, key: EncodedLengthKey, length: u64) {
        let mut lengths = self.0.lock().expect("mutex is not poisoned");
        if lengths.len() >= Self::MAX_ENTRIES {
            lengths.clear();
        }
        lengths.insert(key, length);
    }
}

/// Encodes part `index` of a download: a chunk or, after the last chunk, the format's trailer if it has one.
async fn encode_part(
    worker: &WorkerState,
    chunks: &[Digest],
    index: usize,
    format: TableFormat,
) -> Option<std::io::Result<Bytes>> {
    match chunks.get(index) {
        Some(digest) => Some(encode_chunk(worker, *digest, chunks.len(), format, index == 0).await),
        None if index > chunks.len() => None,
        None => match format {
            TableFormat::Arrow if index > 0 => Some(Ok(Bytes::from_static(&table::STREAM_END))),
            TableFormat::Json => Some(Ok(Bytes::from_static(if index > 0 { b"]\n" } else { b"[]\n" }))),
            TableFormat::Csv
            | TableFormat::NdJson
            | TableFormat::Arrow
            | TableFormat::Feather
            | TableFormat::Parquet => None,
        },
    }
}

/// Encodes one chunk of a table that has `count` chunks.
async fn encode_chunk(
    worker: &WorkerState,
    digest: Digest,
    count: usize,
    format: TableFormat,
    first: bool,
) -> std::io::Result<Bytes> {
    let bytes = worker.blob_for_scan(digest, count).await.map_err(std::io::Error::other)?;
    if format == TableFormat::Arrow {
        let part = table::stream_part(&bytes, first).map_err(std::io::Error::other)?;
        return Ok(bytes.slice_ref(part));
    }
    // Encoding is slow, so keep it off the async threads.
    let write = move || {
        let rows = table::decode_shared(bytes).map_err(std::io::Error::other)?;
        let mut text = Vec::new();
        format.write(&rows, first, &mut text).map_err(std::io::Error::other)?;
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
