//! A sample of predictions and targets for plotting.
//!
//! It keeps the rows with the smallest hashes, so it does not depend on how rows are partitioned (bottom-k
//! sampling; Cohen and Kaplan 2007, "Summarizing data using bottom-k sketches").

use std::collections::BTreeMap;

use dml_core::rng;
use serde::{Deserialize, Serialize};

/// Sample size: enough to show the shape, and small enough to plot.
const SIZE: usize = 500;

/// Actual and predicted values, keyed by row hash and row number.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct PredictionSample(BTreeMap<(u64, u64), [f64; 2]>);

impl PredictionSample {
    /// Offers a row to the sample. Non-finite values cannot be plotted and are skipped.
    pub(crate) fn record(&mut self, seed: u64, row: u64, truth: f64, value: f64) {
        let key = (rng::draw(seed, row), row);
        let qualifies = self.0.len() < SIZE || self.0.last_key_value().is_some_and(|(last, _)| key < *last);
        if qualifies && truth.is_finite() && value.is_finite() {
            self.0.insert(key, [truth, value]);
            self.shrink();
        }
    }

    /// Merges the sample of other rows into this one.
    pub(crate) fn add(&mut self, next: Self) {
        self.0.extend(next.0);
        self.shrink();
    }

    fn shrink(&mut self) {
        while self.0.len() > SIZE {
            self.0.pop_last();
        }
    }

    /// Returns the actual and predicted values, rounded for plotting.
    pub(crate) fn points(&self) -> Vec<[f64; 2]> {
        self.0.values().map(|point| point.map(round_for_plot)).collect()
    }
}

/// Rounds to six significant digits.
pub(super) fn round_for_plot(value: f64) -> f64 {
    format!("{value:.5e}").parse().unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn sample_does_not_depend_on_partitioning(rows in 1u64..1500, cut in 0u64..1500) {
            let sample = |range: std::ops::Range<u64>| {
                let mut sample = PredictionSample::default();
                range.for_each(|row| sample.record(5, row, row as f64, 0.5));
                sample
            };
            let cut = cut.min(rows);
            let mut back = sample(cut..rows);
            back.add(sample(0..cut));
            prop_assert_eq!(&back, &sample(0..rows));
            prop_assert_eq!(back.points().len() as u64, rows.min(SIZE as u64));
        }
    }

    #[test]
    fn points_are_rounded_and_finite() {
        let mut sample = PredictionSample::default();
        sample.record(0, 0, f64::NAN, 1.0);
        sample.record(0, 1, 1.0, f64::INFINITY);
        sample.record(0, 2, 1.0 / 3.0, -123_456_789.0);
        assert_eq!(sample.points(), [[0.333_333, -123_457_000.0]]);
    }
}
