//! The creations of a resource that its deletions have observed, so that a deletion removes nothing else.
//!
//! Equal content has one ID, so the two sides of a partition can create and delete one resource independently, and its
//! generations then say nothing about order. Each creation therefore raises a counter of the node that serves it, and a
//! deletion records the counters that it has seen. This is an observed-remove set with one element (Bieniusa et al. 2012,
//! "An optimized conflict-free replicated set"). All entries are hidden names, which earlier nodes replicate unchanged.

use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};

use super::{Names, Record};
use crate::{id::Digest, ledger::Stamp, member::NodeId, retention::Uses};

/// The start of the names that hold the counters of the creations.
const CREATED: &str = "!@created=";

/// The start of the names that hold the counters of the uses, to which only a removal by retention yields.
pub(crate) const USED: &str = "!@used=";

/// The start of the names that hold the counters that deletions have observed.
const DELETED: &str = "!@deleted=";

/// Among those, the latest generation that was deleted without any record of what that observed.
const DELETED_BLINDLY: &str = "!@deleted=generation";

/// The start of the names that list the [digests](assignment_digest) of the assignments that a deletion has observed.
const DELETED_NAMES: &str = "!@deleted-names=";

/// The name that holds the generation in which a replica has outlived a deletion.
const REVIVED: &str = "!@revived=";

/// The number of names that a deletion records. Others stay with a resource that outlives it.
const MAX_DELETED_NAMES: usize = 256;

fn assignment_digest(name: &str, at: u64) -> String {
    Digest::of_value(&(name, at)).to_string()[..16].into()
}

impl Names {
    /// Returns the counters of the creations. A record from before they existed is identified by its creation time.
    fn creations(&self) -> Vec<(String, u64)> {
        let counters = self.metadata().with_prefix(CREATED).map(|(key, count)| (key.into(), count));
        let counters: Vec<(String, u64)> = counters.collect();
        if counters.is_empty() { [(self.created_ms().to_string(), 1)].into() } else { counters }
    }

    fn has_deletions(&self) -> bool {
        self.metadata().with_prefix(DELETED).next().is_some()
    }

    fn has_deleted(&self, (key, count): &(String, u64)) -> bool {
        self.0.get(&format!("{DELETED}{key}")) >= Some(count)
    }

    /// Records a creation at `node`. `count` must exceed that of all its earlier ones.
    pub(crate) fn add_creation(&mut self, node: NodeId, count: u64, is_new: bool) {
        self.pin_creation_time();
        if !is_new {
            for (key, count) in self.creations() {
                self.assign(format!("{CREATED}{key}"), count);
            }
        }
        self.raise_counter([CREATED, DELETED], node, count);
    }

    /// Gives the creation time its own entry, without which it would be derived from the counters.
    fn pin_creation_time(&mut self) {
        self.0.insert(String::new(), self.created_ms());
    }

