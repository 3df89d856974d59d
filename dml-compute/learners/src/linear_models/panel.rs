//! Cache-blocked matrix kernels over small batches of rows (panels).
//!
//! A table is processed in panels of [`ROWS`] rows. Each sum adds a panel's rows in order, and panels are
//! added in order, so results are bit-identical on every CPU. Many independent sums run side by side, which
//! lets the compiler vectorize them.

use multiversion::multiversion;
use rayon::prelude::*;

use super::symmetric::{Band, SymmetricMatrix};

/// Maximum number of rows in a panel.
pub const ROWS: usize = 64;

/// Tile size for cross-products: `TILE_LEFT` columns by `TILE_RIGHT` columns, so that each loaded value is
/// reused.
const TILE_LEFT: usize = 4;
const TILE_RIGHT: usize = 8;

/// Cross-products of panels wider than this are computed on all threads, in bands of `BAND_ROWS` matrix rows.
pub(super) const MAX_SERIAL_WIDTH: usize = 1024;
const BAND_ROWS: usize = 8 * TILE_LEFT;

/// Number of partial sums per dot product.
const LANES: usize = 4;

/// One value per panel row.
pub type Column = [f64; ROWS];

/// Up to [`ROWS`] rows, padded with zero columns.
#[derive(Debug, Clone)]
pub struct Panel {
    width: usize,
    stride: usize,
    cells: Vec<f64>,
}

impl Panel {
    /// Creates an empty panel.
    pub fn new(width: usize) -> Self {
        let stride = width.max(1).next_multiple_of(TILE_RIGHT);
        Self { width, stride, cells: Vec::with_capacity(ROWS * stride) }
    }

    /// Replaces the contents with `rows` rows, at most [`ROWS`]. `fill` writes each row, given its index.
    pub fn fill(&mut self, rows: usize, fill: impl Fn(usize, &mut [f64])) {
        self.cells.resize(rows.min(ROWS) * self.stride, 0.0);
        let rows = self.cells.chunks_exact_mut(self.stride).enumerate();
        rows.for_each(|(i, row)| fill(i, &mut row[..self.width]));
    }

    /// Replaces the contents with the rows of another panel of the same width, each multiplied by its weight.
    pub fn fill_weighted(&mut self, other: &Self, weights: &Column) {
        self.cells.resize(other.cells.len(), 0.0);
        set_weighted(&mut self.cells, &other.cells, self.stride, weights);
    }

    /// Writes the dot product of each row with `weights` to `sums`.
    pub fn weighted_sums(&self, weights: &[f64], sums: &mut Column) {
        let mut padded = vec![0.0; self.stride];
        padded.iter_mut().zip(&weights[..self.width]).for_each(|(to, weight)| *to = *weight);
        weighted_sums(&self.cells, &padded, sums);
    }

    /// Adds each column's row-weighted sum to the corresponding element of `sums`.
    pub fn add_weighted(&self, weights: &Column, sums: &mut [f64]) {
        let mut partial = vec![0.0; self.stride];
        add_weighted(&self.cells, weights, &mut partial);
        sums.iter_mut().zip(&partial[..self.width]).for_each(|(sum, partial)| *sum += partial);
    }

    /// Adds `left' * right` to a symmetric matrix of the panels' width.
    ///
    /// Only the upper triangle is computed, so the product must be symmetric, as it is for a panel with
    /// itself or with a row-weighted copy. Products between two columns at or after `upto` may be omitted.
    pub fn add_products(left: &Self, right: &Self, upto: usize, sum: &mut SymmetricMatrix) {
        let add = |band| Self::add_band_products(left, right, upto, band);
        if left.width <= MAX_SERIAL_WIDTH {
            sum.bands_mut(left.width).for_each(add);
        } else {
            sum.bands_mut(BAND_ROWS).collect::<Vec<_>>().into_par_iter().with_max_len(1).for_each(add);
        }
    }

    fn add_band_products(left: &Self, right: &Self, upto: usize, mut sum: Band) {
        for i in (sum.rows.start..sum.rows.end.min(upto)).step_by(TILE_LEFT) {
            for j in (i / TILE_RIGHT * TILE_RIGHT..left.width).step_by(TILE_RIGHT) {
                let partial = products(&left.cells, &right.cells, left.stride, i, j);
                for (i, partial) in (i..left.width).zip(&partial) {
                    let partial = &partial[i.saturating_sub(j)..];
                    sum.row_mut(i, j.max(i))
                        .iter_mut()
                        .zip(partial)
                        .for_each(|(sum, product)| *sum += product);
                }
            }
        }
    }
}

// The kernels below are compiled twice: for any CPU, and for AVX2, whose registers hold four values. Both
// versions add in the same order, so their results are bit-identical.

/// Returns the cross-products of the tile that starts at columns `i` and `j`.
#[multiversion(targets("x86_64+avx2"))]
fn products(
    left: &[f64],
    right: &[f64],
    stride: usize,
    i: usize,
    j: usize,
) -> [[f64; TILE_RIGHT]; TILE_LEFT] {
    products_of(left, right, stride, i, j)
}

#[inline(always)]
fn products_of(
    left: &[f64],
    right: &[f64],
    stride: usize,
    i: usize,
    j: usize,
) -> [[f64; TILE_RIGHT]; TILE_LEFT] {
    let mut sums = [[0.0; TILE_RIGHT]; TILE_LEFT];
    for (x, y) in left.chunks_exact(stride).zip(right.chunks_exact(stride)) {
        let (Some(x), Some(y)) = (x[i..].first_chunk::<TILE_LEFT>(), y[j..].first_chunk::<TILE_RIGHT>())
        else {
            break;
        };
        for (sums, x) in sums.iter_mut().zip(x) {
            sums.iter_mut().zip(y).for_each(|(sum, y)| *sum += x * y);
        }
    }
    sums
}

