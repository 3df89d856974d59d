//! A sparse linear function that boosting starts from. Trees are constant beyond the range of their training rows, and
//! the trend is not.
//!
//! Features are added by forward selection. A dense fit would spread the effect of a date over its calendar features,
//! which wrap around.

use ndarray::{Array2, ArrayView1};
use serde::{Deserialize, Serialize};

use crate::{
    Rows, WorkError,
    interface::{
        learner::Interrupt,
        onnx::{Attribute::Int, Graph, Value},
    },
};

/// The maximum number of features in a trend.
const MAX_TERMS: usize = 16;
/// The number of coordinate descent passes over the slopes after a feature is added.
const SWEEPS: usize = 4;
/// The magnitude to which feature values are clipped, so that their squares are finite.
const MAX_VALUE: f64 = 1e100;
/// The relative difference below which sums of squares count as equal.
const TOLERANCE: f64 = 1e-9;

/// A sum of terms, which is 0 where every feature is at its mean or missing.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LinearTrend(Vec<TrendTerm>);

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct TrendTerm {
    feature: usize,
    mean: f64,
    slope: f64,
    /// The share of the target's variance that adding this term explained.
    share: f64,
}

/// Returns the distance of a feature value from its mean, or 0 if it is missing.
fn deviation(value: f64, mean: f64) -> f64 {
    if value.is_nan() { 0.0 } else { value.clamp(-MAX_VALUE, MAX_VALUE) - mean }
}

/// Returns for each column the weighted sum of `term(column, value, residual)` over the rows.
fn column_sums(x: &Array2<f64>, residuals: &[(f64, f64)], term: impl Fn(usize, f64, f64) -> f64) -> Vec<f64> {
    let mut sums = vec![0.0; x.ncols()];
    for (row, &(residual, weight)) in x.rows().into_iter().zip(residuals) {
        for (column, (sum, &value)) in sums.iter_mut().zip(row).enumerate() {
            *sum += weight * term(column, value, residual);
        }
    }
    sums
}

impl TrendTerm {
    /// Moves the slope to its least squares value given the other terms. `squares` is the feature's sum of squares.
    fn refit(&mut self, x: &Array2<f64>, squares: f64, residuals: &mut [(f64, f64)]) {
        let deviations = x.column(self.feature).mapv(|value| deviation(value, self.mean));
        let rows = deviations.iter().zip(residuals.iter());
        let step = rows.map(|(value, (residual, weight))| weight * value * residual).sum::<f64>() / squares;
        self.slope += step;
        for (value, (residual, _)) in deviations.iter().zip(residuals) {
            *residual -= step * value;
        }
    }
}

impl LinearTrend {
    /// Fits a trend to the `(target, weight)` pairs in `residuals`, and subtracts it from the targets. Returns `None` if
    /// no feature has a significant linear effect.
    pub(crate) fn fit(
        x: &Array2<f64>,
        residuals: &mut [(f64, f64)],
        interrupt: Interrupt,
    ) -> Result<Option<Self>, WorkError> {
        let present = column_sums(x, residuals, |_, value, _| f64::from(!value.is_nan()));
        let means = column_sums(x, residuals, |j, value, _| deviation(value, 0.0) / present[j]);
        let squares =
            column_sums(x, residuals, |j, value, _| deviation(value, means[j]) * deviation(value, means[j]));
        let total_weight: f64 = residuals.iter().map(|(_, weight)| weight).sum();
        let center: f64 = residuals.iter().map(|(y, weight)| y * (weight / total_weight)).sum();
        let sum_of_squares = |residuals: &[(f64, f64)]| -> f64 {
            residuals.iter().map(|(y, weight)| weight * (y - center) * (y - center)).sum()
        };
        let total = sum_of_squares(residuals);
        let rows = residuals.len() as f64;
        // The penalty per feature of the extended Bayesian information criterion (Chen and Chen 2008).
        let penalty = (libm::log(rows) + 2.0 * libm::log(x.ncols() as f64)) / rows;
        let mut unexplained = total;
        let mut terms: Vec<TrendTerm> = Vec::new();
        while terms.len() < MAX_TERMS && unexplained > TOLERANCE * total {
            interrupt.check()?;
            let products = column_sums(x, residuals, |j, value, y| deviation(value, means[j]) * (y - center));
            let mut required = penalty * unexplained;
            let mut best = None;
            for (feature, product) in products.into_iter().enumerate() {
                let gain = product / squares[feature] * product;
                if gain.is_finite() && gain > required && terms.iter().all(|term| term.feature != feature) {
                    required = gain * (1.0 + TOLERANCE);
                    best = Some(TrendTerm { feature, mean: means[feature], slope: 0.0, share: gain / total });
                }
            }
            let Some(term) = best else { break };
            terms.push(term);
            for _ in 0..SWEEPS {
                for term in terms.iter_mut().rev() {
                    term.refit(x, squares[term.feature], residuals);
                }
            }
            unexplained = sum_of_squares(residuals);
        }
        Ok((!terms.is_empty()).then_some(Self(terms)))
    }

