//! Snapshots by clients of earlier releases. `bins/tests/ledger/upgrade/snapshots.rs` runs their real programs.

use std::{fs, path::Path};

use axum::{
    Json, Router,
    extract::Request,
    middleware::map_request,
    routing::{get, get_service},
};
use dml::{
    Digest,
    snapshot::{RestoreOptions, SaveOptions, Snapshot},
};
use serde_json::{Value, json};

use super::{api::Api, save};

const LEDGER: &str = "/v1/backup/ledger";

/// The causes of runs that release 0.3.0 can decode.
const CAUSES: [&str; 9] =
    ["manual", "schedule", "backfill", "webhook", "file", "alias", "run", "drift", "quality"];

async fn import(api: &Api, items: &Value) {
    for item in items.as_array().unwrap() {
        api.ok("POST", LEDGER, item.clone()).await;
    }
}

/// Returns the stored definition of each workflow and the request of each run.
async fn stored(api: &Api) -> Vec<Value> {
    let items = json!(api.client.export_ledger(false).await.unwrap().items);
    let parts = |item: &Value| {
        json!([item["key"], item["state"]["workflow"]["versions"], item["state"]["run"]["request"]])
    };
    items.as_array().unwrap().iter().map(parts).collect()
}

/// Returns a cluster with the triggers, a step and the runs of level 4.
async fn cluster_of_level_4() -> Api {
    let manual = Api::start(1, None).await;
    for source in [
        "name = 'a'\ntrigger = { decay = 'live', trial = 'next' }\nsteps.a.set = {}",
        r#"{"name": "b", "trigger": {"trial": "live"}, "steps": {"a": {"deployment": {"name": "live"}}}}"#,
    ] {
        manual.ok("POST", "/v1/workflows", json!({"source": source})).await;
    }
    // A real trigger would need a deployment with hundreds of outcomes, so the runs get their causes in a copy.
    let causes = [
        ("decay", json!({"metric": "rmse"})),
        ("trial", json!({"outcomes": 200})),
        ("quality", json!({"metric": "r2"})),
        ("webhook", json!({"trigger": "decay"})),
    ];
    for _ in &causes {
        manual.finish("/v1/runs", json!({"workflow": "a"})).await;
    }
    let mut items = json!(manual.client.export_ledger(false).await.unwrap().items);
    let requests =
        items.as_array_mut().unwrap().iter_mut().filter_map(|item| item.pointer_mut("/state/run/request"));
    for (request, (cause, event)) in requests.zip(causes) {
        request["cause"] = cause.into();
        request["event"] = event;
    }
    let api = Api::start(1, None).await;
    import(&api, &items).await;
    let runs = api.items("/v1/runs").await;
    assert_eq!(
        Vec::from_iter(runs.iter().map(|run| &run["trigger"])),
        ["webhook", "quality", "trial", "decay"]
    );
    api
}

/// Returns the items as release 0.3.0 saves them. Panics where it fails.
async fn saved_by_0_3_0(api: &Api) -> Value {
    let mut export = api.get(LEDGER).await;
    assert_eq!((&export["level"], &export["cluster_level"]), (&json!(3), &json!(5)));
    for item in export["items"].as_array_mut().unwrap() {
        if let Some(cause) = item.pointer("/state/run/request/cause") {
            assert!(CAUSES.contains(&cause.as_str().unwrap()), "{cause}");
        }
        if let Some(triggers) = item.pointer_mut("/state/workflow/versions/0/definition/triggers") {
            triggers.as_object_mut().unwrap().retain(|name, _| name != "decay" && name != "trial");
        }
    }
    export["items"].take()
}

/// Replaces the ledger in a snapshot's index, and states level 3 as release 0.3.0 does.
fn rewrite_index(directory: &Path, items: Value) {
    let path = directory.join("snapshot.json");
    let mut file: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    file["index"]["ledger"] = items;
    file["digest"] = Digest::of(file["index"].to_string().as_bytes()).to_string().into();
    file["level"] = 3.into();
    fs::write(path, file.to_string()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_release_0_3_0_saves_of_level_4_is_restored_whole() {
    let original = cluster_of_level_4().await;
    let expected = stored(&original).await;
    let items = saved_by_0_3_0(&original).await;

    // An earlier client sends the items as it has saved them.
    let copy = Api::start(1, None).await;
    import(&copy, &items).await;
    assert_eq!(stored(&copy).await, expected);

    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    save(&snapshot, &original).await;
    rewrite_index(directory.path(), items);
    let copy = Api::start(1, None).await;
    // The second restore compares the saved workflows with the cluster's.
    for _ in 0..2 {
        snapshot.restore(&copy.client, RestoreOptions::default()).await.unwrap();
        assert_eq!(stored(&copy).await, expected);
    }
    let level = get(async || Json(json!({"level": 3, "latest": 3, "ledger": 3, "held_back_by": []})));
    let earlier_cluster = copy.client_with(Router::new().route("/v1/cluster/level", level));
    let error = snapshot.restore(&earlier_cluster, RestoreOptions::default()).await.unwrap_err();
    assert!(error.to_string().contains("needs feature level 4"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_below_the_level_of_an_item_is_told_to_upgrade_and_saves_nothing() {
    let api = Api::start(1, None).await;
    api.upload("t", 30).await;
    api.ok(
        "POST",
        "/v1/workflows",
        json!({"source": "name = 'a'\ntrigger.decay = 'live'\nsteps.a.set = {}"}),
    )
    .await;
    let state_level_3 = map_request(async |mut request: Request| {
        assert!(request.headers_mut().insert("dml-feature-level", 3.into()).is_some());
        request
    });
    let routes = Router::new().route(LEDGER, get_service(api.router.clone())).layer(state_level_3);
    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    let error = snapshot.save(&api.client_with(routes), SaveOptions::default()).await.unwrap_err();
    assert!(error.to_string().contains("upgrade dml"), "{error}");
    for name in ["snapshot.json", "records", "tables"] {
        assert!(!directory.path().join(name).exists(), "{name}");
    }
}
