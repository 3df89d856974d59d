//! Compares the REST API with no-op axum handlers: fetching a small resource, predicting one row, and downloading and
//! uploading a table. Uploads must be durable, so they are also compared with a handler that writes the body to a file
//! and syncs it. All servers run on loopback in this process, and the same client alternates between them. Use the
//! ratios, not the absolute rates.
//!
//! ```text
//! cargo bench -p dml --bench rest [-- bodies]
//! ```
//!
//! The benchmark fails if it misses a target:
//!
//! - A small resource is served at half the no-op handler's rate or better.
//! - 32 connections get at least 20,000 single-row predictions per second.
//! - At half the measured maximum rate, the p99 prediction latency is at most 5 ms.
#![allow(clippy::print_stdout, reason = "the benchmark prints its results")]

#[path = "cluster/connection.rs"]
#[allow(dead_code, reason = "other benchmarks use the rest")]
mod connection;

use std::{
    fs,
    io::{Cursor, Write},
    net::SocketAddr,
    time::{Duration, Instant},
};

use axum::{
    Router,
    body::{Body, Bytes},
    extract::DefaultBodyLimit,
    routing::{get, post},
};
use connection::Connection;
use dml::{
    Cluster, Peer,
    cluster::Options,
    compute::table,
    net::transport::server::serve,
    view::{NewModel, TrainingRequest},
};
use futures_util::{StreamExt, stream};
use http_body_util::BodyExt;
use hyper::Request;
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::JoinSet};

/// The allocator that DML's programs use.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Duration of one run against one server.
const RUN_DURATION: Duration = Duration::from_secs(2);
const RUNS: usize = 3;

/// Rows in the table that is uploaded and downloaded. It fits in a worker's cache.
const ROWS: usize = 1_000_000;

/// Rows in a table that a worker does not cache, so its chunks are read from disk and their digests verified.
const MANY_ROWS: usize = 4 * ROWS;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    println!("load before: {}", load.trim());
    let data = tempfile::tempdir()?;
    let cluster = Cluster::start(Options { data: Some(data.path().into()), ..Options::default() })?;
    let dml = listen(cluster.workers()[0].router()).await?;
    let mut missed = MissedTargets::default();
    if !std::env::args().any(|argument| argument == "bodies") {
        requests(&cluster, dml, &mut missed).await?;
    }
    bodies(&cluster, dml).await?;
    missed.into_result()
}

/// Descriptions of the performance targets that were missed.
#[derive(Default)]
struct MissedTargets(Vec<String>);

impl MissedTargets {
    fn at_least(&mut self, label: &str, value: f64, minimum: f64) {
        if value < minimum {
            self.0.push(format!("{label}: {value:.2} is below the target of {minimum}"));
        }
    }

    fn into_result(self) -> Result<(), BoxError> {
        if self.0.is_empty() { Ok(()) } else { Err(self.0.join("; ").into()) }
    }
}

