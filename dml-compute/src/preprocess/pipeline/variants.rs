//! Encodes variants of one row that differ only in a free text.

use arrow_array::{Array, StringArray};
use ndarray::Array2;

use super::Pipeline;
use crate::{
    preprocess::{features::Derived, prepare::ColumnValues},
    table::ColumnView,
};

impl Pipeline {
    /// Returns `true` if the feature at this index is encoded by its words or n-grams.
    pub(crate) fn reads_words(&self, feature: usize) -> bool {
        let is_of_words = |derived: &Derived| matches!(derived, Derived::Words(_) | Derived::Ngrams(_));
        self.derived.get(feature).is_some_and(|all| all.iter().any(is_of_words))
    }

    /// Returns a copy of an `encoded` row for each of `texts`, with that text as the value of `feature`.
    pub(crate) fn encode_variants(
        &self,
        encoded: &[f64],
        feature: usize,
        texts: &StringArray,
    ) -> Array2<f64> {
        let rows = Vec::from_iter(0..texts.len());
        let width = encoded.len();
        let mut cells = encoded.repeat(rows.len());
        // Without words, the feature is a category or unused, and all variants keep the row's own value.
        if self.reads_words(feature) {
            let mut columns = vec![0.0; rows.len() * self.feature_width(feature)];
            self.write_feature(
                feature,
                &ColumnValues::Column(ColumnView::Text(texts)),
                &rows,
                &[],
                &mut columns,
            );
            let first: usize = (0..feature).map(|earlier| self.feature_width(earlier)).sum();
            for (at, value) in columns.into_iter().enumerate() {
                let column = first + at / rows.len();
                cells[(at % rows.len()) * width + column] = value;
            }
            self.write_generated(&mut cells, width, &[]);
        }
        Array2::from_shape_vec((rows.len(), width), cells).expect("every row has one cell per column")
    }
}
