//! The prediction of one part of a task, in time slices and with each bad query isolated.

use std::{
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use arrow_array::{RecordBatch, StringArray};
use axum::body::Bytes;
use dml_compute::{
    model::CategoryReport,
    table::{self, RowErrors},
};
use dml_core::{
    ColumnType, Digest, ErrorCode, IntervalCoverage,
    ledger::{PartResult, Query, Selector, TaskChange},
};
use dml_net_client::link::LinkError;
use dml_net_protocol::{
    format::size,
    ledger::{Consistency, ReadRequest},
    problem::Problem,
};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::{
    drift::TaskPosition,
    hosts::pool::{is_failed_start, is_wait_timeout},
    meter::Meter,
    part_log::PartEntries,
    part_notes::PartNotes,
    part_output::{Outcome, tabulate, with_unreadable, without_position},
    part_trial::PartTrial,
    pipeline::InferencePipeline,
    request_ids::{self, GENERATED_ID_COLUMN},
    routes::ServedVersion,
    runtime::Queries,
    step::{RunningStep, StepError, blocking},
    task_input::{ImageFile, MAX_IMAGE_BYTES, TaskInput, TaskPart},
    task_rows::TaskRows,
    turns::Turn,
};

/// The number of queries in a row on which the model may crash or time out before the task fails.
const MAX_CONSECUTIVE_FAULTS: usize = 3;

/// The number of times in a row that the model may fail to restart before the task fails.
const MAX_FAILED_STARTS: usize = 3;

/// The most images in one call of a model.
const MAX_IMAGES_PER_CALL: usize = 64;

/// The number of image files that are fetched at the same time.
const FETCH_CONCURRENCY: usize = 8;

/// The queries of a part.
pub(super) enum PartQueries {
    /// The rows, and the coverage of their prediction intervals.
    Rows(RecordBatch, Option<IntervalCoverage>),
    /// The content of each file, or the reason why it has none.
    Images(Vec<Result<Bytes, Problem>>),
}

/// A part that is ready for its model.
struct PartInput {
    /// The queries, without the unreadable rows.
    queries: PartQueries,
    unreadable: RowErrors,
    /// All rows, with the columns to keep.
    kept: Vec<RecordBatch>,
    notes: PartNotes,
    /// The values of the log's ID column in all rows.
    ids: Option<StringArray>,
}

/// Predicts a part and commits its result.
pub(super) async fn run(step: &RunningStep, index: u32) -> Result<(), StepError> {
    let serving = &step.serving;
    let version = serving.routes.version(&step.grant.deployment, &step.grant.model);
    let model = version.slot.load().await?;
    let input = Arc::new(step.input().await?);
    let part = input
        .parts
        .get(index as usize)
        .cloned()
        .ok_or_else(|| StepError::fatal("the task has no such part"))?;
    let input_bytes: u64 = match &part {
        TaskPart::Rows { .. } => 0,
        TaskPart::Images(files) => files.iter().map(|file| file.bytes.min(MAX_IMAGE_BYTES)).sum(),
    };
    let trials = PartTrial::load(step, &input, &part).await;
    let own_bytes = input_bytes + model.signature().prediction_bytes(part.queries());
    let trial_bytes = trials.iter().map(PartTrial::bytes).max().unwrap_or(0);
    let memory = step.reserve_memory(own_bytes + trial_bytes).await?;
    let PartInput { queries, unreadable, kept, mut notes, ids } = fetch(step, &model, &input, &part).await?;
    record(step, &version, Duration::ZERO, unreadable.failed(), unreadable.failed());
    // The part's sample for drift stays apart from those of other requests and tasks.
    let sampled = Arc::new(Meter::default());
    sampled.drift.begin_part(input.parts.iter().map(TaskPart::queries).sum());
    let predictor = Predictor {
        step,
        model: &model,
        sampled: Some(sampled.clone()),
        describe: without_position,
        record: &|time, done, failed| record(step, &version, time, done, failed),
    };
    let mut outcomes = match predictor.predict(&queries, &mut notes.values).await {
        Ok(outcomes) => outcomes,
        Err(problem) if problem.status == 503 => return Err(StepError::Transient(problem.detail)),
        Err(problem) => return Err(StepError::Fatal(problem.detail)),
    };
    if part.queries() == 0 {
        // The output for a table without rows still has the columns of the predictions.
        let (columns, _) =
            predictor.call(&queries, 0..0).await.map_err(|problem| StepError::Transient(problem.detail))?;
        outcomes.push(Ok(columns));
    }
    if let Some(baseline) = model.baseline() {
        let task =
            TaskPosition { id: step.grant.step.task.name().into(), part: index, parts: input.parts.len() };
        version.meter.drift.add_part(baseline, &sampled.drift, task);
    }
    let finish_computing = || {
        step.update_report(|report| report.is_computed = true);
        serving.wake();
    };
    if trials.is_empty() {
        finish_computing();
    }

    let total = part.queries() as usize;
    let generates_ids = input.log.is_some() && input.id_column().is_none();
    let generated = generates_ids
        .then(|| request_ids::generate(&format!("{}-{index}", step.grant.step.task.name()), total));
    // The log precedes the commit, after which no attempt would follow a crash.
    if let Some(log) = &input.log {
        let ids = generated.clone().or(ids).unwrap_or_else(|| StringArray::new_null(total));
        let inputs = if let PartQueries::Rows(rows, _) = &queries { Some(rows.clone()) } else { None };
        let entries = PartEntries { ids, unreadable: unreadable.clone(), inputs, outcomes: outcomes.clone() };
        if let Some(logged) = entries.write(step, model.clone(), log).await {
            for trial in &trials {
                trial.mirror(&queries, &logged, &version.meter, memory.bytes()).await;
            }
        }
    }
    if !trials.is_empty() {
        finish_computing();
    }
    drop(trials);

    let owner = step.grant.step.task.owner().to_owned();
    let encode = move || {
        let outcomes = with_unreadable(outcomes, &unreadable);
        let mut results = tabulate(&part, &owner, &outcomes).map_err(StepError::fatal)?;
        if let Some(ids) = generated {
            // The errors remain the last column.
            results = request_ids::insert(&results, results.num_columns() - 1, GENERATED_ID_COLUMN, ids)?;
        }
        let results = table::prepend_columns(&kept, &input.keep, &results).map_err(StepError::fatal)?;
        let is_one_table = matches!(part, TaskPart::Rows { file: None, .. });
        let results = if is_one_table { results } else { input.kept_spellings.apply(&results) };
        Ok(table::encode(&with_text_columns(&results, if is_one_table { 0 } else { input.keep.len() })?))
    };
    let upload = serving.link.begin_upload().await?;
    let mut chunks = vec![upload.put(blocking(encode).await?).await?];
    version.meter.record_warnings(&notes.notes());
    if notes.has_findings() {
        chunks.push(upload.put(notes.encode()).await?);
    }
    let report = step.report();
    let digest = chunks[0].digest;
    let finish = |content| TaskChange::FinishPart {
        index,
        result: PartResult::new(content, report.queries_done, report.queries_failed),
    };
    step.commit_content(&upload, chunks, digest, Vec::new(), finish).await
}

/// Converts the first `count` columns to text. The same column of different files may have different types.
fn with_text_columns(rows: &RecordBatch, count: usize) -> Result<RecordBatch, StepError> {
    let columns = rows.schema_ref().fields().iter().enumerate().map(|(at, field)| {
        let r#type = table::column_type(field.data_type()).filter(|_| at >= count);
        (field.name().clone(), r#type.unwrap_or(ColumnType::Text))
    });
    if count == 0 {
        Ok(rows.clone())
    } else {
        table::cast(rows, &columns.collect::<Vec<_>>()).map_err(StepError::fatal)
    }
}

async fn fetch(
    step: &RunningStep,
    model: &Arc<InferencePipeline>,
    input: &Arc<TaskInput>,
    part: &TaskPart,
) -> Result<PartInput, StepError> {
    match part {
        TaskPart::Rows { chunk, rows, offset, .. } => {
            let stored = fetch_rows(step, input.dataset, *chunk, rows.clone()).await?;
            let mut kept = Vec::new();
            for (chunk, rows) in input.kept_rows(offset + rows.start..offset + rows.end) {
                kept.push(fetch_rows(step, None, chunk, rows).await?);
            }
            if kept.is_empty() {
                kept.push(stored.clone());
            }
            let ids = input.id_column().and_then(|column| request_ids::read(&stored, column));
            let model = model.clone();
            let interval = input.interval;
            let input = input.clone();
            let rows =
                blocking(move || TaskRows::decode(&model, &input, &stored).map_err(StepError::fatal)).await?;
            Ok(PartInput {
                queries: PartQueries::Rows(rows.valid, interval),
                unreadable: rows.errors,
                kept,
                notes: PartNotes::new(rows.notes),
                ids,
            })
        }
        TaskPart::Images(files) => {
            let fetches: Vec<_> = files.iter().map(|file| fetch_image(step, file)).collect();
            let files = stream::iter(fetches).buffered(FETCH_CONCURRENCY).try_collect().await?;
            Ok(PartInput {
                queries: PartQueries::Images(files),
                unreadable: RowErrors::default(),
                kept: Vec::new(),
                notes: PartNotes::new(Vec::new()),
                ids: None,
            })
        }
    }
}

/// Returns rows of a chunk of `dataset`, or else of the task's input.
pub(super) async fn fetch_rows(
    step: &RunningStep,
    dataset: Option<Digest>,
    chunk: Digest,
    rows: Range<u64>,
) -> Result<RecordBatch, StepError> {
    let bytes = match (step.cached_chunk(dataset.unwrap_or(step.grant.input), chunk).await, dataset) {
        (Err(LinkError::NoBlob(_)), Some(id)) if step.serving.link.record(id).await?.is_none() => {
            let why = format!("dataset {} was deleted: upload it again, and submit a new task", id.short());
            return Err(StepError::Fatal(why));
        }
        (bytes, _) => bytes?,
    };
    let batch = blocking(move || table::decode_shared(bytes).map_err(StepError::fatal)).await?;
    if rows.start > rows.end || rows.end > batch.num_rows() as u64 {
        return Err(StepError::fatal("a chunk has fewer rows than the task records"));
    }
    Ok(batch.slice(rows.start as usize, (rows.end - rows.start) as usize))
}

/// The inner error fails the query alone.
async fn fetch_image(step: &RunningStep, file: &ImageFile) -> Result<Result<Bytes, Problem>, StepError> {
    let bad_image = |why: String| Ok(Err(Problem::of(ErrorCode::BadImage, why)));
    if file.bytes > MAX_IMAGE_BYTES {
        return bad_image(format!("an image file may have at most {}", size(MAX_IMAGE_BYTES)));
    }
    let link = &step.serving.link;
    let Some(chunks) = link.content_chunks(file.content).await? else {
        let query = Query::Get { key: file.key.clone(), selector: Selector::Number(file.version) };
        let mut actor = step.actor();
        actor.owner = file.key.owner().into();
        let response =
            link.read_ledger(&ReadRequest { actor, query, consistency: Consistency::Linearizable }).await?;
        let mut contents = response
            .listing
            .into_iter()
            .flat_map(|listing| listing.items)
            .filter_map(|item| item.version.content);
        return match contents.any(|content| content.id == file.content) {
            true => Err(StepError::Transient(format!("{} is on no reachable db node", file.key))),
            false => bad_image("the file was purged after the task was submitted".into()),
        };
    };
    let mut content = Vec::with_capacity(file.bytes as usize);
    for chunk in chunks {
        content.extend_from_slice(&link.chunk(file.content, chunk.digest).await?);
    }
    Ok(Ok(content.into()))
}

/// A model that predicts the queries of a part in the turns of its deployment.
pub(super) struct Predictor<'a> {
    pub(super) step: &'a RunningStep,
    pub(super) model: &'a Arc<InferencePipeline>,
    /// Receives the sample for drift.
    pub(super) sampled: Option<Arc<Meter>>,
    /// Returns the error of a query that has failed.
    pub(super) describe: fn(&Problem) -> String,
    /// Receives slot time, the number of queries that got a result or failed in it, and the number of the latter.
    pub(super) record: &'a (dyn Fn(Duration, usize, usize) + Sync),
}

impl Predictor<'_> {
    /// Predicts all queries in order. A batch that fails is bisected until the bad queries stand alone. Another attempt
    /// may succeed only after a 503.
    pub(super) async fn predict(
        &self,
        queries: &PartQueries,
        report: &mut CategoryReport,
    ) -> Result<Vec<Outcome>, Problem> {
        let Self { step, model, .. } = *self;
        let (count, max_size) = match queries {
            PartQueries::Rows(rows, _) => (rows.num_rows(), usize::MAX),
            PartQueries::Images(files) => (files.len(), MAX_IMAGES_PER_CALL),
        };
        let mut outcomes = Vec::new();
        let mut turn: Option<Turn> = None;
        let mut charged_until = Instant::now();
        let mut next = 0;
        // The size of the next batch is limited after a failure, and doubles again with each success.
        let mut limit = usize::MAX;
        let mut faults = 0;
        let mut failed_starts = 0;
        while next < count {
            // A call of another process has a fixed cost, which would take up most of the rest of a turn.
            if !model.is_blocking() || turn.as_ref().and_then(Turn::remaining).is_none() {
                let next_turn = step.serving.turns.next(&step.grant.deployment, turn.take()).await;
                charged_until = turn.insert(next_turn).started();
            }
            let time = turn.as_ref().and_then(Turn::remaining).unwrap_or(Duration::ZERO);
            let largest = model.queries_within(time).min(limit).min(max_size);
            // The calls are of equal size, because a small last one would overstate the cost of a query.
            let rest = count - next;
            let size = rest.div_ceil(rest.div_ceil(largest));
            let (done, failed) = match self.call(queries, next..next + size).await {
                Ok((predicted, found)) => {
                    report.merge(found);
                    outcomes.push(Ok(predicted));
                    limit = limit.saturating_mul(2);
                    faults = 0;
                    failed_starts = 0;
                    (size, 0)
                }
                Err(problem) if problem.status == 503 => return Err(problem),
                // In these two cases the model has not seen the queries, so they are sent again in the next turn.
                Err(problem) if is_wait_timeout(&problem) => (0, 0),
                Err(problem) if is_failed_start(&problem) => {
                    failed_starts += 1;
                    if failed_starts == MAX_FAILED_STARTS {
                        return Err(problem);
                    }
                    (0, 0)
                }
                Err(problem) if size > 1 => {
                    // Each attempt may take the whole time limit, so the faults of a model are not bisected.
                    limit = if problem.status >= 500 { 1 } else { size / 2 };
                    (0, 0)
                }
                Err(problem) => {
                    faults = if problem.status >= 500 { faults + 1 } else { 0 };
                    if faults == MAX_CONSECUTIVE_FAULTS {
                        let detail = format!("the model failed on {faults} queries in a row: {problem}");
                        return Err(Problem { detail, ..problem });
                    }
                    outcomes.push(Err((self.describe)(&problem)));
                    (1, 1)
                }
            };
            next += done;
            let time = std::mem::replace(&mut charged_until, Instant::now()).elapsed();
            (self.record)(time, done, failed);
        }
        Ok(outcomes)
    }

    async fn call(
        &self,
        queries: &PartQueries,
        range: Range<usize>,
    ) -> Result<(RecordBatch, CategoryReport), Problem> {
        let (batch, interval) = match queries {
            PartQueries::Rows(rows, interval) => {
                (Queries::Rows(rows.slice(range.start, range.len())), *interval)
            }
            PartQueries::Images(files) => {
                (Queries::Images(files[range].iter().cloned().collect::<Result<_, _>>()?), None)
            }
        };
        self.model.predict_batch(batch, interval, self.sampled.clone()).await
    }
}

/// Counts queries that got a result or failed, and their slot time.
fn record(step: &RunningStep, version: &ServedVersion, time: Duration, done: usize, failed: usize) {
    version.meter.record_task_work(time, done as u64, failed as u64);
    step.update_report(|report| {
        report.queries_done += done as u64;
        report.queries_failed += failed as u64;
    });
}
