//! Polls the triggers on conditions, and starts their runs. One worker does this for the whole cluster.

use std::{collections::BTreeSet, time::Duration};

use dml_core::{
    Digest,
    ledger::{Actor, Command, Key, Operation, WorkflowChange},
    workflow::{Assignment, Cause, Claim, DriftWatch, QualityTrigger},
};
use dml_net_client::{Client, ClientError, link::Link};
use dml_net_protocol::{
    problem::Problem,
    random::random,
    view::{TriggerPhase, TriggerState},
};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

/// The pause between checks is this multiple of their duration, within these limits. Joining a large log is expensive.
const PAUSE_FACTOR: u32 = 10;
const MIN_PAUSE: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(600);

/// The triggers that the scheduler has assigned to this worker.
#[derive(Default)]
pub(super) struct Watches {
    drift: Vec<DriftWatch>,
    quality: Vec<(Key, QualityTrigger)>,
    others: Vec<Key>,
}

impl Watches {
    pub(super) fn report(&self, claim: &mut Claim) {
        claim.watches.clone_from(&self.drift);
        claim.quality_watches.clone_from(&self.quality);
        claim.watched_workflows.clone_from(&self.others);
    }

    /// Takes the changes from an assignment. Returns `true` if it has any.
    pub(super) fn update(&mut self, assignment: &mut Assignment) -> bool {
        let changes = [
            assignment.watches.take().map(|new| self.drift = new),
            assignment.quality_watches.take().map(|new| self.quality = new),
            assignment.watched_workflows.take().map(|new| self.others = new),
        ];
        changes.iter().any(Option::is_some)
    }

    fn workflows(&self) -> BTreeSet<Key> {
        let drift = self.drift.iter().map(|watch| &watch.workflow);
        drift.chain(self.quality.iter().map(|(key, _)| key)).chain(&self.others).cloned().collect()
    }
}

/// Checks the assigned triggers for as long as the agent runs.
pub(super) async fn watch(
    link: &Link,
    connect: &(dyn Fn(Actor) -> Client + Sync),
    mut watches: watch::Receiver<Watches>,
) {
    let mut armed = BTreeSet::new();
    loop {
        let started = Instant::now();
        let workflows = watches.borrow_and_update().workflows();
        for workflow in &workflows {
            let actor = Actor::new(workflow.owner(), "scheduler", false);
            if let Err(error) = check(link, &connect(actor.clone()), actor, workflow, &mut armed).await {
                tracing::debug!(%error, workflow = workflow.name(), "failed to check a trigger");
            }
        }
        let pause = (started.elapsed() * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE);
        match timeout(pause, watches.changed()).await {
            Ok(Err(_)) => return,
            // Another worker may have had the triggers in the meantime.
            Ok(Ok(())) => armed.clear(),
            Err(_) => {}
        }
    }
}

/// Fires or rearms a workflow's triggers. `armed` remembers those that need no rearming, which spares the ledger those writes.
async fn check(
    link: &Link,
    client: &Client,
    actor: Actor,
    workflow: &Key,
    armed: &mut BTreeSet<(Key, String)>,
) -> Result<(), ClientError> {
    for state in client.trigger_states(workflow.name()).await? {
        let trigger = (workflow.clone(), state.trigger.clone());
        let is_clear = state.phase == TriggerPhase::Clear;
        if is_clear && armed.contains(&trigger) {
            continue;
        }
        armed.remove(&trigger);
        for change in changes(state) {
            let id = Digest::of_value(&(random(), random()));
            let command = Command::new(id, actor.clone(), workflow.clone(), Operation::Workflow(change));
            // A rejection means that the workflow has been removed.
            link.write_ledger(&command.map_err(|error| Problem::internal(error.to_string()))?)
                .await
                .map(drop)?;
        }
        if is_clear {
            armed.insert(trigger);
        }
    }
    Ok(())
}

/// Returns the commands that a trigger's state calls for.
///
/// For drift and metrics, the ledger remembers the version that has fired until it recovers, and thus starts the first run of each
/// episode whatever else is open. The last command then finds that run, and does nothing.
fn changes(state: TriggerState) -> Vec<WorkflowChange> {
    let Ok(cause) = serde_json::from_value::<Cause>(state.trigger.into()) else { return Vec::new() };
    let Some(event) = state.event else {
        return match (state.phase, cause) {
            (TriggerPhase::Clear, Cause::Drift) => vec![WorkflowChange::RearmDrift],
            (TriggerPhase::Clear, Cause::Quality) => vec![WorkflowChange::RearmQuality],
            _ => Vec::new(),
        };
    };
    let model = event["model"].as_str().unwrap_or_default().to_string();
    let first = if cause == Cause::Drift {
        Some(WorkflowChange::Drift { model, event: event.clone() })
    } else {
        (cause == Cause::Quality).then(|| WorkflowChange::quality(model, event.clone()))
    };
    let due =
        (state.phase == TriggerPhase::Due).then(|| WorkflowChange::condition(cause, event, state.last_run));
    first.into_iter().chain(due).collect()
}
