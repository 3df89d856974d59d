//! The console's pages for deployments and tasks, driven like a browser without JavaScript.

use std::time::{Duration, Instant};

use dml::{
    Client,
    view::{NewDeployment, NewModelVersion, OutcomesQuery, QualityQuery},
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

    assert_shows(&page, &["name=\"champion\" value=\"año #1@1\""]);
    submit(&browser, "/deployments", &format!("{rollout}&champion=a%C3%B1o+%231%401")).await;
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
        if ["<polyline class", " ms</td>", "significant, PSI", "drift, last 7 days"]
            .iter()
            .all(|text| page.text.contains(text))
        {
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
            "drift, last 30 days",
            "Latest alarms",
            "Chance explains up to",
        ],
    );
    assert_shows(&browser.get("/deployments").await, &["<polyline class=\"series-0\""]);
}

#[tokio::test(flavor = "multi_thread")]
async fn outcomes_appear_as_metrics_and_a_shadow_is_compared_and_removed() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    let browser = Browser(parts.api.clone());
    train(client).await;
    let path = "/deployments/birds";
    let deploy = "name=birds&model=birds&log_predictions=true&shown_log_predictions=false&id_column=ring";
    for share in ["half", "NaN"] {
        assert_eq!(browser.post("/deployments", &format!("{deploy}&log_sample={share}")).await.status, 400);
    }
    submit(&browser, "/deployments", &format!("{deploy}&log_retention=9d&log_exclude=sex%2C+island")).await;
    let page = settled(client, &browser, "birds", path).await;
    assert_shows(
        &page,
        &["Logs 100% of the queries for 9 days", "value=\"ring\"", "No predictions are logged yet"],
    );

    // This form was rendered before columns were left out, and its retention has been emptied.
    client.register("other", &NewModelVersion::new("birds")).await.unwrap();
    let outdated = "log_exclude=&shown_log_exclude=&log_retention=&shown_log_retention=9d";
    submit(
        &browser,
        "/deployments",
        &format!("name=birds&model=other%401&shadow=true&strict_inputs=false&{outdated}"),
    )
    .await;
    let log = client.deployment("birds", WAIT).await.unwrap().log.unwrap();
    assert_eq!((log.exclude.len(), log.retention_seconds), (2, 30 * 86_400));

    // Another decade makes the rows new, because a comparison leaves out training rows.
    let table = String::from_utf8(penguins()).unwrap().replace(",200", ",201");
    let ids = std::iter::once("ring".to_string()).chain((1..).map(|number: u32| number.to_string()));
    let lines: Vec<String> = ids.zip(table.lines()).map(|(id, line)| format!("{id},{line}\n")).collect();
    client.query_file("birds", "text/csv", lines.concat()).await.unwrap();
    client.add_outcomes("birds", &OutcomesQuery::default(), lines[..=300].concat().into()).await.unwrap();
    // The shadow logs in the background. A page reads its sections concurrently, so only the next one has its rows in all.
    browser.wait_for(path, "other@1 as a shadow").await;
    let page = browser.get(path).await;
    let quality = client.deployment_quality("birds", &QualityQuery::default()).await.unwrap();
    let version = &quality.versions[0];
    let row = page.text.split_once(">accuracy</a>").unwrap().1.split_once("</tr>").unwrap().0;
    let shown: Vec<f64> = row.split(['<', '>', ' ']).filter_map(|word| word.parse().ok()).collect();
    let [low, high] = version.intervals["accuracy"];
    let expected = [version.metrics["accuracy"], low, high, version.expected["accuracy"]];
    assert!(shown.len() == 4 && shown.iter().zip(expected).all(|(a, b)| (a - b).abs() < 1e-3), "{row}");
    assert_shows(&page, &["Outcomes for 300 of 344 predictions", "accuracy per 1 h", "Promote other@1"]);
    assert_shows(&browser.get(&format!("{path}?metric=log_loss")).await, &["log_loss per 1 h"]);
    assert!(!live_update(&browser, path).await.contains("Outcomes for"));

    let comparison = browser.get(&format!("{}&since=", link(&page, "deployments/birds/comparison?"))).await;
    assert_shows(&comparison, &["344</strong> compared", ">0%</strong> disagreement", ">undecided<"]);
    assert_shows(&page, &["see <a href=\"deployments/birds/comparison\">the comparison</a>"]);
    assert_shows(&browser.get("/deployments/birds/comparison").await, &["344</strong> compared"]);
    let withdraw = action(&page, "/withdraw?model=other%401");
    assert_hides(&submit(&browser, &withdraw, "").await, &["Promote", "Remove shadow"]);
    let stale = browser.post("/deployments", "name=birds&model=other%401&champion=birds%401").await;
    assert!(stale.text.contains("compare again"), "{}", stale.text);
    assert_eq!(client.deployment("birds", WAIT).await.unwrap().serving.as_deref(), Some("birds@1"));
}
