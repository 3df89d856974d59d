//! Confidence intervals of pooled validation rows, by the delete-a-group jackknife (Kott 2001).
//!
//! The rows are divided into blocks that keep dependent rows together: groups, copies, or periods of time. Each metric is
//! computed without each block in turn. An interval also contains the [one for independent rows](super::interval),
//! which remains valid if, for example, no block has an error.
//!
//! That interval assumes that a row's error does not depend on its weight. It is far too wide if light rows have the large
//! errors, as with short exposures, so the jackknife overrules it if the weights are unequal and enough rows carry them.

use std::collections::BTreeMap;

use dml_core::Metric;

use super::{Metrics, PartTally, Scoring, Weight, interval};

/// The number of blocks to aim for.
pub(crate) const JACKKNIFE_BLOCKS: usize = 20;

/// With fewer blocks, their skew makes Student's t too narrow.
const FEW_BLOCKS: usize = 10;

/// The factor on the width with few blocks, and in cross-validation. Each fold trains the models of the others, so the
/// errors of a model that overfits are correlated in a way that its predictions do not reveal (Bengio and Grandvalet
/// 2004, "No unbiased estimator of the variance of k-fold cross-validation"). The factor was chosen by simulation.
const WIDENING: f64 = 1.35;

/// Scores whose distance from 1 behaves like a loss, and which have no Wilson interval that allows for it.
const SKEWED_SCORES: [Metric; 4] = [Metric::R2, Metric::RocAuc, Metric::Mcc, Metric::MacroF1];

/// With a smaller effective sample size, a few heavy rows decide the jackknife's variance, which is then often too low.
const MIN_EFFECTIVE_ROWS: f64 = 30.0;

/// The factor by which the interval of a weighted proportion may exceed the jackknife's, which ignores its skew.
const PROPORTION_SLACK: f64 = 1.3;

/// Returns `true` if the weights of the rows are unequal, and spread over enough rows and blocks for the jackknife.
fn has_spread_weights(blocks: &[PartTally]) -> bool {
    let mut total = Weight::default();
    blocks.iter().for_each(|block| total.add(block.weight()));
    let unequal = MIN_EFFECTIVE_ROWS..total.rows as f64 * (1.0 - 1e-9);
    blocks.len() >= FEW_BLOCKS && unequal.contains(&total.effective_rows())
}

/// Returns the intervals of one test set, or `None` unless its weights call for the jackknife.
pub(crate) fn weighted_intervals(
    scoring: &Scoring,
    blocks: Vec<PartTally>,
) -> Option<BTreeMap<String, [f64; 2]>> {
    let pooled = PartTally::new(scoring).with_all(&blocks);
    if !has_spread_weights(&blocks) || pooled.has_rare_class(scoring) {
        return None;
    }
    let mut metrics = pooled.metrics(scoring);
    set_intervals(&mut metrics, scoring, blocks, false, false);
    Some(metrics.interval)
}

