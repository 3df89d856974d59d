//! State that the API handlers of one worker share.

use std::{ops::Deref, sync::Arc};

use dml_net_transport::server::BodyBudget;
use dml_net_worker::WorkerState;

use super::{
    cache::ApiCache, credential_cache::CredentialCache, download::EncodedLengthCache,
    ensembles::members::EnsembleCache, idempotency::IdempotencyCache, stored_report::ReportCache,
    upload_permits::UploadPermits,
};

/// Total memory for request bodies that are buffered in full.
const MAX_BODY_MEMORY: usize = 256 << 20;

/// The caches and permits of a worker's REST API. Created once per worker, and cheap to clone.
#[derive(Clone)]
pub(crate) struct ApiState(Arc<ApiStateInner>);

/// The contents of [`ApiState`].
pub(crate) struct ApiStateInner {
    pub(super) worker: Arc<WorkerState>,
    pub(super) upload_permits: UploadPermits,
    pub(super) body_budget: BodyBudget,
    pub(super) credentials: CredentialCache,
    pub(super) encoded_lengths: EncodedLengthCache,
    pub(super) idempotency: IdempotencyCache,
    pub(super) cache: ApiCache,
    pub(super) ensembles: EnsembleCache,
    pub(super) reports: ReportCache,
}

impl ApiState {
    pub(crate) fn new(worker: Arc<WorkerState>) -> Self {
        Self(Arc::new(ApiStateInner {
            worker,
            upload_permits: UploadPermits::default(),
            body_budget: BodyBudget::new(MAX_BODY_MEMORY),
            credentials: CredentialCache::default(),
            encoded_lengths: EncodedLengthCache::default(),
            idempotency: IdempotencyCache::default(),
            cache: ApiCache::default(),
            ensembles: EnsembleCache::default(),
            reports: ReportCache::default(),
        }))
    }
}

impl Deref for ApiState {
    type Target = ApiStateInner;

    fn deref(&self) -> &ApiStateInner {
        &self.0
    }
}
