//! The runtime of the [`Coordinator`] of deployments, which runs on the ledger's leader.

use std::time::Duration;

use dml_core::{
    Digest,
    ledger::{Actor, Command, Key, Ledger, Operation},
    serving::{Coordinator, Directive, Heartbeat, ModelFile, RouteTable},
};
use dml_net_protocol::{
    ledger::REQUEST_TIMEOUT,
    problem::Problem,
    serving::{RoutesRequest, StatusQuery, StatusRequest, StatusResponse},
};
use tokio::time::timeout;

use super::{
    context::Context,
    message::ReplicaRequest,
    replica::Replica,
    requests::{AVAILABLE_READ_TIMEOUT, ask_leader, no_leader},
};

/// The longest time for which a worker may wait for a change of the deployments.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// The time added to the coordinator's clock, so that a window which reaches back before the node's start has its full length.
const CLOCK_OFFSET: Duration = Duration::from_secs(3600);

impl Context {
    /// Passes a worker's heartbeat to the leader. The worker sends another soon, so it is not retried.
    pub(super) async fn heartbeat(&self, heartbeat: Heartbeat) -> Result<Directive, Problem> {
        let replica = self.running_replica().await?;
        match self.leader_of(&replica)? {
            leader if leader == replica.id => self.coordinate(&replica, heartbeat).await,
            leader => ask_leader(&replica, leader, ReplicaRequest::Heartbeat(Box::new(heartbeat))).await,
        }
    }

    /// Handles a heartbeat as the leader, and commits the rollouts that it completes.
    pub(super) async fn coordinate(
        &self,
        replica: &Replica,
        heartbeat: Heartbeat,
    ) -> Result<Directive, Problem> {
        // A new leader that is still applying its log would revoke the steps of tasks that it does not know yet.
        if replica.leader() != Some(replica.id) || !replica.is_caught_up() {
            return Err(no_leader());
        }
        let known = heartbeat.table;
        let (mut directive, settled) = self.with_coordinator(replica, |coordinator, now, ledger| {
            let directive = coordinator.heartbeat(now, ledger, heartbeat);
            (directive, coordinator.settled_rollouts(now, ledger))
        });
        let commands = settled.into_iter().filter_map(|(key, change)| {
            let actor = Actor::new(key.owner(), "coordinator", false);
            let id = Digest::of_value(&(&key, &change));
            Command::new(id, actor, key, Operation::Deployment(change)).ok()
        });
        let commands: Vec<Command> = commands.collect();
        // If this fails, the next heartbeat tries again.
        if !commands.is_empty() && self.proposed.submit(commands).await.is_ok() {
            directive.table = RouteTable::if_newer(replica.lineage.id, &replica.machine.read().ledger, known);
        }
        Ok(directive)
    }

    pub(super) fn with_coordinator<T>(
        &self,
        replica: &Replica,
        run: impl FnOnce(&mut Coordinator, Duration, &Ledger) -> T,
    ) -> T {
        let is_isolated = self.findings().is_isolated;
        let mut slot = self.coordinator.lock().expect("lock poisoned");
        slot.take_if(|coordinator| coordinator.ledger() != replica.lineage.id);
        let coordinator = slot.get_or_insert_with(|| Coordinator::new(replica.lineage.id));
        coordinator.set_isolated(is_isolated);
        run(coordinator, CLOCK_OFFSET + self.started.elapsed(), &replica.machine.read().ledger)
    }

    /// Returns this replica's deployments as soon as they are newer than the worker's, or `None` after the wait.
    pub(super) async fn routes(&self, request: RoutesRequest) -> Option<RouteTable> {
        let wait_for_change = async {
            let replica = self.local.running().await;
            // An earlier state could route requests to a version that has been replaced.
            replica.replayed().await;
            let mut applied = replica.raft.data_metrics();
            loop {
                let table =
                    RouteTable::if_newer(replica.lineage.id, &replica.machine.read().ledger, request.known);
                if table.is_some() || applied.changed().await.is_err() {
                    return table;
                }
            }
        };
        timeout(request.wait.min(MAX_WAIT), wait_for_change).await.ok().flatten()
    }

    /// Reads deployments or tasks at the leader.
    pub(super) async fn serving_status(&self, request: StatusRequest) -> Result<StatusResponse, Problem> {
        let attempt = || async {
            let Some(replica) = self.find_or_create(false).await? else {
                return Ok(StatusResponse::default());
            };
            match self.leader_of(&replica)? {
                leader if leader == replica.id => self.leader_status(&replica, &request.query).await,
                leader => ask_leader(&replica, leader, ReplicaRequest::Status(request.query.clone())).await,
            }
        };
        if !request.allows_stale {
            return self.retry(REQUEST_TIMEOUT, attempt).await;
        }
        let Some(replica) = self.local.replica().await else {
            return Ok(attempt().await.unwrap_or_default());
        };
        self.retry(AVAILABLE_READ_TIMEOUT, attempt).await.or_else(|_| {
            let idle = Coordinator::new(replica.lineage.id);
            Ok(answer(&idle, CLOCK_OFFSET, &replica.machine.read().ledger, &request.query))
        })
    }

    pub(super) async fn leader_status(
        &self,
        replica: &Replica,
        query: &StatusQuery,
    ) -> Result<StatusResponse, Problem> {
        replica.confirm_leadership().await?;
        Ok(self.with_coordinator(replica, |coordinator, now, ledger| {
            coordinator.advance(now, ledger);
            answer(coordinator, now, ledger, query)
        }))
    }
}

fn answer(coordinator: &Coordinator, now: Duration, ledger: &Ledger, query: &StatusQuery) -> StatusResponse {
    let mut response = StatusResponse::default();
    let mut add_deployment = |key: &Key, files: bool| {
        let Some(status) = coordinator.deployment_status(now, ledger, key) else { return };
        let canary = status.deployment.canary.iter().map(|(model, _)| model);
        for model in status.deployment.serving.iter().chain(canary).filter(|_| files) {
            response.files.extend(ModelFile::find(ledger, key, model).map(|file| (key.clone(), file)));
        }
        response.deployments.push(status);
    };
    match query {
        StatusQuery::Deployment { key, files } => add_deployment(key, *files),
        StatusQuery::Deployments { owner, prefix, after, limit, files } => {
            let mut keys = ledger.deployments().map(|(key, _)| key).filter(|key| {
                owner.as_deref().is_none_or(|owner| owner == key.owner())
                    && key.name().starts_with(prefix)
                    && after.as_ref().is_none_or(|after| after < *key)
            });
            keys.by_ref().take(*limit).for_each(|key| add_deployment(key, *files));
            response.has_more = keys.next().is_some();
        }
        StatusQuery::Task(key) => response.tasks.extend(coordinator.task_status(ledger, key)),
        StatusQuery::Tasks { owner, deployment, before, limit } => {
            let tasks = ledger.tasks_of(owner, *before);
            let mut tasks =
                tasks.filter(|(_, task)| deployment.as_ref().is_none_or(|name| *name == task.deployment));
            response.tasks.extend(
                tasks.by_ref().take(*limit).filter_map(|(key, _)| coordinator.task_status(ledger, key)),
            );
            response.has_more = tasks.next().is_some();
        }
    }
    response
}
