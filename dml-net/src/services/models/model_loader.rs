//! Loads models for prediction and caches them.

use std::sync::Arc;

use axum::body::Bytes;
use dml_compute::{Model, WorkError};
use dml_core::Digest;
use dml_net_protocol::problem::Problem;

use crate::services::{Context, cache::LoadedModel};

/// The size in bytes up to which using a model costs less than moving to a blocking thread.
pub(crate) const SMALL_MODEL_BYTES: usize = 64 << 10;

/// Returns the decoded model, from the cache or from a db node.
pub(crate) async fn load(cx: &Context, digest: Digest) -> Result<Arc<LoadedModel>, Problem> {
    if let Some(model) = cx.cache.model(&digest) {
        return Ok(model);
    }
    let bytes = cx.worker.blob(digest).await?;
    decode_and_cache(cx, digest, bytes).await.map_err(|error| Problem::internal(error.to_string()))
}

/// Decodes a model and adds it to the cache.
pub(crate) async fn decode_and_cache(
    cx: &Context,
    digest: Digest,
    bytes: Bytes,
) -> Result<Arc<LoadedModel>, WorkError> {
    let engine = cx.worker.engine.clone();
    let size = bytes.len();
    let decode = move || LoadedModel::new(Box::new(Model::from_bytes(&bytes)?), engine.registry());
    let model = if size <= SMALL_MODEL_BYTES {
        decode()
    } else {
        let joined = tokio::task::spawn_blocking(decode).await;
        joined.unwrap_or_else(|error| Err(WorkError::Unavailable(error.to_string())))
    };
    let model = Arc::new(model?);
    cx.cache.insert_model(digest, &model, size);
    Ok(model)
}
