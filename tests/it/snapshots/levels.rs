//! Requests, snapshots and restores while a node has feature level 3.

use std::{fs, path::Path};

use axum::{Json, Router, body::Bytes, routing::get};
use dml::{
    snapshot::{RestoreOptions, Snapshot},
    view::NewModelVersion,
};
use futures_util::stream;
use serde_json::{Value, json};

use super::{api::Api, save};

const DECAY: &str = "name = 'decay'\ntrigger.decay = 'live'\nsteps.a.set = {}";

/// Sends further requests to a worker that also knows a db node of level 3.
fn beside_level_3(api: Api) -> Api {
    let earlier = Router::new().route("/v1/level", get(async || Json(3)));
    let earlier = earlier.fallback_service(api.cluster.dbs()[0].router());
    api.with_idle_worker_beside(Some(earlier))
}

fn saved_level(directory: &Path) -> Value {
    let index = fs::read(directory.join("snapshot.json")).unwrap();
    serde_json::from_slice::<Value>(&index).unwrap()["level"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_level_3_holds_back_only_the_features_of_level_4() {
    let api = Api::start(1, None).await;
    api.upload("t", 30).await;
    let api = beside_level_3(api);
    let model = api.train("m", "t", 1).await;
    assert_eq!(api.get(&format!("/v1/trainings/{model}")).await["recipe"], 3);
    api.ok("POST", "/v1/registry/live/versions", json!({"model": model})).await;
    let logged =
        json!({"model": "live@1", "log_predictions": true, "id_column": "id", "strict_inputs": true});
    api.ok("PUT", "/v1/deployments/live", logged).await;
    api.get("/v1/deployments/live?wait=60s").await;
    let booster = Bytes::from(include_str!("../../../dml-compute/src/import/fixtures/mlflow/model.lgb"));
    let file = stream::iter([Ok(booster)]);
    api.client.register_file("booster", &NewModelVersion::default(), file).await.unwrap();
    api.ok("PUT", "/v1/quotas/hr", json!({"storage": 1})).await;
    let quality = "trigger.quality = { deployment = 'live', metric = 'r2', below = 0.5 }";
    let source = format!("name = 'quality'\ncleanup = true\n{quality}\nsteps.a.set = {{}}");
    api.ok("POST", "/v1/workflows", json!({"source": source})).await;

    for (path, body) in [
        ("/v1/workflows", json!({"source": DECAY})),
        ("/v1/workflows", json!({"source": DECAY.replace("decay", "trial")})),
        ("/v1/runs", json!({"source": "name = 'state'\nsteps.a.deployment.name = 'live'"})),
        ("/v1/registry/booster/versions", json!({"model": "booster@1", "threshold": 0.3})),
        ("/v1/deployments/live/retraining", json!({})),
        ("/v1/deployments/live/outcomes?time=day", "id,y,day\na,1.5,2020-01-01\n".into()),
    ] {
        let (status, problem) = api.call("POST", path, body).await;
        assert_eq!((status, &problem["code"]), (503, &json!("upgrade-incomplete")), "{path}: {problem}");
        assert!(problem["detail"].as_str().unwrap().contains("feature level 4"), "{path}: {problem}");
    }
    assert_eq!(api.keys("/v1/workflows").await, ["quality"]);
    api.with_idle_worker().ok("POST", "/v1/workflows", json!({"source": DECAY})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_has_the_level_of_its_cluster_and_of_what_it_keeps() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let mut api = Api::start(1, None).await;
    api.upload("t", 30).await;
    // Without a ledger, the nodes alone decide the level.
    for (is_mixed, level) in [(true, 3), (false, 5), (true, 5)] {
        api = if is_mixed { beside_level_3(api) } else { api.with_idle_worker() };
        save(&snapshot, &api).await;
        assert_eq!(saved_level(directory.path()), level);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_has_the_level_of_its_items() {
    let api = Api::start(1, None).await;
    api.upload("t", 30).await;
    let model = api.train("m", "t", 1).await;
    api.ok("POST", "/v1/registry/live/versions", json!({"model": model})).await;
    let needed = async || api.client.export_ledger(false).await.unwrap().level.number();
    assert_eq!(needed().await, 3);
    api.ok("POST", "/v1/workflows", json!({"source": DECAY})).await;
    assert_eq!(needed().await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_needs_the_level_of_its_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let newer = Snapshot::in_directory(directory.path());
    let original = Api::start(1, None).await;
    original.upload("t", 30).await;
    original.ok("POST", "/v1/workflows", json!({"source": DECAY})).await;
    save(&newer, &original).await;

    let mixed = beside_level_3(Api::start(1, None).await);
    // A cluster of release 0.3.0 knows no higher level, so it names no node.
    let released = get(async || Json(json!({"level": 3, "latest": 3, "ledger": 3, "held_back_by": []})));
    let released = mixed.client_with(Router::new().route("/v1/cluster/level", released));
    for client in [&mixed.client, &released] {
        let error = newer.restore(client, RestoreOptions::default()).await.unwrap_err();
        assert!(error.to_string().contains("needs feature level 5"), "{error}");
    }
    assert!(mixed.keys("/v1/datasets").await.is_empty());

    let fixture = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/bins/tests/fixtures/snapshot-2"));
    assert_eq!(saved_level(fixture), 3);
    Snapshot::in_directory(fixture).restore(&mixed.client, RestoreOptions::default()).await.unwrap();
    assert_eq!(mixed.keys("/v1/workflows").await.len(), 1);
}