/// Measures the throughput and latency of small requests.
async fn requests(cluster: &Cluster, dml: SocketAddr, missed: &mut MissedTargets) -> Result<(), BoxError> {
    let client = cluster.client();
    let penguins = fs::read("data/penguins.csv")?;
    let dataset = client.upload("penguins", "text/csv", stream::iter([Ok(penguins.into())])).await?;
    let models = vec![NewModel { kind: "logistic".into(), ..NewModel::default() }];
    let training =
        client.create_training(&TrainingRequest::new("penguins", "species").models(models)).await?;
    let training = client.watch_training(&training.id.to_string(), |_| ()).await?;
    let model = training.best.ok_or("no model finished training")?;
    let row = json!({ "rows": [{ "island": "Biscoe", "bill_length_mm": 50, "bill_depth_mm": 15, "sex": "male",
        "flipper_length_mm": 225, "body_mass_g": 5600, "year": 2008 }] });
    let small = serde_json::to_string(&client.dataset("penguins").await?)?;
    let prediction = json!({ "predictions": [{ "prediction": "Gentoo", "probability_Adelie": 0.1, "probability_Gentoo": 0.8,
        "probability_Chinstrap": 0.1 }] });

    let bare = Router::new()
        .route("/alive", get(async || "alive\n"))
        .route("/small", get(async move || ([("content-type", "application/json")], small)))
        .route("/predict", post(async move |_: axum::Json<Value>| axum::Json(prediction)));
    let bare = listen(bare).await?;
    let path = format!("/v1/datasets/{}", dataset.id);
    let predict = format!("/v1/models/{model}/predict");
    let row = row.to_string();
    println!("\n{:34} {:>12} {:>12} {:>7}", "", "bare axum", "dml", "ratio");
    for connections in [1, 32] {
        let cases = [
            ("health check", "GET", "/alive", "/healthz", ""),
            ("a small resource", "GET", "/small", &path, ""),
            ("predict one row", "POST", "/predict", &predict, &row),
        ];
        for (label, method, bare_path, dml_path, body) in cases {
            let measure = async |address, path: &str| rate(address, connections, method, path, body).await;
            let (baseline, measured) =
                alternate(async || measure(bare, bare_path).await, async || measure(dml, dml_path).await)
                    .await?;
            print_row(&format!("{label}, {connections} connections, /s"), baseline, measured);
            match label {
                "a small resource" => missed.at_least(label, measured / baseline, 0.5),
                "predict one row" if connections == 32 => missed.at_least(label, measured, 20_000.0),
                _ => {}
            }
        }
    }
    println!(
        "\npredict one row, 32 connections, at half of each server's maximum rate: ms from the scheduled send time"
    );
    let sides = [("bare axum", bare, "/predict"), ("dml", dml, predict.as_str())];
    let mut results = [const { Vec::new() }; 2];
    for _ in 0..RUNS {
        for ((_, address, path), results) in sides.iter().zip(&mut results) {
            let max_rate = rate(*address, 32, "POST", path, &row).await?;
            let mut latencies = at_rate(*address, 32, max_rate / 2.0, path, &row).await?;
            latencies.sort_unstable();
            let ms =
                |part: f64| latencies[((latencies.len() - 1) as f64 * part) as usize].as_secs_f64() * 1e3;
            results.push((max_rate / 2.0, ms(0.5), ms(0.99)));
        }
    }
    for ((server, ..), results) in sides.iter().zip(results) {
        let median_of = |part: fn(&(f64, f64, f64)) -> f64| median(results.iter().map(part).collect());
        let rate = median_of(|run| run.0);
        let p50 = median_of(|run| run.1);
        let p99 = median_of(|run| run.2);
        println!("{server:34} {rate:.0}/s: median {p50:.2}, p99 {p99:.2}");
        if *server == "dml" {
            missed.at_least("predict one row, 1 / p99 in ms", 1.0 / p99, 1.0 / 5.0);
        }
    }
    Ok(())
}

