//! Compares two stored models on a stored table.

use std::{sync::Arc, time::Duration};

use arrow_array::RecordBatch;
use dml_compute::model::{
    PredictError,
    comparison::{self, CHAMPION_TRAINING_ROWS, Contender, TRAINING_DATA, UNKNOWN_TRAINING_DATA},
};
use dml_core::{ErrorCode, Note};
use dml_net_protocol::{
    problem::Problem,
    view::{ComparisonRequest, DatasetDetails, ModelComparison, PredictOptions},
};
use dml_net_transport::memory::MemoryUse;
use dml_net_worker::{BlockingInputs, serving::LoadedModel};

use super::{model_loader::load, model_resolution::resolve_native, resolved_model::ModelSource, scan};
use crate::{
    Context,
    datasets::{dataset_record, model_input::ModelInput, model_reader::ModelReader, training_rows},
};

/// The longest search in one model's training rows, so that a huge dataset does not make the client give up.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn compute(
    cx: &Context,
    id: &str,
    request: ComparisonRequest,
) -> Result<ModelComparison, Problem> {
    let options = PredictOptions::from_comparison(&request);
    let ComparisonRequest { challenger, dataset, challenger_dataset, target, .. } = request;
    let first = PreparedModel::new(cx, id, &dataset, &options).await?;
    let second =
        PreparedModel::new(cx, &challenger, &challenger_dataset.unwrap_or(dataset), &options).await?;
    let first_overlap = first.find_overlap(cx, target.as_deref()).await;
    let second_overlap = match first.search_key() == second.search_key() {
        true => first_overlap.clone(),
        false => second.find_overlap(cx, target.as_deref()).await,
    };
    let is_identical = [&first_overlap, &second_overlap].map(|overlap| matches!(overlap, Overlap::Identical));
    let first_notes = first_overlap.notes(&first.name, CHAMPION_TRAINING_ROWS);
    let second_notes = second_overlap.notes(&second.name, TRAINING_DATA);
    let chunks = first.input.dataset.chunks.clone();
    let tallies = comparison::working_bytes(
        [first.predictor.model(), second.predictor.model()],
        first.input.dataset.rows,
    );
    let batches = scan::working_bytes(&chunks) + scan::working_bytes(&second.input.dataset.chunks);
    let memory = cx.worker.memory.reserve_toward(MemoryUse::Request, batches + tallies).await?;
    // The estimate for the batches is generous, but the tallies must fit.
    memory.grow_to(tallies).await?;
    let inputs = BlockingInputs::new(cx.worker.clone(), second.input.id);
    let scanned = scan::run_reserved(cx, first.input.id, chunks, memory, move |batches| {
        let chunks = &second.input.dataset.chunks;
        let others = chunks.iter().map(|chunk| inputs.rows(chunk, chunks.len()).map_err(PredictError::from));
        let champion = first.contender(batches, first_notes.as_deref(), is_identical[0]);
        comparison::compare(
            [champion, second.contender(others, second_notes.as_deref(), is_identical[1])],
            target.as_deref(),
        )
    });
    ModelComparison::of(scanned.await?, &options)
}

/// The overlap of a table with a model's training dataset.
#[derive(Clone)]
enum Overlap {
    /// The model is imported, or its dataset is deleted or private to another owner.
    Unknown,
    /// The search failed for this reason.
    Unchecked(String),
    Negligible,
    /// The number of training rows, and of all labeled rows.
    Rows([u64; 2]),
    Identical,
}

impl Overlap {
    /// Returns the warnings for a model. `code` is that of a table with some of its training rows.
    fn notes(self, name: &str, code: &str) -> Option<Vec<Note>> {
        let (code, rows) = match self {
            Self::Unknown => return None,
            Self::Negligible => return Some(Vec::new()),
            Self::Unchecked(reason) => {
                let message = format!(
                    "the training data of {name} cannot be searched ({reason}); check that these rows were held out"
                );
                return Some(vec![Note::warning(UNKNOWN_TRAINING_DATA, message)]);
            }
            Self::Rows([found, all]) => (code, format!("{found} of these {all} rows")),
            Self::Identical => (TRAINING_DATA, "these rows".into()),
        };
        let message = format!(
            "{name} was trained on {rows}, so its scores are optimistic and cannot show that it is better; use held-out rows"
        );
        Some(vec![Note::warning(code, message)])
    }
}

