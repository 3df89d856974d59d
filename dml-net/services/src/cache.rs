//! Caches that keep bursts of API requests from reaching the db nodes.
//!
//! Name lookups and the views of resources that no longer change are cached for at most a second.
//! Entries are keyed by owner, because names and rights differ between owners.
//!
//! Any creation, deletion or cancellation through this worker clears the cache, so its
//! clients read their own writes. It also advances the *epoch*. A miss returns the current epoch, and an
//! insert with an older one is dropped, so a lookup that raced with the write cannot cache a stale result.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, Instant},
};

use bytes::Bytes;
use dml_core::{Digest, RecordKind, ledger::Actor};
use dml_net_protocol::{json::CachedJson, ledger::NAME_TTL};
use serde::Serialize;

use crate::{models::resolved_model::ResolvedModel, trainings::training_status::TrainingSnapshot};

/// Time to live of a cached lookup.
const TTL: Duration = NAME_TTL;

/// Maximum number of entries in each [`TtlMap`].
const MAX_ENTRIES: usize = 1000;

/// Maximum size of a cached response, in bytes.
const MAX_RESPONSE_BYTES: usize = 16 << 10;

/// One owner's view of a worker's cache of lookups and responses.
#[derive(Clone, Default)]
pub(crate) struct ApiCache {
    state: Arc<Mutex<ApiCacheState>>,
    /// The start of this view's keys.
    prefix: String,
}

#[derive(Default)]
struct ApiCacheState {
    resolved_models: TtlMap<Arc<ResolvedModel>>,
    /// Trainings that have ended.
    trainings: TtlMap<Arc<TrainingSnapshot>>,
    /// The trainings that have a name, which is reused.
    named_trainings: TtlMap<Arc<[Digest]>>,
    /// Serialized views of resources that no longer change, by record kind.
    responses: BTreeMap<&'static str, TtlMap<Bytes>>,
    /// Number of invalidations so far.
    epoch: u64,
}

/// A bounded map from a name or ID to a value that expires after [`TTL`].
struct TtlMap<T>(BTreeMap<String, (Instant, T)>);

impl<T> Default for TtlMap<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Clone> TtlMap<T> {
    fn get(&self, key: &str) -> Option<T> {
        self.0.get(key).filter(|(at, _)| at.elapsed() < TTL).map(|(_, value)| value.clone())
    }

    fn insert(&mut self, key: &str, value: T) {
        if self.0.len() >= MAX_ENTRIES {
            self.0.clear();
        }
        self.0.insert(key.into(), (Instant::now(), value));
    }
}

impl ApiCache {
    /// Returns the view for `user`.
    pub(crate) fn of(&self, user: &Actor) -> Self {
        Self { state: self.state.clone(), prefix: format!("{} {} ", user.is_admin, user.owner) }
    }

    fn key(&self, text: &str) -> String {
        [self.prefix.as_str(), text].concat()
    }

    fn lock(&self) -> MutexGuard<'_, ApiCacheState> {
        self.state.lock().expect("mutex is not poisoned")
    }

    /// Returns the cached model for a name or ID, or the current epoch on a miss.
    pub(crate) fn resolved_model(&self, key: &str) -> Result<Arc<ResolvedModel>, u64> {
        let state = self.lock();
        state.resolved_models.get(&self.key(key)).ok_or(state.epoch)
    }

    /// Caches a model lookup, unless the cache was invalidated since `epoch`.
    pub(crate) fn insert_resolved_model(&self, key: &str, resolved: &Arc<ResolvedModel>, epoch: u64) {
        let mut state = self.lock();
        if state.epoch == epoch {
            state.resolved_models.insert(&self.key(key), resolved.clone());
        }
    }

    /// Returns the cached, ended training for a name or ID, or the current epoch on a miss.
    pub(crate) fn training(&self, key: &str) -> Result<Arc<TrainingSnapshot>, u64> {
        let state = self.lock();
        state.trainings.get(&self.key(key)).ok_or(state.epoch)
    }

    /// Caches a training lookup, unless the cache was invalidated since `epoch`.
    pub(crate) fn insert_training(&self, key: &str, snapshot: &Arc<TrainingSnapshot>, epoch: u64) {
        let mut state = self.lock();
        if state.epoch == epoch {
            state.trainings.insert(&self.key(key), snapshot.clone());
        }
    }

    /// Returns the cached trainings of a name, or the current epoch on a miss.
    pub(crate) fn named_trainings(&self, key: &str) -> Result<Arc<[Digest]>, u64> {
        let state = self.lock();
        state.named_trainings.get(&self.key(key)).ok_or(state.epoch)
    }

    /// Caches the trainings of a name, unless the cache was invalidated since `epoch`.
    pub(crate) fn insert_named_trainings(&self, key: &str, ids: &Arc<[Digest]>, epoch: u64) {
        let mut state = self.lock();
        if state.epoch == epoch {
            state.named_trainings.insert(&self.key(key), ids.clone());
        }
    }

    /// Returns the cached response for a resource's name or ID, or the current epoch on a miss.
    pub(crate) fn answer(&self, kind: RecordKind, key: &str) -> Result<CachedJson, u64> {
        let state = self.lock();
        let cached = state.responses.get(kind.name()).and_then(|by_key| by_key.get(&self.key(key)));
        cached.map(CachedJson).ok_or(state.epoch)
    }

    /// Serializes `view`, and caches it if the resource no longer changes (`is_settled`), the response is
    /// small and the cache was not invalidated since `epoch`.
    pub(crate) fn insert_response(
        &self,
        kind: RecordKind,
        key: &str,
        view: &impl Serialize,
        is_settled: bool,
        epoch: u64,
    ) -> CachedJson {
        let bytes: Bytes = serde_json::to_vec(view).expect("views have string keys").into();
        let mut state = self.lock();
        if is_settled && state.epoch == epoch && bytes.len() <= MAX_RESPONSE_BYTES {
            state.responses.entry(kind.name()).or_default().insert(&self.key(key), bytes.clone());
        }
        CachedJson(bytes)
    }

    /// Clears the cache and advances the epoch. Call after a write.
    pub(crate) fn invalidate(&self) {
        let mut state = self.lock();
        let state = &mut *state;
        state.resolved_models.0.clear();
        state.trainings.0.clear();
        state.named_trainings.0.clear();
        state.responses.clear();
        state.epoch += 1;
    }
}
