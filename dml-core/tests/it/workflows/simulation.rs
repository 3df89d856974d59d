//! Workflows under random faults. The ledger is an ideal log with outages. Commands are delayed, repeated and lost,
//! leaders change and have skewed clocks, deposed leaders keep proposing, and workers die or are cut off.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dml_core::{
    ledger::{Key, Ledger, Operation, RunChange},
    rng,
    workflow::{
        AttemptEnd, AttemptId, AttemptReport, FanOut, Grant, ItemRun, RunState, Schedule, Scheduler,
        StepState,
    },
};

use crate::workflows::model::{Model, NoCalendar, claim, definition, key, step, success};

const TICK: Duration = Duration::from_millis(250);
const FAULTY_SECONDS: u64 = 240;
const SLOTS: u32 = 3;

/// The workflows, each with its period in seconds and its limit of running runs.
const WORKFLOWS: [(&str, u64, u32); 2] = [("fast", 5, 3), ("slow", 20, 1)];

#[derive(Default)]
struct Worker {
    name: String,
    /// The attempts that it performs, each with the time of its end.
    attempts: BTreeMap<AttemptId, (Grant, Duration)>,
    cut_off_until: Duration,
}

struct World {
    seed: u64,
    draws: u64,
    model: Model,
    workers: Vec<Worker>,
    outage_until: Duration,
    /// The error of the leader's clock in milliseconds.
    skew_ms: i64,
    /// An earlier leader with the state that it had.
    deposed: Option<(Scheduler, Ledger)>,
    /// Proposals that have not reached the log yet. Those of one tick stay in order, as they do in one batch.
    in_flight: Vec<(Duration, Vec<(Key, Operation)>)>,
    begun: BTreeSet<AttemptId>,
    /// The number of times that each at-most-once step has been performed.
    effects: BTreeMap<String, u32>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut model = Model::new();
        for (name, period, limit) in WORKFLOWS {
            let mut each = step("each", &[0]);
            each.for_each = Some(FanOut::List(vec![0.into(); 3]));
            each.max_parallel = Some(2);
            each.retries = 100;
            let mut once = step("once", &[1]);
            once.at_most_once = true;
            let mut definition = definition(vec![step("first", &[]), each, once]);
            definition.max_active_runs = limit;
            definition.triggers.schedule = Some(Schedule::Every(period * 1000));
            model.apply(name, definition);
        }
        Self {
            seed,
            draws: 0,
            model,
            workers: (0..4).map(|n| Worker { name: format!("w{n}"), ..Worker::default() }).collect(),
            outage_until: Duration::ZERO,
            skew_ms: 0,
            deposed: None,
            in_flight: Vec::new(),
            begun: BTreeSet::new(),
            effects: BTreeMap::new(),
        }
    }

    fn below(&mut self, n: u64) -> u64 {
        self.draws += 1;
        rng::below(self.seed, self.draws, n)
    }

    fn within(&mut self, millis: u64) -> Duration {
        self.model.now + Duration::from_millis(self.below(millis))
    }

    fn inject_fault(&mut self) {
        let worker = self.below(self.workers.len() as u64) as usize;
        match self.below(150) {
            0 => {
                let old = std::mem::replace(&mut self.model.scheduler, Scheduler::new(self.model.now));
                self.deposed = Some((old, self.model.ledger.clone()));
                self.outage_until = self.within(3000);
                self.skew_ms = self.below(20_000) as i64 - 10_000;
            }
            1 => {
                self.model.restart();
                self.outage_until = self.within(30_000);
            }
            2 => self.workers[worker].attempts.clear(),
            3 => self.workers[worker] = Worker { name: format!("w{}", self.draws), ..Worker::default() },
            4 | 5 => self.workers[worker].cut_off_until = self.within(25_000),
            _ => {}
        }
    }

    fn tick(&mut self, is_faulty: bool, fires: bool) {
        self.model.now += TICK;
        let now = self.model.now;
        if is_faulty {
            self.inject_fault();
        }
        if now < self.outage_until {
            return;
        }
        let wall_ms = self.model.wall_ms().strict_add_signed(self.skew_ms);
        let mut proposals = vec![self.model.scheduler.expire(now, &self.model.ledger)];
        if fires {
            proposals.push(self.model.scheduler.fire(wall_ms, &self.model.ledger, &NoCalendar));
        }
        if let Some((scheduler, ledger)) = self.deposed.as_mut().filter(|_| is_faulty) {
            proposals.push(scheduler.fire(wall_ms, ledger, &NoCalendar));
        }
        for batch in proposals.into_iter().filter(|batch| !batch.is_empty()) {
            for _ in 0..if is_faulty { self.below(3) } else { 1 } {
                let arrival = self.within(if is_faulty { 3000 } else { 1 });
                self.in_flight.push((arrival, batch.clone()));
            }
        }
        let arrived = Vec::from_iter(self.in_flight.extract_if(.., |(arrival, _)| *arrival <= now));
        for (key, operation) in arrived.into_iter().flat_map(|(_, batch)| batch) {
            self.model.commit(&key, operation).unwrap();
        }
        for index in 0..self.workers.len() {
            if now >= self.workers[index].cut_off_until {
                let mut worker = std::mem::take(&mut self.workers[index]);
                self.work(&mut worker, wall_ms, is_faulty);
                self.workers[index] = worker;
            }
        }
        for (name, _, limit) in WORKFLOWS {
            assert!(self.model.ledger.active_runs(&key(name)).0 <= limit as usize);
        }
    }

    fn work(&mut self, worker: &mut Worker, wall_ms: u64, is_faulty: bool) {
        let now = self.model.now;
        for (_, (grant, _)) in worker.attempts.extract_if(.., |_, (_, end)| *end <= now) {
            let fails = grant.step.retries > 0 && self.below(5) == 0;
            self.model.end(&grant, if fails { AttemptEnd::Failed("flaky".into()) } else { success() });
        }
        let mut claim = claim(&worker.name, SLOTS);
        claim.resources.busy = worker.attempts.len() as u32;
        claim.attempts = worker.attempts.keys().map(|id| (id.clone(), AttemptReport::default())).collect();
        let ticket = self.model.scheduler.receive(now, &self.model.ledger, &claim);
        let mut assignment =
            self.model.scheduler.assign(now, wall_ms, &self.model.ledger, &claim, ticket).unwrap();
        let grants = assignment.grants.len() as u32;
        assert!(grants + claim.resources.busy <= SLOTS || grants == 0);
        if is_faulty && self.below(10) == 0 {
            // The response is lost, and a deposed leader answers instead.
            let Some((scheduler, ledger)) = &mut self.deposed else { return };
            let ticket = scheduler.receive(now, ledger, &claim);
            assignment.grants = scheduler.assign(now, wall_ms, ledger, &claim, ticket).unwrap().grants;
        }
        assignment.stops.iter().for_each(|(id, _)| drop(worker.attempts.remove(id)));
        for grant in assignment.grants {
            let begin = RunChange::Begin { id: grant.id.clone(), worker: worker.name.clone() };
            if self.model.commit(&grant.id.run, Operation::Run(begin)) == Ok(1) {
                assert!(
                    self.begun.insert(grant.id.clone()),
                    "seed {}: {:?} began twice",
                    self.seed,
                    grant.id
                );
                *self.effects.entry(grant.idempotency_key.clone()).or_default() +=
                    u32::from(grant.step.at_most_once);
                worker.attempts.insert(grant.id.clone(), (grant, self.within(2000)));
            }
        }
    }

    fn run(&mut self, seconds: u64, is_faulty: bool, fires: bool) {
        (0..seconds * 1000 / TICK.as_millis() as u64).for_each(|_| self.tick(is_faulty, fires));
    }
}

