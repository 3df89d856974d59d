//! A node's part in keeping a deletion to the [creations](crate::record) that it has observed.

use super::Node;
use crate::{
    id::Digest,
    injected_bugs::AckBug,
    member::NodeId,
    record::{Names, Record},
    retention::{Marks, Uses},
};

impl Node {
    /// Adds a creation to the `record` that is about to be stored under `id`.
    ///
    /// The deletion of a token must override everything, and content is never created twice for different purposes.
    pub(super) fn count_creation(&mut self, id: &Digest, record: &mut Record) {
        if !record.is_users_data() {
            return;
        }
        let old = self.catalog.get(id);
        let is_new = old.is_none_or(|old| old.body.is_none());
        if let Some(tombstone) = old.filter(|_| is_new) {
            record.names.add_deletions(&tombstone.names);
            // A replica may learn of this generation without having seen the tombstone.
            if let Some(removed) = Marks::removed(&tombstone.names) {
                removed.store_as_removed(&mut record.names);
            }
        }
        self.creations += 1;
        record.names.add_creation(self.me.id, self.creations, is_new);
    }

    /// Replaces a root record by its tombstone.
    pub(super) fn delete_record(&mut self, id: Digest) {
        self.catalog.update(id, |record| {
            if record.is_users_data() && !AckBug::DeletesUnobserved.is_injected() {
                let uses = Uses::of(&record.names);
                record.delete_observed();
                uses.store_as_deleted(record);
            } else {
                record.delete();
            }
        });
    }

    /// Moves the local replica past a deletion that has not observed all of it, and returns `true` if it did so. `later` is
    /// the tombstone, or a generation after it.
    ///
    /// Two nodes can both act as a resource's owner, as in a partition. This is what keeps an upload or a use that one of them has
    /// acknowledged from being lost to a deletion or a cleanup on the other.
    pub(super) fn outlive_deletion(&mut self, from: NodeId, root: Digest, later: &Record) -> bool {
        let Some(local) = self.catalog.get(&root).filter(|local| local.is_users_data()) else { return false };
        let removed = Marks::removed(&later.names);
        let observed = Uses::removed(later);
        let misses = |uses: Uses| observed.as_ref().is_some_and(|observed| !observed.includes(&uses));
        // Unlike the uses, the removed marks say nothing about the generations before theirs.
        let are_comparable = observed.is_none() || later.life <= local.life + 2;
        let has_new_mark = |removed: &Marks| are_comparable && !removed.includes(&Marks::of(&local.names));
        let is_marked = misses(Uses::of(&local.names)) || removed.as_ref().is_some_and(has_new_mark);
        let is_created = local.has_creation_unknown_to(later);
        if !is_marked && !is_created {
            return false;
        }
        let mut record = local.clone();
        record.outlive(later);
        if let Some(removed) = removed {
            removed.store_as_removed(&mut record.names);
            // A removal without counted uses lists the current names as deleted.
            if observed.is_none() {
                record.names.renew_deleted_names();
            }
        }
        if !is_created {
            self.count_creation(&root, &mut record);
        }
        self.catalog.put(root, record);
        // The other holders have dropped the jobs.
        for id in self.catalog.resource_records(root) {
            self.record_change(id, None);
        }
        self.on_record_changed(root);
        self.queue_full_replicas(from, [root]);
        self.queue_deltas(None);
        true
    }

    /// Applies the deletions that a merge has brought together. `replaced` has the names of the generation that it replaced.
    pub(super) fn apply_deletions(&mut self, root: Digest, replaced: Option<&Names>) {
        let Some(record) = self.catalog.get(&root).and_then(|record| record.with_deletions_applied(replaced))
        else {
            return;
        };
        if record.body.is_none() {
            self.drop_children(root);
            self.close_job(root);
        }
        self.catalog.put(root, record);
        self.record_change(root, None);
    }
}
