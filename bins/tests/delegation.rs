//! Uploads and predictions whose parsing, checks, scores and encoding are divided among workers, against those of one worker.

use std::{
    fmt::Write,
    net::SocketAddr,
    process::Stdio,
    time::{Duration, Instant},
};

use dml_core::rng;
use rustix::process::Signal;
use serde_json::Value;

use crate::{
    assistance::{metric, start_worker},
    local_console::Browser,
    support::{
        checks::until,
        cluster::DbCluster,
        http,
        machine::{Machine, line},
        signal,
    },
};

const LIMIT: Duration = Duration::from_secs(300);

/// Columns that the model does not use, which make a table of four chunks from few rows.
const PADDING: usize = 245;
const ROWS: u64 = 13_000;

const PREDICT: &str = "predict m new --json";

/// Writes `old.csv` and `new.csv`. Each chunk of the latter has outliers, and more new categories than are counted.
fn write_tables(machine: &Machine) {
    let row = |text: &mut String, id: u64, x: u64, colour: &str| {
        let y = ["no", "yes"][usize::from(x + rng::below(1, id, 60) > 80)];
        write!(text, "=r{id},{x},{colour},{},{y}", 1 + id % 3).unwrap();
    };
    let colour = |id: u64| ["red", "green", "blue"][rng::below(2, id, 3) as usize];
    let mut old = String::from("id,x,colour,w,y\n");
    for id in 0..300 {
        row(&mut old, id, rng::below(0, id, 100), colour(id));
        old.push('\n');
    }
    let padding = String::from_iter((0..PADDING).map(|column| format!(",p{column}")));
    let mut new = format!("id,x,colour,w,y{padding}\n");
    for id in 0..ROWS {
        let x = if id % 1000 == 999 { 1_000_000 + id } else { rng::below(3, id, 100) };
        let unseen = format!("shade{}", rng::below(4, id, 3000));
        row(&mut new, id, x, if id % 2 == 0 { &unseen } else { colour(id) });
        new += &",7".repeat(PADDING);
        new.push('\n');
    }
    std::fs::write(machine.path("old.csv"), old).unwrap();
    std::fs::write(machine.path("new.csv"), new).unwrap();
}

fn delegated(worker: SocketAddr) -> u64 {
    metric(worker, "dml_worker_delegated_chunks_total")
}

/// Returns the results in each text format, and a range of the compressed CSV.
fn downloads(api: SocketAddr) -> Vec<Vec<u8>> {
    let path = "/v1/predictions/new-y/results?keep=id&escape=formulas";
    let requests: [&[(&str, &str)]; 5] = [
        &[("accept", "text/csv")],
        &[("accept", "text/tab-separated-values")],
        &[("accept", "application/json")],
        &[("accept", "text/csv"), ("accept-encoding", "gzip")],
        &[("accept", "text/csv"), ("range", "bytes=300000-")],
    ];
    let download = |headers| {
        let (status, body) = http::send_with_headers(api, "GET", path, headers, &[], LIMIT).unwrap();
        assert!(matches!(status, 200 | 206), "{status}: {}", String::from_utf8_lossy(&body));
        body
    };
    requests.into_iter().map(download).collect()
}

#[test]
fn a_prediction_is_the_same_on_one_and_three_workers_while_they_stall_and_die() {
    let machine = Machine::local();
    write_tables(&machine);
    let dbs = DbCluster::<1>::allocate().started();
    let (_api, api) = start_worker(&dbs, &[]);
    let dml = |line: &str| machine.ok(&format!("--cluster http://{api} {line}"));
    dml("train old.csv --target y --name m --weight w --model logistic");
    dml("dataset add new.csv");
    dml(PREDICT);
    // From now on, the command finds the stored prediction, with the same time of creation.
    let expected = dml(PREDICT);
    for part in ["\"quality\"", "\"effective_rows\"", "-categories", "outside-training-range"] {
        assert!(expected.contains(part), "{part}: {}", &expected[..3000]);
    }
    let expected_downloads = downloads(api);
    assert_eq!(delegated(api), 0);

    let mut others = Vec::from_iter((0..2).map(|_| start_worker(&dbs, &[])));
    // This worker may finish all chunks before a new one has loaded the model.
    until(LIMIT, "other workers check chunks", || {
        let before = delegated(api);
        http::send(api, "GET", "/v1/predictions/new-y/notes", "text/plain", &[], LIMIT).unwrap();
        (delegated(api) > before).then_some(()).ok_or("none has".into())
    });
    assert!(dml(PREDICT) == expected);
    let before = delegated(api);
    assert!(downloads(api) == expected_downloads);
    assert!(delegated(api) > before);

    // One worker never responds to its chunks, and the other dies after the first result.
    signal(&others[0].0.0, Signal::STOP);
    let before = delegated(api);
    let mut command = machine.command(&format!("--cluster http://{api} {PREDICT}"));
    let running = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    until(LIMIT, "a chunk returns", || (delegated(api) > before).then_some(()).ok_or("none has".into()));
    drop(others.pop());
    let output = running.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.stdout == expected.as_bytes());
    assert!(downloads(api) == expected_downloads);
}

