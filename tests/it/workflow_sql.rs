//! The `sql` step: types, joins and windows, data that looks like SQL, and limits.

use dml::{
    Client, Cluster,
    net::workflows::{WorkflowOptions, check},
    view::{RunState, RunView},
};
use serde_json::{Value, json};

use crate::{
    common::upload_whole,
    workflow_support::{cluster, run, succeed},
};

const ORDERS: &str = "id,zip,paid,day,at,amount,items
1,007,true,2026-01-30,2026-01-30T10:00:00.250,10.5,3
2,010,false,2026-01-31,2026-01-31T00:00:00,20,2
3,007,,2026-02-01,2026-02-01T23:59:59,,7
";

async fn with_orders() -> Cluster {
    let cluster = cluster(WorkflowOptions::default()).await;
    upload_whole(&cluster.client(), "orders", ORDERS.into()).await;
    cluster
}

/// Returns a definition with the step `q`, which has the table `t` unless `arguments` lists others.
fn definition(mut arguments: Value) -> String {
    if arguments.get("tables").is_none() {
        arguments["tables"] = json!({"t": "orders"});
    }
    json!({"name": "w", "steps": {"q": {"sql": arguments}}}).to_string()
}

fn output(run: &RunView, name: &str) -> Value {
    run.steps["q"].status.outputs[name].clone()
}

