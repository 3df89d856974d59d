//! Membership and failure detection as a sans-I/O state machine, based on SWIM (Das, Gupta, Motivala 2002) as
//! implemented by the `foca` crate.
//!
//! In each period, a node probes one peer. A peer that responds neither directly nor through other nodes is suspected,
//! and a suspect that does not refute the suspicion in time is declared dead. Membership updates are piggybacked on the
//! same datagrams.
//!
//! This module adds the following to the protocol:
//! - A node that has not joined looks for peers every second. After joining, it keeps sending handshakes to discovered
//!   addresses that belong to no active member, and announcing itself to failed members, every 5 seconds. As a result,
//!   new nodes form one cluster, separately started clusters merge, and partitions heal.
//! - A datagram is fully validated before foca processes any of it.
//! - foca may send a death notice to a member that has just refuted its suspicion. That notice is dropped.
//! - A refused connection is evidence of a crash: the member is suspected immediately, with a shorter timeout.
//!
//! A node that is slow must not blame its peers. These measures follow Lifeguard (Dadgar, Phillips, Currey 2018):
//! - Late timers and a stalled listener lengthen a node's probe and suspicion timeouts (`local_health.rs`).
//! - A stall does not count toward any timeout, and waiting datagrams are read first (`timers.rs`, `suspicion.rs`).
//! - A suspect is notified and probed repeatedly, directly and through other nodes (the paper's buddy system). It also
//!   gets handshakes, whose responses arrive even if this node's listener is stalled.
//! - A node that receives no datagrams does not spread its suspicions, because the fault may be its own.
//!
//! The paper shortens a suspicion when other nodes confirm it. Here each node times only the suspicions that it raised
//! itself, so the healthiest node that fails to reach a member decides when it is declared dead.
//!
//! A node's generation must increase with each start. The cluster rejects a generation lower than the one it knows.

mod codec;
mod discovery;
mod identity;
mod local_health;
mod settings;
mod suspicion;
mod table;
#[cfg(test)]
mod tests;
mod timers;

use alloc::{collections::BTreeMap, vec::Vec};
use core::{net::SocketAddr, time::Duration};

use foca::{Foca, Header, Member as Update, Message, NoCustomBroadcast, Notification, State, Timer};

use self::{
    codec::Codec,
    discovery::PeerDiscovery,
    identity::SwimIdentity,
    local_health::LocalHealth,
    suspicion::Suspicion,
    table::MemberTable,
    timers::{TimerAction, TimerQueue},
};
pub use self::{
    settings::Settings,
    table::{Health, MemberStatus},
};
use crate::{
    member::{Member, NodeId},
    seeded_rng::SeededRng,
};

/// Maximum number of peers that a leaving member notifies directly. They gossip it to the rest.
const MAX_LEAVE_NOTICES: usize = 64;
/// Number of failed members that a node announces itself to per round. A node that has not joined uses one more.
const ANNOUNCE_FANOUT: usize = 2;

type Protocol = Foca<SwimIdentity, Codec, SeededRng, NoCustomBroadcast>;

/// An input to [`Swim::handle`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A datagram arrived from any sender.
    Datagram(Vec<u8>),
    /// Discovery produced this list of addresses, which replaces the previous one.
    Discovered(Vec<SocketAddr>),
    /// This member responded to a handshake.
    Greeted(Member),
    /// A connection to this member was refused.
    Refused(NodeId),
    /// This member responded to a request outside the membership protocol.
    Answered(NodeId),
    /// This node leaves the cluster gracefully. All later events are ignored.
    Leave,
    /// The time returned by [`Swim::deadline`] has been reached.
    Tick,
}

/// An action or notification for the runtime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send a datagram. Delivery is best-effort.
    Send {
        /// The receiver.
        to: Member,
        /// The payload, at most 16 KiB.
        datagram: Vec<u8>,
    },
    /// Send a handshake to this address to identify the node there, and report the response as [`Event::Greeted`].
    Greet(SocketAddr),
    /// A member has joined, recovered or restarted.
    Active(Member),
    /// A previously active member has failed or left.
    Inactive {
        /// The member's ID.
        id: NodeId,
        /// `true` if the member left gracefully.
        left: bool,
    },
}

