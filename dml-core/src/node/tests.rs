//! Fixtures for the state machine tests, and the invariants that must hold between events.

mod addresses;
mod backups;
mod bucket;
mod changes;
mod classes;
mod cluster;
mod deletions;
mod dispatch;
mod growth;
mod guarantees;
mod isolation;
mod load;
mod net;
mod records;
mod replication;
mod retention;
mod revisions;
mod streams;
mod trial_window;
mod wire;

use alloc::{
    format,
    string::{String, ToString},
    vec,
    vec::Vec,
};
use core::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::{
    dataset::{Chunk, Dataset},
    job::{Job, JobSpec, LearningProblem, Plan, Task, Work},
    lease::{Lease, MAX_LOST_LEASES, Slot, WorkUnit},
    param::Params,
    record::RecordKind,
    study::{self, Study, StudySpec},
    swim::Health,
    training::{ModelSpec, Training, TrainingSpec, Validation},
};

/// A node with a clock. Writes become durable in [`TestNode::persist_all`] or [`TestNode::request`].
struct TestNode {
    node: Node,
    now: Duration,
    tickets: Ticket,
}

fn local_member(generation: u32) -> Member {
    let address = core::net::SocketAddr::from(([10, 0, 0, 1], 7301));
    Member { id: NodeId::new(1), address, generation }
}

const SECOND: Duration = Duration::from_secs(1);

impl TestNode {
    fn new() -> Self {
        Self::with([])
    }

    fn with(records: impl IntoIterator<Item = (Digest, Record)>) -> Self {
        Self { node: Node::new(Settings::default(), local_member(1), records), now: SECOND, tickets: 0 }
    }

    /// Sends a request and returns its ticket and the effects.
    fn send(&mut self, request: Request) -> (Ticket, Vec<Effect>) {
        self.tickets += 1;
        let time_ms = self.now.as_millis() as u64;
        let event = Event::Request { ticket: self.tickets, request, authority: Authority::Cluster, time_ms };
        (self.tickets, self.handle(event))
    }

    fn handle(&mut self, event: Event) -> Vec<Effect> {
        let effects = self.node.handle(self.now, event);
        check_invariants(&self.node);
        effects
    }

    /// Completes all writes.
    fn persist_all(&mut self) -> Vec<Effect> {
        self.handle(Event::Persisted(self.node.write_seq))
    }

    /// Sends a request, completes all writes and returns all resulting responses.
    fn responses(&mut self, request: Request) -> Vec<(Ticket, Response)> {
        let (_, mut effects) = self.send(request);
        effects.extend(self.persist_all());
        let as_response = |effect| match effect {
            Effect::Reply(ticket, response) => Some((ticket, response)),
            Effect::Persist { .. } | Effect::Discard(_) | Effect::Send { .. } | Effect::Remember(_) => None,
        };
        effects.into_iter().filter_map(as_response).collect()
    }

    /// Sends a request and returns its response, or `None` if it is still waiting.
    fn request(&mut self, request: Request) -> Option<Response> {
        let responses = self.responses(request);
        responses.into_iter().find(|(ticket, _)| *ticket == self.tickets).map(|(_, response)| response)
    }

    fn refusal(&mut self, request: Request) -> Refusal {
        match self.request(request) {
            Some(Response::Refused(refusal)) => refusal,
            other => panic!("not refused: {other:?}"),
        }
    }

    fn create(&mut self, body: Body, name: &str) -> Digest {
        match self.request(Request::create(body, Some(name.into()))) {
            Some(Response::Created { id, .. }) => id,
            other => panic!("not created: {other:?}"),
        }
    }

    fn claim(&mut self, slots: u32) -> Vec<Assignment> {
        match self.request(claim("w", slots, 0)) {
            Some(Response::Work(work)) => work,
            other => panic!("no work: {other:?}"),
        }
    }

    /// Claims the next work unit and reports its result.
    fn step(&mut self) -> Option<Lease> {
        let lease = self.claim(1).first()?.lease;
        assert_eq!(self.request(success_report(lease)), Some(Response::Done));
        Some(lease)
    }

    fn job(&self, id: Digest) -> &Job {
        self.node.catalog.job(&id).expect("the entry exists")
    }
}

