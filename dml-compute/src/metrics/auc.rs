//! ROC AUC from score histograms: the probability that a positive row scores higher than a negative one, with
//! ties counting half (Mann and Whitney 1947; Hanley and McNeil 1982, "The meaning and use of the area under
//! a ROC curve").
//!
//! Scores are quantized to 2^16 levels, which are finer toward 0 and 1, where good models put their scores.
//! Adjacent levels differ by a thousandth of the probability (or its complement) down to 2^-25, and by an
//! eighth below that, because naive Bayes produces values such as 10^-100. Histograms have a bounded size and
//! merge in any order. Scores in the same level count as ties.

use std::collections::BTreeMap;

use dml_core::Metric;
use serde::{Deserialize, Serialize};

use super::{
    Metrics, RocCurve, Weight,
    confusion::{mean, square},
    interval,
};

/// Base-2 logarithm of the levels per halving of the probability: fine just below 1/2, coarse further down.
const FINE_BITS: u32 = 10;
const COARSE_BITS: u32 = 3;

/// Number of halvings below 1/2 that use fine levels.
const FINE_HALVINGS: u64 = 24;

/// Spacing of curve points in Manhattan distance, small enough that a plot shows no cut corners.
const POINT_SPACING: f64 = 0.01;

/// Number of steps through a histogram that take as long as one search in it.
const STEPS_PER_SEARCH: usize = 8;

/// The exponent field of the lowest score that has a fine level.
const FIRST_FINE: u64 = 1023 - 1 - FINE_HALVINGS;

/// Counts or integer weights of negative and positive rows by score level.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ScoreHistogram(BTreeMap<u16, [u64; 2]>);

impl ScoreHistogram {
    /// Returns the histogram of rows that are given by their level, whether they are positive, and their weight.
    pub(super) fn from_rows(mut rows: Vec<(u16, bool, u64)>) -> Self {
        rows.sort_unstable_by_key(|row| row.0);
        let levels = rows.chunk_by(|a, b| a.0 == b.0).map(|ties| {
            let mut counts = [0, 0];
            ties.iter().for_each(|(_, positive, weight)| counts[usize::from(*positive)] += weight);
            (ties[0].0, counts)
        });
        Self(levels.collect())
    }

    /// Counts a row.
    pub(super) fn record(&mut self, score: f64, positive: bool) {
        self.record_weighted(score, positive, 1);
    }

    pub(super) fn record_weighted(&mut self, score: f64, positive: bool, weight: u64) {
        self.record_level(level(score), positive, weight);
    }

    pub(super) fn record_level(&mut self, level: u16, positive: bool, weight: u64) {
        self.0.entry(level).or_default()[usize::from(positive)] += weight;
    }

    /// Returns this histogram without the rows of one that was merged into it.
    pub(super) fn without(&self, part: &Self) -> Self {
        let rest = self.0.iter().map(|(level, [negatives, positives])| {
            let removed = part.0.get(level).unwrap_or(&[0, 0]);
            (*level, [negatives - removed[0], positives - removed[1]])
        });
        Self(rest.filter(|(_, counts)| *counts != [0, 0]).collect())
    }

    /// Returns the number of occupied levels.
    pub(super) fn levels(&self) -> usize {
        self.0.len()
    }

    /// Returns each occupied level with its negative and positive counts, from the highest.
    pub(super) fn descending(&self) -> impl Iterator<Item = (u16, [u64; 2])> {
        self.0.iter().rev().map(|(level, counts)| (*level, *counts))
    }

    /// Returns the ROC curve, or `None` unless there are both positive and negative rows.
    pub(super) fn curve(&self, class: &str) -> Option<RocCurve> {
        Some(RocCurve { class: class.into(), auc: self.area()?, points: self.points() })
    }

    /// Merges another histogram into this one.
    pub(super) fn add(&mut self, mut next: Self) {
        if next.levels() > self.levels() {
            std::mem::swap(self, &mut next);
        }
        // One walk over both finds the common levels. Only the others take a search, as do all of a tiny histogram.
        let walked = if next.levels() * STEPS_PER_SEARCH < self.levels() { 0 } else { self.levels() };
        let mut known = self.0.iter_mut().take(walked).peekable();
        let mut searched = Vec::new();
        for (level, more) in next.0 {
            while known.next_if(|(other, _)| **other < level).is_some() {}
            match known.next_if(|(other, _)| **other == level) {
                Some((_, counts)) => *counts = [counts[0] + more[0], counts[1] + more[1]],
                None => searched.push((level, more)),
            }
        }
        for (level, [negatives, positives]) in searched {
            let counts = self.0.entry(level).or_default();
            counts[0] += negatives;
            counts[1] += positives;
        }
    }

