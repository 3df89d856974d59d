//! Receiving a table in a request body, raw or as the form field `file`.

use std::{
    io::{self, Read},
    time::Duration,
};

use axum::{
    body::{Body, BodyDataStream, Bytes},
    extract::{FromRequest, Multipart, Request, multipart::Field},
    http::{HeaderMap, header},
};
use dml_compute::table::{OutputFormat, ReadOptions};
use dml_core::ErrorCode;
use dml_net_protocol::{problem::Problem, routes::OPTION_FIELD_PREFIX};
use futures_util::StreamExt;
use tokio::sync::{mpsc, oneshot};

/// The media types of the formats that are read but not written. The format is always detected from the content.
pub(crate) const INPUT_MEDIA_TYPES: [&str; 5] = [
    "application/zip",
    "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet",
    "application/vnd.ms-excel",
    "application/vnd.oasis.opendocument.spreadsheet",
    "application/octet-stream",
];

/// Further media types that clients use for tables.
const ALTERNATIVE_MEDIA_TYPES: [&str; 8] = [
    "application/gzip",
    "application/zstd",
    "application/x-zip-compressed",
    "application/x-parquet",
    "application/ndjson",
    "application/jsonl",
    "application/csv",
    "text/plain",
];

/// Maximum total size of the options in a form.
const MAX_OPTION_BYTES: usize = 64 << 10;

/// Number of body chunks queued for the parser: about 2 MiB, which can arrive while a table chunk is built.
const UPLOAD_QUEUE_LEN: usize = 32;

/// Time without data after which an upload is considered truncated.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A table that is being uploaded.
pub(crate) struct TableUpload {
    pub(crate) body: BodyReader,
    /// The file name from the multipart form, if any.
    pub(crate) file_name: Option<String>,
    /// `true` if the media type or the file name indicates JSON.
    pub(crate) is_json: bool,
}

/// A blocking reader over a request body. An error wraps the [`Problem`] that ended the body.
pub(crate) struct BodyReader {
    receiver: mpsc::Receiver<Result<Bytes, Problem>>,
    chunk: Bytes,
    /// Kept so that a parser that reads on cannot mistake a failed upload for a complete one.
    error: Option<Problem>,
}

impl Read for BodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            if let Some(problem) = &self.error {
                return Err(io::Error::other(problem.clone()));
            }
            match self.receiver.blocking_recv() {
                Some(Ok(chunk)) => self.chunk = chunk,
                Some(Err(problem)) => self.error = Some(problem),
                None => return Ok(0),
            }
        }
        let part = self.chunk.split_to(buffer.len().min(self.chunk.len()));
        buffer[..part.len()].copy_from_slice(&part);
        Ok(part.len())
    }
}