/// Replaces the intervals of `metrics`, which are those of all `blocks` together. One block gives no intervals.
pub(super) fn set_intervals(
    metrics: &mut Metrics,
    scoring: &Scoring,
    mut blocks: Vec<PartTally>,
    is_cross_validation: bool,
    has_rare_class: bool,
) {
    let independent = std::mem::take(&mut metrics.interval);
    blocks.retain(|block| block.weight().sum > 0);
    if blocks.len() < 2 {
        return;
    }
    let mut replicates = Vec::new();
    leave_each_out(scoring, &blocks, PartTally::new(scoring), &mut replicates);
    let count = blocks.len() as f64;
    let overrules = !has_rare_class && has_spread_weights(&blocks);
    let factor = if is_cross_validation || blocks.len() < FEW_BLOCKS { WIDENING } else { 1.0 };
    for (name, &value) in &metrics.values {
        let [low, high] = match independent.get(name) {
            Some(bounds) => *bounds,
            None if has_rare_class => continue,
            None => [value; 2],
        };
        let values: Option<Vec<f64>> = replicates.iter().map(|replicate| replicate.get(name)).collect();
        let Some(values) = values else { continue };
        let squares: f64 = values.iter().map(|other| (other - value) * (other - value)).sum();
        let half = interval::t_quantile(count - 1.0) * (squares * (count - 1.0) / count).sqrt();
        let metric = Metric::from_name(name);
        // The share of the interval for independent rows that is kept.
        let kept = match metric {
            _ if !overrules || half <= 1e-9 * value.abs() => 1.0,
            Some(metric) if metric.is_loss() || metric == Metric::R2 => 0.0,
            Some(_) | None => (PROPORTION_SLACK * 2.0 * half / (high - low)).min(1.0),
        };
        let mut below = factor * half.max(kept * (value - low));
        let mut above = factor * half.max(kept * (high - value));
        // A sample that lacks the largest errors underestimates both a loss and its variance.
        if metric.is_some_and(Metric::is_loss) && value > 0.0 {
            above *= 1.0 + above / value;
        } else if metric.is_some_and(|metric| SKEWED_SCORES.contains(&metric)) && value < 1.0 {
            below *= 1.0 + below / (1.0 - value);
        }
        if (below + above).is_normal() {
            let (min, max) = interval::range(metric);
            metrics.interval.insert(name.clone(), [(value - below).max(min), (value + above).min(max)]);
        }
    }
}

/// Appends the metrics of `outside` and all `blocks` but one, for each block. Halving takes O(n log n) merges.
pub(super) fn leave_each_out(
    scoring: &Scoring,
    blocks: &[PartTally],
    outside: PartTally,
    replicates: &mut Vec<Metrics>,
) {
    if blocks.len() == 1 {
        replicates.push(Metrics { confusion: None, ..outside.metrics(scoring) });
        return;
    }
    let (left, right) = blocks.split_at(blocks.len() / 2);
    leave_each_out(scoring, left, outside.clone().with_all(right), replicates);
    leave_each_out(scoring, right, outside.with_all(left), replicates);
}

#[cfg(test)]
mod tests {
    use dml_core::{Effort, Params, Recipe, Task, rng};
    use ndarray::array;

    use super::*;
    use crate::{learner::Scores, metrics::WeightScale, preprocess::prepare::Moments};

    /// Returns the interval of the MAE, where each block has ten copies of one error.
    fn mae_interval(errors: &[f64], is_cross_validation: bool) -> Option<[f64; 2]> {
        let params = Recipe::new(Effort::Fast).apply(&Params::default());
        let scoring = Scoring::new(Task::Regression, &[], &params);
        let mut tallies = vec![PartTally::new(&scoring); errors.len()];
        for (tally, error) in tallies.iter_mut().zip(errors) {
            tally.record(&scoring, &Scores::Values(array![*error]), 0, 0.0, Weight::unweighted(10));
        }
        scoring
            .summarize_blocks(tallies, errors.len(), is_cross_validation)
            .report
            .interval
            .get("mae")
            .copied()
    }

    #[test]
    fn a_mean_has_students_interval_which_cross_validation_widens() {
        let errors = Vec::from_iter((1..=10).map(f64::from));
        let half = 2.262 * (82.5_f64 / 90.0).sqrt();
        for (is_cross_validation, factor) in [(false, 1.0), (true, 1.35)] {
            let [low, _] = mae_interval(&errors, is_cross_validation).unwrap();
            assert!((low - (5.5 - factor * half)).abs() < 1e-2, "{low}");
        }
        assert_eq!(mae_interval(&[1.0], false), None);
    }

