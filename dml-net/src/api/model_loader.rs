//! Loads models for prediction and caches them.

use std::sync::Arc;

use axum::body::Bytes;
use dml_compute::{Model, WorkError};
use dml_core::Digest;

use super::{cache::LoadedModel, state::ApiState};
use crate::protocol::problem::Problem;

/// The size in bytes up to which using a model costs less than moving to a blocking thread.
pub(super) const SMALL_MODEL: usize = 64 << 10;

/// A model that can predict.
pub(super) async fn load(api: &ApiState, digest: Digest) -> Result<Arc<LoadedModel>, Problem> {
    if let Some(ready) = api.cache.model(&digest) {
        return Ok(ready);
    }
    let bytes = api.worker.blob(digest).await?;
    decode_and_cache(api, digest, bytes).await.map_err(|error| Problem::internal(error.to_string()))
}

/// Reads a model, and keeps it at hand.
pub(super) async fn decode_and_cache(
    api: &ApiState,
    digest: Digest,
    bytes: Bytes,
) -> Result<Arc<LoadedModel>, WorkError> {
    let (engine, size) = (api.worker.engine.clone(), bytes.len());
    let make = move || LoadedModel::new(Box::new(Model::from_bytes(&bytes)?), engine.registry());
    let ready = if size <= SMALL_MODEL {
        make()
    } else {
        let made = tokio::task::spawn_blocking(make).await;
        made.unwrap_or_else(|error| Err(WorkError::Unavailable(error.to_string())))
    };
    let ready = Arc::new(ready?);
    api.cache.keep(digest, &ready, size);
    Ok(ready)
}
