//! The search for the best split of a node on one feature's histogram.

use std::cmp::Reverse;

use crate::trees::histograms::stats::SplitStats;

/// The minimum gain, relative to the node's score. Smaller gains are rounding errors.
pub(super) const MIN_RELATIVE_GAIN: f64 = 1e-12;

/// A split on a binned feature. Rows in bins up to and including `bin` go left, and the others go right.
/// Missing values go to the side with the lower loss.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct BinSplit {
    pub(crate) feature: usize,
    pub(crate) bin: usize,
    /// The direction of missing values, or `None` if the node has none to learn it from.
    pub(crate) missing_left: Option<bool>,
    pub(crate) gain: f64,
}

/// The inputs of a split search that all features of a node share.
pub(crate) struct SplitSearch<'a, S: SplitStats> {
    pub(crate) stats: &'a S,
    /// The summed statistics of the node's rows.
    pub(crate) total: &'a S::Total,
    /// The minimum number of rows on each side.
    pub(crate) min_leaf: i64,
    /// If true, a split without gain is accepted when there is no better one.
    pub(crate) allow_zero_gain: bool,
}

impl<S: SplitStats> SplitSearch<'_, S> {
    /// Returns the best split on a feature, or `None` if no split has enough gain. `occupied` lists the
    /// non-empty bins in ascending order, and `missing` is the bin for missing values. Ties go to the lowest
    /// bin. If empty bins follow the best cut, the threshold is placed in the middle of them.
    pub(crate) fn best_split(
        &self,
        feature: usize,
        cells: &[i64],
        occupied: impl Iterator<Item = usize> + Clone,
        missing: usize,
    ) -> Option<BinSplit> {
        let has_missing =
            S::count(&cells[missing * self.total.as_ref().len()..][..self.total.as_ref().len()]) > 0;
        let occupied = occupied.take_while(|&bin| bin < missing);
        let mut best = self.scan(cells, occupied.clone(), None);
        let mut missing_left = has_missing.then_some(false);
        if has_missing {
            let with_missing_left = self.scan(cells, occupied.clone(), Some(missing));
            // On a tie, missing values stay on the right.
            let is_better = |cut: &CutCandidate| {
                best.is_none_or(|best| (cut.gain, Reverse(cut.bin)) > (best.gain, Reverse(best.bin)))
            };
            if with_missing_left.as_ref().is_some_and(is_better) {
                best = with_missing_left;
                missing_left = Some(true);
            }
        }
        let CutCandidate { gain, bin } = best?;
        let bin = match occupied.into_iter().find(|&next| next > bin) {
            Some(next) => bin.midpoint(next - 1),
            None => missing - 1,
        };
        Some(BinSplit { feature, bin, missing_left, gain: gain.max(0.0) * self.stats.gain_unit() })
    }

    /// Returns an upper bound on the gain of any split on the feature with this histogram. This is several
    /// times faster than finding the best split.
    pub(crate) fn gain_bound(&self, cells: &[i64]) -> f64 {
        self.gain_of(self.stats.score_bound(self.total, cells, self.min_leaf.max(1)))
    }

    /// Like [`Self::gain_bound`], for one packed word per bin.
    pub(crate) fn packed_gain_bound(&self, words: &[i64]) -> f64 {
        self.gain_of(self.stats.packed_score_bound(self.total, words, self.min_leaf.max(1)))
    }

    fn gain_of(&self, score: f64) -> f64 {
        (score - self.stats.score(self.total)).max(0.0) * self.stats.gain_unit()
    }

    /// Scans the cuts after each of `bins` and returns the first with the highest gain, if that is enough.
    /// The rows of the bin `always_left` are on the left of every cut.
    #[inline]
    fn scan(
        &self,
        cells: &[i64],
        bins: impl Iterator<Item = usize>,
        always_left: Option<usize>,
    ) -> Option<CutCandidate> {
        let channels = self.total.as_ref().len();
        let node_score = self.stats.score(self.total);
        let mut sides = RunningTotals { search: self, left: self.stats.zero(), right: self.total.clone() };
        if let Some(always_left) = always_left {
            sides.shift(&cells[always_left * channels..][..channels]);
        }
        let mut best_gain = self.min_gain(node_score);
        let mut best = None;
        for bin in bins {
            sides.shift(&cells[bin * channels..][..channels]);
            let cut_gain = sides.score().map_or(f64::NEG_INFINITY, |score| score - node_score);
            if cut_gain > best_gain {
                best_gain = cut_gain;
                best = Some(bin);
            }
        }
        best.map(|bin| CutCandidate { gain: best_gain, bin })
    }

    /// Returns the gain that a cut must exceed, given the node's score.
    fn min_gain(&self, node_score: f64) -> f64 {
        if self.allow_zero_gain { f64::NEG_INFINITY } else { MIN_RELATIVE_GAIN * node_score }
    }
}

