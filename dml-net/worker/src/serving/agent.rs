//! A worker's heartbeat: it reports to the coordinator, and carries out the directives.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use dml_core::{
    ledger::Key,
    serving::{Directive, HEARTBEAT_INTERVAL, Heartbeat, Step, StepGrant},
};
use dml_net_protocol::ledger::LedgerStage;
use tokio::{
    sync::watch,
    task::{AbortHandle, JoinError, JoinSet},
    time::{Instant, sleep, timeout},
};

use super::{
    Serving, part, publish,
    step::{RETRY_DELAY, RunningStep, StepError},
};

/// The long-poll timeout while the cluster has no deployments.
const IDLE_WAIT: Duration = Duration::from_secs(20);

/// The shortest interval between heartbeats, which bounds the load that news causes.
const MIN_INTERVAL: Duration = Duration::from_millis(5);

/// The interval at which idle models are released and missing files are prefetched.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The time for which a step may keep failing temporarily before its task fails, and the longest gap between two
/// failures that count together.
const GIVE_UP_AFTER: Duration = Duration::from_secs(600);
const MAX_FAILURE_GAP: Duration = Duration::from_secs(120);

/// The time for which a stopping worker tries to release its steps. They expire otherwise.
const LEAVE_TIMEOUT: Duration = Duration::from_millis(300);

