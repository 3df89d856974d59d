//! The metrics by which models are ranked and shown.

use dml_core::{
    Metric::{
        self, Accuracy, AveragePrecision, BalancedAccuracy, Brier, F1, GammaDeviance, LogLoss, MacroF1, Mae,
        Mape, Mcc, Pinball, PoissonDeviance, Precision, R2, Recall, Rmse, Rmsle, RocAuc, TweedieDeviance,
    },
    Params, Task,
};

use super::{MAX_AUC_CLASSES, Report, leaderboard_columns, objective::ObjectiveLoss, report::column};

/// The metrics that only a regression model with the matching objective reports.
pub const OBJECTIVE_METRICS: [&str; 3] = [Pinball.name(), PoissonDeviance.name(), TweedieDeviance.name()];

/// The deviances, which any regression model can be trained for.
#[doc(hidden)]
pub const DEVIANCES: [&str; 3] = [PoissonDeviance.name(), GammaDeviance.name(), TweedieDeviance.name()];

/// Returns the metrics by which models can be ranked, given the task, the class count and the
/// hyperparameters of each model. The default is first.
///
/// The loss of a regression objective is listed only if all models have that objective, and is then the default.
pub fn ranking_metrics<'a>(
    task: Task,
    classes: usize,
    models: impl IntoIterator<Item = &'a Params>,
) -> Vec<&'static str> {
    let metrics = match task {
        Task::Classification => {
            let mut metrics = vec![LogLoss, Accuracy, BalancedAccuracy, MacroF1];
            metrics.extend((classes <= 2).then_some(F1));
            metrics.extend([Precision, Recall, Mcc, Brier]);
            if classes <= MAX_AUC_CLASSES {
                metrics.extend([RocAuc, AveragePrecision]);
            }
            metrics
        }
        Task::Regression => {
            let mut losses = models.into_iter().map(ObjectiveLoss::from_objective);
            let shared = losses.next().flatten().filter(|first| losses.all(|loss| loss == Some(*first)));
            let shared = shared.map(ObjectiveLoss::metric);
            let others = [Rmse, Mae, R2, Mape, Rmsle].into_iter().filter(|metric| Some(*metric) != shared);
            shared.into_iter().chain(others).collect()
        }
    };
    metrics.into_iter().map(Metric::name).collect()
}

/// Returns the metrics and column headings of a leaderboard whose best model has this report. For a model without a
/// recipe, they are [`leaderboard_columns`].
pub fn report_columns(report: &Report) -> Vec<(&'static str, &'static str)> {
    let has = |metric: &Metric| report.score(*metric).is_some();
    let metrics = match report.task() {
        None => Vec::new(),
        Some(Task::Regression) if has(&Metric::Mase) => vec![Metric::Mase, Rmse, Mae],
        Some(Task::Regression) => {
            let losses = [Pinball, PoissonDeviance, TweedieDeviance, GammaDeviance, Mape, Rmsle]
                .into_iter()
                .filter(has);
            losses.chain([Rmse, Mae, R2]).collect()
        }
        Some(task @ Task::Classification) if !has(&Mcc) => return leaderboard_columns(task).to_vec(),
        Some(Task::Classification) if has(&F1) => {
            vec![LogLoss, RocAuc, AveragePrecision, Accuracy, Precision, Recall, F1]
        }
        Some(Task::Classification) => {
            vec![LogLoss, RocAuc, Accuracy, BalancedAccuracy, MacroF1]
        }
    };
    metrics.into_iter().map(column).collect()
}

/// Returns the short heading of a metric's column.
pub fn heading(metric: &str) -> &str {
    let other = if metric == super::COST { "cost per row" } else { metric };
    Metric::from_name(metric).map_or(other, |known| known.label())
}
