//! What the REST API costs beside a handler of axum that does nothing: a small resource, a row predicted at once, a table
//! down and up. What comes up must be durable, so there a handler that writes the body to a file and syncs it is asked
//! as well. All serve in this process on loopback, and are asked in turns by the same client; ratios tell.
//!
//! ```text
//! cargo bench -p dml --bench rest [-- bodies]
//! ```
//!
//! It fails if a limit is missed: a small resource at half the rate of the handler, 20,000 rows predicted a second on 32
//! connections, and at half their rate 99 of 100 within 5 ms.
#![allow(clippy::print_stdout, reason = "a bench prints its tables")]

#[path = "cluster/connection.rs"]
#[allow(dead_code, reason = "other benches use the rest")]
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
    net::serve::serve,
    view::{NewModel, NewTraining},
};
use futures_util::{StreamExt, stream};
use http_body_util::BodyExt;
use hyper::Request;
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::JoinSet};

/// That of DML's own programs.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// How long each side is asked in a turn, and how many turns there are.
const TURN: Duration = Duration::from_secs(2);
const TURNS: usize = 3;

/// How many rows the table has that goes up and down. A worker keeps it at hand.
const ROWS: usize = 1_000_000;

/// How many rows one has that a worker does not keep: its bytes come from the disk, and their digests are checked.
const MANY_ROWS: usize = 4 * ROWS;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    println!("load before: {}", load.trim());
    let data = tempfile::tempdir()?;
    let cluster = Cluster::start(Options { data: Some(data.path().into()), ..Options::default() })?;
    let dml = listen(cluster.workers()[0].router()).await?;
    let mut limits = Limits::default();
    if !std::env::args().any(|argument| argument == "bodies") {
        requests(&cluster, dml, &mut limits).await?;
    }
    bodies(&cluster, dml).await?;
    limits.end()
}

/// What is owed.
#[derive(Default)]
struct Limits(Vec<String>);

impl Limits {
    fn at_least(&mut self, what: &str, value: f64, least: f64) {
        if value < least {
            self.0.push(format!("{what}: {value:.2}, and at least {least} is owed"));
        }
    }

    fn end(self) -> Result<(), Failure> {
        if self.0.is_empty() { Ok(()) } else { Err(self.0.join("; ").into()) }
    }
}

/// Small requests, in how many a second are answered.
async fn requests(cluster: &Cluster, dml: SocketAddr, limits: &mut Limits) -> Result<(), Failure> {
    let client = cluster.client();
    let penguins = fs::read("data/penguins.csv")?;
    let dataset = client.upload("penguins", "text/csv", stream::iter([Ok(penguins.into())])).await?;
    let models = vec![NewModel { kind: "logistic".into(), ..NewModel::default() }];
    let training = client.train(&NewTraining { models, ..NewTraining::new("penguins", "species") }).await?;
    let training = client.watch(&training.id.to_string(), |_| ()).await?;
    let model = training.best.ok_or("no model was finished")?;
    let row = json!({ "rows": [{ "island": "Biscoe", "bill_length_mm": 50, "bill_depth_mm": 15, "sex": "male",
        "flipper_length_mm": 225, "body_mass_g": 5600, "year": 2008 }] });
    let small = serde_json::to_string(&client.dataset("penguins").await?)?;
    let said = json!({ "predictions": [{ "prediction": "Gentoo", "probability_Adelie": 0.1, "probability_Gentoo": 0.8,
        "probability_Chinstrap": 0.1 }] });

    let bare = Router::new()
        .route("/alive", get(async || "alive\n"))
        .route("/small", get(async move || ([("content-type", "application/json")], small)))
        .route("/predict", post(async move |_: axum::Json<Value>| axum::Json(said)));
    let bare = listen(bare).await?;
    let path = format!("/v1/datasets/{}", dataset.id);
    let predict = format!("/v1/models/{model}/predict");
    let row = row.to_string();
    println!("\n{:34} {:>12} {:>12} {:>7}", "", "bare axum", "dml", "ratio");
    for connections in [1, 32] {
        let asked = [
            ("nothing", "GET", "/alive", "/healthz", ""),
            ("a small resource", "GET", "/small", &path, ""),
            ("a row predicted", "POST", "/predict", &predict, &row),
        ];
        for (what, method, plain, ours, body) in asked {
            let ask = async |address, path: &str| rate(address, connections, method, path, body).await;
            let (theirs, ours) =
                in_turns(async || ask(bare, plain).await, async || ask(dml, ours).await).await?;
            line(&format!("{what}, {connections} connections, /s"), theirs, ours);
            match what {
                "a small resource" => limits.at_least(what, ours / theirs, 0.5),
                "a row predicted" if connections == 32 => limits.at_least(what, ours, 20_000.0),
                _ => {}
            }
        }
    }
    println!(
        "\na row predicted, 32 connections, each at half the rate that it managed: ms from when it was due"
    );
    let sides = [("bare axum", bare, "/predict"), ("dml", dml, predict.as_str())];
    let mut found = [const { Vec::new() }; 2];
    for _ in 0..TURNS {
        for ((_, address, path), found) in sides.iter().zip(&mut found) {
            let most = rate(*address, 32, "POST", path, &row).await?;
            let mut took = at_rate(*address, 32, most / 2.0, path, &row).await?;
            took.sort_unstable();
            let ms = |part: f64| took[((took.len() - 1) as f64 * part) as usize].as_secs_f64() * 1e3;
            found.push((most / 2.0, ms(0.5), ms(0.99)));
        }
    }
    for ((who, ..), found) in sides.iter().zip(found) {
        let of = |part: fn(&(f64, f64, f64)) -> f64| median(found.iter().map(part).collect());
        let (rate, half, most) = (of(|turn| turn.0), of(|turn| turn.1), of(|turn| turn.2));
        println!("{who:34} {rate:.0}/s: median {half:.2}, p99 {most:.2}");
        if *who == "dml" {
            limits.at_least("1 / ms of a row predicted, p99", 1.0 / most, 1.0 / 5.0);
        }
    }
    Ok(())
}