/// Returns the sender that a datagram claims, or `None` if the datagram is malformed.
pub fn sender(datagram: &[u8]) -> Option<NodeId> {
    codec::decode_frame(datagram).ok().map(|decoded| decoded.header.src.member.id)
}

/// The membership state machine of one node. See the [module documentation](self).
pub struct Swim {
    me: Member,
    settings: Settings,
    protocol: Protocol,
    outbox: FocaOutput,
    timers: TimerQueue,
    table: MemberTable,
    discovery: PeerDiscovery,
    rng: SeededRng,
    /// The time of each member's latest refused connection.
    refusals: BTreeMap<NodeId, Duration>,
    /// The time of each suspect's latest response to a request or a handshake.
    suspect_responses: BTreeMap<NodeId, Duration>,
    local_health: LocalHealth,
    /// The last time that a failure or leave was gossiped ahead of schedule.
    last_eager_gossip: Option<Duration>,
    left: bool,
}

impl Swim {
    /// Creates the state machine. `known` lists members from earlier runs, which count as inactive until they are heard
    /// from. `seed` drives the random choices and should differ between nodes.
    pub fn new(me: Member, settings: Settings, seed: u64, known: impl IntoIterator<Item = Member>) -> Self {
        let settings = settings.clamped();
        let known: Vec<Member> = known.into_iter().collect();
        let discovery = PeerDiscovery::new(me, &known);
        Self {
            me,
            settings,
            protocol: Foca::new(SwimIdentity::new(me), settings.foca_config(), SeededRng::new(seed), Codec),
            outbox: FocaOutput::default(),
            timers: TimerQueue::default(),
            table: MemberTable::new(known.into_iter().filter(|member| member.id != me.id)),
            discovery,
            rng: SeededRng::new(!seed),
            refusals: BTreeMap::new(),
            suspect_responses: BTreeMap::new(),
            local_health: LocalHealth::new(&settings),
            last_eager_gossip: None,
            left: false,
        }
    }

    /// Processes an event and any timers that are due, and returns the resulting effects.
    pub fn handle(&mut self, now: Duration, event: Event) -> Vec<Effect> {
        if self.left {
            return Vec::new();
        }
        if let Some(deadline) = self.timers.deadline() {
            self.local_health.record_delay(now, now.saturating_sub(deadline));
        }
        let mut effects = Vec::new();
        match event {
            Event::Datagram(datagram) => self.receive(now, &datagram),
            Event::Discovered(addresses) => self.discovery.set_addresses(addresses, &mut self.rng),
            Event::Greeted(member) => self.on_handshake(now, member),
            Event::Refused(id) => self.on_refused(now, id),
            Event::Answered(id) => self.record_response(now, id),
            Event::Leave => return self.leave(),
            Event::Tick => {}
        }
        self.flush(now, &mut effects);
        while let Some(action) = self.timers.pop_due(now, self.settings.rtt) {
            self.fire_timer(now, action, &mut effects);
            self.flush(now, &mut effects);
        }
        if self.discovery_deadline().is_some_and(|at| at <= now) {
            self.discover(now, &mut effects);
            self.flush(now, &mut effects);
        }
        self.gossip_departures(now, &mut effects);
        effects
    }

    /// Returns the time of the next [`Event::Tick`], or `None` if there is no peer to discover or probe.
    pub fn deadline(&self, now: Duration) -> Option<Duration> {
        let at = [self.timers.deadline(), self.discovery_deadline()].into_iter().flatten().min()?;
        (!self.left).then(|| at.max(now))
    }

    /// Returns all known members except this node, ordered by ID: up to about 4,096 active ones, and the 4,096 inactive
    /// ones that were heard from most recently.
    pub fn nodes(&self) -> impl Iterator<Item = &MemberStatus> {
        self.table.nodes()
    }

    /// Returns the factor by which this node lengthens its timeouts because it has been slow itself, from 1 to 9. The
    /// runtime should apply it to its own timeouts for peers.
    pub fn local_health_multiplier(&self, now: Duration) -> u32 {
        self.local_health.multiplier(now)
    }

    /// Records that the part of this node that receives datagrams was unable to run for `delay`. Call it if that part
    /// runs on other threads, whose stalls do not show as late ticks. Report a long stall in parts while it lasts.
    pub fn record_listener_delay(&mut self, now: Duration, delay: Duration) {
        self.local_health.record_delay(now, delay);
    }

