//! The console's pages for workflows and runs, driven like a browser without JavaScript.

use dml::{
    Cluster, Peer,
    view::{NewWorkflow, RunState},
};

use crate::{
    common::{penguins, upload},
    console::{Browser, Page, link},
    console_names::{action, assert_hides, assert_shows, live_update, submit},
    workflow_support::{cluster, run, succeed, wait},
};

const DIAMOND: &str = r#"name = "diamond"
description = "Counts birds"

[params]
days = { type = "integer", default = 7, description = "The days to cover" }
region = { type = "string", default = "north", choices = ["north", "south"] }
is_dry = { type = "boolean", default = false }
day = { type = "date", default = "2026-01-31" }

[trigger]
cron = "0 3 29 2 *"
zone = "Asia/Tokyo"

[steps]
start.set = { days = "${params.days + 1}", region = "${params.region}", is_dry = "${params.is_dry}" }
fetch = { after = ["start"], import = { dataset = "birds" } }
each = { after = ["start"], for_each = [10, 20], set = { half = "${item / 2}" } }
join = { after = ["start", "each"], set = { rows = "${fetch.rows}" } }
"#;

async fn start() -> (Cluster, Browser) {
    let cluster = cluster(Default::default()).await;
    let browser = Browser(Peer::router(cluster.workers()[0].router()));
    (cluster, browser)
}

async fn apply(browser: &Browser, source: &str) -> Page {
    let encoded: String = source.replace('\n', "\r\n").bytes().map(|byte| format!("%{byte:02X}")).collect();
    browser.post("/workflows", &format!("source={encoded}")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workflow_is_applied_run_retried_paused_and_removed() {
    let (cluster, browser) = start().await;
    let client = cluster.client();
    assert_shows(&browser.get("/workflows").await, &["No workflows yet"]);
    let rejected = apply(&browser, &DIAMOND.replace("fetch.rows", "fecth.rows")).await;
    assert_eq!(rejected.status, 422);
    assert_shows(&rejected, &["line 18, column", "description = &quot;Counts birds&quot;"]);

    let path = apply(&browser, DIAMOND).await.location;
    assert_eq!(client.workflow_version("diamond", 1).await.unwrap().source, DIAMOND);
    let page = browser.get(&path).await;
    assert_shows(
        &page,
        &[
            "-02-29 03:00:00 +09:00",
            "type=\"number\" name=\"param.days\" value=\"7\"",
            "<select name=\"param.region\"><option value=\"north\" selected>",
            "<option value=\"false\" selected>",
            "type=\"date\" name=\"param.day\" value=\"2026-01-31\"",
            "No runs yet",
        ],
    );

    let form = action(&page, "/runs");
    assert_eq!(browser.post(&form, "version=1&param.region=west").await.status, 422);
    let run_path =
        browser.post(&form, "version=1&param.days=30&param.region=south&param.is_dry=true").await.location;
    let failed = browser.wait_for(&run_path, "The run failed").await;
    assert_shows(&failed, &["fetch: ✕ failed", "join: – skipped", "days</span> 31", "2 of 2 items"]);
    assert_hides(&failed, &["data-live", "Cancel run"]);
    let grid = live_update(&browser, &path).await;
    assert!(grid.contains("fetch: failed") && grid.contains("start: succeeded"), "{grid}");
    let items = browser.get(&format!("{run_path}/steps/each")).await;
    assert_shows(
        &browser.get(&link(&items, &format!("{}/steps/each?item=1", &run_path[1..]))).await,
        &["each[1]", "Attempt 1"],
    );
    for missing in ["each?item=2", "nothing"] {
        assert_eq!(browser.get(&format!("{run_path}/steps/{missing}")).await.status, 404);
    }

    upload(&client, "birds", penguins()).await;
    submit(&browser, &action(&failed, "/retry"), "").await;
    browser.wait_for(&run_path, "join: ✓ succeeded").await;
    assert_shows(
        &browser.get(&format!("{run_path}/steps/fetch")).await,
        &["Attempt 2", "Attempt 1", "<code>344</code>"],
    );
    assert_shows(&browser.get(&link(&browser.get(&run_path).await, "datasets/")).await, &["<h1>birds</h1>"]);
    wait(&client, run_path.rsplit('/').next().unwrap()).await;

    let paused = submit(&browser, &action(&page, "/pause"), "").await;
    assert_hides(&paused, &["Next runs"]);
    assert_shows(&browser.get("/workflows").await, &["badge busy\">paused", "square good"]);
    assert_shows(&submit(&browser, &action(&paused, "/resume"), "").await, &["Next runs"]);
    assert_shows(&submit(&browser, &action(&page, "/remove"), "").await, &["No workflows yet"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_run_is_live_until_it_is_cancelled() {
    let (cluster, browser) = start().await;
    let client = cluster.client();
    client
        .apply_workflow(&NewWorkflow::new("name = 'sensor'\nsteps.arrival.wait = { file = 'flag' }"))
        .await
        .unwrap();
    let path = browser.post("/workflows/sensor/runs", "version=1").await.location;
    let page = browser.wait_for(&path, "arrival: … waiting").await;
    assert_shows(&page, &["id=\"graph\" data-live"]);
    submit(&browser, &action(&page, "/cancel"), "").await;
    assert_eq!(wait(&client, path.rsplit('/').next().unwrap()).await.summary.state, RunState::Cancelled);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_graph_has_a_column_per_layer_and_no_overlaps() {
    let (cluster, browser) = start().await;
    let source = "name = 'layers'
        steps.a.set = {}
        steps.b = { after = ['a'], set = {} }
        steps.c = { after = ['a'], set = {} }
        steps.d.set = {}
        steps.e = { after = ['a', 'b', 'd'], set = {} }";
    succeed(&cluster.client(), source).await;
    let page = browser.get("/workflows/layers").await.text;
    let position = |name: &str| -> Vec<u32> {
        let before = page.split(&format!(")\"><title>{name}:")).next().unwrap();
        before.rsplit('(').next().unwrap().split(' ').map(|number| number.parse().unwrap()).collect()
    };
    let [a, b, c, d, e] = ["a", "b", "c", "d", "e"].map(position);
    assert!(a[0] == d[0] && a[0] < b[0] && b[0] == c[0] && b[0] < e[0]);
    assert!(a[1].abs_diff(d[1]) >= 46 && b[1].abs_diff(c[1]) >= 46);
    // The edge from a to e is implied by those through b, and the one from d has two segments.
    let paths = page.split("<path d=\"").skip(1).map(|rest| rest.split('"').next().unwrap());
    assert_eq!(paths.map(|path| path.matches('C').count()).sum::<usize>(), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn text_from_users_is_escaped() {
    let (cluster, browser) = start().await;
    let source = r#"name = "markup"
        description = "</textarea><script>"
        params.text = { type = "string", default = '"><script>', description = "<script>" }
        steps.each = { when = "params.text != '<script>'", for_each = ["<script>"], set = { "<script>" = "${item}" } }
        steps.fetch = { after = ["each"], import = { dataset = "<script>" } }"#;
    let id = run(&cluster.client(), source).await.summary.id;
    let mut pages =
        vec![browser.get("/workflows/markup").await, apply(&browser, &format!("{source}<script>")).await];
    for suffix in ["", "/steps/each", "/steps/each?item=0", "/steps/fetch", "/steps/%3Cscript%3E"] {
        pages.push(browser.get(&format!("/runs/{id}{suffix}")).await);
    }
    for page in &pages {
        assert_shows(page, &["&lt;script&gt;"]);
        assert_hides(page, &["<script>"]);
    }
}
