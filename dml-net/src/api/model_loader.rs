//! Loads models for prediction and caches them.

use std::sync::Arc;

use axum::body::Bytes;
use dml_compute::{Model, WorkError};
use dml_core::Digest;
use dml_net_protocol::problem::Problem;

use super::{cache::LoadedModel, state::ApiState};

/// The size in bytes up to which using a model costs less than moving to a blocking thread.
pub(super) const SMALL_MODEL_BYTES: usize = 64 << 10;

/// Returns the decoded model, from the cache or from a db node.
pub(super) async fn load(api: &ApiState, digest: Digest) -> Result<Arc<LoadedModel>, Problem> {
    if let Some(model) = api.cache.model(&digest) {
        return Ok(model);
    }
    let bytes = api.worker.blob(digest).await?;
    decode_and_cache(api, digest, bytes).await.map_err(|error| Problem::internal(error.to_string()))
}

/// Decodes a model and adds it to the cache.
pub(super) async fn decode_and_cache(
    api: &ApiState,
    digest: Digest,
    bytes: Bytes,
) -> Result<Arc<LoadedModel>, WorkError> {
    let engine = api.worker.engine.clone();
    let size = bytes.len();
    let decode = move || LoadedModel::new(Box::new(Model::from_bytes(&bytes)?), engine.registry());
    let model = if size <= SMALL_MODEL_BYTES {
        decode()
    } else {
        let joined = tokio::task::spawn_blocking(decode).await;
        joined.unwrap_or_else(|error| Err(WorkError::Unavailable(error.to_string())))
    };
    let model = Arc::new(model?);
    api.cache.insert_model(digest, &model, size);
    Ok(model)
}
