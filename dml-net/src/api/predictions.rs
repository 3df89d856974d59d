//! `/v1/predictions`: a model over a whole dataset, as a job.

use std::time::Duration;

use axum::{
    extract::{Path, State as Extract},
    http::{HeaderMap, HeaderName, header},
    response::Response as HttpResponse,
};
use dml_compute::Model;
use dml_core::{
    Body, ColumnType, Dataset, Digest, Job, JobSpec, Summary, Work, record::Kind, training::State,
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
    Extract(api): Extract<ApiState>,
    key: IdempotencyKey,
    JsonBody(new): JsonBody<NewPrediction>,
) -> Result<HttpResponse, Problem> {
    let found = models::resolve(&api, &new.model).await?;
    let dataset_id = resolve_id(&api, Kind::Dataset, &new.dataset).await?;
    let dataset = api.worker.dataset(dataset_id).await?;
    // What would fail in every unit is told now.
    let ready = model_loader::load(&api, found.digest).await?;
    check_columns(ready.model(), &dataset)?;
    let name = match &new.name {
        Some(name) => check_name(name)?,
        None => default_name(&api, dataset_id, &ready.model().target).await?,
    };
    let work = Work::Predict { model: found.digest, dataset: dataset_id };
    let plan = api.worker.engine.plan_predict(&dataset);
    let job = Job::new(JobSpec { parent: None, role: "predict".into(), work, plan });
    api.idempotency.register(&key, &("prediction", job.spec.id(), &name))?;
    long_running::created::<PredictionSnapshot>(&api, long_running::create(&api, Body::Job(job), name).await?)
        .await
}

/// The dataset has every column that the model wants, and text only where the model learned from text.
pub(super) fn check_columns(model: &Model, dataset: &Dataset) -> Result<(), Problem> {
    let missing: Vec<&str> = model
        .features
        .iter()
        .map(|(name, _)| name.as_str())
        .filter(|name| dataset.column(name).is_none())
        .collect();
    if let [first, ..] = missing.as_slice() {
        let detail = format!("the table lacks columns that the model learned from: {}", missing.join(", "));
        return Err(Problem::unprocessable("missing-column", detail).at(None, Some(first)));
    }
    for (name, learned) in &model.features {
        let Some(column) = dataset.column(name) else { continue };
        let blank = column.nulls == dataset.rows;
        if learned.is_numeric() && column.r#type == ColumnType::Text && !blank {
            let mend = match &column.summary {
                Summary::Categories { strays: Some(strays), .. } => {
                    format!("mend {strays}, or leave it blank")
                }
                Summary::Categories { top, .. } => match top.first() {
                    Some(often) => format!("mend the column, in which \"{}\" stands most often", often.value),
                    None => "mend the column".into(),
                },
                Summary::Numeric { .. } | Summary::Blank => "mend the column".into(),
            };
            let detail = format!("column '{name}' holds text, and the model learned from numbers: {mend}");
            return Err(Problem::unprocessable("wrong-type", detail).at(None, Some(name)));
        }
    }
    Ok(())
}

/// The job of a prediction.
pub(super) struct PredictionSnapshot {
    version: u64,
    job: Job,
    view: PredictionView,
}

impl LongRunning for PredictionSnapshot {
    const KIND: Kind = Kind::Prediction;
    const PAUSE: Duration = Duration::from_millis(50);
    type View = PredictionView;

    fn of(told: RecordSnapshot) -> Option<Self> {
        let Body::Job(job) = told.body else { return None };
        let Work::Predict { model, dataset } = job.spec.work else { return None };
        let plan = job.spec.plan;
        let state = match () {
            () if job.progress.is_finished(&plan) => State::Succeeded,
            () if job.error().is_some() => State::Failed,
            () if told.leased > 0 || !job.progress.units.is_empty() => State::Running,
            () => State::Queued,
        };
        let view = PredictionView {
            id: told.id,
            name: told.name,
            state,
            progress: f64::from(job.progress.permille(&plan)) / 1000.0,
            model,
            dataset,
            units_done: job.progress.units.len() as u32,
            units: plan.units,
            error: job.error().map(String::from),
            created_ms: told.created_ms,
        };
        Some(Self { version: told.version, job, view })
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
    Extract(api): Extract<ApiState>,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<PredictionView>, Problem> {
    let (entries, next) = fetch_page(&api, Kind::Prediction, &paging).await?;
    let items = entries
        .into_iter()
        .filter_map(|entry| Some(PredictionSnapshot::of(RecordSnapshot::new(0, vec![entry])?)?.view))
        .collect();
    Ok(PageResponse::new(items, next, paging))
}

/// The rows predicted so far, in the order of the dataset, up to the first unit that is not done: readable from the
/// first batch on. The header `dml-complete` tells whether that is all.
pub(super) async fn results(
    Extract(api): Extract<ApiState>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<HttpResponse, Problem> {
    let kind = negotiate(&headers, &TableFormat::OFFERS)?;
    let form = TableFormat::of(kind);
    let id = resolve_id(&api, Kind::Prediction, &id).await?;
    let PredictionSnapshot { view, job, .. } = PredictionSnapshot::fetch(&api, id, 0, 0).await?;
    if let Some(why) = view.error {
        return Err(Problem::conflict("prediction-failed", why));
    }
    let ready: Vec<Digest> =
        (0..view.units).map_while(|unit| job.progress.units.get(&unit).copied()).collect();
    let complete = if ready.len() as u32 == view.units { "true" } else { "false" };
    let head = [
        (header::CONTENT_TYPE, kind.to_string()),
        (HeaderName::from_static("dml-complete"), complete.to_string()),
    ];
    // What is there stays as it is, but more may follow.
    let tag = format!("{id}-{}-{}", ready.len(), form.name());
    Download::new(&tag, head).rows(&headers, api, ready, form).await
}
