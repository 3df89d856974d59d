//! The coordinator's state, and its handling of a heartbeat.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::time::Duration;

use super::{
    HEARTBEAT_INTERVAL,
    message::{Directive, Heartbeat, LoadState, RouteTable, Step, StepReport, TableVersion},
    statistics::{UsageHistory, WINDOW},
};
use crate::{
    id::Digest,
    ledger::{Key, Ledger, LedgerId},
};

/// The time without a heartbeat after which a worker counts as dead, and its steps become ready again.
const WORKER_TIMEOUT: Duration = Duration::from_secs(3);

/// The time for which a coordinator that knew no worker collects heartbeats before it decides anything.
const GRACE_PERIOD: Duration = HEARTBEAT_INTERVAL.saturating_mul(2);

/// The interval at which assignments and shares are revised.
const REVISION_INTERVAL: Duration = Duration::from_millis(250);

/// The scheduler of one ledger's deployments. It has no timer: heartbeats and reads drive it.
#[derive(Debug)]
pub struct Coordinator {
    pub(super) ledger: LedgerId,
    pub(super) workers: BTreeMap<String, ServingWorker>,
    pub(super) deployments: BTreeMap<Key, DeploymentState>,
    /// The worker that holds each step. It is the inverse of [`ServingWorker::steps`].
    pub(super) leases: BTreeMap<Step, String>,
    /// The end of the grace period.
    ready_at: Duration,
    /// The time of the latest revision, with the ledger's generation and number of tasks at that time.
    revised: Option<(Duration, u64, u64)>,
    /// The deployments with a backlog and the workers, and the time since which they have stayed the same.
    pub(super) contest: (BTreeSet<Key>, BTreeSet<String>),
    pub(super) contest_since: Duration,
    is_isolated: bool,
}

#[derive(Debug, Default)]
pub(super) struct ServingWorker {
    heard_at: Duration,
    pub(super) slots: u32,
    pub(super) table: Option<TableVersion>,
    pub(super) models: BTreeMap<Digest, LoadState>,
    /// The steps that it holds, each with its deployment.
    pub(super) steps: BTreeMap<Step, (Key, StepReport)>,
    /// The times of recent heartbeats, each with the seconds that its online requests took.
    request_seconds: Vec<(Duration, f64)>,
}

#[derive(Debug, Default)]
pub(super) struct DeploymentState {
    pub(super) assignments: BTreeMap<String, WorkerAssignment>,
    pub(super) statistics: UsageHistory,
    /// The latest known slot time per query.
    pub(super) cost: Option<f64>,
    /// The number of parts without a result, as of the latest revision.
    pub(super) unfinished_parts: usize,
}

/// A worker's part in a deployment.
#[derive(Debug, Default)]
pub(super) struct WorkerAssignment {
    /// The share of the worker's time, in slots.
    pub(super) share: f64,
    /// The weight in the worker's scheduler. It differs from the share while parts run on workers that have lost theirs.
    pub(super) weight: f64,
    /// The last time at which the worker had a share, a step or an online request.
    pub(super) needed_at: Duration,
    /// The time of the latest online request.
    pub(super) requested_at: Option<Duration>,
}

impl Coordinator {
    /// Creates a coordinator for the ledger with this ID.
    pub fn new(ledger: LedgerId) -> Self {
        Self {
            ledger,
            workers: BTreeMap::new(),
            deployments: BTreeMap::new(),
            leases: BTreeMap::new(),
            ready_at: Duration::MAX,
            revised: None,
            contest: Default::default(),
            contest_since: Duration::ZERO,
            is_isolated: false,
        }
    }

    /// Sets whether owners get equal worker time. Otherwise the deployments of all owners get equal query rates.
    pub fn set_isolated(&mut self, is_isolated: bool) {
        self.is_isolated = is_isolated;
    }

