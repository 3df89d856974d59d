//! Bin boundaries (cut points) for each feature.
//!
//! Cut points are computed from the row sample that all workers share, so they do not depend on how the rows
//! are distributed. A value `x` falls into the bin of the first cut with `x <= cut`. Missing values have
//! their own bin, after all others.

mod binner;
mod sparse;

use dml_core::{Digest, id::Digester};
use ndarray::{Array2, ArrayView1};
use rayon::prelude::*;
use serde::{Deserialize, Serialize};

pub(crate) use self::binner::FeatureBinner;
use crate::{Rows, WorkError};

/// The maximum number of bins for non-missing values. With the bin for missing values, a bin index fits in a
/// byte.
pub const MAX_BINS: usize = 255;

/// The cut points of every feature, in ascending order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Vec<Vec<f64>>", into = "Vec<Vec<f64>>")]
pub struct Bins(Vec<Vec<f64>>);

impl TryFrom<Vec<Vec<f64>>> for Bins {
    type Error = &'static str;

    fn try_from(cuts: Vec<Vec<f64>>) -> Result<Self, Self::Error> {
        let ascending = |cuts: &Vec<f64>| cuts.windows(2).all(|pair| pair[0] < pair[1]);
        if cuts.iter().any(|cuts| cuts.len() >= MAX_BINS || !ascending(cuts)) {
            return Err("a feature has too many cut points, or they are not in ascending order");
        }
        Ok(Self(cuts))
    }
}

impl From<Bins> for Vec<Vec<f64>> {
    fn from(bins: Bins) -> Self {
        bins.0
    }
}

impl Bins {
    /// Computes at most `max_bins` bins per feature. A feature with few distinct values is cut between
    /// adjacent values. Otherwise the bins hold roughly equal numbers of rows.
    pub fn of(sample: &Array2<f64>, max_bins: usize) -> Self {
        Self::of_sample(sample, max_bins, 0, &[])
    }

    /// Like [`Self::of`]. If the sample is a part of `table_rows` rows, the bins get smaller towards both extremes.
    /// `ranges` are those of [`Rows::ranges`].
    fn of_sample(sample: &Array2<f64>, max_bins: usize, table_rows: u64, ranges: &[(f64, f64)]) -> Self {
        let max_bins = max_bins.clamp(2, MAX_BINS);
        let rows_per_value = table_rows as f64 / sample.nrows() as f64;
        let cuts = (0..sample.ncols()).into_par_iter().map(|feature| {
            let values = sorted(sample.column(feature));
            let ranks = tail_ranks(values.len(), max_bins, rows_per_value);
            let range = ranges.get(feature).filter(|_| ranks.contains(&1) && fills(&values, max_bins));
            let mut all = range.map_or_else(Vec::new, |range| outer_cuts(&values, *range));
            all.extend(with_tails(&values, max_bins - all.len(), &ranks));
            all.sort_by(f64::total_cmp);
            all.dedup();
            all
        });
        Self(cuts.collect())
    }

    /// Computes the bins from the sample of a fit's training rows. A feature that is constant in the sample
    /// but not in the full table, because other values are rare, is cut at that constant.
    pub(crate) fn from_rows(
        rows: &dyn Rows,
        max_bins: usize,
        refines_tails: bool,
    ) -> Result<Self, WorkError> {
        let block = rows.shared_sample()?;
        let sample = &block.x;
        rows.check_interrupt()?;
        let ranges = rows.ranges();
        let table_rows = if refines_tails { training_rows(rows) } else { 0 };
        let mut bins = Self::of_sample(sample, max_bins, table_rows, &ranges);
        rows.check_interrupt()?;
        for (feature, (min, max)) in ranges.into_iter().enumerate() {
            let cuts = &mut bins.0[feature];
            let constant = || sample.column(feature).iter().copied().find(|value| !value.is_nan());
            if cuts.is_empty()
                && let Some(constant) = constant()
            {
                cuts.extend((constant < max).then_some(constant));
                cuts.extend((min < constant && cuts.is_empty()).then(|| between(min, constant)));
            }
        }
        Ok(bins)
    }

