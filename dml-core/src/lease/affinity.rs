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
