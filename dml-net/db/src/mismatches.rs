//! Refuses the nodes of another protocol, and remembers them, so that users learn which machines to upgrade.
//!
//! Such a node never becomes active, so the state machine and the ledger treat it as they treat a partitioned one.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    extract::{ConnectInfo, Query, Request, State},
    http::Method,
    middleware::Next,
    response::{IntoResponse, Response},
};
use dml_net_protocol::{
    mismatch::ProtocolMismatch,
    routes::{DB_ONLY, ENROLLMENT, METRICS, REPLICATED},
};
use dml_net_transport::{
    handshake::{self, HelloQuery, Origin},
    identity::Caller,
};
use tokio::time::Instant;

use crate::{Db, audit::Unrecorded};

/// The routes for monitoring systems and orchestrators, which speak no protocol.
const MONITORING: [&str; 4] = ["/healthz", "/readyz", REPLICATED, METRICS];

/// The time for which a node is reported after its last sign. A running one tries again every five seconds or sooner.
const REPORTED_FOR: Duration = Duration::from_secs(20);

/// The number of nodes that are remembered. One that is forgotten is logged again.
const MAX_NODES: usize = 256;

/// The protocol of each mismatched node, and the time of its last sign. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Mismatches(Arc<Mutex<BTreeMap<String, (u32, Instant)>>>);

impl Mismatches {
    /// Records a sign of a node, and logs the first.
    pub(crate) fn record(&self, mismatch: &ProtocolMismatch) {
        let mut seen = self.0.lock().expect("lock poisoned");
        let known = seen.insert(mismatch.node.clone(), (mismatch.protocol, Instant::now()));
        if known.is_none_or(|(protocol, _)| protocol != mismatch.protocol) {
            tracing::warn!("{mismatch}");
        }
        if seen.len() > MAX_NODES
            && let Some(oldest) = seen.iter().min_by_key(|(_, (_, at))| *at).map(|(node, _)| node.clone())
        {
            seen.remove(&oldest);
        }
    }

    fn recent(&self) -> Vec<ProtocolMismatch> {
        let seen = self.0.lock().expect("lock poisoned");
        let recent = seen.iter().filter(|(_, (_, at))| at.elapsed() < REPORTED_FOR);
        recent.map(|(node, (protocol, _))| ProtocolMismatch::new(node, *protocol)).collect()
    }
}

impl Db {
    /// Returns the nodes of another protocol that this one has just met, with one entry for each listed machine.
    #[doc(hidden)]
    pub fn mismatches(&self) -> Vec<ProtocolMismatch> {
        let list = self.state.machines.list.get();
        let neighbors = self.neighbors();
        let mut by_node = BTreeMap::new();
        for mut mismatch in self.state.mismatches.recent() {
            let machine =
                list.machines.values().find(|machine| machine.nodes().any(|id| *id == mismatch.node));
            if let Some(machine) = machine {
                mismatch.node.clone_from(&machine.node);
                mismatch.host = Some(machine.profile.host.clone()).filter(|host| !host.is_empty());
            }
            let id = mismatch.node.parse().ok();
            let is_upgraded =
                neighbors.iter().any(|node| Some(node.member.id) == id && node.health.is_active());
            let is_removed = machine.is_some_and(|machine| machine.is_removed())
                || self.is_revoked(&mismatch.node)
                || self.state.membership.as_ref().zip(id).is_some_and(|(members, id)| members.is_removed(id));
            if !is_upgraded && !is_removed {
                by_node.insert(mismatch.node.clone(), mismatch);
            }
        }
        by_node.into_values().collect()
    }
}

