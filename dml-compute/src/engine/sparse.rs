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
        copies::MIN_COPIES,
        row_split::{RowSplitter, Side},
    },
};
use crate::{
    error::WorkError,
    preprocess::{features::generated::GenerationOptions, prepare::drop_missing_targets},
};

/// The features of every row of a dataset.
#[doc(hidden)]
#[derive(Debug)]
pub struct SparseFeatures {
    pub(crate) names: Vec<String>,
    pub(crate) matrix: Arc<SparseMatrix>,
}

impl SparseFeatures {
    /// Returns the part of a fit that needs dense rows, if any.
    pub(crate) fn obstacle(&self, problem: &LearningProblem, kind: &str, params: &Params) -> Option<String> {
        let obstacle = if kind != "gradient_boosting" {
            kind
        } else if problem.features != self.names {
            "a selection of features"
        } else if params.bool("linear_trend") {
            "linear_trend"
        } else if GenerationOptions::new(kind, params, 0).max_width() > 0 {
            "generating features"
        } else if params.bool("early_stopping") && problem.group.is_none() && self.may_have_copies() {
            // Copies are held out together, by a hash of all their cells.
            "early_stopping on repeated rows, without an eval_set or groups,"
        } else {
            return None;
        };
        Some(obstacle.into())
    }

    /// Returns `true` if enough rows repeat another for a survey to report copies.
    fn may_have_copies(&self) -> bool {
        let cells = |row: &usize| self.matrix.entries(*row).map(|(column, value)| (column, code(value)));
        let mut rows = Vec::from_iter(0..self.matrix.rows());
        rows.sort_unstable_by(|a, b| cells(a).cmp(cells(b)));
        rows.windows(2).filter(|pair| cells(&pair[0]).eq(cells(&pair[1]))).count() as u64 >= MIN_COPIES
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
