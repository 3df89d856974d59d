//! Clients: they upload tables, ask for trainings and predictions, watch, cancel, delete and ask again. A db node that
//! does not answer is replaced by the next.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use super::{
    convergence::Phase,
    fault::Fault,
    network::Endpoint,
    reference::{self, ReferenceRun},
    requests::{RequestResult, Requester},
    world::{SimEvent, World},
};
use crate::{
    dataset::{Chunk, Dataset},
    id::Digest,
    job::{Job, JobSpec, LearningProblem, Plan, Task, Work},
    node::{Refusal, Request, Response, Ticket},
    param::Params,
    parent::Parent,
    record::{Body, RecordKind},
    seeded_rng::SeededRng,
    study::{Strategy, Study, StudySpec},
    training::{ModelSpec, Training, TrainingSpec, Validation},
};

/// Something that clients may want, with all that must come of it.
pub(super) struct SimResource {
    pub(super) id: Digest,
    pub(super) body: Body,
    pub(super) name: String,
    /// Its jobs and how they must go; itself, if it is a prediction.
    pub(super) jobs: Vec<(Digest, ReferenceRun)>,
    /// Whether it is to be there in the end.
    pub(super) wanted: bool,
}

/// What a client does: one thing at a time.
pub(super) struct ClientOperation {
    request: Request,
    uploads: Vec<Digest>,
    tries: u32,
}

/// A client.
pub(super) struct SimClient {
    host: usize,
    doing: Option<ClientOperation>,
    ticket: Option<Ticket>,
    seen: u64,
}

/// How many clients there are.
const CLIENTS: usize = 2;

/// So often a client tries in a storm.
const MAX_TRIES: u32 = 8;

/// How long an answer may take beyond what was asked to wait.
const PATIENCE: Duration = Duration::from_secs(8);

