//! Faults and operations on three db node processes: corrupt blobs and files, full or hanging disks,
//! malformed internal requests, graceful shutdown and scaling up.

mod disks;

use std::{
    fs,
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    path::Path,
    process::{Command, Stdio},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use dml_core::{
    Body, Digest, RecordKind, Scope, Token,
    node::{Request, Response},
};
use dml_net::{
    transport::handshake::{ClusterId, Origin},
    view::{RoutingView, TrainingView},
};

use crate::support::{
    checks::{ask, membership_converged, nodes, replica_count, until, until_replicated, verify_replicas},
    cluster::{
        DB, DML, DbCluster, Process, TIMEOUT, WORKER, chunks, program, read_back, responds_ok, upload,
    },
    eprint_uncaptured, http,
};

/// Lock that allows one cluster at a time, because concurrent clusters would disturb each other's timing.
static CLUSTER_LOCK: Mutex<()> = Mutex::new(());

fn lock_cluster() -> MutexGuard<'static, ()> {
    CLUSTER_LOCK.lock().unwrap_or_else(PoisonError::into_inner)
}

fn get(from: SocketAddr, path: &str) -> (u16, Vec<u8>) {
    http::send(from, "GET", path, "text/plain", &[], TIMEOUT).unwrap()
}

/// Trains a small model on table `number` and waits up to `limit` for it to succeed.
fn train(worker: SocketAddr, number: usize, limit: Duration) {
    let body = serde_json::json!({ "dataset": format!("t{number}"), "target": "class", "name": format!("m{number}"),
        "models": [{ "kind": "decision_tree" }] });
    let view: TrainingView = http::post(worker, "/v1/trainings", body.to_string().as_bytes()).unwrap();
    until(limit, "the training ends", || {
        let view: TrainingView =
            http::get(worker, &format!("/v1/trainings/{}", view.id)).map_err(|error| error.to_string())?;
        match serde_json::to_value(view.state).unwrap().as_str() {
            Some("succeeded") => Ok(()),
            state => Err(format!("it is {state:?}")),
        }
    });
}

#[test]
fn addresses_are_validated_and_advertised() {
    let _lock = lock_cluster();
    for (path, arguments, expected_text) in [
        (DB, ["--join", "a b"], "10.0.0.5:7301"),
        (WORKER, ["--join", "db:port"], "'port' is not a valid port"),
        (DB, ["--join", "0.0.0.0:7301"], "an address for listening"),
        (DB, ["--advertise", "0.0.0.0:7301"], "omit --advertise"),
        (WORKER, ["--advertise", "10.0.0.5"], "10.0.0.5:7301"),
    ] {
        let output = program(path).args(arguments).output().unwrap();
        let logged = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(2) && logged.contains(expected_text), "{arguments:?}: {logged}");
    }
    // A node that listens on all interfaces advertises an address that its peers can reach.
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let start = |name: &str, arguments: &[&str]| {
        let data = path(name);
        let arguments = [&["--data", data.to_str().unwrap()], arguments].concat();
        Process::serve(DB, &arguments, &path(&format!("{name}.log")))
    };
    let (_first, first) = start("first", &["--listen", "127.0.0.1:0"]);
    let join = first.to_string();
    let (_second, second) = start("second", &["--listen", "0.0.0.0:0", "--insecure", "--join", &join]);
    assert!(second.ip().is_loopback(), "{second} is not on the route to {first}");
    until(TIMEOUT, "both know each other by their addresses", || membership_converged(&[first, second]));
}

#[test]
fn a_cluster_starts_in_any_order() {
    let _lock = lock_cluster();
    for n in 0..24 {
        let mut left = vec![0, 1, 2, 3];
        let order = [(6, 4), (2, 3), (1, 2), (1, 1)].map(|(every, of)| left.remove(n / every % of));
        let mut db_cluster = DbCluster::stopped(None);
        let mut worker = None;
        for node in order {
            if node == 3 {
                worker = Some(db_cluster.worker_of(&db_cluster.dbs));
            } else {
                db_cluster.run(node);
                until(TIMEOUT, "the db node responds", || responds_ok(db_cluster.dbs[node], "/healthz"));
            }
        }
        let (_process, worker) = worker.expect("the order includes the worker");
        let mut table = None;
        until(TIMEOUT, &format!("an upload after {order:?}"), || {
            table = Some(upload(worker, n, TIMEOUT)?);
            Ok(())
        });
        until_replicated(TIMEOUT, db_cluster.dbs[0], table.map(|table| table.id), 3);
    }
}

