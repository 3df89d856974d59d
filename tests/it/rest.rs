//! HTTP features of the REST API: range and conditional requests, compression, pagination, idempotency keys,
//! event resumption and NDJSON.

use std::{io::Read, time::Duration};

use axum::body::{Body, Bytes};
use dml::{
    Peer,
    core::node::{self, Claim, Response, WorkOutcome},
    net::link::Link,
    view::{DatasetView, NewModel, Paging, PredictionRequest},
};
use http_body_util::BodyExt;
use hyper::{HeaderMap, Request};
use serde_json::{Value, json};

use crate::common::{TestCluster, cluster, edited, penguins, training, upload, upload_whole};

pub(crate) struct TestResponse {
    pub(crate) status: u16,
    headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl TestResponse {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }
}

pub(crate) async fn call(
    api: &Peer,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: impl Into<Body>,
) -> TestResponse {
    let request = Request::builder().method(method).uri(path);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let response = api.call(request.body(body.into()).unwrap()).await.unwrap();
    let (head, body) = response.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    TestResponse { status: head.status.as_u16(), headers: head.headers, body }
}

pub(crate) async fn get(api: &Peer, path: &str, headers: &[(&str, &str)]) -> TestResponse {
    call(api, "GET", path, headers, Body::empty()).await
}

async fn post_json(api: &Peer, path: &str, key: &str, body: Value) -> TestResponse {
    let headers = [("content-type", "application/json"), ("idempotency-key", key)];
    call(api, "POST", path, &headers, body.to_string()).await
}

