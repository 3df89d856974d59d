//! The means of the encoded features, against which linear models are explained.

use ndarray::Array1;

use super::{PANEL_ROWS, Pipeline};
use crate::preprocess::prepare::{ColumnValues, Profile};

/// Returns the mean of each encoded feature over a profile's sample. It encodes a few rows at a time, because the
/// whole sample can be large once it is one-hot encoded.
pub(crate) fn sample_means(pipeline: &Pipeline, profile: &Profile) -> Vec<f64> {
    let sample = profile.sample();
    let columns: Vec<_> = (0..pipeline.columns().len())
        .map(|feature| Some(ColumnValues::Sampled(sample.column(feature))))
        .collect();
    let rows: Vec<usize> = (0..sample.rows().len()).collect();
    let mut sums = Array1::<f64>::zeros(pipeline.width());
    for rows in rows.chunks(PANEL_ROWS) {
        for row in pipeline.encode_values(&columns, rows).rows() {
            sums += &row;
        }
    }
    (sums / rows.len().max(1) as f64).to_vec()
}
