//! The triggers on drift and on metrics.

use dml_core::{
    Feature,
    ledger::{Operation, WorkflowChange},
    workflow::Cause,
};
use serde_json::{Value, from_value, json};

use super::{
    model::{Model, definition, key, step},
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
    for change in [&define, &quality, &rearm_quality, &rearm_drift] {
        assert_eq!(Operation::Workflow(change.clone()).level(), Feature::Monitoring.level());
    }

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
