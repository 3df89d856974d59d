//! A cluster with certificates, and who shows a wrong one, a wrong token or nothing. Real programs are tried so in
//! `bins/tests/identity.rs`, with their logs.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use axum::{Router, body::Body};
use dml::{
    Client, Db, Peer, Registry, Worker,
    compute::Engine,
    core::{Body as Record, Kind, Revocation, Scope, Token, node},
    net::{
        db,
        identity::{ClusterKey, Identity, JoinToken, Principal, Trust, join},
        link::Link,
        serve::Server,
        worker::Options,
    },
    store::MemoryStore,
    view::{NewToken, Paging, Role},
};
use futures_util::future::join_all;
use http_body_util::BodyExt;
use hyper::Request;

use super::listening;

async fn guarded(identity: &Identity, router: Router) -> SocketAddr {
    let tls = Some(identity.accept().unwrap());
    listening(Server { tls, ..Server::default() }, router).await
}

/// The status of an answer, which holds no secret; 0 if the connection ends before it.
async fn status(peer: &Peer, request: hyper::http::request::Builder, secrets: &[String]) -> u16 {
    let Ok(answer) = peer.call(request.body(Body::empty()).unwrap()).await else { return 0 };
    let status = answer.status().as_u16();
    let said = answer.into_body().collect().await.unwrap().to_bytes();
    let said = String::from_utf8_lossy(&said);
    assert!(!secrets.iter().any(|secret| said.contains(&secret[4..])), "a secret is told: {said}");
    status
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_passes_for_another() {
    let (key, others) = (Arc::new(ClusterKey::generate().unwrap()), ClusterKey::generate().unwrap());
    let certified = |party| key.certify(party, &[]).unwrap();
    let (own, worker) = (certified(Principal::db()), certified(Principal::worker()));
    let options = db::Options { identity: Some(own.clone()), key: Some(key.clone()), ..Default::default() };
    let db = Db::start(Arc::new(MemoryStore::default()), options).unwrap();
    let db = guarded(&own, db.router()).await;
    let link = Link::new([worker.dial(Role::Db).unwrap().peer(db)]);
    let options = Options { guarded: true, ..Options::default() };
    let serve = async || {
        let users = Worker::new(link.clone(), Engine::new(Registry::default()), options.clone()).router();
        guarded(&worker, users).await
    };
    let users = serve().await;

    let with = |trust: &Trust| Peer::https(&users.to_string(), trust).unwrap();
    let trusted = Trust::identified(&certified(Principal::admin())).unwrap();
    let admin = Client::new([with(&trusted)]);
    let token = async |label: &str, scope, expires_in: Option<&str>| {
        let new = NewToken { label: label.into(), scope, expires_in: expires_in.map(Into::into) };
        admin.create_token(&new).await.unwrap().secret.unwrap()
    };
    let brief = token("brief", Scope::Admin, Some("1s")).await.reveal().to_string();
    let gone = token("gone", Scope::Admin, None).await.reveal().to_string();
    admin.delete(Kind::Token, "gone").await.unwrap();
    let reads = token("reads", Scope::Read, None).await.reveal().to_string();
    let joins = token("joins", Scope::Worker, None).await;
    tokio::time::sleep(Duration::from_millis(1100)).await;

    // A secret is told once: whoever did not hear it makes another, at whichever worker.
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
    admin.delete(Kind::Token, "once").await.unwrap();
    // Of several that ask at the same time one at most hears a secret, and no other token is left.
    let both = [with(&trusted), other.clone()];
    let said = join_all((0..8).map(|n| make(&both[n % 2]))).await;
    let heard = said.iter().filter(|status| **status == 201).count();
    let made = admin.tokens(&Paging::newest(100)).await.unwrap().items;
    let left = made.iter().filter(|token| token.label.as_deref() == Some("once")).count();
    assert!(heard <= 1 && left == heard, "{said:?}, and {left} tokens");
    if left == 1 {
        admin.delete(Kind::Token, "once").await.unwrap();
    }
    assert_eq!(make(&other).await, 201);

    // After each case the worker answers its own, with what the db node says.
    let are_well = async || admin.tokens(&Paging::newest(1)).await.is_ok();
    // Those without a certificate, by what they show.
    let nobody = with(&Trust::cluster(key.certificate_pem().as_bytes()).unwrap());
    let secrets = [brief.clone(), gone.clone(), reads.clone(), joins.reveal().into()];
    let (get, delete, tokens) =
        (("GET", "/v1/datasets"), ("DELETE", "/v1/datasets/t"), ("GET", "/v1/tokens"));
    for (shown, (method, path), expected) in [
        (format!("Bearer {reads}"), get, 200),
        (format!("Bearer {reads}"), delete, 403),
        (format!("Bearer {reads}"), tokens, 403),
        (format!("Bearer {brief}"), get, 401),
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
        let request = Request::builder().method(method).uri(path).header("authorization", &shown);
        let said = status(&nobody, request, &secrets).await;
        assert_eq!(said, expected, "{method} {path} with {shown:.100}");
        assert!(are_well().await, "after {method} {path} with {shown:.100}");
    }
    assert_eq!(status(&nobody, Request::get("/v1/datasets"), &secrets).await, 401);
    assert_eq!(status(&nobody, Request::get(format!("/v1/datasets?token={reads}")), &secrets).await, 401);

    // Those with a certificate, by whose it is: at the worker, and at the db node.
    let foreign = |party| others.certify(party, &[]).unwrap();
    for (who, at_worker, path, at_db) in [
        (certified(Principal::admin()), 200, "/v1/nodes", 403),
        (certified(Principal::worker()), 401, "/v1/nodes", 200),
        (certified(Principal::worker()), 401, "/v1/revoked", 200),
        (certified(Principal::db()), 401, "/v1/nodes", 200),
        (foreign(Principal::admin()), 0, "/v1/nodes", 0),
        (foreign(Principal::db()), 0, "/v1/nodes", 0),
    ] {
        let party = who.principal();
        let said =
            status(&with(&Trust::identified(&who).unwrap()), Request::get("/v1/datasets"), &secrets).await;
        assert_eq!(said, at_worker, "{party} at a worker");
        let peer = who.dial(Role::Db).unwrap().peer(db);
        assert_eq!(
            status(&peer, Request::get(path), &secrets).await,
            at_db,
            "{party} asks a db node for {path}"
        );
        assert!(are_well().await, "after {party}");
    }

    // A worker's certificate makes nobody an administrator and undoes no revocation, unless an administrator wants it.
    let whole = token("whole", Scope::Admin, None).await.reveal().to_string();
    let (gone_token, gone) = (gone, Revocation { holder: Principal::worker().name() });
    admin.revoke(&gone.holder).await.unwrap();
    let new = |secret: &str, scope| Record::Token(Token::new(secret, scope, None));
    let create = |body| node::Request::Create { body, name: None };
    let peer = worker.dial(Role::Db).unwrap().peer(db);
    for (shown, wanted, allowed) in [
        ("", create(new("a", Scope::Admin)), false),
        ("", create(new("b", Scope::Db)), false),
        ("", create(Record::Revocation(Revocation { holder: Principal::db().name() })), false),
        ("", node::Request::Redeem { id: Token::id_of(joins.reveal()) }, false),
        (&*reads, create(new("c", Scope::Admin)), false),
        (&*brief, create(new("d", Scope::Admin)), false),
        (&*whole, create(new("e", Scope::Read)), true),
        ("", node::Request::Delete { id: gone.id(), name: None }, true),
        ("", node::Request::Leave { worker: worker.principal().name(), dead: false }, true),
        ("", node::Request::Leave { worker: Principal::worker().name(), dead: true }, false),
        (&*whole, node::Request::Renew { worker: Principal::worker().name(), leases: Vec::new() }, false),
    ] {
        let ask = async |path: &str, body: String| {
            let request = Request::post(path).header("authorization", format!("Bearer {shown}"));
            let request = request.header("content-type", "application/json").body(Body::from(body));
            let said = peer.call(request.unwrap()).await.unwrap().into_body().collect().await.unwrap();
            String::from_utf8(said.to_bytes().into()).unwrap()
        };
        let wanted = serde_json::to_string(&wanted).unwrap();
        for said in [ask("/v1/asks", format!("[{wanted}]")).await, ask("/v1/ask", wanted.clone()).await] {
            let is_refused = said.contains("no-administrator") || said.contains("not-the-sender");
            assert_eq!(!is_refused, allowed, "{wanted}: {said}");
        }
    }
    let many = format!("[{}]", vec!["\"workers\""; 300].join(","));
    let request = Request::post("/v1/asks").header("content-type", "application/json");
    let said = peer.call(request.body(Body::from(many)).unwrap()).await.unwrap();
    assert_eq!(said.status(), 422, "so many requests do not go together");
    let revoked = admin.revocations(&Paging::newest(9)).await.unwrap().items;
    assert_eq!(revoked.iter().map(|one| &*one.node).collect::<Vec<_>>(), [gone.holder]);

    let only = admin.nodes().await.unwrap().into_iter().find(|node| node.role == Role::Db).unwrap().id;
    let kept = admin.revoke(&only).await.unwrap_err().to_string();
    assert!(kept.contains("no other db node answers"), "{kept}");

    // Whoever watches a db node shows a token.
    let trust = Trust::cluster(key.certificate_pem().as_bytes()).unwrap();
    let watcher = dml::net::peer::https(&trust, Role::Db).peer(db);
    for (shown, expected) in [("", 401), (&*reads, 200), (&*gone_token, 401), (joins.reveal(), 401)] {
        let request = Request::get("/metrics").header("authorization", format!("Bearer {shown}"));
        assert_eq!(status(&watcher, request, &secrets).await, expected);
    }

    // A token to join with is good once, for what it says.
    let joins = JoinToken { cluster: key.cluster(), role: Role::Worker, secret: joins };
    let at = db.to_string();
    let as_db = JoinToken { role: Role::Db, ..joins.clone() };
    assert!(join(&as_db, &at, &[]).await.err().unwrap().to_string().contains("this token is for worker"));
    assert!(matches!(join(&joins, &at, &[]).await.unwrap().principal(), Principal::Worker(_)));
    assert!(join(&joins, &at, &[]).await.err().unwrap().to_string().contains("used"));
    for (at, why) in [("no-such-host.invalid:1", "is not found"), ("a b", "neither"), ("db:0", "no port")] {
        let said = join(&joins, at, &[]).await.err().unwrap().to_string();
        assert!(said.contains(why), "{at}: {said}");
    }
}
