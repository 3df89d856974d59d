//! Tells whether an evaluation in this process has scored a model's training rows.

use std::ops::Deref;

use arrow_array::RecordBatch;
use dml_core::Note;

use super::{
    Model, PredictError, Predictor,
    comparison::{MatchCounts, RowIndex, TRAINING_DATA, unknown_training_data},
    inputs::column_names,
};

/// The capacity of a predictor's index, which takes 4 MiB. A larger table is sampled.
const MAX_INDEXED_ROWS: u64 = 1 << 18;

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    /// Keeps the hashes of the rows of the table on which the model was trained and validated.
    pub(crate) fn index_training_rows(
        &mut self,
        columns: &[&str],
        rows: u64,
        chunks: &mut dyn Iterator<Item = Result<RecordBatch, PredictError>>,
    ) -> Result<(), PredictError> {
        let model = self.model();
        let target = model.find_target(columns).filter(|_| model.capabilities().predicts_training_rows);
        if let Some(target) = target {
            let inputs = model.find_inputs(columns)?;
            self.training_rows = Some(RowIndex::new(chunks, rows.min(MAX_INDEXED_ROWS), &inputs, target)?);
        }
        Ok(())
    }

    /// Looks up the rows of a batch among the training rows, if those are known.
    pub(super) fn count_training_rows(
        &self,
        batch: &RecordBatch,
        counts: &mut MatchCounts,
    ) -> Result<(), PredictError> {
        let Some(index) = &self.training_rows else { return Ok(()) };
        // The evaluation itself reports a missing target.
        let Some(target) = self.model().find_target(&column_names(batch)) else { return Ok(()) };
        index.count_batch(self.model(), batch, target, counts)
    }

    /// Returns the note for the scores of the counted rows, unless they are known to be held out.
    pub(super) fn training_rows_note(&self, counts: &MatchCounts, scored_rows: u64) -> Option<Note> {
        let model = self.model();
        if !model.capabilities().predicts_training_rows {
            return None;
        }
        let unknown = || unknown_training_data("the model", model, scored_rows);
        let Some(index) = &self.training_rows else { return Some(unknown()) };
        let overlap = index.summarize(counts);
        let Some([found, all]) = overlap.rows else {
            // In a table with few distinct rows, only their number is evidence.
            return (overlap.matches >= scored_rows).then(unknown).filter(|note| note.warning);
        };
        let message = format!(
            "the model was trained or validated on {found} of these {all} rows, so its scores are optimistic; use held-out rows"
        );
        Some(Note::warning(TRAINING_DATA, message))
    }
}
