//! Cut points for features that have one value in most rows. A row sample holds few of their other values, or none.
//!
//! A table that can be dense gets the same cuts in either form, from the sample and each feature's range. A wider one gets
//! them from its stored values. Either way, the number of bins follows the number of other values.

use ndarray::ArrayView1;
use rayon::prelude::*;

use super::{Bins, MAX_BINS, between, cuts, sorted, tail_ranks, training_rows, with_tails};
use crate::{Rows, SparseMatrix, WorkError};

/// The minimum number of values for each bin.
const VALUES_PER_BIN: f64 = 12.0;
/// The number of bins of all features beyond which they get more values each, because every node has a histogram.
const TOTAL_BINS: f64 = (1 << 19) as f64;
/// The number of cuts up to which evenly spaced ones are added. More would cost time in every node.
const MAX_GRID_CUTS: usize = 48;

impl Bins {
    /// Improves the result of [`Self::from_rows`] for sparse features.
    pub(crate) fn refine_sparse(&mut self, rows: &dyn Rows, max_bins: usize) -> Result<(), WorkError> {
        let max_bins = max_bins.clamp(2, MAX_BINS);
        if rows.is_too_wide_for_dense()
            && let Some(matrix) = rows.sparse()
        {
            let mut training = Vec::new();
            for chunk in 0..rows.chunks() {
                training.extend(rows.block_once(chunk)?.rows.iter().map(|row| *row as usize));
            }
            *self = Self::of_columns(&matrix.transposed(&training), max_bins);
            return rows.check_interrupt();
        }
        let sample = &rows.shared_sample()?.x;
        let rows_per_value = training_rows(rows) as f64 / sample.nrows() as f64;
        if rows_per_value <= 1.0 || max_bins < 4 {
            return Ok(());
        }
        let ranges = rows.ranges().into_par_iter().enumerate();
        let features: Vec<_> = ranges
            .filter_map(|(at, range)| Some((at, SparseFeature::new(sample.column(at), range)?)))
            .collect();
        let counts =
            features.iter().map(|(_, feature)| feature.others.len()).filter(|count| *count < max_bins);
        let (thin, sampled) = counts.fold((0_usize, 0), |(thin, sampled), count| (thin + 1, sampled + count));
        let bins_per_value = rows_per_value / values_per_bin(sampled as f64 * rows_per_value);
        for (at, feature) in features {
            let cuts = &mut self.0[at];
            if cuts.len() + feature.isolating_cuts(cuts).len() >= max_bins {
                let values = sorted(sample.column(at));
                *cuts = with_tails(
                    &values,
                    max_bins - 2,
                    &tail_ranks(values.len(), max_bins - 2, rows_per_value),
                );
            }
            cuts.extend(feature.isolating_cuts(cuts));
            // A small count may be chance, so a feature gets at least the bins of an average one.
            let values = (feature.others.len() as f64).max(sampled as f64 / thin.max(1) as f64);
            let wanted = ((values * bins_per_value) as usize).min(max_bins - 1).min(MAX_GRID_CUTS);
            if feature.others.len() < max_bins {
                cuts.extend(feature.grid(wanted.saturating_sub(cuts.len())));
            }
            cuts.sort_by(f64::total_cmp);
            cuts.dedup();
        }
        rows.check_interrupt()
    }

    /// Computes the bins of a transposed matrix. Zero has its own, and those of each sign hold about equal numbers of values.
    fn of_columns(columns: &SparseMatrix, max_bins: usize) -> Self {
        let stored: usize = (0..columns.rows()).map(|feature| columns.row(feature).1.len()).sum();
        let values_per_bin = values_per_bin(stored as f64);
        let of_feature = |feature| {
            let (_, stored) = columns.row(feature);
            let values = sorted(stored.into());
            if stored.len() == columns.width() {
                return with_tails(&values, max_bins, &tail_ranks(values.len(), max_bins, 1.0));
            }
            let bins = ((values.len() as f64 / values_per_bin) as usize).min(max_bins - 2);
            let inner_cuts = |side: &[f64]| match bins * side.len() / values.len().max(1) {
                0 | 1 => Vec::new(),
                bins => cuts(side, bins),
            };
            let (negative, positive) = values.split_at(values.partition_point(|value| *value < 0.0));
            let mut all = inner_cuts(negative);
            all.extend(
                negative.last().into_iter().chain(positive.first()).map(|nearest| beside(0.0, *nearest)),
            );
            all.extend(inner_cuts(positive));
            all.truncate(max_bins - 1);
            all
        };
        Self((0..columns.rows()).into_par_iter().map(of_feature).collect())
    }
}

fn values_per_bin(all_values: f64) -> f64 {
    VALUES_PER_BIN.max(all_values / TOTAL_BINS)
}

/// Returns a cut next to `value` that separates it from `neighbor`. Its margin survives an export in single precision.
fn beside(value: f64, neighbor: f64) -> f64 {
    let margin = ((neighbor - value).abs() / (1 << 30) as f64).max(value.abs() / (1 << 20) as f64);
    if value < neighbor {
        return (value + margin).min(between(value, neighbor));
    }
    let middle = between(neighbor, value);
    if (middle..value).contains(&(value - margin)) { value - margin } else { middle }
}

