//! `/v1/kinds` and `/v1/models`: listing, download, evaluation and synchronous prediction.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write,
    sync::Arc,
};

use arrow_array::RecordBatch;
use axum::{
    body::Bytes,
    extract::{Path, Request as HttpRequest, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response as HttpResponse},
};
use dml_compute::{Algorithm, WorkError, metrics::Report, model::PredictError, onnx::OnnxError, table};
use dml_core::{
    ColumnType, Digest,
    node::{Request, Response},
    record::RecordKind,
};
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{
    cache::{CachedJson, ResolvedModel},
    decompress::{self, DecodedBody},
    extract::{JsonBody, MAX_BODY_BYTES, QueryParams},
    long_running::LongRunning,
    lookup::{
        FETCH_CONCURRENCY, db_request, is_disconnected, resolve_id, unexpected_response, unreachable_hint,
    },
    model_loader::{SMALL_MODEL_BYTES, load},
    negotiation::negotiate,
    pagination::{PageResponse, fetch_page},
    predictions::check_columns,
    range::Download,
    state::ApiState,
    table_body::{ARROW, FEATHER, NDJSON, PARQUET, TableFormat, is_ndjson, media_type},
    training_status::{self, TrainingSnapshot},
};
use crate::{
    protocol::{
        json::Json,
        problem::Problem,
        view::{FeatureView, ModelView, NewEvaluation, Page, Paging, PredictedRows, RowsToPredict},
    },
    telemetry::trace::propagate,
    worker::BlockingInputs,
};

pub(super) async fn kinds(State(api): State<ApiState>) -> Json<Page<Algorithm>> {
    Json(Page { items: api.worker.engine.registry().algorithms(), next_cursor: None })
}

/// Resolves a name or ID to a model. A training resolves to its best model.
pub(super) async fn resolve(api: &ApiState, id_or_name: &str) -> Result<Arc<ResolvedModel>, Problem> {
    let epoch = match api.cache.resolved_model(id_or_name) {
        Ok(resolved) => return Ok(resolved),
        Err(epoch) => epoch,
    };
    let (id, is_final) = resolve_model_id(api, id_or_name).await?;
    let resolved = Arc::new(fetch_resolved(api, id).await?);
    if is_final {
        api.cache.insert_resolved_model(id_or_name, &resolved, epoch);
    }
    Ok(resolved)
}

/// Returns the ID of the model that `id_or_name` refers to, and `true` if that mapping is final and can be
/// cached.
async fn resolve_model_id(api: &ApiState, id_or_name: &str) -> Result<(Digest, bool), Problem> {
    let training = resolve_id(api, RecordKind::Training, id_or_name).await;
    // A training's name takes precedence over a model's ID prefix.
    if let Ok(id) = training
        && !id.to_string().starts_with(id_or_name)
    {
        return best_of_training(api, id_or_name, id).await;
    }
    if let Err(problem) = &training
        && is_disconnected(api)
    {
        return Err(problem.clone());
    }
    let problem =
        match db_request(api, Request::Find { kind: RecordKind::Model, text: id_or_name.into() }).await {
            Ok(Response::Found(id)) => return Ok((id, true)),
            Ok(_) => return Err(unexpected_response()),
            Err(problem) => problem,
        };
    match training {
        // On 503 a slow db node may have a matching model, but the training was found, so use it.
        Ok(id) if matches!(problem.status, 404 | 503) => best_of_training(api, id_or_name, id).await,
        Err(other) if problem.status == 404 && other.status != 404 => Err(other),
        Err(_) if problem.status == 404 => {
            let not_found = || {
                Problem::not_found(format!(
                    "there is no model or training '{id_or_name}'{}",
                    unreachable_hint(api)
                ))
            };
            Err(unfinished_model_problem(api, id_or_name).await.unwrap_or_else(not_found))
        }
        Ok(_) | Err(_) => Err(problem),
    }
}

