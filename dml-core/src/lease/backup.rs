//! Backup leases: a second worker computes a unit that is overdue or on a slow worker, and the first result counts (Dean and
//! Ghemawat 2004, "MapReduce", section 3.6).
//!
//! The same rule moves a sequential job to the fastest worker, because the winner of a round gets the next one.

use alloc::{string::String, vec::Vec};
use core::time::Duration;

use super::{Lease, Leases, Slot, WorkUnit, active::ActiveLease};
use crate::id::Digest;

/// The age from which a lease may get a backup, and that from which it may be overdue.
const MIN_AGE: Duration = Duration::from_millis(200);
const MIN_OVERDUE_AGE: Duration = Duration::from_millis(500);

/// A unit is overdue after this many times the mean of its job's finished units. The rounds of a sequential job vary more.
const OVERDUE_FACTOR: f64 = 1.5;
const OVERDUE_ROUND_FACTOR: f64 = 3.0;

/// The speed that a backup needs, over that of the lease's holder: for an overdue unit, for a job that the holder has run for
/// [`LONG_RUN`], and for any other. Measured speeds are too noisy for smaller margins.
const OVERDUE_SPEED: f64 = 0.7;
const LONG_RUN_SPEED: f64 = 1.2;
const EARLY_SPEED: f64 = 1.5;
const LONG_RUN: Duration = Duration::from_secs(10);

/// The number of rounds that backups may lose before a job gets no more.
const MAX_LOST_ROUNDS: u32 = 3;

/// How fast a lease's holder works.
#[derive(Clone, Copy)]
pub(crate) struct HolderPace {
    /// See [`WorkerResources::speed`](crate::WorkerResources::speed).
    pub(crate) speed: u32,
    /// The time since which it has run the job without a break.
    pub(crate) since: Duration,
}

/// The history of a job's work units.
#[derive(Default)]
pub(super) struct JobPace {
    finished: u32,
    total_time: Duration,
    lost_rounds: u32,
}

pub(super) struct BackupLease {
    pub(super) worker: String,
    pub(super) epoch: u64,
}

impl Leases {
    /// Lets a lease get a backup.
    pub(crate) fn set_pace(&mut self, slot: &Slot, pace: HolderPace) {
        self.held.set_pace(slot, pace);
    }

    /// Returns the pace of a slot's holder.
    pub(crate) fn pace(&self, slot: &Slot) -> Option<HolderPace> {
        self.held.get(slot)?.pace
    }

    /// Records the time that a slot's holder has needed for it.
    pub(crate) fn record_duration(&mut self, now: Duration, slot: &Slot) {
        if let Some(age) = self.paced_age(now, slot) {
            let pace = self.paces.entry(slot.job).or_default();
            pace.finished += 1;
            pace.total_time += age;
        }
    }

    /// Returns `true` if any lease may get a backup, now or later.
    pub(crate) fn has_paced_leases(&self) -> bool {
        self.held.by_slot().range(..).any(|(_, held, _)| held.pace.is_some())
    }

    /// Returns the time for which a slot's holder has had it, if it may get a backup.
    pub(crate) fn paced_age(&self, now: Duration, slot: &Slot) -> Option<Duration> {
        Some(now.saturating_sub(self.held.get(slot)?.paced_since()?))
    }

    /// Returns the slots for which `needed_speed` gives a speed, the oldest lease first, with that speed.
    pub(crate) fn backup_candidates(&self, needed_speed: impl Fn(&Slot) -> Option<u32>) -> Vec<(Slot, u32)> {
        let leases = self.held.by_slot().range(..);
        let candidates =
            leases.filter_map(|(slot, held, _)| Some((held.granted_at, slot, needed_speed(&slot)?)));
        let mut candidates = Vec::from_iter(candidates);
        candidates.sort_unstable();
        candidates.into_iter().map(|(_, slot, speed)| (slot, speed)).collect()
    }