#[test]
fn a_restarted_node_answers_its_first_request_as_a_member_of_the_cluster() {
    let _lock = lock_cluster();
    let mut db_cluster = DbCluster::start();
    let (_process, worker) = db_cluster.worker(0);
    let restarted = db_cluster.dbs[2];
    for number in 0..8 {
        assert!(db_cluster.end(2).success());
        let id = upload(worker, number, TIMEOUT).unwrap().id;
        if number % 4 >= 2 {
            fs::remove_dir_all(&db_cluster.data[2]).unwrap();
        }
        db_cluster.run(2);
        // Polls without a pause, so that the request arrives before the node has reached its peers.
        let started = Instant::now();
        while TcpStream::connect(restarted).is_err() {
            assert!(started.elapsed() < TIMEOUT, "the node does not listen");
        }
        if number % 2 == 0 {
            let find = Request::Find { kind: RecordKind::Dataset, text: format!("t{number}") };
            assert_eq!(ask(restarted, &find), Ok(Response::Found(id)));
        } else {
            let body = Body::Token(Token::new(&id.to_string(), Scope::Read, None));
            let created = ask(restarted, &Request::create(body, None));
            assert!(matches!(created, Ok(Response::Created { replicas: 3, .. })), "{created:?}");
        }
        db_cluster.wait_for_membership();
    }
}

#[test]
fn a_worker_rejoins_through_its_address_cache() {
    let _lock = lock_cluster();
    let db_cluster = DbCluster::start();
    let file = db_cluster.path("addresses.json");
    let start = |join: &str| {
        let arguments = ["--listen", "127.0.0.1:0", "--join", join, "--cache", file.to_str().unwrap()];
        Process::serve(WORKER, &arguments, &db_cluster.path("worker.log"))
    };
    let (first, _) = start(&db_cluster.dbs[0].to_string());
    until(TIMEOUT, "all addresses are cached", || {
        let written = fs::read_to_string(&file).map_err(|error| error.to_string())?;
        match db_cluster.dbs.iter().find(|db| !written.contains(&db.to_string())) {
            None => Ok(()),
            Some(db) => Err(format!("{db} is not in {written}")),
        }
    });
    drop(first);
    // This name never resolves.
    let (_second, worker) = start("db.invalid");
    until(TIMEOUT, "the worker is ready", || responds_ok(worker, "/readyz"));
}

#[test]
fn nodes_of_another_cluster_are_ignored() {
    let _lock = lock_cluster();
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let start = |name: &str, program: &str, arguments: &[&str]| {
        let arguments = [&["--listen", "127.0.0.1:0"], arguments].concat();
        Process::serve(program, &arguments, &path(&format!("{name}.log")))
    };
    let data = ["ours", "theirs"].map(|name| path(name).to_str().unwrap().to_string());
    let (_ours, ours) = start("ours", DB, &["--data", &data[0]]);
    let join = ours.to_string();
    let theirs = ["--cluster-name", "theirs", "--join", &join];
    let (_theirs, _) = start("theirs", DB, &[&["--data", &data[1]], &theirs[..]].concat());
    let (_worker, worker) = start("worker", WORKER, &theirs);
    for name in ["theirs", "worker"] {
        until(TIMEOUT, "the other cluster is logged", || {
            let log = fs::read_to_string(path(&format!("{name}.log"))).unwrap();
            let logged = log.matches("ignoring a db node of another cluster").count();
            if logged == 1 { Ok(()) } else { Err(format!("{logged} times:\n{log}")) }
        });
    }
    assert_eq!(nodes(ours).unwrap().len(), 1);
    assert_eq!(get(worker, "/readyz").0, 503);
}

