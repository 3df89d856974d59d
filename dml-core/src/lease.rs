//! Leases on work units.
//!
//! Leases only avoid duplicate work. Results are deterministic, so they are accepted from any worker, with or
//! without the lease. A lease expires unless it is renewed, so a dead worker's units become available again
//! without coordination.
//!
//! ```
//! use dml_core::Digest;
//! use dml_core::lease::{Leases, Slot, WorkUnit};
//! use std::time::Duration;
//!
//! let seconds = Duration::from_secs;
//! let job = Digest::of(b"job");
//! let slot = Slot { job, round: 0, piece: WorkUnit::Unit(0) };
//! let mut leases = Leases::new(seconds(20), 0);
//!
//! let first = leases.grant(seconds(0), slot, job, "worker-a");
//! assert!(leases.renew(seconds(10), &first));
//! assert!(leases.expire(seconds(29)).is_empty());
//!
//! // After 20 s without a renewal, another worker takes over, and the first lease is void.
//! assert_eq!(leases.expire(seconds(30)), [slot]);
//! let second = leases.grant(seconds(30), slot, job, "worker-b");
//! assert_eq!(leases.holder(&second), Some("worker-b"));
//! assert!(!leases.renew(seconds(31), &first));
//! ```

mod active;
mod affinity;
mod backup;
mod locality;
mod overload;
mod selection;

use alloc::{collections::BTreeMap, vec::Vec};
use core::{
    ops::{Bound, RangeBounds, RangeInclusive},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    deadline_map::DeadlineMap,
    id::Digest,
    injected_bugs::{self, Bug},
};
use active::{ActiveLease, ActiveLeases};
use affinity::{Affinity, ChunkHomes};
pub(crate) use backup::HolderPace;
use backup::{BackupLease, JobPace};
use selection::SearchCursor;

/// The smallest amount of work that a worker leases: one unit of a round, or the round's reduce step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WorkUnit {
    /// The unit with this index.
    Unit(u32),
    /// The reduce step that ends a round. If the round has a single unit, this step also runs that unit.
    Fold,
}

/// A work unit in a specific round of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Slot {
    /// The job's ID.
    pub job: Digest,
    /// The round's index.
    pub round: u32,
    /// The work unit within the round.
    pub piece: WorkUnit,
}

impl Slot {
    /// Returns the range of a job's slots from round `first` to round `last`.
    fn in_rounds(job: Digest, first: u32, last: u32) -> RangeInclusive<Self> {
        Self { job, round: first, piece: WorkUnit::Unit(0) }..=Self {
            job,
            round: last,
            piece: WorkUnit::Fold,
        }
    }
}

/// A worker's handle to a lease. The epoch distinguishes it from other leases on the same work unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Lease {
    /// The leased work unit.
    pub slot: Slot,
    /// The resource that the job belongs to. Its owner tracks the lease.
    pub root: Digest,
    /// A number that identifies this grant.
    pub epoch: u64,
}

/// The leases that a node has granted. They are kept only in memory, so a restart frees all work units.
pub struct Leases {
    duration: Duration,
    first_epoch: u64,
    epoch: u64,
    held: ActiveLeases,
    /// The number of lost leases on each slot that is still needed. See [`Leases::forget`].
    lost: BTreeMap<Slot, u32>,
    /// The released slots that may not be leased again before a deadline.
    paused: DeadlineMap<Slot, ()>,
    /// The second lease of some slots.
    backups: DeadlineMap<Slot, BackupLease>,
    paces: BTreeMap<Digest, JobPace>,
    /// The number of leases granted.
    pub(crate) total_granted: u64,
    /// The number of leases that expired or whose worker was found dead.
    pub(crate) total_lost: u64,
    /// The number of leases that [`Leases::release_orphans`] ended.
    pub(crate) total_orphaned: u64,
    /// The last time at which this node or a peer was congested.
    congested_at: Option<Duration>,
    affinity: BTreeMap<Digest, Affinity>,
    homes: ChunkHomes,
    cursors: BTreeMap<Digest, SearchCursor>,
}

/// The number of lost leases after which a work unit is assumed to crash its workers.
pub const MAX_LOST_LEASES: u32 = 5;

