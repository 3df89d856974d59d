//! Tasks and steps read rows as the training file was read, bound the failed ones, and keep their notes.

use dml::{
    Client, Cluster, Peer,
    view::{Note, StepState, TaskState, TaskView},
};
use serde_json::{Value, json};

use super::{column, output};
use crate::{
    common::upload_whole,
    console::Browser,
    console_names::assert_shows,
    workflow_models::{error, outputs},
    workflow_support::{self, cluster, succeed},
};

const TRAIN: &str = r#"
    name = "setup"
    [steps]
    load.import = { file = "train.csv", read = { missing = "-999" } }
    fit.train = { dataset = "${load.dataset}", target = "y", models = [{ kind = "ridge" }] }
    serve.deploy = { name = "d", model = "${fit.model}" }
"#;

/// Two of the five rows are unreadable, and one has an unseen category.
const MIXED: &str = "id;amount;plan\n7;open;a\n3;1.250;a\n9;late;b\n4;2.500;gold\n8;3.750;b\n";

/// Deploys `d@1`, which predicts about `amount` and was trained on decimal commas and the marker -999.
async fn deployed() -> (Cluster, Client) {
    let cluster = cluster(Default::default()).await;
    let client = cluster.client();
    let mut table = "amount;plan;y\n-999;a;3000\n".to_string();
    for n in 0..300 {
        let amount = 1000 + n * 337 % 4000;
        table += &format!("{}.{:03},5;{};{amount}\n", amount / 1000, amount % 1000, ["a", "b"][n % 2]);
    }
    client.put_file("train.csv", table, None).await.unwrap();
    client.put_file("mixed.csv", MIXED, None).await.unwrap();
    client.put_file("bad.csv", "id;amount;plan\n7;open;a\n9;late;b\n", None).await.unwrap();
    let run = succeed(&client, TRAIN).await;
    note(&run.steps["load"].status.notes, "value-options");
    (cluster, client)
}

async fn run(client: &Client, request: Value) -> TaskView {
    super::run(client, &serde_json::from_value(request).unwrap()).await
}

/// Returns the predictions, rounded to multiples of 250.
async fn predictions(client: &Client, task: &TaskView) -> Value {
    let values = column(&output(client, task).await, "prediction");
    values.iter().map(|value| value.as_f64().map(|value| (value / 250.0).round() as i64 * 250)).collect()
}

#[track_caller]
fn note(notes: &[Note], code: &str) -> String {
    notes
        .iter()
        .find(|note| note.code == code)
        .unwrap_or_else(|| panic!("no {code} in {notes:?}"))
        .to_string()
}

#[tokio::test]
async fn a_task_reads_by_the_signature_and_adds_up_the_notes_of_its_parts() {
    let (cluster, client) = deployed().await;
    let task = run(&client, json!({"files": ["mixed.csv", "mixed.csv"]})).await;
    assert_eq!(
        predictions(&client, &task).await,
        json!([null, 1250, null, 2500, 3750, null, 1250, null, 2500, 3750])
    );
    assert!(note(&task.notes, "unseen-categories").contains("'gold' (2)"), "{task:?}");
    assert!(note(&task.notes, "failed-rows").contains("4 of 10"), "{task:?}");
    let browser = Browser(Peer::router(cluster.workers()[0].router()));
    assert_shows(&browser.get(&format!("/tasks/{}", task.id)).await, &["not seen in training"]);

    let task =
        run(&client, json!({"files": ["mixed.csv"], "read": {"decimal": ".", "missing": ["open"]}})).await;
    assert_eq!(predictions(&client, &task).await, json!([3000, 0, null, 0, 0]));

    upload_whole(&client, "marked", "amount,plan\n-999,a\n1500,b\n".into()).await;
    let task = run(&client, json!({"dataset": "marked", "keep": ["amount"]})).await;
    assert_eq!(predictions(&client, &task).await, json!([3000, 1500]));
    assert_eq!(column(&output(&client, &task).await, "amount"), [-999, 1500]);
    assert!(task.notes.iter().all(|note| !note.warning), "{task:?}");

    let task = run(&client, json!({"table": "mixed.csv", "keep": ["id"], "format": "parquet"})).await;
    assert_eq!(predictions(&client, &task).await, json!([null, 1250, null, 2500, 3750]));
    let rows = output(&client, &task).await;
    assert_eq!(column(&rows, "id"), [7, 3, 9, 4, 8]);
    assert!(!rows[0].contains_key("file"));
}

#[tokio::test]
async fn a_task_with_too_many_failed_rows_publishes_nothing() {
    let (_cluster, client) = deployed().await;
    for (request, count) in [
        (json!({"files": ["bad.csv"]}), "2 of 2"),
        (json!({"files": ["mixed.csv"], "max_failed": 0.39}), "2 of 5"),
    ] {
        let task = run(&client, request).await;
        assert_eq!((task.state, task.queries_failed, task.outputs.len()), (TaskState::Failed, 2, 0));
        let reason = task.error.unwrap();
        assert!(reason.contains(count) && reason.contains("'open'"), "{reason}");
    }
    let task = run(&client, json!({"files": ["mixed.csv"], "max_failed": 0.4})).await;
    assert_eq!(task.state, TaskState::Success);
}

#[tokio::test]
async fn a_predict_step_counts_failed_rows_and_stops_an_export_if_there_are_too_many() {
    let (cluster, client) = deployed().await;
    let source = r#"
        name = "score"
        params.share = { type = "float", default = 0.2 }
        [steps]
        load.import = { file = "mixed.csv", model = "d@1" }
        imported.predict = { PREDICTOR, dataset = "${load.dataset}" }
        plain.predict = { PREDICTOR, dataset = "file:mixed.csv" }
        lenient.predict = { PREDICTOR, dataset = "file:mixed.csv", max_failed = 0.5 }
        marked.predict = { PREDICTOR, dataset = "file:mixed.csv", read = { missing = "open" }, max_failed = 0.5 }
        strict.predict = { PREDICTOR, dataset = "file:mixed.csv", max_failed = "${params.share}" }
        hopeless.predict = { PREDICTOR, dataset = "file:bad.csv", max_failed = 1 }
        publish.export = { dataset = "${hopeless.dataset}", file = "scores.csv" }
    "#;
    for predictor in [r#"model = "d@1""#, r#"deployment = "d""#] {
        let run = workflow_support::run(&client, &source.replace("PREDICTOR", predictor)).await;
        for (step, failed) in [("lenient", 2), ("marked", 1)] {
            let outputs = outputs(&run, step);
            assert_eq!(json!([outputs["rows"], outputs["failed_rows"]]), json!([5, failed]), "{run:?}");
            note(&run.steps[step].status.notes, "failed-rows");
            note(&run.steps[step].status.notes, "unseen-categories");
        }
        for (step, reason) in [("plain", "'open'"), ("imported", "2 rows could not be read")] {
            if predictor.starts_with("model") {
                assert!(error(&run, step).contains(reason), "{run:?}");
            } else {
                assert_eq!(outputs(&run, step)["failed_rows"], 2, "{run:?}");
            }
        }
        assert!(error(&run, "strict").contains("2 of 5"), "{run:?}");
        assert!(error(&run, "hopeless").contains("2 of 2"), "{run:?}");
        assert_eq!(run.steps["publish"].status.state, StepState::Skipped);
        let browser = Browser(Peer::router(cluster.workers()[0].router()));
        assert_shows(&browser.get(&format!("/runs/{}", run.summary.id)).await, &["Notes of lenient", "gold"]);
    }
}
