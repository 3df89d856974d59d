//! A worker's claims for work, and the grants that it gets in response.

use std::{sync::Arc, time::Duration};

use dml_core::{
    lease::{Lease, Slot},
    node::{Assignment, Claim, Extended, Extension, JobClass, Preemption, Request, Response},
};

use crate::{
    WorkerState,
    slots::{NotAdmitted, SlotTable, UnitPermit},
};

/// Returns a claim for the worker's free resources, or `None` if it can take no work.
///
/// A claim that follows the work unit in `finishing` asks only for that unit's slot, because the main loop is
/// already offering the others.
pub(super) fn claim_request(
    shared: &WorkerState,
    finishing: Option<Slot>,
    wait: Duration,
) -> Option<Extended<Request>> {
    if *shared.draining.borrow() {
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
) -> Option<Extended<Request>> {
    let resources = shared.slots.resources();
    // A job that waits for memory needs this one's, whatever slots are free.
    if resources.busy < resources.slots && class.requirements.memory == 0 {
        return None;
    }
    let mut request = claim_request(shared, Some(lease.slot), Duration::ZERO)?;
    let mut terms = Preemption::new(i32::MIN, vec![lease.root]);
    terms.served_owners.insert(class.owner.clone(), Some(class.priority));
    request.extension.preemption.get_or_insert(terms);
    request.extension.takes_backups = false;
    Some(request)
}

/// Returns the claim that describes the worker in a long poll. It has no slots if the worker can take no work.
pub(super) fn standby_claim(shared: &WorkerState, wait: Duration) -> Extended<Claim> {
    let terms = shared.slots.claim_terms(None).filter(|_| !*shared.draining.borrow());
    let (slots, mut extension): (u32, Extension) = terms.unwrap_or_default();
    extension.incarnation = Some(shared.incarnation);
    let claim = Claim {
        worker: shared.options.name.clone(),
        slots,
        capacity: extension.resources.get_or_insert_with(|| shared.slots.resources()).slots,
        have: Vec::new(),
        address: shared.options.address,
        wait_ms: wait.as_millis() as u64,
    };
    Extended::new(claim, extension)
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
