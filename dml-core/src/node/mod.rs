//! The db node as a sans-I/O state machine.
//!
//! [`Node::handle`] takes an event and the current time, and returns the effects for the runtime to perform.
//! [`Node::deadline`] returns the time at which it must be called again. An earlier call is harmless.
//!
//! All records are kept in memory, and the runtime persists them on request. A change is acknowledged once it
//! is durable. The runtime also stores the blobs; the state machine tracks only the references to them.

mod aggregate;
mod anti_entropy;
mod backups;
mod blob_gc;
mod bucket;
mod bulletin;
mod catalog;
mod claim_queue;
mod deletions;
mod disk_state;
mod dispatch;
mod handoff;
mod interface;
mod isolation;
mod jobs;
mod journal;
mod matching;
mod name_compaction;
mod name_index;
mod offers;
mod outbox;
mod ownership;
mod peers;
mod placement;
mod protocol;
mod rebalance;
mod removal;
mod replacement;
mod replica_report;
mod replication;
mod request;
mod restore;
mod results;
mod retention;
mod rpc;
mod segments;
mod space;
mod stats;
mod tombstone_gc;
mod unreachable;
mod watches;
mod work;
mod workers;
mod write_quorum;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::time::Duration;

pub use bucket::PrefixRef;
#[doc(hidden)]
pub use bulletin::Bulletin;
pub use interface::{
    Cursor, Effect, Event, Holder, LeaseInfo, RecordEntry, Refusal, Remembered, Response, Route, Settings,
    Ticket, WorkerInfo,
};
pub use isolation::Denial;
#[doc(hidden)]
pub use journal::StoredRecords;
pub use name_index::NameDigests;
pub use protocol::{ClassOffer, Envelope, Message, NodeStatus, ResourceRecords};
pub use rebalance::{Inventory, ReplicaMove, plan_rebalance};
pub use removal::{MAX_REMOVED, RemovalError};
pub use replica_report::ReplicaReport;
pub use request::{Authority, Call, Create, Request};
pub use stats::{NodeCounters, NodeStats};
pub use work::{Assignment, Claim, Continuation, JobClass, Preemption, Report, WorkOutcome};

use crate::{
    deadline_map::DeadlineMap,
    id::{Digest, DigestMap, DigestSet},
    injected_bugs::{self, Bug},
    lease::Leases,
    ledger::{self, Stamp},
    member::{Member, NodeId},
    record::{Body, Record},
    rng,
    routing::{LocalRow, ReplicaState, RoutingTable},
    schedule::Scheduler,
};
use anti_entropy::AntiEntropy;
use catalog::Catalog;
use claim_queue::ClaimQueue;
use disk_state::DiskState;
use dispatch::PendingClaim;
use handoff::Handoffs;
use journal::Journal;
use matching::Reservations;
use name_index::NameIndex;
use ownership::PendingHandover;
use peers::PeerState;
use removal::Removal;
use replacement::AddressReuse;
use replication::Deltas;
use rpc::RpcState;
use tombstone_gc::TombstoneGc;
use watches::{PendingWatch, Recovery};
use workers::KnownWorker;
use write_quorum::PendingWrite;

