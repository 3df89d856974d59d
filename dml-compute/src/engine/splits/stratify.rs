//! Stratified splits by systematic sampling: the rows of a chunk are shuffled within their class, lined up class by
//! class, and taken at even distances. Each class, and the whole chunk, then has its share to within one row.
//!
//! That does not help a class with a few rows in different chunks, so the survey lists those, and they are split together.

use std::collections::{BTreeMap, BTreeSet};

use dml_core::{Split, rng, sort::SharedSort};
use serde::{Deserialize, Serialize};

use crate::engine::evaluation::permutation::shuffled;

/// Maximum number of distinct rows in a rare class. A random 20% misses a larger one less than once in a million times.
const MAX_CLASS_KEYS: usize = 64;

/// Maximum number of distinct rows in all listed classes. Each validation model stores their keys.
const MAX_KEYS: usize = 512;

/// The low 32 bits of the split keys in each class. One key more than [`MAX_CLASS_KEYS`] marks a common class.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct RareClasses(BTreeMap<u64, BTreeSet<u32>>);

impl RareClasses {
    /// Returns an upper bound on the bytes for this many classes. The nodes of a B-tree may be half empty.
    pub(crate) fn bytes(classes: usize) -> f64 {
        (classes * MAX_CLASS_KEYS * 4 * size_of::<u32>()) as f64
    }

    pub(crate) fn record(&mut self, class: u64, key: u32) {
        let keys = self.0.entry(class).or_default();
        if keys.len() <= MAX_CLASS_KEYS {
            keys.insert(key);
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        for (class, keys) in other.0 {
            for key in keys {
                self.record(class, key);
            }
        }
    }

    /// Returns the keys of each rare class, the rarest first. No key is listed twice.
    pub(crate) fn keys(self) -> Vec<Vec<u32>> {
        let mut classes = Vec::from_iter(self.0.into_values());
        classes.shared_sort_by_key(BTreeSet::len);
        let mut seen = BTreeSet::new();
        let mut listed = Vec::new();
        for keys in classes {
            if keys.len() > MAX_CLASS_KEYS.min(MAX_KEYS - seen.len()) {
                break;
            }
            listed.push(Vec::from_iter(keys.into_iter().filter(|key| seen.insert(*key))));
        }
        listed
    }
}

/// Removes the test rows of `split` from the rows of each class, and returns them.
pub(super) fn take_test_rows<T: Copy>(classes: &mut [Vec<T>], split: Split, chunk: usize) -> Vec<T> {
    let (Split::Holdout { seed, .. } | Split::Fold { seed, .. }) = split else { return Vec::new() };
    let seed = rng::draw(seed, chunk as u64);
    let start = rng::uniform(seed, u64::MAX);
    let is_test = |position: usize| match split {
        Split::All => false,
        Split::Holdout { fraction, .. } => {
            let taken_before = |position: usize| (position as f64 * fraction + start) as u64;
            taken_before(position + 1) > taken_before(position)
        }
        Split::Fold { folds, fold, .. } => {
            (position + (start * f64::from(folds)) as usize) % folds.max(1) as usize == fold as usize
        }
    };
    let mut test = Vec::new();
    let mut first = 0;
    for rows in classes {
        let all = std::mem::take(rows);
        let ranks = shuffled(rng::draw(seed, first as u64), all.len());
        for (row, rank) in all.iter().zip(ranks) {
            if is_test(first + rank) {
                test.push(*row);
            } else {
                rows.push(*row);
            }
        }
        first += all.len();
    }
    test
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_class_has_its_share_and_folds_partition_the_rows() {
        let take = |split| take_test_rows(&mut [Vec::from_iter(0..94), Vec::from_iter(94..100)], split, 0);
        for seed in 0..50 {
            let folds = [0, 1, 2, 3, 4].map(|fold| take(Split::Fold { seed, folds: 5, fold }));
            let holdout = take(Split::Holdout { seed, fraction: 0.2 });
            for test in folds.iter().chain([&holdout]) {
                assert_eq!(test.len(), 20);
                assert!((1..=2).contains(&test.iter().filter(|row| **row >= 94).count()));
            }
            let mut all = folds.concat();
            all.sort_unstable();
            assert_eq!(all, Vec::from_iter(0..100));
        }
    }
}
