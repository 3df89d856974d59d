//! The console's welcome, its overview, and the verdict, next action and tabs of its main pages.

use dml::{
    core::Effort,
    view::{NewDeployment, NewModelVersion, OutcomesQuery},
};

use crate::{
    common::{cluster, penguins, upload},
    console::{Browser, Page, link},
    console_names::{action, assert_hides, assert_shows, submit, train},
    deployments::WAIT,
};

/// Checks that a page has these texts above its tabs, and these tabs.
#[track_caller]
fn assert_layout(page: &Page, texts: &[&str], tabs: &[&str]) {
    let (top, panels) = page.text.split_once("<div class=\"tabs\">").expect("the page has tabs");
    for text in texts {
        assert!(top.contains(text), "no '{text}' in {top}");
    }
    let labels = panels.split("data-tab=\"").skip(1).map(|rest| rest.split('"').next().unwrap());
    assert_eq!(Vec::from_iter(labels), tabs);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_installation_leads_from_an_example_to_training() {
    let parts = cluster(1, 1);
    let browser = Browser(parts.api.clone());
    let empty = browser.get("/").await;
    assert_shows(&empty, &["Welcome to DML", "<details><summary>Cluster status"]);
    assert_hides(&empty, &["no complete snapshot"]);
    assert_shows(&browser.get("/alerts").await, &["<h1>Health</h1>", "ledger used", "no complete snapshot"]);

    let form = submit(&browser, &action(&empty, "example"), "").await;
    assert_shows(&form, &["Train models for species", "Start training"]);
    assert_eq!(parts.client.dataset("penguins").await.unwrap().rows, 344);
    assert_hides(&browser.get("/").await, &["Welcome to DML"]);

    // An outdated page must not take the name from the user's own table.
    let own = upload(&parts.client, "penguins", b"x,y\n1,2\n".to_vec()).await.id;
    submit(&browser, "/example", "").await;
    assert_eq!(parts.client.dataset("penguins").await.unwrap().id, own);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_page_has_its_verdict_and_next_action_above_its_tabs() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    let browser = Browser(parts.api.clone());
    let model = train(client).await.best.unwrap();

    let dataset = browser.get("/datasets/penguins").await;
    let top = dataset.text.split("<div class=\"tabs\">").next().unwrap();
    assert!(top.contains("has 344 rows and 8 columns, with missing values in 5 columns."), "{top}");
    assert!(top.contains("<option value=\"species\">") && top.contains("Train…"), "{top}");

    let verdict = "The best model, logistic, beats the baseline: it is right for ";
    let training = browser.get("/trainings/birds").await;
    let actions = [format!("{model}#tab-batch\">Predict…"), format!("{model}#deploy\">Deploy…")];
    assert_layout(&training, &[verdict, &actions[0], &actions[1]], &["Leaderboard", "Best model"]);

    let page = browser.get(&link(&training, "models/")).await;
    let tabs = ["Try it", "Predict a table", "Evaluation", "Features", "Details"];
    assert_layout(&page, &[verdict, "id=\"deploy\""], &tabs);
    assert_shows(&page, &["id=\"tab-batch\""]);

    let file = "--x\r\ncontent-disposition: form-data; name=\"file\"; filename=\"march.csv\"\r\n\r\n";
    let form = [file.as_bytes(), &penguins(), b"\r\n--x--\r\n"].concat();
    let created = browser
        .send("POST", &format!("/models/{model}/inputs"), "multipart/form-data; boundary=x", form)
        .await;
    let prediction = browser.wait_for(&created.location, "are ready").await;
    let texts = ["<h1>march-species</h1>", "The results for 344 rows are ready.", "Deploy the model…"];
    assert_layout(&prediction, &texts, &["Results", "Details"]);

    client.deploy("birds", &NewDeployment::new("birds")).await.unwrap();
    client.deployment("birds", WAIT).await.unwrap();
    assert_layout(
        &browser.get("/deployments/birds").await,
        &["has no alerts", "because the prediction log is off", "Turn on the log…"],
        &["Traffic", "Query", "Quality", "Drift", "Rollout", "Tasks"],
    );
    assert_shows(&browser.get("/models/birds@1").await, &["against 45 % for always predicting"]);
    let overview = browser.wait_for("/", ">birds@1</a>").await;
    assert_shows(&overview, &["All deployments", "href=\"deployments/birds\""]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_states_its_live_accuracy_and_a_rollout_that_ends_a_trial() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    let browser = Browser(parts.api.clone());
    train(client).await;
    submit(&browser, "/deployments", "name=birds&model=birds&log_predictions=true&id_column=ring").await;
    client.deployment("birds", WAIT).await.unwrap();
    assert_shows(&browser.get("/deployments/birds").await, &["has not been measured yet", "Add outcomes…"]);

    let table = String::from_utf8(penguins()).unwrap();
    let ids = std::iter::once("ring".to_string()).chain((1..).map(|number: u32| number.to_string()));
    let rows = String::from_iter(ids.zip(table.lines()).map(|(id, line)| format!("{id},{line}\n")));
    client.query_file("birds", "text/csv", rows.clone()).await.unwrap();
    client.add_outcomes("birds", &OutcomesQuery::default(), rows.into()).await.unwrap();
    let page = browser.wait_for("/deployments/birds", "</strong> on 344 outcomes, against ").await;
    assert_shows(&page, &["The live accuracy of birds@1 is "]);

    for name in ["first", "second"] {
        client.register(name, &NewModelVersion::new("birds")).await.unwrap();
    }
    submit(&browser, "/deployments", "name=birds&model=first%401&canary=10").await;
    client.deployment("birds", WAIT).await.unwrap();
    let replaced = browser.post("/deployments", "name=birds&model=second%401&canary=10").await;
    assert_shows(&replaced, &["removes the canary first@1", "href=\"deployments/birds\">Continue"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_training_form_has_one_default_effort_and_folds_its_advanced_options() {
    let parts = cluster(0, 1);
    upload(&parts.client, "penguins", penguins()).await;
    let browser = Browser(parts.api.clone());
    let form = browser.get("/train?dataset=penguins&target=species").await;
    assert_eq!(form.text.matches("name=\"effort\"").count(), 3);
    let (visible, folded) = form.text.split_once("<details><summary>Advanced options").unwrap();
    let visible = visible.split_once("<main").unwrap().1;
    let names = visible.split(" name=\"").skip(1).map(|rest| rest.split('"').next().unwrap());
    let mut names = Vec::from_iter(names);
    names.dedup();
    assert_eq!(names, ["dataset", "target", "task", "listed", "feature", "effort"]);
    assert!(!visible.contains("<details") && !visible.contains("--"), "{visible}");
    for name in ["budget", "time_limit", "kind", "time", "fold_column", "monotone", "metric", "name", "seed"]
    {
        assert!(folded.contains(&format!(" name=\"{name}\"")), "no field {name}");
    }
    let unselected = browser.post("/train", "dataset=penguins&target=species&listed=yes&seed=").await;
    assert_shows(&unselected, &["role=\"alert\"", "<details><summary>Advanced options"]);

    let fields = "dataset=penguins&target=species&name=t&kind=logistic";
    for (choice, effort) in [
        ("effort=", Effort::Fast),
        ("effort=&algorithm_effort=default", Effort::Default),
        ("effort=best&algorithm_effort=default", Effort::Best),
    ] {
        submit(&browser, "/train", &format!("{fields}&{choice}")).await;
        assert_eq!(parts.client.get_training("t").await.unwrap().effort, effort, "{choice}");
    }
    let rejected = browser.post("/train", &format!("{fields}&effort=default&slots=x")).await;
    assert_shows(
        &rejected,
        &["<details open><summary>Advanced", "\"algorithm_effort\" value=\"default\" checked"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_menu_folds_the_operators_pages_unless_one_is_shown() {
    let parts = cluster(0, 1);
    let browser = Browser(parts.api.clone());
    let page = browser.get("/datasets").await;
    let (_, folded) = page.text.split_once("<details><summary>Operations").unwrap();
    let (folded, _) = folded.split_once("</details>").unwrap();
    for path in ["/alerts", "/cluster", "/jobs", "/usage", "/logs", "/audit", "/docs"] {
        assert!(folded.contains(&format!("href=\"{path}\"")), "no {path} in {folded}");
    }
    assert_shows(&browser.get("/jobs").await, &["<details open><summary>Operations"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_page_says_how_to_add_a_machine_and_folds_raft() {
    let parts = cluster(1, 1);
    parts.client.put_file("report", "content", None).await.unwrap();
    let page = Browser(parts.api.clone()).wait_for("/cluster", "<details><summary>Raft details").await;
    let (visible, folded) = page.text.split_once("Raft details").unwrap();
    assert!(visible.contains("Add a machine") && visible.contains("dml up --share"), "{visible}");
    for text in ["Term ", "Applied index"] {
        assert!(folded.contains(text) && !visible.contains(text), "{text}");
    }
}
