//! The whole behaviour of a db node, as a value: [`Node::handle`] takes an event and the time, and says what to do;
//! [`Node::deadline`] says when it wants to be called again. A call before the deadline is harmless.
//!
//! Records are all in memory, and on disk as the shell is told to persist them. A change is acknowledged when it is
//! durable. Blobs are the shell's: the brain knows only which are referred to.

mod aggregate;
mod anti_entropy;
mod catalog;
mod disk_full;
mod dispatch;
mod interface;
mod journal;
mod outbox;
mod ownership;
mod peers;
mod protocol;
mod replication;
mod rpc;
mod stats;
mod tombstone_gc;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::{String, ToString},
    vec::Vec,
};
use core::time::Duration;

pub use catalog::MAX_NAMES;
pub use interface::{
    Assignment, Claim, Cursor, Effect, Event, Holder, LeaseInfo, RecordEntry, Refusal, Request, Response,
    Route, Settings, Ticket, WorkOutcome, WorkerInfo,
};
pub use protocol::{Envelope, Message, Offer, ResourceRecords};
pub use stats::{NodeCounters, NodeStats};

use crate::{
    id::{Digest, DigestMap, DigestSet},
    injected_bugs::{self, Bug},
    lease::Leases,
    member::{Member, NodeId},
    record::{Body, Record},
    rng,
    routing::{LocalRow, ReplicaState, RoutingTable},
    schedule::Scheduler,
    swim::Health,
};
use anti_entropy::AntiEntropy;
use catalog::Catalog;
use journal::Journal;
use ownership::PendingHandover;
use peers::Peer;
use replication::{Deltas, PendingWrite};
use rpc::RpcState;
use tombstone_gc::TombstoneGc;

/// A request that waits for something to happen.
struct PendingWatch<T> {
    request: T,
    deadline: Duration,
}

/// A claim that waits for work.
struct PendingClaim {
    claim: Claim,
    deadline: Duration,
    /// Whether another node has been asked for it.
    forwarded: bool,
}

/// A worker, as it was last heard of.
struct WorkerState {
    last_seen: Duration,
    capacity: u32,
    address: Option<core::net::SocketAddr>,
    health: Health,
}

/// The brain of a db node.
pub struct Node {
    settings: Settings,
    me: Member,
    /// Whether this node had another address in an earlier life.
    address_changed: bool,
    /// The time of the event at hand.
    now: Duration,
    /// What is to be done about it.
    effects: Vec<Effect>,
    catalog: Catalog,
    leases: Leases,
    scheduler: Scheduler,
    workers: BTreeMap<String, WorkerState>,
    /// How many changes there were when each thing, children included, changed last; only of what was changed since
    /// the node started and is still there.
    versions: DigestMap<u64>,
    /// The version of what was not changed since the node started: above all versions of its earlier lives.
    first_version: u64,
    change_seq: u64,
    claims: BTreeMap<Ticket, PendingClaim>,
    watches: BTreeMap<Ticket, PendingWatch<(Digest, u64)>>,
    write_seq: u64,
    /// What follows when a write is durable; those that are on their way.
    in_flight_writes: BTreeMap<u64, InFlightWrite>,
    /// What the event at hand has changed.
    journal: Journal,
    /// Blobs without a reference, and when they go.
    blob_gc: BlobGcQueue,
    /// Whether its disk has no room for more.
    disk_full: bool,
    /// The other db nodes, and who holds what.
    peers: BTreeMap<NodeId, Peer>,
    /// Those that came, went or ran out of room with the events at hand.
    changed_peers: Option<BTreeSet<NodeId>>,
    local_row: LocalRow,
    routing: RoutingTable,
    /// The things on which this node hands out work.
    owned: DigestSet,
    handovers: BTreeMap<Digest, PendingHandover>,
    rpc: RpcState,
    /// What has changed by the event at hand and is to be told to the other holders.
    pending_deltas: Deltas,
    /// Writes that wait for copies.
    pending_writes: Vec<PendingWrite>,
    /// Things whose holders have changed; those that may lack copies; and where copies are going.
    placement_queue: BTreeSet<Digest>,
    under_replicated: BTreeSet<Digest>,
    planned_replicas: BTreeMap<Digest, BTreeMap<NodeId, Duration>>,
    anti_entropy: AntiEntropy,
    tombstone_gc: TombstoneGc,
    /// How much this node gave of its work: see `dispatch.rs`.
    stride_pass: u64,
    /// What this node has done; its leases count for themselves.
    counters: NodeCounters,
}

