//! The db nodes' shares of the backlog, and their conversion into a number of workers.
//!
//! Only units that could start now count. Later rounds, items beyond a step's `max_parallel`, retries that are not due and
//! steps that wait without a slot do not. The ledger's leader reports tasks and steps, so an election hides them.
//!
//! A worker's online load is its mean number of requests in progress, up to its slots. An overloaded pool therefore at most
//! doubles in one step.

use std::collections::{BTreeMap, BTreeSet};

use dml_core::{Requirements, WorkerResources, resources::UnitCounts};
use serde::{Deserialize, Serialize};

use crate::view::{BacklogQuery, BacklogView, ClassBacklog, SchedulingClass, WorkKind};

/// A db node's route that reports the backlog of the whole cluster.
pub const CLUSTER_BACKLOG: &str = "/v1/backlog/cluster";

/// A db node's route that reports its own share.
pub const NODE_BACKLOG: &str = "/v1/backlog/node";

/// The share of their slots that workers should spend on online requests. The rest absorbs bursts, and the work on connections,
/// which no request's latency includes.
const ONLINE_UTILIZATION: f64 = 0.5;

/// The work that one db node schedules.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct NodeBacklog {
    pub classes: Vec<ClassBacklog>,
    /// The workers that run steps. Only the ledger's leader knows them.
    pub step_workers: Vec<WorkerCapacity>,
    /// The slots that online requests occupy.
    pub online_slots: f64,
}

impl NodeBacklog {
    pub fn add(&mut self, class: SchedulingClass, counts: UnitCounts) {
        let UnitCounts { waiting, running, .. } = counts;
        self.classes.push(ClassBacklog { class, waiting, running, workers_needed: 0.0 });
    }
}

/// The resources that a worker has for one kind of work.
#[derive(Debug, Serialize, Deserialize)]
pub struct WorkerCapacity {
    pub resources: WorkerResources,
    pub capabilities: BTreeSet<String>,
}

impl WorkerCapacity {
    /// Returns the number of a class's units that the worker can run at once.
    fn units(&self, class: &SchedulingClass) -> u64 {
        let by_slots = u64::from(self.resources.slots / class.requires.slots.max(1));
        let by_memory = self.resources.memory.checked_div(class.requires.memory).unwrap_or(u64::MAX);
        if class.capabilities.is_subset(&self.capabilities) { by_slots.min(by_memory) } else { 0 }
    }
}

/// Adds up the db nodes' shares, and sizes `pool` by the active `workers`. A share is `None` if its node did not respond.
pub fn summarize(
    shares: Vec<Option<NodeBacklog>>,
    workers: &[WorkerCapacity],
    pool: &BacklogQuery,
) -> BacklogView {
    let is_complete = shares.iter().all(Option::is_some);
    let mut totals: BTreeMap<SchedulingClass, (u64, u64)> = BTreeMap::new();
    let mut step_workers = Vec::new();
    let mut online_slots = 0.0;
    for share in shares.into_iter().flatten() {
        step_workers.extend(share.step_workers);
        online_slots += share.online_slots;
        for backlog in share.classes {
            let (waiting, running) = totals.entry(backlog.class).or_default();
            *waiting += backlog.waiting;
            *running += backlog.running;
        }
    }
    let has_workers = workers.iter().any(|worker| pool.labels.is_subset(&worker.resources.labels));
    let workers = representatives(workers, pool);
    let step_workers = representatives(&step_workers, pool);
    // Any worker that can run a deployment's tasks can answer its requests.
    let one_slot = SchedulingClass {
        kind: WorkKind::Task,
        requires: Requirements::default(),
        capabilities: BTreeSet::new(),
    };
    let online_workers = online_slots / ONLINE_UTILIZATION * workers_needed(&one_slot, 1, &workers, pool);
    let mut view = BacklogView {
        waiting: 0,
        running: 0,
        workers_needed: 0,
        online_workers,
        is_complete,
        classes: Vec::new(),
    };
    for (class, (waiting, running)) in totals {
        let workers = if class.kind == WorkKind::Step { &step_workers } else { &workers };
        let workers_needed = workers_needed(&class, waiting + running, workers, pool);
        if workers_needed > 0.0 {
            view.waiting += waiting;
            view.running += running;
        }
        view.classes.push(ClassBacklog { class, waiting, running, workers_needed });
    }
    let total: f64 = view.classes.iter().map(|class| class.workers_needed).sum();
    // A rounding error in the sum must not cost a worker.
    view.workers_needed = (total + online_workers - 1e-9).ceil() as u64;
    if workers.is_empty() {
        // Workers without slots reveal the pool's capacity only for online requests.
        let online = if has_workers { online_workers.ceil() as u64 } else { 0 };
        view.workers_needed = view.workers_needed.min(online.max(1));
    }
    view
}

/// Returns the workers that a new worker of the pool is assumed to resemble: those with its labels and the fewest others.
fn representatives<'a>(workers: &'a [WorkerCapacity], pool: &BacklogQuery) -> Vec<&'a WorkerCapacity> {
    let candidates = workers
        .iter()
        .filter(|worker| worker.resources.slots > 0 && pool.labels.is_subset(&worker.resources.labels));
    let fewest = candidates.clone().map(|worker| worker.resources.labels.len()).min();
    candidates.filter(|worker| Some(worker.resources.labels.len()) == fewest).collect()
}

/// Returns the number of the pool's workers that would run `units` units of a class at once.
fn workers_needed(
    class: &SchedulingClass,
    units: u64,
    workers: &[&WorkerCapacity],
    pool: &BacklogQuery,
) -> f64 {
    let labels = &class.requires.labels;
    if !labels.is_subset(&pool.labels) || pool.only_labeled && labels.is_empty() {
        return 0.0;
    }
    // The size of the pool's workers is unknown until one of them runs.
    if workers.is_empty() {
        return 1.0;
    }
    let capacities = workers.iter().map(|worker| worker.units(class)).filter(|units| *units > 0);
    match capacities.clone().sum::<u64>() {
        0 => 0.0,
        total => units as f64 * capacities.count() as f64 / total as f64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn online_load_sizes_a_pool_without_slots() {
        let workers =
            [WorkerCapacity { resources: WorkerResources::default(), capabilities: BTreeSet::new() }];
        let share = NodeBacklog { online_slots: 0.9, ..NodeBacklog::default() };
        assert_eq!(summarize(vec![Some(share)], &workers, &BacklogQuery::default()).workers_needed, 2);
    }
}
