//! The entries of a task's part in the prediction log. Every attempt gives them the same positions, so they appear once.

use std::{iter::repeat_n, sync::Arc};

use arrow_array::{BooleanArray, RecordBatch, StringArray};
use arrow_schema::ArrowError;
use arrow_select::{
    concat::concat_batches,
    filter::{filter, filter_record_batch},
};
use dml_compute::table::RowErrors;
use dml_core::{Digest, serving::ModelFile};

use super::{
    part_output::{Outcome, tabulate_after, with_unreadable},
    pipeline::InferencePipeline,
    prediction_log::{LoggedRows, PredictionLog},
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
    /// Stores the queries that got a prediction, and returns them. A failure drops them, and does not affect the task.
    pub(super) async fn write(
        self,
        step: &RunningStep,
        model: Arc<InferencePipeline>,
        task: &TaskLog,
    ) -> Option<LoggedPart> {
        let schema = self.outcomes.iter().flatten().next()?.schema();
        let count: usize = self.outcomes.iter().flatten().map(RecordBatch::num_rows).sum();
        let streams = &step.serving.routes.streams;
        let log = Arc::new(PredictionLog::new(streams.clone(), &step.grant.deployment, &task.settings));
        let stream = log.predictions.clone();
        let version = step.grant.model.version.clone();
        let time_ms = task.time_ms;
        let tabulate = move || -> Result<(RecordBatch, LoggedPart), ArrowError> {
            let Self { ids, unreadable, inputs, outcomes } = self;
            if outcomes.iter().flatten().any(|rows| rows.num_columns() != schema.fields().len()) {
                return Err(ArrowError::SchemaError("the outputs differ in size".into()));
            }
            let outputs = concat_batches(&schema, outcomes.iter().flatten())?;
            let inputs = inputs.map(|rows| filter_record_batch(&rows, &succeeded(&outcomes))).transpose()?;
            let is_logged = succeeded(&with_unreadable(outcomes, &unreadable));
            let ids = filter(&ids, &is_logged)?;
            let rows = log.rows(&version, &model, &ids, inputs.as_ref(), &outputs)?;
            Ok((rows, LoggedPart { served: LoggedRows { log, time_ms, ids, version, outputs }, is_logged }))
        };
        let Some((rows, logged)) = blocking(move || Ok(tabulate().ok())).await.ok().flatten() else {
            streams.count_dropped(&stream, count as u64);
            return None;
        };
        streams.write_as(&stream, time_ms, writer_id(Digest::of_value(&step.grant.step)), rows).await;
        Some(logged)
    }
}

/// The queries of a part that got a prediction.
pub(super) struct LoggedPart {
    served: LoggedRows,
    /// Their positions among all of the part's queries.
    pub(super) is_logged: BooleanArray,
}

impl LoggedPart {
    /// Stores another version's predictions or error codes for the same queries, beside those that were served.
    pub(super) async fn write_trial(&self, step: &RunningStep, trial: &ModelFile, outcomes: Vec<Outcome>) {
        let served = self.served.clone();
        let version = trial.version.clone();
        // Errors are in the same batch as predictions, so that a query has one position whatever an attempt makes of it.
        let tabulate = move || {
            let mut outputs = tabulate_after(Vec::new(), &outcomes)?;
            if outcomes.iter().all(Result::is_ok) {
                outputs.remove_column(outputs.num_columns() - 1);
            }
            served.shadow_rows(&version, &outputs)
        };
        let streams = &step.serving.routes.streams;
        let LoggedRows { log, time_ms, ids, .. } = &self.served;
        let writer = writer_id(Digest::of_value(&(&step.grant.step, trial.content)));
        match blocking(move || Ok(tabulate().ok())).await.ok().flatten() {
            Some(rows) => streams.write_as(&log.shadow, *time_ms, writer, rows).await,
            None => streams.count_dropped(&log.shadow, ids.len() as u64),
        }
    }
}

fn writer_id(source: Digest) -> i64 {
    (source.seed() >> 1) as i64
}

fn succeeded(outcomes: &[Outcome]) -> BooleanArray {
    let flags = outcomes
        .iter()
        .flat_map(|outcome| repeat_n(outcome.is_ok(), outcome.as_ref().map_or(1, RecordBatch::num_rows)));
    flags.collect::<Vec<bool>>().into()
}
