//! The content and wording of leaderboards and study results, shared by the CLI and the web console.

mod forecast;
mod leak;
mod notes;
mod periods;
mod verdict;

use dml_compute::{
    metrics::{Report, ThresholdGoal, heading, leaderboard_columns, report_columns},
    plan::internal::VALIDATION_COLUMN,
};
use dml_core::{
    Metric, Params, Threshold, Value, capabilities::ModelKind, recipe::RESERVED_FRACTION, training::State,
};

use crate::{
    format::{counted, interval, metric_mean, number},
    view::{ModelView, NewValidation, StudyView, TrainedView, TrainingView, report},
};

pub use forecast::{backtest_facts, forecast_facts, forecast_verdict};
pub use leak::{leak_verdict, leak_warning, suspected_leak, unsuspected_features};
pub(crate) use notes::without_remedy;
pub use notes::{NAME_MOVED, metric_notes, training_notes, with_remedy};
pub use periods::{PERIOD_TIME_COLUMNS, period_caption, period_table};
pub use verdict::{feature_scores, model_verdict, verdict};

/// Returns the metrics that rank a model. The winner's own `metrics` are corrected for its selection, and they are
/// the ones that verdicts, leaderboards and lists quote.
pub fn validation_report(training: &TrainingView, model: &TrainedView) -> Option<Report> {
    match &training.selection {
        Some(selection) if selection.model == model.name => Some(selection.validation.clone()),
        Some(_) | None => report(model.metrics.as_ref()),
    }
}

/// Returns the name and heading of each metric to show. The ranking metric is first.
pub fn columns(training: &TrainingView) -> Vec<(&str, &str)> {
    let ranked_by = training.ranked_by();
    let best = training.models.iter().find_map(|model| validation_report(training, model));
    let others = best.as_ref().map_or_else(|| leaderboard_columns(training.task).to_vec(), report_columns);
    let mut columns = vec![(ranked_by, heading(ranked_by))];
    columns.extend(others.into_iter().filter(|(name, _)| *name != ranked_by));
    columns
}

/// Returns a model's weight in the ensemble as a percentage, or `None` if it is not a member.
pub fn ensemble_weight(training: &TrainingView, model: &TrainedView) -> Option<String> {
    let weight = training.selection.as_ref()?.weights.get(&model.name).filter(|weight| **weight > 0.0)?;
    Some(format!("{:.0} %", weight * 100.0))
}

/// Returns `true` if the correction for selection changes a model's metric `name`, as it is shown.
pub fn is_corrected(training: &TrainingView, model: &TrainedView, name: &str) -> bool {
    let shown = |report: Option<Report>| report.map(|report| metric_mean(&report, name));
    shown(validation_report(training, model)) != shown(report(model.metrics.as_ref()))
}

/// Explains why the winner is first if another model shows a better score.
pub fn rank_explanation(training: &TrainingView) -> Option<String> {
    let selection = training.selection.as_ref()?;
    let ranking = Metric::from_name(training.ranked_by())?;
    let score = |model: &TrainedView| report(model.metrics.as_ref())?.score(ranking);
    let own = score(training.models.iter().find(|model| model.name == selection.model)?)?;
    let is_better = |model: &&TrainedView| {
        model.state != State::Failed && score(model).is_some_and(|score| ranking.compare(score, own).is_lt())
    };
    let rival = training.models.iter().filter(|model| !is_eliminated(training, model)).find(is_better)?;
    if selection.weights.is_empty() {
        return Some(format!(
            "{} was selected for the best validation {}, {}. The best of several scores is partly luck, so its row is \
             corrected for that, and the others are not",
            selection.model,
            heading(ranking.name()),
            metric_mean(&selection.validation, ranking.name())
        ));
    }
    Some(format!(
        "the ensemble is always first. {} scores better, but the best single score is partly luck, and the \
         ensemble's is corrected for that",
        rival.name
    ))
}

