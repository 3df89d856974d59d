//! Stores that lack features of Amazon S3 or use its rarer ones, and prefixes that other programs write to.

use dml::{
    Cluster,
    net::transport::s3::{S3Settings, S3Url},
};
use futures_util::TryStreamExt;

use super::{DiskCluster, store::MockStore};
use crate::{
    common::{houses, upload, upload_whole},
    workflow_http::{cluster_with, error, everything_about, one_step, outputs},
    workflow_support::succeed,
};

/// Starts a cluster with the connection `lake`.
async fn connected(store: &MockStore, fields: &str) -> Cluster {
    let keys = "access_key_id = 'test-key-id'\nsecret_access_key = 'test-secret'";
    cluster_with(&format!("[lake]\nurl = 's3://tables'\nendpoint = '{}'\n{keys}\n{fields}", store.endpoint))
        .await
}

/// Starts a store with these objects, each a day newer than the one before.
async fn store_with(objects: &[(&'static str, &'static str)]) -> MockStore {
    let store = MockStore::start().await;
    for (&(key, content), day) in objects.iter().zip(0_u32..) {
        store.state().objects.insert(key.into(), (content.into(), day));
    }
    store
}

#[tokio::test(flavor = "multi_thread")]
async fn markers_unfinished_files_and_unreadable_keys_are_not_data() {
    let store = store_with(&[
        ("in/day=1/0.csv", "a\n1\n"),
        ("in/day=1/_SUCCESS", ""),
        ("in/day=2/", ""),
        ("in/day=3_$folder$", ""),
        ("in/_temporary/0/1.csv", "a\n2\n"),
        ("in/logs//2.csv", "a\n3\n"),
    ])
    .await;
    let cluster = connected(&store, "").await;
    let client = cluster.client();
    let sensor = succeed(&client, &one_step("wait = { connection = 'lake', path = 'in/' }")).await;
    assert_eq!(sensor.steps["s"].status.outputs["path"], "in/day=1/_SUCCESS");
    assert!(everything_about(&cluster, &sensor).await.contains("logs//2.csv"));
    assert!(
        error(&client, "wait = { connection = 'lake', path = 'in/logs/' }").await.contains("rename them")
    );

    let step = one_step("import = { connection = 'lake', path = 'in/', read = { member = 'day=1*' } }");
    let import = succeed(&client, &step).await;
    assert_eq!(import.steps["s"].status.outputs["rows"], 1);
    assert!(everything_about(&cluster, &import).await.contains("has not committed"));
    assert!(error(&client, "import = { connection = 'lake', path = 'in/' }").await.contains("logs//2.csv"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_timeout_is_retried_and_counts_as_transient() {
    let store = store_with(&[("in/a%2Fb%25/c", "a")]).await;
    let settings = S3Settings::new("key".into(), "secret".into(), None, None, Some(store.endpoint.clone()));
    store.state().fault = Some((1, 400, "RequestTimeout"));
    let listing = settings.list(&S3Url::parse("s3://tables/in").unwrap()).unwrap();
    assert_eq!(listing.try_collect::<Vec<_>>().await.unwrap()[0].name, "a%2Fb%25/c");

    // This client makes one attempt, so the retry is that of the storage.
    let mut storage = store.storage("dml");
    storage.retry_timeout = std::time::Duration::from_secs(60);
    store.state().fault = Some((1, 400, "RequestTimeout"));
    storage.put("chunk", "a".into()).await.unwrap();
    assert!(store.keys().contains("dml/chunk"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_keeps_its_reason() {
    let store = MockStore::start().await;
    for (code, remedy) in [
        ("InvalidObjectState", "restore"),
        ("KMS.AccessDenied", "kms:Decrypt"),
        ("AccessDenied", "s3:GetObject"),
    ] {
        store.state().fault = Some((1, 403, code));
        let detail = store.storage("dml").get("chunk").await.unwrap_err().detail;
        assert!(detail.contains(&format!("{code}: injected")) && detail.contains(remedy), "{detail}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_deleted_singly_without_bulk_deletes() {
    for (status, code) in [(501, "NotImplemented"), (405, "MethodNotAllowed"), (404, "NoSuchKey")] {
        let store = store_with(&[("dml/p/a", "a"), ("dml/p/b", "b"), ("dml/p/c", "c")]).await;
        store.state().bulk_delete_fault = Some((status, code));
        store.storage("dml").delete("p", &["absent".into(), "a".into(), "b".into()]).await.unwrap();
        assert_eq!(Vec::from_iter(store.keys()), ["dml/p/c"], "{code}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn exports_can_do_without_conditional_writes() {
    let store = MockStore::start().await;
    store.state().lacks_conditional_writes = true;
    let export = |mode: &str| {
        format!("export = {{ dataset = 't', connection = 'lake', path = 't.csv', mode = '{mode}' }}")
    };
    let strict = connected(&store, "").await;
    upload(&strict.client(), "t", b"a\n1\n".to_vec()).await;
    assert!(error(&strict.client(), &export("append")).await.contains("conditional_writes = false"));

    let cluster = connected(&store, "conditional_writes = false").await;
    let client = cluster.client();
    upload(&client, "t", b"a\n1\n".to_vec()).await;
    outputs(&client, &export("append")).await;
    assert!(error(&client, &export("append")).await.contains("already exists"));
    upload(&client, "t", b"a\n2\n".to_vec()).await;
    outputs(&client, &export("replace")).await;
    assert_eq!(store.state().objects["t.csv"].0, "a\n2\n");

    let two_parts = format!("a\n{}", format!("{}\n", "x".repeat(999)).repeat(8_500));
    upload_whole(&strict.client(), "t", two_parts.clone().into_bytes()).await;
    assert!(error(&strict.client(), &export("replace")).await.contains("conditional_writes = false"));
    assert_eq!(store.state().objects["t.csv"].0, "a\n2\n");
    upload_whole(&client, "t", two_parts.clone().into_bytes()).await;
    outputs(&client, &export("replace")).await;
    assert_eq!(store.state().parts.len(), 2);
    assert!(store.state().objects["t.csv"].0 == two_parts);
}

#[tokio::test(flavor = "multi_thread")]
async fn intact_chunks_are_not_copied_although_their_etags_differ() {
    let store = MockStore::start().await;
    store.state().lists_opaque_etags = true;
    let fixture = DiskCluster::start(1, Some(store.storage("dml")));
    upload_whole(&fixture.client, "houses", houses()).await;
    let key = store.chunks().pop_first().unwrap();
    store.state().written.clear();
    upload_whole(&fixture.client, "houses", houses()).await;
    assert!(!store.state().written.contains(&key));

    let original = store.state().objects[&key].clone();
    store.state().objects.insert(key.clone(), (vec![0_u8; original.0.len()].into(), 0));
    upload_whole(&fixture.client, "houses", houses()).await;
    assert_eq!(store.state().objects[&key], original);
}
