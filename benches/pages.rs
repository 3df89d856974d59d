//! Measures how long a worker takes to serve each console page and API list, on a cluster with 10,000 models and 1,000
//! nodes and on a nearly empty one. No page's cost should grow with the cluster, and the benchmark fails if a page
//! takes more than 100 ms.
//!
//! ```text
//! cargo bench -p dml --bench pages -- [models]
//! ```
#![allow(clippy::print_stdout, reason = "the benchmark prints its results")]

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::body::Body as HttpBody;
use dml::{
    Client, Db, Peer, Registry, Worker,
    compute::Engine,
    core::{
        Body, Job, JobSpec, Record,
        node::{Claim, Request},
    },
    net::{db, link::Link, worker},
    store::{MemoryStore, Store},
    view::{NewModel, TrainingRequest},
};
use futures_util::stream;
use http_body_util::BodyExt;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

const NODES: usize = 1000;
const RUNS: usize = 7;

/// Maximum time for any page on the large cluster.
const LIMIT: Duration = Duration::from_millis(100);

const PAGES: [&str; 17] = [
    "/",
    "/datasets",
    "/datasets/penguins",
    "/train?dataset=penguins&target=species",
    "/tune?dataset=penguins&target=species",
    "/trainings",
    "/trainings/penguins-species",
    "/studies",
    "/models",
    "/models/penguins-species",
    "/predictions",
    "/jobs",
    "/cluster",
    "/logs",
    "/docs",
    "/v1/models?limit=50",
    "/v1/trainings?limit=50",
];

/// Pages that read a whole collection, and so have no limit.
const SORTED_PAGES: [&str; 2] = ["/trainings?sort=accuracy", "/models?sort=accuracy"];

/// A worker connected to its own db node.
struct Deployment {
    worker: Worker,
    api: Peer,
    link: Link,
}

impl Deployment {
    fn start(store: Arc<MemoryStore>) -> Result<Self, BoxError> {
        let db = Db::start(store, db::Options::default())?;
        let link = Link::new([Peer::router(db.router())]);
        let worker = Worker::new(link.clone(), Engine::new(Registry::default()), worker::Options::default());
        Ok(Self { api: Peer::router(worker.router()), worker, link })
    }

    /// Returns a page's median response time after one warm-up run, and its size in bytes.
    async fn time(&self, page: &str) -> Result<(Duration, usize), BoxError> {
        let mut times = Vec::new();
        let mut bytes = 0;
        for run_index in 0..=RUNS {
            let start = Instant::now();
            let response = self.api.call(hyper::Request::get(page).body(HttpBody::empty())?).await?;
            if response.status() != 200 {
                return Err(format!("{page}: {}", response.status()).into());
            }
            bytes = response.into_body().collect().await?.to_bytes().len();
            if run_index > 0 {
                times.push(start.elapsed());
            }
        }
        times.sort_unstable();
        Ok((times[RUNS / 2], bytes))
    }
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let requested = std::env::args().skip(1).find_map(|argument| argument.parse().ok());
    let models: u64 = requested.unwrap_or(10_000);
    let small_store = Arc::new(MemoryStore::default());
    let small = Deployment::start(small_store.clone())?;
    train(&small).await?;
    let large_store = Arc::new(MemoryStore::default());
    clone_trainings(&small_store, &large_store, models)?;
    let large = Deployment::start(large_store)?;
    for n in 0..NODES {
        let claim = Claim::new(format!("worker-{n}"), 1);
        large.link.ask(&Request::Claim(claim)).await?;
    }
    println!("{:40} {:>10} {:>22} {:>10}", "", "1 model", format!("{models} models"), "KiB");
    let mut slow = Vec::new();
    for page in PAGES.into_iter().chain(SORTED_PAGES) {
        let (small_time, _) = small.time(page).await?;
        let (large_time, bytes) = large.time(page).await?;
        let ms = |time: Duration| format!("{:.1} ms", time.as_secs_f64() * 1e3);
        println!("{page:40} {:>10} {:>22} {:>10}", ms(small_time), ms(large_time), bytes >> 10);
        slow.extend((large_time > LIMIT && PAGES.contains(&page)).then_some(page));
    }
    if slow.is_empty() { Ok(()) } else { Err(format!("above {LIMIT:?}: {}", slow.join(", ")).into()) }
}

/// Trains one real model.
async fn train(deployment: &Deployment) -> Result<(), BoxError> {
    let worker = deployment.worker.clone();
    let running = tokio::spawn(async move { worker.run().await });
    let client = Client::new([deployment.api.clone()]);
    let table = std::fs::read("data/penguins.csv")?;
    client.upload("penguins", "text/csv", stream::iter([Ok(table.into())])).await?;
    let models = vec![NewModel { kind: "gaussian_nb".into(), ..NewModel::default() }];
    let training =
        client.create_training(&TrainingRequest::new("penguins", "species").models(models)).await?;
    client.watch_training(&training.id.to_string(), |_| ()).await?;
    running.abort();
    Ok(())
}

/// Fills `target` with the dataset in `source` and `models` clones of its training. The clones have different seeds and
/// are named one second apart, but share the same results.
fn clone_trainings(source: &MemoryStore, target: &MemoryStore, models: u64) -> Result<(), BoxError> {
    let records: Vec<Record> =
        source.records()?.iter().map(|(_, bytes)| Record::from_bytes(bytes)).collect::<Result<_, _>>()?;
    let mut all = Vec::new();
    for record in &records {
        for blob in record.body.iter().flat_map(Body::blobs) {
            target.put_blob(blob, &source.blob(blob)?.ok_or("a blob is missing")?)?;
        }
        if let Some(dataset) = record.dataset() {
            all.push((dataset.id(), Some(record.to_bytes())));
        }
    }
    let training = records.iter().find_map(|record| Some((record, record.training()?)));
    let (root, training) = training.ok_or("the store has no training")?;
    for seed in 0..models {
        let mut variant = training.clone();
        variant.spec.seed = seed;
        let id = variant.spec.id();
        let mut record = Record::new(Body::Training(variant));
        let created_ms = root.names.created_ms() + seed * 1000;
        record.names.set_created_ms(created_ms);
        root.names.all().for_each(|name| record.names.assign(name.into(), created_ms));
        all.push((id, Some(record.to_bytes())));
        for child in &records {
            let Some(job) = child.job() else { continue };
            let job = Job { spec: JobSpec { parent: Some(id), ..job.spec.clone() }, ..job.clone() };
            all.push((
                job.spec.id(),
                Some(Record { body: Some(Body::Job(job)), ..child.clone() }.to_bytes()),
            ));
        }
    }
    target.commit(&all)?;
    Ok(())
}
