//! The table of active leases, indexed by slot, by expiry time and by epoch.

use alloc::{collections::BTreeSet, string::String, vec::Vec};
use core::time::Duration;

use super::{HolderPace, Slot};
use crate::{deadline_map::DeadlineMap, id::Digest};

pub(super) struct ActiveLease {
    pub(super) worker: String,
    pub(super) epoch: u64,
    /// The time of the grant, or `None` if the lease was adopted.
    pub(super) granted_at: Option<Duration>,
    /// The time of the last renewal, or of the grant.
    pub(super) renewed_at: Duration,
    /// Set by a renewal at this node, which shows that the grant has reached its worker.
    pub(super) is_confirmed: bool,
    /// The time by which congestion has extended the lease since `renewed_at`.
    pub(super) grace: Duration,
    /// Set if the lease may get a backup.
    pub(super) pace: Option<HolderPace>,
}

impl ActiveLease {
    pub(super) fn new(worker: &str, epoch: u64, renewed_at: Duration) -> Self {
        Self {
            worker: worker.into(),
            epoch,
            granted_at: None,
            renewed_at,
            is_confirmed: false,
            grace: Duration::ZERO,
            pace: None,
        }
    }

    /// Returns the time of the grant or the handover, if the lease may get a backup.
    pub(super) fn paced_since(&self) -> Option<Duration> {
        self.pace.map(|pace| self.granted_at.unwrap_or(pace.since))
    }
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

    pub(super) fn set_pace(&mut self, slot: &Slot, pace: HolderPace) {
        if let Some(lease) = self.by_slot.get_mut(slot) {
            lease.pace = Some(pace);
        }
    }

    pub(super) fn renew(&mut self, slot: &Slot, now: Duration, until: Duration) {
        let Some(lease) = self.by_slot.get_mut(slot) else { return };
        lease.renewed_at = now;
        lease.is_confirmed = true;
        lease.grace = Duration::ZERO;
        self.by_slot.set_deadline(slot, until);
    }

    /// Postpones the expiry of each lease by its `delay`, but not beyond `latest`.
    pub(super) fn extend(&mut self, latest: Duration, delay: impl Fn(&mut ActiveLease) -> Duration) {
        let expiries: Vec<_> = self.by_slot.range(..).map(|(slot, _, until)| (slot, until)).collect();
        for (slot, until) in expiries {
            let delay = self.by_slot.get_mut(&slot).map(&delay).unwrap_or_default();
            self.by_slot.set_deadline(&slot, latest.min(until + delay));
        }
    }
}