/// The state machine of a db node.
pub struct Node {
    settings: Settings,
    me: Member,
    /// Set if an earlier incarnation of this node had a different address.
    address_changed: bool,
    address_reuse: AddressReuse,
    /// Set while the ledger lacks a majority, which a replaced member could restore.
    is_ledger_stopped: bool,
    /// The time of the current event.
    now: Duration,
    /// The effects that the next call to [`Self::act`] returns.
    effects: Vec<Effect>,
    catalog: Catalog,
    leases: Leases,
    scheduler: Scheduler,
    reservations: Reservations,
    backups: backups::BackupCandidates,
    workers: BTreeMap<String, KnownWorker>,
    /// A lower bound on the time at which each of `workers` was last seen.
    workers_seen_since: Duration,
    /// The `change_seq` of the last change to each resource or its children. Covers only live resources that
    /// have changed since startup.
    versions: DigestMap<u64>,
    /// The version of resources that have not changed since startup. It exceeds all versions of earlier
    /// incarnations.
    first_version: u64,
    /// The sequence number of the last change, incremented with each write.
    change_seq: u64,
    /// The number of the last creation or use. It exceeds those of earlier incarnations.
    creations: u64,
    claims: ClaimQueue,
    watches: BTreeMap<Ticket, PendingWatch>,
    recovery: Recovery,
    /// The number of the last [`Effect::Persist`].
    write_seq: u64,
    /// The writes that are not durable yet, with the actions that wait for them.
    in_flight_writes: BTreeMap<u64, InFlightWrite>,
    /// The changes to include in the next write.
    journal: Journal,
    /// Unreferenced blobs that wait for their grace period to end.
    blob_gc: DeadlineMap<Digest, ()>,
    disk: DiskState,
    /// The other db nodes.
    peers: BTreeMap<NodeId, PeerState>,
    /// The peers whose liveness or disk state has changed since the last [`Self::act`]. It is `Some` but
    /// empty if only the local disk state has changed.
    changed_peers: Option<BTreeSet<NodeId>>,
    local_row: LocalRow,
    routing: RoutingTable,
    names: NameIndex,
    /// The resources whose work this node schedules.
    owned: DigestSet,
    handovers: BTreeMap<Digest, PendingHandover>,
    rpc: RpcState,
    /// Changes that have not been added to the other holders' outboxes yet.
    pending_deltas: Deltas,
    /// Client writes that wait for their quorum.
    pending_writes: Vec<PendingWrite>,
    /// Resources whose ownership and replica count must be checked.
    placement_queue: BTreeSet<Digest>,
    /// Resources that may lack replicas. Each anti-entropy pass moves them to `placement_queue`.
    under_replicated: BTreeSet<Digest>,
    /// The nodes chosen to receive a new replica of each resource, with the deadline for each.
    planned_replicas: BTreeMap<Digest, BTreeMap<NodeId, Duration>>,
    anti_entropy: AntiEntropy,
    tombstone_gc: TombstoneGc,
    handoffs: Handoffs,
    removal: Removal,
    /// This node's pass value for stride scheduling. See `dispatch.rs`.
    stride_pass: u64,
    /// The owner whose jobs last got a contested slot.
    last_served: String,
    /// All counters except those for leases, which [`Leases`] keeps.
    counters: NodeCounters,
}

/// The actions to perform once a write is durable.
#[derive(Default)]
struct InFlightWrite {
    responses: Vec<(Ticket, Response)>,
    /// Blobs whose last reference this write removes. The records on disk reference them until it completes.
    unreferenced: BTreeSet<Digest>,
    /// The replica states to publish in this node's routing row.
    replica_states: BTreeMap<Digest, ReplicaState>,
    /// The names to publish with them.
    names: Vec<NameDigests>,
    /// The replication batches to acknowledge: sender, batch number and rejected resources.
    batch_acks: Vec<(NodeId, u64, Vec<Digest>)>,
}

impl Node {
    /// Creates the node `me` from its persisted records.
    ///
    /// `me.generation` is the incarnation number. It must increase with each restart, so that leases and
    /// messages from earlier incarnations can be recognized.
    pub fn new(settings: Settings, me: Member, records: impl IntoIterator<Item = (Digest, Record)>) -> Self {
        let mut stored = StoredRecords::default();
        records.into_iter().for_each(|(key, record)| stored.add(key, record));
        Self::from_stored(settings, me, stored)
    }

