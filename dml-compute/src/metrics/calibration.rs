//! Reliability curves: how often an event occurs, by its predicted probability (DeGroot and Fienberg 1983, "The
//! comparison and evaluation of forecasters").
//!
//! Bins of equal width would put all rows of a rare class into one, and bins of equal size would skip the middle for a
//! confident model. A bin therefore ends when it holds a tenth of the weight, or when it is a tenth wide.

use serde::{Deserialize, Serialize};

use super::{
    auc::{ScoreHistogram, lowest_score},
    sample::round_for_plot,
    weights::Weight,
};

/// The share of the weight, and the range of probabilities, at which a bin ends.
const BIN_SIZE: f64 = 0.1;

/// Minimum number of effective rows in a bin, unless there are fewer in total.
const MIN_BIN_ROWS: f64 = 20.0;

/// The calibration of a classifier's probabilities, pooled over all folds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CalibrationCurve {
    /// The positive class of a binary target. With more classes it is `None`, and the curve is that of each row's most
    /// probable class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<String>,
    /// The expected calibration error: the mean distance between predicted and observed, weighted by the bins' shares.
    pub error: f64,
    /// The bins, in increasing order of predicted probability.
    pub bins: Vec<CalibrationBin>,
}

/// Rows with similar predicted probabilities.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CalibrationBin {
    /// The mean predicted probability.
    pub predicted: f64,
    /// The share of the bin's rows that have the class.
    pub observed: f64,
    /// The bin's share of all rows.
    pub share: f64,
}

#[derive(Default)]
struct BinSums {
    highest_score: f64,
    weight: f64,
    predicted: f64,
    observed: f64,
}

impl CalibrationCurve {
    /// Returns the curve of rows with the weight `total`, or `None` if there are none.
    pub(super) fn new(class: Option<&String>, histogram: &ScoreHistogram, total: Weight) -> Option<Self> {
        let all = histogram.totals().iter().sum::<u64>() as f64;
        let min_weight = MIN_BIN_ROWS * total.per_effective_row();
        let mut remaining = all;
        let mut sums: Vec<BinSums> = Vec::new();
        for (level, [negatives, positives]) in histogram.descending() {
            let score = lowest_score(level).midpoint(lowest_score(level.saturating_add(1)));
            let has_ended = |bin: &BinSums| {
                let is_full = bin.weight >= BIN_SIZE * all || bin.highest_score - score >= BIN_SIZE;
                is_full && bin.weight.min(remaining) >= min_weight
            };
            if sums.last().is_none_or(has_ended) {
                sums.push(BinSums { highest_score: score, ..BinSums::default() });
            }
            let bin = sums.last_mut()?;
            let weight = (negatives + positives) as f64;
            bin.weight += weight;
            bin.predicted += weight * score;
            bin.observed += positives as f64;
            remaining -= weight;
        }
        let bins = sums.iter().rev().map(|bin| CalibrationBin {
            predicted: round_for_plot(bin.predicted / bin.weight),
            observed: round_for_plot(bin.observed / bin.weight),
            share: round_for_plot(bin.weight / all),
        });
        let error = sums.iter().map(|bin| (bin.predicted - bin.observed).abs()).sum::<f64>() / all;
        (all > 0.0).then(|| Self {
            class: class.cloned(),
            error: round_for_plot(error),
            bins: bins.collect(),
        })
    }
}
