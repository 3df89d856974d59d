//! The other db nodes: who is there, what each was told, and the letters to and from them.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use super::{Effect, Envelope, Message, Node, Offer, Response, Ticket, outbox::Outbox, protocol::VERSION};
use crate::{
    id::Digest,
    injected_bugs::{self, Bug},
    member::{KnownMember, Member, NodeId, OwnerRank},
    replication,
    routing::{ApplyOutcome, ReplicaState, RowChange, RowVersion},
};

/// Another db node.
pub(super) struct Peer {
    pub(super) member: Member,
    pub(super) active: bool,
    /// Whether it had another address before.
    pub(super) address_changed: bool,
    /// Whether deletions were forgotten while it was away: what is still on its way from it may be of before them.
    pub(super) missed_tombstone_gc: bool,
    /// Whether its disk has no room for more.
    pub(super) disk_full: bool,
    /// How far it was told of this node's row.
    told: Option<RowVersion>,
    /// When it was asked last for what is missing of its own.
    row_wanted: Option<Duration>,
    /// What it has to hand out, as far as is known.
    pub(super) offer: Offer,
    /// How often it said so.
    pub(super) offers_received: u64,
    /// What it was told of this node's.
    pub(super) offer_sent: Offer,
    /// How much was taken of what it offered: see `dispatch.rs`.
    pub(super) stride_pass: u64,
    pub(super) outbox: Outbox,
    /// Copies of it that are numbered lower are not heard any more.
    floor: u64,
    /// The same of its questions, and the answers to those by which something was changed, or that it gave up.
    settled: Ticket,
    pub(super) cached_responses: BTreeMap<Ticket, Response>,
    /// The change after which it was compared with last, until it answers.
    pub(super) pending_comparison: Option<u64>,
    /// When it was compared with last.
    pub(super) compared_at: Duration,
    /// The change after which nothing was found to differ, and when that was.
    pub(super) last_in_sync: Option<(u64, Duration)>,
    /// The nodes that it is known to have heard of.
    noted: BTreeSet<NodeId>,
}

impl Peer {
    fn new(member: Member) -> Self {
        Self {
            member,
            active: false,
            address_changed: false,
            missed_tombstone_gc: false,
            disk_full: false,
            told: None,
            row_wanted: None,
            offer: Offer::default(),
            offers_received: 0,
            offer_sent: Offer::default(),
            stride_pass: 0,
            outbox: Outbox::default(),
            floor: 0,
            settled: 0,
            cached_responses: BTreeMap::new(),
            pending_comparison: None,
            compared_at: Duration::ZERO,
            last_in_sync: None,
            noted: BTreeSet::new(),
        }
    }

    pub(super) fn cache_response(&mut self, theirs: Ticket, response: Response) {
        if !self.is_settled(theirs) {
            self.cached_responses.insert(theirs, response);
        }
        if self.cached_responses.len() > MAX_ANSWERS {
            self.cached_responses.pop_first();
        }
    }

    /// Whether a question of it is not heard any more.
    pub(super) fn is_settled(&self, theirs: Ticket) -> bool {
        theirs < self.settled || self.cached_responses.contains_key(&theirs)
    }
}

/// How many answers are kept for a node that may not have heard them.
const MAX_ANSWERS: usize = 4096;

/// How many members one letter names.
const MAX_MISSING: usize = 256;
/// How many members are known at most by hearsay.
const MAX_PEERS: usize = 8192;

/// How long after a node was asked for what is missing of its row it may be asked again.
const WANT_AGAIN: Duration = Duration::from_millis(200);

/// How many changes of a row one letter carries.
const ROW_PAGE: usize = 4096;

impl Node {
    /// Takes note of the members that were known in an earlier life of this node, itself included: the others are not there
    /// until it is said.
    pub fn restore_members(&mut self, members: impl IntoIterator<Item = KnownMember>) {
        for KnownMember { member, moved } in members {
            if member.id == self.me.id {
                self.address_changed = moved || member.address != self.me.address;
            } else {
                self.peers
                    .entry(member.id)
                    .or_insert_with(|| Peer { address_changed: moved, ..Peer::new(member) });
            }
        }
    }

