//! Column-major copies of a few features of a table that is too large to store in both layouts.
//!
//! Partitioning on the row-major layout loads a cache line for every byte that it needs. Trees split their large
//! nodes on the same few features again and again, so the first features to be requested are kept.

use std::sync::{
    OnceLock,
    atomic::{AtomicUsize, Ordering},
};

/// A limited number of columns, which are copied on demand and never evicted. The default holds none.
#[derive(Debug, Default)]
pub(crate) struct ColumnCache {
    /// Each requested feature's bins, or `None` if the cache was full.
    columns: Vec<OnceLock<Option<Vec<u8>>>>,
    /// The number of distinct features that were requested.
    requested: AtomicUsize,
    capacity: usize,
}

impl ColumnCache {
    /// Creates a cache for at most `capacity` of `width` features.
    pub(crate) fn new(width: usize, capacity: usize) -> Self {
        Self {
            columns: vec![OnceLock::new(); width],
            requested: AtomicUsize::new(0),
            capacity: capacity.min(width),
        }
    }

    /// Returns the maximum number of columns.
    pub(crate) fn capacity(&self) -> usize {
        self.capacity
    }

    pub(crate) fn get(&self, feature: usize) -> Option<&[u8]> {
        self.columns.get(feature)?.get()?.as_deref()
    }

    /// Stores the result of `copy`, unless the feature is cached or the cache is full. Other threads may wait for
    /// `copy`, so it must not use the thread pool.
    pub(crate) fn request(&self, feature: usize, copy: impl FnOnce() -> Vec<u8>) {
        if let Some(column) = self.columns.get(feature) {
            column
                .get_or_init(|| (self.requested.fetch_add(1, Ordering::Relaxed) < self.capacity).then(copy));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_features_are_kept() {
        let cache = ColumnCache::new(4, 2);
        for (nth, feature) in (0..).zip([3, 3, 0, 1]) {
            cache.request(feature, || vec![nth]);
        }
        assert_eq!(
            [0, 1, 2, 3].map(|feature| cache.get(feature)),
            [Some(&[2][..]), None, None, Some(&[0][..])]
        );
    }
}
