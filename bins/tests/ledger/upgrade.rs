//! A rolling upgrade from each release under load, with that release's own programs.

mod from_0_4_0;
#[cfg(unix)]
mod shared_cluster;
mod snapshots;

use std::{
    net::SocketAddr,
    sync::{
        RwLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use dml_compute::table::{Limits, OutputFormat, read_rows};
use dml_core::{
    Body, FeatureLevel, JobRequirements,
    node::{Request, Response},
    record::Metadata,
};
use dml_net::view::{LedgerView, TrainingView};
use serde_json::{Value, json};

use super::{Acknowledged, TIMEOUT, request, wait_for_voters};
use crate::support::{
    checks::{ask, nodes, routing, until},
    cluster::{DB, DML, DbCluster, Process, WORKER, program, read_back, responds_ok, table, upload},
    http,
};

/// Returns the path of a release's program.
fn released(version: &str, program: &str) -> String {
    format!("{}/{version}/{program}", std::env::var("DML_RELEASES").unwrap())
}

/// Uploads table `number`, trains a model on it and predicts with that. No step may fail.
fn use_cluster(worker: SocketAddr, number: usize) {
    upload(worker, number, TIMEOUT).unwrap();
    let name = format!("m{number}");
    let training = json!({ "dataset": format!("t{number}"), "target": "class", "name": name, "models": [{ "kind": "logistic" }] });
    let body = training.to_string();
    let (status, body) =
        http::send(worker, "POST", "/v1/trainings", "application/json", body.as_bytes(), TIMEOUT).unwrap();
    assert_eq!(status, 202, "training {number}: {}", String::from_utf8_lossy(&body));
    let finished = request(worker, "GET", &format!("/v1/trainings/{name}?wait=80s"), b"").unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&finished).unwrap()["state"], "succeeded");
    predict(worker, &name, number);
}

/// Requests a training that needs recipe 2, and returns the status of the response.
fn request_effort(worker: SocketAddr) -> u16 {
    let training = json!({ "dataset": "t0", "target": "class", "name": "selected", "effort": "default" });
    http::send(worker, "POST", "/v1/trainings", "application/json", training.to_string().as_bytes(), TIMEOUT)
        .unwrap()
        .0
}

/// Applies a workflow that needs level 4, and returns the status and the body of the response.
fn request_retraining(worker: SocketAddr) -> (u16, String) {
    let workflow = json!({"source": "name = 'current'\ntrigger.decay = 'pay'\nsteps.one.set.value = 1"});
    let (status, body) = http::send(
        worker,
        "POST",
        "/v1/workflows",
        "application/json",
        workflow.to_string().as_bytes(),
        TIMEOUT,
    )
    .unwrap();
    (status, String::from_utf8_lossy(&body).into())
}

/// Stores a feature set with the current CLI, or returns its error message.
fn put_feature_set(worker: SocketAddr, query: &str) -> Result<(), String> {
    let url = format!("http://{worker}");
    let arguments = ["--cluster", url.as_str(), "features", "put", "f", query, "--example", "t0"];
    let output = program(DML).args(arguments).output().unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into()) }
}

/// Saves a cluster with the current CLI, and checks that a restored copy predicts the same.
fn copy_by_snapshot(worker: SocketAddr) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("rows.csv"), table(0)).unwrap();
    let dml = |line: &str| {
        let output = program(DML).args(line.split(' ')).current_dir(&directory).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    };
    for _ in 0..2 {
        dml(&format!("--cluster http://{worker} snapshot backup"));
    }
    dml("--data copy restore backup");
    assert_eq!(dml("--data copy predict m0 rows.csv -o -"), predict(worker, "m0", 0));
}

fn predict(worker: SocketAddr, model: &str, number: usize) -> Vec<u8> {
    let path = format!("/v1/models/{model}/predict");
    let (status, body) =
        http::send(worker, "POST", &path, "text/csv", table(number).as_bytes(), TIMEOUT).unwrap();
    assert_eq!(status, 200, "{}", String::from_utf8_lossy(&body));
    body
}

/// The two workers of a cluster that is being upgraded, and the file versions written so far.
struct MixedCluster {
    old_api: SocketAddr,
    new_api: SocketAddr,
    acknowledged: Acknowledged,
}

