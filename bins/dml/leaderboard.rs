//! Formats a training's models as a table, best first.

use comfy_table::{Cell, CellAlignment};
use dml_compute::{
    metrics::{Report, leaderboard_columns, primary},
    model::OTHER_CLASS,
};
use dml_core::{Method, Task, training::State};
use dml_net::view::{EnsembleView, NewValidation, TrainedView, TrainingView};
pub(crate) use dml_net::{
    protocol::format::{evaluated_rows, interval, metric},
    view::report,
};
use serde_json::Value as Json;

use crate::console::{Console, counted, name_or_id, number, right_aligned};

/// Formats the name and value of the ranking metric: `by`, or the task's default.
pub(crate) fn headline(metrics: Option<&Json>, by: Option<&str>) -> Option<String> {
    let report = report(metrics)?;
    let name = by.unwrap_or(primary(report.task()?));
    Some(format!("{name} {}", metric(&report, name)))
}

/// Formats a model's metrics on a table that includes the target.
pub(crate) fn evaluation_summary(task: Task, target: &str, report: &Report) -> String {
    let scores = leaderboard_columns(task).iter().filter(|(name, _)| report.get(name).is_some());
    let scores: Vec<String> =
        scores.map(|(name, heading)| format!("{heading} {}", metric(report, name))).collect();
    let unseen = report.confusion.as_ref().and_then(|confusion| {
        let row = confusion.labels.iter().position(|label| label == OTHER_CLASS)?;
        let rows = counted(confusion.matrix[row].iter().sum(), "row");
        Some(format!("; {rows} have a class that was not seen in training"))
    });
    format!(
        "evaluated against the table's {target} column: {}{}",
        scores.join(", "),
        unseen.unwrap_or_default()
    )
}

/// Formats a training's title, leaderboard, warnings and failures.
pub(crate) fn render(console: &Console, training: &TrainingView) -> String {
    let (failed, rest): (Vec<_>, Vec<_>) =
        training.models.iter().partition(|model| model.state == State::Failed);
    let mut text = format!("{}\n", title(training));
    if !rest.is_empty() {
        text.push_str(&format!("\n{}\n", table(console, training, &rest).trim_fmt()));
        text.extend(rest.iter().copied().filter_map(sample_note));
        let best = rest.first().and_then(|best| report(best.metrics.as_ref()));
        let by_accuracy = best.as_ref().filter(|_| training.ranked_by() == "accuracy");
        text.extend(
            by_accuracy
                .and_then(majority_baseline_warning)
                .into_iter()
                .chain(best.as_ref().and_then(untested_classes_warning)),
        );
    }
    if !failed.is_empty() {
        text.push_str("\nfailed:\n");
        for model in failed {
            text.push_str(&format!(
                "  {}: {}\n",
                model.name,
                model.error.as_deref().unwrap_or("no reason given")
            ));
        }
    }
    text
}

/// Returns a warning if the best model is not significantly more accurate than always predicting the majority
/// class.
fn majority_baseline_warning(best: &Report) -> Option<String> {
    let confusion = best.confusion.as_ref()?;
    let classes = confusion.matrix.iter().map(|row| row.iter().sum::<u64>());
    let (label, rows) = confusion.labels.iter().zip(classes).max_by_key(|(_, rows)| *rows)?;
    let share = rows as f64 / best.rows as f64;
    let [lower_bound, _] = best.interval.get("accuracy")?;
    (share >= *lower_bound).then(|| {
        format!(
            "\nalways predicting '{label}' is {:.1} % accurate, and no model is significantly better: compare the other\n\
             metrics; `class_weight=balanced` makes linear models and gradient_boosting favor rare classes\n",
            share * 100.0
        )
    })
}

/// Returns a warning if some classes have no held-out rows.
fn untested_classes_warning(best: &Report) -> Option<String> {
    let confusion = best.confusion.as_ref()?;
    let classes = confusion.labels.iter().zip(&confusion.matrix);
    let untested = classes.filter(|(_, row)| row.iter().all(|rows| *rows == 0));
    let untested: Vec<String> = untested.map(|(label, _)| format!("'{label}'")).collect();
    (!untested.is_empty()).then(|| {
        format!(
            "\nthe test set has no rows of {}, so these metrics do not cover every class: `--folds 5` evaluates on all rows\n",
            untested.join(", ")
        )
    })
}

/// Formats an ensemble's score on the metric `name`, and the errors of its members.
pub(crate) fn ensemble_summary(ensemble: &EnsembleView, name: &str) -> String {
    let quality = ensemble.quality.as_ref().map_or("not evaluated".into(), |report| {
        let bounds = interval(report, name).map(|bounds| format!(" ({bounds})")).unwrap_or_default();
        let rows = counted(report.rows, "row");
        // Stacking fits its weights on the rest of the holdout.
        let subset_note = if ensemble.method == Method::Stacking { ", a subset of the test set" } else { "" };
        format!("{name} {}{bounds} on {rows}{subset_note}", metric(report, name))
    });
    let errors = ensemble.errors.iter().map(|error| {
        format!("\n  without {}: {}", error.member.as_deref().unwrap_or("evaluation"), error.why)
    });
    format!(
        "ensemble ({}): {} of {} models, {quality}{}",
        ensemble.method.name(),
        ensemble.members_used,
        ensemble.members_total,
        errors.collect::<String>()
    )
}