/// Keeps the worker's deployments current and performs steps of tasks, until `stop` becomes true. Steps that are
/// running then, or when the future is dropped, are abandoned.
pub(crate) async fn run(serving: Arc<Serving>, mut stop: watch::Receiver<bool>) {
    let mut agent = Agent {
        serving: serving.clone(),
        assigned: BTreeSet::new(),
        steps: BTreeMap::new(),
        tasks: JoinSet::new(),
        failures: BTreeMap::new(),
        reported_at: Instant::now(),
    };
    serving.routes.set_followed(true);
    tokio::select! {
        () = agent.follow() => {}
        () = prefetch(&serving) => {}
        () = release_idle(&serving) => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
    agent.leave().await;
}

async fn prefetch(serving: &Serving) {
    loop {
        for (_, route) in serving.routes.all() {
            for version in route.versions() {
                if let Err(error) = version.slot.prefetch().await {
                    tracing::debug!(%error, "failed to prefetch a deployed model");
                }
            }
        }
        sleep(UPKEEP_INTERVAL).await;
    }
}

async fn release_idle(serving: &Serving) {
    loop {
        sleep(UPKEEP_INTERVAL).await;
        serving.routes.release_idle();
    }
}

struct Agent {
    serving: Arc<Serving>,
    /// The deployments whose models this worker keeps loaded.
    assigned: BTreeSet<Key>,
    steps: BTreeMap<Step, (Arc<RunningStep>, AbortHandle)>,
    /// The running steps, each of which returns itself if it has failed temporarily.
    tasks: JoinSet<Option<Step>>,
    /// The first and the latest time at which each step has failed temporarily.
    failures: BTreeMap<Step, (Instant, Instant)>,
    reported_at: Instant,
}

impl Agent {
    async fn follow(&mut self) {
        let serving = self.serving.clone();
        serving.link.wait_for_ledger(LedgerStage::Created).await;
        loop {
            if serving.routes.is_empty() {
                self.tasks.abort_all();
                if serving.routes.fetch(IDLE_WAIT).await.is_err() {
                    sleep(HEARTBEAT_INTERVAL).await;
                }
                self.reported_at = Instant::now();
                continue;
            }
            let heartbeat = self.heartbeat();
            match serving.link.heartbeat(&heartbeat).await {
                Ok(directive) => self.obey(directive),
                Err(error) => {
                    tracing::debug!(%error, "failed to reach the coordinator of deployments");
                    // Without a majority, any db node may still know a newer table.
                    let _ = serving.routes.fetch(Duration::ZERO).await;
                }
            }
            self.keep_loaded();
            sleep(MIN_INTERVAL).await;
            if serving.routes.table_version() == heartbeat.table {
                tokio::select! {
                    () = serving.news.notified() => {}
                    Some(ended) = self.tasks.join_next() => self.on_ended(ended),
                    () = tokio::time::sleep_until(self.reported_at + HEARTBEAT_INTERVAL) => {}
                }
            }
        }
    }

    fn on_ended(&mut self, ended: Result<Option<Step>, JoinError>) {
        if let Ok(Some(failed)) = ended {
            let now = Instant::now();
            self.failures.entry(failed).or_insert((now, now)).1 = now;
        }
    }

    fn heartbeat(&mut self) -> Heartbeat {
        while let Some(ended) = self.tasks.try_join_next() {
            self.on_ended(ended);
        }
        let serving = &self.serving;
        self.steps.retain(|_, (_, task)| !task.is_finished());
        let mut heartbeat = Heartbeat::default();
        heartbeat.worker.clone_from(&serving.worker);
        heartbeat.slots = serving.slots as u32;
        heartbeat.table = serving.routes.table_version();
        let slots = serving.models.slots();
        heartbeat.models =
            slots.iter().filter_map(|slot| Some((slot.file.content, slot.load_state()?))).collect();
        heartbeat.steps =
            self.steps.iter().map(|(step, (running, _))| (step.clone(), running.report())).collect();
        heartbeat.elapsed = std::mem::replace(&mut self.reported_at, Instant::now()).elapsed();
        for version in serving.routes.versions() {
            if let Some(usage) = version.meter.take() {
                heartbeat.usage.push((version.deployment.clone(), version.slot.file.version.clone(), usage));
            }
        }
        heartbeat
    }

    fn obey(&mut self, directive: Directive) {
        if let Some(table) = &directive.table {
            self.serving.routes.install(table);
        }
        if let Some(shares) = directive.shares {
            self.assigned = shares.keys().cloned().collect();
            self.serving.turns.set_shares(shares);
        }
        for step in &directive.revoked {
            if let Some((_, task)) = self.steps.remove(step) {
                task.abort();
            }
        }
        directive.grants.into_iter().for_each(|grant| self.start(grant));
    }

    fn keep_loaded(&self) {
        let assigned = self.serving.routes.all().into_iter().filter(|(key, _)| self.assigned.contains(key));
        assigned.for_each(|(_, route)| route.versions().for_each(|version| version.slot.keep_loaded()));
    }

    fn start(&mut self, grant: StepGrant) {
        let step = grant.step.clone();
        let running = Arc::new(RunningStep::new(self.serving.clone(), grant));
        self.failures.retain(|_, (_, latest)| latest.elapsed() < MAX_FAILURE_GAP);
        let is_last_attempt =
            self.failures.get(&step).is_some_and(|(first, _)| first.elapsed() >= GIVE_UP_AFTER);
        let task = self.tasks.spawn(perform(running.clone(), is_last_attempt));
        self.steps.insert(step, (running, task));
    }

    async fn leave(&mut self) {
        self.tasks.abort_all();
        if !self.serving.routes.is_empty() {
            let mut heartbeat = self.heartbeat();
            heartbeat.is_leaving = true;
            let _ = timeout(LEAVE_TIMEOUT, self.serving.link.heartbeat(&heartbeat)).await;
        }
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.serving.routes.set_followed(false);
    }
}

/// Performs a step. Returns it if it failed temporarily. With `is_last_attempt`, the task fails instead.
async fn perform(running: Arc<RunningStep>, is_last_attempt: bool) -> Option<Step> {
    let Step { task, part, .. } = &running.grant.step;
    let mut result = match part {
        Some(index) => part::run(&running, *index).await,
        None => publish::run(&running).await,
    };
    if let Err(StepError::Transient(why)) = &result
        && is_last_attempt
    {
        let minutes = GIVE_UP_AFTER.as_secs() / 60;
        result = Err(StepError::Fatal(format!("a step kept failing for {minutes} minutes: {why}")));
    }
    if let Err(StepError::Fatal(why)) = &result {
        tracing::warn!(task = task.name(), %why, "a task has failed");
        result = running.fail_task(why).await;
    }
    let (StepError::Transient(why) | StepError::Fatal(why)) = result.err()?;
    tracing::warn!(task = task.name(), part, %why, "a step of a task failed temporarily; releasing it");
    sleep(RETRY_DELAY).await;
    Some(running.grant.step.clone())
}
