//! Deployments on real processes: rollouts under load, killed workers and leaders, outages, and fair scaling.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::sleep,
    time::{Duration, Instant},
};

use dml_core::serving::TOLERANCE;
use dml_net::view::{DeploymentView, FileView, LedgerView, OnlinePredictions, Page, TaskState, TaskView};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{
    ledger::{StopOnDrop, wait_for_voters, worker},
    support::{
        checks::{nodes, until},
        cluster::DbCluster,
        http,
    },
};

const TIMEOUT: Duration = Duration::from_secs(180);

const ROW: &[u8] = br#"{"rows": [{"a": 1, "b": 2, "c": 3}]}"#;

fn send(to: SocketAddr, method: &str, path: &str, media_type: &str, body: &[u8]) -> Result<Vec<u8>, String> {
    match http::send(to, method, path, media_type, body, TIMEOUT).map_err(|error| error.to_string())? {
        (200..300, body) => Ok(body),
        (status, body) => Err(format!("{status}: {}", String::from_utf8_lossy(&body))),
    }
}

/// Sends a request until the cluster accepts it, as a client does while a leader is being elected.
pub(crate) fn call<T: DeserializeOwned>(to: SocketAddr, method: &str, path: &str, body: Value) -> T {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let mut response = Vec::new();
    until(TIMEOUT, path, || {
        send(to, method, path, "application/json", body.as_bytes()).map(|body| response = body)
    });
    serde_json::from_slice(&response).unwrap()
}

pub(crate) fn get<T: DeserializeOwned>(from: SocketAddr, path: &str) -> T {
    call(from, "GET", path, Value::Null)
}

fn table(rows: u64) -> String {
    let row = |n: u64| format!("{},{},{},{}\n", n * 7919 % 1009, n * 104_729 % 997, n * 31 % 991, n % 17);
    (0..rows).map(row).fold("a,b,c,y\n".into(), |table: String, row| table + &row)
}

fn upload(api: SocketAddr, name: &str, rows: u64) {
    send(api, "POST", &format!("/v1/datasets?name={name}"), "text/csv", table(rows).as_bytes()).unwrap();
}

/// Trains nearest neighbors, whose cost per query is proportional to `rows`, under `name`.
fn train(api: SocketAddr, name: &str, rows: u64) {
    upload(api, name, rows);
    let new = json!({"dataset": name, "name": name, "target": "y", "task": "regression", "models": [{"kind": "knn_regressor"}]});
    call::<Value>(api, "POST", "/v1/trainings", new);
    assert_eq!(get::<Value>(api, &format!("/v1/trainings/{name}?wait=170s"))["state"], "succeeded");
}

fn deploy(api: SocketAddr, name: &str, model: &str) -> String {
    let path = format!("/v1/deployments/{name}");
    call::<Value>(api, "PUT", &path, json!({ "model": model }));
    let view: DeploymentView = get(api, &format!("{path}?wait=170s"));
    assert!(view.failure.is_none() && view.loading.is_none(), "{view:?}");
    view.serving.unwrap()
}

fn submit(api: SocketAddr, deployment: &str) -> TaskView {
    call(api, "POST", &format!("/v1/deployments/{deployment}/tasks"), json!({"dataset": "queries"}))
}

fn predict(api: SocketAddr) -> Result<OnlinePredictions, String> {
    send(api, "POST", "/v1/deployments/d/predict", "application/json", ROW)
        .map(|body| serde_json::from_slice(&body).unwrap())
}

