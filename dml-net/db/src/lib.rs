//! The db node: the runtime around the [`dml_core::Node`] state machine.
//!
//! It keeps records and blobs in a [`Store`], serves HTTP, discovers and messages the other db nodes, and
//! performs the state machine's effects. It does not compute work units.
//!
//! | To | Start with |
//! |---|---|
//! | Start a node | [`Db::builder`] with a [`Store`], then [`DbBuilder::start`], within a tokio runtime |
//! | Join other db nodes | A [`Network`] in the [`Options`] |
//! | Serve workers and other db nodes | [`Db::router`] |
//! | Send a request from this process | [`Db::ask`] |
//! | Notice a fatal error | [`Db::failed`] |
//! | Shut down | [`Db::leave`] |

mod activity;
#[cfg(test)]
mod address_tests;
mod admission;
mod allgather;
mod attachments;
mod audit;
mod authorization;
mod backlog;
mod blob_gc;
mod blobs;
mod builder;
mod changes;
mod clocks;
mod disk_health;
mod dispatch;
mod health;
mod invitations;
mod isolation;
mod join;
mod ledger;
mod ledger_host;
mod log_search;
mod machines;
pub mod membership;
mod messaging;
mod metrics;
mod metrics_endpoint;
mod mismatches;
mod node_auth;
mod nodes;
mod prefetch;
mod probe;
mod recent_blobs;
mod retention;
mod revocations;
mod routes;
mod runtime;
mod scrub;
mod space;
#[doc(hidden)]
pub mod standalone;
mod standby;
mod startup;
mod storage;
mod tokens;
mod worker_lag;

use std::{
    net::SocketAddr,
    path::Path,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use dml_core::{
    Digest, KnownMember, Member, Node, NodeId, Record,
    node::{Request, Response, StoredRecords},
    record::DecodeRecordError,
    swim,
};
use dml_net_protocol::{compile_once, random::random, view::Role};
use dml_net_transport::{
    discovery::{Discover, Discovery},
    identity::{ClusterKey, Identity, IdentityError},
    oidc::IdentityProvider,
    peer::{self, Dialer},
    telemetry::{activity::ActivityStore, logs::LogBuffer},
};
use dml_store::{Store, StoreError};
use tokio::{
    sync::{mpsc, watch},
    task::JoinError,
};

use self::{
    allgather::GatherSessions,
    blobs::BlobService,
    changes::tracker::ChangeTracker,
    disk_health::DiskHealth,
    health::{SnapshotTime, StorageCache},
    ledger::{LedgerService, Peers, StoredReplica, is_ledger_key},
    ledger_host::MonitoredStore,
    membership::{Change, Membership, Neighbor},
    messaging::MessageSender,
    metrics::DbMetrics,
    mismatches::Mismatches,
    runtime::Inbox,
    startup::StartupGate,
    storage::Directories,
};

pub use self::{builder::DbBuilder, ledger::LedgerOptions};
pub use dml_core::node::Settings;

/// An error that prevents a db node from starting or continuing.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DbError {
    /// The store cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A stored record is corrupt or of an unsupported version.
    #[error("the record {id} cannot be used: {why}")]
    Record {
        /// ID of the record.
        id: Digest,
        /// The decoding error.
        why: DecodeRecordError,
    },
    /// The stored ledger is corrupt or of an unsupported version.
    #[error("the stored ledger cannot be used: {0}")]
    Ledger(String),
    /// The data directory is a stale copy: the original has been used since the copy was made.
    #[error(
        "the data directory of this db node is a copy of one that has been used since, according to the \
         node at {0}: start with an empty directory, and the node will fetch its data from the cluster"
    )]
    Copied(SocketAddr),
    /// The node has been removed from its cluster.
    #[error(
        "this db node has been removed from the cluster: to add its machine again, start with an empty data \
         directory, and with a new certificate if it has its own; keep the old directory if it may have the only \
         replica of something, which `dml --data DIRECTORY` can read"
    )]
    Removed,
    /// The node's certificate or key cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The node has stopped.
    #[error("this db node has stopped")]
    Stopped,
    /// The stored list of machines is corrupt or of an unsupported version.
    #[error(transparent)]
    Machines(std::io::Error),
}

