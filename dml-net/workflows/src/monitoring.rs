//! The triggers on drift and on metrics, which one worker evaluates for the whole cluster.

use std::{collections::BTreeSet, time::Duration};

use async_trait::async_trait;
use dml_core::{
    Digest,
    ledger::{Actor, Command, Key, Operation, WorkflowChange},
    workflow::{DriftWatch, QualityTrigger},
};
use dml_net_client::{Client, ClientError, link::Link};
use dml_net_protocol::{
    problem::Problem,
    random::random,
    view::{ColumnDrift, QualityQuery, VersionQuality},
};
use serde_json::json;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

/// The pause between checks is this multiple of their duration, within these limits. Joining a large log is expensive.
const PAUSE_FACTOR: u32 = 10;
const MIN_PAUSE: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(600);

/// The fraction of its limit below which drift has receded. Drift that hovers at the limit thus starts only one run.
const REARM_FRACTION: f64 = 2.0 / 3.0;

/// A trigger that is polled.
#[async_trait]
pub(super) trait Monitor: Clone + Send + Sync {
    fn workflow(&self) -> &Key;

    /// Returns the change that fires or rearms the trigger, or `None` if the evidence supports neither.
    async fn evaluate(&self, client: &Client) -> Result<Option<WorkflowChange>, ClientError>;
}

/// Checks the triggers that the scheduler has assigned to this worker, for as long as the agent runs.
pub(super) async fn watch<M: Monitor>(
    link: &Link,
    connect: &(dyn Fn(Actor) -> Client + Sync),
    mut monitors: watch::Receiver<Vec<M>>,
) {
    let mut armed = BTreeSet::new();
    loop {
        let started = Instant::now();
        let current = monitors.borrow_and_update().clone();
        for monitor in &current {
            let actor = Actor::new(monitor.workflow().owner(), "scheduler", false);
            if let Err(error) = check(link, &connect(actor.clone()), actor, monitor, &mut armed).await {
                tracing::debug!(%error, workflow = monitor.workflow().name(), "failed to check a trigger");
            }
        }
        let pause = (started.elapsed() * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE);
        match timeout(pause, monitors.changed()).await {
            Ok(Err(_)) => return,
            // Another worker may have had the triggers in the meantime.
            Ok(Ok(())) => armed.clear(),
            Err(_) => {}
        }
    }
}

/// Fires or rearms a trigger. `armed` remembers the workflows that need no rearming, which spares the ledger those writes.
async fn check(
    link: &Link,
    client: &Client,
    actor: Actor,
    monitor: &impl Monitor,
    armed: &mut BTreeSet<Key>,
) -> Result<(), ClientError> {
    let Some(change) = monitor.evaluate(client).await? else { return Ok(()) };
    let workflow = monitor.workflow();
    let rearms = matches!(change, WorkflowChange::RearmDrift | WorkflowChange::RearmQuality);
    if rearms && armed.contains(workflow) {
        return Ok(());
    }
    armed.remove(workflow);
    let command = Command::new(
        Digest::of_value(&(random(), random())),
        actor,
        workflow.clone(),
        Operation::Workflow(change),
    );
    // A rejection means that the workflow has been removed.
    link.write_ledger(&command.map_err(|error| Problem::internal(error.to_string()))?).await.map(drop)?;
    if rearms {
        armed.insert(workflow.clone());
    }
    Ok(())
}

#[async_trait]
impl Monitor for DriftWatch {
    fn workflow(&self) -> &Key {
        &self.workflow
    }

    async fn evaluate(&self, client: &Client) -> Result<Option<WorkflowChange>, ClientError> {
        let deployment = &self.trigger.deployment;
        let versions = client.drift(deployment).await?;
        let Some(serving) = versions.first() else { return Ok(None) };
        let excess = |column: &ColumnDrift| column.psi / self.trigger.threshold.max(column.noise);
        let columns = serving.columns().filter(|column| column.note.is_none());
        let Some(column) = columns.max_by(|a, b| excess(a).total_cmp(&excess(b))) else { return Ok(None) };
        if excess(column) < 1.0 {
            let is_deferred = serving.features.iter().any(|feature| feature.note.is_some());
            return Ok(
                (excess(column) < REARM_FRACTION && !is_deferred).then_some(WorkflowChange::RearmDrift)
            );
        }
        let event = json!({"deployment": deployment, "model": serving.model, "column": column.name, "psi": column.psi});
        Ok(Some(WorkflowChange::Drift { model: serving.model.clone(), event }))
    }
}

#[async_trait]
impl Monitor for (Key, QualityTrigger) {
    fn workflow(&self) -> &Key {
        &self.0
    }

    async fn evaluate(&self, client: &Client) -> Result<Option<WorkflowChange>, ClientError> {
        let (_, trigger) = self;
        let deployment = client.deployment(&trigger.deployment, Duration::ZERO).await?;
        if deployment.log.is_none() {
            return Ok(None);
        }
        let mut query = QualityQuery::default();
        query.since = Some(format!("{}d", trigger.days));
        let versions = client.deployment_quality(&trigger.deployment, &query).await?.versions;
        let serving = versions
            .iter()
            .find(|version| !version.shadow && Some(&version.model) == deployment.serving.as_ref());
        Ok(serving.and_then(|version| on_quality(trigger, version)))
    }
}

fn on_quality(trigger: &QualityTrigger, version: &VersionQuality) -> Option<WorkflowChange> {
    let QualityTrigger { deployment, metric, above, below, .. } = trigger;
    if version.outcomes < trigger.min_outcomes {
        return None;
    }
    let value = *version.metrics.get(metric)?;
    let is_beyond =
        |value: f64| above.is_some_and(|limit| value > limit) || below.is_some_and(|limit| value < limit);
    if is_beyond(value) {
        let VersionQuality { model, outcomes, .. } = version;
        let event = json!({
            "deployment": deployment, "model": model, "metric": metric, "value": value, "outcomes": outcomes
        });
        return Some(WorkflowChange::quality(model.clone(), event));
    }
    let is_uncertain = version.intervals.get(metric).into_iter().flatten().copied().any(is_beyond);
    (!is_uncertain).then_some(WorkflowChange::RearmQuality)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_needs_enough_outcomes_and_rearms_once_its_interval_has_recovered() {
        let trigger: QualityTrigger =
            serde_json::from_value(json!({"deployment": "d", "metric": "r2", "below": 0.8})).unwrap();
        let change = |outcomes: u64, value: f64| {
            let mut version = VersionQuality::default();
            version.outcomes = outcomes;
            version.metrics.insert("r2".into(), value);
            version.intervals.insert("r2".into(), [value - 0.05, value + 0.05]);
            on_quality(&trigger, &version)
        };
        assert!(matches!(change(100, 0.79), Some(WorkflowChange::Quality { .. })));
        assert_eq!(
            [change(99, 0.1), change(100, 0.82), change(100, 0.9)],
            [None, None, Some(WorkflowChange::RearmQuality)]
        );
    }
}
