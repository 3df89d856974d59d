//! The generated columns of a [`Pipeline`], which follow the columns of all features and are computed from them.

use ndarray::Array2;

use super::Pipeline;
use crate::preprocess::features::generated::Generated;

impl Pipeline {
    pub(crate) fn generated(&self) -> &[Generated] {
        self.sections.generated.as_deref().unwrap_or_default()
    }

    /// Returns a copy with these generated columns.
    pub(crate) fn with_generated(&self, generated: Vec<Generated>) -> Self {
        let mut pipeline = self.clone();
        pipeline.sections.generated = (!generated.is_empty()).then_some(generated);
        pipeline
    }

    /// Returns the number of encoded columns that are not generated.
    pub(super) fn base_width(&self) -> usize {
        (0..self.columns.len()).map(|feature| self.feature_width(feature)).sum()
    }

    /// Returns the indices of the features that an encoded column comes from. They share its importance equally.
    pub(crate) fn sources(&self, encoded: usize) -> Vec<usize> {
        let generated = encoded.checked_sub(self.base_width()).and_then(|at| self.generated().get(at));
        let inputs = generated.map_or_else(|| vec![encoded], Generated::inputs);
        inputs.into_iter().map(|column| self.base_source(column)).collect()
    }

    /// Adds the importance of each generated column to the sums of its features.
    pub(super) fn share_importance(&self, importance: &[f64], sums: &mut [f64]) {
        for (generated, value) in
            self.generated().iter().zip(importance).filter(|(_, value)| value.is_finite())
        {
            let inputs = generated.inputs();
            inputs.iter().for_each(|column| sums[self.base_source(*column)] += value / inputs.len() as f64);
        }
    }

    /// Updates the generated columns of encoded rows after their other columns have changed.
    pub(crate) fn regenerate(&self, x: &mut Array2<f64>) {
        let width = x.ncols();
        self.write_generated(x.as_slice_mut().expect("encoded rows are row-major"), width, &[]);
    }

    /// Writes the generated columns of row-major `cells`. See [`Self::encode_in_folds`] for `folds`.
    pub(super) fn write_generated(&self, cells: &mut [f64], width: usize, folds: &[u8]) {
        let generated = self.generated();
        if generated.is_empty() {
            return;
        }
        for (at, row) in cells.chunks_exact_mut(width).enumerate() {
            let (inputs, outputs) = row.split_at_mut(width - generated.len());
            let fold = folds.get(at).copied().unwrap_or(0);
            outputs.iter_mut().zip(generated).for_each(|(cell, column)| *cell = column.value(inputs, fold));
        }
    }
}
