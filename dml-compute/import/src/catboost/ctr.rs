//! CTRs, which are CatBoost's target statistics and frequencies of categories and of their combinations.

use std::hash::{BuildHasher, RandomState};

use hashbrown::HashTable;

use super::{
    Result, ensure,
    stored::{Ctr, CtrType},
};
use crate::{error::check_limit, model::MAX_OUTPUTS};

/// The maximum number of features in a combination.
pub(super) const MAX_ELEMENTS: usize = 64;

/// Adds an element's value to the hash of a combination, which starts as zero.
pub(super) fn combine(hash: u64, value: i32) -> u64 {
    const MULTIPLIER: u64 = 0x4906_ba49_4954_cb65;
    MULTIPLIER.wrapping_mul(hash.wrapping_add(MULTIPLIER.wrapping_mul(value as u64)))
}

/// The statistics of the training rows, by the hash of a combination.
#[derive(Debug)]
pub(super) struct Table {
    entries: HashTable<(u64, usize)>,
    /// A random key for `entries`, so that a file cannot make its hashes collide.
    key: u64,
    /// For each entry, the rows per target class, or a sum and a count, or just a count.
    statistics: Vec<f64>,
    stride: usize,
    denominator: f64,
}

fn rehash(hash: u64, key: u64) -> u64 {
    let product = u128::from(hash ^ key) * 0x9e37_79b9_7f4a_7c15;
    product as u64 ^ (product >> 64) as u64
}

impl Table {
    /// Indexes `statistics`, given each entry's hash and number.
    pub(super) fn new(
        hashes: impl Iterator<Item = (u64, usize)>,
        statistics: Vec<f64>,
        stride: usize,
        denominator: i32,
    ) -> Result<Self> {
        check_limit(stride, MAX_OUTPUTS, "target classes in a CTR")?;
        ensure(stride > 0, "a CTR table has no statistics")?;
        let key = RandomState::new().hash_one(0);
        let mut entries = HashTable::<(u64, usize)>::new();
        for (hash, number) in hashes {
            ensure(number < statistics.len() / stride, "a CTR table is incomplete")?;
            let entry =
                entries.entry(rehash(hash, key), |entry| entry.0 == hash, |entry| rehash(entry.0, key));
            entry.or_insert((hash, number * stride));
        }
        Ok(Self { entries, key, statistics, stride, denominator: denominator.into() })
    }

    /// Returns whether the entries have the statistics that `ctr` reads.
    pub(super) fn supports(&self, ctr: &Ctr) -> bool {
        match ctr.ctr_type {
            CtrType::Borders | CtrType::Buckets => ctr.target_border_idx < self.stride,
            CtrType::Mean => self.stride == 2,
            CtrType::Counter => self.stride == 1,
        }
    }

    /// Returns the statistics of a combination, which are empty if it is unseen.
    #[inline]
    pub(super) fn get(&self, hash: u64) -> &[f64] {
        let entry = self.entries.find(rehash(hash, self.key), |entry| entry.0 == hash);
        entry.map_or(&[], |(_, start)| &self.statistics[*start..][..self.stride])
    }

    /// Computes a CTR from results of [`Table::get`], in float32 as CatBoost does.
    pub(super) fn values<const N: usize>(&self, ctr: &Ctr, entries: &[&[f64]; N]) -> [f32; N] {
        let fractions = entries.map(|statistics| self.fraction(ctr, statistics));
        fractions.map(|(count, total)| {
            let smoothed = (count as f32 + ctr.prior_numerator) / (total as f32 + ctr.prior_denominator);
            (smoothed + ctr.shift) * ctr.scale
        })
    }

    #[inline]
    fn fraction(&self, ctr: &Ctr, statistics: &[f64]) -> (f64, f64) {
        match (ctr.ctr_type, statistics) {
            (CtrType::Counter, _) => (statistics.first().copied().unwrap_or(0.0), self.denominator),
            (_, []) => (0.0, 0.0),
            (CtrType::Borders, [negative, positive]) => (*positive, negative + positive),
            (CtrType::Borders, _) => {
                (statistics[ctr.target_border_idx + 1..].iter().sum(), statistics.iter().sum())
            }
            (CtrType::Buckets, _) => (statistics[ctr.target_border_idx], statistics.iter().sum()),
            (CtrType::Mean, _) => (statistics[0], statistics[1]),
        }
    }
}
