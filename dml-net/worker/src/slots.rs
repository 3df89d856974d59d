//! The work units on a worker: admission by memory, and time slicing when there are more of them than slots.
//!
//! A worker whose slots are all taken by long work units still claims work of other trainings, studies and
//! predictions, and suspends a unit to run it. Higher priorities run first. Within a priority, the resource that
//! has had the least time runs first (least attained service), so a short job finishes almost as if it were alone
//! and long jobs alternate. A suspended unit keeps its memory, its lease and its progress.
//!
//! Owners come before all of that, also by least attained service, so a priority orders only one owner's work.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use dml_core::{
    Digest, WorkerResources,
    lease::{Lease, Slot},
    node::{Claim, JobClass, Preemption},
    resources::OwnerLoad,
};
use dml_net_transport::memory::{MemoryBudget, MemoryUse, Reservation};
use tokio::{sync::watch, time::Instant};

use crate::{compute::UnitError, full_disk::SpillFailures, interrupt::Interrupt, speed::Speedometer};

/// The interval at which work units of equal priority take turns.
const TIME_SLICE: Duration = Duration::from_millis(250);

/// The running time from which a work unit counts as long. Waiting for shorter ones is cheaper than suspending them.
const LONG_UNIT: Duration = Duration::from_millis(100);

/// The number of threads that a unit gets however many others are running, if the machine has that many.
const MIN_UNIT_THREADS: usize = 16;

/// The most service by which a resource can be behind another. A new one runs this long before it must share.
const MAX_LAG: Duration = Duration::from_secs(1);

/// The number of work units beyond its slots that a worker accepts at the priority of those it is running. Higher
/// priorities can take every slot in addition.
const MAX_SHARING_UNITS: u32 = 3;

/// A work unit is given back once it has been suspended without a break for this long plus [`SUSPENSION_FACTOR`] times
/// its running time. Another worker may be idle, and the lost work is small compared to the wait.
const MIN_SUSPENSION_LIMIT: Duration = Duration::from_secs(60);
const SUSPENSION_FACTOR: u32 = 4;

/// The work units that a worker has accepted and not finished.
#[doc(hidden)]
pub struct SlotTable {
    /// The worker's resources when it has no work.
    idle: WorkerResources,
    budget: MemoryBudget,
    state: Mutex<SlotState>,
    /// Set while there is any work unit.
    has_units: watch::Sender<bool>,
    pub(super) speedometer: Speedometer,
    pub(super) spill_failures: SpillFailures,
}

struct SlotState {
    units: BTreeMap<Slot, ActiveUnit>,
    /// The slot time that each resource has had recently, by root ID.
    service: BTreeMap<Digest, Duration>,
    /// The same by owner, less that of a new one. It outlasts the gap between two work units.
    owner_service: BTreeMap<String, Duration>,
    /// The time up to which `service` is counted.
    charged_at: Instant,
    /// The time since which there have been work units without a break.
    busy_since: Option<Instant>,
}

struct ActiveUnit {
    /// The latest lease on the unit.
    lease: Lease,
    ttl: Duration,
    class: JobClass,
    /// The memory that it has reserved. A fit takes more than its class states if that keeps rows off the disk.
    held_memory: Arc<AtomicU64>,
    /// Set if another worker computes the same unit. A backup does not count as work, and gives way to any other.
    is_backup: bool,
    started: Instant,
    /// The time for which it has run, and the time since it last did.
    running_time: Duration,
    waiting_time: Duration,
    interrupt: Arc<Interrupt>,
}

/// The reason why an assignment is not started.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NotAdmitted {
    /// The worker is already computing the unit, under a lease that the db node has forgotten. That computation
    /// continues under the new lease.
    AlreadyRunning,
    /// Concurrent claims offered the same free memory or the same idle worker, and another one has taken it.
    Busy,
}

/// A work unit's place in the table. Dropping it frees the place and cancels the computation.
pub(super) struct UnitPermit {
    table: Arc<SlotTable>,
    slot: Slot,
    pub(super) interrupt: Arc<Interrupt>,
    /// The size of the unit's thread pool.
    pub(super) threads: usize,
}

impl SlotTable {
    pub(super) fn new(idle: WorkerResources, budget: MemoryBudget) -> Self {
        let state = SlotState {
            units: BTreeMap::new(),
            service: BTreeMap::new(),
            owner_service: BTreeMap::new(),
            charged_at: Instant::now(),
            busy_since: None,
        };
        Self {
            idle,
            budget,
            state: Mutex::new(state),
            has_units: watch::Sender::new(false),
            speedometer: Speedometer::default(),
            spill_failures: SpillFailures::default(),
        }
    }

