//! Named metrics, their ranking, and reports for one test set or all cross-validation folds.

use std::{cmp::Ordering, collections::BTreeMap};

use dml_core::{
    Metric::{
        self, Accuracy, AveragePrecision, BalancedAccuracy, F1, LogLoss, MacroF1, Mae, Mcc, Precision, R2,
        Recall, Rmse, RocAuc,
    },
    Task,
};
use serde::{Deserialize, Serialize};

use super::interval::{self, Interval};

/// Maximum number of classes for which a confusion matrix is reported.
pub const MAX_CONFUSION: usize = 100;

/// The entry of [`Report::values`] that marks an evaluation on a sample. See [`Report::sample_fraction`].
const SAMPLE_FRACTION: &str = "sample_fraction";
/// The key of [`Report::effective_rows`].
const EFFECTIVE_ROWS: &str = "effective_rows";

/// Returns the default metric for ranking the models of a task.
pub fn primary(task: Task) -> &'static str {
    primary_metric(task).name()
}

pub(super) fn primary_metric(task: Task) -> Metric {
    match task {
        Task::Classification => Accuracy,
        Task::Regression => Rmse,
    }
}

/// Returns the metric that breaks ties in `metric`, if any.
pub fn tie_breaker(metric: &str) -> Option<&'static str> {
    match Metric::from_name(metric) {
        Some(Accuracy | BalancedAccuracy | MacroF1 | RocAuc) => Some(LogLoss.name()),
        Some(Precision | Recall | F1 | Mcc | AveragePrecision) => Some(LogLoss.name()),
        Some(Rmse | R2) => Some(Mae.name()),
        _ => None,
    }
}

/// Compares two values of a metric so that the better one sorts first.
pub fn compare(metric: &str, a: f64, b: f64) -> Ordering {
    Metric::from_name(metric).map_or(b.total_cmp(&a), |metric| metric.compare(a, b))
}

/// Compares two candidates by `metric`, then by its [`tie_breaker`]. The better one sorts first, and one
/// without a value last. `a` and `b` look up a candidate's metrics by name.
pub fn rank(metric: &str, a: impl Fn(&str) -> Option<f64>, b: impl Fn(&str) -> Option<f64>) -> Ordering {
    let by = |name: &str| match (a(name), b(name)) {
        (Some(a), Some(b)) => compare(name, a, b),
        (a, b) => b.is_some().cmp(&a.is_some()),
    };
    by(metric).then_with(|| tie_breaker(metric).map_or(Ordering::Equal, by))
}

/// Returns the metrics shown in a leaderboard, with their column headings.
pub fn leaderboard_columns(task: Task) -> &'static [(&'static str, &'static str)] {
    const CLASSIFICATION: &[(&str, &str)] =
        &[column(Accuracy), column(BalancedAccuracy), column(MacroF1), column(LogLoss), column(RocAuc)];
    const REGRESSION: &[(&str, &str)] = &[column(Rmse), column(Mae), column(R2)];
    match task {
        Task::Classification => CLASSIFICATION,
        Task::Regression => REGRESSION,
    }
}

/// Returns the name and the heading of a metric's column.
pub(super) const fn column(metric: Metric) -> (&'static str, &'static str) {
    (metric.name(), metric.label())
}

/// The metrics of one test set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Metrics {
    /// Number of evaluated rows.
    pub rows: u64,
    /// Metric values by name. All are finite; undefined metrics are omitted.
    pub values: BTreeMap<String, f64>,
    /// The 95% confidence interval of each metric, where available.
    pub interval: BTreeMap<String, [f64; 2]>,
    /// Row counts by true class, then predicted class.
    pub confusion: Option<Vec<Vec<u64>>>,
}

/// A confusion matrix.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Confusion {
    /// The class labels, as they appear in the target column.
    pub labels: Vec<String>,
    /// Counts, with one row per true class and one column per predicted class.
    pub matrix: Vec<Vec<u64>>,
}

/// A model's evaluation metrics. The JSON form is a flat object of numbers, plus `interval`, `confusion` and
/// `std` where they apply.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Report {
    /// Number of evaluated rows, over all folds.
    pub rows: u64,
    /// Metric values by name. With several folds, each is that of their pooled predictions, or for recipes 1 and 2
    /// the mean over the folds. If only a sample of the test rows was evaluated, `sample_fraction` is its share of them.
    #[serde(flatten)]
    pub values: BTreeMap<String, f64>,
    /// The 95% confidence interval of each metric as `[low, high]`. The method depends on the metric and the recipe.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub interval: BTreeMap<String, [f64; 2]>,
    /// The confusion matrix summed over all folds, for classification with at most [`MAX_CONFUSION`] classes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confusion: Option<Confusion>,
    /// The population standard deviation of each metric over the folds, when there are several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub std: Option<BTreeMap<String, f64>>,
}

impl Metrics {
    /// Returns the named metric, if it is defined.
    pub fn get(&self, name: &str) -> Option<f64> {
        self.values.get(name).copied()
    }