fn was_lost(item: &ItemRun) -> bool {
    item.attempts.iter().any(|attempt| attempt.error.as_ref().is_some_and(|error| error.contains("was lost")))
}

#[test]
fn every_scheduled_time_gets_exactly_one_run_under_faults() {
    let mut repeated_attempts = 0;
    for seed in 0..100 {
        let mut world = World::new(seed);
        world.run(FAULTY_SECONDS, true, true);
        world.skew_ms = 0;
        world.run(60, false, true);
        world.run(300, false, false);
        world.model.restart();
        for (name, period, _) in WORKFLOWS {
            let expected =
                Vec::from_iter((period as i64..=FAULTY_SECONDS as i64 + 60).step_by(period as usize));
            assert_eq!(world.model.times(name), expected, "seed {seed}");
            for run in world.model.runs(name) {
                // Only the loss of workers can fail a run.
                let error = run.error(world.model.ledger.definition_of(run));
                assert!(
                    run.state == RunState::Succeeded || error.is_some_and(|error| error.contains("was lost")),
                    "seed {seed}: {run:?}"
                );
                let items = run.steps.iter().flat_map(|step| &step.items);
                repeated_attempts +=
                    items.filter(|item| item.state == StepState::Succeeded && was_lost(item)).count();
            }
        }
        assert!(world.effects.values().all(|count| *count <= 1), "seed {seed}");
    }
    assert!(repeated_attempts > 100, "only {repeated_attempts} attempts were lost and repeated");
}
