//! Limits concurrent uploads, each of which takes a thread and some memory.
//!
//! While an upload waits for a permit, the slowest of the stalled uploads is preempted. A client that
//! trickles bytes into every slot therefore cannot lock others out. A stalled upload that holds much memory also gives
//! way, once others have been refused memory.

use std::{
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;
use dml_net_transport::{
    memory::{MemoryBudget, MemoryUse, Reservation},
    server::is_too_slow,
};
use futures_util::{StreamExt, stream};
use tokio::{
    runtime::Handle,
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep, timeout},
};

use crate::byte_stream::ByteStream;

/// Maximum number of concurrent uploads per worker.
const MAX_UPLOADS: usize = 32;

/// The memory for receiving a table. Its reader announces the rest.
const RECEIVING_BYTES: u64 = 4 << 20;

/// The budget per permit, so that uploads that wait for more memory leave most of it to those that run.
const BUDGET_PER_UPLOAD: u64 = 24 << 20;

/// Maximum time that an upload waits for a permit.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval at which a waiting upload tries to preempt a slow one.
const PREEMPT_INTERVAL: Duration = Duration::from_millis(500);

/// Minimum time that the worker must have waited for an upload's bytes before it can be preempted.
const MIN_WAIT_BEFORE_PREEMPTION: Duration = Duration::from_secs(2);

/// Accumulated wait after which the throughput counters are halved, so that old samples decay exponentially.
const DECAY_THRESHOLD: Duration = Duration::from_secs(10);

/// A worker's pool of upload permits.
pub(crate) struct UploadPermits {
    budget: MemoryBudget,
    free: Arc<Semaphore>,
    active: Arc<Mutex<Vec<Arc<UploadMeter>>>>,
}

/// Permission to run one upload. Released on drop.
pub(crate) struct UploadPermit {
    meter: Arc<UploadMeter>,
    active: Arc<Mutex<Vec<Arc<UploadMeter>>>>,
    pub(crate) memory: Reservation,
    _permit: OwnedSemaphorePermit,
}

impl UploadPermits {
    pub(crate) fn new(budget: MemoryBudget) -> Self {
        let permits = (budget.capacity() / BUDGET_PER_UPLOAD).clamp(2, MAX_UPLOADS as u64) as usize;
        Self { budget, free: Arc::new(Semaphore::new(permits)), active: Arc::default() }
    }

    /// Waits for a permit, preempting slow uploads in the meantime. Fails after [`ACQUIRE_TIMEOUT`].
    pub(crate) async fn acquire(&self) -> Result<UploadPermit, Problem> {
        let start = Instant::now();
        let mut free = pin!(self.free.clone().acquire_owned());
        loop {
            tokio::select! {
                permit = &mut free => {
                    let permit = permit.map_err(|closed| Problem::internal(closed.to_string()))?;
                    let memory = self.budget.reservation(MemoryUse::Upload);
                    memory.grow_to(RECEIVING_BYTES).await?;
                    let meter = Arc::<UploadMeter>::default();
                    let active = self.active.clone();
                    lock(&active).push(meter.clone());
                    return Ok(UploadPermit { meter, active, memory, _permit: permit });
                }
                () = sleep(PREEMPT_INTERVAL) => {}
            }
            if start.elapsed() > ACQUIRE_TIMEOUT {
                return Err(too_many_uploads());
            }
            let active = lock(&self.active);
            let slow = active.iter().filter_map(|meter| Some((meter, meter.speed_if_preemptible()?)));
            if let Some((slowest, _)) = slow.min_by(|(_, a), (_, b)| a.total_cmp(b)) {
                slowest.preempt.notify_one();
            }
        }
    }
}

impl UploadPermit {
    /// Reads a table on this thread, which blocks whenever the reader has to wait for memory. `source_bytes` is a
    /// generous estimate of the memory that producing the table takes on this worker.
    pub(crate) fn read_table<T>(self, source_bytes: u64, read: impl FnOnce() -> T) -> T {
        let base = RECEIVING_BYTES + source_bytes.min(self.memory.budget().capacity() / 4);
        self.memory.metered(base, Some(Handle::current()), read)
    }

