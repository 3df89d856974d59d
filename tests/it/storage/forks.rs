//! Clusters that run on copies of one data directory.

use std::process::Command;

use dml::core::RecordKind;
use tempfile::TempDir;

use super::{DiskCluster, repeated_houses, store::MockStore};
use crate::{
    common::{houses, upload_whole},
    deployments::until,
};

fn copy_of(data: &TempDir) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    assert!(
        Command::new("cp").arg("-R").arg(data.path().join(".")).arg(copy.path()).status().unwrap().success()
    );
    copy
}

/// Returns the data directory of a stopped cluster that has the dataset `shared`.
async fn prepare(store: &MockStore, dbs: usize) -> TempDir {
    let fixture = DiskCluster::start(dbs, Some(store.storage("dml")));
    upload_whole(&fixture.client, "shared", houses()).await;
    fixture.stop().await
}

fn markers(store: &MockStore) -> Vec<String> {
    store.state().objects.keys().filter(|key| key.ends_with("/forked")).cloned().collect()
}

/// Runs the collectors until one refuses because of a fork, and returns its message.
async fn refusal(fixture: &DiskCluster) -> String {
    let refuses = async || {
        let mut errors = Vec::new();
        for db in fixture.cluster.dbs() {
            errors.extend(db.collect_storage().await.err());
        }
        errors.into_iter().find(|error| error.detail.contains("/forked"))
    };
    until("a collector reports the fork", refuses).await.detail
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_side_of_a_fork_removes_the_objects_of_the_other() {
    for dbs in [1, 3] {
        let store = MockStore::start().await;
        let start = |data| DiskCluster::on(data, dbs, Some(store.storage("dml")));
        let data = prepare(&store, dbs).await;
        let backup = copy_of(&data);
        let original = start(data);
        upload_whole(&original.client, "newer", repeated_houses(2)).await;

        let copy = start(backup);
        upload_whole(&copy.client, "other", repeated_houses(3)).await;
        copy.client.delete(RecordKind::Dataset, "shared").await.unwrap();
        refusal(&copy).await;
        refusal(&original).await;
        // The fork outlasts a restart, after which the token is the node's own.
        refusal(&original.restart(Some(store.storage("dml"))).await).await;
        assert_eq!(store.chunks().len(), 3, "with {dbs} db nodes");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn collection_resumes_once_the_marker_is_deleted() {
    let store = MockStore::start().await;
    let data = prepare(&store, 1).await;
    let expected = store.keys();
    let copy = DiskCluster::on(copy_of(&data), 1, Some(store.storage("dml")));
    upload_whole(&copy.client, "other", repeated_houses(2)).await;
    copy.stop().await;

    let original = DiskCluster::on(data, 1, Some(store.storage("dml")));
    let message = refusal(&original).await;
    let [marker] = &markers(&store)[..] else { panic!("{:?}", markers(&store)) };
    assert!(message.contains(marker.strip_prefix("dml/").unwrap()), "{message}");
    store.state().objects.remove(marker);
    original.collect().await;
    assert_eq!(store.keys(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_replaces_its_token_only_after_a_change() {
    let store = MockStore::start().await;
    let fixture = DiskCluster::start(1, Some(store.storage("dml")));
    let is_replaced_by_a_pass = async || {
        store.state().written.clear();
        fixture.collect().await;
        store.state().written.iter().any(|key| key.ends_with("/token"))
    };
    for times in 1..=2 {
        upload_whole(&fixture.client, "houses", repeated_houses(times)).await;
        assert!(is_replaced_by_a_pass().await);
        assert!(!is_replaced_by_a_pass().await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_directory_and_lost_writes_are_not_a_fork() {
    let store = MockStore::start().await;
    let moved = copy_of(&prepare(&store, 1).await);
    let objects = store.state().objects.clone();
    let fixture = DiskCluster::on(moved, 1, Some(store.storage("dml")));
    // More writes of the token are lost than a node remembers.
    for _ in 0..20 {
        fixture.collect().await;
        assert_eq!(markers(&store), [""; 0]);
        store.state().objects.extend(objects.clone());
    }
    fixture.client.delete(RecordKind::Dataset, "shared").await.unwrap();
    fixture.collect().await;
    assert!(store.keys().is_empty());
}
