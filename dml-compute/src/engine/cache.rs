//! What an engine keeps within a budget of memory: preparations, encoded chunks, and what learners make of a table, as
//! the units of an iterative fit read the same ones round after round. Each is named by what it is a function of, so
//! keeping it changes no result.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use dml_core::Digest;

use super::rows::Preprocessing;
use crate::{
    error::WorkError,
    learner::{Block, CachedValue},
};

/// Values by name, in so many bytes. What was not asked for the longest goes first when the budget is spent; but a chunk
/// never drives out another of its table: as they are read in turn, the one that has waited longest comes next.
///
/// What learners make of a table is what they work with in each round. Without it a round may begin by reading the whole
/// table, so it has room of its own while it is asked for again and again.
pub(super) struct Cache {
    budget: CacheBudget,
    kept: Mutex<CacheState>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct CacheBudget {
    /// For everything.
    pub(super) total_bytes: usize,
    /// For what no learner works with.
    pub(super) idle_bytes: usize,
    /// What was not asked for in so much time belongs to no fit that is under way.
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
    /// What the chunk is one of.
    table: Option<Digest>,
    asked: Instant,
}

#[derive(Clone)]
pub(super) enum CacheItem {
    Block(Arc<Block>),
    Prepared(Arc<Preprocessing>),
    LearnerData(CachedValue),
}

impl Cache {
    pub(super) fn new(budget: CacheBudget) -> Self {
        Self { budget, kept: Mutex::default() }
    }

    /// The preparation of that name, made if it is not there.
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

    /// Two threads that miss the same thing at the same time both make it: it is the same.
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
        self.kept().put(name, CacheEntry::new(bytes, item.clone(), table), self.budget);
        Ok(item)
    }

    /// What is there under that name.
    pub(super) fn lookup(&self, name: Digest) -> Option<CacheItem> {
        self.kept().find(name)
    }

    /// Takes a value in if it fits the budget; under a name that is taken, it replaces what is there.
    pub(super) fn put(&self, name: Digest, bytes: usize, item: CacheItem) {
        self.kept().put(name, CacheEntry::new(bytes, item, None), self.budget);
    }

    /// Drops what is there under that name.
    pub(super) fn remove(&self, name: Digest) {
        self.kept().remove(name);
    }

    /// Gives up what learners worked with, as far as it exceeds the budget for that.
    pub(super) fn trim(&self) {
        self.kept().make_room(None, self.budget);
    }

    /// Each change leaves the value whole, so a panic of another thread does it no harm.
    fn kept(&self) -> std::sync::MutexGuard<'_, CacheState> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CacheEntry {
    fn new(bytes: usize, item: CacheItem, table: Option<Digest>) -> Self {
        Self { bytes, item, table, asked: Instant::now() }
    }

    /// Whether a fit that is under way works with it.
    fn is_worked_with(&self, budget: CacheBudget) -> bool {
        matches!(self.item, CacheItem::LearnerData(_)) && self.asked.elapsed() < budget.active_window
    }
}

impl CacheState {
    fn find(&mut self, name: Digest) -> Option<CacheItem> {
        let entry = self.items.get_mut(&name)?;
        entry.asked = Instant::now();
        let item = entry.item.clone();
        self.order.retain(|other| *other != name);
        self.order.push_back(name);
        Some(item)
    }

    fn put(&mut self, name: Digest, entry: CacheEntry, budget: CacheBudget) {
        self.remove(name);
        if self.make_room(Some(&entry), budget) {
            self.bytes += entry.bytes;
            self.order.push_back(name);
            self.items.insert(name, entry);
        }
    }