    /// Returns the number of features.
    pub fn width(&self) -> usize {
        self.0.len()
    }

    /// Returns the bin for missing values, which follows the last regular bin.
    pub(crate) fn missing_bin(&self, feature: usize) -> usize {
        self.0[feature].len() + 1
    }

    /// Returns a bin's inclusive upper bound, for the test `x <= threshold`. The last bin is unbounded.
    pub(crate) fn threshold(&self, feature: usize, bin: usize) -> f64 {
        self.0[feature].get(bin).copied().unwrap_or(f64::MAX)
    }

    /// Returns the bin of a value. A threshold maps to the bin that it bounds from above.
    pub(crate) fn bin(&self, feature: usize, value: f64) -> u8 {
        if value.is_nan() {
            self.missing_bin(feature) as u8
        } else {
            self.0[feature].partition_point(|&cut| cut < value) as u8
        }
    }

    /// Returns a binner for many values of one feature.
    pub(crate) fn binner(&self, feature: usize) -> FeatureBinner {
        FeatureBinner::new(&self.0[feature], self.missing_bin(feature) as u8)
    }

    /// Returns the binner of each feature.
    pub(crate) fn binners(&self) -> Vec<FeatureBinner> {
        (0..self.width()).map(|feature| self.binner(feature)).collect()
    }

    /// Returns a digest that identifies the cut points in a cache.
    pub(crate) fn digest(&self) -> Digest {
        let mut digester = Digester::default();
        for cuts in &self.0 {
            digester.update(&postcard::to_allocvec(cuts).expect("cut points are plain data"));
        }
        digester.finish()
    }
}

fn training_rows(rows: &dyn Rows) -> u64 {
    rows.target().map_or_else(|| rows.class_rows().iter().sum(), |all| all.count)
}

/// Returns the values that are not missing, in the order of `total_cmp`.
fn sorted(column: ArrayView1<f64>) -> Vec<f64> {
    // Integers sort faster. This function is its own inverse.
    let key = |bits: i64| bits ^ ((bits >> 63) as u64 >> 1) as i64;
    let present = column.iter().filter(|value| !value.is_nan());
    let mut keys = Vec::from_iter(present.map(|value| key(value.to_bits() as i64)));
    keys.sort_unstable();
    keys.into_iter().map(|bits| f64::from_bits(key(bits) as u64)).collect()
}

/// The number of sample values at each extreme that get their own bin, because rare cases are often extreme.
const TAIL: usize = 8;
/// The number of bins for each one that may go to the refinement of a tail.
const BINS_PER_TAIL_BIN: usize = 24;

/// Returns the distances from each end of this many sorted values at which they get an additional cut.
///
/// In a heavy tail, the last equal-frequency bin spans most of a feature's range, and a large table has enough rows there for
/// several leaves. If a value stands for more than one row, each further cut therefore leaves two thirds of the values beyond
/// it, for as long as those stand for [`TAIL`] rows.
fn tail_ranks(values: usize, max_bins: usize, rows_per_value: f64) -> Vec<usize> {
    let mut ranks = Vec::new();
    if max_bins > 4 * TAIL && values > 2 * TAIL * max_bins {
        ranks.push(TAIL);
    }
    if rows_per_value > 1.0 {
        let shrinking = std::iter::successors(Some(values / max_bins), |rank| Some(rank * 2 / 3)).skip(1);
        let has_enough_rows = |rank: &usize| *rank as f64 * rows_per_value >= TAIL as f64;
        ranks.extend(shrinking.take_while(has_enough_rows).take(max_bins / BINS_PER_TAIL_BIN));
    }
    ranks
}