    /// Has all members written down that are known.
    fn write_down(&mut self) {
        let me = KnownMember { member: self.me, moved: self.address_changed };
        let others =
            self.peers.values().map(|peer| KnownMember { member: peer.member, moved: peer.address_changed });
        self.effects.push(Effect::Remember(others.chain([me]).collect()));
    }

    /// The other db nodes, and whether they are there.
    pub fn members(&self) -> impl Iterator<Item = (Member, bool)> {
        self.peers.values().map(|peer| (peer.member, peer.active))
    }

    /// How many data a node holds, as far as is known.
    pub fn load(&self, node: NodeId) -> u64 {
        self.routing.load(node)
    }

    pub(super) fn is_active(&self, node: NodeId) -> bool {
        node == self.me.id || self.peers.get(&node).is_some_and(|peer| peer.active)
    }

    /// The other nodes that are there.
    pub(super) fn active_peers(&self) -> Vec<NodeId> {
        self.peers.iter().filter(|(_, peer)| peer.active).map(|(id, _)| *id).collect()
    }

    pub(super) fn is_alone(&self) -> bool {
        !self.peers.values().any(|peer| peer.active)
    }

    /// The active nodes that hold a thing, the owner first. This node is one of them as soon as it has it in memory.
    pub(super) fn active_holders(&self, root: &Digest) -> Vec<NodeId> {
        let holders = self.holding(root).map(|(member, full)| (full, member.owner_rank(), member.id));
        let mut holders: Vec<(bool, OwnerRank, NodeId)> = holders.collect();
        holders.sort_unstable();
        holders.into_iter().map(|(.., id)| id).collect()
    }

    pub(super) fn owner(&self, root: &Digest) -> Option<NodeId> {
        replication::owner(self.holding(root))
    }

    /// The active nodes that hold a thing, and whether each is full.
    fn holding(&self, root: &Digest) -> impl Iterator<Item = (&Member, bool)> {
        let others = self.routing.holders(root).iter().filter_map(|(holder, _)| self.peers.get(holder));
        let others = others.filter(|peer| peer.active).map(|peer| (&peer.member, peer.disk_full));
        others.chain(self.catalog.get(root).map(|_| (&self.me, self.disk_full)))
    }

    pub(super) fn send(&mut self, to: NodeId, message: Message) {
        let Some(peer) = self.peers.get(&to) else { return };
        let letter = Envelope {
            v: VERSION,
            from: self.me.id,
            generation: self.me.generation,
            to,
            life: peer.member.generation,
            floor: peer.outbox.low_water_mark(),
            settled: self.rpc.low_water_mark(),
            trace: None,
            message,
        };
        self.effects.push(Effect::Send { to, letter });
    }

    /// A node is there: new, back, or started again.
    pub(super) fn on_peer_active(&mut self, member: Member) {
        if member.id == self.me.id {
            return;
        }
        self.note_members([member]);
        let Some(peer) = self.peers.get(&member.id) else { return };
        if member.generation < peer.member.generation || (peer.active && peer.member == member) {
            return;
        }
        let moves = member.address != peer.member.address;
        let has_moved = peer.address_changed || moves;
        if member.generation > peer.member.generation {
            self.lost_contact(member.id);
            self.peers.insert(member.id, Peer::new(member));
        }
        let peer = self.peers.get_mut(&member.id).expect("it was just there");
        (peer.member, peer.active, peer.address_changed, peer.last_in_sync) = (member, true, has_moved, None);
        (peer.offer, peer.offer_sent, peer.missed_tombstone_gc) = (Offer::default(), Offer::default(), false);
        if moves {
            self.write_down();
        }
        self.changed_peers.get_or_insert_default().insert(member.id);
        self.send_missing_members(member.id);
        self.schedule_anti_entropy();
    }

