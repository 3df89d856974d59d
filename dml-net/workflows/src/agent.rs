//! A worker's part in workflows: it claims attempts from the scheduler, and starts and stops them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use dml_core::{
    WorkerResources,
    ledger::{Actor, Workflow},
    workflow::{Assignment, AttemptId, Claim, StopReason},
};
use dml_net_client::{Client, link::Link};
use dml_net_protocol::{compile_once, ledger::LedgerStage};
use dml_net_transport::memory::{MemoryBudget, MemoryUse};
use tokio::{
    sync::{Notify, watch},
    task::{Id, JoinSet},
    time::{sleep, timeout},
};

use crate::{
    attempt::{self, Interruption},
    context::StepContext,
    monitoring::{self, Watches},
    options::WorkflowOptions,
    sql::DuckDb,
};

/// The delay after a claim that failed.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The time for which news waits for the pending claim, whose response may be on its way.
const NEWS_DELAY: Duration = Duration::from_millis(2);

/// The time for which a stopping worker tries to release its attempts. They expire otherwise.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns a client for the worker's own API that acts for a user, and that API for the user's own programs.
#[doc(hidden)]
pub type Connector = Arc<dyn Fn(Actor) -> (Client, axum::Router) + Send + Sync>;

/// A worker's settings and signals for workflows.
#[doc(hidden)]
pub struct StepRunner {
    worker: String,
    link: Link,
    pub options: Arc<WorkflowOptions>,
    idle: WorkerResources,
    memory: MemoryBudget,
    /// Set when the time for running attempts to finish is over. The agent holds a receiver while it has any.
    abandoned: watch::Sender<bool>,
}

#[compile_once]
impl StepRunner {
    /// Creates a runner for a worker with these labels, memory and slots for work units.
    pub fn new(
        worker: String,
        link: Link,
        mut options: WorkflowOptions,
        mut idle: WorkerResources,
        memory: MemoryBudget,
    ) -> Self {
        options.duckdb = DuckDb::find(&idle).map(Arc::new);
        idle.slots = options.slots.map_or(2 * idle.slots, |slots| u32::try_from(slots).unwrap_or(u32::MAX));
        Self { worker, link, options: Arc::new(options), idle, memory, abandoned: watch::Sender::new(false) }
    }

    /// Performs attempts until `stop` becomes true and the running ones have ended. Those that wait are released at once.
    /// While `paused` is true, it claims none.
    pub async fn run(&self, connect: Connector, stop: watch::Receiver<bool>, paused: watch::Receiver<bool>) {
        if self.idle.slots == 0 {
            return;
        }
        let (watches, watched) = watch::channel(Watches::default());
        let mut agent = Agent {
            runner: self,
            connect: connect.clone(),
            attempts: BTreeMap::new(),
            tasks: JoinSet::new(),
            news: Arc::default(),
            watches,
        };
        let client_for = move |actor| connect(actor).0;
        tokio::select! {
            () = agent.follow(stop, paused, self.abandoned.subscribe()) => {}
            () = monitoring::watch(&self.link, &client_for, watched) => {}
        }
    }

    /// Interrupts the attempts that are still running after a stop, so that other workers repeat them.
    pub async fn abandon(&self) {
        self.abandoned.send_replace(true);
        let _ = timeout(RELEASE_TIMEOUT, self.abandoned.closed()).await;
    }

    fn capabilities(&self) -> BTreeSet<String> {
        let connections = self.options.connections.names().map(|name| format!("connection={name}"));
        let programs = self.options.programs.names().map(|name| format!("program={name}"));
        connections
            .chain(programs)
            .chain(self.options.duckdb.as_ref().map(|_| DuckDb::CAPABILITY.to_owned()))
            .chain(self.options.custom.keys().map(|name| format!("step={name}")))
            .collect()
    }
}

struct RunningAttempt {
    context: StepContext,
    task: Id,
    interrupt: watch::Sender<Option<Interruption>>,
    /// Set once the scheduler has stopped it, after which claims omit it.
    is_revoked: bool,
}

impl RunningAttempt {
    fn interrupt(&self, interruption: Interruption) {
        self.interrupt
            .send_if_modified(|current| current.is_none() && current.replace(interruption).is_none());
    }
}

impl Drop for RunningAttempt {
    fn drop(&mut self) {
        self.context.stop();
    }
}

struct Agent<'a> {
    runner: &'a StepRunner,
    connect: Connector,
    attempts: BTreeMap<AttemptId, RunningAttempt>,
    tasks: JoinSet<()>,
    news: Arc<Notify>,
    watches: watch::Sender<Watches>,
}

