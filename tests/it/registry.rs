//! The model registry through the REST API.

use axum::body::Bytes;
use dml::{
    Client, Digest,
    core::{Method, RecordKind, training::State},
    view::{
        AnnotationChange, NameQuery, NewEnsemble, NewModel, NewModelVersion, Paging, PredictionRequest,
        TrainingRequest, TrainingView,
    },
};
use futures_util::stream;
use http_body_util::BodyExt;

use crate::{
    common::{TestCluster, cluster, edited, houses, training, upload},
    files::{call, refusal},
};

fn request(name: &str, algorithms: &[&str]) -> TrainingRequest {
    let models = algorithms.iter().map(|kind| NewModel { kind: kind.to_string(), ..NewModel::default() });
    edited!(training("houses", "price").models(models), name = Some(name.into()))
}

async fn train(client: &Client, request: &TrainingRequest) -> TrainingView {
    let started = client.create_training(request).await.unwrap();
    client.watch_training(&started.id.to_string(), |_| ()).await.unwrap()
}

async fn with_houses() -> TestCluster {
    let cluster = cluster(1, 2);
    upload(&cluster.client, "houses", houses()).await;
    cluster
}

async fn predict(client: &Client, model: &str) -> Bytes {
    client.predict_csv(model, houses().into()).await.unwrap()
}

async fn batch_predict(client: &Client, model: &str) -> Bytes {
    let new = PredictionRequest::new(model, "houses");
    let id = client.create_prediction(&new).await.unwrap().id.to_string();
    assert_eq!(client.watch_prediction(&id, |_| ()).await.unwrap().state, State::Succeeded);
    client
        .download_results(&id, "text/csv", &Default::default())
        .await
        .unwrap()
        .collect()
        .await
        .unwrap()
        .to_bytes()
}

