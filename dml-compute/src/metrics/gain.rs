//! The paired test of a model against the baseline.
//!
//! Most of the noise in a loss comes from the targets, and is the same for the model and for a constant. It cancels in
//! their difference on the same rows, so that a small but consistent gain is significant.

use std::collections::BTreeMap;

use dml_core::{Metric, Task};
use serde::{Deserialize, Serialize};

use super::{
    Report, Scoring, SelectionLoss, Weight,
    baseline::{TargetHistogram, value_bucket},
    compare, paired_differences,
};
use crate::learner::Scores;

/// Base-2 logarithm of the buckets per doubling. They serve only to estimate a variance, so they can be coarse.
const BUCKET_BITS: u32 = 3;

/// The minimum number of rows that differ from the most frequent target. With fewer, the gains are too skewed for a t-test.
const MIN_OTHER_ROWS: u64 = 30;

/// A model's losses and the targets in each jackknife block of one split's test rows.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct GainTally(BTreeMap<usize, Block>);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Block {
    targets: TargetHistogram,
    /// The weighted sum of each of the [`compared_losses`].
    losses: [f64; 2],
}

/// Returns the default loss of the task, and that of the model's objective if it has another.
fn compared_losses(scoring: &Scoring) -> impl Iterator<Item = SelectionLoss> + use<> {
    let default = match scoring.task {
        Task::Classification => SelectionLoss::Log,
        Task::Regression => SelectionLoss::Squared,
    };
    [default].into_iter().chain(scoring.objective.map(SelectionLoss::Objective))
}

impl GainTally {
    /// Records one row of `scores` with its target value or class index. `center` is about the mean target value.
    pub(crate) fn record(
        &mut self,
        scoring: &Scoring,
        center: f64,
        block: usize,
        (scores, row): (&Scores, usize),
        truth: f64,
        weight: Weight,
    ) {
        if !truth.is_finite() {
            return;
        }
        let bucket = match scoring.task {
            Task::Classification => truth as i32,
            Task::Regression => {
                let resolves_zero =
                    scoring.objective.is_some_and(|loss| loss.is_relative() || loss.is_deviance());
                value_bucket(truth, center, BUCKET_BITS, resolves_zero)
            }
        };
        let block = self.0.entry(block).or_default();
        block.targets.record(bucket, weight, truth * weight.sum as f64);
        for (sum, loss) in block.losses.iter_mut().zip(compared_losses(scoring)) {
            *sum += weight.sum as f64 * loss.of_row(scores, row, truth);
        }
    }

    /// Merges the tally of subsequent rows into this one.
    pub(crate) fn add(&mut self, next: Self) {
        for (index, next) in next.0 {
            let block = self.0.entry(index).or_default();
            block.targets.add(next.targets);
            block.losses.iter_mut().zip(next.losses).for_each(|(sum, next)| *sum += next);
        }
    }

    /// Returns, for each compared loss, the half-width of the 95% interval of the model's gain over a constant.
    pub(crate) fn margins(scoring: &Scoring, splits: &[Self]) -> BTreeMap<String, f64> {
        let blocks = Vec::from_iter(splits.iter().flat_map(|split| split.0.values()));
        let mut all = TargetHistogram::default();
        blocks.iter().for_each(|block| all.add(block.targets.clone()));
        let rows = || all.targets(scoring.task).map(|(_, weight)| weight.rows);
        let other_rows = rows().sum::<u64>() - rows().max().unwrap_or(0);
        // The variance hardly depends on the constant, so that of the test rows stands in for those of the splits.
        let Some(constant) = all.best_constant(scoring).filter(|_| other_rows >= MIN_OTHER_ROWS) else {
            return BTreeMap::new();
        };
        // The weight of each block, and the sums of the constant's losses and of the model's.
        let mut sums = Vec::new();
        for block in blocks {
            let mut total = 0.0;
            let mut trivial = [0.0; 2];
            for (truth, weight) in block.targets.targets(scoring.task) {
                total += weight.sum as f64;
                for (sum, loss) in trivial.iter_mut().zip(compared_losses(scoring)) {
                    *sum += weight.sum as f64 * loss.of_row(&constant, 0, truth);
                }
            }
            sums.push((total, [trivial, block.losses]));
        }
        let differences = paired_differences(sums.len(), |omitted| {
            let kept =
                || sums.iter().enumerate().filter(|(at, _)| Some(*at) != omitted).map(|(_, sums)| sums);
            let total: f64 = kept().map(|(weight, _)| weight).sum();
            [0, 1].map(|side: usize| {
                let metric = |(at, loss): (usize, SelectionLoss)| {
                    let sum: f64 = kept().map(|(_, losses)| losses[side][at]).sum();
                    (loss.metric().to_string(), loss.to_metric(sum / total))
                };
                compared_losses(scoring).enumerate().map(metric).collect()
            })
        });
        let margins = differences.into_iter().filter_map(|(name, difference)| {
            let [low, high] = difference.interval?;
            Some((name, (high - low) / 2.0))
        });
        margins.collect()
    }
}

/// Returns `true` if a model beats the baseline in `metric`, and does so by more than its margin. A metric without a margin
/// is tested by the log loss or the RMSE.
pub(crate) fn has_significant_gain(
    metric: &str,
    report: &Report,
    baseline: &Report,
    margins: &BTreeMap<String, f64>,
) -> bool {
    let gain = |name: &str| {
        let (value, trivial) = report.get(name).zip(baseline.get(name))?;
        compare(name, value, trivial).is_lt().then_some((value - trivial).abs())
    };
    let mut names = [metric, Metric::LogLoss.name(), Metric::Rmse.name()].into_iter();
    let tested = names.find_map(|name| Some((name, *margins.get(name)?)));
    gain(metric).is_some()
        && tested.is_some_and(|(name, margin)| gain(name).is_some_and(|gain| gain > margin))
}

#[cfg(test)]
mod tests {
    use dml_core::{Effort, Params, Recipe};
    use ndarray::array;

    use super::*;

    #[test]
    fn the_margin_is_that_of_the_paired_t_test() {
        let mut recipe = Recipe::new(Effort::Fast);
        recipe.metric = Some("mae".into());
        let scoring = Scoring::new(Task::Regression, &[], &recipe.apply(&Params::default()));
        // The median is 0. In block k, the model gains k on the targets of -100 and 100, and nothing on the others.
        let mut tally = GainTally::default();
        for block in 0..10 {
            for sign in [-1.0, 0.0, 1.0] {
                let scores = Scores::Values(array![sign * block as f64]);
                tally.record(&scoring, 0.0, block, (&scores, 0), sign * 100.0, Weight::unweighted(5));
            }
        }
        let margin = GainTally::margins(&scoring, &[tally])["mae"];
        let expected = 2.262 * (2.0 / 3.0) * (82.5_f64 / 90.0).sqrt();
        assert!((margin - expected).abs() < 1e-2, "{margin}");
    }
}