/// Returns the ID of a training's best model, and `true` if the training has ended.
async fn best_of_training(
    api: &ApiState,
    id_or_name: &str,
    training: Digest,
) -> Result<(Digest, bool), Problem> {
    let view = TrainingSnapshot::fetch(api, training, 0, 0).await?.view(api).await?;
    let detail =
        format!("the training '{id_or_name}' has no finished model yet: wait for it, or check its errors");
    let best = view.best.ok_or_else(|| Problem::conflict("no-model-yet", detail))?;
    Ok((best, view.state.is_final()))
}

/// Returns `no-model-yet` if the ID exists, to distinguish an unfinished model from an unknown one.
async fn unfinished_model_problem(api: &ApiState, id_or_name: &str) -> Option<Problem> {
    let id: Digest = id_or_name.parse().ok()?;
    db_request(api, Request::Watch { id, seen: 0, wait_ms: 0 }).await.ok()?;
    Some(Problem::conflict("no-model-yet", "this model is not finished: wait for its training"))
}

async fn fetch_resolved(api: &ApiState, id: Digest) -> Result<ResolvedModel, Problem> {
    let Response::Family { entries, .. } =
        db_request(api, Request::Watch { id, seen: 0, wait_ms: 0 }).await?
    else {
        return Err(unexpected_response());
    };
    let training = entries.into_iter().next().and_then(|entry| entry.record.body?.parent_id());
    let snapshot = TrainingSnapshot::fetch(api, training.ok_or_else(unexpected_response)?, 0, 0).await?;
    ResolvedModel::new(id, snapshot.into()).ok_or_else(unexpected_response)
}

impl ResolvedModel {
    /// Returns the model with this ID, or `None` if the training has not fitted it.
    fn new(id: Digest, snapshot: Arc<TrainingSnapshot>) -> Option<Self> {
        let index = snapshot.model_index(id)?;
        let digest = snapshot.result_digests(index).0?;
        Some(Self { id, digest, snapshot, index })
    }

    async fn view(&self, api: &ApiState) -> Result<ModelView, Problem> {
        let spec = &self.snapshot.training.spec;
        let report = match self.snapshot.result_digests(self.index).1 {
            Some(report) => Some(training_status::StoredReport::fetch(api, report).await?),
            None => None,
        };
        let name = &spec.model_names()[self.index];
        let (metrics, details) = report.map(|report| (report.metrics, report.details)).unzip();
        let details = details.unwrap_or_default();
        Ok(ModelView {
            id: self.id,
            name: format!(
                "{}/{name}",
                self.snapshot.name.clone().unwrap_or_else(|| self.snapshot.id.short())
            ),
            training: self.snapshot.id,
            dataset: spec.problem.dataset,
            task: spec.problem.task,
            target: spec.problem.target.clone(),
            kind: spec.models[self.index].kind.clone(),
            params: spec.models[self.index].params.clone(),
            metrics,
            importance: details.importance,
            permutation: details.permutation,
            curves: details.curves,
            digest: self.digest,
            created_ms: self.snapshot.created_ms,
            features: None,
            classes: None,
        })
    }
}

