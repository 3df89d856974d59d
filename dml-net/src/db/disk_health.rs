//! Disks that are full or hang. The first write that finds no room, and whatever does not come to an end, is noted here, and the
//! brain is told: nobody waits for this node then, and others hand out the work on what it holds, until it can write again.

use std::{
    pin::pin,
    sync::{Arc, Weak},
};

use dml_store::StoreError;
use tokio::{
    sync::watch,
    time::{Duration, Instant, sleep, timeout},
};

use super::{DbState, unwrap_join};

/// When the disk last had no room, or hung.
#[derive(Clone, Default)]
pub(super) struct DiskHealth(Arc<watch::Sender<Option<Instant>>>);

/// A disk that takes so many seconds hangs: one that fails need not say so.
const HANGS: u64 = 10;

impl DiskHealth {
    /// Waits for the disk, and takes note if it has no room or hangs.
    pub(super) async fn monitor<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> Result<T, StoreError> {
        let noted = self.0.clone();
        let heeded = async move {
            let mut work = pin!(work);
            // Second by second: one in which this process stands still counts once, however long it is.
            let mut seconds = 0;
            loop {
                seconds += 1;
                let done = timeout(Duration::from_secs(1), &mut work).await;
                let hangs = done.is_err() && seconds % HANGS == 0;
                if hangs || matches!(done, Ok(Err(StoreError::Full { .. }))) {
                    noted.send_replace(Some(Instant::now()));
                }
                match done {
                    Ok(done) => return done,
                    Err(_) if hangs => tracing::warn!("the disk has not answered for {seconds} s"),
                    Err(_) => {}
                }
            }
        };
        // It hangs also when nobody waits for it any more.
        unwrap_join(tokio::spawn(heeded).await).await
    }
}

/// How often a disk that takes nothing is looked at.
const LOOK: Duration = Duration::from_secs(1);

/// It has room again when so many bytes more are free.
const ENOUGH: u64 = 1 << 20;

/// After so long it is tried again whatever the disk says: a quota does not show there, nor does one that hung.
const AGAIN: Duration = Duration::from_secs(60);

/// Tells the brain when the disk takes nothing, and when it is to be tried again.
pub(super) async fn watch(state: Weak<DbState>, disk_health: DiskHealth) {
    let mut noted = disk_health.0.subscribe();
    drop(disk_health);
    while noted.changed().await.is_ok() {
        let Some(free) = tell(&state, true).await else { return };
        loop {
            sleep(LOOK).await;
            let Some(state) = state.upgrade() else { return };
            let is_old = noted.borrow_and_update().is_none_or(|at| at.elapsed() > AGAIN);
            if is_old || free_bytes(&state).await >= free + ENOUGH {
                break;
            }
        }
        if tell(&state, false).await.is_none() {
            return;
        }
    }
}

/// Gives how many bytes are free, too; none when the node has ended.
async fn tell(state: &Weak<DbState>, full: bool) -> Option<u64> {
    let state = state.upgrade()?;
    state.inbox.set_disk_full(full).await;
    Some(free_bytes(&state).await)
}

async fn free_bytes(state: &DbState) -> u64 {
    state.blobs.room().await.ok().flatten().map_or(0, |room| room.free)
}