/// A cut after a bin, and its gain.
#[derive(Clone, Copy)]
struct CutCandidate {
    gain: f64,
    bin: usize,
}

impl<S: SplitStats> SplitSearch<'_, S> {
    /// Returns the split after the bin `cut`, if it has enough gain. Missing values go to the side with the
    /// lower loss.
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
        let has_missing = S::count(cell(missing)) > 0;
        let node_score = self.stats.score(self.total);
        let mut sides = RunningTotals { search: self, left: self.stats.zero(), right: self.total.clone() };
        occupied.take_while(|&bin| bin <= cut).for_each(|bin| sides.shift(cell(bin)));
        let gain = |sides: &RunningTotals<'_, '_, S>| {
            sides.score().map_or(f64::NEG_INFINITY, |score| score - node_score)
        };
        let mut best = (gain(&sides), has_missing.then_some(false));
        if has_missing {
            sides.shift(cell(missing));
            let with_missing_left = gain(&sides);
            if with_missing_left > best.0 {
                best = (with_missing_left, Some(true));
            }
        }
        let (gain, missing_left) = best;
        let has_gain = gain > self.min_gain(node_score);
        has_gain.then(|| BinSplit {
            feature,
            bin: cut,
            missing_left,
            gain: gain.max(0.0) * self.stats.gain_unit(),
        })
    }
}

/// The statistics on both sides of a cut, as it moves through the bins in ascending order.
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
    /// Moves the rows of a bin to the left side.
    #[inline]
    fn shift(&mut self, cell: &[i64]) {
        for ((left, right), &value) in self.left.as_mut().iter_mut().zip(self.right.as_mut()).zip(cell) {
            *left += value;
            *right -= value;
        }
    }

    /// Returns the sum of both sides' scores, or `None` if a side has too few rows.
    #[inline]
    fn score(&self) -> Option<f64> {
        let smaller_side = S::count(self.left.as_ref()).min(S::count(self.right.as_ref()));
        let enough = smaller_side >= self.search.min_leaf.max(1);
        enough.then(|| self.search.stats.score(&self.left) + self.search.stats.score(&self.right))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::trees::histograms::stats::GradientStats;

    /// Returns the best split of `(bin, target)` rows. Bin 4 holds missing values.
    fn best(rows: &[(usize, f64)], min_leaf: i64) -> Option<BinSplit> {
        let targets = rows.iter().map(|&(_, target)| target).collect::<Vec<_>>();
        let stats = GradientStats::squared_error(&targets, |_| 1);
        let mut cells = [0; 10];
        let mut total = stats.zero();
        for (&word, &(bin, _)) in stats.words().iter().zip(rows) {
            GradientStats::<2>::add(word, 1, &mut cells[bin * 2..][..2]);
            GradientStats::<2>::add(word, 1, &mut total);
        }
        let occupied = (0..5).filter(|&bin| cells[bin * 2 + 1] > 0);
        SplitSearch { stats: &stats, total: &total, min_leaf, allow_zero_gain: false }
            .best_split(0, &cells, occupied, 4)
    }

    proptest! {
        #[test]
        fn the_gain_bound_holds_and_is_tight(
            bins in prop::collection::vec((-999..999i64, 1..999i64, 0..5i64), 2..=256),
            shift in 0..44u32,
            min_leaf in 0..30i64,
        ) {
            let cell = |&(gradient, hessian, rows): &(i64, i64, i64)| [(gradient * rows) << shift, hessian * rows, rows];
            let cells = bins.iter().flat_map(cell).collect::<Vec<_>>();
            let missing = bins.len() - 1;
            let total = std::array::from_fn(|channel| cells[channel..].iter().step_by(3).sum());
            let stats = GradientStats::derivatives(0, (1.0, 0.25), |_| (0.0, 0.0)).regularized(0.01, 1.0);
            let search = SplitSearch { stats: &stats, total: &total, min_leaf, allow_zero_gain: true };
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
    fn missing_values_go_to_the_better_side() {
        assert_eq!(best(&[(0, -1.0), (1, 1.0), (4, 1.0)], 1).unwrap().missing_left, Some(false));
        assert_eq!(best(&[(0, -1.0), (1, 1.0), (4, -1.0)], 1).unwrap().missing_left, Some(true));
        let apart = best(&[(0, 1.0), (2, 1.0), (4, -1.0)], 1).unwrap();
        assert_eq!((apart.bin, apart.missing_left), (3, Some(false)));
    }

    #[test]
    fn no_split_without_gain() {
        assert_eq!(best(&[(0, 0.1), (1, 0.1), (2, 0.1), (4, 0.1)], 1), None);
        assert_eq!(best(&[(0, -1.0), (1, 1.0)], 2), None);
        assert_eq!(best(&[(4, -1.0), (4, 1.0)], 1), None);
        assert_eq!(best(&[], 0), None);
    }
}