pub(super) async fn list(
    State(api): State<ApiState>,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<ModelView>, Problem> {
    let (entries, next) = fetch_page(&api, RecordKind::Model, &paging).await?;
    let models: Vec<(Digest, Digest)> =
        entries.into_iter().filter_map(|entry| Some((entry.id, entry.record.body?.parent_id()?))).collect();
    // Fetch each training once, however many of its models are on the page.
    let trainings: BTreeSet<Digest> = models.iter().map(|(_, training)| *training).collect();
    let snapshots = stream::iter(trainings).map(|id| {
        let api = api.clone();
        async move { (id, TrainingSnapshot::fetch(&api, id, 0, 0).await) }
    });
    let mut by_id: BTreeMap<Digest, Arc<TrainingSnapshot>> = BTreeMap::new();
    let mut snapshots = snapshots.buffer_unordered(FETCH_CONCURRENCY);
    while let Some((id, snapshot)) = snapshots.next().await {
        match snapshot {
            Ok(snapshot) => drop(by_id.insert(id, snapshot.into())),
            // The training was deleted after it was listed.
            Err(problem) if problem.status == 404 => {}
            Err(problem) => return Err(problem),
        }
    }
    let views =
        models.into_iter().filter_map(|(id, training)| ResolvedModel::new(id, by_id.get(&training)?.clone()));
    let views = stream::iter(views.collect::<Vec<_>>()).map(|resolved| {
        let api = api.clone();
        async move { resolved.view(&api).await.map(|view| ModelView { curves: None, ..view }) }
    });
    let items = views.buffered(FETCH_CONCURRENCY).try_collect().await?;
    Ok(PageResponse::new(items, next, paging))
}

pub(super) async fn show(
    State(api): State<ApiState>,
    Path(id_or_name): Path<String>,
) -> Result<CachedJson, Problem> {
    let epoch = match api.cache.answer(RecordKind::Model, &id_or_name) {
        Ok(cached) => return Ok(cached),
        Err(epoch) => epoch,
    };
    let resolved = resolve(&api, &id_or_name).await?;
    let predictor = load(&api, resolved.digest).await?;
    let model = predictor.model();
    let unused: BTreeMap<&str, &str> = model.pipeline.ignored().collect();
    let features = model.features.iter().map(|(name, r#type)| {
        let unused = unused.get(name.as_str()).map(|why| (*why).into());
        FeatureView { name: name.clone(), r#type: *r#type, unused }
    });
    let classes = Some(model.classes.clone()).filter(|classes| !classes.is_empty());
    let view = ModelView { features: Some(features.collect()), classes, ..resolved.view(&api).await? };
    // The evaluation may still be running, but the cache entry expires within a second.
    Ok(api.cache.insert_response(RecordKind::Model, &id_or_name, &view, true, epoch))
}

impl From<PredictError> for Problem {
    fn from(error: PredictError) -> Self {
        if let PredictError::Table(error) = error { error.into() } else { Self::internal(error.to_string()) }
    }
}

/// Query parameters of a model download.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DownloadQuery {
    format: Option<String>,
}

pub(super) async fn download(
    State(api): State<ApiState>,
    Path(id): Path<String>,
    QueryParams(query): QueryParams<DownloadQuery>,
    headers: HeaderMap,
) -> Result<HttpResponse, Problem> {
    let format = query.format.as_deref().unwrap_or("native");
    let resolved = resolve(&api, &id).await?;
    let (content_type, extension) = match format {
        "native" => ("application/octet-stream", "dml"),
        "json" => ("application/json", "json"),
        "onnx" => ("application/octet-stream", "onnx"),
        other => {
            let detail = format!("unknown model format '{other}': use native, onnx or json");
            return Err(Problem::bad_request("unknown-format", detail));
        }
    };
    let name = &resolved.snapshot.training.spec.model_names()[resolved.index];
    let disposition = format!("attachment; filename=\"{name}.{extension}\"");
    let (digest, body) = if format == "native" {
        (resolved.digest, api.worker.blob(resolved.digest).await?)
    } else {
        let is_json = format == "json";
        let predictor = load(&api, resolved.digest).await?;
        let convert = move || {
            let model = predictor.model();
            let registry = api.worker.engine.registry();
            if is_json {
                return Ok(model.to_json(registry).map_err(OnnxError::Model)?.into_bytes());
            }
            model.to_onnx(registry, &resolved.id.to_string())
        };
        let converted: Result<Vec<u8>, OnnxError> = tokio::task::spawn_blocking(convert)
            .await
            .map_err(|error| Problem::internal(error.to_string()))?;
        let bytes = converted?;
        (Digest::of(&bytes), bytes.into())
    };
    let response_headers =
        [(header::CONTENT_TYPE, content_type.to_string()), (header::CONTENT_DISPOSITION, disposition)];
    Ok(Download::new(&digest.to_string(), response_headers).bytes(&headers, &body))
}

impl From<OnnxError> for Problem {
    fn from(error: OnnxError) -> Self {
        let detail = error.to_string();
        if let OnnxError::Model(_) = error {
            return Self::internal(detail);
        }
        Self::unprocessable("not-exportable", detail)
    }
}

/// Predicts the rows in the body synchronously, and responds in the negotiated format.
pub(super) async fn predict(
    State(api): State<ApiState>,
    Path(id): Path<String>,
    headers: HeaderMap,
    request: HttpRequest,
) -> Result<HttpResponse, Problem> {
    let resolved = resolve(&api, &id).await?;
    let predictor = load(&api, resolved.digest).await?;
    let input_format = rows_format(&headers)?;
    let preferred = match input_format {
        RowsFormat::Json => "application/json",
        RowsFormat::NdJson => NDJSON,
        RowsFormat::Table => "text/csv",
    };
    let mut offers = TableFormat::OFFERS;
    // Default to the format of the request.
    offers.sort_by_key(|offer| *offer != preferred);
    let output_type = negotiate(&headers, &offers)?.to_string();
    let mut rows = RowsBody::receive(input_format, request).await?;
    let is_cheap = predictor.model().learner.len() <= SMALL_MODEL_BYTES && rows.is_small();
    let predict = move || -> Result<HttpResponse, Problem> {
        let _permit = rows.permit.take();
        let rows = rows.read(predictor.inputs())?;
        let predicted = predictor.predict(&rows)?;
        Ok(if output_type == "application/json" {
            Json(PredictedRows { predictions: table::to_json_rows(&predicted) }).into_response()
        } else {
            let mut out = Vec::new();
            TableFormat::from_media_type(&output_type).write(&predicted, true, &mut out)?;
            ([(header::CONTENT_TYPE, output_type)], out).into_response()
        })
    };
    if is_cheap {
        return predict();
    }
    tokio::task::spawn_blocking(predict).await.map_err(|error| Problem::internal(error.to_string()))?
}

/// Evaluates a model on all rows of a dataset that contains the target. No rows are held out, because the
/// dataset is assumed to differ from the training data.
pub(super) async fn evaluate(
    State(api): State<ApiState>,
    Path(id): Path<String>,
    JsonBody(new): JsonBody<NewEvaluation>,
) -> Result<Json<Report>, Problem> {
    let resolved = resolve(&api, &id).await?;
    let predictor = load(&api, resolved.digest).await?;
    let id = resolve_id(&api, RecordKind::Dataset, &new.dataset).await?;
    let dataset = api.worker.dataset(id).await?;
    check_columns(predictor.model(), &dataset)?;
    let target = &predictor.model().target;
    if dataset.column(target).is_none_or(|column| column.nulls == dataset.rows) {
        let detail = format!("the table has no values of the target '{target}' to evaluate the model on");
        return Err(Problem::unprocessable("missing-column", detail).at(None, Some(target)));
    }
    let permit = LARGE_REQUEST_PERMITS.acquire().await;
    let inputs = BlockingInputs::new(api.worker.clone());
    // A client disconnect drops this future but does not stop the thread. The thread checks `request_alive`
    // before each chunk and stops once it is dropped.
    let request_alive = Arc::new(());
    let alive = Arc::downgrade(&request_alive);
    let evaluate = move || {
        let _permit = permit;
        let batches = dataset.chunks.iter().map(|chunk| match alive.strong_count() {
            0 => Err(WorkError::Unavailable("the client disconnected".into()).into()),
            _ => Ok(inputs.rows(chunk, dataset.chunks.len())?),
        });
        predictor.evaluate(batches)
    };
    let joined = tokio::task::spawn_blocking(propagate(evaluate)).await;
    drop(request_alive);
    Ok(Json(joined.map_err(|error| Problem::internal(error.to_string()))??))
}

/// The size in bytes up to which rows are predicted without moving to a blocking thread.
const SMALL_BODY_BYTES: usize = 4 << 10;

/// Maximum decoded size of a Parquet body in a synchronous prediction.
const MAX_DECODED_PARQUET_BYTES: u64 = 256 << 20;

/// Format of the rows in a prediction request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RowsFormat {
    Json,
    NdJson,
    /// CSV, Arrow or Parquet, detected from the content.
    Table,
}

