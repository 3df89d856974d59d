//! The assignment of workers to deployments, and the outcome of rollouts.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::time::Duration;

use super::{
    LINGER,
    balance::{Affinity, Demand, balance},
    coordinator::{Coordinator, ServingWorker, WorkerAssignment},
    message::LoadState,
    statistics::WINDOW,
};
use crate::ledger::{Deployment, DeploymentChange, Key, Ledger, MAX_REASON_BYTES, ModelVersion, Rollout};

/// The shortest period over which a rate is worth correcting for.
const MIN_RATE_PERIOD: Duration = Duration::from_secs(3);

impl ServingWorker {
    pub(super) fn load_state(&self, ledger: &Ledger, key: &Key, model: &ModelVersion) -> Option<&LoadState> {
        self.models.get(&ledger.model_content(key, model)?.id)
    }

    /// Returns the reason why the worker cannot run a version, if it has tried.
    pub(super) fn load_error(&self, ledger: &Ledger, key: &Key, model: &ModelVersion) -> Option<&str> {
        self.load_state(ledger, key, model)?.error()
    }

    /// Returns the outcome of loading a rollout's version. A failure counts only once the worker knows of the rollout,
    /// because it then tries again, and the user may have removed the cause.
    fn rollout_state(&self, ledger: &Ledger, key: &Key, rollout: &Rollout) -> Option<&LoadState> {
        let knows_rollout = self.table.is_some_and(|table| table.generation >= rollout.id);
        self.load_state(ledger, key, &rollout.model)
            .filter(|state| knows_rollout || **state == LoadState::Loaded)
    }

    /// Returns `true` if the worker is of no use to a deployment. During a rollout only the new version counts, since it
    /// may replace one that no worker can load.
    fn is_unable(&self, ledger: &Ledger, key: &Key, deployment: &Deployment) -> bool {
        match (&deployment.rollout, &deployment.serving) {
            (Some(rollout), _) => {
                matches!(self.rollout_state(ledger, key, rollout), Some(LoadState::Unsupported(_)))
            }
            (None, serving) => {
                serving.as_ref().is_some_and(|model| self.load_error(ledger, key, model).is_some())
            }
        }
    }

    /// Returns the number of a deployment's parts that the worker holds.
    fn parts_of(&self, key: &Key) -> usize {
        self.steps.iter().filter(|(step, (deployment, _))| step.part.is_some() && deployment == key).count()
    }
}

impl WorkerAssignment {
    fn has_requests(&self, now: Duration) -> bool {
        self.requested_at.is_some_and(|at| now < at + LINGER)
    }
}

/// Returns the version of each of a deployment's tasks that has parts without a result, oldest task first.
pub(super) fn backlog_models<'a>(
    ledger: &'a Ledger,
    deployment: &Key,
) -> impl Iterator<Item = &'a ModelVersion> + use<'a> {
    let tasks = ledger.unfinished_tasks(deployment).map(|(_, task)| task);
    tasks.filter(|task| task.unfinished_parts().next().is_some()).map(|task| &task.model)
}

impl Coordinator {
    /// Revises the shares, and then scales each deployment to the workers that it needs.
    pub(super) fn place(&mut self, now: Duration, ledger: &Ledger) {
        self.deployments.retain(|key, _| ledger.deployment(key).is_some());
        for (key, deployment) in ledger.deployments() {
            let state = self.deployments.entry(key.clone()).or_default();
            state.assignments.retain(|worker, _| self.workers.contains_key(worker));
            state.statistics.expire(now, |version| deployment.models().any(|model| model == version));
            state.cost = state.statistics.cost(now).or(state.cost);
            let tasks = ledger.unfinished_tasks(key);
            state.unfinished_parts = tasks.map(|(_, task)| task.unfinished_parts().count()).sum();
        }
        self.share_time(now, ledger);
        let mut load: BTreeMap<String, usize> = BTreeMap::new();
        for worker in self.deployments.values().flat_map(|state| state.assignments.keys()) {
            *load.entry(worker.clone()).or_default() += 1;
        }
        for (key, deployment) in ledger.deployments() {
            self.scale(now, ledger, key, deployment, &mut load);
        }
    }

    fn share_time(&mut self, now: Duration, ledger: &Ledger) {
        let backlogged = self.deployments.iter().filter(|(_, state)| state.unfinished_parts > 0);
        let contest =
            (backlogged.map(|(key, _)| key.clone()).collect(), self.workers.keys().cloned().collect());
        if contest != self.contest {
            self.contest = contest;
            self.contest_since = now;
        }
        let (keys, names) = &self.contest;
        let capacity: Vec<f64> = self.workers.values().map(|worker| worker.slots.into()).collect();
        let mut demands: Vec<Demand> = keys.iter().map(|key| self.demand(now, ledger, key)).collect();
        balance(&capacity, &mut demands);

        for assignment in self.deployments.values_mut().flat_map(|state| state.assignments.values_mut()) {
            assignment.share = 0.0;
            assignment.weight = 0.0;
        }
        for (key, demand) in keys.iter().zip(demands) {
            let state = self.deployments.entry(key.clone()).or_default();
            let workers = names.iter().zip(&demand.shares).zip(demand.weights());
            for ((name, share), weight) in workers.filter(|(_, weight)| *weight > 0.0) {
                let assignment = state.assignments.entry(name.clone()).or_default();
                assignment.share = *share;
                assignment.weight = weight;
                assignment.needed_at = now;
            }
        }
    }

