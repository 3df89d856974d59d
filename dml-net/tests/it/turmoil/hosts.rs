//! The simulated cluster: db nodes on disks that lose unsynced writes, workers and clients, and control over simulated
//! time.

use std::{
    cell::{Cell, RefCell},
    net::{IpAddr, SocketAddr},
    rc::Rc,
    sync::{
        Arc, Mutex, MutexGuard, Once,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use dml_compute::{Engine, Registry};
use dml_core::{Digest, Record, rng};
use dml_net::{
    client::Client,
    db::{self, Db, DbError, LedgerOptions, Network},
    discovery::{Discover, Discovery, StaticAddresses},
    link::Link,
    worker::{self, Worker},
};
use dml_store::{DiskStore, Store, StoreError, sim::SimDisk};
use futures_util::future::LocalBoxFuture;
use tokio::sync::mpsc;
use turmoil::Sim;

use crate::turmoil::net::{dial, drive_clock, peer, serve};

/// Timeout for any wait, in simulated time.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Simulated time between two checks of an awaited condition.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The number of connections that may wait to be accepted, which all arrive at once when a pause ends.
const TCP_CAPACITY: usize = 1024;

/// The start of the keys under which a node stores its replica of the ledger.
const LEDGER_KEY_PREFIX: &[u8] = b"dml ledger record key: ";

/// Runs a test with the first `count` seeds. The environment can override the first seed and the count:
/// `SEED=5 SEEDS=100 cargo test -p dml-net --test it turmoil::`.
pub(crate) fn for_seeds(count: u64, test: impl Fn(u64)) {
    let set = |name| std::env::var(name).ok().map(|text| text.parse().expect("SEED and SEEDS are integers"));
    let first: u64 = set("SEED").unwrap_or(0);
    let count = set("SEEDS").unwrap_or(count);
    (first..first + count).for_each(test);
}

/// Returns the address of db node `n`.
pub(crate) fn db(n: usize) -> SocketAddr {
    ([10, 0, 0, 1 + n as u8], 7301).into()
}

/// Returns the address of worker `n`.
pub(crate) fn worker(n: usize) -> SocketAddr {
    ([10, 0, 1, 1 + n as u8], 7300).into()
}

/// A running db node and its store.
type RunningNode = (Db, Arc<DiskStore>);

/// A machine that hosts a db node. Clones refer to the same machine.
#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) address: SocketAddr,
    disk: Arc<Mutex<SimDisk>>,
    ledger: LedgerOptions,
    /// Set for a node that has no address to join.
    is_founder: bool,
    /// Set if the node has stopped because the others know a later generation of its ID. That happens when it keeps its
    /// ID on a new disk. Each restart, as by a supervisor, raises its generation.
    needs_restart: Arc<AtomicBool>,
    /// The addresses that discovery returns on this machine.
    pub(crate) dns: FakeDns,
    /// The node and its store, or `None` while the power is off.
    running: Arc<Mutex<Option<RunningNode>>>,
}

/// A mutable source of addresses, like a DNS name.
#[derive(Clone, Default)]
pub(crate) struct FakeDns(Arc<Mutex<Vec<SocketAddr>>>);

impl FakeDns {
    pub(crate) fn set(&self, addresses: &[SocketAddr]) {
        *self.0.lock().expect("the mutex is not poisoned") = addresses.to_vec();
    }
}

#[async_trait]
impl Discover for FakeDns {
    async fn addresses(&self) -> Vec<SocketAddr> {
        self.0.lock().expect("the mutex is not poisoned").clone()
    }
}

impl Machine {
    fn new(n: usize, seed: u64, setup: &Setup) -> Self {
        let disk = Arc::new(Mutex::new(SimDisk::new(rng::below(seed, n as u64, u64::MAX))));
        let is_founder = n == 0 && setup.has_founder;
        let ledger = setup.ledger.clone();
        Self {
            address: db(n),
            disk,
            ledger,
            is_founder,
            needs_restart: Arc::default(),
            dns: FakeDns::default(),
            running: Arc::default(),
        }
    }

    pub(crate) fn disk(&self) -> SimDisk {
        self.disk.lock().expect("the mutex is not poisoned").clone()
    }

    /// Returns the node's ID, or `None` while the power is off.
    pub(crate) fn id(&self) -> Option<String> {
        self.running().as_ref().map(|(db, _)| db.id().into())
    }

    /// Runs the db node from power-on until power loss.
    async fn run(self) -> turmoil::Result {
        *self.running() = None;
        self.disk().restart();
        let store = Arc::new(DiskStore::open_on(self.disk())?);
        let mut sources: Vec<Box<dyn Discover>> = Vec::new();
        if !self.is_founder {
            sources.push(Box::new(self.dns.clone()));
        }
        let network = Network {
            address: self.address,
            sources,
            dial: Box::new(dial),
            swim: Default::default(),
            thread: false,
        };
        let options = db::Options { network: Some(network), ..Default::default() };
        let db = Db::builder(store.clone()).options(options).ledger(self.ledger.clone()).start()?;
        *self.running() = Some((db.clone(), store));
        let machine = self.clone();
        let node = db.clone();
        tokio::spawn(async move {
            let is_rejected = matches!(*node.failed().await, DbError::Copied(_));
            machine.needs_restart.store(is_rejected, Ordering::Relaxed);
        });
        serve(self.address.port(), db.router()).await
    }

    fn running(&self) -> MutexGuard<'_, Option<RunningNode>> {
        self.running.lock().expect("the mutex is not poisoned")
    }

    /// Returns the number of other db nodes that this node considers active.
    pub(crate) fn active_peers(&self) -> usize {
        let running = self.running();
        let neighbors = running.iter().flat_map(|(db, _)| db.neighbors());
        neighbors.filter(|node| node.health.is_active()).count()
    }

    /// Opens the disk as a restarting node would. The node must not be running.
    pub(crate) fn reopen_store(&self) -> Result<DiskStore, StoreError> {
        self.disk().restart();
        DiskStore::open_on(self.disk())
    }

    /// Returns diagnostics: the node's address, disk failure, neighbors, record count and missing blobs.
    pub(crate) fn state(&self) -> impl std::fmt::Debug + use<> {
        let neighbors = self.running().as_ref().map(|(db, _)| db.neighbors());
        neighbors.map(|neighbors| {
            (self.address, self.disk().is_off(), neighbors, self.records().len(), self.missing_blobs())
        })
    }

    /// Calls `inspect` with the node's store.
    ///
    /// # Panics
    /// Panics if the node is not running.
    pub(crate) fn store<T>(&self, inspect: impl FnOnce(&dyn Store) -> T) -> T {
        let running = self.running();
        let (_, store) = running.as_ref().expect("the node is running");
        inspect(&**store)
    }

    /// Returns the node's replicated records, which exclude the ledger's.
    pub(crate) fn records(&self) -> Vec<(Digest, Vec<u8>)> {
        let mut records = self.store(|store| store.records().expect("the disk works"));
        records.retain(|(key, _)| !key.as_bytes().starts_with(LEDGER_KEY_PREFIX));
        records
    }

    /// Like [`Self::records`], without tombstones and the audit trail.
    pub(crate) fn user_records(&self) -> Vec<(Digest, Vec<u8>)> {
        let mut records = self.records();
        records.retain(|(_, bytes)| {
            let body = dml_core::Record::from_bytes(bytes).expect("stored records are valid").body;
            body.is_some_and(|body| body.as_dataset().and_then(dml_core::stream::Segment::of).is_none())
        });
        records
    }

    /// Returns the blobs that the node's records reference but its store lacks.
    pub(crate) fn missing_blobs(&self) -> Vec<Digest> {
        let record = |bytes: &[u8]| Record::from_bytes(bytes).expect("stored records are valid");
        let bodies = self.records().into_iter().filter_map(|(_, bytes)| record(&bytes).body);
        let blobs = bodies.flat_map(|body| body.blobs());
        self.store(|store| {
            blobs.filter(|blob| store.blob(*blob).expect("the disk works").is_none()).collect()
        })
    }
}

