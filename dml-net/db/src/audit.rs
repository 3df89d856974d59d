//! Keeps a db node's audit events on its disk until a worker has added them to the trail.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};

use axum::extract::State;
use dml_net_protocol::{audit::NodeEvent, clock::now, json::Json, problem::Problem, random::random};
use dml_store::Store;
use tokio::task::spawn_blocking;

use crate::{Db, dispatch::store_problem, unwrap_join};

/// The setting that holds the events, as a JSON array.
const OUTBOX_KEY: &str = "audit";

/// The numbers of waiting events beyond which requests are only counted. Anyone can cause a failure.
const MAX_SUCCESSES: usize = 1000;
const MAX_FAILURES: usize = 16;

const SUCCESS: u16 = 200;

#[derive(Clone, Default)]
pub(super) struct AuditOutbox {
    /// The number of requests without an event, by status. Its lock also guards the setting.
    overflow: Arc<Mutex<BTreeMap<u16, u64>>>,
}

impl AuditOutbox {
    fn add(&self, store: &dyn Store, event: NodeEvent) -> Result<(), Problem> {
        let mut overflow = self.overflow.lock().expect("lock poisoned");
        let mut events = load(store)?;
        let limit = if event.status == SUCCESS { MAX_SUCCESSES } else { MAX_FAILURES };
        if events.iter().filter(|other| other.status == event.status).count() >= limit {
            *overflow.entry(event.status).or_default() += 1;
            return Ok(());
        }
        events.push(stamped(event));
        save(store, &events)
    }

    /// Removes the `collected` events, and returns the others.
    fn exchange(&self, store: &dyn Store, collected: &BTreeSet<i64>) -> Result<Vec<NodeEvent>, Problem> {
        let mut overflow = self.overflow.lock().expect("lock poisoned");
        let mut events = load(store)?;
        // Summaries wait for a collection that succeeds, so that they cannot pile up.
        if !collected.is_empty() {
            events.retain(|event| !collected.contains(&event.id));
            for (&status, &count) in overflow.iter() {
                events.push(stamped(NodeEvent { action: "*".into(), status, count, ..NodeEvent::default() }));
            }
            save(store, &events)?;
            overflow.clear();
        }
        Ok(events)
    }
}

/// Records a request, which has succeeded unless there is a `problem`.
pub(super) async fn record(db: &Db, mut event: NodeEvent, problem: Option<&Problem>) {
    event.status = problem.map_or(SUCCESS, |problem| problem.status);
    event.code = problem.map(|problem| problem.code.clone());
    event.count = 1;
    let outbox = db.state.audit.clone();
    let store = db.state.blobs.store();
    let added = spawn_blocking(move || outbox.add(&*store, event));
    // A full disk must not let the cluster's certificates expire.
    if let Err(error) = unwrap_join(added.await).await {
        tracing::error!(%error, "failed to record a request for a certificate in the audit trail");
    }
}

pub(super) async fn exchange(
    State(db): State<Db>,
    Json(collected): Json<BTreeSet<i64>>,
) -> Result<Json<Vec<NodeEvent>>, Problem> {
    let outbox = db.state.audit.clone();
    let store = db.state.blobs.store();
    unwrap_join(spawn_blocking(move || outbox.exchange(&*store, &collected)).await).await.map(Json)
}

fn stamped(event: NodeEvent) -> NodeEvent {
    NodeEvent { id: (random() >> 1) as i64, time_ms: now().as_millis() as i64, ..event }
}

fn load(store: &dyn Store) -> Result<Vec<NodeEvent>, Problem> {
    let Some(json) = store.setting(OUTBOX_KEY).map_err(store_problem)? else { return Ok(Vec::new()) };
    serde_json::from_slice(&json)
        .map_err(|error| Problem::internal(format!("cannot read this node's audit events: {error}")))
}

fn save(store: &dyn Store, events: &[NodeEvent]) -> Result<(), Problem> {
    let json = serde_json::to_vec(events).expect("events are plain data");
    store.set_setting(OUTBOX_KEY, &json).map_err(store_problem)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Never change this. A new format gets a fixture of its own.
    const STORED: &str = r#"[{"id":7,"time_ms":5,"action":"POST /v1/join","node":"db-1","credential":"token:ab","address":"127.0.0.1","status":200,"code":null,"count":1}]"#;

    #[test]
    fn events_stay_until_they_are_collected_and_a_flood_hides_no_join() {
        let store = dml_store::MemoryStore::default();
        store.set_setting("audit", STORED.as_bytes()).unwrap();
        let outbox = AuditOutbox::default();
        for status in [403; 50].into_iter().chain([200]) {
            outbox.add(&store, NodeEvent { status, ..NodeEvent::default() }).unwrap();
        }
        let after_restart = AuditOutbox::default().exchange(&store, &BTreeSet::new()).unwrap();
        assert_eq!(serde_json::to_string(&after_restart[..1]).unwrap(), STORED);
        assert_eq!((after_restart.len(), after_restart[17].status), (18, 200));
        let rest = outbox.exchange(&store, &after_restart.iter().map(|event| event.id).collect()).unwrap();
        assert_eq!(Vec::from_iter(rest.iter().map(|event| (event.status, event.count))), [(403, 34)]);
    }
}
