//! The simulation's state and event loop.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, VecDeque},
    string::String,
    vec::Vec,
};
use core::{net::SocketAddr, time::Duration};

use super::{
    Report, Setup,
    changes::{ChangeEvent, Operator},
    client::{SimClient, SimResource},
    convergence::Phase,
    copies::Copies,
    coverage::CoveragePoint,
    detector::Detector,
    fault::Fault,
    fault_injection::{self, Recovery},
    host::Host,
    invariants::{BrokenInvariant, ClusterHistory},
    machines::{MachineEvent, Machines},
    network::SimNetwork,
    requests::{InFlightRequest, RequestResult},
    worker::{SimWorker, WorkerStep},
};
use crate::{
    id::Digest,
    member::NodeId,
    node::{Envelope, Event, Settings, Ticket},
    seeded_rng::SeededRng,
};

/// A scheduled event.
pub(super) enum SimEvent {
    /// A node's deadline is reached.
    Tick { host: usize, incarnation: u64 },
    /// A node acts on its ingested events.
    Act { host: usize, incarnation: u64 },
    /// A message from another node arrives.
    Envelope { from: usize, to: NodeId, envelope: Box<Envelope>, is_duplicate: bool },
    /// The attempt to fetch an event's blobs ends.
    Fetched { host: usize, incarnation: u64, blobs: Vec<Digest>, from: Option<usize>, event: Box<Event> },
    /// A request arrives.
    Request(Ticket),
    /// A request arrives without crossing the network, such as the read of an acknowledged change.
    Read { host: usize, incarnation: u64, event: Box<Event> },
    /// A runtime measures whether its disk is slow.
    MeasureDisk(usize),
    /// A response arrives.
    Response(Ticket, Box<RequestResult>),
    /// A request times out.
    Timeout(Ticket),
    /// A node detects that a requester has disconnected.
    RequesterGone { host: usize, incarnation: u64, ticket: Ticket },
    /// A write and all earlier ones become durable.
    Durable { host: usize, incarnation: u64, write: u64 },
    /// A node probes host `at`.
    Probe { host: usize, incarnation: u64, at: usize },
    /// A node is falsely notified that host `at` is dead.
    FalseDeath { host: usize, incarnation: u64, at: usize },
    /// A node fetches the blobs that it lost to corruption.
    Refetch { host: usize, incarnation: u64 },
    /// A node performs a DNS lookup.
    Resolve { host: usize, incarnation: u64 },
    /// An event for a node's SWIM state machine. See [`Detector`].
    Swim { host: usize, incarnation: u64, event: Box<crate::swim::Event> },
    /// The next step of the worker with this index and incarnation.
    Worker(usize, u64, WorkerStep),
    /// The next step of a client.
    Client(usize),
    /// A random fault is injected.
    Fault,
    /// A node goes down for minutes while one of its resources is deleted.
    LongOutage,
    /// A step in changing the cluster.
    Change(ChangeEvent),
    /// A step in the faults of machines.
    Machine(MachineEvent),
    /// A fault ends.
    Recover(Recovery),
    /// The progress of the current phase is checked.
    CheckProgress,
}

