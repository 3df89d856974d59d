//! 95% confidence intervals for metrics.
//!
//! | metric | method for a single test set |
//! |---|---|
//! | accuracy | Wilson score interval (Wilson 1927, "Probable inference, the law of succession, and statistical inference") |
//! | balanced accuracy | Wilson intervals of the recalls, combined as in Zou and Donner (2008, "Construction of confidence limits about effect measures") |
//! | macro F1 | delta method on the proportions of the confusion matrix (Takahashi et al. 2022) |
//! | precision, recall | Wilson score interval |
//! | F1 | Wilson score interval of the Jaccard index, of which F1 is an increasing function |
//! | average precision | Wilson score interval for the number of positive rows; binary targets only |
//! | log loss, Brier score, MAE, pinball loss, deviance | normal approximation of a mean |
//! | RMSE, R² | delta method on mean squares |
//! | ROC AUC | DeLong, DeLong and Clarke-Pearson (1988); with several classes, the mean of their standard errors, an upper bound on the standard error of the mean |
//!
//! A training extends these by a [jackknife](super::jackknife).
//!
//! For the mean of several folds, accuracy uses the Wilson interval for the rows of all folds. Every other metric uses a
//! Student's t interval for its mean over the folds, with the variance corrected for overlapping training
//! sets (Nadeau and Bengio 2003, "Inference for the generalization error").
//!
//! With sample weights, every number of rows is replaced by the effective sample size, which the jackknife may overrule.
//!
//! A metric with zero variance (for example, if every score is perfect) gets no interval, because these
//! approximations would claim certainty. The interval for accuracy always has a positive width. Macro F1, log
//! loss and ROC AUC also get no interval if a class has fewer than 30 rows, because coverage would be far
//! below 95%. Log loss needs only two classes with that many.

use dml_core::Metric;

/// The 97.5% quantile of the standard normal distribution.
const Z: f64 = 1.959_963_984_540_054;

/// The lower and upper bounds of a 95% confidence interval.
pub(super) type Interval = [f64; 2];

/// Returns the Wilson score interval for a proportion observed in `rows` rows.
pub(crate) fn wilson(proportion: f64, rows: f64) -> Interval {
    let z2 = Z * Z / rows;
    let center = (proportion + z2 / 2.0) / (1.0 + z2);
    let half = Z / (1.0 + z2) * (proportion * (1.0 - proportion) / rows + z2 / (4.0 * rows)).sqrt();
    // At 0 and 1, one bound equals the proportion. Clamp to remove rounding error.
    [(center - half).clamp(0.0, proportion), (center + half).clamp(proportion, 1.0)]
}

/// Returns the interval for the mean of independent proportions, each given with its row count.
pub(super) fn mean_of_proportions(proportions: &[(f64, f64)]) -> Option<Interval> {
    let n = proportions.len() as f64;
    let mut mean = 0.0;
    let mut below = 0.0;
    let mut above = 0.0;
    for (proportion, rows) in proportions {
        let [low, high] = wilson(*proportion, *rows);
        mean += proportion / n;
        below += (proportion - low) * (proportion - low) / (n * n);
        above += (high - proportion) * (high - proportion) / (n * n);
    }
    (!proportions.is_empty()).then(|| [(mean - below.sqrt()).max(0.0), (mean + above.sqrt()).min(1.0)])
}

/// Returns the interval for an approximately normal estimate, or `None` if the variance is zero.
pub(super) fn normal(metric: Metric, value: f64, variance: f64) -> Option<Interval> {
    symmetric_interval(Some(metric), value, Z, variance)
}

/// Returns the interval for the mean of a metric over cross-validation folds.
pub(super) fn mean_over_folds(metric: Option<Metric>, folds: &[f64]) -> Option<Interval> {
    let n = folds.len() as f64;
    if folds.len() < 2 {
        return None;
    }
    let mean = folds.iter().sum::<f64>() / n;
    let variance = folds.iter().map(|v| (v - mean) * (v - mean)).sum::<f64>() / (n - 1.0);
    // Nadeau-Bengio correction: the ratio of test rows to training rows is 1/(n-1).
    symmetric_interval(metric, mean, t_quantile(n - 1.0), variance * (1.0 / n + 1.0 / (n - 1.0)))
}

fn symmetric_interval(metric: Option<Metric>, value: f64, quantile: f64, variance: f64) -> Option<Interval> {
    let half = quantile * variance.sqrt();
    let (min, max) = range(metric);
    (variance > 0.0 && half.is_finite()).then(|| [(value - half).max(min), (value + half).min(max)])
}

/// Returns the lowest and the highest possible value of a metric. An unknown one counts as a proportion.
pub(super) fn range(metric: Option<Metric>) -> (f64, f64) {
    match metric {
        Some(Metric::R2) => (f64::NEG_INFINITY, 1.0),
        Some(Metric::Mcc) => (-1.0, 1.0),
        Some(metric) if metric.is_loss() => (0.0, f64::INFINITY),
        // The cost of a threshold is the only value that is not a `Metric`.
        None => (0.0, f64::INFINITY),
        Some(_) => (0.0, 1.0),
    }
}

