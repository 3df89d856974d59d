//! Replacing, removing and rebalancing real db node processes.

use std::{
    fs,
    net::SocketAddr,
    process::Output,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use dml_net::view::{FileReplicas, LedgerView, NodeView, Role};

use crate::{
    ledger::{StopOnDrop, wait_for_voters},
    support::{
        checks::{membership_converged, nodes, routing, until},
        cluster::{DB, DML, DbCluster, program, read_back, responds_ok, upload},
        http,
    },
};

/// The time limit for a step. Several debug builds share two cores with other tests.
const TIMEOUT: Duration = Duration::from_secs(180);

const TABLES: usize = 20;

/// The number of files, and the size of each. They make the filling of a node take a while.
const FILES: u8 = 4;
const FILE_BYTES: usize = 8 << 20;

fn dml(worker: SocketAddr, arguments: &[&str]) -> Output {
    program(DML).args(["--cluster", &format!("http://{worker}")]).args(arguments).output().unwrap()
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

#[track_caller]
fn succeeds(output: Output) -> String {
    assert!(output.status.success(), "{}", text(&output));
    text(&output)
}

#[track_caller]
fn fails(output: Output, expected: &str) {
    assert!(!output.status.success() && text(&output).contains(expected), "{}", text(&output));
}

/// Runs the health check of a container.
fn health_check(db: SocketAddr) -> Output {
    program(DB).args(["--check", "--replicated", "--listen", &db.to_string()]).output().unwrap()
}

/// Returns a db node's report on itself.
fn status(db: SocketAddr) -> NodeView {
    nodes(db).unwrap().remove(0)
}

fn db_ids(node: SocketAddr) -> Vec<String> {
    nodes(node).unwrap().into_iter().filter(|node| node.role == Role::Db).map(|node| node.id).collect()
}

fn file_request(worker: SocketAddr, method: &str, n: u8, body: &[u8]) -> Result<Vec<u8>, String> {
    match http::send(worker, method, &format!("/v1/files/f{n}"), "application/octet-stream", body, TIMEOUT) {
        Ok((200..300, body)) => Ok(body),
        Ok((status, body)) => Err(format!("{status}: {}", String::from_utf8_lossy(&body))),
        Err(error) => Err(error.to_string()),
    }
}

/// Stores the tables and the files, which creates the ledger.
fn fill(worker: SocketAddr) {
    for n in 0..TABLES {
        until(TIMEOUT, "a table is stored", || upload(worker, n, TIMEOUT).map(drop));
    }
    for n in 0..FILES {
        until(TIMEOUT, "a file is stored", || file_request(worker, "PUT", n, &vec![n; FILE_BYTES]).map(drop));
    }
}

fn verify(worker: SocketAddr, tables: usize) {
    for n in 0..tables {
        until(TIMEOUT, "a table is intact", || read_back(worker, n));
    }
    for n in 0..FILES {
        until(TIMEOUT, "a file is intact", || {
            let content = file_request(worker, "GET", n, &[])?;
            (content == vec![n; FILE_BYTES]).then_some(()).ok_or("the content differs".into())
        });
    }
}

/// Starts the first `count` nodes.
fn start<const N: usize>(count: usize) -> DbCluster<N> {
    let mut cluster = DbCluster::allocate();
    (0..count).for_each(|n| cluster.run(n));
    until(TIMEOUT, "membership converges", || membership_converged(&cluster.dbs[..count]));
    cluster
}

fn wait_for_exit<const N: usize>(cluster: &mut DbCluster<N>, n: usize) {
    let mut process = cluster.processes[n].take().unwrap();
    until(TIMEOUT, "the node exits", || {
        process.0.try_wait().unwrap().map(drop).ok_or("it is running".into())
    });
}

#[test]
fn replacing_every_node_as_soon_as_the_check_passes_loses_nothing() {
    let mut cluster = start::<3>(3);
    let (_worker, api) = cluster.worker(0);
    until(TIMEOUT, "a first start passes", || responds_ok(cluster.dbs[0], "/replicatedz"));
    fill(api);
    for n in 0..3 {
        cluster.kill(n);
        fs::remove_dir_all(&cluster.data[n]).unwrap();
        // The peers cannot tell that a node with a new address replaces the old one.
        if n > 0 {
            cluster.dbs[n] = crate::support::reserve_address();
        }
        let survivor = cluster.dbs[(n + 1) % 3];
        assert!(responds_ok(survivor, "/replicatedz").is_err(), "the killed node's replicas still count");
        cluster.run(n);
        until(TIMEOUT, "the check passes", || {
            let output = health_check(cluster.dbs[n]);
            output.status.success().then_some(()).ok_or(text(&output))
        });
        assert!(status(cluster.dbs[n]).data >= TABLES as u64 + u64::from(FILES), "node {n} passed too early");
    }
    let (_worker, api) = cluster.worker(0);
    verify(api, TABLES);
    wait_for_voters(api, 3);

    // Once it has passed, the health check never makes an orchestrator kill a node for another's failure.
    cluster.kill(0);
    succeeds(health_check(cluster.dbs[1]));
    fails(dml(api, &["cluster", "wait", "--timeout", "2s"]), "timed out");

    (1..3).for_each(|n| cluster.kill(n));
    (0..3).for_each(|n| cluster.run(n));
    until(TIMEOUT, "the worker is ready", || responds_ok(api, "/readyz"));
    succeeds(dml(api, &["cluster", "wait", "--nodes", "3", "--timeout", "3m"]));
}

#[test]
fn an_empty_node_that_has_not_met_its_peers_is_alive_but_fails_the_check() {
    let cluster = start::<3>(1);
    succeeds(program(DB).args(["--check", "--listen", &cluster.dbs[0].to_string()]).output().unwrap());
    fails(health_check(cluster.dbs[0]), "has not met another db node");
}

#[test]
fn the_ledgers_leader_is_drained_under_load_and_cannot_return() {
    let mut cluster = start::<4>(4);
    let (_worker, api) = cluster.worker(0);
    fill(api);
    let leader = wait_for_voters(api, 4);
    let n = (0..4).find(|n| status(cluster.dbs[*n]).id == leader).unwrap();
    let is_stopped = AtomicBool::new(false);
    let tables = std::thread::scope(|scope| {
        let stop = StopOnDrop(&is_stopped);
        let writer = scope.spawn(|| {
            let numbers = (TABLES..).take_while(|_| !is_stopped.load(Ordering::Relaxed));
            let written = numbers.inspect(|n| {
                until(TIMEOUT, "a table is stored", || upload(api, *n, TIMEOUT).map(drop));
                std::thread::sleep(Duration::from_millis(100));
            });
            TABLES + written.count()
        });
        let output = succeeds(dml(api, &["cluster", "remove", &cluster.dbs[n].to_string()]));
        assert!(
            output.contains("moving: ") && output.contains(&format!("{leader} has been removed")),
            "{output}"
        );
        drop(stop);
        writer.join().unwrap()
    });
    wait_for_exit(&mut cluster, n);
    assert!(!db_ids(api).contains(&leader));
    assert_ne!(wait_for_voters(api, 3), leader);
    verify(api, tables);
    fails(cluster.command(n).stderr(std::process::Stdio::piped()).output().unwrap(), "has been removed");

    let another = db_ids(api).remove(0);
    fails(dml(api, &["cluster", "remove", &another]), "the data needs 3 replicas");
    fails(dml(api, &["cluster", "remove", "db-000000000000"]), "there is no db node");
    fails(dml(api, &["cluster", "remove", "--cancel", &leader]), "cannot be undone");
}

#[test]
fn a_dead_node_is_forgotten_everywhere_and_stops_if_it_returns() {
    let mut cluster = start::<4>(3);
    let (_worker, api) = cluster.worker(0);
    fill(api);
    wait_for_voters(api, 3);
    let dead = status(cluster.dbs[2]).id;
    cluster.kill(2);
    fails(dml(api, &["cluster", "remove", &dead]), "the data needs 3 replicas");
    let not_found = || text(&dml(api, &["dataset", "show", "nothing"]));
    let hints = |expected: bool| {
        (not_found().contains("unreachable") == expected).then_some(()).ok_or_else(not_found)
    };
    until(TIMEOUT, "errors mention the dead node", || hints(true));
    let backup = cluster.path("backup");
    let snapshot = || text(&dml(api, &["snapshot", backup.to_str().unwrap()]));
    assert!(snapshot().contains(&dead));

    cluster.run(3);
    succeeds(dml(api, &["cluster", "wait", "--nodes", "3", "--timeout", "3m"]));
    succeeds(dml(api, &["cluster", "remove", &dead]));
    let ledger: LedgerView = http::get(api, "/v1/ledger").unwrap();
    assert!(ledger.members.iter().all(|member| member.node != dead), "{ledger:?}");
    until(TIMEOUT, "errors no longer mention it", || hints(false));
    assert!(!snapshot().contains(&dead));

    assert!(cluster.end(0).success());
    cluster.run(0);
    cluster.run(2);
    wait_for_exit(&mut cluster, 2);
    assert!(cluster.log(2).contains("has been removed from the cluster"));
    until(TIMEOUT, "the restarted node is back", || responds_ok(cluster.dbs[0], "/replicatedz"));
    assert!([0, 1, 3].iter().all(|n| !db_ids(cluster.dbs[*n]).contains(&dead)));
    verify(api, TABLES);
}

#[test]
fn concurrent_rebalances_fill_new_nodes_and_trim_surplus_replicas() {
    let mut cluster = start::<5>(3);
    let (_worker, api) = cluster.worker(0);
    fill(api);
    (3..5).for_each(|n| cluster.run(n));
    let wait = |nodes| succeeds(dml(api, &["cluster", "wait", "--nodes", nodes, "--timeout", "3m"]));
    wait("5");
    // The others repair what this node holds while it is away, so its return leaves surplus replicas.
    cluster.kill(1);
    wait("4");
    cluster.run(1);
    wait("5");
    let copies = || (0..TABLES).map(|n| routing(api, &format!("t{n}")).unwrap().copies).collect::<Vec<_>>();
    assert!(copies().iter().all(|copies| *copies > 3), "{:?}", copies());

    let (_other, other_api) = cluster.worker(4);
    let outputs = std::thread::scope(|scope| {
        let commands = [api, other_api].map(|api| scope.spawn(move || dml(api, &["cluster", "rebalance"])));
        commands.map(|command| succeeds(command.join().unwrap())).concat()
    });
    assert!(outputs.contains("moving: ") && outputs.contains("the cluster is balanced"), "{outputs}");
    assert_eq!(copies(), [3; TABLES]);
    for n in 0..FILES {
        let replicas: FileReplicas = http::get(api, &format!("/v1/file-replicas/f{n}")).unwrap();
        assert_eq!(replicas.holders.len(), 4, "{replicas:?}");
    }
    assert!(cluster.dbs.iter().all(|db| status(*db).data >= 3));
    // The new nodes must hold real replicas, and at least one of everything is on them or on node 2.
    (0..2).for_each(|n| cluster.kill(n));
    verify(other_api, TABLES);
}
