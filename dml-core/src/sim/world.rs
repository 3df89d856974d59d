//! Everything there is, and the one loop that moves it.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, VecDeque},
    string::String,
    vec::Vec,
};
use core::{net::SocketAddr, time::Duration};

use super::{
    Report, Setup,
    client::{SimClient, SimResource},
    convergence::Phase,
    coverage::CoveragePoint,
    detector::Detector,
    fault::Fault,
    fault_injection::{self, Recovery},
    host::Host,
    invariants::{BrokenInvariant, ClusterHistory},
    network::Network,
    requests::{InFlightRequest, RequestResult},
    worker::{SimWorker, WorkerStep},
};
use crate::{
    id::Digest,
    member::NodeId,
    node::{Envelope, Event, Settings, Ticket},
    seeded_rng::SeededRng,
};

/// Something that will happen.
pub(super) enum SimEvent {
    /// A node asked to be called.
    Tick { host: usize, incarnation: u64 },
    /// A node acts on the events that it took in.
    Act { host: usize, incarnation: u64 },
    /// A letter arrives.
    Envelope { from: usize, to: NodeId, letter: Box<Envelope>, again: bool },
    /// The blobs that an event names have come, if they have.
    Fetched { host: usize, incarnation: u64, blobs: Vec<Digest>, from: Option<usize>, event: Box<Event> },
    /// A request arrives.
    Request(Ticket),
    /// An answer arrives.
    Response(Ticket, Box<RequestResult>),
    /// Whoever asked has waited long enough.
    Timeout(Ticket),
    /// A node notices that whoever asked has gone.
    RequesterGone { host: usize, incarnation: u64, ticket: Ticket },
    /// A write and all before it are durable.
    Durable { host: usize, incarnation: u64, write: u64 },
    /// A node looks whether another is there.
    Probe { host: usize, incarnation: u64, at: usize },
    /// A node is told that another is not there, which is wrong.
    FalseDeath { host: usize, incarnation: u64, at: usize },
    /// A node fetches a blob that it lost.
    Refetch { host: usize, incarnation: u64 },
    /// Names are resolved.
    Resolve { host: usize, incarnation: u64 },
    /// Something of a node's failure detector: see [`Detector`].
    Swim { host: usize, incarnation: u64, event: Box<crate::swim::Event> },
    /// The next step of a worker in one of its lives.
    Worker(usize, u64, WorkerStep),
    /// A client does the next thing.
    Client(usize),
    /// Something goes wrong.
    Fault,
    /// A node goes for long, and something that it has is deleted.
    LongOutage,
    /// A fault ends.
    Recover(Recovery),
    /// Time to look how far everything has come.
    CheckProgress,
}

/// All there is.
pub(super) struct World<'a> {
    pub(super) setup: &'a Setup,
    pub(super) settings: Settings,
    pub(super) rng: SeededRng,
    pub(super) now: Duration,
    queue: BTreeMap<(Duration, u64), SimEvent>,
    pushed: u64,
    /// Events that nodes took in.
    pub(super) events: u64,
    pub(super) hosts: Vec<Host>,
    /// The machine behind each name that a node ever had.
    pub(super) ids: BTreeMap<NodeId, usize>,
    pub(super) network: Network,
    pub(super) detector: Detector,
    pub(super) workers: Vec<SimWorker>,
    pub(super) clients: Vec<SimClient>,
    pub(super) resources: Vec<SimResource>,
    pub(super) requests: BTreeMap<Ticket, InFlightRequest>,
    names: u64,
    /// Kinds of faults that are injected.
    pub(super) enabled_faults: Vec<Fault>,
    /// Milliseconds between two of them.
    pub(super) fault_interval_ms: u64,
    /// Whether the fetch of a blob may fail: once in so many times.
    pub(super) fetch_failure_rate: u32,
    pub(super) faults_active: bool,
    /// Whether the work after the storm begins when all has been calm for a while.
    pub(super) wait_for_stability: bool,
    /// What nobody makes again in the storm.
    pub(super) deleted_during_outage: Option<Digest>,
    /// When a copy was sent last.
    pub(super) last_batch_times: [Duration; 4],
    /// Once in so many times a node takes in more events before it acts; never if it is 0.
    pub(super) event_batching_rate: u32,
    pub(super) stage: Phase,
    /// When the stage must be over.
    pub(super) stage_deadline: Duration,
    /// Copies that nobody has confirmed: by sender and number, to whom and of what.
    pub(super) unacked_batches: BTreeMap<(NodeId, u64), (NodeId, Vec<Digest>)>,
    pub(super) faults: BTreeMap<Fault, u64>,
    pub(super) coverage: BTreeMap<CoveragePoint, u64>,
    pub(super) history: ClusterHistory,
    pub(super) violation: Option<BrokenInvariant>,
    /// The last things that happened, if somebody wants to know.
    trail: Option<VecDeque<String>>,
}

