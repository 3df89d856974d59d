//! Storage quotas and the report of the space in use, for two owners of an isolated cluster.

use axum::body::{Body, to_bytes};
use dml::{
    Client, Cluster, Peer, Storage,
    cluster::Options,
    core::Scope,
    net::{link::Link, worker::Resources},
    view::{Quota, SpaceQuery, SpaceView},
};
use futures_util::future::join_all;
use hyper::Request;
use serde_json::{Value, json};

use crate::{
    console::Browser,
    console_names::{assert_hides, assert_shows, submit, user},
    storage::store::MockStore,
};

struct User {
    peer: Peer,
    client: Client,
}

impl User {
    /// Sends a string as it is, and anything else as JSON.
    async fn call(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let (kind, text) =
            body.as_str().map_or(("application/json", body.to_string()), |text| ("text/csv", text.into()));
        let request = Request::builder().method(method).uri(path).header("content-type", kind);
        let (head, body) =
            self.peer.call(request.body(Body::from(text)).unwrap()).await.unwrap().into_parts();
        let bytes = to_bytes(body, usize::MAX).await.unwrap();
        (head.status.as_u16(), serde_json::from_slice(&bytes).unwrap_or_default())
    }

    async fn ok(&self, method: &str, path: &str, body: Value) -> Value {
        let (status, response) = self.call(method, path, body).await;
        assert!(status < 300, "{method} {path}: {response}");
        response
    }

    /// Creates something, and returns it when it has ended.
    async fn finish(&self, path: &str, body: Value) -> Value {
        let created = self.ok("POST", path, body).await;
        self.ok("GET", &format!("{path}/{}?wait=120s", created["id"].as_str().unwrap()), "".into()).await
    }

    async fn space(&self) -> SpaceView {
        self.client.space(&SpaceQuery::default()).await.unwrap()
    }

    async fn limit(&self, owner: &str, bytes: u64) {
        let mut quota = Quota::default();
        quota.storage = Some(bytes);
        self.client.set_quota(owner, quota).await.unwrap();
    }
}

/// Returns a cluster, its administrator, and writers of `hr` and `sales`.
async fn start(dbs: usize, storage: Option<Storage>) -> (Cluster, [User; 3]) {
    let mut resources = Resources::default();
    resources.storage = storage;
    let options = Options { dbs, slots: 2, guarded: true, ..Options::default() };
    let cluster = Cluster::builder().options(options).resources(resources).start().unwrap();
    let api = Peer::router(cluster.workers()[0].router());
    let link = Link::new([Peer::router(cluster.dbs()[0].router())]);
    let sign_in = async |owner: &str, scope| {
        let peer = user(&link, &api, owner, scope).await;
        User { client: Client::new([peer.clone()]), peer }
    };
    let users = [
        sign_in("ops", Scope::Admin).await,
        sign_in("hr", Scope::Write).await,
        sign_in("sales", Scope::Write).await,
    ];
    assert!(users[1].space().await.notes.iter().any(|note| note.code == "usage-not-isolated"));
    users[0].client.isolate().await.unwrap();
    (cluster, users)
}

fn table(rows: u64) -> Value {
    (0..rows).fold("x,y\n".to_string(), |table, n| table + &format!("{},{}.5\n", n % 11, n * 7 % 23)).into()
}

