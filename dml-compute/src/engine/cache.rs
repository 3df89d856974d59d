//! The engine's size-limited cache of preprocessing pipelines, encoded chunks and learners' working data.
//!
//! An iterative fit reads the same data in every round. Each key is the digest of the inputs that determine
//! the value, so caching never changes a result.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use dml_core::Digest;

use super::{feature_cache::FeatureCache, rows::Preprocessing};
use crate::{
    error::WorkError,
    learner::{Block, CachedValue},
};

/// An LRU cache with a byte budget. A chunk never evicts another chunk of the same table: chunks are scanned
/// cyclically, so the least recently used one is needed next.
///
/// Learners use their working data in every round, and rebuilding it may require reading the whole table.
/// While it is in active use, it therefore counts only against the total budget and not against the idle
/// budget.
pub(super) struct Cache {
    budget: CacheBudget,
    /// A limit for all entries that changes with the memory that running work units need. Once it is set, it
    /// replaces the total budget.
    limit: AtomicUsize,
    /// The highest value that the limit can take.
    max_limit: usize,
    state: Mutex<CacheState>,
    pub(super) features: FeatureCache,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct CacheBudget {
    /// Limit for all entries.
    pub(super) total_bytes: usize,
    /// Limit for entries other than the working data of running fits.
    pub(super) idle_bytes: usize,
    /// Time since its last use after which working data counts as idle.
    pub(super) active_window: Duration,
}

#[derive(Default)]
struct CacheState {
    items: BTreeMap<Digest, CacheEntry>,
    order: VecDeque<Digest>,
    bytes: usize,
}

struct CacheEntry {
    bytes: usize,
    item: CacheItem,
    /// Key of the table that this entry is a chunk of, if any.
    table: Option<Digest>,
    last_used: Instant,
}

#[derive(Clone)]
pub(super) enum CacheItem {
    Block(Arc<Block>),
    Prepared(Arc<Preprocessing>),
    LearnerData(CachedValue),
}

impl Cache {
    pub(super) fn new(budget: CacheBudget) -> Self {
        Self::with_max_limit(budget, budget.total_bytes)
    }

    /// Creates a cache that [`Cache::set_limit`] can enlarge up to `max_limit`.
    pub(super) fn with_max_limit(budget: CacheBudget, max_limit: usize) -> Self {
        Self {
            budget,
            limit: AtomicUsize::new(budget.total_bytes),
            max_limit,
            state: Mutex::default(),
            features: FeatureCache::default(),
        }
    }

    /// Sets the limit for all entries, and evicts those that exceed it.
    pub(super) fn set_limit(&self, bytes: usize) {
        let bytes = bytes.min(self.max_limit);
        if self.limit.swap(bytes, Ordering::Relaxed) > bytes {
            self.trim();
        }
    }

    fn budget(&self) -> CacheBudget {
        CacheBudget { total_bytes: self.limit.load(Ordering::Relaxed), ..self.budget }
    }

    /// Returns the cached preprocessing for `name`, building it on a miss.
    pub(super) fn get_or_prepare(
        &self,
        name: Digest,
        make: impl Fn() -> Result<Preprocessing, WorkError>,
    ) -> Result<Arc<Preprocessing>, WorkError> {
        let item = || make().map(|prepared| (prepared.bytes(), CacheItem::Prepared(Arc::new(prepared))));
        match self.get_or_insert_with(name.child("prepared"), None, item)? {
            CacheItem::Prepared(prepared) => Ok(prepared),
            CacheItem::Block(_) | CacheItem::LearnerData(_) => make().map(Arc::new),
        }
    }

    /// Returns the preprocessing for `name` if it is cached.
    pub(super) fn find_prepared(&self, name: Digest) -> Option<Arc<Preprocessing>> {
        match self.lookup(name.child("prepared"))? {
            CacheItem::Prepared(prepared) => Some(prepared),
            CacheItem::Block(_) | CacheItem::LearnerData(_) => None,
        }
    }

    /// Returns the cached item, building it on a miss. The lock is not held while building, so concurrent
    /// misses each build the item; the results are identical.
    pub(super) fn get_or_insert_with(
        &self,
        name: Digest,
        table: Option<Digest>,
        make: impl FnOnce() -> Result<(usize, CacheItem), WorkError>,
    ) -> Result<CacheItem, WorkError> {
        if let Some(item) = self.lookup(name) {
            return Ok(item);
        }
        let (bytes, item) = make()?;
        self.state().put(name, CacheEntry::new(bytes, item.clone(), table), self.budget());
        Ok(item)
    }