    fn demand(&self, now: Duration, ledger: &Ledger, key: &Key) -> Demand {
        let state = &self.deployments[key];
        let models: BTreeSet<&ModelVersion> = backlog_models(ledger, key).collect();
        let leased: usize = self.workers.values().map(|worker| worker.parts_of(key)).sum();
        let affinity = |(name, worker): (&String, &ServingWorker)| {
            if models.iter().all(|model| worker.load_error(ledger, key, model).is_some()) {
                Affinity::Unable
            } else if worker.parts_of(key) > 0 {
                Affinity::Running
            } else if leased >= state.unfinished_parts {
                Affinity::Unable
            } else if state.assignments.contains_key(name) {
                Affinity::Assigned
            } else {
                Affinity::Available
            }
        };
        let share = |name| state.assignments.get(name).map_or(0.0, |assignment| assignment.share);
        // Rates from before the latest change would make the shares overshoot. The time right after it is left out too,
        // because a newcomer's cost is unknown then.
        let period = (now - self.contest_since).saturating_sub(Duration::from_secs(2)).min(WINDOW);
        Demand {
            owner: self.share_owner(key).into(),
            cost: state.cost,
            rate: (period >= MIN_RATE_PERIOD).then(|| state.statistics.rates(now, period).task_queries),
            max_slots: state.unfinished_parts as f64,
            affinity: self.workers.iter().map(affinity).collect(),
            shares: self.workers.keys().map(share).collect(),
        }
    }

    /// Releases the workers that a deployment has not needed for a while, and assigns more if it has too few. `load`
    /// has the number of assignments of each worker.
    fn scale(
        &mut self,
        now: Duration,
        ledger: &Ledger,
        key: &Key,
        deployment: &Deployment,
        load: &mut BTreeMap<String, usize>,
    ) {
        let Some(state) = self.deployments.get_mut(key) else { return };
        let unable = self.workers.iter().filter(|(_, worker)| worker.is_unable(ledger, key, deployment));
        let unable: BTreeSet<&String> = unable.map(|(name, _)| name).collect();
        let is_needed =
            |assignment: &WorkerAssignment| assignment.share > 0.0 || assignment.has_requests(now);
        state.assignments.retain(|name, assignment| !unable.contains(name) || is_needed(assignment));

        let min_workers =
            if deployment.models().next().is_some() { deployment.min_workers.into() } else { 0 };
        let mut able = state.assignments.keys().filter(|name| !unable.contains(name)).count();
        state.assignments.retain(|name, assignment| {
            let is_surplus =
                able > min_workers && !unable.contains(name) && now >= assignment.needed_at + LINGER;
            able -= usize::from(is_surplus);
            !is_surplus
        });
        for _ in able..min_workers {
            let candidates = self.workers.iter().filter(|(name, worker)| {
                worker.slots > 0 && !unable.contains(name) && !state.assignments.contains_key(*name)
            });
            // Workers that have the model already come first, so that a new coordinator keeps the old assignments.
            let best = candidates.min_by_key(|(name, worker)| {
                let has_model =
                    deployment.models().any(|model| worker.load_state(ledger, key, model).is_some());
                (!has_model, load.get(*name).copied())
            });
            let Some((name, _)) = best else { break };
            *load.entry(name.clone()).or_default() += 1;
            state
                .assignments
                .insert(name.clone(), WorkerAssignment { needed_at: now, ..WorkerAssignment::default() });
        }
    }

    /// Returns a change for each rollout whose version all assigned workers have loaded, or one has failed to load.
    pub fn settled_rollouts(&self, now: Duration, ledger: &Ledger) -> Vec<(Key, DeploymentChange)> {
        let settle = |(key, deployment): (&Key, &Deployment)| {
            let rollout = deployment.rollout.as_ref()?;
            let failure = self.rollout_outcome(now, ledger, key, deployment, rollout)?.err();
            let failure = failure.map(|reason| reason[..reason.floor_char_boundary(MAX_REASON_BYTES)].into());
            Some((key.clone(), DeploymentChange::Settle { rollout: rollout.id, failure }))
        };
        ledger.deployments().filter(|_| self.is_ready(now)).filter_map(settle).collect()
    }

    fn rollout_outcome(
        &self,
        now: Duration,
        ledger: &Ledger,
        key: &Key,
        deployment: &Deployment,
        rollout: &Rollout,
    ) -> Option<Result<(), String>> {
        let failure = |name: &str, reason: &str| Some(Err(format!("{name} cannot load it: {reason}")));
        let mut loaded = 0;
        let mut is_loading = false;
        for (name, assignment) in &self.deployments.get(key)?.assignments {
            let worker = self.workers.get(name)?;
            let serving = deployment.serving.as_ref();
            // A worker that is answering requests now would have to refuse them after the switch.
            let is_answering = assignment.has_requests(now)
                && serving.is_some_and(|serving| worker.load_error(ledger, key, serving).is_none());
            match worker.rollout_state(ledger, key, rollout) {
                None => is_loading = true,
                Some(LoadState::Loaded) => loaded += 1,
                Some(LoadState::Unsupported(_)) if !is_answering => {}
                Some(LoadState::Unsupported(reason) | LoadState::Failed(reason)) => {
                    return failure(name, reason);
                }
            }
        }
        if is_loading || loaded > 0 {
            return (!is_loading).then_some(Ok(()));
        }
        // No assigned worker can load the version. The rollout fails once no other is left to try.
        let candidates = self.workers.iter().filter(|(_, worker)| worker.slots > 0);
        let errors: Option<Vec<_>> = candidates
            .map(|(name, worker)| Some((name, worker.rollout_state(ledger, key, rollout)?.error()?)))
            .collect();
        errors?.first().and_then(|(name, reason)| failure(name, reason))
    }
}
