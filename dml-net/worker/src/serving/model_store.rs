//! The deployed versions that a worker has fetched or loaded, within a share of its memory budget.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, Weak},
    time::Duration,
};

use axum::body::Bytes;
use dml_compute::{Engine, Model, import::python::has_magic as is_package};
use dml_core::{
    Digest, ErrorCode,
    ledger::{Actor, Key, Query, Selector},
    serving::{LoadState, ModelFile},
};
use dml_net_client::link::Link;
use dml_net_protocol::{
    compile_once,
    format::size,
    ledger::{Consistency, ReadRequest},
    problem::Problem,
};
use dml_net_transport::memory::{MemoryBudget, MemoryUse, Reservation};
use tokio::{
    sync::{Notify, OnceCell},
    time::Instant,
};

use super::{
    feature_sets::FeatureSets,
    model_cache::{LOADED_SIZE_FACTOR, ModelCache, loaded_bytes},
    onnx::{LoadError, OnnxModel, OnnxOptions, has_magic, host_bytes, load_predictor},
    pipeline::{InferencePipeline, VersionDetails},
    python::{self, PythonModel, PythonOptions},
    runtime::{LoadedModel, ModelRuntime},
};

/// The time after which a model that failed to load is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The same, if other models had the memory that it needs.
const RETRY_AFTER_SHORTAGE: Duration = Duration::from_secs(3);

/// The time for which a model must have been unneeded before another may take its memory.
const MIN_IDLE: Duration = Duration::from_secs(2);

/// A worker's models.
pub(super) struct ModelStore {
    link: Link,
    pub(super) cache: Arc<ModelCache>,
    hosts: PythonOptions,
    threads: usize,
    pub(super) memory: MemoryBudget,
    /// The limit on the sum of [`SlotState::reserved`].
    budget: u64,
    pub(super) feature_sets: FeatureSets,
    /// The slots by content ID. Deployments of the same version share one, and it ends with the last of them.
    slots: Mutex<BTreeMap<Digest, Weak<ModelSlot>>>,
    /// Notified when an attempt to load a model ends.
    settled: Arc<Notify>,
}

/// The numbers of a worker's fetched and loaded models, and their estimated memory.
#[derive(Default)]
pub(crate) struct ModelUsage {
    pub(crate) files: u64,
    pub(crate) loaded: u64,
    pub(crate) bytes: u64,
}

/// One registered version on this worker: unknown, fetched, loaded or failed.
#[doc(hidden)]
pub struct ModelSlot {
    store: Arc<ModelStore>,
    key: Key,
    pub file: ModelFile,
    description: OnceCell<Description>,
    state: Mutex<SlotState>,
    /// Held while the file is fetched or loaded.
    transition: tokio::sync::Mutex<()>,
}

/// The ledger's metadata of a version.
struct Description {
    bytes: u64,
    details: Arc<VersionDetails>,
}

struct SlotState {
    /// The file, with the digest of the blob that holds it or lists its parts.
    file: Option<(Digest, Bytes)>,
    loaded: Option<Arc<InferencePipeline>>,
    /// The latest failure to load, with the time until which it holds.
    failure: Option<(LoadState, Instant)>,
    /// The memory that counts against the budget, including that of a transition in progress.
    reserved: u64,
    /// The slot's share of the worker's memory budget.
    memory: Reservation,
    needed_at: Instant,
}

impl SlotState {
    fn unload(&mut self) {
        self.loaded = None;
        self.reserved = self.file.as_ref().map_or(0, |(_, file)| file.len() as u64);
        self.memory.set(self.reserved);
    }
}

impl ModelStore {
    pub(super) fn new(
        link: Link,
        engine: Arc<Engine>,
        hosts: PythonOptions,
        threads: usize,
        memory: MemoryBudget,
        settled: Arc<Notify>,
    ) -> Self {
        let feature_sets = FeatureSets::new(link.clone());
        let host_options = hosts.clone();
        let host_memory = memory.clone();
        let decode = move |file: &[u8]| -> Result<LoadedModel, Problem> {
            if has_magic(file) {
                let file = Bytes::copy_from_slice(file);
                return Ok(load_predictor(host_options.limits.clone(), Some(host_memory.clone()), file)?.0);
            }
            if is_package(file) {
                return python::lazy_predictor(
                    host_options.clone(),
                    host_memory.clone(),
                    Bytes::copy_from_slice(file),
                );
            }
            let loaded = Model::from_bytes(file)
                .and_then(|model| LoadedModel::new(Box::new(model), engine.registry()));
            loaded.map_err(|error| Problem::internal(error.to_string()))
        };
        let cache = ModelCache::new(Box::new(decode), memory.clone());
        let budget = memory.capacity() / 2;
        Self { link, cache, hosts, threads, memory, budget, feature_sets, slots: Mutex::default(), settled }
    }

