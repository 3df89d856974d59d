//! Slow disks, and runs during an outage of the cluster itself.

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use axum::{
    Router,
    body::to_bytes,
    extract::Request,
    middleware::{Next, from_fn},
    response::IntoResponse,
    routing::post,
};
use dml::{
    Client, Db, Digest, Peer, Problem, Registry, Worker,
    compute::Engine,
    net::{
        db::{self, LedgerOptions, Network},
        discovery::StaticAddresses,
        link::Link,
        transport::peer::InProcess,
    },
    store::{BlobInfo, DiskSpace, MemoryStore, Store, StoreError, WriteBatch},
    view::{NewRun, RunState},
};

use crate::{common::upload, deployments::until, workflow_support::wait};

/// A store whose writes can take three seconds each.
#[derive(Default)]
struct SlowStore {
    store: MemoryStore,
    is_slow: AtomicBool,
}

impl SlowStore {
    fn synced(&self) -> &MemoryStore {
        if self.is_slow.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_secs(3));
        }
        &self.store
    }
}

impl Store for SlowStore {
    fn records(&self) -> Result<Vec<(Digest, Vec<u8>)>, StoreError> {
        self.store.records()
    }
    fn commit(&self, batch: &WriteBatch) -> Result<(), StoreError> {
        self.synced().commit(batch)
    }
    fn put_blob(&self, digest: Digest, bytes: &[u8]) -> Result<(), StoreError> {
        self.synced().put_blob(digest, bytes)
    }
    fn blob(&self, digest: Digest) -> Result<Option<Vec<u8>>, StoreError> {
        self.store.blob(digest)
    }
    fn touch_blob(&self, digest: Digest) -> Result<bool, StoreError> {
        self.store.touch_blob(digest)
    }
    fn blobs(&self) -> Result<Vec<BlobInfo>, StoreError> {
        self.store.blobs()
    }
    fn remove_blob(&self, digest: Digest, unused_for: Duration) -> Result<bool, StoreError> {
        self.store.remove_blob(digest, unused_for)
    }
    fn room(&self) -> Result<Option<DiskSpace>, StoreError> {
        self.store.room()
    }
    fn setting(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        self.store.setting(name)
    }
    fn set_setting(&self, name: &str, value: &[u8]) -> Result<(), StoreError> {
        self.synced().set_setting(name, value)
    }
}

fn worker(peers: impl IntoIterator<Item = Peer>) -> (Worker, Client) {
    let worker =
        Worker::new(Link::new(peers), Arc::new(Engine::new(Registry::default())), Default::default());
    let client = Client::new([Peer::router(worker.router())]);
    (worker, client)
}

