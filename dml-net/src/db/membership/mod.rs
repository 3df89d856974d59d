//! Cluster membership: the runtime for [`dml_core::swim`], which sends datagrams as small POST requests.
//!
//! It runs on a dedicated thread with its own tokio runtime, so that a stall of this node does not look like
//! a failure of the others. It therefore needs its own connections: give it a [`Dialer`] that nothing else
//! uses. Incoming datagrams arrive through the node's listener on the node's runtime, and are handed over
//! immediately. If that runtime stalls for most of a second, the others consider this node dead until it
//! refutes that. This node measures such stalls, and lengthens its own timeouts accordingly.

mod listener_delay;

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, RandomState},
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    Extension, Router,
    body::{Body, Bytes},
    extract::{DefaultBodyLimit, Query, State},
    http::StatusCode,
    routing::{get, post},
};
use dml_core::{
    member::{Member, NodeId},
    swim::{Effect, Event, Health, MemberStatus, Settings, Swim, sender},
};
use hyper::Request;
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
    task::JoinSet,
    time::Instant,
};

use crate::{
    discovery::{Discovered, Discovery, address_cache::is_valid_node_address},
    protocol::{json::Json, problem::Problem, routes::SWIM},
    transport::{
        handshake::{self, ClusterId, HandshakeOutcome, Hello, greet},
        identity::Caller,
        peer::{Dialer, PeerError},
    },
};

/// Maximum size of a datagram, in bytes.
const MAX_DATAGRAM_BYTES: usize = 16 << 10;

/// Capacity of the driver's queue. Further messages are dropped, as datagrams may be.
const QUEUE_CAPACITY: usize = 1024;

/// Maximum number of datagrams in flight, in total and per member. Further ones are dropped.
const MAX_IN_FLIGHT: usize = 256;
const MAX_IN_FLIGHT_PER_MEMBER: usize = 8;

/// Maximum interval between discovery polls while no other node is active.
const ISOLATED_DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum age of the snapshot that [`Membership::nodes`] returns.
const SNAPSHOT_MAX_AGE: Duration = Duration::from_millis(100);

/// Time after startup before a node warns that it cannot reach any other.
const ISOLATION_WARNING_DELAY: Duration = Duration::from_secs(5);

/// Timeout for announcing that this node is leaving.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// A change in the membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// A member became active: it is new, has recovered or has restarted.
    Active(Member),
    /// An active member became inactive.
    Inactive {
        /// ID of the member.
        id: NodeId,
        /// True if the member left gracefully.
        left: bool,
    },
    /// This node was started from a copy of a data directory that has been used since, or that the given
    /// member is using. It stops participating, because it would either displace the original or be mistaken
    /// for an earlier incarnation.
    Copied(Member),
}

/// Another db node, as seen by this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Neighbor {
    /// The node's latest known incarnation.
    pub member: Member,
    /// The node's health.
    pub health: Health,
    /// Time since the node was last heard from, or since this node started if it never was.
    pub age: Duration,
}

/// A handle to this node's membership protocol. Cloning it is cheap. The node stops participating when the
/// last clone is dropped.
#[derive(Clone)]
pub struct Membership {
    me: Member,
    cluster: ClusterId,
    inbox: mpsc::Sender<DriverCommand>,
    seen: Arc<Mutex<Vec<MemberStatus>>>,
    /// The nodes that have been removed from the cluster. SWIM still greets them, so that one that returns is told.
    removed: Arc<Mutex<BTreeSet<NodeId>>>,
    discovery: Discovery,
    start: Instant,
}

enum DriverCommand {
    Event(Event),
    Suspect(NodeId),
    /// The runtime that serves the listener was stalled for this long.
    ListenerDelay(Duration),
    Leave(oneshot::Sender<()>),
}

impl Membership {
    /// Starts the protocol on a dedicated thread. `known` lists the members that earlier incarnations saw,
    /// including this node. The receiver closes when this node has left.
    ///
    /// Call it within the runtime that serves [`Membership::router`], so that stalls of that runtime are noticed.
    ///
    /// # Panics
    ///
    /// Panics if the thread or its runtime cannot be created.
    pub fn start(
        me: Member,
        known: Vec<Member>,
        discovery: Discovery,
        dial: Dialer,
        settings: Settings,
    ) -> (Self, mpsc::UnboundedReceiver<Change>) {
        let (membership, changes, run) = Self::new(me, known, discovery, dial, settings);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("failed to create the membership runtime");
        if let Ok(listener) = Handle::try_current() {
            let inbox = membership.inbox.downgrade();
            runtime.spawn(listener_delay::watch(listener, inbox, membership.seen.clone(), settings.period));
        }
        let thread = std::thread::Builder::new().name("membership".into());
        let running = thread.spawn(move || {
            runtime.block_on(run);
            // Do not wait for a hung DNS lookup.
            runtime.shutdown_background();
        });
        running.expect("failed to spawn the membership thread");
        (membership, changes)
    }

