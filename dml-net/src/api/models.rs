//! `/v1/kinds` and `/v1/models`: listing, download, evaluation and synchronous prediction.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use axum::{
    extract::{Path, Request as HttpRequest, State},
    http::{HeaderMap, header},
    response::Response as HttpResponse,
};
use dml_compute::{
    Algorithm,
    metrics::Report,
    model::{CategoryReport, PredictError},
    onnx::OnnxError,
};
use dml_core::{
    Digest,
    node::{Request, Response},
    record::RecordKind,
};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Deserialize;

use super::{
    cache::{CachedJson, ResolvedModel},
    download::negotiate_format,
    extract::{JsonBody, QueryParams},
    long_running::LongRunning,
    lookup::{
        FETCH_CONCURRENCY, db_request, is_disconnected, resolve_id, unexpected_response, unreachable_hint,
    },
    model_loader::{SMALL_MODEL_BYTES, load},
    pagination::{PageResponse, fetch_page},
    range::Download,
    rows_body::{JsonShapes, RowsBody, request_format},
    scan::{self, check_columns},
    state::ApiState,
    table_query::TableQuery,
    training_status::{self, TrainingSnapshot},
};
use crate::protocol::{
    json::Json,
    problem::Problem,
    view::{FeatureView, ModelView, NewEvaluation, NoteList, Page, Paging, PredictedRows},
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
            digest: self.snapshot.file_digest(api, self.id, self.digest).await?,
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
        let digest = resolved.snapshot.file_digest(&api, resolved.id, resolved.digest).await?;
        (digest, api.worker.blob(resolved.digest).await?)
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
    query: TableQuery,
    headers: HeaderMap,
    request: HttpRequest,
) -> Result<HttpResponse, Problem> {
    let resolved = resolve(&api, &id).await?;
    let predictor = load(&api, resolved.digest).await?;
    let input_format = request_format(&headers)?;
    let output_format = negotiate_format(&headers, input_format)?;
    let mut body = RowsBody::receive(input_format, &query, request).await?;
    let is_cheap = predictor.model().learner.len() <= SMALL_MODEL_BYTES && body.is_small();
    let predict = move || -> Result<HttpResponse, Problem> {
        let _permit = body.permit.take();
        let mut rows = body.read(&[predictor.model()], JsonShapes::Standard)?;
        let mut categories = CategoryReport::default();
        let scores = predictor.scores_with_report(&rows.batch, Some(&mut categories))?;
        rows.notes.extend(categories.notes());
        rows.respond(&predictor.model().output(&scores), output_format, |predictions| PredictedRows {
            predictions,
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
    let names: Vec<&str> = dataset.columns.iter().map(|column| column.name.as_str()).collect();
    if predictor.model().find_target(&names).is_none_or(|at| dataset.columns[at].nulls == dataset.rows) {
        let detail = format!("the table has no values of the target '{target}' to evaluate the model on");
        return Err(Problem::unprocessable("missing-column", detail).at(None, Some(target)));
    }
    scan::run(&api, dataset, move |batches| predictor.evaluate(batches)).await.map(Json)
}

/// Reports the values of a dataset that are not among a model's categories.
pub(super) async fn check(
    State(api): State<ApiState>,
    Path(id): Path<String>,
    QueryParams(query): QueryParams<NewEvaluation>,
) -> Result<Json<NoteList>, Problem> {
    let resolved = resolve(&api, &id).await?;
    let dataset = resolve_id(&api, RecordKind::Dataset, &query.dataset).await?;
    scan::check_categories(&api, resolved.digest, dataset).await.map(Json)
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
