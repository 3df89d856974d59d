//! Operations on real processes: metrics, logs, traces, shutdown, snapshots and deployment files.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use dml_net::view::TrainingView;
use serde_json::Value;

use crate::support::{
    checks::{self, until, until_replicated},
    cluster::{self, DB, DML, DbCluster, Process, TIMEOUT, WORKER, table, upload},
    http, reserve_address,
};

fn metrics(of: SocketAddr) -> String {
    let (status, body) = http::send(of, "GET", "/metrics", "text/plain", &[], TIMEOUT).unwrap();
    assert_eq!(status, 200);
    String::from_utf8(body).unwrap()
}

/// Returns the value of a sample on a metrics page.
fn value(page: &str, sample: &str) -> f64 {
    let line = page.lines().find_map(|line| line.strip_prefix(sample)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("no {sample} in:\n{page}")).parse().unwrap()
}

/// Asserts that `promtool check metrics` has no complaint about a page.
fn assert_promtool_accepts(page: &str) {
    let mut tool = Command::new("promtool");
    tool.args(["check", "metrics"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut tool = tool.spawn().expect("promtool is installed");
    tool.stdin.take().unwrap().write_all(page.as_bytes()).unwrap();
    let output = tool.wait_with_output().unwrap();
    let complaints = [output.stdout, output.stderr].concat();
    let complaints = String::from_utf8_lossy(&complaints);
    assert!(output.status.success() && complaints.is_empty(), "promtool: {complaints}\n{page}");
}

fn train(worker: SocketAddr, dataset: &str) {
    let body =
        serde_json::json!({ "dataset": dataset, "target": "class", "models": [{ "kind": "gaussian_nb" }] });
    let view: TrainingView = http::post(worker, "/v1/trainings", body.to_string().as_bytes()).unwrap();
    wait_for_training(worker, &view);
}

fn wait_for_training(worker: SocketAddr, view: &TrainingView) {
    until(TIMEOUT, "the training ends", || {
        let view: TrainingView =
            http::get(worker, &format!("/v1/trainings/{}", view.id)).map_err(|error| error.to_string())?;
        if view.state.is_final() { Ok(()) } else { Err(format!("{:?}", view.state)) }
    });
}

#[test]
fn nodes_tell_what_they_hold_and_do() {
    let db_cluster = DbCluster::start();
    // The counts below are exact only if ownership never moves. A training starts on the node that receives it and moves
    // to a lower address once it is replicated there. That handover can overtake a result that is still being replicated,
    // and the new owner then leases the finished work unit again. So no worker qualifies until all nodes know all replicas.
    let (_api, api) = db_cluster.worker(2);
    let table = upload(api, 0, TIMEOUT).unwrap().id;
    let body = serde_json::json!({
        "dataset": "t0", "target": "class", "models": [{ "kind": "gaussian_nb" }], "requires": { "labels": ["late"] },
    });
    let training: TrainingView = http::post(api, "/v1/trainings", body.to_string().as_bytes()).unwrap();
    for db in db_cluster.dbs {
        until_replicated(TIMEOUT, db, [table, training.id], 3);
    }
    let join = db_cluster.dbs[2].to_string();
    let arguments = ["--listen", "127.0.0.1:0", "--slots", "1", "--label", "late", "--join", &join];
    let (_worker, worker) = Process::serve(WORKER, &arguments, &db_cluster.path("late.log"));
    wait_for_training(worker, &training);
    let pages = db_cluster.dbs.map(metrics);
    let sum = |sample: &str| pages.iter().map(|page| value(page, sample)).sum::<f64>();
    for page in &pages {
        assert_eq!(value(page, "dml_data"), 2.0, "the dataset and the training are on all three");
        assert_eq!(value(page, "dml_db_nodes{state=\"active\"}"), 3.0);
        assert!(value(page, "dml_disk_free_bytes") > 0.0 && value(page, "dml_blobs_bytes") > 0.0);
        assert!(value(page, "process_resident_memory_bytes") > 1e6);
    }
    assert_eq!(sum("dml_jobs_finished_total"), 4.0, "one job each to survey, prepare, fit and evaluate");
    assert!(sum("dml_leases_granted_total") >= 4.0);
    // Messages are sent in long-lived requests and are counted only when the response arrives.
    until(TIMEOUT, "sent messages are counted", || {
        let sent = value(&metrics(db_cluster.dbs[0]), "dml_letters_sent_total");
        if sent > 0.0 { Ok(()) } else { Err(format!("{sent}")) }
    });
    assert_eq!((sum("dml_merge_divergence_total"), sum("dml_data_under_replicated")), (0.0, 0.0));
    // The worker counts a work unit when its report is acknowledged, which can be after the training has finished.
    until(TIMEOUT, "the worker is idle", || {
        let busy = value(&metrics(worker), "dml_worker_busy_slots");
        if busy == 0.0 { Ok(()) } else { Err(format!("{busy} slots are busy")) }
    });
    let own = metrics(worker);
    assert_eq!(sum("dml_pieces_repeated_total"), 0.0);
    assert_eq!(value(&own, "dml_worker_pieces_total{outcome=\"done\"}"), sum("dml_pieces_done_total"));
    let uploads = "dml_requests_total{route=\"/v1/datasets\",method=\"POST\",status=\"201\"}";
    assert_eq!(value(&metrics(api), uploads), 1.0);
}

#[test]
#[ignore = "needs promtool"]
fn promtool_accepts_the_metrics() {
    let db_cluster = DbCluster::start();
    let (_worker, worker) = db_cluster.worker(0);
    upload(worker, 0, TIMEOUT).unwrap();
    train(worker, "t0");
    for node in db_cluster.dbs.into_iter().chain([worker]) {
        assert_promtool_accepts(&metrics(node));
    }
}

#[test]
fn a_request_has_the_same_trace_in_all_logs() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let start = |program: &str, name: &str, arguments: &[&str]| {
        let common = ["--listen", "127.0.0.1:0", "--log", "debug", "--log-format", "json"];
        Process::serve(program, &[&common, arguments].concat(), &path(name))
    };
    let (_db, db) = start(DB, "db.log", &["--data", path("data").to_str().unwrap()]);
    let at = db.to_string();
    let (_worker, worker) = start(WORKER, "worker.log", &["--join", &at]);
    let id = "4bf92f3577b34da6a3ce929d0e0e4736";
    // `http::send` takes only a content type, so append the extra header to it.
    let content_type = format!("text/csv\r\ntraceparent: 00-{id}-00f067aa0ba902b7-01");
    let body = table(0);
    let (status, _) =
        http::send(worker, "POST", "/v1/datasets?name=t0", &content_type, body.as_bytes(), TIMEOUT).unwrap();
    assert_eq!(status, 201);
    for (program, address) in [(DB, db), (WORKER, worker), (DB, SocketAddr::from(([127, 0, 0, 1], 1)))] {
        let check = cluster::program(program).args(["--check", "--listen", &address.to_string()]).status();
        assert_eq!(check.unwrap().success(), address.port() != 1, "whether {address} is alive");
    }
    let traced = |name: &str, id: &str| -> Vec<Value> {
        let log = std::fs::read_to_string(path(name)).unwrap();
        let lines = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        lines.filter(|line| line["span"]["trace"] == id).collect()
    };
    let routes = |name: &str| {
        let lines = traced(name, id).into_iter().filter(|line| line["message"] == "answered");
        let mut routes: Vec<String> =
            lines.map(|line| line["span"]["route"].as_str().unwrap().to_string()).collect();
        routes.dedup();
        routes
    };
    assert_eq!(routes("worker.log"), ["/v1/datasets"]);
    // The owner's quota is read before the upload, and again before its record is created.
    let isolation = "/v1/cluster/isolation";
    let quota = "/v1/space/quota";
    assert_eq!(routes("db.log"), [isolation, quota, "/v1/blobs/{digest}", isolation, quota, "/v1/ask"]);

    // A named resource may be on any db node, so the lookup goes to all of them.
    let (_other, other) = start(DB, "other.log", &["--data", path("other").to_str().unwrap(), "--join", &at]);
    until(TIMEOUT, "membership converges", || {
        let both = [db, other].map(|db| value(&metrics(db), "dml_db_nodes{state=\"active\"}"));
        if both == [2.0; 2] { Ok(()) } else { Err(format!("{both:?}")) }
    });
    let id = "0af7651916cd43dd8448eb211c80319c";
    let content_type = format!("text/csv\r\ntraceparent: 00-{id}-00f067aa0ba902b7-01");
    assert_eq!(http::send(worker, "GET", "/v1/datasets/t0", &content_type, &[], TIMEOUT).unwrap().0, 200);
    let forwarded = ["db.log", "other.log"].map(|name| {
        traced(name, id).iter().filter(|line| line["message"] == "received a forwarded request").count()
    });
    assert_eq!(forwarded.iter().filter(|count| **count > 0).count(), 1, "{forwarded:?}");
}

#[test]
fn a_collector_receives_spans_with_the_request_trace_id() {
    let collector = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("OTEL_EXPORTER_OTLP_ENDPOINT=http://{}", collector.local_addr().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let arguments = [
        &endpoint,
        "OTEL_SERVICE_NAME=store-7",
        DB,
        "--listen",
        "127.0.0.1:0",
        "--data",
        data.to_str().unwrap(),
    ];
    let (mut db, address) = Process::serve("env", &arguments, &directory.path().join("log"));
    let id = 0x4bf92f3577b34da6a3ce929d0e0e4736_u128;
    let parent = 0x00f067aa0ba902b7_u64;
    let content_type = format!("text/plain\r\ntraceparent: 00-{id:032x}-{parent:016x}-01");
    http::send(address, "GET", "/v1/node", &content_type, b"", TIMEOUT).unwrap();
    // Pending spans are flushed at shutdown.
    db.terminate();
    let (sender, accepted) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(collector.accept().unwrap().0));
    let mut stream = accepted.recv_timeout(TIMEOUT).unwrap_or_else(|_| {
        let log = std::fs::read_to_string(directory.path().join("log")).unwrap();
        panic!("no span was exported; the node's status is {:?}\n{log}", db.0.try_wait())
    });
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut request = Vec::new();
    let mut buffer = [0; 4096];
    let has = |request: &[u8], what: &[u8]| request.windows(what.len()).any(|part| part == what);
    // Protocol Buffers stores IDs as raw bytes. The service name comes first and the span's parent last.
    for what in
        [&b"POST /v1/traces "[..], b"store-7", &id.to_be_bytes(), &parent.to_be_bytes(), b"GET /v1/node"]
    {
        while !has(&request, what) {
            let count = stream.read(&mut buffer).unwrap();
            assert!(count > 0, "{what:?} is not in {}", String::from_utf8_lossy(&request));
            request.extend_from_slice(&buffer[..count]);
        }
    }
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").unwrap();
    assert!(db.0.wait().unwrap().success());
}

/// Sends an upload's headers and half of its body. Returns the stream and the rest of the body.
fn half_an_upload(worker: SocketAddr, number: usize) -> (TcpStream, String) {
    let body = table(number);
    let mut stream = TcpStream::connect(worker).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let length = body.len();
    let head = format!(
        "POST /v1/datasets?name=t{number} HTTP/1.1\r\nhost: localhost\r\ncontent-type: text/csv\r\ncontent-length: {length}\r\n\r\n"
    );
    let (first, rest) = body.split_at(length / 2);
    stream.write_all(format!("{head}{first}").as_bytes()).unwrap();
    (stream, rest.into())
}

/// Returns whether a node reports ready. A connection error counts as not ready.
fn is_ready(node: SocketAddr) -> bool {
    matches!(http::send(node, "GET", "/readyz", "text/plain", &[], TIMEOUT), Ok((200, _)))
}

#[test]
fn a_worker_drains_on_shutdown() {
    let db_cluster = DbCluster::start();
    let (mut process, worker) = db_cluster.worker(0);
    upload(worker, 0, TIMEOUT).unwrap();
    // Train enough models that the worker is busy whenever the signal arrives.
    let boosted = |n| serde_json::json!({ "kind": "gradient_boosting", "params": { "n_estimators": n } });
    let models: Vec<_> = (300..400).map(boosted).collect();
    let body = serde_json::json!({ "dataset": "t0", "target": "class", "name": "long", "models": models });
    let view: TrainingView = http::post(worker, "/v1/trainings", body.to_string().as_bytes()).unwrap();
    until(TIMEOUT, "the worker is busy", || match value(&metrics(worker), "dml_worker_busy_slots") {
        1.0 => Ok(()),
        busy => Err(format!("{busy}")),
    });
    let (mut stream, rest) = half_an_upload(worker, 1);
    let waits = std::thread::spawn(move || {
        let path = format!("/v1/trainings/{}?wait=60s", view.id);
        let response = http::send(worker, "GET", &path, "text/plain", &[], TIMEOUT).unwrap();
        (response.0, serde_json::from_slice::<TrainingView>(&response.1).unwrap())
    });
    std::thread::sleep(Duration::from_millis(300));
    let start = Instant::now();
    process.terminate();
    let (status, view) = waits.join().unwrap();
    assert_eq!((status, view.state.is_final()), (200, false), "long polls return early");
    assert!(start.elapsed() < Duration::from_secs(2), "after {:?}", start.elapsed());
    assert!(!is_ready(worker), "the worker accepts no new requests");
    stream.write_all(rest.as_bytes()).unwrap();
    let mut response = [0; 12];
    stream.read_exact(&mut response).unwrap();
    assert_eq!(&response, b"HTTP/1.1 201", "an upload in progress completes");
    assert_eq!(process.0.wait().unwrap().code(), Some(0));
    assert!(start.elapsed() < Duration::from_secs(30), "it took {:?}", start.elapsed());
    let leases: f64 = db_cluster.dbs.map(|db| value(&metrics(db), "dml_leases")).iter().sum();
    assert_eq!(leases, 0.0, "leases are released immediately");
    let lost: f64 = db_cluster.dbs.map(|db| value(&metrics(db), "dml_leases_lost_total")).iter().sum();
    assert_eq!(lost, 0.0, "no lease had to expire");
}

#[test]
fn servers_shut_down_gracefully_as_soon_as_they_announce_their_address() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let seed = reserve_address().to_string();
    for (path, [first, second]) in
        [(DB, ["--data", data.to_str().unwrap()]), (WORKER, ["--join", &seed]), (DML, ["up", "--in-memory"])]
    {
        let arguments = [first, second, "--listen", "127.0.0.1:0"];
        let (mut server, _) = Process::serve(path, &arguments, &directory.path().join("log"));
        server.terminate();
        let status = server.0.wait().unwrap();
        assert!(status.success(), "{path}: {status}");
    }
}

