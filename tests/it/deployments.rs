//! Deployments through the REST API: rollouts, canaries, aliases and monitoring.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dml::{
    Client, Peer, Registry, Worker,
    compute::Engine,
    core::RecordKind,
    net::{link::Link, worker::Options},
    view::{
        DeploymentState, DeploymentView, NameQuery, NewDeployment, NewModel, NewModelVersion, NewTask,
        RowsToPredict,
    },
};
use serde_json::json;

use crate::{
    common::{TestCluster, cluster, edited, houses, training, upload},
    files::{call, refusal},
};

pub(crate) const WAIT: Duration = Duration::from_secs(120);

/// Trains one algorithm on `houses`, under the algorithm's name.
pub(crate) async fn train(client: &Client, algorithm: &str) {
    let models = vec![NewModel { kind: algorithm.into(), ..NewModel::default() }];
    let request = edited!(training("houses", "price").models(models), name = Some(algorithm.into()));
    client
        .watch_training(&client.create_training(&request).await.unwrap().id.to_string(), |_| ())
        .await
        .unwrap();
}

/// Returns a cluster whose registry has `m@1`, a linear model, and `m@2`, a tree.
pub(crate) async fn with_models(workers: usize) -> TestCluster {
    let cluster = cluster(workers, 1);
    upload(&cluster.client, "houses", houses()).await;
    for algorithm in ["ridge", "decision_tree"] {
        train(&cluster.client, algorithm).await;
        cluster.client.register("m", &NewModelVersion::new(algorithm)).await.unwrap();
    }
    cluster
}

pub(crate) async fn deploy(client: &Client, name: &str, model: &str) -> DeploymentView {
    client.deploy(name, &NewDeployment::new(model)).await.unwrap();
    client.deployment(name, WAIT).await.unwrap()
}

