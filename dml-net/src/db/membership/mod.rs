//! Which db nodes are there: the runtime of [`dml_core::swim`], its datagrams carried as small POSTs.
//!
//! It has a thread of its own, with a runtime of its own, so that whatever stalls the node does not look like the death
//! of the others. What it sends must therefore go over connections of its own: give it a [`Dialer`] that nothing else
//! uses. What it receives comes in by the node's listener, on the node's runtime, and is handed over at once: a runtime
//! that stands still for most of a second makes this node look dead to the others, until it refutes that.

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
    sync::{mpsc, oneshot},
    task::JoinSet,
    time::Instant,
};

use crate::{
    discovery::{Discovery, address_cache::is_valid_node_address},
    protocol::{json::Json, problem::Problem, routes::SWIM},
    transport::{
        handshake::{self, ClusterId, HandshakeOutcome, Hello, greet},
        identity::Caller,
        peer::{Dialer, PeerError},
    },
};

/// The longest datagram, in bytes.
const LONGEST: usize = 16 << 10;

/// So many messages may wait for the thread; like datagrams, the next ones are lost.
const QUEUE: usize = 1024;

/// So many datagrams are on their way at a time, in all and to one member; the next ones are lost.
const FLYING: usize = 256;
const FLYING_TO_ONE: usize = 8;

/// How often discovery is asked while no other node is there.
const ALONE: Duration = Duration::from_secs(1);

/// What [`Membership::nodes`] tells is at most so old.
const FRESH: Duration = Duration::from_millis(100);

/// How long a node may look for others before that is worth a word.
const LONELY: Duration = Duration::from_secs(5);

/// How long goodbyes may take.
const GOODBYE: Duration = Duration::from_secs(2);

/// A change in the membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// A member is there: a new one, one that came back, or one in a new life.
    Active(Member),
    /// A member that was there is not any more.
    Inactive {
        /// Who.
        id: NodeId,
        /// It said goodbye.
        left: bool,
    },
    /// This node was started from a copy of a data directory that was used since, or is by this one. It takes part no more:
    /// it would take the place of the original, or be taken for an earlier life.
    Copied(Member),
}

/// A db node as this one sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Neighbor {
    /// The node, in its last life that is known.
    pub member: Member,
    /// Whether it is there.
    pub health: Health,
    /// How long ago it gave a sign of life; since the start of this node, if it gave none.
    pub age: Duration,
}

/// The membership of this node; cheap to clone. When the last clone is dropped, the node falls silent.
#[derive(Clone)]
pub struct Membership {
    me: Member,
    cluster: ClusterId,
    inbox: mpsc::Sender<Message>,
    seen: Arc<Mutex<Vec<MemberStatus>>>,
    start: Instant,
}

enum Message {
    Event(Event),
    Doubt(NodeId),
    Leave(oneshot::Sender<()>),
}

impl Membership {
    /// Takes part from now on, in a thread of its own. `known` are the nodes of earlier lives, this one included. The receiver ends when this
    /// node has left.
    ///
    /// # Panics
    /// If the system has no thread for it.
    pub fn start(
        me: Member,
        known: Vec<Member>,
        discovery: Discovery,
        dial: Dialer,
        settings: Settings,
    ) -> (Self, mpsc::UnboundedReceiver<Change>) {
        let (membership, changes, run) = Self::new(me, known, discovery, dial, settings);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("the system has timers and sockets");
        let thread = std::thread::Builder::new().name("membership".into());
        let running = thread.spawn(move || {
            runtime.block_on(run);
            // A name lookup that hangs is not waited for.
            runtime.shutdown_background();
        });
        running.expect("the system has a thread to spare");
        (membership, changes)
    }

