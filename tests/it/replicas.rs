//! Several db nodes in one process: what any two of them may do to the others by dying.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use axum::{
    Router,
    extract::Request as HttpRequest,
    http::StatusCode,
    middleware::{self, Next},
    response::IntoResponse,
};
use dml::{
    Client, Cluster, Db, Peer, Registry, Worker,
    compute::Engine,
    core::{
        Body, Dataset, Kind,
        node::{Request, Response},
        training::State,
    },
    net::{
        cluster::Options,
        db::{self, Network},
        discover::Fixed,
        link::Link,
        peer::InProcess,
        worker,
    },
    store::MemoryStore,
    view::Paging,
};

use crate::common::{cluster, essence, houses, penguins, training, upload};

fn three_dbs() -> Cluster {
    Cluster::start(Options { dbs: 3, workers: 2, slots: 1, ..Options::default() })
        .expect("memory does not fail")
}

/// Waits until there are so many copies of a thing.
async fn copies(client: &Client, name: &str, wanted: u32) {
    let start = Instant::now();
    loop {
        let routing = client.routing(name).await.unwrap();
        if routing.copies >= wanted && routing.owner.is_some() {
            return;
        }
        assert!(start.elapsed() < Duration::from_secs(30), "{routing:#?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until all db nodes see each other.
async fn together(client: &Client, dbs: usize) {
    let start = Instant::now();
    loop {
        let nodes = client.nodes().await.unwrap_or_default();
        let dbs_seen = nodes.iter().filter(|node| node.role == dml::view::Role::Db && node.active).count();
        if dbs_seen == dbs {
            return;
        }
        assert!(start.elapsed() < Duration::from_secs(30), "{nodes:#?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until each db node writes to all others, which is a moment after it sees them.
async fn write_together(cluster: &Cluster) {
    let start = Instant::now();
    // Another table each time: one that is known goes to its owner, and tells nothing of the node that was asked.
    let mut rows = 0;
    let mut another = || {
        rows += 1;
        let table = Dataset { rows, columns: Vec::new(), chunks: Vec::new() };
        Request::Create { body: Body::Dataset(table), name: None }
    };
    for db in cluster.dbs() {
        while !matches!(db.ask(another()).await, Ok(Response::Created { replicas: 3, .. })) {
            assert!(start.elapsed() < Duration::from_secs(30), "{} writes alone", db.id());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_three_db_nodes_die_and_the_bytes_are_the_same() {
    let undisturbed = cluster(1, 2);
    upload(&undisturbed.client, "houses", houses()).await;
    let view = undisturbed.client.train(&training("houses", "price")).await.unwrap();
    let expected = essence(&undisturbed.client.watch(&view.id.to_string(), |_| ()).await.unwrap());

    let mut cluster = three_dbs();
    let client = cluster.client();
    together(&client, 3).await;
    write_together(&cluster).await;
    let dataset = upload(&client, "houses", houses()).await;
    assert_eq!(dataset.replicas, Some(3), "durable on three nodes before it is answered");
    let view = client.train(&training("houses", "price")).await.unwrap();
    for _ in 0..2 {
        tokio::time::sleep(Duration::from_millis(60)).await;
        cluster.kill_db(0);
    }
    let view = client.watch(&view.id.to_string(), |_| ()).await.unwrap();
    assert_eq!(view.state, State::Succeeded, "{view:#?}");
    assert_eq!(essence(&view), expected);
    let table = client.dataset("houses").await.unwrap();
    assert_eq!((table.id, table.rows), (dataset.id, dataset.rows));
    // The worker hears of the dead a moment later.
    let start = Instant::now();
    loop {
        let missing = client.dataset("no-such-table").await.unwrap_err().to_string();
        if missing.contains("2 do not, and may have it") {
            break;
        }
        assert!(start.elapsed() < Duration::from_secs(90), "{missing}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let best = view.best.unwrap().to_string();
    let predicted = client.predict_csv(&best, houses().into()).await.unwrap();
    let lines = |bytes: &[u8]| bytes.iter().filter(|byte| **byte == b'\n').count();
    assert_eq!(lines(&predicted), lines(&houses()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_goes_on_without_its_handle_and_ends_when_it_is_stopped() {
    let client = three_dbs().client();
    together(&client, 3).await;
    upload(&client, "penguins", penguins()).await;

    let directory = tempfile::tempdir().unwrap();
    let data = || Some(directory.path().to_path_buf());
    let mut clients = Vec::new();
    for dbs in [1, 1, 3, 3] {
        let cluster = Cluster::start(Options { data: data(), dbs, ..Options::default() }).unwrap();
        clients.push(cluster.client());
        upload(&cluster.client(), "houses", houses()).await;
        cluster.stop().await;
    }
    let mut alone = Cluster::start(Options::default()).unwrap();
    let client = alone.client();
    upload(&client, "penguins", penguins()).await;
    alone.kill_db(0);
    assert!(client.dataset("penguins").await.is_err());
    assert!(tokio::time::timeout(Duration::from_millis(50), alone.failed()).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn everything_is_everywhere_and_known_to_all() {
    let cluster = three_dbs();
    let client = cluster.client();
    together(&client, 3).await;
    upload(&client, "penguins", penguins()).await;
    let view = client.train(&training("penguins", "species")).await.unwrap();
    let view = client.watch(&view.id.to_string(), |_| ()).await.unwrap();
    assert_eq!(view.state, State::Succeeded);
    for name in ["penguins", "penguins-species", &view.best.unwrap().to_string()] {
        copies(&client, name, 3).await;
    }
    let owner = client.routing("penguins").await.unwrap().owner;
    assert_eq!(owner.as_deref(), Some(cluster.dbs()[0].id()), "the lowest address owns it");
    let gone = client.routing("nothing").await.unwrap_err();
    assert!(gone.to_string().contains("nothing"), "{gone}");
    // What is deleted is deleted on all.
    client.delete(Kind::Training, "penguins-species").await.unwrap();
    client.delete(Kind::Dataset, "penguins").await.unwrap();
    assert!(client.dataset("penguins").await.is_err());
    assert!(client.datasets(&Paging::newest(10)).await.unwrap().items.is_empty());
}

fn worker_of(db: Router) -> Worker {
    Worker::new(Link::new([Peer::router(db)]), Engine::new(Registry::default()), worker::Options::default())
}

fn client_of(worker: &Worker) -> Client {
    Client::new([Peer::router(worker.router())])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_training_ends_whose_table_was_deleted_where_nobody_knew_of_it() {
    let here = InProcess::default();
    let at = |n| SocketAddr::from(([10, 0, 0, n], 7301));
    let node = |n| {
        let (dials, others) = (here.clone(), Fixed(vec![at(1), at(2)]));
        let network = Network::new(move || dials.dial(), at(n), vec![Box::new(others)]);
        let options = db::Options { network: Some(network), ..db::Options::default() };
        Db::start(Arc::new(MemoryStore::default()), options).unwrap()
    };
    let dbs = [1, 2].map(node);
    let workers = [0, 1].map(|n: usize| worker_of(dbs[n].router()));
    let clients = workers.each_ref().map(client_of);
    for client in &clients {
        upload(client, "penguins", penguins()).await;
    }
    clients[0].delete(Kind::Dataset, "penguins").await.unwrap();
    let view = clients[1].train(&training("penguins", "species")).await.unwrap();

    // Now they meet, and the deletion reaches the other one.
    (1..).zip(&dbs).for_each(|(n, db)| here.insert(at(n), db.router()));
    let start = Instant::now();
    while clients[1].dataset("penguins").await.is_ok() {
        assert!(start.elapsed() < Duration::from_secs(30), "the deletion is not heard");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // Who has it at hand would finish.
    let other = worker_of(dbs[1].router());
    tokio::spawn(async move { other.run().await });
    let view = clients[1].watch(&view.id.to_string(), |_| ()).await.unwrap();
    assert_eq!(view.state, State::Failed);
    assert!(format!("{view:?}").contains("was deleted meanwhile"), "{view:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_is_sent_again_whose_db_node_died_with_it() {
    let (db, lost) = (Db::in_memory().unwrap(), Arc::new(AtomicBool::new(false)));
    let forgetful = lost.clone();
    let lose_first = move |request: HttpRequest, next: Next| {
        let is_lost = request.method() == "PUT" && !forgetful.swap(true, Ordering::Relaxed);
        async move { if is_lost { StatusCode::NO_CONTENT.into_response() } else { next.run(request).await } }
    };
    let client_of = |db| client_of(&worker_of(db));
    upload(&client_of(db.router().layer(middleware::from_fn(lose_first))), "penguins", penguins()).await;
    assert!(lost.load(Ordering::Relaxed));
    // Another worker has nothing at hand.
    let rows = client_of(db.router()).rows("penguins", 0, 400).await.unwrap();
    assert_eq!(rows.rows.len(), 344);
}
