//! The `sql` step with the engine DuckDB.

use dml::{
    Client, Cluster,
    net::workflows::{WorkflowOptions, check, duckdb_tables},
};
use serde_json::{Value, json};

use crate::{
    common::upload_whole,
    workflow_support::{cluster, run, succeed},
};

const ORDERS: &str = "id,zip,paid,day,seen
3,007,,2026-02-01,2026-02-01T23:59:59
1,007,true,2026-01-30,2026-01-30T10:00:00.250
2,010,false,2026-01-31,2026-01-31T00:00:00
";

async fn with_orders() -> Cluster {
    let cluster = cluster(WorkflowOptions::default()).await;
    upload_whole(&cluster.client(), "orders", ORDERS.into()).await;
    cluster
}

/// Returns a definition with the step `q`, which by default runs in DuckDB over the table `t`.
fn definition(mut arguments: Value) -> String {
    let fields = arguments.as_object_mut().unwrap();
    fields.entry("engine").or_insert(json!("duckdb"));
    fields.entry("tables").or_insert(json!({"t": "orders"}));
    json!({"name": "w", "steps": {"q": {"sql": arguments}}}).to_string()
}

async fn dataset(client: &Client, arguments: Value) -> String {
    let run = succeed(client, &definition(arguments)).await;
    run.steps["q"].status.outputs["dataset"].as_str().unwrap().into()
}

