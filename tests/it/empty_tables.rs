//! A table without rows is a dataset with its columns, wherever a dataset is used.

use std::{
    collections::BTreeMap,
    io::{Cursor, Write},
};

use arrow_array::RecordBatch;
use axum::{
    body::{Body, to_bytes},
    extract::Request,
};
use dml::{
    Client, ClientError, Peer,
    compute::table::{Limits, OutputFormat, read_rows},
    snapshot::{RestoreOptions, SaveOptions, Snapshot},
    view::{DatasetView, StepState},
};
use futures_util::stream;

use crate::{
    common::upload,
    workflow_http::{cluster_with, error, outputs},
    workflow_support::succeed,
};

const ALL_TYPES: &str = "i,f,b,t,d,at\n7,0.5,true,a,2026-01-31,2026-01-31T10:00:00\n";

/// Returns the columns of a CSV table, with their types and without its rows.
pub(crate) fn without_rows(csv: &str, format: OutputFormat) -> Vec<u8> {
    let schema = read_rows(csv.as_bytes(), &Limits::default()).unwrap().schema();
    format.encode(&RecordBatch::new_empty(schema)).unwrap()
}

pub(crate) async fn store(client: &Client, name: &str, file: Vec<u8>) -> Result<DatasetView, ClientError> {
    client.upload(name, "application/octet-stream", stream::iter([Ok(file.into())])).await
}

async fn download(client: &Client, name: &str, format: OutputFormat) -> Vec<u8> {
    to_bytes(client.content(name, format.media_type()).await.unwrap(), usize::MAX).await.unwrap().into()
}

