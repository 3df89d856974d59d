//! Schedules after a clock that was ahead has been corrected.

use std::time::Duration;

use dml_core::workflow::{CatchUp, RunState, Scheduler};

use super::{
    HOUR, failure, hourly,
    model::{Model, NoCalendar, START_MS, success},
    reruns::upgraded,
};

/// Sets the clock back, as a restart with the right time does.
fn set_back(model: &mut Model, seconds: u64) {
    model.now -= Duration::from_secs(seconds);
    model.scheduler = Scheduler::new(model.now);
}

#[test]
fn a_schedule_goes_on_and_no_time_runs_twice() {
    let mut model = upgraded(hourly(|_| ()));
    model.pass(5 * HOUR);
    model.work(|_| success());
    set_back(&mut model, 5 * HOUR - 600);
    for _ in 0..7 * 60 {
        model.pass(60);
        model.work(|_| success());
    }
    assert_eq!(model.times("w"), [5, 1, 2, 3, 4, 6, 7].map(|hour| hour * 3600));
}

#[test]
fn a_time_that_was_passed_over_is_caught_up_after_an_outage() {
    let mut model = upgraded(hourly(|_| ()));
    model.pass(5 * HOUR);
    model.work(|_| success());
    set_back(&mut model, 5 * HOUR - 600);
    model.pass(HOUR + 600);
    assert_eq!(model.times("w"), [5, 1].map(|hour| hour * 3600));
}

#[test]
fn a_time_that_has_run_too_early_is_reported() {
    let mut model = upgraded(hourly(|definition| definition.triggers.catch_up = CatchUp::All));
    let premature =
        |model: &Model| model.ledger.workflow_health(model.wall_ms(), &NoCalendar)[0].premature_ms;
    model.pass(3 * HOUR);
    assert_eq!(premature(&model), None);
    set_back(&mut model, 2 * HOUR + 600);
    assert_eq!(premature(&model), Some(START_MS + HOUR * 1000));
}

#[test]
fn a_retry_does_not_wait_for_the_wrong_time() {
    let mut model = hourly(|definition| definition.steps[0].retries = 1);
    model.now += Duration::from_secs(HOUR / 2);
    model.start("w");
    let grant = model.begin(&super::claim("a", 1)).remove(0);
    model.end(&grant, failure());
    set_back(&mut model, HOUR / 2);
    model.work(|_| success());
    assert_eq!(model.states("w"), [RunState::Succeeded]);
}