/// Returns the format of the request's rows, or 415 if its media type or encoding is unsupported.
pub(super) fn rows_format(headers: &HeaderMap) -> Result<RowsFormat, Problem> {
    decompress::check_encoding(headers)?;
    match media_type(headers).as_str() {
        "application/json" => Ok(RowsFormat::Json),
        kind if is_ndjson(kind) => Ok(RowsFormat::NdJson),
        "text/csv" | ARROW | FEATHER | PARQUET | "application/x-parquet" => Ok(RowsFormat::Table),
        other => {
            let detail = format!(
                "unsupported media type {other}: send rows as application/json, {NDJSON}, text/csv, \
                 {ARROW} or {PARQUET}"
            );
            Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "unknown-format", detail))
        }
    }
}

/// The undecoded body of a prediction request.
pub(super) struct RowsBody {
    format: RowsFormat,
    body: Bytes,
    /// Permit for a large request. Hold it until the rows and everything derived from them are dropped.
    pub(super) permit: Option<SemaphorePermit<'static>>,
}

/// Limits the number of concurrent requests that need much memory or time.
pub(super) static LARGE_REQUEST_PERMITS: Semaphore = Semaphore::const_new(8);

/// Body size above which a request is large. Compressed and Parquet bodies always are, because they can
/// expand greatly.
const LARGE_BODY_BYTES: usize = 1 << 20;

