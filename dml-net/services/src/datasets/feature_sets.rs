//! Applying a model's feature set to a stored dataset of raw rows.

use std::sync::Arc;

use dml_compute::table::BadRows;
use dml_core::{Dataset, Digest, Scope};
use dml_net_client::client::{BatchSink, upload_batches};
use dml_net_protocol::problem::Problem;
use dml_net_sql::FeatureTransform;
use dml_net_worker::BlockingInputs;
use futures_util::{StreamExt, TryStreamExt, stream::BoxStream};

use super::import::TableImport;
use crate::{Context, byte_stream::truncated, idempotency::IdempotencyKey};

/// Returns the dataset with the features of the dataset `id`, which is that one itself if it already has them.
pub(crate) async fn derive(
    cx: &Context,
    transform: Arc<FeatureTransform>,
    id: Digest,
    bad_rows: BadRows,
) -> Result<Digest, Problem> {
    let raw: Arc<Dataset> = cx.dataset(id).await?;
    if transform.is_applied(raw.columns.iter().map(|column| column.name.as_str()))? {
        return Ok(id);
    }
    // This creates a dataset, even on a route that otherwise only reads.
    cx.user.require(Scope::Write)?;
    let inputs = BlockingInputs::new(cx.worker.clone(), id);
    let produce = move |sink: BatchSink<'_>| {
        let mut rows_before = 0;
        raw.chunks.iter().try_for_each(|chunk| {
            let rows = inputs.rows(chunk, raw.chunks.len()).map_err(|error| inputs.explain(error))?;
            transform.apply_in_slices(&rows, &mut rows_before, bad_rows, sink)
        })
    };
    let import = TableImport::default();
    let key = IdempotencyKey::default();
    let upload = |chunks: BoxStream<'static, Result<_, _>>| {
        import.of_bytes(cx, chunks.map_err(|_| truncated()).boxed(), false, &key)
    };
    Ok(upload_batches(produce, upload).await?.id)
}
