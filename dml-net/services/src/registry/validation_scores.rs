//! The out-of-sample predictions of a trained model, from the models of its validation splits.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dml_compute::{
    WorkError,
    engine::{HeldOut, Selection},
    model::{PredictError, drift::Validation},
};
use dml_core::{Digest, training::TrainingSpec};
use dml_net_protocol::problem::Problem;
use dml_net_transport::memory::MemoryUse;
use dml_net_worker::{BlockingInputs, serving::LoadedModel};

use crate::{
    Context,
    models::{model_loader::load, scan},
    trainings::training_status::TrainingSnapshot,
};

/// The most test rows of one split that are predicted.
const ROWS_PER_SPLIT: usize = 2000;

/// The time after which no further split is predicted.
const TIME_LIMIT: Duration = Duration::from_secs(2);

/// A model's training, and its index in that. The ensemble of all models of an ensemble training has none.
pub(crate) struct Trained(pub(crate) Arc<TrainingSnapshot>, pub(crate) Option<usize>);

pub(super) async fn measure(
    cx: &Context,
    model: &Arc<LoadedModel>,
    trained: &Trained,
) -> Result<Validation, Problem> {
    let Trained(snapshot, index) = trained;
    let spec = &snapshot.training.spec;
    let mut validation = Validation::default();
    let members = match *index {
        Some(index) => {
            let assessment = snapshot.leaderboard(cx).await?.assessment(index);
            let permutation = assessment.and_then(|assessment| assessment.evaluation.permutation.as_ref());
            validation.importance = permutation.map(|permutation| permutation.worse.clone());
            members(cx, snapshot, index).await?
        }
        None => vec![(0, 1.0)],
    };
    let dataset = cx.dataset(spec.problem.dataset).await?;
    let bytes = scan::working_bytes(&dataset.chunks);
    let started = Instant::now();
    for (at, split) in spec.validation_splits().into_iter().enumerate() {
        let table = dataset.clone();
        let problem = spec.problem.clone();
        let classes = model.model().classes.clone();
        let read = move |inputs: &BlockingInputs| {
            HeldOut::read(table, problem, &split, &classes, ROWS_PER_SPLIT, inputs)
        };
        let rows = Arc::new(run(cx, spec.problem.dataset, bytes, read).await?);
        let mut scores = Vec::new();
        for &(member, weight) in &members {
            let fitted = match index {
                Some(_) => {
                    load(cx, result(snapshot, TrainingSpec::fit_id(snapshot.id, member as usize, at))?)
                        .await?
                }
                // None of its members was trained on the test rows.
                None => model.clone(),
            };
            let rows = rows.clone();
            let predict = move |inputs: &BlockingInputs| rows.scores(&*fitted, inputs);
            scores.push((run(cx, spec.problem.dataset, bytes, predict).await?, weight));
        }
        validation.scores.extend(rows.mean(&scores, &model.model().classes));
        if started.elapsed() > TIME_LIMIT {
            break;
        }
    }
    Ok(validation)
}

/// Returns the indices and weights of the models that a model consists of.
async fn members(
    cx: &Context,
    snapshot: &TrainingSnapshot,
    index: usize,
) -> Result<Vec<(u32, f64)>, Problem> {
    let spec = &snapshot.training.spec;
    let Some(selection) = spec.selection_id(snapshot.id).filter(|_| spec.ensemble_index() == Some(index))
    else {
        return Ok(vec![(index as u32, 1.0)]);
    };
    let selection = cx.worker.blob(result(snapshot, selection)?).await?;
    Ok(Selection::from_json(&selection).map_err(PredictError::from)?.weights)
}

fn result(snapshot: &TrainingSnapshot, job: Digest) -> Result<Digest, Problem> {
    snapshot
        .job(&job)
        .and_then(|job| job.result())
        .ok_or_else(|| Problem::internal("a validation job has no result"))
}

/// Reads a dataset on a blocking thread, with `bytes` of the memory budget.
async fn run<T: Send + 'static>(
    cx: &Context,
    dataset: Digest,
    bytes: u64,
    work: impl FnOnce(&BlockingInputs) -> Result<T, WorkError> + Send + 'static,
) -> Result<T, Problem> {
    let _memory = cx.worker.memory.reserve_toward(MemoryUse::Request, bytes).await?;
    let inputs = BlockingInputs::new(cx.worker.clone(), dataset);
    let joined =
        tokio::task::spawn_blocking(move || work(&inputs).map_err(|error| inputs.explain(error))).await;
    joined.map_err(|error| Problem::internal(error.to_string()))?
}
