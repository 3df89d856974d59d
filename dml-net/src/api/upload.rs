//! Decodes uploads: content that is stored as it is, and tables, raw or as the form field `file`.

use axum::{
    body::{Body, Bytes},
    extract::{FromRequest, Multipart, Request, multipart::Field},
    http::{HeaderMap, header, request::Parts},
};
use dml_compute::table::OutputFormat;
use dml_core::ErrorCode;
use dml_net_protocol::{problem::Problem, routes::OPTION_FIELD_PREFIX};
use dml_net_services::{
    byte_stream::{ByteStream, IDLE_TIMEOUT, body_error, truncated},
    content::ContentUpload,
    datasets::upload::{BodyReader, TableUpload, has_ndjson_extension},
};
use futures_util::{StreamExt, TryStreamExt};
use tokio::sync::{mpsc, oneshot};

/// The media types of the formats that are read but not written. The format is always detected from the content.
pub(crate) const INPUT_MEDIA_TYPES: [&str; 4] = [
    "application/zip",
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

pub(crate) fn byte_stream(body: Body) -> ByteStream {
    body.into_data_stream().map_err(|error| body_error(&error)).boxed()
}

/// Returns a request's body as the content of a file or a model.
pub(crate) fn content_upload(request: Request) -> ContentUpload {
    let headers = request.headers();
    ContentUpload {
        is_encoded: headers.get(header::CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity"),
        length: headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok()),
        bytes: byte_stream(request.into_body()),
    }
}

/// Returns the body's media type in lowercase and without parameters. Defaults to `text/csv`.
pub(crate) fn media_type(headers: &HeaderMap) -> String {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or("text/csv");
    value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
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
        .chain(&[OutputFormat::Xlsx.media_type()])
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

/// Starts receiving a table in a background task.
pub(crate) async fn receive_table(head: Parts, bytes: ByteStream) -> Result<TableUpload, Problem> {
    check_encoding(&head.headers)?;
    let media_type = media_type(&head.headers);
    if media_type != "multipart/form-data" {
        // curl sends this type by default.
        if media_type != "application/x-www-form-urlencoded" {
            check_media_type(&head.headers)?;
        }
        let is_json = is_ndjson(&media_type) || media_type == OutputFormat::Json.media_type();
        return Ok(TableUpload::new(bytes, is_json));
    }
    let request = Request::from_parts(head, Body::from_stream(bytes));
    let multipart =
        Multipart::from_request(request, &()).await.map_err(|error| bad_form(&error.body_text()))?;
    let (sender, body) = BodyReader::channel();
    let (head_sender, head) = oneshot::channel();
    tokio::spawn(forward_form(multipart, sender, head_sender));
    let FormHead { file_name, fields } = head.await.map_err(|_| bad_form("it ended prematurely"))??;
    let mut options = Vec::new();
    for (name, text) in &fields {
        // A text area holds one value per line, and writes the empty value as on the command line.
        let lines = text.lines().filter(|line| !line.is_empty());
        let values = lines.map(|line| if line == "''" { "" } else { line });
        options.extend(values.map(|value| (name.clone(), value.to_owned())));
    }
    let is_json = file_name.as_deref().is_some_and(has_ndjson_extension);
    Ok(TableUpload { body, file_name, is_json, options })
}

fn bad_form(why: &str) -> Problem {
    Problem::of(ErrorCode::BadForm, format!("the multipart form is malformed: {why}"))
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
