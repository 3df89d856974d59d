//! The confusion matrix of a binary classifier at many decision thresholds.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::auc::{ScoreHistogram, level, lowest_score};

/// The thresholds besides whole percentages, which rare classes need.
const TAILS: [f64; 6] = [0.001, 0.002, 0.005, 0.995, 0.998, 0.999];

/// The confusion matrix of the validation rows at about 100 thresholds, pooled over all folds. With sample weights, a row
/// counts as its weight divided by the mean weight.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ThresholdCurve {
    /// The number of rows of the negative class.
    pub negatives: f64,
    /// The number of rows of the positive class.
    pub positives: f64,
    /// The points as `[threshold, false positives, true positives]`, with the threshold increasing.
    pub points: Vec<[f64; 3]>,
}

impl ThresholdCurve {
    /// Returns the curve for a histogram of `rows` rows, or `None` if it is empty. `own` is the model's threshold.
    pub(super) fn new(histogram: &ScoreHistogram, rows: u64, own: Option<f64>) -> Option<Self> {
        let [negatives, positives] = histogram.totals();
        if negatives + positives == 0 {
            return None;
        }
        let scale = rows as f64 / (negatives + positives) as f64;
        let as_rows = |weight: u64| weight as f64 * scale;
        // Each threshold moves down to the start of its level, where the counts are exact.
        let percentages = (1..100_u8).map(|percent| f64::from(percent) / 100.0);
        let cuts: BTreeSet<u16> = percentages.chain(TAILS).chain(own).map(level).collect();
        let mut levels = histogram.descending().peekable();
        let mut above = [0, 0];
        let mut points = Vec::new();
        for cut in cuts.into_iter().rev() {
            while let Some((_, counts)) = levels.next_if(|(level, _)| *level >= cut) {
                above = [above[0] + counts[0], above[1] + counts[1]];
            }
            points.push([lowest_score(cut), as_rows(above[0]), as_rows(above[1])]);
        }
        points.reverse();
        Some(Self { negatives: as_rows(negatives), positives: as_rows(positives), points })
    }
}

#[cfg(test)]
mod tests {
    use dml_core::rng::uniform;

    use super::*;

    #[test]
    fn every_point_equals_a_direct_count() {
        let score = |row: u64| if row < 101 { row as f64 / 100.0 } else { uniform(1, row) };
        let is_positive = |row: u64| uniform(2, row) < score(row);
        // The mean weight is 2.
        let weight = |row: u64| 1 + row % 3;
        let mut histogram = ScoreHistogram::default();
        assert_eq!(ThresholdCurve::new(&histogram, 0, None), None);
        (0..3000).for_each(|row| histogram.record_weighted(score(row), is_positive(row), weight(row)));
        let count = |threshold: f64, class: bool| {
            let rows = (0..3000).filter(|row| score(*row) >= threshold && is_positive(*row) == class);
            rows.map(weight).sum::<u64>() as f64 / 2.0
        };
        let curve = ThresholdCurve::new(&histogram, 3000, Some(0.125)).unwrap();
        assert_eq!([curve.negatives, curve.positives], [count(0.0, false), count(0.0, true)]);
        assert_eq!(curve.points.len(), 106);
        assert!(curve.points.iter().any(|point| point[0] == 0.125));
        for [threshold, wrong, right] in curve.points {
            assert_eq!([wrong, right], [count(threshold, false), count(threshold, true)], "{threshold}");
        }
    }
}