    /// Returns the owner whose share a deployment uses, which is empty if all have one share together.
    pub(super) fn share_owner<'a>(&self, deployment: &'a Key) -> &'a str {
        if self.is_isolated { deployment.owner() } else { "" }
    }

    /// Returns the ID of the ledger.
    pub fn ledger(&self) -> LedgerId {
        self.ledger
    }

    /// Handles a heartbeat. `now` is monotonic. Afterwards, commit what [`Self::settled_rollouts`] returns.
    pub fn heartbeat(&mut self, now: Duration, ledger: &Ledger, heartbeat: Heartbeat) -> Directive {
        let Heartbeat { worker: name, slots, table, models, steps, elapsed, usage, is_leaving } = heartbeat;
        self.expire_workers(now);
        if self.workers.is_empty() {
            // The other workers may be holding steps that an earlier coordinator granted.
            self.ready_at = now + GRACE_PERIOD;
        }
        let previous = self.remove_worker(&name);
        if is_leaving || previous.as_ref().is_none_or(|previous| previous.models != models) {
            self.revised = None;
        }
        let mut request_seconds = previous.map(|previous| previous.request_seconds).unwrap_or_default();
        request_seconds.retain(|(at, _)| now.saturating_sub(*at) < WINDOW);
        request_seconds.push((now, usage.iter().map(|(.., usage)| usage.latency.total_seconds()).sum()));
        for (key, version, usage) in usage.into_iter().filter(|(key, ..)| ledger.deployment(key).is_some()) {
            let deployment = self.deployments.entry(key).or_default();
            if usage.requests > 0 {
                let assignment = deployment.assignments.entry(name.clone()).or_default();
                assignment.needed_at = now;
                assignment.requested_at = Some(now);
            }
            deployment.statistics.record(now, elapsed, version, usage);
        }
        let mut directive =
            Directive { table: RouteTable::if_newer(self.ledger, ledger, table), ..Directive::default() };
        if is_leaving {
            return directive;
        }
        let worker =
            ServingWorker { heard_at: now, slots, table, models, steps: BTreeMap::new(), request_seconds };
        self.workers.insert(name.clone(), worker);
        directive.revoked = self.renew(now, ledger, &name, steps);
        if self.is_ready(now) {
            self.revise(now, ledger);
            directive.grants = self.grant(ledger, &name);
            let weights = self
                .deployments
                .iter()
                .filter_map(|(key, state)| Some((key.clone(), state.assignments.get(&name)?.weight)));
            directive.shares = Some(weights.collect());
        }
        directive
    }

    /// Returns the number of slots that online requests have recently occupied: by Little's law, their total latency per
    /// second. Requests beyond a worker's slots only queue, and their number says nothing about the missing capacity.
    /// A worker without slots still answers requests, and counts as having one.
    pub fn online_slots(&self) -> f64 {
        self.workers.values().fold(0.0, |total, worker| {
            let seconds: f64 = worker.request_seconds.iter().map(|(_, seconds)| seconds).sum();
            total + (seconds / WINDOW.as_secs_f64()).min(f64::from(worker.slots.max(1)))
        })
    }

    pub(super) fn is_ready(&self, now: Duration) -> bool {
        now >= self.ready_at
    }

    /// Forgets the workers that have stopped sending heartbeats, and revises assignments and shares if that is due.
    /// Call it before reading a status.
    pub fn advance(&mut self, now: Duration, ledger: &Ledger) {
        self.expire_workers(now);
        self.ready_at = self.ready_at.min(now + GRACE_PERIOD);
        if self.is_ready(now) {
            self.revise(now, ledger);
        }
    }

    fn expire_workers(&mut self, now: Duration) {
        while let Some((name, _)) =
            self.workers.iter().find(|(_, worker)| now.saturating_sub(worker.heard_at) > WORKER_TIMEOUT)
        {
            self.remove_worker(&name.clone());
            if self.workers.is_empty() {
                // The workers may have been reporting to another coordinator.
                self.ready_at = now + GRACE_PERIOD;
            }
            self.revised = None;
        }
    }

    /// Removes a worker with its leases. Its assignments stay until the next revision.
    fn remove_worker(&mut self, name: &str) -> Option<ServingWorker> {
        let worker = self.workers.remove(name)?;
        self.leases.retain(|_, holder| holder != name);
        Some(worker)
    }

    fn revise(&mut self, now: Duration, ledger: &Ledger) {
        let is_current = self.revised.is_some_and(|(at, generation, tasks)| {
            now < at + REVISION_INTERVAL
                && (generation, tasks) == (ledger.generation(), ledger.submitted_tasks())
        });
        if !is_current {
            self.revised = Some((now, ledger.generation(), ledger.submitted_tasks()));
            self.place(now, ledger);
        }
    }
}