/// A db node's configuration.
pub struct Options {
    /// Settings of the state machine, such as the replication factor and the lease duration.
    pub settings: Settings,
    /// Network configuration, or `None` for a standalone node.
    pub network: Option<Network>,
    /// Disk space to keep free, in bytes. With less, the node rejects blobs from users and workers, but still
    /// accepts replicas from other nodes and deletions.
    pub keep_free: u64,
    /// Scrub period. Every blob is read once in this time, to detect corruption while other nodes still have
    /// a replica.
    pub scrub: Duration,
    /// The node's certificate. If it is set, the node must be served over TLS and serves only nodes of its
    /// cluster.
    pub identity: Option<Identity>,
    /// The cluster key. If it is set, the node issues certificates to machines that have a join token.
    pub key: Option<Arc<ClusterKey>>,
}

/// Default disk space to keep free for replicas, deletions and other programs, in bytes. It is an absolute
/// amount because even 1% of a large disk would be far more than is needed.
pub const KEEP_FREE: u64 = 256 << 20;

/// Default scrub period: one week.
const DEFAULT_SCRUB_PERIOD: Duration = Duration::from_secs(7 * 24 * 3600);

impl Default for Options {
    fn default() -> Self {
        Self {
            settings: Settings::default(),
            network: None,
            keep_free: KEEP_FREE,
            scrub: DEFAULT_SCRUB_PERIOD,
            identity: None,
            key: None,
        }
    }
}

/// The configuration with which a db node discovers and reaches the others.
pub struct Network {
    /// Address at which other nodes reach this one.
    pub address: SocketAddr,
    /// Sources of other nodes' addresses.
    pub sources: Vec<Box<dyn Discover>>,
    /// Factory for dialers. Each call must return a dialer with its own connection pool.
    pub dial: Box<dyn Fn() -> Dialer + Send + Sync>,
    /// Settings of the failure detector.
    pub swim: swim::Settings,
    /// If true, membership runs on a dedicated thread. It should unless time is simulated.
    pub thread: bool,
}

impl Network {
    /// Creates the configuration of a node that is reachable at `address` and discovers others through
    /// `sources`.
    pub fn new(
        dial: impl Fn() -> Dialer + Send + Sync + 'static,
        address: SocketAddr,
        sources: Vec<Box<dyn Discover>>,
    ) -> Self {
        Self { address, sources, dial: Box::new(dial), swim: swim::Settings::default(), thread: true }
    }
}

/// A running db node.
#[derive(Clone)]
pub struct Db {
    state: Arc<DbState>,
}

struct DbState {
    me: Member,
    id: String,
    /// Set unless this may be the cluster's only db node.
    expects_peers: bool,
    blobs: BlobService,
    keep_free: u64,
    disk_health: DiskHealth,
    inbox: Arc<Inbox>,
    ledger: LedgerService,
    changes: ChangeTracker,
    gather_sessions: GatherSessions,
    metrics: Arc<DbMetrics>,
    standby: standby::Standby,
    admission: Arc<admission::Admission>,
    startup: StartupGate,
    /// True once the node is shutting down.
    leaving: watch::Sender<bool>,
    membership: Option<Membership>,
    mismatches: Mismatches,
    message_sender: Option<MessageSender>,
    fatal_error: watch::Receiver<Option<Arc<DbError>>>,
    /// The node's certificate, if it requires callers to authenticate.
    identity: Option<Identity>,
    key: Option<Arc<ClusterKey>>,
    machines: machines::Replica,
    identity_provider: OnceLock<IdentityProvider>,
    logs: OnceLock<Arc<LogBuffer>>,
    /// Set if the cluster keeps its tables in a bucket.
    storage: OnceLock<Arc<Directories>>,
    prefetcher: prefetch::Prefetcher,
    sizes: space::SizeCache,
    activity: Arc<ActivityStore>,
    audit: audit::AuditOutbox,
    snapshot_time: SnapshotTime,
    deletion_clock: clocks::DeletionClock,
    storage_use: StorageCache,
    worker_dialer: Dialer,
}

#[compile_once]
impl Db {
    /// Starts a standalone node on a data directory, creating the directory if necessary.
    ///
    /// Must be called within a tokio runtime.
    pub fn open(directory: impl AsRef<Path>) -> Result<Self, DbError> {
        Self::start(Arc::new(dml_store::DiskStore::open(directory)?), Options::default())
    }

    /// Starts a standalone node that keeps its data in memory only.
    ///
    /// Must be called within a tokio runtime.
    pub fn in_memory() -> Result<Self, DbError> {
        Self::start(Arc::new(dml_store::MemoryStore::default()), Options::default())
    }

