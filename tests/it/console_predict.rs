//! The console's one form that predicts with models and deployments, and the workbooks that its pages offer.

use dml::view::TaskQuery;

use crate::{
    common::{cluster, penguins},
    console::{Browser, Page, link},
    console_names::{assert_hides, assert_shows, submit, train},
    deployments::WAIT,
};

const ROWS: &str = "ring,island,bill_length_mm,bill_depth_mm,flipper_length_mm,body_mass_g,sex,year\n\
                    007,Biscoe,47.5,15.0,218,5100,male,2008\n\
                    008,Torgersen,38.1,18.7,181,3700,female,2007\n\
                    009,Biscoe,long,15.0,218,5100,male,2008\n";

/// Submits the form as a browser does, which sends an empty file if none is chosen.
async fn predict(browser: &Browser, predictor: &str, dataset: &str, (name, content): (&str, &str)) -> Page {
    let part = "--b\r\ncontent-disposition: form-data; name=";
    let form = format!(
        "{part}\"predictor\"\r\n\r\n{predictor}\r\n{part}\"dataset\"\r\n\r\n{dataset}\r\n{part}\"interval\"\r\n\r\n\r\n\
         {part}\"file\"; filename=\"{name}\"\r\n\r\n{content}\r\n--b--\r\n"
    );
    browser.send("POST", "/predict", "multipart/form-data; boundary=b", form.into()).await
}

async fn result(browser: &Browser, submitted: &Page) -> Page {
    assert_eq!(submitted.status, 303, "{}", submitted.text);
    browser.wait_for(&submitted.location, "are ready").await
}

/// Checks that every link to a workbook on a page gives one. Returns their number.
async fn count_workbooks(browser: &Browser, page: &Page) -> usize {
    let links = page.text.split("href=\"").map(|rest| rest.split('"').next().unwrap());
    let links = Vec::from_iter(links.filter(|link| link.contains("xlsx") && link.starts_with("v1/")));
    for link in &links {
        let file = browser.get(&format!("/{}", link.replace("&amp;", "&"))).await;
        assert!(file.status == 200 && file.text.contains("xl/worksheets/"), "{link}: {}", file.text);
    }
    links.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_model_predicts_a_file_or_a_dataset_into_a_workbook() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    let browser = Browser(parts.api.clone());
    assert_shows(&browser.get("/predict").await, &["No models yet"]);
    let model = format!("model:{}", train(client).await.best.unwrap());
    let form = browser.get("/predict").await;
    assert_shows(&form, &[&format!("<option value=\"{model}\">birds ("), ">penguins (344 rows)"]);
    assert_hides(&form, &["href=\"/predictions\"", "href=\"/tasks\""]);

    let page = result(&browser, &predict(&browser, &model, "", ("march.csv", ROWS)).await).await;
    assert_shows(&page, &["<h1>march-species</h1>", ">march.input</a>", "download=\"march-species.xlsx\""]);
    assert_eq!(count_workbooks(&browser, &page).await, 1);
    let table = browser.get(&link(&page, "v1/predictions/").replace("xlsx", "csv")).await.text;
    let lines = Vec::from_iter(table.lines());
    assert!(lines[0].starts_with("ring,island,") && lines[0].contains("reason_3"), "{table}");
    assert!(
        lines[1].starts_with("007,") && lines[1].contains(",Gentoo,") && lines[3].contains("long"),
        "{table}"
    );

    // Columns that the model does not use return as they were written.
    let extended = ROWS.lines().zip([",phone,version", "a,+4412,1.10", "b,+4413,1.1", "c,+4414,2"]);
    let extended = String::from_iter(extended.map(|(row, before)| format!("{before},{row}\n")));
    let page = result(&browser, &predict(&browser, &model, "", ("april.csv", &extended)).await).await;
    let table = browser.get(&link(&page, "v1/predictions/").replace("xlsx", "csv")).await.text;
    assert!(table.contains("+4412,1.10,007,") && table.contains("\nb,"), "{table}");

    // A reading option corrects the file.
    assert_shows(&form, &["name=\"read.missing\""]);
    let with_marker = "\r\n--b\r\ncontent-disposition: form-data; name=\"read.missing\"\r\n\r\nlong";
    let page = result(&browser, &predict(&browser, &model, with_marker, ("may.csv", ROWS)).await).await;
    let table = browser.get(&link(&page, "v1/predictions/").replace("xlsx", "csv")).await.text;
    assert!(table.contains("\n009,Biscoe,,") && !table.contains("long"), "{table}");

    // The training file neither replaces nor renames the training data.
    let trained_on = client.dataset("penguins").await.unwrap().id;
    let file = String::from_utf8(penguins()).unwrap();
    result(&browser, &predict(&browser, &model, "", ("penguins.csv", &file)).await).await;
    assert_eq!(client.dataset("penguins").await.unwrap().id, trained_on);
    assert_eq!(client.dataset(&trained_on.to_string()).await.unwrap().name.as_deref(), Some("penguins"));

    let page = result(&browser, &predict(&browser, &model, "penguins", ("", "")).await).await;
    assert_shows(&page, &["<h1>penguins-species</h1>", "344 rows"]);
    assert_shows(&browser.get("/predict").await, &[">march-species</a>", "href=\"predictions\""]);
    for path in ["/datasets/penguins", "/trainings/birds"] {
        assert_eq!(count_workbooks(&browser, &browser.get(path).await).await, 1, "{path}");
    }

    for (predictor, dataset, file, expected) in [
        (model.as_str(), "", ("", ""), "choose a file or a dataset"),
        (&model, "penguins", ("march.csv", ROWS), "both a dataset and a file"),
        (&model, "", ("other.csv", "x\n1\n"), "bill_length_mm"),
        ("birds", "penguins", ("", ""), "choose a model or a deployment"),
    ] {
        let refused = predict(&browser, predictor, dataset, file).await;
        assert!(refused.status == 422 && refused.text.contains(expected), "{}", refused.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_logs_each_row_of_its_workbook_once() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    let browser = Browser(parts.api.clone());
    train(client).await;
    submit(&browser, "/deployments", "name=live&model=birds&log_predictions=true&id_column=ring").await;
    let serving = client.deployment("live", WAIT).await.unwrap().serving.unwrap();
    assert_shows(&browser.get("/predict").await, &["<option value=\"deployment:live\">live (serves "]);

    let submitted = predict(&browser, "deployment:live", "", ("march.csv", ROWS)).await;
    let page = result(&browser, &submitted).await;
    assert_shows(&page, &[&format!(">{serving}</a>"), "monitors these rows"]);
    assert_eq!(count_workbooks(&browser, &page).await, 1);
    let task = browser.wait_for(&link(&page, "tasks/"), "badge good\">success").await;
    assert_shows(&task, &["3 of 3", "1 query failed"]);
    assert_eq!(count_workbooks(&browser, &task).await, 1);
    assert_eq!(client.tasks(&TaskQuery::default()).await.unwrap().items.len(), 1);

    let outcomes = "ring,species\n007,Gentoo\n008,Adelie\n";
    client.add_outcomes("live", &Default::default(), outcomes.into()).await.unwrap();
    let page = browser.wait_for("/deployments/live", "Outcomes for 2 of 2 predictions").await;
    assert_eq!(count_workbooks(&browser, &page).await, 1);
}
