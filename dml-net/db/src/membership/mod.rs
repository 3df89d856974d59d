//! Cluster membership: the runtime for [`dml_core::swim`], which sends datagrams as small POST requests.
//!
//! It runs on a dedicated thread with its own tokio runtime, so that a stall of this node does not look like
//! a failure of the others. It therefore needs its own connections: give it a [`Dialer`] that nothing else
//! uses. Incoming datagrams arrive through the node's listener on the node's runtime, and are handed over
//! immediately. If that runtime stalls for most of a second, the others consider this node dead until it
//! refutes that. This node measures such stalls, and lengthens its own timeouts accordingly.

mod driver;
mod listener_delay;

use std::{
    collections::BTreeSet,
    panic::{RefUnwindSafe, UnwindSafe},
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    Extension, Router,
    body::Bytes,
    extract::{DefaultBodyLimit, Query, State},
    http::StatusCode,
};
use dml_core::{
    member::{Member, NodeId},
    swim::{Event, Health, MemberStatus, Settings, sender},
};
use dml_net_protocol::{
    compile_once,
    handlers::{get, post},
    json::Json,
    problem::Problem,
    routes::SWIM,
};
use dml_net_transport::{
    discovery::{Discovered, Discovery},
    handshake::{self, ClusterId, Hello, HelloQuery},
    identity::Caller,
    peer::Dialer,
};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

use self::driver::{DriverCommand, MembershipDriver};
use crate::mismatches::Mismatches;

/// Maximum size of a datagram, in bytes.
const MAX_DATAGRAM_BYTES: usize = 16 << 10;

/// Capacity of the driver's queue. Further messages are dropped, as datagrams may be.
const QUEUE_CAPACITY: usize = 1024;

/// Maximum age of the snapshot that [`Membership::nodes`] returns.
const SNAPSHOT_MAX_AGE: Duration = Duration::from_millis(100);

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
    first_contact: watch::Receiver<Option<usize>>,
    mismatches: Mismatches,
    discovery: Discovery,
    start: Instant,
}

// These are part of the public API. They are not inferred, because `Discovery` holds trait objects.
impl UnwindSafe for Membership {}
impl RefUnwindSafe for Membership {}

#[compile_once]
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
        let cluster = dial.cluster();
        let driver = MembershipDriver::new(me, known, discovery.clone(), dial, settings, change_sender);
        let (seen, start) = (Arc::clone(&driver.seen), driver.start);
        let first_contact = driver.first_contact.subscribe();
        let mismatches = driver.mismatches.clone();
        let removed = Arc::default();
        (
            Self { me, cluster, inbox, seen, removed, first_contact, mismatches, discovery, start },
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

    /// Waits until the first attempts to reach the other nodes have ended, and returns the number that became active.
    pub(super) fn first_contact(&self) -> impl Future<Output = usize> + use<> {
        let mut peers = self.first_contact.clone();
        async move { peers.wait_for(Option::is_some).await.ok().and_then(|peers| *peers).unwrap_or(0) }
    }

    /// Hides these nodes, which have been removed from the cluster.
    pub(super) fn add_removed(&self, ids: impl IntoIterator<Item = NodeId>) {
        self.removed.lock().expect("lock poisoned").extend(ids);
    }

    pub(super) fn is_removed(&self, id: NodeId) -> bool {
        self.removed.lock().expect("lock poisoned").contains(&id)
    }

    pub(super) fn mismatches(&self) -> Mismatches {
        self.mismatches.clone()
    }

    pub(super) fn uptime(&self) -> Duration {
        self.start.elapsed()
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

async fn hello(
    State(state): State<RouteState>,
    Query(query): Query<HelloQuery>,
) -> Result<Json<Hello>, Problem> {
    state.inbox()?;
    let seen = state.seen.lock().expect("lock poisoned");
    let yours = seen.iter().find(|seen| Some(seen.member.id) == query.from);
    Ok(Json(Hello { yours: yours.map(|seen| seen.member.generation), ..state.hello }))
}

#[cfg(test)]
mod tests;
