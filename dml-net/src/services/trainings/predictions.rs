//! `/v1/predictions`: batch jobs that apply a model to a whole dataset.

use std::time::Duration;

use axum::{
    extract::Path,
    http::{HeaderMap, HeaderName, header},
    response::Response as HttpResponse,
};
use dml_compute::{engine::UnitRows, table::OutputFormat};
use dml_core::{
    Body, ErrorCode, Job, JobSpec, Work,
    record::{Metadata, RecordKind},
    training::State,
};
use dml_net_protocol::{
    json::Json,
    literal,
    problem::Problem,
    view::{
        Annotated, NewPrediction, NoteList, Page, Paging, PredictionDetails, PredictionInputs,
        PredictionView, WithRequirements,
    },
};
use dml_net_worker::ChunkOwner;

use super::{
    admission,
    long_running::{self, LongRunning, RecordSnapshot},
    training_options::default_name,
};
use crate::{
    api::{
        extract::{Idempotent, QueryParams},
        range::Download,
        responses::PageResponse,
        table_query::TableQuery,
    },
    services::{
        Context,
        datasets::{dataset_record, import::resolve_dataset},
        download::{StoredChunk, StoredTable, TableDownload, negotiate_format},
        lookup::{check_name, resolve_id},
        models::{
            model_loader, model_resolution,
            scan::{self, check_columns},
        },
        pagination::fetch_page,
        record_annotations::PageAnnotations,
    },
};

pub(crate) async fn create(
    cx: Context,
    Idempotent(key): Idempotent,
    WithRequirements { request: new, requires, .. }: WithRequirements<NewPrediction>,
) -> Result<HttpResponse, Problem> {
    let resolved = model_resolution::resolve_native(&cx, &new.model).await?;
    let predictor = model_loader::load(&cx, resolved.digest).await?;
    let dataset_id = resolve_dataset(&cx, &new.dataset, Some(predictor.clone())).await?;
    let dataset = cx.worker.dataset(dataset_id).await?;
    // Check the columns now, instead of failing in every work unit.
    check_columns(predictor.model(), &dataset)?;
    let name = match &new.name {
        Some(name) => check_name(name)?,
        None => default_name(&cx, dataset_id, &predictor.model().target).await?,
    };
    let work = Work::Predict { model: resolved.digest, dataset: dataset_id };
    let plan = cx.worker.engine.plan_predict_with(&dataset, predictor.model());
    let job = Job::new(JobSpec { parent: None, role: "predict".into(), work, plan });
    cx.idempotency.register(&key, &("prediction", job.spec.id(), &name))?;
    let mut body = Body::Job(job);
    let requirements = admission::admit(&cx, &mut body, &requires).await?;
    let inputs = literal!(PredictionInputs {
        model_name: Some(resolved.name()),
        model_id: resolved.version().is_none().then_some(resolved.id),
        dataset_name: dataset_record::fetch(&cx, dataset_id).await?.view.name,
    });
    let created = long_running::create(&cx, body.clone(), name, &requirements).await?;
    // The prediction is running already, and is useful without the names of its inputs.
    let annotated = cx.worker.link.annotate(body, Metadata::inputs_name(&inputs)).await;
    if let Err(error) = dataset_record::after_write(&cx, annotated) {
        tracing::warn!(%error, "failed to record the names of a prediction's inputs");
    }
    Ok(resolved.label(long_running::created::<PredictionSnapshot>(&cx, created, Vec::new()).await?))
}

/// A batch prediction's job, as last reported by a db node.
pub(crate) struct PredictionSnapshot {
    version: u64,
    job: Job,
    view: PredictionDetails,
}

impl PredictionSnapshot {
    /// Returns the job that holds the results, unless it has failed.
    pub(crate) fn into_job(self) -> Result<Job, Problem> {
        match self.view.prediction.error {
            Some(why) => Err(Problem::of(ErrorCode::PredictionFailed, why)),
            None => Ok(self.job),
        }
    }
}

impl LongRunning for PredictionSnapshot {
    const KIND: RecordKind = RecordKind::Prediction;
    const PAUSE: Duration = Duration::from_millis(50);
    type View = PredictionDetails;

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
        let prediction = PredictionView {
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
        let inputs = snapshot.names.metadata().inputs();
        let view = literal!(PredictionDetails { prediction, inputs });
        Some(Self { version: snapshot.version, job, view })
    }

    fn version(&self) -> u64 {
        self.version
    }

    fn state(&self) -> State {
        self.view.state
    }

    async fn view(&self, _: &Context) -> Result<PredictionDetails, Problem> {
        Ok(self.view.clone())
    }
}

pub(crate) async fn list(
    cx: Context,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<Annotated<PredictionDetails>>, Problem> {
    let (entries, next) = fetch_page(&cx, RecordKind::Prediction, &paging).await?;
    let annotations = PageAnnotations::of(&entries);
    let items = entries
        .into_iter()
        .filter_map(|entry| Some(PredictionSnapshot::of(RecordSnapshot::new(0, vec![entry])?)?.view))
        .map(|view| annotations.attach(view.id, view))
        .collect();
    Ok(PageResponse::new(Page { items, next_cursor: next }, paging))
}

/// Downloads the results in dataset order, up to the first unfinished work unit. The `dml-complete` header
/// reports whether they are complete.
pub(crate) async fn results(
    cx: Context,
    Path(id): Path<String>,
    query: TableQuery,
    headers: HeaderMap,
) -> Result<HttpResponse, Problem> {
    let format = negotiate_format(&headers, OutputFormat::Csv)?;
    let options = query.download_options()?;
    let id = resolve_id(&cx, RecordKind::Prediction, &id).await?;
    let job = PredictionSnapshot::fetch(&cx, id, 0, 0).await?.into_job()?;
    let units = job.spec.plan.units;
    let mut input_chunks = Vec::new();
    if !options.keep.is_empty() {
        let dataset = cx.worker.dataset(job.spec.work.dataset()).await?;
        scan::check_kept_columns(&dataset, &options.keep)?;
        input_chunks.clone_from(&dataset.chunks);
    }
    let chunk = |unit| {
        let rows = UnitRows::new(&job.spec.plan, unit, input_chunks.len());
        let inputs = &input_chunks[rows.chunks.clone()];
        let inputs =
            inputs.iter().map(|chunk| (chunk.digest, rows.within_chunk(chunk.rows as usize))).collect();
        Some(StoredChunk { rows: *job.progress.units.get(&unit)?, inputs })
    };
    let chunks = (0..units).map_while(chunk).collect();
    let table = StoredTable {
        owner: ChunkOwner::Prediction(id),
        dataset: job.spec.work.dataset(),
        chunks,
        format,
        options,
    };
    let complete = table.chunks.len() as u32 == units;
    let complete = (HeaderName::from_static("dml-complete"), complete.to_string());
    // Results are append-only, so the number of finished units identifies the content.
    let version = format!("{id}-{}", table.chunks.len());
    Download::table(&headers, TableDownload::new(cx, version, table), Some(complete)).await
}

/// Reports the values of the prediction's dataset that are not among its model's categories.
pub(crate) async fn notes(cx: Context, Path(id): Path<String>) -> Result<Json<NoteList>, Problem> {
    let id = resolve_id(&cx, RecordKind::Prediction, &id).await?;
    let PredictionSnapshot { view, .. } = PredictionSnapshot::fetch(&cx, id, 0, 0).await?;
    scan::check_categories(&cx, view.model, view.dataset).await.map(Json)
}
