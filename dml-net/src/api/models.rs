//! `/v1/kinds` and `/v1/models`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write,
    sync::Arc,
};

use arrow_array::RecordBatch;
use axum::{
    body::Bytes,
    extract::{Path, Request as HttpRequest, State as Extract},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response as HttpResponse},
};
use dml_compute::{
    Kind as ModelKind, WorkError, metrics::Report, model::PredictError, onnx::OnnxError, table,
};
use dml_core::{
    Body, ColumnType, Digest,
    node::{Request, Response},
    record::Kind,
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
    model_loader::{SMALL_MODEL, load},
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

pub(super) async fn kinds(Extract(api): Extract<ApiState>) -> Json<Page<ModelKind>> {
    Json(Page { items: api.worker.engine.registry().kinds(), next_cursor: None })
}

/// The model that a text names: itself, or the best of a training.
pub(super) async fn resolve(api: &ApiState, text: &str) -> Result<Arc<ResolvedModel>, Problem> {
    let turn = match api.cache.resolved_model(text) {
        Ok(found) => return Ok(found),
        Err(turn) => turn,
    };
    let (id, settled) = meant(api, text).await?;
    let found = Arc::new(found(api, id).await?);
    if settled {
        api.cache.insert_resolved_model(text, &found, turn);
    }
    Ok(found)
}

/// The id of the model that a text names, and whether it goes on to mean that one.
async fn meant(api: &ApiState, text: &str) -> Result<(Digest, bool), Problem> {
    let training = resolve_id(api, Kind::Training, text).await;
    // What is called so goes before models whose ids begin so.
    if let Ok(id) = training
        && !id.to_string().starts_with(text)
    {
        return best_of_training(api, text, id).await;
    }
    if let Err(problem) = &training
        && is_disconnected(api)
    {
        return Err(problem.clone());
    }
    let problem = match db_request(api, Request::Find { kind: Kind::Model, text: text.into() }).await {
        Ok(Response::Found(id)) => return Ok((id, true)),
        Ok(_) => return Err(unexpected_response()),
        Err(problem) => problem,
    };
    match training {
        // If a db node is slow to answer, it may have such a model; the training is at hand all the same.
        Ok(id) if matches!(problem.status, 404 | 503) => best_of_training(api, text, id).await,
        Err(other) if problem.status == 404 && other.status != 404 => Err(other),
        Err(_) if problem.status == 404 => {
            let nowhere = || {
                Problem::not_found(format!("there is no model or training '{text}'{}", unreachable_hint(api)))
            };
            Err(unfinished(api, text).await.unwrap_or_else(nowhere))
        }
        Ok(_) | Err(_) => Err(problem),
    }
}

/// The best model of a training, and whether no better one can follow.
async fn best_of_training(api: &ApiState, text: &str, training: Digest) -> Result<(Digest, bool), Problem> {
    let view = TrainingSnapshot::fetch(api, training, 0, 0).await?.view(api).await?;
    let detail =
        format!("the training '{text}' has no finished model yet: wait for it, or look at its errors");
    let best = view.best.ok_or_else(|| Problem::conflict("no-model-yet", detail))?;
    Ok((best, view.state.is_final()))
}

/// A model whose id is known but that is not finished is told from one that does not exist.
async fn unfinished(api: &ApiState, text: &str) -> Option<Problem> {
    let id: Digest = text.parse().ok()?;
    db_request(api, Request::Watch { id, seen: 0, wait_ms: 0 }).await.ok()?;
    Some(Problem::conflict("no-model-yet", "this model is not finished: wait for its training"))
}

async fn found(api: &ApiState, id: Digest) -> Result<ResolvedModel, Problem> {
    let Response::Family { entries, .. } =
        db_request(api, Request::Watch { id, seen: 0, wait_ms: 0 }).await?
    else {
        return Err(unexpected_response());
    };
    let training = entries.into_iter().next().and_then(|entry| parent(entry.record.body?));
    let family = TrainingSnapshot::fetch(api, training.ok_or_else(unexpected_response)?, 0, 0).await?;
    ResolvedModel::of(id, family.into()).ok_or_else(unexpected_response)
}

/// The training that a fit is part of.
fn parent(body: Body) -> Option<Digest> {
    match body {
        Body::Job(job) => job.spec.parent,
        Body::Dataset(_) | Body::Training(_) | Body::Study(_) | Body::Token(_) | Body::Revocation(_) => None,
    }
}

impl ResolvedModel {
    /// The model of this id, if the training has finished it.
    fn of(id: Digest, family: Arc<TrainingSnapshot>) -> Option<Self> {
        let place = family.place(id)?;
        let digest = family.results(place).0?;
        Some(Self { id, digest, family, place })
    }

    async fn view(&self, api: &ApiState) -> Result<ModelView, Problem> {
        let spec = &self.family.training.spec;
        let report = match self.family.results(self.place).1 {
            Some(report) => Some(training_status::StoredReport::fetch(api, report).await?),
            None => None,
        };
        let name = &spec.model_names()[self.place];
        let (metrics, rest) = report.map(|report| (report.metrics, report.rest)).unzip();
        let rest = rest.unwrap_or_default();
        Ok(ModelView {
            id: self.id,
            name: format!("{}/{name}", self.family.name.clone().unwrap_or_else(|| self.family.id.short())),
            training: self.family.id,
            dataset: spec.problem.dataset,
            task: spec.problem.task,
            target: spec.problem.target.clone(),
            kind: spec.models[self.place].kind.clone(),
            params: spec.models[self.place].params.clone(),
            metrics,
            importance: rest.importance,
            permutation: rest.permutation,
            curves: rest.curves,
            digest: self.digest,
            created_ms: self.family.created_ms,
            features: None,
            classes: None,
        })
    }
}

pub(super) async fn list(
    Extract(api): Extract<ApiState>,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<ModelView>, Problem> {
    let (entries, next) = fetch_page(&api, Kind::Model, &paging).await?;
    let models: Vec<(Digest, Digest)> =
        entries.into_iter().filter_map(|entry| Some((entry.id, parent(entry.record.body?)?))).collect();
    // Models of one training come together: it is asked for once.
    let trainings: BTreeSet<Digest> = models.iter().map(|(_, training)| *training).collect();
    let families = stream::iter(trainings).map(|id| {
        let api = api.clone();
        async move { (id, TrainingSnapshot::fetch(&api, id, 0, 0).await) }
    });
    let mut known: BTreeMap<Digest, Arc<TrainingSnapshot>> = BTreeMap::new();
    let mut families = families.buffer_unordered(FETCH_CONCURRENCY);
    while let Some((id, family)) = families.next().await {
        match family {
            Ok(family) => drop(known.insert(id, family.into())),
            // Deleted since it was listed.
            Err(problem) if problem.status == 404 => {}
            Err(problem) => return Err(problem),
        }
    }
    let views =
        models.into_iter().filter_map(|(id, training)| ResolvedModel::of(id, known.get(&training)?.clone()));
    let views = stream::iter(views.collect::<Vec<_>>()).map(|found| {
        let api = api.clone();
        async move { found.view(&api).await.map(|view| ModelView { curves: None, ..view }) }
    });
    let items = views.buffered(FETCH_CONCURRENCY).try_collect().await?;
    Ok(PageResponse::new(items, next, paging))
}

pub(super) async fn show(
    Extract(api): Extract<ApiState>,
    Path(text): Path<String>,
) -> Result<CachedJson, Problem> {
    let turn = match api.cache.answer(Kind::Model, &text) {
        Ok(answer) => return Ok(answer),
        Err(turn) => turn,
    };
    let found = resolve(&api, &text).await?;
    let ready = load(&api, found.digest).await?;
    let model = ready.model();
    let unused: BTreeMap<&str, &str> = model.pipeline.ignored().collect();
    let features = model.features.iter().map(|(name, r#type)| {
        let unused = unused.get(name.as_str()).map(|why| (*why).into());
        FeatureView { name: name.clone(), r#type: *r#type, unused }
    });
    let classes = Some(model.classes.clone()).filter(|classes| !classes.is_empty());
    let view = ModelView { features: Some(features.collect()), classes, ..found.view(&api).await? };
    // How good it is may still be being found out, but is not for long.
    Ok(api.cache.insert_response(Kind::Model, &text, &view, true, turn))
}

impl From<PredictError> for Problem {
    fn from(error: PredictError) -> Self {
        if let PredictError::Table(error) = error { error.into() } else { Self::internal(error.to_string()) }
    }
}

/// What to download.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DownloadQuery {
    format: Option<String>,
}

pub(super) async fn download(
    Extract(api): Extract<ApiState>,
    Path(id): Path<String>,
    QueryParams(query): QueryParams<DownloadQuery>,
    headers: HeaderMap,
) -> Result<HttpResponse, Problem> {
    let format = query.format.as_deref().unwrap_or("native");
    let found = resolve(&api, &id).await?;
    let (kind, ending) = match format {
        "native" => ("application/octet-stream", "dml"),
        "json" => ("application/json", "json"),
        "onnx" => ("application/octet-stream", "onnx"),
        other => {
            let detail = format!("a model can be downloaded as native, onnx or json, not as '{other}'");
            return Err(Problem::bad_request("unknown-format", detail));
        }
    };
    let name = &found.family.training.spec.model_names()[found.place];
    let disposition = format!("attachment; filename=\"{name}.{ending}\"");
    let (digest, body) = if format == "native" {
        (found.digest, api.worker.blob(found.digest).await?)
    } else {
        let text = format == "json";
        let ready = load(&api, found.digest).await?;
        let convert = move || {
            let model = ready.model();
            let registry = api.worker.engine.registry();
            if text {
                return Ok(model.to_json(registry).map_err(OnnxError::Model)?.into_bytes());
            }
            model.to_onnx(registry, &found.id.to_string())
        };
        let converted: Result<Vec<u8>, OnnxError> = tokio::task::spawn_blocking(convert)
            .await
            .map_err(|error| Problem::internal(error.to_string()))?;
        let bytes = converted?;
        (Digest::of(&bytes), bytes.into())
    };
    let head = [(header::CONTENT_TYPE, kind.to_string()), (header::CONTENT_DISPOSITION, disposition)];
    Ok(Download::new(&digest.to_string(), head).bytes(&headers, &body))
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

/// Predictions at once, for rows in any form, in the form that the client accepts.
pub(super) async fn predict(
    Extract(api): Extract<ApiState>,
    Path(id): Path<String>,
    headers: HeaderMap,
    request: HttpRequest,
) -> Result<HttpResponse, Problem> {
    let found = resolve(&api, &id).await?;
    let ready = load(&api, found.digest).await?;
    let kind = rows_format(&headers)?;
    let first = match kind {
        RowsFormat::Json => "application/json",
        RowsFormat::NdJson => NDJSON,
        RowsFormat::Table => "text/csv",
    };
    let mut offers = TableFormat::OFFERS;
    offers.sort_by_key(|offer| *offer != first);
    let answer = negotiate(&headers, &offers)?.to_string();
    let mut rows = RowsBody::receive(kind, request).await?;
    let is_quick = ready.model().learner.len() <= SMALL_MODEL && rows.are_few();
    let predict = move || -> Result<HttpResponse, Problem> {
        let _turn = rows.turn.take();
        let rows = rows.read(ready.inputs())?;
        let predicted = ready.predict(&rows)?;
        Ok(if answer == "application/json" {
            Json(PredictedRows { predictions: table::to_json_rows(&predicted) }).into_response()
        } else {
            let mut out = Vec::new();
            TableFormat::of(&answer).write(&predicted, true, &mut out)?;
            ([(header::CONTENT_TYPE, answer)], out).into_response()
        })
    };
    if is_quick {
        return predict();
    }
    tokio::task::spawn_blocking(predict).await.map_err(|error| Problem::internal(error.to_string()))?
}

/// How good a model is on a table that has its target: by all rows, as none taught it anything if the table is another one.
pub(super) async fn evaluate(
    Extract(api): Extract<ApiState>,
    Path(id): Path<String>,
    JsonBody(by): JsonBody<NewEvaluation>,
) -> Result<Json<Report>, Problem> {
    let found = resolve(&api, &id).await?;
    let ready = load(&api, found.digest).await?;
    let id = resolve_id(&api, Kind::Dataset, &by.dataset).await?;
    let dataset = api.worker.dataset(id).await?;
    check_columns(ready.model(), &dataset)?;
    let target = &ready.model().target;
    if dataset.column(target).is_none_or(|column| column.nulls == dataset.rows) {
        let detail = format!("the table has no values of '{target}' by which the model could be judged");
        return Err(Problem::unprocessable("missing-column", detail).at(None, Some(target)));
    }
    let turn = LARGE_REQUEST_PERMITS.acquire().await;
    let inputs = BlockingInputs::new(api.worker.clone());
    // The thread goes on when its user has gone, and with him this: then it ends before the next part of the table.
    let user = Arc::new(());
    let waits = Arc::downgrade(&user);
    let judge = move || {
        let _turn = turn;
        let batches = dataset.chunks.iter().map(|chunk| match waits.strong_count() {
            0 => Err(WorkError::Unavailable("nobody waits for the answer".into()).into()),
            _ => Ok(inputs.rows(chunk, dataset.chunks.len())?),
        });
        ready.judge(batches)
    };
    let judged = tokio::task::spawn_blocking(propagate(judge)).await;
    drop(user);
    Ok(Json(judged.map_err(|error| Problem::internal(error.to_string()))??))
}

/// The size in bytes up to which rows are predicted without moving to a blocking thread.
const FEW_ROWS: usize = 4 << 10;

/// How many bytes the rows of a Parquet file may take when they are predicted at once.
const DECODED: u64 = 256 << 20;

/// How rows to be predicted come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RowsFormat {
    Json,
    NdJson,
    /// CSV, Arrow or Parquet, which tell themselves.
    Table,
}

/// How the rows of a request come, if they can be read.
pub(super) fn rows_format(headers: &HeaderMap) -> Result<RowsFormat, Problem> {
    decompress::check_encoding(headers)?;
    match media_type(headers).as_str() {
        "application/json" => Ok(RowsFormat::Json),
        kind if is_ndjson(kind) => Ok(RowsFormat::NdJson),
        "text/csv" | ARROW | FEATHER | PARQUET | "application/x-parquet" => Ok(RowsFormat::Table),
        other => {
            let detail = format!(
                "rows come as application/json, {NDJSON}, text/csv, {ARROW} or {PARQUET}, not as {other}"
            );
            Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "unknown-format", detail))
        }
    }
}