/// Writes `export.csv`, whose formats are slow to parse, and `sample.csv` with its first rows.
fn write_export(machine: &Machine) {
    let mut text = String::from("day;amount;share;y\n");
    for id in 0..500_000 {
        let pick = |column: u64, count: u64| rng::below(column, id, count);
        let day = format!("{:02}.{:02}.2026", 1 + pick(0, 28), 1 + pick(1, 12));
        let amount = format!("1.{:03},{:02} €", pick(2, 1000), pick(3, 100));
        writeln!(text, "{day};{amount};{},5%;{}", pick(4, 100), ["no", "yes"][pick(5, 2) as usize]).unwrap();
        if id == 300 {
            std::fs::write(machine.path("sample.csv"), &text).unwrap();
        }
    }
    std::fs::write(machine.path("export.csv"), text).unwrap();
}

#[test]
fn an_upload_is_the_same_on_one_and_three_workers_while_they_stall_and_die() {
    let machine = Machine::local();
    write_export(&machine);
    let dbs = DbCluster::<1>::allocate().started();
    let (_api, api) = start_worker(&dbs, &[]);
    machine.ok(&format!("--cluster http://{api} train sample.csv --target y --name m --model logistic"));
    let export = std::fs::read(machine.path("export.csv")).unwrap();
    let upload = |path: &str| {
        let (status, body) = http::send(api, "POST", path, "text/csv", &export, LIMIT).unwrap();
        assert!(matches!(status, 200 | 201), "{status}: {}", String::from_utf8_lossy(&body));
        let dataset: Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(dataset["rows"], 500_000);
        (dataset["id"].clone(), dataset["notes"].clone())
    };
    let paths = ["/v1/datasets?name=inferred", "/v1/datasets?name=decoded&model=m"];
    let expected = paths.map(upload);

    let mut others = Vec::from_iter((0..2).map(|_| start_worker(&dbs, &[])));
    for (path, expected) in paths.iter().zip(&expected) {
        // An upload uses other workers only if parsing has taken much of its time.
        until(LIMIT, "other workers parse blocks", || {
            let before = delegated(api);
            assert_eq!(upload(path), *expected);
            (delegated(api) > before).then_some(()).ok_or("none has".into())
        });
    }

    signal(&others[0].0.0, Signal::STOP);
    drop(others.pop());
    assert_eq!(paths.map(upload), expected);
}

#[tokio::test]
async fn members_of_a_shared_cluster_take_chunks_over_tls() {
    let mut first = Machine::local();
    write_tables(&first);
    let printed = first.serve("up --share --json");
    first.ok("train old.csv --target y --name m --model logistic");
    first.ok("dataset add new.csv");
    let browser = Browser::sign_in(&printed).await;
    let check = || browser.ok("GET", "v1/models/m/check?dataset=new", "");
    let expected = check().await;
    let mut second = Machine::local();
    second.serve(&first.ok("invite"));
    second.wait_for_nodes(2, 2);
    let started = Instant::now();
    while line(&browser.ok("GET", "metrics", "").await, "dml_worker_delegated_chunks_total").ends_with(" 0") {
        assert!(started.elapsed() < LIMIT, "no chunk has been delegated");
        assert_eq!(check().await, expected);
    }
}