/// Returns three db nodes with a ledger, a client of them, and the leader.
async fn three_nodes(network: &InProcess) -> ([(Db, Arc<SlowStore>); 3], Client, String) {
    let addresses = [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let nodes = addresses.map(|address| {
        let store = Arc::new(SlowStore::default());
        let dialer = network.clone();
        let own =
            Network::new(move || dialer.dial(), address, vec![Box::new(StaticAddresses(addresses.into()))]);
        let mut ledger = LedgerOptions::default();
        ledger.expect = Some(3);
        let db = Db::builder(store.clone())
            .options(db::Options { network: Some(Network { thread: false, ..own }), ..Default::default() })
            .ledger(ledger)
            .start()
            .unwrap();
        network.insert(address, db.router());
        (db, store)
    });
    let (_worker, client) = worker(addresses.map(|address| network.peer(address)));
    until("a file has three replicas", async || put(&client, 3).await).await;
    let leader = until("there is a leader", async || client.ledger().await.ok()?.leader).await;
    (nodes, client, leader)
}

async fn put(client: &Client, replicas: u32) -> Option<()> {
    (client.put_file("f", "x", None).await.ok()?.replicas == replicas).then_some(())
}

/// Counts a request unless its response is awaited to the end.
struct Abandoned(Option<Arc<AtomicU32>>);

impl Drop for Abandoned {
    fn drop(&mut self) {
        if let Some(count) = &self.0 {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Delays a node's responses to the ledger's messages, and returns the count of those that their sender abandons.
fn delay_messages(network: &InProcess, slow: &Db, delay: Duration) -> Arc<AtomicU32> {
    let abandoned = Arc::new(AtomicU32::new(0));
    let count = abandoned.clone();
    let delay = from_fn(move |request: Request, next: Next| {
        let count = count.clone();
        async move {
            let is_delayed = request.uri().path() == "/v1/ledger/peer";
            let response = next.run(request).await;
            if is_delayed {
                let mut guard = Abandoned(Some(count));
                tokio::time::sleep(delay).await;
                guard.0.take();
            }
            response
        }
    });
    network.insert(slow.address(), slow.router().layer(delay));
    abandoned
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_misses_every_heartbeat_acknowledges_writes_and_a_slower_one_is_named_and_excused() {
    let network = InProcess::default();
    let (nodes, client, leader) = three_nodes(&network).await;
    let (slow, _) = nodes.iter().rfind(|(db, _)| db.id() != leader).unwrap();
    let abandoned = delay_messages(&network, slow, Duration::from_millis(400));
    put(&client, 3).await.unwrap();
    assert_eq!(abandoned.load(Ordering::Relaxed), 0);

    delay_messages(&network, slow, Duration::from_secs(3));
    let command = serde_json::json!({
        "id": Digest::of(b"1"), "actor": {"owner": "default", "name": "t", "is_admin": true},
        "key": "file:default:f", "operation": {"delete": {}},
    });
    let write = Request::post("/v1/ledger/write")
        .header("content-type", "application/json")
        .body(command.to_string().into());
    let response = network.peer(nodes[0].0.address()).call(write.unwrap()).await.unwrap();
    let problem: Problem =
        serde_json::from_slice(&to_bytes(response.into_body(), usize::MAX).await.unwrap()).unwrap();
    assert!(problem.code == "slow-node" && problem.detail.starts_with(slow.id()), "{problem}");
    client.put_file("f", "y", None).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_gets_no_messages_forwards_writes_and_does_not_depose_the_leader() {
    let network = InProcess::default();
    let (nodes, client, leader) = three_nodes(&network).await;
    let term = client.ledger().await.unwrap().term;
    let (deaf, _) = nodes.iter().rfind(|(db, _)| db.id() != leader).unwrap();
    let losing = Router::new().route("/v1/ledger/peer", post(std::future::pending::<()>));
    network.insert(deaf.address(), losing.fallback_service(deaf.router()));
    tokio::time::sleep(Duration::from_secs(10)).await;
    let (_worker, through_deaf) = worker([network.peer(deaf.address())]);
    through_deaf.put_file("f", "y", None).await.unwrap();

    network.insert(deaf.address(), deaf.router());
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(client.ledger().await.unwrap().term, term);
}

async fn writes_outlast_a_slow_disk(is_leader: bool) {
    let network = InProcess::default();
    let (nodes, client, leader) = three_nodes(&network).await;
    let (slow, store) = nodes.iter().find(|(db, _)| (db.id() == leader) == is_leader).unwrap();

    store.is_slow.store(true, Ordering::Relaxed);
    until("a write succeeds without the slow node", async || put(&client, 2).await).await;
    let dataset = upload(&client, "t", b"x,y\n1,2\n3,4\n".into()).await;
    let details = client.nodes().await.unwrap();
    assert_eq!(
        Vec::from_iter(details.iter().filter(|node| node.slow_disk).map(|node| &node.id)),
        [slow.id()]
    );
    assert_ne!(client.ledger().await.unwrap().leader.as_deref(), Some(slow.id()));

    store.is_slow.store(false, Ordering::Relaxed);
    let has_dataset = async || store.records().unwrap().iter().any(|(id, _)| *id == dataset.id).then_some(());
    until("the node has caught up", has_dataset).await;
    until("writes wait for it again", async || put(&client, 3).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_follower_or_leader_is_excused_and_named_until_it_recovers() {
    tokio::join!(writes_outlast_a_slow_disk(false), writes_outlast_a_slow_disk(true));
}

#[tokio::test(start_paused = true)]
async fn an_outage_uses_up_no_attempt() {
    let db = Db::in_memory().unwrap();
    let failing = Arc::new(Mutex::new(None::<&str>));
    let failures = Arc::new(AtomicU32::new(0));
    let shared = (failing.clone(), failures.clone());
    let router = db.router().layer(from_fn(move |request: Request, next: Next| {
        let fails = shared.0.lock().unwrap().is_some_and(|path| request.uri().path().starts_with(path));
        shared.1.fetch_add(fails.into(), Ordering::Relaxed);
        async move {
            if fails {
                Problem::unavailable("this db node is cut off").into_response()
            } else {
                next.run(request).await
            }
        }
    }));
    let (worker, client) = worker([Peer::router(router)]);
    tokio::spawn(async move { worker.run().await });
    client.put_file("t.csv", "x,y\n1,2\n3,4\n", None).await.unwrap();
    upload(&client, "t", b"x,y\n5,6\n7,8\n".into()).await;
    for (path, step) in [
        ("/v1/ledger/read", "import = { file = 't.csv' }"),
        ("/v1/blobs", "import = { file = 't.csv' }"),
        ("/v1/ask", "export = { dataset = 't', file = 'out.csv' }"),
        ("/v1/ledger/read", "export = { dataset = 't', file = 'out.csv' }"),
    ] {
        *failing.lock().unwrap() = Some(path);
        let run = client.start_run(&NewRun::source(format!("name = 'w'\nsteps.a.{step}"))).await.unwrap();
        tokio::time::sleep(Duration::from_secs(150)).await;
        assert!(failures.swap(0, Ordering::Relaxed) > 0, "{path}");
        *failing.lock().unwrap() = None;
        let run = wait(&client, &run.summary.id).await;
        assert_eq!(
            (run.summary.state, run.steps["a"].status.attempts),
            (RunState::Succeeded, 1),
            "{path}, {step}: {run:?}"
        );
    }

    // The wait does not count toward a timeout, but an error that never ends fails the step.
    let source = "name = 'w'\n[steps.a]\ntimeout = '2m'\nexport = { dataset = 't', file = 'out.csv' }";
    for (seconds, expected) in [(240, RunState::Succeeded), (1800, RunState::Failed)] {
        *failing.lock().unwrap() = Some("/v1/ask");
        let run = client.start_run(&NewRun::source(source)).await.unwrap();
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        *failing.lock().unwrap() = None;
        assert_eq!(wait(&client, &run.summary.id).await.summary.state, expected);
    }
}
