//! The search for a model's training rows in a table, which accompanies every score on a stored table.

use std::{sync::Arc, time::Duration};

use dml_compute::{
    engine::HoldoutFit,
    model::comparison::{
        RowOverlap, TRAINING_DATA, VALIDATION_ROWS, has_same_statistics, unknown_training_data,
        unsearched_training_data,
    },
};
use dml_core::Note;
use dml_net_protocol::{problem::Problem, view::DatasetView};
use dml_net_worker::serving::LoadedModel;

use super::{
    model_resolution::resolve,
    resolved_model::{ModelSource, ResolvedModel},
};
use crate::{
    Context,
    datasets::{dataset_record, model_input::ModelInput, training_rows},
    lookup::optional,
};

/// The longest search in one model's training rows, so that a huge dataset does not make the client give up.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);

/// The longest that a score waits for its searches. Released clients give up on it after a minute.
const SCORE_TIMEOUT: Duration = Duration::from_secs(15);

/// The overlap of a table with a model's training dataset.
#[derive(Clone)]
pub(super) enum Overlap {
    /// The model is imported, or its dataset is deleted or private to another owner.
    Unknown,
    /// The search failed for this reason.
    Unchecked(String),
    Negligible,
    /// The number of training rows, and of all labeled rows.
    Rows([u64; 2]),
    Identical,
}

/// A model, its training dataset, and the table as its input.
pub(super) struct TrainingSearch {
    predictor: Arc<LoadedModel>,
    input: Arc<ModelInput>,
    trained: Option<DatasetView>,
}

impl TrainingSearch {
    pub(super) async fn new(
        cx: &Context,
        resolved: &ResolvedModel,
        predictor: Arc<LoadedModel>,
        input: Arc<ModelInput>,
    ) -> Result<Self, Problem> {
        // The training dataset may be deleted, or private to another owner.
        let trained = match resolved.training_dataset() {
            Some(id) => optional(dataset_record::fetch(cx, id).await)?,
            None => None,
        };
        Ok(Self { predictor, input, trained })
    }

    /// Returns what the result of [`Self::find_overlap`] depends on.
    pub(super) fn key(&self) -> impl PartialEq {
        let model = self.predictor.model();
        let trained_on = self.trained.as_ref().map(|trained| trained.id);
        (trained_on, self.input.id, model.required_inputs(), model.target.clone())
    }

    /// A failed search does not fail the scores, which do not need the training dataset.
    pub(super) async fn find_overlap(&self, cx: &Context, target: Option<&str>) -> Overlap {
        let Some(trained) = &self.trained else { return Overlap::Unknown };
        let table = &self.input.dataset;
        // The statistics also recognize a table whose single rows repeat too often to prove anything.
        let seems_identical =
            trained.rows == table.rows && has_same_statistics(&trained.columns, &table.columns);
        match self.search(cx, trained, target, None).await {
            Ok(found) if found.has_new_labels || !seems_identical => {
                found.rows.map_or(Overlap::Negligible, Overlap::Rows)
            }
            Err(reason) if !seems_identical => Overlap::Unchecked(reason),
            Ok(_) | Err(_) => Overlap::Identical,
        }
    }

    /// Returns the overlap with the rows to which the model was fitted, unless those are the whole dataset or unknown.
    async fn find_fitted_rows(&self, cx: &Context, resolved: &ResolvedModel) -> Option<RowOverlap> {
        let snapshot = match &resolved.source {
            ModelSource::Training { snapshot, .. } => snapshot.clone(),
            ModelSource::Registry(version) => {
                let origin = resolve(cx, &version.lineage.model?.to_string()).await.ok()?;
                let ModelSource::Training { snapshot, .. } = &origin.source else { return None };
                snapshot.clone()
            }
        };
        let holdout = HoldoutFit::of(&snapshot.training.spec, self.predictor.model())?;
        self.search(cx, self.trained.as_ref()?, None, Some(holdout)).await.ok()
    }

    async fn search(
        &self,
        cx: &Context,
        trained: &DatasetView,
        target: Option<&str>,
        holdout: Option<HoldoutFit>,
    ) -> Result<RowOverlap, String> {
        let target = target.unwrap_or(&self.predictor.model().target).into();
        let search = training_rows::overlap(
            cx,
            trained.id,
            self.predictor.clone(),
            self.input.clone(),
            target,
            holdout,
        );
        match tokio::time::timeout(SEARCH_TIMEOUT, search).await {
            Ok(found) => found.map_err(|problem| problem.detail),
            Err(_) => Err("it takes too long".into()),
        }
    }
}

/// Returns the note for a model's scores on `input`, unless its rows are known to be held out.
pub(super) async fn score_note(
    cx: &Context,
    resolved: &ResolvedModel,
    predictor: Arc<LoadedModel>,
    input: Arc<ModelInput>,
) -> Option<Note> {
    let note = tokio::time::timeout(SCORE_TIMEOUT, find_score_note(cx, resolved, predictor, input)).await;
    note.unwrap_or_else(|_| Some(unsearched_training_data(&resolved.name(), "it takes too long")))
}

async fn find_score_note(
    cx: &Context,
    resolved: &ResolvedModel,
    predictor: Arc<LoadedModel>,
    input: Arc<ModelInput>,
) -> Option<Note> {
    if !predictor.model().capabilities().predicts_training_rows {
        return None;
    }
    let name = resolved.name();
    let search = match TrainingSearch::new(cx, resolved, predictor, input).await {
        Ok(search) => search,
        Err(problem) => return Some(unsearched_training_data(&name, &problem.detail)),
    };
    let finding = match search.find_overlap(cx, None).await {
        Overlap::Negligible => return None,
        Overlap::Unknown => {
            return Some(unknown_training_data(&name, search.predictor.model(), search.input.dataset.rows));
        }
        Overlap::Unchecked(reason) => return Some(unsearched_training_data(&name, &reason)),
        Overlap::Identical => format!("these rows are the training table of {name}"),
        Overlap::Rows([found, all]) => match search.find_fitted_rows(cx, resolved).await {
            None => format!("{name} was trained on {found} of these {all} rows"),
            // A few matches with the fitted rows are chance, unless they are most of what was found.
            Some(fitted) if fitted.rows.is_none() && fitted.matches * 2 < found => {
                let message = format!(
                    "{} of these {all} rows are validation rows of {name}: it was not fitted to them, but they may \
                     have selected it",
                    found - fitted.matches
                );
                return Some(Note::info(VALIDATION_ROWS, message));
            }
            Some(fitted) => format!(
                "{found} of these {all} rows are in the training table of {name}, which was fitted to {} of them",
                fitted.matches.min(found)
            ),
        },
    };
    Some(Note::warning(TRAINING_DATA, format!("{finding}, so its scores are optimistic; use held-out rows")))
}