/// Returns the columns of a query's dataset as `NAME TYPE, …`, and its rows.
async fn dataset(client: &Client, arguments: Value) -> (String, Value) {
    let id = output(&succeed(client, &definition(arguments)).await, "dataset");
    let id = id.as_str().unwrap();
    let columns = client.dataset(id).await.unwrap().columns;
    let columns: Vec<_> =
        columns.iter().map(|column| format!("{} {}", column.name, column.r#type.name())).collect();
    (columns.join(", "), json!(client.rows(id, 0, 100).await.unwrap().rows))
}

async fn values(client: &Client, query: &str, bind: Value) -> Value {
    output(
        &succeed(client, &definition(json!({"query": query, "bind": bind, "output": "values"}))).await,
        "values",
    )
}

async fn failure(client: &Client, arguments: Value) -> String {
    let run = run(client, &definition(arguments)).await;
    assert_eq!(run.summary.state, RunState::Failed);
    run.steps["q"].status.error.clone().unwrap()
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{text:?} lacks {part:?}");
}

#[tokio::test]
async fn a_copy_of_a_table_is_the_same_dataset() {
    let cluster = with_orders().await;
    let client = cluster.client();
    let query = "with a as (select * from (select * from t)) select * from a order by id;";
    let run = succeed(&client, &definition(json!({"query": query}))).await;
    assert_eq!(output(&run, "dataset"), json!(client.dataset("orders").await.unwrap().id));
    assert_eq!(output(&run, "rows"), 3);
}

#[tokio::test]
async fn computed_columns_have_their_evident_types() {
    let cluster = with_orders().await;
    let client = cluster.client();
    let query = "select upper(zip) as code, items > 2 as many, coalesce(t.paid, false) as settled,
        case when items > 2 then 1 else 0 end as counted, cast(paid as integer) as bit, paid + 0 as sum,
        iif(id = 1, true, false) as first, date(day, '+1 day') as next, datetime(at, '+1 hour') as later,
        max(day) over () as last, items / 2 as half, cast(items / 2 as integer) as pairs, 'NA' as country,
        null as nothing_yet, id as label from t";
    let (columns, rows) = dataset(&client, json!({"query": query, "types": {"label": "text"}})).await;
    assert_eq!(
        columns,
        "code text, many boolean, settled boolean, counted integer, bit integer, sum integer, first boolean, \
         next date, later datetime, last date, half float, pairs integer, country text, nothing_yet float, label text"
    );
    let first = json!({
        "code": "007", "many": true, "settled": true, "counted": 1, "bit": 1, "sum": 1, "first": true,
        "next": "2026-01-31", "later": "2026-01-30T11:00:00", "last": "2026-02-01", "half": 1.5, "pairs": 1,
        "country": "NA", "nothing_yet": null, "label": "1",
    });
    assert_eq!(rows[0], first);

    let error =
        failure(&client, json!({"query": "select items / 3 as n from t", "types": {"n": "integer"}})).await;
    assert_contains(&error, "row 2");
    let error = failure(&client, json!({"query": "select id from t", "types": {"ids": "text"}})).await;
    assert_contains(&error, "a type is given for 'ids'");
}

#[tokio::test]
async fn joins_windows_and_functions_work() {
    let cluster = with_orders().await;
    let client = cluster.client();
    upload_whole(&client, "zones", "zip,city\n007,Lisbon\n010,Porto\n".into()).await;
    let query = "select city, sum(items) over (partition by zip order by day) as running,
        lag(paid) over (order by id) as paid_before, var_pop(items) over (order by id rows 1 preceding) as spread
        from t join zones using (zip) order by id";
    let (_, rows) =
        dataset(&client, json!({"query": query, "tables": {"t": "orders", "zones": "zones"}})).await;
    let expected = json!([
        {"city": "Lisbon", "running": 3, "paid_before": null, "spread": 0.0},
        {"city": "Porto", "running": 2, "paid_before": true, "spread": 0.25},
        {"city": "Lisbon", "running": 10, "paid_before": false, "spread": 6.25},
    ]);
    assert_eq!(rows, expected);
    let query = "select stddev(items) from t union all values (ln(1)), (pow(2, 10)), (sqrt(-1)), (ln(0)), (1 / 0), \
        (7 - 6 / 4 * 2), (length('a/b')) -- 1/2";
    assert_eq!(
        values(&client, query, json!({})).await,
        json!([7_f64.sqrt(), 0.0, 1024.0, null, null, null, 4.0, 3.0])
    );
}

#[tokio::test]
async fn dates_and_times_compare_chronologically() {
    let cluster = with_orders().await;
    let client = cluster.client();
    let bind = json!({"start": "2026-01-31T00:00:00Z", "end": "2026-02-01 00:00:00"});
    for column in ["day", "at"] {
        let query = format!("select id from t where {column} >= :start and {column} < :end");
        assert_eq!(values(&client, &query, bind.clone()).await, json!([2]), "{column}");
    }
    assert_eq!(values(&client, "select a.id from t a join t b on a.day = b.at", json!({})).await, json!([2]));
    let query = "select substr(:interval_end, 1, 19) = datetime(:interval_end)";
    assert_eq!(values(&client, query, json!({})).await, json!([true]));
}

#[tokio::test]
async fn small_results_drive_fan_out_and_conditions() {
    let cluster = with_orders().await;
    let source = r#"
        name = "w"
        params.least = { type = "integer", default = 2 }
        [steps.zips]
        sql = { query = "select distinct zip from t where items >= :least order by 1", tables.t = "orders", output = "values" }
        [steps.none]
        sql = { query = "select * from t where false", tables.t = "orders", allow_empty = true }
        [steps.q]
        when = "none.rows == 0"
        for_each = "${zips.values}"
        sql = { query = "select sum(items) as n from t where zip = :item", tables.t = "orders", output = "records" }
    "#;
    assert_eq!(
        output(&succeed(&cluster.client(), source).await, "records"),
        json!([[{"n": 10}], [{"n": 2}]])
    );
    assert_contains(
        &failure(&cluster.client(), json!({"query": "select * from t where false"})).await,
        "no rows",
    );
}

#[tokio::test]
async fn an_empty_result_warns_when_it_takes_the_name_of_a_dataset_with_rows() {
    let cluster = with_orders().await;
    let arguments = json!({"query": "select id from t where id < 0", "name": "orders", "allow_empty": true});
    let run = succeed(&cluster.client(), &definition(arguments)).await;
    let notes = &run.steps["q"].status.notes;
    assert!(notes.iter().any(|note| note.warning && note.code == "replaced-by-empty"), "{notes:?}");
}

#[tokio::test]
async fn stored_empty_strings_warn_and_an_empty_result_with_the_default_name_does_not() {
    let cluster = with_orders().await;
    for (query, expected) in [
        ("select id, split_part(zip, ',', 2) as x from t", "inexact-result"),
        ("select id from t where id < 0", ""),
    ] {
        let run = succeed(&cluster.client(), &definition(json!({"query": query, "allow_empty": true}))).await;
        let codes: Vec<&str> = run.steps["q"].status.notes.iter().map(|note| note.code.as_str()).collect();
        assert_eq!(codes.join(" "), expected, "{query}");
    }
}

#[tokio::test]
async fn parameters_and_names_stay_data() {
    let cluster = with_orders().await;
    let client = cluster.client();
    let text = "x' or '1'='1'; drop table t; --";
    let query = "select count(*) from t where zip = :text union all select :text";
    assert_eq!(values(&client, query, json!({"text": text})).await, json!(["0", text]));
    let query = "select id from t where zip in (select value from json_each(:zips))";
    assert_eq!(values(&client, query, json!({"zips": ["010", text]})).await, json!([2]));

    let column = "a\" text); drop table t; --";
    upload_whole(
        &client,
        "odd",
        format!("\"{}\",select\n\"{text}\",1\n", column.replace('"', "\"\"")).into(),
    )
    .await;
    let arguments = json!({"query": "select * from \"t\"\" (x); --\"", "tables": {"t\" (x); --": "odd"}});
    assert_eq!(dataset(&client, arguments).await.1, json!([{column: text, "select": 1}]));
}

#[test]
fn the_check_reports_mistakes_and_forbidden_statements() {
    let too_long = format!("select '{}'", "x".repeat(64 << 10));
    let too_deep = format!("select 1{}", " union select 1".repeat(200));
    for (query, message) in [
        ("select * from t where zip = '${params.zip}'", "is not replaced in a query"),
        ("select :days", "the placeholder :days has no value"),
        ("select ?", "must have the form :NAME"),
        ("select *\nform t", "syntax error, at line 2, column 1"),
        ("select * from orders", "no such table: orders"),
        ("select nope(1)", "no such function"),
        ("select cast(day as date) from t", "write date(x)"),
        ("attach ':memory:' as other", "single SELECT"),
        ("pragma cache_size", "single SELECT"),
        ("select 1; select 2", "single SELECT"),
        ("with a as (select 1) delete from t", "single SELECT"),
        ("select * from sqlite_master", "only its own tables"),
        ("select * from pragma_database_list", "only its own tables"),
        ("select random()", "cannot use random()"),
        ("select current_date", "the clock"),
        ("select sqlite_version()", "cannot use sqlite_version()"),
        (&too_long, "longer than 64 KiB"),
        (&too_deep, "more than 200 SELECTs"),
    ] {
        let errors = check(&definition(json!({"query": query}))).errors;
        assert!(errors.iter().any(|error| error.message.contains(message)), "{message}: {errors:?}");
    }
    let valid = "select a, ':b', \"c:d\" from t /* :e */ where f >= :interval_start";
    assert!(check(&definition(json!({"query": valid}))).errors.is_empty());
    assert!(!check(&definition(json!({"query": valid, "limits": {"time": "soon"}}))).errors.is_empty());
}

#[tokio::test]
async fn a_query_cannot_reach_the_clock_or_random_numbers() {
    let cluster = with_orders().await;
    let client = cluster.client();
    for expression in [
        "date('now')",
        "unixepoch()",
        "strftime('%s')",
        "datetime(:when)",
        "julianday('n' || 'ow')",
        "timediff(day, 'now')",
        "unixepoch('subsec')",
        "datetime(at, 'localtime')",
    ] {
        let arguments = json!({"query": format!("select {expression} from t"), "bind": {"when": "NOW"}});
        assert_contains(&failure(&client, arguments).await, "cannot use the clock");
    }
    let arguments = json!({"query": "select count(*) from pragma_database_list"});
    assert_contains(&failure(&client, arguments).await, "only its own tables");
    // The check stops at the first column that it does not know.
    assert_contains(&failure(&client, json!({"query": "select id, random() from t"})).await, "random()");
    assert_contains(&failure(&client, json!({"query": "select \"zpi\" from t"})).await, "no such column");
}

#[tokio::test]
async fn every_limit_ends_a_query_with_its_own_error() {
    let cluster = with_orders().await;
    let client = cluster.client();
    let endless =
        |select: &str| format!("with recursive n(i) as (select 1 union all select i + 1 from n) {select}");
    let wide = "select printf('%.*c', 2000, 'x') || i as s from n";
    for (arguments, message) in [
        (
            json!({"query": endless("select count(*) from n"), "limits": {"time": "1s"}}),
            "ran for more than 1s",
        ),
        (json!({"query": endless("select i from n"), "limits": {"rows": 50}}), "more than 50 rows"),
        (json!({"query": endless("select i from n"), "output": "values"}), "more than 1,000 rows"),
        (
            json!({"query": endless(&format!("{wide} limit 900")), "output": "values"}),
            "too large for a step's outputs",
        ),
        (json!({"query": endless(wide), "limits": {"disk": "8MiB"}}), "of temporary files"),
        (json!({"query": "select zeroblob(5000000) || ''"}), "a string or a row of the query is larger"),
        (json!({"query": "select x'00' as b"}), "is a blob"),
        (json!({"query": "select id, zip as ID from t"}), "two columns named 'ID'"),
    ] {
        assert_contains(&failure(&client, arguments).await, message);
    }
    if cfg!(target_os = "linux") {
        let arguments = json!({"query": endless(&format!("{wide} order by s")), "limits": {"disk": "32MiB", "time": "30s"}});
        assert_contains(&failure(&client, arguments).await, "of temporary files");
    }
    assert_eq!(values(&client, "select count(*) from t", json!({})).await, json!([3]));
}

#[tokio::test]
async fn a_timeout_stops_the_thread_of_a_query() {
    let cluster = with_orders().await;
    let client = cluster.client();
    // If these kept running, they would hold all four permits of the process for ten minutes.
    let source = r#"
        name = "endless"
        [steps.q]
        sql.query = "with recursive n(i) as (select 1 union all select i + 1 from n) select count(*) from n"
        for_each = [1, 2, 3, 4]
        timeout = "1s"
        retries = 1
        retry_delay = "1s"
    "#;
    assert_eq!(run(&client, source).await.summary.state, RunState::Failed);
    assert_eq!(values(&client, "select count(*) from t", json!({})).await, json!([3]));
}
