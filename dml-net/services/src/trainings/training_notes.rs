//! Collects the notes on the columns of a training or study.

use dml_compute::plan::internal::{dataset_notes, group_note};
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
    let mut notes = Vec::new();
    if let Some(survey) = survey {
        let survey = reports.survey_notes(worker, survey).await?;
        notes.extend_from_slice(&survey.notes);
        notes.extend(group_note(spec, survey.groups));
    }
    // A training stays visible when its dataset is deleted or unreachable.
    if let Ok(dataset) = worker.dataset(spec.problem.dataset).await {
        notes.extend(dataset_notes(&dataset, spec, recipe));
    }
    Ok(notes)
}
