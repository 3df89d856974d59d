//! The rows to which a final model was fitted, if its training did not refit it on the whole table.

use arrow_array::{BooleanArray, RecordBatch};
use arrow_select::filter::filter_record_batch;
use dml_core::{Dataset, Split, TrainingSpec, job::LearningProblem};

use super::row_split::{RowSplitter, Side, SplitRule};
use crate::{error::WorkError, model::Model};

/// The split of a final model that has not seen its validation rows.
#[doc(hidden)]
pub struct HoldoutFit {
    problem: LearningProblem,
    rule: SplitRule,
}

impl HoldoutFit {
    /// Returns `None` if the training's final `model` was fitted to all rows, or combines models with splits of their own.
    pub fn of(spec: &TrainingSpec, model: &Model) -> Option<Self> {
        let split = spec.splits().pop().filter(|split| *split != Split::All && !model.is_ensemble())?;
        Some(Self { problem: spec.problem.clone(), rule: SplitRule::new(split, &model.params) })
    }

    /// Returns the training rows of `batch`, which is the chunk of `dataset` with this index.
    pub fn fitted_rows(
        &self,
        dataset: &Dataset,
        chunk: usize,
        batch: &RecordBatch,
    ) -> Result<RecordBatch, WorkError> {
        let splitter = RowSplitter::new(dataset, &self.problem, &self.rule, chunk, batch)?;
        let is_fitted = Vec::from_iter((0..batch.num_rows()).map(|row| splitter.side(row) == Side::Training));
        Ok(filter_record_batch(batch, &BooleanArray::from(is_fitted))
            .expect("the mask has one value per row"))
    }
}
