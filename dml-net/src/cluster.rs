//! An in-process cluster whose db nodes and workers call each other's routers directly, without sockets. `dml` runs
//! one if no remote cluster is given, `dml up` serves one, and other programs can embed one.

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use dml_compute::{Engine, Registry};
use dml_net_client::{Client, link::Link};
use dml_net_db::{self as db, Db, DbError, LedgerOptions, Network};
use dml_net_protocol::compile_once;
use dml_net_transport::{
    discovery::{Discover, Discovery, StaticAddresses},
    peer::{InProcess, Peer},
    telemetry::logs::LogBuffer,
};
use dml_store::{DiskStore, MemoryStore, Store};
use tokio::time::Instant;

use crate::worker::{self, Resources, Worker};

/// The configuration of an in-process cluster.
pub struct Options {
    /// The data directory, or `None` to keep data in memory. The first db node uses the directory itself, and the
    /// others use its subdirectories `db-2`, `db-3` and so on.
    pub data: Option<PathBuf>,
    /// The number of db nodes. If the data directory has files or registered models from a run with more, all of
    /// those nodes start.
    pub dbs: usize,
    /// The replication factor.
    pub replication: u32,
    /// The number of workers.
    pub workers: usize,
    /// The number of work units that each worker runs concurrently.
    pub slots: usize,
    /// If true, workers serve only users who authenticate over TLS.
    pub guarded: bool,
    /// The buffer of this process's recent log lines, if it has one.
    pub logs: Option<Arc<LogBuffer>>,
    /// The available algorithms.
    pub registry: Registry,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            data: None,
            dbs: 1,
            replication: db::Settings::default().replication,
            workers: 1,
            slots: worker::Options::default().slots,
            guarded: false,
            logs: None,
            registry: Registry::default(),
        }
    }
}

/// A running in-process cluster. If dropped, it keeps running until the tokio runtime shuts down. Call
/// [`Cluster::stop`] to stop it.
pub struct Cluster {
    dbs: Vec<Db>,
    workers: Vec<Worker>,
    network: InProcess,
    /// Set if the records end with the process.
    is_in_memory: bool,
}

/// Time allowed on shutdown for workers to finish their work units, and then for the stores to close.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// Time allowed on shutdown for removing unused objects from the bucket.
const COLLECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Configures a [`Cluster`]. Create it with [`Cluster::builder`].
#[derive(Default)]
#[must_use]
pub struct ClusterBuilder {
    options: Options,
    resources: Resources,
    ledger: LedgerOptions,
}

impl ClusterBuilder {
    /// Sets the data directory, the numbers of nodes and the algorithms.
    pub fn options(self, options: Options) -> Self {
        Self { options, ..self }
    }

    /// Gives every worker these labels and an equal share of this memory, and every node this
    /// [storage](Resources::storage).
    pub fn resources(self, resources: Resources) -> Self {
        Self { resources, ..self }
    }

    /// Sets the options of the ledger on every db node.
    pub fn ledger(self, ledger: LedgerOptions) -> Self {
        Self { ledger, ..self }
    }

    /// Starts the cluster. Call it within a tokio runtime.
    pub fn start(self) -> Result<Cluster, DbError> {
        let Self { mut options, mut resources, mut ledger } = self;
        resources.memory = Some(resources.memory_limit() / options.workers.max(1) as u64);
        let network = InProcess::default();
        let stores = open_stores(&options)?;
        options.dbs = stores.len();
        ledger.expect.get_or_insert(options.dbs / 2 + 1);
        let builders = stores
            .into_iter()
            .map(|store| Db::builder(store).ledger(ledger.clone()).storage(resources.storage.clone()));
        let dbs = builders.enumerate().map(|(n, builder)| start_db(n, builder, &options, &network));
        let dbs = dbs.collect::<Result<Vec<_>, _>>()?;
        let engine = Arc::new(Engine::new(options.registry));
        let start_worker = |n: usize| {
            let link = match dbs.as_slice() {
                [only] => Link::new([network.peer(only.address())]),
                several => {
                    Link::discover(Discovery::new(vec![static_discovery(several.len())]), network.dial())
                }
            };
            let settings = worker::Options {
                name: format!("worker-{n}"),
                slots: options.slots,
                guarded: options.guarded,
                logs: options.logs.clone(),
                ..Default::default()
            };
            let worker =
                Worker::builder(link, engine.clone()).options(settings).resources(resources.clone()).build();
            worker.expose_metrics_of(&dbs[0]);
            // The network keeps the db nodes alive for as long as any worker runs.
            let running = worker.clone();
            let network = network.clone();
            tokio::spawn(async move {
                running.run().await;
                drop(network);
            });
            worker
        };
        let workers = (0..options.workers.max(1)).map(start_worker).collect();
        Ok(Cluster { dbs, workers, network, is_in_memory: options.data.is_none() })
    }
}