    /// Summarizes the metrics of one or more folds. `labels` are the class labels, empty for regression. A
    /// metric that is undefined in some folds is averaged over the others.
    pub fn summarize(folds: &[Self], labels: &[String]) -> Report {
        Self::summarize_weighted(folds, labels, folds.iter().map(|fold| fold.rows).sum::<u64>() as f64)
    }

    /// Like [`Self::summarize`], given the effective sample size of all folds.
    pub(super) fn summarize_weighted(folds: &[Self], labels: &[String], effective_rows: f64) -> Report {
        let mut by_name: BTreeMap<&String, Vec<f64>> = BTreeMap::new();
        for (name, value) in folds.iter().flat_map(|fold| &fold.values) {
            by_name.entry(name).or_default().push(*value);
        }
        let aggregate =
            |f: fn(&[f64]) -> f64| by_name.iter().map(|(name, v)| ((*name).clone(), f(v))).collect();
        let rows = folds.iter().map(|fold| fold.rows).sum();
        let interval = |(name, values): (&&String, &Vec<f64>)| {
            let interval = match (folds, Metric::from_name(name)) {
                ([fold], _) => fold.interval.get(name.as_str()).copied(),
                (_, Some(Accuracy)) => Some(interval::wilson(mean(values), effective_rows)),
                (_, metric) => interval::mean_over_folds(metric, values),
            };
            Some(((*name).clone(), interval?))
        };
        Report {
            rows,
            interval: by_name.iter().filter_map(interval).collect(),
            values: aggregate(mean),
            confusion: sum_confusion(folds).map(|matrix| Confusion { labels: labels.to_vec(), matrix }),
            std: (folds.len() > 1).then(|| aggregate(std_dev)),
        }
    }

    pub(super) fn score(&self, metric: Metric) -> Option<f64> {
        self.get(metric.name())
    }

    /// Stores a metric if it is finite.
    pub(super) fn set(&mut self, metric: Metric, value: f64) {
        if value.is_finite() {
            self.values.insert(metric.name().into(), value);
        }
    }

    /// Stores the interval, if any, provided that its metric is defined.
    pub(super) fn set_interval(&mut self, metric: Metric, interval: Option<Interval>) {
        if let Some(interval) = interval.filter(|_| self.values.contains_key(metric.name())) {
            self.interval.insert(metric.name().into(), interval);
        }
    }
}

impl Report {
    /// Returns the value of a metric, or `None` if it is undefined for the evaluated rows or the model does not report it.
    ///
    /// ```
    /// use dml_compute::metrics::Report;
    /// use dml_core::Metric;
    ///
    /// let report = Report { values: [("rmse".into(), 0.5)].into(), ..Report::default() };
    /// assert_eq!(report.score(Metric::Rmse), Some(0.5));
    /// assert_eq!(report.score(Metric::Accuracy), None);
    /// ```
    pub fn score(&self, metric: Metric) -> Option<f64> {
        self.get(metric.name())
    }

    /// Returns the named metric, if it is defined.
    pub fn get(&self, name: &str) -> Option<f64> {
        self.values.get(name).copied()
    }

    /// Returns the names of the metrics that are defined.
    pub fn metric_names(&self) -> impl Iterator<Item = &str> {
        self.values
            .keys()
            .map(String::as_str)
            .filter(|name| *name != SAMPLE_FRACTION && *name != EFFECTIVE_ROWS)
    }

    /// Returns the fraction of the test rows that was sampled, or `None` if all were evaluated.
    pub fn sample_fraction(&self) -> Option<f64> {
        self.get(SAMPLE_FRACTION)
    }

    /// Sets [`Report::sample_fraction`].
    pub(crate) fn with_sample_fraction(mut self, fraction: Option<f64>) -> Self {
        self.values.extend(fraction.map(|fraction| (SAMPLE_FRACTION.into(), fraction)));
        self
    }

    /// Returns the effective sample size if [a table was evaluated](crate::model::Predictor::evaluate) with sample weights.
    pub fn effective_rows(&self) -> Option<f64> {
        self.get(EFFECTIVE_ROWS)
    }

    /// Sets [`Report::effective_rows`].
    pub(crate) fn with_effective_rows(mut self, rows: Option<f64>) -> Self {
        self.values.extend(rows.map(|rows| (EFFECTIVE_ROWS.into(), rows)));
        self
    }

    /// Adds `difference` to a metric and the bounds of its interval, within the metric's range.
    pub(crate) fn shift(&mut self, name: &str, difference: f64) {
        let (min, max) = interval::range(Metric::from_name(name));
        let numbers =
            self.values.get_mut(name).into_iter().chain(self.interval.get_mut(name).into_iter().flatten());
        numbers.for_each(|number| *number = (*number + difference).clamp(min, max));
    }

    /// Infers the task from the metrics. Returns `None` if there are none.
    pub fn task(&self) -> Option<Task> {
        [Task::Classification, Task::Regression].into_iter().find(|task| self.get(primary(*task)).is_some())
    }
}