    /// Like [`Membership::start`], but returns a future that runs the protocol instead of spawning a thread.
    /// This suits simulated time and networks.
    pub fn new(
        me: Member,
        known: Vec<Member>,
        discovery: Discovery,
        dial: Dialer,
        settings: Settings,
    ) -> (Self, mpsc::UnboundedReceiver<Change>, impl Future<Output = ()> + Send + 'static) {
        let (inbox, messages) = mpsc::channel(QUEUE_CAPACITY);
        let (change_sender, changes) = mpsc::unbounded_channel();
        let seen = Arc::default();
        let start = Instant::now();
        let seed = RandomState::new().hash_one(me.id.number());
        let cluster = dial.cluster();
        let previous_address = known.iter().find(|member| member.id == me.id && member.address != me.address);
        let previous_address = previous_address.map(|member| member.address);
        let driver = MembershipDriver {
            swim: Swim::new(me, settings, seed, known),
            me,
            previous_address,
            is_copy: false,
            start,
            seen: Arc::clone(&seen),
            publish_at: None,
            changes: change_sender,
            discovery: discovery.clone(),
            dial,
            timeout: settings.period.min(Duration::from_secs(1)),
            tasks: JoinSet::new(),
            handshakes: BTreeMap::new(),
            active: BTreeMap::new(),
            reached: BTreeMap::new(),
            reported: BTreeMap::new(),
            foreign: BTreeSet::new(),
            has_warned: false,
            in_flight: BTreeMap::new(),
        };
        (
            Self { me, cluster, inbox, seen, removed: Arc::default(), discovery, start },
            changes,
            driver.run(messages),
        )
    }

    /// Returns the ID of this node's cluster.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns this node's member entry.
    pub fn me(&self) -> Member {
        self.me
    }

    /// Returns the routes that other nodes call: `POST /v1/swim` and `GET /v1/node`. They do not keep the
    /// membership alive.
    pub fn router(&self) -> Router {
        let state = RouteState {
            hello: Hello::new(self.cluster, self.me),
            seen: self.seen.clone(),
            inbox: self.inbox.downgrade(),
        };
        Router::new()
            .route(SWIM, post(receive).layer(DefaultBodyLimit::max(MAX_DATAGRAM_BYTES)))
            .route(handshake::PATH, get(hello))
            .with_state(state)
    }

    /// Returns all other nodes ever seen and not removed, sorted by ID. The snapshot is at most 100 ms old.
    pub fn nodes(&self) -> Vec<Neighbor> {
        let now = self.start.elapsed();
        let seen = self.seen.lock().expect("lock poisoned");
        let to_neighbor = |seen: &MemberStatus| {
            let age = now.saturating_sub(seen.heard);
            Neighbor { member: seen.member, health: seen.health, age }
        };
        let removed = self.removed.lock().expect("lock poisoned");
        seen.iter().filter(|seen| !removed.contains(&seen.member.id)).map(to_neighbor).collect()
    }

    /// Hides these nodes, which have been removed from the cluster.
    pub(super) fn add_removed(&self, ids: impl IntoIterator<Item = NodeId>) {
        self.removed.lock().expect("lock poisoned").extend(ids);
    }

    pub(super) fn is_removed(&self, id: NodeId) -> bool {
        self.removed.lock().expect("lock poisoned").contains(&id)
    }

    pub(super) fn has_removals(&self) -> bool {
        !self.removed.lock().expect("lock poisoned").is_empty()
    }

    /// Returns the result of the latest lookup of the addresses to join.
    pub(super) fn discovered(&self) -> Discovered {
        self.discovery.discovered(self.me.address)
    }

    /// Records that a member responded to a request.
    pub fn answered(&self, id: NodeId) {
        let now = self.start.elapsed();
        let fresh =
            |seen: &MemberStatus| seen.health == Health::Active && now < seen.heard + SNAPSHOT_MAX_AGE;
        let known = {
            let seen = self.seen.lock().expect("lock poisoned");
            seen.binary_search_by_key(&id, |seen| seen.member.id).is_ok_and(|at| fresh(&seen[at]))
        };
        if !known {
            // If the queue is full, a later response will be recorded instead.
            let _ = self.inbox.try_send(DriverCommand::Event(Event::Answered(id)));
        }
    }

