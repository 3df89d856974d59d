//! The metrics by which models are evaluated.

use core::{cmp::Ordering, fmt};

use crate::task::Task;

/// An evaluation metric. Requests and reports refer to it by its [name](Self::name).
///
/// ```
/// use dml_core::{Metric, Task};
///
/// let metric = Metric::from_name("log_loss").unwrap();
/// assert_eq!((metric.task(), metric.label()), (Task::Classification, "log loss"));
/// assert!(metric.is_loss());
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Metric {
    /// The share of correct labels.
    Accuracy,
    /// The mean recall of the classes.
    BalancedAccuracy,
    /// The mean F1 score of the classes.
    MacroF1,
    /// The F1 score of the positive class.
    F1,
    /// The precision of the positive class, or the mean of more than two classes.
    Precision,
    /// The recall of the positive class, or the mean of more than two classes.
    Recall,
    /// Matthews' correlation coefficient.
    Mcc,
    /// The mean negative log-likelihood of the true class.
    LogLoss,
    /// The Brier score.
    Brier,
    /// The area under the ROC curve.
    RocAuc,
    /// The area under the precision-recall curve.
    AveragePrecision,
    /// The root mean squared error.
    Rmse,
    /// The mean absolute error.
    Mae,
    /// The coefficient of determination.
    R2,
    /// The mean absolute percentage error, as a fraction.
    Mape,
    /// The root mean squared logarithmic error.
    Rmsle,
    /// The pinball loss of a quantile.
    Pinball,
    /// The mean Poisson deviance.
    PoissonDeviance,
    /// The mean Tweedie deviance.
    TweedieDeviance,
    /// The mean gamma deviance.
    GammaDeviance,
    /// The mean absolute error of a forecast, relative to the change of its series from one season to the next.
    Mase,
}

/// A metric's name, its label, its task, and whether lower values are better.
type Row = (Metric, &'static str, &'static str, Task, bool);

/// One row for each variant, in their order.
const TABLE: [Row; 21] = {
    use Metric::*;
    use Task::{Classification, Regression};
    [
        (Accuracy, "accuracy", "accuracy", Classification, false),
        (BalancedAccuracy, "balanced_accuracy", "balanced", Classification, false),
        (MacroF1, "macro_f1", "macro F1", Classification, false),
        (F1, "f1", "F1", Classification, false),
        (Precision, "precision", "precision", Classification, false),
        (Recall, "recall", "recall", Classification, false),
        (Mcc, "mcc", "MCC", Classification, false),
        (LogLoss, "log_loss", "log loss", Classification, true),
        (Brier, "brier", "Brier", Classification, true),
        (RocAuc, "roc_auc", "ROC AUC", Classification, false),
        (AveragePrecision, "average_precision", "avg. prec.", Classification, false),
        (Rmse, "rmse", "RMSE", Regression, true),
        (Mae, "mae", "MAE", Regression, true),
        (R2, "r2", "R²", Regression, false),
        (Mape, "mape", "MAPE", Regression, true),
        (Rmsle, "rmsle", "RMSLE", Regression, true),
        (Pinball, "pinball", "pinball", Regression, true),
        (PoissonDeviance, "poisson_deviance", "deviance", Regression, true),
        (TweedieDeviance, "tweedie_deviance", "deviance", Regression, true),
        (GammaDeviance, "gamma_deviance", "deviance", Regression, true),
        (Mase, "mase", "MASE", Regression, true),
    ]
};

impl Metric {
    /// Returns the metric with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        TABLE.iter().find(|row| row.1 == name).map(|row| row.0)
    }

    /// Returns the name used in flags and JSON.
    pub const fn name(self) -> &'static str {
        TABLE[self as usize].1
    }

    /// Returns the short heading of its column in a table.
    pub const fn label(self) -> &'static str {
        TABLE[self as usize].2
    }

    /// Returns the task whose models it evaluates.
    pub const fn task(self) -> Task {
        TABLE[self as usize].3
    }

    /// Returns `true` if lower values are better.
    pub const fn is_loss(self) -> bool {
        TABLE[self as usize].4
    }

    /// Compares two values so that the better one sorts first.
    pub fn compare(self, a: f64, b: f64) -> Ordering {
        if self.is_loss() { a.total_cmp(&b) } else { b.total_cmp(&a) }
    }
}

impl fmt::Display for Metric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_metric_finds_its_own_row() {
        for (metric, name, ..) in TABLE {
            assert_eq!((metric.name(), Metric::from_name(name)), (name, Some(metric)));
        }
    }
}