/// Returns cuts between the second most extreme sorted values and the ends of the table's range, where the sample is too
/// thin for ranks. They are closer together near the sample, as the rows are.
fn outer_cuts(values: &[f64], (min, max): (f64, f64)) -> Vec<f64> {
    let low = values[1];
    let high = values[values.len() - 2];
    let sides = [(low, (min - low).min(0.0)), (high, (max - high).max(0.0))];
    let sides = sides.into_iter().filter(|(_, span)| span.is_normal());
    sides.flat_map(|(start, span)| [0.125, 0.25, 0.5].map(|share| start + share * span)).collect()
}

/// Returns true if sorted values have a distinct one for each of `max_bins` bins.
fn fills(values: &[f64], max_bins: usize) -> bool {
    values.chunk_by(|a, b| a == b).nth(max_bins - 1).is_some()
}

/// Returns the cut points for sorted values. Unless each distinct value has a bin, they include those at `tail_ranks`.
fn with_tails(values: &[f64], max_bins: usize, tail_ranks: &[usize]) -> Vec<f64> {
    if tail_ranks.is_empty() || !fills(values, max_bins) {
        return cuts(values, max_bins);
    }
    let positions = tail_ranks.iter().flat_map(|&rank| [rank, values.len() - rank]);
    let gaps = positions.map(|at| (values[at - 1], values[at])).filter(|(below, above)| below < above);
    let mut all = Vec::from_iter(gaps.map(|(below, above)| between(below, above)));
    // Two bins are reserved, even if ties leave them unused.
    all.extend(cuts(values, max_bins - all.len().max(2)));
    all.sort_by(f64::total_cmp);
    all.dedup();
    all
}

/// Returns equal-frequency cut points for sorted values.
fn cuts(values: &[f64], max_bins: usize) -> Vec<f64> {
    let groups = values.chunk_by(|a, b| a == b).map(|group| (group[0], group.len())).collect::<Vec<_>>();
    let mut cuts = Vec::new();
    // Each bin aims for an equal share of the remaining values. A value starts the next bin if half of its
    // occurrences would already fill the current one, so frequent values get their own bins.
    let mut remaining = values.len();
    let mut share = remaining / max_bins;
    let mut in_bin = 0;
    for (i, pair) in groups.windows(2).enumerate() {
        let (value, count) = pair[0];
        let (next, next_count) = pair[1];
        in_bin += count;
        let bins_left = max_bins - cuts.len();
        let values_left = groups.len() - i;
        if values_left <= bins_left || in_bin + next_count / 2 >= share {
            cuts.push(between(value, next));
            remaining -= in_bin;
            share = remaining / (bins_left - 1).max(1);
            in_bin = 0;
        }
        if cuts.len() + 1 == max_bins {
            break;
        }
    }
    cuts
}

