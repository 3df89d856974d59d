//! The console's forms for a deployment's log, queries and outcomes, for applying a threshold, and for sorting predictions.

use std::time::Duration;

use dml::{
    Client,
    view::{DeploymentView, NewDeployment, NewModelVersion, PredictionRequest, QualityQuery},
};
use serde_json::json;

use crate::{
    common::{cluster, penguins, upload_whole},
    console::{Browser, Page, link},
    console_exploration,
    console_names::{action, assert_hides, assert_shows, submit, train},
};

const WAIT: Duration = Duration::from_secs(120);
const PATH: &str = "/deployments/birds";
const GENTOO: &str =
    "island=Biscoe&bill_length_mm=48&bill_depth_mm=14&flipper_length_mm=220&body_mass_g=5400";

async fn deploy(client: &Client, new: &NewDeployment) -> DeploymentView {
    client.deploy("birds", new).await.unwrap();
    client.deployment("birds", WAIT).await.unwrap()
}

async fn turn_on_log(client: &Client, browser: &Browser, fields: &str) -> DeploymentView {
    let response = browser.post(&action(&browser.get(PATH).await, "/log"), fields).await;
    assert_eq!(response.status, 303, "{}", response.text);
    client.deployment("birds", WAIT).await.unwrap()
}

async fn add_outcomes(browser: &Browser, column: &str, time: &str, table: &str) -> Page {
    let part = |name: &str, text: &str| {
        format!("--b\r\ncontent-disposition: form-data; name=\"{name}\"\r\n\r\n{text}\r\n")
    };
    let form = [part("column", column), part("time", time), part("file", table), "--b--\r\n".into()].concat();
    browser.send("POST", &format!("{PATH}/outcomes"), "multipart/form-data; boundary=b", form.into()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_from_the_form_are_logged_and_get_their_outcomes() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    let browser = Browser(parts.api.clone());
    train(client).await;
    deploy(client, &NewDeployment::new("birds")).await;
    let query = link(&browser.get(PATH).await, "deployments/birds/query");
    assert_shows(&browser.get(&query).await, &["The log is off", "name=\"bill_length_mm\" value=\"39.1\""]);
    assert_hides(&browser.get(PATH).await, &["Add outcomes</button>"]);

    turn_on_log(client, &browser, "id_column=ring&shown_id_column=").await;
    assert_shows(&browser.get(PATH).await, &["Add outcomes</button>"]);
    assert_hides(&browser.get(PATH).await, &["Turn on the log</button>"]);
    // Showing the form sends no query.
    assert_hides(&browser.get(&format!("{query}?row=2")).await, &["Answered by"]);
    for (ring, shown) in [("007", ">007<"), ("%3Cscript%3E", ">&lt;script&gt;<")] {
        let page = browser.post(&query, &format!("ring={ring}&{GENTOO}")).await;
        assert_shows(&page, &["Answered by", ">birds@1<", ">Gentoo<", shown]);
    }
    let invalid = browser.post(&query, "ring=9&bill_length_mm=long").await;
    assert_shows(&invalid, &["'long' is not a valid float", "name=\"ring\" value=\"9\""]);

    let page = add_outcomes(&browser, "seen", "", "ring,seen\n007,Gentoo\n<script>,<b>Emperor\n8,\n").await;
    assert_shows(&page, &["Added 2 outcomes", "skipped 1 row without", "&lt;b&gt;Emperor"]);
    assert_hides(&page, &["<b>Emperor"]);
    browser.wait_for(PATH, "Outcomes for 2 of 2 predictions").await;
    let quality = client.deployment_quality("birds", &QualityQuery::default()).await.unwrap();
    assert_eq!(quality.versions[0].metrics["accuracy"], 0.5);

    let dated = add_outcomes(&browser, "", "day", "ring,species,day\n007,Adelie,2001-02-03\n").await;
    assert_shows(&dated, &["Added 1 outcome ", "have expired"]);
    let refused = add_outcomes(&browser, "", "", "tag,species\n007,Adelie\n").await;
    assert_eq!(refused.status, 422, "{}", refused.text);
    assert_eq!(browser.post(&format!("{PATH}/outcomes"), "column=seen").await.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_shows_its_generated_id_and_a_numeric_id_is_logged_as_it_was_typed() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    let browser = Browser(parts.api.clone());
    train(client).await;
    deploy(client, &NewDeployment::new("birds")).await;
    turn_on_log(client, &browser, "id_column=&shown_id_column=").await;
    let query = format!("{PATH}/query");
    let page = browser.post(&query, GENTOO).await;
    let id = page.text.split_once("id=\"query-id\">").unwrap().1.split_once('<').unwrap().0;
    add_outcomes(&browser, "", "", &format!("prediction_id,species\n{id},Gentoo\n")).await;
    browser.wait_for(PATH, "Outcomes for 1 of 1 prediction").await;

    let mut new = NewDeployment::new("birds@1");
    new.id_column = Some("body_mass_g".into());
    deploy(client, &new).await;
    assert_eq!(browser.post(&query, GENTOO).await.text.matches("name=\"body_mass_g\"").count(), 1);
    add_outcomes(&browser, "", "", "body_mass_g,species\n5400,Gentoo\n").await;
    browser.wait_for(PATH, "Outcomes for 2 of 2 predictions").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn turning_on_the_log_keeps_the_alias_the_canary_and_the_shadow() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    let browser = Browser(parts.api.clone());
    train(client).await;
    for _ in 0..3 {
        client.register("m", &NewModelVersion::new("birds")).await.unwrap();
    }
    client.set_alias("m", "champion", 1, None).await.unwrap();
    let versions = |view: &DeploymentView| json!([view.serving, view.follows, view.canary, view.shadow]);
    for mut request in [
        json!({"model": "m@champion"}),
        json!({"model": "m@2", "shadow": true}),
        json!({"model": "m@3", "canary": 20}),
    ] {
        request["log_predictions"] = false.into();
        let before = deploy(client, &serde_json::from_value(request).unwrap()).await;
        let after = turn_on_log(client, &browser, "id_column=ring").await;
        assert_eq!(after.follows.as_deref(), Some("m@champion"));
        assert_eq!(versions(&after), versions(&before));
        assert!(after.log.is_some_and(|log| log.enabled && log.id_column.as_deref() == Some("ring")));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sliders_threshold_is_applied_to_a_model_with_the_same_probabilities() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    let browser = Browser(parts.api.clone());
    upload_whole(client, "penguins", penguins()).await;
    let id = console_exploration::train(client, "penguins", "sex", "gaussian_nb").await;
    let model = client.model(&id).await.unwrap();
    let page = browser.get(&format!("/models/{id}")).await;
    assert_shows(&page, &["value=\"penguins-sex-threshold\""]);
    let form = action(&page, "/threshold");
    assert_eq!(browser.post(&form, "cut=9999&name=moved").await.status, 422);

    submit(&browser, &form, "cut=22&name=moved").await;
    client.watch_training("moved", |_| ()).await.unwrap();
    let moved = client.model("moved").await.unwrap();
    let threshold = model.thresholds.as_ref().unwrap().points[22][0];
    assert_eq!((moved.threshold, &moved.positive), (Some(threshold), &model.positive));
    assert_eq!(client.model("penguins-sex").await.unwrap().id, model.id);

    let positive = model.positive.clone().unwrap();
    let probability = format!("probability_{positive}");
    let mut results = Vec::new();
    for model in [id.as_str(), "moved"] {
        let prediction = predict(client, model, "penguins").await;
        results.push(client.prediction_rows(&prediction, 0, 1000).await.unwrap().rows);
    }
    assert_ne!(results[0], results[1]);
    for (before, after) in results[0].iter().zip(&results[1]) {
        assert_eq!(before[&probability], after[&probability]);
        assert_eq!(after["prediction"] == positive, after[&probability].as_f64().unwrap() >= threshold);
    }
}

/// Returns the ID of a finished batch prediction.
async fn predict(client: &Client, model: &str, dataset: &str) -> String {
    let id = client.create_prediction(&PredictionRequest::new(model, dataset)).await.unwrap().id.to_string();
    client.prediction(&id, 60).await.unwrap();
    id
}

/// Returns the positions of the rows on a page, from their IDs such as `C7`.
fn shown_rows(page: &Page) -> Vec<usize> {
    page.text.split("<td>C").skip(1).filter_map(|rest| rest.split_once('<')?.0.parse().ok()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn predictions_are_sorted_over_the_whole_result_up_to_the_limit() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    let browser = Browser(parts.api.clone());
    let table = |rows: usize| {
        let row = |n: usize| {
            format!("C{n},{}.5,{}\n", n * 7919 % 12_007, u8::from(n * 7919 % 12_007 + n % 9 * 1000 > 10_000))
        };
        format!("id,x,y\n{}", String::from_iter((0..rows).map(row))).into_bytes()
    };
    upload_whole(client, "small", table(300)).await;
    let model = console_exploration::train(client, "small", "y", "logistic").await;

    // These rows take two reads.
    upload_whole(client, "large", table(12_000)).await;
    let id = predict(client, &model, "large").await;
    let mut rows = client.prediction_rows(&id, 0, 10_000).await.unwrap().rows;
    rows.extend(client.prediction_rows(&id, 10_000, 10_000).await.unwrap().rows);
    let probability = |row: usize| rows[row]["probability_1"].as_f64().unwrap();
    let mut expected = Vec::from_iter(0..12_000);
    expected.sort_by(|a, b| probability(*b).total_cmp(&probability(*a)));
    assert!(expected[..50].iter().any(|row| *row >= 10_000));

    let path = format!("/predictions/{id}?sort=probability_1");
    let first = browser.get(&path).await;
    assert_eq!(shown_rows(&first), expected[..50]);
    assert_shows(&first, &["All 12,000 rows are sorted", "type=\"hidden\" name=\"sort\""]);
    let second = browser.get(&link(&first, &format!("predictions/{id}?page=2&"))).await;
    assert_eq!(shown_rows(&second), expected[50..100]);
    let lowest = shown_rows(&browser.get(&format!("{path}&order=asc")).await)[0];
    assert_eq!(probability(lowest), probability(expected[11_999]));
    let unknown = browser.get(&format!("/predictions/{id}?sort=%3Cscript%3E")).await;
    assert_eq!(shown_rows(&unknown), Vec::from_iter(0..50));

    upload_whole(client, "huge", table(100_001)).await;
    let id = predict(client, &model, "huge").await;
    let page = browser.get(&format!("/predictions/{id}?sort=probability_1")).await;
    assert_shows(&page, &["Up to 100,000 rows can be sorted"]);
    assert_eq!(shown_rows(&page), Vec::from_iter(0..50));
}
