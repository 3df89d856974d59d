//! Sample weights in fixed point, and effective sample sizes.
//!
//! Weights are integers, so weighted counts are exact and merge in any order. An unweighted row has the weight 1.

use serde::{Deserialize, Serialize};

/// The integer weight of a row whose sample weight is the mean.
const MEAN_WEIGHT: f64 = (1 << 24) as f64;

/// Converts sample weights to integers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WeightScale {
    mean: f64,
}

impl WeightScale {
    /// Maximum sum of all weights, as a multiple of the mean that the scale was created with.
    pub(crate) const MAX_TOTAL: f64 = (1_u64 << 38) as f64;

    /// Creates the scale for weights with this positive mean.
    pub(crate) fn new(mean: f64) -> Self {
        Self { mean }
    }

    /// Returns the weight of one row. No weight is rounded to 0.
    pub(crate) fn row(self, weight: f64) -> Weight {
        let sum = ((weight / self.mean * MEAN_WEIGHT).round() as u64).max(1);
        Weight { rows: 1, sum, squares: u128::from(sum) * u128::from(sum) }
    }
}

/// The total weight of some rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Weight {
    pub(super) rows: u64,
    pub(crate) sum: u64,
    squares: u128,
}

impl Weight {
    /// Returns the weight of rows that have no sample weights.
    pub(crate) fn unweighted(rows: u64) -> Self {
        Self { rows, sum: rows, squares: rows.into() }
    }

    /// Returns the weight of `count` copies of these rows.
    pub(crate) fn repeated(self, count: u32) -> Self {
        let count = u64::from(count);
        Self { rows: self.rows * count, sum: self.sum * count, squares: self.squares * u128::from(count) }
    }

    /// Returns the same weight, counted as this many rows in a confusion matrix.
    pub(crate) fn counted_as(self, rows: u64) -> Self {
        Self { rows, ..self }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.rows += other.rows;
        self.sum += other.sum;
        self.squares += other.squares;
    }

    /// Returns the number of unweighted rows whose mean is as precise as the weighted mean of these (Kish 1965, "Survey
    /// sampling").
    pub(crate) fn effective_rows(self) -> f64 {
        self.sum as f64 / self.per_effective_row()
    }

    /// Returns the weight that counts as one effective row.
    pub(super) fn per_effective_row(self) -> f64 {
        if self.sum == 0 { 1.0 } else { self.squares as f64 / self.sum as f64 }
    }
}

/// Weighted sums of a per-row loss.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct MeanLoss {
    sum: f64,
    squares: f64,
}

impl MeanLoss {
    pub(super) fn record(&mut self, loss: f64, weight: Weight) {
        let weighted = loss * weight.sum as f64;
        self.add(Self { sum: weighted, squares: weighted * loss });
    }

    pub(super) fn add(&mut self, next: Self) {
        self.sum += next.sum;
        self.squares += next.squares;
    }

    /// Returns the mean loss and its sampling variance, given the weight of all recorded rows.
    pub(super) fn estimate(self, total: Weight) -> (f64, f64) {
        let mean = self.sum / total.sum as f64;
        let variance = self.squares / total.sum as f64 - mean * mean;
        (mean, variance / (total.effective_rows() - 1.0))
    }
}
