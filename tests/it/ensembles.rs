//! Ensembles: distributed fitting, loss of members, and the reported quality.

use axum::body::{Body, Bytes};
use dml::{
    Db, Peer, Registry, Worker,
    compute::{Engine, table},
    core::{Digest, rng},
    net::{link::Link, worker::Options},
    store::Store,
    view::{NewFit, Paging, RowsToPredict},
};
use http_body_util::BodyExt;
use hyper::Request;
use serde_json::{Value, json};

use crate::common::{TestCluster, cluster, penguins, upload, upload_whole};

const HOUSE: &str = "data/house_pricing/other/one_prediction_house_pricing_test.json";

struct EnsembleResponse {
    status: u16,
    degraded: Option<String>,
    json: Value,
}

impl EnsembleResponse {
    fn code(&self) -> (u16, &str) {
        (self.status, self.json["code"].as_str().unwrap_or_default())
    }

    fn members(&self) -> Vec<&str> {
        self.json["members"].as_array().unwrap().iter().map(|m| m["name"].as_str().unwrap()).collect()
    }
}

async fn send(api: &Peer, path: &str, body: impl Into<Body>) -> EnsembleResponse {
    send_as("application/json", api, path, body).await
}

async fn send_as(kind: &str, api: &Peer, path: &str, body: impl Into<Body>) -> EnsembleResponse {
    let request = Request::post(format!("/v1/ml-distributed/{path}")).header("content-type", kind);
    let response = api.call(request.body(body.into()).unwrap()).await.unwrap();
    let degraded = response.headers().get("dml-degraded").map(|value| value.to_str().unwrap().to_string());
    let status = response.status().as_u16();
    let bytes: Bytes = response.into_body().collect().await.unwrap().to_bytes();
    EnsembleResponse { status, degraded, json: serde_json::from_slice(&bytes).unwrap() }
}

async fn post(api: &Peer, path: &str, body: &Value) -> EnsembleResponse {
    send(api, path, body.to_string()).await
}

/// Returns the API of a new worker that has an empty cache and claims no work.
fn fresh_worker(db: &Db) -> Peer {
    let link = Link::new([Peer::router(db.router())]);
    let worker = Worker::new(link, Engine::new(Registry::default()), Options::default());
    Peer::router(worker.router())
}

fn rows(row: &Value) -> RowsToPredict {
    RowsToPredict { rows: vec![row.as_object().unwrap().clone()] }
}

