//! The state of deployments and tasks, from the ledger and the coordinator together.

use alloc::{string::String, vec::Vec};
use core::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    balance::lags,
    coordinator::{Coordinator, DeploymentState},
    message::{LoadState, Step, StepReport},
    placement::backlog_models,
    statistics::{LatencyHistogram, Rates, WINDOW},
};
use crate::ledger::{BatchTask, Deployment, Key, Ledger, ModelVersion};

/// The slot time per query from which single queries make a rate jump by more than the tolerance.
const SLOW_QUERY_SECONDS: f64 = 1.0;

/// A deployment with its workers and its statistics.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeploymentStatus {
    /// The deployment's key.
    pub key: Key,
    /// The durable state.
    pub deployment: Deployment,
    /// Set if every live worker routes queries according to that state.
    pub is_propagated: bool,
    /// The assigned workers.
    pub workers: Vec<WorkerShare>,
    /// The rates over the last 10 s.
    pub rates: Rates,
    /// The query rate in each of the last 60 s, oldest first.
    pub history: Vec<f64>,
    /// The rates and latencies of each version over the last 10 s.
    pub versions: Vec<(ModelVersion, Rates, LatencyHistogram)>,
    /// The number of queries in tasks that have no result yet.
    pub backlog: u64,
    /// The reason why the deployment's tasks are slower than another's, if they are.
    pub lag: Option<Lag>,
}

/// A worker that is assigned to a deployment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WorkerShare {
    /// The worker's name.
    pub worker: String,
    /// The share of its time, in slots.
    pub slots: f64,
    /// Set if it has loaded all of the deployment's versions.
    pub is_loaded: bool,
}

/// The reason why a deployment with a backlog has a lower query rate than the tolerance allows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Lag {
    /// No worker has a slot.
    NoWorkers,
    /// Some workers cannot load the model, and the others are not enough.
    Unloadable {
        /// The number of workers that cannot load it.
        workers: usize,
        /// The error of one.
        reason: String,
    },
    /// The unfinished tasks have only this many parts, which cannot use more slots.
    TooFewParts(usize),
    /// A query takes this many seconds, so few fit into the window.
    SlowQueries(f64),
    /// The shares are being adjusted.
    Converging,
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoWorkers => f.write_str("no worker is available to run tasks: start one"),
            Self::Unloadable { workers, reason } => {
                write!(f, "{workers} of the workers cannot load the model: {reason}")
            }
            Self::TooFewParts(parts) => write!(
                f,
                "its backlog can keep only {parts} of the workers' slots busy, and the others are not left idle: \
                 submit more queries at a time"
            ),
            Self::SlowQueries(seconds) => {
                write!(f, "a query takes {seconds:.1} s, which is too long for a steady rate over 10 s")
            }
            Self::Converging => f.write_str("it is getting more worker time, and the rates are converging"),
        }
    }
}

/// A task with the progress of its running parts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TaskStatus {
    /// The task's key.
    pub key: Key,
    /// The durable state without the parts, and with the counts of the running ones added.
    pub task: BatchTask,
    /// The workers that hold one of its steps.
    pub workers: Vec<String>,
}

