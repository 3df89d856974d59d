//! Dropping the removed names of a resource, so that it can be renamed for ever.
//!
//! A replica has seen all assignments before its *horizon*, so one that it lacks has been removed. This is an
//! observed-remove set without tombstones (Bieniusa et al. 2012, "An optimized conflict-free replicated set"), with one time
//! in place of the version vector. A name that is still assigned is never dropped.

use alloc::{string::String, vec::Vec};

use super::{MaxMap, Names, Presence, names::is_visible};
use crate::merge::{self, Merge};

/// The number of removed names that stay above the horizon. A write that is still on its way is later than they are.
const KEPT_REMOVALS: usize = 512;

impl Names {
    /// Returns the horizon, or `None` if no name has been dropped.
    pub(crate) fn horizon(&self) -> Option<u64> {
        Some(self.horizon).filter(|horizon| *horizon > 0)
    }

    /// Resets the horizon. Within a generation, a merge would raise it again.
    pub(crate) fn clear_horizon(&mut self) {
        self.horizon = 0;
    }

    /// Drops the oldest removed names if there are many. The caller must have all assignments that are as old.
    pub(crate) fn forget_removed(&mut self) {
        let mut times: Vec<u64> = self.removal_times().collect();
        if times.len() > 2 * KEPT_REMOVALS {
            times.sort_unstable();
            self.advance_horizon(times[times.len() - KEPT_REMOVALS]);
        }
    }

    /// Returns the earliest time for a new assignment, which keeps it above every horizon even if the clock is behind.
    pub(crate) fn earliest_assignment(&self) -> u64 {
        self.removal_times().fold(self.horizon, u64::max)
    }

    /// Merges the assignments and the horizon of another replica.
    pub(super) fn merge_assignments(&mut self, other: MaxMap<String, Presence>, horizon: u64) -> bool {
        if self.horizon == 0 && horizon == 0 {
            return self.assignments.merge(other);
        }
        let mut merged = self.assignments.clone();
        merged.merge(other.clone());
        for (replica, horizon) in [(&self.assignments, self.horizon), (&other, horizon)] {
            merged.retain(|name, &Presence { at, .. }| {
                at >= horizon || !is_visible(name) || replica.get(name).is_some_and(|own| own.at == at)
            });
        }
        let changed = merged != self.assignments;
        self.assignments = merged;
        merge::greatest(&mut self.horizon, horizon) | changed
    }

    fn removal_times(&self) -> impl Iterator<Item = u64> {
        self.assignments.iter().filter(|(_, assignment)| assignment.is_removed).map(|(_, removed)| removed.at)
    }

    fn advance_horizon(&mut self, horizon: u64) {
        self.assignments.retain(|name, it| it.at >= horizon || !it.is_removed || !is_visible(name));
        self.horizon = self.horizon.max(horizon);
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn replica() -> impl Strategy<Value = Names> {
        (vec((any::<bool>(), "[abc!]", 0..5u64), 0..10), 0..6u64).prop_map(|(writes, horizon)| {
            let mut names = Names::default();
            for (is_removal, name, at) in writes {
                if is_removal { names.remove(&name) } else { names.assign(name, at) }
            }
            names.advance_horizon(horizon);
            names
        })
    }

    fn merged(a: &Names, b: &Names) -> Names {
        let mut merged = a.clone();
        let changed = merged.merge(b.clone());
        assert_eq!(changed, merged != *a);
        merged
    }

    proptest! {
        #[test]
        fn merging_stays_a_join(a in replica(), b in replica(), c in replica()) {
            prop_assert_eq!(merged(&a, &b), merged(&b, &a));
            prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
            prop_assert_eq!(merged(&a, &a), a.clone());
        }

        #[test]
        fn compaction_is_invisible_and_permanent(stale in replica(), horizon in 0..6u64) {
            let mut compacted = stale.clone();
            compacted.advance_horizon(horizon);
            prop_assert!(compacted.all().eq(stale.all()));
            prop_assert_eq!(merged(&stale, &compacted), compacted.clone());
        }
    }
}
