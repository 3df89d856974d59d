//! Wrong or missing certificates and tokens in a secured cluster. `bins/tests/identity.rs` tests the same
//! with real processes, and checks their logs.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use axum::{Router, body::Body};
use dml::{
    Client, Db, Peer, Registry, Worker,
    compute::Engine,
    core::{Body as Record, RecordKind, Revocation, Scope, Token, node},
    net::{
        db,
        link::Link,
        transport::{
            identity::{ClusterKey, Identity, JoinToken, Principal, Trust, join},
            server::Server,
        },
        worker::Options,
    },
    store::MemoryStore,
    view::{Paging, Role, TokenRequest},
};
use futures_util::future::join_all;
use http_body_util::BodyExt;
use hyper::Request;

use super::listening;

async fn serve_tls(identity: &Identity, router: Router) -> SocketAddr {
    let tls = Some(identity.accept().unwrap());
    listening(Server { tls, ..Server::default() }, router).await
}

/// Returns the response status, or 0 if the connection closes first. Asserts that the body contains no
/// secret.
async fn status(peer: &Peer, request: hyper::http::request::Builder, secrets: &[String]) -> u16 {
    let Ok(response) = peer.call(request.body(Body::empty()).unwrap()).await else { return 0 };
    let status = response.status().as_u16();
    let reply = response.into_body().collect().await.unwrap().to_bytes();
    let reply = String::from_utf8_lossy(&reply);
    assert!(
        !secrets.iter().any(|secret| reply.contains(&secret[4..])),
        "the response leaks a secret: {reply}"
    );
    status
}

