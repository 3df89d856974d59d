//! A local cluster of db node processes, with workers on demand.

use std::{
    fs::File,
    io::{BufRead, BufReader},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

use dml_core::{
    Digest,
    node::{Request, Response},
};
use dml_net::view::DatasetView;

use super::{
    checks::{ask, membership_converged, until},
    clean, http, reserve_address, terminate,
};

/// Time limit for a node to start, join the cluster or be repaired.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) const DB: &str = env!("CARGO_BIN_EXE_db");
pub(crate) const DML: &str = env!("CARGO_BIN_EXE_dml");
pub(crate) const WORKER: &str = env!("CARGO_BIN_EXE_worker");

/// Returns a command for a program, isolated from the caller's settings.
pub(crate) fn program(path: &str) -> Command {
    let mut command = Command::new(path);
    clean(&mut command);
    command.stdin(Stdio::null());
    command
}

/// A process that is killed on drop.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Process {
    /// Starts a server and returns its listen address. Its stderr is appended to `log`.
    pub(crate) fn serve(path: &str, arguments: &[&str], log: &Path) -> (Self, SocketAddr) {
        let log = File::options().create(true).append(true).open(log).unwrap();
        let mut child = program(path).args(arguments).stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let words = line.split_whitespace().filter_map(|word| word.split_once("://")).map(|(_, place)| place);
        let address = words.filter_map(|word| word.parse().ok()).next();
        (Self(child), address.unwrap_or_else(|| panic!("no address in {line:?}")))
    }

    /// Requests a graceful shutdown.
    pub(crate) fn terminate(&self) {
        terminate(&self.0);
    }
}

/// A cluster of `N` db node processes.
pub(crate) struct DbCluster<const N: usize = 3> {
    pub(crate) processes: [Option<Process>; N],
    pub(crate) dbs: [SocketAddr; N],
    /// The data directory of each node.
    pub(crate) data: [PathBuf; N],
    directory: tempfile::TempDir,
}

impl DbCluster {
    /// Starts the nodes and waits until they know each other.
    pub(crate) fn start() -> Self {
        Self::with_last_at(None)
    }

    /// Like [`Self::start`], with `last` as the data directory of the last node.
    pub(crate) fn with_last_at(last: Option<&Path>) -> Self {
        Self::stopped(last).started()
    }

    /// Like [`Self::allocate`], with `last` as the data directory of the last node.
    pub(crate) fn stopped(last: Option<&Path>) -> Self {
        let mut db_cluster = Self::allocate();
        if let Some(last) = last {
            db_cluster.data[2] = last.into();
        }
        db_cluster
    }
}

