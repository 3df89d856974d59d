//! Client workloads that run during faults: uploads, reads of acknowledged uploads, and trainings.

use std::{
    fmt::Write,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use dml_core::{Digest, rng};
use dml_net::view::DatasetView;
use serde_json::Value;

use crate::support::{checks::until, clean, http};

/// A dataset whose upload was acknowledged.
#[derive(Clone)]
pub(crate) struct Dataset {
    pub(crate) id: Digest,
    pub(crate) content: String,
    /// The number of replicas that the response reported.
    pub(crate) replicas: u32,
}

/// The uploads acknowledged so far.
pub(crate) type Acknowledged = Arc<Mutex<Vec<Dataset>>>;

/// A background client that fails over to the next worker after an error.
pub(crate) struct User {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Availability>,
}

/// The availability that a client observed.
#[derive(Default, Debug)]
pub(crate) struct Availability {
    /// Requests that succeeded.
    pub(crate) good: usize,
    /// The longest time from one success to the next.
    pub(crate) gap: Duration,
    /// The gaps that were longer than a second.
    pub(crate) slow: Vec<Duration>,
    /// Error responses and timeouts.
    pub(crate) errors: Vec<String>,
}

impl User {
    /// Starts a client that keeps uploading tables generated from `seed` and a counter.
    pub(crate) fn uploads(workers: Vec<SocketAddr>, seed: u64, acknowledged: Acknowledged) -> Self {
        let mut number = 0;
        Self::start(workers, Duration::from_millis(250), move |worker| {
            let content = table(seed, number);
            // Replication can take as long as detecting a dead node.
            let limit = Duration::from_secs(10);
            let path = format!("/v1/datasets?name=t{seed}-{number}");
            let response = http::send(worker, "POST", &path, "text/csv", content.as_bytes(), limit);
            let (status, body) = response.map_err(|error| format!("upload: {error}"))?;
            if status != 201 {
                return Err(format!("upload: {status}: {}", String::from_utf8_lossy(&body)));
            }
            let view: DatasetView = serde_json::from_slice(&body).unwrap();
            let replicas = view.replicas.unwrap();
            acknowledged.lock().unwrap().push(Dataset { id: view.id, content, replicas });
            number += 1;
            Ok(())
        })
    }

    /// Starts a client that keeps reading acknowledged uploads.
    pub(crate) fn reads(workers: Vec<SocketAddr>, acknowledged: Acknowledged) -> Self {
        let mut number = 0;
        Self::start(workers, Duration::from_millis(20), move |worker| {
            let dataset = {
                let known = acknowledged.lock().unwrap();
                let at = rng::below(1, number, known.len() as u64) as usize;
                known.get(at).cloned()
            };
            number += 1;
            dataset.map_or(Ok(()), |dataset| dataset.read(worker, Duration::from_secs(4)))
        })
    }

    fn start(
        workers: Vec<SocketAddr>,
        pause: Duration,
        mut work: impl FnMut(SocketAddr) -> Result<(), String> + Send + 'static,
    ) -> Self {
        let stop = Arc::new(AtomicBool::default());
        let stopped = stop.clone();
        let thread = std::thread::spawn(move || {
            let mut service = Availability::default();
            let mut last = Instant::now();
            let mut turn = 0;
            while !stopped.load(Ordering::Relaxed) {
                let began = last.elapsed();
                match work(workers[turn % workers.len()]) {
                    Ok(()) => {
                        service.good += 1;
                        let gap = last.elapsed();
                        if gap > Duration::from_secs(1) {
                            service.slow.push(gap);
                        }
                        service.gap = service.gap.max(gap);
                        std::thread::sleep(pause);
                        last = Instant::now();
                    }
                    Err(why) => {
                        let took = last.elapsed() - began;
                        service
                            .errors
                            .push(format!("{} after {took:.1?}: {why}", workers[turn % workers.len()]));
                        turn += 1;
                        std::thread::sleep(Duration::from_millis(20));
                    }
                }
            }
            // Count an outage that lasts until the end, too.
            service.gap = service.gap.max(last.elapsed());
            service
        });
        Self { stop, thread }
    }

    /// Stops the client and returns its statistics.
    pub(crate) fn end(self) -> Availability {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap()
    }
}

impl Dataset {
    /// Reads the dataset back from a worker and compares every byte.
    pub(crate) fn read(&self, worker: SocketAddr, limit: Duration) -> Result<(), String> {
        let path = format!("/v1/datasets/{}/content", self.id);
        let response = http::send(worker, "GET", &path, "text/csv", &[], limit);
        let (status, body) = response.map_err(|error| format!("read: {error}"))?;
        if status != 200 {
            return Err(format!("read: {status}: {}", String::from_utf8_lossy(&body)));
        }
        assert_eq!(String::from_utf8_lossy(&body), self.content, "dataset {} from {worker}", self.id);
        Ok(())
    }
}

/// Generates a small table that is unique to `seed` and `number`.
fn table(seed: u64, number: u64) -> String {
    let mut text = "seed,number,row,x,word\n".to_string();
    for row in 0..20 {
        let x = rng::below(seed, number * 20 + row, 1_000_000);
        writeln!(text, "{seed},{number},{row},{x},w{}", x % 7).unwrap();
    }
    text
}

/// The models to train and the number of rows of a nonlinear function to train them on.
pub(crate) struct Workload {
    pub(crate) rows: u64,
    pub(crate) models: &'static [&'static str],
    /// The number of classes into which the function's values are divided, if they are.
    pub(crate) classes: Option<i64>,
}

