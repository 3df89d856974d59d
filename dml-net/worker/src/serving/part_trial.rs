//! Repeats the logged queries of a task's part on the canary and the shadow. Nothing here fails the task.

use std::{sync::Arc, time::Duration};

use arrow_array::{BooleanArray, RecordBatch};
use arrow_select::{concat::concat_batches, filter::filter_record_batch};
use dml_compute::{
    model::CategoryReport,
    table::{CHUNK_BYTES, RowErrors},
};
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;

use super::{
    meter::Meter,
    part::{PartQueries, Predictor, fetch_rows},
    part_log::LoggedPart,
    part_output::{Outcome, with_errors},
    pipeline::InferencePipeline,
    routes::ServedVersion,
    runtime::Queries,
    step::{RunningStep, StepError, blocking},
    task_input::{TaskInput, TaskPart, TaskTrial, rows_of_chunks},
    task_rows::TaskRows,
};

/// The reason that a trial predicted none of a part's queries.
enum TrialError {
    /// The worker lacks something, which says nothing about the version.
    Skipped,
    /// The error's code. Its message may quote a column that is excluded from the log.
    Failed(String),
}

impl From<Problem> for TrialError {
    fn from(problem: Problem) -> Self {
        if problem.status == 503 { Self::Skipped } else { Self::Failed(problem.code) }
    }
}

impl From<StepError> for TrialError {
    fn from(_: StepError) -> Self {
        Self::Skipped
    }
}

/// A canary or a shadow that gets the queries of one part.
pub(super) struct PartTrial<'a> {
    step: &'a RunningStep,
    input: &'a TaskInput,
    part: &'a TaskPart,
    trial: &'a TaskTrial,
    version: Arc<ServedVersion>,
    model: Arc<InferencePipeline>,
}

impl<'a> PartTrial<'a> {
    /// Loads the versions that were on trial when the task was submitted, and still are.
    pub(super) async fn load(step: &'a RunningStep, input: &'a TaskInput, part: &'a TaskPart) -> Vec<Self> {
        let open = step.serving.routes.trials(&step.grant.deployment);
        let mut loaded = Vec::new();
        for version in open {
            let content = version.slot.file.content;
            let Some(trial) = input.trials.iter().find(|trial| trial.model == content) else { continue };
            let Ok(model) = version.slot.load().await else {
                version.mirror.skipped.inc();
                continue;
            };
            loaded.push(Self { step, input, part, trial, version, model });
        }
        loaded
    }

    /// Estimates the memory for the rows and their predictions.
    pub(super) fn bytes(&self) -> u64 {
        CHUNK_BYTES + self.prediction_bytes()
    }

    fn prediction_bytes(&self) -> u64 {
        self.model.signature().prediction_bytes(self.part.queries())
    }

    /// Predicts and logs the `logged` ones among the `served` queries, unless that takes more than `memory` bytes. The
    /// slot time goes to the `meter` of the task's version, because it is part of what the task costs.
    pub(super) async fn mirror(&self, served: &PartQueries, logged: &LoggedPart, meter: &Meter, memory: u64) {
        let mask = &logged.is_logged;
        let result = match self.prediction_bytes() <= memory {
            true => self.predict(served, mask, meter).await,
            false => Err(TrialError::Skipped),
        };
        let outcomes = match result {
            Ok(outcomes) => outcomes,
            Err(TrialError::Failed(code)) => vec![Err(code); mask.true_count()],
            Err(TrialError::Skipped) => {
                self.version.mirror.skipped.inc();
                return;
            }
        };
        logged.write_trial(self.step, &self.version.slot.file, outcomes).await;
    }

    /// Returns the predictions or the error codes of the queries in `mask`.
    async fn predict(
        &self,
        served: &PartQueries,
        mask: &BooleanArray,
        meter: &Meter,
    ) -> Result<Vec<Outcome>, TrialError> {
        let (queries, unreadable) = match served {
            PartQueries::Rows(..) => {
                let rows = self.decode(mask.clone()).await?;
                // A missing column would otherwise fail each row in a call of its own.
                self.model.predict_batch(Queries::Rows(rows.valid.slice(0, 0)), None, None).await?;
                (PartQueries::Rows(rows.valid, None), rows.errors)
            }
            PartQueries::Images(files) => {
                let selected = mask.values().set_indices().map(|at| files[at].clone());
                (PartQueries::Images(selected.collect()), RowErrors::default())
            }
        };
        let predictor = Predictor {
            step: self.step,
            model: &self.model,
            sampled: None,
            describe: |problem| problem.code.clone(),
            record: &|time: Duration, _, _| meter.record_task_work(time, 0, 0),
        };
        let outcomes = predictor.predict(&queries, &mut CategoryReport::default()).await?;
        let errors = unreadable.iter().map(|(row, _)| (row, ErrorCode::WrongType.name().into()));
        Ok(with_errors(outcomes, errors.collect()))
    }

    /// Reads the rows in `mask` as if this version were serving.
    async fn decode(&self, mask: BooleanArray) -> Result<TaskRows, TrialError> {
        let stored = self.fetch().await?;
        let schema = stored.first().ok_or(TrialError::Skipped)?.schema();
        let model = self.model.clone();
        let mut input = self.input.clone();
        input.text_inputs.clone_from(&self.trial.text_inputs);
        let decode = move || {
            let rows = concat_batches(&schema, &stored).and_then(|rows| filter_record_batch(&rows, &mask));
            Ok(TaskRows::decode(&model, &input, &rows.map_err(StepError::fatal)?))
        };
        Ok(blocking(decode).await??)
    }

    /// Returns the part's rows of the dataset, or of the file as it was read for this version.
    async fn fetch(&self) -> Result<Vec<RecordBatch>, TrialError> {
        let TaskPart::Rows { file, chunk, rows, offset } = self.part else { return Ok(Vec::new()) };
        if self.input.dataset.is_some() {
            return Ok(vec![fetch_rows(self.step, self.input.dataset, *chunk, rows.clone()).await?]);
        }
        let table = self.trial.tables.iter().find(|table| table.file == *file).ok_or(TrialError::Skipped)?;
        if let Some(code) = &table.error {
            return Err(TrialError::Failed(code.clone()));
        }
        let mut batches = Vec::new();
        for (chunk, rows) in rows_of_chunks(&table.chunks, offset + rows.start..offset + rows.end) {
            batches.push(fetch_rows(self.step, None, chunk, rows).await?);
        }
        Ok(batches)
    }
}