#[test]
fn a_db_node_shuts_down_promptly() {
    let mut db_cluster = DbCluster::start();
    let (_worker, worker) = db_cluster.worker(2);
    upload(worker, 0, TIMEOUT).unwrap();
    // By now the idle worker is long-polling the node for work.
    std::thread::sleep(Duration::from_millis(500));
    for leaver in [2, 1] {
        let start = Instant::now();
        assert_eq!(db_cluster.end(leaver).code(), Some(0));
        assert!(start.elapsed() < Duration::from_secs(3), "it took {:?}", start.elapsed());
        assert!(is_ready(worker));
        train(worker, "t0");
    }
}

#[cfg(unix)]
#[test]
fn systemd_receives_ready_and_watchdog_notifications() {
    let directory = tempfile::tempdir().unwrap();
    for (program, arguments) in [(DB, ["--data", "data"]), (WORKER, ["--slots", "1"])] {
        let path = directory.path().join("notify");
        let socket = std::os::unix::net::UnixDatagram::bind(&path).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let receive = || {
            let mut message = [0; 64];
            let count = socket.recv(&mut message).unwrap();
            String::from_utf8(message[..count].into()).unwrap()
        };
        let mut service = Command::new(program);
        service.args(["--listen", "127.0.0.1:0"]).args(arguments).current_dir(directory.path());
        let mut service = service.env("NOTIFY_SOCKET", &path).env("WATCHDOG_USEC", "300000").spawn().unwrap();
        assert_eq!([receive(), receive(), receive()], ["READY=1", "WATCHDOG=1", "WATCHDOG=1"], "{program}");
        service.kill().unwrap();
        service.wait().unwrap();
        std::fs::remove_file(path).unwrap();
    }
}

