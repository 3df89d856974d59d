//! The console's lists and its comparison, driven like a browser without JavaScript.

use dml::{
    Client,
    core::Value,
    net::protocol::format::utc_time,
    view::{Collection, NewModel, NewModelVersion, TrainingView},
};
use futures_util::{StreamExt, stream};
use serde_json::json;

use crate::{
    annotations::{change, one_of_each},
    common::{cluster, edited, houses, penguins, training, upload},
    console::{Browser, Page, link},
    console_names::{assert_hides, assert_shows, submit},
};

fn encode(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

fn filter(column: &str, operator: &str, value: &str) -> String {
    format!("column={}&op={}&value={}", encode(column), encode(operator), encode(value))
}

/// Returns the names of a list's rows, in order.
#[track_caller]
fn names(page: &Page) -> Vec<&str> {
    assert_eq!(page.status, 200, "{}", page.text);
    let labels = page.text.split("aria-label=\"Select ").skip(1).map(|rest| rest.split_once('"').unwrap().0);
    labels.filter(|label| *label != "all on this page").collect()
}

/// Trains a tree of this depth, named `depthN`.
async fn tree(client: &Client, depth: i64, seed: u64) -> TrainingView {
    let mut model = NewModel { kind: "decision_tree".into(), ..NewModel::default() };
    model.params.0.insert("max_depth".into(), Value::Int(depth));
    model.params.0.insert("min_samples_leaf".into(), Value::Int(2));
    let name = Some(format!("depth{depth}"));
    let new = edited!(training("houses", "price").models([model]), name = name, options.seed = Some(seed));
    client.watch_training(&client.create_training(&new).await.unwrap().id.to_string(), |_| ()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn sorting_and_filters_span_all_pages() {
    let parts = cluster(0, 1);
    let browser = Browser(parts.api.clone());
    // More than one response of the API holds.
    let client = &parts.client;
    let puts = stream::iter(0..1003).map(|number| async move {
        let size = if number == 1001 { 2048 } else { 1 + number % 7 };
        client.put_file(&format!("f{number:04}"), "x".repeat(size), None).await.unwrap();
    });
    puts.buffer_unordered(16).count().await;
    let get = async |query: &str| browser.get(&format!("/files?{query}")).await;
    let first = get("limit=2").await;
    assert_eq!(names(&first), ["f0000", "f0001"]);
    let largest = browser.get(&link(&first, "files?sort=Size")).await;
    assert_eq!(names(&largest), ["f1001", "f0006"]);
    assert_shows(&largest, &["aria-sort=\"descending\"", "1–2 of 1,003"]);
    assert_eq!(names(&browser.get(&link(&largest, "files?page=2")).await), ["f0013", "f0020"]);
    assert_eq!(
        names(&browser.get(&link(&largest, "files?sort=Size&amp;order=asc")).await),
        ["f0000", "f0007"]
    );
    assert_eq!(names(&get("limit=1000&page=2").await), ["f1000", "f1001", "f1002"]);

    let created = client.file_versions("f1002", &Default::default()).await.unwrap().items[0].created_ms;
    let day = &utc_time(created)[..10];
    let last = filter("Name", ">", "F1000");
    for (query, expected) in [
        ("search=F1002".into(), &["f1002"][..]),
        (filter("Size", ">=", "2 KiB"), &["f1001"]),
        (filter("Size", "=", "2,048"), &["f1001"]),
        (format!("{last}&{}", filter("Size", "!=", "2048")), &["f1002"]),
        (format!("search=1002&{}", filter("Changed", "=", day)), &["f1002"]),
        (filter("Changed", ">", day), &[]),
    ] {
        assert_eq!(names(&get(&query).await), expected, "{query}");
    }
    assert_shows(&get(&filter("Size", ">", "0,9")).await, &["needs a number", "No files match"]);
    assert_shows(&get(&filter("Changed", "<", "soon")).await, &["needs a date"]);
    let unknown = get(&filter("<b>", "=", "<i>")).await;
    assert_shows(&unknown, &["No row has a value in the column “&lt;b&gt;”"]);
    assert_hides(&unknown, &["<b>", "<i>"]);
    assert!(names(&get("page=18446744073709551615&limit=0&sort=none").await).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn trainings_and_models_are_sorted_and_filtered_by_metrics_hyperparameters_and_tags() {
    let parts = cluster(1, 2);
    let client = &parts.client;
    let browser = Browser(parts.api.clone());
    upload(client, "houses", houses()).await;
    let mut rmse = Vec::new();
    for depth in [2, 4, 1] {
        rmse.push(tree(client, depth, 1).await.models[0].metrics.as_ref().unwrap()["rmse"].as_f64().unwrap());
    }
    crate::console_names::train(client).await;
    for (name, cost) in [("depth1", "10"), ("depth2", "9")] {
        let change = change(json!({ "tags": { "cost": cost }, "description": format!("Costs {cost}") }));
        client.annotate(Collection::Trainings, name, &change).await.unwrap();
    }
    // The first click puts the best value first, and a classification has no RMSE in either order.
    let list = browser.get("/trainings").await;
    let best_first = browser.get(&link(&list, "trainings?sort=rmse")).await;
    assert_eq!(names(&best_first), ["depth4", "depth2", "depth1", "birds"]);
    let reversed = browser.get(&link(&best_first, "trainings?sort=rmse&amp;order=desc")).await;
    assert_eq!(names(&reversed), ["depth1", "depth2", "depth4", "birds"]);
    for (query, expected) in [
        (filter("rmse", "<", &rmse[0].to_string()), &["depth4"][..]),
        (filter("param.max_depth", "<=", "2"), &["depth1", "depth2"]),
        (filter("Task", "=", "Classification"), &["birds"]),
        (filter("Notes", "contains", "costs 9"), &["depth2"]),
        (filter("Tags", "contains", "cost=10"), &["depth1"]),
        (filter("tag.cost", "!=", "10"), &["birds", "depth4", "depth2"]),
        ("search=depth&sort=tag.cost".into(), &["depth2", "depth1", "depth4"]),
    ] {
        assert_eq!(names(&browser.get(&format!("/trainings?{query}")).await), expected, "{query}");
    }
    for depth in [2, 2, 2, 2, 2, 2, 2, 2, 4, 1] {
        client.register("price", &NewModelVersion::new(format!("depth{depth}"))).await.unwrap();
    }
    for (query, first) in [("sort=rmse", "9"), ("sort=Name&order=desc", "10")] {
        let page = browser.get(&format!("/registry/price?{query}&limit=1")).await;
        assert_eq!(link(&page, "registry/price/versions/"), format!("/registry/price/versions/{first}"));
    }
    assert_hides(&list, &["sort=mae"]);
    let chosen = browser.get("/trainings?show=mae").await;
    assert_shows(&chosen, &["sort=mae"]);
    assert_hides(&chosen, &["sort=rmse"]);
    assert_eq!(names(&browser.get("/models?sort=r2&order=desc&limit=1").await), ["depth4/decision_tree"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_list_has_tags_notes_and_bulk_delete() {
    let parts = cluster(1, 2);
    let browser = Browser(parts.api.clone());
    let tagged = filter("tag.team", "=", "<risk>");
    for (collection, id) in one_of_each(&parts.client).await {
        let list = format!("/{collection}?{tagged}");
        let bulk = format!("/bulk/{collection}");
        let selection = format!("id={}&list={}", encode(&id), encode(&tagged));
        let page = submit(&browser, &bulk, &format!("{selection}&action=tag&tag=team%3D%3Crisk%3E")).await;
        assert_eq!(names(&page).len(), 1, "{collection}");

        let path = format!("/{collection}/{}", encode(&id));
        assert_shows(&browser.get(&path).await, &["team=&lt;risk&gt;", "Edit notes and tags"]);
        let page = submit(&browser, &format!("/annotations{path}"), "description=Keep+%3Cthis%3E").await;
        assert_shows(&page, &["Keep &lt;this&gt;", "team=&lt;risk&gt;"]);
        assert_shows(&browser.get(&list).await, &["Keep &lt;this&gt;", "team=&lt;risk&gt;"]);

        // A model is deleted with its training.
        let action = if collection == Collection::Models { "untag&tag=team" } else { "delete" };
        let page = submit(&browser, &bulk, &format!("{selection}&action={action}")).await;
        assert!(names(&page).is_empty(), "{}", page.text);
        assert_eq!(browser.get(&format!("/v1{path}")).await.status == 404, action == "delete", "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_delete_reports_what_it_kept() {
    // No worker computes, so the training keeps its dataset in use.
    let parts = cluster(0, 1);
    let client = &parts.client;
    let browser = Browser(parts.api.clone());
    let used = upload(client, "penguins", penguins()).await.id;
    let unused = upload(client, "houses", houses()).await.id;
    upload(client, "other", b"a,b\n1,2\n".into()).await;
    client.create_training(&training("penguins", "species")).await.unwrap();
    let report = browser.post("/bulk/datasets", &format!("id={used}&id={unused}&action=delete")).await;
    assert_eq!(report.status, 409);
    assert_shows(&report, &["1 of 2 items could not be deleted", &format!("datasets/{used}")]);
    assert_eq!(names(&browser.get("/datasets?sort=Name").await), ["other", "penguins"]);
    for fields in ["action=delete".into(), format!("id={used}&action=tag&tag=+"), format!("id={used}")] {
        assert_eq!(browser.post("/bulk/datasets", &fields).await.status, 422, "{fields}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_comparison_shows_the_hyperparameters_that_differ() {
    let parts = cluster(1, 2);
    let browser = Browser(parts.api.clone());
    upload(&parts.client, "houses", houses()).await;
    let shallow = tree(&parts.client, 2, 7).await;
    let deep = tree(&parts.client, 5, 8).await;
    let selections =
        [("trainings", shallow.id, deep.id), ("models", shallow.models[0].id, deep.models[0].id)];
    for (collection, a, b) in selections {
        let page =
            submit(&browser, &format!("/bulk/{collection}"), &format!("id={a}&id={b}&action=compare")).await;
        let differing = ["max_depth</th><td>2</td><td>5</td>", "seed</th><td>7</td><td>8</td>"];
        assert_shows(&page, &differing);
        assert_shows(&page, &["<code>min_samples_leaf</code> = 2"]);
        assert_hides(&page, &["min_samples_leaf</th>", "dataset</th>", "dml.recipe", "plot.svg"]);
    }
    let third = tree(&parts.client, 3, 7).await;
    let page = browser.get(&format!("/compare?id={}&id={}&id={}", shallow.id, deep.id, third.id)).await;
    let image = page.text.split("src=\"compare/").nth(1).unwrap().split_once('"').unwrap().0;
    let plot = browser.get(&format!("/compare/{}", image.replace("&amp;", "&"))).await;
    assert_shows(&plot, &["<svg", ">max_depth<", ">rmse<"]);
    assert_hides(&plot, &["min_samples_leaf"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn tags_that_look_like_numbers_match_as_text() {
    let parts = cluster(0, 1);
    let browser = Browser(parts.api.clone());
    for tag in ["1.1", "1.10", "007", "20260329", "new"] {
        parts.client.put_file(tag, "x", None).await.unwrap();
        parts
            .client
            .annotate(Collection::Files, tag, &change(json!({ "tags": { "v": tag } })))
            .await
            .unwrap();
    }
    for (operator, operand, expected) in [
        ("=", "1.1", &["1.1"][..]),
        ("=", "7", &[]),
        ("!=", "1.10", &["1.1", "007", "20260329", "new"]),
        ("contains", "2026", &["20260329"]),
        (">", "3", &["007", "20260329"]),
    ] {
        let page = browser.get(&format!("/files?sort=tag.v&{}", filter("tag.v", operator, operand))).await;
        assert_eq!(names(&page), expected, "{operator} {operand}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn saving_a_tag_keeps_notes_that_were_written_meanwhile() {
    let parts = cluster(0, 1);
    let browser = Browser(parts.api.clone());
    upload(&parts.client, "penguins", penguins()).await;
    let path = "/annotations/datasets/penguins";
    let form = submit(&browser, path, "description=Old%0D%0Anotes&shown_description=").await;
    assert_shows(&form, &["name=\"shown_description\" value=\"Old\nnotes\""]);
    let newer = change(json!({ "description": "Newer notes" }));
    parts.client.annotate(Collection::Datasets, "penguins", &newer).await.unwrap();
    let page =
        submit(&browser, path, "description=Old%0D%0Anotes&shown_description=Old%0D%0Anotes&tags=a%3Db")
            .await;
    assert_shows(&page, &["Newer notes", "a=b"]);
    assert_hides(
        &submit(&browser, path, "description=&shown_description=Newer+notes").await,
        &["Newer notes"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn trainings_of_one_name_show_how_they_differ() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    upload(client, "houses", houses()).await;
    let [first, second] = [tree(client, 2, 1).await, tree(client, 2, 7).await];
    tree(client, 3, 1).await;
    let browser = Browser(parts.api.clone());
    let expected = [(first, 1), (second, 7)]
        .map(|(training, seed)| format!("depth2</a><small>seed {seed}, ID {}</small>", training.id.short()));
    for path in ["/trainings", "/"] {
        assert_shows(&browser.get(path).await, &[&expected[0], &expected[1], "depth3</a></td>"]);
    }
}
