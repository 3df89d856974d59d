//! Log files and `dml logs`, with real processes.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use dml_net::telemetry::log_search::{LogMatch, LogResults, NodeLogReport};
use rustix::process::Signal;

use crate::support::{
    checks::{membership_converged, nodes, until},
    cluster::{DB, DML, Process, TIMEOUT, WORKER, program},
    http, signal,
};

/// Starts nodes that log every request, and keeps their files.
struct Machine(tempfile::TempDir);

impl Machine {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().unwrap().into()
    }

    fn start(&self, path: &str, arguments: &[&str]) -> (Process, SocketAddr) {
        let arguments = [&["--listen", "127.0.0.1:0", "--log", "debug"], arguments].concat();
        Process::serve(path, &arguments, self.path("stderr").as_ref())
    }

    fn db(&self, name: &str, arguments: &[&str]) -> (Process, SocketAddr) {
        self.start(DB, &[&["--data", &self.path(name)], arguments].concat())
    }

    /// Starts a worker. All of them are given the same log directory.
    fn worker(&self, db: SocketAddr, arguments: &[&str]) -> (Process, SocketAddr) {
        let common = ["--slots", "1", "--join", &db.to_string(), "--log-dir", &self.path("workers")];
        self.start(WORKER, &[&common, arguments].concat())
    }
}

fn logs_command(worker: SocketAddr, arguments: &[&str]) -> Command {
    let mut command = program(DML);
    command.args(["--cluster", &format!("http://{worker}"), "logs"]).args(arguments);
    command
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into()
}

/// Searches until the result passes `check`.
#[track_caller]
fn search_until(worker: SocketAddr, arguments: &[&str], check: impl Fn(&LogResults) -> bool) -> LogResults {
    let mut passed = None;
    until(3 * TIMEOUT, "the search has the expected result", || {
        let output = logs_command(worker, arguments).arg("--json").output().unwrap();
        let results: LogResults = serde_json::from_slice(&output.stdout).map_err(|_| stderr(&output))?;
        if !check(&results) {
            return Err(format!("{:?}", results.nodes));
        }
        passed = Some(results);
        Ok(())
    });
    passed.unwrap()
}

fn is_complete(results: &LogResults, nodes: usize) -> bool {
    results.nodes.len() == nodes && results.nodes.iter().all(|node| node.warning.is_none())
}

fn report(results: &LogResults, address: SocketAddr) -> &NodeLogReport {
    results.nodes.iter().find(|node| node.address == Some(address.to_string())).unwrap()
}

/// The first digits of the trace IDs that [`log_line`] uses.
const TRACE_PREFIX: &str = "feedc0de";

/// Makes a node log one line, whose trace ID ends in `number`.
fn log_line(node: SocketAddr, number: usize) {
    let traceparent = format!("00-{TRACE_PREFIX}{number:024}-00f067aa0ba902b7-01");
    let response =
        http::send_with_headers(node, "GET", "/healthz", &[("traceparent", &traceparent)], &[], TIMEOUT);
    assert_eq!(response.unwrap().0, 200);
}

fn number(line: &LogMatch) -> usize {
    line.trace.as_ref().unwrap()[TRACE_PREFIX.len()..].parse().unwrap()
}

fn log_files(directory: impl AsRef<Path>) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "ndjson")).collect()
}