    /// Like [`Self::new`], for a runtime that receives its records one at a time.
    #[doc(hidden)]
    pub fn from_stored(settings: Settings, me: Member, records: StoredRecords) -> Self {
        // Give each node and incarnation its own range of lease epochs and versions. Collisions are rare and
        // harmless.
        let first = (rng::mix(me.id.number()) << 48) | (u64::from(me.generation & 0xffff) << 32);
        let mut node = Self {
            leases: Leases::new(settings.lease, first),
            settings,
            address_changed: false,
            address_reuse: AddressReuse::Remove,
            is_ledger_stopped: false,
            now: Duration::ZERO,
            effects: Vec::new(),
            catalog: Catalog::default(),
            scheduler: Scheduler::default(),
            reservations: Reservations::default(),
            backups: Default::default(),
            workers: BTreeMap::new(),
            workers_seen_since: Duration::ZERO,
            versions: DigestMap::default(),
            first_version: first + 1,
            change_seq: first + 1,
            creations: u64::from(me.generation) << 32,
            claims: ClaimQueue::default(),
            watches: BTreeMap::new(),
            recovery: Recovery::default(),
            write_seq: 0,
            in_flight_writes: BTreeMap::new(),
            journal: Journal::default(),
            blob_gc: DeadlineMap::default(),
            disk: DiskState::default(),
            peers: BTreeMap::new(),
            changed_peers: None,
            local_row: LocalRow::new(me.generation),
            routing: RoutingTable::default(),
            names: NameIndex::default(),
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
            handoffs: Handoffs::default(),
            removal: Removal::default(),
            stride_pass: 0,
            last_served: String::new(),
            counters: NodeCounters::default(),
            me,
        };
        node.catalog = node.journal.replay(records);
        node.note_segments_before_absence();
        let roots: Vec<Digest> = node.catalog.roots().collect();
        for root in roots {
            let is_alive = node.catalog.body(&root).is_some();
            if let Some(names) = node.catalog.get(&root).and_then(|record| NameDigests::of(root, record)) {
                node.names.merge(names);
            }
            node.set_replica_state(root, if is_alive { ReplicaState::Alive } else { ReplicaState::Dead });
            node.update_ownership(root);
            if node.is_unfinished(root) {
                node.recovery.unfinished.insert(root);
            }
        }
        node
    }

    /// Processes one event and returns the resulting effects.
    pub fn handle(&mut self, now: Duration, event: Event) -> Vec<Effect> {
        self.ingest(now, event);
        self.act()
    }

    /// Processes an event without returning its effects. Call [`Self::act`] promptly afterwards.
    ///
    /// A busy runtime can ingest all queued events first, so that they share one write, one set of messages
    /// and one pass over the queues.
    pub fn ingest(&mut self, now: Duration, event: Event) {
        self.now = now;
        self.catalog.evict_decoded();
        self.recovery.until.get_or_insert(now + self.settings.patience);
        if let Event::Request { time_ms, .. } = &event
            && injected_bugs::is_injected(Bug::WallClockLease)
        {
            self.now = Duration::from_millis(*time_ms);
        }
        match event {
            Event::Request { ticket, .. } if self.has_left() => {
                self.respond(ticket, Response::Refused(Refusal::NoAnswer))
            }
            Event::Request { ticket, request, authority, time_ms } => {
                self.route_request(ticket, Call { authority, request }, time_ms);
            }
            Event::Gone(ticket) => self.on_requester_gone(ticket),
            Event::Persisted(write) => self.on_persisted(write),
            Event::Letter(envelope) => self.on_envelope(envelope),
            Event::Active(member) => self.on_peer_active(member),
            Event::Inactive(id) => self.on_peer_inactive(id),
            Event::Full(full) => self.on_disk_full(full),
            Event::Tick => {}
        }
    }

