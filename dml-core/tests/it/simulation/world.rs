//! A db node with its disk, network and workers, all driven by one seed and a simulated clock.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    time::Duration,
};

use dml_core::{
    Digest, Member, Node, NodeId, Record,
    lease::WorkUnit,
    node::{
        Assignment, Authority, Claim, Effect, Event, Report, Request, Response, Settings, Ticket, WorkOutcome,
    },
    rng,
};

use crate::simulation::{history::NodeHistory, reference};

/// A sequential random number generator.
pub(crate) struct SeededRng {
    seed: u64,
    draws: u64,
}

impl SeededRng {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, draws: 0 }
    }

    /// Returns an integer in `0..n`.
    pub(crate) fn below(&mut self, n: usize) -> usize {
        self.draws += 1;
        rng::below(self.seed, self.draws, n as u64) as usize
    }

    /// Returns `true` with probability 1/`n`.
    pub(crate) fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }
}

/// The sender and purpose of a request.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Requester {
    Claim(u64),
    Report(u64, Ticket),
    Renewal,
    /// The client, with the index of the resource.
    Client(usize),
    Watcher(usize),
}

/// A message in transit.
enum InFlightMessage {
    Request(Ticket, Box<Request>),
    Response(Ticket, Response),
}

/// A simulated worker, which has no durable state.
struct Worker {
    name: u64,
    slots: u32,
    claiming: bool,
    work: Vec<AssignedUnit>,
    renewed: Duration,
}

/// A work unit that a worker holds. `id` is local to the simulation.
struct AssignedUnit {
    id: Ticket,
    assignment: Assignment,
    reported: bool,
}

/// Fault rates, chosen per seed. Each fault occurs once in that many opportunities, and `usize::MAX` disables it.
#[derive(Clone, Copy)]
pub(crate) struct FaultRates {
    pub(crate) loss: usize,
    pub(crate) duplicate: usize,
    pub(crate) kill: usize,
    pub(crate) leave: usize,
    pub(crate) restart: usize,
    pub(crate) stall: usize,
    pub(crate) release: usize,
}

impl FaultRates {
    pub(crate) fn random(rng: &mut SeededRng) -> Self {
        let mut rate = |base: usize| if rng.one_in(3) { usize::MAX } else { base + rng.below(base * 4) };
        Self {
            loss: rate(8),
            duplicate: rate(8),
            kill: rate(60),
            leave: rate(80),
            restart: rate(60),
            stall: rate(60),
            release: rate(8),
        }
    }

    pub(crate) fn none() -> Self {
        let never = usize::MAX;
        Self {
            loss: never,
            duplicate: never,
            kill: never,
            leave: never,
            restart: never,
            stall: never,
            release: never,
        }
    }
}

/// Records to write, with `None` for a removal.
type Changes = Vec<(Digest, Option<Record>)>;

/// Time after which a request is abandoned.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Grace period during which a recently stored blob is not removed, because a record is about to reference it.
const PUT_GRACE: Duration = Duration::from_secs(30);

pub(crate) struct World {
    pub(crate) rng: SeededRng,
    pub(crate) node: Node,
    pub(crate) now: Duration,
    pub(crate) disk: BTreeMap<Digest, Record>,
    pub(crate) faults: FaultRates,
    pub(crate) history: NodeHistory,
    /// Responses that the client and the watchers have yet to process.
    pub(crate) responses: Vec<(Requester, Ticket, Response)>,
    pub(crate) blobs: BTreeMap<Digest, Duration>,
    /// All blobs that workers have ever stored.
    pub(crate) all_blobs: BTreeSet<Digest>,
    settings: Settings,
    generation: u32,
    writes: VecDeque<(u64, Changes)>,
    in_flight: Vec<InFlightMessage>,
    outstanding: BTreeMap<Ticket, (Requester, Duration)>,
    tickets: u64,
    workers: Vec<Worker>,
}

impl World {
    pub(crate) fn new(mut rng: SeededRng) -> Self {
        let settings = Settings::default();
        let faults = FaultRates::random(&mut rng);
        let workers = 1 + rng.below(4);
        let mut world = Self {
            node: Node::new(settings.clone(), me(1), []),
            history: NodeHistory::new(settings.lease),
            now: Duration::ZERO,
            disk: BTreeMap::new(),
            responses: Vec::new(),
            blobs: BTreeMap::new(),
            all_blobs: BTreeSet::new(),
            generation: 1,
            writes: VecDeque::new(),
            in_flight: Vec::new(),
            outstanding: BTreeMap::new(),
            tickets: 0,
            workers: Vec::new(),
            rng,
            faults,
            settings,
        };
        (0..workers).for_each(|_| world.start_worker());
        world
    }

