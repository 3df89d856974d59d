//! Peer state: membership changes, sending and receiving messages, and the exchange of routing rows.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use super::{
    Call, ClassOffer, Effect, Envelope, Message, NameDigests, Node, Remembered, Response, Ticket,
    disk_state::DiskState, outbox::Outbox, protocol::VERSION,
};
use crate::{
    id::Digest,
    injected_bugs::{self, Bug},
    member::{KnownMember, Member, NodeId, OwnerRank},
    replication,
    routing::{ApplyOutcome, ReplicaState, RowChange, RowVersion},
};

/// This node's view of another db node.
pub(super) struct PeerState {
    pub(super) member: Member,
    pub(super) active: bool,
    /// Set if the peer has ever changed its address.
    pub(super) address_changed: bool,
    /// The time at which a new node was first seen at the inactive peer's address.
    pub(super) replaced_at: Option<Duration>,
    /// The members to whose removal the peer consents. See `replacement.rs`.
    pub(super) removable: Vec<NodeId>,
    /// Set if tombstones were collected while the peer was inactive. Its delayed batches may predate those
    /// deletions, so they are dropped until it is active again.
    pub(super) missed_tombstone_gc: bool,
    pub(super) disk: DiskState,
    /// The version of the local routing row that was last sent to the peer.
    row_sent: Option<RowVersion>,
    /// The time of the last request for missing changes to the peer's row.
    row_requested_at: Option<Duration>,
    /// The peer's last known offer of work, by class.
    pub(super) offers: Vec<ClassOffer>,
    /// The number of offers received from the peer.
    pub(super) offers_received: u64,
    /// The last offer sent to the peer.
    pub(super) offers_sent: Vec<ClassOffer>,
    /// The lowest speed for which the peer has a backup, and that which was last sent to it.
    pub(super) backup_speed: Option<u32>,
    pub(super) backup_speed_sent: Option<u32>,
    /// The peer's pass value for stride scheduling. See `dispatch.rs`.
    pub(super) stride_pass: u64,
    pub(super) outbox: Outbox,
    /// The peer's low-water mark for replication batches. Batches with lower numbers are dropped.
    floor: u64,
    /// The peer's low-water mark for requests. Requests with lower tickets are dropped.
    settled: Ticket,
    /// The responses to the peer's mutating or withdrawn requests, kept to answer duplicates.
    pub(super) cached_responses: BTreeMap<Ticket, Response>,
    /// The `change_seq` of the anti-entropy comparison that awaits a response.
    pub(super) pending_comparison: Option<u64>,
    /// The time at which the last comparison started.
    pub(super) compared_at: Duration,
    /// The `change_seq` and time of the last comparison that found no difference.
    pub(super) last_in_sync: Option<(u64, Duration)>,
    /// Set if the pending comparison covers all shared resources, because all routing rows were known.
    pub(super) is_comparison_complete: bool,
    /// The resources that have differed in every complete comparison since membership last changed, or `None` before
    /// the first one.
    pub(super) unsynchronized: Option<BTreeSet<Digest>>,
    /// The inactive members whose announcement the peer has acknowledged.
    noted: BTreeSet<NodeId>,
    /// The number of removed nodes that the peer is known to have.
    pub(super) noted_removals: usize,
}

impl PeerState {
    fn new(member: Member) -> Self {
        Self {
            member,
            active: false,
            address_changed: false,
            replaced_at: None,
            removable: Vec::new(),
            missed_tombstone_gc: false,
            disk: DiskState::default(),
            row_sent: None,
            row_requested_at: None,
            offers: Vec::new(),
            offers_received: 0,
            offers_sent: Vec::new(),
            backup_speed: None,
            backup_speed_sent: None,
            stride_pass: 0,
            outbox: Outbox::default(),
            floor: 0,
            settled: 0,
            cached_responses: BTreeMap::new(),
            pending_comparison: None,
            compared_at: Duration::ZERO,
            last_in_sync: None,
            is_comparison_complete: false,
            unsynchronized: None,
            noted: BTreeSet::new(),
            noted_removals: 0,
        }
    }

    pub(super) fn cache_response(&mut self, peer_ticket: Ticket, response: Response) {
        if !self.is_settled(peer_ticket) {
            self.cached_responses.insert(peer_ticket, response);
        }
        if self.cached_responses.len() > MAX_CACHED_RESPONSES {
            self.cached_responses.pop_first();
        }
    }