/// A second or two of work, with both many-round and many-unit jobs.
pub(crate) const SHORT: Workload = Workload {
    rows: 3000,
    models: &["gradient_boosting:n_estimators=500", "random_forest:n_estimators=20", "ridge"],
    classes: None,
};

/// Several seconds of work.
pub(crate) const LONG: Workload = Workload {
    rows: 6000,
    models: &["gradient_boosting:n_estimators=3000", "random_forest:n_estimators=100"],
    classes: None,
};

/// Several seconds of a fit whose rounds the workers run together.
pub(crate) const SHARED: Workload = Workload { rows: 450_000, models: &["logistic"], classes: Some(20) };

impl Workload {
    /// Writes the table unless it exists, because another process may be reading it.
    fn table(&self, directory: &Path) -> PathBuf {
        let path = directory.join(format!("waves-{}.csv", self.rows));
        if path.exists() {
            return path;
        }
        let mut text = "a,b,c,d,y\n".to_string();
        for row in 0..self.rows {
            let draw = |column| rng::below(column, row, 1000) as i64;
            let a = draw(1);
            let b = draw(2);
            let c = draw(3);
            let d = draw(4);
            let value = (a * a - b * c) / 1000 + d;
            let class = |classes: i64| format!("class {}", (value + 1000) * classes / 3000);
            writeln!(text, "{a},{b},{c},{d},{}", self.classes.map_or_else(|| value.to_string(), class))
                .unwrap();
        }
        std::fs::write(&path, text).unwrap();
        path
    }

    /// Returns a `dml train` command. `place` is `--data DIR` for an in-process cluster or `--cluster
    /// ADDRESSES` for a remote one.
    fn command(&self, place: [&str; 2], directory: &Path, name: &str, seed: u64) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_dml"));
        command.arg("--json").args(place).arg("train").arg(self.table(directory));
        command.args(["--target", "y", "--name", name, "--seed", &seed.to_string()]);
        self.models.iter().for_each(|model| {
            command.args(["--model", model]);
        });
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        clean(&mut command);
        command
    }

    /// Returns the model digests of a fault-free run on one machine.
    pub(crate) fn undisturbed(&self, directory: &Path, seed: u64) -> Vec<String> {
        let data = directory.join("alone");
        let place = ["--data", data.to_str().unwrap()];
        let output = self.command(place, directory, "alone", seed).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        digests(&output.stdout)
    }
}

/// A `dml train` process that runs in the background.
pub(crate) struct Training {
    name: String,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<(Output, Duration)>>,
}

impl Training {
    /// Starts a training on the cluster of `workers`.
    pub(crate) fn start(
        work: &Workload,
        directory: &Path,
        workers: &[SocketAddr],
        name: &str,
        seed: u64,
    ) -> Self {
        let addresses: Vec<String> = workers.iter().map(|worker| format!("http://{worker}")).collect();
        let place = ["--cluster", &addresses.join(",")];
        let mut child = work.command(place, directory, name, seed).spawn().unwrap();
        let stop = Arc::new(AtomicBool::default());
        let stopped = stop.clone();
        let start = Instant::now();
        let thread = std::thread::spawn(move || {
            while child.try_wait().unwrap().is_none() {
                if stopped.load(Ordering::Relaxed) {
                    child.kill().unwrap();
                }
                std::thread::sleep(Duration::from_millis(20));
            }
            let took = start.elapsed();
            // The output fits in the pipe buffer, so the child cannot have blocked on it.
            (child.wait_with_output().unwrap(), took)
        });
        Self { name: name.into(), stop, thread: Some(thread) }
    }

    /// Returns whether the training is still running.
    pub(crate) fn runs(&self) -> bool {
        self.thread.as_ref().is_some_and(|thread| !thread.is_finished())
    }

    /// Waits for the training to finish. Returns its model digests and its duration.
    #[track_caller]
    pub(crate) fn end(mut self, limit: Duration) -> (Vec<String>, Duration) {
        let name = self.name.clone();
        until(limit, &format!("training {name} ends"), || {
            if self.runs() { Err("still running".into()) } else { Ok(()) }
        });
        let (output, took) = self.thread.take().unwrap().join().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "training {name} after {took:?}: {stderr}");
        (digests(&output.stdout), took)
    }
}

impl Drop for Training {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// Returns each model's algorithm and digest, sorted.
fn digests(output: &[u8]) -> Vec<String> {
    let view: Value = serde_json::from_slice(output).unwrap();
    let models = view["models"].as_array().unwrap();
    let describe =
        |model: &Value| format!("{} {}", model["kind"].as_str().unwrap(), model["digest"].as_str().unwrap());
    let mut digests: Vec<String> = models.iter().map(describe).collect();
    digests.sort();
    digests
}
