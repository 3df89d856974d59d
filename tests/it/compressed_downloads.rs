//! Entity tags and ranges of compressed responses.

use std::io::Read;

use dml::Peer;

use crate::{
    common::{cluster, penguins, upload, upload_whole},
    rest::{TestResponse, get, trained},
};

const GZIP: (&str, &str) = ("accept-encoding", "gzip");

/// Decompresses the first gzip member, and verifies its checksum.
fn gunzip(compressed: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    flate2::read::GzDecoder::new(compressed).read_to_end(&mut plain).unwrap();
    plain
}

/// Downloads `path` compressed from `first`, and checks that `second` continues it from any point.
async fn assert_resumable(first: &Peer, second: &Peer, path: &str, accept: &str) {
    let accept = ("accept", accept);
    let plain = get(first, path, &[accept]).await;
    let whole = get(first, path, &[accept, GZIP]).await;
    let etag = whole.header("etag");
    assert_eq!(
        (whole.header("content-encoding"), whole.header("accept-ranges")),
        ("gzip", "bytes"),
        "{path}"
    );
    assert!(etag.starts_with('"') && etag != plain.header("etag"), "{path}: {etag}");
    assert!(gunzip(&whole.body) == plain.body, "{path}");
    let total = whole.body.len();
    // The last ten bytes are the trailer, whose checksum covers the skipped parts.
    for cut in [1, total / 2, total - 20, total - 10, total - 1] {
        let rest =
            get(second, path, &[accept, GZIP, ("range", &format!("bytes={cut}-")), ("if-range", etag)]).await;
        assert_eq!(
            (rest.status, rest.header("etag"), rest.header("content-encoding")),
            (206, etag, "gzip"),
            "{path}"
        );
        assert_eq!(rest.header("content-range"), format!("bytes {cut}-{}/{total}", total - 1));
        assert!(rest.body == whole.body[cut..], "{path} from byte {cut}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_text_download_resumes_compressed() {
    let cluster = trained().await;
    for (path, accept) in [
        ("/v1/datasets/penguins/content", "text/csv"),
        ("/v1/datasets/penguins/content", "application/json"),
        ("/v1/predictions/all/results", "application/x-ndjson"),
        ("/v1/models/penguins-species/download?format=json", "*/*"),
    ] {
        assert_resumable(&cluster.api, &cluster.api, path, accept).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_of_several_chunks_resumes_on_another_worker() {
    let rows: String =
        (0..40_000).map(|row| format!("{row},{}\n", format!("{row:09} ").repeat(50))).collect();
    let table = format!("id,text\n{rows}").into_bytes();
    assert!(table.len() as u64 > dml::compute::table::CHUNK_BYTES);
    let clusters = [cluster(0, 1), cluster(0, 1)];
    for cluster in &clusters {
        upload_whole(&cluster.client, "long", table.clone()).await;
    }
    assert_resumable(&clusters[0].api, &clusters[1].api, "/v1/datasets/long/content", "text/csv").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_never_continues_the_other_coding() {
    let cluster = cluster(0, 1);
    upload(&cluster.client, "penguins", penguins()).await;
    let request =
        async |headers: &[(&str, &str)]| get(&cluster.api, "/v1/datasets/penguins/content", headers).await;
    let plain = request(&[]).await;
    let compressed = request(&[GZIP]).await;
    let outcome = |response: &TestResponse| {
        (response.status, response.header("etag").to_string(), response.body.clone())
    };
    let rest = |of: &TestResponse| (206, of.header("etag").to_string(), of.body.slice(10..));
    let stale = compressed.header("etag").replacen('"', "\"old", 1);
    let weak = format!("W/{}", plain.header("etag"));
    for (headers, expected) in [
        // Clients such as requests and `curl --compressed` count the bytes that they have decompressed.
        (vec![GZIP], rest(&plain)),
        (vec![GZIP, ("if-range", plain.header("etag"))], rest(&plain)),
        (vec![GZIP, ("if-match", compressed.header("etag"))], rest(&compressed)),
        (vec![("accept-encoding", "gzip, identity;q=0")], rest(&compressed)),
        (vec![("if-range", compressed.header("etag"))], outcome(&plain)),
        (vec![GZIP, ("if-range", &stale)], outcome(&compressed)),
        (vec![GZIP, ("if-range", &weak)], outcome(&plain)),
    ] {
        let response = request(&[&headers[..], &[("range", "bytes=10-")]].concat()).await;
        assert!(
            outcome(&response) == expected,
            "{headers:?}: {} {}",
            response.status,
            response.header("etag")
        );
    }
    assert_eq!(request(&[("range", "bytes=10-"), ("if-match", compressed.header("etag"))]).await.status, 412);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_coding_is_validated_by_its_own_tag() {
    let cluster = cluster(0, 1);
    upload(&cluster.client, "penguins", penguins()).await;
    for path in ["/openapi.json", "/v1/datasets/penguins/content"] {
        let request = async |headers: &[(&str, &str)]| get(&cluster.api, path, headers).await;
        let plain = request(&[]).await;
        let compressed = request(&[GZIP]).await;
        let etag = compressed.header("etag");
        assert!(etag.starts_with('"') && etag != plain.header("etag"), "{path}: {etag}");
        assert!(
            request(&[GZIP]).await.body == compressed.body,
            "{path}: a strong tag implies the same bytes"
        );
        for cached in [etag, plain.header("etag")] {
            let response = request(&[GZIP, ("if-none-match", cached)]).await;
            assert_eq!((response.status, response.header("etag")), (304, cached), "{path}");
            assert_eq!(request(&[GZIP, ("if-match", cached)]).await.status, 200, "{path}");
        }
        let without_gzip = request(&[("if-none-match", etag)]).await;
        assert_eq!(
            without_gzip.status, 200,
            "{path}: a cache must not serve its compressed copy to this client"
        );
    }
}