/// What waits for a write.
#[derive(Default)]
struct InFlightWrite {
    responses: Vec<(Ticket, Response)>,
    /// The blobs to which the records written before still refer.
    unreferenced: BTreeSet<Digest>,
    /// What this node holds then.
    replica_states: BTreeMap<Digest, ReplicaState>,
    /// The copies that are durable then, and whose they are.
    batch_acks: Vec<(NodeId, u64, Vec<Digest>)>,
}

/// When blobs go, by blob and by time.
#[derive(Default)]
struct BlobGcQueue {
    deadlines: BTreeMap<Digest, Duration>,
    queue: BTreeSet<(Duration, Digest)>,
}

impl BlobGcQueue {
    fn insert(&mut self, blob: Digest, at: Duration) {
        if let Some(before) = self.deadlines.insert(blob, at) {
            self.queue.remove(&(before, blob));
        }
        self.queue.insert((at, blob));
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.queue.first().map(|(at, _)| *at)
    }

    fn pop_due(&mut self, now: Duration) -> Option<Digest> {
        let (_, blob) = self.queue.first().copied().filter(|(at, _)| *at <= now)?;
        self.queue.pop_first();
        self.deadlines.remove(&blob);
        Some(blob)
    }
}

impl Node {
    /// The node `me` that holds these records. Its generation counts its starts, so that leases and letters of an earlier
    /// life are told from those of this one.
    pub fn new(settings: Settings, me: Member, records: impl IntoIterator<Item = (Digest, Record)>) -> Self {
        // Numbers of other nodes and other lives differ, but for rare chance, which does no harm.
        let first = (rng::mix(me.id.number()) << 48) | (u64::from(me.generation & 0xffff) << 32);
        let mut node = Self {
            leases: Leases::new(settings.lease, first),
            settings,
            address_changed: false,
            now: Duration::ZERO,
            effects: Vec::new(),
            catalog: Catalog::default(),
            scheduler: Scheduler::default(),
            workers: BTreeMap::new(),
            versions: DigestMap::default(),
            first_version: first + 1,
            change_seq: first + 1,
            claims: BTreeMap::new(),
            watches: BTreeMap::new(),
            write_seq: 0,
            in_flight_writes: BTreeMap::new(),
            journal: Journal::default(),
            blob_gc: BlobGcQueue::default(),
            disk_full: false,
            peers: BTreeMap::new(),
            changed_peers: None,
            local_row: LocalRow::new(me.generation),
            routing: RoutingTable::default(),
            owned: DigestSet::default(),
            handovers: BTreeMap::new(),
            rpc: RpcState::default(),
            pending_deltas: BTreeMap::new(),
            pending_writes: Vec::new(),
            placement_queue: BTreeSet::new(),
            under_replicated: BTreeSet::new(),
            planned_replicas: BTreeMap::new(),
            anti_entropy: AntiEntropy::default(),
            tombstone_gc: TombstoneGc::default(),
            stride_pass: 0,
            counters: NodeCounters::default(),
            me,
        };
        node.journal.replay(&mut node.catalog, records);
        let roots: Vec<Digest> = node.catalog.roots().collect();
        for root in roots {
            let is_alive = node.catalog.body(&root).is_some();
            node.set_replica_state(root, if is_alive { ReplicaState::Alive } else { ReplicaState::Dead });
            node.update_ownership(root);
        }
        node
    }

    /// Takes an event in, and acts on it.
    pub fn handle(&mut self, now: Duration, event: Event) -> Vec<Effect> {
        self.ingest(now, event);
        self.act()
    }

    /// Takes an event in. What follows from it is said by [`Self::act`], which is to be called at once; but a node that has
    /// much to do may first take in all that has arrived, and so writes, sends and looks through its queues once for all.
    pub fn ingest(&mut self, now: Duration, event: Event) {
        self.now = now;
        if let Event::Request { time_ms, .. } = &event
            && injected_bugs::is_injected(Bug::WallClockLease)
        {
            self.now = Duration::from_millis(*time_ms);
        }
        match event {
            Event::Request { ticket, request, time_ms } => self.route_request(ticket, request, time_ms),
            Event::Gone(ticket) => self.on_requester_gone(ticket),
            Event::Persisted(write) => self.on_persisted(write),
            Event::Letter(letter) => self.on_envelope(letter),
            Event::Active(member) => self.on_peer_active(member),
            Event::Inactive(id) => self.on_peer_inactive(id),
            Event::Full(full) => self.on_disk_full(full),
            Event::Tick => {}
        }
    }