async fn rows(client: &Client, dataset: &str) -> Value {
    json!(client.rows(dataset, 0, 100).await.unwrap().rows)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs duckdb"]
async fn queries_are_right_refused_or_warned() {
    let cluster = with_orders().await;
    let flights = "departure,month,timestamp\n2013-11-10T18:00:00-05:00,2013-11,2013-11-10T23:00:00Z\n";
    upload_whole(&cluster.client(), "flights", flights.into()).await;
    for line in include_str!("duckdb_queries.ndjson").lines() {
        let mut case: Value = serde_json::from_str(line).unwrap();
        let [values, warning, error] =
            ["values", "warning", "error"].map(|key| case.as_object_mut().unwrap().remove(key));
        case["output"] = json!("values");
        let run = run(&cluster.client(), &definition(case)).await;
        let status = &run.steps["q"].status;
        let message = status.error.as_deref().unwrap_or_default();
        if let Some(error) = error {
            assert!(message.contains(error.as_str().unwrap()), "{line}: {message}");
            continue;
        }
        assert_eq!(status.outputs.get("values"), values.as_ref(), "{line}: {message}");
        let codes: Vec<Value> = status.notes.iter().map(|note| json!(note.code)).collect();
        assert_eq!(codes, Vec::from_iter(warning), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs duckdb"]
async fn equal_rows_give_the_same_dataset() {
    let cluster = with_orders().await;
    let client = cluster.client();
    let orders = client.dataset("orders").await.unwrap().id.to_string();
    assert_eq!(dataset(&client, json!({"query": "from t"})).await, orders);

    // This has two chunks.
    let large =
        dataset(&client, json!({"query": "select -range as n, range % 50000 as k from range(600000)"})).await;
    assert_eq!(dataset(&client, json!({"query": "from t", "tables": {"t": large}})).await, large);
    let grouped = json!({"query": "select k, sum(n) as total from t group by k", "tables": {"t": large}});
    let expected = json!({"query": "select range as k, -12 * range - 66 * 50000 as total from range(50000)"});
    assert_eq!(dataset(&client, grouped).await, dataset(&client, expected).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs duckdb"]
async fn both_engines_write_and_read_tables_without_rows() {
    let cluster = with_orders().await;
    let client = cluster.client();
    for engine in ["duckdb", "sqlite"] {
        let arguments =
            json!({"engine": engine, "query": "select * from t where id < 0", "allow_empty": true});
        let empty = dataset(&client, arguments).await;
        let columns = client.dataset(&empty).await.unwrap().columns;
        let types: Vec<_> = columns.iter().map(|column| column.r#type.name()).collect();
        assert_eq!(types, ["integer", "text", "boolean", "date", "datetime"], "{engine}");
        let query = "select count(*) as n, count(e.zip) as matched from t left join e on t.id = e.id";
        let joined = dataset(
            &client,
            json!({"engine": engine, "query": query, "tables": {"t": "orders", "e": empty}}),
        )
        .await;
        assert_eq!(rows(&client, &joined).await, json!([{"n": 3, "matched": 0}]), "{engine}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs duckdb"]
async fn copied_columns_keep_their_formats() {
    let cluster = cluster(WorkflowOptions::default()).await;
    let client = cluster.client();
    upload_whole(&client, "orders", "id,day\n1,31/01/2026\n2,01/02/2026\n".into()).await;
    let original = client.dataset("orders").await.unwrap().formats.column("day");
    let derived = dataset(&client, json!({"query": "select day as placed, day + 1 as due from t"})).await;
    let formats = client.dataset(&derived).await.unwrap().formats;
    assert_eq!(formats.column("placed"), original);
    assert_ne!(formats.column("due"), original);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs duckdb"]
async fn a_time_of_day_keeps_its_spelling_or_warns() {
    let cluster = cluster(WorkflowOptions::default()).await;
    let client = cluster.client();
    upload_whole(&client, "orders", "id,clock\n1,09:00\n2,08:15\n".into()).await;
    for (query, spellings, warns) in [
        ("select clock from t", json!({"clock": "%H:%M"}), false),
        ("select min(clock) as earliest from t", json!({}), true),
        ("select min(clock) from t", json!({}), true),
    ] {
        let run = succeed(&client, &definition(json!({"query": query}))).await;
        let status = &run.steps["q"].status;
        assert_eq!(status.notes.iter().any(|note| note.code == "date-as-text"), warns, "{query}");
        let result = client.dataset(status.outputs["dataset"].as_str().unwrap()).await.unwrap();
        assert_eq!(json!(result.time_spellings), spellings, "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs duckdb"]
async fn a_query_cannot_read_a_file() {
    let cluster = with_orders().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("outside.csv");
    std::fs::write(&file, ORDERS).unwrap();
    let run =
        run(&cluster.client(), &definition(json!({"query": format!("from '{}'", file.display())}))).await;
    let error = run.steps["q"].status.error.clone().unwrap();
    assert!(error.contains("only its own tables"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs duckdb"]
async fn the_manuals_features_use_nothing_after_the_cutoff() {
    let cluster = cluster(WorkflowOptions::default()).await;
    let client = cluster.client();
    for (name, table) in [
        ("labels", "customer,cutoff,churned\n1,2024-03-01,false\n1,2024-06-01,true\n2,2024-03-01,true\n"),
        ("plans", "customer,valid_from,plan\n1,2023-01-01,basic\n1,2024-04-01,pro\n2,2024-03-02,pro\n"),
        (
            "orders",
            "customer,day,amount\n1,2023-11-01,100\n1,2024-02-20,10\n1,2024-03-01,20\n1,2024-05-30,5\n",
        ),
    ] {
        upload_whole(&client, name, table.into()).await;
    }
    let (_, section) =
        include_str!("../../../docs/guides/sql.md").split_once("## Feature engineering").unwrap();
    succeed(&client, section.split("```").nth(1).unwrap().strip_prefix("toml").unwrap()).await;
    let expected = json!([
        {"customer": 1, "cutoff": "2024-03-01", "churned": false, "plan": "basic", "recency": 10, "spent_90d": 10},
        {"customer": 2, "cutoff": "2024-03-01", "churned": true, "plan": null, "recency": null, "spent_90d": 0},
        {"customer": 1, "cutoff": "2024-06-01", "churned": true, "plan": "pro", "recency": 2, "spent_90d": 5},
    ]);
    assert_eq!(rows(&client, "churn.features").await, expected);
}

#[test]
fn a_definition_is_checked_without_the_program() {
    for (arguments, message) in [
        (json!({"query": "select 1; select 2"}), "single SELECT"),
        (json!({"query": ".print x"}), "single SELECT"),
        (json!({"query": "select :days"}), ":days has no value"),
        (json!({"query": "select $1"}), "the form :NAME"),
        (json!({"query": "select 'a"}), "syntax error"),
        (json!({"query": "select 1", "limits": {"memory": "1MiB"}}), "at least 128MiB"),
        (
            json!({"query": "select 1", "engine": "sqlite", "limits": {"threads": 2}}),
            "only the engine duckdb",
        ),
        (json!({"query": "select 1", "engine": "${run.id}"}), "unknown variant"),
    ] {
        let errors = check(&definition(arguments)).errors;
        assert!(errors.iter().any(|error| error.message.contains(message)), "{message}: {errors:?}");
    }
    let valid = "from t select a::int, l[b:c], {'d':e}, f: 1, $$ :g; $$ /* :h */ where i>=:interval_start;";
    assert!(check(&definition(json!({"query": valid}))).errors.is_empty());
}

#[test]
fn tables_are_found_without_the_program() {
    let query = "with c as (select x, y from a) from c, \"b.1\" b asof join (from d) using (k, l), range(3) order by x, y";
    assert_eq!(duckdb_tables(query), ["a", "b.1", "d"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs duckdb"]
async fn a_cast_that_drops_the_offsets_of_a_column_warns() {
    let cluster = with_orders().await;
    let client = cluster.client();
    let query = "select '2026-01-01 23:00:00-05' as zoned, '2026-01-01 23:00:00+00:00' as utc";
    let table = dataset(&client, json!({"query": query, "name": "times"})).await;
    for (expression, warns) in [
        ("zoned::timestamp", true),
        ("trim(zoned)::date", true),
        ("zoned = timestamp '2026-01-02'", true),
        ("zoned::timestamptz::date", false),
        ("zoned", false),
        ("utc::timestamp", false),
    ] {
        let arguments = json!({"query": format!("select {expression} as x from t"), "tables": {"t": table}});
        let run = succeed(&client, &definition(arguments)).await;
        assert_eq!(
            run.steps["q"].status.notes.iter().any(|note| note.code == "sql-dates"),
            warns,
            "{expression}"
        );
    }
}
