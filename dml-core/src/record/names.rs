//! The names and annotations of a resource, as a CRDT.

use alloc::{collections::BTreeMap, format, string::String};

use serde::{Deserialize, Serialize};

use crate::merge::{self, Merge};

/// The user-assigned names of a resource, each with the time of its latest assignment in milliseconds since the Unix
/// epoch.
///
/// The times are informational, except that they decide which resource a reused name refers to. Some keys are special:
///
/// - The empty key holds the creation time and is not a name.
/// - A name that starts with `!` can be looked up, but is hidden.
/// - `!-NAME` marks `NAME` as removed, and holds the time of the assignment that was removed. `NAME` itself stays in
///   the map until a db node compacts it, because a merge with a stale replica would restore it.
/// - Other hidden names hold the [metadata](Self::metadata). Nodes that predate it replicate them like any name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Names(pub BTreeMap<String, u64>);

impl Names {
    /// Returns all visible names.
    pub fn all(&self) -> impl Iterator<Item = &str> {
        let visible = self.0.keys().map(String::as_str).filter(|name| !name.starts_with('!'));
        visible.filter(|name| self.assigned_at(name).is_some())
    }

    /// Returns the most recently assigned visible name.
    pub fn latest(&self) -> Option<&str> {
        self.all().max_by_key(|name| (self.assigned_at(name), *name))
    }

    /// Returns the creation time in milliseconds since the Unix epoch.
    pub fn created_ms(&self) -> u64 {
        self.0.get("").or_else(|| self.0.values().min()).copied().unwrap_or(0)
    }

    /// Returns the time at which `name` was assigned, or `None` if it is not currently assigned.
    pub fn assigned_at(&self, name: &str) -> Option<u64> {
        let assigned = self.0.get(name).copied().filter(|_| !name.is_empty())?;
        self.removed_assignment(name).is_none_or(|removed| removed < assigned).then_some(assigned)
    }

    /// Returns each visible name that the resource has or had, with the time of its latest assignment.
    pub(crate) fn history(&self) -> impl Iterator<Item = (&str, u64)> {
        let entries = self.0.iter().map(|(name, at)| (name.as_str(), *at));
        entries.filter(|(name, _)| is_visible(name))
    }

    /// Returns the time of the latest assignment of `name` that was removed.
    fn removed_assignment(&self, name: &str) -> Option<u64> {
        self.0.get(&removal_key(name)).copied()
    }

    /// Assigns a name at time `at`. This overrides an earlier removal even if the clock is behind.
    pub fn assign(&mut self, name: String, at: u64) {
        let at = self.removed_assignment(&name).map_or(at, |removed| at.max(removed + 1));
        let assigned = self.0.entry(name).or_insert(at);
        *assigned = at.max(*assigned);
    }

    /// Removes `name` and returns `true`, or returns `false` if the resource has no other visible name.
    pub fn unassign(&mut self, name: &str) -> bool {
        let has_other = self.all().any(|other| other != name);
        if has_other {
            self.remove(name);
        }
        has_other
    }

    /// Removes `name`, even if it is the last.
    pub(crate) fn remove(&mut self, name: &str) {
        if let Some(assigned) = self.assigned_at(name) {
            self.0.insert(removal_key(name), assigned);
        }
    }

    /// Adds the entries of `other`, keeping the latest assignment time of each name and the earliest creation time.
    pub(super) fn union(&mut self, other: Self) -> bool {
        let mut changed = false;
        for (name, at) in other.0 {
            changed |= match self.0.get_mut(&name) {
                Some(mine) if name.is_empty() => merge::least(mine, at),
                Some(mine) => merge::greatest(mine, at),
                None => self.0.insert(name, at).is_none(),
            };
        }
        changed
    }
}

pub(super) fn is_visible(name: &str) -> bool {
    !name.is_empty() && !name.starts_with('!')
}

/// Returns the key that marks `name` as removed.
fn removal_key(name: &str) -> String {
    format!("!-{name}")
}

/// The inverse of [`removal_key`].
pub(super) fn removed_name(key: &str) -> Option<&str> {
    key.strip_prefix("!-")
}

impl Merge for Names {
    /// Takes the union of the names, without the entries that compaction has dropped.
    fn merge(&mut self, other: Self) -> bool {
        match self.horizon().or(other.horizon()) {
            Some(_) if !other.0.is_empty() => self.merge_compacted(&other),
            Some(_) | None => self.union(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::record::Metadata;

    fn names() -> impl Strategy<Value = Names> {
        proptest::collection::btree_map("[ab]?", 0u64..4, 0..4).prop_map(Names)
    }

    proptest! {
        #[test]
        fn names_are_a_join(a in names(), b in names(), c in names()) {
            let merged = |mut a: Names, b: &Names| {
                let before = a.clone();
                let changed = a.merge(b.clone());
                assert_eq!(changed, a != before, "merge must report whether it changed the value");
                a
            };
            prop_assert_eq!(merged(a.clone(), &b), merged(b.clone(), &a));
            prop_assert_eq!(merged(merged(a.clone(), &b), &c), merged(a.clone(), &merged(b.clone(), &c)));
            prop_assert_eq!(merged(a.clone(), &a), a.clone());
            // The creation time never increases, and the empty key is not a name.
            prop_assert!(a.0.get("").is_none_or(|created| merged(a.clone(), &b).created_ms() <= *created));
            prop_assert_ne!(a.latest(), Some(""));
            prop_assert_eq!(a.assigned_at(""), None);
        }
    }

    #[test]
    fn a_removed_name_stays_removed_until_reassigned() {
        let mut names = Names::default();
        names.assign("a".into(), 5);
        assert!(!names.unassign("a"), "a resource keeps its last name");
        names.assign("b".into(), 6);
        let before = names.clone();
        assert!(names.unassign("b") && names.unassign("b"));
        assert_eq!((names.latest(), names.assigned_at("b")), (Some("a"), None));
        names.merge(before);
        assert_eq!(names.latest(), Some("a"), "a stale replica must not restore the name");
        names.assign("b".into(), 1);
        assert_eq!(names.latest(), Some("b"), "a slow clock must not prevent reassignment");
    }

    #[test]
    fn the_latest_annotation_wins_in_any_merge_order() {
        let annotated = |value: &str, at| {
            let mut names = Names::default();
            names.assign(Metadata::name("notes", value), at);
            names
        };
        for (mut names, other) in
            [(annotated("z", 1), annotated("a=b", 2)), (annotated("a=b", 2), annotated("z", 1))]
        {
            names.merge(other);
            assert_eq!(
                (names.metadata().latest("notes"), names.metadata().latest("note")),
                (Some("a=b"), None)
            );
            assert_eq!(names.latest(), None, "an annotation is not a name");
        }
    }
}
