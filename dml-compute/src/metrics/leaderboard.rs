//! The metrics by which models with a recipe are ranked and shown.

use dml_core::{Params, Task};

use super::{MAX_AUC_CLASSES, Report, leaderboard_columns, objective::ObjectiveLoss};

/// The metrics that only a regression model with the matching objective reports.
pub const OBJECTIVE_METRICS: [&str; 3] = ["pinball", "poisson_deviance", "tweedie_deviance"];

/// Returns the metrics by which models with a recipe can be ranked, given the task, the class count and the
/// hyperparameters of each model. The default is first.
///
/// The loss of a regression objective is listed only if all models have that objective, and is then the default.
pub fn ranking_metrics<'a>(
    task: Task,
    classes: usize,
    models: impl IntoIterator<Item = &'a Params>,
) -> Vec<&'static str> {
    match task {
        Task::Classification => {
            let mut names = vec!["log_loss", "accuracy", "balanced_accuracy", "macro_f1"];
            names.extend((classes <= 2).then_some("f1"));
            names.extend(["precision", "recall", "mcc", "brier"]);
            if classes <= MAX_AUC_CLASSES {
                names.extend(["roc_auc", "average_precision"]);
            }
            names
        }
        Task::Regression => {
            let mut losses = models.into_iter().map(ObjectiveLoss::from_objective);
            let shared = losses.next().flatten().filter(|first| losses.all(|loss| loss == Some(*first)));
            let shared = shared.map(ObjectiveLoss::metric);
            shared
                .into_iter()
                .chain(
                    ["rmse", "mae", "r2", "mape", "rmsle"].into_iter().filter(|name| Some(*name) != shared),
                )
                .collect()
        }
    }
}

/// Returns the metrics and column headings of a leaderboard whose best model has this report. For a model without a
/// recipe, they are [`leaderboard_columns`].
pub fn report_columns(report: &Report) -> Vec<(&'static str, &'static str)> {
    let has = |name: &&str| report.get(name).is_some();
    let names = match report.task() {
        None => Vec::new(),
        Some(Task::Regression) => {
            let losses = OBJECTIVE_METRICS.into_iter().chain(["mape", "rmsle"]).filter(has);
            losses.chain(["rmse", "mae", "r2"]).collect()
        }
        Some(task @ Task::Classification) if !has(&"mcc") => return leaderboard_columns(task).to_vec(),
        Some(Task::Classification) if has(&"f1") => {
            vec!["log_loss", "roc_auc", "average_precision", "accuracy", "precision", "recall", "f1"]
        }
        Some(Task::Classification) => {
            vec!["log_loss", "roc_auc", "accuracy", "balanced_accuracy", "macro_f1"]
        }
    };
    names.into_iter().map(|name| (name, heading(name))).collect()
}

/// Returns the short heading of a metric's column.
pub fn heading(metric: &str) -> &str {
    match metric {
        "average_precision" => "avg. prec.",
        "balanced_accuracy" => "balanced",
        "brier" => "Brier",
        "f1" => "F1",
        "log_loss" => "log loss",
        "macro_f1" => "macro F1",
        "mae" => "MAE",
        "mape" => "MAPE",
        "mcc" => "MCC",
        "poisson_deviance" | "tweedie_deviance" => "deviance",
        "r2" => "R²",
        "rmse" => "RMSE",
        "rmsle" => "RMSLE",
        "roc_auc" => "ROC AUC",
        _ => metric,
    }
}
