//! The check that holds a rollout, where DNS lists only the nodes that have passed it, as in Swarm.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use dml::{
    Client, Cluster, Db,
    net::{
        cluster,
        db::{self, Network},
        discovery::Discover,
        transport::peer::InProcess,
    },
    store::MemoryStore,
    view::{ChangeState, NewRebalance, NewRemoval},
};
use tokio::time::Instant;

use crate::common::{penguins, upload};

const TIMEOUT: Duration = Duration::from_secs(120);

/// The addresses of the healthy tasks.
#[derive(Clone, Default)]
struct HealthyTasks(Arc<Mutex<BTreeSet<SocketAddr>>>);

#[async_trait::async_trait]
impl Discover for HealthyTasks {
    async fn addresses(&self) -> Vec<SocketAddr> {
        self.0.lock().unwrap().iter().copied().collect()
    }
}

/// Starts a node on each store, with ports from `first_port`, and lists each in DNS once it has passed the check.
/// Returns when they have all passed and formed one cluster.
async fn deploy(stores: &[Arc<MemoryStore>], first_port: u16) -> Vec<Db> {
    let network = InProcess::default();
    let dns = HealthyTasks::default();
    let start = |(port, store): (u16, &Arc<MemoryStore>)| {
        let dialer = network.clone();
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let mut options = Network::new(move || dialer.dial(), address, vec![Box::new(dns.clone())]);
        // Another thread would not share the paused clock.
        options.thread = false;
        let db =
            Db::start(store.clone(), db::Options { network: Some(options), ..Default::default() }).unwrap();
        network.insert(address, db.router());
        db
    };
    let dbs: Vec<Db> = (first_port..).zip(stores).map(start).collect();
    let client = |db: &Db| Client::new([network.peer(db.address())]);
    let started = Instant::now();
    loop {
        for db in &dbs {
            if client(db).replicated_once().await.is_ok() {
                dns.0.lock().unwrap().insert(db.address());
            }
        }
        let view = client(&dbs[0]).replication().await.unwrap();
        if dns.addresses().await.len() == dbs.len() && view.is_replicated && view.active_nodes == dbs.len() {
            dbs.iter().for_each(|db| network.remove(db.address()));
            return dbs;
        }
        assert!(started.elapsed() < TIMEOUT, "{view:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn neither_a_first_start_nor_a_restart_on_new_addresses_deadlocks() {
    let stores = [(); 3].map(|()| Arc::new(MemoryStore::default()));
    let first: Vec<String> = deploy(&stores, 1).await.iter().map(|db| db.id().into()).collect();
    let second: Vec<String> = deploy(&stores, 11).await.iter().map(|db| db.id().into()).collect();
    assert_eq!(first, second);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_cluster_rebalances_but_keeps_its_nodes() {
    let options = cluster::Options { dbs: 2, replication: 1, slots: 1, ..Default::default() };
    let cluster = Cluster::start(options).unwrap();
    let client = cluster.client();
    upload(&client, "penguins", penguins()).await;
    let started = Instant::now();
    while client.rebalance(&NewRebalance::default()).await.unwrap().state != ChangeState::Done {
        assert!(started.elapsed() < TIMEOUT);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let error = client.remove_node(&NewRemoval::new(cluster.dbs()[1].id())).await.unwrap_err();
    assert!(error.to_string().contains("lower --dbs instead"), "{error}");
}
