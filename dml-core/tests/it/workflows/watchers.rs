//! The choice of the worker that watches the triggers.

use dml_core::workflow::{Assignment, Cause, Definition};
use serde_json::{from_value, json};

use super::model::{Model, claim, definition, key, step};

/// Returns a definition with the trigger that has this cause.
fn triggered_by(cause: Cause) -> Definition {
    let on = |own| (cause == own).then_some("d");
    let mut definition = definition(vec![step("a", &[])]);
    definition.triggers.decay = on(Cause::Decay).map(String::from);
    definition.triggers.drift = on(Cause::Drift).map(|name| from_value(json!({"deployment": name})).unwrap());
    definition
}

/// Returns the response to the claim of a worker that watches nothing yet.
fn assign(model: &mut Model, worker: &str) -> Assignment {
    let claim = claim(worker, 1);
    let wall_ms = model.wall_ms();
    let ticket = model.scheduler.receive(model.now, &model.ledger, &claim);
    model.scheduler.assign(model.now, wall_ms, &model.ledger, &claim, ticket).unwrap()
}

#[test]
fn the_first_worker_watches_the_triggers() {
    let mut model = Model::new();
    model.apply("decay", triggered_by(Cause::Decay));
    model.apply("drift", triggered_by(Cause::Drift));
    for worker in ["b", "a"] {
        let first = assign(&mut model, worker);
        assert_eq!((first.watches.unwrap().len(), first.watched_workflows), (1, Some(vec![key("decay")])));
    }
    assert!(assign(&mut model, "b").is_empty());
    assert!(assign(&mut model, "c").is_empty());
}