    /// Gives up what has to go for the budget to hold, with this entry if there is one. False if it finds no room; then all
    /// stay.
    fn make_room(&mut self, new: Option<&CacheEntry>, budget: CacheBudget) -> bool {
        let is_idle = |entry: &CacheEntry| !entry.is_worked_with(budget);
        let mut all = self.bytes.saturating_add(new.map_or(0, |new| new.bytes));
        let idle = self.items.values().chain(new).filter(|entry| is_idle(entry));
        let mut idle: usize = idle.map(|entry| entry.bytes).sum();
        let is_of_its_table =
            |old: &CacheEntry| new.is_some_and(|new| new.table.is_some() && new.table == old.table);
        let mut given_up = BTreeSet::new();
        // What nobody works with makes room for its like first.
        for has_to_be_idle in [true, false] {
            for name in &self.order {
                let old = &self.items[name];
                let exceeds =
                    if has_to_be_idle { idle > budget.idle_bytes } else { all > budget.total_bytes };
                let may_go = !is_of_its_table(old) && (is_idle(old) || !has_to_be_idle);
                if exceeds && may_go && given_up.insert(*name) {
                    all -= old.bytes;
                    idle -= if is_idle(old) { old.bytes } else { 0 };
                }
            }
        }
        let has_room =
            all <= budget.total_bytes && (idle <= budget.idle_bytes || new.is_some_and(|new| !is_idle(new)));
        if has_room || new.is_none() {
            given_up.into_iter().for_each(|name| self.remove(name));
        }
        has_room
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

    /// It has room for three blocks.
    fn cache() -> Cache {
        let room = 3 * block(10).0;
        Cache::new(CacheBudget { total_bytes: room, idle_bytes: room, active_window: Duration::MAX })
    }

    #[test]
    fn what_is_worked_with_has_room_of_its_own() {
        let name = |i: u32| Digest::of(&i.to_le_bytes());
        let one = block(10).0;
        let there = |cache: &Cache| {
            (0..12).filter(|i| cache.kept().items.contains_key(&name(*i))).collect::<Vec<_>>()
        };
        let mut cache = Cache::new(CacheBudget {
            total_bytes: 6 * one,
            idle_bytes: 2 * one,
            active_window: Duration::MAX,
        });
        let work_with = |cache: &Cache, i| cache.put(name(i), one, CacheItem::LearnerData(Arc::new(i)));
        cache.put(name(0), one, block(10).1);
        (1..5).for_each(|i| work_with(&cache, i));
        assert_eq!(there(&cache), [0, 1, 2, 3, 4]);
        (5..8).for_each(|i| cache.put(name(i), one, block(10).1));
        assert_eq!(there(&cache), [1, 2, 3, 4, 6, 7], "blocks drive out blocks");
        work_with(&cache, 8);
        assert_eq!(there(&cache), [2, 3, 4, 6, 7, 8], "there is no room for more");
        cache.trim();
        assert_eq!(there(&cache).len(), 6, "fits are under way");
        cache.budget.active_window = Duration::ZERO;
        cache.trim();
        assert_eq!(there(&cache), [7, 8]);
    }

    #[test]
    fn what_is_asked_for_stays() {
        let cache = cache();
        let name = |i: u32| Digest::of(&i.to_le_bytes());
        let put = |i| cache.put(name(i), block(10).0, block(10).1);
        (0..3).for_each(put);
        assert!(cache.lookup(name(0)).is_some());
        put(3);
        let there = (0..4).filter(|i| cache.kept().items.contains_key(&name(*i))).collect::<Vec<_>>();
        assert_eq!(there, [0, 2, 3]);
        put(3);
        assert_eq!(cache.kept().bytes, 3 * block(10).0, "a name is counted once");
        (0..4).for_each(|i| cache.remove(name(i)));
        assert!(cache.kept().bytes == 0 && cache.kept().order.is_empty());
    }

    #[test]
    fn the_cache_keeps_to_its_budget_and_forgets_the_oldest() {
        let cache = cache();
        let name = |i: u32| Digest::of(&i.to_le_bytes());
        for i in 0..10 {
            cache.get_or_insert_with(name(i), None, || Ok(block(10))).unwrap();
            assert!(cache.kept().bytes <= cache.budget.total_bytes);
        }
        let there = (0..10).filter(|i| cache.kept().items.contains_key(&name(*i))).collect::<Vec<_>>();
        assert_eq!(there, [7, 8, 9]);
        cache.get_or_insert_with(name(9), None, || panic!("it is there")).unwrap();
        cache.get_or_insert_with(name(10), None, || Ok(block(1000))).unwrap();
        assert!(!cache.kept().items.contains_key(&name(10)), "what exceeds the budget alone is not kept");
    }

    #[test]
    fn chunks_of_a_great_table_stay_from_round_to_round() {
        let cache = cache();
        let name = |i: u32| Digest::of(&i.to_le_bytes());
        let mut made = Vec::new();
        for _ in 0..2 {
            for i in 0..5 {
                let make = || {
                    made.push(i);
                    Ok(block(10))
                };
                cache.get_or_insert_with(name(i), Some(name(100)), make).unwrap();
            }
        }
        assert_eq!(made, [0, 1, 2, 3, 4, 3, 4]);
        cache.get_or_insert_with(name(7), Some(name(101)), || Ok(block(20))).unwrap();
        let there = (0..9).filter(|i| cache.kept().items.contains_key(&name(*i))).collect::<Vec<_>>();
        assert_eq!(there, [2, 7], "another table has another turn");
    }
}
