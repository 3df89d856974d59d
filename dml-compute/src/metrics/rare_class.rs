//! Evaluates classifiers of imbalanced targets, for which a constant prediction is already accurate.

use dml_core::Metric;

use super::{Report, compare};
use crate::table::Note;

/// The maximum share of the rows outside the largest class in an imbalanced target.
const IMBALANCED_SHARE: f64 = 0.25;

/// The maximum number of errors of an almost perfect model, as a share of the rows outside the largest class.
const PERFECT_ERRORS: f64 = 0.1;

/// With fewer rows outside the largest class, a model can classify all of them correctly by chance.
const MIN_PERFECT_ROWS: f64 = 3.0;

/// A class with fewer rows gives ROC AUC no interval, and it is then tested against chance with this many standard errors.
const FEW_ROWS: f64 = 30.0;
const SIGNIFICANT_ERRORS: f64 = 2.5;

/// The numbers of rows in a confusion matrix.
struct RowCounts {
    all: f64,
    errors: f64,
    /// The rows outside the largest class.
    minority: f64,
    /// The rows of the smallest class that has any.
    smallest: f64,
}

impl RowCounts {
    fn new(report: &Report) -> Option<Self> {
        let matrix = &report.confusion.as_ref()?.matrix;
        let classes = || matrix.iter().map(|row| row.iter().sum::<u64>());
        let all: u64 = classes().sum();
        let hits: u64 = matrix.iter().enumerate().filter_map(|(class, row)| row.get(class)).sum();
        Some(Self {
            all: all as f64,
            errors: (all - hits) as f64,
            minority: (all - classes().max()?) as f64,
            smallest: classes().filter(|rows| *rows > 0).min()? as f64,
        })
    }
}

/// Returns `true` if a classifier is accurate only because one class has almost all rows: neither its labels nor its
/// order of the rows separate the other classes almost perfectly.
pub(super) fn is_accurate_by_imbalance(report: &Report) -> bool {
    let Some(rows) = RowCounts::new(report) else { return false };
    let allowed = PERFECT_ERRORS * rows.minority;
    // The mean number of rows that outrank a row of the minority is half of what the best threshold gets wrong.
    let outranking = report.score(Metric::RocAuc).map_or(f64::INFINITY, |auc| (1.0 - auc) * rows.all);
    rows.minority < MIN_PERFECT_ROWS || rows.errors.min(2.0 * outranking) > allowed
}

/// Returns `true` if the target is imbalanced, and the model tells its classes apart significantly better than the
/// baseline does. Its accuracy, and with class weights its log loss, may be worse all the same.
#[doc(hidden)]
pub fn detects_rare_class(report: &Report, baseline: &Report) -> bool {
    let Some(rows) = RowCounts::new(report).filter(|rows| rows.minority <= IMBALANCED_SHARE * rows.all)
    else {
        return false;
    };
    let exceeds_baseline =
        |metric: Metric| Some(report.interval.get(metric.name())?[0] > baseline.score(metric)?);
    // The standard error of the Mann-Whitney statistic if the order is random.
    let error = ((1.0 / rows.smallest.min(FEW_ROWS) + 1.0 / rows.all) / 12.0).sqrt();
    let exceeds_chance =
        report.score(Metric::RocAuc).is_some_and(|auc| auc - 0.5 > SIGNIFICANT_ERRORS * error);
    exceeds_baseline(Metric::RocAuc).unwrap_or(exceeds_chance)
        || [Metric::AveragePrecision, Metric::BalancedAccuracy].map(exceeds_baseline).contains(&Some(true))
}

/// Returns the warning `distorted-probabilities` if a model that [detects a rare class](detects_rare_class) is ranked by
/// its probabilities, and those are no better than the baseline's.
pub(crate) fn probability_warning(metric: &str, report: &Report, baseline: &Report) -> Option<Note> {
    Metric::from_name(metric).filter(|metric| metric.is_loss())?;
    let value = report.get(metric)?;
    let trivial = baseline.get(metric)?;
    let message = format!(
        "the best model tells the classes apart, but its probabilities are too far off to beat the class frequencies \
         ({metric} {value:.4} against {trivial:.4}); if you need them, use no class weights or another algorithm, and \
         otherwise the metric average_precision"
    );
    compare(metric, value, trivial).is_ge().then(|| Note::warning("distorted-probabilities", message))
}