/// A table down and up, in MiB a second.
async fn bodies(cluster: &Cluster, dml: SocketAddr) -> Result<(), Failure> {
    let client = cluster.client();
    for (name, rows) in [("many", MANY_ROWS), ("big", ROWS)] {
        client.upload(name, "text/csv", stream::iter([Ok(csv(0, rows, false).into())])).await?;
    }
    let arrow = client.content("big").await?.collect().await?.to_bytes();
    let down = async move || {
        let pieces: Vec<Bytes> =
            (0..arrow.len()).step_by(1 << 20).map(|at| piece(&arrow, at, 1 << 20)).collect();
        Body::from_stream(stream::iter(pieces.into_iter().map(Ok::<_, std::io::Error>)))
    };
    let bare = Router::new()
        .route("/down", get(down))
        .route("/count", post(count))
        .route("/keep", post(keep))
        .layer(DefaultBodyLimit::disable());
    let bare = listen(bare).await?;
    println!("\n{:34} {:>12} {:>12} {:>7}", "MiB/s", "bare axum", "dml", "ratio");
    for (name, what, kind) in [
        ("big", "Arrow", ARROW),
        ("many", "Arrow, from the disk", ARROW),
        ("big", "CSV", "text/csv"),
        ("big", "NDJSON", "application/x-ndjson"),
    ] {
        let content = format!("/v1/datasets/{name}/content");
        let theirs = async || download(bare, "/down", "*/*").await;
        let (theirs, ours) = in_turns(theirs, async || download(dml, &content, kind).await).await?;
        line(&format!("a table down as {what}"), theirs, ours);
    }
    println!("\n{:34} {:>12} {:>12} {:>12}", "MiB/s", "only counted", "only synced", "dml");
    for (nth, (what, kind)) in
        [("Arrow", ARROW), ("CSV, short numbers", "text/csv"), ("CSV, six decimals", "text/csv")]
            .into_iter()
            .enumerate()
    {
        let asked = [(bare, "/count"), (bare, "/keep"), (dml, "/v1/datasets?name=again")];
        let mut rates = [const { Vec::new() }; 3];
        for turn in 0..=TURNS {
            // Another table each time: chunks that are there already are not written again.
            let table = csv(1 + turn + nth * (TURNS + 1), ROWS, nth == 2);
            let table = if kind == ARROW { arrow_of(&table)? } else { table }.into();
            for ((address, path), rates) in asked.iter().zip(&mut rates) {
                rates.push(upload(*address, path, kind, &table).await?);
            }
        }
        let [counted, synced, ours] = rates.map(|rates| median(rates[1..].to_vec()));
        println!("{:34} {counted:12.0} {synced:12.0} {ours:12.0}", format!("a table up as {what}"));
    }
    Ok(())
}

const ARROW: &str = "application/vnd.apache.arrow.stream";

/// A table of decimals, short or long ones, another for each seed.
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

fn arrow_of(csv: &[u8]) -> Result<Vec<u8>, Failure> {
    let (chunks, _) = table::read_table(Cursor::new(csv), table::Limits::default())?;
    let mut stream = Vec::new();
    for (at, chunk) in chunks.iter().enumerate() {
        stream.extend_from_slice(table::stream_part(&table::encode(chunk), at == 0)?);
    }
    stream.extend_from_slice(&table::STREAM_END);
    Ok(stream)
}

/// What the least is that a server does with a body.
async fn count(body: Body) -> String {
    let mut stream = body.into_data_stream();
    let mut bytes = 0;
    while let Some(Ok(piece)) = stream.next().await {
        bytes += piece.len();
    }
    bytes.to_string()
}