    /// Starts a node on any store. [`Db::builder`] has more settings.
    ///
    /// Must be called within a tokio runtime.
    pub fn start(store: Arc<dyn Store>, options: Options) -> Result<Self, DbError> {
        Self::builder(store).options(options).start()
    }

    fn spawn(
        store: Arc<dyn Store>,
        options: Options,
        mut ledger: LedgerOptions,
        own_worker: Option<(SocketAddr, SocketAddr)>,
    ) -> Result<Self, DbError> {
        let Options { mut settings, network, keep_free, scrub, identity, key } = options;
        settings.expects_others |= network.as_ref().is_some_and(|network| !network.sources.is_empty());
        ledger.has_seeds = settings.expects_others;
        let expects_peers = ledger.expect.map_or(ledger.has_seeds, |nodes| nodes > 1);
        let id = node_id(&*store)?;
        let machines = machines::Replica::load(&*store, identity.as_ref())?;
        let mut worker_dialer = match &identity {
            Some(identity) => identity.dial(Role::Worker)?,
            None => peer::http(),
        };
        if let Some((advertised, loopback)) = own_worker {
            worker_dialer = worker_dialer.redirect(advertised, loopback);
        }
        let address = network.as_ref().map_or(STANDALONE_ADDRESS, |network| network.address);
        let me = Member { id, address, generation: next_generation(&*store)? };
        let (records, replica) = read_records(&*store)?;
        let prefetcher = prefetch::Prefetcher::new(settings.replication);
        let mut node = Node::from_stored(settings, me, records);
        node.restore_removed(saved_list::<NodeId>(&*store, REMOVED_KEY)?);
        if node.removed().contains(&id) {
            // Without a network, its replicas cannot undo a deletion, and they may be the last ones.
            if network.is_some() || node.replica_count() == 0 {
                return Err(DbError::Removed);
            }
            tracing::warn!(
                "this directory is that of a removed db node, and may have data that its cluster has deleted"
            );
            node.salvage();
        }
        let known: Vec<KnownMember> = saved_list(&*store, MEMBERS_KEY)?;
        node.restore_members(known.iter().copied());
        node.restore_names(saved_list(&*store, NAMES_KEY)?);
        let snapshot_time = SnapshotTime::load(&*store)?;
        let deletion_clock = clocks::DeletionClock::load(&*store)?;
        let metrics = Arc::<DbMetrics>::default();
        let known = known.into_iter().map(|known| known.member).collect();
        let joined =
            network.map(|network| start_membership(me, known, network, &store, &metrics)).transpose()?;
        let (membership, message_sender, changes) = match joined {
            Some((membership, message_sender, changes)) => {
                (Some(membership), Some(message_sender), Some(changes))
            }
            None => (None, None, None),
        };
        let activity = ActivityStore::start(id.to_string(), identity.clone(), Arc::downgrade(&store));
        let disk_health = DiskHealth::default();
        let admission = Arc::<admission::Admission>::default();
        let (inbox, fatal_error) = runtime::spawn(
            node,
            store.clone(),
            membership.clone(),
            message_sender.clone(),
            metrics.clone(),
            disk_health.clone(),
            admission.clone(),
        );
        let blobs =
            BlobService::new(store.clone(), message_sender.clone(), metrics.clone(), disk_health.clone());
        let inbox = Arc::new(inbox);
        let startup = match &membership {
            Some(membership) => {
                StartupGate::spawn(Inbox::wait_for_peers(Arc::downgrade(&inbox), membership.first_contact()))
            }
            None => StartupGate::open(),
        };
        let peers = Peers::new(me, membership.clone().zip(message_sender.clone()));
        let monitored = MonitoredStore { store, metrics: metrics.clone(), disk_health: disk_health.clone() };
        let ledger = LedgerService::start(ledger, replica, peers, Arc::new(monitored), inbox.clone());
        let id = id.to_string();
        let leaving = watch::Sender::new(false);
        let gather_sessions = GatherSessions::default();
        let state = DbState {
            me,
            id,
            expects_peers,
            blobs,
            keep_free,
            disk_health: disk_health.clone(),
            inbox,
            ledger,
            changes: ChangeTracker::default(),
            gather_sessions,
            metrics,
            standby: standby::Standby::default(),
            admission,
            startup,
            leaving,
            mismatches: membership.as_ref().map(Membership::mismatches).unwrap_or_default(),
            membership,
            message_sender,
            fatal_error,
            identity,
            key,
            machines,
            identity_provider: OnceLock::new(),
            logs: OnceLock::new(),
            storage: OnceLock::new(),
            prefetcher,
            sizes: space::SizeCache::default(),
            activity,
            audit: audit::AuditOutbox::default(),
            snapshot_time,
            deletion_clock,
            storage_use: StorageCache::default(),
            worker_dialer: worker_dialer.clone(),
        };
        let db = Self { state: Arc::new(state) };
        // Background tasks hold weak references, so they end when the last `Db` is dropped.
        if let Some(changes) = changes {
            tokio::spawn(forward_membership_changes(Arc::downgrade(&db.state), changes));
            tokio::spawn(changes::replacement::watch_ledger(Arc::downgrade(&db.state)));
        }
        tokio::spawn(probe::run(Arc::downgrade(&db.state), worker_dialer));
        tokio::spawn(blob_gc::run(Arc::downgrade(&db.state)));
        tokio::spawn(clocks::run(Arc::downgrade(&db.state)));
        tokio::spawn(standby::run(Arc::downgrade(&db.state)));
        tokio::spawn(scrub::run(Arc::downgrade(&db.state), scrub));
        tokio::spawn(disk_health::watch_speed(Arc::downgrade(&db.state), disk_health.delays()));
        tokio::spawn(disk_health::watch(Arc::downgrade(&db.state), disk_health));
        if db.state.identity.is_some() {
            tokio::spawn(revocations::watch(Arc::downgrade(&db.state)));
            tokio::spawn(machines::replicate(Arc::downgrade(&db.state)));
            tokio::spawn(machines::follow_removals(Arc::downgrade(&db.state)));
        }
        Ok(db)
    }