    fn discovery_deadline(&self) -> Option<Duration> {
        self.discovery.deadline(self.table.inactive_count(), &self.settings)
    }

    fn receive(&mut self, now: Duration, datagram: &[u8]) {
        let Ok(decoded) = codec::decode_frame(datagram) else { return };
        let from = decoded.header.src.member.id;
        self.table.record_datagram(from, now);
        if !self.table.is_full() {
            self.with_protocol(|protocol, outbox| protocol.handle_data(decoded.body, outbox));
        } else if self.table.get(from).is_some() {
            // The table is full, so accept only updates about members that are already in it.
            let known = |id| id == self.me.id || self.table.get(id).is_some();
            let body = decoded.retain_members(known);
            self.with_protocol(|protocol, outbox| protocol.handle_data(&body, outbox));
        }
    }

    /// Records that a member responded outside the membership protocol, which prolongs a suspicion of it.
    fn record_response(&mut self, now: Duration, id: NodeId) {
        self.table.record_contact(id, now);
        if self.table.is_suspected(id) {
            self.suspect_responses.insert(id, now);
        }
    }

    /// Handles a handshake response by announcing this node, unless it has joined and the responder is known to be
    /// active.
    fn on_handshake(&mut self, now: Duration, member: Member) {
        if member.id == self.me.id {
            return;
        }
        self.record_response(now, member.id);
        let active = self.table.get(member.id).filter(|status| status.health.is_active());
        if !self.discovery.is_joined()
            || active.is_none_or(|status| status.member.generation < member.generation)
        {
            self.with_protocol(|protocol, outbox| protocol.announce(SwimIdentity::new(member), outbox));
        }
    }

    /// Suspects a member that refused a connection, with a shorter timeout. A live member refutes this in time.
    /// Rate-limited per member, so that a firewall between two live nodes does not flood the cluster with suspicions.
    fn on_refused(&mut self, now: Duration, id: NodeId) {
        self.refusals.retain(|_, at| now < *at + self.settings.announce);
        let entry = self.protocol.iter_members().find(|entry| entry.id().member.id == id).cloned();
        let Some(entry) = entry else { return };
        let Some(token) = self.outbox.token else { return };
        if self.refusals.contains_key(&id) {
            return;
        }
        self.refusals.insert(id, now);
        let member_id = entry.id().clone();
        let incarnation = entry.incarnation();
        let suspected = Update::new(member_id.clone(), incarnation, State::Suspect);
        self.with_protocol(|protocol, outbox| protocol.apply_many([suspected].into_iter(), true, outbox));
        let timeout = Timer::ChangeSuspectToDown { member_id, incarnation, token };
        self.outbox.timers.push((timeout, self.settings.refusal));
    }

    /// Gossips a failure or leave immediately instead of at the next interval. Rate-limited in case many members fail.
    fn gossip_departures(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let has_departure = effects.iter().any(|effect| matches!(effect, Effect::Inactive { .. }));
        if has_departure && self.last_eager_gossip.is_none_or(|at| at + self.settings.gossip / 4 <= now) {
            self.last_eager_gossip = Some(now);
            self.with_protocol(|protocol, outbox| protocol.gossip(outbox));
            self.flush(now, effects);
        }
    }

    fn fire_timer(&mut self, now: Duration, action: TimerAction, effects: &mut Vec<Effect>) {
        match action {
            TimerAction::Protocol(timer) => {
                self.with_protocol(|protocol, outbox| protocol.handle_timer(timer, outbox))
            }
            TimerAction::Suspicion(suspicion) => self.advance_suspicion(now, suspicion, effects),
        }
    }

    /// Probes a suspect again, or declares it dead if it has missed all its chances to refute.
    fn advance_suspicion(&mut self, now: Duration, mut suspicion: Suspicion, effects: &mut Vec<Effect>) {
        let update = suspicion.update();
        if !self.protocol.iter_members().any(|entry| *entry == update) {
            return;
        }
        let suspect = suspicion.suspect.member;
        let responded_at = self.suspect_responses.get(&suspect.id).copied();
        let Some(probe) = suspicion.next_probe(now, self.local_health.multiplier(now), responded_at) else {
            let timeout = suspicion.into_timeout();
            return self.with_protocol(|protocol, outbox| protocol.handle_timer(timeout, outbox));
        };
        self.probe_suspect(&update);
        // A healthy member refutes after the first probe, which saves the handshake.
        if probe > 1 {
            effects.push(Effect::Greet(suspect.address));
        }
        self.timers.set(now + suspicion.interval, TimerAction::Suspicion(suspicion));
    }