    /// Returns `true` if the peer's request was already answered or withdrawn, and must not run again.
    pub(super) fn is_settled(&self, peer_ticket: Ticket) -> bool {
        peer_ticket < self.settled || self.cached_responses.contains_key(&peer_ticket)
    }
}

/// The maximum number of cached responses per peer.
const MAX_CACHED_RESPONSES: usize = 4096;

/// The maximum number of members in one [`Message::Missing`].
const MAX_MISSING: usize = 256;
/// The number of peers beyond which members announced by other nodes are ignored.
const MAX_PEERS: usize = 8192;

/// The minimum interval between requests for missing changes to a peer's row.
const ROW_REQUEST_INTERVAL: Duration = Duration::from_millis(200);

/// The maximum number of row changes in one message.
const ROW_PAGE_SIZE: usize = 4096;

impl Node {
    /// Restores the members that an earlier incarnation knew, including this node itself. Peers stay inactive
    /// until an [`Event::Active`](super::Event::Active) arrives for them.
    pub fn restore_members(&mut self, members: impl IntoIterator<Item = KnownMember>) {
        for KnownMember { member, moved } in members {
            if member.id == self.me.id {
                self.address_changed = moved || member.address != self.me.address;
            } else if !self.removal.removed.contains(&member.id) {
                self.peers
                    .entry(member.id)
                    .or_insert_with(|| PeerState { address_changed: moved, ..PeerState::new(member) });
            }
        }
    }

    /// Persists the list of known members, the removed nodes and the superseding names.
    pub(super) fn persist_members(&mut self) {
        let me = KnownMember { member: self.me, moved: self.address_changed };
        let others =
            self.peers.values().map(|peer| KnownMember { member: peer.member, moved: peer.address_changed });
        let members = others.chain([me]).collect();
        let names = self.names.superseding();
        self.effects.push(Effect::Remember(Remembered { removed: self.removals(), members, names }));
    }

    /// Returns the other db nodes, and whether each is active.
    pub fn members(&self) -> impl Iterator<Item = (Member, bool)> {
        self.peers.values().map(|peer| (peer.member, peer.active))
    }

    /// Returns the number of resources that a node holds, according to the routing table. Those that this node knows
    /// to be segments of streams do not count.
    pub fn load(&self, node: NodeId) -> u64 {
        let segments = self.catalog.segments().filter(|id| self.routes_to(node, id)).count();
        self.routing.load(node) - segments as u64
    }

    /// Returns `true` if the routing table lists a replica of `root` on `node`.
    pub(crate) fn routes_to(&self, node: NodeId, root: &Digest) -> bool {
        self.routing.replica_state(node, root).is_some()
    }

    pub(super) fn is_active(&self, node: NodeId) -> bool {
        node == self.me.id || self.peers.get(&node).is_some_and(|peer| peer.active)
    }

    /// Returns the IDs of the active peers.
    pub(super) fn active_peers(&self) -> Vec<NodeId> {
        self.peers.iter().filter(|(_, peer)| peer.active).map(|(id, _)| *id).collect()
    }

