//! Reruns, and the record of finished intervals before and after the barrier that introduces it.

use std::collections::BTreeMap;

use dml_core::{
    Digest,
    ledger::{Actor, Batch, Command, FORMAT, Operation, Outcome, Rejection, RunChange, WorkflowChange},
    workflow::{CatchUp, Interval, RunState, Schedule},
};
use serde_json::{Value, json};

use super::{
    HOUR, backfill, failure, hourly,
    model::{Model, NoCalendar, START_MS, claim, definition, key, step, success},
    names,
};

/// A rerun in the log, and the state that it adds. Never change this file.
const FIXTURE: &str = include_str!("rerun-3.json");

pub(super) fn upgraded(mut model: Model) -> Model {
    let mut batch = Batch::new(model.wall_ms(), model.quota, Vec::new());
    batch.barrier = Some(FORMAT);
    model.ledger.apply(&batch);
    model
}

pub(super) fn restore(model: &Model) -> Model {
    let mut restored = upgraded(Model::new());
    let admin = Actor::new("team", "ada", true);
    for item in model.ledger.export(&admin) {
        let id = Digest::of_value(&item.key);
        let import = Command::new(id, admin.clone(), item.key, Operation::Import(item.state.into())).unwrap();
        assert_eq!(restored.ledger.apply(&Batch::new(START_MS, u64::MAX, vec![import])), [Ok(0)]);
    }
    restored
}

fn interval(hour: i64) -> Interval {
    Schedule::Every(HOUR * 1000).interval(&NoCalendar, START_MS.strict_add_signed(hour * 3_600_000))
}

fn rerun(model: &mut Model, version: u64, hour: i64) -> Outcome {
    model.change("w", WorkflowChange::rerun(version, BTreeMap::new(), vec![interval(hour)]))
}

/// Backfills the hours from `first` to 0, and returns the number of steps that ran.
fn fill(model: &mut Model, first: i64) -> usize {
    backfill(model, first..=0).unwrap();
    model.work(|_| success()).len()
}

#[test]
fn expired_runs_are_not_repeated_after_a_restart_or_a_restore() {
    let mut model = upgraded(hourly(|definition| definition.keep_runs = 1));
    backfill(&mut model, [-5]).unwrap();
    model.work(|_| failure());
    assert_eq!(fill(&mut model, -9), 9);
    model.restart();
    assert_eq!(fill(&mut model, -10), 1);

    let mut restored = restore(&model);
    assert_eq!(fill(&mut restored, -11), 1);
    assert_eq!(restored.ledger.coverage(&key("w")).unwrap().state(interval(-5)), Some(RunState::Failed));
    restored.change("w", WorkflowChange::Remove).unwrap();
    assert_eq!(restored.ledger.bytes(), 0);
}

#[test]
fn catching_up_does_not_repeat_a_backfill() {
    let mut model = upgraded(hourly(|definition| {
        definition.keep_runs = 1;
        definition.triggers.catch_up = CatchUp::All;
    }));
    backfill(&mut model, 1..=3).unwrap();
    model.work(|_| success());
    model.pass(4 * HOUR);
    assert_eq!(model.work(|_| success()).len(), 1);
}

#[test]
fn a_rerun_has_the_new_version_and_ignores_attempts_of_the_replaced_run() {
    let mut model = upgraded(hourly(|_| ()));
    backfill(&mut model, [0]).unwrap();
    let old = model.begin(&claim("slow", 1)).remove(0);
    model.apply("w", definition(vec![step("fixed", &[])]));
    assert_eq!(rerun(&mut model, 2, 0), Err(Rejection::Unfinished));
    model.commit(&old.id.run, Operation::Run(RunChange::Cancel)).unwrap();
    assert_eq!(rerun(&mut model, 3, 0), Err(Rejection::NoVersion));
    assert_eq!(model.states("w"), [RunState::Cancelled]);
    rerun(&mut model, 2, 0).unwrap();
    let new = model.begin(&claim("w", 1));
    assert_eq!(names(&new), ["fixed"]);
    assert_ne!(new[0].idempotency_key, old.idempotency_key);
    assert_eq!(old.scope["run"]["rerun"], false);
    assert_eq!(new[0].scope["run"]["rerun"], true);
    model.end(&old, failure());
    model.end(&new[0], success());
    assert_eq!(model.states("w"), [RunState::Succeeded]);
    model.restart();
}

