//! The measurement of a model's training data at registration, against which deployments report drift.

use std::sync::Arc;

use dml_compute::model::drift::{Baseline, sample_rows};
use dml_core::{Dataset, Digest};

use super::{cache::LoadedModel, scan, state::ApiState};
use crate::protocol::problem::Problem;

/// The number of sampled rows, and of the chunks that they come from.
const SAMPLE_ROWS: usize = 5_000;
const SAMPLE_CHUNKS: usize = 8;

/// The maximum size of a baseline, which is held in the memory of every db node.
const MAX_BASELINE_BYTES: usize = 32 << 10;

/// Returns the distributions of a model's features and predictions on a dataset.
pub(super) async fn measure(
    api: &ApiState,
    model: Arc<LoadedModel>,
    dataset: Digest,
) -> Result<Baseline, Problem> {
    let dataset = api.worker.dataset(dataset).await?;
    let step = dataset.chunks.len().div_ceil(SAMPLE_CHUNKS).max(1);
    let chunks: Vec<_> = dataset.chunks.iter().step_by(step).cloned().collect();
    let total: u64 = chunks.iter().map(|chunk| chunk.rows).sum();
    let fit = move |batches: scan::Batches| {
        let mut sample = Vec::new();
        for batch in batches {
            let batch = batch?;
            sample
                .push(sample_rows(&batch, (SAMPLE_ROWS * batch.num_rows()).div_ceil(total.max(1) as usize))?);
        }
        Baseline::fit(&model, &sample, MAX_BASELINE_BYTES)
    };
    scan::run(api, Arc::new(Dataset { rows: total, columns: Vec::new(), chunks }), fit).await
}
