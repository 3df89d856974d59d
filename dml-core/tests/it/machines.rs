//! Runs the cluster simulation with prunes and the faults of laptops. See [`sim::run_with_machines`].
//!
//! `DML_SEEDS=1000 cargo test -p dml-core --test it machines::` runs 1,000 seeds, starting at `DML_FIRST`. `DML_SEED=17` runs
//! only that seed and prints its trace.

#![allow(clippy::print_stderr)]

use dml_core::sim::{self, MachineCounts, Setup};

use crate::env_number;

/// The default number of seeds, within which every fault must occur.
const COVERAGE_SEEDS: u64 = 60;

/// The first seed by default. A late return occurs in about one run of a hundred, and the range from here has one.
const COVERAGE_START: u64 = 60;

#[test]
fn clusters_survive_moving_machines() {
    let mut setup = Setup { swim_once_in: 8, ..Setup::default() };
    let first = env_number("DML_FIRST").unwrap_or(COVERAGE_START);
    let mut seeds = first..first + env_number("DML_SEEDS").unwrap_or(COVERAGE_SEEDS);
    if let Some(seed) = env_number("DML_SEED") {
        setup.trace = Some(|line| eprintln!("{line}"));
        seeds = seed..seed + 1;
    }
    let mut runs = Vec::new();
    let mut failures = Vec::new();
    for seed in seeds.clone() {
        match sim::run_with_machines(seed, &setup) {
            Ok((_, counts)) => runs.push(counts),
            Err(violation) => failures.push(violation.to_string()),
        }
    }
    let total = |count: fn(&MachineCounts) -> u64| runs.iter().map(count).sum::<u64>();
    let totals = [
        ("moves", total(|counts| counts.moves)),
        ("renumberings", total(|counts| counts.renumberings)),
        ("swaps", total(|counts| counts.swaps)),
        ("reuses", total(|counts| counts.reuses)),
        ("sleeps", total(|counts| counts.sleeps)),
        ("clones", total(|counts| counts.clones)),
        ("late returns", total(|counts| counts.late_returns)),
        ("undone prunes", total(|counts| counts.undone_prunes)),
    ];
    eprintln!("{totals:?}");
    assert!(failures.is_empty(), "{}\nfor this setup, use `--test it machines::`", failures.join("\n\n"));
    if seeds.start <= COVERAGE_START && seeds.end >= COVERAGE_START + COVERAGE_SEEDS {
        assert!(totals.iter().all(|(_, total)| *total > 0), "some faults never occurred: {totals:?}");
    }
}
