//! `/v1/kinds` and `/v1/models`: listing, download, evaluation and synchronous prediction.

pub(crate) mod ensembles;
pub(crate) mod model_files;
pub(crate) mod model_loader;
pub(crate) mod model_resolution;
pub(crate) mod output_options;
pub(crate) mod resolved_model;
pub(crate) mod rows_body;
pub(crate) mod scan;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use axum::{
    extract::{Path, Request as HttpRequest},
    http::{HeaderMap, header},
    response::Response as HttpResponse,
};
use dml_compute::{Algorithm, Model, metrics::Report, onnx::OnnxError, table::InputColumn};
use dml_core::{ColumnType, Digest, ErrorCode, record::RecordKind};
use dml_net_protocol::{
    json::{CachedJson, Json, JsonBody},
    problem::Problem,
    routes::escape,
    view::{Annotated, FeatureView, Lineage, ModelDetails, ModelView, NewEvaluation, NoteList, Page, Paging},
};
use dml_net_sql::FeatureTransform;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Deserialize;

use self::{
    model_loader::{SMALL_MODEL_BYTES, load},
    model_resolution::{resolve, resolve_native},
    resolved_model::{ModelSource, ResolvedModel},
    rows_body::{RowsBody, request_format},
    scan::check_columns,
};
use super::{
    Context,
    datasets::import::resolve_dataset,
    download::negotiate_format,
    lookup::FETCH_CONCURRENCY,
    pagination::fetch_page,
    record_annotations::PageAnnotations,
    trainings::{long_running::LongRunning, training_status::TrainingSnapshot},
};
use crate::api::{extract::QueryParams, range::Download, responses::PageResponse, table_query::TableQuery};

pub(crate) async fn kinds(cx: Context) -> Json<Page<Algorithm>> {
    Json(Page { items: cx.worker.engine.registry().algorithms(), next_cursor: None })
}

impl ResolvedModel {
    /// Returns `TRAINING/ALGORITHM`, or `NAME@NUMBER` for a registered version.
    pub(crate) fn name(&self) -> String {
        let ModelSource::Training { snapshot, index, .. } = &self.source else {
            return self.version().unwrap_or_default();
        };
        let training = snapshot.name.clone().unwrap_or_else(|| snapshot.id.short());
        format!("{training}/{}", snapshot.training.spec.model_names()[*index])
    }

    async fn view(&self, cx: &Context) -> Result<ModelView, Problem> {
        match &self.source {
            ModelSource::Training { snapshot, index, .. } => self.trained_view(cx, snapshot, *index).await,
            ModelSource::Registry(version) => {
                let Lineage { kind, task, target, params, training, dataset, metrics, .. } =
                    version.lineage.clone();
                let importance =
                    if self.is_onnx() { None } else { load(cx, self.digest).await?.importance() };
                Ok(ModelView {
                    id: self.id,
                    name: self.name(),
                    // A model that was registered from a file has neither.
                    training: training.unwrap_or(Digest::MIN),
                    dataset: dataset.unwrap_or(Digest::MIN),
                    task,
                    target,
                    kind,
                    params,
                    metrics,
                    importance,
                    permutation: None,
                    curves: None,
                    digest: version.digest,
                    created_ms: version.created_ms,
                    features: None,
                    classes: None,
                })
            }
        }
    }

    async fn trained_view(
        &self,
        cx: &Context,
        snapshot: &TrainingSnapshot,
        index: usize,
    ) -> Result<ModelView, Problem> {
        let spec = &snapshot.training.spec;
        let leaderboard = snapshot.leaderboard(cx).await?;
        let report = leaderboard.reports[index].as_deref();
        Ok(ModelView {
            id: self.id,
            name: self.name(),
            training: snapshot.id,
            dataset: spec.problem.dataset,
            task: spec.problem.task,
            target: spec.problem.target.clone(),
            kind: spec.models[index].kind.clone(),
            params: spec.models[index].params.clone(),
            metrics: leaderboard.metrics(index),
            importance: report.and_then(|report| report.importance.clone()),
            permutation: report.and_then(|report| report.permutation.clone()),
            curves: None,
            digest: snapshot.file_digest(cx, self.id, self.digest).await?,
            created_ms: snapshot.created_ms,
            features: None,
            classes: None,
        })
    }
}