impl Leases {
    /// Creates an empty table whose leases last for `lease`. `first_epoch` must increase with each restart of
    /// the node.
    pub fn new(lease: Duration, first_epoch: u64) -> Self {
        Self {
            duration: lease,
            first_epoch,
            epoch: first_epoch,
            held: ActiveLeases::default(),
            lost: BTreeMap::new(),
            paused: DeadlineMap::default(),
            backups: DeadlineMap::default(),
            paces: BTreeMap::new(),
            total_granted: 0,
            total_lost: 0,
            total_orphaned: 0,
            congested_at: None,
            affinity: BTreeMap::new(),
            homes: ChunkHomes::default(),
            cursors: BTreeMap::new(),
        }
    }

    /// Returns `true` if the slot is neither leased nor paused.
    pub fn is_free(&self, now: Duration, slot: &Slot) -> bool {
        self.held.get(slot).is_none() && self.paused.deadline(slot).is_none_or(|at| at <= now)
    }

    /// Leases a free slot.
    pub fn grant(&mut self, now: Duration, slot: Slot, root: Digest, worker: &str) -> Lease {
        self.epoch += 1;
        self.total_granted += 1;
        let held = ActiveLease { granted_at: Some(now), ..ActiveLease::new(worker, self.epoch, now) };
        self.held.insert(slot, held, now + self.duration);
        Lease { slot, root, epoch: self.epoch }
    }

    /// Records that `worker` was assigned this unit, so that later rounds can prefer the same worker.
    pub fn record_affinity(&mut self, slot: Slot, worker: &str) {
        if let WorkUnit::Unit(unit) = slot.piece {
            self.affinity.entry(slot.job).or_default().record(unit, worker);
        }
    }

    /// Returns the worker that was last assigned `unit` in any round of `job`, unless that worker has left.
    pub fn last_worker(&self, job: Digest, unit: u32) -> Option<&str> {
        self.affinity.get(&job)?.worker_of(unit)
    }

    /// Renews a lease. Returns `false` if it is no longer held.
    pub fn renew(&mut self, now: Duration, lease: &Lease) -> bool {
        // `advance_round` may have moved the lease to a later round.
        let slot = self.held_unit(lease).map_or(lease.slot, |(slot, _)| slot);
        match self.held.get(&slot) {
            Some(held) if held.epoch == lease.epoch || injected_bugs::is_injected(Bug::EpochIgnored) => {
                self.held.renew(&slot, now, now + self.duration);
                true
            }
            _ => self.renew_backup(now, lease),
        }
    }

    /// Adopts a lease that another node granted or that has expired, unless the slot is already leased here.
    pub fn adopt(&mut self, until: Duration, lease: &Lease, worker: &str) {
        if self.held.get(&lease.slot).is_none() {
            let held = ActiveLease::new(worker, lease.epoch, until.saturating_sub(self.duration));
            self.held.insert(lease.slot, held, until);
            // The worker is alive and only renewed late, so the expiry does not count as a loss.
            if let Some(lost) = self.lost.get_mut(&lease.slot) {
                *lost = lost.saturating_sub(1);
            }
        }
    }

    /// Revokes a recent grant of the work unit for which an earlier owner granted `inherited`, so that `inherited`
    /// can be adopted.
    ///
    /// Leases are lost when their owner crashes. The next owner may grant a running unit again before its worker
    /// renews, and that worker has done more of the work. That excuses no worker whose lease has expired on this node.
    pub(crate) fn yield_to(&mut self, now: Duration, inherited: &Lease) {
        let is_foreign = !(self.first_epoch..=self.epoch).contains(&inherited.epoch);
        let granted_at = self.held.get(&inherited.slot).and_then(|held| held.granted_at);
        let has_expired = self.lost_count(&inherited.slot) > 0;
        if is_foreign && !has_expired && granted_at.is_some_and(|at| now < at + self.duration / 2) {
            self.held.remove(&inherited.slot);
        }
    }

    /// Returns the slot, epoch, worker and expiry time of each lease on `job`.
    pub fn for_job(&self, job: Digest) -> impl Iterator<Item = (Slot, u64, &str, Duration)> {
        let of_job = self.held.by_slot().range(Slot::in_rounds(job, 0, u32::MAX));
        of_job.map(|(slot, held, until)| (slot, held.epoch, held.worker.as_str(), until))
    }

