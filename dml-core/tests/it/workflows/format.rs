//! The stored form of workflows and runs, which is part of the ledger's format 2.

use dml_core::{
    Digest,
    ledger::{Batch, ContentRef, Ledger, LedgerId, Operation, RunChange, WorkflowChange},
    workflow::{AttemptEnd, AttemptLog, FanOut, RunState, Schedule},
};
use serde_json::json;

use crate::workflows::model::{Model, claim, definition, step};

/// A log with one batch per line, followed by the snapshot that it leads to. Never change this file.
const FIXTURE: &str = include_str!("format-2.ndjson");

/// Returns a ledger that has seen every change to workflows and runs.
fn sample() -> Model {
    let mut each = step("each", &[0]);
    each.reads.insert((0, "list".into()));
    each.when = Some("len(first.list) > params.n".parse().unwrap());
    each.for_each = Some(FanOut::Expression("first.list".parse().unwrap()));
    each.retries = 1;
    let mut alert = step("on_failure", &[0, 1]);
    alert.tolerates = alert.needs.clone();
    alert.on_outcome = Some(RunState::Failed);
    let mut definition = definition(vec![step("first", &[]), each, alert]);
    definition.params = serde_json::from_value(json!({"n": {"type": "integer", "default": 1}})).unwrap();
    definition.triggers.schedule = Some(Schedule::Every(60_000));
    definition.triggers.drift = serde_json::from_value(json!({"deployment": "d"})).unwrap();
    let mut model = Model::new();
    model.apply("removed", definition.clone());
    model.change("removed", WorkflowChange::Remove).unwrap();
    model.apply("w", definition);
    model.pass(60);

    let first = model.begin(&claim("w", 1)).remove(0);
    let content = ContentRef::new(Digest::of_value(&1), model.ledger.stamp(), 2000, Digest::of_value(&2));
    let end = AttemptEnd::Succeeded([("list".into(), json!([1, 0.5, "a", null]))].into());
    let change = RunChange::End { id: first.id.clone(), end, log: Some(AttemptLog::Content(content)) };
    model.commit(&first.id.run, Operation::Run(change)).unwrap();
    let ends = [
        AttemptEnd::Failed("a".into()),
        AttemptEnd::FailedPermanently("b".into()),
        AttemptEnd::Lost,
        AttemptEnd::Released,
    ];
    for (grant, end) in model.begin(&claim("w", 4)).into_iter().zip(ends) {
        let change = RunChange::End { id: grant.id, end, log: AttemptLog::tail_of("line") };
        model.commit(&first.id.run, Operation::Run(change)).unwrap();
    }
    for change in [RunChange::Cancel, RunChange::Retry] {
        model.commit(&first.id.run, Operation::Run(change)).unwrap();
    }
    model.start("w");
    let intervals = vec![dml_core::workflow::Interval::at(60_000)];
    model
        .change(
            "w",
            WorkflowChange::Backfill { version: 1, params: [("n".into(), 2.into())].into(), intervals },
        )
        .unwrap();
    model.change("w", WorkflowChange::Drift { model: "m@1".into(), event: json!({"psi": 0.5}) }).unwrap();
    model.change("w", WorkflowChange::SetPaused(true)).unwrap();
    model
}

#[test]
fn the_stored_log_replays_to_the_stored_snapshot() {
    let (log, snapshot) = FIXTURE.trim_end().rsplit_once('\n').unwrap();
    let mut ledger = Ledger::new(LedgerId::new(1));
    for line in log.lines() {
        assert!(ledger.apply(&serde_json::from_str::<Batch>(line).unwrap())[0].is_ok(), "{line}");
    }
    assert_eq!(ledger, serde_json::from_str(snapshot).unwrap());
    assert_eq!(ledger.runs(u64::MAX).count(), 4);
}

#[test]
fn the_format_is_written_identically() {
    let model = sample();
    let written = format!("{}\n{}\n", model.log.join("\n"), serde_json::to_string(&model.ledger).unwrap());
    assert!(written == FIXTURE, "the format has changed to:\n{written}");
}
