//! Prediction in small batches of rows, which bounds memory and the time between two checks for an interrupt.

use std::ops::{Deref, Range};

use arrow_array::RecordBatch;
use ndarray::Array2;

use super::{BATCH_ROWS, Loaded, Model, PredictError, Predictor, append_scores, scores_from_flat};
use crate::{
    error::WorkError,
    learner::{Scores, map_ordered},
};

/// Limits for a batch: feature values plus scores, and multiplications.
const BATCH_CELLS: usize = 1 << 16;
const BATCH_COST: u64 = 1 << 26;
const MIN_BATCH_ROWS: usize = 16;

/// Maximum number of batches per thread between two checks for an interrupt.
pub(crate) const BATCHES_PER_THREAD: usize = 4;

/// Returns the number of rows per batch for a model that predicts cheaply.
fn batch_rows(width: usize, classes: usize) -> usize {
    (BATCH_CELLS / (width + classes.max(1))).clamp(MIN_BATCH_ROWS, BATCH_ROWS)
}

/// Returns an upper bound on the values in a batch of any model with at most this width and these classes.
pub(crate) fn max_batch_cells(width: usize, classes: usize) -> usize {
    let row = width + classes.max(1);
    BATCH_CELLS.clamp(MIN_BATCH_ROWS * row, BATCH_ROWS * row)
}

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    /// Returns the number of rows per batch.
    pub(crate) fn batch_rows(&self) -> usize {
        let affordable = (BATCH_COST / self.cost.max(1)) as usize;
        batch_rows(self.model.pipeline.width(), self.model.classes.len()).min(affordable.max(MIN_BATCH_ROWS))
    }

    /// Predicts `rows` rows in parallel batches, and passes each batch's range and scores to `take` in order.
    /// `encode` returns the features of a range of rows.
    pub(crate) fn score_batches(
        &self,
        rows: usize,
        check_interrupt: impl Fn() -> Result<(), WorkError>,
        encode: impl Fn(Range<usize>) -> Array2<f64> + Sync,
        mut take: impl FnMut(Range<usize>, Scores),
    ) -> Result<(), WorkError> {
        let batch_rows = self.batch_rows();
        let score = |batch: usize| {
            let range = batch * batch_rows..rows.min((batch + 1) * batch_rows);
            Ok((range.clone(), self.score_encoded(&encode(range))?))
        };
        let take = |(range, scores)| {
            take(range, scores);
            Ok(())
        };
        let affordable = BATCH_COST / self.cost.saturating_mul(batch_rows as u64).max(1);
        let per_thread = (affordable as usize).clamp(1, BATCHES_PER_THREAD);
        map_ordered(0..rows.div_ceil(batch_rows), per_thread, check_interrupt, score, take)
    }

    /// Predicts the given rows of a chunk of the training table.
    pub(crate) fn score_rows(
        &self,
        batch: &RecordBatch,
        rows: &[usize],
        check_interrupt: &dyn Fn() -> Result<(), WorkError>,
    ) -> Result<Scores, WorkError> {
        if let Loaded::Ensemble(ensemble) = &self.loaded {
            return ensemble.combine(|member| member.score_rows(batch, rows, check_interrupt));
        }
        let columns = self.model.pipeline.input_columns(batch)?;
        let encode = |range| self.encode(&columns, &rows[range]);
        let mut all = ScoreBuffer::new(&self.model, rows.len());
        self.score_batches(rows.len(), check_interrupt, encode, |_, part| append_scores(&mut all.0, part))?;
        Ok(all.finish(&self.model))
    }

    /// Predicts every row like [`Predictor::scores`], and appends the scores to `all`.
    pub(crate) fn collect_scores(
        &self,
        batch: &RecordBatch,
        check_interrupt: &dyn Fn() -> Result<(), WorkError>,
        all: &mut ScoreBuffer,
    ) -> Result<(), PredictError> {
        if let Loaded::Ensemble(ensemble) = &self.loaded {
            self.check_columns(batch)?;
            let combined = ensemble.combine(|member| {
                let mut scores = ScoreBuffer::new(member.model(), batch.num_rows());
                member.collect_scores(batch, check_interrupt, &mut scores)?;
                Ok::<_, PredictError>(scores.finish(member.model()))
            });
            append_scores(&mut all.0, combined?);
            return Ok(());
        }
        if self.forecaster().is_some() {
            append_scores(&mut all.0, self.scores(batch)?);
            return Ok(());
        }
        self.with_columns(batch, None, |columns| {
            let encode = |rows: Range<usize>| self.encode(columns, &rows.collect::<Vec<_>>());
            self.score_batches(batch.num_rows(), check_interrupt, encode, |_, part| {
                append_scores(&mut all.0, part)
            })
        })
    }
}

/// The concatenated scores of a model's batches.
pub(crate) struct ScoreBuffer(Vec<f64>);

impl ScoreBuffer {
    /// Allocates a buffer for `rows` rows.
    pub(crate) fn new(model: &Model, rows: usize) -> Self {
        Self(Vec::with_capacity(rows * model.classes.len().max(1)))
    }

    pub(crate) fn values(&self) -> &[f64] {
        &self.0
    }

    pub(crate) fn finish(self, model: &Model) -> Scores {
        scores_from_flat(model.task, model.classes.len(), self.0)
    }
}