#[test]
fn twenty_rollouts_under_load_fail_no_request_and_use_only_serving_versions() {
    let cluster = DbCluster::start();
    let workers = [(); 3].map(|()| worker(&cluster));
    let api = workers[0].1;
    train(api, "odd", 100);
    train(api, "even", 200);
    let expected = ["even", "odd"].map(|model| {
        let path = format!("/v1/models/{model}/predict");
        call::<OnlinePredictions>(api, "POST", &path, serde_json::from_slice(ROW).unwrap()).predictions
    });
    assert_ne!(expected[0], expected[1]);
    assert_eq!(deploy(api, "d", "odd"), "d@1");
    // The latest version that has been reported as serving, and the latest that has been requested.
    let bounds = Mutex::new((1, 1));
    let answered = Mutex::new(BTreeMap::<usize, u64>::new());
    let is_stopped = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_stopped);
        for (_, address) in &workers {
            scope.spawn(|| {
                while !is_stopped.load(Ordering::Relaxed) {
                    let (oldest, _) = *bounds.lock().unwrap();
                    let answer = predict(*address).unwrap();
                    let (_, newest) = *bounds.lock().unwrap();
                    let version: usize =
                        answer.model_version.as_ref().unwrap()["d@".len()..].parse().unwrap();
                    assert!(
                        (oldest..=newest).contains(&version),
                        "{version} is not from {oldest} to {newest}"
                    );
                    assert_eq!(answer.predictions, expected[version % 2]);
                    *answered.lock().unwrap().entry(version).or_default() += 1;
                    sleep(Duration::from_millis(2));
                }
            });
        }
        for version in 2..=21 {
            bounds.lock().unwrap().1 = version;
            assert_eq!(
                deploy(workers[version % 3].1, "d", ["even", "odd"][version % 2]),
                format!("d@{version}")
            );
            bounds.lock().unwrap().0 = version;
            until(TIMEOUT, "the version answers", || {
                answered.lock().unwrap().contains_key(&version).then_some(()).ok_or("not yet".into())
            });
        }
    });
}

#[test]
fn every_task_has_one_complete_output_when_workers_and_the_leader_are_killed() {
    const QUERIES: u64 = 8_000;
    let mut cluster = DbCluster::start();
    let (_api_worker, api) = worker(&cluster);
    train(api, "model", 4_000);
    upload(api, "queries", QUERIES);
    deploy(api, "d", "model");
    let ids = cluster.dbs.map(|db| nodes(db).unwrap().swap_remove(0).id);
    let mut tasks = Vec::new();
    for _ in 0..2 {
        let leader = wait_for_voters(api, 3);
        let (victim, _) = worker(&cluster);
        until(TIMEOUT, "the victim holds a part", || {
            let unfinished: Page<TaskView> = get(api, "/v1/tasks");
            let unfinished: Vec<_> =
                unfinished.items.into_iter().filter(|task| !task.state.is_final()).collect();
            if unfinished.len() < 3 {
                tasks.push(submit(api, "d").id);
            }
            let holders: BTreeSet<_> = unfinished.iter().flat_map(|task| &task.workers).collect();
            (holders.len() == 2).then_some(()).ok_or(format!("{holders:?}"))
        });
        drop(victim);
        let leader = ids.iter().position(|id| *id == leader).unwrap();
        cluster.kill(leader);
        tasks.push(submit(api, "d").id);
        cluster.run(leader);
    }
    let expected =
        send(api, "POST", "/v1/models/d@1/predict", "text/csv", table(QUERIES).as_bytes()).unwrap();
    let expected = String::from_utf8(expected).unwrap();
    let expected =
        expected.lines().zip(0..).skip(1).map(|(prediction, row)| format!("{row},{prediction},\n"));
    let expected: String = std::iter::once("row,prediction,error\n".into()).chain(expected).collect();
    for id in tasks {
        let task: TaskView = get(api, &format!("/v1/tasks/{id}?wait=170s"));
        assert_eq!(
            (task.state, task.queries_done, task.outputs.len()),
            (TaskState::Success, QUERIES, 1),
            "{task:?}"
        );
        assert_eq!(
            get::<Page<FileView>>(api, &format!("/v1/file-versions/{}", task.outputs[0])).items.len(),
            1
        );
        let output = send(api, "GET", &format!("/v1/files/{}", task.outputs[0]), "text/plain", b"").unwrap();
        assert!(output == expected.as_bytes(), "task {id} has another output");
    }
}