/// Returns whether a metric lies within its reported confidence interval.
fn is_within_interval(quality: &Value, metric: &str) -> bool {
    let value = quality[metric].as_f64().unwrap();
    let interval = &quality["interval"][metric];
    interval[0].as_f64().unwrap() <= value && value <= interval[1].as_f64().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn fit_without_a_body_trains_on_the_houses_dataset() {
    let cluster = cluster(3, 1);
    let house = std::fs::read_to_string(HOUSE).unwrap();
    for path in ["evaluate", "predict", "predict?name=other"] {
        assert_eq!(send(&cluster.api, path, house.clone()).await.code(), (409, "not-fitted"), "{path}");
    }
    let fitted = send(&cluster.api, "fit", "").await;
    assert_eq!((fitted.status, &fitted.degraded), (200, &None), "{}", fitted.json);
    assert_eq!(fitted.members(), ["ridge", "decision_tree", "knn_regressor", "linear_svr", "elastic_net"]);
    assert_eq!((&fitted.json["members_used"], &fitted.json["members_total"]), (&json!(5), &json!(5)));
    assert_eq!((&fitted.json["errors"], &fitted.json["name"]), (&json!([]), &json!("ml-distributed")));
    assert!(is_within_interval(&fitted.json["quality"], "rmse"));
    let again = send(&cluster.api, "fit", "{}").await;
    assert_eq!(again.json, fitted.json, "the same request is the same training");
    let names = cluster.client.datasets(&Paging::newest(10)).await.unwrap().items;
    assert_eq!(names.iter().map(|table| table.name.as_deref()).collect::<Vec<_>>(), [Some("houses")]);

    let evaluated = send(&fresh_worker(&cluster.db), "evaluate", "").await;
    assert_eq!(evaluated.json, fitted.json, "every worker reports the same evaluation");
    let predicted = send(&cluster.api, "predict", house.clone()).await;
    let price = predicted.json["predictions"][0]["prediction"].as_f64().unwrap();
    assert!((30_000.0..90_000.0).contains(&price), "{price}");
    assert_eq!(predicted.json["quality"], fitted.json["quality"]);
    let row: Value = serde_json::from_str(&house).unwrap();
    for body in [json!([row]), json!({ "rows": [row] })] {
        assert_eq!(post(&cluster.api, "predict", &body).await.json, predicted.json);
    }
    // The Rust client returns the same results.
    let known = cluster.client.evaluate_ensemble("ml-distributed").await.unwrap();
    assert_eq!(serde_json::to_value(&known).unwrap(), fitted.json);
    let by_id = cluster.client.predict_ensemble(&known.training.to_string(), &rows(&row)).await.unwrap();
    assert_eq!(serde_json::to_value(&by_id.predictions).unwrap(), predicted.json["predictions"]);
    let small = NewFit { members: Some(2), name: Some("small".into()), ..NewFit::default() };
    assert_eq!(cluster.client.fit_ensemble(&small).await.unwrap().members_used, 2);
    let view = cluster.client.get_training("ml-distributed").await.unwrap();
    let page = Request::get(format!("/trainings/{}", view.id)).body(Body::empty()).unwrap();
    let page = cluster.api.call(page).await.unwrap().into_body().collect().await.unwrap().to_bytes();
    for text in ["averaging ensemble", "Ensemble of <strong>5 of 5</strong> models: rmse"] {
        assert!(String::from_utf8_lossy(&page).contains(text), "the console does not show {text}");
    }
    assert_eq!(
        serde_json::to_value(view.ensemble).unwrap(),
        json!({"method": "averaging", "min_members": 1})
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn default_fit_does_not_take_over_the_name_houses() {
    let cluster = cluster(1, 2);
    let mine = upload(&cluster.client, "houses", b"a,b\n1,2\n".to_vec()).await;
    assert_eq!(send(&cluster.api, "fit", "").await.status, 200);
    assert_eq!(cluster.client.dataset("houses").await.unwrap().id, mine.id);
}

/// Generates a CSV table whose target is a noisy function of three columns. Also returns the targets.
fn table(seed: u64, rows: u64) -> (String, Vec<f64>) {
    let mut csv = String::from("a,b,c,y\n");
    let mut truth = Vec::new();
    for row in 0..rows {
        let [a, b, c, noise] = [0, 1, 2, 3].map(|at| rng::uniform(seed, row * 4 + at));
        let y = 4.0 * a + 3.0 * (6.0 * b).sin() + c * c + 2.0 * (noise - 0.5);
        csv += &format!("{a:.4},{b:.4},{c:.4},{y:.4}\n");
        truth.push(y);
    }
    (csv, truth)
}

/// Converts a CSV table to JSON rows without the target.
fn feature_rows(csv: &str) -> Value {
    let row = |line: &str| {
        let cells: Vec<f64> = line.split(',').map(|cell| cell.parse().unwrap()).collect();
        json!({ "a": cells[0], "b": cells[1], "c": cells[2] })
    };
    csv.lines().skip(1).map(row).collect()
}

fn predictions(response: &Value) -> Vec<f64> {
    let rows = response["predictions"].as_array().unwrap();
    rows.iter().map(|row| row["prediction"].as_f64().unwrap()).collect()
}

/// Returns the digest of each member's model file, in member order.
async fn member_digests(cluster: &TestCluster, fitted: &EnsembleResponse) -> Vec<Digest> {
    let training = cluster.client.get_training(fitted.json["training"].as_str().unwrap()).await.unwrap();
    let of = |name: &str| training.models.iter().find(|model| model.name == name).unwrap().digest.unwrap();
    fitted.members().into_iter().map(of).collect()
}

fn remove_blob(cluster: &TestCluster, digest: Digest) -> Vec<u8> {
    let bytes = cluster.store.blob(digest).unwrap().expect("the blob exists");
    assert!(cluster.store.remove_blob(digest, std::time::Duration::ZERO).unwrap());
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ensemble_predicts_after_losing_up_to_four_of_five_members() {
    let cluster = cluster(2, 1);
    upload_whole(&cluster.client, "t", table(7, 2000).0.into_bytes()).await;
    let rows = feature_rows(&table(8, 50).0);
    let fit_request = json!({"dataset": "t", "target": "y", "holdout": 0.4, "name": "five"});
    let fitted = post(&cluster.api, "fit", &fit_request).await;
    assert_eq!((fitted.status, fitted.members().len()), (200, 5), "{}", fitted.json);
    let careful = json!({"dataset": "t", "target": "y", "holdout": 0.4, "name": "careful", "min_members": 3});
    assert_eq!(post(&cluster.api, "fit", &careful).await.json["min_members"], 3);
    // Collect each member's own predictions.
    let mut alone = Vec::new();
    for member in fitted.json["members"].as_array().unwrap() {
        let path = format!("/v1/models/{}/predict", member["model"].as_str().unwrap());
        let request = Request::post(path).header("content-type", "application/json");
        let response =
            cluster.api.call(request.body(json!({ "rows": rows }).to_string().into()).unwrap()).await;
        let bytes = response.unwrap().into_body().collect().await.unwrap().to_bytes();
        alone.push(predictions(&serde_json::from_slice(&bytes).unwrap()));
    }
    let all = fitted.members();
    let digests = member_digests(&cluster, &fitted).await;
    let mut kept = Vec::new();
    let mut seen = vec![fitted.json["quality"]["rmse"].clone()];
    for (lost, member) in [3, 0, 4, 1].into_iter().enumerate() {
        kept.push(remove_blob(&cluster, digests[member]));
        let gone = &[3, 0, 4, 1][..=lost];
        let left: Vec<usize> = (0..5).filter(|index| !gone.contains(index)).collect();
        let api = fresh_worker(&cluster.db);
        let response = post(&api, "predict?name=five", &rows).await;
        assert_eq!((response.status, response.degraded), (200, Some(format!("{}/5", left.len()))));
        let view = &response.json;
        assert_eq!((&view["members_used"], &view["members_total"]), (&json!(left.len()), &json!(5)));
        let names: Vec<&str> = left.iter().map(|index| all[*index]).collect();
        assert_eq!(view["members"].as_array().unwrap().iter().map(|m| &m["name"]).collect::<Vec<_>>(), names);
        let mut named: Vec<&str> = view["errors"]
            .as_array()
            .unwrap()
            .iter()
            .map(|error| error["member"].as_str().unwrap())
            .collect();
        named.sort_unstable();
        let mut wanted: Vec<&str> = gone.iter().map(|index| all[*index]).collect();
        wanted.sort_unstable();
        assert_eq!(named, wanted);
        assert_eq!(view["errors"][0]["step"], "load");
        // The prediction is the mean of exactly the remaining members.
        let combined = predictions(view);
        for (row, prediction) in combined.iter().enumerate() {
            let mean = left.iter().map(|index| alone[*index][row]).sum::<f64>() / left.len() as f64;
            assert!((prediction - mean).abs() < 1e-9, "row {row}: {prediction}, {mean}");
        }
        assert!(is_within_interval(&view["quality"], "rmse"));
        assert!(!seen.contains(&view["quality"]["rmse"]), "each subset has its own quality");
        seen.push(view["quality"]["rmse"].clone());
        let evaluated = send(&api, "evaluate?name=five", "").await;
        assert_eq!((evaluated.status, &evaluated.json["quality"]), (200, &view["quality"]));
        assert_eq!(evaluated.json["errors"], view["errors"]);
        let strict = post(&api, "evaluate?name=careful", &json!({})).await;
        if left.len() >= 3 {
            assert_eq!(strict.status, 200);
        } else {
            assert_eq!(strict.code(), (503, "too-few-members"));
            assert!(strict.json["detail"].as_str().unwrap().contains(all[3]), "{}", strict.json);
        }
    }
    remove_blob(&cluster, digests[2]);
    let none = fresh_worker(&cluster.db);
    assert_eq!(post(&none, "predict?name=five", &rows).await.code(), (503, "too-few-members"));
    // A worker retries missing members and uses them as soon as they are available.
    cluster.store.put_blob(digests[3], &kept[0]).unwrap();
    let start = std::time::Instant::now();
    let back = loop {
        let response = post(&none, "predict?name=five", &rows).await;
        if response.status == 200 {
            break response;
        }
        assert!(start.elapsed().as_secs() < 20, "{}", response.json);
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    };
    assert_eq!((back.members(), back.degraded.as_deref()), (vec![all[3]], Some("1/5")));
}

#[tokio::test(flavor = "multi_thread")]
async fn quality_is_unknown_without_the_dataset() {
    let cluster = cluster(1, 2);
    upload(&cluster.client, "t", table(1, 300).0.into_bytes()).await;
    let fit_request = json!({"dataset": "t", "target": "y", "method": "stacking"});
    let fitted = post(&cluster.api, "fit", &fit_request).await;
    assert_eq!(fitted.status, 200, "{}", fitted.json);
    let dataset: Digest = fitted.json["dataset"].as_str().unwrap().parse().unwrap();
    for (key, bytes) in cluster.store.records().unwrap() {
        if key != dataset {
            continue;
        }
        let record = dml::core::Record::from_bytes(&bytes).unwrap();
        let table = record.dataset().expect("the record is a dataset");
        table.chunks.iter().for_each(|chunk| drop(remove_blob(&cluster, chunk.digest)));
    }
    let response =
        post(&fresh_worker(&cluster.db), "predict", &json!([{"a": 0.5, "b": 0.5, "c": 0.5}])).await;
    assert_eq!((response.status, response.degraded), (200, None), "all members predict");
    assert_eq!(response.json["quality"], Value::Null);
    let error = &response.json["errors"][0];
    assert_eq!((&error["step"], &error["member"]), (&json!("evaluate"), &Value::Null));
    assert!(error["why"].as_str().unwrap().contains("weighted equally"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_method_reports_quality_and_all_workers_agree() {
    let cluster = cluster(2, 2);
    upload(&cluster.client, "penguins", penguins()).await;
    upload(&cluster.client, "t", table(3, 600).0.into_bytes()).await;
    let bird = json!([{"island": "Biscoe", "bill_length_mm": 50, "flipper_length_mm": 225, "sex": "male"}]);
    let number = json!({"a": 0.2, "b": 0.1, "c": 0.9});
    let mut results = Vec::new();
    for method in ["averaging", "voting", "stacking", "bagging"] {
        for (dataset, target, metric, row) in
            [("penguins", "species", "accuracy", &bird), ("t", "y", "rmse", &number)]
        {
            let name = format!("{dataset}-{method}");
            let fit_request =
                json!({"dataset": dataset, "target": target, "method": method, "name": name, "seed": 4});
            let fitted = post(&cluster.api, "fit", &fit_request).await;
            assert_eq!((fitted.status, &fitted.degraded), (200, &None), "{}", fitted.json);
            assert!(is_within_interval(&fitted.json["quality"], metric), "{}", fitted.json);
            let weights = fitted.json["members"].as_array().unwrap().iter();
            let weights: Vec<f64> = weights.map(|member| member["weight"].as_f64().unwrap()).collect();
            assert!((weights.iter().sum::<f64>() - 1.0).abs() < 1e-9, "{weights:?}");
            assert_eq!(weights.iter().any(|weight| *weight != 0.2), method == "stacking", "{weights:?}");
            let path = format!("predict?name={name}");
            let here = post(&cluster.api, &path, row).await;
            let there = post(&fresh_worker(&cluster.db), &path, row).await;
            assert_eq!((here.status, &here.json), (200, &there.json), "{}", here.json);
            results.push(here.json["predictions"][0].clone());
        }
    }
    let species: Vec<&Value> =
        results.iter().filter(|prediction| prediction["prediction"].is_string()).collect();
    assert!(
        species.len() == 4 && species.iter().all(|prediction| prediction["prediction"] == "Gentoo"),
        "{species:?}"
    );
    let votes = species[1]["probability_Gentoo"].as_f64().unwrap() * 5.0;
    assert!((votes - votes.round()).abs() < 1e-9, "probabilities are fractions of five votes: {votes}");
    // Each member of a bagged ensemble trains on its own sample.
    let bagged = cluster.client.get_training("t-bagging").await.unwrap();
    let mut digests: Vec<Digest> = bagged.models.iter().map(|model| model.digest.unwrap()).collect();
    digests.sort_unstable();
    digests.dedup();
    assert_eq!((digests.len(), bagged.models[0].kind.as_str()), (5, "decision_tree"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_fails_to_fit_is_left_out() {
    let cluster = cluster(1, 2);
    // A GLM with a log link cannot fit negative targets.
    upload(&cluster.client, "t", table(5, 400).0.replace("y\n", "y\n0.1,0.1,0.1,-5\n").into_bytes()).await;
    let fit_request = json!({"dataset": "t", "target": "y", "models": [{"kind": "ridge"}, {"kind": "glm"}, {"kind": "lasso"}]});
    let fitted = post(&cluster.api, "fit", &fit_request).await;
    assert_eq!((fitted.status, fitted.degraded.as_deref()), (200, Some("2/3")), "{}", fitted.json);
    assert_eq!(fitted.members(), ["ridge", "lasso"]);
    let mut strict = fit_request.clone();
    strict["min_members"] = json!(3);
    strict["name"] = json!("strict");
    for path in ["fit", "evaluate?name=strict"] {
        assert_eq!(
            post(&cluster.api, path, &strict).await.code(),
            (409, "too-few-members"),
            "the error is not retryable"
        );
    }
    let error = &fitted.json["errors"][0];
    assert_eq!((&error["member"], &error["step"]), (&json!("glm"), &json!("fit")));
    assert!(is_within_interval(&fitted.json["quality"], "rmse"));
}

#[tokio::test(flavor = "multi_thread")]
async fn numeric_arrow_columns_match_string_categories() {
    let cluster = cluster(1, 2);
    let rows = "250.10,1\n250.20,5\nV58,9\n".repeat(40);
    upload(&cluster.client, "codes", format!("code,y\n{rows}").into_bytes()).await;
    let models = json!([{"kind": "ridge"}, {"kind": "decision_tree"}]);
    let fit_request = json!({"dataset": "codes", "target": "y", "models": models, "name": "codes"});
    assert_eq!(post(&cluster.api, "fit", &fit_request).await.status, 200);
    let asked =
        table::encode(&table::read_rows(b"code\n250.10\n250.20\n", &table::Limits::default()).unwrap());
    let kind = "application/vnd.apache.arrow.stream";
    let predicted = send_as(kind, &cluster.api, "predict?name=codes", asked).await;
    let [first, second] = predictions(&predicted.json)[..] else { panic!("{}", predicted.json) };
    assert!((first - 1.0).abs() < 0.5 && (second - 5.0).abs() < 0.5, "{first} and {second}");
}

#[tokio::test(flavor = "multi_thread")]
async fn fit_respects_the_wait_timeout() {
    let cluster = cluster(0, 1);
    let response = send(&cluster.api, "fit?wait=300ms", "").await;
    assert_eq!(response.code(), (503, "too-few-members"), "{}", response.json);
    assert_eq!(send(&cluster.api, "evaluate", "").await.code(), (409, "not-fitted"));
    cluster.work();
    let fitted = send(&cluster.api, "fit", "").await;
    assert_eq!((fitted.status, fitted.members().len()), (200, 5), "the pending training is resumed");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_ensemble_requests_are_rejected() {
    let cluster = cluster(1, 2);
    upload(&cluster.client, "t", table(1, 100).0.into_bytes()).await;
    let with = |more: Value| {
        let mut fit_request = json!({"dataset": "t", "target": "y"});
        fit_request.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        fit_request
    };
    let ridge = json!({"kind": "ridge"});
    for (status, code, fit_request) in [
        (422, "bad-ensemble", json!({"dataset": "t"})),
        (404, "not-found", json!({"dataset": "nowhere", "target": "y"})),
        (422, "target-missing", json!({"dataset": "t", "target": "z"})),
        (422, "bad-field", with(json!({"membres": 3}))),
        (422, "bad-field", with(json!({"method": "boosting"}))),
        (422, "bad-ensemble", with(json!({"models": [ridge]}))),
        (422, "bad-ensemble", with(json!({"members": 1}))),
        (422, "bad-ensemble", with(json!({"members": 101, "method": "bagging"}))),
        (422, "bad-ensemble", with(json!({"min_members": 6}))),
        (422, "bad-ensemble", with(json!({"min_members": 0}))),
        (422, "bad-holdout", with(json!({"holdout": 2}))),
        (422, "model-twice", with(json!({"models": [ridge, ridge]}))),
        (422, "kind-unknown", with(json!({"models": [ridge, {"kind": "perceptron"}]}))),
        (400, "bad-name", with(json!({"name": "a/b"}))),
        (400, "bad-json", json!("{")),
    ] {
        let body = if fit_request == json!("{") { "{".into() } else { fit_request.to_string() };
        assert_eq!(send(&cluster.api, "fit", body).await.code(), (status, code), "{fit_request}");
    }
    let folds =
        json!({"dataset": "t", "target": "y", "validation": {"folds": 3}, "ensemble": {"method": "voting"}});
    let request = Request::post("/v1/trainings").header("content-type", "application/json");
    let response = cluster.api.call(request.body(folds.to_string().into()).unwrap()).await.unwrap();
    assert_eq!(response.status(), 422, "cross-validation leaves no held-out rows");

    let plain = crate::common::fast_training("t", "y");
    let view = cluster.client.create_training(&plain).await.unwrap();
    cluster.client.watch_training(&view.id.to_string(), |_| ()).await.unwrap();
    assert_eq!(send(&cluster.api, "evaluate?name=t-y", "").await.code(), (409, "not-an-ensemble"));
    assert_eq!(send(&cluster.api, "fit", with(json!({"members": 2})).to_string()).await.status, 200);
    for (code, body) in [
        ((400, "bad-json"), "{"),
        ((422, "bad-field"), "7"),
        ((422, "bad-field"), "[7]"),
        ((422, "unknown-column"), "{\"d\": 1}"),
        ((422, "wrong-type"), "{\"a\": \"many\"}"),
        ((200, ""), "[]"),
    ] {
        assert_eq!(send(&cluster.api, "predict", body).await.code(), code, "{body}");
    }
    assert_eq!(send(&cluster.api, "predict?nom=x", "[]").await.code(), (400, "bad-query"));
}

/// Checks the coverage of the reported interval on new data, with four members down to one. A 95% interval
/// should cover about 19 of 20 tables, or slightly fewer because the error measured on new rows also varies.
#[tokio::test(flavor = "multi_thread")]
async fn reported_intervals_cover_the_error_of_degraded_ensembles() {
    const TABLES: u64 = 100;
    let cluster = cluster(2, 1);
    let mut covered = [0; 4];
    for seed in 0..TABLES {
        let rows = table(seed, 800).0;
        let (fresh, truth) = table(1000 + seed, 2000);
        upload_whole(&cluster.client, &format!("t{seed}"), rows.into_bytes()).await;
        let fit_request = json!({"dataset": format!("t{seed}"), "target": "y", "holdout": 0.4});
        let fitted = post(&cluster.api, "fit", &fit_request).await;
        for (blob, covered) in member_digests(&cluster, &fitted).await.into_iter().zip(&mut covered) {
            remove_blob(&cluster, blob);
            let response =
                send_as("text/csv", &fresh_worker(&cluster.db), "predict", fresh.clone()).await.json;
            let each = predictions(&response).into_iter().zip(&truth);
            let square: f64 =
                each.map(|(prediction, truth)| (prediction - truth) * (prediction - truth)).sum();
            let rmse = (square / truth.len() as f64).sqrt();
            let interval = &response["quality"]["interval"]["rmse"];
            let low = interval[0].as_f64().unwrap();
            let high = interval[1].as_f64().unwrap();
            *covered += u32::from(low <= rmse && rmse <= high);
        }
    }
    assert!(covered.iter().all(|covered| (85..=100).contains(covered)), "{covered:?} of {TABLES}");
}
