//! The rows in a synchronous prediction request, and the response to it.

use arrow_array::RecordBatch;
use axum::{
    body::Bytes,
    extract::Request as HttpRequest,
    http::{HeaderMap, HeaderValue, header},
    response::{IntoResponse, Response as HttpResponse},
};
use dml_compute::{
    Model, Scores,
    model::{CategoryReport, OutputOptions, reader_for, rows_from_json},
    table::{self, Note, OutputFormat, ReadOptions, TableReader},
};
use dml_core::ErrorCode;
use dml_net_protocol::{
    json::Json,
    literal,
    problem::Problem,
    view::{DownloadOptions, PredictedRows, RowsToPredict, WithModelVersion, WithNotes},
};
use dml_net_sql::FeatureTransform;
use http_body_util::BodyExt;
use serde::Serialize;
use serde_json::{Map, Value};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::output_options;
use crate::{
    api::{extract::MAX_BODY_BYTES, table_query::TableQuery},
    services::{
        cache::LoadedModel,
        datasets::upload::{check_media_type, is_ndjson, media_type},
        download::apply_options,
    },
};

/// The size in bytes up to which rows are predicted without moving to a blocking thread.
pub(crate) const SMALL_BODY_BYTES: usize = 4 << 10;

/// Body size above which a request is large. A binary body always is, because it can expand greatly.
pub(crate) const LARGE_BODY_BYTES: usize = 1 << 20;

/// Maximum size of the rows once they are decompressed or decoded.
const MAX_DECODED_BYTES: usize = 256 << 20;

/// Response header with the warnings of a response that is not JSON.
const WARNINGS_HEADER: &str = "dml-warnings";

/// Maximum size of [`WARNINGS_HEADER`]. Proxies commonly allow 4 KiB for all headers.
const MAX_WARNINGS_BYTES: usize = 1_500;

/// The shape of a JSON body, for error messages.
pub(crate) const ROWS_SHAPE: &str = r#"{"rows": [{COLUMN: VALUE, …}, …]}"#;

/// Limits the number of concurrent requests that need much memory or time.
pub(crate) static LARGE_REQUEST_PERMITS: Semaphore = Semaphore::const_new(8);

/// Returns the format in which a request's rows are answered by default, or 415 if its media type is unsupported.
pub(crate) fn request_format(headers: &HeaderMap) -> Result<OutputFormat, Problem> {
    check_media_type(headers)?;
    Ok(match media_type(headers).as_str() {
        "application/json" => OutputFormat::Json,
        other if is_ndjson(other) => OutputFormat::NdJson,
        _ => OutputFormat::Csv,
    })
}

/// The undecoded body of a prediction request.
pub(crate) struct RowsBody {
    format: OutputFormat,
    body: Bytes,
    read_options: ReadOptions,
    download_options: DownloadOptions,
    output_options: OutputOptions,
    /// Permit for a large request. Hold it until the rows and everything derived from them are dropped.
    pub(crate) permit: Option<SemaphorePermit<'static>>,
}

/// The shapes of JSON that a route accepts, apart from `{"rows": […]}` and an array of rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JsonShapes {
    Standard,
    AlsoSingleRow,
}

impl RowsBody {
    /// Receives the body. `format` is the result of [`request_format`].
    pub(crate) async fn receive(
        format: OutputFormat,
        query: &TableQuery,
        request: HttpRequest,
    ) -> Result<Self, Problem> {
        let read_options = query.read_options()?;
        let download_options = query.download_options()?;
        let body =
            read_limited_body(request, "upload the table as a dataset and create a prediction").await?;
        let is_binary = table::is_compressed(&body)
            || table::is_parquet(&body)
            || body.iter().take(64).any(|byte| *byte < b'\t');
        let is_large = body.len() > LARGE_BODY_BYTES || is_binary;
        let permit = if is_large { LARGE_REQUEST_PERMITS.acquire().await.ok() } else { None };
        let output_options = OutputOptions::default();
        Ok(Self { format, body, read_options, download_options, output_options, permit })
    }

    /// Reads the parameters `explain`, `threshold` and `positive` for [`Self::predict`]. A request for explanations
    /// counts as large.
    pub(crate) async fn with_output_options(
        mut self,
        query: &TableQuery,
        model: &Model,
    ) -> Result<Self, Problem> {
        self.output_options = output_options::parse(query, model)?;
        if self.output_options.explain && self.permit.is_none() {
            self.permit = LARGE_REQUEST_PERMITS.acquire().await.ok();
        }
        Ok(self)
    }

