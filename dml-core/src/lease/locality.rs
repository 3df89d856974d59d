//! The time that each worker has needed for a unit of a table's first scan. That mostly shows how far it is from the table.

use alloc::{collections::BTreeMap, string::String};
use core::time::Duration;

/// A worker is near if it has needed at most this many times as long as the fastest, or less than this time.
const NEAR_FACTOR: u32 = 3;
const ALWAYS_NEAR: Duration = Duration::from_millis(500);

/// A straggler leaves other workers' units to them for this many times as long as it has needed, up to a limit.
const DELAY_FACTOR: u32 = 2;
const MAX_DELAY: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct ScanTimes(BTreeMap<String, ScanTime>);

#[derive(Clone, Copy)]
pub(super) enum ScanTime {
    Finished(Duration),
    /// A backup finished the unit first, after this time.
    Overtaken(Duration),
}

impl ScanTimes {
    pub(super) fn record(&mut self, worker: &str, time: ScanTime) {
        self.0.insert(worker.into(), time);
    }

    pub(super) fn remove_worker(&mut self, worker: &str) {
        self.0.remove(worker);
    }

    /// Returns the longest time of a near worker, once any has finished a unit.
    pub(super) fn near_limit(&self) -> Option<Duration> {
        let finished = self.0.values().filter_map(|time| match time {
            ScanTime::Finished(time) => Some(*time),
            ScanTime::Overtaken(_) => None,
        });
        Some(ALWAYS_NEAR.max(finished.min()? * NEAR_FACTOR))
    }

    pub(super) fn is_near(&self, worker: &str) -> bool {
        matches!(self.0.get(worker), Some(ScanTime::Finished(time)) if Some(*time) <= self.near_limit())
    }

    /// Returns how long a worker leaves units to others, if it is a straggler. One without a time counts as one if at least half
    /// of the others are.
    pub(super) fn delay(&self, worker: &str) -> Option<Duration> {
        let limit = self.near_limit()?;
        let delay = |time: &ScanTime| match *time {
            ScanTime::Finished(time) if time <= limit => None,
            ScanTime::Finished(time) | ScanTime::Overtaken(time) => Some(MAX_DELAY.min(time * DELAY_FACTOR)),
        };
        let delays = || self.0.values().filter_map(delay);
        match self.0.get(worker) {
            Some(time) => delay(time),
            None => delays().min().filter(|_| 2 * delays().count() >= self.0.len()),
        }
    }
}