    /// Returns the number of leases and the latest expiry time for each worker that holds any.
    pub fn workers(&self) -> BTreeMap<&str, (u32, Duration)> {
        let mut workers: BTreeMap<&str, (u32, Duration)> = BTreeMap::new();
        for (_, held, expiry) in self.held.by_slot().range(..) {
            let (count, until) = workers.entry(held.worker.as_str()).or_default();
            *count += 1;
            *until = expiry.max(*until);
        }
        workers
    }

    /// Returns the worker that holds `lease`, or `None` if it is no longer held.
    pub fn holder(&self, lease: &Lease) -> Option<&str> {
        let held = self.held.get(&lease.slot)?;
        (held.epoch == lease.epoch).then_some(held.worker.as_str())
    }

    /// Returns the slot and worker of a lease, even if it has moved to a later round. Returns `None` if the
    /// lease is no longer held or is on a reduce step.
    pub fn held_unit(&self, lease: &Lease) -> Option<(Slot, &str)> {
        let slot = match self.holder(lease) {
            Some(_) => lease.slot,
            None => self.held.find_epoch(lease.slot.job, lease.epoch)?,
        };
        let held = self.held.get(&slot).filter(|_| slot.piece != WorkUnit::Fold)?;
        Some((slot, held.worker.as_str()))
    }

    /// Returns the slot and worker of a lease on a sequential job, even if the worker has gone on to a later round.
    pub(crate) fn held_round(&self, lease: &Lease) -> Option<(Slot, &str)> {
        let slot =
            self.held.find_epoch(lease.slot.job, lease.epoch).filter(|slot| slot.piece == WorkUnit::Fold)?;
        Some((slot, self.held.get(&slot)?.worker.as_str()))
    }

    /// Moves the job's unit leases to `round`, after its workers have reached that round together. Each
    /// worker keeps its unit.
    pub fn advance_round(&mut self, job: Digest, round: u32) {
        let earlier = self.for_job(job).take_while(|(slot, ..)| slot.round < round);
        let earlier: Vec<_> = earlier.map(|(slot, .., until)| (slot, until)).collect();
        for (slot, until) in earlier {
            if slot.piece != WorkUnit::Fold
                && let Some(held) = self.held.remove(&slot)
            {
                self.held.insert(Slot { round, ..slot }, held, until);
            }
        }
    }

    /// Releases a lease. The work unit becomes available again after `pause`.
    pub fn release(&mut self, now: Duration, lease: &Lease, pause: Duration) {
        if self.held.get(&lease.slot).is_some_and(|held| held.epoch == lease.epoch) {
            self.vacate(&lease.slot);
            if !pause.is_zero() {
                self.paused.insert(lease.slot, (), now + pause);
            }
        }
    }

    /// Ends any lease on an unfinished slot, so that the next search finds the slot.
    pub(crate) fn vacate(&mut self, slot: &Slot) {
        if self.held.remove(slot).is_some() {
            self.promote_backup(slot);
        }
        if let WorkUnit::Unit(unit) = slot.piece
            && let Some(cursor) = self.cursors.get_mut(&slot.job)
        {
            cursor.rewind(unit);
        }
    }

    fn count_loss(&mut self, slot: Slot) {
        *self.lost.entry(slot).or_default() += 1;
        self.total_lost += 1;
    }

    /// Removes all state for the job's slots in `rounds`, which are finished or no longer needed.
    pub fn forget(&mut self, job: Digest, rounds: impl RangeBounds<u32>) {
        let last = match rounds.end_bound() {
            Bound::Excluded(0) => return,
            Bound::Excluded(end) => end - 1,
            Bound::Included(last) => *last,
            Bound::Unbounded => u32::MAX,
        };
        let range = || Slot::in_rounds(job, 0, last);
        let mut slots: Vec<Slot> = self.held.by_slot().range(range()).map(|(slot, ..)| slot).collect();
        slots.extend(self.paused.range(range()).map(|(slot, ..)| slot));
        slots.extend(self.lost.range(range()).map(|(slot, _)| *slot));
        slots.iter().filter(|slot| rounds.contains(&slot.round)).for_each(|slot| self.complete(slot));
    }

