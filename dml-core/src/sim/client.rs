//! Simulated clients, which create, name, edit, watch, cancel, delete and re-create resources. A client fails over to the
//! next db node if its node does not respond.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use super::{
    convergence::Phase,
    copies::Copies,
    fault::Fault,
    network::Endpoint,
    reads::REUSED_NAME,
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
    recipe::{ENSEMBLE, Effort, Race, Recipe},
    record::{Annotation, Body, RecordKind},
    seeded_rng::SeededRng,
    study::{Space, Strategy, Study, StudySpec},
    training::{ModelSpec, Training, TrainingSpec, Validation},
};

/// A resource that clients may create, with its expected results.
pub(super) struct SimResource {
    pub(super) id: Digest,
    pub(super) body: Body,
    pub(super) name: String,
    /// The reference run of each of its jobs. A prediction is its own job.
    pub(super) jobs: Vec<(Digest, ReferenceRun)>,
    /// `true` if the resource must exist at the end of the run.
    pub(super) wanted: bool,
}

/// A client's current operation. Each client runs one at a time.
pub(super) struct ClientOperation {
    request: Request,
    uploads: Vec<Digest>,
    attempts: u32,
}

/// A simulated client.
pub(super) struct SimClient {
    host: usize,
    operation: Option<ClientOperation>,
    ticket: Option<Ticket>,
    watched_version: u64,
}

/// Number of clients, apart from the one that uploads [`Copies`].
const CLIENTS: usize = 2;

/// Maximum number of new datasets that take over [`REUSED_NAME`].
const MAX_UPLOADS: usize = 8;

/// Maximum number of attempts per operation during the fault phase.
const MAX_ATTEMPTS: u32 = 8;

/// Response timeout, in addition to the time for which the request itself may wait.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

