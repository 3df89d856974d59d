//! The uses of a resource as a version vector, which shows whether a removal has observed all of them.
//!
//! The times of [`Marks`] cannot show that: a later use on one side of a partition hides an earlier one on the other. All
//! entries are hidden names, which earlier nodes replicate unchanged. Those nodes count nothing, so their uses and removals
//! are compared by the marks alone.

use alloc::{collections::BTreeMap, format, string::String};

use serde::{Deserialize, Serialize};

use super::{Mark, Marks};
use crate::{
    member::NodeId,
    record::{Names, Record, USED},
};

/// The start of the names that hold the counters that deletions have observed. Like all names that start with `!@deleted=`,
/// they pass from each generation to the next.
const OBSERVED: &str = "!@deleted=use.";

/// The name that holds the latest generation in which retention left a tombstone with those counters.
const COUNTED_REMOVAL: &str = "!@deleted=uses";

/// The entry with the time of [`Mark::Changed`], which stands for the uses at nodes that count nothing.
const UNCOUNTED: &str = "changed";

/// The number of the latest use that each node has served.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Uses(BTreeMap<String, u64>);

impl Uses {
    pub(crate) fn of(names: &Names) -> Self {
        let mut uses = Self::counted(names);
        uses.0.insert(UNCOUNTED.into(), Marks::of(names).time(&Mark::Changed).unwrap_or(0));
        uses
    }

    /// Like [`Self::of`], without the changes of marks, which creations cause too.
    fn counted(names: &Names) -> Self {
        Self::load(names, USED)
    }

    /// Returns the uses that deletions have observed, if `record` is or follows the tombstone of a removal that counted them.
    pub(crate) fn removed(record: &Record) -> Option<Self> {
        let is_counted = record.names.0.get(COUNTED_REMOVAL) == Some(&(record.life & !1));
        is_counted.then(|| Self::load(&record.names, OBSERVED))
    }

    /// Returns `true` if a record has outlived a removal by retention.
    pub(crate) fn has_removal(names: &Names) -> bool {
        names.0.contains_key(COUNTED_REMOVAL)
    }

    /// Returns `true` if such a record has a use that no deletion has observed.
    pub(crate) fn outlast_deletions(names: &Names) -> bool {
        Self::has_removal(names) && !Self::load(names, OBSERVED).includes(&Self::counted(names))
    }

    fn load(names: &Names, prefix: &'static str) -> Self {
        Self(names.metadata().with_prefix(prefix).map(|(key, count)| (key.into(), count)).collect())
    }

    /// Records a use at `node`. `count` must exceed that of all its earlier ones.
    pub(crate) fn add(names: &mut Names, node: NodeId, count: u64) {
        names.raise_counter([USED, OBSERVED], node, count);
    }

    /// Records in a tombstone that its deletion has observed these uses.
    pub(crate) fn store_as_deleted(&self, tombstone: &mut Record) {
        for (key, count) in self.0.iter().filter(|(_, count)| **count > 0) {
            tombstone.names.assign(format!("{OBSERVED}{key}"), *count);
        }
    }

    /// Like [`Self::store_as_deleted`], for a removal by retention.
    pub(crate) fn store_as_removed(&self, tombstone: &mut Record) {
        self.store_as_deleted(tombstone);
        tombstone.names.assign(COUNTED_REMOVAL.into(), tombstone.life);
    }

    /// Returns `true` if `other` has nothing new.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        other.0.iter().all(|(key, count)| self.0.get(key).unwrap_or(&0) >= count)
    }

    pub(super) fn extend(&mut self, other: Self) {
        for (key, count) in other.0 {
            let own = self.0.entry(key).or_default();
            *own = count.max(*own);
        }
    }

    /// Adds these uses to the condition of a [removal](super::RecordChange::Remove). An earlier node ignores them there.
    pub(crate) fn add_to_condition(&self, mut observed: Marks) -> Marks {
        observed.0.extend(self.0.iter().map(|(key, count)| (format!("{USED}{key}"), *count)));
        observed
    }

    /// The inverse of [`Self::add_to_condition`]. Returns `None` for the plan of an earlier node.
    pub(crate) fn take_from_condition(observed: &mut Marks) -> Option<Self> {
        let entries = observed.0.extract_if(.., |key, _| key.starts_with(USED));
        let uses = Self(entries.map(|(key, count)| (key[USED.len()..].into(), count)).collect());
        (!uses.0.is_empty()).then_some(uses)
    }
}
