//! A worker's copy of all deployments, by which it routes online requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, RwLock, RwLockReadGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use dml_core::{
    Digest, ErrorCode,
    ledger::Key,
    serving::{HEARTBEAT_INTERVAL, LINGER, ModelFile, RouteTable, TableVersion},
};
use dml_net_client::link::Link;
use dml_net_protocol::{
    problem::Problem,
    serving::{RoutesRequest, StatusQuery, StatusRequest},
};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};

use super::{
    meter::Meter,
    mirror_queue::MirrorLane,
    model_store::{ModelSlot, ModelStore},
    prediction_log::PredictionLog,
    trial_columns::{ColumnLookup, RouteColumns},
};
use crate::streams::Streams;

/// The time for which the counters of a version remain after its last use, so that Prometheus gets their final values.
const RETIRED_COUNTERS: Duration = Duration::from_secs(120);

/// The time for which a version that no deployment has any more stays loaded, which spans the gap between two parts of
/// a task that is pinned to it.
const RETIRED_MODELS: Duration = Duration::from_secs(2);

/// The time for which a request waits for a fresh table.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// The time for which a request waits for a db node to give up on learning how much of its log is committed.
const REPLAY_WAIT: Duration = Duration::from_secs(5);

/// The number of deployments whose columns are looked up at the same time.
const LOOKUP_CONCURRENCY: usize = 4;

/// One version in one deployment.
#[doc(hidden)]
pub struct ServedVersion {
    pub deployment: Key,
    pub slot: Arc<ModelSlot>,
    pub meter: Arc<Meter>,
    pub mirror: MirrorLane,
}

/// The versions of one deployment.
#[doc(hidden)]
pub struct OnlineRoute {
    pub serving: Option<Arc<ServedVersion>>,
    /// The canary, with its percentage.
    pub canary: Option<(Arc<ServedVersion>, u8)>,
    pub shadow: Option<Arc<ServedVersion>>,
    /// The column whose value decides whether the canary answers.
    pub sticky: Option<String>,
    /// The column with the IDs of queries. Requests may still have it after logging has been turned off.
    pub id_column: Option<Arc<str>>,
    /// Set while queries are logged.
    pub log: Option<Arc<PredictionLog>>,
    /// The version of the rollout in progress.
    next: Option<Arc<ServedVersion>>,
    columns: ColumnLookup,
}

impl OnlineRoute {
    /// Returns the columns that each version ignores. It waits briefly if the versions have just changed.
    pub async fn columns(&self) -> RouteColumns {
        self.columns.columns().await
    }

    pub(super) fn versions(&self) -> impl Iterator<Item = &Arc<ServedVersion>> {
        self.serving
            .iter()
            .chain(self.canary.iter().map(|(version, _)| version))
            .chain(&self.shadow)
            .chain(&self.next)
    }
}

#[derive(Default)]
struct Table {
    version: Option<TableVersion>,
    routes: BTreeMap<Key, Arc<OnlineRoute>>,
}

/// The versions by deployment and content ID, each with the last time at which something else referred to it.
type Versions = BTreeMap<(Key, Digest), (Arc<ServedVersion>, Instant)>;

#[doc(hidden)]
pub struct Routes {
    link: Link,
    models: Arc<ModelStore>,
    pub(super) streams: Arc<Streams>,
    table: RwLock<Table>,
    versions: Mutex<Versions>,
    lookups: Arc<Semaphore>,
    /// Set while a heartbeat keeps the table current.
    is_followed: AtomicBool,
    /// The time at which the latest refresh started, and whether it succeeded. Locked during one.
    refreshed: tokio::sync::Mutex<Option<(Instant, bool)>>,
}

impl Routes {
    pub(super) fn new(link: Link, models: Arc<ModelStore>, streams: Arc<Streams>) -> Self {
        Self {
            link,
            models,
            streams,
            table: RwLock::default(),
            versions: Mutex::default(),
            lookups: Arc::new(Semaphore::new(LOOKUP_CONCURRENCY)),
            is_followed: AtomicBool::new(false),
            refreshed: Default::default(),
        }
    }