#[test]
fn a_node_with_a_nearly_full_disk_rejects_uploads() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let db = |name: &str, arguments: &[&str]| {
        let data = path(name);
        let common = ["--listen", "127.0.0.1:0", "--replication", "1", "--data", data.to_str().unwrap()];
        Process::serve(DB, &[&common, arguments].concat(), &path("log"))
    };
    // No disk has an exbibyte free.
    let (_full, full) = db("full", &["--keep-free", &(1u64 << 40).to_string()]);
    let join = full.to_string();
    let (_worker, worker) =
        Process::serve(WORKER, &["--listen", "127.0.0.1:0", "--join", &join], &path("log"));
    until(TIMEOUT, "the worker is ready", || if is_ready(worker) { Ok(()) } else { Err("not yet".into()) });
    let refused = upload(worker, 0, TIMEOUT).unwrap_err();
    assert!(refused.starts_with("507") && refused.contains("disk-full"), "{refused}");
    assert!(refused.contains("must be kept free"), "{refused}");
    assert_eq!(value(&metrics(full), "dml_disk_full"), 1.0);

    // A second node accepts the uploads that the first rejects.
    let (_other, other) = db("other", &["--join", &join]);
    until(TIMEOUT, "both disks are reported", || {
        let nodes = checks::nodes(worker).map_err(|error| error.to_string())?;
        let disks: Vec<_> = nodes.iter().filter_map(|node| node.disk).collect();
        match disks.iter().filter(|disk| disk.full).count() {
            1 if disks.len() == 2 => Ok(()),
            _ => Err(format!("{nodes:?}")),
        }
    });
    assert_eq!(value(&metrics(other), "dml_disk_full"), 0.0);
    until(TIMEOUT, "an upload is accepted", || upload(worker, 0, TIMEOUT).map(drop));
    train(worker, "t0");
    let output = cluster::program(DML).args(["--cluster", &worker.to_string(), "cluster"]).output().unwrap();
    let table = String::from_utf8(output.stdout).unwrap();
    assert!(table.contains("full ("), "{table}");
}

