//! Bounded, mergeable summaries of a column's values.

use std::{borrow::Cow, cmp::Reverse, collections::BTreeSet, hash::Hash};

use dml_core::rng;
use serde::{Deserialize, Serialize};

use super::FeatureLimits;
use crate::table::CellMap;

/// A value with a hash that is the same on every machine.
pub(super) trait StableHash {
    fn stable_hash(&self) -> u64;
}

impl StableHash for i64 {
    fn stable_hash(&self) -> u64 {
        rng::mix(*self as u64)
    }
}

impl StableHash for str {
    fn stable_hash(&self) -> u64 {
        let block = |bytes: &[u8]| bytes.iter().fold(0, |block, byte| block << 8 | u64::from(*byte));
        self.as_bytes().chunks(8).fold(self.len() as u64, |hash, bytes| rng::draw(hash, block(bytes)))
    }
}

impl StableHash for String {
    fn stable_hash(&self) -> u64 {
        self.as_str().stable_hash()
    }
}

/// Counts the occurrences of each item.
pub(super) fn count<T: Eq + Hash>(items: impl Iterator<Item = T>) -> CellMap<T, u64> {
    let mut counts = CellMap::default();
    items.for_each(|item| *counts.entry(item).or_default() += 1);
    counts
}

/// Estimates the number of distinct values from those whose hash is below a threshold. It is exact for at most
/// [`FeatureLimits::DISTINCT_SAMPLE`] rows, and otherwise has a standard error of about 1 % of the rows.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct DistinctValues(BTreeSet<u64>);

impl DistinctValues {
    /// Samples some of the hashes of a column that has `rows` values in the whole table.
    pub(super) fn new(hashes: impl Iterator<Item = u64>, rows: u64) -> Self {
        // The cast saturates at `u64::MAX`.
        let greatest = (sampled_share(rows) * 2f64.powi(64)) as u64;
        Self(hashes.filter(|hash| *hash <= greatest).collect())
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    pub(super) fn estimate(&self, rows: u64) -> f64 {
        self.0.len() as f64 / sampled_share(rows)
    }
}

fn sampled_share(rows: u64) -> f64 {
    f64::min(FeatureLimits::DISTINCT_SAMPLE as f64 / rows.max(1) as f64, 1.0)
}

/// The most frequent values with their counts, in ascending order of value.
///
/// Counts are exact until there are more values than the limit. After that they are lower bounds that depend on the
/// order of merging, which a job's plan fixes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct FrequentValues<T>(Vec<(T, u64)>);

impl FrequentValues<String> {
    /// Keeps the `limit` most frequent of the strings that have at most `max_bytes` bytes.
    pub(super) fn of_strings(counts: CellMap<Cow<str>, u64>, max_bytes: usize, limit: usize) -> Self {
        let short = counts.into_iter().filter(|(text, _)| text.len() <= max_bytes);
        Self::new(short.map(|(text, rows)| (text.into_owned(), rows)), limit)
    }
}

impl<T: Ord + StableHash> FrequentValues<T> {
    /// Keeps the `limit` most frequent of distinct values.
    pub(super) fn new(counts: impl IntoIterator<Item = (T, u64)>, limit: usize) -> Self {
        let mut all = Self(Vec::new());
        all.merge(Self(counts.into_iter().collect()), limit);
        all
    }

    pub(super) fn merge(&mut self, other: Self, limit: usize) {
        self.0.reserve_exact(other.0.len());
        self.0.extend(other.0);
        self.0.sort_by(|a, b| a.0.cmp(&b.0));
        self.0.dedup_by(|next, kept| {
            let is_same = next.0 == kept.0;
            if is_same {
                kept.1 += next.1;
            }
            is_same
        });
        if self.0.len() > limit {
            // Breaking ties by hash makes every chunk keep the same rare values, so that their counts can grow.
            let rank = |(value, rows): &(T, u64)| (Reverse(*rows), value.stable_hash());
            let mut ranks: Vec<_> = self.0.iter().map(rank).collect();
            let first_excluded = *ranks.select_nth_unstable(limit).1;
            self.0.retain(|entry| rank(entry) < first_excluded);
        }
        self.0.shrink_to_fit();
    }

    /// Returns the values whose count passes `keep`.
    pub(super) fn into_values(self, keep: impl Fn(u64) -> bool) -> Vec<T> {
        self.0.into_iter().filter(|(_, rows)| keep(*rows)).map(|(value, _)| value).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_values_survive_any_number_of_rare_ones() {
        let mut all = FrequentValues::default();
        for chunk in 0..50_i64 {
            let rare = (0..1000).map(|at| 100 + chunk * 1000 + at);
            all.merge(FrequentValues::new(count(rare.chain((0..30).map(|at| at % 10))), 64), 64);
        }
        assert_eq!(all.0.len(), 64);
        assert_eq!(all.into_values(|rows| rows == 150), (0..10).collect::<Vec<_>>());
    }

    #[test]
    fn distinct_values_are_exact_in_small_tables_and_close_in_large_ones() {
        let estimate = |rows: i64, distinct: i64| {
            let hashes = (0..rows).map(|row| format!("v{}", row % distinct).stable_hash());
            DistinctValues::new(hashes, rows as u64).estimate(rows as u64)
        };
        assert_eq!(estimate(5000, 1234), 1234.0);
        assert!((estimate(100_000, 100_000) - 100_000.0).abs() < 4000.0);
        assert!((estimate(100_000, 50_000) - 50_000.0).abs() < 4000.0);
    }
}