/// Starts a cluster with the penguins dataset, a logistic regression model and a batch prediction.
pub(crate) async fn trained() -> TestCluster {
    let cluster = cluster(1, 2);
    let client = &cluster.client;
    upload(client, "penguins", penguins()).await;
    let models = vec![NewModel { kind: "logistic".into(), ..NewModel::default() }];
    let view = client.create_training(&training("penguins", "species").models(models)).await.unwrap();
    client.watch_training(&view.id.to_string(), |_| ()).await.unwrap();
    let new = edited!(PredictionRequest::new("penguins-species", "penguins"), name = Some("all".into()));
    client.create_prediction(&new).await.unwrap();
    client.prediction("all", 60).await.unwrap();
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_downloads_resume_with_range_requests() {
    let cluster = trained().await;
    let arrow = "application/vnd.apache.arrow.stream";
    let parquet = "application/vnd.apache.parquet";
    let downloads = [
        ("/v1/datasets/penguins/content", "text/csv"),
        ("/v1/datasets/penguins/content", "application/json"),
        ("/v1/datasets/penguins/content", "application/x-ndjson"),
        ("/v1/datasets/penguins/content", arrow),
        ("/v1/datasets/penguins/content", "application/vnd.apache.arrow.file"),
        ("/v1/datasets/penguins/content", parquet),
        ("/v1/datasets/penguins/content?format=xlsx", "*/*"),
        ("/v1/models/penguins-species/download", "*/*"),
        ("/v1/models/penguins-species/download?format=onnx", "*/*"),
        ("/v1/models/penguins-species/download?format=json", "*/*"),
        ("/v1/predictions/all/results", "text/csv"),
        ("/v1/predictions/all/results", "application/x-ndjson"),
        ("/v1/predictions/all/results", arrow),
        ("/v1/predictions/all/results", parquet),
    ];
    let mut tags = Vec::new();
    for (path, accept) in downloads {
        let whole = get(&cluster.api, path, &[("accept", accept)]).await;
        assert_eq!((whole.status, whole.header("accept-ranges")), (200, "bytes"), "{path}");
        let tag = whole.header("etag").to_string();
        let total = whole.body.len();
        let part = async |range: &str, more: &[(&str, &str)]| {
            let headers = [&[("accept", accept), ("range", range)], more].concat();
            get(&cluster.api, path, &headers).await
        };
        for cut in [1, total / 2, total - 1] {
            let first = part(&format!("bytes=0-{}", cut - 1), &[]).await;
            let rest = part(&format!("bytes={cut}-"), &[("if-range", &tag)]).await;
            assert_eq!((first.status, rest.status), (206, 206), "{path}");
            let content_range = format!("bytes {cut}-{}/{total}", total - 1);
            assert_eq!(rest.header("content-range"), content_range, "{path} as {accept}");
            assert_eq!(rest.header("content-length"), rest.body.len().to_string());
            assert_eq!([first.body, rest.body].concat(), whole.body, "{path} as {accept} in two parts");
        }
        assert_eq!(part("bytes=-5", &[]).await.body, whole.body.slice(total - 5..));
        let beyond = part(&format!("bytes={total}-"), &[]).await;
        assert_eq!(beyond.status, 416);
        assert_eq!(beyond.header("content-range"), format!("bytes */{total}"));
        assert_eq!(beyond.json()["code"], "bad-range");
        let changed = part("bytes=5-", &[("if-range", "\"another\"")]).await;
        assert_eq!(
            (changed.status, &changed.body),
            (200, &whole.body),
            "a stale If-Range returns the full content"
        );
        let several = part("bytes=0-1,4-5", &[]).await;
        assert_eq!((several.status, several.body.len()), (200, total));
        let known = get(&cluster.api, path, &[("accept", accept), ("if-none-match", &tag)]).await;
        assert_eq!((known.status, known.body.len()), (304, 0));
        assert_eq!(part("bytes=5-", &[("if-match", &tag)]).await.status, 206);
        let replaced = part("bytes=5-", &[("if-match", "\"another\"")]).await;
        assert_eq!((replaced.status, replaced.json()["code"].as_str()), (412, Some("changed")));
        let head = call(&cluster.api, "HEAD", path, &[("accept", accept), ("range", "bytes=0-1")], "").await;
        assert_eq!((head.status, head.header("etag")), (200, tag.as_str()), "Range applies only to GET");
        tags.push(tag);
    }
    tags.sort_unstable();
    tags.dedup();
    assert_eq!(tags.len(), downloads.len(), "each representation has its own ETag");
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_honors_if_match_and_short_ids() {
    let cluster = cluster(1, 1);
    upload(&cluster.client, "penguins", penguins()).await;
    let id = cluster.client.dataset("penguins").await.unwrap().id;
    let stale =
        call(&cluster.api, "DELETE", &format!("/v1/datasets/{id}"), &[("if-match", "\"another\"")], "").await;
    assert_eq!(stale.status, 412);
    // Delete by the short ID that listings show.
    assert!(
        cluster.client.delete(dml::core::record::RecordKind::Dataset, &id.short()).await.unwrap().is_none()
    );
    assert_eq!(get(&cluster.api, "/v1/datasets/penguins", &[]).await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn if_none_match_returns_not_modified() {
    let cluster = cluster(1, 1);
    upload(&cluster.client, "penguins", penguins()).await;
    for path in ["/v1/datasets", "/v1/datasets/penguins", "/v1/kinds", "/openapi.json"] {
        let first = get(&cluster.api, path, &[]).await;
        let tag = first.header("etag").to_string();
        let again = get(&cluster.api, path, &[("if-none-match", &tag)]).await;
        assert_eq!((again.status, again.body.len(), again.header("etag")), (304, 0, tag.as_str()), "{path}");
        assert_eq!(
            get(&cluster.api, path, &[("if-none-match", "\"another\"")]).await.body,
            first.body,
            "{path}"
        );
    }
    let list = get(&cluster.api, "/v1/datasets", &[]).await;
    upload(&cluster.client, "more", b"a,b\n1,2\n".to_vec()).await;
    let more = get(&cluster.api, "/v1/datasets", &[("if-none-match", list.header("etag"))]).await;
    assert_eq!(more.status, 200, "the list has changed");
}

#[tokio::test(flavor = "multi_thread")]
async fn text_is_gzipped_when_accepted() {
    let cluster = cluster(1, 1);
    upload(&cluster.client, "houses", crate::common::houses()).await;
    let path = "/v1/datasets/houses/content";
    let whole = get(&cluster.api, path, &[]).await;
    let compressed = get(&cluster.api, path, &[("accept-encoding", "br, gzip;q=0.5")]).await;
    assert_eq!((compressed.status, compressed.header("content-encoding")), (200, "gzip"));
    assert!(
        compressed.body.len() * 2 < whole.body.len(),
        "{} of {}",
        compressed.body.len(),
        whole.body.len()
    );
    let mut plain = Vec::new();
    flate2::read::GzDecoder::new(&*compressed.body).read_to_end(&mut plain).unwrap();
    assert_eq!(plain, whole.body);

    for (path, encodings, accept) in [
        (path, "gzip;q=0, br", "*/*"),
        (path, "gzip", "application/vnd.apache.parquet"),
        ("/healthz", "gzip", "*/*"),
    ] {
        let response = get(&cluster.api, path, &[("accept-encoding", encodings), ("accept", accept)]).await;
        assert_eq!(
            (response.status, response.header("content-encoding")),
            (200, ""),
            "{path} {encodings} {accept}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_carry_a_request_id() {
    let cluster = cluster(1, 1);
    let id = "4bf92f3577b34da6a3ce929d0e0e4736";
    let traced = [("traceparent", format!("00-{id}-00f067aa0ba902b7-01"))];
    let traced = traced.each_ref().map(|(name, value)| (*name, value.as_str()));
    for (path, status) in [("/v1/datasets", 200), ("/v1/datasets/none", 404), ("/nowhere", 404), ("/", 200)] {
        let response = get(&cluster.api, path, &traced).await;
        assert_eq!((response.status, response.header("x-request-id")), (status, id), "{path}");
        let [one, other] = [get(&cluster.api, path, &[]).await, get(&cluster.api, path, &[]).await];
        assert_eq!(one.header("x-request-id").len(), id.len(), "{path}");
        assert_ne!(one.header("x-request-id"), other.header("x-request-id"), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_link_to_the_next_page() {
    let cluster = cluster(1, 1);
    for n in 0..5 {
        upload(&cluster.client, &format!("t{n}"), format!("a,b\n{n},1\n").into_bytes()).await;
    }
    let mut path = "/v1/datasets?limit=2".to_string();
    let mut seen = Vec::new();
    loop {
        let page = get(&cluster.api, &path, &[]).await;
        let items = page.json()["items"].as_array().unwrap().clone();
        seen.extend(items.iter().map(|item| item["name"].as_str().unwrap().to_string()));
        let Some(link) = page.header("link").strip_suffix(">; rel=\"next\"") else { break };
        path = format!("/v1/datasets{}", link.strip_prefix('<').unwrap());
        assert!(path.contains("limit=2"), "{path}");
    }
    assert_eq!(seen, ["t4", "t3", "t2", "t1", "t0"]);

    // The next-page link keeps the search term.
    upload(&cluster.client, "Grüße + T9", b"a,b\n9,1\n".to_vec()).await;
    let page = get(&cluster.api, "/v1/datasets?limit=1&search=T", &[]).await;
    assert_eq!(page.json()["items"][0]["name"], "Grüße + T9");
    let link = page.header("link").to_string();
    assert!(link.contains("&search=T>"), "{link}");
    let page = get(&cluster.api, "/v1/datasets?search=%C3%BC%C3%9FE%20%2B", &[]).await.json();
    assert_eq!(page["items"].as_array().unwrap().len(), 1, "{page}");
    let page = get(&cluster.api, "/v1/datasets?search=t8", &[]).await.json();
    assert!(page["items"].as_array().unwrap().is_empty(), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idempotency_key_is_bound_to_one_request() {
    let cluster = cluster(1, 1);
    let table = async |key: &str, table: &'static str| {
        let headers = [("content-type", "text/csv"), ("idempotency-key", key)];
        call(&cluster.api, "POST", "/v1/datasets?name=t", &headers, table).await
    };
    let rows = "a,b\n1,2\n2,3\n3,5\n4,7\n5,8\n6,9\n7,11\n8,13\n9,14\n10,16\n11,17\n12,19\n";
    let first = table("k1", rows).await;
    let again = table("\"k1\"", rows).await;
    assert_eq!((first.status, again.status), (201, 201));
    assert_eq!(first.json()["id"], again.json()["id"]);
    let other = table("k1", "a,b\n1,3\n").await;
    assert_eq!((other.status, &other.json()["code"]), (422, &json!("idempotency-key-reused")));
    assert_eq!(
        cluster.client.datasets(&Paging::newest(10)).await.unwrap().items.len(),
        1,
        "the rejected request created nothing"
    );
    assert_eq!(table(&"x".repeat(300), "a\n1\n").await.json()["code"], "bad-idempotency-key");

    let wanted = json!({"dataset": "t", "target": "b", "models": [{"kind": "linear"}]});
    let training = post_json(&cluster.api, "/v1/trainings", "k2", wanted.clone()).await;
    assert_eq!((training.status, &training.json()["replicas"]), (202, &json!(1)), "{:?}", training.body);
    let again = post_json(&cluster.api, "/v1/trainings", "k2", wanted.clone()).await;
    assert_eq!(again.json()["id"], training.json()["id"]);
    let named = json!({"dataset": "t", "target": "b", "models": [{"kind": "linear"}], "name": "another"});
    assert_eq!(post_json(&cluster.api, "/v1/trainings", "k2", named).await.status, 422);
    assert_eq!(
        post_json(&cluster.api, "/v1/trainings", "k1", wanted).await.status,
        422,
        "k1 was used for a dataset"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn last_event_id_suppresses_delivered_events() {
    let cluster = trained().await;
    let path = "/v1/trainings/penguins-species/events";
    let events = get(&cluster.api, path, &[]).await;
    let text = String::from_utf8(events.body.to_vec()).unwrap();
    let id = text.lines().find_map(|line| line.strip_prefix("id: ")).unwrap();
    let again = get(&cluster.api, path, &[("last-event-id", id)]).await;
    assert_eq!((again.status, again.body.len()), (204, 0), "204 stops a browser from reconnecting");
    let other = get(&cluster.api, path, &[("last-event-id", "42")]).await;
    assert_eq!((other.status, other.body), (200, text.into()), "an unknown ID replays all events");
}

/// Removes the target column from an NDJSON row.
fn without_species(line: &str) -> String {
    let mut row: Value = serde_json::from_str(line).unwrap();
    row.as_object_mut().unwrap().remove("species");
    row.to_string() + "\n"
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_are_accepted_and_returned_as_ndjson() {
    let cluster = trained().await;
    let ndjson = "application/x-ndjson";
    let path = "/v1/datasets/penguins/content";
    let lines = get(&cluster.api, path, &[("accept", ndjson)]).await;
    assert_eq!(lines.header("content-type"), ndjson);
    assert_eq!(lines.body.split(|byte| *byte == b'\n').count(), 345);
    let upload = |name: &str, kind: &'static str, body: Bytes| {
        let path = format!("/v1/datasets?name={name}");
        let api = cluster.api.clone();
        async move { call(&api, "POST", &path, &[("content-type", kind)], body).await }
    };
    let birds = upload("birds", ndjson, lines.body.clone()).await;
    let birds: DatasetView = serde_json::from_slice(&birds.body).unwrap();
    let known = cluster.client.dataset("penguins").await.unwrap();
    assert_eq!(birds.id, known.id, "CSV and NDJSON yield the same dataset");

    let bad = upload("bad", ndjson, "{\"a\": 1}\n{\"a\": [2]}\n".into()).await;
    let problem = bad.json();
    assert_eq!((bad.status, &problem["code"]), (422, &json!("nested-value")));
    assert_eq!((&problem["row"], &problem["column"]), (&json!(2), &json!("a")));
    assert_eq!(upload("bad", ndjson, "{\"a\": 1}\nx\n".into()).await.json()["code"], "bad-line");

    let predict = async |accept: &str, body: Bytes| {
        let headers = [("content-type", ndjson), ("accept", accept)];
        call(&cluster.api, "POST", "/v1/models/penguins-species/predict", &headers, body).await
    };
    let typo = predict(ndjson, "{\"iland\": \"Biscoe\", \"body_mass_g\": 4000}\n".into()).await;
    assert_eq!((typo.status, &typo.json()["code"]), (422, &json!("missing-column")));
    // Rows to predict must not contain columns that the model does not know.
    let rows: Vec<String> =
        String::from_utf8(lines.body.to_vec()).unwrap().lines().map(without_species).collect();
    let rows = Bytes::from(rows.concat());
    let predicted = predict("*/*", rows.clone()).await;
    assert_eq!((predicted.status, predicted.header("content-type")), (200, ndjson));
    let batch = get(&cluster.api, "/v1/predictions/all/results", &[("accept", ndjson)]).await;
    assert_eq!(predicted.body, batch.body, "batch and online predictions are identical");
    let csv = predict("text/csv", rows).await.body;
    assert_eq!(csv, get(&cluster.api, "/v1/predictions/all/results", &[]).await.body);
    assert_eq!(predict("*/*", "{\"island\": \"Biscoe\"}\n[]\n".into()).await.json()["row"], 2);
}

/// An unfinished work unit withholds only the results from that unit onward.
#[tokio::test(flavor = "multi_thread")]
async fn prediction_results_are_readable_after_the_first_batch() {
    let cluster = cluster(1, 1);
    let lines: String = (0..50).map(|x| format!("{x},{}\n", 2 * x)).collect();
    upload(&cluster.client, "line", format!("x,y\n{lines}").into_bytes()).await;
    let models = vec![NewModel { kind: "linear".into(), ..NewModel::default() }];
    let view = cluster.client.create_training(&training("line", "y").models(models)).await.unwrap();
    cluster.client.watch_training(&view.id.to_string(), |_| ()).await.unwrap();
    let rows = 1_100_000;
    let long: String = (0..rows).map(|x| format!("{}\n", x % 10)).collect();
    upload_whole(&cluster.client, "long", format!("x\n{long}").into_bytes()).await;
    cluster.running[0].abort();

    let new = PredictionRequest::new("line-y", "long");
    assert_eq!(cluster.client.create_prediction(&new).await.unwrap().units, 2);
    let link = Link::new([Peer::router(cluster.db.router())]);
    let claim = Claim { wait_ms: 10_000, ..Claim::new("slow", 2) };
    let Response::Work(mut held) = link.ask(&node::Request::Claim(claim)).await.unwrap() else { panic!() };
    held.sort_by_key(|assignment| assignment.lease.slot.piece);
    let [first, second] = [held[0].lease, held[1].lease];
    let outcome = WorkOutcome::Released { pause_ms: 0 };
    link.ask(&node::Request::report(first, outcome)).await.unwrap();
    let renewed = link.clone();
    let slow = tokio::spawn(async move {
        loop {
            let renew = node::Request::Renew { worker: "slow".into(), leases: vec![second], resources: None };
            renewed.ask(&renew).await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    cluster.work();

    let read = async |complete: &str, least: usize| {
        for _ in 0..600 {
            let response = get(&cluster.api, "/v1/predictions/long-y/results", &[]).await;
            if response.header("dml-complete") == complete && response.body.len() > least {
                return response.body;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("dml-complete never became {complete}");
    };
    let count = |body: &[u8]| body.iter().filter(|byte| **byte == b'\n').count();
    let partial = read("false", 0).await;
    assert_eq!(count(&partial), (1 << 20) + 1, "the first batch and the header row");
    slow.abort();
    let whole = read("true", partial.len()).await;
    assert_eq!(count(&whole), rows + 1);
    assert!(whole.starts_with(&partial), "partial results are a prefix of the full results");
}
