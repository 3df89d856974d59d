//! Measures the single-row prediction latency of a five-member ensemble, both healthy and with one member's blob
//! removed from every db node. Each case has its own worker, served on loopback in this process, and their runs
//! alternate. The benchmark fails if losing a member more than doubles the p99 latency.
//!
//! ```text
//! cargo bench -p dml --bench ensemble
//! ```
#![allow(clippy::print_stdout, reason = "the benchmark prints its results")]

#[path = "cluster/connection.rs"]
#[allow(dead_code, reason = "other benchmarks use the rest")]
mod connection;

use std::{
    fs,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use connection::Connection;
use dml::{
    Client, Db, Peer, Registry, Worker,
    compute::Engine,
    net::{db, link::Link, transport::server::serve, worker::Options},
    store::{MemoryStore, Store},
};
use serde_json::Value;
use tokio::{net::TcpListener, task::JoinSet};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Duration of one run. All runs together outlast the retry delay for a lost member, so the worker tries to fetch it
/// several times.
const RUN_DURATION: Duration = Duration::from_secs(3);
const RUNS: usize = 5;

/// Maximum ratio of degraded to healthy p99 latency.
const MAX_P99_RATIO: f64 = 2.0;

const PREDICT: &str = "/v1/ml-distributed/predict";

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    println!("load before: {}", fs::read_to_string("/proc/loadavg").unwrap_or_default().trim());
    let house = fs::read("data/house_pricing/other/one_prediction_house_pricing_test.json")?;
    let store = Arc::new(MemoryStore::default());
    let db = Db::start(store.clone(), db::Options::default())?;
    let healthy = worker(&db);
    let running = healthy.clone();
    tokio::spawn(async move { running.run().await });
    let client = Client::new([Peer::router(healthy.router())]);
    let healthy = listen(&healthy).await?;
    let fitted = post_json(healthy, "/v1/ml-distributed/fit", b"").await?;
    let training = client.get_training(fitted["training"].as_str().ok_or("no training")?).await?;
    let lost = training.models.iter().find_map(|model| model.digest).ok_or("no member was fitted")?;
    time_first_request("healthy", healthy, &house).await?;
    store.remove_blob(lost, Duration::ZERO)?;
    // A worker that has not seen the member yet, as after a restart.
    let degraded = listen(&worker(&db)).await?;
    time_first_request("member lost", degraded, &house).await?;

    println!(
        "\n{:14} {:>4} {:>10} {:>10} {:>10} {:>10}",
        "", "", "requests", "p50 ms", "p99 ms", "p99 ratio"
    );
    let mut worst: f64 = 0.0;
    for connections in [1, 8] {
        let mut healthy_times = Vec::new();
        let mut degraded_times = Vec::new();
        for _ in 0..RUNS {
            healthy_times.extend(times(healthy, connections, &house).await?);
            degraded_times.extend(times(degraded, connections, &house).await?);
        }
        let healthy_p99 = print_row("healthy", connections, healthy_times);
        let degraded_p99 = print_row("member lost", connections, degraded_times);
        println!("{:>63.2}", degraded_p99 / healthy_p99);
        worst = worst.max(degraded_p99 / healthy_p99);
    }
    if worst > MAX_P99_RATIO {
        Err(format!("the p99 ratio is {worst:.2}, above the limit of {MAX_P99_RATIO}").into())
    } else {
        Ok(())
    }
}

fn worker(db: &Db) -> Worker {
    let link = Link::new([Peer::router(db.router())]);
    Worker::new(link, Engine::new(Registry::default()), Options::default())
}

async fn listen(worker: &Worker) -> Result<SocketAddr, BoxError> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(serve(listener, worker.router(), std::future::pending()));
    Ok(address)
}

async fn post_json(address: SocketAddr, path: &str, body: &[u8]) -> Result<Value, BoxError> {
    let bytes = Connection::open(address).await?.send("POST", path, body).await?;
    Ok(serde_json::from_slice(&bytes)?)
}

/// Times the first request, which has to fetch and evaluate the members.
async fn time_first_request(label: &str, address: SocketAddr, row: &[u8]) -> Result<(), BoxError> {
    let start = Instant::now();
    let response = post_json(address, PREDICT, row).await?;
    let used = &response["members_used"];
    let total = &response["members_total"];
    println!(
        "{label}: {used} of {total} members, first response in {:.1} ms",
        start.elapsed().as_secs_f64() * 1e3
    );
    Ok(())
}

/// Returns the latency of each request in one run, in milliseconds.
async fn times(address: SocketAddr, connections: usize, row: &[u8]) -> Result<Vec<f64>, BoxError> {
    let mut tasks = JoinSet::new();
    let run_start = Instant::now();
    for _ in 0..connections {
        let row = row.to_vec();
        tasks.spawn(async move {
            let mut connection = Connection::open(address).await?;
            let mut times = Vec::new();
            while run_start.elapsed() < RUN_DURATION {
                let start = Instant::now();
                connection.send("POST", PREDICT, &row).await?;
                times.push(start.elapsed().as_secs_f64() * 1e3);
            }
            Ok::<_, BoxError>(times)
        });
    }
    let mut all = Vec::new();
    while let Some(times) = tasks.join_next().await {
        all.extend(times??);
    }
    Ok(all)
}

/// Prints one row of results and returns the p99 latency.
fn print_row(label: &str, connections: usize, mut times: Vec<f64>) -> f64 {
    times.sort_by(f64::total_cmp);
    let quantile = |q: f64| times[((times.len() - 1) as f64 * q) as usize];
    println!("{label:14} {connections:4} {:10} {:10.3} {:10.3}", times.len(), quantile(0.5), quantile(0.99));
    quantile(0.99)
}