#[compile_once]
impl Cluster {
    /// Starts a cluster. Call it within a tokio runtime.
    pub fn start(options: Options) -> Result<Self, DbError> {
        Self::builder().options(options).start()
    }

    /// Returns a builder, which has more settings than [`Options`].
    pub fn builder() -> ClusterBuilder {
        ClusterBuilder::default()
    }

    /// Returns a client for the cluster's workers.
    pub fn client(&self) -> Client {
        Client::new(self.workers.iter().map(|worker| Peer::router(worker.router())))
    }

    /// Returns the db nodes.
    pub fn dbs(&self) -> &[Db] {
        &self.dbs
    }

    /// Removes the `n`th of [`Cluster::dbs`], simulating a machine failure. Panics if `n` is out of bounds.
    pub fn kill_db(&mut self, n: usize) {
        self.network.remove(self.dbs.remove(n).address());
    }

    /// Returns the workers, which can be served, nested in a larger app or stopped individually.
    pub fn workers(&self) -> &[Worker] {
        &self.workers
    }

    /// Waits until a db node's store fails and returns the error. Never completes if no db nodes remain.
    pub async fn failed(&self) -> Arc<DbError> {
        if self.dbs.is_empty() {
            return std::future::pending().await;
        }
        let failures = self.dbs.iter().map(|db| Box::pin(db.failed()));
        futures_util::future::select_all(failures).await.0
    }

    /// Stops the workers and the db nodes, after which this cluster's clients can no longer reach it. Unfinished
    /// work resumes when any process starts a cluster on the same data directory.
    pub async fn stop(self) {
        self.stop_workers().await;
        // A short-lived process would never reach the periodic collection. The next run catches up on what this misses.
        futures_util::future::join_all(self.dbs.iter().map(|db| tidy_bucket(db, self.is_in_memory))).await;
        let stores: Vec<_> = self.dbs.iter().map(Db::store).collect();
        self.dbs.iter().for_each(|db| self.network.remove(db.address()));
        drop(self);
        // Wait for the db nodes to release their stores, so that dropping `stores` closes the data directories. The
        // deadline keeps a hung disk from blocking shutdown.
        let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        while stores.iter().any(|store| Arc::strong_count(store) > 1) && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Stops the workers. Clients that are watching a resource through them are notified immediately.
    pub async fn stop_workers(&self) {
        futures_util::future::join_all(self.workers.iter().map(|worker| worker.stop(SHUTDOWN_TIMEOUT))).await;
    }
}

/// Removes a stopping db node's unused objects. Without a data directory, those are all of them.
async fn tidy_bucket(db: &Db, is_in_memory: bool) {
    let outcome = match is_in_memory {
        true => db.clear_storage().await,
        false => tokio::time::timeout(COLLECTION_TIMEOUT, db.collect_storage()).await.unwrap_or(Ok(())),
    };
    if let Err(error) = outcome {
        tracing::warn!(%error, "cannot remove unused objects from the bucket");
    }
}

/// Opens the store of each db node.
fn open_stores(options: &Options) -> Result<Vec<Arc<dyn Store>>, DbError> {
    let Some(directory) = &options.data else {
        return Ok((0..options.dbs.max(1))
            .map(|_| Arc::new(MemoryStore::default()) as Arc<dyn Store>)
            .collect());
    };
    let path = |number: usize| directory.join(format!("db-{number}"));
    let mut stores: Vec<Arc<dyn Store>> = vec![Arc::new(DiskStore::open(directory)?)];
    let existing = (2..).take_while(|number| path(*number).is_dir()).count() + 1;
    // A ledger that had more nodes would have no majority without them.
    let count = if existing > options.dbs && db::has_ledger(&*stores[0])? { existing } else { options.dbs };
    for number in 2..=count {
        stores.push(Arc::new(DiskStore::open(path(number))?));
    }
    Ok(stores)
}

/// Starts db node `n`. In a cluster with several db nodes, it gets a virtual address.
fn start_db(n: usize, builder: db::DbBuilder, options: &Options, network: &InProcess) -> Result<Db, DbError> {
    let settings = db::Settings { replication: options.replication, ..Default::default() };
    let network_options = || {
        let sources = vec![static_discovery(options.dbs)];
        let swim = Default::default();
        let network = network.clone();
        Network { address: address(n), sources, dial: Box::new(move || network.dial()), swim, thread: true }
    };
    let db_network = (options.dbs > 1).then(network_options);
    let db_options = db::Options { settings, network: db_network, ..Default::default() };
    let db = builder.options(db_options).logs(options.logs.clone()).start()?;
    db.set_embedded();
    network.insert(db.address(), db.router());
    Ok(db)
}

/// Returns the virtual address of db node `n`. No socket is bound to it, so it cannot conflict with another
/// program.
fn address(n: usize) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 1 + n as u16))
}

fn static_discovery(dbs: usize) -> Box<dyn Discover> {
    Box::new(StaticAddresses((0..dbs).map(address).collect()))
}
