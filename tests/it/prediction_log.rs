//! Prediction logs, outcomes and live metrics.

use std::{sync::Arc, time::Duration};

use axum::{body::Bytes, http::Response};
use dml::{
    Client, Peer, Registry, Worker,
    compute::Engine,
    net::{link::Link, worker::Options},
    view::{NewModel, NewModelVersion, NewTask, QualityQuery, QualityView},
};
use serde_json::{Value, json};

use crate::{
    common::{TestCluster, cluster, training, upload},
    deployments::{WAIT, until},
    files::call,
    workflow_support::succeed,
};

/// A cluster with the regression `m@1` of `y` on `x` and `k`.
struct Setup(TestCluster);

impl Setup {
    async fn new() -> Self {
        let cluster = cluster(1, 1);
        let rows = (0..60).map(|n| format!("{}.5,{},{}.25\n", n % 17, n % 5, 3 * (n % 17) + n % 7));
        upload(&cluster.client, "t", format!("x,k,y\n{}", String::from_iter(rows)).into()).await;
        let models = vec![NewModel { kind: "ridge".into(), ..NewModel::default() }];
        let id =
            cluster.client.create_training(&training("t", "y").models(models)).await.unwrap().id.to_string();
        cluster.client.watch_training(&id, |_| ()).await.unwrap();
        cluster.client.register("m", &NewModelVersion::new(id)).await.unwrap();
        Self(cluster)
    }

    /// Sends a string as CSV, and anything else as JSON. A relative path is below the deployment `d`.
    async fn send(&self, method: &str, path: &str, body: Value) -> Response<Bytes> {
        let path = if path.starts_with('/') { path.into() } else { format!("/v1/deployments/d/{path}") };
        let kind = if body.is_string() { "text/csv" } else { "application/json" };
        let text = body.as_str().map_or_else(|| body.to_string(), String::from);
        call(&self.0.api, method, &path, &[("content-type", kind), ("accept", "application/json")], &text)
            .await
    }

    async fn ok(&self, method: &str, path: &str, body: Value) -> Value {
        let response = self.send(method, path, body).await;
        assert!(response.status().is_success(), "{path}: {response:?}");
        serde_json::from_slice(response.body()).unwrap()
    }

    async fn deploy(&self, mut settings: Value) {
        settings["model"] = "m@1".into();
        self.ok("PUT", "/v1/deployments/d", settings).await;
        self.0.client.deployment("d", WAIT).await.unwrap();
    }

    async fn log(&self, query: &str) -> Vec<Value> {
        serde_json::from_value(self.ok("GET", &format!("log{query}"), "".into()).await).unwrap()
    }

    async fn quality(&self) -> QualityView {
        self.0.client.deployment_quality("d", &QualityQuery::default()).await.unwrap()
    }

    /// Runs a task, and returns its ID.
    async fn task(&self, table: &'static str) -> String {
        let client = &self.0.client;
        client.put_file("queries.csv", table, None).await.unwrap();
        let task = client.submit_task("d", &NewTask::dataset("file:queries.csv")).await.unwrap();
        client.task(&task.id, WAIT).await.unwrap().id
    }
}

fn queries(count: usize) -> Value {
    format!("order,x,k\n{}", String::from_iter((0..count).map(|n| format!("o{n},{},1\n", n % 9)))).into()
}

