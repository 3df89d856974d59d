//! Predicts a whole dataset with an ensemble, using the same members and weights for every row.

use std::{sync::Arc, time::Duration};

use arrow_array::RecordBatch;
use axum::{
    body::Body,
    http::{HeaderMap, header},
    response::Response as HttpResponse,
};
use dml_compute::{
    ensemble::combine,
    model::PredictError,
    table::{OutputFormat, TableWriter},
};
use dml_core::{Method, dataset::Chunk, record::RecordKind};
use futures_util::{Stream, StreamExt, stream};

use super::{AvailableMembers, ResolvedEnsemble, respond};
use crate::{
    api::{
        datasets::internal_error,
        download::{apply_options, negotiate_format},
        lookup::resolve_id,
        rows_body::LARGE_REQUEST_PERMITS,
        scan::{check_columns, check_kept_columns},
        state::ApiState,
    },
    protocol::{problem::Problem, view::DownloadOptions},
    telemetry::trace::{propagate, propagate_async},
    worker::BlockingInputs,
};

/// Number of times to poll for the stacking weights before falling back to uniform weights.
const MAX_WEIGHT_POLLS: usize = 30;
const WEIGHT_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Number of chunks that one request predicts concurrently.
const CHUNK_CONCURRENCY: usize = 2;

impl ResolvedEnsemble {
    /// Streams the predictions for a dataset in the negotiated format.
    pub(super) async fn predict_all(
        &self,
        api: &ApiState,
        dataset: &str,
        options: DownloadOptions,
        headers: &HeaderMap,
    ) -> Result<HttpResponse, Problem> {
        let format = negotiate_format(headers, OutputFormat::Csv)?;
        let id = resolve_id(api, RecordKind::Dataset, dataset).await?;
        let dataset = api.worker.dataset(id).await?;
        check_kept_columns(&dataset, &options.keep)?;
        let (members, errors) = self.load_members(api).await?;
        for member in &members {
            check_columns(member.model.model(), &dataset)?;
        }
        let mut available = self.evaluate(api, members.clone(), errors.clone()).await;
        for _ in 0..MAX_WEIGHT_POLLS {
            if available.view.quality.is_some() || self.ensemble.method != Method::Stacking {
                break;
            }
            // The stacking weights are still being computed.
            tokio::time::sleep(WEIGHT_POLL_INTERVAL).await;
            available = self.evaluate(api, members.clone(), errors.clone()).await;
        }
        let AvailableMembers { view, members } = available;
        let inputs = BlockingInputs::new(api.worker.clone());
        let method = view.method;
        let weights: Vec<f64> = view.members.iter().map(|member| member.weight).collect();
        let chunk_count = dataset.chunks.len();
        let predict = move |chunk: &Chunk| -> Result<RecordBatch, Problem> {
            let batch = inputs.rows(chunk, chunk_count).map_err(PredictError::from)?;
            let all_scores = members.iter().map(|member| member.model.scores(&batch));
            let all_scores = all_scores.collect::<Result<Vec<_>, _>>()?;
            let combined = combine(method, &weights, &all_scores.iter().collect::<Vec<_>>());
            let (Some(combined), Some(first)) = (combined, members.first()) else {
                return Err(Problem::internal("the ensemble members have incompatible outputs"));
            };
            Ok(apply_options(&options, &[batch], &first.model.model().output(&combined))?)
        };
        let predict = Arc::new(predict);
        let part = move |chunk: Chunk| {
            let predict = predict.clone();
            // Spawn a task, so that the chunk finishes and releases its permit and thread even if the client
            // stops reading.
            let part = tokio::spawn(propagate_async(async move {
                let permit = LARGE_REQUEST_PERMITS.acquire().await;
                let predict = move || {
                    let _permit = permit;
                    predict(&chunk)
                };
                tokio::task::spawn_blocking(propagate(predict)).await.map_err(internal_error)?
            }));
            async move {
                let part = part.await.map_err(internal_error).flatten();
                part.inspect_err(|why| tracing::warn!(%why, "ensemble prediction stream aborted"))
            }
        };
        let parts = stream::iter(dataset.chunks.clone()).map(part).buffered(CHUNK_CONCURRENCY);
        let body = Body::from_stream(encode(parts, format));
        Ok(respond(([(header::CONTENT_TYPE, format.media_type())], body), &view))
    }
}

/// Encodes a stream of chunks as one table.
fn encode(
    chunks: impl Stream<Item = Result<RecordBatch, Problem>> + Send + 'static,
    format: OutputFormat,
) -> impl Stream<Item = Result<Vec<u8>, Problem>> + Send + 'static {
    stream::try_unfold(Some((chunks.boxed(), TableWriter::new(format))), async |state| {
        let Some((mut chunks, mut writer)) = state else { return Ok(None) };
        let Some(chunk) = chunks.next().await.transpose()? else { return Ok(Some((writer.finish()?, None))) };
        let write = move || Ok(Some((writer.write(&chunk)?, Some((chunks, writer)))));
        tokio::task::spawn_blocking(write).await.map_err(internal_error)?
    })
}
