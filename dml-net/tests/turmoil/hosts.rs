//! The simulated cluster: db nodes on disks that lose unsynced writes, workers and clients, and control over simulated
//! time.

use std::{
    cell::RefCell,
    net::{IpAddr, SocketAddr},
    rc::Rc,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use async_trait::async_trait;
use dml_compute::{Engine, Registry};
use dml_core::{Digest, Record, rng};
use dml_net::{
    client::Client,
    db::{self, Db, Network},
    discovery::{Discover, Discovery, StaticAddresses},
    link::Link,
    worker::{self, Worker},
};
use dml_store::{DiskStore, Store, StoreError, sim::SimDisk};
use turmoil::Sim;

use crate::net::{dial, drive_clock, peer, serve};

/// Timeout for any wait, in simulated time.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Simulated milliseconds between two checks of an awaited condition.
const POLL_INTERVAL_MS: usize = 10;

/// Runs a test with the first `count` seeds. The environment can override the first seed and the count:
/// `SEED=5 SEEDS=100 cargo test -p dml-net --test turmoil`.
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

fn worker(n: usize) -> SocketAddr {
    ([10, 0, 1, 1 + n as u8], 7300).into()
}

/// A running db node and its store.
type RunningNode = (Db, Arc<DiskStore>);

/// A machine that hosts a db node. Clones refer to the same machine.
#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) address: SocketAddr,
    pub(crate) disk: SimDisk,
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
    fn new(n: usize, seed: u64) -> Self {
        let disk = SimDisk::new(rng::below(seed, n as u64, u64::MAX));
        Self { address: db(n), disk, dns: FakeDns::default(), running: Arc::default() }
    }

    /// Runs the db node from power-on until power loss.
    async fn run(self) -> turmoil::Result {
        *self.running() = None;
        self.disk.restart();
        let store = Arc::new(DiskStore::open_on(self.disk.clone())?);
        let sources: Vec<Box<dyn Discover>> = vec![Box::new(self.dns.clone())];
        let network = Network {
            address: self.address,
            sources,
            dial: Box::new(dial),
            swim: Default::default(),
            thread: false,
        };
        let options = db::Options { network: Some(network), ..Default::default() };
        let db = Db::start(store.clone(), options)?;
        *self.running() = Some((db.clone(), store));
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
        self.disk.restart();
        DiskStore::open_on(self.disk.clone())
    }

    /// Returns diagnostics: the node's address, neighbors, record count and missing blobs.
    fn state(&self) -> impl std::fmt::Debug + use<> {
        let neighbors = self.running().as_ref().map(|(db, _)| db.neighbors());
        neighbors.map(|neighbors| (self.address, neighbors, self.records().len(), self.missing_blobs()))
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

    /// Returns all of the node's records.
    pub(crate) fn records(&self) -> Vec<(Digest, Vec<u8>)> {
        self.store(|store| store.records().expect("the disk works"))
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

/// A cluster under simulation.
pub(crate) struct Cluster {
    pub(crate) seed: u64,
    pub(crate) sim: Sim<'static>,
    pub(crate) dbs: Vec<Machine>,
    workers: usize,
    clients: u8,
}

impl Cluster {
    /// Creates a cluster of three db nodes, which all discover the first one, and `workers` workers.
    pub(crate) fn new(seed: u64, workers: usize) -> Self {
        let mut builder = turmoil::Builder::new();
        builder.rng_seed(seed).enable_random_order().simulation_duration(Duration::from_secs(3600));
        builder.min_message_latency(Duration::from_millis(1)).max_message_latency(Duration::from_millis(10));
        let mut sim = builder.build();
        let dbs: Vec<Machine> = (0..3).map(|n| Machine::new(n, seed)).collect();
        for machine in &dbs {
            machine.dns.set(&[db(0)]);
            let machine = machine.clone();
            sim.host(machine.address.ip(), move || machine.clone().run());
        }
        for n in 0..workers {
            sim.host(worker(n).ip(), move || run_worker(n));
        }
        Self { seed, sim, dbs, workers, clients: 0 }
    }

    /// Delays messages between nodes by up to `latency`, and drops each with probability `loss`. Turmoil's TCP does not
    /// retransmit, so a loss leaves connections hanging and discards everything in flight between the two machines.
    pub(crate) fn degrade_network(&mut self, loss: f64, latency: Duration) {
        let workers = (0..self.workers).map(worker);
        let nodes: Vec<IpAddr> =
            self.dbs.iter().map(|db| db.address).chain(workers).map(|at| at.ip()).collect();
        for (n, one) in nodes.iter().enumerate() {
            for other in &nodes[..n] {
                self.sim.set_link_max_message_latency(*one, *other, latency);
                self.sim.set_link_fail_rate(*one, *other, loss);
            }
        }
    }

    /// Advances the simulation by one millisecond.
    pub(crate) fn step(&mut self) {
        if let Err(error) = self.sim.step() {
            panic!("seed {}: {error}", self.seed);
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
            (0..POLL_INTERVAL_MS).for_each(|_| self.step());
        }
    }

    /// Advances the simulation until all db nodes see each other as active.
    pub(crate) fn await_membership(&mut self) {
        self.run_until("three nodes see each other", |dbs| dbs.iter().all(|db| db.active_peers() == 2));
    }

    /// Advances the simulation until all db nodes have the same records and every blob that those reference.
    pub(crate) fn await_convergence(&mut self) {
        self.run_until("all replicas are equal and complete", |dbs| {
            let first = dbs[0].records();
            dbs.iter().all(|db| db.records() == first && db.missing_blobs().is_empty())
        });
    }

    /// Starts a client on its own machine. Returns a cell that receives the client's result.
    pub(crate) fn start<T: 'static>(
        &mut self,
        client: impl Future<Output = T> + 'static,
    ) -> Rc<RefCell<Option<T>>> {
        let end = Rc::new(RefCell::new(None));
        let slot = end.clone();
        self.clients += 1;
        self.sim.client(IpAddr::from([10, 0, 2, self.clients]), async move {
            let outcome = client.await;
            *slot.borrow_mut() = Some(outcome);
            Ok(())
        });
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

/// Runs a worker that serves the API and executes work units.
async fn run_worker(n: usize) -> turmoil::Result {
    tokio::spawn(drive_clock());
    let discovery = Discovery::new(vec![Box::new(StaticAddresses((0..3).map(db).collect()))]);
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