    /// Returns the sampling variance of the AUC (DeLong, DeLong and Clarke-Pearson 1988, "Comparing the areas
    /// under two or more correlated receiver operating characteristic curves"), or `None` unless there are at
    /// least two positive and two negative rows. `sides` are the weights of the negative and the positive rows.
    fn variance(&self, sides: [Weight; 2]) -> Option<f64> {
        let area = self.area()?;
        let [negatives, positives] = self.totals().map(|rows| rows as f64);
        let mut below = 0.0;
        let mut above = positives;
        let mut positive_squares = 0.0;
        let mut negative_squares = 0.0;
        for [n, p] in self.0.values().map(|counts| counts.map(|rows| rows as f64)) {
            above -= p;
            let beaten = (below + n / 2.0) / negatives - area;
            let beating = (above + p / 2.0) / positives - area;
            positive_squares += p * beaten * beaten;
            negative_squares += n * beating * beating;
            below += n;
        }
        let [negative_rows, positive_rows] = sides.map(Weight::effective_rows);
        (negative_rows > 1.0 && positive_rows > 1.0).then(|| {
            positive_squares / (positives * (positive_rows - 1.0))
                + negative_squares / (negatives * (negative_rows - 1.0))
        })
    }

    /// Returns the false and true positive rates at decreasing thresholds, from (0, 0) to (1, 1). Points are
    /// thinned and rounded to four decimals. The result is empty unless there are both positive and negative
    /// rows.
    fn points(&self) -> Vec<[f64; 2]> {
        let [negatives, positives] = self.totals();
        if negatives == 0 || positives == 0 {
            return Vec::new();
        }
        let rounded_rate = |part: u64, whole: u64| (part as f64 / whole as f64 * 1e4).round() / 1e4;
        let mut points = vec![[0.0, 0.0]];
        let mut last = [0.0, 0.0];
        let mut skipped = None;
        let mut n = 0;
        let mut p = 0;
        for counts in self.0.values().rev() {
            n += counts[0];
            p += counts[1];
            let point = [rounded_rate(n, negatives), rounded_rate(p, positives)];
            if point[0] - last[0] + point[1] - last[1] >= POINT_SPACING {
                // Also keep the last skipped point, so that no chord is longer than the step that it
                // replaces.
                points.extend(skipped.take());
                points.push(point);
                last = point;
            } else {
                skipped = Some(point);
            }
        }
        if last != [1.0, 1.0] {
            points.push([1.0, 1.0]);
        }
        points
    }

    /// Returns the total counts of negative and positive rows.
    pub(super) fn totals(&self) -> [u64; 2] {
        self.0.values().fold([0, 0], |sum, counts| [sum[0] + counts[0], sum[1] + counts[1]])
    }

    /// Returns the AUC, or `None` unless there are both positive and negative rows.
    pub(super) fn area(&self) -> Option<f64> {
        let mut below = 0u128;
        let mut positives = 0u128;
        let mut twice_won = 0u128;
        for [n, p] in self.0.values().map(|counts| counts.map(u128::from)) {
            twice_won += p * (2 * below + n);
            below += n;
            positives += p;
        }
        let pairs = below * positives;
        (pairs > 0).then(|| twice_won as f64 / (2.0 * pairs as f64))
    }
}

/// Stores the mean AUC of histograms, each given with the weights of its negative and positive rows.
pub(super) fn set_roc_auc<'a>(
    metrics: &mut Metrics,
    histograms: impl Iterator<Item = (&'a ScoreHistogram, [Weight; 2])>,
    with_interval: bool,
) {
    let areas: Vec<(f64, Option<f64>)> =
        histograms.filter_map(|(roc, sides)| Some((roc.area()?, roc.variance(sides)))).collect();
    let area = mean(areas.iter().map(|(area, _)| *area));
    metrics.set(Metric::RocAuc, area);
    let errors: Option<Vec<f64>> = areas.iter().map(|(_, variance)| variance.map(f64::sqrt)).collect();
    let variance = errors.map_or(f64::NAN, |errors| square(mean(errors.into_iter())));
    let interval = interval::normal(Metric::RocAuc, area, variance);
    metrics.set_interval(Metric::RocAuc, interval.filter(|_| with_interval));
}

/// Returns the lowest score whose level is at least `target`.
pub(super) fn lowest_score(target: u16) -> f64 {
    let lower_half_start = |level: u16| match u64::from(level).checked_sub(FIRST_FINE << COARSE_BITS) {
        Some(fine) => f64::from_bits(((FIRST_FINE << FINE_BITS) + fine) << (52 - FINE_BITS)),
        None => f64::from_bits(u64::from(level) << (52 - COARSE_BITS)),
    };
    if target < lower_half_level(0.5) {
        return lower_half_start(target);
    }
    // The levels of the upper half mirror those of the lower half, so they exclude their lower bound.
    let bound = (1.0 - lower_half_start(u16::MAX - target + 1)).max(0.5);
    if level(bound) >= target { bound } else { bound.next_up() }
}

