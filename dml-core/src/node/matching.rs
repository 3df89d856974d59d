//! Matching of claims to scheduling classes, and the reservations that keep large jobs from starving.

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::{cmp::Reverse, time::Duration};

use super::{Claim, ClassOffer, JobClass};
use crate::{
    id::Digest,
    resources::{OwnerLoad, Requirements},
};

/// The work that a claim can still accept.
pub(super) struct ClaimFilter<'a> {
    claim: &'a Claim,
    free_slots: u32,
    free_memory: u64,
}

impl<'a> ClaimFilter<'a> {
    pub(super) fn new(claim: &'a Claim) -> Self {
        Self { claim, free_slots: claim.slots, free_memory: claim.resources.free_memory }
    }

    /// Returns `true` if the worker can start a work unit of this owner, class and priority now.
    pub(super) fn accepts(&self, owner: &str, class: &Requirements, priority: i32) -> bool {
        self.claim.next_owner.as_deref().is_none_or(|next| next == owner)
            && self.is_eligible(owner, class, priority)
            && self.has_space_for(class)
            && self.is_unreserved(owner, class, priority)
    }

    pub(super) fn accepts_offer(&self, offer: &ClassOffer) -> bool {
        self.accepts(&offer.class.owner, &offer.class.requirements, offer.class.priority)
    }

    /// Returns an owner's use of the worker.
    pub(super) fn load(&self, owner: &str) -> OwnerLoad {
        self.claim.loads.get(owner).copied().unwrap_or_default()
    }

    /// Returns the resources whose jobs the worker does not accept.
    pub(super) fn excluded_roots(&self) -> &'a [Digest] {
        self.claim.preemption.as_ref().map_or(&[], |preemption| &preemption.except)
    }

    /// Subtracts an assigned work unit from the free resources.
    pub(super) fn take(&mut self, class: &Requirements) {
        self.free_slots -= class.slots;
        self.free_memory -= class.memory;
    }

    /// Returns `true` if the worker would accept the class once enough of its work units have finished.
    pub(super) fn is_eligible(&self, owner: &str, class: &Requirements, priority: i32) -> bool {
        self.claim.resources.can_hold(class)
            && self.claim.preemption.as_ref().is_none_or(|terms| terms.admits(owner, priority))
    }

    pub(super) fn has_space_for(&self, class: &Requirements) -> bool {
        class.slots <= self.free_slots && class.memory <= self.free_memory
    }

    /// Returns `true` unless the work unit would take resources that are being collected for another class.
    fn is_unreserved(&self, owner: &str, class: &Requirements, priority: i32) -> bool {
        let Some(reserved) = &self.claim.reserved_for else { return true };
        // A minimal class takes no memory, so it cannot delay a job that waits only for memory.
        let is_harmless = class.is_minimal()
            && reserved.requirements.slots == 1
            && !self.has_space_for(&reserved.requirements);
        // A stream of large jobs must not keep a worker from the other owners.
        let overrides = if owner == reserved.owner {
            priority > reserved.priority
        } else {
            self.load(owner).service < self.load(&reserved.owner).service
        };
        *class == reserved.requirements || overrides || is_harmless
    }
}

/// The time for which smaller jobs may overtake a class before a worker is reserved for it.
const RESERVE_AFTER: Duration = Duration::from_secs(2);

/// The classes that are waiting for a worker to have enough free slots or memory.
///
/// Smaller work units would take every slot and byte as it becomes free. A class that has waited for
/// [`RESERVE_AFTER`] therefore reserves one worker, which starts no competing work until the class fits. The
/// other workers go on with smaller jobs (Lifka 1995, "The ANL/IBM SP Scheduling System").
#[derive(Default)]
pub(super) struct Reservations {
    waiting: BTreeMap<Requirements, WaitingClass>,
}

struct WaitingClass {
    since: Duration,
    /// The reserved worker, and the time at which it must have claimed again to stay reserved.
    worker: Option<(String, Duration)>,
}

impl Reservations {
    /// Returns the class for which a claim's worker is reserved, if any. `offers` is all work in the cluster,
    /// and the reservation lapses if the worker is silent for `timeout`.
    pub(super) fn update(
        &mut self,
        now: Duration,
        timeout: Duration,
        worker: &str,
        filter: &ClaimFilter,
        offers: &[&ClassOffer],
    ) -> Option<JobClass> {
        let mut unserved: Vec<&JobClass> =
            offers.iter().filter(|offer| offer.unserved).map(|offer| &offer.class).collect();
        self.waiting.retain(|waiting, _| unserved.iter().any(|class| class.requirements == *waiting));
        unserved.retain(|class| filter.is_eligible(&class.owner, &class.requirements, class.priority));
        for class in unserved.iter().filter(|class| !filter.has_space_for(&class.requirements)) {
            self.waiting
                .entry(class.requirements.clone())
                .or_insert(WaitingClass { since: now, worker: None });
        }
        let overdue = unserved.into_iter().filter_map(|class| {
            let waiting = self.waiting.get(&class.requirements)?;
            let is_taken =
                waiting.worker.as_ref().is_some_and(|(other, until)| other != worker && now < *until);
            (now >= waiting.since + RESERVE_AFTER && !is_taken).then_some((class, waiting.since))
        });
        let (oldest, _) = overdue.min_by_key(|(class, since)| {
            (filter.load(&class.owner).service, Reverse(class.priority), *since)
        })?;
        self.waiting.get_mut(&oldest.requirements)?.worker = Some((worker.into(), now + timeout));
        Some(oldest.clone())
    }

    /// Returns `true` if a worker is reserved for a class.
    pub(super) fn has_reserved(&self, now: Duration, worker: &str) -> bool {
        self.waiting.values().any(|waiting| {
            waiting.worker.as_ref().is_some_and(|(name, until)| name == worker && now < *until)
        })
    }

    /// Ends the wait of a class, because one of its work units was assigned.
    pub(super) fn on_assigned(&mut self, class: &Requirements) {
        self.waiting.remove(class);
    }
}