#[test]
#[ignore = "needs the programs of the release: run tests/upgrade/run.sh"]
fn from_0_1_0() {
    // The ledger needs all db nodes to be upgraded, and recipe 2 also all workers.
    upgrade("0.1.0", |MixedCluster { new_api, acknowledged, .. }, upgraded| {
        if upgraded < 3 {
            let refusal = acknowledged.put(*new_api, "too early".into()).unwrap_err();
            assert!(refusal.contains("upgrade-incomplete"), "with {upgraded} nodes upgraded: {refusal}");
        }
        assert_eq!(request_effort(*new_api), 503, "with {upgraded} nodes upgraded");
    });
}

#[test]
#[ignore = "needs the programs of the release: run tests/upgrade/run.sh"]
fn from_0_2_0() {
    // Files, the registry, deployments and workflows work throughout, through workers of either version.
    upgrade("0.2.0", |MixedCluster { old_api, new_api, acknowledged }, upgraded| {
        if upgraded == 0 {
            send(*old_api, "POST", "/v1/registry/early/versions", &json!({"model": "m0"}));
            send(*old_api, "PUT", "/v1/deployments/early", &json!({"model": "early@1"}));
            send(
                *old_api,
                "POST",
                "/v1/workflows",
                &json!({"source": "name = 'early'\ntrigger.cron = '0 0 29 2 *'\nsteps.one.set.value = 1"}),
            );
            request(*old_api, "GET", "/v1/deployments/early?wait=80s", b"").unwrap();
        }
        wait_for_voters(*new_api, 3);
        let logged = br#"{"model": "early@1", "log_predictions": true}"#;
        let refused =
            http::send(*new_api, "PUT", "/v1/deployments/early", "application/json", logged, TIMEOUT);
        assert_eq!(refused.unwrap().0, 503);
        let deployed = if upgraded == 0 { "early@1" } else { "copy@1" };
        let withdrawal = json!({"model": deployed}).to_string();
        let refused = http::send(
            *new_api,
            "POST",
            "/v1/deployments/early/withdraw",
            "application/json",
            withdrawal.as_bytes(),
            TIMEOUT,
        );
        assert_eq!(refused.unwrap().0, 503);
        let strict = br#"{"model": "early@1", "strict_inputs": true}"#;
        let refused =
            http::send(*new_api, "PUT", "/v1/deployments/early", "application/json", strict, TIMEOUT);
        assert_eq!(refused.unwrap().0, 503);
        let booster = include_bytes!("../../../dml-compute/src/import/fixtures/mlflow/model.lgb");
        let imported = http::send(
            *new_api,
            "POST",
            "/v1/registry/brought/versions",
            "application/octet-stream",
            booster,
            TIMEOUT,
        );
        assert_eq!(imported.unwrap().0, 503);
        let quota =
            http::send(*new_api, "PUT", "/v1/quotas/hr", "application/json", br#"{"storage": 1}"#, TIMEOUT);
        assert_eq!(quota.unwrap().0, 503);
        let path = "/v1/workflows/early/backfill";
        let backfill = send(*new_api, "POST", path, &json!({"from": "2024-01-01"}));
        assert_eq!(backfill["runs"][0]["existed"], upgraded > 0);
        let rerun = br#"{"from": "2024-01-01", "rerun": true}"#;
        assert_eq!(http::send(*new_api, "POST", path, "application/json", rerun, TIMEOUT).unwrap().0, 503);
        let post = |path: &str, body: Value| {
            http::send(*new_api, "POST", path, "application/json", body.to_string().as_bytes(), TIMEOUT)
                .unwrap()
                .0
        };
        assert_eq!(post("/v1/prune", json!({"older_than": "0s"})), 503);
        if upgraded < 3 {
            let source = "name = 'tidy'\ncleanup = true\nsteps.one.set.value = 1";
            assert_eq!(post("/v1/workflows", json!({"source": source})), 503);
        }
        let no_rows = read_rows(&b"x\n1\n"[..], &Limits::default()).unwrap().slice(0, 0);
        let no_rows = OutputFormat::Arrow.encode(&no_rows).unwrap();
        let refused =
            http::send(*new_api, "POST", "/v1/datasets", OutputFormat::Arrow.media_type(), &no_rows, TIMEOUT);
        assert_eq!(refused.unwrap().0, 503);
        // The release stored no contract, so it is derived from the model file.
        send(*new_api, "POST", "/v1/registry/copy/versions", &json!({"model": "m0"}));
        let compared = send(*new_api, "PUT", "/v1/deployments/early", &json!({"model": "copy@1"}));
        assert_eq!(compared["notes"], Value::Null);
        for api in [*old_api, *new_api] {
            acknowledged.put(api, format!("through {api} with {upgraded} nodes upgraded")).unwrap();
            acknowledged.verify(api);
            put_feature_set(api, "select ln(x + 1) as x from input").unwrap();
            let refusal = put_feature_set(api, "select lower(class) as x from input").unwrap_err();
            assert!(refusal.contains("feature level 3"), "{refusal}");
            let rows = json!({"rows": [{"x": 3, "n": 0}]});
            let served = send(api, "POST", "/v1/deployments/early/predict", &rows);
            assert_eq!(
                served["predictions"],
                send(api, "POST", "/v1/models/m0/predict", &rows)["predictions"]
            );
            let run = send(api, "POST", "/v1/runs", &json!({"workflow": "early"}));
            let run = request(api, "GET", &format!("/v1/runs/{}?wait=80s", run["id"].as_str().unwrap()), b"");
            assert_eq!(serde_json::from_slice::<Value>(&run.unwrap()).unwrap()["state"], "succeeded");
        }
    });
}

#[test]
#[ignore = "needs the programs of the release: run tests/upgrade/run.sh"]
fn from_0_3_0() {
    // The features of level 3 work throughout, and each worker uses what the other has stored.
    upgrade("0.3.0", |MixedCluster { old_api, new_api, acknowledged }, upgraded| {
        // The first write starts the ledger.
        until(TIMEOUT, "the ledger accepts writes", || {
            acknowledged.put(*old_api, format!("start-{upgraded}")).map(drop)
        });
        wait_for_voters(*new_api, 3);
        until(TIMEOUT, "the cluster has level 3", || {
            let view: Value = http::get(*old_api, "/v1/cluster/level").map_err(|error| error.to_string())?;
            if view["level"] == 3 { Ok(()) } else { Err(view.to_string()) }
        });
        let (status, refusal) = request_retraining(*new_api);
        assert!(status == 503 && refusal.contains("upgrade-incomplete"), "{upgraded} upgraded: {refusal}");
        for (index, [writer, reader]) in [[*old_api, *new_api], [*new_api, *old_api]].into_iter().enumerate()
        {
            let name = format!("step-{upgraded}-{index}");
            acknowledged.put(writer, name.clone()).unwrap();
            acknowledged.verify(reader);
            put_feature_set(writer, "select lower(class) as x from input").unwrap();
            send(writer, "PUT", "/v1/quotas/hr", &json!({"storage": 1 + upgraded}));

            let booster = include_bytes!("../../../dml-compute/src/import/fixtures/mlflow/model.lgb");
            request(writer, "POST", &format!("/v1/registry/imported-{name}/versions"), booster).unwrap();
            request(reader, "GET", &format!("/v1/models/imported-{name}@1/download"), b"").unwrap();

            let deployment = format!("/v1/deployments/{name}");
            send(writer, "POST", &format!("/v1/registry/{name}/versions"), &json!({"model": "m0"}));
            let logged =
                json!({"model": format!("{name}@1"), "log_predictions": true, "strict_inputs": true});
            send(writer, "PUT", &deployment, &logged);
            request(reader, "GET", &format!("{deployment}?wait=80s"), b"").unwrap();
            let rows = json!({"rows": [{"x": 3, "n": 0}]});
            let served = send(reader, "POST", &format!("{deployment}/predict"), &rows);
            let direct = send(writer, "POST", "/v1/models/m0/predict", &rows);
            assert_eq!(served["predictions"][0]["prediction"], direct["predictions"][0]["prediction"]);
            until(TIMEOUT, "the prediction is logged", || {
                let quality = request(writer, "GET", &format!("{deployment}/quality"), b"")?;
                let quality: Value = serde_json::from_slice(&quality).unwrap();
                if quality["versions"][0]["predictions"] == 1 { Ok(()) } else { Err(quality.to_string()) }
            });

            let source = format!("name = '{name}'\ncleanup = true\nsteps.one.set.value = 1");
            send(writer, "POST", "/v1/workflows", &json!({"source": source}));
            let run = send(reader, "POST", "/v1/runs", &json!({"workflow": name}));
            let run =
                request(reader, "GET", &format!("/v1/runs/{}?wait=80s", run["id"].as_str().unwrap()), b"");
            assert_eq!(serde_json::from_slice::<Value>(&run.unwrap()).unwrap()["state"], "succeeded");
        }
    });
}

fn send(worker: SocketAddr, method: &str, path: &str, body: &Value) -> Value {
    let (status, body) =
        http::send(worker, method, path, "application/json", body.to_string().as_bytes(), TIMEOUT).unwrap();
    assert!(status < 300, "{method} {path}: {}", String::from_utf8_lossy(&body));
    serde_json::from_slice(&body).unwrap()
}

/// Upgrades three db nodes one at a time, and then a worker. Before each of these steps, calls `check` with the number
/// of upgraded db nodes.
fn upgrade(version: &str, check: impl Fn(&MixedCluster, usize)) {
    let release = format!("{}/{version}", std::env::var("DML_RELEASES").unwrap());
    let mut cluster = DbCluster::<3>::allocate();
    (0..3).for_each(|n| cluster.run_program(&format!("{release}/db"), n));
    cluster.wait_for_membership();
    let join = cluster.dbs.map(|db| db.to_string()).join(",");
    let log = cluster.path("worker.log");
    let start_worker = |path: &str| {
        let (process, address) =
            Process::serve(path, &["--listen", "127.0.0.1:0", "--slots", "1", "--join", &join], &log);
        until(TIMEOUT, "the worker is ready", || responds_ok(address, "/readyz"));
        (process, address)
    };
    let (mut old_worker, old_api) = start_worker(&format!("{release}/worker"));
    let (_new_worker, new_api) = start_worker(WORKER);
    // Clients hold the lock while they use a worker, so taking it drains the old one as a load balancer would.
    let workers = RwLock::new(vec![old_api, new_api]);
    let done = AtomicUsize::new(0);
    let is_stopped = AtomicBool::new(false);
    let mixed = MixedCluster { old_api, new_api, acknowledged: Acknowledged::default() };
    let acknowledged = &mixed.acknowledged;
    let wait_for_load = || {
        let wanted = done.load(Ordering::Relaxed) + 4;
        until(TIMEOUT, "the load continues", || {
            (done.load(Ordering::Relaxed) >= wanted).then_some(()).ok_or("stalled".into())
        });
    };
    std::thread::scope(|scope| {
        let _stop = super::StopOnDrop(&is_stopped);
        scope.spawn(|| {
            while !is_stopped.load(Ordering::Relaxed) {
                let workers = workers.read().unwrap();
                let number = done.load(Ordering::Relaxed);
                use_cluster(workers[number % workers.len()], number);
                done.fetch_add(1, Ordering::Relaxed);
            }
        });
        for n in 0..3 {
            wait_for_load();
            check(&mixed, n);
            if n == 0 {
                copy_by_snapshot(old_api);
            }
            assert!(cluster.end(n).success());
            cluster.run(n);
            cluster.wait_for_membership();
        }
        until(TIMEOUT, "the ledger accepts writes", || acknowledged.put(new_api, "first".into()).map(drop));
        wait_for_voters(new_api, 3);
        // The old worker keeps working beside the ledger, and does not mistake content for datasets.
        wait_for_load();
        let datasets: Value = http::get(old_api, "/v1/datasets?limit=1000").unwrap();
        assert!(
            datasets["items"].as_array().unwrap().iter().all(|dataset| dataset["rows"] == 60),
            "{datasets}"
        );
        check(&mixed, 3);
        workers.write().unwrap().remove(0);
        old_worker.terminate();
        assert!(old_worker.0.wait().unwrap().success());
        wait_for_load();
    });
    until(TIMEOUT, "format 2 is accepted", || {
        put_feature_set(new_api, "select lower(class) as x from input")
    });
    until(TIMEOUT, "level 4 is accepted", || {
        let (status, body) = request_retraining(new_api);
        if status < 300 { Ok(()) } else { Err(body) }
    });
    until(TIMEOUT, "the cluster has level 5", || {
        let view: Value = http::get(new_api, "/v1/cluster/level").map_err(|error| error.to_string())?;
        if view["level"] == 5 { Ok(()) } else { Err(view.to_string()) }
    });
    assert_eq!(request_effort(new_api), 202);
    let selected: Value =
        serde_json::from_slice(&request(new_api, "GET", "/v1/trainings/selected?wait=80s", b"").unwrap())
            .unwrap();
    assert_eq!((&selected["state"], &selected["recipe"]), (&json!("succeeded"), &json!(5)));
    acknowledged.verify(new_api);
    (0..done.into_inner()).for_each(|number| read_back(new_api, number).unwrap());
    let _: Value = http::post(new_api, "/v1/registry/class/versions", br#"{"model": "m0"}"#).unwrap();
    assert_eq!(predict(new_api, "class@1", 0), predict(new_api, "m0", 0));
}

#[test]
#[ignore = "needs the programs of the release: run tests/upgrade/run.sh"]
fn before_the_barrier_release_0_3_0_takes_snapshots_and_can_return() {
    let release = format!("{}/0.3.0", std::env::var("DML_RELEASES").unwrap());
    let [old_db, old_dml] = ["db", "dml"].map(|name| format!("{release}/{name}"));
    let mut cluster = DbCluster::<3>::allocate();
    (0..3).for_each(|n| cluster.run_program(if n < 2 { DB } else { &old_db }, n));
    cluster.wait_for_membership();
    let (_worker, api) = cluster.worker(0);
    let acknowledged = Acknowledged::default();
    until(TIMEOUT, "the ledger accepts writes", || acknowledged.put(api, "mixed".into()).map(drop));
    wait_for_voters(api, 3);
    use_cluster(api, 0);
    send(api, "POST", "/v1/registry/m/versions", &json!({"model": "m0"}));

    let directory = tempfile::tempdir().unwrap();
    for (n, writer) in [old_dml.as_str(), DML].into_iter().enumerate() {
        let save = format!("--cluster http://{api} snapshot backup{n}");
        let restore = format!("--data copy{n} restore backup{n}");
        for (path, line) in [(writer, save), (old_dml.as_str(), restore)] {
            let output = program(path).args(line.split(' ')).current_dir(&directory).output().unwrap();
            assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        }
    }

    for n in 0..2 {
        assert!(cluster.end(n).success());
        cluster.run_program(&old_db, n);
        cluster.wait_for_membership();
    }
    until(TIMEOUT, "the ledger accepts writes", || acknowledged.put(api, "returned".into()).map(drop));
    acknowledged.verify(api);
    assert_eq!(predict(api, "m@1", 0), predict(api, "m0", 0));
}

#[test]
#[ignore = "needs the programs of the release: run tests/upgrade/run.sh"]
fn nodes_of_0_2_0_that_return_after_the_level_has_risen_do_no_harm() {
    return_after_the_barrier("0.2.0", 2);
}

#[test]
#[ignore = "needs the programs of the release: run tests/upgrade/run.sh"]
fn nodes_of_0_3_0_that_return_after_the_level_has_risen_do_no_harm() {
    return_after_the_barrier("0.3.0", 3);
}

#[test]
#[ignore = "needs the programs of the release: run tests/upgrade/run.sh"]
fn nodes_of_0_4_0_that_return_after_the_level_has_risen_do_no_harm() {
    return_after_the_barrier("0.4.0", 4);
}

fn return_after_the_barrier(version: &str, old_level: u32) {
    let release = format!("{}/{version}", std::env::var("DML_RELEASES").unwrap());
    let old_db = format!("{release}/db");
    // The last node owns whatever it holds, so it is the one that would delete content and create jobs.
    let mut cluster = DbCluster::<4>::allocate();
    (0..4).for_each(|n| cluster.run_program(if n < 3 { DB } else { &old_db }, n));
    cluster.wait_for_membership();
    let old_id = nodes(cluster.dbs[3]).unwrap().swap_remove(0).id;
    let (new_worker, api) = cluster.worker(0);
    let acknowledged = Acknowledged::default();
    until(TIMEOUT, "the ledger accepts writes", || acknowledged.put(api, "before".into()).map(drop));
    use_cluster(api, 0);
    let expect_level = |api, level: u32, held_back_by: Value| {
        let expected = json!({"level": level, "latest": 5, "ledger": level, "held_back_by": held_back_by});
        until(Duration::from_secs(400), "the level is as expected", || {
            let view: Value = http::get(api, "/v1/cluster/level").map_err(|error| error.to_string())?;
            if view == expected { Ok(()) } else { Err(view.to_string()) }
        });
    };
    expect_level(api, old_level, json!([{"node": old_id, "level": old_level}]));
    cluster.kill(3);
    let before_barrier: LedgerView = http::get(api, "/v1/ledger").unwrap();
    expect_level(api, old_level, json!([{"node": old_id, "level": null}]));
    // The level rises once the ledger has dropped the absent member.
    expect_level(api, 5, json!([]));
    acknowledged.put(api, "after".into()).unwrap();
    send(api, "POST", "/v1/registry/m/versions", &json!({"model": "m0"}));
    let id = http::get::<TrainingView>(api, "/v1/trainings/m0").unwrap().id;
    let predictions = predict(api, "m0", 0);
    drop(new_worker);

    cluster.run_program(&old_db, 3);
    cluster.wait_for_membership();
    let arguments = ["--listen", "127.0.0.1:0", "--join", &cluster.dbs[3].to_string()];
    let (_old_worker, old_api) =
        Process::serve(&format!("{release}/worker"), &arguments, &cluster.path("old.log"));
    until(TIMEOUT, "the old worker writes", || acknowledged.put(old_api, "returned".into()).map(drop));
    let Ok(Response::Family { mut entries, .. }) =
        ask(cluster.dbs[0], &Request::Watch { id, seen: 0, wait_ms: 0 })
    else {
        panic!("no training")
    };
    let mut later = entries.swap_remove(0).record.body.unwrap().into_training().unwrap();
    later.spec.seed += 1;
    let later_id = later.spec.id();
    let mut requirements = JobRequirements::default();
    requirements.declared.level = Some(FeatureLevel::new(old_level + 1));
    ask(
        cluster.dbs[0],
        &Request::Create {
            body: Body::Training(later),
            name: Some(Metadata::requirements_name(&requirements)),
        },
    )
    .unwrap();
    // The old worker takes the work of its own level, although it came later, and leaves the other.
    use_cluster(old_api, 1);
    let waiting: Value = http::get(old_api, &format!("/v1/trainings/{later_id}")).unwrap();
    assert_eq!(waiting["progress"], 0.0);
    assert!(
        routing(old_api, &later_id.to_string()).unwrap().holders.iter().all(|holder| holder.node != old_id)
    );

    let (_new_worker, api) = cluster.worker(3);
    let finished = request(api, "GET", &format!("/v1/trainings/{later_id}?wait=80s"), b"").unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&finished).unwrap()["state"], "succeeded");
    assert_eq!(predict(api, "m@1", 0), predictions);
    acknowledged.verify(api);
    let metrics = String::from_utf8(request(cluster.dbs[3], "GET", "/metrics", b"").unwrap()).unwrap();
    // It may be further behind, because a replica stores its applied position only periodically.
    let applied = metrics.lines().find_map(|line| line.strip_prefix("dml_ledger_applied_index ")).unwrap();
    assert!(
        applied.parse::<u64>().unwrap() <= before_barrier.index,
        "the old replica has received entries since it was killed: {metrics}"
    );

    // The old program also refuses a data directory that has the barrier.
    cluster.kill(0);
    cluster.run_program(&old_db, 0);
    assert!(!cluster.processes[0].take().unwrap().0.wait().unwrap().success());
    assert!(cluster.log(0).contains("use a newer program"));
}