#[test]
fn a_corrupt_blob_is_repaired_on_read() {
    let _lock = lock_cluster();
    let db_cluster = DbCluster::start();
    let (uploader, worker) = db_cluster.worker(0);
    let tables = [0, 1, 2].map(|n| upload(worker, n, TIMEOUT).unwrap());
    drop(uploader);
    until_replicated(TIMEOUT, db_cluster.dbs[0], tables.iter().map(|table| table.id), 3);
    // Corrupt each table on a different node, so that the worker hits a corrupt replica whichever node it
    // uses.
    let corrupt: Vec<Digest> = (0..3).map(|n| chunks(db_cluster.dbs[0], tables[n].id)[0]).collect();
    let original: Vec<Vec<u8>> = (0..3).map(|n| fs::read(db_cluster.blob(n, corrupt[n])).unwrap()).collect();
    for n in 0..3 {
        let mut bytes = original[n].clone();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(db_cluster.blob(n, corrupt[n]), bytes).unwrap();
    }
    let damages = |n: usize| db_cluster.log(n).matches("a damaged blob").count();
    // A new worker has an empty cache.
    let (_reader, worker) = db_cluster.worker(1);
    for n in 0..3 {
        read_back(worker, n).unwrap();
        train(worker, n, TIMEOUT);
    }
    assert!((0..3).map(damages).sum::<usize>() > 0, "no corrupt blob was read");
    // The remaining corrupt replicas are repaired when they are requested from their node.
    for n in 0..3 {
        for _ in 0..2 {
            let (status, bytes) = get(db_cluster.dbs[n], &format!("/v1/blobs/{}", corrupt[n]));
            assert!(status == 200 && bytes == original[n], "{status} from db node {n}");
        }
        assert_eq!(
            fs::read(db_cluster.blob(n, corrupt[n])).unwrap(),
            original[n],
            "the blob was not repaired on db node {n}"
        );
        assert_eq!(damages(n), 1, "the corruption is logged once:\n{}", db_cluster.log(n));
        let quarantined = db_cluster.data[n].join("quarantine").join(corrupt[n].to_string());
        assert!(quarantined.exists(), "the corrupt blob was not quarantined");
    }
    tables.iter().for_each(|table| verify_replicas(db_cluster.dbs[0], table.id).unwrap());

    // A request for the local replica only gets a 404, but it triggers a repair.
    let mut bytes = original[0].clone();
    bytes[0] ^= 1;
    fs::write(db_cluster.blob(0, corrupt[0]), bytes).unwrap();
    let here = format!("/v1/blobs/{}?here=true", corrupt[0]);
    assert_eq!(get(db_cluster.dbs[0], &here).0, 404);
    until(TIMEOUT, "the blob is repaired", || match get(db_cluster.dbs[0], &here) {
        (200, bytes) if bytes == original[0] => Ok(()),
        (status, _) => Err(format!("{status}")),
    });
}

/// Starts a node that must exit with an error, and returns its stderr.
fn refuses_to_start(mut node: Command) -> String {
    let mut child = Process(node.stderr(Stdio::piped()).spawn().unwrap());
    let mut status = None;
    until(TIMEOUT, "the node exits", || {
        status = child.0.try_wait().unwrap();
        if status.is_some() { Ok(()) } else { Err("still running".into()) }
    });
    let mut logged = String::new();
    child.0.stderr.take().unwrap().read_to_string(&mut logged).unwrap();
    assert_eq!(status.unwrap().code(), Some(1), "{logged}");
    logged
}

