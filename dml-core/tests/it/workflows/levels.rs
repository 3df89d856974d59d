//! The triggers `decay` and `trial` in a cluster whose nodes have different feature levels.

use dml_core::{
    FeatureLevel,
    ledger::{Actor, Operation, WorkflowChange},
    workflow::{Assignment, Cause, Definition},
};
use serde_json::{from_value, json};

use super::model::{Model, claim, definition, key, step};

/// Returns a definition with the trigger that has this cause.
fn triggered_by(cause: Cause) -> Definition {
    let on = |own| (cause == own).then_some("d");
    let mut definition = definition(vec![step("a", &[])]);
    definition.triggers.decay = on(Cause::Decay).map(String::from);
    definition.triggers.trial = on(Cause::Trial).map(String::from);
    definition.triggers.drift = on(Cause::Drift).map(|name| from_value(json!({"deployment": name})).unwrap());
    definition.triggers.quality = on(Cause::Quality)
        .map(|name| from_value(json!({"deployment": name, "metric": "r2", "below": 0.8})).unwrap());
    definition
}

#[test]
fn a_trigger_and_its_runs_keep_their_level_in_a_restore() {
    for (cause, level) in [(Cause::Drift, 2), (Cause::Quality, 3), (Cause::Decay, 4), (Cause::Trial, 4)] {
        let definition = triggered_by(cause).into();
        let define = WorkflowChange::Define { definition, applies: true, pauses: false };
        let mut model = Model::new();
        for (change, level) in [(define, level), (WorkflowChange::condition(cause, json!({}), None), 4)] {
            assert_eq!(Operation::Workflow(change.clone()).level().number(), level, "{change:?}");
            model.change("w", change).unwrap();
        }
        let items = model.ledger.export(&Actor::new("team", "ada", true));
        let levels = items.into_iter().map(|item| Operation::Import(item.state.into()).level().number());
        assert_eq!(Vec::from_iter(levels), [level.max(3); 2], "{cause:?}");
    }
}

/// Returns the response to the claim of a worker that watches nothing yet.
fn assign(model: &mut Model, worker: &str, level: u32) -> Assignment {
    let mut claim = claim(worker, 1);
    claim.resources.level = Some(FeatureLevel::new(level));
    let wall_ms = model.wall_ms();
    let ticket = model.scheduler.receive(model.now, &model.ledger, &claim);
    model.scheduler.assign(model.now, wall_ms, &model.ledger, &claim, ticket).unwrap()
}

#[test]
fn the_first_of_the_newest_workers_watches_the_triggers() {
    let mut model = Model::new();
    model.apply("decay", triggered_by(Cause::Decay));
    model.apply("drift", triggered_by(Cause::Drift));
    let alone = assign(&mut model, "a", 3);
    assert_eq!((alone.watches.unwrap().len(), alone.watched_workflows), (1, None));

    let newer = assign(&mut model, "b", 4);
    assert_eq!((newer.watches.unwrap().len(), newer.watched_workflows), (1, Some(vec![key("decay")])));
    assert!(assign(&mut model, "a", 3).is_empty());
    assert!(assign(&mut model, "c", 4).is_empty());
}
