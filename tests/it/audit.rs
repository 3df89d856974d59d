//! The audit trail, through the API, the console, workflows, restarts and snapshots.

use std::time::Duration;

use axum::{
    body::{Body, Bytes, to_bytes},
    http::Request,
};
use dml::{
    Client, Cluster, Peer, Registry, Worker,
    cluster::Options,
    compute::Engine,
    core::{RecordKind, Scope},
    net::{link::Link, transport::server::Server, worker::Resources},
    snapshot::Snapshot,
    view::{AuditEvent, AuditOutcome, AuditQuery},
};
use futures_util::stream;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{
    common::upload, console_names::user, openapi::send, storage::store::MockStore, workflow_support::succeed,
};

struct Guarded {
    cluster: Cluster,
    link: Link,
    api: Peer,
    admin: Peer,
    client: Client,
}

impl Guarded {
    async fn start() -> Self {
        let cluster = Cluster::start(Options { guarded: true, slots: 1, ..Options::default() }).unwrap();
        let link = Link::new([Peer::router(cluster.dbs()[0].router())]);
        let api = Peer::router(cluster.workers()[0].router());
        let admin = user(&link, &api, "ops", Scope::Admin).await;
        Self { cluster, link, api, client: Client::new([admin.clone()]), admin }
    }

    async fn writer(&self, owner: &str) -> Peer {
        user(&self.link, &self.api, owner, Scope::Write).await
    }
}

/// Returns the events on all pages of a search, oldest first.
async fn events(client: &Client, filters: Value) -> Vec<AuditEvent> {
    let mut query: AuditQuery = serde_json::from_value(filters).unwrap();
    let mut all = Vec::new();
    loop {
        let page = client.audit(&query).await.unwrap();
        all.extend(page.items);
        query.cursor = page.next_cursor;
        if query.cursor.is_none() {
            all.reverse();
            return all;
        }
    }
}

async fn lines(client: &Client, filters: Value) -> Vec<String> {
    let line = |event: AuditEvent| {
        let [user, resource] = [event.user, event.resource].map(Option::unwrap_or_default);
        format!("{user} | {} | {} {resource} | {}", event.via, event.action, event.outcome.name())
    };
    events(client, filters).await.into_iter().map(line).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_declared_change_and_refusal_is_recorded_once() {
    let guarded = Guarded::start().await;
    let writer = guarded.writer("hr").await;
    let (_, document) = send(&guarded.admin, "GET", "/openapi.json").await;
    let mut expected = Vec::new();
    for (route, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let Some(scope) = operation["x-scope"].as_str() else { continue };
            let method = method.to_uppercase();
            let path = route.replace(['{', '}'], "");
            let action = format!("{method} {route}");
            let stores_nothing = ["/v1/workflow-checks", "/v1/table-previews", "/v1/model-files/predict"]
                .contains(&route.as_str());
            let (status, _) =
                send(if scope == "read" { &guarded.api } else { &writer }, &method, &path).await;
            if !stores_nothing {
                expected.push((action, (scope != "read").then(|| "hr".to_string()), Some(status)));
            }
        }
    }
    let recorded = events(&guarded.client, json!({})).await.into_iter();
    assert_eq!(Vec::from_iter(recorded.map(|event| (event.action, event.user, event.status))), expected);
    assert!(expected.len() > 120);
}

