//! Hash tables for the loops that look up every cell of a text column.
//!
//! SipHash, or a binary search, takes longer than the rest of such a loop. The hash here folds the 128-bit product of two
//! words, as wyhash does. Its keys are random, so that a file cannot be prepared to collide; no result depends on them.

use std::{
    collections::HashMap,
    fmt,
    hash::{BuildHasher, Hasher, RandomState},
    sync::OnceLock,
};

/// A hash map for short keys. Its iteration order is random.
pub type CellMap<K, V> = HashMap<K, V, CellHasher>;

/// A randomly keyed hasher, which is its own builder.
#[derive(Clone, Copy)]
#[doc(hidden)]
pub struct CellHasher {
    state: u64,
    key: u64,
}

impl Default for CellHasher {
    fn default() -> Self {
        let random = RandomState::new();
        Self { state: random.hash_one(0), key: random.hash_one(1) }
    }
}

impl BuildHasher for CellHasher {
    type Hasher = Self;

    #[inline]
    fn build_hasher(&self) -> Self {
        *self
    }
}

impl CellHasher {
    #[inline]
    fn absorb(&mut self, first: u64, second: u64) {
        let product = u128::from(self.state ^ first) * u128::from(self.key ^ second);
        self.state = product as u64 ^ (product >> 64) as u64;
    }
}

impl Hasher for CellHasher {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        for word in words {
            self.absorb(u64::from_le_bytes(*word), 0);
        }
        // These reads may overlap. Together with the length, they determine the remaining bytes.
        let last = match (rest.first_chunk(), rest.last_chunk()) {
            (Some(head), Some(tail)) => {
                u64::from(u32::from_le_bytes(*head)) << 32 | u64::from(u32::from_le_bytes(*tail))
            }
            _ if rest.is_empty() => 0,
            _ => u32::from_le_bytes([rest[0], rest[rest.len() / 2], rest[rest.len() - 1], 0]).into(),
        };
        self.absorb(last, bytes.len() as u64);
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.state
    }
}

/// Finds strings in a list of distinct ones that its owner keeps. It is built on first use, and ignored by comparisons.
#[derive(Clone, Default)]
pub struct StringIndex(OnceLock<Box<ProbeTable>>);

/// Positions in the list, in a table with linear probing that is at most half full.
#[derive(Clone)]
struct ProbeTable {
    hasher: CellHasher,
    slots: Vec<u32>,
}

const EMPTY: u32 = u32::MAX;

impl StringIndex {
    /// Returns the position of `text` in `strings`, which must be the same in every call.
    #[inline]
    pub fn find(&self, strings: &[String], text: &str) -> Option<usize> {
        let table = self.0.get_or_init(|| Box::new(ProbeTable::new(strings)));
        let position = table.slots[table.probe(strings, text)];
        (position != EMPTY).then_some(position as usize)
    }
}

impl ProbeTable {
    fn new(strings: &[String]) -> Self {
        let slots = vec![EMPTY; (2 * strings.len() + 32).next_power_of_two()];
        let mut table = Self { hasher: CellHasher::default(), slots };
        for (position, text) in (0..).zip(strings) {
            let slot = table.probe(strings, text);
            table.slots[slot] = position;
        }
        table
    }

    /// Returns the slot of `text`, or the empty one in which it belongs.
    #[inline]
    fn probe(&self, strings: &[String], text: &str) -> usize {
        let mask = self.slots.len() - 1;
        let mut slot = self.hasher.hash_one(text) as usize & mask;
        while strings.get(self.slots[slot] as usize).is_some_and(|other| other != text) {
            slot = (slot + 1) & mask;
        }
        slot
    }
}

impl PartialEq for StringIndex {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl fmt::Debug for StringIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StringIndex")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Returns sorted strings that differ in their length or in one byte.
    fn similar_strings() -> Vec<String> {
        let of_length = |length| {
            (0..=length).map(move |odd| (0..length).map(|at| if at == odd { 'a' } else { '\0' }).collect())
        };
        Vec::from_iter((0..40).flat_map(of_length).collect::<BTreeSet<String>>())
    }

    #[test]
    fn the_index_agrees_with_a_binary_search() {
        let all = similar_strings();
        for count in [0, 1, 16, 400] {
            let known: Vec<_> = all.iter().step_by(2).take(count).cloned().collect();
            let index = StringIndex::default();
            assert!(
                all.iter().all(|text| index.find(&known, text) == known.binary_search(text).ok()),
                "{count}"
            );
        }
    }

    #[test]
    fn every_byte_affects_the_hash() {
        let all = similar_strings();
        let hasher = CellHasher::default();
        assert_eq!(BTreeSet::from_iter(all.iter().map(|text| hasher.hash_one(text))).len(), all.len());
    }
}
