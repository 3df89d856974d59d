//! The event loop that drives the SWIM state machine.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, RandomState},
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{body::Body, http::StatusCode};
use dml_core::{
    member::{Member, NodeId},
    swim::{Effect, Event, MemberStatus, Settings, Swim},
};
use dml_net_protocol::{mismatch::ProtocolMismatch, routes::SWIM};
use dml_net_transport::{
    discovery::{Discovery, address_cache::is_valid_node_address},
    handshake::{HandshakeOutcome, greet},
    peer::{Dialer, PeerError},
};
use hyper::Request;
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::Instant,
};

use super::{Change, SNAPSHOT_MAX_AGE};
use crate::mismatches::Mismatches;

/// Maximum number of datagrams in flight, in total and per member. Further ones are dropped.
const MAX_IN_FLIGHT: usize = 256;
const MAX_IN_FLIGHT_PER_MEMBER: usize = 8;

/// Maximum interval between discovery polls while no other node is active.
const ISOLATED_DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);

/// Time after startup before a node warns that it cannot reach any other.
const ISOLATION_WARNING_DELAY: Duration = Duration::from_secs(5);

pub(super) enum DriverCommand {
    Event(Event),
    Suspect(NodeId),
    /// The runtime that serves the listener was stalled for this long.
    ListenerDelay(Duration),
    Leave(oneshot::Sender<()>),
}

/// The event loop around the SWIM state machine: waits for an event or a deadline, passes it on, and performs
/// the effects.
pub(super) struct MembershipDriver {
    swim: Swim,
    me: Member,
    /// Address of this node's previous incarnation, if it was different.
    previous_address: Option<SocketAddr>,
    /// True if this node's data directory is a copy of one that has been used since.
    is_copy: bool,
    pub(super) start: Instant,
    /// The published snapshot of the member table, and the time of its next update.
    pub(super) seen: Arc<Mutex<Vec<MemberStatus>>>,
    publish_at: Option<Duration>,
    changes: mpsc::UnboundedSender<Change>,
    /// The number of members that were reported as active when the first attempts to reach others had ended.
    pub(super) first_contact: watch::Sender<Option<usize>>,
    discovery: Discovery,
    dial: Dialer,
    /// Timeout for sending a datagram while this node is healthy.
    timeout: Duration,
    tasks: JoinSet<TaskOutcome>,
    /// Addresses with a handshake in progress, and the number of that attempt from 1.
    handshakes: BTreeMap<SocketAddr, u32>,
    /// Members that are active according to SWIM.
    active: BTreeMap<NodeId, Member>,
    /// Members that have responded directly to this node and have not failed since.
    reached: BTreeMap<NodeId, Member>,
    /// Members reported as active to the db state machine. They must be both active and reached, because the
    /// state machine waits for every active member.
    reported: BTreeMap<NodeId, Member>,
    /// Addresses at which nodes of other clusters were found, so that each is logged once.
    foreign: BTreeSet<SocketAddr>,
    pub(super) mismatches: Mismatches,
    /// True once the warning that no node is reachable has been logged.
    has_warned: bool,
    /// Number of datagrams in flight to each member.
    in_flight: BTreeMap<NodeId, usize>,
}

/// The outcome of a background request.
enum TaskOutcome {
    Sent(Member, Result<StatusCode, PeerError>),
    Greeted(SocketAddr, Result<HandshakeOutcome, PeerError>),
}

impl MembershipDriver {
    pub(super) fn new(
        me: Member,
        known: Vec<Member>,
        discovery: Discovery,
        dial: Dialer,
        settings: Settings,
        changes: mpsc::UnboundedSender<Change>,
    ) -> Self {
        let seed = RandomState::new().hash_one(me.id.number());
        let previous_address = known.iter().find(|member| member.id == me.id && member.address != me.address);
        let previous_address = previous_address.map(|member| member.address);
        Self {
            swim: Swim::new(me, settings, seed, known),
            me,
            previous_address,
            is_copy: false,
            start: Instant::now(),
            seen: Arc::default(),
            publish_at: None,
            changes,
            first_contact: watch::Sender::new(None),
            discovery,
            dial,
            timeout: settings.period.min(Duration::from_secs(1)),
            tasks: JoinSet::new(),
            handshakes: BTreeMap::new(),
            active: BTreeMap::new(),
            reached: BTreeMap::new(),
            reported: BTreeMap::new(),
            foreign: BTreeSet::new(),
            mismatches: Mismatches::default(),
            has_warned: false,
            in_flight: BTreeMap::new(),
        }
    }

