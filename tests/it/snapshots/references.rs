//! A snapshot has whatever its items refer to, even if the cluster changes while it is taken, or else it is incomplete.

use std::{fs, path::Path};

use axum::{Router, extract::Request, routing::any};
use dml::{
    Digest, Peer,
    snapshot::{Report, RestoreOptions, SaveOptions, Snapshot, SnapshotError},
};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use super::{api::Api, restored, save};
use crate::deployments::until;

/// Saves a snapshot. After each of its reads of `listing`, it waits for `change`, which gets the number of earlier calls.
async fn save_during(
    snapshot: &Snapshot,
    api: &Api,
    listing: &str,
    change: impl AsyncFn(usize),
) -> Result<Report, SnapshotError> {
    let (sender, mut requests) = mpsc::unbounded_channel();
    let worker = Peer::router(api.router.clone());
    let gate = any(async move |mut request: Request| {
        let (resume, resumed) = oneshot::channel();
        sender.send((request.uri().path().to_string(), resume)).unwrap();
        resumed.await.unwrap();
        request.extensions_mut().clear();
        worker.call(request).await.unwrap()
    });
    let client = api.client_with(Router::new().route("/v1/backup/{*rest}", gate));
    let interfere = async {
        let mut calls = 0;
        let mut has_listed = false;
        while let Some((path, resume)) = requests.recv().await {
            if has_listed {
                change(calls).await;
                calls += 1;
            }
            has_listed = path.ends_with(listing);
            resume.send(()).unwrap();
        }
    };
    tokio::select! {
        result = snapshot.save(&client, SaveOptions::default()) => result,
        () = interfere => unreachable!("the client holds a sender"),
    }
}

/// Saves a snapshot during one change, and returns a cluster that is restored from it.
async fn restored_after(api: &Api, listing: &str, change: impl AsyncFn()) -> Api {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let once = async |calls: usize| {
        if calls == 0 {
            change().await;
        }
    };
    let saved = save_during(&snapshot, api, listing, once).await.unwrap();
    assert_eq!(saved.notes, [""; 0]);
    assert_eq!(snapshot.verify().await.unwrap(), saved);
    restored(&snapshot).await
}

/// Starts a tracked run, and returns its ID and the path of its artifacts.
async fn start_run(api: &Api) -> (String, String) {
    let run = api.ok("POST", "/api/2.0/mlflow/runs/create", json!({"experiment_id": "0"})).await;
    let id = run["run"]["info"]["run_id"].as_str().unwrap();
    (id.into(), format!("/api/2.0/mlflow-artifacts/artifacts/0/{id}/artifacts"))
}

/// Returns a cluster that serves `live`, and has no worker to finish what is submitted to it.
async fn stalled() -> Api {
    let api = Api::start(1, None).await;
    api.upload("base", 25).await;
    api.deploy(&api.train("m", "base", 1).await).await;
    api.cluster.stop_workers().await;
    api.with_idle_worker()
}

fn training() -> Value {
    json!({"dataset": "t", "target": "y", "models": [{"kind": "ridge"}]})
}