    /// Returns the node's ID, which is generated once and persisted in its store.
    pub fn id(&self) -> &str {
        &self.state.id
    }

    /// Returns the address at which other db nodes reach this one.
    pub fn address(&self) -> SocketAddr {
        self.state.me.address
    }

    /// Sends a request to the state machine with all rights, and returns its response.
    pub async fn ask(&self, request: Request) -> Result<Response, DbError> {
        self.state.inbox.ask(request).await.ok_or(DbError::Stopped)
    }

    /// Returns all other db nodes that this one has ever seen, except those that have been removed.
    pub fn neighbors(&self) -> Vec<Neighbor> {
        let mut nodes = self.state.membership.as_ref().map(Membership::nodes).unwrap_or_default();
        if self.is_full_member() {
            nodes::mark_displaced(&mut nodes, self.address());
        }
        nodes
    }

    /// Announces to the other db nodes that this one is leaving, so that they need not detect a failure.
    ///
    /// From then on the node reports that it is not ready, and requests that would wait are sent to another
    /// node. Other requests are served as before.
    pub async fn leave(&self) {
        self.state.leaving.send_replace(true);
        if let Some(membership) = &self.state.membership {
            membership.leave().await;
        }
    }

    /// Returns the store. Other references to it remain for as long as any task of the node is running.
    #[doc(hidden)]
    pub fn store(&self) -> Arc<dyn Store> {
        self.state.blobs.store()
    }

    /// Waits until the node stops on a fatal error, such as a store failure, and returns that error.
    pub async fn failed(&self) -> Arc<DbError> {
        let mut fatal_error = self.state.fatal_error.clone();
        match fatal_error.wait_for(Option::is_some).await {
            Ok(error) => error.clone().unwrap_or_else(|| Arc::new(DbError::Stopped)),
            Err(_) => Arc::new(DbError::Stopped),
        }
    }
}

/// Placeholder address of a standalone node.
const STANDALONE_ADDRESS: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 7301);

const GENERATION_KEY: &str = "generation";
const IDENTITY_KEY: &str = "identity";
const ADDRESSES_KEY: &str = "addresses";
const MEMBERS_KEY: &str = "members";
const NAMES_KEY: &str = "names";
const REMOVED_KEY: &str = "removed";