impl RowsBody {
    pub(super) async fn receive(format: RowsFormat, request: HttpRequest) -> Result<Self, Problem> {
        let body =
            read_limited_body(request, "upload the table as a dataset and create a prediction").await?;
        let is_large =
            body.len() > LARGE_BODY_BYTES || table::is_parquet(&body) || decompress::is_compressed(&body);
        let permit = if is_large { LARGE_REQUEST_PERMITS.acquire().await.ok() } else { None };
        Ok(Self { format, body, permit })
    }

    /// Returns `true` for a small, uncompressed JSON body, which is cheap to parse.
    fn is_small(&self) -> bool {
        self.format == RowsFormat::Json && self.body.starts_with(b"{") && self.body.len() <= SMALL_BODY_BYTES
    }

    /// Parses the rows for a model with these `inputs`. Arrow and Parquet columns keep their own types.
    fn read(self, inputs: &[(String, ColumnType)]) -> Result<RecordBatch, Problem> {
        self.read_with(inputs, |body| Ok(serde_json::from_slice::<RowsToPredict>(body)?.rows))
    }

    /// Parses the rows like [`Self::read`], but also accepts a single JSON row or a bare array of rows.
    pub(super) fn read_lenient(self, inputs: &[(String, ColumnType)]) -> Result<RecordBatch, Problem> {
        self.read_with(inputs, |body| {
            let mut value: Value = serde_json::from_slice(body)?;
            if let Some(rows) = value.get_mut("rows").filter(|rows| rows.is_array()) {
                value = rows.take();
            }
            Ok(if value.is_array() {
                serde_json::from_value(value)?
            } else {
                vec![serde_json::from_value(value)?]
            })
        })
    }

