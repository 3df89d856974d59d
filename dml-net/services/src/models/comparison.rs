//! Compares two stored models on a stored table.

use std::sync::Arc;

use arrow_array::RecordBatch;
use dml_compute::model::{
    PredictError,
    comparison::{self, Contender},
};
use dml_core::ErrorCode;
use dml_net_protocol::{
    problem::Problem,
    view::{ComparisonRequest, ModelComparison, PredictOptions},
};
use dml_net_transport::memory::MemoryUse;
use dml_net_worker::{BlockingInputs, serving::LoadedModel};

use super::{model_loader::load, model_resolution::resolve_native, resolved_model::ModelSource, scan};
use crate::{
    Context,
    datasets::{dataset_record, model_input::ModelInput, model_reader::ModelReader},
};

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
        comparison::compare([first.contender(batches), second.contender(others)], target.as_deref())
    });
    ModelComparison::of(scanned.await?, &options)
}

/// A model, and the table as its input.
struct PreparedModel {
    name: String,
    predictor: Arc<LoadedModel>,
    input: ModelInput,
    is_training_data: Option<bool>,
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
        let is_training_data = trained.map(|trained| {
            trained.rows == input.dataset.rows
                && comparison::has_same_statistics(&trained.columns, &input.dataset.columns)
        });
        Ok(Self { name: resolved.name(), predictor, input, is_training_data })
    }

    fn contender<'a>(
        &'a self,
        chunks: impl Iterator<Item = Result<RecordBatch, PredictError>> + 'a,
    ) -> Contender<'a> {
        Contender {
            name: &self.name,
            predictor: &self.predictor,
            batches: Box::new(chunks.map(|chunk| self.input.valid_rows(&chunk?).map_err(PredictError::from))),
            notes: &self.input.notes,
            is_training_data: self.is_training_data,
        }
    }
}
