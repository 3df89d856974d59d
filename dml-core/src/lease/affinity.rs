//! The last worker of each unit of a sharded job, which may have cached data that the next round needs.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
};

/// The assignments of one job, in both directions.
#[derive(Default)]
pub(super) struct Affinity {
    workers: BTreeMap<u32, String>,
    units: BTreeMap<String, BTreeSet<u32>>,
}

impl Affinity {
    pub(super) fn record(&mut self, unit: u32, worker: &str) {
        if let Some(previous) = self.workers.insert(unit, worker.into())
            && let Some(units) = self.units.get_mut(&previous)
        {
            units.remove(&unit);
        }
        self.units.entry(worker.into()).or_default().insert(unit);
    }

    pub(super) fn worker_of(&self, unit: u32) -> Option<&str> {
        self.workers.get(&unit).map(String::as_str)
    }

    pub(super) fn units_of(&self, worker: &str) -> impl Iterator<Item = u32> {
        self.units.get(worker).into_iter().flatten().copied()
    }

    pub(super) fn remove_worker(&mut self, worker: &str) {
        for unit in self.units.remove(worker).unwrap_or_default() {
            self.workers.remove(&unit);
        }
    }
}