#[test]
fn a_search_merges_all_nodes_and_names_those_that_do_not_respond() {
    let machine = Machine::new();
    let first = machine.db("db-1", &[]);
    let join = ["--join", &first.1.to_string()];
    let dbs = [first, machine.db("db-2", &join), machine.db("db-3", &join)];
    until(TIMEOUT, "membership converges", || membership_converged(&dbs.each_ref().map(|db| db.1)));
    let workers = dbs.each_ref().map(|db| machine.worker(db.1, &[]));
    let addresses: Vec<SocketAddr> = dbs.iter().chain(&workers).map(|node| node.1).collect();
    let entry = workers[0].1;
    (0..18).for_each(|number| log_line(addresses[number % 6], number));

    let results = search_until(entry, &[TRACE_PREFIX], |results| is_complete(results, 6));
    assert!(results.nodes.iter().all(|node| node.matches == 3), "{:?}", results.nodes);
    assert!(results.items.is_sorted_by_key(|line| &line.time));
    assert_eq!(results.items.iter().map(number).collect::<BTreeSet<_>>(), (0..18).collect());
    for line in &results.items {
        assert_eq!(line.node, report(&results, addresses[number(line) % 6]).node);
        assert_eq!((line.fields["route"].as_str(), line.fields["status"].as_str()), ("/healthz", "200 OK"));
    }
    for directory in ["db-1/logs", "workers", "workers/2", "workers/3"] {
        until(TIMEOUT, "the lines are in the node's own files", || {
            let files = log_files(machine.path(directory));
            let text: String = files.iter().map(|file| fs::read_to_string(file).unwrap()).collect();
            if text.matches(TRACE_PREFIX).count() == 3 { Ok(()) } else { Err(text) }
        });
    }
    let trace = format!("{TRACE_PREFIX}{:024}", 7);
    for (arguments, nodes, matches) in [
        (&["--trace", &trace][..], 6, 1),
        (&[TRACE_PREFIX, "--node", "worker", "--since", "1h"], 3, 9),
        (&[TRACE_PREFIX, "--node", &addresses[1].to_string()], 1, 3),
        (&[TRACE_PREFIX, "--level", "info"], 6, 0),
        (&["(?i)LISTENS on", "--level", "info", "--count"], 6, 6),
    ] {
        assert_eq!(search_until(entry, arguments, |results| is_complete(results, nodes)).matches, matches);
    }

    let [_running_db, paused_db, killed_db] = dbs;
    let [_entry, paused_worker, killed_worker] = workers;
    drop((killed_db, killed_worker));
    signal(&paused_db.0.0, Signal::STOP);
    signal(&paused_worker.0.0, Signal::STOP);
    let partial = search_until(entry, &[TRACE_PREFIX], |results| results.matches == 6);
    let output = logs_command(entry, &[TRACE_PREFIX]).output().unwrap();
    assert!(output.status.success(), "{}", stderr(&output));
    for db in [addresses[1], addresses[2]] {
        assert!(!report(&partial, db).responded);
        let warning = format!("the log of {} was not searched", report(&results, db).node);
        assert!(stderr(&output).contains(&warning), "{}", stderr(&output));
    }
    signal(&paused_db.0.0, Signal::CONT);
    signal(&paused_worker.0.0, Signal::CONT);
    search_until(entry, &[TRACE_PREFIX], |results| results.matches == 12);
}

#[test]
fn paused_and_killed_workers_are_named() {
    let machine = Machine::new();
    let (_db, db) = machine.db("db", &[]);
    let [entry, paused, killed] = [(); 3].map(|()| machine.worker(db, &[]));
    search_until(entry.1, &["--count"], |results| is_complete(results, 4));
    signal(&paused.0.0, Signal::STOP);
    drop(killed.0);
    let results = search_until(entry.1, &["listens on"], |_| true);
    let responded = [db, entry.1, paused.1, killed.1].map(|address| report(&results, address).responded);
    assert_eq!((responded, results.matches), ([true, true, false, false], 2));
    let (_, page) = http::send(entry.1, "GET", "/logs?pattern=listens", "text/plain", &[], TIMEOUT).unwrap();
    let page = String::from_utf8(page).unwrap();
    assert!(page.contains(&format!("listens on http://{db}")), "{page}");
    assert_eq!(page.matches("no response").count(), 2, "{page}");
}

#[test]
fn following_neither_repeats_nor_drops_lines_across_rotation_and_restarts() {
    let machine = Machine::new();
    let small = ["--log-size", "256KiB"];
    let (_db, db) = machine.db("db", &small);
    let mut restarted = machine.worker(db, &small);
    let (_entry, entry) = machine.worker(db, &[]);
    search_until(entry, &["--count"], |results| is_complete(results, 3));
    log_line(db, 0);
    let mut follow = logs_command(entry, &["--trace", TRACE_PREFIX, "--follow", "--json", "--limit", "70"]);
    follow.stdout(File::create(machine.path("followed")).unwrap());
    follow.stderr(File::create(machine.path("warnings")).unwrap());
    let _follower = Process(follow.spawn().unwrap());
    let wait_for_lines = |count: usize| {
        let mut numbers = Vec::new();
        until(3 * TIMEOUT, "the follower catches up", || {
            let text = fs::read_to_string(machine.path("followed")).unwrap();
            let lines = text.lines().filter_map(|line| serde_json::from_str(line).ok());
            numbers = lines.map(|line| number(&line)).collect();
            if numbers.len() >= count { Ok(()) } else { Err(format!("{} lines", numbers.len())) }
        });
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(0..count));
    };
    wait_for_lines(1);
    for round in 0..6 {
        let end = 1 + (round + 1) * 500;
        (end - 500..end).for_each(|number| log_line([db, restarted.1][number % 2], number));
        if round == 3 {
            // The worker returns under a new name, and continues the same files.
            restarted.0.terminate();
            restarted.0.0.wait().unwrap();
            restarted = machine.worker(db, &small);
        }
        wait_for_lines(end);
    }
    assert!(!fs::read_to_string(machine.path("warnings")).unwrap().contains("deleted"));
    for directory in ["db/logs", "workers"] {
        let sizes = log_files(machine.path(directory)).into_iter().filter_map(|file| file.metadata().ok());
        assert!(sizes.map(|file| file.len()).sum::<u64>() <= 256 << 10);
    }
    let retained =
        search_until(entry, &["--trace", TRACE_PREFIX, "--node", "db"], |results| is_complete(results, 1));
    assert!((500..1500).contains(&retained.matches), "old lines are deleted: {}", retained.matches);
}