#[test]
fn deployed_models_serve_without_a_quorum_and_without_any_db_node() {
    let mut cluster = DbCluster::start();
    let workers = [(); 3].map(|()| worker(&cluster));
    let api = workers[0].1;
    train(api, "model", 100);
    call::<Value>(api, "PUT", "/v1/deployments/d", json!({"model": "model", "min_workers": 1}));
    assert_eq!(get::<DeploymentView>(api, "/v1/deployments/d?wait=170s").workers.len(), 1);
    wait_for_voters(api, 3);
    // No worker has had a query yet, so the unassigned ones depend on what they have prefetched.
    for (_, address) in &workers {
        until(TIMEOUT, "the worker has prefetched the model", || {
            let page = String::from_utf8(send(*address, "GET", "/metrics", "text/plain", b"")?).unwrap();
            let bytes = page.lines().find_map(|line| line.strip_prefix("dml_worker_deployed_model_files "));
            (bytes == Some("1")).then_some(()).ok_or(format!("{bytes:?}"))
        });
    }

    cluster.kill(0);
    cluster.kill(1);
    let refused =
        send(api, "PUT", "/v1/deployments/e", "application/json", br#"{"model": "d@1"}"#).unwrap_err();
    assert!(refused.contains("no-quorum"), "{refused}");
    let expected = predict(api).unwrap().predictions;
    assert_eq!(get::<DeploymentView>(api, "/v1/deployments/d?stale=true").serving.unwrap(), "d@1");
    let (_newcomer, newcomer) = worker(&cluster);
    until(TIMEOUT, "a new worker serves", || predict(newcomer).map(drop));

    cluster.kill(2);
    let outage = Instant::now();
    // This outlasts every retry of a request to the db nodes.
    while outage.elapsed() < Duration::from_secs(12) {
        for address in workers.iter().map(|(_, address)| *address).chain([newcomer]) {
            assert_eq!(predict(address).unwrap().predictions, expected);
        }
        sleep(Duration::from_millis(200));
    }
    (0..3).for_each(|n| cluster.run(n));
    until(TIMEOUT, "the db nodes are back", || {
        http::get::<LedgerView>(api, "/v1/ledger").map(drop).map_err(|e| e.to_string())
    });
    upload(api, "queries", 10);
    assert_eq!(
        get::<TaskView>(api, &format!("/v1/tasks/{}?wait=170s", submit(api, "d").id)).state,
        TaskState::Success
    );
}

/// Keeps a backlog for each deployment, and checks that their rates are level from 30 s to 45 s from now.
#[allow(clippy::print_stdout, reason = "the rates are the result of this test")]
fn assert_rates_converge(api: SocketAddr, deployments: &[&str]) {
    let event = Instant::now();
    // The queries done by each deployment at each time. Tasks count them independently of the rates that are reported.
    let mut samples: Vec<(Duration, Vec<u64>)> = Vec::new();
    while event.elapsed() < Duration::from_secs(45) {
        let tasks = get::<Page<TaskView>>(api, "/v1/tasks?limit=1000").items;
        let views = get::<Page<DeploymentView>>(api, "/v1/deployments").items;
        let now = event.elapsed();
        let of = |name: &str| tasks.iter().filter(|task| task.deployment == name).collect::<Vec<_>>();
        let done: Vec<u64> =
            deployments.iter().map(|name| of(name).iter().map(|task| task.queries_done).sum()).collect();
        let reported: Vec<f64> = views.iter().map(|view| view.task_queries_per_second).collect();
        println!("{:2} s: spread {:.2}, rates {reported:.0?}", now.as_secs(), spread(&reported));
        if now >= Duration::from_secs(30) {
            let (_, earlier) = samples.iter().rfind(|(at, _)| now - *at >= Duration::from_secs(10)).unwrap();
            let counted: Vec<f64> =
                done.iter().zip(earlier).map(|(now, earlier)| (now - earlier) as f64).collect();
            assert!(spread(&reported) < TOLERANCE && spread(&counted) < TOLERANCE, "{counted:?}: {views:#?}");
            assert!(views.iter().all(|view| view.backlog > 0 && view.lagging.is_none()));
        }
        samples.push((now, done));
        for name in deployments {
            (of(name).iter().filter(|task| !task.state.is_final()).count()..2)
                .for_each(|_| drop(submit(api, name)));
        }
        sleep(Duration::from_secs(1));
    }
}

fn spread(rates: &[f64]) -> f64 {
    1.0 - rates.iter().copied().fold(f64::INFINITY, f64::min) / rates.iter().copied().fold(0.0, f64::max)
}

#[test]
#[ignore = "measures rates for a minute, so it runs alone"]
fn query_rates_of_two_deployments_converge() {
    let cluster = DbCluster::<3>::allocate().started();
    let [(_first, api), _second, _third] = [(); 3].map(|()| worker(&cluster));
    deploy_in_turn(api, &[("a", 2_000), ("b", 20_000)]);
}

#[test]
#[ignore = "measures rates for three minutes, so it runs alone"]
fn query_rates_stay_within_a_fifth_of_each_other() {
    let cluster = DbCluster::<3>::allocate().started();
    let [(_first, api), _second, third] = [(); 3].map(|()| worker(&cluster));
    let costs = [("a", 2_000), ("b", 20_000), ("c", 5_000), ("d", 10_000)];
    deploy_in_turn(api, &costs);
    drop(third);
    assert_rates_converge(api, &costs.map(|(name, _)| name));
}

/// Deploys models that were trained on these numbers of rows, and checks the rates after each.
fn deploy_in_turn(api: SocketAddr, costs: &[(&str, u64)]) {
    costs.iter().for_each(|(name, rows)| train(api, name, *rows));
    upload(api, "queries", 200_000);
    let names = Vec::from_iter(costs.iter().map(|(name, _)| *name));
    deploy(api, names[0], names[0]);
    submit(api, names[0]);
    for count in 2..=names.len() {
        deploy(api, names[count - 1], names[count - 1]);
        assert_rates_converge(api, &names[..count]);
    }
}

#[test]
fn a_prediction_log_has_each_row_once_after_a_stop_an_outage_and_a_kill() {
    let mut cluster = DbCluster::<1>::allocate().started();
    let (mut stopped, first) = worker(&cluster);
    train(first, "model", 100);
    let settings = json!({"model": "model", "log_predictions": true, "id_column": "id"});
    call::<Value>(first, "PUT", "/v1/deployments/d", settings);
    get::<DeploymentView>(first, "/v1/deployments/d?wait=170s");
    let query = |api: SocketAddr, id: &str| {
        let body = format!("id,a,b,c\n{id},1,2,3\n");
        send(api, "POST", "/v1/deployments/d/predict", "text/csv", body.as_bytes()).unwrap();
    };
    query(first, "a");
    stopped.terminate();
    assert!(stopped.0.wait().unwrap().success());

    let (killed, second) = worker(&cluster);
    query(second, "b");
    cluster.kill(0);
    query(second, "c");
    cluster.run(0);
    // A read flushes only its own worker, so this one sees what the others stored by themselves.
    let (_reader, third) = worker(&cluster);
    let logged = || {
        let rows: Vec<Value> = get(third, "/v1/deployments/d/log?format=json");
        String::from_iter(rows.iter().map(|row| row["id"].as_str().unwrap()))
    };
    until(TIMEOUT, "the buffered rows are stored", || {
        let ids = logged();
        (ids == "abc").then_some(()).ok_or(ids)
    });
    query(second, "d");
    drop(killed);
    let ids = logged();
    assert!(ids == "abc" || ids == "abcd", "{ids}");
}