fn schema(dataset: &DatasetView) -> Vec<String> {
    dataset.columns.iter().map(|column| format!("{} {}", column.name, column.r#type.name())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn columns_survive_uploads_downloads_pages_and_snapshots() {
    let cluster = cluster_with("").await;
    let client = cluster.client();
    let dataset = store(&client, "none", without_rows(ALL_TYPES, OutputFormat::Arrow)).await.unwrap();
    assert_eq!(dataset.rows, 0);
    assert_eq!(schema(&dataset), ["i integer", "f float", "b boolean", "t text", "d date", "at datetime"]);
    for format in [OutputFormat::Arrow, OutputFormat::Feather, OutputFormat::Parquet] {
        let file = download(&client, "none", format).await;
        assert_eq!(store(&client, "none", file).await.unwrap().id, dataset.id, "{format:?}");
    }
    let mut parts = zip::ZipWriter::new(Cursor::new(Vec::new()));
    for name in ["part-0.parquet", "part-1.parquet"] {
        parts.start_file(name, zip::write::SimpleFileOptions::default()).unwrap();
        parts.write_all(&without_rows(ALL_TYPES, OutputFormat::Parquet)).unwrap();
    }
    assert_eq!(store(&client, "none", parts.finish().unwrap().into_inner()).await.unwrap().id, dataset.id);
    assert_eq!(download(&client, "none", OutputFormat::Json).await, b"[]\n");
    assert_eq!(client.rows("none", 0, 10).await.unwrap().total, 0);

    let worker = Peer::router(cluster.workers()[0].router());
    for path in ["/datasets", "/datasets/none", "/train?dataset=none&target=f"] {
        let response = worker.call(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(response.status(), 200, "{path}");
    }

    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    snapshot.save(&client, SaveOptions::default()).await.unwrap();
    let copy = cluster_with("").await;
    snapshot.restore(&copy.client(), RestoreOptions::default()).await.unwrap();
    assert_eq!(download(&copy.client(), "none", OutputFormat::Csv).await, b"i,f,b,t,d,at\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_cannot_pass_for_the_content_of_a_file() {
    let cluster = cluster_with("").await;
    let file = without_rows("dml-content/0123456789abcdef/0/0\na\n", OutputFormat::Arrow);
    let refusal = store(&cluster.client(), "t", file).await.unwrap_err().to_string();
    assert!(refusal.contains("reserved name"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn predictions_have_their_columns_and_training_is_refused() {
    let cluster = cluster_with("").await;
    let client = cluster.client();
    let rows: Vec<String> = (0..60).map(|x| format!("{x},{}", if x < 30 { "low" } else { "high" })).collect();
    let csv = format!("x,y\n{}\n", rows.join("\n"));
    store(&client, "none", without_rows(&csv, OutputFormat::Arrow)).await.unwrap();
    upload(&client, "some", csv.into_bytes()).await;
    client
        .put_feature_set("doubled", "select x * 2 as z, y from input", "some", BTreeMap::new())
        .await
        .unwrap();

    for (name, features) in [("plain", "['x']"), ("derived", "'doubled'")] {
        let fit = format!("target = 'y', features = {features}, models = [{{ kind = 'logistic' }}]");
        outputs(&client, &format!("train = {{ dataset = 'some', name = '{name}', {fit} }}")).await;
        outputs(&client, &format!("deploy = {{ name = '{name}', model = '{name}' }}")).await;
        for predictor in ["model", "deployment"] {
            let mut results = Vec::new();
            for dataset in ["some", "none"] {
                let step =
                    format!("predict = {{ {predictor} = '{name}', dataset = '{dataset}', keep = ['x'] }}");
                let predicted = outputs(&client, &step).await;
                results.push(client.dataset(predicted["dataset"].as_str().unwrap()).await.unwrap());
            }
            assert_eq!(
                (results[1].rows, schema(&results[1])),
                (0, schema(&results[0])),
                "{name} {predictor}"
            );
        }
        for step in [
            format!("train = {{ dataset = 'none', {fit} }}"),
            format!("tune = {{ dataset = 'none', {fit} }}"),
            format!("evaluate = {{ dataset = 'none', model = '{name}' }}"),
        ] {
            let message = error(&client, &step).await;
            assert!(message.contains("the table has no rows"), "{step}: {message}");
        }
    }

    let members =
        "models = [{ kind = 'logistic' }, { kind = 'decision_tree' }], ensemble.method = 'averaging'";
    let blend = outputs(&client, &format!("train = {{ dataset = 'some', target = 'y', {members} }}")).await;
    for dataset in ["some", "none"] {
        let step = format!(
            "predict = {{ model = {}, dataset = '{dataset}', name = 'of-{dataset}' }}",
            blend["model"]
        );
        outputs(&client, &step).await;
    }
    let empty = client.dataset("of-none").await.unwrap();
    assert_eq!((empty.rows, schema(&empty)), (0, schema(&client.dataset("of-some").await.unwrap())));

    let query = "select count(*) as n from a left join b on a.x = b.x where b.y is null";
    let joined =
        outputs(&client, &format!("sql = {{ query = '{query}', tables = {{ a = 'some', b = 'none' }} }}"))
            .await;
    assert_eq!(download(&client, joined["dataset"].as_str().unwrap(), OutputFormat::Csv).await, b"n\n60\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_file_never_takes_a_name_silently() {
    let cluster = cluster_with("").await;
    let client = cluster.client();
    let full = upload(&client, "orders", ALL_TYPES.into()).await;
    let file = without_rows(ALL_TYPES, OutputFormat::Parquet);
    client.put_file("quiet.parquet", file.clone(), None).await.unwrap();
    let refusal = error(&client, "import = { file = 'quiet.parquet', name = 'orders' }").await;
    assert!(refusal.contains("allow_empty"), "{refusal}");
    assert_eq!(client.dataset("orders").await.unwrap().id, full.id);

    for (name, warns) in [("new", false), ("orders", true)] {
        store(&client, name, file.clone()).await.unwrap();
        let notes = client.dataset(name).await.unwrap().notes;
        assert_eq!(
            notes.iter().any(|note| note.warning && note.code == "replaced-by-empty"),
            warns,
            "{name}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn guards_and_fallbacks_for_an_empty_result_still_apply() {
    let cluster = cluster_with("").await;
    let client = cluster.client();
    upload(&client, "orders", ALL_TYPES.into()).await;
    let start = "name = 'guarded'
        [steps.fetch]
        sql = { query = 'select * from o where i < 0', tables.o = 'orders', allow_empty = true }
        [steps.next]";
    for (guard, is_null) in [("fetch.rows > 0", false), ("fetch.dataset != null", true)] {
        let run = succeed(&client, &format!("{start}\nwhen = '{guard}'\nset.x = 1")).await;
        assert_eq!(run.steps["next"].status.state, StepState::Skipped, "{guard}");
        assert_eq!(run.steps["fetch"].status.outputs["dataset"].is_null(), is_null, "{guard}");
    }
    for (copy, output, is_null) in [
        ("set.a = '${fetch.dataset}'", "a", true),
        ("set.a.b = '${fetch.dataset}'", "a.b", true),
        ("import.dataset = '${fetch.dataset}'", "dataset", false),
    ] {
        let source = format!("{start}\n{copy}\n[steps.last]\nwhen = 'next.{output} != null'\nset.x = 1");
        let run = succeed(&client, &source).await;
        assert_eq!(run.steps["last"].status.state == StepState::Skipped, is_null, "{copy}");
        assert_eq!(
            run.steps["fetch"].status.notes.iter().any(|note| note.code == "empty-not-null"),
            !is_null
        );
        assert_eq!(run.steps["next"].status.notes.iter().any(|note| note.code == "empty-not-null"), !is_null);
    }
    let fallback = r#"set.table = "${fetch.dataset ?? 'orders'}""#;
    let run = succeed(&client, &format!("{start}\n{fallback}")).await;
    assert_eq!(run.steps["next"].status.outputs["table"], "orders");
}

#[tokio::test(flavor = "multi_thread")]
async fn importing_an_empty_string_warns_or_fails_if_strict() {
    let cluster = crate::workflow_support::cluster(Default::default()).await;
    let client = &cluster.client();
    client.put_file("in.csv", "n,s\n1,x\n2,\"\"\n", None).await.unwrap();
    assert!(error(client, "import = { file = 'in.csv', strict = true }").await.contains("empty strings"));
    let run = succeed(client, "name = 'w'\nsteps.a.import.file = 'in.csv'").await;
    assert!(run.steps["a"].status.notes.iter().any(|note| note.code == "empty-strings"));
}