    /// Says what is to be done after the events that were taken in.
    pub fn act(&mut self) -> Vec<Effect> {
        self.apply_membership_changes();
        self.expire_leases();
        self.expire_rpcs();
        self.expire_batches();
        self.expire_handovers();
        self.run_anti_entropy();
        self.refresh_stale_digests();
        self.check_placement();
        self.queue_deltas(None);
        let changed = self.persist();
        self.acknowledge_writes();
        self.dispatch_work();
        self.offer_work();
        self.broadcast_row();
        self.send_batches();
        self.notify_watchers(changed);
        self.collect_blobs();
        core::mem::take(&mut self.effects)
    }

    /// When [`Event::Tick`] is wanted; none while there is nothing to wait for.
    pub fn deadline(&self, now: Duration) -> Option<Duration> {
        let claims =
            self.claims.values().filter(|waiting| !waiting.forwarded).map(|waiting| waiting.deadline);
        let watches = self.watches.values().map(|waiting| waiting.deadline);
        let waits = claims.chain(watches).chain(self.blob_gc.next_deadline()).chain(self.leases.deadline());
        let waits = waits.chain(self.rpc_deadline()).chain(self.replication_deadline());
        let waits = waits.chain(self.handovers_deadline()).chain(self.anti_entropy_deadline());
        let unchecked = (!self.placement_queue.is_empty()).then_some(now + Duration::from_millis(1));
        waits.chain(unchecked).min().map(|at| at.max(now))
    }

    /// How often two copies contradicted each other: an alarm, for it means corruption, or a unit that is no function.
    pub fn divergences(&self) -> u64 {
        self.counters.divergences
    }

    /// The record under an id, deleted ones included.
    pub fn record(&self, id: &Digest) -> Option<&Record> {
        self.catalog.get(id)
    }

    /// Whose certificates are not trusted any more.
    pub fn revoked(&self) -> impl Iterator<Item = &str> {
        self.catalog.revoked()
    }

    /// How many nodes are to keep a thing.
    fn replication_factor(&self, root: &Digest) -> u32 {
        match self.catalog.body(root) {
            // Each has to know by itself whom not to trust, also when nobody else is there.
            Some(Body::Revocation(_)) => u32::MAX,
            Some(Body::Dataset(_) | Body::Training(_) | Body::Study(_) | Body::Job(_) | Body::Token(_))
            | None => self.settings.replication,
        }
    }

    /// Whether a record refers to this blob, or one that another node was asked to write: it may be written here in the end.
    pub fn refers_to(&self, blob: &Digest) -> bool {
        self.catalog.refers_to(blob) || self.rpc.references_blob(blob)
    }

    /// The blobs that records here refer to.
    pub fn blobs(&self) -> impl Iterator<Item = Digest> {
        self.catalog.blobs()
    }

    /// Does what is asked, here.
    fn serve_locally(&mut self, ticket: Ticket, request: Request, time_ms: u64) {
        let now = self.now;
        let wait = |ms| now + Duration::from_millis(ms).min(self.settings.max_wait);
        let response = match request {
            Request::Create { body, name } => return self.create(ticket, body, name, time_ms),
            Request::Cancel { id } => return self.cancel(ticket, id),
            Request::Delete { id, name } => return self.delete(ticket, id, name),
            Request::Redeem { id } => return self.redeem(ticket, id),
            Request::Watch { id, seen, wait_ms } => {
                let until = wait(wait_ms);
                match self.watch_response(id, seen) {
                    None if until > now => {
                        self.watches.insert(ticket, PendingWatch { request: (id, seen), deadline: until });
                        return;
                    }
                    None => self.watch_response(id, 0).expect("any family is newer than none"),
                    Some(response) => response,
                }
            }
            Request::Claim(claim) => {
                let until = wait(claim.wait_ms);
                let Claim { capacity, address, .. } = claim;
                let seen = WorkerState { last_seen: now, capacity, address, health: Health::Active };
                self.workers.insert(claim.worker.clone(), seen);
                self.claims.insert(ticket, PendingClaim { claim, deadline: until, forwarded: false });
                return;
            }
            Request::Report { lease, outcome } => {
                self.touch_worker(&lease);
                let response = self.on_report(lease, outcome);
                return self.respond_when_durable(ticket, response);
            }
            Request::Leases { id } => self.list_leases(id),
            // These never come this far: they are answered by many nodes, or from the table.
            Request::Renew { .. } | Request::Leave { .. } | Request::Route { .. } => Response::Done,
            Request::Find { .. } | Request::List { .. } | Request::Workers => Response::Done,
            Request::Locate { .. } | Request::Users { .. } => Response::Done,
        };
        self.respond(ticket, response);
    }