    /// Returns `true` for a small, uncompressed JSON body without explanations, which is cheap to answer.
    pub(crate) fn is_small(&self) -> bool {
        self.format == OutputFormat::Json
            && self.body.starts_with(b"{")
            && self.body.len() <= SMALL_BODY_BYTES
            && !self.output_options.explain
    }

    /// Predicts the rows with `model`, and responds in `format`. `version` is the model's `NAME@NUMBER`, if it has one.
    pub(crate) fn predict(
        mut self,
        model: &LoadedModel,
        feature_set: Option<&FeatureTransform>,
        version: Option<String>,
        format: OutputFormat,
        score: impl FnOnce(&RecordBatch, &mut CategoryReport) -> Result<Scores, Problem>,
    ) -> Result<HttpResponse, Problem> {
        let _permit = self.permit.take();
        let options = self.output_options;
        let mut rows = self.read(&[model.model()], feature_set, JsonShapes::Standard)?;
        if options.explain {
            output_options::check_explanation(model, rows.batch.num_rows())?;
        }
        let mut categories = CategoryReport::default();
        let scores = score(&rows.batch, &mut categories)?;
        rows.notes.extend(categories.notes());
        let output = model.output_with(&rows.batch, &scores, options)?;
        rows.respond_as_version(&output, format, version)
    }

    /// Parses the columns that `models` use. If they have a feature set, parses raw rows and applies it.
    pub(crate) fn read(
        self,
        models: &[&Model],
        feature_set: Option<&FeatureTransform>,
        shapes: JsonShapes,
    ) -> Result<RequestRows, Problem> {
        let json_rows =
            |body: &[u8]| parse_json(body, shapes).map_err(|error| json_problem(&error, ROWS_SHAPE));
        if let Some(feature_set) = feature_set {
            let from_json = |body: &[u8], keep: &[String]| {
                let raw = feature_set.rows_from_json(&json_rows(body)?, keep)?;
                Ok((raw.clone(), raw))
            };
            let rows = self.read_with(|options| Ok(feature_set.reader(options)), from_json)?;
            return Ok(RequestRows { batch: feature_set.apply(&rows.batch, 0)?, ..rows });
        }
        let reader = |options| Ok(reader_for(models, options).skipping_unused_columns());
        self.read_with(reader, |body, keep| Ok(rows_from_json(models, json_rows(body)?, keep)?))
    }

    /// Parses a JSON body with `from_json`, and any other with the result of `reader`. `from_json` receives the names
    /// of the columns to keep, and returns the rows to predict and the rows to copy those columns from.
    pub(crate) fn read_with(
        self,
        reader: impl FnOnce(ReadOptions) -> Result<TableReader, Problem>,
        from_json: impl FnOnce(&[u8], &[String]) -> Result<(RecordBatch, RecordBatch), Problem>,
    ) -> Result<RequestRows, Problem> {
        let options = self.download_options;
        if self.format != OutputFormat::Json {
            let reader = reader(self.read_options)?
                .assuming_json(self.format == OutputFormat::NdJson)
                .with_max_expanded_bytes(MAX_DECODED_BYTES as u64);
            let (batch, notes) = reader.read_batch(&self.body[..], MAX_DECODED_BYTES)?;
            return Ok(RequestRows { kept: batch.clone(), batch, notes, options });
        }
        let body = if table::is_compressed(&self.body) { decompress(&self.body)? } else { self.body };
        let (batch, kept) = from_json(&body, &options.keep)?;
        Ok(RequestRows { batch, kept, notes: Vec::new(), options })
    }
}

/// Decompresses a gzip or zstd body to at most [`MAX_BODY_BYTES`].
pub(crate) fn decompress(body: &[u8]) -> Result<Bytes, Problem> {
    let reader = TableReader::new(ReadOptions::default()).with_max_expanded_bytes(MAX_BODY_BYTES as u64);
    Ok(reader.decompress(body)?.into())
}

/// Converts an error in parsing a body. `shape` shows what the body should look like.
pub(crate) fn json_problem(error: &serde_json::Error, shape: &str) -> Problem {
    let detail = format!("{error}; expected {shape}");
    if error.is_data() {
        Problem::of(ErrorCode::BadField, detail)
    } else {
        Problem::of(ErrorCode::BadJson, detail)
    }
}