    pub(super) async fn run(mut self, mut messages: mpsc::Receiver<DriverCommand>) {
        self.publish();
        // Check whether the original still runs at the previous address. This must happen before other nodes
        // learn of this incarnation, which would displace the original.
        if let Some(address) = self.previous_address
            && let Ok(outcome) = greet(&self.dial.peer(address), self.dial.cluster(), Some(self.me)).await
        {
            self.handle_completion(TaskOutcome::Greeted(address, Ok(outcome)));
        }
        let discovery = self.discovery.clone();
        let find = async |pause: Duration| {
            tokio::time::sleep(pause).await;
            discovery.refresh().await
        };
        let mut discovering = Box::pin(find(Duration::ZERO));
        let mut has_discovered = false;
        while !self.is_copy {
            if has_discovered {
                self.check_first_contact();
            }
            let deadlines = [self.swim.deadline(self.start.elapsed()), self.publish_at];
            let deadline = deadlines.into_iter().flatten().min();
            let sleep = async {
                match deadline {
                    Some(at) => tokio::time::sleep_until(self.start + at).await,
                    None => std::future::pending().await,
                }
            };
            // The order is biased so that, after a stall, pending responses are read before any timer
            // suspects a member.
            tokio::select! {
                biased;
                message = messages.recv() => match message {
                    Some(DriverCommand::Event(event)) => self.handle(event),
                    Some(DriverCommand::Suspect(id)) => {
                        if let Some(member) = self.reached.get(&id) {
                            self.greet(member.address);
                        }
                    }
                    Some(DriverCommand::ListenerDelay(delay)) => {
                        self.swim.record_listener_delay(self.start.elapsed(), delay);
                    }
                    Some(DriverCommand::Leave(done)) => {
                        self.handle(Event::Leave);
                        messages.close();
                        while self.tasks.join_next().await.is_some() {}
                        let _ = done.send(());
                        return;
                    }
                    None => return,
                },
                Some(completion) = self.tasks.join_next() => match completion {
                    Ok(completion) => self.handle_completion(completion),
                    Err(error) => tracing::error!(%error, "membership task failed"),
                },
                addresses = &mut discovering => {
                    has_discovered = true;
                    self.handle(Event::Discovered(addresses));
                    let alone = !self.swim.nodes().any(|seen| seen.health.is_active());
                    let pause = self.discovery.pause();
                    discovering.set(find(if alone { pause.min(ISOLATED_DISCOVERY_INTERVAL) } else { pause }));
                }
                () = sleep => self.handle(Event::Tick),
            }
        }
    }

    /// Ends the first contact if no request is in flight, and every member that responded has accepted this node.
    fn check_first_contact(&self) {
        if self.first_contact.borrow().is_none() && self.tasks.is_empty() && self.reached == self.reported {
            self.first_contact.send_replace(Some(self.reported.len()));
        }
    }

    fn handle(&mut self, event: Event) {
        let now = self.start.elapsed();
        let mut changed = false;
        for effect in self.swim.handle(now, event) {
            match effect {
                Effect::Send { to, datagram } => self.send(to, datagram),
                Effect::Greet(address) => self.greet(address),
                Effect::Active(member) => {
                    tracing::info!(id = %member.id, address = %member.address, "db node is active");
                    changed = true;
                    self.active.insert(member.id, member);
                    if self.reached.get(&member.id) != Some(&member) {
                        self.greet(member.address);
                    }
                    self.report_change(member.id, false);
                }
                Effect::Inactive { id, left } => {
                    tracing::info!(%id, left, "db node is inactive");
                    changed = true;
                    self.active.remove(&id);
                    self.reached.remove(&id);
                    self.report_change(id, left);
                }
            }
        }
        if changed || self.publish_at.is_some_and(|at| at <= now) {
            self.publish();
            self.publish_at = None;
        } else {
            self.publish_at.get_or_insert(now + SNAPSHOT_MAX_AGE);
        }
    }