    pub(super) fn onnx(&self) -> &OnnxOptions {
        &self.hosts.limits
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Digest, Weak<ModelSlot>>> {
        self.slots.lock().expect("lock poisoned")
    }

    /// Returns the slot of a version of the deployment `referrer`.
    pub(super) fn slot(self: &Arc<Self>, referrer: &Key, file: &ModelFile) -> Arc<ModelSlot> {
        let mut slots = self.lock();
        if let Some(slot) = slots.get(&file.content).and_then(Weak::upgrade) {
            return slot;
        }
        let memory = self.memory.reservation(MemoryUse::Model);
        let state = SlotState {
            file: None,
            loaded: None,
            failure: None,
            reserved: 0,
            memory,
            needed_at: Instant::now(),
        };
        let slot = Arc::new(ModelSlot {
            store: self.clone(),
            key: file.version.key(referrer),
            file: file.clone(),
            description: OnceCell::new(),
            state: Mutex::new(state),
            transition: Default::default(),
        });
        slots.retain(|_, slot| slot.strong_count() > 0);
        slots.insert(file.content, Arc::downgrade(&slot));
        slot
    }

    pub(super) fn slots(&self) -> Vec<Arc<ModelSlot>> {
        self.lock().values().filter_map(Weak::upgrade).collect()
    }

    pub(super) fn usage(&self) -> ModelUsage {
        let mut usage = ModelUsage::default();
        for slot in self.slots() {
            let state = slot.lock();
            usage.files += u64::from(state.file.is_some());
            usage.loaded += u64::from(state.loaded.is_some());
            usage.bytes += state.reserved;
        }
        usage
    }

    /// Raises a slot's reservation to `bytes`, and returns `false` if that exceeds the budget. If `evicts` is set, it
    /// first takes the memory of the models that have been unneeded for longest.
    fn reserve(&self, slot: &ModelSlot, bytes: u64, evicts: bool) -> bool {
        // The lock makes checking and reserving one step.
        let slots = self.lock();
        let mut others: Vec<Arc<ModelSlot>> = slots.values().filter_map(Weak::upgrade).collect();
        others.retain(|other| other.file.content != slot.file.content);
        others.sort_by_cached_key(|other| other.lock().needed_at);
        let mut used: u64 = others.iter().map(|other| other.lock().reserved).sum();
        for other in others.iter().filter(|_| evicts && bytes <= self.budget) {
            let mut state = other.lock();
            let is_idle = state.loaded.is_none() || state.needed_at.elapsed() >= MIN_IDLE;
            if used + bytes > self.budget && is_idle && other.transition.try_lock().is_ok() {
                used = used.saturating_sub(state.reserved);
                state.file = None;
                state.unload();
            }
        }
        let fits = used + bytes <= self.budget;
        if fits {
            slot.lock().reserved = bytes;
        }
        fits
    }

    /// Loads a file with the runtime for its format. The outer error is transient.
    async fn start_runtime(
        &self,
        owner: &str,
        digest: Digest,
        file: Bytes,
    ) -> Result<Result<Arc<dyn ModelRuntime>, LoadError>, Problem> {
        if Model::has_magic(&file) {
            let model = self.cache.pin(digest, file).await;
            return Ok(model
                .map(|model| model as Arc<dyn ModelRuntime>)
                .map_err(|problem| LoadError::Invalid(problem.detail)));
        }
        if is_package(&file) {
            let memory =
                self.memory.reserve_toward(MemoryUse::Model, python::host_bytes(file.len() as u64)).await?;
            let model = PythonModel::start(&self.hosts, owner, self.threads, file, memory).await;
            return Ok(model.map(|model| Arc::new(model) as Arc<dyn ModelRuntime>));
        }
        let memory = self.memory.reserve_toward(MemoryUse::Model, host_bytes(file.len() as u64)).await?;
        let model = OnnxModel::load(self.onnx(), self.threads, file, memory).await;
        Ok(model.map(|model| Arc::new(model) as Arc<dyn ModelRuntime>))
    }
}

#[compile_once]
impl ModelSlot {
    fn lock(&self) -> MutexGuard<'_, SlotState> {
        self.state.lock().expect("lock poisoned")
    }