    /// Returns the effects of all events ingested since the last call.
    pub fn act(&mut self) -> Vec<Effect> {
        // Membership comes first, because ownership and replica placement depend on it.
        self.apply_membership_changes();

        // Timeouts can change records (a job fails, a relayed write runs locally, a new owner creates jobs),
        // free work units and queue placement checks. They run before the steps that use those.
        self.expire_leases();
        self.forget_silent_workers();
        self.expire_rpcs();
        self.expire_batches();
        self.expire_handovers();

        // Anti-entropy queues the under-replicated resources, so it precedes the placement check.
        self.run_anti_entropy();
        self.refresh_stale_digests();
        self.check_placement();
        self.scan_for_drain();
        self.advance_handoffs();

        // No step below changes a record, so one write covers all changes, and the deltas are queued before
        // `persist` assigns their `change_seq`.
        self.queue_deltas(None);
        let changed = self.persist();

        // This must follow `persist`. A pending write counts as locally durable when its `write_seq` is not
        // in flight, which is also true before that write has been issued.
        self.acknowledge_writes();

        // Serve the waiting claims first, so that the offer advertises only the remaining work.
        self.review_backups();
        self.dispatch_work();
        self.offer_work();
        self.broadcast_row();
        self.save_names();

        // A batch is stamped with the current `change_seq`, so it must be built after `persist`. It also
        // carries any deltas that `acknowledge_writes` queued.
        self.send_batches();

        // These use the versions and the unreferenced blobs that `persist` recorded.
        self.notify_watchers(changed);
        self.collect_blobs();

        // This comes last, because the steps above read the records that have just changed.
        self.catalog.archive_finished();
        self.catalog.evict_decoded();
        core::mem::take(&mut self.effects)
    }

    /// Returns the time of the next [`Event::Tick`], or `None` if no timer is pending.
    pub fn deadline(&self, now: Duration) -> Option<Duration> {
        let claims = self.claims.next_deadline().into_iter();
        let watches = self.watches.values().map(PendingWatch::deadline);
        let waits = claims.chain(watches).chain(self.blob_gc.next_deadline()).chain(self.leases.deadline());
        let waits = waits.chain(self.rpc_deadline()).chain(self.replication_deadline());
        let waits = waits.chain(self.handovers_deadline()).chain(self.anti_entropy_deadline());
        let unchecked = (!self.placement_queue.is_empty()).then_some(now + Duration::from_millis(1));
        waits
            .chain(self.backups.next_review)
            .chain(self.names.save_at)
            .chain(unchecked)
            .min()
            .map(|at| at.max(now))
    }

    /// Returns the number of conflicts between replicas. Any conflict indicates corruption or a
    /// nondeterministic work unit.
    pub fn divergences(&self) -> u64 {
        self.counters.divergences
    }

    /// Returns the record with this ID, which may be a tombstone.
    pub fn record(&self, id: &Digest) -> Option<&Record> {
        self.catalog.get(id)
    }

    /// Returns the names of the principals whose certificates are revoked.
    pub fn revoked(&self) -> impl Iterator<Item = &str> {
        self.catalog.revoked()
    }

    /// Returns the ID and stamp of each content record that this node owns.
    pub fn owned_contents(&self) -> impl Iterator<Item = (Digest, Stamp)> {
        self.catalog.contents().filter(|(id, _)| self.owned.contains(id))
    }

    /// Returns `true` while the local disk cannot persist writes.
    pub fn is_disk_full(&self) -> bool {
        self.disk.is_full
    }

    /// Returns the number of nodes that should hold a resource.
    fn replication_factor(&self, root: &Digest) -> u32 {
        match self.catalog.body(root) {
            // Every node must be able to reject a revoked certificate and to accept a token, even while it is isolated.
            // A join token must not be redeemed on each side of a partition.
            Some(Body::Revocation(_)) => u32::MAX,
            Some(Body::Token(token)) if !token.scope.is_join() => u32::MAX,
            Some(_) if self.catalog.is_content(root) => self.settings.replication.max(ledger::REPLICAS),
            Some(Body::Dataset(_) | Body::Training(_) | Body::Study(_) | Body::Job(_) | Body::Token(_))
            | None => self.settings.replication,
        }
    }

    /// Returns `true` if a local record or a forwarded request references this blob. A forwarded request
    /// counts because it may fall back to this node.
    pub fn refers_to(&self, blob: &Digest) -> bool {
        self.catalog.refers_to(blob) || self.rpc.references_blob(blob)
    }

    /// Returns the blobs that local records reference.
    pub fn blobs(&self) -> impl Iterator<Item = Digest> {
        self.catalog.blobs()
    }

