//! The entries of a task's part in the prediction log. Every attempt gives them the same positions, so they appear once.

use std::{iter::repeat_n, sync::Arc};

use arrow_array::{BooleanArray, RecordBatch, StringArray};
use arrow_schema::ArrowError;
use arrow_select::{
    concat::concat_batches,
    filter::{filter, filter_record_batch},
};
use dml_compute::table::RowErrors;
use dml_core::Digest;

use super::{
    part_output::{Outcome, with_unreadable},
    pipeline::InferencePipeline,
    prediction_log::PredictionLog,
    step::{RunningStep, blocking},
    task_input::TaskLog,
};

/// The queries of a part, with their results.
pub(super) struct PartEntries {
    /// One ID for every query.
    pub(super) ids: StringArray,
    pub(super) unreadable: RowErrors,
    /// The other rows, unless the queries are images.
    pub(super) inputs: Option<RecordBatch>,
    /// The outcomes of those.
    pub(super) outcomes: Vec<Outcome>,
}

impl PartEntries {
    /// Stores the queries that got a prediction. A failure drops them, and does not affect the task.
    pub(super) async fn write(self, step: &RunningStep, model: Arc<InferencePipeline>, task: &TaskLog) {
        let Some(schema) = self.outcomes.iter().flatten().next().map(RecordBatch::schema) else { return };
        let count: usize = self.outcomes.iter().flatten().map(RecordBatch::num_rows).sum();
        let streams = &step.serving.routes.streams;
        let log = PredictionLog::new(streams.clone(), &step.grant.deployment, &task.settings);
        let stream = log.predictions.clone();
        let version = step.grant.model.version.clone();
        let tabulate = move || -> Result<RecordBatch, ArrowError> {
            let Self { ids, unreadable, inputs, outcomes } = self;
            if outcomes.iter().flatten().any(|rows| rows.num_columns() != schema.fields().len()) {
                return Err(ArrowError::SchemaError("the outputs differ in size".into()));
            }
            let outputs = concat_batches(&schema, outcomes.iter().flatten())?;
            let inputs = inputs.map(|rows| filter_record_batch(&rows, &succeeded(&outcomes))).transpose()?;
            let ids = filter(&ids, &succeeded(&with_unreadable(outcomes, &unreadable)))?;
            log.rows(&version, &model, &ids, inputs.as_ref(), &outputs)
        };
        let writer = (Digest::of_value(&step.grant.step).seed() >> 1) as i64;
        match blocking(move || Ok(tabulate().ok())).await.ok().flatten() {
            Some(rows) => streams.write_as(&stream, task.time_ms, writer, rows).await,
            None => streams.count_dropped(&stream, count as u64),
        }
    }
}

fn succeeded(outcomes: &[Outcome]) -> BooleanArray {
    let flags = outcomes
        .iter()
        .flat_map(|outcome| repeat_n(outcome.is_ok(), outcome.as_ref().map_or(1, RecordBatch::num_rows)));
    flags.collect::<Vec<bool>>().into()
}
