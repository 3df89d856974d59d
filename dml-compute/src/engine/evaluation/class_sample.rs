//! A sample of the test rows that keeps enough of each rare class, and that each work unit can draw on its own.

use std::ops::Range;

use dml_core::rng;

use super::evaluate::LabeledChunk;
use crate::preprocess::class_rates::class_rates;

/// The probabilities with which test rows are sampled.
pub(crate) struct ClassSample {
    fraction: f64,
    /// The probability for each class, or empty if it is `fraction` for all rows.
    rates: Vec<f64>,
}

impl ClassSample {
    /// Creates a sample of `fraction` of the rows. It is uniform unless `class_rows` shows a rare class.
    pub(crate) fn new(fraction: f64, class_rows: &[f64]) -> Self {
        let rates = class_rates(fraction, class_rows);
        Self { fraction, rates: if rates.iter().any(|rate| *rate > fraction) { rates } else { Vec::new() } }
    }

    /// Returns `true` if the classes have different probabilities.
    pub(super) fn is_stratified(&self) -> bool {
        !self.rates.is_empty()
    }

    fn rate(&self, truth: f64) -> f64 {
        self.rates.get(truth as usize).copied().unwrap_or(self.fraction)
    }

    /// Returns the sampled test rows among `rows`.
    pub(super) fn rows(&self, chunk: &LabeledChunk, rows: Range<usize>, seed: u64) -> Vec<usize> {
        if !self.is_stratified() {
            return chunk.sample(rows, true, seed, self.fraction);
        }
        let mut sampled = chunk.sample(rows, true, seed, 1.0);
        sampled
            .retain(|row| rng::uniform(seed, chunk.first_row + *row as u64) < self.rate(chunk.truth[*row]));
        sampled
    }

    /// Returns `true` if a uniform sample would have this row too.
    pub(super) fn is_uniformly_sampled(&self, chunk: &LabeledChunk, row: usize, seed: u64) -> bool {
        rng::uniform(seed, chunk.first_row + row as u64) < self.fraction
    }

    /// Returns the weight of a sampled row: its sample weight, reduced as far as its class is overrepresented.
    pub(super) fn weight(&self, chunk: &LabeledChunk, row: usize) -> f64 {
        chunk.splitter.weight(row) * (self.fraction / self.rate(chunk.truth[row]))
    }
}