    /// Returns the model if it is loaded, and keeps it loaded for a while.
    fn get(&self) -> Option<Arc<InferencePipeline>> {
        let mut state = self.lock();
        state.needed_at = Instant::now();
        state.loaded.clone()
    }

    /// Returns the outcome of the latest attempt to load the model, unless that is out of date.
    pub(super) fn load_state(&self) -> Option<LoadState> {
        let state = self.lock();
        let failure = state.failure.as_ref().filter(|(_, until)| Instant::now() < *until);
        state.loaded.as_ref().map(|_| LoadState::Loaded).or(failure.map(|(failure, _)| failure.clone()))
    }

    pub(super) fn forget_failure(&self) {
        self.lock().failure = None;
    }

    /// Returns the model, and loads it first if necessary. Every error is a 503.
    pub async fn load(self: &Arc<Self>) -> Result<Arc<InferencePipeline>, Problem> {
        if let Some(loaded) = self.get() {
            return Ok(loaded);
        }
        // The task outlives a client that gives up, so the work is not lost.
        let slot = self.clone();
        let loading = tokio::spawn(async move { slot.load_once().await });
        loading.await.map_err(|error| Problem::unavailable(error.to_string()))?
    }

    /// Like [`Self::load`], for preparing a task. Other workers may run a Python model that this one can only describe.
    pub async fn load_or_describe(self: &Arc<Self>) -> Result<Arc<InferencePipeline>, Problem> {
        let loaded = self.load().await;
        let file = self.lock().file.clone().filter(|(_, file)| loaded.is_err() && is_package(file));
        let Some((_, package)) = file else { return loaded };
        Ok(Arc::new(InferencePipeline::new(Arc::new(PythonModel::describe(&package)?), None, None)))
    }

    /// Keeps the model loaded for a while, and starts to load it if necessary.
    pub(super) fn keep_loaded(self: &Arc<Self>) {
        if self.get().is_none() && self.load_state().is_none() && self.transition.try_lock().is_ok() {
            let slot = self.clone();
            tokio::spawn(async move { slot.load_once().await.map(drop) });
        }
    }

    async fn load_once(&self) -> Result<Arc<InferencePipeline>, Problem> {
        let _transition = self.transition.lock().await;
        if let Some(loaded) = self.get() {
            return Ok(loaded);
        }
        let version = &self.file.version;
        let unloadable = |why: &str| {
            Problem::of(ErrorCode::ModelUnloadable, format!("this worker cannot load {version}: {why}"))
        };
        if let Some(why) = self.load_state().as_ref().and_then(LoadState::error) {
            return Err(unloadable(why));
        }
        let description = self.describe().await?;
        // A higher factor would unload models in an upgrade. The worker's budget is charged the full estimate.
        const ADMISSION_FACTOR: u64 = 3;
        let needed = description.bytes.saturating_mul(ADMISSION_FACTOR);
        let budget = self.store.budget;
        let has_memory = self.store.reserve(self, needed, true);
        let attempt = match has_memory {
            true => self.try_load(description).await,
            false => Ok(Err(LoadError::Unsupported(format!(
                "it needs about {}, which does not fit into the worker's {} for deployed models: start the worker \
                 with a larger --memory",
                size(needed),
                size(budget)
            )))),
        };
        let mut state = self.lock();
        if !matches!(attempt, Ok(Ok(_))) {
            state.unload();
        }
        let result = match attempt? {
            Ok(loaded) => {
                tracing::info!(model = %version, "loaded a deployed model");
                state.needed_at = Instant::now();
                Ok(state.loaded.insert(Arc::new(loaded)).clone())
            }
            Err(error) => {
                let (LoadError::Unsupported(why) | LoadError::Invalid(why)) = &error;
                tracing::warn!(model = %version, %why, "failed to load a deployed model");
                let problem = unloadable(why);
                let failure = match error {
                    LoadError::Unsupported(why) => LoadState::Unsupported(why),
                    LoadError::Invalid(why) => LoadState::Failed(why),
                };
                let delay = if !has_memory && needed <= budget { RETRY_AFTER_SHORTAGE } else { RETRY_AFTER };
                state.failure = Some((failure, Instant::now() + delay));
                Err(problem)
            }
        };
        self.store.settled.notify_one();
        result
    }