/// Rows to be predicted, as they came.
pub(super) struct RowsBody {
    kind: RowsFormat,
    body: Bytes,
    /// The turn of rows that may need much memory: to be kept until nothing is left of them.
    pub(super) turn: Option<SemaphorePermit<'static>>,
}

/// So many requests at a time may have rows that need much memory or time.
pub(super) static LARGE_REQUEST_PERMITS: Semaphore = Semaphore::const_new(8);

/// From so many bytes on they do; and what is packed may be far more than it seems.
const MUCH: usize = 1 << 20;

impl RowsBody {
    pub(super) async fn receive(kind: RowsFormat, request: HttpRequest) -> Result<Self, Problem> {
        let body =
            read_limited_body(request, "upload the table as a dataset and create a prediction").await?;
        let is_large = body.len() > MUCH || table::is_parquet(&body) || decompress::is_compressed(&body);
        let turn = if is_large { LARGE_REQUEST_PERMITS.acquire().await.ok() } else { None };
        Ok(Self { kind, body, turn })
    }

    /// Whether they are read in no time. What is packed may be more than it seems.
    fn are_few(&self) -> bool {
        self.kind == RowsFormat::Json && self.body.starts_with(b"{") && self.body.len() <= FEW_ROWS
    }

    /// The rows with the columns of a model, those of Arrow and Parquet in types of their own.
    fn read(self, inputs: &[(String, ColumnType)]) -> Result<RecordBatch, Problem> {
        self.read_or(inputs, |body| Ok(serde_json::from_slice::<RowsToPredict>(body)?.rows))
    }