fn training(seed: u64) -> Value {
    json!({"name": "fit", "dataset": "pay", "target": "y", "seed": seed, "models": [{"kind": "ridge"}]})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_stops_only_what_its_owner_would_add() {
    let (_cluster, [admin, hr, sales]) = start(3, None).await;
    let dataset = hr.ok("POST", "/v1/datasets?name=pay", table(50)).await["bytes"].as_u64().unwrap();
    assert_eq!(hr.space().await.total.bytes, dataset, "replicas do not count");

    admin.limit("hr", dataset + 251).await;
    let repeatable = hr.client.with_idempotency_key("once".to_string());
    repeatable.put_file("first", vec![0; 50], None).await.unwrap();
    let puts = join_all(["a", "b", "c", "d"].map(|name| hr.client.put_file(name, vec![1; 100], None))).await;
    assert_eq!(puts.iter().flatten().count(), 2);
    let model = hr.finish("/v1/trainings", training(1)).await["best"].take();
    assert!(model.is_string(), "accepted work finishes");
    assert!(hr.space().await.notes.iter().any(|note| note.code == "quota-reached"));

    for (method, path, body) in [
        ("PUT", "/v1/files/more", "x".into()),
        ("POST", "/v1/datasets", table(20)),
        ("POST", "/v1/datasets", table(5000)),
        ("POST", "/v1/trainings", training(2)),
        (
            "POST",
            "/v1/studies",
            json!({"dataset": "pay", "target": "y", "trials": 2, "keep": 1, "models": [{"kind": "ridge"}]}),
        ),
        ("POST", "/v1/predictions", json!({"model": model, "dataset": "pay"})),
        ("POST", "/v1/registry/pay/versions", json!({"model": model})),
    ] {
        let (status, problem) = hr.call(method, path, body).await;
        assert_eq!(
            (status, problem["code"].as_str()),
            (507, Some("storage-quota-exceeded")),
            "{path}: {problem}"
        );
    }
    assert_eq!(repeatable.put_file("first", vec![0; 50], None).await.unwrap().version, 1);
    hr.ok("POST", "/v1/datasets?name=pay", table(50)).await;
    hr.ok("POST", "/v1/trainings", training(1)).await;
    sales.ok("POST", "/v1/datasets", table(500)).await;

    for path in ["files/first", "file-versions/first", "trainings/fit"] {
        hr.ok("DELETE", &format!("/v1/{path}"), "".into()).await;
    }
    hr.client.put_file("last", vec![0; 51], None).await.unwrap();
    assert_eq!(hr.space().await.total.bytes, dataset + 251);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_report_agrees_with_the_bucket_and_shows_each_owner_only_its_own() {
    let bucket = MockStore::start().await;
    let (_cluster, [admin, hr, sales]) = start(1, Some(bucket.storage("data"))).await;
    hr.ok("PUT", "/v1/files/pay.csv", table(300)).await;
    let source = "name = 'load'\nsteps.fetch.import = { file = 'pay.csv', name = 'pay' }";
    assert_eq!(hr.finish("/v1/runs", json!({"source": source})).await["state"], "succeeded");
    let model = hr.finish("/v1/trainings", training(1)).await["best"].take();
    hr.finish("/v1/predictions", json!({"model": model, "dataset": "pay"})).await;

    let space = hr.space().await;
    let in_bucket: u64 = bucket.chunks().iter().map(|key| bucket.state().objects[key].0.len() as u64).sum();
    let reported: u64 = ["file", "dataset", "prediction"].iter().map(|kind| space.types[*kind].bytes).sum();
    // The prediction also has a pointer to its object on the db node.
    assert!((in_bucket..in_bucket + 200).contains(&reported), "{in_bucket} in the bucket: {space:?}");
    assert_eq!(space.total.ledger_bytes, admin.client.ledger().await.unwrap().bytes);
    assert_eq!(space.workflows["hr:load"].bytes, space.types["dataset"].bytes + space.types["run"].bytes);
    assert_eq!(space.largest.iter().map(|item| item.bytes).sum::<u64>(), space.total.bytes);
    assert!(space.largest.iter().rev().is_sorted_by_key(|item| item.bytes + item.ledger_bytes));

    assert_eq!(admin.space().await.owners["hr"], space.owners["hr"]);
    assert_eq!(sales.space().await.total.items, 0);
    for (query, code) in [("owner=hr", "not-the-owner"), ("owner=a:b", "bad-name"), ("limit=0", "bad-limit")]
    {
        assert_eq!(sales.call("GET", &format!("/v1/space?{query}"), "".into()).await.1["code"], code);
    }

    let browser = Browser(admin.peer);
    let page = submit(&browser, "/usage/quota", "owner=hr&storage=2GiB&ledger=").await;
    assert_shows(&page, &["hr:load", "pay.csv"]);
    assert_eq!(hr.space().await.owners["hr"].quota.storage, Some(2 << 30));
    assert_shows(&browser.post("/usage/quota", "owner=hr&storage=much").await, &["must be a size"]);
    assert_hides(&Browser(sales.peer).get("/usage").await, &["hr:load", "pay.csv"]);
}
