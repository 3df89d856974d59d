//! Measures sharded gradient boosting: the speedup when workers share a fit, and the overhead for a single worker.
//!
//! ```text
//! cargo bench -p dml --bench shards -- [rows] [iterations] [max_depth]
//! ```
//!
//! The on-disk db node and each worker run in separate processes. The db node stores the table (28 columns, two
//! classes). Each fit starts with fresh workers, whose caches are empty, and is timed from job creation to the finished
//! model. The configurations alternate for `DML_BENCH_TIMES` (default 5) runs, and their models are compared. Use the
//! median ratios, because absolute times depend on the machine.
#![allow(clippy::print_stdout, reason = "the benchmark prints its results")]

#[path = "cluster/connection.rs"]
mod connection;
#[path = "data/mod.rs"]
#[allow(dead_code, reason = "other benchmarks use the rest")]
mod data;

use std::{
    env, fs,
    net::SocketAddr,
    path::Path,
    process::{Child, Command, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use connection::Connection;
use data::{StoredTable, TARGET};
use dml::{
    Db, Digest, Model, Peer, Registry, Worker,
    compute::{
        Engine, Inputs,
        engine::{check_problem, shape},
    },
    core::{
        Body, Dataset, Job, JobSpec, Params, Split, Task, Value, Work,
        dataset::Chunk,
        node::{Request, Response},
    },
    net::{db, link::Link, transport::server::serve, worker},
    store::DiskStore,
};

/// The allocator that DML's programs use.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

const SEED: u64 = 42;
const ALGORITHM: &str = "gradient_boosting";
/// Environment variable with a child process's role: `db DIRECTORY` or `worker ADDRESS`. Unset in the benchmark itself.
const ROLE: &str = "DML_BENCH_ROLE";

/// A configuration: its name, the number of shards, and the number of threads of each worker.
type Configuration = (&'static str, i64, &'static [usize]);

const CONFIGURATIONS: [Configuration; 4] = [
    ("one unit: one worker, two threads", 1, &[2]),
    ("two shards: two workers, a thread each", 2, &[1, 1]),
    ("two shards: one worker, two threads", 2, &[2]),
    ("one unit: one worker, a thread", 1, &[1]),
];

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let role = env::var(ROLE).unwrap_or_default();
    match role.split_once(' ') {
        Some(("db", directory)) => run_db(Path::new(directory)).await,
        Some((_, address)) => run_worker(address).await,
        None => bench().await,
    }
}

/// Runs a db node and writes its address to a file in its directory.
async fn run_db(directory: &Path) -> Result<(), BoxError> {
    let store = Arc::new(DiskStore::open(directory.join("store"))?);
    let db = Db::start(store, db::Options::default())?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    fs::write(directory.join("address.tmp"), listener.local_addr()?.to_string())?;
    fs::rename(directory.join("address.tmp"), directory.join("address"))?;
    serve(listener, db.router(), std::future::pending()).await;
    Ok(())
}

async fn run_worker(address: &str) -> Result<(), BoxError> {
    let options = worker::Options { slots: 1, ..worker::Options::default() };
    let link = Link::new([Peer::http(&format!("http://{address}"))?]);
    Worker::new(link, Engine::new(Registry::default()), options).run().await;
    Ok(())
}

/// A child process in one of the roles, which is killed on drop.
struct Process(Child);

impl Process {
    fn start(role: &str, threads: usize) -> Result<Self, BoxError> {
        let mut command = Command::new(env::current_exe()?);
        // Size both thread pools as on a machine with `threads` cores.
        command.envs(["RAYON_NUM_THREADS", "TOKIO_WORKER_THREADS"].map(|pool| (pool, threads.to_string())));
        command.env(ROLE, role).stdout(Stdio::null());
        Ok(Self(command.spawn()?))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

async fn bench() -> Result<(), BoxError> {
    let numbers: Vec<i64> = env::args().filter_map(|argument| argument.parse().ok()).collect();
    let rows = numbers.first().map_or(1_000_000, |&rows| rows as usize);
    let iterations = numbers.get(1).copied().unwrap_or(100);
    // Trees have 31 leaves, or as many as the given depth allows.
    let (depth, leaves) = numbers.get(2).map_or((0, 31), |&depth| (depth, 1 << depth.clamp(1, 10)));
    let directory = tempfile::tempdir()?;
    let mut table = StoredTable::write(directory.path(), SEED, rows)?;
    let problem = check_problem(&table.dataset, Task::Classification, TARGET, None)?;
    let engine = Engine::new(Registry::default());
    let split = Split::All;
    let work = Work::Prepare { problem: problem.clone(), split, seed: 1 };
    let prepare =
        JobSpec { parent: None, role: "bench".into(), work, plan: engine.plan_prepare(&table.dataset) };
    let profile = engine.run(&prepare, &table)?;
    let prepared = Digest::of(&profile);
    table.results = vec![profile.into()];

    let _db = Process::start(&format!("db {}", directory.path().display()), 2)?;
    let address = wait_for_address(directory.path()).await?;
    let mut connection = Connection::open(address).await?;
    let chunks = table.dataset.chunks.iter().map(|chunk| chunk.digest);
    for digest in chunks.chain([prepared]) {
        let bytes = table.blob(digest)?;
        connection.send_as("application/octet-stream", "PUT", &format!("/v1/blobs/{digest}"), &bytes).await?;
    }
    connection.create(Body::Dataset((*table.dataset).clone())).await?;
    // A record must reference the profile blob, as the prepare job's record does in a training.
    let profile = Chunk { digest: prepared, rows: 1, bytes: table.results[0].len() as u64 };
    let holder = Dataset { rows: 1, chunks: vec![profile], columns: table.dataset.columns.clone() };
    connection.create(Body::Dataset(holder)).await?;

    println!("{rows} rows, 28 columns, {iterations} iterations, {leaves} leaves");
    println!("{:<40} {:>8} {:>8} {:>8}", "configuration", "s", "ratio", "rounds");
    let mut first = f64::NAN;
    let mut models = Vec::new();
    let mut ratios = CONFIGURATIONS.map(|_| Vec::new());
    for run in 0..env::var("DML_BENCH_TIMES").map_or(Ok(5), |times| times.parse::<usize>())? {
        for ((name, shards, workers), ratios) in CONFIGURATIONS.into_iter().zip(&mut ratios) {
            let overrides = [
                ("n_estimators", iterations),
                ("max_depth", depth),
                ("max_leaves", leaves),
                ("shards", shards),
            ];
            let overrides = overrides.map(|(name, value)| (name.to_string(), Value::Int(value)));
            let params =
                engine.registry().check(ALGORITHM, Task::Classification, &Params(overrides.into()))?;
            let plan = engine.plan_fit(ALGORITHM, &params, &shape(&table.dataset, &problem))?;
            let problem = problem.clone();
            let work =
                Work::Fit { problem, split, prepared, kind: ALGORITHM.into(), params, seed: 5, bag: None };
            let job = JobSpec { parent: None, role: format!("bench/{run}/{name}"), work, plan };
            let start = |threads: &usize| Process::start(&format!("worker {address}"), *threads);
            let _workers = workers.iter().map(start).collect::<Result<Vec<_>, _>>()?;
            tokio::time::sleep(Duration::from_secs(1)).await;
            let start = Instant::now();
            let (model, rounds) = run_fit(&mut connection, job).await?;
            let seconds = start.elapsed().as_secs_f64();
            first = if name == CONFIGURATIONS[0].0 { seconds } else { first };
            println!("{name:<40} {seconds:>8.2} {:>8.2} {rounds:>8}", seconds / first);
            ratios.push(seconds / first);
            models.push(Digest::of(&model.learner));
        }
    }
    println!("\n{:<40} {:>8} {:>8} {:>8}", "ratios", "median", "min", "max");
    for ((name, ..), mut ratios) in CONFIGURATIONS.into_iter().zip(ratios).skip(1) {
        ratios.sort_by(f64::total_cmp);
        if let (Some(min), Some(max)) = (ratios.first(), ratios.last()) {
            println!("{name:<40} {:>8.2} {min:>8.2} {max:>8.2}", ratios[ratios.len() / 2]);
        }
    }
    let same = models.windows(2).all(|pair| pair[0] == pair[1]);
    println!("{}", if same { "all models have the same trees" } else { "models differ" });
    if same { Ok(()) } else { Err("models differ".into()) }
}

async fn wait_for_address(directory: &Path) -> Result<SocketAddr, BoxError> {
    for _ in 0..200 {
        if let Ok(address) = fs::read_to_string(directory.join("address")) {
            return Ok(address.parse()?);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Err("the db node did not start".into())
}

/// Creates a fit job and waits for it. Returns the model and the last round observed.
async fn run_fit(connection: &mut Connection, spec: JobSpec) -> Result<(Model, u32), BoxError> {
    let id = spec.id();
    let rounds = spec.plan.rounds;
    connection.create(Body::Job(Job::new(spec))).await?;
    let mut last_round = 0;
    let mut seen = 0;
    loop {
        let watch = Request::Watch { id, seen, wait_ms: 1000 };
        let Response::Family { entries, version } = connection.request(&watch).await? else {
            return Err("the db node did not return the job".into());
        };
        let Some(job) = entries.into_iter().next().and_then(|entry| entry.record.body?.into_job()) else {
            return Err("the job was deleted".into());
        };
        if let Some(reason) = job.failure {
            return Err(reason.into());
        }
        if let Some(result) = job.result() {
            let bytes = connection.send("GET", &format!("/v1/blobs/{result}"), b"").await?;
            return Ok((Model::from_bytes(&bytes)?, last_round));
        }
        last_round = job.progress.round.min(rounds);
        seen = version;
    }
}