/// The complete state of a simulation.
pub(super) struct World<'a> {
    pub(super) setup: &'a Setup,
    pub(super) settings: Settings,
    pub(super) rng: SeededRng,
    pub(super) now: Duration,
    queue: BTreeMap<(Duration, u64), SimEvent>,
    next_sequence: u64,
    /// Number of events that the nodes have processed.
    pub(super) events: u64,
    pub(super) hosts: Vec<Host>,
    /// The host of every node ID that has ever existed.
    pub(super) ids: BTreeMap<NodeId, usize>,
    pub(super) network: SimNetwork,
    pub(super) detector: Detector,
    pub(super) workers: Vec<SimWorker>,
    pub(super) clients: Vec<SimClient>,
    pub(super) resources: Vec<SimResource>,
    /// The history of the last client, in runs with an odd seed.
    pub(super) copies: Option<Copies>,
    pub(super) requests: BTreeMap<Ticket, InFlightRequest>,
    last_id: u64,
    /// The types of fault that are injected.
    pub(super) enabled_faults: Vec<Fault>,
    /// Approximate mean interval between faults, in milliseconds.
    pub(super) fault_interval_ms: u64,
    /// One in this many blob fetches fails. 0 means never.
    pub(super) fetch_failure_rate: u32,
    pub(super) faults_active: bool,
    /// `true` if work after the fault phase starts only once the cluster is stable.
    pub(super) wait_for_stability: bool,
    /// A resource that clients delete and do not re-create during the fault phase.
    pub(super) deleted_during_outage: Option<Digest>,
    /// The send times of the latest replication batches, oldest first.
    pub(super) last_batch_times: [Duration; 4],
    /// After one in this many events, a node waits for more before it acts. 0 means never.
    pub(super) event_batching_rate: u32,
    pub(super) phase: Phase,
    /// The time by which the current phase must end.
    pub(super) phase_deadline: Duration,
    /// Unacknowledged replication batches by sender and batch number, each with its receiver and resources.
    pub(super) unacked_batches: BTreeMap<(NodeId, u64), (NodeId, Vec<Digest>)>,
    pub(super) faults: BTreeMap<Fault, u64>,
    pub(super) coverage: BTreeMap<CoveragePoint, u64>,
    pub(super) history: ClusterHistory,
    pub(super) operator: Operator,
    pub(super) machines: Machines,
    pub(super) violation: Option<BrokenInvariant>,
    /// The latest trace lines, newest first, if tracing is enabled.
    trail: Option<VecDeque<String>>,
}

/// The port on which db nodes listen.
pub(super) const PORT: u16 = 7301;

/// An event limit that no healthy run reaches.
const MAX_EVENTS: u64 = 2_000_000;

/// Number of trace lines kept for a failure report.
const TRACE_LEN: usize = 40;

impl<'a> World<'a> {
    /// Creates the initial state for a seed.
    pub(super) fn new(seed: u64, setup: &'a Setup, traced: bool) -> Self {
        let mut rng = SeededRng::new(seed);
        let cluster_sizes = [5, 5, 5, 3, 3, 4, 2, 6, 7, 1];
        let drawn = rng.choose(&cluster_sizes).unwrap_or(5);
        let count = setup.nodes.unwrap_or(drawn);
        let kinds = setup.faults.clone().unwrap_or_else(|| fault_injection::random_fault_set(&mut rng));
        // In 10.0.0.7 to 10.0.0.13, numeric and lexicographic order disagree, which exposes comparisons as strings.
        let address = |n: u32| SocketAddr::from(([10, 0, 0, 7 + n as u8], PORT));
        let hosts: Vec<Host> = (0..count).map(|n| Host::new(&mut rng, address(n))).collect();
        let ids = hosts.iter().enumerate().map(|(n, host)| (host.me.id, n)).collect();
        let mut world = Self {
            setup,
            settings: Settings { expects_others: count > 1, ..setup.settings.clone() },
            network: SimNetwork::new(fault_injection::random_rates(&mut rng, &kinds)),
            now: Duration::ZERO,
            queue: BTreeMap::new(),
            next_sequence: 0,
            events: 0,
            hosts,
            ids,
            detector: Detector::default(),
            workers: Vec::new(),
            clients: Vec::new(),
            resources: Vec::new(),
            copies: None,
            requests: BTreeMap::new(),
            last_id: 1 << 40,
            fault_interval_ms: 4_000 + rng.below(8_000) as u64,
            fetch_failure_rate: if kinds.contains(&Fault::FetchFails) { 4 + rng.below(20) as u32 } else { 0 },
            enabled_faults: kinds,
            faults_active: true,
            wait_for_stability: rng.one_in(3),
            deleted_during_outage: None,
            last_batch_times: [Duration::ZERO; 4],
            event_batching_rate: if rng.one_in(2) { 1 + rng.below(8) as u32 } else { 0 },
            phase: Phase::Faults,
            phase_deadline: Duration::MAX,
            unacked_batches: BTreeMap::new(),
            faults: BTreeMap::new(),
            coverage: BTreeMap::new(),
            history: ClusterHistory::default(),
            operator: Operator::default(),
            machines: Machines::default(),
            violation: None,
            trail: traced.then(VecDeque::new),
            rng,
        };
        world.initialize(seed);
        world
    }

