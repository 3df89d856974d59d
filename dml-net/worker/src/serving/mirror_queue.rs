//! The bounded resources with which a worker predicts copies of the requests that it has answered.
//!
//! All shadows share one thread, which has a low priority on Linux. A request that does not fit into the queue, or into
//! the memory budget, is skipped.

use std::sync::{Arc, OnceLock};

use dml_net_protocol::problem::Problem;
use dml_net_transport::{
    memory::{MemoryBudget, MemoryUse, Reservation},
    telemetry::metrics::Counter,
};
use rayon::ThreadPool;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};

use crate::threads::background_pool;

/// The size of all waiting requests.
const MAX_BYTES: u32 = 32 << 20;

/// The size of a waiting request beside its body and its outputs.
const REQUEST_BYTES: u64 = 16 << 10;

/// The number of requests that may wait for one version.
const MAX_REQUESTS: usize = 256;

/// One version's part of the queue, so that a slow version does not hold up the others.
#[doc(hidden)]
pub struct MirrorLane {
    places: Arc<Semaphore>,
    /// Held while the version predicts a copy.
    pub running: Mutex<()>,
    /// The copies for which the worker had no capacity.
    pub skipped: Counter,
}

impl Default for MirrorLane {
    fn default() -> Self {
        Self {
            places: Arc::new(Semaphore::new(MAX_REQUESTS)),
            running: Mutex::new(()),
            skipped: Counter::default(),
        }
    }
}

#[doc(hidden)]
pub struct MirrorQueue {
    bytes: Arc<Semaphore>,
    memory: MemoryBudget,
    /// Started on first use. As a pool, it also confines the parallel loops of a model.
    thread: OnceLock<Option<ThreadPool>>,
}

impl MirrorQueue {
    pub(super) fn new(memory: MemoryBudget) -> Self {
        Self { bytes: Arc::new(Semaphore::new(MAX_BYTES as usize)), memory, thread: OnceLock::new() }
    }

    /// Admits a request that holds this much memory, or counts it as skipped. It never waits.
    pub fn admit(self: &Arc<Self>, lane: &MirrorLane, bytes: u64) -> Option<MirrorPermit> {
        let permit = self.reserve(lane, bytes + REQUEST_BYTES);
        lane.skipped.inc_by(permit.is_none().into());
        permit
    }

    fn reserve(self: &Arc<Self>, lane: &MirrorLane, bytes: u64) -> Option<MirrorPermit> {
        let place = lane.places.clone().try_acquire_owned().ok()?;
        let share = self.bytes.clone().try_acquire_many_owned(u32::try_from(bytes).ok()?).ok()?;
        let memory = self.memory.reservation(MemoryUse::Request);
        memory.try_grow_to(bytes).ok()?;
        Some(MirrorPermit { queue: self.clone(), memory, bytes, _permits: [place, share] })
    }

    /// Waits for the admitted requests, and admits no others meanwhile.
    pub(crate) async fn drain(&self) {
        drop(self.bytes.acquire_many(MAX_BYTES).await);
    }
}

/// A request's place in the queue.
#[doc(hidden)]
pub struct MirrorPermit {
    queue: Arc<MirrorQueue>,
    memory: Reservation,
    bytes: u64,
    _permits: [OwnedSemaphorePermit; 2],
}

impl MirrorPermit {
    /// Runs `step` on the queue's thread. It fails instead of waiting for memory.
    pub async fn run<T: Send + 'static>(
        &self,
        step: impl FnOnce() -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let queue = self.queue.clone();
        let memory = self.memory.clone();
        let base = self.bytes;
        let run = move || match queue.thread.get_or_init(|| background_pool("dml-shadow", 1, 10).ok()) {
            Some(thread) => thread.install(move || memory.metered(base, None, step)),
            None => Err(Problem::unavailable("the thread for shadow versions did not start")),
        };
        tokio::task::spawn_blocking(run).await.map_err(|error| Problem::internal(error.to_string()))?
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_stalled_version_skips_requests_and_leaves_room_for_others() {
        let queue = Arc::new(MirrorQueue::new(MemoryBudget::new(1 << 30)));
        let stalled = MirrorLane::default();
        let waiting = Vec::from_iter((0..300).filter_map(|_| queue.admit(&stalled, 100)));
        assert_eq!((waiting.len(), stalled.skipped.get()), (256, 44));
        let other = MirrorLane::default();
        assert!(queue.admit(&other, 100).is_some());
        assert!(queue.admit(&other, 30 << 20).is_none());
        assert!(queue.drain().now_or_never().is_none());
        drop(waiting);
        assert!(queue.drain().now_or_never().is_some());
        assert!(queue.admit(&stalled, 30 << 20).is_some());
    }
}
