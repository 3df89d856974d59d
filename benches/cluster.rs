//! Black-box benchmarks of db nodes, with real processes, sockets and disks on one machine.
//!
//! ```text
//! cargo build --release && cargo bench -p dml --bench cluster -- [claims|latency|writes|failover|names|election|put|restart|first|idle] ...
//! ```
//!
//! The programs are taken from `target/release`, or from the directory in `DML_BIN`. If `ETCD` is set
//! (`benches/etcd.sh` sets it), the same clients also measure writes and failover on etcd, in alternating runs.
#![allow(clippy::print_stdout, reason = "the benchmark prints its results")]

#[path = "cluster/connection.rs"]
mod connection;
#[path = "cluster/ledger.rs"]
mod ledger;
#[path = "cluster/nodes.rs"]
mod nodes;
#[path = "cluster/writes.rs"]
mod writes;

use std::{
    env, fs,
    net::SocketAddr,
    path::Path,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use connection::Connection;
use dml::{
    Db, Digest,
    core::{
        Body, Dataset, Job, Record,
        dataset::{Chunk, Column, ColumnType, Summary},
        job::{JobSpec, Plan, Work},
        lease::Lease,
        node::{Call, Claim, Request, WorkOutcome},
    },
    net::{db, transport::server::serve},
    store::{DiskStore, MemoryStore, Store},
};
use nodes::{Cluster, Process, cpu_time, free_address, program, rss, start_db, wait_for};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{sync::mpsc, task::JoinSet, time::sleep};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    // cargo adds `--bench`.
    let selected: Vec<String> = env::args().skip(1).filter(|argument| !argument.starts_with("--")).collect();
    let all =
        ["claims", "latency", "writes", "failover", "names", "election", "put", "restart", "first", "idle"];
    if let Some(unknown) = selected.iter().find(|name| !all.contains(&name.as_str())) {
        return Err(format!("unknown benchmark '{unknown}': choose from {}", all.join(", ")).into());
    }
    for name in all.into_iter().filter(|name| selected.is_empty() || selected.iter().any(|w| w == name)) {
        let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
        println!("\n{name}   (cargo bench -p dml --bench cluster -- {name}; load before: {})", load.trim());
        match name {
            "claims" => claims().await?,
            "latency" => latency().await?,
            "writes" => writes::throughput(Cluster::dml(3).await?).await?,
            "failover" => writes::failover().await?,
            "names" => writes::throughput(Cluster::ledger(3).await?).await?,
            "election" => writes::election().await?,
            "put" => ledger::large_put().await?,
            "restart" => restart().await?,
            "first" => first_result().await?,
            _ => idle().await?,
        }
    }
    Ok(())
}

// ---- No-op work units.

const WORKERS: usize = 8;
const SLOTS: usize = 32;
/// Number of concurrent jobs.
const JOBS: u64 = 8;
/// Number of work units per job.
const UNITS: u64 = 500;
const WARM_UP: Duration = Duration::from_secs(1);
const WINDOW: Duration = Duration::from_secs(8);

/// Measures throughput and CPU cost per work unit, with workers that report each unit as soon as they claim it.
async fn claims() -> Result<(), BoxError> {
    println!("{WORKERS} workers with {SLOTS} slots each, {JOBS} concurrent jobs of {UNITS} units");
    println!(
        "nodes   units/s   report p50   report p99   CPU / unit: nodes    load   requests/s without work"
    );
    for nodes in [1, 3, 1, 3] {
        let cluster = Cluster::dml(nodes).await?;
        let (reports, costs) = measure_claims(&cluster).await?;
        let units = reports.len() as u64;
        let bare = bare_requests(&cluster).await?;
        let [p50, p99] = [0.5, 0.99].map(|q| millis(quantile(&reports, q)));
        let [node_cost, load_cost] =
            costs.map(|cost| format!("{:.0} µs", cost.as_micros() as f64 / units as f64));
        let rate = per_second(units, WINDOW);
        println!(
            "{nodes:5} {rate:9.0}   {p50:>10}   {p99:>10}   {node_cost:>18} {load_cost:>7}   {bare:23.0}"
        );
    }
    Ok(())
}

