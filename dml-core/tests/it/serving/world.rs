//! A simulated cluster of workers around the real ledger and coordinator.
//!
//! A worker divides its slots among its parts in proportion to their shares, as its scheduler does over a few slices.
//! Workers differ in speed, costs fluctuate, loading and committing take time, and messages get lost.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dml_core::{
    Digest,
    ledger::{
        Actor, Annotations, Batch, Command, ContentRef, DeploymentChange, Key, Ledger, LedgerId, Operation,
        PartResult, Selector, TaskChange,
    },
    serving::{
        Coordinator, DeploymentStatus, HEARTBEAT_INTERVAL, Heartbeat, LoadState, RouteTable, Step, StepGrant,
        StepReport, Usage,
    },
};

const LEDGER: LedgerId = LedgerId::new(1);
const TICK: Duration = Duration::from_millis(50);
const LOAD_TIME: Duration = Duration::from_millis(700);
const COMMIT_TIME: Duration = Duration::from_millis(100);
const PART_SECONDS: f64 = 2.0;
const PARTS_PER_TASK: u32 = 64;

pub(crate) struct World {
    pub(crate) now: Duration,
    pub(crate) ledger: Ledger,
    pub(crate) coordinator: Coordinator,
    /// The time until which there is no leader.
    outage_until: Duration,
    pub(crate) workers: BTreeMap<String, Worker>,
    pub(crate) deployments: BTreeMap<Key, Workload>,
    /// The number of models that workers have started to load.
    pub(crate) loads: u64,
    random: u64,
}

pub(crate) struct Workload {
    /// The seconds per query on a worker of speed 1.
    cost: f64,
    /// The number of unfinished parts to maintain.
    pub(crate) backlog: usize,
    /// The queries done in each tick so far.
    done: Vec<f64>,
}

pub(crate) struct Worker {
    slots: u32,
    speed: f64,
    /// The outcome of loading any model.
    pub(crate) load_outcome: LoadState,
    pub(crate) load_time: Duration,
    table: Option<RouteTable>,
    shares: BTreeMap<Key, f64>,
    /// The time at which each model is loaded.
    models: BTreeMap<Digest, Duration>,
    steps: BTreeMap<Step, RunningStep>,
    /// The unreported queries and seconds of each deployment.
    usage: BTreeMap<Key, (f64, f64)>,
    reported_at: Duration,
    next_heartbeat: Duration,
}