    /// The same; a JSON body may also be one row alone or a list of rows.
    pub(super) fn read_lenient(self, inputs: &[(String, ColumnType)]) -> Result<RecordBatch, Problem> {
        self.read_or(inputs, |body| {
            let mut said: Value = serde_json::from_slice(body)?;
            if let Some(rows) = said.get_mut("rows").filter(|rows| rows.is_array()) {
                said = rows.take();
            }
            Ok(if said.is_array() {
                serde_json::from_value(said)?
            } else {
                vec![serde_json::from_value(said)?]
            })
        })
    }

    fn read_or(
        self,
        inputs: &[(String, ColumnType)],
        json: impl FnOnce(&[u8]) -> Result<Vec<Map<String, Value>>, serde_json::Error>,
    ) -> Result<RecordBatch, Problem> {
        let body = DecodedBody::whole(self.body, MAX_BODY_BYTES)?;
        let wrong = |error: serde_json::Error| {
            let is_data = error.is_data();
            let detail = format!("{error}; rows are {{\"rows\": [{{COLUMN: VALUE, …}}, …]}}");
            if is_data {
                Problem::unprocessable("bad-field", detail)
            } else {
                Problem::bad_request("bad-json", detail)
            }
        };
        Ok(match self.kind {
            RowsFormat::Json => table::from_json_rows(&json(&body).map_err(wrong)?, inputs)?,
            RowsFormat::NdJson => {
                let mut rows = lines(&body)?;
                // They may be those of a table, as others may stand beside the columns of a CSV file; but if there are others
                // and one is lacking in all rows, its name may be wrong.
                let is_input = |key: &String| inputs.iter().any(|(name, _)| name == key);
                let is_missing = |name: &&String| !rows.iter().any(|row| row.contains_key(*name));
                let missing: Vec<String> =
                    inputs.iter().map(|(name, _)| name).filter(is_missing).cloned().collect();
                let other = rows.iter().find(|row| !row.keys().all(is_input));
                if let Some(row) = other.filter(|_| !missing.is_empty()) {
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
                table::read_parquet(spool, DECODED, table::Limits::default())?
            }
            RowsFormat::Table => table::read_rows_as(&body, &table::Limits::default(), inputs)?,
        })
    }
}

/// Rows that stand as JSON objects, one a line.
fn lines(body: &[u8]) -> Result<Vec<Map<String, Value>>, Problem> {
    let lines = body.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty());
    let rows = (1..).zip(lines).map(|(row, line)| {
        serde_json::from_slice(line).map_err(|error| {
            let detail = format!("row {row} is no JSON object on a line of its own: {error}");
            Problem::unprocessable("bad-line", detail).at(Some(row), None)
        })
    });
    rows.collect()
}

/// The whole body of a request, which must not be too large; `mend` says what else can be done.
pub(super) async fn read_limited_body(request: HttpRequest, mend: &str) -> Result<Bytes, Problem> {
    let body = http_body_util::Limited::new(request.into_body(), MAX_BODY_BYTES).collect().await;
    body.map(|body| body.to_bytes()).map_err(|error| {
        if error.is::<http_body_util::LengthLimitError>() {
            let detail = format!("a body has at most {} MiB here: {mend}", MAX_BODY_BYTES >> 20);
            Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "body-too-large", detail)
        } else {
            Problem::bad_request("upload-truncated", "the body broke off before its end: send it again")
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use dml_compute::WorkError;

    #[test]
    fn a_kind_that_has_no_file_is_not_our_fault() {
        let kind = OnnxError::Kind { kind: "silent".into(), known: "linear, ridge".into() };
        let problem = Problem::from(kind);
        assert_eq!((problem.status, problem.code.as_str()), (422, "not-exportable"));
        assert!(problem.detail.ends_with("kinds that can are linear, ridge"), "{problem}");
        let broken = WorkError::Corrupt { what: "a model", why: "it ends".into() };
        assert_eq!(Problem::from(OnnxError::Model(broken)).status, 500);
    }
}
