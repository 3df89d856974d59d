//! The best place to part the rows of a node, by one feature's sums.

use std::cmp::Reverse;

use super::stats::SplitStats;

/// Gains below this share of what the node is worth are rounding.
const LEAST_GAIN: f64 = 1e-12;

/// Rows whose feature is in a bin up to `bin` go left, others right, blanks where they lose least.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct BinSplit {
    pub(crate) feature: usize,
    pub(crate) bin: usize,
    /// Where blanks go; none when the node has none, so that nothing tells.
    pub(crate) missing_left: Option<bool>,
    pub(crate) gain: f64,
}

/// One node's question to all its features.
pub(crate) struct SplitSearch<'a, S: SplitStats> {
    pub(crate) stats: &'a S,
    /// The sums over all rows of the node.
    pub(crate) total: &'a S::Total,
    /// How many rows each side must have.
    pub(crate) min_leaf: i64,
    /// Whether a cut is taken that gains nothing, if there is no better one.
    pub(crate) allow_zero_gain: bool,
}

impl<S: SplitStats> SplitSearch<'_, S> {
    /// The best split by this feature, if any gains. `occupied` are the bins with rows, ascending; `missing` is the bin
    /// of blanks. Among equal gains the lowest bin wins. Where the next bins are empty here, the cut is put in their
    /// middle.
    pub(crate) fn best_split(
        &self,
        feature: usize,
        cells: &[i64],
        occupied: impl Iterator<Item = usize> + Clone,
        missing: usize,
    ) -> Option<BinSplit> {
        let blanks = S::count(&cells[missing * self.total.as_ref().len()..][..self.total.as_ref().len()]) > 0;
        let occupied = occupied.take_while(|&bin| bin < missing);
        let (mut best, mut missing_left) =
            (self.sweep(cells, occupied.clone(), None), blanks.then_some(false));
        if blanks {
            let with_blanks = self.sweep(cells, occupied.clone(), Some(missing));
            // Blanks stay right if that is as good.
            let is_better = |cut: &CutCandidate| {
                best.is_none_or(|best| (cut.gain, Reverse(cut.bin)) > (best.gain, Reverse(best.bin)))
            };
            if with_blanks.as_ref().is_some_and(is_better) {
                (best, missing_left) = (with_blanks, Some(true));
            }
        }
        let CutCandidate { gain, bin } = best?;
        let bin = match occupied.into_iter().find(|&next| next > bin) {
            Some(next) => bin.midpoint(next - 1),
            None => missing - 1,
        };
        Some(BinSplit { feature, bin, missing_left, gain: gain.max(0.0) * self.stats.gain_unit() })
    }

    /// No split by a feature with these cells gains more. It is known several times as fast as the best split.
    pub(crate) fn gain_bound(&self, cells: &[i64]) -> f64 {
        let most = self.stats.score_bound(self.total, cells, self.min_leaf.max(1));
        (most - self.stats.score(self.total)).max(0.0) * self.stats.gain_unit()
    }

    /// The first of the best cuts behind one of these bins, if any gains. The rows of `first` are on the left from the
    /// beginning.
    #[inline]
    fn sweep(
        &self,
        cells: &[i64],
        bins: impl Iterator<Item = usize>,
        first: Option<usize>,
    ) -> Option<CutCandidate> {
        let channels = self.total.as_ref().len();
        let whole = self.stats.score(self.total);
        let mut sides = RunningTotals { search: self, left: self.stats.zero(), right: self.total.clone() };
        if let Some(first) = first {
            sides.shift(&cells[first * channels..][..channels]);
        }
        let (mut gain, mut best) = (self.least_gain(whole), None);
        for bin in bins {
            sides.shift(&cells[bin * channels..][..channels]);
            let gains = sides.worth().map_or(f64::NEG_INFINITY, |worth| worth - whole);
            if gains > gain {
                (gain, best) = (gains, Some(bin));
            }
        }
        best.map(|bin| CutCandidate { gain, bin })
    }

    /// What a cut must go beyond, if the node is worth so much.
    fn least_gain(&self, whole: f64) -> f64 {
        if self.allow_zero_gain { f64::NEG_INFINITY } else { LEAST_GAIN * whole }
    }
}

/// A cut behind a bin, and what it gains.
#[derive(Clone, Copy)]
struct CutCandidate {
    gain: f64,
    bin: usize,
}

impl<S: SplitStats> SplitSearch<'_, S> {
    /// The split by this feature behind the bin `cut`, if it gains; blanks go where they lose least.
    pub(crate) fn split_at(
        &self,
        feature: usize,
        cells: &[i64],
        occupied: impl Iterator<Item = usize>,
        missing: usize,
        cut: usize,
    ) -> Option<BinSplit> {
        let channels = self.total.as_ref().len();
        let cell = |bin: usize| &cells[bin * channels..][..channels];
        let blanks = S::count(cell(missing)) > 0;
        let whole = self.stats.score(self.total);
        let mut sides = RunningTotals { search: self, left: self.stats.zero(), right: self.total.clone() };
        occupied.take_while(|&bin| bin <= cut).for_each(|bin| sides.shift(cell(bin)));
        let gain =
            |sides: &RunningTotals<'_, '_, S>| sides.worth().map_or(f64::NEG_INFINITY, |worth| worth - whole);
        let mut best = (gain(&sides), blanks.then_some(false));
        if blanks {
            sides.shift(cell(missing));
            let with_blanks = gain(&sides);
            if with_blanks > best.0 {
                best = (with_blanks, Some(true));
            }
        }
        let (gain, missing_left) = best;
        let gains = gain > self.least_gain(whole);
        gains.then(|| BinSplit {
            feature,
            bin: cut,
            missing_left,
            gain: gain.max(0.0) * self.stats.gain_unit(),
        })
    }
}