/// Returns the latency of each report in the measurement window, and the CPU time of the nodes and of the load
/// generator.
async fn measure_claims(cluster: &Cluster) -> Result<(Vec<Duration>, [Duration; 2]), BoxError> {
    let mut feed = JobFeed::prepare(cluster.addresses[0]).await?;
    let blob = feed.blob;
    let (samples, mut received) = mpsc::unbounded_channel();
    let mut workers = JoinSet::new();
    for n in 0..WORKERS {
        let address = cluster.addresses[n % cluster.addresses.len()];
        let samples = samples.clone();
        workers.spawn(async move { work(n, SLOTS, address, blob, samples).await });
    }
    let mut reports = Vec::new();
    let mut all = 0;
    let mut rejections = Vec::new();
    let start = Instant::now();
    let mut before = None;
    loop {
        let left = (WARM_UP + WINDOW).saturating_sub(start.elapsed());
        if left.is_zero() {
            break;
        }
        if before.is_none() && start.elapsed() >= WARM_UP {
            // The warm-up is over: discard its samples.
            before = Some([cluster.cpu(), cpu_time("self")]);
            reports = Vec::new();
        }
        tokio::select! {
            Some(elapsed) = received.recv() => {
                match elapsed {
                    Ok(elapsed) => reports.push(elapsed),
                    Err(reason) => rejections.push(reason),
                }
                all += 1;
                if all % UNITS == 0 {
                    feed.job().await?;
                }
            }
            Some(ended) = workers.join_next() => ended??,
            () = sleep(left.min(Duration::from_millis(100))) => {}
        }
    }
    let before = before.ok_or("the warm-up did not end")?;
    let costs = [cluster.cpu() - before[0], cpu_time("self") - before[1]];
    if let Some(reason) = rejections.first() {
        println!("{} of {all} reports were rejected; first error: {reason}", rejections.len());
    }
    Ok((reports, costs))
}

/// A source of no-op jobs, whose work units all have the same precomputed result.
struct JobFeed {
    connection: Connection,
    dataset: Digest,
    blob: Digest,
    jobs: u64,
}

impl JobFeed {
    async fn prepare(address: SocketAddr) -> Result<Self, BoxError> {
        let mut connection = Connection::open(address).await?;
        let bytes = b"a partial, and a model";
        let blob = Digest::of(bytes);
        connection.send("PUT", &format!("/v1/blobs/{blob}"), bytes).await?;
        // The dataset record references the blob, which protects it from garbage collection.
        let chunks = vec![Chunk { digest: blob, rows: 1, bytes: bytes.len() as u64 }];
        let dataset = Dataset { rows: 1, chunks, ..tiny_dataset(0) };
        let id = dataset.id();
        connection.create(Body::Dataset(dataset)).await?;
        let mut feed = Self { connection, dataset: id, blob, jobs: 0 };
        for _ in 0..JOBS {
            feed.job().await?;
        }
        Ok(feed)
    }

    async fn job(&mut self) -> Result<(), BoxError> {
        self.jobs += 1;
        let plan = Plan { rounds: 1, units: UNITS as u32, fold: false };
        let work = Work::Predict { model: self.blob, dataset: self.dataset };
        let spec = JobSpec { parent: None, role: format!("predict-{}", self.jobs), work, plan };
        self.connection.create(Body::Job(Job::new(spec))).await
    }
}

/// The part of a claim response that is needed to report results.
#[derive(Deserialize)]
struct ClaimResponse {
    work: Vec<LeasedUnit>,
}

#[derive(Deserialize)]
struct LeasedUnit {
    lease: Lease,
}

/// Simulates a worker. It claims one work unit per slot and reports them all in one request, as real workers do with
/// units that finish together. Each report is followed by a claim for the next unit. Sends each report's latency, or
/// the reason that it was rejected, to `samples`.
async fn work(
    n: usize,
    slots: usize,
    address: SocketAddr,
    result: Digest,
    samples: mpsc::UnboundedSender<Result<Duration, String>>,
) -> Result<(), BoxError> {
    let claim = |slots: usize, wait_ms| {
        Request::Claim(Claim { wait_ms, ..Claim::new(format!("worker-{n}"), slots as u32) })
    };
    let mut connection = Connection::open(address).await?;
    let mut work = Vec::new();
    loop {
        if work.is_empty() {
            work = connection.request::<ClaimResponse>(&claim(slots, 20_000)).await?.work;
        }
        let report = |unit: LeasedUnit| Request::report(unit.lease, WorkOutcome::Partial(result));
        let requests: Vec<Call> =
            work.drain(..).flat_map(|unit| [report(unit), claim(1, 0)]).map(Call::of_cluster).collect();
        let start = Instant::now();
        let responses = connection.send("POST", "/v1/asks", &serde_json::to_vec(&requests)?).await?;
        for response in serde_json::from_slice::<Vec<Value>>(&responses)? {
            if response["Ok"]["work"].is_array() {
                work.extend(serde_json::from_value::<ClaimResponse>(response["Ok"].clone())?.work);
                continue;
            }
            let elapsed =
                if response["Ok"] == "done" { Ok(start.elapsed()) } else { Err(response.to_string()) };
            samples.send(elapsed)?;
        }
    }
}