/// Where db nodes listen.
const PORT: u16 = 7301;

/// More events than any healthy cluster needs.
const MAX_EVENTS: u64 = 2_000_000;

/// How many of the last things that happened are kept.
const TRAIL: usize = 40;

impl<'a> World<'a> {
    /// The world of a seed, at its beginning.
    pub(super) fn new(seed: u64, setup: &'a Setup, traced: bool) -> Self {
        let mut rng = SeededRng::new(seed);
        let usual = [5, 5, 5, 3, 3, 4, 2, 6, 7, 1];
        let drawn = rng.choose(&usual).unwrap_or(5);
        let count = setup.nodes.unwrap_or(drawn);
        let kinds = setup.faults.clone().unwrap_or_else(|| fault_injection::random_fault_set(&mut rng));
        // 10.0.0.7 to 10.0.0.13: in the order of text another would come first.
        let address = |n: u32| SocketAddr::from(([10, 0, 0, 7 + n as u8], PORT));
        let hosts: Vec<Host> = (0..count).map(|n| Host::new(&mut rng, address(n))).collect();
        let ids = hosts.iter().enumerate().map(|(n, host)| (host.me.id, n)).collect();
        let mut world = Self {
            setup,
            settings: Settings { expects_others: count > 1, ..setup.settings.clone() },
            network: Network::new(fault_injection::random_rates(&mut rng, &kinds)),
            now: Duration::ZERO,
            queue: BTreeMap::new(),
            pushed: 0,
            events: 0,
            hosts,
            ids,
            detector: Detector::default(),
            workers: Vec::new(),
            clients: Vec::new(),
            resources: Vec::new(),
            requests: BTreeMap::new(),
            names: 1 << 40,
            fault_interval_ms: 4_000 + rng.below(8_000) as u64,
            fetch_failure_rate: if kinds.contains(&Fault::FetchFails) { 4 + rng.below(20) as u32 } else { 0 },
            enabled_faults: kinds,
            faults_active: true,
            wait_for_stability: rng.one_in(3),
            deleted_during_outage: None,
            last_batch_times: [Duration::ZERO; 4],
            event_batching_rate: if rng.one_in(2) { 1 + rng.below(8) as u32 } else { 0 },
            stage: Phase::Faults,
            stage_deadline: Duration::MAX,
            unacked_batches: BTreeMap::new(),
            faults: BTreeMap::new(),
            coverage: BTreeMap::new(),
            history: ClusterHistory::default(),
            violation: None,
            trail: traced.then(VecDeque::new),
            rng,
        };
        world.begin();
        world
    }

    fn begin(&mut self) {
        self.detector = Detector::random(&mut self.rng, self.setup);
        for host in 0..self.hosts.len() {
            if self.enabled_faults.contains(&Fault::ClockDrift) {
                let ppm = self.rng.below(60_000) as i64 - 30_000;
                self.hosts[host].set_drift(ppm);
                self.record_fault(Fault::ClockDrift);
            }
            if self.enabled_faults.contains(&Fault::ClockOffset) {
                self.hosts[host].clock.wall_offset_ms = self.rng.below(7_200_000) as i64 - 3_600_000;
                self.record_fault(Fault::ClockOffset);
            }
            let start = self.rng.millis_between(0, 3_000);
            self.schedule_in(start, SimEvent::Recover(Recovery::Start(host)));
        }
        self.generate_workload();
        (0..self.setup.workers).for_each(|_| self.start_worker());
        for client in 0..self.clients.len() {
            let first = self.rng.millis_between(1_000, 5_000);
            self.schedule_in(first, SimEvent::Client(client));
        }
        self.schedule_in(Duration::from_secs(10), SimEvent::Fault);
        if self.rng.one_in(2) {
            let part = self.setup.storm / 8 * (2 + self.rng.below(3) as u32);
            self.schedule_in(part, SimEvent::LongOutage);
        }
        self.schedule_in(self.setup.storm, SimEvent::CheckProgress);
    }

    /// A name that nothing else has.
    pub(super) fn next_id(&mut self) -> u64 {
        self.names += 1;
        self.names
    }