    /// Handles a request on this node, without routing it.
    fn serve_locally(&mut self, ticket: Ticket, call: Call, time_ms: u64) {
        if let Some(refusal) = self.check_access(&call).or_else(|| self.check_prefix(&call.request)) {
            return self.respond(ticket, Response::Refused(refusal));
        }
        let Call { authority, request } = call;
        let now = self.now;
        let wait = |ms| now + Duration::from_millis(ms).min(self.settings.max_wait);
        let response = match request {
            Request::Create(create) => return self.create(ticket, create, time_ms),
            Request::Cancel { id } => return self.cancel(ticket, id),
            Request::Delete { id, name } => return self.delete(ticket, id, name, authority),
            Request::Retain { id, change } => return self.apply_retention(ticket, id, change, time_ms),
            Request::Redeem { id } => return self.redeem(ticket, id),
            Request::Watch { id, seen, wait_ms } => {
                return self.watch(ticket, id, authority, seen, wait(wait_ms));
            }
            Request::Claim(claim) => {
                let until = wait(claim.wait_ms);
                self.on_worker_claim(&claim);
                self.claims.insert(ticket, PendingClaim::new(claim, until));
                return;
            }
            Request::Report(report) => {
                self.touch_worker(&report.lease);
                let response = self.on_report(report);
                return self.respond_when_durable(ticket, response);
            }
            Request::Leases { id } => self.list_leases(id),
            // These never get here: `rpc.rs` handles them by scatter-gather or from the routing table.
            Request::Renew { .. } | Request::Leave { .. } | Request::Route { .. } => Response::Done,
            Request::Find { .. } | Request::List { .. } | Request::Workers => Response::Done,
            Request::Locate { .. } | Request::Users { .. } => Response::Done,
            Request::Bearers { .. } | Request::ListSegments { .. } => Response::Done,
        };
        self.respond(ticket, response);
    }

    /// Responds once all changes so far are durable locally. This includes the changes of earlier requests,
    /// which this response may rely on.
    fn respond_when_durable(&mut self, ticket: Ticket, response: Response) {
        let last = self.in_flight_writes.keys().next_back().copied();
        match if self.journal.is_empty() { last } else { Some(self.write_seq + 1) } {
            Some(write) => self.in_flight_writes.entry(write).or_default().responses.push((ticket, response)),
            None => self.respond(ticket, response),
        }
    }

    /// Performs the actions that wait for `write` or an earlier write, all of which are now durable.
    fn on_persisted(&mut self, write: u64) {
        let later = self.in_flight_writes.split_off(&(write + 1));
        for written in core::mem::replace(&mut self.in_flight_writes, later).into_values() {
            written.names.into_iter().for_each(|names| self.publish_names(names));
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
                self.blob_gc.insert(blob, (), self.now + self.settings.blob_grace);
            }
        }
    }

    /// Issues one write for all changes in the journal. Returns `false` if there were none.
    fn persist(&mut self) -> bool {
        if self.journal.is_empty() {
            return false;
        }
        self.write_seq += 1;
        self.change_seq += 1;
        let roots: BTreeSet<Digest> = self.journal.dirty_ids().map(|id| self.catalog.root(id)).collect();
        let changed_roots = self.journal.dirty_ids().filter(|id| roots.contains(id));
        let names =
            changed_roots.filter_map(|root| NameDigests::of(root, self.catalog.get(&root)?)).collect();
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
        let in_flight = self.in_flight_writes.entry(self.write_seq).or_default();
        in_flight.unreferenced = self.catalog.take_unreferenced();
        in_flight.replica_states = held;
        in_flight.names = names;
        true
    }

    /// Queues a changed record for persistence and replication, and updates its resource's ownership and
    /// jobs.
    fn on_record_changed(&mut self, id: Digest) {
        let root = self.catalog.root(id);
        self.record_change(id, None);
        self.placement_queue.insert(root);
        if self.owned.contains(&root) { self.refresh_jobs(root) } else { self.update_ownership(root) }
    }
}

#[cfg(test)]
mod tests;
