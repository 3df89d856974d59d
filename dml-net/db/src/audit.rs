//! Records a db node's refusals and issued certificates, and keeps the events on its disk until a worker has added them to the trail.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex},
};

use axum::{
    extract::{ConnectInfo, MatchedPath, Request, State},
    http::{Extensions, Method},
    middleware::Next,
    response::{IntoResponse, Response},
};
use dml_net_protocol::{
    audit::{NodeEvent, is_icon},
    clock::cluster_time,
    json::Json,
    problem::{Problem, ProblemCode},
    random::random,
};
use dml_net_transport::{
    identity::{Caller, Principal},
    server::RefusalObserver,
};
use dml_store::Store;
use tokio::task::{JoinHandle, spawn_blocking};

use crate::{Db, dispatch::store_problem, unwrap_join};

/// The setting that holds the events, as a JSON array.
const OUTBOX_KEY: &str = "audit";

/// The numbers of waiting events beyond which requests are only counted. Anyone can cause a failure.
const MAX_SUCCESSES: usize = 1000;
const MAX_FAILURES: usize = 16;

const SUCCESS: u16 = 200;

/// A status, and whether there is a certificate and any credential. Each class has its own limit, so that an anonymous
/// flood does not hide a node's request.
type Class = (u16, bool, bool);

fn class(event: &NodeEvent) -> Class {
    (event.status, event.node.is_some(), event.credential.is_some())
}

fn limit(event: &NodeEvent) -> usize {
    if event.status == SUCCESS { MAX_SUCCESSES } else { MAX_FAILURES }
}

#[derive(Clone, Default)]
pub(super) struct AuditOutbox {
    /// Guards the setting.
    disk: Arc<Mutex<()>>,
    /// The number of events since the last collection.
    recent: Arc<Mutex<BTreeMap<Class, usize>>>,
    /// The number of requests without an event, by status.
    overflow: Arc<Mutex<BTreeMap<u16, u64>>>,
}

impl AuditOutbox {
    /// Counts the event and returns `false` if it is part of a flood, which must cost neither threads nor disk reads.
    fn admit(&self, event: &NodeEvent) -> bool {
        let mut recent = self.recent.lock().expect("lock poisoned");
        let count = recent.entry(class(event)).or_default();
        if *count >= limit(event) {
            self.count(event.status, 1);
            return false;
        }
        *count += 1;
        true
    }

    fn count(&self, status: u16, requests: u64) {
        *self.overflow.lock().expect("lock poisoned").entry(status).or_default() += requests;
    }

    fn add(&self, store: &dyn Store, event: NodeEvent) -> Result<(), Problem> {
        let _disk = self.disk.lock().expect("lock poisoned");
        let mut events = load(store)?;
        if events.iter().filter(|other| class(other) == class(&event)).count() >= limit(&event) {
            self.count(event.status, 1);
            return Ok(());
        }
        events.push(stamped(event));
        save(store, &events)
    }

    /// Removes the `collected` events, and returns the others.
    fn exchange(&self, store: &dyn Store, collected: &BTreeSet<i64>) -> Result<Vec<NodeEvent>, Problem> {
        let _disk = self.disk.lock().expect("lock poisoned");
        self.recent.lock().expect("lock poisoned").clear();
        let mut events = load(store)?;
        // Summaries wait for a collection that succeeds, so that they cannot pile up.
        if !collected.is_empty() {
            events.retain(|event| !collected.contains(&event.id));
            let overflow = std::mem::take(&mut *self.overflow.lock().expect("lock poisoned"));
            for (&status, &count) in &overflow {
                events.push(stamped(NodeEvent { action: "*".into(), status, count, ..NodeEvent::default() }));
            }
            if let Err(problem) = save(store, &events) {
                overflow.into_iter().for_each(|(status, count)| self.count(status, count));
                return Err(problem);
            }
        }
        Ok(events)
    }
}

/// The parts of a request that an event shows. The path is not among them, because it may hold a secret.
struct Source {
    method: Method,
    route: Option<MatchedPath>,
    principal: Option<Principal>,
    address: Option<IpAddr>,
}

impl Source {
    fn of(method: &Method, extensions: &Extensions) -> Self {
        Self {
            method: method.clone(),
            route: extensions.get::<MatchedPath>().cloned(),
            principal: extensions.get::<Caller>().and_then(|caller| caller.0),
            address: extensions.get::<ConnectInfo<SocketAddr>>().map(|peer| peer.0.ip().to_canonical()),
        }
    }

    fn event(&self, status: u16, code: Option<String>) -> NodeEvent {
        let route = self.route.as_ref().map_or("*", MatchedPath::as_str);
        let node = self.principal.map(|principal| principal.name());
        NodeEvent {
            action: format!("{:.16} {route}", self.method.as_str()),
            credential: node.as_ref().map(|name| format!("certificate:{name}")),
            node,
            address: self.address,
            status,
            code,
            count: 1,
            ..NodeEvent::default()
        }
    }
}

/// A response extension that names who requested a certificate.
#[derive(Clone)]
struct Applicant {
    node: Option<String>,
    credential: String,
}

