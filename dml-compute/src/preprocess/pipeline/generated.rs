//! The generated columns of a [`Pipeline`], which follow the columns of all features and are computed from them.

use ndarray::Array2;

use super::Pipeline;
use crate::preprocess::features::{Derived, generated::Generated};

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

    /// Returns `true` if [`Self::with_codes`] adds a column.
    pub(crate) fn has_many_categories(&self) -> bool {
        self.derived.iter().flatten().any(Derived::has_many_categories)
    }

    /// Returns a copy in which each feature of many categories has one more column, which identifies the category.
    pub(crate) fn with_codes(&self) -> Self {
        let mut pipeline = self.clone();
        pipeline.derived.iter_mut().flatten().for_each(Derived::add_codes);
        pipeline
    }

    /// Returns the columns that [`Self::with_codes`] has added.
    pub(crate) fn code_columns(&self) -> Vec<usize> {
        let mut found = Vec::new();
        let mut end = 0;
        for (column, all) in self.columns.iter().zip(&self.derived) {
            end += column.code.width();
            for derived in all {
                end += derived.width();
                found.extend(derived.has_codes().then(|| end - 1));
            }
        }
        found
    }

    /// Returns the origin of each generated column.
    fn generated_by_column(&self) -> impl Iterator<Item = &Generated> {
        self.generated().iter().flat_map(|generated| std::iter::repeat_n(generated, generated.width()))
    }

    /// Returns the number of generated columns.
    pub(super) fn generated_width(&self) -> usize {
        self.generated().iter().map(Generated::width).sum()
    }

    /// Returns the number of encoded columns that are not generated.
    pub(crate) fn base_width(&self) -> usize {
        (0..self.columns.len()).map(|feature| self.feature_width(feature)).sum()
    }

    /// Returns the indices of the features that an encoded column comes from. They share its importance equally.
    pub(crate) fn sources(&self, encoded: usize) -> Vec<usize> {
        let generated =
            encoded.checked_sub(self.base_width()).and_then(|at| self.generated_by_column().nth(at));
        let inputs = generated.map_or_else(|| vec![encoded], Generated::inputs);
        inputs.into_iter().map(|column| self.base_source(column)).collect()
    }

    /// Adds the importance of each generated column to the sums of its features.
    pub(super) fn share_importance(&self, importance: &[f64], sums: &mut [f64]) {
        for (generated, value) in
            self.generated_by_column().zip(importance).filter(|(_, value)| value.is_finite())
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

    /// Replaces the new codes of row-major `cells`, and writes the generated columns. See [`Self::encode_in_folds`] for `folds`.
    pub(super) fn write_generated(&self, cells: &mut [f64], width: usize, folds: &[u8]) {
        let generated = self.generated();
        if generated.is_empty() {
            return;
        }
        let base_width = width - self.generated_width();
        for (at, row) in cells.chunks_exact_mut(width).enumerate() {
            let (inputs, mut outputs) = row.split_at_mut(base_width);
            self.code_fallbacks().iter().for_each(|fallback| fallback.apply(inputs));
            let fold = folds.get(at).copied().unwrap_or(0);
            for columns in generated {
                columns.write(inputs, fold, outputs.split_off_mut(..columns.width()).unwrap_or_default());
            }
        }
    }
}