    /// Returns true if a model with this many features can have the trend.
    pub(crate) fn is_valid(&self, width: usize) -> bool {
        let is_valid = |term: &TrendTerm| {
            term.feature < width && [term.mean, term.slope, term.share].into_iter().all(f64::is_finite)
        };
        (1..=MAX_TERMS).contains(&self.0.len()) && self.0.iter().all(is_valid)
    }

    /// Passes each term's feature and value to `visit`. Features that the row lacks count as missing.
    pub(crate) fn for_each_term(&self, row: ArrayView1<f64>, mut visit: impl FnMut(usize, f64)) {
        for term in &self.0 {
            let value = row.get(term.feature).copied().unwrap_or(f64::NAN);
            visit(term.feature, term.slope * deviation(value, term.mean));
        }
    }

    pub(crate) fn predict(&self, row: ArrayView1<f64>) -> f64 {
        let mut sum = 0.0;
        self.for_each_term(row, |_, value| sum += value);
        sum
    }

    /// Adds the trend to the raw score of every row of `chunks`. It reads the rows again, because bins are too coarse.
    pub(crate) fn add_to_scores(
        &self,
        rows: &dyn Rows,
        chunks: impl Iterator<Item = usize>,
        scores: &mut [f64],
    ) -> Result<(), WorkError> {
        let mut scores = scores.iter_mut();
        for chunk in chunks {
            rows.parts(chunk, &mut |part| {
                for (row, score) in part.x.rows().into_iter().zip(&mut scores) {
                    *score += self.predict(row);
                }
                rows.check_interrupt()
            })?;
        }
        Ok(())
    }

    /// Converts the gains of the trees to shares of the variance that the trend leaves, and adds the trend's shares.
    pub(crate) fn add_importance(&self, importance: &mut [f64]) {
        let explained: f64 = self.0.iter().map(|term| term.share).sum();
        let total = importance.iter().sum::<f64>().max(f64::MIN_POSITIVE);
        importance.iter_mut().for_each(|gain| *gain = *gain / total * (1.0 - explained).max(0.0));
        self.0.iter().for_each(|term| importance[term.feature] += term.share);
    }

    /// Adds the nodes that compute the trend, `[N, 1]`, from the encoded matrix `x`.
    pub(crate) fn onnx(&self, graph: &mut Graph, x: Value) -> Value {
        let features = Vec::from_iter(self.0.iter().map(|term| term.feature as i64));
        let means = Vec::from_iter(self.0.iter().map(|term| term.mean));
        let slopes = Vec::from_iter(self.0.iter().map(|term| term.slope));
        let features = graph.integers(&[features.len()], &features);
        let values = graph.node("Gather", &[x, features], &[("axis", Int(1))]);
        let values = graph.clamp_scores(values, &means, MAX_VALUE);
        let means = graph.doubles(&[1, means.len()], &means);
        let deviations = graph.node("Sub", &[values, means], &[]);
        graph.affine(deviations, &[&slopes], &[0.0])
    }
}