/// Runs `dml --json` and parses its output.
fn dml(arguments: &[&str]) -> Value {
    let output = cluster::program(DML).arg("--json").args(arguments).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn snapshots_restore_across_cluster_sizes() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_string();
    let old = path("old");
    let backup = path("backup");
    let data = |file: &str| format!("{}/data/{file}", env!("CARGO_MANIFEST_DIR"));
    let from_old = |arguments: &[&str]| dml(&[&["--data", &old], arguments].concat());
    // The first model is not the best one, which checks that a restore keeps the requested model order.
    let train = ["--target", "species", "--model", "decision_tree", "--model", "logistic", "--name", "p"];
    let penguins = from_old(&[&["train", &data("penguins.csv")], &train[..]].concat());
    let train = ["--target", "price", "--model", "ridge:alpha=3", "--model", "ridge", "--folds", "3"];
    let houses = from_old(&[&["train", &data("houses.csv")], &train[..]].concat());
    let tune = ["--target", "price", "--trials", "6", "--kind", "ridge", "--param", "alpha=log:0.1..10"];
    let study = from_old(&[&["tune", &data("houses.csv")], &tune[..]].concat());
    let taken = from_old(&["snapshot", &backup]);
    assert_eq!(
        (&taken["datasets"], &taken["trainings"], &taken["studies"], &taken["models"]),
        (&2.into(), &3.into(), &1.into(), &5.into())
    );
    assert_eq!(from_old(&["snapshot", &backup]), taken, "taking a snapshot is idempotent");

    let mut db_cluster = DbCluster::start();
    let (_worker, worker) = db_cluster.worker(0);
    let worker = worker.to_string();
    let to_new = |arguments: &[&str]| dml(&[&["--cluster", &worker], arguments].concat());
    for _ in 0..2 {
        let restored = to_new(&["restore", &backup]);
        assert_eq!(restored["models_as_they_were"], 5, "{restored}");
    }
    let again = to_new(&["study", "show", "houses-price-tuned"]);
    assert_eq!((&again["id"], &again["leaders"]), (&study["id"], &study["leaders"]));
    for (before, name) in [(&penguins, "p"), (&houses, "houses-price")] {
        let after = to_new(&["training", "show", name]);
        assert_eq!((&after["id"], &after["dataset"]), (&before["id"], &before["dataset"]), "{name}");
        assert_eq!(after["best"], before["best"], "{name}");
        let routing = to_new(&["explain", name]);
        assert!(routing.to_string().contains("\"copies\":3"), "{routing}");
    }
    let theirs = path("theirs");
    assert_eq!(to_new(&["snapshot", &theirs])["models"], 5);
    db_cluster.kill(2);
    until(TIMEOUT, "the snapshot lists the unreachable db node", || {
        let taken = to_new(&["snapshot", &theirs]);
        let silent = taken["silent_db_nodes"].as_array().unwrap().len();
        if (silent, &taken["models"]) == (1, &5.into()) { Ok(()) } else { Err(taken.to_string()) }
    });
    let restored = dml(&["--data", &path("one"), "restore", &theirs]);
    assert_eq!(
        (&restored["trainings"], &restored["models_as_they_were"]),
        (&3.into(), &5.into()),
        "{restored}"
    );

    let model = &penguins["models"][0];
    let file =
        std::fs::read(path(&format!("backup/models/{}.dml", model["digest"].as_str().unwrap()))).unwrap();
    assert_eq!(
        dml_core::Digest::of(&file).to_string(),
        model["digest"],
        "the model itself is in the snapshot"
    );

    let refused = |directory: &str| {
        let output =
            cluster::program(DML).args(["--data", &path("none"), "restore", directory]).output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    let (code, message) = refused(&path("nowhere"));
    assert!(code == Some(3) && message.contains("`dml snapshot`"), "{code:?} {message}");
    assert_eq!(dml(&["snapshot", &backup, "--verify"])["models"], 5);
    std::fs::write(path("backup/snapshot.json"), "{").unwrap();
    let (code, message) = refused(&backup);
    assert!(code == Some(4) && message.contains("snapshot.json is invalid"), "{message}");
}

#[test]
fn a_db_node_logs_that_it_cannot_join() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let data = path("data");
    let log = path("db.log");
    let arguments = ["--listen", "127.0.0.1:0", "--data", data.to_str().unwrap(), "--join", "127.0.0.1:1"];
    let (_db, _) = Process::serve(DB, &arguments, &log);
    until(TIMEOUT, "the failure is logged", || match std::fs::read_to_string(&log).unwrap() {
        log if log.contains("no other db node is reachable") && log.contains("127.0.0.1:1") => Ok(()),
        log => Err(log),
    });
}

