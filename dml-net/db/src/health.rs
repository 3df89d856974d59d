//! A db node's report on the cluster's health, and its record of the last snapshot.
//!
//! The time of that snapshot is a max-register on every node, which each report synchronizes. It is not in the ledger, so that
//! taking a snapshot neither needs a quorum nor creates a ledger.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use axum::{Router, extract::State};
use dml_core::ledger::Actor;
use dml_net_protocol::{
    clock::cluster_time,
    handlers::{get, post},
    health::{HealthReport, OwnerUse, REPORT, SNAPSHOT_COMPLETED, select_owners},
    json::Json,
    mismatch::ProtocolMismatch,
    view::SpaceQuery,
};
use dml_net_transport::rpc::{JSON, RpcRequest, call};
use dml_store::{Store, StoreError};
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use tokio::{
    task::spawn_blocking,
    time::{Instant, timeout},
};

use crate::{Db, space::cluster_space};

/// Takes another node's time of the last snapshot, and returns the merged one.
const SNAPSHOT_TIME: &str = "/v1/health/snapshot-time";

/// Returns the nodes of another protocol that one db node has met.
const MISMATCHES: &str = "/v1/health/mismatches";

/// The setting that holds the time of the last snapshot, as decimal milliseconds since the Unix epoch.
const SNAPSHOT_KEY: &str = "snapshot";

/// The timeout for another node, and for the disk.
const SYNC_TIMEOUT: Duration = Duration::from_secs(1);

/// A time further ahead came from a wrong clock. It is ignored, because it would hide that snapshots have stopped.
const MAX_SKEW: Duration = Duration::from_secs(3600);

/// The time for which a measurement of the owners' storage is reused. It visits every resource.
const STORAGE_TTL: Duration = Duration::from_secs(30);

/// The time for which a report waits for that measurement.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// The stored bytes of each owner, and when they were measured.
pub(super) type StorageCache = Mutex<(BTreeMap<String, u64>, Option<Instant>)>;

/// The time at which the last complete snapshot ended, or 0.
pub(super) struct SnapshotTime(AtomicU64);

impl SnapshotTime {
    pub(super) fn load(store: &dyn Store) -> Result<Self, StoreError> {
        let saved = store.setting(SNAPSHOT_KEY)?.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Ok(Self(AtomicU64::new(saved.unwrap_or(0))))
    }

    fn get(&self) -> u64 {
        plausible(self.0.load(Ordering::Relaxed))
    }

    /// Adopts a time if it is later, and returns whether it was.
    fn raise(&self, time_ms: u64) -> bool {
        let later = |own| (plausible(time_ms) > plausible(own)).then_some(time_ms);
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, later).is_ok()
    }
}

fn plausible(time_ms: u64) -> u64 {
    if Duration::from_millis(time_ms) > cluster_time() + MAX_SKEW { 0 } else { time_ms }
}

pub(super) fn router() -> Router<Db> {
    Router::new()
        .route(REPORT, post(report))
        .route(SNAPSHOT_COMPLETED, post(record_snapshot))
        .route(SNAPSHOT_TIME, post(receive_time))
        .route(MISMATCHES, get(async |State(db): State<Db>| Json(db.mismatches())))
}

async fn report(State(db): State<Db>, Json(user): Json<Actor>) -> Json<HealthReport> {
    let (mut report, time_ms, (storage, is_measured), mismatches) =
        tokio::join!(db.state.ledger.health(&user), synchronize(&db), storage_use(&db), all_mismatches(&db));
    report.mismatches = mismatches;
    report.last_snapshot_ms = (time_ms > 0).then_some(time_ms);
    report.storage = select_owners(storage, &user);
    report.is_current &= is_measured;
    Json(report)
}