    /// Removes all state for a job.
    pub fn close(&mut self, job: Digest) {
        self.forget(job, ..);
        Vec::from_iter(self.backups_of(job)).iter().for_each(|slot| _ = self.backups.remove(slot));
        self.paces.remove(&job);
        self.affinity.remove(&job);
        self.cursors.remove(&job);
    }

    /// Removes all state for a finished work unit.
    pub fn complete(&mut self, slot: &Slot) {
        self.held.remove(slot);
        if slot.piece != WorkUnit::Fold {
            self.backups.remove(slot);
        }
        self.lost.remove(slot);
        self.paused.remove(slot);
    }

    /// Ends the leases and pauses that have expired by `now`. Returns the slots that became free.
    pub fn expire(&mut self, now: Duration) -> Vec<Slot> {
        self.backups.due(now).iter().for_each(|slot| _ = self.backups.remove(slot));
        let mut freed = self.held.by_slot().due(now);
        for slot in &freed {
            self.vacate(slot);
            self.count_loss(*slot);
        }
        for slot in self.paused.due(now) {
            self.paused.remove(&slot);
            if self.held.get(&slot).is_none() {
                self.vacate(&slot);
                freed.push(slot);
            }
        }
        freed
    }

    /// Returns the number of leases on `slot` that expired or whose worker was found dead.
    pub fn lost_count(&self, slot: &Slot) -> u32 {
        self.lost.get(slot).copied().unwrap_or(0)
    }

    /// Releases all leases of a worker that has left, and counts them as lost if it is `dead`. Returns the
    /// slots that became free.
    pub fn release_all(&mut self, worker: &str, dead: bool) -> Vec<Slot> {
        for (job, affinity) in &mut self.affinity {
            affinity.remove_worker(worker);
            self.cursors.remove(job);
        }
        self.homes.remove_worker(worker);
        let backups = self.backups.keys_where(|backup| backup.worker == worker);
        backups.iter().for_each(|slot| _ = self.backups.remove(slot));
        let freed = self.held.by_slot().keys_where(|held| held.worker == worker);
        for slot in &freed {
            self.vacate(slot);
            if dead {
                self.count_loss(*slot);
            }
        }
        freed
    }

    /// Returns the time at which the next lease or pause expires.
    pub fn deadline(&self) -> Option<Duration> {
        self.held.by_slot().next_deadline().into_iter().chain(self.paused.next_deadline()).min()
    }

    /// Returns the number of active leases.
    pub(crate) fn len(&self) -> usize {
        self.held.by_slot().len()
    }

    /// Returns the number of active leases on `job`.
    pub fn count(&self, job: Digest) -> u32 {
        self.for_job(job).count() as u32
    }

