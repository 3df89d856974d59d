//! Replication and failover with several db nodes in one process.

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
        Body, Dataset, RecordKind,
        node::{Request, Response},
        training::State,
    },
    net::{
        cluster::Options,
        db::{self, Network},
        discovery::StaticAddresses,
        link::Link,
        transport::peer::InProcess,
        worker,
    },
    store::MemoryStore,
    view::Paging,
};

use crate::{
    common::{cluster, digests_and_metrics, fast_training, houses, penguins, training, upload},
    forecasts,
};

fn three_dbs() -> Cluster {
    Cluster::start(Options { dbs: 3, workers: 2, slots: 1, ..Options::default() })
        .expect("the in-memory store cannot fail")
}

/// Waits until a resource has an owner and at least `wanted` replicas.
async fn wait_for_replicas(client: &Client, name: &str, wanted: u32) {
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
pub(crate) async fn wait_for_members(client: &Client, dbs: usize) {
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

/// Waits until each db node replicates to all others, which happens shortly after it sees them.
async fn wait_for_full_replication(cluster: &Cluster) {
    let start = Instant::now();
    // Use a new table each time. A known table is forwarded to its owner, which would not test the receiving
    // node.
    let mut rows = 0;
    let mut another = || {
        rows += 1;
        let table = Dataset { rows, columns: Vec::new(), chunks: Vec::new() };
        Request::create(Body::Dataset(table), None)
    };
    for db in cluster.dbs() {
        while !matches!(db.ask(another()).await, Ok(Response::Created { replicas: 3, .. })) {
            assert!(start.elapsed() < Duration::from_secs(30), "{} does not reach three replicas", db.id());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn models_are_identical_after_two_of_three_db_nodes_die() {
    let undisturbed = cluster(1, 2);
    upload(&undisturbed.client, "houses", houses()).await;
    let view = undisturbed.client.create_training(&training("houses", "price")).await.unwrap();
    let expected =
        digests_and_metrics(&undisturbed.client.watch_training(&view.id.to_string(), |_| ()).await.unwrap());

    let mut cluster = three_dbs();
    let client = cluster.client();
    wait_for_members(&client, 3).await;
    wait_for_full_replication(&cluster).await;
    let dataset = upload(&client, "houses", houses()).await;
    assert_eq!(dataset.replicas, Some(3), "durable on three nodes before the response");
    let view = client.create_training(&training("houses", "price")).await.unwrap();
    for _ in 0..2 {
        tokio::time::sleep(Duration::from_millis(60)).await;
        cluster.kill_db(0);
    }
    let view = client.watch_training(&view.id.to_string(), |_| ()).await.unwrap();
    assert_eq!(view.state, State::Succeeded, "{view:#?}");
    assert_eq!(digests_and_metrics(&view), expected);
    let table = client.dataset("houses").await.unwrap();
    assert_eq!((table.id, table.rows), (dataset.id, dataset.rows));
    // The worker learns of the failures shortly afterwards.
    let start = Instant::now();
    loop {
        let missing = client.dataset("no-such-table").await.unwrap_err().to_string();
        if missing.contains("2 nodes are unreachable and may have it") {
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
async fn a_forecaster_gives_the_same_forecasts_after_its_owner_dies() {
    let expected = forecasts::results_on(1, 1).await;
    let mut cluster = three_dbs();
    let client = cluster.client();
    wait_for_members(&client, 3).await;
    wait_for_full_replication(&cluster).await;
    let training = forecasts::start(&client).await;
    forecasts::finish(&client, &training).await;
    let id = training.id.to_string();
    wait_for_replicas(&client, &id, 3).await;
    let owner = client.routing(&id).await.unwrap().owner.unwrap();
    let position = cluster.dbs().iter().position(|db| db.id() == owner).unwrap();
    cluster.kill_db(position);
    assert_eq!(forecasts::results(&client, &training).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_outlives_its_handle_until_stopped() {
    let client = three_dbs().client();
    wait_for_members(&client, 3).await;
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
async fn resources_are_replicated_and_deleted_on_all_nodes() {
    let cluster = three_dbs();
    let client = cluster.client();
    wait_for_members(&client, 3).await;
    upload(&client, "penguins", penguins()).await;
    let view = client.create_training(&fast_training("penguins", "species")).await.unwrap();
    let view = client.watch_training(&view.id.to_string(), |_| ()).await.unwrap();
    assert_eq!(view.state, State::Succeeded);
    for name in ["penguins", "penguins-species", &view.best.unwrap().to_string()] {
        wait_for_replicas(&client, name, 3).await;
    }
    let owner = client.routing("penguins").await.unwrap().owner;
    assert_eq!(
        owner.as_deref(),
        Some(cluster.dbs()[0].id()),
        "the node with the lowest address is the owner"
    );
    let gone = client.routing("nothing").await.unwrap_err();
    assert!(gone.to_string().contains("nothing"), "{gone}");
    // A deletion applies to all nodes.
    client.delete(RecordKind::Training, "penguins-species").await.unwrap();
    client.delete(RecordKind::Dataset, "penguins").await.unwrap();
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
async fn a_training_fails_if_its_dataset_was_deleted_during_a_partition() {
    let transport = InProcess::default();
    let at = |n| SocketAddr::from(([10, 0, 0, n], 7301));
    let node = |n| {
        let dials = transport.clone();
        let others = StaticAddresses(vec![at(1), at(2)]);
        let network = Network::new(move || dials.dial(), at(n), vec![Box::new(others)]);
        let options = db::Options { network: Some(network), ..db::Options::default() };
        Db::start(Arc::new(MemoryStore::default()), options).unwrap()
    };
    let dbs = [1, 2].map(node);
    let workers = [0, 1].map(|n: usize| worker_of(dbs[n].router()));
    let clients = workers.each_ref().map(client_of);
    let connect = || (1..).zip(&dbs).for_each(|(n, db)| transport.insert(at(n), db.router()));
    connect();
    wait_for_members(&clients[0], 2).await;
    upload(&clients[0], "penguins", penguins()).await;
    wait_for_replicas(&clients[1], "penguins", 2).await;
    [1, 2].into_iter().for_each(|n| transport.remove(at(n)));
    for client in &clients {
        wait_for_members(client, 1).await;
    }
    clients[0].delete(RecordKind::Dataset, "penguins").await.unwrap();
    let view = clients[1].create_training(&training("penguins", "species")).await.unwrap();

    // The deletion now reaches the second node.
    connect();
    let start = Instant::now();
    while clients[1].dataset("penguins").await.is_ok() {
        assert!(start.elapsed() < Duration::from_secs(30), "the deletion did not propagate");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // Use a new worker: one that has the dataset cached would finish the training.
    let other = worker_of(dbs[1].router());
    tokio::spawn(async move { other.run().await });
    let view = clients[1].watch_training(&view.id.to_string(), |_| ()).await.unwrap();
    assert_eq!(view.state, State::Failed);
    assert!(format!("{view:?}").contains("was deleted while in use"), "{view:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_is_resent_if_the_db_node_loses_it() {
    let db = Db::in_memory().unwrap();
    let lost = Arc::new(AtomicBool::new(false));
    let forgetful = lost.clone();
    let lose_first = move |request: HttpRequest, next: Next| {
        let is_lost = request.method() == "PUT" && !forgetful.swap(true, Ordering::Relaxed);
        async move { if is_lost { StatusCode::NO_CONTENT.into_response() } else { next.run(request).await } }
    };
    let client_of = |db| client_of(&worker_of(db));
    upload(&client_of(db.router().layer(middleware::from_fn(lose_first))), "penguins", penguins()).await;
    assert!(lost.load(Ordering::Relaxed));
    // A new worker has an empty cache.
    let rows = client_of(db.router()).rows("penguins", 0, 400).await.unwrap();
    assert_eq!(rows.rows.len(), 344);
}

/// The worker tries both silent nodes first, which takes longer than a client waits for its readiness probe.
#[tokio::test(flavor = "multi_thread")]
async fn an_upload_succeeds_while_two_db_nodes_are_silent() {
    let silent = || Peer::router(Router::new().fallback(std::future::pending::<()>));
    let db = Db::in_memory().unwrap();
    let link = Link::new([silent(), silent(), Peer::router(db.router())]);
    let worker = Worker::new(link, Engine::new(Registry::default()), Default::default());
    let client = Client::new([Peer::router(worker.router())]);

    let dataset = client
        .upload("points", "text/csv", futures_util::stream::iter([Ok("x,y\n1,2\n".into())]))
        .await
        .unwrap();
    assert_eq!(dataset.rows, 1);
}
