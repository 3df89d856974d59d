//! Decision thresholds of binary classifiers, and their tuning on a score histogram.

use ndarray::{ArrayView1, aview1};

use super::{
    ThresholdGoal, argmax,
    auc::{ScoreHistogram, level, lowest_score},
    confusion::{ClassCounts, ConfusionCounts},
};

/// The rule by which a binary classifier turns probabilities into a label.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct DecisionThreshold {
    /// The index of the positive class: 0 or 1.
    pub positive: usize,
    /// The positive class is predicted if its probability is at least this.
    pub probability: f64,
}

/// Returns the predicted class, which without a threshold has the highest product of probability and decision weight.
/// `weights` is empty if there are none.
pub(crate) fn decide(
    probabilities: ArrayView1<f64>,
    threshold: Option<DecisionThreshold>,
    weights: &[f64],
) -> usize {
    if threshold.is_none() && weights.len() == probabilities.len() {
        let weighted = Vec::from_iter(probabilities.iter().zip(weights).map(|(p, weight)| p * weight));
        return argmax(aview1(&weighted));
    }
    let Some(DecisionThreshold { positive, probability }) = threshold else { return argmax(probabilities) };
    if probabilities.get(positive).is_some_and(|p| *p >= probability) {
        positive
    } else {
        usize::from(positive == 0)
    }
}

/// Returns the index of the positive class of a binary target: the one with this `label`, or else the second.
pub(crate) fn positive_class(classes: &[String], label: Option<&str>) -> Option<usize> {
    let [first, _] = classes else { return None };
    Some(usize::from(label != Some(first.as_str())))
}

/// Returns the threshold that is best for `goal`. It lies midway between two scores, and among
/// equally good ones it is the nearest to 1/2. It is 1/2 unless there are both positive and negative rows.
///
/// The threshold is the lowest score of a level, so that [`confusion_at`] is exact for any histogram.
pub(super) fn tune(histogram: &ScoreHistogram, goal: ThresholdGoal) -> f64 {
    let [negatives, positives] = histogram.totals();
    if negatives == 0 || positives == 0 {
        return 0.5;
    }
    // The rating and the level from which rows are positive.
    let mut best = ((f64::NEG_INFINITY, 0.0), level(0.5));
    let mut consider = |[false_positives, hits]: [u64; 2], below: Option<u16>, above: Option<u16>| {
        let counts = |hits: u64, actual: u64, wrong: u64| ClassCounts {
            hits: hits as f64,
            actual: actual as f64,
            predicted: (hits + wrong) as f64,
        };
        let negative = counts(negatives - false_positives, negatives, positives - hits);
        let value = goal.rate([negative, counts(hits, positives, false_positives)]);
        let Some(cut) = level_between(below, above).filter(|_| value >= best.0) else { return };
        let distance = |level| (lowest_score(level) - 0.5).abs();
        if value > best.0 || distance(cut) < distance(best.1) {
            best = (value, cut);
        }
    };
    let mut predicted = [0, 0];
    let mut above = None;
    for (level, counts) in histogram.descending() {
        consider(predicted, Some(level), above);
        predicted = [predicted[0] + counts[0], predicted[1] + counts[1]];
        above = Some(level);
    }
    consider(predicted, None, above);
    lowest_score(best.1)
}

/// Returns the level midway between two levels that is greater than `below` and at most `above`, if there is one.
fn level_between(below: Option<u16>, above: Option<u16>) -> Option<u16> {
    let lowest = below.map_or(Some(0), |below| below.checked_add(1))?;
    let highest = above.unwrap_or(u16::MAX);
    Some(level(lowest_score(lowest).midpoint(lowest_score(highest))).clamp(lowest, highest))
}

/// Returns the confusion counts at a threshold from [`tune`], given the histogram of the positive class.
pub(super) fn confusion_at(histogram: &ScoreHistogram, threshold: DecisionThreshold) -> ConfusionCounts {
    let positive = threshold.positive as u32;
    let negative = 1 - positive;
    let cut = level(threshold.probability);
    let mut confusion = ConfusionCounts::default();
    for (level, [negatives, positives]) in histogram.descending() {
        let prediction = if level >= cut { positive } else { negative };
        confusion.record(negative, prediction, negatives);
        confusion.record(positive, prediction, positives);
    }
    confusion
}