    /// Tells a node of those that are not there, until it has taken note: what they hold may be older than a deletion
    /// that it is asked to forget one day, when nobody else may know of them any more.
    pub(super) fn send_missing_members(&mut self, to: NodeId) {
        let Some(peer) = self.peers.get(&to) else { return };
        let missing =
            self.peers.values().filter(|other| !other.active && !peer.noted.contains(&other.member.id));
        let members: Vec<Member> = missing.map(|other| other.member).take(MAX_MISSING).collect();
        if !members.is_empty() {
            self.send(to, Message::Missing { members });
        }
    }

    /// Takes note of members; those that are new are written down.
    fn note_members(&mut self, members: impl IntoIterator<Item = Member>) {
        let (me, known) = (self.me.id, self.peers.len());
        let others = members.into_iter().filter(|member| member.id != me);
        self.restore_members(others.map(|member| KnownMember { member, moved: false }));
        if self.peers.len() > known {
            self.write_down();
        }
    }

    /// A node is not there any more.
    pub(super) fn on_peer_inactive(&mut self, id: NodeId) {
        let Some(peer) = self.peers.get_mut(&id).filter(|peer| peer.active) else { return };
        peer.active = false;
        self.changed_peers.get_or_insert_default().insert(id);
        self.lost_contact(id);
    }

    /// After nodes came, went or ran out of room anything may have another owner, or lack copies. However many they are,
    /// all things are looked through once.
    pub(super) fn apply_membership_changes(&mut self) {
        let Some(moved) = self.changed_peers.take() else { return };
        self.invalidate_comparisons();
        self.invalidate_all_holders();
        self.placement_queue.extend(self.catalog.roots());
        let (here, gone): (Vec<NodeId>, Vec<NodeId>) = moved.into_iter().partition(|id| self.is_active(*id));
        // Nobody hands over what a dead node owned.
        let is_orphan = |root: &Digest| gone.iter().any(|id| self.routing.replica_state(*id, root).is_some());
        for root in self.catalog.roots().filter(is_orphan).collect::<Vec<_>>() {
            if !self.owned.contains(&root) && self.owner(&root) == Some(self.me.id) {
                self.take_ownership(root);
            }
        }
        here.into_iter().for_each(|id| self.start_comparison(id));
    }