/// A feature that has one value in more than half of the sampled rows that have any.
struct SparseFeature {
    dominant: f64,
    /// The other sampled values, ascending.
    others: Vec<f64>,
    min: f64,
    max: f64,
    /// Whether all known values are integers.
    is_integer: bool,
}

impl SparseFeature {
    /// Returns `None` if no value dominates, or if the range is unknown.
    fn new(column: ArrayView1<f64>, (min, max): (f64, f64)) -> Option<Self> {
        let present = || column.iter().copied().filter(|value| !value.is_nan());
        // Boyer and Moore 1991, "MJRTY: a fast majority vote algorithm".
        let (dominant, _) = present().fold((f64::NAN, 0_usize), |(leader, lead), value| match lead {
            0 => (value, 1),
            _ => (leader, if value == leader { lead + 1 } else { lead - 1 }),
        });
        let mut others = Vec::from_iter(present().filter(|value| *value != dominant));
        let has_range = || (max - min).is_finite() && present().all(|value| (min..=max).contains(&value));
        if 2 * others.len() >= present().count() || !has_range() {
            return None;
        }
        others.sort_unstable_by(f64::total_cmp);
        let is_integer = others.iter().chain([&dominant, &min, &max]).all(|value| value.fract() == 0.0);
        Some(Self { dominant, others, min, max, is_integer })
    }

    /// Returns the cuts that `cuts` lack for the dominant value to have its own bin.
    fn isolating_cuts(&self, cuts: &[f64]) -> Vec<f64> {
        let (below, above) =
            self.others.split_at(self.others.partition_point(|value| *value < self.dominant));
        let neighbors = [*below.last().unwrap_or(&self.min), *above.first().unwrap_or(&self.max)];
        let missing_cut = |neighbor: f64| {
            let cut = beside(self.dominant, neighbor);
            // Integers have no value nearer than the next one, but a single sampled value says little about the type.
            let is_next = self.is_integer && self.others.len() > 1 && (neighbor - self.dominant).abs() == 1.0;
            let reach = if is_next { neighbor } else { cut };
            let separates =
                |cut: &f64| (reach..self.dominant).contains(cut) || (self.dominant..=reach).contains(cut);
            (!cuts.iter().any(separates)).then_some(cut)
        };
        neighbors.into_iter().filter(|neighbor| *neighbor != self.dominant).filter_map(missing_cut).collect()
    }

    /// Returns at most `count` evenly spaced cuts. There are none if the sample repeats its values, and so has most of them.
    fn grid(&self, count: usize) -> Vec<f64> {
        if 2 * self.others.chunk_by(|a, b| a == b).count() < self.others.len() {
            return Vec::new();
        }
        let step = (self.max - self.min) / (count + 1) as f64;
        let cuts = (1..=count).map(|nth| self.min + step * nth as f64).filter(|cut| *cut < self.max);
        if !self.is_integer {
            return cuts.collect();
        }
        cuts.map(|cut| cut.floor() + 0.5).filter(|cut| (cut - self.dominant).abs() > 1.0).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_values_get_bins_in_proportion_to_their_number() {
        let values = Vec::from_iter((-30..=30).filter(|value| *value != 0).map(f64::from).chain([-2.0, 5.0]));
        let rows = Vec::from_iter((0..60).chain(0..2));
        let columns = SparseMatrix::new(1000, vec![0, 60, 62, 62], rows, values).unwrap();
        let bins = Bins::of_columns(&columns, MAX_BINS);
        assert_eq!(Vec::from_iter(bins.0.iter().map(Vec::len)), [4, 2, 0]);
        assert_eq!([-1e-6, 0.0, 1e-6].map(|value| bins.bin(1, value)), [0, 1, 2]);
        for max_bins in 2..20 {
            let cuts = Vec::from(Bins::of_columns(&columns, max_bins));
            assert!(cuts[0].len() < max_bins && Bins::try_from(cuts).is_ok(), "{max_bins}");
        }
    }

    #[test]
    fn a_dominant_value_is_isolated_and_the_unsampled_range_is_cut() {
        let feature = |sample: &[f64], range| SparseFeature::new(sample.into(), range);
        let unsampled = feature(&[0.0; 9], (-1.5, 2.5)).unwrap();
        let bins = Bins(vec![unsampled.isolating_cuts(&[])]);
        assert_eq!([-1e-6, 0.0, 1e-6].map(|value| bins.bin(0, value)), [0, 1, 2]);
        assert_eq!(unsampled.grid(3), [-0.5, 0.5, 1.5]);

        let indicator = feature(&[1.0, 0.0, 0.0, 1.0, 0.0], (0.0, 1.0)).unwrap();
        assert!(indicator.isolating_cuts(&[0.5]).is_empty() && indicator.grid(9).is_empty());
        assert!(feature(&[0.0, 1.0, 2.0], (0.0, 2.0)).is_none());
    }
}