#[test]
fn a_corrupt_database_file_reports_a_remedy_and_loses_no_data() {
    let _lock = lock_cluster();
    let mut db_cluster = DbCluster::start();
    let (_worker, worker) = db_cluster.worker(0);
    let tables: Vec<Digest> = (0..10).map(|n| upload(worker, n, TIMEOUT).unwrap().id).collect();
    until_replicated(TIMEOUT, db_cluster.dbs[0], tables.iter().copied(), 3);
    type Damage = (&'static str, fn(&mut Vec<u8>));
    let damages: [Damage; 4] = [
        ("cut in half", |bytes| bytes.truncate(bytes.len() / 2)),
        ("empty", |bytes| bytes.clear()),
        ("no header", |bytes| bytes[..512].fill(0)),
        ("corrupt pages", |bytes| bytes.iter_mut().skip(4096).step_by(509).for_each(|byte| *byte ^= 0x55)),
    ];
    for (name, damage) in damages {
        db_cluster.kill(2);
        let file = db_cluster.data[2].join("records.redb");
        let mut bytes = fs::read(&file).unwrap();
        damage(&mut bytes);
        fs::write(&file, bytes).unwrap();
        let logged = refuses_to_start(db_cluster.command(2));
        assert!(logged.contains("records.redb is damaged"), "{name}: {logged}");
        assert!(logged.contains("move the data directory away"), "{name}: {logged}");
        (0..10).for_each(|n| read_back(worker, n).unwrap());
        // Apply the remedy from the error message.
        fs::rename(&db_cluster.data[2], db_cluster.path(name)).unwrap();
        db_cluster.run(2);
        db_cluster.wait_for_membership();
        until_replicated(TIMEOUT, db_cluster.dbs[2], tables.iter().copied(), 3);
        tables.iter().for_each(|table| verify_replicas(db_cluster.dbs[2], *table).unwrap());
    }
}

#[test]
fn a_stale_copy_of_a_data_directory_is_rejected() {
    let _lock = lock_cluster();
    let mut db_cluster = DbCluster::start();
    db_cluster.end(2);
    let copy = db_cluster.path("copy");
    fs::create_dir(&copy).unwrap();
    for file in fs::read_dir(&db_cluster.data[2]).unwrap().map(Result::unwrap) {
        if file.file_type().unwrap().is_file() {
            fs::copy(file.path(), copy.join(file.file_name())).unwrap();
        }
    }
    db_cluster.run(2);
    db_cluster.wait_for_membership();
    let mut node = program(DB);
    node.args(["--listen", "127.0.0.1:0", "--join", &db_cluster.dbs[0].to_string(), "--data"]).arg(copy);
    let logged = refuses_to_start(node);
    assert!(logged.contains("is a copy of one that has been used since"), "{logged}");
    membership_converged(&db_cluster.dbs).unwrap();
}

#[test]
fn scaling_up_replicates_existing_data() {
    let _lock = lock_cluster();
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let up = |dbs: &str| {
        let arguments = ["--data", data.to_str().unwrap(), "up", "--listen", "127.0.0.1:0", "--dbs", dbs];
        Process::serve(DML, &arguments, &directory.path().join("up.log"))
    };
    let (mut small, worker) = up("1");
    (0..5).for_each(|n| assert_eq!(upload(worker, n, TIMEOUT).unwrap().replicas, Some(1)));
    train(worker, 0, TIMEOUT);
    small.terminate();
    assert!(small.0.wait().unwrap().success());
    let (_large, worker) = up("3");
    let names = (0..5).map(|n| format!("t{n}")).chain(["m0".into()]);
    for name in names {
        until(TIMEOUT, &format!("three replicas of {name}"), || {
            let path = format!("/v1/routing/{name}");
            let routing: RoutingView = http::get(worker, &path).map_err(|error| error.to_string())?;
            if routing.copies == 3 { Ok(()) } else { Err(format!("there are {}", routing.copies)) }
        });
    }
    (0..5).for_each(|n| read_back(worker, n).unwrap());
    for other in ["db-2", "db-3"] {
        // The audit trail's replicas may still be on their way.
        until(TIMEOUT, &format!("{other} has the blobs of the first node"), || {
            let blobs = blobs_in(&data.join(other));
            if !blobs.is_empty() && blobs == blobs_in(&data) {
                Ok(())
            } else {
                Err(format!("it has {blobs:?}"))
            }
        });
    }
}

/// Returns the sorted names of all blobs in a data directory.
fn blobs_in(data: &Path) -> Vec<String> {
    let subdirectories = fs::read_dir(data.join("blobs")).unwrap();
    let files = subdirectories.flat_map(|subdirectory| fs::read_dir(subdirectory.unwrap().path()).unwrap());
    let mut names: Vec<String> =
        files.map(|file| file.unwrap().file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

/// Returns the log lines in which node `n` reports node `id` as inactive.
fn inactive_log_lines(db_cluster: &DbCluster, n: usize, id: &str) -> Vec<String> {
    let log = db_cluster.log(n);
    let lines = log.lines().filter(|line| line.contains("db node is inactive") && line.contains(id));
    lines.map(Into::into).collect()
}

#[test]
fn a_graceful_leave_is_noticed_immediately() {
    let _lock = lock_cluster();
    let mut db_cluster = DbCluster::start();
    let (_worker, worker) = db_cluster.worker(0);
    upload(worker, 0, TIMEOUT).unwrap();
    for leaver in [2, 0] {
        db_cluster.wait_for_membership();
        let id = nodes(db_cluster.dbs[leaver]).unwrap()[0].id.clone();
        let others: Vec<usize> = (0..3).filter(|n| *n != leaver).collect();
        let before: Vec<usize> =
            others.iter().map(|n| inactive_log_lines(&db_cluster, *n, &id).len()).collect();
        let start = Instant::now();
        // The process may exit well after it announces that it is leaving.
        assert!(db_cluster.end(leaver).success());
        let ended = start.elapsed();
        for (n, before) in others.iter().zip(before) {
            until(Duration::from_millis(500), "the others know that it left", || {
                let lines = inactive_log_lines(&db_cluster, *n, &id).split_off(before);
                match lines.as_slice() {
                    [line] if line.contains("left=true") => Ok(()),
                    lines => Err(format!("{lines:?} after it ended in {ended:.1?}")),
                }
            });
        }
        let view = upload(worker, 1 + leaver, Duration::from_secs(3)).unwrap();
        assert_eq!(view.replicas, Some(2), "durable on all remaining nodes");
        read_back(worker, 0).unwrap();
        db_cluster.run(leaver);
    }
}

#[test]
fn malformed_internal_requests_are_rejected() {
    let _lock = lock_cluster();
    let db_cluster = DbCluster::start();
    let (_worker, worker) = db_cluster.worker(0);
    let view = upload(worker, 0, TIMEOUT).unwrap();
    let db = db_cluster.dbs[0];
    // `http::send` takes only a content type, so append the extra header to it.
    let ours = format!("\r\ndml-cluster: {}", Origin::header(Some(ClusterId::default())));
    let post = |path: &str, content_type: &str, body: &[u8]| {
        http::send(db, "POST", path, &format!("{content_type}{ours}"), body, TIMEOUT).unwrap().0
    };
    let noise: Vec<u8> = (0..4000u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let json = "application/json";
    let envelope_type = "application/vnd.dml.letters";
    for body in [&b""[..], b"{", b"null", b"[1]", b"{\"v\":1}", b"[{\"v\":1}]", &noise] {
        let status = post("/v1/letters", envelope_type, body);
        assert!((400..500).contains(&status), "{status} for messages {:?}", String::from_utf8_lossy(body));
        let status = post("/v1/ask", json, body);
        assert!((400..500).contains(&status), "{status} for request {:?}", String::from_utf8_lossy(body));
        // An undecodable datagram is dropped as if it had been lost.
        assert_eq!(post("/v1/swim", "application/octet-stream", body), 204);
    }
    assert_eq!(post("/v1/letters", json, b"[]"), 415);
    let packed = |list: &[u8]| {
        post("/v1/letters", envelope_type, &[&(list.len() as u32).to_le_bytes(), list].concat())
    };
    assert_eq!(packed(b"\x90"), 422, "an array instead of an envelope");
    // A message that a newer node might send.
    let newer = b"\x83\xa1v\x01\xa4from\xafdb-000000000009\xa7message\xa5sigh!";
    assert_eq!(packed(newer), 204, "an unknown message type");
    let counted = http::send(db, "GET", "/metrics", "", b"", TIMEOUT).unwrap().1;
    assert!(String::from_utf8_lossy(&counted).contains("\ndml_letters_unknown_total 1\n"));
    assert_eq!(packed(&[0x91; 100_000]), 422, "deeply nested arrays");
    assert_eq!(packed(b"\xdd\xff\xff\xff\xff"), 422, "an array length without elements");
    assert_eq!(post("/v1/letters", envelope_type, b"\x02\0\0\0\x90"), 422, "a truncated frame");
    assert_eq!(post("/v1/ask", json, "[".repeat(100_000).as_bytes()), 400, "deeply nested JSON");
    assert_eq!(post("/v1/swim", "application/octet-stream", &[7; 17 << 10]), 413);
    for (path, content_type, mebibytes) in [("/v1/letters", envelope_type, 256), ("/v1/ask", json, 64)] {
        let start = Instant::now();
        let mut stream = TcpStream::connect(db).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let length = (mebibytes + 1) << 20;
        let head = format!(
            "POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: {content_type}{ours}\r\ncontent-length: {length}\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).unwrap();
        let spaces = vec![b' '; 1 << 20];
        let _ = (0..=mebibytes).try_for_each(|_| stream.write_all(&spaces));
        let mut response = [0; 12];
        // The node closes the connection if the client keeps sending, possibly before the response is read.
        if stream.read_exact(&mut response).is_ok() {
            assert_eq!(&response, b"HTTP/1.1 413", "{path}");
        }
        assert!(start.elapsed() < TIMEOUT, "{path}: no response to an oversized body");
    }
    assert_eq!(get(db, "/v1/blobs/GARBAGE").0, 400);

    let unknown = Digest::of(b"nothing has this name");
    let cases = [("%1b%5b31m", 400), ("a%3Cb%3E", 400), ("GARBAGE", 404), (&unknown.to_string(), 404)];
    for (text, expected) in cases {
        let (status, body) = get(worker, &format!("/v1/routing/{text}"));
        let problem: serde_json::Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(
            (status, problem["status"].as_u64()),
            (expected, Some(expected.into())),
            "{text}: {problem}"
        );
        assert!(problem["detail"].as_str().is_some_and(|detail| detail.len() > 10), "{problem}");
    }
    // All nodes are still up and working.
    membership_converged(&db_cluster.dbs).unwrap();
    let after = upload(worker, 1, TIMEOUT).unwrap();
    assert_eq!((after.replicas, replica_count(db, view.id)), (Some(3), Ok(3)));
    read_back(worker, 0).unwrap();
    for n in 0..3 {
        assert!(!db_cluster.log(n).contains("panicked"), "{}", db_cluster.log(n));
    }
}