/// Refuses the requests of nodes that speak another protocol. This layer must be inside the check of the cluster.
pub(crate) async fn require_same_protocol(State(db): State<Db>, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let origin = Origin::of(request.headers());
    let is_handshake = path == handshake::PATH;
    let is_ours = db.state.membership.as_ref().is_some_and(|membership| origin.is_in(membership.cluster()));
    let is_exempt = MONITORING.contains(&path) || ENROLLMENT.contains(&path) || is_handshake && !is_ours;
    let Some(protocol) = origin.other_protocol().filter(|_| !is_exempt) else {
        return next.run(request).await;
    };

    let name = caller_name(&request);
    // A db node names itself in its handshakes, and a bare GET is more likely a person's than a worker's.
    let is_worker = !DB_ONLY.contains(&path) && (origin.names_cluster() || request.method() != Method::GET);
    let is_reported = name.is_some() || is_worker;
    let mismatch = ProtocolMismatch::new(name.unwrap_or_else(|| describe_address(&request)), protocol);
    if is_reported {
        db.state.mismatches.record(&mismatch);
    }
    if is_handshake && origin.states_protocol() {
        return next.run(request).await;
    }
    let mut response = mismatch.refusal().into_response();
    // The node retries until it is upgraded, which would flood the audit trail.
    response.extensions_mut().insert(Unrecorded);
    response
}

/// Returns the name in the caller's certificate, or else in its handshake.
fn caller_name(request: &Request) -> Option<String> {
    if let Some(Caller(Some(principal))) = request.extensions().get::<Caller>() {
        return Some(principal.name());
    }
    let Query(HelloQuery { from }) = Query::try_from_uri(request.uri()).ok()?;
    Some(from?.to_string())
}

fn describe_address(request: &Request) -> String {
    match request.extensions().get::<ConnectInfo<SocketAddr>>() {
        Some(ConnectInfo(address)) => format!("the worker at {}", address.ip().to_canonical()),
        None => "a worker".into(),
    }
}

#[cfg(test)]
mod tests {
    use axum::{Json, Router, body::Body, routing::get};
    use dml_core::{ErrorCode, Member, NodeId};
    use dml_net_protocol::{
        ledger::PEER,
        problem::Problem,
        routes::{ASK, MESSAGES, SWIM},
        workflows::CLAIM,
    };
    use dml_net_transport::{
        discovery::{Discover, StaticAddresses},
        handshake::{CLUSTER, ClusterId, Hello},
        peer::InProcess,
    };
    use tokio::time::sleep;
    use tower::ServiceExt;

    use super::*;
    use crate::{Network, Options};

    fn member(n: u8) -> Member {
        Member { id: NodeId::new(n.into()), address: ([10, 0, 0, n], 7301).into(), generation: 1 }
    }

    /// Starts the node `n`, which looks for the node 1.
    fn start(network: &InProcess, n: u8) -> Db {
        let store = dml_store::MemoryStore::default();
        crate::init_node_id(&store, member(n).id).unwrap();
        let seeds: Vec<Box<dyn Discover>> = vec![Box::new(StaticAddresses(vec![member(1).address]))];
        let dialing = network.clone();
        let joined =
            Network { thread: false, ..Network::new(move || dialing.dial(), member(n).address, seeds) };
        let db = Db::start(Arc::new(store), Options { network: Some(joined), ..Options::default() }).unwrap();
        network.insert(member(n).address, db.router());
        db
    }

    /// Sends a request with exactly this origin, and returns the problem if it is refused.
    async fn refusal(db: &Db, method: Method, path: &str, origin: Option<&str>) -> Option<Problem> {
        let mut request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
        if let Some(origin) = origin {
            request.headers_mut().insert(CLUSTER, origin.parse().unwrap());
        }
        let response = db.router().oneshot(request).await.unwrap();
        let body = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap();
        serde_json::from_slice::<Problem>(&body).ok().filter(|problem| problem.is(ErrorCode::OtherCluster))
    }

