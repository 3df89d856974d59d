//! `/v1/predictions`: batch jobs that apply a model to a whole dataset.

use std::time::Duration;

use axum::{
    extract::{Path, State as AxumState},
    http::{HeaderMap, HeaderName, header},
    response::Response as HttpResponse,
};
use dml_compute::Model;
use dml_core::{
    Body, ColumnType, Dataset, Digest, Job, JobSpec, Summary, Work, record::RecordKind, training::State,
};

use super::{
    extract::{JsonBody, QueryParams, check_name},
    idempotency::IdempotencyKey,
    long_running::{self, LongRunning, RecordSnapshot},
    lookup::resolve_id,
    model_loader, models,
    negotiation::negotiate,
    pagination::{PageResponse, fetch_page},
    range::Download,
    state::ApiState,
    table_body::TableFormat,
    training_options::default_name,
};
use crate::protocol::{
    problem::Problem,
    view::{NewPrediction, Paging, PredictionView},
};

pub(super) async fn create(
    AxumState(api): AxumState<ApiState>,
    key: IdempotencyKey,
    JsonBody(new): JsonBody<NewPrediction>,
) -> Result<HttpResponse, Problem> {
    let resolved = models::resolve(&api, &new.model).await?;
    let dataset_id = resolve_id(&api, RecordKind::Dataset, &new.dataset).await?;
    let dataset = api.worker.dataset(dataset_id).await?;
    // Check the columns now, instead of failing in every work unit.
    let predictor = model_loader::load(&api, resolved.digest).await?;
    check_columns(predictor.model(), &dataset)?;
    let name = match &new.name {
        Some(name) => check_name(name)?,
        None => default_name(&api, dataset_id, &predictor.model().target).await?,
    };
    let work = Work::Predict { model: resolved.digest, dataset: dataset_id };
    let plan = api.worker.engine.plan_predict(&dataset);
    let job = Job::new(JobSpec { parent: None, role: "predict".into(), work, plan });
    api.idempotency.register(&key, &("prediction", job.spec.id(), &name))?;
    long_running::created::<PredictionSnapshot>(&api, long_running::create(&api, Body::Job(job), name).await?)
        .await
}

/// Checks that the dataset has all of the model's features, and that no numeric feature is a text column.
pub(super) fn check_columns(model: &Model, dataset: &Dataset) -> Result<(), Problem> {
    let missing: Vec<&str> = model
        .features
        .iter()
        .map(|(name, _)| name.as_str())
        .filter(|name| dataset.column(name).is_none())
        .collect();
    if let [first, ..] = missing.as_slice() {
        let detail =
            format!("the table is missing columns that the model was trained on: {}", missing.join(", "));
        return Err(Problem::unprocessable("missing-column", detail).at(None, Some(first)));
    }
    for (name, trained_type) in &model.features {
        let Some(column) = dataset.column(name) else { continue };
        let all_missing = column.nulls == dataset.rows;
        if trained_type.is_numeric() && column.r#type == ColumnType::Text && !all_missing {
            let remedy = match &column.summary {
                Summary::Categories { strays: Some(strays), .. } => {
                    format!("fix {strays}, or leave the value empty")
                }
                Summary::Categories { top, .. } => match top.first() {
                    Some(most_frequent) => {
                        format!("fix the column, whose most frequent value is \"{}\"", most_frequent.value)
                    }
                    None => "fix the column".into(),
                },
                Summary::Numeric { .. } | Summary::Blank => "fix the column".into(),
            };
            let detail = format!(
                "column '{name}' contains text, but the model was trained on numeric values: {remedy}"
            );
            return Err(Problem::unprocessable("wrong-type", detail).at(None, Some(name)));
        }
    }
    Ok(())
}

/// A batch prediction's job, as last reported by a db node.
pub(super) struct PredictionSnapshot {
    version: u64,
    job: Job,
    view: PredictionView,
}

impl LongRunning for PredictionSnapshot {
    const KIND: RecordKind = RecordKind::Prediction;
    const PAUSE: Duration = Duration::from_millis(50);
    type View = PredictionView;

    fn of(snapshot: RecordSnapshot) -> Option<Self> {
        let Body::Job(job) = snapshot.body else { return None };
        let Work::Predict { model, dataset } = job.spec.work else { return None };
        let plan = job.spec.plan;
        let state = match () {
            () if job.progress.is_finished(&plan) => State::Succeeded,
            () if job.error().is_some() => State::Failed,
            () if snapshot.leased > 0 || !job.progress.units.is_empty() => State::Running,
            () => State::Queued,
        };
        let view = PredictionView {
            id: snapshot.id,
            name: snapshot.name,
            state,
            progress: f64::from(job.progress.permille(&plan)) / 1000.0,
            model,
            dataset,
            units_done: job.progress.units.len() as u32,
            units: plan.units,
            error: job.error().map(String::from),
            created_ms: snapshot.created_ms,
        };
        Some(Self { version: snapshot.version, job, view })
    }

    fn version(&self) -> u64 {
        self.version
    }

    fn state(&self) -> State {
        self.view.state
    }

    async fn view(&self, _: &ApiState) -> Result<PredictionView, Problem> {
        Ok(self.view.clone())
    }
}

pub(super) async fn list(
    AxumState(api): AxumState<ApiState>,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<PredictionView>, Problem> {
    let (entries, next) = fetch_page(&api, RecordKind::Prediction, &paging).await?;
    let items = entries
        .into_iter()
        .filter_map(|entry| Some(PredictionSnapshot::of(RecordSnapshot::new(0, vec![entry])?)?.view))
        .collect();
    Ok(PageResponse::new(items, next, paging))
}

/// Downloads the results in dataset order, up to the first unfinished work unit. The `dml-complete` header
/// reports whether they are complete.
pub(super) async fn results(
    AxumState(api): AxumState<ApiState>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<HttpResponse, Problem> {
    let media_type = negotiate(&headers, &TableFormat::OFFERS)?;
    let format = TableFormat::from_media_type(media_type);
    let id = resolve_id(&api, RecordKind::Prediction, &id).await?;
    let PredictionSnapshot { view, job, .. } = PredictionSnapshot::fetch(&api, id, 0, 0).await?;
    if let Some(why) = view.error {
        return Err(Problem::conflict("prediction-failed", why));
    }
    let ready_chunks: Vec<Digest> =
        (0..view.units).map_while(|unit| job.progress.units.get(&unit).copied()).collect();
    let complete = if ready_chunks.len() as u32 == view.units { "true" } else { "false" };
    let response_headers = [
        (header::CONTENT_TYPE, media_type.to_string()),
        (HeaderName::from_static("dml-complete"), complete.to_string()),
    ];
    // Results are append-only, so the number of finished units identifies the content.
    let etag = format!("{id}-{}-{}", ready_chunks.len(), format.name());
    Download::new(&etag, response_headers).rows(&headers, api, ready_chunks, format).await
}
