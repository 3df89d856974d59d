//! The CRDTs that most fields of [`Names`](super::Names) consist of.

use alloc::{boxed::Box, vec::Vec};
use core::borrow::Borrow;

use serde::{Deserialize, Serialize};

use crate::merge::{self, Merge};

/// A map whose merge keeps the greatest value of each key.
///
/// It is a sorted slice, because every resource has several that hold only a few entries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<(K, V)>")]
pub(crate) struct MaxMap<K: Ord, V: Ord = u64>(Box<[(K, V)]>);

/// The value of a [`MaxMap`] that is a last-writer-wins element set (Shapiro et al. 2011, "A comprehensive study of
/// Convergent and Commutative Replicated Data Types"). A removal wins ties.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Presence {
    pub(crate) at: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) is_removed: bool,
}

impl<K: Ord, V: Ord> MaxMap<K, V> {
    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let position = self.0.binary_search_by(|(own, _)| own.borrow().cmp(key)).ok()?;
        Some(&self.0[position].1)
    }

    /// Returns the entries in the order of their keys.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.0.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Raises the value of `key` to at least `value`. Returns `true` if that changed the map.
    pub(crate) fn raise(&mut self, key: K, value: V) -> bool {
        match self.0.binary_search_by(|(own, _)| own.cmp(&key)) {
            Ok(position) => merge::greatest(&mut self.0[position].1, value),
            Err(position) => {
                let mut entries = core::mem::take(&mut self.0).into_vec();
                entries.reserve_exact(1);
                entries.insert(position, (key, value));
                self.0 = entries.into();
                true
            }
        }
    }

    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&K, &V) -> bool) {
        let mut entries = core::mem::take(&mut self.0).into_vec();
        entries.retain(|(key, value)| keep(key, value));
        self.0 = entries.into();
    }

    /// Returns `true` if `other` has nothing new.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        other.iter().all(|(key, value)| self.get(key) >= Some(value))
    }
}

impl<K: Ord, V: Ord> Default for MaxMap<K, V> {
    fn default() -> Self {
        Self(Box::default())
    }
}

impl<K: Ord, V: Ord> From<Vec<(K, V)>> for MaxMap<K, V> {
    fn from(entries: Vec<(K, V)>) -> Self {
        let mut map = Self::default();
        for (key, value) in entries {
            map.raise(key, value);
        }
        map
    }
}

impl<K: Ord, V: Ord> Merge for MaxMap<K, V> {
    fn merge(&mut self, other: Self) -> bool {
        other.0.into_iter().fold(false, |changed, (key, value)| self.raise(key, value) | changed)
    }
}

/// Returns `true` for a field that the encoding leaves out.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
