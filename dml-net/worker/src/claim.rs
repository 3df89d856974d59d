//! A worker's claims for work, and the grants that it gets in response.

use std::{sync::Arc, time::Duration};

use dml_core::{
    lease::{Lease, Slot},
    node::{Assignment, Claim, Extended, Extension, JobClass, Preemption, Request, Response},
};

use crate::{
    WorkerState,
    pause::PAUSED_LABEL,
    slots::{NotAdmitted, SlotTable, UnitPermit},
};

/// The interval at which a paused worker reports to its db node, which would otherwise forget it.
const ANNOUNCEMENT_INTERVAL: Duration = Duration::from_secs(2);

/// Returns a claim for the worker's free resources, or `None` if it can take no work.
///
/// A claim that follows the work unit in `finishing` asks only for that unit's slot, because the main loop is
/// already offering the others.
pub(super) fn claim_request(
    shared: &WorkerState,
    finishing: Option<Slot>,
    wait: Duration,
) -> Option<Extended<Request>> {
    if !shared.takes_work() {
        return None;
    }
    let (free_slots, mut extension) = shared.slots.claim_terms(finishing)?;
    extension.incarnation = Some(shared.incarnation);
    extension.takes_backups &= !shared.assistance.is_assisting();
    // A preempting claim does not wait, so that new work goes to the waiting claim of an idle worker instead.
    let wait = if extension.preemption.is_some() { Duration::ZERO } else { wait };
    let claim = Claim {
        worker: shared.options.name.clone(),
        slots: if finishing.is_some() { 1 } else { free_slots },
        capacity: extension.resources.as_ref()?.slots,
        have: shared.cache.datasets(),
        address: shared.options.address,
        wait_ms: wait.as_millis() as u64,
    };
    Some(Extended::new(Request::Claim(claim), extension))
}

/// Returns a claim for the work that should get the slot of a sequential job between two of its rounds: that of other
/// resources, unless it is the same owner's and less urgent. Returns `None` if the worker has a free slot anyway.
pub(super) fn yielding_claim(
    shared: &WorkerState,
    lease: Lease,
    class: &JobClass,
    keeps_turn: bool,
) -> Option<Extended<Request>> {
    let resources = shared.slots.resources();
    // A job that waits for memory needs this one's, whatever slots are free.
    if resources.busy < resources.slots && class.requirements.memory == 0 {
        return None;
    }
    let mut request = claim_request(shared, Some(lease.slot), Duration::ZERO)?;
    request.extension.preemption.get_or_insert_with(|| yielding_terms(lease, class, keeps_turn));
    request.extension.takes_backups = false;
    Some(request)
}

fn yielding_terms(lease: Lease, class: &JobClass, keeps_turn: bool) -> Preemption {
    let (others, own) = match keeps_turn {
        true => (i32::MAX, class.priority.checked_add(1)),
        false => (i32::MIN, Some(class.priority)),
    };
    let mut terms = Preemption::new(others, vec![lease.root]);
    terms.served_owners.insert(class.owner.clone(), own);
    terms
}

/// Returns the claim that describes the worker in a long poll. It has no slots if the worker can take no work.
pub(super) fn standby_claim(shared: &WorkerState, wait: Duration) -> Extended<Claim> {
    let terms = shared.slots.claim_terms(None).filter(|_| shared.takes_work());
    let (slots, mut extension): (u32, Extension) = terms.unwrap_or_default();
    extension.incarnation = Some(shared.incarnation);
    let resources = extension.resources.get_or_insert_with(|| shared.slots.resources());
    if *shared.paused.borrow() {
        // With no slot free, no db node holds work back for this worker.
        resources.busy = resources.slots;
        resources.labels.insert(PAUSED_LABEL.into());
    }
    let claim = Claim {
        worker: shared.options.name.clone(),
        slots,
        capacity: resources.slots,
        have: Vec::new(),
        address: shared.options.address,
        wait_ms: wait.as_millis() as u64,
    };
    Extended::new(claim, extension)
}