/// Returns `m` with `a <= m < b`: the midpoint, or `a` if rounding puts the midpoint outside that range.
fn between(a: f64, b: f64) -> f64 {
    let middle = a / 2.0 + b / 2.0;
    if a <= middle && middle < b { middle } else { a }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn few_values_are_cut_in_the_middle() {
        assert_eq!(cuts(&[1.0, 1.0, 2.0, 4.0], 255), [1.5, 3.0]);
        assert_eq!(cuts(&[7.0; 9], 255), [0.0; 0]);
        assert_eq!(cuts(&[], 255), [0.0; 0]);
    }

    #[test]
    fn adjacent_floats_get_different_bins() {
        let a = 1.0;
        let b = 1.0f64.next_up();
        assert_eq!(cuts(&[a, b], 255), [a]);
        assert_eq!(cuts(&[f64::MIN, f64::MAX], 255), [0.0]);
    }

    #[test]
    fn a_frequent_value_has_its_own_bin() {
        let mut values = (0..1000).map(f64::from).collect::<Vec<_>>();
        values.extend([500.0; 3000]);
        values.sort_by(f64::total_cmp);
        let cuts = cuts(&values, 16);
        assert!(cuts.contains(&499.5) && cuts.contains(&500.5), "{cuts:?}");
        assert!(cuts.len() > 12 && cuts.len() < 16, "{}", cuts.len());
    }

    #[test]
    fn extreme_values_get_their_own_bins() {
        let values: Vec<f64> = (0..10_000).map(f64::from).collect();
        let with_tails = |max_bins| with_tails(&values, max_bins, &tail_ranks(values.len(), max_bins, 1.0));
        let cuts = with_tails(MAX_BINS);
        assert_eq!((cuts[0], cuts.last()), (7.5, Some(&9991.5)));
        assert!(cuts.len() < MAX_BINS && cuts.windows(2).all(|pair| pair[0] < pair[1]), "{cuts:?}");
        assert_eq!(with_tails(16), super::cuts(&values, 16), "too few bins to reserve any for the tails");
    }

    #[test]
    fn the_tails_of_a_large_table_have_smaller_bins() {
        assert_eq!(tail_ranks(1 << 14, MAX_BINS, 20.0), [TAIL, 42, 28, 18, 12, 8, 5, 3, 2, 1]);
        assert_eq!(tail_ranks(1 << 14, MAX_BINS, 1.2), [TAIL, 42, 28, 18, 12, 8]);
        let sample = Array2::from_shape_fn((1 << 14, 1), |(row, _)| -(row as f64));
        let cuts_within = |max_bins, range| Vec::from(Bins::of_sample(&sample, max_bins, 1 << 20, &[range]));
        let cuts = cuts_within(MAX_BINS, (f64::NEG_INFINITY, 799.0)).concat();
        assert_eq!(cuts[0], -16382.5);
        assert_eq!(cuts[cuts.len() - 4..], [-0.5, 99.0, 199.0, 399.0]);
        for max_bins in 2..=MAX_BINS {
            let cuts = cuts_within(max_bins, (-1e6, 1e6));
            assert!((max_bins * 9 / 10..max_bins).contains(&cuts[0].len()), "{max_bins}");
            assert!(Bins::try_from(cuts).is_ok(), "{max_bins}");
        }
    }

    proptest! {
        #[test]
        fn values_are_sorted_without_the_missing_ones(mut values in prop::collection::vec(prop::num::f64::ANY, 0..99)) {
            let found = sorted((&values).into());
            values.retain(|value| !value.is_nan());
            values.sort_by(f64::total_cmp);
            prop_assert!(found.into_iter().map(f64::to_bits).eq(values.into_iter().map(f64::to_bits)));
        }

        #[test]
        fn bins_are_even_and_in_order(mut values in prop::collection::vec(-1e3..1e3f64, 1..2000), max in 2..255usize) {
            values.sort_by(f64::total_cmp);
            let cuts = cuts(&values, max);
            prop_assert!(cuts.len() < max);
            prop_assert!(cuts.windows(2).all(|pair| pair[0] < pair[1]));
            let bins = Bins(vec![cuts]);
            let mut counts = vec![0; max];
            for &value in &values {
                let bin = bins.bin(0, value) as usize;
                counts[bin] += 1;
                prop_assert!(value <= bins.threshold(0, bin));
                prop_assert!(bin == 0 || value > bins.threshold(0, bin - 1));
            }
            let all = [&values[..], &[f64::NAN, f64::INFINITY, f64::NEG_INFINITY, f64::MAX]].concat();
            let one_by_one: Vec<u8> = all.iter().map(|&value| bins.bin(0, value)).collect();
            prop_assert_eq!(bins.binner(0).bins((&all).into()), one_by_one);
            prop_assert!(counts.iter().all(|&count| count <= values.len().div_ceil(max) + 2), "{:?}", counts);
            prop_assert_eq!(bins.bin(0, f64::NAN) as usize, bins.missing_bin(0));
        }
    }
}
