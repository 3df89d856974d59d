//! Measures the load that many workers put on three db nodes.
//!
//! ```text
//! cargo build --release && cargo bench -p dml --bench workers -- [workers…]
//! ```
//!
//! The workers are real ones with one slot each, and use real sockets. Only their computation is simulated: a work unit
//! sleeps. Up to 250 of them share a process, so that a thousand fit on one machine. Each size is measured idle, and
//! then with one job whose units take 10 s, 1 s and 0.1 s. Since everything shares the machine's cores, the CPU time of
//! the db nodes per unit says more than the rate of units.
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
    collections::BTreeSet,
    env, fs,
    io::{self, Write},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};

use connection::Connection;
use dml::{
    Client, Learner, Registry, Worker,
    compute::{Algorithm, Domain, Encoding, Engine, Fit, Param, Predict, Reduced, Scores, Shape, WorkError},
    core::{Params, Plan, Task},
    net::{
        discovery::{Discovery, StaticAddresses},
        link::Link,
        transport::{peer, server::Server},
        worker,
    },
    view::{NewModel, Role, TrainingRequest},
};
use ndarray::{Array1, Array2};
use nodes::{Cluster, Process};
use serde::{Deserialize, Serialize};
use tokio::{net::TcpListener, time::sleep};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The variable that makes this program run workers, as `COUNT,DB-ADDRESS,…`.
const HOST_VARIABLE: &str = "DML_BENCH_HOST";

/// The variable that names the file in which all workers log the units that they start.
const LOG_VARIABLE: &str = "DML_BENCH_LOG";

const WORKERS_PER_PROCESS: usize = 250;

/// The time before each measurement. It exceeds the period in which a new worker refreshes its db nodes more often.
const WARM_UP: Duration = Duration::from_secs(15);

const WINDOW: Duration = Duration::from_secs(20);

/// The further time for which a job runs. A lease that ends late because of congestion has expired by then.
const LEASE_WATCH: Duration = Duration::from_secs(100);

/// The units of the job, which are more than any measurement completes.
const UNITS: u32 = 60_000;

const COUNTERS: [&str; 4] =
    ["dml_pieces_done_total", "dml_requests_total", "dml_leases_lost_total", "dml_leases_orphaned_total"];

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    if let Ok(host) = env::var(HOST_VARIABLE) {
        let (count, dbs) = host.split_once(',').ok_or("expected COUNT,DB-ADDRESS,…")?;
        let dbs: Vec<SocketAddr> = dbs.split(',').map(str::parse).collect::<Result<_, _>>()?;
        for _ in 0..count.parse()? {
            start_worker(&dbs, env::var(LOG_VARIABLE)?.as_ref()).await?;
        }
        return std::future::pending().await;
    }
    let sizes: Vec<usize> = env::args().skip(1).filter_map(|argument| argument.parse().ok()).collect();
    println!(
        "workers | unit | units/s | slots busy | leases lost | orphaned | repeated | requests/s | busiest db, cores | all db, cores | workers, cores | db MiB | connections to all db | to each db"
    );
    for size in if sizes.is_empty() { vec![100, 400, 1000] } else { sizes } {
        run(size).await?;
    }
    Ok(())
}

/// Starts a worker that knows all db nodes from the start, as it would from a DNS name.
async fn start_worker(dbs: &[SocketAddr], log: &Path) -> Result<Worker, BoxError> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let link = Link::discover(Discovery::new(vec![Box::new(StaticAddresses(dbs.to_vec()))]), peer::http());
    let mut registry = Registry::default();
    registry.add(Sleeper { log: log.into() })?;
    let options = worker::Options { address: Some(listener.local_addr()?), slots: 1, ..Default::default() };
    let worker = Worker::new(link, Arc::new(Engine::new(registry)), options);
    let router = worker.router();
    tokio::spawn(async move { Server::default().serve(listener, router, std::future::pending()).await });
    let running = worker.clone();
    tokio::spawn(async move { running.run().await });
    Ok(worker)
}

