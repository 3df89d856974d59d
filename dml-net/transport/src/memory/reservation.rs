//! A share of the memory budget, and the wait for it.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use dml_core::ErrorCode;
use dml_memory_limit::meter::{Demand, Meter};
use dml_net_protocol::{compile_once, format::size, problem::Problem};
use tokio::{
    runtime::Handle,
    time::{Instant, timeout},
};

use super::{
    MemoryBudget, MemoryUse,
    policy::{Decision, Holder, Holders},
};

/// The size up to which a request reserves nothing, so that a prediction of a few rows takes no lock.
const NEGLIGIBLE_BYTES: u64 = 256 << 10;

/// The size below which an estimate of streaming work is lowered only on a very small worker.
const MIN_STREAMING_BYTES: u64 = 64 << 20;

/// The longest wait of a request, which is less than the clients' shortest timeout.
const MAX_REQUEST_WAIT: Duration = Duration::from_secs(15);

/// The longest wait of what is costly to repeat.
const MAX_WAIT: Duration = Duration::from_secs(120);

/// The number of waiters from which large requests are refused at once. Each has the buffers of a connection.
const MAX_WAITERS: usize = 64;

/// The interval at which a waiter checks again, because a cached model may have fallen out of use.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

tokio::task_local! {
    static OF_REQUEST: Reservation;
}

/// Reserved memory. Clones share it, and the last one releases it.
///
/// One activity should grow one reservation instead of taking a second, because only then is a deadlock detected.
#[derive(Clone)]
pub struct Reservation(Arc<Share>);

struct Share {
    budget: MemoryBudget,
    id: u64,
    purpose: MemoryUse,
    /// Written only under the budget's lock.
    bytes: AtomicU64,
}

impl Share {
    fn holder(&self, wanted: u64) -> Holder {
        Holder { id: self.id, purpose: self.purpose, bytes: self.bytes.load(Relaxed), wanted }
    }

    /// Records the size, and takes the reservation out of the queue.
    fn store(&self, holders: &mut Holders, bytes: u64) {
        self.bytes.store(bytes, Relaxed);
        match bytes {
            0 => holders.by_id.remove(&self.id),
            _ => holders.by_id.insert(self.id, self.holder(0)),
        };
        if let Some(resize) = self.budget.0.lend.get() {
            resize(holders.capacity.saturating_sub(holders.sum(|_| true)));
        }
        self.budget.0.changed.notify_waiters();
    }

    fn set(&self, bytes: u64) {
        if bytes != self.bytes.load(Relaxed) {
            self.store(&mut self.budget.lock(), bytes);
        }
    }

    /// Tries to grow, and returns `true` on success. If it `can_wait`, it otherwise joins the queue.
    fn attempt(&self, bytes: u64, can_wait: bool) -> Result<bool, Problem> {
        let mut holders = self.budget.lock();
        let mut decision = holders.decide(&self.holder(bytes));
        if let (Decision::Evict(deficit), Some(evict)) = (&decision, self.budget.0.evict.get()) {
            // Evicting drops reservations, which takes the lock.
            drop(holders);
            evict(*deficit);
            let can_overdraw = self.purpose == MemoryUse::Request && self.budget.can_overdraw(bytes);
            holders = self.budget.lock();
            decision = holders.decide(&self.holder(bytes));
            // The remaining models are in use, perhaps by this request, which would then wait for itself.
            if can_overdraw && matches!(decision, Decision::Evict(_)) {
                decision = Decision::Grant;
            }
        }
        let holder = self.holder(bytes);
        let is_crowded_out = self.purpose == MemoryUse::Request
            && holders.lane(&holder) == 0
            && holders.waiters().filter(|waiter| waiter.id < self.id).count() >= MAX_WAITERS;
        match decision {
            Decision::Grant => {
                self.store(&mut holders, bytes.max(holder.bytes));
                Ok(true)
            }
            Decision::Wait | Decision::Evict(_) if can_wait && !is_crowded_out => {
                holders.by_id.insert(self.id, holder);
                Ok(false)
            }
            Decision::Wait | Decision::Evict(_) | Decision::Abort => {
                self.budget.0.refusals.fetch_add(1, Relaxed);
                let detail = format!(
                    "this needs {} of memory, and other work is using the node's budget of {}: try again in a \
                     moment, or use another node",
                    size(bytes),
                    size(holders.capacity)
                );
                Err(Problem::of(ErrorCode::TooMuchAtOnce, detail))
            }
            Decision::TooLarge(ceiling) => {
                let detail = format!(
                    "this needs about {} of memory, but the worker has {} for it beside its deployed models and \
                     tracked runs: process less data at a time, or use a worker with more memory",
                    size(bytes),
                    size(ceiling)
                );
                Err(Problem::of(ErrorCode::NotEnoughMemory, detail))
            }
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Leaves the queue on drop, however the wait ends.
struct QueueGuard<'a>(&'a Share);

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        let mut holders = self.0.budget.lock();
        if holders.by_id.get(&self.0.id).is_some_and(|holder| holder.wanted > 0) {
            self.0.store(&mut holders, self.0.bytes.load(Relaxed));
        }
    }
}

#[compile_once]
impl Reservation {
    pub(super) fn new(budget: MemoryBudget, id: u64, purpose: MemoryUse) -> Self {
        Self(Arc::new(Share { budget, id, purpose, bytes: AtomicU64::new(0) }))
    }

    /// Returns the reservation of the request that this task is handling, which lasts until the response is sent.
    /// Outside a request, it has no limit.
    pub fn of_request() -> Self {
        OF_REQUEST
            .try_with(Self::clone)
            .unwrap_or_else(|_| MemoryBudget::new(u64::MAX).reservation(MemoryUse::Request))
    }

