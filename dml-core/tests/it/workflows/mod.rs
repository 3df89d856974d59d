//! Workflows in the real ledger and scheduler: single scenarios here, and random faults in [`simulation`].
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod clocks;
mod format;
mod health;
mod model;
mod monitoring;
mod owners;
mod reruns;
mod retention;
mod simulation;
mod watchers;

use std::collections::BTreeMap;

use dml_core::{
    ledger::{MAX_QUEUED_RUNS, Operation, Rejection, RunChange, WorkflowChange},
    workflow::{
        AttemptEnd, CatchUp, Definition, FanOut, Grant, LEASE, Overlap, RunState, RunTrigger, Schedule,
        StepState,
    },
};

use self::model::{Model, NoCalendar, START_MS, claim, definition, key, step, success};

const HOUR: u64 = 3600;

fn hourly(edit: impl FnOnce(&mut Definition)) -> Model {
    let mut definition = definition(vec![step("only", &[])]);
    definition.triggers.schedule = Some(Schedule::Every(HOUR * 1000));
    edit(&mut definition);
    let mut model = Model::new();
    model.apply("w", definition);
    model
}

fn backfill(model: &mut Model, hours: impl IntoIterator<Item = i64>) -> Result<u64, Rejection> {
    let interval = |hour| {
        Schedule::Every(HOUR * 1000).interval(&NoCalendar, START_MS.strict_add_signed(hour * 3_600_000))
    };
    let intervals = hours.into_iter().map(interval).collect();
    model.change("w", WorkflowChange::Backfill { version: 1, params: BTreeMap::new(), intervals })
}

fn names(grants: &[Grant]) -> Vec<&str> {
    grants.iter().map(|grant| grant.step.name.as_str()).collect()
}

fn failure() -> AttemptEnd {
    AttemptEnd::Failed("no".into())
}

#[test]
fn missed_times_follow_the_catch_up_policy() {
    for (policy, hours) in
        [(CatchUp::None, vec![4]), (CatchUp::Latest, vec![3, 4]), (CatchUp::All, vec![1, 2, 3, 4])]
    {
        let mut model = hourly(|definition| definition.triggers.catch_up = policy);
        model.pass(3 * HOUR + 1800);
        model.pass(1800 + 200);
        assert_eq!(model.times("w"), Vec::from_iter(hours.iter().map(|hour| hour * 3600)), "{policy:?}");
    }
}

#[test]
fn resuming_starts_no_flood() {
    let mut model = hourly(|definition| definition.triggers.catch_up = CatchUp::All);
    model.pass(HOUR);
    model.change("w", WorkflowChange::SetPaused(true)).unwrap();
    model.pass(100 * HOUR + 5);
    model.change("w", WorkflowChange::SetPaused(false)).unwrap();
    model.pass(1);
    assert_eq!(model.times("w"), [3600]);
    model.pass(HOUR);
    assert_eq!(model.times("w"), [3600, 102 * 3600]);
}

#[test]
fn overlapping_runs_queue_are_skipped_or_cancel() {
    use RunState::{Cancelled, Queued, Running, Skipped};
    for (policy, states) in [
        (Overlap::Queue, [Running, Queued, Queued]),
        (Overlap::Skip, [Running, Skipped, Skipped]),
        (Overlap::Cancel, [Cancelled, Cancelled, Running]),
    ] {
        let mut model = hourly(|definition| definition.triggers.overlap = policy);
        (0..3).for_each(|_| model.pass(HOUR));
        assert_eq!(model.states("w"), states);
    }
}

#[test]
fn backfills_obey_the_limits_and_yield_to_scheduled_runs() {
    let mut model = hourly(|definition| definition.max_active_runs = 2);
    backfill(&mut model, -9..=0).unwrap();
    model.pass(HOUR);
    // Times that have a run get no second one.
    backfill(&mut model, -10..=1).unwrap();
    assert_eq!(model.ledger.active_runs(&key("w")), (2, 10));
    assert_eq!(backfill(&mut model, -(MAX_QUEUED_RUNS as i64) - 10..-10), Err(Rejection::QueueFull));

    let first = model.begin(&claim("a", 100));
    assert_eq!(first.len(), 2);
    assert_eq!(first[0].scope["run"]["interval_start"], "2027-01-14T22:00:00Z");
    assert_eq!(first[0].scope["run"]["interval_end"], "2027-01-14T23:00:00Z");
    model.end(&first[0], success());
    assert_eq!(model.begin(&claim("b", 100))[0].scope["run"]["trigger"], "schedule");
}

#[test]
fn retries_back_off_and_cannot_deadlock_on_the_run_limit() {
    let mut flaky = step("flaky", &[0]);
    flaky.retries = 2;
    flaky.retry_delay_ms = 10_000;
    let mut model = Model::new();
    model.apply("w", definition(vec![step("first", &[]), flaky, step("last", &[1])]));
    let failing = model.start("w");
    model.start("w");
    let fails = |grant: &Grant| {
        if grant.id.run == failing && grant.step.name == "flaky" { failure() } else { success() }
    };
    let attempts = model.work(fails);
    for delay in [10, 20] {
        model.pass(delay - 1);
        assert!(model.work(fails).is_empty());
        assert_eq!(model.states("w"), [RunState::Running, RunState::Queued]);
        model.pass(1);
        let attempt = model.begin(&claim("w", 1)).remove(0);
        model.end(&attempt, failure());
    }
    // The second run holds the only place while the first is retried.
    model.commit(&failing, Operation::Run(RunChange::Retry)).unwrap();
    assert_eq!(model.states("w"), [RunState::Queued, RunState::Running]);
    let rest = model.work(|_| success());
    assert_eq!(names(&rest), ["first", "flaky", "last", "flaky", "last"]);
    assert_eq!((rest[3].id.attempt, &rest[3].idempotency_key), (4, &attempts[1].idempotency_key));
    assert_eq!(model.states("w"), [RunState::Succeeded; 2]);
    assert_eq!(model.commit(&failing, Operation::Run(RunChange::Retry)), Err(Rejection::NothingToRetry));
}

