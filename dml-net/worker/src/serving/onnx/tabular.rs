//! Gives a tabular ONNX model the interface of DML's own, for evaluation, thresholds and prediction without a deployment.

use std::sync::{Arc, LazyLock, mpsc};

use arrow_array::{RecordBatch, cast::AsArray};
use axum::body::Bytes;
use dml_compute::{Model, Scores, metrics::DecisionThreshold};
use dml_core::{ErrorCode, Note};
use dml_net_protocol::problem::Problem;
use dml_net_transport::memory::{MemoryBudget, MemoryUse};
use tokio::runtime::{Builder, Runtime};

use super::{LoadError, OnnxModel, OnnxOptions, host_bytes};
use crate::serving::LoadedModel;

/// The difference up to which two probabilities in single precision are tied.
const TIE: f64 = 1e-6;

/// Drives the hosts of synchronous callers, who may be blocking the only thread of their own runtime.
static RUNTIME: LazyLock<std::io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build());

impl From<LoadError> for Problem {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::Unsupported(why) => Self::of(ErrorCode::NoOnnxRuntime, why),
            LoadError::Invalid(why) => Self::of(ErrorCode::BadModel, why),
        }
    }
}

/// Loads a model in a host of its own, and also returns its warnings. Loading and scoring block.
#[doc(hidden)]
pub fn load_predictor(
    options: OnnxOptions,
    budget: Option<MemoryBudget>,
    file: Bytes,
) -> Result<(LoadedModel, Vec<Note>), Problem> {
    let onnx = Arc::new(block_on(async move {
        let bytes = host_bytes(file.len() as u64);
        let memory = match budget {
            Some(budget) => budget.reserve_toward(MemoryUse::Cache, bytes).await?,
            None => MemoryBudget::new(bytes).reservation(MemoryUse::Model),
        };
        OnnxModel::load(&options, 1, file, memory).await.map_err(Problem::from)
    })?);
    let model = onnx.signature.tabular.clone().map_err(|why| {
        let detail = format!(
            "only a deployment can run this ONNX model, because {why}: use `dml deploy MODEL --name NAME`, then \
             `dml task submit` or /v1/deployments/NAME/predict"
        );
        Problem::of(ErrorCode::ImportedModel, detail)
    })?;
    let signature = onnx.signature.columns.as_deref().cloned().unwrap_or_default();
    let notes = onnx.notes.clone();
    let described = model.clone();
    let score = move |rows: RecordBatch| -> Result<Scores, String> {
        let onnx = Arc::clone(&onnx);
        let predicted =
            block_on(async move { onnx.predict_rows(&rows).await }).map_err(|problem| problem.detail)?;
        let scores = described.scores_of(&predicted).map_err(|error| error.to_string())?;
        check_labels(&described, &predicted, &scores)?;
        Ok(scores)
    };
    Ok((LoadedModel::external(model, signature, Box::new(score)), notes))
}

/// Fails if the graph's labels, which a deployment returns, are not those that follow from its probabilities.
pub(crate) fn check_labels(model: &Model, predicted: &RecordBatch, scores: &Scores) -> Result<(), String> {
    let Scores::Probabilities(probabilities) = scores else { return Ok(()) };
    let derived = model.output(scores);
    let labels = predicted.column(0).as_string::<i32>().iter().zip(derived.column(0).as_string::<i32>());
    for (row, (own, derived)) in labels.enumerate().filter(|(_, (own, derived))| own != derived) {
        let probability = |label: Option<&str>| {
            let class = model.classes.iter().position(|class| Some(class.as_str()) == label)?;
            Some(probabilities[(row, class)])
        };
        if probability(own).zip(probability(derived)).is_none_or(|(a, b)| (a - b).abs() > TIE) {
            return Err(
                "the graph's label is not always its most probable class: deploy it to get its labels, or \
                        declare its probabilities as `output` to use those"
                    .into(),
            );
        }
    }
    Ok(())
}

/// Replaces the labels of a binary classifier's predictions with those at a threshold.
pub(crate) fn apply_threshold(
    model: &Model,
    predicted: RecordBatch,
    threshold: DecisionThreshold,
) -> Result<RecordBatch, Problem> {
    if predicted.num_rows() == 0 {
        return Ok(predicted);
    }
    let scores = model
        .scores_of(&predicted)
        .map_err(|error| Problem::of(ErrorCode::InferenceFailed, error.to_string()))?;
    Ok(model.output_with_threshold(&scores, Some(threshold)))
}

pub(crate) fn block_on<T: Send + 'static>(
    future: impl Future<Output = Result<T, Problem>> + Send + 'static,
) -> Result<T, Problem> {
    let runtime = RUNTIME.as_ref().map_err(|error| Problem::internal(error.to_string()))?;
    let (sender, receiver) = mpsc::channel();
    runtime.spawn(async move { sender.send(future.await).is_ok() });
    receiver.recv().map_err(|_| Problem::internal("the run of an ONNX model panicked"))?
}
