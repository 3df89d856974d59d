//! Imports, exports and sensors against an S3 server that checks signatures.

use std::{process::Command, time::Duration};

use dml::{Digest, view::NewRun};
use serde_json::json;

use super::{
    file, output_of,
    proxy::{Fault, Proxy},
    setting,
};
use crate::{
    common::{penguins, upload},
    workflow_http::{cluster_with, error, everything_about, one_step, outputs, sensed, start_sensor},
    workflow_support::{run, succeed, wait},
};

/// Returns the connection `lake` to a prefix. `server` is `s3` or `s3-tls`.
fn connection(server: &str, port: &str, prefix: &str) -> String {
    let scheme = if server == "s3" { "http" } else { "https" };
    format!(
        "[lake]\nurl = 's3://lake/{prefix}'\nendpoint = '{scheme}://127.0.0.1:{port}'\n\
         access_key_id = {{ file = '{0}.key' }}\nsecret_access_key = {{ file = '{0}.secret' }}\n",
        file(server)
    )
}

/// Returns the key of every write below a prefix.
fn versions(prefix: &str) -> Vec<String> {
    let keys =
        output_of(Command::new(setting("PYTHON")).args(["tests/transfers/store.py", "versions", prefix]));
    keys.lines().map(String::from).collect()
}