/// Marks the response to a request for a certificate, which is recorded whatever its status.
pub(super) fn attributed(node: Option<String>, credential: String, response: impl IntoResponse) -> Response {
    let mut response = response.into_response();
    response.extensions_mut().insert(Applicant { node, credential });
    response
}

/// A response extension with the problems of a batch's requests, which its status does not show.
#[derive(Clone)]
pub(super) struct BatchProblems(pub(super) Vec<Problem>);

/// A response extension for a refusal that is not about access rights.
#[derive(Clone)]
pub(super) struct Unrecorded;

/// Records every refusal and every request for a certificate. This layer must be outside of authentication.
pub(super) async fn observe(State(db): State<Db>, request: Request, next: Next) -> Response {
    if is_icon(request.uri().path()) {
        return next.run(request).await;
    }
    let source = Source::of(request.method(), request.extensions());
    let mut response = next.run(request).await;
    let status = response.status().as_u16();
    let code = response.extensions().get::<ProblemCode>().map(|code| code.0.clone());
    let is_refusal = |status: u16| matches!(status, 401 | 403);
    let mut writes = Vec::new();
    if let Some(Applicant { node, credential }) = response.extensions_mut().remove::<Applicant>() {
        writes.extend(record(
            &db,
            NodeEvent { node, credential: Some(credential), ..source.event(status, code) },
        ));
    } else if is_refusal(status) && response.extensions().get::<Unrecorded>().is_none() {
        writes.extend(record(&db, source.event(status, code)));
    } else if let Some(BatchProblems(problems)) = response.extensions_mut().remove::<BatchProblems>() {
        for problem in problems.into_iter().filter(|problem| is_refusal(problem.status)) {
            writes.extend(record(&db, source.event(problem.status, Some(problem.code))));
        }
    }
    for write in writes {
        unwrap_join(write.await).await;
    }
    response
}

impl Db {
    /// Returns an observer that adds the HTTP server's own refusals to the audit trail.
    #[doc(hidden)]
    pub fn refusal_observer(&self) -> RefusalObserver {
        let db = self.clone();
        Box::new(move |request, problem| {
            if db.state.identity.is_some() {
                let source = Source::of(&request.method, &request.extensions);
                record(&db, source.event(problem.status, Some(problem.code.clone())));
            }
        })
    }
}

/// Starts to store an event, unless it is only counted.
fn record(db: &Db, event: NodeEvent) -> Option<JoinHandle<()>> {
    if !db.state.audit.admit(&event) {
        return None;
    }
    let outbox = db.state.audit.clone();
    let store = db.state.blobs.store();
    Some(spawn_blocking(move || {
        // A full disk must not let the cluster's certificates expire.
        if let Err(error) = outbox.add(&*store, event) {
            tracing::error!(%error, "failed to record a request in the audit trail");
        }
    }))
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
    NodeEvent { id: (random() >> 1) as i64, time_ms: cluster_time().as_millis() as i64, ..event }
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
    use axum::body::Body;
    use dml_net_protocol::routes::BATCH;
    use dml_net_transport::{
        handshake::{CLUSTER, Origin},
        identity::ClusterKey,
    };
    use tower::ServiceExt;

    use super::*;

    /// Never change this. A new format gets a fixture of its own.
    const STORED: &str = r#"[{"id":7,"time_ms":5,"action":"POST /v1/join","node":"db-1","credential":"token:ab","address":"127.0.0.1","status":200,"code":null,"count":1}]"#;

    #[tokio::test]
    async fn refusals_of_every_layer_are_recorded_despite_a_flood() {
        let identity = ClusterKey::generate().unwrap().certify(Principal::db(), &[]).unwrap();
        let options = crate::Options { identity: Some(identity), ..Default::default() };
        let db = Db::start(Arc::new(dml_store::MemoryStore::default()), options).unwrap();
        let router = db.router();
        for path in ["/v1/nodes"; 50].into_iter().chain(["/metrics", "/healthz", "/favicon.ico"]) {
            router.clone().oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
        }
        let worker = Principal::worker();
        let redeem = dml_core::node::Request::Redeem { id: dml_core::Token::id_of("a") };
        let redeem = serde_json::json!(dml_core::node::Call::of_cluster(redeem));
        for (path, body) in [("/v1/ask", redeem.to_string()), (BATCH, format!("[{redeem}]"))] {
            let request = Request::post(path).header("content-type", "application/json");
            let request = request.header(CLUSTER, Origin::header(None));
            let request = request.extension(Caller(Some(worker))).body(Body::from(body)).unwrap();
            router.clone().oneshot(request).await.unwrap();
        }
        let store = db.state.blobs.store();
        let events = load(&*store).unwrap();
        let codes = Vec::from_iter(events[15..].iter().filter_map(|event| event.code.as_deref()));
        assert_eq!(codes, ["not-a-node", "no-token", "no-administrator", "no-administrator"]);
        assert_eq!(events[17].action, "POST /v1/ask");
        assert_eq!(events[18].node, Some(worker.name()));
        let rest = db.state.audit.exchange(&*store, &events.iter().map(|event| event.id).collect()).unwrap();
        assert_eq!(Vec::from_iter(rest.iter().map(|event| event.count)), [34]);
    }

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
