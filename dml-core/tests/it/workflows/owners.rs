//! Several owners' shares of the workers and of the ledger.

use std::time::Duration;

use dml_core::{
    ledger::{Expiry, Namespace, Operation, Rejection, WorkflowChange},
    workflow::{FanOut, RunState, Schedule},
};

use super::{
    HOUR,
    model::{Model, claim, definition, key, step, success},
    reruns::upgraded,
};

/// Returns a model in which `a` has five runs of a high priority, and `b` a later one of a low priority.
fn contested() -> Model {
    let mut model = Model::new();
    model.scheduler.set_isolated(true);
    for (name, runs, priority) in [("a:w", 5, 9), ("b:w", 1, 0)] {
        let mut wide = step("wide", &[]);
        wide.for_each = Some(FanOut::List(vec![0.into(); 60]));
        wide.priority = priority;
        let mut definition = definition(vec![wide]);
        definition.max_active_runs = runs;
        model.apply(name, definition);
        for _ in 0..runs {
            model.start(name);
        }
    }
    model
}

#[test]
fn without_isolation_priorities_apply_across_owners() {
    let mut model = contested();
    model.scheduler.set_isolated(false);
    let grants = model.begin(&claim("w", 4));
    assert_eq!(Vec::from_iter(grants.iter().map(|grant| grant.id.run.owner())), ["a"; 4]);
}

#[test]
fn owners_get_equal_slots_whatever_they_submit() {
    let mut model = contested();
    let mut slots = [0; 2];
    for (worker, size) in [("large", 5), ("x", 1), ("y", 1), ("z", 1)] {
        for grant in model.begin(&claim(worker, size)) {
            slots[usize::from(grant.id.run.owner() == "b")] += 1;
        }
    }
    assert_eq!(slots, [4, 4]);
}

#[test]
fn longer_steps_give_an_owner_no_more_time() {
    let mut model = contested();
    let mut seconds = [0; 2];
    for _ in 0..48 {
        let grant = model.begin(&claim("w", 1)).remove(0);
        let (owner, took) = if grant.id.run.owner() == "a" { (0, 5) } else { (1, 1) };
        seconds[owner] += took;
        model.now += Duration::from_secs(took);
        model.end(&grant, success());
    }
    assert_eq!(seconds, [40, 40]);
}

/// Returns a small ledger in which `quiet` has one ended run, and `busy` an hourly workflow.
fn small_ledger(mut model: Model) -> Model {
    model.quota = 40_000;
    let mut definition = definition(vec![step("only", &[])]);
    model.apply("quiet:w", definition.clone());
    model.start("quiet:w");
    model.work(|_| success());
    definition.triggers.schedule = Some(Schedule::Every(HOUR * 1000));
    model.apply("busy:w", definition);
    model
}

#[test]
fn from_the_barrier_on_an_owners_runs_displace_only_its_own_history() {
    for (model, kept) in [(Model::new(), 0), (upgraded(Model::new()), 1)] {
        let mut model = small_ledger(model);
        for _ in 0..50 {
            model.pass(HOUR);
            model.work(|_| success());
        }
        assert_eq!(model.runs("quiet:w").len(), kept);
        assert!((5..25).contains(&model.runs("busy:w").len()));
        model.restart();
    }
}

#[test]
fn a_stuck_schedule_stops_queueing_at_its_share_and_can_still_finish() {
    let mut model = small_ledger(upgraded(Model::new()));
    (0..200).for_each(|_| model.pass(HOUR));
    assert!(model.ledger.active_runs(&key("busy:w")).1 < 45);
    let skipped = model.runs("busy:w").pop().unwrap();
    assert_eq!(skipped.state, RunState::Skipped);
    assert!(skipped.steps[0].reason.as_ref().unwrap().contains("share of the ledger"));
    model.work(|_| success());
    assert_eq!(model.ledger.active_runs(&key("busy:w")), (0, 0));
    model.start("busy:w");
    model.restart();
}

#[test]
fn the_growth_of_other_owners_is_bounded_and_removes_no_run() {
    let mut model = small_ledger(upgraded(Model::new()));
    let hourly = model.ledger.workflow(&key("busy:w")).unwrap().current().definition.clone();
    model.apply("second:w", hourly.clone());
    model.apply("third:w", hourly);
    while model.ledger.owners().any(|(owner, bytes)| owner == "quiet" && bytes < 12_000) {
        model.start("quiet:w");
        model.work(|_| success());
    }
    let kept = model.runs("quiet:w").len();
    for _ in 0..50 {
        model.pass(HOUR);
        model.work(|_| success());
    }
    // Any command of an owner applies the limit on its history.
    let missing = key("quiet:w").sibling(Namespace::File, "missing");
    model.commit(&missing, Operation::Expire(Expiry::new(1, 0, false))).unwrap_err();
    assert_eq!(model.runs("quiet:w").len(), kept);
    assert!(model.ledger.bytes() < 50_000, "{}", model.ledger.bytes());
    model.restart();
}

/// Returns a full ledger in which the hourly workflow of `busy` has run four times.
fn full_ledger(model: Model, keep_runs: u32) -> Model {
    let mut model = small_ledger(model);
    let mut hourly = model.ledger.workflow(&key("busy:w")).unwrap().current().definition.clone();
    hourly.keep_runs = keep_runs;
    model.apply("busy:w", hourly.clone());
    for _ in 0..4 {
        model.pass(HOUR);
        model.work(|_| success());
    }
    model.quota = u64::MAX;
    hourly.source = "#".repeat(20_000);
    hourly.triggers.schedule = None;
    model.apply("quiet:w", hourly);
    model.quota = 40_000;
    model
}

#[test]
fn a_schedule_keeps_running_in_a_full_ledger_without_growing() {
    for (keep_runs, records, displaced) in [(2, 2, 0), (6, 4, 2), (100, 4, 10)] {
        let mut model = full_ledger(upgraded(Model::new()), keep_runs);
        let bytes = model.ledger.bytes();
        for _ in 0..10 {
            model.pass(HOUR);
            assert_eq!(model.work(|_| success()).len(), 1);
        }
        assert_eq!(model.states("busy:w"), vec![RunState::Succeeded; records]);
        assert_eq!(model.ledger.workflow(&key("busy:w")).unwrap().displaced_runs(), displaced);
        assert_eq!(model.ledger.bytes(), bytes);
        model.restart();
    }
}

#[test]
fn before_the_barrier_no_run_is_displaced() {
    let mut model = full_ledger(Model::new(), 100);
    model.pass(HOUR);
    assert_eq!(model.runs("busy:w").len(), 5);
}

#[test]
fn from_the_barrier_on_a_full_ledger_admits_a_definition_that_frees_space() {
    for (model, is_admitted) in [(Model::new(), false), (upgraded(Model::new()), true)] {
        let mut model = full_ledger(model, 100);
        let bytes = model.ledger.bytes();
        let mut define = |keep_runs, applies| {
            let mut hourly = model.ledger.workflow(&key("busy:w")).unwrap().current().definition.clone();
            hourly.keep_runs = keep_runs;
            model.change(
                "busy:w",
                WorkflowChange::Define { definition: hourly.into(), applies, pauses: false },
            )
        };
        assert!(matches!(define(4, true), Err(Rejection::QuotaExceeded(_))));
        assert!(matches!(define(1, false), Err(Rejection::QuotaExceeded(_))));
        assert_eq!(define(1, true).is_ok(), is_admitted);
        assert_eq!(model.ledger.bytes() < bytes, is_admitted);
    }
}
