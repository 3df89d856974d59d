//! Adds the columns of a sparse matrix to a profile, in a time that depends only on its stored values.

use arrow_array::RecordBatch;
use dml_compute_learners::SparseMatrix;
use dml_core::{ColumnType, Task};

use super::{ColumnValues, FeatureProfile, FeatureValues, Moments, Profile};
use crate::error::WorkError;

impl Profile {
    /// Returns the targets of a chunk's `rows` as numbers or class codes.
    pub(crate) fn target_values(
        &mut self,
        batch: &RecordBatch,
        rows: &[usize],
    ) -> Result<Vec<f64>, WorkError> {
        let target = ColumnValues::by_name(batch, &self.target, self.target_type)?;
        if self.task == Task::Classification {
            return target.labels(rows, |label| self.code_of(label).map(f64::from));
        }
        let mut y = vec![0.0; rows.len()];
        target.numbers(rows, &mut y);
        Ok(y)
    }

    /// Gives a profile without features those of `matrix`, each row of which must have a target. `rows` are the profile's
    /// training rows, and `y` their [targets](Self::target_values).
    ///
    /// The result is that of dense columns, except for the rounding of means and spreads, which trees do not use.
    pub(crate) fn set_sparse_features(
        &mut self,
        names: &[String],
        matrix: &SparseMatrix,
        rows: &[usize],
        y: &[f64],
    ) {
        let columns = matrix.transposed(rows);
        let profile = |(feature, name): (usize, &String)| {
            let missing = columns.entries(feature).filter(|(_, value)| value.is_nan());
            let missing_targets = Vec::from_iter(missing.map(|(position, _)| y[position]));
            let (_, stored) = columns.row(feature);
            let moments = Moments::of_sparse(stored, rows.len());
            FeatureProfile {
                name: name.clone(),
                r#type: ColumnType::Float,
                blank: self.targets.with_values(&missing_targets),
                values: FeatureValues::Numbers(moments),
            }
        };
        self.features = names.iter().enumerate().map(profile).collect();
        self.sample.set_sparse_features(matrix);
    }
}
