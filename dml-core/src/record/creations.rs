//! The creations of a resource that its deletions have observed, so that a deletion removes nothing else.
//!
//! Equal content has one ID, so the two sides of a partition can create and delete one resource independently, and its
//! generations then say nothing about order. Each creation therefore raises a counter of the node that serves it, and a
//! deletion records the counters that it has seen. This is an observed-remove set with one element (Bieniusa et al. 2012,
//! "An optimized conflict-free replicated set").

use alloc::{
    string::{String, ToString},
    vec::Vec,
};

use serde::{Deserialize, Serialize};

use super::{MaxMap, Names, Record, is_default};
use crate::{
    id::Digest,
    ledger::Stamp,
    member::NodeId,
    merge::{self, Merge},
    retention::Uses,
};

/// The number of names that a deletion records. Others stay with a resource that outlives it.
const MAX_DELETED_NAMES: usize = 256;

/// The identity of a counter of creations or uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Counter {
    /// The counter that a node began with this count.
    Node(NodeId, u64),
    /// The creation at this time of a record that has no other counter.
    Uncounted(u64),
}

/// A version vector: the latest count of each counter.
pub(crate) type Counters = MaxMap<Counter>;

impl Counters {
    /// Raises the counter of `node`, which may be among those that deletions have `observed`, to `count`.
    pub(crate) fn count(&mut self, observed: &Self, node: NodeId, count: u64) {
        let is_own = |counter: &Counter| matches!(counter, Counter::Node(id, _) if *id == node);
        let own = self.iter().chain(observed.iter()).map(|(counter, _)| *counter).find(is_own);
        // A node that has given up its replica has not seen its own earlier counts, so it starts another counter.
        self.raise(own.unwrap_or(Counter::Node(node, count)), count);
    }
}

/// The state that the deletions of a resource have observed. It passes from each generation to the next.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Deletions {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) creations: Counters,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) uses: Uses,
    /// The latest generation that was deleted without any record of what that observed, or 0.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) blind_life: u64,
    /// The latest generation in which retention left a tombstone with its `uses`, or 0.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) removed_life: u64,
}

impl Merge for Deletions {
    fn merge(&mut self, other: Self) -> bool {
        self.creations.merge(other.creations)
            | self.uses.merge(other.uses)
            | merge::greatest(&mut self.blind_life, other.blind_life)
            | merge::greatest(&mut self.removed_life, other.removed_life)
    }
}

/// Returns the short digest by which a tombstone recognizes an assignment without keeping its name.
pub(super) fn assignment_digest(name: &str, at: u64) -> String {
    Digest::of_value(&(name, at)).to_string()[..16].into()
}

impl Names {
    /// Returns the counters of the creations, of which there is at least one.
    fn creations(&self) -> Counters {
        let mut counters = self.creations.clone();
        if counters.is_empty() {
            counters.raise(Counter::Uncounted(self.created_ms()), 1);
        }
        counters
    }

    fn has_deletions(&self) -> bool {
        !is_default(&self.deletions)
    }

    fn has_deleted(&self, (counter, count): &(Counter, u64)) -> bool {
        self.deletions.creations.get(counter) >= Some(count)
    }

    /// Records a creation at `node`. `count` must exceed that of all its earlier ones.
    pub(crate) fn add_creation(&mut self, node: NodeId, count: u64, is_new: bool) {
        if !is_new {
            self.creations = self.creations();
        }
        self.creations.count(&self.deletions.creations, node, count);
    }

    /// Adds what the deletions of another replica or generation have observed.
    pub(crate) fn add_deletions(&mut self, other: &Self) {
        self.deletions.merge(other.deletions.clone());
        self.deleted_names.merge(other.deleted_names.clone());
    }

    /// Removes the record of creations, uses and deletions, which has a meaning in only one cluster.
    #[doc(hidden)]
    pub fn clear_creations(&mut self) {
        self.creations = Counters::default();
        self.uses = Counters::default();
        self.deletions = Deletions::default();
        self.deleted_names.clear();
        self.revived_life = 0;
    }

    /// Returns the names whose current assignments a deletion has observed.
    fn deleted_names(&self) -> Vec<String> {
        let is_deleted = |name: &&str| {
            self.deleted_names.contains(&assignment_digest(name, self.assigned_at(name).unwrap_or(0)))
        };
        self.all().filter(is_deleted).map(String::from).collect()
    }

    fn remove_deleted_names(&mut self) {
        self.deleted_names().iter().for_each(|name| self.remove(name));
    }