impl World<'_> {
    /// Draws what clients will want.
    pub(super) fn generate_workload(&mut self) {
        let client = |_| SimClient { host: 0, doing: None, ticket: None, seen: 0 };
        self.clients = (0..CLIENTS).map(client).collect();
        let tables = 1 + self.rng.below(2);
        for n in 0..tables {
            let body = Body::Dataset(dataset(&mut self.rng));
            self.wish(body, format!("table-{n}"), Vec::new());
        }
        for n in 0..1 + self.rng.below(3) {
            let table = self.resources[self.rng.below(tables)].id;
            let spec = training(&mut self.rng, table);
            let kept = spec.model_id(spec.id(), 0);
            let training = Training { spec, priority: self.rng.below(2) as i32, stops: 0 };
            let jobs = reference::jobs_of(training.spec.id(), Parent::Training(&training));
            let model =
                jobs.iter().find(|(id, _)| *id == kept).and_then(|(_, course)| course.final_progress().state);
            self.wish(Body::Training(training), format!("training-{n}"), jobs);
            if let Some(model) = model.filter(|_| n == 0) {
                let plan = Plan { rounds: 1, units: 1 + self.rng.below(4) as u32, fold: false };
                let work = Work::Predict { model, dataset: table };
                let spec = JobSpec { parent: None, role: "predict".into(), work, plan };
                let jobs = alloc::vec![(spec.id(), ReferenceRun::compute(&spec))];
                self.wish(Body::Job(Job::new(spec)), format!("prediction-{n}"), jobs);
            }
        }
        if self.rng.one_in(3) {
            let table = self.resources[self.rng.below(tables)].id;
            let study = study(&mut self.rng, table);
            let jobs = reference::jobs_of(study.spec.id(), Parent::Study(&study));
            self.wish(Body::Study(study), "study".into(), jobs);
        }
    }

    fn wish(&mut self, body: Body, name: String, jobs: Vec<(Digest, ReferenceRun)>) {
        let thing = SimResource { id: body.id(), body, name, jobs, wanted: false };
        self.resources.push(thing);
    }

    /// The chunks of a dataset.
    pub(super) fn chunks(&self, dataset: &Digest) -> Vec<Digest> {
        let thing = self.resources.iter().find(|thing| thing.id == *dataset);
        let Some(dataset) = thing.and_then(|thing| thing.body.as_dataset()) else { return Vec::new() };
        dataset.chunks.iter().map(|chunk| chunk.digest).collect()
    }

    /// A client does the next thing, or tries again.
    pub(super) fn step_client(&mut self, c: usize) {
        if self.clients[c].ticket.is_some() {
            return;
        }
        if self.clients[c].doing.is_none() {
            self.clients[c].doing = match self.stage {
                Phase::Faults => Some(self.whim(c)),
                Phase::Converging | Phase::Idle | Phase::Done => None,
                Phase::Finishing => self.duty(c),
            };
        }
        let Some(doing) = &mut self.clients[c].doing else {
            return self.schedule_in(Duration::from_secs(1), SimEvent::Client(c));
        };
        doing.tries += 1;
        let (request, uploads) = (doing.request.clone(), doing.uploads.clone());
        let host = self.clients[c].host;
        if !uploads.into_iter().all(|blob| self.put_blob(Endpoint::Client(c), host, blob)) {
            return self.client_fails(c);
        }
        let wait = match &request {
            Request::Watch { wait_ms, .. } => Duration::from_millis(*wait_ms),
            Request::Create { .. } | Request::Delete { .. } | Request::Cancel { .. } => {
                Duration::from_secs(20)
            }
            Request::Find { .. } | Request::List { .. } | Request::Claim(_) | Request::Renew { .. } => {
                Duration::ZERO
            }
            Request::Report { .. }
            | Request::Leave { .. }
            | Request::Redeem { .. }
            | Request::Locate { .. }
            | Request::Route { .. } => Duration::ZERO,
            Request::Users { .. } | Request::Leases { .. } | Request::Workers => Duration::ZERO,
        };
        let ticket =
            self.send_request(Requester::Client(c), Endpoint::Client(c), host, request, PATIENCE + wait);
        self.clients[c].ticket = Some(ticket);
    }

    fn client_fails(&mut self, c: usize) {
        let hosts = self.hosts.len();
        let client = &mut self.clients[c];
        client.host = (client.host + 1) % hosts;
        let tired = client.doing.as_ref().is_some_and(|doing| doing.tries >= MAX_TRIES);
        if tired || self.stage != Phase::Faults {
            client.doing = None;
        }
        let again = self.rng.millis_between(300, 2_000);
        self.schedule_in(again, SimEvent::Client(c));
    }

    /// A client is answered, or not.
    pub(super) fn on_client_response(&mut self, c: usize, ticket: Ticket, heard: RequestResult) {
        if self.clients[c].ticket != Some(ticket) {
            return;
        }
        self.clients[c].ticket = None;
        let retry = match heard {
            RequestResult::NoResponse | RequestResult::BlobsMissing => true,
            RequestResult::Response(Response::Refused(refusal)) => match refusal {
                Refusal::Unreachable { .. } | Refusal::NoAnswer | Refusal::TooFewCopies { .. } => true,
                Refusal::NotFound { .. } | Refusal::Ambiguous { .. } | Refusal::InUse { .. } => false,
                Refusal::NotCancellable
                | Refusal::StaleLease { .. }
                | Refusal::TooManyNames
                | Refusal::TooManyUnits => false,
            },
            RequestResult::Response(Response::Family { version, .. }) => {
                self.clients[c].seen = version;
                false
            }
            RequestResult::Response(_) => false,
        };
        if retry {
            return self.client_fails(c);
        }
        self.clients[c].doing = None;
        let think = if self.stage == Phase::Faults {
            self.rng.millis_between(300, 7_000)
        } else {
            self.rng.millis_between(10, 200)
        };
        self.schedule_in(think, SimEvent::Client(c));
    }

    /// A client goes away before it is answered.
    pub(super) fn disconnect_client(&mut self) -> bool {
        let waiting: Vec<Ticket> = self.clients.iter().filter_map(|client| client.ticket).collect();
        let Some(ticket) = self.rng.choose(&waiting) else { return false };
        self.on_timeout(ticket);
        true
    }

    fn create(&self, thing: &SimResource, name: Option<String>) -> ClientOperation {
        let request = Request::Create { body: thing.body.clone(), name };
        ClientOperation { request, uploads: self.chunks(&thing.id), tries: 0 }
    }

    /// What a client may come to think of.
    fn whim(&mut self, c: usize) -> ClientOperation {
        let thing = self.rng.below(self.resources.len());
        let id = self.resources[thing].id;
        let kind = self.resources[thing].body.kind();
        let is_dead = self.history.acked.get(&id).is_some_and(|acked| !acked.alive);
        let choice = match self.deleted_during_outage == Some(id) {
            true if is_dead => 19,
            true => 16,
            false => self.rng.below(24),
        };
        let wait_ms = 1_000 * self.rng.below(12) as u64;
        let text = if self.rng.one_in(2) { self.resources[thing].name.clone() } else { id.short() };
        let own = self.resources[thing].name.clone();
        let name = match choice {
            0 | 1 | 16 => Some("copy".into()),
            2..5 => Some(own),
            _ => None,
        };
        let mut seen = self.clients[c].seen;
        if self.rng.one_in(4) {
            seen = 0;
        }
        let request = match choice {
            0..12 => return self.create(&self.resources[thing], name),
            12..16 => Request::Watch { id, seen, wait_ms },
            16 | 17 => Request::Delete { id, name },
            18 => Request::Cancel { id },
            19 => Request::List { kind, after: None, limit: 2, search: None },
            20 => Request::Find { kind, text },
            21 => Request::Find { kind: RecordKind::Model, text },
            22 => Request::Route { id },
            _ => Request::Workers,
        };
        ClientOperation { request, uploads: Vec::new(), tries: 0 }
    }

    /// In the end what is wanted is made, and what is not is deleted, in an order in which that is possible. The first
    /// client sees to that.
    fn duty(&mut self, c: usize) -> Option<ClientOperation> {
        if c > 0 {
            return None;
        }
        let create = self
            .resources
            .iter()
            .find(|thing| thing.wanted && !self.is_active(thing) && self.may_be_made(thing));
        if let Some(thing) = create {
            return Some(self.create(thing, None));
        }
        // Users of a thing come after it.
        let delete = |thing: &&SimResource| {
            !thing.wanted && self.exists(thing) || thing.wanted && self.has_failed(thing)
        };
        let thing = self.resources.iter().rev().find(delete)?;
        Some(ClientOperation {
            request: Request::Delete { id: thing.id, name: None },
            uploads: Vec::new(),
            tries: 0,
        })
    }

    fn may_be_made(&self, thing: &SimResource) -> bool {
        let Body::Job(Job { spec: JobSpec { work: Work::Predict { model, .. }, .. }, .. }) = &thing.body
        else {
            return true;
        };
        self.hosts.iter().any(|host| host.node.as_ref().is_some_and(|node| node.refers_to(model)))
    }

    /// Decides what is wanted in the end: with a prediction its training, with a training its table.
    pub(super) fn choose_final_resources(&mut self) {
        let mut needed: Vec<Digest> = Vec::new();
        for n in (0..self.resources.len()).rev() {
            let id = self.resources[n].id;
            let drawn = !self.rng.one_in(3);
            self.resources[n].wanted = drawn || needed.contains(&id);
            if !self.resources[n].wanted {
                continue;
            }
            match &self.resources[n].body {
                Body::Dataset(_) | Body::Token(_) | Body::Revocation(_) => {}
                body @ (Body::Training(_) | Body::Study(_)) => {
                    needed.extend(Parent::of(body).map(Parent::dataset));
                }
                Body::Job(job) => {
                    needed.push(job.spec.work.dataset());
                    // A prediction stands right after its training.
                    needed.push(self.resources[n - 1].id);
                }
            }
        }
    }

    /// Nobody does anything but what the end demands.
    pub(super) fn stop_clients(&mut self) {
        for c in 0..self.clients.len() {
            let client = &mut self.clients[c];
            client.doing = None;
            if client.ticket.take().is_some() {
                self.schedule_in(Duration::from_secs(1), SimEvent::Client(c));
            }
        }
    }

    /// In some seeds name resolution fails while there are no others to ask.
    pub(super) fn inject_dns_fault(&mut self, fault: Fault) -> bool {
        let hosts = self.hosts.len();
        self.detector.inject_dns_fault(&mut self.rng, hosts, fault)
    }
}

