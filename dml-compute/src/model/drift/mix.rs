//! Tells a changed feature from a changed mix of rows, such as the first part of a sorted table.
//!
//! A selection of ordinary rows has no novel values, and moves all features that depend on its criterion. A shift, another
//! unit or a renamed category yields novel values, or moves one feature alone.
//!
//! A table that is sorted by a target which depends on one feature also moves that feature alone, without sorting it. If
//! it is very large, or arrives in requests of a window or more, it looks steady and raises a false alarm.

use dml_core::sort::SharedSort;

use super::{
    ColumnTest, Comparison, Distribution, Sample, WINDOW_QUERIES, bins::Bins, comparison::MODERATE,
    order::Trend,
};

/// The largest share of a window's values, unlike any in the baseline, that the end of a sorted table explains.
const MAX_NOVEL_SHARE: f64 = 0.1;

/// The least share of the baseline that a value needs to fill a window of a sorted table.
const MIN_GROUP_SHARE: f64 = 0.05;

/// The share of a bin of quantiles from which it must hold a frequent value.
const TIED_SHARE: f64 = 0.2;

/// The number of features, most important first, in which a dependence on another feature is looked for.
const MAX_DEPENDENTS: usize = 16;

/// Sets each feature's `correlated_bins`. `assign` returns the bin of each row that a feature was fitted on.
pub(super) fn mark_correlated_bins(
    features: &mut [Distribution],
    assign: impl Fn(&Distribution) -> Vec<usize>,
) {
    let dependents: Vec<Vec<usize>> = features.iter().take(MAX_DEPENDENTS).map(&assign).collect();
    for own in 0..features.len() {
        let own_bins = assign(&features[own]);
        for (other, other_bins) in dependents.iter().enumerate().filter(|(other, _)| *other != own) {
            let mut joint = vec![vec![0; features[other].counts.len()]; features[own].counts.len()];
            for (row, column) in own_bins.iter().zip(other_bins) {
                joint[*row][*column] += 1;
            }
            for (bin, counts) in joint.iter().enumerate() {
                let rows = features[own].counts[bin];
                let test = features[other].test(counts, rows.max(1) as f64, dependents.len());
                if rows > 0 && test.differs() && test.psi >= MODERATE {
                    features[own].correlated_bins |= 1 << bin;
                }
            }
        }
    }
}

impl ColumnTest<'_> {
    /// Returns the expected and the observed share of each bin.
    fn bins(&self) -> impl Iterator<Item = (f64, f64)> {
        self.expected.iter().copied().zip(self.observed.iter().copied())
    }

    fn has_novel_values(&self, queries: u64) -> bool {
        let novel = self.bins().filter(|(expected, _)| *expected == 0.0);
        let share: f64 = novel.map(|(_, observed)| observed).sum();
        share * queries as f64 > MAX_NOVEL_SHARE * queries.max(WINDOW_QUERIES) as f64
    }

    /// Returns the bin of a feature that has had only one value. The step to that value may be part of the trend.
    fn constant_bin(&self, trend: Trend) -> Option<usize> {
        self.observed.iter().position(|share| *share == 1.0).filter(|_| trend.changes() <= 1)
    }

    fn is_continuous(&self) -> bool {
        matches!(self.column.bins, Bins::Ranges(_) | Bins::Bounded { integers: false, .. })
            && self.expected.iter().all(|share| *share < TIED_SHARE)
    }

    /// Returns `true` if the values cover only some of the bins, but those in their expected proportions.
    fn is_slice(&self) -> bool {
        let mut covered: Vec<(f64, f64)> = self.bins().filter(|(a, b)| a * b > 0.0).collect();
        covered.shared_sort_by(|a, b| (b.1 / b.0).total_cmp(&(a.1 / a.0)));
        // The bins at both ends of a slice are only partly covered.
        covered.truncate(covered.len().saturating_sub(2));
        let expected: f64 = covered.iter().map(|bin| bin.0).sum();
        let observed: f64 = covered.iter().map(|bin| bin.1).sum();
        let conditional = covered.iter().map(|bin| (bin.0 / expected, bin.1 / observed));
        let psi: f64 = conditional.map(|(a, b)| (a - b) * libm::log(a / b)).sum();
        psi < self.noise.max(MODERATE)
    }

    /// Returns `true` if sorting by this feature explains its values, although no other feature has moved.
    fn may_be_sort_key(&self, trend: Trend) -> bool {
        match self.constant_bin(trend) {
            Some(bin) => {
                let is_correlated = self.column.correlated_bins & (1 << bin) != 0;
                self.expected[bin] >= MIN_GROUP_SHARE && !self.is_continuous() && !is_correlated
            }
            None => {
                let is_grouped = trend.changes() < self.observed.len() as u64;
                (trend.is_monotonic() || is_grouped) && self.is_slice()
            }
        }
    }
}

/// Returns the features among the drifted `candidates` that a changed mix may explain. `latest` is the comparison
/// of `window`, whose samples are ordered newest first.
pub(super) fn explained_by_mix(
    latest: &Comparison,
    window: &[Sample],
    mut candidates: Vec<usize>,
) -> Vec<usize> {
    let whole = Sample::sum(window.iter().rev());
    let trend = |feature: usize| whole.trends.get(feature).copied().unwrap_or_default();
    let features = &latest.features;
    let is_one_row = features.iter().enumerate().all(|(at, test)| test.constant_bin(trend(at)).is_some());
    if is_one_row && features.iter().any(ColumnTest::is_continuous) {
        return Vec::new();
    }
    candidates.retain(|feature| !features[*feature].has_novel_values(whole.queries));
    // In less than a window, the movement of other features may be lost in the noise.
    if let [only] = candidates[..]
        && whole.queries >= WINDOW_QUERIES
        && !features[only].may_be_sort_key(trend(only))
        && !is_in_transit(features, window, only)
    {
        return Vec::new();
    }
    candidates
}

/// Returns `true` if a feature differs between the halves of a window. A sorted table moves on, whereas a fault is steady.
/// If the halves cancel in another feature, however, the window holds a whole table.
fn is_in_transit(features: &[ColumnTest], window: &[Sample], feature: usize) -> bool {
    let queries: u64 = window.iter().map(|sample| sample.queries).sum();
    let middle = Sample::prefix(window, queries / 2).len().min(window.len() - 1);
    let [later, earlier] = [&window[..middle], &window[middle..]].map(Sample::sum);
    let is_balanced = |(at, whole): (usize, &ColumnTest)| {
        let differs = |half: &Sample| {
            whole.column.test(&half.counts.columns()[1 + at], half.effective_rows(), 1).differs()
        };
        !whole.differs() && differs(&earlier) && differs(&later)
    };
    later.differs_from(&earlier, feature) && !features.iter().enumerate().any(is_balanced)
}
