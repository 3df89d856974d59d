//! Loads models for prediction and caches them.

use std::sync::Arc;

use dml_core::Digest;
use dml_net_protocol::problem::Problem;
use dml_net_worker::serving::{LoadedModel, ModelOrigin};

use crate::Context;

/// Returns the decoded model, from the cache or from a db node.
pub(crate) async fn load(cx: &Context, digest: Digest) -> Result<Arc<LoadedModel>, Problem> {
    let cache = cx.worker.serving.model_cache();
    if let Some(model) = cache.get(digest) {
        return Ok(model);
    }
    let worker = cx.worker.clone();
    cache.load(digest, ModelOrigin::Fetch, Box::pin(async move { Ok(worker.blob(digest).await?) })).await
}
