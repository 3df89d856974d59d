//! Seeded simulation of a db node with its workers: messages are lost, repeated and late, workers die, leave and stall,
//! the node dies between any two events and goes on from what was durable; trainings are cancelled, taken up, deleted
//! and made again. In the end every job has the result of the one-machine for-loop, and on the way the invariants of
//! [`history`] hold at every event.
//!
//! `DML_SEEDS=10000 cargo test -p dml-core --release --test simulation` runs more seeds, `DML_SEED=17` that one alone.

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

/// Steps with faults, and the most without until all must be done.
const STORM: usize = 250;
const CALM: usize = 20_000;

/// What the client wants to be there, and knows of it.
struct SimResource {
    body: Body,
    /// The request that was made last; its answer has not come.
    asked: Option<Ticket>,
    there: bool,
    watch: Option<Ticket>,
    version: u64,
    known: Vec<RecordEntry>,
}

impl SimResource {
    fn new(body: Body) -> Self {
        Self { body, asked: None, there: false, watch: None, version: 0, known: Vec::new() }
    }
}

/// The client: it makes a dataset, then trainings over it.
struct Client {
    things: Vec<SimResource>,
}

impl Client {
    fn create(&mut self, world: &mut World, thing: usize) {
        let body = self.things[thing].body.clone();
        let name = world.rng.one_in(2).then(|| format!("thing-{thing}"));
        self.things[thing].asked =
            Some(world.deliver_request(Requester::Client(thing), Request::Create { body, name }));
    }

    /// Asks for what is not there, and watches what is.
    fn act(&mut self, world: &mut World) {
        for thing in 0..self.things.len() {
            let ready = thing == 0 || self.things[0].there;
            let SimResource { asked, there, watch, version, ref body, .. } = self.things[thing];
            let id = body.id();
            if ready && !there && asked.is_none() && world.rng.one_in(8) {
                self.create(world, thing);
            }
            if there && watch.is_none() {
                let watch = Request::Watch { id, seen: version, wait_ms: 30_000 };
                self.things[thing].watch = Some(world.send_request(Requester::Watcher(thing), watch));
            }
        }
    }

    /// Stops, deletes or goes on with a training.
    fn meddle(&mut self, world: &mut World) {
        let thing = 1 + world.rng.below(self.things.len() - 1);
        let id = self.things[thing].body.id();
        let request = match world.rng.below(3) {
            0 => Request::Cancel { id },
            1 => Request::Delete { id, name: None },
            _ => return self.create(world, thing),
        };
        self.things[thing].there = false;
        self.things[thing].asked = Some(world.deliver_request(Requester::Client(thing), request));
    }