/// Makes a worker known to its db node while it is paused, or measures the speed that its first claim for work must state.
pub(super) async fn announce(shared: &WorkerState) {
    if shared.options.address.is_none() {
        return;
    }
    let Extended { value: claim, mut extension, .. } = standby_claim(shared, Duration::ZERO);
    extension.takes_backups = false;
    let request = Extended::new(Request::Claim(Claim { slots: 0, ..claim }), extension);
    // The first claim for work has the same effect.
    drop(shared.work_link.ask_extended(&request).await);
}

/// Announces the worker for as long as it is paused. Never completes.
pub(super) async fn stay_known(shared: &WorkerState) {
    let mut paused = shared.paused.subscribe();
    while paused.wait_for(|is_paused| *is_paused).await.is_ok() {
        // A busy worker's heartbeat does the same.
        if shared.slots.is_empty() && !shared.is_stopping() {
            announce(shared).await;
        }
        tokio::time::sleep(ANNOUNCEMENT_INTERVAL).await;
    }
}

/// An assignment with the class of its job.
pub(super) struct Grant {
    pub(super) assignment: Assignment,
    class: JobClass,
    /// Set for a backup, to the speed that it needs.
    pub(super) backup_speed: Option<u32>,
}

impl Grant {
    /// Returns the grants in a response.
    pub(super) fn all(response: Extended<Response>) -> Vec<Self> {
        let Response::Work(work) = response.value else { return Vec::new() };
        let grant = |assignment: Assignment| {
            let class =
                response.extension.classes.get(&assignment.lease.slot.job).cloned().unwrap_or_default();
            Self { assignment, class, backup_speed: response.extension.backup_speed }
        };
        work.into_iter().map(grant).collect()
    }

    /// Reserves the work unit's slots and memory.
    pub(super) fn admit(&self, slots: &Arc<SlotTable>) -> Result<UnitPermit, NotAdmitted> {
        let ttl = Duration::from_millis(self.assignment.lease_ms.max(3));
        let admit = if self.backup_speed.is_some() { SlotTable::admit_backup } else { SlotTable::admit };
        admit(slots, self.assignment.lease, ttl, self.class.clone())
    }
}

#[cfg(test)]
mod tests {
    use dml_compute::{Engine, Registry, host::FitHost};
    use dml_core::{Digest, lease::WorkUnit};
    use dml_net_client::link::Link;
    use dml_net_transport::{memory::MemoryUse, peer::Peer};
    use tokio::time::sleep;

    use super::*;
    use crate::{
        Options, Resources,
        assistance::{Host, HostRole},
    };

    #[tokio::test(start_paused = true)]
    async fn a_fit_that_was_slow_to_load_onto_the_disk_gets_a_long_turn() {
        let engine = Engine::new(Registry::default()).into();
        let shared = WorkerState::new(
            Link::new([Peer::router(axum::Router::new())]),
            engine,
            Options::default(),
            Resources::default(),
        );
        let job = Digest::of(b"job");
        let memory = shared.memory.reservation(MemoryUse::Work);
        let host = Host::new(shared, job, memory, HostRole::Alone);
        let lease = Lease { slot: Slot { job, round: 0, piece: WorkUnit::Fold }, root: job, epoch: 1 };
        let lowest_priority =
            || yielding_terms(lease, &JobClass::default(), host.keeps_turn()).served_owners[""];

        sleep(Duration::from_secs(5)).await;
        assert_eq!(lowest_priority(), Some(0), "rows in memory are cached");
        host.spill_store().unwrap();
        sleep(Duration::from_secs(30)).await;
        assert_eq!(lowest_priority(), Some(1));
        sleep(Duration::from_secs(10)).await;
        assert_eq!(lowest_priority(), Some(0));
    }
}
