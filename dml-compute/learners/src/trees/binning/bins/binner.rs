//! Finds the bins of many values of one feature.
//!
//! An even grid over the range of the cut points replaces most steps of a binary search. A value's cell is a monotonic
//! function of the value, whatever its rounding, so only the cuts in that same cell remain to be compared.

use std::hint::select_unpredictable;

use dml_compute_base::kernels::quickscorer::{RANK_LANES, ranks};
use ndarray::ArrayView1;

const CELLS: usize = 2048;

/// Adding 2^52 rounds a small float to an integer in the low bits of the mantissa, which is faster than a cast.
const ROUNDING: f64 = (1_u64 << 52) as f64;

/// The cut points of one feature, laid out for binning many values.
pub(crate) struct FeatureBinner {
    /// The cut points, padded with infinity.
    cuts: [f64; 256],
    missing: u8,
    grid: Grid,
    /// For each cell, the number of cuts in lower cells.
    cuts_below: [u8; CELLS],
    max_cuts_per_cell: u8,
}

#[derive(Clone, Copy)]
struct Grid {
    start: f64,
    /// Cells per unit: positive and finite.
    scale: f64,
}

impl Grid {
    fn spanning(cuts: &[f64]) -> Self {
        let start = cuts.first().copied().unwrap_or(0.0);
        let scale = (CELLS - 1) as f64 / (cuts.last().unwrap_or(&start) - start);
        if scale.is_normal() { Self { start, scale } } else { Self { start: 0.0, scale: 1.0 } }
    }

    #[inline(always)]
    fn cell(self, value: f64) -> usize {
        let position = ((value - self.start) * self.scale).clamp(0.0, (CELLS - 1) as f64);
        (position + ROUNDING).to_bits() as usize % CELLS
    }
}

impl FeatureBinner {
    /// Creates a binner for fewer than 255 ascending cut points.
    pub(super) fn new(ascending: &[f64], missing: u8) -> Self {
        let mut cuts = [f64::INFINITY; 256];
        cuts[..ascending.len()].copy_from_slice(ascending);
        let grid = Grid::spanning(ascending);
        let mut counts = [0_u8; CELLS];
        for cut in ascending {
            counts[grid.cell(*cut)] += 1;
        }
        let mut total = 0;
        let cuts_below = counts.map(|count| {
            total += count;
            total - count
        });
        Self { cuts, missing, grid, cuts_below, max_cuts_per_cell: counts.into_iter().max().unwrap_or(0) }
    }

    /// Returns the bin of each value.
    pub(crate) fn bins(&self, values: ArrayView1<f64>) -> Vec<u8> {
        let contiguous = values.as_standard_layout();
        let values = contiguous.as_slice().expect("the layout is standard");
        match self.max_cuts_per_cell {
            _ if self.cuts[1] == f64::INFINITY => self.map(values, |value| usize::from(self.cuts[0] < value)),
            0..=1 => self.map(values, |value| self.search_cell(value, [1])),
            2..=7 => self.map(values, |value| self.search_cell(value, [4, 2, 1])),
            8.. => self.search_all(values),
        }
    }

    #[inline(always)]
    fn map(&self, values: &[f64], rank: impl Fn(f64) -> usize) -> Vec<u8> {
        values.iter().map(|value| self.bin(*value, rank(*value))).collect()
    }

    #[inline(always)]
    fn bin(&self, value: f64, rank: usize) -> u8 {
        select_unpredictable(value.is_nan(), self.missing, rank as u8)
    }

    /// Returns the number of cuts below `value`. No cell may have more cuts than the sum of `steps`.
    #[inline(always)]
    fn search_cell<const N: usize>(&self, value: f64, steps: [usize; N]) -> usize {
        let mut rank = usize::from(self.cuts_below[self.grid.cell(value)]);
        for step in steps {
            rank += step * usize::from(self.cuts[(rank + step - 1).min(255)] < value);
        }
        rank
    }

    /// Searches all cuts, for a feature that is too skewed for the grid.
    fn search_all(&self, values: &[f64]) -> Vec<u8> {
        let mut bins = Vec::with_capacity(values.len());
        let (batches, rest) = values.as_chunks::<RANK_LANES>();
        for batch in batches {
            let ranked = ranks(&self.cuts, *batch);
            bins.extend_from_slice(&std::array::from_fn::<_, RANK_LANES, _>(|at| {
                self.bin(batch[at], ranked[at])
            }));
        }
        bins.extend(rest.iter().map(|value| self.bin(*value, ranks(&self.cuts, [*value])[0])));
        bins
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bin_is_the_number_of_lower_cuts() {
        let mut features = vec![vec![], vec![0.0], vec![f64::MIN, 0.0, f64::MAX], vec![0.0, 5e-324]];
        features.push(vec![f64::NEG_INFINITY, 1.0]);
        for growth in [1.000_000_000_000_001_f64, 1.001, 1.015, 1.02, 1.023, 1.03, 2.0] {
            features.push((0..254).map(|at| growth.powi(at)).collect());
            features.push((0..254).map(|at| -growth.powi(254 - at)).collect());
        }
        for cuts in features {
            let mut values = vec![f64::NAN, f64::INFINITY, f64::NEG_INFINITY, f64::MIN, f64::MAX, -0.0];
            values.extend(cuts.iter().flat_map(|cut| [cut.next_down(), *cut, cut.next_up(), cut * 1.004]));
            let count = |value: &f64| cuts.iter().filter(|cut| *cut < value).count() as u8;
            let expected =
                Vec::from_iter(values.iter().map(|value| if value.is_nan() { 255 } else { count(value) }));
            assert_eq!(FeatureBinner::new(&cuts, 255).bins((&values).into()), expected, "{cuts:?}");
        }
    }
}