    /// Each of 100 rows is copied three times, and 5% are misclassified. The number of errors is binomial, so coverage is
    /// a sum over its values.
    #[test]
    fn the_metrics_of_a_good_classifier_are_covered() {
        let params = Recipe::new(Effort::Fast).apply(&Params::default());
        let scoring = Scoring::new(Task::Classification, &["0".into(), "1".into()], &params);
        let scores = Scores::Probabilities(array![[0.95, 0.05], [0.05, 0.95]]);
        let truth = [("roc_auc", 0.95), ("macro_f1", 0.95), ("mcc", 0.9), ("brier", 0.0475)];
        let mut coverage = [0.0; 4];
        let mut probability = libm::pow(0.95, 100.0);
        for errors in 1..10_usize {
            probability *= (101 - errors) as f64 / errors as f64 * (0.05 / 0.95);
            let mut tallies = vec![PartTally::new(&scoring); JACKKNIFE_BLOCKS];
            for row in 0..100_usize {
                let class = row % 2;
                let predicted = if row < errors { 1 - class } else { class };
                tallies[row % JACKKNIFE_BLOCKS].record(
                    &scoring,
                    &scores,
                    predicted,
                    class as f64,
                    Weight::unweighted(3),
                );
            }
            let report = scoring.summarize_blocks(tallies, JACKKNIFE_BLOCKS, false).report;
            for ((name, value), covered) in truth.iter().zip(&mut coverage) {
                let [low, high] = report.interval[*name];
                *covered += probability * f64::from((low..=high).contains(value));
            }
        }
        assert!(coverage.iter().all(|covered| *covered > 0.93), "{coverage:?}");
    }

    /// Exposures range from a day to three years, or a few rows have almost all the weight.
    #[test]
    fn weighted_intervals_are_as_wide_as_the_scores_vary() {
        let exposure = |seed, row: u64| {
            let years = libm::pow(1095.0, rng::uniform(seed, 2 * row)) / 365.0;
            (years, f64::from(rng::uniform(seed, 2 * row + 1) < 0.3 * years) / years)
        };
        let heavy =
            |seed, row: u64| (if row.is_multiple_of(401) { 1e4 } else { 1.0 }, 2.0 * rng::uniform(seed, row));
        let scoring =
            Scoring::new(Task::Regression, &[], &Recipe::new(Effort::Fast).apply(&Params::default()));
        let scores = Scores::Values(array![0.3]);
        for draw in [&exposure as &dyn Fn(u64, u64) -> (f64, f64), &heavy] {
            let reports = Vec::from_iter((0..100).map(|seed| {
                let mut tallies = vec![PartTally::new(&scoring); JACKKNIFE_BLOCKS];
                for row in 0..4000 {
                    let (weight, truth) = draw(seed, row);
                    let weight = WeightScale::new(1.0).row(weight);
                    tallies[row as usize % JACKKNIFE_BLOCKS].record(&scoring, &scores, 0, truth, weight);
                }
                scoring.summarize_blocks(tallies, JACKKNIFE_BLOCKS, false).report
            }));
            for name in ["rmse", "mae"] {
                let values = Moments::of(&Vec::from_iter(reports.iter().map(|report| report.values[name])));
                let spread = 2.0 * 1.96 * (values.m2 / 99.0).sqrt();
                let intervals = || reports.iter().map(|report| report.interval[name]);
                let width = intervals().map(|[low, high]| high - low).sum::<f64>() / 100.0;
                let covered = intervals().filter(|[low, high]| (*low..=*high).contains(&values.mean)).count();
                assert!(
                    width < 2.0 * spread && covered >= 82,
                    "{name}: {width} for {spread}, {covered} covered"
                );
            }
        }
    }

    #[test]
    fn dependent_rows_with_skewed_errors_are_covered() {
        for groups in [5, 20] {
            let covered = (0..1000).filter(|seed| {
                let errors = Vec::from_iter((0..groups).map(|group| -libm::log(rng::uniform(*seed, group))));
                let [low, high] = mae_interval(&errors, false).unwrap();
                (low..=high).contains(&1.0)
            });
            let covered = covered.count();
            assert!((930..990).contains(&covered), "{groups} groups: {covered}");
        }
    }
}