#[multiversion(targets("x86_64+avx2"))]
fn set_weighted(cells: &mut [f64], from: &[f64], stride: usize, weights: &Column) {
    let rows = cells.chunks_exact_mut(stride).zip(from.chunks_exact(stride));
    for ((row, from), weight) in rows.zip(weights) {
        row.iter_mut().zip(from).for_each(|(to, from)| *to = from * weight);
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn weighted_sums(cells: &[f64], weights: &[f64], sums: &mut Column) {
    for (row, sum) in cells.chunks_exact(weights.len()).zip(sums) {
        let mut lanes = [0.0; LANES];
        for (row, weights) in row.as_chunks::<LANES>().0.iter().zip(weights.as_chunks::<LANES>().0) {
            lanes.iter_mut().zip(row.iter().zip(weights)).for_each(|(lane, (x, weight))| *lane += x * weight);
        }
        *sum = (lanes[0] + lanes[2]) + (lanes[1] + lanes[3]);
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn add_weighted(cells: &[f64], weights: &Column, sums: &mut [f64]) {
    for (row, weight) in cells.chunks_exact(sums.len()).zip(weights) {
        sums.iter_mut().zip(row).for_each(|(sum, x)| *sum += x * weight);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_products_equal_the_sum_over_rows() {
        let width = MAX_SERIAL_WIDTH + 13;
        let value = |row: usize, column: usize| crate::testing::noise(row as u64, column as u64);
        let rows: Vec<Vec<f64>> =
            (0..5).map(|row| (0..width).map(|column| value(row, column)).collect()).collect();
        let mut panel = Panel::new(width);
        panel.fill(rows.len(), |row, cells| cells.copy_from_slice(&rows[row]));
        let mut found = SymmetricMatrix::zero(width);
        Panel::add_products(&panel, &panel, width, &mut found);
        let mut expected = SymmetricMatrix::zero(width);
        rows.iter().for_each(|row| expected.add_outer_product(row, 1.0));
        assert!(found == expected);
    }

    fn cell(i: usize, j: usize) -> f64 {
        ((i * 31 + j * 17) % 23) as f64 - 11.0
    }

    fn panel(width: usize, rows: usize, cell: impl Fn(usize, usize) -> f64) -> Panel {
        let mut panel = Panel::new(width);
        // Fill it first to check that old contents do not survive.
        panel.fill(ROWS, |_, row| row.fill(9.0));
        panel.fill(rows, |i, row| row.iter_mut().enumerate().for_each(|(j, value)| *value = cell(i, j)));
        panel
    }

    /// `products_of` is compiled here for the baseline CPU, while `products` dispatches to this CPU's
    /// features.
    #[test]
    fn simd_and_baseline_kernels_are_bit_identical() {
        let panel =
            panel(TILE_RIGHT, ROWS, |i, j| 1.0 / (1.0 + (i * TILE_RIGHT + j) as f64) - j as f64 * 1e-3);
        let bits = |sums: [[f64; TILE_RIGHT]; TILE_LEFT]| sums.map(|sums| sums.map(f64::to_bits));
        let dispatched = products(&panel.cells, &panel.cells, TILE_RIGHT, TILE_LEFT, 0);
        let baseline = products_of(&panel.cells, &panel.cells, TILE_RIGHT, TILE_LEFT, 0);
        assert_eq!(bits(dispatched), bits(baseline));
    }

    #[test]
    fn kernels_match_the_naive_implementation() {
        for (width, rows) in [(0, 3), (1, 1), (3, 60), (4, ROWS), (8, ROWS), (9, 2), (21, 37)] {
            let value = |i: usize, j: usize| cell(i, j) + j as f64;
            let weights: Column = std::array::from_fn(|i| (i % 5) as f64 * 0.5);
            let plain = panel(width, rows, value);
            let mut weighted = panel(width, 1, cell);
            weighted.fill_weighted(&plain, &weights);
            let mut squares = SymmetricMatrix::zero(width);
            let mut products = SymmetricMatrix::zero(width);
            Panel::add_products(&plain, &plain, width, &mut squares);
            Panel::add_products(&plain, &weighted, width, &mut products);
            let mut columns = vec![1.0; width];
            let mut of_rows = [f64::NAN; ROWS];
            plain.add_weighted(&weights, &mut columns);
            let factors: Vec<f64> = (0..width).map(|j| j as f64 - 2.0).collect();
            plain.weighted_sums(&factors, &mut of_rows);
            for (a, sum) in columns.iter().enumerate() {
                for b in a..width {
                    let unweighted: f64 = (0..rows).map(|i| value(i, a) * value(i, b)).sum();
                    let weighted: f64 = (0..rows).map(|i| weights[i] * value(i, a) * value(i, b)).sum();
                    assert_eq!(
                        (squares.at(a, b), products.at(a, b)),
                        (unweighted, weighted),
                        "{width} {rows}"
                    );
                }
                assert_eq!(*sum, 1.0 + (0..rows).map(|i| weights[i] * value(i, a)).sum::<f64>());
            }
            for (i, sum) in of_rows.iter().enumerate().take(rows) {
                assert_eq!(*sum, (0..width).map(|j| value(i, j) * factors[j]).sum::<f64>());
            }
        }
    }
}