#[tokio::test(flavor = "multi_thread")]
async fn artifacts_that_are_replaced_or_added_meanwhile_are_restored() {
    let api = Api::start(1, None).await;
    let (_, artifacts) = start_run(&api).await;
    api.ok("PUT", &format!("{artifacts}/checkpoint"), "1".into()).await;
    let copy = restored_after(&api, "segments", async || {
        for name in ["checkpoint", "added"] {
            api.ok("PUT", &format!("{artifacts}/{name}"), "2".into()).await;
        }
    })
    .await;
    for name in ["checkpoint", "added"] {
        assert_eq!(copy.get(&format!("{artifacts}/{name}")).await, 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_artifact_that_always_changes_first_makes_the_snapshot_incomplete() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let api = Api::start(1, None).await;
    let (_, artifacts) = start_run(&api).await;
    let replace = async |calls: usize| {
        api.ok("PUT", &format!("{artifacts}/checkpoint"), calls.to_string().into()).await;
    };
    replace(0).await;
    for result in [save_during(&snapshot, &api, "segments", replace).await, snapshot.verify().await] {
        assert!(matches!(result, Err(SnapshotError::Incomplete(_))), "{result:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tracked_runs_are_counted_and_only_an_administrator_restores_them() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let api = Api::start(1, None).await;
    let (_, artifacts) = start_run(&api).await;
    api.ok("PUT", &format!("{artifacts}/a"), "1".into()).await;
    let token =
        api.ok("POST", "/v1/tokens", json!({"label": "w", "owner": "default", "scope": "write"})).await;
    let owner = api.client_as(token["secret"].as_str().unwrap());
    let saved = snapshot.save(&owner, SaveOptions::default()).await.unwrap();
    assert_eq!(saved.counts.to_string(), "0 datasets, 0 trainings, 1 tracked run, 1 artifact");
    assert_eq!(snapshot.restore(&api.client, RestoreOptions::default()).await.unwrap().counts, saved.counts);
    let error = snapshot.restore(&owner, RestoreOptions::default()).await.unwrap_err();
    assert!(error.to_string().contains("tracked runs and artifacts"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn work_that_ends_meanwhile_is_not_saved_unfinished_without_its_dataset() {
    let api = stalled().await;
    let study = json!({"dataset": "t", "target": "y", "trials": 2, "models": [{"kind": "ridge"}]});
    for (route, request) in [
        ("trainings", training()),
        ("studies", study),
        ("predictions", json!({"model": "m", "dataset": "t"})),
        ("deployments/live/tasks", json!({"dataset": "t"})),
    ] {
        api.upload("t", 30).await;
        let created = api.ok("POST", &format!("/v1/{route}"), request).await;
        let path = format!("/v1/{}/{}", route.rsplit('/').next().unwrap(), created["id"].as_str().unwrap());
        let copy = restored_after(&api, "lists/dataset", async || {
            if api.call("POST", &format!("{path}/cancel"), Value::Null).await.0 >= 300 {
                api.call("DELETE", &path, Value::Null).await;
            }
            api.ok("DELETE", "/v1/datasets/t", Value::Null).await;
        })
        .await;
        let (status, original) = api.call("GET", &path, Value::Null).await;
        let (restored_status, restored) = copy.call("GET", &path, Value::Null).await;
        assert_eq!((restored_status, &restored["state"]), (status, &original["state"]), "{route}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_ends_meanwhile_is_not_saved_unfinished_without_the_outputs_of_its_steps() {
    let api = Api::start(1, None).await;
    let dataset = api.upload("t", 30).await;
    let source = "name = 'w'\nsteps.a.import.dataset = 't'\nsteps.b.wait.file = 'flag'";
    api.ok("POST", "/v1/workflows", json!({"source": source})).await;
    let run = api.ok("POST", "/v1/runs", json!({"workflow": "w"})).await;
    let path = format!("/v1/runs/{}", run["id"].as_str().unwrap());
    until("the first step ends", async || api.get(&path).await.to_string().contains(&dataset).then_some(()))
        .await;
    let copy = restored_after(&api, "lists/dataset", async || {
        api.ok("POST", &format!("{path}/cancel"), Value::Null).await;
        api.ok("DELETE", &format!("/v1/datasets/{dataset}"), Value::Null).await;
    })
    .await;
    assert_eq!(copy.get(&path).await["state"], "cancelled");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feature_set_that_is_first_used_meanwhile_is_saved_and_a_purged_one_is_noted() {
    let api = Api::start(1, None).await;
    api.upload("t", 30).await;
    let copy = restored_after(&api, "ledger", async || {
        api.client.put_feature_set("f", "select * from input", "t", Default::default()).await.unwrap();
        api.client.apply_feature_set("f", "t", "derived", |_| ()).await.unwrap();
        api.train("m", "derived", 1).await;
        api.ok("DELETE", "/v1/datasets/derived", Value::Null).await;
    })
    .await;
    copy.client.feature_set("f").await.unwrap();

    api.ok("DELETE", "/v1/file-versions/features/f", Value::Null).await;
    let directory = tempfile::tempdir().unwrap();
    let saved =
        Snapshot::in_directory(directory.path()).save(&api.client, SaveOptions::default()).await.unwrap();
    assert_eq!(
        saved.notes,
        ["the training m refers to the feature set default:f@1, which is not in the snapshot"]
    );
}

/// Deploys a model as `live` with a prediction log.
async fn logging() -> Api {
    let api = Api::start(1, None).await;
    api.upload("t", 30).await;
    api.deploy(&api.train("m", "t", 1).await).await;
    api.ok("PUT", "/v1/deployments/live", json!({"model": "live@1", "log_predictions": true})).await;
    api.get("/v1/deployments/live?wait=60s").await;
    api
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_that_is_removed_meanwhile_is_not_saved_without_its_log() {
    let api = logging().await;
    api.ok("POST", "/v1/deployments/live/predict", "x\n1\n".into()).await;
    let remove = async || drop(api.ok("DELETE", "/v1/deployments/live", Value::Null).await);
    let copy = restored_after(&api, "lists/dataset", remove).await;
    assert_eq!(copy.call("GET", "/v1/deployments/live", Value::Null).await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_task_finds_the_versions_that_its_input_names() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let api = logging().await;
    api.ok("POST", "/v1/registry/live/versions", json!({"model": api.train("next", "t", 2).await})).await;
    api.ok("PUT", "/v1/deployments/live", json!({"model": "live@2", "shadow": true})).await;
    api.get("/v1/deployments/live?wait=60s").await;
    api.cluster.stop_workers().await;
    let api = api.with_idle_worker();
    let task = api.ok("POST", "/v1/deployments/live/tasks", json!({"dataset": "t"})).await;
    save(&snapshot, &api).await;

    let copy = restored(&snapshot).await;
    assert_eq!(
        copy.get(&format!("/v1/tasks/{}?wait=120s", task["id"].as_str().unwrap())).await["state"],
        "success"
    );
    let shadowed = copy.ok("POST", "/v1/deployments/live/log/datasets", json!({"view": "shadow"})).await;
    assert_eq!(shadowed["rows"], 30);
}

/// Removes the entries of an index's list or map whose JSON has `text`. In a map, those of the file of records count too.
fn remove(directory: &Path, intact: &Value, pointer: &str, text: &str) {
    let mut file = intact.clone();
    let entries = file["index"].pointer_mut(pointer).unwrap();
    if let Some(list) = entries.as_array_mut() {
        list.retain(|entry| !entry.to_string().contains(text));
    } else {
        entries.as_object_mut().unwrap().retain(|_, records| {
            let path = directory.join(format!("records/{}.json", records.as_str().unwrap()));
            !fs::read_to_string(path).unwrap().contains(text)
        });
    }
    file["digest"] = Digest::of(file["index"].to_string().as_bytes()).to_string().into();
    fs::write(directory.join("snapshot.json"), file.to_string()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_verification_finds_every_type_of_missing_target() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let api = stalled().await;
    api.upload("t", 30).await;
    api.ok("POST", "/v1/trainings", training()).await;
    api.ok("POST", "/v1/deployments/live/tasks", json!({"dataset": "t"})).await;
    api.ok("PUT", "/v1/files/f", "1".into()).await;
    api.ok("POST", "/v1/workflows", json!({"source": "name = 'w'\nsteps.a.set = {}"})).await;
    api.ok("POST", "/v1/runs", json!({"workflow": "w"})).await;
    let (run, artifacts) = start_run(&api).await;
    let manifest = "flavors:\n  python_function:\n    loader_module: mlflow.sklearn\n";
    api.ok("PUT", &format!("{artifacts}/model/MLmodel"), manifest.into()).await;
    api.ok("POST", "/api/2.0/mlflow/registered-models/create", json!({"name": "churn"})).await;
    let version = json!({"name": "churn", "source": format!("runs:/{run}/model")});
    api.ok("POST", "/api/2.0/mlflow/model-versions/create", version).await;
    save(&snapshot, &api).await;

    let intact: Value =
        serde_json::from_slice(&fs::read(directory.path().join("snapshot.json")).unwrap()).unwrap();
    for (pointer, text, expected) in [
        ("/resources", r#""dataset""#, &["it needs the dataset", "the task default:"][..]),
        ("/contents", "", &["default:f: it needs the content"]),
        ("/ledger", r#""key":"model:"#, &["deployment default:live: it needs the version", "task default:"]),
        ("/ledger", r#""key":"deployment:"#, &["it needs the deployment default:live"]),
        ("/ledger", r#""key":"workflow:"#, &["it needs the version workflow:default:w@1"]),
        ("/segments/current", ":tracking/", &["model/MLmodel: it needs the content"]),
        ("/segments/current", ":tracking", &["churn refers to the MLflow directory"]),
    ] {
        remove(directory.path(), &intact, pointer, text);
        let found = match snapshot.verify().await {
            Err(SnapshotError::Incomplete(report)) => *report,
            result => result.unwrap(),
        };
        let messages = String::from_iter(found.omissions.iter().map(ToString::to_string).chain(found.notes));
        assert!(expected.iter().all(|part| messages.contains(part)), "{pointer} {text}: {messages}");
    }

    // A restore adds everything else, and fails too.
    remove(directory.path(), &intact, "/segments/current", ":tracking/run/");
    let error = snapshot.restore(&api.client, RestoreOptions::default()).await.unwrap_err();
    assert!(error.to_string().starts_with("1 item left out: artifact default:run/"), "{error}");
}