#[tokio::test(flavor = "multi_thread")]
async fn events_say_who_did_what_and_hold_no_secrets_or_rows() {
    let guarded = Guarded::start().await;
    let admin = &guarded.client;
    admin.isolate().await.unwrap();
    let hr = guarded.writer("hr").await;
    let sales = guarded.writer("sales").await;
    let client = Client::new([hr.clone()]);
    let id = upload(&client, "pay", b"who,pay\nconfidential,1\nother,2\n".to_vec()).await.id;
    client.put_file("pay.csv", "who,pay\nconfidential,3\nother,4\n", None).await.unwrap();
    let by_id = format!("datasets/{id}");
    for path in ["datasets/hr:pay", by_id.as_str(), "files/hr:pay.csv", "workflows/hr:w", "datasets/typo"] {
        assert_eq!(send(&sales, "GET", &format!("/v1/{path}")).await.0, 404);
    }
    assert_eq!(send(&sales, "GET", "/audit").await.0, 403);
    succeed(&client, "name = 'w'\nsteps.a.import = { file = 'pay.csv', name = 'copy' }").await;
    assert_eq!(send(&hr, "POST", "/datasets/pay/delete").await.0, 303);
    let request = Request::post("/v1/tokens").header("content-type", "application/json");
    let response = guarded.admin.call(request.body(Body::from(r#"{"label":"ci","scope":"read"}"#)).unwrap());
    let token = to_bytes(response.await.unwrap().into_body(), usize::MAX).await.unwrap();
    let secret = serde_json::from_slice::<Value>(&token).unwrap()["secret"].as_str().unwrap().to_string();
    send(&guarded.api, "DELETE", &format!("/v1/tokens/{secret}?access_token={secret}")).await;
    send(&guarded.api, "GET", "/v1/datasets/%3Cb%3E").await;

    let expected = [
        "sales | api | GET /v1/datasets/{id} hr:pay | refused".to_string(),
        format!("sales | api | GET /v1/datasets/{{id}} {} | refused", id.short()),
        "sales | api | GET /v1/files/{name} hr:pay.csv | refused".into(),
        "sales | api | GET /v1/workflows/{name} hr:w | refused".into(),
        "sales | console | GET /audit | refused".into(),
    ];
    assert_eq!(lines(admin, json!({"owner": "sales", "limit": 2})).await, expected);
    assert_eq!(
        lines(admin, json!({"resource": id, "outcome": "succeeded", "since": "1h"})).await,
        [
            "hr | api | POST /v1/datasets pay | succeeded",
            "hr | console | DELETE /v1/datasets/{id} pay | succeeded"
        ]
    );
    let of_step = lines(admin, json!({"user": "workflow w", "resource": "copy"})).await;
    assert_eq!(of_step[0], "workflow w | workflow | POST /v1/datasets copy | succeeded");
    assert_eq!(
        lines(admin, json!({"action": "post tokens"})).await,
        ["ops | api | POST /v1/tokens ci | succeeded"]
    );
    assert!(events(admin, json!({"until": "1h"})).await.is_empty());
    let all = json!(events(admin, json!({})).await).to_string();
    assert!(
        all.contains("[redacted]") && !all.contains(&secret[4..12]) && !all.contains("confidential"),
        "{all}"
    );
    for query in ["since=soon", "since=1h&until=2h", "cursor=1", "limit=0", "outcome=bad"] {
        assert_eq!(send(&guarded.admin, "GET", &format!("/v1/audit?{query}")).await.0, 400, "{query}");
    }

    let page = guarded.admin.call(Request::get("/audit?user=&outcome=refused").body(Body::empty()).unwrap());
    let page = to_bytes(page.await.unwrap().into_body(), usize::MAX).await.unwrap();
    let page = String::from_utf8_lossy(&page);
    assert!(
        page.contains("hr:pay.csv") && page.contains("&lt;b&gt;") && !page.contains("workflow w"),
        "{page}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_flood_nor_a_disconnection_hides_a_request() {
    let guarded = Guarded::start().await;
    let hr = guarded.writer("hr").await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let worker = &guarded.cluster.workers()[0];
    let server = Server::default().behind(Default::default()).on_refusal(worker.refusal_observer());
    tokio::spawn(server.serve(listener, worker.router(), std::future::pending()));
    for origin in ["", "origin: null\r\n"] {
        let mut socket = tokio::net::TcpStream::connect(address).await.unwrap();
        let request =
            format!("GET /v1/files HTTP/1.1\r\nhost: localhost\r\n{origin}connection: close\r\n\r\n");
        socket.write_all(request.as_bytes()).await.unwrap();
        socket.read_to_end(&mut Vec::new()).await.unwrap();
    }
    for n in 0..500 {
        send(&guarded.api, "GET", &format!("/v1/nowhere/{n}")).await;
    }
    send(&hr, "GET", "/v1/tokens").await;
    let (reading, is_read) = tokio::sync::oneshot::channel();
    let endless = stream::once(async move {
        reading.send(()).unwrap();
        std::future::pending::<std::io::Result<Bytes>>().await
    });
    tokio::select! {
        _ = hr.call(Request::put("/v1/files/cut").body(Body::from_stream(endless)).unwrap()) => panic!("it ended"),
        _ = is_read => {}
    }

    let expected = ["hr | api | GET /v1/tokens  | refused", "hr | api | PUT /v1/files/{name} cut | unknown"];
    assert_eq!(lines(&guarded.client, json!({"user": "hr"})).await, expected);
    let codes = events(&guarded.client, json!({"user": "127.0.0.1"}))
        .await
        .into_iter()
        .filter_map(|event| event.code);
    assert_eq!(Vec::from_iter(codes), ["no-token", "foreign-page"]);
    let refusals = events(&guarded.client, json!({"outcome": AuditOutcome::Refused})).await;
    assert!(refusals.len() < 210, "{}", refusals.len());
    assert_eq!(refusals.iter().map(|event| event.count).sum::<u64>(), 503);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_stored_in_the_trail_before_it_is_acknowledged() {
    let guarded = Guarded::start().await;
    // Another worker cannot see the first one's buffer.
    let other = Worker::new(guarded.link.clone(), Engine::new(Registry::default()), Default::default());
    let reader = Client::new([Peer::router(other.router())]);
    for count in 1..=3 {
        upload(&guarded.client, "t", b"a,b\n1,2\n".to_vec()).await;
        assert_eq!(events(&reader, json!({"action": "datasets"})).await.len(), count);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_trail_outlives_its_worker_and_is_restored_once() {
    let original = Cluster::start(Options::default()).unwrap();
    let link = Link::new([Peer::router(original.dbs()[0].router())]);
    let worker = Worker::new(link, Engine::new(Registry::default()), Default::default());
    let client = Client::new([Peer::router(worker.router())]);
    let id = upload(&client, "t", b"a,b\n1,2\n".to_vec()).await.id;
    worker.stop(Duration::ZERO).await;
    assert_eq!(events(&original.client(), json!({})).await.len(), 1);
    // A server finishes its requests after its worker has stopped.
    client.delete(RecordKind::Dataset, &id.to_string()).await.unwrap();
    let expected = events(&original.client(), json!({})).await;
    assert_eq!(expected.len(), 2);
    assert_eq!(expected[1].resource.as_deref(), Some("t"));

    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    snapshot.save(&original.client(), Default::default()).await.unwrap();
    let copy = Cluster::start(Options::default()).unwrap();
    for target in [&copy, &copy, &original] {
        snapshot.restore(&target.client(), Default::default()).await.unwrap();
        assert_eq!(events(&target.client(), json!({"action": "datasets"})).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_segments_are_in_the_bucket() {
    let bucket = MockStore::start().await;
    let mut resources = Resources::default();
    resources.storage = Some(bucket.storage("dml"));
    let cluster = Cluster::builder().resources(resources).start().unwrap();
    let api = Peer::router(cluster.workers()[0].router());
    let mut names = Vec::new();
    // The timer decides whether a flush or a merge is the first to be large enough.
    while bucket.chunks().is_empty() {
        assert!(names.len() < 2000);
        for _ in 0..200 {
            let name =
                String::from_iter((0..16).map(|n| dml::Digest::of_value(&(names.len(), n)).to_string()));
            send(&api, "DELETE", &format!("/v1/datasets/{name}")).await;
            names.push(name);
        }
        cluster.client().audit(&AuditQuery::default()).await.unwrap();
    }
    let recorded = events(&cluster.client(), json!({"limit": 1000})).await;
    assert!(recorded.into_iter().filter_map(|event| event.resource).eq(names));
}

#[tokio::test]
async fn a_batch_prediction_is_found_by_its_model() {
    let cluster = crate::deployments::with_models(1).await;
    let client = &cluster.client;
    let id = client.model("ridge").await.unwrap().id.to_string();
    for model in [id.as_str(), "m@2"] {
        let request = dml::view::PredictionRequest::new(model, "houses");
        client.create_prediction(&request).await.unwrap();
        let found = events(client, json!({"resource": model})).await;
        assert!(found.iter().any(|event| event.action == "POST /v1/predictions"), "{model}");
    }
}

#[tokio::test]
async fn a_browsers_upload_is_the_consoles_and_its_request_for_an_icon_is_no_event() {
    let guarded = Guarded::start().await;
    send(&guarded.api, "GET", "/favicon.ico").await;
    let request = Request::post("/v1/datasets?name=t").header("dml-interface", "console");
    let request = request.header("content-type", "text/csv").body(Body::from("a,b\n1,2\n")).unwrap();
    guarded.admin.call(request).await.unwrap();
    assert_eq!(lines(&guarded.client, json!({})).await, ["ops | console | POST /v1/datasets t | succeeded"]);
}
