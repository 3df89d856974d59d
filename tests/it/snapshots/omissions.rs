//! A snapshot or a restore that leaves something out fails, and says what.

use axum::{Router, extract::RawQuery, routing::get};
use dml::{
    Problem,
    snapshot::{RestoreOptions, SaveOptions, Snapshot, SnapshotError},
};
use serde_json::{Value, json};

use super::{api::Api, files, save};
use crate::deployments::until;

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_without_the_holders_of_a_resource_fails_and_so_does_its_restore() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let mut cluster =
        dml::Cluster::start(dml::cluster::Options { dbs: 3, replication: 1, ..Default::default() }).unwrap();
    let client = cluster.client();
    crate::common::upload(&client, "t", b"x,y\n1,2\n3,4\n".into()).await;
    let holder = client.routing("t").await.unwrap().owner.unwrap();
    for db in cluster.dbs() {
        let route = dml::core::node::Request::Route { id: client.dataset("t").await.unwrap().id };
        until("the node knows the holder", async || {
            matches!(db.ask(route.clone()).await, Ok(dml::core::node::Response::Route(_))).then_some(())
        })
        .await;
    }
    cluster.kill_db(cluster.dbs().iter().position(|db| db.id() == holder).unwrap());
    let is_incomplete = |result| matches!(result, Err(SnapshotError::Incomplete(_)));
    until("the holder is missed", async || {
        is_incomplete(snapshot.save(&client, SaveOptions::default()).await).then_some(())
    })
    .await;
    assert!(is_incomplete(snapshot.verify().await));
    assert!(is_incomplete(
        snapshot.restore(&Api::start(1, None).await.client, RestoreOptions::default()).await
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_an_empty_replica_does_not_pass_for_an_empty_ledger() {
    let directory = tempfile::tempdir().unwrap();
    let api = Api::start(1, None).await;
    let empty = api.get("/v1/backup/ledger").await.to_string();
    let minority = get(async |RawQuery(query): RawQuery| match query.as_deref() {
        Some("stale=true") => Ok(empty),
        _ => Err(Problem::unavailable("there is no majority")),
    });
    let client = api.client_with(Router::new().route("/v1/backup/ledger", minority));
    let error =
        Snapshot::in_directory(directory.path()).save(&client, SaveOptions::default()).await.unwrap_err();
    assert!(error.to_string().starts_with("1 item left out: ledger of the cluster"), "{error}");
    assert_eq!(api.client.health().await.unwrap().last_snapshot_ms, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_snapshot_neither_replaces_nor_prunes_a_complete_one() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let original = Api::start(1, None).await;
    original.upload("sales", 30).await;
    let latest = original.upload("sales", 40).await;
    save(&snapshot, &original).await;
    let failing = get(async || Problem::internal("it cannot be read"));
    let client = original.client_with(Router::new().route(&format!("/v1/backup/records/{latest}"), failing));
    let mut options = SaveOptions::default();
    options.prune = true;
    let error = snapshot.save(&client, options).await.unwrap_err();
    assert!(error.to_string().starts_with("1 item left out: dataset sales"), "{error}");
    assert_eq!(files(&directory.path().join("earlier")).len(), 1);

    let copy = Api::start(1, None).await;
    let report = snapshot.restore(&copy.client, RestoreOptions::default()).await.unwrap();
    assert!(report.notes.concat().contains("1 later snapshot"), "{report:?}");
    assert_eq!(copy.get("/v1/datasets/sales").await["id"], latest);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alias_that_does_not_return_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let original = Api::start(1, None).await;
    original.upload("t", 30).await;
    original.train("m", "t", 1).await;
    original.ok("POST", "/v1/registry/r/versions", json!({"model": "m"})).await;
    save(&snapshot, &original).await;
    let copy = super::restored(&snapshot).await;
    original.ok("PUT", "/v1/registry/r/aliases/prod", json!({"version": 1})).await;
    save(&snapshot, &original).await;
    let error = snapshot.restore(&copy.client, RestoreOptions::default()).await.unwrap_err();
    assert!(error.to_string().contains("r@prod: the cluster has its version without it"), "{error}");
    assert_eq!(copy.call("GET", "/v1/registry/r/aliases/prod", Value::Null).await.0, 404);
}
