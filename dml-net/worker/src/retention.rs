//! Carries out the plans of cleanups and prunes. No progress is stored: the next plan has whatever is left.

use std::{collections::BTreeSet, time::Duration};

use dml_core::{
    Digest,
    ledger::{Actor, Command, ContentRef, Expiry, Namespace, Operation, Rejection},
    node::{Refusal, Request, Response},
    retention::{Plan, Policy, RecordChange, Removal, Target},
};
use dml_net_protocol::{
    compile_once,
    ledger::LedgerStage,
    problem::Problem,
    random::random,
    retention::PlanRequest,
    view::{AuditEvent, AuditOutcome},
};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::{
    WorkerState,
    audit::AuditTrail,
    serving::task_input::{TaskInput, TaskPart},
};

/// The number of concurrent removals.
const CONCURRENCY: usize = 32;

/// The time for which a plan is followed. A workflow that is applied later leaves no marks on what it names.
const PLAN_TTL: Duration = Duration::from_secs(3);

/// The bounds of the delay after a failure.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The result of following a plan.
#[doc(hidden)]
pub struct PlanOutcome {
    pub removed: Vec<Removal>,
    /// The number of removals that need another plan.
    pub remaining: u64,
}

enum RemovalOutcome {
    Removed,
    /// Someone else was first.
    Absent,
    /// It has been created or used since the plan was made.
    Refused,
}

/// Records a removal when it is dropped. One that fails or is cancelled may still take effect.
struct PendingEvent<'a> {
    trail: &'a AuditTrail,
    event: Option<AuditEvent>,
}

impl PendingEvent<'_> {
    fn finish(mut self, outcome: &RemovalOutcome) {
        match (outcome, &mut self.event) {
            (RemovalOutcome::Removed, Some(event)) => event.outcome = AuditOutcome::Succeeded,
            (_, event) => *event = None,
        }
    }
}

impl Drop for PendingEvent<'_> {
    fn drop(&mut self) {
        if let Some(event) = &self.event
            && tokio::runtime::Handle::try_current().is_ok()
        {
            self.trail.append(event);
        }
    }
}

/// Performs cleanups whenever they are due, until the worker stops.
pub(super) async fn run(worker: &WorkerState) {
    tokio::select! {
        () = follow_expiries(worker) => {}
        () = worker.stopping() => {}
    }
}

async fn follow_expiries(worker: &WorkerState) {
    worker.link.wait_for_ledger(LedgerStage::HasWorkflows).await;
    loop {
        match worker.link.is_cleanup_due().await {
            Ok(true) => clean_up(worker).await,
            Ok(false) => {}
            Err(_) => sleep(MIN_RETRY_DELAY).await,
        }
    }
}

async fn clean_up(worker: &WorkerState) {
    let mut delay = MIN_RETRY_DELAY;
    loop {
        let outcome = match worker.plan_removals(Policy::Cleanup).await {
            Ok(plan) => worker.follow_plan(&plan, None).await,
            Err(problem) => Err(problem),
        };
        match outcome {
            Ok(outcome) if outcome.remaining == 0 || outcome.removed.is_empty() => return,
            Ok(_) => {}
            Err(error) => {
                tracing::warn!(%error, "the cleanup of expired runs is delayed");
                sleep(delay).await;
                delay = (2 * delay).min(MAX_RETRY_DELAY);
            }
        }
    }
}

#[compile_once]
impl WorkerState {
    /// Returns what a policy may remove now.
    pub async fn plan_removals(&self, policy: Policy) -> Result<Plan, Problem> {
        let mut read_by_tasks = BTreeSet::new();
        for input in self.link.task_inputs().await? {
            match self.read_by_task(input).await {
                Ok(ids) => read_by_tasks.extend(ids),
                Err(problem) => {
                    // The input of a task that has ended since may be gone.
                    if self.link.task_inputs().await?.contains(&input) {
                        return Err(problem);
                    }
                }
            }
        }
        self.link.plan_removals(&PlanRequest { policy, read_by_tasks }).await
    }