    fn read_with(
        self,
        inputs: &[(String, ColumnType)],
        parse_json: impl FnOnce(&[u8]) -> Result<Vec<Map<String, Value>>, serde_json::Error>,
    ) -> Result<RecordBatch, Problem> {
        let body = DecodedBody::decode_all(self.body, MAX_BODY_BYTES)?;
        let invalid_json = |error: serde_json::Error| {
            let is_data = error.is_data();
            let detail = format!("{error}; expected {{\"rows\": [{{COLUMN: VALUE, …}}, …]}}");
            if is_data {
                Problem::unprocessable("bad-field", detail)
            } else {
                Problem::bad_request("bad-json", detail)
            }
        };
        Ok(match self.format {
            RowsFormat::Json => table::from_json_rows(&parse_json(&body).map_err(invalid_json)?, inputs)?,
            RowsFormat::NdJson => {
                let mut rows = parse_ndjson(&body)?;
                // Extra keys are ignored, like extra columns in a CSV file. But if there are extra keys and
                // an input is missing from every row, its name is probably misspelled.
                let is_input = |key: &String| inputs.iter().any(|(name, _)| name == key);
                let is_missing = |name: &&String| !rows.iter().any(|row| row.contains_key(*name));
                let missing: Vec<String> =
                    inputs.iter().map(|(name, _)| name).filter(is_missing).cloned().collect();
                let with_extra_keys = rows.iter().find(|row| !row.keys().all(is_input));
                if let Some(row) = with_extra_keys.filter(|_| !missing.is_empty()) {
                    let found = row.keys().cloned().collect();
                    return Err(table::TableError::MissingColumns { missing, found }.into());
                }
                rows.iter_mut().for_each(|row| row.retain(|key, _| is_input(key)));
                table::from_json_rows(&rows, inputs)?
            }
            RowsFormat::Table if table::is_arrow(&body) => {
                table::read_arrow(&body, &table::Limits::default())?
            }
            RowsFormat::Table if table::is_parquet(&body) => {
                let mut spool = tempfile::tempfile().map_err(table::TableError::Io)?;
                spool.write_all(&body).map_err(table::TableError::Io)?;
                table::read_parquet(spool, MAX_DECODED_PARQUET_BYTES, table::Limits::default())?
            }
            RowsFormat::Table => table::read_rows_as(&body, &table::Limits::default(), inputs)?,
        })
    }
}

/// Parses NDJSON into one object per row, skipping empty lines.
fn parse_ndjson(body: &[u8]) -> Result<Vec<Map<String, Value>>, Problem> {
    let lines = body.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty());
    let rows = (1..).zip(lines).map(|(row, line)| {
        serde_json::from_slice(line).map_err(|error| {
            let detail = format!("row {row} is not a JSON object on a single line: {error}");
            Problem::unprocessable("bad-line", detail).at(Some(row), None)
        })
    });
    rows.collect()
}

/// Reads the whole body, up to [`MAX_BODY_BYTES`]. `remedy` is appended to the error for a larger one.
pub(super) async fn read_limited_body(request: HttpRequest, remedy: &str) -> Result<Bytes, Problem> {
    let body = http_body_util::Limited::new(request.into_body(), MAX_BODY_BYTES).collect().await;
    body.map(|body| body.to_bytes()).map_err(|error| {
        if error.is::<http_body_util::LengthLimitError>() {
            let detail =
                format!("the body exceeds this route's limit of {} MiB: {remedy}", MAX_BODY_BYTES >> 20);
            Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "body-too-large", detail)
        } else {
            Problem::bad_request("upload-truncated", "the body ended prematurely: send it again")
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use dml_compute::WorkError;

    #[test]
    fn unexportable_algorithm_is_a_client_error() {
        let kind = OnnxError::Kind { kind: "silent".into(), known: "linear, ridge".into() };
        let problem = Problem::from(kind);
        assert_eq!((problem.status, problem.code.as_str()), (422, "not-exportable"));
        assert!(problem.detail.ends_with("supported algorithms: linear, ridge"), "{problem}");
        let broken = WorkError::Corrupt { what: "a model", why: "truncated".into() };
        assert_eq!(Problem::from(OnnxError::Model(broken)).status, 500);
    }
}
