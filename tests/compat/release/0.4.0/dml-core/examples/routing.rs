//! Benchmarks the time, traffic and memory needed to synchronize the routing table, by number of resources.
//!
//! `cargo run --release -p dml-core --example routing -- 1000 10000 100000 1000000`
//!
//! One node holds the only replica of every resource. A second node joins with an empty disk and receives the first
//! node's row. Messages arrive instantly, and the simulated clock advances in steps of 100 ms. Memory is measured as
//! growth of the process, so it is imprecise below 10,000 resources.
#![allow(clippy::print_stdout)]

use std::{
    collections::VecDeque,
    env, fs,
    time::{Duration, Instant},
};

use dml_core::{
    Body, Dataset, Digest, Member, Node, NodeId, Record,
    dataset::{Column, ColumnType, Summary},
    node::{Effect, Event, Settings},
};

fn main() {
    let mut sizes: Vec<u64> = env::args().skip(1).filter_map(|size| size.parse().ok()).collect();
    if sizes.is_empty() {
        sizes = vec![1_000, 10_000, 100_000, 1_000_000];
    }
    println!(
        "resources |   sync time    CPU time  messages  bytes/resource | memory/resource: holder   other"
    );
    for size in sizes {
        println!("{}", measure(size));
    }
}

fn measure(size: u64) -> String {
    let settings = Settings { replication: 1, ..Settings::default() };
    let [holder, other] = [1, 2].map(|n| Member {
        id: NodeId::new(n),
        address: ([10, 0, 0, n as u8], 7301).into(),
        generation: 1,
    });
    let before = resident_bytes();
    let mut nodes =
        [Node::new(settings.clone(), holder, (0..size).map(dataset_record)), Node::new(settings, other, [])];
    let with_holder = resident_bytes();
    let start = Instant::now();
    let mut now = Duration::from_secs(1);
    let mut net = InstantNetwork::default();
    net.handle(&mut nodes, now, 0, Event::Active(other));
    net.handle(&mut nodes, now, 1, Event::Active(holder));
    while nodes[1].load(holder.id) < size {
        now += Duration::from_millis(100);
        for index in 0..2 {
            net.handle(&mut nodes, now, index, Event::Tick);
        }
        if now > Duration::from_secs(600) {
            return format!("{size:9} | not synchronized after 600 s");
        }
    }
    let cpu_time = start.elapsed();
    let with_other = resident_bytes();
    format!(
        "{size:9} | {:9.1} s {:9.2} s {:9} {:15.0} | {:20.0} B {:5.0} B",
        (now - Duration::from_secs(1)).as_secs_f64(),
        cpu_time.as_secs_f64(),
        net.messages,
        net.bytes as f64 / size as f64,
        with_holder.saturating_sub(before) as f64 / size as f64,
        with_other.saturating_sub(with_holder) as f64 / size as f64,
    )
}

/// A network that delivers messages instantly and counts them.
#[derive(Default)]
struct InstantNetwork {
    messages: u64,
    bytes: usize,
}

impl InstantNetwork {
    fn handle(&mut self, nodes: &mut [Node; 2], now: Duration, index: usize, event: Event) {
        let mut events = VecDeque::from([(index, event)]);
        while let Some((index, event)) = events.pop_front() {
            for effect in nodes[index].handle(now, event) {
                if let Effect::Persist { write, .. } = effect {
                    events.push_back((index, Event::Persisted(write)));
                } else if let Effect::Send { letter: envelope, .. } = effect {
                    self.messages += 1;
                    self.bytes += serde_json::to_vec(&envelope).map_or(0, |bytes| bytes.len());
                    events.push_back((1 - index, Event::Letter(envelope)));
                }
            }
        }
    }
}

/// Returns a dataset record with one column and no rows.
fn dataset_record(number: u64) -> (Digest, Record) {
    let summary = Summary::Numeric { min: 0.0, max: 1.0, mean: 0.5, std: 0.25, counts: Vec::new() };
    let columns =
        vec![Column { name: format!("column-{number}"), r#type: ColumnType::Float, nulls: 0, summary }];
    let body = Body::Dataset(Dataset { rows: 0, columns, chunks: Vec::new() });
    (body.id(), Record::new(body))
}

/// Returns the resident memory of this process in bytes.
fn resident_bytes() -> u64 {
    let pages = fs::read_to_string("/proc/self/statm").ok();
    let pages = pages.and_then(|text| text.split(' ').nth(1)?.parse::<u64>().ok());
    pages.unwrap_or(0) * 4096
}
