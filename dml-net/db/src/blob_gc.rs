//! Garbage collection of unreferenced blobs.

use std::{sync::Weak, time::Duration};

use dml_core::Digest;

use crate::DbState;

/// Minimum age of a blob for garbage collection. A record may be about to reference a younger one.
const GC_MIN_AGE: Duration = Duration::from_secs(24 * 3600);

/// Interval between garbage collections.
const GC_INTERVAL: Duration = Duration::from_secs(3600);

/// Periodically removes blobs that no record references, such as interrupted uploads and results orphaned by
/// a crash.
pub(super) async fn run(state: Weak<DbState>) {
    loop {
        let Some(state) = state.upgrade() else { return };
        let inbox = &state.inbox;
        let unreferenced = |blobs: Vec<Digest>| async move {
            inbox.inspect(move |node| blobs.into_iter().filter(|blob| !node.refers_to(blob)).collect()).await
        };
        if let Err(error) = state.blobs.collect_garbage(GC_MIN_AGE, unreferenced).await {
            tracing::warn!(%error, "failed to remove unreferenced blobs");
        }
        drop(state);
        tokio::time::sleep(GC_INTERVAL).await;
    }
}
