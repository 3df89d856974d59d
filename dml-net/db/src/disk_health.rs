//! Detection of full, hung or slow disks.
//!
//! When a write finds no space or an operation does not complete, the state machine is notified. Until the
//! disk is writable again, other nodes do not wait for this one, and they schedule the work on the resources
//! that it holds.

use std::{
    pin::pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use dml_core::Digest;
use dml_store::StoreError;
use tokio::{
    sync::watch,
    time::{Duration, Instant, sleep, timeout},
};

use crate::{DbState, unwrap_join};

/// The time within which a tiny write must be durable. Writes to the ledger need two within their timeout.
const PROBE_LIMIT: Duration = Duration::from_secs(1);

/// The number of times in a row that the limit must pass for a disk to be slow.
const SLOW_AFTER: u32 = 3;

/// The number of timely probes in a row, one per second, after which a slow disk has recovered.
const RECOVERED_AFTER: u32 = 5;

/// The observed health of the node's disk. Clones share it.
#[derive(Clone, Default)]
pub(super) struct DiskHealth {
    /// The last time at which the disk was full or hung.
    last_failure: watch::Sender<Option<Instant>>,
    /// Signaled while an operation takes more than a second.
    delays: watch::Sender<()>,
    is_bypassed: Arc<AtomicBool>,
}

/// Number of seconds after which an operation counts as hung. A failing disk does not always return an error.
const HANG_SECONDS: u64 = 10;

impl DiskHealth {
    pub(super) fn delays(&self) -> watch::Receiver<()> {
        self.delays.subscribe()
    }

    /// Returns `true` while the disk is slow, and the other nodes take the writes in its place.
    pub(super) fn is_bypassed(&self) -> bool {
        self.is_bypassed.load(Ordering::Relaxed)
    }

    pub(super) fn set_bypassed(&self, is_bypassed: bool) {
        self.is_bypassed.store(is_bypassed, Ordering::Relaxed);
    }

    /// Runs a disk operation, and records the time if the disk is full or hangs.
    pub(super) async fn monitor<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> Result<T, StoreError> {
        self.monitor_series(1, work).await
    }

    /// Like [`Self::monitor`], for consecutive operations. Their time limits add up, so that a slow disk does not
    /// appear to hang.
    pub(super) async fn monitor_series<T: Send + 'static>(
        &self,
        operations: u32,
        work: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> Result<T, StoreError> {
        let limit = HANG_SECONDS * u64::from(operations);
        let Self { last_failure, delays, .. } = self.clone();
        let monitored = async move {
            let mut work = pin!(work);
            // Count one-second timeouts instead of elapsed time, so that a pause of this process counts as
            // one second however long it lasts.
            let mut seconds = 0;
            loop {
                seconds += 1;
                let done = timeout(Duration::from_secs(1), &mut work).await;
                let hangs = done.is_err() && seconds >= limit && seconds % HANG_SECONDS == 0;
                if hangs || matches!(done, Ok(Err(StoreError::Full { .. }))) {
                    last_failure.send_replace(Some(Instant::now()));
                }
                match done {
                    Ok(done) => return done,
                    Err(_) if hangs => tracing::warn!("the disk has not responded for {seconds} s"),
                    Err(_) => delays.send_replace(()),
                }
            }
        };
        // Spawn a task, so that a hang is detected even if the caller is canceled.
        unwrap_join(tokio::spawn(monitored).await).await
    }
}

/// Interval between checks of a full or hung disk.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Increase in free space at which the disk counts as writable again, in bytes.
const RECOVERY_BYTES: u64 = 1 << 20;

/// Time after which writes are retried regardless of free space, which reflects neither quotas nor hangs.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// Notifies the state machine when the disk becomes unwritable, and when it should be tried again.
pub(super) async fn watch(state: Weak<DbState>, disk_health: DiskHealth) {
    let mut last_failure = disk_health.last_failure.subscribe();
    drop(disk_health);
    while last_failure.changed().await.is_ok() {
        let Some(free) = report_disk_full(&state, true).await else { return };
        loop {
            sleep(POLL_INTERVAL).await;
            let Some(state) = state.upgrade() else { return };
            let is_old = last_failure.borrow_and_update().is_none_or(|at| at.elapsed() > RETRY_AFTER);
            if is_old || free_bytes(&state).await >= free + RECOVERY_BYTES {
                break;
            }
        }
        if report_disk_full(&state, false).await.is_none() {
            return;
        }
    }
}

/// Notifies the state machine of the disk's state. Returns the free bytes, or `None` if the node has stopped.
async fn report_disk_full(state: &Weak<DbState>, full: bool) -> Option<u64> {
    let state = state.upgrade()?;
    state.inbox.set_disk_full(full).await;
    Some(free_bytes(&state).await)
}

async fn free_bytes(state: &DbState) -> u64 {
    state.blobs.disk_space().await.ok().flatten().map_or(0, |space| space.free)
}

/// Probes the disk whenever an operation is delayed, and tells the state machine while it is slow.
///
/// A long operation may just be a large one. It therefore only starts a series of tiny writes, whose times decide.
pub(super) async fn watch_speed(state: Weak<DbState>, mut delays: watch::Receiver<()>) {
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
            report_speed(state, overruns >= SLOW_AFTER).await?;
        }
        if timely > 0 {
            if overruns < SLOW_AFTER {
                return Some(());
            }
            sleep(PROBE_LIMIT).await;
            report_speed(state, true).await?;
        }
    }
    tracing::info!("the disk is no longer slow");
    report_speed(state, false).await
}

/// Reports the disk's state. Whether the node is excused depends on the others, so this is repeated while it is slow.
async fn report_speed(state: &Weak<DbState>, is_slow: bool) -> Option<()> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_series_of_slow_operations_is_not_a_hang() {
        for (operations, seconds, hangs) in [(1, 12, true), (2, 12, false), (2, 22, true)] {
            let health = DiskHealth::default();
            let work = async move {
                sleep(Duration::from_secs(seconds)).await;
                Ok(())
            };
            health.monitor_series(operations, work).await.unwrap();
            let last_failure = *health.last_failure.borrow();
            assert_eq!(last_failure.is_some(), hangs, "{operations} operations in {seconds} s");
        }
    }
}