/// Returns `true` if the race did not train the model at full strength, and the ensemble does not use it.
pub fn is_eliminated(training: &TrainingView, model: &TrainedView) -> bool {
    // Only this note names them, at the end of its message.
    let note = training.notes.iter().find(|note| note.code == "models-eliminated");
    let names = note.and_then(|note| note.message.rsplit(": ").next()).unwrap_or_default();
    names.split(", ").any(|name| name == model.name) && ensemble_weight(training, model).is_none()
}

/// Describes how the rows are split, such as `5-fold cross-validation`.
pub fn validation_method(validation: NewValidation, time: Option<&str>) -> String {
    match (validation, time) {
        (NewValidation::Folds(0), _) => "no validation".into(),
        (NewValidation::Folds(folds), None) => format!("{folds}-fold cross-validation"),
        (NewValidation::Folds(folds), Some(time)) => format!("up to {folds} validation periods by '{time}'"),
        (NewValidation::Holdout(fraction), None) => format!("a {} holdout", percent(fraction)),
        // Rows with the same time stay together, so their share can be far from the requested one.
        (NewValidation::Holdout(_), Some(time)) => format!("the latest period by '{time}'"),
    }
}

/// Like [`validation_method`], unless a fold column or a validation table decides.
pub fn split_description(validation: NewValidation, time: Option<&str>, fold_column: Option<&str>) -> String {
    match (validation, fold_column) {
        (_, None) => validation_method(validation, time),
        (_, Some(VALIDATION_COLUMN)) => "the validation table".into(),
        (NewValidation::Folds(folds), Some(column)) => format!("{folds}-fold cross-validation by '{column}'"),
        (NewValidation::Holdout(_), Some(column)) => format!("the holdout that '{column}' marks"),
    }
}

/// Returns the [`split_description`] of a training.
pub fn training_split(training: &TrainingView) -> String {
    match training.model_kind() {
        ModelKind::Forecaster => "a backtest".into(),
        ModelKind::Single
        | ModelKind::Ensemble
        | ModelKind::ImportedTrees
        | ModelKind::ImportedOnnx
        | ModelKind::ImportedPython => {
            split_description(training.validation, training.time.as_deref(), training.fold_column.as_deref())
        }
    }
}

fn percent(fraction: f64) -> String {
    format!("{} %", number(fraction * 100.0))
}

/// Returns labeled statements about the model that a finished training delivers: how it was trained, when it predicts
/// the positive class, and the score to expect of it unless a leak is suspected. `best` is that model.
pub fn outcome(training: &TrainingView, best: Option<&ModelView>) -> Vec<(&'static str, String)> {
    if let Some(summary) = &training.forecast {
        return forecast_facts(&training.target, summary);
    }
    // The members of an ensemble predict together, so none of them is selected.
    let has_winner = training.state == State::Succeeded && training.ensemble.is_none();
    let Some(winner) = training.models.iter().find(|model| has_winner && Some(model.id) == training.best)
    else {
        return Vec::new();
    };
    let mut statements = vec![("selected", format!("{}, {}", winner.name, final_fit(training)))];
    statements.extend(decision_rule(training, best).map(|rule| ("threshold", rule)));
    if suspected_leak(training).is_some() {
        return statements;
    }
    let mut metrics = vec![training.ranked_by()];
    for name in ThresholdGoal::of(training.threshold.as_ref()).map(ThresholdGoal::metrics).unwrap_or_default()
    {
        if name != training.ranked_by() {
            metrics.push(name);
        }
    }
    let scores = metrics.into_iter().filter_map(|name| expected_score(training, winner, name));
    statements.extend(scores.map(|score| ("expected", score)));
    statements
}

