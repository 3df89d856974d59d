//! A worker's cache of token and revocation records.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, Instant},
};

use dml_core::{Digest, Record};

/// Time to live of a lookup, which bounds how long a revoked credential keeps working.
const TTL: Duration = Duration::from_secs(5);

/// The age up to which a lookup stands in for db nodes that do not respond, and the time for which they may try.
const MAX_STALE_AGE: Duration = Duration::from_secs(600);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of cached lookups.
const MAX_ENTRIES: usize = 1024;

/// The record that a lookup found, if any.
type Lookup = Option<Arc<Record>>;

/// Recent lookups by ID, each with its time. Absent records are cached too.
#[derive(Default)]
pub(crate) struct CredentialCache(Mutex<HashMap<Digest, (Instant, Lookup)>>);

impl CredentialCache {
    /// Returns the cached lookup of `id`, or else awaits and caches `fetch`.
    pub(crate) async fn get_or_fetch<E>(
        &self,
        id: Digest,
        fetch: impl Future<Output = Result<Lookup, E>>,
    ) -> Result<Lookup, E> {
        if let Some((_, record)) = self.lock().get(&id).filter(|(at, _)| at.elapsed() < TTL) {
            return Ok(record.clone());
        }
        // Start the TTL before the request, so that a slow response does not extend it.
        let requested_at = Instant::now();
        let record = fetch.await?;
        let mut cache = self.lock();
        if cache.len() >= MAX_ENTRIES {
            // Unknown tokens must not push out the known ones that an outage would need.
            cache.retain(|_, (at, record)| at.elapsed() < if record.is_some() { MAX_STALE_AGE } else { TTL });
        }
        if cache.len() >= MAX_ENTRIES && record.is_some() {
            cache.retain(|_, (at, _)| at.elapsed() < TTL);
        }
        if cache.len() < MAX_ENTRIES || cache.contains_key(&id) {
            cache.insert(id, (requested_at, record.clone()));
        }
        Ok(record)
    }

    /// Like [`Self::get_or_fetch`], but falls back to an expired lookup if `fetch` fails or is slow. With
    /// `is_disconnected`, it does not try.
    pub(crate) async fn get_or_stale<E>(
        &self,
        id: Digest,
        is_disconnected: impl FnOnce() -> bool,
        fetch: impl Future<Output = Result<Lookup, E>>,
    ) -> Result<Lookup, E> {
        let cached = self.lock().get(&id).cloned();
        let Some((at, stale)) = cached.filter(|(at, _)| at.elapsed() < MAX_STALE_AGE) else {
            return self.get_or_fetch(id, fetch).await;
        };
        if at.elapsed() >= TTL
            && !is_disconnected()
            && let Ok(Ok(fresh)) = tokio::time::timeout(REFRESH_TIMEOUT, self.get_or_fetch(id, fetch)).await
        {
            return Ok(fresh);
        }
        Ok(stale)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Digest, (Instant, Lookup)>> {
        self.0.lock().expect("mutex is not poisoned")
    }
}
