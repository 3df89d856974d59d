//! The runtime of the [`Scheduler`] of workflows, which runs on the ledger's leader.

use std::time::Duration;

use dml_core::{
    Digest,
    ledger::{Actor, Command, Ledger, LedgerId},
    workflow::{Assignment, Claim, Scheduler},
};
use dml_net_protocol::{
    calendar::CronCalendar,
    clock::cluster_time,
    ledger::{LedgerStage, REQUEST_TIMEOUT, STAGE_WAIT},
    problem::Problem,
    random::random,
    workflows::{IDLE_WAIT, WorkflowRequest, WorkflowResponse},
};
use tokio::time::{Instant, sleep, timeout};

use super::{
    context::Context,
    message::ReplicaRequest,
    replica::Replica,
    requests::{ask_leader, no_leader},
    workflow_views::Reader,
};

/// The interval at which schedules, leases and retry delays are checked.
const TICK: Duration = Duration::from_millis(100);

/// The time for which the leader holds a claim that it has nothing for. It must be below [`REQUEST_TIMEOUT`].
const CLAIM_WAIT: Duration = Duration::from_secs(1);

/// The time without a tick after which the scheduler starts anew. Workers could not renew their leases meanwhile.
const MAX_TICK_GAP: Duration = Duration::from_secs(4);

/// The maximum number of commands that one tick proposes.
const MAX_COMMANDS: usize = 500;

impl Context {
    /// Returns the stage after `known` once the ledger reaches it, or `known` after a while.
    pub(super) async fn next_stage(&self, known: LedgerStage) -> LedgerStage {
        let next = async {
            let replica = self.local.running().await;
            if known == LedgerStage::Absent {
                return LedgerStage::Created;
            }
            let is_used =
                |ledger: &Ledger| ledger.workflows().next().is_some() || !ledger.expiries().is_empty();
            let mut applied = replica.raft.data_metrics();
            // If the replica stops first, the worker merely starts to poll for steps too early.
            let _ = applied.wait_for(|_| is_used(&replica.machine.read().ledger)).await;
            LedgerStage::HasWorkflows
        };
        timeout(STAGE_WAIT, next).await.unwrap_or(known)
    }

    /// Answers a worker's claim as soon as there is something for it to do, or after a while.
    pub(super) async fn claim(&self, claim: Claim) -> Result<Assignment, Problem> {
        let has_workflows = async {
            let replica = self.local.running().await;
            let mut applied = replica.raft.data_metrics();
            let _ = applied.wait_for(|_| replica.machine.read().ledger.workflows().next().is_some()).await;
        };
        if claim.attempts.is_empty() && timeout(IDLE_WAIT, has_workflows).await.is_err() {
            return Ok(Assignment::default());
        }
        let replica = self.running_replica().await?;
        match self.leader_of(&replica)? {
            leader if leader == replica.id => self.assign(&replica, &claim).await,
            leader => ask_leader(&replica, leader, ReplicaRequest::Claim(Box::new(claim))).await,
        }
    }

    /// Answers a claim as the leader.
    pub(super) async fn assign(&self, replica: &Replica, claim: &Claim) -> Result<Assignment, Problem> {
        let deadline = Instant::now() + CLAIM_WAIT;
        let mut applied = replica.raft.data_metrics();
        let ticket =
            self.with_scheduler(replica, |scheduler, now, ledger| scheduler.receive(now, ledger, claim))?;
        loop {
            applied.borrow_and_update();
            let assignment = self.with_scheduler(replica, |scheduler, elapsed, ledger| {
                scheduler.assign(elapsed, cluster_time().as_millis() as u64, ledger, claim, ticket)
            })?;
            match assignment {
                Some(assignment) if assignment.is_empty() && Instant::now() < deadline => {}
                assignment => return Ok(assignment.unwrap_or_default()),
            }
            if let Ok(Err(_)) = timeout(TICK, applied.changed()).await {
                return Err(no_leader());
            }
        }
    }

    /// Runs a function on the scheduler, if this node is the leader and has applied what earlier leaders committed.
    pub(super) fn with_scheduler<T>(
        &self,
        replica: &Replica,
        run: impl FnOnce(&mut Scheduler, Duration, &Ledger) -> T,
    ) -> Result<T, Problem> {
        if self.leader_of(replica)? != replica.id || !replica.is_caught_up() {
            return Err(no_leader());
        }
        let now = self.started.elapsed();
        let is_isolated = self.findings().is_isolated;
        let mut slot = self.scheduler.lock().expect("lock poisoned");
        let state = replica.machine.read();
        let term: (LedgerId, u64) = (replica.lineage.id, state.position.term);
        slot.take_if(|(own, _)| *own != term);
        let (_, scheduler) = slot.get_or_insert_with(|| (term, Scheduler::new(now)));
        scheduler.set_isolated(is_isolated);
        Ok(run(scheduler, now, &state.ledger))
    }

    /// Fires schedules and ends the attempts of lost workers, whenever this node is the leader.
    pub(super) async fn schedule_workflows(&self) {
        let mut ticked_at = Instant::now();
        loop {
            sleep(TICK).await;
            let replica = self.local.running().await;
            if ticked_at.elapsed() > MAX_TICK_GAP {
                *self.scheduler.lock().expect("lock poisoned") = None;
                ticked_at = Instant::now();
            }
            let changes = self.with_scheduler(&replica, |scheduler, elapsed, ledger| {
                let mut changes = scheduler.expire(elapsed, ledger);
                if self.options.fires_triggers {
                    changes.extend(scheduler.fire(cluster_time().as_millis() as u64, ledger, &CronCalendar));
                }
                changes
            });
            let Ok(changes) = changes else { continue };
            ticked_at = Instant::now();
            let commands = changes.into_iter().take(MAX_COMMANDS).filter_map(|(key, operation)| {
                let actor = Actor::new(key.owner(), "scheduler", false);
                Command::new(Digest::of_value(&(random(), random())), actor, key, operation).ok()
            });
            let commands: Vec<Command> = commands.collect();
            // If this fails, the next tick proposes the same changes.
            if !commands.is_empty()
                && let Err(error) = self.proposed.submit(commands).await
            {
                tracing::debug!(%error, "failed to commit the scheduler's changes");
            }
        }
    }

    /// Reads workflows or runs.
    pub(super) async fn query_workflows(
        &self,
        request: WorkflowRequest,
    ) -> Result<WorkflowResponse, Problem> {
        if let Some(replica) = self.local.replica().await.filter(|_| request.is_stale) {
            let scheduler = Scheduler::new(Duration::ZERO);
            let ledger = &replica.machine.read().ledger;
            return Ok(Reader { ledger, scheduler: &scheduler, now: Duration::ZERO, own: &request.own }
                .read(&request.query));
        }
        let attempt = || async {
            let Some(replica) = self.find_or_create(false).await? else {
                return Ok(WorkflowResponse::default());
            };
            match self.leader_of(&replica)? {
                leader if leader == replica.id => self.read_workflows(&replica, &request).await,
                leader => {
                    ask_leader(&replica, leader, ReplicaRequest::Workflows(Box::new(request.clone()))).await
                }
            }
        };
        self.retry(REQUEST_TIMEOUT, attempt).await
    }

    /// Reads workflows or runs as the leader.
    pub(super) async fn read_workflows(
        &self,
        replica: &Replica,
        request: &WorkflowRequest,
    ) -> Result<WorkflowResponse, Problem> {
        replica.confirm_leadership().await?;
        self.with_scheduler(replica, |scheduler, now, ledger| {
            Reader { ledger, scheduler, now, own: &request.own }.read(&request.query)
        })
    }
}