    /// The same without a thread: it takes part while the future runs, which also suits simulated time and networks.
    pub fn new(
        me: Member,
        known: Vec<Member>,
        discovery: Discovery,
        dial: Dialer,
        settings: Settings,
    ) -> (Self, mpsc::UnboundedReceiver<Change>, impl Future<Output = ()> + Send + 'static) {
        let (inbox, messages) = mpsc::channel(QUEUE);
        let (teller, changes) = mpsc::unbounded_channel();
        let (seen, start) = (Arc::default(), Instant::now());
        let seed = RandomState::new().hash_one(me.id.number());
        let cluster = dial.cluster();
        let before = known.iter().find(|member| member.id == me.id && member.address != me.address);
        let before = before.map(|member| member.address);
        let driver = Driver {
            swim: Swim::new(me, settings, seed, known),
            me,
            before,
            is_copy: false,
            start,
            seen: Arc::clone(&seen),
            publish_at: None,
            changes: teller,
            discovery,
            dial,
            patience: settings.period.min(Duration::from_secs(1)),
            errands: JoinSet::new(),
            greeting: BTreeSet::new(),
            active: BTreeMap::new(),
            reached: BTreeMap::new(),
            told: BTreeMap::new(),
            foreign: BTreeSet::new(),
            has_complained: false,
            flying: BTreeMap::new(),
        };
        (Self { me, cluster, inbox, seen, start }, changes, driver.run(messages))
    }

    /// The cluster of this node.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Who this node is.
    pub fn me(&self) -> Member {
        self.me
    }

    /// The routes by which other nodes reach this one: `POST /v1/swim` and `GET /v1/node`. They do not keep the membership
    /// alive.
    pub fn router(&self) -> Router {
        let door = Door {
            hello: Hello::new(self.cluster, self.me),
            seen: self.seen.clone(),
            inbox: self.inbox.downgrade(),
        };
        Router::new()
            .route(SWIM, post(receive).layer(DefaultBodyLimit::max(LONGEST)))
            .route(handshake::PATH, get(hello))
            .with_state(door)
    }

    /// Everyone ever seen but this node, by name; as of a tenth of a second ago at most.
    pub fn nodes(&self) -> Vec<Neighbor> {
        let now = self.start.elapsed();
        let seen = self.seen.lock().expect("nobody panics while holding it");
        let tell = |seen: &MemberStatus| {
            let age = now.saturating_sub(seen.heard);
            Neighbor { member: seen.member, health: seen.health, age }
        };
        seen.iter().map(tell).collect()
    }

    /// A member answered a request.
    pub fn answered(&self, id: NodeId) {
        let now = self.start.elapsed();
        let fresh = |seen: &MemberStatus| seen.health == Health::Active && now < seen.heard + FRESH;
        let known = {
            let seen = self.seen.lock().expect("nobody panics while holding it");
            seen.binary_search_by_key(&id, |seen| seen.member.id).is_ok_and(|at| fresh(&seen[at]))
        };
        if !known {
            // If the thread is busy, it hears of the next answer.
            let _ = self.inbox.try_send(Message::Event(Event::Answered(id)));
        }
    }

    /// A member did not answer a request: it is asked at once whether it is there, and not counted on until it answers.
    pub fn suspect(&self, id: NodeId) {
        // If the thread is busy, it will find out by itself.
        let _ = self.inbox.try_send(Message::Doubt(id));
    }

