//! Learning curves: the training and test loss of a model by number of steps. A rising test loss indicates
//! overfitting.

use std::collections::BTreeMap;

use dml_core::{Metric, Task};
use ndarray::ArrayView1;
use serde::{Deserialize, Serialize};

use super::{Weight, classification::log_loss};
use crate::learner::Scores;

/// Training and test loss by number of steps, pooled over all folds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LearningCurve {
    /// The loss metric: `log_loss` or `rmse`.
    pub metric: String,
    /// The points, in increasing order of steps.
    pub points: Vec<LearningPoint>,
}

/// The loss after a given number of steps.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LearningPoint {
    /// Number of boosting iterations, or of trees in a forest.
    pub steps: u32,
    /// Loss on training rows.
    pub train: f64,
    /// Loss on test rows.
    pub test: f64,
}

/// Loss sums for a learning curve.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct LearningTally {
    /// Training and test loss sums by number of steps.
    steps: BTreeMap<u32, [LossSum; 2]>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct LossSum {
    /// Number of rows, or the sum of their integer weights.
    rows: u64,
    loss: f64,
}

impl LearningTally {
    /// Records the model's predictions for some rows after `steps` steps. Rows are added one by one, so the
    /// result does not depend on how they are batched.
    pub(crate) fn record(&mut self, steps: u32, is_test: bool, scores: &Scores, truth: ArrayView1<f64>) {
        let sum = &mut self.steps.entry(steps).or_default()[usize::from(is_test)];
        sum.rows += truth.len() as u64;
        sum.loss = match scores {
            Scores::Values(values) => values
                .iter()
                .zip(truth)
                .fold(sum.loss, |sum, (value, truth)| sum + (value - truth) * (value - truth)),
            Scores::Probabilities(p) => {
                let true_class_probability =
                    |(p, class): (ArrayView1<f64>, &f64)| p.get(*class as usize).copied().unwrap_or(0.0);
                let probabilities = p.rows().into_iter().zip(truth).map(true_class_probability);
                probabilities.fold(sum.loss, |sum, p| sum + log_loss(p))
            }
        };
    }

    /// Like [`Self::record`], for rows with sample weights.
    pub(crate) fn record_weighted(
        &mut self,
        steps: u32,
        is_test: bool,
        scores: &Scores,
        truth: &[f64],
        weights: &[Weight],
    ) {
        let sum = &mut self.steps.entry(steps).or_default()[usize::from(is_test)];
        for (row, (truth, weight)) in truth.iter().zip(weights).enumerate() {
            let loss = match scores {
                Scores::Values(values) => (values[row] - truth) * (values[row] - truth),
                Scores::Probabilities(p) => log_loss(p.get((row, *truth as usize)).copied().unwrap_or(0.0)),
            };
            sum.rows += weight.sum;
            sum.loss += weight.sum as f64 * loss;
        }
    }

    /// Merges the tally of subsequent rows into this one.
    pub(crate) fn add(&mut self, next: Self) {
        for (steps, next) in next.steps {
            for (mine, next) in self.steps.entry(steps).or_default().iter_mut().zip(next) {
                mine.rows += next.rows;
                mine.loss += next.loss;
            }
        }
    }

    /// Returns the curve over the steps that all folds reached, or `None` if the model is not built in steps.
    pub(crate) fn curve(&self, task: Task) -> Option<LearningCurve> {
        let total_rows = self.steps.values().map(|sum| sum.map(|sum| sum.rows)).max()?;
        let metric = match task {
            Task::Classification => Metric::LogLoss,
            Task::Regression => Metric::Rmse,
        };
        let mean = |sum: LossSum| match task {
            Task::Classification => sum.loss / sum.rows as f64,
            Task::Regression => (sum.loss / sum.rows as f64).sqrt(),
        };
        let complete = self.steps.iter().filter(|(_, sum)| sum.map(|sum| sum.rows) == total_rows);
        let points = complete.map(|(steps, [train, test])| LearningPoint {
            steps: *steps,
            train: mean(*train),
            test: mean(*test),
        });
        let points: Vec<_> =
            points.filter(|point| point.train.is_finite() && point.test.is_finite()).collect();
        (points.len() > 1).then(|| LearningCurve { metric: metric.name().into(), points })
    }
}

#[cfg(test)]
mod tests {
    use ndarray::array;

    use super::*;
    use crate::learner::is_curve_step;

    #[test]
    fn later_steps_are_recorded_less_often() {
        let recorded: Vec<usize> = (1..=60).filter(|steps| is_curve_step(*steps)).collect();
        assert_eq!(recorded[..22], (1..20).chain([20, 25, 30]).collect::<Vec<_>>());
        assert_eq!((1..=10_000).filter(|steps| is_curve_step(*steps)).count(), 19 + 36 + 36 + 17);
    }

    #[test]
    fn losses_are_means_over_all_rows() {
        let probabilities = Scores::Probabilities(array![[0.5, 0.5], [0.25, 0.75]]);
        let mut tally = LearningTally::default();
        for steps in [1, 2] {
            tally.record(steps, false, &probabilities, array![0.0, 1.0].view());
            tally.record(steps, true, &probabilities, array![1.0, 0.0].view());
        }
        let mut twice = tally.clone();
        twice.add(tally.clone());
        let curve = tally.curve(Task::Classification).unwrap();
        assert_eq!(twice.curve(Task::Classification).unwrap(), curve);
        let mean = |p: f64, q: f64| -(p.ln() + q.ln()) / 2.0;
        let LearningPoint { steps, train, test } = curve.points[1];
        assert_eq!((steps, curve.metric.as_str()), (2, "log_loss"));
        assert!((train - mean(0.5, 0.75)).abs() < 1e-12 && (test - mean(0.5, 0.25)).abs() < 1e-12);
        assert_eq!(LearningTally::default().curve(Task::Regression), None);
    }

    #[test]
    fn a_fold_that_stopped_early_ends_the_curve() {
        let values = Scores::Values(array![3.0]);
        let mut tally = LearningTally::default();
        for (fold, last) in [3, 2].into_iter().enumerate() {
            let mut one = LearningTally::default();
            for steps in 1..=last {
                for is_test in [false, true] {
                    one.record(steps, is_test, &values, array![fold as f64].view());
                }
            }
            tally.add(one);
        }
        let curve = tally.curve(Task::Regression).unwrap();
        let rmse = (6.5f64).sqrt();
        assert_eq!(curve.points, [1, 2].map(|steps| LearningPoint { steps, train: rmse, test: rmse }));
    }
}