    /// Returns the jobs for which any state is kept.
    #[cfg(test)]
    pub(crate) fn jobs(&self) -> impl Iterator<Item = Digest> {
        let held = self.held.by_slot().range(..).map(|(slot, ..)| slot.job);
        let paused = self.paused.range(..).map(|(slot, ..)| slot.job);
        let lost = self.lost.keys().map(|slot| slot.job);
        let backups = self.backups.range(..).map(|(slot, ..)| slot.job).chain(self.paces.keys().copied());
        held.chain(paused)
            .chain(lost)
            .chain(backups)
            .chain(self.affinity.keys().chain(self.cursors.keys()).copied())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(20);
    const ROOT: Digest = Digest::MIN;

    fn slot(unit: u32) -> Slot {
        Slot { job: Digest::of(b"job"), round: 0, piece: WorkUnit::Unit(unit) }
    }

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn lease_expires_unless_renewed() {
        let mut leases = Leases::new(LEASE, 0);
        let kept = leases.grant(at(0), slot(0), ROOT, "a");
        let left = leases.grant(at(0), slot(1), ROOT, "a");
        assert!(leases.renew(at(10), &kept));
        leases.expire(at(20));
        assert!(!leases.is_free(at(20), &slot(0)) && leases.is_free(at(20), &slot(1)));
        assert!(!leases.renew(at(20), &left));
    }

    #[test]
    fn an_outdated_epoch_changes_nothing() {
        let mut leases = Leases::new(LEASE, 0);
        let old = leases.grant(at(0), slot(0), ROOT, "a");
        leases.expire(at(20));
        let new = leases.grant(at(21), slot(0), ROOT, "b");
        assert!(new.epoch > old.epoch && !leases.renew(at(22), &old));
        leases.release(at(22), &old, Duration::ZERO);
        assert!(leases.renew(at(22), &new));
    }

    #[test]
    fn an_inherited_lease_that_has_expired_does_not_displace_its_successor() {
        let inherited = Leases::new(LEASE, 1000).grant(at(0), slot(0), ROOT, "a");
        let mut leases = Leases::new(LEASE, 0);
        leases.adopt(at(20), &inherited, "a");
        leases.expire(at(20));
        let successor = leases.grant(at(21), slot(0), ROOT, "b");
        leases.yield_to(at(22), &inherited);
        assert_eq!(leases.holder(&successor), Some("b"));
    }

    #[test]
    fn expired_leases_are_counted() {
        let mut leases = Leases::new(LEASE, 0);
        let lost = (1..=3).map(|n| {
            leases.grant(at(n * 100), slot(0), ROOT, "a");
            leases.expire(at(n * 100 + 50));
            leases.lost_count(&slot(0))
        });
        assert_eq!(lost.collect::<Vec<_>>(), [1, 2, 3]);
        assert_eq!(leases.lost_count(&slot(1)), 0);
    }

    #[test]
    fn a_worker_that_was_only_slow_to_renew_does_not_count_as_lost() {
        let mut leases = Leases::new(LEASE, 0);
        let mut lease = leases.grant(at(0), slot(0), ROOT, "a");
        for n in 1..=10 {
            leases.expire(at(n * 100));
            assert_eq!(leases.lost_count(&slot(0)), 1);
            leases.adopt(at(n * 100 + 20), &lease, "a");
            assert_eq!(leases.lost_count(&slot(0)), 0);
        }
        leases.expire(at(2000));
        lease = leases.grant(at(2001), slot(0), ROOT, "b");
        leases.adopt(at(2020), &lease, "b");
        assert_eq!(leases.lost_count(&slot(0)), 1, "adopting a held lease changes nothing");
    }

    #[test]
    fn released_unit_is_unavailable_during_its_pause() {
        let mut leases = Leases::new(LEASE, 0);
        let lease = leases.grant(at(0), slot(0), ROOT, "a");
        leases.release(at(1), &lease, at(2));
        assert!(!leases.is_free(at(2), &slot(0)) && leases.is_free(at(3), &slot(0)));
        assert_eq!(leases.deadline(), Some(at(3)));
        assert_eq!([leases.expire(at(3)), leases.expire(at(3))], [alloc::vec![slot(0)], Vec::new()]);
        assert_eq!(leases.deadline(), None);
    }

    #[test]
    fn leaving_worker_releases_only_its_own_leases() {
        let mut leases = Leases::new(LEASE, 0);
        let a = leases.grant(at(0), slot(0), ROOT, "a");
        let b = leases.grant(at(0), slot(1), ROOT, "b");
        assert_eq!(leases.holder(&a), Some("a"));
        assert_eq!(leases.release_all("a", false), [slot(0)]);
        assert_eq!((leases.holder(&a), leases.holder(&b)), (None, Some("b")));
    }

    #[test]
    fn forget_removes_all_state_for_the_rounds() {
        let mut leases = Leases::new(LEASE, 0);
        let other = Slot { job: Digest::of(b"other"), ..slot(0) };
        let in_round = |round, piece| Slot { round, piece, ..slot(0) };
        let slots = [
            in_round(0, WorkUnit::Unit(7)),
            in_round(0, WorkUnit::Fold),
            in_round(1, WorkUnit::Unit(0)),
            other,
        ];
        for slot in slots {
            leases.grant(at(0), slot, ROOT, "a");
        }
        leases.forget(slot(0).job, ..1);
        assert_eq!((leases.count(slot(0).job), leases.count(other.job)), (1, 1));
        leases.expire(at(20));
        assert_eq!(leases.lost.len(), 2);
        leases.forget(slot(0).job, ..);
        assert_eq!(leases.lost.keys().collect::<Vec<_>>(), [&other]);
    }
}
