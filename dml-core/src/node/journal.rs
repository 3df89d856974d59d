//! Tracking of the changes that must be persisted.
//!
//! A job with many units is not rewritten each time a unit finishes. Finished units are stored as patches:
//! small records that are merged into the job at startup, and removed when the job is next written in full.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use super::catalog::Catalog;
use crate::{id::Digest, merge::Merge, record::Record};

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

/// The number of records that are loaded between two attempts to archive them.
const ARCHIVE_INTERVAL: usize = 256;

/// The persisted records of a node, as input for [`Node::from_stored`](super::Node::from_stored).
///
/// Any order is correct. In the order of their creation, only a few finished trainings are uncompressed at a time.
#[doc(hidden)]
#[derive(Default)]
pub struct StoredRecords {
    catalog: Catalog,
    /// Each patch with its key and the ID of its job.
    patches: Vec<(Digest, Digest, Record)>,
    count: usize,
}

impl StoredRecords {
    /// Adds the record that is stored under `key`.
    pub fn add(&mut self, key: Digest, record: Record) {
        // A patch is stored under a key that differs from its job's ID.
        match record.id() {
            Some(id) if id != key => self.patches.push((key, id, record)),
            Some(_) | None => self.catalog.put(key, record),
        }
        self.count += 1;
        if self.count.is_multiple_of(ARCHIVE_INTERVAL) {
            self.catalog.archive_finished();
        }
    }
}

impl Journal {
    /// Applies the patches among the persisted records, and returns the resulting catalog.
    pub(super) fn replay(&mut self, records: StoredRecords) -> Catalog {
        let StoredRecords { mut catalog, patches, .. } = records;
        for (key, id, record) in patches {
            catalog.update(id, |job| {
                job.merge(record);
            });
            self.patches.entry(id).or_default().insert(key);
        }
        catalog.archive_finished();
        catalog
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