/// A model, and the table as its input.
struct PreparedModel {
    name: String,
    predictor: Arc<LoadedModel>,
    input: Arc<ModelInput>,
    trained: Option<DatasetDetails>,
}

impl PreparedModel {
    async fn new(
        cx: &Context,
        model: &str,
        dataset: &str,
        options: &PredictOptions,
    ) -> Result<Self, Problem> {
        let resolved = resolve_native(cx, model).await?;
        let trained_on = match &resolved.source {
            ModelSource::Training { snapshot, is_whole: true, .. }
                if snapshot.training.spec.ensemble.is_some() =>
            {
                let detail =
                    format!("'{model}' is an ensemble training: register it, and compare that version");
                return Err(Problem::of(ErrorCode::NotComparable, detail));
            }
            ModelSource::Training { snapshot, .. } => Some(snapshot.training.spec.problem.dataset),
            ModelSource::Registry(version) => version.lineage.dataset,
        };
        let predictor = load(cx, resolved.digest).await?;
        let reader = ModelReader::new(cx, &[&predictor]).await?.with_options(options.clone());
        let input = ModelInput::resolve(cx, dataset, &reader).await?;
        scan::check_columns(predictor.model(), &input)?;
        // The training dataset may be deleted, or private to another owner.
        let trained = match trained_on {
            Some(id) => crate::lookup::optional(dataset_record::fetch(cx, id).await)?,
            None => None,
        };
        Ok(Self { name: resolved.name(), predictor, input: Arc::new(input), trained })
    }

    /// Returns what the result of [`Self::find_overlap`] depends on.
    fn search_key(&self) -> impl PartialEq {
        let model = self.predictor.model();
        let trained_on = self.trained.as_ref().map(|trained| trained.id);
        (trained_on, self.input.id, model.required_inputs(), model.target.clone())
    }

    /// A failed search does not fail the comparison, which does not need the training dataset.
    async fn find_overlap(&self, cx: &Context, target: Option<&str>) -> Overlap {
        let Some(trained) = &self.trained else { return Overlap::Unknown };
        let table = &self.input.dataset;
        // The statistics also recognize a table whose single rows repeat too often to prove anything.
        let seems_identical =
            trained.rows == table.rows && comparison::has_same_statistics(&trained.columns, &table.columns);
        let target = target.unwrap_or(&self.predictor.model().target).into();
        let search =
            training_rows::overlap(cx, trained.id, self.predictor.clone(), self.input.clone(), target);
        match tokio::time::timeout(SEARCH_TIMEOUT, search).await {
            Ok(Ok(found)) if found.has_new_labels || !seems_identical => {
                found.rows.map_or(Overlap::Negligible, Overlap::Rows)
            }
            Ok(Err(problem)) if !seems_identical => Overlap::Unchecked(problem.detail),
            Err(_) if !seems_identical => Overlap::Unchecked("it takes too long".into()),
            Ok(_) | Err(_) => Overlap::Identical,
        }
    }

    fn contender<'a>(
        &'a self,
        chunks: impl Iterator<Item = Result<RecordBatch, PredictError>> + 'a,
        training_notes: Option<&'a [Note]>,
        is_training_data: bool,
    ) -> Contender<'a> {
        Contender {
            name: &self.name,
            predictor: &self.predictor,
            batches: Box::new(chunks.map(|chunk| self.input.valid_rows(&chunk?).map_err(PredictError::from))),
            notes: &self.input.notes,
            training_notes,
            is_training_data,
        }
    }
}