    fn initialize(&mut self, seed: u64) {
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
        self.generate_workload(seed);
        (0..self.setup.workers).for_each(|_| self.start_worker());
        for client in 0..self.clients.len() {
            let first = self.rng.millis_between(1_000, 5_000);
            self.schedule_in(first, SimEvent::Client(client));
        }
        self.schedule_in(Duration::from_secs(10), SimEvent::Fault);
        if self.rng.one_in(2) {
            let delay = self.setup.storm / 8 * (2 + self.rng.below(3) as u32);
            self.schedule_in(delay, SimEvent::LongOutage);
        }
        self.schedule_in(self.setup.storm, SimEvent::CheckProgress);
    }

    /// Returns a new unique ID.
    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Schedules an event after a delay.
    pub(super) fn schedule_in(&mut self, after: Duration, event: SimEvent) {
        self.schedule_at(self.now + after, event);
    }

    /// Schedules an event at a given time. Events with equal times run in the order in which they were scheduled.
    pub(super) fn schedule_at(&mut self, time: Duration, event: SimEvent) {
        self.next_sequence += 1;
        self.queue.insert((time.max(self.now), self.next_sequence), event);
    }

    /// Records that a coverage point was reached.
    pub(super) fn cover(&mut self, point: CoveragePoint) {
        *self.coverage.entry(point).or_default() += 1;
    }

    /// Records a trace line, if tracing is enabled.
    pub(super) fn trace(&mut self, describe: impl FnOnce() -> String) {
        if self.trail.is_none() && self.setup.trace.is_none() {
            return;
        }
        let line = alloc::format!("{:>10.3} s  {}", self.now.as_secs_f64(), describe());
        if let Some(trace) = self.setup.trace {
            trace(&line);
        }
        if let Some(trail) = &mut self.trail {
            trail.truncate(TRACE_LEN - 1);
            trail.push_front(line);
        }
    }

    /// Records the first invariant violation, which ends the run.
    pub(super) fn violate(&mut self, invariant: super::Invariant, describe: impl FnOnce() -> String) {
        if self.violation.is_none() {
            let detail = describe();
            self.trace(|| alloc::format!("{} is violated: {detail}", invariant.name()));
            self.violation = Some(BrokenInvariant { invariant, detail });
        }
    }

    /// Returns the statistics of the run.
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

    /// Returns the latest trace lines, oldest first.
    pub(super) fn recent_trace(&self) -> Vec<String> {
        self.trail.iter().flatten().rev().cloned().collect()
    }

    /// Runs until the last phase ends or an invariant is violated.
    pub(super) fn run(&mut self) {
        while self.violation.is_none() && self.phase != Phase::Done {
            let Some(((time, _), event)) = self.queue.pop_first() else {
                return self.violate(super::Invariant::Liveness, || "the event queue is empty".into());
            };
            self.now = time;
            self.dispatch(event);
            if self.events > MAX_EVENTS {
                return self.violate(super::Invariant::Watchdog, || "the event limit was exceeded".into());
            }
        }
    }

    fn dispatch(&mut self, event: SimEvent) {
        match event {
            SimEvent::Tick { host, incarnation } => self.tick(host, incarnation),
            SimEvent::Act { host, incarnation } if self.hosts[host].incarnation == incarnation => {
                self.act(host)
            }
            SimEvent::Act { .. } => {}
            SimEvent::Envelope { from, to, envelope, is_duplicate } => {
                self.on_envelope(from, to, envelope, is_duplicate)
            }
            SimEvent::Fetched { host, incarnation, blobs, from, event } => {
                self.on_blobs_fetched(host, incarnation, &blobs, from, event)
            }
            SimEvent::Request(ticket) => self.on_request(ticket),
            SimEvent::Read { host, incarnation, event } => self.deliver(host, incarnation, event, None, true),
            SimEvent::MeasureDisk(host) => self.measure_disk(host),
            SimEvent::Response(ticket, result) => self.on_response(ticket, *result),
            SimEvent::Timeout(ticket) => self.on_timeout(ticket),
            SimEvent::RequesterGone { host, incarnation, ticket } => {
                self.notify(host, incarnation, Event::Gone(ticket))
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
            SimEvent::Change(event) => self.on_change_event(event),
            SimEvent::Machine(event) => self.on_machine_event(event),
            SimEvent::Recover(recovery) => self.recover(recovery),
            SimEvent::CheckProgress => self.check_progress(),
        }
    }
}