/// Returns the body's media type in lowercase and without parameters. Defaults to `text/csv`.
pub(crate) fn media_type(headers: &HeaderMap) -> String {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or("text/csv");
    value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// Strips the format and compression extensions: `houses.csv.gz` becomes `houses`.
pub(crate) fn stem(name: &str) -> &str {
    let name = strip_compression_extension(name);
    name.rsplit_once('.').map_or(name, |(stem, _)| stem)
}

/// Strips the compression extension, if any.
fn strip_compression_extension(name: &str) -> &str {
    [".gz", ".zst", ".zstd"].iter().find_map(|extension| name.strip_suffix(extension)).unwrap_or(name)
}

/// Returns `true` if a file's name says that it has one JSON object per line.
pub(crate) fn has_ndjson_extension(name: &str) -> bool {
    let name = strip_compression_extension(name);
    name.ends_with(".ndjson") || name.ends_with(".jsonl")
}

/// Returns `true` for any of the media types that clients use for NDJSON.
pub(crate) fn is_ndjson(media_type: &str) -> bool {
    [OutputFormat::NdJson.media_type(), "application/ndjson", "application/jsonl"].contains(&media_type)
}

/// Rejects a media type or a content encoding that no table has.
pub(crate) fn check_media_type(headers: &HeaderMap) -> Result<(), Problem> {
    check_encoding(headers)?;
    let media_type = media_type(headers);
    let written = OutputFormat::ALL.map(OutputFormat::media_type);
    if written
        .iter()
        .chain(&INPUT_MEDIA_TYPES)
        .chain(&ALTERNATIVE_MEDIA_TYPES)
        .any(|known| *known == media_type)
    {
        return Ok(());
    }
    let detail = format!(
        "unsupported media type {media_type}: send the table as text/csv, application/json or, for any other \
         format, application/octet-stream"
    );
    Err(Problem::of(ErrorCode::UnknownFormat, detail))
}

/// Rejects an unsupported `Content-Encoding`.
fn check_encoding(headers: &HeaderMap) -> Result<(), Problem> {
    let encodings = headers.get_all(header::CONTENT_ENCODING).iter();
    let mut names = Vec::new();
    for encodings in encodings {
        let text = encodings.to_str().unwrap_or("?").to_ascii_lowercase();
        names.extend(text.split(',').map(|encoding| encoding.trim().to_owned()));
    }
    names.retain(|encoding| encoding != "identity");
    match names.as_slice() {
        [] => Ok(()),
        [one] if matches!(one.as_str(), "gzip" | "x-gzip" | "zstd") => Ok(()),
        _ => {
            let detail = format!(
                "content-encoding {} is not supported: send the table uncompressed, or compressed once \
                 with gzip or zstd",
                names.join(", ")
            );
            Err(Problem::of(ErrorCode::UnknownEncoding, detail))
        }
    }
}

/// Starts receiving a table in a background task. Options in a form are added to `options`.
pub(crate) async fn receive(request: Request, options: &mut ReadOptions) -> Result<TableUpload, Problem> {
    check_encoding(request.headers())?;
    let (sender, receiver) = mpsc::channel(UPLOAD_QUEUE_LEN);
    let body = BodyReader { receiver, chunk: Bytes::new(), error: None };
    let media_type = media_type(request.headers());
    if media_type != "multipart/form-data" {
        // curl sends this type by default.
        if media_type != "application/x-www-form-urlencoded" {
            check_media_type(request.headers())?;
        }
        tokio::spawn(forward_body(request.into_body(), sender));
        let is_json = is_ndjson(&media_type) || media_type == OutputFormat::Json.media_type();
        return Ok(TableUpload { body, file_name: None, is_json });
    }
    let multipart =
        Multipart::from_request(request, &()).await.map_err(|error| bad_form(&error.body_text()))?;
    let (head_sender, head) = oneshot::channel();
    tokio::spawn(forward_form(multipart, sender, head_sender));
    let FormHead { file_name, fields } = head.await.map_err(|_| bad_form("it ended prematurely"))??;
    for (name, text) in &fields {
        // A text area holds one value per line, and writes the empty value as on the command line.
        let lines = text.lines().filter(|line| !line.is_empty());
        lines
            .map(|line| if line == "''" { "" } else { line })
            .try_for_each(|value| options.set(name, value))?;
    }
    let is_json = file_name.as_deref().is_some_and(has_ndjson_extension);
    Ok(TableUpload { body, file_name, is_json })
}

fn bad_form(why: &str) -> Problem {
    Problem::of(ErrorCode::BadForm, format!("the multipart form is malformed: {why}"))
}

/// Returns the [`Problem`] in the error's source chain, or `upload-truncated` if it has none.
fn body_error(error: &(dyn std::error::Error + 'static)) -> Problem {
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    causes.find_map(|cause| cause.downcast_ref().cloned()).unwrap_or_else(truncated)
}

fn truncated() -> Problem {
    Problem::of(
        ErrorCode::UploadTruncated,
        "the upload ended prematurely and nothing was stored: send it again",
    )
}

/// Returns the next bytes of an upload, or `None` at its end.
pub(crate) async fn next_chunk(stream: &mut BodyDataStream) -> Option<Result<Bytes, Problem>> {
    match tokio::time::timeout(IDLE_TIMEOUT, stream.next()).await {
        Ok(chunk) => Some(chunk?.map_err(|error| body_error(&error))),
        Err(_) => Some(Err(truncated())),
    }
}

async fn forward_body(body: Body, sender: mpsc::Sender<Result<Bytes, Problem>>) {
    let mut stream = body.into_data_stream();
    while let Some(chunk) = next_chunk(&mut stream).await {
        let is_error = chunk.is_err();
        if sender.send(chunk).await.is_err() || is_error {
            return;
        }
    }
}

/// The part of a form that precedes the bytes of its file.
struct FormHead {
    file_name: Option<String>,
    /// The name and text of each reading option.
    fields: Vec<(String, String)>,
}

async fn forward_form(
    mut multipart: Multipart,
    sender: mpsc::Sender<Result<Bytes, Problem>>,
    head: oneshot::Sender<Result<FormHead, Problem>>,
) {
    let mut fields = Vec::new();
    let mut budget = MAX_OPTION_BYTES;
    let file = loop {
        let field = match multipart.next_field().await {
            Ok(Some(field)) => field,
            Ok(None) => {
                let detail = "the form has no field 'file': send the table in a field with that name";
                return drop(head.send(Err(Problem::of(ErrorCode::NoFile, detail))));
            }
            Err(error) => return drop(head.send(Err(body_error(&error)))),
        };
        if field.name() == Some("file") {
            break field;
        }
        if let Some(option) = option_name(&field) {
            match read_option(field, &mut budget).await {
                Ok(text) => fields.push((option, text)),
                Err(problem) => return drop(head.send(Err(problem))),
            }
        }
    };
    let _ = head.send(Ok(FormHead { file_name: file.file_name().map(Into::into), fields }));
    let forwarded = match forward_file(file, &sender).await {
        Ok(()) => reject_late_options(&mut multipart).await,
        Err(problem) => Err(problem),
    };
    if let Err(problem) = forwarded {
        let _ = sender.send(Err(problem)).await;
    }
}

fn option_name(field: &Field) -> Option<String> {
    field.name()?.strip_prefix(OPTION_FIELD_PREFIX).map(Into::into)
}

async fn read_option(mut field: Field<'_>, budget: &mut usize) -> Result<String, Problem> {
    let too_large = || bad_form(&format!("its options are larger than {} KiB", MAX_OPTION_BYTES >> 10));
    *budget = budget.checked_sub(field.name().map_or(0, str::len)).ok_or_else(too_large)?;
    let mut text = Vec::new();
    while let Some(chunk) = field.chunk().await.map_err(|error| body_error(&error))? {
        *budget = budget.checked_sub(chunk.len()).ok_or_else(too_large)?;
        text.extend_from_slice(&chunk);
    }
    String::from_utf8(text).map_err(|_| bad_form("an option is not UTF-8"))
}

async fn forward_file(
    mut file: Field<'_>,
    sender: &mpsc::Sender<Result<Bytes, Problem>>,
) -> Result<(), Problem> {
    loop {
        let chunk = tokio::time::timeout(IDLE_TIMEOUT, file.chunk()).await.map_err(|_| truncated())?;
        let Some(chunk) = chunk.map_err(|error| body_error(&error))? else { return Ok(()) };
        sender.send(Ok(chunk)).await.map_err(|_| truncated())?;
    }
}

/// Fails if an option follows the file, which has then been read without it.
async fn reject_late_options(multipart: &mut Multipart) -> Result<(), Problem> {
    while let Ok(Ok(Some(field))) = tokio::time::timeout(IDLE_TIMEOUT, multipart.next_field()).await {
        if option_name(&field).is_some() {
            return Err(bad_form("its options must precede the field 'file'"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_encodings_are_named_in_the_error() {
        let check = |value: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::CONTENT_ENCODING, axum::http::HeaderValue::from_static(value));
            check_encoding(&headers)
        };
        assert!(["identity", "gzip", "GZIP", "x-gzip", "zstd"].iter().all(|good| check(good).is_ok()));
        for bad in ["br", "deflate", "gzip, gzip", "zstd, br"] {
            let problem = check(bad).unwrap_err();
            assert_eq!((problem.status, problem.code.as_str()), (415, "unknown-encoding"));
            assert!(problem.detail.contains(bad) && problem.detail.contains("gzip or zstd"), "{problem}");
        }
    }
}
