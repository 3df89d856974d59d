//! Measures how a small job and a study share two one-slot workers, and how soon a cancelled study stops.
//!
//! ```text
//! cargo build --release && cargo bench -p dml --bench sharing -- [rows] [runs]
//! ```
//!
//! The db node and each worker run in separate processes, and each worker has one thread. The study has two boosting
//! trials, one per worker. Each run times it alone, and then with a ridge training on 300 rows submitted every two
//! seconds. Every request has a new seed, so no result is reused.
#![allow(clippy::print_stdout, reason = "the benchmark prints its results")]

#[path = "cluster/connection.rs"]
#[allow(dead_code, reason = "other benchmarks use the rest")]
mod connection;
#[path = "data/mod.rs"]
#[allow(dead_code, reason = "other benchmarks use the rest")]
mod data;
#[path = "cluster/nodes.rs"]
#[allow(dead_code, reason = "other benchmarks use the rest")]
mod nodes;

use std::{
    cell::Cell,
    process::Command,
    time::{Duration, Instant},
};

use dml::{
    Client, Peer,
    core::training::State,
    view::{StudyRequest, TrainingRequest},
};
use nodes::Process;
use serde_json::json;
use tokio::time::sleep;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The pause between small jobs.
const PAUSE: Duration = Duration::from_secs(2);

struct Bench {
    client: Client,
    workers: Vec<Process>,
    last_seed: Cell<u64>,
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let mut numbers = std::env::args().skip(1).filter_map(|argument| argument.parse().ok());
    let rows = numbers.next().unwrap_or(200_000);
    let runs = numbers.next().unwrap_or(5);
    let db = nodes::Cluster::dml(1).await?;
    let bench = Bench::start(&db).await?;
    bench.upload("large", rows).await?;
    bench.upload("small", 300).await?;

    let mut alone = Vec::new();
    for _ in 0..20 {
        alone.push(bench.small_job(0).await?);
    }
    print_summary("small job alone, s", alone);
    for priority in [0, 100] {
        let mut latencies = Vec::new();
        let mut ratios = Vec::new();
        for _ in 0..runs {
            let undisturbed = bench.study().await?;
            let disturb = async {
                loop {
                    sleep(PAUSE).await;
                    latencies.push(bench.small_job(priority).await?);
                }
            };
            let disturbed =
                tokio::select! { seconds = bench.study() => seconds, failure = disturb => failure };
            ratios.push(disturbed? / undisturbed);
        }
        print_summary(&format!("small job at priority {priority} beside the study, s"), latencies);
        print_summary("duration of that study / duration alone", ratios);
    }
    let mut stops = Vec::new();
    for _ in 0..runs {
        stops.push(bench.cancellation().await?);
    }
    print_summary("from cancellation to idle CPUs, s", stops);
    Ok(())
}

impl Bench {
    async fn start(db: &nodes::Cluster) -> Result<Self, BoxError> {
        let mut workers = Vec::new();
        let mut peers = Vec::new();
        for _ in 0..2 {
            let address = nodes::free_address()?;
            let mut command = Command::new(nodes::program("worker")?);
            command.args(["--log", "error", "--slots", "1", "--listen", &address.to_string()]);
            command.args(["--join", &db.addresses[0].to_string()]).env("RAYON_NUM_THREADS", "1");
            workers.push(Process::start(command)?);
            nodes::wait_for(address, "/readyz").await?;
            peers.push(Peer::http(&address.to_string())?);
        }
        Ok(Self { client: Client::new(peers), workers, last_seed: Cell::new(0) })
    }

    async fn upload(&self, name: &str, rows: usize) -> Result<(), BoxError> {
        let table = dml::compute::table::encode(&data::batch(&data::rows(1, 0, rows)));
        let chunks = futures_util::stream::iter([Ok(table.into())]);
        self.client.upload(name, "application/vnd.apache.arrow.stream", chunks).await?;
        Ok(())
    }

    fn next_seed(&self) -> u64 {
        self.last_seed.set(self.last_seed.get() + 1);
        self.last_seed.get()
    }

    /// Returns the seconds from submitting a small training to its result.
    async fn small_job(&self, priority: i32) -> Result<f64, BoxError> {
        let mut request = TrainingRequest::new("small", "x0").model("ridge").seed(self.next_seed());
        request.options.priority = Some(priority);
        let start = Instant::now();
        let id = self.client.create_training(&request).await?.id.to_string();
        match self.client.watch_training(&id, |_| ()).await?.state {
            State::Succeeded => Ok(start.elapsed().as_secs_f64()),
            state @ (State::Queued | State::Running | State::Failed | State::Cancelled) => {
                Err(format!("the small job is {state:?}").into())
            }
        }
    }

    async fn start_study(&self) -> Result<String, BoxError> {
        let space = json!({ "learning_rate": [0.02, 0.021] });
        let request: StudyRequest = serde_json::from_value(json!({
            "dataset": "large", "target": data::TARGET, "strategy": "grid", "seed": self.next_seed(),
            "models": [{ "kind": "gradient_boosting", "params": { "n_estimators": 800 }, "space": space }],
        }))?;
        Ok(self.client.create_study(&request).await?.id.to_string())
    }

    /// Returns the seconds that the trials of a study take.
    async fn study(&self) -> Result<f64, BoxError> {
        let start = Instant::now();
        let study = self.client.study(&self.start_study().await?, Duration::from_secs(300)).await?;
        let seconds = start.elapsed().as_secs_f64();
        let best = study.training.ok_or("the study has no result")?;
        self.client.cancel(&best.to_string()).await?;
        self.until_idle().await;
        Ok(seconds)
    }

    /// Returns the seconds for which the workers go on computing after a study is cancelled.
    async fn cancellation(&self) -> Result<f64, BoxError> {
        let id = self.start_study().await?;
        // Vary the phase between the cancellation and the workers' heartbeats.
        sleep(PAUSE + Duration::from_millis(self.next_seed() * 370 % 1000)).await;
        let start = Instant::now();
        self.client.cancel_study(&id).await?;
        Ok((self.until_idle().await - start).as_secs_f64())
    }

    /// Waits until the workers use less than a fifth of a core. Returns the time from which they did.
    async fn until_idle(&self) -> Instant {
        const WINDOW: Duration = Duration::from_millis(100);
        let cpu = || self.workers.iter().map(|worker| nodes::cpu_time(&worker.id())).sum::<Duration>();
        loop {
            let start = Instant::now();
            let before = cpu();
            sleep(WINDOW).await;
            if cpu() - before < WINDOW / 5 {
                return start;
            }
        }
    }
}

fn print_summary(what: &str, mut values: Vec<f64>) {
    values.sort_by(f64::total_cmp);
    if let (Some(least), Some(most)) = (values.first(), values.last()) {
        println!(
            "{what}: median {:.3} ({least:.3} to {most:.3}, n = {})",
            values[values.len() / 2],
            values.len()
        );
    }
}
