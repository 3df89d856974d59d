//! The names of a resource, and the rest of its state that is not part of its ID, as a CRDT.

use alloc::{collections::BTreeSet, string::String};

use serde::{Deserialize, Serialize};

use super::{Counters, Deletions, MaxMap, Metadata, Presence, is_default};
use crate::{
    merge::{self, Merge},
    retention::Marks,
};

/// The user-assigned names of a resource, with its metadata and the record of who has created and used it.
///
/// Times are in milliseconds since the Unix epoch. Those of names are informational, except that they decide which
/// resource a reused name refers to. A name that starts with `!` can be looked up, but is hidden.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Names {
    /// The earliest creation time. The jobs of a training have none.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) created_ms: Option<u64>,
    /// The latest assignment of each name. A removed one stays until the horizon passes it, because a merge with a stale
    /// replica would restore it.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) assignments: MaxMap<String, Presence>,
    /// The time before which an assignment that this replica lacks has been removed.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) horizon: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) metadata: Metadata,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) creations: Counters,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) uses: Counters,
    /// The state observed by the deletions of this and of earlier generations.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) deletions: Deletions,
    /// The [digests](super::creations::assignment_digest) of the assignments that deletions have observed.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) deleted_names: BTreeSet<String>,
    /// The generation in which a replica has outlived a deletion.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) revived_life: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) marks: Marks,
    /// The marks with which retention removed the previous generation.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) removed_marks: Marks,
}

impl Names {
    /// Returns all visible names.
    pub fn all(&self) -> impl Iterator<Item = &str> {
        let assigned = self.assignments.iter().filter(|(name, it)| is_visible(name) && !it.is_removed);
        assigned.map(|(name, _)| name.as_str())
    }

    /// Returns the most recently assigned visible name.
    pub fn latest(&self) -> Option<&str> {
        self.all().max_by_key(|name| (self.assigned_at(name), *name))
    }

    /// Returns the creation time in milliseconds since the Unix epoch.
    pub fn created_ms(&self) -> u64 {
        self.created_ms.unwrap_or(0)
    }

    /// Records a creation at `time_ms`. The earliest one counts.
    pub fn set_created_ms(&mut self, time_ms: u64) {
        self.created_ms = Some(self.created_ms.map_or(time_ms, |own| own.min(time_ms)));
    }

    /// Returns the data about the resource that is not part of its ID.
    pub fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    /// Returns the time at which `name` was assigned, or `None` if it is not currently assigned.
    pub fn assigned_at(&self, name: &str) -> Option<u64> {
        self.assignments.get(name).filter(|assignment| !assignment.is_removed).map(|assignment| assignment.at)
    }

    /// Returns each name that the resource has or had, including the hidden ones.
    pub fn known(&self) -> impl Iterator<Item = &str> {
        self.assignments.iter().map(|(name, _)| name.as_str())
    }

    /// Returns each visible name that the resource has or had, with the time of its latest assignment.
    pub(crate) fn history(&self) -> impl Iterator<Item = (&str, u64)> {
        let entries = self.assignments.iter().map(|(name, assignment)| (name.as_str(), assignment.at));
        entries.filter(|(name, _)| is_visible(name))
    }

    /// Assigns a name at time `at`. This overrides an earlier removal even if the clock is behind.
    pub fn assign(&mut self, name: String, at: u64) {
        let removed = self.assignments.get(&name).filter(|assignment| assignment.is_removed);
        let at = removed.map_or(at, |removed| at.max(removed.at.saturating_add(1)));
        self.assignments.raise(name, Presence { at, is_removed: false });
    }

    /// Removes `name`, even if it is the last.
    pub(crate) fn remove(&mut self, name: &str) {
        if let Some(at) = self.assigned_at(name) {
            self.assignments.raise(name.into(), Presence { at, is_removed: true });
        }
    }

    /// Drops `name` without recording its removal, so a merge with another replica brings it back.
    pub fn forget(&mut self, name: &str) {
        self.assignments.retain(|other, _| other != name);
    }

    /// Returns only the creation time, the names and the owner.
    pub(crate) fn for_lookup(&self) -> Self {
        Self { created_ms: self.created_ms, assignments: self.assignments.clone(), ..self.owner_only() }
    }
}

pub(super) fn is_visible(name: &str) -> bool {
    !name.starts_with('!')
}

impl Merge for Names {
    fn merge(&mut self, other: Self) -> bool {
        let created_ms = self.created_ms;
        other.created_ms.into_iter().for_each(|time_ms| self.set_created_ms(time_ms));
        (created_ms != self.created_ms)
            | self.merge_assignments(other.assignments, other.horizon)
            | self.metadata.merge(other.metadata)
            | self.creations.merge(other.creations)
            | self.uses.merge(other.uses)
            | self.deletions.merge(other.deletions)
            | self.deleted_names.merge(other.deleted_names)
            | merge::greatest(&mut self.revived_life, other.revived_life)
            | self.marks.merge(other.marks)
            | self.removed_marks.merge(other.removed_marks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_name_stays_removed_until_reassigned() {
        let mut names = Names::default();
        names.assign("a".into(), 5);
        names.assign("b".into(), 6);
        let before = names.clone();
        names.remove("b");
        assert_eq!((names.latest(), names.assigned_at("b")), (Some("a"), None));
        names.merge(before);
        assert_eq!(names.latest(), Some("a"), "a stale replica must not restore the name");
        names.assign("b".into(), 1);
        assert_eq!(names.latest(), Some("b"), "a slow clock must not prevent reassignment");
    }

    #[test]
    fn the_earliest_creation_counts() {
        let created = |created_ms| Names { created_ms, ..Names::default() };
        let mut names = created(None);
        let changes = [Some(5), Some(6), None, Some(4)].map(|other| names.merge(created(other)));
        assert_eq!((changes, names.created_ms()), ([true, false, false, true], 4));
    }
}
