//! What a worker offers to the fit that it runs or assists with: memory, its disk cache and other workers.

use std::{
    any::Any,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use dml_compute::{
    WorkError,
    host::{Connection, FitHost, Offer, Peer, SpillStore},
};
use dml_core::Digest;
use dml_net_protocol::view::Bottleneck;
use dml_net_transport::memory::{MemoryUse, Reservation};
use tokio::{runtime::Handle, time::Instant};

use super::{Assignment, Recruiter};
use crate::{WorkerState, disk_cache::SpillFile, rounds::CHECKPOINT_INTERVAL};

/// An assistant leaves once it has had work units of its own for this long. Shorter ones cost less than a new group.
const MAX_SHARED_TIME: Duration = Duration::from_secs(3);

/// A fit that would lose its rows runs for this many times as long as it took to load them, before it gives way to equal work.
const MIN_TURN_FACTOR: u32 = 10;

pub(crate) enum HostRole {
    /// The worker has the lease, and no other workers.
    Alone,
    Coordinator(Recruiter),
    Assistant(Arc<Assignment>),
}

/// It lasts for as long as the worker runs consecutive rounds of one job.
pub(crate) struct Host {
    shared: Arc<WorkerState>,
    runtime: Handle,
    dataset: Digest,
    role: HostRole,
    // The session is dropped before the memory that it occupies is released.
    session: Mutex<Option<Box<dyn Any + Send>>>,
    spill_store: OnceLock<Option<Arc<SpillFile>>>,
    memory: Reservation,
    /// The size to which a fit has raised that reservation.
    pub(crate) held_memory: Arc<AtomicU64>,
    is_network_slow: AtomicBool,
    created_at: Instant,
    /// The time until the first checkpoint.
    first_unit: OnceLock<Duration>,
}

impl Host {
    pub(crate) fn new(
        shared: Arc<WorkerState>,
        dataset: Digest,
        memory: Reservation,
        role: HostRole,
    ) -> Self {
        let runtime = Handle::current();
        Self {
            shared,
            runtime,
            dataset,
            role,
            session: Mutex::default(),
            spill_store: OnceLock::new(),
            memory,
            held_memory: Arc::default(),
            is_network_slow: AtomicBool::new(false),
            created_at: Instant::now(),
            first_unit: OnceLock::new(),
        }
    }

    pub(crate) fn has_assistants(&self) -> bool {
        self.recruiter().is_some_and(Recruiter::has_assistants)
    }

    /// Returns true if the fit's turn is still short compared to loading its rows again. Call it at every checkpoint.
    pub(crate) fn keeps_turn(&self) -> bool {
        let age = self.created_at.elapsed();
        let loading = self.first_unit.get_or_init(|| age).saturating_sub(CHECKPOINT_INTERVAL);
        // A whole table in memory stays in the engine's cache.
        (self.has_spilled() || self.has_assistants()) && age < MIN_TURN_FACTOR * loading
    }

    fn has_spilled(&self) -> bool {
        self.spill_store.get().is_some_and(Option::is_some)
    }

    /// Returns true if the disk cache could not take some of the fit's rows.
    pub(crate) fn has_failed_to_spill(&self) -> bool {
        self.spill_store.get().and_then(Option::as_deref).is_some_and(SpillFile::has_failed)
    }

    /// Returns what has slowed the fit down so far.
    pub(crate) fn bottleneck(&self) -> Option<Bottleneck> {
        if self.has_spilled() {
            return Some(Bottleneck::Memory);
        }
        let is_unreachable = self.recruiter().is_some_and(Recruiter::has_unreachable);
        (is_unreachable || self.is_network_slow.load(Ordering::Relaxed)).then_some(Bottleneck::Network)
    }

    fn recruiter(&self) -> Option<&Recruiter> {
        if let HostRole::Coordinator(recruiter) = &self.role { Some(recruiter) } else { None }
    }
}

impl FitHost for Host {
    fn take_session(&self) -> Option<Box<dyn Any + Send>> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    fn keep_session(&self, session: Box<dyn Any + Send>) {
        *self.session.lock().unwrap_or_else(PoisonError::into_inner) = Some(session);
    }

    fn reserve(&self, bytes: u64) -> u64 {
        let budget = &self.shared.memory;
        let others = budget.used(MemoryUse::Work).saturating_sub(self.memory.bytes());
        let available =
            self.shared.slots.memory().min(budget.ceiling(MemoryUse::Work)).saturating_sub(others);
        // If that is refused, the fit makes do with what it has.
        let _ = self.memory.try_grow_to(bytes.min(available));
        self.held_memory.store(self.memory.bytes(), Ordering::Relaxed);
        self.memory.bytes()
    }

    fn can_spill(&self, bytes: u64) -> bool {
        bytes <= self.shared.disk.capacity() && self.shared.disk.spill_store().is_some()
    }

    fn spill_store(&self) -> Option<Arc<dyn SpillStore>> {
        let file: Arc<SpillFile> = self.spill_store.get_or_init(|| self.shared.disk.spill_store()).clone()?;
        Some(file)
    }

    fn speed(&self) -> u32 {
        self.shared.slots.speedometer.latest().max(1)
    }

    fn measure_speed(&self) {
        self.shared.slots.speedometer.measure();
    }

    fn cached_chunks(&self) -> Vec<usize> {
        self.shared.cached_chunks(self.dataset)
    }

    fn invite(&self) {
        if let Some(recruiter) = self.recruiter() {
            recruiter.invite();
        }
    }

    fn awaits_offers(&self) -> bool {
        self.recruiter().is_some_and(Recruiter::awaits_offers)
    }

    fn take_offers(&self) -> Vec<Offer> {
        self.recruiter().map(Recruiter::take_offers).unwrap_or_default()
    }

    fn report_slow_network(&self) {
        self.is_network_slow.store(true, Ordering::Relaxed);
    }

    fn connect(&self, epoch: u64, peer: &Peer) -> Result<Box<dyn Connection>, WorkError> {
        let HostRole::Assistant(assignment) = &self.role else { return Err(WorkError::Cancelled) };
        self.runtime.block_on(assignment.connect(&self.shared, epoch, peer))
    }

    fn wants_to_leave(&self) -> bool {
        self.shared.slots.busy_time() >= MAX_SHARED_TIME || !self.shared.takes_work()
    }
}
