//! The console's pages for deployments and tasks, driven like a browser without JavaScript.

use std::time::{Duration, Instant};

use dml::{
    Client,
    view::{NewDeployment, NewModelVersion},
};

use crate::{
    common::{cluster, penguins},
    console::{Browser, Page, link},
    console_names::{action, assert_hides, assert_shows, live_update, submit, train},
};

const WAIT: Duration = Duration::from_secs(120);

/// Waits for a deployment's rollout, and returns its page.
async fn settled(client: &Client, browser: &Browser, name: &str, path: &str) -> Page {
    assert_eq!(client.deployment(name, WAIT).await.unwrap().loading, None);
    browser.get(path).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_model_is_deployed_promoted_rolled_back_and_removed() {
    let parts = cluster(2, 1);
    let client = &parts.client;
    let browser = Browser(parts.api.clone());
    assert_shows(&browser.get("/deployments").await, &["No deployments yet", "Deploy a model"]);
    train(client).await;
    assert_shows(
        &browser.get("/models/birds").await,
        &["Deploy this model", "name=\"name\" value=\"birds\""],
    );

    let name = "año #1";
    let path = browser.post("/deployments", "model=birds&name=a%C3%B1o+%231").await.location;
    let page = settled(client, &browser, name, &path).await;
    assert_shows(
        &page,
        &["<h1>año #1</h1>", "badge good\">deployed", "$URL/v1/deployments/a%C3%B1o%20%231/predict"],
    );
    assert_hides(&page, &["/rollback", "Promote"]);
    assert_shows(&browser.get(&link(&page, "registry/")).await, &["<h1>año #1@1</h1>"]);

    client.register("other", &NewModelVersion::new("birds")).await.unwrap();
    assert_shows(&browser.get("/registry/other").await, &["name=\"model\" value=\"other@latest\""]);
    let rollout = "name=a%C3%B1o+%231&model=other%401";
    for (fields, status) in [("canary=half", 400), ("canary=100", 422), ("min_workers=-1", 400)] {
        assert_eq!(
            browser.post("/deployments", &format!("{rollout}&{fields}")).await.status,
            status,
            "{fields}"
        );
    }
    submit(&browser, "/deployments", &format!("{rollout}&canary=30&min_workers=")).await;
    let page = settled(client, &browser, name, &path).await;
    assert_shows(&page, &["canary, 30%", "Promote other@1", "Remove canary"]);
    let list = live_update(&browser, "/deployments").await;
    assert!(
        list.contains(", 30% ") && list.contains("<code>w0</code>") && list.contains("<code>w1</code>"),
        "{list}"
    );

    submit(&browser, "/deployments", rollout).await;
    let page = settled(client, &browser, name, &path).await;
    assert_shows(&page, &["Return to año #1@1?"]);
    assert_hides(&page, &["Promote"]);
    submit(&browser, &action(&page, "/rollback"), "").await;
    assert_eq!(client.deployment(name, WAIT).await.unwrap().serving.as_deref(), Some("año #1@1"));

    assert_shows(&submit(&browser, &action(&page, "/remove"), "").await, &["No deployments yet"]);
    assert_eq!(browser.get(&path).await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_is_submitted_downloaded_and_removed() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    let browser = Browser(parts.api.clone());
    assert_shows(&browser.get("/tasks").await, &["No tasks yet"]);
    train(client).await;
    client.deploy("birds", &NewDeployment::new("birds")).await.unwrap();
    let form = action(&settled(client, &browser, "birds", "/deployments/birds").await, "/tasks");

    let table = String::from_utf8(penguins()).unwrap().replacen("39.1", "<script>", 1);
    client.put_file("new/a.csv", table, None).await.unwrap();
    let path =
        browser.post(&form, "dataset=&files=%0D%0Anew%2F%0D%0A&keep=island%2C+sex&format=csv").await.location;
    let page = browser.wait_for(&path, "badge good\">success").await;
    assert_shows(
        &page,
        &[
            "344 of 344",
            "1 query failed",
            "<th>island</th><th>sex</th><th>file</th><th>row</th><th>prediction</th>",
            "&lt;script&gt;",
        ],
    );
    assert_hides(&page, &["<script>", "data-live", "Cancel task"]);
    assert_eq!(browser.get(&link(&page, "v1/files/")).await.text.lines().count(), 345);
    assert_eq!(link(&browser.get("/deployments/birds").await, "tasks/"), path);

    let second = browser.post(&form, "dataset=penguins&files=&keep=&format=parquet").await.location;
    assert_hides(&browser.wait_for(&second, ".parquet").await, &["<pre"]);
    let first_page = browser.get("/tasks?deployment=birds&limit=1").await;
    assert_eq!(link(&first_page, "tasks/"), second);
    assert_eq!(link(&browser.get(&link(&first_page, "tasks?page=2")).await, "tasks/"), path);

    assert_eq!(browser.post(&form, "dataset=&files=&keep=&format=csv").await.status, 422);
    assert_hides(&submit(&browser, &action(&page, "/remove"), "").await, &[&path[1..]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_appear_in_the_rate_chart_and_in_the_drift() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    let browser = Browser(parts.api.clone());
    train(client).await;
    client.deploy("birds", &NewDeployment::new("birds")).await.unwrap();
    let idle = settled(client, &browser, "birds", "/deployments/birds").await;
    assert_shows(&idle, &["No queries in the last minute"]);
    assert_hides(&idle, &["<polyline", "PSI"]);

    let table =
        String::from_utf8(penguins()).unwrap().replace("Torgersen", "Dream").replace("Biscoe", "Dream");
    let deadline = Instant::now() + WAIT;
    loop {
        client.query_file("birds", "text/csv", table.clone()).await.unwrap();
        let page = browser.get("/deployments/birds").await;
        if ["<polyline", " ms</td>", "significant, PSI"].iter().all(|text| page.text.contains(text)) {
            break;
        }
        assert!(Instant::now() < deadline, "{}", page.text);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let drift = browser.get("/deployments/birds/drift").await;
    assert_shows(
        &drift,
        &[
            "<strong>island</strong> <span class=\"badge bad\">",
            "<strong>sex</strong> <span class=\"badge good\">",
            ">Biscoe<",
        ],
    );
    assert_shows(&browser.get("/deployments").await, &["<polyline class=\"series-0\""]);
}
