//! CART trees, as used by decision trees and forests. Each tree predicts the target directly: its leaves hold
//! means for regression and class probabilities for classification (Breiman et al. 1984, "Classification and
//! Regression Trees").

use dml_core::Task;

use crate::{
    Fit, WorkError,
    trees::{
        binning::{binned::BinnedTable, bins::Bins},
        footprint::CartSize,
        growth::grow::{SplitSampling, TreeGrower, TreeLimits},
        histograms::{
            stats::{GradientStats, PackedClassCounts, SplitStats, WideClassCounts, max_magnitude},
            weighted_stats::{WeightedClasses, WeightedResiduals, quantize_weights},
        },
        interrupt::Interrupt,
        stored::tree::Tree,
    },
};

/// The inputs that all trees of a work unit share.
pub(crate) struct CartGrower<'a> {
    bins: &'a Bins,
    table: &'a BinnedTable,
    target: CartTarget,
    /// The quantized weight of each row, if the rows are weighted.
    row_weights: Option<Vec<u32>>,
    limits: TreeLimits,
    /// True if the trees are built in the compact form.
    compact: bool,
    interrupt: &'a Interrupt<'a>,
}

/// The target that the trees of a fit are trained on.
enum CartTarget {
    /// The mean target, and each row's difference from it.
    Regression { mean: f64, residuals: Vec<f64> },
    /// The weight of each class, and the class of each row.
    Classification { weights: Vec<f64>, rows: Vec<u32> },
}

impl CartTarget {
    fn new(fit: &Fit, table: &BinnedTable) -> Self {
        match fit.task {
            Task::Regression => {
                let mean = mean(&table.y);
                Self::Regression { mean, residuals: table.y.iter().map(|y| y - mean).collect() }
            }
            Task::Classification => {
                let mut weights = fit.class_weights();
                weights.resize(fit.classes.max(1), 1.0);
                let count = weights.len();
                Self::Classification {
                    weights,
                    rows: table.y.iter().map(|&y| class_index(y, count)).collect(),
                }
            }
        }
    }
}

impl<'a> CartGrower<'a> {
    pub(crate) fn new(
        fit: &Fit,
        bins: &'a Bins,
        table: &'a BinnedTable,
        size: &CartSize,
        interrupt: &'a Interrupt<'a>,
    ) -> Self {
        let target = CartTarget::new(fit, table);
        let limits = size.binding_limits();
        Self { bins, table, target, row_weights: None, limits, compact: size.may_be_compact(), interrupt }
    }

    /// Sets the weight of each row. Weights affect the splits and the leaf values, but not the limits on rows.
    pub(crate) fn with_row_weights(self, weights: Option<Vec<f64>>) -> Self {
        Self { row_weights: weights.map(|weights| quantize_weights(&weights)), ..self }
    }

    /// Grows a tree, using several threads if `parallel` is set. `counts` has each row's multiplicity in a bootstrap
    /// sample.
    pub(crate) fn grow(
        &self,
        sampling: SplitSampling,
        counts: Option<&[u32]>,
        parallel: bool,
    ) -> Result<Tree, WorkError> {
        let count = |row: usize| counts.map_or(1, |counts| counts[row]);
        let mut rows = Vec::with_capacity(self.table.rows());
        rows.extend((0..self.table.rows() as u32).filter(|&row| count(row as usize) > 0));
        self.interrupt.check()?;
        match (&self.target, &self.row_weights) {
            (CartTarget::Regression { mean, residuals }, Some(row_weights)) => {
                let stats = WeightedResiduals::new(*mean, residuals, row_weights, count);
                self.grow_on(&stats, rows, sampling, parallel)
            }
            (CartTarget::Classification { weights, rows: classes }, Some(row_weights)) => {
                let stats = WeightedClasses::new(weights, classes, row_weights, count);
                self.grow_on(&stats, rows, sampling, parallel)
            }
            (CartTarget::Regression { mean, residuals }, None) => {
                let stats = GradientStats::squared_error(residuals, count).with_offset(*mean);
                self.grow_on(&stats, rows, sampling, parallel)
            }
            (CartTarget::Classification { weights, rows: classes }, None) => {
                let weighted = classes.iter().enumerate().map(|(row, &class)| (class, count(row)));
                match weights[..] {
                    [a, b] => {
                        self.grow_on(&PackedClassCounts::new([a, b], weighted), rows, sampling, parallel)
                    }
                    [a, b, c] => {
                        self.grow_on(&PackedClassCounts::new([a, b, c], weighted), rows, sampling, parallel)
                    }
                    _ => self.grow_on(
                        &WideClassCounts::new(weights.clone(), weighted),
                        rows,
                        sampling,
                        parallel,
                    ),
                }
            }
        }
    }

    fn grow_on<S: SplitStats>(
        &self,
        stats: &S,
        rows: Vec<u32>,
        sampling: SplitSampling,
        parallel: bool,
    ) -> Result<Tree, WorkError> {
        let Self { bins, table, limits, interrupt, compact, .. } = *self;
        Ok(TreeGrower { bins, table, stats, limits, sampling, parallel, interrupt }.grow(rows, compact)?.tree)
    }
}

/// Converts a target value to an index among `count` classes.
pub(crate) fn class_index(y: f64, count: usize) -> u32 {
    (y as u32).min(count as u32 - 1)
}

/// Returns the mean, even if the sum would overflow a float.
pub(crate) fn mean(values: &[f64]) -> f64 {
    let magnitude = max_magnitude(values.iter().copied());
    if magnitude == 0.0 {
        return 0.0;
    }
    let (_, exponent) = libm::frexp(magnitude.min(f64::MAX));
    let sum = values.iter().map(|&value| libm::ldexp(value, -exponent)).sum::<f64>();
    libm::ldexp(sum / values.len() as f64, exponent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn means_do_not_overflow() {
        assert_eq!(mean(&[1.0, 2.0, 6.0]), 3.0);
        assert_eq!(mean(&[f64::MAX, f64::MAX]), f64::MAX);
        assert_eq!(mean(&[1e-320, 3e-320]), 2e-320);
        assert_eq!(mean(&[0.0, -0.0]), 0.0);
    }
}