fn dataset(rng: &mut SeededRng) -> Dataset {
    let count = 1 + rng.below(3);
    let chunk = |_| Chunk { digest: Digest::of(&rng.next_u64().to_le_bytes()), rows: 10, bytes: 100 };
    let chunks: Vec<Chunk> = (0..count).map(chunk).collect();
    Dataset { rows: 10 * chunks.len() as u64, columns: Vec::new(), chunks }
}

fn study(rng: &mut SeededRng, dataset: Digest) -> Study {
    let search = Plan { rounds: 1 + rng.below(4) as u32, units: 1 + rng.below(6) as u32, fold: true };
    let spec = StudySpec {
        training: TrainingSpec { models: Vec::new(), ..training(rng, dataset) },
        spaces: Vec::new(),
        strategy: Strategy::Random,
        trials: search.rounds * search.units,
        reduction: 1,
        metric: "rmse".into(),
        keep: 1,
        search,
    };
    Study { spec, priority: rng.below(2) as i32, stops: 0 }
}

fn training(rng: &mut SeededRng, dataset: Digest) -> TrainingSpec {
    let problem = LearningProblem {
        task: Task::Regression,
        dataset,
        target: "y".into(),
        features: alloc::vec!["x".into()],
        group: None,
    };
    let mut plan = |rounds: usize| {
        let (rounds, units) = (1 + rng.below(rounds) as u32, 1 + rng.below(4) as u32);
        Plan { rounds, units, fold: true }
    };
    let (prepare, evaluate) = (plan(1), plan(1));
    let model = |plan| ModelSpec { kind: "kind".into(), params: Params::default(), plan };
    let mut models: Vec<ModelSpec> = [plan(3), plan(3)].into_iter().map(model).collect();
    models.truncate(1 + rng.below(2));
    if rng.one_in(8) {
        // So many units are written down one by one.
        models[0].plan = Plan { rounds: 2, units: 16 + rng.below(4) as u32, fold: true };
    }
    let validation = if rng.one_in(4) { Validation::Folds(2) } else { Validation::Holdout(0.2) };
    TrainingSpec {
        problem,
        models,
        validation,
        seed: rng.next_u64(),
        prepare,
        evaluate,
        ensemble: None,
        metric: None,
    }
}