    /// Notifies a suspect of the suspicion, directly and through other nodes, so that its response can refute it.
    fn probe_suspect(&mut self, update: &Update<SwimIdentity>) {
        let identity = update.id();
        let others = self.protocol.iter_members().map(|entry| entry.id()).filter(|id| *id != identity);
        let mut helpers: Vec<_> = others.cloned().collect();
        self.rng.retain_sample(self.settings.helpers, &mut helpers);
        let indirect_probe = Message::PingReq { target: identity.clone(), probe_number: 0 };
        let probes = helpers.into_iter().map(|helper| (helper, indirect_probe.clone()));
        for (to, message) in probes.chain([(identity.clone(), Message::Ping(0))]) {
            let body = self.encode_with_update(&to, message, update);
            self.outbox.datagrams.push((to, body));
        }
    }

    /// Encodes a message from this node with one update. Incarnation 0 is safe to send, because peers keep the higher
    /// one that they already know.
    fn encode_with_update(
        &self,
        to: &SwimIdentity,
        message: Message<SwimIdentity>,
        update: &Update<SwimIdentity>,
    ) -> Vec<u8> {
        let src = self.protocol.identity().clone();
        let dst = to.clone();
        codec::encode_body(&Header { src, src_incarnation: 0, dst, message }, core::slice::from_ref(update))
    }

    /// Sends handshakes to unknown addresses, and announces this node to a few failed members. Until it has joined, it
    /// also announces itself to active members.
    fn discover(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let unknown = self.discovery.next_handshakes(now, self.table.nodes(), &self.settings);
        effects.extend(unknown.into_iter().map(Effect::Greet));
        let joined = self.discovery.is_joined();
        let is_target = |status: &&MemberStatus| match status.health {
            Health::Active | Health::Suspected => !joined,
            Health::Failed => true,
            Health::Left => false,
        };
        let mut targets: Vec<_> = self.table.nodes().filter(is_target).map(|status| status.member).collect();
        self.rng.retain_sample(ANNOUNCE_FANOUT + usize::from(!joined), &mut targets);
        for member in targets {
            self.with_protocol(|protocol, outbox| protocol.announce(SwimIdentity::new(member), outbox));
        }
    }

    fn leave(&mut self) -> Vec<Effect> {
        self.left = true;
        self.timers.clear();
        let leave_notice =
            Update::new(self.protocol.identity().clone(), codec::LEAVE_INCARNATION, State::Down);
        let mut others: Vec<_> = self.protocol.iter_members().map(|entry| entry.id()).collect();
        self.rng.retain_sample(MAX_LEAVE_NOTICES, &mut others);
        let send_to = |to: &SwimIdentity| {
            let body = self.encode_with_update(to, Message::Gossip, &leave_notice);
            Effect::Send { to: to.member, datagram: codec::encode_frame(&body) }
        };
        others.into_iter().map(send_to).collect()
    }

    /// Calls into foca and records whether membership may have changed. Errors need no handling: foca drops datagrams
    /// that claim to come from this node or ask it to probe itself, and restarts an incomplete probe.
    fn with_protocol(
        &mut self,
        operation: impl FnOnce(&mut Protocol, &mut FocaOutput) -> Result<(), foca::Error>,
    ) {
        let had_updates = self.protocol.updates_backlog() > 0;
        let failed = operation(&mut self.protocol, &mut self.outbox).is_err();
        self.outbox.changed |= had_updates || failed || self.protocol.updates_backlog() > 0;
    }

