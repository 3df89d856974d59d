//! Access control for a db node that uses TLS. Only nodes of its cluster may call it, each on the routes for
//! its role. Health checks are open to anyone.

use axum::{
    Extension,
    extract::{Request, State},
    middleware::Next,
    response::{IntoResponse, Response},
};
use dml_core::ErrorCode;
use dml_net_protocol::{
    json::Json,
    problem::Problem,
    routes::{self, DB_ONLY},
};
use dml_net_transport::identity::{
    Caller, Principal, RevocationList, machines::CertificateId, revoked_response,
};

/// Routes that need no certificate. Some of them require a token instead.
const PUBLIC_PATHS: [&str; 7] = [
    "/healthz",
    "/readyz",
    routes::REPLICATED,
    routes::JOIN,
    routes::ADMIT,
    routes::MACHINE_REPORT,
    routes::METRICS,
];

/// Admits nodes of the cluster to the routes for their role.
pub(crate) async fn require_node_certificate(
    State(revoked): State<RevocationList>,
    caller: Option<Extension<Caller>>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    let principal = caller.and_then(|Extension(Caller(principal))| principal);
    if let Some(certificate) = request.extensions().get::<CertificateId>()
        && let Err(problem) = revoked.machines().check(certificate)
    {
        // This is how a running machine learns of its removal.
        let list = revoked.machines().get();
        if path == routes::MACHINE_EXCHANGE && list.is_removed(&certificate.key) {
            return Json(list.excerpt(&certificate.key)).into_response();
        }
        return problem.into_response();
    }
    if !revoked.allows(principal) {
        return revoked_response(principal);
    }
    let is_allowed = match principal {
        Some(Principal::Worker(_)) => !DB_ONLY.contains(&path),
        Some(Principal::Db(_)) => true,
        Some(Principal::Admin(_)) | None => false,
    };
    if is_allowed || PUBLIC_PATHS.contains(&path) {
        return next.run(request).await;
    }
    let who =
        principal.map_or_else(|| "a client without a certificate".into(), |principal| principal.to_string());
    let detail = format!("{who} may not access {path} on a db node: users connect to a worker");
    Problem::of(ErrorCode::NotANode, detail).into_response()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::body::Body;
    use dml_core::{
        Member, NodeId,
        node::{Envelope, Message},
        swim::{self, Effect, Event, Swim},
    };
    use dml_net_transport::{
        handshake::{CLUSTER, ClusterId, Origin},
        identity::ClusterKey,
        peer::InProcess,
    };
    use hyper::{Method, header};
    use tower::ServiceExt;

    use super::*;
    use crate::{self as db, Db, Network};

    fn member(n: u8) -> Member {
        Member { id: NodeId::new(n.into()), address: ([10, 0, 0, n], 7301).into(), generation: 1 }
    }

    fn envelope(from: u8) -> Vec<u8> {
        let message = Message::RowWanted { since: None };
        let from = member(from).id;
        let to = member(9).id;
        let trace = None;
        let envelope = Envelope {
            v: 1,
            from,
            generation: 1,
            to,
            life: 1,
            floor: 0,
            settled: 0,
            trace,
            is_congested: false,
            message,
        };
        crate::messaging::encode_messages(&[envelope], &Default::default()).to_vec()
    }

    /// Returns the first datagram that a node sends after a handshake.
    fn datagram(from: u8) -> Vec<u8> {
        let mut swim = Swim::new(member(from), swim::Settings::default(), 1, []);
        let effects = swim.handle(std::time::Duration::ZERO, Event::Greeted(member(9)));
        let sent = effects.into_iter().find_map(|effect| {
            if let Effect::Send { datagram, .. } = effect { Some(datagram) } else { None }
        });
        sent.expect("a handshake triggers a datagram")
    }

    #[tokio::test]
    async fn each_principal_is_limited_to_its_routes_and_its_own_name() {
        let key = ClusterKey::generate().expect("the system has randomness");
        let identity = key.certify(Principal::Db(NodeId::new(9)), &[]).expect("a valid key");
        let in_process = InProcess::default();
        let network = Network::new(move || in_process.dial(), member(9).address, Vec::new());
        let options = db::Options { network: Some(network), identity: Some(identity), ..Default::default() };
        let router =
            Db::start(Arc::new(dml_store::MemoryStore::default()), options).expect("memory").router();
        let admin = Some(Principal::admin());
        let worker = Some(Principal::worker());
        let db = |n: u8| Some(Principal::Db(member(n).id));
        for (caller, path, body, status) in [
            (None, "/healthz", None, 200),
            (None, "/v1/nodes", None, 403),
            (None, "/v1/node", None, 403),
            (None, "/v1/letters", Some(envelope(1)), 403),
            (admin, "/v1/nodes", None, 403),
            (admin, "/metrics", None, 200),
            (None, "/metrics", None, 401),
            (worker, "/v1/nodes", None, 200),
            (worker, "/v1/node", None, 200),
            (worker, "/v1/letters", Some(envelope(1)), 403),
            (worker, "/v1/swim", Some(datagram(1)), 403),
            (worker, "/v1/cluster/peer", Some(Vec::new()), 403),
            (None, "/v1/standby", Some(Vec::new()), 403),
            (None, "/v1/ledger/stage", Some(Vec::new()), 403),
            (worker, "/v1/standby/bulletin", Some(Vec::new()), 403),
            (worker, "/v1/logs/node", Some(Vec::new()), 403),
            (admin, "/v1/logs/node", Some(Vec::new()), 403),
            (None, "/v1/logs/cluster", Some(Vec::new()), 403),
            (db(1), "/v1/nodes", None, 200),
            (db(1), "/v1/letters", Some(envelope(1)), 204),
            (db(1), "/v1/letters", Some(envelope(2)), 403),
            (db(1), "/v1/swim", Some(datagram(1)), 204),
            (db(1), "/v1/swim", Some(datagram(2)), 403),
        ] {
            let method = if body.is_some() { Method::POST } else { Method::GET };
            let request = Request::builder().method(method).uri(path).extension(Caller(caller));
            let request = request.header(header::CONTENT_TYPE, crate::messaging::MESSAGES_MEDIA_TYPE);
            let request = request.header(CLUSTER, Origin::header(Some(ClusterId::default())));
            let request = request.body(body.map_or_else(Body::empty, Body::from)).expect("valid request");
            let response = router.clone().oneshot(request).await.expect("a response");
            assert_eq!(response.status(), status, "{caller:?} {path}");
        }
        // A node that is mistakenly served without TLS rejects every caller.
        let request = Request::get("/v1/nodes").body(Body::empty()).expect("valid request");
        assert_eq!(router.oneshot(request).await.expect("a response").status(), 403);
    }
}
