//! Checking a stored dataset against a model, and passing its rows through one within a request.

use std::sync::Arc;

use arrow_array::RecordBatch;
use dml_compute::{
    Model, WorkError,
    model::PredictError,
    table::{TableError, canonical_text},
};
use dml_core::{Chunk, Column, ColumnType, Dataset, Digest, ErrorCode, Summary};
use dml_net_protocol::problem::Problem;
use dml_net_transport::{
    memory::{MemoryUse, Reservation},
    telemetry::trace::propagate,
};
use dml_net_worker::BlockingInputs;

use crate::{Context, datasets::model_input::ModelInput};

/// Checks that the dataset has the features that the model uses, and that no numeric feature has other text in it.
pub(crate) fn check_columns(model: &Model, input: &ModelInput) -> Result<(), Problem> {
    let dataset = &input.dataset;
    let names: Vec<&str> = dataset.columns.iter().map(|column| column.name.as_str()).collect();
    for ((_, needed), at) in model.required_inputs().into_iter().zip(model.find_inputs(&names)?) {
        let column = &dataset.columns[at];
        if let Some(remedy) = non_numeric_remedy(column).filter(|_| needed.is_numeric() && input.is_decoded())
        {
            let name = &column.name;
            let detail = format!(
                "column '{name}' contains text, but the model was trained on numeric values: {remedy}"
            );
            return Err(Problem::of(ErrorCode::WrongType, detail).at(None, Some(name)));
        }
    }
    Ok(())
}

/// Returns advice if a column's statistics show a string that is not a number. Codes such as `007.1` are numbers.
fn non_numeric_remedy(column: &Column) -> Option<String> {
    let Summary::Categories { top, strays, .. } = &column.summary else { return None };
    if let Some(strays) = strays {
        return Some(format!("fix {strays}, or leave the value empty"));
    }
    let is_number =
        |text: &str| text.trim().parse::<f64>().is_ok() || canonical_text(text, ColumnType::Float).is_some();
    let word = top.iter().find(|count| !is_number(&count.value))?;
    Some(format!("fix values such as \"{}\"", word.value))
}

/// Checks that the dataset has the columns to copy to the output.
pub(crate) fn check_kept_columns(dataset: &Dataset, keep: &[String]) -> Result<(), TableError> {
    let names: Vec<&str> = dataset.columns.iter().map(|column| column.name.as_str()).collect();
    dml_compute::table::find_kept_columns(keep, &names).map(drop)
}

/// The chunks of a dataset.
pub(crate) type Batches<'a> = &'a mut dyn Iterator<Item = Result<RecordBatch, PredictError>>;

/// Calls `consume` with the chunks of a dataset, on a blocking thread.
pub(crate) async fn run<T: Send + 'static>(
    cx: &Context,
    id: Digest,
    dataset: Arc<Dataset>,
    consume: impl FnOnce(Batches) -> Result<T, PredictError> + Send + 'static,
) -> Result<T, Problem> {
    run_on_chunks(cx, id, dataset.chunks.clone(), consume).await
}

/// Estimates the memory for decoding, predicting and storing these chunks one at a time.
pub(crate) fn working_bytes(chunks: &[Chunk]) -> u64 {
    const COPIES: u64 = 6;
    COPIES * chunks.iter().map(|chunk| chunk.bytes).max().unwrap_or(0)
}

/// Like [`run`], for some of a dataset's chunks.
pub(crate) async fn run_on_chunks<T: Send + 'static>(
    cx: &Context,
    dataset: Digest,
    chunks: Vec<Chunk>,
    consume: impl FnOnce(Batches) -> Result<T, PredictError> + Send + 'static,
) -> Result<T, Problem> {
    let memory = cx.worker.memory.reserve_toward(MemoryUse::Request, working_bytes(&chunks)).await?;
    run_reserved(cx, dataset, chunks, memory, consume).await
}

/// Like [`run_on_chunks`], with `memory` that covers [`working_bytes`] and what `consume` keeps.
pub(crate) async fn run_reserved<T: Send + 'static>(
    cx: &Context,
    dataset: Digest,
    chunks: Vec<Chunk>,
    memory: Reservation,
    consume: impl FnOnce(Batches) -> Result<T, PredictError> + Send + 'static,
) -> Result<T, Problem> {
    let inputs = BlockingInputs::new(cx.worker.clone(), dataset);
    // A client disconnect drops this future but does not stop the thread. The thread checks `request_alive`
    // before each chunk and stops once it is dropped.
    let request_alive = Arc::new(());
    let alive = Arc::downgrade(&request_alive);
    let scan = move || {
        let _memory = memory;
        consume(&mut chunks.iter().map(|chunk| match alive.strong_count() {
            0 => Err(WorkError::Unavailable("the client disconnected".into()).into()),
            _ => Ok(inputs.rows(chunk, chunks.len())?),
        }))
        .map_err(|error| inputs.explain(error))
    };
    let joined = tokio::task::spawn_blocking(propagate(scan)).await;
    drop(request_alive);
    joined.map_err(|error| Problem::internal(error.to_string()))?
}