    /// Returns the cached item and marks it as recently used.
    pub(super) fn lookup(&self, name: Digest) -> Option<CacheItem> {
        self.state().find(name)
    }

    /// Removes any existing item for `name`, then inserts `item` if it fits the budget.
    pub(super) fn put(&self, name: Digest, bytes: usize, item: CacheItem) {
        self.state().put(name, CacheEntry::new(bytes, item, None), self.budget());
    }

    pub(super) fn remove(&self, name: Digest) {
        self.state().remove(name);
    }

    /// Evicts idle entries, including the working data of finished fits, that exceed the idle budget.
    pub(super) fn trim(&self) {
        self.state().evict_to_fit(None, self.budget());
    }

    /// Locks the state. Every update leaves it consistent, so a poisoned lock is safe to use.
    fn state(&self) -> std::sync::MutexGuard<'_, CacheState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CacheEntry {
    fn new(bytes: usize, item: CacheItem, table: Option<Digest>) -> Self {
        Self { bytes, item, table, last_used: Instant::now() }
    }

    /// Returns `true` if this is the working data of a running fit.
    fn is_active(&self, budget: CacheBudget) -> bool {
        matches!(self.item, CacheItem::LearnerData(_)) && self.last_used.elapsed() < budget.active_window
    }
}

impl CacheState {
    fn find(&mut self, name: Digest) -> Option<CacheItem> {
        let entry = self.items.get_mut(&name)?;
        entry.last_used = Instant::now();
        let item = entry.item.clone();
        self.order.retain(|other| *other != name);
        self.order.push_back(name);
        Some(item)
    }

    fn put(&mut self, name: Digest, entry: CacheEntry, budget: CacheBudget) {
        self.remove(name);
        if self.evict_to_fit(Some(&entry), budget) {
            self.bytes += entry.bytes;
            self.order.push_back(name);
            self.items.insert(name, entry);
        }
    }

    /// Evicts entries until the budget holds, counting `new` if given. Returns `false` and evicts nothing if
    /// `new` cannot fit.
    fn evict_to_fit(&mut self, new: Option<&CacheEntry>, budget: CacheBudget) -> bool {
        let is_idle = |entry: &CacheEntry| !entry.is_active(budget);
        let mut all = self.bytes.saturating_add(new.map_or(0, |new| new.bytes));
        let idle = self.items.values().chain(new).filter(|entry| is_idle(entry));
        let mut idle: usize = idle.map(|entry| entry.bytes).sum();
        let is_same_table =
            |old: &CacheEntry| new.is_some_and(|new| new.table.is_some() && new.table == old.table);
        let mut evicted = BTreeSet::new();
        // First meet the idle budget by evicting idle entries, then the total budget by evicting any.
        for idle_only in [true, false] {
            for name in &self.order {
                let old = &self.items[name];
                let exceeds = if idle_only { idle > budget.idle_bytes } else { all > budget.total_bytes };
                let is_evictable = !is_same_table(old) && (is_idle(old) || !idle_only);
                if exceeds && is_evictable && evicted.insert(*name) {
                    all -= old.bytes;
                    idle -= if is_idle(old) { old.bytes } else { 0 };
                }
            }
        }
        let fits =
            all <= budget.total_bytes && (idle <= budget.idle_bytes || new.is_some_and(|new| !is_idle(new)));
        if fits || new.is_none() {
            evicted.into_iter().for_each(|name| self.remove(name));
        }
        fits
    }

    fn remove(&mut self, name: Digest) {
        if let Some(entry) = self.items.remove(&name) {
            self.bytes -= entry.bytes;
            self.order.retain(|other| *other != name);
        }
    }
}

#[cfg(test)]
mod tests {
    use ndarray::Array1;

    use super::{super::rows::block_bytes, *};

    fn block(rows: u64) -> (usize, CacheItem) {
        let y = Array1::zeros(rows as usize);
        let x = ndarray::Array2::zeros((rows as usize, 1));
        let block = Block { x, y, rows: (0..rows).collect(), together: Vec::new() };
        (block_bytes(&block), CacheItem::Block(Arc::new(block)))
    }

    /// Returns a cache that holds three blocks.
    fn cache() -> Cache {
        let capacity = 3 * block(10).0;
        Cache::new(CacheBudget { total_bytes: capacity, idle_bytes: capacity, active_window: Duration::MAX })
    }

