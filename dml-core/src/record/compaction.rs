//! Dropping the entries of [`Names`] that no longer have an effect, so that a resource can be renamed and edited for ever.
//!
//! A marker entry turns compaction on, and spreads like any other. Merging stays a join:
//!
//! - Replaced metadata and overridden edits are recognized from the other entries, so every replica drops the same ones,
//!   however often a stale replica brings them back.
//! - The marker's value is a *horizon*. A replica has seen all assignments before its horizon, so one that it lacks has been
//!   removed. This is an observed-remove set without tombstones (Bieniusa et al. 2012, "An optimized conflict-free replicated
//!   set"), with one time in place of the version vector.
//!
//! A name that is still assigned is never dropped.

use alloc::{string::String, vec::Vec};

use super::names::{Names, is_visible, removed_name};

const MARKER: &str = "!@compacted=";

/// The number of entries, and the size of the metadata, above which compaction is worth turning on.
const MIN_ENTRIES: usize = 64;
const MIN_METADATA_BYTES: usize = 32 << 10;

/// The number of removed names that stay above the horizon. A write that is still on its way is later than they are.
const KEPT_REMOVALS: usize = 512;

impl Names {
    /// Returns the horizon, or `None` if compaction is off.
    pub(crate) fn horizon(&self) -> Option<u64> {
        self.0.get(MARKER).copied()
    }

    pub(crate) fn is_worth_compacting(&self) -> bool {
        self.0.len() > MIN_ENTRIES || self.metadata().bytes() > MIN_METADATA_BYTES
    }

    /// Turns compaction on, and drops the entries that others have superseded.
    pub(crate) fn compact(&mut self) {
        // Without its own entry, the creation time would be that of the marker.
        self.0.insert(String::new(), self.created_ms());
        self.0.entry(MARKER.into()).or_insert(0);
        self.drop_superseded();
    }

    /// Turns compaction off. Within a generation, a merge would turn it on again.
    pub(crate) fn clear_horizon(&mut self) {
        self.0.remove(MARKER);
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
        self.horizon().map_or(0, |horizon| self.removal_times().fold(horizon, u64::max))
    }

    /// Merges two replicas of which at least one is compacted.
    pub(super) fn merge_compacted(&mut self, other: &Self) -> bool {
        let mut merged = self.clone();
        merged.union(other.clone());
        for replica in [&*self, other] {
            let horizon = replica.horizon().unwrap_or(0);
            merged
                .0
                .retain(|name, at| *at >= horizon || !is_visible(name) || replica.0.get(name) == Some(&*at));
        }
        merged.drop_superseded();
        let changed = merged != *self;
        *self = merged;
        changed
    }

    fn removal_times(&self) -> impl Iterator<Item = u64> {
        self.0.iter().filter(|(key, _)| removed_name(key).is_some()).map(|(_, at)| *at)
    }

    fn advance_horizon(&mut self, horizon: u64) {
        let removed = self.history().filter(|(name, at)| *at < horizon && self.assigned_at(name).is_none());
        let removed: Vec<String> = removed.map(|(name, _)| name.into()).collect();
        for name in removed {
            self.0.remove(&name);
        }
        self.assign(MARKER.into(), horizon);
        self.drop_superseded();
    }

    fn drop_superseded(&mut self) {
        let mut superseded = self.metadata().superseded();
        for (key, at) in &self.0 {
            // A removal applies to one assignment.
            if removed_name(key).is_some_and(|name| self.0.get(name) != Some(at)) {
                superseded.push(key.clone());
            }
        }
        for key in superseded {
            self.0.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use proptest::{collection::vec, option, prelude::*};

    use super::*;
    use crate::{merge::Merge, record::Metadata};

    const CHANGES: [&str; 4] = [
        r#"{"tags":{"a":"1"}}"#,
        r#"{"tags":{"a":null,"b":"2"}}"#,
        r#"{"description":"d","tags":{"b":"3"}}"#,
        r#"{"description":"","tags":{}}"#,
    ];

    fn edit(sequence: u64, change: usize) -> String {
        Metadata::edit_name(&format!(r#"{{"sequence":{sequence},"change":{}}}"#, CHANGES[change]))
    }

    fn replica() -> impl Strategy<Value = Names> {
        (vec((0..4u8, 0..4usize, 0..5u64), 0..14), option::of(0..6u64)).prop_map(|(writes, horizon)| {
            let mut names = Names([(String::new(), 0)].into());
            for (write, choice, at) in writes {
                let name = ["a", "b", "c", "a"][choice];
                match write {
                    0 => names.assign(name.into(), at),
                    1 => names.assign(Metadata::notes_name(&[name]), at),
                    2 => names.assign(edit(at, choice), at),
                    _ => drop(names.unassign(name)),
                }
            }
            if let Some(horizon) = horizon {
                names.advance_horizon(horizon);
            }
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
            prop_assert_eq!(compacted.metadata().latest("notes"), stale.metadata().latest("notes"));
            prop_assert_eq!(merged(&stale, &compacted), compacted.clone());
        }
    }

    #[test]
    fn only_edits_without_effect_are_dropped() {
        let unknown = Metadata::edit_name(r#"{"sequence":0,"change":{"color":"red","tags":{}}}"#);
        let edits = [edit(8, 0), edit(9, 1), edit(10, 2), edit(11, 3), edit(12, 3), unknown];
        let mut names = Names(edits.iter().map(|edit| (edit.clone(), 1)).collect());
        names.compact();
        assert_eq!(edits.map(|edit| names.0.contains_key(&edit)), [false, true, true, false, true, true]);
    }

    #[test]
    fn the_compacted_format_is_golden() {
        let mut names: Names = serde_json::from_str(r#"{"":1,"a":1,"b":2,"!-b":2,"c":3,"!-c":3}"#).unwrap();
        names.advance_horizon(3);
        assert_eq!(serde_json::to_string(&names).unwrap(), r#"{"":1,"!-c":3,"!@compacted=":3,"a":1,"c":3}"#);
    }
}
