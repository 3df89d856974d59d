//! Retyping a column, rerunning a training, moving the threshold and partial dependence.

use dml::{
    Client,
    core::{ColumnType, RecordKind},
    net::protocol::routes::escape,
    view::{DependenceQuery, RetypeRequest, TrainingView, report},
};
use serde_json::{Value, json};

use crate::{
    common::{cluster, penguins, upload_whole},
    console::{Browser, Page, link},
    console_names::{assert_shows, submit},
};

async fn create(client: &Client, dataset: &str, target: &str, mut request: Value) -> TrainingView {
    request["dataset"] = json!(dataset);
    request["target"] = json!(target);
    client.create_training(&serde_json::from_value(request).unwrap()).await.unwrap()
}

/// Trains one model, and returns its ID.
pub(crate) async fn train(client: &Client, dataset: &str, target: &str, kind: &str) -> String {
    let id = create(client, dataset, target, json!({"models": [{"kind": kind}]})).await.id;
    client.watch_training(&id.to_string(), |_| ()).await.unwrap().best.unwrap().to_string()
}

/// Returns what a browser sends for the untouched training form.
pub(crate) fn form_data(page: &Page) -> String {
    let mut fields = Vec::new();
    let mut name = "";
    for element in page.text.split_once("class=\"training-form\"").unwrap().1.split('<') {
        let (tag, text) = element.split_once('>').unwrap();
        let attribute = |name: &str| tag.split_once(&format!(" {name}=\""))?.1.split('"').next();
        name = attribute("name").unwrap_or(name);
        let is_choice = matches!(attribute("type"), Some("checkbox" | "radio"));
        let value = match tag.split(' ').next().unwrap() {
            "input" if !is_choice || tag.ends_with(" checked") => attribute("value"),
            "option" if tag.ends_with(" selected") => attribute("value"),
            "textarea" => Some(text),
            _ => None,
        };
        fields.extend(
            value.map(|value| format!("{}={}", escape(name), escape(&value.replace("&quot;", "\"")))),
        );
    }
    fields.join("&")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retyped_copy_keeps_the_other_columns_and_their_formats() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    let table = "store;price;size\n7;1,125;2,5\n12;30,5;ask\n7;4,25;1.250\n";
    let original = upload_whole(client, "shop", table.into()).await.id;
    let browser = Browser(parts.api.clone());
    let page = submit(&browser, "/datasets/shop/retype", "column=store&type=category&name=coded").await;
    assert_shows(&page, &["<h1>coded</h1>", "spelled differently"]);
    let refused = browser.post("/datasets/coded/retype", "column=size&type=float").await;
    assert_shows(&refused, &["wrong-type", "row 2"]);
    submit(&browser, "/datasets/coded/retype", "column=size&type=float&missing=ask&name=clean").await;
    let expected = json!([
        {"store": "7", "price": 1.125, "size": 2.5},
        {"store": "12", "price": 30.5, "size": null},
        {"store": "7", "price": 4.25, "size": 1250.0},
    ]);
    assert_eq!(json!(client.rows("clean", 0, 9).await.unwrap().rows), expected);
    let formats = client.dataset("clean").await.unwrap().formats;
    assert!(formats.column("price").has_decimal_comma() && formats.column("size").has_decimal_comma());
    assert_eq!(formats.missing, ["ask"]);

    for (column, r#type) in [("price", "integer"), ("price", "money"), ("absent", "text")] {
        assert!(client.retype_column("shop", &RetypeRequest::new(column, r#type)).await.is_err(), "{column}");
    }
    client.retype_column("shop", &RetypeRequest::new("store", "integer")).await.unwrap();
    let after = client.dataset("shop").await.unwrap();
    assert_eq!((after.id, after.columns[0].r#type), (original, ColumnType::Integer));
    assert!(after.formats.column("price").has_decimal_comma());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rerun_form_repeats_a_training_until_it_is_edited() {
    let parts = cluster(0, 1);
    let client = &parts.client;
    let rows = Vec::from_iter((0..500).map(|n| format!("{},5;{};{};{}", n % 17, n % 7, 1 + n % 3, n % 2)));
    upload_whole(client, "t", format!("a;b;w;y\n{}\n", rows.join("\n")).into()).await;
    let browser = Browser(parts.api.clone());
    let models = json!([{"kind": "logistic", "params": {"C": 0.5}}, {"kind": "decision_tree"}]);
    for request in [
        json!({"effort": "best", "metric": "f1", "features": ["b"]}),
        json!({"budget": 0.1, "time": "a"}),
        json!({"models": models, "features": ["b", "a"], "validation": {"holdout": 0.3}}),
        json!({"models": models, "weight": "w", "threshold": 0.3, "positive": "0", "seed": 4}),
        json!({"models": models, "ensemble": {"method": "voting", "min_members": 2}, "formats": {"missing": ["-9"]}}),
    ] {
        let path = format!("/trainings/{}", create(client, "t", "y", request.clone()).await.id);
        let form = form_data(&browser.get(&format!("{path}/rerun")).await);
        assert_eq!(browser.post("/train", &form).await.location, path, "{request}: {form}");
    }

    let first = create(client, "t", "y", json!({})).await.id;
    assert!(client.get_training_request(&first.to_string()).await.unwrap().models.is_empty());
    let form = form_data(&browser.get(&format!("/trainings/{first}/rerun")).await);
    let edited = browser.post("/train", &form.replace("seed=0", "seed=9").replace("&feature=w", "")).await;
    let second = create(client, "t", "y", json!({"seed": 9, "features": ["a", "b"]})).await.id;
    assert_eq!(edited.location, format!("/trainings/{second}"));
    let comparison = browser.get(&format!("/compare?id={first}&id={second}")).await;
    assert_shows(
        &comparison,
        &[&format!(">t-y ({}, ", first.short()), &format!(">t-y ({}, ", second.short())],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_slider_shows_the_confusion_matrix_of_a_training_with_that_threshold() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    upload_whole(client, "penguins", penguins()).await;
    let id = train(client, "penguins", "sex", "gaussian_nb").await;
    let model = client.model(&id).await.unwrap();
    assert!(model.metrics.as_ref().unwrap().get("thresholds").is_none());
    let threshold = model.thresholds.as_ref().unwrap().points[22][0];
    let request = json!({"models": [{"kind": "gaussian_nb"}], "threshold": threshold});
    let moved = create(client, "penguins", "sex", request).await.id;
    let moved = client.watch_training(&moved.to_string(), |_| ()).await.unwrap();
    let confusion = report(moved.models[0].metrics.as_ref()).unwrap().confusion.unwrap();
    let mut counts = confusion.matrix.concat();
    if model.positive.as_ref() == confusion.labels.first() {
        counts.reverse();
    }
    let browser = Browser(parts.api.clone());
    assert_shows(&browser.get(&format!("/models/{id}")).await, &["data-cell=\"0\">0.500<"]);
    let page = browser.get(&format!("/models/{id}?cut=22")).await;
    for (cell, count) in (1..).zip(counts) {
        assert_shows(&page, &["data-cell=\"0\">0.200<", &format!("data-cell=\"{cell}\">{count}<")]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_dependence_recovers_an_additive_function() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    // The features are correlated, so the means of the rows that have a value would differ from these.
    let table = |rows: u32| {
        let row = |x: u32| {
            if x < 30 { format!("{x},plain,{}\n", 2 * x) } else { format!("{x},<b>,{}\n", 2 * x + 100) }
        };
        format!("x,grade,y\n{}", (0..rows).map(|n| row(n * 40 / rows)).collect::<String>())
    };
    upload_whole(client, "t", table(200).into()).await;
    let id = train(client, "t", "y", "linear").await;
    let mut query = DependenceQuery::default();
    let odd = (0..20).map(|n| f64::from(2 * n + 1));
    for (feature, expected) in [
        ("grade", vec![(json!("plain"), 39.0), (json!("<b>"), 139.0)]),
        ("x", odd.map(|x| (json!(x), 2.0 * x + 25.0)).collect()),
    ] {
        query.feature = Some(feature.into());
        let found = client.partial_dependence(&id, &query).await.unwrap().dependence;
        assert_eq!((found.rows, found.values.len()), (200, expected.len()));
        for (at, (value, mean)) in expected.into_iter().enumerate() {
            assert!(found.values[at] == value && (found.means[at][0] - mean).abs() < 0.01, "{found:?}");
        }
    }
    let browser = Browser(parts.api.clone());
    let path = link(&browser.get(&format!("/models/{id}")).await, &format!("models/{id}/dependence"));
    assert_shows(
        &browser.get(&format!("{path}?feature=grade")).await,
        &["&lt;b&gt;</td><td class=\"number\">139<"],
    );
    assert_shows(&browser.get(&format!("{path}?feature=y")).await, &["uses no feature"]);

    client.delete(RecordKind::Dataset, "t").await.unwrap();
    assert_eq!(browser.get(&path).await.status, 404);
    upload_whole(client, "sorted", table(5000).into()).await;
    query.dataset = Some("sorted".into());
    let sampled = client.partial_dependence(&id, &query).await.unwrap().dependence;
    let offset = sampled.means[0][0] - 2.0 * sampled.values[0].as_f64().unwrap();
    assert!((400..600).contains(&sampled.rows) && (offset - 25.0).abs() < 8.0, "{sampled:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_weighted_regression_shows_weighted_dependence_and_its_intervals() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    let rows = Vec::from_iter(
        (0..200).map(|n| format!("{},{},{},{}", n % 5, n % 2, 1 + n % 2 * 8, n % 5 + n % 2 * 100)),
    );
    upload_whole(client, "t", format!("x,z,w,y\n{}\n", rows.join("\n")).into()).await;
    let training = create(client, "t", "y", json!({"models": [{"kind": "linear"}], "weight": "w"})).await.id;
    let id = client.watch_training(&training.to_string(), |_| ()).await.unwrap().best.unwrap().to_string();
    let mut query = DependenceQuery::default();
    query.feature = Some("x".into());
    let found = client.partial_dependence(&id, &query).await.unwrap().dependence;
    // Nine tenths of the weight is on the rows in which `z` adds 100.
    assert!(found.weight.as_deref() == Some("w") && (found.means[0][0] - 90.0).abs() < 0.01, "{found:?}");

    let browser = Browser(parts.api.clone());
    let path =
        browser.post("/predictions", &format!("model={id}&dataset=t&name=p&interval=0.5")).await.location;
    client.prediction("p", 60).await.unwrap();
    assert_shows(&browser.get(&path).await, &[">Lower<", ">Upper<"]);
}