/// The initial shape of a [`Cluster`].
pub(crate) struct Setup {
    pub(crate) dbs: usize,
    pub(crate) workers: usize,
    /// Set if the first db node has no address to join. Otherwise it discovers itself.
    pub(crate) has_founder: bool,
    pub(crate) ledger: LedgerOptions,
    /// The simulated time per step. Longer steps make long scenarios cheaper.
    pub(crate) tick: Duration,
}

thread_local! {
    /// Set once anything has panicked on this thread, which runs all hosts of one simulation.
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// Records panics, which tokio would otherwise confine to their tasks.
fn record_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            HAS_PANICKED.set(true);
            report(info);
        }));
    });
    HAS_PANICKED.set(false);
}

/// A cluster under simulation.
pub(crate) struct Cluster {
    pub(crate) seed: u64,
    pub(crate) sim: Sim<'static>,
    pub(crate) dbs: Vec<Machine>,
    setup: Setup,
    /// The queue of clients to start on the clients' machine.
    clients: mpsc::UnboundedSender<LocalBoxFuture<'static, ()>>,
}

impl Cluster {
    /// Creates a cluster of three db nodes, which all discover the first one, and `workers` workers.
    pub(crate) fn new(seed: u64, workers: usize) -> Self {
        let tick = Duration::from_millis(1);
        Self::with(
            seed,
            Setup { dbs: 3, workers, has_founder: false, ledger: LedgerOptions::default(), tick },
        )
    }