/// Measures table download and upload throughput in MiB/s.
async fn bodies(cluster: &Cluster, dml: SocketAddr) -> Result<(), BoxError> {
    let client = cluster.client();
    for (name, rows) in [("many", MANY_ROWS), ("big", ROWS)] {
        client.upload(name, "text/csv", stream::iter([Ok(csv(0, rows, false).into())])).await?;
    }
    let arrow =
        client.content("big", "application/vnd.apache.arrow.stream").await?.collect().await?.to_bytes();
    let down = async move || {
        let slices: Vec<Bytes> =
            (0..arrow.len()).step_by(1 << 20).map(|at| slice_at(&arrow, at, 1 << 20)).collect();
        Body::from_stream(stream::iter(slices.into_iter().map(Ok::<_, std::io::Error>)))
    };
    let bare = Router::new()
        .route("/down", get(down))
        .route("/count", post(count))
        .route("/keep", post(write_and_sync))
        .layer(DefaultBodyLimit::disable());
    let bare = listen(bare).await?;
    println!("\n{:34} {:>12} {:>12} {:>7}", "MiB/s", "bare axum", "dml", "ratio");
    for (name, label, content_type) in [
        ("big", "Arrow", ARROW),
        ("many", "Arrow, from disk", ARROW),
        ("big", "CSV", "text/csv"),
        ("big", "NDJSON", "application/x-ndjson"),
    ] {
        let content = format!("/v1/datasets/{name}/content");
        let baseline = async || download(bare, "/down", "*/*").await;
        let (baseline, measured) =
            alternate(baseline, async || download(dml, &content, content_type).await).await?;
        print_row(&format!("download as {label}"), baseline, measured);
    }
    println!("\n{:34} {:>12} {:>12} {:>12}", "MiB/s", "count only", "sync only", "dml");
    for (nth, (label, content_type)) in
        [("Arrow", ARROW), ("CSV, short numbers", "text/csv"), ("CSV, six decimals", "text/csv")]
            .into_iter()
            .enumerate()
    {
        let cases = [(bare, "/count"), (bare, "/keep"), (dml, "/v1/datasets?name=again")];
        let mut rates = [const { Vec::new() }; 3];
        for run in 0..=RUNS {
            // Use a new table for each run, because existing chunks are not written again.
            let table = csv(1 + run + nth * (RUNS + 1), ROWS, nth == 2);
            let table = if content_type == ARROW { arrow_of(&table)? } else { table }.into();
            for ((address, path), rates) in cases.iter().zip(&mut rates) {
                rates.push(upload(*address, path, content_type, &table).await?);
            }
        }
        let [counted, synced, measured] = rates.map(|rates| median(rates[1..].to_vec()));
        println!("{:34} {counted:12.0} {synced:12.0} {measured:12.0}", format!("upload as {label}"));
    }
    Ok(())
}

const ARROW: &str = "application/vnd.apache.arrow.stream";

/// Generates a CSV table of short or long decimals that differs for each seed.
fn csv(seed: usize, rows: usize, long: bool) -> Vec<u8> {
    let mut csv = String::from("a,b,c,d,e,f,g,h\n");
    for n in 0..rows {
        let values = (0..8).map(|c| ((n * (c + 3)) % 1000 + seed, n % 97));
        let values = values.map(|(whole, part)| match long {
            true => format!("{:.6}", whole as f64 + part as f64 / 97.0),
            false => format!("{whole}.{part}"),
        });
        csv += &(values.collect::<Vec<_>>().join(",") + "\n");
    }
    csv.into()
}

fn arrow_of(csv: &[u8]) -> Result<Vec<u8>, BoxError> {
    let (chunks, _) = table::read_table(Cursor::new(csv), table::Limits::default())?;
    let mut stream = Vec::new();
    for (at, chunk) in chunks.iter().enumerate() {
        stream.extend_from_slice(table::stream_part(&table::encode(chunk), at == 0)?);
    }
    stream.extend_from_slice(&table::STREAM_END);
    Ok(stream)
}

/// Counts the bytes of a body: the baseline for any upload.
async fn count(body: Body) -> String {
    let mut stream = body.into_data_stream();
    let mut bytes = 0;
    while let Some(Ok(data)) = stream.next().await {
        bytes += data.len();
    }
    bytes.to_string()
}

/// Writes a body to a file and syncs it: the baseline for a durable upload.
async fn write_and_sync(body: Body) -> Result<String, String> {
    let mut file = tempfile::tempfile().map_err(|error| error.to_string())?;
    let mut stream = body.into_data_stream();
    while let Some(data) = stream.next().await {
        let data = data.map_err(|error| error.to_string())?;
        tokio::task::block_in_place(|| file.write_all(&data)).map_err(|error| error.to_string())?;
    }
    tokio::task::block_in_place(|| file.sync_data()).map_err(|error| error.to_string())?;
    Ok("kept".into())
}

async fn download(address: SocketAddr, path: &str, accept: &str) -> Result<f64, BoxError> {
    let peer = Peer::http(&address.to_string())?;
    let start = Instant::now();
    let response = peer.call(Request::get(path).header("accept", accept).body(Body::empty())?).await?;
    let mut body = response.into_body();
    let mut bytes = 0;
    while let Some(frame) = body.frame().await {
        bytes += frame?.into_data().map_or(0, |data| data.len());
    }
    Ok(mebibytes(bytes, start.elapsed()))
}