/// Returns the rate of no-op requests on one connection per worker slot, which is the limit that HTTP alone sets on
/// this machine.
async fn bare_requests(cluster: &Cluster) -> Result<f64, BoxError> {
    let done = Arc::new(AtomicU64::new(0));
    let start = Instant::now();
    let mut clients = JoinSet::new();
    for n in 0..WORKERS * SLOTS {
        let address = cluster.addresses[n % cluster.addresses.len()];
        let done = done.clone();
        clients.spawn(async move {
            let mut connection = Connection::open(address).await?;
            while start.elapsed() < Duration::from_secs(2) {
                connection.send("GET", "/healthz", b"").await?;
                done.fetch_add(1, Ordering::Relaxed);
            }
            Ok::<_, BoxError>(())
        });
    }
    while let Some(ended) = clients.join_next().await {
        ended??;
    }
    Ok(per_second(done.load(Ordering::Relaxed), start.elapsed()))
}

/// Measures the round trip of one work unit for one single-slot worker, and the disk's share of it.
async fn latency() -> Result<(), BoxError> {
    let directory = tempfile::tempdir()?;
    let syncs = syncs(directory.path())?;
    println!(
        "4 KiB written and synced: median {}, p99 {}",
        millis(quantile(&syncs, 0.5)),
        millis(quantile(&syncs, 0.99))
    );
    println!("                          claim + report: median     p99     max   report alone: median");
    for round in 0..2 {
        let stores: [(&str, Arc<dyn Store>); 2] = [
            ("memory, in this process", Arc::new(MemoryStore::default())),
            ("disk, in this process", Arc::new(DiskStore::open(directory.path().join(format!("{round}")))?)),
        ];
        for (name, store) in stores {
            let db = Db::start(store, db::Options::default())?;
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
            let address = listener.local_addr()?;
            let serving = tokio::spawn(serve(listener, db.router(), std::future::pending()));
            measure_latency(name, address).await?;
            serving.abort();
        }
        let cluster = Cluster::dml(1).await?;
        measure_latency("disk, a db process", cluster.addresses[0]).await?;
    }
    Ok(())
}

async fn measure_latency(name: &str, address: SocketAddr) -> Result<(), BoxError> {
    let feed = JobFeed::prepare(address).await?;
    let (samples, mut received) = mpsc::unbounded_channel();
    let worker = tokio::spawn(work(0, 1, address, feed.blob, samples));
    let mut trips = Vec::new();
    let mut reports = Vec::new();
    let mut last = Instant::now();
    // Stop before the units run out, because the next claim would block.
    for _ in 0..JOBS * UNITS - 1 {
        let Some(report) = received.recv().await else { return worker.await? };
        trips.push(last.elapsed());
        reports.push(report?);
        last = Instant::now();
    }
    worker.abort();
    let [p50, p99, max] = [0.5, 0.99, 1.0].map(|q| millis(quantile(&trips, q)));
    println!("{name:25} {p50:>23} {p99:>7} {max:>7}   {:>20}", millis(quantile(&reports, 0.5)));
    Ok(())
}

/// Measures the latency of small synced writes in a directory.
fn syncs(directory: &Path) -> Result<Vec<Duration>, BoxError> {
    use std::io::Write;
    let mut file = fs::File::create(directory.join("sync"))?;
    let write = |_| {
        let start = Instant::now();
        file.write_all(&[7; 4096])?;
        file.sync_data()?;
        Ok(start.elapsed())
    };
    (0..300).map(write).collect()
}

// ---- Startup time and idle cost.

const RECORDS: u64 = 5000;
const BLOBS: u64 = 500;

/// Measures the time from starting a db node that holds 500 MiB to its first response.
async fn restart() -> Result<(), BoxError> {
    let directory = tempfile::tempdir()?;
    {
        let store = DiskStore::open(directory.path())?;
        let mut chunks = Vec::new();
        for number in 0..BLOBS {
            let bytes: Vec<u8> = number.to_le_bytes().repeat((1 << 20) / 8);
            chunks.push(Chunk { digest: Digest::of(&bytes), rows: 1000, bytes: 1 << 20 });
            store.put_blob(Digest::of(&bytes), &bytes)?;
        }
        let record = |number| {
            let wide = (0..20).flat_map(|_| tiny_dataset(number).columns).collect();
            let chunk = chunks[number as usize % chunks.len()].clone();
            let dataset = Dataset { rows: 1000, columns: wide, chunks: vec![chunk] };
            let id = dataset.id();
            let mut record = Record::new(Body::Dataset(dataset));
            record.names.set_created_ms(number);
            record.names.assign(format!("dataset-{number}"), number);
            (id, Some(record.to_bytes()))
        };
        store.commit(&(0..RECORDS).map(record).collect::<Vec<_>>())?;
    }
    println!(
        "{BLOBS} blobs of 1 MiB, {RECORDS} records of 20 columns; all in the page cache; killed each time"
    );
    for _ in 0..5 {
        let address = free_address()?;
        let start = Instant::now();
        let node = start_db(address, directory.path(), &[])?;
        wait_for(address, "/readyz").await?;
        println!("ready after {}; {:.1} MiB", millis(start.elapsed()), rss(&node.id()));
    }
    Ok(())
}