#[tokio::test]
async fn every_protocol_is_logged_and_each_outcome_counts_once() {
    let s = Setup::new().await;
    s.deploy(json!({"log_predictions": true, "id_column": "order"})).await;
    assert!(s.log("").await.is_empty());
    let first = s.ok("POST", "predict", json!({"rows": [{"order": 1, "x": 1, "k": 0}]})).await;
    s.ok("POST", "predict?max_failed=0.5", "order,x,k\nbad,many,0\n002,2,0\n".into()).await;
    s.ok("POST", "invocations", json!({"dataframe_records": [{"order": "c", "x": 3, "k": 0}]})).await;
    let matrix = json!({"name": "rows", "datatype": "FP64", "shape": [1, 2], "data": [4, 0]});
    let ids = json!({"name": "order", "datatype": "BYTES", "shape": [1], "data": ["d"]});
    s.ok("POST", "/v2/models/d/infer", json!({"inputs": [ids, matrix]})).await;
    s.task("order,x,k\ne,5,0\nbad,many,0\nf,6,0\n").await;
    assert!(s.ok("POST", "predict", "x,k\n7,0\n".into()).await["notes"].to_string().contains("missing-id"));

    s.ok("POST", "outcomes", "order,y\n1,4\n002,99\nc,10\nunknown,1\n".into()).await;
    assert_eq!(s.quality().await.versions[0].outcomes, 3);
    assert_eq!(s.send("POST", "outcomes", "order,y\nd,1\ne,many\n".into()).await.status(), 422);
    let corrected = json!([{"order": "002", "y": 8}, {"order": "c", "y": 10}, {"order": "e", "y": null}]);
    assert_eq!(s.ok("POST", "outcomes", corrected).await["outcomes"], 2);
    let workflow = r#"
        name = "w"
        [steps]
        late.sql = { query = "select 'f' as \"order\", 20.5 as paid" }
        add.outcomes = { deployment = "d", dataset = "${late.dataset}", column = "paid" }
        read.log = { deployment = "d", view = "training", name = "after${add.outcomes}" }
    "#;
    succeed(&s.0.client, workflow).await;
    let stored = s.0.client.dataset("after1").await.unwrap();
    let names = Vec::from_iter(stored.columns.iter().map(|column| column.name.as_str()));
    assert_eq!((stored.rows, names), (4, vec!["x", "k", "y"]));

    let mut log = s.log("?since=1h").await;
    log.sort_by_key(|row| row["x"].as_f64().unwrap() as i64);
    let joined = Vec::from_iter(log.iter().map(|row| (row["order"].as_str(), row["y"].as_f64())));
    let expected =
        json!([["1", 4.0], ["002", 8.0], ["c", 10.0], ["d", null], ["e", null], ["f", 20.5], [null, null]]);
    assert_eq!(json!(joined), expected);
    assert_eq!(log[0]["prediction"], first["predictions"][0]["prediction"]);
    assert!(log.iter().all(|row| row["model_version"] == "m@1" && row["predicted_at"].is_string()));
    assert!(s.log("?until=1h").await.is_empty());

    let errors = log.iter().filter_map(|row| Some(row["prediction"].as_f64()? - row["y"].as_f64()?));
    let rmse = (errors.map(|error| error * error).sum::<f64>() / 4.0).sqrt();
    let report = s.quality().await;
    let version = &report.versions[0];
    assert_eq!((version.predictions, version.outcomes, report.unmatched_outcomes), (7, 4, 1));
    assert!((version.metrics["rmse"] - rmse).abs() < 1e-9 && version.intervals["rmse"][1] > rmse);
    assert!(version.expected["rmse"] > 0.0);
    assert_eq!(version.periods.iter().map(|period| period.outcomes).sum::<u64>(), 4);
    assert_eq!(s.quality().await.versions, report.versions);

    // Clients go on sending their IDs.
    s.deploy(json!({"log_predictions": false})).await;
    s.ok("POST", "predict", json!({"rows": [{"order": 8, "x": 8, "k": 0}]})).await;
    assert_eq!(s.log("").await.len(), 7);
}