impl World<'_> {
    /// Generates the clients and the resources that they operate on.
    pub(super) fn generate_workload(&mut self, seed: u64) {
        let client = |_| SimClient { host: 0, operation: None, ticket: None, watched_version: 0 };
        self.clients = (0..CLIENTS).map(client).collect();
        let tables = 1 + self.rng.below(2);
        for n in 0..tables {
            let body = Body::Dataset(dataset(&mut self.rng));
            self.add_resource(body, format!("table-{n}"), Vec::new());
        }
        for n in 0..1 + self.rng.below(3) {
            let table = self.resources[self.rng.below(tables)].id;
            let spec = training(&mut self.rng, table);
            let model_id = spec.model_id(spec.id(), 0);
            let training = Training { spec, priority: self.rng.below(2) as i32, stops: 0 };
            let jobs = reference::jobs_of(training.spec.id(), Parent::Training(&training));
            let model = jobs
                .iter()
                .find(|(id, _)| *id == model_id)
                .and_then(|(_, reference_run)| reference_run.final_progress().state);
            self.add_resource(Body::Training(training), format!("training-{n}"), jobs);
            if let Some(model) = model.filter(|_| n == 0) {
                let plan = Plan { rounds: 1, units: 1 + self.rng.below(4) as u32, fold: false };
                let work = Work::Predict { model, dataset: table };
                let spec = JobSpec { parent: None, role: "predict".into(), work, plan };
                let jobs = alloc::vec![(spec.id(), ReferenceRun::compute(&spec))];
                self.add_resource(Body::Job(Job::new(spec)), format!("prediction-{n}"), jobs);
            }
        }
        if self.rng.one_in(3) {
            let table = self.resources[self.rng.below(tables)].id;
            let study = study(&mut self.rng, table);
            let jobs = reference::jobs_of(study.spec.id(), Parent::Study(&study));
            self.add_resource(Body::Study(study), "study".into(), jobs);
        }
        if seed % 2 == 1 {
            let table = Body::Dataset(dataset(&mut self.rng));
            self.add_resource(table.clone(), "copy".into(), Vec::new());
            self.copies = Some(Copies::new(table));
            self.clients.push(client(CLIENTS));
        }
    }

    fn add_resource(&mut self, body: Body, name: String, jobs: Vec<(Digest, ReferenceRun)>) {
        let resource = SimResource { id: body.id(), body, name, jobs, wanted: false };
        self.resources.push(resource);
    }

    /// Returns the digests of a dataset's chunks.
    pub(super) fn chunks(&self, dataset: &Digest) -> Vec<Digest> {
        let resource = self.resources.iter().find(|resource| resource.id == *dataset);
        let Some(dataset) = resource.and_then(|resource| resource.body.as_dataset()) else {
            return Vec::new();
        };
        dataset.chunks.iter().map(|chunk| chunk.digest).collect()
    }

    /// Starts a client's next operation, or retries its current one.
    pub(super) fn step_client(&mut self, client_index: usize) {
        if self.clients[client_index].ticket.is_some() {
            return;
        }
        if self.clients[client_index].operation.is_none() {
            self.clients[client_index].operation = match self.phase {
                Phase::Faults => Some(self.random_operation(client_index)),
                Phase::Converging | Phase::Idle | Phase::Done => None,
                Phase::Finishing => self.next_final_operation(client_index),
            };
        }
        let Some(operation) = &mut self.clients[client_index].operation else {
            return self.schedule_in(Duration::from_secs(1), SimEvent::Client(client_index));
        };
        operation.attempts += 1;
        let request = operation.request.clone();
        let uploads = operation.uploads.clone();
        let host = self.clients[client_index].host;
        // The client of the copies stands for users on both sides of a partition.
        if client_index == CLIENTS {
            self.network.move_beside(Endpoint::Client(client_index), Endpoint::Host(host));
        }
        if !uploads.into_iter().all(|blob| self.put_blob(Endpoint::Client(client_index), host, blob)) {
            return self.fail_over_client(client_index);
        }
        let wait = match &request {
            Request::Watch { wait_ms, .. } => Duration::from_millis(*wait_ms),
            Request::Create(_) | Request::Delete { .. } | Request::Cancel { .. } => Duration::from_secs(20),
            Request::Find { .. } | Request::List { .. } | Request::Claim(_) | Request::Renew { .. } => {
                Duration::ZERO
            }
            Request::Report(_)
            | Request::Leave { .. }
            | Request::Redeem { .. }
            | Request::Locate { .. }
            | Request::Route { .. } => Duration::ZERO,
            Request::Users { .. } | Request::Leases { .. } | Request::Workers => Duration::ZERO,
            Request::Bearers { .. } | Request::ListSegments { .. } | Request::Retain { .. } => Duration::ZERO,
        };
        let ticket = self.send_request(
            Requester::Client(client_index),
            Endpoint::Client(client_index),
            host,
            request,
            RESPONSE_TIMEOUT + wait,
        );
        self.clients[client_index].ticket = Some(ticket);
    }

    fn fail_over_client(&mut self, client_index: usize) {
        let hosts = self.hosts.len();
        let client = &mut self.clients[client_index];
        client.host = (client.host + 1) % hosts;
        let exhausted = client.operation.as_ref().is_some_and(|operation| operation.attempts >= MAX_ATTEMPTS);
        if exhausted || self.phase != Phase::Faults {
            client.operation = None;
        }
        let backoff = self.rng.millis_between(300, 2_000);
        self.schedule_in(backoff, SimEvent::Client(client_index));
    }

    /// Handles the result of a client's request, which may be a timeout.
    pub(super) fn on_client_response(&mut self, client_index: usize, ticket: Ticket, result: RequestResult) {
        if self.clients[client_index].ticket != Some(ticket) {
            return;
        }
        self.clients[client_index].ticket = None;
        if let (Some(copies), Some(operation), RequestResult::Response(response)) =
            (&mut self.copies, &self.clients[client_index].operation, &result)
        {
            copies.on_response(&operation.request, response);
        }
        let retry = match result {
            RequestResult::NoResponse | RequestResult::BlobsMissing => true,
            RequestResult::Response(Response::Refused(refusal)) => match refusal {
                Refusal::Unreachable { .. } | Refusal::NoAnswer | Refusal::TooFewCopies { .. } => true,
                Refusal::NotFound { .. } | Refusal::Ambiguous { .. } | Refusal::InUse { .. } => false,
                Refusal::NotCancellable
                | Refusal::Denied { .. }
                | Refusal::StaleLease { .. }
                | Refusal::TooManyNames
                | Refusal::TooManyUnits => false,
            },
            RequestResult::Response(Response::Family { version, .. }) => {
                self.clients[client_index].watched_version = version;
                false
            }
            RequestResult::Response(_) => false,
        };
        if retry {
            return self.fail_over_client(client_index);
        }
        self.clients[client_index].operation = None;
        let think_time = if self.phase == Phase::Faults {
            self.rng.millis_between(300, 7_000)
        } else {
            self.rng.millis_between(10, 200)
        };
        self.schedule_in(think_time, SimEvent::Client(client_index));
    }

    /// Disconnects a random client that is waiting for a response. Returns `false` if there is none.
    pub(super) fn disconnect_client(&mut self) -> bool {
        let waiting: Vec<Ticket> = self.clients.iter().filter_map(|client| client.ticket).collect();
        let Some(ticket) = self.rng.choose(&waiting) else { return false };
        self.on_timeout(ticket);
        true
    }

    fn create(&self, resource: &SimResource, name: Option<String>) -> ClientOperation {
        let request = Request::create(resource.body.clone(), name);
        ClientOperation { request, uploads: self.chunks(&resource.id), attempts: 0 }
    }

    /// Returns a random operation for the fault phase.
    fn random_operation(&mut self, client_index: usize) -> ClientOperation {
        if let Some(copies) = self.copies.as_mut().filter(|_| client_index == CLIENTS) {
            let host = self.rng.below(self.hosts.len());
            let side = self.network.partition(Endpoint::Host(host)).map(|(_, side)| side);
            let request = copies.next_request(self.rng.below(2), side);
            self.clients[client_index].host = host;
            return ClientOperation { uploads: request.blobs(), request, attempts: 0 };
        }
        let initial = self.resources.partition_point(|resource| resource.name != REUSED_NAME);
        if self.rng.one_in(6) {
            return self.reused_name_operation(initial);
        }
        let index = self.rng.below(initial - usize::from(self.copies.is_some()));
        let id = self.resources[index].id;
        let kind = self.resources[index].body.kind();
        let is_deleted = self.history.acked.get(&id).is_some_and(|acked| !acked.alive);
        // The resource chosen for a long outage is never re-created: it is deleted (16), then only listed (19).
        let choice = match self.deleted_during_outage == Some(id) {
            true if is_deleted => 19,
            true => 16,
            false => self.rng.below(30),
        };
        let wait_ms = 1_000 * self.rng.below(12) as u64;
        let text = if self.rng.one_in(2) { self.resources[index].name.clone() } else { id.short() };
        let own_name = self.resources[index].name.clone();
        let name = match choice {
            0 | 1 | 16 => Some("copy".into()),
            2..5 => Some(own_name),
            _ => None,
        };
        let mut seen = self.clients[client_index].watched_version;
        if self.rng.one_in(4) {
            seen = 0;
        }
        let request = match choice {
            0..12 => return self.create(&self.resources[index], name),
            12..16 => Request::Watch { id, seen, wait_ms },
            16 | 17 => Request::Delete { id, name },
            18 | 24 => Request::Cancel { id },
            19 => Request::List { kind, after: None, limit: 2, search: None },
            20 => Request::Find { kind, text },
            21 => Request::Find { kind: RecordKind::Model, text },
            22 => Request::Route { id },
            23 => Request::Workers,
            _ => self.edit(index),
        };
        ClientOperation { request, uploads: Vec::new(), attempts: 0 }
    }

    /// Returns a request for a new edit of a resource, or of one of its jobs.
    fn edit(&mut self, index: usize) -> Request {
        self.inject_burst_loss();
        let jobs = self.jobs_of(&self.resources[index].id);
        let job = self.rng.choose(&jobs).filter(|_| self.rng.one_in(2));
        let job = job.and_then(|id| self.hosts.iter().find_map(|host| host.disk.latest(&id)?.body.clone()));
        let edit = Annotation::Edit(format!("{}", self.next_id()));
        Request::annotate(job.unwrap_or_else(|| self.resources[index].body.clone()), edit)
    }

    /// Returns a new upload under [`REUSED_NAME`], a deletion of one, or a lookup. The uploads start at index `first`.
    fn reused_name_operation(&mut self, first: usize) -> ClientOperation {
        let count = self.resources.len() - first;
        let request = match self.rng.below(12) {
            0..4 if count < MAX_UPLOADS => {
                self.inject_burst_loss();
                let body = Body::Dataset(dataset(&mut self.rng));
                self.add_resource(body, REUSED_NAME.into(), Vec::new());
                return self.create(&self.resources[first + count], Some(REUSED_NAME.into()));
            }
            4 if count > 0 => {
                Request::Delete { id: self.resources[first + self.rng.below(count)].id, name: None }
            }
            _ => Request::Find { kind: RecordKind::Dataset, text: REUSED_NAME.into() },
        };
        ClientOperation { request, uploads: Vec::new(), attempts: 0 }
    }

    /// Returns the next operation toward the final state: creates the wanted resources and deletes the others, in
    /// dependency order. Only the first client does this.
    fn next_final_operation(&mut self, client_index: usize) -> Option<ClientOperation> {
        if client_index > 0 {
            return None;
        }
        let create = self
            .resources
            .iter()
            .find(|resource| resource.wanted && !self.is_active(resource) && self.can_create(resource));
        if let Some(resource) = create {
            return Some(self.create(resource, None));
        }
        // Resources are listed after their dependencies, so delete in reverse order.
        let delete = |resource: &&SimResource| {
            !resource.wanted && self.exists(resource) || resource.wanted && self.has_failed(resource)
        };
        let resource = self.resources.iter().rev().find(delete)?;
        Some(ClientOperation {
            request: Request::Delete { id: resource.id, name: None },
            uploads: Vec::new(),
            attempts: 0,
        })
    }

    fn can_create(&self, resource: &SimResource) -> bool {
        let Body::Job(Job { spec: JobSpec { work: Work::Predict { model, .. }, .. }, .. }) = &resource.body
        else {
            return true;
        };
        self.hosts.iter().any(|host| host.node.as_ref().is_some_and(|node| node.refers_to(model)))
    }

    /// Chooses the resources that must exist at the end, including their dependencies: a prediction's training and a
    /// training's dataset.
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
                    // A prediction directly follows its training in the list.
                    needed.push(self.resources[n - 1].id);
                }
            }
        }
    }

    /// Abandons all current client operations.
    pub(super) fn stop_clients(&mut self) {
        for client_index in 0..self.clients.len() {
            let client = &mut self.clients[client_index];
            client.operation = None;
            if client.ticket.take().is_some() {
                self.schedule_in(Duration::from_secs(1), SimEvent::Client(client_index));
            }
        }
    }

    /// Injects a DNS fault at a random host. Returns `true` if this run uses DNS.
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
    let fixed = Recipe::new(Effort::Default).apply(&Params::default());
    let mut spec = StudySpec {
        training: TrainingSpec { models: Vec::new(), ..training(rng, dataset) },
        spaces: alloc::vec![Space { kind: "kind".into(), fixed, dimensions: Default::default() }],
        strategy: Strategy::Random,
        trials: search.rounds * search.units,
        reduction: 1,
        metric: "rmse".into(),
        keep: 1,
        search,
    };
    // Half of the studies have a window, so their units depend on each other.
    if spec.training.seed.is_multiple_of(2) {
        spec.strategy = Strategy::Tpe;
    }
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
        let rounds = 1 + rng.below(rounds) as u32;
        let units = 1 + rng.below(4) as u32;
        Plan { rounds, units, fold: true }
    };
    let prepare = plan(1);
    let evaluate = plan(1);
    let model = |plan| ModelSpec { kind: "kind".into(), params: Params::default(), plan };
    let mut models: Vec<ModelSpec> = [plan(3), plan(3)].into_iter().map(model).collect();
    models.truncate(1 + rng.below(2));
    if rng.one_in(8) {
        // With this many units, progress is persisted as one patch per unit.
        models[0].plan = Plan { rounds: 2, units: 16 + rng.below(4) as u32, fold: true };
    }
    let validation = if rng.one_in(4) { Validation::Folds(2) } else { Validation::Holdout(0.2) };
    let seed = rng.next_u64();
    // A quarter of the trainings draw their effort. Above the fast one, later jobs depend on the results of all models.
    let effort = if seed.is_multiple_of(4) { Effort::ALL[(seed / 4 % 3) as usize] } else { Effort::Fast };
    let race = (effort != Effort::Fast && (seed / 12).is_multiple_of(2)).then(|| Race::new(1, 500));
    let recipe = Recipe { race, ..Recipe::new(effort) };
    if recipe.has_ensemble() {
        models.push(ModelSpec {
            kind: ENSEMBLE.into(),
            params: Params::default(),
            plan: Plan::sequential(1),
        });
    }
    models.iter_mut().for_each(|model| model.params = recipe.apply(&model.params));
    TrainingSpec { problem, models, validation, seed, prepare, evaluate, ensemble: None, metric: None }
}