    /// Makes this the reservation of the request that `handler` handles.
    pub(crate) fn scope<F: Future>(self, handler: F) -> impl Future<Output = F::Output> {
        OF_REQUEST.scope(self, handler)
    }

    pub fn budget(&self) -> &MemoryBudget {
        &self.0.budget
    }

    pub fn bytes(&self) -> u64 {
        self.0.bytes.load(Relaxed)
    }

    /// Sets the size at once: to release memory, or to account for some that is already in use.
    pub fn set(&self, bytes: u64) {
        self.0.set(bytes);
    }

    pub(crate) fn covers(&self, bytes: u64) -> bool {
        bytes <= self.bytes() || self.0.purpose == MemoryUse::Request && bytes <= NEGLIGIBLE_BYTES
    }

    /// Like [`Self::grow_to`], but does not wait.
    pub fn try_grow_to(&self, bytes: u64) -> Result<(), Problem> {
        let bytes = self.without_overdraft(bytes);
        if self.covers(bytes) { Ok(()) } else { self.0.attempt(bytes, false).map(drop) }
    }

    /// Waits until the reservation has at least `bytes`. Fails with `not-enough-memory` if they can never fit, and with
    /// `too-much-at-once` after a timeout or to end a deadlock. The caller must then release what it holds.
    ///
    /// With an [overdraft](MemoryBudget::allow_overdraft), it gets most of the budget instead of `bytes`.
    pub async fn grow_to(&self, bytes: u64) -> Result<(), Problem> {
        let bytes = self.without_overdraft(bytes);
        if self.covers(bytes) {
            return Ok(());
        }
        let budget = &self.0.budget.0;
        let max_wait = match self.0.purpose {
            MemoryUse::Request | MemoryUse::Cache | MemoryUse::Model | MemoryUse::Tracking => {
                MAX_REQUEST_WAIT
            }
            MemoryUse::Upload | MemoryUse::Work | MemoryUse::Step => MAX_WAIT,
        };
        let start = Instant::now();
        let _queued = QueueGuard(&self.0);
        loop {
            // This future receives the notifications from its creation on, so none is lost.
            let changed = budget.changed.notified();
            if self.0.attempt(bytes, budget.has_queue && start.elapsed() < max_wait)? {
                return Ok(());
            }
            let _ = timeout(RECHECK_INTERVAL, changed).await;
        }
    }

    /// Like [`Self::grow_to`], for a generous estimate of streaming work, which any worker must be able to do. An
    /// estimate that is too large is lowered, so that the work runs almost alone.
    pub async fn grow_toward(&self, bytes: u64) -> Result<(), Problem> {
        self.grow_to(self.attainable(bytes)).await
    }

    /// Lowers a size that fits into the machine but not into the budget, so that the activity runs almost alone.
    fn without_overdraft(&self, bytes: u64) -> u64 {
        // The cluster places work and deployments on another worker.
        let is_overdraft = self.0.purpose != MemoryUse::Work
            && !self.0.purpose.is_resident()
            && !self.covers(bytes)
            && bytes > self.budget().ceiling(self.0.purpose)
            && self.budget().can_overdraw(bytes.saturating_sub(self.bytes()));
        if is_overdraft { self.attainable(bytes) } else { bytes }
    }

    /// Limits `bytes` to what can become free. Steps may be waiting for a request, so it cannot count on their memory.
    fn attainable(&self, bytes: u64) -> u64 {
        if self.covers(bytes) {
            return bytes;
        }
        let holders = self.0.budget.lock();
        let is_request = matches!(self.0.purpose, MemoryUse::Request | MemoryUse::Upload);
        let steps = holders.sum(|holder| is_request && holder.purpose == MemoryUse::Step);
        // The rest is for the small reservations that come and go.
        let free = holders.ceiling(self.0.purpose).saturating_sub(steps) / 8 * 7;
        bytes.min(free.max(MIN_STREAMING_BYTES.min(holders.capacity / 4)))
    }

    /// Runs `work`, and grows to `base` plus the memory that it [announces](super::require). With a `runtime`, this thread
    /// may block for that.
    pub fn metered<T>(&self, base: u64, runtime: Option<Handle>, work: impl FnOnce() -> T) -> T {
        let reservation = self.clone();
        let reserve =
            move |demand| reservation.meet(base, demand, runtime.as_ref()).map_err(io::Error::other);
        Meter::run(Box::new(reserve), work)
    }

    /// Like [`Self::metered`], for work whose own errors cannot carry a refusal.
    pub fn try_metered<T>(&self, base: u64, runtime: Handle, work: impl FnOnce() -> T) -> Result<T, Problem> {
        let reservation = self.clone();
        let (refuse, refusals) = std::sync::mpsc::channel();
        let reserve = move |demand| {
            let outcome = reservation.meet(base, demand, Some(&runtime));
            outcome.inspect_err(|problem| drop(refuse.send(problem.clone()))).map_err(io::Error::other)
        };
        let result = Meter::run(Box::new(reserve), work);
        refusals.try_recv().map_or(Ok(result), Err)
    }

    fn meet(&self, base: u64, demand: Demand, runtime: Option<&Handle>) -> Result<(), Problem> {
        let data = base.saturating_add(demand.data);
        let wanted = data.saturating_add(demand.buffers);
        if self.covers(wanted) {
            return Ok(());
        }
        let least = data.saturating_add(demand.buffers.min(self.budget().capacity() / 4));
        let bytes = self.attainable(wanted).max(least);
        match runtime.filter(|_| demand.can_wait) {
            Some(runtime) => runtime.block_on(self.grow_to(bytes)),
            None => self.try_grow_to(bytes),
        }
    }
}