    /// Creates a cluster whose db nodes all discover the first one.
    pub(crate) fn with(seed: u64, setup: Setup) -> Self {
        record_panics();
        let mut builder = turmoil::Builder::new();
        builder.tick_duration(setup.tick).tcp_capacity(TCP_CAPACITY);
        builder.rng_seed(seed).enable_random_order().simulation_duration(Duration::from_secs(3600));
        builder.min_message_latency(Duration::from_millis(1)).max_message_latency(Duration::from_millis(10));
        let mut sim = builder.build();
        let (clients, mut queue) = mpsc::unbounded_channel();
        sim.client(IpAddr::from([10, 0, 2, 1]), async move {
            while let Some(client) = queue.recv().await {
                tokio::task::spawn_local(client);
            }
            Ok(())
        });
        let Setup { dbs, workers, .. } = setup;
        let mut cluster = Self { seed, sim, dbs: Vec::new(), setup, clients };
        (0..dbs).for_each(|_| cluster.add_db());
        for n in 0..workers {
            cluster.sim.host(worker(n).ip(), move || run_worker(n, dbs));
        }
        cluster
    }

    /// Starts one more db node.
    pub(crate) fn add_db(&mut self) {
        let machine = Machine::new(self.dbs.len(), self.seed, &self.setup);
        machine.dns.set(&[db(0)]);
        self.dbs.push(machine.clone());
        self.sim.host(machine.address.ip(), move || machine.clone().run());
    }

    /// Returns the addresses of all db nodes and workers.
    pub(crate) fn nodes(&self) -> Vec<SocketAddr> {
        (0..self.dbs.len()).map(db).chain((0..self.setup.workers).map(worker)).collect()
    }

    /// Delays messages between nodes by up to `latency`, and drops each with probability `loss`. Turmoil's TCP does not
    /// retransmit, so a loss leaves connections hanging and discards everything in flight between the two machines.
    pub(crate) fn degrade_network(&mut self, loss: f64, latency: Duration) {
        let nodes: Vec<IpAddr> = self.nodes().iter().map(SocketAddr::ip).collect();
        for (n, one) in nodes.iter().enumerate() {
            for other in &nodes[..n] {
                self.sim.set_link_max_message_latency(*one, *other, latency);
                self.sim.set_link_fail_rate(*one, *other, loss);
            }
        }
    }

    /// Advances the simulation by one tick.
    pub(crate) fn step(&mut self) {
        if let Err(error) = self.sim.step() {
            panic!("seed {}: {error}", self.seed);
        }
        assert!(!HAS_PANICKED.get(), "seed {}: a task has panicked", self.seed);
        for n in 0..self.dbs.len() {
            if self.dbs[n].needs_restart.swap(false, Ordering::Relaxed) {
                self.bounce(n);
            }
        }
    }

