//! Simulates clusters under injected faults, on one thread and in virtual time. Each seed determines one run: its db
//! nodes, disks, unreliable network, workers and clients. An embedder can do the same with its own settings.
//!
//! `cargo run --release --example simulate -- --seeds 200 --nodes 5 --workers 3 --minutes 10`
//!
//! `--first 17 --seeds 1` replays one seed. `--soak` runs until an invariant is violated or the process is stopped.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "the example prints its results")]

use std::{
    collections::BTreeMap,
    env,
    time::{Duration, Instant},
};

use dml_core::sim::{self, COVERAGE_POINTS, FAULTS, Report, Setup};

/// Returns the integer that follows a command-line option.
fn integer_option(name: &str) -> Option<u64> {
    let mut arguments = env::args().skip_while(|argument| argument != name);
    arguments.nth(1)?.parse().ok()
}

/// Prints statistics of the given runs.
fn print_summary(reports: &[Report], started: Instant) {
    let seeds = reports.len().max(1) as u64;
    let mean = |statistic: fn(&Report) -> u64| reports.iter().map(statistic).sum::<u64>() / seeds;
    println!("{:>34} {}", "seeds", reports.len());
    println!("{:>34} {}", "events per seed", mean(|report| report.events));
    println!("{:>34} {} s", "simulated time per seed", mean(|report| report.time.as_secs()));
    println!("{:>34} {}", "work units per seed", mean(|report| report.pieces));
    println!("{:>34} {}", "faults per seed", mean(|report| report.faults.values().sum()));
    println!("{:>34} {:.1} s", "elapsed", started.elapsed().as_secs_f64());
    let mut faults = BTreeMap::new();
    let mut coverage = BTreeMap::new();
    for report in reports {
        report.faults.iter().for_each(|(fault, count)| *faults.entry(*fault).or_insert(0) += count);
        report.sometimes.keys().for_each(|point| *coverage.entry(*point).or_insert(0) += 1);
    }
    println!("\n{:>34} count", "fault");
    for fault in FAULTS {
        println!("{:>34} {}", format!("{fault:?}"), faults.get(&fault).unwrap_or(&0));
    }
    println!("\n{:>34} seeds that reached it", "coverage point");
    for point in COVERAGE_POINTS {
        println!("{:>34} {}", format!("{point:?}"), coverage.get(&point).unwrap_or(&0));
    }
}

fn main() {
    let mut setup =
        Setup { nodes: integer_option("--nodes").map(|n| n.clamp(1, 7) as u32), ..Setup::default() };
    setup.workers = integer_option("--workers").map_or(setup.workers, |workers| workers.clamp(1, 20) as u32);
    setup.storm =
        integer_option("--minutes").map_or(setup.storm, |minutes| Duration::from_secs(60 * minutes));
    let first = integer_option("--first").unwrap_or(0);
    let seeds = integer_option("--seeds").unwrap_or(20);
    let soak = env::args().any(|argument| argument == "--soak");
    let mut reports = Vec::new();
    let started = Instant::now();
    for seed in first.. {
        if reports.len() as u64 >= seeds {
            print_summary(&reports, started);
            if !soak {
                return;
            }
            reports.clear();
        }
        match sim::run(seed, &setup) {
            Ok(report) => reports.push(report),
            Err(violation) => {
                eprintln!("{violation}");
                std::process::exit(1);
            }
        }
    }
}