    /// The outer error is transient, such as an outage of the db nodes.
    async fn try_load(
        &self,
        description: &Description,
    ) -> Result<Result<InferencePipeline, LoadError>, Problem> {
        let store = &self.store;
        let Description { bytes, details } = description;
        let memory = self.lock().memory.clone();
        memory.grow_to(bytes * LOADED_SIZE_FACTOR).await?;
        let (digest, file) = self.fetch(*bytes).await?;
        if Model::has_magic(&file) {
            memory.grow_to(loaded_bytes(&file)).await?;
        } else {
            // The processes of an imported model have reservations of their own.
            memory.set(*bytes);
        }
        let runtime = match store.start_runtime(self.key.owner(), digest, file).await? {
            Ok(runtime) => runtime,
            Err(error) => return Ok(Err(error)),
        };
        let feature_set = match store.feature_sets.of(runtime.signature().trained.as_slice()).await {
            Ok(feature_set) => feature_set,
            Err(problem) if problem.status >= 500 => return Err(Problem::unavailable(problem.detail)),
            Err(problem) => return Ok(Err(LoadError::Invalid(problem.detail))),
        };
        Ok(Ok(InferencePipeline::new(runtime, feature_set, Some(details.clone()))))
    }

    /// Fetches the model's file, if that fits into the budget as it is.
    pub(super) async fn prefetch(&self) -> Result<(), Problem> {
        let Ok(_transition) = self.transition.try_lock() else { return Ok(()) };
        if self.lock().file.is_some() {
            return Ok(());
        }
        let bytes = self.describe().await?.bytes;
        if self.store.reserve(self, bytes, false) {
            let memory = self.lock().memory.clone();
            memory.try_grow_to(bytes).inspect_err(|_| self.lock().unload())?;
            self.fetch(bytes).await.inspect_err(|_| self.lock().unload())?;
        }
        Ok(())
    }

    async fn fetch(&self, bytes: u64) -> Result<(Digest, Bytes), Problem> {
        if let Some(file) = &self.lock().file {
            return Ok(file.clone());
        }
        let link = &self.store.link;
        let fetch = async {
            let chunks = link.content_chunks(self.file.content).await?;
            let first = chunks.and_then(|chunks| chunks.into_iter().next()).ok_or_else(|| self.missing())?;
            Ok((first.digest, link.assemble(link.blob(first.digest).await?, bytes).await?))
        };
        let file = fetch.await.map_err(|problem: Problem| Problem::unavailable(problem.detail))?;
        Ok(self.lock().file.insert(file).clone())
    }

    fn missing(&self) -> Problem {
        Problem::unavailable(format!("{} is on no reachable db node: see `dml cluster`", self.file.version))
    }

    /// Returns what the registry stores about the version.
    pub async fn details(&self) -> Result<&VersionDetails, Problem> {
        Ok(&self.describe().await?.details)
    }

    async fn describe(&self) -> Result<&Description, Problem> {
        let read = async || {
            let query =
                Query::Get { key: self.key.clone(), selector: Selector::Number(self.file.version.number) };
            let actor = Actor::new(self.key.owner(), "", false);
            let request = ReadRequest { actor, query, consistency: Consistency::Available };
            let listing = self.store.link.read_ledger(&request).await?.listing;
            let item = listing
                .ok()
                .and_then(|listing| listing.items.into_iter().next())
                .ok_or_else(|| self.missing())?;
            let content = item.version.content.filter(|content| content.id == self.file.content);
            let details = VersionDetails::parse(&item.version.details);
            Ok(Description {
                bytes: content.ok_or_else(|| self.missing())?.bytes,
                details: Arc::new(details),
            })
        };
        self.description.get_or_try_init(read).await
    }

    /// Unloads the model if it has been unneeded for `idle`. The file stays unless `is_retired` is set.
    pub(super) fn release_if_idle(&self, idle: Duration, is_retired: bool) {
        let Ok(_transition) = self.transition.try_lock() else { return };
        let mut state = self.lock();
        if let Some(loaded) = state.loaded.clone() {
            loaded.runtime.trim();
            // The slot and this function hold one reference each.
            if Arc::strong_count(&loaded) > 2 {
                state.needed_at = Instant::now();
            }
        }
        if state.needed_at.elapsed() >= idle {
            state.file.take_if(|_| is_retired);
            state.unload();
        }
    }
}