/// Describes the rows on which the delivered model was trained.
fn final_fit(training: &TrainingView) -> String {
    let has_validation_table = training.fold_column.as_deref() == Some(VALIDATION_COLUMN);
    let all_rows = if has_validation_table { "both tables" } else { "all rows" };
    let members =
        Vec::from_iter(training.models.iter().filter(|model| ensemble_weight(training, model).is_some()));
    if let [only] = members[..] {
        return format!("only {}, trained on {all_rows}", only.name);
    }
    if !members.is_empty() {
        return format!(
            "a weighted average of {} trained on {all_rows}",
            counted(members.len() as u64, "model")
        );
    }
    let is_refitted = training.selection.as_ref().is_some_and(|selection| selection.refitted);
    match training.validation {
        NewValidation::Holdout(_) if !is_refitted && has_validation_table => {
            "trained on the first table and not refitted".into()
        }
        NewValidation::Holdout(_) if !is_refitted && training.time.is_some() && training.group.is_some() => {
            "trained on the earlier rows of the other groups and not refitted".into()
        }
        NewValidation::Holdout(_) if !is_refitted && training.time.is_some() => {
            "trained on the earlier rows and not refitted".into()
        }
        NewValidation::Holdout(fraction) if !is_refitted => {
            format!("trained on {} of the rows and not refitted", percent(1.0 - fraction))
        }
        NewValidation::Folds(0) => "trained on all rows and not validated".into(),
        NewValidation::Holdout(_) | NewValidation::Folds(_) => format!("refitted on {all_rows}"),
    }
}

/// Describes when a binary classifier predicts the positive class.
fn decision_rule(training: &TrainingView, best: Option<&ModelView>) -> Option<String> {
    let positive = training.positive.as_ref()?;
    let Some(requested) = &training.threshold else {
        return Some(format!("predicts the positive class '{positive}' if its probability is above 0.5"));
    };
    let probability = number(best?.threshold?);
    let mut rule =
        format!("predicts the positive class '{positive}' if its probability is at least {probability}");
    if let Threshold::Tuned(metric) = requested {
        rule.push_str(&format!(" (tuned for {metric})"));
    }
    Some(rule)
}

/// Describes the winner's metric `name` on new rows. Recipe 1 does not correct it for selection, so it has none.
fn expected_score(training: &TrainingView, winner: &TrainedView, name: &str) -> Option<String> {
    let report = report(winner.metrics.as_ref()).filter(|_| training.recipe > 1)?;
    report.get(name)?;
    let rows = match (&training.time, &training.group) {
        (Some(_), Some(_)) => "later rows of new groups",
        (Some(_), None) => "later rows",
        (None, _) => "new rows",
    };
    let mut text = format!("{} {} on {rows}", heading(name), metric_mean(&report, name));
    text.extend(interval(&report, name).map(|bounds| format!(" (95 % interval: {bounds})")));
    if is_corrected(training, winner, name) {
        text.push_str(", corrected for selection");
    }
    Some(text)
}

/// States a study's score on the reserved rows, once its final training has been evaluated.
pub fn study_result(study: &StudyView) -> Option<String> {
    let rows = match &study.time {
        Some(time) => format!("the latest {} of the rows by '{time}'", percent(RESERVED_FRACTION)),
        None => format!("a reserved {} of the rows", percent(RESERVED_FRACTION)),
    };
    Some(format!("{} {} on {rows}, which no trial saw", study.metric, number(study.test_score?)))
}

/// Returns a study's score for a list: the result on the reserved rows or, until then, the best selection score.
pub fn study_score(study: &StudyView) -> Option<String> {
    match study.test_score {
        Some(score) => Some(format!("{} {}", study.metric, number(score))),
        None => Some(format!("selection {} {}", study.metric, number(study.leaders.first()?.score?))),
    }
}

/// Explains what the scores of a study's trials mean.
pub const SELECTION_SCORES: &str =
    "Selection scores choose the best trial, so they tend to overstate its quality on new rows.";

/// Returns each hyperparameter as `name=value`, with floats rounded.
pub fn hyperparameters(params: &Params) -> Vec<String> {
    let assignment = |(name, value): (String, Value)| match value {
        Value::Float(value) => format!("{name}={}", number(value)),
        Value::Bool(_) | Value::Int(_) | Value::Text(_) => format!("{name}={value}"),
    };
    params.hyperparameters().0.into_iter().map(assignment).collect()
}
