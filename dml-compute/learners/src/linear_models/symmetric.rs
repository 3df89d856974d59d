//! Symmetric matrices for least squares: sums of outer products (see also [`super::panel`]) and a Cholesky
//! solver that tolerates rank deficiency.
//!
//! All loops run in a fixed order, so results are bit-identical on every CPU. Inner loops run over contiguous
//! memory so that they vectorize. Sources: Golub and Van Loan, "Matrix Computations" (2013), 4.2 (Cholesky),
//! 3.5.3 (iterative refinement); van der Sluis 1969 (scaling to a unit diagonal).

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{WorkError, interface::learner::Interrupt};

/// Number of partial sums per dot product.
const LANES: usize = 4;

/// Value added to the unit diagonal of the scaled matrix before factoring. Singular directions get
/// approximately the minimum-norm solution, and iterative refinement removes the bias from the others.
const JITTER: f64 = 1e-9;

/// Number of iterative refinement steps; enough for eigenvalues as small as the jitter.
const REFINEMENTS: usize = 8;

/// A symmetric matrix, stored as its upper triangle in row-major order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SymmetricMatrix {
    order: usize,
    #[serde(deserialize_with = "crate::interface::memory::exact::vec")]
    upper: Vec<f64>,
}

/// Consecutive rows of a [`SymmetricMatrix`].
pub(crate) struct Band<'a> {
    order: usize,
    pub(crate) rows: Range<usize>,
    cells: &'a mut [f64],
}

impl Band<'_> {
    /// Returns row `i` of the matrix from column `j` onward. Requires `j >= i`.
    pub(super) fn row_mut(&mut self, i: usize, j: usize) -> &mut [f64] {
        let first = row_start(self.order, i) - row_start(self.order, self.rows.start) + (j - i);
        &mut self.cells[first..first + self.order - j]
    }
}

/// Returns the position of row `i`'s diagonal element in an upper triangle.
fn row_start(order: usize, i: usize) -> usize {
    i * (2 * order + 1 - i) / 2
}

impl SymmetricMatrix {
    /// Creates a zero matrix.
    pub fn zero(order: usize) -> Self {
        Self { order, upper: vec![0.0; order * (order + 1) / 2] }
    }

    /// Returns the number of rows, which is also the number of columns.
    pub fn order(&self) -> usize {
        self.order
    }

    /// Returns `true` if both have the same order and the same number of stored elements.
    pub fn has_same_shape(&self, other: &Self) -> bool {
        (self.order, self.upper.len()) == (other.order, other.upper.len())
    }

    /// Returns `true` if every element is finite.
    pub fn is_finite(&self) -> bool {
        self.upper.iter().all(|v| v.is_finite())
    }

    /// Returns the element in row `i` and column `j`.
    pub fn at(&self, i: usize, j: usize) -> f64 {
        self.upper[self.index(i.min(j), i.max(j))]
    }

    /// Returns a mutable reference to the element in row `i` and column `j`.
    pub fn at_mut(&mut self, i: usize, j: usize) -> &mut f64 {
        let index = self.index(i.min(j), i.max(j));
        &mut self.upper[index]
    }