    /// Nothing that was under way with a node will be answered.
    fn lost_contact(&mut self, id: NodeId) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.outbox.clear();
            peer.offer = Offer::default();
        }
        // In its next life it gives the numbers of its batches to others.
        self.in_flight_writes
            .values_mut()
            .for_each(|write| write.batch_acks.retain(|(from, ..)| *from != id));
        self.cancel_replication_to(id);
        self.abort_rpcs(id);
    }

    /// Reads a letter, unless it is of another life of its sender or for another life of this node.
    pub(super) fn on_envelope(&mut self, letter: Envelope) {
        let Envelope { v, from, generation, to, life, floor, settled, trace: _, message } = letter;
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let other_life = generation != peer.member.generation || life != self.me.generation;
        if v != VERSION
            || to != self.me.id
            || other_life && !injected_bugs::is_injected(Bug::HearsEarlierLives)
        {
            return;
        }
        peer.floor = peer.floor.max(floor);
        let (floor, outdated) = (peer.floor, peer.missed_tombstone_gc);
        if settled > peer.settled {
            peer.settled = settled;
            peer.cached_responses.extract_if(..settled, |_, _| true).for_each(drop);
        }
        match message {
            Message::Ask { ticket, request, time_ms } => {
                self.on_peer_request(from, ticket, *request, time_ms)
            }
            Message::Answer { ticket, response } => self.on_peer_response(from, ticket, response),
            Message::Withdraw { ticket } => self.on_request_withdrawn(from, ticket),
            Message::Offer(offer) => self.on_offer(from, offer),
            Message::Row { version, since, changes, full } => {
                // It has just come to know of this node: what it was told before then it has not heard.
                if since.is_none() {
                    self.send_missing_members(from);
                }
                self.on_peer_disk_full(from, version, full);
                self.learn_row(from, version, since, &changes);
            }
            Message::RowWanted { since } => {
                if let Some(peer) = self.peers.get_mut(&from) {
                    peer.told = since;
                }
                self.tell_row_to(from);
            }
            Message::Handover { root, leases, hops } => self.on_handover(root, leases, hops),
            Message::Copy { batch, families } if batch >= floor && !outdated => {
                self.on_batch(from, batch, families)
            }
            Message::Copy { .. } => {}
            Message::Copied { batch, refused } => self.on_batch_ack(from, batch, &refused),
            Message::Missing { mut members } => {
                members.truncate(MAX_PEERS.saturating_sub(self.peers.len()).min(MAX_MISSING));
                let noted = members.iter().map(|member| member.id).collect();
                self.note_members(members);
                self.send(from, Message::Noted { members: noted });
            }
            Message::Noted { members } => {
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
            Message::Bury { dead } => self.collect_tombstones(dead),
        }
    }

    /// Notes in this node's row what it now has on its disk.
    pub(super) fn set_replica_state(&mut self, root: Digest, held: ReplicaState) {
        if self.local_row.set(root, held) {
            self.routing.set(self.me.id, RowChange { datum: root, held });
            self.review(root);
        }
    }

    /// The holders of a thing have changed. Copies that are missing are ordered at the next sweep: those that are on
    /// their way are heard of first.
    fn review(&mut self, root: Digest) {
        if self.catalog.get(&root).is_none() {
            return;
        }
        self.invalidate_holders(&root);
        let mut holders = 0;
        let owner = replication::owner(self.holding(&root).inspect(|_| holders += 1));
        self.apply_owner(root, owner, None);
        let may_have_more = || holders as usize <= self.peers.values().filter(|peer| peer.active).count();
        if holders < self.replication_factor(&root) && may_have_more() {
            self.under_replicated.insert(root);
        } else {
            self.under_replicated.remove(&root);
        }
    }

    /// Tells the others what has changed in this node's row.
    pub(super) fn broadcast_row(&mut self) {
        let version = Some(self.local_row.version());
        let behind = self.peers.iter().filter(|(_, peer)| peer.active && peer.told != version);
        let behind: Vec<NodeId> = behind.map(|(id, _)| *id).collect();
        behind.into_iter().for_each(|id| self.tell_row_to(id));
    }

    fn tell_row_to(&mut self, id: NodeId) {
        loop {
            let Some(peer) = self.peers.get_mut(&id) else { return };
            let (since, changes, version) = self.local_row.changes_since(peer.told, ROW_PAGE);
            peer.told = Some(version);
            let is_last = version == self.local_row.version();
            self.send(id, Message::Row { version, since, changes, full: self.disk_full });
            if is_last {
                return;
            }
        }
    }

    /// Says how far this node's row has come: who has missed something asks for it.
    pub(super) fn send_row_version(&mut self, id: NodeId) {
        let version = self.local_row.version();
        let known = self.peers.get(&id).is_some_and(|peer| peer.told == Some(version));
        if known {
            let (since, changes) = (Some(version), Vec::new());
            self.send(id, Message::Row { version, since, changes, full: self.disk_full });
        }
    }

    fn learn_row(
        &mut self,
        from: NodeId,
        version: RowVersion,
        since: Option<RowVersion>,
        changes: &[RowChange],
    ) {
        match self.routing.apply(from, since, changes, version) {
            ApplyOutcome::News(data) => {
                self.invalidate_comparisons();
                for datum in data {
                    self.on_replica_stored(from, &datum);
                    self.review(datum);
                }
            }
            // Many letters that came too early tell of one gap.
            ApplyOutcome::Gap(since) => {
                let now = self.now;
                let Some(peer) = self.peers.get_mut(&from) else { return };
                if peer.row_wanted.is_none_or(|at| now >= at + WANT_AGAIN) {
                    peer.row_wanted = Some(now);
                    self.send(from, Message::RowWanted { since });
                }
            }
            ApplyOutcome::Old => {}
        }
    }
}

impl Node {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `restore_members`")]
    pub fn remember(&mut self, members: impl IntoIterator<Item = KnownMember>) {
        self.restore_members(members)
    }
}