/// Measures the time from starting `dml up` to the first results.
async fn first_result() -> Result<(), BoxError> {
    println!("   listens   uploaded   first result   training finished");
    for _ in 0..7 {
        let directory = tempfile::tempdir()?;
        let address = free_address()?;
        let start = Instant::now();
        let data = directory.path().join("data");
        let mut up = Command::new(program("dml")?);
        up.arg("--data").arg(data).arg("up").args(["--listen", &address.to_string()]);
        let _up = Process::start(up)?;
        wait_for(address, "/readyz").await?;
        let listens = start.elapsed();
        let mut api = Connection::open(address).await?;
        let table: String = (0..100).map(|x| format!("{x},{}\n", 3 * x + 1)).collect();
        let csv = format!("x,y\n{table}");
        api.send_as("text/csv", "POST", "/v1/datasets?name=line", csv.as_bytes()).await?;
        let uploaded = start.elapsed();
        let training = json!({ "dataset": "line", "target": "y", "models": [{ "kind": "linear" }] });
        let bytes = api.send("POST", "/v1/trainings", training.to_string().as_bytes()).await?;
        let view: Value = serde_json::from_slice(&bytes)?;
        let path = format!("/v1/trainings/{}", view["id"].as_str().unwrap_or_default());
        let mut first = None;
        loop {
            let view: Value = serde_json::from_slice(&api.send("GET", &path, b"").await?)?;
            if view["progress"].as_f64().unwrap_or(0.0) > 0.0 {
                first.get_or_insert_with(|| start.elapsed());
            }
            if view["state"] == "succeeded" {
                break;
            }
            sleep(Duration::from_millis(1)).await;
        }
        let [listens, uploaded, finished] = [listens, uploaded, start.elapsed()].map(millis);
        let first = millis(first.ok_or("the training reported no progress")?);
        println!("{listens:>10} {uploaded:>10} {first:>14} {finished:>19}");
    }
    Ok(())
}

/// Measures the memory and CPU use of idle db nodes.
async fn idle() -> Result<(), BoxError> {
    println!("nodes   memory (MiB)          % of a core each, over 20 s");
    for nodes in [1, 3] {
        let cluster = Cluster::dml(nodes).await?;
        sleep(Duration::from_secs(2)).await;
        let before: Vec<Duration> = cluster.nodes.iter().map(|node| cpu_time(&node.id())).collect();
        sleep(Duration::from_secs(20)).await;
        let used = cluster.nodes.iter().zip(before).map(|(node, before)| {
            let share = (cpu_time(&node.id()) - before).as_secs_f64() / 20.0;
            format!("{:.2}", share * 100.0)
        });
        let memory: Vec<String> =
            cluster.nodes.iter().map(|node| format!("{:.1}", rss(&node.id()))).collect();
        println!("{nodes:5}   {:20}  {}", memory.join(" "), used.collect::<Vec<_>>().join(" "));
    }
    Ok(())
}

fn tiny_dataset(number: u64) -> Dataset {
    let summary = Summary::Numeric { min: 0.0, max: 1.0, mean: 0.5, std: 0.25, counts: Vec::new() };
    let name = format!("column-{}-{number}", std::process::id());
    let columns = vec![Column { name, r#type: ColumnType::Float, nulls: 0, summary }];
    Dataset { rows: 0, columns, chunks: Vec::new() }
}

fn quantile(durations: &[Duration], q: f64) -> Duration {
    let mut sorted = durations.to_vec();
    sorted.sort();
    let last = sorted.len().saturating_sub(1);
    sorted.get((last as f64 * q).round() as usize).copied().unwrap_or_default()
}

fn millis(duration: Duration) -> String {
    format!("{:.2} ms", duration.as_secs_f64() * 1000.0)
}

fn per_second(count: u64, time: Duration) -> f64 {
    count as f64 / time.as_secs_f64()
}
