//! Tracking of the changes that must be persisted.
//!
//! A job with many units is not rewritten each time a unit finishes. Finished units are stored as patches:
//! small records that are merged into the job at startup, and removed when the job is next written in full.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use super::catalog::Catalog;
use crate::{
    id::Digest,
    merge::Merge,
    record::{Body, Record},
};

/// Records to write, by key. `None` removes the record.
pub(super) type Writes = Vec<(Digest, Option<Record>)>;

/// The changes since the last write, and the patches that are on disk.
#[derive(Default)]
pub(super) struct Journal {
    /// The records to write in full.
    dirty: BTreeSet<Digest>,
    /// The newly finished units of each job, to be written as a patch.
    units: BTreeMap<Digest, Record>,
    /// The keys of the patches on disk, by job.
    patches: BTreeMap<Digest, BTreeSet<Digest>>,
}

/// The minimum number of units per round for a job to use patches.
const MIN_UNITS_FOR_PATCHES: u32 = 16;

impl Journal {
    /// Loads persisted records into the catalog and applies their patches.
    pub(super) fn replay(
        &mut self,
        catalog: &mut Catalog,
        records: impl IntoIterator<Item = (Digest, Record)>,
    ) {
        let mut patches = Vec::new();
        for (key, record) in records {
            // A patch is stored under a key that differs from its job's ID.
            match record.body.as_ref().map(Body::id) {
                Some(id) if id != key => patches.push((key, id, record)),
                Some(_) | None => catalog.put(key, record),
            }
        }
        for (key, id, record) in patches {
            catalog.update(id, |job| {
                job.merge(record);
            });
            self.patches.entry(id).or_default().insert(key);
        }
    }

    /// Marks a record as changed or removed.
    pub(super) fn mark_dirty(&mut self, id: Digest) {
        self.dirty.insert(id);
        self.units.remove(&id);
    }

    /// Marks a job whose only change is that these units of the current round have finished.
    pub(super) fn mark_units_dirty(&mut self, id: Digest, units: &Record) {
        let uses_patches = units.job().is_some_and(|job| job.spec.plan.units >= MIN_UNITS_FOR_PATCHES);
        if !uses_patches {
            self.mark_dirty(id);
        } else if !self.dirty.contains(&id) {
            Merge::merge(&mut self.units, [(id, units.clone())].into());
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.dirty.is_empty() && self.units.is_empty()
    }

    /// Returns the IDs of the changed records.
    pub(super) fn dirty_ids(&self) -> impl Iterator<Item = Digest> {
        self.dirty.iter().chain(self.units.keys()).copied()
    }

    /// Returns the pending writes and clears them.
    pub(super) fn take_writes(&mut self, catalog: &Catalog) -> Writes {
        let mut writes = Writes::new();
        for id in core::mem::take(&mut self.dirty) {
            let patches = self.patches.remove(&id).into_iter().flatten();
            writes.extend(patches.map(|key| (key, None)));
            writes.push((id, catalog.get(&id).cloned()));
        }
        for (id, units) in core::mem::take(&mut self.units) {
            let key = id.child(&patch_name(&units));
            self.patches.entry(id).or_default().insert(key);
            writes.push((key, Some(units)));
        }
        writes
    }
}

/// Returns a name derived from the patch's whole content, so that different patches never overwrite each
/// other.
fn patch_name(units: &Record) -> alloc::string::String {
    alloc::format!("units {}", Digest::of_value(units))
}