impl<const N: usize> DbCluster<N> {
    /// Allocates addresses and directories without starting the nodes.
    pub(crate) fn allocate() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut dbs = [(); N].map(|()| reserve_address());
        // The last node gets the lowest address, so it owns everything that it holds.
        dbs.sort_by_key(|db| std::cmp::Reverse(db.port()));
        let data = std::array::from_fn(|n| directory.path().join(format!("db-{n}")));
        Self { processes: [const { None }; N], dbs, data, directory }
    }

    /// Starts all nodes and waits until they know each other.
    pub(crate) fn started(mut self) -> Self {
        (0..N).for_each(|n| self.run(n));
        self.wait_for_membership();
        self
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns the command that starts db node `n`.
    pub(crate) fn command(&self, n: usize) -> Command {
        let log = File::options().create(true).append(true).open(self.path(&format!("{n}.log"))).unwrap();
        let join = self.dbs.map(|db| db.to_string()).join(",");
        let mut command = program(DB);
        // With `--join`, a single node would wait for a second one before creating the ledger.
        command.args(if N == 1 { ["--expect", "1"] } else { ["--join", join.as_str()] });
        command.args(["--listen", &self.dbs[n].to_string(), "--data"]);
        command.arg(&self.data[n]).stdout(Stdio::null()).stderr(log);
        command
    }

    pub(crate) fn run(&mut self, n: usize) {
        let child = self.command(n).spawn().unwrap();
        assert!(self.processes[n].replace(Process(child)).is_none(), "the node is already running");
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, n: usize) {
        drop(self.processes[n].take().unwrap());
    }

    /// Shuts a node down gracefully and waits for it to exit.
    pub(crate) fn end(&mut self, n: usize) -> ExitStatus {
        let mut process = self.processes[n].take().unwrap();
        process.terminate();
        process.0.wait().unwrap()
    }

    pub(crate) fn wait_for_membership(&self) {
        until(TIMEOUT, "membership converges", || membership_converged(&self.dbs));
    }

    /// Returns a node's log.
    pub(crate) fn log(&self, n: usize) -> String {
        std::fs::read_to_string(self.path(&format!("{n}.log"))).unwrap()
    }

    /// Starts a worker that joins through db node `db`, and waits until it is ready.
    pub(crate) fn worker(&self, db: usize) -> (Process, SocketAddr) {
        let (worker, address) = self.worker_of(&self.dbs[db..=db]);
        until(TIMEOUT, "the worker is ready", || responds_ok(address, "/readyz"));
        (worker, address)
    }

    /// Starts a worker that joins through `dbs`, which need not be running.
    pub(crate) fn worker_of(&self, dbs: &[SocketAddr]) -> (Process, SocketAddr) {
        let join = dbs.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(",");
        let arguments = ["--listen", "127.0.0.1:0", "--slots", "1", "--join", &join];
        Process::serve(WORKER, &arguments, &self.path("worker.log"))
    }

    /// Returns the path of a blob on node `n`.
    pub(crate) fn blob(&self, n: usize, digest: Digest) -> PathBuf {
        let name = digest.to_string();
        self.data[n].join("blobs").join(&name[..2]).join(&name)
    }
}

impl<const N: usize> Drop for DbCluster<N> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            (0..N)
                .for_each(|n| super::eprint_uncaptured(&format!("the log of db node {n}:\n{}", self.log(n))));
        }
    }
}

/// Checks that a GET of `path` returns 200.
pub(crate) fn responds_ok(node: SocketAddr, path: &str) -> Result<(), String> {
    match http::send(node, "GET", path, "text/plain", &[], TIMEOUT) {
        Ok((200, _)) => Ok(()),
        other => Err(format!("{other:?}")),
    }
}

/// Generates a small classification table that is unique to `number`.
pub(crate) fn table(number: usize) -> String {
    let row = |row: usize| format!("{},{},{}\n", row * 7 % 13, number, ["even", "odd"][row % 2]);
    (0..60).fold("x,n,class\n".into(), |table: String, n| table + &row(n))
}

/// Uploads table `number` under the name `t{number}`.
pub(crate) fn upload(worker: SocketAddr, number: usize, limit: Duration) -> Result<DatasetView, String> {
    let path = format!("/v1/datasets?name=t{number}");
    let response = http::send(worker, "POST", &path, "text/csv", table(number).as_bytes(), limit);
    match response.map_err(|error| error.to_string())? {
        (201, body) => Ok(serde_json::from_slice(&body).unwrap()),
        (status, body) => Err(format!("{status}: {}", String::from_utf8_lossy(&body))),
    }
}

/// Reads a table back, and compares every byte.
pub(crate) fn read_back(worker: SocketAddr, number: usize) -> Result<(), String> {
    let path = format!("/v1/datasets/t{number}/content");
    let response = http::send(worker, "GET", &path, "text/csv", &[], Duration::from_secs(10));
    let (status, body) = response.map_err(|error| error.to_string())?;
    let body = String::from_utf8_lossy(&body).into_owned();
    if status == 200 && body == table(number) { Ok(()) } else { Err(format!("{status}: {body}")) }
}

/// Returns the digests of a dataset's chunks.
pub(crate) fn chunks(db: SocketAddr, id: Digest) -> Vec<Digest> {
    let Ok(Response::Family { entries, .. }) = ask(db, &Request::Watch { id, seen: 0, wait_ms: 0 }) else {
        panic!("{db} does not find {id}")
    };
    let Some(dataset) = entries[0].record.dataset() else { panic!("{id} is not a dataset") };
    dataset.chunks.iter().map(|chunk| chunk.digest).collect()
}
