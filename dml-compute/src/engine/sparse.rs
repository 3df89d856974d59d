//! Prepares a fit of gradient boosting whose features are a sparse matrix.
//!
//! Its dataset has only the other columns, such as the target. The survey and the profile run on those as usual. The
//! features then join the profile, and the learner reads them from the matrix. The model is that of the dense table.

use std::sync::Arc;

use dml_compute_learners::SparseMatrix;
use dml_core::{Params, Split, job::LearningProblem};

use super::{
    Inputs,
    prepare::Prepared,
    read_chunk,
    splits::{
        copies::{MIN_COPIES, MIN_SHARE},
        row_split::{RowSplitter, Side},
    },
};
use crate::{
    error::WorkError,
    preprocess::{features::generated::GenerationOptions, prepare::drop_missing_targets},
    table::{Limits, Note},
};

/// The number of cells up to which the Python package makes a matrix dense.
const MAX_DENSE_CELLS: u64 = 250_000_000;

/// The features of every row of a dataset.
#[doc(hidden)]
#[derive(Debug)]
pub struct SparseFeatures {
    pub(crate) names: Vec<String>,
    pub(crate) matrix: Arc<SparseMatrix>,
}

impl SparseFeatures {
    /// Returns the part of a fit that needs dense rows, if any.
    pub(crate) fn obstacle(
        &self,
        problem: &LearningProblem,
        kind: &str,
        params: &Params,
        other_columns: usize,
    ) -> Option<String> {
        let obstacle = if kind != "gradient_boosting" {
            kind
        } else if problem.features != self.names {
            "a selection of features"
        } else if params.bool("linear_trend") {
            "linear_trend"
        } else if GenerationOptions::new(kind, params, 0).max_width() > 0 {
            "generating features"
        } else if self.can_be_dense(other_columns)
            && self.repeats_in_early_stopping(problem, params) >= MIN_COPIES
        {
            // Copies are held out together, by a hash of all their cells.
            "early_stopping on repeated rows, without an eval_set or groups,"
        } else {
            return None;
        };
        Some(obstacle.into())
    }

    /// Returns `true` if a dense table cannot have the features and this many other columns.
    pub(crate) fn is_too_wide(&self, other_columns: usize) -> bool {
        self.matrix.width() + other_columns > Limits::default().max_columns
    }

    fn can_be_dense(&self, other_columns: usize) -> bool {
        let cells = self.matrix.rows() as u64 * self.matrix.width() as u64;
        cells <= MAX_DENSE_CELLS && !self.is_too_wide(other_columns)
    }

    /// Returns a warning if early stopping separates enough equal rows for that to matter.
    pub(crate) fn repeats_note(&self, problem: &LearningProblem, params: &Params) -> Option<Note> {
        let repeats = self.repeats_in_early_stopping(problem, params);
        let share = repeats as f64 / self.matrix.rows() as f64;
        let message = format!(
            "{:.0}% of the rows repeat another, so early stopping may validate on copies of training rows and stop too \
             late; remove the copies, or pass groups or an eval_set",
            100.0 * share
        );
        (repeats >= MIN_COPIES && share >= MIN_SHARE)
            .then(|| Note::warning("copies-in-early-stopping", message))
    }

    /// Returns the number of rows that repeat another, or 0 unless early stopping holds out random rows.
    fn repeats_in_early_stopping(&self, problem: &LearningProblem, params: &Params) -> u64 {
        if !params.bool("early_stopping") || problem.group.is_some() {
            return 0;
        }
        let cells = |row: &usize| self.matrix.entries(*row).map(|(column, value)| (column, code(value)));
        let mut rows = Vec::from_iter(0..self.matrix.rows());
        rows.sort_unstable_by(|a, b| cells(a).cmp(cells(b)));
        rows.windows(2).filter(|pair| cells(&pair[0]).eq(cells(&pair[1]))).count() as u64
    }

    /// Adds the features to `prepared`, the profile of all rows of a `problem` without features.
    pub(crate) fn add_to_profile(
        &self,
        prepared: &[u8],
        problem: &LearningProblem,
        params: &Params,
        inputs: &dyn Inputs,
    ) -> Result<Vec<u8>, WorkError> {
        let mut prepared = Prepared::from_bytes(prepared)?;
        let dataset = inputs.dataset(problem.dataset)?;
        let rule = prepared.structure.split_rule(Split::All, &mut params.clone());
        let mut rows = Vec::new();
        let mut y = Vec::new();
        for chunk in 0..dataset.chunks.len() {
            let batch = read_chunk(&dataset, chunk, inputs)?;
            let splitter = RowSplitter::new(&dataset, problem, &rule, chunk, &batch)?;
            let training =
                Vec::from_iter((0..batch.num_rows()).filter(|row| splitter.side(*row) == Side::Training));
            y.extend(prepared.profile.target_values(&batch, &training)?);
            let first = dataset.first_row(chunk) as usize;
            rows.extend(training.iter().map(|row| first + row));
        }
        drop_missing_targets(&mut rows, &mut y);
        prepared.profile.set_sparse_features(&self.names, &self.matrix, &rows, &y);
        prepared.statistics.retain_sample(&prepared.profile);
        Ok(prepared.to_bytes())
    }
}

/// Returns a code that is equal for equal values, and for all missing ones.
fn code(value: f64) -> u64 {
    if value.is_nan() { u64::MAX } else { value.to_bits() }
}
