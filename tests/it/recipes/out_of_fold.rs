//! Out-of-fold predictions, whose pooled metrics are computed here and compared with the reported ones.

use dml::{
    core::rng,
    view::{DownloadOptions, Note, TrainingView},
};
use serde_json::{Value, json};

use super::{models, submit, train};
use crate::{
    common::{TestCluster, cluster, upload},
    console::Browser,
    files::call,
};

/// Enough rows for a race.
const ROWS: u64 = 660;

/// Starts a cluster with the table `loans`. Every 20th row has no targets, and every 7th no weight.
pub(super) async fn with_table(workers: usize) -> TestCluster {
    let mut csv = "id,a,b,weight,day,amount,bad,grade\n".to_string();
    for row in 0..ROWS {
        let [a, b, noise] = [1, 2, 3].map(|seed| rng::uniform(seed, row));
        let amount = 2.0 * a + f64::from(b > 0.5) + noise;
        let bad = if amount > 2.6 { "yes" } else { "no" };
        let grade = ["low", "mid", "top"][usize::from(amount > 2.0) + usize::from(amount > 3.0)];
        let targets = if row % 20 == 19 { ",,".into() } else { format!("{amount:.4},{bad},{grade}") };
        csv += &format!("{row},{a:.4},{b:.4},{},{},{targets}\n", row % 7, row / 10);
    }
    let cluster = cluster(workers, 1);
    upload(&cluster.client, "loans", csv.into_bytes()).await;
    cluster
}

async fn download(cluster: &TestCluster, name: &str, target: &str) -> (Vec<Value>, Vec<Note>) {
    let options =
        DownloadOptions { keep: ["id", "weight", target].map(String::from).into(), ..Default::default() };
    let (body, notes) =
        cluster.client.download_training_predictions(name, "application/json", &options).await.unwrap();
    let rows: Vec<Value> =
        serde_json::from_slice(&axum::body::to_bytes(body, usize::MAX).await.unwrap()).unwrap();
    assert!(rows.iter().map(|row| row["id"].as_u64().unwrap()).eq(0..ROWS));
    (rows, notes)
}

/// Checks that `metrics` are those of the rows that have a fold.
fn assert_pooled(rows: &[Value], training: &TrainingView, metrics: &Value) {
    let target = training.target.as_str();
    let (validated, others): (Vec<&Value>, Vec<&Value>) = rows.iter().partition(|row| row["fold"].is_u64());
    assert!(others.len() as u64 >= ROWS / 20 && others.iter().all(|row| row["prediction"].is_null()));
    assert_eq!(metrics["rows"], validated.len());
    let weight = |row: &Value| if training.weight.is_some() { row["weight"].as_f64().unwrap() } else { 1.0 };
    let total: f64 = validated.iter().map(|row| weight(row)).sum();
    let mean = |value: &dyn Fn(&Value) -> f64| {
        validated.iter().map(|row| weight(row) * value(row)).sum::<f64>() / total
    };
    let number = |row: &Value, column: &str| row[column].as_f64().unwrap();
    let expected = if target == "amount" {
        let error = |row: &Value| number(row, "prediction") - number(row, target);
        [("rmse", mean(&|row| error(row).powi(2)).sqrt()), ("mae", mean(&|row| error(row).abs()))]
    } else {
        let probability =
            |row: &Value| number(row, &format!("probability_{}", row[target].as_str().unwrap()));
        let accuracy = mean(&|row| f64::from(row["prediction"] == row[target]));
        [("log_loss", mean(&|row| -probability(row).ln())), ("accuracy", accuracy)]
    };
    for (name, value) in expected {
        assert!((number(metrics, name) - value).abs() < 1e-5, "{name} is {value}, but {metrics} is reported");
    }
}

#[tokio::test]
async fn pooled_predictions_give_the_reported_scores() {
    let cluster = with_table(1).await;
    let [ridge, logistic] = ["ridge", "logistic"].map(|kind| models(&[kind]));
    let folds = json!({"folds": 3});
    let holdout = json!({"holdout": 0.3});
    for mut request in [
        json!({"target": "amount", "models": ridge, "validation": holdout}),
        json!({"target": "amount", "models": ridge, "validation": folds, "weight": "weight"}),
        json!({"target": "amount", "models": ridge, "validation": folds, "time": "day"}),
        json!({"target": "amount", "models": ridge, "fold_column": "weight"}),
        json!({"target": "bad", "models": logistic, "validation": holdout, "threshold": 0.2}),
        json!({"target": "bad", "models": logistic, "validation": holdout, "threshold": "f1"}),
        json!({"target": "bad", "models": logistic, "validation": folds, "threshold": "f1", "weight": "weight"}),
        json!({"target": "grade", "models": logistic, "validation": folds, "metric": "balanced_accuracy"}),
        json!({"target": "amount", "budget": 0.01, "validation": holdout, "weight": "weight"}),
        json!({"target": "bad", "budget": 0.01, "validation": folds, "threshold": "f1"}),
        json!({"target": "grade", "budget": 0.01, "validation": holdout}),
    ] {
        request["features"] = json!(["a", "b"]);
        let training = train(&cluster, request.clone()).await;
        assert_eq!(training.models[0].name == "ensemble", request["models"].is_null());
        let (rows, notes) = download(&cluster, &training.id.to_string(), &training.target).await;
        assert!(notes.is_empty(), "{request}: {notes:?}");
        assert_pooled(&rows, &training, training.models[0].metrics.as_ref().unwrap());
        if request["fold_column"].is_string() {
            assert!(rows.iter().all(|row| row["fold"].is_null() || row["fold"] == row["weight"]));
        }
    }
}

#[tokio::test]
async fn any_model_and_an_ensemble_of_members_can_be_named() {
    let cluster = with_table(1).await;
    let request = json!({
        "target": "amount", "features": ["a", "b"], "models": models(&["ridge", "decision_tree"]), "name": "pair",
        "ensemble": {"method": "averaging"},
    });
    let training = train(&cluster, request).await;
    let other = &training.models[1];
    let (rows, _) = download(&cluster, &format!("pair/{}", other.name), "amount").await;
    assert_pooled(&rows, &training, other.metrics.as_ref().unwrap());
    let (rows, notes) = download(&cluster, "pair", "amount").await;
    assert!(notes.is_empty(), "{notes:?}");
    assert_pooled(&rows, &training, &json!(cluster.client.evaluate_ensemble("pair").await.unwrap().quality));

    let path = format!("v1/trainings/{}/predictions?escape=formulas", training.id);
    assert!(Browser(cluster.api.clone()).get("/trainings/pair").await.text.contains(&path));
    let csv = call(&cluster.api, "GET", &format!("/{path}"), &[], "").await;
    assert!(csv.body().starts_with(b"fold,prediction\n"), "{csv:?}");
}

#[tokio::test]
async fn an_unfinished_training_has_no_predictions() {
    let cluster = with_table(0).await;
    submit(&cluster.api, "trainings", json!({"name": "waiting"})).await;
    assert_eq!(call(&cluster.api, "GET", "/v1/trainings/waiting/predictions", &[], "").await.status(), 409);
}
