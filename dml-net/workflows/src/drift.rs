//! The triggers on drift, which one worker evaluates for the whole cluster.

use std::time::Duration;

use dml_core::{
    Digest,
    ledger::{Actor, Command, Operation, WorkflowChange},
    workflow::DriftWatch,
};
use dml_net_client::{Client, ClientError, link::Link};
use dml_net_protocol::{problem::Problem, random::random};
use serde_json::json;
use tokio::{sync::watch, time::timeout};

const INTERVAL: Duration = Duration::from_secs(10);

/// Checks the deployments that the scheduler has assigned to this worker, for as long as the agent runs.
pub(super) async fn watch(
    link: &Link,
    connect: &(dyn Fn(Actor) -> Client + Sync),
    mut watches: watch::Receiver<Vec<DriftWatch>>,
) {
    loop {
        let current = watches.borrow_and_update().clone();
        for watch in &current {
            let actor = Actor::new(watch.workflow.owner(), "scheduler", false);
            if let Err(error) = check(link, &connect(actor.clone()), actor, watch).await {
                tracing::debug!(%error, workflow = watch.workflow.name(), "failed to check for drift");
            }
        }
        if let Ok(Err(_)) = timeout(INTERVAL, watches.changed()).await {
            return;
        }
    }
}

async fn check(link: &Link, client: &Client, actor: Actor, watch: &DriftWatch) -> Result<(), ClientError> {
    let deployment = &watch.trigger.deployment;
    let Some(serving) = client.drift(deployment).await?.into_iter().next() else { return Ok(()) };
    let largest = serving.features.iter().chain(&serving.prediction).max_by(|a, b| a.psi.total_cmp(&b.psi));
    let Some(column) = largest.filter(|column| column.psi >= watch.trigger.threshold) else { return Ok(()) };
    let event =
        json!({"deployment": deployment, "model": serving.model, "column": column.name, "psi": column.psi});
    let change = Operation::Workflow(WorkflowChange::Drift { model: serving.model.clone(), event });
    let command =
        Command::new(Digest::of_value(&(random(), random())), actor, watch.workflow.clone(), change);
    // A rejection means that the workflow has been removed.
    Ok(link.write_ledger(&command.map_err(|error| Problem::internal(error.to_string()))?).await.map(drop)?)
}
