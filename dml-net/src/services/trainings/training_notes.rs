//! Collects the notes of a training or study: on its columns, and on its results.

use dml_compute::{
    engine::target_notes,
    metrics::{baseline_warning, leakage_warning},
    plan::internal::{Leaderboard, is_usable_date, ranking_metric},
};
use dml_core::{Digest, Recipe, TrainingSpec};
use dml_net_protocol::{problem::Problem, view::Note};
use dml_net_worker::WorkerState;

use super::stored_report::ReportCache;

/// Returns the notes on the target and the features. `survey` is the result of the survey, if there is one.
pub(super) async fn column_notes(
    worker: &WorkerState,
    reports: &ReportCache,
    spec: &TrainingSpec,
    recipe: Option<&Recipe>,
    survey: Option<Digest>,
) -> Result<Vec<Note>, Problem> {
    let mut notes = match survey {
        Some(survey) => reports.survey_notes(worker, survey).await?.to_vec(),
        None => Vec::new(),
    };
    let problem = &spec.problem;
    // A training stays visible when its dataset is deleted or unreachable.
    let Ok(dataset) = worker.dataset(problem.dataset).await else { return Ok(notes) };
    notes.extend(
        dataset.column(&problem.target).into_iter().flat_map(|target| target_notes(target, problem.task)),
    );
    let could_use_time = recipe.is_some_and(|recipe| recipe.time.is_none())
        && problem.group.is_none()
        && spec.ensemble.is_none();
    let mut dates = dataset.columns.iter().filter(|column| is_usable_date(column));
    if could_use_time && let Some(date) = dates.find(|column| problem.features.contains(&column.name)) {
        let message = "the rows are dated, and a random split overrates a model that is to predict later rows; set the \
                       time option to this column to validate on the latest rows";
        notes.push(Note::info("time-suggested", message).in_column(&date.name));
    }
    Ok(notes)
}

/// Returns the warnings about the best model: that it is suspiciously good, no better than the baseline, or untested.
pub(super) fn result_notes(spec: &TrainingSpec, leaderboard: &Leaderboard) -> Vec<Note> {
    // An ensemble has no permutation importance, so its best member stands in for it.
    let single = leaderboard.order.iter().copied().find(|index| Some(*index) != spec.ensemble_index());
    let leakage = single.and_then(|index| {
        let permutation = leaderboard.reports[index].as_ref()?.permutation.as_ref()?;
        leakage_warning(&spec.problem.target, leaderboard.report(index)?, permutation)
    });
    let no_gain = leaderboard.winner.and_then(|winner| {
        baseline_warning(ranking_metric(spec), leaderboard.report(winner)?, leaderboard.baseline()?)
    });
    let winner = leaderboard.winner.and_then(|winner| leaderboard.report(winner));
    let untested = winner.filter(|report| report.rows == 0).map(|_| {
        let message = "no validation row has a target and a positive weight, so the models were not compared; use \
                       folds or a larger holdout";
        Note::warning("no-validation-rows", message)
    });
    leakage.into_iter().chain(no_gain).chain(untested).collect()
}

/// Moves the warnings to the front.
pub(super) fn warnings_first(notes: impl IntoIterator<Item = Note>) -> Vec<Note> {
    let mut notes = Vec::from_iter(notes);
    notes.sort_by_key(|note| !note.warning);
    notes
}
