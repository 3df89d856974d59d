//! The triggers on drift and on metrics.

use dml_core::{
    ledger::WorkflowChange,
    workflow::{Cause, Overlap, RunState},
};
use serde_json::{Value, from_value, json};

use super::{
    model::{Model, definition, key, step, success},
    reruns::{restore, upgraded},
};

#[test]
fn each_trigger_fires_once_until_it_is_rearmed() {
    // Never change this file.
    let stored: Value = serde_json::from_str(include_str!("monitoring-3.json")).unwrap();
    let [quality, rearm_quality, rearm_drift]: [WorkflowChange; 3] =
        from_value(stored["changes"].clone()).unwrap();
    let drift = WorkflowChange::Drift { model: "m@1".into(), event: json!({}) };
    let mut definition = definition(vec![step("a", &[])]);
    definition.triggers.drift = from_value(json!({"deployment": "d"})).unwrap();
    definition.triggers.quality = from_value(stored["trigger"].clone()).unwrap();
    let define = WorkflowChange::Define { definition: definition.into(), applies: true, pauses: false };
    let mut model = upgraded(Model::new());
    for change in
        [&define, &drift, &quality, &drift, &rearm_drift, &quality, &drift, &rearm_quality, &drift, &quality]
    {
        model.change("w", change.clone()).unwrap();
    }
    let causes: Vec<Cause> = model.runs("w").iter().map(|run| run.request.cause).collect();
    assert_eq!(causes, [Cause::Drift, Cause::Quality, Cause::Drift, Cause::Quality]);
    assert_eq!(json!(restore(&model).ledger.workflow(&key("w")))["degraded"], stored["degraded"]);
}

#[test]
fn two_watchers_of_a_condition_start_one_run_and_none_while_one_is_open() {
    let mut definition = definition(vec![step("a", &[])]);
    definition.triggers.decay = Some("d".into());
    let mut model = upgraded(Model::new());
    model.apply("w", definition);
    let fire = |model: &mut Model, cause: Cause, seen: usize| {
        let last_run = seen.checked_sub(1).map(|last| model.runs("w")[last].key.name().into());
        let change = WorkflowChange::condition(cause, json!({}), last_run);
        model.change("w", change).unwrap();
        model.runs("w").len()
    };
    assert_eq!([0, 0, 1].map(|seen| fire(&mut model, Cause::Decay, seen)), [1, 1, 1]);
    model.work(|_| success());
    assert_eq!(fire(&mut model, Cause::Trial, 1), 1);
    assert_eq!([0, 1].map(|seen| fire(&mut model, Cause::Decay, seen)), [1, 2]);
}

/// Reports a change twice while runs are active and twice after them. Returns the states of the runs that it creates.
fn triggered_while_busy(
    mut model: Model,
    overlap: Overlap,
    quota: u64,
    change: &WorkflowChange,
) -> Vec<RunState> {
    let mut watching = definition(vec![step("a", &[])]);
    model.apply("other:w", watching.clone());
    watching.triggers.overlap = overlap;
    watching.triggers.drift = from_value(json!({"deployment": "d"})).unwrap();
    if matches!(change, WorkflowChange::Quality { .. }) {
        watching.triggers.quality =
            from_value(json!({"deployment": "d", "metric": "r2", "below": 0.8})).unwrap();
    }
    model.apply("w", watching);
    model.start("w");
    model.start("w");
    let ample = model.quota;
    for quota in [quota.min(ample), ample] {
        model.quota = quota;
        model.change("w", change.clone()).unwrap();
        model.change("w", change.clone()).unwrap();
        model.quota = ample;
        model.work(|_| success());
    }
    model.states("w").split_off(2)
}

#[test]
fn from_the_barrier_on_a_trigger_waits_until_its_run_would_not_be_skipped() {
    let drift = WorkflowChange::Drift { model: "m@1".into(), event: json!({}) };
    assert_eq!(triggered_while_busy(Model::new(), Overlap::Skip, u64::MAX, &drift), [RunState::Skipped]);
    for change in [drift, WorkflowChange::quality("m@1".into(), json!({}))] {
        for (overlap, quota) in [(Overlap::Skip, u64::MAX), (Overlap::Queue, 1000)] {
            assert_eq!(
                triggered_while_busy(upgraded(Model::new()), overlap, quota, &change),
                [RunState::Succeeded]
            );
        }
    }
}