    #[test]
    fn working_data_is_exempt_from_the_idle_budget() {
        let name = |i: u32| Digest::of(&i.to_le_bytes());
        let one = block(10).0;
        let cached = |cache: &Cache| {
            (0..12).filter(|i| cache.state().items.contains_key(&name(*i))).collect::<Vec<_>>()
        };
        let mut cache = Cache::new(CacheBudget {
            total_bytes: 6 * one,
            idle_bytes: 2 * one,
            active_window: Duration::MAX,
        });
        let put_working_data =
            |cache: &Cache, i| cache.put(name(i), one, CacheItem::LearnerData(Arc::new(i)));
        cache.put(name(0), one, block(10).1);
        (1..5).for_each(|i| put_working_data(&cache, i));
        assert_eq!(cached(&cache), [0, 1, 2, 3, 4]);
        (5..8).for_each(|i| cache.put(name(i), one, block(10).1));
        assert_eq!(cached(&cache), [1, 2, 3, 4, 6, 7], "blocks evict blocks");
        put_working_data(&cache, 8);
        assert_eq!(cached(&cache), [2, 3, 4, 6, 7, 8], "the total budget is used up");
        cache.trim();
        assert_eq!(cached(&cache).len(), 6, "running fits keep their data");
        cache.budget.active_window = Duration::ZERO;
        cache.trim();
        assert_eq!(cached(&cache), [7, 8]);
    }

    #[test]
    fn a_limit_replaces_the_total_budget_up_to_the_maximum() {
        let budget = CacheBudget { total_bytes: 2, idle_bytes: 1, active_window: Duration::MAX };
        let cache = Cache::with_max_limit(budget, 8);
        let fill = || {
            (0..20_u8).for_each(|i| cache.put(Digest::of(&[i]), 1, CacheItem::LearnerData(Arc::new(i))));
            cache.state().bytes
        };
        assert_eq!(fill(), 2);
        cache.set_limit(usize::MAX);
        assert_eq!(fill(), 8);
        cache.set_limit(5);
        assert_eq!(cache.state().bytes, 5);
    }

    #[test]
    fn recently_used_items_are_retained() {
        let cache = cache();
        let name = |i: u32| Digest::of(&i.to_le_bytes());
        let put = |i| cache.put(name(i), block(10).0, block(10).1);
        (0..3).for_each(put);
        assert!(cache.lookup(name(0)).is_some());
        put(3);
        let cached = (0..4).filter(|i| cache.state().items.contains_key(&name(*i))).collect::<Vec<_>>();
        assert_eq!(cached, [0, 2, 3]);
        put(3);
        assert_eq!(cache.state().bytes, 3 * block(10).0, "a name is counted once");
        (0..4).for_each(|i| cache.remove(name(i)));
        assert!(cache.state().bytes == 0 && cache.state().order.is_empty());
    }

    #[test]
    fn oldest_items_are_evicted_to_meet_the_budget() {
        let cache = cache();
        let name = |i: u32| Digest::of(&i.to_le_bytes());
        for i in 0..10 {
            cache.get_or_insert_with(name(i), None, || Ok(block(10))).unwrap();
            assert!(cache.state().bytes <= cache.budget.total_bytes);
        }
        let cached = (0..10).filter(|i| cache.state().items.contains_key(&name(*i))).collect::<Vec<_>>();
        assert_eq!(cached, [7, 8, 9]);
        cache.get_or_insert_with(name(9), None, || panic!("expected a cache hit")).unwrap();
        cache.get_or_insert_with(name(10), None, || Ok(block(1000))).unwrap();
        assert!(!cache.state().items.contains_key(&name(10)), "an item larger than the budget is not cached");
    }

    #[test]
    fn chunks_of_a_large_table_stay_cached_across_rounds() {
        let cache = cache();
        let name = |i: u32| Digest::of(&i.to_le_bytes());
        let mut built = Vec::new();
        for _ in 0..2 {
            for i in 0..5 {
                let make = || {
                    built.push(i);
                    Ok(block(10))
                };
                cache.get_or_insert_with(name(i), Some(name(100)), make).unwrap();
            }
        }
        assert_eq!(built, [0, 1, 2, 3, 4, 3, 4]);
        cache.get_or_insert_with(name(7), Some(name(101)), || Ok(block(20))).unwrap();
        let cached = (0..9).filter(|i| cache.state().items.contains_key(&name(*i))).collect::<Vec<_>>();
        assert_eq!(cached, [2, 7], "chunks of another table can evict them");
    }
}