/// Returns a note if the model was evaluated on a sample of the test rows.
fn sample_note(model: &TrainedView) -> Option<String> {
    let report = report(model.metrics.as_ref()).filter(|report| report.sample_fraction().is_some())?;
    Some(format!(
        "\nnote: {} predicts slowly, so it was evaluated on {}\n",
        model.name,
        evaluated_rows(&report)
    ))
}

fn title(training: &TrainingView) -> String {
    let task = match training.task {
        Task::Classification => "classification",
        Task::Regression => "regression",
    };
    let validation = match training.validation {
        NewValidation::Folds(folds) => format!("{folds}-fold cross-validation (mean ± std)"),
        NewValidation::Holdout(fraction) => {
            let reports = training.models.iter().filter_map(|model| report(model.metrics.as_ref()));
            match reports.max_by_key(|report| report.rows) {
                Some(report) => format!("evaluated on {}", evaluated_rows(&report)),
                None => format!("to be evaluated on {} % of the rows", number(fraction * 100.0)),
            }
        }
    };
    let state = match training.state {
        State::Succeeded => String::new(),
        State::Queued => ", queued".into(),
        State::Running => format!(", {:.0} % done", training.progress * 100.0),
        State::Failed => ", failed".into(),
        State::Cancelled => ", cancelled".into(),
    };
    let name = name_or_id(training.name.as_ref(), &training.id);
    format!("{name}: {task} of {}, {validation}{state}", training.target)
}

fn table(console: &Console, training: &TrainingView, models: &[&TrainedView]) -> comfy_table::Table {
    let task = training.task;
    let ranked_by = training.ranked_by();
    let unfinished = models.iter().any(|model| model.state != State::Succeeded);
    let reports: Vec<Option<Report>> = models.iter().map(|model| report(model.metrics.as_ref())).collect();
    let bounds: Vec<Option<String>> =
        reports.iter().map(|report| interval(report.as_ref()?, ranked_by)).collect();
    let has_intervals = bounds.iter().any(Option::is_some);
    let interval_column =
        3 + leaderboard_columns(task).iter().position(|(name, _)| *name == ranked_by).unwrap_or_default();
    let mut headings = vec!["#", "model"];
    headings.extend(leaderboard_columns(task).iter().map(|(_, heading)| *heading));
    if has_intervals {
        headings.insert(interval_column, "95 % interval");
    }
    headings.extend(unfinished.then_some("state"));
    let mut table = console.table(&headings);
    for column in
        table.column_iter_mut().skip(2).take(leaderboard_columns(task).len() + usize::from(has_intervals))
    {
        column.set_cell_alignment(CellAlignment::Right);
    }
    for (rank, ((model, report), bounds)) in models.iter().zip(&reports).zip(bounds).enumerate() {
        let rank = report.as_ref().map_or("".into(), |_| (rank + 1).to_string());
        let mut cells = vec![right_aligned(rank), Cell::new(&model.name)];
        cells.extend(
            leaderboard_columns(task)
                .iter()
                .map(|(name, _)| right_aligned(report.as_ref().map_or("".into(), |r| metric(r, name)))),
        );
        if has_intervals {
            cells.insert(interval_column, right_aligned(bounds.unwrap_or_default()));
        }
        cells.extend(unfinished.then(|| Cell::new(state(model))));
        table.add_row(cells);
    }
    table
}

