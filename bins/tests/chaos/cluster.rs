//! A cluster of processes, each on its own simulated machine, with fault injection.

use std::{
    fs::File,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, SystemTime},
};

use rustix::process::Signal;

use super::network::Network;
use crate::support::{checks::until, clean, http, signal};

/// Numbers of db nodes and workers.
pub(crate) const DBS: usize = 5;
pub(crate) const WORKERS: usize = 3;

/// The db node whose clock can be set.
const CLOCKED: usize = 1;

/// The machines: db nodes first, then workers.
pub(crate) struct Cluster {
    // Declared before `network`, so that the processes are dropped first.
    processes: Vec<Option<Child>>,
    pub(crate) network: Network,
    directory: tempfile::TempDir,
}

impl Cluster {
    /// Starts all nodes. Fails if the network cannot be created.
    pub(crate) fn start() -> Result<Self, String> {
        let network = Network::new(DBS + WORKERS)?;
        let directory = tempfile::tempdir().unwrap();
        let processes = (0..DBS + WORKERS).map(|_| None).collect();
        let mut cluster = Self { processes, network, directory };
        (0..DBS + WORKERS).for_each(|machine| cluster.run(machine));
        (0..DBS + WORKERS).for_each(|machine| cluster.wait_for(machine));
        Ok(cluster)
    }

    /// Returns a path in the test's temporary directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns the address of a db node.
    pub(crate) fn db(&self, n: usize) -> SocketAddr {
        assert!(n < DBS);
        (self.network.address(n), 7301).into()
    }

    /// Returns the address of a worker.
    pub(crate) fn worker(&self, n: usize) -> SocketAddr {
        assert!(n < WORKERS);
        (self.network.address(DBS + n), 7300).into()
    }

    /// Returns the addresses of all db nodes.
    pub(crate) fn dbs(&self) -> Vec<SocketAddr> {
        (0..DBS).map(|n| self.db(n)).collect()
    }

    /// Returns the addresses of all workers.
    pub(crate) fn workers(&self) -> Vec<SocketAddr> {
        (0..WORKERS).map(|n| self.worker(n)).collect()
    }

    /// Starts a machine's process on its existing data.
    pub(crate) fn run(&mut self, machine: usize) {
        let join: Vec<String> = self.dbs().iter().map(ToString::to_string).collect();
        let (program, listen) = match machine < DBS {
            true => (env!("CARGO_BIN_EXE_db"), self.db(machine)),
            false => (env!("CARGO_BIN_EXE_worker"), self.worker(machine - DBS)),
        };
        let mut command = self.network.command(machine, program);
        command.args(["--insecure", "--join", &join.join(","), "--listen", &listen.to_string()]);
        if machine < DBS {
            command.arg("--data").arg(self.data(machine));
        } else {
            command.args(["--slots", "1"]);
        }
        if machine == CLOCKED {
            self.with_own_clock(&mut command);
        }
        let log = self.path(&format!("{machine}.log"));
        let log = || File::options().create(true).append(true).open(&log).unwrap();
        command.stdin(Stdio::null()).stdout(log()).stderr(log());
        let process = clean(&mut command).spawn().unwrap();
        assert!(self.processes[machine].replace(process).is_none(), "the process is already running");
    }

    /// Waits until a machine responds.
    pub(crate) fn wait_for(&self, machine: usize) {
        let address = if machine < DBS { self.db(machine) } else { self.worker(machine - DBS) };
        let limit = Duration::from_secs(20);
        until(limit, &format!("{address} responds"), || {
            let response = http::send(address, "GET", "/healthz", "text/plain", &[], limit);
            if response.is_ok() { Ok(()) } else { Err("not yet".into()) }
        });
    }

    fn data(&self, db: usize) -> PathBuf {
        self.path(&format!("db-{db}"))
    }

    /// Kills the machines' processes with SIGKILL.
    pub(crate) fn kill(&mut self, machines: &[usize]) {
        for machine in machines {
            self.process(*machine).kill().unwrap();
        }
        for machine in machines {
            self.process(*machine).wait().unwrap();
            self.processes[*machine] = None;
        }
    }

    /// Removes the data of a killed db node, as if its disk were replaced.
    pub(crate) fn wipe(&self, db: usize) {
        assert!(self.processes[db].is_none());
        std::fs::remove_dir_all(self.data(db)).unwrap();
    }

    /// Pauses a machine's process. Its connections stay open.
    pub(crate) fn freeze(&mut self, machine: usize) {
        signal(self.process(machine), Signal::STOP);
    }

    /// Resumes a paused process.
    pub(crate) fn thaw(&mut self, machine: usize) {
        signal(self.process(machine), Signal::CONT);
    }

    /// Sets one db node's clock `seconds` ahead of the others. Returns false if clocks cannot be faked here.
    pub(crate) fn set_clock(&self, seconds: u64) -> bool {
        std::fs::write(self.path("clock"), format!("+{seconds}")).unwrap();
        let mut date = Command::new("date");
        self.with_own_clock(&mut date);
        let printed = String::from_utf8(date.arg("+%s").output().unwrap().stdout).unwrap();
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        printed.trim().parse::<u64>().unwrap().abs_diff(now + seconds) < 60
    }

    /// Gives a process the adjustable clock, if libfaketime is installed (Debian: `faketime`).
    fn with_own_clock(&self, command: &mut Command) {
        let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
        if Path::new(&library).exists() {
            // Leave the monotonic clock alone: it does not jump on real machines either.
            command.env("LD_PRELOAD", library).env("FAKETIME_TIMESTAMP_FILE", self.path("clock"));
            command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("FAKETIME_CACHE_DURATION", "1");
        }
    }

    fn process(&mut self, machine: usize) -> &mut Child {
        self.processes[machine].as_mut().unwrap_or_else(|| panic!("machine {machine} is not running"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().flatten() {
            let _ = process.kill();
            let _ = process.wait();
        }
        if std::thread::panicking() {
            self.directory.disable_cleanup(true);
            super::report(&format!(
                "the logs and data of the nodes are in {}",
                self.directory.path().display()
            ));
        }
    }
}