/// Quantizes a score in [0, 1] to its level. The mapping is monotonic.
pub(super) fn level(score: f64) -> u16 {
    if score < 0.5 || score.is_nan() {
        lower_half_level(score)
    } else {
        u16::MAX - lower_half_level(1.0 - score)
    }
}

/// Quantizes a score of at most 1/2, using its exponent and leading mantissa bits.
fn lower_half_level(score: f64) -> u16 {
    let bits = score.max(0.0).to_bits();
    match (bits >> (52 - FINE_BITS)).checked_sub(FIRST_FINE << FINE_BITS) {
        Some(fine) => ((FIRST_FINE << COARSE_BITS) + fine) as u16,
        None => (bits >> (52 - COARSE_BITS)) as u16,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn levels_are_monotonic(a in 0.0..=1.0f64, b in 0.0..=1.0f64, shrink in 0i32..40) {
            let a = a * 0.5f64.powi(shrink);
            let b = b * 0.5f64.powi(shrink);
            prop_assert!(a > b || level(a) <= level(b));
            prop_assert!(1.0 - a > 1.0 - b || level(1.0 - a) <= level(1.0 - b));
            prop_assert!((a - b).abs() < 0.002 * a.max(b) || a.max(b) < 3e-8 || level(a) != level(b));
        }

        #[test]
        fn area_matches_pairwise_comparison(
            rows in proptest::collection::vec((0u8..=64, any::<bool>()), 1..60),
            cut in 0usize..60,
        ) {
            let mut roc = ScoreHistogram::default();
            let mut rest = ScoreHistogram::default();
            for (i, (score, positive)) in rows.iter().enumerate() {
                let part = if i < cut { &mut roc } else { &mut rest };
                part.record(f64::from(*score) / 64.0, *positive);
            }
            roc.add(rest);
            let mut won = 0.0;
            let mut pairs = 0.0;
            for (high, _) in rows.iter().filter(|row| row.1) {
                for (low, _) in rows.iter().filter(|row| !row.1) {
                    pairs += 1.0;
                    won += if high > low { 1.0 } else if high == low { 0.5 } else { 0.0 };
                }
            }
            match roc.area() {
                Some(area) => {
                    prop_assert!((area - won / pairs).abs() < 1e-12);
                    let [negatives, positives] = roc.totals();
                    prop_assert_eq!(roc.variance(roc.totals().map(Weight::unweighted)).is_some(), negatives > 1 && positives > 1);
                    prop_assert!(roc.variance(roc.totals().map(Weight::unweighted)).is_none_or(|variance| (0.0..=0.5).contains(&variance)));
                }
                None => prop_assert!(pairs == 0.0),
            }
        }
    }

    #[test]
    fn a_thinned_curve_has_the_same_area() {
        let mut roc = ScoreHistogram::default();
        assert!(roc.points().is_empty());
        for row in 0..20_000 {
            let score = dml_core::rng::uniform(1, row);
            roc.record(score, dml_core::rng::uniform(2, row) < score * score);
        }
        let points = roc.points();
        assert!((100..500).contains(&points.len()), "{}", points.len());
        assert_eq!((points[0], points[points.len() - 1]), ([0.0, 0.0], [1.0, 1.0]));
        assert!(points.windows(2).all(|pair| pair[0][0] <= pair[1][0] && pair[0][1] <= pair[1][1]));
        let area: f64 = points.windows(2).map(|p| (p[1][0] - p[0][0]) * (p[1][1] + p[0][1]) / 2.0).sum();
        assert!((area - roc.area().unwrap()).abs() < 2e-4, "{area}");
    }

    #[test]
    fn the_lowest_score_separates_a_level_from_those_below() {
        for target in 1..=u16::MAX {
            let score = lowest_score(target);
            assert!(score <= 1.0 && level(score) >= target && level(score.next_down()) < target, "{target}");
        }
    }

    #[test]
    fn extreme_scores_have_the_expected_levels() {
        assert_eq!(
            [0.0, -1.0, f64::NAN, 0.499_999_999, 0.5, 1.0].map(level),
            [0, 0, 0, 32_559, 32_975, 65_535]
        );
        let small = [1e-300, 1e-100, 1e-99, 1e-12, 1.2e-12, 2.9e-8, 3.1e-8].map(level);
        assert!(small.is_sorted_by(|a, b| a < b), "{small:?}");
    }
}