    /// Records a direct response from a member. A late response from an earlier incarnation is ignored.
    fn mark_reached(&mut self, member: Member) {
        let is_current =
            self.reached.get(&member.id).is_none_or(|known| known.generation <= member.generation);
        if is_current && is_valid_node_address(member.address) {
            self.reached.insert(member.id, member);
            self.report_change(member.id, false);
        }
    }

    /// Records that a member did not respond. Other nodes may still reach it, so SWIM decides whether it has
    /// failed.
    fn mark_unreachable(&mut self, member: Member, error: &PeerError) {
        if self.reached.get(&member.id) == Some(&member) {
            tracing::info!(id = %member.id, %error, "db node is unreachable; inactive until it responds");
            self.reached.remove(&member.id);
            self.report_change(member.id, false);
        }
        if error.is_refused() {
            self.handle(Event::Refused(member.id));
        }
    }

    /// Notifies the db state machine if a member has become usable or unusable.
    fn report_change(&mut self, id: NodeId, left: bool) {
        let usable = self.active.get(&id).filter(|member| self.reached.get(&id) == Some(member)).copied();
        if usable == self.reported.get(&id).copied() {
            return;
        }
        let change = match usable {
            Some(member) => {
                self.reported.insert(id, member);
                Change::Active(member)
            }
            None => {
                self.reported.remove(&id);
                Change::Inactive { id, left }
            }
        };
        let _ = self.changes.send(change);
    }

    fn publish(&self) {
        let nodes = self.swim.nodes().copied().collect();
        *self.seen.lock().expect("lock poisoned") = nodes;
    }

    fn send(&mut self, to: Member, datagram: Vec<u8>) {
        if !is_valid_node_address(to.address) {
            return;
        }
        let in_flight = self.in_flight.entry(to.id).or_default();
        if *in_flight >= MAX_IN_FLIGHT_PER_MEMBER || self.tasks.len() >= MAX_IN_FLIGHT {
            tracing::trace!(to = %to.id, "dropping a datagram: too many are in flight");
            return;
        }
        *in_flight += 1;
        let peer = self.dial.peer(to.address);
        let timeout = self.timeout * self.local_health_multiplier();
        self.tasks.spawn(async move {
            let request = Request::post(SWIM).body(Body::from(datagram)).expect("valid request");
            let sent = tokio::time::timeout(timeout, peer.call(request)).await;
            let sent = sent.unwrap_or_else(|_| {
                let why = format!("timed out after {} ms", timeout.as_millis());
                Err(PeerError::Silent { address: to.address.to_string(), why })
            });
            TaskOutcome::Sent(to, sent.map(|response| response.status()))
        });
    }

    fn local_health_multiplier(&self) -> u32 {
        self.swim.local_health_multiplier(self.start.elapsed())
    }

    fn greet(&mut self, address: SocketAddr) {
        if is_valid_node_address(address)
            && self.tasks.len() < MAX_IN_FLIGHT
            && !self.handshakes.contains_key(&address)
        {
            self.handshakes.insert(address, 1);
            let peer = self.dial.peer(address);
            let cluster = self.dial.cluster();
            let me = Some(self.me);
            self.tasks.spawn(async move { TaskOutcome::Greeted(address, greet(&peer, cluster, me).await) });
        }
    }