/// What the least is that a server does with a body that must not be lost.
async fn keep(body: Body) -> Result<String, String> {
    let mut file = tempfile::tempfile().map_err(|error| error.to_string())?;
    let mut stream = body.into_data_stream();
    while let Some(piece) = stream.next().await {
        let piece = piece.map_err(|error| error.to_string())?;
        tokio::task::block_in_place(|| file.write_all(&piece)).map_err(|error| error.to_string())?;
    }
    tokio::task::block_in_place(|| file.sync_data()).map_err(|error| error.to_string())?;
    Ok("kept".into())
}

async fn download(address: SocketAddr, path: &str, accept: &str) -> Result<f64, Failure> {
    let peer = Peer::http(&address.to_string())?;
    let start = Instant::now();
    let answer = peer.call(Request::get(path).header("accept", accept).body(Body::empty())?).await?;
    let (mut body, mut bytes) = (answer.into_body(), 0);
    while let Some(frame) = body.frame().await {
        bytes += frame?.into_data().map_or(0, |data| data.len());
    }
    Ok(mebibytes(bytes, start.elapsed()))
}

async fn upload(address: SocketAddr, path: &str, kind: &str, body: &Bytes) -> Result<f64, Failure> {
    let peer = Peer::http(&address.to_string())?;
    let start = Instant::now();
    let request = Request::post(path).header("content-type", kind).body(Body::from(body.clone()))?;
    let answer = peer.call(request).await?;
    if !answer.status().is_success() {
        return Err(format!("{path}: {}", answer.status()).into());
    }
    answer.into_body().collect().await?;
    Ok(mebibytes(body.len(), start.elapsed()))
}

fn mebibytes(bytes: usize, time: Duration) -> f64 {
    bytes as f64 / time.as_secs_f64() / f64::from(1 << 20)
}

fn piece(bytes: &Bytes, at: usize, length: usize) -> Bytes {
    bytes.slice(at..bytes.len().min(at + length))
}

async fn listen(router: Router) -> Result<SocketAddr, Failure> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(serve(listener, router, std::future::pending()));
    Ok(address)
}

/// Measures both in turns, after a turn that does not count, and gives their medians.
async fn in_turns(
    theirs: impl AsyncFn() -> Result<f64, Failure>,
    ours: impl AsyncFn() -> Result<f64, Failure>,
) -> Result<(f64, f64), Failure> {
    let (mut first, mut second) = (Vec::new(), Vec::new());
    for turn in 0..=TURNS {
        let (a, b) = (theirs().await?, ours().await?);
        if turn > 0 {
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

/// How many requests a second are answered on so many connections.
async fn rate(
    address: SocketAddr,
    connections: usize,
    method: &str,
    path: &str,
    body: &str,
) -> Result<f64, Failure> {
    let mut tasks = JoinSet::new();
    let start = Instant::now();
    for _ in 0..connections {
        let (method, path, body) = (method.to_string(), path.to_string(), body.to_string());
        tasks.spawn(async move {
            let mut connection = Connection::open(address).await?;
            let mut count = 0u64;
            while start.elapsed() < TURN {
                connection.send(&method, &path, body.as_bytes()).await?;
                count += 1;
            }
            Ok::<u64, Failure>(count)
        });
    }
    let mut all = 0;
    while let Some(count) = tasks.join_next().await {
        all += count??;
    }
    Ok(all as f64 / start.elapsed().as_secs_f64())
}

/// How long each request takes at so many a second in all. A late answer delays those after it, and counts against them.
async fn at_rate(
    address: SocketAddr,
    connections: usize,
    rate: f64,
    path: &str,
    body: &str,
) -> Result<Vec<Duration>, Failure> {
    let mut tasks = JoinSet::new();
    let (start, apart) = (Instant::now(), Duration::from_secs_f64(connections as f64 / rate));
    for connection in 0..connections {
        let (path, body) = (path.to_string(), body.to_string());
        let first = start + apart.mul_f64(connection as f64 / connections as f64);
        tasks.spawn(async move {
            let mut connection = Connection::open(address).await?;
            let (mut took, mut due) = (Vec::new(), first);
            while due < start + TURN {
                let mut from = due;
                if Instant::now() < due {
                    tokio::time::sleep_until(due.into()).await;
                    // That the timer has steps of a millisecond is not the server's fault.
                    from = Instant::now();
                }
                connection.send("POST", &path, body.as_bytes()).await?;
                took.push(from.elapsed());
                due += apart;
            }
            Ok::<_, Failure>(took)
        });
    }
    let mut all = Vec::new();
    while let Some(took) = tasks.join_next().await {
        all.extend(took??);
    }
    Ok(all)
}

fn line(what: &str, bare: f64, dml: f64) {
    println!("{what:34} {bare:12.0} {dml:12.0} {:7.2}", dml / bare);
}