    /// Returns the worker's resources and their current use.
    pub fn resources(&self) -> WorkerResources {
        self.resources_with(self.lock().units.values())
    }

    /// Returns the memory for work units, in bytes.
    pub(super) fn memory(&self) -> u64 {
        self.idle.memory
    }

    /// Returns the number of threads of the machine.
    pub(super) fn threads(&self) -> usize {
        self.idle.threads as usize
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lock().units.is_empty()
    }

    /// Returns the time for which the worker has had work units.
    pub(super) fn busy_time(&self) -> Duration {
        self.lock().busy_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn resources_with<'a>(&self, units: impl Iterator<Item = &'a ActiveUnit>) -> WorkerResources {
        let mut resources = self.idle.clone();
        // Deployed models keep their memory. Requests and steps end, so a work unit waits here for theirs.
        resources.memory = resources.memory.min(self.budget.ceiling(MemoryUse::Work));
        resources.free_memory = resources.memory;
        resources.disk = resources.disk.filter(|_| !self.spill_failures.is_paused());
        resources.speed = Some(self.speedometer.latest()).filter(|speed| *speed > 0);
        for unit in units.filter(|unit| !unit.is_backup) {
            let needs = &unit.class.requirements;
            let memory = needs.memory.max(unit.held_memory.load(Ordering::Relaxed));
            resources.free_memory = resources.free_memory.saturating_sub(memory);
            resources.busy = resources.busy.saturating_add(needs.slots).min(resources.slots);
            resources.suspended += u32::from(unit.interrupt.is_suspended());
        }
        resources
    }

    /// Returns the claim of `worker` for its free resources, or `None` if it can take no work.
    /// The unit in `finishing` is about to be reported, so it counts as gone.
    pub(super) fn claim(&self, worker: &str, finishing: Option<Slot>) -> Option<Claim> {
        let mut state = self.lock();
        state.charge();
        let units = state.units.iter().filter(|(slot, _)| Some(**slot) != finishing);
        let is_idle = units.clone().next().is_none();
        let units: Vec<&ActiveUnit> = units.map(|(_, unit)| unit).filter(|unit| !unit.is_backup).collect();
        let resources = self.resources_with(units.iter().copied());
        let free_slots = resources.slots - resources.busy;
        let loads = state.loads(&units);
        let preemption = if free_slots == 0 { Some(preemption(units, self.idle.slots)?) } else { None };
        Some(Claim {
            resources,
            preemption,
            takes_backups: is_idle,
            loads,
            ..Claim::new(worker, free_slots.max(1))
        })
    }

    /// Like [`Self::admit`], for a backup.
    pub(super) fn admit_backup(
        self: &Arc<Self>,
        lease: Lease,
        ttl: Duration,
        class: JobClass,
    ) -> Result<UnitPermit, NotAdmitted> {
        if !self.is_empty() {
            return Err(NotAdmitted::Busy);
        }
        let permit = self.admit(lease, ttl, class)?;
        self.lock().units.entry(lease.slot).and_modify(|unit| unit.is_backup = true);
        Ok(permit)
    }

    /// Accepts an assigned work unit, and suspends others if it takes their slot.
    pub(super) fn admit(
        self: &Arc<Self>,
        lease: Lease,
        ttl: Duration,
        class: JobClass,
    ) -> Result<UnitPermit, NotAdmitted> {
        let mut state = self.lock();
        if let Some(unit) = state.units.get_mut(&lease.slot) {
            unit.lease = lease;
            unit.is_backup = false;
            return Err(NotAdmitted::AlreadyRunning);
        }
        if class.requirements.memory > self.resources_with(state.units.values()).free_memory {
            return Err(NotAdmitted::Busy);
        }
        state.units.values().filter(|unit| unit.is_backup).for_each(|unit| unit.interrupt.cancel());
        let cores = self.idle.threads as usize;
        let running = (state.units.len() + 1).min(self.idle.slots as usize).max(1);
        // An equal share of the cores, but enough to use most machines whole once the other units have ended.
        let threads = (cores / running).max(cores.min(MIN_UNIT_THREADS));
        let interrupt = Arc::<Interrupt>::default();
        state.charge();
        let unit = ActiveUnit {
            lease,
            ttl,
            class,
            held_memory: Arc::default(),
            is_backup: false,
            started: Instant::now(),
            running_time: Duration::ZERO,
            waiting_time: Duration::ZERO,
            interrupt: interrupt.clone(),
        };
        state.units.insert(lease.slot, unit);
        self.on_changed(&mut state);
        Ok(UnitPermit { table: self.clone(), slot: lease.slot, interrupt, threads })
    }