/// Returns a table whose CSV needs a multipart upload.
fn large_table() -> Vec<u8> {
    let rows = (0..9000_u32).map(|n| format!("\n{}", Digest::of(&n.to_le_bytes()).to_string().repeat(16)));
    ["text".into()].into_iter().chain(rows).collect::<String>().into_bytes()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the servers of tests/transfers/run.sh"]
async fn tables_go_to_a_bucket_and_back_over_tls() {
    let untrusted = connection("s3-tls", &setting("S3_TLS_PORT"), "team");
    let cluster = cluster_with(&format!("{untrusted}ca_file = '{}'", file("ca.pem"))).await;
    let client = cluster.client();
    let birds = upload(&client, "birds", penguins()).await;
    for place in
        ["url = 's3://lake/team/t.parquet'", "connection = 'lake', path = 'runs/', format = 'csv.gz'"]
    {
        let url =
            outputs(&client, &format!("export = {{ dataset = 'birds', {place} }}")).await["url"].clone();
        assert_eq!(
            outputs(&client, &format!("import = {{ url = {url} }}")).await["dataset"],
            json!(birds.id)
        );
    }
    let message = error(&client, "import = { url = 's3://lake/team/missing.csv' }").await;
    assert!(
        message.contains("s3://lake/team/missing.csv") && message.contains("does not exist"),
        "{message}"
    );
    let message =
        error(&cluster_with(&untrusted).await.client(), "import = { url = 's3://lake/team/t.parquet' }")
            .await;
    assert!(message.contains("certificate") && message.contains("ca_file"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the servers of tests/transfers/run.sh"]
async fn an_export_whose_response_is_lost_writes_one_object() {
    for (prefix, table, request) in
        [("small", penguins(), &b"PUT /lake"[..]), ("large", large_table(), b"<CompleteMultipartUpload")]
    {
        let proxy = Proxy::start(&setting("S3_PORT"), Fault::LoseResponse(request)).await;
        let cluster = cluster_with(&connection("s3", &proxy.port, prefix)).await;
        let client = cluster.client();
        let dataset = upload(&client, "t", table).await;
        let export = |mode: &str| {
            format!(
                "retries = 1\nexport = {{ dataset = 't', connection = 'lake', path = 't.csv', mode = '{mode}' }}"
            )
        };
        outputs(&client, &export("append")).await;
        assert!(proxy.has_fired());
        assert!(error(&client, &export("append")).await.contains("already exists: set mode"));
        assert_eq!(versions(prefix), [format!("{prefix}/t.csv")]);
        outputs(&client, &export("replace")).await;
        assert_eq!(versions(prefix).len(), 2);
        let imported = outputs(&client, "import = { connection = 'lake', path = 't.csv' }").await;
        assert_eq!(imported["dataset"], json!(dataset.id));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the servers of tests/transfers/run.sh"]
async fn keys_stay_below_the_prefix_and_secrets_stay_hidden() {
    let lake = connection("s3", &setting("S3_PORT"), "inside");
    let cluster = cluster_with(&lake).await;
    let client = cluster.client();
    upload(&client, "birds", penguins()).await;
    let source = |value: &str| {
        let step =
            one_step("export = { dataset = 'birds', connection = 'lake', path = '${params.v}/t.csv' }");
        format!("{step}\n[params]\nv = {{ type = 'string', default = '{value}' }}")
    };
    succeed(&client, &source("zoo ü a+b=c&d (1)")).await;
    for value in ["..", "../inside-not", "a?/../.."] {
        assert!(
            run(&client, &source(value)).await.summary.error.unwrap().contains("must stay below"),
            "{value}"
        );
    }
    for url in ["s3://lake/inside-not/t.csv", "s3://lake/inside/../t.csv", "s3://lakes/inside/t.csv"] {
        assert!(
            error(&client, &format!("export = {{ dataset = 'birds', url = '{url}' }}"))
                .await
                .contains("below")
        );
    }
    assert_eq!(versions("inside"), ["inside/zoo ü a+b=c&d (1)/t.csv"]);

    let cluster = cluster_with(&lake.replace("s3.secret", "s3-tls.secret")).await;
    let denied = run(&cluster.client(), &one_step("import = { connection = 'lake', path = 't.csv' }")).await;
    let text = everything_about(&cluster, &denied).await;
    assert!(text.contains("check secret_access_key"), "{:?}", denied.summary.error);
    for secret in ["s3.key", "s3-tls.secret"] {
        assert!(!text.contains(&std::fs::read_to_string(file(secret)).unwrap()));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the servers of tests/transfers/run.sh"]
async fn sensors_wait_for_objects_without_a_slot() {
    let cluster = cluster_with(&connection("s3", &setting("S3_PORT"), "sensed")).await;
    let client = cluster.client();
    for (sensor, path) in
        [("url = 's3://lake/sensed/a.csv'", "a.csv"), ("connection = 'lake', path = 'in/'", "in/b.csv")]
    {
        let id = start_sensor(&client, sensor).await;
        let export = format!("export = {{ dataset = 'other', connection = 'lake', path = '{path}' }}");
        succeed(&client, &one_step(&export).replace("'test'", "'writer'")).await;
        let found = sensed(&client, &id).await;
        assert_eq!((&found["path"], &found["bytes"]), (&json!(path), &json!(4)));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the servers of tests/transfers/run.sh"]
async fn an_export_does_not_overwrite_an_object_that_appears_meanwhile() {
    let export = "export = { dataset = 't', connection = 'lake', path = 't.csv' }";
    for (prefix, table, request) in [
        ("race-small", penguins(), &b"PUT /lake"[..]),
        ("race-large", large_table(), b"<CompleteMultipartUpload"),
    ] {
        let proxy = Proxy::start(&setting("S3_PORT"), Fault::Pause(request)).await;
        let slow = cluster_with(&connection("s3", &proxy.port, prefix)).await;
        let fast = cluster_with(&connection("s3", &setting("S3_PORT"), prefix)).await;
        upload(&slow.client(), "t", table).await;
        upload(&fast.client(), "t", b"a\n1\n".to_vec()).await;
        let id = slow.client().start_run(&NewRun::source(one_step(export))).await.unwrap().summary.id;
        while !proxy.has_fired() {
            assert!(
                !slow.client().run(&id, Duration::from_millis(50)).await.unwrap().summary.state.is_final()
            );
        }
        outputs(&fast.client(), export).await;
        proxy.resume();
        let message = wait(&slow.client(), &id).await.summary.error.expect(prefix);
        assert!(message.contains("another writer changed the object"), "{message}");
        assert_eq!(versions(prefix).len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the servers of tests/transfers/run.sh"]
async fn a_partition_of_a_delta_table_is_refused() {
    let cluster = cluster_with(&connection("s3", &setting("S3_PORT"), "delta")).await;
    let client = cluster.client();
    upload(&client, "rows", b"id,n\n1,2\n".to_vec()).await;
    let export =
        |path: &str| format!("export = {{ dataset = 'rows', connection = 'lake', path = '{path}' }}");
    let import = "import = { connection = 'lake', path = 't/day=1/' }";
    outputs(&client, &export("t/day=1/0.parquet")).await;
    outputs(&client, import).await;
    outputs(&client, &export("t/_delta_log/0.json")).await;
    assert!(error(&client, import).await.contains("deleted rows"));
}