#[test]
fn a_worker_runs_without_a_usable_log_directory() {
    let machine = Machine::new();
    fs::write(machine.path("workers"), "not a directory").unwrap();
    let (_db, db) = machine.db("db", &[]);
    let (_worker, worker) = machine.worker(db, &[]);
    let results = search_until(worker, &["cannot use the log directory"], |results| results.matches == 1);
    assert!(report(&results, worker).warning.as_ref().unwrap().contains("no log files"));
}

#[test]
fn workers_on_one_machine_get_their_own_default_directories() {
    let machine = Machine::new();
    let (_db, db) = machine.db("db", &[]);
    let _workers = [(); 2].map(|()| {
        let mut command = program(WORKER);
        command.args(["--listen", "127.0.0.1:0", "--slots", "1", "--join", &db.to_string()]);
        let log = File::create(machine.path("output")).unwrap();
        command.env("TMPDIR", machine.path("tmp")).stdout(log.try_clone().unwrap()).stderr(log);
        Process(command.spawn().unwrap())
    });
    let mut listed = Vec::new();
    until(TIMEOUT, "the workers join", || {
        listed = nodes(db).map_err(|error| error.to_string())?;
        if listed.len() == 3 { Ok(()) } else { Err(format!("{listed:?}")) }
    });
    let worker = listed[1].address.as_ref().unwrap().parse().unwrap();
    let results = search_until(worker, &["listens on"], |results| is_complete(results, 3));
    assert!(results.nodes.iter().all(|node| node.matches == 1), "{:?}", results.nodes);
    assert_eq!(fs::read_dir(machine.path("tmp")).unwrap().count(), 1);
}

#[test]
fn nodes_in_one_process_report_each_line_once_and_keep_it_after_exit() {
    let machine = Machine::new();
    let data = machine.path("data");
    let arguments = ["--data", &data, "up", "--listen", "127.0.0.1:0", "--dbs", "3", "--workers", "2"];
    let (mut up, address) = Process::serve(DML, &arguments, machine.path("stderr").as_ref());
    for filter in [&[][..], &["--node", "db"], &["--node", "worker-1"]] {
        let results =
            search_until(address, &[&["serving http"], filter].concat(), |results| is_complete(results, 1));
        assert_eq!((results.items.len(), results.nodes[0].shared_with.len()), (1, 4));
    }
    up.terminate();
    up.0.wait().unwrap();
    let embedded = program(DML).args(["--data", &data, "logs", "serving http"]).output().unwrap();
    let text = String::from_utf8_lossy(&embedded.stdout);
    assert!(
        text.lines().count() == 1 && text.ends_with(&format!("INFO  serving http://{address}\n")),
        "{text}"
    );
}

#[test]
fn bad_queries_are_explained() {
    let machine = Machine::new();
    for (arguments, code, message) in [
        (&["disk("][..], 4, "at character 5: unclosed group"),
        (&["(a{999}){999}"], 4, "too expensive"),
        (&[&"a".repeat(2000)], 4, "the limit is 1024"),
        (&["--since", "yesterday"], 4, "such as 60s"),
        (&["--trace", "xyz"], 4, "hexadecimal"),
        (&["--node", "nobody"], 3, "there is no node 'nobody'"),
        (&["--level", "loud"], 2, "error, warn, info, debug"),
        (&["--follow"], 2, "needs a running cluster"),
    ] {
        let output =
            program(DML).args(["--data", &machine.path("data"), "logs"]).args(arguments).output().unwrap();
        assert!(output.status.code() == Some(code) && stderr(&output).contains(message), "{output:?}");
    }
    assert!(!Path::new(&machine.path("data")).exists(), "a search creates no data directory");
}