fn parse_json(body: &[u8], shapes: JsonShapes) -> Result<Vec<Map<String, Value>>, serde_json::Error> {
    let after_bracket = body.trim_ascii_start().strip_prefix(b"[");
    // serde also reads `[[…]]` as a `RowsToPredict`.
    if after_bracket.is_some_and(|rest| !rest.trim_ascii_start().starts_with(b"[")) {
        return serde_json::from_slice(body);
    }
    if shapes == JsonShapes::Standard {
        return Ok(serde_json::from_slice::<RowsToPredict>(body)?.rows);
    }
    let mut value: Value = serde_json::from_slice(body)?;
    match value.get_mut("rows").filter(|rows| rows.is_array()) {
        Some(rows) => serde_json::from_value(rows.take()),
        None => Ok(vec![serde_json::from_value(value)?]),
    }
}

/// The parsed rows of a request.
pub(crate) struct RequestRows {
    pub(crate) batch: RecordBatch,
    /// The same rows, with at least the columns to copy to the response.
    kept: RecordBatch,
    pub(crate) notes: Vec<Note>,
    options: DownloadOptions,
}

impl RequestRows {
    /// Creates the rows of a request that has no columns to keep.
    pub(crate) fn new(batch: RecordBatch, options: DownloadOptions) -> Self {
        Self { kept: batch.clone(), batch, notes: Vec::new(), options }
    }

    /// Returns the names of the columns to copy to the response.
    pub(crate) fn kept_columns(&self) -> &[String] {
        &self.options.keep
    }

    /// Builds the response of a single model, whose `NAME@NUMBER` is `model_version`.
    pub(crate) fn respond_as_version(
        self,
        predicted: &RecordBatch,
        format: OutputFormat,
        model_version: Option<String>,
    ) -> Result<HttpResponse, Problem> {
        let document = |predictions| {
            literal!(WithModelVersion::<PredictedRows> { view: PredictedRows { predictions }, model_version })
        };
        self.respond(predicted, format, document)
    }

    /// Builds the response. For JSON, `document` wraps the predicted rows.
    pub(crate) fn respond<T: Serialize>(
        self,
        predicted: &RecordBatch,
        format: OutputFormat,
        document: impl FnOnce(Vec<Map<String, Value>>) -> T,
    ) -> Result<HttpResponse, Problem> {
        let rows = apply_options(&self.options, &[self.kept], predicted)?;
        if format == OutputFormat::Json {
            return Ok(Json(WithNotes::new(document(table::to_json_rows(&rows)), self.notes)).into_response());
        }
        let mut response =
            ([(header::CONTENT_TYPE, format.media_type())], format.encode(&rows)?).into_response();
        if let Some(warnings) = warnings_header(&self.notes) {
            response.headers_mut().insert(WARNINGS_HEADER, warnings);
        }
        Ok(response)
    }
}

/// Returns the warnings as one line of ASCII, shortened to fit, or `None` if there are none.
fn warnings_header(notes: &[Note]) -> Option<HeaderValue> {
    let warnings: Vec<String> = notes.iter().filter(|note| note.warning).map(Note::to_string).collect();
    let mut line = String::new();
    for c in warnings.join(" | ").chars() {
        if line.len() >= MAX_WARNINGS_BYTES {
            line.push_str("...");
            break;
        }
        if c == ' ' || c.is_ascii_graphic() { line.push(c) } else { line.extend(c.escape_unicode()) }
    }
    HeaderValue::try_from(line).ok().filter(|line| !line.is_empty())
}

/// Reads the whole body, up to [`MAX_BODY_BYTES`]. `remedy` is appended to the error for a larger one.
pub(crate) async fn read_limited_body(request: HttpRequest, remedy: &str) -> Result<Bytes, Problem> {
    let body = http_body_util::Limited::new(request.into_body(), MAX_BODY_BYTES).collect().await;
    body.map(|body| body.to_bytes()).map_err(|error| {
        if error.is::<http_body_util::LengthLimitError>() {
            let detail =
                format!("the body exceeds this route's limit of {} MiB: {remedy}", MAX_BODY_BYTES >> 20);
            Problem::of(ErrorCode::BodyTooLarge, detail)
        } else {
            Problem::of(ErrorCode::UploadTruncated, "the body ended prematurely: send it again")
        }
    })
}