async fn upload(address: SocketAddr, path: &str, content_type: &str, body: &Bytes) -> Result<f64, BoxError> {
    let peer = Peer::http(&address.to_string())?;
    let start = Instant::now();
    let request = Request::post(path).header("content-type", content_type).body(Body::from(body.clone()))?;
    let response = peer.call(request).await?;
    if !response.status().is_success() {
        return Err(format!("{path}: {}", response.status()).into());
    }
    response.into_body().collect().await?;
    Ok(mebibytes(body.len(), start.elapsed()))
}

fn mebibytes(bytes: usize, time: Duration) -> f64 {
    bytes as f64 / time.as_secs_f64() / f64::from(1 << 20)
}

fn slice_at(bytes: &Bytes, at: usize, length: usize) -> Bytes {
    bytes.slice(at..bytes.len().min(at + length))
}

async fn listen(router: Router) -> Result<SocketAddr, BoxError> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(serve(listener, router, std::future::pending()));
    Ok(address)
}

/// Alternates between two measurements and returns their medians. The first run of each is a warm-up.
async fn alternate(
    baseline: impl AsyncFn() -> Result<f64, BoxError>,
    measured: impl AsyncFn() -> Result<f64, BoxError>,
) -> Result<(f64, f64), BoxError> {
    let mut first = Vec::new();
    let mut second = Vec::new();
    for run in 0..=RUNS {
        let a = baseline().await?;
        let b = measured().await?;
        if run > 0 {
            first.push(a);
            second.push(b);
        }
    }
    Ok((median(first), median(second)))
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Returns the throughput in requests per second on the given number of connections.
async fn rate(
    address: SocketAddr,
    connections: usize,
    method: &str,
    path: &str,
    body: &str,
) -> Result<f64, BoxError> {
    let mut tasks = JoinSet::new();
    let start = Instant::now();
    for _ in 0..connections {
        let method = method.to_string();
        let path = path.to_string();
        let body = body.to_string();
        tasks.spawn(async move {
            let mut connection = Connection::open(address).await?;
            let mut count = 0u64;
            while start.elapsed() < RUN_DURATION {
                connection.send(&method, &path, body.as_bytes()).await?;
                count += 1;
            }
            Ok::<u64, BoxError>(count)
        });
    }
    let mut all = 0;
    while let Some(count) = tasks.join_next().await {
        all += count??;
    }
    Ok(all as f64 / start.elapsed().as_secs_f64())
}

/// Returns the latency of each request at a fixed total rate. A late response delays the following requests, and that
/// delay counts toward their latency, which avoids coordinated omission.
async fn at_rate(
    address: SocketAddr,
    connections: usize,
    rate: f64,
    path: &str,
    body: &str,
) -> Result<Vec<Duration>, BoxError> {
    let mut tasks = JoinSet::new();
    let start = Instant::now();
    let interval = Duration::from_secs_f64(connections as f64 / rate);
    for connection in 0..connections {
        let path = path.to_string();
        let body = body.to_string();
        let first = start + interval.mul_f64(connection as f64 / connections as f64);
        tasks.spawn(async move {
            let mut connection = Connection::open(address).await?;
            let mut latencies = Vec::new();
            let mut due = first;
            while due < start + RUN_DURATION {
                let mut from = due;
                if Instant::now() < due {
                    tokio::time::sleep_until(due.into()).await;
                    // Do not charge the timer's 1 ms granularity to the server.
                    from = Instant::now();
                }
                connection.send("POST", &path, body.as_bytes()).await?;
                latencies.push(from.elapsed());
                due += interval;
            }
            Ok::<_, BoxError>(latencies)
        });
    }
    let mut all = Vec::new();
    while let Some(latencies) = tasks.join_next().await {
        all.extend(latencies??);
    }
    Ok(all)
}

fn print_row(label: &str, bare: f64, dml: f64) {
    println!("{label:34} {bare:12.0} {dml:12.0} {:7.2}", dml / bare);
}
