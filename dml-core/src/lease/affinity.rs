//! The last worker of each unit of a job, which may have cached data that the next round or the next scan needs.

use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    string::String,
};
use core::time::Duration;

use super::{Leases, Slot, WorkUnit};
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
    reserved_until: Duration,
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
}

impl ChunkHomes {
    pub(super) fn remove_worker(&mut self, worker: &str) {
        self.0.iter_mut().for_each(|scan| scan.workers.remove_worker(worker));
    }
}

impl Leases {
    /// Records who got a unit of the first scan of a resource's table, which has `units` units.
    pub(crate) fn record_first_scan(&mut self, root: Digest, units: u32, slot: Slot, worker: &str) {
        let (WorkUnit::Unit(unit), 2..=MAX_SCAN_UNITS) = (slot.piece, units) else { return };
        let scans = &mut self.homes.0;
        let earlier = scans.iter().position(|scan| scan.root == root).and_then(|index| scans.remove(index));
        let mut scan = earlier.unwrap_or(FirstScan { root, units, workers: Affinity::default() });
        scan.workers.record(unit, worker);
        scans.push_back(scan);
        if scans.len() > MAX_SCANS {
            scans.pop_front();
        }
    }

    /// Returns the time until which a job's units wait for the workers that they prefer, unless it has passed.
    pub(crate) fn reserved_until(&self, now: Duration, job: Digest) -> Option<Duration> {
        Some(self.affinity.get(&job)?.reserved_until).filter(|until| *until > now)
    }

    /// Makes each unit of a later scan prefer the worker that had the same part of the table, unless the job has begun.
    pub(crate) fn inherit_affinity(&mut self, now: Duration, root: Digest, job: Digest, units: u32) {
        if !(2..=MAX_SCAN_UNITS).contains(&units) || self.affinity.contains_key(&job) {
            return;
        }
        let Some(scan) = self.homes.0.iter().find(|scan| scan.root == root) else { return };
        let affinity = self.affinity.entry(job).or_default();
        affinity.reserved_until = now + RESERVATION;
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
