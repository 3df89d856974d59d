//! A latch that makes the first failed fsync fatal for the whole store.

use std::{
    io,
    path::PathBuf,
    sync::{Arc, OnceLock},
};

use crate::StoreError;

/// The first sync failure of a store, if any.
///
/// A failed fsync may drop the dirty pages and reports the failure only once (Rebello et al. 2020, "Can applications
/// recover from fsync failures?"). A later sync that succeeds therefore proves nothing, and the error is never cleared.
#[derive(Debug, Default)]
pub(crate) struct SyncHealth(OnceLock<StoreError>);

impl SyncHealth {
    /// Returns [`StoreError::Fatal`] if any sync has failed.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        self.0.get().map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Records the outcome of syncing `path`. If it failed, returns the store's first sync failure.
    pub(crate) fn record_sync(
        &self,
        path: impl FnOnce() -> PathBuf,
        outcome: io::Result<()>,
    ) -> Result<(), StoreError> {
        outcome.map_err(|error| {
            self.0.get_or_init(|| StoreError::Fatal { path: path(), source: Arc::new(error) }).clone()
        })
    }
}
