//! Seeded simulation of a single db node and its workers.
//!
//! Messages are lost, duplicated and delayed. Workers crash, leave and stall. The node crashes between any two events
//! and restarts from its durable state. Trainings are canceled, resumed, deleted and re-created. Every job must end
//! with the result of the sequential reference run, and the invariants in [`history`] must hold at every event.
//!
//! `DML_SEEDS=10000 cargo test -p dml-core --release --test it simulation::` runs more seeds, and `DML_SEED=17` runs only
//! that one.

mod history;
mod reference;
mod world;

use std::{env, panic, time::Duration};

use dml_core::{
    Body, Dataset, Digest, Job, JobSpec, ModelSpec, Params, Plan, Task, Training, TrainingSpec, Validation,
    Work,
    dataset::Chunk,
    job::LearningProblem,
    node::{RecordEntry, Request, Response, Ticket},
};
use world::{FaultRates, Requester, SeededRng, World};

/// Number of steps with faults.
const FAULT_STEPS: usize = 250;
/// Maximum number of fault-free steps until all work must be finished.
const MAX_FAULT_FREE_STEPS: usize = 20_000;

/// A resource that the client wants to exist, and the client's view of it.
struct SimResource {
    body: Body,
    /// The latest request, while its response is outstanding.
    pending: Option<Ticket>,
    exists: bool,
    watch: Option<Ticket>,
    version: u64,
    known: Vec<RecordEntry>,
}

impl SimResource {
    fn new(body: Body) -> Self {
        Self { body, pending: None, exists: false, watch: None, version: 0, known: Vec::new() }
    }
}

/// The client, which creates a dataset and then trainings on it.
struct Client {
    resources: Vec<SimResource>,
}

impl Client {
    fn create(&mut self, world: &mut World, resource: usize) {
        let body = self.resources[resource].body.clone();
        let name = world.rng.one_in(2).then(|| format!("resource-{resource}"));
        self.resources[resource].pending =
            Some(world.deliver_request(Requester::Client(resource), Request::create(body, name)));
    }

    /// Creates missing resources and watches existing ones.
    fn act(&mut self, world: &mut World) {
        for resource in 0..self.resources.len() {
            let ready = resource == 0 || self.resources[0].exists;
            let SimResource { pending, exists, watch, version, ref body, .. } = self.resources[resource];
            let id = body.id();
            if ready && !exists && pending.is_none() && world.rng.one_in(8) {
                self.create(world, resource);
            }
            if exists && watch.is_none() {
                let watch = Request::Watch { id, seen: version, wait_ms: 30_000 };
                self.resources[resource].watch =
                    Some(world.send_request(Requester::Watcher(resource), watch));
            }
        }
    }

    /// Cancels, deletes or resumes a random training.
    fn disrupt(&mut self, world: &mut World) {
        let resource = 1 + world.rng.below(self.resources.len() - 1);
        let id = self.resources[resource].body.id();
        let request = match world.rng.below(3) {
            0 => Request::Cancel { id },
            1 => Request::Delete { id, name: None },
            _ => return self.create(world, resource),
        };
        self.resources[resource].exists = false;
        self.resources[resource].pending = Some(world.deliver_request(Requester::Client(resource), request));
    }

    fn handle_responses(&mut self, world: &mut World) {
        for (requester, ticket, response) in std::mem::take(&mut world.responses) {
            match (requester, response) {
                (Requester::Client(resource), response)
                    if self.resources[resource].pending == Some(ticket) =>
                {
                    self.resources[resource].pending = None;
                    self.resources[resource].exists = matches!(response, Response::Created { .. });
                }
                (Requester::Watcher(resource), response)
                    if self.resources[resource].watch == Some(ticket) =>
                {
                    let resource = &mut self.resources[resource];
                    resource.watch = None;
                    if let Response::Family { version, entries } = response {
                        resource.version = version;
                        resource.known = entries;
                    }
                }
                _ => {}
            }
        }
    }
}

fn dataset() -> Dataset {
    let chunk = |n: u8| Chunk { digest: Digest::of(&[n]), rows: 10, bytes: 100 };
    Dataset { rows: 20, columns: Vec::new(), chunks: vec![chunk(0), chunk(1)] }
}

fn training(rng: &mut SeededRng, seed: u64) -> TrainingSpec {
    let problem = LearningProblem {
        task: Task::Regression,
        dataset: dataset().id(),
        target: "y".into(),
        features: vec!["x".into()],
        group: None,
    };
    let mut plan = |rounds: usize| Plan {
        rounds: 1 + rng.below(rounds) as u32,
        units: 1 + rng.below(4) as u32,
        fold: true,
    };
    let prepare = plan(1);
    let evaluate = plan(1);
    let params = dml_core::Recipe::default().apply(&Params::default());
    let models = (0..3).map(|_| ModelSpec { kind: "kind".into(), params: params.clone(), plan: plan(3) });
    let mut models: Vec<ModelSpec> = models.collect();
    models.truncate(1 + rng.below(3));
    let validation = if rng.one_in(3) { Validation::Folds(2) } else { Validation::Holdout(0.2) };
    TrainingSpec { problem, models, validation, seed, prepare, evaluate, ensemble: None, metric: None }
}

