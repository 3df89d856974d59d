//! A worker's decoded models, which requests, ensembles, deployments and tasks share.
//!
//! A model is found for as long as anything holds it, which is how a deployment pins one. The cache itself holds the
//! most recently requested models, until others need their memory. It checks no permissions: callers get a digest by
//! resolving a name on behalf of their user.

use std::{
    collections::BTreeMap,
    panic::AssertUnwindSafe,
    sync::{Arc, Mutex, MutexGuard, Weak},
    time::Duration,
};

use axum::body::Bytes;
use dml_core::Digest;
use dml_net_protocol::problem::Problem;
use dml_net_transport::{
    memory::{MemoryBudget, MemoryUse, Reservation},
    telemetry::trace::propagate_async,
};
use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use tokio::time::Instant;

use super::runtime::LoadedModel;

/// The estimated memory of a loaded model with its file, as a multiple of the file's size.
#[doc(hidden)]
pub const LOADED_SIZE_FACTOR: u64 = 5;

/// Estimates the memory of a loaded model with its file.
#[doc(hidden)]
pub fn loaded_bytes(file: &[u8]) -> u64 {
    file.len() as u64 * LOADED_SIZE_FACTOR + dml_compute::Model::column_bytes(file)
}

/// The time after which an unused model is released, even if there is memory for it.
const MAX_IDLE: Duration = Duration::from_secs(600);

/// The way in which a caller gets a model's file. Only callers that agree share a fetch, so that none inherits
/// another's timeout. All share the decoding.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[doc(hidden)]
pub enum ModelOrigin {
    Fetch,
    HedgedFetch,
}

type Decoder<M> = Box<dyn Fn(&[u8]) -> Result<M, Problem> + Send + Sync>;
type Outcome<M> = Result<Arc<M>, Problem>;
/// A model's digest, with the origin for a fetch or `None` for the decoding.
type LoadKey = (Digest, Option<ModelOrigin>);

#[doc(hidden)]
pub struct ModelCache<M = LoadedModel> {
    decode: Decoder<M>,
    budget: MemoryBudget,
    state: Mutex<CacheState<M>>,
}

struct CacheState<M> {
    entries: BTreeMap<Digest, Entry<M>>,
    loading: BTreeMap<LoadKey, Shared<BoxFuture<'static, Outcome<M>>>>,
}

struct Entry<M> {
    model: Weak<M>,
    /// Set unless a deployment accounts for the model.
    retained: Option<(Arc<M>, Reservation)>,
    used_at: Instant,
}

impl<M> CacheState<M> {
    fn get(&mut self, digest: Digest) -> Option<Arc<M>> {
        let entry = self.entries.get_mut(&digest)?;
        entry.used_at = Instant::now();
        entry.model.upgrade()
    }

    /// Releases the models that are idle, and further ones that no request is using until `bytes` are free.
    fn evict(&mut self, mut bytes: u64) {
        let mut unused: Vec<_> =
            self.entries.values_mut().filter(|entry| entry.model.strong_count() == 1).collect();
        unused.sort_by_key(|entry| entry.used_at);
        for entry in unused {
            if bytes > 0 || entry.used_at.elapsed() >= MAX_IDLE {
                bytes = bytes.saturating_sub(entry.retained.take().map_or(0, |(_, memory)| memory.bytes()));
            }
        }
        self.entries.retain(|_, entry| entry.model.strong_count() > 0);
    }
}