    /// Splits the matrix into bands of `rows` consecutive rows.
    pub(super) fn bands_mut(&mut self, rows: usize) -> impl Iterator<Item = Band<'_>> {
        let order = self.order;
        let mut rest = self.upper.as_mut_slice();
        (0..order).step_by(rows.max(1)).map(move |first| {
            let rows = first..order.min(first + rows);
            let len = row_start(order, rows.end) - row_start(order, first);
            Band { order, rows, cells: rest.split_off_mut(..len).unwrap_or_default() }
        })
    }

    /// Adds another matrix of the same order.
    pub fn add(&mut self, other: &Self) {
        self.upper.iter_mut().zip(&other.upper).for_each(|(a, b)| *a += b);
    }

    /// Adds `weight * row * row'`.
    pub fn add_outer_product(&mut self, row: &[f64], weight: f64) {
        let mut rest = self.upper.as_mut_slice();
        for i in 0..self.order {
            let (cells, below) = rest.split_at_mut(self.order - i);
            let factor = weight * row[i];
            cells.iter_mut().zip(&row[i..]).for_each(|(cell, value)| *cell += factor * value);
            rest = below;
        }
    }

    /// Returns the matrix-vector product.
    pub fn mul_vec(&self, v: &[f64]) -> Vec<f64> {
        let mut out = vec![0.0; self.order];
        for i in 0..self.order {
            let row = self.row(i);
            out[i] += dot(row, &v[i..]);
            out[i + 1..].iter_mut().zip(&row[1..]).for_each(|(o, a)| *o += a * v[i]);
        }
        out
    }

    /// Solves `self * x = b` for a positive semidefinite matrix, approximately if no exact solution exists.
    /// Unknowns with a zero diagonal element are set to zero. Returns `None` if the values are not finite.
    pub fn solve(&self, b: &[f64]) -> Option<Vec<f64>> {
        self.solve_all(&[b.to_vec()], Interrupt::NEVER).ok()??.pop()
    }

    /// Runs [`Self::solve`] for several right-hand sides with one factorization.
    pub(super) fn solve_all(
        &self,
        sides: &[Vec<f64>],
        interrupt: Interrupt,
    ) -> Result<Option<Vec<Vec<f64>>>, WorkError> {
        if !self.is_finite() {
            return Ok(None);
        }
        let (scaled, scale) = self.scaled();
        let factor = (0..8).find_map(|attempt| {
            let jitter = (0..attempt).fold(JITTER, |jitter, _| jitter * 100.0);
            scaled.clone().cholesky(jitter, interrupt).transpose()
        });
        let Some(factor) = factor.transpose()? else { return Ok(None) };
        let solve = |b: &Vec<f64>| {
            let b: Vec<f64> = b.iter().zip(&scale).map(|(b, s)| b * s).collect();
            let mut x = factor.cholesky_solve(&b);
            for _ in 0..REFINEMENTS {
                interrupt.check()?;
                let residual: Vec<f64> = b.iter().zip(scaled.mul_vec(&x)).map(|(b, ax)| b - ax).collect();
                x.iter_mut().zip(factor.cholesky_solve(&residual)).for_each(|(x, d)| *x += d);
            }
            x.iter_mut().zip(&scale).for_each(|(x, s)| *x *= s);
            Ok(x.iter().all(|v| v.is_finite()).then_some(x))
        };
        sides.iter().map(solve).collect()
    }

    /// Returns up to `limit` columns that are not (nearly) linear combinations of earlier columns.
    pub(super) fn independent_columns(
        &self,
        limit: usize,
        interrupt: Interrupt,
    ) -> Result<Vec<usize>, WorkError> {
        let (scaled, scale) = self.scaled();
        let mut kept: Vec<usize> = Vec::new();
        let mut rows: Vec<Vec<f64>> = Vec::new();
        for j in (0..self.order).filter(|&j| scale[j] > 0.0) {
            interrupt.check()?;
            let mut row = Vec::with_capacity(kept.len() + 1);
            for (k, other) in kept.iter().zip(&rows) {
                row.push((scaled.at(*k, j) - dot(&row, other)) / other[row.len()]);
            }
            let pivot = scaled.at(j, j) - dot(&row, &row);
            if pivot > 1e-8 && kept.len() < limit {
                row.push(pivot.sqrt());
                kept.push(j);
                rows.push(row);
            }
        }
        Ok(kept)
    }

    fn index(&self, i: usize, j: usize) -> usize {
        row_start(self.order, i) + (j - i)
    }

    fn row(&self, i: usize) -> &[f64] {
        let start = self.index(i, i);
        &self.upper[start..start + self.order - i]
    }

    /// Returns the matrix scaled to a unit diagonal, and the scale factors. A zero diagonal element has
    /// factor 0.
    fn scaled(&self) -> (Self, Vec<f64>) {
        let scale_of = |d: f64| if d > 1e-280 { 1.0 / d.sqrt() } else { 0.0 };
        let scale: Vec<f64> = (0..self.order).map(|i| scale_of(self.at(i, i))).collect();
        let mut scaled = Self::zero(self.order);
        for i in 0..self.order {
            for j in i..self.order {
                *scaled.at_mut(i, j) = if i == j { 1.0 } else { self.at(i, j) * scale[i] * scale[j] };
            }
        }
        (scaled, scale)
    }

    /// Returns the upper Cholesky factor after adding `jitter` to the diagonal, or `None` if that matrix is
    /// not positive definite.
    fn cholesky(mut self, jitter: f64, interrupt: Interrupt) -> Result<Option<Self>, WorkError> {
        for k in 0..self.order {
            interrupt.check()?;
            let start = self.index(k, k);
            let (head, mut rest) = self.upper.split_at_mut(start + self.order - k);
            let pivots = &mut head[start..];
            let pivot = pivots[0] + jitter;
            if !(pivot > 0.0 && pivot.is_finite()) {
                return Ok(None);
            }
            let root = pivot.sqrt();
            pivots[0] = root;
            pivots[1..].iter_mut().for_each(|v| *v /= root);
            for i in 1..pivots.len() {
                let (row, below) = rest.split_at_mut(pivots.len() - i);
                let factor = pivots[i];
                row.iter_mut().zip(&pivots[i..]).for_each(|(v, p)| *v -= factor * p);
                rest = below;
            }
        }
        Ok(Some(self))
    }

    /// Solves `u' u x = b`, where `self` is the upper Cholesky factor `u`.
    fn cholesky_solve(&self, b: &[f64]) -> Vec<f64> {
        let mut x = b.to_vec();
        for k in 0..self.order {
            let row = self.row(k);
            x[k] /= row[0];
            let known = x[k];
            x[k + 1..].iter_mut().zip(&row[1..]).for_each(|(x, u)| *x -= u * known);
        }
        for k in (0..self.order).rev() {
            let row = self.row(k);
            x[k] = (x[k] - dot(&row[1..], &x[k + 1..])) / row[0];
        }
        x
    }
}

