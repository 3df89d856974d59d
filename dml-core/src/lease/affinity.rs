//! The last worker of each unit of a job, which may have cached data that the next round or the next scan needs.

use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    string::String,
};
use core::time::Duration;

use super::{
    Lease, Leases, Slot, WorkUnit,
    locality::{ScanTime, ScanTimes},
};
use crate::id::Digest;

/// The number of resources whose first scan is remembered, and the most units that it or a later one may have.
const MAX_SCANS: usize = 16;
const MAX_SCAN_UNITS: u32 = 4096;

/// The time for which the units of a later scan wait for the workers that have their chunks (Zaharia et al. 2010, "Delay
/// Scheduling").
const RESERVATION: Duration = Duration::from_millis(250);

/// The assignments of one job, in both directions.
#[derive(Default)]
pub(super) struct Affinity {
    workers: BTreeMap<u32, String>,
    units: BTreeMap<String, BTreeSet<u32>>,
    /// The time at which the units got their preferred workers from the first scan.
    inherited_at: Option<Duration>,
    /// The round whose reduce step a straggler has asked for, and the time at which the first one did.
    reduce_requested: Option<(u32, Duration)>,
}

impl Affinity {
    pub(super) fn record(&mut self, unit: u32, worker: &str) {
        if let Some(previous) = self.workers.insert(unit, worker.into())
            && let Some(units) = self.units.get_mut(&previous)
        {
            units.remove(&unit);
            if units.is_empty() {
                self.units.remove(&previous);
            }
        }
        self.units.entry(worker.into()).or_default().insert(unit);
    }

    pub(super) fn worker_of(&self, unit: u32) -> Option<&str> {
        self.workers.get(&unit).map(String::as_str)
    }

    /// Returns a worker's units from `start` onward.
    pub(super) fn units_of(&self, worker: &str, start: u32) -> impl Iterator<Item = u32> {
        self.units.get(worker).into_iter().flat_map(move |units| units.range(start..)).copied()
    }

    pub(super) fn remove_worker(&mut self, worker: &str) {
        for unit in self.units.remove(worker).unwrap_or_default() {
            self.workers.remove(&unit);
        }
    }
}

/// The workers of the first scan of recent resources' tables, the latest last. Each is likely to have the chunks of its units.
#[derive(Default)]
pub(super) struct ChunkHomes(VecDeque<FirstScan>);

struct FirstScan {
    root: Digest,
    units: u32,
    workers: Affinity,
    times: ScanTimes,
}

impl ChunkHomes {
    pub(super) fn remove_worker(&mut self, worker: &str) {
        for scan in &mut self.0 {
            scan.workers.remove_worker(worker);
            scan.times.remove_worker(worker);
        }
    }
}

impl Leases {
    /// Records who got a unit of the first scan of a resource's table, which has `units` units.
    pub(crate) fn record_first_scan(&mut self, root: Digest, units: u32, slot: Slot, worker: &str) {
        let (WorkUnit::Unit(unit), 2..=MAX_SCAN_UNITS) = (slot.piece, units) else { return };
        let scans = &mut self.homes.0;
        let earlier = scans.iter().position(|scan| scan.root == root).and_then(|index| scans.remove(index));
        let new = FirstScan { root, units, workers: Affinity::default(), times: ScanTimes::default() };
        let mut scan = earlier.unwrap_or(new);
        scan.workers.record(unit, worker);
        scans.push_back(scan);
        if scans.len() > MAX_SCANS {
            scans.pop_front();
        }
    }

    /// Records how long the holder of a unit of a first scan has had it, now that it or a backup has finished it.
    pub(crate) fn record_scan_time(&mut self, now: Duration, finished: &Lease) {
        if let Some(age) = self.paced_age(now, &finished.slot)
            && let Some(held) = self.held.get(&finished.slot)
            && let Some(scan) = self.homes.0.iter_mut().find(|scan| scan.root == finished.root)
        {
            let time =
                if held.epoch == finished.epoch { ScanTime::Finished(age) } else { ScanTime::Overtaken(age) };
            scan.times.record(&held.worker, time);
        }
    }

    fn scan_times(&self, root: Digest) -> Option<&ScanTimes> {
        self.homes.0.iter().find(|scan| scan.root == root).map(|scan| &scan.times)
    }

    /// Returns the longest time that a worker near a resource's table needs for a unit of its first scan, if that is known.
    pub(crate) fn near_scan_time(&self, root: Digest) -> Option<Duration> {
        self.scan_times(root)?.near_limit()
    }

    /// Returns `true` if a worker has been quick to read a part of a resource's table.
    pub(crate) fn is_near(&self, root: Digest, worker: &str) -> bool {
        self.scan_times(root).is_some_and(|times| times.is_near(worker))
    }

    /// Returns how long a worker leaves the units of a resource to other workers, if it has been slow to read its table.
    pub(crate) fn straggler_delay(&self, root: Digest, worker: &str) -> Option<Duration> {
        self.scan_times(root)?.delay(worker)
    }

    /// Returns the time at which a worker may ask for a free slot again, if that is waiting for a better worker.
    /// `has_other_worker` is set if the slot prefers another worker.
    pub(crate) fn reserved_until(
        &mut self,
        now: Duration,
        root: Digest,
        slot: Slot,
        worker: &str,
        has_other_worker: bool,
    ) -> Option<Duration> {
        let delay = self.straggler_delay(root, worker);
        let until = match slot.piece {
            WorkUnit::Unit(_) => {
                let since = self.affinity.get(&slot.job)?.inherited_at.filter(|_| has_other_worker)?;
                since + delay.unwrap_or_default().max(RESERVATION)
            }
            // A reduce step or a sequential fit may take long, so it only waits for a worker that is idle now.
            WorkUnit::Fold => {
                delay?;
                let requested = &mut self.affinity.entry(slot.job).or_default().reduce_requested;
                requested.take_if(|(round, _)| *round != slot.round);
                requested.get_or_insert((slot.round, now)).1 + RESERVATION
            }
        };
        // Another job may be next by then.
        (until > now).then(|| until.min(now + RESERVATION))
    }

    /// Makes each unit of a later scan prefer the worker that had the same part of the table, unless the job has begun.
    pub(crate) fn inherit_affinity(&mut self, now: Duration, root: Digest, job: Digest, units: u32) {
        if !(2..=MAX_SCAN_UNITS).contains(&units) || self.affinity.contains_key(&job) {
            return;
        }
        let Some(scan) = self.homes.0.iter().find(|scan| scan.root == root) else { return };
        let affinity = self.affinity.entry(job).or_default();
        affinity.inherited_at = Some(now);
        for unit in 0..units {
            let same_middle = (2 * unit + 1) * scan.units / (2 * units);
            if let Some(worker) = scan.workers.worker_of(same_middle) {
                affinity.record(unit, worker);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_is_forgotten_with_its_last_unit() {
        let mut affinity = Affinity::default();
        for (unit, worker) in [(0, "a"), (1, "a"), (0, "b"), (1, "b"), (1, "b")] {
            affinity.record(unit, worker);
        }
        assert_eq!(affinity.units.len(), 1);
        assert!(affinity.units_of("b", 1).eq([1_u32]));
    }
}
