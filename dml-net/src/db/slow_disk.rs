//! Detection of a disk that works, but too slowly for other nodes to wait for it.
//!
//! A long operation may just be a large one. It therefore only starts a series of tiny writes, whose times decide.

use std::{sync::Weak, time::Duration};

use dml_core::Digest;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::DbState;

/// The time within which a tiny write must be durable. Writes to the ledger need two within their timeout.
const PROBE_LIMIT: Duration = Duration::from_secs(1);

/// The number of times in a row that the limit must pass for a disk to be slow.
const SLOW_AFTER: u32 = 3;

/// The number of timely probes in a row, one per second, after which a slow disk has recovered.
const RECOVERED_AFTER: u32 = 5;

/// Probes the disk whenever an operation is delayed, and tells the state machine while it is slow.
pub(super) async fn watch(state: Weak<DbState>, mut delays: watch::Receiver<()>) {
    while delays.changed().await.is_ok() && probe_until_healthy(&state).await.is_some() {}
}

/// Returns `None` if the node has stopped.
async fn probe_until_healthy(state: &Weak<DbState>) -> Option<()> {
    let mut overruns = 0;
    let mut timely = 0;
    while timely < RECOVERED_AFTER {
        let store = state.upgrade()?.blobs.store();
        // Removing a record that never exists is a durable write that leaves nothing behind.
        let mut probe =
            tokio::task::spawn_blocking(move || store.commit(&[(Digest::of(b"disk probe"), None)]));
        timely += 1;
        while timeout(PROBE_LIMIT, &mut probe).await.is_err() {
            timely = 0;
            overruns += 1;
            if overruns == SLOW_AFTER {
                let node = state.upgrade()?.me.id;
                tracing::warn!(%node, "the disk is slow; writes do not wait for this node while most others are healthy");
            }
            report(state, overruns >= SLOW_AFTER).await?;
        }
        if timely > 0 {
            if overruns < SLOW_AFTER {
                return Some(());
            }
            sleep(PROBE_LIMIT).await;
            report(state, true).await?;
        }
    }
    tracing::info!("the disk is no longer slow");
    report(state, false).await
}

/// Reports the disk's state. Whether the node is excused depends on the others, so this is repeated while it is slow.
async fn report(state: &Weak<DbState>, is_slow: bool) -> Option<()> {
    let state = state.upgrade()?;
    let is_bypassed = state.inbox.command(move |node| {
        node.set_disk_slow(is_slow);
        is_slow && node.is_excused() && node.members().any(|(_, is_active)| is_active)
    });
    let is_bypassed = is_bypassed.await?;
    state.disk_health.set_bypassed(is_bypassed);
    state.ledger.set_slow(is_bypassed);
    Some(())
}