    fn on_changed(&self, state: &mut SlotState) {
        state.choose_running(self.idle.slots);
        let has_units = !state.units.is_empty();
        state.busy_since = has_units.then(|| state.busy_since.unwrap_or_else(Instant::now));
        self.has_units.send_if_modified(|had_units| std::mem::replace(had_units, has_units) != has_units);
    }

    /// Lets work units of equal priority take turns. Never completes.
    pub(super) async fn rotate(&self) {
        loop {
            self.wait_for_units().await;
            tokio::time::sleep(TIME_SLICE).await;
            let mut state = self.lock();
            state.charge();
            state.cancel_stalled();
            state.choose_running(self.idle.slots);
        }
    }

    /// Completes when there is a work unit.
    pub(super) async fn wait_for_units(&self) {
        self.has_units.subscribe().wait_for(|has_units| *has_units).await.expect("the table owns the sender");
    }

    /// Returns the shortest TTL among the leases.
    pub(super) fn min_ttl(&self) -> Option<Duration> {
        self.lock().units.values().map(|unit| unit.ttl).min()
    }

    /// Returns the leases of all work units. A cancelled unit keeps its lease until it has stopped.
    pub(super) fn leases(&self) -> Vec<Lease> {
        self.lock().units.values().map(|unit| unit.lease).collect()
    }

    /// Cancels the work units that are still running under these leases.
    pub(super) fn cancel(&self, leases: &[Lease]) {
        let state = self.lock();
        let units = leases
            .iter()
            .filter_map(|lease| state.units.get(&lease.slot).filter(|unit| unit.lease == *lease));
        units.for_each(|unit| unit.interrupt.cancel());
    }

    fn lock(&self) -> MutexGuard<'_, SlotState> {
        self.state.lock().expect("lock poisoned")
    }
}

/// Returns the jobs for which a worker whose slots are all taken by `units` would suspend one, if any.
fn preemption(units: Vec<&ActiveUnit>, slots: u32) -> Option<Preemption> {
    if units.iter().all(|unit| unit.class.owner.is_empty()) {
        return preemption_by_priority(units, slots);
    }
    // One owner alone can hold `2 * slots + MAX_SHARING_UNITS`, and the others must still get in.
    if slots_of(&units) >= 3 * slots + MAX_SHARING_UNITS || !units.iter().any(|unit| unit.is_long()) {
        return None;
    }
    let mut by_owner: BTreeMap<&str, Vec<&ActiveUnit>> = BTreeMap::new();
    for unit in units {
        by_owner.entry(&unit.class.owner).or_default().push(unit);
    }
    let share = slots.div_ceil(by_owner.len() as u32);
    let mut terms = Preemption::new(i32::MIN, Vec::new());
    for (owner, units) in by_owner.into_iter().filter(|(_, units)| slots_of(units) >= share) {
        let own = preemption_by_priority(units, share);
        terms.served_owners.insert(owner.into(), own.as_ref().map(|own| own.min_priority));
        terms.except.extend(own.into_iter().flat_map(|own| own.except));
    }
    Some(terms)
}

fn slots_of(units: &[&ActiveUnit]) -> u32 {
    units.iter().map(|unit| unit.class.requirements.slots).sum()
}

/// Like [`preemption`], among the units of one owner that has `slots`.
fn preemption_by_priority(mut units: Vec<&ActiveUnit>, slots: u32) -> Option<Preemption> {
    let mut taken = 0;
    units.sort_by_key(|unit| Reverse(unit.class.priority));
    let last_running = units.iter().find(|unit| {
        taken += unit.class.requirements.slots;
        taken >= slots
    })?;
    let priority = last_running.class.priority;
    let extra = slots_of(&units) - slots;
    if extra >= slots + MAX_SHARING_UNITS || !units.iter().any(|unit| unit.is_long()) {
        return None;
    }
    let min_priority = if extra < MAX_SHARING_UNITS { priority } else { priority.checked_add(1)? };
    let mut except: Vec<Digest> =
        units.iter().filter(|unit| unit.class.priority <= priority).map(|unit| unit.lease.root).collect();
    except.sort();
    except.dedup();
    Some(Preemption::new(min_priority, except))
}

impl ActiveUnit {
    fn is_long(&self) -> bool {
        self.started.elapsed() >= LONG_UNIT
    }
}

impl SlotState {
    /// Adds the time since the last call to the service of the resources that were running.
    fn charge(&mut self) {
        let elapsed = std::mem::replace(&mut self.charged_at, Instant::now()).elapsed();
        for unit in self.units.values_mut() {
            if unit.interrupt.is_suspended() {
                unit.waiting_time += elapsed;
            } else {
                unit.waiting_time = Duration::ZERO;
                unit.running_time += elapsed;
                let slot_time = elapsed * unit.class.requirements.slots;
                *self.service.entry(unit.lease.root).or_default() += slot_time;
                *self.owner_service.entry(unit.class.owner.clone()).or_default() += slot_time;
            }
        }
        // With many slots, the lag must cover a whole time slice on all of them.
        let max_lag = MAX_LAG
            .max(TIME_SLICE * self.units.values().map(|unit| unit.class.requirements.slots).sum::<u32>());
        let floor =
            self.owner_service.values().max().map_or(Duration::ZERO, |most| most.saturating_sub(max_lag));
        self.owner_service.retain(|_, service| {
            *service = service.saturating_sub(floor);
            !service.is_zero()
        });
    }

