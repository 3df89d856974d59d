//! Conformal prediction intervals with locally weighted residuals.
//!
//! Each validation residual is divided by its row's estimated [`Spread`]. The bounds for a new row are two quantiles of
//! these scores, times its own spread. A poor estimate of the spread thus costs width, but not overall coverage.

use dml_core::IntervalCoverage;
use serde::{Deserialize, Serialize};

use super::spread::{Spread, SpreadInput};
use crate::preprocess::prepare::ColumnValues;

/// The gap between two stored ranks is their distance from the nearer end, divided by this.
const RANK_RESOLUTION: usize = 8;

/// A row with the prediction of a model that was not trained on it.
pub(crate) struct ValidationRow {
    pub(crate) prediction: f64,
    pub(crate) truth: f64,
    pub(crate) weight: f64,
    /// Rows that must not be separated, such as those of one group, have the same key.
    pub(crate) split_key: u64,
}

/// The calibration of a regression model's intervals, for any coverage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Intervals {
    /// The effective number of validation rows, which unequal weights reduce.
    pub(crate) rows: u32,
    /// Points of the scores' quantile function, as ascending (probability, score).
    quantiles: Vec<(f64, f64)>,
    spread: Spread,
}

impl Intervals {
    /// Calibrates on `rows`, whose features are `inputs`. Returns `None` without rows, or if an error is not finite.
    pub(crate) fn fit(rows: &[ValidationRow], inputs: &[SpreadInput], is_symmetric: bool) -> Option<Self> {
        Self::fit_with_spreads(rows, inputs, is_symmetric).map(|(intervals, _)| intervals)
    }

    /// Like [`Self::fit`], and also returns the cross-fitted spread of each row.
    pub(super) fn fit_with_spreads(
        rows: &[ValidationRow],
        inputs: &[SpreadInput],
        is_symmetric: bool,
    ) -> Option<(Self, Vec<f64>)> {
        if rows.is_empty() || rows.iter().any(|row| !(row.truth - row.prediction).is_finite()) {
            return None;
        }
        let (spread, scales) = Spread::fit(rows, inputs);
        let total: f64 = rows.iter().map(|row| row.weight).sum();
        let shares = Vec::from_iter(rows.iter().map(|row| row.weight / total));
        let count = (1.0 / shares.iter().map(|share| share * share).sum::<f64>()).round();
        let mut scores = Vec::new();
        for ((row, scale), share) in rows.iter().zip(&scales).zip(shares) {
            let score = (row.truth - row.prediction) / scale;
            match is_symmetric {
                true => scores.extend([(score, share / 2.0), (-score, share / 2.0)]),
                false => scores.push((score, share)),
            }
        }
        scores.sort_by(|a, b| a.0.total_cmp(&b.0));

        let mut quantiles = Vec::new();
        let mut below = 0.0;
        let mut next = 0;
        for (rank, &(score, share)) in scores.iter().enumerate() {
            if rank == next {
                // A new score is below the k-th smallest of n with probability k / (n + 1).
                quantiles.push((((below + share / 2.0) * count + 0.5) / (count + 1.0), score));
                next += 1 + rank.min(scores.len() - 1 - rank) / RANK_RESOLUTION;
            }
            below += share;
        }
        Some(Self { rows: count as u32, quantiles, spread }).filter(Self::is_valid).zip(Some(scales))
    }

    /// Adapts the intervals to a model whose errors are `ratio` times as large.
    pub(crate) fn scale(&mut self, ratio: f64) {
        // A bias, as of a quantile objective, stays.
        let median = self.quantile(0.5);
        if ratio != 1.0 {
            self.quantiles.iter_mut().for_each(|(_, score)| *score = median + (*score - median) * ratio);
        }
    }

    pub(crate) fn is_valid(&self) -> bool {
        !self.quantiles.is_empty()
            && self.quantiles.iter().all(|(probability, score)| probability.is_finite() && score.is_finite())
            && self.quantiles.windows(2).all(|pair| pair[0].0 <= pair[1].0 && pair[0].1 <= pair[1].1)
            && self.spread.is_valid()
    }

    /// Returns the number of rows whose range has this coverage.
    pub(crate) fn min_rows(coverage: IntervalCoverage) -> u32 {
        // The margin absorbs the rounding of a decimal such as 0.9.
        (2.0 / (1.0 - coverage.share()) - 1.0 - 1e-6).ceil() as u32
    }

    /// Returns the lower and upper bound of each row, given its prediction and the model's features.
    pub(crate) fn bounds(
        &self,
        coverage: IntervalCoverage,
        predictions: &[f64],
        columns: &[Option<ColumnValues>],
    ) -> Vec<[f64; 2]> {
        let tail = (1.0 - coverage.share()) / 2.0;
        let scores = [self.quantile(tail), self.quantile(1.0 - tail)];
        let bounds = predictions.iter().enumerate().map(|(row, &prediction)| {
            let scale = self.spread.of_row(prediction, columns, row);
            scores.map(|score| prediction + score * scale)
        });
        bounds.collect()
    }

    /// Returns the spread of each row, of which symmetric bounds are a [multiple](Self::multiple) away.
    pub(crate) fn spreads(
        &self,
        predictions: &[f64],
        columns: &[Option<ColumnValues>],
    ) -> impl Iterator<Item = f64> {
        predictions.iter().enumerate().map(|(row, prediction)| self.spread.of_row(*prediction, columns, row))
    }

    pub(crate) fn multiple(&self, coverage: IntervalCoverage) -> f64 {
        self.quantile((1.0 + coverage.share()) / 2.0).max(0.0)
    }

    pub(super) fn quantile(&self, probability: f64) -> f64 {
        let above = self.quantiles.partition_point(|point| point.0 < probability);
        let (from, low) = self.quantiles[above.saturating_sub(1)];
        let (to, high) = self.quantiles[above.min(self.quantiles.len() - 1)];
        if from < to { low + (high - low) * ((probability - from) / (to - from)) } else { low }
    }
}