/// The sums on both sides of a cut that moves upwards.
struct RunningTotals<'a, 's, S: SplitStats> {
    search: &'a SplitSearch<'s, S>,
    left: S::Total,
    right: S::Total,
}

impl<S: SplitStats> Clone for RunningTotals<'_, '_, S> {
    fn clone(&self) -> Self {
        Self { search: self.search, left: self.left.clone(), right: self.right.clone() }
    }
}

impl<S: SplitStats> RunningTotals<'_, '_, S> {
    /// Moves the rows of a bin to the left.
    #[inline]
    fn shift(&mut self, cell: &[i64]) {
        for ((left, right), &value) in self.left.as_mut().iter_mut().zip(self.right.as_mut()).zip(cell) {
            *left += value;
            *right -= value;
        }
    }

    /// What both sides are worth, if they have enough rows.
    #[inline]
    fn worth(&self) -> Option<f64> {
        let least = S::count(self.left.as_ref()).min(S::count(self.right.as_ref()));
        let enough = least >= self.search.min_leaf.max(1);
        enough.then(|| self.search.stats.score(&self.left) + self.search.stats.score(&self.right))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::learners::trees::stats::GradientStats;

    /// The best split of targets that stand in these bins (4 is that of blanks).
    fn best(rows: &[(usize, f64)], min_leaf: i64) -> Option<BinSplit> {
        let targets = rows.iter().map(|&(_, target)| target).collect::<Vec<_>>();
        let sums = GradientStats::squared_error(&targets, |_| 1);
        let (mut cells, mut total) = ([0; 10], sums.zero());
        for (&word, &(bin, _)) in sums.words().iter().zip(rows) {
            GradientStats::<2>::add(word, 1, &mut cells[bin * 2..][..2]);
            GradientStats::<2>::add(word, 1, &mut total);
        }
        let occupied = (0..5).filter(|&bin| cells[bin * 2 + 1] > 0);
        SplitSearch { stats: &sums, total: &total, min_leaf, allow_zero_gain: false }
            .best_split(0, &cells, occupied, 4)
    }

    proptest! {
        #[test]
        fn no_split_gains_more_than_the_ceiling_and_the_best_reaches_it(
            bins in prop::collection::vec((-999..999i64, 1..999i64, 0..5i64), 2..=256),
            shift in 0..44u32,
            min_leaf in 0..30i64,
        ) {
            let cell = |&(first, second, rows): &(i64, i64, i64)| [(first * rows) << shift, second * rows, rows];
            let (cells, missing) = (bins.iter().flat_map(cell).collect::<Vec<_>>(), bins.len() - 1);
            let total = std::array::from_fn(|channel| cells[channel..].iter().step_by(3).sum());
            let sums = GradientStats::derivatives(0, (1.0, 0.25), |_| (0.0, 0.0)).regularized(0.01, 1.0);
            let search = SplitSearch { stats: &sums, total: &total, min_leaf, allow_zero_gain: true };
            let occupied = (0..bins.len()).filter(|&bin| bins[bin].2 > 0);
            let gain = search.best_split(0, &cells, occupied, missing).map_or(0.0, |split| split.gain);
            prop_assert!(gain <= search.gain_bound(&cells));
            prop_assert!(gain == search.gain_bound(&cells) || shift > 30 || bins[0].2 == 0);
        }
    }

    #[test]
    fn cuts_in_the_middle_of_empty_bins() {
        let split = best(&[(0, -1.0), (0, -1.0), (3, 1.0), (3, 1.0)], 1).unwrap();
        assert_eq!((split.bin, split.missing_left), (1, None));
        assert!((split.gain - 4.0).abs() < 1e-6, "{}", split.gain);
    }

    #[test]
    fn blanks_go_where_they_fit() {
        assert_eq!(best(&[(0, -1.0), (1, 1.0), (4, 1.0)], 1).unwrap().missing_left, Some(false));
        assert_eq!(best(&[(0, -1.0), (1, 1.0), (4, -1.0)], 1).unwrap().missing_left, Some(true));
        let apart = best(&[(0, 1.0), (2, 1.0), (4, -1.0)], 1).unwrap();
        assert_eq!((apart.bin, apart.missing_left), (3, Some(false)));
    }

    #[test]
    fn nothing_to_gain_is_no_split() {
        assert_eq!(best(&[(0, 0.1), (1, 0.1), (2, 0.1), (4, 0.1)], 1), None);
        assert_eq!(best(&[(0, -1.0), (1, 1.0)], 2), None);
        assert_eq!(best(&[(4, -1.0), (4, 1.0)], 1), None);
        assert_eq!(best(&[], 0), None);
    }
}