/// Returns the dot product over the length of the shorter slice. The summation order depends only on that
/// length.
pub fn dot(a: &[f64], b: &[f64]) -> f64 {
    let n = a.len().min(b.len());
    let a = a[..n].chunks_exact(LANES);
    let b = b[..n].chunks_exact(LANES);
    let tail: f64 = a.remainder().iter().zip(b.remainder()).map(|(a, b)| a * b).sum();
    let mut lanes = [0.0; LANES];
    for (a, b) in a.zip(b) {
        lanes.iter_mut().zip(a.iter().zip(b)).for_each(|(lane, (a, b))| *lane += a * b);
    }
    (lanes[0] + lanes[1]) + (lanes[2] + lanes[3]) + tail
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Sums the rows' outer products naively.
    fn naive(rows: &[Vec<f64>], order: usize) -> Vec<Vec<f64>> {
        let cell = |i: usize, j: usize| rows.iter().map(|row| row[i] * row[j]).sum();
        (0..order).map(|i| (0..order).map(|j| cell(i, j)).collect()).collect()
    }

    fn gram(rows: &[Vec<f64>], order: usize) -> SymmetricMatrix {
        let mut sum = SymmetricMatrix::zero(order);
        rows.iter().for_each(|row| sum.add_outer_product(row, 1.0));
        sum
    }

    fn rows() -> impl Strategy<Value = Vec<Vec<f64>>> {
        (1usize..7, 1usize..30).prop_flat_map(|(width, n)| {
            proptest::collection::vec(proptest::collection::vec(-3.0..3.0f64, width), n)
        })
    }

    proptest! {
        #[test]
        fn products_match_the_naive_implementation(rows in rows()) {
            let order = rows[0].len();
            let sum = gram(&rows, order);
            let naive = naive(&rows, order);
            let v: Vec<f64> = (0..order).map(|i| i as f64 - 1.5).collect();
            let product = sum.mul_vec(&v);
            for i in 0..order {
                for (j, expected) in naive[i].iter().enumerate() {
                    prop_assert!((sum.at(i, j) - expected).abs() < 1e-9);
                }
                let expected: f64 = naive[i].iter().zip(&v).map(|(a, b)| a * b).sum();
                prop_assert!((product[i] - expected).abs() < 1e-9);
            }
        }

        #[test]
        fn rank_deficient_systems_are_solved(rows in rows(), x in proptest::collection::vec(-3.0..3.0f64, 7)) {
            let order = rows[0].len();
            // A duplicated column makes the matrix singular; b is in its range.
            let rows: Vec<Vec<f64>> = rows.into_iter().map(|mut row| { row.push(row[0]); row }).collect();
            let a = gram(&rows, order + 1);
            let b = a.mul_vec(&x[..order + 1]);
            let solution = a.solve(&b).expect("finite");
            let size = 1.0 + b.iter().fold(0.0f64, |m, v| m.max(v.abs()));
            for (left, right) in a.mul_vec(&solution).iter().zip(&b) {
                prop_assert!((left - right).abs() < 1e-6 * size, "{left} {right}");
            }
            let apart = (solution[0] - solution[order]).abs();
            prop_assert!(apart < 1e-3 * (1.0 + solution[0].abs()), "duplicate columns get equal weights: {solution:?}");
        }
    }

    #[test]
    fn dependent_columns_are_found() {
        let rows: Vec<Vec<f64>> = (0..20)
            .map(|i| {
                let a = f64::from(i % 5) - 2.0;
                let b = f64::from(i % 3) - 1.0;
                vec![a, 2.0 * a, 0.0, b, a - b, f64::from(i * i % 7)]
            })
            .collect();
        assert_eq!(gram(&rows, 6).independent_columns(9, Interrupt::NEVER).unwrap(), [0, 3, 5]);
        assert_eq!(gram(&rows, 6).independent_columns(2, Interrupt::NEVER).unwrap(), [0, 3]);
    }

    #[test]
    fn infinity_has_no_solution() {
        let mut a = SymmetricMatrix::zero(2);
        *a.at_mut(0, 0) = f64::INFINITY;
        *a.at_mut(1, 1) = f64::NAN;
        *a.at_mut(0, 1) = f64::NAN;
        assert!(!a.is_finite());
        assert_eq!(a.solve(&[f64::NAN, 1.0]), None);
        assert_eq!(SymmetricMatrix::zero(2).solve(&[1.0, 1.0]), Some(vec![0.0, 0.0]));
    }
}