    fn handle_completion(&mut self, completion: TaskOutcome) {
        match completion {
            TaskOutcome::Sent(to, outcome) => {
                if let Some(in_flight) = self.in_flight.get_mut(&to.id) {
                    *in_flight -= 1;
                }
                self.in_flight.retain(|_, in_flight| *in_flight > 0);
                match outcome {
                    Ok(status) if status.is_success() => {
                        self.discovery.answered(to.address);
                        self.mark_reached(to);
                    }
                    // The handshake finds out why.
                    Ok(StatusCode::FORBIDDEN) => self.greet(to.address),
                    Ok(_) => self.discovery.failed(to.address),
                    Err(error) => {
                        tracing::trace!(to = %to.id, %error, "failed to send a datagram");
                        self.discovery.failed(to.address);
                        if error.is_refused() {
                            self.mark_unreachable(to, &error);
                        }
                    }
                }
            }
            TaskOutcome::Greeted(address, outcome) => {
                let attempt = self.handshakes.remove(&address).unwrap_or(1);
                match outcome {
                    Ok(HandshakeOutcome::Member(member)) if member == self.me => {
                        self.discovery.mark_self(address)
                    }
                    Ok(HandshakeOutcome::Member(member) | HandshakeOutcome::OtherProtocol(member, _))
                        if member.id == self.me.id =>
                    {
                        let age = |member: Member| (member.generation, member.address);
                        if self.previous_address == Some(address) || age(member) < age(self.me) {
                            return self.stop_as_copy_of(member);
                        }
                        tracing::warn!(%address, "a db node is running on a copy of this data directory");
                    }
                    Ok(HandshakeOutcome::Later(member)) => self.stop_as_copy_of(member),
                    Ok(HandshakeOutcome::Member(member)) => {
                        self.discovery.answered(address);
                        self.mark_reached(member);
                        self.handle(Event::Greeted(member));
                    }
                    Ok(HandshakeOutcome::Foreign) => {
                        if self.foreign.insert(address) {
                            tracing::warn!(%address, "ignoring a db node of another cluster");
                        }
                        self.discovery.failed(address);
                    }
                    Ok(HandshakeOutcome::OtherProtocol(member, protocol)) => {
                        self.mismatches.record(&ProtocolMismatch::new(member.id.to_string(), protocol));
                        // The address stays good, because the node returns there after its upgrade.
                        self.discovery.answered(address);
                    }
                    Ok(HandshakeOutcome::Stranger) => {
                        tracing::debug!(%address, "peer is not a db node");
                        self.warn_if_isolated(address, &"the peer is not a db node");
                        self.discovery.failed(address);
                    }
                    Err(error) => {
                        tracing::debug!(%address, %error, "handshake failed");
                        self.warn_if_isolated(address, &error);
                        self.discovery.failed(address);
                        self.on_failed_handshake(address, attempt, &error);
                    }
                }
            }
        }
    }

    /// Marks the members at an address as unreachable. If this node has been slow, the timeout may be its own fault, so
    /// it first repeats the handshake as many times as its local health multiplier says.
    fn on_failed_handshake(&mut self, address: SocketAddr, attempt: u32, error: &PeerError) {
        // After a stall, this outcome is handled before the late timer that reveals the stall.
        self.handle(Event::Tick);
        let reached = self.reached.values().filter(|member| member.address == address);
        let reached: Vec<Member> = reached.copied().collect();
        if !reached.is_empty() && !error.is_refused() && attempt < self.local_health_multiplier() {
            self.greet(address);
            self.handshakes.entry(address).and_modify(|number| *number = attempt + 1);
            return;
        }
        for member in reached {
            self.mark_unreachable(member, error);
        }
    }

    fn stop_as_copy_of(&mut self, original: Member) {
        self.is_copy = true;
        let _ = self.changes.send(Change::Copied(original));
    }

    /// Logs one warning that no other node is reachable, after the others have had time to start.
    fn warn_if_isolated(&mut self, address: SocketAddr, why: &dyn std::fmt::Display) {
        if !self.has_warned && self.reached.is_empty() && self.start.elapsed() >= ISOLATION_WARNING_DELAY {
            self.has_warned = true;
            tracing::warn!(%address, %why, "no other db node is reachable; running as a single-node cluster");
        }
    }
}
