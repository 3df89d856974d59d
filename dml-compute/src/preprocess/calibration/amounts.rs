//! Prediction intervals for a target that is never negative.
//!
//! The errors of an amount are skewed, and grow with it. Those of its cube root are nearly normal (Wilson and Hilferty 1931,
//! "The distribution of chi-square"). Any increasing transformation keeps the coverage of a conformal interval, so the
//! scale with the better intervals on the validation rows is used.

use dml_core::IntervalCoverage;
use serde::{Deserialize, Serialize};

use super::{Intervals, SpreadInput, ValidationRow};
use crate::preprocess::prepare::ColumnValues;

/// The share of misses on each side of the intervals by which the scales are compared.
const TAIL: f64 = 0.05;
/// The standard deviation, as a share of the mean, from which the cube root is tried.
const MIN_VARIATION: f64 = 0.5;
/// If some targets are 0, so is a lower bound below this share of the prediction. A bound just above 0 would miss them all.
const MIN_LOWER_SHARE: f64 = 0.25;

/// The scale on which the [`Intervals`] of a model apply to its amounts.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct AmountScale {
    /// `true` if the intervals are those of the cube root.
    is_root: bool,
    /// `true` if a validation row has a target of 0.
    has_zeros: bool,
}

impl AmountScale {
    /// Like [`Intervals::fit`], on the scale that has the lowest interval score (Gneiting and Raftery 2007, "Strictly proper
    /// scoring rules, prediction, and estimation").
    pub(crate) fn fit(
        rows: &[ValidationRow],
        inputs: &[SpreadInput],
        is_symmetric: bool,
    ) -> Option<(Self, Intervals)> {
        let has_zeros = rows.iter().any(|row| row.truth == 0.0);
        let mean = rows.iter().map(|row| row.truth).sum::<f64>() / rows.len() as f64;
        let squares: f64 = rows.iter().map(|row| (row.truth - mean) * (row.truth - mean)).sum();
        let is_skewed = (squares / rows.len() as f64).sqrt() > MIN_VARIATION * mean;
        let fit = |is_root: bool| {
            let scale = Self { is_root, has_zeros };
            let scaled = Vec::from_iter(rows.iter().map(|row| ValidationRow {
                prediction: scale.transform(row.prediction),
                truth: scale.transform(row.truth),
                ..*row
            }));
            let (intervals, spreads) = Intervals::fit_with_spreads(&scaled, inputs, is_symmetric)?;
            let quantiles = [TAIL, 1.0 - TAIL].map(|probability| intervals.quantile(probability));
            let mut score = 0.0;
            for ((row, scaled), spread) in rows.iter().zip(&scaled).zip(spreads) {
                let bounds = quantiles.map(|quantile| scaled.prediction + quantile * spread);
                let [lower, upper] = scale.restore(row.prediction, bounds);
                let miss = (lower - row.truth).max(row.truth - upper).max(0.0);
                score += row.weight * (upper - lower + miss / TAIL);
            }
            Some((score, (scale, intervals)))
        };
        let plain = fit(false)?;
        let root = is_skewed.then(|| fit(true)).flatten().filter(|(score, _)| *score < plain.0);
        Some(root.unwrap_or(plain).1)
    }

    /// Like [`Intervals::bounds`], in the unit of the target.
    pub(crate) fn bounds(
        self,
        intervals: &Intervals,
        coverage: IntervalCoverage,
        predictions: &[f64],
        columns: &[Option<ColumnValues>],
    ) -> Vec<[f64; 2]> {
        let scaled = Vec::from_iter(predictions.iter().map(|prediction| self.transform(*prediction)));
        let bounds = intervals.bounds(coverage, &scaled, columns).into_iter().zip(predictions);
        bounds.map(|(bounds, prediction)| self.restore(*prediction, bounds)).collect()
    }

    fn transform(self, value: f64) -> f64 {
        if self.is_root { libm::cbrt(value) } else { value }
    }

    /// Converts bounds on this scale to amounts.
    fn restore(self, prediction: f64, bounds: [f64; 2]) -> [f64; 2] {
        let [lower, upper] = bounds.map(|bound| match self.is_root {
            _ if bound <= 0.0 => 0.0,
            true => bound * bound * bound,
            false => bound,
        });
        [if self.has_zeros && lower < MIN_LOWER_SHARE * prediction { 0.0 } else { lower }, upper]
    }
}