    fn reported(db: &Db) -> Vec<(String, u32)> {
        db.mismatches().into_iter().map(|mismatch| (mismatch.node, mismatch.protocol)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn callers_of_another_protocol_are_refused_and_reported_until_they_stop() {
        let network = InProcess::default();
        let db = start(&network, 2);
        let earlier = ClusterId::default().to_string();
        let later = format!("{earlier}/6");
        let current = Origin::header(Some(ClusterId::default()));
        assert!(refusal(&db, Method::GET, "/v1/nodes", None).await.is_some());
        assert_eq!(reported(&db), [], "a person has tried a URL");

        for path in [ASK, CLAIM, MESSAGES, SWIM, PEER, "/v1/extended/ask"] {
            for origin in [None, Some(&earlier), Some(&later)] {
                let origin = origin.map(String::as_str);
                assert!(refusal(&db, Method::POST, path, origin).await.is_some(), "{path} from {origin:?}");
            }
            assert!(refusal(&db, Method::POST, path, Some(&current)).await.is_none(), "{path}");
        }
        for path in ["/healthz", METRICS].into_iter().chain(ENROLLMENT) {
            assert!(refusal(&db, Method::GET, path, Some(&earlier)).await.is_none(), "{path}");
        }

        // Protocol 4 shows its user only a refused handshake, and takes these words for other causes.
        let handshake = |n| format!("{}?from={}", handshake::PATH, member(n).id);
        let problem = refusal(&db, Method::GET, &handshake(3), Some(&earlier)).await.unwrap();
        assert!(
            problem.status == 403 && problem.detail.contains("(protocol 4, not 5): upgrade it"),
            "{problem}"
        );
        for word in ["machine", "certificate", "clock", "alert", "removed", "timed out", "deadline"] {
            assert!(!problem.detail.contains(word), "{problem}");
        }
        assert!(refusal(&db, Method::GET, &handshake(4), Some(&later)).await.is_none());
        let foreign = ClusterId::named("others").to_string();
        assert!(refusal(&db, Method::GET, &handshake(5), Some(&foreign)).await.is_none());

        let name = |n| member(n).id.to_string();
        assert_eq!(reported(&db), [("a worker".into(), 6), (name(3), 4), (name(4), 6)]);
        db.state.inbox.command(|node| node.forget([member(3).id])).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(reported(&db), [("a worker".into(), 6), (name(4), 6)]);
        sleep(REPORTED_FOR).await;
        assert_eq!(reported(&db), []);
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_of_an_earlier_protocol_lets_the_rollout_go_on_and_rejoins_when_it_is_upgraded() {
        let network = InProcess::default();
        let first = start(&network, 1);
        let db = start(&network, 2);
        sleep(Duration::from_secs(5)).await;
        let store = first.store();
        first.leave().await;
        network.remove(member(1).address);
        drop(first);
        let probe = async || {
            let request = Request::get(REPLICATED).body(Body::empty()).unwrap();
            db.router().oneshot(request).await.unwrap().status().as_u16()
        };
        sleep(Duration::from_secs(30)).await;
        assert_eq!(probe().await, 503, "the member may be lost");

        let hello = Hello { v: 4, ..Hello::new(ClusterId::default(), member(1)) };
        let refuse = async || Problem::of(ErrorCode::OtherCluster, "this db node belongs to another cluster");
        network.insert(
            member(1).address,
            Router::new().route(handshake::PATH, get(async move || Json(hello))).fallback(refuse),
        );
        sleep(3 * REPORTED_FOR).await;
        assert_eq!(reported(&db), [(member(1).id.to_string(), 4)]);
        assert!(db.neighbors().iter().all(|node| !node.health.is_active()));
        assert_eq!(probe().await, 200);

        let dialing = network.clone();
        let joined =
            Network { thread: false, ..Network::new(move || dialing.dial(), member(1).address, Vec::new()) };
        let upgraded = Db::start(store, Options { network: Some(joined), ..Options::default() }).unwrap();
        network.insert(member(1).address, upgraded.router());
        sleep(REPORTED_FOR / 2).await;
        assert!(db.neighbors().iter().all(|node| node.health.is_active()));
        assert_eq!(reported(&db), []);
    }
}
