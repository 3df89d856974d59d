//! A place keeps its earlier snapshots, and only a good snapshot of its own cluster becomes the current one.

use std::{
    fs,
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use axum::{Router, extract::Request, routing::post};
use dml::{
    Peer,
    net::Problem,
    snapshot::{Report, RestoreOptions, SaveOptions, Snapshot, SnapshotError, SnapshotState::*},
};
use serde_json::{Value, json};

use super::{api::Api, files, restored, save};
use crate::storage::store::MockStore;

async fn keep(snapshot: &Snapshot, api: &Api, count: usize) -> Report {
    let mut options = SaveOptions::default();
    options.keep = NonZeroUsize::new(count);
    snapshot.save(&api.client, options).await.unwrap()
}

async fn status(api: &Api, path: &str) -> u16 {
    api.call("GET", path, Value::Null).await.0
}

async fn deploy_with_log(api: &Api, name: &str) {
    let request = json!({"model": "live@1", "log_predictions": true, "id_column": "id"});
    api.ok("PUT", &format!("/v1/deployments/{name}"), request).await;
    api.get(&format!("/v1/deployments/{name}?wait=60s")).await;
}

/// Returns a cluster with a workflow, and a deployment `logged` that has answered two queries.
async fn serving() -> Api {
    let api = Api::start(1, None).await;
    api.upload("t", 30).await;
    api.deploy(&api.train("m", "t", 1).await).await;
    deploy_with_log(&api, "logged").await;
    api.ok("POST", "/v1/deployments/logged/predict", "id,x\na,1\nb,2\n".into()).await;
    api.ok("POST", "/v1/workflows", json!({"source": "name = 'w'\nsteps.a.set = {}"})).await;
    api
}

async fn logged_rows(api: &Api, name: &str) -> Value {
    api.ok("POST", &format!("/v1/deployments/{name}/log/datasets"), json!({})).await["rows"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_replaces_a_snapshot_only_after_a_restore_or_on_request() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    save(&snapshot, &serving().await).await;
    let states = async || Vec::from_iter(snapshot.list().await.unwrap().into_iter().map(|saved| saved.state));

    // Neither the same table nor any number of its own makes it the same cluster.
    let other = Api::start(1, None).await;
    for rows in 30..40 {
        other.upload(&format!("own-{rows}"), rows).await;
    }
    for _ in 0..2 {
        assert!(keep(&snapshot, &other, 1).await.notes.concat().contains("of another cluster"));
    }
    assert_eq!(states().await, [Foreign, Foreign, Current]);
    assert_eq!(other.client.health().await.unwrap().last_snapshot_ms, None);

    // Nor does a partial restore, even if the current index is lost.
    save(&snapshot, &restored(&snapshot).await).await;
    let partial =
        restored(&snapshot.clone().only("dataset/t").only("training/m").only("deployment/logged")).await;
    let index = fs::read(directory.path().join("snapshot.json")).unwrap();
    for index in [&b"damaged"[..], &index] {
        fs::write(directory.path().join("snapshot.json"), index).unwrap();
        assert!(keep(&snapshot, &partial, 1).await.notes.concat().contains("of another cluster"));
    }

    let successor = restored(&snapshot).await;
    successor.get("/v1/workflows/w").await;
    assert_eq!(logged_rows(&successor, "logged").await, 2);
    keep(&snapshot, &successor, 1).await;
    assert_eq!(states().await, [Current]);

    let mut options = SaveOptions::default();
    options.take_over = true;
    snapshot.save(&Api::start(1, None).await.client, options).await.unwrap();
    assert_eq!(states().await, [Current, Earlier]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_outlasts_the_compaction_of_the_segments_that_it_is_storing() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    save(&snapshot, &serving().await).await;
    let copy = Api::start(1, None).await;
    let worker = Peer::router(copy.router.clone());
    let calls = Arc::new(AtomicUsize::new(0));
    // A db node responds like this if a record is deleted before its creation is durable.
    let deleted_at_first = post(async move |request: Request| {
        let response = worker.call(request).await.unwrap();
        let is_first = calls.fetch_add(1, Ordering::Relaxed).is_multiple_of(2);
        if is_first { Err(Problem::not_found("there is no such record")) } else { Ok(response) }
    });
    let client = copy.client_with(Router::new().route("/v1/backup/records", deleted_at_first));
    snapshot.clone().only("deployment/logged").restore(&client, RestoreOptions::default()).await.unwrap();
    assert_eq!(logged_rows(&copy, "logged").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn old_snapshots_are_restorable_until_they_are_removed_with_their_files() {
    let directory = tempfile::tempdir().unwrap();
    let bucket = MockStore::start().await;
    for snapshot in [Snapshot::in_directory(directory.path()), Snapshot::in_bucket(bucket.storage("backup"))]
    {
        let api = Api::start(1, None).await;
        for rows in 30..34 {
            let id = api.upload("t", rows).await;
            keep(&snapshot, &api, 2).await;
            api.ok("DELETE", &format!("/v1/datasets/{id}"), Value::Null).await;
        }
        let [newest, older] = &snapshot.list().await.unwrap()[..] else { panic!("expected two snapshots") };
        for (time_ms, rows) in [(newest.created_ms, 33), (newest.created_ms - 1, 32), (older.created_ms, 32)]
        {
            assert_eq!(
                restored(&snapshot.clone().at(time_ms)).await.get("/v1/datasets/t").await["rows"],
                rows
            );
        }
        assert!(matches!(snapshot.at(older.created_ms - 1).verify().await, Err(SnapshotError::NotFound(_))));
    }
    assert_eq!(files(&directory.path().join("tables")).len(), 2);
    assert_eq!(bucket.keys().iter().filter(|key| key.starts_with("backup/tables/")).count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cleanup_spares_the_files_of_a_running_save_and_those_of_other_programs() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let api = Api::start(1, None).await;
    api.upload("t", 30).await;
    save(&snapshot, &api).await;
    let unlisted = format!("tables/{}.arrows", dml::Digest::of(b""));
    let [marker, unlisted, foreign] =
        ["running/save-1", &unlisted, "tables/notes.txt"].map(|file| directory.path().join(file));
    [&marker, &unlisted, &foreign].into_iter().for_each(|file| fs::write(file, "").unwrap());
    assert!(keep(&snapshot, &api, 1).await.notes.concat().contains("marked as running") && unlisted.exists());
    // The save was killed long ago.
    fs::File::open(marker).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    keep(&snapshot, &api, 1).await;
    assert!(!unlisted.exists() && foreign.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn one_item_is_restored_with_what_it_needs() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    save(&snapshot, &serving().await).await;
    let paths = [
        "datasets/t",
        "trainings/m",
        "registry/live",
        "deployments/live",
        "deployments/logged",
        "workflows/w",
    ];
    for (item, expected) in [
        ("dataset/t", &["datasets/t"][..]),
        ("training/m", &["trainings/m"]),
        ("workflow/default:w", &["workflows/w"]),
        ("deployment/logged", &["registry/live", "deployments/logged"]),
    ] {
        let copy = restored(&snapshot.clone().only(item)).await;
        for path in paths {
            assert_eq!(
                status(&copy, &format!("/v1/{path}")).await == 200,
                expected.contains(&path),
                "{item}: {path}"
            );
        }
        if item == "deployment/logged" {
            assert_eq!(logged_rows(&copy, "logged").await, 2);
        }
    }
    for item in ["t", "dataset/m", "workflow/hr:w"] {
        assert!(
            matches!(snapshot.clone().only(item).verify().await, Err(SnapshotError::Selection(_))),
            "{item}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_that_was_created_anew_gets_its_log_back() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let api = serving().await;
    save(&snapshot, &api).await;
    api.ok("DELETE", "/v1/deployments/logged", Value::Null).await;
    api.ok("PUT", "/v1/deployments/logged", json!({"model": "live@1"})).await;
    let restore = async || snapshot.restore(&api.client, RestoreOptions::default()).await;
    assert!(restore().await.unwrap_err().to_string().contains("prediction log default:logged"));
    deploy_with_log(&api, "logged").await;
    for _ in 0..2 {
        restore().await.unwrap();
        assert_eq!(logged_rows(&api, "logged").await, 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_saves_its_own_logs_and_no_others() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let api = serving().await;
    let token = async |owner: &str| {
        let token =
            api.ok("POST", "/v1/tokens", json!({"label": owner, "owner": owner, "scope": "write"})).await;
        token["secret"].as_str().unwrap().to_string()
    };
    let stranger = token("sales").await;
    assert_eq!(api.call_as(&stranger, "GET", "/v1/backup/segments", Value::Null).await.1, json!([]));
    for id in api.get("/v1/backup/segments").await.as_array().unwrap() {
        let path = format!("/v1/backup/records/{}", id.as_str().unwrap());
        assert_eq!(api.call_as(&stranger, "GET", &path, Value::Null).await.0, 404);
    }
    snapshot.save(&api.client_as(&token("default").await), SaveOptions::default()).await.unwrap();
    assert_eq!(logged_rows(&restored(&snapshot).await, "logged").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_under_a_lifecycle_rule_are_reported_and_renewed() {
    let api = Api::start(1, None).await;
    api.upload("t", 30).await;
    for (header, is_renewed) in [
        (("x-amz-storage-class", "GLACIER"), true),
        (("x-amz-expiration", r#"expiry-date="Sat, 03 Jan 2026 00:00:00 GMT", rule-id="r""#), true),
        (("x-amz-expiration", r#"expiry-date="Fri, 01 Jan 2500 00:00:00 GMT", rule-id="r""#), false),
    ] {
        let bucket = MockStore::start().await;
        let snapshot = Snapshot::in_bucket(bucket.storage("backup"));
        assert!(!keep(&snapshot, &api, 1).await.notes.concat().contains("lifecycle"));
        bucket.state().day = 1;
        bucket.state().lifecycle = Some(header);
        assert!(keep(&snapshot, &api, 1).await.notes.concat().contains("lifecycle rule"));
        let state = bucket.state();
        let (_, (_, day)) = state.objects.iter().find(|(key, _)| key.starts_with("backup/tables/")).unwrap();
        assert_eq!(*day == 1, is_renewed, "{header:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_resource_returns_with_its_name() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let api = Api::start(3, None).await;
    let id = api.upload("t", 30).await;
    save(&snapshot, &api).await;
    for _ in 0..3 {
        api.ok("DELETE", "/v1/datasets/t", Value::Null).await;
        snapshot.restore(&api.client, RestoreOptions::default()).await.unwrap();
        assert_eq!(api.get("/v1/datasets/t").await["id"], id);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_index_in_the_place_of_the_current_one_does_not_reorder_the_history() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let api = Api::start(1, None).await;
    save(&snapshot, &api).await;
    let first = fs::read(directory.path().join("snapshot.json")).unwrap();
    for _ in 0..4 {
        save(&snapshot, &api).await;
    }
    fs::write(directory.path().join("snapshot.json"), first).unwrap();
    api.upload("t", 30).await;
    for _ in 0..2 {
        keep(&snapshot, &api, 2).await;
    }
    assert_eq!(Vec::from_iter(snapshot.list().await.unwrap().iter().map(|saved| saved.datasets)), [1, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_table_returns_beside_the_one_that_a_new_cluster_has_under_its_name() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let lost = Api::start(1, None).await;
    lost.upload("t", 30).await;
    save(&snapshot, &lost).await;
    let new = Api::start(1, None).await;
    new.upload("t", 31).await;
    save(&snapshot, &new).await;
    snapshot.restore(&new.client, RestoreOptions::default()).await.unwrap();
    assert_eq!(new.get("/v1/datasets/t").await["rows"], 31);
    assert_eq!(new.get("/v1/datasets/t-restored").await["rows"], 30);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cleanup_gives_way_to_a_save_that_has_ended_meanwhile() {
    let directory = tempfile::tempdir().unwrap();
    let api = Api::start(1, None).await;
    api.upload("t", 30).await;
    let other_index = directory.path().join("earlier/before-1.json");
    let snapshot = Snapshot::in_directory(directory.path());
    save(&snapshot, &api).await;
    let reused = directory.path().join(format!("tables/{}.arrows", dml::Digest::of(b"")));
    fs::write(&reused, "").unwrap();
    let snapshot = snapshot.with_progress(move |activity, _, _| {
        if activity == "finding unused files" {
            fs::write(&other_index, "").unwrap();
        }
    });
    keep(&snapshot, &api, 1).await;
    assert!(reused.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_needs_neither_the_history_nor_a_log_that_was_empty() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let api = serving().await;
    deploy_with_log(&api, "idle").await;
    save(&snapshot, &api).await;
    api.ok("DELETE", "/v1/deployments/idle", Value::Null).await;
    api.ok("PUT", "/v1/deployments/idle", json!({"model": "live@1"})).await;
    fs::write(directory.path().join("earlier"), "cannot be listed").unwrap();
    let report = snapshot.restore(&api.client, RestoreOptions::default()).await.unwrap();
    assert!(report.notes.concat().contains("later snapshots may exist"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_model_in_several_parts_is_restored_with_its_feature_set() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let api = Api::start(1, None).await;
    let table = crate::common::noise_table("y");
    crate::common::upload_whole(&api.client, "t", table.into()).await;
    api.client.put_feature_set("f", "select * from input", "t", Default::default()).await.unwrap();
    api.client.apply_feature_set("f", "t", "derived", |_| ()).await.unwrap();
    for (name, kind) in [("small", "ridge"), ("large", "extra_trees")] {
        let training = json!({"name": name, "dataset": "derived", "target": "y", "models": [{"kind": kind}]});
        api.finish("/v1/trainings", training).await;
        api.ok("POST", &format!("/v1/registry/{name}/versions"), json!({"model": name})).await;
    }
    assert!(api.client.download("large", "native").await.unwrap().len() > 4 << 20);
    save(&snapshot, &api).await;
    for item in ["model/small", "model/large"] {
        restored(&snapshot.clone().only(item)).await.client.feature_set("f").await.unwrap();
    }
}