    /// Assigns such names again, a millisecond later. A restore needs that, because it repeats the times of assignments.
    pub(crate) fn renew_deleted_names(&mut self) {
        while let Some(name) = self.deleted_names().pop() {
            let at = self.assigned_at(&name).unwrap_or(0);
            self.forget(&name);
            self.assign(name, at.wrapping_add(1));
        }
    }
}

impl Record {
    /// Returns `true` for the root record of a dataset, training, study or prediction.
    pub(crate) fn is_users_data(&self) -> bool {
        self.body.as_ref().is_some_and(|body| body.kind().can_be_private() && body.parent_id().is_none())
            && self.dataset().and_then(Stamp::of).is_none()
    }

    /// Like [`Self::delete`], but records what the deletion has observed.
    pub(crate) fn delete_observed(&mut self) {
        self.observe_creations();
        let before = core::mem::take(&mut self.names);
        self.delete();
        let assignments = before.history().take(MAX_DELETED_NAMES);
        self.names.deleted_names = assignments.map(|(name, at)| assignment_digest(name, at)).collect();
        self.names.deletions = before.deletions;
    }

    /// Like [`Self::delete_observed`], but a replica that outlives the deletion keeps the current names.
    pub(crate) fn delete_sparing_names(&mut self) {
        self.names.assignments.retain(|_, assignment| assignment.is_removed);
        self.delete_observed();
    }

    /// Ends the creations so far, so that the next generation replaces the replicas that have no other.
    pub(crate) fn observe_creations(&mut self) {
        self.note_blind_deletions();
        self.names.deletions.creations.merge(self.names.creations());
    }

    /// Keeps the earlier generations deleted, if their deletions have recorded nothing.
    fn note_blind_deletions(&mut self) {
        if self.life > 1 && !self.names.has_deletions() {
            self.names.deletions.blind_life = self.life - 1;
        }
    }

    /// Returns `true` if this replica has a creation that no deletion before the `later` generation has observed.
    pub(crate) fn has_creation_unknown_to(&self, later: &Self) -> bool {
        let is_deleted = |creation| self.names.has_deleted(creation) || later.names.has_deleted(creation);
        self.body.is_some()
            && later.names.has_deletions()
            && later.names.deletions.blind_life < self.life
            && !self.names.creations().iter().all(is_deleted)
    }

    /// Moves this replica to the first live generation from `later` on.
    pub(crate) fn outlive(&mut self, later: &Self) {
        self.life = later.life | 1;
        self.names.creations = self.names.creations();
        self.names.add_deletions(&later.names);
        if later.body.is_none() {
            self.names.revived_life = self.life;
        }
    }

    /// Returns this merged record with the deletions that it knows of applied, if that changes it. `earlier` has the names
    /// of the replica that it has replaced.
    pub(crate) fn with_deletions_applied(&self, earlier: Option<&Names>) -> Option<Self> {
        let earlier = earlier.filter(|names| names.has_deletions());
        if earlier.is_none() && !self.names.has_deletions() {
            return None;
        }
        let mut record = self.clone();
        if let Some(earlier) = earlier {
            record.note_blind_deletions();
            record.names.deletions.merge(earlier.deletions.clone());
            // A later deletion records the names itself, and they must not pile up.
            if record.body.is_some() {
                record.names.add_deletions(earlier);
            }
        }
        record.names.remove_deleted_names();
        // The replica that outlived one deletion may not have known of another.
        let names = &record.names;
        if names.revived_life == record.life
            && names.deletions.creations.includes(&names.creations())
            && !Uses::outlast_deletions(names)
        {
            // If retention took part, the tombstone yields to a use that arrives later, as this replica just would have.
            if Uses::has_removal(names) {
                let uses = Uses::of(names);
                record.delete_sparing_names();
                uses.store_as_removed(&mut record);
            } else {
                record.delete_observed();
            }
        }
        (record != *self).then_some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{dataset::Dataset, record::Body};

    #[test]
    fn a_tombstone_keeps_what_its_deletion_has_observed() {
        let table = Dataset { rows: 0, columns: Vec::new(), chunks: Vec::new() };
        let mut record = Record { life: 3, ..Record::new(Body::Dataset(table)) };
        record.names.set_created_ms(5);
        record.names.assign("a".into(), 6);
        record.names.add_creation(NodeId::new(1), 26, false);
        record.delete_observed();
        let expected = concat!(
            r#"{"deletions":{"creations":[[{"node":["db-000000000001",26]},26],[{"uncounted":5},1]],"#,
            r#""blind_life":2},"deleted_names":["4440d4bebd90d6db"]}"#
        );
        assert_eq!(serde_json::to_string(&record.names).unwrap(), expected);
    }
}
