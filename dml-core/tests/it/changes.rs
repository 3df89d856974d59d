//! Runs the cluster simulation while nodes are drained, removed and rebalanced. See [`sim::run_with_changes`].
//!
//! `DML_SEEDS=1000 cargo test -p dml-core --test it changes::` runs 1,000 seeds, starting at `DML_FIRST`. `DML_SEED=17` runs
//! only that seed and prints its trace.

#![allow(clippy::print_stderr)]

use std::time::Duration;

use dml_core::sim::{self, ChangeCounts, Setup};

use crate::env_number;

const DEFAULT_SEEDS: u64 = 40;

#[test]
fn removals_and_rebalances_keep_the_replication_factor_under_faults() {
    let setup = |seed| Setup {
        nodes: Some(4 + seed as u32 % 4),
        storm: Duration::from_secs(300),
        ..Setup::default()
    };
    let run = |seed, setup: &Setup| match sim::run_with_changes(seed, setup) {
        Ok((_, counts)) => counts,
        Err(violation) => panic!("{violation}\nfor this setup, use `--test it changes::`"),
    };
    if let Some(seed) = env_number("DML_SEED") {
        run(seed, &Setup { trace: Some(|line| eprintln!("{line}")), ..setup(seed) });
        return;
    }
    let first = env_number("DML_FIRST").unwrap_or(0);
    let seeds = first..first + env_number("DML_SEEDS").unwrap_or(DEFAULT_SEEDS);
    let runs: Vec<ChangeCounts> = seeds.map(|seed| run(seed, &setup(seed))).collect();
    let total = |count: fn(&ChangeCounts) -> u64| runs.iter().map(count).sum::<u64>();
    let totals = [
        ("replicas rebalanced", total(|counts| counts.rebalanced)),
        ("replicas drained", total(|counts| counts.drained)),
        ("nodes left", total(|counts| counts.left)),
        ("nodes forgotten", total(|counts| counts.forgotten)),
    ];
    eprintln!("{totals:?}");
    assert!(totals.iter().all(|(_, total)| *total > 0), "some changes never happened: {totals:?}");
}
