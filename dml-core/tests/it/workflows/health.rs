//! The detection of failed and overdue runs.

use dml_core::{
    ledger::{Delay, Operation, RunChange, WorkflowChange, WorkflowHealth},
    workflow::{CatchUp, Overlap, RunState},
};
use serde_json::{Value, json};

use super::{
    HOUR, backfill, failure, hourly,
    model::{Model, NoCalendar, claim, key, success},
    reruns::{restore, upgraded},
};

/// The stored outcomes of a workflow. Never change this file.
const FIXTURE: &str = include_str!("outcomes-3.json");

fn health(model: &Model) -> WorkflowHealth {
    model.ledger.workflow_health(model.wall_ms(), &NoCalendar).remove(0)
}

fn failures(model: &Model) -> (bool, u64) {
    let health = health(model);
    (health.is_failing, health.recent_failures)
}

/// Returns the seconds by which the workflow would be overdue if nothing happened for `seconds`.
fn overdue_after(model: &Model, seconds: u64) -> Option<(u64, Delay)> {
    let health = model.ledger.workflow_health(model.wall_ms() + seconds * 1000, &NoCalendar);
    health[0].overdue.map(|(ms, delay)| (ms / 1000, delay))
}

#[test]
fn outcomes_outlast_an_upgrade_their_runs_a_restart_and_a_restore() {
    let stored = |model: &Model| json!(model.ledger.workflow(&key("w")))["outcomes"].clone();
    let mut model = hourly(|definition| definition.keep_runs = 2);
    for end in [success(), failure()] {
        model.pass(HOUR);
        model.work(|_| end.clone());
    }
    assert_eq!(stored(&model), Value::Null, "a replica of an earlier version would differ");
    assert_eq!(failures(&model), (true, 1));

    let mut model = upgraded(model);
    model.pass(HOUR);
    model.work(|_| failure());
    for _ in 0..2 {
        let run = model.start("w");
        model.commit(&run, Operation::Run(RunChange::Cancel)).unwrap();
    }
    assert_eq!(model.states("w"), [RunState::Cancelled; 2]);
    model.restart();
    for model in [restore(&model), model] {
        assert_eq!(stored(&model), serde_json::from_str::<Value>(FIXTURE).unwrap());
        assert!(health(&model).is_failing);
    }
}

#[test]
fn a_success_a_retry_a_pause_and_time_settle_failures() {
    let mut model = upgraded(hourly(|definition| definition.triggers.schedule = None));
    let runs = [model.start("w"), model.start("w")];
    model.work(|_| failure());
    assert_eq!(health(&model).failed_run.as_deref(), Some(runs[1].name()));
    for (is_paused, expected) in [(true, (false, 0)), (false, (true, 2))] {
        model.change("w", WorkflowChange::SetPaused(is_paused)).unwrap();
        assert_eq!(failures(&model), expected);
    }
    model.commit(&runs[1], Operation::Run(RunChange::Retry)).unwrap();
    model.work(|_| success());
    model.pass(24 * HOUR - 1);
    assert_eq!(failures(&model), (false, 1));
    model.pass(1);
    assert_eq!(failures(&model), (false, 0));
}

#[test]
fn a_missed_time_is_overdue_unless_the_workflow_is_paused() {
    let mut model = hourly(|definition| definition.triggers.catch_up = CatchUp::None);
    assert_eq!(overdue_after(&model, HOUR + 299), None);
    model.pass(HOUR + 900);
    assert_eq!(overdue_after(&model, 0), Some((600, Delay::Missed)));
    model.change("w", WorkflowChange::SetPaused(true)).unwrap();
    assert_eq!(overdue_after(&model, 9 * HOUR), None);
}

#[test]
fn a_run_that_holds_up_the_schedule_is_overdue_under_every_overlap_policy() {
    for policy in [Overlap::Queue, Overlap::Skip, Overlap::Cancel] {
        let mut model = hourly(|definition| definition.triggers.overlap = policy);
        model.pass(HOUR);
        assert_eq!(overdue_after(&model, HOUR - 1), None, "{policy:?}");
        model.pass(HOUR);
        model.pass(HOUR);
        let attempt = model.begin(&claim("w", 1)).remove(0);
        assert_eq!(overdue_after(&model, 7), Some((HOUR + 7, Delay::Unfinished)), "{policy:?}");
        model.end(&attempt, success());
        model.work(|_| success());
        assert_eq!(overdue_after(&model, 7), None, "{policy:?}");
    }
}

#[test]
fn parallel_runs_and_backfills_are_not_overdue() {
    let mut model = hourly(|definition| definition.max_active_runs = 3);
    backfill(&mut model, [-50]).unwrap();
    model.pass(HOUR);
    model.pass(HOUR);
    assert_eq!(model.begin(&claim("w", 3)).len(), 3);
    assert_eq!(overdue_after(&model, 60), None);
}

#[test]
fn a_run_stalls_only_while_a_worker_could_take_it() {
    let mut model = hourly(|definition| {
        definition.triggers.schedule = None;
        definition.steps[0].retries = 1;
        definition.steps[0].retry_delay_ms = 60_000;
    });
    model.start("w");
    assert_eq!(overdue_after(&model, HOUR + 70), Some((70, Delay::Stalled)));
    let attempt = model.begin(&claim("w", 1)).remove(0);
    assert_eq!(overdue_after(&model, 99 * HOUR), None);
    model.end(&attempt, failure());
    assert_eq!(overdue_after(&model, HOUR + 70), Some((10, Delay::Stalled)));
}