    /// Says goodbye to the others, and takes part no more. Returns when they have heard it, or will not.
    pub async fn leave(&self) {
        let (done, left) = oneshot::channel();
        let goodbye = async {
            if self.inbox.send(Message::Leave(done)).await.is_ok() {
                let _ = left.await;
            }
        };
        if tokio::time::timeout(GOODBYE, goodbye).await.is_err() {
            tracing::warn!("the others did not hear the goodbye in time: they will find out");
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `suspect`")]
    pub fn doubt(&self, id: NodeId) {
        self.suspect(id)
    }
}

/// What the routes know.
#[derive(Clone)]
struct Door {
    hello: Hello,
    seen: Arc<Mutex<Vec<MemberStatus>>>,
    inbox: mpsc::WeakSender<Message>,
}

impl Door {
    fn inbox(&self) -> Result<mpsc::Sender<Message>, Problem> {
        let inbox = self.inbox.upgrade().filter(|inbox| !inbox.is_closed());
        inbox.ok_or_else(|| Problem::unavailable("this db node has left the cluster"))
    }
}

async fn receive(
    State(door): State<Door>,
    caller: Option<Extension<Caller>>,
    datagram: Bytes,
) -> Result<StatusCode, Problem> {
    if let (Some(Extension(caller)), Some(sender)) = (caller, sender(&datagram)) {
        caller.require_db_node(sender)?;
    }
    let lost = |_| Problem::unavailable("this db node has no time for a datagram");
    let message = Message::Event(Event::Datagram(datagram.into()));
    door.inbox()?.try_send(message).map_err(lost)?;
    Ok(StatusCode::NO_CONTENT)
}

/// Who asks who is there, if it is a db node.
#[derive(serde::Deserialize)]
struct Asker {
    from: Option<NodeId>,
}

async fn hello(State(door): State<Door>, Query(asker): Query<Asker>) -> Result<Json<Hello>, Problem> {
    door.inbox()?;
    let seen = door.seen.lock().expect("nobody panics while holding it");
    let yours = seen.iter().find(|seen| Some(seen.member.id) == asker.from);
    Ok(Json(Hello { yours: yours.map(|seen| seen.member.generation), ..door.hello }))
}

/// The loop around the protocol: waits for an event or the deadline, lets it decide, does what it says.
struct Driver {
    swim: Swim,
    me: Member,
    /// Where this node was in its last life, if that was elsewhere.
    before: Option<SocketAddr>,
    /// Whether its data directory is a copy of one that was used since.
    is_copy: bool,
    start: Instant,
    /// What others may see of the table, and when it is to be brought up to date.
    seen: Arc<Mutex<Vec<MemberStatus>>>,
    publish_at: Option<Duration>,
    changes: mpsc::UnboundedSender<Change>,
    discovery: Discovery,
    dial: Dialer,
    /// How long a datagram may be on its way.
    patience: Duration,
    errands: JoinSet<Done>,
    /// The addresses that are being greeted.
    greeting: BTreeSet<SocketAddr>,
    /// Who is there, as all nodes have found out together; who has answered this one, and was not silent since; and on whom
    /// the brain counts, as it is both: for others it would wait.
    active: BTreeMap<NodeId, Member>,
    reached: BTreeMap<NodeId, Member>,
    told: BTreeMap<NodeId, Member>,
    /// Those at which nodes of other clusters were met: that is told once.
    foreign: BTreeSet<SocketAddr>,
    /// Whether it was told that nobody is reached.
    has_complained: bool,
    /// How many datagrams are on their way to each member.
    flying: BTreeMap<NodeId, usize>,
}

/// An errand has ended.
enum Done {
    Sent(Member, Result<StatusCode, PeerError>),
    Greeted(SocketAddr, Result<HandshakeOutcome, PeerError>),
}

impl Driver {
    async fn run(mut self, mut messages: mpsc::Receiver<Message>) {
        self.publish();
        // Before the others hear of this node, for then it is too late for the original.
        if let Some(address) = self.before
            && let Ok(greeting) = greet(&self.dial.peer(address), self.dial.cluster(), Some(self.me)).await
        {
            self.done(Done::Greeted(address, Ok(greeting)));
        }
        let discovery = self.discovery.clone();
        let find = async |pause: Duration| {
            tokio::time::sleep(pause).await;
            discovery.refresh().await
        };
        let mut finding = Box::pin(find(Duration::ZERO));
        while !self.is_copy {
            let deadlines = [self.swim.deadline(self.start.elapsed()), self.publish_at];
            let deadline = deadlines.into_iter().flatten().min();
            let sleep = async {
                match deadline {
                    Some(at) => tokio::time::sleep_until(self.start + at).await,
                    None => std::future::pending().await,
                }
            };
            // In this order, so that after a stall the answers that wait are read before anybody is blamed.
            tokio::select! {
                biased;
                message = messages.recv() => match message {
                    Some(Message::Event(event)) => self.handle(event),
                    Some(Message::Doubt(id)) => {
                        if let Some(member) = self.reached.get(&id) {
                            self.greet(member.address);
                        }
                    }
                    Some(Message::Leave(done)) => {
                        self.handle(Event::Leave);
                        messages.close();
                        while self.errands.join_next().await.is_some() {}
                        let _ = done.send(());
                        return;
                    }
                    None => return,
                },
                Some(done) = self.errands.join_next() => match done {
                    Ok(done) => self.done(done),
                    Err(error) => tracing::error!(%error, "an errand of the membership failed"),
                },
                addresses = &mut finding => {
                    self.handle(Event::Discovered(addresses));
                    let alone = !self.swim.nodes().any(|seen| seen.health.is_active());
                    let pause = self.discovery.pause();
                    finding.set(find(if alone { pause.min(ALONE) } else { pause }));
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
                    tracing::info!(id = %member.id, address = %member.address, "a db node is there");
                    changed = true;
                    self.active.insert(member.id, member);
                    if self.reached.get(&member.id) != Some(&member) {
                        self.greet(member.address);
                    }
                    self.tell(member.id, false);
                }
                Effect::Inactive { id, left } => {
                    tracing::info!(%id, left, "a db node is gone");
                    changed = true;
                    self.active.remove(&id);
                    self.reached.remove(&id);
                    self.tell(id, left);
                }
            }
        }
        if changed || self.publish_at.is_some_and(|at| at <= now) {
            self.publish();
            self.publish_at = None;
        } else {
            self.publish_at.get_or_insert(now + FRESH);
        }
    }

    /// A member has answered. What its earlier life was sent may be answered late.
    fn reach(&mut self, member: Member) {
        let is_news = self.reached.get(&member.id).is_none_or(|known| known.generation <= member.generation);
        if is_news && is_valid_node_address(member.address) {
            self.reached.insert(member.id, member);
            self.tell(member.id, false);
        }
    }

    /// A member did not answer. The others may still reach it, so whether it is dead is for all to find out together.
    fn lose(&mut self, member: Member, error: &PeerError) {
        if self.reached.get(&member.id) == Some(&member) {
            tracing::info!(id = %member.id, %error, "a db node is not counted on until it answers");
            self.reached.remove(&member.id);
            self.tell(member.id, false);
        }
        if error.is_refused() {
            self.handle(Event::Refused(member.id));
        }
    }

    /// Tells the brain if it is to count on this node, or no longer.
    fn tell(&mut self, id: NodeId, left: bool) {
        let counts = self.active.get(&id).filter(|member| self.reached.get(&id) == Some(member)).copied();
        if counts == self.told.get(&id).copied() {
            return;
        }
        let change = match counts {
            Some(member) => {
                self.told.insert(id, member);
                Change::Active(member)
            }
            None => {
                self.told.remove(&id);
                Change::Inactive { id, left }
            }
        };
        let _ = self.changes.send(change);
    }

    fn publish(&self) {
        let nodes = self.swim.nodes().copied().collect();
        *self.seen.lock().expect("nobody panics while holding it") = nodes;
    }

    fn send(&mut self, to: Member, datagram: Vec<u8>) {
        if !is_valid_node_address(to.address) {
            return;
        }
        let flying = self.flying.entry(to.id).or_default();
        if *flying >= FLYING_TO_ONE || self.errands.len() >= FLYING {
            tracing::trace!(to = %to.id, "a datagram is dropped: too many are on their way");
            return;
        }
        *flying += 1;
        let (peer, patience) = (self.dial.peer(to.address), self.patience);
        self.errands.spawn(async move {
            let request = Request::post(SWIM).body(Body::from(datagram)).expect("a plain path");
            let sent = tokio::time::timeout(patience, peer.call(request)).await;
            let sent = sent.unwrap_or_else(|_| {
                let why = format!("it took more than {} ms", patience.as_millis());
                Err(PeerError::Silent { address: to.address.to_string(), why })
            });
            Done::Sent(to, sent.map(|answer| answer.status()))
        });
    }

    fn greet(&mut self, address: SocketAddr) {
        if is_valid_node_address(address) && self.errands.len() < FLYING && self.greeting.insert(address) {
            let (peer, cluster, me) = (self.dial.peer(address), self.dial.cluster(), Some(self.me));
            self.errands.spawn(async move { Done::Greeted(address, greet(&peer, cluster, me).await) });
        }
    }

    fn done(&mut self, done: Done) {
        match done {
            Done::Sent(to, outcome) => {
                if let Some(flying) = self.flying.get_mut(&to.id) {
                    *flying -= 1;
                }
                self.flying.retain(|_, flying| *flying > 0);
                match outcome {
                    Ok(status) if status.is_success() => {
                        self.discovery.answered(to.address);
                        self.reach(to);
                    }
                    Ok(_) => self.discovery.failed(to.address),
                    Err(error) => {
                        tracing::trace!(to = %to.id, %error, "a datagram is lost");
                        self.discovery.failed(to.address);
                        if error.is_refused() {
                            self.lose(to, &error);
                        }
                    }
                }
            }
            Done::Greeted(address, outcome) => {
                self.greeting.remove(&address);
                match outcome {
                    Ok(HandshakeOutcome::Member(member)) if member == self.me => {
                        self.discovery.mark_self(address)
                    }
                    Ok(HandshakeOutcome::Member(member)) if member.id == self.me.id => {
                        let age = |member: Member| (member.generation, member.address);
                        if self.before == Some(address) || age(member) < age(self.me) {
                            return self.is_copy_of(member);
                        }
                        tracing::warn!(%address, "a db node was started there from a copy of this one's data directory");
                    }
                    Ok(HandshakeOutcome::Later(member)) => self.is_copy_of(member),
                    Ok(HandshakeOutcome::Member(member)) => {
                        self.discovery.answered(address);
                        self.reach(member);
                        self.handle(Event::Greeted(member));
                    }
                    Ok(HandshakeOutcome::Foreign) => {
                        if self.foreign.insert(address) {
                            tracing::warn!(%address, "a db node of another cluster answers there: it is left alone");
                        }
                        self.discovery.failed(address);
                    }
                    Ok(HandshakeOutcome::Stranger) => {
                        tracing::debug!(%address, "no db node of this version answers there");
                        self.complain(address, &"what answers there is no db node of this version");
                        self.discovery.failed(address);
                    }
                    Err(error) => {
                        tracing::debug!(%address, %error, "nobody answers there");
                        self.complain(address, &error);
                        self.discovery.failed(address);
                        let reached = self.reached.values().filter(|member| member.address == address);
                        for member in reached.copied().collect::<Vec<_>>() {
                            self.lose(member, &error);
                        }
                    }
                }
            }
        }
    }

    fn is_copy_of(&mut self, original: Member) {
        self.is_copy = true;
        let _ = self.changes.send(Change::Copied(original));
    }

    /// Says once that this node joins nobody, after others have had time to start.
    fn complain(&mut self, address: SocketAddr, why: &dyn std::fmt::Display) {
        if !self.has_complained && self.reached.is_empty() && self.start.elapsed() >= LONELY {
            self.has_complained = true;
            tracing::warn!(%address, %why, "no other db node is reached: until one is, this one is a cluster of its own");
        }
    }
}

#[doc(hidden)]
#[deprecated(note = "renamed to `Neighbor`")]
pub type Neighbour = Neighbor;

#[cfg(test)]
mod tests;