fn run(seed: u64) -> u64 {
    let mut world = World::new(SeededRng::new(seed));
    let specs: Vec<TrainingSpec> =
        (0..1 + world.rng.below(2) as u64).map(|n| training(&mut world.rng, n)).collect();
    let trainings = specs.iter().map(|spec| Training {
        spec: spec.clone(),
        priority: world.rng.below(2) as i32,
        stops: 0,
    });
    let resources = [Body::Dataset(dataset())].into_iter().chain(trainings.map(Body::Training));
    let mut client = Client { resources: resources.map(SimResource::new).collect() };
    world.blobs.extend(dataset().chunks.iter().map(|chunk| (chunk.digest, Duration::ZERO)));
    for step in 0..FAULT_STEPS {
        client.act(&mut world);
        if world.rng.one_in(60) {
            client.disrupt(&mut world);
        }
        world.step();
        client.handle_responses(&mut world);
        if step % 50 == 0 {
            world.history.check_references(&world.node, world.all_blobs.iter().copied());
        }
    }
    world.faults = FaultRates::none();
    world.reconnect();
    client.handle_responses(&mut world);
    (1..client.resources.len()).for_each(|resource| client.resources[resource].exists = false);
    let expected: Vec<_> = specs.iter().map(reference::training).collect();
    let finished = |world: &World| {
        let job = |id: &Digest, expected: &Job| {
            body(world, id).and_then(Body::as_job).is_some_and(|job| job.progress == expected.progress)
        };
        expected.iter().all(|jobs| jobs.iter().all(|(id, expected)| job(id, expected)))
    };
    run_until_finished(&mut world, &mut client, finished);
    for (id, expected) in expected.iter().flatten() {
        assert_eq!(
            body(&world, id),
            Some(&Body::Job(expected.clone())),
            "the result must match the reference run"
        );
    }

    // Predict with the first model, to cover a job without a reduce step.
    let model = expected[0][&specs[0].model_id(specs[0].id(), 0)].result().expect("the fit job is finished");
    let work = Work::Predict { model, dataset: dataset().id() };
    let plan = Plan { rounds: 1, units: 1 + world.rng.below(5) as u32, fold: false };
    let predict = JobSpec { parent: None, role: "predict".into(), work, plan };
    client.resources.push(SimResource::new(Body::Job(Job::new(predict.clone()))));
    let expected = Job { progress: reference::job(&predict), ..Job::new(predict.clone()) };
    run_until_finished(&mut world, &mut client, |world| {
        body(world, &predict.id()) == Some(&Body::Job(expected.clone()))
    });

    world.history.check_references(&world.node, world.all_blobs.iter().copied());
    for resource in &client.resources {
        let known = resource.known.first().expect("every watcher has received its resource");
        assert_eq!(Some(&known.record), world.node.record(&known.id), "no watcher missed the last change");
        for entry in &resource.known {
            assert_eq!(
                Some(&entry.record),
                world.node.record(&entry.id),
                "no watcher missed the last change"
            );
        }
    }
    world.history.granted
}

/// Runs without faults until all work is finished, durable and seen by the watchers.
fn run_until_finished(world: &mut World, client: &mut Client, finished: impl Fn(&World) -> bool) {
    for step in 0..MAX_FAULT_FREE_STEPS {
        client.act(world);
        world.step();
        client.handle_responses(world);
        let is_watched = |resource: &SimResource| resource.exists && resource.watch.is_some();
        if step % 16 == 0 && world.is_idle() && finished(world) && client.resources.iter().all(is_watched) {
            return;
        }
    }
    panic!("the work did not finish within the step limit");
}

fn body<'a>(world: &'a World, id: &Digest) -> Option<&'a Body> {
    world.node.record(id)?.body.as_ref()
}

/// Runs every `stride`th seed, starting at `first`.
fn seeds(first: u64, stride: u64) {
    let number = |name| env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    if let Some(seed) = number("DML_SEED") {
        run(seed);
        return;
    }
    let seeds = number("DML_SEEDS").unwrap_or(400);
    for seed in (first..seeds).step_by(stride as usize) {
        if let Err(failure) = panic::catch_unwind(|| run(seed)) {
            let replay = format!("DML_SEED={seed} cargo test -p dml-core --test it simulation::");
            let reason = failure.downcast_ref::<String>().cloned();
            let reason =
                reason.or(failure.downcast_ref::<&str>().map(ToString::to_string)).unwrap_or_default();
            panic!("seed {seed} failed: {reason}\nreplay it with: {replay}");
        }
    }
}

#[test]
fn every_job_matches_the_reference_run() {
    seeds(0, 2);
}

#[test]
fn every_job_matches_the_reference_run_for_odd_seeds() {
    seeds(1, 2);
}

#[test]
fn a_seed_is_reproducible() {
    assert_eq!(run(7), run(7));
}

#[test]
fn without_faults_each_unit_runs_once() {
    let spec = training(&mut SeededRng::new(3), 3);
    let mut world = World::new(SeededRng::new(3));
    world.faults = FaultRates::none();
    world.blobs.extend(dataset().chunks.iter().map(|chunk| (chunk.digest, Duration::ZERO)));
    let training = Body::Training(Training { spec: spec.clone(), priority: 0, stops: 0 });
    let mut client = Client { resources: [Body::Dataset(dataset()), training].map(SimResource::new).into() };
    let expected = reference::training(&spec);
    run_until_finished(&mut world, &mut client, |world| {
        expected.iter().all(|(id, expected)| body(world, id) == Some(&Body::Job(expected.clone())))
    });
    // A round has its units and a reduce step, which are one assignment if there is one unit. A job may stop early.
    let limit: u32 = expected
        .values()
        .map(|job| job.spec.plan)
        .map(|plan| plan.rounds * (plan.units + u32::from(plan.units > 1)))
        .sum();
    assert!(
        world.history.granted <= u64::from(limit),
        "{} work units granted, but at most {limit} expected",
        world.history.granted
    );
}