    fn hear(&mut self, world: &mut World) {
        for (asker, ticket, response) in std::mem::take(&mut world.responses) {
            match (asker, response) {
                (Requester::Client(thing), response) if self.things[thing].asked == Some(ticket) => {
                    self.things[thing].asked = None;
                    self.things[thing].there = matches!(response, Response::Created { .. });
                }
                (Requester::Watcher(thing), response) if self.things[thing].watch == Some(ticket) => {
                    let thing = &mut self.things[thing];
                    thing.watch = None;
                    if let Response::Family { version, entries } = response {
                        (thing.version, thing.known) = (version, entries);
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
    let (prepare, evaluate) = (plan(1), plan(1));
    let models = (0..3).map(|_| ModelSpec { kind: "kind".into(), params: Params::default(), plan: plan(3) });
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
    let things = [Body::Dataset(dataset())].into_iter().chain(trainings.map(Body::Training));
    let mut client = Client { things: things.map(SimResource::new).collect() };
    world.blobs.extend(dataset().chunks.iter().map(|chunk| (chunk.digest, Duration::ZERO)));
    for step in 0..STORM {
        client.act(&mut world);
        if world.rng.one_in(60) {
            client.meddle(&mut world);
        }
        world.step();
        client.hear(&mut world);
        if step % 50 == 0 {
            world.history.check_references(&world.node, world.all_blobs.iter().copied());
        }
    }
    world.faults = FaultRates::none();
    world.reconnect();
    client.hear(&mut world);
    (1..client.things.len()).for_each(|thing| client.things[thing].there = false);
    let want: Vec<_> = specs.iter().map(reference::training).collect();
    let finished = |world: &World| {
        let job = |id: &Digest, want: &Job| {
            body(world, id).and_then(Body::as_job).is_some_and(|job| job.progress == want.progress)
        };
        want.iter().all(|jobs| jobs.iter().all(|(id, want)| job(id, want)))
    };
    settle(&mut world, &mut client, finished);
    for (id, want) in want.iter().flatten() {
        assert_eq!(body(&world, id), Some(&Body::Job(want.clone())), "the result of the for-loop");
    }

    // A prediction with the first model: a job without a fold.
    let model = want[0][&specs[0].model_id(specs[0].id(), 0)].result().expect("it is finished");
    let work = Work::Predict { model, dataset: dataset().id() };
    let plan = Plan { rounds: 1, units: 1 + world.rng.below(5) as u32, fold: false };
    let predict = JobSpec { parent: None, role: "predict".into(), work, plan };
    client.things.push(SimResource::new(Body::Job(Job::new(predict.clone()))));
    let want = Job { progress: reference::job(&predict), ..Job::new(predict.clone()) };
    settle(&mut world, &mut client, |world| body(world, &predict.id()) == Some(&Body::Job(want.clone())));

    world.history.check_references(&world.node, world.all_blobs.iter().copied());
    for thing in &client.things {
        let known = thing.known.first().expect("every watcher has heard of it");
        assert_eq!(Some(&known.record), world.node.record(&known.id), "no watcher missed the last change");
        for entry in &thing.known {
            assert_eq!(
                Some(&entry.record),
                world.node.record(&entry.id),
                "no watcher missed the last change"
            );
        }
    }
    world.history.granted
}

/// Without faults everything comes to its end: all is done, durable and told.
fn settle(world: &mut World, client: &mut Client, finished: impl Fn(&World) -> bool) {
    for step in 0..CALM {
        client.act(world);
        world.step();
        client.hear(world);
        let told = |thing: &SimResource| thing.there && thing.watch.is_some();
        if step % 16 == 0 && world.is_idle() && finished(world) && client.things.iter().all(told) {
            return;
        }
    }
    panic!("it does not come to an end");
}

fn body<'a>(world: &'a World, id: &Digest) -> Option<&'a Body> {
    world.node.record(id)?.body.as_ref()
}

/// Runs every `of`th seed from `first` on.
fn seeds(first: u64, of: u64) {
    let number = |name| env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    if let Some(seed) = number("DML_SEED") {
        run(seed);
        return;
    }
    let seeds = number("DML_SEEDS").unwrap_or(400);
    for seed in (first..seeds).step_by(of as usize) {
        if let Err(failure) = panic::catch_unwind(|| run(seed)) {
            let replay = format!("DML_SEED={seed} cargo test -p dml-core --test simulation");
            let why = failure.downcast_ref::<String>().cloned();
            let why = why.or(failure.downcast_ref::<&str>().map(ToString::to_string)).unwrap_or_default();
            panic!("seed {seed} failed: {why}\nreplay it with: {replay}");
        }
    }
}

#[test]
fn every_job_ends_as_in_the_for_loop() {
    seeds(0, 2);
}

#[test]
fn every_job_ends_as_in_the_for_loop_for_odd_seeds() {
    seeds(1, 2);
}

#[test]
fn a_seed_says_all() {
    assert_eq!(run(7), run(7));
}

#[test]
fn without_faults_each_piece_is_done_once() {
    let spec = training(&mut SeededRng::new(3), 3);
    let mut world = World::new(SeededRng::new(3));
    world.faults = FaultRates::none();
    world.blobs.extend(dataset().chunks.iter().map(|chunk| (chunk.digest, Duration::ZERO)));
    let training = Body::Training(Training { spec: spec.clone(), priority: 0, stops: 0 });
    let mut client = Client { things: [Body::Dataset(dataset()), training].map(SimResource::new).into() };
    let want = reference::training(&spec);
    settle(&mut world, &mut client, |world| {
        want.iter().all(|(id, want)| body(world, id) == Some(&Body::Job(want.clone())))
    });
    // A round has its units and a fold; of one unit, they are one piece. A job may end before its last round.
    let most: u32 = want
        .values()
        .map(|job| job.spec.plan)
        .map(|plan| plan.rounds * (plan.units + u32::from(plan.units > 1)))
        .sum();
    assert!(world.history.granted <= u64::from(most), "{} pieces instead of {most}", world.history.granted);
}