async fn run(size: usize) -> Result<(), BoxError> {
    let cluster = Cluster::dml(3).await?;
    let log = tempfile::NamedTempFile::new()?.into_temp_path();
    let api = start_worker(&cluster.addresses, &log).await?;
    let client = Client::new([dml::Peer::router(api.router())]);
    let table = dml::compute::table::encode(&data::batch(&data::rows(1, 0, 100)));
    let chunks = futures_util::stream::iter([Ok(table.into())]);
    client.upload("table", "application/vnd.apache.arrow.stream", chunks).await?;
    let dbs: Vec<String> = cluster.addresses.iter().map(ToString::to_string).collect();
    let mut hosts = Vec::new();
    for first in (1..size).step_by(WORKERS_PER_PROCESS) {
        let count = WORKERS_PER_PROCESS.min(size - first);
        let mut command = Command::new(env::current_exe()?);
        command.env(HOST_VARIABLE, format!("{count},{}", dbs.join(","))).env(LOG_VARIABLE, &log);
        hosts.push(Process::start(command)?);
    }
    while client.nodes().await?.iter().filter(|node| node.role == Role::Worker).count() < size {
        sleep(Duration::from_secs(1)).await;
    }
    measure(&cluster, &hosts, size, Duration::ZERO, &log).await?;
    for millis in [10_000, 1000, 100] {
        let params = serde_json::from_value(serde_json::json!({ "millis": millis }))?;
        let models = vec![NewModel { kind: "sleeper".into(), params }];
        let id =
            client.create_training(&TrainingRequest::new("table", "x0").models(models)).await?.id.to_string();
        measure(&cluster, &hosts, size, Duration::from_millis(millis), &log).await?;
        client.cancel(&id).await?;
    }
    api.stop(Duration::ZERO).await;
    Ok(())
}

/// Prints one row of results, for work units of this duration.
async fn measure(
    cluster: &Cluster,
    hosts: &[Process],
    size: usize,
    unit: Duration,
    log: &Path,
) -> Result<(), BoxError> {
    let initial = read_counters(cluster).await?;
    // The first units start together and end together, which is not the steady state.
    sleep(WARM_UP + unit).await;
    let cpu = |processes: &[Process]| -> Vec<f64> {
        processes.iter().map(|process| nodes::cpu_time(&process.id()).as_secs_f64()).collect()
    };
    let before = read_counters(cluster).await?;
    let start = Instant::now();
    let dbs_before = cpu(&cluster.nodes);
    let hosts_before = cpu(hosts);
    sleep(WINDOW).await;
    let after = read_counters(cluster).await?;
    let [units, requests] = std::array::from_fn(|n| after[n] - before[n]);
    let seconds = start.elapsed().as_secs_f64();
    let cores = |processes: &[Process], before: Vec<f64>| -> Vec<f64> {
        cpu(processes).into_iter().zip(before).map(|(now, before)| (now - before) / seconds).collect()
    };
    let dbs = cores(&cluster.nodes, dbs_before);
    let connections: Vec<usize> =
        cluster.addresses.iter().map(count_connections).collect::<Result<_, _>>()?;
    let worker_cores: f64 = cores(hosts, hosts_before).iter().sum();
    if !unit.is_zero() {
        sleep(LEASE_WATCH).await;
    }
    // In this order, the counters include every lease whose end caused a repetition.
    let repeated = count_repeated_units(log, unit)?;
    let last = read_counters(cluster).await?;
    let [_, _, lost, orphaned] = std::array::from_fn(|n| last[n] - initial[n]);
    let rate = units / seconds;
    println!(
        "{size} | {} | {rate:.0} | {:.0}% | {lost} | {orphaned} | {repeated} | {:.0} | {:.2} | {:.2} | {:.2} | {:.0} | {} | {connections:?}",
        if unit.is_zero() { "idle".into() } else { format!("{unit:?}") },
        100.0 * rate * unit.as_secs_f64() / size as f64,
        requests / seconds,
        dbs.iter().copied().fold(0.0, f64::max),
        dbs.iter().sum::<f64>(),
        worker_cores,
        cluster.nodes.iter().map(|node| nodes::rss(&node.id())).fold(0.0, f64::max),
        connections.iter().sum::<usize>(),
    );
    Ok(())
}

