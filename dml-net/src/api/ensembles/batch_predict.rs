//! A whole table predicted by an ensemble: by the same members with the same weights from its first row to its last.

use std::{sync::Arc, time::Duration};

use axum::{
    body::Body,
    http::{HeaderMap, header},
    response::Response as HttpResponse,
};
use dml_compute::{ensemble::combine, model::PredictError};
use dml_core::{Method, dataset::Chunk, record::Kind};
use futures_util::{StreamExt, stream};

use super::{AvailableMembers, ResolvedEnsemble, answer};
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

/// How often, and after which pauses, the weights of a stacked ensemble are asked for before a table is predicted without.
const LOOKS: usize = 30;
const LOOK: Duration = Duration::from_secs(2);

/// How many chunks are predicted at the same time, for one table.
const AHEAD: usize = 2;

impl ResolvedEnsemble {
    /// The predictions come as they are made, as CSV or NDJSON.
    pub(super) async fn predict_all(
        &self,
        api: &ApiState,
        dataset: &str,
        headers: &HeaderMap,
    ) -> Result<HttpResponse, Problem> {
        let kind = negotiate(headers, &["text/csv", NDJSON])?.to_string();
        let form = TableFormat::of(&kind);
        let id = resolve_id(api, Kind::Dataset, dataset).await?;
        let dataset = api.worker.dataset(id).await?;
        let (members, errors) = self.members(api).await?;
        for member in &members {
            check_columns(member.model.model(), &dataset)?;
        }
        let mut assembled = self.evaluate(api, members.clone(), errors.clone()).await;
        for _ in 0..LOOKS {
            if assembled.view.quality.is_some() || self.ensemble.method != Method::Stacking {
                break;
            }
            // How much each member counts is still being found out.
            tokio::time::sleep(LOOK).await;
            assembled = self.evaluate(api, members.clone(), errors.clone()).await;
        }
        let AvailableMembers { view, members } = assembled;
        let (inputs, method) = (BlockingInputs::new(api.worker.clone()), view.method);
        let weights: Vec<f64> = view.members.iter().map(|member| member.weight).collect();
        let count = dataset.chunks.len();
        let predict = move |chunk: &Chunk, is_first: bool| -> Result<Vec<u8>, Problem> {
            let batch = inputs.rows(chunk, count).map_err(PredictError::from)?;
            let each = members.iter().map(|member| member.model.scores(&batch));
            let each = each.collect::<Result<Vec<_>, _>>()?;
            let together = combine(method, &weights, &each.iter().collect::<Vec<_>>());
            let (Some(together), Some(first)) = (together, members.first()) else {
                return Err(Problem::internal("the members of the ensemble do not fit together"));
            };
            let mut out = Vec::new();
            form.write(&first.model.model().output(&together), is_first, &mut out)?;
            Ok(out)
        };
        let predict = Arc::new(predict);
        let part = move |(place, chunk): (usize, Chunk)| {
            let predict = predict.clone();
            // In a task of its own: it keeps neither a turn nor a thread while nobody reads.
            let part = tokio::spawn(propagate_async(async move {
                let turn = LARGE_REQUEST_PERMITS.acquire().await;
                let predict = move || {
                    let _turn = turn;
                    predict(&chunk, place == 0)
                };
                tokio::task::spawn_blocking(propagate(predict)).await.map_err(internal_error)?
            }));
            async move {
                let part = part.await.map_err(internal_error).flatten();
                part.inspect_err(|why| tracing::warn!(%why, "the predictions of an ensemble break off"))
            }
        };
        let parts = stream::iter(dataset.chunks.clone().into_iter().enumerate()).map(part).buffered(AHEAD);
        Ok(answer(([(header::CONTENT_TYPE, kind)], Body::from_stream(parts)), &view))
    }
}
