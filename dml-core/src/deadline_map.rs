//! An ordered map whose entries are also indexed by a deadline, so that timers need no scan.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::{ops::RangeBounds, time::Duration};

/// A map in which each entry has a deadline. An entry with [`Duration::MAX`] is never due.
pub(crate) struct DeadlineMap<K, V> {
    entries: BTreeMap<K, (V, Duration)>,
    by_deadline: BTreeSet<(Duration, K)>,
}

impl<K, V> Default for DeadlineMap<K, V> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), by_deadline: BTreeSet::new() }
    }
}

impl<K: Ord + Copy, V> DeadlineMap<K, V> {
    /// Inserts or replaces an entry.
    pub(crate) fn insert(&mut self, key: K, value: V, deadline: Duration) {
        if let Some((_, before)) = self.entries.insert(key, (value, deadline)) {
            self.by_deadline.remove(&(before, key));
        }
        self.by_deadline.insert((deadline, key));
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let (value, deadline) = self.entries.remove(key)?;
        self.by_deadline.remove(&(deadline, *key));
        Some(value)
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.entries.get(key).map(|(value, _)| value)
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.entries.get_mut(key).map(|(value, _)| value)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn deadline(&self, key: &K) -> Option<Duration> {
        self.entries.get(key).map(|(_, deadline)| *deadline)
    }

    /// Changes the deadline of an entry, if it exists.
    pub(crate) fn set_deadline(&mut self, key: &K, deadline: Duration) {
        if let Some((_, current)) = self.entries.get_mut(key) {
            self.by_deadline.remove(&(*current, *key));
            self.by_deadline.insert((deadline, *key));
            *current = deadline;
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        self.by_deadline.first().map(|(at, _)| *at).filter(|at| *at != Duration::MAX)
    }

    /// Returns the keys whose deadlines have been reached, in key order.
    pub(crate) fn due(&self, now: Duration) -> Vec<K> {
        let due = self.by_deadline.iter().take_while(|(at, _)| *at <= now);
        let mut keys: Vec<K> = due.map(|(_, key)| *key).collect();
        keys.sort_unstable();
        keys
    }

    /// Returns the key, value and deadline of each entry in a range of keys.
    pub(crate) fn range(&self, keys: impl RangeBounds<K>) -> impl Iterator<Item = (K, &V, Duration)> {
        self.entries.range(keys).map(|(key, (value, deadline))| (*key, value, *deadline))
    }

    /// Returns the keys of the values that match. This scans all entries.
    pub(crate) fn keys_where(&self, matches: impl Fn(&V) -> bool) -> Vec<K> {
        self.range(..).filter(|(_, value, _)| matches(value)).map(|(key, ..)| key).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn the_index_agrees_with_a_scan(steps in vec((0u8..3, 0u8..5, 0u64..9), 0..30)) {
            let mut map = DeadlineMap::default();
            let mut plain = BTreeMap::new();
            for (operation, key, seconds) in steps {
                let at = Duration::from_secs(seconds);
                if operation == 0 {
                    map.insert(key, (), at);
                    plain.insert(key, at);
                } else if operation == 1 {
                    map.set_deadline(&key, at);
                    plain.entry(key).and_modify(|deadline| *deadline = at);
                } else {
                    map.remove(&key);
                    plain.remove(&key);
                }
                let due: Vec<u8> = plain.keys().copied().filter(|key| plain[key] <= at).collect();
                prop_assert_eq!(map.due(at), due);
                prop_assert_eq!(map.next_deadline(), plain.values().copied().min());
            }
        }
    }
}