#[tokio::test]
async fn a_version_keeps_its_lineage_and_outlives_its_training() {
    let cluster = with_houses().await;
    let client = &cluster.client;
    let trained = train(client, &request("first", &["ridge"])).await;
    let model = client.model("first").await.unwrap();
    let expected = predict(client, "first").await;
    let json = [("content-type", "application/json")];
    let created = call(
        &cluster.api,
        "POST",
        "/v1/registry/price/versions",
        &json,
        r#"{"model": "first", "tags": {"a": "1"}}"#,
    )
    .await;
    assert_eq!(
        (created.status().as_u16(), created.body().as_ref()),
        (201, br#"{"name":"price","version":1}"#.as_ref())
    );
    client.delete(RecordKind::Training, "first").await.unwrap();
    client.delete(RecordKind::Dataset, "houses").await.unwrap();

    let version = client.model_version("price", "latest").await.unwrap();
    let lineage = &version.lineage;
    assert_eq!(
        (lineage.training, lineage.dataset, lineage.model),
        (Some(trained.id), Some(trained.dataset), Some(model.id))
    );
    assert_eq!(
        (lineage.training_name.as_deref(), lineage.dataset_name.as_deref()),
        (Some("first"), Some("houses"))
    );
    assert_eq!(
        (&lineage.metrics, version.digest, version.author.as_str()),
        (&model.metrics, model.digest, "anonymous")
    );
    assert!(version.created_ms >= trained.created_ms);
    assert_eq!(Digest::of(&client.download("price@1", "native").await.unwrap()), model.digest);
    assert_eq!(predict(client, "price@1").await, expected);
    upload(client, "houses", houses()).await;
    assert_eq!(batch_predict(client, "price@latest").await, expected);
    assert!(client.model("price").await.unwrap_err().to_string().contains("'price@latest'"));

    let mut change = AnnotationChange { description: Some("Windsor".into()), ..Default::default() };
    change.tags.extend([("a".into(), None), ("b".into(), Some("2".into()))]);
    client.annotate_model("price", Some(1), &change).await.unwrap();
    let registered = client.registered_model("price").await.unwrap();
    assert_eq!((registered.description.as_str(), registered.latest.description.as_str()), ("", "Windsor"));
    assert_eq!(registered.latest.tags, [("b".into(), "2".into())].into());
    change.description = Some("x".repeat(5000));
    assert_eq!(refusal(client.annotate_model("price", None, &change).await), (422, "bad-field".into()));
}

#[tokio::test]
async fn an_alias_moves_and_rolls_back_and_responses_name_the_version() {
    let cluster = with_houses().await;
    let client = &cluster.client;
    train(client, &request("both", &["ridge", "decision_tree"])).await;
    for model in ["both/ridge", "both/decision_tree"] {
        client.register("preço", &NewModelVersion::new(model)).await.unwrap();
    }
    let table = String::from_utf8(houses()).unwrap();
    let served = async || {
        let headers = [("content-type", "text/csv"), ("accept", "application/json")];
        let response =
            call(&cluster.api, "POST", "/v1/models/pre%C3%A7o@champion/predict", &headers, &table).await;
        let body: serde_json::Value = serde_json::from_slice(response.body()).unwrap();
        let number = body["model_version"].as_str().unwrap().strip_prefix("preço@").unwrap().to_string();
        assert_eq!(response.headers()["dml-model"], format!("pre%C3%A7o@{number}"));
        number
    };
    assert_eq!(refusal(client.model("preço@champion").await).0, 404);
    client.set_alias("preço", "champion", 1, Some(0)).await.unwrap();
    assert_eq!(served().await, "1");
    assert_eq!(
        refusal(client.set_alias("preço", "champion", 2, Some(0)).await),
        (409, "version-conflict".into())
    );
    assert_eq!(refusal(client.set_alias("preço", "champion", 3, None).await).0, 404);
    assert_eq!(refusal(client.set_alias("preço", "latest", 1, None).await).0, 422);
    client.set_alias("preço", "champion", 2, Some(1)).await.unwrap();
    assert_eq!(served().await, "2");
    assert_eq!(predict(client, "preço@champion").await, predict(client, "both/decision_tree").await);
    assert_eq!(refusal(client.purge_model("preço", Some(2)).await), (409, "in-use".into()));

    // A training that takes the alias's name does not take over its requests.
    train(client, &request("preço@champion", &["lasso"])).await;
    assert_eq!(client.roll_back_alias("preço", "champion").await.unwrap().version, 1);
    assert_eq!(served().await, "1");
    let history = client.alias("preço", "champion").await.unwrap().history;
    let history: Vec<_> = history.iter().map(|step| (step.version.unwrap(), step.is_rollback)).collect();
    assert_eq!(history, [(1, true), (2, false), (1, false)]);
    assert_eq!(
        refusal(client.roll_back_alias("preço", "champion").await),
        (409, "nothing-to-roll-back".into())
    );
    client.remove_alias("preço", "champion").await.unwrap();
    assert_eq!(
        refusal(client.model("preço@champion").await).0,
        404,
        "a training cannot stand in for an alias"
    );
    let purge = call(&cluster.api, "DELETE", "/v1/registry/pre%C3%A7o?version=1", &[], "").await;
    assert_eq!(purge.status(), 400, "an ignored parameter would purge all versions");
    client.purge_model("preço", None).await.unwrap();
    assert_eq!(
        client.model("preço@champion").await.unwrap().kind,
        "lasso",
        "a training's name may contain @"
    );
}

#[tokio::test]
async fn an_ensemble_is_registered_as_one_model() {
    let cluster = with_houses().await;
    let client = &cluster.client;
    let ensemble = Some(NewEnsemble { method: Method::Stacking, min_members: None });
    train(client, &edited!(request("team", &["ridge", "decision_tree", "lasso"]), ensemble = ensemble)).await;
    let (expected, _) =
        client.download_ensemble_results("team", "houses", "text/csv", &Default::default()).await.unwrap();
    let expected = expected.collect().await.unwrap().to_bytes();
    let quality = client.evaluate_ensemble("team").await.unwrap().quality.unwrap();
    client.register("price", &NewModelVersion::new("team")).await.unwrap();
    client.delete(RecordKind::Training, "team").await.unwrap();
    let model = client.model("price@1").await.unwrap();
    assert_eq!((model.kind.as_str(), model.metrics.unwrap()["r2"].as_f64()), ("ensemble", quality.get("r2")));
    assert_eq!(predict(client, "price@1").await, expected);
    assert_eq!(batch_predict(client, "price@1").await, expected);
}

#[tokio::test]
async fn model_files_of_several_chunks_are_registered_and_other_bytes_are_not() {
    let cluster = cluster(1, 2);
    let client = &cluster.client;
    let table = crate::common::noise_table("price");
    let rows = String::from_iter(table.split_inclusive('\n').take(2));
    crate::common::upload_whole(client, "houses", table.into()).await;
    train(client, &request("forest", &["extra_trees"])).await;
    let bytes = client.download("forest", "native").await.unwrap();
    assert!(bytes.len() > 4 << 20, "{} bytes", bytes.len());

    let new = NewModelVersion::default();
    client.register_file("m", &new, stream::iter([Ok(bytes.clone())])).await.unwrap();
    client.put_file("m.dml", bytes.clone(), None).await.unwrap();
    client.register("m", &NewModelVersion::new("file:m.dml")).await.unwrap();
    client.register("m", &NewModelVersion::new("m@2")).await.unwrap();
    let versions = client.model_versions("m", &NameQuery::default()).await.unwrap().items;
    let sources: Vec<_> = versions.iter().map(|version| version.lineage.source.as_deref()).collect();
    assert_eq!(sources, [Some("m@2"), Some("file:m.dml@1"), None]);
    assert!(client.download("m@3", "native").await.unwrap() == bytes);
    let expected = client.predict_csv("forest", rows.clone().into()).await.unwrap();
    upload(client, "houses", rows.into()).await;
    assert_eq!(batch_predict(client, "m@1").await, expected);

    for bad in [Bytes::new(), "x,y\n".into(), bytes.slice(1..), bytes.slice(..bytes.len() - 1)] {
        assert_eq!(
            refusal(client.register_file("m", &new, stream::iter([Ok(bad)])).await),
            (422, "bad-model".into())
        );
    }
    assert_eq!(client.registered_model("m").await.unwrap().latest.version, 3);
    assert_eq!(client.datasets(&Paging::default()).await.unwrap().items.len(), 2);
}

#[tokio::test]
async fn a_reused_training_name_keeps_its_last_finished_model() {
    let cluster = with_houses().await;
    let client = &cluster.client;
    // No worker has this label, so these trainings stay queued.
    let queue = async |name, algorithm| {
        let mut request = request(name, &[algorithm]);
        request.options.requires.labels.push("absent".into());
        client.create_training(&request).await.unwrap()
    };
    queue("new", "elastic_net").await;
    assert_eq!(refusal(client.model("new").await), (409, "no-model-yet".into()));
    assert_eq!(
        refusal(client.register("m", &NewModelVersion::new("new")).await),
        (409, "no-model-yet".into())
    );
    client.cancel("new").await.unwrap();
    let error = client.model("new").await.unwrap_err().to_string();
    assert!(error.contains("has ended without a model"), "{error}");

    train(client, &request("prod", &["linear"])).await;
    train(client, &request("prod", &["ridge"])).await;
    train(client, &request("production", &["decision_tree"])).await;
    let expected = predict(client, "prod").await;
    let retraining = queue("prod", "lasso").await;
    assert_eq!(client.get_training("prod").await.unwrap().id, retraining.id);
    assert_eq!(
        (client.model("prod").await.unwrap().kind, predict(client, "prod").await),
        ("ridge".into(), expected.clone())
    );
    let register = async || refusal(client.register("m", &NewModelVersion::new("prod")).await);
    assert_eq!(register().await, (409, "no-model-yet".into()));
    client.cancel("prod").await.unwrap();
    assert_eq!(register().await, (409, "no-model-yet".into()));
    assert_eq!(predict(client, "prod").await, expected);
    train(client, &request("prod", &["random_forest"])).await;
    assert_eq!(client.model("prod").await.unwrap().kind, "random_forest");
}

#[tokio::test]
async fn an_imported_file_is_an_ordinary_model() {
    let booster = Bytes::from(include_str!("../../dml-compute/src/import/fixtures/mlflow/model.lgb"));
    let rows = include_str!("../../dml-compute/src/import/fixtures/rows.csv");
    let cluster = cluster(1, 1);
    let client = &cluster.client;
    upload(client, "houses", rows.into()).await;
    let file = || stream::iter([Ok(booster.clone())]);
    let bare = client.register_file("m", &NewModelVersion::default(), file()).await.unwrap();
    assert!(bare.notes.iter().any(|note| note.code == "numbered-classes"));

    client.upload_file("booster", file(), None).await.unwrap();
    let mut new = NewModelVersion::new("file:booster");
    let spec = r#"{"target": "churn", "labels": ["no", "yes"], "columns": ["age years", "plan"]}"#;
    new.spec = serde_json::from_str(spec).unwrap();
    new.reference = Some("houses".into());
    client.register("m", &new).await.unwrap();
    assert_eq!(client.model_version("m", "2").await.unwrap().lineage.kind, "lightgbm");
    let online = client.predict_csv("m@2", rows.into()).await.unwrap();
    let labels: Vec<_> =
        str::from_utf8(&online).unwrap().lines().filter_map(|line| line.split(',').next()).collect();
    assert_eq!(labels, ["prediction", "no", "yes", "yes", "yes", "no"]);
    assert_eq!(batch_predict(client, "m@2").await, online);
    assert_eq!(client.evaluate("m@2", "houses").await.unwrap().0.rows, 5);
    assert_eq!(refusal(client.download("m@2", "onnx").await), (422, "not-exportable".into()));

    upload(client, "extremes", "age years,plan\n1.5,10\ninf,10\n".into()).await;
    let stored = client.create_prediction(&PredictionRequest::new("m@1", "extremes")).await.unwrap();
    assert!(stored.inputs.notes.iter().any(|note| note.code == "infinite"));

    new.reference = Some("absent".into());
    assert_eq!(refusal(client.register_file("m", &new, file()).await).0, 404);
}