    /// Turns foca's pending timers, datagrams and membership changes into effects.
    fn flush(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        if let Some(joined) = self.outbox.joined.take() {
            self.discovery.set_joined(joined, now);
        }
        for (timer, after) in core::mem::take(&mut self.outbox.timers) {
            self.schedule_timer(now, after, timer);
        }
        // If nothing has arrived for a whole period, this node may be the faulty one, so it withholds its suspicions.
        let period = self.settings.period * self.local_health.multiplier(now);
        let is_isolated = now > self.table.last_datagram() + period;
        for (to, mut body) in core::mem::take(&mut self.outbox.datagrams) {
            if !self.may_send(&to, &body) {
                continue;
            }
            if is_isolated && let Ok(decoded) = codec::decode_body(&body) {
                body = decoded.without_suspicions_of_others();
            }
            effects.push(Effect::Send { to: to.member, datagram: codec::encode_frame(&body) });
        }
        // Every membership change also queues an update for peers, so without one the table is already current.
        if core::mem::take(&mut self.outbox.changed) {
            self.sync_table(now, effects);
        }
    }

    fn schedule_timer(&mut self, now: Duration, after: Duration, timer: Timer<SwimIdentity>) {
        match timer {
            Timer::ChangeSuspectToDown { member_id, incarnation, token } => {
                let suspicion = Suspicion::new(member_id, incarnation, token, after);
                self.timers.set(now, TimerAction::Suspicion(suspicion));
            }
            Timer::ProbeRandomMember(_) | Timer::SendIndirectProbe { .. } => {
                let timeout = after * self.local_health.multiplier(now);
                self.timers.set(now + timeout, TimerAction::Protocol(timer));
            }
            Timer::PeriodicAnnounce(_)
            | Timer::PeriodicAnnounceDown(_)
            | Timer::PeriodicGossip(_)
            | Timer::RemoveDown(_) => self.timers.set(now + after, TimerAction::Protocol(timer)),
        }
    }

    /// Returns `false` for a datagram to this node itself, and for the death notice that foca 2.0.0 wrongly sends to a
    /// member that refuted its suspicion in time.
    fn may_send(&self, to: &SwimIdentity, body: &[u8]) -> bool {
        let is_false_notice =
            codec::is_turn_undead(body) && self.protocol.iter_members().any(|entry| entry.id() == to);
        to.member.id != self.me.id && !is_false_notice
    }

    fn sync_table(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        for entry in self.protocol.iter_membership_state() {
            let member = entry.id().member;
            let health = health(entry);
            let known = self
                .table
                .get(member.id)
                .is_some_and(|status| (status.member, status.health) == (member, health));
            if member.id != self.me.id && !known {
                effects.extend(self.table.update(now, member, health));
            }
        }
        self.suspect_responses.retain(|id, _| self.table.is_suspected(*id));
        for id in self.table.trim() {
            let entry = self.protocol.iter_membership_state().find(|entry| entry.id().member.id == id);
            if let Some(evicted) = entry.map(|entry| entry.id().clone()) {
                self.with_protocol(|protocol, outbox| {
                    protocol.handle_timer(Timer::RemoveDown(evicted), outbox)
                });
            }
        }
    }
}

fn health(entry: &Update<SwimIdentity>) -> Health {
    match entry.state() {
        State::Alive => Health::Active,
        State::Suspect => Health::Suspected,
        State::Down if entry.incarnation() == codec::LEAVE_INCARNATION => Health::Left,
        State::Down => Health::Failed,
    }
}

/// The output of foca that has not been turned into effects yet.
#[derive(Debug, Default)]
struct FocaOutput {
    datagrams: Vec<(SwimIdentity, Vec<u8>)>,
    timers: Vec<(Timer<SwimIdentity>, Duration)>,
    joined: Option<bool>,
    changed: bool,
    /// The token of foca's current timers.
    token: Option<foca::TimerToken>,
}

impl foca::Runtime<SwimIdentity> for &mut FocaOutput {
    fn notify(&mut self, notification: Notification<'_, SwimIdentity>) {
        self.changed = true;
        match notification {
            Notification::Active => self.joined = Some(true),
            Notification::Idle | Notification::Defunct | Notification::Rejoin(_) => self.joined = Some(false),
            Notification::MemberUp(_) | Notification::MemberDown(_) | Notification::Rename(..) => {}
        }
    }

    fn send_to(&mut self, to: SwimIdentity, data: &[u8]) {
        self.datagrams.push((to, data.to_vec()));
    }

    fn submit_after(&mut self, timer: Timer<SwimIdentity>, after: Duration) {
        if let Timer::ProbeRandomMember(token) = timer {
            self.token = Some(token);
        }
        self.timers.push((timer, after));
    }
}
