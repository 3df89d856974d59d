//! Boosted fits that idle workers assist with, against those of one machine.

use std::{
    fmt::Write,
    net::SocketAddr,
    path::Path,
    process::{Child, Stdio},
    time::Duration,
};

use dml_core::rng;
use rustix::process::Signal;
use serde_json::Value;

use crate::support::{
    checks::until,
    cluster::{DbCluster, Process, TIMEOUT, WORKER, responds_ok},
    http,
    machine::{Machine, line},
    signal,
};

const LIMIT: Duration = Duration::from_secs(300);

/// Small trees on all rows leave a group little to exchange, so that it pays even on a busy machine.
const TRAIN: &str = "train table.csv --target y --name m --holdout 0.02 --json \
    --model gradient_boosting:max_leaves=4,max_bins=16,gradient_sampling=1.0,subsample=0.9,n_estimators=";

/// Writes a table of seven chunks, which exceeds the blob cache of a small worker.
fn write_table(path: &Path) {
    let mut text = String::from_iter((0..20).map(|column| format!("x{column},"))) + "y\n";
    for row in 0..330_000 {
        let values = Vec::from_iter((0..20).map(|column| 1 + rng::below(column, row, 9)));
        values.iter().for_each(|value| write!(text, "{value},").unwrap());
        writeln!(text, "{}", u8::from(values[0] * values[1] + 4 * values[2] > 30 + rng::below(99, row, 30)))
            .unwrap();
    }
    std::fs::write(path, text).unwrap();
}

fn digest(report: &[u8]) -> String {
    let report: Value = serde_json::from_slice(report).unwrap();
    report["models"][0]["digest"].as_str().unwrap_or_else(|| panic!("{report}")).into()
}

/// Returns a machine with the table, and the digest of the model that it trains alone.
fn alone(iterations: u32) -> (Machine<'static>, String) {
    let machine = Machine::local();
    write_table(&machine.path("table.csv"));
    let expected = digest(machine.ok(&format!("--data alone {TRAIN}{iterations}")).as_bytes());
    (machine, expected)
}

pub(crate) fn start_worker(dbs: &DbCluster<1>, options: &[&str]) -> (Process, SocketAddr) {
    let join = dbs.dbs[0].to_string();
    let arguments = [&["--listen", "127.0.0.1:0", "--slots", "1", "--join", &join], options].concat();
    let (process, address) = Process::serve(WORKER, &arguments, &dbs.path("worker.log"));
    until(TIMEOUT, "the worker is ready", || responds_ok(address, "/readyz"));
    (process, address)
}

pub(crate) fn metric(worker: SocketAddr, name: &str) -> u64 {
    let (_, page) = http::send(worker, "GET", "/metrics", "text/plain", &[], LIMIT).unwrap();
    line(&String::from_utf8(page).unwrap(), &format!("{name} ")).rsplit(' ').next().unwrap().parse().unwrap()
}

fn has_assisted(worker: SocketAddr) -> bool {
    metric(worker, "dml_worker_assisted_fits_total") > 0
}

/// Waits until the fit has finished two more rounds, of which one began after this call.
fn wait_for_rounds(api: SocketAddr) {
    let round =
        || http::get::<Value>(api, "/v1/trainings/m").unwrap()["models"][0]["round"].as_u64().unwrap();
    let first = round();
    until(LIMIT, "the fit makes progress", || {
        (round() >= first + 2).then_some(()).ok_or(format!("round {first}"))
    });
}

fn finish(training: Child) -> String {
    let output = training.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    digest(&output.stdout)
}

#[test]
fn the_model_is_the_same_while_assistants_join_stall_and_die() {
    let (machine, expected) = alone(1000);
    let dbs = DbCluster::<1>::allocate().started();
    // The client's worker has no label, so it takes no part in the fit.
    let (_api, api) = start_worker(&dbs, &[]);
    let mut workers = Vec::from_iter((0..3).map(|_| start_worker(&dbs, &["--label", "fit"])));
    let mut command = machine.command(&format!("--cluster http://{api} {TRAIN}1000 --require-label fit"));
    let training = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    until(LIMIT, "two workers assist", || {
        let count = workers.iter().filter(|(_, address)| has_assisted(*address)).count();
        (count >= 2).then_some(()).ok_or(format!("{count} do"))
    });
    wait_for_rounds(api);
    assert!(!has_assisted(api));

    workers.sort_by_cached_key(|(_, address)| has_assisted(*address));
    drop(workers.pop());
    workers.push(start_worker(&dbs, &["--label", "fit"]));
    wait_for_rounds(api);
    signal(&workers[1].0.0, Signal::STOP);
    wait_for_rounds(api);
    signal(&workers[1].0.0, Signal::CONT);
    // This one has the lease, unless a backup has taken it.
    drop(workers.remove(0));
    assert_eq!(finish(training), expected);
}

#[test]
fn members_of_a_shared_cluster_assist_over_tls() {
    let (mut first, expected) = alone(300);
    first.serve("up --share");
    let mut second = Machine::local();
    second.serve(&first.ok("invite"));
    second.wait_for_nodes(2, 2);
    assert_eq!(digest(first.ok(&format!("{TRAIN}300")).as_bytes()), expected);
    until(TIMEOUT, "a member has assisted", || {
        let lines = first.ok("logs assisting");
        lines.contains("assisting another worker").then_some(()).ok_or(lines)
    });
}

#[test]
fn a_worker_keeps_a_large_table_on_its_disk_until_it_is_deleted() {
    let (machine, expected) = alone(5);
    let dbs = DbCluster::<1>::allocate().started();
    let (_worker, worker) = start_worker(&dbs, &["--memory", "512MiB", "--disk-cache", "32MiB"]);
    let dml = |line: &str| machine.ok(&format!("--cluster http://{worker} {line}"));
    assert_eq!(digest(dml(&format!("{TRAIN}5")).as_bytes()), expected);
    let cached = || metric(worker, "dml_worker_disk_cache_bytes");
    assert!((16 << 20..=32 << 20).contains(&cached()), "{}", cached());
    dml("training rm m");
    dml("dataset rm table");
    until(LIMIT, "the cache is empty", || (cached() == 0).then_some(()).ok_or("it is not".into()));
}
