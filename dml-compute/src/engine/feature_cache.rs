//! Keeps the results of recent feature searches.
//!
//! Every round of a fit needs the result, which is small and costs a scan of the table. It is therefore exempt from the
//! limit of the main cache, which drops to zero on a worker whose memory is fully reserved.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError},
};

use dml_core::Digest;

use crate::{error::WorkError, preprocess::features::generated::GeneratedColumns};

const MAX_ENTRIES: usize = 256;
/// The limit on all entries. The latest one is kept whatever its size, since its fit has reserved the memory.
const MAX_BYTES: usize = 16 << 20;

/// An LRU cache, with the most recently used entry first.
#[derive(Default)]
pub(super) struct FeatureCache(Mutex<VecDeque<(Digest, Arc<GeneratedColumns>)>>);

impl FeatureCache {
    /// Returns the cached result, or runs `search` without holding the lock.
    pub(super) fn get_or_search(
        &self,
        key: Digest,
        search: impl FnOnce() -> Result<GeneratedColumns, WorkError>,
    ) -> Result<Arc<GeneratedColumns>, WorkError> {
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = lock().iter().find(|(other, _)| *other == key).map(|(_, columns)| columns.clone());
        let columns = match cached {
            Some(columns) => columns,
            None => Arc::new(search()?),
        };
        let mut entries = lock();
        entries.retain(|(other, _)| *other != key);
        let mut bytes = columns.bytes();
        entries.retain(|(_, other)| {
            bytes += other.bytes();
            bytes <= MAX_BYTES
        });
        entries.push_front((key, columns.clone()));
        entries.truncate(MAX_ENTRIES);
        Ok(columns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_in_use_outlives_the_others() {
        let cache = FeatureCache::default();
        let is_searched = |key: usize| {
            let mut has_run = false;
            let search = || {
                has_run = true;
                Ok(GeneratedColumns { model: Vec::new(), out_of_fold: Vec::new() })
            };
            cache.get_or_search(Digest::of_value(&key), search).unwrap();
            has_run
        };
        for key in 0..=MAX_ENTRIES {
            assert!(is_searched(key));
            assert!(!is_searched(0));
        }
        assert!(is_searched(1));
    }
}
