//! Descriptions and tags in the REST API and the Rust client.

use std::time::Duration;

use dml::{
    Client, Peer,
    core::{RecordKind, training::State},
    net::{
        client::ClientError,
        cluster::{Cluster, Options},
    },
    view::{
        AnnotationChange, Annotations, Collection, NewModelVersion, NewTask, NewWorkflow, PredictionRequest,
        StudyRequest,
    },
};
use serde_json::{Value, json};

use crate::{
    common::{cluster, edited, fast_training, penguins, upload},
    console::Browser,
    console_names::train,
    deployments::{deploy, until},
};

pub(crate) fn change(change: Value) -> AnnotationChange {
    serde_json::from_value(change).unwrap()
}

fn problem(error: ClientError) -> (u16, String) {
    let ClientError::Problem(problem) = error else { panic!("{error}") };
    (problem.status, problem.detail)
}

/// Creates one resource in each collection, and returns their IDs. Those that depend on others come first.
pub(crate) async fn one_of_each(client: &Client) -> Vec<(Collection, String)> {
    let wait = Duration::from_secs(120);
    let training = train(client).await;
    let study = edited!(StudyRequest::new("penguins", "species"), trials = Some(2));
    let study = client.create_study(&study).await.unwrap().id.to_string();
    let study_training = client.study(&study, wait).await.unwrap().training.unwrap();
    client.watch_training(&study_training.to_string(), |_| ()).await.unwrap();
    let prediction: PredictionRequest =
        serde_json::from_value(json!({ "model": "birds", "dataset": "penguins" })).unwrap();
    let prediction = client.create_prediction(&prediction).await.unwrap().id.to_string();
    client.prediction(&prediction, 60).await.unwrap();
    client.put_file("raw/año #1.csv", "a\n1\n", None).await.unwrap();
    client.register("species", &NewModelVersion::new("birds")).await.unwrap();
    deploy(client, "live", "species@1").await;
    let task = client.submit_task("live", &NewTask::dataset("penguins")).await.unwrap().id;
    client.task(&task, wait).await.unwrap();
    client.apply_workflow(&NewWorkflow::new("name = 'nightly'\n[steps]\na.set = { b = 1 }")).await.unwrap();
    vec![
        (Collection::Workflows, "nightly".into()),
        (Collection::Tasks, task),
        (Collection::Deployments, "live".into()),
        (Collection::Registry, "species".into()),
        (Collection::Files, "raw/año #1.csv".into()),
        (Collection::Predictions, prediction),
        (Collection::Models, training.models[0].id.to_string()),
        (Collection::Studies, study),
        (Collection::Trainings, training.id.to_string()),
        (Collection::Datasets, training.dataset.to_string()),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn every_collection_stores_and_lists_annotations() {
    let parts = cluster(1, 2);
    let client = &parts.client;
    let api = Browser(parts.api.clone());
    for (collection, id) in one_of_each(client).await {
        assert_eq!(
            client.annotations(collection, &id).await.unwrap(),
            Annotations::default(),
            "{collection}"
        );
        let first = change(json!({ "description": "Two\nlines", "tags": { "a": "1", "b": "2", "c=d": "" } }));
        client.annotate(collection, &id, &first).await.unwrap();
        let second = change(json!({ "tags": { "a": null, "b": collection } }));
        client.annotate(collection, &id, &second).await.unwrap();
        let expected = json!({ "description": "Two\nlines", "tags": { "b": collection, "c=d": "" } });
        assert_eq!(json!(client.annotations(collection, &id).await.unwrap()), expected);

        let page: Value = serde_json::from_str(&api.get(&format!("/v1/{collection}")).await.text).unwrap();
        let items = page["items"].as_array().unwrap().iter();
        let listed =
            items.map(|item| if collection == Collection::Registry { item } else { &item["annotations"] });
        assert_eq!(listed.filter(|listed| listed["tags"] == expected["tags"]).count(), 1, "{page}");

        let too_long = change(json!({ "description": "x".repeat(4097) }));
        assert_eq!(problem(client.annotate(collection, &id, &too_long).await.unwrap_err()).0, 422);
        assert_eq!(problem(client.annotate(collection, "missing", &second).await.unwrap_err()).0, 404);
        assert_eq!(json!(client.annotations(collection, &id).await.unwrap()), expected);
    }
    // A new version or rollout keeps them.
    client.put_file("raw/año #1.csv", "b", None).await.unwrap();
    assert_eq!(client.annotations(Collection::Files, "raw/año #1.csv").await.unwrap().tags["b"], "files");
    assert_eq!(deploy(client, "live", "species@1").await.annotations.tags["b"], "deployments");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_changes_nothing_else() {
    // No worker computes, so the training stays queued until it is cancelled.
    let parts = cluster(0, 1);
    let client = &parts.client;
    upload(client, "penguins", penguins()).await;
    let id = client.create_training(&fast_training("penguins", "species")).await.unwrap().id.to_string();
    let before = client.cancel(&id).await.unwrap();
    client.delete(RecordKind::Dataset, "penguins").await.unwrap();
    client
        .annotate(Collection::Trainings, &id, &change(json!({ "description": "Wrong target" })))
        .await
        .unwrap();
    let after = client.get_training(&id).await.unwrap();
    assert_eq!(
        (after.state, after.name, after.created_ms),
        (State::Cancelled, before.name, before.created_ms)
    );

    // The same training starts without them when it is created again.
    client.delete(RecordKind::Training, &id).await.unwrap();
    upload(client, "penguins", penguins()).await;
    client.create_training(&fast_training("penguins", "species")).await.unwrap();
    assert_eq!(client.annotations(Collection::Trainings, &id).await.unwrap(), Annotations::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn edits_have_no_lifetime_limit() {
    let parts = cluster(0, 1);
    let client = &parts.client;
    upload(client, "penguins", penguins()).await;
    let describe = async |number: u32| {
        let change = change(json!({ "description": format!("{number:4096}") }));
        client.annotate(Collection::Datasets, "penguins", &change).await
    };
    let tag = change(json!({ "tags": { "team": "risk" } }));
    client.annotate(Collection::Datasets, "penguins", &tag).await.unwrap();
    // An earlier value can return.
    for number in [0, 1, 0, 0, 0].into_iter().chain(1..=70) {
        describe(number).await.unwrap();
        let description = client.annotations(Collection::Datasets, "penguins").await.unwrap().description;
        assert_eq!(description.trim(), number.to_string());
    }
    assert_eq!(client.annotations(Collection::Datasets, "penguins").await.unwrap().tags["team"], "risk");
    assert_eq!(upload(client, "birds", penguins()).await.name.as_deref(), Some("birds"));
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_edits_merge_and_survive_the_loss_of_a_node() {
    let mut cluster = Cluster::start(Options { dbs: 3, workers: 2, ..Options::default() }).unwrap();
    let client = cluster.client();
    Browser(Peer::router(cluster.workers()[0].router())).wait_for("/", "3 of 3").await;
    let training = train(&client).await;
    let id = training.id.to_string();
    until("the training is replicated", async || {
        client.routing(&id).await.ok().filter(|routing| routing.copies == 3)
    })
    .await;
    let resources = [(Collection::Trainings, id), (Collection::Models, training.models[0].id.to_string())];
    let changes = ["a", "b", "c", "d"].map(|key| change(json!({ "tags": { key: "1" } })));
    for (collection, id) in &resources {
        let edits = changes.iter().map(|change| client.annotate(*collection, id, change));
        futures_util::future::try_join_all(edits).await.unwrap();
    }
    // The first node has the lowest address, and so is the owner.
    cluster.kill_db(0);
    for (collection, id) in &resources {
        let read =
            async || client.annotations(*collection, id).await.ok().filter(|read| read.tags.len() == 4);
        until("the survivors have all tags", read).await;
    }
}