    fn table(&self) -> RwLockReadGuard<'_, Table> {
        self.table.read().expect("lock poisoned")
    }

    fn lock_versions(&self) -> MutexGuard<'_, Versions> {
        self.versions.lock().expect("lock poisoned")
    }

    pub(super) fn table_version(&self) -> Option<TableVersion> {
        self.table().version
    }

    pub fn is_empty(&self) -> bool {
        self.table().routes.is_empty()
    }

    pub(super) fn all(&self) -> Vec<(Key, Arc<OnlineRoute>)> {
        self.table().routes.iter().map(|(key, route)| (key.clone(), route.clone())).collect()
    }

    /// Returns a deployment's canary and shadow.
    pub fn trials(&self, key: &Key) -> Vec<Arc<ServedVersion>> {
        let table = self.table();
        let Some(route) = table.routes.get(key) else { return Vec::new() };
        route.canary.iter().map(|(canary, _)| canary).chain(&route.shadow).cloned().collect()
    }

    pub(super) fn set_followed(&self, is_followed: bool) {
        self.is_followed.store(is_followed, Ordering::Relaxed);
    }

    /// Returns a deployment's route, or `None` if it does not exist. The db nodes are asked only if the table may be
    /// out of date, and are needed only if this worker has never reached them.
    pub async fn find(&self, key: &Key) -> Result<Option<Arc<OnlineRoute>>, Problem> {
        let known = || self.table().routes.get(key).cloned();
        let max_age = match known().filter(|route| route.serving.is_some()) {
            Some(route) if self.is_followed.load(Ordering::Relaxed) => return Ok(Some(route)),
            Some(_) => HEARTBEAT_INTERVAL,
            None => Duration::ZERO,
        };
        let has_refreshed = self.refresh(max_age).await;
        if self.table_version().is_none() {
            // The db node has no replica of the ledger, or is still replaying it. The leader knows whether there is one.
            let query = StatusQuery::Deployment { key: key.clone(), files: false };
            let request = StatusRequest { query, allows_stale: false };
            if has_refreshed {
                match self.link.serving_status(&request).await {
                    Ok(status) if status.deployments.is_empty() => return Ok(None),
                    Ok(_) => {}
                    // A db node that has restarted without a majority, as the first of an upgrade does, soon serves the
                    // table from its own replica.
                    Err(problem) if problem.is(ErrorCode::NoQuorum) => {
                        self.fetch(REPLAY_WAIT).await?;
                        return self.table_version().map(|_| known()).ok_or(problem);
                    }
                    Err(problem) => return Err(problem),
                }
            }
            self.refresh(Duration::ZERO).await;
            if self.table_version().is_none() {
                return Err(Problem::unavailable(
                    "this worker has not received the deployments from a db node yet",
                ));
            }
        }
        Ok(known())
    }

    /// Fetches the table unless an attempt started within `max_age`. Returns `true` if the latest attempt succeeded.
    pub async fn refresh(&self, max_age: Duration) -> bool {
        let arrived = Instant::now();
        let mut refreshed = self.refreshed.lock().await;
        if let Some((at, has_succeeded)) = *refreshed {
            // During an outage, most requests should not wait for yet another attempt.
            let max_age = if has_succeeded { max_age } else { 5 * REFRESH_TIMEOUT };
            if at + max_age >= arrived {
                return has_succeeded;
            }
        }
        let started = Instant::now();
        let has_succeeded = matches!(timeout(REFRESH_TIMEOUT, self.fetch(Duration::ZERO)).await, Ok(Ok(())));
        *refreshed = Some((started, has_succeeded));
        self.release_idle();
        has_succeeded
    }

    /// Asks any db node for a newer table, and waits up to `wait` for one.
    pub(super) async fn fetch(&self, wait: Duration) -> Result<(), Problem> {
        if let Some(table) = self.link.routes(&RoutesRequest { known: self.table_version(), wait }).await? {
            self.install(&table);
        }
        Ok(())
    }

    /// Replaces the table, unless a newer one has arrived in the meantime.
    pub(super) fn install(&self, new: &RouteTable) {
        let mut table = self.table.write().expect("lock poisoned");
        if !new.version.supersedes(table.version) {
            return;
        }
        let routes = new.routes.iter().map(|(key, route)| {
            let version = |file| self.version(key, file);
            let next = route.next.as_ref().map(version);
            let earlier = table.routes.get(key).and_then(|route| route.next.as_ref());
            // The user may have removed the cause of an earlier failure.
            if let Some(next) =
                next.as_ref().filter(|next| earlier.is_none_or(|earlier| !Arc::ptr_eq(earlier, next)))
            {
                next.slot.forget_failure();
            }
            let serving = route.serving.as_ref().map(version);
            let canary = route.canary.as_ref().map(|(file, percent)| (version(file), *percent));
            let shadow = route.shadow.as_ref().map(version);
            let settings = route.log.as_deref().filter(|settings| settings.enabled);
            let log =
                settings.map(|settings| Arc::new(PredictionLog::new(self.streams.clone(), key, settings)));
            let id_column =
                route.log.as_ref().and_then(|settings| settings.id_column.as_deref()).map(Arc::from);
            let columns = self.look_up_columns(route.files().map(version).collect(), table.routes.get(key));
            (
                key.clone(),
                Arc::new(OnlineRoute {
                    serving,
                    canary,
                    shadow,
                    sticky: route.sticky.clone(),
                    id_column,
                    log,
                    next,
                    columns,
                }),
            )
        });
        *table = Table { version: Some(new.version), routes: routes.collect() };
    }

    /// Starts a lookup, unless the `previous` route has the same versions.
    fn look_up_columns(
        &self,
        versions: Vec<Arc<ServedVersion>>,
        previous: Option<&Arc<OnlineRoute>>,
    ) -> ColumnLookup {
        if let Some(previous) = previous
            && previous.versions().map(Arc::as_ptr).eq(versions.iter().map(Arc::as_ptr))
        {
            return previous.columns.clone();
        }
        let previous = previous.map(|previous| &previous.columns);
        ColumnLookup::start(self.link.clone(), self.lookups.clone(), versions, previous)
    }

    /// Returns a version of a deployment, whether or not it is serving.
    pub fn version(&self, deployment: &Key, file: &ModelFile) -> Arc<ServedVersion> {
        let new = || {
            let slot = self.models.slot(deployment, file);
            (
                Arc::new(ServedVersion {
                    deployment: deployment.clone(),
                    slot,
                    meter: Arc::default(),
                    mirror: MirrorLane::default(),
                }),
                Instant::now(),
            )
        };
        self.lock_versions().entry((deployment.clone(), file.content)).or_insert_with(new).0.clone()
    }

    /// Returns the versions that are serving or did recently.
    pub fn versions(&self) -> Vec<Arc<ServedVersion>> {
        self.lock_versions().values().map(|(version, _)| version.clone()).collect()
    }

    /// Unloads the models that have not been needed for a while, and forgets retired versions.
    pub(super) fn release_idle(&self) {
        let routes = self.all();
        let deployed = routes.iter().flat_map(|(_, route)| route.versions());
        let deployed: BTreeSet<Digest> = deployed.map(|version| version.slot.file.content).collect();
        for slot in self.models.slots() {
            let is_retired = !deployed.contains(&slot.file.content);
            slot.release_if_idle(if is_retired { RETIRED_MODELS } else { LINGER }, is_retired);
        }
        self.models.cache.release_idle();
        self.lock_versions().retain(|_, (version, referenced_at)| {
            if Arc::strong_count(version) > 1 {
                *referenced_at = Instant::now();
            }
            referenced_at.elapsed() < RETIRED_COUNTERS
        });
    }
}