impl Coordinator {
    /// Returns a deployment's status, or `None` if it does not exist.
    pub fn deployment_status(&self, now: Duration, ledger: &Ledger, key: &Key) -> Option<DeploymentStatus> {
        let deployment = ledger.deployment(key)?;
        let unknown = DeploymentState::default();
        let state = self.deployments.get(key).unwrap_or(&unknown);
        let workers = state.assignments.iter().filter_map(|(name, assignment)| {
            let worker = self.workers.get(name)?;
            let is_loaded = deployment
                .models()
                .all(|model| worker.load_state(ledger, key, model) == Some(&LoadState::Loaded));
            Some(WorkerShare { worker: name.clone(), slots: assignment.share, is_loaded })
        });
        let versions = state.statistics.versions.iter();
        let backlog = ledger.unfinished_tasks(key).map(|(key, task)| {
            let running: u64 = self.running_steps(key, task).map(|(_, report)| report.queries_done).sum();
            task.queries.saturating_sub(task.queries_done).saturating_sub(running)
        });
        // During the grace period, there may be workers that this coordinator has not heard from.
        let is_propagated = self.is_ready(now)
            && self.workers.values().all(|worker| {
                worker.table.is_some_and(|table| {
                    table.ledger == self.ledger && table.generation >= deployment.generation
                })
            });
        Some(DeploymentStatus {
            key: key.clone(),
            deployment: deployment.clone(),
            is_propagated,
            workers: workers.collect(),
            rates: state.statistics.rates(now, WINDOW),
            history: state.statistics.history(now),
            versions: versions
                .map(|(model, history)| (model.clone(), history.rates(now), history.latency()))
                .collect(),
            backlog: backlog.sum(),
            lag: self.lag(now, ledger, key, state),
        })
    }

    fn lag(&self, now: Duration, ledger: &Ledger, key: &Key, state: &DeploymentState) -> Option<Lag> {
        let model = backlog_models(ledger, key).next().filter(|_| self.is_ready(now))?;
        let workers = self.workers.values().filter(|worker| worker.slots > 0);
        let errors: Vec<&str> =
            workers.clone().filter_map(|worker| worker.load_error(ledger, key, model)).collect();
        let unloadable =
            errors.first().map(|reason| Lag::Unloadable { workers: errors.len(), reason: (*reason).into() });
        if errors.len() == workers.count() {
            return unloadable.or(Some(Lag::NoWorkers));
        }
        let rate = |state: &DeploymentState| state.statistics.rates(now, WINDOW).task_queries;
        let own =
            self.deployments.iter().filter(|(other, _)| self.share_owner(other) == self.share_owner(key));
        let competitors = own.map(|(_, other)| other).filter(|other| other.unfinished_parts > 0);
        if state.unfinished_parts == 0 || !lags(rate(state), competitors.map(rate).fold(0.0, f64::max)) {
            return None;
        }
        let slots: f64 = state.assignments.values().map(|assignment| assignment.share).sum();
        let sharing = state.assignments.values().filter(|assignment| assignment.share > 0.0).count();
        let parts = state.unfinished_parts;
        let too_few_parts =
            (slots > 0.99 * parts as f64 || sharing > parts).then_some(Lag::TooFewParts(parts));
        let slow = state.cost.filter(|cost| *cost >= SLOW_QUERY_SECONDS).map(Lag::SlowQueries);
        Some(too_few_parts.or(unloadable).or(slow).unwrap_or(Lag::Converging))
    }

    /// Returns a task's status, or `None` if it does not exist.
    pub fn task_status(&self, ledger: &Ledger, key: &Key) -> Option<TaskStatus> {
        let stored = ledger.task(key)?;
        let mut task = BatchTask { parts: Vec::new(), ..stored.clone() };
        let mut workers = Vec::new();
        for (worker, report) in self.running_steps(key, stored) {
            task.queries_done += report.queries_done;
            task.queries_failed += report.queries_failed;
            workers.push(worker.clone());
        }
        workers.sort();
        workers.dedup();
        Some(TaskStatus { key: key.clone(), task, workers })
    }

    /// Returns the holder and the progress of each leased step whose result is not in the ledger.
    pub(super) fn running_steps(
        &self,
        key: &Key,
        task: &BatchTask,
    ) -> impl Iterator<Item = (&String, StepReport)> {
        let steps = Step { task: key.clone(), part: None }..=Step { task: key.clone(), part: Some(u32::MAX) };
        let leases = self.leases.range(steps).filter(|(step, _)| step.is_needed(task));
        leases.filter_map(|(step, worker)| Some((worker, self.workers.get(worker)?.steps.get(step)?.1)))
    }
}
