//! Benchmarks membership in a simulated network and prints a table row for each cluster size.
//!
//! `cargo run --release -p dml-core --example membership -- 3 10 30 100 300 1000`
//!
//! The environment variables `PERIOD`, `RTT`, `SUSPICION`, `REFUSAL`, `GOSSIP` and `FEED` override those settings, in
//! milliseconds. `LARGE` is the smallest size that uses `Settings::large`.
#![allow(clippy::print_stdout, dead_code)]

#[path = "../tests/it/membership/world.rs"]
mod world;

use std::{env, time::Duration};

use dml_core::swim::Settings;
use world::{NetworkConditions, World, ms, secs};

fn main() {
    let mut sizes: Vec<usize> = env::args().skip(1).filter_map(|size| size.parse().ok()).collect();
    if sizes.is_empty() {
        sizes = vec![3, 10, 30, 100, 300, 1000];
    }
    println!("times in seconds: median / worst over all seeds; B/s and messages/s per idle node");
    println!(
        "nodes  loss | join        | one crash   | refused     | three       | heal        |   B/s msg/s | false deaths"
    );
    for size in sizes {
        for loss in [0, 10] {
            println!("{}", measure(size, loss));
        }
    }
}

fn override_from_env(name: &str, time: &mut Duration) {
    if let Some(value) = env::var(name).ok().and_then(|value| value.parse().ok()) {
        *time = ms(value);
    }
}

fn settings(size: usize) -> Settings {
    let large = env::var("LARGE").ok().and_then(|value| value.parse().ok()).unwrap_or(200);
    let mut settings = if size >= large { Settings::large() } else { Settings::default() };
    override_from_env("PERIOD", &mut settings.period);
    override_from_env("RTT", &mut settings.rtt);
    override_from_env("SUSPICION", &mut settings.suspicion);
    override_from_env("REFUSAL", &mut settings.refusal);
    override_from_env("GOSSIP", &mut settings.gossip);
    override_from_env("FEED", &mut settings.feed);
    settings
}

/// Formats the median and the maximum. A dash stands for a run that timed out.
fn median_and_worst(mut times: Vec<Option<Duration>>) -> String {
    // `None` would sort first, but a timeout is the worst result.
    times.sort_unstable_by_key(|time| time.unwrap_or(Duration::MAX));
    let show = |time: Option<&Option<Duration>>| {
        time.copied().flatten().map_or("  -  ".to_owned(), |time| format!("{:5.2}", time.as_secs_f64()))
    };
    format!("{} {}", show(times.get(times.len() / 2)), show(times.last()))
}

fn measure(size: usize, loss: u64) -> String {
    let settings = settings(size);
    let net = NetworkConditions::lossy(loss);
    let seeds = env::var("SEEDS").ok().and_then(|value| value.parse().ok());
    let seeds = 0..seeds.unwrap_or((3000 / size as u64).clamp(3, 200));
    let over_seeds =
        |run: &dyn Fn(u64) -> Option<Duration>| median_and_worst(seeds.clone().map(run).collect());
    let join = over_seeds(&|seed| {
        World::booted(seed, settings, net, size, 4).run_until(secs(120), World::has_converged)
    });
    let crash = |seed, net, crashed: &[usize]| {
        let times = World::joined(seed, settings, net, size).crash_and_wait(crashed, secs(60));
        times.and_then(|times| times.last().copied())
    };
    let one = over_seeds(&|seed| crash(seed, net, &[size / 2]));
    let refused = over_seeds(&|seed| crash(seed, NetworkConditions { refuses: true, ..net }, &[size / 2]));
    let three = over_seeds(&|seed| {
        if size > 3 { crash(seed, net, &[1, size / 2, size - 1]) } else { Some(Duration::ZERO) }
    });
    let heal = over_seeds(&|seed| {
        let mut world = World::joined(seed, settings, net, size);
        world.side = (0..size).map(|n| u8::from(n < size / 2)).collect();
        world.run(secs(60));
        world.side.fill(0);
        world.run_until(secs(60), World::has_converged)
    });
    let measure_idle = measure_idle(size, settings, net);
    format!("{size:5} {loss:3}/1000 | {join} | {one} | {refused} | {three} | {heal} | {measure_idle}")
}

/// Measures the traffic per idle node and the number of false positives, over `HOURS` node-hours (100 by default).
fn measure_idle(size: usize, settings: Settings, net: NetworkConditions) -> String {
    let hours: u64 = env::var("HOURS").ok().and_then(|value| value.parse().ok()).unwrap_or(100);
    let mut world = World::joined(7, settings, net, size);
    let start = world.now;
    let bytes = world.bytes;
    let messages = world.messages;
    let time = Duration::from_secs(3600 * hours / size as u64).max(secs(60));
    world.run(time);
    let per_node_second = |count: u64| count as f64 / time.as_secs_f64() / size as f64;
    let node_hours = time.as_secs_f64() * size as f64 / 3600.0;
    let deaths = world.false_deaths(start);
    let bytes = per_node_second(world.bytes - bytes);
    let messages = per_node_second(world.messages - messages);
    format!("{bytes:5.0} {messages:5.1} | {deaths} in {node_hours:.0} node-hours")
}