/// Returns the use of every storage quota, and whether it is recent.
async fn storage_use(db: &Db) -> (Vec<OwnerUse>, bool) {
    let quotas = db.state.ledger.storage_quotas().await;
    let cache = &db.state.storage_use;
    let measured_at = cache.lock().expect("lock poisoned").1;
    let mut is_recent = quotas.is_empty() || measured_at.is_some_and(|time| time.elapsed() < STORAGE_TTL);
    let measurement = cluster_space(State(db.clone()), Json(SpaceQuery::default()));
    if !is_recent && let Ok(Ok(Json(view))) = timeout(STORAGE_TIMEOUT, measurement).await {
        let stored = view.owners.into_iter().map(|(owner, space)| (owner, space.used.bytes)).collect();
        *cache.lock().expect("lock poisoned") = (stored, Some(Instant::now()));
        is_recent = true;
    }
    let (stored, _) = &*cache.lock().expect("lock poisoned");
    let used = quotas.into_iter().map(|(owner, limit)| OwnerUse {
        bytes: stored.get(&owner).copied().unwrap_or(0),
        owner,
        limit,
    });
    (used.collect(), is_recent)
}

async fn record_snapshot(State(db): State<Db>) -> Json<u64> {
    merge(&db, cluster_time().as_millis() as u64).await;
    Json(synchronize(&db).await)
}

async fn receive_time(State(db): State<Db>, Json(time_ms): Json<u64>) -> Json<u64> {
    Json(merge(&db, time_ms).await)
}

/// Exchanges the time of the last snapshot with the active nodes, and returns the latest.
async fn synchronize(db: &Db) -> u64 {
    let request = RpcRequest::post(SNAPSHOT_TIME, JSON, db.state.snapshot_time.get().to_string().into());
    let latest = ask_others(db, &request).await.into_iter().map(plausible).max();
    merge(db, latest.unwrap_or(0)).await
}

/// Returns the nodes of another protocol that any active node has met. A worker may have tried only some.
async fn all_mismatches(db: &Db) -> Vec<ProtocolMismatch> {
    let remote: Vec<Vec<ProtocolMismatch>> = ask_others(db, &RpcRequest::get(MISMATCHES)).await;
    let all = remote.into_iter().flatten().chain(db.mismatches());
    let by_node: BTreeMap<_, _> = all.map(|mismatch| (mismatch.node.clone(), mismatch)).collect();
    by_node.into_values().collect()
}

/// Returns the responses of the other active nodes, except for those that fail.
async fn ask_others<T: DeserializeOwned>(db: &Db, request: &RpcRequest) -> Vec<T> {
    let others = db.neighbors().into_iter().filter(|other| other.health.is_active());
    let peers: Vec<_> =
        others.filter_map(|other| db.state.message_sender.as_ref()?.peer(other.member.id)).collect();
    let responses = join_all(peers.iter().map(|peer| call(peer, request, SYNC_TIMEOUT))).await;
    responses.into_iter().flatten().filter_map(|(_, bytes)| serde_json::from_slice(&bytes).ok()).collect()
}

/// Stores a time if it is later than this node's, and returns the later one.
async fn merge(db: &Db, time_ms: u64) -> u64 {
    if db.state.snapshot_time.raise(time_ms) {
        let store = db.state.blobs.store();
        let save = spawn_blocking(move || store.set_setting(SNAPSHOT_KEY, time_ms.to_string().as_bytes()));
        // A lost time can only cause an alert, and never hide one.
        if let Ok(Ok(Err(error))) = timeout(SYNC_TIMEOUT, save).await {
            tracing::warn!(%error, "failed to persist the time of the last snapshot");
        }
    }
    db.state.snapshot_time.get()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_time_only_rises_and_a_wrong_clock_does_not_pin_it() {
        let store = dml_store::MemoryStore::default();
        for (stored, loaded) in [("1700000000000", 1_700_000_000_000), ("99000000000000", 0)] {
            store.set_setting("snapshot", stored.as_bytes()).unwrap();
            let time = SnapshotTime::load(&store).unwrap();
            assert_eq!(time.get(), loaded);
            assert_eq!([1_700_000_000_001, 5, u64::MAX].map(|other| time.raise(other)), [true, false, false]);
        }
    }
}
