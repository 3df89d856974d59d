//! Runs the cluster simulation with many seeds. See [`dml_core::sim`].
//!
//! `DML_SEEDS=5000 cargo test -p dml-core --test it cluster::` runs 5,000 seeds, starting at `DML_FIRST` and stopping after
//! `DML_FAILURES` failures. `DML_SEED=17` runs only that seed and prints its trace.

#![allow(clippy::print_stderr)]

use std::{
    collections::BTreeMap,
    panic::{self, AssertUnwindSafe},
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Instant,
};

use dml_core::sim::{self, COVERAGE_POINTS, CoveragePoint, FAULTS, Fault, Report, Setup};

use crate::env_number;

/// The default number of seeds, within which every fault and coverage point must occur.
const COVERAGE_SEEDS: u64 = 300;

/// Minimum number of faults per seed.
const MIN_FAULTS_PER_SEED: u64 = 20;

/// Runs one seed. The error includes the command that replays it.
fn run(seed: u64, setup: &Setup) -> Result<Report, String> {
    match panic::catch_unwind(AssertUnwindSafe(|| sim::run(seed, setup))) {
        Ok(report) => report.map_err(|violation| violation.to_string()),
        Err(_) => Err(format!(
            "a node panics with seed {seed}\nreplay it with: DML_SEED={seed} cargo test -p dml-core --test it cluster:: -- --nocapture"
        )),
    }
}

/// Runs all seeds in parallel on all cores.
fn run_all(seeds: u64, setup: &Setup) -> (Vec<Report>, Vec<String>) {
    let first = env_number("DML_FIRST").unwrap_or(0);
    let next = AtomicU64::new(first);
    let reports = Mutex::new(Vec::new());
    let failures = Mutex::new(Vec::new());
    let max_failures = env_number("DML_FAILURES").unwrap_or(3);
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed - first >= seeds
                        || failures.lock().expect("the lock is not poisoned").len() as u64 >= max_failures
                    {
                        return;
                    }
                    match run(seed, setup) {
                        Ok(report) => reports.lock().expect("the lock is not poisoned").push(report),
                        Err(failure) => failures.lock().expect("the lock is not poisoned").push(failure),
                    }
                }
            });
        }
    });
    (
        reports.into_inner().expect("the lock is not poisoned"),
        failures.into_inner().expect("the lock is not poisoned"),
    )
}

#[test]
fn clusters_survive_everything() {
    let mut setup = Setup::default();
    if let Some(seed) = env_number("DML_SEED") {
        setup.trace = Some(|line| eprintln!("{line}"));
        let report = run(seed, &setup).unwrap_or_else(|failure| panic!("{failure}"));
        eprintln!("{report:#?}");
        return;
    }
    let seeds = env_number("DML_SEEDS").unwrap_or(COVERAGE_SEEDS);
    let start = Instant::now();
    let (reports, failures) = run_all(seeds, &setup);
    let mut faults: BTreeMap<Fault, u64> = BTreeMap::new();
    let mut coverage: BTreeMap<CoveragePoint, u64> = BTreeMap::new();
    for report in &reports {
        report.faults.iter().for_each(|(fault, count)| *faults.entry(*fault).or_default() += count);
        report.sometimes.keys().for_each(|point| *coverage.entry(*point).or_default() += 1);
    }
    let mean = |of: fn(&Report) -> u64| reports.iter().map(of).sum::<u64>() / (reports.len() as u64).max(1);
    eprintln!(
        "{} seeds in {:?}; mean per seed: {} events, {} s, {} work units\nfaults: {faults:?}\nseeds per coverage point: {coverage:?}",
        reports.len(),
        start.elapsed(),
        mean(|report| report.events),
        mean(|report| report.time.as_secs()),
        mean(|report| report.pieces),
    );
    assert!(failures.is_empty(), "{}\n{} seeds failed", failures.join("\n\n"), failures.len());
    for report in &reports {
        let count: u64 = report.faults.values().sum();
        assert!(count >= MIN_FAULTS_PER_SEED, "seed {} has only {count} faults", report.seed);
    }
    if seeds >= COVERAGE_SEEDS {
        let missed: Vec<_> = FAULTS.iter().filter(|fault| !faults.contains_key(fault)).collect();
        assert!(missed.is_empty(), "these faults never occurred: {missed:?}");
        let missed: Vec<_> = COVERAGE_POINTS.iter().filter(|point| !coverage.contains_key(point)).collect();
        assert!(missed.is_empty(), "these coverage points were never reached: {missed:?}");
    }
}

#[test]
fn a_seed_is_reproducible() {
    for seed in [1, 2] {
        assert_eq!(run(seed, &Setup::default()), run(seed, &Setup::default()));
    }
}

#[test]
fn a_name_that_was_lost_before_its_acknowledgement_need_not_resolve() {
    assert_eq!(run(54_839_451_032_464, &Setup::default()).err(), None);
}