    /// Records that a member did not respond to a request. It is probed immediately, and if the probe fails,
    /// it is treated as inactive until it responds.
    pub fn suspect(&self, id: NodeId) {
        // If the queue is full, the protocol will detect the failure by itself.
        let _ = self.inbox.try_send(DriverCommand::Suspect(id));
    }

    /// Announces that this node is leaving, and stops participating. Returns when the announcements have been
    /// delivered, have failed or have timed out.
    pub async fn leave(&self) {
        let (done, left) = oneshot::channel();
        let announce = async {
            if self.inbox.send(DriverCommand::Leave(done)).await.is_ok() {
                let _ = left.await;
            }
        };
        if tokio::time::timeout(LEAVE_TIMEOUT, announce).await.is_err() {
            tracing::warn!("timed out announcing departure; other nodes will detect it");
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `suspect`")]
    pub fn doubt(&self, id: NodeId) {
        self.suspect(id)
    }
}

/// State of the membership routes.
#[derive(Clone)]
struct RouteState {
    hello: Hello,
    seen: Arc<Mutex<Vec<MemberStatus>>>,
    inbox: mpsc::WeakSender<DriverCommand>,
}

impl RouteState {
    fn inbox(&self) -> Result<mpsc::Sender<DriverCommand>, Problem> {
        let inbox = self.inbox.upgrade().filter(|inbox| !inbox.is_closed());
        inbox.ok_or_else(|| Problem::unavailable("this db node has left the cluster"))
    }
}

async fn receive(
    State(state): State<RouteState>,
    caller: Option<Extension<Caller>>,
    datagram: Bytes,
) -> Result<StatusCode, Problem> {
    if let (Some(Extension(caller)), Some(sender)) = (caller, sender(&datagram)) {
        caller.require_db_node(sender)?;
    }
    let lost = |_| Problem::unavailable("this db node is too busy to accept a datagram");
    let message = DriverCommand::Event(Event::Datagram(datagram.into()));
    state.inbox()?.try_send(message).map_err(lost)?;
    Ok(StatusCode::NO_CONTENT)
}

/// Query parameters of a handshake. A db node identifies itself in `from`.
#[derive(serde::Deserialize)]
struct HelloQuery {
    from: Option<NodeId>,
}

async fn hello(
    State(state): State<RouteState>,
    Query(query): Query<HelloQuery>,
) -> Result<Json<Hello>, Problem> {
    state.inbox()?;
    let seen = state.seen.lock().expect("lock poisoned");
    let yours = seen.iter().find(|seen| Some(seen.member.id) == query.from);
    Ok(Json(Hello { yours: yours.map(|seen| seen.member.generation), ..state.hello }))
}

/// The event loop around the SWIM state machine: waits for an event or a deadline, passes it on, and performs
/// the effects.
struct MembershipDriver {
    swim: Swim,
    me: Member,
    /// Address of this node's previous incarnation, if it was different.
    previous_address: Option<SocketAddr>,
    /// True if this node's data directory is a copy of one that has been used since.
    is_copy: bool,
    start: Instant,
    /// The published snapshot of the member table, and the time of its next update.
    seen: Arc<Mutex<Vec<MemberStatus>>>,
    publish_at: Option<Duration>,
    changes: mpsc::UnboundedSender<Change>,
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
    async fn run(mut self, mut messages: mpsc::Receiver<DriverCommand>) {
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
        while !self.is_copy {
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
                    self.handle(Event::Discovered(addresses));
                    let alone = !self.swim.nodes().any(|seen| seen.health.is_active());
                    let pause = self.discovery.pause();
                    discovering.set(find(if alone { pause.min(ISOLATED_DISCOVERY_INTERVAL) } else { pause }));
                }
                () = sleep => self.handle(Event::Tick),
            }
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
                    Ok(HandshakeOutcome::Member(member)) if member.id == self.me.id => {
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
                    Ok(HandshakeOutcome::Stranger) => {
                        tracing::debug!(%address, "peer is not a db node of this version");
                        self.warn_if_isolated(address, &"the peer is not a db node of this version");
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

#[doc(hidden)]
#[deprecated(note = "renamed to `Neighbor`")]
pub type Neighbour = Neighbor;

#[cfg(test)]
mod tests;
