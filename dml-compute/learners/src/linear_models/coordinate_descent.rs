//! Cyclic coordinate descent for a quadratic function with an L1 penalty (Friedman, Hastie, Tibshirani 2010,
//! "Regularization paths for generalized linear models via coordinate descent"). Each coordinate is minimized
//! in turn with the others fixed. Soft thresholding sets weak coordinates to exactly 0.

use super::symmetric::{SymmetricMatrix, dot};
use crate::{WorkError, interface::learner::Interrupt};

/// A solver that minimizes `gradient' d + d' matrix d / 2 + l1' |point|`, where `d` is the displacement from
/// the initial point.
#[derive(Debug, Clone)]
pub struct CoordinateDescent {
    order: usize,
    matrix: Vec<f64>,
    gradient: Vec<f64>,
    l1: Vec<f64>,
    point: Vec<f64>,
}

impl CoordinateDescent {
    /// Starts at `point`, where the quadratic function has the given gradient. `l1` is the penalty of each
    /// coordinate.
    pub fn new(matrix: &SymmetricMatrix, gradient: Vec<f64>, l1: Vec<f64>, point: Vec<f64>) -> Self {
        let order = matrix.order();
        let mut full = Vec::with_capacity(order * order);
        full.extend((0..order).flat_map(|i| (0..order).map(move |j| matrix.at(i, j))));
        Self { order, matrix: full, gradient, l1, point }
    }

    /// Returns the current point.
    pub fn point(&self) -> &[f64] {
        &self.point
    }

    /// Returns the gradient of the quadratic function at the current point.
    pub fn gradient(&self) -> &[f64] {
        &self.gradient
    }

    /// Minimizes each coordinate once. Returns the distance moved, in the norm weighted by the matrix
    /// diagonal.
    pub fn sweep(&mut self) -> f64 {
        let mut moved = 0.0;
        for j in 0..self.order {
            let row = &self.matrix[j * self.order..(j + 1) * self.order];
            // Skip coordinates with no curvature.
            if row[j] <= 1e-280 {
                continue;
            }
            let best = soft_threshold(self.point[j] - self.gradient[j] / row[j], self.l1[j] / row[j]);
            let step = best - self.point[j];
            if step != 0.0 {
                self.point[j] = best;
                self.gradient.iter_mut().zip(row).for_each(|(gradient, cell)| *gradient += step * cell);
                moved += step * step * row[j];
            }
        }
        moved.sqrt()
    }

    /// Sweeps until the movement is negligible relative to the first sweep, at most `max_sweeps` times.
    pub(super) fn converge(&mut self, max_sweeps: usize, interrupt: Interrupt) -> Result<(), WorkError> {
        let first = self.sweep();
        for _ in 1..max_sweeps {
            interrupt.check()?;
            if self.sweep() <= 1e-12 * first {
                break;
            }
        }
        Ok(())
    }

    /// Returns the L1 penalty at the current point.
    pub fn penalty(&self) -> f64 {
        self.l1.iter().zip(&self.point).map(|(l1, value)| l1 * value.abs()).sum()
    }

    /// Returns the dot product of the current point with `other`.
    pub fn dot(&self, other: &[f64]) -> f64 {
        dot(&self.point, other)
    }
}

/// Moves `value` toward 0 by `by`, stopping at 0.
fn soft_threshold(value: f64, by: f64) -> f64 {
    if value > by {
        value - by
    } else if value < -by {
        value + by
    } else {
        0.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// Karush-Kuhn-Tucker conditions: zero is in the subdifferential.
        #[test]
        fn solution_satisfies_the_kkt_conditions(
            rows in proptest::collection::vec(proptest::collection::vec(-3.0..3.0f64, 4), 4..12),
            gradient in proptest::collection::vec(-5.0..5.0f64, 4),
            l1 in 0.0..4.0f64,
        ) {
            let mut matrix = SymmetricMatrix::zero(4);
            rows.iter().for_each(|row| matrix.add_outer_product(row, 1.0));
            (0..4).for_each(|i| *matrix.at_mut(i, i) += 0.1);
            let mut solver = CoordinateDescent::new(&matrix, gradient.clone(), vec![l1, l1, l1, 0.0], vec![0.0; 4]);
            solver.converge(100_000, Interrupt::NEVER).unwrap();
            let product = matrix.mul_vec(solver.point());
            for j in 0..4 {
                prop_assert!((product[j] + gradient[j] - solver.gradient()[j]).abs() < 1e-6);
                let l1 = if j < 3 { l1 } else { 0.0 };
                let gradient = product[j] + gradient[j];
                let value = solver.point()[j];
                let violation = if value == 0.0 { (gradient.abs() - l1).max(0.0) } else { (gradient + l1 * value.signum()).abs() };
                prop_assert!(violation < 1e-5, "{violation}: {:?}", solver.point());
            }
        }
    }
}