#[tokio::test]
async fn a_quiet_week_succeeds_and_an_undone_correction_warns_until_it_is_sent_again() {
    let s = Setup::new().await;
    s.deploy(json!({"log_predictions": true, "id_column": "order"})).await;
    for table in [json!("order,y\n"), json!([]), json!({"rows": []})] {
        assert_eq!(s.ok("POST", "outcomes", table).await["outcomes"], 0);
    }
    assert_eq!(s.ok("POST", "outcomes", "".into()).await["notes"][0]["code"], "empty-outcomes");
    assert_eq!(s.send("POST", "outcomes", "a,b\n".into()).await.status(), 422);
    let workflow = r#"
        name = "w"
        [steps]
        late.sql = { query = "select 'a' as \"order\", 1.5 as y where false", allow_empty = true }
        add.outcomes = { deployment = "d", dataset = "${late.dataset}" }
        read.log = { deployment = "d", view = "training", name = "after${add.outcomes}" }
    "#;
    succeed(&s.0.client, workflow).await;
    assert_eq!(s.0.client.dataset("after0").await.unwrap().rows, 0);

    s.ok("POST", "predict", queries(3)).await;
    let original = "order,y\no0,1\no1,2\no2,3\n";
    let corrections = "order,y\no0,5\no1,6\n";
    for (table, warns) in [(original, false), (corrections, false), (original, true), (corrections, false)] {
        s.ok("POST", "outcomes", table.into()).await;
        let report = s.ok("GET", "quality", "".into()).await;
        assert_eq!(report.to_string().contains("outcome of 2 IDs"), warns, "{report}");
        let download = s.send("GET", "log", "".into()).await;
        assert_eq!(format!("{:?}", download.headers()).contains("reverted-outcomes"), warns);
    }
}

#[tokio::test]
async fn outcomes_in_a_dataset_join_ids_that_are_months_or_times_of_day() {
    let s = Setup::new().await;
    s.deploy(json!({"log_predictions": true, "id_column": "order"})).await;
    s.ok("POST", "predict", "order,x,k\n2025-01,1,0\n2025-02,2,0\n08:30,3,0\n09:15,4,0\n".into()).await;
    for table in ["order,y\n2025-01,4\n2025-02,8\n", "order,y\n08:30,12\n09:15,16\n"] {
        upload(&s.0.client, "paid", table.into()).await;
        assert!(!s.0.client.dataset("paid").await.unwrap().time_spellings.is_empty());
        s.ok("POST", "outcomes?dataset=paid", "".into()).await;
    }
    let mut log = s.log("").await;
    log.sort_by_key(|row| row["x"].as_f64().unwrap() as i64);
    let joined = Vec::from_iter(log.iter().map(|row| (row["order"].as_str(), row["y"].as_f64())));
    assert_eq!(json!(joined), json!([["2025-01", 4.0], ["2025-02", 8.0], ["08:30", 12.0], ["09:15", 16.0]]));
}

#[tokio::test]
async fn settings_decide_what_is_logged_and_a_quota_drops_rows_but_fails_no_request() {
    let s = Setup::new().await;
    s.deploy(json!({})).await;
    assert_eq!(s.send("GET", "quality", "".into()).await.status(), 404);
    for (field, value) in [
        ("log_sample", json!(0)),
        ("log_retention", json!("long")),
        ("log_exclude", json!(["kk"])),
        ("id_column", json!("K")),
    ] {
        let body = json!({"model": "m@1", "log_predictions": true, field: value});
        assert!(s.send("PUT", "/v1/deployments/d", body).await.status().is_client_error(), "{field}");
    }

    s.deploy(json!({"log_predictions": true, "log_exclude": ["k"]})).await;
    let native = s.ok("POST", "predict", queries(1)).await;
    let mlflow = s.send("POST", "invocations", queries(1)).await;
    let task = s.task("x,k\n1,1\n").await;
    let output = call(&s.0.api, "GET", &format!("/v1/files/tasks%2F{task}.csv"), &[], "").await.into_body();
    let log = s.log("").await;
    assert_eq!(log[0]["prediction_id"], native["predictions"][0]["prediction_id"]);
    assert_eq!(
        log[1]["prediction_id"],
        format!("{}-1", mlflow.headers()["dml-prediction-id"].to_str().unwrap())
    );
    assert!(String::from_utf8_lossy(&output).contains(log[2]["prediction_id"].as_str().unwrap()));
    assert!(log.iter().all(|row| row["x"].is_number() && row.get("k").is_none()));
    let training = s.ok("POST", "log/datasets", json!({"view": "training"})).await;
    assert!(training["notes"].to_string().contains("excluded-input"), "{training}");

    let has_log =
        async || s.ok("GET", "/v1/space?limit=1000", "".into()).await.to_string().contains("/predictions");
    assert!(has_log().await);
    s.0.client.remove_deployment("d").await.unwrap();
    assert!(!has_log().await);
    s.deploy(json!({"log_predictions": true, "id_column": "order", "log_sample": 0.25})).await;
    for _ in 0..2 {
        s.ok("POST", "predict", queries(400)).await;
    }
    let ids = Vec::from_iter(s.log("").await.into_iter().map(|row| row["order"].clone()));
    let (first, second) = ids.split_at(ids.len() / 2);
    assert!(first == second && (65..135).contains(&first.len()), "{ids:?}");

    s.0.client.remove_deployment("d").await.unwrap();
    s.deploy(json!({"log_predictions": true})).await;
    s.ok("PUT", "/v1/quotas/default", json!({"storage": 1})).await;
    s.ok("POST", "predict", queries(5)).await;
    let report = s.quality().await;
    assert_eq!((report.dropped, report.versions.len()), (5, 0));
}

