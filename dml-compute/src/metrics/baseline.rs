//! The trivial model, which predicts the same for every row: the class frequencies of the training rows, or the
//! constant that minimizes their loss.
//!
//! That constant is known only after all work units have finished, so they summarize the targets in histograms. A bucket
//! spans less than 1 % of its distance from the target's mean, and counts as its own mean. The RMSE is then accurate to
//! about five digits.

use std::collections::BTreeMap;

use dml_core::{Metric, Task};
use ndarray::{Array1, Array2};
use serde::{Deserialize, Serialize};

use super::{PartTally, Report, Scoring, Weight, objective::ObjectiveLoss, scoring::rebase_r2};
use crate::{learner::Scores, learners::trees::weighted_quantile};

/// Base-2 logarithm of the buckets per doubling of the distance from the center.
const BUCKET_BITS: u32 = 7;

/// The targets of the training rows and the test rows of one split.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct BaselineTally {
    training: TargetHistogram,
    test: TargetHistogram,
}

/// The weight and the weighted sum of the targets in each bucket, in increasing order of the targets.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct TargetHistogram(BTreeMap<i32, (Weight, f64)>);

impl TargetHistogram {
    pub(super) fn record(&mut self, bucket: i32, weight: Weight, sum: f64) {
        let bucket = self.0.entry(bucket).or_default();
        bucket.0.add(weight);
        bucket.1 += sum;
    }

    pub(super) fn add(&mut self, next: Self) {
        next.0.into_iter().for_each(|(bucket, (weight, sum))| self.record(bucket, weight, sum));
    }

    /// Returns the class index or mean target of each bucket, with its weight.
    pub(super) fn targets(&self, task: Task) -> impl Iterator<Item = (f64, Weight)> {
        self.0.iter().map(move |(bucket, (weight, sum))| match task {
            Task::Classification => (f64::from(*bucket), *weight),
            Task::Regression => (sum / weight.sum as f64, *weight),
        })
    }

    /// Returns the best constant prediction as one row of scores, or `None` if there are no targets.
    pub(super) fn best_constant(&self, scoring: &Scoring) -> Option<Scores> {
        let total = self.0.values().map(|(weight, _)| weight.sum).reduce(|a, b| a + b)? as f64;
        if scoring.task == Task::Classification {
            let share =
                |(_, class)| self.0.get(&(class as i32)).map_or(0.0, |(weight, _)| weight.sum as f64 / total);
            return Some(Scores::Probabilities(Array2::from_shape_fn((1, scoring.classes), share)));
        }
        let value = match scoring.objective.and_then(ObjectiveLoss::best_quantile) {
            None if scoring.objective == Some(ObjectiveLoss::SquaredLog) => {
                let logs = self.targets(scoring.task).map(|(y, weight)| libm::log1p(y) * weight.sum as f64);
                libm::expm1(logs.sum::<f64>() / total)
            }
            None if scoring.objective == Some(ObjectiveLoss::Percentage) => {
                let targets = self.targets(scoring.task).map(|(y, weight)| (y, weight.sum as f64 / y.abs()));
                weighted_quantile(&mut Vec::from_iter(targets), 0.5)?
            }
            None => self.0.values().map(|(_, sum)| sum).sum::<f64>() / total,
            Some(quantile) => {
                let mut below = 0;
                self.targets(scoring.task).find_map(|(target, weight)| {
                    below += weight.sum;
                    (below as f64 >= quantile * total).then_some(target)
                })?
            }
        };
        Some(Scores::Values(Array1::from_elem(1, value)))
    }

    /// Returns the statistics of predicting `constant` for all targets.
    fn tally(&self, scoring: &Scoring, constant: &Scores) -> PartTally {
        let mut tally = PartTally::new(scoring);
        self.targets(scoring.task)
            .for_each(|(truth, weight)| tally.record(scoring, constant, 0, truth, weight));
        tally
    }
}

/// Returns the bucket of a target value. There are 2^`bits` per doubling of its distance from `center`, or from 0 if
/// `resolves_zero` is set and that is closer.
pub(super) fn value_bucket(truth: f64, center: f64, bits: u32, resolves_zero: bool) -> i32 {
    let level = |distance: f64| (distance.abs().to_bits() >> (52 - bits)) as i32;
    if resolves_zero && truth < center / 2.0 {
        i32::MIN + level(truth)
    } else if truth < center {
        -level(truth - center)
    } else {
        level(truth - center)
    }
}

impl BaselineTally {
    /// Records a target value or class index. `center` is about the mean of all target values.
    pub(crate) fn record(
        &mut self,
        scoring: &Scoring,
        center: f64,
        is_test: bool,
        truth: f64,
        weight: Weight,
    ) {
        if !truth.is_finite() {
            return;
        }
        // Relative errors need narrow buckets near 0.
        let is_relative = scoring.objective.is_some_and(ObjectiveLoss::is_relative);
        let center = if is_relative { 0.0 } else { center };
        let bucket = match scoring.task {
            Task::Classification => truth as i32,
            Task::Regression
                if is_test
                    || is_relative
                    || scoring.objective.and_then(ObjectiveLoss::best_quantile).is_some() =>
            {
                let resolves_zero = scoring.objective.is_some_and(ObjectiveLoss::is_deviance);
                value_bucket(truth, center, BUCKET_BITS, resolves_zero)
            }
            // Only the mean is needed.
            Task::Regression => 0,
        };
        let histogram = if is_test { &mut self.test } else { &mut self.training };
        histogram.record(bucket, weight, truth * weight.sum as f64);
    }

    /// Merges the tally of subsequent rows into this one.
    pub(crate) fn add(&mut self, next: Self) {
        self.training.add(next.training);
        self.test.add(next.test);
    }

    /// Evaluates the trivial model of each split on its test rows. Returns `None` if one has no training rows.
    pub(crate) fn report<'a>(scoring: &Scoring, splits: impl Iterator<Item = &'a Self>) -> Option<Report> {
        let mut folds = Vec::new();
        let mut pooled = PartTally::new(scoring);
        for split in splits {
            let constant = split.training.best_constant(scoring)?;
            // A threshold only chooses the one label of all rows, so the training rows suffice to tune it.
            let tuned = scoring.cross_fit_threshold(&mut [split.training.tally(scoring, &constant)], 1);
            let tuned = tuned.map(|(threshold, _)| threshold);
            let scoring = if tuned.is_some() { &scoring.clone().with_threshold(tuned) } else { scoring };
            let tally = split.test.tally(scoring, &constant);
            folds.push(tally.metrics(scoring));
            pooled.add(tally);
        }
        if folds.len() == 1 {
            return Some(scoring.report(&folds, pooled.weight()));
        }
        let mut metrics = pooled.metrics(scoring);
        rebase_r2(&mut folds, &metrics);
        let by_fold = scoring.report(&folds, pooled.weight());
        // The constants of different folds would rank the rows, and worse than chance does.
        for metric in [Metric::RocAuc, Metric::AveragePrecision] {
            metrics.values.remove(metric.name());
            metrics.interval.remove(metric.name());
            metrics.set(metric, by_fold.score(metric).unwrap_or(f64::NAN));
        }
        Some(Report { std: by_fold.std, ..scoring.report(&[metrics], pooled.weight()) })
    }
}
