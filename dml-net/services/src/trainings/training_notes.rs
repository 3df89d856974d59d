//! Collects the notes on the columns of a training or study.

use dml_compute::plan::internal::{Leaderboard, dataset_notes, survey_notes};
use dml_core::{Digest, Recipe, TrainingSpec};
use dml_net_protocol::{problem::Problem, view::Note};
use dml_net_worker::WorkerState;

use super::stored_report::ReportCache;

/// Returns the notes on the target and the features. `survey` is the result of the survey, if there is one.
pub(super) async fn column_notes(
    worker: &WorkerState,
    reports: &ReportCache,
    spec: &TrainingSpec,
    recipe: &Recipe,
    survey: Option<Digest>,
    leaderboard: Option<&Leaderboard>,
) -> Result<Vec<Note>, Problem> {
    let mut notes = Vec::new();
    if let Some(survey) = survey {
        notes.extend(survey_notes(spec, &*reports.survey(worker, survey).await?, leaderboard));
    }
    // Only a study has no leaderboard. One of recipe 1 never reserved rows, however many it had.
    if leaderboard.is_none() && !recipe.is_nested && recipe.provenance().has_recipe {
        let message = if recipe.fold_column.is_some() {
            "the given validation rows both choose and score the best trial, so its score is somewhat optimistic"
        } else {
            "there are too few rows to reserve any, so the expected score is optimistic"
        };
        notes.push(Note::info("no-reserved-rows", message));
    }
    // A training stays visible when its dataset is deleted or unreachable.
    if let Ok(dataset) = worker.dataset(spec.problem.dataset).await {
        notes.extend(dataset_notes(&dataset, spec, recipe));
    }
    Ok(notes)
}