#[tokio::test]
async fn a_page_gets_the_stored_report_of_a_large_log() {
    let s = Setup::new().await;
    s.deploy(json!({"log_predictions": true, "id_column": "order"})).await;
    s.ok("POST", "invocations", queries(21_000)).await;
    assert_eq!(s.quality().await.versions[0].predictions, 21_000);
    s.ok("POST", "outcomes", "order,y\no7,1\n".into()).await;
    let stale = s.ok("GET", "quality?stale=true", "".into()).await;
    assert_eq!(stale["versions"][0]["outcomes"], 0);
    assert_eq!(stale["notes"][0]["code"], "stale-report");
    assert_eq!(s.quality().await.versions[0].outcomes, 1);
}

#[tokio::test]
async fn a_stopping_worker_stores_the_requests_that_it_answers_to_the_last() {
    let s = Setup::new().await;
    s.deploy(json!({"log_predictions": true})).await;
    let link = Link::new([Peer::router(s.0.db.router())]);
    let options = Options { name: "stopping".into(), ..Options::default() };
    let worker = Worker::new(link, Arc::new(Engine::new(Registry::default())), options);
    let client = Client::new([Peer::router(worker.router())]);
    client.query_file("d", "text/csv", "x,k\n1,1\n").await.unwrap();
    worker.stop(Duration::ZERO).await;
    assert_eq!(s.log("").await.len(), 1);
    client.query_file("d", "text/csv", "x,k\n2,1\n").await.unwrap();
    worker.flush().await;
    assert_eq!(s.log("").await.len(), 2);
}

#[tokio::test]
async fn kserve_clients_join_outcomes_by_the_ids_in_their_bodies_until_the_rows_expire() {
    let s = Setup::new().await;
    s.deploy(json!({"log_predictions": true})).await;
    let infer = async |id: Value, rows: usize| {
        let data = vec![1; 2 * rows];
        let matrix = json!({"name": "rows", "datatype": "FP64", "shape": [rows, 2], "data": data});
        s.ok("POST", "/v2/models/d/infer", json!({"id": id, "inputs": [matrix]})).await
    };
    for (id, rows) in [("a", 1), ("a", 1), ("b", 2)] {
        assert_eq!(infer(json!(id), rows).await["id"], id);
    }
    let v2 = infer(Value::Null, 1).await;
    let v1 = s.ok("POST", "/kserve/v1/models/d:predict", json!({"instances": [[1, 1]]})).await;
    let ids = Vec::from_iter(s.log("").await.into_iter().map(|row| row["prediction_id"].clone()));
    assert_eq!(json!(ids), json!(["a", "a", "b-1", "b-2", v2["id"], v1["prediction_ids"][0]]));
    assert!(infer(json!("x".repeat(129)), 1).await.to_string().contains("missing-id"));

    s.ok("POST", "outcomes", "prediction_id,y\na,1\nb-2,2\n".into()).await;
    let report = s.ok("GET", "quality", "".into()).await;
    assert_eq!(report["versions"][0]["outcomes"], 3);
    assert_eq!(report["notes"][0]["code"], "repeated-ids");

    s.deploy(json!({"log_retention": "1s"})).await;
    until("the rows expire", async || s.log("").await.is_empty().then_some(())).await;
    assert!(s.quality().await.versions.is_empty());
}