fn sum_confusion(folds: &[Metrics]) -> Option<Vec<Vec<u64>>> {
    let mut matrices = folds.iter().filter_map(|fold| fold.confusion.as_ref());
    let mut sum = matrices.next()?.clone();
    for matrix in matrices {
        let cells = sum.iter_mut().flatten().zip(matrix.iter().flatten());
        cells.for_each(|(a, b)| *a += b);
    }
    Some(sum)
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

fn std_dev(values: &[f64]) -> f64 {
    let mean = mean(values);
    (values.iter().map(|v| (v - mean) * (v - mean)).sum::<f64>() / values.len() as f64).sqrt()
}

#[cfg(test)]
mod tests {
    use ndarray::{Array1, Array2};

    use super::*;
    use crate::{learner::Scores, metrics::Tally};

    fn classified(truth: &[f64], rows: &[[f64; 2]]) -> Metrics {
        let mut tally = Tally::new(Task::Classification, 2);
        let scores = Scores::Probabilities(Array2::from(rows.to_vec()));
        tally.record(&scores, Array1::from_vec(truth.to_vec()).view());
        let bytes = postcard::to_allocvec(&tally).unwrap();
        assert_eq!(postcard::from_bytes::<Tally>(&bytes).unwrap(), tally);
        assert_eq!(serde_json::from_str::<Tally>(&serde_json::to_string(&tally).unwrap()).unwrap(), tally);
        tally.metrics()
    }

    fn labels() -> Vec<String> {
        vec!["no".into(), "yes".into()]
    }

    #[test]
    fn json_is_flat_and_golden() {
        let one = classified(&[0.0, 1.0], &[[1.0, 0.0], [0.5, 0.5]]);
        let report = Metrics::summarize(&[one], &labels());
        let json = serde_json::to_string(&report).unwrap();
        let golden = concat!(
            r#"{"rows":2,"accuracy":0.5,"balanced_accuracy":0.5,"log_loss":0.34657359028005885,"#,
            r#""macro_f1":0.3333333333333333,"roc_auc":1.0,"#,
            r#""interval":{"accuracy":[0.09453120573423074,0.9054687942657693],"#,
            r#""balanced_accuracy":[0.10327465718861872,0.8967253428113813]},"#,
            r#""confusion":{"labels":["no","yes"],"matrix":[[1,0],[1,0]]}}"#
        );
        assert_eq!(json, golden);
        assert_eq!(serde_json::from_str::<Report>(&json).unwrap(), report);
    }

    #[test]
    fn folds_have_means_and_deviations() {
        let folds = [
            classified(&[0.0, 1.0], &[[1.0, 0.0], [0.0, 1.0]]),
            classified(&[1.0, 1.0], &[[1.0, 0.0], [0.0, 1.0]]),
            Tally::new(Task::Classification, 2).metrics(),
        ];
        let report = Metrics::summarize(&folds, &labels());
        assert_eq!((report.rows, report.get("accuracy"), report.get("roc_auc")), (4, Some(0.75), Some(1.0)));
        assert_eq!(report.std.as_ref().unwrap()["accuracy"], 0.25);
        assert_eq!(report.confusion.as_ref().unwrap().matrix, [[1, 0], [1, 2]]);
        assert_eq!(serde_json::from_str::<Report>(&serde_json::to_string(&report).unwrap()).unwrap(), report);
    }

    #[test]
    fn the_best_is_first() {
        let report = |values: &[(&str, f64)]| Report {
            values: values.iter().map(|(name, v)| ((*name).to_string(), *v)).collect(),
            ..Report::default()
        };
        let classified = [
            report(&[("accuracy", 0.9), ("log_loss", 0.1), ("macro_f1", 0.1)]),
            report(&[("accuracy", 0.9), ("log_loss", 0.2), ("macro_f1", 0.3)]),
            report(&[("accuracy", 0.8), ("log_loss", 0.1), ("macro_f1", 0.2)]),
            report(&[]),
        ];
        let regressed = [
            report(&[("rmse", 1.0), ("mae", 0.5)]),
            report(&[("rmse", 1.0), ("mae", 0.6)]),
            report(&[("rmse", 2.0), ("mae", 0.1)]),
        ];
        let sorted = |reports: &[Report], metric| {
            let mut shuffled: Vec<Report> = reports.iter().rev().cloned().collect();
            shuffled.sort_by(|a, b| rank(metric, |name| a.get(name), |name| b.get(name)));
            shuffled
        };
        assert_eq!(sorted(&classified, "accuracy"), classified);
        assert_eq!(sorted(&classified, "macro_f1"), [1, 2, 0, 3].map(|i: usize| classified[i].clone()));
        assert_eq!(sorted(&regressed, "rmse"), regressed);
        assert_eq!(
            [&classified[0], &regressed[0]].map(Report::task),
            [Some(Task::Classification), Some(Task::Regression)]
        );
    }
}
