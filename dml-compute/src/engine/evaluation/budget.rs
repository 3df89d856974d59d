//! Limits on the number of predictions in an evaluation.
//!
//! A costly model, such as k-nearest neighbors on a large table, is evaluated on a sample of the test rows.
//! Permutation importance has a sample of its own, so that its extra predictions about equal those of the
//! evaluation, clamped between [`MIN_PERMUTATIONS`] and [`MAX_PERMUTATIONS`].

use dml_core::{Dataset, Split, TrainingSpec};

use crate::{engine::shape, metrics::ScoreResolution, table::Note};

/// Maximum number of multiplications for the metrics, and again for permutation importance: each about ten
/// seconds on one core.
const MAX_COST: f64 = (1_u64 << 34) as f64;

/// Number of predictions that is allowed at any cost.
const MIN_PREDICTIONS: f64 = 1000.0;

/// Bounds on the predictions for permutation importance. The lower one takes a cheap model negligible time.
const MIN_PERMUTATIONS: f64 = 16_384.0;
pub(crate) const MAX_PERMUTATIONS: f64 = 65_536.0;

/// With fewer rows than this, permutation importance would be noise.
const MIN_PERMUTED_ROWS: f64 = 50.0;

/// The sample sizes of an evaluation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EvaluationBudget {
    /// Expected number of test rows, over all splits.
    pub(crate) test_rows: f64,
    /// Number of predictions for permutation importance, before it is clamped.
    permutations: f64,
    /// See [`Learner::prediction_cost`](crate::Learner::prediction_cost).
    cost: f64,
}

impl EvaluationBudget {
    /// Creates the budget for a table of `rows` rows and models of this prediction cost.
    pub(crate) fn new(rows: u64, splits: &[Split], cost: u64) -> Self {
        let test_fraction = |split: &Split| match *split {
            Split::All => 0.0,
            Split::Holdout { fraction, .. } => fraction,
            Split::Fold { folds, .. } => 1.0 / f64::from(folds),
        };
        let test_rows = rows as f64 * splits.iter().map(test_fraction).sum::<f64>();
        Self { test_rows, permutations: test_rows, cost: cost as f64 }
    }

    /// Spreads the permutations that one fold would get over all `folds`.
    pub(super) fn with_permutations_of_one_fold(self, folds: usize) -> Self {
        Self { permutations: self.test_rows / folds as f64, ..self }
    }

    /// Returns the fraction of the test rows to evaluate, or `None` for all of them.
    pub(crate) fn sample_fraction(&self) -> Option<f64> {
        Some(self.max_predictions() / self.test_rows).filter(|fraction| *fraction < 1.0)
    }

    /// Returns the fraction of the test rows to permute, or `None` if there are none or too many features.
    pub(super) fn permuted_fraction(&self, features: usize) -> Option<f64> {
        let rows = self.test_rows;
        let predictions =
            self.permutations.clamp(MIN_PERMUTATIONS, MAX_PERMUTATIONS).min(self.max_predictions());
        let fraction = (predictions / (rows * features as f64)).min(1.0);
        (rows > 0.0 && (fraction == 1.0 || fraction * rows >= MIN_PERMUTED_ROWS)).then_some(fraction)
    }

    /// Returns the number of multiplications in the whole evaluation.
    pub(crate) fn total_cost(&self, features: usize) -> f64 {
        let permuted = self.permuted_fraction(features).unwrap_or(0.0) * (features + 1) as f64;
        self.test_rows * (self.sample_fraction().unwrap_or(1.0) + permuted) * self.cost
    }

    pub(super) fn max_predictions(&self) -> f64 {
        (MAX_COST / self.cost).max(MIN_PREDICTIONS)
    }
}

/// Returns the note `approximate-ranking` if a training has too many test rows for the full [`ScoreResolution`].
pub(crate) fn resolution_note(dataset: &Dataset, spec: &TrainingSpec) -> Option<Note> {
    let test_rows = EvaluationBudget::new(dataset.rows, &spec.validation_splits(), 0).test_rows;
    let resolution = ScoreResolution::new(shape(dataset, &spec.problem).classes, test_rows);
    let message = "ROC AUC and average precision are approximate for this many validation rows and classes: close \
                   probabilities count as ties, which tends to lower average precision slightly";
    (resolution != ScoreResolution::FULL).then(|| Note::info("approximate-ranking", message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Learner, learners::knn_regressor::KnnRegressor};

    const HOLDOUT: [Split; 1] = [Split::Holdout { seed: 0, fraction: 0.2 }];

    #[test]
    fn permutation_work_is_bounded() {
        let share = |rows, features| EvaluationBudget::new(rows, &HOLDOUT, 0).permuted_fraction(features);
        assert_eq!(share(344, 7), Some(1.0));
        assert_eq!(share(1_000_000, 32), Some(65_536.0 / (200_000.0 * 32.0)));
        assert_eq!(share(1_000_000, 2_000), None);
        assert_eq!(share(100, 1_000), None);
    }

    #[test]
    fn only_nearest_neighbors_on_large_tables_are_sampled() {
        let knn =
            |rows| EvaluationBudget::new(rows, &HOLDOUT, KnnRegressor.prediction_cost(rows / 5 * 4, 10));
        let cheap = |rows| EvaluationBudget::new(rows, &HOLDOUT, 0);
        assert_eq!(cheap(1 << 40).sample_fraction(), None);
        assert_eq!(knn(50_000).sample_fraction(), None);
        assert_eq!(knn(50_000).permuted_fraction(10), cheap(50_000).permuted_fraction(10));
        let large = knn(300_000);
        assert!((5_000.0..6_000.0).contains(&(large.sample_fraction().unwrap() * 60_000.0)));
        assert!(large.permuted_fraction(10).is_some());
        assert!(large.total_cost(10) < 2.2 * MAX_COST);
    }
}