    /// Sets a node's counter among the names that start with `live`. Deletions keep those counters under `deleted`.
    pub(crate) fn raise_counter(&mut self, [live, deleted]: [&'static str; 2], node: NodeId, count: u64) {
        self.pin_creation_time();
        // A node that has given up its replica has not seen its own earlier counts, so it starts another counter.
        let own = format!("{node}.");
        let find_own = |prefix| self.metadata().with_prefix(prefix).find(|(key, _)| key.starts_with(&own));
        let name = match find_own(live).or_else(|| find_own(deleted)) {
            Some((key, _)) => format!("{live}{key}"),
            None => format!("{live}{own}{count:x}"),
        };
        self.assign(name, count);
    }

    /// Adds what the deletions of another replica or generation have observed.
    pub(crate) fn add_deletions(&mut self, other: &Self) {
        for prefix in [DELETED, DELETED_NAMES] {
            for (key, count) in other.metadata().with_prefix(prefix) {
                self.assign(format!("{prefix}{key}"), count);
            }
        }
    }

    /// Removes the record of creations, uses and deletions, which has a meaning in only one cluster.
    #[doc(hidden)]
    pub fn clear_creations(&mut self) {
        let prefixes = [CREATED, USED, DELETED, DELETED_NAMES, REVIVED];
        self.0.retain(|name, _| !prefixes.iter().any(|prefix| name.starts_with(prefix)));
    }

    /// Returns the names whose current assignments a deletion has observed.
    fn deleted_names(&self) -> Vec<String> {
        let lists = Vec::from_iter(self.metadata().with_prefix(DELETED_NAMES).map(|(list, _)| list));
        let is_deleted = |name: &&str| {
            lists
                .iter()
                .any(|list| list.contains(&assignment_digest(name, self.assigned_at(name).unwrap_or(0))))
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
            self.0.insert(name, at.wrapping_add(1));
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
        for (key, count) in before.metadata().with_prefix(DELETED) {
            self.names.assign(format!("{DELETED}{key}"), count);
        }
        let assignments = before.history().take(MAX_DELETED_NAMES);
        let digests: Vec<String> = assignments.map(|(name, at)| assignment_digest(name, at)).collect();
        if !digests.is_empty() {
            self.names.assign(format!("{DELETED_NAMES}{}", digests.join(",")), 0);
        }
    }

    /// Like [`Self::delete_observed`], but a replica that outlives the deletion keeps the current names.
    pub(crate) fn delete_sparing_names(&mut self) {
        self.names.pin_creation_time();
        for name in Vec::from_iter(self.names.all().map(String::from)) {
            self.names.0.remove(&name);
        }
        self.delete_observed();
    }

    /// Ends the creations so far, so that the next generation replaces the replicas that have no other.
    pub(crate) fn observe_creations(&mut self) {
        self.note_blind_deletions();
        for (key, count) in self.names.creations() {
            self.names.assign(format!("{DELETED}{key}"), count);
        }
    }

    /// Keeps the earlier generations deleted, if their deletions have recorded nothing.
    fn note_blind_deletions(&mut self) {
        if self.life > 1 && !self.names.has_deletions() {
            self.names.assign(DELETED_BLINDLY.into(), self.life - 1);
        }
    }

    /// Returns `true` if this replica has a creation that no deletion before the `later` generation has observed.
    pub(crate) fn has_creation_unknown_to(&self, later: &Self) -> bool {
        let is_deleted = |creation| self.names.has_deleted(creation) || later.names.has_deleted(creation);
        self.body.is_some()
            && later.names.has_deletions()
            && later.names.0.get(DELETED_BLINDLY) < Some(&self.life)
            && !self.names.creations().iter().all(is_deleted)
    }

    /// Moves this replica to the first live generation from `later` on.
    pub(crate) fn outlive(&mut self, later: &Self) {
        self.life = later.life | 1;
        self.names.pin_creation_time();
        for (key, count) in self.names.creations() {
            self.names.assign(format!("{CREATED}{key}"), count);
        }
        self.names.add_deletions(&later.names);
        if later.body.is_none() {
            self.names.assign(REVIVED.into(), self.life);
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
            for (key, count) in earlier.metadata().with_prefix(DELETED) {
                record.names.assign(format!("{DELETED}{key}"), count);
            }
            // A later deletion has a list of its own, and the lists must not pile up.
            if record.body.is_some() {
                record.names.add_deletions(earlier);
            }
        }
        record.names.remove_deleted_names();
        // The replica that outlived one deletion may not have known of another.
        let names = &record.names;
        let is_revived = names.0.get(REVIVED) == Some(&record.life);
        if is_revived
            && names.creations().iter().all(|creation| names.has_deleted(creation))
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
    fn the_format_is_golden() {
        let table = Dataset { rows: 0, columns: Vec::new(), chunks: Vec::new() };
        let names = Names([(String::new(), 5), ("a".into(), 6)].into());
        let mut record = Record { life: 3, names, ..Record::new(Body::Dataset(table)) };
        record.names.add_creation(NodeId::new(1), 26, false);
        let json = |record: &Record| serde_json::to_string(&record.names).unwrap();
        assert_eq!(json(&record), r#"{"":5,"!@created=5":1,"!@created=db-000000000001.1a":26,"a":6}"#);
        record.delete_observed();
        let expected = concat!(
            r#"{"!@deleted-names=4440d4bebd90d6db":0,"!@deleted=5":1,"!@deleted=db-000000000001.1a":26,"#,
            r#""!@deleted=generation":2}"#
        );
        assert_eq!(json(&record), expected);
    }
}
