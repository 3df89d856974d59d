//! A worker's claims for work, and the assignments that it gets in response.

use std::{sync::Arc, time::Duration};

use dml_core::{
    lease::{Lease, Slot},
    node::{Assignment, Claim, JobClass, Preemption, Request, Response},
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
pub(super) fn free_claim(shared: &WorkerState, finishing: Option<Slot>, wait: Duration) -> Option<Claim> {
    if !shared.takes_work() {
        return None;
    }
    let claim = shared.slots.claim(&shared.options.name, finishing)?;
    // A preempting claim does not wait, so that new work goes to the waiting claim of an idle worker instead.
    let wait = if claim.preemption.is_some() { Duration::ZERO } else { wait };
    Some(Claim {
        incarnation: Some(shared.incarnation),
        address: shared.options.address,
        slots: if finishing.is_some() { 1 } else { claim.slots },
        have: shared.cache.datasets(),
        wait_ms: wait.as_millis() as u64,
        takes_backups: claim.takes_backups && !shared.assistance.is_assisting(),
        ..claim
    })
}

/// Returns a claim for the work that should get the slot of a sequential job between two of its rounds: that of other
/// resources, unless it is the same owner's and less urgent. Returns `None` if the worker has a free slot anyway.
pub(super) fn yielding_claim(
    shared: &WorkerState,
    lease: Lease,
    class: &JobClass,
    keeps_turn: bool,
) -> Option<Claim> {
    let resources = shared.slots.resources();
    // A job that waits for memory needs this one's, whatever slots are free.
    if resources.busy < resources.slots && class.requirements.memory == 0 {
        return None;
    }
    let mut claim = free_claim(shared, Some(lease.slot), Duration::ZERO)?;
    claim.preemption.get_or_insert_with(|| yielding_terms(lease, class, keeps_turn));
    claim.takes_backups = false;
    Some(claim)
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
pub(super) fn standby_claim(shared: &WorkerState, wait: Duration) -> Claim {
    let name = &shared.options.name;
    let free = shared.slots.claim(name, None).filter(|_| shared.takes_work());
    let mut claim =
        free.unwrap_or_else(|| Claim { resources: shared.slots.resources(), ..Claim::new(name, 0) });
    if *shared.paused.borrow() {
        // With no slot free, no db node holds work back for this worker.
        claim.resources.busy = claim.resources.slots;
        claim.resources.labels.insert(PAUSED_LABEL.into());
    }
    Claim {
        incarnation: Some(shared.incarnation),
        address: shared.options.address,
        wait_ms: wait.as_millis() as u64,
        ..claim
    }
}

/// Makes a worker known to its db node while it is paused, or measures the speed that its first claim for work must state.
pub(super) async fn announce(shared: &WorkerState) {
    if shared.options.address.is_none() {
        return;
    }
    let claim = Claim { slots: 0, takes_backups: false, ..standby_claim(shared, Duration::ZERO) };
    // The first claim for work has the same effect.
    drop(shared.work_link.ask(&Request::Claim(claim)).await);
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

/// Returns the assignment in a response that grants at most one.
pub(super) fn granted(response: Response) -> Option<Assignment> {
    let Response::Work(mut work) = response else { return None };
    work.pop()
}

/// Reserves a work unit's slots and memory.
pub(super) fn admit(slots: &Arc<SlotTable>, assignment: &Assignment) -> Result<UnitPermit, NotAdmitted> {
    let ttl = Duration::from_millis(assignment.lease_ms.max(3));
    let admit = if assignment.backup_speed.is_some() { SlotTable::admit_backup } else { SlotTable::admit };
    admit(slots, assignment.lease, ttl, assignment.class.clone())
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
