//! The measurement of a model's training data at registration, against which deployments report drift.

use std::{
    ops::RangeInclusive,
    sync::Arc,
    time::{Duration, Instant},
};

use arrow_array::RecordBatch;
use dml_compute::model::{
    PredictError,
    drift::{Baseline, Validation, sample_rows},
};
use dml_core::Digest;
use dml_net_protocol::problem::Problem;
use dml_net_worker::serving::LoadedModel;

pub(crate) use super::validation_scores::Trained;
use crate::{Context, lookup::is_outage, models::scan};

/// The number of sampled rows. Within this range, it is as many as the model predicts in [`SAMPLE_TIME`].
const SAMPLE_ROWS: RangeInclusive<usize> = 1_000..=5_000;
const SAMPLE_TIME: Duration = Duration::from_secs(2);

/// The number of rows on which the model's speed is measured.
const TIMED_ROWS: usize = 32;

/// The number of chunks that the sample comes from. Fewer would leave gaps in the values of a sorted table.
const SAMPLE_CHUNKS: usize = 64;

/// The maximum size of a baseline, which is held in the memory of every db node.
const MAX_BASELINE_BYTES: usize = 32 << 10;

/// Returns the distributions of a model's features and predictions on a dataset.
pub(crate) async fn measure(
    cx: &Context,
    model: Arc<LoadedModel>,
    id: Digest,
    trained: Option<&Trained>,
) -> Result<Baseline, Problem> {
    let mut rows = sample(cx, id).await?;
    let mut validation = Validation::default();
    let can_predict_rows = model.model().capabilities().predicts_training_rows;
    if let Some(trained) = trained.filter(|_| can_predict_rows) {
        match super::validation_scores::measure(cx, &model, trained).await {
            Ok(measured) => validation = measured,
            Err(error) if is_outage(&error) => return Err(error),
            Err(error) => tracing::warn!(%error, "the baseline for drift lacks out-of-sample predictions"),
        }
    }
    let fit = move || -> Result<Baseline, PredictError> {
        let started = Instant::now();
        if let Some(batch) = rows.first().filter(|_| can_predict_rows) {
            model.scores(&sample_rows(batch, TIMED_ROWS)?)?;
        }
        let affordable = SAMPLE_TIME.div_duration_f64(started.elapsed()) * TIMED_ROWS as f64;
        let size = (affordable as usize).clamp(*SAMPLE_ROWS.start(), *SAMPLE_ROWS.end());
        let total: usize = rows.iter().map(RecordBatch::num_rows).sum();
        for batch in &mut rows {
            *batch = sample_rows(batch, (size * batch.num_rows()).div_ceil(total.max(1)))?;
        }
        Baseline::fit_validated(&model, &rows, validation, MAX_BASELINE_BYTES)
    };
    Ok(tokio::task::spawn_blocking(fit).await.map_err(|error| Problem::internal(error.to_string()))??)
}

/// Returns a random sample of a dataset's rows.
async fn sample(cx: &Context, id: Digest) -> Result<Vec<RecordBatch>, Problem> {
    let dataset = cx.dataset(id).await?;
    let count = dataset.chunks.len().min(SAMPLE_CHUNKS);
    let position = |n: usize| n * (dataset.chunks.len() - 1) / (count - 1).max(1);
    let chunks: Vec<_> = (0..count).map(|n| &dataset.chunks[position(n)]).cloned().collect();
    let total: u64 = chunks.iter().map(|chunk| chunk.rows).sum();
    let draw = move |batches: scan::Batches| {
        let mut sample = Vec::new();
        for batch in batches {
            let batch = batch?;
            sample.push(sample_rows(
                &batch,
                (SAMPLE_ROWS.end() * batch.num_rows()).div_ceil(total.max(1) as usize),
            )?);
        }
        Ok(sample)
    };
    scan::run_on_chunks(cx, id, chunks, draw).await
}