    /// Wraps the upload's bytes so that they fail if it is preempted.
    pub(crate) fn preemptible(&self, chunks: ByteStream) -> ByteStream {
        let state = (chunks, self.meter.clone(), self.memory.clone());
        let metered = stream::unfold(state, |(mut chunks, meter, memory)| async move {
            let chunk = meter.next(&mut chunks, &memory).await?;
            Some((chunk, (chunks, meter, memory)))
        });
        metered.fuse().boxed()
    }
}

impl Drop for UploadPermit {
    fn drop(&mut self) {
        // The stream of bytes may outlive the upload.
        self.memory.set(0);
        lock(&self.active).retain(|meter| !Arc::ptr_eq(meter, &self.meter));
    }
}

/// Throughput of one upload. Only time spent waiting for the client counts, not the worker's processing time.
#[derive(Default)]
struct UploadMeter {
    counters: Mutex<UploadCounters>,
    preempt: Notify,
}

#[derive(Default)]
struct UploadCounters {
    bytes: u64,
    waited: Duration,
    /// Start of the current wait for the client, if any.
    waiting_since: Option<Instant>,
}

impl UploadMeter {
    async fn next(&self, chunks: &mut ByteStream, memory: &Reservation) -> Option<Result<Bytes, Problem>> {
        lock(&self.counters).waiting_since = Some(Instant::now());
        let chunk = loop {
            let refusals = memory.budget().refusals();
            let chunk = tokio::select! {
                chunk = timeout(PREEMPT_INTERVAL, chunks.next()) => chunk,
                () = self.preempt.notified() => return Some(Err(preempted())),
            };
            let is_in_the_way = memory.budget().refusals() > refusals && memory.bytes() > BUDGET_PER_UPLOAD;
            if is_in_the_way && self.speed_if_preemptible().is_some() {
                return Some(Err(preempted()));
            }
            if let Ok(chunk) = chunk {
                break chunk;
            }
        };
        let mut counters = lock(&self.counters);
        let waited = counters.waiting_since.take().map_or(Duration::ZERO, |since| since.elapsed());
        counters.waited += waited;
        if counters.waited > DECAY_THRESHOLD {
            // Decay the history: a client that was fast earlier may be slow now.
            counters.waited /= 2;
            counters.bytes /= 2;
        }
        counters.bytes += chunk.as_ref().and_then(|chunk| chunk.as_ref().ok()).map_or(0, Bytes::len) as u64;
        chunk
    }

    /// Returns the throughput in bytes per second if the upload is slow enough to be preempted.
    fn speed_if_preemptible(&self) -> Option<f64> {
        let counters = lock(&self.counters);
        let waited = counters.waited + counters.waiting_since?.elapsed();
        let speed = counters.bytes as f64 / waited.as_secs_f64();
        (waited >= MIN_WAIT_BEFORE_PREEMPTION && is_too_slow(counters.bytes, waited)).then_some(speed)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn too_many_uploads() -> Problem {
    let detail = "this worker is at its limit of concurrent uploads: retry, or use another worker";
    Problem::of(ErrorCode::TooManyUploads, detail)
}

fn preempted() -> Problem {
    let detail = "this upload was the slowest and was aborted because others were waiting; nothing was \
                  stored: send it again";
    Problem::of(ErrorCode::UploadGaveWay, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn permits_are_limited_and_waiting_times_out() {
        let permits = UploadPermits::new(MemoryBudget::new(1 << 30));
        let mut active = Vec::new();
        for _ in 0..MAX_UPLOADS {
            active.push(permits.acquire().await.ok().unwrap());
        }
        let start = Instant::now();
        let problem = permits.acquire().await.err().unwrap();
        assert_eq!((problem.status, &*problem.code), (503, "too-many-uploads"));
        assert!(start.elapsed() >= ACQUIRE_TIMEOUT);
        active.pop();
        assert!(permits.acquire().await.is_ok());
    }
}
