//! Merging of replicated state. Every shared value has a merge that is commutative, associative and idempotent (a
//! semilattice join; Shapiro et al. 2011, "Conflict-free replicated data types").
//!
//! ```
//! use dml_core::{Digest, Merge, Progress};
//!
//! let finished = |unit: u32| Progress { round: 0, state: None, units: [(unit, Digest::of(b"result"))].into() };
//!
//! // The two sides of a partition finish different work units of a job. Merging keeps both, in either order.
//! let mut east = finished(0);
//! let mut west = finished(1);
//! assert!(east.merge(west.clone()));
//! assert!(west.merge(east.clone()));
//! assert_eq!(east, west);
//! assert_eq!(east.units.len(), 2);
//! assert!(!east.merge(west), "nothing is new");
//!
//! // A later round replaces an earlier one.
//! let later = Progress { round: 1, state: Some(Digest::of(b"state")), ..Progress::default() };
//! east.merge(later.clone());
//! assert_eq!(east, later);
//! ```

use alloc::collections::{BTreeMap, BTreeSet, btree_map::Entry};

/// A state-based CRDT: a value whose replicas can be updated independently and then merged.
pub trait Merge {
    /// Merges `other` into `self`. Returns `true` if `self` changed.
    fn merge(&mut self, other: Self) -> bool;
}

/// Takes the union of the keys, and merges values that have the same key.
impl<K: Ord, V: Merge> Merge for BTreeMap<K, V> {
    fn merge(&mut self, other: Self) -> bool {
        let mut changed = false;
        for (key, value) in other {
            changed |= match self.entry(key) {
                Entry::Vacant(entry) => {
                    entry.insert(value);
                    true
                }
                Entry::Occupied(mut entry) => entry.get_mut().merge(value),
            };
        }
        changed
    }
}

/// Takes the union.
impl<T: Ord> Merge for BTreeSet<T> {
    fn merge(&mut self, other: Self) -> bool {
        let before = self.len();
        self.extend(other);
        self.len() > before
    }
}

/// Prefers `Some` over `None`, and merges the contents if both are `Some`.
impl<T: Merge> Merge for Option<T> {
    fn merge(&mut self, other: Self) -> bool {
        match (self, other) {
            (_, None) => false,
            (Some(mine), Some(theirs)) => mine.merge(theirs),
            (mine @ None, theirs @ Some(_)) => {
                *mine = theirs;
                true
            }
        }
    }
}

/// Sets `mine` to the maximum of the two values. Returns `true` if it changed.
pub fn greatest<T: PartialOrd>(mine: &mut T, theirs: T) -> bool {
    let changed = theirs > *mine;
    if changed {
        *mine = theirs;
    }
    changed
}

/// Sets `mine` to the minimum of the two values. Returns `true` if it changed.
pub fn least<T: PartialOrd>(mine: &mut T, theirs: T) -> bool {
    let changed = theirs < *mine;
    if changed {
        *mine = theirs;
    }
    changed
}