    /// Answers as soon as all that was changed until now is durable here: also what an earlier request has changed, on
    /// which this one relies.
    fn respond_when_durable(&mut self, ticket: Ticket, response: Response) {
        let last = self.in_flight_writes.keys().next_back().copied();
        match if self.journal.is_empty() { last } else { Some(self.write_seq + 1) } {
            Some(write) => self.in_flight_writes.entry(write).or_default().responses.push((ticket, response)),
            None => self.respond(ticket, response),
        }
    }

    /// A write is durable, and so are those before it.
    fn on_persisted(&mut self, write: u64) {
        let later = self.in_flight_writes.split_off(&(write + 1));
        for written in core::mem::replace(&mut self.in_flight_writes, later).into_values() {
            for (root, held) in written.replica_states {
                self.set_replica_state(root, held);
            }
            for (ticket, response) in written.responses {
                self.respond(ticket, response);
            }
            for (node, batch, refused) in written.batch_acks {
                self.send(node, Message::Copied { batch, refused });
            }
            for blob in written.unreferenced {
                self.blob_gc.insert(blob, self.now + self.settings.blob_grace);
            }
        }
    }

    /// The workers that this node has heard of, or that hold leases of it.
    pub fn workers(&self) -> Vec<WorkerInfo> {
        let leases = self.leases.workers();
        let mut all: BTreeMap<&str, WorkerInfo> = BTreeMap::new();
        for (worker, seen) in &self.workers {
            all.insert(
                worker,
                WorkerInfo {
                    worker: worker.clone(),
                    capacity: seen.capacity,
                    leases: 0,
                    age_ms: self.now.saturating_sub(seen.last_seen).as_millis() as u64,
                    address: seen.address,
                    health: seen.health,
                },
            );
        }
        for (worker, (count, until)) in leases {
            // Of who renews through other nodes, the leases tell when that was.
            let renewed = until.saturating_sub(self.settings.lease);
            let unseen = || WorkerInfo {
                worker: worker.into(),
                capacity: 0,
                leases: 0,
                age_ms: self.now.saturating_sub(renewed).as_millis() as u64,
                address: None,
                health: Health::Active,
            };
            all.entry(worker).or_insert_with(unseen).leases = count;
        }
        all.into_values().collect()
    }

    /// Writes down what the event has changed. Says whether that was anything.
    fn persist(&mut self) -> bool {
        if self.journal.is_empty() {
            return false;
        }
        self.write_seq += 1;
        self.change_seq += 1;
        let roots: BTreeSet<Digest> = self.journal.dirty_ids().map(|id| self.catalog.root(id)).collect();
        let mut held = BTreeMap::new();
        for root in roots {
            self.invalidate_digest(&root);
            let state = match self.catalog.get(&root).map(|record| record.body.is_some()) {
                Some(true) => ReplicaState::Alive,
                Some(false) => ReplicaState::Dead,
                None => ReplicaState::Gone,
            };
            held.insert(root, state);
            match state {
                ReplicaState::Alive => self.versions.insert(root, self.change_seq),
                ReplicaState::Dead | ReplicaState::Gone => self.versions.remove(&root),
            };
        }
        let records = self.journal.take_writes(&self.catalog);
        self.effects.push(Effect::Persist { write: self.write_seq, records });
        let unwritten = self.in_flight_writes.entry(self.write_seq).or_default();
        (unwritten.unreferenced, unwritten.replica_states) = (self.catalog.take_unreferenced(), held);
        true
    }

    /// Everything that follows from a record: what is missing below it, and which jobs are open.
    fn refresh_jobs(&mut self, id: Digest) {
        let root = self.catalog.root(id);
        if !self.owned.contains(&root) {
            return;
        }
        self.reconcile(root);
        let wanted = self.catalog.needed_jobs(root);
        let mut goes_on = false;
        for member in self.catalog.resource_records(root) {
            let job = self.catalog.job(&member).filter(|job| job.is_open());
            let open = job.is_some_and(|job| job.spec.parent.is_none() || wanted.contains(&member));
            goes_on |= open;
            if open { self.open_job(member) } else { self.close_job(member) }
        }
        if goes_on {
            self.catalog.reindex_dependencies(root);
        }
    }