    /// Returns the IDs of the inactive peers, including those that are presumed lost.
    pub(super) fn inactive_peers(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|(_, peer)| !peer.active).map(|(id, _)| *id)
    }

    pub(super) fn is_alone(&self) -> bool {
        !self.peers.values().any(|peer| peer.active)
    }

    /// Returns the active holders of a resource, owner first. This node counts as soon as it has the resource
    /// in memory.
    pub(super) fn active_holders(&self, root: &Digest) -> Vec<NodeId> {
        let holders =
            self.active_holder_states(root).map(|(member, full)| (full, member.owner_rank(), member.id));
        let mut holders: Vec<(bool, OwnerRank, NodeId)> = holders.collect();
        holders.sort_unstable();
        holders.into_iter().map(|(.., id)| id).collect()
    }

    pub(super) fn owner(&self, root: &Digest) -> Option<NodeId> {
        replication::owner(self.active_holder_states(root))
    }

    /// Returns the active holders of a resource, and whether each declines writes.
    fn active_holder_states(&self, root: &Digest) -> impl Iterator<Item = (&Member, bool)> {
        let others = self.routing.holders(root).iter().filter_map(|(holder, _)| self.peers.get(holder));
        let others = others.filter(|peer| peer.active).map(|peer| (&peer.member, peer.disk.is_excused));
        others.chain(self.catalog.get(root).map(|_| (&self.me, self.declines_writes())))
    }

    pub(super) fn send(&mut self, to: NodeId, message: Message) {
        let Some(peer) = self.peers.get(&to) else { return };
        let envelope = Envelope {
            v: VERSION,
            from: self.me.id,
            generation: self.me.generation,
            to,
            life: peer.member.generation,
            floor: peer.outbox.low_water_mark(),
            settled: self.rpc.low_water_mark(),
            trace: None,
            is_congested: false,
            message,
        };
        self.effects.push(Effect::Send { to, letter: envelope });
    }

    /// Handles a peer that has joined, become reachable again or restarted.
    pub(super) fn on_peer_active(&mut self, member: Member) {
        if member.id == self.me.id {
            return;
        }
        self.add_members([member]);
        let Some(peer) = self.peers.get(&member.id) else { return };
        if member.generation < peer.member.generation || (peer.active && peer.member == member) {
            return;
        }
        let is_new_address = member.address != peer.member.address;
        let has_moved = peer.address_changed || is_new_address;
        // A restarted peer has lost its in-memory state, so reset everything that was tracked for it.
        let has_restarted = member.generation > peer.member.generation;
        if has_restarted {
            self.on_contact_lost(member.id);
            self.peers.insert(member.id, PeerState::new(member));
        }
        let peer = self.peers.get_mut(&member.id).expect("the peer was found above");
        peer.member = member;
        peer.active = true;
        peer.address_changed = has_moved;
        peer.last_in_sync = None;
        peer.offers.clear();
        peer.offers_sent.clear();
        peer.backup_speed = None;
        peer.backup_speed_sent = None;
        peer.missed_tombstone_gc = false;
        peer.replaced_at = None;
        peer.removable.clear();
        // The stored incarnation is what rejects an outdated copy of the peer's directory after this node restarts.
        if is_new_address || has_restarted {
            self.persist_members();
        }
        self.changed_peers.get_or_insert_default().insert(member.id);
        self.update_excuses();
        self.repeat_pending_writes(member.id, None);
        self.send_missing_members(member.id);
        // If the peer learned of this node first, its row arrived from an unknown sender and was dropped.
        let since = self.routing.version(member.id);
        if since.is_none_or(|row| row.generation != member.generation) {
            self.send(member.id, Message::RowWanted { since });
        }
        self.schedule_anti_entropy();
    }

    /// Announces the removed nodes and the inactive members that a peer has not acknowledged yet.
    ///
    /// Inactive members may hold stale replicas of deleted resources. The peer must know about them when it votes on
    /// tombstone collection, because by then it may be the only node that does.
    pub(super) fn send_missing_members(&mut self, to: NodeId) {
        self.send_removals(to);
        let Some(peer) = self.peers.get(&to) else { return };
        let missing =
            self.peers.values().filter(|other| !other.active && !peer.noted.contains(&other.member.id));
        let members: Vec<Member> = missing.map(|other| other.member).take(MAX_MISSING).collect();
        if !members.is_empty() {
            self.send(to, Message::Missing { members, removed: Vec::new() });
        }
    }

    /// Adds members, and persists the member list if any of them is new.
    fn add_members(&mut self, members: impl IntoIterator<Item = Member>) {
        let me = self.me.id;
        let known = self.peers.len();
        let others = members.into_iter().filter(|member| member.id != me);
        self.restore_members(others.map(|member| KnownMember { member, moved: false }));
        if self.peers.len() > known {
            self.persist_members();
        }
    }

    /// Handles a peer that has failed or left.
    pub(super) fn on_peer_inactive(&mut self, id: NodeId) {
        let Some(peer) = self.peers.get_mut(&id).filter(|peer| peer.active) else { return };
        peer.active = false;
        self.note_segments_before_absence();
        self.changed_peers.get_or_insert_default().insert(id);
        self.update_excuses();
        self.on_contact_lost(id);
    }

    /// Rechecks ownership and placement after changes in liveness or disk state, which can affect any
    /// resource. All changes since the last call share one scan of the catalog.
    pub(super) fn apply_membership_changes(&mut self) {
        let Some(moved) = self.changed_peers.take() else { return };
        self.invalidate_comparisons();
        for peer in self.peers.values_mut() {
            peer.is_comparison_complete = false;
            peer.unsynchronized = None;
        }
        self.invalidate_all_holders();
        self.placement_queue.extend(self.catalog.roots());
        let (active, inactive): (Vec<NodeId>, Vec<NodeId>) =
            moved.into_iter().partition(|id| self.is_active(*id));
        // An inactive node cannot hand over its leases, so take over its resources without waiting.
        let is_orphan =
            |root: &Digest| inactive.iter().any(|id| self.routing.replica_state(*id, root).is_some());
        for root in self.catalog.roots().filter(is_orphan).collect::<Vec<_>>() {
            if !self.owned.contains(&root) && self.owner(&root) == Some(self.me.id) {
                self.take_ownership(root);
            }
        }
        active.into_iter().for_each(|id| self.start_comparison(id));
    }

    /// Abandons all batches and requests in flight to or from a peer.
    fn on_contact_lost(&mut self, id: NodeId) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.outbox.clear();
            peer.offers.clear();
            peer.backup_speed = None;
        }
        // The peer's next incarnation reuses batch numbers, so a late acknowledgement could confirm the wrong
        // batch.
        self.in_flight_writes
            .values_mut()
            .for_each(|write| write.batch_acks.retain(|(from, ..)| *from != id));
        self.cancel_replication_to(id);
        self.handoffs.cancel_to(id);
        self.abort_rpcs(id);
    }

    /// Handles a message, unless it is from or for another incarnation.
    pub(super) fn on_envelope(&mut self, envelope: Envelope) {
        let Envelope { v, from, generation, to, life, floor, settled, message, .. } = envelope;
        // The notice is itself a `Noted`, so two removed nodes do not keep notifying each other.
        if self.removal.removed.contains(&from) && !matches!(message, Message::Noted { .. }) {
            return self.reject_removed_sender(from, generation);
        }
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let other_incarnation = generation != peer.member.generation || life != self.me.generation;
        if v != VERSION
            || to != self.me.id
            || other_incarnation && !injected_bugs::is_injected(Bug::HearsEarlierLives)
        {
            return;
        }
        // Messages can be reordered, so low-water marks only ever increase.
        peer.floor = peer.floor.max(floor);
        let floor = peer.floor;
        let outdated = peer.missed_tombstone_gc;
        if settled > peer.settled {
            peer.settled = settled;
            peer.cached_responses.extract_if(..settled, |_, _| true).for_each(drop);
        }
        match message {
            Message::Ask { ticket, request, authority, time_ms } => {
                self.on_peer_request(from, ticket, Call { authority, request: *request }, time_ms)
            }
            Message::Answer { ticket, response } => self.on_peer_response(from, ticket, response),
            Message::Withdraw { ticket } => self.on_request_withdrawn(from, ticket),
            Message::Offer { classes, backup_speed } => self.on_offer(from, classes, backup_speed),
            Message::Row { version, since, changes, names, removable, status } => {
                if Some(version) >= self.routing.version(from) {
                    peer.removable = removable;
                    self.on_peer_status(from, status);
                }
                self.apply_peer_row(from, version, since, &changes, names);
                // A row that starts over means that the peer has only just learned of this node, and has
                // dropped any earlier message.
                if since.is_none() {
                    self.send_missing_members(from);
                    self.repeat_comparison(from);
                }
            }
            Message::RowWanted { since } => {
                if let Some(peer) = self.peers.get_mut(&from) {
                    peer.row_sent = since;
                }
                self.send_row(from);
            }
            Message::Handover { root, leases, hops } => self.on_handover(root, leases, hops),
            // The sender no longer tracks batches below its floor, so they do not block tombstone collection.
            // Merging one could resurrect a deleted resource. The same applies to batches from a peer that
            // missed a collection.
            Message::Copy { batch, families } if batch >= floor && !outdated => {
                self.on_batch(from, batch, families)
            }
            Message::Copy { .. } => {}
            Message::Copied { batch, refused } => self.on_batch_ack(from, batch, &refused),
            Message::Missing { mut members, removed } => {
                self.on_removals(from, &removed);
                if self.removal.removed.contains(&from) {
                    return self.reject_removed_sender(from, generation);
                }
                members.truncate(MAX_PEERS.saturating_sub(self.peers.len()).min(MAX_MISSING));
                let noted = members.iter().map(|member| member.id).collect();
                self.add_members(members);
                self.send(from, Message::Noted { members: noted, removed: self.removals() });
            }
            Message::Noted { members, removed } => {
                self.on_removals(from, &removed);
                let known: Vec<NodeId> =
                    members.into_iter().filter(|id| self.peers.contains_key(id)).collect();
                if let Some(peer) = self.peers.get_mut(&from) {
                    peer.noted.extend(known);
                }
            }
            Message::Compare { number, summary } => self.on_compare(from, number, &summary),
            Message::Differ { number, parts, held } => self.on_differ(from, number, &parts, &held),
            Message::Want { roots } => self.queue_full_replicas(from, roots),
            Message::MayBury { dead } => self.on_tombstone_gc_proposal(from, dead),
            Message::Buriable { dead } => self.on_tombstone_gc_vote(from, dead),
            Message::Bury { mut dead } => {
                // The sender may have received the segment later.
                dead.retain(|(id, _)| !self.predates_absence(id));
                self.collect_tombstones(dead);
            }
        }
    }

    /// Publishes the durable state of a local replica in this node's routing row.
    pub(super) fn set_replica_state(&mut self, root: Digest, held: ReplicaState) {
        if self.local_row.set(root, held) {
            self.routing.set(self.me.id, RowChange { datum: root, held });
            self.on_holders_changed(root);
        }
    }

    /// Updates ownership and the under-replicated set after a resource's holders have changed.
    ///
    /// Missing replicas are placed only at the next anti-entropy pass, which gives those in transit time to
    /// appear in the routing table.
    fn on_holders_changed(&mut self, root: Digest) {
        if self.catalog.get(&root).is_none() {
            return self.forget_names_unless_held(&root);
        }
        self.invalidate_holders(&root);
        let mut holders = 0;
        let owner = replication::owner(self.active_holder_states(&root).inspect(|_| holders += 1));
        self.apply_owner(root, owner, None);
        let may_have_more = || holders as usize <= self.peers.values().filter(|peer| peer.active).count();
        if holders < self.replication_factor(&root) && may_have_more() {
            self.under_replicated.insert(root);
        } else {
            self.under_replicated.remove(&root);
        }
    }

    /// Sends the changes to the local routing row to all active peers that are behind.
    pub(super) fn broadcast_row(&mut self) {
        let version = Some(self.local_row.version());
        let behind = self.peers.iter().filter(|(_, peer)| peer.active && peer.row_sent != version);
        let behind: Vec<NodeId> = behind.map(|(id, _)| *id).collect();
        behind.into_iter().for_each(|id| self.send_row(id));
    }

    fn send_row(&mut self, id: NodeId) {
        loop {
            let Some(peer) = self.peers.get_mut(&id) else { return };
            let (since, changes, version) = self.local_row.changes_since(peer.row_sent, ROW_PAGE_SIZE);
            peer.row_sent = Some(version);
            let is_last = version == self.local_row.version();
            self.send_row_page(id, version, since, changes);
            if is_last {
                return;
            }
        }
    }

    /// Sends the version of the local row as a heartbeat, so that a peer that missed changes requests them.
    pub(super) fn send_row_version(&mut self, id: NodeId) {
        let version = self.local_row.version();
        let known = self.peers.get(&id).is_some_and(|peer| peer.row_sent == Some(version));
        if known {
            self.send_row_page(id, version, Some(version), Vec::new());
        }
    }

    fn send_row_page(
        &mut self,
        to: NodeId,
        version: RowVersion,
        since: Option<RowVersion>,
        changes: Vec<RowChange>,
    ) {
        let names = self.names_of(&changes);
        let removable = self.removable_members();
        self.send(to, Message::Row { version, since, changes, names, removable, status: self.status() });
    }

    /// Requests the missing changes to a peer's row. Many messages can reveal the same gap, so this is rate-limited.
    pub(super) fn request_row(&mut self, from: NodeId, since: Option<RowVersion>) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        if peer.row_requested_at.is_none_or(|at| self.now >= at + ROW_REQUEST_INTERVAL) {
            peer.row_requested_at = Some(self.now);
            self.send(from, Message::RowWanted { since });
        }
    }

    fn apply_peer_row(
        &mut self,
        from: NodeId,
        version: RowVersion,
        since: Option<RowVersion>,
        changes: &[RowChange],
        names: Vec<NameDigests>,
    ) {
        match self.routing.apply(from, since, changes, version) {
            ApplyOutcome::News(data) => {
                self.invalidate_comparisons();
                names.into_iter().for_each(|names| self.names.merge(names));
                for datum in data {
                    self.on_replica_stored(from, &datum);
                    self.on_holders_changed(datum);
                }
            }
            ApplyOutcome::Gap(since) => self.request_row(from, since),
            ApplyOutcome::Old => {}
        }
    }
}