    /// Performs one random step.
    pub(crate) fn step(&mut self) {
        self.inject_faults();
        match self.rng.below(10) {
            0..4 => self.deliver(),
            4..6 => self.write(),
            6..9 => self.work(),
            _ => {
                let time = Duration::from_millis(1 + self.rng.below(3000) as u64);
                self.advance(time);
            }
        }
    }

    /// Returns `true` if no message, write or work unit is pending.
    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
            && self.writes.is_empty()
            && self.workers.iter().all(|worker| worker.work.is_empty())
    }

    fn inject_faults(&mut self) {
        let FaultRates { kill, leave, restart, stall, .. } = self.faults;
        if self.rng.one_in(kill) {
            let worker = self.rng.below(self.workers.len());
            self.workers.remove(worker);
            self.start_worker();
        }
        if self.rng.one_in(leave) {
            let worker = self.rng.below(self.workers.len());
            let worker = self.workers.remove(worker).name;
            self.history.on_worker_left(worker);
            self.deliver_request(
                Requester::Renewal,
                Request::Leave { worker: worker.to_string(), dead: false },
            );
            self.start_worker();
        }
        // Restart before a work unit is abandoned for losing too many leases. This resets the in-memory counts.
        if self.rng.one_in(restart) || self.history.is_near_lost_lease_limit() {
            self.restart();
        }
        if self.rng.one_in(stall) {
            let time = Duration::from_secs(15 + self.rng.below(15) as u64);
            self.advance(time);
        }
    }

    fn start_worker(&mut self) {
        self.tickets += 1;
        let slots = 1 + self.rng.below(3) as u32;
        let worker =
            Worker { name: self.tickets, slots, claiming: false, work: Vec::new(), renewed: self.now };
        self.workers.push(worker);
    }

    /// Crashes and restarts the node. A prefix of the pending writes reaches the disk, and all connections break.
    fn restart(&mut self) {
        let kept = self.rng.below(self.writes.len() + 1);
        for (_, records) in std::mem::take(&mut self.writes).into_iter().take(kept) {
            apply(&mut self.disk, records);
        }
        self.in_flight.clear();
        self.reconnect();
        self.generation += 1;
        self.node = Node::new(self.settings.clone(), me(self.generation), self.disk.clone());
        self.history.on_restart(&self.disk);
    }

    /// Abandons all outstanding requests, so that their senders retry.
    pub(crate) fn reconnect(&mut self) {
        for (ticket, (requester, _)) in std::mem::take(&mut self.outstanding) {
            self.abandon_request(ticket, requester);
        }
    }

    /// Sends a request into the network.
    pub(crate) fn send_request(&mut self, requester: Requester, request: Request) -> Ticket {
        self.tickets += 1;
        self.outstanding.insert(self.tickets, (requester, self.now));
        if !self.rng.one_in(self.faults.loss) {
            if self.rng.one_in(self.faults.duplicate) {
                // The duplicate gets its own ticket, which no sender waits for.
                self.in_flight.push(InFlightMessage::Request(self.tickets + 1, Box::new(request.clone())));
            }
            self.in_flight.push(InFlightMessage::Request(self.tickets, Box::new(request)));
        }
        self.tickets += 1;
        self.tickets - 1
    }

    /// Delivers a request immediately, bypassing the network.
    pub(crate) fn deliver_request(&mut self, requester: Requester, request: Request) -> Ticket {
        self.tickets += 1;
        let ticket = self.tickets;
        self.outstanding.insert(ticket, (requester, self.now));
        self.handle(Event::Request {
            ticket,
            request,
            authority: Authority::Cluster,
            time_ms: self.now.as_millis() as u64,
        });
        ticket
    }

    fn deliver(&mut self) {
        if self.in_flight.is_empty() {
            return;
        }
        let at = self.rng.below(self.in_flight.len());
        match self.in_flight.swap_remove(at) {
            InFlightMessage::Request(ticket, request) => {
                if let Request::Report(Report {
                    outcome: WorkOutcome::Partial(blob) | WorkOutcome::State { state: blob, .. },
                    ..
                }) = &*request
                    && !self.blobs.contains_key(blob)
                {
                    // The runtime would reject the report until the blob is uploaded.
                    return;
                }
                self.handle(Event::Request {
                    ticket,
                    request: *request,
                    authority: Authority::Cluster,
                    time_ms: self.now.as_millis() as u64,
                });
            }
            InFlightMessage::Response(ticket, response) => match self.outstanding.remove(&ticket) {
                Some((requester, _)) => self.on_response(requester, ticket, response),
                None => self.on_orphaned_response(response),
            },
        }
    }

    /// Handles a response that has no receiver. Half of the time, the runtime detects this and releases the work.
    fn on_orphaned_response(&mut self, response: Response) {
        if let Response::Work(work) = response
            && self.rng.one_in(2)
        {
            for Assignment { lease, .. } in work {
                let request = Request::report(lease, WorkOutcome::Released { pause_ms: 0 });
                self.handle(Event::Request { ticket: 0, request, authority: Authority::Cluster, time_ms: 0 });
            }
        }
    }

    fn on_response(&mut self, requester: Requester, ticket: Ticket, response: Response) {
        match (requester, response) {
            (Requester::Claim(name), response) => {
                let Some(worker) = self.workers.iter_mut().find(|worker| worker.name == name) else {
                    return self.on_orphaned_response(response);
                };
                worker.claiming = false;
                let Response::Work(work) = response else {
                    panic!("expected work in response to a claim: {response:?}")
                };
                for assignment in work {
                    self.tickets += 1;
                    worker.work.push(AssignedUnit { id: self.tickets, assignment, reported: false });
                }
                assert!(
                    worker.work.len() <= worker.slots as usize,
                    "a worker must not get more work than it claimed"
                );
            }
            (Requester::Report(name, unit), _) => {
                if let Some(worker) = self.workers.iter_mut().find(|worker| worker.name == name) {
                    worker.work.retain(|other| other.id != unit);
                }
            }
            (Requester::Renewal, _) => {}
            (Requester::Client(_) | Requester::Watcher(_), response) => {
                self.responses.push((requester, ticket, response))
            }
        }
    }

    fn abandon_request(&mut self, ticket: Ticket, requester: Requester) {
        let worker = |name| move |worker: &&mut Worker| worker.name == name;
        match requester {
            Requester::Claim(name) => {
                self.workers
                    .iter_mut()
                    .find(worker(name))
                    .into_iter()
                    .for_each(|worker| worker.claiming = false);
            }
            Requester::Report(name, id) => {
                let units = self
                    .workers
                    .iter_mut()
                    .find(worker(name))
                    .into_iter()
                    .flat_map(|worker| &mut worker.work);
                units.filter(|unit| unit.id == id).for_each(|unit| unit.reported = false);
            }
            Requester::Renewal => {}
            Requester::Client(_) | Requester::Watcher(_) => {
                self.responses.push((requester, ticket, Response::Done))
            }
        }
    }

    /// Makes the oldest pending write durable.
    fn write(&mut self) {
        if let Some((write, records)) = self.writes.pop_front() {
            apply(&mut self.disk, records);
            self.handle(Event::Persisted(write));
        }
    }

    /// Makes a random worker claim work, or compute and report a result.
    fn work(&mut self) {
        let w = self.rng.below(self.workers.len());
        let worker = &mut self.workers[w];
        let free = worker.slots - worker.work.len() as u32;
        if free > 0 && !worker.claiming {
            worker.claiming = true;
            let name = worker.name;
            let wait_ms = 1000 * self.rng.below(25) as u64;
            let worker = self.workers[w].name.to_string();
            let capacity = self.workers[w].slots;
            let claim = Claim { slots: free, wait_ms, ..Claim::new(worker, capacity) };
            self.send_request(Requester::Claim(name), Request::Claim(claim));
        } else if let Some(unit) = worker.work.iter_mut().find(|unit| !unit.reported) {
            unit.reported = true;
            let requester = Requester::Report(worker.name, unit.id);
            let lease = unit.assignment.lease;
            let outcome = if self.rng.one_in(self.faults.release) {
                WorkOutcome::Released { pause_ms: 1000 * self.rng.below(3) as u64 }
            } else {
                compute(&unit.assignment)
            };
            if let WorkOutcome::Partial(blob) | WorkOutcome::State { state: blob, .. } = &outcome {
                self.blobs.insert(*blob, self.now);
                self.all_blobs.insert(*blob);
            }
            self.send_request(requester, Request::report(lease, outcome));
        }
    }

    /// Advances the clock, then handles request timeouts, lease renewals and the node's deadline.
    pub(crate) fn advance(&mut self, time: Duration) {
        self.now += time;
        let late: Vec<Ticket> = self
            .outstanding
            .iter()
            .filter(|(_, (_, at))| *at + REQUEST_TIMEOUT < self.now)
            .map(|(ticket, _)| *ticket)
            .collect();
        for ticket in late {
            let (requester, _) = self.outstanding.remove(&ticket).expect("the ticket is outstanding");
            if self.rng.one_in(2) {
                self.handle(Event::Gone(ticket));
            }
            self.abandon_request(ticket, requester);
        }
        for w in 0..self.workers.len() {
            let worker = &mut self.workers[w];
            if worker.renewed + self.settings.lease / 2 <= self.now && !worker.work.is_empty() {
                worker.renewed = self.now;
                let leases = worker.work.iter().map(|unit| unit.assignment.lease).collect();
                let worker = worker.name.to_string();
                self.send_request(Requester::Renewal, Request::Renew { worker, leases, resources: None });
            }
        }
        if self.node.deadline(self.now).is_some_and(|at| at <= self.now) {
            self.handle(Event::Tick);
        }
    }

    fn handle(&mut self, event: Event) {
        self.history.observe_event(&self.node, self.now, &event);
        for effect in self.node.handle(self.now, event.clone()) {
            self.history.check_effect(&self.node, self.now, &event, &effect);
            match effect {
                Effect::Persist { write, records } => {
                    for (id, record) in &records {
                        self.history.check_monotonic(*id, record.as_ref());
                        let blobs: BTreeSet<Digest> = record
                            .iter()
                            .filter_map(|record| record.body.as_ref())
                            .flat_map(|body| body.blobs())
                            .collect();
                        assert!(
                            blobs.iter().all(|blob| self.blobs.contains_key(blob)),
                            "a record references a missing blob"
                        );
                    }
                    self.writes.push_back((write, records));
                }
                Effect::Reply(ticket, response) => {
                    self.history.check_response(ticket, &response, &self.disk);
                    match self.outstanding.get(&ticket) {
                        Some((Requester::Client(_), _)) => {
                            let (requester, _) =
                                self.outstanding.remove(&ticket).expect("the ticket is outstanding");
                            self.responses.push((requester, ticket, response));
                        }
                        _ if self.rng.one_in(self.faults.loss) => {}
                        _ => self.in_flight.push(InFlightMessage::Response(ticket, response)),
                    }
                }
                Effect::Discard(blobs) => self.discard(blobs),
                Effect::Send { .. } | Effect::Remember(_) => {
                    panic!("a lone node has no peers")
                }
            }
        }
        let deadline = self.node.deadline(self.now);
        assert!(deadline.is_none_or(|at| at > self.now), "a loop that waits for the deadline would spin");
    }

    fn discard(&mut self, blobs: Vec<Digest>) {
        let stored = self
            .disk
            .values()
            .chain(self.writes.iter().flat_map(|(_, records)| records).filter_map(|(_, r)| r.as_ref()));
        let referenced: BTreeSet<Digest> =
            stored.filter_map(|r| r.body.as_ref()).flat_map(|body| body.blobs()).collect();
        for blob in blobs {
            assert!(!referenced.contains(&blob), "a referenced blob was discarded");
            if self.blobs.get(&blob).is_some_and(|put| *put + PUT_GRACE <= self.now) {
                self.blobs.remove(&blob);
            }
        }
    }
}

fn me(generation: u32) -> Member {
    Member { id: NodeId::new(1), address: SocketAddr::from(([10, 0, 0, 1], 7301)), generation }
}

fn apply(disk: &mut BTreeMap<Digest, Record>, changes: Changes) {
    for (id, record) in changes {
        match record {
            Some(record) => disk.insert(id, record),
            None => disk.remove(&id),
        };
    }
}

fn compute(assignment: &Assignment) -> WorkOutcome {
    let Assignment { lease, spec, progress, .. } = assignment;
    let round = progress.round;
    let state = progress.state;
    match lease.slot.piece {
        WorkUnit::Unit(index) => WorkOutcome::Partial(reference::unit(spec, round, index, state)),
        WorkUnit::Fold => {
            let mut partials: Vec<Digest> = progress.units.values().copied().collect();
            if partials.is_empty() && spec.plan.units == 1 {
                partials.push(reference::unit(spec, round, 0, state));
            }
            assert_eq!(partials.len(), spec.plan.units as usize, "a reduce step needs all partial results");
            let (state, finished) = reference::reduce(spec, round, state, &partials);
            WorkOutcome::State { state, finished }
        }
    }
}
