//! The prediction of one part of a task, in time slices and with each bad query isolated.

use std::{
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use arrow_array::{ArrayRef, Int64Array, RecordBatch, StringArray, new_null_array};
use arrow_schema::ArrowError;
use axum::body::Bytes;
use dml_compute::table;
use dml_core::{
    ColumnType, Digest, ErrorCode,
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
    pipeline::InferencePipeline,
    routes::ServedVersion,
    runtime::Queries,
    step::{RunningStep, StepError, blocking},
    task_input::{ImageFile, MAX_IMAGE_BYTES, TaskInput, TaskPart},
    turns::Turn,
};

/// The output column with the reason why a query failed. It is the last.
const ERROR_COLUMN: &str = "error";

/// The number of queries in a row on which the model may crash or time out before the task fails.
const MAX_CONSECUTIVE_FAULTS: usize = 3;

/// The most images in one call of a model.
const MAX_IMAGES_PER_CALL: usize = 64;

/// The number of image files that are fetched at the same time.
const FETCH_CONCURRENCY: usize = 8;

/// The queries of a part.
enum PartQueries {
    Rows(RecordBatch),
    /// The content of each file, or the reason why it has none.
    Images(Vec<Result<Bytes, Problem>>),
}

/// The predictions of consecutive queries, or the reason why one failed.
type Outcome = Result<RecordBatch, String>;

/// Predicts a part and commits its result.
pub(super) async fn run(step: &RunningStep, index: u32) -> Result<(), StepError> {
    let serving = &step.serving;
    let version = serving.routes.version(&step.grant.deployment, &step.grant.model);
    let model = version.slot.load().await?;
    let TaskInput { dataset, keep, parts, .. } = step.input().await?;
    let part =
        parts.into_iter().nth(index as usize).ok_or_else(|| StepError::fatal("the task has no such part"))?;
    let queries = fetch(step, &part, dataset).await?;
    let (queries, inputs) = match queries {
        PartQueries::Rows(rows) => (PartQueries::Rows(model_columns(&model, &rows, &keep)), vec![rows]),
        images @ PartQueries::Images(_) => (images, Vec::new()),
    };
    let outcomes = predict(step, &version, &model, &queries, part.queries() as usize).await?;
    step.update_report(|report| report.is_computed = true);
    serving.wake();

    let owner = step.grant.step.task.owner().to_owned();
    let encode = move || {
        let results = tabulate(&part, &owner, &outcomes).map_err(StepError::fatal)?;
        let results = table::prepend_columns(&inputs, &keep, &results).map_err(StepError::fatal)?;
        Ok(table::encode(&with_text_columns(&results, if dataset.is_some() { 0 } else { keep.len() })?))
    };
    let upload = serving.link.begin_upload().await?;
    let chunk = upload.put(blocking(encode).await?).await?;
    let report = step.report();
    let digest = chunk.digest;
    let finish = |content| TaskChange::FinishPart {
        index,
        result: PartResult::new(content, report.queries_done, report.queries_failed),
    };
    step.commit_content(&upload, vec![chunk], digest, finish).await
}

/// Returns the columns to pass to a model. One that takes its columns by position must not get those to keep.
#[doc(hidden)]
pub fn model_columns(model: &InferencePipeline, rows: &RecordBatch, keep: &[String]) -> RecordBatch {
    let mut rows = rows.clone();
    if model.signature().columns.is_none() {
        let schema = rows.schema();
        let names: Vec<&str> = schema.fields().iter().map(|field| field.name().as_str()).collect();
        let kept = table::find_columns(keep, &names).unwrap_or_default();
        (0..names.len()).rev().filter(|at| kept.contains(at)).for_each(|at| drop(rows.remove_column(at)));
    }
    rows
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
    part: &TaskPart,
    dataset: Option<Digest>,
) -> Result<PartQueries, StepError> {
    match part {
        TaskPart::Rows { chunk, rows, .. } => {
            let bytes = match (step.cached_chunk(dataset.unwrap_or(step.grant.input), *chunk).await, dataset)
            {
                (Err(LinkError::NoBlob(_)), Some(id)) if step.serving.link.record(id).await?.is_none() => {
                    let why =
                        format!("dataset {} was deleted: upload it again, and submit a new task", id.short());
                    return Err(StepError::Fatal(why));
                }
                (bytes, _) => bytes?,
            };
            let batch = blocking(move || table::decode_shared(bytes).map_err(StepError::fatal)).await?;
            if rows.start > rows.end || rows.end > batch.num_rows() as u64 {
                return Err(StepError::fatal("a chunk has fewer rows than the task records"));
            }
            Ok(PartQueries::Rows(batch.slice(rows.start as usize, part.queries() as usize)))
        }
        TaskPart::Images(files) => {
            let fetches: Vec<_> = files.iter().map(|file| fetch_image(step, file)).collect();
            Ok(PartQueries::Images(stream::iter(fetches).buffered(FETCH_CONCURRENCY).try_collect().await?))
        }
    }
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

/// Predicts all queries in order. A batch that fails is bisected until the bad queries stand alone.
async fn predict(
    step: &RunningStep,
    version: &ServedVersion,
    model: &Arc<InferencePipeline>,
    queries: &PartQueries,
    count: usize,
) -> Result<Vec<Outcome>, StepError> {
    let mut outcomes = Vec::new();
    let mut turn: Option<Turn> = None;
    let mut charged_until = Instant::now();
    let mut next = 0;
    // The size of the next batch is limited after a failure, and doubles again with each success.
    let mut limit = usize::MAX;
    let mut faults = 0;
    while next < count {
        if turn.as_ref().and_then(Turn::remaining).is_none() {
            let next_turn = step.serving.turns.next(&step.grant.deployment, turn.take()).await;
            charged_until = turn.insert(next_turn).started();
        }
        let time = turn.as_ref().and_then(Turn::remaining).unwrap_or(Duration::ZERO);
        let size = model.queries_within(time).min(limit).min(count - next);
        let size =
            if matches!(queries, PartQueries::Images(_)) { size.min(MAX_IMAGES_PER_CALL) } else { size };
        let (done, failed) = match call(model, version, queries, next..next + size).await {
            Ok(predicted) => {
                outcomes.push(Ok(predicted));
                limit = limit.saturating_mul(2);
                faults = 0;
                (size, 0)
            }
            Err(problem) if problem.status == 503 => return Err(StepError::Transient(problem.detail)),
            Err(problem) if size > 1 => {
                // Each attempt may take the whole time limit, so the faults of a model are not bisected.
                limit = if problem.status >= 500 { 1 } else { size / 2 };
                (0, 0)
            }
            Err(problem) => {
                faults = if problem.status >= 500 { faults + 1 } else { 0 };
                if faults == MAX_CONSECUTIVE_FAULTS {
                    return Err(StepError::Fatal(format!(
                        "the model failed on {faults} queries in a row: {problem}"
                    )));
                }
                outcomes.push(Err(without_row(&problem.detail)));
                (1, 1)
            }
        };
        next += done;
        let time = std::mem::replace(&mut charged_until, Instant::now()).elapsed();
        version.meter.record_task_work(time, done as u64, failed);
        step.update_report(|report| {
            report.queries_done += done as u64;
            report.queries_failed += failed;
        });
    }
    Ok(outcomes)
}

async fn call(
    model: &Arc<InferencePipeline>,
    version: &ServedVersion,
    queries: &PartQueries,
    range: Range<usize>,
) -> Result<RecordBatch, Problem> {
    let batch = match queries {
        PartQueries::Rows(rows) => Queries::Rows(rows.slice(range.start, range.len())),
        PartQueries::Images(files) => {
            Queries::Images(files[range].iter().cloned().collect::<Result<_, _>>()?)
        }
    };
    model.predict_batch(batch, Some(version.meter.clone())).await
}

/// Removes the position from the error of a batch of one query. The output states the real one.
fn without_row(detail: &str) -> String {
    let prefixes = ["row 1, ", "row 1: ", "image 1: "];
    prefixes.iter().find_map(|prefix| detail.strip_prefix(prefix)).unwrap_or(detail).into()
}

/// Returns one row per query: where it came from, its prediction, and its error. If all queries failed, there are no
/// columns for predictions.
fn tabulate(part: &TaskPart, owner: &str, outcomes: &[Outcome]) -> Result<RecordBatch, ArrowError> {
    let mut columns: Vec<(String, ArrayRef, bool)> = Vec::new();
    let mut add = |name: &str, values: ArrayRef| columns.push((name.into(), values, true));
    match part {
        TaskPart::Rows { file, rows, offset, .. } => {
            if let Some(file) = file {
                add("file", Arc::new(StringArray::from_iter_values(rows.clone().map(|_| file))));
            }
            add(
                "row",
                Arc::new(Int64Array::from_iter_values(rows.clone().map(|row| (offset + row + 1) as i64))),
            );
        }
        TaskPart::Images(files) => {
            add(
                "file",
                Arc::new(StringArray::from_iter_values(files.iter().map(|file| file.key.relative_to(owner)))),
            );
        }
    }
    let schema = outcomes.iter().flatten().next().map(RecordBatch::schema);
    for field in schema.iter().flat_map(|schema| schema.fields()) {
        let values = outcomes.iter().map(|outcome| match outcome {
            Ok(rows) => column_or_nulls(rows, field),
            Err(_) => new_null_array(field.data_type(), 1),
        });
        let values: Vec<ArrayRef> = values.collect();
        add(
            field.name(),
            arrow_select::concat::concat(&values.iter().map(AsRef::as_ref).collect::<Vec<_>>())?,
        );
    }
    let errors = outcomes.iter().flat_map(|outcome| match outcome {
        Ok(rows) => std::iter::repeat_n(None, rows.num_rows()),
        Err(reason) => std::iter::repeat_n(Some(reason.as_str()), 1),
    });
    add(ERROR_COLUMN, Arc::new(errors.collect::<StringArray>()));
    RecordBatch::try_from_iter_with_nullable(columns)
}

/// Returns the column of `rows` that has the field's name, or else missing values.
pub(super) fn column_or_nulls(rows: &RecordBatch, field: &arrow_schema::Field) -> ArrayRef {
    rows.column_by_name(field.name())
        .cloned()
        .unwrap_or_else(|| new_null_array(field.data_type(), rows.num_rows()))
}