#[tokio::test(flavor = "multi_thread")]
async fn principals_cannot_be_impersonated() {
    let key = Arc::new(ClusterKey::generate().unwrap());
    let others = ClusterKey::generate().unwrap();
    let certified = |principal| key.certify(principal, &[]).unwrap();
    let own = certified(Principal::db());
    let worker = certified(Principal::worker());
    let options = db::Options { identity: Some(own.clone()), key: Some(key.clone()), ..Default::default() };
    let db = Db::start(Arc::new(MemoryStore::default()), options).unwrap();
    let db = serve_tls(&own, db.router()).await;
    let link = Link::new([worker.dial(Role::Db).unwrap().peer(db)]);
    let options = Options { guarded: true, ..Options::default() };
    let serve = async || {
        let users = Worker::new(link.clone(), Engine::new(Registry::default()), options.clone()).router();
        serve_tls(&worker, users).await
    };
    let users = serve().await;

    let with = |trust: &Trust| Peer::https(&users.to_string(), trust).unwrap();
    let trusted = Trust::identified(&certified(Principal::admin())).unwrap();
    let admin = Client::new([with(&trusted)]);
    let token = async |label: &str, scope, expires_in: Option<&str>| {
        let mut new = TokenRequest::new(label, scope);
        new.expires_in = expires_in.map(Into::into);
        admin.create_token(&new).await.unwrap().secret.unwrap()
    };
    let expired = token("brief", Scope::Admin, Some("1s")).await.reveal().to_string();
    let gone = token("gone", Scope::Admin, None).await.reveal().to_string();
    admin.delete(RecordKind::Token, "gone").await.unwrap();
    let reads = token("reads", Scope::Read, None).await.reveal().to_string();
    let joins = token("joins", Scope::Worker, None).await;
    tokio::time::sleep(Duration::from_millis(1100)).await;

    // A secret is revealed only once. A retry gets a conflict at any worker and must create a new token.
    let other = Peer::https(&serve().await.to_string(), &trusted).unwrap();
    let make = async |peer: &Peer| {
        let request = Request::post("/v1/tokens")
            .header("idempotency-key", "once")
            .header("content-type", "application/json");
        let request = request.body(Body::from(r#"{"label": "once", "scope": "read"}"#)).unwrap();
        peer.call(request).await.unwrap().status().as_u16()
    };
    assert_eq!(
        [make(&with(&trusted)).await, make(&other).await, make(&with(&trusted)).await],
        [201, 409, 409]
    );
    let made = admin.tokens(&Paging::newest(100)).await.unwrap().items;
    assert_eq!(made.iter().filter(|token| token.label.as_deref() == Some("once")).count(), 1);
    admin.delete(RecordKind::Token, "once").await.unwrap();
    // Of several concurrent requests, at most one receives a secret, and no other token remains.
    let both = [with(&trusted), other.clone()];
    let reply = join_all((0..8).map(|n| make(&both[n % 2]))).await;
    let revealed = reply.iter().filter(|status| **status == 201).count();
    let made = admin.tokens(&Paging::newest(100)).await.unwrap().items;
    let left = made.iter().filter(|token| token.label.as_deref() == Some("once")).count();
    assert!(revealed <= 1 && left == revealed, "{reply:?}, and {left} tokens");
    if left == 1 {
        admin.delete(RecordKind::Token, "once").await.unwrap();
    }
    assert_eq!(make(&other).await, 201);

    // After each case, the worker must still serve an authorized request that needs the db node.
    let is_healthy = async || admin.tokens(&Paging::newest(1)).await.is_ok();
    // Clients without a certificate, by Authorization header.
    let anonymous = with(&Trust::cluster(key.certificate_pem().as_bytes()).unwrap());
    let secrets = [expired.clone(), gone.clone(), reads.clone(), joins.reveal().into()];
    let get = ("GET", "/v1/datasets");
    let delete = ("DELETE", "/v1/datasets/t");
    let tokens = ("GET", "/v1/tokens");
    for (credential, (method, path), expected) in [
        (format!("Bearer {reads}"), get, 200),
        (format!("Bearer {reads}"), delete, 403),
        (format!("Bearer {reads}"), tokens, 403),
        (format!("Bearer {expired}"), get, 401),
        (format!("Bearer {gone}"), get, 401),
        (format!("Bearer {}", joins.reveal()), get, 403),
        (format!("Bearer dml_{}", "0".repeat(64)), get, 401),
        (format!("Bearer {}", &reads[..reads.len() - 1]), get, 401),
        (format!("Bearer {reads}0"), get, 401),
        (format!("Bearer {reads}, Bearer {reads}"), get, 401),
        (format!("bearer{reads}"), get, 401),
        (reads.clone(), get, 401),
        (format!("Basic {reads}"), get, 401),
        ("Basic Og==".into(), get, 401),
        (format!("Bearer {}", "x".repeat(60_000)), get, 401),
        (String::new(), get, 401),
        (String::new(), ("GET", "/healthz"), 200),
    ] {
        let request = Request::builder().method(method).uri(path).header("authorization", &credential);
        let reply = status(&anonymous, request, &secrets).await;
        assert_eq!(reply, expected, "{method} {path} with {credential:.100}");
        assert!(is_healthy().await, "after {method} {path} with {credential:.100}");
    }
    assert_eq!(status(&anonymous, Request::get("/v1/datasets"), &secrets).await, 401);
    assert_eq!(status(&anonymous, Request::get(format!("/v1/datasets?token={reads}")), &secrets).await, 401);

    // Clients with a certificate, by principal, at the worker and at the db node.
    let foreign = |principal| others.certify(principal, &[]).unwrap();
    for (who, at_worker, path, at_db) in [
        (certified(Principal::admin()), 200, "/v1/nodes", 403),
        (certified(Principal::worker()), 401, "/v1/nodes", 200),
        (certified(Principal::worker()), 401, "/v1/revoked", 200),
        (certified(Principal::db()), 401, "/v1/nodes", 200),
        (foreign(Principal::admin()), 0, "/v1/nodes", 0),
        (foreign(Principal::db()), 0, "/v1/nodes", 0),
    ] {
        let principal = who.principal();
        let reply =
            status(&with(&Trust::identified(&who).unwrap()), Request::get("/v1/datasets"), &secrets).await;
        assert_eq!(reply, at_worker, "{principal} at a worker");
        let peer = who.dial(Role::Db).unwrap().peer(db);
        assert_eq!(
            status(&peer, Request::get(path), &secrets).await,
            at_db,
            "{principal} requests {path} from a db node"
        );
        assert!(is_healthy().await, "after {principal}");
    }

    // A worker certificate cannot create an administrator or undo a revocation without an administrator's
    // authorization.
    let whole = token("whole", Scope::Admin, None).await.reveal().to_string();
    let gone_token = gone;
    let gone = Revocation { holder: Principal::worker().name() };
    admin.revoke(&gone.holder).await.unwrap();
    let new = |secret: &str, scope| Record::Token(Token::new(secret, scope, None));
    let create = |body| node::Request::create(body, None);
    let peer = worker.dial(Role::Db).unwrap().peer(db);
    for (credential, wanted, allowed) in [
        ("", create(new("a", Scope::Admin)), false),
        ("", create(new("b", Scope::Db)), false),
        ("", create(Record::Revocation(Revocation { holder: Principal::db().name() })), false),
        ("", node::Request::Redeem { id: Token::id_of(joins.reveal()) }, false),
        (&*reads, create(new("c", Scope::Admin)), false),
        (&*expired, create(new("d", Scope::Admin)), false),
        (&*whole, create(new("e", Scope::Read)), true),
        ("", node::Request::Delete { id: gone.id(), name: None }, true),
        ("", node::Request::Leave { worker: worker.principal().name(), dead: false }, true),
        ("", node::Request::Leave { worker: Principal::worker().name(), dead: true }, false),
        (
            &*whole,
            node::Request::Renew { worker: Principal::worker().name(), leases: Vec::new(), resources: None },
            false,
        ),
    ] {
        let ask = async |path: &str, body: String| {
            let request = Request::post(path).header("authorization", format!("Bearer {credential}"));
            let request = request.header("content-type", "application/json").body(Body::from(body));
            let reply = peer.call(request.unwrap()).await.unwrap().into_body().collect().await.unwrap();
            String::from_utf8(reply.to_bytes().into()).unwrap()
        };
        let wanted = serde_json::to_string(&node::Call::of_cluster(wanted)).unwrap();
        for reply in [ask("/v1/asks", format!("[{wanted}]")).await, ask("/v1/ask", wanted.clone()).await] {
            let is_refused = reply.contains("no-administrator") || reply.contains("not-the-sender");
            assert_eq!(!is_refused, allowed, "{wanted}: {reply}");
        }
    }
    for (name, status) in [(worker.principal().name(), 200), (Principal::worker().name(), 403)] {
        let claim = node::Claim { slots: 0, ..node::Claim::new(name, 1) };
        let body = serde_json::json!({ "claim": claim, "leases": [] }).to_string();
        let request = Request::post("/v1/standby").header("content-type", "application/json");
        assert_eq!(peer.call(request.body(Body::from(body)).unwrap()).await.unwrap().status(), status);
    }
    let many = format!("[{}]", vec![r#"{"authority":"cluster","request":"workers"}"#; 300].join(","));
    let request = Request::post("/v1/asks").header("content-type", "application/json");
    let reply = peer.call(request.body(Body::from(many)).unwrap()).await.unwrap();
    assert_eq!(reply.status(), 422, "the batch is too large");
    let revoked = admin.revocations(&Paging::newest(9)).await.unwrap().items;
    assert_eq!(revoked.iter().map(|one| &*one.node).collect::<Vec<_>>(), [gone.holder]);

    let only = admin.nodes().await.unwrap().into_iter().find(|node| node.role == Role::Db).unwrap().id;
    let kept = admin.revoke(&only).await.unwrap_err().to_string();
    assert!(kept.contains("no other db node responds"), "{kept}");

    // Scraping a db node's metrics requires a token.
    let trust = Trust::cluster(key.certificate_pem().as_bytes()).unwrap();
    let watcher = dml::net::transport::peer::https(&trust, Role::Db).peer(db);
    for (credential, expected) in [("", 401), (&*reads, 200), (&*gone_token, 401), (joins.reveal(), 401)] {
        let request = Request::get("/metrics").header("authorization", format!("Bearer {credential}"));
        assert_eq!(status(&watcher, request, &secrets).await, expected);
    }

    // A join token is valid once, and only for its role.
    let joins = JoinToken { cluster: key.cluster(), role: Role::Worker, secret: joins };
    let at = db.to_string();
    let as_db = JoinToken { role: Role::Db, ..joins.clone() };
    assert!(join(&as_db, &at, &[]).await.err().unwrap().to_string().contains("this token has scope worker"));
    assert!(matches!(join(&joins, &at, &[]).await.unwrap().principal(), Principal::Worker(_)));
    assert!(join(&joins, &at, &[]).await.err().unwrap().to_string().contains("used"));
    for (at, why) in
        [("no-such-host.invalid:1", "cannot resolve"), ("a b", "neither"), ("db:0", "not a valid port")]
    {
        let reply = join(&joins, at, &[]).await.err().unwrap().to_string();
        assert!(reply.contains(why), "{at}: {reply}");
    }
}