/// Starts the membership protocol and the message sender.
fn start_membership(
    me: Member,
    known: Vec<Member>,
    network: Network,
    store: &Arc<dyn Store>,
    metrics: &Arc<DbMetrics>,
) -> Result<(Membership, MessageSender, mpsc::UnboundedReceiver<Change>), DbError> {
    let Network { sources, dial, swim, thread, .. } = network;
    let saved = store.setting(ADDRESSES_KEY)?.filter(|bytes| !bytes.is_empty());
    let cache_store = store.clone();
    let save =
        move |bytes: &[u8]| cache_store.set_setting(ADDRESSES_KEY, bytes).map_err(std::io::Error::other);
    let discovery = Discovery::with_cache(sources, saved.as_deref(), Box::new(save));
    let (membership, changes) = if thread {
        Membership::start(me, known, discovery, dial(), swim)
    } else {
        let (membership, changes, run) = Membership::new(me, known, discovery, dial(), swim);
        tokio::spawn(run);
        (membership, changes)
    };
    let message_sender = MessageSender::new(dial(), membership.clone(), metrics.clone());
    Ok((membership, message_sender, changes))
}

/// Forwards membership changes to the state machine.
async fn forward_membership_changes(state: Weak<DbState>, mut changes: mpsc::UnboundedReceiver<Change>) {
    while let Some(change) = changes.recv().await {
        let Some(state) = state.upgrade() else { return };
        state.inbox.membership_changed(change).await;
    }
}

/// Returns the members, removed nodes or names that earlier incarnations of this node knew. An unreadable list was
/// written by another version, and is ignored because the other nodes will supply it again.
fn saved_list<T: serde::de::DeserializeOwned>(store: &dyn Store, key: &str) -> Result<Vec<T>, DbError> {
    let saved = store.setting(key)?;
    Ok(saved.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default())
}

/// Increments and returns the incarnation number, which counts the node's starts.
fn next_generation(store: &dyn Store) -> Result<u32, DbError> {
    let last =
        store.setting(GENERATION_KEY)?.and_then(|bytes| bytes.try_into().ok()).map_or(0, u32::from_le_bytes);
    store.set_setting(GENERATION_KEY, &(last + 1).to_le_bytes())?;
    Ok(last + 1)
}

/// Returns the node ID in `store`, generating and saving one if there is none.
pub fn node_id(store: &dyn Store) -> Result<NodeId, DbError> {
    let saved = store.setting(IDENTITY_KEY)?.and_then(|bytes| String::from_utf8(bytes).ok());
    if let Some(known) = saved.and_then(|text| text.parse().ok()) {
        return Ok(known);
    }
    let new = NodeId::new(random());
    store.set_setting(IDENTITY_KEY, new.to_string().as_bytes())?;
    Ok(new)
}

/// Returns `true` if the node in `store` has joined a ledger.
#[doc(hidden)]
pub fn has_ledger(store: &dyn Store) -> Result<bool, DbError> {
    Ok(store.records()?.iter().any(|(id, _)| is_ledger_key(id)))
}

/// Returns `true` if the node in `store` has no data, and has never been part of a cluster.
#[doc(hidden)]
pub fn is_unused(store: &dyn Store) -> Result<bool, DbError> {
    let has_met_others = !saved_list::<KnownMember>(store, MEMBERS_KEY)?.is_empty()
        || !saved_list::<NodeId>(store, REMOVED_KEY)?.is_empty();
    Ok(!has_met_others && store.records()?.is_empty())
}

/// Sets the node ID of a store that has none, typically to the ID in a certificate. An existing ID is kept.
pub fn init_node_id(store: &dyn Store, id: NodeId) -> Result<(), DbError> {
    if store.setting(IDENTITY_KEY)?.is_none() {
        store.set_setting(IDENTITY_KEY, id.to_string().as_bytes())?;
    }
    Ok(())
}

/// Reads the node's records and its replica of the ledger.
fn read_records(store: &dyn Store) -> Result<(StoredRecords, StoredReplica), DbError> {
    let mut records = StoredRecords::default();
    let mut ledger = Vec::new();
    let mut unreadable = None;
    store.scan_records(&mut |id, bytes| {
        if is_ledger_key(&id) {
            ledger.push((id, bytes.to_vec()));
            return;
        }
        match Record::from_bytes(bytes) {
            Ok(record) => records.add(id, record),
            Err(why) => unreadable = Some(DbError::Record { id, why }),
        }
    })?;
    let replica = StoredReplica::decode(&ledger).map_err(|error| DbError::Ledger(error.to_string()))?;
    unreadable.map_or(Ok((records, replica)), Err)
}

/// Returns a task's output, or resumes its panic. Never completes if the task was canceled, which only
/// happens when the runtime shuts down.
async fn unwrap_join<T>(outcome: Result<T, JoinError>) -> T {
    match outcome.map_err(JoinError::try_into_panic) {
        Ok(output) => output,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_)) => std::future::pending().await,
    }
}