fn state(model: &TrainedView) -> String {
    match model.state {
        State::Queued => "queued".into(),
        State::Running => format!("{:.0} %", model.progress * 100.0),
        State::Succeeded => "done".into(),
        State::Failed => "failed".into(),
        State::Cancelled => "cancelled".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dml_core::Digest;
    use serde_json::json;

    fn trained(name: &str, state: State, metrics: Option<Json>) -> TrainedView {
        TrainedView {
            place: 0,
            id: Digest::of(name.as_bytes()),
            name: name.into(),
            kind: name.into(),
            params: Default::default(),
            state,
            progress: 0.25,
            round: 0,
            rounds: 1,
            units_done: 0,
            units: 1,
            metrics,
            digest: None,
            error: (state == State::Failed).then(|| "class 'x' has one row".into()),
        }
    }

    fn training(
        task: Task,
        state: State,
        validation: NewValidation,
        models: Vec<TrainedView>,
    ) -> TrainingView {
        TrainingView {
            id: Digest::of(b"training"),
            name: Some("t-y".into()),
            state,
            progress: 0.5,
            task,
            dataset: Digest::of(b"dataset"),
            target: "y".into(),
            features: vec!["x".into()],
            group: None,
            validation,
            seed: 0,
            priority: 0,
            created_ms: 0,
            best: None,
            ensemble: None,
            metric: None,
            models,
        }
    }

    fn lines(training: &TrainingView) -> Vec<String> {
        render(&Console::new(false), training).lines().map(|line| line.trim_end().to_string()).collect()
    }

    #[test]
    fn models_are_ranked_with_failures_last() {
        let metrics = json!({"rows": 40, "accuracy": 0.975, "balanced_accuracy": 0.97, "macro_f1": 0.9,
                             "log_loss": 0.12345, "roc_auc": 0.99999});
        let models = vec![
            trained("forest", State::Succeeded, Some(metrics)),
            trained("bayes", State::Succeeded, Some(json!({"rows": 40, "accuracy": 0.5}))),
            trained("tree", State::Failed, None),
        ];
        let holdout = NewValidation::Holdout(0.2);
        assert_eq!(
            lines(&training(Task::Classification, State::Succeeded, holdout, models)),
            [
                "t-y: classification of y, evaluated on 40 held-out rows",
                "",
                " #  model   accuracy  balanced  macro F1  log loss  ROC AUC",
                "────────────────────────────────────────────────────────────",
                " 1  forest    0.9750    0.9700    0.9000    0.1235   1.0000",
                " 2  bayes     0.5000         -         -         -        -",
                "",
                "failed:",
                "  tree: class 'x' has one row",
            ]
        );
    }

    #[test]
    fn a_sampled_evaluation_is_stated() {
        let models = vec![
            trained(
                "knn",
                State::Succeeded,
                Some(json!({"rows": 5113, "rmse": 1.0, "sample_fraction": 0.08522})),
            ),
            trained("ols", State::Succeeded, Some(json!({"rows": 60_000, "rmse": 2.0}))),
        ];
        let lines = lines(&training(Task::Regression, State::Succeeded, NewValidation::Holdout(0.2), models));
        assert_eq!(lines[0], "t-y: regression of y, evaluated on 60,000 held-out rows");
        assert_eq!(
            lines[lines.len() - 1],
            "note: knn predicts slowly, so it was evaluated on a random sample of 5,113 held-out rows (8.52 % of them)"
        );
    }

    #[test]
    fn shows_deviations_intervals_and_running_states() {
        let metrics = json!({"rows": 100, "rmse": 15012.34, "mae": 10.5, "r2": 0.625,
                             "std": {"rmse": 512.0, "mae": 0.25, "r2": 0.0321},
                             "interval": {"rmse": [14000.2, 16024.6], "r2": [0.5, 0.75]}});
        let models =
            vec![trained("ols", State::Succeeded, Some(metrics)), trained("ridge", State::Running, None)];
        let running = training(Task::Regression, State::Running, NewValidation::Folds(5), models);
        let lines = lines(&running);
        assert_eq!(lines[0], "t-y: regression of y, 5-fold cross-validation (mean ± std), 50 % done");
        assert_eq!(
            lines[2],
            " #  model             RMSE       95 % interval             MAE               R²  state"
        );
        assert_eq!(
            lines[4],
            " 1  ols    15012.3 ± 512.0  14000.2 to 16024.6  10.500 ± 0.250  0.6250 ± 0.0321  done"
        );
        assert_eq!(
            lines[5],
            "    ridge                                                                        25 %"
        );
    }

    #[test]
    fn warns_if_no_better_than_the_majority_class() {
        let warning = |low: f64| {
            let metrics = json!({"rows": 100, "accuracy": 0.98, "interval": {"accuracy": [low, 0.99]},
                                 "confusion": {"labels": ["no", "yes"], "matrix": [[97, 0], [2, 1]]}});
            majority_baseline_warning(&report(Some(&metrics)).unwrap())
        };
        assert!(warning(0.96).unwrap().contains("always predicting 'no' is 97.0 % accurate"));
        assert_eq!(warning(0.971), None);
    }

    #[test]
    fn warns_about_classes_without_test_rows() {
        let warning = |matrix: Json| {
            let metrics = json!({"rows": 3, "accuracy": 1.0,
                                 "confusion": {"labels": ["a", "b"], "matrix": matrix}});
            untested_classes_warning(&report(Some(&metrics)).unwrap())
        };
        assert!(warning(json!([[3, 0], [0, 0]])).unwrap().contains("the test set has no rows of 'b'"));
        assert_eq!(warning(json!([[2, 0], [1, 0]])), None);
    }

    #[test]
    fn headline_uses_the_ranking_metric() {
        let both = json!({"rows": 1, "accuracy": 0.5, "macro_f1": 0.4});
        assert_eq!(headline(Some(&both), None).as_deref(), Some("accuracy 0.5000"));
        assert_eq!(headline(Some(&both), Some("macro_f1")).as_deref(), Some("macro_f1 0.4000"));
        assert_eq!(
            headline(Some(&json!({"rows": 1, "rmse": 2.0, "r2": 0.1})), None).as_deref(),
            Some("rmse 2.0000")
        );
        assert_eq!(headline(Some(&json!({"rows": 0})), None), None);
        assert_eq!(headline(None, None), None);
    }
}