#[test]
fn the_past_is_unknown_only_if_runs_expired_before_the_barrier() {
    for (keep_runs, started, oldest) in [(2, 0, None), (5, 3, Some(RunState::Succeeded))] {
        let mut model = hourly(|definition| definition.keep_runs = keep_runs);
        assert_eq!(fill(&mut model, -4), 5);
        let mut model = upgraded(model);
        assert_eq!(fill(&mut model, -7), started);
        let coverage = model.ledger.coverage(&key("w")).unwrap();
        assert_eq!([-4, 0].map(|hour| coverage.state(interval(hour))), [oldest, Some(RunState::Succeeded)]);
        model.pass(HOUR);
        rerun(&mut model, 1, -7).unwrap();
        assert_eq!(model.work(|_| success()).len(), 2);
        model.restart();
    }
}

#[test]
fn the_stored_format_appears_only_after_the_barrier() {
    let fixture: Value = serde_json::from_str(FIXTURE).unwrap();
    let mut model = hourly(|_| ());
    let intervals = serde_json::from_value(fixture["change"]["rerun"]["intervals"].clone()).unwrap();
    model.change("w", WorkflowChange::Backfill { version: 1, params: BTreeMap::new(), intervals }).unwrap();
    model.work(|_| success());
    let stored = serde_json::to_string(&model.ledger).unwrap();
    assert!(
        ["coverage", "start_offset_s", "is_rerun"].iter().all(|field| !stored.contains(field)),
        "{stored}"
    );

    let mut model = upgraded(model);
    let change: WorkflowChange = serde_json::from_value(fixture["change"].clone()).unwrap();
    assert_eq!(json!(change), fixture["change"]);
    model.change("w", change).unwrap();
    assert_eq!(json!(model.runs("w")[0].request), fixture["request"]);
    assert_eq!(json!(model.ledger.workflow(&key("w")))["coverage"], fixture["coverage"]);
}

#[test]
fn parallel_runs_replace_models_one_at_a_time() {
    let mut model = hourly(|definition| {
        definition.max_active_runs = 2;
        definition.steps[0].kind = "deploy".into();
    });
    backfill(&mut model, -1..=0).unwrap();
    let first = model.begin(&claim("a", 2));
    assert_eq!((first.len(), model.begin(&claim("b", 2)).len()), (1, 0));
    model.restart();
    assert!(model.begin(&claim("b", 2)).is_empty());
    model.end(&first[0], success());
    assert_eq!(model.begin(&claim("b", 2)).len(), 1);
}

#[test]
fn runs_that_were_saved_before_the_barrier_are_recorded_by_a_restore() {
    let mut model = hourly(|definition| definition.keep_runs = 2);
    assert_eq!(fill(&mut model, -1), 2);
    let mut restored = restore(&model);
    assert_eq!(fill(&mut restored, -3), 2);
    assert_eq!(fill(&mut restored, -3), 0);
}

#[test]
fn a_rerun_ignores_attempts_of_an_expired_run() {
    let mut model = upgraded(hourly(|definition| definition.keep_runs = 1));
    backfill(&mut model, -1..=0).unwrap();
    let old = model.begin(&claim("slow", 1)).remove(0);
    model.commit(&old.id.run, Operation::Run(RunChange::Cancel)).unwrap();
    model.work(|_| success());
    assert!(model.ledger.run(&old.id.run).is_none());
    rerun(&mut model, 1, -1).unwrap();
    assert_eq!(model.begin(&claim("w", 1)).len(), 1);
    model.end(&old, success());
    assert_eq!(model.ledger.run(&old.id.run).unwrap().state, RunState::Running);
}