    /// Returns the speed from which a worker would get a backup of a slot now, if any would. `has_results` is set if
    /// other units of its round have finished.
    pub(crate) fn backup_speed(&self, now: Duration, slot: &Slot, has_results: bool) -> Option<u32> {
        let holder = self.pace(slot)?;
        let age = self.paced_age(now, slot)?;
        let job = self.paces.get(&slot.job);
        let is_round = slot.piece == WorkUnit::Fold;
        let has_backup = match is_round {
            true => self.backups_of(slot.job).any(|other| other.piece == WorkUnit::Fold),
            false => self.backups.get(slot).is_some(),
        };
        if age < MIN_AGE || has_backup || job.is_some_and(|job| job.lost_rounds >= MAX_LOST_ROUNDS) {
            return None;
        }

        let factor = if let Some(lateness) = self.lateness(now, slot, has_results) {
            // The holder may have become slower than it has stated.
            OVERDUE_SPEED / f64::from(1 << lateness.min(16))
        } else if now.saturating_sub(holder.since) >= LONG_RUN {
            LONG_RUN_SPEED
        } else {
            EARLY_SPEED
        };
        Some((f64::from(holder.speed) * factor) as u32)
    }

    /// Returns the number of times that a lease's age has doubled since it became overdue, if it is.
    pub(crate) fn lateness(&self, now: Duration, slot: &Slot, has_results: bool) -> Option<u32> {
        let is_round = slot.piece == WorkUnit::Fold;
        let allowed = if is_round { OVERDUE_ROUND_FACTOR } else { OVERDUE_FACTOR };
        let mean = self.paces.get(&slot.job).and_then(|job| job.total_time.checked_div(job.finished));
        // Units that finished at a previous owner were not timed here, but took less time than this one.
        let mean = mean.or((has_results && !is_round).then_some(Duration::ZERO))?;
        let limit = mean.mul_f64(allowed).max(MIN_OVERDUE_AGE);
        (self.paced_age(now, slot)?.as_millis() / limit.as_millis()).checked_ilog2()
    }

    /// Grants a backup of a slot, unless `worker` holds that slot itself.
    pub(crate) fn grant_backup(
        &mut self,
        now: Duration,
        slot: Slot,
        root: Digest,
        worker: &str,
    ) -> Option<Lease> {
        self.held.get(&slot).filter(|held| held.worker != worker)?;
        self.epoch += 1;
        self.backups.insert(
            slot,
            BackupLease { worker: worker.into(), epoch: self.epoch },
            now + self.duration,
        );
        Some(Lease { slot, root, epoch: self.epoch })
    }

    /// Renews a backup. That of a round outlives the round, because its worker will have loaded the rows for the next.
    pub(super) fn renew_backup(&mut self, now: Duration, lease: &Lease) -> bool {
        let is_held = self.backups.get(&lease.slot).is_some_and(|backup| backup.epoch == lease.epoch);
        if is_held {
            self.backups.set_deadline(&lease.slot, now + self.duration);
        }
        is_held
    }

    /// Ends a backup if `lease` is one, even if its worker has gone on to a later round. Returns its worker.
    pub(crate) fn end_backup(&mut self, lease: &Lease) -> Option<String> {
        let is_it = |slot: &Slot| self.backups.get(slot).is_some_and(|backup| backup.epoch == lease.epoch);
        let slot = self.backups_of(lease.slot.job).find(is_it)?;
        self.backups.remove(&slot).map(|backup| backup.worker)
    }

    /// Records that a backup has finished a round of this job too late.
    pub(crate) fn record_lost_round(&mut self, job: Digest) {
        self.paces.entry(job).or_default().lost_rounds += 1;
    }

    /// Makes a slot's backup its lease, once the first one has ended without a result.
    pub(super) fn promote_backup(&mut self, slot: &Slot) {
        if let Some(until) = self.backups.deadline(slot)
            && let Some(BackupLease { worker, epoch }) = self.backups.remove(slot)
        {
            self.held.insert(
                *slot,
                ActiveLease::new(&worker, epoch, until.saturating_sub(self.duration)),
                until,
            );
        }
    }

    pub(super) fn backups_of(&self, job: Digest) -> impl Iterator<Item = Slot> {
        self.backups.range(Slot::in_rounds(job, 0, u32::MAX)).map(|(slot, ..)| slot)
    }
}