/// Returns how often a unit of this duration was started again, by the workers' own account.
fn count_repeated_units(log: &Path, unit: Duration) -> io::Result<usize> {
    let prefix = format!("{} ", unit.as_millis());
    let log = fs::read_to_string(log)?;
    let mut started = BTreeSet::new();
    Ok(log.lines().filter(|line| line.starts_with(&prefix) && !started.insert(*line)).count())
}

/// Returns the number of established TCP connections to a server.
fn count_connections(server: &SocketAddr) -> io::Result<usize> {
    const ESTABLISHED: &str = "01";
    let port = format!(":{:04X}", server.port());
    let is_inbound = |line: &&str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [_, local, _, state, ..] = fields[..] else { return false };
        state == ESTABLISHED && local.ends_with(&port)
    };
    Ok(fs::read_to_string("/proc/net/tcp")?.lines().filter(is_inbound).count())
}

/// Returns each of [`COUNTERS`], summed over its labels and the db nodes.
async fn read_counters(cluster: &Cluster) -> Result<[f64; COUNTERS.len()], BoxError> {
    let mut totals = [0.0; COUNTERS.len()];
    for address in &cluster.addresses {
        let page = String::from_utf8(Connection::open(*address).await?.send("GET", "/metrics", b"").await?)?;
        for (series, value) in page.lines().filter_map(|line| line.rsplit_once(' ')) {
            if let Some(n) = COUNTERS.iter().position(|name| series.starts_with(name)) {
                totals[n] += value.parse::<f64>()?;
            }
        }
    }
    Ok(totals)
}

/// A learner whose work units sleep. Each returns its own index, so that every result is a new blob.
struct Sleeper {
    log: PathBuf,
}

#[derive(Serialize, Deserialize)]
struct Zero;

impl Predict for Zero {
    fn predict(&self, x: &Array2<f64>) -> Scores {
        Scores::Values(Array1::zeros(x.nrows()))
    }
}

impl Learner for Sleeper {
    type State = ();
    type Partial = (i64, u32);
    type Model = Zero;

    fn kind(&self) -> Algorithm {
        let millis =
            Param { name: "millis", about: "", domain: Domain::Int { default: 0, min: 0, max: 60_000 } };
        Algorithm {
            name: "sleeper",
            about: "",
            tasks: vec![Task::Regression],
            params: vec![millis],
            default: false,
            parallel: true,
            deterministic: true,
            exportable: vec!["native"],
            encoding: Encoding::Dense,
        }
    }

    fn plan(&self, _: &Params, _: &Shape) -> Plan {
        Plan { rounds: 1, units: UNITS, fold: true }
    }

    fn start(&self, _: &Fit) -> Result<(), WorkError> {
        Ok(())
    }

    fn unit(&self, fit: &Fit, _: u32, unit: u32, (): &()) -> Result<(i64, u32), WorkError> {
        let millis = fit.params.int("millis");
        let log = fs::File::options().append(true).open(&self.log);
        log.and_then(|mut log| log.write_all(format!("{millis} {unit}\n").as_bytes()))
            .expect("the log is writable");
        std::thread::sleep(Duration::from_millis(millis as u64));
        Ok((millis, unit))
    }

    fn fold(&self, _: &Fit, _: u32, (): (), _: Vec<(i64, u32)>) -> Result<Reduced<(), Zero>, WorkError> {
        Ok(Reduced::Done(Zero))
    }
}
