//! Average precision and precision-recall curves from score histograms.

use serde::{Deserialize, Serialize};

use super::{auc::ScoreHistogram, sample::round_for_plot};

/// Minimum difference in recall between the points of a thinned curve.
const RECALL_SPACING: f64 = 0.005;

/// The precision-recall curve of a class, pooled over all folds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PrecisionRecallCurve {
    /// The positive class.
    pub class: String,
    /// The average precision of the full curve.
    pub average_precision: f64,
    /// The class's share of the rows, which is the precision of random guessing.
    pub prevalence: f64,
    /// Thinned points of the curve as `[recall, precision]`, with recall increasing to 1.
    pub points: Vec<[f64; 2]>,
}

impl PrecisionRecallCurve {
    /// Returns the curve, or `None` if there are no positive rows.
    pub(super) fn new(class: &str, histogram: &ScoreHistogram) -> Option<Self> {
        let average_precision = average_precision(histogram)?;
        let mut points: Vec<[f64; 2]> = Vec::new();
        for point @ [recall, _] in steps(histogram) {
            if recall == 1.0 || points.last().is_none_or(|[last, _]| recall - last >= RECALL_SPACING) {
                points.push(point.map(round_for_plot));
            }
        }
        let [negatives, positives] = histogram.totals();
        let prevalence = positives as f64 / (negatives + positives) as f64;
        Some(Self { class: class.into(), average_precision, prevalence, points })
    }
}

/// Returns the mean over the positive rows of the precision at their score, without interpolation, or `None` if there
/// are none.
pub(super) fn average_precision(histogram: &ScoreHistogram) -> Option<f64> {
    let mut area = 0.0;
    let mut previous_recall = 0.0;
    for [recall, precision] in steps(histogram) {
        area += (recall - previous_recall) * precision;
        previous_recall = recall;
    }
    (previous_recall > 0.0).then_some(area.min(1.0))
}

/// Returns the recall and precision at each score of a positive row, from the highest.
fn steps(histogram: &ScoreHistogram) -> impl Iterator<Item = [f64; 2]> {
    let [_, all_positives] = histogram.totals();
    let mut hits = 0;
    let mut predicted = 0;
    histogram.descending().filter_map(move |(_, [negatives, positives])| {
        hits += positives;
        predicted += negatives + positives;
        (positives > 0).then(|| [hits as f64 / all_positives as f64, hits as f64 / predicted as f64])
    })
}