impl Agent<'_> {
    async fn follow(
        &mut self,
        mut stop: watch::Receiver<bool>,
        mut paused: watch::Receiver<bool>,
        mut abandoned: watch::Receiver<bool>,
    ) {
        loop {
            while let Some(ended) = self.tasks.try_join_next_with_id() {
                self.forget(ended.map_or_else(|error| error.id(), |(task, ())| task));
            }
            let is_stopping = *stop.borrow_and_update();
            if is_stopping && self.attempts.is_empty() {
                return;
            }
            let is_abandoned = *abandoned.borrow_and_update();
            let released = self
                .attempts
                .values()
                .filter(|attempt| is_abandoned || is_stopping && attempt.context.is_waiting());
            released.for_each(|attempt| attempt.interrupt(Interruption::Shutdown));

            let claim = self.claim(!is_stopping && !*paused.borrow_and_update());
            let runner = self.runner;
            let response = async {
                runner.link.wait_for_ledger(LedgerStage::HasWorkflows).await;
                let response = runner.link.claim_steps(&claim).await;
                if let Err(error) = &response {
                    tracing::debug!(%error, "failed to reach the scheduler of workflows");
                    sleep(RETRY_DELAY).await;
                }
                response.ok()
            };
            tokio::pin!(response);
            let mut ended = None;
            let assignment = tokio::select! {
                assignment = &mut response => assignment,
                Some(task) = self.tasks.join_next_with_id() => {
                    ended = Some(task.map_or_else(|error| error.id(), |(task, ())| task));
                    timeout(NEWS_DELAY, &mut response).await.ok().flatten()
                }
                () = self.news.notified() => timeout(NEWS_DELAY, &mut response).await.ok().flatten(),
                _ = stop.changed() => None,
                _ = paused.changed() => None,
                _ = abandoned.changed() => None,
            };
            ended.into_iter().for_each(|task| self.forget(task));
            assignment.into_iter().for_each(|assignment| self.obey(assignment));
        }
    }

    fn forget(&mut self, task: Id) {
        self.attempts.retain(|_, attempt| attempt.task != task);
    }

    fn claim(&self, takes_work: bool) -> Claim {
        let mut claim = Claim::default();
        claim.worker.clone_from(&self.runner.worker);
        claim.resources = self.runner.idle.clone();
        // A step may require as much as a work unit. It then gets all that steps may reserve.
        claim.resources.memory = claim.resources.memory.min(self.runner.memory.ceiling(MemoryUse::Work));
        claim.resources.free_memory = claim.resources.memory;
        claim.capabilities = self.runner.capabilities();
        claim.program_owners = self.runner.options.programs.owners().cloned();
        self.watches.borrow().report(&mut claim);
        for (id, attempt) in self.attempts.iter().filter(|(_, attempt)| !attempt.is_revoked) {
            let report = attempt.context.report();
            if !report.is_waiting {
                let requires = &attempt.context.grant().step.requires;
                claim.resources.busy += requires.slots;
                claim.resources.free_memory = claim.resources.free_memory.saturating_sub(requires.memory);
            }
            claim.attempts.push((id.clone(), report));
        }
        if !takes_work {
            claim.resources.busy = claim.resources.slots;
        }
        claim
    }

    fn obey(&mut self, mut assignment: Assignment) {
        self.watches.send_if_modified(|watches| watches.update(&mut assignment));
        for (id, reason) in &assignment.stops {
            if let Some(attempt) = self.attempts.get_mut(id) {
                attempt.is_revoked = true;
                attempt.interrupt(if *reason == StopReason::Cancelled {
                    Interruption::Cancelled
                } else {
                    Interruption::Ended
                });
            }
        }
        for grant in assignment.grants {
            let id = grant.id.clone();
            if self.attempts.contains_key(&id) {
                continue;
            }
            let mut actor = Actor::new(id.run.owner(), Workflow::author(&grant.workflow), false);
            actor.run = grant.run.clone().map(Box::new);
            let access = (self.connect)(actor);
            let memory = self.runner.memory.reservation(MemoryUse::Step);
            let context =
                StepContext::new(grant, access, self.runner.options.clone(), memory, self.news.clone());
            let (interrupt, interrupted) = watch::channel(None);
            let perform = attempt::perform(
                self.runner.link.clone(),
                self.runner.worker.clone(),
                context.clone(),
                interrupted,
            );
            let task = self.tasks.spawn(perform).id();
            self.attempts.insert(id, RunningAttempt { context, task, interrupt, is_revoked: false });
        }
    }
}