struct RunningStep {
    grant: StepGrant,
    queries: f64,
    done: f64,
    commits_at: Option<Duration>,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            now: Duration::from_secs(1000),
            ledger: Ledger::new(LEDGER),
            coordinator: Coordinator::new(LEDGER),
            outage_until: Duration::ZERO,
            workers: BTreeMap::new(),
            deployments: BTreeMap::new(),
            loads: 0,
            random: seed << 32,
        }
    }

    fn id(&mut self) -> Digest {
        self.random += 1;
        Digest::of(&self.random.to_le_bytes())
    }

    /// Returns a random number from `low` to `high`.
    pub(crate) fn uniform(&mut self, low: f64, high: f64) -> f64 {
        let bits = u32::from_le_bytes(*self.id().as_bytes().first_chunk().unwrap());
        low + (high - low) * f64::from(bits) / f64::from(u32::MAX)
    }

    fn content(&mut self) -> ContentRef {
        ContentRef::new(self.id(), self.ledger.stamp(), 1, Digest::MIN)
    }

    fn apply(&mut self, key: &Key, operation: Operation) {
        let command =
            Command::new(self.id(), Actor::new(key.owner(), "", false), key.clone(), operation).unwrap();
        self.ledger.apply(&Batch::new(0, u64::MAX, vec![command]))[0].unwrap();
    }

    pub(crate) fn add_worker(&mut self, slots: u32) -> String {
        let name = format!("worker-{}", self.id().short());
        let worker = Worker {
            slots,
            speed: self.uniform(0.7, 1.4),
            load_outcome: LoadState::Loaded,
            load_time: LOAD_TIME,
            table: None,
            shares: BTreeMap::new(),
            models: BTreeMap::new(),
            steps: BTreeMap::new(),
            usage: BTreeMap::new(),
            reported_at: self.now,
            next_heartbeat: self.now + HEARTBEAT_INTERVAL.mul_f64(self.uniform(0.0, 1.0)),
        };
        self.workers.insert(name.clone(), worker);
        name
    }

    /// Deploys a new model, and keeps enough tasks queued for it to use every slot.
    pub(crate) fn add_deployment(&mut self, cost: f64) -> Key {
        self.add_deployment_of("a", cost)
    }

    pub(crate) fn add_deployment_of(&mut self, owner: &str, cost: f64) -> Key {
        let key: Key = format!("deployment:{owner}:d{}", self.deployments.len()).parse().unwrap();
        let backlog = 2 * self.workers.values().map(|worker| worker.slots as usize).sum::<usize>();
        self.deployments.insert(key.clone(), Workload { cost, backlog, done: Vec::new() });
        self.roll_out(&key);
        key
    }

    /// Registers another version of a deployment's model, and deploys it.
    pub(crate) fn roll_out(&mut self, key: &Key) {
        let content = self.content();
        let append = Operation::Append {
            content,
            details: String::new(),
            annotations: Annotations::default(),
            expect: None,
        };
        self.apply(&format!("model:{}:{}", key.owner(), key.name()).parse().unwrap(), append);
        let deploy = DeploymentChange::Deploy {
            model: key.name().into(),
            selector: Selector::Latest,
            canary: None,
            min_workers: None,
        };
        self.apply(key, Operation::Deployment(deploy));
    }

    /// Loses the coordinator's state, and leaves the ledger without a leader for the time of an election.
    pub(crate) fn kill_leader(&mut self) {
        self.coordinator = Coordinator::new(LEDGER);
        self.outage_until = self.now + Duration::from_secs(2);
    }

    pub(crate) fn status(&mut self, key: &Key) -> DeploymentStatus {
        self.coordinator.advance(self.now, &self.ledger);
        self.coordinator.deployment_status(self.now, &self.ledger, key).unwrap()
    }

    /// Returns the workers that hold a step of a task.
    pub(crate) fn holders(&mut self, task: &Key) -> Vec<String> {
        self.coordinator.advance(self.now, &self.ledger);
        self.coordinator.task_status(&self.ledger, task).unwrap().workers
    }

    /// Returns `(max - min) / max` of the true query rates over the last 10 s.
    pub(crate) fn spread(&self) -> f64 {
        let ticks = Duration::from_secs(10).div_duration_f64(TICK) as usize;
        let rates =
            self.deployments.values().map(|workload| workload.done.iter().rev().take(ticks).sum::<f64>());
        1.0 - rates.clone().fold(f64::INFINITY, f64::min) / rates.fold(0.0, f64::max)
    }

    /// Returns the computing time that an owner's queries have had, on a worker of speed 1.
    pub(crate) fn seconds_of(&self, owner: &str) -> f64 {
        let own = self.deployments.iter().filter(|(key, _)| key.owner() == owner);
        own.map(|(_, workload)| workload.cost * workload.done.iter().sum::<f64>()).sum()
    }

    pub(crate) fn run(&mut self, seconds: u32) {
        for _ in 0..Duration::from_secs(seconds.into()).div_duration_f64(TICK) as u32 {
            self.now += TICK;
            self.deployments.values_mut().for_each(|workload| workload.done.push(0.0));
            let has_leader = self.now >= self.outage_until;
            if has_leader && self.now.subsec_millis() == 0 {
                self.submit_tasks();
            }
            for name in self.workers.keys().cloned().collect::<Vec<_>>() {
                let mut worker = self.workers.remove(&name).unwrap();
                self.compute(&mut worker);
                if has_leader {
                    self.commit(&mut worker);
                }
                if self.now >= worker.next_heartbeat {
                    self.heartbeat(&name, &mut worker, has_leader);
                }
                self.workers.insert(name, worker);
            }
        }
    }

    fn submit_tasks(&mut self) {
        for key in self.deployments.keys().cloned().collect::<Vec<_>>() {
            let Some(model) = self.ledger.deployment(&key).unwrap().serving.clone() else { continue };
            let Workload { cost, backlog, .. } = self.deployments[&key];
            let parts: usize =
                self.ledger.unfinished_tasks(&key).map(|(_, task)| task.unfinished_parts().count()).sum();
            for _ in (parts..backlog).step_by(PARTS_PER_TASK as usize) {
                let submit = TaskChange::Submit {
                    deployment: key.name().into(),
                    model: model.clone(),
                    input: self.content(),
                    queries: (PART_SECONDS / cost) as u64 * u64::from(PARTS_PER_TASK),
                    parts: PARTS_PER_TASK,
                };
                let task = format!("task:{}:{}", key.owner(), self.id().short()).parse().unwrap();
                self.apply(&task, Operation::Task(submit));
            }
        }
    }

    fn compute(&mut self, worker: &mut Worker) {
        let now = self.now;
        let is_runnable = |step: &&mut RunningStep| {
            step.commits_at.is_none()
                && worker.models.get(&step.grant.model.content).is_some_and(|at| *at <= now)
        };
        let running = worker.steps.values_mut().filter(is_runnable);
        let mut running: Vec<&mut RunningStep> =
            running.filter(|_| worker.load_outcome == LoadState::Loaded).collect();
        let mut counts: BTreeMap<Key, f64> = BTreeMap::new();
        running.iter().for_each(|step| *counts.entry(step.grant.deployment.clone()).or_default() += 1.0);
        let weight = |step: &RunningStep| {
            let share = worker.shares.get(&step.grant.deployment).copied().filter(|share| *share > 0.0);
            share.unwrap_or(0.1) / counts[&step.grant.deployment]
        };
        running.sort_by(|a, b| weight(b).total_cmp(&weight(a)));
        let mut weights: f64 = running.iter().map(|step| weight(step)).sum();
        let mut slots = f64::from(worker.slots);
        let is_shared = worker.shares.values().filter(|share| **share > 0.0).count() > 1;
        for step in running {
            let limit = if is_shared { 2.0 * weight(step) } else { 1.0 };
            let used = (slots * weight(step) / weights).min(limit).min(1.0);
            slots -= used;
            weights -= weight(step);
            let speed = worker.speed * self.uniform(0.7, 1.3);
            let workload = self.deployments.get_mut(&step.grant.deployment).unwrap();
            let queries = (used * TICK.as_secs_f64() * speed / workload.cost).min(step.queries - step.done);
            step.done += queries;
            *workload.done.last_mut().unwrap() += queries;
            let usage = worker.usage.entry(step.grant.deployment.clone()).or_default();
            *usage = (usage.0 + queries, usage.1 + queries * workload.cost / speed);
            if step.done >= step.queries {
                step.commits_at = Some(now + COMMIT_TIME);
                worker.next_heartbeat = now;
            }
        }
    }

    fn commit(&mut self, worker: &mut Worker) {
        let now = self.now;
        for (Step { task, part, .. }, step) in
            worker.steps.extract_if(.., |_, step| step.commits_at.is_some_and(|at| at <= now))
        {
            let content = self.content();
            let change = match part {
                Some(index) => {
                    TaskChange::FinishPart { index, result: PartResult::new(content, step.queries as u64, 0) }
                }
                None => TaskChange::Publish { file: format!("tasks/{}", task.name()), content },
            };
            self.apply(&task, Operation::Task(change));
        }
    }

    fn heartbeat(&mut self, name: &str, worker: &mut Worker, has_leader: bool) {
        let now = self.now;
        worker.next_heartbeat = now + HEARTBEAT_INTERVAL;
        let heartbeat = self.report(name, worker);
        if !has_leader || self.uniform(0.0, 1.0) < 0.002 {
            return;
        }
        let directive = self.coordinator.heartbeat(now, &self.ledger, heartbeat);
        for (key, change) in self.coordinator.settled_rollouts(now, &self.ledger) {
            self.apply(&key, Operation::Deployment(change));
        }
        if self.uniform(0.0, 1.0) < 0.002 {
            return;
        }
        worker.table = directive.table.or(worker.table.take());
        worker.shares = directive.shares.unwrap_or(std::mem::take(&mut worker.shares));
        worker.steps.retain(|step, _| !directive.revoked.contains(step));
        for grant in directive.grants {
            let queries =
                (self.ledger.task(&grant.step.task).unwrap().queries / u64::from(PARTS_PER_TASK)) as f64;
            let commits_at = grant.step.part.is_none().then_some(now + COMMIT_TIME);
            worker.steps.insert(grant.step.clone(), RunningStep { grant, queries, done: 0.0, commits_at });
        }
        let routes = worker.shares.keys().filter_map(|key| worker.table.as_ref()?.routes.get(key));
        let files =
            routes.flat_map(|route| route.files()).chain(worker.steps.values().map(|step| &step.grant.model));
        let needed: BTreeSet<Digest> = files.map(|file| file.content).collect();
        worker
            .models
            .retain(|content, _| needed.contains(content) || worker.load_outcome != LoadState::Loaded);
        for content in needed {
            worker.models.entry(content).or_insert_with(|| {
                self.loads += 1;
                now + worker.load_time
            });
        }
    }

    fn report(&self, name: &str, worker: &mut Worker) -> Heartbeat {
        let mut heartbeat = Heartbeat::default();
        heartbeat.worker = name.into();
        heartbeat.slots = worker.slots;
        heartbeat.table = worker.table.as_ref().map(|table| table.version);
        let settled = worker.models.iter().filter(|(_, at)| **at <= self.now);
        heartbeat.models = settled.map(|(content, _)| (*content, worker.load_outcome.clone())).collect();
        // A step whose model cannot be loaded is released.
        let is_unloadable =
            |content| heartbeat.models.get(&content).is_some_and(|state| *state != LoadState::Loaded);
        worker.steps.retain(|_, step| step.commits_at.is_some() || !is_unloadable(step.grant.model.content));
        for (step, running) in &worker.steps {
            let mut report = StepReport::default();
            report.queries_done = running.done as u64;
            report.is_computed = running.commits_at.is_some();
            heartbeat.steps.push((step.clone(), report));
        }
        heartbeat.elapsed = self.now - std::mem::replace(&mut worker.reported_at, self.now);
        for (key, (queries, seconds)) in worker.usage.iter_mut().filter(|(_, (queries, _))| *queries >= 1.0) {
            let mut usage = Usage::default();
            usage.task_queries = *queries as u64;
            usage.task_time = Duration::from_secs_f64(std::mem::take(seconds));
            *queries = queries.fract();
            heartbeat.usage.push((
                key.clone(),
                self.ledger.deployment(key).unwrap().serving.clone().unwrap(),
                usage,
            ));
        }
        heartbeat
    }
}