    /// Creates the missing children of what goes on.
    fn reconcile(&mut self, id: Digest) {
        let Some(parent) = self.catalog.parent(&id).filter(|parent| !parent.is_cancelled()) else { return };
        for spec in parent.reconcile(id, |job| self.catalog.job(job)) {
            let record = Record::new(Body::Job(crate::job::Job::new(spec)));
            let child = record.body.as_ref().expect("it was made with a body").id();
            self.catalog.put(child, record);
            self.record_change(child, None);
        }
    }

    /// A change of `id` is to be written down and told; all that follows from it is done.
    fn on_record_changed(&mut self, id: Digest) {
        let root = self.catalog.root(id);
        self.record_change(id, None);
        self.placement_queue.insert(root);
        if self.owned.contains(&root) { self.refresh_jobs(root) } else { self.update_ownership(root) }
    }

    /// Answers those who watch what has changed, and those who waited long enough.
    fn notify_watchers(&mut self, changed: bool) {
        let watches = self.watches.iter().filter(|(_, watch)| changed || watch.deadline <= self.now);
        let due = watches.filter_map(|(ticket, PendingWatch { request: (id, seen), deadline: until })| {
            let seen = if *until <= self.now { 0 } else { *seen };
            Some((*ticket, self.watch_response(*id, seen)?))
        });
        for (ticket, response) in due.collect::<Vec<_>>() {
            self.watches.remove(&ticket);
            self.respond(ticket, response);
        }
    }

    fn collect_blobs(&mut self) {
        let due = core::iter::from_fn(|| self.blob_gc.pop_due(self.now));
        let is_written =
            |blob: &Digest| !self.in_flight_writes.values().any(|write| write.unreferenced.contains(blob));
        let gone = due.filter(|blob| !self.catalog.refers_to(blob) && is_written(blob));
        let mut gone: Vec<Digest> = gone.collect();
        if gone.is_empty() {
            return;
        }
        // What other nodes were asked to write may be written here in the end.
        for blob in gone.extract_if(.., |blob| self.rpc.references_blob(blob)) {
            self.blob_gc.insert(blob, self.now + self.settings.blob_grace);
        }
        if !gone.is_empty() {
            self.effects.push(Effect::Discard(gone));
        }
    }

    /// The record and its children, if they are newer than what was seen.
    fn watch_response(&self, id: Digest, seen: u64) -> Option<Response> {
        let root = self.catalog.root(id);
        let version = self.versions.get(&root).copied().unwrap_or(self.first_version);
        if self.catalog.body(&id).is_none() {
            let refusal = Refusal::NotFound { what: "record".into(), text: id.to_string() };
            return Some(Response::Refused(refusal));
        }
        if version == seen {
            return None;
        }
        let below = if id == root { self.catalog.resource_records(id) } else { Vec::new() };
        let ids = core::iter::once(id).chain(below.into_iter().filter(|child| *child != id));
        let entries = ids.filter_map(|id| self.entry(id)).collect();
        Some(Response::Family { version, entries })
    }

    fn entry(&self, id: Digest) -> Option<RecordEntry> {
        let record = self.catalog.get(&id)?.clone();
        Some(RecordEntry { id, created_ms: record.names.created_ms(), record, leased: self.leases.count(id) })
    }
}

#[doc(hidden)]
#[deprecated(note = "renamed to `Envelope`")]
pub type Letter = Envelope;

#[doc(hidden)]
#[deprecated(note = "renamed to `ResourceRecords`")]
pub type Family = ResourceRecords;

#[doc(hidden)]
#[deprecated(note = "renamed to `NodeStats`")]
pub type Tally = NodeStats;

#[doc(hidden)]
#[deprecated(note = "renamed to `NodeCounters`")]
pub type Done = NodeCounters;

#[doc(hidden)]
#[deprecated(note = "renamed to `LeaseInfo`")]
pub type LeaseSeen = LeaseInfo;

#[doc(hidden)]
#[deprecated(note = "renamed to `WorkerInfo`")]
pub type WorkerSeen = WorkerInfo;

#[doc(hidden)]
pub use WorkOutcome as Outcome;

#[doc(hidden)]
#[deprecated(note = "renamed to `RecordEntry`")]
pub type Entry = RecordEntry;

impl Node {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `ingest`")]
    pub fn take(&mut self, now: Duration, event: Event) {
        self.ingest(now, event)
    }
}

#[cfg(test)]
mod tests;
