//! What the collector removes from the bucket, and what it leaves.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use axum::{Router, body::Bytes, routing::any_service};
use dml::{
    Cluster, Db,
    core::{NodeId, RecordKind},
    net::{db, discovery::StaticAddresses, transport::peer::InProcess, worker::Resources},
    store::MemoryStore,
};
use futures_util::{StreamExt, stream};

use super::{DiskCluster, faults, repeated_houses, store::MockStore};
use crate::{
    common::{houses, upload_whole},
    deployments::until,
    files::refusal,
};

fn digests(keys: &BTreeSet<String>) -> BTreeSet<&str> {
    keys.iter().map(|key| key.rsplit('/').next().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_spares_a_dataset_with_an_equal_chunk() {
    let store = MockStore::start().await;
    let fixture = DiskCluster::start(1, Some(store.storage("dml")));
    upload_whole(&fixture.client, "kept", repeated_houses(170)).await;
    let kept = store.keys();
    let expected = fixture.csv("kept").await;
    upload_whole(&fixture.client, "deleted", repeated_houses(171)).await;
    assert_eq!((store.chunks().len(), digests(&store.chunks()).len()), (4, 3), "the first chunks are equal");
    fixture.client.delete(RecordKind::Dataset, "deleted").await.unwrap();
    fixture.collect().await;
    assert_eq!(store.keys(), kept);
    let fixture = fixture.restart(Some(store.storage("dml"))).await;
    assert!(fixture.csv("kept").await == expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_spares_the_next_generation() {
    let store = MockStore::start().await;
    let mut storage = store.storage("dml");
    storage.collect_interval = Duration::from_millis(50);
    let fixture = DiskCluster::start(3, Some(storage));
    let client = &fixture.client;
    let mut earlier = BTreeSet::new();
    for generation in 0..3 {
        upload_whole(client, "houses", houses()).await;
        if generation == 0 {
            fixture.train("houses").await;
        }
        fixture.predict("houses").await;
        // A repeated upload and a repeated prediction leave nothing behind.
        upload_whole(client, "houses", houses()).await;
        fixture.predict("houses").await;
        let is_collected =
            async || Some(store.keys()).filter(|keys| keys.len() == 4 && keys.is_disjoint(&earlier));
        earlier = until("one dataset and one prediction remain", is_collected).await;
        assert_eq!(fixture.predictions().await.split(|byte| *byte == b'\n').count(), 548);
        client.delete(RecordKind::Prediction, "prices").await.unwrap();
        client.delete(RecordKind::Dataset, "houses").await.unwrap();
    }
    until("the bucket is empty", async || store.keys().is_empty().then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_removed_while_a_db_node_is_absent() {
    let store = MockStore::start().await;
    let mut fixture = DiskCluster::start(3, Some(store.storage("dml")));
    // A node hears of another through gossip before it has reached it, and collects only after both.
    for db in fixture.cluster.dbs() {
        let has_met =
            async || (db.neighbors().len() == 2 && db.collect_storage().await.is_ok()).then_some(());
        until("the db nodes have met", has_met).await;
    }
    upload_whole(&fixture.client, "houses", houses()).await;
    fixture.client.delete(RecordKind::Dataset, "houses").await.unwrap();
    let absent = fixture.cluster.dbs()[2].id().to_string();
    fixture.cluster.kill_db(2);
    for db in fixture.cluster.dbs() {
        let error = db.collect_storage().await.unwrap_err();
        assert!(error.detail.contains(&format!("dml cluster remove {absent}")), "{error}");
    }
    assert_eq!(store.chunks().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn clusters_with_the_same_url_leave_each_other_alone() {
    let store = MockStore::start().await;
    let [ours, theirs] = [(); 2].map(|()| DiskCluster::start(1, Some(store.storage("dml"))));
    upload_whole(&theirs.client, "houses", houses()).await;
    store.state().objects.insert("dml/reports/2026/notes.txt".into(), ("not a table".into(), 0));
    let foreign = store.keys();
    upload_whole(&ours.client, "houses", houses()).await;
    ours.client.delete(RecordKind::Dataset, "houses").await.unwrap();
    store.state().day = 20;
    ours.collect().await;
    assert_eq!(store.keys(), foreign);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_upload_is_collected_and_a_slow_one_is_not() {
    let store = MockStore::start().await;
    let fixture = DiskCluster::start(1, Some(store.storage("dml")));
    // The worker of this table failed before the seal, but after the record.
    upload_whole(&fixture.client, "houses", houses()).await;
    store.state().objects.retain(|key, _| !key.ends_with("/sealed"));
    let mut expected = store.keys();
    let directory = expected.first().unwrap().rsplitn(3, '/').last().unwrap().to_string();
    for (key, day) in [("abandoned/a", 0), ("abandoned/b", 1), ("slow/a", 0), ("slow/b", 3)] {
        store.state().objects.insert(format!("{directory}/{key}"), ("chunk".into(), day));
    }
    expected.extend(["slow/a", "slow/b"].map(|key| format!("{directory}/{key}")));
    store.state().day = 3;
    fixture.collect().await;
    assert_eq!(store.keys(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_that_pauses_for_too_long_fails_and_leaves_nothing() {
    let store = MockStore::start().await;
    let mut storage = store.storage("dml");
    storage.abandon_after = Duration::from_millis(100);
    let fixture = DiskCluster::start(1, Some(storage));
    let (resume, resumed) = tokio::sync::oneshot::channel();
    let rest = stream::once(resumed).map(|end| Ok(end.unwrap()));
    let content = stream::iter([Ok(Bytes::from(vec![7; 4 << 20]))]).chain(rest);
    let pause = async {
        until("the first chunk is stored", async || store.chunks().pop_first()).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        resume.send(Bytes::from("the end")).unwrap();
    };
    let (result, ()) = tokio::join!(fixture.client.upload_file("slow.bin", content, None), pause);
    assert!(
        result.as_ref().is_err_and(|error| error.to_string().contains("the upload paused")),
        "{result:?}"
    );
    assert_eq!(refusal(result).0, 503);
    until("the worker has removed its chunk", async || store.keys().is_empty().then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_record_is_created_for_a_directory_of_a_node_that_has_not_joined() {
    let store = MockStore::start().await;
    let [fresh, member] = [(); 2].map(|()| faults::db(Some(store.storage("dml"))));
    let both =
        Router::new().route("/v1/storage", any_service(fresh.router())).fallback_service(member.router());
    let (_, client) = faults::worker(both, Some(store.storage("dml")));
    let error = client.upload("houses", "text/csv", stream::iter([Ok(houses().into())])).await.unwrap_err();
    assert!(error.to_string().contains("has not met the db node of the directory"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_removed_while_a_known_node_has_an_empty_disk() {
    let store = MockStore::start().await;
    let network = InProcess::default();
    let address = |n: u16| SocketAddr::from(([127, 0, 0, 1], n));
    let start = |n: u16| {
        // A certificate fixes the ID like this.
        let disk = Arc::new(MemoryStore::default());
        db::init_node_id(&*disk, NodeId::new(n.into())).unwrap();
        let dials = network.clone();
        let seeds = Box::new(StaticAddresses(vec![address(1), address(2)]));
        let node_network = db::Network::new(move || dials.dial(), address(n), vec![seeds]);
        let options = db::Options { network: Some(node_network), ..Default::default() };
        let db = Db::builder(disk).options(options).storage(store.storage("dml")).start().unwrap();
        network.insert(address(n), db.router());
        db
    };
    let [emptied, survivor] = [1, 2].map(start);
    let knows_the_disk = async || {
        survivor.collect_storage().await.ok()?;
        let request = axum::http::Request::get("/v1/storage").body(Default::default()).unwrap();
        let status =
            super::whole(dml::Peer::router(survivor.router()).call(request).await.unwrap().into_body()).await;
        serde_json::from_slice::<serde_json::Value>(&status).unwrap()["disks"].get(emptied.id()).map(drop)
    };
    until("the survivor knows the other's disk", knows_the_disk).await;
    drop(emptied);
    let emptied = start(1);
    for db in [&survivor, &emptied] {
        let is_waiting = async || {
            db.collect_storage().await.err().filter(|error| error.detail.contains("new data directory"))
        };
        until("the empty disk is noticed", is_waiting).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_in_memory_cluster_removes_its_objects_when_it_stops() {
    let store = MockStore::start().await;
    let mut resources = Resources::default();
    resources.storage = Some(store.storage("dml"));
    let cluster = Cluster::builder().resources(resources).start().unwrap();
    upload_whole(&cluster.client(), "houses", houses()).await;
    cluster.stop().await;
    assert!(store.state().objects.is_empty());
}
