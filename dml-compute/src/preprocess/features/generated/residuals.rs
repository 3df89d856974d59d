//! Scores a grouping of the sampled rows by how much of the residual error it explains in cross-validation.

use super::sample::{SearchSample, output};
use crate::{learner::INNER_FOLDS, preprocess::features::fit::CATEGORY_SMOOTHING};

/// The approximate number of values from which quantiles are estimated.
const QUANTILE_VALUES: usize = 512;

/// The shrinkage of the out-of-fold predictions that are scored. Without it, a weak effect would not outweigh its noise.
const SCORING_STEP: f64 = 0.5;

/// An assignment of each sampled row to a cell.
#[derive(Clone)]
pub(super) struct Partition {
    pub(super) cells: usize,
    pub(super) of_row: Vec<u32>,
}

impl Partition {
    /// Divides numbers at their quantiles. Those that are not finite share one more cell.
    pub(super) fn by_quantiles(values: &[f64]) -> Self {
        let bins = (values.len().isqrt() / 2).clamp(8, 32);
        let step = values.len().div_ceil(QUANTILE_VALUES).max(1);
        let mut sorted: Vec<f64> =
            values.iter().step_by(step).copied().filter(|value| value.is_finite()).collect();
        sorted.sort_unstable_by(f64::total_cmp);
        let bounds: Vec<f64> =
            (1..bins).filter_map(|bin| sorted.get(bin * sorted.len() / bins).copied()).collect();
        let bin = |value: f64| {
            if value.is_finite() { bounds.partition_point(|bound| *bound < value) } else { bins }
        };
        Self { cells: bins + 1, of_row: values.iter().map(|value| bin(*value) as u32).collect() }
    }

    /// Divides each cell by the cells of `other`.
    pub(super) fn cross(mut self, other: &Self) -> Self {
        for (cell, inner) in self.of_row.iter_mut().zip(&other.of_row) {
            *cell = *cell * other.cells as u32 + inner;
        }
        self.cells *= other.cells;
        self
    }
}

/// The part of one output that is not yet explained.
#[derive(Clone)]
pub(super) struct Residuals<'a> {
    sample: &'a SearchSample,
    values: Vec<f64>,
}

/// The total weight and the weighted sum of some residuals.
type Sums = (f64, f64);

fn total(folds: &[Sums; INNER_FOLDS]) -> Sums {
    folds.iter().fold((0.0, 0.0), |all, fold| (all.0 + fold.0, all.1 + fold.1))
}

impl<'a> Residuals<'a> {
    /// Returns the residuals of the output's mean.
    pub(super) fn new(sample: &'a SearchSample, class: Option<u32>) -> Self {
        let mut values: Vec<f64> = sample.y.iter().map(|y| output(*y, class)).collect();
        let sum: f64 = values.iter().zip(&sample.weights).map(|(value, weight)| value * weight).sum();
        let mean = sum / values.len() as f64;
        values.iter_mut().for_each(|value| *value -= mean);
        Self { sample, values }
    }

    pub(super) fn mean_square(&self) -> f64 {
        let squares =
            self.values.iter().zip(&self.sample.weights).map(|(value, weight)| weight * value * value);
        squares.sum::<f64>() / self.values.len() as f64
    }

    fn sums(&self, partition: &Partition) -> Vec<[Sums; INNER_FOLDS]> {
        let mut sums = vec![[(0.0, 0.0); INNER_FOLDS]; partition.cells];
        for (row, cell) in partition.of_row.iter().enumerate() {
            let weight = self.sample.weights[row];
            let fold = &mut sums[*cell as usize][self.sample.folds[row]];
            fold.0 += weight;
            fold.1 += weight * self.values[row];
        }
        sums
    }

    /// Returns the decrease in the sum of squares if each row is predicted from its cell's rows in the other folds.
    pub(super) fn gain(&self, partition: &Partition) -> f64 {
        let mut gain = 0.0;
        for folds in self.sums(partition) {
            let (all_weight, all_sum) = total(&folds);
            for (weight, sum) in folds {
                let predicted = SCORING_STEP * (all_sum - sum) / (all_weight - weight + CATEGORY_SMOOTHING);
                gain += predicted * (2.0 * sum - weight * predicted);
            }
        }
        gain
    }

    /// Subtracts `step` times the smoothed mean of each cell, and returns the decrease in the sum of squares.
    pub(super) fn absorb(&mut self, partition: &Partition, step: f64) -> f64 {
        let mut decrease = 0.0;
        let mut shifts = Vec::with_capacity(partition.cells);
        for (weight, sum) in self.sums(partition).iter().map(total) {
            let shift = step * sum / (weight + CATEGORY_SMOOTHING);
            decrease += shift * (2.0 * sum - weight * shift);
            shifts.push(shift);
        }
        self.values
            .iter_mut()
            .zip(&partition.of_row)
            .for_each(|(value, cell)| *value -= shifts[*cell as usize]);
        decrease
    }
}