impl<M: Send + Sync + 'static> ModelCache<M> {
    pub(super) fn new(decode: Decoder<M>, budget: MemoryBudget) -> Arc<Self> {
        let state = CacheState { entries: BTreeMap::new(), loading: BTreeMap::new() };
        let cache = Arc::new(Self { decode, budget, state: Mutex::new(state) });
        let weak = Arc::downgrade(&cache);
        cache.budget.on_shortage(Box::new(move |bytes| {
            if let Some(cache) = weak.upgrade() {
                cache.lock().evict(bytes);
            }
        }));
        cache
    }

    fn lock(&self) -> MutexGuard<'_, CacheState<M>> {
        self.state.lock().expect("lock poisoned")
    }

    /// Releases the models that have not been used for a while.
    pub(super) fn release_idle(&self) {
        self.lock().evict(0);
    }

    /// Returns a model if it is in memory, and marks it as recently used.
    pub fn get(&self, digest: Digest) -> Option<Arc<M>> {
        self.lock().get(digest)
    }

    /// Returns a model. On a miss, awaits its `file` and keeps the model for later requests. Errors are not cached.
    pub async fn load(
        self: &Arc<Self>,
        digest: Digest,
        origin: ModelOrigin,
        file: BoxFuture<'static, Result<Bytes, Problem>>,
    ) -> Outcome<M> {
        let cache = self.clone();
        let load = async move {
            let file = file.await?;
            let memory = cache.budget.reservation(MemoryUse::Cache);
            memory.set(file.len() as u64);
            memory.grow_to(loaded_bytes(&file)).await?;
            let model = cache.decode_once(digest, file).await?;
            cache.retain(digest, Some(memory));
            Ok(model)
        };
        self.share((digest, Some(origin)), load.boxed()).await
    }

    /// Returns the model in `file`, which stays available while the caller holds it. The caller accounts for its memory.
    pub(super) async fn pin(self: &Arc<Self>, digest: Digest, file: Bytes) -> Outcome<M> {
        self.decode_once(digest, file).await.inspect(|_| self.retain(digest, None))
    }

    async fn decode_once(self: &Arc<Self>, digest: Digest, file: Bytes) -> Outcome<M> {
        let cache = self.clone();
        let decode = async move { cache.decode_and_index(digest, file).await };
        self.share((digest, None), decode.boxed()).await
    }

    /// Decodes a user's file and keeps the model in `memory`. It never returns a hit instead: the file might only list the parts of
    /// another user's model.
    pub async fn insert(self: &Arc<Self>, digest: Digest, file: Bytes, memory: Reservation) -> Outcome<M> {
        self.decode_and_index(digest, file).await.inspect(|_| self.retain(digest, Some(memory)))
    }

    async fn decode_and_index(self: &Arc<Self>, digest: Digest, file: Bytes) -> Outcome<M> {
        let model = self.decode_uncached(file).await?;
        let mut state = self.lock();
        if let Some(existing) = state.get(digest) {
            return Ok(existing);
        }
        state
            .entries
            .insert(digest, Entry { model: Arc::downgrade(&model), retained: None, used_at: Instant::now() });
        Ok(model)
    }

    /// Decodes a model on a blocking thread, for the caller alone.
    pub async fn decode_uncached(self: &Arc<Self>, file: Bytes) -> Outcome<M> {
        let cache = self.clone();
        let decoded = tokio::task::spawn_blocking(move || (cache.decode)(&file)).await;
        decoded.map_err(internal)?.map(Arc::new)
    }

    /// Runs `load` unless the model is in memory or the same load is running. It is a task, so it outlives its callers.
    async fn share(self: &Arc<Self>, key: LoadKey, load: BoxFuture<'static, Outcome<M>>) -> Outcome<M> {
        let cache = self.clone();
        let task = async move {
            let outcome = AssertUnwindSafe(load).catch_unwind().await;
            cache.lock().loading.remove(&key);
            outcome.unwrap_or_else(|_| Err(internal("loading the model panicked")))
        };
        let start =
            || tokio::spawn(propagate_async(task)).map(|joined| joined.map_err(internal)?).boxed().shared();
        let running = {
            let mut state = self.lock();
            if let Some(model) = state.get(key.0) {
                return Ok(model);
            }
            state.loading.entry(key).or_insert_with(start).clone()
        };
        running.await
    }

    /// Keeps a model in `memory`, or leaves it to its other holders.
    fn retain(&self, digest: Digest, memory: Option<Reservation>) {
        self.lock()
            .entries
            .entry(digest)
            .and_modify(|entry| entry.retained = entry.model.upgrade().zip(memory));
    }
}