    /// Advances the simulation by `time`.
    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = self.sim.elapsed() + time;
        while self.sim.elapsed() < end {
            self.step();
        }
    }

    /// Advances the simulation until a condition holds. Panics on timeout.
    pub(crate) fn run_until(&mut self, description: &str, mut holds: impl FnMut(&[Machine]) -> bool) {
        let end = self.sim.elapsed() + TIMEOUT;
        while !holds(&self.dbs) {
            if self.sim.elapsed() >= end {
                let states: Vec<_> = self.dbs.iter().map(Machine::state).collect();
                panic!("seed {}: timed out waiting for '{description}': {states:#?}", self.seed);
            }
            self.run_for(POLL_INTERVAL);
        }
    }

    /// Advances the simulation until all db nodes see each other as active.
    pub(crate) fn await_membership(&mut self) {
        self.run_until("all nodes see each other", |dbs| {
            dbs.iter().all(|db| db.active_peers() == dbs.len() - 1)
        });
    }

    /// Advances the simulation until all db nodes have the same records and every blob that those reference.
    pub(crate) fn await_convergence(&mut self) {
        self.run_until("all replicas are equal and complete", |dbs| {
            let first = dbs[0].records();
            dbs.iter().all(|db| db.records() == first && db.missing_blobs().is_empty())
        });
    }

    /// Starts a client, which no fault affects. Returns a cell that receives the client's result.
    pub(crate) fn start<T: 'static>(
        &mut self,
        client: impl Future<Output = T> + 'static,
    ) -> Rc<RefCell<Option<T>>> {
        let end = Rc::new(RefCell::new(None));
        let slot = end.clone();
        let client = async move {
            let outcome = client.await;
            *slot.borrow_mut() = Some(outcome);
        };
        assert!(self.clients.send(Box::pin(client)).is_ok(), "the clients' machine is running");
        end
    }

    /// Runs a client to completion and returns its result.
    pub(crate) fn run_client<T: 'static>(
        &mut self,
        description: &str,
        client: impl Future<Output = T> + 'static,
    ) -> T {
        let end = self.start(client);
        self.run_until(description, |_| end.borrow().is_some());
        end.take().expect("the client has finished")
    }

    /// Cuts a db node's power. Its unsynced writes are lost when it restarts.
    pub(crate) fn crash(&mut self, n: usize) {
        self.sim.crash(self.dbs[n].address.ip());
        *self.dbs[n].running() = None;
    }

    /// Restarts a db node.
    pub(crate) fn bounce(&mut self, n: usize) {
        self.sim.bounce(self.dbs[n].address.ip());
    }

    /// Cuts a db node's power and gives it an empty disk. If `keeps_id` is set, the node keeps its ID, as one with a
    /// certificate does.
    pub(crate) fn replace_disk(&mut self, n: usize, keeps_id: bool) {
        self.crash(n);
        let open = |machine: &Machine| machine.reopen_store().expect("the store reopens after power loss");
        let id = db::node_id(&open(&self.dbs[n])).expect("the disk works");
        *self.dbs[n].disk.lock().expect("the mutex is not poisoned") = SimDisk::new(self.seed);
        if keeps_id {
            db::init_node_id(&open(&self.dbs[n]), id).expect("the disk works");
        }
    }

    /// Drops all messages between `side` and the other nodes.
    pub(crate) fn isolate(&mut self, side: &[SocketAddr]) {
        self.across(side, |sim, inside, outside| sim.partition(inside, outside));
    }

    /// Calls `change` for each link from `side` to another node.
    pub(crate) fn across(&mut self, side: &[SocketAddr], change: impl Fn(&Sim<'static>, IpAddr, IpAddr)) {
        for outside in self.nodes().into_iter().filter(|node| !side.contains(node)) {
            side.iter().for_each(|inside| change(&self.sim, inside.ip(), outside.ip()));
        }
    }

    /// Ends all partitions, and delivers the messages that were held back.
    pub(crate) fn heal(&mut self) {
        for node in self.nodes() {
            self.across(&[node], |sim, one, other| sim.release(one, other));
        }
    }

    /// Clears a local setting on the disk of a db node that is powered off.
    pub(crate) fn clear_setting(&mut self, n: usize, setting: &str) {
        let store = self.dbs[n].reopen_store().expect("the store reopens after power loss");
        store.set_setting(setting, b"").expect("the disk works");
    }

    /// Returns a number less than `below`, derived from the seed and the index `draw`.
    pub(crate) fn draw(&self, draw: u64, below: u64) -> u64 {
        rng::below(self.seed, 1000 + draw, below)
    }
}

/// Runs a worker that serves the API and executes work units. It discovers the first `dbs` db nodes.
async fn run_worker(n: usize, dbs: usize) -> turmoil::Result {
    tokio::spawn(drive_clock());
    let discovery = Discovery::new(vec![Box::new(StaticAddresses((0..dbs).map(db).collect()))]);
    let link = Link::discover(discovery, dial());
    let options = worker::Options { name: format!("worker-{n}"), slots: 2, ..Default::default() };
    let instance = Worker::new(link, Engine::new(Registry::default()), options);
    let api = instance.router();
    tokio::spawn(async move { instance.run().await });
    serve(worker(n).port(), api).await
}

/// Returns a client of the first `workers` workers.
pub(crate) fn client(workers: usize) -> Client {
    Client::new((0..workers).map(|n| peer(worker(n))))
}
