//! Checks that the simulator detects each of [`injected_bugs::BUGS`] with some seed. The bugs are tested one at a time,
//! because an injected bug affects all nodes in the process.
//!
//! Run with `cargo test -p dml-core --features planted --test planted`. `DML_BUG=OwnerByText` tests only that bug, and
//! `DML_SEEDS=9000` raises the seed limit.

#![allow(clippy::print_stderr)]

use std::{
    env, panic,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

use dml_core::{
    injected_bugs::{self, AckBug, BUGS, Bug, HandoffBug, MachineBug},
    sim::{self, Invariant, Setup},
};

/// Runs about 25% more seeds in the same time than the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Number of seeds per batch.
const BATCH_SIZE: u64 = 60;
/// Default limit on the number of seeds per bug.
const MAX_SEEDS: u64 = 3000;

/// Held by each test, because an injected bug affects the whole process.
static INJECTION: Mutex<()> = Mutex::new(());

/// Runs a seed and returns a description of its failure, if any.
fn failure_of(seed: u64) -> Option<String> {
    match panic::catch_unwind(|| sim::run(seed, &Setup::default())) {
        Ok(Ok(_)) => None,
        Ok(Err(violation)) => Some(format!("{}: {}", violation.invariant.name(), violation.what)),
        Err(_) => Some("a node panics".into()),
    }
}

/// Runs seeds on all cores with `bug` injected, and returns those that fail with their descriptions.
fn failing_seeds(bug: Option<Bug>, seeds: &[u64]) -> Vec<(u64, String)> {
    injected_bugs::inject(bug);
    let next = AtomicUsize::new(0);
    let found = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let failure = failure_of(*seed).map(|failure| (*seed, failure));
                    found.lock().expect("the lock is not poisoned").extend(failure);
                }
            });
        }
    });
    injected_bugs::inject(None);
    let mut found = found.into_inner().expect("the lock is not poisoned");
    found.sort();
    found
}

#[test]
fn every_injected_bug_is_detected() {
    let _exclusive = INJECTION.lock();
    let only = env::var("DML_BUG").ok();
    let max_seeds = env::var("DML_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(MAX_SEEDS);
    let mut undetected = Vec::new();
    for bug in BUGS.into_iter().filter(|bug| only.as_ref().is_none_or(|only| *only == format!("{bug:?}"))) {
        let detected = (0..max_seeds).step_by(BATCH_SIZE as usize).find_map(|first| {
            let seeds: Vec<u64> = (first..first + BATCH_SIZE).collect();
            let mut found = failing_seeds(Some(bug), &seeds);
            // Ignore seeds that also fail without the bug.
            let baseline_failures =
                failing_seeds(None, &found.iter().map(|(seed, _)| *seed).collect::<Vec<_>>());
            found.retain(|(seed, _)| !baseline_failures.iter().any(|(other, _)| other == seed));
            (!found.is_empty()).then_some((first + BATCH_SIZE, found))
        });
        match detected {
            Some((tried, found)) => {
                let (seed, failure) = &found[0];
                let failure: String = failure.chars().take(120).collect();
                eprintln!("{bug:?}: detected by {} of {tried} seeds; seed {seed}: {failure}", found.len());
            }
            None => undetected.push(bug),
        }
    }
    assert!(undetected.is_empty(), "{max_seeds} seeds did not detect {undetected:?}");
}

#[test]
fn every_injected_handoff_bug_is_detected() {
    let _exclusive = INJECTION.lock();
    let setup = Setup { nodes: Some(5), ..Setup::default() };
    for bug in [HandoffBug::TrustsRoutingTable, HandoffBug::ConfirmsWhileDropping] {
        injected_bugs::inject_handoff_bug(bug);
        let violation = (0..BATCH_SIZE).find_map(|seed| sim::run_with_changes(seed, &setup).err());
        injected_bugs::inject(None);
        let violation = violation.unwrap_or_else(|| panic!("{BATCH_SIZE} seeds did not detect {bug:?}"));
        eprintln!("{bug:?}: detected by seed {}: {}", violation.seed, violation.what);
        assert_eq!(violation.invariant, Invariant::AcknowledgedIsDurable, "{violation}");
        assert!(sim::run_with_changes(violation.seed, &setup).is_ok(), "the seed also fails without {bug:?}");
    }
}

#[test]
fn every_injected_acknowledgement_bug_is_detected() {
    let _exclusive = INJECTION.lock();
    let setup = Setup::default();
    for (bug, evidence) in [
        (AckBug::CountsAnyBatch, "acknowledged a change on"),
        (AckBug::ForgetsLocatedHolders, "lacks the acknowledged"),
        (AckBug::IgnoresUnreachableNames, "although it knows of"),
        (AckBug::DeletesUnobserved, "which no one deleted"),
    ] {
        bug.inject();
        let mut violations = (0..5 * BATCH_SIZE).filter_map(|seed| sim::run(seed, &setup).err());
        let violation = violations.find(|violation| violation.what.contains(evidence));
        injected_bugs::inject(None);
        let violation = violation.unwrap_or_else(|| panic!("no seed detected {bug:?}"));
        eprintln!("{bug:?}: detected by seed {}: {}", violation.seed, violation.what);
        assert!(sim::run(violation.seed, &setup).is_ok(), "the seed also fails without {bug:?}");
    }
}

#[test]
fn every_injected_machine_bug_is_detected() {
    let _exclusive = INJECTION.lock();
    let setup = Setup::default();
    for (bug, evidence) in [
        (MachineBug::PruneTakesNames, "did not observe its use"),
        (MachineBug::OrdersUsesByTime, "did not observe its use"),
        (MachineBug::TrustsAddresses, "although it has its disk"),
        (MachineBug::CollectsWithoutRemoval, "is back"),
    ] {
        bug.inject();
        let mut violations =
            (0..5 * BATCH_SIZE).filter_map(|seed| sim::run_with_machines(seed, &setup).err());
        let violation = violations.find(|violation| violation.what.contains(evidence));
        injected_bugs::inject(None);
        let violation = violation.unwrap_or_else(|| panic!("no seed detected {bug:?}"));
        eprintln!("{bug:?}: detected by seed {}: {}", violation.seed, violation.what);
        assert!(
            sim::run_with_machines(violation.seed, &setup).is_ok(),
            "the seed also fails without {bug:?}"
        );
    }
}