    /// Follows a plan for as long as it holds: for the `user` who prunes, or else as a cleanup. Fails only if it has
    /// removed nothing.
    pub async fn follow_plan(&self, plan: &Plan, user: Option<&Actor>) -> Result<PlanOutcome, Problem> {
        let deadline = Instant::now() + PLAN_TTL;
        let mut outcome = PlanOutcome { removed: Vec::new(), remaining: plan.count };
        let mut failure = None;
        let stages = plan.removals.chunk_by(|a, b| a.stage == b.stage);
        let batches: Vec<&[Removal]> = stages.flat_map(|stage| stage.chunks(CONCURRENCY)).collect();
        for batch in batches {
            let requests: Vec<_> = batch.iter().map(|removal| self.remove(removal, user)).collect();
            let results = join_all(requests).await;
            self.audit.commit(AuditOutcome::Succeeded).await;
            let mut is_outdated = Instant::now() > deadline;
            for (removal, result) in batch.iter().zip(results) {
                match result {
                    Ok(RemovalOutcome::Removed) => {
                        outcome.removed.push(removal.clone());
                        outcome.remaining -= 1;
                    }
                    Ok(RemovalOutcome::Absent) => outcome.remaining -= 1,
                    Ok(RemovalOutcome::Refused) => is_outdated = true,
                    Err(problem) => failure = Some(problem),
                }
            }
            // Whatever is still there protects others in later stages.
            if is_outdated || failure.is_some() {
                break;
            }
        }
        match failure {
            Some(problem) if outcome.removed.is_empty() => Err(problem),
            Some(_) | None => Ok(outcome),
        }
    }
}

impl WorkerState {
    /// Returns the dataset or the images that a task reads. It has its own copy of any other table.
    async fn read_by_task(&self, input: ContentRef) -> Result<Vec<Digest>, Problem> {
        let bytes = self.link.chunk(input.id, input.digest).await?;
        let input = TaskInput::decode(&bytes).map_err(Problem::internal)?;
        let mut ids = Vec::from_iter(input.dataset);
        for part in input.parts {
            if let TaskPart::Images(files) = part {
                ids.extend(files.iter().map(|file| file.content));
            }
        }
        Ok(ids)
    }

    async fn remove(&self, removal: &Removal, user: Option<&Actor>) -> Result<RemovalOutcome, Problem> {
        let actor = user.cloned().unwrap_or_else(|| Actor::new(&removal.owner, "cleanup", false));
        let via = if user.is_some() { "prune" } else { "cleanup" };
        let pending = PendingEvent { trail: &self.audit, event: Some(describe(removal, &actor, via)) };
        let outcome = match &removal.target {
            Target::Record(_, id, change) => {
                let response = self.link.ask(&Request::Retain { id: *id, change: change.clone() }).await?;
                if response == Response::Done {
                    RemovalOutcome::Removed
                } else if matches!(response, Response::Refused(Refusal::NotFound { .. })) {
                    RemovalOutcome::Absent
                } else {
                    RemovalOutcome::Refused
                }
            }
            Target::Ledger(key, number) => {
                let id = Digest::of_value(&(random(), random()));
                let expire = Operation::Expire(Expiry::new(*number, removal.used_ms, user.is_none()));
                let command = Command::new(id, actor.clone(), key.clone(), expire);
                let command = command.map_err(|error| Problem::internal(error.to_string()))?;
                match self.link.write_ledger(&command).await? {
                    Ok(_) => RemovalOutcome::Removed,
                    Err(Rejection::NoName | Rejection::NoVersion) => RemovalOutcome::Absent,
                    Err(_) => RemovalOutcome::Refused,
                }
            }
        };
        pending.finish(&outcome);
        Ok(outcome)
    }
}

/// Returns the event of a removal, with an unknown outcome. Its action is the operation that has the same effect.
fn describe(removal: &Removal, actor: &Actor, via: &str) -> AuditEvent {
    let mut event = AuditEvent::default();
    let (action, resource) = match &removal.target {
        Target::Record(kind, id, change) => {
            event.details.insert("id".into(), id.to_string());
            let name = if let RecordChange::RemoveName(name, _) = change {
                event.details.insert("name_only".into(), true.to_string());
                name.clone()
            } else {
                removal.name.clone().unwrap_or_else(|| id.to_string())
            };
            (format!("DELETE /v1/{}/{{id}}", kind.plural()), name)
        }
        Target::Ledger(key, _) if key.namespace() == Namespace::Task => {
            ("DELETE /v1/tasks/{id}".into(), key.name().into())
        }
        Target::Ledger(key, number) => {
            ("DELETE /v1/file-versions/{name}".into(), format!("{}@{number}", key.name()))
        }
    };
    if removal.owner != actor.owner {
        event.details.insert("owner".into(), removal.owner.clone());
    }
    event.owner = Some(actor.owner.clone());
    event.user = Some(actor.name.clone());
    event.via = via.into();
    event.action = action;
    event.resource = Some(resource);
    event
}