#[test]
#[ignore = "needs the programs of the release: run tests/upgrade/run.sh"]
fn an_earlier_worker_refuses_a_deployment_token() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_string();
    assert!(program(DML).args(["cert", "init", "--out", &path("")]).output().unwrap().status.success());
    let serve = |executable: &str, log: &str, option: &str, value: &str| {
        let key = path("cluster.pem");
        let arguments = ["--identity", &key, "--listen", "127.0.0.1:0", option, value];
        Process::serve(executable, &arguments, &directory.path().join(log))
    };
    let dml = |worker: SocketAddr, arguments: &str| {
        let mut command = program(DML);
        command.current_dir(directory.path()).args(["--cluster", &format!("https://{worker}")]);
        let output = command.args(arguments.split_whitespace()).output().unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    };
    let (_db, db) = serve(DB, "db.log", "--data", &path("db"));
    let (_new, new) = serve(WORKER, "new.log", "--join", &db.to_string());
    until(TIMEOUT, "the worker is ready", || dml(new, "--identity admin.pem token ls").map(drop));
    let reader = dml(new, "--identity admin.pem token add reader --scope read").unwrap();
    let limited = dml(new, "--identity admin.pem token add shop --deployment pay").unwrap();

    let release = format!("{}/0.2.0/worker", std::env::var("DML_RELEASES").unwrap());
    let (_old, old) = serve(&release, "old.log", "--join", &db.to_string());
    let list = |token: &str| dml(old, &format!("--ca ca.pem --token {token} dataset ls")).map(drop);
    until(TIMEOUT, "the earlier worker accepts a read token", || list(&reader));
    assert!(list(&limited).unwrap_err().contains("this token is unknown"));
}