/// Returns the 97.5% quantile of Student's t distribution. Uses a table below five degrees of freedom, and
/// otherwise expansion 26.7.5 of Abramowitz and Stegun (1964).
pub(super) fn t_quantile(df: f64) -> f64 {
    const TABLE: [f64; 4] = [12.706_204_736, 4.302_652_730, 3.182_446_305, 2.776_445_105];
    if let Some(quantile) = TABLE.get(df as usize - 1) {
        return *quantile;
    }
    let z2 = Z * Z;
    let terms = [
        (z2 + 1.0) / 4.0,
        ((5.0 * z2 + 16.0) * z2 + 3.0) / 96.0,
        (((3.0 * z2 + 19.0) * z2 + 17.0) * z2 - 15.0) / 384.0,
        ((((79.0 * z2 + 776.0) * z2 + 1482.0) * z2 - 1920.0) * z2 - 945.0) / 92_160.0,
    ];
    Z * (1.0 + terms.iter().rev().fold(0.0, |sum, term| (sum + term) / df))
}

#[cfg(test)]
mod tests {
    use dml_core::{Task, rng};
    use ndarray::{Array1, Array2};

    use super::*;
    use crate::{learner::Scores, metrics::Tally};

    #[test]
    fn quantiles_and_bounds_match_published_tables() {
        for (df, quantile) in [(1.0, 12.706), (4.0, 2.776), (5.0, 2.571), (9.0, 2.262), (30.0, 2.042)] {
            assert!((t_quantile(df) - quantile).abs() < 1e-3, "{df}: {}", t_quantile(df));
        }
        // Newcombe (1998), "Two-sided confidence intervals for the single proportion", table I.
        for (hits, rows, low, high) in
            [(81.0, 263.0, 0.2553, 0.3662), (15.0, 148.0, 0.0624, 0.1605), (0.0, 20.0, 0.0, 0.1611)]
        {
            let [l, h] = wilson(hits / rows, rows);
            assert!((l - low).abs() < 5e-5 && (h - high).abs() < 5e-5, "{l} {h}");
        }
        assert_eq!(wilson(1.0, 29.0)[1], 1.0);
    }

    #[test]
    fn folds_are_wider_than_if_they_were_independent() {
        let [low, high] = mean_over_folds(Some(Metric::R2), &[0.6, 0.7, 0.65, 0.62, 0.68]).unwrap();
        let variance = 0.00170_f64;
        let t = 2.776;
        let half = t * (variance * (0.2 + 0.25)).sqrt();
        assert!((low - (0.65 - half)).abs() < 1e-4 && (high - (0.65 + half)).abs() < 1e-4, "{low} {high}");
        assert_eq!(mean_over_folds(Some(Metric::R2), &[0.5, 0.5]), None);
        assert_eq!(mean_over_folds(Some(Metric::R2), &[0.5]), None);
        assert_eq!(mean_over_folds(Some(Metric::Accuracy), &[0.5, 1.0]).unwrap(), [0.0, 1.0]);
    }

    const TRIALS: u64 = 400;
    const ROWS: u64 = 200;

    /// Asserts that the intervals of many samples cover each metric's true value about 95% of the time.
    fn assert_coverage(task: Task, truth: &[(&str, f64)], sample: impl Fn(u64) -> (Scores, Array1<f64>)) {
        let mut hits = vec![0; truth.len()];
        for trial in 0..TRIALS {
            let (scores, target) = sample(rng::draw(8, trial));
            let mut tally = Tally::new(task, 2);
            tally.record(&scores, target.view());
            let metrics = tally.metrics();
            for ((name, value), hits) in truth.iter().zip(&mut hits) {
                let [low, high] = metrics.interval[*name];
                assert!(low < metrics.values[*name] && metrics.values[*name] < high);
                *hits += u64::from(low <= *value && *value <= high);
            }
        }
        for ((name, _), hits) in truth.iter().zip(hits) {
            let proportion = hits as f64 / TRIALS as f64;
            assert!((0.92..0.98).contains(&proportion), "{name}: {proportion}");
        }
    }

    /// Probabilities are uniform in [0, 1], and each class is drawn with its predicted probability.
    #[test]
    fn true_values_of_a_classification_are_covered() {
        let truth = [
            ("accuracy", 0.75),
            ("balanced_accuracy", 0.75),
            ("macro_f1", 0.75),
            ("log_loss", 0.5),
            ("roc_auc", 5.0 / 6.0),
        ];
        assert_coverage(Task::Classification, &truth, |seed| {
            let p = Array1::from_shape_fn(ROWS as usize, |i| rng::uniform(seed, i as u64));
            let class = |i: usize| f64::from(rng::uniform(seed, ROWS + i as u64) < p[i]);
            let target = Array1::from_shape_fn(ROWS as usize, class);
            let both = |(i, c)| if c == 1 { p[i] } else { 1.0 - p[i] };
            (Scores::Probabilities(Array2::from_shape_fn((ROWS as usize, 2), both)), target)
        });
    }

    /// Targets are uniform in [99, 101], and errors are uniform in [-1/2, 1/2].
    #[test]
    fn true_values_of_a_regression_are_covered() {
        let truth = [("rmse", (1.0_f64 / 12.0).sqrt()), ("mae", 0.25), ("r2", 0.75)];
        assert_coverage(Task::Regression, &truth, |seed| {
            let target = Array1::from_shape_fn(ROWS as usize, |i| 99.0 + 2.0 * rng::uniform(seed, i as u64));
            let error = |i: usize| rng::uniform(seed, ROWS + i as u64) - 0.5;
            (Scores::Values(Array1::from_shape_fn(ROWS as usize, |i| target[i] + error(i))), target)
        });
    }
}
