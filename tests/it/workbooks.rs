//! Downloads as workbooks, and the explained rows of a prediction.

use dml::compute::table::{OutputFormat, ReadOptions, TableReader, to_json_rows};
use serde_json::{Value, json};

use crate::{
    common::{cluster, penguins, upload_whole},
    rest::{call, get, trained},
};

fn rows(workbook: &[u8]) -> Value {
    let options = ReadOptions::from_pairs([("sheet", "Table")]).unwrap();
    json!(to_json_rows(&TableReader::new(options).read_batch(workbook, 1 << 24).unwrap().0))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_or_a_header_selects_a_workbook() {
    let cluster = trained().await;
    for path in [
        "/v1/datasets/penguins/content?",
        "/v1/predictions/all/results?",
        "/v1/predictions/all/explained?",
        "/v1/trainings/penguins-species/predictions?keep=*&",
    ] {
        let linked = get(&cluster.api, &format!("{path}format=xlsx"), &[]).await;
        assert_eq!(
            (linked.status, linked.header("content-type")),
            (200, OutputFormat::Xlsx.media_type()),
            "{path}"
        );
        let accepted = get(&cluster.api, path, &[("accept", OutputFormat::Xlsx.media_type())]).await;
        assert!(accepted.body == linked.body, "{path}");
        assert_eq!(
            rows(&linked.body),
            get(&cluster.api, &format!("{path}format=json"), &[]).await.json(),
            "{path}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_that_ignored_the_format_still_ignore_a_bad_one() {
    let cluster = trained().await;
    for path in ["/v1/datasets/penguins/content", "/v1/predictions/all/results"] {
        for query in ["format=html", "format=csv&format=tsv"] {
            let headers = [("accept", "application/x-ndjson")];
            let response = get(&cluster.api, &format!("{path}?{query}"), &headers).await;
            assert_eq!(
                (response.status, response.header("content-type")),
                (200, headers[0].1),
                "{path}?{query}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reasons_are_the_largest_contributions() {
    let cluster = trained().await;
    let explained = get(&cluster.api, "/v1/predictions/all/explained?format=json", &[]).await;
    assert!(explained.header("dml-notes").contains("the probability that species is the predicted class"));
    let headers = [("content-type", "text/csv"), ("accept", "application/json")];
    let path = "/v1/models/penguins-species/predict?explain=true";
    let online = call(&cluster.api, "POST", path, &headers, penguins()).await.json();
    let explained = explained.json();
    assert_eq!(explained.as_array().unwrap().len(), 344);
    for (row, online) in explained.as_array().unwrap().iter().zip(online["predictions"].as_array().unwrap()) {
        assert_eq!(row["probability_Adelie"], online["probability_Adelie"]);
        let cells = online.as_object().unwrap().iter();
        let mut contributions: Vec<(&str, f64)> = cells
            .filter_map(|(name, value)| Some((name.strip_prefix("contribution_")?, value.as_f64()?)))
            .collect();
        contributions.sort_by(|a, b| b.1.abs().total_cmp(&a.1.abs()));
        for (reason, (name, contribution)) in
            ["reason_1", "reason_2", "reason_3"].into_iter().zip(contributions)
        {
            let value = match &row[name] {
                Value::Null => "missing".into(),
                Value::String(text) => text.clone(),
                number => number.as_f64().unwrap().to_string(),
            };
            let direction = if contribution > 0.0 { "raises" } else { "lowers" };
            assert_eq!(row[reason], format!("{name} is {value} ({direction})"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_no_workbook_holds_gets_an_error_instead_of_a_part() {
    let cluster = cluster(0, 1);
    for (name, table, reason) in [
        ("long", format!("x\n{}", "1\n".repeat(1 << 20)), "1,048,575 rows"),
        ("wordy", format!("x\na\n{}\n", "b".repeat(40_000)), "row 2, column 'x'"),
    ] {
        upload_whole(&cluster.client, name, table.into_bytes()).await;
        let response = get(&cluster.api, &format!("/v1/datasets/{name}/content?format=xlsx"), &[]).await;
        assert_eq!(response.status, 406);
        assert!(response.json()["detail"].as_str().unwrap().contains(reason), "{}", response.json());
    }
}
