//! The table of active leases, indexed by slot, by expiry time and by epoch.

use alloc::{collections::BTreeSet, string::String};
use core::time::Duration;

use super::Slot;
use crate::{deadline_map::DeadlineMap, id::Digest};

pub(super) struct ActiveLease {
    pub(super) worker: String,
    pub(super) epoch: u64,
    /// The time of the grant, or `None` if the lease was adopted.
    pub(super) granted_at: Option<Duration>,
}

#[derive(Default)]
pub(super) struct ActiveLeases {
    by_slot: DeadlineMap<Slot, ActiveLease>,
    by_epoch: BTreeSet<(u64, Slot)>,
}

impl ActiveLeases {
    pub(super) fn by_slot(&self) -> &DeadlineMap<Slot, ActiveLease> {
        &self.by_slot
    }

    pub(super) fn get(&self, slot: &Slot) -> Option<&ActiveLease> {
        self.by_slot.get(slot)
    }

    /// Returns the slot of the job's lease with this epoch.
    pub(super) fn find_epoch(&self, job: Digest, epoch: u64) -> Option<Slot> {
        let (first, last) = Slot::in_rounds(job, 0, u32::MAX).into_inner();
        self.by_epoch.range((epoch, first)..=(epoch, last)).next().map(|(_, slot)| *slot)
    }

    pub(super) fn insert(&mut self, slot: Slot, lease: ActiveLease, until: Duration) {
        self.remove(&slot);
        self.by_epoch.insert((lease.epoch, slot));
        self.by_slot.insert(slot, lease, until);
    }

    pub(super) fn remove(&mut self, slot: &Slot) -> Option<ActiveLease> {
        let lease = self.by_slot.remove(slot)?;
        self.by_epoch.remove(&(lease.epoch, *slot));
        Some(lease)
    }

    pub(super) fn set_expiry(&mut self, slot: &Slot, until: Duration) {
        self.by_slot.set_deadline(slot, until);
    }
}