#[test]
fn a_snapshot_repairs_itself_and_a_restore_keeps_existing_names() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_string();
    let here = path("here");
    let backup = path("backup");
    let at = |place: &str, arguments: &[&str]| dml(&[&["--data", place], arguments].concat());
    let add = |n: usize, name: &str| {
        std::fs::write(path("table.csv"), table(n)).unwrap();
        at(&here, &["dataset", "add", &path("table.csv"), "--name", name])["id"].as_str().unwrap().to_string()
    };
    let first = add(0, "first");
    at(&here, &["snapshot", &backup]);
    let file = std::fs::read_dir(path("backup/tables")).unwrap().next().unwrap().unwrap().path();
    let second = add(1, "second");
    let damage = || {
        let mut bytes = std::fs::read(&file).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        std::fs::write(&file, bytes).unwrap();
    };
    at(&here, &["snapshot", &backup]);
    damage();
    for (option, code, text) in
        [("--json", 4, "(dataset first)"), ("--skip-damaged", 1, "not restored: dataset first")]
    {
        let partly = cluster::program(DML)
            .args(["--data", &path("partly"), "restore", &backup, option])
            .output()
            .unwrap();
        let message = String::from_utf8([partly.stdout, partly.stderr].concat()).unwrap();
        assert!(partly.status.code() == Some(code) && message.contains(text), "{message}");
    }
    assert_eq!(
        at(&path("partly"), &["dataset", "show", "second"])["id"],
        *second,
        "the intact dataset is restored"
    );

    at(&here, &["dataset", "rm", "second"]);
    let newer = add(2, "first");
    at(&here, &["dataset", "rm", &newer]);
    at(&here, &["snapshot", &backup, "--prune"]);
    let restored = at(&path("other"), &["restore", &backup]);
    assert_eq!(restored["datasets"], 1, "the corrupt file is repaired and the deleted dataset is pruned");

    // A snapshot of another cluster, or of one that lost its disks, removes nothing.
    at(&path("another"), &["dataset", "add", &path("table.csv"), "--name", "first"]);
    at(&path("another"), &["snapshot", &backup]);
    at(&path("empty"), &["snapshot", &backup]);
    assert_eq!(at(&path("both"), &["restore", &backup])["datasets"], 2);
    at(&here, &["snapshot", &backup, "--prune"]);

    let newer = add(2, "first");
    at(&here, &["restore", &backup]);
    let called = |name: &str| at(&here, &["dataset", "show", name])["id"].clone();
    assert_eq!((called("first"), called("first-restored")), (newer.into(), first.into()));
}

#[test]
fn deployment_files_use_only_known_environment_variables() {
    let deploy = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy");
    let known: String = [DB, WORKER, DML].iter().map(|path| help(path)).collect();
    let configures_test_scripts = |name: &str| name == "DML_BIN" || name.starts_with("DML_TEST_");
    let mut files = vec![];
    let mut directories = vec![deploy];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() { &mut directories } else { &mut files }.push(path);
        }
    }
    let mut names = 0;
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        let words = text.split(|c: char| !c.is_ascii_uppercase() && c != '_');
        for name in words.filter(|word| word.starts_with("DML_") && !configures_test_scripts(word)) {
            assert!(
                known.contains(&format!("[env: {name}]")),
                "no program knows {name} in {}",
                file.display()
            );
            names += 1;
        }
    }
    assert!(names > 10, "there are {names}");
}

fn help(program: &str) -> String {
    let output = cluster::program(program).arg("--help").output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}