    /// Returns each owner's service and its slots among `units`.
    fn loads(&self, units: &[&ActiveUnit]) -> BTreeMap<String, OwnerLoad> {
        let mut loads: BTreeMap<String, OwnerLoad> = BTreeMap::new();
        for (owner, service) in &self.owner_service {
            loads.entry(owner.clone()).or_default().service = *service;
        }
        for unit in units {
            loads.entry(unit.class.owner.clone()).or_default().slots += unit.class.requirements.slots;
        }
        loads
    }

    /// Cancels the work units that have been suspended for too long, which releases them.
    fn cancel_stalled(&self) {
        let is_stalled = |unit: &&ActiveUnit| {
            unit.waiting_time > MIN_SUSPENSION_LIMIT + unit.running_time * SUSPENSION_FACTOR
        };
        self.units.values().filter(is_stalled).for_each(|unit| unit.interrupt.cancel());
    }

    /// Fills the slots in order of the owner's service, priority, service and age, and suspends the other work units.
    fn choose_running(&mut self, slots: u32) {
        let floor = self.service.values().max().map_or(Duration::ZERO, |most| most.saturating_sub(MAX_LAG));
        // A resource at the floor is like a new one, so only the others need to be remembered.
        self.service.retain(|_, service| *service > floor);
        if self.units.is_empty() {
            self.service.clear();
        }
        for unit in self.units.values() {
            self.service.entry(unit.lease.root).or_insert(floor);
        }
        let mut units: Vec<&ActiveUnit> = self.units.values().collect();
        units.sort_by_key(|unit| {
            let owner_service = self.owner_service.get(&unit.class.owner).copied();
            (owner_service, Reverse(unit.class.priority), self.service[&unit.lease.root], unit.started)
        });
        let mut taken = 0;
        for unit in units {
            unit.interrupt.set_suspended(taken >= slots);
            taken += unit.class.requirements.slots;
        }
    }
}

impl UnitPermit {
    /// Waits for the work unit's memory, unless it is cancelled first.
    pub(super) async fn reserve_memory(&self) -> Result<Reservation, UnitError> {
        let bytes = self.table.lock().units[&self.slot].class.requirements.memory;
        let memory = self.table.budget.reservation(MemoryUse::Work);
        let cancelled = async {
            while self.interrupt.check_cancelled().is_ok() {
                tokio::time::sleep(TIME_SLICE).await;
            }
        };
        tokio::select! {
            biased;
            grown = memory.grow_to(bytes) => grown.map_err(|problem| UnitError::Transient(problem.detail))?,
            () = cancelled => return Err(UnitError::Cancelled),
        }
        Ok(memory)
    }

    /// Withholds this memory from other work units, if it exceeds that of the unit's class.
    pub(super) fn track_memory(&self, held: Arc<AtomicU64>) {
        self.table.lock().units.entry(self.slot).and_modify(|unit| unit.held_memory = held);
    }

    /// Returns the latest lease on the work unit.
    pub(super) fn lease(&self) -> Lease {
        self.table.lock().units[&self.slot].lease
    }

    /// Frees the work unit's place, and returns the latest lease on it.
    pub(super) fn finish(mut self) -> Lease {
        self.remove().expect("only the permit removes its unit")
    }

    fn remove(&mut self) -> Option<Lease> {
        let mut state = self.table.lock();
        // After `finish`, the slot may already belong to another permit.
        state.units.get(&self.slot).filter(|unit| Arc::ptr_eq(&unit.interrupt, &self.interrupt))?;
        state.charge();
        let unit = state.units.remove(&self.slot)?;
        self.table.on_changed(&mut state);
        Some(unit.lease)
    }

    /// Returns the class of the work unit's job.
    pub(super) fn class(&self) -> JobClass {
        self.table.lock().units[&self.slot].class.clone()
    }

    /// Returns the number of slots that the work unit occupies.
    pub(super) fn slots(&self) -> u32 {
        self.table.lock().units[&self.slot].class.requirements.slots
    }
}

impl Drop for UnitPermit {
    fn drop(&mut self) {
        self.remove();
        self.interrupt.cancel();
    }
}

#[cfg(test)]
mod tests;