/// Checks the invariants that hold between any two events.
fn check_invariants(node: &Node) {
    let [kept, rebuilt] = node.catalog.indices();
    assert_eq!(kept, rebuilt, "the indices match the records");
    let is_open = |id: &Digest| {
        let Some(job) = node.catalog.job(id) else { return false };
        let wanted = job.spec.parent.is_none_or(|parent| node.catalog.needed_jobs(parent).contains(id));
        wanted && job.is_open()
    };
    let open: BTreeSet<Digest> = node.catalog.ids().filter(is_open).collect();
    assert_eq!(node.scheduler.jobs().collect::<BTreeSet<_>>(), open, "exactly the needed jobs are scheduled");
    assert!(node.leases.jobs().all(|job| open.contains(&job)), "only needed jobs have leases");
    assert!(
        node.versions.keys().all(|id| node.catalog.body(id).is_some()),
        "only live resources have versions"
    );
    let mut unfinished = node.catalog.ids().filter(|id| node.is_unfinished(*id));
    assert!(unfinished.all(|id| node.catalog.has_indexed_dependencies(&id)), "all dependencies are indexed");
    let missing = |training: &Training| {
        crate::training::reconcile(&training.spec, training.spec.id(), |job| node.catalog.job(job))
    };
    let trainings =
        node.catalog.ids().filter_map(|id| node.catalog.training(&id)).filter(|t| !t.is_cancelled());
    assert!(trainings.map(missing).all(|missing| missing.is_empty()), "no child is missing");
}

fn claim(worker: &str, slots: u32, wait_ms: u64) -> Request {
    Request::Claim(Claim { slots, wait_ms, ..Claim::new(worker, 4) })
}

fn watch(id: Digest, seen: u64) -> Request {
    Request::Watch { id, seen, wait_ms: 30_000 }
}

fn report(lease: Lease, outcome: WorkOutcome) -> Request {
    Request::report(lease, outcome)
}

/// Returns a deterministic result for a work unit.
fn result_digest(slot: &Slot) -> Digest {
    Digest::of_value(slot)
}

fn success_report(lease: Lease) -> Request {
    let digest = result_digest(&lease.slot);
    let outcome = match lease.slot.piece {
        WorkUnit::Unit(_) => WorkOutcome::Partial(digest),
        WorkUnit::Fold => WorkOutcome::State { state: digest, finished: false },
    };
    report(lease, outcome)
}

fn sample_dataset(n: u8) -> Dataset {
    let chunks = vec![Chunk { digest: Digest::of(&[n]), rows: 9, bytes: 99 }];
    Dataset { rows: 9, columns: Vec::new(), chunks }
}

const SINGLE_UNIT: Plan = Plan { rounds: 1, units: 1, fold: true };

fn training(models: &[Plan], seed: u64) -> Training {
    let problem = LearningProblem {
        task: Task::Regression,
        dataset: sample_dataset(0).id(),
        target: "y".into(),
        features: vec!["x".into()],
        group: None,
    };
    let params = crate::Recipe::default().apply(&Params::default());
    let model = |plan: &Plan| ModelSpec { kind: "tree".into(), params: params.clone(), plan: *plan };
    let models = models.iter().map(model).collect();
    let validation = Validation::Holdout(0.2);
    let spec = TrainingSpec {
        problem,
        models,
        validation,
        seed,
        prepare: SINGLE_UNIT,
        evaluate: SINGLE_UNIT,
        ensemble: None,
        metric: None,
    };
    Training { spec, priority: 0, stops: 0 }
}

/// Returns the search spaces of a study with the current recipe.
fn spaces() -> Vec<study::Space> {
    let fixed = crate::Recipe::default().apply(&Params::default());
    vec![study::Space { kind: "tree".into(), fixed, dimensions: Default::default() }]
}

/// Returns a dataset and a training on it.
fn dataset_and_training() -> (Body, Body) {
    (
        Body::Dataset(sample_dataset(0)),
        Body::Training(training(&[Plan { rounds: 2, units: 3, fold: true }], 0)),
    )
}

/// Returns a node that holds a dataset and a training with these models, which has not started.
fn node_with_new_training(models: &[Plan]) -> (TestNode, Digest, TrainingSpec) {
    let mut fixture = TestNode::new();
    fixture.create(Body::Dataset(sample_dataset(0)), "table");
    let training = training(models, 0);
    let id = fixture.create(Body::Training(training.clone()), "first");
    (fixture, id, training.spec)
}

/// Like [`node_with_new_training`], after the survey.
fn node_with_training(models: &[Plan]) -> (TestNode, Digest, TrainingSpec) {
    let (mut fixture, id, spec) = node_with_new_training(models);
    fixture.step().expect("the survey");
    (fixture, id, spec)
}

fn prediction(model: Digest, units: u32) -> Body {
    let work = Work::Predict { model, dataset: sample_dataset(0).id() };
    let plan = Plan { rounds: 1, units, fold: false };
    Body::Job(Job::new(JobSpec { parent: None, role: "predict".into(), work, plan }))
}

fn not_found(what: &str, text: impl ToString) -> Refusal {
    Refusal::NotFound { what: what.into(), text: text.to_string() }
}