fn internal(error: impl ToString) -> Problem {
    Problem::internal(error.to_string())
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::{sleep, timeout};

    use super::{ModelOrigin::Fetch, *};

    const SECOND: Duration = Duration::from_secs(1);

    /// A cache whose models are the sizes of their files.
    type Cache = Arc<ModelCache<usize>>;

    fn cache() -> Cache {
        let decode = |file: &[u8]| match file.len() {
            0 => Err(Problem::internal("empty")),
            size => Ok(size),
        };
        ModelCache::new(Box::new(decode), MemoryBudget::new(LOADED_SIZE_FACTOR * (45 << 20)))
    }

    fn id(number: u8) -> Digest {
        Digest::from_bytes([number; 32])
    }

    fn file(mebibytes: usize) -> Bytes {
        vec![0; mebibytes << 20].into()
    }

    async fn load(cache: &Cache, number: u8, mebibytes: usize) -> Arc<usize> {
        let fetch = sleep(SECOND).map(move |()| Ok(file(mebibytes)));
        cache.load(id(number), Fetch, fetch.boxed()).await.unwrap()
    }

    fn cached(cache: &Cache) -> Vec<u8> {
        (0..10).filter(|number| cache.get(id(*number)).is_some()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn requests_share_a_load_that_outlives_the_first() {
        let cache = cache();
        assert!(timeout(SECOND / 2, load(&cache, 1, 1)).await.is_err());
        let join = || timeout(10 * SECOND, cache.load(id(1), Fetch, pending().boxed()));
        let (second, third) = tokio::join!(join(), join());
        assert!(Arc::ptr_eq(&second.unwrap().unwrap(), &third.unwrap().unwrap()));
        assert!(cache.lock().loading.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_hit_does_not_validate_an_upload() {
        let cache = cache();
        let model = load(&cache, 1, 1).await;
        let memory = cache.budget.reservation(MemoryUse::Cache);
        assert!(cache.insert(id(1), file(0), memory.clone()).await.is_err());
        assert!(Arc::ptr_eq(&model, &cache.insert(id(1), file(1), memory).await.unwrap()));
    }

    #[tokio::test(start_paused = true)]
    async fn failures_are_not_cached() {
        let cache = cache();
        let outage = async { Err(Problem::unavailable("no db node")) };
        assert_eq!(cache.load(id(1), Fetch, outage.boxed()).await.unwrap_err().status, 503);
        assert_eq!(*load(&cache, 1, 1).await, 1 << 20);
    }

    #[tokio::test(start_paused = true)]
    async fn evicts_the_least_recently_used_but_nothing_for_a_model_that_cannot_fit() {
        let cache = cache();
        for number in [1, 2, 1, 3] {
            load(&cache, number, 20).await;
            sleep(SECOND).await;
        }
        assert_eq!(cache.load(id(4), Fetch, async { Ok(file(50)) }.boxed()).await.unwrap_err().status, 422);
        assert_eq!(cached(&cache), [1, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn models_stay_until_their_memory_is_needed_or_they_are_idle() {
        let cache = cache();
        let in_use = load(&cache, 1, 20).await;
        load(&cache, 2, 20).await;
        cache.budget.reservation(MemoryUse::Work).try_grow_to(cache.budget.capacity() / 2).unwrap();
        assert_eq!(cached(&cache), [1]);
        drop(in_use);
        sleep(MAX_IDLE).await;
        cache.release_idle();
        assert_eq!(cache.budget.used(MemoryUse::Cache), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn pinned_models_are_shared_never_evicted_and_wait_for_no_fetch() {
        let cache = cache();
        assert!(timeout(SECOND, cache.load(id(1), Fetch, pending().boxed())).await.is_err());
        let pinned = cache.pin(id(1), file(50)).await.unwrap();
        load(&cache, 2, 40).await;
        load(&cache, 3, 40).await;
        assert!(Arc::ptr_eq(&pinned, &load(&cache, 1, 50).await));
        drop(pinned);
        assert_eq!(cached(&cache), [3]);
    }
}