    /// Something will happen after this time.
    pub(super) fn schedule_in(&mut self, after: Duration, what: SimEvent) {
        self.schedule_at(self.now + after, what);
    }

    /// Something will happen at this time.
    pub(super) fn schedule_at(&mut self, time: Duration, what: SimEvent) {
        self.pushed += 1;
        self.queue.insert((time.max(self.now), self.pushed), what);
    }

    /// A hard case came up.
    pub(super) fn cover(&mut self, case: CoveragePoint) {
        *self.coverage.entry(case).or_default() += 1;
    }

    /// Writes down what happened, if somebody wants to know.
    pub(super) fn trace(&mut self, what: impl FnOnce() -> String) {
        if self.trail.is_none() && self.setup.trace.is_none() {
            return;
        }
        let line = alloc::format!("{:>10.3} s  {}", self.now.as_secs_f64(), what());
        if let Some(trace) = self.setup.trace {
            trace(&line);
        }
        if let Some(trail) = &mut self.trail {
            trail.truncate(TRAIL - 1);
            trail.push_front(line);
        }
    }

    /// An invariant is broken: nothing goes on.
    pub(super) fn violate(&mut self, invariant: super::Invariant, what: impl FnOnce() -> String) {
        if self.violation.is_none() {
            let what = what();
            self.trace(|| alloc::format!("{} is broken: {what}", invariant.name()));
            self.violation = Some(BrokenInvariant { invariant, detail: what });
        }
    }

    /// What was seen.
    pub(super) fn report(self, seed: u64) -> Report {
        Report {
            seed,
            nodes: self.hosts.len(),
            events: self.events,
            time: self.now,
            pieces: self.history.granted,
            faults: self.faults,
            sometimes: self.coverage,
        }
    }

    /// The last things that happened, in order.
    pub(super) fn recent_trace(&self) -> Vec<String> {
        self.trail.iter().flatten().rev().cloned().collect()
    }

    /// Runs until all is done, or an invariant is broken.
    pub(super) fn run(&mut self) {
        while self.violation.is_none() && self.stage != Phase::Done {
            let Some(((time, _), what)) = self.queue.pop_first() else {
                return self.violate(super::Invariant::Liveness, || "nothing is left to happen".into());
            };
            self.now = time;
            self.happen(what);
            if self.events > MAX_EVENTS {
                return self.violate(super::Invariant::Watchdog, || "there are too many events".into());
            }
        }
    }

    fn happen(&mut self, what: SimEvent) {
        match what {
            SimEvent::Tick { host, incarnation } => self.tick(host, incarnation),
            SimEvent::Act { host, incarnation } if self.hosts[host].incarnation == incarnation => {
                self.act(host)
            }
            SimEvent::Act { .. } => {}
            SimEvent::Envelope { from, to, letter, again } => self.on_envelope(from, to, letter, again),
            SimEvent::Fetched { host, incarnation, blobs, from, event } => {
                self.on_blobs_fetched(host, incarnation, &blobs, from, event)
            }
            SimEvent::Request(ticket) => self.on_request(ticket),
            SimEvent::Response(ticket, heard) => self.on_response(ticket, *heard),
            SimEvent::Timeout(ticket) => self.on_timeout(ticket),
            SimEvent::RequesterGone { host, incarnation, ticket } => {
                self.deliver(host, incarnation, Event::Gone(ticket).into(), None, true)
            }
            SimEvent::Durable { host, incarnation, write } => self.on_write_durable(host, incarnation, write),
            SimEvent::Probe { host, incarnation, at } => self.probe(host, incarnation, at),
            SimEvent::FalseDeath { host, incarnation, at } => self.declare_dead(host, incarnation, at),
            SimEvent::Refetch { host, incarnation } => self.refetch(host, incarnation),
            SimEvent::Resolve { host, incarnation } => self.resolve(host, incarnation),
            SimEvent::Swim { host, incarnation, event } => self.on_swim_event(host, incarnation, *event),
            SimEvent::Worker(worker, incarnation, step) => self.step_worker(worker, incarnation, step),
            SimEvent::Client(client) => self.step_client(client),
            SimEvent::Fault if self.faults_active => self.next_fault(),
            SimEvent::Fault => {}
            SimEvent::LongOutage => self.start_long_outage(),
            SimEvent::Recover(mend) => self.recover(mend),
            SimEvent::CheckProgress => self.check_progress(),
        }
    }
}