/// Polls until `read` returns a value.
pub(crate) async fn until<T>(what: &str, read: impl AsyncFn() -> Option<T>) -> T {
    let poll = async {
        loop {
            match read().await {
                Some(value) => return value,
                None => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    };
    tokio::time::timeout(WAIT, poll).await.unwrap_or_else(|_| panic!("timed out until {what}"))
}

fn house() -> RowsToPredict {
    serde_json::from_value(json!({"rows": [{"lotsize": 5000, "bedrooms": 3}]})).unwrap()
}

async fn answering(client: &Client, name: &str) -> String {
    client.query(name, &house()).await.unwrap().model_version.unwrap()
}

pub(crate) fn worker(cluster: &TestCluster, name: &str, registry: Registry) -> Worker {
    let options = Options { name: name.into(), slots: 1, ..Options::default() };
    Worker::new(Link::new([Peer::router(cluster.db.router())]), Arc::new(Engine::new(registry)), options)
}

#[tokio::test]
async fn a_deployment_refuses_queries_until_its_workers_have_loaded_the_model() {
    let cluster = with_models(1).await;
    let client = &cluster.client;
    cluster.stop_first(WAIT).await;
    let view = client.deploy("d", &NewDeployment::new("m@1")).await.unwrap();
    assert_eq!(
        (view.state, view.serving, view.loading),
        (DeploymentState::Undeployed, None, Some("m@1".into()))
    );
    assert_eq!(refusal(client.query("d", &house()).await), (503, "undeployed".into()));
    assert_eq!(
        refusal(client.submit_task("d", &NewTask::dataset("houses")).await),
        (503, "undeployed".into())
    );
    assert_eq!(refusal(client.query("other", &house()).await), (404, "not-found".into()));

    let workers = ["a", "b", "c"].map(|name| worker(&cluster, name, Registry::default()));
    for worker in workers.clone() {
        tokio::spawn(async move { worker.run().await });
    }
    let client = Client::new([Peer::router(workers[0].router())]);
    let view = client.deployment("d", WAIT).await.unwrap();
    assert_eq!((view.state, view.serving), (DeploymentState::Deployed, Some("m@1".into())));
    assert!(view.workers.len() == 2 && view.assignments.iter().all(|assignment| assignment.loaded));
    // Every worker answers, whether it is assigned, unassigned or not running at all.
    let expected = client.predict_online("m@1", &house(), &Default::default()).await.unwrap().predictions;
    for worker in workers.iter().chain([&worker(&cluster, "api", Registry::default())]) {
        let answer = Client::new([Peer::router(worker.router())]).query("d", &house()).await.unwrap();
        assert_eq!(answer.predictions, expected);
    }
}

#[tokio::test]
async fn a_training_is_registered_once_and_outlived_by_its_deployment() {
    let cluster = with_models(1).await;
    let client = &cluster.client;
    for (model, serving) in [("ridge", "price@1"), ("ridge", "price@1"), ("decision_tree", "price@2")] {
        assert_eq!(deploy(client, "price", model).await.serving.unwrap(), serving);
    }
    client.delete(RecordKind::Training, "decision_tree").await.unwrap();
    let headers = [("content-type", "text/csv")];
    let csv = String::from_utf8(houses()).unwrap();
    let response = call(&cluster.api, "POST", "/v1/deployments/price/predict", &headers, &csv).await;
    assert_eq!(response.headers()["dml-model"], "price@2");
    assert_eq!(*response.body(), client.predict_csv("price@2", houses().into()).await.unwrap());
    assert_eq!(refusal(client.purge_model("price", Some(2)).await), (409, "in-use".into()));
    client.remove_deployment("price").await.unwrap();
    assert_eq!(refusal(client.query("price", &house()).await).0, 404);
    client.purge_model("price", None).await.unwrap();
}

#[tokio::test]
async fn a_canary_takes_its_percentage_until_it_is_promoted_or_rolled_back() {
    let cluster = with_models(2).await;
    let client = &cluster.client;
    deploy(client, "d", "m@1").await;
    let mut canary = NewDeployment::new("m@2");
    canary.canary = Some(25);
    let start_canary = async || {
        client.deploy("d", &canary).await.unwrap();
        assert_eq!(client.deployment("d", WAIT).await.unwrap().canary.unwrap().percent, 25);
    };
    let counts = async |requests| {
        let mut counts = BTreeMap::<String, u32>::new();
        for _ in 0..requests {
            *counts.entry(answering(client, "d").await).or_default() += 1;
        }
        counts
    };
    start_canary().await;
    // The bounds are seven standard deviations from the mean.
    assert!((154..=346).contains(&counts(1000).await["m@2"]));
    client.roll_back_deployment("d").await.unwrap();
    assert_eq!(counts(100).await, [("m@1".into(), 100)].into());
    start_canary().await;
    let view = deploy(client, "d", "m@2").await;
    assert_eq!((view.canary, view.previous), (None, Some("m@1".into())));
    assert_eq!(counts(100).await, [("m@2".into(), 100)].into());
    client.roll_back_deployment("d").await.unwrap();
    client.deployment("d", WAIT).await.unwrap();
    assert_eq!(answering(client, "d").await, "m@1");
    assert_eq!(refusal(client.roll_back_deployment("d").await), (409, "nothing-to-roll-back".into()));
}

#[tokio::test]
async fn a_deployment_follows_an_alias() {
    let cluster = with_models(1).await;
    let client = &cluster.client;
    let point = async |version: u64| {
        client.set_alias("m", "champion", version, None).await.unwrap();
    };
    point(1).await;
    assert_eq!(deploy(client, "d", "m@champion").await.follows.unwrap(), "m@champion");
    point(2).await;
    assert_eq!(client.deployment("d", WAIT).await.unwrap().serving.unwrap(), "m@2");
    assert_eq!(answering(client, "d").await, "m@2");
}

#[tokio::test]
async fn a_version_that_one_worker_fails_to_load_never_serves() {
    let cluster = with_models(1).await;
    let client = &cluster.client;
    let mut only_ridge = Registry::empty();
    only_ridge.add(dml::compute::learners::ridge::Ridge).unwrap();
    let limited = worker(&cluster, "limited", only_ridge);
    tokio::spawn(async move { limited.run().await });
    deploy(client, "d", "m@1").await;
    until("both workers are assigned", async || {
        (client.deployment("d", WAIT).await.unwrap().workers.len() == 2).then_some(())
    })
    .await;
    let view = deploy(client, "d", "m@2").await;
    let failure = view.failure.unwrap();
    assert_eq!((view.serving.unwrap(), failure.model), ("m@1".into(), "m@2".into()));
    assert!(failure.reason.starts_with("limited cannot load it") && failure.reason.contains("decision_tree"));
    assert_eq!(answering(client, "d").await, "m@1");
}

#[tokio::test]
async fn invalid_requests_change_nothing() {
    let cluster = with_models(1).await;
    deploy(&cluster.client, "d", "m@1").await;
    for (name, body, status, code) in [
        ("new", json!({"model": "nothing"}), 404, "not-found"),
        ("new", json!({"model": "m@9"}), 404, "not-found"),
        ("new", json!({"model": "ridge", "canary": 5}), 404, "not-found"),
        ("new", json!({"model": "ridge", "min_workers": 0}), 422, "bad-field"),
        ("new", json!({"model": "ridge", "replicas": 2}), 422, "bad-field"),
        ("d", json!({"model": "ridge", "canary": 100}), 422, "bad-field"),
        ("d", json!({"model": "m@1", "canary": 5}), 409, "already-serving"),
        ("%3Cb%3E", json!({"model": "m@1"}), 400, "bad-name"),
    ] {
        let headers = [("content-type", "application/json")];
        let response =
            call(&cluster.api, "PUT", &format!("/v1/deployments/{name}"), &headers, &body.to_string()).await;
        let problem: dml::Problem = serde_json::from_slice(response.body()).unwrap();
        assert_eq!((problem.status, problem.code.as_str()), (status, code), "{body}: {problem}");
    }
    let query = NameQuery::default();
    assert_eq!(cluster.client.deployments(&query).await.unwrap().items.len(), 1);
    assert_eq!(cluster.client.registered_models(&query).await.unwrap().items.len(), 1);
}

#[tokio::test]
async fn deployments_are_listed_in_pages() {
    let cluster = with_models(1).await;
    for name in ["c", "a", "b"] {
        cluster.client.deploy(name, &NewDeployment::new("m@1")).await.unwrap();
    }
    let mut query = NameQuery { limit: Some(2), ..Default::default() };
    for expected in [&["a", "b"][..], &["c"]] {
        let page = cluster.client.deployments(&query).await.unwrap();
        assert_eq!(Vec::from_iter(page.items.iter().map(|view| &view.name)), expected);
        query.cursor = page.next_cursor;
    }
    assert_eq!(query.cursor, None);
}

#[tokio::test]
async fn rates_latencies_errors_and_drift_are_reported() {
    let cluster = with_models(1).await;
    let client = &cluster.client;
    deploy(client, "same", "m@1").await;
    deploy(client, "shifted", "m@1").await;
    assert!(client.drift("same").await.unwrap()[0].note.as_ref().unwrap().contains("at least"));
    // The baseline is part of the version, so it outlives the training and its data.
    for algorithm in ["ridge", "decision_tree"] {
        client.delete(RecordKind::Training, algorithm).await.unwrap();
    }
    client.delete(RecordKind::Dataset, "houses").await.unwrap();
    let table = String::from_utf8(houses()).unwrap();
    let shift = |(n, line): (usize, &str)| {
        if n == 0 { format!("{line}\n") } else { line.replacen(',', ",1", 1) + "\n" }
    };
    let shifted: String = table.lines().enumerate().map(shift).collect();
    let view = until("the statistics arrive", async || {
        client.query_file("same", "text/csv", table.clone()).await.unwrap();
        client.query_file("shifted", "text/csv", shifted.clone()).await.unwrap();
        assert_eq!(refusal(client.query_file("same", "text/csv", "lotsize\nbig\n").await).0, 422);
        let view = client.deployment("same", WAIT).await.unwrap();
        let has_sample = client.drift("shifted").await.unwrap()[0].queries >= 1000;
        (has_sample && view.versions[0].errors_per_second > 0.0).then_some(view)
    })
    .await;
    let latency = view.versions[0].latency_ms.unwrap();
    assert!(0.0 < latency.p50 && latency.p50 <= latency.p99 && view.queries_per_second > 0.0);
    assert_eq!((view.rate_history.len(), view.task_queries_per_second), (60, 0.0));

    let same = client.drift("same").await.unwrap().remove(0);
    assert!(
        same.features.len() == 11
            && same.features.iter().chain(&same.prediction).all(|column| column.psi < 0.15),
        "{same:?}"
    );
    let shifted = client.drift("shifted").await.unwrap().remove(0);
    assert!(
        shifted.features[0].name == "lotsize"
            && shifted.features[0].psi > 1.0
            && shifted.features[1].psi < 0.15
    );
    assert!(shifted.prediction.unwrap().psi > 0.25);

    let series = [
        r#"dml_deployment_queries_total{deployment="same",version="m@1",mode="online"} "#,
        r#"dml_deployment_errors_total{deployment="same",version="m@1",mode="online"} "#,
        r#"dml_deployment_request_duration_seconds_count{deployment="same",version="m@1"} "#,
        r#"dml_deployment_workers{deployment="same"} "#,
        r#"dml_deployment_drift_alarm{deployment="shifted",version="m@1"} "#,
        r#"dml_deployment_drift_psi{deployment="shifted",version="m@1",feature="lotsize"} "#,
        r#"dml_deployment_prediction_drift_psi{deployment="shifted",version="m@1"} "#,
    ];
    until("the metrics have these series", async || {
        let page =
            String::from_utf8(call(&cluster.api, "GET", "/metrics", &[], "").await.body().to_vec()).unwrap();
        let value = |name| page.lines().find_map(|line| line.strip_prefix(name)?.parse::<f64>().ok());
        series.iter().all(|name| value(name) > Some(0.0)).then_some(())
    })
    .await;
}
