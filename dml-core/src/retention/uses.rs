//! The uses of a resource as a version vector, which shows whether a removal has observed all of them.
//!
//! The times of [`Marks`](super::Marks) cannot show that: a later use on one side of a partition hides an earlier one on the
//! other.

use serde::{Deserialize, Serialize};

use super::Mark;
use crate::{
    member::NodeId,
    merge::{self, Merge},
    record::{Counters, Names, Record, is_default},
};

/// The uses of a resource that a replica, a plan or a deletion has observed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Uses {
    /// The number of the latest use that each node has served.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) counters: Counters,
    /// The time of [`Mark::Changed`], which stands for the uses that no counter has.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) changed_ms: u64,
}

impl Uses {
    pub(crate) fn of(names: &Names) -> Self {
        Self { counters: names.uses.clone(), changed_ms: names.marks.time(&Mark::Changed).unwrap_or(0) }
    }

    /// Returns the uses that deletions have observed, if `record` is or follows the tombstone of a removal that counted them.
    pub(crate) fn removed(record: &Record) -> Option<Self> {
        let deletions = &record.names.deletions;
        let is_counted = Self::has_removal(&record.names) && deletions.removed_life == record.life & !1;
        is_counted.then(|| deletions.uses.clone())
    }

    /// Returns `true` if a record has outlived a removal by retention.
    pub(crate) fn has_removal(names: &Names) -> bool {
        names.deletions.removed_life > 0
    }

    /// Returns `true` if such a record has a use that no deletion has observed. Changes of marks do not count, because
    /// creations cause them too.
    pub(crate) fn outlast_deletions(names: &Names) -> bool {
        Self::has_removal(names) && !names.deletions.uses.counters.includes(&names.uses)
    }

    /// Records a use at `node`. `count` must exceed that of all its earlier ones.
    pub(crate) fn add(names: &mut Names, node: NodeId, count: u64) {
        names.uses.count(&names.deletions.uses.counters, node, count);
    }

    /// Records in a tombstone that its deletion has observed these uses.
    pub(crate) fn store_as_deleted(&self, tombstone: &mut Record) {
        tombstone.names.deletions.uses.merge(self.clone());
    }

    /// Like [`Self::store_as_deleted`], for a removal by retention.
    pub(crate) fn store_as_removed(&self, tombstone: &mut Record) {
        self.store_as_deleted(tombstone);
        tombstone.names.deletions.removed_life = tombstone.life;
    }

    /// Returns `true` if `other` has nothing new.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        self.counters.includes(&other.counters) && self.changed_ms >= other.changed_ms
    }
}

impl Merge for Uses {
    fn merge(&mut self, other: Self) -> bool {
        self.counters.merge(other.counters) | merge::greatest(&mut self.changed_ms, other.changed_ms)
    }
}