#[test]
fn a_lost_attempt_is_repeated_unless_it_is_at_most_once() {
    let mut once = step("once", &[]);
    once.at_most_once = true;
    let mut model = Model::new();
    model.apply("w", definition(vec![step("again", &[]), once]));
    let run = model.start("w");
    let lost = model.begin(&claim("dead", 2));
    model.pass(LEASE.as_secs() - 1);
    assert!(model.work(|_| success()).is_empty());
    model.pass(1);
    // The worker was only cut off, and its results come too late.
    lost.iter().for_each(|grant| model.end(grant, success()));
    assert_eq!(names(&model.work(|_| success())), ["again"]);
    let steps = &model.ledger.run(&run).unwrap().steps;
    assert_eq!([steps[0].state, steps[1].state], [StepState::Succeeded, StepState::Failed]);
}

#[test]
fn an_attempt_that_keeps_killing_its_worker_fails() {
    let mut model = hourly(|_| ());
    model.start("w");
    let mut attempts = 0;
    while !model.begin(&claim("w", 1)).is_empty() {
        attempts += 1;
        model.pass(LEASE.as_secs());
    }
    assert_eq!((attempts, model.states("w")), (5, vec![RunState::Failed]));
}

#[test]
fn steps_are_granted_by_priority_resources_and_parallelism() {
    let mut each = step("each", &[]);
    each.for_each = Some(FanOut::List(vec![0.into(); 5]));
    each.max_parallel = Some(2);
    let mut large = step("large", &[]);
    large.priority = 1;
    large.requires.slots = 4;
    let mut labeled = step("labeled", &[]);
    labeled.priority = 2;
    labeled.requires.labels.insert("gpu".into());
    let mut model = Model::new();
    model.apply("w", definition(vec![each, large, labeled]));
    model.start("w");
    let mut busy = claim("busy", 4);
    busy.resources.busy = 1;
    // Small steps do not keep taking the slots that a more urgent, large one waits for.
    assert!(model.begin(&busy).is_empty());
    assert_eq!(names(&model.begin(&claim("idle", 100))), ["large", "each", "each"]);
    model.pass(3);
    let obstacle = |step| model.scheduler.obstacle(model.now, None, step).unwrap().to_string();
    assert_eq!(
        obstacle(&model.ledger.definition_of(model.runs("w")[0]).steps[2]),
        "no worker has the label 'gpu'"
    );
    let mut query = step("query", &[]);
    query.capabilities.insert("engine=duckdb".into());
    assert!(
        model
            .scheduler
            .obstacle(model.now, None, &query)
            .unwrap()
            .to_string()
            .starts_with("no worker has DuckDB")
    );
    busy.resources.labels.insert("gpu".into());
    assert_eq!(names(&model.begin(&busy)), ["labeled"]);
}

#[test]
fn a_command_waits_for_a_worker_that_permits_its_owner() {
    let mut script = step("script", &[]);
    script.capabilities.insert("program=sh".into());
    let mut model = Model::new();
    model.apply("w", definition(vec![script.clone(), step("plain", &[])]));
    model.start("w");
    let owner = model.runs("w")[0].key.owner().to_string();
    let worker_of = |owner: &str| {
        let mut worker = claim(owner, 4);
        worker.capabilities.insert("program=sh".into());
        worker.program_owners = Some([owner.to_string()].into());
        worker
    };
    assert_eq!(names(&model.begin(&worker_of("others"))), ["plain"]);
    model.pass(3);
    assert!(
        model
            .scheduler
            .obstacle(model.now, Some(&owner), &script)
            .unwrap()
            .to_string()
            .contains("--exec-owners")
    );
    let backlog = model.scheduler.backlog(u64::MAX, &model.ledger);
    assert!(backlog.keys().any(|(_, needs)| needs.contains(&format!("exec-owner={owner}"))));
    assert_eq!(names(&model.begin(&worker_of(&owner))), ["script"]);
}

#[test]
fn history_is_bounded_by_count_and_by_the_quota() {
    let mut model = hourly(|definition| definition.keep_runs = 3);
    backfill(&mut model, -9..=0).unwrap();
    model.work(|_| success());
    assert_eq!(model.times("w"), [-7200, -3600, 0]);

    let mut model = hourly(|_| ());
    model.quota = 100_000;
    for _ in 0..200 {
        model.pass(HOUR);
        model.work(|_| success());
    }
    assert!(model.ledger.bytes() < 60_000 && model.times("w").last() == Some(&(200 * 3600)));
    model.restart();
    model.change("w", WorkflowChange::Remove).unwrap();
    assert_eq!(model.ledger.bytes(), 0);
}

#[test]
fn a_cycle_of_workflows_that_trigger_each_other_ends() {
    let mut model = Model::new();
    for (name, other) in [("a", "b"), ("b", "a")] {
        let mut skipped = step("skipped", &[]);
        skipped.when = Some("false".parse().unwrap());
        let mut trigger = RunTrigger::default();
        trigger.workflow = other.into();
        let mut definition = definition(vec![skipped]);
        definition.triggers.run = Some(trigger);
        model.apply(name, definition);
    }
    model.start("a");
    assert_eq!((model.runs("a").len(), model.runs("b").len()), (9, 8));
}
