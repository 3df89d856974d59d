//! Predicts a whole dataset with an ensemble, using the same members and weights for every row.

use std::{sync::Arc, time::Duration};

use axum::{
    body::Body,
    http::{HeaderMap, header},
    response::Response as HttpResponse,
};
use dml_compute::{ensemble::combine, model::PredictError};
use dml_core::{Method, dataset::Chunk, record::RecordKind};
use futures_util::{StreamExt, stream};

use super::{AvailableMembers, ResolvedEnsemble, respond};
use crate::{
    api::{
        datasets::internal_error,
        lookup::resolve_id,
        models::LARGE_REQUEST_PERMITS,
        negotiation::negotiate,
        predictions::check_columns,
        state::ApiState,
        table_body::{NDJSON, TableFormat},
    },
    protocol::problem::Problem,
    telemetry::trace::{propagate, propagate_async},
    worker::BlockingInputs,
};

/// Number of times to poll for the stacking weights before falling back to uniform weights.
const MAX_WEIGHT_POLLS: usize = 30;
const WEIGHT_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Number of chunks that one request predicts concurrently.
const CHUNK_CONCURRENCY: usize = 2;

impl ResolvedEnsemble {
    /// Streams the predictions for a dataset as CSV or NDJSON.
    pub(super) async fn predict_all(
        &self,
        api: &ApiState,
        dataset: &str,
        headers: &HeaderMap,
    ) -> Result<HttpResponse, Problem> {
        let media_type = negotiate(headers, &["text/csv", NDJSON])?.to_string();
        let format = TableFormat::from_media_type(&media_type);
        let id = resolve_id(api, RecordKind::Dataset, dataset).await?;
        let dataset = api.worker.dataset(id).await?;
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
        let predict = move |chunk: &Chunk, is_first: bool| -> Result<Vec<u8>, Problem> {
            let batch = inputs.rows(chunk, chunk_count).map_err(PredictError::from)?;
            let all_scores = members.iter().map(|member| member.model.scores(&batch));
            let all_scores = all_scores.collect::<Result<Vec<_>, _>>()?;
            let combined = combine(method, &weights, &all_scores.iter().collect::<Vec<_>>());
            let (Some(combined), Some(first)) = (combined, members.first()) else {
                return Err(Problem::internal("the ensemble members have incompatible outputs"));
            };
            let mut out = Vec::new();
            format.write(&first.model.model().output(&combined), is_first, &mut out)?;
            Ok(out)
        };
        let predict = Arc::new(predict);
        let part = move |(index, chunk): (usize, Chunk)| {
            let predict = predict.clone();
            // Spawn a task, so that the chunk finishes and releases its permit and thread even if the client
            // stops reading.
            let part = tokio::spawn(propagate_async(async move {
                let permit = LARGE_REQUEST_PERMITS.acquire().await;
                let predict = move || {
                    let _permit = permit;
                    predict(&chunk, index == 0)
                };
                tokio::task::spawn_blocking(propagate(predict)).await.map_err(internal_error)?
            }));
            async move {
                let part = part.await.map_err(internal_error).flatten();
                part.inspect_err(|why| tracing::warn!(%why, "ensemble prediction stream aborted"))
            }
        };
        let parts = stream::iter(dataset.chunks.clone().into_iter().enumerate())
            .map(part)
            .buffered(CHUNK_CONCURRENCY);
        Ok(respond(([(header::CONTENT_TYPE, media_type)], Body::from_stream(parts)), &view))
    }
}
