//! The scaling of a network's features and target.

use ndarray::Array2;
use serde::{Deserialize, Serialize};

use crate::trees::mean;

/// A table with more numeric features than this gets no embeddings.
pub(super) const MAX_EMBEDDED: usize = 256;
/// The square of the bound that scaled features approach.
pub(super) const SQUARED_BOUND: f64 = 9.0;
/// These two limits keep the square of a scaled feature finite.
pub(super) const MAX_DEVIATION: f64 = 1e100;
const MAX_FACTOR: f64 = 1e30;

/// Centers a feature on its median, divides it by its interquartile range, and clips it smoothly.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct FeatureScale {
    pub(super) median: f64,
    pub(super) factor: f64,
}

impl FeatureScale {
    pub(super) fn apply(self, value: f64) -> f64 {
        let scaled = (value - self.median).clamp(-MAX_DEVIATION, MAX_DEVIATION) * self.factor;
        scaled / (1.0 + scaled * scaled / SQUARED_BOUND).sqrt()
    }

    pub(super) fn is_valid(self) -> bool {
        self.median.is_finite() && (0.0..=MAX_FACTOR).contains(&self.factor)
    }
}

/// Returns the scale of each feature, and the features that have more than two values.
pub(super) fn fit_features(sample: &Array2<f64>) -> (Vec<FeatureScale>, Vec<usize>) {
    let mut scales = vec![FeatureScale::default(); sample.ncols()];
    let mut numeric = Vec::new();
    let Some(last) = sample.nrows().checked_sub(1) else { return (scales, numeric) };
    for (feature, scale) in scales.iter_mut().enumerate() {
        let mut values = sample.column(feature).to_vec();
        values.sort_unstable_by(f64::total_cmp);
        let [min, lower, median, upper, max] =
            [0_usize, 1, 2, 3, 4].map(|quarter| values[last * quarter / 4]);
        let mut spread = max - min;
        if values.iter().any(|&value| min < value && value < max) {
            numeric.push(feature);
            spread = if upper > lower { upper - lower } else { spread / 2.0 };
        }
        if spread > 0.0 {
            *scale = FeatureScale { median, factor: (1.0 / spread).min(MAX_FACTOR) };
        }
    }
    (scales, numeric)
}

/// Converts a regressor's output to the target's unit and range.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct TargetScale {
    pub(super) mean: f64,
    pub(super) std: f64,
    pub(super) min: f64,
    pub(super) max: f64,
}

impl TargetScale {
    /// Standardizes at least one target in place, and returns the inverse transformation. The weights have a mean of 1.
    pub(super) fn standardize(targets: &mut [f64], weights: &[f64]) -> Self {
        let min = targets.iter().copied().min_by(f64::total_cmp).unwrap_or(0.0);
        let max = targets.iter().copied().max_by(f64::total_cmp).unwrap_or(0.0);
        // Weights of at most 1 keep the products finite.
        let heaviest = weights.iter().copied().fold(1.0, f64::max);
        let terms = Vec::from_iter(targets.iter().zip(weights).map(|(y, weight)| y * (weight / heaviest)));
        let mean = mean(&terms) * heaviest;
        // In this unit, squares neither overflow nor vanish.
        let unit = min.abs().max(max.abs()).max(f64::MIN_POSITIVE);
        targets.iter_mut().for_each(|y| *y = *y / unit - mean / unit);
        let squares: f64 = targets.iter().zip(weights).map(|(y, weight)| weight * y * y).sum();
        let std = (squares / targets.len() as f64).sqrt();
        if std > 0.0 {
            targets.iter_mut().for_each(|y| *y /= std);
        }
        Self { mean, std: std * unit, min, max }
    }

    pub(super) fn restore(self, output: f64) -> f64 {
        (output * self.std + self.mean).clamp(self.min, self.max)
    }

    pub(super) fn is_valid(self) -> bool {
        self.min <= self.max && [self.mean, self.std, self.min, self.max].into_iter().all(f64::is_finite)
    }
}