pub(crate) async fn list(
    cx: Context,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<Annotated<ModelView>>, Problem> {
    let (entries, next) = fetch_page(&cx, RecordKind::Model, &paging).await?;
    let annotations = &PageAnnotations::of(&entries);
    let models: Vec<(Digest, Digest)> =
        entries.into_iter().filter_map(|entry| Some((entry.id, entry.record.body?.parent_id()?))).collect();
    // Fetch each training once, however many of its models are on the page.
    let trainings: BTreeSet<Digest> = models.iter().map(|(_, training)| *training).collect();
    let snapshots = stream::iter(trainings).map(|id| {
        let cx = cx.clone();
        async move { (id, TrainingSnapshot::fetch(&cx, id, 0, 0).await) }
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
    let views = models
        .into_iter()
        .filter_map(|(id, training)| ResolvedModel::trained(id, by_id.get(&training)?.clone(), false));
    let views = stream::iter(views.collect::<Vec<_>>()).map(|resolved| {
        let cx = cx.clone();
        async move { resolved.view(&cx).await.map(|view| annotations.attach(resolved.id, view)) }
    });
    let items = views.buffered(FETCH_CONCURRENCY).try_collect().await?;
    Ok(PageResponse::new(Page { items, next_cursor: next }, paging))
}

pub(crate) async fn show(cx: Context, Path(id_or_name): Path<String>) -> Result<CachedJson, Problem> {
    let epoch = match cx.cache.answer(RecordKind::Model, &id_or_name) {
        Ok(cached) => return Ok(cached),
        Err(epoch) => epoch,
    };
    let resolved = resolve(&cx, &id_or_name).await?;
    let mut details = ModelDetails::from(resolved.view(&cx).await?);
    let view = &mut details.model;
    if let ModelSource::Training { snapshot, index, .. } = &resolved.source
        && let Some(report) = &snapshot.leaderboard(&cx).await?.reports[*index]
    {
        view.curves.clone_from(&report.curves);
        if let Some(assessment) = &report.assessment {
            details.calibration.clone_from(&assessment.calibration);
            details.precision_recall.clone_from(&assessment.precision_recall);
        }
    }
    if !resolved.is_onnx() {
        let predictor = load(&cx, resolved.digest).await?;
        let model = predictor.model();
        let unused: BTreeMap<&str, &str> = model.pipeline.ignored().collect();
        let features = model.features.iter().map(|(name, r#type)| {
            let unused = unused.get(name.as_str()).map(|why| (*why).into());
            FeatureView { name: name.clone(), r#type: *r#type, unused }
        });
        // With a feature set, a prediction takes its inputs. The model stays visible if the feature set is purged.
        view.features = Some(match cx.worker.serving.feature_sets().of(&[model]).await {
            Ok(Some(feature_set)) => raw_features(&feature_set, &model.target),
            Err(problem) if problem.status >= 500 => return Err(problem),
            Ok(None) | Err(_) => {
                details.categories = categories(model);
                features.collect()
            }
        });
        view.classes = Some(model.classes.clone()).filter(|classes| !classes.is_empty());
        details.threshold = model.threshold().map(|threshold| threshold.probability);
        details.positive = model.positive_class().and_then(|class| model.classes.get(class).cloned());
    }
    // The evaluation may still be running, but the cache entry expires within a second.
    let is_shared = resolved.is_final && !model_resolution::may_be_registered(&id_or_name);
    Ok(cx.cache.insert_response(RecordKind::Model, &id_or_name, &details, is_shared, epoch))
}

/// Maximum number of categories that are listed for one feature, and for all features.
const MAX_FEATURE_CATEGORIES: usize = 256;
const MAX_CATEGORIES: usize = 10_000;

/// Returns the categories of the text features, leaving out the features that would exceed a limit.
fn categories(model: &Model) -> BTreeMap<String, Vec<String>> {
    let mut listed = BTreeMap::new();
    let mut remaining = MAX_CATEGORIES;
    for (index, column) in model.pipeline.columns().iter().enumerate() {
        let categories = model.pipeline.categories(index);
        let fits = (1..=MAX_FEATURE_CATEGORIES.min(remaining)).contains(&categories.len());
        if column.r#type == ColumnType::Text && fits {
            remaining -= categories.len();
            listed.insert(column.name.clone(), categories.to_vec());
        }
    }
    listed
}

fn raw_features(feature_set: &FeatureTransform, target: &str) -> Vec<FeatureView> {
    let inputs = feature_set.inputs().iter();
    let inputs = inputs.filter(|input| input.name != target || feature_set.is_required(target));
    let view = |input: &InputColumn| {
        let why = || format!("is not needed from the feature set {}", feature_set.version);
        let unused = (!feature_set.is_required(&input.name)).then(why);
        FeatureView { name: input.name.clone(), r#type: input.r#type, unused }
    };
    inputs.map(view).collect()
}

/// Query parameters of a model download.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DownloadQuery {
    format: Option<String>,
}

pub(crate) async fn download(
    cx: Context,
    Path(id): Path<String>,
    QueryParams(query): QueryParams<DownloadQuery>,
    headers: HeaderMap,
) -> Result<HttpResponse, Problem> {
    let format = query.format.as_deref().unwrap_or("native");
    let resolved = resolve(&cx, &id).await?;
    let (content_type, extension) = match format {
        "native" | "onnx" if resolved.is_onnx() => ("application/octet-stream", "onnx"),
        "json" if resolved.is_onnx() => {
            let detail = "an imported model is available only as its ONNX file: download that, or serve it with `dml deploy`";
            return Err(Problem::of(ErrorCode::NotExportable, detail));
        }
        "native" => ("application/octet-stream", "dml"),
        "json" => ("application/json", "json"),
        "onnx" => ("application/octet-stream", "onnx"),
        other => {
            let detail = format!("unknown model format '{other}': use native, onnx or json");
            return Err(Problem::of(ErrorCode::UnknownFormat, detail).with_status(400_u16));
        }
    };
    let name = match &resolved.source {
        ModelSource::Training { snapshot, index, .. } => {
            snapshot.training.spec.model_names().swap_remove(*index)
        }
        ModelSource::Registry(version) => format!("{}-{}", escape(&version.name), version.version),
    };
    let disposition = format!("attachment; filename=\"{name}.{extension}\"");
    let (digest, body) = if format == "native" || resolved.is_onnx() {
        let digest = match &resolved.source {
            ModelSource::Training { snapshot, .. } => {
                snapshot.file_digest(&cx, resolved.id, resolved.digest).await?
            }
            ModelSource::Registry(version) => version.digest,
        };
        (digest, cx.worker.blob(resolved.digest).await?)
    } else {
        let is_json = format == "json";
        let predictor = load(&cx, resolved.digest).await?;
        let convert = move || {
            let model = predictor.model();
            let registry = cx.worker.engine.registry();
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
    Download::new(&digest.to_string(), response_headers).bytes(&headers, body).await
}

/// Predicts the rows in the body synchronously, and responds in the negotiated format.
pub(crate) async fn predict(
    cx: Context,
    Path(id): Path<String>,
    query: TableQuery,
    headers: HeaderMap,
    request: HttpRequest,
) -> Result<HttpResponse, Problem> {
    let resolved = resolve_native(&cx, &id).await?;
    let predictor = load(&cx, resolved.digest).await?;
    let input_format = request_format(&headers)?;
    let output_format = negotiate_format(&headers, input_format)?;
    let body = RowsBody::receive(input_format, &query, request).await?;
    let body = body.with_output_options(&query, predictor.model()).await?;
    let feature_set = cx.worker.serving.feature_sets().of(&[predictor.model()]).await?;
    let is_cheap =
        predictor.model().learner.len() <= SMALL_MODEL_BYTES && body.is_small() && feature_set.is_none();
    let predict = move || -> Result<HttpResponse, Problem> {
        let response = body.predict(
            &predictor,
            feature_set.as_deref(),
            resolved.version(),
            output_format,
            |rows, report| Ok(predictor.scores_with_report(rows, Some(report))?),
        )?;
        Ok(resolved.label(response))
    };
    if is_cheap {
        return predict();
    }
    tokio::task::spawn_blocking(predict).await.map_err(|error| Problem::internal(error.to_string()))?
}

/// Evaluates a model on all rows of a dataset that contains the target. No rows are held out, because the
/// dataset is assumed to differ from the training data.
pub(crate) async fn evaluate(
    cx: Context,
    Path(id): Path<String>,
    JsonBody(new): JsonBody<NewEvaluation>,
) -> Result<Json<Report>, Problem> {
    let resolved = resolve_native(&cx, &id).await?;
    let predictor = load(&cx, resolved.digest).await?;
    let id = resolve_dataset(&cx, &new.dataset, Some(predictor.clone())).await?;
    let dataset = cx.worker.dataset(id).await?;
    check_columns(predictor.model(), &dataset)?;
    let target = &predictor.model().target;
    let names: Vec<&str> = dataset.columns.iter().map(|column| column.name.as_str()).collect();
    if predictor.model().find_target(&names).is_none_or(|at| dataset.columns[at].nulls == dataset.rows) {
        let detail = format!("the table has no values of the target '{target}' to evaluate the model on");
        return Err(Problem::of(ErrorCode::MissingColumn, detail).at(None, Some(target)));
    }
    scan::run(&cx, dataset, move |batches| predictor.evaluate(batches)).await.map(Json)
}

/// Reports the values of a dataset that are not among a model's categories.
pub(crate) async fn check(
    cx: Context,
    Path(id): Path<String>,
    QueryParams(query): QueryParams<NewEvaluation>,
) -> Result<Json<NoteList>, Problem> {
    let resolved = resolve_native(&cx, &id).await?;
    let dataset = resolve_dataset(&cx, &query.dataset, Some(load(&cx, resolved.digest).await?)).await?;
    scan::check_categories(&cx, resolved.digest, dataset).await.map(Json)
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
